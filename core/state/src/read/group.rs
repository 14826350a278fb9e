//! Reads of a group's own rows: shards, members, missing copies, sessions, bucket state, usage,
//! transactions.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use minikv_base::ids::{BucketId, StageId, TenantId, TxnId, VShard};
use minikv_base::types::FeedToken;
use minikv_base::types::{AccountId, QuotaAmount, Versioning};
use minikv_proto::row;
use minikv_storage::engine::{EngineError, View};

use super::{row, rows, sound};
use crate::apply_result::versioning_of_row;
use crate::intent::{TxnRef, TxnState};
use crate::keys;
use crate::write_set::damaged;

/// The group's incarnation; `None` before it was formed.
pub fn incarnation(view: &dyn View) -> Result<Option<u32>, EngineError> {
    Ok(row::<row::Group>(view, &keys::the_group())?.map(|group| group.incarnation))
}

/// A shard that the group owns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OwnedVshard {
    pub vshard: VShard,
    /// Its epoch in the map.
    pub epoch: u64,
    /// Whether the shard is about to move. If so, no command is applied to it.
    pub frozen: bool,
}

/// The shards that the group owns, ascending.
pub fn vshards(view: &dyn View) -> Result<Vec<OwnedVshard>, EngineError> {
    let owned = |key: &Bytes, row: row::Vshard| {
        let frozen = row.state != row::VshardState::VshardOwned as i32;
        Some(OwnedVshard {
            vshard: keys::parse_vshard(key)?,
            epoch: row.epoch,
            frozen,
        })
    };
    rows(view, keys::vshards(), owned).collect()
}

/// Looks up a shard. `None` if the group does not own it.
pub fn vshard(view: &dyn View, vshard: VShard) -> Result<Option<OwnedVshard>, EngineError> {
    let row: Option<row::Vshard> = row(view, &keys::vshard(vshard))?;
    Ok(row.map(|row| OwnedVshard {
        vshard,
        epoch: row.epoch,
        frozen: row.state != row::VshardState::VshardOwned as i32,
    }))
}

/// The members that store the group's chunks.
pub fn members(view: &dyn View) -> Result<Vec<row::Member>, EngineError> {
    Ok(row::<row::Members>(view, &keys::members())?
        .unwrap_or_default()
        .members)
}

/// The index since which this node has continuously been a member or learner (its life). 0 if it is
/// neither.
pub fn member_since(view: &dyn View, node: u64) -> Result<u64, EngineError> {
    let members = members(view)?;
    let member = members.iter().find(|member| member.node == node);
    Ok(member.map_or(0, |member| member.since_index))
}

/// The list of missing copies: stage, first chunk, and the members that lack the chunks.
pub fn missing_copies(
    view: &dyn View,
) -> impl Iterator<Item = Result<(StageId, u32, row::Short), EngineError>> + '_ {
    missing_copies_after(view, None)
}

/// The items after `after` (`None`: all), in list order.
pub fn missing_copies_after(
    view: &dyn View,
    after: Option<(StageId, u32)>,
) -> impl Iterator<Item = Result<(StageId, u32, row::Short), EngineError>> + '_ {
    let mut range = keys::all_missing_copies();
    if let Some((stage, first)) = after {
        range.from = keys::just_after(&keys::missing_copies(stage, first));
    }
    rows(view, range, missing_copies_of_row)
}

fn missing_copies_of_row(key: &Bytes, short: row::Short) -> Option<(StageId, u32, row::Short)> {
    let (stage, first) = keys::parse_missing_copies(key)?;
    Some((stage, first, short))
}

/// The number of items in the list of missing copies that name this node.
pub fn missing_count(view: &dyn View, node: u64) -> Result<u64, EngineError> {
    let row: Option<row::ShortOf> = row(view, &keys::missing_count(node))?;
    Ok(row.map_or(0, |row| row.items))
}

/// For each node, the number of items in the list of missing copies that name it.
pub fn missing_copies_by_node(view: &dyn View) -> Result<BTreeMap<u64, u64>, EngineError> {
    let counted = rows(view, keys::missing_counts(), |key, row: row::ShortOf| {
        Some((keys::parse_missing_count(key)?, row.items))
    });
    counted.collect()
}

/// The items in the list of missing copies for one stage.
pub fn missing_copies_of_stage(
    view: &dyn View,
    stage: StageId,
) -> impl Iterator<Item = Result<(StageId, u32, row::Short), EngineError>> + '_ {
    let range = keys::missing_copies_of_stage(stage);
    rows(view, range, missing_copies_of_row)
}

/// The chunks of this stage that a node lacks, according to the list of missing copies.
pub fn chunks_missing_on(
    view: &dyn View,
    stage: StageId,
    node: u64,
) -> Result<Vec<Range<u32>>, EngineError> {
    let mut listed = Vec::new();
    for item in missing_copies_of_stage(view, stage) {
        let (_, first, short) = item?;
        if short.missing.contains(&node) {
            listed.push(first..first.saturating_add(short.count));
        }
    }
    Ok(listed)
}

/// Whether some member lacks chunks of this stage.
pub fn has_missing_copies(view: &dyn View, stage: StageId) -> Result<bool, EngineError> {
    let first = missing_copies_of_stage(view, stage).next();
    Ok(first.transpose()?.is_some())
}

pub fn sessions(view: &dyn View) -> Result<Vec<(u64, row::Session)>, EngineError> {
    rows(view, keys::sessions(), |key, session| {
        Some((keys::parse_session(key)?, session))
    })
    .collect()
}

/// The timers that were set after `after` (`None`: all timers), in the order in which they were
/// set.
pub fn timers_after(
    view: &dyn View,
    after: Option<row::TimerName>,
) -> impl Iterator<Item = Result<(row::TimerName, row::Timer), EngineError>> + '_ {
    let mut range = keys::timers();
    if let Some(after) = after {
        range.from = keys::just_after(&keys::timer(after.index, after.ordinal));
    }
    rows(view, range, |key, timer| {
        let (index, ordinal) = keys::parse_timer(key)?;
        Some((row::TimerName { index, ordinal }, timer))
    })
}

/// Whether a timer still exists, which means that its key has not been renewed, written or deleted
/// since.
pub fn has_timer(view: &dyn View, name: row::TimerName) -> Result<bool, EngineError> {
    Ok(view.get(&keys::timer(name.index, name.ordinal))?.is_some())
}

pub fn timer(view: &dyn View, name: row::TimerName) -> Result<Option<row::Timer>, EngineError> {
    row(view, &keys::timer(name.index, name.ordinal))
}

/// Whether new versions in the bucket get a default retention.
pub(crate) fn has_default_retention(
    view: &dyn View,
    bucket: BucketId,
) -> Result<bool, EngineError> {
    let facts = row::<row::Bucket>(view, &keys::bucket(bucket))?.and_then(|row| row.facts);
    Ok(facts.is_some_and(|facts| facts.lock && facts.retention.is_some()))
}

/// False only if an entry that was planned with this epoch of the bucket cannot meet a lock.
pub(crate) fn may_have_locks(
    view: &dyn View,
    bucket: BucketId,
    epoch: u64,
) -> Result<bool, EngineError> {
    let facts = row::<row::Bucket>(view, &keys::bucket(bucket))?.and_then(|row| row.facts);
    Ok(facts.is_none_or(|facts| facts.lock || facts.epoch < epoch))
}

/// The bucket state, as apply sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BucketFacts {
    pub bucket: BucketId,
    pub tenant: TenantId,
    /// Raised by every change.
    pub epoch: u64,
    /// Whether the bucket was deleted.
    pub gone: bool,
    pub versioning: Versioning,
}

pub fn facts(view: &dyn View, bucket: BucketId) -> Result<Option<BucketFacts>, EngineError> {
    let key = keys::bucket(bucket);
    let Some(facts) = row::<row::Bucket>(view, &key)?.and_then(|row| row.facts) else {
        return Ok(None);
    };
    Ok(Some(BucketFacts {
        bucket,
        tenant: TenantId(facts.tenant),
        epoch: facts.epoch,
        gone: facts.gone,
        versioning: sound(&key, versioning_of_row(facts.versioning))?,
    }))
}

/// A bucket's usage in this group.
pub fn bucket_usage(view: &dyn View, bucket: BucketId) -> Result<row::Usage, EngineError> {
    let row: Option<row::Bucket> = row(view, &keys::bucket(bucket))?;
    Ok(row.and_then(|row| row.usage).unwrap_or_default())
}

/// A tenant's usage in this group.
pub fn tenant_usage(view: &dyn View, tenant: TenantId) -> Result<row::Usage, EngineError> {
    let row: Option<row::Tenant> = row(view, &keys::tenant(tenant))?;
    Ok(row.and_then(|row| row.usage).unwrap_or_default())
}

/// The usage of each bucket in this group.
pub fn usages(view: &dyn View) -> Result<Vec<(BucketId, row::Usage)>, EngineError> {
    let usage = |key: &Bytes, row: row::Bucket| {
        Some((keys::parse_bucket(key)?, row.usage.unwrap_or_default()))
    };
    rows(view, keys::buckets(), usage).collect()
}

/// An account's quota share and usage in this group. The share is `None` if it never had a quota.
pub fn account(
    view: &dyn View,
    account: AccountId,
) -> Result<(Option<row::Account>, row::Usage), EngineError> {
    let (account, usage) = match account {
        AccountId::Bucket(id) => {
            let row: row::Bucket = row(view, &keys::bucket(id))?.unwrap_or_default();
            (row.account, row.usage)
        }
        AccountId::Tenant(id) => {
            let row: row::Tenant = row(view, &keys::tenant(id))?.unwrap_or_default();
            (row.account, row.usage)
        }
    };
    Ok((account, usage.unwrap_or_default()))
}

/// The accounts for which this group is waiting for a quota share.
pub fn closed_accounts(view: &dyn View) -> Result<Vec<AccountId>, EngineError> {
    let is_closed = |account: Option<row::Account>| account.is_some_and(|account| !account.open);
    let buckets = rows(view, keys::buckets(), |key, row: row::Bucket| {
        Some((
            AccountId::Bucket(keys::parse_bucket(key)?),
            is_closed(row.account),
        ))
    });
    let tenants = rows(view, keys::tenants(), |key, row: row::Tenant| {
        Some((
            AccountId::Tenant(keys::parse_tenant(key)?),
            is_closed(row.account),
        ))
    });
    let closed = buckets.chain(tenants).filter_map(|found| match found {
        Ok((account, true)) => Some(Ok(account)),
        Ok((_, false)) => None,
        Err(error) => Some(Err(error)),
    });
    closed.collect()
}

/// Whether an account's remaining share in this group covers `needs`.
pub fn holds(account: &row::Account, needs: QuotaAmount) -> bool {
    let has = |limited: bool, left: i64, needs: u64| {
        !limited || u64::try_from(left).is_ok_and(|left| needs <= left)
    };
    account.open
        && has(account.bytes_limited, account.bytes, needs.bytes)
        && has(account.objects_limited, account.objects, needs.objects)
}

/// The usage of each tenant in this group.
pub fn tenant_usages(view: &dyn View) -> Result<Vec<(TenantId, row::Usage)>, EngineError> {
    let usage = |key: &Bytes, row: row::Tenant| {
        Some((keys::parse_tenant(key)?, row.usage.unwrap_or_default()))
    };
    rows(view, keys::tenants(), usage).collect()
}

/// Deleted buckets that still have open uploads, or parts of ended ones.
pub fn deleted_buckets_in_use(view: &dyn View) -> Result<Vec<BucketId>, EngineError> {
    let mut found = Vec::new();
    for row in rows(view, keys::buckets(), |key, row: row::Bucket| {
        Some((keys::parse_bucket(key)?, row))
    }) {
        let (bucket, row) = row?;
        let is_gone = row.facts.is_some_and(|facts| facts.gone);
        let usage = row.usage.unwrap_or_default();
        if is_gone && (usage.uploads, usage.bytes) != (0, 0) {
            found.push(bucket);
        }
    }
    Ok(found)
}

/// A coordinator's record of a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TxnRecord {
    pub txn: TxnRef,
    pub state: TxnState,
    /// Where it was prepared. Only a committed transaction with `TxnPart::age_ms` has positions.
    pub prepared: FeedToken,
}

fn txn_of_row(record: row::Txn) -> Option<TxnRecord> {
    Some(TxnRecord {
        txn: TxnRef::of_row(&record.txn?).ok()?,
        state: TxnState::of_row(record.state).ok()?,
        prepared: FeedToken::from_row(record.prepared.as_ref()).ok()?,
    })
}

pub fn txn(view: &dyn View, id: TxnId) -> Result<Option<TxnRecord>, EngineError> {
    let key = keys::txn(id);
    let Some(record) = row::<row::Txn>(view, &key)? else {
        return Ok(None);
    };
    txn_of_row(record)
        .map(Some)
        .ok_or_else(|| damaged(&key, "record of a transaction"))
}

pub fn txns(view: &dyn View) -> Result<Vec<TxnRecord>, EngineError> {
    rows(view, keys::txns(), |_, record| txn_of_row(record)).collect()
}

/// A part of a transaction that is prepared in this group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PreparedPart {
    pub txn: TxnRef,
    /// When the part was prepared, by the clock of the leader at that time.
    pub prepared_ms: u64,
}

fn prepared_of_row(prepared: row::Prepared) -> Option<PreparedPart> {
    Some(PreparedPart {
        txn: TxnRef::of_row(&prepared.txn?).ok()?,
        prepared_ms: prepared.prepared_ms,
    })
}

pub fn prepared(view: &dyn View, id: TxnId) -> Result<Option<PreparedPart>, EngineError> {
    let key = keys::prepared(id);
    let Some(prepared) = row::<row::Prepared>(view, &key)? else {
        return Ok(None);
    };
    prepared_of_row(prepared)
        .map(Some)
        .ok_or_else(|| damaged(&key, "prepared part"))
}

/// Whether a prepared part holds a key of the bucket.
pub fn has_intents(view: &dyn View, bucket: BucketId) -> Result<bool, EngineError> {
    Ok(row::<row::Bucket>(view, &keys::bucket(bucket))?.is_some_and(|row| row.intents > 0))
}

pub fn prepareds(view: &dyn View) -> Result<Vec<PreparedPart>, EngineError> {
    rows(view, keys::prepareds(), |_, prepared| {
        prepared_of_row(prepared)
    })
    .collect()
}
