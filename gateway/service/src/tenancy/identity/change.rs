//! Shared logic for changing tenants, users, access keys and policies.
//!
//! ```text
//!   read: the caller's scope, the user, its policies ── decide ── one entry, only while all that is still true
//! ```
//! Always true:
//! * each change is a single entry, so it is atomic across a crash;
//! * a caller can manage only users and policies whose permissions it has itself (`rights`).

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use minikv_base::ids::TenantId;
use minikv_cluster::kv::{EngineError, IdentityChange, IdentityView, KvError, Tenant};
use minikv_config::users::is_word;
use minikv_model::auth::external_name::{self, MAX_NAME_BYTES};
use minikv_model::auth::policy::{Dialect, Policy};
use minikv_model::auth::principal::DEFAULT_TENANT;

use super::list::Listed;
use super::permissions::StoredUser;
use super::rights::Rights;
use super::rows::{self, ALL_TENANTS};
use super::{Identities, PolicyText, policy_text};
use crate::advice::{Advised, ErrorKind};
use crate::tenancy::tenant::{SHARED, is_system};

/// Why nothing was changed. The message says what to do.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ChangeError {
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    Exists(String),
    /// The item is still in use by something else.
    #[error("{0}")]
    InUse(String),
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    Denied(String),
    #[error(transparent)]
    Advised(#[from] Advised),
    #[error(transparent)]
    Kv(#[from] KvError),
}

impl ChangeError {
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(
            self,
            ChangeError::NotFound(_)
                | ChangeError::Advised(Advised {
                    kind: ErrorKind::Missing,
                    ..
                })
        )
    }
}

impl ErrorKind {
    pub(crate) fn error(self, cause: impl Into<String>, advice: impl Into<String>) -> ChangeError {
        self.advised(cause, advice).into()
    }
}

pub(super) type Planned<T> = Result<Result<(IdentityChange, T), ChangeError>, EngineError>;

/// A user, as a caller names it.
#[derive(Clone, Copy)]
pub struct UserRef<'a> {
    /// None: the caller's tenant.
    pub tenant: Option<&'a str>,
    pub name: &'a str,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StatusChange {
    Enable,
    Disable,
    Delete,
}

impl StatusChange {
    /// The action as a past participle, for messages.
    pub fn word(self) -> &'static str {
        match self {
            StatusChange::Enable => "enabled",
            StatusChange::Disable => "disabled",
            StatusChange::Delete => "deleted",
        }
    }
}

impl Identities {
    /// Commits the change that `plan` returns, and plans again if the rows have changed meanwhile.
    pub(super) fn change<'a, T: Send + 'a>(
        &'a self,
        plan: &'a (dyn Fn(&IdentityView<'_>) -> Planned<T> + Sync),
    ) -> BoxFuture<'a, Result<T, ChangeError>> {
        Box::pin(self.kv.change_identity(plan))
    }
}

// ---- helpers shared by the plans ----

/// Checks which policies a caller may grant and which users it may manage. It parses each policy
/// once, because many users share a few policies.
pub(super) struct Delegation<'a> {
    view: &'a IdentityView<'a>,
    by: Rights<'a>,
    checked: BTreeMap<(TenantId, String), Result<(), ChangeError>>,
}

impl<'a> Delegation<'a> {
    pub fn new(view: &'a IdentityView<'a>, by: Rights<'a>) -> Delegation<'a> {
        Delegation {
            view,
            by,
            checked: BTreeMap::new(),
        }
    }

    pub fn policy(&mut self, tenant: TenantId, name: &str) -> Listed<()> {
        let key = (tenant, name.to_owned());
        if let Some(result) = self.checked.get(&key) {
            return Ok(result.clone());
        }
        let result = may_pass_on(self.view, self.by, tenant, name)?;
        self.checked.insert(key, result.clone());
        Ok(result)
    }

    pub fn policies(&mut self, tenant: TenantId, names: &[String]) -> Listed<()> {
        for name in names {
            settled!(self.policy(tenant, name)?);
        }
        Ok(Ok(()))
    }

    /// A caller may manage itself if its key is unrestricted, and any user whose permissions it
    /// also has.
    pub fn user(&mut self, user: StoredUser<'_>) -> Listed<()> {
        if !is_own(self.by, user.row) && !self.by.is_unrestricted() {
            let mut names = user.policy_names(self.view, None)?;
            if user.row.external.is_some() {
                for claims in rows::sessions_of(self.view, user.row)?
                    .into_iter()
                    .filter_map(|session| session.claims)
                {
                    names.extend(user.policy_names(self.view, Some(&claims))?);
                }
            }
            for (name, _) in names {
                settled!(self.policy(user.tenant, &name)?);
            }
        }
        Ok(Ok(()))
    }
}

/// Checks the name of a new user or group. `what` is one of these two words, with its article.
pub(super) fn check_new_name(
    view: &IdentityView<'_>,
    tenant: &Tenant,
    what: &str,
    name: &str,
) -> Listed<()> {
    if is_word(name) {
        return Ok(check_addressable(name));
    }
    let is_subject = name.len() <= MAX_NAME_BYTES && !external_name::subject_of(name).is_empty();
    let Some(provider) =
        external_name::provider_of(name).filter(|provider| is_subject && is_word(provider))
    else {
        return Ok(Err(bad_name((what, 1), name)));
    };
    if rows::provider(view, provider)?.is_none_or(|row| row.tenant != tenant.id.0) {
        refuse!(
            Invalid,
            "a name with a colon refers to {what} of an identity provider, but tenant {} has no provider {provider}",
            tenant.name
        );
    }
    Ok(Ok(()))
}

/// Rejects the names that clients remove from the path of a URL. Earlier releases accepted them.
pub fn check_addressable(new_name: &str) -> Result<(), ChangeError> {
    if matches!(new_name, "." | "..") {
        return Err(ChangeError::Invalid(format!(
            "`{new_name}` cannot be a name, because it has a special meaning in URLs; choose another name"
        )));
    }
    Ok(())
}

/// Checks the name of a new tenant.
pub fn check_tenant_name(name: &str) -> Result<(), ChangeError> {
    if !is_word(name) {
        return Err(bad_name(("a tenant", 1), name));
    }
    if name.starts_with('.') {
        let why = "tenant names that begin with a dot are reserved; choose another name";
        return Err(ChangeError::Invalid(why.to_owned()));
    }
    Ok(())
}

pub fn without_duplicates(names: &[String]) -> Vec<String> {
    let mut once: Vec<String> = Vec::with_capacity(names.len());
    for name in names {
        if !once.contains(name) {
            once.push(name.clone());
        }
    }
    once
}

/// The tenant that a caller names, or its own.
pub(super) fn tenant(
    view: &IdentityView<'_>,
    by: Rights<'_>,
    name: Option<&str>,
) -> Result<Result<Tenant, ChangeError>, EngineError> {
    let found = match name {
        None => view.tenant(by.principal.tenant)?,
        Some(name) => view.tenant_named(name)?.filter(|_| !is_system(name)),
    };
    Ok(match found {
        Some(tenant) if by.reaches(tenant.id) => Ok(tenant),
        // Do not reveal whether the tenant exists.
        _ if !by.all_tenants => Err(only_own_tenant()),
        _ => Err(ErrorKind::Missing.error(
            format!("there is no tenant {}", name.unwrap_or_default()),
            "list tenants with minikv tenant ls, or create it with minikv tenant create",
        )),
    })
}

/// The tenant that a policy belongs to, or `ALL_TENANTS`. `of` is the tenant that the caller names.
pub(super) fn scope(
    view: &IdentityView<'_>,
    by: Rights<'_>,
    of: Option<&str>,
    policy: &str,
) -> Listed<TenantId> {
    let exists = |tenant| view.get(&rows::policy_key(tenant, policy));
    Ok(match of {
        Some(SHARED) if by.all_tenants => Ok(ALL_TENANTS),
        None if by.all_tenants => {
            let (own, shared) = (exists(by.principal.tenant)?, exists(ALL_TENANTS)?);
            implied_scope(policy, by.principal.tenant, own.is_some(), shared.is_some())
        }
        of => tenant(view, by, of)?.map(|tenant| tenant.id),
    })
}

/// The scope of a policy that is named without a tenant: a shared policy stays shared, and any other
/// belongs to the caller's tenant.
pub fn implied_scope(
    policy: &str,
    own: TenantId,
    has_own: bool,
    has_shared: bool,
) -> Result<TenantId, ChangeError> {
    match (has_own, has_shared) {
        (true, true) => Err(ChangeError::Invalid(format!(
            "your tenant has a policy {policy}, and so do all tenants; specify the tenant, or `{SHARED}` for all"
        ))),
        (false, true) => Ok(ALL_TENANTS),
        (_, false) => Ok(own),
    }
}

/// Looks up a user that the caller may manage.
pub(super) fn managed_user(
    view: &IdentityView<'_>,
    by: Rights<'_>,
    who: UserRef<'_>,
) -> Result<Result<(Tenant, rows::User), ChangeError>, EngineError> {
    let tenant = settled!(tenant(view, by, who.tenant)?);
    let Some(user) = rows::user(view, tenant.id, who.name)? else {
        let (name, of) = (who.name, &tenant.name);
        if who.tenant.is_none() && by.all_tenants {
            refuse!(
                Missing: "there is no user {name} in tenant {of}",
                "list the users of all tenants with minikv user ls, or select another tenant with --tenant NAME"
            );
        }
        refuse!(
            Missing: "there is no user {name} in tenant {of}",
            "list users with minikv user ls --tenant {of}"
        );
    };
    settled!(Delegation::new(view, by).user(StoredUser {
        tenant: tenant.id,
        name: who.name,
        row: &user
    })?);
    Ok(Ok((tenant, user)))
}

/// Like `managed_user`, but also finds the owner of root's additional keys.
pub(super) fn managed_key_owner(
    view: &IdentityView<'_>,
    by: Rights<'_>,
    who: UserRef<'_>,
) -> Listed<(Tenant, rows::User)> {
    if who.name != rows::ROOT_USER {
        return managed_user(view, by, who);
    }
    let (tenant, root) = (settled!(tenant(view, by, who.tenant)?), rows::User::root());
    if !by.principal.is_owner(&root.id) || !by.is_unrestricted() {
        refuse!(Denied, "only root can manage root's access keys");
    }
    if tenant.id != DEFAULT_TENANT {
        refuse!(
            Invalid,
            "root's access keys belong to the tenant default; specify a user of {} with --user NAME",
            tenant.name
        );
    }
    Ok(Ok((tenant, root)))
}

/// Whether `user` is the caller, and the caller's key has all of the user's permissions.
pub(super) fn is_own(by: Rights<'_>, user: &rows::User) -> bool {
    by.principal.is_owner(&user.id) && by.is_whole()
}

pub(super) fn managed_key(
    view: &IdentityView<'_>,
    by: Rights<'_>,
    access_key: &str,
) -> Result<Result<rows::Key, ChangeError>, EngineError> {
    let none = || {
        let cause = format!("there is no access key {access_key}");
        Ok(Err(
            ErrorKind::Missing.error(cause, "list keys with minikv access-key ls")
        ))
    };
    let Some(key) = rows::key_of(view, access_key)? else {
        return none();
    };
    let tenant = TenantId(key.tenant);
    let of_tenant = view.tenant(tenant)?.filter(|_| by.reaches(tenant));
    let Some(of_tenant) = of_tenant else {
        return none();
    };
    let who = UserRef {
        tenant: Some(&of_tenant.name),
        name: &key.user,
    };
    let (_, user) = settled!(managed_key_owner(view, by, who)?);
    match user.id == key.user_id {
        true => Ok(Ok(key)),
        false => none(),
    }
}

/// Whether the caller may attach the named policy to a user of this tenant.
pub(super) fn may_pass_on(
    view: &IdentityView<'_>,
    by: Rights<'_>,
    tenant: TenantId,
    name: &str,
) -> Result<Result<(), ChangeError>, EngineError> {
    Ok(match policy_text(view, tenant, name)? {
        None => Err(no_policy(name)),
        Some(PolicyText::BuiltIn(builtin)) => covers(by, name, &builtin.policy),
        Some(PolicyText::Put(row)) => covers_stored(by, name, &row),
    })
}

pub(super) fn covers_stored(
    by: Rights<'_>,
    name: &str,
    row: &rows::PolicyRow,
) -> Result<(), ChangeError> {
    covers(by, name, &parse(row.text.as_bytes(), row.dialect)?)
}

/// The dialect of a policy that is being written. `stored`: that of the policy it replaces.
pub fn dialect_for(
    requested: Option<Dialect>,
    stored: Option<Dialect>,
) -> Result<Dialect, ChangeError> {
    match (requested, stored) {
        (Some(requested), Some(stored)) if requested != stored => {
            Err(ChangeError::Exists(format!(
                "the existing policy has the {stored} dialect, which cannot change; create a new policy or access key with the {requested} dialect"
            )))
        }
        _ => Ok(stored.or(requested).unwrap_or_default()),
    }
}

pub(super) fn covers(by: Rights<'_>, name: &str, policy: &Policy) -> Result<(), ChangeError> {
    by.covers(policy).map_err(|action| {
        ChangeError::Denied(format!(
            "the policy {name} covers {}, which your own policies do not allow unconditionally on all resources; you cannot grant more permissions than you have",
            action.name()
        ))
    })
}

pub fn parse(text: &[u8], dialect: Dialect) -> Result<Policy, ChangeError> {
    let parsed = Policy::parse_user(text, dialect);
    parsed.map_err(|error| ChangeError::Invalid(error.to_string()))
}

/// Parses a policy that is about to be stored.
pub(crate) fn parse_new(text: &[u8], dialect: Dialect) -> Result<Policy, ChangeError> {
    let policy = parse(text, dialect)?;
    policy
        .check_denials()
        .map_err(|error| ChangeError::Invalid(error.to_string()))?;
    Ok(policy)
}

// ---- errors ----

pub(super) fn only_own_tenant() -> ChangeError {
    ErrorKind::OtherTenant.error(
        "you can manage only your own tenant",
        "omit --tenant and --all-tenants, or use the key of an administrator of all tenants",
    )
}

/// Builds the error for an invalid name. `what` is the kind of thing being named, with its article,
/// and `least` is the minimum length of the name.
pub fn bad_name((what, least): (&str, usize), name: &str) -> ChangeError {
    let shown = &name[..name.floor_char_boundary(128)];
    let more = if shown.len() < name.len() { "…" } else { "" };
    ChangeError::Invalid(format!(
        "`{shown}{more}` cannot be the name of {what}: use {least} to 128 letters, digits or any of `-_.@+`"
    ))
}

pub(super) fn no_policy(name: &str) -> ChangeError {
    ErrorKind::Missing.error(
        format!("there is no policy {name}"),
        format!(
            "list policies with minikv policy ls, or create it with minikv policy put {name} FILE; add --tenant NAME for another tenant's users"
        ),
    )
}
