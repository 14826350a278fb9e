//! The request and bandwidth limits of tenants, for `minikv quota`.

use clap::Args;
use http::Method;
use minikv_admin::rate_limits::{AllRateLimits, TenantRateLimits};
use minikv_config::size::{ByteRate, parse_rate};
use minikv_model::auth::canonical::encode;

use crate::operations::cluster::ask;
use crate::operations::status::size;
use minikv_client::ClientCall;
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::Failure;

const PATH: &str = "/admin/v1/rate-limits";

#[derive(Args, Debug)]
pub struct RateArgs {
    /// Maximum requests per second of a tenant, on each server; 0 removes the limit
    #[arg(long, value_name = "NUMBER", conflicts_with = "bucket")]
    requests_per_second: Option<u32>,
    /// Maximum upload and download rate of a tenant, on each server, such as 100MB/s or 1Gbit/s; 0 removes the limit
    #[arg(long, value_name = "RATE", value_parser = parse_rate, conflicts_with = "bucket")]
    bandwidth: Option<ByteRate>,
}

impl RateArgs {
    /// Removes the selected limits.
    pub fn removing(requests_per_second: bool, bandwidth: bool) -> RateArgs {
        RateArgs {
            requests_per_second: requests_per_second.then_some(0),
            bandwidth: bandwidth.then_some(ByteRate {
                bytes_per_second: 0,
            }),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.requests_per_second.is_none() && self.bandwidth.is_none()
    }

    pub async fn set(
        &self,
        target: &ConnectionArgs,
        tenant: &str,
    ) -> Result<TenantRateLimits, Failure> {
        let path = format!("{PATH}/{}", encode(tenant, false));
        let mut call = ClientCall::new(Method::PUT).path(&path);
        let requests = self.requests_per_second.map(u64::from);
        let bytes = self.bandwidth.as_ref().map(|rate| rate.bytes_per_second);
        for (name, value) in [
            ("requests_per_second", requests),
            ("bytes_per_second", bytes),
        ] {
            if let Some(value) = value {
                call = call.query(name, &value.to_string());
            }
        }
        ask(target, call).await
    }
}

/// The tenants that have limits.
pub async fn all(target: &ConnectionArgs) -> Result<Vec<TenantRateLimits>, Failure> {
    let all: AllRateLimits = ask(target, ClientCall::new(Method::GET).path(PATH)).await?;
    Ok(all.tenants)
}

pub fn line(limits: &TenantRateLimits) -> String {
    let requests = limits
        .requests_per_second
        .map(|count| format!("{count} requests/s"));
    let bytes = limits
        .bytes_per_second
        .map(|bytes| format!("{}/s", size(bytes)));
    let all: Vec<String> = requests.into_iter().chain(bytes).collect();
    if all.is_empty() {
        return format!("tenant {}: no rate limits", limits.tenant);
    }
    format!(
        "tenant {}: at most {} on each server",
        limits.tenant,
        all.join(" and ")
    )
}
