//! Whether the store is healthy, and each problem with its fix (pure).
//!
//! Always true:
//! * the store is healthy only if every fact could be read;
//! * one cause is one problem: what an outage does to drives, jobs and probes is not listed again.
//!
//! Elsewhere: the problems of drives (`drives::findings`).

use std::collections::BTreeSet;

use minikv_model::object::dates::parse_rfc3339;
use minikv_service::outbound::progress::DeliveryStatus;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::slow::SlowParts;
use super::{MoveState, MoveSummary, SpaceSummary, StoreFacts, certificates};
use crate::cluster::clock_error;
use crate::cluster_status::NodeLine;
use crate::drives::Severity::{self, Error, Warning};
use crate::drives::findings::{self, DriveFinding, LOW_FREE_PERCENT, OutageEffects, counted};

const LOST_EVENTS_SHOWN_MS: u64 = 24 * 3_600_000;
const LAG_LIMIT_MS: u64 = 15 * 60_000;
const FREE_SPACE: &str = "delete objects and noncurrent versions, or add capacity";
const ON_THAT_NODE: &str = "`minikv status` on that server shows the cause";

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum HealthState {
    Healthy,
    Warning,
    Degraded,
    Unavailable,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct HealthSummary {
    pub text: String,
    /// `degraded`: some problem is an error. `unavailable`: some or all data cannot be read.
    pub state: HealthState,
    /// Both counts include the `initial-nodes` that have never joined.
    pub nodes: usize,
    pub nodes_down: usize,
    /// Nodes that are online, but have a replica that is more than two seconds behind.
    #[serde(default)]
    pub nodes_lagging: usize,
    /// Data directories and drives whose fsyncs are slow.
    #[serde(default)]
    pub slow_disks: usize,
    /// Errors come first.
    pub problems: Vec<StoreProblem>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct StoreProblem {
    /// `cluster`, `drives`, `space`, `certificates`, `events`, `replication`, `backup`, `standby` or `move`.
    pub topic: String,
    #[serde(flatten)]
    pub finding: DriveFinding,
}

impl HealthSummary {
    pub(super) fn new(facts: &StoreFacts, space: &SpaceSummary) -> HealthSummary {
        let packs = facts.erasure.as_ref().map(|erasure| &erasure.status);
        let present = facts.cluster.present_nodes();
        let offline: Vec<u64> = present
            .clone()
            .filter(|node| !node.is_up())
            .map(|node| node.id)
            .collect();
        let (of_drives, effects) = packs
            .map(|packs| findings::of_cluster_except(packs, &offline))
            .unwrap_or_default();
        let mut list = ProblemList {
            facts,
            problems: Vec::new(),
        };
        list.cluster();
        for node in present.clone() {
            if node.is_up() {
                list.running_node(node)
            } else {
                list.offline_node(node, &effects)
            }
        }
        let slow = SlowParts::new(facts);
        list.slow_parts(&slow);
        list.conditions();
        list.this_server();
        list.space(space);
        list.deliveries();
        list.backup();
        list.standbys();
        list.moving();
        list.certificates();
        let mut problems = list.problems;
        problems.extend(of_drives.into_iter().map(|finding| StoreProblem {
            topic: "drives".to_owned(),
            finding,
        }));
        problems.sort_by_key(|problem| problem.finding.severity);
        let is_unreadable = packs.is_some_and(|packs| packs.unreadable_bytes > 0);
        let state = match problems.first().map(|problem| problem.finding.severity) {
            _ if !facts.has_quorum() || is_unreadable => HealthState::Unavailable,
            Some(Error) => HealthState::Degraded,
            Some(Warning) => HealthState::Warning,
            None => HealthState::Healthy,
        };
        let nodes = present.clone().count() + facts.never_joined();
        let nodes_down = nodes - present.filter(|node| node.is_up()).count();
        HealthSummary {
            text: sentence(state, nodes, nodes_down, problems.len()),
            state,
            nodes,
            nodes_down,
            nodes_lagging: slow.lagging.len(),
            slow_disks: slow.disks.len() + slow.drives.len(),
            problems,
        }
    }
}

fn sentence(state: HealthState, nodes: usize, down: usize, problems: usize) -> String {
    let subject = match (nodes, down) {
        (1, 0) => "The server is online".to_owned(),
        (_, 0) => format!("All {nodes} nodes are online"),
        (_, 1) => format!("1 of {} is offline", counted(nodes, "node")),
        _ => format!("{down} of {nodes} nodes are offline"),
    };
    match (state, down, problems) {
        (HealthState::Healthy, ..) => format!("{subject} and healthy."),
        (HealthState::Unavailable, 0, _) => "Some or all data is unavailable.".to_owned(),
        (HealthState::Unavailable, ..) => {
            format!("{subject}, and some or all data is unavailable.")
        }
        (_, 0, 1) => format!("{subject}, but 1 problem needs attention."),
        (_, 0, _) => format!("{subject}, but {problems} problems need attention."),
        _ => format!("{subject}, but the cluster is still available."),
    }
}

fn is_low(free: u64, total: u64) -> bool {
    free < total / 100 * LOW_FREE_PERCENT
}

struct ProblemList<'a> {
    facts: &'a StoreFacts,
    problems: Vec<StoreProblem>,
}

impl ProblemList<'_> {
    fn add(&mut self, topic: &str, severity: Severity, what: String, fix: &str) {
        let (topic, fix) = (topic.to_owned(), Some(fix.to_owned()));
        self.problems.push(StoreProblem {
            topic,
            finding: DriveFinding {
                severity,
                what,
                fix,
            },
        });
    }

    fn name(&self, id: u64) -> String {
        let cluster = &self.facts.cluster;
        let is_member = cluster.nodes.len() > 1 && cluster.nodes.iter().any(|node| node.id == id);
        if id == cluster.this && !is_member {
            "this server".to_owned()
        } else {
            format!("node {id}")
        }
    }

    fn cluster(&mut self) {
        let (facts, cluster) = (self.facts, &self.facts.cluster);
        if !facts.has_quorum() {
            let fix = "`minikv cluster status` shows which nodes they need";
            // A single node reports why it does not serve them.
            if cluster.nodes.len() > 1 {
                self.add(
                    "cluster",
                    Error,
                    "some Raft groups have no quorum".to_owned(),
                    fix,
                );
            }
        } else if !facts.unread.is_empty() {
            let what = format!("could not check {}", facts.unread.join(", "));
            self.add(
                "cluster",
                Warning,
                what,
                "if this persists, check the server's log",
            );
        }
        if facts.never_joined() > 0 {
            let what = format!(
                "{} of the {} initial nodes never joined",
                facts.never_joined(),
                facts.initial_nodes
            );
            self.add(
                "cluster",
                Error,
                what,
                "start them, or correct the setting `initial-nodes`",
            );
        }
        let present: BTreeSet<u64> = cluster.present_nodes().map(|node| node.id).collect();
        let short = cluster
            .groups
            .iter()
            .filter(|group| group.placed.iter().any(|node| !present.contains(node)));
        if let count @ 1.. = short.count() {
            let what = format!(
                "a removed node's replica is missing in {}",
                counted(count, "group")
            );
            self.add(
                "cluster",
                Error,
                what,
                "add a node; `minikv cluster token` shows how",
            );
        }
        if cluster
            .cluster_version
            .is_some_and(|version| version.upgrade_pending)
        {
            let fix = "when all nodes run the new release, run `minikv cluster upgrade`; you cannot roll back afterward";
            self.add(
                "cluster",
                Warning,
                "an upgrade of the cluster version is pending".to_owned(),
                fix,
            );
        }
    }

    fn offline_node(&mut self, node: &NodeLine, effects: &OutageEffects) {
        let id = node.id;
        let effects = effects.get(&id).map_or("", String::as_str);
        let what = format!("node {id} ({}) is offline{effects}", node.address);
        let fix = format!(
            "start it; if its data is lost, run `minikv server --join TOKEN@HOST:9002 --replace {id}` with an empty directory (the Helm chart does both)"
        );
        self.add("cluster", Error, what, &fix);
    }

    fn running_node(&mut self, node: &NodeLine) {
        let (id, name) = (node.id, self.name(node.id));
        if !self.facts.conditions.contains_key(&id) {
            let what = format!("could not check {name}, which is starting or overloaded");
            self.add(
                "cluster",
                Warning,
                what,
                "run `minikv status` on that server",
            );
        }
        if node.maintenance {
            let fix = format!("when the work is done, run `minikv cluster maintenance {id} --end`");
            self.add(
                "cluster",
                Warning,
                format!("{name} is in maintenance"),
                &fix,
            );
        }
        if node.disk_stalled {
            self.add(
                "cluster",
                Error,
                format!("the disk of {name} is stalled"),
                "check the disk and the kernel log",
            );
        }
        if let Some(error) = node.clock_error_ms {
            self.add(
                "cluster",
                Warning,
                format!("the clock of {name} is {}", clock_error(error)),
                "synchronize it with NTP",
            );
        }
        let groups = self.facts.cluster.groups.iter();
        let troubles: Vec<&String> = groups.filter_map(|group| group.trouble.get(&id)).collect();
        if let Some(why) = troubles.first() {
            let what = format!(
                "{name} does not serve {}: {why}",
                counted(troubles.len(), "group")
            );
            self.add("cluster", Error, what, ON_THAT_NODE);
        }
        if node.disk_full {
            self.add(
                "space",
                Error,
                format!("the disk of {name} is full and accepts no new data"),
                FREE_SPACE,
            );
        } else if node
            .disk
            .is_some_and(|disk| is_low(disk.free_bytes, disk.capacity_bytes))
        {
            self.add(
                "space",
                Warning,
                format!("less than {LOW_FREE_PERCENT}% of the disk of {name} is free"),
                FREE_SPACE,
            );
        }
    }

    fn slow_parts(&mut self, slow: &SlowParts) {
        for (node, (entries, groups)) in &slow.lagging {
            let (name, groups) = (self.name(*node), counted(*groups, "group"));
            let noun = if *entries == 1 { "entry" } else { "entries" };
            let what = format!("{name} is {entries} log {noun} behind in {groups}");
            let fix = "stop no other node until it has caught up; if it stays behind, check its disk and its network link";
            self.add("cluster", Error, what, fix);
        }
        let fix = "check the disk, the kernel log, and what else uses the disk";
        let takes = |us: u64| format!("is slow: an fsync takes {} ms", us / 1000);
        for (node, us) in &slow.disks {
            let what = format!("the disk of {} {}", self.name(*node), takes(*us));
            self.add("cluster", Warning, what, fix);
        }
        for (node, drive) in &slow.drives {
            let (path, name) = (&drive.path, self.name(*node));
            let what = format!("drive {path} of {name} {}", takes(drive.fsync_us));
            self.add("drives", Warning, what, fix);
        }
    }

    fn conditions(&mut self) {
        let facts = self.facts;
        let cannot_pack = facts
            .erasure
            .as_ref()
            .is_some_and(|erasure| erasure.is_full || erasure.status.is_packing_blocked);
        for (id, condition) in &facts.conditions {
            let name = self.name(*id);
            let diverged = condition.diverged_replicas;
            if diverged > 0 {
                let what = format!(
                    "{name} has {}, which may hold acknowledged writes that the cluster has lost",
                    counted(diverged as usize, "diverged replica")
                );
                let fix = "stop that node, save its objects with `minikv export --stopped`, then replace it";
                self.add("cluster", Error, what, fix);
            }
            let damaged = condition.damaged_items.saturating_sub(diverged);
            if damaged > 0 {
                let what = format!("{name} has {}", counted(damaged as usize, "damaged item"));
                self.add("cluster", Error, what, "run `minikv repair` on that server");
            }
            for job in &condition.failing_jobs {
                if facts.has_quorum() && !(job == "pack" && cannot_pack) {
                    self.add(
                        "cluster",
                        Warning,
                        format!("background job {job} keeps failing on {name}"),
                        ON_THAT_NODE,
                    );
                }
            }
            if condition.unreadable_lifecycles > 0 {
                self.add(
                    "cluster",
                    Warning,
                    format!("{name} cannot read some lifecycle rules"),
                    ON_THAT_NODE,
                );
            }
        }
    }

    fn this_server(&mut self) {
        for check in &self.facts.checks {
            let Some(why) = &check.why else { continue };
            match check.name.as_str() {
                // These are in the report of every node.
                "room" | "disk" | "groups" => {}
                "cluster" if !self.facts.has_quorum() && !self.facts.is_refused => {}
                "trial" => self.add(
                    "cluster",
                    Warning,
                    why.clone(),
                    "to put the data into service, restore it into a new directory",
                ),
                "location" => self.add(
                    "drives",
                    Warning,
                    why.clone(),
                    "stop the server, rename the folder in MinIO's drive to .minikv, and start with the new path",
                ),
                "volatile" => self.add(
                    "drives",
                    Warning,
                    why.clone(),
                    "stop the server, and move the directory to a disk or a volume; for tests, use --temporary",
                ),
                "clock" => self.add(
                    "cluster",
                    Warning,
                    format!("this server has a clock problem: {why}"),
                    "run `minikv clock status`",
                ),
                _ => self.add(
                    "cluster",
                    Error,
                    format!("this server is not ready: {why}"),
                    "check its log",
                ),
            }
        }
    }

    fn space(&mut self, space: &SpaceSummary) {
        let is_reported = self.problems.iter().any(|problem| problem.topic == "space");
        if !is_reported
            && space
                .free_bytes
                .zip(space.usable_bytes)
                .is_some_and(|(free, usable)| is_low(free, usable))
        {
            self.add(
                "space",
                Warning,
                format!("less than {LOW_FREE_PERCENT}% of the usable space is free"),
                FREE_SPACE,
            );
        }
    }

    /// Leaves out the errors themselves, which only root may read.
    fn deliveries(&mut self) {
        let facts = self.facts;
        let age = |ms: u64| facts.now_ms.saturating_sub(ms);
        let is_recent = |ms: Option<u64>| ms.is_some_and(|ms| age(ms) < LOST_EVENTS_SHOWN_MS);
        let delay = |status: &DeliveryStatus| match (&status.error, status.behind_since_ms) {
            (Some(_), _) => Some("is failing"),
            (_, Some(ms)) if age(ms) > LAG_LIMIT_MS => Some("is over 15 minutes behind"),
            _ => None,
        };
        for (target, status, dropped) in &facts.targets {
            let mut add = |what: &str, fix| {
                self.add(
                    "events",
                    Warning,
                    format!("target \"{target}\" {what}"),
                    fix,
                )
            };
            if let Some(what) = delay(status) {
                add(what, "`minikv target ls` shows why; events are retried");
            }
            if is_recent(status.gap_ms) {
                add(
                    "lost events in the last 24 hours",
                    "have the receiver list the buckets to catch up",
                );
            }
            if is_recent(
                dropped
                    .as_ref()
                    .and_then(|dropped| parse_rfc3339(&dropped.last_time)),
            ) {
                add(
                    "had events dropped as too large in the last 24 hours",
                    "raise its size limit; `minikv target ls` shows the last one",
                );
            }
        }
        let mut of_sites = BTreeSet::new();
        for (site, status, rejected) in &facts.links {
            of_sites.extend(delay(status).map(|what| (site, what)));
            of_sites.extend(rejected.then_some((site, "has rejected or skipped versions")));
        }
        for (site, what) in of_sites {
            self.add(
                "replication",
                Warning,
                format!("replication to \"{site}\" {what}"),
                "`minikv replication status` shows why",
            );
        }
    }

    fn certificates(&mut self) {
        let facts = self.facts;
        for (id, condition) in &facts.conditions {
            let Some(of_node) = &condition.certificates else {
                continue;
            };
            for finding in certificates::of_node(of_node, &self.name(*id), facts.now_ms / 1000) {
                let topic = certificates::TOPIC.to_owned();
                self.problems.push(StoreProblem { topic, finding });
            }
        }
    }

    fn standbys(&mut self) {
        for standby in self.facts.standbys.iter().flatten() {
            if let Some(fix) = standby.fix() {
                self.add(
                    "standby",
                    Warning,
                    format!("standby {}", standby.text),
                    &fix,
                );
            }
        }
    }

    fn moving(&mut self) {
        let (severity, what, fix) = match MoveSummary::new(self.facts).map(|it| it.state) {
            Some(MoveState::Stalled) => (
                Warning,
                "the move from MinIO has stalled",
                "the output of `minikv import --move` shows why",
            ),
            Some(MoveState::Stopped) => (
                Error,
                "the move from MinIO has stopped, so its unmoved keys are unavailable",
                "run the same `minikv import --move` again",
            ),
            Some(MoveState::Running) | None => return,
        };
        self.add("move", severity, what.to_owned(), fix);
    }

    fn backup(&mut self) {
        let Some(backup) = &self.facts.backup else {
            return;
        };
        if backup.overdue {
            self.add(
                "backup",
                Warning,
                "a backup is overdue".to_owned(),
                "run `minikv backup`, or check the job that runs it",
            );
        }
        if backup.damaged {
            self.add(
                "backup",
                Warning,
                "a backup is damaged".to_owned(),
                "take a new backup, and verify it",
            );
        }
    }
}
