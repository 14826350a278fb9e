//! Lost segments that the location index still references.
//!
//! Always true:
//! * a lost segment is reported once, however many items it held;
//! * it stays reported until the file is put back, or no item in the lost part is left;
//! * the index keeps the locations of lost items, so putting the file back makes them readable again.
//!
//! Elsewhere: detecting lost files (`log::loss`, `log::file_check`), repair from other replicas
//! (`node::background::file_check`).

use minikv_base::ids::{GroupId, PayloadId};
use minikv_storage::engine::EngineError;
use minikv_storage::log::{LogItem, LogLocation, LostSegment};

use super::LocalStore;

/// Number of payloads looked up per page.
const PAGE: usize = 1024;

impl LocalStore {
    /// The lost segment that held the record at this location, if any. Only meaningful for a
    /// location in the index, because a segment that compaction has deleted also counts as missing.
    fn loss_at(&self, location: LogLocation) -> Option<LostSegment> {
        let lost = (self.log).segment_fault(location.stream, location.position.segment());
        lost.filter(|lost| lost.fault.affects(location))
    }

    /// Returns an item's location according to the index and, if its segment is lost, the loss.
    pub fn locate(
        &self,
        item: &LogItem,
    ) -> Result<Option<(LogLocation, Option<LostSegment>)>, EngineError> {
        loop {
            let Some(location) = self.locations.get(item)? else {
                return Ok(None);
            };
            let lost = self.loss_at(location);
            // Compaction may have moved the item and deleted its segment between the two lookups.
            if lost.is_none() || self.locations.get(item)? == Some(location) {
                return Ok(Some((location, lost)));
            }
        }
    }

    /// Whether an item is stored on this node, as far as is known without reading it.
    pub(crate) fn is_stored(&self, item: &LogItem) -> Result<bool, EngineError> {
        Ok(matches!(self.locate(item)?, Some((_, None))))
    }

    /// Lost segments that the index still references, in ascending order.
    pub fn lost_segments(&self) -> Vec<LostSegment> {
        let segments = self.locations.segments().into_iter();
        let lost =
            segments.filter_map(|(stream, number, _)| self.log.segment_fault(stream, number));
        // Checked again, because compaction may have emptied and deleted the segment in the meantime.
        lost.filter(|lost| self.locations.live(lost.stream, lost.number).items > 0)
            .collect()
    }

    /// Removes from the index the lost payloads of entries after `applied`. No row references them,
    /// so nothing else would remove them.
    pub fn forget_lost_entries(&self, group: GroupId, applied: u64) -> Result<(), EngineError> {
        let mut after = LogItem::Payload(PayloadId {
            group,
            index: applied,
            term: u64::MAX,
        });
        loop {
            let page = self.locations.items(Some(&after), PAGE)?;
            for item in &page {
                let payload = match item {
                    LogItem::Payload(payload) if payload.group == group => *payload,
                    _ => return Ok(()),
                };
                if self.log.location_of(payload).is_none() && !self.is_stored(item)? {
                    self.locations.remove(item)?;
                }
            }
            match page.last() {
                Some(last) => after = *last,
                None => return Ok(()),
            }
        }
    }
}
