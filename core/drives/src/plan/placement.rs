//! Chooses the drives for the fragments of a pack.
//!
//! Fragments are spread evenly over zones, then nodes, then devices. Among equals, a drive's chance
//! is proportional to its free space, so that drives of any size fill up together.
//!
//! In a large cluster, packs use only a bounded family of drive sets (copysets). If every pack chose
//! freely, nearly any m + 1 drives that fail together would share a pack.

use std::collections::BTreeMap;

use minikv_base::ids::DriveId;
use minikv_state::packs::tolerance::Tolerance;
use minikv_storage::erasure::Scheme;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::topology::{DriveInfo, Topology};

/// Copysets are used if there are more than this many drives per slot.
const COPYSETS_FROM: usize = 3;
/// The number of copysets from which a pack takes the emptiest.
const COPYSET_CHOICES: u64 = 4;

/// What new fragments are for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    /// Must leave the reserved space free.
    NewData,
    /// A rebuild or a repack, which may use the reserved space.
    Maintenance,
}

pub(super) fn working_space(drive: &DriveInfo) -> u64 {
    minikv_storage::drive::working_space(drive.free, drive.fragment_bytes)
}

/// Returns each drive's share of the space for rebuilding the fullest one.
pub(super) fn rebuild_shares(topology: &Topology) -> impl Fn(&DriveInfo) -> u64 {
    let drives = topology.remaining();
    let total: u128 = drives.iter().map(|drive| u128::from(drive.capacity)).sum();
    // Only drives outside a pack can take over a fragment, so without any there is no rebuild.
    let has_spare =
        super::scheme::target(topology).is_some_and(|scheme| drives.len() > scheme.width());
    let fullest = drives.into_iter().max_by_key(|drive| drive.fragment_bytes);
    move |drive| {
        fullest.filter(|_| has_spare).map_or(0, |fullest| {
            let others = (total - u128::from(fullest.capacity)).max(1);
            (u128::from(fullest.fragment_bytes) * u128::from(drive.capacity) / others) as u64
        })
    }
}

/// The drives that can take a fragment of this length now.
pub fn candidates(topology: &Topology, fragment_len: u64, purpose: Purpose) -> Vec<&DriveInfo> {
    let shares = (purpose == Purpose::NewData).then(|| rebuild_shares(topology));
    let reserved = |drive: &DriveInfo| {
        let shares = shares.as_ref();
        shares.map_or(0, |share| share(drive) + working_space(drive))
    };
    let drives = topology
        .drives
        .values()
        .filter(|drive| drive.takes_fragments());
    drives
        .filter(|drive| drive.free >= fragment_len + reserved(drive))
        .collect()
}

/// The fragments of one pack in each domain, and the limits that its tolerance sets.
pub(super) struct Spread<'a> {
    drives: Vec<DriveId>,
    zones: BTreeMap<&'a str, usize>,
    nodes: BTreeMap<u64, usize>,
    devices: BTreeMap<(u64, u64), usize>,
    per_zone: usize,
    per_node: usize,
}

impl<'a> Spread<'a> {
    pub(super) fn new(scheme: Scheme, needed: Tolerance) -> Spread<'a> {
        let limit = |failures| scheme.parity().checked_div(failures).unwrap_or(usize::MAX);
        Spread {
            drives: Vec::new(),
            zones: BTreeMap::new(),
            nodes: BTreeMap::new(),
            devices: BTreeMap::new(),
            per_zone: limit(needed.zones),
            per_node: limit(needed.nodes),
        }
    }

    /// The fragments that share a zone, a node and a device with this drive.
    pub(super) fn load(&self, drive: &DriveInfo) -> (usize, usize, usize) {
        (
            self.zones.get(drive.zone.as_str()).copied().unwrap_or(0),
            self.nodes.get(&drive.node).copied().unwrap_or(0),
            self.devices
                .get(&(drive.node, drive.device))
                .copied()
                .unwrap_or(0),
        )
    }

    pub(super) fn admits(&self, drive: &DriveInfo) -> bool {
        let (zone, node, _) = self.load(drive);
        zone < self.per_zone && node < self.per_node && !self.drives.contains(&drive.id)
    }

    pub(super) fn add(&mut self, drive: &'a DriveInfo) {
        self.drives.push(drive.id);
        *self.zones.entry(&drive.zone).or_default() += 1;
        *self.nodes.entry(drive.node).or_default() += 1;
        *self.devices.entry((drive.node, drive.device)).or_default() += 1;
    }

    /// Replaces `old` with the best of `ranked`, which may be the same drive. Changes nothing if none
    /// is admitted.
    pub(super) fn replace(
        &mut self,
        old: Option<&'a DriveInfo>,
        ranked: &[&'a DriveInfo],
    ) -> Option<&'a DriveInfo> {
        old.into_iter().for_each(|old| self.remove(old));
        let best = self.add_best(ranked);
        if let (Some(old), None) = (old, best) {
            self.add(old);
        }
        best
    }

    fn remove(&mut self, drive: &'a DriveInfo) {
        if let Some(at) = self.drives.iter().position(|id| *id == drive.id) {
            self.drives.swap_remove(at);
            *self.zones.entry(&drive.zone).or_default() -= 1;
            *self.nodes.entry(drive.node).or_default() -= 1;
            *self.devices.entry((drive.node, drive.device)).or_default() -= 1;
        }
    }

    /// Adds the best of `ranked`. Among equals, the first wins.
    pub(super) fn add_best(&mut self, ranked: &[&'a DriveInfo]) -> Option<&'a DriveInfo> {
        let admitted = ranked.iter().copied().filter(|drive| self.admits(drive));
        let best = admitted.min_by_key(|drive| self.load(drive))?;
        self.add(best);
        Some(best)
    }
}

pub(super) fn hash(value: u64, seed: u64) -> u64 {
    xxh3_64_with_seed(&value.to_le_bytes(), seed)
}

/// Orders drives at random, by weighted rendezvous hashing. Adding or removing a drive does not
/// change the order of the others.
pub(super) fn rank<'a>(
    drives: &[&'a DriveInfo],
    seed: u64,
    weight: impl Fn(&DriveInfo) -> u64,
) -> Vec<&'a DriveInfo> {
    let score = |drive: &DriveInfo| {
        let uniform = ((hash(drive.id.0, seed) >> 11) + 1) as f64 / (1u64 << 53) as f64;
        -uniform.ln() / weight(drive).max(1) as f64
    };
    let mut scored: Vec<_> = drives.iter().map(|drive| (score(drive), *drive)).collect();
    scored.sort_by(|a, b| a.0.total_cmp(&b.0));
    scored.into_iter().map(|(_, drive)| drive).collect()
}

/// Takes the first drives of `ranked` that satisfy `needed`.
pub(super) fn spread_over<'a>(
    ranked: &[&'a DriveInfo],
    scheme: Scheme,
    needed: Tolerance,
) -> Option<Vec<&'a DriveInfo>> {
    let mut spread = Spread::new(scheme, needed);
    (0..scheme.width())
        .map(|_| spread.add_best(ranked))
        .collect()
}

/// The drive for each slot of a new pack, or `None` if the candidates cannot satisfy `needed`.
pub fn place<'a>(
    candidates: &[&'a DriveInfo],
    scheme: Scheme,
    needed: Tolerance,
    seed: u64,
) -> Option<Vec<&'a DriveInfo>> {
    if candidates.len() <= COPYSETS_FROM * scheme.width() {
        return spread_over(&rank(candidates, seed, |drive| drive.free), scheme, needed);
    }
    // Each drive's ID seeds one set, so a drive is in about k + m of them. It is first in its own,
    // because with a narrow scheme some drives would otherwise be in none.
    let sets = (0..COPYSET_CHOICES).filter_map(|choice| {
        let anchor = candidates[(hash(choice, seed) % candidates.len() as u64) as usize];
        let mut ranked = rank(candidates, anchor.id.0, |drive| drive.capacity);
        ranked.insert(0, anchor);
        spread_over(&ranked, scheme, needed)
    });
    let free_share = |set: &Vec<&DriveInfo>| -> u128 {
        let shares = set
            .iter()
            .map(|drive| (u128::from(drive.free) << 20) / u128::from(drive.capacity));
        shares.sum()
    };
    // Shuffled, because only data fragments are read.
    sets.max_by_key(free_share)
        .map(|set| rank(&set, seed, |_| 1))
}
