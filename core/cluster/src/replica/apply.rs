//! Applying committed entries: a round of them becomes one write to the engine.
//!
//! ```text
//!   entry ──> state::apply ──> changes ──> rows of the round, which the next entry sees ──> one write, with the applied mark
//!         └──> the location of its payload is recorded
//! ```
//! Always true:
//! * an entry that cannot be applied stops this replica. It is never skipped, and nothing is
//!   guessed;
//! * earlier entries of the round are still written and get their responses.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_base::ids::{GroupId, PayloadId, StageId};
use minikv_base::types::AccountId;
use minikv_base::types::content::ChunkRun;
use minikv_proto::entry::ShortDone;
use minikv_state as state;
use minikv_state::apply::{Applied, ApplyError, Dropped, GroupContext};
use minikv_state::apply_result::ApplyResult;
use minikv_state::entry::Body;
use minikv_state::keys;
use minikv_storage::engine::{EngineBatch, EngineError};
use minikv_storage::log::{LogError, LogId};

use super::pending::PendingRows;
use super::{AppliedMark, Replica};

/// A committed entry; without a command it only moves the mark.
pub(crate) struct CommittedEntry {
    pub id: LogId,
    pub command: Option<Bytes>,
}

/// Why an entry could not be applied.
#[derive(Clone, Debug, thiserror::Error)]
pub enum EntryError {
    /// It could not be read from the log.
    #[error(transparent)]
    Log(#[from] LogError),
    /// It could not be decoded.
    #[error(transparent)]
    Malformed(#[from] Arc<io::Error>),
    /// A row that it needs could not be read, or this version does not know its kind.
    #[error(transparent)]
    Apply(#[from] ApplyError),
    /// Its payload's location, or the changes of its round, could not be written.
    #[error(transparent)]
    Engine(#[from] EngineError),
}

impl From<io::Error> for EntryError {
    fn from(error: io::Error) -> EntryError {
        EntryError::Malformed(Arc::new(error))
    }
}

impl EntryError {
    /// Whether this is a disk fault: the data may be readable later, or be fetched from another
    /// replica. Any other error would only recur.
    pub(super) fn may_pass(&self) -> bool {
        matches!(
            self,
            EntryError::Log(LogError::EntryDamaged { .. } | LogError::Io { .. })
                | EntryError::Engine(EngineError::Damaged { .. } | EngineError::Io { .. })
                | EntryError::Apply(ApplyError::Engine(
                    EngineError::Damaged { .. } | EngineError::Io { .. }
                ))
        )
    }
}

/// Entries that are applied together.
pub(crate) struct Round<'a> {
    replica: &'a Replica,
    rows: PendingRows<'a>,
    mark: AppliedMark,
    digest: u128,
    dropped: Vec<Dropped>,
    claimed: Vec<ChunkRun>,
    dealt: Vec<AccountId>,
    sets_timers: bool,
    entries: usize,
    bytes: usize,
}

impl<'a> Round<'a> {
    pub fn begin(replica: &'a Replica) -> Round<'a> {
        Round {
            replica,
            rows: PendingRows::over(&*replica.engine),
            mark: replica.mark(),
            digest: 0,
            dropped: Vec::new(),
            claimed: Vec::new(),
            dealt: Vec::new(),
            sets_timers: false,
            entries: 0,
            bytes: 0,
        }
    }

    pub fn entries(&self) -> usize {
        self.entries
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Applies one entry on top of those before it.
    pub(crate) fn apply(
        &mut self,
        entry: CommittedEntry,
        membership: Option<Bytes>,
    ) -> Result<Option<ApplyResult>, EntryError> {
        let expected = self.mark.at.map_or(entry.id.index, |at| at.index + 1);
        // openraft's test suite leaves holes between entries that carry no command.
        let in_order = match entry.command {
            Some(_) => entry.id.index == expected,
            None => entry.id.index >= expected,
        };
        assert!(
            in_order,
            "{}: got entry {}, expected entry {expected}",
            self.replica.id, entry.id.index
        );
        let answer = match &entry.command {
            Some(command) => Some(self.command(entry.id, command)?),
            None => None,
        };
        self.mark.at = Some(entry.id);
        if let Some(membership) = membership {
            self.mark.membership = membership;
        }
        self.entries += 1;
        self.bytes += entry.command.as_ref().map_or(0, Bytes::len);
        Ok(answer)
    }

    fn command(&mut self, id: LogId, command: &Bytes) -> Result<ApplyResult, EntryError> {
        let group = GroupContext {
            id: self.replica.id,
            index: id.index,
            term: id.term,
        };
        if let Some((applied, payload_len)) = state::plain_puts::apply(&self.rows, &group, command)
        {
            self.replica.store.repair_budget.note_request();
            return self.add(id, applied, payload_len, None);
        }
        let malformed = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        let frame = state::entry::decode(command).map_err(malformed)?;
        // Clients may all be connected to other nodes. Their writes still use this node's disk.
        if let Some(Body::Put(_) | Body::Delete(_) | Body::ClaimPart(_) | Body::Transact(_)) =
            frame.entry.body
        {
            self.replica.store.repair_budget.note_request();
        }
        let applied = state::apply::apply(&self.rows, &group, &frame.entry)?;
        self.add(
            id,
            applied,
            frame.entry.payload_len,
            frame.entry.body.as_ref(),
        )
    }

    /// Adds the outcome of an entry to the round. The `body` of plain puts is not decoded.
    fn add(
        &mut self,
        id: LogId,
        applied: Applied,
        payload_len: u32,
        body: Option<&Body>,
    ) -> Result<ApplyResult, EntryError> {
        let Applied {
            changes,
            answer,
            dropped,
            claimed,
            digest,
            operations: _,
        } = applied;
        let payload = PayloadId {
            group: self.replica.id,
            index: id.index,
            term: id.term,
        };
        // Record the payload's location even if this entry was rejected and dropped its own
        // payload. Recovery records the location of every payload in the log, and only a recorded
        // location can be removed.
        if payload_len > 0 {
            self.replica.store.record_payload(payload)?;
        }
        let is_new_timer =
            |(key, row): &(Bytes, Option<Bytes>)| row.is_some() && keys::parse_timer(key).is_some();
        self.sets_timers |= changes.iter().any(is_new_timer);
        if let Some(Body::ShortDone(done)) = body {
            // A disk that was restored from a snapshot lacks copies that this node has confirmed.
            self.claimed.extend(self.own_confirmed_copy(done)?);
        }
        self.rows.change(changes);
        self.digest = self.digest.wrapping_add(digest);
        self.dropped.extend(dropped);
        self.claimed.extend(claimed);
        if let (Some(Body::Deal(deal)), ApplyResult::Done(_)) = (body, &answer) {
            self.dealt.extend(AccountId::of_wire(deal.account.as_ref()));
        }
        Ok(answer)
    }

    /// The chunks that `done` takes off this node's list of missing copies.
    fn own_confirmed_copy(&self, done: &ShortDone) -> Result<Option<ChunkRun>, EngineError> {
        let stage = match StageId::of_row(done.stage.as_ref()) {
            Ok(stage) if done.node == self.replica.node.0 && !done.gone => stage,
            _ => return Ok(None),
        };
        for item in state::read::missing_copies_of_stage(&self.rows, stage) {
            let (_, first, listed) = item?;
            if first == done.first {
                return Ok(listed.run.and_then(|run| ChunkRun::of_row(&run).ok()));
            }
        }
        Ok(None)
    }

    /// Makes the round visible: rows and mark together.
    pub fn finish(self) -> Result<(), EngineError> {
        if self.entries == 0 {
            return Ok(());
        }
        let replica = self.replica;
        let changes = self.rows.into_changes();
        if replica.id == GroupId::DIRECTORY {
            let index = self.mark.at.map_or(0, |at| at.index);
            replica
                .recent_keys
                .lock()
                .record(replica.applied(), index, &changes);
        }
        if let Some(keys) = replica.changed_keys.get() {
            let index = self.mark.at.map_or(0, |at| at.index);
            keys.lock().record(replica.applied(), index, &changes);
        }
        {
            let mut mark = replica.mark.lock();
            replica.write(EngineBatch {
                changes,
                applied: minikv_base::planted!(
                    "applied-mark-behind",
                    self.mark.one_behind().encode(),
                    self.mark.encode()
                ),
                digest_delta: Some(self.digest),
            })?;
            *mark = self.mark;
            let index = mark.at.map_or(0, |at| at.index);
            replica.applied.store(index, Ordering::Release);
        }
        replica.applied_more.notify_waiters();
        let watches = &replica.stage_watches;
        replica.repair_queue.push_claimed(self.claimed, watches);
        if self.sets_timers {
            replica.timer_set.notify_one();
        }
        if !self.dealt.is_empty() {
            replica.dealt.lock().extend(self.dealt);
        }
        if !self.dropped.is_empty() {
            // Mark the data as dropped after its rows are gone, and before its locations can be
            // removed.
            watches.mark_dropped(&self.dropped);
            let now = clock::now();
            let mut queue = replica.to_forget.lock();
            queue.extend(self.dropped.into_iter().map(|dropped| (now, dropped)));
        }
        replica
            .applied_entries
            .fetch_add(self.entries as u64, Ordering::Relaxed);
        replica.growth.add(self.entries, self.bytes);
        if replica.growth.is_past(replica.limits) {
            replica.grown.notify_one();
        }
        Ok(())
    }
}

/// Faulty behavior for planted bugs.
#[cfg(feature = "planted")]
impl AppliedMark {
    /// Marks the last entry as not applied.
    fn one_behind(&self) -> AppliedMark {
        let before = |at: LogId| LogId {
            index: at.index.saturating_sub(1).max(1),
            ..at
        };
        AppliedMark {
            at: self.at.map(before),
            membership: self.membership.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_row_does_not_stop_a_replica_permanently() {
        let failed_read = EngineError::Io {
            step: "read 1.run".to_owned(),
            cause: Arc::new(io::Error::other("input/output error")),
        };
        let corrupt = EngineError::Damaged {
            file: "1.run".to_owned(),
            what: "checksum mismatch".to_owned(),
        };
        for error in [failed_read, corrupt] {
            assert!(EntryError::Apply(error.into()).may_pass());
        }
        assert!(!EntryError::Apply(ApplyError::UnknownEntry { index: 7 }).may_pass());
    }
}
