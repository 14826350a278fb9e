//! `minikv range`: lists keys in sorted order with their revisions and, optionally, their values.
//! Names are resolved as in `minikv ls`.

use clap::Args;
use http::Method;
use minikv_admin::http::kv::{Item, Items};
use minikv_model::config::Environment;

use super::client::{CliClient, ClientCall};
use super::connection::{ConnectionArgs, Prefer, ServerConnection};
use super::default_bucket;
use super::exit::Failure;
use super::output::{Output, print, visible};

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

Use the revision with If-Match in the key-value API (docs/kv.md).")]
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
    let (bucket, prefix) = (&resolved.bucket, &resolved.key);
    let mut left = args.limit.unwrap_or(u64::MAX);
    let mut next: Option<String> = None;
    while left > 0 {
        let limit = left.min(PAGE.into()).to_string();
        let mut call = ClientCall::new(Method::GET)
            .service("minikv")
            .path("/kv/v1")
            .part(bucket)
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
            Err(failure) if resolved.is_not_created_yet(&failure) => return Ok(()),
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
    Ok(())
}

fn line(item: &Item, output: Output) -> String {
    if output.json {
        return format!("{}\n", serde_json::json!(item));
    }
    let revision = item.revision.as_deref().unwrap_or_default();
    let size = item.size.unwrap_or_default();
    let value = match (&item.value, &item.value64) {
        // Escape the value so that it stays on one line and cannot affect the terminal.
        (Some(text), _) => format!("  {}", text.escape_debug()),
        (None, Some(_)) => "  (binary; --json shows it in base64)".to_owned(),
        (None, None) => String::new(),
    };
    format!("{revision}  {size:>12}  {}{value}\n", visible(&item.key))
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
