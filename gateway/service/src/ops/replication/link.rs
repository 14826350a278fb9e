//! A replication link: a source bucket and the destination bucket that receives its versions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use minikv_cluster::kv::{Bucket, FeedToken};
use minikv_model::auth::caller::{Caller, RequestFacts};
use minikv_model::auth::principal::Principal;
use minikv_model::object::replica::ReplicaSource;
use minikv_model::object::replication::{BucketReplicationRule, Destination};
use parking_lot::{Mutex, RwLock};
use tokio::sync::OwnedMutexGuard;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::SiteCounts;
use super::capabilities::Capabilities;
use super::report::Report;
use super::send::VersionToReplicate;
use super::skipped::{SkipReason, Skipped};
use super::tries::Tries;
use crate::ops::OpContext;
use crate::outbound::site::Site;
use crate::outbound::slots::DeliverySlots;
use crate::outbound::store::{RemoteStore, StoreError, StoreRequest, StoreResponse};
use crate::tenancy::bucket::BucketRef;
use crate::tenancy::tenant::own_name;

/// The user name that the source bucket's policies see.
const READER: &str = "s3-replication";
/// For this long after this node takes over, a new change might already have been replicated by
/// another node.
const OVERLAP_MS: u64 = 10_000;

/// The connections and limits that all links to one site share.
pub struct SiteClient {
    /// The site's definition when the client was created.
    pub definition: Site,
    pub store: RemoteStore,
    /// One for each small change that is being replicated.
    pub requests: DeliverySlots,
    /// One for each large object or key of a resync, so that small changes do not wait for them.
    pub bulk: DeliverySlots,
    /// One for each large body, acquired after the key's slot.
    pub streams: DeliverySlots,
}

pub struct ReplicationLink {
    pub ctx: OpContext,
    /// The key of the link's row in group 0, and of its delivery queue's row.
    pub name: String,
    pub bucket: Bucket,
    pub to: Destination,
    pub site: Arc<SiteClient>,
    pub origin: ReplicaSource,
    /// The same bucket in the stores from which this one was restored or promoted.
    pub ancestors: Vec<ReplicaSource>,
    pub counts: Arc<SiteCounts>,
    pub(super) tries: Mutex<Tries>,
    /// Whether other keys might succeed despite the last failure.
    pub(super) may_accept_others: AtomicBool,
    /// The hashes of the versions that the report lists as failed.
    listed: Mutex<Vec<u64>>,
    /// Held while the failures in the report are changed.
    pub(super) reporting: tokio::sync::Mutex<()>,
    rules: RwLock<Arc<Vec<BucketReplicationRule>>>,
    /// Skipped versions that the report does not count yet.
    pub(super) unreported: Mutex<Skipped>,
    /// Whether the report counts versions that were sent without their lock.
    pub(super) has_skipped_locks: AtomicBool,
    pub(super) capabilities: Capabilities,
    /// The site has stored a replica without the encryption that was requested, since the last resync began.
    pub(super) ignores_encryption: AtomicBool,
    /// Checksum algorithms that the destination does not support.
    pub(super) rejected_checksums: Mutex<BTreeSet<&'static str>>,
    /// Storage classes that the destination does not support.
    pub(super) rejected_classes: Mutex<BTreeSet<String>>,
    /// Serializes the versions of each key that is in progress, by its hash.
    turns: Mutex<BTreeMap<u64, Arc<tokio::sync::Mutex<()>>>>,
    /// Set during a resync: `true` if it was requested explicitly, `false` if a rule requires it.
    resyncs: Mutex<Option<bool>>,
    /// Changes were lost from the feed, and the resync that recovers them has not started.
    has_missed: AtomicBool,
    /// Changes before this time may already be at the destination.
    unsure_until_ms: AtomicU64,
}

impl ReplicationLink {
    pub fn new(
        ctx: &OpContext,
        name: &str,
        bucket: Bucket,
        (to, site): (Destination, Arc<SiteClient>),
        origin: ReplicaSource,
        ancestors: Vec<ReplicaSource>,
    ) -> ReplicationLink {
        ReplicationLink {
            name: name.to_owned(),
            counts: ctx.replications().site(&to.site),
            bucket,
            to,
            site,
            origin,
            ancestors,
            tries: Mutex::default(),
            may_accept_others: AtomicBool::new(false),
            listed: Mutex::default(),
            reporting: tokio::sync::Mutex::default(),
            rules: RwLock::default(),
            unreported: Mutex::default(),
            has_skipped_locks: AtomicBool::new(false),
            capabilities: Capabilities::default(),
            ignores_encryption: AtomicBool::new(false),
            rejected_checksums: Mutex::default(),
            rejected_classes: Mutex::default(),
            turns: Mutex::default(),
            resyncs: Mutex::default(),
            has_missed: AtomicBool::new(false),
            unsure_until_ms: AtomicU64::new(ctx.now_ms() + OVERLAP_MS),
            ctx: ctx.clone(),
        }
    }

    /// Replaces the rules. Returns whether they changed.
    pub(crate) fn set_rules(&self, rules: Vec<BucketReplicationRule>) -> bool {
        let mut known = self.rules.write();
        let are_others = **known != rules;
        if are_others {
            *known = Arc::new(rules);
        }
        are_others
    }

    pub fn rules(&self) -> Arc<Vec<BucketReplicationRule>> {
        self.rules.read().clone()
    }

    /// The bucket's name as its owner knows it.
    pub fn own_name(&self) -> &str {
        own_name(&self.bucket.name)
    }

    pub(crate) fn bucket_ref(&self) -> BucketRef {
        BucketRef::named(self.own_name())
    }

    /// A caller that reads on behalf of the bucket owner.
    pub fn reader(&self) -> Caller {
        let tenant = self.bucket.name.split_once('/').map(|(tenant, _)| tenant);
        let reader = Principal::user(READER, self.bucket.tenant, &self.bucket.owner);
        let facts = RequestFacts::of_server(self.ctx.region_name(), self.ctx.now());
        Caller::new(Arc::new(reader.with_own_names(tenant)), facts).ignoring_suspension()
    }

    pub async fn ask(&self, ask: StoreRequest) -> Result<StoreResponse, StoreError> {
        Box::pin(self.site.store.call(ask)).await
    }

    /// Locks a key, so that no other task replicates its versions concurrently.
    pub async fn turn(&self, key: &[u8]) -> OwnedMutexGuard<()> {
        let turn = {
            let mut turns = self.turns.lock();
            turns.retain(|_, turn| Arc::strong_count(turn) > 1);
            turns.entry(xxh3_64(key)).or_default().clone()
        };
        turn.lock_owned().await
    }

    pub(crate) fn set_listed(&self, report: &Report) {
        let has_skipped = report.skipped.has(SkipReason::Lock);
        self.has_skipped_locks.store(has_skipped, Ordering::Relaxed);
        *self.listed.lock() = report
            .failures
            .iter()
            .map(|failed| version_hash(&failed.key, &failed.version))
            .collect();
    }

    pub fn is_listed(&self, source: VersionToReplicate<'_>) -> bool {
        self.listed
            .lock()
            .contains(&version_hash(source.key, source.version))
    }

    pub(crate) fn begin_resync(&self, is_asked: bool) {
        self.tries.lock().forget_resync(None);
        *self.resyncs.lock() = Some(is_asked);
        self.has_missed.store(false, Ordering::Release);
        self.ignores_encryption.store(false, Ordering::Relaxed);
    }

    /// Records that changes were lost. Newer changes must not be written to the destination until a
    /// resync has started, or they would be stored above the lost ones.
    pub fn miss(&self) {
        self.tries.lock().forget_changes();
        self.has_missed.store(true, Ordering::Release);
        *self.resyncs.lock() = Some(true);
    }

    pub(crate) fn end_resync(&self) {
        if self.has_missed.load(Ordering::Acquire) {
            return;
        }
        self.doubt_until(self.ctx.now_ms() + OVERLAP_MS);
        self.tries.lock().forget_resync(None);
        *self.resyncs.lock() = None;
    }

    /// Whether the running resync was requested explicitly. `None` if no resync is running.
    pub(crate) fn resyncs(&self) -> Option<bool> {
        *self.resyncs.lock()
    }

    /// Records that changes before this time may already be at the destination.
    pub(crate) fn doubt_until(&self, time_ms: u64) {
        self.unsure_until_ms.fetch_max(time_ms, Ordering::AcqRel);
    }

    /// Whether a change made at this time may already be at the destination.
    pub fn is_unsure(&self, time_ms: u64) -> bool {
        time_ms < self.unsure_until_ms.load(Ordering::Acquire)
    }
}

fn version_hash(key: &str, version: &str) -> u64 {
    xxh3_64_with_seed(key.as_bytes(), xxh3_64(version.as_bytes()))
}

/// The earliest feed position at which any of the rules starts.
pub fn beginning(rules: &[BucketReplicationRule]) -> FeedToken {
    let since = rules.iter().map(|rule| rule.since.clone());
    since
        .reduce(|one, other| one.earlier(&other))
        .unwrap_or_default()
}
