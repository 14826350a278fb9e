//! Creates and changes tenants and users.
//!
//! Always true: deleting a user invalidates its keys in the same entry, because they refer to the
//! user's ID, which is never reused. Their rows are removed later.

use minikv_base::env::random;
use minikv_base::ids::TenantId;
use minikv_cluster::kv::{EngineError, IdentityChange, IdentityView, KvError};
use minikv_model::auth::principal::DEFAULT_TENANT;
use minikv_model::config::users::{DEMO_TENANT, is_word};
use minikv_model::object::etag::hex;

use super::change::{
    ChangeError, Planned, StatusChange, UserRef, bad_name, managed_user, may_pass_on,
    only_own_tenant, tenant,
};
use super::rights::Rights;
use super::{Identities, rows};
use crate::tenancy::tenant::TenantSettings;

pub struct NewUser<'a> {
    /// None: the caller's tenant.
    pub tenant: Option<&'a str>,
    pub name: &'a str,
    pub policies: &'a [String],
}

impl Identities {
    pub async fn create_tenant(
        &self,
        by: Rights<'_>,
        name: &str,
        settings: TenantSettings,
    ) -> Result<TenantId, ChangeError> {
        if !by.all_tenants {
            return Err(only_own_tenant());
        }
        if !is_word(name) {
            return Err(bad_name(("a tenant", 1), name));
        }
        if name == DEMO_TENANT {
            let words = format!(
                "the tenant {name} is reserved for the HTTP port's demo; choose another name"
            );
            return Err(ChangeError::Exists(words));
        }
        let made = self.kv.create_tenant(name, settings.encode()).await?;
        made.ok_or_else(|| {
            ChangeError::Exists(format!(
                "tenant {name} already exists; list tenants with minikv tenant ls"
            ))
        })
    }

    pub async fn delete_tenant(&self, by: Rights<'_>, name: &str) -> Result<(), ChangeError> {
        let plan = |view: &IdentityView<'_>| -> Planned<()> {
            if !by.all_tenants {
                return Ok(Err(only_own_tenant()));
            }
            let tenant = settled!(tenant(view, by, Some(name))?);
            if tenant.id == DEFAULT_TENANT || name == DEMO_TENANT {
                refuse!(InUse, "the tenant {name} is built in and cannot be deleted");
            }
            let users = rows::users(view, Some(tenant.id))?.len();
            let policies = rows::policies(view, Some(tenant.id))?.len();
            let buckets = view.buckets()?.into_iter();
            let buckets = buckets.filter(|bucket| bucket.tenant == tenant.id).count();
            if users + policies + buckets > 0 {
                refuse!(
                    InUse,
                    "tenant {name} still has {buckets} buckets, {users} users and {policies} policies; delete them first: \
                     minikv bucket ls, minikv user ls --tenant {name}, minikv policy ls --tenant {name}"
                );
            }
            Ok(Ok((IdentityChange::DeleteTenant(tenant.id), ())))
        };
        self.kv.change_identity(plan).await
    }

    pub async fn create_user(&self, by: Rights<'_>, new: NewUser<'_>) -> Result<(), ChangeError> {
        let name = new.name;
        if !is_word(name) {
            return Err(bad_name(("a user", 1), name));
        }
        let mut id = [0; 32];
        random::fill(&mut id);
        // Set the top bit, because IDs with many leading zeros belong to tenants.
        id[0] |= 0x80;
        let (id, now_ms) = (hex(&id), self.kv.now_ms());
        let plan = |view: &IdentityView<'_>| -> Planned<()> {
            let tenant = settled!(tenant(view, by, new.tenant)?);
            if rows::user(view, tenant.id, name)?.is_some() {
                refuse!(
                    Exists,
                    "user {name} already exists in tenant {}; list users with minikv user ls",
                    tenant.name
                );
            }
            for policy in new.policies {
                settled!(may_pass_on(view, by, tenant.id, policy)?);
            }
            let user = rows::User {
                id: id.clone(),
                enabled: true,
                policies: without_doubles(new.policies),
                created_ms: now_ms,
            };
            let key = rows::user_key(tenant.id, name);
            Ok(Ok((IdentityChange::Put(key, rows::encode(&user)), ())))
        };
        self.kv.change_identity(plan).await
    }

    pub async fn change_user(
        &self,
        by: Rights<'_>,
        who: UserRef<'_>,
        life: StatusChange,
    ) -> Result<(), ChangeError> {
        let plan = |view: &IdentityView<'_>| -> Planned<()> {
            let (tenant, mut user) = settled!(managed_user(view, by, who)?);
            let key = rows::user_key(tenant.id, who.name);
            user.enabled = life == StatusChange::Enable;
            let change = match life {
                StatusChange::Delete => IdentityChange::Delete(key),
                StatusChange::Enable | StatusChange::Disable => {
                    IdentityChange::Put(key, rows::encode(&user))
                }
            };
            Ok(Ok((change, ())))
        };
        self.kv.change_identity(plan).await?;
        if life == StatusChange::Delete {
            // The keys are already invalid. Any rows left now are removed when the next user is
            // deleted.
            if let Err(error) = self.remove_dead_keys().await {
                tracing::debug!(%error, "keys of deleted users were not removed");
            }
        }
        Ok(())
    }

    async fn remove_dead_keys(&self) -> Result<(), KvError> {
        loop {
            let plan = |view: &IdentityView<'_>| -> Result<Result<_, KvError>, EngineError> {
                for (id, key) in rows::keys(view)? {
                    let user = rows::user(view, TenantId(key.tenant), &key.user)?;
                    if user.is_none_or(|user| user.id != key.user_id) {
                        let change = IdentityChange::Delete(rows::access_key(&id));
                        return Ok(Ok((change, true)));
                    }
                }
                Ok(Ok((IdentityChange::Nothing, false)))
            };
            if !self.kv.change_identity(plan).await? {
                return Ok(());
            }
        }
    }
}

fn without_doubles(names: &[String]) -> Vec<String> {
    let mut once: Vec<String> = Vec::with_capacity(names.len());
    for name in names {
        if !once.contains(name) {
            once.push(name.clone());
        }
    }
    once
}
