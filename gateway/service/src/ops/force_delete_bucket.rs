//! Deletes a bucket with all its versions, in steps of bounded duration.
//!
//! Always true:
//! * each version is deleted as by DeleteObjects, so object lock still protects it, and the change feed
//!   reports it;
//! * nothing is deleted from a bucket that has snapshots or a schedule for them, or a version that is
//!   locked or that the caller may not delete (`check_deletable`);
//! * a key's newest version is deleted last, so a run that fails uncovers no older version.

use std::time::Duration;

use futures::future::BoxFuture;
use minikv_base::env::clock;
use minikv_model::auth::caller::Caller;

use crate::ops::bucket_snapshots::obstacle_to_deletion;
use crate::ops::{
    CheckPosition, DeleteObjects, DeleteTarget, ListVersions, OpContext, OpError, VersionLine,
    authorize, check_deletable, delete_bucket, delete_objects, list_object_versions,
};
use crate::store::Versioning;
use crate::tenancy::bucket::BucketRef;

/// No page is started after this time.
const STEP_TIME: Duration = Duration::from_secs(5);

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ForceDeleteStep {
    /// The versions and delete markers that this step deleted.
    pub deleted: u64,
    /// Whether the bucket itself was deleted.
    pub is_done: bool,
    /// The key, or the `CheckPosition`, after which the next step continues. `None`: from the beginning.
    pub after: Option<String>,
}

/// Checks all versions, deletes them, and then deletes the bucket. `after` is from the previous step.
pub fn force_delete_bucket<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    bucket: &'a BucketRef,
    after: Option<String>,
) -> BoxFuture<'a, Result<ForceDeleteStep, OpError>> {
    Box::pin(async move {
        let began = clock::now();
        let mut check = match &after {
            Some(after) => CheckPosition::parse(after),
            None => Some(CheckPosition::default()),
        };
        let mut step = ForceDeleteStep {
            after,
            ..ForceDeleteStep::default()
        };
        while began.elapsed() < STEP_TIME {
            if let Some(why) = obstacle_to_deletion(ctx, caller, bucket).await? {
                return Err(why.after("The bucket was not deleted, because ").into());
            }
            if let Some(position) = check.take() {
                check = check_deletable(ctx, caller, bucket, position, false).await?;
                step.after = check.as_ref().map(CheckPosition::to_string);
                if check.is_some() {
                    continue;
                }
            }
            let list = ListVersions {
                bucket: bucket.clone(),
                key_marker: step.after.clone(),
                ..ListVersions::default()
            };
            let page = list_object_versions(ctx, caller, list).await?;
            if page.versions.is_empty() {
                // Keys before the marker may have been written in the meantime.
                if step.after.take().is_some() {
                    continue;
                }
                match delete_bucket(ctx, caller, bucket).await {
                    Err(OpError::BucketNotEmpty { .. }) => return Ok(step),
                    deleted => deleted?,
                }
                step.is_done = true;
                break;
            }
            // The last key of the page may have more versions, so continue after the one before it.
            let keys = page.versions.iter().rev().map(|line| &line.key);
            let complete = keys.clone().find(|key| Some(*key) != keys.clone().next());
            step.after = complete
                .map(|key| String::from_utf8_lossy(key).into_owned())
                .or(step.after);
            let continued = page
                .next
                .and(page.versions.last())
                .filter(|_| page.versions.len() > 1);
            let (mut newest, older): (Vec<_>, Vec<_>) =
                page.versions.iter().partition(|line| line.is_latest);
            newest.retain(|line| continued.is_none_or(|last| last.key != line.key));
            for versions in [older, newest]
                .iter()
                .filter(|versions| !versions.is_empty())
            {
                delete_versions(ctx, caller, bucket, versions).await?;
                step.deleted += versions.len() as u64;
            }
        }
        Ok(step)
    })
}

async fn delete_versions(
    ctx: &OpContext,
    caller: &Caller,
    bucket: &BucketRef,
    versions: &[&VersionLine],
) -> Result<(), OpError> {
    // Deletes without a version ID share log entries.
    let is_versioned = authorize::find(ctx, caller, bucket).await?.versioning != Versioning::Off;
    let targets = versions.iter().map(|line| DeleteTarget {
        key: String::from_utf8_lossy(&line.key).into_owned(),
        version: is_versioned.then(|| line.version.to_string()),
        ..DeleteTarget::default()
    });
    let request = DeleteObjects {
        bucket: bucket.clone(),
        targets: targets.collect(),
        bypass_governance: false,
    };
    for outcome in delete_objects(ctx, caller, request).await? {
        outcome.result.map_err(|error| match error {
            OpError::Locked => OpError::Request(format!(
                "The bucket was not deleted, because a new snapshot or object lock protects a version of {:?}. Other versions may have been deleted",
                outcome.key
            )),
            error => error,
        })?;
    }
    Ok(())
}
