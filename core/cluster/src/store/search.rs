//! Tracks whether a replica is complete, that is, whether all data that its rows reference is
//! stored on this node.
//!
//! A search scans all rows once (`repair::search`). Missing data stays outstanding ("owed") until
//! it is fetched or dropped, so a replica is complete as soon as the last of it arrives, without
//! another search.
//!
//! Always true: a finished search with nothing outstanding proves completeness as of the entry at
//! which it began. It also covers all later entries, except for the chunks on the list of missing
//! copies. That list has an item for every chunk that this node has not acknowledged.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;

/// The searches of one replica.
#[derive(Debug, Default)]
pub struct Searches(Mutex<SearchResults>);

#[derive(Debug, Default)]
struct SearchResults {
    /// The entry as of which a search before `newest` found the replica complete.
    complete_at: Option<u64>,
    newest: Option<Arc<Search>>,
    /// Whether the replica was complete when the node last shut down.
    was_complete: bool,
}

/// One search, running or finished.
#[derive(Debug)]
pub struct Search {
    /// The last entry that was applied when it began.
    began_at: u64,
    vshards: usize,
    done: AtomicUsize,
    rows: AtomicU64,
    has_ended: AtomicBool,
    owed: AtomicUsize,
    /// The most recent data that was missing and could not be fetched immediately.
    lacks: Mutex<String>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Completeness {
    /// All data referenced as of this entry is stored on this node.
    Complete(u64),
    /// Describes the missing data, or the progress of the search.
    NotYet(String),
    /// No search has begun since the requested entry.
    Unknown,
}

impl Searches {
    pub fn begin(&self, began_at: u64, vshards: usize) -> Arc<Search> {
        let search = Arc::new(Search {
            began_at,
            vshards,
            done: AtomicUsize::new(0),
            rows: AtomicU64::new(0),
            has_ended: AtomicBool::new(false),
            owed: AtomicUsize::new(0),
            lacks: Mutex::default(),
        });
        let mut known = self.0.lock();
        let before = known.newest.replace(search.clone());
        if let Some(before) = before.filter(|before| before.is_complete()) {
            known.complete_at = Some(before.began_at);
        }
        search
    }

    /// Records that the replica was complete at the last shutdown, so it needs no search. A request
    /// from the leader still starts a new one.
    pub fn assume_complete(&self) {
        self.0.lock().was_complete = true;
    }

    /// Whether no search is under way or waiting for bytes, and the copy is known to be complete.
    pub fn is_settled(&self) -> bool {
        let known = self.0.lock();
        let newest = known.newest.as_ref();
        newest.map_or(known.was_complete, |search| search.is_complete())
    }

    /// Discards all results, because the rows that were searched have been replaced.
    pub fn forget(&self) {
        *self.0.lock() = SearchResults::default();
    }

    /// Whether this node has all data referenced as of `entry` or some later entry.
    pub fn is_complete_since(&self, entry: u64) -> Completeness {
        let known = self.0.lock();
        let newest = known.newest.as_ref();
        let by_newest = newest.filter(|search| search.is_complete());
        let complete_at = by_newest
            .map(|search| search.began_at)
            .or(known.complete_at);
        match (complete_at, newest) {
            (Some(at), _) if at >= entry => Completeness::Complete(at),
            (_, Some(search)) if search.began_at >= entry => {
                Completeness::NotYet(search.to_string())
            }
            _ => Completeness::Unknown,
        }
    }
}

impl Search {
    fn is_complete(&self) -> bool {
        self.has_ended.load(Ordering::Acquire) && self.owed.load(Ordering::Acquire) == 0
    }

    pub(crate) fn count_rows(&self, rows: usize) {
        self.rows.fetch_add(rows as u64, Ordering::Relaxed);
    }

    /// Counts one more shard as scanned.
    pub(crate) fn count_vshard(&self) {
        self.done.fetch_add(1, Ordering::Relaxed);
    }

    /// Records missing data that could not be fetched yet. It is outstanding until `settle`.
    pub(crate) fn owe(&self, what: String) {
        *self.lacks.lock() = what;
        self.owed.fetch_add(1, Ordering::AcqRel);
    }

    /// Records that outstanding data has arrived or was dropped.
    pub(crate) fn settle(&self) {
        self.owed.fetch_sub(1, Ordering::AcqRel);
    }

    pub fn end(&self) {
        self.has_ended.store(true, Ordering::Release);
    }
}

/// Describes, for operators, what a node still needs to become a full member.
impl std::fmt::Display for Search {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let owed = self.owed.load(Ordering::Acquire);
        if owed > 0 {
            write!(f, "{}", self.lacks.lock())?;
            if owed > 1 {
                write!(f, " and {} more", owed - 1)?;
            }
        }
        if !self.has_ended.load(Ordering::Acquire) {
            let begun = if owed > 0 { "; " } else { "" };
            let (done, all) = (self.done.load(Ordering::Relaxed), self.vshards);
            let rows = self.rows.load(Ordering::Relaxed);
            write!(f, "{begun}{done} of {all} shards scanned, {rows} rows")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A joining node scans its replica once, however long that takes and however often it is
    /// polled.
    #[test]
    fn replica_is_complete_when_the_last_missing_data_arrives() {
        let searches = Searches::default();
        assert_eq!(searches.is_complete_since(5), Completeness::Unknown);
        let early = searches.begin(3, 0);
        early.end();
        assert_eq!(searches.is_complete_since(3), Completeness::Complete(3));
        assert_eq!(searches.is_complete_since(5), Completeness::Unknown);

        let search = searches.begin(7, 2);
        search.count_vshard();
        search.owe("a frame".to_owned());
        search.owe("another frame".to_owned());
        let not_yet = Completeness::NotYet(
            "another frame and 1 more; 1 of 2 shards scanned, 0 rows".to_owned(),
        );
        assert_eq!(searches.is_complete_since(5), not_yet);
        assert_eq!(searches.is_complete_since(3), Completeness::Complete(3));
        search.count_vshard();
        search.end();
        search.settle();
        let not_yet = Completeness::NotYet("another frame".to_owned());
        assert_eq!(searches.is_complete_since(5), not_yet);
        search.settle();
        assert_eq!(searches.is_complete_since(5), Completeness::Complete(7));

        // The previous result stays valid during a new search.
        searches.begin(20, 2);
        assert_eq!(searches.is_complete_since(5), Completeness::Complete(7));
        searches.forget();
        assert_eq!(searches.is_complete_since(5), Completeness::Unknown);
    }
}
