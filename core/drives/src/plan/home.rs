//! Keeps packs readable wherever their rows are, until the groups are replicated.
//!
//! With fewer than three nodes, each group has one replica, on its *home* node. A pack that also
//! needed another node would be unavailable twice as often.
//!
//! Always true: a new pack has at least k fragments at home, unless home has no drives and the store
//! already depends on those of another node.

use std::collections::BTreeSet;

use minikv_cluster::group::cluster_cache::ClusterState;
use minikv_proto::row::DriveState;

use super::scheme::{self, SchemeChoice};
use super::topology::{DriveInfo, Topology};

/// The nodes that hold the data groups. Empty if any of those groups is replicated.
pub(crate) fn nodes(cluster: &ClusterState) -> BTreeSet<u64> {
    let data = cluster.placements.iter().filter(|(group, _)| group.0 > 0);
    let homes = data.map(|(_, placement)| match placement.nodes[..] {
        [node] => Some(node),
        _ => None,
    });
    homes.collect::<Option<_>>().unwrap_or_default()
}

/// Limits what the drives of other nodes are used for.
pub(super) fn confine(topology: Topology, homes: &BTreeSet<u64>) -> Topology {
    minikv_base::planted!("packs-need-the-second-node" => return topology);
    let is_remote = |drive: &DriveInfo| {
        !homes.contains(&drive.node) && (drive.is_counted || drive.state == DriveState::Draining)
    };
    let mut remote = topology
        .drives
        .values()
        .filter(|drive| is_remote(drive))
        .peekable();
    if homes.is_empty() || remote.peek().is_none() {
        return topology;
    }
    let has_home_drives = !topology.counted().into_iter().all(is_remote);
    if !has_home_drives && remote.any(|drive| drive.fragment_bytes > 0) {
        // These packs cannot move home, and must still be repaired.
        return topology;
    }
    let mut at_home = topology.clone();
    for drive in at_home.drives.values_mut().filter(|drive| is_remote(drive)) {
        (drive.is_counted, drive.is_writable) = (false, false);
        if has_home_drives && drive.state == DriveState::Active {
            drive.state = DriveState::Draining;
        }
    }
    let mut on_both = topology;
    on_both.needed.nodes = 1;
    better_of(at_home, on_both)
}

/// Prefers home, where packs stay complete and can be written while the other node is off. If home
/// has too few drives for the parity, each node gets enough fragments to read a pack.
fn better_of(mut at_home: Topology, mut on_both: Topology) -> Topology {
    let chosen = |topology: &Topology| scheme::chosen_for(topology, &topology.counted());
    let choice = at_home.choice;
    if chosen(&at_home).is_some_and(|scheme| scheme.parity() > 0 || choice != SchemeChoice::Auto) {
        return at_home;
    }
    if chosen(&on_both).is_some() {
        return on_both;
    }
    // A set K+M that needs both nodes keeps only its parity.
    if let SchemeChoice::Fixed(scheme) = choice {
        at_home.choice = SchemeChoice::Parity(scheme.parity());
        on_both.choice = at_home.choice;
    }
    let data = |topology| chosen(topology).map(|scheme| scheme.data());
    if data(&on_both) > data(&at_home) {
        on_both
    } else {
        at_home
    }
}
