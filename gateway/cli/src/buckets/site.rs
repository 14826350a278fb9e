//! `minikv site`: manages the remote stores that buckets can be replicated to.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use http::Method;
use minikv_admin::sites::{SiteRequest, Sites};
use serde_json::Value;

use super::notify_target::{AllowedTenantsArgs, allowed_tenants, reported_tenants};
use crate::access::identity::{print, with_json};
use crate::arguments::value_file;
use crate::operations::cluster::ask;
use minikv_client::ClientCall;
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::Failure;
use minikv_client::output::Output;

#[derive(Args, Debug)]
pub struct SiteArgs {
    #[command(subcommand)]
    what: SiteCommand,
}

#[derive(Debug, Subcommand)]
enum SiteCommand {
    /// Add or replace a site: an S3 store that buckets can be replicated to
    #[command(
        after_help = "Examples:\n  minikv site add away --endpoint https://s3.away.example --access-key AK --secret-key-file secret.txt\n  minikv site add aws --endpoint https://s3.eu-central-1.amazonaws.com --region eu-central-1 --access-key AK --secret-key-file secret.txt\n\nReplication rules refer to a bucket at the site as arn:minikv:replication::away:BUCKET. The access key determines what can be written to the site, so grant it access only to the buckets it needs. Link-local, multicast and metadata addresses are rejected."
    )]
    Add {
        /// Site name: 1 to 64 letters, digits, `-`, `_` or `.`
        name: String,
        /// S3 endpoint of the site: http://HOST:PORT, or the https equivalent
        #[arg(long, value_name = "URL")]
        endpoint: String,
        /// Access key for the site
        #[arg(long, value_name = "KEY", allow_hyphen_values = true)]
        access_key: String,
        /// File containing the secret key for the site; use `-` for standard input
        #[arg(long, value_name = "FILE")]
        secret_key_file: PathBuf,
        /// Region of the site; defaults to us-east-1
        #[arg(long, value_name = "REGION")]
        region: Option<String>,
        /// PEM file with CA certificates or the site's self-signed certificate, used instead of the system CAs
        #[arg(long, value_name = "FILE")]
        ca_cert: Option<PathBuf>,
        /// Let a site that cannot encrypt store the replicas of encrypted objects in plain text
        #[arg(long)]
        allow_unencrypted: bool,
        #[command(flatten)]
        tenants: AllowedTenantsArgs,
        #[command(flatten)]
        own: Box<LocalServerArgs>,
    },
    /// List sites and the buckets that are replicated to them
    #[command(after_help = "Examples:\n  minikv site ls\n  minikv site ls --json")]
    Ls {
        #[command(flatten)]
        target: Box<ConnectionArgs>,
    },
    /// Check that a site accepts the access key
    #[command(after_help = "Examples:\n  minikv site test away")]
    Test {
        /// Site name
        name: String,
        #[command(flatten)]
        target: Box<ConnectionArgs>,
    },
    /// Delete a site that no bucket is replicated to
    #[command(after_help = "Examples:\n  minikv site delete away")]
    Delete {
        /// Site name
        name: String,
        /// Delete the site even if rules refer to it. Their buckets are not replicated until a site with this name is added again.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        target: Box<ConnectionArgs>,
    },
}

/// The server to add the site to. Its keys come from the data directory or the environment, because
/// the key flags refer to the site.
#[derive(Args, Debug)]
struct LocalServerArgs {
    /// Address of this server's HTTP port, such as http://127.0.0.1:9001 [env: MINIKV_HTTP_ENDPOINT]
    #[arg(long, value_name = "URL")]
    http_endpoint: Option<String>,
    /// Read this server's address and credentials from its data directory [env: MINIKV_DATA_DIR]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Add the site to a server that was saved with `minikv profile add` [env: MINIKV_PROFILE]
    #[arg(long, value_name = "NAME", conflicts_with = "data_dir")]
    profile: Option<String>,
}

const PATH: &str = "/admin/v1/sites";

pub async fn run(args: SiteArgs, output: Output) -> Result<(), Failure> {
    let call = |method, name: &str| ClientCall::new(method).path(PATH).part(name);
    match args.what {
        SiteCommand::Add {
            name,
            endpoint,
            access_key,
            secret_key_file,
            region,
            ca_cert,
            allow_unencrypted,
            tenants,
            own,
        } => {
            let request = SiteRequest {
                endpoint,
                access_key,
                secret_key: value_file::read(&secret_key_file)?,
                region,
                ca: ca_cert.as_deref().map(value_file::read).transpose()?,
                tenants: tenants.into_names(),
                allow_unencrypted,
            };
            let target = ConnectionArgs {
                http_endpoint: own.http_endpoint,
                data_dir: own.data_dir,
                profile: own.profile,
                ..ConnectionArgs::default()
            };
            let call = with_json(call(Method::PUT, &name), &request);
            let done: Value = ask(&target, call).await?;
            let users = reported_tenants(&done);
            let word = done["done"].as_str().unwrap_or("defined").to_owned();
            output.answer(
                || format!("{word} site {name}; use it with `minikv replication add BUCKET --to {name}`, or in rules as arn:minikv:replication::{name}:BUCKET\nallowed tenants: {users}"),
                || done,
            )
        }
        SiteCommand::Ls { target } => {
            let Sites { sites } = ask(&target, ClientCall::new(Method::GET).path(PATH)).await?;
            let header = ["site", "endpoint", "access key", "buckets", "tenants"];
            print(output, header, &sites, |site| {
                let (name, endpoint) = (site.name.clone(), site.endpoint.clone());
                [
                    name,
                    endpoint,
                    site.access_key.clone(),
                    site.buckets.join(", "),
                    allowed_tenants(&site.tenants),
                ]
            })
        }
        SiteCommand::Test { name, target } => {
            let call = call(Method::POST, &name).part("test");
            let done: Value = ask(&target, call.once()).await?;
            output.answer(|| format!("{name} accepts the access key"), || done)
        }
        SiteCommand::Delete {
            name,
            force,
            target,
        } => {
            let mut call = call(Method::DELETE, &name);
            if force {
                call = call.query("force", "true");
            }
            let done: Value = ask(&target, call.once()).await?;
            output.answer(|| format!("deleted site {name}"), || done)
        }
    }
}
