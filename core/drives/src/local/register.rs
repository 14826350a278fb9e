//! Keeps group 0's rows of this node's drives up to date.
//!
//! Always true:
//! * a drive of another node is taken over only if that node was removed, the drive was lost, or an
//!   operator asks for it. Otherwise it may be a clone;
//! * a lost drive that returns is active again, with all its fragments.

use minikv_base::ids::{DriveId, NodeId};
use minikv_base::jobs::JobError;
use minikv_cluster::pack::DriveMap;
use minikv_proto::row::{self, DriveState};
use minikv_state::read;

use super::{DrivePath, LocalDrives};
use crate::plan::scheme::{self, SchemeChoice};

impl LocalDrives {
    /// The row that an online drive should have, if it is this node's.
    pub(crate) fn row_of(&self, path: &DrivePath, map: &DriveMap) -> Option<row::Drive> {
        let (id, health) = (path.drive.online_id()?, path.drive.health());
        let device = self.failure_domains().remove(&id).unwrap_or(id);
        let known = map.drives.get(&id);
        // ZFS and btrfs report a capacity that changes with every write.
        let is_close = |capacity: &u64| capacity.abs_diff(health.capacity) < health.capacity / 20;
        Some(row::Drive {
            id: id.0,
            number: known.map_or(0, |row| row.number),
            node: self.node.id.0,
            path: path.text(),
            capacity: known
                .map(|row| row.capacity)
                .filter(is_close)
                .unwrap_or(health.capacity),
            state: match known.map(row::Drive::state) {
                None | Some(DriveState::Lost) => DriveState::Active,
                Some(state) => state,
            } as i32,
            device: device.0,
        })
    }

    fn outdated_rows(&self, map: &DriveMap) -> Vec<row::Drive> {
        let is_gone = |node| {
            self.node
                .router
                .cluster_cache
                .with(|known| known.is_gone(NodeId(node)))
        };
        let rows = self
            .paths()
            .into_iter()
            .filter_map(|path| self.row_of(&path, map));
        let outdated = rows.filter(|row| match map.drives.get(&DriveId(row.id)) {
            None => true,
            Some(known) if known.state() == DriveState::Removed => false,
            Some(known) if known.node == row.node => known != row,
            Some(known) => {
                minikv_base::planted!("drives-stay-with-replaced-node" => return false);
                known.state() == DriveState::Lost || is_gone(known.node)
            }
        });
        outdated.collect()
    }

    /// The choice of scheme that the options ask for, if the rows have a different automatic one.
    fn outdated_choice(&self, map: &DriveMap) -> Option<row::SchemeChoice> {
        let wanted = SchemeChoice::Parity(self.node.options.parity?);
        let current = SchemeChoice::of_row(map.settings.choice);
        let is_outdated = current != wanted && !matches!(current, SchemeChoice::Fixed(_));
        (is_outdated && !self.is_parity_overruled(map)).then(|| wanted.to_row())
    }

    /// Only the oldest node with drives lowers the parity, so that the options of a new one cannot.
    fn is_parity_overruled(&self, map: &DriveMap) -> bool {
        let Some(wanted) = self.node.options.parity else {
            return false;
        };
        let topology = self.node.topology_of(map, &self.node.latest_reports());
        topology
            .counted()
            .iter()
            .any(|drive| drive.node < self.node.id.0)
            && scheme::target(&topology).is_some_and(|scheme| wanted < scheme.parity())
    }

    /// Updates the rows, and closes the drives that an operator has removed. `is_first` also applies
    /// the parity from the options.
    pub(crate) async fn register(&self, is_first: bool) -> Result<(), JobError> {
        let mut map = self.node.drives().refresh_map().await?;
        if is_first && self.is_parity_overruled(&map) {
            tracing::warn!(
                "`parity` is ignored, because it is lower than the cluster's; set it on all nodes, or run `minikv erasure set`"
            );
        }
        let is_removed = |map: &DriveMap, id| {
            map.drives
                .get(&id)
                .is_some_and(|row| row.state() == DriveState::Removed)
        };
        let changes = |map: &DriveMap| {
            (
                self.outdated_rows(map),
                self.outdated_choice(map).filter(|_| is_first),
            )
        };
        let removes = self.in_use.lock().iter().any(|id| is_removed(&map, *id));
        if changes(&map) == (Vec::new(), None) && !removes {
            return Ok(());
        }
        // Only now, because status commands call this too, and the holder may be waiting for a drive.
        let mut known = self.known.lock().await;
        // Group 0 cannot apply anything before its first entries.
        let directory = self.node.router.directory()?;
        if directory.query(read::cluster).await?.is_none() {
            return Err(JobError::transient("the cluster is not founded yet"));
        }
        loop {
            map = self.node.drives().reload_map().await?;
            let (rows, choice) = changes(&map);
            if (rows.is_empty() && choice.is_none())
                || self.node.change_drives(&map, rows, choice).await?
            {
                break;
            }
        }
        for path in self.paths().iter().filter(|path| !path.is_removed()) {
            if path.expected().is_some_and(|id| is_removed(&map, id)) {
                path.drive.detach("it was removed".to_owned());
            }
        }
        let updated = self.update_known(&mut known, |known| {
            let mut in_use = known
                .drives
                .iter()
                .filter(|one| !one.removed)
                .map(|one| DriveId(one.drive));
            if let Some(id) = in_use.find(|id| is_removed(&map, *id)) {
                self.retire_mount_points(known, id);
            }
            for one in &mut known.drives {
                one.removed |= is_removed(&map, DriveId(one.drive));
            }
        });
        updated.await.map_err(JobError::persistent)
    }
}
