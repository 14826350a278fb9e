//! CopyObject: a version of one key becomes the newest version of another key, or of the same key.
//!
//! If source and target are in the same shard (always true for a copy onto itself), the core shares
//! the chunks and no data moves. Otherwise the data is read, verified and rewritten. Encrypted data
//! is shared only if the master key is the same. The data key is then rewrapped with the newest
//! version of the master key, so copying an object onto itself picks up a key rotation.
//!
//! Always true: if the source has a full-object checksum, a copy verifies it, or keeps it together with
//! the stored bytes. Corrupt data therefore gets no new checksum.

use std::time::Duration;

use bytes::Bytes;
use minikv_base::types::preserved::Preserved;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::object::acl;
use minikv_model::object::checksum::{Algorithm, ChecksumKind};
use minikv_model::object::copy_plan::{self, Directive};
use minikv_model::object::encryption::{Guard, RequestedEncryption};
use minikv_model::object::etag::unhex;
use minikv_model::object::name::ObjectKey;
use minikv_model::object::put_plan::MAX_BODY;
use minikv_model::object::record::ObjectRecord;
use minikv_model::object::replica::without_mark_tag;
use minikv_model::object::requester::WriteMethod;
use minikv_model::object::tags::Tags;

use crate::ops::authorize::AuthorizedBucket;
use crate::ops::copy_source::{CopySource, find_source, permit_source, readable};
use crate::ops::encryption::{self, WriteEncryption};
use crate::ops::error::while_replaced;
use crate::ops::new_object::{self, NewObject, NewObjectSpec};
use crate::ops::object_lock::check_lock;
use crate::ops::version::{VersionAccess, tags_of};
use crate::ops::{OpContext, OpError, VersionName, VersionReply, VersionResult, lifecycle};
use crate::store::payload::Payload;
use crate::store::{
    Coding, Conditions, Hashing, IntakeError, KvError, Lock, NewVersion, Refusal, StoredBody,
    Version, Written,
};
use crate::tenancy::bucket::BucketRef;
use crate::tenancy::request_memory::MemoryNeed;

pub struct CopyObject {
    pub source: CopySource,
    pub bucket: BucketRef,
    pub key: String,
    /// Whether headers and metadata come from the source or the request.
    pub directive: Directive,
    /// Headers and metadata, when they are replaced.
    pub record: ObjectRecord,
    /// None: the copy has the tags of its source.
    pub tags: Option<Tags>,
    /// The copy's ACL. The source's is not copied.
    pub acl: acl::RequestedAcl,
    /// The copy's lock. The source's is not copied.
    pub lock: Lock,
    /// The copy's encryption. If neither this nor a default applies, an encrypted source gives SSE-S3.
    pub encryption: RequestedEncryption,
    /// `x-amz-checksum-algorithm`: the copy gets a checksum of this algorithm.
    pub algorithm: Option<Algorithm>,
    /// Conditions on the target, checked when the write is applied.
    pub conditions: Conditions,
    /// The copy's time to live. The source's is not copied.
    pub ttl: Option<Duration>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CopyReply {
    /// Without quotes.
    pub etag: String,
    /// Ms since 1970.
    pub modified_ms: u64,
    /// The copy's record, including its checksum.
    pub record: ObjectRecord,
    /// How the copy is encrypted. `None` if it is not encrypted.
    pub guard: Option<Guard>,
    /// `None` if the target bucket has never had versioning.
    pub version: Option<VersionName>,
    /// `None` if the source bucket has never had versioning.
    pub source_version: Option<VersionName>,
    /// `x-amz-expiration` of the copy.
    pub expiration: Option<String>,
}

pub async fn copy_object(
    ctx: &OpContext,
    caller: &Caller,
    request: CopyObject,
) -> VersionResult<CopyReply> {
    // `x-amz-tagging` has no effect unless the tags are replaced.
    let tags = request.tags.iter().flat_map(Tags::iter);
    let caller = &caller.tagging(tags).writing_by(WriteMethod::Copy);
    let new = open_target(ctx, caller, &request, None).await?;
    check_lock(&new.bucket, &request.lock).map_err(OpError::from)?;
    let key = ObjectKey::new(request.key.as_str()).map_err(OpError::from)?;
    let source = permit_source(&new.bucket, &request.source).await?;
    while_replaced(|| attempt((ctx, caller), &request, &source, (&new, &key))).await
}

/// Authorizes writing the copy. `copied` holds the tags of the source, if the copy inherits them.
async fn open_target<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    request: &CopyObject,
    copied: Option<&Tags>,
) -> Result<NewObject<'a>, OpError> {
    let none = Tags::default();
    let wanted = NewObjectSpec {
        bucket: &request.bucket,
        key: &request.key,
        tags: request.tags.as_ref().or(copied).unwrap_or(&none),
        lock: &request.lock,
        acl: &request.acl,
        expires: request.ttl.is_some(),
    };
    new_object::open(ctx, caller, wanted).await
}

async fn attempt(
    (ctx, caller): (&OpContext, &Caller),
    request: &CopyObject,
    source_access: &VersionAccess<'_>,
    (new, key): (&NewObject<'_>, &ObjectKey),
) -> VersionResult<CopyReply> {
    let source_bucket = &source_access.bucket;
    let (source, of_source) = find_source(ctx, source_access, &request.source).await?;
    let copied = match &request.tags {
        None if !source.new.tags.is_empty() => without_mark_tag(&tags_of(source_bucket, &source)?),
        _ => Tags::default(),
    };
    // Copying tags requires permission to read them on the source and to set them on the target.
    let tagged;
    let new = match copied.is_empty() {
        true => new,
        false => {
            let read = match request.source.version {
                None => Action::GetObjectTagging,
                Some(_) => Action::GetObjectVersionTagging,
            };
            source_bucket.also(read, &request.source.key, &copied)?;
            tagged = open_target(ctx, caller, request, Some(&copied)).await?;
            &tagged
        }
    };
    let bucket = &new.bucket;
    let guarded = match encryption::guard(ctx, bucket, key, &request.encryption)? {
        // As in S3, where SSE-S3 is the default of every bucket.
        None if of_source.encryption.is_some() => {
            encryption::guard(ctx, bucket, key, &RequestedEncryption::S3)?
        }
        guarded => guarded,
    };
    let same_object = source_bucket.id == bucket.id
        && source.key == key.as_str().as_bytes()
        && request.source.version.is_none();
    let asked = ObjectRecord {
        owner: new.owner.clone(),
        ..request.record.clone()
    };
    let mut record = copy_plan::record_of_copy(
        of_source.clone(),
        of_source.size(source.new.size),
        request.directive,
        asked,
        same_object,
        request.encryption.is_said(),
    )
    .map_err(OpError::from)?;
    let tags = request.tags.as_ref().unwrap_or(&copied);
    let target = Target {
        bucket,
        key,
        tags: new.acl.encode_with(tags),
        lock: request.lock,
        conditions: request.conditions.clone(),
        ttl: request.ttl,
    };
    let another = request
        .algorithm
        .filter(|a| record.checksum.as_ref().is_none_or(|c| c.algorithm != *a));
    let may_share = match (&of_source.encryption, &guarded) {
        (None, None) => true,
        (Some(sealed), Some(guarded)) => {
            let (old_key, new_key) = (&request.source.customer_key, request.encryption.customer());
            let from = (&source, &**sealed);
            record.encryption =
                encryption::rewrap(ctx, from, old_key.as_ref(), (bucket, key), guarded, new_key)?;
            record.encryption.is_some()
        }
        _ => false,
    };
    let shared = match another {
        None if may_share => share(&source, &target, &record).await?,
        _ => None,
    };
    let (etag, written) = match shared {
        Some(written) => (source.new.etag.clone(), written),
        None => {
            let guard = guarded.as_ref().map(WriteEncryption::guard);
            let md5 = kept_md5(&source, &of_source, guard.as_ref(), request.algorithm);
            let is_verbatim = may_share
                && another.is_none()
                && md5.is_some()
                && is_encoded_for(bucket, &source, &of_source)?;
            // With an empty record, a read returns the bytes as they are stored.
            let undecoded = ObjectRecord::default();
            let (read_as, encoding) = if is_verbatim {
                (&undecoded, CopyEncoding::Verbatim)
            } else {
                (&of_source, CopyEncoding::New(guarded))
            };
            let whole = 0..read_as.size(source.new.size);
            MemoryNeed::copy(whole.end)
                .reserve()
                .await
                .map_err(OpError::from)?;
            let content = readable(source_access, &request.source, &source, read_as)
                .read(ctx, whole)
                .await?;
            let mut payload = bucket.paced_copy(ctx, content);
            payload.known_md5 = md5;
            payload.claims.checksum = full_checksum(read_as);
            let from = (&*source_bucket.name, request.source.key.as_str());
            rewrite(
                ctx,
                (from, payload),
                target,
                &mut record,
                encoding,
                request.algorithm,
            )
            .await?
        }
    };
    let expiration = lifecycle::expiration(
        ctx,
        bucket,
        key.as_str().as_bytes(),
        tags,
        of_source.size(source.new.size),
        written.modified_ms,
    );
    let reply = CopyReply {
        etag,
        expiration,
        modified_ms: written.modified_ms,
        guard: record.guard().cloned(),
        record,
        version: VersionName::written(bucket, &written),
        source_version: VersionName::shown(source_bucket, source.id, source.is_null),
    };
    Ok(VersionReply::new(reply, &source))
}

/// Where the copy goes.
struct Target<'a> {
    bucket: &'a AuthorizedBucket<'a>,
    key: &'a ObjectKey,
    tags: Bytes,
    lock: Lock,
    conditions: Conditions,
    ttl: Option<Duration>,
}

/// Copies without moving data. Returns `None` if the core cannot do so.
async fn share(
    source: &Version,
    target: &Target<'_>,
    record: &ObjectRecord,
) -> Result<Option<Written>, OpError> {
    let Target { bucket, key, .. } = *target;
    let conditions = target.conditions.clone();
    let new = NewVersion {
        etag: source.new.etag.clone(),
        size: source.new.size,
        meta: record.encode(),
        tags: target.tags.clone(),
        lock: target.lock,
        ttl: target.ttl,
    };
    match bucket
        .store()
        .kv()
        .copy_within(source, bucket, key.to_bytes(), new, conditions)
        .await
    {
        Ok(written) => Ok(written),
        // The source was deleted or replaced since it was looked up.
        Err(KvError::Refused(Refusal::NoSuchVersion)) => Err(OpError::Replaced),
        Err(error) => Err(OpError::kv(error, &bucket.name, key.as_str())),
    }
}

/// The checksum that verifies an object's bytes as one stream. A composite checksum does not.
fn full_checksum(record: &ObjectRecord) -> Option<(Algorithm, Vec<u8>)> {
    let checksum = record.checksum.as_ref()?;
    (checksum.kind == ChecksumKind::FullObject)
        .then(|| (checksum.algorithm, checksum.value.clone()))
}

/// The source's ETag, if the copy can take it in place of an MD5 of its own. `guard` and `algorithm` are the copy's.
fn kept_md5(
    source: &Version,
    record: &ObjectRecord,
    guard: Option<&Guard>,
    algorithm: Option<Algorithm>,
) -> Option<[u8; 16]> {
    let (verified_by, _) = full_checksum(record)?;
    let is_checksum = verified_by == Algorithm::Md5 || algorithm == Some(Algorithm::Md5);
    // An imported version may have any ETag.
    let is_md5 = record.guard().is_none_or(Guard::shows_md5) && !Preserved::is_in(&source.new.meta);
    let is_hidden = guard.is_some_and(|guard| !guard.shows_md5());
    if source.parts > 0 || is_checksum || !(is_md5 || is_hidden) {
        return None;
    }
    unhex(&source.new.etag)
}

/// Whether the source is encrypted or compressed, and its stored bytes can be staged in `bucket` as they are.
fn is_encoded_for(
    bucket: &AuthorizedBucket<'_>,
    source: &Version,
    record: &ObjectRecord,
) -> Result<bool, OpError> {
    let codec = record.compression.and_then(|compression| compression.codec);
    let staged = bucket.store().kv().inline_limit() as u64 + 1..=MAX_BODY;
    Ok((codec.is_some() || record.encryption.is_some())
        && staged.contains(&source.new.size)
        && codec == bucket.codec()?)
}

enum CopyEncoding {
    /// The payload holds the source's stored bytes, which the copy's record already describes.
    Verbatim,
    /// The payload holds the plain bytes.
    New(Option<WriteEncryption>),
}

/// Copies by rewriting `payload`, the data of the object with this bucket and key.
async fn rewrite(
    ctx: &OpContext,
    ((source_bucket, source_key), payload): ((&str, &str), Payload),
    target: Target<'_>,
    record: &mut ObjectRecord,
    encoding: CopyEncoding,
    algorithm: Option<Algorithm>,
) -> Result<(String, Written), OpError> {
    let Target {
        bucket,
        key,
        tags,
        lock,
        conditions,
        ttl,
    } = target;
    let store = &bucket.upload_store(ctx);
    let (mut hashing, mut coding) = (Hashing::default(), Coding::default());
    if let CopyEncoding::New(guarded) = &encoding {
        let kept = record.checksum.as_ref().map(|checksum| checksum.algorithm);
        hashing = Hashing {
            fallback: algorithm.or(kept).unwrap_or(Algorithm::Crc64Nvme),
            also: algorithm,
        };
        coding = Coding {
            sealer: guarded.as_ref().map(WriteEncryption::sealer),
            codec: bucket.codec()?,
        };
    }
    let open = |declared| {
        store
            .kv()
            .open_direct_stage(bucket, key.to_bytes(), declared, &conditions)
    };
    let taken = store.take(payload, hashing, coding, open).await;
    let taken = taken.map_err(|error| match error {
        IntakeError::Checksum(_) => OpError::Damaged {
            object: format!("{source_bucket}/{source_key}"),
            what: "its data does not match its checksum".to_owned(),
        },
        error => OpError::intake(error, &bucket.name, key.as_str()),
    })?;
    let stored_len = taken.stored_len();
    let StoredBody {
        content,
        digests,
        compression,
    } = taken;
    if let CopyEncoding::New(guarded) = encoding {
        record.checksum = Some(digests.extra.unwrap_or(digests.checksum));
        record.encryption = guarded.map(|guarded| guarded.of(digests.len));
        record.compression = compression;
    }
    let etag = encryption::etag(record.guard(), &digests.md5);
    let new = NewVersion {
        etag: etag.clone(),
        size: stored_len,
        meta: record.encode(),
        tags,
        lock,
        ttl,
    };
    let written = store
        .kv()
        .put(bucket, key.to_bytes(), new, content, conditions)
        .await;
    Ok((
        etag,
        written.map_err(|error| OpError::kv(error, &bucket.name, key.as_str()))?,
    ))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use futures::{StreamExt, future, stream};

    use super::*;
    use crate::ops::lookup_count_tests::World;
    use crate::store::{ContentBytes, GatewayStore, VersionSelector};

    #[tokio::test(flavor = "multi_thread")]
    async fn pieces_that_are_not_gathered_into_frames_keep_their_order() {
        let world = World::start().await;
        let store = GatewayStore::local(world.node.kv());
        let bucket = store.kv().bucket("other").await.unwrap().unwrap();
        let (key, any) = (Bytes::from_static(b"key"), Conditions::default());
        let stage = store.kv().open_stage(&bucket, key.clone(), None, &any);
        let stage = stage.await.unwrap();
        let frame = stage.frame_len();
        let lens = [5, frame - 1024, frame - 1024, 7, frame, frame + 1, 3];
        let pieces = lens.map(|len| Bytes::from_iter((0..len).map(|at| (at % 251) as u8)));
        let body = pieces.concat();
        let (first, len) = (pieces[0].clone(), body.len() as u64);
        let rest = stream::iter(pieces).skip(1).map(Ok).boxed();
        let mut payload = ContentBytes::Stream { first, rest, len }.into_payload();
        payload.known_md5 = Some([7; 16]);

        let open = |_| future::ready(Ok(stage));
        let taken = store.take(payload, Hashing::default(), Coding::default(), open);
        let taken = taken.await.unwrap();
        assert_eq!(taken.digests.checksum.value, Algorithm::Crc64Nvme.of(&body));
        let new = NewVersion {
            size: len,
            ..NewVersion::default()
        };
        let put = store.kv().put(&bucket, key, new, taken.content, any);
        put.await.unwrap();
        let version = store.version(&bucket, b"key", &VersionSelector::Current);
        let version = version.await.unwrap().unwrap();
        let stored = store.fetch(&version, 0..len).await.unwrap();
        assert!(stored.collect().await.unwrap() == body);
    }
}
