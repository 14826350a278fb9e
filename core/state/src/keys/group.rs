//! Keys of the group's own rows.

use bytes::Bytes;
use minikv_base::ids::{BucketId, GroupId, PayloadId, StageId, TenantId, TxnId, VShard};

use super::{Key, KeyRange, group_fields, parse_item};

const SPACE: u16 = super::GROUP_SPACE;

const GROUP: u8 = 0x01;
const VSHARD: u8 = 0x02;
const MEMBERS: u8 = 0x03;
const SHORT: u8 = 0x04;
const SESSION: u8 = 0x05;
const RESULT: u8 = 0x06;
const BUCKET: u8 = 0x07;
const TENANT: u8 = 0x08;
const FREE: u8 = 0x09;
const FREE_UPLOAD: u8 = 0x0A;
const TXN: u8 = 0x0B;
const PREPARED: u8 = 0x0C;
const SHARE: u8 = 0x0D;
const SHORT_OF: u8 = 0x0E;
const FEED: u8 = 0x0F;
const CHANGE: u8 = 0x10;
const TIMER: u8 = 0x11;
const TIME: u8 = 0x13;
const KEY_INDEX: u8 = 0x15;
const INDEXED_KEY: u8 = 0x16;
const HISTORY_START: u8 = 0x17;
const RESTORED_FEED: u8 = 0x1B;
const LAST_PREPARE: u8 = 0x30;
const BUCKET_TXNS: u8 = 0x31;

/// The group itself.
pub fn the_group() -> Bytes {
    Key::new(SPACE, GROUP, 0).done()
}

/// The earliest preserved time of a bucket's versions in this group.
pub(crate) fn history_start(bucket: BucketId) -> Bytes {
    Key::new(SPACE, HISTORY_START, 8).u64(bucket.0).done()
}

/// A shard that the group owns.
pub fn vshard(vshard: VShard) -> Bytes {
    Bytes::copy_from_slice(&vshard_array(vshard))
}

pub(crate) fn vshard_array(vshard: VShard) -> [u8; 4] {
    let [high, low] = SPACE.to_be_bytes();
    [high, low, VSHARD, vshard.0]
}

/// All shards that the group owns.
pub fn vshards() -> KeyRange {
    Key::new(SPACE, VSHARD, 0).range()
}

/// The shard of a `vshard` row.
pub(crate) fn parse_vshard(row_key: &[u8]) -> Option<VShard> {
    match group_fields(row_key, VSHARD)? {
        [vshard] => Some(VShard(*vshard)),
        _ => None,
    }
}

pub(crate) fn group_time() -> Bytes {
    Key::new(SPACE, TIME, 0).done()
}

pub fn members() -> Bytes {
    Key::new(SPACE, MEMBERS, 0).done()
}

/// An item of the list of missing copies: chunks of a stage, from `first` on.
pub fn missing_copies(stage: StageId, first: u32) -> Bytes {
    Key::new(SPACE, SHORT, 18).stage(stage).u32(first).done()
}

pub fn missing_copies_of_stage(stage: StageId) -> KeyRange {
    Key::new(SPACE, SHORT, 14).stage(stage).range()
}

pub(crate) fn all_missing_copies() -> KeyRange {
    Key::new(SPACE, SHORT, 0).range()
}

/// How many items of the list of missing copies name this node.
pub fn missing_count(node: u64) -> Bytes {
    Key::new(SPACE, SHORT_OF, 8).u64(node).done()
}

pub(crate) fn missing_counts() -> KeyRange {
    Key::new(SPACE, SHORT_OF, 0).range()
}

/// The node of a `short of` row.
pub(crate) fn parse_missing_count(row_key: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(
        group_fields(row_key, SHORT_OF)?.try_into().ok()?,
    ))
}

/// Stage and first chunk of a `short` row.
pub(crate) fn parse_missing_copies(row_key: &[u8]) -> Option<(StageId, u32)> {
    let rest = group_fields(row_key, SHORT)?;
    if rest.len() != 18 {
        return None;
    }
    let stage = StageId {
        group: GroupId(u16::from_be_bytes(rest[..2].try_into().ok()?)),
        incarnation: u32::from_be_bytes(rest[2..6].try_into().ok()?),
        index: u64::from_be_bytes(rest[6..14].try_into().ok()?),
    };
    Some((stage, u32::from_be_bytes(rest[14..].try_into().ok()?)))
}

pub fn session(session: u64) -> Bytes {
    Key::new(SPACE, SESSION, 8).u64(session).done()
}

pub fn sessions() -> KeyRange {
    Key::new(SPACE, SESSION, 0).range()
}

/// The id of a `session` row.
pub fn parse_session(row_key: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(
        group_fields(row_key, SESSION)?.try_into().ok()?,
    ))
}

pub fn result(session: u64, sequence: u64) -> Bytes {
    Key::new(SPACE, RESULT, 16)
        .u64(session)
        .u64(sequence)
        .done()
}

pub fn results(session: u64) -> KeyRange {
    Key::new(SPACE, RESULT, 8).u64(session).range()
}

/// The group's row for a bucket.
pub fn bucket(bucket: BucketId) -> Bytes {
    Key::new(SPACE, BUCKET, 8).u64(bucket.0).done()
}

/// All buckets the group knows of.
pub fn buckets() -> KeyRange {
    Key::new(SPACE, BUCKET, 0).range()
}

/// The id of a `bucket` row.
pub fn parse_bucket(row_key: &[u8]) -> Option<BucketId> {
    Some(BucketId(u64::from_be_bytes(
        group_fields(row_key, BUCKET)?.try_into().ok()?,
    )))
}

/// The group's row for a tenant.
pub fn tenant(tenant: TenantId) -> Bytes {
    Key::new(SPACE, TENANT, 8).u64(tenant.0).done()
}

/// All tenants the group knows of.
pub fn tenants() -> KeyRange {
    Key::new(SPACE, TENANT, 0).range()
}

/// The id of a `tenant` row.
pub(crate) fn parse_tenant(row_key: &[u8]) -> Option<TenantId> {
    Some(TenantId(u64::from_be_bytes(
        group_fields(row_key, TENANT)?.try_into().ok()?,
    )))
}

/// An item of the free list: the n-th that the entry at `index` freed.
pub fn free(index: u64, ordinal: u32) -> Bytes {
    Key::new(SPACE, FREE, 12).u64(index).u32(ordinal).done()
}

/// The free list in the order of freeing, from the entry at `index` on.
pub(crate) fn frees_from(index: u64) -> KeyRange {
    let all = Key::new(SPACE, FREE, 0).range();
    KeyRange {
        from: free(index, 0),
        to: all.to,
    }
}

/// Index and ordinal of a `free` row.
pub(crate) fn parse_free(row_key: &[u8]) -> Option<(u64, u32)> {
    parse_item(group_fields(row_key, FREE)?)
}

/// An upload on the free list.
pub(crate) fn free_upload(index: u64, ordinal: u32) -> Bytes {
    Key::new(SPACE, FREE_UPLOAD, 12)
        .u64(index)
        .u32(ordinal)
        .done()
}

/// The uploads on the free list, in the order of freeing.
pub fn free_uploads() -> KeyRange {
    Key::new(SPACE, FREE_UPLOAD, 0).range()
}

/// The coordinator's record of a transaction.
pub fn txn(txn: TxnId) -> Bytes {
    Key::new(SPACE, TXN, 18).txn(txn).done()
}

pub fn txns() -> KeyRange {
    Key::new(SPACE, TXN, 0).range()
}

/// A participant's part of a transaction.
pub fn prepared(txn: TxnId) -> Bytes {
    Key::new(SPACE, PREPARED, 18).txn(txn).done()
}

pub fn prepareds() -> KeyRange {
    Key::new(SPACE, PREPARED, 0).range()
}

/// The latest entry that prepared changes.
pub(crate) fn last_prepare() -> Bytes {
    Key::new(SPACE, LAST_PREPARE, 0).done()
}

/// The transactions that were applied to a bucket, and its reservations.
pub(crate) fn bucket_txns(bucket: BucketId) -> Bytes {
    Key::new(SPACE, BUCKET_TXNS, 8).u64(bucket.0).done()
}

/// How many contents refer to a payload. It is a group-level row, because the pieces of one
/// transaction may be in several shards.
pub fn share_of_payload(payload: PayloadId) -> Bytes {
    Key::new(SPACE, SHARE, 18)
        .u16(payload.group.0)
        .u64(payload.index)
        .u64(payload.term)
        .done()
}

/// The reference counts of all payloads.
pub fn shares_of_payloads() -> KeyRange {
    Key::new(SPACE, SHARE, 0).range()
}

/// The n-th timer that the entry at `index` set.
pub fn timer(index: u64, ordinal: u32) -> Bytes {
    Key::new(SPACE, TIMER, 12).u64(index).u32(ordinal).done()
}

/// All timers, in the order in which they were set.
pub fn timers() -> KeyRange {
    Key::new(SPACE, TIMER, 0).range()
}

/// Index and ordinal of a `timer` row.
pub fn parse_timer(row_key: &[u8]) -> Option<(u64, u32)> {
    parse_item(group_fields(row_key, TIMER)?)
}

/// The settings and bounds of the group's change feed.
pub fn feed() -> Bytes {
    Key::new(SPACE, FEED, 0).done()
}

/// Where the feed of this incarnation ends, if a restore has ended the incarnation.
pub(crate) fn restored_feed(incarnation: u32) -> Bytes {
    Key::new(SPACE, RESTORED_FEED, 4).u32(incarnation).done()
}

/// A change: the n-th that the entry at `index` made.
pub fn change(index: u64, ordinal: u32) -> Bytes {
    Key::new(SPACE, CHANGE, 12).u64(index).u32(ordinal).done()
}

/// The changes in the order of the log, from this one on.
pub fn changes_from(index: u64, ordinal: u32) -> KeyRange {
    let all = Key::new(SPACE, CHANGE, 0).range();
    KeyRange {
        from: change(index, ordinal),
        to: all.to,
    }
}

/// Index and ordinal of a `change` row.
pub(crate) fn parse_change(row_key: &[u8]) -> Option<(u64, u32)> {
    parse_item(group_fields(row_key, CHANGE)?)
}

/// How much of the key index exists.
pub(crate) fn key_index() -> Bytes {
    Key::new(SPACE, KEY_INDEX, 0).done()
}

/// A key in the index. It is not escaped, because nothing follows it.
pub(crate) fn indexed_key(bucket: BucketId, key: &[u8]) -> Bytes {
    indexed(bucket, key).done()
}

/// The indexed keys of a bucket that start with `prefix`.
pub(crate) fn indexed_keys(bucket: BucketId, prefix: &[u8]) -> KeyRange {
    indexed(bucket, prefix).range()
}

fn indexed(bucket: BucketId, key: &[u8]) -> Key {
    Key::new(SPACE, INDEXED_KEY, 8 + key.len())
        .u64(bucket.0)
        .raw(key)
}

/// The object key of an `indexed key` row.
pub(crate) fn parse_indexed_key(row_key: &Bytes) -> Option<Bytes> {
    let key = group_fields(row_key, INDEXED_KEY)?.get(8..)?;
    Some(row_key.slice_ref(key))
}
