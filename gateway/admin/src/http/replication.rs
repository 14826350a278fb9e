//! Bucket replication status, resync, and dismissal of failures.
//!
//! ```text
//!   GET               /admin/v1/replication
//!   POST              /admin/v1/replication/BUCKET/resync
//!   POST              /admin/v1/replication/BUCKET/dismiss[?key=KEY]
//! ```

use minikv_service::ops::OpContext;
use minikv_service::ops::replication::{LinkLine, dismiss_failures, start_resync};
use minikv_service::tenancy::identity::change::ChangeError;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::identity::AdminContext;
use super::wire::{Json, Path, Query};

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
