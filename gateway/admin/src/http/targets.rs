//! Targets: remote servers that this server sends events to.
//!
//! ```text
//!   GET               /admin/v1/targets
//!   PUT, DELETE       /admin/v1/targets/TARGET
//!   POST              /admin/v1/targets/TARGET/test
//! ```
//! Always true: these routes require the root key, and never return a secret.

use minikv_config::targets::{TargetOption, TargetOptions, options_of};
use minikv_model::object::target_kind::TargetKind;
use minikv_service::outbound::targets::{self, TargetDetails};
use minikv_service::outbound::{Outbound, TargetLine, TestError};
use minikv_service::tenancy::identity::change::ChangeError;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::identity::AdminContext;
use super::wire::{Json, Path, Query};

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "TargetRequest")]
pub struct PutTarget {
    /// `http://HOST:PORT/PATH`, or a broker's URL such as `kafka://HOST:PORT`.
    pub url: String,
    /// Sets the option `token`, which a webhook receives as `Authorization: Bearer TOKEN`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^[!-~]{1,4096}$"))]
    pub token: Option<String>,
    /// The tenants whose buckets may use the target. Defaults to all tenants.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tenants: Vec<String>,
    /// Including secrets. The list of targets describes the options of each type.
    #[serde(default, skip_serializing_if = "TargetOptions::is_empty")]
    pub options: TargetOptions,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Targets")]
pub struct TargetList {
    targets: Vec<TargetDetails>,
    types: Vec<TargetType>,
}

/// A type of target that can be defined.
#[derive(Serialize, JsonSchema)]
struct TargetType {
    /// The last part of an ARN.
    name: &'static str,
    label: &'static str,
    scheme: &'static str,
    tls_scheme: &'static str,
    options: Vec<TargetOption>,
}

/// A target without options, for `define`.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TargetRequest {
    /// `http://HOST:PORT/PATH`, or the same with https.
    pub url: String,
    /// Sent as `Authorization: Bearer TOKEN`. By default, no token is sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^[!-~]{1,4096}$"))]
    pub token: Option<String>,
    /// The tenants whose buckets may use the target. Defaults to all tenants.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tenants: Vec<String>,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Deleting")]
pub struct DeleteTargetQuery {
    /// Delete the target even if bucket rules refer to it.
    #[serde(default)]
    force: bool,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Targets {
    pub targets: Vec<TargetLine>,
}

/// The action performed and the target.
#[derive(Serialize, JsonSchema)]
pub struct TargetDone {
    /// `created`, `replaced`, `deleted` or `tested`.
    done: &'static str,
    target: String,
}

impl AdminContext {
    pub(super) fn outbound(&self) -> &Outbound {
        self.state.operations.outbound()
    }
}

pub async fn list(by: AdminContext) -> Result<Json<TargetList>, ChangeError> {
    let types = TargetKind::ALL.map(|kind| TargetType {
        name: kind.as_str(),
        label: kind.label(),
        scheme: kind.scheme(false).0,
        tls_scheme: kind.scheme(true).0,
        options: options_of(kind).copied().collect(),
    });
    Ok(Json(TargetList {
        targets: targets::list(by.outbound()).await?,
        types: types.into(),
    }))
}

pub async fn put(
    by: AdminContext,
    Path(name): Path<String>,
    Json(new): Json<PutTarget>,
) -> Result<Json<TargetDone>, ChangeError> {
    let settings = targets::parse(&name, &new.url, new.token.as_deref(), new.options)?;
    let existed = targets::define(by.outbound(), &settings, &new.tenants).await?;
    Ok(Json(TargetDone {
        done: if existed { "replaced" } else { "created" },
        target: settings.name,
    }))
}

/// Lists targets without their options. Part of the released Rust API; no route uses it.
pub async fn all(by: AdminContext) -> Result<Json<Targets>, ChangeError> {
    let targets = by.outbound().targets().await?;
    Ok(Json(Targets { targets }))
}

/// Defines a target without options. Part of the released Rust API; no route uses it.
pub async fn define(
    by: AdminContext,
    Path(target): Path<String>,
    Json(new): Json<TargetRequest>,
) -> Result<Json<TargetDone>, ChangeError> {
    let new = PutTarget {
        url: new.url,
        token: new.token,
        tenants: new.tenants,
        options: TargetOptions::new(),
    };
    put(by, Path(target), Json(new)).await
}

pub async fn delete(
    by: AdminContext,
    Path(target): Path<String>,
    Query(how): Query<DeleteTargetQuery>,
) -> Result<Json<TargetDone>, ChangeError> {
    by.outbound().delete(&target, how.force).await?;
    let done = "deleted";
    Ok(Json(TargetDone { done, target }))
}

pub async fn test(
    by: AdminContext,
    Path(target): Path<String>,
) -> Result<Json<TargetDone>, TestError> {
    by.outbound().test(&target).await?;
    let done = "tested";
    Ok(Json(TargetDone { done, target }))
}
