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

/// Whether an expiration takes few enough engine operations to be part of an `ExpireBatch`.
pub fn fits_batch(expire: &wire::Expire) -> bool {
    expire.newer == 0 && !matches!(expire.what, Some(What::Upload(_)))
}

/// Whether an expiration is a step in deleting all versions of a key.
pub fn is_of_history(expire: &wire::Expire) -> bool {
    expire.ends_history || expire.under_marker != 0
}

impl ApplyContext<'_> {
    pub(crate) fn expire_batch(&mut self, batch: &wire::ExpireBatch) -> Result<Done, Stop> {
        if batch.items.len() > MAX_EXPIRED || !batch.items.iter().all(fits_batch) {
            return Err(Malformed("batch of expirations").into());
        }
        for (number, expire) in batch.items.iter().enumerate() {
            if !matches!(self.expire(expire)?, Done::Deleted(deleted) if deleted.existed) {
                return Err(Refusal::CheckFailed(number as u32).into());
            }
        }
        Ok(Done::Nothing)
    }

    pub fn expire(&mut self, expire: &wire::Expire) -> Result<Done, Stop> {
        let write_target = self.write_target(expire.target.as_ref())?;
        let what = expire.what.as_ref().ok_or(Malformed("nothing to expire"))?;
        let deleted = match what {
            What::Newest(seq) => self.expire_newest(&write_target, *seq, expire)?,
            What::Noncurrent(seq) => self.expire_noncurrent(&write_target, *seq, expire)?,
            What::LoneMarker(seq) => self.expire_lone_marker(&write_target, *seq)?,
            What::Upload(name) => self.expire_upload(&write_target, name)?,
        };
        Ok(Done::Deleted(deleted))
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
            || !self.has_newer(write_target, seq, expire.newer)?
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

    /// Whether there are at least `wanted` versions with content between this one and the newest.
    fn has_newer(
        &mut self,
        write_target: &WriteTarget,
        seq: u64,
        wanted: u32,
    ) -> Result<bool, Stop> {
        if wanted == 0 {
            return Ok(true);
        }
        let between = KeyRange {
            from: keys::olders_of_key(write_target.vshard, write_target.bucket, &write_target.key)
                .from,
            to: keys::older(
                write_target.vshard,
                write_target.bucket,
                &write_target.key,
                seq,
            ),
        };
        let mut found = 0;
        for (key, row) in self.ledger.scan(&between, MAX_NEWER_ROWS)? {
            let version: row::Version = decode(&key, row)?;
            found += u32::from(!version.delete_marker);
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
