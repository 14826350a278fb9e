//! Restores keys to their state at an earlier time or in a snapshot, one page per step.
//!
//! Always true:
//! * a step only adds versions and delete markers, even if versioning is suspended while it runs;
//! * a restored version shares the data of the old one, so no data is read, and no encryption key is
//!   needed;
//! * a key that already has its earlier state is not written, so any step can be repeated;
//! * a TTL that was set later does not survive: the key gets a new version, which has none;
//! * an object is not hidden if a write without versioning may have replaced its earlier version;
//! * an object that is written between the listing and the change is left alone.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use minikv_base::env::clock;
use minikv_cluster::kv::Kv;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::object::acl::RequestedAcl;
use minikv_model::object::dates;
use minikv_model::object::encryption::Guard;
use minikv_model::object::record::ObjectRecord;
use minikv_model::object::replica::{without_mark, without_mark_tag};
use minikv_model::object::requester::WriteMethod;
use minikv_model::object::tags::Tags;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{FULL_PAGE, HistoryCut, KeyHistory, PastQuery, read_page};
use crate::ops::authorize::ResolvedBucket;
use crate::ops::bucket_snapshots::SnapshotOpError;
use crate::ops::list_objects::text;
use crate::ops::new_object::{self, NewObjectSpec};
use crate::ops::version::{acl_of, record_of, tags_of};
use crate::ops::version_name::client_id;
use crate::ops::{OpContext, OpError};
use crate::store::{Bucket, Conditions, Lock, NewVersion, Version, VersionSelector, Versioning};
use crate::tenancy::request_memory::LISTING;

const PARALLEL_KEYS: usize = 64;
const GAP: &str = "The key was later written while versioning was not enabled, so its state at that time is unknown";

#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct RewindStep {
    /// The time just before this step. Rewinding to the first step's time undoes the rewind.
    pub started: String,
    pub restored: u64,
    /// Keys that got a delete marker.
    pub deleted: u64,
    pub unchanged: u64,
    pub skipped: u64,
    pub changes: Vec<RewindChange>,
    pub done: bool,
    /// Repeat the request with this value until it is done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// Why some keys were not handled. The listed changes were still made.
    #[serde(skip)]
    pub failure: Option<OpError>,
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct RewindChange {
    pub key: String,
    pub action: RewindAction,
    /// The old version that is restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version_id: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// Why the key is skipped, or why the restored version may be too old.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RewindAction {
    Restore,
    Delete,
    Skip,
}

impl RewindChange {
    fn new(history: &KeyHistory, action: RewindAction) -> RewindChange {
        RewindChange {
            key: text(&history.now.key),
            action,
            version_id: None,
            size: None,
            reason: None,
        }
    }
}

pub fn rewind<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    request: &'a PastQuery,
    is_dry_run: bool,
) -> BoxFuture<'a, Result<RewindStep, SnapshotOpError>> {
    Box::pin(async move {
        let caller = PastQuery::caller(caller).writing_by(WriteMethod::Copy);
        let (bucket, listing) = request.open(ctx, &caller, None).await?;
        let _memory = ctx.reserve_page(&caller, LISTING).await?;
        let started_ms = ctx.now_ms();
        let cut = request.cut(&listing).await?;
        if let HistoryCut::Time(at_ms) = cut {
            let imported_from = if at_ms < bucket.created_ms {
                let start = listing.store().kv().history_start(bucket.id).await;
                start.map_err(|error| OpError::kv(error, &bucket.name, ""))?
            } else {
                None
            };
            check(&bucket, imported_from, at_ms, started_ms).map_err(OpError::Request)?;
        }
        // The new versions must be newer than `started_ms`.
        clock::sleep(Duration::from_millis(2)).await;
        let page = read_page(&listing, request.listing(FULL_PAGE), &cut).await?;
        cut.confirm(&listing).await?;
        let mut step = RewindStep {
            started: dates::rfc3339(started_ms),
            done: page.after.is_none(),
            after: page.after.as_ref().map(text),
            ..RewindStep::default()
        };
        let rewinder = Rewinder {
            caller: &caller,
            bucket,
            kv: listing.store().kv().clone(),
            request,
            later_ms: cut.later_ms(),
            is_dry_run,
        };
        let mut keys = page.keys.iter();
        let mut running = stream::FuturesOrdered::new();
        loop {
            // After a failure, only finish what has begun.
            while running.len() < PARALLEL_KEYS
                && step.failure.is_none()
                && let Some(history) = keys.next()
            {
                running.push_back(rewinder.change_or_skip(history));
            }
            match running.next().await {
                None => return Ok(step),
                Some(Ok(change)) => step.count(change),
                Some(Err(error)) => _ = step.failure.get_or_insert(error),
            }
        }
    })
}

fn check(
    bucket: &Bucket,
    imported_from: Option<u64>,
    to_ms: u64,
    now_ms: u64,
) -> Result<(), String> {
    if bucket.versioning != Versioning::Enabled {
        return Err(format!(
            "versioning must be enabled to restore {} to an earlier time",
            bucket.name
        ));
    }
    if let Some(start_ms) = imported_from.filter(|start_ms| *start_ms < bucket.created_ms) {
        if to_ms < start_ms {
            return Err(format!(
                "the bucket's imported history begins at {}; choose a later time",
                dates::rfc3339(start_ms)
            ));
        }
    } else if to_ms / 1_000 < bucket.created_ms / 1_000 {
        // Listings round the creation time down to the second.
        return Err(format!(
            "the bucket was created at {}; choose a later time",
            dates::rfc3339(bucket.created_ms)
        ));
    }
    if to_ms > now_ms {
        return Err(format!(
            "{} is in the future; the server's time is {}",
            dates::rfc3339(to_ms),
            dates::rfc3339(now_ms)
        ));
    }
    Ok(())
}

impl RewindStep {
    fn count(&mut self, change: Option<RewindChange>) {
        *match change.as_ref().map(|change| change.action) {
            None => &mut self.unchanged,
            Some(RewindAction::Restore) => &mut self.restored,
            Some(RewindAction::Delete) => &mut self.deleted,
            Some(RewindAction::Skip) => &mut self.skipped,
        } += 1;
        self.changes.extend(change);
    }
}

struct Rewinder<'a> {
    caller: &'a Caller,
    bucket: ResolvedBucket<'a>,
    kv: Kv,
    request: &'a PastQuery,
    /// Changes from this time on are undone.
    later_ms: u64,
    is_dry_run: bool,
}

impl Rewinder<'_> {
    /// An error that concerns only this key skips it.
    async fn change_or_skip(&self, history: &KeyHistory) -> Result<Option<RewindChange>, OpError> {
        let changed = match history.object_then() {
            Some(old) => self.restore(history, old).await,
            None if history.now.is_delete_marker => Ok(None),
            None if history.has_gap => Ok(Some(RewindChange {
                reason: Some(GAP.to_owned()),
                ..RewindChange::new(history, RewindAction::Skip)
            })),
            None => self.hide(history).await.map(Some),
        };
        let reason = match changed {
            Err(
                OpError::Precondition { .. }
                | OpError::NoSuchKey { .. }
                | OpError::NoSuchVersion { .. },
            ) => "The key was changed during the restore".to_owned(),
            Err(
                error @ (OpError::Denied | OpError::PublicAclBlocked | OpError::Damaged { .. }),
            ) => error.to_string(),
            changed => return changed,
        };
        Ok(Some(RewindChange {
            reason: Some(reason),
            ..RewindChange::new(history, RewindAction::Skip)
        }))
    }

    async fn hide(&self, history: &KeyHistory) -> Result<RewindChange, OpError> {
        let change = RewindChange::new(history, RewindAction::Delete);
        let store = self
            .bucket
            .store_for(Action::DeleteObject, Some(&change.key))?;
        if !self.is_dry_run {
            while_versioned(store.kv())
                .delete(
                    &self.bucket,
                    history.now.key.clone(),
                    VersionSelector::Current,
                    still_current(&history.now),
                )
                .await
                .map_err(|error| OpError::kv(error, &self.bucket.name, &change.key))?;
        }
        Ok(change)
    }

    /// Setting a TTL creates no version, so the history does not show it.
    async fn has_later_ttl(&self, now: &Version) -> Result<bool, OpError> {
        if now.new.ttl.is_none() {
            return Ok(false);
        }
        self.kv
            .has_ttl_since(now.bucket, now.key.clone(), now.revision(), self.later_ms)
            .await
            .map_err(|error| OpError::kv(error, &self.bucket.name, &text(&now.key)))
    }

    async fn restore(
        &self,
        history: &KeyHistory,
        old: &Version,
    ) -> Result<Option<RewindChange>, OpError> {
        let (bucket, now, key) = (&self.bucket, &history.now, text(&old.key));
        let is_same = now.id == old.id
            || (!now.is_delete_marker
                && now.content == old.content
                && attributes(bucket, now)? == attributes(bucket, old)?);
        if is_same && !self.has_later_ttl(now).await? {
            return Ok(None);
        }
        let version_id = Some(client_id(old));
        let source = bucket
            .clone()
            .overriding([("versionId", version_id.clone())]);
        source.permit_version(Action::GetObjectVersion, &key, old)?;
        let (mut record, tags) = attributes(bucket, old)?;
        let acl = match acl_of(bucket, old)?
            .acl
            .filter(|_| bucket.rules().has_acls())
        {
            Some(acl) => RequestedAcl::Grants {
                acl,
                owner: None,
                place: "the ACL of the old version",
            },
            None => RequestedAcl::Nothing,
        };
        let spec = NewObjectSpec {
            bucket: &self.request.bucket,
            key: &key,
            tags: &tags,
            lock: &Lock::default(),
            acl: &acl,
            expires: false,
        };
        let target = bucket
            .clone()
            .with_tags(&tags)
            .overriding(encryption_headers(record.guard()));
        let target = new_object::open_in(target, self.caller, spec)?;
        if !self.is_dry_run {
            record.owner.clone_from(&target.owner);
            let new = NewVersion {
                etag: old.new.etag.clone(),
                size: old.new.size,
                meta: record.encode(),
                tags: target.acl.encode_with(&tags),
                ..NewVersion::default()
            };
            while_versioned(target.bucket.store().kv())
                .copy_within(old, bucket, old.key.clone(), new, still_current(now))
                .await
                .map_err(|error| OpError::kv(error, &bucket.name, &key))?
                .ok_or_else(|| {
                    OpError::Unavailable(format!("the versions of {key} are in different shards"))
                })?;
        }
        Ok(Some(RewindChange {
            version_id,
            size: Some(record.size(old.new.size)),
            reason: history.has_gap.then(|| GAP.to_owned()),
            ..RewindChange::new(history, RewindAction::Restore)
        }))
    }
}

/// What a restored version inherits besides its data and ACL. It is a new write, not a replica.
fn attributes(bucket: &Bucket, version: &Version) -> Result<(ObjectRecord, Tags), OpError> {
    let record = record_of(bucket, version)?;
    let record = ObjectRecord {
        owner: None,
        metadata: without_mark(record.metadata),
        ..record
    };
    Ok((record, without_mark_tag(&tags_of(bucket, version)?)))
}

/// For policies that require or forbid a kind of encryption.
fn encryption_headers(guard: Option<&Guard>) -> Vec<(&'static str, Option<String>)> {
    let method = (
        "x-amz-server-side-encryption",
        guard.and_then(Guard::name).map(str::to_owned),
    );
    match guard {
        Some(Guard::Kms(kms)) => vec![
            method,
            (
                "x-amz-server-side-encryption-aws-kms-key-id",
                Some(kms.name.clone()),
            ),
        ],
        Some(Guard::Customer) => vec![(
            "x-amz-server-side-encryption-customer-algorithm",
            Some("AES256".to_owned()),
        )],
        _ => vec![method],
    }
}

fn still_current(version: &Version) -> Conditions {
    Conditions {
        if_none_match: version.is_delete_marker.then(|| vec!["*".to_owned()]),
        if_match_revision: (!version.is_delete_marker).then(|| version.revision()),
        ..Conditions::default()
    }
}

/// With versioning suspended, a write would replace the null version.
fn while_versioned(kv: &Kv) -> Kv {
    let authorized = kv.clone();
    kv.with_recheck(Arc::new(move |bucket| {
        bucket.versioning == Versioning::Enabled && authorized.still_may(bucket)
    }))
}
