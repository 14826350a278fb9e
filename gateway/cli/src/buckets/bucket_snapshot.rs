//! `minikv bucket snapshot`: creates, schedules, lists and deletes snapshots.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use http::Method;
use minikv_client::bucket_snapshots::{bucket_call, read};
use minikv_declared::DeclaredSchedule;
use minikv_service::ops::bucket_snapshots::ListedSnapshot;
use serde_json::json;

use crate::access::identity;
use minikv_client::CliClient;
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::Failure;
use minikv_client::output::to_the_second;
use minikv_client::output::{Output, note};

#[derive(Args, Debug)]
pub struct BucketSnapshotArgs {
    #[command(subcommand)]
    what: BucketSnapshotCommand,
}

#[derive(Debug, Subcommand)]
enum BucketSnapshotCommand {
    /// Protect the current versions of a bucket
    #[command(after_help = "Examples:\n  minikv bucket snapshot create photos before-cleanup")]
    Create {
        #[command(flatten)]
        of: SnapshotBucket,
        /// Bucket snapshot name; defaults to the time
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: Option<String>,
    },
    /// Show, set or remove a bucket snapshot schedule
    #[command(
        after_help = "Examples:\n  minikv bucket snapshot schedule photos --every 1h --keep 48"
    )]
    Schedule(ScheduleArgs),
    /// List bucket snapshots, oldest first
    #[command(after_help = "Examples:\n  minikv bucket snapshot ls photos")]
    Ls(SnapshotBucket),
    /// Delete a bucket snapshot, which ends the protection of its versions
    #[command(after_help = "Examples:\n  minikv bucket snapshot delete photos before-cleanup")]
    Delete {
        #[command(flatten)]
        of: SnapshotBucket,
        /// Bucket snapshot name
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
    },
}

#[derive(Args, Debug)]
struct SnapshotBucket {
    /// Bucket name
    #[arg(value_parser = super::bucket::bucket_name)]
    bucket: String,
    #[command(flatten)]
    target: ConnectionArgs,
}

#[derive(Args, Debug)]
struct ScheduleArgs {
    /// Interval, such as 15m or 1d
    #[arg(long, value_name = "DURATION", requires = "keep")]
    every: Option<String>,
    /// Number of scheduled bucket snapshots to keep
    #[arg(long, value_name = "N", requires = "every")]
    keep: Option<u32>,
    /// Remove the schedule, and keep its bucket snapshots
    #[arg(long, conflicts_with_all = ["every", "keep"])]
    off: bool,
    #[command(flatten)]
    of: SnapshotBucket,
}

impl SnapshotBucket {
    fn client(&self) -> Result<CliClient, Failure> {
        CliClient::admin(self.target.connection()?)
    }
}

pub(crate) async fn warn_of_schedule(
    client: &CliClient,
    bucket: &str,
    prefix: &str,
    output: Output,
) -> Result<(), Failure> {
    if !output.json && read(client, bucket, prefix).await?.schedule.is_some() {
        output.hint(
            "the schedule can delete this snapshot while it is in use",
            &format!("first run minikv bucket snapshot schedule {bucket} --off"),
        );
    }
    Ok(())
}

pub async fn run(args: BucketSnapshotArgs, output: Output) -> Result<(), Failure> {
    match args.what {
        BucketSnapshotCommand::Create { of, name } => {
            let call = match &name {
                Some(name) => bucket_call(Method::PUT, &of.bucket, "snapshots").part(name),
                None => bucket_call(Method::POST, &of.bucket, "snapshots"),
            };
            let created: ListedSnapshot = of.client()?.send_json(call.once()).await?;
            output.answer(
                || format!("created snapshot {} of {}", created.name, of.bucket),
                || json!(created),
            )
        }
        BucketSnapshotCommand::Schedule(args) => schedule(args, output).await,
        BucketSnapshotCommand::Ls(of) => list(of, output).await,
        BucketSnapshotCommand::Delete { of, name } => {
            let call = bucket_call(Method::DELETE, &of.bucket, "snapshots").part(&name);
            of.client()?.send(call.once()).await?;
            output.answer(
                || format!("deleted snapshot {name} of {}", of.bucket),
                || json!({ "name": name, "done": "deleted" }),
            )
        }
    }
}

async fn list(of: SnapshotBucket, output: Output) -> Result<(), Failure> {
    let list = read(&of.client()?, &of.bucket, "").await?;
    identity::print(
        output,
        ["NAME", "CREATED", "TYPE"],
        &list.snapshots,
        |one| {
            let kind = if one.scheduled { "scheduled" } else { "manual" };
            [
                one.name.clone(),
                to_the_second(&one.created),
                kind.to_owned(),
            ]
        },
    )?;
    if let Some(schedule) = list.schedule.filter(|_| !output.json) {
        note(describe(&schedule));
    }
    Ok(())
}

async fn schedule(args: ScheduleArgs, output: Output) -> Result<(), Failure> {
    let (client, bucket) = (args.of.client()?, &args.of.bucket);
    let call = |method| bucket_call(method, bucket, "snapshot-schedule");
    let schedule: DeclaredSchedule = match args.every.zip(args.keep) {
        Some((every, keep)) => {
            client
                .send_json(
                    call(Method::PUT)
                        .query("every", &every)
                        .query("keep", &keep.to_string()),
                )
                .await?
        }
        None if args.off => client.send_json(call(Method::DELETE)).await?,
        None => read(&client, bucket, "")
            .await?
            .schedule
            .unwrap_or_default(),
    };
    output.answer(|| describe(&schedule), || json!(schedule))
}

fn describe(schedule: &DeclaredSchedule) -> String {
    match schedule.every.as_ref().zip(schedule.keep) {
        Some((every, keep)) => format!("schedule: every {every}, keeping the newest {keep}"),
        None => "schedule: none".to_owned(),
    }
}
