//! Rebuilds or moves fragments of one pack.
//!
//! ```text
//!   place ── copy the blocks, decoding those that cannot be read ── compare the checksum ── done
//! ```
//! Always true: the old file stays current until the new one is durable and has the checksum that the
//! row has recorded since the pack was sealed.
//!
//! Elsewhere: the copy itself (`copy_fragment`).

use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::future::try_join_all;
use minikv_base::ids::DriveId;
use minikv_base::types::KvError;
use minikv_cluster::group::Group;
use minikv_proto::entry::{self as wire, change_packs::Change};
use minikv_state::apply_result::Done;
use minikv_state::read::StoredPack;
use minikv_storage::drive::{DriveError, PackTrailer};

use super::copy_fragment::FragmentCopy;
use super::write::placement_of;
use super::{Packer, members_and_tolerance};
use crate::node::{change_packs, drive_failed};
use crate::plan::health;
use crate::plan::tasks::{SlotMoves, domains_of};
use crate::plan::topology::Topology;

impl Packer {
    /// Reads the trailer from any fragment that has an intact one.
    pub(super) async fn trailer_of(
        &self,
        pack: &StoredPack,
        topology: &Topology,
    ) -> Result<(PackTrailer, Bytes), KvError> {
        let mut files: Vec<_> = (0..pack.row.slots.len())
            .filter_map(|slot| pack.file(slot))
            .collect();
        files.sort_by_key(|(drive, _)| {
            !topology
                .drives
                .get(drive)
                .is_some_and(|drive| drive.is_online)
        });
        let mut error = DriveError::Damaged(format!("{} has no intact trailer", pack.id));
        for (drive, name) in files {
            match self.node.drives().read_trailer(drive, name).await {
                Ok((trailer, bytes)) if trailer.layout == pack.layout => {
                    return Ok((trailer, bytes));
                }
                Ok(_) => {}
                Err(failed) => error = failed,
            }
        }
        Err(drive_failed(error))
    }

    pub(super) async fn move_fragments(
        &self,
        group: &Group,
        topology: &Topology,
        pack: &StoredPack,
        moves: &SlotMoves,
    ) -> Result<(), KvError> {
        let (writing, drives) = (self.begin_writing(), self.node.drives());
        let change = |change| change_packs(group, pack.vshard, Some(pack.id), change);
        let trailer = if pack.is_appended() {
            Bytes::new()
        } else {
            self.trailer_of(pack, topology).await?.1
        };
        let placed = wire::PlaceFragments {
            nonce: writing.nonce,
            moves: moves
                .iter()
                .map(|(slot, drive)| wire::FragmentMove {
                    slot: *slot as u32,
                    to: Some(topology.domains(Some(*drive))),
                })
                .collect(),
            drives: domains_of(topology, pack),
            members: members_and_tolerance(group, topology)?.0,
        };
        let Done::Stage(entry) = change(Change::Place(placed)).await? else {
            return Err(KvError::Unavailable(
                "placing fragments returned no entry".to_owned(),
            ));
        };
        let placed =
            |(slot, drive): &(usize, DriveId)| (*slot, placement_of(entry, *drive, writing.nonce));
        let placed: Vec<_> = moves.iter().map(placed).collect();
        // A pack with no spare fragment does not pause for clients.
        let has_margin = health::margin(topology, pack).is_some_and(|margin| margin > 0);
        let copied = async {
            self.node.sync_log().await?;
            let copies = placed.iter().map(|(slot, placement)| async {
                let copy = FragmentCopy {
                    drives,
                    pace: &self.pace,
                    topology,
                    pack,
                    to: pack.file_at(*slot, placement),
                    clients: has_margin.then_some(&group.replica.store.repair_budget),
                };
                let crc64 = copy.run(&trailer).await?;
                Ok::<_, KvError>(wire::SlotPlacement {
                    slot: *slot as u32,
                    placement: Some(*placement),
                    crc64,
                })
            });
            let acks = try_join_all(copies).await?;
            change(Change::Done(wire::FragmentsDone { acks })).await
        };
        if let Err(error) = copied.await {
            // If this fails too, the next round of maintenance abandons the placements.
            if change(Change::AbandonPending(writing.nonce)).await.is_ok() {
                let files = placed
                    .iter()
                    .map(|(slot, placement)| pack.file_at(*slot, placement));
                drives.suggest_check(files.collect()).await;
            }
            return Err(error);
        }
        self.counters
            .rebuilt
            .fetch_add(pack.file_len() * moves.len() as u64, Ordering::Relaxed);
        self.node
            .note_replaced(group, pack, moves.iter().map(|(slot, _)| *slot));
        let old = moves.iter().filter_map(|(slot, _)| pack.file(*slot));
        let is_online = |(drive, _): &(DriveId, _)| {
            topology
                .drives
                .get(drive)
                .is_some_and(|drive| drive.is_online)
        };
        drives.suggest_check(old.filter(is_online).collect()).await;
        Ok(())
    }
}
