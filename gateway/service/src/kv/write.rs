//! Writing and deleting one key.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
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

use super::default_bucket::{create_kv, is_default_name};
use super::read::failed_condition;
use super::repeats::{Attempt, Fingerprint, settle_one};
use super::{CurrentKeyState, Get, KeyName, KvCallError, KvErrorKind, KvValue};
use crate::ops::{self, DeleteObject, OpContext, OpError, PutObject, RenewObject};
use crate::store::payload::{Loan, Payload};
use crate::store::{self, Lock, Revision};
use crate::tenancy::metering::TrafficCounts;

/// The longest value that a failed condition returns. It fits in the metadata of a gRPC response.
const MAX_RETURNED_BYTES: u64 = 4 << 10;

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
    pub(super) fn conditions(self, attempt: Option<&Attempt>) -> store::Conditions {
        let any = || Some(vec!["*".to_owned()]);
        let mut conditions = store::Conditions {
            request: attempt.map(|attempt| Box::new(attempt.request)),
            ..store::Conditions::default()
        };
        match self {
            WritePrecondition::Anything => {}
            WritePrecondition::Nothing => conditions.if_none_match = any(),
            WritePrecondition::Something => conditions.if_match = any(),
            WritePrecondition::Revision(revision) => conditions.if_match_revision = Some(revision),
        }
        conditions
    }

    pub(super) fn describe(self, fingerprint: &mut Fingerprint) {
        match self {
            WritePrecondition::Anything => fingerprint.number(0),
            WritePrecondition::Nothing => fingerprint.number(1),
            WritePrecondition::Something => fingerprint.number(2),
            WritePrecondition::Revision(revision) => fingerprint.number(3).number(revision.0),
        };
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
    pub(super) fn call(mut self, attempt: Option<&Attempt>) -> PutObject {
        let payload = std::mem::replace(&mut self.payload, Payload::from_pieces([]));
        self.call_with(payload, attempt)
    }

    /// Builds the S3 operation for one attempt. `payload` is this put's payload, on the first
    /// attempt or a retry.
    fn call_with(&self, payload: Payload, attempt: Option<&Attempt>) -> PutObject {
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
            conditions: self.replaces.conditions(attempt),
            ttl: self.ttl,
            payload,
        }
    }
}

/// Returns the key's new revision. The first write to bucket `kv` creates that bucket.
pub async fn put(ctx: &OpContext, caller: &Caller, mut put: Put) -> Result<Revision, KvCallError> {
    let caller = &caller.saying(put.replaces.said());
    let progress = put.payload.track();
    let mut payload = std::mem::replace(&mut put.payload, Payload::from_pieces([]));
    let (replaces, ttl, headers) = (put.replaces, put.ttl, &put.headers);
    let describe =
        |all: &mut Fingerprint| replaces.describe(all.bytes("put").ttl(ttl).headers(headers));
    let mut attempt = Attempt::begin(ctx, caller, &put.name, describe).await?;
    if let Some(attempt) = &mut attempt {
        payload = attempt.hash(payload);
    }
    let attempt = attempt.as_deref();
    let (payload, loan) = match put.name.bucket == KV_BUCKET {
        true => {
            let (payload, loan) = payload.lend();
            (payload, Some(loan))
        }
        false => (payload, None),
    };
    let written = ops::put_object(ctx, caller, put.call_with(payload, attempt), None).await;
    let written = match (written, loan.as_ref().and_then(Loan::take)) {
        (Err(OpError::NoSuchBucket { .. }), Some(payload)) => {
            Box::pin(create_kv(ctx, caller)).await?;
            Box::pin(ops::put_object(
                ctx,
                caller,
                put.call_with(payload, attempt),
                None,
            ))
            .await
        }
        (written, _) => written,
    };
    let counts = TrafficCounts {
        writes: written.is_ok().into(),
        ..TrafficCounts::received(progress.billable_bytes(written.is_ok()))
    };
    count(ctx, caller, &put.name, counts);
    let written = written.map(|reply| Some(reply.revision));
    let written = respond(ctx, caller, (&put.name, replaces), attempt, written).await?;
    written.ok_or_else(no_revision)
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
    let describe =
        |all: &mut Fingerprint| renew.replaces.describe(all.bytes("renew").ttl(renew.ttl));
    let attempt = Attempt::begin(ctx, caller, &renew.name, describe).await?;
    let attempt = attempt.as_deref();
    let call = RenewObject {
        bucket: renew.name.bucket(),
        key: renew.name.key.clone(),
        conditions: renew.replaces.conditions(attempt),
        ttl: renew.ttl,
    };
    let renewed = ops::renew_object(ctx, caller, call).await.map(Some);
    if renewed.is_ok() {
        count(ctx, caller, &renew.name, TrafficCounts::write(0));
    }
    let renewed = respond(ctx, caller, (&renew.name, renew.replaces), attempt, renewed).await?;
    renewed.ok_or_else(no_revision)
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
    let Delete { name, replaces } = &delete;
    let describe = |all: &mut Fingerprint| replaces.describe(all.bytes("delete"));
    let attempt = Attempt::begin(ctx, caller, name, describe).await?;
    let attempt = attempt.as_deref();
    let call = || DeleteObject {
        bucket: name.bucket(),
        key: name.key.clone(),
        conditions: replaces.conditions(attempt),
        ..DeleteObject::default()
    };
    let mut deleted = ops::delete_object(ctx, caller, call(), None).await;
    if matches!(deleted, Err(OpError::NoSuchBucket { .. })) {
        match attempt {
            // The receipt needs the bucket. Without one, a repeat could delete a later write.
            Some(_) if name.bucket == KV_BUCKET => {
                Box::pin(create_kv(ctx, caller)).await?;
                deleted = Box::pin(ops::delete_object(ctx, caller, call(), None)).await;
            }
            // The first PUT creates this bucket. Until then it is treated as empty.
            None if *replaces == WritePrecondition::Anything
                && (name.bucket == KV_BUCKET || is_default_name(caller, &name.bucket)) =>
            {
                return Ok(None);
            }
            _ => {}
        }
    }
    if deleted.is_ok() {
        count(ctx, caller, name, TrafficCounts::write(0));
    }
    let deleted = deleted.map(|reply| reply.revision);
    respond(ctx, caller, (name, *replaces), attempt, deleted).await
}

/// The write may be one of a batch, whose buckets can have several owners.
pub(super) fn count(ctx: &OpContext, caller: &Caller, name: &KeyName, counts: TrafficCounts) {
    ctx.meter().count_in(caller, &name.bucket, counts);
}

fn no_revision() -> KvCallError {
    KvCallError::new(KvErrorKind::Unknown, "the write's receipt has no revision")
}

/// Converts the result of a write, or that of its first attempt.
async fn respond(
    ctx: &OpContext,
    caller: &Caller,
    (name, replaces): (&KeyName, WritePrecondition),
    attempt: Option<&Attempt>,
    result: Result<Option<Revision>, OpError>,
) -> Result<Option<Revision>, KvCallError> {
    match settle_one(ctx, caller, attempt, result).await {
        Ok(revision) => Ok(revision),
        // S3 distinguishes why `If-Match` failed; this API reports all failed conditions alike.
        Err(OpError::Precondition { .. } | OpError::NoSuchKey { .. })
            if replaces != WritePrecondition::Anything =>
        {
            Err(failed_write(ctx, caller, name).await)
        }
        Err(error) => Err(KvCallError::of(error, name)),
    }
}

/// The error for a write's failed condition. It has the key's value, if that is small and the caller
/// may read it.
pub(super) fn failed_write<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    name: &'a KeyName,
) -> BoxFuture<'a, KvCallError> {
    Box::pin(async move {
        let (failed, size) = failed_condition(ctx, caller, name).await;
        if size.is_none_or(|size| size > MAX_RETURNED_BYTES) {
            return failed;
        }
        // The key may have changed again, so the revision comes from the same read as the value.
        let read = ops::get_object(ctx, caller, Get::whole(name.clone()).call()).await;
        let found = match read.map(KvValue::of) {
            Ok(found) if found.head.size <= MAX_RETURNED_BYTES => found,
            _ => return failed,
        };
        let current = CurrentKeyState::Revision(found.head.revision);
        let Ok(value) = found.collect(name).await else {
            return failed;
        };
        count(ctx, caller, name, TrafficCounts::read(value.len() as u64));
        KvCallError {
            value: Some(Box::new(value)),
            ..KvCallError::condition(name, current)
        }
    })
}
