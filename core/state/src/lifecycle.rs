//! Applies a bucket's lifecycle rules: removes a due version or upload, if it is unchanged since
//! the leader saw it.
//!
//! ```text
//!   newest       as a delete of the key: removed, or hidden behind a delete marker
//!   noncurrent   removed permanently
//!   lone marker  removed permanently
//!   upload       aborted
//! ```
//! Always true:
//! * A write that is applied first wins. Nothing happens if another version has become the newest,
//!   the tags have changed, a noncurrent version has become the newest or is no longer under the
//!   given marker, or the upload's parts have become an object.
//! * Nothing happens either if the bucket state, which includes the lifecycle rules, has changed
//!   since the entry was planned.
//! * Expiry is idempotent: a second entry finds a different version or none.
//!
//! Elsewhere: what is due (`types::lifecycle`), the scan for it (`leader::lifecycle`).

use bytes::Bytes;
use minikv_base::ids::VersionId;
use minikv_base::types::content::{Malformed, upload_name};
use minikv_base::types::lifecycle::ENDS_HISTORY;
use minikv_base::types::{Deleted, Refusal};
use minikv_proto::entry::{self as wire, expire::What};
use minikv_proto::row;

use super::apply_context::{ApplyContext, Stop, WriteTarget};
use super::apply_result::Done;
use super::entry::crc64;
use super::keys::{self, KeyRange};
use super::write_set::decode;

/// The maximum number of rows read to count the newer versions. If too many of these rows are
/// delete markers, the version is kept.
const MAX_NEWER_ROWS: usize = 600;

/// The maximum number of items in an `ExpireBatch`.
pub const MAX_EXPIRED: usize = 32;

/// The number of newer versions that a leader lets one `ExpireBatch` count. The rest of the entry's
/// operations are for the delete markers among them.
const MAX_COUNTED: u32 = 600;

/// An `ExpireBatch` that has taken this many operations is rejected instead of counting again.
const MAX_BATCH_OPERATIONS: u32 = 1500;

/// Whether an expiration takes few enough engine operations to be part of an `ExpireBatch`.
pub fn fits_batch(expire: &wire::Expire) -> bool {
    !matches!(expire.what, Some(What::Upload(_)))
}

/// For each item of a batch, the number of newer versions that must be counted for it.
///
/// A batch succeeds only as a whole. The versions that were counted for one item are therefore still
/// there for the items right after it that remove older versions of the same key.
fn versions_to_count(items: &[wire::Expire]) -> impl Iterator<Item = u32> {
    let mut counted = 0;
    items.iter().enumerate().map(move |(number, item)| {
        let previous = items[..number].last();
        if !previous.is_some_and(|previous| is_older_version(item, previous)) {
            counted = 0;
        }
        if item.newer <= counted {
            return 0;
        }
        counted = item.newer;
        counted
    })
}

fn is_older_version(item: &wire::Expire, other: &wire::Expire) -> bool {
    matches!((&item.what, &other.what),
        (Some(What::Noncurrent(seq)), Some(What::Noncurrent(other))) if seq < other)
        && item.target == other.target
}

/// Splits expirations into batches that do not count too many versions. Consecutive items of one key
/// stay together, so that the batches are independent.
pub fn split_batches(items: &[wire::Expire]) -> Vec<&[wire::Expire]> {
    let (mut batches, mut start, mut end, mut total) = (Vec::new(), 0, 0, 0);
    for of_key in items.chunk_by(|item, next| item.target == next.target) {
        let count: u32 = versions_to_count(of_key).sum();
        if total > 0 && total + count > MAX_COUNTED {
            batches.push(&items[start..end]);
            (start, total) = (end, 0);
        }
        end += of_key.len();
        total += count;
    }
    batches.push(&items[start..]);
    batches
}

/// Whether an expiration is a step in deleting all versions of a key.
pub fn is_of_history(expire: &wire::Expire) -> bool {
    expire.ends_history || expire.under_marker != 0
}

/// How many newer versions there must be, and how they are counted.
#[derive(Clone, Copy)]
enum Count {
    /// Reads all rows up to `MAX_NEWER_ROWS`. An `Expire` must take the same operations in every
    /// release, because their number decides how much of the change feed it trims.
    All(u32),
    /// Stops at this number, and so before the tombstones of the versions that have already expired.
    UpTo(u32),
}

impl ApplyContext<'_> {
    pub(crate) fn expire_batch(&mut self, batch: &wire::ExpireBatch) -> Result<Done, Stop> {
        if batch.items.len() > MAX_EXPIRED || !batch.items.iter().all(fits_batch) {
            return Err(Malformed("batch of expirations").into());
        }
        let counts = versions_to_count(&batch.items);
        for (number, (expire, count)) in batch.items.iter().zip(counts).enumerate() {
            self.changes.is_long_entry |= count > 0;
            let is_too_long = count > 0 && self.ledger.operations() > MAX_BATCH_OPERATIONS;
            if is_too_long || !self.expire_item(expire, Count::UpTo(count))?.existed {
                return Err(Refusal::CheckFailed(number as u32).into());
            }
        }
        Ok(Done::Nothing)
    }

    pub fn expire(&mut self, expire: &wire::Expire) -> Result<Done, Stop> {
        self.expire_item(expire, Count::All(expire.newer))
            .map(Done::Deleted)
    }

    fn expire_item(&mut self, expire: &wire::Expire, count: Count) -> Result<Deleted, Stop> {
        let write_target = self.write_target(expire.target.as_ref())?;
        let what = expire.what.as_ref().ok_or(Malformed("nothing to expire"))?;
        Ok(match what {
            What::Newest(seq) => self.expire_newest(&write_target, *seq, expire)?,
            What::Noncurrent(seq) => self.expire_noncurrent(&write_target, *seq, expire, count)?,
            What::LoneMarker(seq) => self.expire_lone_marker(&write_target, *seq)?,
            What::Upload(name) => self.expire_upload(&write_target, name)?,
        })
    }

    fn expire_newest(
        &mut self,
        write_target: &WriteTarget,
        seq: u64,
        expire: &wire::Expire,
    ) -> Result<Deleted, Stop> {
        let current = self.current(write_target)?;
        let is_it = |v: &row::Version| {
            v.seq == seq && !v.delete_marker && crc64(&v.tags) == expire.tags_crc64
        };
        if !current.version.as_ref().is_some_and(is_it) {
            return Ok(Deleted::default());
        }
        let marker = if expire.ends_history && write_target.versioning != row::Versioning::Off {
            let marker = row::Version {
                meta: Bytes::from_static(ENDS_HISTORY),
                ..self.delete_marker(write_target, &current)?
            };
            self.install(write_target, current, marker.clone(), 0)?;
            Some(marker)
        } else {
            self.delete_key(write_target, current)?
        };
        Ok(Deleted {
            marker: marker
                .as_ref()
                .map(|marker| VersionId::seal(write_target.vshard, marker.seq)),
            marker_is_null: marker.is_some_and(|marker| marker.null),
            removed_marker: false,
            existed: true,
        })
    }

    fn expire_noncurrent(
        &mut self,
        write_target: &WriteTarget,
        seq: u64,
        expire: &wire::Expire,
        count: Count,
    ) -> Result<Deleted, Stop> {
        let current = self.current(write_target)?;
        let key = keys::older(
            write_target.vshard,
            write_target.bucket,
            &write_target.key,
            seq,
        );
        let Some(gone) = self.ledger.row::<row::Version>(&key)? else {
            return Ok(Deleted::default());
        };
        let newest = current.version.as_ref().map_or(0, |newest| newest.seq);
        if crc64(&gone.tags) != expire.tags_crc64
            || ![0, newest].contains(&expire.under_marker)
            || !self.has_newer(write_target, seq, count)?
        {
            return Ok(Deleted::default());
        }
        let deleted = Deleted {
            removed_marker: gone.delete_marker,
            existed: true,
            ..Deleted::default()
        };
        self.remove(write_target, current, gone)?;
        Ok(deleted)
    }

    /// Whether there are enough versions with content between this one and the newest.
    fn has_newer(
        &mut self,
        write_target: &WriteTarget,
        seq: u64,
        count: Count,
    ) -> Result<bool, Stop> {
        let (Count::All(wanted) | Count::UpTo(wanted)) = count;
        if wanted == 0 {
            return Ok(true);
        }
        let mut between = KeyRange {
            from: keys::olders_of_key(write_target.vshard, write_target.bucket, &write_target.key)
                .from,
            to: keys::older(
                write_target.vshard,
                write_target.bucket,
                &write_target.key,
                seq,
            ),
        };
        let (mut found, mut left) = (0, MAX_NEWER_ROWS);
        while found < wanted && left > 0 {
            let limit = match count {
                Count::All(_) => left,
                Count::UpTo(_) => left.min((wanted - found) as usize),
            };
            let rows = self.ledger.scan(&between, limit)?;
            left -= limit;
            match rows.get(limit - 1) {
                Some((last, _)) => between.from = keys::just_after(last),
                None => left = 0,
            }
            for (key, row) in rows {
                let version: row::Version = decode(&key, row)?;
                found += u32::from(!version.delete_marker);
            }
        }
        Ok(found >= wanted)
    }

    fn expire_lone_marker(
        &mut self,
        write_target: &WriteTarget,
        seq: u64,
    ) -> Result<Deleted, Stop> {
        let current = self.current(write_target)?;
        let is_it = |v: &&row::Version| v.seq == seq && v.delete_marker;
        let Some(marker) = current.version.as_ref().filter(is_it).cloned() else {
            return Ok(Deleted::default());
        };
        let under =
            keys::olders_of_key(write_target.vshard, write_target.bucket, &write_target.key);
        if !self.ledger.scan(&under, 1)?.is_empty() {
            return Ok(Deleted::default());
        }
        self.remove(write_target, current, marker)?;
        Ok(Deleted {
            removed_marker: true,
            existed: true,
            ..Deleted::default()
        })
    }

    fn expire_upload(&mut self, write_target: &WriteTarget, name: &[u8]) -> Result<Deleted, Stop> {
        let name = upload_name(name)?;
        let upload: Option<row::Upload> =
            self.ledger.row(&keys::upload(write_target.vshard, &name))?;
        let is_open = |u: &&row::Upload| {
            u.bucket == write_target.bucket.0
                && u.key == write_target.key
                && !u.freed
                && u.completed.is_none()
        };
        let Some(upload) = upload.as_ref().filter(is_open) else {
            return Ok(Deleted::default());
        };
        self.end_upload(write_target.vshard, &name, upload)?;
        Ok(Deleted {
            existed: true,
            ..Deleted::default()
        })
    }
}
