//! `minikv range`: lists keys in sorted order with their revisions and, optionally, their values.
//! Names are resolved as in `minikv ls`.

use clap::Args;
use http::Method;
use minikv_admin::kv::{Item, Items};
use minikv_config::Environment;

use minikv_client::connection::{ConnectionArgs, Prefer, ServerConnection};
use minikv_client::default_bucket::{self, Resolved};
use minikv_client::endpoint::Port;
use minikv_client::exit::Failure;
use minikv_client::output::{Output, print, visible};
use minikv_client::{CliClient, ClientCall};

const PAGE: u32 = 1_000;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  # List every key in your default bucket
  minikv range
  # Include values of up to 1 MiB
  minikv range kv/jobs/ --values
  # List only the first key
  minikv range kv/jobs/ --limit 1
  minikv range photos/ --start 2026/ --end 2027/ --json

Use a revision with `minikv put --if-match`, `minikv delete --if-match` or `minikv txn`.")]
pub struct RangeArgs {
    /// BUCKET/ or BUCKET/PREFIX; without a slash, a prefix in your default bucket (usually kv)
    prefix: Option<String>,
    /// Start of the key range (inclusive)
    #[arg(long, value_name = "KEY")]
    start: Option<String>,
    /// End of the key range (exclusive)
    #[arg(long, value_name = "KEY")]
    end: Option<String>,
    /// Maximum number of keys to list
    #[arg(long, value_name = "NUMBER")]
    limit: Option<u64>,
    /// Include the values
    #[arg(long)]
    values: bool,
    #[command(flatten)]
    target: ConnectionArgs,
}

pub async fn run(args: RangeArgs, output: Output) -> Result<(), Failure> {
    let target = ServerConnection::find(
        &args.target,
        &Environment::of_process(),
        Prefer::Environment,
    )?;
    let client = CliClient::admin(target)?;
    let name = args.prefix.as_deref().unwrap_or_default();
    let resolved = default_bucket::prefix(&client, name).await?;
    let listed = list(&client, &resolved, &args, output).await;
    resolved
        .hint_for_listing(&client, Port::Http, "range", &listed, output)
        .await;
    listed.map(drop)
}

/// Returns the number of keys.
async fn list(
    client: &CliClient,
    resolved: &Resolved,
    args: &RangeArgs,
    output: Output,
) -> Result<u64, Failure> {
    let (bucket, prefix) = (&resolved.bucket, &resolved.key);
    let wanted = args.limit.unwrap_or(u64::MAX);
    let mut left = wanted;
    let mut next: Option<String> = None;
    while left > 0 {
        let limit = left.min(PAGE.into()).to_string();
        let mut call = ClientCall::key_value(Method::GET, bucket)
            .query("prefix", prefix)
            .query("limit", &limit);
        let given = [("start", &args.start), ("end", &args.end), ("next", &next)];
        for (name, value) in given {
            if let Some(value) = value {
                call = call.query(name, value);
            }
        }
        if args.values {
            call = call.query("values", "1");
        }
        let page: Items = match client.send_json(call).await {
            Err(failure) if resolved.is_not_created_yet(&failure) => break,
            page => page?,
        };
        left -= page.items.len() as u64;
        let lines: String = page.items.iter().map(|item| line(item, output)).collect();
        if !lines.is_empty() {
            print(&lines)?;
        }
        next = page.next;
        if next.is_none() {
            break;
        }
    }
    Ok(wanted - left)
}

fn line(item: &Item, output: Output) -> String {
    if output.json {
        return format!("{}\n", serde_json::json!(item));
    }
    let revision = item.revision.as_deref().unwrap_or_default();
    let size = item.size.unwrap_or_default();
    let value = value_column(item.value.as_deref(), item.value64.is_some());
    format!("{revision}  {size:>12}  {}{value}\n", visible(&item.key))
}

pub(crate) fn value_column(text: Option<&str>, is_binary: bool) -> String {
    match text {
        // Escape the value so that it stays on one line and cannot affect the terminal.
        Some(text) => format!("  {}", text.escape_debug()),
        None if is_binary => "  (binary; --json shows it in base64)".to_owned(),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_is_escaped_to_a_single_line() {
        let item = Item {
            revision: Some("00000000002a1000".to_owned()),
            present: None,
            size: Some(9),
            value: Some("a\nb\u{1b}[2J".to_owned()),
            ..Item::absent("kv/a".to_owned())
        };
        let shown = line(&item, Output { json: false });
        assert_eq!(
            shown,
            "00000000002a1000             9  kv/a  a\\nb\\u{1b}[2J\n"
        );
    }
}
