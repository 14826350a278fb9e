//! Regroups the change feed into pages of whole transactions.
//!
//! Groups apply concurrent transactions in different orders, so under constant load no set of
//! positions separates whole ones. An entry is therefore *held* until the other parts of its
//! transaction have been read, and so are later entries that change one of its keys:
//!
//! ```text
//!   group 1   T:a   U:b   put a   put c        the page has U and c; T and the put of a are held
//!   group 2   U:d                              (T:e has not been read)
//! ```
//! Always true:
//! * each key's changes stay in order, and a page's token lists the held entries;
//! * an entry waits only for transactions that were committed before it, so load cannot starve it;
//! * a page that may have part of a transaction says so. A reader of such a page, or of
//!   `Kv::changes`, is whole again once it reaches a token that `Kv::feed_settled` returns afterward.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::{BoxFuture, try_join_all};
use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::BucketId;
use minikv_base::types::{
    ChangeFilter, ChangesError, ChangesPage, FeedPosition, FeedToken, KeyChange, KvError,
    MAX_HELD_ENTRIES,
};
use minikv_state::bucket_snapshots::cuts::holders;
use minikv_state::intent::{TxnRef, TxnState};
use minikv_state::read;
use minikv_storage::engine::View;

use super::Kv;
use super::changes::{Restores, keep_changes, without_placeholders};
use crate::group::Group;
use crate::txn::resolver;

/// An unavailable group delays the changes of others by about this much.
const MAX_HOLD: Duration = Duration::from_secs(3);
const MAX_HELD_BYTES: usize = 2 << 20;
/// The size of a change without its key, metadata and origin.
const CHANGE_BYTES: usize = 384;
/// How long `feed_settled` leaves a transaction to its own driver.
const FINISH_TIME: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub struct WholePage {
    pub page: ChangesPage,
    pub is_whole: bool,
}

/// Reads all changes after a token.
pub struct WholeChanges {
    /// Everything before this was returned, or is in `held`.
    read: FeedToken,
    /// A transaction that was prepared before this may have parts that were not held.
    base: FeedToken,
    /// In the order of each group.
    held: Vec<Entry>,
}

struct Entry {
    /// Never empty.
    changes: Vec<KeyChange>,
    read_at: Instant,
}

impl Entry {
    fn first(&self) -> &KeyChange {
        &self.changes[0]
    }

    fn keys(&self) -> impl Iterator<Item = (BucketId, &[u8])> {
        self.changes
            .iter()
            .map(|change| (change.bucket, &change.key[..]))
    }
}

impl WholeChanges {
    pub fn new(after: FeedToken) -> WholeChanges {
        WholeChanges {
            read: after.clone(),
            base: after,
            held: Vec::new(),
        }
    }

    /// Reads about `limit` further changes. Call it at least once a second, so that none is held for too long.
    pub async fn next(&mut self, kv: &Kv, limit: usize) -> Result<WholePage, ChangesError> {
        let all = ChangeFilter::default();
        let page = match kv
            .read_feeds(Restores::Reject, &self.read, &all, limit)
            .await
        {
            Err(ChangesError::Kv(_)) if self.is_overdue(clock::now()) => ChangesPage {
                changes: Vec::new(),
                next: self.read.clone(),
                more: true,
            },
            page => page?,
        };
        let mut page = self.regroup(page, clock::now());
        // An older cluster version does not record transactions.
        page.is_whole &= kv.records_transactions();
        Ok(page)
    }

    fn regroup(&mut self, mut page: ChangesPage, now: Instant) -> WholePage {
        for change in std::mem::take(&mut page.changes) {
            let last = self
                .held
                .iter_mut()
                .rfind(|entry| entry.first().group == change.group);
            match last.filter(|last| last.first().position.entry() == change.position.entry()) {
                Some(entry) => entry.changes.push(change),
                None => self.held.push(Entry {
                    changes: vec![change],
                    read_at: now,
                }),
            }
        }
        self.read = page.next.clone();
        let (mut is_whole, waits) = (true, self.waiting());
        for (entry, waits) in std::mem::take(&mut self.held).into_iter().zip(waits) {
            if minikv_base::planted!("entries-are-not-held", false, waits) {
                self.held.push(entry);
            } else {
                is_whole &= entry.first().txn.is_none() || self.txn_of(&entry).is_some();
                page.changes.extend(entry.changes);
            }
        }
        if self.is_overdue(now) {
            page.changes
                .extend(self.held.drain(..).flat_map(|entry| entry.changes));
            page.changes
                .sort_by_key(|change| (change.group, change.position));
            (self.base, is_whole) = (self.read.clone(), false);
        }
        for entry in &self.held {
            let KeyChange {
                group, position, ..
            } = *entry.first();
            if self.is_partly_read(entry) {
                page.next.set(group, position);
            } else {
                page.next.hold(group, position);
            }
        }
        let page = without_placeholders(page);
        WholePage { page, is_whole }
    }

    fn is_partly_read(&self, entry: &Entry) -> bool {
        self.read.position(entry.first().group).entry() == entry.first().position.entry()
    }

    /// The entry's transaction, if all its parts pass through here.
    fn txn_of<'a>(&self, entry: &'a Entry) -> Option<&'a FeedToken> {
        let follows_base = |txn: &&FeedToken| {
            txn.positions()
                .iter()
                .all(|(group, at)| *at >= self.base.position(*group))
        };
        entry.first().txn.as_deref().filter(follows_base)
    }

    /// For each entry, whether it must stay.
    fn waiting(&self) -> Vec<bool> {
        let mut parts: BTreeMap<&FeedToken, usize> = BTreeMap::new();
        for txn in self.held.iter().filter_map(|entry| self.txn_of(entry)) {
            *parts.entry(txn).or_default() += 1;
        }
        let incomplete = parts
            .into_iter()
            .filter(|(txn, parts)| *parts < txn.positions().len());
        let mut txns: BTreeSet<&FeedToken> = incomplete.map(|(txn, _)| txn).collect();
        loop {
            let (known, mut keys) = (txns.len(), BTreeSet::new());
            let mut waiting = Vec::with_capacity(self.held.len());
            for entry in &self.held {
                let txn = self.txn_of(entry);
                let waits = self.is_partly_read(entry)
                    || txn.is_some_and(|txn| txns.contains(txn))
                    || entry.keys().any(|key| keys.contains(&key));
                if waits {
                    keys.extend(entry.keys());
                    txns.extend(txn);
                }
                waiting.push(waits);
            }
            if txns.len() == known {
                return waiting;
            }
        }
    }

    fn is_overdue(&self, now: Instant) -> bool {
        let changes = self.held.iter().flat_map(|entry| &entry.changes);
        let bytes = |change: &KeyChange| {
            CHANGE_BYTES + change.key.len() + change.meta.len() + change.origin.len()
        };
        self.held.len() > MAX_HELD_ENTRIES
            || self
                .held
                .first()
                .is_some_and(|oldest| now >= oldest.read_at + MAX_HOLD)
            || changes.map(bytes).sum::<usize>() > MAX_HELD_BYTES
    }
}

impl Kv {
    /// Whether the cluster version records which changes belong to a transaction.
    pub fn records_transactions(&self) -> bool {
        self.router().orders_transactions()
    }

    /// A token that follows all changes to the bucket that were committed before this call, including
    /// those that their groups had not applied yet.
    pub fn feed_settled(&self, bucket: BucketId) -> BoxFuture<'_, Result<FeedToken, KvError>> {
        Box::pin(async move {
            let groups = self.router().data_groups()?;
            let ends = try_join_all(groups.iter().map(|group| self.settle(group, bucket))).await?;
            let mut token = FeedToken::default();
            groups
                .iter()
                .zip(ends)
                .for_each(|(group, end)| token.set(group.id, end));
            Ok(token)
        })
    }

    async fn settle(&self, group: &Group, bucket: BucketId) -> Result<FeedPosition, KvError> {
        let look = |view: &dyn View| {
            let (end, records_contents) =
                (read::end_of_feed(view)?, read::feed_records_contents(view)?);
            let txns = if read::has_intents(view, bucket)? {
                holders(view, bucket)?
            } else {
                Vec::new()
            };
            Ok((end, records_contents, txns))
        };
        let (end, records_contents, txns) = group.query(look).await?;
        if !records_contents && self.router().orders_transactions() {
            keep_changes(group, true).await?;
        }
        if let Some(end) = end
            && minikv_base::planted!("settled-before-finish", true, txns.is_empty())
        {
            return Ok(end);
        }
        clock::sleep(FINISH_TIME).await;
        try_join_all(txns.iter().map(|txn| self.finish_if_committed(group, txn))).await?;
        self.end_of_feed(group).await
    }

    async fn finish_if_committed(&self, group: &Group, txn: &TxnRef) -> Result<(), KvError> {
        let record = resolver::read_record(self.router(), txn).await?;
        if record.is_some_and(|record| record.state == TxnState::Committed) {
            resolver::resolve_now(self.router(), group, txn).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use minikv_base::ids::{GroupId, VersionId};
    use minikv_base::types::{ChangeCause, ChangeKind, Revision};

    use super::*;

    fn at(index: u64, ordinal: u32) -> FeedPosition {
        FeedPosition {
            incarnation: 1,
            index,
            ordinal,
        }
    }

    /// Positions in groups 1 and 2.
    fn token(positions: [FeedPosition; 2]) -> FeedToken {
        let mut token = FeedToken::default();
        (1..)
            .zip(positions)
            .for_each(|(group, at)| token.set(GroupId(group), at));
        token
    }

    /// `txn` is where its transaction was prepared in both groups, or 0 for a single write.
    fn change(key: &'static str, group: u16, position: FeedPosition, txn: u64) -> KeyChange {
        KeyChange {
            bucket: BucketId(1),
            key: key.into(),
            kind: ChangeKind::Put,
            cause: ChangeCause::Request,
            revision: Revision(1),
            before: None,
            after: None,
            uncovered_is_marker: None,
            version: VersionId(0),
            is_null: true,
            size: 0,
            etag: String::new(),
            time_ms: 0,
            origin: Bytes::new(),
            meta: Bytes::new(),
            content: None,
            txn: (txn > 0).then(|| Arc::new(token([at(txn, 0); 2]))),
            group: GroupId(group),
            position,
        }
    }

    /// Returns the keys that are released, and the page.
    fn read(
        feed: &mut WholeChanges,
        changes: &[KeyChange],
        next: [FeedPosition; 2],
        now: Instant,
    ) -> (String, WholePage) {
        let whole = feed.regroup(
            ChangesPage {
                changes: changes.to_vec(),
                next: token(next),
                more: false,
            },
            now,
        );
        (
            whole
                .page
                .changes
                .iter()
                .map(|change| char::from(change.key[0]))
                .collect(),
            whole,
        )
    }

    #[test]
    fn entry_waits_for_its_transaction_and_for_earlier_changes_of_its_keys() {
        minikv_sim::run(1, async {
            let (mut feed, now) = (WholeChanges::new(token([at(1, 0); 2])), clock::now());
            // Transaction 3 is complete, but changes `a` after transaction 2, which is not.
            let first = [
                change("a", 1, at(10, 0), 2),
                change("a", 1, at(11, 0), 3),
                change("c", 1, at(12, 0), 0),
                change("d", 2, at(10, 0), 3),
            ];
            let (keys, held) = read(&mut feed, &first, [at(13, 0), at(11, 0)], now);
            let unread = first
                .each_ref()
                .map(|change| held.page.next.is_before(change));
            assert_eq!((&*keys, unread), ("c", [true, true, false, true]));
            let (keys, whole) = read(
                &mut feed,
                &[change("e", 2, at(11, 0), 2)],
                [at(13, 0), at(12, 0)],
                now,
            );
            assert_eq!((&*keys, whole.is_whole), ("aade", true));
            assert!(
                whole.page.next.reaches(&held.page.next)
                    && !held.page.next.reaches(&token([at(13, 0), at(1, 0)]))
            );
            let partway = whole.page.token_after(&held.page.next, &first[0]);
            assert_eq!(
                first.each_ref().map(|change| partway.is_before(change)),
                [false, true, false, true]
            );
        });
    }

    #[test]
    fn delete_of_an_absent_key_waits_for_the_change_that_removed_it() {
        minikv_sim::run(1, async {
            let mut feed = WholeChanges::new(token([at(1, 0); 2]));
            let absent = KeyChange {
                kind: ChangeKind::Delete,
                ..change("b", 1, at(11, 0), 0)
            };
            let first = [
                change("b", 1, at(10, 0), 2),
                absent,
                change("a", 1, at(11, 1), 0),
            ];
            assert_eq!(
                read(&mut feed, &first, [at(12, 0), at(1, 0)], clock::now()).0,
                ""
            );
            assert_eq!(
                read(
                    &mut feed,
                    &[change("c", 2, at(5, 0), 2)],
                    [at(12, 0), at(6, 0)],
                    clock::now()
                )
                .0,
                "bac"
            );
        });
    }

    #[test]
    fn entry_that_spans_pages_is_released_at_once() {
        minikv_sim::run(1, async {
            let (start, now) = (token([at(1, 0); 2]), clock::now());
            let mut feed = WholeChanges::new(start.clone());
            let (keys, held) = read(
                &mut feed,
                &[change("a", 1, at(1, 0), 0)],
                [at(1, 1), at(1, 0)],
                now,
            );
            assert_eq!((&*keys, held.page.next), ("", start));
            assert_eq!(
                read(
                    &mut feed,
                    &[change("b", 1, at(1, 1), 0)],
                    [at(2, 0), at(1, 0)],
                    now
                )
                .0,
                "ab"
            );
        });
    }

    #[test]
    fn part_that_cannot_be_completed_is_released_in_a_page_that_is_not_whole() {
        minikv_sim::run(1, async {
            let (mut feed, now, next) = (
                WholeChanges::new(token([at(5, 0); 2])),
                clock::now(),
                [at(20, 0); 2],
            );
            let (keys, early) = read(
                &mut feed,
                &[change("a", 1, at(10, 0), 4), change("b", 1, at(11, 0), 6)],
                next,
                now,
            );
            assert_eq!((&*keys, early.is_whole), ("a", false));
            let (keys, overdue) = read(&mut feed, &[], next, now + MAX_HOLD);
            assert_eq!((&*keys, overdue.is_whole), ("b", false));
            let (keys, rest) = read(
                &mut feed,
                &[change("c", 2, at(20, 0), 6)],
                [at(21, 0); 2],
                now + MAX_HOLD,
            );
            assert_eq!((&*keys, rest.is_whole), ("c", false));
        });
    }
}
