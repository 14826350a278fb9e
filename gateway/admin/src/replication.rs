//! Bucket replication setup, status, resync, and dismissal of failures.
//!
//! ```text
//!   PUT, DELETE       /admin/v1/buckets/BUCKET/replication?site=SITE
//!   GET               /admin/v1/replication
//!   POST              /admin/v1/replication/BUCKET/resync
//!   POST              /admin/v1/replication/BUCKET/dismiss[?key=KEY]
//! ```

use axum::http::request::Parts;
use axum::response::Response;
use minikv_model::auth::caller::Caller;
use minikv_model::object::name::without_tenant;
use minikv_model::object::replication::Destination;
use minikv_service::ops::replication::{
    LinkLine, RuleSelection, add_replication, dismiss_failures, remove_replication, start_resync,
};
use minikv_service::ops::{OpContext, OpError};
use minikv_service::tenancy::bucket::BucketRef;
use minikv_service::tenancy::identity::change::ChangeError;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::identity::AdminContext;
use super::wire::{Json, Path, Query};
use super::{access, answer, quotas};

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Links {
    /// Sorted by bucket and destination.
    pub replication: Vec<LinkLine>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Begun {
    pub bucket: String,
    /// The number of destination buckets being resynced.
    pub destinations: usize,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DismissQuery {
    /// Dismiss only the listed failures of this key.
    key: Option<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Dismissed {
    pub bucket: String,
    /// The number of failures that are no longer reported.
    pub dismissed: u64,
}

impl AdminContext {
    pub(super) fn operations(&self) -> &OpContext {
        &self.state.operations
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RuleQuery {
    site: String,
    /// The bucket at the site. Defaults to the source's name.
    destination: Option<String>,
    /// The key prefix of the rule.
    prefix: Option<String>,
}

impl RuleQuery {
    fn select(self, source: String) -> RuleSelection {
        let bucket = self
            .destination
            .unwrap_or_else(|| without_tenant(&source).to_owned());
        RuleSelection {
            bucket: BucketRef::named(source),
            to: Destination {
                site: self.site,
                bucket,
            },
            prefix: self.prefix,
        }
    }
}

fn admit(by: &AdminContext, parts: &Parts) -> Result<Caller, OpError> {
    let who = by.caller.principal.clone();
    by.operations().rates().take(&who)?;
    Ok(by.state.gate.caller(parts, Vec::new(), who, access::now()))
}

pub(super) async fn add(
    by: AdminContext,
    Path(bucket): Path<String>,
    Query(query): Query<RuleQuery>,
    parts: Parts,
) -> Result<Response, Response> {
    let caller = admit(&by, &parts).map_err(|error| quotas::refused(&error))?;
    let done = add_replication(by.operations(), &caller, &query.select(bucket)).await;
    let done = done.map_err(|error| access::naming_suspension(quotas::refused(&error), &caller))?;
    Ok(answer(&done))
}

pub(super) async fn remove(
    by: AdminContext,
    Path(bucket): Path<String>,
    Query(query): Query<RuleQuery>,
    parts: Parts,
) -> Result<Response, Response> {
    let caller = admit(&by, &parts).map_err(|error| quotas::refused(&error))?;
    let done = remove_replication(by.operations(), &caller, &query.select(bucket)).await;
    let done = done.map_err(|error| access::naming_suspension(quotas::refused(&error), &caller))?;
    Ok(answer(&done))
}

pub async fn resync(
    by: AdminContext,
    Path(bucket): Path<String>,
) -> Result<Json<Begun>, ChangeError> {
    let destinations = start_resync(by.operations(), &bucket).await?;
    Ok(Json(Begun {
        bucket,
        destinations,
    }))
}

pub async fn dismiss(
    by: AdminContext,
    Path(bucket): Path<String>,
    Query(query): Query<DismissQuery>,
) -> Result<Json<Dismissed>, ChangeError> {
    let dismissed = dismiss_failures(by.operations(), &bucket, query.key.as_deref()).await?;
    Ok(Json(Dismissed { bucket, dismissed }))
}
