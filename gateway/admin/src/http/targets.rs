//! Targets: remote servers that this server sends events to.
//!
//! ```text
//!   GET               /admin/v1/targets
//!   PUT, DELETE       /admin/v1/targets/TARGET
//!   POST              /admin/v1/targets/TARGET/test
//! ```
//! Always true: these routes require the root key, and never return a token.

use minikv_service::outbound::{Outbound, TargetLine, TestError};
use minikv_service::tenancy::identity::change::ChangeError;
use schemars::JsonSchema;
use secrecy::SecretString;
use serde::{Deserialize, Serialize};

use super::identity::AdminContext;
use super::wire::{Json, Path, Query};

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

pub async fn all(by: AdminContext) -> Result<Json<Targets>, ChangeError> {
    let targets = by.outbound().targets().await?;
    Ok(Json(Targets { targets }))
}

pub async fn define(
    by: AdminContext,
    Path(target): Path<String>,
    Json(new): Json<TargetRequest>,
) -> Result<Json<TargetDone>, ChangeError> {
    let token = new.token.map(SecretString::from);
    let defined = by
        .outbound()
        .define(&target, &new.url, token.as_ref(), &new.tenants);
    let done = match defined.await? {
        true => "replaced",
        false => "created",
    };
    Ok(Json(TargetDone { done, target }))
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
