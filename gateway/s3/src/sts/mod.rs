//! STS, AWS's identity API: caller identity and temporary credentials.
//!
//! ```text
//!   POST /     Action=GetCallerIdentity&Version=2011-06-15
//!              Action=GetSessionToken&DurationSeconds=3600
//!              Action=AssumeRole&RoleArn=...&RoleSessionName=...&Policy={...}
//!              Action=AssumeRoleWith... (`federated`)
//! ```
//! Terraform uses this API to get the account number that it sends to S3 Control.
//! `aws sts get-caller-identity` shows the same number to users.
//!
//! Always true: only an authenticated caller gets a result, and issued credentials never exceed the
//! caller's own permissions.

mod federated;
mod request;

use std::sync::Arc;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST};
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode};
use minikv_model::auth::access_key::KeyLookup;
use minikv_model::auth::authenticate::{
    AuthError, ExpectedScope, RequestHead, authenticate_with_body,
};
use minikv_model::auth::caller::{Caller, ClientAddress, RequestFacts, Transport};
use minikv_model::auth::principal::{Principal, PrincipalRole, account_number};
use minikv_model::auth::session::TemporaryCredentials;
use minikv_model::auth::suspension::AccessKind;
use minikv_model::auth::{canonical, connection};
use minikv_model::object::dates;
use minikv_service::ops::OpContext;
use minikv_service::tenancy::identity::sessions::{NewSession, SessionError};
use request::{Request, StsForm};
use secrecy::ExposeSecret;

use super::audited::AuditedCaller;
use super::control::{document, refused};
use super::error::{ErrorCode, WireError};
use super::host::Hosts;
use super::reply_body::ReplyBody;
use super::request_body::{Leftover, RequestBody};
use super::request_id::RequestId;
use super::xml::element;

/// The longest field is a web identity token.
const MAX_BODY_BYTES: usize = 64 << 10;

/// Whether this is an STS request. S3 has no POST without a bucket, so the two cannot be confused.
pub(crate) fn is_sts(parts: &Parts, hosts: &Hosts) -> bool {
    let header = |name| {
        parts
            .headers
            .get(name)
            .and_then(|value| value.to_str().ok())
    };
    let is_form = |kind: &str| kind.starts_with("application/x-www-form-urlencoded");
    parts.method == Method::POST
        && parts.uri.path() == "/"
        && (header(CONTENT_TYPE).is_some_and(is_form)
            // Some of MinIO's SDKs send the fields in the URL.
            || parts.uri.query().is_some_and(|query| query.contains("Action=AssumeRoleWith")))
        && hosts.bucket(header(HOST).unwrap_or_default()).is_none()
}

/// Returns the response and the operation name.
pub async fn answer(
    parts: &Parts,
    leftover: &Leftover,
    ctx: &OpContext,
    now: u64,
    id: RequestId,
) -> (Response<ReplyBody>, &'static str) {
    let received = match StsRequest::read(parts, leftover).await {
        Ok(received) => received,
        Err(error) => return (failed(&error, id), "Unknown"),
    };
    let form = StsForm(&received.fields);
    let operation = ["GetCallerIdentity", "GetSessionToken", "AssumeRole"]
        .into_iter()
        .chain(federated::ACTIONS)
        .find(|action| *action == form.action())
        .unwrap_or("Unknown");
    let client = parts
        .extensions
        .get::<ClientAddress>()
        .map(|client| client.0);
    let (who, done) = if form.action().starts_with("AssumeRoleWith") {
        match federated::assume_role(ctx, &form, client, is_private(parts)).await {
            Ok((who, result)) => (who, Ok(result)),
            Err(failure) => {
                let mut response = failed(&failure.error, id);
                if let Some(user) = failure.user {
                    response.extensions_mut().insert(user);
                }
                return (response, operation);
            }
        }
    } else {
        let who = match verify(parts, &received, ctx, now).await {
            Ok(who) => who,
            Err(error) => return (failed(&error, id), "Unknown"),
        };
        let done = async { run(ctx, &who, form.read(&who)?).await }.await;
        (who, done)
    };
    let mut answer = match done {
        Ok(result) => {
            let xml = wrapped(operation, &result, id);
            document(StatusCode::OK, xml, id)
        }
        Err(error) => failed(&error, id),
    };
    let address = parts.extensions.get::<ClientAddress>();
    let facts = RequestFacts {
        headers: http::HeaderMap::new(),
        query: Vec::new(),
        address: address.map(|client| client.0),
        tls: false,
        tls_version: None,
        region: ctx.region_name(),
        now,
        signature: None,
    };
    let who = AuditedCaller::new(&Caller::new(who, facts), parts.uri.clone(), Vec::new());
    answer.extensions_mut().insert(who);
    (answer, operation)
}

fn is_private(parts: &Parts) -> bool {
    let address = parts.extensions.get::<ClientAddress>();
    // The listener reports the TLS version of every encrypted connection.
    let (forwarded_tls, tls_version) = Transport::of(&parts.extensions, false);
    let tls = forwarded_tls || tls_version.is_some();
    connection::is_private(address.map(|client| client.0), tls, &parts.headers)
}

fn failed(error: &WireError, id: RequestId) -> Response<ReplyBody> {
    let mut answer = document(error.status, refused(error, id), id);
    answer.extensions_mut().insert(ErrorCode(error.code));
    for (name, value) in &error.headers {
        if let Ok(value) = HeaderValue::try_from(value) {
            answer.headers_mut().insert(name, value);
        }
    }
    answer
}

struct StsRequest {
    body: Bytes,
    query: Vec<(String, String)>,
    /// As in AWS, fields may be in the body or in the URL.
    fields: Vec<(String, String)>,
}

impl StsRequest {
    async fn read(parts: &Parts, leftover: &Leftover) -> Result<StsRequest, WireError> {
        let too_large = || WireError::too_large(MAX_BODY_BYTES);
        let body = match leftover.take_body() {
            Some(client) => {
                let body = RequestBody::new(client, None, None, leftover.clone());
                let collected = body.collect(MAX_BODY_BYTES).await?;
                collected.ok_or_else(too_large)?.0
            }
            None => Bytes::new(),
        };
        let bad_uri = |_| WireError::bad("InvalidURI", "Couldn't parse the specified URI.");
        let query = canonical::query_pairs(parts.uri.query().unwrap_or("")).map_err(bad_uri)?;
        let mut fields =
            canonical::query_pairs(&String::from_utf8_lossy(&body)).map_err(bad_uri)?;
        fields.extend(
            query
                .iter()
                .filter(|(name, _)| !name.to_ascii_lowercase().starts_with("x-amz-"))
                .cloned(),
        );
        Ok(StsRequest {
            body,
            query,
            fields,
        })
    }
}

/// Returns the caller of a signed request.
async fn verify(
    parts: &Parts,
    request: &StsRequest,
    ctx: &OpContext,
    now: u64,
) -> Result<Arc<Principal>, WireError> {
    let head = RequestHead {
        method: &parts.method,
        path: parts.uri.path(),
        query: &request.query,
        headers: &parts.headers,
    };
    // Clients sign for their configured region or for us-east-1, regardless of the buckets' region.
    let expected = ExpectedScope {
        service: "sts",
        region: None,
    };
    let identities = ctx.identities();
    let check =
        |keys: &dyn KeyLookup| authenticate_with_body(head, &request.body, keys, expected, now);
    let who = identities
        .verify_with_sessions(check)
        .await
        .map_err(|error| WireError::from_signature(error, head))?;
    let confirmed = identities.confirm_with_suspension(&who).await;
    let (who, suspensions) = confirmed.map_err(AuthError::from)?;
    // A session stores nothing, and has no more access than its key.
    suspensions.check(&who, AccessKind::Read)?;
    ctx.rates().take(&who)?;
    Ok(who)
}

/// Returns the content of the response's result element.
async fn run(ctx: &OpContext, who: &Principal, request: Request) -> Result<String, WireError> {
    let mut xml = String::new();
    let new = match request {
        Request::GetCallerIdentity => {
            element(&mut xml, "Arn", &arn(who));
            element(&mut xml, "UserId", &user_id(who));
            element(&mut xml, "Account", &account_number(who.tenant));
            return Ok(xml);
        }
        Request::GetSessionToken { seconds } => NewSession {
            seconds,
            role: None,
            policy: None,
        },
        Request::AssumeRole {
            seconds,
            role,
            policy,
        } => NewSession {
            seconds,
            role: Some(role),
            policy,
        },
    };
    let role = new.role.clone();
    let made = ctx.identities().make_session(who, new).await;
    let made = made.map_err(|error| match error {
        SessionError::NotConfirmed(error) => AuthError::from(error).into(),
        SessionError::TooLarge(error) => WireError::bad("PackedPolicyTooLarge", error.to_string()),
    })?;
    if let Some(role) = &role {
        xml.push_str("<AssumedRoleUser>");
        let name = role.rsplit('/').next().unwrap_or_default();
        element(
            &mut xml,
            "AssumedRoleId",
            &format!("{}:{name}", who.owner_id()),
        );
        element(&mut xml, "Arn", &arn_of_role(who, role));
        xml.push_str("</AssumedRoleUser>");
        element(&mut xml, "PackedPolicySize", &made.packed.to_string());
    }
    write_credentials(&mut xml, &made);
    Ok(xml)
}

fn write_credentials(xml: &mut String, made: &TemporaryCredentials) {
    xml.push_str("<Credentials>");
    element(xml, "AccessKeyId", &made.access_key);
    element(xml, "SecretAccessKey", made.secret_key.expose_secret());
    element(xml, "SessionToken", &made.token);
    let expires = dates::rfc3339(made.expires * 1_000);
    // Whole seconds, as in AWS. Some clients cannot parse anything else.
    element(xml, "Expiration", &expires.replace(".000Z", "Z"));
    xml.push_str("</Credentials>");
}

/// The ARN of a caller.
fn arn(who: &Principal) -> String {
    let role = who
        .session
        .as_ref()
        .and_then(|session| session.role.as_ref());
    if let Some(role) = role {
        return arn_of_role(who, role);
    }
    let name = match who.role {
        PrincipalRole::Root => "root".to_owned(),
        PrincipalRole::TenantAdmin | PrincipalRole::User | PrincipalRole::Nobody => {
            format!("user/{}", who.access_key)
        }
        PrincipalRole::Member => format!("user/{}", who.user_name()),
    };
    format!("arn:aws:iam::{}:{name}", account_number(who.tenant))
}

/// The ARN of an assumed role. `role` has the form `ROLE/NAME`.
fn arn_of_role(who: &Principal, role: &str) -> String {
    let account = account_number(who.tenant);
    format!("arn:aws:sts::{account}:assumed-role/{role}")
}

fn user_id(who: &Principal) -> String {
    let role = who
        .session
        .as_ref()
        .and_then(|session| session.role.as_ref());
    match role.and_then(|role| role.rsplit('/').next()) {
        Some(name) => format!("{}:{name}", who.owner_id()),
        None => who.owner_id(),
    }
}

fn wrapped(operation: &str, result: &str, id: RequestId) -> String {
    let mut xml = format!(
        "<{operation}Response xmlns=\"https://sts.amazonaws.com/doc/2011-06-15/\"><{operation}Result>{result}</{operation}Result>\
         <ResponseMetadata>"
    );
    element(&mut xml, "RequestId", &id.to_string());
    xml.push_str(&format!("</ResponseMetadata></{operation}Response>"));
    xml
}
