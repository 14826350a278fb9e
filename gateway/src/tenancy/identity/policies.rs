//! Policies, made and given to users.
//!
//! Always true: a policy that a user has is not deleted. It could deny something.

use minikv_core::kv::{IdentityChange, IdentityView, KvError, POLICY_DIALECTS};

use super::Identities;
use super::change::{
    ChangeError, Planned, UserRef, bad_name, covers, covers_stored, dialect_for, managed_user,
    may_pass_on, no_policy, parse, scope,
};
use super::rights::Rights;
use super::rows::{self, ALL_TENANTS};
use crate::auth::policy::{Dialect, builtin};
use crate::config::users::is_word;

impl Identities {
    /// The dialect of new policies that arrive through MinIO's admin API, unless the server is configured otherwise. A store from
    /// before there were dialects keeps reading them as AWS does.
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

    /// Requires the cluster version with which every node reads this policy alike. An invalid policy is rejected later.
    pub(super) async fn require_version_for(
        &self,
        text: &[u8],
        requested: Option<Dialect>,
    ) -> Result<(), KvError> {
        let policy = parse(text, requested.unwrap_or_default());
        if policy.is_ok_and(|policy| policy.uses_minio_features()) {
            self.kv.require_version(POLICY_DIALECTS).await?;
        }
        Ok(())
    }

    /// Makes or replaces a policy. Without a tenant it belongs to all, if the caller may manage all. Without a dialect, a new policy
    /// has AWS's.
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
        self.require_version_for(text, dialect).await?;
        let changed_ms = self.kv.now_ms();
        let plan = |view: &IdentityView<'_>| -> Planned<()> {
            let of = settled!(scope(view, by, of)?);
            let old = rows::policy(view, of, name)?;
            let dialect = settled!(dialect_for(dialect, old.as_ref().map(|old| old.dialect)));
            let parsed = settled!(parse(text, dialect));
            settled!(covers(by, name, &parsed));
            if let Some(old) = old {
                settled!(covers_stored(by, name, &old));
            } else if of != ALL_TENANTS && rows::policy(view, ALL_TENANTS, name)?.is_some() {
                // It would change what the users mean who have that one.
                refuse!(
                    Exists,
                    "there is a policy {name} for all tenants; choose another name"
                );
            }
            let row = rows::encode(&rows::PolicyRow {
                text: parsed.text().to_owned(),
                changed_ms,
                dialect,
            });
            let change = IdentityChange::Put(rows::policy_key(of, name), row);
            Ok(Ok((change, ())))
        };
        self.kv.change_identity(plan).await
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
            let of = settled!(scope(view, by, of)?);
            let Some(old) = rows::policy(view, of, name)? else {
                return Ok(Err(no_policy(name)));
            };
            settled!(covers_stored(by, name, &old));
            let users = rows::users(view, (of != ALL_TENANTS).then_some(of))?;
            let mut users = users.iter();
            if let Some((tenant, user, _)) =
                users.find(|(_, _, user)| user.policies.iter().any(|has| has == name))
            {
                let tenant = view.tenant(*tenant)?.map(|tenant| tenant.name);
                let tenant = tenant.unwrap_or_default();
                refuse!(
                    InUse,
                    "user {user} of tenant {tenant} has the policy {name}; take it away first: minikv policy detach {name} --user \
                     {user} --tenant {tenant}"
                );
            }
            let change = IdentityChange::Delete(rows::policy_key(of, name));
            Ok(Ok((change, ())))
        };
        self.kv.change_identity(plan).await
    }

    /// Gives a policy to a user, or takes it away.
    pub async fn attach_policy(
        &self,
        by: Rights<'_>,
        who: UserRef<'_>,
        policy: &str,
        attach: bool,
    ) -> Result<(), ChangeError> {
        let plan = |view: &IdentityView<'_>| -> Planned<()> {
            let (tenant, mut user) = settled!(managed_user(view, by, who)?);
            let has = user.policies.iter().any(|name| name == policy);
            // Also to take it away, and from oneself: it may be what holds somebody back.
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
        self.kv.change_identity(plan).await
    }
}

fn built_in(name: &str) -> ChangeError {
    ChangeError::InUse(format!(
        "{name} is built in and stays as it is; choose another name for a policy of your own"
    ))
}
