//! openraft's log storage, over the log that all groups of a node share.
//!
//! Always true:
//! * `append` only queues. Entries are readable when it returns, and are acknowledged in order, after their fsync;
//! * a vote is on the disk before `save_vote` returns;
//! * `entries_stream`, which supplies the entries to apply, returns an entry only after this node
//!   has fsynced that exact record. openraft can request it earlier, because a majority of other
//!   nodes suffices to commit it. The wait is here and not in `apply`, because openraft's own test
//!   suite calls `apply` with entries that no log ever held;
//! * a read returns a bounded number of bytes, and at least one entry. `read_ahead` bounds the
//!   entries to apply.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds, RangeInclusive};
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::vec;

use futures::stream::{self, Stream};
use minikv_base::env::{clock, task};
use minikv_base::ids::GroupId;
use minikv_proto::peer;
use minikv_storage::log::{EntryPart, Log, LogError, LogItem};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use tokio::sync::oneshot;

use super::read_ahead::ReadAhead;
use super::types::{
    RaftEntry, RaftLogId, RaftVote, Types, decode_vote, encode_vote, from_log, from_log_id, to_log,
    to_log_id,
};
use crate::replica::history::CommittedHistory;
use crate::replica::{EntryError, Replica};
use crate::store::LocalStore;

/// Approximate bytes per read. An AppendEntries of this size must arrive within one heartbeat
/// interval.
const READ_BYTES: usize = 1 << 20;

/// One group's part of the node log.
#[derive(Clone)]
pub struct RaftLog {
    store: Arc<LocalStore>,
    group: GroupId,
    /// Weak, because openraft may keep a log reader for a while, and removing the replica waits for
    /// its last reference.
    replica: Weak<Replica>,
    history: Arc<CommittedHistory>,
    read_ahead: ReadAhead,
}

impl RaftLog {
    pub fn new(replica: &Arc<Replica>) -> RaftLog {
        RaftLog {
            store: replica.store.clone(),
            group: replica.id,
            replica: Arc::downgrade(replica),
            history: replica.history.clone(),
            read_ahead: ReadAhead::default(),
        }
    }

    fn log(&self) -> &Log {
        &self.store.log
    }

    /// The log of all groups.
    pub(super) fn of_node(&self) -> Arc<Log> {
        self.store.log.clone()
    }

    /// The vote and the last entry, including those that are only queued.
    pub(super) fn vote_and_last(&self) -> Option<(RaftVote, RaftLogId)> {
        let state = self.log().log_state(self.group);
        Some((decode_vote(state.vote?).ok()?, from_log_id(state.last?)))
    }

    /// The boundaries of recent terms, at least up to this committed entry.
    pub(super) fn boundaries(&self, committed: &RaftLogId) -> Vec<peer::LogId> {
        self.history
            .record(self.log(), self.group, to_log_id(committed));
        self.history.boundaries()
    }

    /// Whether this entry is in the log, even if it is only queued.
    pub(super) fn contains(&self, id: &RaftLogId) -> bool {
        self.log().entry_id(self.group, id.index) == Some(to_log_id(id))
    }

    pub(super) fn is_committed(&self, index: u64) -> bool {
        self.log()
            .committed(self.group)
            .is_some_and(|id| id.index >= index)
    }

    /// Waits until the entry at `index` is durable here, or until the timeout.
    pub(super) async fn wait_until_durable(&self, index: u64, timeout: Duration) {
        let durable = self.log().wait_durable_entry(self.group, index);
        // An error means that the log has stopped. openraft learns of that elsewhere.
        let _ = clock::timeout(timeout, durable).await;
    }

    /// Reads the entries from `from` up to but excluding `to`, or a prefix of them of about
    /// `max_bytes`.
    async fn read(
        &self,
        from: u64,
        to: u64,
        max_bytes: usize,
        want: EntryPart,
    ) -> io::Result<Vec<RaftEntry>> {
        let entries = self
            .log()
            .entries(self.group, from..to, max_bytes, want)
            .await;
        entries.map_err(failed)?.into_iter().map(from_log).collect()
    }

    /// Reads an unloaded entry again. `following` keeps the entries that were read with it.
    pub(super) async fn reload(
        &self,
        id: RaftLogId,
        following: &mut vec::IntoIter<RaftEntry>,
    ) -> Result<RaftEntry, EntryError> {
        if let Some(entry) = following.find(|entry| entry.log_id == id) {
            return Ok(entry);
        }
        let committed = self.log().committed(self.group).map_or(0, |at| at.index);
        let end = committed.max(id.index) + 1;
        *following = self.entries_to_apply(id.index, end).await?.into_iter();
        let entry = following.next().filter(|entry| entry.log_id == id);
        Ok(entry.ok_or_else(|| {
            io::Error::other(format!("committed entry {id} is no longer in the log"))
        })?)
    }

    /// Reads entries that may be applied, because this node has fsynced them.
    async fn entries_to_apply(&self, from: u64, to: u64) -> Result<Vec<RaftEntry>, EntryError> {
        let entries = self
            .log()
            .entries(self.group, from..to, READ_BYTES, EntryPart::Head)
            .await?;
        // Fsyncs are in order within a group: when the last entry is durable, all are.
        if let Some(last) = entries.last() {
            let durable = self.log().wait_durable_entry(self.group, last.id.index);
            durable.await?;
        }
        let entries: io::Result<Vec<RaftEntry>> = entries.into_iter().map(from_log).collect();
        Ok(entries?)
    }
}

fn failed(error: LogError) -> io::Error {
    io::Error::other(error)
}

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(from) => *from,
        Bound::Excluded(before) => before + 1,
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(to) => *to,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

impl RaftLogReader<Types> for RaftLog {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<RaftEntry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, to) = bounds(&range);
        // Without payloads: these entries are never sent to peers.
        self.read(from, to, usize::MAX, EntryPart::Head).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<RaftVote>> {
        self.log()
            .log_state(self.group)
            .vote
            .map(decode_vote)
            .transpose()
    }

    /// Returns the ID of each leader's last entry. Does not read the entries: one in the range may
    /// be damaged, and startup does not need them.
    async fn get_key_log_ids(
        &mut self,
        range: RangeInclusive<RaftLogId>,
    ) -> io::Result<Vec<RaftLogId>> {
        let range = range.start().index..=range.end().index;
        let last_of_leaders = self.log().last_id_per_leader(self.group, range);
        Ok(last_of_leaders.into_iter().map(from_log_id).collect())
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> io::Result<Vec<RaftEntry>> {
        self.read(start, end, READ_BYTES, EntryPart::Whole).await
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<RaftEntry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (mut next, to) = bounds(&range);
        let mut entries = Vec::new();
        while next < to {
            let mut read = match self.entries_to_apply(next, to).await {
                Ok(read) => read,
                Err(error) => {
                    entries.push(Err(io::Error::other(error)));
                    break;
                }
            };
            let Some(last) = read.last() else { break };
            next = last.log_id.index + 1;
            let applied = self
                .replica
                .upgrade()
                .map_or(0, |replica| replica.applied());
            self.read_ahead.admit(&mut read, applied);
            entries.extend(read.into_iter().map(Ok));
            if next < to {
                task::yield_now().await;
            }
        }
        stream::iter(entries)
    }
}

impl RaftLogStorage<Types> for RaftLog {
    type LogReader = RaftLog;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let state = self.log().log_state(self.group);
        Ok(LogState {
            last_purged_log_id: state.purged.map(from_log_id),
            last_log_id: state.last.map(from_log_id),
        })
    }

    async fn get_log_reader(&mut self) -> RaftLog {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> io::Result<()> {
        let (sender, saved) = oneshot::channel();
        let ack = Box::new(move |settled| drop(sender.send(settled)));
        let queued = self.log().save_vote(self.group, encode_vote(vote), ack);
        queued.map_err(failed)?;
        saved.await.unwrap_or(Err(LogError::Closed)).map_err(failed)
    }

    async fn save_committed(&mut self, committed: Option<RaftLogId>) -> io::Result<()> {
        self.log()
            .set_committed(self.group, committed.as_ref().map(to_log_id));
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<RaftLogId>> {
        Ok(self.log().committed(self.group).map(from_log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = entries.into_iter().map(to_log).collect();
        let ack = Box::new(move |settled: Result<(), LogError>| {
            callback.io_completed(settled.map_err(failed));
        });
        self.log().append(self.group, entries, ack).map_err(failed)
    }

    async fn truncate_after(&mut self, last: Option<RaftLogId>) -> io::Result<()> {
        // Do not wait for the truncation: later appends follow it in the same stream, and are
        // acknowledged after it.
        let after = last.map(|last| last.index);
        let dropped = self.log().truncate_after(self.group, after, Box::new(drop));
        let dropped = dropped.map_err(failed)?;
        // These entries were never applied, so their payloads have locations only if recovery added
        // them.
        for payload in dropped {
            let removed = self.store.locations.remove(&LogItem::Payload(payload));
            removed.map_err(io::Error::other)?;
        }
        Ok(())
    }

    async fn purge(&mut self, id: RaftLogId) -> io::Result<()> {
        self.history.record(self.log(), self.group, to_log_id(&id));
        // Do not wait for the purge: entries that reappear after a crash are harmless.
        let purged = self.log().purge(self.group, to_log_id(&id), Box::new(drop));
        purged.map_err(failed)
    }
}
