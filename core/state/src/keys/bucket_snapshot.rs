//! Keys of the rows of bucket snapshots.

use bytes::Bytes;
use minikv_base::ids::{BucketId, TxnId};

use super::{DIRECTORY_SPACE, GROUP_SPACE, Key, KeyRange};

// In the group's space.
const CUT_LIST: u8 = 0x18;
const CUTS: u8 = 0x19;
const PART: u8 = 0x1A;
// In the directory's space.
const CATALOG: u8 = 0x11;
const SCHEDULE: u8 = 0x12;

pub(crate) fn cut_list(bucket: BucketId) -> Bytes {
    Key::new(GROUP_SPACE, CUT_LIST, 8).u64(bucket.0).done()
}

pub(crate) fn cut_lists() -> KeyRange {
    Key::new(GROUP_SPACE, CUT_LIST, 0).range()
}

pub(crate) fn cuts(bucket: BucketId, id: u64) -> Bytes {
    Key::new(GROUP_SPACE, CUTS, 16).u64(bucket.0).u64(id).done()
}

pub(crate) fn snapshot_part(txn: TxnId) -> Bytes {
    Key::new(GROUP_SPACE, PART, 18).txn(txn).done()
}

pub(crate) fn snapshot_catalog(bucket: BucketId) -> Bytes {
    Key::new(DIRECTORY_SPACE, CATALOG, 8).u64(bucket.0).done()
}

pub(crate) fn snapshot_schedule(bucket: BucketId) -> Bytes {
    Key::new(DIRECTORY_SPACE, SCHEDULE, 8).u64(bucket.0).done()
}

pub(crate) fn snapshot_schedules() -> KeyRange {
    Key::new(DIRECTORY_SPACE, SCHEDULE, 0).range()
}

/// The bucket of a `cut list` or `snapshot schedule` row.
pub(crate) fn parse_snapshot_bucket(row_key: &[u8]) -> Option<BucketId> {
    Some(BucketId(u64::from_be_bytes(
        row_key.get(3..)?.try_into().ok()?,
    )))
}
