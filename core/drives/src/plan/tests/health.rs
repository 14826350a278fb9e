//! The margin of packs, and the totals of a group.

use minikv_proto::drive::GroupSurvey;

use super::*;
use crate::plan::health::{margin, must_move, survey};

const SIX: [u64; 6] = [1, 2, 3, 4, 5, 6];

fn surveyed(topology: &Topology, packs: &[StoredPack]) -> GroupSurvey {
    survey(&rows(packs), GROUP, topology).unwrap()
}

fn tolerances(topology: &Topology, packs: &[StoredPack]) -> (Option<u32>, Option<u32>) {
    let survey = surveyed(topology, packs);
    (survey.drive_tolerance, survey.node_tolerance)
}

#[test]
fn packs_and_loose_bytes_are_counted_in_shards_with_either_or_both() {
    let (topology, pack) = (Topology::uniform(1, 7), pack(1, "4+2", MIB, &SIX));
    let mut rows = rows(std::slice::from_ref(&pack));
    let packing = minikv_proto::row::Packing {
        loose_bytes: 5,
        ..Default::default()
    };
    for vshard in [VShard(0), VShard(1)] {
        rows.0
            .insert(keys::packing(vshard), packing.encode_to_vec().into());
        rows.0
            .insert(keys::loose(vshard, pack.id.0), Default::default());
    }
    let survey = survey(&rows, GROUP, &topology).unwrap();
    assert_eq!((survey.packs, survey.loose_bytes), (1, 10));
}

#[test]
fn offline_drive_lowers_the_margin_but_is_not_rebuilt() {
    let (mut topology, pack) = (Topology::uniform(1, 7), pack(1, "4+2", MIB, &SIX));
    drive(&mut topology, 1).is_online = false;
    assert_eq!(margin(&topology, &pack), Some(1));
    assert!(!must_move(&topology, &pack, 0));
    lose(&mut topology, 1);
    assert!(must_move(&topology, &pack, 0));
}

#[test]
fn damaged_unknown_and_draining_fragments_must_move() {
    let (mut topology, mut pack) = (
        Topology::uniform(1, 7),
        pack(1, "2+4", MIB, &[1, 2, 3, 99, 5, 6]),
    );
    drive(&mut topology, 1).state = DriveState::Draining;
    pack.row.slots[1].damaged = true;
    pack.row.slots[2].current = None;
    let moving: Vec<usize> = (0..6)
        .filter(|slot| must_move(&topology, &pack, *slot))
        .collect();
    assert_eq!(moving, [0, 1, 2, 3]);
    assert_eq!(
        margin(&topology, &pack),
        Some(1),
        "a draining drive is still read"
    );
}

#[test]
fn drives_on_one_device_count_as_one_failure() {
    let (mut topology, packs) = (Topology::uniform(1, 6), [pack(1, "4+2", MIB, &SIX)]);
    assert_eq!(tolerances(&topology, &packs), (Some(2), Some(0)));
    drive(&mut topology, 2).device = 1;
    assert_eq!(tolerances(&topology, &packs).0, Some(1));
    drive(&mut topology, 3).device = 1;
    assert_eq!(tolerances(&topology, &packs).0, Some(0));
}

#[test]
fn tolerance_is_that_of_the_worst_pack_with_data() {
    let mut topology = Topology::uniform(3, 2);
    let (wide, mut narrow) = (pack(1, "4+2", MIB, &SIX), pack(2, "1+1", MIB, &[1, 2]));
    assert_eq!(tolerances(&topology, &[]), (None, None));
    assert_eq!(
        tolerances(&topology, &[wide.clone(), narrow.clone()]),
        (Some(1), Some(0))
    );
    narrow.row.moved = MIB;
    let packs = [wide, narrow];
    assert_eq!(tolerances(&topology, &packs), (Some(2), Some(1)));
    drive(&mut topology, 6).is_online = false;
    assert_eq!(tolerances(&topology, &packs), (Some(1), Some(0)));
}

#[test]
fn survey_counts_the_bytes_in_each_condition() {
    let mut topology = Topology::uniform(1, 6);
    lose(&mut topology, 1);
    drive(&mut topology, 2).is_online = false;
    let mut open = pack(5, "1+1", 16 * MIB, &[3, 4]);
    (open.row.sealed, open.row.live) = (false, 0);
    let packs = [
        pack(1, "4+2", MIB, &SIX),
        pack(2, "1+1", 2 * MIB, &[1, 2]),
        pack(3, "1+2", 4 * MIB, &[2, 3, 4]),
        pack(4, "1+1", 8 * MIB, &[5, 6]),
        open,
    ];
    let found = surveyed(&topology, &packs);
    assert_eq!((found.packs, found.packed_bytes), (4, 15 * MIB));
    assert_eq!(
        (found.degraded_bytes, found.unreadable_bytes),
        (5 * MIB, 2 * MIB)
    );
    assert_eq!(
        (found.rebuilding_bytes, found.converting_bytes),
        (3 * MIB, 15 * MIB)
    );
    let files = packs[..4]
        .iter()
        .map(|pack| pack.file_len() * pack.row.slots.len() as u64);
    assert_eq!(found.fragment_bytes, files.sum::<u64>());

    // An offline drive is essential to an unreadable pack, because it may return.
    let essential: Vec<u64> = found
        .drives
        .iter()
        .map(|used| used.essential_bytes / MIB)
        .collect();
    assert_eq!(essential, [2, 2, 1, 1, 1, 1]);
    let rebuilt: Vec<u64> = found.drives.iter().map(|used| used.rebuild_bytes).collect();
    assert_eq!(
        rebuilt,
        [packs[0].file_len() + packs[1].file_len(), 0, 0, 0, 0, 0]
    );
}
