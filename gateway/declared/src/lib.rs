//! The document that `minikv apply` reads and exports.
//!
//! A field that is `None` is left unchanged, or gets its default in a new item.
//!
//! Elsewhere: comparing it with the store, and making the changes (`apply`).

pub mod apply;
mod bucket;
mod values;

pub(crate) use bucket::policy_statements;
pub use bucket::{
    AnonymousAccess, DeclaredBucket, DeclaredCorsRule, DeclaredLifecycleRule,
    DeclaredPublicAccessBlock, DeclaredRetention, DeclaredVersioning,
};
use minikv_config::targets::TargetOptions;
use minikv_model::auth::policy::Dialect;
pub use minikv_service::ops::snapshot_schedule::{DeclaredSchedule, InvalidSchedule};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
pub use values::{DeclaredQuota, DeclaredRateLimits, TenantName};

use minikv_service::tenancy::identity::rows::Claims;
use minikv_service::tenancy::tenant::SHARED;

// Does not implement `Debug`, because it contains secrets.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct DeclaredState {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tenants: Vec<DeclaredTenant>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub policies: Vec<DeclaredPolicy>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<DeclaredGroup>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<DeclaredUser>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<DeclaredKey>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub buckets: Vec<DeclaredBucket>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub targets: Vec<DeclaredTarget>,
}

#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct DeclaredTarget {
    pub name: String,
    pub url: String,
    /// The tenants that may use the target, or `["*"]` for all. A new target belongs to `default`.
    pub tenants: Option<Vec<String>>,
    /// Secrets are never exported.
    #[serde(default, deserialize_with = "values::options")]
    pub options: Option<TargetOptions>,
    /// Options, and the variables that hold their values. Valid only in a file.
    #[serde(default, skip_serializing_if = "TargetOptions::is_empty")]
    pub options_env: TargetOptions,
    /// Options, and the files that hold their values. Valid only in a file.
    #[serde(default, skip_serializing_if = "TargetOptions::is_empty")]
    pub options_file: TargetOptions,
}

#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct DeclaredTenant {
    pub name: String,
    /// Gives the tenant its own bucket namespace. Cannot change.
    pub own_names: Option<bool>,
    pub quota: Option<DeclaredQuota>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_limits: Option<DeclaredRateLimits>,
}

#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeclaredPolicy {
    pub name: String,
    /// `*` shares the policy with all tenants. Defaults to `default`, unless the policy is already shared.
    pub tenant: Option<String>,
    /// Cannot change.
    pub dialect: Option<Dialect>,
    /// The policy's JSON text.
    pub document: String,
}

impl DeclaredPolicy {
    pub fn is_shared(&self) -> bool {
        self.tenant.as_deref() == Some(SHARED)
    }
}

#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeclaredGroup {
    pub name: String,
    #[serde(default, skip_serializing_if = "TenantName::is_default")]
    pub tenant: TenantName,
    pub enabled: Option<bool>,
    pub policies: Option<Vec<String>>,
}

#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct DeclaredUser {
    pub name: String,
    #[serde(default, skip_serializing_if = "TenantName::is_default")]
    pub tenant: TenantName,
    pub enabled: Option<bool>,
    pub policies: Option<Vec<String>>,
    pub groups: Option<Vec<String>>,
    pub self_service_keys: Option<bool>,
}

#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct DeclaredKey {
    pub access_key: String,
    /// Cannot change. `(root)` stands for root.
    pub user: String,
    #[serde(default, skip_serializing_if = "TenantName::is_default")]
    pub tenant: TenantName,
    /// Required for a new key. Never exported.
    #[serde(
        default,
        deserialize_with = "values::secret",
        skip_serializing_if = "Option::is_none"
    )]
    pub secret: Option<String>,
    /// Valid only in a file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_env: Option<String>,
    /// Valid only in a file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_file: Option<String>,
    pub enabled: Option<bool>,
    /// An RFC 3339 time, or `never`.
    #[serde(default, deserialize_with = "values::time")]
    pub expires: Option<String>,
    pub name: Option<String>,
    pub description: Option<String>,
    /// The JSON text of a policy that restricts the key. An empty text removes it.
    pub policy: Option<String>,
    pub policy_dialect: Option<Dialect>,
    /// For a user of an OpenID Connect provider: used instead of the user's own claims.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claims: Option<Claims>,
}
