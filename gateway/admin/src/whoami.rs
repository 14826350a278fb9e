//! `/admin/v1/whoami`: the identity behind the caller's credentials.

use minikv_model::auth::principal::PrincipalRole;
use minikv_model::object::dates;
use minikv_service::kv;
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
    }))
}
