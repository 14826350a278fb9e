//! Deletes a suspended tenant with everything that it owns, in steps of bounded duration.
//!
//! ```text
//!   each bucket: public access, events, snapshots ── versions, a page at a time ── the bucket
//!   then: keys, users, groups, policies, providers ── the tenant
//! ```
//! The server keeps no state between steps. A purge that starts again finds what is left.
//!
//! A *round* advances several buckets at once, so that their entries share fsyncs. They divide one page
//! between them. Rounds take more buckets while these fit into their share, and fewer otherwise.
//!
//! Always true:
//! * before each page is deleted, a linearizable read shows that the tenant has the confirmed ID and
//!   is still suspended;
//! * no delete bypasses object lock. The tenant's bucket policies are not evaluated, so they cannot
//!   prevent a purge;
//! * a bucket keeps its policy and ACLs until it is deleted, unless its settings are damaged.
//!
//! Elsewhere: the tenant's identities (`tenancy::identity::departure`).

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use minikv_base::env::clock;
use minikv_base::env::task::{Outputs, read_ahead};
use minikv_cluster::kv::snapshots::SnapshotError;
use minikv_cluster::kv::{BucketSelection, ClusterVersion, Kv, Tenant};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::auth::principal::account_number;
use minikv_model::object::bucket_settings::BucketSettings;
use minikv_model::object::dates;
use minikv_model::object::public_access::PublicAccessBlock;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ops::check_deletable::is_in_force;
use crate::ops::delete_objects::{AT_ONCE, MAX_KEYS};
use crate::ops::{OpContext, quotas};
use crate::store::{
    AccountId, Bucket, Conditions, GatewayStore, KvError, ListItem, ListRequest, Refusal, TenantId,
    UploadsItem, UploadsRequest, Version, VersionId, VersionSelector, Versioning, WriteBatch,
};
use crate::tenancy::identity::change::ChangeError;
use crate::tenancy::identity::departure::Departing;
use crate::tenancy::identity::rights::Rights;
use crate::tenancy::paging::{self, TableReader};
use crate::tenancy::tenant::own_name;

/// No page is started after this time.
const STEP_TIME: Duration = Duration::from_secs(2);
const MAX_BUCKETS_PER_ROUND: usize = 64;
const MAX_NAMED_BUCKETS: usize = 20;
const MAX_NAMED_KEYS: usize = 5;

/// What a purge would delete.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct PurgePlan {
    pub tenant: String,
    /// The tenant's account number, which each step of the purge must quote.
    pub account: String,
    pub buckets: u64,
    /// The names of the first 20 buckets.
    pub bucket_names: Vec<String>,
    /// The buckets with object lock, whose locked versions would remain.
    pub buckets_with_lock: u64,
    /// Object versions and delete markers.
    pub versions: u64,
    /// Incomplete multipart uploads.
    pub uploads: u64,
    pub bytes: u64,
    pub users: u64,
    pub groups: u64,
    pub access_keys: u64,
    /// Includes bucket grants.
    pub policies: u64,
    pub identity_providers: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PurgeRequest {
    /// The tenant's account number, so that a later tenant with the same name is not deleted.
    pub account: String,
    /// `next` of the previous response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct PurgeStep {
    /// Whether the tenant was deleted. If not, and `next` is null, only locked versions and their
    /// buckets remain.
    pub done: bool,
    /// Where the next request continues. Null after the last step.
    pub next: Option<String>,
    /// The object versions and delete markers that this request deleted.
    pub deleted_versions: u64,
    pub deleted_buckets: u64,
    /// The locked versions that this request found. Several steps can report the same bucket.
    pub locked: Vec<LockedVersions>,
}

/// The versions in one bucket that object lock protects.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LockedVersions {
    pub bucket: String,
    pub versions: u64,
    /// When the last retention ends. Null if only legal holds protect the versions.
    pub until: Option<String>,
    /// How many of the versions have a legal hold, which has no end.
    pub legal_holds: u64,
    /// The first five keys.
    pub keys: Vec<String>,
}

impl PurgeStep {
    /// Adds locked versions, which are found in the order of their buckets and keys.
    pub fn add_locked(&mut self, more: LockedVersions) {
        let last = self.locked.last_mut();
        let Some(known) = last.filter(|last| last.bucket == more.bucket) else {
            self.locked.push(more);
            return;
        };
        known.versions += more.versions;
        known.legal_holds += more.legal_holds;
        known.until = known.until.take().max(more.until);
        known.keys.extend(more.keys);
        known.keys.dedup();
        known.keys.truncate(MAX_NAMED_KEYS);
    }
}

/// The content of `next`.
#[derive(Default, Serialize, Deserialize)]
struct PurgePosition {
    /// The last bucket that is finished.
    after: String,
    /// Whether a finished bucket remains.
    has_locked_bucket: bool,
    within: Option<BucketPosition>,
    /// The number of buckets in the next round, before its limits are applied.
    #[serde(default)]
    width: usize,
}

/// The last listed version of a bucket.
#[derive(Default, Serialize, Deserialize)]
struct BucketPosition {
    bucket: u64,
    key: Vec<u8>,
    version: Option<u128>,
    has_locks: bool,
}

impl PurgePosition {
    fn parse(token: &str) -> Result<PurgePosition, ChangeError> {
        paging::window(token.as_bytes())
            .and_then(|window| serde_json::from_slice(&window.from).ok())
            .ok_or_else(|| {
                ChangeError::Invalid("`after` must be `next` of the previous response".to_owned())
            })
    }

    fn token(&self) -> String {
        let json = serde_json::to_vec(self).expect("strings and numbers serialize to JSON");
        paging::token(Some(&json))
    }
}

/// Only root may purge.
async fn open<'a>(ctx: &'a OpContext, caller: &'a Caller) -> Result<&'a GatewayStore, ChangeError> {
    let store = quotas::open(ctx, caller, Action::ManageTenants).await;
    store.map_err(|error| ChangeError::Denied(error.to_string()))
}

fn departing<'a>(caller: &'a Caller, name: &'a str, account: Option<&'a str>) -> Departing<'a> {
    let by = Rights {
        principal: caller,
        all_tenants: true,
    };
    Departing { by, name, account }
}

async fn confirm(kv: &Kv, departing: Departing<'_>) -> Result<Tenant, ChangeError> {
    kv.identities(|view| departing.check(view)).await?
}

/// Fails unless the tenant is suspended.
pub fn plan_purge<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    name: &'a str,
) -> BoxFuture<'a, Result<PurgePlan, ChangeError>> {
    Box::pin(async move {
        let kv = open(ctx, caller).await?.kv();
        let id = confirm(kv, departing(caller, name, None)).await?.id;
        let (usage, _) = kv.quotas(&[AccountId::Tenant(id)]).await?[0];
        let identities = ctx.identities().count_identities(id).await?;
        let mut plan = PurgePlan {
            tenant: name.to_owned(),
            account: account_number(id),
            versions: usage.versions + usage.markers,
            uploads: usage.uploads,
            bytes: usage.bytes,
            users: identities.users,
            groups: identities.groups,
            access_keys: identities.access_keys,
            policies: identities.policies,
            identity_providers: identities.providers,
            ..PurgePlan::default()
        };
        let mut reader = TableReader::unlimited(kv);
        while let Some(buckets) = reader
            .read(|view, window| view.bucket_page_of(&[id], window))
            .await?
        {
            for bucket in buckets.iter().filter(|bucket| bucket.tenant == id) {
                plan.buckets += 1;
                plan.buckets_with_lock += u64::from(bucket.lock.is_some());
                if plan.bucket_names.len() < MAX_NAMED_BUCKETS {
                    plan.bucket_names.push(own_name(&bucket.name).to_owned());
                }
            }
        }
        Ok(plan)
    })
}

/// Runs one step of a purge.
pub fn purge_tenant<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    name: &'a str,
    request: &'a PurgeRequest,
) -> BoxFuture<'a, Result<PurgeStep, ChangeError>> {
    purge_for(ctx, caller, name, request, STEP_TIME)
}

fn purge_for<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    name: &'a str,
    request: &'a PurgeRequest,
    duration: Duration,
) -> BoxFuture<'a, Result<PurgeStep, ChangeError>> {
    Box::pin(async move {
        let deadline = clock::now() + duration;
        let position = request.after.as_deref().map(PurgePosition::parse);
        let mut purge = Purge {
            position: position.transpose()?.unwrap_or_default(),
            store: open(ctx, caller).await?,
            departing: departing(caller, name, Some(request.account.as_str())),
            step: PurgeStep::default(),
        };
        let (identities, departing) = (ctx.identities(), purge.departing);
        let id = identities.deny_reads(departing).await?;
        while purge.run_round(id).await? {
            if clock::now() >= deadline {
                return Ok(purge.pause());
            }
        }
        if !identities.purge_identities(departing, deadline).await? {
            return Ok(purge.pause());
        }
        if !purge.position.has_locked_bucket {
            identities
                .delete_empty_tenant(departing.by, name, Some(departing))
                .await?;
            purge.step.done = true;
        }
        Ok(purge.step)
    })
}

struct Purge<'a> {
    store: &'a GatewayStore,
    departing: Departing<'a>,
    position: PurgePosition,
    step: PurgeStep,
}

impl Purge<'_> {
    fn pause(self) -> PurgeStep {
        PurgeStep {
            next: Some(self.position.token()),
            ..self.step
        }
    }

    /// Returns false if no bucket is left.
    async fn run_round(&mut self, tenant: TenantId) -> Result<bool, ChangeError> {
        let width = self.position.width.clamp(1, MAX_BUCKETS_PER_ROUND);
        let next = BucketSelection {
            prefix: "",
            after: &self.position.after,
            filter: &|_: &Bucket| true,
            max: width,
        };
        let buckets = self.store.kv().select_buckets(tenant, next).await?;
        let mut purges = Vec::new();
        for bucket in &buckets {
            let within = self.position.within.take();
            purges.push(BucketPurge {
                store: self.store,
                departing: self.departing,
                bucket,
                sharers: buckets.len(),
                within: within.filter(|within| within.bucket == bucket.id.0),
                is_empty: false,
                step: PurgeStep::default(),
            });
        }
        let mut work = Vec::new();
        for purge in &mut purges {
            work.push(purge.advance().boxed());
        }
        let results = run_together(work, width).await;
        // Only now, so that these deletes begin at the same moment.
        let mut deletes = Vec::new();
        for purge in purges.iter().filter(|purge| purge.is_empty) {
            deletes.push(delete_bucket(self.store.kv(), purge.bucket).boxed());
        }
        for is_deleted in run_together(deletes, width).await {
            self.step.deleted_buckets += u64::from(is_deleted?);
        }
        // The position stops at the first unfinished bucket. Those after it that still exist are
        // listed again, so their locked versions are not reported yet.
        let mut is_reached = true;
        for (purge, is_finished) in purges.into_iter().zip(results) {
            let is_finished = is_finished?;
            self.step.deleted_versions += purge.step.deleted_versions;
            if !is_reached {
                continue;
            }
            for locked in purge.step.locked {
                self.step.add_locked(locked);
            }
            if is_finished {
                self.position.has_locked_bucket |= !purge.is_empty;
                self.position.after.clone_from(&purge.bucket.name);
            }
            (self.position.within, is_reached) = (purge.within, is_finished);
        }
        self.position.width = match self.position.within {
            Some(_) => width / 2,
            None => 4 * width,
        };
        Ok(!buckets.is_empty())
    }
}

async fn run_together(
    work: Vec<BoxFuture<'_, Result<bool, ChangeError>>>,
    at_once: usize,
) -> Vec<Result<bool, ChangeError>> {
    read_ahead(stream::iter(work), at_once, Outputs::collect).await
}

/// One bucket's part of a round.
struct BucketPurge<'a> {
    store: &'a GatewayStore,
    departing: Departing<'a>,
    bucket: &'a Bucket,
    /// The number of buckets in the round.
    sharers: usize,
    within: Option<BucketPosition>,
    is_empty: bool,
    step: PurgeStep,
}

impl BucketPurge<'_> {
    /// Removes one obstacle or one page of versions. Returns whether that was the last page.
    async fn advance(&mut self) -> Result<bool, ChangeError> {
        let (store, kv, bucket) = (self.store, self.store.kv(), self.bucket);
        if self.within.is_none() && self.remove_obstacle(bucket).await? {
            return Ok(false);
        }
        let within = self.within.take().unwrap_or_default();
        let request = ListRequest {
            after: Bytes::from(within.key),
            after_version: within.version.map(VersionId),
            max: (MAX_KEYS / self.sharers) as u32,
            versions: true,
            ..ListRequest::default()
        };
        let page = store.scan_bounded(bucket, request).await?;
        confirm(kv, self.departing).await?;
        let has_locks = self.delete_page(bucket, &page.items).await? || within.has_locks;
        if let Some(next) = page.next {
            self.within = Some(BucketPosition {
                bucket: bucket.id.0,
                key: next.after.to_vec(),
                version: next.after_version.map(|id| id.0),
                has_locks,
            });
            return Ok(false);
        }
        self.is_empty = !has_locks;
        Ok(true)
    }

    /// Removes one thing that must be gone before the versions are. Returns false if there is none.
    async fn remove_obstacle(&self, bucket: &Bucket) -> Result<bool, ChangeError> {
        let kv = self.store.kv();
        let snapshots = kv.bucket_snapshots(bucket.id).await?;
        // Uploads are deleted with their bucket, but a bucket with object lock may remain.
        let mut uploads = Vec::new();
        if bucket.lock.is_some() {
            let request = UploadsRequest {
                max: AT_ONCE as u32,
                ..UploadsRequest::default()
            };
            uploads = kv.uploads(bucket, request).await?.items;
        }
        confirm(kv, self.departing).await?;
        if restricted_settings(&bucket.settings).is_some() {
            let restrict = |stored: &mut Bucket| {
                if stored.id == bucket.id
                    && let Some(settings) = restricted_settings(&stored.settings)
                {
                    stored.settings = settings;
                }
            };
            kv.change_bucket(&bucket.name, restrict).await?;
        } else if snapshots.schedule.is_some() {
            removed(kv.set_snapshot_schedule(bucket.id, None).await)?;
        } else if let Some(snapshot) = snapshots.snapshots.first() {
            removed(kv.delete_snapshot(bucket.id, &snapshot.name).await)?;
        } else if uploads.is_empty() {
            return Ok(false);
        } else {
            for item in uploads {
                let UploadsItem::Upload(upload) = item else {
                    continue;
                };
                match kv.abort_upload(bucket, upload.key, upload.id).await {
                    Err(KvError::Refused(Refusal::NoSuchUpload)) => {}
                    aborted => aborted?,
                }
            }
        }
        Ok(true)
    }

    /// Returns whether locked versions remain.
    async fn delete_page(
        &mut self,
        bucket: &Bucket,
        items: &[ListItem],
    ) -> Result<bool, ChangeError> {
        let (kv, batch) = (self.store.kv(), WriteBatch::default());
        let (mut versions, mut deletes) = (Vec::new(), Vec::new());
        for item in items {
            if let ListItem::Version(version) = item {
                versions.push(version);
                deletes.push(delete_unless_locked(kv, &batch, bucket, version).boxed());
            }
        }
        let shares_entries =
            bucket.versioning == Versioning::Off || kv.knows_version(ClusterVersion::V20);
        let at_once = if shares_entries { MAX_KEYS } else { AT_ONCE };
        let results = run_together(deletes, at_once / self.sharers).await;
        let mut has_locks = false;
        for (version, is_deleted) in versions.into_iter().zip(results) {
            if is_deleted? {
                self.step.deleted_versions += 1;
                continue;
            }
            let lock = version.new.lock;
            let is_held = lock.hold == Some(true);
            if !is_held && lock.retention.is_none() {
                // A snapshot has protected it, or a new lock.
                return Err(changed(bucket));
            }
            has_locks = true;
            let retention = lock
                .retention
                .filter(|one| !is_held || kv.now_ms() < one.until_ms);
            self.step.add_locked(LockedVersions {
                bucket: own_name(&bucket.name).to_owned(),
                versions: 1,
                until: retention.map(|one| dates::rfc3339(one.until_ms)),
                legal_holds: u64::from(is_held),
                keys: vec![String::from_utf8_lossy(&version.key).into_owned()],
            });
        }
        Ok(has_locks)
    }
}

/// The settings that a bucket has while it is emptied, if they differ. They block public access,
/// because deleting a version can uncover an older one, and have no rules that send events, write
/// versions or delete replicas. The rest stays, because a policy can deny access, and the bucket may
/// outlast the purge.
fn restricted_settings(stored: &[u8]) -> Option<Bytes> {
    if stored.is_empty() {
        return None;
    }
    // Damaged settings are replaced, so that they cannot prevent a purge.
    let old = BucketSettings::decode(stored).unwrap_or_default();
    let mut new = BucketSettings {
        public_access_block: Some(PublicAccessBlock::ALL),
        notifications: Vec::new(),
        logging: None,
        lifecycle: None,
        ..old.clone()
    };
    for rule in new.replication.iter_mut().flat_map(|it| &mut it.rules) {
        rule.has_deletes = false;
    }
    (new != old).then(|| new.encode())
}

/// Returns whether the version is gone. The core enforces the lock; checking it here saves an entry.
async fn delete_unless_locked(
    kv: &Kv,
    batch: &WriteBatch,
    bucket: &Bucket,
    version: &Version,
) -> Result<bool, ChangeError> {
    let (lock, key) = (version.new.lock, version.key.clone());
    if is_in_force(lock, kv.now_ms()) {
        return Ok(false);
    }
    // Boxed, so that only the deletes in progress take up the space of their futures.
    let deleted = if bucket.versioning == Versioning::Off {
        Box::pin(batch.delete(kv, bucket, key, Conditions::default()))
            .await
            .map(drop)
    } else {
        let which = VersionSelector::Id(version.id);
        let delete = batch.delete_with_bypass(kv, bucket, key, which, Conditions::default(), false);
        delete.await.map(drop)
    };
    match deleted {
        Err(KvError::Refused(Refusal::Locked)) => Ok(false),
        deleted => Ok(deleted.map(|()| true)?),
    }
}

/// Returns true, like the other deletes.
async fn delete_bucket(kv: &Kv, bucket: &Bucket) -> Result<bool, ChangeError> {
    match kv.delete_this_bucket(&bucket.name, bucket.id).await {
        Err(KvError::Refused(Refusal::BucketNotEmpty)) => Err(changed(bucket)),
        deleted => Ok(deleted.map(|()| true)?),
    }
}

fn removed(result: Result<(), SnapshotError>) -> Result<(), ChangeError> {
    match result {
        Ok(()) | Err(SnapshotError::NotFound) => Ok(()),
        Err(SnapshotError::Kv(error)) => Err(error.into()),
        Err(error) => Err(ChangeError::InUse(error.to_string())),
    }
}

fn changed(bucket: &Bucket) -> ChangeError {
    ChangeError::InUse(format!(
        "bucket {} changed during the purge, or a deleted snapshot has not released its versions yet; run the purge again",
        own_name(&bucket.name)
    ))
}

#[cfg(test)]
mod tests;
