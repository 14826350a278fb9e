//! The user or key that an administrator queries, resolved as it would be for one of its own
//! requests.
//!
//! Always true: only a caller that may manage a user can see that user's permissions.

use std::sync::Arc;

use minikv_base::ids::TenantId;
use minikv_cluster::kv::{EngineError, IdentityView};
use minikv_config::client_snippets::shell_quoted;
use minikv_model::auth::member::DirectoryUser;
use minikv_model::auth::principal::{Principal, PrincipalRole};

use super::change::{ChangeError, UserRef, managed_key, managed_user};
use super::permissions::{Permissions, StoredUser};
use super::rights::Rights;
use super::{Identities, parse_all, rows};
use crate::tenancy::tenant::TenantSettings;

pub struct ExplainSubject {
    pub who: Arc<Principal>,
    /// The user as command-line options: `--user alice --tenant acme`. Empty if the user is not in
    /// the directory.
    pub named: String,
}

/// A subject, or the reason why all of its requests are rejected.
pub type SubjectLookup = Result<ExplainSubject, String>;

/// A user's rows, before its policies are parsed.
struct Read {
    tenant: TenantId,
    named: String,
    user: rows::User,
    permissions: Result<Permissions, String>,
    /// The name of its tenant, if the tenant has its own bucket namespace.
    own_names: Option<String>,
    revision: u64,
}

impl Identities {
    /// The caller itself. Its tenant is named, because root may be the one who follows the advice.
    pub async fn own_subject(&self, who: &Arc<Principal>) -> Result<ExplainSubject, ChangeError> {
        let tenant = self.tenant_name(who.tenant).await?.unwrap_or_default();
        Ok(ExplainSubject {
            who: Arc::clone(who),
            named: named(who.user_name(), &tenant),
        })
    }

    /// A user, as if it had an unrestricted key.
    pub async fn subject(
        &self,
        by: Rights<'_>,
        who: UserRef<'_>,
    ) -> Result<SubjectLookup, ChangeError> {
        let look = |view: &IdentityView<'_>| -> Result<Result<Read, ChangeError>, EngineError> {
            let (tenant, user) = settled!(managed_user(view, by, who)?);
            let has_own_names = TenantSettings::decode(&tenant.settings).own_names;
            Ok(Ok(Read {
                tenant: tenant.id,
                named: named(who.name, &tenant.name),
                permissions: StoredUser {
                    tenant: tenant.id,
                    name: who.name,
                    row: &user,
                }
                .permissions(view, None)?,
                user,
                own_names: has_own_names.then_some(tenant.name),
                revision: view.revision()?,
            }))
        };
        let read = self.kv.identities(look).await??;
        if !read.user.enabled {
            let words = format!(
                "the user is disabled; minikv user enable {}",
                read.named.trim_start_matches("--user ")
            );
            return Ok(Err(words));
        }
        let permissions = settled!(read.permissions);
        let member = DirectoryUser {
            user: who.name.into(),
            policies: parse_all(&permissions).map_err(minikv_cluster::kv::KvError::Damaged)?,
            profile: permissions.profile,
            narrowed_by: None,
            expires_ms: None,
            secret: "".into(),
            revision: read.revision,
        };
        let principal = Principal::member("", read.tenant, &read.user.id, member);
        Ok(Ok(ExplainSubject {
            who: Arc::new(principal.with_own_names(read.own_names.as_deref())),
            named: read.named,
        }))
    }

    /// The holder of an access key, with that key's permissions.
    pub async fn subject_with_key(
        &self,
        by: Rights<'_>,
        access_key: &str,
    ) -> Result<SubjectLookup, ChangeError> {
        // A key from the config file, which only root manages.
        if let Some(key) = self.keys.get(access_key)
            && self.keys.is_fixed(access_key)
            && (by.principal.role == PrincipalRole::Root || *by.principal.access_key == *access_key)
        {
            let (who, named) = (key.principal().clone(), String::new());
            return Ok(Ok(ExplainSubject { who, named }));
        }
        let look = |view: &IdentityView<'_>| -> Result<Result<_, ChangeError>, EngineError> {
            let key = settled!(managed_key(view, by, access_key)?);
            let tenant = TenantId(key.tenant);
            let user = rows::owner_of(view, &key)?;
            let tenant = view.tenant(tenant)?;
            let named = named(
                &key.user,
                &tenant.map(|tenant| tenant.name).unwrap_or_default(),
            );
            Ok(Ok((key, user.is_some_and(|user| user.enabled), named)))
        };
        let (key, is_user_enabled, named) = self.kv.identities(look).await??;
        let refused = match key {
            _ if !is_user_enabled => "the user is disabled; enable it with minikv user enable",
            key if !key.enabled => "the key is disabled; enable it with minikv access-key enable",
            key if self.has_expired(key.expires_ms) => {
                "the key has expired; create a new one with minikv access-key create"
            }
            _ => match self.read(access_key).await? {
                Some(key) => {
                    let who = key.principal().clone();
                    return Ok(Ok(ExplainSubject { who, named }));
                }
                None => {
                    "the key was just revoked, or its user no longer meets the identity provider's requirements"
                }
            },
        };
        Ok(Err(refused.to_owned()))
    }
}

fn named(user: &str, tenant: &str) -> String {
    let user = shell_quoted(user);
    match tenant {
        "default" => format!("--user {user}"),
        tenant => format!("--user {user} --tenant {tenant}"),
    }
}
