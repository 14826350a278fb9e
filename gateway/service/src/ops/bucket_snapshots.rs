//! Creates, lists, schedules and deletes a bucket's snapshots, and explains what they prevent.
//!
//! A snapshot is a named moment of a versioned bucket, whose versions cannot be deleted.
//!
//! Always true: no S3 permission, bucket policy or ACL is enough to change a snapshot or a schedule.
//!
//! Elsewhere: browsing and restoring a snapshot (`point_in_time`), protecting its versions (the core).

use futures::future::BoxFuture;
use minikv_cluster::kv::snapshots::{
    BucketSnapshot, BucketSnapshots, SnapshotError, SnapshotSchedule,
};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::auth::principal::PrincipalRole;
use minikv_model::object::dates;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::snapshot_schedule::DeclaredSchedule;
use crate::advice::{Advised, ErrorKind};
use crate::ops::authorize::{self, AuthorizedBucket};
use crate::ops::{OpContext, OpError, VersionName, VersionRef};
use crate::tenancy::bucket::BucketRef;

#[derive(Debug, thiserror::Error)]
pub enum SnapshotOpError {
    #[error(transparent)]
    Op(#[from] OpError),
    #[error(transparent)]
    NotFound(Advised),
}

impl SnapshotOpError {
    pub fn not_found(bucket: &str, name: &str) -> SnapshotOpError {
        SnapshotOpError::NotFound(ErrorKind::SnapshotMissing.advised(
            format!("bucket {bucket} has no snapshot {name:?}"),
            format!("`minikv bucket snapshot ls {bucket}` lists its snapshots"),
        ))
    }

    pub(super) fn new(error: SnapshotError, bucket: &str, name: &str) -> SnapshotOpError {
        SnapshotOpError::Op(match error {
            SnapshotError::NotFound => return SnapshotOpError::not_found(bucket, name),
            SnapshotError::Kv(error) => OpError::kv(error, bucket, ""),
            SnapshotError::InvalidName | SnapshotError::InvalidSchedule => {
                OpError::argument("snapshot", error.to_string())
            }
            SnapshotError::NeedsVersioning => OpError::Advised(ErrorKind::NeedsVersioning.advised(
                "snapshots require versioning",
                format!("run `minikv bucket versioning {bucket} enable`"),
            )),
            SnapshotError::NameTaken => {
                OpError::Request(format!("bucket {bucket} already has a snapshot {name:?}"))
            }
            SnapshotError::TooMany | SnapshotError::Incomplete => {
                OpError::Request(format!("bucket {bucket}: {error}"))
            }
        })
    }
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct ListedSnapshot {
    pub name: String,
    /// Unlike the name, it is never reused.
    pub id: String,
    pub created: String,
    /// Whether the schedule took it, and so will delete it.
    pub scheduled: bool,
}

impl From<&BucketSnapshot> for ListedSnapshot {
    fn from(snapshot: &BucketSnapshot) -> ListedSnapshot {
        ListedSnapshot {
            name: snapshot.name.clone(),
            id: format!("{:016x}", snapshot.id),
            created: dates::rfc3339(snapshot.created_ms),
            scheduled: snapshot.scheduled,
        }
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct SnapshotList {
    /// Oldest first.
    pub snapshots: Vec<ListedSnapshot>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<DeclaredSchedule>,
}

/// `prefix`: a prefix whose versions the caller may list.
pub async fn list(
    ctx: &OpContext,
    caller: &Caller,
    bucket: &BucketRef,
    prefix: String,
) -> Result<SnapshotList, OpError> {
    let bucket = authorize::find(ctx, caller, bucket)
        .await?
        .overriding([("prefix", Some(prefix))])
        .open(Action::ListBucketVersions, None)?;
    let stored = read(&bucket).await?;
    Ok(SnapshotList {
        snapshots: stored.snapshots.iter().map(ListedSnapshot::from).collect(),
        schedule: stored.schedule.map(DeclaredSchedule::from),
    })
}

/// Without a name, the snapshot is named after the time.
pub async fn create(
    ctx: &OpContext,
    caller: &Caller,
    bucket: &BucketRef,
    name: Option<&str>,
) -> Result<ListedSnapshot, SnapshotOpError> {
    let bucket = open_for_change(ctx, caller, bucket).await?;
    if bucket.rules().is_moving {
        return Err(OpError::NotMoved(None).into());
    }
    match bucket.store().kv().create_snapshot(bucket.id, name).await {
        Ok(created) => Ok(ListedSnapshot::from(&created)),
        Err(error) => Err(SnapshotOpError::new(
            error,
            &bucket.name,
            name.unwrap_or_default(),
        )),
    }
}

pub async fn delete(
    ctx: &OpContext,
    caller: &Caller,
    bucket: &BucketRef,
    name: &str,
) -> Result<(), SnapshotOpError> {
    let bucket = open_for_change(ctx, caller, bucket).await?;
    let deleted = bucket.store().kv().delete_snapshot(bucket.id, name).await;
    deleted.map_err(|error| SnapshotOpError::new(error, &bucket.name, name))
}

pub async fn set_schedule(
    ctx: &OpContext,
    caller: &Caller,
    bucket: &BucketRef,
    schedule: Option<SnapshotSchedule>,
) -> Result<(), SnapshotOpError> {
    let bucket = open_for_change(ctx, caller, bucket).await?;
    if bucket.rules().is_moving && schedule.is_some() {
        return Err(OpError::NotMoved(None).into());
    }
    bucket
        .store()
        .kv()
        .set_snapshot_schedule(bucket.id, schedule)
        .await
        .map_err(|error| SnapshotOpError::new(error, &bucket.name, ""))
}

fn open_for_change<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    bucket: &'a BucketRef,
) -> BoxFuture<'a, Result<AuthorizedBucket<'a>, OpError>> {
    Box::pin(async move {
        authorize::open_service(ctx, caller, Action::ManagePolicies, None).await?;
        // An application's key can write a bucket policy. That must not keep root from stopping a
        // schedule, so root needs an action that no bucket policy can deny to it.
        let is_root = caller.role == PrincipalRole::Root;
        let action = if is_root {
            Action::PutBucketPolicy
        } else {
            Action::PutBucketVersioning
        };
        let bucket = authorize::open(ctx, caller, action, bucket, None).await?;
        // Nor may such a policy admit another tenant's administrator.
        if !is_root && caller.tenant != bucket.tenant {
            return Err(OpError::Denied);
        }
        Ok(bucket)
    })
}

async fn read(bucket: &AuthorizedBucket<'_>) -> Result<BucketSnapshots, OpError> {
    let stored = bucket.store().kv().bucket_snapshots(bucket.id).await;
    stored.map_err(|error| OpError::kv(error, &bucket.name, ""))
}

/// What must be removed before a bucket is deleted or its versioning is suspended, and how.
pub fn describe_obstacle(bucket: &str, stored: &BucketSnapshots) -> Option<Advised> {
    let unschedule = stored
        .schedule
        .map(|_| format!("run `minikv bucket snapshot schedule {bucket} --off`"));
    let Some(BucketSnapshot { name, .. }) = stored.snapshots.first() else {
        return unschedule.map(|fix| {
            ErrorKind::HasSnapshots
                .advised("the bucket has a snapshot schedule", format!("first {fix}"))
        });
    };
    let others = match stored.snapshots.len() - 1 {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    let unschedule = unschedule.map(|fix| fix + ", and ").unwrap_or_default();
    Some(ErrorKind::HasSnapshots.advised(
        format!("the bucket has snapshot {name}{others}"),
        format!("first {unschedule}delete each snapshot with `minikv bucket snapshot delete {bucket} NAME`"),
    ))
}

pub(super) async fn obstacle(bucket: &AuthorizedBucket<'_>) -> Result<Option<Advised>, OpError> {
    Ok(describe_obstacle(&bucket.name, &read(bucket).await?))
}

/// Explains why snapshots prevent the deletion of a bucket, if they do.
pub fn obstacle_to_deletion<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    bucket: &'a BucketRef,
) -> BoxFuture<'a, Result<Option<Advised>, OpError>> {
    Box::pin(async move {
        obstacle(&authorize::open(ctx, caller, Action::DeleteBucket, bucket, None).await?).await
    })
}

/// Why a version cannot be removed.
pub struct SnapshotProtection {
    /// `None` if the snapshot was deleted, and will release the version soon.
    pub snapshot: Option<String>,
    pub why: String,
}

/// Explains why the core refused to remove a version. `None` if only object lock protects it.
pub fn explain_protection<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    version: &'a VersionRef,
) -> BoxFuture<'a, Result<Option<SnapshotProtection>, OpError>> {
    Box::pin(async move {
        let VersionRef {
            bucket,
            key,
            version,
        } = version;
        let bucket = authorize::find(ctx, caller, bucket)
            .await?
            .overriding([("versionId", version.clone())])
            .open(Action::DeleteObjectVersion, Some(key))?;
        let which = VersionName::select(version.as_deref())?;
        let name = bucket
            .store()
            .kv()
            .snapshot_showing(bucket.id, &key.clone().into(), &which)
            .await
            .map_err(|error| OpError::kv(error, &bucket.name, key))?;
        let why = match (&name, bucket.lock) {
            (Some(name), None) => Some(format!(
                "the version is protected by snapshot {name}. To remove it, first delete the snapshots that contain it"
            )),
            (Some(name), Some(_)) => Some(format!(
                "the version is protected by snapshot {name}. Object lock may also protect it"
            )),
            (None, None) => Some(
                "a deleted snapshot has not released the version yet. Please try again".to_owned(),
            ),
            (None, Some(_)) => None,
        };
        Ok(why.map(|why| SnapshotProtection {
            snapshot: name,
            why,
        }))
    })
}
