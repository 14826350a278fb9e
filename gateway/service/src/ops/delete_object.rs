//! DeleteObject: deletes the newest version (with versioning, by adding a delete marker), or
//! permanently deletes a specific version.

use std::borrow::Cow;

use futures::future::BoxFuture;
use minikv_base::types::preserved::Preserved;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::object::import::ImportRequest;
use minikv_model::object::name::ObjectKey;

use crate::ops::authorize::{self, ResolvedBucket};
use crate::ops::imported::named_source;
use crate::ops::object_lock::with_bypass;
use crate::ops::version::record_of;
use crate::ops::{DeleteTarget, OpContext, OpError, VersionName};
use crate::store::{
    Bucket, Conditions, Deleted, GatewayStore, Revision, Version, VersionId, VersionSelector,
    Versioning, WriteBatch,
};
use crate::tenancy::bucket::BucketRef;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DeleteObject {
    pub bucket: BucketRef,
    pub key: String,
    /// `?versionId=`.
    pub version: Option<String>,
    /// Checked when the delete is applied.
    pub conditions: Conditions,
    /// Deletes a version even if it is under GOVERNANCE retention.
    pub bypass_governance: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DeleteReply {
    /// A delete marker was created or deleted.
    pub marker: bool,
    /// The ID of the new delete marker or of the deleted version.
    pub version: Option<String>,
    /// The revision of the new delete marker.
    pub revision: Option<Revision>,
}

/// Succeeds if there is nothing to delete. `import` is set if this is part of an import that the
/// caller may make.
pub async fn delete_object(
    ctx: &OpContext,
    caller: &Caller,
    request: DeleteObject,
    import: Option<&ImportRequest>,
) -> Result<DeleteReply, OpError> {
    let visit = authorize::find(ctx, caller, &request.bucket).await?;
    // An import's delete marker names its source in its ID.
    let source = named_source(caller)?.filter(|_| visit.versioning == Versioning::Enabled);
    let marker = source.and_then(|source| source.marker_id()).map(|id| {
        Box::new(Preserved {
            id: Some(id),
            modified_ms: ctx.now_ms(),
            ..Preserved::default()
        })
    });
    let preserved = import.and_then(ImportRequest::preserved);
    let preserved = preserved.or(marker.as_deref().filter(|_| request.version.is_none()));
    let target = DeleteTarget {
        key: request.key,
        version: request.version,
        conditions: request.conditions,
    };
    delete_one(&visit, target, request.bypass_governance, None, preserved).await
}

/// Deletes one key, if the caller is authorized. The deletes of a `batch` may share an entry.
pub(super) fn delete_one<'a>(
    bucket: &'a ResolvedBucket<'_>,
    target: DeleteTarget,
    bypass_governance: bool,
    batch: Option<&'a WriteBatch>,
    preserved: Option<&'a Preserved>,
) -> BoxFuture<'a, Result<DeleteReply, OpError>> {
    Box::pin(async move {
        let action = match target.version {
            Some(_) => Action::DeleteObjectVersion,
            None => Action::DeleteObject,
        };
        let actions = with_bypass(action, bypass_governance, bucket);
        let mut store = bucket.store_for(actions, Some(&target.key))?;
        if let Some(preserved) = preserved {
            store = Cow::Owned(store.preserving(preserved));
        }
        let DeleteTarget {
            key,
            version,
            conditions,
        } = target;
        let which = VersionName::select(version.as_deref())?;
        let key = ObjectKey::new(key)?;
        if bucket.depends_on_listed_id(&which) {
            let found = Box::pin(store.version(bucket, key.as_str().as_bytes(), &which)).await;
            let found = found.map_err(|error| OpError::kv(error, &bucket.name, key.as_str()))?;
            if let Some(found) = found {
                bucket
                    .with_id_of(&found)
                    .open(actions, Some(key.as_str()))?;
            }
        }
        let named = which != VersionSelector::Current;
        if let Some(batch) = batch.filter(|_| !named && conditions.ignore_key()) {
            let marker = batch.delete(store.kv(), bucket, key.to_bytes(), conditions);
            let marker = Box::pin(marker).await;
            let marker = marker.map_err(|error| OpError::kv(error, &bucket.name, key.as_str()))?;
            return Ok(marker.map(marker_reply).unwrap_or_default());
        }
        let delete = Delete {
            store: &store,
            bucket,
            key: &key,
            which,
            bypass_governance,
            batch,
        };
        let deleted = match conditions.if_match_size {
            None => delete_as_stored(&delete, conditions).await?,
            Some(size) => delete_of_size(&delete, conditions, size).await?,
        };
        Ok(reply(&deleted, version.filter(|_| named)))
    })
}

struct Delete<'a> {
    store: &'a GatewayStore,
    bucket: &'a Bucket,
    key: &'a ObjectKey,
    which: VersionSelector,
    bypass_governance: bool,
    batch: Option<&'a WriteBatch>,
}

async fn delete_as_stored(delete: &Delete<'_>, conditions: Conditions) -> Result<Deleted, OpError> {
    let Delete { bucket, key, .. } = *delete;
    let (kv, name) = (delete.store.kv(), key.to_bytes());
    let (which, bypass) = (delete.which.clone(), delete.bypass_governance);
    let deleted = match delete.batch {
        Some(batch) => {
            batch
                .delete_with_bypass(kv, bucket, name, which, conditions, bypass)
                .await
        }
        None => {
            kv.delete_with_bypass(bucket, name, which, conditions, bypass)
                .await
        }
    };
    deleted.map_err(|error| OpError::kv(error, &bucket.name, key.as_str()))
}

/// Deletes an object only if it has the given size. The core compares stored sizes, but an
/// encrypted object is larger than the size that clients see. The size is therefore compared here,
/// and the core deletes only the version that was compared. If that version was replaced in the
/// meantime, the comparison is repeated for the new one.
async fn delete_of_size(
    delete: &Delete<'_>,
    conditions: Conditions,
    size: u64,
) -> Result<Deleted, OpError> {
    let Delete { bucket, key, .. } = *delete;
    let (store, name) = (delete.store, key.as_str().as_bytes());
    let mut seen: Option<Version> = None;
    loop {
        let found = store.version(bucket, name, &delete.which).await;
        let found = found.map_err(|error| OpError::kv(error, &bucket.name, key.as_str()))?;
        let mut narrowed = conditions.clone();
        if let Some(version) = found.as_ref().filter(|version| !version.is_delete_marker) {
            let plain = record_of(bucket, version)?.size(version.new.size);
            if plain != size || seen.as_ref().is_some_and(|seen| seen.id == version.id) {
                return Err(OpError::Precondition {
                    condition: "If-Match or If-None-Match",
                });
            }
            narrowed.if_match_size = Some(version.new.size);
            let etag = || vec![version.new.etag.clone()];
            let holds = |list: &Vec<String>| {
                list.iter()
                    .any(|etag| *etag == version.new.etag || etag == "*")
            };
            if conditions.if_match.as_ref().is_none_or(holds) {
                narrowed.if_match = Some(etag());
            }
        }
        let deleted = delete_as_stored(delete, narrowed).await;
        match (deleted, found) {
            (Err(OpError::Precondition { .. }), Some(version)) => seen = Some(version),
            (deleted, _) => return deleted,
        }
    }
}

fn reply(deleted: &Deleted, named: Option<String>) -> DeleteReply {
    match (named, deleted.marker) {
        (Some(version), _) => DeleteReply {
            marker: deleted.removed_marker,
            version: Some(version),
            revision: None,
        },
        (None, Some(id)) => marker_reply((id, deleted.marker_is_null)),
        (None, None) => DeleteReply::default(),
    }
}

fn marker_reply((id, is_null): (VersionId, bool)) -> DeleteReply {
    DeleteReply {
        marker: true,
        version: Some(VersionName::of(id, is_null).to_string()),
        revision: Some(Revision::of(id)),
    }
}
