//! CORS: rule documents, preflight requests (OPTIONS), and the headers added to other responses.
//!
//! For buckets without rules and paths without a bucket, the server's own rule applies (the
//! `cors-origins` setting). This server's console is always allowed, regardless of the rules,
//! because its requests are signed for the signed-in user.
//!
//! Always true: a request without `Origin` is unaffected. A preflight request needs no signature,
//! because browsers do not send one, and reveals only what the rules allow.

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
    ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, HOST, ORIGIN, VARY,
};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use minikv_model::auth::policy::MinioAction;
use minikv_model::auth::{canonical, claim};
use minikv_model::object::cors::{self, CorsError, CorsRule};
use minikv_model::object::origin::Address;
use minikv_service::ops::{self, OpContext, OpError};
use s3s::S3Response;
use s3s::dto::{
    CORSRule, DeleteBucketCorsInput, DeleteBucketCorsOutput, GetBucketCorsInput,
    GetBucketCorsOutput, PutBucketCorsInput, PutBucketCorsOutput,
};

use super::call::S3Call;
use super::error::{WireError, stamp};
use super::headers;
use super::host::Hosts;
use super::objects::Reply;
use super::reply_body::ReplyBody;
use super::request_id::RequestId;
use super::request_xml::malformed;
use super::xml::Document;

impl From<CorsError> for WireError {
    fn from(error: CorsError) -> WireError {
        match error {
            CorsError::Malformed => WireError::malformed_xml(),
            CorsError::Id => malformed("<ID> can have at most 255 characters"),
            other => WireError::invalid(other.to_string()),
        }
    }
}

pub async fn put_bucket_cors(
    ctx: &OpContext,
    call: &S3Call,
    input: PutBucketCorsInput,
) -> Reply<PutBucketCorsOutput> {
    let rule = |rule: CORSRule| -> Result<CorsRule, WireError> {
        let age = rule.max_age_seconds.map(u32::try_from).transpose();
        Ok(CorsRule {
            id: rule.id,
            origins: rule.allowed_origins,
            methods: rule.allowed_methods,
            headers: rule.allowed_headers.unwrap_or_default(),
            exposed: rule.expose_headers.unwrap_or_default(),
            max_age_seconds: age.map_err(|_| WireError::malformed_xml())?,
        })
    };
    let rules = input.cors_configuration.cors_rules.into_iter().map(rule);
    let rules: Vec<_> = rules.collect::<Result<_, _>>()?;
    if rules.len() > cors::MAX_RULES {
        let why = format!("<CORSRule> can occur at most {} times", cors::MAX_RULES);
        return Err(malformed(&why));
    }
    cors::check(&rules)?;
    let bucket = headers::bucket(call, input.bucket);
    ops::put_bucket_cors(ctx, &call.caller, &bucket, &rules).await?;
    Ok(S3Response::new(PutBucketCorsOutput::default()))
}

pub async fn get_bucket_cors(
    ctx: &OpContext,
    call: &S3Call,
    input: GetBucketCorsInput,
) -> Reply<GetBucketCorsOutput> {
    let bucket = headers::bucket(call, input.bucket);
    let rules = ops::get_bucket_cors(ctx, &call.caller, &bucket).await?;
    if rules.is_empty() {
        let message = "The CORS configuration does not exist";
        let error = WireError::new("NoSuchCORSConfiguration", StatusCode::NOT_FOUND, message);
        return Err(error.detail("BucketName", bucket.name));
    }
    let mut document = Document::new("CORSConfiguration");
    for rule in &rules {
        document.inside("CORSRule", |inner| {
            inner.maybe("ID", rule.id.as_deref());
            for (name, list) in [
                ("AllowedOrigin", &rule.origins),
                ("AllowedMethod", &rule.methods),
                ("AllowedHeader", &rule.headers),
            ] {
                list.iter().for_each(|value| inner.element(name, value));
            }
            if let Some(age) = rule.max_age_seconds {
                inner.number("MaxAgeSeconds", age.into());
            }
            for value in &rule.exposed {
                inner.element("ExposeHeader", value);
            }
        });
    }
    call.answer_with(document);
    Ok(S3Response::new(GetBucketCorsOutput::default()))
}

pub(crate) async fn delete_bucket_cors(
    ctx: &OpContext,
    call: &S3Call,
    input: DeleteBucketCorsInput,
) -> Reply<DeleteBucketCorsOutput> {
    let bucket = headers::bucket(call, input.bucket);
    let caller = call.caller.with_minio_action(MinioAction::DeleteBucketCors);
    ops::put_bucket_cors(ctx, &caller, &bucket, &[]).await?;
    Ok(S3Response::new(DeleteBucketCorsOutput::default()))
}

fn bucket_of(hosts: &Hosts, headers: &HeaderMap, path: &str) -> Option<String> {
    let host = headers
        .get(HOST)
        .and_then(|host| host.to_str().ok())
        .unwrap_or("");
    hosts.bucket(host).or_else(|| {
        let path = canonical::decode(path, false).ok()?;
        let first = path.strip_prefix('/')?.split('/').next()?;
        Some(first.to_owned()).filter(|name| !name.is_empty())
    })
}

fn text(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    let value = headers.get(name).and_then(|value| value.to_str().ok());
    value.filter(|value| !value.is_empty())
}

/// The server's own CORS settings.
pub struct ServerRules {
    /// The rules for buckets that have none.
    pub rules: Vec<CorsRule>,
    /// `None` if the server has no console.
    pub console: Option<Address>,
}

impl ServerRules {
    /// The rule for the console, if the request comes from the console's origin.
    fn for_console(&self, headers: &HeaderMap) -> Option<CorsRule> {
        let host = text(headers, HOST)?;
        let console = self.console.as_ref()?.beside(host)?;
        let is_own = text(headers, ORIGIN) == Some(&*console);
        is_own.then(|| rules_of_server(&[console]).pop()).flatten()
    }
}

pub async fn preflight(
    ctx: &OpContext,
    server: &ServerRules,
    hosts: &Hosts,
    parts: &Parts,
    id: RequestId,
) -> Result<Response<ReplyBody>, WireError> {
    let bad = |message: &str| WireError::bad("BadRequest", message);
    let headers = &parts.headers;
    let origin = text(headers, ORIGIN)
        .ok_or_else(|| bad("Insufficient information. Origin request header needed."))?;
    let method = text(headers, ACCESS_CONTROL_REQUEST_METHOD)
        .filter(|method| ["GET", "PUT", "POST", "DELETE", "HEAD"].contains(method))
        .ok_or_else(|| bad("Invalid Access-Control-Request-Method"))?;
    let asked = text(headers, ACCESS_CONTROL_REQUEST_HEADERS).unwrap_or("");
    let asked = cors::asked_headers(asked);
    let forbidden =
        |message: &str| WireError::new("AccessForbidden", StatusCode::FORBIDDEN, message);
    let name = bucket_of(hosts, headers, parts.uri.path());
    let key = claim::lasting_key(headers, parts.uri.query().unwrap_or(""));
    let rules = match server.for_console(headers) {
        Some(rule) => vec![rule],
        None => rules_for(ctx, &server.rules, key.as_deref(), name.as_deref()).await?,
    };
    if rules.is_empty() {
        return Err(forbidden(
            "CORSResponse: CORS is not enabled for this bucket.",
        ));
    }
    let rule = cors::preflight(&rules, origin, method, &asked).ok_or_else(|| {
        forbidden(
            "CORSResponse: This CORS request is not allowed. This is usually because the evaluation of Origin, request method / Access-Control-Request-Method or Access-Control-Request-Headers are not whitelisted by the resource's CORS spec.",
        )
    })?;
    let mut response = Response::new(ReplyBody::empty());
    let out = response.headers_mut();
    stamp(out, id);
    write_headers(out, rule, origin);
    if !asked.is_empty() {
        put(out, ACCESS_CONTROL_ALLOW_HEADERS, &asked.join(", "));
    }
    Ok(response)
}

/// Checks an anonymous form upload. If the request has an `Origin`, a CORS rule must allow POST
/// from that origin.
pub(crate) async fn check_form(
    ctx: &OpContext,
    server: &ServerRules,
    headers: &HeaderMap,
    bucket: &str,
) -> Result<(), WireError> {
    if !headers.contains_key(ORIGIN) {
        return Ok(());
    }
    let rules = match rules_for(ctx, &server.rules, None, Some(bucket)).await {
        // Do not reveal to anonymous users which buckets exist.
        Err(OpError::NoSuchBucket { .. }) => Vec::new(),
        rules => rules?,
    };
    if text(headers, ORIGIN).is_some_and(|origin| cors::actual(&rules, origin, "POST").is_some()) {
        return Ok(());
    }
    let message =
        "Access Denied: an anonymous form needs a CORS rule that allows POST from its Origin";
    Err(WireError::new(
        "AccessDenied",
        StatusCode::FORBIDDEN,
        message,
    ))
}

/// The rules for a request: those of its bucket, or else the server's.
async fn rules_for(
    ctx: &OpContext,
    server: &[CorsRule],
    access_key: Option<&str>,
    bucket: Option<&str>,
) -> Result<Vec<CorsRule>, OpError> {
    let own = match bucket {
        Some(name) => match ops::cors_rules(ctx, access_key, name).await {
            // The page may be about to create the bucket.
            Err(OpError::NoSuchBucket { .. }) if !server.is_empty() => Vec::new(),
            found => found?,
        },
        None => Vec::new(),
    };
    Ok(if own.is_empty() { server.to_vec() } else { own })
}

/// The response headers exposed by the server's rule: those that S3 SDKs use, plus all others if
/// the browser supports the wildcard.
const EXPOSED: [&str; 9] = [
    "ETag",
    "Last-Modified",
    "Content-Length",
    "Content-Range",
    "Content-Disposition",
    "x-amz-request-id",
    "x-amz-id-2",
    "x-amz-version-id",
    "*",
];

/// The server's rule for these origins. Empty if there are no origins.
pub(crate) fn rules_of_server(origins: &[String]) -> Vec<CorsRule> {
    if origins.is_empty() {
        return Vec::new();
    }
    // Browsers send origins in lowercase, without a trailing slash.
    let written = |origin: &String| origin.trim_end_matches('/').to_ascii_lowercase();
    vec![CorsRule {
        origins: origins.iter().map(written).collect(),
        methods: ["GET", "PUT", "POST", "DELETE", "HEAD"]
            .map(str::to_owned)
            .to_vec(),
        headers: vec!["*".to_owned()],
        exposed: EXPOSED.map(str::to_owned).to_vec(),
        ..CorsRule::default()
    }]
}

/// Adds the CORS headers to the response if a rule allows the origin.
///
/// This looks up the bucket a second time, because a call that was rejected before its own lookup
/// also needs the headers. Without them the page could not read the error.
pub(crate) async fn add_headers(
    ctx: &OpContext,
    server: &ServerRules,
    hosts: &Hosts,
    asked: &PageRequest,
    out: &mut HeaderMap,
) {
    let name = bucket_of(hosts, &asked.headers, &asked.path);
    let rules = match server.for_console(&asked.headers) {
        Some(rule) => vec![rule],
        None => {
            let (key, name) = (asked.access_key.as_deref(), name.as_deref());
            // The request has already been handled, so a failed lookup must not turn it into an
            // error.
            let Ok(rules) = rules_for(ctx, &server.rules, key, name).await else {
                return;
            };
            rules
        }
    };
    let Some(origin) = text(&asked.headers, ORIGIN) else {
        return;
    };
    if let Some(rule) = cors::actual(&rules, origin, asked.method.as_str()) {
        write_headers(out, rule, origin);
    }
}

/// The parts of a cross-origin request that are needed once its response is ready.
pub struct PageRequest {
    method: http::Method,
    path: String,
    headers: HeaderMap,
    access_key: Option<String>,
}

impl PageRequest {
    /// Returns `None` if the request has no `Origin`.
    pub fn of(parts: &Parts) -> Option<PageRequest> {
        let origin = parts.headers.get(ORIGIN)?;
        let mut headers = HeaderMap::with_capacity(2);
        headers.insert(ORIGIN, origin.clone());
        if let Some(host) = parts.headers.get(HOST) {
            headers.insert(HOST, host.clone());
        }
        Some(PageRequest {
            access_key: claim::lasting_key(&parts.headers, parts.uri.query().unwrap_or("")),
            method: parts.method.clone(),
            path: parts.uri.path().to_owned(),
            headers,
        })
    }
}

fn write_headers(out: &mut HeaderMap, rule: &CorsRule, origin: &str) {
    if rule.is_for_everybody() {
        put(out, ACCESS_CONTROL_ALLOW_ORIGIN, "*");
    } else {
        put(out, ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        put(out, ACCESS_CONTROL_ALLOW_CREDENTIALS, "true");
    }
    put(out, ACCESS_CONTROL_ALLOW_METHODS, &rule.methods.join(", "));
    if let Some(age) = rule.max_age_seconds {
        put(out, ACCESS_CONTROL_MAX_AGE, &age.to_string());
    }
    if !rule.exposed.is_empty() {
        put(out, ACCESS_CONTROL_EXPOSE_HEADERS, &rule.exposed.join(", "));
    }
    put(
        out,
        VARY,
        "Origin, Access-Control-Request-Headers, Access-Control-Request-Method",
    );
}

fn put(out: &mut HeaderMap, name: HeaderName, value: &str) {
    if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
        out.insert(name, value);
    }
}
