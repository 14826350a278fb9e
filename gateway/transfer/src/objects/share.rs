//! `minikv share`: prints a presigned URL for an object.

use std::error::Error;
use std::net::IpAddr;

use clap::Args;
use http::header::HOST;
use http::{HeaderMap, Method};
use minikv_model::auth::signature_v4::{MAX_EXPIRES, Signer};
use minikv_model::object::{dates, span};
use minikv_service::kv::headers::S3_URL;
use serde_json::json;

use super::stat;
use minikv_base::env::clock;
use minikv_client::connection::ConnectionArgs;
use minikv_client::endpoint::Endpoint;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;
use minikv_client::{CliClient, ClientCall};

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  minikv share photos/2026/a.jpg
  minikv share photos/2026/a.jpg --expires 7d --url https://s3.example.org

Anyone with the link can download the object, until the link expires or your access key stops working. The link uses the first of: --url, \
an --endpoint on another host, the server's s3-url, and the address that this command connects to.")]
pub struct ShareArgs {
    /// BUCKET/KEY, or a bare KEY in your default bucket (usually kv)
    object: String,
    /// How long the link works, up to 7d
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = lifetime)]
    expires: u64,
    /// Address at which the recipient reaches the S3 port
    #[arg(long, value_name = "URL")]
    url: Option<String>,
    #[command(flatten)]
    target: ConnectionArgs,
}

fn lifetime(text: &str) -> Result<u64, &'static str> {
    span::parse(text)
        .map(|time| time.as_secs())
        .filter(|seconds| (1..=MAX_EXPIRES).contains(seconds))
        .ok_or("expected a time from 1s to 7d, such as 30m")
}

fn is_local(endpoint: &Endpoint) -> bool {
    match endpoint.host().parse::<IpAddr>() {
        Ok(address) => address.is_loopback() || address.is_unspecified(),
        Err(_) => endpoint.host().eq_ignore_ascii_case("localhost"),
    }
}

pub async fn run(args: ShareArgs, output: Output) -> Result<(), Failure> {
    let connection = args.target.connection()?;
    let client = CliClient::new(connection.clone())?;
    let (name, headers) = stat::head(&client, "share", &args.object, None).await?;
    let is_chosen = args.target.endpoint.is_some() && !is_local(&connection.s3);
    let configured = headers
        .get(S3_URL)
        .and_then(|url| url.to_str().ok())
        .filter(|_| !is_chosen);
    let public = args.url.as_deref().or(configured);
    let address: Endpoint = match public {
        // Browsers send the host in lowercase, and the signature covers it.
        Some(url) => url.to_ascii_lowercase().parse()?,
        None => connection.s3.clone(),
    };
    if public.is_none() && is_local(&address) && !output.json {
        output.hint(
            "the link works only on this machine",
            "set s3-url on the server, or pass --url",
        );
    }
    let (bucket, _) = client
        .send(ClientCall::new(Method::HEAD).bucket(&name.bucket))
        .await
        .unwrap_or_default();
    let (keys, now) = (connection.keys()?, clock::wall_ms() / 1_000);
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
        let headers = HeaderMap::from_iter([(HOST, address.authority().parse()?)]);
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
    let url = format!("{address}{path}");
    output.answer(
        || url.clone(),
        || json!({ "url": url, "expires": dates::rfc3339((now + args.expires) * 1_000) }),
    )
}
