//! Network partitions between nodes on hosts with separate networks.
//!
//! Elsewhere: the network (`network`), the client workload and its checks (`load`).

use std::time::{Duration, Instant};

use super::is_full;
use super::load::{GOES_ON, Load};
use super::namespaces::rerun_in_namespaces;
use super::network::{CUT, Network, NetworkLink};
use super::world::Cluster;

/// The behavior that clients see on the node that was the leader when the fault started.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Leader {
    ServesOn,
    /// It has a majority intermittently.
    Struggles,
    /// It reaches no majority.
    Refuses,
}

struct Fault {
    name: &'static str,
    seconds: u32,
    leader: Leader,
    /// Called every second with the initial leader.
    at: fn(&Network, usize, u32),
}

const QUICK: [Fault; 3] = [
    Fault {
        name: "the leader and one other node do not reach each other",
        seconds: 8,
        leader: Leader::ServesOn,
        at: |network, leader, _| {
            network.set(leader, (leader + 1) % 3, CUT);
            network.set((leader + 1) % 3, leader, CUT);
        },
    },
    Fault {
        name: "the leader is cut off",
        seconds: 8,
        leader: Leader::Refuses,
        at: |network, leader, _| network.set_around(leader, CUT),
    },
    Fault {
        name: "the leader hears the others, and they do not hear it",
        seconds: 3,
        leader: Leader::Refuses,
        at: |network, leader, _| {
            network.set(leader, (leader + 1) % 3, CUT);
            network.set(leader, (leader + 2) % 3, CUT);
        },
    },
];

const OTHERS: [Fault; 4] = [
    Fault {
        name: "the others hear the leader, and it does not hear them",
        seconds: 8,
        leader: Leader::Refuses,
        at: |network, leader, _| {
            network.set((leader + 1) % 3, leader, CUT);
            network.set((leader + 2) % 3, leader, CUT);
        },
    },
    Fault {
        name: "the leader is cut off every other second",
        seconds: 12,
        leader: Leader::Struggles,
        at: |network, leader, second| match second % 2 {
            0 => network.set_around(leader, CUT),
            _ => network.heal(),
        },
    },
    Fault {
        name: "one packet of five is lost between all nodes",
        seconds: 12,
        leader: Leader::ServesOn,
        at: |network, _, _| {
            let lossy = NetworkLink {
                loss: 20,
                ..NetworkLink::default()
            };
            (0..3).for_each(|node| network.set_around(node, lossy));
        },
    },
    Fault {
        name: "a packet takes 50 ms between any two nodes",
        seconds: 12,
        leader: Leader::ServesOn,
        at: |network, _, _| {
            let slow = NetworkLink {
                delay: Duration::from_millis(50),
                ..NetworkLink::default()
            };
            (0..3).for_each(|node| network.set_around(node, slow));
        },
    },
];

/// Clients write and read through every node. The majority side stays available, and the minority
/// side returns 503 and no stale data. After healing, every node has everything.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn isolated_node_serves_no_stale_data_and_the_majority_continues() {
    let Some(dir) = rerun_in_namespaces() else {
        return;
    };
    let network = Network::new(&dir);
    let hosts = network.clone();
    let cluster = Cluster::start_with(move |node, data_dir| hosts.setup(node, data_dir)).await;
    let load = Load::begin(&cluster).await;
    for fault in &QUICK {
        endure(fault, &network, &cluster, &load).await;
    }
    for fault in OTHERS.iter().filter(|_| is_full()) {
        endure(fault, &network, &cluster, &load).await;
    }
}

async fn endure(fault: &Fault, network: &Network, cluster: &Cluster, load: &Load) {
    let leader = cluster.status()["groups"][1]["leader"].as_u64().unwrap() as usize - 1;
    let fails = async {
        let began = Instant::now();
        let mut unready = None;
        for second in 0..fault.seconds {
            (fault.at)(network, leader, second);
            while began.elapsed() < Duration::from_secs(u64::from(second) + 1) {
                let ready = cluster.server(leader).http_get("/readyz").await;
                if ready.is_some_and(|(status, _)| status == 503) {
                    unready.get_or_insert_with(|| began.elapsed());
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
        network.heal();
        unready
    };
    let (seen, unready) = load.during(cluster, &[0, 1, 2], fails).await;
    let equal = cluster.equal().await;
    load.verify(cluster).await;
    println!(
        "{}, {} s: /readyz fails after {unready:.1?}; all copies equal {equal:.1?} after the end",
        fault.name, fault.seconds
    );
    for (node, seen) in seen.iter().enumerate() {
        let led = if node == leader { "led" } else { "   " };
        println!("  node {node} {led} {seen:.1?}");
    }
    // Writes that it sent before the fault may still be acknowledged.
    let alone = Duration::from_secs(u64::from(fault.seconds) - 1);
    for (node, seen) in seen.iter().enumerate() {
        match fault.leader {
            Leader::Refuses if node == leader => {
                assert!(
                    seen.gap > alone,
                    "the isolated leader kept serving: {seen:?}"
                );
            }
            Leader::Struggles if node == leader => {}
            _ => assert!(seen.gap < GOES_ON, "node {node}: {seen:?}"),
        }
    }
    if fault.leader == Leader::Refuses && fault.seconds >= 8 {
        let after = unready.expect("a node without a majority is not ready");
        assert!(
            after > Duration::from_secs(3),
            "/readyz fails after {after:?}"
        );
    }
}
