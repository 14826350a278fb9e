//! UploadPart: writes or replaces a part of an open upload.

use futures::TryFutureExt;
use minikv_model::auth::caller::Caller;
use minikv_model::object::checksum::{Algorithm, Checksum, Digests};
use minikv_model::object::complete_plan::MAX_PARTS;
use minikv_model::object::encryption::keys::{CustomerKey, DataKey};
use minikv_model::object::encryption::pieces::Sealer;
use minikv_model::object::encryption::{Guard, RequestedEncryption};
use minikv_model::object::name::ObjectKey;
use minikv_model::object::record::{PartRecord, UploadRecord};

use crate::ops::authorize::{self, AuthorizedBucket};
use crate::ops::{OpContext, OpError, encryption};
use crate::store::payload::Payload;
use crate::store::{
    Bucket, Coding, GatewayStore, Hashing, NewPart, Part, QuotaAmount, StoredBody, UploadId,
};
use crate::tenancy::bucket::BucketRef;
use crate::tenancy::request_memory::{MemoryNeed, UploadPath};

pub struct UploadPart {
    pub bucket: BucketRef,
    pub key: String,
    pub upload: String,
    /// 1 to 10000.
    pub number: i32,
    /// The client's key, if the upload is encrypted with SSE-C.
    pub customer_key: Option<CustomerKey>,
    pub payload: Payload,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartReply {
    /// Without quotes.
    pub etag: String,
    /// Ms since 1970.
    pub modified_ms: u64,
    /// Uses the client's algorithm, or else the upload's.
    pub checksum: Checksum,
    /// How the part is encrypted. `None` if it is not encrypted.
    pub guard: Option<Guard>,
}

/// A request may repeat the encryption of its upload.
pub async fn upload_part(
    ctx: &OpContext,
    caller: &Caller,
    request: UploadPart,
    stated: &RequestedEncryption,
) -> Result<PartReply, OpError> {
    let bucket =
        authorize::open_upload(ctx, caller, &request.bucket, &request.key, &request.upload).await?;
    let name = PartName {
        bucket: &bucket,
        key: &request.key,
        upload: &request.upload,
        number: request.number,
    };
    let target = PartTarget::find(ctx, name, request.customer_key.as_ref(), stated).await?;
    target.write(ctx, request.payload).await
}

/// A part as identified in a request.
pub(super) struct PartName<'a> {
    pub bucket: &'a AuthorizedBucket<'a>,
    pub key: &'a str,
    pub upload: &'a str,
    pub number: i32,
}

/// A part of an open upload, about to be written.
pub(super) struct PartTarget<'a> {
    bucket: &'a AuthorizedBucket<'a>,
    key: ObjectKey,
    upload: UploadId,
    number: u32,
    algorithm: Algorithm,
    /// The upload's key holder and data key, if it is encrypted.
    guarded: Option<(Guard, DataKey)>,
}

impl<'a> PartTarget<'a> {
    /// Looks up the upload before the body arrives, so that an unknown upload or a wrong key is
    /// rejected early.
    pub(super) async fn find(
        ctx: &OpContext,
        name: PartName<'a>,
        customer_key: Option<&CustomerKey>,
        stated: &RequestedEncryption,
    ) -> Result<PartTarget<'a>, OpError> {
        let PartName {
            bucket,
            key,
            upload,
            number,
        } = name;
        let number = u32::try_from(number)
            .ok()
            .filter(|number| (1..=MAX_PARTS).contains(number))
            .ok_or_else(|| {
                OpError::argument(
                    "partNumber",
                    format!("Part number must be an integer between 1 and {MAX_PARTS}, inclusive"),
                )
            })?;
        let key = ObjectKey::new(key)?;
        let OpenUpload { id, record, .. } = find_upload(bucket, &key, upload).await?;
        let data_key = encryption::of_upload(ctx, bucket, &key, &record.object, customer_key)?;
        if customer_key.is_some() {
            encryption::check_customer_keys_allowed(bucket)?;
        }
        let guard = record.object.encryption.map(|encryption| encryption.guard);
        encryption::check_part(ctx, guard.as_ref(), stated)?;
        Ok(PartTarget {
            bucket,
            key,
            upload: id,
            number,
            algorithm: record.algorithm,
            guarded: guard.zip(data_key),
        })
    }

    /// Writes a body as the part.
    pub(super) async fn write(
        self,
        ctx: &OpContext,
        payload: Payload,
    ) -> Result<PartReply, OpError> {
        let store = &self.bucket.upload_store(ctx);
        let failed = |error| OpError::intake(error, &self.bucket.name, self.key.as_str());
        let codec = self.bucket.codec()?;
        let path = UploadPath {
            is_encoded: self.guarded.is_some() || codec.is_some(),
            is_replicated: store.kv().is_clustered(),
        };
        let open = |declared| {
            store
                .kv()
                .open_direct_part_stage(self.bucket, self.key.to_bytes(), self.upload, declared)
                .inspect_ok(move |stage| path.fit_memory(stage.frame_len()))
        };
        // The object's checksum is computed from those of its parts, so each part needs one in the
        // upload's algorithm.
        let hashing = Hashing {
            fallback: self.algorithm,
            also: Some(self.algorithm),
        };
        // Use a new salt for each attempt. A resent part then gets a different key, so no nonce
        // repeats under one key.
        let sealed = self
            .guarded
            .map(|(guard, data_key)| (guard, data_key, encryption::random_salt()));
        let sealer = sealed
            .as_ref()
            .map(|(_, data_key, salt)| Sealer::new(data_key.of_part(self.number, salt)));
        let coding = Coding { sealer, codec };
        let (key, len) = (self.key.to_bytes(), coding.stored_len(&payload));
        let has_room = store
            .kv()
            .check_room(self.bucket, &key, QuotaAmount::of_part(len));
        let has_room = has_room.await;
        has_room.map_err(|error| failed(error.into()))?;
        MemoryNeed::upload(payload.len, path).reserve().await?;
        let taken = store.take(payload, hashing, coding, open).await;
        let taken = match taken.map_err(failed) {
            // An abort closes the stages of parts in flight. Their clients must not retry.
            Err(error @ (OpError::Unavailable(_) | OpError::StageGone)) => {
                let upload = self.upload.to_string();
                return Err(match find_upload(self.bucket, &self.key, &upload).await {
                    Err(ended @ OpError::NoSuchUpload { .. }) => ended,
                    _ => error,
                });
            }
            taken => taken?,
        };
        let stored_len = taken.stored_len();
        let StoredBody {
            content,
            digests,
            compression,
        } = taken;
        let (guard, salt) = sealed.map(|(guard, _, salt)| (guard, salt)).unzip();
        let Digests {
            md5,
            checksum,
            extra,
            ..
        } = digests;
        let record = PartRecord {
            checksums: std::iter::once(checksum.clone()).chain(extra).collect(),
            salt,
            compression,
        };
        let new = NewPart {
            etag: encryption::etag(guard.as_ref(), &md5),
            size: stored_len,
            meta: record.encode(),
        };
        let written = store
            .kv()
            .put_part(
                self.bucket,
                self.key.to_bytes(),
                self.upload,
                self.number,
                new,
                content,
            )
            .await;
        let Part {
            etag, modified_ms, ..
        } = written.map_err(|error| {
            OpError::kv(error, &self.bucket.name, self.key.as_str())
                .of_upload(&self.upload.to_string())
        })?;
        Ok(PartReply {
            etag,
            modified_ms,
            checksum,
            guard,
        })
    }
}

/// An upload that is neither completed nor aborted.
pub(super) struct OpenUpload {
    pub id: UploadId,
    pub record: UploadRecord,
    pub created_ms: u64,
}

pub(super) async fn find_upload(
    bucket: &AuthorizedBucket<'_>,
    key: &ObjectKey,
    upload: &str,
) -> Result<OpenUpload, OpError> {
    look_up_upload(bucket.store(), bucket, key, upload).await
}

pub(super) async fn look_up_upload(
    store: &GatewayStore,
    bucket: &Bucket,
    key: &ObjectKey,
    upload: &str,
) -> Result<OpenUpload, OpError> {
    let none = || OpError::NoSuchUpload {
        upload: upload.to_owned(),
    };
    let id = UploadId::parse(upload).ok_or_else(none)?;
    let found = store.upload(bucket, key.as_str().as_bytes(), id).await;
    let found =
        found.map_err(|error| OpError::kv(error, &bucket.name, key.as_str()).of_upload(upload))?;
    let found = found.ok_or_else(none)?;
    let record = UploadRecord::decode(&found.meta);
    let record = record.map_err(|error| OpError::Damaged {
        object: format!("upload {upload} of {}/{}", bucket.name, key.as_str()),
        what: error.to_string(),
    })?;
    Ok(OpenUpload {
        id,
        record,
        created_ms: found.created_ms,
    })
}
