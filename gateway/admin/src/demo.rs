//! The demo: `curl -X PUT localhost:8080/s3/mybucket/hello -d "hi"`, without a key and without
//! creating the bucket first.
//!
//! Requests go through `ops` like S3 requests, under a dedicated tenant. Only the wire format is
//! simpler.
//!
//! Always true:
//! * the demo reaches only the buckets of its own tenant;
//! * it exists only when every port listens on loopback (`config::check`), and serves neither proxies
//!   nor web pages, which could reach it through a visitor's browser.

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Version, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, TryStreamExt, stream};
use minikv_http::peer::{Peer, is_from_another_page, is_local};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::canonical::decode;
use minikv_model::auth::permit::Action;
use minikv_model::auth::principal::Principal;
use minikv_model::object::acl;
use minikv_model::object::checksum::Claims;
use minikv_model::object::dates;
use minikv_model::object::encryption::RequestedEncryption;
use minikv_model::object::labels::Labels;
use minikv_model::object::metadata::UserMetadata;
use minikv_model::object::record::ContentHeaders;
use minikv_model::object::tags::Tags;
use minikv_service::ops::{
    self, CreateBucketCall, DeleteObject, GetObject, ListObjects, ObjectHead, OpContext, OpError,
    PutObject,
};
use minikv_service::store::payload::{Payload, PayloadError};
use minikv_service::store::{Conditions, ContentBytes, Lock};
use minikv_service::tenancy::bucket::BucketRef;

use super::body::Upload;
use super::refusal;

/// The type that `curl -d` sends by default.
const FORM: &str = "application/x-www-form-urlencoded";

const HELP: &str = "\
minikv demo; try
  curl -X PUT HOST/s3/mybucket/hello -d hi
  curl HOST/s3/mybucket/hello
  curl HOST/s3/mybucket/
  curl -X DELETE HOST/s3/mybucket/hello
";

#[derive(Clone)]
pub struct Demo {
    ops: OpContext,
    who: Caller,
}

impl Demo {
    /// All requests run as `who`, regardless of the sender.
    pub fn new(ops: OpContext, who: Principal) -> Demo {
        let who = Caller::alone(who);
        Demo { ops, who }
    }
}

pub(crate) async fn from_this_machine(request: Request, next: Next) -> Response {
    let (peer, headers) = (request.extensions().get::<Peer>(), request.headers());
    // By default, nginx adds no header and rewrites Host, but it uses HTTP/1.0.
    let is_direct =
        request.version() != Version::HTTP_10 && peer.is_some_and(|peer| is_local(peer.0, headers));
    if is_direct && !is_from_another_page(headers) {
        next.run(request).await
    } else {
        refusal(
            StatusCode::FORBIDDEN,
            "AccessDenied",
            "the demo only accepts HTTP/1.1 requests to localhost from this machine, not from a proxy or a web page",
        )
    }
}

pub async fn answer(State(demo): State<Demo>, request: Request) -> Response {
    let path = request.uri().path().trim_start_matches('/').to_owned();
    let (bucket, key) = path.split_once('/').unwrap_or((&path, ""));
    let (Ok(bucket), Ok(key)) = (decode(bucket, false), decode(key, false)) else {
        return refusal(
            StatusCode::BAD_REQUEST,
            "InvalidURI",
            "the path is not UTF-8",
        );
    };
    let method = request.method().clone();
    let answered = match (&method, bucket.is_empty(), key.is_empty()) {
        (&Method::GET | &Method::HEAD, true, _) => Ok(HELP.into_response()),
        (&Method::GET | &Method::HEAD, false, true) => demo.list(bucket).await,
        (&Method::HEAD, false, false) => demo.head(bucket, key).await,
        (&Method::GET, false, false) => demo.get(bucket, key).await,
        (&Method::PUT | &Method::POST, false, false) => demo.put(bucket, key, request).await,
        (&Method::DELETE, false, false) => demo.delete(bucket, key).await,
        _ => return refusal(StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed", HELP),
    };
    answered.unwrap_or_else(refused)
}

impl Demo {
    async fn put(
        &self,
        bucket: String,
        key: String,
        request: Request,
    ) -> Result<Response, OpError> {
        self.make_bucket(&bucket).await?;
        let headers = request.headers();
        let given = |name: header::HeaderName| Some(headers.get(name)?.to_str().ok()?.to_owned());
        let content_type = given(header::CONTENT_TYPE).filter(|kind| kind != FORM);
        let len = given(header::CONTENT_LENGTH).and_then(|text| text.parse().ok());
        let body = Upload::of(request.into_body()).source();
        let stored = PutObject {
            bucket: BucketRef::named(&bucket),
            key: key.clone(),
            headers: ContentHeaders {
                content_type,
                ..ContentHeaders::default()
            },
            metadata: UserMetadata::default(),
            labels: Labels::default(),
            tags: Tags::default(),
            acl: acl::RequestedAcl::Nothing,
            lock: Lock::default(),
            encryption: RequestedEncryption::Nothing,
            conditions: Conditions::default(),
            ttl: None,
            payload: Payload::new(body, len, Claims::default()),
        };
        let stored = ops::put_object(&self.ops, &self.who, stored, None).await?;
        let words = format!("stored {bucket}/{key}, {} bytes\n", stored.size);
        Ok(([(header::ETAG, format!("\"{}\"", stored.etag))], words).into_response())
    }

    /// Creates the bucket if it does not exist.
    async fn make_bucket(&self, bucket: &str) -> Result<(), OpError> {
        match ops::head_bucket(
            &self.ops,
            &self.who,
            Action::PutObject,
            &BucketRef::named(bucket),
        )
        .await
        {
            Err(OpError::NoSuchBucket { .. }) => {}
            found => return found.map(|_| ()),
        }
        let create = CreateBucketCall {
            name: bucket.to_owned(),
            ..CreateBucketCall::default()
        };
        match ops::create_bucket(&self.ops, &self.who, create).await {
            // Another request may have created it.
            Ok(_) | Err(OpError::BucketOwned { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn get(&self, bucket: String, key: String) -> Result<Response, OpError> {
        let get = GetObject {
            bucket: BucketRef::named(bucket),
            key,
            ..GetObject::default()
        };
        let reply = ops::get_object(&self.ops, &self.who, get).await?;
        let body = match reply.content {
            ContentBytes::Bytes(bytes) => Body::from(bytes),
            ContentBytes::Stream { first, rest, .. } => {
                let first = stream::once(async { Ok(first) });
                // An error resets the connection, so that a short body does not look complete.
                Body::from_stream(
                    first.chain(rest.map_err(|error| Box::new(error) as axum::BoxError)),
                )
            }
        };
        Ok((headers_of(&reply.head), body).into_response())
    }

    async fn head(&self, bucket: String, key: String) -> Result<Response, OpError> {
        let head = GetObject {
            bucket: BucketRef::named(bucket),
            key,
            ..GetObject::default()
        };
        let head = ops::head_object(&self.ops, &self.who, head).await?;
        Ok((headers_of(&head), Body::empty()).into_response())
    }

    async fn delete(&self, bucket: String, key: String) -> Result<Response, OpError> {
        let delete = DeleteObject {
            bucket: BucketRef::named(bucket),
            key,
            ..DeleteObject::default()
        };
        ops::delete_object(&self.ops, &self.who, delete, None).await?;
        Ok(StatusCode::NO_CONTENT.into_response())
    }

    /// Lists the first thousand keys.
    async fn list(&self, bucket: String) -> Result<Response, OpError> {
        let list = ListObjects {
            bucket: BucketRef::named(bucket),
            ..ListObjects::default()
        };
        let page = ops::list_objects(&self.ops, &self.who, list).await?;
        let mut text: String = page
            .objects
            .iter()
            .map(|line| {
                let key = String::from_utf8_lossy(&line.key);
                format!("{:>12}  {key}\n", line.size)
            })
            .collect();
        if page.truncated {
            text.push_str("… and more\n");
        }
        Ok(text.into_response())
    }
}

fn headers_of(head: &ObjectHead) -> HeaderMap {
    let kind = head
        .record
        .headers
        .content_type
        .as_deref()
        .unwrap_or("application/octet-stream");
    let fields = [
        (header::CONTENT_TYPE, kind.to_owned()),
        (header::CONTENT_LENGTH, head.plan.len().to_string()),
        (header::ETAG, format!("\"{}\"", head.etag)),
        (
            header::LAST_MODIFIED,
            dates::http_date(head.modified_ms / 1000),
        ),
        // Stored pages must not run with the privileges of this origin, which has an admin API.
        (header::CONTENT_SECURITY_POLICY, "sandbox".to_owned()),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff".to_owned()),
    ];
    fields
        .into_iter()
        .filter_map(|(name, value)| Some((name, HeaderValue::from_bytes(value.as_bytes()).ok()?)))
        .collect()
}

fn refused(error: OpError) -> Response {
    let (status, code) = match &error {
        OpError::NoSuchBucket { .. } => (StatusCode::NOT_FOUND, "NoSuchBucket"),
        OpError::NoSuchKey { .. } => (StatusCode::NOT_FOUND, "NoSuchKey"),
        OpError::Denied | OpError::BucketTaken { .. } => (StatusCode::FORBIDDEN, "AccessDenied"),
        OpError::Payload(PayloadError::TimedOut) => (StatusCode::BAD_REQUEST, "RequestTimeout"),
        OpError::NoRoom(_) => (StatusCode::INSUFFICIENT_STORAGE, "InsufficientStorage"),
        OpError::Unavailable(_) | OpError::Unknown(_) => {
            (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable")
        }
        OpError::Damaged { .. } => (StatusCode::INTERNAL_SERVER_ERROR, "InternalError"),
        _ => (StatusCode::BAD_REQUEST, "InvalidRequest"),
    };
    refusal(status, code, &error.to_string())
}
