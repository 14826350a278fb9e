//! How much of each drive's free space each kind of work may use.
//!
//! ```text
//!   full | data directory | working space | share of a rebuild | headroom | empty
//!        ^ Reclaiming             ^ Rebuilding                 ^ Packing, ^ Growing
//!            ^ Relieving                                         Tidying
//! ```
//! Always true:
//! * work that can wait stops before new data does, so it never fills the store;
//! * loose data counts as free space for its own packing;
//! * drives on one file system or pool share its free space.
//!
//! Elsewhere: the limit that a drive enforces itself, because reports are never quite current
//! (`data_dir`).

use std::collections::{BTreeMap, BTreeSet};

use minikv_base::ids::{DriveId, NodeId};
use minikv_proto::control::DataDirSpace;
use minikv_proto::row::DriveState;
use minikv_state::packs::tolerance::Tolerance;
use minikv_state::read::StoredPack;
use minikv_storage::erasure::Scheme;

use super::garbage;
use super::health::{drive_of, must_move};
use super::placement::{self, Purpose};
use super::scheme;
use super::tasks::{self, SlotMoves};
use super::topology::{DriveInfo, Topology};

/// Drains and conversions leave this fraction of a drive to new data.
const HEADROOM_DIVISOR: u64 = 16;

/// From the most to the least entitled.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum SpaceUse {
    /// Replaces garbage or a damaged file, and so returns the space that it takes.
    Reclaiming,
    /// Converts to a scheme that takes less from the drives in use. It must be able to undo a rebuild
    /// that has filled them.
    Relieving,
    /// Restores redundancy.
    Rebuilding,
    /// Moves small objects to the drives. On a drive that holds their data directory, it returns more
    /// than it takes. On the others, it is like `Packing`.
    PackingSmall,
    /// Moves loose data to the drives.
    Packing,
    /// Rebalances, merges, converts to a scheme with about the same overhead, or appends a new run.
    Tidying,
    /// Drains, or converts to a scheme with more overhead.
    Growing,
}

/// A pack that needs drives.
#[derive(Clone, Debug)]
pub(crate) struct PackRequest {
    len: u64,
    /// Whether a narrower scheme is better than waiting.
    may_narrow: bool,
    /// Whether that holds even if it takes more space than it frees.
    may_grow: bool,
    /// The most fragments of any pack that it replaces.
    old_width: Option<usize>,
    /// The drives of those packs.
    old_drives: BTreeSet<DriveId>,
    /// The scheme of the packs that it replaces, if a rewrite with that scheme is of any use.
    may_keep: Option<Scheme>,
    /// The bytes that it frees on drives that stay.
    replaces: u64,
    /// What it counts as if it takes at most those bytes, and otherwise.
    uses: (SpaceUse, SpaceUse),
}

impl PackRequest {
    /// `is_urgent`: a data directory is filling up.
    pub(crate) fn for_loose(len: u64, is_urgent: bool) -> PackRequest {
        PackRequest {
            len,
            may_narrow: is_urgent,
            may_grow: true,
            old_width: None,
            old_drives: BTreeSet::new(),
            may_keep: None,
            replaces: 0,
            uses: (SpaceUse::Packing, SpaceUse::Packing),
        }
    }

    /// `is_urgent`: a data directory is filling up.
    pub(crate) fn for_small(len: u64, is_urgent: bool) -> PackRequest {
        PackRequest {
            uses: (SpaceUse::PackingSmall, SpaceUse::PackingSmall),
            ..PackRequest::for_loose(len, is_urgent)
        }
    }

    /// A run that finds no space goes to the log, so this leaves as much free as work that can wait.
    pub(crate) fn for_append(len: u64) -> PackRequest {
        PackRequest {
            uses: (SpaceUse::Tidying, SpaceUse::Tidying),
            ..PackRequest::for_loose(len, false)
        }
    }

    /// The readable runs of a pack that cannot be rebuilt. Its files stay, so this frees nothing.
    pub(crate) fn for_salvage(len: u64) -> PackRequest {
        PackRequest {
            uses: (SpaceUse::Rebuilding, SpaceUse::Rebuilding),
            ..PackRequest::for_loose(len, true)
        }
    }

    pub(crate) fn for_repack(topology: &Topology, packs: &[StoredPack]) -> PackRequest {
        let staying_bytes = |pack: &StoredPack| {
            let slots = (0..pack.row.slots.len()).filter(|slot| !must_move(topology, pack, *slot));
            slots.count() as u64 * pack.file_len()
        };
        let repairs = packs.iter().filter_map(|pack| repair_use(topology, pack));
        let if_larger = repairs.fold(SpaceUse::Growing, SpaceUse::min);
        let if_larger = if_larger.max(SpaceUse::Rebuilding);
        let has_garbage = packs.iter().any(garbage::has_garbage);
        let if_smaller = if has_garbage {
            SpaceUse::Reclaiming
        } else {
            if_larger.min(SpaceUse::Tidying)
        };
        let schemes = packs.iter().map(|pack| pack.layout.scheme);
        let safest = schemes.max_by_key(|scheme| scheme.parity());
        PackRequest {
            len: packs.iter().map(StoredPack::attached_bytes).sum(),
            may_narrow: tasks::repack_purpose(topology, packs) == Purpose::Maintenance,
            may_grow: packs.iter().any(|pack| tasks::is_hurt(topology, pack)),
            old_width: packs.iter().map(|pack| pack.layout.scheme.width()).max(),
            old_drives: packs
                .iter()
                .flat_map(StoredPack::live_files)
                .map(|(drive, _)| drive)
                .collect(),
            may_keep: safest.filter(|_| has_garbage),
            replaces: packs.iter().map(staying_bytes).sum(),
            uses: (if_smaller, if_larger),
        }
    }

    fn size(&self, scheme: Scheme) -> u64 {
        self.len / scheme.data() as u64 * scheme.width() as u64
    }

    fn space_use(&self, scheme: Scheme) -> SpaceUse {
        let size = self.size(scheme);
        let space_use = if size <= self.replaces {
            self.uses.0
        } else {
            self.uses.1
        };
        let is_wider = self.old_width.is_some_and(|old| scheme.width() > old);
        if relieves(self.replaces, size, is_wider) {
            space_use.min(SpaceUse::Relieving)
        } else {
            space_use
        }
    }
}

/// Whether a rewrite takes clearly fewer bytes, or spreads about as many over more drives.
pub(super) fn relieves(before: u64, after: u64, is_wider: bool) -> bool {
    let margin = before / 16;
    after < before - margin || (is_wider && after <= before + margin)
}

/// What moving a pack's fragments counts as, if any must move.
fn repair_use(topology: &Topology, pack: &StoredPack) -> Option<SpaceUse> {
    let slots = (0..pack.row.slots.len()).filter(|slot| must_move(topology, pack, *slot));
    let uses = slots.map(|slot| match drive_of(topology, pack, slot) {
        Some(drive) if drive.state == DriveState::Active => SpaceUse::Reclaiming,
        Some(drive) if drive.is_online && !pack.row.slots[slot].damaged => SpaceUse::Growing,
        _ => SpaceUse::Rebuilding,
    });
    uses.min()
}

/// The length of each fragment of a pack, with an allowance for checksums and the trailer.
pub(super) fn fragment_len(len: u64, scheme: Scheme) -> u64 {
    let data = len.div_ceil(scheme.data() as u64);
    data + data / 128 + 4096
}

/// The drives, and the data directories that share file systems with them.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct DriveSpace {
    pub topology: Topology,
    pub data_dirs: BTreeMap<NodeId, DataDirSpace>,
}

impl DriveSpace {
    /// Equal for drives that share their free space. Those on one disk do, unless their node reports
    /// separate pools.
    pub(crate) fn pool_of(&self, drive: &DriveInfo) -> (u64, u64) {
        let reported = self.data_dirs.get(&NodeId(drive.node));
        let pool = reported.and_then(|dir| dir.pools.get(&drive.id.0));
        (drive.node, pool.copied().unwrap_or(drive.device))
    }

    /// The drives, each with only the free space that this work may use.
    pub(crate) fn available(&self, space_use: SpaceUse) -> Topology {
        let mut per_pool: BTreeMap<(u64, u64), u64> = BTreeMap::new();
        for drive in self.topology.working() {
            *per_pool.entry(self.pool_of(drive)).or_default() += 1;
        }
        let rebuild_share = placement::rebuild_shares(&self.topology);
        let mut available = self.topology.clone();
        for drive in available.drives.values_mut() {
            let sharing = *per_pool.get(&self.pool_of(drive)).unwrap_or(&1);
            let data_dir = self.data_dirs.get(&NodeId(drive.node));
            // In a pool, `free` may be what the drive's own quota leaves, and is divided all the same. A
            // whole share of a rebuild would then stop packing when the drives are half full.
            let is_pooled = data_dir.is_some_and(|dir| dir.pools.contains_key(&drive.id.0));
            let for_rebuild = rebuild_share(drive) / if is_pooled { sharing } else { 1 };
            let snapshots = data_dir.and_then(|dir| dir.snapshots.as_ref());
            let snapshots = snapshots.filter(|state| state.drives.contains_key(&drive.id.0));
            let for_snapshots = snapshots.map_or(0, |state| state.reserved);
            let data_dir = data_dir.filter(|dir| dir.drives.contains(&drive.id.0));
            let [reserved, min_free, loose] = data_dir
                .map_or([0; 3], |dir| [dir.reserved, dir.min_free, dir.loose_bytes])
                .map(|bytes| bytes / sharing);
            drive.free /= sharing;
            let working = placement::working_space(drive);
            let for_new_data = reserved + for_snapshots + working + for_rebuild;
            let headroom = drive.free.saturating_add(drive.fragment_bytes) / HEADROOM_DIVISOR;
            let kept = match space_use {
                SpaceUse::Reclaiming => 0,
                SpaceUse::Relieving => (working / 4).saturating_sub(loose),
                SpaceUse::Rebuilding => reserved + working / 2,
                SpaceUse::PackingSmall if data_dir.is_some_and(|dir| dir.crowded) => 0,
                SpaceUse::PackingSmall | SpaceUse::Packing => for_new_data.saturating_sub(loose),
                SpaceUse::Tidying => for_new_data,
                SpaceUse::Growing => for_new_data + headroom,
            };
            let kept: u64 = minikv_base::planted!("no-space-reserved", 0, kept);
            drive.free = drive.free.saturating_sub(kept.max(min_free));
        }
        available
    }

    /// A conversion borrows a data directory's reserve only on the drives that it relieves. On the
    /// others, uploads would wait for space that never returns.
    fn available_to(&self, request: &PackRequest, scheme: Scheme) -> Topology {
        let space_use = request.space_use(scheme);
        let mut available = self.available(space_use);
        if space_use == SpaceUse::Relieving {
            let mut others = self.available(SpaceUse::Rebuilding).drives;
            others.retain(|id, drive| {
                let data_dir = self.data_dirs.get(&NodeId(drive.node));
                !request.old_drives.contains(id)
                    && data_dir.is_some_and(|dir| dir.drives.contains(&id.0))
            });
            available.drives.extend(others);
        }
        available
    }

    /// The scheme and the drives of a new pack. `None` if it has to wait.
    pub(crate) fn place(
        &self,
        request: &PackRequest,
        needed: Tolerance,
        seed: u64,
    ) -> Option<(Scheme, Vec<DriveId>)> {
        let topology = &self.topology;
        let place = |scheme| {
            let available = self.available_to(request, scheme);
            let len = fragment_len(request.len, scheme);
            let candidates = placement::candidates(&available, len, Purpose::Maintenance);
            let drives = placement::place(&candidates, scheme, needed, seed)?;
            Some((scheme, drives.iter().map(|drive| drive.id).collect()))
        };
        scheme::target(topology).and_then(place).or_else(|| {
            let widest = scheme::fallback(topology, &topology.working());
            let widest = widest.filter(|_| request.may_narrow).into_iter();
            let narrower = widest
                .flat_map(scheme::and_narrower)
                .filter(|scheme| request.may_grow || request.size(*scheme) <= request.replaces);
            narrower.chain(request.may_keep).find_map(place)
        })
    }

    /// Whether this much loose data can be packed now.
    pub(crate) fn can_pack(&self, len: u64, is_urgent: bool) -> bool {
        let request = PackRequest::for_loose(len, is_urgent);
        self.place(&request, self.topology.needed, 0).is_some()
    }

    /// Whether it can be packed with the target scheme once each data directory has freed these bytes.
    pub(crate) fn can_pack_after_freeing(&self, len: u64, freed: u64) -> bool {
        let mut later = self.clone();
        for id in self.data_dirs.values().flat_map(|dir| &dir.drives) {
            if let Some(drive) = later.topology.drives.get_mut(&DriveId(*id)) {
                drive.free = drive.free.saturating_add(freed);
            }
        }
        later.can_pack(len, false)
    }

    /// Whether this many bytes of small objects can be packed now.
    pub(crate) fn can_pack_small(&self, len: u64, is_urgent: bool) -> bool {
        let request = PackRequest::for_small(len, is_urgent);
        self.place(&request, self.topology.needed, 0).is_some()
    }

    /// Whether these packs can be rewritten as one now.
    pub(crate) fn can_repack(&self, packs: &[StoredPack], needed: Tolerance) -> bool {
        let request = PackRequest::for_repack(&self.topology, packs);
        scheme::writable(&self.topology).is_some() && self.place(&request, needed, 0).is_some()
    }

    /// The moves that repair a pack, as far as they have space and enough fragments to read from.
    pub(crate) fn repair_moves(
        &self,
        pack: &StoredPack,
        needed: Tolerance,
        seed: u64,
    ) -> SlotMoves {
        let topology = &self.topology;
        // Without a fragment that must move, the repair spreads the pack over more nodes.
        let space_use = repair_use(topology, pack).unwrap_or(SpaceUse::Rebuilding);
        let moves = tasks::repair_moves(&self.available(space_use), pack, needed, seed);
        // A damaged file may still have the blocks that are needed.
        let is_online =
            |slot: &usize| drive_of(topology, pack, *slot).is_some_and(|drive| drive.is_online);
        let sources = (0..pack.row.slots.len()).filter(is_online).count();
        let is_copy = moves.iter().all(|(slot, _)| is_online(slot));
        if is_copy || sources >= pack.layout.scheme.data() {
            moves
        } else {
            SlotMoves::new()
        }
    }
}
