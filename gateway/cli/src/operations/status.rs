//! `minikv status`: shows the summary of the store, and then the state of the server.

use clap::Args;
use comfy_table::{Table, presets};
use http::Method;
use minikv_admin::status::{FailingJob, Lifecycle, Status};
use minikv_admin::summary::StoreSummary;
use minikv_config::Environment;
pub(crate) use minikv_model::object::byte_size::size;

use super::erasure::finding_text;
use minikv_client::connection::{ConnectionArgs, Prefer, ServerConnection};
use minikv_client::exit::{Exit, Failure};
use minikv_client::local_standby;
use minikv_client::output::{Output, visible};
use minikv_client::{CliClient, ClientCall, expiry};

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  minikv status\n  minikv status --json | jq .summary\n  # On a standby: the age of its copy, and the last error\n  minikv status --data-dir /srv/minikv"
)]
pub struct StatusArgs {
    #[command(flatten)]
    target: ConnectionArgs,
}

pub async fn run(args: StatusArgs, output: Output) -> Result<(), Failure> {
    if let Some(status) = local_standby::selected_by(&args.target)? {
        return output.answer(
            || local_standby::text(&status),
            || serde_json::json!({ "standby": local_standby::json(&status) }),
        );
    }
    let target = ServerConnection::find(
        &args.target,
        &Environment::of_process(),
        Prefer::Environment,
    )?;
    let endpoint = target.http()?.clone();
    let client = CliClient::admin(target)?;
    let sent = client
        .send(
            ClientCall::new(Method::GET)
                .path("/admin/v1/status")
                .service("minikv"),
        )
        .await;
    let answer = match sent {
        Ok((_, answer)) => answer,
        Err(failure) => return Err(expiry::explain(failure, &endpoint).await),
    };
    let unreadable = |cause: serde_json::Error| {
        Failure::new(
            Exit::Failure,
            format!("cannot parse the server's status: {cause}"),
        )
        .fix("use a minikv client of the same version as the server")
    };
    let mut json: serde_json::Value = serde_json::from_slice(&answer).map_err(unreadable)?;
    let status: Status = serde_json::from_slice(&answer).map_err(unreadable)?;
    let summary = summary(&args.target).await;
    json["summary"] = serde_json::json!(summary.as_ref().ok());
    let head = match &summary {
        Ok(summary) => summary_text(summary),
        Err(failure) => format!("health    unknown: {}\n", visible(&failure.what)),
    };
    output.answer(
        || format!("{head}\n{}", text(&status, summary.as_ref().ok())),
        || json,
    )
}

pub(crate) async fn summary(target: &ConnectionArgs) -> Result<StoreSummary, Failure> {
    super::cluster::ask(
        target,
        ClientCall::new(Method::GET).path("/admin/v1/summary"),
    )
    .await
}

fn summary_text(summary: &StoreSummary) -> String {
    let answers = [
        ("health", &summary.health.text),
        ("space", &summary.space.text),
        ("may fail", &summary.tolerance.text),
        ("backup", &summary.backup.text),
    ];
    let standbys = summary
        .standbys
        .iter()
        .flatten()
        .map(|one| ("standby", &one.text));
    let lines = answers
        .into_iter()
        .chain(summary.rebuild.iter().map(|one| ("rebuild", &one.text)))
        .chain(summary.moving.iter().map(|one| ("move", &one.text)))
        .chain(standbys)
        .chain(summary.holds.iter().map(|one| ("hold", &one.text)))
        .map(|(name, text)| format!("{name:9} {}\n", visible(text)));
    let problems = summary
        .health
        .problems
        .iter()
        .map(|problem| finding_text(&problem.finding));
    lines.chain(problems).collect()
}

fn text(status: &Status, summary: Option<&StoreSummary>) -> String {
    let mut text = format!(
        "minikv {}, node {}, boot {}, up {} s, {}\n",
        status.version,
        status.node,
        status.boot,
        status.uptime_seconds,
        if status.ready { "ready" } else { "NOT READY" },
    );
    if let Some(version) = status.cluster_version {
        text.push_str(&format!("cluster version {}\n", version.current));
        text.extend(version.pending_upgrade());
    }
    if let Some(disk) = &status.disk {
        let room = if status.room {
            ""
        } else {
            ", NO SPACE for new objects"
        };
        text.push_str(&format!(
            "disk   {} of {} used on the data directory's file system{room}\n",
            size(disk.capacity_bytes.saturating_sub(disk.free_bytes)),
            size(disk.capacity_bytes)
        ));
        text.push_str(&format!(
            "log    {}, {} of it live\n",
            size(status.log_bytes),
            size(status.log_live_bytes)
        ));
    }
    if let Some(drives) = &status.drives {
        text.push_str(&format!(
            "drives {} of {} online on this node; minikv erasure status covers all nodes\n",
            drives.online, drives.total
        ));
        let mut problems = summary.iter().flat_map(|summary| &summary.health.problems);
        if !problems.any(|problem| problem.topic == "drives") {
            text.extend(drives.findings.iter().map(finding_text));
        }
    }
    text.push_str(&lifecycle(&status.lifecycle));
    for check in status.checks.iter().filter(|check| !check.ok) {
        text.push_str(&format!(
            "{}  {}: {}\n",
            if check.vital { "FAILS" } else { "WARNS" },
            check.name,
            check.why.as_deref().unwrap_or_default()
        ));
    }
    for group in &status.groups {
        if let Some(trouble) = &group.trouble {
            text.push_str(&format!("FAILS  group {}: {trouble}\n", group.id));
        }
    }
    text.extend(status.failing_jobs.iter().map(failing_job));
    for line in &status.damage {
        text.push_str(&format!("DAMAGE {line}\n"));
    }
    for line in &status.healed {
        text.push_str(&format!("HEALED {line}\n"));
    }
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header([
        "group",
        "state",
        "term",
        "applied",
        "checkpoint",
        "objects",
        "bytes",
    ]);
    for group in &status.groups {
        let state = match (group.ready, group.leads) {
            (false, _) => "not ready",
            (true, true) => "leads",
            (true, false) => "follows",
        };
        table.add_row([
            group.id.to_string(),
            state.to_owned(),
            group.term.to_string(),
            group.applied.to_string(),
            group.checkpoint.to_string(),
            group.objects.to_string(),
            size(group.bytes),
        ]);
    }
    text.push_str(&table.to_string());
    text.push('\n');
    text
}

fn failing_job(job: &FailingJob) -> String {
    let scope = job.scope.as_ref().map(|scope| format!(" ({scope})"));
    format!(
        "WARNS  background job {}{} has been failing for {} s: {}\n",
        job.name,
        scope.unwrap_or_default(),
        job.failing_seconds,
        job.error
    )
}

/// Empty when no bucket has lifecycle rules.
fn lifecycle(done: &Lifecycle) -> String {
    let mut text = String::new();
    if done.walks > 0 {
        text.push_str(&format!(
            "rules  {} seen; expired {} objects, {} noncurrent versions, {} markers; aborted {} uploads",
            done.seen,
            done.expired_objects,
            done.expired_noncurrent,
            done.expired_markers,
            done.aborted_uploads,
        ));
        if done.protected > 0 {
            text.push_str(&format!("; {} protected by object lock", done.protected));
        }
        text.push('\n');
    }
    for line in &done.trouble {
        text.push_str(&format!("WARNS  {line}\n"));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_shows_a_rebuild() {
        let part = serde_json::json!({ "text": "" });
        let summary = serde_json::json!({
            "health": {"text": "", "state": "degraded", "nodes": 1, "nodes_down": 0, "problems": []},
            "space": part, "tolerance": part, "backup": part,
            "rebuild": {"text": "25% done", "done_bytes": 1, "left_bytes": 3, "bytes_per_second": 0},
        });
        let text = summary_text(&serde_json::from_value(summary).unwrap());
        assert!(text.ends_with("\nrebuild   25% done\n"), "{text}");
    }

    #[test]
    fn status_shows_a_failing_job() {
        let status = serde_json::json!({
            "version": "1", "node": "1", "boot": 1, "uptime_seconds": 1, "ready": true, "checks": [], "room": true,
            "log_bytes": 0, "log_live_bytes": 0, "replayed_entries": 0, "damage": [], "groups": [],
            "failing_jobs": [{"name": "ttl-expiry", "scope": "g1", "failing_seconds": 40, "attempts": 5, "error": "no leader"}],
        });
        let text = text(&serde_json::from_value(status).unwrap(), None);
        let line = "WARNS  background job ttl-expiry (g1) has been failing for 40 s: no leader\n";
        assert!(text.contains(line), "{text}");
    }
}
