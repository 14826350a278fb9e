//! The nodes of a simulated cluster: starts, crashes and pauses them, and makes their disks and
//! clocks fail.
//!
//! Always true: all tasks of one run of a node are in one scope and end with it. The disk outlives
//! them.

pub mod snapshots;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use minikv_base::env::{Env, clock, task};
use minikv_cluster::kv::Kv;
use minikv_node::drives::DriveOptions;
use minikv_node::{
    Cluster, ClusterVersion, Founders, Joining, Limits, MemberRole, Node, NodeOptions,
    ReplicaStatus,
};
use minikv_sim::{Fault, Latency, OpKind, PowerCut, Scope, SimDisk, SimNet};
use parking_lot::Mutex;

use super::drives::{NodeDrives, small_packs};
use super::rare_states::RareState;
use super::trace::Trace;
use crate::rng::Rng;
use crate::world::small_options;

pub const CLUSTER: u128 = 0x6d69_6e69_6b76;
const CAPACITY: u64 = 1 << 30;
/// The number of data groups: enough for a listing and a bucket to span more than one.
pub const DATA_GROUPS: u16 = 2;

struct Member {
    disk: SimDisk,
    drives: NodeDrives,
    scope: Scope,
    node: Option<Arc<Node>>,
    /// The number of starts.
    run: u64,
    alive: bool,
    drift: i32,
    /// The error of the wall clock at every start.
    boot_offset_ms: i64,
    /// The disk as it was before the last start.
    earlier: Option<SimDisk>,
    /// The disk was restored from an old copy or wiped, so the node must no longer participate.
    disk_lost: bool,
    /// The disk is failing or full, so the node may exit or fail to start. It is then restarted.
    disk_fails: bool,
    /// Bits were flipped on the disk.
    damaged: bool,
    /// Some reads of the disk were misdirected.
    has_misread: bool,
    /// The node was removed from the cluster and must no longer participate.
    removed: bool,
    /// The newest cluster version that its build supports.
    newest_version: ClusterVersion,
}

struct Shared {
    seed: u64,
    /// The first nodes, which founded the cluster. The others joined it.
    founders: u64,
    limits: Limits,
    drives_per_node: usize,
    members: Mutex<Vec<Member>>,
    net: SimNet,
    trace: Trace,
    /// Nodes that exited or failed to start although their disks were healthy.
    failed: Mutex<Vec<String>>,
    /// Some disk failed or was damaged.
    any_disk_failed: AtomicBool,
    any_full: AtomicBool,
}

/// Nodes are numbered from 1.
#[derive(Clone)]
pub struct Nodes {
    shared: Arc<Shared>,
}

/// The latency of a healthy disk.
pub fn usual_latency() -> Latency {
    Latency {
        write: (Duration::from_micros(20), Duration::from_micros(200)),
        sync: (Duration::from_micros(300), Duration::from_millis(3)),
    }
}

const RESTART_DELAY: Duration = Duration::from_millis(300);

fn new_member(seed: u64, node: u64, drives: usize) -> Member {
    Member {
        drives: NodeDrives::new(seed.wrapping_mul(1000) + node, drives),
        disk: empty_disk(seed.wrapping_mul(1000) + node),
        scope: Scope::new(format!("node {node}")),
        node: None,
        run: 0,
        alive: false,
        drift: 0,
        boot_offset_ms: 0,
        earlier: None,
        disk_lost: false,
        disk_fails: false,
        damaged: false,
        has_misread: false,
        removed: false,
        newest_version: ClusterVersion::NEWEST,
    }
}

fn empty_disk(seed: u64) -> SimDisk {
    let disk = SimDisk::new(seed);
    disk.set_capacity(CAPACITY);
    disk.set_latency(usual_latency());
    disk
}

fn options(this: u64, founders: u64, limits: Limits) -> NodeOptions {
    NodeOptions {
        data_groups: DATA_GROUPS,
        // As if an older build had founded it, so that runs cover the migration too.
        max_initial_version: Some(ClusterVersion::FIRST),
        cluster: Some(match this <= founders {
            true => Cluster::Found(Founders {
                cluster: CLUSTER,
                this,
                nodes: (1..=founders).collect(),
            }),
            false => Cluster::Join(Joining {
                cluster: CLUSTER,
                this,
                seeds: (1..=founders).collect(),
            }),
        }),
        limits,
        ..small_options()
    }
}

/// The limits for the fixed mix and for single-scenario tests.
pub fn fixed_limits() -> Limits {
    Limits {
        // So that a node restarts from a checkpoint and the end of its log, not always from the whole log.
        checkpoint_entries: 12,
        // So that a node that was offline for a while needs a snapshot.
        keep_log_bytes: 4 << 10,
        sweep_every: Duration::from_secs(5),
        // Objects of some hundred KiB have many chunks, and most are written in chunks.
        inline_bytes: 8 << 10,
        chunk_bytes: 16 << 10,
        // Longer than any client waits, so that a GET can finish.
        release_after: Duration::from_secs(15),
        abandon_after: Duration::from_secs(10),
        // The record of a transaction whose gateway crashed is kept until its session has ended.
        session_idle: Duration::from_secs(15),
        // So that damage is found before the audit.
        scrub_every: Duration::from_secs(10),
        packs: small_packs(),
        // Scenarios choose their own leaders, and a run without faults must have no election.
        balance_leaders_every: None,
        ..small_options().limits
    }
}

impl Nodes {
    /// Nodes with empty disks. None is started.
    pub fn new(seed: u64, count: u64, net: SimNet, trace: Trace) -> Nodes {
        Nodes::with_limits(seed, count, net, trace, fixed_limits(), 0)
    }

    pub fn with_limits(
        seed: u64,
        count: u64,
        net: SimNet,
        trace: Trace,
        limits: Limits,
        drives_per_node: usize,
    ) -> Nodes {
        let member = |node| new_member(seed, node, drives_per_node);
        Nodes {
            shared: Arc::new(Shared {
                seed,
                founders: count,
                limits,
                drives_per_node,
                members: Mutex::new((1..=count).map(member).collect()),
                net,
                trace,
                failed: Mutex::default(),
                any_disk_failed: AtomicBool::new(false),
                any_full: AtomicBool::new(false),
            }),
        }
    }

    /// Starts another node, which joins the cluster. Returns its number.
    pub fn join(&self) -> u64 {
        let node = {
            let mut members = self.shared.members.lock();
            let node = members.len() as u64 + 1;
            members.push(new_member(
                self.shared.seed,
                node,
                self.shared.drives_per_node,
            ));
            node
        };
        self.shared.trace.say(format!("node {node} joins"));
        self.start(node);
        node
    }

    /// Notes that the node was removed from the cluster.
    pub fn mark_removed(&self, node: u64) {
        self.with(node, |member| member.removed = true);
        self.shared.trace.say(format!("node {node} is removed"));
    }

    pub fn is_removed(&self, node: u64) -> bool {
        self.with(node, |member| member.removed)
    }

    fn with<T>(&self, node: u64, ask: impl FnOnce(&mut Member) -> T) -> T {
        ask(&mut self.shared.members.lock()[node as usize - 1])
    }

    /// The number of members that each group should have.
    pub fn copies_of_a_group(&self) -> usize {
        (self.shared.founders as usize).max(3)
    }

    /// The number of groups, with group 0.
    pub fn groups(&self) -> usize {
        usize::from(DATA_GROUPS) + 1
    }

    /// Whether all members of every group run on intact disks, and no membership change is in progress.
    pub fn is_settled(&self) -> bool {
        let whole = self.intact();
        (0..=DATA_GROUPS).all(|group| {
            let leader = self.leader(group).and_then(|leader| self.running(leader));
            let members = leader.and_then(|leader| leader.members().remove(&group));
            members.is_some_and(|members| {
                members.iter().all(|(node, role)| {
                    let here = whole.contains(node) && self.running(*node).is_some();
                    here && *role == MemberRole::Member
                })
            })
        })
    }

    /// The number of nodes that the cluster began with.
    pub fn founders(&self) -> u64 {
        self.shared.founders
    }

    pub fn count(&self) -> u64 {
        self.shared.members.lock().len() as u64
    }

    /// Starts a node on its disk, unless it is already running.
    pub fn start(&self, node: u64) {
        let founders = self.shared.founders;
        let begun = self.with(node, |member| {
            if member.alive {
                return None;
            }
            member.alive = true;
            member.run += 1;
            member.earlier = Some(member.disk.after_kill());
            member.scope = Scope::new(format!("node {node}, run {}", member.run));
            member.scope.set_drift(member.drift);
            member.scope.set_wall_offset_ms(member.boot_offset_ms);
            let machine = member.drives.boot(&member.disk);
            let env = Env {
                disk: machine
                    .map_or_else(|| member.disk.env(), |machine| machine.env())
                    .disk,
                net: self.shared.net.of(node),
            };
            let options = NodeOptions {
                newest_version: member.newest_version,
                drives: DriveOptions {
                    paths: member.drives.paths(),
                    ..DriveOptions::default()
                },
                ..options(node, founders, self.shared.limits.clone())
            };
            Some((member.scope.clone(), env, member.run, options))
        });
        let Some((scope, env, run, options)) = begun else {
            return;
        };
        self.shared
            .trace
            .say(format!("node {node} starts (run {run})"));
        let nodes = self.clone();
        scope.spawn(async move {
            let started = Node::start(env, options).await;
            match started {
                Ok(started) => nodes.with(node, |member| {
                    if member.run == run && member.alive {
                        member.node = Some(started);
                    }
                }),
                Err(error) => {
                    let what = format!("node {node} failed to start: {error}");
                    if !nodes.with(node, |member| member.disk_fails) {
                        nodes.shared.failed.lock().push(what);
                        return;
                    }
                    nodes.shared.trace.say(what);
                    nodes.shared.trace.reach(RareState::StartFailed);
                    clock::sleep(RESTART_DELAY).await;
                    nodes.with(node, |member| member.alive &= member.run != run);
                    nodes.start(node);
                }
            }
        });
    }

    /// After its next start, the node runs a build that supports entries up to this version.
    pub fn set_newest_version(&self, node: u64, version: ClusterVersion) {
        self.with(node, |member| member.newest_version = version);
    }

    /// Crashes a node. `keeps` selects the unsynced writes that survive a power cut. `None` is a
    /// kill, which loses none.
    pub fn crash(&self, node: u64, keeps: Option<&PowerCut>) {
        let dead = self.with(node, |member| {
            member.alive = false;
            member.scope.kill();
            member.disk = match keeps {
                None => member.disk.after_kill(),
                Some(choice) => member.disk.after_power_cut(choice),
            };
            member.disk.set_latency(usual_latency());
            member.drives.crash(keeps);
            member.node.take()
        });
        drop(dead);
        if keeps.is_none() {
            self.shared.net.refuse(node);
        }
        if (1..=self.count()).all(|node| !self.is_alive(node)) {
            self.shared.trace.reach(RareState::AllNodesDown);
        }
        let how = match keeps {
            None => "is killed".to_owned(),
            Some(choice) => {
                format!("loses power; unsynced writes kept: {choice:?}")
            }
        };
        self.shared.trace.say(format!("node {node} {how}"));
    }

    /// Crashes a node at one of the next operations of its disk, or after two seconds.
    pub async fn crash_at_an_operation(&self, node: u64, rng: &mut Rng) {
        let disk = self.with(node, |member| member.disk.clone());
        disk.hang_after_crash();
        disk.crash_at(disk.op_count() + rng.below(30));
        let _ = clock::timeout(Duration::from_secs(2), disk.wait_crashed()).await;
        let keeps = crash_choice(rng);
        if self.is_alive(node) {
            self.crash(node, keeps.as_ref());
        }
    }

    /// Restores a crashed node's disk to its state before the last start. Returns false if there
    /// was no earlier start.
    pub fn restore_disk(&self, node: u64) -> bool {
        let back = self.with(node, |member| {
            let earlier = member.earlier.take()?;
            member.disk = earlier.after_kill();
            member.disk.set_latency(usual_latency());
            member.disk_lost = true;
            Some(())
        });
        if back.is_some() {
            let what = format!("node {node}'s disk is rolled back to before its last start");
            self.shared.trace.say(what);
        }
        back.is_some()
    }

    /// Gives a crashed node an empty disk.
    pub fn wipe(&self, node: u64) {
        self.with(node, |member| {
            member.disk = empty_disk(node);
            member.disk_lost = true;
        });
        self.shared
            .trace
            .say(format!("node {node}'s disk is empty"));
    }

    /// Whether the node knows that it must not participate.
    pub fn is_refused(&self, node: u64) -> bool {
        let running = self.running(node);
        running.is_some_and(|node| node.refused().is_some())
    }

    /// The nodes of the cluster that never lost their disk.
    pub fn intact(&self) -> Vec<u64> {
        let members = self.shared.members.lock();
        let whole = (1..).zip(members.iter());
        let whole = whole.filter(|(_, member)| !member.disk_lost && !member.removed);
        whole.map(|(node, _)| node).collect()
    }

    /// The nodes that lost their disk. They must be rejected.
    pub fn lost_disks(&self) -> Vec<u64> {
        let members = self.shared.members.lock();
        let out = (1..)
            .zip(members.iter())
            .filter(|(_, member)| member.disk_lost);
        out.map(|(node, _)| node).collect()
    }

    /// Whether the node was started and has not crashed.
    pub fn is_alive(&self, node: u64) -> bool {
        self.with(node, |member| member.alive)
    }

    /// Pauses a node for a while.
    pub fn pause(&self, node: u64, how_long: Duration) {
        let scope = self.with(node, |member| member.scope.clone());
        scope.pause();
        let trace = self.shared.trace.clone();
        trace.say(format!("node {node} is paused for {how_long:?}"));
        task::spawn(async move {
            clock::sleep(how_long).await;
            scope.resume();
            trace.say(format!("node {node} resumes"));
        });
    }

    /// Ends all pauses.
    pub fn resume_all(&self) {
        for member in self.shared.members.lock().iter() {
            member.scope.resume();
        }
    }

    /// Makes a node's disk fail for a while. A crash of the node ends the fault early.
    pub fn fail_disk(&self, node: u64, faults: &[(OpKind, u32, Fault)], how_long: Duration) {
        let disk = self.with(node, |member| {
            member.disk_fails = true;
            for (kind, per_million, fault) in faults {
                member.disk.fail_rate(*kind, *per_million, *fault);
                member.has_misread |= matches!(fault, Fault::Misdirect(_));
            }
            member.disk.clone()
        });
        self.shared.any_disk_failed.store(true, Ordering::Relaxed);
        let trace = self.shared.trace.clone();
        task::spawn(async move {
            clock::sleep(how_long).await;
            disk.clear_faults();
            disk.release_hangs();
            trace.say(format!("node {node}'s disk works again"));
        });
    }

    /// Fills a node's disk for a while, except for `left` bytes.
    pub fn fill(&self, node: u64, left: u64, how_long: Duration) {
        let filled = self.with(node, |member| {
            let space = member.disk.env().disk.space(std::path::Path::new("/"));
            let space = space.ok()?;
            member.disk_fails = true;
            let used = space.capacity - space.free;
            member.disk.set_capacity(used + left);
            Some(())
        });
        if filled.is_none() {
            return;
        }
        self.shared.any_full.store(true, Ordering::Relaxed);
        let nodes = self.clone();
        task::spawn(async move {
            clock::sleep(how_long).await;
            // Use the member's current disk, because a crash replaces it with a copy.
            nodes.with(node, |member| member.disk.set_capacity(CAPACITY));
            nodes
                .shared
                .trace
                .say(format!("node {node}'s disk has free space again"));
        });
    }

    /// Notes that bits were flipped on a node's disk.
    pub fn mark_damaged(&self, node: u64) {
        self.with(node, |member| member.damaged = true);
        self.shared.any_disk_failed.store(true, Ordering::Relaxed);
    }

    pub fn is_damaged(&self, node: u64) -> bool {
        self.with(node, |member| member.damaged)
    }

    /// Whether a read may fail with an error that names corrupt data. A cluster that began as
    /// one node may have no other replica to use after a misdirected read.
    pub fn may_report_damage(&self, node: u64) -> bool {
        let is_single = self.founders() == 1;
        self.with(node, |member| {
            member.damaged || (is_single && member.has_misread)
        })
    }

    /// Whether any disk failed or was damaged.
    pub fn any_disk_failed(&self) -> bool {
        self.shared.any_disk_failed.load(Ordering::Relaxed)
    }

    /// Whether any disk has been full, in which case freed data is released quickly.
    pub fn any_full(&self) -> bool {
        self.shared.any_full.load(Ordering::Relaxed)
    }

    /// Makes all disks work and restores their capacity. Damaged bytes stay damaged.
    pub fn end_disk_faults(&self) {
        for member in self.shared.members.lock().iter_mut() {
            member.disk.clear_faults();
            member.disk.release_hangs();
            member.disk.set_capacity(CAPACITY);
            member.disk.set_latency(usual_latency());
        }
    }

    /// Crashes and returns the nodes whose log has failed, because their processes would exit.
    pub fn crash_failed(&self) -> Vec<u64> {
        let mut ended = Vec::new();
        for node in 1..=self.count() {
            let failure = self
                .running(node)
                .and_then(|running| running.failed().now_or_never());
            let Some(error) = failure else { continue };
            let what = format!("node {node} ends: {error}");
            self.shared.trace.reach(RareState::LogFailed);
            match self.with(node, |member| member.disk_fails) {
                true => self.shared.trace.say(what),
                false => self.shared.failed.lock().push(what),
            }
            self.crash(node, None);
            ended.push(node);
        }
        ended
    }

    pub fn disk(&self, node: u64) -> SimDisk {
        self.with(node, |member| member.disk.clone())
    }

    pub fn drives_per_node(&self) -> usize {
        self.shared.drives_per_node
    }

    pub fn drives<T>(&self, node: u64, access: impl FnOnce(&mut NodeDrives) -> T) -> T {
        self.with(node, |member| access(&mut member.drives))
    }

    /// Raises the cluster version to the newest, through node 1.
    pub async fn upgrade(&self) -> Result<(), String> {
        let upgraded = self.command(1, |node| async move { node.upgrade_cluster().await });
        match upgraded.await.ok_or("node 1 is not running")? {
            Ok(_) => Ok(()),
            Err(error) => Err(format!("upgrade failed: {error}")),
        }
    }

    /// Runs an operator's command on a node. `None` if the node is not running or crashes.
    pub async fn command<F>(
        &self,
        node: u64,
        command: impl FnOnce(Arc<Node>) -> F,
    ) -> Option<F::Output>
    where
        F: Future,
    {
        let ((_, scope), running) = self.access(node).zip(self.running(node))?;
        scope.enter(command(running)).await.ok()
    }

    pub fn set_latency(&self, node: u64, latency: Latency) {
        self.with(node, |member| member.disk.set_latency(latency));
    }

    /// Like `set_wall_offset_ms`, but the offset survives restarts.
    pub fn set_hardware_clock(&self, node: u64, offset: i64) {
        self.with(node, |member| member.boot_offset_ms = offset);
        self.set_wall_offset_ms(node, offset);
    }

    pub fn set_wall_offset_ms(&self, node: u64, offset: i64) {
        self.with(node, |member| member.scope.set_wall_offset_ms(offset));
    }

    /// After its next start, the node's clocks run fast by this many parts per million.
    pub fn set_drift(&self, node: u64, millionths: i32) {
        self.with(node, |member| member.drift = millionths);
    }

    /// A node's API and the scope in which calls to it run. `None` if the node is not running.
    pub fn access(&self, node: u64) -> Option<(Kv, Scope)> {
        self.with(node, |member| {
            let running = member.node.as_ref().filter(|_| member.alive)?;
            Some((running.kv(), member.scope.clone()))
        })
    }

    /// `None` if the node is not running.
    pub fn running(&self, node: u64) -> Option<Arc<Node>> {
        self.with(node, |member| member.node.clone().filter(|_| member.alive))
    }

    /// The replicas of each running node.
    pub fn replicas(&self) -> Vec<(u64, Vec<ReplicaStatus>)> {
        let members = self.shared.members.lock();
        let running = (1..).zip(members.iter());
        running
            .filter_map(|(node, member)| {
                let running = member.node.as_ref().filter(|_| member.alive)?;
                // The replicas of a rejected node do not count.
                running
                    .refused()
                    .is_none()
                    .then(|| (node, running.replicas()))
            })
            .collect()
    }

    /// Snapshots that nodes installed in their current runs, by node and run.
    pub fn installs(&self) -> Vec<((u64, u64), u64)> {
        let members = self.shared.members.lock();
        let running = (1..).zip(members.iter());
        let count = |(node, member): (u64, &Member)| {
            let running = member.node.as_ref().filter(|_| member.alive)?;
            let installs = running.replicas().iter().map(|copy| copy.installs).sum();
            Some(((node, member.run), installs))
        };
        running.filter_map(count).collect()
    }

    /// The node that believes it leads a group.
    pub fn leader(&self, group: u16) -> Option<u64> {
        let copies = self.replicas();
        let led = copies.iter().filter_map(|(node, copies)| {
            let copy = copies
                .iter()
                .find(|copy| copy.group.0 == group && copy.leads)?;
            Some((copy.term, *node))
        });
        led.max().map(|(_, node)| node)
    }

    /// Nodes that failed unexpectedly.
    pub fn failed(&self) -> Vec<String> {
        self.shared.failed.lock().clone()
    }
}

/// A kill, or a power cut that keeps none or some of the unsynced writes.
pub fn crash_choice(rng: &mut Rng) -> Option<PowerCut> {
    match rng.below(3) {
        0 => None,
        1 => Some(PowerCut::None),
        _ => Some(PowerCut::Random(rng.next_u64())),
    }
}
