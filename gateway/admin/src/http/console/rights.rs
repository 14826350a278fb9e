//! Lists the actions that a session may perform on a bucket, so that the console offers only those.
//! The S3 port still authorizes each request.

use std::sync::Arc;

use axum::extract::State;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use minikv_model::auth::action::ActionScope;
use minikv_model::auth::permit::Action;
use minikv_service::ops::{self, ExplainQuery};
use serde::{Deserialize, Serialize};

use super::session;
use crate::http::wire::{Json, Query};
use crate::http::{HttpState, quotas};

const ACTIONS: [Action; 17] = [
    Action::ListBucket,
    Action::ListBucketVersions,
    Action::DeleteBucket,
    Action::GetBucketVersioning,
    Action::PutBucketVersioning,
    Action::GetBucketPolicy,
    Action::PutBucketPolicy,
    Action::DeleteBucketPolicy,
    Action::GetLifecycleConfiguration,
    Action::PutLifecycleConfiguration,
    Action::GetObject,
    Action::GetObjectVersion,
    Action::PutObject,
    Action::DeleteObject,
    Action::DeleteObjectVersion,
    Action::GetObjectTagging,
    Action::PutObjectTagging,
];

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
    let mut can = Vec::new();
    for action in ACTIONS {
        let asked = ExplainQuery {
            caller: &caller,
            named: "",
            by: &caller,
            action,
            bucket: Some(&place.bucket),
            key: (action.scope() == ActionScope::Object).then_some(&*object),
        };
        match ops::explain(&state.operations, asked).await {
            Ok(explained) if explained.allowed => can.push(action.name()),
            Ok(_) => {}
            Err(error) => return quotas::refused(&error),
        }
    }
    Json(Rights { can }).into_response()
}
