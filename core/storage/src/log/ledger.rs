//! The state of each group's log at the writer's position. *Standing records* are built from this
//! state. Every meta segment begins with them, so that older segments are needed only for unpurged
//! entries.
//!
//! A group's in-memory log (`group_log`) runs ahead of the writer. A standing record must not run
//! ahead, or it would refer to entries that a crash could still lose. The writer therefore keeps
//! its own ledger, in stream order.
//!
//! Always true:
//! * a standing record holds exactly the state that replaying the stream up to it produces;
//! * `start` is the start of a batch at or before the record of the first unpurged entry;
//! * a group's damage stays in its standing records until it is repaired.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};
use minikv_base::ids::GroupId;

use super::location::Position;
use super::record::{LogId, RecordSubject, u32_at, u64_at};

const HAS_VOTE: u8 = 1;
const HAS_PURGED: u8 = 2;
const HAS_LAST: u8 = 4;
const VOTE_LOST: u8 = 8;
const TAIL_LOST: u8 = 16;
/// Fixed part of a standing record's head.
const FIXED: usize = 80;

/// A group's complete log state, except its entries.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Standing {
    pub vote: Option<Bytes>,
    pub purged: Option<LogId>,
    /// The newest entry, if it is not purged.
    pub last: Option<LogId>,
    /// Index of the oldest unpurged entry. Only valid with `last`.
    pub first: u64,
    /// The start of a batch at or before the record of the oldest unpurged entry. Only valid with
    /// `last`.
    pub start: Position,
    pub vote_lost: bool,
    pub tail_lost: bool,
}

impl Standing {
    /// The head of a standing record.
    pub(super) fn encode(&self) -> Bytes {
        let vote = self.vote.clone().unwrap_or_default();
        let flag = |set: bool, bit: u8| if set { bit } else { 0 };
        let mut out = BytesMut::with_capacity(FIXED + vote.len());
        out.put_u8(
            flag(self.vote.is_some(), HAS_VOTE)
                | flag(self.purged.is_some(), HAS_PURGED)
                | flag(self.last.is_some(), HAS_LAST)
                | flag(self.vote_lost, VOTE_LOST)
                | flag(self.tail_lost, TAIL_LOST),
        );
        out.put_bytes(0, 7);
        for id in [self.purged, self.last] {
            out.put_u64_le(id.map_or(0, |id| id.term));
            out.put_u64_le(id.map_or(0, |id| id.node));
            out.put_u64_le(id.map_or(0, |id| id.index));
        }
        out.put_u64_le(self.first);
        out.put_u64_le(self.start.0);
        out.put_u64_le(vote.len() as u64);
        out.extend_from_slice(&vote);
        out.freeze()
    }

    /// Decodes the head of a standing record. Its checksum has already been verified, so `None`
    /// means that another version wrote it.
    pub(super) fn decode(head: &Bytes) -> Option<Standing> {
        let fixed = head.get(..FIXED)?;
        let flags = fixed[0];
        let has = |bit: u8| flags & bit != 0;
        let id = |at| LogId {
            term: u64_at(fixed, at),
            node: u64_at(fixed, at + 8),
            index: u64_at(fixed, at + 16),
        };
        let vote_len = u32_at(fixed, 72) as usize;
        if flags >= TAIL_LOST << 1 || head.len() != FIXED + vote_len {
            return None;
        }
        Some(Standing {
            vote: has(HAS_VOTE).then(|| head.slice(FIXED..)),
            purged: has(HAS_PURGED).then(|| id(8)),
            last: has(HAS_LAST).then(|| id(32)),
            first: u64_at(fixed, 56),
            start: Position(u64_at(fixed, 64)),
            vote_lost: has(VOTE_LOST),
            tail_lost: has(TAIL_LOST),
        })
    }
}

#[derive(Clone, Default)]
pub(super) struct Ledger {
    pub groups: BTreeMap<GroupId, Standing>,
}

impl Ledger {
    /// Notes a record of the batch at `batch`. `batch_of` returns a batch at or before the record of an earlier entry.
    pub(super) fn note(
        &mut self,
        subject: &RecordSubject,
        head: &Bytes,
        batch: Position,
        batch_of: impl FnOnce(GroupId, u64) -> Option<Position>,
    ) {
        match *subject {
            RecordSubject::Entry { group, id } => {
                let standing = self.groups.entry(group).or_default();
                if standing.last.is_none() {
                    standing.first = id.index;
                    standing.start = batch;
                }
                standing.last = Some(id);
            }
            RecordSubject::Vote { group } => {
                let standing = self.groups.entry(group).or_default();
                standing.vote = Some(head.clone());
                standing.vote_lost = false;
            }
            RecordSubject::Truncate { group, from, keep } => {
                let standing = self.groups.entry(group).or_default();
                if standing.last.is_some_and(|last| last.index >= from) {
                    standing.last = keep.filter(|_| from > standing.first);
                }
            }
            RecordSubject::Purge { group, id } => {
                let standing = self.groups.entry(group).or_default();
                if standing
                    .purged
                    .is_some_and(|purged| purged.index >= id.index)
                {
                    return;
                }
                standing.purged = Some(id);
                match standing.last {
                    Some(last) if last.index > id.index => {
                        standing.first = standing.first.max(id.index + 1);
                        // Not found means that the entry was truncated and the truncation record is
                        // still queued. The old start is still valid.
                        if let Some(start) = batch_of(group, standing.first) {
                            standing.start = standing.start.max(start);
                        }
                    }
                    _ => standing.last = None,
                }
            }
            RecordSubject::Remove { group } => {
                self.groups.remove(&group);
            }
            RecordSubject::Standing { group } => {
                // Recovery rejects records of a newer version, so this one can be decoded.
                if let Some(record) = Standing::decode(head) {
                    let standing = self.groups.entry(group).or_default();
                    standing.vote_lost = record.vote_lost;
                    standing.tail_lost = record.tail_lost;
                }
            }
            RecordSubject::Frame { .. }
            | RecordSubject::MovedPayload { .. }
            | RecordSubject::MovedFrame { .. } => {}
        }
    }

    /// The position before which no group needs a record. `None` if every entry is purged.
    pub(super) fn floor(&self) -> Option<Position> {
        let unpurged = self
            .groups
            .values()
            .filter(|standing| standing.last.is_some());
        unpurged.map(|standing| standing.start).min()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const GROUP: GroupId = GroupId(4);

    fn id(index: u64) -> LogId {
        LogId {
            term: 2,
            node: 1,
            index,
        }
    }

    fn at(offset: u32) -> Position {
        Position::new(1, offset)
    }

    #[test]
    fn standing_record_round_trips() {
        let standing = Standing {
            vote: Some(Bytes::from_static(b"vote")),
            purged: Some(id(3)),
            last: Some(id(9)),
            first: 4,
            start: at(4096),
            vote_lost: true,
            tail_lost: false,
        };
        assert_eq!(Standing::decode(&standing.encode()), Some(standing));
        let empty = Standing::default();
        assert_eq!(Standing::decode(&empty.encode()), Some(empty.clone()));
        assert_eq!(Standing::decode(&empty.encode().slice(1..)), None);
    }

    #[test]
    fn ledger_follows_the_stream() {
        let mut ledger = Ledger::default();
        let none = |_, _| None;
        for (index, offset) in [(1, 100), (2, 100), (3, 200), (4, 300)] {
            let subject = RecordSubject::Entry {
                group: GROUP,
                id: id(index),
            };
            ledger.note(&subject, &Bytes::new(), at(offset), none);
        }
        assert_eq!(ledger.floor(), Some(at(100)));
        let purge = |index| RecordSubject::Purge {
            group: GROUP,
            id: id(index),
        };
        ledger.note(&purge(2), &Bytes::new(), at(400), |_, index| {
            assert_eq!(index, 3);
            Some(at(200))
        });
        assert_eq!(ledger.floor(), Some(at(200)));
        let truncate = RecordSubject::Truncate {
            group: GROUP,
            from: 4,
            keep: Some(id(3)),
        };
        ledger.note(&truncate, &Bytes::new(), at(400), none);
        assert_eq!(ledger.groups[&GROUP].last, Some(id(3)));
        ledger.note(&purge(3), &Bytes::new(), at(400), none);
        assert_eq!(ledger.floor(), None);
        ledger.note(
            &RecordSubject::Remove { group: GROUP },
            &Bytes::new(),
            at(400),
            none,
        );
        assert!(ledger.groups.is_empty());
    }
}
