//! Saves what is readable of a pack that has fewer than k intact fragments.
//!
//! One bad sector marks a whole fragment as damaged, but only the runs that need that block are lost.
//! If the fragments cannot be rebuilt, the other runs move to a new pack with full redundancy.
//!
//! Always true:
//! * nothing is given up. A run that cannot be read keeps its pack until it is deleted, so a drive
//!   that returns can still restore it;
//! * a pack is tried less and less often until the drives change, because a disk can take seconds to
//!   fail on a bad sector.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::task;
use minikv_base::ids::{DriveId, PackId};
use minikv_base::types::KvError;
use minikv_base::types::content::ChunkRun;
use minikv_cluster::group::Group;
use minikv_state::read::{self, PackedRun, StoredPack};
use minikv_storage::drive::PackTrailer;
use minikv_storage::engine::{EngineError, View, unreadable};

use super::Packer;
use super::write::PackSource;
use crate::plan::readable::{Readability, readability};
use crate::plan::scheme;
use crate::plan::space::{DriveSpace, PackRequest};
use crate::plan::topology::Topology;

const FIRST_RETRY: Duration = Duration::from_secs(3);
const LONGEST_RETRY: Duration = Duration::from_secs(3600);

#[derive(Default)]
pub(super) struct SalvageAttempts {
    /// The drives that were online during these attempts, and whether each took fragments.
    drives: Vec<(DriveId, bool)>,
    /// Each pack's last attempt, and the delay until its next one.
    packs: BTreeMap<PackId, (Instant, Duration)>,
}

impl SalvageAttempts {
    /// Forgets the packs whose next attempt is long overdue: they were deleted, or have another leader.
    pub(super) fn prune(&mut self) {
        self.packs
            .retain(|_, (at, delay)| at.elapsed() < *delay + LONGEST_RETRY);
    }

    /// Returns whether an attempt is due and, if so, records it.
    fn begin(&mut self, topology: &Topology, pack: PackId) -> bool {
        let online = topology.drives.values().filter(|drive| drive.is_online);
        let drives = online
            .map(|drive| (drive.id, drive.takes_fragments()))
            .collect();
        if self.drives != drives {
            self.drives = drives;
            self.packs.clear();
        }
        let delay = match self.packs.get(&pack) {
            Some((at, delay)) if at.elapsed() < *delay => return false,
            Some((_, delay)) => LONGEST_RETRY.min(*delay * 2),
            None => FIRST_RETRY,
        };
        self.packs.insert(pack, (clock::now(), delay));
        true
    }
}

/// The runs of a pack, without its files. Reads all extents of its shard.
fn runs_from_rows(view: &dyn View, pack: &StoredPack) -> Result<Vec<ChunkRun>, EngineError> {
    let mut runs = Vec::new();
    for extent in read::extents(view, pack.vshard) {
        let extent = extent?;
        if extent.pack == pack.id {
            runs.push(extent.run);
        }
    }
    Ok(runs)
}

impl Packer {
    /// Returns whether it made progress.
    pub(super) fn salvage<'a>(
        &'a self,
        group: &'a Arc<Group>,
        space: &'a DriveSpace,
        pack: &'a StoredPack,
    ) -> BoxFuture<'a, Result<bool, KvError>> {
        Box::pin(async move {
            if !self.salvages.lock().begin(&space.topology, pack.id) {
                return Ok(false);
            }
            // The fragments may be damaged in different blocks.
            let rebuilt = self.rebuild(group, space, pack).await;
            if matches!(rebuilt, Ok(true)) || self.move_readable_runs(group, space, pack).await? {
                self.salvages.lock().packs.remove(&pack.id);
                return Ok(true);
            }
            rebuilt
        })
    }

    async fn move_readable_runs(
        &self,
        group: &Arc<Group>,
        space: &DriveSpace,
        pack: &StoredPack,
    ) -> Result<bool, KvError> {
        let topology = &space.topology;
        let online = pack
            .live_files()
            .filter(|(drive, _)| topology.is_online(*drive))
            .count();
        // An appended run spans all data fragments.
        let needed = if pack.is_appended() {
            pack.layout.scheme.data()
        } else {
            1
        };
        if online < needed || scheme::writable(topology).is_none() {
            return Ok(false);
        }
        let Some(pack) = self.close_pack(group, pack, true).await? else {
            return Ok(false);
        };
        let stored = match self.stored_runs(&pack, topology).await {
            Ok(runs) => runs,
            Err(error) => {
                tracing::debug!(pack = %pack.id, %error, "the damage includes the list of runs");
                let (view, pack) = (group.replica.view(), pack.clone());
                let runs = task::blocking(move || runs_from_rows(&*view, &pack));
                runs.await.map_err(unreadable)?
            }
        };
        let (mut sources, mut bytes, from) = (Vec::new(), 0, Some(pack.id));
        for run in stored {
            let at = read::packed_run(&*group.replica.view(), run.vshard, run.stage);
            let request = PackRequest::for_salvage(bytes + run.len);
            if let Some(at) = at.map_err(unreadable)?.filter(|at| at.pack.id == pack.id)
                && sources.len() < PackTrailer::MAX_RUNS
                && readability(&at, |drive| topology.is_online(drive)) != Readability::Unreadable
                && space.place(&request, topology.needed, 0).is_some()
                && self.can_read(&at).await
            {
                bytes += run.len;
                sources.push(PackSource { run, from });
            }
        }
        if sources.is_empty() {
            return Ok(false);
        }
        self.write_pack(group, pack.vshard, sources, PackRequest::for_salvage(bytes))
            .await?;
        self.counters.repacked.fetch_add(bytes, Ordering::Relaxed);
        tracing::warn!(
            pack = %pack.id,
            bytes,
            "moved the readable data out of a pack that cannot be rebuilt; `minikv verify` lists any damaged objects"
        );
        Ok(true)
    }

    async fn can_read(&self, at: &PackedRun) -> bool {
        for part in at.locate(0..at.extent.run.len) {
            if self.node.drives().read_part(&at.pack, part).await.is_err() {
                return false;
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use minikv_base::ids::{GroupId, StageId};

    use super::*;

    #[test]
    fn pack_that_is_no_longer_tried_is_forgotten() {
        minikv_sim::run(1, async {
            let pack = PackId(StageId {
                group: GroupId(1),
                incarnation: 1,
                index: 1,
            });
            let mut attempts = SalvageAttempts::default();
            attempts.packs.insert(pack, (clock::now(), LONGEST_RETRY));
            for left in [1, 0] {
                clock::sleep(LONGEST_RETRY + FIRST_RETRY).await;
                attempts.prune();
                assert_eq!(attempts.packs.len(), left);
            }
        });
    }
}
