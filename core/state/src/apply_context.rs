//! The context of one entry while it is applied, shared by the rules for all kinds of entries.
//!
//! Always true:
//! * A rule that stops has changed nothing: `undo` drops its changes before anything else happens.
//! * Every sequence number that it assigns is higher than all earlier ones of the shard.

use bytes::Bytes;
use minikv_base::ids::{BucketId, PayloadId, StageId, UploadId, VShard, VersionId};
use minikv_base::types::content::{ChunkRun, Malformed};
use minikv_base::types::preserved::Preserved;
use minikv_base::types::{Refusal, Written};
use minikv_proto::entry as wire;
use minikv_proto::row;
use minikv_storage::engine::{EngineError, View};

use super::apply::{Applied, Dropped, GroupContext};
use super::apply_result::{ApplyResult, TryAgain};
use super::changes::NewChanges;
use super::command;
use super::entry::Entry;
use super::intent::TxnRef;
use super::keys;
use super::usage::Charges;
use super::write_set::{WriteSet, damaged};

/// The maximum length of an object key, in bytes.
pub(super) const MAX_KEY: usize = 1024;

/// Why a rule stopped.
#[derive(Debug)]
pub(super) enum Stop {
    Engine(EngineError),
    Refused(Refusal),
    TryAgain(TryAgain),
}

impl From<EngineError> for Stop {
    fn from(error: EngineError) -> Stop {
        Stop::Engine(error)
    }
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Stop {
        Stop::Refused(refusal)
    }
}

impl From<TryAgain> for Stop {
    fn from(again: TryAgain) -> Stop {
        Stop::TryAgain(again)
    }
}

/// A malformed entry is rejected. (A malformed row is damage; see `of_row`.)
impl From<Malformed> for Stop {
    fn from(malformed: Malformed) -> Stop {
        Stop::Refused(Refusal::Unsupported(malformed.to_string()))
    }
}

/// A rejection that describes something that this build does not support.
///
/// Sessions store the text in a row, and all replicas must have the same rows. So never change the
/// text of a rejection: during an upgrade, replicas of two versions would diverge.
pub(super) fn unsupported(what: &str) -> Stop {
    Stop::Refused(Refusal::Unsupported(what.to_owned()))
}

/// A key in a shard of this group, in a bucket whose state allows writing.
#[derive(Clone, Debug)]
pub(super) struct WriteTarget {
    pub vshard: VShard,
    pub bucket: BucketId,
    pub key: Bytes,
    pub versioning: row::Versioning,
    /// Set if the bucket has object lock enabled.
    pub lock: Option<WriteTargetLock>,
    /// Who requested the write, for the change feed.
    pub origin: Bytes,
    /// Set if the write is an import.
    pub preserved: Option<Result<Box<Preserved>, Malformed>>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct WriteTargetLock {
    /// The default retention for new versions that specify none.
    pub retention: Option<row::DefaultRetention>,
}

impl WriteTarget {
    pub fn current(&self) -> Bytes {
        keys::current(self.vshard, self.bucket, &self.key)
    }
}

pub(super) struct ApplyContext<'a> {
    pub ledger: WriteSet<'a>,
    pub group: GroupContext,
    pub now_ms: u64,
    pub command: Option<wire::Command>,
    pub dropped: Vec<Dropped>,
    pub claimed: Vec<ChunkRun>,
    pub charges: Charges,
    pub changes: NewChanges,
    /// Whether this entry is allowed to remove versions that are protected by a GOVERNANCE
    /// retention.
    pub bypass_governance: bool,
    payload_len: u32,
    pub(super) payload_kept: bool,
    /// Versions that this entry has made so far.
    writes: u64,
    /// The number of items that this entry has put on the free list so far.
    frees: u32,
    /// The number of timers that this entry has set so far.
    timers: u32,
    buckets: Vec<LoadedBucket>,
    /// The shard that was read last. An entry that changes its row and writes keys must clear this.
    pub(super) vshard: Option<(VShard, row::Vshard)>,
}

struct LoadedBucket {
    id: BucketId,
    row: Option<row::Bucket>,
    changed: bool,
}

impl<'a> ApplyContext<'a> {
    pub fn new(view: &'a dyn View, group: &GroupContext, entry: &Entry) -> ApplyContext<'a> {
        ApplyContext {
            ledger: WriteSet::new(view),
            group: *group,
            now_ms: entry.now_ms,
            command: entry.command,
            dropped: Vec::new(),
            claimed: Vec::new(),
            charges: Charges::default(),
            changes: NewChanges::of(entry.body.as_ref()),
            bypass_governance: false,
            payload_len: entry.payload_len,
            payload_kept: false,
            writes: 0,
            frees: 0,
            timers: 0,
            buckets: Vec::new(),
            vshard: None,
        }
    }

    /// Drops all changes.
    pub fn undo(&mut self) {
        self.ledger.undo();
        self.dropped.clear();
        self.claimed.clear();
        self.charges.clear();
        self.changes.clear();
        self.buckets.clear();
        self.vshard = None;
        self.payload_kept = false;
        self.writes = 0;
        self.frees = 0;
        self.timers = 0;
    }

    pub fn finish(mut self, answer: ApplyResult) -> Applied {
        if self.payload_len > 0 && !self.payload_kept {
            self.dropped.push(Dropped::Payload(self.payload()));
        }
        let operations = self.ledger.operations();
        let (changes, digest) = self.ledger.finish();
        Applied {
            changes,
            answer,
            dropped: self.dropped,
            claimed: self.claimed,
            digest,
            operations,
        }
    }

    // ---- IDs that this entry assigns ----

    pub fn payload(&self) -> PayloadId {
        PayloadId {
            group: self.group.id,
            index: self.group.index,
            term: self.group.term,
        }
    }

    pub fn payload_len(&self) -> u32 {
        self.payload_len
    }

    /// The id of the stage that this entry opens. The id of an upload is made from it, too.
    pub(crate) fn stage_id(&mut self) -> Result<StageId, Stop> {
        let key = keys::the_group();
        let group: row::Group = self
            .ledger
            .row(&key)?
            .ok_or_else(|| damaged(&key, "the group was never formed"))?;
        Ok(StageId {
            group: self.group.id,
            incarnation: group.incarnation,
            index: self.group.index,
        })
    }

    pub fn upload_name(&mut self) -> Result<keys::UploadName, Stop> {
        let id = UploadId::seal(self.stage_id()?);
        Ok(id.open().expect("a freshly sealed ID can be opened"))
    }

    /// The next version's position among all writes of a shard.
    pub(crate) fn next_seq(&mut self, vshard: VShard) -> Result<u64, Stop> {
        let row = self.vshard_row(vshard)?;
        let row = row.ok_or_else(|| damaged(&keys::vshard(vshard), "no such vshard here"))?;
        Ok(self.next_seq_in(&row))
    }

    #[inline]
    pub(crate) fn next_seq_in(&mut self, row: &row::Vshard) -> u64 {
        let since = self.group.index.saturating_sub(row.since_index);
        let seq = row.seq_base + (since << SEQ_SHIFT) + self.writes;
        self.writes += 1;
        assert!(
            self.writes < 1 << SEQ_SHIFT,
            "an entry writes fewer versions than its share of the sequence"
        );
        seq
    }

    /// Index and ordinal of the next item that this entry puts on the free list.
    pub(crate) fn next_free(&mut self) -> (u64, u32) {
        self.frees += 1;
        (self.group.index, self.frees - 1)
    }

    /// The name of the next timer that this entry sets.
    pub(crate) fn next_timer(&mut self) -> row::TimerName {
        self.timers += 1;
        row::TimerName {
            index: self.group.index,
            ordinal: self.timers - 1,
        }
    }

    // ---- targets ----

    pub(super) fn vshard_row(
        &mut self,
        vshard: VShard,
    ) -> Result<Option<row::Vshard>, EngineError> {
        if self.vshard.is_none_or(|(last, _)| last != vshard) {
            let row = self.ledger.row(&keys::vshard(vshard))?;
            self.vshard = row.map(|row| (vshard, row));
        }
        Ok(self.vshard.map(|(_, row)| row))
    }

    /// The shard of a target, if this group owns it at the epoch that the command was planned with.
    pub fn locate(&mut self, target: &wire::Target) -> Result<VShard, Stop> {
        let vshard = VShard::of(BucketId(target.bucket), &target.key);
        let row = self.vshard_row(vshard)?.ok_or(TryAgain::Moved(0))?;
        if !is_owned_at(&row, target.vshard_epoch) {
            return Err(TryAgain::Moved(row.epoch).into());
        }
        Ok(vshard)
    }

    pub fn write_target(&mut self, target: Option<&wire::Target>) -> Result<WriteTarget, Stop> {
        let target = target.ok_or(Malformed("no target"))?;
        if target.key.is_empty() || target.key.len() > MAX_KEY {
            return Err(unsupported("a key of 0 or more than 1024 bytes"));
        }
        let vshard = self.locate(target)?;
        let bucket = BucketId(target.bucket);
        let facts = self.facts(bucket, target.epoch)?;
        let versioning = row::Versioning::try_from(facts.versioning)
            .map_err(|_| damaged(&keys::bucket(bucket), "versioning"))?;
        Ok(WriteTarget {
            vshard,
            bucket,
            key: target.key.clone(),
            versioning,
            lock: facts.lock.then_some(WriteTargetLock {
                retention: facts.retention,
            }),
            origin: target.origin.clone(),
            preserved: command::preserved_by(target),
        })
    }

    /// The bucket state, if the command was planned with the same state and no transaction has
    /// closed the bucket to writes.
    pub fn facts(&mut self, bucket: BucketId, epoch: u64) -> Result<row::Facts, Stop> {
        let row = self.bucket(bucket)?;
        let Some(facts) = row.and_then(|row| row.facts) else {
            return Err(TryAgain::FactsBehind(bucket).into());
        };
        if facts.gone {
            return Err(Refusal::NoSuchBucket.into());
        }
        if epoch < facts.epoch {
            return Err(TryAgain::StaleEpoch(facts.epoch).into());
        }
        if epoch > facts.epoch {
            return Err(TryAgain::FactsBehind(bucket).into());
        }
        if let Some(txn) = row.and_then(|row| row.closing.as_ref()) {
            let txn = TxnRef::of_row(txn).map_err(|m| damaged(&keys::bucket(bucket), m.0))?;
            return Err(TryAgain::Blocked(txn).into());
        }
        Ok(facts)
    }

    // ---- rows of buckets: read once, written once at the end ----

    fn loaded(&mut self, id: BucketId) -> Result<&mut LoadedBucket, EngineError> {
        let at = match self.buckets.iter().position(|bucket| bucket.id == id) {
            Some(at) => at,
            None => {
                let row = self.ledger.row(&keys::bucket(id))?;
                self.buckets.push(LoadedBucket {
                    id,
                    row,
                    changed: false,
                });
                self.buckets.len() - 1
            }
        };
        Ok(&mut self.buckets[at])
    }

    pub fn bucket(&mut self, id: BucketId) -> Result<Option<&row::Bucket>, EngineError> {
        Ok(self.loaded(id)?.row.as_ref())
    }

    /// Returns the row for modification. `write_buckets` writes it.
    pub(crate) fn bucket_mut(
        &mut self,
        id: BucketId,
    ) -> Result<Option<&mut row::Bucket>, EngineError> {
        let loaded = self.loaded(id)?;
        loaded.changed = true;
        Ok(loaded.row.as_mut())
    }

    /// Returns the row for modification, creating it if it is missing.
    pub(crate) fn bucket_or_new(&mut self, id: BucketId) -> Result<&mut row::Bucket, EngineError> {
        let loaded = self.loaded(id)?;
        loaded.changed = true;
        Ok(loaded.row.get_or_insert_default())
    }

    pub(crate) fn write_buckets(&mut self) -> Result<(), EngineError> {
        for bucket in std::mem::take(&mut self.buckets) {
            if let (true, Some(row)) = (bucket.changed, &bucket.row) {
                self.ledger.put_row(keys::bucket(bucket.id), row)?;
            }
        }
        Ok(())
    }

    /// Reads a key's row for a write. Fails if the row holds a transaction's intent. A missing row
    /// is returned as a row without a version.
    pub fn current(&mut self, write_target: &WriteTarget) -> Result<row::Current, Stop> {
        let current = self.current_row(write_target)?;
        match intent_of(write_target, &current)? {
            Some(txn) => Err(TryAgain::Blocked(txn).into()),
            None => Ok(current),
        }
    }

    /// A key's row, regardless of any intent.
    pub(crate) fn current_row(&mut self, write_target: &WriteTarget) -> Result<row::Current, Stop> {
        Ok(self
            .ledger
            .row(&write_target.current())?
            .unwrap_or_default())
    }

    pub(crate) fn put_current(
        &mut self,
        write_target: &WriteTarget,
        current: &row::Current,
    ) -> Result<(), Stop> {
        if current.version.is_none() && current.intent.is_none() {
            self.ledger.delete(write_target.current())?;
        } else {
            self.ledger.put_row(write_target.current(), current)?;
        }
        Ok(())
    }
}

pub(super) fn is_owned_at(vshard: &row::Vshard, epoch: u64) -> bool {
    vshard.state == row::VshardState::VshardOwned as i32 && vshard.epoch == epoch
}

/// The lowest bits of a sequence count the versions of one entry.
const SEQ_SHIFT: u32 = 12;

/// The transaction that holds a key. Of several, the one that came last, and so probably ends last.
pub(super) fn intent_of(
    write_target: &WriteTarget,
    current: &row::Current,
) -> Result<Option<TxnRef>, EngineError> {
    let Some(intent) = &current.intent else {
        return Ok(None);
    };
    let txn = intent
        .sharers
        .last()
        .or(intent.txn.as_ref())
        .ok_or(Malformed("intent"))
        .and_then(TxnRef::of_row);
    txn.map(Some)
        .map_err(|m| damaged(&write_target.current(), m.0))
}

/// Describes a version for the response to its writer.
pub(super) fn written(write_target: &WriteTarget, version: &row::Version) -> Written {
    Written {
        id: VersionId::seal(write_target.vshard, version.seq),
        is_null: version.null,
        modified_ms: version.modified_ms,
    }
}
