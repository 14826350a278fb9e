//! CreateMultipartUpload: sets the object's headers, tags, lock and encryption. The parts are
//! uploaded afterward.

use minikv_model::auth::caller::Caller;
use minikv_model::auth::condition_values::UPLOAD_HEADERS;
use minikv_model::object::acl;
use minikv_model::object::checksum::{Algorithm, ChecksumKind};
use minikv_model::object::conditions::{ConditionResult, EtagList, ReadConditions};
use minikv_model::object::encryption::{Guard, RequestedEncryption};
use minikv_model::object::labels::Labels;
use minikv_model::object::metadata::UserMetadata;
use minikv_model::object::name::ObjectKey;
use minikv_model::object::record::{ContentHeaders, ObjectRecord, UploadRecord};
use minikv_model::object::tags::Tags;

use crate::ops::encryption::{self, WriteEncryption};
use crate::ops::new_object::{self, NewObject, NewObjectSpec};
use crate::ops::object_lock::check_lock;
use crate::ops::{Abort, OpContext, OpError, authorize, lifecycle};
use crate::store::{KvError, Lock, Refusal, Version, VersionSelector};
use crate::tenancy::bucket::BucketRef;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CreateMultipartUpload {
    pub bucket: BucketRef,
    pub key: String,
    pub headers: ContentHeaders,
    pub metadata: UserMetadata,
    pub labels: Labels,
    pub tags: Tags,
    pub acl: acl::RequestedAcl,
    pub lock: Lock,
    pub encryption: RequestedEncryption,
    /// `x-amz-checksum-algorithm`.
    pub algorithm: Option<Algorithm>,
    /// `x-amz-checksum-type`.
    pub kind: Option<ChecksumKind>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateUploadReply {
    pub upload: String,
    /// `None` unless the client specified an algorithm.
    pub checksum: Option<(Algorithm, ChecksumKind)>,
    /// How the upload is encrypted. `None` if it is not encrypted.
    pub guard: Option<Guard>,
    /// When a lifecycle rule will abort the upload.
    pub abort: Option<Abort>,
}

fn check_conditions(conditions: &ReadConditions, current: Option<Version>) -> Result<(), Refusal> {
    let object = current.filter(|version| !version.is_delete_marker);
    match object.map(|object| conditions.check(&object.new.etag, object.modified_ms)) {
        None if conditions.if_match.is_some() => Err(Refusal::NoSuchKey),
        None | Some(ConditionResult::Proceed) => Ok(()),
        Some(_) => Err(Refusal::PreconditionFailed),
    }
}

/// Creates the upload if the current object meets the conditions. Some clients, such as minio-go,
/// send them only here, so the upload keeps them for its completion.
pub async fn create_multipart_upload(
    ctx: &OpContext,
    caller: &Caller,
    request: CreateMultipartUpload,
    conditions: &ReadConditions,
) -> Result<CreateUploadReply, OpError> {
    let wanted = NewObjectSpec {
        bucket: &request.bucket,
        key: &request.key,
        tags: &request.tags,
        lock: &request.lock,
        acl: &request.acl,
        expires: false,
    };
    let NewObject { bucket, owner, acl } = new_object::open(ctx, caller, wanted).await?;
    check_lock(&bucket, &request.lock)?;
    let key = ObjectKey::new(request.key)?;
    if !conditions.is_empty() {
        let (store, name) = (bucket.store(), key.as_str().as_bytes());
        let current = store
            .version(&bucket, name, &VersionSelector::Current)
            .await;
        current
            .and_then(|current| check_conditions(conditions, current).map_err(KvError::from))
            .map_err(|error| OpError::kv(error, &bucket.name, key.as_str()))?;
    }
    if request.algorithm.is_none() && request.kind == Some(ChecksumKind::Composite) {
        return Err(OpError::Request(
            "The COMPOSITE checksum type needs an x-amz-checksum-algorithm.".to_owned(),
        ));
    }
    let algorithm = request.algorithm.unwrap_or(Algorithm::Crc64Nvme);
    let kind = request.kind.unwrap_or(algorithm.default_kind());
    if !algorithm.allows(kind) {
        return Err(OpError::Request(format!(
            "The {} checksum type cannot be used with the {} checksum algorithm.",
            kind.name(),
            algorithm.name()
        )));
    }
    let guarded = encryption::guard(ctx, &bucket, &key, &request.encryption)?;
    let guard = guarded.as_ref().map(WriteEncryption::guard);
    let record = UploadRecord {
        object: ObjectRecord {
            headers: request.headers,
            metadata: request.metadata,
            checksum: None,
            // Listings of uploads show who initiated them, even if ACLs are disabled.
            owner: if bucket.rules().has_acls() {
                owner
            } else {
                new_object::writer(caller, &bucket)
            },
            encryption: guarded.map(|guarded| guarded.of(0)),
            // Each part uses the bucket's compression setting at the time it is uploaded.
            compression: None,
            labels: request.labels,
        },
        tags: request.tags,
        acl,
        algorithm,
        kind,
        named: request.algorithm.is_some(),
        policy_headers: UPLOAD_HEADERS
            .into_iter()
            .filter_map(|name| Some((name.to_owned(), caller.header(name)?.into_owned())))
            .chain(authorize::initiator_entry(&bucket))
            .collect(),
        if_match: conditions.if_match.clone().map(EtagList::strong_values),
        if_none_match: conditions.if_none_match.clone().map(EtagList::values),
    };
    let opened = bucket
        .store()
        .kv()
        .create_upload(&bucket, key.to_bytes(), record.encode(), request.lock)
        .await;
    let opened = opened.map_err(|error| OpError::kv(error, &bucket.name, key.as_str()))?;
    Ok(CreateUploadReply {
        upload: opened.id.to_string(),
        checksum: request.algorithm.map(|a| (a, kind)),
        guard,
        abort: lifecycle::abort(ctx, &bucket, key.as_str().as_bytes(), opened.created_ms),
    })
}
