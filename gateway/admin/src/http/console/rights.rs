//! Lists the actions that a session may perform on a bucket, so that the console offers only those.
//! The S3 port still authorizes each request.

use std::sync::Arc;

use axum::extract::State;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use minikv_model::auth::permit::Action;
use minikv_service::ops;
use minikv_service::tenancy::bucket::BucketRef;
use serde::{Deserialize, Serialize};

use super::session;
use crate::http::wire::{Json, Query};
use crate::http::{HttpState, quotas};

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
}

pub async fn rights(
    State(state): State<Arc<HttpState>>,
    Query(place): Query<RightsQuery>,
    parts: Parts,
) -> Response {
    let caller = match session::caller(&state, &parts).await {
        Ok(caller) => caller,
        Err(refusal) => return session::refused(refusal),
    };
    // A placeholder key that represents the objects under the prefix.
    let object = format!("{}object", place.prefix);
    match ops::allowed_actions(
        &state.operations,
        &caller,
        &BucketRef::named(place.bucket),
        &object,
    )
    .await
    {
        Ok(actions) => Json(Rights {
            can: actions.into_iter().map(Action::name).collect(),
        })
        .into_response(),
        Err(error) => quotas::refused(&error),
    }
}
