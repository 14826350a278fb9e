//! Users, access keys and policies in group 0: rows of one table that belongs to the gateway, and the identity revision.
//!
//! ```text
//!   revision 7   read: user alice, her keys, no user bob
//!   revision 8   another request disables alice
//!   "at 7, give alice a key": rejected, because the revision is 8. It is planned again
//! ```
//! Always true:
//! * every change to a row raises the revision in the same entry, so anything read at the current
//!   revision is still true;
//! * a change applies only at the revision at which it was planned. A late or repeated one finds a
//!   different revision and changes nothing, even if its row was deleted and recreated. So deleted
//!   rows need no tombstones.
//!
//! Elsewhere: the content of the rows (the gateway's `tenancy::identity`).

use bytes::Bytes;
use minikv_base::ids::TenantId;
use minikv_base::types::content::Malformed;
use minikv_base::types::{AccountId, Refusal};
use minikv_proto::{entry as wire, row};

use super::apply_context::{ApplyContext, Stop};
use super::apply_result::{Done, TryAgain};
use super::keys;

/// The directory's table of opaque rows that holds users, access keys and policies.
pub const TABLE: u8 = 3;
/// The first byte of the keys of sign-in sessions.
pub const SESSION_ROWS: u8 = b's';
/// The first byte of the keys of users who come from an identity provider.
pub const EXTERNAL_USER_ROWS: u8 = b'x';
/// The first byte of the keys of tenants' suspensions.
pub const SUSPENSION_ROWS: u8 = b't';

/// Whether the entry changes one of the rows that signing in through an identity provider writes.
pub fn is_sign_in(put: &wire::PutOpaque) -> bool {
    put.table == u32::from(TABLE)
        && matches!(put.key.first(), Some(&(SESSION_ROWS | EXTERNAL_USER_ROWS)))
}

impl ApplyContext<'_> {
    pub(super) fn put_identity(&mut self, key: Bytes, put: &wire::PutOpaque) -> Result<Done, Stop> {
        let revision = self.raise_identity(put.revision)?;
        match &put.value {
            Some(value) => {
                let next = row::Opaque {
                    revision,
                    value: value.clone(),
                };
                self.ledger.put_row(key, &next)?;
            }
            None => self.ledger.delete(key)?,
        }
        Ok(Done::Number(revision))
    }

    /// Increments the revision, if it still equals `read`.
    pub(super) fn raise_identity(&mut self, read: u64) -> Result<u64, Stop> {
        let key = keys::identity();
        let known: row::Identity = self.ledger.row(&key)?.unwrap_or_default();
        if known.revision != read {
            return Err(TryAgain::StaleEpoch(known.revision).into());
        }
        let revision = known.revision + 1;
        self.ledger.put_row(key, &row::Identity { revision })?;
        Ok(revision)
    }

    /// Deletes a tenant that has neither users nor buckets.
    pub(super) fn delete_tenant(
        &mut self,
        tenant: &row::DirectoryTenant,
        delete: &wire::DeleteTenant,
    ) -> Result<Done, Stop> {
        if tenant.id == 0 {
            return Err(Malformed("no tenant").into());
        }
        let key = keys::directory_tenant(TenantId(tenant.id));
        let known: row::DirectoryTenant = self.ledger.row(&key)?.ok_or(Refusal::NoSuchTenant)?;
        if known.revision != tenant.revision {
            return Err(TryAgain::StaleEpoch(known.revision).into());
        }
        let next_bucket = self.counters()?.bucket;
        if next_bucket != delete.next_bucket {
            return Err(TryAgain::StaleEpoch(next_bucket).into());
        }
        self.raise_identity(delete.identity)?;
        self.ledger.delete(keys::tenant_name(&known.name))?;
        let account = AccountId::Tenant(TenantId(tenant.id));
        self.ledger.delete(keys::deal(account))?;
        self.ledger.delete(key)?;
        Ok(Done::Number(tenant.id))
    }
}
