//! `minikv audit`: who changed what, and which requests were denied.

use std::collections::HashSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::{Args, Subcommand};
use http::Method;
use minikv_model::object::dates;
use minikv_service::tenancy::audit::pages::END;
use minikv_service::tenancy::audit::record::Affected;
use minikv_service::tenancy::audit::search::{AuditRecords, Search};
use minikv_service::tenancy::audit::verify::Verified;
use serde_json::{Value, json};

use crate::arguments::time_argument;
use crate::operations::cluster::ask;
use minikv_client::ClientCall;
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::{Output, visible};
use minikv_client::pages::read_list;

const PATH: &str = "/admin/v1/audit";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Nodes flush their records every second, so `--follow` requests this window again to catch late
/// ones.
const LATE_MS: u64 = 10_000;
/// The maximum assumed clock skew of a client.
const MAX_SKEW_MS: u64 = 900_000;

#[derive(Args, Debug)]
pub struct AuditArgs {
    #[command(subcommand)]
    what: AuditCommand,
}

#[derive(Debug, Subcommand)]
enum AuditCommand {
    /// Show the most recent audit records
    #[command(
        after_help = "Examples:\n  minikv audit tail\n  minikv audit tail -n 100 --outcome refused\n  minikv audit tail --follow --json | jq .eventName"
    )]
    Tail {
        /// Number of records to show
        #[arg(short = 'n', long, default_value_t = 20)]
        lines: usize,
        /// Keep printing new records as they arrive
        #[arg(short, long)]
        follow: bool,
        #[command(flatten)]
        which: AuditFilter,
        #[command(flatten)]
        target: ConnectionArgs,
    },
    /// Search the audit trail, oldest record first
    #[command(
        after_help = "Examples:\n  minikv audit search --bucket photos --since 1h\n  # Find out who deleted an object\n  minikv audit search --bucket photos --key a.jpg --action 'Delete*'\n  minikv audit search --user alice --outcome refused --since 2026-12-24\n  minikv audit search --since 7d --json > week.jsonl\n\nEnd a filter value with * to match by prefix."
    )]
    Search {
        /// Start of the time range: a duration such as 30m, 24h or 7d, or a time such as 2026-12-24 or 2026-12-24T10:00:00Z
        #[arg(long, value_name = "WHEN", default_value = "24h", value_parser = time_argument::parse)]
        since: u64,
        /// End of the time range, in the same formats as --since
        #[arg(long, value_name = "WHEN", value_parser = time_argument::parse)]
        until: Option<u64>,
        #[command(flatten)]
        which: AuditFilter,
        #[command(flatten)]
        target: ConnectionArgs,
    },
    /// Check that no audit record is missing or has been modified
    #[command(after_help = "Examples:\n  minikv audit verify")]
    Verify {
        #[command(flatten)]
        target: ConnectionArgs,
    },
}

#[derive(Args, Debug)]
struct AuditFilter {
    /// Filter by bucket
    #[arg(long)]
    bucket: Option<String>,
    /// Filter by object key; a trailing * matches a prefix
    #[arg(long)]
    key: Option<String>,
    /// Filter by user name, canonical ID or access key
    #[arg(long)]
    user: Option<String>,
    /// Show admin calls that affected this user, access key, policy, tenant, site, target or node
    #[arg(long, value_name = "NAME")]
    affected: Option<String>,
    /// Filter by action, such as DeleteObject or 'Put*'
    #[arg(long)]
    action: Option<String>,
    /// Filter by outcome: ok, refused, or an error code such as AccessDenied
    #[arg(long)]
    outcome: Option<String>,
    /// Filter by the request ID returned in the response
    #[arg(long, value_name = "REQUEST-ID")]
    request: Option<String>,
}

impl AuditFilter {
    fn search(self) -> Search {
        Search {
            bucket: self.bucket,
            key: self.key,
            user: self.user,
            affected: self.affected,
            action: self.action,
            outcome: self.outcome,
            request: self.request,
            ..Search::default()
        }
    }
}

pub(crate) fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.unwrap_or_default().as_millis() as u64
}

pub async fn run(args: AuditArgs, output: Output) -> Result<(), Failure> {
    match args.what {
        AuditCommand::Search {
            since,
            until,
            which,
            target,
        } => {
            if until.is_some_and(|until| until < since) {
                let words = "--until is earlier than --since, so the time range is empty";
                return Err(Failure::new(Exit::Usage, words));
            }
            let mut search = Search {
                since: Some(since),
                until,
                ..which.search()
            };
            let mut is_empty = true;
            loop {
                let found = find(&target, &search).await?;
                for record in &found.records {
                    print(record, output)?;
                }
                is_empty &= found.records.is_empty();
                match found.next {
                    Some(next) => search.after = Some(next),
                    None if is_empty => break,
                    None => return Ok(()),
                }
            }
            output.hint(
                "no matching records. Filters are case-sensitive, and * is a wildcard only at the end",
                "minikv audit search --since 90d",
            );
            Ok(())
        }
        AuditCommand::Tail {
            lines,
            follow,
            which,
            target,
        } => {
            let mut search = Search {
                last: Some(lines),
                ..which.search()
            };
            // The records of the previous poll, and those of all pages of this one.
            let (mut shown, mut now) = (HashSet::new(), HashSet::new());
            // `seen_until` follows the server's clock once that is known, because the local clock
            // may be ahead.
            let mut seen_until = now_ms().saturating_sub(MAX_SKEW_MS);
            loop {
                let found = match search.last {
                    Some(count) => newest(&target, search.clone(), count).await?,
                    None => find(&target, &search).await?,
                };
                for record in &found.records {
                    let time = record.pointer("/eventTime").and_then(Value::as_str);
                    let time = time.and_then(dates::parse_rfc3339);
                    seen_until = seen_until.max(time.unwrap_or_default());
                    let text = record.to_string();
                    if !shown.contains(&text) {
                        print(record, output)?;
                    }
                    now.insert(text);
                }
                if !follow {
                    return Ok(());
                }
                match found.next {
                    Some(next) => {
                        search.after = Some(next);
                    }
                    None => {
                        shown = std::mem::take(&mut now);
                        search.after = None;
                        search.since = Some(seen_until.saturating_sub(LATE_MS));
                        tokio::time::sleep(POLL_INTERVAL).await;
                    }
                }
                search.last = None;
            }
        }
        AuditCommand::Verify { target } => {
            let path = format!("{PATH}/verify");
            let found: Verified =
                read_list(&target, ClientCall::new(Method::GET).path(&path)).await?;
            output.answer(|| verified(&found), || json!(found))?;
            match found.problems.is_empty() {
                true => Ok(()),
                false => Err(Failure::new(
                    Exit::Failure,
                    "audit records are missing or have been modified",
                )),
            }
        }
    }
}

/// Collects the pages of the newest records.
async fn newest(
    target: &ConnectionArgs,
    mut search: Search,
    count: usize,
) -> Result<AuditRecords, Failure> {
    let mut records = Vec::new();
    search.after = Some(END.to_owned());
    while search.after.is_some() {
        search.last = Some(count.saturating_sub(records.len()));
        let mut older = find(target, &search).await?;
        older.records.append(&mut records);
        (records, search.after) = (older.records, older.next);
    }
    records.sort_by(|a, b| a["eventTime"].as_str().cmp(&b["eventTime"].as_str()));
    Ok(AuditRecords {
        records,
        next: None,
    })
}

pub(crate) async fn find(
    target: &ConnectionArgs,
    search: &Search,
) -> Result<AuditRecords, Failure> {
    let mut call = ClientCall::new(Method::GET).path(PATH);
    if let Value::Object(words) = json!(search) {
        for (name, value) in words {
            let text = value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned);
            call = call.query(&name, &text);
        }
    }
    ask(target, call).await
}

fn print(record: &Value, output: Output) -> Result<(), Failure> {
    output.answer_or_stop(|| line(record), || record.clone())
}

/// The caller in a record.
pub(crate) fn who(record: &Value) -> String {
    let at = |path: &str| record.pointer(path).and_then(Value::as_str);
    let names = ["userName", "accessKeyId", "type"];
    let who = names
        .iter()
        .find_map(|name| at(&format!("/userIdentity/{name}")));
    // A caller from another tenant.
    match (who, at("/userIdentity/accountId")) {
        (Some("AWSAccount"), Some(account)) => format!("account {account}"),
        (who, _) => who.unwrap_or("anonymous").to_owned(),
    }
}

/// Formats a record: time, caller, action, resource, outcome.
pub(crate) fn line(record: &Value) -> String {
    let at = |path: &str| record.pointer(path).and_then(Value::as_str);
    let time = at("/eventTime").unwrap_or_default();
    let who = who(record);
    let what = match (
        at("/requestParameters/bucketName"),
        at("/requestParameters/key"),
    ) {
        (Some(bucket), Some(key)) => format!("{bucket}/{key}"),
        (Some(bucket), None) => match affected(record) {
            Some(names) => format!("{bucket} {names}"),
            None => bucket.to_owned(),
        },
        _ => match record.pointer("/requestParameters/count") {
            Some(count) => count.to_string(),
            None => affected(record)
                .unwrap_or_else(|| at("/requestParameters/path").unwrap_or_default().to_owned()),
        },
    };
    let version = at("/requestParameters/versionId").map(|version| format!(" version {version}"));
    let line = format!(
        "{time}  {who}  {}  {what}{}  {}  {}",
        at("/eventName").unwrap_or_default(),
        version.unwrap_or_default(),
        at("/errorCode").unwrap_or("ok"),
        at("/sourceIPAddress").unwrap_or_default(),
    );
    visible(line.trim_end())
}

/// The entities that an admin call affected, such as `user=alice policy=readonly tenant=acme`.
fn affected(record: &Value) -> Option<String> {
    let labelled = Affected::FIELDS.iter().filter_map(|(field, label)| {
        let names: Vec<&str> = Affected::names(record, field).collect();
        (!names.is_empty()).then(|| format!("{label}={}", names.join(",")))
    });
    labelled.reduce(|all, next| format!("{all} {next}"))
}

fn verified(found: &Verified) -> String {
    let mut text = String::new();
    for problem in &found.problems {
        text.push_str(&format!("{problem}\n"));
    }
    if found.more_problems > 0 {
        text.push_str(&format!("and {} more\n", found.more_problems));
    }
    if found.problems.is_empty() {
        text.push_str(&match &found.since {
            Some(since) => format!("{} records since {since}; none is missing\n", found.records),
            None => "the audit trail is empty\n".to_owned(),
        });
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_is_one_line_whatever_the_key_contains() {
        let record = json!({
            "eventTime": "2026-12-24T10:00:00.500Z", "eventName": "DeleteObject",
            "userIdentity": { "userName": "alice", "accessKeyId": "AK" },
            "requestParameters": { "bucketName": "photos", "key": "a\n\u{1b}[2J" },
            "sourceIPAddress": "10.0.0.7",
        });
        assert_eq!(
            line(&record),
            "2026-12-24T10:00:00.500Z  alice  DeleteObject  photos/a\\n\\u{1b}[2J  ok  10.0.0.7"
        );
    }

    #[test]
    fn problems_are_listed_even_if_the_trail_has_no_start_time() {
        let mut found = Verified::default();
        assert_eq!(verified(&found), "the audit trail is empty\n");
        found.problems.push("an object is missing".to_owned());
        found.more_problems = 2;
        assert_eq!(verified(&found), "an object is missing\nand 2 more\n");
    }
}
