//! Which pack a run is appended to.

use minikv_cluster::pack::MAX_LEASES;
use minikv_state::read::{AppendState, AppendablePack};

use super::*;
use crate::plan::appends::{PackChoice, RunRequest, choose};
use crate::plan::space::DriveSpace;

const SIX: [u64; 6] = [1, 2, 3, 4, 5, 6];
const ALL_LEASED: u64 = u64::MAX;

fn idle(index: u64, text: &str, len: u64, drives: &[u64]) -> AppendablePack {
    AppendablePack {
        pack: pack(index, text, len, drives),
        state: AppendState::Idle,
        is_exact: true,
        lease: None,
    }
}

/// The index of the chosen pack, 0 for a new one, or `ALL_LEASED`.
fn chosen(topology: &Topology, packs: &[AppendablePack], offered: u64) -> Option<u64> {
    let space = DriveSpace {
        topology: topology.clone(),
        data_dirs: Default::default(),
    };
    let run = RunRequest {
        len: 8 * MIB,
        needed: topology.needed,
        seed: 1,
    };
    let choice = choose(&space, packs, |pack| pack.id.0.index == offered, &run)?;
    Some(match choice {
        PackChoice::Idle(pack) => pack.id.0.index,
        PackChoice::New(..) => 0,
        PackChoice::AllLeased => ALL_LEASED,
    })
}

#[test]
fn fullest_pack_that_is_not_taken_comes_first() {
    let topology = cluster(&[7]);
    let mut packs = [1, 3, 2].map(|n| idle(n, "4+2", n * 100 * MIB, &SIX));
    assert_eq!(chosen(&topology, &packs, 0), Some(3));
    assert_eq!(chosen(&topology, &packs, 3), Some(2));
    packs[2].state = AppendState::Closed;
    assert_eq!(chosen(&topology, &packs, 3), Some(1));
    assert_eq!(chosen(&topology, &packs[1..], 3), Some(0));
}

#[test]
fn pack_is_skipped_unless_it_is_as_good_as_a_new_one() {
    let flaws: [fn(&mut Topology, &mut AppendablePack); 7] = [
        |topology, _| drive(topology, 2).is_online = false,
        |topology, _| drive(topology, 2).is_writable = false,
        |topology, _| drive(topology, 2).state = DriveState::Draining,
        |topology, _| drive(topology, 2).free = MIB,
        |_, one| one.pack.row.slots[1].damaged = true,
        |_, one| one.pack.row.live /= 2,
        |_, one| *one = idle(1, "3+2", 100 * MIB, &SIX[..5]),
    ];
    for (number, flaw) in flaws.into_iter().enumerate() {
        let (mut topology, mut one) = (cluster(&[7]), idle(1, "4+2", 100 * MIB, &SIX));
        flaw(&mut topology, &mut one);
        assert_eq!(chosen(&topology, &[one], 0), Some(0), "flaw {number}");
    }
}

#[test]
fn run_goes_to_the_log_rather_than_to_a_narrower_scheme() {
    let mut topology = cluster(&[6]);
    drive(&mut topology, 2).is_online = false;
    assert_eq!(chosen(&topology, &[], 0), None);
}

#[test]
fn leases_of_a_shard_are_limited() {
    let topology = cluster(&[6]);
    let leased = (1..=MAX_LEASES as u64).map(|index| {
        let one = idle(index, "4+2", MIB, &SIX);
        AppendablePack {
            state: AppendState::Leased,
            lease: Some(one.pack.id.0),
            ..one
        }
    });
    let leased: Vec<_> = leased.collect();
    assert_eq!(chosen(&topology, &leased[1..], 0), Some(0));
    assert_eq!(chosen(&topology, &leased, 0), Some(ALL_LEASED));
}
