//! `minikv quota`: limits how much tenants and buckets may store, and how fast tenants may use the store.

use clap::{Args, Subcommand};
use http::Method;
use minikv_admin::quotas::Quota;
use minikv_admin::rate_limits::TenantRateLimits;
use minikv_config::size::parse_size;
use minikv_model::auth::canonical::encode;
use minikv_service::ops::LimitChange;
use minikv_service::store::Limit;
use serde_json::json;

use super::rate_limits::{self, RateArgs};
use super::usage::{all, amounts, limit_of, line};
use crate::operations::cluster::ask;
use minikv_client::ClientCall;
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;

#[derive(Args, Debug)]
pub struct QuotaArgs {
    #[command(subcommand)]
    what: QuotaCommand,
}

#[derive(Debug, Subcommand)]
enum QuotaCommand {
    /// Set limits of a tenant or a bucket, and keep its other limits
    #[command(after_help = "\
Examples:
  minikv quota set acme --bytes 10TiB --objects 1000000
  minikv quota set --bucket photos --bytes 1MiB
  minikv quota set acme --requests-per-second 500 --bandwidth 100MB/s

The quota is a hard limit and applies once the command returns: writes that would exceed it fail with QuotaExceeded (403). Existing data \
is kept even if it is over the quota. A bucket's usage also counts toward its tenant, so a write must fit both quotas. All versions and \
uploads in progress count, and delete markers count as objects. Until you set --objects, the limit is one object per KiB of --bytes, and at least 1000.

Requests beyond a rate limit receive SlowDown, and transfers are slowed to the bandwidth, or rejected if too many wait for it.")]
    Set {
        #[command(flatten)]
        whose: QuotaOwnerArgs,
        /// Maximum total size, such as 500GB or 10TiB
        #[arg(long, value_name = "SIZE", value_parser = parse_size, required_unless_present_any = ["objects", "requests_per_second", "bandwidth"])]
        bytes: Option<u64>,
        /// Maximum number of objects
        #[arg(long, value_name = "NUMBER")]
        objects: Option<u64>,
        #[command(flatten)]
        rates: RateArgs,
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
    /// Remove some limits of a tenant or a bucket, or all of them
    #[command(
        after_help = "Examples:\n  minikv quota unset acme\n  minikv quota unset acme --bytes\n  minikv quota unset --bucket photos"
    )]
    Unset {
        #[command(flatten)]
        whose: QuotaOwnerArgs,
        #[command(flatten)]
        only: SelectedLimits,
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

/// If none is selected, all are.
#[derive(Args, PartialEq, Debug, Default)]
struct SelectedLimits {
    /// Remove only the limit on the total size
    #[arg(long)]
    bytes: bool,
    /// Remove only the limit on objects. A size limit still allows only one object per KiB
    #[arg(long)]
    objects: bool,
    /// Remove only the limit on requests
    #[arg(long, conflicts_with = "bucket")]
    requests_per_second: bool,
    /// Remove only the limit on the upload and download rate
    #[arg(long, conflicts_with = "bucket")]
    bandwidth: bool,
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

    fn call_with(&self, method: Method, limit: Limit) -> ClientCall {
        let mut call = self.call(method);
        for (name, value) in [("bytes", limit.bytes), ("objects", limit.objects)] {
            if let Some(value) = value {
                call = call.query(name, &value.to_string());
            }
        }
        call
    }

    async fn change(&self, target: &ConnectionArgs, change: LimitChange) -> Result<Quota, Failure> {
        if change == LimitChange::default() {
            return ask(target, self.call(Method::GET)).await;
        }
        let LimitChange { bytes, objects, .. } = change;
        let patch = self
            .call_with(Method::PATCH, Limit { bytes, objects })
            .query("remove_bytes", &change.remove_bytes.to_string())
            .query("remove_objects", &change.remove_objects.to_string());
        ask(target, patch).await
    }

    async fn rate_limits(
        &self,
        target: &ConnectionArgs,
    ) -> Result<Option<TenantRateLimits>, Failure> {
        let Some(tenant) = &self.tenant else {
            return Ok(None);
        };
        let all = rate_limits::all(target).await?;
        Ok(all.into_iter().find(|limits| limits.tenant == *tenant))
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
            let limits = whose.rate_limits(&target).await?;
            if !quota.is_limited() && limits.is_none() {
                let none = format!("{} {} has no quota", whose.kind(), quota.name);
                return Err(Failure::new(Exit::NotFound, none));
            }
            print(&whose, &quota, limits, output)
        }
        QuotaCommand::Unset {
            whose,
            only,
            target,
        } => {
            let is_all = only == SelectedLimits::default();
            let rates =
                RateArgs::removing(is_all || only.requests_per_second, is_all || only.bandwidth);
            let mut limits = whose.rate_limits(&target).await?;
            if let Some(limits) = limits.as_mut().filter(|_| !rates.is_empty()) {
                *limits = rates.set(&target, &limits.tenant).await?;
            }
            let quota: Quota = if is_all {
                ask(&target, whose.call(Method::DELETE)).await?
            } else {
                let change = LimitChange {
                    remove_bytes: only.bytes,
                    remove_objects: only.objects,
                    ..LimitChange::default()
                };
                whose.change(&target, change).await?
            };
            print(&whose, &quota, limits, output)
        }
        QuotaCommand::Set {
            whose,
            bytes,
            objects,
            rates,
            target,
        } => {
            let limits = match whose.tenant.as_ref().filter(|_| !rates.is_empty()) {
                Some(tenant) => Some(rates.set(&target, tenant).await?),
                None => None,
            };
            let change = LimitChange {
                bytes,
                objects,
                ..LimitChange::default()
            };
            let quota = whose.change(&target, change).await?;
            print(&whose, &quota, limits, output)?;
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

fn print(
    whose: &QuotaOwnerArgs,
    quota: &Quota,
    limits: Option<TenantRateLimits>,
    output: Output,
) -> Result<(), Failure> {
    let text = || {
        let (kind, name) = (whose.kind(), &quota.name);
        let mut text = format!("{kind} {name}: {}", amounts(quota));
        match (quota.limit_objects, limit_of(quota).chosen_objects()) {
            (None, _) if !quota.is_limited() => text.push_str("; no storage quota"),
            (Some(implied), None) => {
                text.push_str(&format!(
                    "\nthe size limit also allows at most {implied} objects"
                ));
            }
            _ => {}
        }
        if let Some(limits) = &limits {
            text.push_str(&format!("\n{}", rate_limits::line(limits)));
        }
        text
    };
    output.answer(text, || {
        let mut json = json!(quota);
        if let Some(limits) = &limits {
            json["rate_limits"] = json!(limits);
        }
        json
    })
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
    for limits in rate_limits::all(target).await? {
        output.answer(
            || rate_limits::line(&limits),
            || json!({ "type": "rate-limits", "rate_limits": limits }),
        )?;
    }
    Ok(())
}
