//! Simulates a cluster from a seed: nodes, network, clients, a storm of faults, and an audit at the end.
//!
//! ```text
//!   nodes start, found ── clients work ─────────────────────── stop │ audit: every key, every replica, every count
//!                         storm: faults ── faults end ── within 10 s every node serves
//! ```
//! Always true: the seed and the plan determine everything, so `simulate --from SEED --seeds 1`
//! reproduces a failure.
//!
//! ```text
//!   nodes, operator, trace, logs                      the cluster, its membership changes, the event trace
//!   client_kinds, clients, objects, listings,         the clients
//!     versions, buckets, limits, locks, repeats, abandoned_uploads, history
//!   bucket_snapshots                                  clients of snapshots, and their audit
//!   downloads                                         slow readers after the faults
//!   standby                                           a standby that follows, and is promoted
//!   audit                                             what is read and compared at the end
//!   faults, storm, disks, links, restores,            the faults, and when they come
//!     wrong_clock
//!   restore_accidents                                 restores that lose writes, on a cluster of their own
//!   drives, drive_faults, drive_audit                 the drives, their faults, and their part of the audit
//!   triggered_faults, request_steps, raft_events      faults that wait for a message on the wire
//!   swarm, maintenance, rare_states                   what each seed draws, forced checkpoints and compactions, what was reached
//!   three_nodes                                       a small cluster for tests in which one thing happens
//! ```
//! Elsewhere: the invariants (`invariants`).

pub mod abandoned_uploads;
mod audit;
pub mod bucket_snapshots;
pub mod buckets;
pub mod client_kinds;
pub mod clients;
mod clocks_ahead;
pub mod disks;
pub mod downloads;
pub mod drive_audit;
mod drive_faults;
pub mod drives;
pub mod faults;
pub mod history;
pub mod limits;
pub mod links;
pub mod listings;
pub mod locks;
pub mod logs;
mod maintenance;
pub mod nodes;
pub mod objects;
pub mod operator;
pub mod raft_events;
pub mod rare_states;
mod repeats;
pub mod request_steps;
pub mod restore_accidents;
mod restores;
mod standby;
pub mod storm;
pub mod swarm;
pub mod three_nodes;
pub mod trace;
pub mod triggered_faults;
pub mod versions;
pub mod watchers;
mod whole_reads;
mod wrong_clock;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use minikv_base::env::{clock, task};
use minikv_checks::ReferenceCache;
use minikv_cluster::kv::{Bucket, CreateBucket, CreateBucketError, Versioning};
use minikv_node::{Limits as NodeLimits, Node};
use minikv_sim::{Machine, NetworkConditions, Sim, SimNet};
use parking_lot::Mutex;

use self::abandoned_uploads::AbandonedUploads;
use self::buckets::Buckets;
use self::client_kinds::{ClientKind, ClientKinds};
use self::clients::{BUCKET, Clients};
use self::downloads::Downloads;
use self::drive_faults::DriveFaults;
use self::faults::{Fault, Faults};
use self::limits::Limits;
use self::locks::Locks;
use self::maintenance::Maintenance;
use self::nodes::Nodes;
use self::operator::Operator;
use self::raft_events::RaftEvents;
use self::rare_states::RareState;
use self::repeats::Repeats;
use self::request_steps::RequestSteps;
use self::standby::StandbySite;
use self::storm::Storm;
use self::trace::{Trace, now, seconds};
use self::triggered_faults::Quiet;
use self::versions::Versions;
use self::watchers::Watchers;
use crate::client::TENANT;
use crate::invariants::agreement::Agreement;
use crate::invariants::boots::Boots;
use crate::invariants::copies::Copies;
use crate::invariants::linearizable::{self, OrderSearchResult};
use crate::invariants::memberships::Memberships;
use crate::invariants::pairs;
use crate::invariants::{chunks, elections};
use crate::rng::Rng;

#[derive(Clone, Debug)]
pub struct SimulationPlan {
    /// With an odd seed, all nodes are founders and vote in every group. With an even seed, the
    /// first three are founders and the others join, so each group is stored on three nodes.
    pub nodes: u64,
    /// Drives per node.
    pub drives: usize,
    pub machine: Machine,
    pub faults: Faults,
    /// How long faults are injected.
    pub storm: Duration,
    pub clients: ClientKinds,
    pub bucket_snapshots: bool,
    pub limits: NodeLimits,
    /// The average time between two forced checkpoints or compactions during the storm. `None`: none is forced.
    pub maintenance_every: Option<Duration>,
    pub has_standby: bool,
    /// Record every step of the scheduler, to compare runs.
    pub steps: bool,
}

impl SimulationPlan {
    fn founders(&self, seed: u64) -> u64 {
        match seed.is_multiple_of(2) {
            true => self.nodes.min(3),
            // No automatic scheme survives as many failures as seven replicas.
            false if self.drives > 0 => self.nodes.min(5),
            false => self.nodes,
        }
    }
}

impl Default for SimulationPlan {
    fn default() -> SimulationPlan {
        SimulationPlan {
            nodes: 3,
            drives: 0,
            machine: Machine::default(),
            faults: Faults::all(),
            storm: Duration::from_secs(20),
            clients: ClientKinds::all(),
            bucket_snapshots: false,
            limits: nodes::fixed_limits(),
            maintenance_every: None,
            has_standby: false,
            steps: false,
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct SimulationOutcome {
    /// Violated guarantees. Empty on success.
    pub broken: Vec<String>,
    /// What happened, line by line.
    pub trace: Vec<String>,
    /// Hash of every scheduler step, if the plan requested it.
    pub steps: u64,
    /// Simulated time.
    pub simulated: Duration,
    /// The number of client calls, and of those with an unknown outcome.
    pub calls: (usize, usize),
    /// Keys for which the search for an order of calls gave up.
    pub undecided: usize,
    /// Pairs of group and index at which replicas were compared.
    pub compared: usize,
    /// Messages between nodes.
    pub messages: u64,
    /// Nodes that lost their disks and were rejected.
    pub refused: usize,
    /// Snapshots that members installed.
    pub installs: u64,
    /// Damaged items found by scrubbers, and repaired contents, on the nodes running at the end.
    pub scrubbed: (u64, u64),
    /// Nodes that were removed from the cluster.
    pub removed: usize,
    pub reached: BTreeSet<RareState>,
}

/// Few clients and many keys, or so many clients and so few keys that reads of a group overlap on every node.
const CLIENTS_AND_KEYS: [(u64, u64); 3] = [(4, 8), (4, 8), (12, 4)];
/// How often replicas are compared.
const WATCH_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout for founding the cluster, and for each state awaited at the end of a simulation.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Simulates one seed.
pub fn simulate(seed: u64, plan: &SimulationPlan) -> SimulationOutcome {
    let mut sim = Sim::new(seed);
    // With an even seed, the scheduler picks runnable tasks in random order.
    if seed.is_multiple_of(2) {
        sim = sim.shuffled();
    }
    if plan.steps {
        sim = sim.traced();
    }
    let (mut outcome, steps) = sim.run(simulation(seed, plan.clone()));
    if plan.faults.has(Fault::Restore) {
        restore_accidents::simulate(seed, &mut outcome);
    }
    outcome.steps = steps.iter().fold(0xcbf2_9ce4_8422_2325, |hash, line| {
        line.bytes().fold(hash, |hash: u64, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
        })
    });
    outcome
}

async fn simulation(seed: u64, plan: SimulationPlan) -> SimulationOutcome {
    minikv_sim::set_machine(plan.machine);
    let began = now();
    let trace = Trace::default();
    let net = SimNet::new(seed);
    let memberships = Memberships::new(1..=plan.founders(seed));
    let agreement = Agreement::new(memberships.clone());
    let (raft_events, boots) = (RaftEvents::default(), Boots::new(memberships.clone()));
    let request_steps = RequestSteps::default();
    let watchers = (
        agreement.clone(),
        boots.clone(),
        raft_events.clone(),
        request_steps.clone(),
    );
    net.tap(move |flight| {
        memberships.watch(flight);
        watchers.0.watch(flight);
        watchers.1.watch(flight);
        watchers.2.watch(flight);
        watchers.3.watch(flight)
    });
    let nodes = Nodes::with_limits(
        seed,
        plan.founders(seed),
        net.clone(),
        trace.clone(),
        plan.limits.clone(),
        plan.drives,
    );
    let copies = Arc::new(Mutex::new(Copies::default()));
    let (count, keys) = CLIENTS_AND_KEYS[(seed % 3) as usize];
    let clients = Clients::new(nodes.clone(), trace.clone(), keys);
    let versions = Versions::new(clients.clone());
    let buckets = Buckets::new(clients.clone());
    let limits = Limits::new(clients.clone());
    let inline_bytes = plan.limits.inline_bytes;
    let locks = Locks::new(clients.clone());
    let watchers_of_changes = Watchers::new(clients.clone());
    let faults_ended = Arc::new(AtomicBool::new(false));
    let mut simulation = Simulation {
        seed,
        plan,
        trace: trace.clone(),
        net: net.clone(),
        nodes: nodes.clone(),
        agreement: agreement.clone(),
        clients: clients.clone(),
        versions: versions.clone(),
        buckets: buckets.clone(),
        limits: limits.clone(),
        locks: locks.clone(),
        repeats: Repeats::new(clients.clone()),
        watchers: watchers_of_changes,
        count,
        raft_events,
        request_steps,
        outcome: SimulationOutcome::default(),
        faults_ended: faults_ended.clone(),
    };
    let installs = Arc::new(Mutex::new(BTreeMap::new()));
    task::spawn(compare_replicas(
        nodes.clone(),
        copies.clone(),
        installs.clone(),
        trace.clone(),
    ));
    task::spawn(crash_failed_nodes(nodes.clone(), faults_ended.clone()));
    let gaps = Arc::new(Mutex::new(Vec::new()));
    task::spawn(watch_missing_chunks(nodes.clone(), gaps.clone()));
    if let Err(what) = simulation.run().await {
        simulation.outcome.broken.push(what);
    }
    let mut outcome = simulation.outcome;
    outcome.broken.extend(agreement.broken());
    outcome.broken.extend(boots.broken());
    outcome.broken.extend(copies.lock().broken().to_vec());
    outcome.broken.extend(gaps.lock().clone());
    outcome.broken.extend(clients.wrong.lock().clone());
    outcome.broken.extend(nodes.failed());
    for key in clients.all_keys() {
        let calls = clients.history.of_key(key);
        match linearizable::check(&calls) {
            OrderSearchResult::Order => {}
            OrderSearchResult::Undecided => outcome.undecided += 1,
            OrderSearchResult::NoOrder => {
                let lines: Vec<String> = calls.iter().map(|call| format!("    {call}")).collect();
                outcome.broken.push(format!(
                    "key {key}: no order of its calls explains the responses\n{}",
                    lines.join("\n")
                ));
            }
        }
    }
    let (broken, undecided) = pairs::check_history(&clients.history);
    outcome.broken.extend(broken);
    outcome.undecided += undecided;
    for (broken, undecided) in [versions.broken(), buckets.broken()] {
        outcome.broken.extend(broken);
        outcome.undecided += undecided;
    }
    outcome.broken.extend(limits.broken(inline_bytes));
    outcome.broken.extend(locks.broken());
    trace.say(format!("the end, {} messages", net.sent()));
    outcome.trace = trace.lines();
    outcome.simulated = Duration::from_nanos(now() - began);
    let counts = [
        clients.history.count(),
        versions.count(),
        buckets.count(),
        limits.count(),
        locks.count(),
    ];
    if outcome.undecided > 0 {
        let what = format!(
            "the search for an order of calls gave up on {} keys",
            outcome.undecided
        );
        outcome.broken.push(what);
    }
    outcome.calls = counts
        .iter()
        .fold((0, 0), |sum, of| (sum.0 + of.0, sum.1 + of.1));
    outcome.compared = copies.lock().looked();
    outcome.messages = net.sent();
    outcome.installs = installs.lock().values().sum();
    outcome.reached = trace.reached();
    let counted = [
        (RareState::UnknownOutcome, outcome.calls.1 > 0),
        (RareState::SnapshotInstalled, outcome.installs > 0),
        (RareState::LostDiskRefused, outcome.refused > 0),
        (RareState::NodeRemoved, outcome.removed > 0),
        (RareState::DamageFound, outcome.scrubbed.0 > 0),
        (RareState::DamageRepaired, outcome.scrubbed.1 > 0),
    ];
    let reached = counted.into_iter().filter(|(_, reached)| *reached);
    outcome.reached.extend(reached.map(|(state, _)| state));
    outcome
}

/// Compares replicas at an interval.
async fn compare_replicas(
    nodes: Nodes,
    copies: Arc<Mutex<Copies>>,
    installs: Arc<Mutex<BTreeMap<(u64, u64), u64>>>,
    trace: Trace,
) {
    loop {
        clock::sleep(WATCH_INTERVAL).await;
        installs.lock().extend(nodes.installs());
        let mut led = BTreeSet::new();
        for (node, of_node) in nodes.replicas() {
            for replica in of_node.iter().filter(|replica| replica.leads) {
                if !led.insert(replica.group) {
                    trace.reach(RareState::TwoLeaders);
                }
            }
            copies.lock().look(node, &of_node);
        }
    }
}

/// Stops nodes whose log has failed, as their processes would exit. After the storm they are
/// restarted immediately, since their disks failed during it.
async fn crash_failed_nodes(nodes: Nodes, faults_ended: Arc<AtomicBool>) {
    loop {
        clock::sleep(WATCH_INTERVAL / 2).await;
        for node in nodes.crash_failed() {
            if faults_ended.load(Ordering::Relaxed) {
                nodes.start(node);
            }
        }
    }
}

/// Looks for chunks that a node lacks and that are not on the list of missing copies.
async fn watch_missing_chunks(nodes: Nodes, gaps: Arc<Mutex<Vec<String>>>) {
    let mut cache = ReferenceCache::default();
    while gaps.lock().is_empty() {
        clock::sleep(WATCH_INTERVAL).await;
        // Skip nodes that lost their disks, and damaged disks. If a record header is damaged before
        // it reaches the location index, the missing chunk goes unnoticed until the node checks
        // everything that its rows refer to. The audit covers that case.
        for node in nodes.intact() {
            if let Some(running) = nodes.running(node).filter(|_| !nodes.is_damaged(node)) {
                gaps.lock()
                    .extend(chunks::unlisted(node, &running, &mut cache));
            }
        }
    }
}

struct Simulation {
    seed: u64,
    plan: SimulationPlan,
    trace: Trace,
    net: SimNet,
    nodes: Nodes,
    agreement: Agreement,
    clients: Clients,
    versions: Versions,
    buckets: Buckets,
    limits: Limits,
    locks: Locks,
    repeats: Repeats,
    watchers: Watchers,
    /// The number of object clients.
    count: u64,
    raft_events: RaftEvents,
    request_steps: RequestSteps,
    outcome: SimulationOutcome,
    faults_ended: Arc<AtomicBool>,
}

impl Simulation {
    /// The whole simulation. An error ends it early.
    async fn run(&mut self) -> Result<(), String> {
        for node in 1..=self.nodes.count() {
            self.nodes.start(node);
        }
        self.until("the cluster is founded", || self.all_ready())
            .await?;
        let bucket = self.make_bucket(BUCKET).await?;
        self.make_bucket(versions::BUCKET).await?;
        self.trace.say("the cluster is founded");
        if self.nodes.count() < self.plan.nodes {
            while self.nodes.count() < self.plan.nodes {
                self.nodes.join();
            }
            self.until("the others have joined", || {
                self.all_ready() && self.nodes.is_settled()
            })
            .await?;
        }
        if self.plan.drives > 0 {
            self.nodes.upgrade().await?;
        }
        if self.plan.clients.has(ClientKind::Limits) {
            self.limits.prepare().await?;
        }
        if self.plan.clients.has(ClientKind::Locks) {
            self.make_bucket(locks::BUCKET).await?;
            self.locks.prepare().await?;
        }
        if self.plan.clients.has(ClientKind::Repeats) {
            self.make_bucket(repeats::BUCKET).await?;
            self.repeats.prepare().await?;
        }
        if self.plan.clients.has(ClientKind::Watchers) {
            self.watchers.prepare().await?;
        }
        let snapshots = self.prepare_snapshots().await?;
        // A transaction is atomic for readers only if its node has learned of the version.
        self.until("all nodes know the cluster version", || {
            let running = (1..=self.nodes.count()).filter_map(|node| self.nodes.running(node));
            let versions = running.map(|node| node.kv().records_transactions());
            BTreeSet::from_iter(versions).len() == 1
        })
        .await?;
        let dated = self.open_dated_uploads().await?;
        let dated_versions = self.write_dated_versions().await?;
        let terms = self.agreement.terms();
        let mut following = None;
        if self.plan.has_standby {
            let site = StandbySite::start(self.seed, &self.nodes, &self.trace).await?;
            following = Some(task::spawn(site.follow_with_crashes(self.plan.storm)));
        }

        let stop = Arc::new(AtomicBool::new(false));
        let mut working = self.start_clients(&stop);
        working.extend(
            snapshots
                .iter()
                .flat_map(|clients| clients.start(self.seed, &stop)),
        );
        let mut storm = Storm {
            nodes: self.nodes.clone(),
            net: self.net.clone(),
            trace: self.trace.clone(),
            faults: self.plan.faults.clone(),
            seed: self.seed,
            rng: Rng::named(self.seed, "storm"),
            raft_events: self.raft_events.clone(),
            damaged: None,
            conditions: NetworkConditions::default(),
            request_steps: self.request_steps.clone(),
            quiet: Quiet::default(),
        };
        let operator = Operator {
            nodes: self.nodes.clone(),
            trace: self.trace.clone(),
            target: self.plan.nodes.max(3) as usize,
        };
        let mut changes = Rng::named(self.seed, "operator");
        let operated = self.plan.faults.has(Fault::Membership) && changes.percent(50);
        let working_operator = operated.then(|| {
            let work = operator.clone().work(changes.fork());
            task::spawn(work)
        });
        let forcing = self.plan.maintenance_every.map(|every| {
            let maintenance = Maintenance {
                nodes: self.nodes.clone(),
                trace: self.trace.clone(),
                request_steps: self.request_steps.clone(),
                faults: self.plan.faults.clone(),
                quiet: storm.quiet.clone(),
                rng: Rng::named(self.seed, "maintenance"),
            };
            task::spawn(maintenance.run(every))
        });
        let drive_faults = (self.plan.drives > 0 && !self.plan.faults.is_empty()).then(|| {
            let faults = DriveFaults::new(self.seed, &self.nodes, &self.trace);
            storm.damaged = faults.damaged;
            task::spawn(faults.run())
        });
        storm.run(self.plan.storm).await;
        if let Some(faults) = drive_faults {
            faults.abort();
            (1..=self.nodes.count())
                .for_each(|node| self.nodes.drives(node, |drives| drives.heal()));
        }
        if let Some(forcing) = forcing {
            forcing.abort();
        }
        if let Some(working) = working_operator {
            working.abort();
        }
        self.faults_ended.store(true, Ordering::Relaxed);
        storm.end();
        self.all_nodes_serve(&bucket).await?;
        self.until("every node has started", || self.all_running())
            .await?;
        let downloads = self.plan.clients.has(ClientKind::Downloads).then(|| {
            let through = self.nodes.intact();
            Downloads::begin(&self.nodes, &through, &bucket, &self.trace)
        });
        if operated {
            operator.finish(&mut changes).await?;
            self.until("every node has started", || self.all_running())
                .await?;
        }
        self.until("nodes that lost their disks are rejected", || {
            let mut out = self.nodes.lost_disks().into_iter();
            out.all(|node| self.nodes.is_refused(node))
        })
        .await?;
        let removed = (1..=self.nodes.count()).filter(|node| self.nodes.is_removed(*node));
        self.outcome.removed = removed.count();
        self.outcome.refused = self.nodes.lost_disks().len();
        if operated {
            self.all_nodes_serve(&bucket).await?;
        }
        let mut promoting = None;
        if let Some(following) = following {
            let site = following.await.map_err(|error| error.to_string())??;
            promoting = Some(site.finish().await?);
        }
        stop.store(true, Ordering::Relaxed);
        for client in working {
            client.await.map_err(|error| error.to_string())?;
        }
        if self.plan.clients.has(ClientKind::Locks) {
            self.locks.all_end().await?;
        }
        self.check_dated_uploads(dated).await?;
        if let Some(snapshots) = &snapshots {
            self.audit_snapshots(snapshots).await?;
        }
        self.nothing_is_left().await?;
        self.read_everything().await?;
        if self.plan.clients.has(ClientKind::Repeats) {
            let broken = self.repeats.finish().await?;
            self.outcome.broken.extend(broken);
        }
        if self.plan.clients.has(ClientKind::Watchers) {
            self.until("all copies are at the same entry", || {
                self.all_at_same_index()
            })
            .await?;
            let broken = self.watchers.finish(&self.nodes.intact()).await?;
            self.outcome.broken.extend(broken);
        }
        if let Some(downloads) = downloads {
            self.outcome.broken.extend(downloads.end().await);
        }
        if self.plan.drives > 0 {
            self.audit_drives().await?;
        }
        self.audit().await?;
        if let Some(dated) = dated_versions {
            self.check_dated_versions(dated).await?;
        }
        if let Some(promoting) = promoting {
            promoting.await.map_err(|error| error.to_string())??;
        }
        for node in self.running() {
            let counts = node.scrub_counts();
            self.outcome.scrubbed.0 += counts.found;
            self.outcome.scrubbed.1 += counts.repaired;
            if node.metrics().compaction_moved > 0 {
                self.trace.reach(RareState::DataMoved);
            }
        }
        if self.request_steps.has_used_spare_stage() {
            self.trace.reach(RareState::SpareStageUsed);
        }
        if self.plan.faults.is_empty() {
            let broken = elections::check(&terms, &self.agreement.terms());
            self.outcome.broken.extend(broken);
        }
        Ok(())
    }

    fn start_clients(&self, stop: &Arc<AtomicBool>) -> Vec<task::JoinHandle<()>> {
        let rng = |what: &str, number: u64| Rng::named(self.seed, &format!("{what} {number}"));
        let stop = || stop.clone();
        let mut working = Vec::new();
        if self.plan.clients.has(ClientKind::Objects) {
            for number in 1..=self.count {
                let client = self.clients.clone();
                let rng = rng("client", number);
                working.push(task::spawn(client.client(number, rng, stop())));
            }
        }
        if self.plan.clients.has(ClientKind::Versions) {
            for number in 1..=versions::COUNT {
                let client = self.versions.clone();
                let rng = rng("client of versions", number);
                working.push(task::spawn(client.client(20 + number, rng, stop())));
            }
        }
        if self.plan.clients.has(ClientKind::Buckets) {
            for number in 1..=buckets::COUNT {
                let client = self.buckets.clone();
                let rng = rng("client of buckets", number);
                working.push(task::spawn(client.client(30 + number, rng, stop())));
            }
        }
        if self.plan.clients.has(ClientKind::Limits) {
            let client = self.limits.clone();
            working.push(task::spawn(client.client(rng("limits", 1), stop())));
        }
        if self.plan.clients.has(ClientKind::Locks) {
            for number in 1..=locks::COUNT {
                let client = self.locks.clone().client(rng("lock", number), stop());
                working.push(task::spawn(client));
            }
        }
        if self.plan.clients.has(ClientKind::Repeats) {
            for number in 1..=repeats::COUNT {
                let client = self.repeats.clone().client(rng("repeats", number), stop());
                working.push(task::spawn(client));
            }
        }
        if self.plan.clients.has(ClientKind::Watchers) {
            for number in 0..watchers::COUNT {
                let (watcher, rng) = (self.watchers.clone(), rng("watcher", number as u64));
                working.push(task::spawn(watcher.watch(number, rng, stop())));
            }
            let (token, rng) = (self.watchers.first_token(), rng("marks", 1));
            working.push(task::spawn(self.clients.clone().watch_pairs(
                token,
                rng,
                stop(),
            )));
        }
        if self.plan.clients.has(ClientKind::AbandonedUploads) {
            let client = AbandonedUploads::new(self.clients.clone());
            let rng = rng("quitter", 1);
            working.push(task::spawn(client.client(41, rng, stop())));
        }
        working
    }

    async fn make_bucket(&self, name: &'static str) -> Result<Bucket, String> {
        let Some((kv, scope)) = self.nodes.access(1) else {
            return Err("node 1 is not running".to_owned());
        };
        let made = scope.enter(async move {
            let create = CreateBucket {
                name: name.to_owned(),
                tenant: TENANT,
                owner: "owner".to_owned(),
                versioning: Versioning::Off,
                lock: false,
                settings: Bytes::new(),
            };
            match kv.create_bucket(create).await {
                Ok(bucket) => Ok(bucket),
                Err(CreateBucketError::Exists(bucket)) => Ok(*bucket),
                Err(CreateBucketError::Kv(error)) => {
                    Err(format!("failed to create a bucket: {error}"))
                }
            }
        });
        made.await
            .map_err(|_| "node 1 crashed unexpectedly".to_owned())?
    }

    fn running(&self) -> Vec<Arc<Node>> {
        let whole = self.nodes.intact().into_iter();
        whole.filter_map(|node| self.nodes.running(node)).collect()
    }

    fn all_running(&self) -> bool {
        (1..=self.nodes.count()).all(|node| {
            // A node whose disk failed at the end of the storm is started again first.
            let running = self.nodes.running(node);
            running.is_some_and(|running| running.failed().now_or_never().is_none())
        })
    }

    fn all_ready(&self) -> bool {
        (1..=self.nodes.count()).all(|node| {
            let running = self.nodes.running(node);
            running.is_some_and(|running| running.ready().is_ok())
        })
    }

    async fn until(&self, what: &str, is_so: impl Fn() -> bool) -> Result<(), String> {
        let deadline = now() + SETTLE_TIMEOUT.as_nanos() as u64;
        while !is_so() {
            let failed = self.nodes.failed();
            if let Some(why) = failed.first() {
                return Err(why.clone());
            }
            if now() > deadline {
                return Err(format!(
                    "timed out at {} waiting until: {what}",
                    seconds(now())
                ));
            }
            clock::sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }
}
