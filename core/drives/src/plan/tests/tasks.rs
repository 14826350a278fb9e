//! What is dropped, rebuilt, repacked and rebalanced.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::plan::health::must_move;
use crate::plan::placement::place;
use crate::plan::tasks::{PackTasks, SlotMoves, TaskInputs, domains_of, repair_moves, scan};

const SIX: [u64; 6] = [1, 2, 3, 4, 5, 6];

fn plan(view: &dyn minikv_storage::engine::View, inputs: &TaskInputs) -> PackTasks {
    let threshold = crate::plan::garbage::optional_threshold(inputs.topology);
    scan(view, inputs, threshold).unwrap().tasks
}

fn inputs(topology: &Topology) -> TaskInputs<'_> {
    TaskInputs {
        topology,
        needed: topology.needed,
        convert_to: None,
        pack_bytes: GIB,
        merges: true,
        seed: 1,
    }
}

fn planned(topology: &Topology, packs: &[StoredPack]) -> PackTasks {
    plan(&rows(packs), &inputs(topology))
}

fn indexes(packs: &[StoredPack]) -> Vec<u64> {
    packs.iter().map(|pack| pack.id.0.index).collect()
}

fn repacks(tasks: &PackTasks) -> Vec<Vec<u64>> {
    tasks.repacks.iter().map(|batch| indexes(batch)).collect()
}

fn with_live(index: u64, percent: u64) -> StoredPack {
    let mut pack = pack(index, "4+2", 1000 * MIB, &SIX);
    pack.row.live = percent * 10 * MIB;
    pack
}

fn moves_of(topology: &Topology, pack: &StoredPack, seed: u64) -> SlotMoves {
    repair_moves(topology, pack, topology.needed, seed)
}

fn tolerance(topology: &Topology, pack: &StoredPack) -> Tolerance {
    Tolerance::of_pack(&domains_of(topology, pack), pack.layout.scheme.parity())
}

/// Carries out moves, and checks what apply would check.
fn carry_out(topology: &Topology, pack: &mut StoredPack, moves: &SlotMoves) {
    let least = tolerance(topology, pack).lower(topology.needed);
    for (slot, drive) in moves {
        assert!(topology.drives[drive].takes_fragments());
        pack.row.slots[*slot].current.as_mut().unwrap().drive = drive.0;
        pack.row.slots[*slot].damaged = false;
    }
    let drives: BTreeSet<DriveId> = pack.live_files().map(|(drive, _)| drive).collect();
    assert_eq!(drives.len(), pack.row.slots.len());
    assert!(tolerance(topology, pack).covers(least));
}

#[test]
fn healthy_packs_need_nothing() {
    let mut topology = Topology::uniform(3, 2);
    let packs = [
        with_live(1, 100),
        with_live(2, 80),
        pack(3, "4+2", MIB, &SIX),
    ];
    assert!(planned(&topology, &packs).is_empty());
    drive(&mut topology, 1).is_online = false;
    assert!(planned(&topology, &packs).is_empty());
}

#[test]
fn empty_packs_and_pending_placements_are_cleaned_up() {
    let (mut open, mut moved, mut moving) = (with_live(1, 0), with_live(3, 100), with_live(4, 100));
    open.row.sealed = false;
    moved.row.moved = moved.row.live;
    moving.row.slots[0].pending = moving.row.slots[0].current;
    let tasks = planned(
        &Topology::uniform(1, 6),
        &[open, with_live(2, 0), moved, moving],
    );
    assert_eq!(
        (indexes(&tasks.empty), indexes(&tasks.pending)),
        (vec![1, 2], vec![4])
    );
    assert!(tasks.repacks.is_empty() && tasks.repairs.is_empty());
}

#[test]
fn packs_with_the_fewest_fragments_are_rebuilt_first() {
    let mut topology = Topology::uniform(1, 9);
    (1..=3).for_each(|id| lose(&mut topology, id));
    let mut packs: Vec<_> = (10..400)
        .map(|index| pack(index, "4+2", GIB, &[3, 4, 5, 6, 7, 8]))
        .collect();
    packs.push(pack(1, "4+2", GIB, &SIX));
    packs.push(pack(500, "4+2", GIB, &[2, 3, 4, 5, 6, 7]));
    let repairs = indexes(&planned(&topology, &packs).repairs);
    assert_eq!((repairs.len(), repairs[0]), (256, 500));
    assert!(
        !repairs.contains(&1),
        "an unreadable pack displaced one that can be rebuilt"
    );
}

#[test]
fn rebuild_writes_to_all_drives_outside_the_pack() {
    let (mut topology, pack) = (Topology::uniform(1, 12), pack(1, "4+2", GIB, &SIX));
    lose(&mut topology, 2);
    let moves: BTreeSet<_> = (0..100)
        .flat_map(|seed| moves_of(&topology, &pack, seed))
        .collect();
    assert_eq!(moves, (7..=12).map(|id| (1, DriveId(id))).collect());
}

#[test]
fn without_a_spare_drive_only_a_damaged_file_is_rebuilt() {
    let (mut topology, mut pack) = (Topology::uniform(1, 6), pack(1, "4+2", GIB, &SIX));
    lose(&mut topology, 1);
    assert_eq!(moves_of(&topology, &pack, 1), []);
    pack.row.slots[3].damaged = true;
    assert_eq!(moves_of(&topology, &pack, 1), [(3, DriveId(4))]);
}

#[test]
fn rebuild_does_not_crowd_a_node() {
    let (mut topology, pack) = (cluster(&[2, 2, 4]), pack(1, "4+2", GIB, &SIX));
    lose(&mut topology, 1);
    assert_eq!(moves_of(&topology, &pack, 1), []);
}

/// Node 1 has no drive left for its fragment, which must not claim the spare drive of node 2.
#[test]
fn fragment_that_finds_no_drive_does_not_block_the_rebuild_of_another() {
    let (mut topology, pack) = (
        cluster(&[2, 3, 2]),
        pack(1, "4+2", GIB, &[1, 2, 3, 4, 6, 7]),
    );
    lose(&mut topology, 1);
    lose(&mut topology, 3);
    assert_eq!(moves_of(&topology, &pack, 1), [(2, DriveId(5))]);
}

#[test]
fn repairs_keep_the_spread_and_end_only_when_no_fragment_has_a_drive() {
    let (mut dice, mut repaired) = (Dice::new(1), 0);
    for seed in 0..1000 {
        let counts: Vec<u64> = (0..3 + dice.below(3)).map(|_| 1 + dice.below(4)).collect();
        let (mut topology, text) = (cluster(&counts), *dice.pick(&["2+1", "2+2", "4+2", "6+3"]));
        let Some(drives) = place(&topology.counted(), scheme(text), topology.needed, seed) else {
            continue;
        };
        let drives: Vec<u64> = drives.iter().map(|drive| drive.id.0).collect();
        let mut pack = pack(1, text, GIB, &drives);
        for _ in 0..3 {
            let slot = dice.below(drives.len() as u64) as usize;
            match dice.below(3) {
                0 => pack.row.slots[slot].damaged = true,
                1 => drive(&mut topology, drives[slot]).state = DriveState::Draining,
                _ => lose(&mut topology, drives[slot]),
            }
        }
        for _ in 0..3 {
            let moves = moves_of(&topology, &pack, seed);
            assert!(
                moves
                    .iter()
                    .all(|(slot, _)| must_move(&topology, &pack, *slot))
            );
            carry_out(&topology, &mut pack, &moves);
            repaired += moves.len();
        }
        let before = domains_of(&topology, &pack);
        for slot in (0..drives.len()).filter(|slot| must_move(&topology, &pack, *slot)) {
            for to in topology
                .drives
                .values()
                .filter(|drive| drive.takes_fragments())
            {
                let mut after = before.clone();
                after[slot] = to.domains();
                let is_free = after.iter().filter(|other| other.drive == to.id.0).count() == 1;
                let reached = Tolerance::of_pack(&after, scheme(text).parity());
                assert!(
                    !(is_free && reached.covers(topology.needed)),
                    "seed {seed}: slot {slot} could move to {to:?}"
                );
            }
        }
    }
    assert!(repaired > 1000, "{repaired}");
}

#[test]
fn packs_of_a_single_node_spread_when_it_becomes_a_cluster() {
    let (topology, mut pack) = (cluster(&[6, 2, 2]), pack(1, "4+2", GIB, &SIX));
    assert_eq!(indexes(&planned(&topology, &[pack.clone()]).repairs), [1]);
    let moves = moves_of(&topology, &pack, 1);
    assert_eq!(moves.len(), 4);
    carry_out(&topology, &mut pack, &moves);
    assert!(planned(&topology, &[pack]).is_empty());
}

#[test]
fn pack_that_cannot_spread_yet_is_still_rebuilt() {
    let (mut topology, pack) = (cluster(&[7, 0, 0]), pack(1, "4+2", GIB, &SIX));
    assert_eq!(moves_of(&topology, &pack, 1), []);
    lose(&mut topology, 6);
    assert_eq!(moves_of(&topology, &pack, 1), [(5, DriveId(7))]);
}

#[test]
fn emptiest_packs_are_repacked_first_and_sooner_when_space_is_short() {
    let mut topology = Topology::uniform(1, 6);
    let packs = [90, 70, 10, 40, 99].map(|percent| with_live(percent, percent));
    assert_eq!(
        repacks(&planned(&topology, &packs)),
        [vec![10, 40], vec![70]]
    );
    topology
        .drives
        .values_mut()
        .for_each(|drive| drive.free = TIB / 50);
    assert_eq!(
        repacks(&planned(&topology, &packs)),
        [vec![10, 40], vec![70], vec![90]]
    );
}

#[test]
fn packs_of_different_shards_and_unreadable_packs_are_not_combined() {
    let mut packs = [with_live(1, 10), with_live(2, 20), with_live(3, 30)];
    packs[1].vshard = VShard(1);
    packs[2].row.slots[..3]
        .iter_mut()
        .for_each(|slot| slot.damaged = true);
    assert_eq!(
        repacks(&planned(&Topology::uniform(1, 6), &packs)),
        [[1], [2]]
    );
}

#[test]
fn packs_of_another_scheme_are_converted_and_degraded_ones_come_first() {
    let mut topology = Topology::uniform(1, 7);
    lose(&mut topology, 7);
    let packs = [
        with_live(1, 100),
        pack(2, "2+1", GIB, &[1, 2, 3]),
        pack(3, "2+1", GIB, &[5, 6, 7]),
    ];
    let inputs = TaskInputs {
        convert_to: Some(scheme("4+2")),
        ..inputs(&topology)
    };
    assert_eq!(repacks(&plan(&rows(&packs), &inputs)), [[3], [2]]);
}

#[test]
fn packs_are_not_converted_to_a_parity_that_they_never_had() {
    let topology = cluster(&[12, 12, 0]);
    let packs = [
        pack(1, "2+2", GIB, &[1, 2, 13, 14]),
        pack(2, "1+1", GIB, &[1, 13]),
    ];
    let inputs = TaskInputs {
        convert_to: Some(scheme("3+3")),
        ..inputs(&topology)
    };
    assert_eq!(repacks(&plan(&rows(&packs), &inputs)), [[2]]);
}

#[test]
fn small_packs_are_merged_sixteen_of_a_size_at_a_time() {
    let topology = Topology::uniform(1, 6);
    let mut packs: Vec<_> = (1..=15)
        .map(|index| pack(index, "4+2", MIB + index, &SIX))
        .collect();
    packs.push(pack(16, "4+2", 32 * MIB, &SIX));
    assert!(planned(&topology, &packs).is_empty());
    packs.push(pack(17, "4+2", 2 * MIB, &SIX));
    assert_eq!(
        repacks(&planned(&topology, &packs)),
        [(1..=15).chain([17]).collect::<Vec<_>>()]
    );
    let busy = TaskInputs {
        merges: false,
        ..inputs(&topology)
    };
    assert!(plan(&rows(&packs), &busy).is_empty());
}

#[test]
fn new_drive_gets_its_share_and_no_fragment_moves_twice() {
    let cases: [(&[u64], &[u64], u64, u64); 3] = [
        (&[7], &SIX, 7, 45),
        // Only the fragments of its own node can move to it.
        (&[2, 2, 3], &SIX, 7, 39),
        (&[2, 2, 2, 2], &SIX, 8, 39),
    ];
    for (counts, drives, new, at_least) in cases {
        let mut topology = cluster(counts);
        let mut packs: Vec<_> = (0..60)
            .map(|index| pack(index, "4+2", GIB, drives))
            .collect();
        let (len, mut moved) = (packs[0].file_len(), BTreeSet::new());
        loop {
            let mut used: BTreeMap<DriveId, u64> = BTreeMap::new();
            for (drive, _) in packs.iter().flat_map(StoredPack::live_files) {
                *used.entry(drive).or_default() += len;
            }
            for drive in topology.drives.values_mut() {
                drive.fragment_bytes = used.get(&drive.id).copied().unwrap_or(0);
            }
            let rebalance = planned(&topology, &packs).rebalance;
            if rebalance.is_empty() {
                break;
            }
            for (pack, moves) in rebalance {
                let index = pack.id.0.index as usize;
                assert!(moved.insert((index, moves[0].0)), "{counts:?}");
                carry_out(&topology, &mut packs[index], &moves);
            }
        }
        let fragments = drive(&mut topology, new).fragment_bytes / len;
        assert!(fragments >= at_least, "{counts:?}: {fragments}");
    }
}

#[test]
fn overfull_drive_is_relieved_although_no_drive_is_far_below_the_average() {
    let packs: Vec<_> = (0..4).map(|index| pack(index, "4+2", GIB, &SIX)).collect();
    for (fullest, is_relieved) in [(108, false), (125, true)] {
        let mut topology = cluster(&[12]);
        for drive in topology.drives.values_mut() {
            drive.fragment_bytes = 100 << 20;
        }
        drive(&mut topology, 1).fragment_bytes = fullest << 20;
        let moves = planned(&topology, &packs).rebalance;
        assert_eq!(!moves.is_empty(), is_relieved);
        assert!(moves.iter().all(|(_, slots)| slots[0].0 == 0));
    }
}

#[test]
fn groups_do_not_all_move_fragments_to_the_same_drive() {
    let mut topology = cluster(&[12]);
    for full in SIX {
        drive(&mut topology, full).fragment_bytes = 100 << 20;
    }
    let packs = rows(&[pack(0, "4+2", GIB, &SIX), pack(1, "4+2", GIB, &SIX)]);
    let first_destination = |seed| {
        let mut inputs = inputs(&topology);
        inputs.seed = seed;
        plan(&packs, &inputs).rebalance[0].1[0].1
    };
    assert_eq!(
        (0..64)
            .map(first_destination)
            .collect::<BTreeSet<_>>()
            .len(),
        6
    );
}

#[test]
#[ignore = "slow"]
fn sixty_four_groups_fill_a_hundred_drives_evenly() {
    const GROUPS: usize = 64;
    const PACKS: usize = 40 * GROUPS;
    fn account(topology: &mut Topology, pack: &StoredPack, sign: i64) {
        for (DriveId(id), _) in pack.live_files() {
            let drive = drive(topology, id);
            drive.fragment_bytes = drive
                .fragment_bytes
                .strict_add_signed(sign * pack.file_len() as i64);
            drive.free = drive.capacity - drive.fragment_bytes;
        }
    }
    let mut topology = Topology::uniform(100, 1);
    for drive in topology.drives.values_mut() {
        drive.zone = (drive.node % 5).to_string();
        topology.zones.insert(drive.node, drive.zone.clone());
    }
    let target = crate::plan::scheme::target(&topology).unwrap();
    let mut groups = vec![Vec::new(); GROUPS];
    for number in 0..PACKS {
        let all: Vec<_> = topology.drives.values().collect();
        let chosen = place(&all, target, topology.needed, number as u64).unwrap();
        let chosen: Vec<u64> = chosen.iter().map(|drive| drive.id.0).collect();
        let pack = pack((number / GROUPS) as u64, &target.to_string(), GIB, &chosen);
        account(&mut topology, &pack, 1);
        groups[number % GROUPS].push(pack);
    }
    let fills = |topology: &Topology| {
        let bytes = || topology.drives.values().map(|drive| drive.fragment_bytes);
        let mean = bytes().sum::<u64>() as f64 / 100.0;
        [bytes().min(), bytes().max()].map(|bytes| bytes.unwrap() as f64 / mean)
    };
    let (placed, mut moved) = (fills(&topology), 0);
    for seed in 0..2 * GROUPS {
        let packs = &mut groups[seed % GROUPS];
        let inputs = TaskInputs {
            seed: seed as u64,
            ..inputs(&topology)
        };
        for (pack, moves) in plan(&rows(packs), &inputs).rebalance {
            let pack = &mut packs[pack.id.0.index as usize];
            account(&mut topology, pack, -1);
            carry_out(&topology, pack, &moves);
            account(&mut topology, pack, 1);
            moved += 1;
        }
    }
    let [least, most] = fills(&topology);
    println!(
        "{PACKS} packs of {target}: fill {placed:.3?} of the mean, {least:.3} to {most:.3} after {moved} moves"
    );
    assert!(least >= 0.9 && most <= 1.1);
}
