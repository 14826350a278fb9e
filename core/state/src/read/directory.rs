//! Reads of the directory, group 0.

use bytes::Bytes;
use minikv_base::ids::{BucketId, GroupId, TenantId};
use minikv_base::types::{AccountId, Bucket};
use minikv_proto::row;
use minikv_storage::engine::{EngineError, View};

use super::{row, rows, sound};
use crate::apply_result::bucket_of_row;
use crate::intent::TxnRef;
use crate::keys::{self, KeyRange};

/// The cluster; `None` before it was founded.
pub fn cluster(view: &dyn View) -> Result<Option<row::Cluster>, EngineError> {
    row(view, &keys::cluster())
}

pub fn bucket_by_name(view: &dyn View, name: &str) -> Result<Option<Bucket>, EngineError> {
    let key = keys::directory_bucket(name);
    let Some(found) = row::<row::DirectoryBucket>(view, &key)? else {
        return Ok(None);
    };
    sound(&key, bucket_of_row(found)).map(Some)
}

pub fn bucket_by_id(view: &dyn View, id: BucketId) -> Result<Option<Bucket>, EngineError> {
    let Some(name) = row::<row::BucketName>(view, &keys::bucket_name(id))? else {
        return Ok(None);
    };
    bucket_by_name(view, &name.name)
}

/// The directory's copy of the bucket state, for `SetFacts`.
pub fn facts_to_push(view: &dyn View, id: BucketId) -> Result<Option<row::Facts>, EngineError> {
    let Some(name) = row::<row::BucketName>(view, &keys::bucket_name(id))? else {
        return Ok(None);
    };
    let Some(found) = row::<row::DirectoryBucket>(view, &keys::directory_bucket(&name.name))?
    else {
        return Ok(None);
    };
    Ok(Some(row::Facts {
        bucket: found.id,
        tenant: found.tenant,
        epoch: found.epoch,
        gone: false,
        versioning: found.versioning,
        lock: found.lock,
        retention: found.retention,
    }))
}

/// Buckets sorted by their names, starting after `after`.
pub fn buckets<'a>(
    view: &'a dyn View,
    after: &str,
) -> impl Iterator<Item = Result<Bucket, EngineError>> + 'a {
    let from = keys::just_after(&keys::directory_bucket(after));
    let range = KeyRange {
        from,
        to: keys::directory_buckets().to,
    };
    rows(view, range, |_, bucket| bucket_of_row(bucket).ok())
}

/// The transaction that has closed this bucket to changes.
pub fn closing(view: &dyn View, name: &str) -> Result<Option<TxnRef>, EngineError> {
    let key = keys::directory_bucket(name);
    let found: Option<row::DirectoryBucket> = row(view, &key)?;
    let txn = found.and_then(|bucket| bucket.closing);
    sound(&key, txn.as_ref().map(TxnRef::of_row).transpose())
}

/// Bucket state changes that some groups have not confirmed yet: the bucket, the epoch, and the
/// groups that have confirmed.
pub fn pushes(view: &dyn View) -> Result<Vec<(BucketId, u64, Vec<GroupId>)>, EngineError> {
    let push = |key: &Bytes, push: row::Push| {
        let confirmed = push
            .confirmed
            .iter()
            .map(|&group| GroupId(group as u16))
            .collect();
        Some((keys::parse_push(key)?, push.epoch, confirmed))
    };
    rows(view, keys::pushes(), push).collect()
}

pub fn credential(
    view: &dyn View,
    access_key: &str,
) -> Result<Option<row::Credential>, EngineError> {
    row(view, &keys::credential(access_key))
}

/// All credentials, with their access keys.
pub fn credentials(view: &dyn View) -> Result<Vec<(String, row::Credential)>, EngineError> {
    rows(view, keys::credentials(), |key, credential| {
        Some((keys::parse_credential(key)?.to_owned(), credential))
    })
    .collect()
}

pub fn tenant(view: &dyn View, id: TenantId) -> Result<Option<row::DirectoryTenant>, EngineError> {
    row(view, &keys::directory_tenant(id))
}

pub fn tenants(view: &dyn View) -> Result<Vec<row::DirectoryTenant>, EngineError> {
    rows(view, keys::directory_tenants(), |_, tenant| Some(tenant)).collect()
}

/// A row of one of the gateway's tables.
pub fn opaque(view: &dyn View, table: u8, key: &[u8]) -> Result<Option<row::Opaque>, EngineError> {
    row(view, &keys::opaque(table, key))
}

/// The rows of one of the gateway's tables whose keys begin with `prefix`, with the rest of their keys.
pub fn opaques(
    view: &dyn View,
    table: u8,
    prefix: &[u8],
) -> Result<Vec<(Bytes, Bytes)>, EngineError> {
    let range = keys::opaques_of(table, prefix);
    let skipped = range.from.len();
    let found = move |key: &Bytes, found: row::Opaque| Some((key.slice(skipped..), found.value));
    rows(view, range, found).collect()
}

/// The identity revision.
pub fn identity(view: &dyn View) -> Result<u64, EngineError> {
    let found: Option<row::Identity> = row(view, &keys::identity())?;
    Ok(found.map_or(0, |identity| identity.revision))
}

/// The id of the next bucket.
pub fn next_bucket(view: &dyn View) -> Result<u64, EngineError> {
    let found: Option<row::Counters> = row(view, &keys::counters())?;
    Ok(found.map_or(0, |counters| counters.bucket))
}

pub fn nodes(view: &dyn View) -> Result<Vec<row::Node>, EngineError> {
    rows(view, keys::nodes(), |_, node| Some(node)).collect()
}

/// The nodes of a group.
pub fn placement(view: &dyn View, group: GroupId) -> Result<Option<row::Placement>, EngineError> {
    row(view, &keys::placement(group))
}

/// The nodes of all groups.
pub fn placements(view: &dyn View) -> Result<Vec<(GroupId, row::Placement)>, EngineError> {
    rows(view, keys::placements(), |key, placement| {
        Some((keys::parse_placement(key)?, placement))
    })
    .collect()
}

/// The shard map, in shard order.
pub fn vshard_homes(view: &dyn View) -> Result<Vec<row::VshardHome>, EngineError> {
    rows(view, keys::vshard_homes(), |_, home| Some(home)).collect()
}

/// An account's quota and its last allocation. A missing row means no quota, and epoch 0.
pub fn deal(view: &dyn View, account: AccountId) -> Result<row::Deal, EngineError> {
    Ok(row(view, &keys::deal(account))?.unwrap_or_default())
}

/// Whether any account has or had a quota.
pub fn has_deals(view: &dyn View) -> Result<bool, EngineError> {
    let mut deals = rows(view, keys::deals(), |key, deal: row::Deal| {
        Some((keys::parse_deal(key)?, deal))
    });
    Ok(deals.next().transpose()?.is_some())
}

pub fn deals(view: &dyn View) -> Result<Vec<(AccountId, row::Deal)>, EngineError> {
    rows(view, keys::deals(), |key, deal| {
        Some((keys::parse_deal(key)?, deal))
    })
    .collect()
}

/// Like `deals`, without those of buckets.
pub fn tenant_deals(view: &dyn View) -> Result<Vec<(AccountId, row::Deal)>, EngineError> {
    let mut range = keys::deals();
    range.to = keys::deal(AccountId::Bucket(BucketId(0)));
    rows(view, range, |key, deal| {
        Some((keys::parse_deal(key)?, deal))
    })
    .collect()
}
