//! Checks the server's record of backups.
//!
//! Always true: problems are warnings, because the store itself still works.

use minikv_admin::http::backup_record::DestinationStatus;

use super::Finding;
use crate::backup::history;
use crate::connection::ServerConnection;

const NAME: &str = "backups";

/// Reports nothing if the record cannot be read. Other checks report a server that does not respond.
pub async fn look(target: &ServerConnection) -> Vec<Finding> {
    let Ok(Some(status)) = history::read(target).await else {
        return Vec::new();
    };
    if status.destinations.is_empty() {
        let fix = "minikv backup DESTINATION --every 6h --keep 28";
        return vec![Finding::warns(
            NAME,
            "no backup of this store is recorded",
            fix,
        )];
    }
    status
        .destinations
        .iter()
        .map(|one| finding(one, status.now_ms))
        .collect()
}

fn finding(status: &DestinationStatus, now_ms: u64) -> Finding {
    let what = status.record.text(now_ms);
    let Some(problem) = status.problem() else {
        return Finding::ok(NAME, what);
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
    Finding::warns(NAME, format!("{problem}: {what}"), &fix)
}
