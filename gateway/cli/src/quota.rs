//! `minikv quota`: limits how much tenants and buckets may store.

use clap::{Args, Subcommand};
use http::Method;
use minikv_admin::http::quotas::Quota;
use minikv_model::auth::canonical::encode;
use minikv_model::config::size::parse_size;
use serde_json::json;

use super::client::ClientCall;
use super::cluster::ask;
use super::connection::ConnectionArgs;
use super::exit::{Exit, Failure};
use super::output::Output;
use super::usage::{all, limit, line, used};

#[derive(Args, Debug)]
pub struct QuotaArgs {
    #[command(subcommand)]
    what: QuotaCommand,
}

#[derive(Debug, Subcommand)]
enum QuotaCommand {
    /// Set the quota of a tenant or a bucket
    #[command(after_help = "\
Examples:
  minikv quota set acme --bytes 10TiB --objects 1000000
  minikv quota set --bucket photos --bytes 1MiB

The quota is a hard limit and applies once the command returns: writes that would exceed it fail with QuotaExceeded (403). Existing data \
is kept even if it is over the quota. A bucket's usage also counts toward its tenant, so a write must fit both quotas. All versions and \
uploads in progress count, and delete markers count as objects. Without --objects, the limit is one object per KiB, and at least 1000.")]
    Set {
        #[command(flatten)]
        whose: QuotaOwnerArgs,
        /// Maximum total size, such as 500GB or 10TiB
        #[arg(long, value_name = "SIZE", value_parser = parse_size, required_unless_present = "objects")]
        bytes: Option<u64>,
        /// Maximum number of objects
        #[arg(long, value_name = "NUMBER")]
        objects: Option<u64>,
        #[command(flatten)]
        target: Box<ConnectionArgs>,
    },
    /// List quotas and their current usage
    #[command(after_help = "Examples:\n  minikv quota ls")]
    Ls {
        #[command(flatten)]
        target: Box<ConnectionArgs>,
    },
    /// Show the quota of a tenant or a bucket
    #[command(
        after_help = "Examples:\n  minikv quota get acme\n  minikv quota get --bucket photos"
    )]
    Get {
        #[command(flatten)]
        whose: QuotaOwnerArgs,
        #[command(flatten)]
        target: Box<ConnectionArgs>,
    },
    /// Remove the quota of a tenant or a bucket
    #[command(
        after_help = "Examples:\n  minikv quota unset acme\n  minikv quota unset --bucket photos"
    )]
    Unset {
        #[command(flatten)]
        whose: QuotaOwnerArgs,
        #[command(flatten)]
        target: Box<ConnectionArgs>,
    },
}

#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
struct QuotaOwnerArgs {
    /// Tenant name; `default` owns everything that belongs to no other tenant
    tenant: Option<String>,
    /// Bucket name
    #[arg(long)]
    bucket: Option<String>,
}

impl QuotaOwnerArgs {
    fn call(&self, method: Method) -> ClientCall {
        let (kind, name) = match (&self.tenant, &self.bucket) {
            (_, Some(bucket)) => ("buckets", bucket.as_str()),
            (tenant, None) => ("tenants", tenant.as_deref().unwrap_or_default()),
        };
        let path = format!("/admin/v1/quotas/{kind}/{}", encode(name, false));
        ClientCall::new(method).path(&path)
    }

    fn kind(&self) -> &'static str {
        match self.bucket {
            Some(_) => "bucket",
            None => "tenant",
        }
    }
}

pub async fn run(args: QuotaArgs, output: Output) -> Result<(), Failure> {
    match args.what {
        QuotaCommand::Ls { target } => list(&target, output).await,
        QuotaCommand::Get { whose, target } => {
            let quota: Quota = ask(&target, whose.call(Method::GET)).await?;
            if !quota.is_limited() {
                let none = format!("{} {} has no quota", whose.kind(), quota.name);
                return Err(Failure::new(Exit::NotFound, none));
            }
            print(&whose, &quota, output)
        }
        QuotaCommand::Unset { whose, target } => {
            let quota: Quota = ask(&target, whose.call(Method::DELETE)).await?;
            print(&whose, &quota, output)
        }
        QuotaCommand::Set {
            whose,
            bytes,
            objects,
            target,
        } => {
            let mut call = whose.call(Method::PUT);
            for (name, value) in [("bytes", bytes), ("objects", objects)] {
                if let Some(value) = value {
                    call = call.query(name, &value.to_string());
                }
            }
            let quota: Quota = ask(&target, call).await?;
            print(&whose, &quota, output)?;
            let is_over = |limit: Option<u64>, used| limit.is_some_and(|limit| used > limit);
            if is_over(quota.limit_bytes, quota.bytes)
                || is_over(quota.limit_objects, quota.objects)
            {
                output.hint(
                    "usage already exceeds this quota: writes will fail until enough data is deleted",
                    "minikv usage",
                );
            }
            Ok(())
        }
    }
}

fn print(whose: &QuotaOwnerArgs, quota: &Quota, output: Output) -> Result<(), Failure> {
    let text = || {
        let (kind, name) = (whose.kind(), &quota.name);
        format!("{kind} {name}: {} of {}", used(quota), limit(quota))
    };
    output.answer(text, || json!(quota))
}

async fn list(target: &ConnectionArgs, output: Output) -> Result<(), Failure> {
    for tenant in all(target).await?.tenants {
        let of_buckets = tenant.buckets.iter().map(|bucket| ("bucket", bucket));
        let quotas = std::iter::once(("tenant", &tenant.quota)).chain(of_buckets);
        for (kind, quota) in quotas.filter(|(_, quota)| quota.is_limited()) {
            output.answer(
                || line(&format!("{kind} {}", quota.name), quota),
                || json!({ "type": kind, "quota": quota }),
            )?;
        }
    }
    Ok(())
}
