//! Stores which tenants are suspended, and caches that for requests.
//!
//! A suspension is an identity row, so changing it raises the identity revision that a request reads
//! with its bucket.
//!
//! Always true:
//! * the cache is valid only at the revision at which it was read. A change therefore applies, on
//!   every server, to every request that starts after the change's response;
//! * the default tenant is never suspended.
//!
//! Elsewhere: what a suspension forbids (`auth::suspension`).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_base::ids::TenantId;
use minikv_cluster::kv::{
    EngineError, IdentityChange, IdentityView, KvError, ListWindow, SUSPENSION_ROWS, Tenant,
};
use minikv_config::users::DEMO_TENANT;
use minikv_model::auth::principal::{DEFAULT_TENANT, Principal};
use minikv_model::auth::suspension::{AccessKind, Suspension, Suspensions};
use minikv_model::object::dates;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::change::{ChangeError, only_own_tenant, tenant};
use super::list::Listed;
use super::rights::Rights;
use super::{Identities, NotConfirmed, rows};

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Suspension")]
pub struct SuspensionLine {
    /// Whether reads are still allowed.
    pub read_only: bool,
    pub since: String,
}

impl From<Suspension> for SuspensionLine {
    fn from(suspension: Suspension) -> SuspensionLine {
        SuspensionLine {
            read_only: suspension.read_only,
            since: dates::rfc3339(suspension.since_ms),
        }
    }
}

pub(super) fn row_key(tenant: TenantId) -> Bytes {
    rows::key(SUSPENSION_ROWS, tenant, "")
}

pub(super) fn read(
    view: &IdentityView<'_>,
    tenant: TenantId,
) -> Result<Option<Suspension>, EngineError> {
    let row = view.get(&row_key(tenant))?;
    row.map(|row| rows::decode("a tenant's suspension", &row))
        .transpose()
}

/// Signing in counts as a read, because a user of an identity provider cannot read without it.
pub(super) fn check_sign_in(view: &IdentityView<'_>, tenant: TenantId) -> Listed<()> {
    let suspensions = Suspensions {
        of_caller: read(view, tenant)?,
        of_bucket: None,
    };
    let checked = suspensions.check(Principal::nobody(), AccessKind::Read);
    Ok(checked.map_err(|suspended| ChangeError::Denied(suspended.to_string())))
}

/// Anonymous callers have no tenant.
fn can_be_suspended(tenant: TenantId) -> bool {
    tenant != DEFAULT_TENANT && tenant != Principal::nobody().tenant
}

/// What is known at one identity revision. The default is true of revision 0, which has no rows.
#[derive(Default)]
pub(super) struct SuspensionCache {
    revision: u64,
    /// If no tenant is suspended, one read serves all of them.
    has_any: bool,
    tenants: BTreeMap<TenantId, Option<Suspension>>,
}

impl SuspensionCache {
    fn get(&self, tenant: TenantId, revision: u64) -> Option<Option<Suspension>> {
        if self.revision < revision {
            None
        } else if self.has_any {
            self.tenants.get(&tenant).copied()
        } else {
            Some(None)
        }
    }

    fn add(&mut self, read: SuspensionCache) {
        if read.revision > self.revision {
            *self = read;
        } else if read.revision == self.revision {
            self.tenants.extend(read.tenants);
        }
    }
}

/// Looks up a tenant that the caller may suspend or delete.
pub(super) fn customer(view: &IdentityView<'_>, by: Rights<'_>, name: &str) -> Listed<Tenant> {
    if !by.all_tenants {
        return Ok(Err(only_own_tenant()));
    }
    let found = settled!(tenant(view, by, Some(name))?);
    if !can_be_suspended(found.id) || name == DEMO_TENANT {
        refuse!(
            InUse,
            "the tenant {name} is built in and cannot be suspended or deleted"
        );
    }
    if found.id == by.principal.tenant {
        refuse!(
            InUse,
            "you cannot suspend your own tenant, because you could not resume it"
        );
    }
    Ok(Ok(found))
}

impl Identities {
    /// Whether no tenant is suspended at an identity revision that the request has read, or at a
    /// later one. False if that is not known yet.
    pub(crate) fn has_no_suspensions(&self, revision: u64) -> bool {
        let cache = self.suspensions.read();
        cache.revision >= revision && !cache.has_any
    }

    /// A tenant's suspension at an identity revision that the request has read, or at a later one.
    pub(crate) async fn suspension(
        &self,
        tenant: TenantId,
        revision: u64,
    ) -> Result<Option<Suspension>, KvError> {
        if !can_be_suspended(tenant) {
            return Ok(None);
        }
        let cached = self.suspensions.read().get(tenant, revision);
        match cached {
            Some(known) => Ok(known),
            None => self.read_suspension(tenant).await,
        }
    }

    fn read_suspension(
        &self,
        tenant: TenantId,
    ) -> BoxFuture<'_, Result<Option<Suspension>, KvError>> {
        Box::pin(async move {
            let one = ListWindow {
                rows: 1,
                ..ListWindow::FIRST
            };
            let look = |view: &IdentityView<'_>| -> Result<_, EngineError> {
                let has_any = !view.kind_page(SUSPENSION_ROWS, &one)?.items.is_empty();
                Ok((view.revision()?, has_any, read(view, tenant)?))
            };
            let (revision, has_any, found) = self.kv.identities(look).await?;
            self.suspensions.write().add(SuspensionCache {
                revision,
                has_any,
                tenants: BTreeMap::from([(tenant, found)]),
            });
            Ok(found)
        })
    }

    /// Like `confirm_now`, and also returns the suspension of the caller's tenant.
    pub async fn confirm_with_suspension(
        &self,
        who: &Arc<Principal>,
    ) -> Result<(Arc<Principal>, Suspensions), NotConfirmed> {
        // Root must be able to diagnose a cluster whose directory is unavailable.
        if who.member.is_none() && !can_be_suspended(who.tenant) {
            return Ok((who.clone(), Suspensions::default()));
        }
        let revision = self.kv.identities(|view| view.revision()).await?;
        let who = self.confirm(who, revision).await?;
        let suspensions = Suspensions {
            of_caller: self.suspension(who.tenant, revision).await?,
            of_bucket: None,
        };
        Ok((who, suspensions))
    }

    /// Suspends a tenant, or changes whether its suspension allows reads.
    pub async fn suspend_tenant(
        &self,
        by: Rights<'_>,
        name: &str,
        read_only: bool,
    ) -> Result<Suspension, ChangeError> {
        let now_ms = self.kv.now_ms();
        self.change(&|view| {
            let id = settled!(customer(view, by, name)?).id;
            let old = read(view, id)?;
            let new = Suspension {
                read_only,
                since_ms: old.map_or(now_ms, |old| old.since_ms),
            };
            let change = if old == Some(new) {
                IdentityChange::Nothing
            } else {
                IdentityChange::Put(row_key(id), rows::encode(&new))
            };
            Ok(Ok((change, new)))
        })
        .await
    }

    /// Does nothing if the tenant is not suspended.
    pub async fn resume_tenant(&self, by: Rights<'_>, name: &str) -> Result<(), ChangeError> {
        if !by.all_tenants {
            return Err(only_own_tenant());
        }
        let look = |view: &IdentityView<'_>| tenant(view, by, Some(name));
        let found = self.kv.identities(look).await??;
        self.remove_suspension(found.id).await
    }

    pub(super) async fn remove_suspension(&self, tenant: TenantId) -> Result<(), ChangeError> {
        let key = row_key(tenant);
        self.change(&|view| {
            let change = match view.get(&key)? {
                Some(_) => IdentityChange::Delete(key.clone()),
                None => IdentityChange::Nothing,
            };
            Ok(Ok((change, ())))
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The reads of concurrent requests can finish in any order.
    #[test]
    fn late_read_of_an_older_revision_does_not_replace_a_newer_one() {
        let (acme, other) = (TenantId(2), TenantId(3));
        let suspended = Some(Suspension {
            read_only: false,
            since_ms: 1,
        });
        let at = |revision, found: Option<Suspension>| SuspensionCache {
            revision,
            has_any: found.is_some(),
            tenants: BTreeMap::from([(acme, found)]),
        };
        let mut cache = SuspensionCache::default();
        cache.add(at(8, suspended));
        cache.add(at(7, None));
        assert_eq!(cache.get(acme, 8), Some(suspended));
        assert_eq!((cache.get(other, 8), cache.get(acme, 9)), (None, None));
        cache.add(at(9, None));
        assert_eq!(cache.get(other, 9), Some(None));
    }
}
