//! The API of the core: everything that a gateway may ask of the store.
//!
//! Always true:
//! * Every answer is linearizable. A LIST page shows each key as it was at some moment between request and answer.
//! * Every `Ok` of a write is durable.
//! * A refusal is final and left nothing behind. `Unavailable`, `SlowDown` and `NoRoom` mean that nothing was changed: try again later.
//!   `Unknown` means that it may or may not have happened; the core never proposes it again.
//!
//! A `Bucket` is a copy of the facts that a request is planned with. If they changed meanwhile, apply notices by their epoch
//! and the request is planned anew in here (`plan`). A gateway need not care.

mod changed;
pub(crate) mod changes;
mod get;
mod listing;
mod objects;
mod plan;
mod quota;
mod renew;
mod stage;
mod transact;
mod uploads;

use std::sync::Arc;

use bytes::Bytes;

pub use changed::Changed;
pub use stage::StageWriter;
pub use transact::MAX_INLINE_TOGETHER;

pub use crate::directory::identity::IdentityView;
pub use crate::engine::EngineError;
pub use crate::state::cluster_version::{
    BLOCKED_ENCRYPTION, ClusterVersion, ORIGINS, POLICY_DIALECTS, TENANT_DESTINATIONS,
};
pub use crate::types::*;

use self::changed::LookOut;
use crate::ids::{BucketId, TenantId};
use crate::jobs::Jobs;
use crate::shard::router::Router;
use crate::state::read;
use crate::store::Store;
use crate::txn::driver;

/// The store, through one node. Cheap to clone.
#[derive(Clone)]
pub struct Kv {
    inner: Arc<Inner>,
    recheck: Option<Recheck>,
    origin: Bytes,
}

/// Whether a write may still happen to a bucket whose facts have changed.
pub type Recheck = Arc<dyn Fn(&Bucket) -> bool + Send + Sync>;

pub(crate) struct Inner {
    pub router: Arc<Router>,
    pub store: Arc<Store>,
    pub chunk_bytes: u32,
    pub inline_bytes: usize,
    pub look_out: LookOut,
}

impl Kv {
    pub(crate) fn new(inner: Inner) -> Kv {
        Kv {
            inner: Arc::new(inner),
            recheck: None,
            origin: Bytes::new(),
        }
    }

    /// The same store. Before a write is planned anew because its bucket changed, `recheck` is asked about the new facts; if it
    /// says no, the write fails with `Refused(Forbidden)`, and nothing was changed.
    pub fn with_recheck(&self, recheck: Recheck) -> Kv {
        Kv {
            inner: self.inner.clone(),
            recheck: Some(recheck),
            origin: self.origin.clone(),
        }
    }

    /// The same store, whose writes record `origin` in the change feed (`KeyChange::origin`) from cluster version 7 on.
    pub fn with_origin(self, origin: Bytes) -> Kv {
        Kv { origin, ..self }
    }

    fn origin(&self) -> Bytes {
        // A write must not raise the version of a single node, and end its rollback window, for an optional field.
        if !self.origin.is_empty() && self.cluster_version() >= ORIGINS {
            self.origin.clone()
        } else {
            Bytes::new()
        }
    }

    /// The cluster version as this node knows it. Sends no request.
    pub fn cluster_version(&self) -> ClusterVersion {
        self.router().cluster_cache.version()
    }

    /// Succeeds if the cluster has this version. A single node raises its version; in a cluster, `Refused(Unsupported)` names the
    /// command that does.
    pub async fn require_version(&self, needed: ClusterVersion) -> Result<(), KvError> {
        self.router().require_version(needed).await
    }

    /// What `recheck` says of these facts; without one, yes.
    pub fn still_may(&self, changed: &Bucket) -> bool {
        self.recheck.as_ref().is_none_or(|may| may(changed))
    }

    fn router(&self) -> &Arc<Router> {
        &self.inner.router
    }

    /// Milliseconds since 1970, by this node's clock, or by those of the majority of the cluster if this one is wrong.
    pub fn now_ms(&self) -> u64 {
        self.router().cluster_cache.now_ms()
    }

    /// The background jobs of this node.
    pub fn jobs(&self) -> &Jobs {
        &self.router().jobs
    }

    // ---- buckets ----

    /// Answers after every group has the bucket's facts.
    pub async fn create_bucket(&self, create: CreateBucket) -> Result<Bucket, CreateBucketError> {
        self.router().create_bucket(create).await
    }

    /// The bucket's facts. `None` comes from a linearizable read of group 0.
    pub async fn bucket(&self, name: &str) -> Result<Option<Bucket>, KvError> {
        self.router().bucket(name).await
    }

    /// The bucket's facts and the identity revision, in one linearizable read of group 0. Costs hardly more than `bucket`.
    pub async fn bucket_and_identity(&self, name: &str) -> Result<(Option<Bucket>, u64), KvError> {
        self.router().bucket_and_identity(name).await
    }

    /// All buckets of a tenant, by name.
    pub async fn buckets(&self, tenant: TenantId) -> Result<Vec<Bucket>, KvError> {
        self.router().buckets(tenant).await
    }

    /// The buckets of all tenants, by name.
    pub async fn all_buckets(&self) -> Result<Vec<Bucket>, KvError> {
        self.router().all_buckets().await
    }

    /// Deletes a bucket without versions and delete markers. Open uploads end with it. `Refused(NoSuchBucket | BucketNotEmpty)`.
    pub async fn delete_bucket(&self, name: &str) -> Result<(), KvError> {
        driver::delete_bucket(self.router(), name, |_| true).await
    }

    /// The same for this very bucket, and not for another one that has got its name meanwhile.
    pub async fn delete_this_bucket(&self, name: &str, id: BucketId) -> Result<(), KvError> {
        let is_meant = |bucket: &Bucket| bucket.id == id && self.still_may(bucket);
        driver::delete_bucket(self.router(), name, is_meant).await
    }

    /// Changes versioning, lock, owner or settings. `change` gets the present facts, again if they change meanwhile. What it
    /// does to id, name, tenant, creation time or epoch has no effect, and object lock cannot be disabled.
    /// `Refused(LockNeedsVersions)`: a bucket with object lock must have versioning enabled.
    pub async fn change_bucket(
        &self,
        name: &str,
        change: impl Fn(&mut Bucket) + Send,
    ) -> Result<Bucket, KvError> {
        let may = self.recheck.as_deref();
        self.router().change_bucket(name, may, change).await
    }

    /// What the bucket is charged for: all versions, parts and open stages. The groups are asked one after the other, so during
    /// writes the sum is of no single moment.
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

    /// The tenant of this name, which is created if there is none. `default` always exists and is `TenantId(1)`.
    pub async fn ensure_tenant(&self, name: &str) -> Result<TenantId, KvError> {
        self.router().ensure_tenant(name).await
    }

    /// `None`: there is a tenant of this name.
    pub async fn create_tenant(
        &self,
        name: &str,
        settings: Bytes,
    ) -> Result<Option<TenantId>, KvError> {
        self.router().create_tenant(name, settings).await
    }

    /// Reads users, access keys and policies: one linearizable view of group 0. `look` may run more than once, and on incomplete rows;
    /// only its last result counts.
    pub async fn identities<T>(
        &self,
        look: impl Fn(&IdentityView<'_>) -> Result<T, EngineError>,
    ) -> Result<T, KvError> {
        self.router().identities(look).await
    }

    /// Changes one of them. `plan` sees a linearizable view, and its change is committed only while that view is still true; otherwise
    /// it plans again. Returns what it returned at last.
    pub async fn change_identity<T, E: From<KvError>>(
        &self,
        plan: impl Fn(&IdentityView<'_>) -> Result<Result<(IdentityChange, T), E>, EngineError>,
    ) -> Result<T, E> {
        self.router().change_identity(plan).await
    }

    pub async fn root_credentials(&self) -> Result<Credentials, KvError> {
        self.router().root_credentials().await
    }

    /// `None`: there is no such key.
    pub async fn access_key(&self, access_key: &str) -> Result<Option<AccessKey>, KvError> {
        let found = self.router().credential(access_key).await?;
        Ok(found.map(|credential| AccessKey {
            secret_key: credential.secret,
            tenant: TenantId(credential.tenant),
            is_root: credential.root,
            settings: credential.settings,
        }))
    }

    // ---- secrets of the whole cluster ----

    /// What the nodes of the cluster share under this name, from a linearizable read.
    pub async fn secret(&self, name: &str) -> Result<SharedSecret, KvError> {
        self.router().secret(name).await
    }

    /// Replaces a secret if it still has this revision (0: there was none). Returns whether it did.
    pub async fn set_secret(
        &self,
        name: &str,
        revision: u64,
        value: Bytes,
    ) -> Result<bool, KvError> {
        self.router().set_secret(name, revision, value).await
    }

    // ---- the gateway's own rows ----

    /// A row of such a table, from a linearizable read.
    pub async fn shared_row(
        &self,
        table: SharedTable,
        key: &[u8],
    ) -> Result<Option<SharedRow>, KvError> {
        self.router().shared_row(table, key).await
    }

    /// Keys and values of a table, in order.
    pub async fn shared_rows(&self, table: SharedTable) -> Result<Vec<(Bytes, Bytes)>, KvError> {
        self.router().shared_rows(table).await
    }

    /// Replaces a row if it still has this revision (0: there was none). `None` deletes it. Returns whether it did.
    pub async fn put_shared_row(
        &self,
        table: SharedTable,
        key: Bytes,
        revision: u64,
        value: Option<Bytes>,
    ) -> Result<bool, KvError> {
        let router = self.router();
        router.put_shared_row(table, key, revision, value).await
    }

    /// Tells this store apart from others: 32 hex digits, the same on all nodes and for ever.
    pub async fn store_id(&self) -> Result<String, KvError> {
        self.router().store_id().await
    }

    /// For work that one node does for all: `Some` on the node that leads group 0, or believes so for a moment longer. While the number is
    /// the same, no read of group 0 has another result. Costs nothing.
    pub fn led_directory(&self) -> Option<u64> {
        self.router().led_directory()
    }
}
