//! `minikv ls`: lists the objects of a bucket. As with `put` and `get`, a name without a slash belongs to the default bucket.

use clap::Args;
use http::Method;
use minikv_config::Environment;
use minikv_service::outbound::xml::{Element, url_decoded};

use minikv_client::connection::{ConnectionArgs, Prefer, ServerConnection};
use minikv_client::default_bucket::{self, Resolved};
use minikv_client::endpoint::Port;
use minikv_client::exit::Failure;
use minikv_client::output::to_the_second;
use minikv_client::output::{Output, print, visible};
use minikv_client::{CliClient, ClientCall};

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  # List your default bucket
  minikv ls
  # List the top level of bucket photos
  minikv ls photos/
  # List the next level under a prefix
  minikv ls photos/2026/
  # List every object, one JSON object per line
  minikv ls -r photos/ --json
  # List the versions of an object
  minikv ls --versions photos/2026/a.jpg

To list buckets, run `minikv bucket ls`.")]
pub struct LsArgs {
    /// BUCKET/ or BUCKET/PREFIX; without a slash, a prefix in your default bucket (usually kv)
    path: Option<String>,
    /// List all levels instead of only the next one
    #[arg(short, long)]
    recursive: bool,
    /// List all versions and delete markers, newest first for each key
    #[arg(long)]
    versions: bool,
    #[command(flatten)]
    target: ConnectionArgs,
}

pub async fn run(args: LsArgs, output: Output) -> Result<(), Failure> {
    let client = CliClient::new(ServerConnection::find(
        &args.target,
        &Environment::of_process(),
        Prefer::Environment,
    )?)?;
    let path = args.path.as_deref().unwrap_or_default();
    let name = default_bucket::prefix(&client, path).await?;
    let listed = objects(&client, &name, &args, output).await;
    name.hint_for_listing(&client, Port::S3, "ls", &listed, output)
        .await;
    listed.map(drop)
}

async fn objects(
    client: &CliClient,
    name: &Resolved,
    args: &LsArgs,
    output: Output,
) -> Result<u64, Failure> {
    let mut position: Vec<(&str, String)> = Vec::new();
    let mut count = 0;
    let (listing, value) = if args.versions {
        ("versions", "")
    } else {
        ("list-type", "2")
    };
    loop {
        let mut call = ClientCall::new(Method::GET)
            .bucket(&name.bucket)
            .query(listing, value)
            .query("encoding-type", "url")
            .query("prefix", &name.key);
        if !args.recursive {
            call = call.query("delimiter", "/");
        }
        for (parameter, marker) in &position {
            call = call.query(parameter, marker);
        }
        let page = match client.send_xml(call).await {
            Err(failure) if name.is_not_created_yet(&failure) => return Ok(0),
            page => page?,
        };
        let mut lines = String::new();
        for prefix in page.all("CommonPrefixes") {
            let prefix = url_decoded(prefix.text_of("Prefix"));
            lines.push_str(&if output.json {
                serde_json::json!({ "type": "prefix", "prefix": prefix }).to_string()
            } else if args.versions {
                format!("{:>19}  {:>12}  {:40}  {}", "", "PRE", "", visible(&prefix))
            } else {
                format!("{:>19}  {:>12}  {}", "", "PRE", visible(&prefix))
            });
            lines.push('\n');
        }
        for entry in &page.children {
            lines.push_str(&match entry.name.as_str() {
                "Contents" => line(entry, output),
                "Version" | "DeleteMarker" => version_line(entry, output),
                _ => continue,
            });
            lines.push('\n');
        }
        if !lines.is_empty() {
            count += lines.lines().count() as u64;
            print(&lines)?;
        }
        position = next_position(&page);
        if page.text_of("IsTruncated") != "true" || position.is_empty() {
            return Ok(count);
        }
    }
}

/// The query parameters that select the next page of either kind of listing.
fn next_position(page: &Element) -> Vec<(&'static str, String)> {
    let text = |name: &str| page.text_of(name).to_owned();
    let all = [
        ("continuation-token", text("NextContinuationToken")),
        ("key-marker", url_decoded(page.text_of("NextKeyMarker"))),
        ("version-id-marker", text("NextVersionIdMarker")),
    ];
    all.into_iter()
        .filter(|(_, marker)| !marker.is_empty())
        .collect()
}

fn version_line(version: &Element, output: Output) -> String {
    let key = url_decoded(version.text_of("Key"));
    let (id, modified) = (
        version.text_of("VersionId"),
        version.text_of("LastModified"),
    );
    let is_latest = version.text_of("IsLatest") == "true";
    let is_marker = version.name == "DeleteMarker";
    if output.json {
        let mut json = serde_json::json!({ "type": "delete_marker", "key": key, "version_id": id, "is_latest": is_latest, "modified": modified });
        if !is_marker {
            json["type"] = "version".into();
            json["size"] = version.text_of("Size").parse::<u64>().ok().into();
            json["etag"] = version.text_of("ETag").trim_matches('"').into();
        }
        return json.to_string();
    }
    let size = if is_marker {
        "DELETED"
    } else {
        version.text_of("Size")
    };
    let state = if is_latest { "latest" } else { "" };
    format!(
        "{}  {size:>12}  {:32}  {state:6}  {}",
        to_the_second(modified),
        visible(id),
        visible(&key)
    )
}

fn line(object: &Element, output: Output) -> String {
    let key = url_decoded(object.text_of("Key"));
    let (size, modified) = (object.text_of("Size"), object.text_of("LastModified"));
    if output.json {
        let size: u64 = size.parse().unwrap_or_default();
        let etag = object.text_of("ETag").trim_matches('"');
        serde_json::json!({ "type": "object", "key": key, "size": size, "modified": modified, "etag": etag })
            .to_string()
    } else {
        format!("{}  {size:>12}  {}", to_the_second(modified), visible(&key))
    }
}
