//! The log as one group sees it: entries, vote and purge point.
//!
//! Always true:
//! * a change is visible when the call returns, and durable when `ack` is called with `Ok`;
//! * changes of one group reach the disk in the order of the calls;
//! * a call that returns an error has changed nothing, and drops `ack` without calling it.

use std::future::Future;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use bytes::Bytes;
use minikv_base::ids::{GroupId, PayloadId};

use super::entry::{EntryPart, GroupDamage, LogEntry, LogState};
use super::error::LogError;
use super::group_log::{EntrySource, GroupLog};
use super::ledger::Standing;
use super::location::{LogLocation, Stream};
use super::node_log::Log;
use super::queue::{Ack, Completion, Job};
use super::reader;
use super::record::{Draft, LogId, RecordSubject};
use super::shared::Cell;

impl Log {
    fn push(
        &self,
        cell: &Cell,
        draft: Draft,
        ack: Ack,
        note: impl FnOnce(&mut GroupLog),
    ) -> Result<(), LogError> {
        cell.with(|log| {
            log.last_ticket = self.shared.stream(Stream::Meta).queue.push(|ticket| Job {
                ticket,
                drafts: vec![draft],
                sync: false,
                completion: Completion::Plain(ack),
            })?;
            note(log);
            Ok(())
        })
    }

    pub fn log_state(&self, group: GroupId) -> LogState {
        self.shared
            .find(group)
            .map(|cell| cell.with(|log| log.state()))
            .unwrap_or_default()
    }

    /// The damage in a group's log. This node must not vote in the group until it is repaired.
    pub fn group_damage(&self, group: GroupId) -> GroupDamage {
        self.shared
            .find(group)
            .map(|cell| cell.with(|log| log.damage()))
            .unwrap_or_default()
    }

    /// Queues entries, which must follow the last entry without a gap. An empty log accepts any
    /// first index after the purge point.
    pub fn append(&self, group: GroupId, entries: Vec<LogEntry>, ack: Ack) -> Result<(), LogError> {
        let Some(first) = entries.first().map(|entry| entry.id.index) else {
            ack(Ok(()));
            return Ok(());
        };
        let mut drafts = Vec::with_capacity(entries.len());
        let mut bytes = 0;
        for entry in &entries {
            let subject = RecordSubject::Entry {
                group,
                id: entry.id,
            };
            let draft = Draft::new(subject, entry.head(), entry.payload());
            self.check_len(draft.len())?;
            bytes += draft.len() as u64;
            drafts.push(draft);
        }
        let cell = self.shared.cell(group);
        let completion = Completion::Entries {
            cell: Arc::clone(&cell),
            first,
            ack,
        };
        cell.with(|log| {
            log.check(&entries)?;
            let ticket = self.shared.stream(Stream::Meta).queue.push(|ticket| Job {
                ticket,
                drafts,
                sync: false,
                completion,
            })?;
            entries
                .iter()
                .for_each(|entry| log.push_queued(entry, ticket));
            log.last_ticket = ticket;
            log.appended += bytes;
            Ok(())
        })
    }

    /// Queues a vote. It is fsynced regardless of the policy, and overtakes entries of other
    /// groups.
    pub fn save_vote(&self, group: GroupId, vote: Bytes, ack: Ack) -> Result<(), LogError> {
        let draft = Draft::new(RecordSubject::Vote { group }, vote.clone(), Bytes::new());
        self.check_len(draft.len())?;
        self.shared.cell(group).with(|log| {
            let queue = &self.shared.stream(Stream::Meta).queue;
            log.last_ticket = queue.push_vote(log.last_ticket, |ticket| Job {
                ticket,
                drafts: vec![draft],
                sync: true,
                completion: Completion::Plain(ack),
            })?;
            log.vote = Some(vote);
            log.vote_lost = false;
            Ok(())
        })
    }

    /// Drops the entries after `after` (`None`: all). Returns their payloads, which must be removed
    /// from the location index.
    pub fn truncate_after(
        &self,
        group: GroupId,
        after: Option<u64>,
        ack: Ack,
    ) -> Result<Vec<PayloadId>, LogError> {
        let from = after.map_or(0, |after| after + 1);
        let cell = self.shared.cell(group);
        let mut dropped = Vec::new();
        minikv_base::planted!("truncation-not-recorded" => return Ok(truncate_in_memory(&cell, from, ack)));
        let keep = cell.with(|log| after.and_then(|after| log.id(after)));
        let draft = Draft::new(
            RecordSubject::Truncate { group, from, keep },
            Bytes::new(),
            Bytes::new(),
        );
        self.push(&cell, draft, ack, |log| dropped = log.truncate(from))?;
        Ok(dropped)
    }

    /// Drops entries up to and including `id`. `id` may be past the last entry: after a snapshot is
    /// installed, the log continues from there.
    pub fn purge(&self, group: GroupId, id: LogId, ack: Ack) -> Result<(), LogError> {
        let cell = self.shared.cell(group);
        let draft = Draft::new(
            RecordSubject::Purge { group, id },
            Bytes::new(),
            Bytes::new(),
        );
        self.push(&cell, draft, ack, |log| log.purge(id))
    }

    /// Forgets a group that has left this node.
    pub fn remove_group(&self, group: GroupId, ack: Ack) -> Result<(), LogError> {
        let cell = self.shared.cell(group);
        let draft = Draft::new(RecordSubject::Remove { group }, Bytes::new(), Bytes::new());
        self.push(&cell, draft, ack, GroupLog::clear)
    }

    /// Declares the group's log repaired in its current state: other replicas have supplied the
    /// lost data, or the operator has accepted the loss. Purge or truncate damaged entries first,
    /// because this call does not clear their damage.
    pub fn declare_repaired(&self, group: GroupId, ack: Ack) -> Result<(), LogError> {
        self.declare(group, false, ack)
    }

    /// Marks the group's latest entries as lost until `declare_repaired`. Call it before discarding
    /// entries, so that the group does not look intact after a crash in between.
    pub fn declare_tail_lost(&self, group: GroupId, ack: Ack) -> Result<(), LogError> {
        self.declare(group, true, ack)
    }

    fn declare(&self, group: GroupId, tail_lost: bool, ack: Ack) -> Result<(), LogError> {
        let cell = self.shared.cell(group);
        // The writer fills in the other fields.
        let declared = Standing {
            tail_lost,
            ..Standing::default()
        };
        let draft = Draft::new(
            RecordSubject::Standing { group },
            declared.encode(),
            Bytes::new(),
        );
        self.push(&cell, draft, ack, |log| {
            log.vote_lost &= tail_lost;
            log.tail_lost = tail_lost;
        })
    }

    /// Remembers the group's committed index, in memory only.
    pub fn set_committed(&self, group: GroupId, committed: Option<LogId>) {
        self.shared
            .cell(group)
            .with(|log| log.committed = committed);
    }

    /// The committed index of the last `set_committed` since the log was opened.
    pub fn committed(&self, group: GroupId) -> Option<LogId> {
        self.shared.find(group)?.with(|log| log.committed)
    }

    /// ID of the entry at `index`, or of the purge point if it is at that index.
    pub fn entry_id(&self, group: GroupId, index: u64) -> Option<LogId> {
        self.shared.find(group)?.with(|log| log.id(index))
    }

    /// The last entry of each leader within `range`, ascending. The purge point counts as an entry.
    pub fn last_id_per_leader(&self, group: GroupId, range: RangeInclusive<u64>) -> Vec<LogId> {
        let cell = self.shared.find(group);
        cell.map_or_else(Vec::new, |cell| {
            cell.with(|log| log.last_id_per_leader(range))
        })
    }

    /// Bytes of the group's entries that recovery found, and of those appended since. Only the difference between two
    /// calls is meaningful.
    pub fn appended_bytes(&self, group: GroupId) -> u64 {
        self.shared
            .find(group)
            .map_or(0, |cell| cell.with(|log| log.appended))
    }

    /// Returns the entries of `range` that this node has, in order: a prefix of about `max_bytes`,
    /// but at least one entry if there are any. An unreadable entry ends the prefix, and causes an
    /// error only if it is the first.
    pub async fn entries(
        &self,
        group: GroupId,
        range: Range<u64>,
        max_bytes: usize,
        part: EntryPart,
    ) -> Result<Vec<LogEntry>, LogError> {
        let Some(cell) = self.shared.find(group) else {
            return Ok(Vec::new());
        };
        let sources = cell.with(|log| log.sources(range, max_bytes));
        let (mut on_disk, mut cached) = (Vec::new(), Vec::new());
        for source in sources {
            match source {
                EntrySource::OnDisk(one) => on_disk.push(one),
                EntrySource::Cached(entry) => cached.push(entry),
            }
        }
        // Cached entries are the newest. They come last, and only if no entry is missing before them.
        let mut entries = reader::entries(&self.shared, group, &on_disk, part).await?;
        if entries.len() == on_disk.len() {
            entries.append(&mut cached);
        }
        Ok(entries)
    }

    /// Resolves when the entry that is now at `index` is durable. The wait is for that specific
    /// record, so a later entry at the same index does not satisfy it.
    pub fn wait_durable_entry(
        &self,
        group: GroupId,
        index: u64,
    ) -> impl Future<Output = Result<(), LogError>> + Send + 'static {
        let ticket = self
            .shared
            .find(group)
            .and_then(|cell| cell.with(|log| log.ticket(index)));
        let shared = Arc::clone(&self.shared);
        async move {
            match ticket {
                Some(ticket) => shared.stream(Stream::Meta).settled.wait(ticket).await,
                None => Err(LogError::NoEntry { group, index }),
            }
        }
    }

    /// The location of an unpurged entry's payload, once it is durable.
    pub fn location_of(&self, id: PayloadId) -> Option<LogLocation> {
        self.shared.find(id.group)?.with(|log| log.location(id))
    }
}

/// Planted bug: a restart finds the truncated entries again.
#[cfg(feature = "planted")]
fn truncate_in_memory(cell: &Cell, from: u64, ack: Ack) -> Vec<PayloadId> {
    let dropped = cell.with(|log| log.truncate(from));
    ack(Ok(()));
    dropped
}
