//! Values that several kinds of declared items share.

use std::collections::BTreeMap;

use minikv_cluster::kv::TenantRates;
use minikv_config::size::{parse_rate, parse_size};
use minikv_config::targets::TargetOptions;
use minikv_model::object::dates;
use schemars::JsonSchema;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use minikv_service::store::Limit;
use minikv_service::tenancy::rates::{BandwidthTooLow, RateChange};

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct TenantName(pub String);

impl Default for TenantName {
    fn default() -> TenantName {
        TenantName("default".to_owned())
    }
}

impl TenantName {
    pub fn is_default(&self) -> bool {
        *self == TenantName::default()
    }
}

/// An empty quota removes the limits.
#[derive(Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct DeclaredQuota {
    #[serde(deserialize_with = "size", skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub objects: Option<u64>,
}

impl DeclaredQuota {
    pub(crate) fn of(limit: Limit) -> Option<DeclaredQuota> {
        let Limit { bytes, objects } = limit;
        (limit != Limit::NONE).then_some(DeclaredQuota { bytes, objects })
    }

    pub(crate) fn limit(self) -> Limit {
        let DeclaredQuota { bytes, objects } = self;
        Limit { bytes, objects }.with_objects()
    }
}

/// Replaces both limits. An absent one is removed.
#[derive(Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub struct DeclaredRateLimits {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests_per_second: Option<u32>,
    #[serde(deserialize_with = "rate", skip_serializing_if = "Option::is_none")]
    pub bytes_per_second: Option<u64>,
}

impl DeclaredRateLimits {
    pub(crate) fn from_rates(rates: TenantRates) -> Option<DeclaredRateLimits> {
        let limits = RateChange::setting(rates);
        (rates != TenantRates::default()).then_some(DeclaredRateLimits {
            requests_per_second: limits.requests_per_second,
            bytes_per_second: limits.bytes_per_second,
        })
    }

    pub(crate) fn rates(self) -> Result<TenantRates, BandwidthTooLow> {
        let change = RateChange {
            requests_per_second: self.requests_per_second,
            bytes_per_second: self.bytes_per_second,
        };
        change.apply(TenantRates::default())
    }
}

pub(super) fn size<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    bytes(from, parse_size)
}

fn rate<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    bytes(from, |text| {
        parse_rate(text).map(|rate| rate.bytes_per_second)
    })
}

fn bytes<'de, D: Deserializer<'de>>(
    from: D,
    parse: fn(&str) -> Result<u64, String>,
) -> Result<Option<u64>, D::Error> {
    #[derive(Deserialize)]
    #[serde(
        untagged,
        expecting = "expected a number of bytes, or a size such as \"10GiB\""
    )]
    enum Size {
        Bytes(Option<u64>),
        Text(String),
    }
    match Size::deserialize(from)? {
        Size::Bytes(bytes) => Ok(bytes),
        Size::Text(text) => parse(&text).map(Some).map_err(Error::custom),
    }
}

/// Accepts TOML's unquoted times too. A date without a time means midnight UTC.
pub(super) fn time<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a time such as 2030-01-31T00:00:00Z")]
    enum Time {
        Text(String),
        Toml(toml::value::Datetime),
    }
    let text = match Option::deserialize(from)? {
        None => return Ok(None),
        Some(Time::Text(text)) => text,
        Some(Time::Toml(time)) => time.to_string(),
    };
    let midnight = dates::parse_rfc3339(&format!("{text}T00:00:00Z"));
    Ok(Some(midnight.map_or(text, dates::rfc3339)))
}

/// Replaces the parser's error, which would quote the value.
pub(super) fn secret<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    Option::deserialize(from).map_err(|_| Error::custom("a secret must be enclosed in quotes"))
}

/// Accepts booleans and whole numbers without quotes.
pub(super) fn options<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Option<TargetOptions>, D::Error> {
    let text = |(name, value)| match value {
        Value::String(text) => Ok((name, text)),
        value if value.is_boolean() || value.is_u64() => Ok((name, value.to_string())),
        _ => Err(Error::custom(format!(
            "the option {name} must be enclosed in quotes"
        ))),
    };
    Option::<BTreeMap<String, Value>>::deserialize(from)?
        .map(|options| options.into_iter().map(text).collect())
        .transpose()
}
