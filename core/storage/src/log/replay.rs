//! Replays a stream's records, turning scan results into group logs and items.
//!
//! Always true:
//! * without damage, a replay from any batch produces the final state of the writer's ledger;
//! * after damage, either a later record supersedes the lost one (a vote after a vote, a standing
//!   record after anything), or every group that may be affected is marked;
//! * for a truncated entry, only the payload is reported, so that its location can be removed;
//! * memory grows with the records that were found, not with the gaps between their indexes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use minikv_base::ids::{GroupId, PayloadId};

use super::batch::{self, BatchHeader, BatchRow};
use super::damage::{Damage, DamageScope, FoundItem};
use super::error::LogError;
use super::group_log::{GroupLog, Slot};
use super::ledger::{Ledger, Standing};
use super::location::{LogItem, LogLocation, Position, Stream};
use super::record::{LogId, RecordHeader, RecordSubject};
use super::scan::{ScanEvent, window_name};
use super::shared::BatchStarts;

/// How many more lost entries than found ones get a slot, in all groups together. The longest
/// segment holds fewer entries. A longer gap arises if the purge record of a snapshot is lost.
const MAX_LOST: u64 = 1 << 22;

struct Replayed {
    log: GroupLog,
    /// Index, term and location of each entry with a payload, sorted by index.
    payloads: VecDeque<(u64, u64, LogLocation)>,
    /// The same for truncated entries.
    truncated: Vec<(u64, u64, LogLocation)>,
    /// Entries before this index have no slots, because too many were lost. That is harmless once
    /// they are purged.
    omitted_before: u64,
}

impl Replayed {
    fn truncate(&mut self, from: u64) {
        self.log.truncate(from);
        let keep = self.payloads.partition_point(|(index, _, _)| *index < from);
        self.truncated.extend(self.payloads.drain(keep..));
        self.omitted_before = self.omitted_before.min(from);
    }

    /// Adds the entries from `from` to `last` as lost. If they exceed the budget, the log restarts
    /// at `last`.
    fn push_lost(&mut self, mut from: u64, last: LogId, budget: &mut u64) {
        if !spend(budget, (last.index + 1).saturating_sub(from)) {
            self.log.truncate(0);
            (from, self.omitted_before) = (last.index, last.index);
        }
        for index in from..=last.index {
            self.log.push_found(LogId { index, ..last }, Slot::LOST);
        }
    }

    /// Adds the entries from `first` to the oldest known one as lost, or only the last of them if
    /// they exceed the budget.
    fn prepend_lost(&mut self, mut first: u64, budget: &mut u64) {
        let known = self.log.range();
        if !known.is_empty() && !spend(budget, known.start.saturating_sub(first)) {
            first = known.start - 1;
            self.omitted_before = first;
        }
        self.log.prepend_lost(first);
    }
}

/// Subtracts `slots` from the budget, if it has that many.
fn spend(budget: &mut u64, slots: u64) -> bool {
    let fits = slots <= *budget;
    if fits {
        *budget -= slots;
    }
    fits
}

/// Rejects an index that no entry can follow.
fn check_index(id: LogId, at: Position) -> Result<(), LogError> {
    if id.index == u64::MAX {
        let step = format!("reading {}", window_name(at));
        let what = "the index of an entry is out of range";
        return Err(LogError::impossible(step, what));
    }
    Ok(())
}

/// The standing records of one batch, which has one for every group.
struct StandingSet {
    expected: u32,
    found: u32,
    groups: BTreeSet<GroupId>,
}

pub(super) struct Replay {
    stream: Stream,
    start: Position,
    /// The location index already has the items before this position.
    complete: Position,
    groups: BTreeMap<GroupId, Replayed>,
    items: Vec<FoundItem>,
    damage: Vec<Damage>,
    batch_starts: BatchStarts,
    standing_set: Option<StandingSet>,
    /// Records of any group may have been lost before this position.
    unknown_to: Position,
    /// How many more lost entries may get a slot.
    lost_budget: u64,
}

pub(super) struct ReplayResult {
    pub groups: BTreeMap<GroupId, GroupLog>,
    pub ledger: Ledger,
    pub items: Vec<FoundItem>,
    pub truncated: Vec<FoundItem>,
    pub damage: Vec<Damage>,
    pub batch_starts: BatchStarts,
}

impl Replay {
    pub(super) fn new(
        stream: Stream,
        start: Position,
        complete: Position,
        batch_starts: BatchStarts,
    ) -> Replay {
        Replay {
            stream,
            start,
            complete,
            groups: BTreeMap::new(),
            items: Vec::new(),
            damage: Vec::new(),
            batch_starts,
            standing_set: None,
            unknown_to: Position::ZERO,
            lost_budget: MAX_LOST,
        }
    }

    /// Processes the scan's next result.
    pub(super) fn take(&mut self, found: ScanEvent) -> Result<(), LogError> {
        let subject = match &found {
            ScanEvent::Record { header, .. } => Some(header.subject),
            ScanEvent::BadRecord { row, .. } => row.subject(),
            _ => None,
        };
        if let Some(RecordSubject::Entry { id, .. } | RecordSubject::Purge { id, .. }) = subject {
            check_index(id, found.position())?;
        }
        match found {
            ScanEvent::Batch(header) => self.batch(&header),
            ScanEvent::Record {
                header,
                head,
                head_good,
                payload_good,
            } => {
                self.record(&header, head, head_good, payload_good)?;
            }
            ScanEvent::BadRecord { position, row } => self.bad_record(position, &row),
            ScanEvent::Unknown { from, to } => self.unknown(from, to),
            ScanEvent::Harmless { at, what } => self.note_damage(at, DamageScope::Nobody, what),
        }
        Ok(())
    }

    fn note_damage(&mut self, position: Position, scope: DamageScope, what: impl Into<String>) {
        self.damage.push(Damage {
            stream: self.stream,
            position,
            scope,
            what: what.into(),
        });
    }

    fn group(&mut self, group: GroupId) -> &mut Replayed {
        // A group first seen after lost records may have had its vote and latest entries in them.
        let may_lack_records = self.unknown_to > Position::ZERO;
        self.groups.entry(group).or_insert_with(|| {
            let mut log = GroupLog::new(group);
            log.vote_lost = may_lack_records;
            log.tail_lost = may_lack_records;
            Replayed {
                log,
                payloads: VecDeque::new(),
                truncated: Vec::new(),
                omitted_before: 0,
            }
        })
    }

    fn batch(&mut self, header: &BatchHeader) {
        self.batch_starts.note(header.position);
        // If the last set is still incomplete, its batch was cut.
        self.standing_set = None;
        if header.flags & batch::STANDING != 0 {
            self.standing_set = Some(StandingSet {
                expected: header.count,
                found: 0,
                groups: BTreeSet::new(),
            });
            self.end_standing_set();
        }
    }

    /// Once the set is complete, groups that are not in it have left this node.
    fn end_standing_set(&mut self) {
        if let Some(set) = &self.standing_set
            && set.found == set.expected
        {
            self.groups.retain(|group, _| set.groups.contains(group));
            self.standing_set = None;
        }
    }

    fn found_standing(&mut self, group: GroupId) {
        if let Some(set) = &mut self.standing_set {
            set.found += 1;
            set.groups.insert(group);
            self.end_standing_set();
        }
    }

    fn record(
        &mut self,
        header: &RecordHeader,
        head: Bytes,
        head_good: bool,
        payload_good: bool,
    ) -> Result<(), LogError> {
        let at = header.position;
        let behind_unknown = at >= self.unknown_to;
        match header.subject {
            RecordSubject::Entry { group, id } => {
                let slot = Slot {
                    position: at,
                    head: header.head_len,
                    payload: header.payload_len,
                };
                self.entry(group, id, slot);
                if !head_good {
                    self.bad_entry(group, id, at, "the command of an entry");
                } else if !payload_good {
                    self.group(group).log.mark_damaged(id.index, true);
                    let item = payload_of(group, id);
                    self.note_damage(at, DamageScope::Item(item), "the payload of an entry");
                }
            }
            RecordSubject::Vote { group } if head_good => {
                let log = &mut self.group(group).log;
                log.vote = Some(head);
                log.vote_lost &= !behind_unknown;
            }
            RecordSubject::Vote { group } => self.bad_vote(group, at),
            RecordSubject::Truncate { group, from, .. } => self.group(group).truncate(from),
            RecordSubject::Purge { group, id } => self.group(group).log.purge(id),
            RecordSubject::Standing { group } if head_good => {
                let standing = Standing::decode(&head).ok_or_else(|| LogError::Newer {
                    location: format!("the log at {at}").into(),
                    what: "a standing record of another version".into(),
                })?;
                for id in standing.purged.into_iter().chain(standing.last) {
                    check_index(id, at)?;
                }
                self.standing(group, standing, at, behind_unknown);
                self.found_standing(group);
            }
            RecordSubject::Standing { group } => self.bad_standing(group, at),
            RecordSubject::Remove { group } => drop(self.groups.remove(&group)),
            RecordSubject::Frame { .. }
            | RecordSubject::MovedPayload { .. }
            | RecordSubject::MovedFrame { .. } => {
                let Some(item) = header.subject.item() else {
                    return Ok(());
                };
                self.item(item, at, header.payload_len);
                if !payload_good {
                    self.note_damage(at, DamageScope::Item(item), "the bytes of an item");
                }
            }
        }
        Ok(())
    }

    fn item(&mut self, item: LogItem, position: Position, len: u32) {
        if position >= self.complete {
            let location = LogLocation {
                stream: self.stream,
                position,
                len,
            };
            self.items.push(FoundItem { item, location });
        }
    }

    fn entry(&mut self, group: GroupId, id: LogId, slot: Slot) {
        let (complete, mut budget) = (self.complete, self.lost_budget);
        let replayed = self.group(group);
        if replayed
            .log
            .purged()
            .is_some_and(|purged| purged.index >= id.index)
        {
            return;
        }
        if let Some(next) = replayed.log.next() {
            if id.index < next {
                // The record of an earlier truncation was lost, so truncate here.
                replayed.truncate(id.index);
            }
            if id.index > next {
                let index = id.index - 1;
                replayed.push_lost(next, LogId { index, ..id }, &mut budget);
            }
        }
        replayed.log.push_found(id, slot);
        if slot.payload > 0 && slot.position >= complete {
            let location = LogLocation {
                stream: Stream::Meta,
                position: slot.position,
                len: slot.payload,
            };
            replayed.payloads.push_back((id.index, id.term, location));
        }
        self.lost_budget = budget + 1;
    }

    fn bad_entry(&mut self, group: GroupId, id: LogId, at: Position, what: &str) {
        self.group(group).log.mark_damaged(id.index, false);
        let scope = DamageScope::Entry {
            group,
            index: id.index,
            term: Some(id.term),
        };
        self.note_damage(at, scope, what);
    }

    fn bad_vote(&mut self, group: GroupId, at: Position) {
        self.group(group).log.vote_lost = true;
        self.note_damage(at, DamageScope::Vote(group), "a vote");
    }

    fn bad_standing(&mut self, group: GroupId, at: Position) {
        let scope = match self.groups.contains_key(&group) {
            // The replay already has the group's state from earlier records.
            true => DamageScope::Nobody,
            false => {
                let log = &mut self.group(group).log;
                log.vote_lost = true;
                log.tail_lost = true;
                DamageScope::Tail(group)
            }
        };
        self.note_damage(at, scope, "a standing record");
        self.found_standing(group);
    }

    /// Adopts the state in a standing record, which is authoritative where the replay is missing
    /// records. Marks entries that the replay did not find.
    fn standing(&mut self, group: GroupId, record: Standing, at: Position, behind_unknown: bool) {
        let mut budget = self.lost_budget;
        let replayed = self.group(group);
        replayed.omitted_before = 0;
        replayed.log.vote = record.vote;
        if behind_unknown {
            replayed.log.vote_lost = record.vote_lost;
            replayed.log.tail_lost = record.tail_lost;
        } else {
            replayed.log.vote_lost |= record.vote_lost;
            replayed.log.tail_lost |= record.tail_lost;
        }
        if let Some(purged) = record.purged {
            replayed.log.purge(purged);
        }
        let Some(last) = record.last else {
            let from = record.purged.map_or(0, |purged| purged.index + 1);
            replayed.truncate(from);
            return;
        };
        replayed.truncate(last.index + 1);
        let next = replayed.log.next().unwrap_or(record.first);
        replayed.push_lost(next, last, &mut budget);
        if replayed.omitted_before == 0 {
            replayed.prepend_lost(record.first, &mut budget);
        }
        if replayed.log.id(last.index) != Some(last) {
            replayed.log.tail_lost = true;
            self.note_damage(
                at,
                DamageScope::Tail(group),
                "the entries before a standing record",
            );
        }
        self.lost_budget = budget;
    }

    fn bad_record(&mut self, at: Position, row: &BatchRow) {
        let id = LogId {
            term: row.term,
            node: row.node,
            index: row.index,
        };
        let Some(subject) = row.subject() else {
            // No version of minikv writes this kind of record.
            return self.unknown(at, at.plus(row.length));
        };
        match subject {
            RecordSubject::Entry { group, id } => {
                let slot = Slot {
                    position: at,
                    head: 0,
                    payload: 0,
                };
                self.entry(group, id, slot);
                self.bad_entry(group, id, at, "the header of an entry");
            }
            RecordSubject::Vote { group } => self.bad_vote(group, at),
            RecordSubject::Standing { group } => self.bad_standing(group, at),
            // The batch table holds all the information in these records.
            RecordSubject::Truncate { group, from, .. } => {
                self.group(group).truncate(from);
                self.note_damage(at, DamageScope::Nobody, "a truncation");
            }
            RecordSubject::Purge { group, .. } => {
                self.group(group).log.purge(id);
                self.note_damage(at, DamageScope::Nobody, "a purge");
            }
            RecordSubject::Remove { group } => {
                self.groups.remove(&group);
                self.note_damage(at, DamageScope::Nobody, "the removal of a group");
            }
            RecordSubject::Frame { .. }
            | RecordSubject::MovedPayload { .. }
            | RecordSubject::MovedFrame { .. } => {
                let scope = subject
                    .item()
                    .map_or(DamageScope::SomeItems, DamageScope::Item);
                self.note_damage(at, scope, "the header of an item");
            }
        }
    }

    fn unknown(&mut self, from: Position, to: Position) {
        self.unknown_to = self.unknown_to.max(to);
        if self.stream == Stream::Blob {
            return self.note_damage(
                from,
                DamageScope::SomeItems,
                "records that cannot be identified",
            );
        }
        for replayed in self.groups.values_mut() {
            replayed.log.vote_lost = true;
            replayed.log.tail_lost = true;
        }
        self.note_damage(
            from,
            DamageScope::AllGroups,
            "records that cannot be identified",
        );
    }

    pub(super) fn finish(mut self) -> ReplayResult {
        let mut ledger = Ledger::default();
        let mut groups = BTreeMap::new();
        let (mut items, mut truncated) = (Vec::new(), Vec::new());
        for (group, mut replayed) in std::mem::take(&mut self.groups) {
            for run in replayed.log.mark_lost() {
                let scope = DamageScope::Entry {
                    group,
                    index: run.start,
                    term: None,
                };
                let what = format!(
                    "entries {} to {} of {group} are missing",
                    run.start,
                    run.end - 1
                );
                self.note_damage(self.start, scope, what);
            }
            let mut log = replayed.log;
            let unpurged = log.purged().map_or(0, |purged| purged.index + 1);
            log.tail_lost |= replayed.omitted_before > unpurged;
            let range = log.range();
            let start = match log.position(range.start) {
                Some(position) => self.batch_starts.at_or_before(position).max(self.start),
                None => self.start,
            };
            let standing = Standing {
                vote: log.vote.clone(),
                purged: log.purged(),
                last: log.last().filter(|_| !range.is_empty()),
                first: range.start,
                start,
                vote_lost: log.vote_lost,
                tail_lost: log.tail_lost,
            };
            ledger.groups.insert(group, standing);
            let payload = |(index, term, location)| FoundItem {
                item: LogItem::Payload(PayloadId { group, index, term }),
                location,
            };
            items.extend(replayed.payloads.into_iter().map(payload));
            truncated.extend(replayed.truncated.into_iter().map(payload));
            groups.insert(group, log);
        }
        items.append(&mut self.items);
        ReplayResult {
            groups,
            ledger,
            items,
            truncated,
            damage: self.damage,
            batch_starts: self.batch_starts,
        }
    }
}

fn payload_of(group: GroupId, id: LogId) -> LogItem {
    LogItem::Payload(PayloadId {
        group,
        index: id.index,
        term: id.term,
    })
}
