//! `minikv bucket rewind`: has the server restore a bucket to an earlier time or a snapshot, step by step.

use clap::{ArgGroup, Args};
use http::Method;
use minikv_config::client_snippets::shell_quoted;
use minikv_model::object::dates;
use minikv_service::ops::bucket_snapshots::ListedSnapshot;
use minikv_service::ops::point_in_time::{RewindAction, RewindChange, RewindStep};
use serde::Serialize;
use serde_json::json;

use super::bucket_snapshot;
use crate::arguments::time_argument;
use minikv_client::bucket_snapshots::{self, bucket_call, snapshot_call};
use minikv_client::connection::{ConnectionArgs, split_bucket};
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::{Output, note, visible};
use minikv_client::{CliClient, ClientCall};
use minikv_client::{confirm, interrupt};

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("moment").required(true)), after_help = "\
Examples:
  minikv bucket rewind photos --to 2h --dry-run
  minikv bucket rewind photos/2026/ --to 2026-12-24T10:00:00Z

A rewind only adds versions and delete markers, so another rewind can undo it. Stop the bucket's writers first. The exit code is 1 if any \
key was skipped.")]
pub struct RewindArgs {
    /// BUCKET, or BUCKET/PREFIX for all keys that start with PREFIX
    path: String,
    /// A time ago, such as 1h30m or 7d; a date; or a time such as 2026-12-24T10:00:00+01:00. The default zone is UTC
    #[arg(long, value_name = "TIME", value_parser = time_argument::parse, group = "moment")]
    to: Option<u64>,
    /// Restore this bucket snapshot instead of a time
    #[arg(long, value_name = "NAME", group = "moment")]
    snapshot: Option<String>,
    /// List the changes without making them
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Resume after this key
    #[arg(long, value_name = "KEY", allow_hyphen_values = true)]
    after: Option<String>,
    #[command(flatten)]
    target: ConnectionArgs,
}

impl RewindArgs {
    fn bucket_and_prefix(&self) -> (&str, &str) {
        split_bucket(&self.path).unwrap_or((&self.path, ""))
    }
}

#[derive(Default, Serialize)]
struct RewindTotals {
    to: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    snapshot: Option<ListedSnapshot>,
    dry_run: bool,
    restored: u64,
    deleted: u64,
    unchanged: u64,
    skipped: u64,
    /// The time to rewind to in order to undo this run.
    undo_to: Option<String>,
    #[serde(skip)]
    after: Option<String>,
    /// Restored keys whose version from that time may have been replaced.
    uncertain: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
}

impl RewindTotals {
    fn new(args: &RewindArgs, snapshot: Option<&ListedSnapshot>, dry_run: bool) -> RewindTotals {
        RewindTotals {
            to: snapshot
                .map(|snapshot| snapshot.created.clone())
                .or(args.to.map(dates::rfc3339))
                .unwrap_or_default(),
            snapshot: snapshot.cloned(),
            dry_run,
            after: args.after.clone(),
            warning: prefix_warning(args.bucket_and_prefix().1),
            ..RewindTotals::default()
        }
    }

    /// The request for the next step.
    fn step(&self, bucket: &str, prefix: &str, is_dry_run: bool) -> ClientCall {
        let call = match &self.snapshot {
            Some(snapshot) => snapshot_call(Method::POST, bucket, snapshot, "rewind"),
            None => bucket_call(Method::POST, bucket, "rewind").query("to", &self.to),
        };
        call.query("prefix", prefix)
            .query("after", self.after.as_deref().unwrap_or_default())
            .query("dry_run", &is_dry_run.to_string())
    }

    fn text(&self) -> String {
        let to = match &self.snapshot {
            Some(snapshot) => format!("snapshot {}", snapshot.name),
            None => self.to.clone(),
        };
        let RewindTotals {
            restored,
            deleted,
            unchanged,
            skipped,
            ..
        } = self;
        if self.dry_run {
            format!(
                "rewind to {to}: {restored} to restore, {deleted} to delete, {unchanged} unchanged, {skipped} skipped\n"
            )
        } else {
            format!(
                "rewound to {to}: {restored} restored, {deleted} deleted, {unchanged} unchanged, {skipped} skipped\n{}",
                self.how_to_undo()
            )
        }
    }

    fn report(&self, output: Output) -> Result<(), Failure> {
        self.warn_if_uncertain(output);
        if let Err(failure) = output.answer_or_stop(|| self.text(), || json!(self)) {
            // The undo time must not be lost with the output.
            match self.undo_to {
                Some(_) if output.json => note(json!(self)),
                Some(_) => note(self.text().trim_end()),
                None => {}
            }
            if failure.exit != Exit::Ok {
                return Err(failure);
            }
        }
        match self.skipped {
            0 => Ok(()),
            skipped => Err(Failure::new(
                Exit::Failure,
                format!("not all keys can be restored ({skipped} skipped)"),
            )
            .fix("--dry-run lists these keys with the reasons")),
        }
    }

    fn warn_if_uncertain(&self, output: Output) {
        if self.uncertain > 0 && !output.json {
            output.hint(
                &format!(
                    "keys that were written while versioning was suspended may get an older version than they had at that time ({} affected)",
                    self.uncertain
                ),
                "restore them from a backup, if they must be exact",
            );
        }
    }

    /// The flag that selects the same moment again.
    fn time_flag(&self) -> String {
        match &self.snapshot {
            Some(snapshot) => format!("--snapshot {}", snapshot.name),
            None => format!("--to {}", self.to),
        }
    }

    fn how_to_undo(&self) -> String {
        let instead = self
            .snapshot
            .as_ref()
            .map_or("", |_| " instead of --snapshot");
        self.undo_to
            .as_ref()
            .map(|time| format!("to undo this run, repeat the command with --to {time}{instead}\n"))
            .unwrap_or_default()
    }
}

fn prefix_warning(prefix: &str) -> Option<String> {
    (!prefix.is_empty() && !prefix.ends_with('/'))
        .then(|| format!("this covers every key that starts with {prefix}, including {prefix}2/"))
}

pub async fn run(args: RewindArgs, output: Output) -> Result<(), Failure> {
    let connection = args.target.connection()?;
    let client = CliClient::admin(connection.clone())?;
    let (bucket, prefix) = args.bucket_and_prefix();
    let snapshot = match &args.snapshot {
        Some(name) => Some(bucket_snapshots::find(&client, bucket, prefix, name).await?),
        None => None,
    };
    if let Some(warning) = prefix_warning(prefix) {
        let plan = RewindTotals::new(&args, snapshot.as_ref(), true);
        require_unambiguous(&client, &args, plan).await?;
        if !output.json {
            output.hint(&visible(&warning), "--dry-run lists the changes");
        }
    }
    if snapshot.as_ref().is_some_and(|snapshot| snapshot.scheduled) {
        bucket_snapshot::warn_of_schedule(&client, bucket, prefix, output).await?;
    }
    if !args.dry_run && !args.yes {
        let mut plan = RewindTotals::new(&args, snapshot.as_ref(), true);
        run_steps(&client, &args, &mut plan, output).await?;
        if plan.restored + plan.deleted == 0 {
            return plan.report(output);
        }
        plan.warn_if_uncertain(output);
        let question = format!(
            "keys that start with {bucket}/{prefix} at {}\n{}",
            connection.http,
            plan.text()
        );
        if !confirm::agrees(output, &question)? {
            return Err(Failure::new(
                Exit::Precondition,
                format!(
                    "not confirmed, so nothing was changed ({})",
                    plan.text().trim_end()
                ),
            )
            .fix("add --dry-run to list the changes, or --yes to make them"));
        }
    }
    let mut totals = RewindTotals::new(&args, snapshot.as_ref(), args.dry_run);
    if let Err(failure) = interrupt::until_stopped(
        run_steps(&client, &args, &mut totals, output),
        "repeat the command",
    )
    .await
    {
        if totals.undo_to.is_none() {
            return Err(failure);
        }
        if failure.code.as_deref() == Some("NoSuchSnapshot") {
            return Err(failure.fix(format!(
                "some keys may have been restored; rewind to another snapshot, without --after\n{}",
                totals.how_to_undo()
            )));
        }
        let after = totals
            .after
            .as_ref()
            .map(|key| format!(" --after {}", shell_quoted(key)))
            .filter(|flag| visible(flag) == *flag)
            .unwrap_or_default();
        return Err(failure.fix(format!(
            "some keys may have been restored; to resume, repeat the command with {}{after}\n{}",
            totals.time_flag(),
            totals.how_to_undo()
        )));
    }
    totals.report(output)
}

/// Rejects the name of a folder without its slash, if other keys that start with it would change.
async fn require_unambiguous(
    client: &CliClient,
    args: &RewindArgs,
    mut plan: RewindTotals,
) -> Result<(), Failure> {
    let (bucket, prefix) = args.bucket_and_prefix();
    let folder = format!("{prefix}/");
    plan.after = None;
    let step: RewindStep = client.send_json(plan.step(bucket, &folder, true)).await?;
    if step.changes.is_empty() && step.unchanged == 0 {
        return Ok(());
    }
    loop {
        let step: RewindStep = client.send_json(plan.step(bucket, prefix, true)).await?;
        let mut keys = step.changes.iter().map(|change| &change.key);
        if let Some(other) = keys.find(|key| *key != prefix && !key.starts_with(&folder)) {
            let what = format!("{prefix} is a folder, but this would also change {other}");
            let fix =
                format!("write {bucket}/{folder} for the folder, and rewind other keys separately");
            return Err(Failure::new(Exit::Usage, visible(&what)).fix(visible(&fix)));
        }
        if step.done {
            return Ok(());
        }
        plan.after = step.after;
    }
}

async fn run_steps(
    client: &CliClient,
    args: &RewindArgs,
    totals: &mut RewindTotals,
    output: Output,
) -> Result<(), Failure> {
    let (bucket, prefix) = args.bucket_and_prefix();
    if !totals.dry_run {
        // From a dry run, because the response to the first change may be lost.
        totals.undo_to = Some(
            client
                .send_json::<RewindStep>(totals.step(bucket, prefix, true))
                .await?
                .started,
        );
    }
    let progress = output.spinner();
    loop {
        let step: RewindStep = client
            .send_json(totals.step(bucket, prefix, totals.dry_run))
            .await?;
        for change in &step.changes {
            let (text, json) = (|| describe(change), || json!(change));
            let is_skipped = change.action == RewindAction::Skip;
            if args.dry_run {
                progress.suspend(|| output.answer_or_stop(text, json))?;
            } else if is_skipped && !totals.dry_run {
                progress.suspend(|| output.answer(text, json))?;
            }
            totals.uncertain += u64::from(!is_skipped && change.reason.is_some());
        }
        totals.restored += step.restored;
        totals.deleted += step.deleted;
        totals.unchanged += step.unchanged;
        totals.skipped += step.skipped;
        totals.after = step.after;
        if step.done {
            return Ok(());
        }
        progress.set_message(format!(
            "keys checked: {}",
            totals.restored + totals.deleted + totals.unchanged + totals.skipped
        ));
    }
}

fn describe(change: &RewindChange) -> String {
    let action = match change.action {
        RewindAction::Restore => "restore",
        RewindAction::Delete => "delete",
        RewindAction::Skip => "skip",
    };
    visible(&match &change.reason {
        Some(reason) => format!("{action:8} {}: {reason}", change.key),
        None => format!("{action:8} {}", change.key),
    })
}
