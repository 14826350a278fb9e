//! The core's API: every operation that a gateway can request from the store.
//!
//! Always true:
//! * Every result is linearizable. A LIST page shows each key as it was at some point between
//!   request and response.
//! * A write that returns `Ok` is durable.
//! * A rejection is final and has no effect. `Unavailable`, `SlowDown` and `NoRoom` mean that
//!   nothing changed and the caller can retry later. `Unknown` means that the write may or may not
//!   have happened; the core never proposes it again.
//!
//! A `Bucket` is a copy of the bucket state that a request is planned against. If that state has
//! changed, the state machine detects the stale epoch when it applies the entry. The request is
//! then replanned here (`plan`), transparently to the gateway.

mod aborted_upload;
mod atomic_read;
mod bucket_cache;
mod change_notifier;
pub mod changes;
mod directory_changes;
mod feed_summaries;
mod get;
mod head_many;
mod imported;
mod listing;
mod local_replicas;
mod objects;
mod plan;
mod quota;
mod read_fence;
mod receipts;
mod renew;
mod small_values;
pub mod snapshots;
mod stage;
mod transact;
mod uploads;
mod version_deletes;
mod whole_changes;
mod write_batch;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub use bucket_cache::{BucketCache, CachedBucket};
use bytes::Bytes;
pub use change_notifier::ChangeNotifier;
pub use directory_changes::DirectoryChanges;
pub use feed_summaries::FeedSummaries;
use futures::future::BoxFuture;
use minikv_base::erased::Erased;
use minikv_base::ids::{BucketId, TenantId};
use minikv_base::jobs::Jobs;
use minikv_base::types::preserved::Preserved;
pub use minikv_base::types::*;
pub use minikv_proto::rates::TenantRates;
pub use minikv_state::cluster_version::{ClusterVersion, POLICY_DIALECTS};
pub use minikv_state::identity::{EXTERNAL_USER_ROWS, SESSION_ROWS, SUSPENSION_ROWS};
use minikv_state::read;
pub use minikv_state::transact::MAX_SEQUENCE;
pub use minikv_storage::engine::EngineError;
pub use small_values::SmallPut;
pub use stage::StageWriter;
pub use transact::MAX_INLINE_TOGETHER;
pub use whole_changes::{WholeChanges, WholePage};
pub use write_batch::WriteBatch;

use self::change_notifier::FeedWatcher;
use crate::chunk::get::ThrottleCheck;
pub use crate::directory::identity::IdentityView;
pub use crate::directory::lookup::BucketSelection;
pub use crate::directory::pages::{DirectoryPage, IdentityRange, ListWindow};
use crate::directory::tables;
use crate::shard::router::Router;
use crate::store::LocalStore;
pub use crate::store::index_catalog::{DirectoryIndex, IndexTerm};
use crate::txn::driver;

/// A key-value client for the whole cluster, running inside one node. It routes each key to its Raft group, so callers
/// deal only with buckets, keys and versions. Cheap to clone. To write and read a large object:
///
/// | Call                                    | Returns                          | Readers of the key see |
/// |-----------------------------------------|----------------------------------|------------------------|
/// | `bucket("photos")`                      | the `Bucket` for the other calls | the old version        |
/// | `open_stage`, then `write` and `finish` | `Staged`: the body is durable    | the old version        |
/// | `put` with `NewContent::Staged`         | `Written`                        | the new version        |
/// | `head`                                  | the `Version`, without its data  | the new version        |
/// | `content` of that version               | a stream of verified bytes       | the new version        |
///
/// An object of at most `inline_limit` bytes needs no stage: `put` takes its data as `NewContent::Inline`.
#[derive(Clone)]
pub struct Kv {
    inner: Erased<Inner>,
    recheck: Option<Recheck>,
    origin: Bytes,
    /// Set if the versions that this handle writes are imported.
    preserved: Option<Arc<Preserved>>,
    is_throttled: Option<ThrottleCheck>,
    request: Option<Box<IdempotentRequest>>,
}

/// Decides whether a write is still allowed after the bucket's state has changed.
pub type Recheck = Arc<dyn Fn(&Bucket) -> bool + Send + Sync>;

pub struct Inner {
    pub router: Arc<Router>,
    pub store: Arc<LocalStore>,
    pub chunk_bytes: u32,
    pub inline_bytes: usize,
    pub look_out: FeedWatcher,
    pub feed_summaries: FeedSummaries,
    pub buckets: BucketCache,
    /// Whether this node has peers. A single node caches no buckets.
    pub is_clustered: bool,
}

impl Kv {
    pub fn new(inner: Inner) -> Kv {
        Kv {
            inner: Erased::new(inner),
            recheck: None,
            origin: Bytes::new(),
            preserved: None,
            is_throttled: None,
            request: None,
        }
    }

    /// Returns a handle that calls `recheck` with the new bucket state before replanning a write
    /// whose bucket has changed. If it returns false, the write fails with `Refused(Forbidden)` and
    /// changes nothing.
    pub fn with_recheck(&self, recheck: Recheck) -> Kv {
        Kv {
            inner: self.inner.clone(),
            recheck: Some(recheck),
            origin: self.origin.clone(),
            preserved: self.preserved.clone(),
            is_throttled: self.is_throttled.clone(),
            request: self.request.clone(),
        }
    }

    /// Returns a handle whose writes record `origin` in the change feed (`KeyChange::origin`).
    pub fn with_origin(self, origin: Bytes) -> Kv {
        Kv { origin, ..self }
    }

    /// Returns a handle whose transfers leave the shared buffers to others while `check` returns true.
    pub fn with_throttle_check(self, check: ThrottleCheck) -> Kv {
        Kv {
            is_throttled: Some(check),
            ..self
        }
    }

    fn is_throttled(&self) -> bool {
        self.is_throttled.as_ref().is_some_and(|check| check())
    }

    fn origin(&self) -> Bytes {
        match &self.preserved {
            None => self.origin.clone(),
            Some(preserved) => preserved.followed_by(&self.origin),
        }
    }

    pub fn is_clustered(&self) -> bool {
        self.inner.is_clustered
    }

    /// The result of `recheck` for this bucket state, or true if no `recheck` is set.
    pub fn still_may(&self, changed: &Bucket) -> bool {
        self.recheck.as_ref().is_none_or(|may| may(changed))
    }

    pub fn router(&self) -> &Arc<Router> {
        &self.inner.router
    }

    pub fn local_store(&self) -> &LocalStore {
        &self.inner.store
    }

    /// Unix time in milliseconds, from this node's clock or, if that is wrong, from the clocks of
    /// the cluster's majority.
    pub fn now_ms(&self) -> u64 {
        self.router().cluster_cache.now_ms()
    }

    /// Unlike `now_ms`, this tells whether the time is good enough to delete by.
    pub fn clock(&self) -> &crate::time::NodeClock {
        self.router().cluster_cache.clock()
    }

    /// The background jobs of this node.
    pub fn jobs(&self) -> &Jobs {
        &self.router().jobs
    }

    // ---- buckets ----

    /// Returns once every group has the bucket's state.
    pub async fn create_bucket(&self, create: CreateBucket) -> Result<Bucket, CreateBucketError> {
        self.router().create_bucket(create).await
    }

    /// The bucket's state. `None` is returned only after a linearizable read of group 0.
    pub async fn bucket(&self, name: &str) -> Result<Option<Bucket>, KvError> {
        if self.inner.is_clustered {
            return Ok(Box::pin(self.bucket_and_identity(name)).await?.0);
        }
        self.router().bucket(name).await
    }

    /// The bucket's state and the identity revision, in one linearizable read of group 0. Costs
    /// little more than `bucket`.
    pub async fn bucket_and_identity(&self, name: &str) -> Result<(Option<Bucket>, u64), KvError> {
        if self.inner.is_clustered {
            let directory = self.router().directory()?;
            return self.confirmed_bucket(&directory, name).await;
        }
        self.router().bucket_and_identity(name).await
    }

    /// All buckets of a tenant, sorted by their names.
    pub async fn buckets(&self, tenant: TenantId) -> Result<Vec<Bucket>, KvError> {
        self.router().buckets(tenant).await
    }

    /// Some of a tenant's buckets.
    pub async fn select_buckets(
        &self,
        tenant: TenantId,
        selection: BucketSelection<'_>,
    ) -> Result<Vec<Bucket>, KvError> {
        self.router().select_buckets(tenant, selection).await
    }

    /// Like `all_buckets`, but may omit buckets that lack the term.
    pub async fn bucket_candidates(
        &self,
        index: DirectoryIndex,
        term: IndexTerm,
    ) -> Result<Vec<Bucket>, KvError> {
        self.router()
            .bucket_candidates(index, term, BucketSelection::ALL)
            .await
    }

    /// Lets this node build the index when a read asks for it.
    pub fn define_index(&self, index: DirectoryIndex) {
        self.inner.store.index_catalog.add(index);
    }

    /// The buckets of all tenants, sorted by their names.
    pub async fn all_buckets(&self) -> Result<Vec<Bucket>, KvError> {
        self.router().all_buckets().await
    }

    /// Deletes a bucket that has no versions or delete markers, and aborts its open uploads. Fails
    /// with `Refused(NoSuchBucket | BucketNotEmpty)`.
    pub async fn delete_bucket(&self, name: &str) -> Result<(), KvError> {
        driver::delete_bucket(self.router(), name, |_| true).await
    }

    /// Like `delete_bucket`, but only if the name still refers to the bucket with this ID.
    pub async fn delete_this_bucket(&self, name: &str, id: BucketId) -> Result<(), KvError> {
        let is_meant = |bucket: &Bucket| bucket.id == id && self.still_may(bucket);
        driver::delete_bucket(self.router(), name, is_meant).await
    }

    /// Changes versioning, object lock, owner or settings. `change` is called with the current
    /// state, and is called again if the state changes concurrently. Changes to the ID, name,
    /// tenant, creation time or epoch are ignored, and object lock cannot be disabled. Fails with
    /// `Refused(LockNeedsVersions)` if a bucket with object lock would not have versioning enabled.
    pub async fn change_bucket(
        &self,
        name: &str,
        change: impl Fn(&mut Bucket) + Send,
    ) -> Result<Bucket, KvError> {
        let may = self.recheck.as_deref();
        self.router().change_bucket(name, may, change).await
    }

    /// The bucket's usage: all versions, parts and open stages. Groups are queried one at a time,
    /// so under concurrent writes the sum is not a point-in-time value.
    pub async fn usage(&self, bucket: &Bucket) -> Result<Usage, KvError> {
        let mut usage = Usage::default();
        for group in self.router().data_groups()? {
            let here = group
                .query(|view| read::bucket_usage(view, bucket.id))
                .await?;
            usage.add(&Usage::of_row(&here));
        }
        Ok(usage)
    }

    // ---- tenants and credentials ----

    /// Returns the tenant with this name, creating it if necessary. `default` always exists and is
    /// `TenantId(1)`.
    pub async fn ensure_tenant(&self, name: &str) -> Result<TenantId, KvError> {
        self.router().ensure_tenant(name).await
    }

    /// Returns `None` if a tenant with this name already exists.
    pub async fn create_tenant(
        &self,
        name: &str,
        settings: Bytes,
    ) -> Result<Option<TenantId>, KvError> {
        self.router().create_tenant(name, settings).await
    }

    /// Reads users, access keys and policies from one linearizable view of group 0. `look` may run
    /// more than once, and on incomplete rows; only its last result is used.
    pub async fn identities<T>(
        &self,
        look: impl Fn(&IdentityView<'_>) -> Result<T, EngineError>,
    ) -> Result<T, KvError> {
        self.router().identities(look).await
    }

    /// Changes a user, access key or policy. `plan` sees a linearizable view, and its change is
    /// committed only if that view is still current; otherwise `plan` runs again. Returns the
    /// result of its last run.
    pub async fn change_identity<T, E: From<KvError>>(
        &self,
        plan: impl Fn(&IdentityView<'_>) -> Result<Result<(IdentityChange, T), E>, EngineError>,
    ) -> Result<T, E> {
        self.router().change_identity(plan).await
    }

    pub async fn root_credentials(&self) -> Result<Credentials, KvError> {
        self.router().root_credentials().await
    }

    // ---- cluster-wide secrets ----

    /// The cluster-wide secret with this name, from a linearizable read.
    pub async fn secret(&self, name: &str) -> Result<SharedSecret, KvError> {
        self.router().secret(name).await
    }

    /// Replaces a secret if it still has this revision (0 means absent). Returns whether it was
    /// replaced.
    pub async fn set_secret(
        &self,
        name: &str,
        revision: u64,
        value: Bytes,
    ) -> Result<bool, KvError> {
        self.router().set_secret(name, revision, value).await
    }

    /// The tenants that have rate limits.
    pub fn tenant_rates(&self) -> BoxFuture<'_, Result<BTreeMap<TenantId, TenantRates>, KvError>> {
        Box::pin(self.router().tenant_rates())
    }

    /// Replaces the tenant's rate limits.
    pub fn set_tenant_rates(
        &self,
        tenant: TenantId,
        rates: TenantRates,
    ) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move { self.change_tenant_rates(tenant, &|_| rates).await.map(drop) })
    }

    /// Atomically derives the tenant's rate limits from its current ones, and returns them.
    pub fn change_tenant_rates<'a>(
        &'a self,
        tenant: TenantId,
        change: &'a (dyn Fn(TenantRates) -> TenantRates + Sync),
    ) -> BoxFuture<'a, Result<TenantRates, KvError>> {
        Box::pin(self.router().change_tenant_rates(tenant, change))
    }

    /// Whether this is a rehearsal with a copy of a store. Nothing may then be deleted because of its
    /// age, or sent to the systems that the original uses.
    pub fn is_trial(&self) -> bool {
        self.router().is_trial
    }

    /// The longest recent round trip to another node.
    pub fn longest_round_trip(&self) -> Duration {
        let directory = self.router().directory().ok();
        let peers = directory.iter().filter_map(|group| group.peers.as_ref());
        let trips =
            peers.flat_map(|peers| peers.nodes().into_iter().map(|to| peers.round_trip(to)));
        trips.flatten().max().unwrap_or_default()
    }

    // ---- the gateway's own rows ----

    /// One row of a shared table, from a linearizable read.
    pub fn shared_row<'a>(
        &'a self,
        table: SharedTable,
        key: &'a [u8],
    ) -> BoxFuture<'a, Result<Option<SharedRow>, KvError>> {
        Box::pin(async move { self.router().shared_row(tables::number(table), key).await })
    }

    /// All keys and values of a table, sorted by key.
    pub async fn shared_rows(&self, table: SharedTable) -> Result<Vec<(Bytes, Bytes)>, KvError> {
        self.router().shared_rows(table).await
    }

    /// Replaces a row if it still has this revision (0 means absent). `None` deletes it. Returns
    /// whether it was changed.
    pub async fn put_shared_row(
        &self,
        table: SharedTable,
        key: Bytes,
        revision: u64,
        value: Option<Bytes>,
    ) -> Result<bool, KvError> {
        let (router, table) = (self.router(), tables::number(table));
        router.put_shared_row(table, key, revision, value).await
    }

    /// Like `shared_row`, for the record of backups.
    pub fn backup_record(&self) -> BoxFuture<'_, Result<Option<SharedRow>, KvError>> {
        Box::pin(async move { self.router().shared_row(tables::BACKUPS, b"record").await })
    }

    /// Like `put_shared_row`, for the record of backups.
    pub async fn put_backup_record(&self, revision: u64, value: Bytes) -> Result<bool, KvError> {
        self.router()
            .put_shared_row(tables::BACKUPS, "record".into(), revision, Some(value))
            .await
    }

    /// Like `shared_row`, for the record of standbys.
    pub fn standby_record(&self) -> BoxFuture<'_, Result<Option<SharedRow>, KvError>> {
        Box::pin(async move { self.router().shared_row(tables::BACKUPS, b"standbys").await })
    }

    /// Like `put_shared_row`, for the record of standbys.
    pub async fn put_standby_record(&self, revision: u64, value: Bytes) -> Result<bool, KvError> {
        self.router()
            .put_shared_row(tables::BACKUPS, "standbys".into(), revision, Some(value))
            .await
    }

    /// The store's unique ID: 32 hex digits, identical on all nodes and never changed.
    pub async fn store_id(&self) -> Result<String, KvError> {
        self.router().store_id().await
    }

    /// The IDs of the stores from which this one was restored or promoted, directly or not.
    pub async fn ancestor_ids(&self) -> Result<Vec<String>, KvError> {
        self.router().ancestor_ids().await
    }

    /// The applied index of group 0, for work that one node does for the whole cluster. It is
    /// `Some` on the leader of group 0, and briefly on a former leader. Reads of group 0 return the
    /// same results as long as the index is unchanged. This call costs nothing.
    pub fn led_directory(&self) -> Option<u64> {
        self.router().led_directory()
    }

    /// The applied index of group 0, if heartbeats show that the group is idle. While this stays the same, a
    /// poll can skip its read, which would cost messages. A change may go unnoticed for about a second.
    pub fn idle_directory(&self) -> Option<u64> {
        self.router().idle_directory()
    }
}
