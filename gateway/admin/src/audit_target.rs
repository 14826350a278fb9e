//! Determines what an admin call affects, for its audit record.
//!
//! ```text
//!   read      before authentication, so that denied requests have it too: names in the path, the query and the body
//!   resolve   after it: what the request leaves implicit (the caller's tenant, a key's owner, a generated key)
//! ```
//! Always true: only the fields named here are copied, so no secret or policy document can reach the trail.

use axum::body::{Body, to_bytes};
use axum::extract::{MatchedPath, Request, State};
use axum::http::{Method, StatusCode, Uri};
use axum::middleware::Next;
use axum::response::Response;
use minikv_cluster::kv::KvError;
use minikv_model::auth::access_key::beginning;
use minikv_model::auth::canonical;
use minikv_service::tenancy::audit::record::{Affected, cut};
use minikv_service::tenancy::identity::Identities;
use minikv_service::tenancy::identity::bucket_grants::AccessLevel;
use minikv_service::tenancy::identity::rows::ROOT_USER;
use serde::Deserialize;
use serde_json::Value;

use super::access::{Administrator, MAX_BODY_BYTES};
use super::paths::{BUCKET_ACCESS, DRIVES, GROUPS, KEYS, POLICIES, SESSIONS, TENANTS, USERS};
use super::wire::dot_name;
use super::{HttpState, refusal};

/// The longest valid name. Longer ones are truncated, so that a request cannot inflate its record.
const MAX_NAME_BYTES: usize = 128;
const MAX_POLICIES: usize = 32;

/// What an admin call affects. Stored as an extension of the request and, once resolved, of its
/// response.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AuditTarget {
    pub bucket: String,
    pub key: String,
    pub affected: Affected,
}

fn name(text: &str) -> String {
    text[..text.floor_char_boundary(MAX_NAME_BYTES)].to_owned()
}

impl AuditTarget {
    /// Extracts the target from a URI. `route` is the pattern that matched. Parts that cannot be
    /// decoded are ignored here; the handler rejects them.
    fn of_uri(route: &str, uri: &Uri) -> AuditTarget {
        let mut target = AuditTarget::default();
        let affected = &mut target.affected;
        let mut level = None;
        let query = canonical::query_pairs(uri.query().unwrap_or_default());
        for (parameter, value) in query.unwrap_or_default() {
            match parameter.as_str() {
                "tenant" => affected.tenant = name(&value),
                "user" => affected.user = name(&value),
                "group" => affected.group = name(&value),
                "site" => affected.site = name(&value),
                "level" => {
                    level = AccessLevel::ALL
                        .into_iter()
                        .find(|level| level.name() == value)
                }
                "node" if route == DRIVES => affected.node = name(&value),
                "path" if route.starts_with(DRIVES) => affected.drive_path = cut(&value).to_owned(),
                _ => {}
            }
        }
        let patterns = route.split('/');
        let segments = uri.path().splitn(patterns.clone().count(), '/');
        let is_bucket_quota = uri.path().starts_with("/admin/v1/quotas/buckets/");
        for (pattern, segment) in patterns.zip(segments) {
            let segment = dot_name(segment)
                .filter(|_| pattern != "{*key}")
                .unwrap_or(segment);
            let value = canonical::decode(segment, false).unwrap_or_default();
            match pattern {
                "{bucket}" => target.bucket = cut(&value).to_owned(),
                "{name}" if is_bucket_quota => target.bucket = cut(&value).to_owned(),
                "{*key}" => target.key = cut(&value).to_owned(),
                "{tenant}" | "{name}" => affected.tenant = name(&value),
                "{user}" => affected.user = name(&value),
                "{key}" => affected.access_key = name(&value),
                "{policy}" => affected.policies = vec![name(&value)],
                "{group}" => affected.group = name(&value),
                "{provider}" => affected.provider = name(&value),
                "{site}" => affected.site = name(&value),
                "{target}" => affected.target = name(&value),
                "{node}" => affected.node = name(&value),
                _ => {}
            }
        }
        if let Some(level) = level.filter(|_| route == BUCKET_ACCESS) {
            affected.policies = vec![name(&level.policy_name(&target.bucket))];
        }
        target
    }

    /// Extracts the target of a call that creates a tenant, user, group or key. These calls take
    /// their names only from the body.
    fn of_body(route: &str, body: &[u8]) -> AuditTarget {
        // The handler rejects a body that is not JSON.
        let body: Value = serde_json::from_slice(body).unwrap_or_default();
        let field = |field: &str| body[field].as_str().map(name).unwrap_or_default();
        let mut affected = Affected {
            tenant: field(if route == TENANTS { "name" } else { "tenant" }),
            ..Affected::default()
        };
        if route == USERS || route == GROUPS {
            let policies = body["policies"].as_array().into_iter().flatten();
            let policies = policies.filter_map(Value::as_str).take(MAX_POLICIES);
            let created = if route == USERS {
                &mut affected.user
            } else {
                &mut affected.group
            };
            *created = field("name");
            affected.policies = policies.map(name).collect();
        } else if route == KEYS {
            affected.user = field("user");
            // Record only the beginning: until the key exists, this value could be a secret entered
            // in the wrong field.
            let chosen = body["access_key"].as_str().map(beginning);
            affected.access_key = chosen.unwrap_or_default();
        }
        AuditTarget {
            affected,
            ..AuditTarget::default()
        }
    }

    /// Extracts a request's audit target and attaches it to the request as an extension. Returns
    /// both.
    pub async fn read(request: Request) -> (Request, AuditTarget) {
        let route = route_of(&request);
        let (mut parts, mut body) = request.into_parts();
        let mut target = AuditTarget::of_uri(&route, &parts.uri);
        if parts.method == Method::POST && [TENANTS, USERS, GROUPS, KEYS].contains(&route.as_str())
        {
            body = match to_bytes(body, MAX_BODY_BYTES).await {
                Ok(bytes) => {
                    target = AuditTarget::of_body(&route, &bytes);
                    Body::from(bytes)
                }
                // Pass the read error on to `access`, which reports it.
                Err(error) => Body::from_stream(futures::stream::iter([Err::<Vec<u8>, _>(error)])),
            };
        }
        parts.extensions.insert(target.clone());
        (Request::from_parts(parts, body), target)
    }
}

fn route_of(request: &Request) -> String {
    let route = request.extensions().get::<MatchedPath>();
    route.map_or("", MatchedPath::as_str).to_owned()
}

/// Completes the audit target. It runs after the permission check but before the handler, because a
/// key's owner cannot be looked up once the key is deleted.
pub async fn resolve(State(state): State<HttpState>, request: Request, next: Next) -> Response {
    let extensions = request.extensions();
    let is_change = !matches!(*request.method(), Method::GET | Method::HEAD);
    let target = extensions.get::<AuditTarget>().filter(|_| is_change);
    let who = extensions.get::<Administrator>();
    let Some((mut target, who)) = target.cloned().zip(who.cloned()) else {
        return next.run(request).await;
    };
    let route = route_of(&request);
    let completed = complete(
        &mut target.affected,
        &route,
        &who,
        state.operations.identities(),
    )
    .await;
    if let Err(error) = completed {
        tracing::warn!(%error, route, "an audit record lacks the user or tenant that the call affects");
    }
    let mut response = next.run(request).await;
    if route == KEYS && response.status().is_success() {
        response = note_created_key(response, &mut target.affected).await;
    }
    response.extensions_mut().insert(target);
    response
}

/// Adds the user and tenant that the handler will assume.
async fn complete(
    affected: &mut Affected,
    route: &str,
    who: &Administrator,
    directory: &Identities,
) -> Result<(), KvError> {
    if (route.starts_with(KEYS) && route != KEYS) || route.starts_with(SESSIONS) {
        let owner = directory.key_owner(who.rights(), &affected.access_key);
        (affected.user, affected.tenant) = owner.await?.unwrap_or_default();
        return Ok(());
    }
    if route == KEYS && affected.user.is_empty() {
        let own = who
            .principal
            .member
            .as_ref()
            .map_or(ROOT_USER, |member| &member.user);
        own.clone_into(&mut affected.user);
    }
    // A policy that a global administrator writes without naming a tenant belongs to all tenants.
    let is_tenant_policy = route.starts_with(POLICIES) && who.only().is_some();
    if affected.tenant.is_empty()
        && (is_tenant_policy || !affected.user.is_empty() || !affected.group.is_empty())
    {
        let tenant = directory.tenant_name(who.principal.tenant).await?;
        affected.tenant = tenant.unwrap_or_default();
    }
    Ok(())
}

/// Takes the id of a new access key from the response.
async fn note_created_key(response: Response, affected: &mut Affected) -> Response {
    #[derive(Deserialize)]
    struct Created {
        access_key: String,
    }
    let (parts, body) = response.into_parts();
    let body = match to_bytes(body, MAX_BODY_BYTES).await {
        Ok(body) => body,
        Err(error) => {
            let status = StatusCode::INTERNAL_SERVER_ERROR;
            return refusal(status, "InternalError", &error.to_string());
        }
    };
    match serde_json::from_slice::<Created>(&body) {
        Ok(created) => affected.access_key = created.access_key,
        // Omit the parser's message, because it could quote the secret.
        Err(_) => tracing::warn!("an audit record lacks the id of a new access key"),
    }
    Response::from_parts(parts, Body::from(body))
}
