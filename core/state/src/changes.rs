//! The change feed: one row per change to a group's keys, in the order in which the changes became
//! visible.
//!
//! ```text
//!   vshard   changes are kept           read by every write anyway: without a feed a write reads nothing extra
//!   feed     complete from 520, newest 700
//!   change   520 521 523 523' 530 ... 700     by index of the entry, and by number within it
//! ```
//! Always true, from the entry that enables the feed:
//! * an entry that writes, removes, tags or locks versions adds a row for each; nothing else does,
//!   except for placeholders (`note_absent`);
//! * a row is keyed by the index of the entry that made the change visible. The version's sequence
//!   number may be much older, because a transaction takes it when it prepares;
//! * a change's `before` equals the previous change's `after`, so a reader can prove that it missed
//!   nothing;
//! * a key's revisions increase, even when it is deleted and written again;
//! * the oldest rows are trimmed first, so those from `whole_from` on have no gaps.
//!
//! Shards cannot move. A move would require the new group to have a feed first (and to record that
//! in the shard's row), and a reader to read the old group up to the entry that froze the shard
//! before reading the first change in the new one.
//!
//! Elsewhere: reading (`read::changes`), the client API (`kv::changes`).

use minikv_base::ids::{GroupId, VShard};
use minikv_base::types::content::Malformed;
use minikv_base::types::preserved::Preserved;
use minikv_proto::{entry as wire, row};
use row::{ChangeCause, ChangeKind, Uncovered};

use super::apply_context::{ApplyContext, Stop, WriteTarget, unsupported};
use super::apply_result::Done;
use super::entry::Body;
use super::keys;
use super::write_set::{damaged, decode};

/// Rows are trimmed once the feed exceeds its limit by this many rows.
const TRIMMED_TOGETHER: u64 = 64;
/// An entry stops trimming at this many engine operations. The rest of its budget is for its
/// session.
const OPERATIONS_PER_ENTRY: u32 = 900;

/// The changes that an entry has made to keys so far.
pub(super) struct NewChanges {
    cause: ChangeCause,
    /// Whether the feed is enabled. `None`: not checked yet.
    are_kept: Option<bool>,
    rows: Vec<row::Change>,
    /// `row::Txn::prepared`, if the entry finishes a two-phase commit.
    pub txn: Option<row::FeedToken>,
    /// Whether the entry may exceed the limit on engine operations (`transact::MAX_INLINE_PUTS`,
    /// `delete::MAX_DELETED`, `lifecycle::MAX_BATCH_OPERATIONS`).
    pub is_long_entry: bool,
}

impl NewChanges {
    pub fn of(body: Option<&Body>) -> NewChanges {
        NewChanges {
            cause: match body {
                Some(Body::CompleteUpload(_)) => ChangeCause::Upload,
                Some(Body::Expire(_) | Body::ExpireBatch(_) | Body::TimeOut(_)) => {
                    ChangeCause::Expiry
                }
                _ => ChangeCause::Request,
            },
            are_kept: None,
            rows: Vec::new(),
            txn: None,
            is_long_entry: false,
        }
    }

    pub fn clear(&mut self) {
        self.rows.clear();
    }
}

impl ApplyContext<'_> {
    /// Enables the feed, or changes its settings.
    pub fn keep_changes(&mut self, keep: &wire::KeepChanges) -> Result<Done, Stop> {
        if keep.limit == 0 {
            return Err(Malformed("a feed that keeps nothing").into());
        }
        if self.group.id == GroupId::DIRECTORY {
            return Err(unsupported("a feed of the directory"));
        }
        let known: Option<row::Feed> = self.ledger.row(&keys::feed())?;
        let feed = match known {
            Some(known) => row::Feed {
                limit: keep.limit,
                records_uncovered: known.records_uncovered || keep.record_uncovered,
                records_contents: known.records_contents || keep.record_contents,
                ..known
            },
            None => row::Feed {
                whole_from: self.flag_vshards()?,
                newest: self.group.index,
                rows: 0,
                limit: keep.limit,
                records_uncovered: keep.record_uncovered,
                records_contents: keep.record_contents,
            },
        };
        self.ledger.put_row(keys::feed(), &feed)?;
        Ok(Done::Nothing)
    }

    /// Flags every shard, so that writes record their changes. Returns the index from which the
    /// feed is complete: 0 for a group without shards, which has had no changes.
    fn flag_vshards(&mut self) -> Result<u64, Stop> {
        let vshards = self.ledger.scan(&keys::vshards(), 256)?;
        let whole_from = match vshards.is_empty() {
            true => 0,
            false => self.group.index,
        };
        for (key, row) in vshards {
            let vshard = row::Vshard {
                changes: true,
                ..decode(&key, row)?
            };
            self.ledger.put_row(key, &vshard)?;
        }
        Ok(whole_from)
    }

    pub(crate) fn keeps_changes(&mut self, vshard: VShard) -> Result<bool, Stop> {
        if let Some(are_kept) = self.changes.are_kept {
            return Ok(are_kept);
        }
        let vshard: Option<row::Vshard> = self.ledger.row(&keys::vshard(vshard))?;
        let are_kept = vshard.is_some_and(|vshard| vshard.changes);
        self.changes.are_kept = Some(are_kept);
        Ok(are_kept)
    }

    /// Records that `written` replaces `before` as the newest version.
    pub(crate) fn note_written(
        &mut self,
        write_target: &WriteTarget,
        before: Option<&row::Version>,
        written: &row::Version,
    ) -> Result<(), Stop> {
        if !self.keeps_changes(write_target.vshard)? {
            return Ok(());
        }
        let kind = match written.delete_marker {
            true => ChangeKind::Marker,
            false => ChangeKind::Put,
        };
        let mut change = row::Change {
            before: seq_of(before),
            ..self.change(write_target, kind, written)
        };
        // Write `meta` only if the write has an origin, which proves that every member knows the
        // `meta` field.
        if !write_target.origin.is_empty() {
            change.meta = Preserved::strip(&written.meta);
            // Permissions may depend on tags, which are not recorded.
            if kind == ChangeKind::Put && written.tags.is_empty() {
                let kind = written
                    .content
                    .as_ref()
                    .and_then(|content| content.kind.clone());
                let has_parts = matches!(kind, Some(row::content::Kind::Upload(_)));
                change.content = (!has_parts).then_some(row::Content {
                    kind,
                    shared: false,
                });
            }
        }
        self.changes.rows.push(change);
        Ok(())
    }

    /// Records that a version's tags or lock changed.
    pub(crate) fn note_altered(
        &mut self,
        write_target: &WriteTarget,
        kind: ChangeKind,
        current: &row::Current,
        altered: &row::Version,
    ) -> Result<(), Stop> {
        if !self.keeps_changes(write_target.vshard)? {
            return Ok(());
        }
        let newest = seq_of(current.version.as_ref());
        let change = row::Change {
            before: newest,
            after: newest,
            ..self.change(write_target, kind, altered)
        };
        self.changes.rows.push(change);
        Ok(())
    }

    /// Records that `gone` was removed permanently. The newest version was `before`, and is now
    /// `after`.
    pub(crate) fn note_removed(
        &mut self,
        write_target: &WriteTarget,
        before: Option<u64>,
        after: Option<&row::Version>,
        gone: &row::Version,
    ) -> Result<(), Stop> {
        if !self.keeps_changes(write_target.vshard)? {
            return Ok(());
        }
        let kind = match write_target.versioning {
            row::Versioning::Off => ChangeKind::Delete,
            row::Versioning::Enabled | row::Versioning::Suspended => ChangeKind::Remove,
        };
        let revision = self.next_seq(write_target.vshard)?;
        let uncovered = match after.filter(|after| Some(after.seq) != before) {
            Some(after) if after.delete_marker => Uncovered::Marker,
            Some(_) => Uncovered::Object,
            None => Uncovered::Unspecified,
        };
        let change = row::Change {
            revision,
            uncovered: uncovered as i32,
            before: before.unwrap_or(0),
            after: seq_of(after),
            gone: gone.seq,
            size: 0,
            etag: String::new(),
            ..self.change(write_target, kind, gone)
        };
        self.changes.rows.push(change);
        Ok(())
    }

    /// Records a placeholder for a transaction's delete of an absent key. A watcher must not receive
    /// the transaction before the change that removed the key.
    pub(crate) fn note_absent(&mut self, write_target: &WriteTarget) -> Result<(), Stop> {
        if self.keeps_changes(write_target.vshard)? {
            let change = self.change(write_target, ChangeKind::Delete, &row::Version::default());
            self.changes.rows.push(change);
        }
        Ok(())
    }

    fn change(
        &self,
        write_target: &WriteTarget,
        kind: ChangeKind,
        version: &row::Version,
    ) -> row::Change {
        row::Change {
            bucket: write_target.bucket.0,
            key: write_target.key.clone(),
            kind: kind as i32,
            cause: self.changes.cause as i32,
            revision: version.seq,
            null: version.null,
            size: version.size,
            etag: version.etag.clone(),
            time_ms: self.now_ms,
            txn: self.changes.txn.clone(),
            origin: match Preserved::read(&version.meta) {
                Some(preserved) => preserved.followed_by(&Preserved::strip(&write_target.origin)),
                None => write_target.origin.clone(),
            },
            ..row::Change::default()
        }
    }

    /// Adds this entry's changes to the feed, and deletes old rows.
    pub(crate) fn write_changes(&mut self) -> Result<(), Stop> {
        if self.changes.rows.is_empty() {
            return Ok(());
        }
        let key = keys::feed();
        let mut feed: row::Feed = self
            .ledger
            .row(&key)?
            .ok_or_else(|| damaged(&key, "the change feed is enabled, but its row is missing"))?;
        let mut changes = std::mem::take(&mut self.changes.rows);
        if !feed.records_uncovered {
            // Clear `uncovered`: members that run an older build do not write this field, and all
            // members must have the same rows.
            for change in &mut changes {
                change.set_uncovered(Uncovered::Unspecified);
            }
        }
        if !feed.records_contents {
            changes.iter_mut().for_each(|change| change.content = None);
        }
        for (ordinal, change) in (0..).zip(&changes) {
            self.ledger
                .put_new_row(keys::change(self.group.index, ordinal), change)?;
        }
        feed.rows += changes.len() as u64;
        feed.newest = self.group.index;
        self.trim_feed(&mut feed, changes.len() as u64)?;
        Ok(self.ledger.put_row(key, &feed)?)
    }

    fn trim_feed(&mut self, feed: &mut row::Feed, added: u64) -> Result<(), Stop> {
        let above = feed.rows.saturating_sub(feed.limit);
        if above < TRIMMED_TOGETHER {
            return Ok(());
        }
        let operations = OPERATIONS_PER_ENTRY.saturating_sub(self.ledger.operations());
        // Each row takes two operations: one to find it and one to delete it.
        let affordable = u64::from(operations) / 2;
        // A long entry may have no operations left, but must not outrun the trimming.
        let needed = 2 * added * u64::from(self.changes.is_long_entry);
        let most = above.min(affordable.max(needed));
        // Start one entry before `whole_from`, because that entry may have been only partly
        // trimmed.
        let mut oldest = keys::changes_from(feed.whole_from.saturating_sub(1), 0);
        oldest.to = keys::change(self.group.index, 0);
        for (key, row) in self.ledger.scan(&oldest, most as usize)? {
            let (index, _) =
                keys::parse_change(&key).ok_or_else(|| damaged(&key, "key of a change"))?;
            self.ledger.delete_found(key, row);
            feed.whole_from = index + 1;
            feed.rows = feed.rows.saturating_sub(1);
        }
        Ok(())
    }
}

/// The version's sequence number, or 0 if there is no version.
fn seq_of(version: Option<&row::Version>) -> u64 {
    version.map_or(0, |version| version.seq)
}
