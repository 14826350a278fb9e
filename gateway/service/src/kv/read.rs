//! Reading one key.

use bytes::Bytes;
use minikv_model::auth::caller::{CallParams, Caller};
use minikv_model::object::conditions::{IfRange, ReadConditions};
use minikv_model::object::get_plan::{GetPlan, RequestedRange};
use minikv_model::object::record::ContentHeaders;

use super::default_bucket::is_default_name;
use super::{CurrentKeyState, KeyName, KvCallError, KvErrorKind};
use crate::ops::{self, GetObject, GetReply, ObjectHead, OpContext, OpError, Validator, WithTtl};
use crate::store::{ContentBytes, Revision};
use crate::tenancy::metering::TrafficCounts;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Get {
    pub name: KeyName,
    /// These conditions compare the revision as the ETag.
    pub conditions: ReadConditions,
    pub range: Option<RequestedRange>,
    pub if_range: Option<IfRange>,
}

impl Get {
    /// Without conditions.
    pub fn whole(name: KeyName) -> Get {
        Get {
            name,
            conditions: ReadConditions::default(),
            range: None,
            if_range: None,
        }
    }

    pub(super) fn call(self) -> GetObject {
        GetObject {
            bucket: self.name.bucket(),
            key: self.name.key,
            validator: Validator::Revision,
            conditions: self.conditions,
            range: self.range,
            if_range: self.if_range,
            ..GetObject::default()
        }
    }
}

/// A key's metadata.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KvMetadata {
    pub revision: Revision,
    /// The size of the whole value.
    pub size: u64,
    /// Ms since 1970.
    pub modified_ms: u64,
    /// The headers that were sent with the value.
    pub headers: ContentHeaders,
    /// The requested byte range.
    pub plan: GetPlan,
}

impl KvMetadata {
    fn of(head: ObjectHead) -> KvMetadata {
        KvMetadata {
            revision: head.revision,
            size: head.size,
            modified_ms: head.modified_ms,
            headers: head.record.headers,
            plan: head.plan,
        }
    }
}

pub struct KvValue {
    pub head: KvMetadata,
    /// The bytes of `head.plan`.
    pub content: ContentBytes,
}

impl KvValue {
    pub(super) fn of(reply: GetReply) -> KvValue {
        KvValue {
            head: KvMetadata::of(reply.head),
            content: reply.content,
        }
    }

    /// Reads the bytes into memory.
    pub async fn collect(self, name: &KeyName) -> Result<Bytes, KvCallError> {
        let read = self.content.collect().await;
        read.map_err(|error| {
            KvCallError::of(OpError::reading(error, &name.bucket, &name.key), name)
        })
    }
}

/// The caller counts the read (`Meter`), because only it knows how much of the value is sent.
pub async fn get(
    ctx: &OpContext,
    caller: &Caller,
    get: Get,
) -> Result<WithTtl<KvValue>, KvCallError> {
    let caller = &caller.saying(CallParams::default());
    let name = get.name.clone();
    match ops::get_with_ttl(ctx, caller, get.call()).await {
        Ok((reply, ttl)) => Ok((KvValue::of(reply), ttl)),
        Err(error) => Err(refused(ctx, caller, &name, error).await),
    }
}

/// Like `get`, without the bytes.
pub async fn head(
    ctx: &OpContext,
    caller: &Caller,
    get: Get,
) -> Result<WithTtl<KvMetadata>, KvCallError> {
    let caller = &caller.saying(CallParams::default());
    let name = get.name.clone();
    match ops::head_with_ttl(ctx, caller, get.call()).await {
        Ok((head, ttl)) => {
            ctx.meter().count(caller, TrafficCounts::read(0));
            Ok((KvMetadata::of(head.reply), ttl))
        }
        Err(error) => Err(refused(ctx, caller, &name, error).await),
    }
}

async fn refused(ctx: &OpContext, caller: &Caller, name: &KeyName, error: OpError) -> KvCallError {
    match error {
        OpError::NotModified { etag, .. } => match Revision::parse(&etag) {
            Some(revision) => {
                ctx.meter().count(caller, TrafficCounts::read(0));
                let what = format!("{name} still has revision {revision}");
                KvCallError::new(KvErrorKind::NotModified(revision), what)
            }
            None => KvCallError::condition(name, CurrentKeyState::NotTold),
        },
        OpError::Precondition { .. } => failed_condition(ctx, caller, name).await.0,
        OpError::NoSuchBucket { bucket } if is_default_name(caller, &bucket) => {
            KvCallError::no_such_key(name)
        }
        error => KvCallError::of(error, name),
    }
}

/// Builds the error for a failed condition, including the key's current state. Also returns the
/// size of its value, if known.
pub(super) async fn failed_condition(
    ctx: &OpContext,
    caller: &Caller,
    name: &KeyName,
) -> (KvCallError, Option<u64>) {
    // Boxed because this path is rare.
    let now = Box::pin(ops::head_object(
        ctx,
        caller,
        Get::whole(name.clone()).call(),
    ));
    let (current, size) = match now.await {
        Ok(head) => (CurrentKeyState::Revision(head.revision), Some(head.size)),
        Err(OpError::NoSuchKey { .. }) => (CurrentKeyState::Absent, None),
        Err(_) => (CurrentKeyState::NotTold, None),
    };
    (KvCallError::condition(name, current), size)
}
