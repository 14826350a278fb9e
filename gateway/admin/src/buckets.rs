//! Bucket operations that S3 lacks: listing the buckets of all owners, deleting a bucket with its
//! objects, and configuring compression.
//!
//! ```text
//!   GET       /admin/v1/buckets
//!   DELETE    /admin/v1/buckets/BUCKET
//!   GET, PUT  /admin/v1/buckets/BUCKET/compression
//! ```

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use minikv_cluster::kv::{DirectoryPage, ListWindow};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::principal::{DEFAULT_TENANT, Principal, owner_id};
use minikv_model::object::compression::Codec;
use minikv_model::object::dates;
use minikv_service::ops::{
    OpError, bucket_page, force_delete_bucket, get_bucket_compression, put_bucket_compression,
};
use minikv_service::tenancy::bucket::BucketRef;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::quotas::refused;
use super::wire::{Path, Query};
use super::{HttpState, answer, refusal};

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AllBuckets {
    /// Sorted by name.
    pub buckets: Vec<Listed>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Bucket")]
pub struct Listed {
    pub name: String,
    /// Creation time, as in S3's bucket listing.
    pub created: String,
    /// The owner's display name, or the canonical ID if the owner has none.
    pub owner: String,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Compression {
    /// `lz4`, `zstd` or `off`.
    pub compression: String,
}

#[derive(Clone, PartialEq, Debug, Deserialize, JsonSchema)]
#[schemars(rename = "CompressionChange")]
pub(crate) struct BucketChange {
    /// `lz4`, `zstd` or `off`.
    #[schemars(extend("enum" = ["lz4", "zstd", "off"]))]
    pub to: String,
}

#[derive(Clone, PartialEq, Debug, Deserialize, JsonSchema)]
pub struct BucketDeletionStart {
    /// `after` of the previous response.
    pub after: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BucketDeletion {
    /// The number of versions and delete markers that this request deleted.
    pub deleted: u64,
    /// Whether the bucket was deleted. If not, repeat the request.
    pub done: bool,
    /// Where the next request should continue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}

/// `guard` lets only the root key through.
fn root() -> Caller {
    Caller::alone(Principal::root(""))
}

fn answered(codec: Result<Option<Codec>, OpError>) -> Response {
    match codec {
        Ok(codec) => answer(&Compression {
            compression: codec.map_or("off".to_owned(), |codec| codec.to_string()),
        }),
        Err(error) => refused(&error),
    }
}

pub(super) async fn page(
    state: &HttpState,
    window: ListWindow,
) -> Result<DirectoryPage<Listed>, Response> {
    let operations = &state.operations;
    let page = bucket_page(operations, &root(), &window)
        .await
        .map_err(|error| refused(&error))?;
    let root = owner_id(DEFAULT_TENANT);
    let listed = page.map(|bucket| Listed {
        name: bucket.name,
        created: dates::rfc3339(bucket.created_ms),
        owner: match operations.keys().name_of(&bucket.owner) {
            Some(name) => name,
            None if bucket.owner == root => "root".to_owned(),
            None => bucket.owner,
        },
    });
    Ok(listed)
}

pub async fn delete(
    State(state): State<HttpState>,
    Path(bucket): Path<String>,
    Query(start): Query<BucketDeletionStart>,
) -> Response {
    let bucket = BucketRef::named(bucket);
    match force_delete_bucket(&state.operations, &root(), &bucket, start.after).await {
        Ok(step) => answer(&BucketDeletion {
            deleted: step.deleted,
            done: step.is_done,
            after: step.after,
        }),
        Err(error) => refused(&error),
    }
}

pub async fn compression(State(state): State<HttpState>, Path(bucket): Path<String>) -> Response {
    let asked = BucketRef::named(bucket);
    answered(get_bucket_compression(&state.operations, &root(), &asked).await)
}

/// Applies to objects that are written from now on.
pub(crate) async fn set_compression(
    State(state): State<HttpState>,
    Path(bucket): Path<String>,
    Query(asked): Query<BucketChange>,
) -> Response {
    let codec = match asked.to.as_str() {
        "off" => Ok(None),
        word => word.parse::<Codec>().map(Some),
    };
    let codec = match codec {
        Ok(codec) => codec,
        Err(words) => return refusal(StatusCode::BAD_REQUEST, "InvalidArgument", &words),
    };
    let bucket = BucketRef::named(bucket);
    let put = put_bucket_compression(&state.operations, &root(), &bucket, codec).await;
    answered(put.map(|()| codec))
}
