//! Runs the tests of a single server against a cluster of five nodes instead, if `MINIKV_TEST_FIVE_NODES` is set.
//!
//! The server that a test starts, stops and sends requests to is then a gateway, which hosts no group, or the fifth node. Every group
//! has three replicas and the leaders are spread, so no node hosts everything either.
//!
//! Always true: each test directory has its own cluster, which outlives restarts of the test's server and is killed when the test's
//! thread ends.
//!
//! Elsewhere: the suites that run this way (`tests/scripts/five_nodes.sh`).

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use minikv_server::credentials;
use minikv_tests::Poller;
use minikv_tests::server::free_port;
use serde_json::Value;
use tempfile::TempDir;

use super::{Server, ok};

const NODES: usize = 5;
const SETTLE_TIMEOUT: Duration = Duration::from_secs(180);

type Variables<'a> = &'a [(&'a str, &'a str)];

thread_local! {
    /// By test directory: the cluster, and the address of the test's server if that is a node.
    static CLUSTERS: RefCell<BTreeMap<PathBuf, (Cluster, String)>> = const { RefCell::new(BTreeMap::new()) };
}

pub struct Cluster {
    /// Each with its working directory, which is removed after the node is killed.
    nodes: Vec<(Server, TempDir)>,
}

pub fn is_enabled() -> bool {
    std::env::var_os("MINIKV_TEST_FIVE_NODES").is_some()
}

/// Whether the calling test must return because it needs a single node. It is then reported as skipped.
pub fn skips(reason: &str) -> bool {
    if is_enabled() {
        minikv_base::skipped::report(&format!("needs a single node: {reason}"));
    }
    is_enabled()
}

/// Starts a gateway with `args`, and first its cluster if `dir` has none yet. Every process gets `variables`.
pub fn start_gateway(
    dir: &Path,
    args: &[&str],
    variables: Variables<'_>,
) -> Result<Server, String> {
    CLUSTERS.with_borrow_mut(|clusters| {
        let (cluster, _) = clusters
            .entry(dir.to_owned())
            .or_insert_with(|| (Cluster::start(variables), String::new()));
        let invitation = cluster.gateway_invitation();
        let role = [("MINIKV_ROLE", "gateway"), ("MINIKV_JOIN", &invitation)];
        let gateway = Server::spawn(dir, args, &[variables, &role].concat())?;
        cluster.write_credentials(dir, &gateway);
        Ok(gateway)
    })
}

/// Starts the fifth node with `args`, and first the other four if `dir` has no cluster yet.
pub(super) fn start_fifth_node(
    dir: &Path,
    args: &[&str],
    variables: Variables<'_>,
) -> Result<Server, String> {
    CLUSTERS.with_borrow_mut(|clusters| {
        if let Some((_, address)) = clusters.get(dir) {
            return spawn_node(dir, args, variables, address);
        }
        let cluster = Cluster::join(NODES - 1, variables);
        let (address, invitation) = (free_address(), cluster.invitation(&[]));
        let variables = [variables, &[("MINIKV_JOIN", &invitation)]].concat();
        let node = spawn_node(dir, args, &variables, &address)?;
        cluster.balance(Some(dir));
        clusters.insert(dir.to_owned(), (cluster, address));
        Ok(node)
    })
}

/// The working directory and HTTP port of each node that was started for the server in `dir`.
pub fn other_nodes(dir: &Path) -> Vec<(PathBuf, String)> {
    CLUSTERS.with_borrow(|clusters| {
        let cluster = clusters.get(dir).into_iter();
        let nodes = cluster.flat_map(|(cluster, _)| &cluster.nodes);
        nodes
            .map(|(node, home)| (home.path().to_owned(), node.http.clone()))
            .collect()
    })
}

fn free_address() -> String {
    format!("127.0.0.1:{}", free_port())
}

fn spawn_node(
    dir: &Path,
    args: &[&str],
    variables: Variables<'_>,
    address: &str,
) -> Result<Server, String> {
    let addresses = ["--rpc-addr", address, "--advertise-addr", address];
    Server::spawn(dir, &[args, &addresses].concat(), variables)
}

fn json(dir: &Path, args: &[&str]) -> Value {
    serde_json::from_str(&ok(dir, &[args, &["--json"]].concat())).unwrap()
}

/// Whether a node hosts exactly the groups that are placed on it, as a voter, and every node has some.
fn is_settled(node_dir: &Path) -> bool {
    let cluster = json(node_dir, &["cluster", "status"]);
    let items = |list: &Value| list.as_array().unwrap().clone();
    let ids = |groups: &[Value]| Vec::from_iter(groups.iter().map(|group| group["id"].clone()));
    let mut placed = items(&cluster["groups"]);
    placed.retain(|group| items(&group["placed"]).contains(&cluster["this"]));
    let has_groups = |node: &Value| !items(&node["groups"]).is_empty();
    items(&cluster["nodes"]).iter().all(has_groups)
        && placed.iter().all(|group| group["settled"] == true)
        && ids(&items(&json(node_dir, &["status"])["groups"])) == ids(&placed)
}

impl Cluster {
    /// Five balanced nodes. Each gets `variables`.
    pub fn start(variables: Variables<'_>) -> Cluster {
        let cluster = Cluster::join(NODES, variables);
        cluster.balance(None);
        cluster
    }

    /// The working directories of the nodes, the founder's first.
    pub fn homes(&self) -> impl Iterator<Item = &Path> {
        self.nodes.iter().map(|(_, home)| home.path())
    }

    /// The output of `minikv status --json` on each node.
    pub fn statuses(&self) -> Vec<Value> {
        self.homes().map(|home| json(home, &["status"])).collect()
    }

    pub fn gateway_invitation(&self) -> String {
        self.invitation(&["--role", "gateway"])
    }

    fn join(count: usize, variables: Variables<'_>) -> Cluster {
        let mut cluster = Cluster { nodes: Vec::new() };
        while cluster.nodes.len() < count {
            let home = tempfile::tempdir().unwrap();
            let invitation = (!cluster.nodes.is_empty()).then(|| cluster.invitation(&[]));
            let mut variables = variables.to_vec();
            variables.extend(invitation.as_deref().map(|text| ("MINIKV_JOIN", text)));
            let node = spawn_node(home.path(), &[], &variables, &free_address());
            cluster.nodes.push((node.unwrap(), home));
        }
        cluster
    }

    /// TOKEN@HOST:PORT
    fn invitation(&self, args: &[&str]) -> String {
        let founder = self.nodes[0].1.path();
        let made = json(founder, &[&["cluster", "token"], args].concat());
        let text = |name: &str| made[name].as_str().unwrap();
        format!("{}@{}", text("token"), text("address"))
    }

    /// Waits until the groups are in place, and spreads their leaders. `other`: the directory of a node that the test owns.
    fn balance(&self, other: Option<&Path>) {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        for home in self.homes().chain(other) {
            let left = deadline.saturating_duration_since(Instant::now());
            let settled = Poller::within(left)
                .every_ms(500)
                .try_until_blocking(|| is_settled(home));
            assert!(settled.is_ok(), "{}", ok(home, &["cluster", "status"]));
        }
        ok(self.nodes[0].1.path(), &["rebalance", "--yes"]);
    }

    /// A gateway writes no `credentials.toml`. This file makes a test's commands use the gateway's
    /// S3 port. A gateway rejects some admin commands, so those go to a node that does not host
    /// group 0.
    fn write_credentials(&self, dir: &Path, gateway: &Server) {
        let mut homes = self.homes();
        let outside = homes.find(|home| json(home, &["status"])["groups"][0]["id"] != 0);
        let of_node = outside.unwrap().join("minikv-data");
        let mut file = credentials::read(&of_node).unwrap().unwrap();
        file.s3_endpoint = gateway.ready["s3"].as_str().unwrap().to_owned();
        let data_dir = dir.join("minikv-data");
        std::fs::create_dir_all(&data_dir).unwrap();
        credentials::write(&data_dir.as_path().into(), &file, None).unwrap();
    }
}
