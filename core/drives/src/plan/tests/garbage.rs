//! How much fits on the drives, and when garbage is worth a rewrite.

use super::*;
use crate::plan::capacity::fitting_bytes;
use crate::plan::garbage::{GarbagePolicy, RewriteBudget, optional_threshold};

fn with_sizes(mut topology: Topology, gib: &[u64]) -> Topology {
    for (drive, gib) in topology.drives.values_mut().zip(gib) {
        (drive.capacity, drive.free) = (gib * GIB, gib * GIB);
    }
    topology
}

#[test]
fn drive_or_node_counts_only_as_far_as_the_others_can_match_it() {
    let fitting_gib = |nodes: &[u64], gib: &[u64]| {
        fitting_bytes(&with_sizes(cluster(nodes), gib), |drive| drive.free).div_ceil(GIB)
    };
    assert_eq!(fitting_gib(&[6], &[10, 10, 10, 10, 10, 90]), 40);
    assert_eq!(fitting_gib(&[7], &[10, 10, 10, 10, 10, 10, 90]), 48);
    assert_eq!(fitting_gib(&[2, 2, 3], &[10, 10, 50, 50, 50, 50, 50]), 40);
}

#[test]
fn large_empty_drive_does_not_hide_that_the_small_ones_are_full() {
    let mut topology = with_sizes(cluster(&[6]), &[100, 100, 100, 100, 100, 1000]);
    assert_eq!(optional_threshold(&topology), 25);
    topology
        .drives
        .values_mut()
        .for_each(|drive| drive.free -= 88 * GIB);
    assert_eq!(optional_threshold(&topology), 8);
}

#[test]
fn costly_rewrites_end_with_the_budget_or_the_shortage() {
    let packs = [98, 90, 80, 70, 60, 50].map(|live| {
        let mut pack = pack(live, "2+1", 100 * MIB, &[1, 2, 3]);
        pack.row.live = live * MIB;
        pack
    });
    let selected = |budget, shortage, impossible| -> Vec<u64> {
        let policy = GarbagePolicy {
            optional_threshold: 25,
            budget,
            shortage,
        };
        let ids = policy.select(packs.iter().collect(), |pack| pack.id.0.index != impossible);
        ids.iter().map(|id| id.0.index).collect()
    };
    assert_eq!(selected(0, 0, 0), [50]);
    assert_eq!(selected(100 * MIB, 0, 0), [50, 60]);
    assert_eq!(selected(TIB, 0, 0), [50, 60, 70]);
    assert_eq!(selected(0, 90 * MIB, 0), [50, 60]);
    assert_eq!(selected(0, 90 * MIB, 60), [50, 70, 80]);
    assert_eq!(selected(0, TIB, 0), [50, 60, 70, 80, 90]);
}

#[test]
fn budget_returns_at_half_a_byte_for_each_byte_freed() {
    let mut budget = RewriteBudget::default();
    budget.note_copied(800);
    budget.note_dropped(1000);
    assert_eq!(budget.remaining(900), 0);
    budget.note_dropped(1000);
    assert_eq!(budget.remaining(900), 400);
}
