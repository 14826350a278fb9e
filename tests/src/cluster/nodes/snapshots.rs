//! Snapshots of a running node's disks, which are later restored or started as a clone.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::{BoxFuture, ready};
use minikv_base::env::Env;
use minikv_base::env::net::{Net, NotSent, TrafficClass};
use minikv_node::Node;
use minikv_sim::{Scope, SimDisk};

use super::{CAPACITY, Nodes, options, usual_latency};
use crate::cluster::rare_states::RareState;

pub struct NodeSnapshot {
    node: u64,
    run: u64,
    disk: SimDisk,
    drives: Vec<SimDisk>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RestoredDisks {
    All,
    DataDirectory,
    Drives,
}

impl RestoredDisks {
    pub const CHOICES: [RestoredDisks; 3] = [Self::All, Self::DataDirectory, Self::Drives];
}

/// A clone's network. Unlike the real one, it lets the clone speak as the original, so any message
/// that precedes the rejection does its harm.
struct CloneNet {
    port: Arc<dyn Net>,
    finds_original: bool,
}

impl Net for CloneNet {
    fn send(&self, to: u64, lane: TrafficClass, message: Bytes) -> Result<(), NotSent> {
        self.port.send(to, lane, message)
    }

    fn receive(&self) -> BoxFuture<'_, (u64, Bytes)> {
        self.port.receive()
    }

    fn find_duplicate(&self, _: Vec<String>) -> BoxFuture<'_, Option<String>> {
        Box::pin(ready(
            self.finds_original.then(|| "original:9002".to_owned()),
        ))
    }
}

impl Nodes {
    pub fn snapshot(&self, node: u64) -> NodeSnapshot {
        self.shared
            .trace
            .say(format!("node {node}'s disks are copied"));
        self.with(node, |member| NodeSnapshot {
            node,
            run: member.run,
            disk: member.disk.after_kill(),
            drives: member
                .drives
                .disks()
                .iter()
                .map(SimDisk::after_kill)
                .collect(),
        })
    }

    /// Whether the node has not restarted since. Otherwise its peers would reject the snapshot.
    pub fn is_of_current_run(&self, snapshot: &NodeSnapshot) -> bool {
        self.with(snapshot.node, |member| member.run == snapshot.run)
    }

    /// Kills the node and restores its disks. Does not start it.
    pub fn restore(&self, snapshot: NodeSnapshot, disks: RestoredDisks) {
        let node = snapshot.node;
        self.crash(node, None);
        self.with(node, |member| {
            if disks != RestoredDisks::Drives {
                member.disk = snapshot.disk;
                member.disk.set_latency(usual_latency());
            }
            if disks != RestoredDisks::DataDirectory {
                for (drive, disk) in snapshot.drives.into_iter().enumerate() {
                    member.drives.swap(drive, disk);
                }
            }
        });
        self.shared
            .trace
            .say(format!("node {node} is restored: {disks:?}"));
        self.shared.trace.reach(RareState::NodeRestored);
    }

    /// Starts a copy of a node's disk without its peers, as `minikv export --stopped` does.
    pub async fn start_for_export(&self, node: u64) -> Result<Arc<Node>, String> {
        let disk = self.disk(node).after_kill().env().disk;
        let mut options = options(node, self.shared.founders, self.shared.limits.clone());
        options.drives.read_only = Some(disk.clone());
        let started = Node::start(Env::alone(disk), options).await;
        let alone = started.map_err(|error| error.to_string())?;
        let others = alone.other_nodes();
        let plan = alone.plan_recovery(&others).await;
        let incarnation = plan.map_err(|error| error.to_string())?.incarnation;
        let given_up = alone.give_up_nodes(&others, incarnation).await;
        given_up.map_err(|error| error.to_string())?;
        Ok(alone)
    }

    /// Starts a clone twice: while the original responds, and as if the original were restarting. A
    /// start that succeeds is reported by `failed`.
    pub async fn start_clone(&self, snapshot: NodeSnapshot) {
        let (node, shared) = (snapshot.node, &self.shared);
        snapshot.disk.set_capacity(CAPACITY);
        for finds_original in [true, false] {
            let env = Env {
                disk: snapshot.disk.env().disk,
                net: Arc::new(CloneNet {
                    port: shared.net.of(node),
                    finds_original,
                }),
            };
            let options = options(node, shared.founders, shared.limits.clone());
            let scope = Scope::new(format!("clone of node {node}"));
            match scope.enter(Node::start(env, options)).await {
                Ok(Err(error)) => {
                    shared.trace.say(format!("a clone does not start: {error}"));
                    shared.trace.reach(RareState::CloneRefused);
                }
                _ => shared
                    .failed
                    .lock()
                    .push(format!("a clone of node {node} has started")),
            }
            scope.kill();
        }
    }
}
