//! One group's log in memory: the positions of all its entries, and the bytes of the newest.
//!
//! ```text
//!   purged | slots: first ............................ last
//!          | on disk only ......... | cached: newest entries, some not durable yet
//! ```
//! Memory runs ahead of the disk: an entry is readable as soon as it is queued. A caller that needs
//! it to be durable takes the entry's *ticket* and waits until the writer has settled it. A ticket
//! belongs to one queued record, so a new entry at the same index after a truncation has its own
//! ticket.
//!
//! Always true:
//! * slots have no gaps and start after the purge point;
//! * known positions increase with the index;
//! * an entry leaves the cache only after its position is known.

use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};

use bytes::Bytes;
use minikv_base::ids::{GroupId, PayloadId};

use super::entry::{GroupDamage, LogEntry, LogState};
use super::error::LogError;
use super::location::{LogLocation, Position, Stream};
use super::record::{LogId, padded};

/// Position of an entry, and the lengths of its parts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    pub position: Position,
    pub head: u32,
    pub payload: u32,
}

impl Slot {
    /// Position of an entry that is not written yet.
    const QUEUED: Position = Position(u64::MAX);
    /// An entry that was durable, but whose record cannot be found because of damage.
    pub(super) const LOST: Slot = Slot {
        position: Position::ZERO,
        head: 0,
        payload: 0,
    };

    fn is_placed(&self) -> bool {
        self.position != Self::QUEUED && self.position != Position::ZERO
    }
}

/// An entry that is not cached.
#[derive(Clone, Copy, Debug)]
pub(super) struct OnDisk {
    pub id: LogId,
    pub slot: Slot,
}

/// Where a reader gets an entry from.
pub(super) enum EntrySource {
    Cached(LogEntry),
    OnDisk(OnDisk),
}

/// A run of entries proposed by one leader, from index `from` up to the next span.
#[derive(Clone, Copy, Debug)]
struct LeaderSpan {
    from: u64,
    term: u64,
    node: u64,
}

struct Cached {
    bytes: Bytes,
    ticket: u64,
}

pub(super) struct GroupLog {
    pub group: GroupId,
    pub vote: Option<Bytes>,
    pub committed: Option<LogId>,
    pub vote_lost: bool,
    pub tail_lost: bool,
    /// Ticket of the job that was queued last for this group.
    pub last_ticket: u64,
    /// Bytes of the entries that recovery found plus those appended since, which is the amount a
    /// replay would read.
    pub appended: u64,
    purged: Option<LogId>,
    first: u64,
    slots: VecDeque<Slot>,
    leader_spans: VecDeque<LeaderSpan>,
    /// The newest entries: those of the last `cached.len()` slots.
    cached: VecDeque<Cached>,
    cached_bytes: usize,
    /// Indexes of unpurged entries that are damaged outside their payload.
    damaged: Vec<u64>,
    /// Indexes of unpurged entries in which only the payload is damaged.
    damaged_payloads: Vec<u64>,
}

impl GroupLog {
    pub(super) fn new(group: GroupId) -> GroupLog {
        GroupLog {
            group,
            vote: None,
            committed: None,
            vote_lost: false,
            tail_lost: false,
            last_ticket: 0,
            appended: 0,
            purged: None,
            first: 0,
            slots: VecDeque::new(),
            leader_spans: VecDeque::new(),
            cached: VecDeque::new(),
            cached_bytes: 0,
            damaged: Vec::new(),
            damaged_payloads: Vec::new(),
        }
    }

    pub(super) fn purged(&self) -> Option<LogId> {
        self.purged
    }

    pub(super) fn last(&self) -> Option<LogId> {
        match self.slots.len() {
            0 => self.purged,
            n => self.id(self.first + n as u64 - 1),
        }
    }

    pub(super) fn state(&self) -> LogState {
        LogState {
            vote: self.vote.clone(),
            purged: self.purged,
            last: self.last(),
        }
    }

    pub(super) fn damage(&self) -> GroupDamage {
        GroupDamage {
            vote_lost: self.vote_lost,
            tail_lost: self.tail_lost,
            entries: self.damaged.clone(),
            payloads: self.damaged_payloads.clone(),
        }
    }

    /// Indexes of the entries in this log.
    pub(super) fn range(&self) -> Range<u64> {
        self.first..self.first + self.slots.len() as u64
    }

    /// As `Log::last_id_per_leader`.
    pub(super) fn last_id_per_leader(&self, range: RangeInclusive<u64>) -> Vec<LogId> {
        // A span ends where the next one begins.
        let ends = self
            .leader_spans
            .iter()
            .filter_map(|span| span.from.checked_sub(1));
        let inside = ends.filter(|end| range.contains(end) && end < range.end());
        let mut found: Vec<LogId> = Vec::new();
        for id in inside
            .chain([*range.end()])
            .filter_map(|index| self.id(index))
        {
            // The purge point may have the same leader as the entry after it.
            found.pop_if(|before| (before.term, before.node) == (id.term, id.node));
            found.push(id);
        }
        found
    }

    /// ID of the entry at `index`, or of the purge point if it is at that index.
    pub(super) fn id(&self, index: u64) -> Option<LogId> {
        if let Some(purged) = self.purged
            && purged.index == index
        {
            return Some(purged);
        }
        if !self.range().contains(&index) {
            return None;
        }
        let after = self.leader_spans.partition_point(|span| span.from <= index);
        let span = self.leader_spans.get(after.checked_sub(1)?)?;
        Some(LogId {
            term: span.term,
            node: span.node,
            index,
        })
    }

    fn slot(&self, index: u64) -> Option<&Slot> {
        self.slots
            .get(usize::try_from(index.checked_sub(self.first)?).ok()?)
    }

    /// Position of an entry's record. `None`: it is not written yet, or lost.
    pub(super) fn position(&self, index: u64) -> Option<Position> {
        let slot = self.slot(index)?;
        slot.is_placed().then_some(slot.position)
    }

    /// Length of the entries on disk.
    pub(super) fn bytes(&self) -> u64 {
        let lens = self
            .slots
            .iter()
            .map(|slot| padded(slot.payload as usize, slot.head as usize));
        lens.map(|len| len as u64).sum()
    }

    /// The location of an entry's payload, once it is written.
    pub(super) fn location(&self, id: PayloadId) -> Option<LogLocation> {
        let slot = self.slot(id.index)?;
        let named = self.id(id.index).is_some_and(|found| found.term == id.term);
        (named && slot.is_placed()).then_some(LogLocation {
            stream: Stream::Meta,
            position: slot.position,
            len: slot.payload,
        })
    }

    /// Index of the next entry. `None`: any index after the purge point is allowed.
    pub(super) fn next(&self) -> Option<u64> {
        (!self.slots.is_empty()).then(|| self.range().end)
    }

    fn check_next(&self, index: u64) -> Result<(), LogError> {
        let expected = match (self.next(), self.purged) {
            (Some(next), _) if next == index => return Ok(()),
            (Some(next), _) => next,
            (None, Some(purged)) if index <= purged.index => purged.index + 1,
            (None, _) => return Ok(()),
        };
        Err(LogError::OutOfOrder {
            group: self.group,
            index,
            expected,
        })
    }

    fn push_slot(&mut self, id: LogId, slot: Slot) {
        if self.slots.is_empty() {
            self.first = id.index;
            self.leader_spans.clear();
        }
        let known = self.leader_spans.back();
        if known.is_none_or(|span| (span.term, span.node) != (id.term, id.node)) {
            self.leader_spans.push_back(LeaderSpan {
                from: id.index,
                term: id.term,
                node: id.node,
            });
        }
        self.slots.push_back(slot);
    }

    /// Checks that the entries follow the last one without a gap.
    pub(super) fn check(&self, entries: &[LogEntry]) -> Result<(), LogError> {
        let Some(first) = entries.first() else {
            return Ok(());
        };
        self.check_next(first.id.index)?;
        for (entry, expected) in entries.iter().zip(first.id.index..) {
            if entry.id.index != expected {
                return Err(LogError::OutOfOrder {
                    group: self.group,
                    index: entry.id.index,
                    expected,
                });
            }
        }
        Ok(())
    }

    /// Adds a checked entry that is being queued.
    pub(super) fn push_queued(&mut self, entry: &LogEntry, ticket: u64) {
        self.push_slot(
            entry.id,
            Slot {
                position: Slot::QUEUED,
                head: entry.bytes.len() as u32 - entry.payload_len,
                payload: entry.payload_len,
            },
        );
        self.cached_bytes += entry.bytes.len();
        self.cached.push_back(Cached {
            bytes: entry.bytes.clone(),
            ticket,
        });
    }

    /// Adds an entry that recovery found.
    pub(super) fn push_found(&mut self, id: LogId, slot: Slot) {
        assert!(self.cached.is_empty(), "recovery caches nothing");
        self.push_slot(id, slot);
    }

    /// Adds the entries from `first` to the oldest known one as lost.
    pub(super) fn prepend_lost(&mut self, first: u64) {
        while self.first > first && !self.slots.is_empty() {
            self.slots.push_front(Slot::LOST);
            self.first -= 1;
        }
        if let Some(span) = self.leader_spans.front_mut() {
            span.from = span.from.min(self.first);
        }
    }

    /// Marks lost entries as damaged. Returns their ranges.
    pub(super) fn mark_lost(&mut self) -> Vec<Range<u64>> {
        let lost = |slot: &Slot| slot.position == Slot::LOST.position;
        let indexes = self.range().zip(&self.slots).filter(|(_, slot)| lost(slot));
        let indexes: Vec<u64> = indexes.map(|(index, _)| index).collect();
        let mut runs: Vec<Range<u64>> = Vec::new();
        for index in &indexes {
            match runs.last_mut() {
                Some(run) if run.end == *index => run.end += 1,
                _ => runs.push(*index..*index + 1),
            }
        }
        self.damaged.extend(indexes);
        self.damaged.sort_unstable();
        self.damaged.dedup();
        runs
    }

    pub(super) fn mark_damaged(&mut self, index: u64, only_payload: bool) {
        let marked = match only_payload {
            true => &mut self.damaged_payloads,
            false => &mut self.damaged,
        };
        if let Err(at) = marked.binary_search(&index) {
            marked.insert(at, index);
        }
    }

    /// Records the positions at which the writer wrote the entries queued under `ticket`, starting
    /// at index `first`.
    pub(super) fn placed(&mut self, first: u64, ticket: u64, positions: &[Position]) {
        for (index, position) in (first..).zip(positions) {
            let Some(at) = self.cached_at(index) else {
                // The entry was truncated or purged in the meantime.
                continue;
            };
            if self.cached[at].ticket == ticket {
                self.slots[(index - self.first) as usize].position = *position;
            }
        }
    }

    fn cached_at(&self, index: u64) -> Option<usize> {
        let from_end = self.range().end.checked_sub(index).filter(|n| *n > 0)?;
        self.cached
            .len()
            .checked_sub(usize::try_from(from_end).ok()?)
    }

    /// The ticket that settles when the entry is durable, or 0 if it is already durable.
    pub(super) fn ticket(&self, index: u64) -> Option<u64> {
        self.slot(index)?;
        Some(self.cached_at(index).map_or(0, |at| self.cached[at].ticket))
    }

    pub(super) fn cached_bytes(&self) -> usize {
        self.cached_bytes
    }

    /// Drops the oldest cached entry if its position is known. Returns its length.
    pub(super) fn evict_one(&mut self) -> Option<usize> {
        let slot = self.slots.len() - self.cached.len();
        if !self.slots.get(slot)?.is_placed() {
            return None;
        }
        let bytes = self.cached.pop_front()?.bytes.len();
        self.cached_bytes -= bytes;
        Some(bytes)
    }

    /// Returns the entries of `range` that this log has: about `max_bytes` of them, but at least
    /// one.
    pub(super) fn sources(&self, range: Range<u64>, max_bytes: usize) -> Vec<EntrySource> {
        let mut sources = Vec::new();
        let mut bytes = 0;
        for index in range.start.max(self.first)..range.end.min(self.range().end) {
            let (Some(id), Some(slot)) = (self.id(index), self.slot(index)) else {
                break;
            };
            bytes += slot.head as usize + slot.payload as usize;
            if bytes > max_bytes && !sources.is_empty() {
                break;
            }
            sources.push(match self.cached_at(index) {
                Some(at) => EntrySource::Cached(LogEntry {
                    id,
                    bytes: self.cached[at].bytes.clone(),
                    payload_len: slot.payload,
                    payload_damaged: false,
                }),
                None => EntrySource::OnDisk(OnDisk { id, slot: *slot }),
            });
        }
        sources
    }

    /// Written entries from `from` on: about `max_bytes`, but at least one.
    pub(super) fn written(&self, from: u64, max_bytes: u64) -> Vec<OnDisk> {
        let (mut written, mut bytes) = (Vec::new(), 0);
        for index in from.max(self.first)..self.range().end {
            let (Some(id), Some(slot)) = (self.id(index), self.slot(index)) else {
                break;
            };
            if bytes >= max_bytes || slot.position == Slot::QUEUED {
                break;
            }
            bytes += u64::from(slot.head) + u64::from(slot.payload);
            written.push(OnDisk { id, slot: *slot });
        }
        written
    }

    /// Drops entries from `from` on. Returns their payloads.
    pub(super) fn truncate(&mut self, from: u64) -> Vec<PayloadId> {
        let mut dropped = Vec::new();
        let range = self.range();
        for index in from.max(range.start)..range.end {
            if let (Some(slot), Some(id)) = (self.slot(index), self.id(index))
                && slot.payload > 0
            {
                dropped.push(PayloadId {
                    group: self.group,
                    index,
                    term: id.term,
                });
            }
        }
        while self.range().end > from && self.slots.pop_back().is_some() {
            if let Some(cached) = self.cached.pop_back() {
                self.cached_bytes -= cached.bytes.len();
            }
        }
        while self
            .leader_spans
            .back()
            .is_some_and(|span| span.from >= from)
        {
            self.leader_spans.pop_back();
        }
        self.damaged.retain(|index| *index < from);
        self.damaged_payloads.retain(|index| *index < from);
        dropped
    }

    /// Drops entries up to and including `id`.
    pub(super) fn purge(&mut self, id: LogId) {
        if self.purged.is_some_and(|purged| purged.index >= id.index) {
            return;
        }
        while !self.slots.is_empty() && self.first <= id.index {
            if self.cached.len() == self.slots.len()
                && let Some(cached) = self.cached.pop_front()
            {
                self.cached_bytes -= cached.bytes.len();
            }
            self.slots.pop_front();
            self.first += 1;
        }
        self.first = self.first.max(id.index + 1);
        self.purged = Some(id);
        while self
            .leader_spans
            .get(1)
            .is_some_and(|next| next.from <= self.first)
        {
            self.leader_spans.pop_front();
        }
        if self.slots.is_empty() {
            self.leader_spans.clear();
        }
        self.damaged.retain(|index| *index > id.index);
        self.damaged_payloads.retain(|index| *index > id.index);
    }

    /// Resets the log after the group has left this node.
    pub(super) fn clear(&mut self) {
        *self = GroupLog {
            last_ticket: self.last_ticket,
            appended: self.appended,
            ..GroupLog::new(self.group)
        };
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn id(term: u64, index: u64) -> LogId {
        LogId {
            term,
            node: 1,
            index,
        }
    }

    fn entry(term: u64, index: u64, len: usize) -> LogEntry {
        LogEntry {
            id: id(term, index),
            bytes: vec![index as u8; len].into(),
            payload_len: len as u32 / 2,
            payload_damaged: false,
        }
    }

    fn filled() -> GroupLog {
        let mut log = GroupLog::new(GroupId(1));
        for index in 5..10 {
            let entry = entry(1 + index / 8, index, 10);
            log.check(std::slice::from_ref(&entry)).unwrap();
            log.push_queued(&entry, 100 + index);
        }
        log
    }

    fn positions(n: u32) -> Vec<Position> {
        (0..n).map(|i| Position::new(1, 4096 + 8 * i)).collect()
    }

    #[test]
    fn entries_are_readable_before_they_are_written() {
        let log = filled();
        assert_eq!(log.last(), Some(id(2, 9)));
        assert_eq!(log.id(7), Some(id(1, 7)));
        assert_eq!(log.sources(0..100, 1 << 20).len(), 5);
        assert_eq!(log.sources(6..8, 1 << 20).len(), 2);
        assert_eq!(
            log.sources(6..9, 0).len(),
            1,
            "at least one, however small the limit"
        );
        assert!(log.position(7).is_none());
    }

    #[test]
    fn gap_in_entries_is_rejected() {
        let log = filled();
        assert!(log.check(&[entry(2, 10, 1), entry(2, 11, 1)]).is_ok());
        assert!(log.check(&[entry(2, 11, 1)]).is_err());
        assert!(log.check(&[entry(2, 9, 1)]).is_err());
        assert!(log.check(&[entry(2, 10, 1), entry(2, 12, 1)]).is_err());
    }

    /// The fsync of the old record says nothing about the new one.
    #[test]
    fn rewritten_entry_at_the_same_index_gets_a_new_ticket() {
        let mut log = filled();
        assert_eq!(log.ticket(9), Some(109));
        assert_eq!(log.truncate(8).len(), 2);
        log.push_queued(&entry(3, 8, 10), 200);
        assert_eq!(log.ticket(8), Some(200));
        log.placed(8, 108, &positions(1));
        assert_eq!(
            log.position(8),
            None,
            "that position belonged to the truncated entry"
        );
        log.placed(8, 200, &positions(1));
        assert_eq!(log.position(8), Some(Position::new(1, 4096)));
        assert_eq!(log.last(), Some(id(3, 8)));
        assert_eq!(log.id(9), None);
    }

    #[test]
    fn only_entries_with_a_position_are_evicted() {
        let mut log = filled();
        assert_eq!(log.evict_one(), None);
        log.placed(5, 105, &positions(1));
        assert_eq!(log.evict_one(), Some(10));
        assert_eq!(log.evict_one(), None);
        assert_eq!(log.ticket(5), Some(0));
        assert_eq!(log.cached_bytes(), 40);
        assert!(matches!(
            log.sources(5..7, 1000)[..],
            [EntrySource::OnDisk(_), EntrySource::Cached(_)]
        ));
    }

    #[test]
    fn purge_can_pass_the_end_after_a_checkpoint_install() {
        let mut log = filled();
        log.purge(id(1, 6));
        assert_eq!(
            (log.range(), log.id(6), log.id(5)),
            (7..10, Some(id(1, 6)), None)
        );
        assert_eq!(log.id(7), Some(id(1, 7)));
        log.purge(id(4, 50));
        assert_eq!(log.last(), Some(id(4, 50)));
        assert_eq!(log.cached_bytes(), 0);
        assert!(log.check(&[entry(4, 50, 1)]).is_err());
        log.check(&[entry(4, 51, 1)]).unwrap();
        log.push_queued(&entry(4, 51, 1), 1);
        assert_eq!(log.last(), Some(id(4, 51)));
        log.purge(id(4, 20));
        assert_eq!(
            log.purged(),
            Some(id(4, 50)),
            "the purge point never goes back"
        );
    }
}
