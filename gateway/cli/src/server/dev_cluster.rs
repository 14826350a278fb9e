//! `minikv dev-cluster`: a whole cluster on this machine, with one process per node.
//!
//! ```text
//!   node i   S3 on base + 10 i, HTTP on the next port, other nodes on the one after; data and `pid` in DIR/node-i, log in DIR/node-i.log,
//!            drives in DIR/node-i-drive-j
//! ```
//! Node 0 founds the cluster, and the others join it. At a restart every node is given the addresses of all members, because the stored
//! ones are wrong if `--base-port` has changed.

use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use clap::Args;
use futures::future::Either;
use minikv_base::env::disk::RealDisk;
use minikv_base::env::task::race;
use minikv_config::drives::MAX_DRIVES;
use minikv_node::stored_node;
use minikv_server::cluster::member_file::MemberFile;
use minikv_server::credentials;
use minikv_server::shutdown::Signals;
use rustix::process::{Pid, Signal, kill_process};

use crate::operations::cluster;
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;

const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Each node needs three ports, and two clusters may run side by side.
const PORTS_APART: u16 = 10;

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  minikv dev-cluster 3\n  minikv dev-cluster 3 --drives 3\n  eval \"$(minikv env --data-dir minikv-cluster/node-0)\" && aws s3 ls\n  # The cluster tolerates the loss of any one node\n  kill -9 $(cat minikv-cluster/node-1/pid)\n\nCtrl-C stops all nodes. Run the command again with the same directory to restart the cluster."
)]
pub struct DevClusterArgs {
    /// Number of nodes
    #[arg(value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,
    /// Directory for the data of all nodes
    #[arg(long, value_name = "DIR", default_value = "minikv-cluster")]
    dir: PathBuf,
    /// S3 port of the first node
    #[arg(long, value_name = "PORT", default_value_t = 9000, value_parser = clap::value_parser!(u16).range(1024..=65_000))]
    base_port: u16,
    /// Number of drives per node, in DIR/node-0-drive-0 and so on
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=MAX_DRIVES as i64))]
    drives: Option<u16>,
    /// Restart a node when its process exits
    #[arg(long)]
    restart: bool,
}

struct DevNode {
    number: u16,
    dir: PathBuf,
    port: u16,
    drives: Option<u16>,
    /// `NODE=HOST:PORT` of the other nodes that were members when this command started.
    peers: Vec<String>,
    process: Option<Child>,
}

impl DevNode {
    fn address(&self, offset: u16) -> String {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.port + offset)).to_string()
    }

    /// Whether this node has finished joining. One that was stopped partway must join again.
    fn is_member(&self) -> bool {
        let is_admitted = matches!(MemberFile::read(&self.dir), Ok(Some(file)) if file.is_member());
        is_admitted && self.dir.join("identity").exists()
    }

    /// This node in `--peers` syntax. `None` if it is not a member yet.
    fn as_peer(&self) -> Option<String> {
        // Ignore an unreadable identity here, because the node reports the error when it starts.
        let stored = stored_node(&RealDisk, &self.dir).ok()??;
        Some(format!("{}={}", stored.node, self.address(2)))
    }

    fn target(&self) -> ConnectionArgs {
        ConnectionArgs {
            data_dir: Some(self.dir.clone()),
            ..ConnectionArgs::default()
        }
    }

    fn log(&self) -> PathBuf {
        self.dir.with_extension("log")
    }

    /// `join` is the token and address, for a node that is not in a cluster yet.
    fn start(&mut self, join: Option<&str>) -> Result<(), Failure> {
        let io = |what: String| move |cause: std::io::Error| Failure::io(what, &cause);
        std::fs::create_dir_all(&self.dir)
            .map_err(io(format!("cannot create {}", self.dir.display())))?;
        let path = self.log();
        let log = std::fs::File::options()
            .create(true)
            .append(true)
            .open(&path);
        let log = log.map_err(io(format!("cannot write {}", path.display())))?;
        let program = std::env::current_exe().map_err(io("cannot find this program".into()))?;
        let mut command = Command::new(program);
        command
            .args(["server", "--quiet", "--log", "info"])
            .arg("--data-dir")
            .arg(&self.dir)
            .args(["--s3-addr", &self.address(0)])
            .args(["--http-addr", &self.address(1)])
            .args(["--rpc-addr", &self.address(2)])
            .args(["--advertise-addr", &self.address(2)])
            .env_remove("MINIKV_DRIVES")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            // Ctrl-C reaches this process only, which then stops the nodes.
            .process_group(0);
        if !self.peers.is_empty() {
            command.args(["--peers", &self.peers.join(",")]);
        }
        if let Some(drives) = self.drives {
            let pattern = format!("{}-drive-{{0...{}}}", self.dir.display(), drives - 1);
            command.arg(format!("--drives={pattern}"));
        }
        if let Some(join) = join {
            command.env("MINIKV_JOIN", join);
        }
        let process = command
            .spawn()
            .map_err(io(format!("cannot start node {}", self.number)))?;
        let pid = process.id();
        std::fs::write(self.dir.join("pid"), format!("{pid}\n"))
            .map_err(io(format!("cannot write {}/pid", self.dir.display())))?;
        self.process = Some(process);
        Ok(())
    }

    /// Waits until the node is serving requests.
    async fn ready(&mut self) -> Result<(), Failure> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            let ended = self.process.as_mut().map(Child::try_wait);
            let why = match ended {
                Some(Ok(Some(status))) => format!("node {} exited ({status})", self.number),
                _ if Instant::now() > deadline => {
                    format!("node {} did not become ready in time", self.number)
                }
                _ if self.serves().await => return Ok(()),
                _ => {
                    tokio::time::sleep(POLL_INTERVAL).await;
                    continue;
                }
            };
            return Err(Failure::new(Exit::Failure, why).fix(format!(
                "see its log for the cause: tail {}",
                self.log().display()
            )));
        }
    }

    async fn serves(&self) -> bool {
        let is_here = matches!(credentials::read(&self.dir), Ok(Some(file)) if file.http_endpoint.ends_with(&self.address(1)));
        is_here
            && cluster::status(&self.target())
                .await
                .is_ok_and(|status| status.quorum)
    }

    fn stop(&mut self) {
        // The PID of a process that has exited may have been reused.
        if let Some(process) = &mut self.process
            && let Ok(None) = process.try_wait()
            && let Some(pid) = Pid::from_raw(process.id().cast_signed())
        {
            // SIGTERM lets it shut down cleanly.
            let _ = kill_process(pid, Signal::TERM);
        }
    }
}

pub async fn run(args: DevClusterArgs, output: Output) -> Result<(), Failure> {
    minikv_client::drive_list::one_directory("--dir", &args.dir)?;
    let can_be_listed = args
        .dir
        .to_str()
        .is_some_and(|dir| !dir.contains([',', '{', '}']));
    if args.drives.is_some() && !can_be_listed {
        let what = "with --drives, the path of --dir must be UTF-8 without commas or braces";
        return Err(Failure::new(Exit::Usage, what));
    }
    let signals = Signals::catch().map_err(|cause| Failure::io("cannot catch signals", &cause))?;
    let mut stop = std::pin::pin!(signals.first());
    let node = |number| DevNode {
        number,
        dir: args.dir.join(format!("node-{number}")),
        port: args.base_port + PORTS_APART * number,
        drives: args.drives,
        peers: Vec::new(),
        process: None,
    };
    let mut nodes: Vec<DevNode> = (0..args.nodes).map(node).collect();
    let peers: Vec<Option<String>> = nodes.iter().map(DevNode::as_peer).collect();
    for node in &mut nodes {
        let others = (0..)
            .zip(&peers)
            .filter(|(number, _)| *number != node.number);
        node.peers = others.filter_map(|(_, peer)| peer.clone()).collect();
    }
    let run = async {
        start_all(&mut nodes).await?;
        announce(&args, &nodes, output)?;
        watch(&mut nodes, args.restart).await
    };
    let ended = match race(&mut stop, Box::pin(run)).await {
        Either::Left(_) => Ok(()),
        Either::Right(ended) => ended,
    };
    nodes.iter_mut().for_each(DevNode::stop);
    for node in &mut nodes {
        if let Some(process) = &mut node.process {
            while let Ok(None) = process.try_wait() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }
    ended
}

async fn start_all(nodes: &mut [DevNode]) -> Result<(), Failure> {
    let Some((first, others)) = nodes.split_first_mut() else {
        return Ok(());
    };
    first.start(None)?;
    // Start existing members now, because the quorum may need them.
    for node in others.iter_mut().filter(|node| node.is_member()) {
        node.start(None)?;
    }
    first.ready().await?;
    for node in others.iter_mut().filter(|node| node.process.is_none()) {
        let made = cluster::invite(&first.target()).await?;
        node.start(Some(&format!("{}@{}", made.token, made.address)))?;
        // Join one at a time, so that the nodes get sequential IDs.
        node.ready().await?;
    }
    for node in others.iter_mut() {
        node.ready().await?;
    }
    if others.len() >= 2 {
        spread(first).await?;
    }
    Ok(())
}

/// Waits until every group has reached its planned placement, so that the cluster tolerates the
/// loss of any one node.
async fn spread(first: &DevNode) -> Result<(), Failure> {
    let deadline = Instant::now() + START_TIMEOUT;
    while Instant::now() < deadline {
        let status = cluster::status(&first.target()).await?;
        let is_whole =
            |group: &minikv_admin::cluster::GroupLine| group.settled && group.placed.len() >= 3;
        if status.groups.iter().all(is_whole) {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(Failure::new(
        Exit::Failure,
        "the data is not replicated to three nodes yet",
    )
    .fix("minikv cluster status --data-dir DIR/node-0 shows what is missing"))
}

fn announce(args: &DevClusterArgs, nodes: &[DevNode], output: Output) -> Result<(), Failure> {
    let dir = quoted(&args.dir.join("node-0"));
    let endpoints: Vec<String> = nodes
        .iter()
        .map(|node| format!("http://{}", node.address(0)))
        .collect();
    output.answer(
        || {
            format!(
                "{} nodes are serving: {}\n\neval \"$(minikv env --data-dir {dir})\"\n",
                nodes.len(),
                endpoints.join(" ")
            )
        },
        || serde_json::json!({ "endpoints": endpoints, "dir": args.dir }),
    )
}

/// Quotes a path for a shell.
fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-+".contains(c);
    match text.chars().all(is_plain) {
        true => text,
        false => format!("'{}'", text.replace('\'', "'\\''")),
    }
}

/// Reports when a node exits, and restarts it if requested. Returns when no node is left.
async fn watch(nodes: &mut [DevNode], restart: bool) -> Result<(), Failure> {
    loop {
        for node in nodes.iter_mut() {
            let ended = node.process.as_mut().map(Child::try_wait);
            let Some(Ok(Some(status))) = ended else {
                continue;
            };
            node.process = None;
            // Best effort: stderr may not have a reader.
            let _ = writeln!(std::io::stderr(), "node {} exited ({status})", node.number);
            if restart {
                node.start(None)?;
            }
        }
        if nodes.iter().all(|node| node.process.is_none()) {
            return Err(Failure::new(Exit::Failure, "all nodes have exited"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// Ctrl-C may arrive while a node is joining. If it were then started without a token, it would
    /// found its own cluster.
    #[test]
    fn node_stopped_while_joining_joins_again() {
        let dir = tempfile::tempdir().unwrap();
        let node = DevNode {
            number: 1,
            dir: dir.path().to_owned(),
            port: 9010,
            drives: None,
            peers: Vec::new(),
            process: None,
        };
        let admitted = MemberFile {
            key: "-----BEGIN PRIVATE KEY-----\n".to_owned().into(),
            certificate: "-----BEGIN CERTIFICATE-----\n".to_owned(),
            authority: "-----BEGIN CERTIFICATE-----\n".to_owned(),
            ..MemberFile::default()
        };
        admitted.write(dir.path()).unwrap();
        assert!(!node.is_member());
        std::fs::write(dir.path().join("identity"), "").unwrap();
        assert!(node.is_member());
    }
}
