//! `/_minikv/default-bucket`: tells the command line where the caller's bare keys are stored. `PUT` also creates that bucket.
//!
//! Both ports serve it, because a command may know the address of only one. It is internal to the command line, so the OpenAPI
//! document does not list it.

use axum::Router;
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::get;
use minikv_model::auth::caller::Caller;
use minikv_service::kv::{self, KeyName};
use minikv_service::ops;
use serde::{Deserialize, Serialize};

use super::call_record::KvCallRecord;
use super::response::json;
use super::{KvErrorResponse, answered};
use crate::routing::other_methods;
use crate::state::HttpState;

pub const PATH: &str = "/_minikv/default-bucket";

#[derive(Serialize, Deserialize)]
pub struct DefaultBucket {
    pub name: String,
    pub exists: bool,
    /// The caller's tenant, if it has its own bucket namespace.
    pub namespace: Option<String>,
}

pub fn routes() -> Router<HttpState> {
    Router::new()
        .route(PATH, get(find).put(create))
        .method_not_allowed_fallback(other_methods)
}

fn response(
    ops::DefaultBucket { name, exists }: ops::DefaultBucket,
    caller: &Caller,
) -> Result<Response, KvErrorResponse> {
    let namespace = caller.own_names.as_deref().map(str::to_owned);
    json(&DefaultBucket {
        name,
        exists,
        namespace,
    })
}

async fn find(State(state): State<HttpState>, request: Request) -> Response {
    answered(state, request, "GetDefaultBucket", |call| async move {
        let caller = &call.asker.caller;
        response(kv::default_bucket(call.ops(), caller).await?, caller)
    })
    .await
}

async fn create(State(state): State<HttpState>, request: Request) -> Response {
    answered(state, request, "CreateBucket", |call| async move {
        let bucket = kv::ensure_default_bucket(call.ops(), &call.asker.caller).await?;
        let name = KeyName {
            bucket: bucket.name.clone(),
            key: String::new(),
        };
        let mut response = response(bucket, &call.asker.caller)?;
        response.extensions_mut().insert(KvCallRecord {
            caller: Some(call.asker.caller),
            ..KvCallRecord::new("CreateBucket", Some(name))
        });
        Ok(response)
    })
    .await
}
