//! Finds the rows of a group that differ from the primary's, and writes them to the journal.
//!
//! The primary's list of changed keys is only a shortcut. If it is unavailable or gives the wrong
//! digest, both sides scan the group and compare the digests of key ranges.
//!
//! Always true: a group succeeds only if its rows, with the journal, have the held digest.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use minikv_proto::backup::Row;
use minikv_proto::standby::compare::Method;
use minikv_proto::standby::{Change, Compare, Difference, JournalRecord, Range, Ranges};
use minikv_state::keys;
use minikv_storage::engine::digest::{delta, row_hash};
use minikv_storage::engine::{Engine, EngineError, View};
use minikv_storage::log::LogItem;

use super::journal::{Journal, RECORD_CHANGES};
use super::primary::{HeldGroup, until_silent};
use super::references::{missing, reference};
use super::{PrimaryError, RoundReport, Standby, StandbyError};
use crate::backup::{item_named, needed_by};

/// One changed row causes this many to be sent in a scan.
const RANGE_ROWS: usize = 16;
/// One request covers about this many bytes of the standby's rows.
const PAGE_BYTES: usize = 2 << 20;

/// The standby's rows in consecutive key ranges.
#[derive(Default)]
struct LocalPage {
    ranges: Vec<Range>,
    /// `RANGE_ROWS` for each range but the last.
    keys: Vec<Bytes>,
}

impl LocalPage {
    fn read(rows: &dyn View, from: &[u8]) -> Result<LocalPage, EngineError> {
        let (mut page, mut digest, mut bytes) = (LocalPage::default(), 0u128, 0);
        for found in rows.scan(from, &[]) {
            let (key, row) = found?;
            if page.keys.len() == (page.ranges.len() + 1) * RANGE_ROWS {
                page.end_range(key.clone(), std::mem::take(&mut digest));
                if bytes >= PAGE_BYTES {
                    return Ok(page);
                }
            }
            digest = digest.wrapping_add(row_hash(&key, &row));
            bytes += size_of::<Change>() + key.len() + row.len();
            page.keys.push(key);
        }
        page.end_range(keys::everything().to, digest);
        Ok(page)
    }

    fn end_range(&mut self, to: Bytes, digest: u128) {
        let digest = Bytes::copy_from_slice(&digest.to_le_bytes());
        self.ranges.push(Range { to, digest });
    }

    /// The received changes, and deletions for the other rows of the ranges that differ.
    fn changes(&self, from: &Bytes, difference: Difference) -> BTreeMap<Bytes, Option<Bytes>> {
        let ranges = (0..).zip(self.keys.chunks(RANGE_ROWS));
        let differing =
            ranges.filter(|(position, _)| difference.equal.binary_search(position).is_err());
        let mut changes: BTreeMap<_, _> = differing
            .flat_map(|(_, keys)| keys)
            .map(|key| (key.clone(), None))
            .collect();
        changes.extend(difference.changes.into_iter().map(|it| (it.key, it.row)));
        changes.retain(|key, _| (from..&difference.to).contains(&key));
        changes
    }
}

fn items_of(key: &Bytes, row: Option<Bytes>) -> Result<BTreeSet<LogItem>, EngineError> {
    let needed = row
        .map(|row| {
            needed_by(&Row {
                key: key.clone(),
                row,
            })
        })
        .transpose()?;
    needed
        .iter()
        .flatten()
        .map(|item| item_named(&item.name))
        .collect()
}

/// Brings one group up to date.
struct GroupCopy<'a> {
    standby: &'a Standby,
    held: &'a HeldGroup<'a>,
    rows: &'a dyn Engine,
    journal: &'a mut Journal,
    report: &'a mut RoundReport,
    /// The changes that are not in the journal yet, and the items that they add references to.
    record: JournalRecord,
    needed: BTreeSet<LogItem>,
}

impl Standby {
    pub(super) async fn copy_group(
        &self,
        held: &HeldGroup<'_>,
        journal: &mut Journal,
        report: &mut RoundReport,
    ) -> Result<(), StandbyError> {
        let group = held.at.group;
        let rows = &self.groups[group as usize];
        if held.at.digest[..] == rows.digest().to_le_bytes() {
            return Ok(());
        }
        let copied = self
            .marker
            .round
            .as_ref()
            .and_then(|round| round.groups.get(group as usize));
        let before = (journal.len, report.rows);
        let record = JournalRecord {
            group,
            ..JournalRecord::default()
        };
        let mut copy = GroupCopy {
            standby: self,
            held,
            rows,
            journal,
            report,
            record,
            needed: BTreeSet::new(),
        };
        if let Some(copied) = copied
            && copy.run(Some(copied.index)).await?
        {
            return Ok(());
        }
        (copy.journal.len, copy.report.rows) = before;
        copy.report.scanned_groups += 1;
        if copy.run(None).await? {
            Ok(())
        } else {
            Err(StandbyError::Mismatch(group))
        }
    }
}

impl GroupCopy<'_> {
    /// Copies the changes since a log index, or else scans. Returns whether the digest then matches.
    async fn run(&mut self, since: Option<u64>) -> Result<bool, StandbyError> {
        let (mut digest, mut from) = (self.rows.digest(), Bytes::new());
        while from < keys::everything().to {
            let mut local = LocalPage::default();
            if since.is_none() {
                local = LocalPage::read(self.rows, &from)?;
            }
            let ranges = std::mem::take(&mut local.ranges);
            let request = Compare {
                hold: self.held.hold,
                group: self.held.at.group,
                node: self.held.at.node,
                from: from.clone(),
                method: Some(since.map_or(Method::Ranges(Ranges { ranges }), Method::Since)),
            };
            let primary = self.held.primary;
            let difference = until_silent(primary, primary.compare(request)).await?;
            if difference.untracked || difference.to <= from {
                return Ok(false);
            }
            let next = difference.to.clone();
            for (key, new) in local.changes(&from, difference) {
                let old = self.rows.get(&key)?;
                if old != new {
                    digest = digest.wrapping_add(delta(&key, old.as_deref(), new.as_deref()));
                    self.change(key, old, new).await?;
                }
            }
            self.flush().await?;
            self.journal.page_end = self.journal.len;
            from = next;
        }
        Ok(self.held.at.digest[..] == digest.to_le_bytes())
    }

    async fn change(
        &mut self,
        key: Bytes,
        old: Option<Bytes>,
        new: Option<Bytes>,
    ) -> Result<(), StandbyError> {
        let before = items_of(&key, old)?;
        let after = items_of(&key, new.clone()).map_err(|_| PrimaryError::corrupt())?;
        if !after.iter().all(|item| self.standby.has_group_of(item)) {
            let what = "the primary sent a row that refers to an unknown group";
            return Err(PrimaryError(what.to_owned()).into());
        }
        for item in before.symmetric_difference(&after) {
            let is_added = after.contains(item);
            self.record.references.push(reference(item, &key, is_added));
            // The first copy fetches its data after all rows.
            if is_added && self.standby.marker.round.is_some() {
                self.needed.insert(*item);
            }
            if self.record.references.len() >= RECORD_CHANGES {
                self.flush().await?;
            }
        }
        self.record.rows.push(Change { key, row: new });
        self.report.rows += 1;
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), StandbyError> {
        let mut absent = Vec::new();
        for item in std::mem::take(&mut self.needed) {
            if !self.standby.is_stored(&item)? {
                absent.push(item);
            }
        }
        let unreadable = self.standby.fetch(self.held, &absent, self.report).await?;
        self.record
            .references
            .extend(unreadable.iter().map(|item| missing(item, true)));
        self.standby.append(self.journal, &mut self.record).await
    }
}
