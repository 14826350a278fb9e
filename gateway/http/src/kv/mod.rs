//! `/kv/v1/`: the key-value API over HTTP.
//!
//! ```text
//!   GET, HEAD, PUT, DELETE /kv/v1/BUCKET/KEY      one key; its revision is the ETag
//!   PATCH /kv/v1/BUCKET/KEY?ttl=                  renews its time to live
//!   GET /kv/v1/BUCKET?prefix=                     keys in sorted order
//!   GET /kv/v1/BUCKET?watch=                      a stream of changes (`watch`)
//!   POST /kv/v1/_get                              several keys
//!   POST /kv/v1/_txn, /kv/v1/_batch               writes of several keys (`transact`)
//! ```
//! Each handler has the same steps: authenticate (`caller`), parse (`request`), execute
//! (`minikv_service::kv`), respond (`response`).
//!
//! Always true:
//! * an unknown parameter or header that could change the operation is rejected;
//! * values are streamed; JSON documents are limited to 1 MiB, or 16 MiB if they contain values.
//!
//! Elsewhere: admission, metrics and the audit trail (`minikv_listener::kv_port`).

pub mod anonymous_port;
pub mod call_record;
mod caller;
pub mod default_bucket;
pub mod handlers;
mod page;
mod request;
mod response;
pub mod schema_rules;
pub mod transact;
pub mod watch;

use axum::extract::{Request, State};
use axum::http::header::{ETAG, EXPECT};
use axum::http::{Method, StatusCode};
use axum::response::Response;
use call_record::{KvCallRecord, KvKeyRecord};
pub(crate) use caller::admit;
use caller::refuse_other_origins;
pub use caller::{KvCaller, ask};
use minikv_model::object::etag::quoted;
use minikv_service::kv::{self, KeyName, KvCallError, Revision};
use minikv_service::ops::OpContext;
use minikv_service::store::payload::Payload;
use request::KvRequest;
pub use request::most_for;
pub use response::{Item, KvErrorResponse};
use response::{found, head_of, json};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::body::Upload;
use crate::state::HttpState;

/// An API call whose caller has been identified.
pub struct KvHttpCall {
    state: HttpState,
    pub asker: KvCaller,
    pub asked: KvRequest,
    pub upload: Upload,
}

impl KvHttpCall {
    pub fn ops(&self) -> &OpContext {
        &self.state.operations
    }
}

/// Serves a request. `api` is the S3 operation name, for the audit trail and metrics.
pub async fn answered<F>(
    state: HttpState,
    request: Request,
    api: &'static str,
    work: impl FnOnce(KvHttpCall) -> F,
) -> Response
where
    F: Future<Output = Result<Response, KvErrorResponse>>,
{
    let (parts, body) = request.into_parts();
    let upload = Upload::of(body);
    let waits = parts.headers.contains_key(EXPECT);
    // `_get` and similar names are not buckets.
    let name = request::name(&parts).ok();
    let mut call_record = KvCallRecord::new(api, name.filter(|name| !name.bucket.starts_with('_')));
    let worked = match admit(&state, &parts, Some(&upload), api).await {
        Err(refusal) => Err(refusal),
        Ok(asker) => {
            call_record.caller = Some(asker.caller.clone());
            match KvRequest::of(parts) {
                Err(refused) => Err(refused.into()),
                Ok(asked) => {
                    let upload = upload.clone();
                    work(KvHttpCall {
                        state,
                        asker,
                        asked,
                        upload,
                    })
                    .await
                }
            }
        }
    };
    let mut response = worked.unwrap_or_else(|mut refusal| {
        if let Some(caller) = &call_record.caller {
            refusal = refusal.naming_suspension(caller);
        }
        call_record.error = Some(refusal.code);
        refusal.response()
    });
    if response.status().as_u16() >= 400 {
        upload.drain(waits).await;
    }
    // A multi-key handler has already attached a more detailed record.
    if response.extensions().get::<KvCallRecord>().is_none() {
        response.extensions_mut().insert(call_record);
    }
    response
}

/// The result of a write.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Written {
    /// 16 hex digits. The revision increases with every write of the key.
    pub revision: String,
}

fn written(revision: Revision) -> Result<Response, KvErrorResponse> {
    let revision = revision.to_string();
    let etag = quoted(&revision);
    let mut response = json(&Written { revision })?;
    response::set(response.headers_mut(), ETAG, &etag);
    Ok(response)
}

pub async fn put(State(state): State<HttpState>, request: Request) -> Response {
    answered(state, request, "PutObject", |call| async move {
        let asked = &call.asked;
        asked.allow_parameters(&["ttl"])?;
        let (body, claims) = (call.upload.source(), call.asker.claims.clone());
        let put = kv::Put {
            name: asked.name()?,
            headers: asked.content_headers(),
            replaces: asked.replaces()?,
            ttl: asked.ttl()?.flatten(),
            payload: Payload::new(body, asked.body_len()?, claims),
        };
        let revision = kv::put(call.ops(), &call.asker.caller, put).await?;
        written(revision)
    })
    .await
}

/// Query parameters of PUT and PATCH.
#[derive(Deserialize, JsonSchema)]
pub struct TtlParameters {
    /// Time to live: `30s`, `5m`, `12h`, `7d`, or `never`.
    #[schemars(regex(pattern = schema_rules::TTL))]
    pub ttl: Option<String>,
}

pub async fn renew(State(state): State<HttpState>, request: Request) -> Response {
    answered(state, request, "RenewObject", |call| async move {
        let asked = &call.asked;
        asked.allow_parameters(&["ttl"])?;
        let ttl = asked.ttl()?.ok_or_else(|| {
            KvCallError::invalid("a renewal must specify a duration").fix("?ttl=30s, or ?ttl=never")
        })?;
        let renew = kv::Renew {
            name: asked.name()?,
            replaces: asked.replaces()?,
            ttl,
        };
        let revision = kv::renew(call.ops(), &call.asker.caller, renew).await?;
        written(revision)
    })
    .await
}

/// GET and HEAD.
pub async fn get(State(state): State<HttpState>, request: Request) -> Response {
    let is_head = *request.method() == Method::HEAD;
    let api = if is_head { "HeadObject" } else { "GetObject" };
    answered(state, request, api, |call| async move {
        call.asked.allow_parameters(&[])?;
        let get = call.asked.get()?;
        let caller = &call.asker.caller;
        let (mut response, ttl) = if is_head {
            let (head, ttl) = kv::head(call.ops(), caller, get).await?;
            (head_of(&head), ttl)
        } else {
            let (mut value, ttl) = kv::get(call.ops(), caller, get).await?;
            value.content = call.ops().meter().count_download(caller, value.content);
            (found(value), ttl)
        };
        if let Some(ttl) = ttl {
            let ms = ttl.as_millis() as u64;
            response.headers_mut().insert(kv::headers::TTL, ms.into());
        }
        Ok(response)
    })
    .await
}

pub async fn delete(State(state): State<HttpState>, request: Request) -> Response {
    answered(state, request, "DeleteObject", |call| async move {
        call.asked.allow_parameters(&[])?;
        let delete = kv::Delete {
            name: call.asked.name()?,
            replaces: call.asked.replaces()?,
        };
        kv::delete(call.ops(), &call.asker.caller, delete).await?;
        let mut response = Response::default();
        *response.status_mut() = StatusCode::NO_CONTENT;
        Ok(response)
    })
    .await
}

/// Query parameters of `range`.
#[derive(Deserialize, JsonSchema)]
pub struct Ranged {
    /// Only keys with this prefix.
    pub prefix: Option<String>,
    /// Start of the key range (inclusive).
    pub start: Option<String>,
    /// End of the key range (exclusive).
    pub end: Option<String>,
    /// The `next` value of the previous page.
    pub next: Option<String>,
    /// 1 to 1000. Defaults to 100.
    #[schemars(range(min = 1, max = 1000))]
    pub limit: Option<u32>,
    /// Set to 1 to include values of up to 1 MiB.
    #[schemars(range(max = 1))]
    pub values: Option<u8>,
    /// Streams the changes after this position, one JSON line each. Pass a listing's `watch`, an
    /// event's `token`, or `now`. Can be combined only with `prefix` and `values`.
    pub watch: Option<String>,
}

/// Keys in sorted order.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Items {
    pub items: Vec<Item>,
    /// Pass as the `next` parameter to get the next page. Absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// Only on the first page. Pass as the `watch` parameter to stream subsequent changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub watch: Option<String>,
}

pub async fn range(State(state): State<HttpState>, request: Request) -> Response {
    let mut parameters = request.uri().query().unwrap_or_default().split('&');
    if parameters.any(|one| one.split('=').next() == Some("watch")) {
        return answered(state, request, "ListenBucketNotification", watch::watch).await;
    }
    answered(state, request, "ListObjectsV2", |call| async move {
        let asked = &call.asked;
        asked.allow_parameters(&["prefix", "start", "end", "next", "limit", "values"])?;
        let text = |name| asked.parameter(name).map(str::to_owned);
        let range = kv::Range {
            bucket: asked.bucket()?,
            prefix: text("prefix").unwrap_or_default(),
            start: text("start").unwrap_or_default(),
            end: text("end"),
            next: text("next"),
            limit: asked.number("limit")?,
            with_values: asked.flag("values")?,
        };
        let kv::Page { items, next, watch } =
            kv::range(call.ops(), &call.asker.caller, range).await?;
        let items = items.into_iter().map(Item::of).collect();
        Ok(page::respond(Items { items, next, watch }))
    })
    .await
}

/// Maximum total size of the values that `_get` returns.
const MAX_READ: u64 = 16 << 20;

/// The keys that `_get` reads.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Keys {
    /// `BUCKET/KEY`, up to 1000.
    #[schemars(length(max = 1000), inner(regex(pattern = schema_rules::KEY)))]
    pub keys: Vec<String>,
}

/// Keys in the order of the request.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct GetManyResponse {
    pub items: Vec<Item>,
}

pub async fn get_many(State(state): State<HttpState>, request: Request) -> Response {
    answered(state, request, "GetObjects", |call| async move {
        call.asked.allow_parameters(&[])?;
        let Keys { keys } = call.document().await?;
        let names = keys.iter().map(|key| KeyName::parse(key));
        let names = names.collect::<Result<Vec<_>, _>>()?;
        let read = kv::get_many(call.ops(), &call.asker.caller, names, MAX_READ).await;
        let items = match read {
            Ok(items) => items,
            Err(unread) => {
                let each = KvKeyRecord::by_reads(&unread);
                let refusal =
                    KvErrorResponse::from(unread.refused).naming_suspension(&call.asker.caller);
                let code = refusal.code;
                let mut response = refusal.response();
                response.extensions_mut().insert(KvCallRecord {
                    caller: Some(call.asker.caller.clone()),
                    error: Some(code),
                    each,
                    ..KvCallRecord::new("GetObjects", None)
                });
                return Ok(response);
            }
        };
        let items = items.into_iter().zip(keys);
        let items = items.map(|(item, key)| item.map_or_else(|| Item::absent(key), Item::of));
        // Without tokens, this has the form of `GetManyResponse`.
        let page = Items {
            items: items.collect(),
            next: None,
            watch: None,
        };
        Ok(page::respond(page))
    })
    .await
}
