//! `/admin/v1/state`: exports and applies a declared state.

use std::sync::Arc;

use axum::response::{IntoResponse, Response};
use minikv_declared::DeclaredState;
use minikv_declared::apply::{AppliedChange, ApplyOptions, StateExport, apply_state};
use minikv_model::auth::caller::Caller;
use minikv_service::tenancy::identity::change::ChangeError;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::identity::{AdminContext, Answer};
use super::paging::{JsonPage, PagedList, ReadPage, RequestedPage};
use super::wire::{Json, Query};

pub const PATH: &str = "/admin/v1/state";
/// The maximum size of a declared state, as JSON.
pub const MAX_BYTES: usize = super::access::MAX_BODY_BYTES;

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct AppliedChanges {
    pub changes: Vec<AppliedChange>,
}

pub(super) fn caller(by: &AdminContext) -> Caller {
    Caller::alone((*by.caller.principal).clone())
}

pub(super) async fn export(by: AdminContext) -> Result<Response, ChangeError> {
    let export = Arc::new(StateExport::begin(&by.state.operations, &caller(&by)).await?);
    let read: ReadPage = Box::new(move |window| {
        let export = export.clone();
        Box::pin(async move {
            let (state, next) = export
                .page(window)
                .await
                .map_err(ChangeError::into_response)?;
            Ok(JsonPage::new(&state, next).sections())
        })
    });
    let list = PagedList::new(by.state.clone(), by.caller.principal.clone(), "state", read);
    Ok(list.send(RequestedPage(None)).await)
}

pub async fn apply(
    by: AdminContext,
    Query(options): Query<ApplyOptions>,
    Json(state): Json<DeclaredState>,
) -> Answer<AppliedChanges> {
    if by.caller.principal.grants_until_ms().is_some() && !state.keys.is_empty() {
        let why = "a bearer token cannot declare access keys, which would outlive it; sign this request with the root key";
        return Err(ChangeError::Denied(why.to_owned()));
    }
    let changes = apply_state(
        &by.state.operations,
        &caller(&by),
        &state,
        options,
        by.state.audit.as_ref(),
    )
    .await?;
    Ok(Json(AppliedChanges { changes }))
}
