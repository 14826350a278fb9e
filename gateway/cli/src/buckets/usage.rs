//! `minikv usage`: shows the usage and quotas of tenants and buckets.

use clap::Args;
use http::Method;
use minikv_admin::quotas::{AllUsage, Quota};
use minikv_service::store::Limit;
use serde_json::json;

use super::monthly_usage::{self, MonthArgs};
use crate::operations::status::size;
use minikv_client::ClientCall;
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::Failure;
use minikv_client::output::Output;
use minikv_client::pages::read_list;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  minikv usage
  minikv usage --json | jq '.tenants[] | {name, bytes}'
  minikv usage --month 2027-01 --csv

The figures are exact and require no scan, because every write updates them. Quotas use the same figures: bytes include all versions \
and uploads in progress, and objects include versions, delete markers and open uploads.")]
pub struct UsageArgs {
    #[command(flatten)]
    monthly: MonthArgs,
    #[command(flatten)]
    target: ConnectionArgs,
}

pub async fn run(args: UsageArgs, output: Output) -> Result<(), Failure> {
    if let Some(month) = args.monthly.month {
        return monthly_usage::run(&args.target, month, args.monthly.csv, output).await;
    }
    let usage = all(&args.target).await?;
    output.answer(|| text(&usage), || json!(usage))
}

pub(crate) async fn all(target: &ConnectionArgs) -> Result<AllUsage, Failure> {
    read_list(target, ClientCall::new(Method::GET).path("/admin/v1/usage")).await
}

fn text(usage: &AllUsage) -> String {
    let mut text = String::new();
    for tenant in &usage.tenants {
        text.push_str(&line(
            &format!("tenant {}", tenant.quota.name),
            &tenant.quota,
        ));
        text.push('\n');
        for bucket in &tenant.buckets {
            text.push_str(&line(&format!("  {}", bucket.name), bucket));
            text.push('\n');
        }
    }
    text
}

pub(crate) fn line(name: &str, quota: &Quota) -> String {
    format!("{name:30} {}", amounts(quota))
}

pub(crate) fn limit_of(quota: &Quota) -> Limit {
    Limit {
        bytes: quota.limit_bytes,
        objects: quota.limit_objects,
    }
}

/// Each amount with its limit. An object limit that merely follows from the size limit appears once
/// half of it is used.
pub(crate) fn amounts(quota: &Quota) -> String {
    let bytes = match quota.limit_bytes {
        Some(limit) => format!("{} of {}", size(quota.bytes), size(limit)),
        None => size(quota.bytes),
    };
    let near = quota
        .limit_objects
        .filter(|limit| quota.objects >= limit / 2);
    match (quota.objects, limit_of(quota).chosen_objects().or(near)) {
        (count, Some(limit)) => format!("{bytes}, {count} of {limit} objects"),
        (1, None) => format!("{bytes}, 1 object"),
        (count, None) => format!("{bytes}, {count} objects"),
    }
}
