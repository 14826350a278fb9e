//! Lists one level of a bucket as it was at an earlier time.

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use minikv_base::env::memory;
use minikv_model::auth::caller::Caller;
use minikv_model::object::dates;
use schemars::JsonSchema;
use serde::Serialize;

use super::{FULL_PAGE, PointInTime, read_page};
use crate::ops::authorize::AuthorizedBucket;
use crate::ops::list_objects::text;
use crate::ops::version::listed_record_of;
use crate::ops::version_name::client_id;
use crate::ops::{OpContext, OpError};
use crate::store::ListRequest;
use crate::tenancy::request_memory::LISTING;

/// Smaller than a full page, because each folder takes another listing.
const PAGE: u32 = 250;
const MAX_PARALLEL_FOLDERS: u64 = 8;

#[derive(Serialize, JsonSchema)]
pub struct PastFolder {
    pub folders: Vec<String>,
    pub objects: Vec<PastObject>,
    /// If set, repeat the request with this value for more. A page can be empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub struct PastObject {
    pub key: String,
    pub version_id: String,
    pub size: u64,
    pub modified: String,
}

pub fn browse_past<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    request: &'a PointInTime,
) -> BoxFuture<'a, Result<PastFolder, OpError>> {
    Box::pin(async move {
        let caller = PointInTime::caller(caller);
        let (_, bucket) = request.open(ctx, &caller, Some("/")).await?;
        let parallel = (memory::budget() / (128 << 20)).clamp(1, MAX_PARALLEL_FOLDERS);
        let _memory = ctx.reserve_page(&caller, parallel * LISTING).await?;
        let level = ListRequest {
            delimiter: "/".into(),
            ..request.listing(PAGE)
        };
        let page = read_page(&bucket, level, request.at_ms).await?;
        let mut objects = Vec::new();
        for version in page.keys.iter().filter_map(|history| history.object_then()) {
            objects.push(PastObject {
                key: text(&version.key),
                version_id: client_id(version),
                size: listed_record_of(&bucket, version)?.size(version.new.size),
                modified: dates::rfc3339(version.modified_ms),
            });
        }
        let checks: Vec<_> = page
            .folders
            .into_iter()
            .map(|folder| unless_empty(&bucket, folder, request.at_ms))
            .collect();
        let folders: Vec<_> = stream::iter(checks)
            .buffered(parallel as usize)
            .try_collect()
            .await?;
        Ok(PastFolder {
            folders: folders.into_iter().flatten().collect(),
            objects,
            after: page.after.as_ref().map(text),
        })
    })
}

/// A folder that is too large to rule out within a page counts as not empty.
async fn unless_empty(
    bucket: &AuthorizedBucket<'_>,
    folder: Bytes,
    at_ms: u64,
) -> Result<Option<String>, OpError> {
    for max in [8, FULL_PAGE] {
        let request = ListRequest {
            prefix: folder.clone(),
            max,
            versions: true,
            ..ListRequest::default()
        };
        let page = read_page(bucket, request, at_ms).await?;
        if page
            .keys
            .iter()
            .any(|history| history.object_then().is_some())
        {
            break;
        }
        if page.after.is_none() {
            return Ok(None);
        }
    }
    Ok(Some(text(&folder)))
}
