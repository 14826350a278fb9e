//! Reads and changes users, access keys and policies on behalf of a gateway. Only the gateway
//! interprets the rows.
//!
//! ```text
//!   read rows and identity revision in one view ── decide ── write if the revision is unchanged ── otherwise start over
//! ```
//! Always true: the rows on which a change was based are all still current when it is committed.
//!
//! Elsewhere: the revision and its rule (`state::identity`).

use std::sync::Arc;

use bytes::Bytes;
use minikv_base::ids::TenantId;
use minikv_base::types::{
    AccountId, Bucket, IdentityChange, KvError, Limit, Refusal, SharedTable, Tenant,
};
use minikv_proto::rates::TenantRates;
use minikv_proto::{entry as wire, row};
use minikv_state::apply_result::Done;
use minikv_state::cluster_version::{ClusterVersion, VersionRow};
use minikv_state::entry::Body;
use minikv_state::identity::TABLE;
use minikv_state::{keys, read};
use minikv_storage::engine::{EngineError, View};
use minikv_storage::log::WriteKind;

use super::{Outcome, lookup, rates, tables};
use crate::shard::router::Router;
use crate::store::index_catalog::{DirectoryIndex, IndexTerm};

/// The maximum number of attempts to plan a change. Identities can be changed concurrently, and
/// only one of several concurrent changes succeeds.
const MAX_REPLANS: usize = 256;

/// A consistent view of the identities, and of the other rows of group 0.
pub struct IdentityView<'a> {
    pub(super) view: &'a dyn View,
}

impl IdentityView<'_> {
    /// The identity revision, which every change increments. Anything read at the current revision
    /// is still valid.
    pub fn revision(&self) -> Result<u64, EngineError> {
        read::identity(self.view)
    }

    /// Whether the store had cluster version `version` when it was created. `version` must be 7 or
    /// later.
    pub fn was_created_with(&self, version: ClusterVersion) -> Result<bool, EngineError> {
        Ok(VersionRow::read(self.view)?.was_created_with(version))
    }

    /// The row with this key.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(read::opaque(self.view, TABLE, key)?.map(|row| row.value))
    }

    /// All rows whose keys begin with `prefix`, sorted, with the prefix removed from the keys.
    pub fn all(&self, prefix: &[u8]) -> Result<Vec<(Bytes, Bytes)>, EngineError> {
        read::opaques(self.view, TABLE, prefix)
    }

    pub fn tenant(&self, id: TenantId) -> Result<Option<Tenant>, EngineError> {
        Ok(read::tenant(self.view, id)?.map(tenant_of_row))
    }

    /// Sorted by ID.
    pub fn tenants(&self) -> Result<Vec<Tenant>, EngineError> {
        let tenants = read::tenants(self.view)?.into_iter();
        Ok(tenants.map(tenant_of_row).collect())
    }

    /// The buckets of all tenants, sorted by name.
    pub fn buckets(&self) -> Result<Vec<Bucket>, EngineError> {
        read::buckets(self.view, "").collect()
    }

    /// Like `all`, but may omit rows that have none of the terms. `prefix` begins with the index's ID.
    pub fn candidates(
        &self,
        index: DirectoryIndex,
        prefix: &[u8],
        terms: &[IndexTerm],
    ) -> Result<Vec<(Bytes, Bytes)>, EngineError> {
        lookup::identities(self.view, index, prefix, terms)
    }

    /// Visits the keys that `all` would return.
    pub fn each_key(&self, prefix: &[u8], visit: &mut dyn FnMut(&[u8])) -> Result<(), EngineError> {
        let range = keys::opaques_of(TABLE, prefix);
        for found in self.view.scan(&range.from, &range.to) {
            visit(&found?.0[range.from.len()..]);
        }
        Ok(())
    }

    pub fn tenant_named(&self, name: &str) -> Result<Option<Tenant>, EngineError> {
        lookup::tenant_id(self.view, name)?.map_or(Ok(None), |id| self.tenant(id))
    }

    pub fn bucket(&self, name: &str) -> Result<Option<Bucket>, EngineError> {
        read::bucket_by_name(self.view, name)
    }

    /// Sorted by name.
    pub fn buckets_of(&self, tenant: TenantId) -> Result<Vec<Bucket>, EngineError> {
        lookup::buckets_of(self.view, tenant)
    }

    pub fn limit(&self, account: AccountId) -> Result<Limit, EngineError> {
        Ok(Limit::of_row(&read::deal(self.view, account)?))
    }

    pub fn rates(&self, tenant: TenantId) -> Result<TenantRates, EngineError> {
        rates::of_tenant(self.view, tenant)
    }

    pub fn shared_row(&self, table: SharedTable, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(read::opaque(self.view, tables::number(table), key)?.map(|row| row.value))
    }
}

pub(super) fn tenant_of_row(tenant: row::DirectoryTenant) -> Tenant {
    Tenant {
        id: TenantId(tenant.id),
        name: tenant.name,
        created_ms: tenant.created_ms,
        settings: tenant.settings,
    }
}

/// The revisions on which a change was based.
struct ReadAt {
    identity: u64,
    next_bucket: u64,
    /// The revision of the tenant to be deleted.
    tenant: u64,
}

impl Router {
    pub(crate) async fn bucket_and_identity(
        &self,
        name: &str,
    ) -> Result<(Option<Bucket>, u64), KvError> {
        self.directory()?
            .query(|view| Ok((read::bucket_by_name(view, name)?, read::identity(view)?)))
            .await
    }

    pub(crate) async fn identities<T>(
        &self,
        look: impl Fn(&IdentityView<'_>) -> Result<T, EngineError>,
    ) -> Result<T, KvError> {
        self.directory()?
            .query_indexed(|view| look(&IdentityView { view }))
            .await
    }

    /// Plans and commits a change to the identities. Returns the value from the call of `plan`
    /// whose change was committed.
    pub(crate) async fn change_identity<T, E: From<KvError>>(
        self: &Arc<Self>,
        plan: impl Fn(&IdentityView<'_>) -> Result<Result<(IdentityChange, T), E>, EngineError>,
    ) -> Result<T, E> {
        for _ in 0..MAX_REPLANS {
            let look = |view: &dyn View| {
                let planned = plan(&IdentityView { view })?;
                let tenant = match &planned {
                    Ok((IdentityChange::DeleteTenant(id), _)) => read::tenant(view, *id)?,
                    _ => None,
                };
                let at = ReadAt {
                    identity: read::identity(view)?,
                    next_bucket: read::next_bucket(view)?,
                    tenant: tenant.map_or(0, |tenant| tenant.revision),
                };
                Ok((planned, at))
            };
            let (planned, at) = self.directory()?.query_indexed(look).await?;
            let (change, result) = planned?;
            let Some(body) = body_of(change, &at) else {
                return Ok(result);
            };
            let sent = self.directory_command(body, WriteKind::Releasing).await?;
            match sent {
                Outcome::Done(_) => return Ok(result),
                Outcome::Stale => {}
            }
        }
        Err(
            KvError::Unavailable("too many concurrent changes to users and access keys".to_owned())
                .into(),
        )
    }

    /// Creates a tenant. Returns `None` if the name is taken.
    pub(crate) async fn create_tenant(
        self: &Arc<Self>,
        name: &str,
        settings: Bytes,
    ) -> Result<Option<TenantId>, KvError> {
        let tenant = row::DirectoryTenant {
            name: name.to_owned(),
            settings,
            ..row::DirectoryTenant::default()
        };
        let body = Body::PutTenant(wire::PutTenant {
            tenant: Some(tenant),
            delete: None,
        });
        match self.directory_command(body, WriteKind::Ordinary).await {
            Ok(Outcome::Done(Done::Number(id))) => Ok(Some(TenantId(id))),
            Ok(other) => Err(super::unexpected(&other)),
            Err(KvError::Refused(Refusal::Unsupported(why))) => match self.tenant_id(name).await? {
                Some(_) => Ok(None),
                None => Err(Refusal::Unsupported(why).into()),
            },
            Err(error) => Err(error),
        }
    }
}

/// Returns `None` if there is nothing to change.
fn body_of(change: IdentityChange, at: &ReadAt) -> Option<Body> {
    let put = |key, value| {
        Body::PutOpaque(wire::PutOpaque {
            table: u32::from(TABLE),
            key,
            value,
            revision: at.identity,
        })
    };
    Some(match change {
        IdentityChange::Nothing => return None,
        IdentityChange::Put(key, value) => put(key, Some(value)),
        IdentityChange::Delete(key) => put(key, None),
        IdentityChange::DeleteTenant(id) => Body::PutTenant(wire::PutTenant {
            tenant: Some(row::DirectoryTenant {
                id: id.0,
                revision: at.tenant,
                ..row::DirectoryTenant::default()
            }),
            delete: Some(wire::DeleteTenant {
                identity: at.identity,
                next_bucket: at.next_bucket,
            }),
        }),
    })
}
