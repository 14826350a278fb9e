//! The live items of a segment that compaction empties.
//!
//! They are found by reading the segment's batch tables and looking up each item, so the cost
//! depends on the segment rather than on the number of objects on the node. The whole location
//! index is scanned only if that misses items, after damage or a torn write.

use std::sync::Arc;

use minikv_base::env::task;
use minikv_cluster::store::LocalStore;
use minikv_storage::engine::EngineError;
use minikv_storage::engine::location_index::LocationIndex;
use minikv_storage::log::{Cause, Liveness, LogItem, LogLocation, Stream};

use super::plan::SegmentId;

/// The location index, with one segment's items listed in advance. A stale list is harmless: items
/// that have since been dropped or moved are skipped.
pub(super) struct SegmentListing {
    locations: LocationIndex,
    items: Vec<(LogItem, LogLocation)>,
}

impl SegmentListing {
    pub(super) async fn of(
        store: &Arc<LocalStore>,
        id: SegmentId,
    ) -> Result<SegmentListing, EngineError> {
        let store = store.clone();
        task::blocking(move || {
            let items = live_items(&store, id)?;
            let locations = store.locations.clone();
            Ok(SegmentListing { locations, items })
        })
        .await
    }
}

fn live_items(
    store: &LocalStore,
    id: SegmentId,
) -> Result<Vec<(LogItem, LogLocation)>, EngineError> {
    let (stream, number) = id;
    let mut items = Vec::new();
    for (item, position) in store.log.contents_blocking(stream, number) {
        let location = store.locations.get(&item)?;
        let here =
            location.filter(|location| (location.stream, location.position) == (stream, position));
        items.extend(here.map(|location| (item, location)));
    }
    if items.len() as u64 >= store.locations.live(stream, number).items {
        return Ok(items);
    }
    let all = store.locations.items_in(&[id])?;
    Ok(all.into_values().flatten().collect())
}

impl Liveness for SegmentListing {
    fn live_items(&self, _: Stream, _: u32) -> Result<Vec<(LogItem, LogLocation)>, Cause> {
        Ok(self.items.clone())
    }

    fn relocate(&self, item: &LogItem, from: LogLocation, to: LogLocation) -> Result<bool, Cause> {
        self.locations.relocate(item, from, to)
    }
}
