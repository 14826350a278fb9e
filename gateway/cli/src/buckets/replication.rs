//! `minikv replication`: sets up bucket replication to other stores, and shows its progress.

use clap::{Args, Subcommand};
use http::Method;
use minikv_admin::replication::{Begun, Dismissed, Links};
use minikv_model::object::name::without_tenant;
use minikv_service::ops::replication::{LinkLine, ReplicationChange, Resync};
use serde_json::json;

use crate::access::identity::print;
use crate::operations::cluster::ask;
use minikv_client::ClientCall;
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;
use minikv_client::output::to_the_second;
use minikv_client::pages::read_list;

#[derive(Args, Debug)]
pub struct ReplicationArgs {
    #[command(subcommand)]
    what: ReplicationCommand,
}

#[derive(Debug, Subcommand)]
enum ReplicationCommand {
    /// Replicate a bucket's existing objects, new versions and delete markers to a site
    #[command(
        after_help = "Examples:\n  minikv replication add photos --to away\n  minikv replication add photos --to away:archive --prefix 2026/\n\nDefine the site first, with `minikv site add`. This command enables versioning, keeps the bucket's other rules, and can be repeated. With the root key, it also creates the destination and enables its versioning."
    )]
    Add(RuleArgs),
    /// Stop replicating a bucket to a destination, which keeps its objects
    #[command(
        after_help = "Examples:\n  minikv replication remove photos --to away\n\nChanges that are still waiting are not sent."
    )]
    Remove(RuleArgs),
    /// Show replication destinations, the backlog and its age, and what was rejected or skipped
    #[command(
        after_help = "Examples:\n  minikv replication status\n  minikv replication status --json | jq .failures"
    )]
    Status {
        #[command(flatten)]
        target: Box<ConnectionArgs>,
    },
    /// Copy objects that are missing at a bucket's destination: existing objects and those that it rejected earlier
    #[command(
        after_help = "Examples:\n  minikv replication resync photos\n  # Show the progress\n  minikv replication status\n\nA resync resumes automatically after a restart. Objects that the destination already has are not sent again."
    )]
    Resync {
        /// Name of a bucket that has replication rules
        bucket: String,
        #[command(flatten)]
        target: Box<ConnectionArgs>,
    },
    /// Stop reporting a bucket's rejected and skipped versions, without sending them
    #[command(after_help = "Examples:\n  minikv replication dismiss photos --key a.jpg")]
    Dismiss {
        /// Name of a bucket that has replication rules
        bucket: String,
        /// Dismiss only the listed failures of this key
        #[arg(long)]
        key: Option<String>,
        #[command(flatten)]
        target: Box<ConnectionArgs>,
    },
}

#[derive(Args, Debug)]
struct RuleArgs {
    /// Bucket name
    #[arg(value_parser = super::bucket::bucket_name)]
    bucket: String,
    /// A site from `minikv site ls`, and the bucket there if its name differs
    #[arg(long, value_name = "SITE[:BUCKET]")]
    to: String,
    /// Key prefix of the rule
    #[arg(long)]
    prefix: Option<String>,
    #[command(flatten)]
    target: Box<ConnectionArgs>,
}

impl RuleArgs {
    /// Returns what changed, and the destination as `SITE:BUCKET`.
    async fn send(&self, method: Method) -> Result<(ReplicationChange, String), Failure> {
        if self.to.contains("://") {
            return Err(
                Failure::new(Exit::Usage, "--to takes the name of a site, not a URL").fix(
                    "minikv site add NAME --endpoint URL --access-key KEY --secret-key-file FILE",
                ),
            );
        }
        let (site, destination) = self
            .to
            .split_once([':', '/'])
            .unwrap_or((&self.to, without_tenant(&self.bucket)));
        let mut call = ClientCall::new(method)
            .path("/admin/v1/buckets")
            .part(&self.bucket)
            .part("replication")
            .query("site", site)
            .query("destination", destination);
        if let Some(prefix) = &self.prefix {
            call = call.query("prefix", prefix);
        }
        Ok((
            ask(&self.target, call).await?,
            format!("{site}:{destination}"),
        ))
    }
}

async fn add(args: &RuleArgs, output: Output) -> Result<(), Failure> {
    let (done, to) = args.send(Method::PUT).await?;
    let (bucket, prefix) = (&args.bucket, args.prefix.as_deref().unwrap_or_default());
    let steps = [
        (done.created_destination, format!("created {to}\n")),
        (
            done.enabled_destination_versioning,
            format!("enabled versioning on {to}\n"),
        ),
        (
            done.enabled_versioning,
            format!("enabled versioning on {bucket}\n"),
        ),
    ];
    let steps: String = steps
        .into_iter()
        .filter_map(|(is_done, line)| is_done.then_some(line))
        .collect();
    let result = if done.rules == 0 {
        "an existing rule already replicates"
    } else {
        "replicating"
    };
    output.answer(
        || format!("{steps}{result} {bucket}/{prefix} to {to}; see `minikv replication status`"),
        || json!(done),
    )
}

const PATH: &str = "/admin/v1/replication";

pub async fn run(args: ReplicationArgs, output: Output) -> Result<(), Failure> {
    match args.what {
        ReplicationCommand::Add(args) => add(&args, output).await,
        ReplicationCommand::Remove(args) => {
            let (done, to) = args.send(Method::DELETE).await?;
            if done.rules == 0 {
                output.hint(
                    &format!("{} has no such rule for {to}", args.bucket),
                    "use a destination from minikv replication status",
                );
            }
            output.answer(|| format!("rules removed: {}", done.rules), || json!(done))
        }
        ReplicationCommand::Status { target } => {
            let Links { replication } =
                read_list(&target, ClientCall::new(Method::GET).path(PATH)).await?;
            let header = ["bucket", "replicated to", "waiting", ""];
            print(output, header, &replication, |link| {
                let to = format!("{}:{}", link.site, link.destination);
                [link.bucket.clone(), to, waiting(link), state(link)]
            })
        }
        ReplicationCommand::Dismiss {
            bucket,
            key,
            target,
        } => {
            let mut call = ClientCall::new(Method::POST)
                .path(PATH)
                .part(&bucket)
                .part("dismiss");
            if let Some(key) = &key {
                call = call.query("key", key);
            }
            let done: Dismissed = ask(&target, call).await?;
            output.answer(
                || format!("failures dismissed in {bucket}: {}", done.dismissed),
                || json!(done),
            )
        }
        ReplicationCommand::Resync { bucket, target } => {
            let call = ClientCall::new(Method::POST).path(PATH);
            let call = call.part(&bucket).part("resync");
            let begun: Begun = ask(&target, call).await?;
            output.answer(
                || format!("started a full resync of {bucket}; run `minikv replication status` to see the progress"),
                || json!(begun),
            )
        }
    }
}

fn waiting(link: &LinkLine) -> String {
    match &link.waiting_since {
        Some(since) => format!("{} since {}", link.waiting, to_the_second(since)),
        None => link.waiting.to_string(),
    }
}

/// Describes the link's errors and resync progress.
fn state(link: &LinkLine) -> String {
    let mut notes = Vec::new();
    notes.extend(link.error.clone());
    let LinkLine { failed, bucket, .. } = link;
    let dismiss = format!("`minikv replication dismiss {bucket}`");
    if let Some(last) = link.failures.last() {
        notes.push(format!(
            "rejected versions: {failed}, including {}: {}; retry with `minikv replication resync {bucket}`, or run {dismiss}",
            last.key, last.error
        ));
    } else if *failed > 0 {
        notes.push(format!(
            "rejected versions that only the server's log names: {failed}; a resync may have repaired them, but only {dismiss} clears this count"
        ));
    }
    for skipped in &link.skip_reasons {
        let example = (!skipped.key.is_empty()).then(|| format!(", including {}", skipped.key));
        let example = example.unwrap_or_default();
        notes.push(format!(
            "skipped versions: {}{example}: {}",
            skipped.count, skipped.text
        ));
    }
    if !link.disabled_rules.is_empty() {
        notes.push(format!(
            "disabled rules: {}",
            link.disabled_rules.join(", ")
        ));
    }
    notes.extend(link.resync.as_ref().and_then(walk));
    notes.join("; ")
}

/// Returns `None` if the resync has finished.
fn walk(resync: &Resync) -> Option<String> {
    let Resync { keys, sent, .. } = resync;
    let why = resync
        .error
        .as_ref()
        .map(|error| format!(", blocked by: {error}"));
    let goes_on = resync.ended_ms == 0;
    goes_on.then(|| {
        format!(
            "existing objects: {keys} keys scanned, {sent} versions sent{}",
            why.unwrap_or_default()
        )
    })
}
