//! Checks the drives of all nodes, and the redundancy of the data on them.

use std::path::Path;

use http::Method;
use minikv_admin::http::drives::{DriveFinding, ErasureResponse, Severity};
use minikv_admin::http::status::Status;

use super::{Finding, Verdict, machine};
use crate::client::{CliClient, ClientCall};
use crate::connection::ServerConnection;
use crate::erasure;

const NAME: &str = "drives";

/// Reports nothing for a store without drives, or if the status cannot be read. Other checks report
/// a server that does not respond. `is_local`: the server runs on this machine.
pub async fn look(target: &ServerConnection, is_local: bool) -> Vec<Finding> {
    let get = |path| ClientCall::new(Method::GET).path(path).service("minikv");
    let Ok(client) = CliClient::admin(target.clone()) else {
        return Vec::new();
    };
    let status = client.send_json::<Status>(get("/admin/v1/status")).await;
    let Some(status) = status.ok().filter(|status| status.drives.is_some()) else {
        return Vec::new();
    };
    let response: ErasureResponse = match client.send_json(get(erasure::PATH)).await {
        Ok(response) => response,
        Err(failure) => return vec![Finding::fails(NAME, &failure)],
    };
    let report = &response.report;
    let mut found: Vec<Finding> = report.findings.iter().map(finding).collect();
    // Examining a failed drive could block.
    let own = report.drives.iter().filter(|drive| {
        is_local && drive.free.is_some() && u64::from_str_radix(&status.node, 16) == Ok(drive.node)
    });
    for what in own.filter_map(|drive| machine::unsuitable_file_system(Path::new(&drive.path))) {
        let fix = "replace it with a drive on a local disk with ext4 or XFS: see `minikv drive replace --help`";
        found.push(Finding::warns(NAME, format!("drive {what}"), fix));
    }
    // If packing is blocked, the report already says why.
    for job in status
        .failing_jobs
        .iter()
        .filter(|job| job.name == "pack" && !report.packing_blocked)
    {
        let what = format!(
            "large objects stay in the data directories, because packing has been failing for {} s: {}",
            job.failing_seconds, job.error
        );
        let fix = "check the drives with `minikv drive ls`, and add one if they are full";
        found.push(Finding::warns(NAME, what, fix));
    }
    if let (true, Some(scheme)) = (found.is_empty(), &report.scheme) {
        let (count, tolerance) = (report.drives.len(), erasure::tolerance(&response));
        let what = format!("{count} drives with the scheme {scheme}; {tolerance} may fail");
        found.push(Finding::ok(NAME, what));
    }
    found
}

fn finding(finding: &DriveFinding) -> Finding {
    let verdict = match finding.severity {
        Severity::Error => Verdict::Fails,
        Severity::Warning => Verdict::Warns,
    };
    Finding {
        fix: finding.fix.clone(),
        ..Finding::new(NAME, verdict, &*finding.what)
    }
}
