//! The lists of damaged and repaired data on this node since startup, as shown by `minikv status`.
//!
//! Always true:
//! * a damaged item is listed until it is repaired, dropped or found intact;
//! * a damaged log position with unknown contents is listed until all referenced data has been read
//!   and found intact;
//! * a lost segment is one line, not one per item;
//! * both lists are bounded. Entries that do not fit are still logged.
//!
//! Elsewhere: finding damage (`node::background::scrubber`) and repairing it (`repair`).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use minikv_state::apply::Dropped;
use minikv_storage::log::{LogItem, LostSegment, Stream};
use parking_lot::Mutex;

/// Maximum lines in each list.
const MAX_LISTED: usize = 1000;

#[derive(Default)]
pub struct DamageNotes {
    damaged: Mutex<Vec<Note>>,
    /// Bounded by the number of segments.
    segments: Mutex<BTreeMap<(Stream, u32), SegmentNote>>,
    repaired: Mutex<Vec<String>>,
    items_repaired: AtomicU64,
}

struct SegmentNote {
    what: String,
    /// Whether the segment may have held items that are not in the location index.
    has_unindexed_items: bool,
}

struct Note {
    about: DamageNoteSubject,
    what: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum DamageNoteSubject {
    /// The stored bytes fail verification.
    Damaged(LogItem),
    /// The item should be stored on this node but has no location.
    Missing(LogItem),
    /// A damaged position of the log. Only the scrubber can tell whether anything there is still needed.
    Spot,
}

impl DamageNoteSubject {
    fn item(self) -> Option<LogItem> {
        match self {
            DamageNoteSubject::Damaged(item) | DamageNoteSubject::Missing(item) => Some(item),
            DamageNoteSubject::Spot => None,
        }
    }
}

impl DamageNotes {
    pub fn note_item(&self, item: LogItem, what: String) {
        self.note(DamageNoteSubject::Damaged(item), what);
    }

    pub(crate) fn note_missing(&self, item: LogItem, what: String) {
        self.note(DamageNoteSubject::Missing(item), what);
    }

    pub fn note_spot(&self, what: String) {
        self.note(DamageNoteSubject::Spot, what);
    }

    pub fn note_segment(&self, lost: &LostSegment, has_unindexed_items: bool) {
        let mut segments = self.segments.lock();
        segments
            .entry((lost.stream, lost.number))
            .or_insert_with(|| {
                let what = lost.to_string();
                tracing::error!(%what, "damaged data detected; `minikv verify` lists the affected objects");
                SegmentNote {
                    what,
                    has_unindexed_items,
                }
            });
    }

    /// The segments that are reported as lost, each with whether it may have held items that the location index does not know.
    pub fn segments(&self) -> Vec<((Stream, u32), bool)> {
        let segments = self.segments.lock();
        let notes = segments.iter();
        notes
            .map(|(id, note)| (*id, note.has_unindexed_items))
            .collect()
    }

    /// The lost segments, one line each.
    pub fn segment_lines(&self) -> Vec<((Stream, u32), String)> {
        let segments = self.segments.lock();
        let notes = segments.iter().take(MAX_LISTED);
        notes.map(|(id, note)| (*id, note.what.clone())).collect()
    }

    pub fn note_segment_repaired(&self, stream: Stream, number: u32, outcome: &str) {
        let note = self.segments.lock().remove(&(stream, number));
        if let Some(note) = note {
            self.note_repaired(format!("{}; {outcome}", note.what));
        }
    }

    fn note(&self, about: DamageNoteSubject, what: String) {
        let mut damaged = self.damaged.lock();
        if damaged.iter().any(|known| known.what == what) {
            return;
        }
        tracing::error!(%what, "damaged data detected");
        if damaged.len() < MAX_LISTED {
            damaged.push(Note { about, what });
        }
    }

    /// All known damage, one line each.
    pub fn lines(&self) -> Vec<String> {
        let segments = self.segment_lines().into_iter().map(|(_, what)| what);
        let damaged = self.damaged.lock();
        segments
            .chain(damaged.iter().map(|note| note.what.clone()))
            .collect()
    }

    /// All damaged items. The item is `None` for a log position with unknown contents.
    pub fn known(&self) -> Vec<(Option<LogItem>, String)> {
        let damaged = self.damaged.lock();
        let known = damaged.iter();
        known
            .map(|note| (note.about.item(), note.what.clone()))
            .collect()
    }

    /// Forgets damage to items that are no longer referenced by any row.
    pub(super) fn forget(&self, dropped: &Dropped) {
        let mut damaged = self.damaged.lock();
        if damaged.is_empty() {
            return;
        }
        damaged.retain(|note| match (note.about.item(), dropped) {
            (Some(LogItem::Payload(noted)), Dropped::Payload(id)) => noted != *id,
            (Some(LogItem::Frame { chunk, .. }), Dropped::Chunks(run)) => chunk.stage != run.stage,
            (Some(LogItem::Frame { chunk, .. }), Dropped::Stage(_, stage)) => chunk.stage != *stage,
            _ => true,
        });
    }

    /// Records that the item is intact at its current location. Returns its damage note, which may
    /// describe a copy that is no longer needed.
    pub fn note_intact(&self, item: LogItem) -> Option<String> {
        let mut damaged = self.damaged.lock();
        let is_of_item = |note: &mut Note| note.about.item() == Some(item);
        let gone: Vec<Note> = damaged.extract_if(.., is_of_item).collect();
        gone.into_iter().next().map(|note| note.what)
    }

    /// Records that all referenced data was read and found intact. Only missing items, and damaged
    /// items that still have a location, stay listed.
    pub(super) fn note_all_intact(&self, has_no_place: impl Fn(&LogItem) -> bool) {
        self.damaged.lock().retain(|note| match &note.about {
            DamageNoteSubject::Missing(_) => true,
            DamageNoteSubject::Damaged(item) => !has_no_place(item),
            DamageNoteSubject::Spot => false,
        });
    }

    /// Records that a damaged item was rewritten from another replica.
    pub(crate) fn note_repaired_item(&self, item: LogItem) {
        self.items_repaired.fetch_add(1, Ordering::Relaxed);
        let what = match self.note_intact(item) {
            Some(what) => what,
            // The line for its lost segment covers this item and all the others.
            None if !self.segments.lock().is_empty() => return,
            None => item.to_string(),
        };
        self.note_repaired(format!("{what}; written again from another member"));
    }

    pub fn note_repaired(&self, what: String) {
        tracing::warn!(%what, "repaired");
        let mut repaired = self.repaired.lock();
        if repaired.len() < MAX_LISTED {
            repaired.push(what);
        }
    }

    /// The repairs since startup, one line each.
    pub fn repaired(&self) -> Vec<String> {
        self.repaired.lock().clone()
    }

    pub fn items_repaired(&self) -> u64 {
        self.items_repaired.load(Ordering::Relaxed)
    }
}
