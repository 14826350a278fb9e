//! Decides what a group's packs need, from one scan of their rows.
//!
//! Always true:
//! * each list has a bounded length. What does not fit is found by the next scan;
//! * no move takes a pack below the tolerance that it needs, or lower than it already is;
//! * a leased pack is touched only to repair it, and an appendable one is not merged.

use std::collections::{BTreeMap, BTreeSet};

use minikv_base::ids::{DriveId, PackId};
use minikv_proto::entry::Domains;
use minikv_state::packs::tolerance::Tolerance;
use minikv_state::read::{self, AppendState, StoredPack};
use minikv_storage::drive::PackTrailer;
use minikv_storage::engine::{EngineError, View};
use minikv_storage::erasure::Scheme;

use super::garbage::{self, has_garbage};
use super::health::{drive_of, is_kept, margin, must_move};
use super::placement::{self, Purpose, Spread, hash, rank};
use super::topology::{DriveInfo, Topology};

const MAX_TASKS: usize = 256;
/// This many packs of similar size are merged into one.
const MERGED_AT_ONCE: usize = 16;

/// New drives for some slots of a pack.
pub(crate) type SlotMoves = Vec<(usize, DriveId)>;

pub(crate) struct TaskInputs<'a> {
    pub topology: &'a Topology,
    pub needed: Tolerance,
    /// Packs with another scheme are converted.
    pub convert_to: Option<Scheme>,
    pub pack_bytes: u64,
    /// Whether there is time to merge small packs.
    pub merges: bool,
    pub seed: u64,
}

#[derive(Default, Debug)]
pub(crate) struct PackTasks {
    /// Packs without live bytes. They are dropped unless they are being written.
    pub empty: Vec<StoredPack>,
    /// Packs with unfinished writes: pending placements, which are abandoned unless they are being
    /// written, or a run whose lease has ended without a claim. Also appendable packs to close.
    pub pending: Vec<StoredPack>,
    /// Packs with fragments to rebuild or move, those with the fewest fragments first.
    pub repairs: Vec<StoredPack>,
    /// Packs of one shard to rewrite as one, the most urgent first.
    pub repacks: Vec<Vec<StoredPack>>,
    pub rebalance: Vec<(StoredPack, SlotMoves)>,
}

impl PackTasks {
    pub fn is_empty(&self) -> bool {
        let lens = [
            self.empty.len(),
            self.pending.len(),
            self.repairs.len(),
            self.repacks.len(),
            self.rebalance.len(),
        ];
        lens == [0; 5]
    }
}

/// Keeps the `MAX_TASKS` items with the lowest keys.
struct Lowest<T>(BTreeMap<(u64, u64), T>);

impl<T> Lowest<T> {
    fn insert(&mut self, key: (u64, u64), item: impl FnOnce() -> T) {
        if self.0.len() < MAX_TASKS || self.0.last_key_value().is_some_and(|(last, _)| key < *last)
        {
            self.0.insert(key, item());
        }
        if self.0.len() > MAX_TASKS {
            self.0.pop_last();
        }
    }
}

pub fn domains_of(topology: &Topology, pack: &StoredPack) -> Vec<Domains> {
    let drives = (0..pack.row.slots.len()).map(|slot| pack.file(slot).map(|(drive, _)| drive));
    drives.map(|drive| topology.domains(drive)).collect()
}

/// Whether two packs like this one fit into one trailer. Each run takes over 16 bytes there.
fn has_few_runs(pack: &StoredPack) -> bool {
    pack.row.trailer_len as usize / 16 <= PackTrailer::MAX_RUNS / 2
}

/// A group's tasks, and the packs whose garbage `garbage::GarbagePolicy` has yet to decide on.
#[derive(Debug)]
pub(crate) struct PackScan {
    pub tasks: PackTasks,
    only_for_garbage: BTreeSet<PackId>,
}

impl PackScan {
    /// The packs that have no other reason to be rewritten than their garbage.
    pub(crate) fn candidates(&self) -> impl Iterator<Item = &StoredPack> {
        let packs = self.tasks.repacks.iter().flatten();
        packs.filter(|pack| self.only_for_garbage.contains(&pack.id))
    }

    /// The tasks, with only these of the candidates.
    pub(crate) fn into_tasks(mut self, selected: &BTreeSet<PackId>) -> PackTasks {
        self.tasks.repacks.retain_mut(|batch| {
            batch.retain(|pack| {
                selected.contains(&pack.id) || !self.only_for_garbage.contains(&pack.id)
            });
            !batch.is_empty()
        });
        self.tasks
    }
}

/// `threshold` is the garbage, in percent, from which a pack may be rewritten.
pub(crate) fn scan(
    view: &dyn View,
    inputs: &TaskInputs,
    threshold: u64,
) -> Result<PackScan, EngineError> {
    let (topology, mut tasks) = (inputs.topology, PackTasks::default());
    let (mut repairs, mut repacks, mut healthy) = (
        Lowest(BTreeMap::new()),
        Lowest(BTreeMap::new()),
        Lowest(BTreeMap::new()),
    );
    let mut salvages = Lowest(BTreeMap::new());
    let (mut only_for_garbage, mut used) = (BTreeSet::new(), BTreeMap::new());
    let shuffled = |PackId(id): PackId| hash(id.index, inputs.seed ^ u64::from(id.incarnation));
    let kept = super::scheme::tolerated(topology);
    for owned in read::vshards(view)? {
        let mut rewrites = Lowest(BTreeMap::new());
        let mut small: BTreeMap<u32, Vec<StoredPack>> = BTreeMap::new();
        let appendable = read::appendable_packs(view, owned.vshard)?;
        for pack in read::packs(view, owned.vshard) {
            let pack = pack?;
            let appending = appendable.iter().find(|one| one.pack.id == pack.id);
            let is_leased = appending.is_some_and(|one| one.lease.is_some());
            let is_closed = appending.is_some_and(|one| one.state == AppendState::Closed);
            let has_pending = pack.row.slots.iter().any(|slot| slot.pending.is_some());
            if (has_pending || (is_closed && pack.row.live > 0)) && tasks.pending.len() < MAX_TASKS
            {
                tasks.pending.push(pack.clone());
            }
            if pack.row.live == 0 && !is_leased && tasks.empty.len() < MAX_TASKS {
                tasks.empty.push(pack.clone());
            }
            if pack.attached_bytes() == 0 {
                continue;
            }
            for (drive, _) in pack.live_files() {
                *used.entry(drive).or_insert(0) += pack.file_len();
            }
            let (scheme, tie) = (pack.layout.scheme, shuffled(pack.id));
            let urgency = margin(topology, &pack).map_or(u64::MAX, |margin| margin as u64);
            let is_spread = Tolerance::of_pack(&domains_of(topology, &pack), scheme.parity())
                .covers(inputs.needed);
            let is_converted = inputs.convert_to.is_some_and(|target| target != scheme)
                && !is_kept(topology, &pack, kept);
            let is_hurt = is_hurt(topology, &pack);
            if is_partly_readable(topology, &pack) {
                salvages.insert((0, tie), || pack.clone());
            } else if is_hurt || !(is_spread || is_converted) {
                repairs.insert((urgency, tie), || pack.clone());
            }
            let live_share = 100 - garbage::percent(&pack);
            if urgency == u64::MAX || (is_leased && !is_hurt) {
                continue;
            } else if is_converted || 100 - live_share >= threshold {
                let key = if is_hurt { urgency } else { 100 + live_share };
                rewrites.insert((key, tie), || pack.clone());
                if !is_converted {
                    only_for_garbage.insert(pack.id);
                }
            } else if appending.is_some() && garbage::is_emptying(&pack) {
                // It receives no more runs, and can be merged once it is closed.
                if !is_closed && tasks.pending.len() < MAX_TASKS {
                    tasks.pending.push(pack.clone());
                }
            } else if inputs.merges
                && appending.is_none()
                && has_few_runs(&pack)
                && pack.layout.len < inputs.pack_bytes / MERGED_AT_ONCE as u64
            {
                // Merging only packs of similar size rewrites each byte a few times at most.
                let class = small
                    .entry(pack.layout.len.ilog(MERGED_AT_ONCE as u64))
                    .or_default();
                class.push(pack.clone());
                if class.len() == MERGED_AT_ONCE {
                    let merged = std::mem::take(class);
                    repacks.insert((1000, tie), || merged);
                }
            }
            if !is_hurt && is_spread && !is_converted && !has_pending {
                healthy.insert((0, tie), || pack);
            }
        }
        for (key, batch) in batches(rewrites, inputs.pack_bytes) {
            repacks.insert(key, || batch);
        }
    }
    // A list of their own, because they stay until their damaged objects are deleted.
    tasks.repairs = repairs
        .0
        .into_values()
        .chain(salvages.0.into_values())
        .collect();
    tasks.repacks = repacks.0.into_values().collect();
    tasks.rebalance = rebalance(inputs, healthy.0.into_values(), used);
    Ok(PackScan {
        tasks,
        only_for_garbage,
    })
}

/// Only a rewrite that frees space or leaves a bad drive may use the reserved space. A conversion or a
/// merge could use it up permanently.
pub(crate) fn repack_purpose(topology: &Topology, packs: &[StoredPack]) -> Purpose {
    let is_needed = |pack| has_garbage(pack) || is_hurt(topology, pack);
    if packs.iter().any(is_needed) {
        Purpose::Maintenance
    } else {
        Purpose::NewData
    }
}

/// Whether k files are online, but fewer are intact. Most of their blocks usually are.
pub(crate) fn is_partly_readable(topology: &Topology, pack: &StoredPack) -> bool {
    let online = pack
        .live_files()
        .filter(|(drive, _)| topology.is_online(*drive));
    margin(topology, pack).is_none()
        && is_hurt(topology, pack)
        && online.count() >= pack.layout.scheme.data()
}

/// Whether any fragment must be rebuilt or moved.
pub(crate) fn is_hurt(topology: &Topology, pack: &StoredPack) -> bool {
    (0..pack.row.slots.len()).any(|slot| must_move(topology, pack, slot))
}

/// Groups packs whose runs fit into one pack, each group under the key of its first.
fn batches(packs: Lowest<StoredPack>, pack_bytes: u64) -> Vec<((u64, u64), Vec<StoredPack>)> {
    let (mut batches, mut bytes): (Vec<(_, Vec<StoredPack>)>, u64) = (Vec::new(), 0);
    for (key, pack) in packs.0 {
        bytes += pack.attached_bytes();
        match batches.last_mut() {
            Some((_, batch)) if bytes <= pack_bytes && batch.len() < MERGED_AT_ONCE => {
                batch.push(pack)
            }
            _ => {
                bytes = pack.attached_bytes();
                batches.push((key, vec![pack]));
            }
        }
    }
    batches
}

/// The moves that restore a pack's fragments and its spread, as far as the drives allow.
pub(crate) fn repair_moves(
    topology: &Topology,
    pack: &StoredPack,
    needed: Tolerance,
    seed: u64,
) -> SlotMoves {
    let scheme = pack.layout.scheme;
    let before = domains_of(topology, pack);
    let least = needed.lower(Tolerance::of_pack(&before, scheme.parity()));
    let candidates = placement::candidates(topology, pack.file_len(), Purpose::Maintenance);
    let ranked = rank(&candidates, seed, |drive| drive.free);
    let attempt = |goal: Tolerance| {
        let mut spread = Spread::new(scheme, goal);
        let (mut hurt, mut crowded) = (Vec::new(), Vec::new());
        for slot in 0..scheme.width() {
            let drive = drive_of(topology, pack, slot);
            match drive.filter(|_| !must_move(topology, pack, slot)) {
                Some(drive) if spread.admits(drive) => spread.add(drive),
                Some(_) => crowded.push(slot),
                None => hurt.push(slot),
            }
        }
        // A slot that finds no drive stays where it is, so it counts there until it has found one.
        let mut waiting: Vec<usize> = hurt.into_iter().chain(crowded).collect();
        let old_drive = |slot: usize| drive_of(topology, pack, slot);
        for drive in waiting.iter().filter_map(|slot| old_drive(*slot)) {
            spread.add(drive);
        }
        let mut moves = SlotMoves::new();
        // Each move can make room for a slot that had found no drive before.
        while let Some((at, drive)) = waiting
            .iter()
            .enumerate()
            .find_map(|(at, slot)| Some((at, spread.replace(old_drive(*slot), &ranked)?)))
        {
            moves.push((waiting.remove(at), drive.id));
        }
        let mut after = before.clone();
        for (slot, drive) in &moves {
            after[*slot] = topology.domains(Some(*drive));
        }
        moves.sort_unstable();
        let reached = Tolerance::of_pack(&after, scheme.parity());
        (!moves.is_empty() && reached.covers(goal)).then_some(moves)
    };
    attempt(needed)
        .or_else(|| attempt(least))
        .unwrap_or_default()
}

/// Moves fragments from drives above the average fill to drives below it, if one of the two is more than
/// 10% from the average.
///
/// `used` counts only this group's fragments, and every move evens those out. So the groups need not
/// coordinate, and no fragment moves back and forth.
fn rebalance(
    inputs: &TaskInputs,
    packs: impl Iterator<Item = StoredPack>,
    mut used: BTreeMap<DriveId, u64>,
) -> Vec<(StoredPack, SlotMoves)> {
    let topology = inputs.topology;
    let fill = |bytes: u64, drive: &DriveInfo| bytes as f64 / drive.capacity as f64;
    let online: Vec<&DriveInfo> = topology
        .counted()
        .into_iter()
        .filter(|drive| drive.is_online)
        .collect();
    let total =
        |of: fn(&DriveInfo) -> u64| online.iter().map(|drive| of(drive) as f64).sum::<f64>();
    let average = total(|drive| drive.fragment_bytes) / total(|drive| drive.capacity);
    let mut underused =
        placement::candidates(topology, inputs.pack_bytes.min(1 << 20), Purpose::NewData);
    let is_low = |drive: &DriveInfo| fill(drive.fragment_bytes, drive) < 0.9 * average;
    let is_high = |drive: &DriveInfo| fill(drive.fragment_bytes, drive) > 1.1 * average;
    let has_high = online.iter().any(|drive| is_high(drive));
    underused
        .retain(|drive| is_low(drive) || (has_high && fill(drive.fragment_bytes, drive) < average));
    // In a fixed order, all groups would break ties in favor of the same drive, and overfill it.
    let deficit = |drive: &DriveInfo| {
        ((average * drive.capacity as f64) as u64).saturating_sub(drive.fragment_bytes)
    };
    let underused = placement::rank(&underused, inputs.seed, deficit);
    let mut planned = Vec::new();
    for pack in packs.take_while(|_| !underused.is_empty()) {
        let (scheme, len) = (pack.layout.scheme, pack.file_len());
        let drives: Vec<&DriveInfo> = (0..scheme.width())
            .filter_map(|slot| drive_of(topology, &pack, slot))
            .collect();
        let bytes = |drive: &DriveInfo| used.get(&drive.id).copied().unwrap_or(0);
        let mut slots: Vec<usize> = (0..drives.len()).collect();
        slots.retain(|slot| {
            drives[*slot].is_online && fill(drives[*slot].fragment_bytes, drives[*slot]) > average
        });
        slots.sort_by(|a, b| {
            fill(bytes(drives[*b]), drives[*b]).total_cmp(&fill(bytes(drives[*a]), drives[*a]))
        });
        let found = slots.into_iter().find_map(|slot| {
            let (from, mut spread) = (drives[slot], Spread::new(scheme, inputs.needed));
            drives
                .iter()
                .filter(|other| other.id != from.id)
                .for_each(|other| spread.add(other));
            let (zone, node, device) = spread.load(from);
            let better = underused.iter().filter(|to| {
                let load = spread.load(to);
                (is_high(from) || is_low(to))
                    && spread.admits(to)
                    && to.free > 2 * len
                    && load.0 <= zone
                    && load.1 <= node
                    && load.2 <= device
                    && fill(bytes(to) + len, to) <= fill(bytes(from).saturating_sub(len), from)
            });
            let to = better.min_by(|a, b| fill(bytes(a), a).total_cmp(&fill(bytes(b), b)))?;
            Some((slot, from.id, to.id))
        });
        if let Some((slot, from, to)) = found {
            used.entry(from)
                .and_modify(|bytes| *bytes = bytes.saturating_sub(len));
            *used.entry(to).or_insert(0) += len;
            planned.push((pack, vec![(slot, to)]));
        }
    }
    planned
}
