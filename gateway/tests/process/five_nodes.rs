//! Runs the tests of a single server against five nodes and a gateway instead, if `MINIKV_TEST_FIVE_NODES` is set.
//!
//! The server that a test starts, stops and sends requests to is then the gateway, which hosts no group. Every group has three
//! replicas and the leaders are spread, so no node hosts everything either.
//!
//! Always true: each test directory has its own cluster, which outlives restarts of the gateway and is killed when the test's thread ends.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use minikv::serve::credentials;
use minikv_tests::server::free_port;
use serde_json::Value;
use tempfile::TempDir;

use super::{Server, ok};

const NODES: usize = 5;
const SETTLE_TIMEOUT: Duration = Duration::from_secs(180);

thread_local! {
    static CLUSTERS: RefCell<BTreeMap<PathBuf, Cluster>> = const { RefCell::new(BTreeMap::new()) };
}

struct Cluster {
    /// Each with its working directory, which is removed after it was killed.
    nodes: Vec<(Server, TempDir)>,
    gateway_invitation: String,
}

pub fn is_enabled() -> bool {
    std::env::var_os("MINIKV_TEST_FIVE_NODES").is_some()
}

/// Starts a gateway with `args`, and first its cluster if `dir` has none yet. Every process gets `variables`.
pub fn start_gateway(
    dir: &Path,
    args: &[&str],
    variables: &[(&str, &str)],
) -> Result<Server, String> {
    CLUSTERS.with_borrow_mut(|clusters| {
        let cluster = clusters.entry(dir.to_owned());
        let cluster = cluster.or_insert_with(|| Cluster::start(variables));
        let role = [
            ("MINIKV_ROLE", "gateway"),
            ("MINIKV_JOIN", &cluster.gateway_invitation),
        ];
        let gateway = Server::spawn(dir, args, &[variables, &role].concat())?;
        cluster.write_credentials(dir, &gateway);
        Ok(gateway)
    })
}

fn json(dir: &Path, args: &[&str]) -> Value {
    serde_json::from_str(&ok(dir, &[args, &["--json"]].concat())).unwrap()
}

/// TOKEN@HOST:PORT
fn invitation(dir: &Path, args: &[&str]) -> String {
    let made = json(dir, &[&["cluster", "token"], args].concat());
    let text = |name: &str| made[name].as_str().unwrap();
    format!("{}@{}", text("token"), text("address"))
}

fn start_node(variables: &[(&str, &str)], invitation: Option<&str>) -> (Server, TempDir) {
    let home = tempfile::tempdir().unwrap();
    let address = format!("127.0.0.1:{}", free_port());
    let args = ["--rpc-addr", &address, "--advertise-addr", &address];
    let mut variables = variables.to_vec();
    variables.extend(invitation.map(|invitation| ("MINIKV_JOIN", invitation)));
    (Server::spawn(home.path(), &args, &variables).unwrap(), home)
}

fn is_settled(node_dir: &Path) -> bool {
    let cluster = json(node_dir, &["cluster", "status"]);
    let items = |list: &Value| list.as_array().unwrap().clone();
    let ids = |groups: &[Value]| Vec::from_iter(groups.iter().map(|group| group["id"].clone()));
    let mut placed = items(&cluster["groups"]);
    placed.retain(|group| items(&group["placed"]).contains(&cluster["this"]));
    let is_planned = |node: &Value| !items(&node["groups"]).is_empty();
    items(&cluster["nodes"]).iter().all(is_planned)
        && placed.iter().all(|group| group["settled"] == true)
        && ids(&items(&json(node_dir, &["status"])["groups"])) == ids(&placed)
}

impl Cluster {
    fn start(variables: &[(&str, &str)]) -> Cluster {
        let mut nodes = vec![start_node(variables, None)];
        let first = nodes[0].1.path().to_owned();
        while nodes.len() < NODES {
            nodes.push(start_node(variables, Some(&invitation(&first, &[]))));
        }
        let cluster = Cluster {
            nodes,
            gateway_invitation: invitation(&first, &["--role", "gateway"]),
        };
        cluster.wait_until_settled();
        ok(&first, &["cluster", "upgrade"]);
        ok(&first, &["rebalance", "--yes"]);
        cluster
    }

    /// Waits until every node hosts exactly the groups that are placed on it, as a voter.
    fn wait_until_settled(&self) {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        for (_, home) in &self.nodes {
            while !is_settled(home.path()) {
                assert!(
                    Instant::now() < deadline,
                    "{}",
                    ok(home.path(), &["cluster", "status"])
                );
                std::thread::sleep(Duration::from_millis(500));
            }
        }
    }

    /// A gateway writes no `credentials.toml`. With this one the commands of a test use the gateway's S3 port. A gateway refuses some
    /// admin commands, so those go to a node that does not host group 0.
    fn write_credentials(&self, dir: &Path, gateway: &Server) {
        let mut homes = self.nodes.iter().map(|(_, home)| home.path());
        let outside = homes.find(|home| json(home, &["status"])["groups"][0]["id"] != 0);
        let of_node = outside.unwrap().join("minikv-data");
        let mut file = credentials::read(&of_node).unwrap().unwrap();
        file.s3_endpoint = gateway.ready["s3"].as_str().unwrap().to_owned();
        let data_dir = dir.join("minikv-data");
        std::fs::create_dir_all(&data_dir).unwrap();
        credentials::write(&data_dir, &file).unwrap();
    }
}
