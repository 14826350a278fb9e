//! On the leader of group 0: declares a drive lost once it has been offline for long enough.
//!
//! Always true:
//! * the time is what this leader has observed itself;
//! * the time does not run while the drive's node is down for maintenance;
//! * being lost only starts a rebuild. Nothing is deleted because a drive is absent.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::ids::{DriveId, GroupId, NodeId};
use minikv_base::types::KvError;
use minikv_proto::row::{self, DriveState};
use minikv_state::placement_policy::PlacementPolicy;

use super::{Packer, RECENT};

impl Packer {
    /// Returns the drives of removed nodes that have been offline for long enough to be forgotten.
    pub(crate) async fn declare_lost(&self) -> Result<Vec<DriveId>, KvError> {
        let node = &self.node;
        if !node
            .router
            .groups
            .find(GroupId::DIRECTORY)
            .is_some_and(|directory| directory.leads())
        {
            self.offline_since.lock().clear();
            return Ok(Vec::new());
        }
        let delay = node.limits.rebuild_after;
        let max_age = if self.offline_since.lock().is_empty() {
            RECENT.min(delay / 4)
        } else {
            Duration::ZERO
        };
        let (reports, map) = (
            node.reports(max_age).await,
            node.drives().refresh_map().await?,
        );
        let topology = node.topology_of(&map, &reports);
        let policy = node
            .router
            .directory()?
            .query(PlacementPolicy::read)
            .await?;
        let (mut lost, mut abandoned) = (Vec::new(), Vec::new());
        {
            let mut offline_since = self.offline_since.lock();
            for (drive, row) in topology.drives.values().zip(map.drives.values()) {
                let is_gone = node
                    .router
                    .cluster_cache
                    .with(|known| known.is_gone(NodeId(drive.node)));
                let is_watched = row.state() == DriveState::Active
                    || (is_gone && row.state() != DriveState::Removed);
                let is_expected = policy.maintenance.contains(&drive.node)
                    && !reports.contains_key(&NodeId(drive.node));
                if drive.is_online || !is_watched || is_expected {
                    offline_since.remove(&drive.id);
                } else if offline_since
                    .entry(drive.id)
                    .or_insert_with(clock::now)
                    .elapsed()
                    < delay
                {
                    continue;
                } else if is_gone {
                    abandoned.push(drive.id);
                } else {
                    let state = DriveState::Lost as i32;
                    lost.push(row::Drive {
                        state,
                        ..row.clone()
                    });
                }
            }
        }
        lost.truncate(256);
        if !lost.is_empty() && node.change_drives(&map, lost.clone(), None).await? {
            for row in lost {
                tracing::warn!(
                    drive = row.number,
                    node = row.node,
                    path = row.path,
                    "a drive is lost; its fragments will be rebuilt"
                );
            }
        }
        Ok(abandoned)
    }
}
