//! The S3 port as a service. Every request gets a response.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::{ALLOW, CONTENT_TYPE, EXPECT, HOST};
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri};
use minikv_model::auth::canonical;
use minikv_model::object::name::{KV_BUCKET, check_bucket_name, is_tenant_bucket};
use minikv_model::object::origin::Address;
use minikv_service::ops::{OpContext, OpError, drain_body};
use minikv_service::tenancy::request_memory;
use s3s::config::{S3Config, StaticConfigProvider};
use s3s::service::S3ServiceBuilder;
use s3s::validation::{AwsNameValidation, NameValidation};

use super::ApiName;
use super::access::{NoKeys, Routes};
use super::audited::{AuditedCaller, text};
use super::control;
use super::cors;
use super::encryption;
use super::error::{WireError, from_s3s, name_region, stamp};
use super::fast_path::Direct;
use super::front::{self, Admitted};
use super::host::Hosts;
use super::import;
use super::listen;
use super::long_copy::{self, LateOutcome};
use super::metering;
use super::minio;
use super::minio_admin;
use super::post_object;
use super::reply_body::ReplyBody;
use super::request_body::{Leftover, StdError, client_body};
use super::request_id::RequestId;
use super::request_xml;
use super::route::{self, ResourceLevel};
use super::sts;
use super::wire::Wire;

/// The message that s3s returns if it finds no operation.
const NO_OPERATION: &str = "Unknown operation";

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct S3Options {
    /// Domains for virtual-host style, besides `localhost`.
    pub domains: Vec<String>,
    /// Whether the port uses TLS. URLs in responses depend on it.
    pub https: bool,
    /// Whether SSE-C is allowed: with TLS, and in tests.
    pub customer_keys: bool,
    /// Whether Signature Version 2 is allowed.
    pub signature_v2: bool,
    /// Origins that may use buckets that have no CORS rules.
    pub cors_origins: Vec<String>,
    /// The address of this server's console, if it has one.
    pub console: Option<Address>,
}

impl Default for S3Options {
    fn default() -> S3Options {
        S3Options {
            domains: Vec::new(),
            https: false,
            customer_keys: false,
            signature_v2: true,
            cors_origins: Vec::new(),
            console: None,
        }
    }
}

/// AWS's rules for bucket names, `KV_BUCKET`, and `TENANT:BUCKET`, which `access` allows only to root.
struct Names;

impl NameValidation for Names {
    fn validate_bucket_name(&self, name: &str) -> bool {
        name == KV_BUCKET
            || AwsNameValidation::new().validate_bucket_name(name)
            || is_tenant_bucket(name)
    }
}

/// The S3 port. Cheap to clone.
#[derive(Clone)]
pub struct S3Service {
    inner: Arc<Inner>,
}

struct Inner {
    ctx: OpContext,
    hosts: Hosts,
    customer_keys: bool,
    signature_v2: bool,
    cors_rules: cors::ServerRules,
    s3s: s3s::service::S3Service,
}

impl S3Service {
    pub fn new(ctx: OpContext, options: &S3Options) -> S3Service {
        let hosts = Hosts::new(&options.domains, options.https);
        let mut builder = S3ServiceBuilder::new(Wire::new(ctx.clone()));
        builder.set_host(hosts.clone());
        builder.set_auth(NoKeys);
        builder.set_access(Routes { ctx: ctx.clone() });
        builder.set_validation(Names);
        let mut config = S3Config::default();
        // `front` has already buffered the body and enforced its own, lower limits.
        config.xml_max_body_size = 4 << 20;
        config.put_object_max_size = None;
        config.normalize_content_length = false;
        // The console uses `x-id` as a counter, and `route` must see the same operation as s3s.
        config.operation_id_routing = false;
        builder.set_config(Arc::new(StaticConfigProvider::new(Arc::new(config))));
        S3Service {
            inner: Arc::new(Inner {
                ctx,
                hosts,
                customer_keys: options.customer_keys,
                signature_v2: options.signature_v2,
                cors_rules: cors::ServerRules {
                    rules: cors::rules_of_server(&options.cors_origins),
                    console: options.console.clone(),
                },
                s3s: builder.build(),
            }),
        }
    }

    pub async fn handle<B>(&self, request: Request<B>) -> Response<ReplyBody>
    where
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<StdError>,
    {
        let (parts, body) = request.into_parts();
        self.respond(parts, Leftover::holding(client_body(body)))
            .await
    }

    fn respond(
        &self,
        parts: http::request::Parts,
        leftover: Leftover,
    ) -> BoxFuture<'_, Response<ReplyBody>> {
        Box::pin(async move {
            let id = RequestId::of_request();
            let asked = ErrorContext::of(&parts, id);
            let waits = parts.headers.contains_key(EXPECT);

            let Inner {
                ctx,
                hosts,
                cors_rules,
                ..
            } = &*self.inner;
            let now = ctx.now();
            let page = cors::PageRequest::of(&parts);
            // Rare paths are boxed. Otherwise they would enlarge every request's future, which is moved
            // once per request.
            let (mut response, operation) = if parts.method == Method::OPTIONS {
                let answer = Box::pin(cors::preflight(ctx, cors_rules, hosts, &parts, id)).await;
                let answer = answer.unwrap_or_else(|error| asked.refuse(hosts, error));
                (answer, "Preflight")
            } else if post_object::is_form_upload(&parts) {
                let answer = Box::pin(self.post_form(parts, &leftover, &asked, now)).await;
                (answer, "PostObject")
            } else if let Some(call) = minio_admin::call(&parts, hosts) {
                let answer = Box::pin(minio_admin::answer(&parts, call, &leftover, ctx, id)).await;
                (answer, "Unknown")
            } else if listen::listens(&parts) {
                let v2 = self.inner.signature_v2;
                let answer =
                    Box::pin(listen::answer(parts, &leftover, ctx, hosts, v2, now, id)).await;
                let answer = answer.unwrap_or_else(|error| asked.refuse(hosts, error));
                (answer, "ListenBucketNotification")
            } else if let Some(refusal) = minio::refuse(&parts, id) {
                (refusal, "Unknown")
            } else if sts::is_sts(&parts, hosts) {
                Box::pin(sts::answer(&parts, &leftover, ctx, now, id)).await
            } else if control::is_control(&parts) {
                let v2 = self.inner.signature_v2;
                Box::pin(control::answer(parts, &leftover, ctx, hosts, v2, now, id)).await
            } else {
                let v2 = self.inner.signature_v2;
                match front::admit(parts, &leftover, ctx, hosts, v2, now).await {
                    Ok(admitted) if admitted.is_copy() => self.copy(admitted, asked.clone()).await,
                    Ok(admitted) => self.dispatch(admitted, &asked).await,
                    Err(error) => (asked.refuse(hosts, error), "Unknown"),
                }
            };
            name_region(&mut response, ctx.region());
            if let Some(page) = page.filter(|_| operation != "Preflight") {
                Box::pin(cors::add_headers(
                    ctx,
                    cors_rules,
                    hosts,
                    &page,
                    response.headers_mut(),
                ))
                .await;
            }
            if response.status().as_u16() >= 400
                && let Some((body, started)) = leftover.take()
            {
                Box::pin(drain_body(body, waits, started)).await;
            }
            response.extensions_mut().insert(ApiName(operation));
            response
        })
    }

    async fn post_form(
        &self,
        parts: http::request::Parts,
        leftover: &Leftover,
        asked: &ErrorContext,
        now: u64,
    ) -> Response<ReplyBody> {
        let Inner {
            ctx,
            hosts,
            cors_rules,
            ..
        } = &*self.inner;
        let v2 = self.inner.signature_v2;
        match post_object::admit(parts, leftover, ctx, hosts, cors_rules, v2, now).await {
            Ok((admitted, reply)) => {
                let (mut response, _) = self.dispatch(admitted, asked).await;
                if let Some(who) = response.extensions_mut().get_mut::<AuditedCaller>() {
                    reply.name(who);
                }
                reply.render(response, hosts.scheme())
            }
            Err(error) => asked.refuse(hosts, error),
        }
    }

    /// Like `dispatch`, but the response may begin before its outcome is known.
    fn copy(
        &self,
        admitted: Admitted,
        asked: ErrorContext,
    ) -> BoxFuture<'_, (Response<ReplyBody>, &'static str)> {
        let (service, call, id) = (self.clone(), admitted.call.clone(), asked.id);
        let (uri, slot) = (
            admitted.request.uri().clone(),
            request_memory::current_slot(),
        );
        let copy = Box::pin(async move {
            let copying = service.dispatch(admitted, &asked);
            let (mut response, operation) = match &slot {
                Some(slot) => request_memory::charged_to(slot, copying).await,
                None => copying.await,
            };
            response.extensions_mut().insert(ApiName(operation));
            response
        });
        Box::pin(async move {
            let mut response = long_copy::respond(copy, id, || call.operation()).await;
            if let Some(outcome) = response.extensions_mut().get_mut::<LateOutcome>() {
                outcome.describe(
                    ApiName(call.operation()),
                    AuditedCaller::new(&call.caller, uri, Vec::new()),
                );
            }
            (response, call.operation())
        })
    }

    async fn dispatch(
        &self,
        admitted: Admitted,
        asked: &ErrorContext,
    ) -> (Response<ReplyBody>, &'static str) {
        let Admitted { call, request } = admitted;
        let hosts = &self.inner.hosts;
        if !self.inner.customer_keys && encryption::brings_key(&call.headers) {
            return (
                asked.refuse(hosts, encryption::insecure()),
                call.operation(),
            );
        }
        let uri = request.uri().clone();
        let result = match Direct::of(&request, &call, hosts) {
            Some(direct) => Ok(direct.answer(&self.inner.ctx, &call).await),
            None => Box::pin(self.inner.s3s.call(request)).await,
        };
        let mut outcome = call.take_outcome();
        let mut who = AuditedCaller::new(&call.caller, uri, std::mem::take(&mut outcome.deleted));
        who.preserves_history = import::preserved(&call).is_some();
        let id = asked.id;
        let refused = |error: WireError| {
            let error = if error == WireError::malformed_xml() {
                request_xml::refused_call(&call)
            } else {
                error.naming_suspension(&call.caller)
            };
            // Logging every SlowDown would add to the overload.
            let is_expected = error.status == StatusCode::NOT_IMPLEMENTED
                || ["SlowDown", "NotMoved"].contains(&error.code);
            if error.status.is_server_error() && !is_expected {
                tracing::error!(%id, operation = call.operation(), code = error.code, error.message, "request failed");
            }
            asked.refuse(hosts, error)
        };
        let mut response = match (outcome.error, result) {
            (Some(error), _) => refused(error),
            (None, Err(error)) => {
                let message = "We encountered an internal error. Please try again.";
                let error: Box<dyn std::error::Error + Send + Sync> = error.into();
                tracing::error!(%id, %error, "cannot serialize the response");
                refused(WireError::new(
                    "InternalError",
                    StatusCode::INTERNAL_SERVER_ERROR,
                    message,
                ))
            }
            (None, Ok(response)) if response.status().as_u16() >= 400 => {
                let body = response.body().bytes().unwrap_or_default();
                let said = from_s3s(response.status(), &body);
                refused(match said.code {
                    _ if said.message == NO_OPERATION => asked.nothing(hosts),
                    // The response to a HEAD has no message.
                    _ if body.is_empty() && response.status() == StatusCode::NOT_IMPLEMENTED => {
                        asked.nothing(hosts)
                    }
                    "InvalidBucketName" => asked.bucket_error(hosts).unwrap_or(said),
                    _ => said,
                })
            }
            (None, Ok(response)) => {
                let (mut parts, body) = response.into_parts();
                stamp(&mut parts.headers, id);
                parts.status = outcome.status.unwrap_or(parts.status);
                if outcome.is_xml {
                    let xml = HeaderValue::from_static("application/xml");
                    parts.headers.insert(CONTENT_TYPE, xml);
                }
                Response::from_parts(parts, outcome.body.unwrap_or_else(|| ReplyBody::wire(body)))
            }
        };
        metering::count(&self.inner.ctx, &call, &who, &mut response);
        response.extensions_mut().insert(who);
        (response, call.operation())
    }
}

/// The request details that an error response needs.
#[derive(Clone)]
struct ErrorContext {
    id: RequestId,
    method: Method,
    uri: Uri,
    host: Option<HeaderValue>,
}

impl ErrorContext {
    fn of(parts: &http::request::Parts, id: RequestId) -> ErrorContext {
        ErrorContext {
            id,
            method: parts.method.clone(),
            uri: parts.uri.clone(),
            host: parts.headers.get(HOST).cloned(),
        }
    }

    fn level(&self, hosts: &Hosts) -> ResourceLevel {
        let path = canonical::decode(self.uri.path(), false).unwrap_or_default();
        front::level(hosts, self.host.as_ref(), &path)
    }

    fn query(&self) -> Vec<(String, String)> {
        canonical::query_pairs(self.uri.query().unwrap_or("")).unwrap_or_default()
    }

    /// Reports which rule the bucket name violates. s3s reports only that it is invalid.
    fn bucket_error(&self, hosts: &Hosts) -> Option<WireError> {
        let host = self.host.as_ref().and_then(|host| host.to_str().ok());
        let path = canonical::decode(self.uri.path(), false).ok()?;
        let name = hosts.bucket(host.unwrap_or("")).or_else(|| {
            let name = path.strip_prefix('/')?.split('/').next()?;
            Some(name.to_owned())
        })?;
        let error = check_bucket_name(&name).err()?;
        Some(OpError::from(error).into())
    }

    /// The error for a request without an operation.
    fn nothing(&self, hosts: &Hosts) -> WireError {
        route::no_operation(self.method.as_str(), self.level(hosts), &self.query())
    }

    fn refuse(&self, hosts: &Hosts, mut error: WireError) -> Response<ReplyBody> {
        if matches!(error.code, "NoSuchBucket" | "InvalidBucketName")
            && hosts.is_local_bucket(text(self.host.as_ref()))
        {
            error.message.push_str(
                " (the host name selects the bucket; if it is this server's name, add it to the setting domains)",
            );
        }
        let says_methods = error.headers.iter().any(|(name, _)| name == ALLOW);
        let error = if error.status == StatusCode::METHOD_NOT_ALLOWED && !says_methods {
            route::with_methods(
                error,
                self.method.as_str(),
                self.level(hosts),
                &self.query(),
            )
        } else {
            error
        };
        error.render(self.id, self.uri.path(), self.method != Method::HEAD)
    }
}

impl<B> tower::Service<Request<B>> for S3Service
where
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<StdError>,
{
    type Response = Response<ReplyBody>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<ReplyBody>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let service = self.clone();
        Box::pin(async move { Ok(service.handle(request).await) })
    }
}

impl<B> hyper::service::Service<Request<B>> for S3Service
where
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<StdError>,
{
    type Response = Response<ReplyBody>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<ReplyBody>, Infallible>>;

    fn call(&self, request: Request<B>) -> Self::Future {
        let service = self.clone();
        Box::pin(async move { Ok(service.handle(request).await) })
    }
}
