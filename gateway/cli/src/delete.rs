//! `minikv delete`: deletes one object. As in S3, deleting an object that does not exist succeeds.

use clap::Args;
use http::Method;
use minikv_model::config::Environment;

use super::client::{CliClient, ClientCall};
use super::connection::{ConnectionArgs, Prefer, ServerConnection, object_name};
use super::default_bucket;
use super::exit::Failure;
use super::output::Output;

#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  minikv delete photos/2026/a.jpg\n  minikv delete hello")]
pub struct DeleteArgs {
    /// BUCKET/KEY, or a bare KEY in your default bucket (usually kv)
    object: String,
    /// Delete only if the object has this ETag; otherwise exit with code 5
    #[arg(long, value_name = "ETAG")]
    if_match: Option<String>,
    #[command(flatten)]
    target: ConnectionArgs,
}

pub async fn run(args: DeleteArgs, output: Output) -> Result<(), Failure> {
    object_name(&args.object)?;
    let client = CliClient::new(ServerConnection::find(
        &args.target,
        &Environment::of_process(),
        Prefer::Environment,
    )?)?;
    let name = default_bucket::prefix(&client, &args.object).await?;
    let (bucket, key) = (&name.bucket, &name.key);
    let call = ClientCall::new(Method::DELETE)
        .bucket(bucket)
        .key(key)
        .header_if("if-match", args.if_match.as_deref());
    let deleted = client.send(call).await;
    deleted.map_err(|failure| name.explain(failure))?;
    output.answer(
        || format!("deleted {bucket}/{key}"),
        || serde_json::json!({ "bucket": bucket, "key": key, "deleted": true }),
    )
}
