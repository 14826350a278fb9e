//! Routes a key to its group, and to this node's handle for that group.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_base::ids::{BucketId, GroupId, VShard};
use minikv_base::jobs::Jobs;
use minikv_base::types::{Bucket, KvError};
use minikv_proto::entry as wire;
use minikv_state::cluster_version::{ClusterVersion, VersionRow};
use minikv_state::read;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use super::key_queues::KeyQueues;
use super::map::{ShardMap, ShardOwner};
use super::put_queue::PutQueues;
use super::spare_stages::SpareStages;
use super::waiting_writes::WaitingWrites;
use crate::group::Group;
use crate::group::cluster_cache::ClusterCache;
use crate::group::registry::Registry;
use crate::pack::Drives;

pub struct Router {
    pub groups: Arc<Registry>,
    /// The nodes and placements that this node knows of.
    pub cluster_cache: Arc<ClusterCache>,
    pub drives: Arc<Drives>,
    map: RwLock<Arc<ShardMap>>,
    pub background: BackgroundWork,
    pub jobs: Jobs,
    /// See `Kv::is_trial`.
    pub is_trial: bool,
    /// Writes that wait for a quota share.
    pub waiting: WaitingWrites,
    pub(crate) put_queues: PutQueues,
    pub(crate) key_queues: KeyQueues,
    pub(crate) spare_stages: SpareStages,
}

/// Counts work that continues after its response was sent. A clean shutdown waits for it.
#[derive(Default)]
pub struct BackgroundWork {
    count: Mutex<usize>,
    ended: Notify,
}

impl BackgroundWork {
    pub fn begin(&self) {
        *self.count.lock() += 1;
    }

    pub fn end(&self) {
        *self.count.lock() -= 1;
        self.ended.notify_waiters();
    }

    pub async fn wait_until_done(&self) {
        loop {
            let ended = self.ended.notified();
            tokio::pin!(ended);
            ended.as_mut().enable();
            if *self.count.lock() == 0 {
                return;
            }
            ended.await;
        }
    }
}

/// Where a key lives.
#[derive(Clone)]
pub struct Route {
    pub group: Arc<Group>,
    pub vshard: VShard,
    pub epoch: u64,
}

impl Route {
    /// The target of a command that was planned with this bucket state.
    pub fn target(&self, bucket: &Bucket, key: &Bytes) -> wire::Target {
        wire::Target {
            bucket: bucket.id.0,
            key: key.clone(),
            epoch: bucket.epoch,
            vshard_epoch: self.epoch,
            origin: Bytes::new(),
        }
    }
}

impl Router {
    pub fn new(
        groups: Arc<Registry>,
        cluster_cache: Arc<ClusterCache>,
        data_groups: u16,
    ) -> Router {
        Router {
            drives: Arc::new(Drives::new(groups.clone(), cluster_cache.clone())),
            groups,
            cluster_cache,
            map: RwLock::new(Arc::new(ShardMap::initial(data_groups))),
            background: BackgroundWork::default(),
            jobs: Jobs::default(),
            is_trial: false,
            waiting: WaitingWrites::default(),
            put_queues: PutQueues::default(),
            key_queues: KeyQueues::default(),
            spare_stages: SpareStages::default(),
        }
    }

    pub fn map(&self) -> Arc<ShardMap> {
        self.map.read().clone()
    }

    pub fn route(&self, bucket: BucketId, key: &[u8]) -> Result<Route, KvError> {
        let (vshard, home) = self.map().home_of(bucket, key);
        let group = self.groups.get(home.group)?;
        group.replica.store.repair_budget.note_request();
        Ok(Route {
            group,
            vshard,
            epoch: home.epoch,
        })
    }

    /// Whether transactions share checks, yield to reservations and are recorded for readers.
    pub(crate) fn orders_transactions(&self) -> bool {
        self.has_version(ClusterVersion::V20)
    }

    /// Like `orders_transactions`, but never outdated. A node that has just restarted may know only
    /// an earlier version.
    pub(crate) async fn confirm_orders_transactions(&self) -> Result<bool, KvError> {
        if !self.orders_transactions() && self.directory()?.peers.is_some() {
            self.reload_version().await?;
        }
        Ok(self.orders_transactions())
    }

    /// Learns the cluster version from a linearizable read of group 0.
    pub(crate) fn reload_version(&self) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move {
            let row = self.directory()?.query(VersionRow::read).await?;
            self.cluster_cache.learn_version(row.version());
            Ok(())
        })
    }

    /// Unlike `may_write`, this does not make a single node raise its version, which would prevent a
    /// rollback.
    pub(crate) fn has_version(&self, version: ClusterVersion) -> bool {
        let cache = &self.cluster_cache;
        // The cache is refreshed only periodically, so it lags even in a cluster that was just founded.
        if cache.version() < version
            && let Some(directory) = self.groups.find(GroupId::DIRECTORY)
            && let Ok(stored) = VersionRow::read(&*directory.replica.view())
        {
            cache.learn_version(stored.version());
        }
        cache.version() >= version
    }

    pub fn directory(&self) -> Result<Arc<Group>, KvError> {
        self.groups.get(GroupId::DIRECTORY)
    }

    /// All groups that own shards. Fails if one of them cannot be reached from this node.
    pub fn data_groups(&self) -> Result<Vec<Arc<Group>>, KvError> {
        let map = self.map();
        map.groups().map(|group| self.groups.get(group)).collect()
    }

    /// Loads the cluster's initial map once the number of data groups is known; returns `None`
    /// before that. (Shards do not move.)
    pub fn load_initial_map(&self) -> Option<()> {
        let data_groups = self.cluster_cache.with(|known| known.data_groups);
        if data_groups == 0 {
            return None;
        }
        *self.map.write() = Arc::new(ShardMap::initial(data_groups));
        Some(())
    }

    /// Reads the map from the directory, after a group has reported that ours is stale.
    pub fn reload_map(&self) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move {
            let homes = self.directory()?.query(read::vshard_homes).await?;
            let homes = homes.iter().map(|home| {
                let group = u16::try_from(home.group).map(GroupId).ok()?;
                Some(ShardOwner {
                    group,
                    epoch: home.epoch,
                })
            });
            let homes: Option<Vec<ShardOwner>> = homes.collect();
            let map = homes.and_then(ShardMap::of_homes);
            let map = map.ok_or_else(|| KvError::Damaged("the shard map".to_owned()))?;
            *self.map.write() = Arc::new(map);
            Ok(())
        })
    }
}
