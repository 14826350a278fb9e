//! Lists the buckets that a session may use, and checks whether it can delete one.

use axum::extract::State;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use minikv_model::object::dates;
use minikv_service::ops::{self, CheckPosition};
use minikv_service::tenancy::bucket::BucketRef;
use serde::Deserialize;
use serde_json::json;

use super::session;
use crate::access::naming_suspension;
use crate::paging::{PagedList, RequestedPage};
use crate::wire::{Json, Path, Query};
use crate::{HttpState, quotas};

pub(super) async fn usable(
    State(state): State<HttpState>,
    asked: RequestedPage,
    parts: Parts,
) -> Response {
    let caller = match session::caller(&state, &parts).await {
        Ok(caller) => caller,
        Err(refusal) => return session::refused(refusal),
    };
    let list = PagedList::new(
        state.clone(),
        caller.principal().clone(),
        "buckets",
        Box::new(move |window| {
            let (state, caller) = (state.clone(), caller.clone());
            Box::pin(async move {
                let page = ops::usable_bucket_page(&state.operations, &caller, &window)
                    .await
                    .map_err(|error| quotas::refused(&error))?;
                Ok(page.map(|one| json!({ "name": one.name, "created": dates::rfc3339(one.created_ms) })).into())
            })
        }),
    );
    list.send(asked).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CheckStart {
    /// `after` of the previous response. Anything else starts from the beginning.
    #[serde(default)]
    after: String,
}

/// Checks one page of versions. The whole bucket has passed once `after` is null.
pub(super) async fn deletable(
    State(state): State<HttpState>,
    Path(bucket): Path<String>,
    Query(start): Query<CheckStart>,
    parts: Parts,
) -> Response {
    let caller = match session::caller(&state, &parts).await {
        Ok(caller) => caller,
        Err(refusal) => return session::refused(refusal),
    };
    let bucket = BucketRef::named(bucket);
    let after = CheckPosition::parse(&start.after).unwrap_or_default();
    match ops::check_deletable(&state.operations, &caller, &bucket, after, true).await {
        Ok(next) => Json(json!({ "after": next.map(|next| next.to_string()) })).into_response(),
        Err(error) => naming_suspension(quotas::refused(&error), &caller),
    }
}
