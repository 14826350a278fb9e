//! Reads an object together with its remaining time to live. S3 has no equivalent.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_model::auth::caller::Caller;

use crate::ops::authorize::AuthorizedBucket;
use crate::ops::error::while_replaced;
use crate::ops::get_object::read;
use crate::ops::head_object::{find, permit};
use crate::ops::{GetObject, GetReply, ObjectHead, OpContext, OpError, VersionReply};
use crate::store::Revision;

/// The result of a read, and the time until the object expires, if it does.
pub type WithTtl<T> = (T, Option<Duration>);

pub async fn head_with_ttl(
    ctx: &OpContext,
    caller: &Caller,
    request: GetObject,
) -> Result<WithTtl<VersionReply<ObjectHead>>, OpError> {
    let (access, mut known) = permit(ctx, caller, &request).await?;
    let found = while_replaced(|| find(ctx, &access, &request, known.take())).await?;
    let found = VersionReply::new(found.head, &found.version);
    if !found.has_ttl {
        return Ok((found, None));
    }
    let ttl = remaining(&access.bucket, &request.key, found.reply.revision).await?;
    Ok((found, ttl))
}

pub async fn get_with_ttl(
    ctx: &OpContext,
    caller: &Caller,
    request: GetObject,
) -> Result<WithTtl<GetReply>, OpError> {
    let (access, mut known) = permit(ctx, caller, &request).await?;
    let found = while_replaced(|| read(ctx, &access, &request, known.take())).await?;
    if !found.has_ttl {
        return Ok((found.reply, None));
    }
    let ttl = remaining(&access.bucket, &request.key, found.reply.head.revision).await?;
    Ok((found.reply, ttl))
}

fn remaining<'a>(
    bucket: &'a AuthorizedBucket<'_>,
    key: &'a str,
    revision: Revision,
) -> BoxFuture<'a, Result<Option<Duration>, OpError>> {
    Box::pin(async move {
        let name = Bytes::copy_from_slice(key.as_bytes());
        let ttl = bucket.store().kv().remaining_ttl(bucket, name, revision);
        ttl.await
            .map_err(|error| OpError::kv(error, &bucket.name, key))
    })
}
