//! Users, access keys and policies as a gateway reads and changes them. What a row says is the gateway's business.
//!
//! ```text
//!   read: rows and the identity revision, in one view ── decide ── write, if the revision is still the same ── else from the start
//! ```
//! Always true: a change is decided with rows that are all still true when it is committed.
//!
//! Elsewhere: the revision and its rule (`state::identity`).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_proto::{entry as wire, row};

use super::Outcome;
use crate::engine::{EngineError, View};
use crate::env::clock;
use crate::group::cluster_cache::ClusterState;
use crate::group::forward::too_new;
use crate::ids::TenantId;
use crate::log::WriteKind;
use crate::shard::router::Router;
use crate::state::answer::Done;
use crate::state::cluster_version::{ClusterVersion, VersionRow};
use crate::state::entry::Body;
use crate::state::identity::{TABLE, VERSION};
use crate::state::read;
use crate::types::{Bucket, IdentityChange, KvError, Refusal, Tenant};

/// A node that is alone raises the cluster version within this time.
const RAISE_TIMEOUT: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Others may change identities at the same time. Of those that change them at once, one succeeds.
const MAX_REPLANS: usize = 256;

/// Identities at one moment.
pub struct IdentityView<'a> {
    view: &'a dyn View,
}

impl IdentityView<'_> {
    /// Raised by every change. What was read at the present revision is still true.
    pub fn revision(&self) -> Result<u64, EngineError> {
        read::identity(self.view)
    }

    /// Whether the store had this cluster version, which must be 7 or later, when it was created.
    pub fn was_created_with(&self, version: ClusterVersion) -> Result<bool, EngineError> {
        Ok(VersionRow::read(self.view)?.was_created_with(version))
    }

    /// A row.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(read::opaque(self.view, TABLE, key)?.map(|row| row.value))
    }

    /// All rows whose keys begin with `prefix`, with the rest of their keys, in order.
    pub fn all(&self, prefix: &[u8]) -> Result<Vec<(Bytes, Bytes)>, EngineError> {
        read::opaques(self.view, TABLE, prefix)
    }

    pub fn tenant(&self, id: TenantId) -> Result<Option<Tenant>, EngineError> {
        Ok(read::tenant(self.view, id)?.map(tenant_of_row))
    }

    /// By id.
    pub fn tenants(&self) -> Result<Vec<Tenant>, EngineError> {
        let tenants = read::tenants(self.view)?.into_iter();
        Ok(tenants.map(tenant_of_row).collect())
    }

    /// The buckets of all tenants, by name.
    pub fn buckets(&self) -> Result<Vec<Bucket>, EngineError> {
        read::buckets(self.view, "").collect()
    }
}

fn tenant_of_row(tenant: row::DirectoryTenant) -> Tenant {
    Tenant {
        id: TenantId(tenant.id),
        name: tenant.name,
        created_ms: tenant.created_ms,
        settings: tenant.settings,
    }
}

/// What a change is planned with.
struct ReadAt {
    identity: u64,
    next_bucket: u64,
    /// Of the tenant to be deleted.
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
            .query(|view| look(&IdentityView { view }))
            .await
    }

    /// Returns what `plan` returned when its change was committed.
    pub(crate) async fn change_identity<T, E: From<KvError>>(
        self: &Arc<Self>,
        plan: impl Fn(&IdentityView<'_>) -> Result<Result<(IdentityChange, T), E>, EngineError>,
    ) -> Result<T, E> {
        self.raise_version_if_alone(VERSION).await;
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
            let (planned, at) = self.directory()?.query(look).await?;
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
        Err(KvError::Unavailable("users and access keys change too fast".to_owned()).into())
    }

    /// Makes a tenant. `None`: there is one of this name.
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
            Err(KvError::Refused(Refusal::Unsupported(why))) => {
                let tenants = self.directory()?.query(read::tenants).await?;
                match tenants.iter().any(|tenant| tenant.name == name) {
                    true => Ok(None),
                    false => Err(Refusal::Unsupported(why).into()),
                }
            }
            Err(error) => Err(error),
        }
    }

    /// Identities, quotas and more need a cluster version. A node that is alone raises it by itself; what a cluster lacks is said when the
    /// entry is refused. Returns whether the version is there.
    pub(crate) async fn raise_version_if_alone(&self, needed: ClusterVersion) -> bool {
        let cache = &self.cluster_cache;
        // The others of a cluster hear of a raised version a moment later. Whoever changes something now asks for it.
        if !cache.may_write(needed)
            && let Ok(directory) = self.directory()
            && let Ok(row) = directory.query(VersionRow::read).await
        {
            cache.learn_version(row.version());
        }
        let until = clock::now() + RAISE_TIMEOUT;
        while !cache.may_write(needed)
            && cache.with(|known| known.present().count() <= 1)
            && clock::now() < until
        {
            cache.want_again();
            clock::sleep(CHECK_INTERVAL).await;
        }
        cache.may_write(needed)
    }

    /// For what cannot do without: raises the version if this node is alone, otherwise says why it is not there.
    pub(crate) async fn require_version(&self, needed: ClusterVersion) -> Result<(), KvError> {
        if self.raise_version_if_alone(needed).await {
            return Ok(());
        }
        // Perhaps group 0 did not answer, and others have raised it.
        let row = self.directory()?.query(VersionRow::read).await?;
        self.cluster_cache.learn_version(row.version());
        if row.version() >= needed {
            return Ok(());
        }
        let is_alone = |known: &ClusterState| known.present().count() <= 1;
        Err(match self.cluster_cache.with(is_alone) {
            true => KvError::Unavailable(
                "it needs a newer version of the store's format, which could not be written yet"
                    .to_owned(),
            ),
            false => Refusal::Unsupported(too_new(needed)).into(),
        })
    }
}

/// `None`: nothing is to be changed.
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

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::env::sim::{SimDisk, run};
    use crate::node::{Node, NodeOptions};

    /// The first user of a new store is made at once, although that needs a newer cluster version than a store begins with.
    #[test]
    fn first_change_simply_works_on_a_node_that_is_alone() {
        run(1, async {
            let disk = SimDisk::new(1);
            disk.plant_dir("/").unwrap();
            let mut options = NodeOptions::new("/data");
            options.data_groups = 1;
            options.limits.segment_bytes = Some(512 << 10);
            options.limits.overlay_bytes = 1 << 20;
            let node = Node::start(disk.env(), options).await.unwrap();
            let kv = node.kv();
            let began = clock::now();
            let add = |_: &IdentityView<'_>| {
                let change = IdentityChange::Put(Bytes::from_static(b"alice"), Bytes::new());
                Ok(Ok::<_, KvError>((change, ())))
            };
            kv.change_identity(add).await.unwrap();
            assert!(began.elapsed() < Duration::from_secs(1));
            let (bucket, revision) = kv.bucket_and_identity("photos").await.unwrap();
            assert!(bucket.is_none());
            assert_eq!(revision, 1);
            let all = kv.identities(|view| view.all(b"al")).await.unwrap();
            assert_eq!(all, [(Bytes::from_static(b"ice"), Bytes::new())]);
            node.shutdown(Duration::from_secs(5)).await;
        });
    }
}
