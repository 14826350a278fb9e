//! `minikv stat`: shows an object's headers.

use std::collections::BTreeMap;

use clap::Args;
use http::{HeaderMap, Method};
use minikv_model::object::dates;
use serde_json::json;

use super::client::{CliClient, ClientCall};
use super::connection::{ConnectionArgs, object_name};
use super::default_bucket::{self, Resolved};
use super::exit::{Exit, Failure};
use super::output::{Output, fields};

/// Headers that describe the response, not the object.
const OF_RESPONSE: [&str; 7] = [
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
    object: &str,
    version: Option<&str>,
) -> Result<(Resolved, HeaderMap), Failure> {
    object_name(object)?;
    let name = default_bucket::prefix(client, object).await?;
    let mut call = ClientCall::new(Method::HEAD)
        .bucket(&name.bucket)
        .key(&name.key)
        .header("x-amz-checksum-mode", "ENABLED");
    if let Some(version) = version {
        call = call.query("versionId", version);
    }
    match client.send(call).await {
        // The response to a HEAD has no message.
        Err(failure) if failure.exit == Exit::NotFound => Err(name.explain(Failure::new(
            Exit::NotFound,
            format!("{}/{} was not found", name.bucket, name.key),
        ))),
        response => Ok((name, response?.0)),
    }
}

pub async fn run(args: StatArgs, output: Output) -> Result<(), Failure> {
    let client = CliClient::new(args.target.connection()?)?;
    let (name, headers) = head(&client, &args.object, args.version_id.as_deref()).await?;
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
    let first = [
        ("object", &*object),
        ("size", &size),
        ("modified", modified.as_deref().unwrap_or_default()),
        ("etag", etag),
    ];
    output.answer(
        || fields(first.into_iter().chain(headers.iter().map(|(name, value)| (name.trim_start_matches("x-amz-"), &**value)))),
        || json!({ "bucket": name.bucket, "key": name.key, "size": size.parse::<u64>().ok(), "modified": modified, "etag": etag, "headers": headers }),
    )
}
