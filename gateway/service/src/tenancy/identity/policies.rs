//! Creates policies and attaches them to users.
//!
//! Always true: an attached policy cannot be deleted, because it could deny something.

use minikv_base::ids::TenantId;
use minikv_cluster::kv::{EngineError, IdentityChange, IdentityView, KvError, POLICY_DIALECTS};
use minikv_config::users::is_word;
use minikv_model::auth::policy::{Dialect, builtin};
use minikv_model::auth::principal::DEFAULT_TENANT;

use super::change::{
    ChangeError, Planned, UserRef, bad_name, check_addressable, covers, covers_stored, dialect_for,
    managed_user, may_pass_on, no_policy, parse_new, scope,
};
use super::rights::Rights;
use super::rows::{self, ALL_TENANTS};
use super::{Identities, indexes, minio_names, policy_text};

impl Identities {
    /// The dialect of new policies that arrive through MinIO's admin API, unless the server is
    /// configured otherwise. A store created before dialects existed keeps using the AWS dialect.
    pub async fn dialect_of_minio_api(&self) -> Result<Dialect, KvError> {
        let is_new = self
            .kv
            .identities(|view| view.was_created_with(POLICY_DIALECTS));
        Ok(if is_new.await? {
            Dialect::Minio
        } else {
            Dialect::Aws
        })
    }

    /// Creates or replaces a policy. By default, a new policy belongs to the caller's tenant and
    /// uses the AWS dialect.
    pub async fn put_policy(
        &self,
        by: Rights<'_>,
        of: Option<&str>,
        name: &str,
        text: &[u8],
        dialect: Option<Dialect>,
    ) -> Result<(), ChangeError> {
        if !is_word(name) {
            return Err(bad_name(("a policy", 1), name));
        }
        if builtin::find(name).is_some() {
            return Err(built_in(name));
        }
        let changed_ms = self.kv.now_ms();
        let plan = |view: &IdentityView<'_>| -> Planned<()> {
            let of = settled!(scope(view, by, of, name)?);
            let old = rows::policy(view, of, name)?;
            if old.is_none() {
                settled!(check_addressable(name));
            }
            let dialect = settled!(dialect_for(dialect, old.as_ref().map(|old| old.dialect)));
            let parsed = settled!(parse_new(text, dialect));
            settled!(covers(by, name, &parsed));
            if let Some(old) = old {
                settled!(covers_stored(by, name, &old));
            } else if of != ALL_TENANTS && rows::policy(view, ALL_TENANTS, name)?.is_some() {
                // A tenant's policy with this name would shadow the policy for all tenants, for the
                // users who have that one attached.
                refuse!(
                    Exists,
                    "policy {name} already exists for all tenants; choose another name"
                );
            } else if let Some(original) = minio_names::redefined_by(name) {
                // For users who have this name through MinIO's API or claims, it replaces a policy.
                let affected = if of == ALL_TENANTS {
                    DEFAULT_TENANT
                } else {
                    of
                };
                let replaced = minio_names::resolve(view, affected, original)?;
                if policy_text(view, affected, &replaced)?.is_some() {
                    settled!(may_pass_on(view, by, affected, &replaced)?);
                }
            }
            let row = rows::encode(&rows::PolicyRow {
                text: parsed.text().to_owned(),
                changed_ms,
                dialect,
            });
            let change = IdentityChange::Put(rows::policy_key(of, name), row);
            Ok(Ok((change, ())))
        };
        self.change(&plan).await
    }

    pub async fn delete_policy(
        &self,
        by: Rights<'_>,
        of: Option<&str>,
        name: &str,
    ) -> Result<(), ChangeError> {
        if builtin::find(name).is_some() {
            return Err(built_in(name));
        }
        let plan = |view: &IdentityView<'_>| -> Planned<()> {
            let of = settled!(scope(view, by, of, name)?);
            let Some(old) = rows::policy(view, of, name)? else {
                return Ok(Err(no_policy(name)));
            };
            settled!(covers_stored(by, name, &old));
            let holder = indexes::policy_holder(view, (of != ALL_TENANTS).then_some(of), name)?;
            if let Some((kind, tenant, holder)) = holder {
                let tenant = view.tenant(tenant)?.map(|tenant| tenant.name);
                let tenant = tenant.unwrap_or_default();
                refuse!(
                    PolicyAttached: "{kind} {holder} of tenant {tenant} has the policy {name}",
                    "detach it first: minikv policy detach {name} --{kind} {holder} --tenant {tenant}"
                );
            }
            for (provider, row) in rows::providers(view)? {
                if (of == ALL_TENANTS || of.0 == row.tenant)
                    && row.from_environment
                    && let Some(original) = hidden_name(view, TenantId(row.tenant), name)?
                {
                    refuse!(
                        InUse,
                        "without {name}, users of identity provider {provider} would get the earlier definition of {original}, which can allow more; replace the policy instead"
                    );
                }
                if (of == ALL_TENANTS || of.0 == row.tenant)
                    && row.settings.policies.iter().any(|has| has == name)
                {
                    refuse!(
                        InUse,
                        "identity provider {provider} grants the policy {name}; change or delete the provider first"
                    );
                }
            }
            let change = IdentityChange::Delete(rows::policy_key(of, name));
            Ok(Ok((change, ())))
        };
        self.change(&plan).await
    }

    /// Attaches a policy to a user, or detaches it.
    pub(crate) async fn attach_policy(
        &self,
        by: Rights<'_>,
        who: UserRef<'_>,
        policy: &str,
        attach: bool,
    ) -> Result<(), ChangeError> {
        let plan = |view: &IdentityView<'_>| -> Planned<()> {
            let (tenant, mut user) = settled!(managed_user(view, by, who)?);
            let has = user.policies.iter().any(|name| name == policy);
            // This check also applies to detaching, even from oneself, because the policy might be
            // what restricts the user.
            settled!(may_pass_on(view, by, tenant.id, policy)?);
            match (attach, has) {
                (true, true) => return Ok(Ok((IdentityChange::Nothing, ()))),
                (true, false) => user.policies.push(policy.to_owned()),
                (false, true) => user.policies.retain(|name| name != policy),
                (false, false) => refuse!(
                    NotFound,
                    "user {} does not have the policy {policy}; it has: {}",
                    who.name,
                    user.policies.join(", ")
                ),
            }
            let key = rows::user_key(tenant.id, who.name);
            Ok(Ok((IdentityChange::Put(key, rows::encode(&user)), ())))
        };
        self.change(&plan).await
    }
}

/// MinIO's name for a policy, if that name would refer to another policy after its deletion.
fn hidden_name<'a>(
    view: &IdentityView<'_>,
    tenant: TenantId,
    stored: &'a str,
) -> Result<Option<&'a str>, EngineError> {
    let Some(name) = minio_names::redefined_by(stored) else {
        return Ok(None);
    };
    let imported = builtin::imported_name(name);
    let has_fallback = builtin::ALSO_IN_MINIO.contains(&name)
        || (imported != stored && policy_text(view, tenant, &imported)?.is_some());
    Ok((has_fallback && minio_names::resolve(view, tenant, name)? == stored).then_some(name))
}

fn built_in(name: &str) -> ChangeError {
    ChangeError::InUse(format!(
        "{name} is built in and cannot be changed; choose another name for your own policy"
    ))
}
