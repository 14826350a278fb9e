//! Lists the buckets that a session may use.

use axum::extract::State;
use axum::http::request::Parts;
use axum::response::Response;
use minikv_model::object::dates;
use minikv_service::ops;
use serde_json::json;

use super::session;
use crate::paging::{PagedList, RequestedPage};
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
