//! `/admin/v1/whoami`: the identity behind the caller's credentials.

use minikv_model::auth::action::Action;
use minikv_model::auth::policy::Policy;
use minikv_model::auth::principal::{Principal, PrincipalRole};
use minikv_model::object::dates;
use minikv_service::kv;
use minikv_service::tenancy::identity::bucket_grants::AccessLevel;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::identity::{AdminContext, Answer};
use super::wire::Json;

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct OwnIdentity {
    pub user: String,
    pub tenant: String,
    pub access_key: String,
    /// Includes the policies of groups and identity providers.
    pub policies: Vec<String>,
    /// Whether the key has a policy of its own that limits the user's.
    pub restricted: bool,
    pub expires: Option<String>,
    pub server_version: String,
    /// Whether the cluster version is high enough for `Idempotency-Key`.
    #[serde(default)]
    pub idempotency_keys: bool,
    /// Set unless the key may create any bucket. If it can write only through grants, their buckets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub granted_buckets: Option<Vec<String>>,
}

/// See `OwnIdentity::granted_buckets`.
pub(super) fn granted_buckets(who: &Principal) -> Option<Vec<String>> {
    let user = who.member.as_ref()?;
    let creates = |policy: &Policy| policy.always_allows(Action::CreateBucket);
    if user.policies.iter().any(|one| creates(&one.policy))
        && user.narrowed_by.as_deref().is_none_or(creates)
    {
        return None;
    }
    let writing = user
        .policies
        .iter()
        .filter(|one| one.policy.can_allow(Action::PutObject));
    let granted: Option<Vec<_>> = writing
        .map(|one| Some(AccessLevel::ReadWrite.granted_bucket(&one.name)?.to_owned()))
        .collect();
    Some(granted.unwrap_or_default())
}

pub async fn show(by: AdminContext) -> Answer<OwnIdentity> {
    let who = &by.caller.principal;
    let user = if who.role == PrincipalRole::Root {
        "root"
    } else {
        who.user_name()
    };
    Ok(Json(OwnIdentity {
        user: user.to_owned(),
        tenant: by
            .directory()
            .tenant_name(who.tenant)
            .await?
            .unwrap_or_default(),
        access_key: who.access_key.to_string(),
        policies: who
            .member
            .iter()
            .flat_map(|user| &user.policies)
            .map(|policy| policy.name.to_string())
            .collect(),
        restricted: who
            .member
            .as_ref()
            .is_some_and(|user| user.narrowed_by.is_some()),
        expires: who.ends_ms().map(dates::rfc3339),
        server_version: env!("CARGO_PKG_VERSION").to_owned(),
        idempotency_keys: kv::has_idempotency_keys(&by.state.operations),
        granted_buckets: granted_buckets(who),
    }))
}
