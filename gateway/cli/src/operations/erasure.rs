//! `minikv erasure`: shows and sets the erasure coding scheme.

use std::time::Duration;

use clap::{Args, Subcommand};
use http::Method;
use minikv_admin::drives::SnapshotReport;
use minikv_admin::drives::{
    DriveFinding, ErasureResponse, SchemeChanged, Severity, choice_text, parse_choice,
};
use minikv_model::object::span;
use minikv_node::drives::SchemeChoice;
use serde_json::json;

use super::cluster::ask;
use super::impact::warn_and_send;
use super::status::size;
use minikv_client::ClientCall;
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::{Output, visible};

pub(crate) const PATH: &str = "/admin/v1/erasure";
const STATUS: &str = "minikv erasure status";
pub(crate) const NO_DRIVES: &str = "this store has no drives; add one with: minikv drive add PATH";

#[derive(Args, Debug)]
pub struct ErasureArgs {
    #[command(subcommand)]
    what: ErasureCommand,
}

#[derive(Debug, Subcommand)]
enum ErasureCommand {
    /// Show the scheme, its overhead, how many drives and nodes may fail now, and any problems
    #[command(
        after_help = "Examples:\n  minikv erasure status\n  minikv erasure status --json | jq .drive_tolerance"
    )]
    Status {
        #[command(flatten)]
        target: ConnectionArgs,
    },
    /// Set the scheme of new packs, and convert existing packs in the background
    #[command(
        after_help = "Examples:\n  # Four data and two parity fragments, on six drives\n  minikv erasure set 4+2\n  # Choose the scheme again whenever drives are added or removed\n  minikv erasure set auto\n\nA scheme that the drives cannot hold is rejected, and the error names the largest one that fits."
    )]
    Set {
        /// `auto`, or K+M for K data fragments and M parity fragments
        scheme: String,
        #[command(flatten)]
        target: ConnectionArgs,
    },
}

pub(crate) async fn report(target: &ConnectionArgs) -> Result<ErasureResponse, Failure> {
    ask(target, ClientCall::new(Method::GET).path(PATH)).await
}

pub async fn run(args: ErasureArgs, output: Output) -> Result<(), Failure> {
    match args.what {
        ErasureCommand::Status { target } => {
            let report = report(&target).await?;
            let summary = super::status::summary(&target).await.ok();
            let free = summary.map_or(report.available_bytes, |summary| summary.space.free_bytes);
            output.answer(|| text(&report, free), || json!(report))
        }
        ErasureCommand::Set { scheme, target } => set(&target, &scheme, output).await,
    }
}

async fn set(target: &ConnectionArgs, scheme: &str, output: Output) -> Result<(), Failure> {
    let choice = parse_choice(scheme).map_err(|error| {
        Failure::new(Exit::Usage, error.to_string()).fix("specify K+M, or auto")
    })?;
    let call = ClientCall::new(Method::POST).path(&format!("{PATH}/scheme"));
    let scheme = choice_text(choice);
    let done: SchemeChanged =
        warn_and_send(target, "set-scheme", &scheme, call.part(&scheme), output).await?;
    let text = format!(
        "the scheme is now {}; existing packs are converted in the background",
        done.choice
    );
    output.answer(|| text, || json!(done))?;
    if matches!(choice, SchemeChoice::Fixed(scheme) if scheme.parity() == 0) {
        let what = "without parity, the loss of any drive loses data";
        output.hint(what, "minikv erasure set auto");
    }
    // The scheme is set, so a failed check does not fail the command.
    match report(target).await.map(|response| response.obstacle) {
        Ok(None) => {}
        Ok(Some(obstacle)) => {
            let obstacle = visible(&obstacle);
            let (what, fix) = obstacle.split_once("; ").unwrap_or((&obstacle, STATUS));
            output.hint(what, fix);
        }
        Err(_) => output.hint(
            "could not check that the conversion has enough space",
            STATUS,
        ),
    }
    Ok(())
}

fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// How many drives and nodes may fail, such as "2 drives or 1 node".
fn tolerance(response: &ErasureResponse) -> String {
    let report = &response.report;
    let drives = counted(report.drive_tolerance.into(), "drive");
    match report.node_tolerance {
        0 if response.data_dir_unprotected && report.drive_tolerance > 0 => {
            format!("{drives}, but not the data directory")
        }
        0 => drives,
        nodes => format!("{drives} or {}", counted(nodes.into(), "node")),
    }
}

fn snapshot_text(state: &SnapshotReport) -> String {
    if state.interval_seconds == 0 {
        return "off".to_owned();
    }
    if state.time_ms.is_none() {
        return "none".to_owned();
    }
    let lag = match state.lag_seconds {
        0 => "up to date".to_owned(),
        1 => "1s behind".to_owned(),
        seconds => format!("{} behind", span::text(Duration::from_secs(seconds))),
    };
    format!(
        "of the data directory, {lag}, on {}, {} the key ring",
        counted(state.copies as u64, "drive"),
        if state.keys { "with" } else { "without" }
    )
}

fn text(response: &ErasureResponse, free: Option<u64>) -> String {
    let report = &response.report;
    if report.drives.is_empty() {
        return NO_DRIVES.to_owned();
    }
    let scheme = report.scheme.as_deref().unwrap_or("none");
    let overhead = report.overhead.map(|overhead| {
        format!(
            "{overhead:.2} ({} in fragments)",
            size(report.fragment_bytes)
        )
    });
    let usable = report.drives.iter().filter(|drive| drive.free.is_some());
    let packs = counted(report.packs, "pack");
    let mut lines = vec![
        ("scheme", format!("{scheme} (setting: {})", report.choice)),
        (
            "overhead",
            overhead.unwrap_or_else(|| "nothing is packed yet".to_owned()),
        ),
        ("may fail", tolerance(response)),
        (
            "drives",
            format!("{} of {} online", usable.count(), report.drives.len()),
        ),
        (
            "packed",
            format!("{} in {packs}", size(report.packed_bytes)),
        ),
        ("loose", size(report.loose_bytes)),
        ("degraded", size(report.degraded_bytes)),
        ("rebuilding", size(report.rebuilding_bytes)),
    ];
    let rebuild = response.rebuild.iter();
    lines.extend(rebuild.map(|rebuild| ("progress", visible(&rebuild.text))));
    lines.extend(free.map(|bytes| {
        (
            "available",
            format!("about {} for new objects", size(bytes)),
        )
    }));
    lines.extend(
        response
            .snapshots
            .as_ref()
            .map(|state| ("snapshot", snapshot_text(state))),
    );
    let rare = [
        ("converting", report.converting_bytes),
        ("unreadable", report.unreadable_bytes),
        ("orphaned", report.orphan_bytes),
    ];
    let rare = rare.into_iter().filter(|(_, bytes)| *bytes > 0);
    lines.extend(rare.map(|(name, bytes)| (name, size(bytes))));
    let lines = lines
        .iter()
        .map(|(name, value)| format!("{name:11} {value}\n"));
    lines
        .chain(report.findings.iter().map(finding_text))
        .collect()
}

/// A finding in the format of `minikv status`.
pub(crate) fn finding_text(finding: &DriveFinding) -> String {
    let verdict = match finding.severity {
        Severity::Error => "FAILS",
        Severity::Warning => "WARNS",
    };
    let mut text = format!("{verdict}  {}\n", visible(&finding.what));
    if let Some(fix) = &finding.fix {
        text.push_str(&format!("       fix: {}\n", visible(fix)));
    }
    text
}
