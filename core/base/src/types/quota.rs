//! Limits: how much a bucket or a tenant may store.

use minikv_proto::entry as wire;

use super::bucket::Usage;
use super::content::Malformed;
use crate::ids::{BucketId, TenantId};

/// The owner of a quota.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum AccountId {
    Tenant(TenantId),
    Bucket(BucketId),
}

/// Bytes and objects, as limits count them (`Usage::counted`).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct QuotaAmount {
    pub bytes: u64,
    pub objects: u64,
}

impl QuotaAmount {
    /// The capacity that a new object needs. `size` is the number of bytes to store, if known.
    pub fn of_object(size: Option<u64>) -> QuotaAmount {
        QuotaAmount {
            bytes: size.unwrap_or(0),
            objects: 1,
        }
    }

    /// The capacity that a part needs. Its upload has counted as an object since it was created.
    pub fn of_part(size: Option<u64>) -> QuotaAmount {
        QuotaAmount {
            objects: 0,
            ..QuotaAmount::of_object(size)
        }
    }
}

/// The limits of a quota. A field that is `None` is unlimited.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Limit {
    pub bytes: Option<u64>,
    pub objects: Option<u64>,
}

/// Even a small byte limit allows this many objects.
const MIN_OBJECTS: u64 = 1_000;
/// Above that minimum, the object limit assumes this average size.
const BYTES_PER_OBJECT: u64 = 1 << 10;

impl Limit {
    pub const NONE: Limit = Limit {
        bytes: None,
        objects: None,
    };

    pub fn of_row(deal: &minikv_proto::row::Deal) -> Limit {
        Limit {
            bytes: deal.bytes,
            objects: deal.objects,
        }
    }

    /// Adds the object limit that a byte limit implies. A byte limit alone would not stop a flood
    /// of empty objects.
    pub fn with_objects(self) -> Limit {
        let enough = |bytes: u64| (bytes / BYTES_PER_OBJECT).max(MIN_OBJECTS);
        Limit {
            bytes: self.bytes,
            objects: self.objects.or(self.bytes.map(enough)),
        }
    }

    /// The object limit, unless it merely follows from the byte limit.
    pub fn chosen_objects(self) -> Option<u64> {
        let bytes_only = Limit {
            objects: None,
            ..self
        };
        self.objects.filter(|_| self != bytes_only.with_objects())
    }
}

/// The usage of a tenant and its buckets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TenantUsage {
    pub id: TenantId,
    pub name: String,
    /// Includes the data of deleted buckets until it is removed.
    pub usage: Usage,
    pub limit: Limit,
    /// In name order.
    pub buckets: Vec<BucketUsage>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BucketUsage {
    pub id: BucketId,
    pub name: String,
    pub usage: Usage,
    pub limit: Limit,
}

impl AccountId {
    pub fn of_wire(name: Option<&wire::AccountName>) -> Result<AccountId, Malformed> {
        use wire::account_name::Owner;
        match name.and_then(|name| name.owner.as_ref()) {
            Some(Owner::Tenant(id)) => Ok(AccountId::Tenant(TenantId(*id))),
            Some(Owner::Bucket(id)) => Ok(AccountId::Bucket(BucketId(*id))),
            None => Err(Malformed("no account")),
        }
    }

    pub fn to_wire(self) -> wire::AccountName {
        use wire::account_name::Owner;
        let owner = match self {
            AccountId::Tenant(id) => Owner::Tenant(id.0),
            AccountId::Bucket(id) => Owner::Bucket(id.0),
        };
        wire::AccountName { owner: Some(owner) }
    }
}
