//! Rewrites packs as one, to free their garbage, change their scheme or merge them.
//!
//! Always true: a pack is rewritten only if all of its runs move. Moving some would free nothing.
//!
//! Elsewhere: which packs (`plan::tasks`, `plan::garbage`), the new pack (`write`).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use minikv_base::types::KvError;
use minikv_base::types::content::ChunkRun;
use minikv_cluster::group::Group;
use minikv_state::read::{self, StoredPack};
use minikv_storage::drive::PackTrailer;
use minikv_storage::engine::{EngineError, View, unreadable};

use super::write::PackSource;
use super::{FRESH, Packer, members_and_tolerance};
use crate::plan::placement::Purpose;
use crate::plan::space::PackRequest;
use crate::plan::topology::Topology;
use crate::plan::{garbage, scheme, tasks};

/// What the rows say about the runs in a pack's files.
#[derive(Default)]
struct PackContents {
    attached: Vec<PackSource>,
    /// Whether some run is stored elsewhere. After a recovery, this copy may be the only real one.
    has_second_copies: bool,
    /// Whether some run has no row. It was deleted or, after a recovery, may be of a lost entry.
    has_unknown_runs: bool,
}

fn contents(
    view: &dyn View,
    pack: &StoredPack,
    stored: Vec<ChunkRun>,
) -> Result<PackContents, EngineError> {
    let mut contents = PackContents::default();
    for run in stored {
        let from = read::extent(view, run.vshard, run.stage)?.map(|extent| extent.pack);
        if from == Some(pack.id) {
            contents.attached.push(PackSource { run, from });
        } else if from.is_some() || read::is_loose(view, &run)? {
            contents.has_second_copies = true;
        } else {
            contents.has_unknown_runs = true;
        }
    }
    Ok(contents)
}

impl Packer {
    /// All runs in a pack's files, including the deleted ones.
    pub(super) async fn stored_runs(
        &self,
        pack: &StoredPack,
        topology: &Topology,
    ) -> Result<Vec<ChunkRun>, KvError> {
        if pack.is_appended() {
            return self.appended_runs(pack).await;
        }
        Ok(self.trailer_of(pack, topology).await?.0.runs)
    }

    /// Moves the runs of these packs into a new one. The old packs are dropped once they are released.
    pub(super) async fn repack(
        &self,
        group: &Arc<Group>,
        packs: &[StoredPack],
    ) -> Result<bool, KvError> {
        let space = self.node.space(FRESH).await?;
        let topology = &space.topology;
        let needed = members_and_tolerance(group, topology)?.1;
        let (Some(target), Some(first)) = (scheme::target(topology), packs.first()) else {
            return Ok(false);
        };
        // If the whole batch does not fit, one pack may, unless it was only to be merged.
        let alone = packs.chunks(1).filter(|one| {
            one[0].layout.scheme != target
                || tasks::repack_purpose(topology, one) == Purpose::Maintenance
        });
        let Some(packs) = std::iter::once(packs)
            .chain(alone)
            .find(|packs| space.can_repack(packs, needed))
        else {
            return Ok(false);
        };
        let (mut sources, mut emptied) = (Vec::new(), Vec::new());
        for pack in packs {
            let revoke = tasks::is_hurt(topology, pack);
            let Some(pack) = self.close_pack(group, pack, revoke).await? else {
                continue;
            };
            let stored = self.stored_runs(&pack, topology).await?;
            let found = contents(&*group.replica.view(), &pack, stored).map_err(unreadable)?;
            let mut runs = found.attached;
            let is_readable = runs
                .iter()
                .all(|source| self.recently_unreadable(source.run.stage).is_none());
            if !sources.is_empty() && sources.len() + runs.len() > PackTrailer::MAX_RUNS {
                break;
            }
            if is_readable && runs.len() <= PackTrailer::MAX_RUNS {
                sources.append(&mut runs);
                // Only lost redundancy outweighs the objects that the operator gave up with a recovery.
                let is_replaced = !found.has_second_copies && (revoke || !found.has_unknown_runs);
                emptied.push((pack, is_replaced));
            }
        }
        let bytes: u64 = sources.iter().map(|source| source.run.len).sum();
        let is_same = |pack: &StoredPack| pack.layout.scheme == target && pack.layout.len == bytes;
        let is_one = |pack: &&StoredPack| sources.iter().all(|source| source.from == Some(pack.id));
        if sources.is_empty() || packs.iter().find(is_one).is_some_and(is_same) {
            return Ok(false);
        }
        let request = PackRequest::for_repack(topology, packs);
        self.write_pack(group, first.vshard, sources, request)
            .await?;
        self.counters.repacked.fetch_add(bytes, Ordering::Relaxed);
        for (pack, is_replaced) in emptied {
            if is_replaced {
                self.node
                    .note_replaced(group, &pack, 0..pack.row.slots.len());
            }
            let mut reclaim = self.node.reclaim.lock();
            reclaim.note_emptied(&pack);
            if garbage::has_garbage(&pack) {
                reclaim.budget.note_copied(pack.attached_bytes());
                reclaim.note_active();
            }
        }
        let gate = &self.node.drives().space;
        if gate.is_reclaiming() {
            gate.needed.notify_one();
        }
        Ok(true)
    }
}
