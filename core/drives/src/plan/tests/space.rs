//! The space that each kind of work may use, and what is reported when it is not enough.

use minikv_base::ids::NodeId;
use minikv_proto::control::DataDirSpace;

use super::*;
use crate::plan::health::survey;
use crate::plan::outlook::{PackTotals, discount_stalled, is_stalled, obstacle};
use crate::plan::placement::place;
use crate::plan::scheme::{SchemeChoice, target};
use crate::plan::space::{DriveSpace, PackRequest, SpaceUse};

/// Every drive has 100 GiB of fragments, and this much free space.
fn store(nodes: u64, drives: u64, free: u64) -> DriveSpace {
    let mut topology = Topology::uniform(nodes, drives);
    for drive in topology.drives.values_mut() {
        (drive.free, drive.fragment_bytes) = (free, 100 * GIB);
    }
    DriveSpace {
        topology,
        data_dirs: Default::default(),
    }
}

#[test]
fn datasets_with_quotas_in_one_pool_take_packs_until_they_are_nearly_full() {
    let takes_packs = |free| {
        let mut space = store(1, 8, free);
        let report = DataDirSpace {
            pools: (1..=8).map(|id| (id, 100)).collect(),
            ..DataDirSpace::default()
        };
        space.data_dirs.insert(NodeId(1), report);
        let available = space.available(SpaceUse::Packing);
        available.drives.values().all(|drive| drive.free > 0)
    };
    assert!(takes_packs(60 * GIB));
    assert!(!takes_packs(10 * GIB));
}

/// Packs of the target scheme, with fragments of 1 GiB.
fn packs(topology: &Topology, count: u64) -> Vec<StoredPack> {
    let scheme = target(topology).unwrap();
    let packs = (1..=count).map(|index| {
        let drives = place(&topology.counted(), scheme, topology.needed, index).unwrap();
        let drives: Vec<u64> = drives.iter().map(|drive| drive.id.0).collect();
        pack(
            index,
            &scheme.to_string(),
            scheme.data() as u64 * GIB,
            &drives,
        )
    });
    packs.collect()
}

fn reported(space: &DriveSpace, packs: &[StoredPack]) -> String {
    let mut survey = survey(&rows(packs), GROUP, &space.topology).unwrap();
    if is_stalled(space, packs, space.topology.needed) {
        survey.rebuilding_bytes = 0;
    }
    obstacle(space, &PackTotals::new(&[survey]), None).unwrap_or_default()
}

#[track_caller]
fn assert_reports(space: &DriveSpace, packs: &[StoredPack], part: &str) {
    let text = reported(space, packs);
    assert!(text.contains(part), "{text}");
}

#[test]
fn packs_of_a_dead_node_can_heal_in_every_shape() {
    for (nodes, drives) in (3..=8).flat_map(|nodes| (1..=5).map(move |drives| (nodes, drives))) {
        let mut space = store(nodes, drives, TIB);
        let packs = packs(&space.topology, 3);
        (1..=drives).for_each(|id| lose(&mut space.topology, id));
        assert!(space.can_pack(GIB, false), "{nodes} x {drives}");
        for one in packs.chunks(1) {
            assert_eq!(reported(&space, one), "", "{nodes} x {drives}");
        }
    }
}

#[test]
fn rebuild_that_a_fixed_scheme_prevents_names_the_alternative() {
    let mut space = store(4, 3, TIB);
    space.topology.choice = SchemeChoice::Fixed(scheme("8+4"));
    let packs = packs(&space.topology, 1);
    (1..=3).for_each(|id| lose(&mut space.topology, id));
    assert_reports(&space, &packs, "rebuild is waiting, because too few drives");
    assert_reports(&space, &packs, "minikv erasure set auto");
}

#[test]
fn drain_stops_before_new_data_does_and_a_rebuild_continues() {
    let mut space = store(1, 3, 10 * GIB);
    let packs = packs(&space.topology, 100);
    let third = drive(&mut space.topology, 3);
    (third.state, third.is_counted) = (DriveState::Draining, false);
    assert_reports(
        &space,
        &packs,
        "drain is waiting, because the other drives lack about 200 GiB",
    );
    assert!(space.can_pack(5 * GIB, false));
    lose(&mut space.topology, 3);
    assert_reports(&space, &packs, "rebuild cannot finish");
}

#[test]
fn conversion_without_space_is_reported_and_does_not_keep_garbage_from_being_freed() {
    let mut space = store(1, 3, 2 * GIB);
    let mut packs = packs(&space.topology, 100);
    assert_eq!(reported(&space, &packs), "");
    space.topology.choice = SchemeChoice::Fixed(scheme("1+2"));
    assert_reports(&space, &packs, "conversion to 1+2 cannot finish");
    assert!(!space.can_repack(&packs[..1], Tolerance::default()));

    packs[0].row.live -= GIB / 2;
    let request = PackRequest::for_repack(&space.topology, &packs[..1]);
    let placed = space.place(&request, Tolerance::default(), 1);
    assert_eq!(placed.unwrap().0, scheme("2+1"));
}

#[test]
fn loose_data_counts_as_free_space_only_for_its_own_packing() {
    let mut space = store(1, 4, 2 * GIB);
    let packs = packs(&space.topology, 1);
    assert!(!space.can_pack(GIB, true));
    let data_dir = DataDirSpace {
        drives: vec![1, 2, 3, 4],
        reserved: GIB,
        min_free: 0,
        loose_bytes: 50 * GIB,
        ..DataDirSpace::default()
    };
    space.data_dirs.insert(NodeId(1), data_dir);
    assert!(space.can_pack(GIB, false) && !space.can_pack(5 * GIB, true));
    assert!(!space.can_repack(&packs, Tolerance::default()));
}

#[test]
fn packs_are_converted_back_after_healing_has_filled_the_other_drives() {
    for (nodes, drives, lost) in [(1, 3, 1), (3, 3, 3), (4, 3, 3)] {
        // This is less than a rebuild leaves free.
        let mut space = store(nodes, drives, 3 * GIB / 2);
        let mut degraded = space.topology.clone();
        (1..=lost).for_each(|id| lose(&mut degraded, id));
        let narrow = target(&degraded).unwrap();
        let used = place(&degraded.working(), narrow, degraded.needed, 0).unwrap();
        let used: Vec<u64> = used.iter().map(|drive| drive.id.0).collect();
        let healed = [pack(1, &narrow.to_string(), GIB, &used)];
        (1..=lost).for_each(|id| drive(&mut space.topology, id).free = TIB);
        assert!(space.can_repack(&healed, degraded.needed), "{narrow}");
        assert_eq!(reported(&space, &healed), "");
    }
}

#[test]
fn conversion_that_adds_no_redundancy_waits_until_the_drive_is_removed() {
    for drives in [4, 9, 14] {
        let mut space = store(1, drives, TIB);
        let packs = packs(&space.topology, 1);
        lose(&mut space.topology, 1);
        assert_reports(&space, &packs, "minikv drive replace");
        assert!(space.can_pack(GIB, false));
        let first = drive(&mut space.topology, 1);
        (first.state, first.is_counted) = (DriveState::Removed, false);
        assert_eq!(reported(&space, &packs), "");
    }
}

#[test]
fn narrower_scheme_frees_garbage_only_if_it_takes_less_space() {
    let mut space = store(1, 6, TIB);
    let mut packs = packs(&space.topology, 1);
    (1..=2).for_each(|id| drive(&mut space.topology, id).free = 0);
    packs[0].row.live -= GIB / 2;
    assert!(!space.can_repack(&packs, Tolerance::default()));
    packs[0].row.live -= GIB;
    assert!(space.can_repack(&packs, Tolerance::default()));
}

#[test]
fn scan_from_before_a_failure_does_not_make_its_rebuild_stalled() {
    let mut topology = Topology::uniform(1, 3);
    let rows = rows(&packs(&topology, 1));
    let healthy = survey(&rows, GROUP, &topology).unwrap();
    lose(&mut topology, 1);
    let mut now = [survey(&rows, GROUP, &topology).unwrap()];
    discount_stalled(&mut now, &[healthy]);
    assert!(now[0].rebuilding_bytes > 0);
    let mut stalled = now.clone();
    stalled[0].rebuilding_bytes = 0;
    discount_stalled(&mut now, &stalled);
    assert_eq!(now, stalled);
}

#[test]
fn drives_on_one_file_system_share_its_free_space() {
    let mut space = store(1, 4, 40 * GIB);
    assert!(space.can_pack(30 * GIB, false));
    (1..=4).for_each(|id| drive(&mut space.topology, id).device = 1);
    assert!(!space.can_pack(30 * GIB, false));
}

#[test]
fn conversion_borrows_the_reserve_of_a_data_directory_only_to_relieve_it() {
    let mut space = store(1, 6, 15 * GIB);
    let data_dir = DataDirSpace {
        drives: vec![1, 2, 3],
        reserved: 16 * GIB,
        ..DataDirSpace::default()
    };
    space.data_dirs.insert(NodeId(1), data_dir);
    let converts =
        |drives: &[u64]| space.can_repack(&[pack(1, "1+2", GIB, drives)], Tolerance::default());
    assert!(converts(&[1, 2, 3]) && !converts(&[4, 5, 6]));
}

#[test]
fn space_that_a_data_directory_frees_helps_only_its_own_drives() {
    let mut space = store(1, 6, TIB);
    let data_dir = DataDirSpace {
        drives: vec![1],
        ..DataDirSpace::default()
    };
    space.data_dirs.insert(NodeId(1), data_dir);
    drive(&mut space.topology, 1).free = 0;
    assert!(!space.can_pack(GIB, false) && space.can_pack_after_freeing(GIB, 10 * GIB));
    drive(&mut space.topology, 2).free = 0;
    assert!(!space.can_pack_after_freeing(GIB, 10 * GIB));
}
