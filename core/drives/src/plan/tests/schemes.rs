//! The choice of a scheme, and the drives that it is chosen for.

use minikv_base::ids::{GroupId, NodeId};
use minikv_cluster::group::cluster_cache::ClusterState;
use minikv_cluster::pack::DriveMap;
use minikv_proto::drive::{DriveReport, NodeDrives};
use minikv_proto::row::NodeState;

use super::*;
use crate::plan::placement::place;
use crate::plan::scheme::{SchemeChoice, fallback, target, why_not};
use crate::plan::topology::NodeReports;

#[test]
fn automatic_scheme_follows_the_documented_table() {
    let page = include_str!("../../../../../docs/internals/decisions/drives.md");
    let table = [
        (1, 1, "1+0"),
        (1, 2, "1+1"),
        (1, 3, "2+1"),
        (1, 4, "2+2"),
        (1, 5, "3+2"),
        (1, 6, "4+2"),
        (1, 9, "6+3"),
        (1, 12, "8+3"),
        (1, 14, "10+4"),
        (3, 1, "2+1"),
        (3, 2, "4+2"),
        (3, 3, "6+3"),
        (4, 3, "8+4"),
        (5, 3, "10+4"),
        (14, 1, "10+4"),
    ];
    for (nodes, drives, expected) in table {
        let found = target(&Topology::uniform(nodes, drives));
        assert_eq!(
            found,
            Some(scheme(expected)),
            "{nodes} nodes with {drives} drives"
        );
        let line = format!("| {nodes} | {drives} | {expected} |");
        assert!(page.contains(&line), "{line}");
    }
    for (nodes, expected) in [(3, "6+3"), (4, "8+4"), (100, "10+4")] {
        assert_eq!(
            target(&Topology::uniform(nodes, 12)),
            Some(scheme(expected))
        );
    }
}

#[test]
fn automatic_scheme_can_be_placed_on_any_mix_of_nodes_and_zones() {
    let mut dice = Dice::new(1);
    for seed in 0..300 {
        let mut counts: Vec<u64> = (0..=dice.below(8)).map(|_| dice.below(5)).collect();
        counts[0] += 1;
        let (mut topology, zones) = (cluster(&counts), 1 + dice.below(6));
        for (node, zone) in &mut topology.zones {
            *zone = (node % zones).to_string();
        }
        for drive in topology.drives.values_mut() {
            drive.zone = (drive.node % zones).to_string();
        }
        let members = (counts.len() as u64).min(*dice.pick(&[3, 5]));
        topology.needed = Tolerance::of_group(&topology.members(1..=members));
        let (drives, needed) = (topology.counted(), topology.needed);
        let Some(found) = target(&topology) else {
            // Not even plain copies on all drives would survive enough failures.
            let copies = Scheme::new(1, (drives.len() - 1).min(2)).unwrap();
            assert!(place(&drives, copies, needed, seed).is_none(), "{counts:?}");
            continue;
        };
        let placed = place(&drives, found, needed, seed).unwrap();
        assert!(tolerance_of(&placed, found).covers(needed), "{counts:?}");
        assert!(
            found.parity() >= 2 || drives.len() < 4,
            "{counts:?}: {found}"
        );
    }
}

#[test]
fn data_stays_loose_while_only_one_node_of_a_cluster_has_drives() {
    let topology = cluster(&[12, 0, 0]);
    assert_eq!(target(&topology), None);
    assert_eq!(
        why_not(&topology).unwrap(),
        "12 drives on 1 node cannot hold any scheme and survive the loss of 1 node or 1 zone; add drives to more nodes"
    );
    assert_eq!(target(&cluster(&[12, 12, 0])), Some(scheme("3+3")));
}

#[test]
fn scheme_that_does_not_fit_is_rejected_with_the_largest_that_does() {
    let cases = [
        (1, 6, SchemeChoice::Fixed(scheme("8+2")), "4+2"),
        (3, 4, SchemeChoice::Fixed(scheme("8+3")), "6+3"),
        (3, 1, SchemeChoice::Fixed(scheme("3+0")), "2+1"),
        (1, 4, SchemeChoice::Parity(4), "2+2"),
    ];
    for (nodes, drives, choice, largest) in cases {
        let topology = Topology {
            choice,
            ..Topology::uniform(nodes, drives)
        };
        assert_eq!(target(&topology), None);
        let why = why_not(&topology).unwrap();
        assert!(
            why.ends_with(&format!("the largest scheme that fits is {largest}")),
            "{why}"
        );
    }
}

#[test]
fn operator_chooses_the_scheme_or_its_parity() {
    let cases = [
        (SchemeChoice::Auto, "8+4"),
        (SchemeChoice::Parity(2), "6+2"),
        (SchemeChoice::Parity(4), "12+4"),
        (SchemeChoice::Fixed(scheme("1+2")), "1+2"),
    ];
    for (choice, expected) in cases {
        assert_eq!(SchemeChoice::of_row(Some(choice.to_row())), choice);
        let topology = Topology {
            choice,
            ..Topology::uniform(4, 4)
        };
        assert_eq!(
            (target(&topology), why_not(&topology)),
            (Some(scheme(expected)), None)
        );
    }
}

#[test]
fn lost_drives_do_not_count_unless_no_parity_would_be_left() {
    for (nodes, drives, lost, expected) in [
        (4, 3, 3, "6+3"),
        (4, 4, 4, "8+4"),
        (5, 2, 2, "4+2"),
        (3, 3, 3, "2+2"),
        (3, 1, 1, "1+1"),
        (1, 6, 1, "3+2"),
        (1, 7, 1, "4+2"),
        (1, 2, 1, "1+1"),
        (1, 3, 2, "2+1"),
    ] {
        let mut topology = Topology::uniform(nodes, drives);
        (1..=lost).for_each(|id| lose(&mut topology, id));
        assert_eq!(
            target(&topology),
            Some(scheme(expected)),
            "{nodes} x {drives}"
        );
    }
}

#[test]
fn narrower_scheme_still_has_parity_and_survives_a_node() {
    let narrower = |counts: &[u64], offline: &[u64], full: &[u64]| {
        let mut topology = cluster(counts);
        for id in offline {
            drive(&mut topology, *id).is_online = false;
        }
        let mut with_space = topology.counted();
        with_space.retain(|drive| drive.is_online && !full.contains(&drive.id.0));
        fallback(&topology, &with_space).map(|scheme| scheme.to_string())
    };
    assert_eq!(narrower(&[3, 3, 3], &[7, 8, 9], &[]).unwrap(), "3+3");
    assert_eq!(narrower(&[3, 3, 3], &[4, 5, 6, 7, 8, 9], &[]), None);
    assert_eq!(narrower(&[6], &[1, 2, 3, 4], &[]).unwrap(), "1+1");
    assert_eq!(narrower(&[2], &[1], &[]), None);
    // Full drives never lower the parity.
    assert_eq!(narrower(&[6], &[], &[1]).unwrap(), "3+2");
    assert_eq!(narrower(&[6], &[], &[1, 2, 3]).unwrap(), "1+2");
    assert_eq!(narrower(&[6], &[1], &[2, 3, 4]), None);
}

#[test]
fn topology_combines_rows_node_states_and_reports() {
    use DriveState::{Active, Draining, Lost, Removed};
    // The node, the row and the report; then the state, and whether the drive counts and takes fragments.
    let cases = [
        (
            NodeState::Active,
            Active,
            Some(("", "")),
            (Active, true, true),
        ),
        (NodeState::Active, Active, None, (Active, true, false)),
        (
            NodeState::Active,
            Active,
            Some(("offline", "")),
            (Active, true, false),
        ),
        (
            NodeState::Active,
            Active,
            Some(("", "read-only")),
            (Active, true, false),
        ),
        (NodeState::Active, Lost, None, (Lost, true, false)),
        (
            NodeState::Active,
            Draining,
            Some(("", "")),
            (Draining, false, false),
        ),
        (
            NodeState::Active,
            Removed,
            Some(("", "")),
            (Removed, false, false),
        ),
        (
            NodeState::Draining,
            Active,
            Some(("", "")),
            (Draining, false, false),
        ),
        (NodeState::Gone, Active, None, (Lost, false, false)),
    ];
    let (mut map, mut state, mut reports) = (
        DriveMap::default(),
        ClusterState::default(),
        NodeReports::new(),
    );
    for (id, (of_node, of_row, report, _)) in (1..).zip(cases) {
        let node = row::Node {
            id,
            zone: (id % 3).to_string(),
            state: of_node as i32,
            ..row::Node::default()
        };
        state.nodes.insert(id, node);
        let row = row::Drive {
            id,
            node: id,
            state: of_row as i32,
            ..row::Drive::default()
        };
        map.drives.insert(DriveId(id), row);
        let drives = report.map(|(offline, read_only)| DriveReport {
            drive: id,
            offline: offline.to_owned(),
            read_only: read_only.to_owned(),
            ..DriveReport::default()
        });
        let drives = drives.into_iter().collect();
        reports.insert(
            NodeId(id),
            NodeDrives {
                drives,
                ..NodeDrives::default()
            },
        );
    }
    for (group, nodes) in [(1, vec![1]), (2, vec![1, 2, 3, 4, 5])] {
        let placement = row::Placement {
            nodes,
            ..row::Placement::default()
        };
        state.placements.insert(GroupId(group), placement);
    }
    let topology = Topology::new(&map, &state, &reports);
    assert_eq!(topology.needed, Tolerance { nodes: 2, zones: 1 });
    for (drive, case) in topology.drives.values().zip(cases) {
        assert_eq!(
            (drive.state, drive.is_counted, drive.takes_fragments()),
            case.3,
            "{case:?}"
        );
    }
}
