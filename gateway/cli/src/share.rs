//! `minikv share`: prints a presigned URL for an object.

use std::error::Error;

use clap::Args;
use http::header::HOST;
use http::{HeaderMap, Method};
use minikv_model::auth::signature_v4::{MAX_EXPIRES, Signer};
use minikv_model::object::{dates, span};
use serde_json::json;

use super::client::{CliClient, ClientCall};
use super::connection::ConnectionArgs;
use super::exit::{Exit, Failure};
use super::output::Output;
use super::{audit, stat};

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  minikv share photos/2026/a.jpg
  minikv share photos/2026/a.jpg --expires 7d --endpoint https://s3.example.org

Anyone with the link can download the object, until the link expires or your access key stops working. The link uses the address that \
this command connects to.")]
pub struct ShareArgs {
    /// BUCKET/KEY, or a bare KEY in your default bucket (usually kv)
    object: String,
    /// How long the link works, up to 7d
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = lifetime)]
    expires: u64,
    #[command(flatten)]
    target: ConnectionArgs,
}

fn lifetime(text: &str) -> Result<u64, &'static str> {
    span::parse(text)
        .map(|time| time.as_secs())
        .filter(|seconds| (1..=MAX_EXPIRES).contains(seconds))
        .ok_or("expected a time from 1s to 7d, such as 30m")
}

pub async fn run(args: ShareArgs, output: Output) -> Result<(), Failure> {
    let connection = args.target.connection()?;
    let client = CliClient::new(connection.clone())?;
    let (name, _) = stat::head(&client, &args.object, None).await?;
    let (bucket, _) = client
        .send(ClientCall::new(Method::HEAD).bucket(&name.bucket))
        .await
        .unwrap_or_default();
    let (keys, now) = (connection.keys()?, audit::now_ms() / 1_000);
    let mut call = ClientCall::new(Method::GET)
        .bucket(&name.bucket)
        .key(&name.key);
    if let Some(token) = &keys.session_token {
        call = call.query("X-Amz-Security-Token", token.expose());
    }
    // A caller who may not read the bucket's region must have configured the right one.
    let region = bucket
        .get("x-amz-bucket-region")
        .and_then(|region| region.to_str().ok())
        .unwrap_or(&connection.region);
    let signer = Signer {
        access_key: &keys.access_key,
        secret_key: keys.secret_key.expose(),
        region,
        service: "s3",
    };
    let sign = || -> Result<String, Box<dyn Error>> {
        let headers = HeaderMap::from_iter([(HOST, connection.s3.authority().parse()?)]);
        Ok(signer.presign(
            &Method::GET,
            &call.uri().parse()?,
            &headers,
            args.expires,
            now,
        )?)
    };
    let path = sign()
        .map_err(|cause| Failure::new(Exit::Failure, format!("cannot sign the link: {cause}")))?;
    let url = format!("{}{path}", connection.s3);
    output.answer(
        || url.clone(),
        || json!({ "url": url, "expires": dates::rfc3339((now + args.expires) * 1_000) }),
    )
}
