//! Serves buckets as static websites.
//!
//! Always true:
//! * every object is read with an anonymous S3 request, so the same policies and limits apply. The
//!   client's credentials and query never reach that request;
//! * no page is served under the console's host name.
//!
//! Elsewhere: the redirect rules (`object::website`), and their XML (`website_config`).

use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::{
    ACCEPT_RANGES, ALLOW, CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE, ETAG, EXPIRES, HOST,
    LAST_MODIFIED, LOCATION,
};
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri};
use minikv_model::auth::action::Action;
use minikv_model::auth::caller::Transport;
use minikv_model::auth::canonical;
use minikv_model::auth::principal::Principal;
use minikv_model::auth::suspension::{AccessKind, Suspended};
use minikv_model::object::name::check_bucket_name;
use minikv_model::object::website::{PageUrl, Website, WebsiteRedirect};
use minikv_service::ops::{self, OpContext, OpError};
use minikv_service::tenancy::bucket::BucketRef;
use minikv_service::tenancy::rates::RequestCost;

use super::ApiName;
use super::audited::{AuditedCaller, text};
use super::error::{ErrorCode, WireError, stamp};
use super::host::Hosts;
use super::labels::REDIRECT;
use super::reply_body::ReplyBody;
use super::request_id::RequestId;
use super::service::S3Service;

/// Request headers for policies and CORS rules.
const SENDER_HEADERS: &[&str] = &[
    "referer",
    "user-agent",
    "origin",
    "access-control-request-method",
    "access-control-request-headers",
];
/// Request headers that apply to the requested page, but not to an error document.
const CONDITIONS: &[&str] = &[
    "range",
    "if-range",
    "if-match",
    "if-none-match",
    "if-modified-since",
    "if-unmodified-since",
];

type Page = Response<ReplyBody>;

pub struct WebsiteService {
    s3: S3Service,
    ctx: OpContext,
    hosts: Hosts,
    console_host: Option<String>,
}

fn normalize(host: &str) -> String {
    host.trim_end_matches('.').to_ascii_lowercase()
}

impl WebsiteService {
    pub fn new(
        s3: S3Service,
        ctx: OpContext,
        hosts: Hosts,
        console_url: Option<&str>,
    ) -> WebsiteService {
        let console_host =
            console_url.and_then(|url| Some(normalize(url.parse::<Uri>().ok()?.host()?)));
        WebsiteService {
            s3,
            ctx,
            hosts,
            console_host,
        }
    }

    pub fn handle<'a>(&'a self, request: &'a Parts) -> BoxFuture<'a, Page> {
        Box::pin(async move {
            let mut page = self.route(request).await.unwrap_or_else(|error| {
                error_page(error.render(RequestId::of_request(), "", false))
            });
            let operation = match request.method {
                Method::HEAD => "HeadObject",
                Method::OPTIONS => "Preflight",
                _ => "GetObject",
            };
            page.extensions_mut().insert(ApiName(operation));
            page
        })
    }

    /// `BUCKET.DOMAIN` for one of the server's domains. Otherwise the host name is the bucket's name.
    fn bucket_of(&self, host: &str) -> Option<String> {
        let name = normalize(host.parse::<Authority>().ok()?.host());
        if !name.contains('.') || self.console_host.as_ref() == Some(&name) {
            return None;
        }
        // This port has no path style, so `minio.localhost` is a bucket too.
        let prefix = self.hosts.split(&name).map(|(prefix, _)| prefix);
        Some(prefix.unwrap_or(name)).filter(|bucket| check_bucket_name(bucket).is_ok())
    }

    async fn route(&self, request: &Parts) -> Result<Page, WireError> {
        if !matches!(request.method, Method::GET | Method::HEAD | Method::OPTIONS) {
            return Err(WireError::method_not_allowed().header(ALLOW, "GET, HEAD, OPTIONS"));
        }
        let host = text(request.headers.get(HOST));
        let owner =
            ops::public_owner(&self.ctx, Principal::nobody(), || self.bucket_of(host)).await;
        let rates = self.ctx.rates();
        rates
            .admit(request, Principal::nobody(), owner, RequestCost::OneKey)
            .await?;
        let no_website = || {
            WireError::new(
                "NoSuchWebsiteConfiguration",
                StatusCode::NOT_FOUND,
                "No website has this host name",
            )
        };
        let bucket = self.bucket_of(host).ok_or_else(no_website)?;
        let (website, suspensions) = ops::website_with_suspensions(&self.ctx, &bucket)
            .await?
            .ok_or_else(no_website)?;
        // A redirect reads no object, so nothing else would deny it.
        suspensions.check(Principal::nobody(), AccessKind::Read)?;
        let path = canonical::decode(request.uri.path(), false).map_err(invalid_uri)?;
        let (is_tls, _) = Transport::of(&request.extensions, self.hosts.scheme() == "https");
        let url = PageUrl {
            scheme: if is_tls { "https" } else { "http" },
            host,
            key: path.strip_prefix('/').unwrap_or(&path),
            query: request.uri.query(),
        };
        let site = SiteRequest {
            service: self,
            request,
            bucket,
            website,
        };
        site.respond(url).await
    }
}

struct SiteRequest<'a> {
    service: &'a WebsiteService,
    request: &'a Parts,
    bucket: String,
    website: Website,
}

impl SiteRequest<'_> {
    async fn respond(&self, url: PageUrl<'_>) -> Result<Page, WireError> {
        let (method, key) = (&self.request.method, self.website.document(url.key));
        if method == Method::OPTIONS {
            return self.read(method, &key, &[]).await;
        }
        if let Some(to) = self.website.redirect(url, None) {
            return redirect(&to, Page::new(ReplyBody::empty()));
        }
        let mut page = self.read(method, &key, CONDITIONS).await?;
        if let Some(location) = page.headers().get(REDIRECT) {
            return redirect(
                &WebsiteRedirect {
                    status: 301,
                    location: String::from_utf8_lossy(location.as_bytes()).into_owned(),
                },
                page,
            );
        }
        if page.status().as_u16() < 400 {
            return Ok(page);
        }
        self.report_missing_key(&mut page, &key).await?;
        let is_unavailable = matches!(page.status(), StatusCode::FORBIDDEN | StatusCode::NOT_FOUND);
        if is_unavailable && key == url.key {
            let index = self
                .read(
                    &Method::HEAD,
                    &self.website.document(&format!("{key}/")),
                    &[],
                )
                .await?;
            if index.status().is_success() {
                return redirect(&url.to_folder(), index);
            }
            if index.status().is_server_error() {
                return Ok(error_page(index));
            }
        }
        if let Some(to) = self.website.redirect(url, Some(page.status().as_u16())) {
            return redirect(&to, page);
        }
        if is_unavailable && let Some(error_key) = &self.website.error_document {
            let (document, body) = self.read(method, error_key, &[]).await?.into_parts();
            if document.status == StatusCode::OK {
                *page.headers_mut() = document.headers;
                // These describe the error document, not the requested page.
                for name in [ETAG, LAST_MODIFIED, ACCEPT_RANGES, CACHE_CONTROL, EXPIRES] {
                    page.headers_mut().remove(name);
                }
                return Ok(page.map(|_| body));
            }
        }
        Ok(error_page(page))
    }

    fn read<'a>(
        &'a self,
        method: &'a Method,
        key: &'a str,
        conditions: &'static [&'static str],
    ) -> BoxFuture<'a, Result<Page, WireError>> {
        Box::pin(async move {
            let mut read = Request::builder()
                .method(method)
                .uri(format!("/{}", canonical::encode(key, true)))
                .header(HOST, format!("{}.s3.localhost", self.bucket))
                .body(ReplyBody::empty())
                .map_err(invalid_uri)?;
            read.extensions_mut().clone_from(&self.request.extensions);
            for name in SENDER_HEADERS.iter().chain(conditions) {
                for value in self.request.headers.get_all(*name) {
                    read.headers_mut().append(*name, value.clone());
                }
            }
            let mut page = self.service.s3.handle(read).await;
            if let Some(who) = page.extensions_mut().get_mut::<AuditedCaller>() {
                who.set_object(&self.bucket, key);
            }
            Ok(page)
        })
    }

    /// S3 denies a read of a missing key to a caller that may not list the bucket. A website reports
    /// 404 instead, if an object with that key would be public.
    async fn report_missing_key(&self, page: &mut Page, key: &str) -> Result<(), OpError> {
        let denied = page
            .extensions()
            .get::<AuditedCaller>()
            .filter(|_| page.status() == StatusCode::FORBIDDEN);
        let Some(caller) = denied.map(|who| who.caller.again()) else {
            return Ok(());
        };
        match ops::check(
            &self.service.ctx,
            &caller,
            Action::GetObject,
            &BucketRef::named(&self.bucket),
            Some(key),
        )
        .await
        {
            Err(OpError::Denied) => return Ok(()),
            checked => checked?,
        }
        *page.status_mut() = StatusCode::NOT_FOUND;
        page.extensions_mut().insert(ErrorCode("NoSuchKey"));
        Ok(())
    }
}

fn invalid_uri<E>(_: E) -> WireError {
    WireError::bad("InvalidURI", "Couldn't parse the specified URI.")
}

/// Keeps the CORS headers of the response that it replaces, and what the logs need.
fn redirect(to: &WebsiteRedirect, replaced: Page) -> Result<Page, WireError> {
    let (mut replaced, _) = replaced.into_parts();
    let mut page = Response::builder()
        .status(to.status as u16)
        .header(LOCATION, to.location.as_bytes())
        .body(ReplyBody::empty())
        .map_err(invalid_uri)?;
    for (name, value) in &replaced.headers {
        if name.as_str().starts_with("access-control-") || name == "vary" {
            page.headers_mut().append(name, value.clone());
        }
    }
    stamp(page.headers_mut(), RequestId::of_request());
    replaced.extensions.remove::<ErrorCode>();
    *page.extensions_mut() = replaced.extensions;
    Ok(page)
}

/// Replaces an XML error with HTML, which contains nothing from the request.
fn error_page(mut error: Page) -> Page {
    let status = error.status();
    let code = error
        .extensions()
        .get::<ErrorCode>()
        .map_or("", |code| code.0);
    let id = text(error.headers().get("x-amz-request-id"));
    let reason = if code == Suspended::CODE {
        "<p>The account that owns this website is suspended."
    } else {
        ""
    };
    let html = format!(
        "<!doctype html>\n<html lang=\"en\"><title>{status}</title><h1>{status}</h1>{reason}<p>Code: {code}<p>Request ID: {id}</html>\n"
    );
    error.headers_mut().insert(
        CONTENT_TYPE,
        HeaderValue::from_static("text/html; charset=utf-8"),
    );
    error
        .headers_mut()
        .insert(CONTENT_LENGTH, html.len().into());
    error.map(|_| Bytes::from(html).into())
}
