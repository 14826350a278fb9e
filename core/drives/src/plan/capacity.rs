//! How many bytes of objects fit on the drives.
//!
//! The sum of the free space is no answer. A drive holds at most one fragment of each pack, and a node
//! or a zone only as many as may be lost with it, so the small drives can be full while most of a
//! large one is free.

use std::collections::BTreeMap;

use minikv_proto::row::DriveState;
use minikv_state::packs::tolerance::Tolerance;
use minikv_storage::erasure::Scheme;

use super::scheme;
use super::space::{DriveSpace, SpaceUse};
use super::topology::{DriveInfo, Topology};

/// Some file systems report unlimited space, which would overflow the sums.
pub(super) const LARGEST_DRIVE: u64 = 1 << 52;

/// Bytes of objects with the scheme of new packs. Both are 0 if too few drives are online for any.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Capacity {
    pub free: u64,
    /// What would fit without the existing packs.
    pub total: u64,
}

/// The bytes that one node or zone may hold if this many of them may fail.
pub(super) fn domain_limit(scheme: Scheme, failures: usize, per_slot: u64) -> u64 {
    let slots = scheme.parity().checked_div(failures);
    per_slot * slots.unwrap_or(scheme.width()) as u64
}

/// The bytes of fragments that find no drive if each slot has `per_slot` bytes. `drives` has each
/// drive with the bytes that it can take.
pub(super) fn unplaced<'a>(
    drives: impl Iterator<Item = (&'a DriveInfo, u64)>,
    scheme: Scheme,
    needed: Tolerance,
    per_slot: u64,
) -> u64 {
    let limit = |failures| domain_limit(scheme, failures, per_slot);
    let mut zones: BTreeMap<&str, BTreeMap<u64, u64>> = BTreeMap::new();
    for (drive, bytes) in drives {
        let nodes = zones.entry(&drive.zone).or_default();
        *nodes.entry(drive.node).or_default() += bytes.min(per_slot);
    }
    let (per_node, per_zone) = (limit(needed.nodes), limit(needed.zones));
    let placed = zones.values().map(|nodes| {
        let of_nodes = nodes.values().map(|bytes| per_node.min(*bytes));
        per_zone.min(of_nodes.sum())
    });
    (per_slot * scheme.width() as u64).saturating_sub(placed.sum())
}

/// The bytes of objects that fit, to within 0.1%, if each drive has this much `space`.
pub(crate) fn fitting_bytes(topology: &Topology, space: impl Fn(&DriveInfo) -> u64) -> u64 {
    // A drive that is read-only may merely be full.
    let mut drives = topology.remaining();
    drives.retain(|drive| drive.is_online && drive.state == DriveState::Active);
    let target =
        scheme::target(topology).filter(|one| scheme::fits(*one, &drives, topology.needed));
    let Some(scheme) = target.or_else(|| scheme::fallback(topology, &drives)) else {
        return 0;
    };
    let drives: Vec<_> = drives
        .into_iter()
        .map(|drive| (drive, space(drive).min(LARGEST_DRIVE)))
        .collect();
    largest_slot(&drives, scheme, topology.needed) * scheme.data() as u64
}

/// The most bytes per slot for which nothing is `unplaced`.
pub(super) fn largest_slot(drives: &[(&DriveInfo, u64)], scheme: Scheme, needed: Tolerance) -> u64 {
    let all: u64 = drives.iter().map(|(_, bytes)| bytes).sum();
    let (mut fits, mut exceeds) = (0, all / scheme.width() as u64 + 1);
    while exceeds - fits > 1 + fits / 1024 {
        let per_slot = u64::midpoint(fits, exceeds);
        if unplaced(drives.iter().copied(), scheme, needed, per_slot) == 0 {
            fits = per_slot;
        } else {
            exceeds = per_slot;
        }
    }
    fits
}

impl DriveSpace {
    pub(crate) fn capacity(&self) -> Capacity {
        let available = self.available(SpaceUse::Packing);
        // The space that is reserved for a rebuild grows with the data.
        let drives = available.remaining().len() as u64;
        let has_spare = scheme::target(&available).is_some_and(|one| drives > one.width() as u64);
        let free = |drive: &DriveInfo| drive.free - if has_spare { drive.free / drives } else { 0 };
        Capacity {
            free: fitting_bytes(&available, free),
            total: fitting_bytes(&available, |drive| {
                free(drive).saturating_add(drive.fragment_bytes)
            }),
        }
    }
}
