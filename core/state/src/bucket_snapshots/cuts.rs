//! The cuts of bucket snapshots in a data group, and the versions that they protect.
//!
//! Always true: while a snapshot's cuts exist, so does every version that it shows. The exception is
//! a delete marker that hides nothing, without which the key is just as absent.

use minikv_base::ids::{BucketId, VShard};
use minikv_base::types::Refusal;
use minikv_base::types::content::Malformed;
use minikv_proto::bucket_snapshot::{BucketSnapshot, CutList, Cuts, Part, Prepare};
use minikv_proto::row;
use minikv_storage::engine::{EngineError, View};

use super::catalog::NEEDS_VERSIONING;
use crate::apply_context::{ApplyContext, Stop, WriteTarget, unsupported};
use crate::apply_result::{Done, TryAgain};
use crate::intent::TxnRef;
use crate::write_set::{damaged, decode};
use crate::{keys, read};

/// The maximum length of a `cut list`, including deleted snapshots. One entry can drop them all.
const MAX_CUTS: usize = 448;
/// The most rows that `protecting_snapshot` reads: the list, nine of its cuts, and three versions.
const CHECK_OPERATIONS: u32 = 13;

/// The IDs of the bucket's snapshots that have cuts here, oldest first.
pub fn ids(view: &dyn View, bucket: BucketId) -> Result<Vec<u64>, EngineError> {
    let list: Option<CutList> = read::row(view, &keys::cut_list(bucket))?;
    Ok(list.unwrap_or_default().ids)
}

/// `ids` for all buckets that have any.
pub fn all_ids(view: &dyn View) -> Result<Vec<(BucketId, Vec<u64>)>, EngineError> {
    read::rows(view, keys::cut_lists(), |key, list: CutList| {
        Some((keys::parse_snapshot_bucket(key)?, list.ids))
    })
    .collect()
}

pub fn of_snapshot(
    view: &dyn View,
    bucket: BucketId,
    id: u64,
) -> Result<Option<Cuts>, EngineError> {
    read::row(view, &keys::cuts(bucket, id))
}

/// `None` if the shard belongs to another group.
pub fn of_shard(cuts: &Cuts, vshard: VShard) -> Option<u64> {
    cuts.sequences
        .get(cuts.vshards.binary_search(&vshard.0).ok()?)
        .copied()
}

/// The transaction that has closed the bucket to writes.
pub fn closed_by(view: &dyn View, bucket: BucketId) -> Result<Option<TxnRef>, EngineError> {
    let key = keys::bucket(bucket);
    let txn = read::row::<row::Bucket>(view, &key)?.and_then(|row| row.closing);
    txn.as_ref()
        .map(TxnRef::of_row)
        .transpose()
        .map_err(|what| damaged(&key, what.0))
}

/// The transactions with intents in the bucket.
pub fn holders(view: &dyn View, bucket: BucketId) -> Result<Vec<TxnRef>, EngineError> {
    let parts = read::rows(view, keys::prepareds(), |_, part: row::Prepared| {
        let holds = part.keys.iter().any(|key| key.bucket == bucket.0);
        Some(holds.then_some(TxnRef::of_row(&part.txn?).ok()?))
    });
    parts.filter_map(Result::transpose).collect()
}

/// A version that a snapshot might show.
pub struct VersionAt<'a> {
    pub bucket: BucketId,
    pub key: &'a [u8],
    pub seq: u64,
    pub is_delete_marker: bool,
}

/// The oldest of the snapshots `ids` that protects a version.
pub fn protecting_snapshot(
    view: &dyn View,
    ids: &[u64],
    version: &VersionAt<'_>,
) -> Result<Option<u64>, EngineError> {
    let VersionAt {
        bucket, key, seq, ..
    } = *version;
    let vshard = VShard::of(bucket, key);
    // If a newer version hides it at this cut, it is hidden at all higher ones too.
    let Some((id, cut)) = lowest_cut(view, ids, vshard, version)? else {
        return Ok(None);
    };
    let older = |seq| keys::older(vshard, bucket, key, seq);
    let has_row = |from: &[u8], to: &[u8]| {
        view.scan(from, to)
            .next()
            .transpose()
            .map(|row| row.is_some())
    };
    let current: Option<row::Current> = read::row(view, &keys::current(vshard, bucket, key))?;
    let newest = current
        .and_then(|current| current.version)
        .map_or(0, |newest| newest.seq);
    if seq < newest && (newest <= cut || has_row(&older(cut), &older(seq))?) {
        return Ok(None);
    }
    let end = keys::olders_of_key(vshard, bucket, key).to;
    if version.is_delete_marker && !has_row(&keys::just_after(&older(seq)), &end)? {
        return Ok(None);
    }
    Ok(Some(id))
}

/// The ID and the cut of the oldest snapshot that includes the version, by binary search.
fn lowest_cut(
    view: &dyn View,
    mut ids: &[u64],
    vshard: VShard,
    version: &VersionAt<'_>,
) -> Result<Option<(u64, u64)>, EngineError> {
    let mut lowest = None;
    while let (before, [id, after @ ..]) = ids.split_at(ids.len() / 2) {
        let cut = of_snapshot(view, version.bucket, *id)?.and_then(|cuts| of_shard(&cuts, vshard));
        let cut =
            cut.ok_or_else(|| damaged(&keys::cuts(version.bucket, *id), "a cut is missing"))?;
        if version.seq <= cut {
            lowest = Some((*id, cut));
            ids = before;
        } else {
            ids = after;
        }
    }
    Ok(lowest)
}

impl ApplyContext<'_> {
    /// Rejects the removal of a version that a snapshot shows. It reads the state before this entry,
    /// because no write changes what a snapshot shows.
    pub(crate) fn check_snapshots(
        &mut self,
        write_target: &WriteTarget,
        gone: &row::Version,
    ) -> Result<(), Stop> {
        if write_target.versioning != row::Versioning::Enabled {
            return Ok(());
        }
        // Without snapshots this must count no operation: the count decides how much of the feed an
        // entry trims, and a replica with an older build must get the same rows.
        let ids = ids(self.ledger.before(), write_target.bucket)?;
        if ids.is_empty() {
            return Ok(());
        }
        self.ledger.count_operations(CHECK_OPERATIONS);
        let version = VersionAt {
            bucket: write_target.bucket,
            key: &write_target.key,
            seq: gone.seq,
            is_delete_marker: gone.delete_marker,
        };
        minikv_base::planted!("snapshot-protects-nothing" => return Ok(()));
        match protecting_snapshot(self.ledger.before(), &ids, &version)? {
            Some(_) => Err(Refusal::Locked.into()),
            None => Ok(()),
        }
    }

    /// Closes the bucket first, because a busy one is never free of intents.
    pub(super) fn prepare_snapshot(
        &mut self,
        bucket: BucketId,
        prepare: &Prepare,
    ) -> Result<Done, Stop> {
        if self.command.is_none() {
            return Err(unsupported("a prepare without a session"));
        }
        let txn = TxnRef::of_row(prepare.txn.as_ref().ok_or(Malformed("no transaction"))?)?;
        let known: Option<Part> = self.ledger.row(&keys::snapshot_part(txn.id))?;
        if known.is_none_or(|part| part.bucket != bucket.0) {
            if self.facts(bucket, prepare.epoch)?.versioning != row::Versioning::Enabled as i32 {
                return Err(unsupported(NEEDS_VERSIONING));
            }
            let ids = ids(self.ledger.before(), bucket)?;
            if ids.contains(&prepare.id) || self.ledger.get(&keys::prepared(txn.id))?.is_some() {
                return Err(Malformed("a reused ID").into());
            }
            if ids.len() >= MAX_CUTS {
                return Err(TryAgain::NotYet.into());
            }
            self.bucket_or_new(bucket)?.closing = Some(txn.to_row());
        }
        let intents = self.bucket(bucket)?.map_or(0, |row| row.intents);
        let is_ready = minikv_base::planted!("snapshot-ignores-intents", true, intents == 0);
        let part = Part {
            bucket: bucket.0,
            snapshot: Some(BucketSnapshot {
                id: prepare.id,
                ..BucketSnapshot::default()
            }),
            cuts: is_ready.then(|| self.take_cuts()).transpose()?,
        };
        self.put_snapshot_part(&txn, &part)?;
        Ok(Done::More(!is_ready))
    }

    /// Reserves an unused sequence in each shard.
    fn take_cuts(&mut self) -> Result<Cuts, Stop> {
        let (mut vshards, mut sequences) = (Vec::new(), Vec::new());
        for (key, row) in self.ledger.scan(&keys::vshards(), 256)? {
            let vshard =
                keys::parse_vshard(&key).ok_or_else(|| damaged(&key, "key of a vshard"))?;
            vshards.push(vshard.0);
            sequences.push(self.next_seq_in(&decode(&key, row)?));
        }
        Ok(Cuts {
            vshards: vshards.into(),
            sequences,
        })
    }

    pub(super) fn record_cuts(
        &mut self,
        bucket: BucketId,
        id: u64,
        cuts: &Cuts,
    ) -> Result<(), Stop> {
        let mut ids = ids(self.ledger.before(), bucket)?;
        ids.push(id);
        self.ledger.put_row(keys::cuts(bucket, id), cuts)?;
        Ok(self
            .ledger
            .put_row(keys::cut_list(bucket), &CutList { ids })?)
    }

    pub fn drop_cuts(
        &mut self,
        bucket: BucketId,
        is_deleted: impl Fn(&u64) -> bool,
    ) -> Result<Done, Stop> {
        let mut ids = ids(self.ledger.before(), bucket)?;
        for id in ids.extract_if(.., |id| is_deleted(id)) {
            self.ledger.delete(keys::cuts(bucket, id))?;
        }
        if ids.is_empty() {
            self.ledger.delete(keys::cut_list(bucket))?;
        } else {
            self.ledger
                .put_row(keys::cut_list(bucket), &CutList { ids })?;
        }
        Ok(Done::Nothing)
    }
}
