//! `minikv usage`: shows the usage and quotas of tenants and buckets.

use clap::Args;
use http::Method;
use minikv_admin::http::quotas::{AllUsage, Quota};
use serde_json::json;

use super::client::ClientCall;
use super::client::pages::read_list;
use super::connection::ConnectionArgs;
use super::exit::Failure;
use super::output::Output;
use super::status::size;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  minikv usage
  minikv usage --json | jq '.tenants[] | {name, bytes}'

The figures are exact and require no scan, because every write updates them. Quotas use the same figures: bytes include all versions \
and uploads in progress, and objects include versions, delete markers and open uploads.")]
pub struct UsageArgs {
    #[command(flatten)]
    target: ConnectionArgs,
}

pub async fn run(args: UsageArgs, output: Output) -> Result<(), Failure> {
    let usage = all(&args.target).await?;
    output.answer(|| text(&usage), || json!(usage))
}

pub(super) async fn all(target: &ConnectionArgs) -> Result<AllUsage, Failure> {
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

pub(super) fn line(name: &str, quota: &Quota) -> String {
    match quota.is_limited() {
        true => format!("{name:30} {} of {}", used(quota), limit(quota)),
        false => format!("{name:30} {}", used(quota)),
    }
}

pub(super) fn used(quota: &Quota) -> String {
    format!("{}, {} objects", size(quota.bytes), quota.objects)
}

pub(super) fn limit(quota: &Quota) -> String {
    let limits = [
        quota.limit_bytes.map(size),
        quota.limit_objects.map(|limit| format!("{limit} objects")),
    ];
    let limits: Vec<String> = limits.into_iter().flatten().collect();
    match limits.is_empty() {
        true => "no limit".to_owned(),
        false => limits.join(", "),
    }
}
