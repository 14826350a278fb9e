//! No command, and no joining node, lowers what existing objects survive without a warning.
//!
//! Always true: what they survive is computed from the files on the disks, not from the status.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_checks::PackRows;
use minikv_cluster::kv::{CreateBucket, KvError, Versioning};
use minikv_drives::{PlannedChange, Scheme, SchemeChoice};
use minikv_node::ClusterError;
use minikv_sim::{SimNet, run};
use minikv_tests::Poller;
use minikv_tests::client::TENANT;
use minikv_tests::cluster::drive_audit::flush;
use minikv_tests::cluster::drives::{NodeDrives, leave_free};
use minikv_tests::cluster::nodes::{DATA_GROUPS, Nodes, fixed_limits};
use minikv_tests::cluster::objects::{content, put_direct};
use minikv_tests::cluster::three_nodes::{LARGE, SMALL, ThreeNodes};
use minikv_tests::cluster::trace::Trace;
use minikv_tests::invariants::packs::fragment_files;
use minikv_tests::rng::Rng;

/// Long enough for a new scheme to settle, and for all packs to be converted and released.
const WATCH_SECONDS: u64 = 60;

#[derive(Debug)]
struct Survival {
    /// `None` while nothing is packed.
    drive_failures: Option<usize>,
    /// The nodes without which some object is unreadable.
    essential_nodes: BTreeSet<u64>,
}

struct Store {
    cluster: ThreeNodes,
    rng: Rng,
    values: Vec<u64>,
    history: Vec<String>,
}

fn unequal_drives(rng: &mut Rng, count: u64) -> NodeDrives {
    let drives = NodeDrives::new(rng.next_u64(), count as usize);
    for disk in drives.disks() {
        disk.set_capacity((16 << 20) << rng.below(3));
    }
    drives
}

impl Store {
    async fn start(seed: u64, drives: u64) -> Store {
        let (net, mut rng, mut limits) = (SimNet::new(seed), Rng::new(seed), fixed_limits());
        limits.scrub_every = Duration::from_secs(3600);
        let nodes = Nodes::with_limits(seed, 1, net.clone(), Trace::default(), limits, 0);
        nodes.drives(1, |own| *own = unequal_drives(&mut rng, drives));
        nodes.start(1);
        let is_ready = || nodes.running(1).is_some_and(|node| node.ready().is_ok());
        Poller::within_secs(60)
            .until("node 1 is ready", is_ready)
            .await;
        nodes.upgrade().await.unwrap();
        let create = CreateBucket {
            name: "bucket".to_owned(),
            tenant: TENANT,
            owner: "owner".to_owned(),
            versioning: Versioning::Off,
            lock: false,
            settings: Bytes::new(),
        };
        let created = nodes.command(
            1,
            |node| async move { node.kv().create_bucket(create).await },
        );
        let bucket = created.await.unwrap().unwrap();
        let mut store = Store {
            cluster: ThreeNodes { nodes, net, bucket },
            rng,
            values: Vec::new(),
            history: vec![format!("seed {seed}: start with {drives} drives")],
        };
        store.write().await.unwrap();
        if drives > 0 {
            flush(&store.cluster.nodes, 1).await.unwrap();
        }
        store
    }

    /// Writes one object through the log, and one straight to the drives.
    async fn write(&mut self) -> Result<(), KvError> {
        let value = LARGE + 5 * self.values.len() as u64;
        self.cluster.try_put(1, &value.to_string(), value).await?;
        self.values.push(value);
        let (bucket, value) = (&self.cluster.bucket, value + 5);
        let put = self.cluster.nodes.command(1, |node| async move {
            let name = value.to_string();
            put_direct(
                &node.kv(),
                bucket,
                name.clone().into(),
                content(value),
                &name,
            )
            .await
        });
        put.await.unwrap()?;
        self.values.push(value);
        Ok(())
    }

    async fn read_all(&self, node: u64) {
        for value in &self.values {
            assert_eq!(
                self.cluster.get(node, &value.to_string()).await,
                content(*value)
            );
        }
    }

    fn survival(&self) -> Survival {
        let (nodes, mut rows, mut files) = (&self.cluster.nodes, PackRows::default(), Vec::new());
        for node in nodes.intact() {
            if let Some(running) = nodes.running(node) {
                rows.collect(&running.kv()).unwrap();
            }
            for disk in nodes.drives(node, |drives| drives.disks()) {
                files.extend(
                    fragment_files(&disk)
                        .into_iter()
                        .map(|(path, _)| (node, path)),
                );
            }
        }
        assert_eq!(rows.groups, usize::from(DATA_GROUPS));
        let voters = self.cluster.node(1).settled_voters().into_values();
        let mut essential_nodes: BTreeSet<u64> =
            voters.filter(|all| all.len() < 3).flatten().collect();
        let mut margins = Vec::new();
        for pack in rows.packs.iter().filter(|pack| pack.attached_bytes() > 0) {
            let holders = (0..pack.row.slots.len()).filter_map(|slot| {
                let path = pack.file(slot)?.1.path(Path::new("/"));
                Some(files.iter().find(|file| file.1 == path)?.0)
            });
            let holders: Vec<u64> = holders.collect();
            let margin = holders
                .len()
                .checked_sub(pack.layout.scheme.data())
                .unwrap();
            let held_by = |node| holders.iter().filter(|holder| **holder == node).count();
            essential_nodes.extend(holders.iter().filter(|node| held_by(**node) > margin));
            margins.push(margin);
        }
        Survival {
            drive_failures: margins.into_iter().min(),
            essential_nodes,
        }
    }

    /// Lets a change take effect. A warning excuses only the kind of failure that it names.
    async fn watch(&mut self, before: Survival, warnings: &str) {
        for second in 0..WATCH_SECONDS {
            clock::sleep(Duration::from_secs(1)).await;
            if second == 15 {
                self.write().await.unwrap();
            }
            let now = self.survival();
            assert!(
                (now.drive_failures >= before.drive_failures
                    || warnings.contains("drive failures"))
                    && (now.essential_nodes.is_subset(&before.essential_nodes)
                        || warnings.contains("node failures")),
                "{before:?} became {now:?} after {:#?}",
                self.history
            );
        }
    }

    async fn join(&mut self, drives: u64) {
        let (before, nodes) = (self.survival(), &self.cluster.nodes);
        let node = nodes.join();
        nodes.crash(node, None);
        nodes.drives(node, |own| *own = unequal_drives(&mut self.rng, drives));
        nodes.start(node);
        self.history
            .push(format!("node {node} joins with {drives} drives"));
        self.watch(before, "").await;
    }

    /// Does what the command line does. Returns whether the change was accepted.
    async fn change(&mut self, change: PlannedChange) -> bool {
        let before = self.survival();
        let sent = self.cluster.nodes.command(1, |node| async move {
            let drives = node.drives();
            let warnings = drives.impact(change).await.unwrap().join("; ");
            let is_accepted = match change {
                PlannedChange::DrainDrive(drive) => drives.drain(drive).await.is_ok(),
                PlannedChange::RemoveDrive(drive) => drives.remove(drive, false).await.is_ok(),
                PlannedChange::SetScheme(choice) => drives.set_scheme(choice).await.is_ok(),
                PlannedChange::DrainNode(other) => node.drain(other).await.is_ok(),
                PlannedChange::RemoveNode(other) => node.remove(other, false).await.is_ok(),
            };
            is_accepted.then_some(warnings)
        });
        let Some(warnings) = sent.await.unwrap() else {
            return false;
        };
        if let PlannedChange::RemoveNode(node) = change {
            self.cluster.nodes.mark_removed(node);
            self.cluster.nodes.crash(node, None);
        }
        self.history.push(format!("{change:?}: {warnings}"));
        self.watch(before, &warnings).await;
        true
    }

    async fn random_change(&mut self, drives: u64) {
        let [data, parity] = [4, 3].map(|end| 1 + self.rng.below(end) as usize);
        let drive = 1 + self.rng.below(drives.max(1));
        let change = match self.rng.below(6) {
            0 => PlannedChange::DrainDrive(drive),
            1 => PlannedChange::RemoveDrive(drive),
            2 => PlannedChange::DrainNode(1 + self.rng.below(self.cluster.nodes.count())),
            3 => PlannedChange::SetScheme(SchemeChoice::Auto),
            4 => PlannedChange::SetScheme(SchemeChoice::Parity(parity)),
            _ => PlannedChange::SetScheme(SchemeChoice::Fixed(Scheme::new(data, parity).unwrap())),
        };
        self.change(change).await;
    }

    async fn force_out(&self, other: u64) -> Result<(), ClusterError> {
        let nodes = &self.cluster.nodes;
        nodes
            .command(1, |node| async move { node.remove(other, true).await })
            .await
            .unwrap()
    }
}

#[test]
#[ignore = "slow"]
fn second_node_joins_and_leaves_without_lowering_the_tolerance() {
    for first in [3, 1, 0] {
        run(first, async move {
            let mut store = Store::start(first, first).await;
            store.join(3).await;
            assert!(store.force_out(1).await.is_err());
            assert!(store.change(PlannedChange::DrainNode(2)).await);
            assert!(store.change(PlannedChange::RemoveNode(2)).await);
            store.read_all(1).await;
        });
    }
}

/// `MINIKV_GROWTH_SEEDS` sets the number of seeds.
#[test]
#[ignore = "slow"]
fn no_command_lowers_the_tolerance_without_a_warning() {
    let seeds = std::env::var("MINIKV_GROWTH_SEEDS").map_or(4, |text| text.parse().unwrap());
    for seed in 1..=seeds {
        run(seed, async move {
            let mut rng = Rng::named(seed, "drives");
            let counts = [10, 6, 3].map(|end| rng.below(end));
            let mut store = Store::start(seed, counts[0]).await;
            for nodes in 1..=3 {
                if nodes > 1 {
                    store.join(counts[nodes - 1]).await;
                }
                for _ in 0..2 {
                    store.random_change(counts[..nodes].iter().sum()).await;
                }
            }
            store.read_all(1).await;
        });
    }
}

#[test]
fn running_node_that_objects_need_cannot_be_forced_out() {
    run(1, async {
        let mut store = Store::start(1, 1).await;
        store.join(1).await;
        let nodes = &store.cluster.nodes;
        nodes.drives(1, |drives| drives.unplug(0));
        let error = store.force_out(2).await.unwrap_err().to_string();
        assert!(error.contains("node 2 is running"), "{error}");
        nodes.crash(2, None);
        let change = PlannedChange::RemoveNode(2);
        let warnings = nodes.command(1, |node| async move { node.drives().impact(change).await });
        assert!(warnings.await.unwrap().unwrap()[0].contains("will be lost"));
        store.force_out(2).await.unwrap();
    });
}

#[test]
#[ignore = "slow"]
fn third_node_without_drives_keeps_space_for_small_writes_during_an_outage() {
    run(1, async {
        let mut store = Store::start(1, 2).await;
        store.join(2).await;
        store.join(0).await;
        let nodes = store.cluster.nodes.clone();
        leave_free(&nodes.disk(3), 6 << 20);
        nodes.crash(2, None);
        clock::sleep(Duration::from_secs(40)).await;
        while store.write().await.is_ok() {}
        assert!(store.values.len() > 16);
        for number in 0..50 {
            store
                .cluster
                .put(1, &format!("small-{number}"), SMALL)
                .await;
        }
        nodes.start(2);
        clock::sleep(Duration::from_secs(WATCH_SECONDS)).await;
        nodes.crash(1, None);
        clock::sleep(Duration::from_secs(10)).await;
        store.cluster.put(2, "large", LARGE).await;
        store.read_all(2).await;
    });
}
