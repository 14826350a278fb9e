//! The problems of drives and packs, each with its fix. `minikv status`, `minikv doctor`,
//! `minikv erasure status` and the console all show these.
//!
//! Always true: one cause is one finding. A node that is down is reported once for all its drives,
//! and the effects of an outage are part of its finding. Only unreadable data is reported separately.

use std::collections::BTreeMap;

use minikv_model::object::byte_size::size;
use minikv_node::drives::{DriveCondition, DriveMetrics, ErasureStatus};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A drive is nearly full if less than this percentage is free. The alert rule uses the same value.
pub(crate) const LOW_FREE_PERCENT: u64 = 10;

#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    Error,
    Warning,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DriveFinding {
    pub severity: Severity,
    pub what: String,
    pub fix: Option<String>,
}

/// Where the effects of an outage are listed.
#[derive(Clone, Copy)]
enum Outage {
    /// In the finding with this index.
    Finding(usize),
    /// In the caller's own report about this node.
    Node(u64),
}

/// The effects of each node's outage, each after a semicolon.
pub(crate) type OutageEffects = BTreeMap<u64, String>;

#[derive(Default)]
struct Findings {
    found: Vec<DriveFinding>,
    /// The last offline drive or node.
    outage: Option<Outage>,
    effects: OutageEffects,
    nearly_full: usize,
}

impl Findings {
    fn add(&mut self, severity: Severity, what: String, fix: &str) {
        let fix = Some(fix.to_owned()).filter(|fix| !fix.is_empty());
        self.found.push(DriveFinding {
            severity,
            what,
            fix,
        });
    }

    /// Adds a typical effect of an outage to the outage's finding, or as a warning if there is none.
    fn add_effect(&mut self, what: String, fix: &str) {
        match self.outage {
            Some(Outage::Node(id)) => self
                .effects
                .entry(id)
                .or_default()
                .extend(["; ", what.as_str()]),
            Some(Outage::Finding(index)) => self.found[index].what.extend(["; ", what.as_str()]),
            None => self.add(Severity::Warning, what, fix),
        }
    }

    /// `problem` may end with its own fix, after a semicolon. That takes precedence over `fix`.
    fn add_problem(&mut self, severity: Severity, subject: &str, problem: &str, fix: &str) {
        let (problem, fix) = problem.split_once("; ").unwrap_or((problem, fix));
        self.add(severity, format!("{subject}{problem}"), fix);
    }

    fn drive(&mut self, id: Option<u64>, location: &str, state: DriveCondition, problem: &str) {
        let Some(id) = id else {
            let subject = format!("{location} is not in use: ");
            let fix = "correct the directory, or remove it from the `drives` setting";
            return self.add_problem(Severity::Error, &subject, problem, fix);
        };
        let replace = format!("`minikv drive replace {id} PATH`");
        let (severity, fix) = match state {
            DriveCondition::ReadOnly => (
                Severity::Warning,
                format!("check the disk and its mount options, or run {replace}"),
            ),
            _ => (
                Severity::Error,
                format!("reconnect and mount it, or run {replace} with a new disk"),
            ),
        };
        if severity == Severity::Error {
            self.outage = Some(Outage::Finding(self.found.len()));
        }
        let subject = format!("drive {id} ({location}) is {}: ", state.name());
        self.add_problem(severity, &subject, problem, &fix);
    }

    fn wear(&mut self, id: Option<u64>, location: &str, errors: u64) {
        if let (Some(id), 1..) = (id, errors) {
            let errors = counted(errors as usize, "I/O or checksum error");
            let what = format!("drive {id} ({location}) has had {errors} since its node started");
            let fix = format!(
                "check the disk with smartctl; if it is failing, run `minikv drive replace {id} PATH`"
            );
            self.add(Severity::Warning, what, &fix);
        }
    }

    fn space(&mut self, free: u64, capacity: u64) {
        self.nearly_full += usize::from(free < capacity / 100 * LOW_FREE_PERCENT);
    }

    fn unreadable(&mut self, unreadable: u64) {
        if unreadable > 0 {
            let what = format!(
                "{} of objects are unreadable: too many fragments are offline or corrupt",
                size(unreadable)
            );
            let fix = "bring the offline drives and nodes back, and do not wipe them; `minikv verify` lists the objects";
            self.add(Severity::Error, what, fix);
        }
    }

    fn degraded(&mut self, degraded: u64, is_rebuilding: bool) {
        if degraded > 0 {
            let what = format!(
                "{} of objects are degraded: readable, but with less redundancy",
                size(degraded)
            );
            let fix = if is_rebuilding {
                "wait for the rebuild; `minikv drive ls` shows what is left"
            } else {
                "bring the offline drives back, or replace them; `minikv drive ls` lists them"
            };
            self.add_effect(what, fix);
        }
    }

    fn finish(mut self) -> Vec<DriveFinding> {
        if self.nearly_full > 0 {
            let drives = counted(self.nearly_full, "drive");
            let what = format!("less than {LOW_FREE_PERCENT}% of the space is free on {drives}");
            let fix = "add a drive with `minikv drive add PATH`, or delete objects";
            self.add(Severity::Warning, what, fix);
        }
        self.found.sort_by_key(|finding| finding.severity);
        self.found
    }
}

pub(crate) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

pub(crate) fn of_cluster(status: &ErasureStatus) -> Vec<DriveFinding> {
    of_cluster_except(status, &[]).0
}

/// Leaves out the outages of the `offline` nodes, which the caller reports, and returns their effects.
pub(crate) fn of_cluster_except(
    status: &ErasureStatus,
    offline: &[u64],
) -> (Vec<DriveFinding>, OutageEffects) {
    let mut findings = Findings::default();
    findings.unreadable(status.unreadable_bytes);
    let mut of_silent_nodes: BTreeMap<u64, usize> = BTreeMap::new();
    for drive in &status.drives {
        let location = format!("{} on node {}", drive.path, drive.node);
        match &drive.problem {
            _ if drive.condition == DriveCondition::Removed => {}
            _ if !drive.is_node_up => *of_silent_nodes.entry(drive.node).or_default() += 1,
            // A drain that waits is not the drive's fault, and has its own warning.
            Some(problem) if !status.warnings.contains(problem) => {
                findings.drive(drive.number, &location, drive.condition, problem)
            }
            _ => findings.wear(drive.number, &location, drive.errors),
        }
        if let Some(free) = drive.free {
            findings.space(free, drive.capacity);
        }
    }
    for (node, drives) in of_silent_nodes {
        if offline.contains(&node) {
            findings.outage = Some(Outage::Node(node));
            continue;
        }
        let what = format!(
            "node {node}, which has {}, is not responding",
            counted(drives, "drive")
        );
        let fix = "start the node; `minikv cluster status` shows why it is down";
        findings.outage = Some(Outage::Finding(findings.found.len()));
        findings.add(Severity::Error, what, fix);
    }
    findings.degraded(status.degraded_bytes, status.rebuilding_bytes > 0);
    if status.is_packing_blocked {
        let what = format!(
            "too few drives are available for new packs, so large objects stay in the data directories ({} so far)",
            size(status.loose_bytes)
        );
        let fix = "bring the offline drives back, replace them, or add drives";
        findings.add_effect(what, fix);
    }
    if let Some(scheme) = status.scheme.filter(|scheme| scheme.parity() == 0) {
        let what = format!("the scheme {scheme} has no parity, so the loss of a drive loses data");
        let fix = "use at least two drives, and run `minikv erasure set auto`";
        findings.add(Severity::Warning, what, fix);
    }
    if !status.missing_groups.is_empty() {
        let groups = counted(status.missing_groups.len(), "group");
        let what = format!("the figures are incomplete: {groups} did not respond");
        findings.add_effect(what, "minikv status");
    }
    for warning in &status.warnings {
        if is_about_copy_on_offline_drive(status, warning) {
            findings.add_effect(warning.clone(), "");
        } else {
            findings.add_problem(Severity::Warning, "", warning, "");
        }
    }
    let effects = std::mem::take(&mut findings.effects);
    (findings.finish(), effects)
}

/// Whether the warning says that a node with an offline drive lacks a copy of its data directory.
fn is_about_copy_on_offline_drive(status: &ErasureStatus, warning: &str) -> bool {
    status.drives.iter().any(|drive| {
        matches!(
            drive.condition,
            DriveCondition::Offline | DriveCondition::Lost
        ) && warning.starts_with(&format!("node {}: the data directory has ", drive.node))
    })
}

pub(super) fn of_node(metrics: &DriveMetrics) -> Vec<DriveFinding> {
    let mut findings = Findings::default();
    let groups = || metrics.groups.iter();
    findings.unreadable(groups().map(|group| group.unreadable_bytes).sum());
    for (id, report) in &metrics.drives {
        if !report.offline.is_empty() {
            findings.drive(*id, &report.path, DriveCondition::Offline, &report.offline);
            continue;
        }
        findings.space(report.free, report.capacity);
        if report.read_only.is_empty() {
            findings.wear(*id, &report.path, report.errors);
        } else {
            findings.drive(
                *id,
                &report.path,
                DriveCondition::ReadOnly,
                &report.read_only,
            );
        }
    }
    findings.degraded(
        groups().map(|group| group.degraded_bytes).sum(),
        groups().any(|group| group.rebuilding_bytes > 0),
    );
    findings.finish()
}

#[cfg(test)]
mod tests {
    use minikv_node::drives::{DriveStatus, Scheme};

    use super::*;

    /// Two nodes with three healthy drives each.
    fn healthy() -> ErasureStatus {
        let drive = |number: u64| DriveStatus {
            number: Some(number),
            node: number.div_ceil(3),
            is_node_up: true,
            path: format!("/mnt/d{number}"),
            condition: DriveCondition::Online,
            problem: None,
            capacity: 1000,
            free: Some(100),
            fragments: 0,
            fragment_bytes: 0,
            rebuild_bytes: 0,
            errors: 0,
            scrubbed_ms: None,
        };
        ErasureStatus {
            drives: (1..=6).map(drive).collect(),
            scheme: Scheme::new(4, 2),
            ..ErasureStatus::default()
        }
    }

    fn problems(status: &ErasureStatus) -> Vec<String> {
        let findings = of_cluster(status).into_iter();
        findings.map(|finding| finding.what).collect()
    }

    #[test]
    fn healthy_store_and_store_without_drives_have_no_findings() {
        assert_eq!(of_cluster(&healthy()), []);
        assert_eq!(of_cluster(&ErasureStatus::default()), []);
    }

    #[test]
    fn problem_of_many_drives_is_one_finding() {
        let mut status = healthy();
        for drive in &mut status.drives {
            drive.is_node_up = drive.node == 1;
            drive.free = drive.is_node_up.then_some(99);
        }
        assert_eq!(
            problems(&status),
            [
                "node 2, which has 3 drives, is not responding",
                "less than 10% of the space is free on 3 drives"
            ]
        );
    }

    #[test]
    fn effects_of_an_outage_are_part_of_its_finding() {
        let mut status = healthy();
        status.degraded_bytes = 3 << 29;
        status.is_packing_blocked = true;
        status.missing_groups = vec![1];
        let effects = problems(&status);
        assert_eq!(effects.len(), 3);
        assert!(effects[0].starts_with("1.5 GiB of objects are degraded"));
        for drive in &mut status.drives {
            drive.is_node_up = drive.node == 1;
        }
        let cause = "node 2, which has 3 drives, is not responding";
        assert_eq!(
            problems(&status),
            [format!("{cause}; {}", effects.join("; "))]
        );
        let (others, of_nodes) = of_cluster_except(&status, &[2]);
        assert_eq!(others, []);
        assert_eq!(of_nodes[&2], format!("; {}", effects.join("; ")));
        status.unreadable_bytes = 2048;
        assert!(problems(&status)[0].starts_with("2.0 KiB of objects are unreadable"));
    }

    #[test]
    fn errors_come_first_and_every_finding_has_a_fix() {
        let mut status = healthy();
        status.degraded_bytes = 7;
        status.is_packing_blocked = true;
        status.drives[0].errors = 2;
        status.drives[1].condition = DriveCondition::Offline;
        status.drives[1].problem = Some("I/O error".to_owned());
        status.warnings = vec!["a problem; its fix".to_owned()];
        let findings = of_cluster(&status);
        let offline = "drive 2 (/mnt/d2 on node 1) is offline: I/O error";
        assert_eq!(findings.len(), 3);
        assert!(findings[0].what.starts_with(offline));
        assert!(findings.iter().all(|finding| finding.fix.is_some()));
        assert_eq!(findings[2].fix.as_deref(), Some("its fix"));
    }
}
