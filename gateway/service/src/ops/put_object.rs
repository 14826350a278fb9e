//! PutObject: a body becomes the newest version of a key.

use std::time::Duration;

use futures::future::BoxFuture;
use minikv_model::auth::caller::Caller;
use minikv_model::object::acl;
use minikv_model::object::checksum::Checksum;
use minikv_model::object::encryption::{Guard, RequestedEncryption};
use minikv_model::object::import::ImportRequest;
use minikv_model::object::labels::Labels;
use minikv_model::object::metadata::UserMetadata;
use minikv_model::object::name::ObjectKey;
use minikv_model::object::record::{ContentHeaders, ObjectRecord};
use minikv_model::object::tags::Tags;

use crate::ops::authorize::ResolvedBucket;
use crate::ops::encryption::{self, WriteEncryption};
use crate::ops::imported::mark_imported;
use crate::ops::lifecycle;
use crate::ops::new_object::{self, NewObject, NewObjectSpec};
use crate::ops::object_lock::check_lock;
use crate::ops::{OpContext, OpError, VersionName};
use crate::store::payload::Payload;
use crate::store::{
    Coding, Conditions, Hashing, Lock, NewContent, NewVersion, QuotaAmount, Revision, StoredBody,
    WriteBatch,
};
use crate::tenancy::bucket::BucketRef;
use crate::tenancy::request_memory::{MemoryNeed, UploadPath};

pub struct PutObject {
    pub bucket: BucketRef,
    pub key: String,
    pub headers: ContentHeaders,
    pub metadata: UserMetadata,
    pub labels: Labels,
    pub tags: Tags,
    pub acl: acl::RequestedAcl,
    pub lock: Lock,
    pub encryption: RequestedEncryption,
    /// Checked when the write is applied.
    pub conditions: Conditions,
    /// The object is deleted after this time unless it is renewed. S3 has no equivalent.
    pub ttl: Option<Duration>,
    pub payload: Payload,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PutReply {
    /// Without quotes.
    pub etag: String,
    pub checksum: Checksum,
    pub size: u64,
    /// How the object is encrypted. `None` if it is not encrypted.
    pub guard: Option<Guard>,
    /// `None` if the bucket has never had versioning.
    pub version: Option<VersionName>,
    pub revision: Revision,
    /// `x-amz-expiration`: when a lifecycle rule will delete the object.
    pub expiration: Option<String>,
}

impl PutObject {
    pub(super) fn wanted(&self) -> NewObjectSpec<'_> {
        NewObjectSpec {
            bucket: &self.bucket,
            key: &self.key,
            tags: &self.tags,
            lock: &self.lock,
            acl: &self.acl,
            expires: self.ttl.is_some(),
        }
    }
}

/// An object whose data is stored. It is invisible until it is committed.
pub(super) struct StoredObject {
    pub key: ObjectKey,
    pub new: NewVersion,
    pub content: NewContent,
    checksum: Checksum,
    size: u64,
    guard: Option<Guard>,
    tags: Tags,
    conditions: Conditions,
}

/// `import` is set if the write is part of an import that the caller may make.
pub fn put_object<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    request: PutObject,
    import: Option<&'a ImportRequest>,
) -> impl Future<Output = Result<PutReply, OpError>> {
    put_in(ctx, caller, None, request, import)
}

/// Like `put_object`. A write of a batch comes with its bucket, and may share an entry.
pub(super) async fn put_in<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    batch: Option<(&ResolvedBucket<'a>, &WriteBatch)>,
    request: PutObject,
    import: Option<&ImportRequest>,
) -> Result<PutReply, OpError> {
    let mut object = match batch {
        Some((bucket, _)) => new_object::open_in(bucket.clone(), caller, request.wanted())?,
        None => new_object::open(ctx, caller, request.wanted()).await?,
    };
    check_lock(&object.bucket, &request.lock)?;
    object.bucket.preserve(import);
    let StoredObject {
        key,
        mut new,
        content,
        checksum,
        size,
        guard,
        tags,
        conditions,
    } = store(ctx, &object, request).await?;
    if import.is_some() {
        mark_imported(&mut new, caller)?;
    }
    let (bucket, etag) = (&object.bucket, new.etag.clone());
    let kv = bucket.store().kv();
    let written = match batch {
        Some((_, writes)) => {
            Box::pin(writes.put(kv, bucket, key.to_bytes(), new, content, conditions)).await
        }
        None => {
            kv.put(bucket, key.to_bytes(), new, content, conditions)
                .await
        }
    };
    let written = written.map_err(|error| OpError::kv(error, &bucket.name, key.as_str()))?;
    Ok(PutReply {
        etag,
        checksum,
        size,
        guard,
        version: VersionName::written(bucket, &written),
        revision: written.revision(),
        expiration: lifecycle::expiration(
            ctx,
            bucket,
            key.as_str().as_bytes(),
            &tags,
            size,
            written.modified_ms,
        ),
    })
}

/// Stores the bytes of an object that the caller may write.
pub(super) fn store<'a>(
    ctx: &'a OpContext,
    object: &'a NewObject<'_>,
    request: PutObject,
) -> BoxFuture<'a, Result<StoredObject, OpError>> {
    Box::pin(async move {
        let NewObject { bucket, owner, acl } = object;
        let key = ObjectKey::new(request.key)?;
        let guarded = encryption::guard(ctx, bucket, &key, &request.encryption)?;
        let (store, name) = (bucket.store(), key.to_bytes());

        let codec = bucket.codec()?;
        let path = UploadPath {
            is_encoded: guarded.is_some() || codec.is_some(),
            is_replicated: store.kv().is_clustered(),
        };
        let (stage_key, conditions) = (&name, &request.conditions);
        let open = |declared| {
            // Boxed, to keep the future of a small PUT small.
            Box::pin(async move {
                let store = bucket.upload_store(ctx);
                store
                    .kv()
                    .open_direct_stage(bucket, stage_key.clone(), declared, conditions)
                    .await
                    .inspect(|stage| path.fit_memory(stage.frame_len()))
            })
        };
        let coding = Coding {
            sealer: guarded.as_ref().map(WriteEncryption::sealer),
            codec,
        };
        let needs = QuotaAmount::of_object(coding.stored_len(&request.payload));
        let has_room = store.kv().check_room(bucket, &name, needs).await;
        has_room.map_err(|error| OpError::kv(error, &bucket.name, key.as_str()))?;
        MemoryNeed::upload(request.payload.len, path)
            .reserve()
            .await?;
        let hashed = request.payload.hashed.clone();
        let taken = store
            .take(request.payload, Hashing::default(), coding, open)
            .await;
        let taken = taken.map_err(|error| OpError::intake(error, &bucket.name, key.as_str()))?;
        let stored_len = taken.stored_len();
        let StoredBody {
            content,
            digests,
            compression,
        } = taken;

        let (checksum, size) = (digests.checksum, digests.len);
        let guard = guarded.as_ref().map(WriteEncryption::guard);
        let etag = encryption::etag(guard.as_ref(), &digests.md5);
        let record = ObjectRecord {
            headers: request.headers,
            metadata: request.metadata,
            checksum: Some(checksum.clone()),
            owner: owner.clone(),
            encryption: guarded.map(|guarded| guarded.of(size)),
            compression,
            labels: request.labels,
        };
        let new = NewVersion {
            etag,
            size: stored_len,
            meta: record.encode(),
            tags: acl.encode_with(&request.tags),
            lock: request.lock,
            ttl: request.ttl,
        };
        let mut conditions = request.conditions;
        if let (Some(request), Some(body)) = (&mut conditions.request, hashed) {
            request.fingerprint = body.digest();
        }
        Ok(StoredObject {
            key,
            new,
            content,
            checksum,
            size,
            guard,
            tags: request.tags,
            conditions,
        })
    })
}
