//! This node's copy of the drive rows in group 0.
//!
//! Nodes pass on only the revision of these rows (`ClusterCache`), and read the rows when it has
//! risen. The copy can be stale, which costs a retry: no file is deleted because of it.

use std::collections::BTreeMap;
use std::sync::Arc;

use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::{DriveId, GroupId, NodeId};
use minikv_base::types::KvError;
use minikv_proto::row;
use minikv_state::cluster_version::VersionRow;
use minikv_state::read;
use parking_lot::RwLock;

use super::Drives;
use crate::group::cluster_cache::ClusterState;

#[derive(Clone, PartialEq, Debug, Default)]
pub struct DriveMap {
    pub settings: row::DriveSettings,
    /// Includes removed drives.
    pub drives: BTreeMap<DriveId, row::Drive>,
}

impl DriveMap {
    pub fn node_of(&self, drive: DriveId) -> Option<NodeId> {
        self.drives.get(&drive).map(|drive| NodeId(drive.node))
    }
}

#[derive(Default)]
pub(super) struct MapCache {
    current: RwLock<Arc<DriveMap>>,
    /// Held during a load.
    last_load: tokio::sync::Mutex<Option<Load>>,
}

struct Load {
    began: Instant,
    /// The highest revision that this node had heard of at that time.
    covers: u64,
}

impl Drives {
    /// The rows as they were last read.
    pub fn map(&self) -> Arc<DriveMap> {
        self.map.current.read().clone()
    }

    /// Reads the rows again if this node has heard of a newer revision.
    pub async fn refresh_map(&self) -> Result<Arc<DriveMap>, KvError> {
        // If the row is unreadable, group 0 reports its damage, and a peer supplies the revision.
        if let Some(directory) = self.groups.find(GroupId::DIRECTORY)
            && let Ok(settings) = read::drive_settings(&*directory.replica.view())
        {
            self.cluster_cache.learn_drives_revision(settings.revision);
        }
        let heard = self.cluster_cache.drives_revision();
        if heard == 0 {
            return Ok(self.map());
        }
        self.load_unless(|last| last.covers >= heard).await
    }

    /// Reads the rows linearizably. Concurrent callers share one read.
    pub async fn reload_map(&self) -> Result<Arc<DriveMap>, KvError> {
        let asked = clock::now();
        self.load_unless(|last| last.began > asked).await
    }

    async fn load_unless(
        &self,
        is_recent: impl Fn(&Load) -> bool,
    ) -> Result<Arc<DriveMap>, KvError> {
        // A stopped node may have no replica of group 0. Its drives are then known by their labels.
        let is_stopped = self.link.get().is_some_and(|link| link.uses_any_drive);
        if is_stopped && self.groups.find(GroupId::DIRECTORY).is_none() {
            return Ok(self.map());
        }
        let mut last = self.map.last_load.lock().await;
        if last.as_ref().is_some_and(is_recent) {
            return Ok(self.map());
        }
        let (began, heard) = (clock::now(), self.cluster_cache.drives_revision());
        let directory = self.groups.get(GroupId::DIRECTORY)?;
        let rows = directory.query(|view| {
            let (settings, drives) = (read::drive_settings(view), read::drives(view));
            let version = VersionRow::read(view);
            Ok((ClusterState::read(view)?, version?, settings?, drives?))
        });
        let (cluster, version, settings, drives) = rows.await?;
        // Direct writes depend on it, and a node without peers reads it only rarely.
        self.cluster_cache.learn_version(version.version());
        // Placement depends on the nodes too, and must never see drives without them.
        self.cluster_cache.learn(cluster);
        self.cluster_cache.learn_drives_revision(settings.revision);
        let covers = heard.max(settings.revision);
        let drives = drives.into_iter().map(|drive| (DriveId(drive.id), drive));
        let map = Arc::new(DriveMap {
            settings,
            drives: drives.collect(),
        });
        *self.map.current.write() = map.clone();
        *last = Some(Load { began, covers });
        Ok(map)
    }
}
