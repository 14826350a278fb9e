//! Tenants and access keys. Secrets are never printed.

use bytes::Bytes;

use crate::ids::TenantId;

/// The secret and permissions of an access key.
#[derive(Clone, PartialEq, Eq)]
pub struct AccessKey {
    /// `Debug` does not print it.
    pub secret_key: String,
    pub tenant: TenantId,
    /// Whether this is a root key, which is permitted every action.
    pub is_root: bool,
    /// The gateway's own encoding (user, expiry, policy).
    pub settings: Bytes,
}

impl std::fmt::Debug for AccessKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut fields = f.debug_struct("AccessKey");
        fields
            .field("tenant", &self.tenant)
            .field("is_root", &self.is_root)
            .finish_non_exhaustive()
    }
}

#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    pub access_key: String,
    /// `Debug` does not print it.
    pub secret_key: String,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials")
            .field("access_key", &self.access_key)
            .finish_non_exhaustive()
    }
}

/// A secret that all nodes of a cluster share.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct SharedSecret {
    /// Incremented by every change. 0 means that the secret does not exist.
    pub revision: u64,
    /// `Debug` does not print it.
    pub value: Bytes,
}

impl SharedSecret {
    /// Name of the key ring. It is the only secret that gateways can read, because they need it to
    /// decrypt objects for clients.
    pub const KEYRING: &'static str = "keyring";
    /// Name of the list of master keys that data may need: their IDs in hexadecimal, one per line.
    pub const KEY_IDS: &'static str = "master-key-ids";
    /// Name of the digest of the `--apply` file that was last applied at startup.
    pub const APPLIED_STATE: &'static str = "applied-state";
    /// The number of the shared secrets table in group 0.
    pub const TABLE: u8 = 1;
}

impl std::fmt::Debug for SharedSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SharedSecret")
            .field("revision", &self.revision)
            .finish_non_exhaustive()
    }
}

/// A set of users, keys, quotas and buckets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Tenant {
    pub id: TenantId,
    pub name: String,
    pub created_ms: u64,
    /// The gateway's own encoding.
    pub settings: Bytes,
}

/// A change to users, access keys, policies or tenants, applied as one entry.
#[derive(Clone, PartialEq, Eq)]
pub enum IdentityChange {
    Nothing,
    /// Key and row.
    Put(Bytes, Bytes),
    Delete(Bytes),
    /// The planner has verified that the tenant has no users or buckets.
    DeleteTenant(TenantId),
}
