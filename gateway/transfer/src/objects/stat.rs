//! `minikv stat`: shows an object's headers.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use http::{HeaderMap, Method};
use minikv_model::object::{dates, span};
use minikv_service::kv::headers::{DETAILS, REVISION, S3_URL, TTL};
use serde_json::json;

use minikv_client::connection::ConnectionArgs;
use minikv_client::default_bucket::{self, Resolved};
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::{Output, fields};
use minikv_client::{CliClient, ClientCall};

/// Headers that describe the response, not the object.
const OF_RESPONSE: [&str; 8] = [
    S3_URL,
    "accept-ranges",
    "connection",
    "date",
    "server",
    "vary",
    "x-amz-id-2",
    "x-amz-request-id",
];

#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  minikv stat photos/2026/a.jpg")]
pub struct StatArgs {
    /// BUCKET/KEY, or a bare KEY in your default bucket (usually kv)
    object: String,
    /// Show this version instead of the current one
    #[arg(long, value_name = "ID")]
    version_id: Option<String>,
    #[command(flatten)]
    target: ConnectionArgs,
}

pub async fn head(
    client: &CliClient,
    command: &str,
    object: &str,
    version: Option<&str>,
) -> Result<(Resolved, HeaderMap), Failure> {
    default_bucket::check_object(command, object)?;
    let name = default_bucket::prefix(client, object).await?;
    let call = ClientCall::new(Method::HEAD)
        .bucket(&name.bucket)
        .key(&name.key)
        .header("x-amz-checksum-mode", "ENABLED")
        .header(DETAILS, "1")
        .version(version);
    let failure = match client.send(call).await {
        Ok((headers, _)) => return Ok((name, headers)),
        // The response to a HEAD has no message.
        Err(failure) if failure.exit == Exit::NotFound => Failure::new(
            Exit::NotFound,
            format!("{}/{} was not found", name.bucket, name.key),
        ),
        Err(failure) => failure,
    };
    Err(name.explain(client, command, failure).await)
}

pub async fn run(args: StatArgs, output: Output) -> Result<(), Failure> {
    let client = CliClient::new(args.target.connection()?)?;
    let (name, headers) = head(&client, "stat", &args.object, args.version_id.as_deref()).await?;
    let mut headers: BTreeMap<_, _> = headers
        .iter()
        .map(|(name, value)| (name.as_str(), String::from_utf8_lossy(value.as_bytes())))
        .collect();
    headers.retain(|name, _| !OF_RESPONSE.contains(name));
    let [size, modified, etag] = ["content-length", "last-modified", "etag"]
        .map(|name| headers.remove(name).unwrap_or_default());
    let modified = dates::parse_http_date(&modified).map(|seconds| dates::rfc3339(seconds * 1_000));
    let (object, etag) = (
        format!("{}/{}", name.bucket, name.key),
        etag.trim_matches('"'),
    );
    let revision = headers.remove(REVISION);
    let ttl_ms: Option<u64> = headers.remove(TTL).and_then(|ms| ms.parse().ok());
    let ttl = ttl_ms.map(|ms| format!("{} remaining", span::text(Duration::from_millis(ms))));
    let first = [
        ("object", &*object),
        ("size", &size),
        ("modified", modified.as_deref().unwrap_or_default()),
        ("etag", etag),
        ("revision", revision.as_deref().unwrap_or_default()),
        ("ttl", ttl.as_deref().unwrap_or_default()),
    ];
    output.answer(
        || fields(first.into_iter().chain(headers.iter().map(|(name, value)| (name.trim_start_matches("x-amz-"), &**value)))),
        || json!({ "bucket": name.bucket, "key": name.key, "size": size.parse::<u64>().ok(), "modified": modified, "etag": etag, "revision": revision, "ttl_ms": ttl_ms, "headers": headers }),
    )
}
