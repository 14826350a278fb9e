//! Writing and deleting one key.

use std::time::Duration;

use bytes::Bytes;
use minikv_model::auth::caller::{CallParams, Caller};
use minikv_model::object::acl;
use minikv_model::object::checksum::Algorithm;
use minikv_model::object::encryption::RequestedEncryption;
use minikv_model::object::etag::quoted;
use minikv_model::object::labels::Labels;
use minikv_model::object::metadata::UserMetadata;
use minikv_model::object::name::KV_BUCKET;
use minikv_model::object::record::ContentHeaders;
use minikv_model::object::tags::Tags;

use super::default_bucket::create_kv;
use super::read::failed_condition;
use super::{KeyName, KvCallError};
use crate::ops::{self, DeleteObject, OpContext, OpError, PutObject, RenewObject};
use crate::store::payload::{Loan, Payload};
use crate::store::{self, Lock, Revision};
use crate::tenancy::metering::TrafficCounts;

/// The precondition on a key's current state for a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum WritePrecondition {
    #[default]
    Anything,
    /// The key must not exist.
    Nothing,
    /// It must exist.
    Something,
    /// It must have this revision.
    Revision(Revision),
}

impl WritePrecondition {
    fn conditions(self) -> store::Conditions {
        let any = || Some(vec!["*".to_owned()]);
        let mut conditions = store::Conditions::default();
        match self {
            WritePrecondition::Anything => {}
            WritePrecondition::Nothing => conditions.if_none_match = any(),
            WritePrecondition::Something => conditions.if_match = any(),
            WritePrecondition::Revision(revision) => conditions.if_match_revision = Some(revision),
        }
        conditions
    }

    /// The equivalent S3 headers, for policies with conditions on them.
    fn said(self) -> CallParams {
        let header = match self {
            WritePrecondition::Anything => None,
            WritePrecondition::Nothing => Some(("if-none-match", "*".to_owned())),
            WritePrecondition::Something => Some(("if-match", "*".to_owned())),
            WritePrecondition::Revision(revision) => {
                Some(("if-match", quoted(&revision.to_string())))
            }
        };
        CallParams {
            headers: header.into_iter().collect(),
            ..CallParams::default()
        }
    }
}

pub struct Put {
    pub name: KeyName,
    /// Stored with the value.
    pub headers: ContentHeaders,
    pub replaces: WritePrecondition,
    /// The key expires after this time, unless it is renewed or overwritten.
    pub ttl: Option<Duration>,
    pub payload: Payload,
}

/// The headers for a content type that came in a request's body. Reads and replication must be able
/// to send it as an HTTP header.
pub fn content_headers(content_type: Option<String>) -> Result<ContentHeaders, KvCallError> {
    let is_invalid = |text: &str| http::HeaderValue::from_bytes(text.as_bytes()).is_err();
    if content_type.as_deref().is_some_and(is_invalid) {
        return Err(KvCallError::invalid(
            "`content_type` must not contain control characters",
        ));
    }
    Ok(ContentHeaders {
        content_type,
        ..ContentHeaders::default()
    })
}

impl Put {
    /// An unconditional put of an in-memory value.
    pub fn of_value(name: KeyName, value: Bytes) -> Put {
        // Object lock requires writes to have a checksum.
        let checksum = (Algorithm::Crc64Nvme, Algorithm::Crc64Nvme.of(&value));
        let mut payload = Payload::from_bytes(value);
        payload.claims.checksum = Some(checksum);
        Put {
            name,
            headers: ContentHeaders::default(),
            replaces: WritePrecondition::Anything,
            ttl: None,
            payload,
        }
    }

    /// The equivalent S3 operation.
    pub fn call(mut self) -> PutObject {
        let payload = std::mem::replace(&mut self.payload, Payload::from_pieces([]));
        self.call_with(payload)
    }

    /// Builds the S3 operation for one attempt. `payload` is this put's payload, on the first
    /// attempt or a retry.
    fn call_with(&self, payload: Payload) -> PutObject {
        PutObject {
            bucket: self.name.bucket(),
            key: self.name.key.clone(),
            headers: self.headers.clone(),
            metadata: UserMetadata::default(),
            labels: Labels::default(),
            tags: Tags::default(),
            acl: acl::RequestedAcl::Nothing,
            lock: Lock::default(),
            encryption: RequestedEncryption::Nothing,
            conditions: self.replaces.conditions(),
            ttl: self.ttl,
            payload,
        }
    }
}

/// Returns the key's new revision. The first write to bucket `kv` creates that bucket.
pub async fn put(ctx: &OpContext, caller: &Caller, mut put: Put) -> Result<Revision, KvCallError> {
    let caller = &caller.saying(put.replaces.said());
    let progress = put.payload.track();
    let payload = std::mem::replace(&mut put.payload, Payload::from_pieces([]));
    let (payload, loan) = match put.name.bucket == KV_BUCKET {
        true => {
            let (payload, loan) = payload.lend();
            (payload, Some(loan))
        }
        false => (payload, None),
    };
    let written = ops::put_object(ctx, caller, put.call_with(payload), None).await;
    let written = match (written, loan.as_ref().and_then(Loan::take)) {
        (Err(OpError::NoSuchBucket { .. }), Some(payload)) => {
            Box::pin(create_kv(ctx, caller)).await?;
            Box::pin(ops::put_object(ctx, caller, put.call_with(payload), None)).await
        }
        (written, _) => written,
    };
    let counts = TrafficCounts {
        writes: written.is_ok().into(),
        ..TrafficCounts::received(progress.billable_bytes(written.is_ok()))
    };
    count(ctx, caller, &put.name, counts);
    match written {
        Ok(reply) => Ok(reply.revision),
        Err(error) => Err(refused(ctx, caller, &put.name, put.replaces, error).await),
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Renew {
    pub name: KeyName,
    pub replaces: WritePrecondition,
    /// `None` means that the key never expires.
    pub ttl: Option<Duration>,
}

/// Resets a key's time to live. Returns its revision, which does not change.
pub async fn renew(
    ctx: &OpContext,
    caller: &Caller,
    renew: Renew,
) -> Result<Revision, KvCallError> {
    let caller = &caller.saying(renew.replaces.said());
    let call = RenewObject {
        bucket: renew.name.bucket(),
        key: renew.name.key.clone(),
        conditions: renew.replaces.conditions(),
        ttl: renew.ttl,
    };
    match ops::renew_object(ctx, caller, call).await {
        Ok(revision) => {
            count(ctx, caller, &renew.name, TrafficCounts::write(0));
            Ok(revision)
        }
        Err(error) => Err(refused(ctx, caller, &renew.name, renew.replaces, error).await),
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Delete {
    pub name: KeyName,
    pub replaces: WritePrecondition,
}

/// Deletes a key. Succeeds if the key does not exist, unless the condition requires it to exist.
/// Returns the revision of the delete marker, if any.
pub async fn delete(
    ctx: &OpContext,
    caller: &Caller,
    delete: Delete,
) -> Result<Option<Revision>, KvCallError> {
    let caller = &caller.saying(delete.replaces.said());
    let call = DeleteObject {
        bucket: delete.name.bucket(),
        key: delete.name.key.clone(),
        conditions: delete.replaces.conditions(),
        ..DeleteObject::default()
    };
    match ops::delete_object(ctx, caller, call, None).await {
        Ok(reply) => {
            count(ctx, caller, &delete.name, TrafficCounts::write(0));
            Ok(reply.revision)
        }
        // The first PUT creates this bucket. Until then it is treated as empty.
        Err(OpError::NoSuchBucket { bucket })
            if (bucket == KV_BUCKET || bucket == ops::private_default_bucket(caller))
                && delete.replaces == WritePrecondition::Anything =>
        {
            Ok(None)
        }
        Err(error) => Err(refused(ctx, caller, &delete.name, delete.replaces, error).await),
    }
}

/// The write may be one of a batch, whose buckets can have several owners.
pub(super) fn count(ctx: &OpContext, caller: &Caller, name: &KeyName, counts: TrafficCounts) {
    ctx.meter().count_in(caller, &name.bucket, counts);
}

pub(super) async fn refused(
    ctx: &OpContext,
    caller: &Caller,
    name: &KeyName,
    replaces: WritePrecondition,
    error: OpError,
) -> KvCallError {
    match error {
        // S3 distinguishes why `If-Match` failed; this API reports all failed conditions alike.
        OpError::Precondition { .. } | OpError::NoSuchKey { .. }
            if replaces != WritePrecondition::Anything =>
        {
            failed_condition(ctx, caller, name).await
        }
        error => KvCallError::of(error, name),
    }
}
