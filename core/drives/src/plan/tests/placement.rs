//! The drives of new packs.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::plan::placement::{Purpose, candidates, place};
use crate::plan::scheme::SchemeChoice;

fn placed(topology: &Topology, scheme: Scheme, seed: u64) -> Vec<&DriveInfo> {
    place(&topology.counted(), scheme, topology.needed, seed).unwrap()
}

fn count_by<K: Ord>(drives: &[&DriveInfo], key: impl Fn(&DriveInfo) -> K) -> Vec<usize> {
    let mut counts = BTreeMap::new();
    for drive in drives {
        *counts.entry(key(drive)).or_insert(0) += 1;
    }
    let mut counts: Vec<usize> = counts.into_values().collect();
    counts.sort_unstable();
    counts
}

/// Writes packs until none fits. Returns the share of the capacity that is then in use.
fn fill(topology: &mut Topology, scheme: Scheme, fragment: u64) -> f64 {
    for seed in 0.. {
        let mut usable = topology.counted();
        usable.retain(|drive| drive.free >= fragment);
        let Some(drives) = place(&usable, scheme, topology.needed, seed) else {
            break;
        };
        for id in drives.iter().map(|drive| drive.id.0).collect::<Vec<_>>() {
            drive(topology, id).free -= fragment;
        }
    }
    let total = |of: fn(&DriveInfo) -> u64| topology.drives.values().map(of).sum::<u64>() as f64;
    1.0 - total(|drive| drive.free) / total(|drive| drive.capacity)
}

#[test]
fn fragments_are_spread_evenly_over_zones_then_nodes_then_devices() {
    let mut topology = cluster(&[8, 8, 8, 4]);
    for drive in topology.drives.values_mut() {
        drive.zone = drive.node.min(3).to_string();
        drive.device = drive.id.0 % 4;
    }
    for seed in 0..50 {
        let drives = placed(&topology, scheme("8+4"), seed);
        assert_eq!(count_by(&drives, |drive| drive.zone.clone()), [4, 4, 4]);
        assert_eq!(count_by(&drives, |drive| drive.node), [2, 2, 4, 4]);
        assert_eq!(
            count_by(&drives, |drive| (drive.node, drive.device)),
            [1; 12]
        );
    }
}

#[test]
fn no_pack_is_placed_that_would_not_survive_a_node() {
    let topology = cluster(&[6, 6, 2]);
    assert_eq!(
        place(&topology.counted(), scheme("6+3"), topology.needed, 1),
        None
    );
}

#[test]
fn drives_of_different_sizes_fill_up_together() {
    let cases: [(&[u64], &str); 3] = [(&[8], "2+2"), (&[4, 4, 4], "4+2"), (&[4; 8], "4+2")];
    for (counts, text) in cases {
        let mut topology = cluster(counts);
        for drive in topology.drives.values_mut() {
            drive.capacity = [1, 2, 4, 4][drive.id.0 as usize % 4] * TIB;
            drive.free = drive.capacity;
        }
        let used = fill(&mut topology, scheme(text), 32 * GIB);
        assert!(used > 0.95, "{counts:?}: {used}");
    }
}

#[test]
fn reads_are_spread_because_every_drive_gets_data_fragments() {
    for topology in [Topology::uniform(1, 6), Topology::uniform(6, 4)] {
        let first = (0..400).map(|seed| placed(&topology, scheme("4+2"), seed)[0].id);
        assert_eq!(first.collect::<BTreeSet<_>>().len(), topology.drives.len());
    }
}

#[test]
fn every_drive_of_a_large_cluster_is_in_a_copyset_of_a_narrow_scheme() {
    let topology = Topology::uniform(10, 6);
    for text in ["1+1", "2+1"] {
        let drives = (0..400).flat_map(|seed| placed(&topology, scheme(text), seed));
        let used: BTreeSet<DriveId> = drives.map(|drive| drive.id).collect();
        assert_eq!(used.len(), topology.drives.len(), "{text}");
    }
}

/// With at most one set for each of 1,200 drives, 12 simultaneous failures include five drives of one
/// set with a probability of 0.01 %.
#[test]
#[ignore = "slow"]
fn packs_on_1200_drives_reuse_a_bounded_family_of_sets() {
    let (mut topology, scheme) = (Topology::uniform(100, 12), scheme("10+4"));
    let (mut dice, mut sets) = (Dice::new(1), BTreeSet::new());
    for seed in 0..100 {
        // The sets must not depend on the free space.
        for drive in topology.drives.values_mut() {
            drive.free = 1 + dice.below(TIB);
        }
        let drives = placed(&topology, scheme, seed);
        assert_eq!(tolerance_of(&drives, scheme).nodes, 4);
        sets.insert(drives.iter().map(|drive| drive.id).collect::<BTreeSet<_>>());
    }
    // 100 draws from 1,200 sets repeat about four times. Free choices would never repeat.
    assert!((85..100).contains(&sets.len()), "{}", sets.len());
}

#[test]
fn number_of_sets_is_at_most_the_number_of_drives_and_changes_little_with_a_failure() {
    let sets = |topology: &Topology| -> BTreeSet<BTreeSet<DriveId>> {
        let drives = (0..500).map(|seed| placed(topology, scheme("4+2"), seed));
        drives
            .map(|set| set.iter().map(|drive| drive.id).collect())
            .collect()
    };
    let mut topology = Topology::uniform(10, 4);
    let before = sets(&topology);
    assert!((30..=40).contains(&before.len()), "{}", before.len());
    topology.drives.remove(&DriveId(1));
    let affected = before
        .iter()
        .filter(|set| set.contains(&DriveId(1)))
        .count();
    assert!(sets(&topology).difference(&before).count() <= affected);
}

#[test]
fn only_active_online_and_writable_drives_with_space_take_fragments() {
    let mut topology = Topology::uniform(1, 6);
    drive(&mut topology, 1).is_online = false;
    drive(&mut topology, 2).is_writable = false;
    drive(&mut topology, 3).state = DriveState::Draining;
    drive(&mut topology, 4).free = MIB - 1;
    drive(&mut topology, 5).free = MIB;
    let found = candidates(&topology, MIB, Purpose::Maintenance);
    assert_eq!(
        found.iter().map(|drive| drive.id.0).collect::<Vec<_>>(),
        [5, 6]
    );
}

#[test]
fn new_data_leaves_space_to_rebuild_a_drive_and_to_repack() {
    // The free space of each drive when new data no longer fits.
    let left = |drives: u64| {
        let mut topology = Topology::uniform(1, drives);
        topology.choice = SchemeChoice::Fixed(scheme("4+2"));
        while !candidates(&topology, GIB, Purpose::NewData).is_empty() {
            for drive in topology.drives.values_mut() {
                (drive.free, drive.fragment_bytes) = (drive.free - GIB, drive.fragment_bytes + GIB);
            }
        }
        assert_eq!(
            candidates(&topology, GIB, Purpose::Maintenance).len() as u64,
            drives
        );
        topology.drives[&DriveId(1)].free
    };
    let with_spare = left(8);
    assert!(
        7 * with_spare >= TIB - with_spare && with_spare < TIB / 7,
        "{with_spare}"
    );
    // Every drive is in every pack, so none could take over a fragment.
    assert_eq!(left(6), 16 * GIB);
}
