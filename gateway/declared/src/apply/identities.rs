//! Plans declared policies, groups, users and access keys.

use minikv_config::Secret;
use minikv_config::users::{is_access_key, is_word};
use minikv_model::auth::external_name::{self, MAX_NAME_BYTES};
use minikv_model::auth::policy::{Dialect, builtin};
use minikv_model::auth::principal::DEFAULT_TENANT;
use minikv_model::object::dates;
use secrecy::ExposeSecret;
use serde_json::Value;

use super::diff::{AppliedChange, FieldChange};
use super::export::{describe_group, describe_key, describe_policy, describe_user};
use super::plan::{Checked, Planner, invalid};
use crate::{DeclaredGroup, DeclaredKey, DeclaredPolicy, DeclaredUser, TenantName};
use minikv_service::store::TenantId;
use minikv_service::tenancy::identity::access_keys::{MIN_SECRET_BYTES, check_key_labels};
use minikv_service::tenancy::identity::change::{
    bad_name, check_addressable, dialect_for, implied_scope, parse, without_duplicates,
};
use minikv_service::tenancy::identity::groups::MAX_GROUPS_PER_USER;
use minikv_service::tenancy::identity::rows::{self, ALL_TENANTS};
use minikv_service::tenancy::tenant::SHARED;

impl Planner<'_> {
    /// Validates a policy that replaces `old`, and returns its text as it is stored.
    fn policy_text(text: &str, dialect: Dialect, old: Option<&str>) -> Checked<String> {
        let policy = parse(text.as_bytes(), dialect)?;
        if old != Some(policy.text()) {
            policy.check_denials().map_err(invalid)?;
        }
        Ok(policy.text().to_owned())
    }

    fn has_policy(&mut self, tenant: TenantId, name: &str) -> Checked<bool> {
        Ok(is_word(name)
            && self
                .get::<rows::PolicyRow>(rows::policy_key(tenant, name))?
                .is_some())
    }

    fn policy_names(&mut self, tenant: TenantId, names: &[String]) -> Checked<Vec<String>> {
        for name in names {
            if builtin::find(name).is_none()
                && !self.has_policy(tenant, name)?
                && !self.has_policy(ALL_TENANTS, name)?
            {
                return Err(invalid(format!(
                    "there is no policy {name}; declare it under [[policies]], for this tenant or with tenant = \"{SHARED}\""
                )));
            }
        }
        Ok(without_duplicates(names))
    }

    /// Validates the name of a user or group. Returns its stored form, and its identity provider.
    fn principal(
        &mut self,
        tenant: TenantId,
        name: &str,
    ) -> Checked<(String, Option<rows::Provider>)> {
        if is_word(name) {
            return Ok((name.to_owned(), None));
        }
        let bad = || bad_name(("a user or group", 1), name);
        let provider = external_name::provider_of(name).ok_or_else(bad)?;
        let row = self
            .get::<rows::Provider>(rows::provider_key(provider))?
            .filter(|row| row.tenant == tenant.0);
        let row = row.ok_or_else(|| {
            invalid(format!(
                "the tenant has no identity provider {provider}; add it with minikv idp add"
            ))
        })?;
        let stored = external_name::canonical(name, row.settings.ldap().is_some());
        if stored.len() > MAX_NAME_BYTES || external_name::subject_of(&stored).is_empty() {
            return Err(bad());
        }
        Ok((stored, Some(row)))
    }

    pub(crate) fn plan_policy(
        &mut self,
        mut change: AppliedChange,
        wanted: &DeclaredPolicy,
    ) -> Checked {
        let name = &wanted.name;
        if !is_word(name) {
            return Err(bad_name(("a policy", 1), name));
        }
        if builtin::find(name).is_some() {
            return Err(invalid("a built-in policy has this name"));
        }
        let tenant = match wanted.tenant.as_deref() {
            Some(SHARED) => ALL_TENANTS,
            Some(tenant) => self.tenant(tenant)?.0,
            None => {
                let has_own = self.has_policy(DEFAULT_TENANT, name)?;
                let has_shared = self.has_policy(ALL_TENANTS, name)?;
                let tenant = implied_scope(name, DEFAULT_TENANT, has_own, has_shared)?;
                change.tenant = Some(match tenant {
                    ALL_TENANTS => SHARED.to_owned(),
                    _ => TenantName::default().0,
                });
                tenant
            }
        };
        let key = rows::policy_key(tenant, name);
        let old: Option<rows::PolicyRow> = self.get(key.clone())?;
        change.created = old.is_none();
        if change.created {
            check_addressable(name)?;
        }
        if change.created && self.has_policy(ALL_TENANTS, name)? {
            return Err(invalid("a policy for all tenants has this name"));
        }
        let dialect = dialect_for(wanted.dialect, old.as_ref().map(|old| old.dialect))?;
        let new = rows::PolicyRow {
            text: Self::policy_text(
                &wanted.document,
                dialect,
                old.as_ref().map(|old| &*old.text),
            )?,
            changed_ms: self.ctx.now_ms(),
            dialect,
        };
        change.compare(
            &old.as_ref().map(describe_policy).unwrap_or_default(),
            &describe_policy(&new),
        );
        self.put(change, tenant, key, &new)
    }

    pub(crate) fn plan_group(
        &mut self,
        mut change: AppliedChange,
        wanted: &DeclaredGroup,
    ) -> Checked {
        let (tenant, _) = self.tenant(&wanted.tenant.0)?;
        (change.name, _) = self.principal(tenant, &wanted.name)?;
        let key = rows::group_key(tenant, &change.name);
        let old = self.get(key.clone())?;
        change.created = old.is_none();
        if change.created {
            check_addressable(&change.name)?;
        }
        let old = old.unwrap_or_else(|| rows::Group {
            enabled: true,
            policies: Vec::new(),
            created_ms: self.ctx.now_ms(),
        });
        let mut new = old.clone();
        new.enabled = wanted.enabled.unwrap_or(old.enabled);
        if let Some(names) = &wanted.policies {
            new.policies = self.policy_names(tenant, names)?;
        }
        change.compare(&describe_group(&old), &describe_group(&new));
        self.put(change, tenant, key, &new)
    }

    fn group_names(&mut self, tenant: TenantId, names: &[String]) -> Checked<Vec<String>> {
        if names.len() > MAX_GROUPS_PER_USER {
            return Err(invalid(format!(
                "a user can be in at most {MAX_GROUPS_PER_USER} groups"
            )));
        }
        for name in names {
            if external_name::provider_of(name).is_some() {
                return Err(invalid(format!(
                    "an identity provider determines the members of {name}"
                )));
            }
            if self
                .get::<rows::Group>(rows::group_key(tenant, name))?
                .is_none()
            {
                return Err(invalid(format!(
                    "there is no group {name}; declare it under [[groups]]"
                )));
            }
        }
        Ok(without_duplicates(names))
    }

    pub(crate) fn plan_user(
        &mut self,
        mut change: AppliedChange,
        wanted: &DeclaredUser,
    ) -> Checked {
        let (tenant, _) = self.tenant(&wanted.tenant.0)?;
        (change.name, _) = self.principal(tenant, &wanted.name)?;
        let key = rows::user_key(tenant, &change.name);
        let old = self.get(key.clone())?;
        change.created = old.is_none();
        if change.created {
            check_addressable(&change.name)?;
        }
        let old =
            old.unwrap_or_else(|| rows::User::created_by_admin(&change.name, self.ctx.now_ms()));
        let mut new = old.clone();
        new.enabled = wanted.enabled.unwrap_or(old.enabled);
        new.self_service_keys = wanted.self_service_keys.unwrap_or(old.self_service_keys);
        if let Some(names) = &wanted.policies {
            new.policies = self.policy_names(tenant, names)?;
        }
        if let Some(names) = &wanted.groups {
            new.groups = self.group_names(tenant, names)?;
        }
        change.compare(&describe_user(&old), &describe_user(&new));
        self.put(change, tenant, key, &new)
    }

    fn key_owner(
        &mut self,
        tenant: TenantId,
        wanted: &DeclaredKey,
    ) -> Checked<(String, rows::User)> {
        if wanted.user == rows::ROOT_USER && tenant == DEFAULT_TENANT && wanted.claims.is_none() {
            return Ok((wanted.user.clone(), rows::User::root()));
        }
        let (name, provider) = self.principal(tenant, &wanted.user)?;
        if wanted.claims.is_some() && provider.is_none_or(|row| row.settings.oidc().is_none()) {
            return Err(invalid(
                "only the keys of OpenID Connect users can have claims",
            ));
        }
        let user = self.get(rows::user_key(tenant, &name))?;
        let user = user.ok_or_else(|| {
            invalid(format!(
                "there is no user {name}; declare it under [[users]]"
            ))
        })?;
        Ok((name, user))
    }

    /// Ignores a row that the deletion of its user has left behind.
    fn live_key(&mut self, id: &str) -> Checked<Option<rows::Key>> {
        let Some(key) = self.get::<rows::Key>(rows::access_key(id))? else {
            return Ok(None);
        };
        let owner: Option<rows::User> =
            self.get(rows::user_key(TenantId(key.tenant), &key.user))?;
        let is_live =
            key.user == rows::ROOT_USER || owner.is_some_and(|owner| owner.id == key.user_id);
        Ok(is_live.then_some(key))
    }

    pub(crate) fn plan_key(&mut self, mut change: AppliedChange, wanted: &DeclaredKey) -> Checked {
        let (ctx, id) = (self.ctx, &wanted.access_key);
        if !is_access_key(id) {
            return Err(bad_name(("an access key", 3), id));
        }
        if wanted.secret_env.is_some() || wanted.secret_file.is_some() {
            return Err(invalid(
                "secret-env and secret-file are valid only in a file; send the secret itself",
            ));
        }
        let (tenant, settings) = self.tenant(&wanted.tenant.0)?;
        let (user, owner) = self.key_owner(tenant, wanted)?;
        let old = self.live_key(id)?;
        if ctx.keys().is_fixed(id) || old.as_ref().is_some_and(|old| old.user_id != owner.id) {
            return Err(invalid("it belongs to another user"));
        }
        let seal = |secret: &str| {
            if secret.len() < MIN_SECRET_BYTES {
                return Err(invalid(format!(
                    "a secret must have at least {MIN_SECRET_BYTES} characters"
                )));
            }
            ctx.identities().seal(id, &secret.into())
        };
        change.created = old.is_none();
        let old = match (old, &wanted.secret) {
            (Some(old), _) => old,
            (None, Some(secret)) => rows::Key {
                own_names: settings.own_names,
                ..rows::Key::new(tenant, &user, &owner, seal(secret)?, ctx.now_ms())
            },
            (None, None) => {
                return Err(invalid("a new key needs secret-env, secret-file or secret"));
            }
        };
        let mut new = self.changed_key(old.clone(), wanted)?;
        let mut before = describe_key(&old);
        if change.created {
            before.user.clear();
        }
        change.compare(&before, &describe_key(&new));
        // Sealing the same secret again would end the key's sessions and tokens.
        if let Some(secret) = &wanted.secret
            && !old
                .secret
                .open(id, &ctx.ring())
                .is_ok_and(|old| Secret::new(old.expose_secret()) == Secret::new(secret))
        {
            new.secret = seal(secret)?;
            change.fields.push(FieldChange {
                field: "secret".to_owned(),
                old: Value::Null,
                new: Value::Null,
            });
        }
        self.put(change, tenant, rows::access_key(id), &new)
    }

    fn changed_key(&mut self, mut key: rows::Key, wanted: &DeclaredKey) -> Checked<rows::Key> {
        if let Some(enabled) = wanted.enabled {
            (key.enabled, key.disabled_by_owner) = (enabled, false);
        }
        key.expires_ms = match wanted.expires.as_deref() {
            None => key.expires_ms,
            Some("never") => None,
            Some(time) => Some(dates::parse_rfc3339(time).ok_or_else(|| {
                invalid("expires must be a time such as 2030-01-31T00:00:00Z, or \"never\"")
            })?),
        };
        key.name = wanted.name.clone().unwrap_or(key.name);
        key.description = wanted.description.clone().unwrap_or(key.description);
        check_key_labels(&key.name, &key.description).map_err(invalid)?;
        key.claims = wanted.claims.clone().or(key.claims);
        match wanted.policy.as_deref() {
            None if wanted.policy_dialect.is_some() => {
                return Err(invalid("policy-dialect requires a policy"));
            }
            None => {}
            Some("") => (key.policy, key.policy_dialect) = (None, Dialect::Aws),
            Some(text) => {
                key.policy_dialect = dialect_for(
                    wanted.policy_dialect,
                    key.policy.is_some().then_some(key.policy_dialect),
                )?;
                key.policy = Some(Self::policy_text(
                    text,
                    key.policy_dialect,
                    key.policy.as_deref(),
                )?);
            }
        }
        Ok(key)
    }
}
