//! Turns the store's summary into findings.
//!
//! Always true: the server judges the store's health, so `doctor` and `minikv status` agree.

use minikv_admin::backup_record::{BackupStatus, DestinationStatus};
use minikv_admin::summary::{StoreSummary, certificates};

use super::{Finding, standbys};

const BACKUPS: &str = "backups";

pub fn findings(summary: &StoreSummary) -> Vec<Finding> {
    let mut found = Vec::new();
    for problem in &summary.health.problems {
        let name = match problem.topic.as_str() {
            certificates::TOPIC => super::certificates::NAME,
            "backup" => BACKUPS,
            topic => topic,
        };
        found.push(Finding::from_problem(name, &problem.finding));
    }
    if found.is_empty() {
        found.push(Finding::ok("health", &summary.health.text));
        found.push(Finding::ok("may fail", &summary.tolerance.text));
    }
    found.extend(summary.backup.record.iter().flat_map(destinations));
    let current = summary
        .standbys
        .iter()
        .flatten()
        .filter(|one| one.fix().is_none());
    found.extend(current.map(|one| Finding::ok(standbys::NAME, &one.text)));
    found
}

/// Lists every destination, whereas `minikv status` shows only the newest backup.
fn destinations(status: &BackupStatus) -> Vec<Finding> {
    if status.destinations.is_empty() {
        let fix = "minikv backup DESTINATION --every 6h --keep 28";
        return vec![Finding::warns(
            BACKUPS,
            "no backup of this store is recorded",
            fix,
        )];
    }
    let all = status.destinations.iter();
    all.map(|one| destination(one, status.now_ms)).collect()
}

fn destination(status: &DestinationStatus, now_ms: u64) -> Finding {
    let what = status.record.text(now_ms);
    let Some(problem) = status.problem() else {
        return Finding::ok(BACKUPS, what);
    };
    let remedy = if status.record.is_damaged() {
        "take a backup with --full, and check it with --verify"
    } else {
        "check that the backup job runs, and read its log"
    };
    let fix = format!(
        "{remedy}\nif it is no longer used: minikv backup '{}' --forget",
        status.record.destination
    );
    Finding::warns(BACKUPS, format!("{problem}: {what}"), &fix)
}
