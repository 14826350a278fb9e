//! Checks that every version in a bucket can be deleted, before the first one is.
//!
//! The check reserves nothing, so a lock or a policy that is added later can still stop a deletion.
//!
//! Elsewhere: snapshots (`bucket_snapshots`), and the deletion (`force_delete_bucket`).

use std::fmt;

use futures::future::BoxFuture;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::auth::principal::PrincipalRole;
use minikv_model::object::dates;

use crate::ops::authorize::AuthorizedBucket;
use crate::ops::delete_objects::MAX_KEYS;
use crate::ops::{OpContext, OpError, authorize};
use crate::store::{ListItem, ListRequest, Lock, Version, VersionId, Versioning};
use crate::tenancy::bucket::BucketRef;

/// Distinguishes the text of a position from a key.
const POSITION_PREFIX: &str = "minikv-check:";

/// The last version that has been checked. The default is the start of the bucket.
#[derive(Debug, Default)]
pub struct CheckPosition {
    key: String,
    version: Option<VersionId>,
}

impl CheckPosition {
    pub fn parse(text: &str) -> Option<CheckPosition> {
        let (version, key) = text.strip_prefix(POSITION_PREFIX)?.split_once(':')?;
        Some(CheckPosition {
            key: key.to_owned(),
            version: version.parse().ok().map(VersionId),
        })
    }
}

impl fmt::Display for CheckPosition {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let version = self.version.map(|id| id.0.to_string()).unwrap_or_default();
        write!(out, "{POSITION_PREFIX}{version}:{}", self.key)
    }
}

/// Checks one page of versions, and returns where the next one starts. `always_by_id`: the deletes
/// will have version IDs even if the bucket has no versioning, which needs another permission.
pub fn check_deletable<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    bucket: &'a BucketRef,
    after: CheckPosition,
    always_by_id: bool,
) -> BoxFuture<'a, Result<Option<CheckPosition>, OpError>> {
    Box::pin(async move {
        let bucket = authorize::open(ctx, caller, Action::DeleteBucket, bucket, None).await?;
        bucket.store_for(Action::ListBucketVersions, None)?;
        let is_unrestricted = caller.role == PrincipalRole::Root && bucket.rules().policy.is_none();
        if is_unrestricted && bucket.lock.is_none() {
            return Ok(None);
        }
        let request = ListRequest {
            after: after.key.into(),
            after_version: after.version,
            max: MAX_KEYS as u32,
            versions: true,
            ..ListRequest::default()
        };
        let page = bucket.store().scan_bounded(&bucket, request).await;
        let page = page.map_err(|error| OpError::kv(error, &bucket.name, ""))?;
        let by_id = always_by_id || bucket.versioning != Versioning::Off;
        for item in &page.items {
            if let ListItem::Version(version) = item
                && let Some(why) = obstacle(&bucket, version, by_id, ctx.now_ms())?
            {
                return Err(OpError::Request(format!(
                    "The bucket cannot be deleted, because {why}"
                )));
            }
        }
        Ok(page.next.map(|next| CheckPosition {
            key: String::from_utf8_lossy(&next.after).into_owned(),
            version: next.after_version,
        }))
    })
}

/// Whether a lock prevents the deletion of its version.
pub(super) fn is_in_force(lock: Lock, now_ms: u64) -> bool {
    lock.hold == Some(true) || lock.retention.is_some_and(|one| now_ms < one.until_ms)
}

fn obstacle(
    bucket: &AuthorizedBucket<'_>,
    version: &Version,
    by_id: bool,
    now_ms: u64,
) -> Result<Option<String>, OpError> {
    let (key, lock) = (String::from_utf8_lossy(&version.key), version.new.lock);
    let permit = if by_id {
        let bucket = bucket.with_id_of(version);
        bucket.store_for(Action::DeleteObjectVersion, Some(&key))
    } else {
        bucket.store_for(Action::DeleteObject, Some(&key))
    };
    match permit {
        Err(OpError::Denied) => return Ok(Some(format!("you may not delete {key:?}"))),
        permit => drop(permit?),
    }
    if !is_in_force(lock, now_ms) {
        return Ok(None);
    }
    let may = |action| bucket.may(action, Some(&key));
    let how = match (lock.hold, lock.retention) {
        (Some(true), _) if may(Action::GetObjectLegalHold) => " with a legal hold".to_owned(),
        (None | Some(false), Some(retention)) if may(Action::GetObjectRetention) => {
            format!(" until {}", dates::rfc3339(retention.until_ms))
        }
        _ => String::new(),
    };
    Ok(Some(format!(
        "object lock protects a version of {key:?}{how}"
    )))
}
