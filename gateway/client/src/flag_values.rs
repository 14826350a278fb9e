//! Parses the values of flags that several groups of commands share.

use minikv_config::Environment;
use minikv_config::size::{ByteRate, parse_rate};
use minikv_config::users::is_word;
use minikv_model::object::name::split_tenant;
use minikv_model::object::span;
use minikv_service::tenancy::rates::RateChange;

use crate::exit::{Exit, Failure};

/// Parses a duration such as `30d` into seconds.
pub fn seconds(text: &str) -> Result<u64, String> {
    let seconds = span::parse(text).map(|span| span.as_secs());
    let seconds = seconds.filter(|seconds| *seconds > 0);
    seconds.ok_or_else(|| "expected a number and a unit, such as 90m, 12h or 30d".to_owned())
}

/// The bytes per second that `--bandwidth` or its variable allows a transfer. 0 means no limit.
pub fn transfer_limit(flag: Option<&ByteRate>, environment: &Environment) -> Result<u64, Failure> {
    const VARIABLE: &str = "MINIKV_BANDWIDTH";
    let rate = match (flag, environment.get(VARIABLE)) {
        (None, Some(text)) => Some(
            parse_rate(text)
                .map_err(|why| Failure::new(Exit::Usage, format!("{VARIABLE}: {why}")))?,
        ),
        _ => flag.cloned(),
    };
    let rate = rate.map_or(0, |rate| rate.bytes_per_second);
    let change = RateChange {
        requests_per_second: None,
        bytes_per_second: Some(rate),
    };
    match change.apply(Default::default()) {
        Ok(_) => Ok(rate),
        Err(too_low) => Err(Failure::new(Exit::Usage, too_low.to_string())),
    }
}

pub fn tenant_name(text: &str) -> Result<String, &'static str> {
    if is_word(text) {
        Ok(text.to_owned())
    } else {
        Err("a tenant name has 1 to 128 letters, digits or any of `-_.@+`")
    }
}

/// Returns `TENANT:BUCKET`. Fails if `bucket` already names another tenant.
pub fn qualified(tenant: &str, bucket: &str) -> Result<String, String> {
    match split_tenant(bucket) {
        None if bucket.is_empty() => Err("the bucket name is missing".to_owned()),
        None => Ok(format!("{tenant}:{bucket}")),
        Some((named, _)) if named == tenant => Ok(bucket.to_owned()),
        Some((named, _)) => Err(format!(
            "{bucket} names the tenant {named}, but --tenant is {tenant}"
        )),
    }
}
