//! Lists the actions that a session may perform on a bucket, so that the console offers only those.
//! The S3 port still authorizes each request.

use axum::extract::State;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_service::ops::{self, OpContext, OpError};
use minikv_service::tenancy::bucket::BucketRef;
use serde::{Deserialize, Serialize};

use super::session;
use crate::wire::{Json, Query};
use crate::{HttpState, quotas};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RightsQuery {
    bucket: String,
    /// The folder being displayed.
    #[serde(default)]
    prefix: String,
}

#[derive(Serialize)]
struct Rights {
    can: Vec<&'static str>,
    /// The usable folders below one that the session may not list.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    folders: Vec<String>,
}

pub async fn rights(
    State(state): State<HttpState>,
    Query(query): Query<RightsQuery>,
    parts: Parts,
) -> Response {
    let caller = match session::caller(&state, &parts).await {
        Ok(caller) => caller,
        Err(refusal) => return session::refused(refusal),
    };
    match find(&state.operations, &caller, query).await {
        Ok(rights) => Json(rights).into_response(),
        Err(error) => quotas::refused(&error),
    }
}

async fn find(ctx: &OpContext, caller: &Caller, query: RightsQuery) -> Result<Rights, OpError> {
    // A placeholder key that represents the objects under the prefix.
    let object = format!("{}object", query.prefix);
    let bucket = BucketRef::named(query.bucket);
    let actions = ops::allowed_actions(ctx, caller, &bucket, &object).await?;
    let folders = if actions.contains(&Action::ListBucket) {
        Vec::new()
    } else {
        ops::usable_folders(ctx, caller, &bucket.name, &query.prefix).await?
    };
    Ok(Rights {
        can: actions.into_iter().map(Action::name).collect(),
        folders,
    })
}
