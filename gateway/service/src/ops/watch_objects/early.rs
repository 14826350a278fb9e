//! Watches that begin before their bucket exists.
//!
//! Such a watch polls for its bucket. It follows the change feed only to advance its token.
//!
//! Always true:
//! * its token advances only to a position after which the bucket was still missing, so the watch
//!   that replaces it sees the first write;
//! * no change wakes it, because the time of its responses would reveal the keys of other tenants.

use std::time::Duration;

use futures::future::Either;
use minikv_base::env::clock;
use minikv_base::env::task::race;
use minikv_model::auth::caller::Caller;

use super::{ObjectWatch, TOKEN_INTERVAL, WatchObjects, WatchToken, of_feed};
use crate::ops::{OpContext, OpError, authorize};
use crate::store::{BucketId, ChangeFilter};
use crate::tenancy::bucket::BucketRef;

/// No bucket has this ID. In a token, it stands for the next bucket of the watched name.
pub(super) const NOT_CREATED: BucketId = BucketId(0);
/// The longest added delay of a new bucket's first event.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(200);
/// Keeps the token within the changes that a busy store retains.
const ADVANCE_INTERVAL: Duration = Duration::from_secs(1);

/// What an early watch has waited for.
pub(crate) enum Awaited {
    /// The bucket is still missing.
    Token(WatchToken),
    /// The bucket exists. This caller must now watch it from this token.
    Created(Caller, WatchToken),
    /// As `None` from `ObjectWatch::next`.
    Ended,
}

/// A token for a bucket, if that is found to be missing after this call.
pub(crate) async fn early_token(ctx: &OpContext) -> Result<WatchToken, OpError> {
    let now = ctx.inner.vault.feed_now().await;
    Ok(WatchToken {
        bucket: NOT_CREATED,
        after: now.map_err(|error| OpError::kv(error, "", ""))?,
    })
}

/// Starts a watch of a bucket that was found to be missing. Its reader calls `await_bucket`.
pub(crate) async fn watch_early(
    ctx: &OpContext,
    caller: &Caller,
    request: WatchObjects,
) -> Result<ObjectWatch, OpError> {
    watch_without_bucket(ctx, caller, request, Some(NOT_CREATED)).await
}

/// Follows the changes of `followed`, or of every tenant's buckets. Nothing is authorized here.
pub(super) async fn watch_without_bucket(
    ctx: &OpContext,
    caller: &Caller,
    request: WatchObjects,
    followed: Option<BucketId>,
) -> Result<ObjectWatch, OpError> {
    let watcher = ctx.inner.pages.admit_watcher(caller.tenant)?;
    let after = match request.after {
        None => early_token(ctx).await?,
        Some(token) if token.bucket == NOT_CREATED => token,
        // The bucket was deleted.
        Some(_) => {
            let bucket = request.bucket.name;
            return Err(OpError::NoSuchBucket { bucket });
        }
    };
    let filter = ChangeFilter {
        bucket: followed,
        prefix: request.prefix.into(),
    };
    Ok(ObjectWatch {
        caller: caller.clone(),
        asked: request.bucket,
        id: NOT_CREATED,
        follower: ctx.inner.vault.follow(filter, after.after),
        first: Some(Vec::new()),
        memory: None,
        _watcher: watcher,
    })
}

impl ObjectWatch {
    pub(crate) fn is_early(&self) -> bool {
        self.id == NOT_CREATED
    }

    /// The first call returns immediately.
    pub(crate) async fn await_bucket(&mut self, ctx: &OpContext) -> Result<Awaited, OpError> {
        let is_first = self.first.take().is_some();
        let due = clock::now()
            + if is_first {
                Duration::ZERO
            } else {
                TOKEN_INTERVAL
            };
        loop {
            let before = self.token(self.follower.token().clone());
            if !is_first {
                let created = poll_for_bucket(ctx, &self.caller, &self.asked);
                match clock::timeout(ADVANCE_INTERVAL, race(self.follower.next(), created)).await {
                    Ok(Either::Left(Ok(None))) => return Ok(Awaited::Ended),
                    Ok(Either::Left(Err(error))) => return Err(of_feed(error, &self.asked)),
                    _ => self.follower.skip_unwanted(),
                }
            }
            if self.has_expired(ctx) {
                return Ok(Awaited::Ended);
            }
            let caller = self.caller.again();
            match authorize::find(ctx, &caller, &self.asked).await.map(drop) {
                Ok(()) => return Ok(Awaited::Created(caller, before)),
                Err(OpError::NoSuchBucket { .. }) => {}
                Err(error) => return Err(error),
            }
            if clock::now() >= due {
                return Ok(Awaited::Token(self.token(self.follower.token().clone())));
            }
        }
    }
}

/// Returns when a lookup has another result than "no such bucket".
async fn poll_for_bucket(ctx: &OpContext, caller: &Caller, bucket: &BucketRef) {
    loop {
        clock::sleep(LOOKUP_INTERVAL).await;
        let found = authorize::find(ctx, &caller.again(), bucket)
            .await
            .map(drop);
        if !matches!(found, Err(OpError::NoSuchBucket { .. })) {
            return;
        }
    }
}
