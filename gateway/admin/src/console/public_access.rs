//! Tells the console which buckets are public, and why.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use minikv_service::ops;
use minikv_service::tenancy::bucket::BucketRef;
use serde::Deserialize;

use super::session;
use crate::access::naming_suspension;
use crate::paging::{JsonPage, PagedList, RequestedPage};
use crate::wire::{Json, Path};
use crate::{HttpState, quotas};

pub(super) async fn of_all(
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
                let page = ops::public_bucket_page(&state.operations, &caller, &window).await;
                let page = page.map_err(|error| quotas::refused(&error))?;
                Ok(JsonPage::new(&BTreeMap::from_iter(page.items), page.next))
            })
        }),
    );
    list.send(asked).await
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PolicyDraft {
    /// Evaluated instead of the stored policy.
    policy: Option<String>,
}

pub async fn explain(
    State(state): State<HttpState>,
    Path(bucket): Path<String>,
    parts: Parts,
    Json(draft): Json<PolicyDraft>,
) -> Response {
    let caller = match session::caller(&state, &parts).await {
        Ok(caller) => caller,
        Err(refusal) => return session::refused(refusal),
    };
    let (bucket, draft) = (BucketRef::named(bucket), draft.policy.as_deref());
    match ops::explain_public_access(&state.operations, &caller, &bucket, draft).await {
        Ok(details) => Json(details).into_response(),
        Err(error) => naming_suspension(quotas::refused(&error), &caller),
    }
}

pub async fn of_bucket(
    State(state): State<HttpState>,
    Path(bucket): Path<String>,
    parts: Parts,
) -> Response {
    let caller = match session::caller(&state, &parts).await {
        Ok(caller) => caller,
        Err(refusal) => return session::refused(refusal),
    };
    match ops::public_access(&state.operations, &caller, &BucketRef::named(bucket)).await {
        Ok(access) => Json(access).into_response(),
        Err(error) => naming_suspension(quotas::refused(&error), &caller),
    }
}
