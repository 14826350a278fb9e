//! A cluster of three servers on this machine, each with a directory, a peer port and a client.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use minikv_tests::Poller;
use minikv_tests::load::LoadHistory;
use minikv_tests::server::{self, Server, Setup, free_port};

pub struct Cluster {
    /// Settings of a node, by its number and data directory.
    make: Box<dyn Fn(usize, PathBuf) -> Setup>,
    pub setups: Vec<Setup>,
    pub servers: Vec<Option<Server>>,
    /// Dropped last, because files that running servers create would keep it from being removed.
    dir: tempfile::TempDir,
}

pub fn set(setup: &mut Setup, name: &str, value: &str) {
    setup.settings.retain(|(known, _)| known != name);
    setup.settings.push((name.to_owned(), value.to_owned()));
}

/// A node that listens for peers on its own port.
pub fn setup(data_dir: PathBuf) -> Setup {
    let mut setup = Setup {
        binary: server::binary(env!("CARGO_BIN_EXE_minikv")),
        data_dir,
        settings: Vec::new(),
    };
    let address = format!("127.0.0.1:{}", free_port());
    set(&mut setup, "MINIKV_RPC_ADDR", &address);
    set(&mut setup, "MINIKV_ADVERTISE_ADDR", &address);
    setup
}

/// TOKEN@HOST:PORT
pub fn invitation(server: &Server) -> String {
    let made = server.command(&["cluster", "token"]).unwrap();
    let text = |name: &str| made[name].as_str().unwrap().to_owned();
    format!("{}@{}", text("token"), text("address"))
}

/// The last entry of each group, and how many pieces of objects some node still has to fetch.
type Seen = Result<(Vec<u64>, usize), String>;

fn applied_and_missing(server: &Server) -> Seen {
    let (node, cluster) = (server.status()?, server.command(&["cluster", "status"])?);
    let groups = |status: &serde_json::Value| status["groups"].as_array().cloned();
    let applied = groups(&node).unwrap_or_default().into_iter();
    let missing = groups(&cluster).ok_or_else(|| cluster.to_string())?;
    let missing = missing.iter().map(|group| &group["missing_copies"]);
    Ok((
        applied
            .filter_map(|group| group["applied"].as_u64())
            .collect(),
        missing.map(|nodes| nodes.as_object().unwrap().len()).sum(),
    ))
}

impl Cluster {
    /// Starts three nodes, with every group replicated on all of them.
    pub async fn start() -> Cluster {
        Cluster::start_with(|_, data_dir| setup(data_dir)).await
    }

    pub async fn start_with(make: impl Fn(usize, PathBuf) -> Setup + 'static) -> Cluster {
        let dir = tempfile::tempdir().unwrap();
        let first = make(0, dir.path().join("node-0"));
        let server = first.start().await.unwrap();
        let mut cluster = Cluster {
            dir,
            make: Box::new(make),
            setups: vec![first],
            servers: vec![Some(server)],
        };
        cluster.grow().await;
        cluster.grow().await;
        cluster.whole().await;
        cluster
    }

    /// Adds another node.
    pub async fn grow(&mut self) {
        let number = self.setups.len();
        let data_dir = self.dir.path().join(format!("node-{number}"));
        let mut joining = (self.make)(number, data_dir);
        set(&mut joining, "MINIKV_JOIN", &invitation(self.any()));
        self.servers.push(Some(joining.start().await.unwrap()));
        self.setups.push(joining);
    }

    pub fn server(&self, node: usize) -> &Server {
        self.servers[node].as_ref().expect("this node runs")
    }

    pub fn any(&self) -> &Server {
        self.servers.iter().flatten().next().expect("a node runs")
    }

    pub fn kill(&mut self, node: usize) {
        self.servers[node].take().expect("this node runs").kill();
    }

    pub async fn restart(&mut self, node: usize) {
        self.servers[node] = Some(self.setups[node].start().await.unwrap());
    }

    pub fn status(&self) -> serde_json::Value {
        self.any().command(&["cluster", "status"]).unwrap()
    }

    /// Waits until every node has applied the same entries and lacks no copy. Returns how long that took.
    pub async fn equal(&self) -> Duration {
        let began = Instant::now();
        Poller::within_secs(60)
            .every_ms(200)
            .until("the nodes are equal", || {
                let running = self.servers.iter().flatten();
                let seen: Vec<_> = running.map(applied_and_missing).collect();
                let is_whole = |one| matches!(one, &Ok((_, 0))) && *one == seen[0];
                if seen.iter().all(is_whole) {
                    return Ok(began.elapsed());
                }
                Err(format!("{seen:?}"))
            })
            .await
    }

    /// Waits until every group has three voters, so that any node may die.
    pub async fn whole(&self) {
        self.has_copies(3).await;
    }

    /// Waits until every group has this many voters.
    pub async fn has_copies(&self, copies: usize) {
        Poller::within_secs(60)
            .every_ms(200)
            .until("no group is moving", || {
                let status = self.status();
                let groups = status["groups"].as_array().unwrap();
                let is_whole = |group: &serde_json::Value| {
                    group["settled"] == true && group["placed"].as_array().unwrap().len() == copies
                };
                if !groups.is_empty() && groups.iter().all(is_whole) {
                    return Ok(());
                }
                Err(format!("{status:#}"))
            })
            .await;
    }
}

/// A failing test prints the nodes' logs.
impl Drop for Cluster {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for setup in &self.setups {
            let log = std::fs::read_to_string(setup.log()).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            let last = lines[lines.len().saturating_sub(40)..].join("\n");
            println!("---- {}\n{last}", setup.log().display());
        }
    }
}

/// Retries writes that get a 503, as clients do, because the leader may have just been killed.
pub async fn fill(server: &Server, known: &LoadHistory, from: u32) {
    let deadline = Instant::now() + Duration::from_secs(30);
    for key in from..from + 12 {
        let size = [100, 90_000, 1_500_000][key as usize % 3];
        let s3 = server.s3();
        loop {
            let answer = known.put(&s3, &format!("k{key}"), size).await.unwrap();
            if answer.ok().is_some() {
                break;
            }
            let is_busy = answer.status().is_some_and(|status| status == 503);
            assert!(is_busy && Instant::now() < deadline, "{}", answer.tell());
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Reads everything through this node. Retries after a 503, as clients do, because an election may
/// be in progress.
pub async fn verify(known: &LoadHistory, server: &Server) {
    Poller::within_secs(30)
        .every_ms(200)
        .until_async("every object is readable", || async {
            let verified = known.verify(&server.s3()).await;
            verified.inspect_err(|why| assert!(why.contains(": 503 "), "{why}"))
        })
        .await;
}
