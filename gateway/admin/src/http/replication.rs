//! Bucket replication status and resync.
//!
//! ```text
//!   GET               /admin/v1/replication
//!   POST              /admin/v1/replication/BUCKET/resync
//! ```

use minikv_service::ops::OpContext;
use minikv_service::ops::replication::{LinkLine, links, start_resync};
use minikv_service::tenancy::identity::change::ChangeError;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::identity::AdminContext;
use super::wire::{Json, Path};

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

impl AdminContext {
    pub(super) fn operations(&self) -> &OpContext {
        &self.state.operations
    }
}

pub async fn status(by: AdminContext) -> Result<Json<Links>, ChangeError> {
    let replication = links(by.operations()).await?;
    Ok(Json(Links { replication }))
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
