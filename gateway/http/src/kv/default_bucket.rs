//! `/_minikv/default-bucket`: tells the command line where the caller's bare keys are stored. `PUT` also creates that bucket.
//!
//! Both ports serve it, because a command may know the address of only one. It is internal to the command line, so the OpenAPI
//! document does not list it.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::get;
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
}

pub fn routes() -> Router<Arc<HttpState>> {
    Router::new()
        .route(PATH, get(find).put(create))
        .method_not_allowed_fallback(other_methods)
}

fn response(
    ops::DefaultBucket { name, exists }: ops::DefaultBucket,
) -> Result<Response, KvErrorResponse> {
    json(&DefaultBucket { name, exists })
}

async fn find(State(state): State<Arc<HttpState>>, request: Request) -> Response {
    answered(state, request, "GetDefaultBucket", |call| async move {
        response(kv::default_bucket(call.ops(), &call.asker.caller).await?)
    })
    .await
}

async fn create(State(state): State<Arc<HttpState>>, request: Request) -> Response {
    answered(state, request, "CreateBucket", |call| async move {
        let bucket = kv::ensure_default_bucket(call.ops(), &call.asker.caller).await?;
        let name = KeyName {
            bucket: bucket.name.clone(),
            key: String::new(),
        };
        let mut response = response(bucket)?;
        response.extensions_mut().insert(KvCallRecord {
            caller: Some(call.asker.caller),
            ..KvCallRecord::new("CreateBucket", Some(name))
        });
        Ok(response)
    })
    .await
}
