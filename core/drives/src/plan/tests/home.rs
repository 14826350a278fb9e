//! What joining nodes change.

use super::*;
use crate::plan::health::must_move;
use crate::plan::home::confine;
use crate::plan::placement::place;
use crate::plan::scheme::{SchemeChoice, target};

fn two_nodes(counts: [u64; 2], choice: SchemeChoice) -> Topology {
    let needed = Tolerance::default();
    confine(
        Topology {
            needed,
            choice,
            ..cluster(&counts)
        },
        &[1].into(),
    )
}

#[test]
fn new_packs_are_readable_without_the_second_node() {
    let fixed = |text| SchemeChoice::Fixed(scheme(text));
    for (counts, choice, expected) in [
        ([3, 3], SchemeChoice::Auto, "2+1"),
        ([2, 9], SchemeChoice::Auto, "1+1"),
        ([1, 1], SchemeChoice::Auto, "1+1"),
        ([1, 5], SchemeChoice::Auto, "1+2"),
        ([4, 4], SchemeChoice::Parity(1), "3+1"),
        ([2, 2], SchemeChoice::Parity(2), "2+2"),
        ([3, 3], fixed("2+1"), "2+1"),
        ([3, 3], fixed("3+3"), "3+3"),
        ([3, 3], fixed("4+2"), "2+2"),
        ([5, 1], fixed("4+2"), "3+2"),
    ] {
        let (topology, expected) = (two_nodes(counts, choice), scheme(expected));
        assert_eq!(target(&topology), Some(expected), "{counts:?}, {choice:?}");
        for seed in 0..20 {
            let drives = place(&topology.working(), expected, topology.needed, seed).unwrap();
            assert!(drives.iter().filter(|drive| drive.node == 1).count() >= expected.data());
        }
    }
}

#[test]
fn fragments_on_the_second_node_move_back() {
    let topology = two_nodes([3, 3], SchemeChoice::Auto);
    let spread = pack(1, "2+1", MIB, &[1, 4, 5]);
    assert_eq!(
        [0, 1, 2].map(|slot| must_move(&topology, &spread, slot)),
        [false, true, true]
    );
}

#[test]
fn first_node_without_drives_uses_the_second_only_if_it_already_does() {
    assert_eq!(target(&two_nodes([0, 3], SchemeChoice::Auto)), None);
    let mut used = cluster(&[0, 3]);
    used.needed = Tolerance::default();
    drive(&mut used, 1).fragment_bytes = MIB;
    assert_eq!(target(&confine(used, &[1].into())), Some(scheme("2+1")));
}

#[test]
fn joining_nodes_never_lower_the_parity() {
    let parity = |topology: Topology| target(&topology).unwrap().parity();
    for (first, second) in (1..=15).flat_map(|first| [1, 2, 5, 14].map(|second| (first, second))) {
        for third in [0, 1, 3, 14] {
            let steps = [
                cluster(&[first]),
                two_nodes([first, second], SchemeChoice::Auto),
                cluster(&[first, second, third]),
                cluster(&[first, second, third, 1]),
            ];
            assert!(steps.map(parity).is_sorted(), "{first}, {second}, {third}");
        }
    }
}
