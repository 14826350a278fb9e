//! Creates and changes tenants and users.
//!
//! Always true: deleting a user invalidates its keys in the same entry, because they refer to the
//! user's ID, which is never reused. Their rows are removed later.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use minikv_base::ids::TenantId;
use minikv_cluster::kv::{DirectoryPage, IdentityChange, IdentityView, ListWindow};
use minikv_config::users::DEMO_TENANT;
use minikv_model::auth::principal::DEFAULT_TENANT;

use super::access_keys::protect_login;
use super::bucket_grants::{delete_if_unused, is_generated};
use super::change::{
    ChangeError, Planned, StatusChange, UserRef, check_new_name, check_tenant_name, managed_user,
    may_pass_on, only_own_tenant, tenant, without_duplicates,
};
use super::departure::Departing;
use super::indexes::{KEYS, KeyOwner};
use super::list::Listed;
use super::list_pages::key_rows;
use super::rights::Rights;
use super::{Identities, rows};
use crate::advice::ErrorKind;
use crate::tenancy::metering;
use crate::tenancy::paging::TableReader;
use crate::tenancy::tenant::TenantSettings;

/// How often to look for rows that interrupted deletions have left behind.
const SWEEP_INTERVAL_MS: u64 = 86_400_000;

pub struct NewUser<'a> {
    /// None: the caller's tenant.
    pub tenant: Option<&'a str>,
    pub name: &'a str,
    pub policies: &'a [String],
}

/// Succeeds if a tenant has nothing left but generated policies. Returns its ID and their names.
fn deletable(
    view: &IdentityView<'_>,
    by: Rights<'_>,
    name: &str,
    departing: Option<Departing<'_>>,
) -> Listed<(TenantId, Vec<String>)> {
    if let Some(departing) = departing {
        settled!(departing.check(view)?);
    }
    let tenant = settled!(tenant(view, by, Some(name))?);
    if tenant.id == DEFAULT_TENANT || name == DEMO_TENANT {
        refuse!(InUse, "the tenant {name} is built in and cannot be deleted");
    }
    let users = rows::count_users(view, tenant.id)?;
    let (grants, others): (Vec<_>, Vec<_>) = rows::policies(view, Some(tenant.id))?
        .into_iter()
        .partition(|(_, policy, row)| is_generated(policy, row));
    let policies = others.len();
    let buckets = view.buckets_of(tenant.id)?.len();
    if users + policies + buckets > 0 {
        refuse!(
            TenantNotEmpty: "tenant {name} still has {buckets} buckets, {users} users and {policies} policies",
            "delete them first: minikv bucket ls, minikv user ls --tenant {name}, minikv policy ls --tenant {name}. \
             To delete everything, suspend the tenant and add --purge"
        );
    }
    if let Some((_, group, _)) = rows::groups(view, Some(tenant.id))?.first() {
        refuse!(
            TenantNotEmpty: "tenant {name} still has the group {group}",
            "delete it first with minikv group delete"
        );
    }
    if let Some((provider, _)) = rows::providers(view)?
        .iter()
        .find(|(_, row)| row.tenant == tenant.id.0)
    {
        refuse!(
            InUse,
            "tenant {name} still has an identity provider; delete it first: minikv idp delete {provider}"
        );
    }
    let grants = grants.into_iter().map(|(_, policy, _)| policy).collect();
    Ok(Ok((tenant.id, grants)))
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
        check_tenant_name(name)?;
        if name == DEMO_TENANT {
            let words = format!(
                "the tenant {name} is reserved for the HTTP port's demo; choose another name"
            );
            return Err(ChangeError::Exists(words));
        }
        let made = self.kv.create_tenant(name, settings.encode()).await?;
        made.ok_or_else(|| {
            ErrorKind::NameTaken.error(
                format!("tenant {name} already exists"),
                "list tenants with minikv tenant ls",
            )
        })
    }

    pub async fn delete_tenant(&self, by: Rights<'_>, name: &str) -> Result<(), ChangeError> {
        self.delete_empty_tenant(by, name, None).await
    }

    /// `departing`: the purge that this completes.
    pub(crate) async fn delete_empty_tenant(
        &self,
        by: Rights<'_>,
        name: &str,
        departing: Option<Departing<'_>>,
    ) -> Result<(), ChangeError> {
        if !by.all_tenants {
            return Err(only_own_tenant());
        }
        // Check first, so that a refusal deletes nothing.
        let look = |view: &IdentityView<'_>| deletable(view, by, name, departing);
        let (id, grants) = self.kv.identities(look).await??;
        for grant in &grants {
            self.change(&|view| delete_if_unused(view, id, grant))
                .await?;
        }
        metering::keep_name(&self.kv, name).await?;
        let plan = |view: &IdentityView<'_>| -> Planned<TenantId> {
            let (id, grants) = settled!(deletable(view, by, name, departing)?);
            if let Some(grant) = grants.first() {
                refuse!(
                    TenantNotEmpty: "tenant {name} still has the policy {grant}",
                    "delete it first with minikv policy delete"
                );
            }
            Ok(Ok((IdentityChange::DeleteTenant(id), id)))
        };
        let deleted = self.change(&plan).await?;
        // A row that remains has no effect, because tenant IDs are not reused.
        if let Err(error) = self.kv.set_tenant_rates(deleted, Default::default()).await {
            tracing::warn!(%error, tenant = name, "could not remove the rate limits of a deleted tenant");
        }
        if let Err(error) = self.remove_suspension(deleted).await {
            tracing::warn!(%error, tenant = name, "could not remove the suspension of a deleted tenant");
        }
        Ok(())
    }

    pub async fn create_user(&self, by: Rights<'_>, new: NewUser<'_>) -> Result<(), ChangeError> {
        let name = new.name;
        let user = rows::User {
            policies: without_duplicates(new.policies),
            ..rows::User::created_by_admin(name, self.kv.now_ms())
        };
        let plan = |view: &IdentityView<'_>| -> Planned<()> {
            let tenant = settled!(tenant(view, by, new.tenant)?);
            settled!(check_new_name(view, &tenant, "a user", name)?);
            if rows::user(view, tenant.id, name)?.is_some() {
                let of = tenant.name;
                refuse!(
                    NameTaken: "user {name} already exists in tenant {of}",
                    "list users with minikv user ls"
                );
            }
            for policy in new.policies {
                settled!(may_pass_on(view, by, tenant.id, policy)?);
            }
            let key = rows::user_key(tenant.id, name);
            Ok(Ok((IdentityChange::Put(key, rows::encode(&user)), ())))
        };
        self.change(&plan).await
    }

    pub async fn change_user(
        &self,
        by: Rights<'_>,
        who: UserRef<'_>,
        life: StatusChange,
    ) -> Result<(), ChangeError> {
        let plan = |view: &IdentityView<'_>| -> Planned<TenantId> {
            let (tenant, mut user) = settled!(managed_user(view, by, who)?);
            let key = rows::user_key(tenant.id, who.name);
            // The next sign-in would create the user again, without its restrictions.
            if life == StatusChange::Delete
                && user.external.is_some()
                && by.principal.is_owner(&user.id)
            {
                refuse!(
                    Denied,
                    "a user of an identity provider cannot delete itself"
                );
            }
            if life != StatusChange::Enable
                && by.principal.is_owner(&user.id)
                && let Some(login) = rows::key_of(view, who.name)?
            {
                settled!(protect_login(by, who.name, &login));
            }
            user.enabled = life == StatusChange::Enable;
            let change = match life {
                StatusChange::Delete => IdentityChange::Delete(key),
                StatusChange::Enable | StatusChange::Disable => {
                    IdentityChange::Put(key, rows::encode(&user))
                }
            };
            Ok(Ok((change, tenant.id)))
        };
        let tenant = self.change(&plan).await?;
        if life == StatusChange::Delete
            && let Err(error) = self.remove_rows_of(tenant, who.name).await
        {
            // The keys are already invalid. The next sweep removes their rows.
            self.swept_ms.store(0, Ordering::Relaxed);
            tracing::debug!(%error, "keys or attachment markers of deleted users were not removed");
        }
        Ok(())
    }

    /// Removes the keys and markers of a deleted user.
    async fn remove_rows_of(&self, tenant: TenantId, user: &str) -> Result<(), ChangeError> {
        self.remove_dead_keys(Some(KeyOwner::User(tenant, user)))
            .await?;
        self.remove_orphaned_markers(Some(&rows::user_key(tenant, user)))
            .await
    }

    /// Sweeps all keys and markers for those of deleted users and groups.
    pub(crate) async fn remove_orphans_if_due(&self) -> Result<(), ChangeError> {
        let now_ms = self.kv.now_ms();
        if now_ms.abs_diff(self.swept_ms.load(Ordering::Relaxed)) >= SWEEP_INTERVAL_MS {
            self.remove_dead_keys(None).await?;
            self.remove_orphaned_markers(None).await?;
            self.swept_ms.store(now_ms, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Enables or disables self-service access keys. Existing keys are not affected.
    pub async fn set_self_service(
        &self,
        by: Rights<'_>,
        who: UserRef<'_>,
        is_on: bool,
    ) -> Result<(), ChangeError> {
        self.change(&|view| {
            let (tenant, mut user) = settled!(managed_user(view, by, who)?);
            if is_on
                && !user.self_service_keys
                && user.external.is_some()
                && by.principal.is_owner(&user.id)
            {
                refuse!(
                    Denied,
                    "a user of an identity provider cannot turn on self-service for itself"
                );
            }
            user.self_service_keys = is_on;
            Ok(Ok((
                IdentityChange::Put(rows::user_key(tenant.id, who.name), rows::encode(&user)),
                (),
            )))
        })
        .await
    }

    pub(super) async fn remove_dead_keys(
        &self,
        of: Option<KeyOwner<'_>>,
    ) -> Result<(), ChangeError> {
        let owners = of.map(|owner| BTreeSet::from([owner]));
        let find = |view: &IdentityView<'_>, window: &ListWindow| {
            let (page, mut items) = (key_rows(view, KEYS, owners.as_ref(), window)?, Vec::new());
            for (id, key) in page.items {
                if rows::owner_of(view, &key)?.is_none() {
                    items.push((id, key));
                }
            }
            Ok(DirectoryPage {
                items,
                next: page.next,
            })
        };
        let mut reader = TableReader::unlimited(&self.kv);
        while let Some(dead) = reader.read(&find).await? {
            for (id, key) in dead {
                self.change(&|view| {
                    let change = if rows::key_of(view, &id)?.as_ref() == Some(&key) {
                        IdentityChange::Delete(rows::access_key(&id))
                    } else {
                        IdentityChange::Nothing
                    };
                    Ok(Ok((change, ())))
                })
                .await?;
            }
        }
        Ok(())
    }
}
