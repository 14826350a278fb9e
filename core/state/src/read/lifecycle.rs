//! Pages through a bucket's versions in one shard, each with its rank among the versions of its
//! key. A group's leader reads them to find those that are due under the bucket's lifecycle rules.
//!
//! Always true:
//! * A page ends after a bounded number of rows, within a key if it must. The next page continues right there.
//! * A key that a transaction holds is skipped, because its next version is not known yet.

use bytes::Bytes;
use minikv_base::ids::{BucketId, VShard};
use minikv_base::types::lifecycle::{Rank, StoredVersion};
use minikv_proto::row;
use minikv_storage::engine::{EngineError, View};

use crate::keys::{self, KeyRange, UploadName};
use crate::write_set::{damaged, decode};

/// The position of a scan of one prefix.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LifecyclePosition {
    /// Past all versions of this key.
    Key(Bytes),
    /// Within the versions of one key.
    Within {
        key: Bytes,
        /// Sequence of the last version shown.
        seq: u64,
        /// The time of that version.
        modified_ms: u64,
        /// Versions with content shown so far, without the newest one.
        newer: u32,
    },
}

#[derive(Debug, Default)]
pub struct LifecyclePage {
    /// Where the next page begins. `None`: that was the last one.
    pub next: Option<LifecyclePosition>,
    /// Number of rows read.
    pub rows: usize,
    /// Number of versions shown.
    pub seen: usize,
    /// Number of keys skipped because a transaction holds them.
    pub held: usize,
}

/// Calls `show` with the sequence number and the version, for each version of the keys that start
/// with `prefix`. Continues where the previous page ended.
pub fn lifecycle_page(
    view: &dyn View,
    vshard: VShard,
    bucket: BucketId,
    prefix: &[u8],
    from: Option<&LifecyclePosition>,
    max_rows: usize,
    show: &mut dyn FnMut(u64, &StoredVersion<'_>),
) -> Result<LifecyclePage, EngineError> {
    let mut page = LifecyclePage::default();
    let all = keys::currents(vshard, bucket, prefix);
    let all_older = keys::olders(vshard, bucket, prefix);
    let (after, within) = match from {
        None => (None, None),
        Some(LifecyclePosition::Key(key)) => (Some(key), None),
        Some(LifecyclePosition::Within {
            key,
            seq,
            modified_ms,
            newer,
        }) => {
            let older = OlderVersions {
                since_ms: *modified_ms,
                newer: *newer,
            };
            (Some(key), Some((*seq, older)))
        }
    };
    if let (Some(key), Some((seq, older))) = (after, within) {
        let range = KeyRange {
            from: keys::just_after(&keys::older(vshard, bucket, key, seq)),
            to: keys::olders_of_key(vshard, bucket, key).to,
        };
        let mut olders = view.scan(&range.from, &range.to).peekable();
        page.next = older.show(
            key,
            &mut olders,
            &mut page.rows,
            max_rows,
            &mut page.seen,
            show,
        )?;
        if page.next.is_some() {
            return Ok(page);
        }
    }
    let (from_current, from_older) = match after {
        None => (all.from, all_older.from),
        Some(key) => (
            keys::just_after(&keys::current(vshard, bucket, key)),
            keys::olders_of_key(vshard, bucket, key).to,
        ),
    };
    let mut olders = view.scan(&from_older, &all_older.to).peekable();
    let mut last = after.cloned();
    for found in view.scan(&from_current, &all.to) {
        if page.rows >= max_rows {
            page.next = last.map(LifecyclePosition::Key);
            return Ok(page);
        }
        page.rows += 1;
        let (row_key, found) = found?;
        let (_, key) =
            keys::parse_current(&row_key).ok_or_else(|| damaged(&row_key, "key of an object"))?;
        let current: row::Current = decode(&row_key, found)?;
        let own = keys::olders_of_key(vshard, bucket, &key);
        // Skip older rows that sort before this key. They belong to a key without a newest version,
        // on which a transaction is about to finish.
        while next_key(&mut olders)?.is_some_and(|older| *older < own.from) {
            page.rows += 1;
            olders.next();
        }
        let alone = next_key(&mut olders)?.is_none_or(|older| *older >= own.to);
        match (current.intent, current.version) {
            (None, Some(newest)) => {
                let rank = match (newest.delete_marker, alone) {
                    (false, _) => Rank::Newest,
                    (true, true) => Rank::LoneMarker,
                    (true, false) => Rank::HidingMarker,
                };
                page.seen += usize::from(rank != Rank::HidingMarker);
                show(newest.seq, &aging_of(&key, &newest, rank));
                let older = OlderVersions {
                    since_ms: newest.modified_ms,
                    newer: 0,
                };
                let mut of_key = std::iter::from_fn(|| {
                    olders.next_if(|row| row.as_ref().map_or(true, |(older, _)| *older < own.to))
                })
                .peekable();
                page.next = older.show(
                    &key,
                    &mut of_key,
                    &mut page.rows,
                    max_rows,
                    &mut page.seen,
                    show,
                )?;
                if page.next.is_some() {
                    return Ok(page);
                }
            }
            _ => page.held += 1,
        }
        last = Some(key);
    }
    Ok(page)
}

/// Shows the older versions of a key, newer ones first.
struct OlderVersions {
    /// When the next version to be shown became noncurrent.
    since_ms: u64,
    /// The number of versions with content between the next version to be shown and the newest.
    newer: u32,
}

impl OlderVersions {
    fn show(
        mut self,
        key: &Bytes,
        olders: &mut std::iter::Peekable<impl Iterator<Item = Result<(Bytes, Bytes), EngineError>>>,
        rows: &mut usize,
        max_rows: usize,
        seen: &mut usize,
        show: &mut dyn FnMut(u64, &StoredVersion<'_>),
    ) -> Result<Option<LifecyclePosition>, EngineError> {
        while let Some(row) = olders.next() {
            let (row_key, row) = row?;
            let version: row::Version = decode(&row_key, row)?;
            let rank = Rank::Noncurrent {
                since_ms: self.since_ms,
                newer: self.newer,
                marker: version.delete_marker,
            };
            *rows += 1;
            *seen += 1;
            show(version.seq, &aging_of(key, &version, rank));
            self.since_ms = version.modified_ms;
            self.newer += u32::from(!version.delete_marker);
            if *rows >= max_rows && olders.peek().is_some() {
                return Ok(Some(LifecyclePosition::Within {
                    key: key.clone(),
                    seq: version.seq,
                    modified_ms: self.since_ms,
                    newer: self.newer,
                }));
            }
        }
        Ok(None)
    }
}

fn aging_of<'a>(key: &'a Bytes, version: &'a row::Version, rank: Rank) -> StoredVersion<'a> {
    StoredVersion {
        key,
        modified_ms: version.modified_ms,
        size: version.size,
        meta: &version.meta,
        tags: &version.tags,
        rank,
    }
}

fn next_key(
    rows: &mut std::iter::Peekable<impl Iterator<Item = Result<(Bytes, Bytes), EngineError>>>,
) -> Result<Option<&Bytes>, EngineError> {
    match rows.peek() {
        None => Ok(None),
        Some(Ok((key, _))) => Ok(Some(key)),
        Some(Err(error)) => Err(error.clone()),
    }
}

/// Up to `max` open uploads of keys that start with `prefix`, continuing after the given upload.
/// Returns the key, name and creation time of each.
pub fn lifecycle_uploads(
    view: &dyn View,
    vshard: VShard,
    bucket: BucketId,
    prefix: &[u8],
    after: Option<&(Bytes, UploadName)>,
    max: usize,
) -> Result<Vec<(Bytes, UploadName, u64)>, EngineError> {
    let mut range = keys::open_uploads(vshard, bucket, prefix);
    if let Some((key, name)) = after {
        range.from = keys::just_after(&keys::open_upload(vshard, bucket, key, name));
    }
    let open = |key: &Bytes, open: row::OpenUpload| {
        let (_, key, name) = keys::parse_open_upload(key)?;
        Some((key, name, open.created_ms))
    };
    super::rows(view, range, open).take(max).collect()
}

/// Those of `prefixes` whose ranges have rows. They must be sorted, and none a prefix of another.
/// One seek passes any number of consecutive prefixes without rows.
pub fn occupied_prefixes<'a>(
    view: &dyn View,
    mut prefixes: &'a [Bytes],
    range_of: &dyn Fn(&[u8]) -> KeyRange,
) -> Result<Vec<&'a Bytes>, EngineError> {
    let mut occupied = Vec::new();
    while let (Some(first), Some(last)) = (prefixes.first(), prefixes.last())
        && let Some(row) = view.scan(&range_of(first).from, &range_of(last).to).next()
    {
        let (key, _) = row?;
        let (passed, rest) = prefixes.split_at(
            prefixes
                .partition_point(|prefix| range_of(prefix).from <= key)
                .max(1),
        );
        occupied.extend(passed.last().filter(|prefix| key < range_of(prefix).to));
        prefixes = rest;
    }
    Ok(occupied)
}
