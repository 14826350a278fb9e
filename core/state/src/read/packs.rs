//! Reads of the rows about drives and packs, and the verdict on a fragment file.

use std::ops::Range;

use bytes::Bytes;
use minikv_base::ids::{DriveId, PackId, StageId, VShard};
use minikv_base::types::content::{ChunkRun, Malformed};
use minikv_proto::packs::Placer;
use minikv_proto::row;
use minikv_storage::drive::{AppendedRun, FragmentName, FragmentRange, PackLayout};
use minikv_storage::engine::skip_scan::SkipScan;
use minikv_storage::engine::{EngineError, View};

use super::{committed_blocks, row, rows, sound};
use crate::keys;
use crate::write_set::{damaged, decode};

/// The drive settings. Their revision is 0 if the cluster has never had a drive.
pub fn drive_settings(view: &dyn View) -> Result<row::DriveSettings, EngineError> {
    Ok(row(view, &keys::drive_settings())?.unwrap_or_default())
}

/// All drives, including removed ones.
pub fn drives(view: &dyn View) -> Result<Vec<row::Drive>, EngineError> {
    rows(view, keys::drives(), |_, drive| Some(drive)).collect()
}

/// `None` if the shard has not started packing.
pub fn packing(view: &dyn View, vshard: VShard) -> Result<Option<row::Packing>, EngineError> {
    row(view, &keys::packing(vshard))
}

/// Like `packing`, and whether the shard may have packs. Their rows follow the `packing` row, so one scan finds both.
pub fn packing_summary(
    view: &dyn View,
    vshard: VShard,
) -> Result<(Option<row::Packing>, bool), EngineError> {
    let (key, packs) = (keys::packing(vshard), keys::packs(vshard));
    let mut found = SkipScan::new(view, &key, &packs.to);
    match found.next().transpose()? {
        Some((first, row)) if first == key => {
            found.skip_to(&packs.from);
            Ok((
                Some(decode(&key, row)?),
                found.next().transpose()?.is_some(),
            ))
        }
        other => Ok((None, other.is_some())),
    }
}

/// The runs that wait to be packed, oldest first.
pub fn loose_runs(
    view: &dyn View,
    vshard: VShard,
) -> impl Iterator<Item = Result<ChunkRun, EngineError>> + '_ {
    rows(view, keys::loose_runs(vshard), |_, run| {
        ChunkRun::of_row(&run).ok()
    })
}

pub fn is_loose(view: &dyn View, run: &ChunkRun) -> Result<bool, EngineError> {
    Ok(view.get(&keys::loose(run.vshard, run.stage))?.is_some())
}

/// Whether the run is in a pack, so that no member needs its frames.
pub fn is_packed(view: &dyn View, run: &ChunkRun) -> Result<bool, EngineError> {
    Ok(view.get(&keys::extent(run.vshard, run.stage))?.is_some())
}

/// Where a packed run is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RunExtent {
    pub run: ChunkRun,
    pub pack: PackId,
    pub offset: u64,
}

fn extent_of_row(extent: row::Extent) -> Result<RunExtent, Malformed> {
    Ok(RunExtent {
        run: ChunkRun::of_row(&extent.run.ok_or(Malformed("no run"))?)?,
        pack: PackId::of_row(extent.pack.as_ref())?,
        offset: extent.offset,
    })
}

pub fn extent(
    view: &dyn View,
    vshard: VShard,
    stage: StageId,
) -> Result<Option<RunExtent>, EngineError> {
    let key = keys::extent(vshard, stage);
    let found = row(view, &key)?;
    found
        .map(|extent| sound(&key, extent_of_row(extent)))
        .transpose()
}

pub fn extents(
    view: &dyn View,
    vshard: VShard,
) -> impl Iterator<Item = Result<RunExtent, EngineError>> + '_ {
    rows(view, keys::extents(vshard), |_, extent| {
        extent_of_row(extent).ok()
    })
}

/// A pack's row. A pack is a container for object data of one shard, stored as erasure-coded fragments. The row has
/// one slot for each fragment of its scheme. For three objects that were packed together with the scheme 4+2:
///
/// ```text
///   pack, 4 MiB     | a: 2 MiB | b: 1 MiB | c: 1 MiB |     extents: a at 0, b at 2 MiB, c at 3 MiB
///   slots 0 to 3    data fragments of about 1 MiB each
///   slots 4 and 5   parity fragments of the same length
/// ```
///
/// Each fragment is a file on a drive, and any four of the six suffice to read the pack. When `b` is deleted and
/// released, its extent is removed and `row.live` falls to 3 MiB, but the files do not shrink. The space is freed when
/// the pack is dropped, after `a` and `c` have been deleted too or repacked.
#[derive(Clone, PartialEq, Debug)]
pub struct StoredPack {
    pub vshard: VShard,
    pub id: PackId,
    pub layout: PackLayout,
    pub row: row::Pack,
}

impl StoredPack {
    pub fn of_row(vshard: VShard, id: PackId, row: row::Pack) -> Result<StoredPack, Malformed> {
        let layout = PackLayout::of_row(row.layout.as_ref())?;
        if row.slots.len() != layout.scheme.width() {
            return Err(Malformed("slots of a pack"));
        }
        Ok(StoredPack {
            vshard,
            id,
            layout,
            row,
        })
    }

    /// The drive and name of a slot's current file.
    pub fn file(&self, slot: usize) -> Option<(DriveId, FragmentName)> {
        let placement = self.row.slots.get(slot)?.current?;
        Some(self.file_at(slot, &placement))
    }

    pub fn file_at(
        &self,
        slot: usize,
        placement: &row::FragmentPlacement,
    ) -> (DriveId, FragmentName) {
        let name = FragmentName::new(self.vshard, self.id, slot, placement);
        (DriveId(placement.drive), name)
    }

    /// The current and the pending files.
    pub fn live_files(&self) -> impl Iterator<Item = (DriveId, FragmentName)> + '_ {
        let slots = self.row.slots.iter().enumerate();
        slots.flat_map(move |(at, slot)| {
            let placements = slot.current.iter().chain(&slot.pending);
            placements.map(move |placement| self.file_at(at, placement))
        })
    }

    /// Whether its runs were appended one at a time. Its files then have no trailer, and may be longer
    /// than `file_len`.
    pub fn is_appended(&self) -> bool {
        self.row.sealed && self.row.trailer_len == 0
    }

    /// Whether a slot's file is a copy, which has only the blocks that were committed.
    pub fn has_moved(&self, slot: usize) -> bool {
        let opened = (self.id.0.incarnation, self.id.0.index);
        self.file(slot)
            .is_none_or(|(_, name)| (name.incarnation, name.index) != opened)
    }

    /// The blocks of each file that entries have committed.
    pub fn committed_blocks(&self) -> u64 {
        committed_blocks(&self.row, &self.layout)
    }

    /// The length of each fragment file.
    pub fn file_len(&self) -> u64 {
        self.layout.body_len() + u64::from(self.row.trailer_len)
    }

    /// Bytes of the runs whose extent is in this pack.
    pub fn attached_bytes(&self) -> u64 {
        self.row.live.saturating_sub(self.row.moved)
    }
}

pub fn pack(
    view: &dyn View,
    vshard: VShard,
    id: PackId,
) -> Result<Option<StoredPack>, EngineError> {
    let key = keys::pack(vshard, id);
    let found = row(view, &key)?;
    found
        .map(|row| sound(&key, StoredPack::of_row(vshard, id, row)))
        .transpose()
}

pub fn packs(
    view: &dyn View,
    vshard: VShard,
) -> impl Iterator<Item = Result<StoredPack, EngineError>> + '_ {
    rows(view, keys::packs(vshard), move |key: &Bytes, row| {
        StoredPack::of_row(vshard, keys::parse_pack(key)?, row).ok()
    })
}

/// A packed run and its pack.
#[derive(Clone, PartialEq, Debug)]
pub struct PackedRun {
    pub extent: RunExtent,
    pub pack: StoredPack,
}

impl PackedRun {
    fn appended(&self) -> Option<AppendedRun> {
        let RunExtent { run, offset, .. } = &self.extent;
        let locate = || AppendedRun::at_offset(&self.pack.layout, *offset, run.len);
        self.pack.is_appended().then(locate)
    }

    /// Whether the pack is long enough to hold the run.
    pub fn fits(&self) -> bool {
        let len = self.appended().map(|run| run.layout.len);
        let len = len.unwrap_or(self.extent.run.len);
        self.extent.offset.saturating_add(len) <= self.pack.layout.len
    }

    /// The reads that make up these bytes of the run, in order.
    pub fn locate(&self, range: Range<u64>) -> impl Iterator<Item = FragmentRange> + Send + use<> {
        let (appended, offset) = (self.appended(), self.extent.offset);
        let in_pack = offset + range.start..offset + range.end;
        let whole = appended.is_none().then(|| self.pack.layout.locate(in_pack));
        let appended = appended.map(|run| run.locate(range));
        let whole = whole.into_iter().flatten();
        whole.chain(appended.into_iter().flatten())
    }
}

/// `None` if the run is not packed.
pub fn packed_run(
    view: &dyn View,
    vshard: VShard,
    stage: StageId,
) -> Result<Option<PackedRun>, EngineError> {
    let Some(extent) = extent(view, vshard, stage)? else {
        return Ok(None);
    };
    let missing = || {
        damaged(
            &keys::pack(vshard, extent.pack),
            "a referenced pack is missing",
        )
    };
    let pack = pack(view, vshard, extent.pack)?.ok_or_else(missing)?;
    Ok(Some(PackedRun { extent, pack }))
}

/// The files of a shard that a drive should hold, each with its length.
pub fn fragments_on(
    view: &dyn View,
    vshard: VShard,
    drive: DriveId,
) -> impl Iterator<Item = Result<(FragmentName, u64), EngineError>> + '_ {
    rows(
        view,
        keys::fragments_on(vshard, drive),
        move |key, fragment: row::Fragment| {
            let (pack, slot) = keys::parse_fragment(key)?;
            let name = FragmentName::new(vshard, pack, slot.into(), &fragment.placement?);
            Some((name, fragment.file_len))
        },
    )
}

/// The previous location of a run that was attached to a pack.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SupersededRun {
    /// The entry that attached it, and its position in that entry.
    pub index: u64,
    pub ordinal: u32,
    pub run: ChunkRun,
    /// `None`: its frames in the data directories.
    pub pack: Option<PackId>,
}

/// The superseded locations, oldest first, starting with those of the entry at `index`.
pub fn superseded(
    view: &dyn View,
    index: u64,
) -> impl Iterator<Item = Result<SupersededRun, EngineError>> + '_ {
    rows(
        view,
        keys::superseded_from(index),
        |key, old: row::Superseded| {
            let (index, ordinal) = keys::parse_superseded(key)?;
            let pack = old.pack.as_ref().map(|pack| PackId::of_row(Some(pack)));
            Some(SupersededRun {
                index,
                ordinal,
                run: ChunkRun::of_row(&old.run?).ok()?,
                pack: pack.transpose().ok()?,
            })
        },
    )
}

/// What the owning group says about a fragment file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FileVerdict {
    /// It is the current file of a sealed pack's slot.
    Current {
        /// The row says already that it must be rebuilt.
        damaged: bool,
    },
    /// It is being written, or belongs on another drive and may be the only copy.
    Pending,
    /// No row refers to it, but the entries that did may have been lost, or the group does not own
    /// the shard.
    Orphan,
    /// No row refers to it, and none ever will.
    Garbage,
}

/// The verdict on a file that existed before this view was taken. The view must be linearizable, so
/// that it includes the entry that placed the file.
pub fn file_verdict(
    view: &dyn View,
    drive: DriveId,
    name: &FragmentName,
) -> Result<FileVerdict, EngineError> {
    if let Some(pack) = pack(view, name.vshard, name.pack)? {
        let slot = usize::from(name.slot);
        if pack.row.sealed && pack.file(slot) == Some((drive, *name)) {
            return Ok(FileVerdict::Current {
                damaged: pack.row.slots[slot].damaged,
            });
        }
        let is_pending = pack.live_files().any(|(_, live)| live == *name);
        if is_pending {
            return Ok(FileVerdict::Pending);
        }
    }
    unreferenced_verdict(view, name)
}

/// The verdict on bytes of a file that no row refers to.
pub(super) fn unreferenced_verdict(
    view: &dyn View,
    name: &FragmentName,
) -> Result<FileVerdict, EngineError> {
    // The absence of a row proves nothing in a group that does not have the shard's rows.
    let is_owned = super::vshard(view, name.vshard)?.is_some_and(|shard| !shard.frozen);
    let Some(group) = row::<row::Group>(view, &keys::the_group())?.filter(|_| is_owned) else {
        return Ok(FileVerdict::Orphan);
    };
    let is_judged = if name.incarnation == group.incarnation {
        !is_of_lost_entry(view, name)?
    } else {
        name.incarnation < group.incarnation && group.purged == group.incarnation
    };
    if is_judged {
        Ok(FileVerdict::Garbage)
    } else {
        Ok(FileVerdict::Orphan)
    }
}

/// Whether the group has had a recovery or rollback, and still keeps the files from before it.
pub fn awaits_purge(view: &dyn View) -> Result<bool, EngineError> {
    let group = row::<row::Group>(view, &keys::the_group())?;
    Ok(group.is_some_and(|group| group.incarnation > group.purged.max(1)))
}

/// Whether the group records which process placed each fragment.
pub fn records_placers(view: &dyn View) -> Result<bool, EngineError> {
    Ok(view.get(&keys::placers_since())?.is_some())
}

/// Whether the `placer` rows prove that no entry of the group's history placed this file. The view
/// must be linearizable.
pub fn is_of_lost_entry(view: &dyn View, name: &FragmentName) -> Result<bool, EngineError> {
    let position = |key| {
        let found = row::<Placer>(view, &key);
        found.map(|found| found.map(|entry| (entry.incarnation, entry.index)))
    };
    let (since, last) = (
        position(keys::placers_since()),
        position(keys::placer(name.nonce)),
    );
    let placed = (name.incarnation, name.index);
    Ok(since?.is_some_and(|since| since <= placed) && last? < Some(placed))
}
