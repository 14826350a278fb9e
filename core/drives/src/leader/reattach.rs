//! Restores rows from fragment files, after a recovery has discarded entries.
//!
//! The rows then describe an earlier time. A run may have been packed or repacked since, or a
//! fragment moved, and the bytes at the old location deleted. The newer files are kept as orphans, and
//! their trailers say which runs they hold.
//!
//! Always true:
//! * a run or a slot is changed only if its files are missing, or their drives are lost or removed;
//! * orphans are deleted only after an operator has asked for it, and this has run with every drive
//!   online.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::try_join_all;
use minikv_base::env::task;
use minikv_base::ids::{DriveId, PackId, VShard};
use minikv_base::types::KvError;
use minikv_base::types::content::payload_of_row;
use minikv_cluster::group::Group;
use minikv_cluster::pack::FragmentError;
use minikv_proto::entry::{self as wire, change_packs::Change};
use minikv_proto::packs::InlineRun;
use minikv_proto::row::{self, DriveState};
use minikv_state::entry::{Body, crc64};
use minikv_state::packs::MAX_ATTACHED;
use minikv_state::read::{self, FileVerdict, InlineRow, StoredPack};
use minikv_storage::drive::{DriveError, FragmentName, PackTrailer};
use minikv_storage::engine::{EngineError, unreadable};
use minikv_storage::log::LogItem;

use super::backfill::unfinished_shards;
use super::maintain::MaintenanceHistory;
use super::small_objects::{attach_inline, inline_run};
use super::{FRESH, Packer, RECENT};
use crate::node::{change_packs, commit, drive_failed};
use crate::plan::topology::Topology;

/// The files of one shard on the drives that are online.
struct ShardListing {
    /// The drives whose files may return.
    offline: BTreeSet<DriveId>,
    files: BTreeSet<(DriveId, FragmentName)>,
}

impl ShardListing {
    /// Whether a slot's file is known not to exist, or its drive was given up.
    fn lacks(&self, pack: &StoredPack, slot: usize) -> bool {
        pack.file(slot)
            .is_none_or(|file| !self.offline.contains(&file.0) && !self.files.contains(&file))
    }

    /// How many of a pack's files were found.
    fn count(&self, pack: &StoredPack) -> usize {
        let files = (0..pack.row.slots.len()).filter_map(|slot| pack.file(slot));
        files.filter(|file| self.files.contains(file)).count()
    }
}

/// The drives that are offline, but neither lost nor removed.
fn may_return(topology: &Topology) -> BTreeSet<DriveId> {
    let drives = topology.drives.values().filter(|drive| {
        !drive.is_online && matches!(drive.state, DriveState::Active | DriveState::Draining)
    });
    drives.map(|drive| drive.id).collect()
}

/// What a complete reattachment has seen. With the same basis, another one would find nothing: files
/// that have become orphans since then are those that the rows gave up.
#[derive(PartialEq)]
pub(super) struct ReattachBasis {
    incarnation: Option<u32>,
    online: BTreeSet<DriveId>,
    offline: BTreeSet<DriveId>,
}

impl ReattachBasis {
    fn new(group: &Group, topology: &Topology) -> Result<ReattachBasis, KvError> {
        let online = topology.drives.values().filter(|drive| drive.is_online);
        Ok(ReattachBasis {
            incarnation: read::incarnation(&*group.replica.view()).map_err(unreadable)?,
            online: online.map(|drive| drive.id).collect(),
            offline: may_return(topology),
        })
    }
}

impl Packer {
    /// Reattaches after a recovery, and if the drives report orphans and have changed.
    pub(super) async fn reattach_if_needed(
        &self,
        groups: &[Arc<Group>],
        history: &mut MaintenanceHistory,
    ) -> Result<(), KvError> {
        let reports = self.node.reports(RECENT).await;
        let mut drives = reports.values().flat_map(|report| &report.drives);
        let has_orphans = drives.any(|drive| drive.offline.is_empty() && drive.orphan_files > 0);
        let reattaching = &self.node.drives().reattaching;
        if !has_orphans && reattaching.read().is_empty() {
            return Ok(());
        }
        minikv_base::planted!("orphans-not-reattached" => return Ok(()));
        let topology = self.node.topology(FRESH).await?;
        for group in groups {
            let basis = ReattachBasis::new(group, &topology)?;
            if history.reattached.get(&group.id) != Some(&basis) {
                self.reattach(group, &topology).await?;
                history.reattached.insert(group.id, basis);
                reattaching.write().remove(&group.id);
            }
        }
        Ok(())
    }

    /// Like the next round of maintenance, but without any other work.
    pub(crate) async fn reattach_now(&self) -> Result<(), KvError> {
        let mut history = self.maintenance.lock().await;
        self.reattach_if_needed(&self.node.led_groups(), &mut history)
            .await
    }

    /// Gives up the orphans of the groups that this node leads, and returns those groups.
    pub(crate) async fn purge(&self) -> Result<Vec<u32>, KvError> {
        let _history = self.maintenance.lock().await;
        self.node.drives().reload_map().await?;
        let topology = self.node.topology(FRESH).await?;
        if topology
            .drives
            .values()
            .any(|drive| !drive.is_online && drive.state != DriveState::Removed)
        {
            let why =
                "a drive is offline and may hold data that is needed; reconnect or remove it first";
            return Err(KvError::Unavailable(why.to_owned()));
        }
        let mut purged = Vec::new();
        for group in self.node.led_groups() {
            let incarnation = read::incarnation(&*group.read().await?)
                .map_err(unreadable)?
                .unwrap_or(0);
            self.reattach(&group, &topology).await?;
            commit(
                &group,
                Body::PurgeFragments(wire::PurgeFragments { incarnation }),
            )
            .await?;
            purged.push(u32::from(group.id.0));
        }
        Ok(purged)
    }

    async fn reattach(&self, group: &Group, topology: &Topology) -> Result<(), KvError> {
        let view = group.read().await?;
        let (incarnation, owned) = (read::incarnation(&*view), read::vshards(&*view));
        if incarnation.map_err(unreadable)? <= Some(1) {
            return Ok(());
        }
        if !unfinished_shards(&*view).map_err(unreadable)?.is_empty() {
            return Err(KvError::Unavailable(format!(
                "{} is still queuing its data for packing",
                group.id
            )));
        }
        drop(view);
        for vshard in owned
            .map_err(unreadable)?
            .into_iter()
            .map(|owned| owned.vshard)
        {
            let online = topology.drives.values().filter(|drive| drive.is_online);
            let drives: BTreeSet<DriveId> = online.map(|drive| drive.id).collect();
            let lists = try_join_all(
                drives
                    .iter()
                    .map(|drive| self.node.drives().list(*drive, vshard)),
            );
            let lists = lists.await.map_err(drive_failed)?;
            let files = drives
                .iter()
                .zip(lists)
                .flat_map(|(drive, names)| names.into_iter().map(|name| (*drive, name)));
            let listing = ShardListing {
                files: files.collect(),
                offline: may_return(topology),
            };

            let view = group.read().await?;
            let mut orphans: BTreeMap<PackId, Vec<(DriveId, FragmentName)>> = BTreeMap::new();
            for (drive, name) in &listing.files {
                if read::file_verdict(&*view, *drive, name).map_err(unreadable)?
                    == FileVerdict::Orphan
                {
                    orphans.entry(name.pack).or_default().push((*drive, *name));
                }
            }
            // An earlier attempt may have adopted all files of a pack, and attached only some runs.
            for pack in read::packs(&*view, vshard) {
                let pack = pack.map_err(unreadable)?;
                if pack.row.sealed
                    && pack.attached_bytes() < pack.layout.len
                    && Some(pack.id.0.incarnation)
                        < read::incarnation(&*view).map_err(unreadable)?
                {
                    orphans.entry(pack.id).or_default();
                }
            }
            drop(view);
            // Slots first, because a pack with all its files needs no run to leave it.
            let mut packs = Vec::new();
            for (id, files) in orphans {
                packs.extend(
                    self.adopt_slots(group, vshard, id, &files, &listing)
                        .await?,
                );
            }
            if packs.is_empty() {
                continue;
            }
            let mut inline = lost_inline(group, vshard).await.map_err(unreadable)?;
            for (found, trailer) in packs.into_iter().rev() {
                self.attach_lost_runs(group, found, &trailer, &listing, &mut inline)
                    .await?;
            }
        }
        Ok(())
    }

    /// Describes a pack from its row and its orphans. If it has a row, fills its empty slots.
    async fn adopt_slots(
        &self,
        group: &Group,
        vshard: VShard,
        id: PackId,
        orphans: &[(DriveId, FragmentName)],
        listing: &ShardListing,
    ) -> Result<Option<(StoredPack, PackTrailer)>, KvError> {
        let known = read::pack(&*group.replica.view(), vshard, id).map_err(unreadable)?;
        let mut files: Vec<_> = orphans.to_vec();
        files.extend(
            known
                .iter()
                .flat_map(StoredPack::live_files)
                .filter(|file| listing.files.contains(file)),
        );
        files.sort_by_key(|(_, name)| (name.incarnation, name.index));
        let newest = |slot: usize| {
            let found = files
                .iter()
                .rfind(|(_, name)| usize::from(name.slot) == slot);
            found.map(|(drive, name)| name.placement(drive.0))
        };
        // A run is in such a pack from its claim on, so there are no runs to reattach. A file that was
        // moved later is at least as long as the row says.
        if let Some(known) = known.as_ref().filter(|known| known.is_appended()) {
            let mut found = known.clone();
            for (at, slot) in found.row.slots.iter_mut().enumerate() {
                slot.current = newest(at);
            }
            replace_missing_files(group, known, &found, orphans, listing).await?;
            return Ok(None);
        }
        let mut trailer = None;
        for (drive, name) in &files {
            match self.node.drives().read_trailer(*drive, *name).await {
                Err(DriveError::Damaged(_)) => continue,
                read => trailer = Some(read.map_err(drive_failed)?),
            }
            break;
        }
        let Some((trailer, bytes)) = trailer else {
            return Ok(None);
        };
        let slots = trailer.crc64.iter().enumerate();
        let slots = slots.map(|(slot, crc64)| row::Slot {
            current: newest(slot),
            crc64: *crc64,
            ..row::Slot::default()
        });
        let row = row::Pack {
            layout: Some(trailer.layout.to_row()),
            slots: slots.collect(),
            trailer_len: bytes.len() as u32,
            ..row::Pack::default()
        };
        let mut found = StoredPack {
            vshard,
            id,
            layout: trailer.layout,
            row,
        };
        if let Some(known) = known.filter(|known| known.row.sealed) {
            replace_missing_files(group, &known, &found, orphans, listing).await?;
            found.row.sealed = true;
        }
        Ok(Some((found, trailer)))
    }

    async fn attach_lost_runs(
        &self,
        group: &Group,
        found: StoredPack,
        trailer: &PackTrailer,
        listing: &ShardListing,
        lost_inline: &mut LostInline,
    ) -> Result<(), KvError> {
        if listing.count(&found) < found.layout.scheme.data() {
            return Ok(());
        }
        let runs = lost_runs(group, found.id, trailer, listing).map_err(unreadable)?;
        let change = |change| change_packs(group, found.vshard, Some(found.id), change);
        let inline = self.find_inline(&found, trailer, lost_inline).await?;
        if !(found.row.sealed || (runs.is_empty() && inline.is_empty())) {
            let adopt = wire::AdoptFragments {
                found: Some(found.row.clone()),
                replaces: Vec::new(),
            };
            change(Change::Adopt(adopt)).await?;
        }
        for runs in runs.chunks(MAX_ATTACHED) {
            change(Change::Attach(wire::Attach {
                runs: runs.to_vec(),
            }))
            .await?;
            tracing::info!(pack = %found.id, runs = runs.len(), "reattached data that a recovery had lost track of");
        }
        attach_inline(group, found.vshard, found.id, inline).await
    }

    /// Takes those of the `lost` contents that this pack holds.
    async fn find_inline(
        &self,
        pack: &StoredPack,
        trailer: &PackTrailer,
        lost: &mut LostInline,
    ) -> Result<Vec<InlineRun>, KvError> {
        let mut found = Vec::new();
        for (run, offset) in trailer.offsets() {
            let is_its_run = |row: &&InlineRow| {
                read::run_of_inline(pack.vshard, run.stage.incarnation, &row.content).as_ref()
                    == Ok(run)
            };
            let Some(row) = lost.get(&run.stage.index).filter(is_its_run) else {
                continue;
            };
            let mut bytes = Vec::new();
            for part in pack.layout.locate(offset..offset + run.len) {
                match self.node.drives().read_part(pack, part).await {
                    Err(FragmentError::Damaged(_)) => break,
                    read => bytes.extend_from_slice(&read.map_err(drive_failed)?),
                }
            }
            // Lost entries may have had the same index.
            if crc64(&bytes) == row.content.crc64 {
                found.push(inline_run(row, run, offset));
                lost.remove(&run.stage.index);
            }
        }
        Ok(found)
    }
}

/// Rows whose payloads this node lacks, by the index of those payloads.
type LostInline = BTreeMap<u64, InlineRow>;

/// Lost entries may have moved these contents to a pack. Reads all rows of the shard.
async fn lost_inline(group: &Group, vshard: VShard) -> Result<LostInline, EngineError> {
    let (view, store) = (group.replica.view(), group.replica.store.clone());
    task::blocking(move || {
        let mut lost = LostInline::new();
        for row in read::movable_inlines(&*view, vshard, 1) {
            let row = row?;
            if let Ok(payload) = payload_of_row(&row.content)
                && store.locations.get(&LogItem::Payload(payload))?.is_none()
            {
                lost.insert(payload.index, row);
            }
        }
        Ok(lost)
    })
    .await
}

/// Gives the slots of `known` that have lost their files the orphans in `found`.
async fn replace_missing_files(
    group: &Group,
    known: &StoredPack,
    found: &StoredPack,
    orphans: &[(DriveId, FragmentName)],
    listing: &ShardListing,
) -> Result<(), KvError> {
    let (mut adopted, mut replaces) = (found.row.clone(), Vec::new());
    for (at, slot) in adopted.slots.iter_mut().enumerate() {
        let is_orphan = found.file(at).is_some_and(|file| orphans.contains(&file));
        if is_orphan && listing.lacks(known, at) {
            replaces.push(wire::SlotPlacement {
                slot: at as u32,
                placement: known.row.slots[at].current,
                crc64: 0,
            });
        } else {
            slot.current = None;
        }
    }
    if !replaces.is_empty() {
        let adopt = wire::AdoptFragments {
            found: Some(adopted),
            replaces,
        };
        change_packs(group, known.vshard, Some(known.id), Change::Adopt(adopt)).await?;
    }
    Ok(())
}

/// The runs of a pack that are still referenced, but whose recorded location has lost its bytes.
fn lost_runs(
    group: &Group,
    pack: PackId,
    trailer: &PackTrailer,
    listing: &ShardListing,
) -> Result<Vec<wire::AttachRun>, EngineError> {
    let (view, mut lost) = (group.replica.view(), Vec::new());
    for (run, offset) in trailer.offsets() {
        let from = match read::packed_run(&*view, run.vshard, run.stage)? {
            Some(at) => {
                let scheme = at.pack.layout.scheme;
                let lacking = (0..scheme.width()).filter(|slot| listing.lacks(&at.pack, *slot));
                if at.pack.id == pack || lacking.count() <= scheme.parity() {
                    continue;
                }
                Some(at.pack.id.to_row())
            }
            None if read::is_loose(&*view, run)?
                && !group.replica.store.missing(run)?.is_empty() =>
            {
                None
            }
            None => continue,
        };
        let run = Some(run.to_row());
        lost.push(wire::AttachRun { run, offset, from });
    }
    Ok(lost)
}
