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
use minikv_service::outbound::{Outbound, TestError};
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
    /// The tenants whose buckets may use the target, or `["*"]` for all. Defaults to its current
    /// tenants, or to `default` for a new target.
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

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Deleting")]
pub struct DeleteTargetQuery {
    /// Delete the target even if bucket rules refer to it.
    #[serde(default)]
    force: bool,
}

/// The action performed and the target.
#[derive(Serialize, JsonSchema)]
pub struct TargetDone {
    /// `created`, `replaced`, `deleted` or `tested`.
    done: &'static str,
    target: String,
    /// The tenants that may use it after the request. Empty: all of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    tenants: Option<Vec<String>>,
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
    let (existed, tenants) = targets::define(by.outbound(), &settings, &new.tenants).await?;
    Ok(Json(TargetDone {
        done: if existed { "replaced" } else { "created" },
        target: settings.name,
        tenants: Some(tenants.names()),
    }))
}

pub async fn delete(
    by: AdminContext,
    Path(target): Path<String>,
    Query(how): Query<DeleteTargetQuery>,
) -> Result<Json<TargetDone>, ChangeError> {
    by.outbound().delete(&target, how.force).await?;
    Ok(Json(TargetDone {
        done: "deleted",
        target,
        tenants: None,
    }))
}

pub async fn test(
    by: AdminContext,
    Path(target): Path<String>,
) -> Result<Json<TargetDone>, TestError> {
    by.outbound().test(&target).await?;
    Ok(Json(TargetDone {
        done: "tested",
        target,
        tenants: None,
    }))
}
