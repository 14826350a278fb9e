//! A replication link: a source bucket and the destination bucket that receives its versions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use minikv_base::env::clock::{self, Instant};
use minikv_cluster::kv::{Bucket, FeedToken};
use minikv_model::auth::caller::{Caller, RequestFacts};
use minikv_model::auth::principal::Principal;
use minikv_model::object::replica::ReplicaSource;
use minikv_model::object::replication::{BucketReplicationRule, Destination};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{OnceCell, OwnedMutexGuard};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::SiteCounts;
use super::failure::{Blame, ReplicateError};
use super::report::Report;
use super::send::VersionToReplicate;
use super::tries::Tries;
use crate::ops::OpContext;
use crate::outbound::client::SendError;
use crate::outbound::slots::DeliverySlots;
use crate::outbound::store::{RemoteStore, StoreError, StoreRequest, StoreResponse};
use crate::tenancy::bucket::BucketRef;
use crate::tenancy::tenant::own_name;

/// The user name that the source bucket's policies see.
const READER: &str = "s3-replication";
/// For this long after this node takes over, a new change might already have been replicated by
/// another node.
const OVERLAP_MS: u64 = 10_000;
/// How long the destination is assumed to keep versioning enabled.
const VERSIONING_TTL: Duration = Duration::from_secs(5);

/// The connections and limits that all links to one site share.
pub struct SiteClient {
    /// The site's row when the client was created.
    pub row: Bytes,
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
    takes_locks: OnceCell<bool>,
    /// The site refused to say whether the destination has object lock.
    pub(super) is_lock_unknown: AtomicBool,
    /// When the destination last reported that versioning is enabled.
    versioned_at: Mutex<Option<Instant>>,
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
            takes_locks: OnceCell::new(),
            is_lock_unknown: AtomicBool::new(false),
            versioned_at: Mutex::default(),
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

    /// Fails unless the destination keeps old versions; otherwise a PUT or DELETE would destroy one. Its
    /// bucket may have been recreated since the rule was accepted. The failure is retried without limit.
    pub(super) async fn require_versioning(&self) -> Result<(), ReplicateError> {
        if self
            .versioned_at
            .lock()
            .is_some_and(|at| at.elapsed() < VERSIONING_TTL)
        {
            return Ok(());
        }
        let bucket = &self.to.bucket;
        let ask = StoreRequest::bucket(Method::GET, bucket).query("versioning", "");
        let why = match self.ask(ask).await.map_err(ReplicateError::from) {
            Ok(answer) if answer.xml().text_of("Status") == "Enabled" => {
                *self.versioned_at.lock() = Some(clock::now());
                return Ok(());
            }
            Ok(_) => format!(
                "versioning is not enabled on the destination bucket {bucket}; enable it to resume"
            ),
            Err(error) if error.blame() == Blame::Site => return Err(error),
            Err(error) => {
                format!("GetBucketVersioning failed for the destination bucket {bucket}: {error}")
            }
        };
        Err(StoreError::from(SendError::Store(why)).into())
    }

    /// Whether the destination bucket has object lock. Queried once.
    pub(crate) async fn takes_locks(&self) -> Result<bool, ReplicateError> {
        let ask = || async {
            let ask = StoreRequest::bucket(Method::GET, &self.to.bucket).query("object-lock", "");
            let error = match self.ask(ask).await {
                Ok(answer) => return Ok(answer.xml().text_of("ObjectLockEnabled") == "Enabled"),
                Err(error) => error,
            };
            let is_refused = error
                .status()
                .is_some_and(|status| status.is_client_error());
            if error.code() == "AccessDenied" {
                self.is_lock_unknown.store(true, Ordering::Relaxed);
                tracing::warn!(bucket = %self.bucket.name, to = %self.to.site, "retention and legal holds are not replicated: the site's access key lacks s3:GetBucketObjectLockConfiguration");
            }
            let error = ReplicateError::from(error);
            // Not every store supports this call or allows every user to make it.
            match is_refused && error.blame() != Blame::Site {
                true => Ok(false),
                false => Err(error),
            }
        };
        self.takes_locks.get_or_try_init(ask).await.copied()
    }

    pub(crate) fn set_listed(&self, report: &Report) {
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
