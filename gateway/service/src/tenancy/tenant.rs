//! A tenant's settings, and the names of its buckets.
//!
//! ```text
//!   tenant acme, own names      its callers say   backups      the directory says   acme/backups
//!   all other tenants            all callers say   photos       the directory says   photos
//! ```
//! Root can use the directory's names. It can also write `TENANT:BUCKET` for a bucket of either kind
//! of tenant, which works where a slash would start the key.
//!
//! Always true: an S3 bucket name never contains `/` or `:`. So neither an anonymous caller nor a
//! caller from another tenant can name a bucket in a tenant's own namespace.

use std::borrow::Cow;

use bytes::Bytes;
use minikv_cluster::kv::{Bucket, EngineError, IdentityView, Tenant};
use minikv_model::auth::principal::{Principal, PrincipalRole};
use serde::{Deserialize, Serialize};

/// Stands for all tenants in a request that shares a policy, site or target. No tenant has this name.
pub const SHARED: &str = "*";

/// The tenant that owns the audit trail's bucket, so that the bucket counts toward no other tenant's
/// usage.
pub(super) const SYSTEM: &str = ".minikv";

/// Whether a tenant belongs to the server itself. Such a tenant cannot be listed or named.
pub fn is_system(name: &str) -> bool {
    name == SYSTEM
}

/// The settings of a tenant's record.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct TenantSettings {
    /// The tenant has its own bucket namespace, so other tenants may use the same names.
    #[serde(default, rename = "own-names")]
    pub own_names: bool,
}

impl TenantSettings {
    pub fn encode(self) -> Bytes {
        match self == TenantSettings::default() {
            true => Bytes::new(),
            false => serde_json::to_vec(&self)
                .expect("a boolean field serializes to JSON")
                .into(),
        }
    }

    /// Decodes the settings. Older tenants have none and get the defaults.
    pub fn decode(settings: &[u8]) -> TenantSettings {
        serde_json::from_slice(settings).unwrap_or_default()
    }
}

/// The directory's name for the bucket that `who` calls `name`. `None` if the caller cannot have a
/// bucket with this name.
pub fn directory_name<'a>(who: &Principal, name: &'a str) -> Option<Cow<'a, str>> {
    match &who.own_names {
        _ if name.contains('/') => may_name_tenants(who).then_some(Cow::Borrowed(name)),
        Some(tenant) => Some(Cow::Owned(format!("{tenant}/{name}"))),
        None => Some(Cow::Borrowed(name)),
    }
}

/// Whether the caller can put a tenant in a bucket's name. A session with a policy cannot, because
/// the policy's bucket names would apply to the buckets of every tenant.
pub fn may_name_tenants(who: &Principal) -> bool {
    who.role == PrincipalRole::Root && who.policies().next().is_none()
}

/// The tenant with this name, unless it belongs to the server itself.
pub(crate) fn find_tenant(
    view: &IdentityView<'_>,
    name: &str,
) -> Result<Option<Tenant>, EngineError> {
    Ok(view.tenant_named(name)?.filter(|_| !is_system(name)))
}

/// The bucket of a tenant, by the name that the tenant's users have for it.
pub fn bucket_of_tenant(
    view: &IdentityView<'_>,
    tenant: &Tenant,
    name: &str,
) -> Result<Option<Bucket>, EngineError> {
    let found = if TenantSettings::decode(&tenant.settings).own_names {
        view.bucket(&format!("{}/{name}", tenant.name))?
    } else {
        view.bucket(name)?
    };
    Ok(found.filter(|bucket| bucket.tenant == tenant.id))
}

/// The bucket that root calls `name`: its directory name, or `TENANT:BUCKET`.
pub(crate) fn bucket_for_root(
    view: &IdentityView<'_>,
    name: &str,
) -> Result<Option<Bucket>, EngineError> {
    let Some((tenant, name)) = name.split_once(':') else {
        return view.bucket(name);
    };
    match find_tenant(view, tenant)? {
        Some(tenant) => bucket_of_tenant(view, &tenant, name),
        None => Ok(None),
    }
}

/// The tenant's own name for the bucket whose directory name is `name`.
pub fn own_name(name: &str) -> &str {
    name.split_once('/').map_or(name, |(_tenant, own)| own)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::sync::Arc;

    use minikv_base::ids::TenantId;
    use minikv_model::auth::policy::builtin;
    use minikv_model::auth::session::Session;

    use super::*;

    fn user(tenant: u64, own_names: Option<&str>) -> Principal {
        Principal::user("AK", TenantId(tenant), "id").with_own_names(own_names)
    }

    #[test]
    fn root_session_with_a_policy_cannot_name_a_tenant() {
        let session = |policies| {
            Principal::root("AK").in_session(Arc::new(Session {
                access_key: "SESSION".into(),
                issued: 0,
                expires: 1,
                role: None,
                policies,
                of_console: false,
            }))
        };
        assert!(may_name_tenants(&session(Vec::new())));
        let restricted = session(vec![builtin::find("readonly").unwrap().policy.clone()]);
        assert!(!may_name_tenants(&restricted));
        assert_eq!(directory_name(&restricted, "acme/backups"), None);
    }

    /// Two tenants can each have `backups`, and no other tenant can name either bucket.
    #[test]
    fn own_names_resolve_only_within_their_tenant() {
        let (acme, zoo, other) = (user(7, Some("acme")), user(8, Some("zoo")), user(9, None));
        let anonymous = &**Principal::nobody();
        assert_eq!(directory_name(&acme, "backups").unwrap(), "acme/backups");
        assert_eq!(directory_name(&zoo, "backups").unwrap(), "zoo/backups");
        assert_eq!(directory_name(&other, "backups").unwrap(), "backups");
        for who in [&acme, &zoo, &other, anonymous] {
            assert_eq!(directory_name(who, "acme/backups"), None);
        }
        let root = Principal::root("AK");
        assert_eq!(
            directory_name(&root, "acme/backups").unwrap(),
            "acme/backups"
        );
        assert_eq!(own_name("acme/backups"), "backups");
        assert_eq!(own_name("backups"), "backups");
    }
}
