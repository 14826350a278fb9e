//! The versions of a key, as readers see them while transactions are in progress.

use bytes::Bytes;
use minikv_base::ids::{BucketId, VShard, VersionId};
use minikv_base::types::content::{Content, Malformed};
use minikv_base::types::{Lock, NewVersion, Version, VersionSelector};
use minikv_proto::row;
use minikv_storage::engine::{EngineError, View};

use super::{Decisions, Lookup, row, rows, sound};
use crate::intent::{TxnRef, TxnState};
use crate::keys;
use crate::preserved::seq_of_alias;
use crate::ttl::ttl_of_row;

/// Converts a version's row. `ttl_ms` is the TTL of the key's newest version.
pub(crate) fn version_of_row(
    vshard: VShard,
    bucket: BucketId,
    key: Bytes,
    version: row::Version,
    is_latest: bool,
    ttl_ms: u64,
) -> Result<Version, Malformed> {
    let content = Content::of_row(version.content.as_ref())?;
    Ok(Version {
        bucket,
        key,
        id: VersionId::seal(vshard, version.seq),
        is_null: version.null,
        is_latest,
        is_delete_marker: version.delete_marker,
        modified_ms: version.modified_ms,
        new: NewVersion {
            etag: version.etag,
            size: version.size,
            meta: version.meta,
            tags: version.tags,
            lock: Lock::of_row(version.lock.as_ref())?,
            ttl: ttl_of_row(if is_latest { ttl_ms } else { 0 }),
        },
        parts: content.part_count(),
        content,
    })
}

/// The visible state of a key.
pub(crate) struct Visible {
    /// Newest first: the newest version, and the one before it if a committed intent has not been applied yet.
    pub newest: Vec<row::Version>,
    /// The TTL of the newest version, or 0 for no TTL.
    pub ttl_ms: u64,
    /// An older version that a committed intent has replaced.
    pub replaced_seq: Option<u64>,
    /// Sequence of the null version, if it is among the older ones. Otherwise 0.
    pub null_seq: u64,
}

/// The visible state of a `current` row. For an undecided transaction, the reader sees the old
/// value.
pub(crate) fn visible(
    row_key: &[u8],
    current: row::Current,
    decisions: &Decisions,
) -> Result<Lookup<Visible>, EngineError> {
    let mut seen = Visible {
        newest: Vec::new(),
        ttl_ms: current.timer.map_or(0, |timer| timer.ttl_ms),
        replaced_seq: None,
        null_seq: current.null_seq,
    };
    let mut former = current.version;
    if let Some(intent) = current.intent
        && let Some(write) = intent.write
    {
        let txn = sound(row_key, TxnRef::of_row(&intent.txn.unwrap_or_default()))?;
        match (decisions.get(&txn.id), write) {
            (None, _) => return Ok(Lookup::Undecided(vec![txn])),
            (Some(TxnState::Pending | TxnState::Aborted), _) => {}
            (Some(TxnState::Committed), row::intent::Write::Put(version)) => {
                seen.ttl_ms = intent.ttl_ms;
                if version.null {
                    former = former.filter(|former| !former.null);
                    seen.replaced_seq = (current.null_seq != 0).then_some(current.null_seq);
                    seen.null_seq = 0;
                }
                seen.newest.push(version);
            }
            (Some(TxnState::Committed), row::intent::Write::Remove(_)) => {
                former = former.filter(|former| !former.null);
                if former.is_none() {
                    seen.ttl_ms = 0;
                }
                seen.replaced_seq = (current.null_seq != 0).then_some(current.null_seq);
                seen.null_seq = 0;
            }
        }
    }
    seen.newest.extend(former);
    Ok(Lookup::Known(seen))
}

/// A version of a key, which may be a delete marker. `None` if it does not exist.
pub fn version(
    view: &dyn View,
    bucket: BucketId,
    key: &Bytes,
    which: &VersionSelector,
    decisions: &Decisions,
) -> Result<Lookup<Option<Version>>, EngineError> {
    let vshard = VShard::of(bucket, key);
    let row_key = keys::current(vshard, bucket, key);
    let current: row::Current = row(view, &row_key)?.unwrap_or_default();
    let mut seen = match visible(&row_key, current, decisions)? {
        Lookup::Undecided(txns) => return Ok(Lookup::Undecided(txns)),
        Lookup::Known(seen) => seen,
    };
    if *which == VersionSelector::Current && !seen.newest.is_empty() {
        let newest = seen.newest.swap_remove(0);
        let version = version_of_row(vshard, bucket, key.clone(), newest, true, seen.ttl_ms);
        return Ok(Lookup::Known(Some(sound(&row_key, version)?)));
    }
    let older = |seq: u64| -> Result<Option<row::Version>, EngineError> {
        if seq == 0 || Some(seq) == seen.replaced_seq {
            return Ok(None);
        }
        row(view, &keys::older(vshard, bucket, key, seq))
    };
    let latest = match seen.newest.first() {
        Some(newest) => Some(newest.clone()),
        // A key has older versions but no newest one only while a committed removal has not been applied.
        None => newest_older(view, vshard, bucket, key, seen.replaced_seq)?,
    };
    let found = match which {
        VersionSelector::Current => latest.clone(),
        VersionSelector::Null => match seen.newest.iter().find(|version| version.null) {
            Some(null) => Some(null.clone()),
            None => older(seen.null_seq)?,
        },
        VersionSelector::Id(id) => {
            let with_seq = |seq| match seen.newest.iter().find(|version| version.seq == seq) {
                Some(version) => Ok(Some(version.clone())),
                None => older(seq),
            };
            match id.open(vshard).map_or(Ok(None), with_seq)? {
                None => seq_of_alias(view, bucket, key, *id)?.map_or(Ok(None), with_seq)?,
                found => found,
            }
        }
    };
    let Some(found) = found else {
        return Ok(Lookup::Known(None));
    };
    let is_latest = latest.is_some_and(|latest| latest.seq == found.seq);
    let version = sound(
        &row_key,
        version_of_row(vshard, bucket, key.clone(), found, is_latest, seen.ttl_ms),
    )?;
    Ok(Lookup::Known(Some(version)))
}

/// A key's newest version, which may be a delete marker, without and with its undecided transaction.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Candidates {
    pub old: Option<Version>,
    pub new: Option<Box<(TxnRef, Option<Version>)>>,
}

impl Candidates {
    pub fn read(
        view: &dyn View,
        vshard: VShard,
        bucket: BucketId,
        key: &Bytes,
    ) -> Result<Candidates, EngineError> {
        let current = row(view, &keys::current(vshard, bucket, key))?;
        Candidates::from_row(vshard, bucket, key, current.unwrap_or_default())
    }

    pub(crate) fn from_row(
        vshard: VShard,
        bucket: BucketId,
        key: &Bytes,
        current: row::Current,
    ) -> Result<Candidates, EngineError> {
        let convert = |version: Option<row::Version>, ttl_ms| {
            let convert =
                |version| version_of_row(vshard, bucket, key.clone(), version, true, ttl_ms);
            sound(key, version.map(convert).transpose())
        };
        let old = convert(
            current.version,
            current.timer.map_or(0, |timer| timer.ttl_ms),
        )?;
        let Some(row::Intent {
            txn,
            write: Some(write),
            ttl_ms,
            ..
        }) = current.intent
        else {
            return Ok(Candidates { old, new: None });
        };
        let txn = sound(key, TxnRef::of_row(&txn.unwrap_or_default()))?;
        let new = match write {
            row::intent::Write::Put(version) => convert(Some(version), ttl_ms)?,
            // Only a bucket that never had versioning has such intents.
            row::intent::Write::Remove(_) => None,
        };
        let new = Some(Box::new((txn, new)));
        Ok(Candidates { old, new })
    }
}

/// Whether undecided transactions check the key without writing it.
pub fn is_checked(view: &dyn View, bucket: BucketId, key: &Bytes) -> Result<bool, EngineError> {
    let current: Option<row::Current> =
        row(view, &keys::current(VShard::of(bucket, key), bucket, key))?;
    let intent = current.and_then(|current| current.intent);
    Ok(intent.is_some_and(|intent| intent.write.is_none()))
}

/// The TTL of a version that was the newest when it was read.
pub enum VersionTimer {
    Running(row::Timer),
    /// Its transaction has committed, but is not applied here yet.
    NotStarted {
        ttl_ms: u64,
    },
    Permanent,
    /// The version has since been replaced or deleted.
    Ended,
}

pub fn timer_of(
    view: &dyn View,
    bucket: BucketId,
    key: &Bytes,
    seq: u64,
) -> Result<VersionTimer, EngineError> {
    let row_key = keys::current(VShard::of(bucket, key), bucket, key);
    let current: row::Current = row(view, &row_key)?.unwrap_or_default();
    if current.version.is_none_or(|version| version.seq != seq) {
        return Ok(match current.intent {
            Some(row::Intent {
                write: Some(row::intent::Write::Put(version)),
                ttl_ms,
                ..
            }) if version.seq == seq => VersionTimer::NotStarted { ttl_ms },
            _ => VersionTimer::Ended,
        });
    }
    Ok(match current.timer.and_then(|timer| timer.name) {
        Some(name) => super::timer(view, name)?.map_or(VersionTimer::Ended, VersionTimer::Running),
        None => VersionTimer::Permanent,
    })
}

fn newest_older(
    view: &dyn View,
    vshard: VShard,
    bucket: BucketId,
    key: &[u8],
    except: Option<u64>,
) -> Result<Option<row::Version>, EngineError> {
    let range = keys::olders_of_key(vshard, bucket, key);
    for version in rows(view, range, |_, version: row::Version| Some(version)).take(2) {
        let version = version?;
        if Some(version.seq) != except {
            return Ok(Some(version));
        }
    }
    Ok(None)
}
