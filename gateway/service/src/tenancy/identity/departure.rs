//! Counts and deletes the keys, users, groups, policies and providers of a tenant that is purged.
//!
//! Always true: a row is deleted only by an entry that was planned while its tenant, identified by
//! ID, was suspended.
//!
//! Elsewhere: the tenant's buckets (`ops::purge_tenant`).

use bytes::Bytes;
use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::TenantId;
use minikv_cluster::kv::{
    DirectoryPage, EXTERNAL_USER_ROWS, EngineError, IdentityChange, IdentityRange, IdentityView,
    KvError, ListWindow, SESSION_ROWS, Tenant,
};
use minikv_model::auth::principal::account_number;
use minikv_model::auth::suspension::Suspension;
use serde::Deserialize;

use super::change::ChangeError;
use super::indexes::{KEYS, KeyOwner, SESSIONS};
use super::list::Listed;
use super::rights::Rights;
use super::{Identities, rows, suspensions};
use crate::tenancy::paging::TableReader;

/// The kinds of rows, each before those that it refers to.
const KINDS: [u8; 7] = [
    b'k',
    SESSION_ROWS,
    b'u',
    EXTERNAL_USER_ROWS,
    b'g',
    b'p',
    b'i',
];

/// The kinds that policies are attached to.
const HOLDERS: [u8; 3] = [b'u', EXTERNAL_USER_ROWS, b'g'];

/// The tenant that a purge deletes.
#[derive(Clone, Copy)]
pub(crate) struct Departing<'a> {
    pub by: Rights<'a>,
    pub name: &'a str,
    /// The account number that was confirmed. `None` while nothing is deleted.
    pub account: Option<&'a str>,
}

impl Departing<'_> {
    /// Succeeds if the name still refers to the confirmed account, and that is suspended.
    pub fn check(&self, view: &IdentityView<'_>) -> Listed<Tenant> {
        let name = self.name;
        let found = settled!(suspensions::customer(view, self.by, name)?);
        let account = account_number(found.id);
        if self.account.is_some_and(|confirmed| confirmed != account) {
            refuse!(
                InUse,
                "tenant {name} has the account number {account}, which is not the one to be purged"
            );
        }
        if suspensions::read(view, found.id)?.is_none() {
            refuse!(
                TenantNotSuspended: "tenant {name} is not suspended, so it cannot be purged",
                "first run minikv tenant suspend {name}"
            );
        }
        Ok(Ok(found))
    }
}

/// A key, session or provider. The other kinds have their tenant in the row's key.
#[derive(Deserialize)]
struct OwnedRow {
    tenant: u64,
}

/// The whole keys and the values of a tenant's rows of one kind.
fn row_page(
    view: &IdentityView<'_>,
    tenant: TenantId,
    kind: u8,
    window: &ListWindow,
) -> Result<DirectoryPage<(Bytes, Bytes)>, EngineError> {
    let is_keyed = HOLDERS.contains(&kind) || kind == b'p';
    let terms = [KeyOwner::Tenant(tenant).term()];
    let index = [KEYS, SESSIONS].into_iter().find(|one| one.id() == kind);
    let range = IdentityRange {
        kind,
        tenant: is_keyed.then_some(tenant),
        lookup: index.map(|index| (index, &terms[..])),
    };
    let (page, mut items) = (view.identity_page(&[range], window)?, Vec::new());
    for (rest, row) in page.items {
        if is_keyed || rows::decode::<OwnedRow>("a key or provider", &row)?.tenant == tenant.0 {
            items.push((Bytes::from([&[kind], &rest[..]].concat()), row));
        }
    }
    Ok(DirectoryPage {
        items,
        next: page.next,
    })
}

/// The numbers of a tenant's identities.
pub(crate) struct IdentityCounts {
    pub access_keys: u64,
    pub users: u64,
    pub groups: u64,
    pub policies: u64,
    pub providers: u64,
}

impl Identities {
    /// Makes a read-only suspension a full one, because deleting a version can uncover an older one.
    pub(crate) async fn deny_reads(
        &self,
        departing: Departing<'_>,
    ) -> Result<TenantId, ChangeError> {
        self.change(&|view| {
            let id = settled!(departing.check(view)?).id;
            let change = match suspensions::read(view, id)? {
                Some(old) if old.read_only => {
                    let new = Suspension {
                        read_only: false,
                        ..old
                    };
                    IdentityChange::Put(suspensions::row_key(id), rows::encode(&new))
                }
                _ => IdentityChange::Nothing,
            };
            Ok(Ok((change, id)))
        })
        .await
    }

    pub(crate) async fn count_identities(&self, of: TenantId) -> Result<IdentityCounts, KvError> {
        let mut counts = [0; KINDS.len()];
        for (at, kind) in KINDS.into_iter().enumerate() {
            let find =
                |view: &IdentityView<'_>, window: &ListWindow| row_page(view, of, kind, window);
            let mut reader = TableReader::unlimited(&self.kv);
            while let Some(found) = reader.read(&find).await? {
                counts[at] += found.len() as u64;
            }
        }
        let [access_keys, _, local, external, groups, policies, providers] = counts;
        Ok(IdentityCounts {
            access_keys,
            users: local + external,
            groups,
            policies,
            providers,
        })
    }

    /// Deletes identities until `deadline`, but at least one. Returns whether it has reached the last.
    pub(crate) async fn purge_identities(
        &self,
        departing: Departing<'_>,
        deadline: Instant,
    ) -> Result<bool, ChangeError> {
        let of = self.kv.identities(|view| departing.check(view)).await??.id;
        for kind in KINDS {
            let find =
                |view: &IdentityView<'_>, window: &ListWindow| row_page(view, of, kind, window);
            let mut reader = TableReader::unlimited(&self.kv);
            while let Some(found) = reader.read(&find).await? {
                for (key, row) in found {
                    self.change(&|view| {
                        settled!(departing.check(view)?);
                        // The ID of an access key may have passed to another tenant.
                        let change = if view.get(&key)?.as_ref() == Some(&row) {
                            IdentityChange::Delete(key.clone())
                        } else {
                            IdentityChange::Nothing
                        };
                        Ok(Ok((change, ())))
                    })
                    .await?;
                    if HOLDERS.contains(&kind) {
                        self.remove_orphaned_markers(Some(&key[..])).await?;
                    }
                    if clock::now() >= deadline {
                        return Ok(false);
                    }
                }
            }
        }
        Ok(true)
    }
}
