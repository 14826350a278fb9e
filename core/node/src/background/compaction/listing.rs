//! The live items of a segment that compaction empties.
//!
//! They are found by reading the segment's batch tables and looking up each item, so the cost
//! depends on the segment rather than on the number of objects on the node. The whole location
//! index is scanned only if that misses items, after damage or a torn write.

use std::sync::Arc;

use minikv_base::env::task;
use minikv_cluster::store::Store;
use minikv_storage::engine::EngineError;
use minikv_storage::engine::places::Places;
use minikv_storage::log::{Cause, Item, Liveness, Place, Stream};

use super::plan::SegmentId;

/// The location index, with one segment's items listed in advance. A stale list is harmless: items
/// that have since been dropped or moved are skipped.
pub(super) struct Listing {
    places: Places,
    items: Vec<(Item, Place)>,
}

impl Listing {
    pub(super) async fn of(store: &Arc<Store>, id: SegmentId) -> Result<Listing, EngineError> {
        let store = store.clone();
        task::blocking(move || {
            let items = live_items(&store, id)?;
            let places = store.places.clone();
            Ok(Listing { places, items })
        })
        .await
    }
}

fn live_items(store: &Store, id: SegmentId) -> Result<Vec<(Item, Place)>, EngineError> {
    let (stream, number) = id;
    let mut items = Vec::new();
    for (item, position) in store.log.contents_blocking(stream, number) {
        let place = store.places.get(&item)?;
        let here = place.filter(|place| (place.stream, place.position) == (stream, position));
        items.extend(here.map(|place| (item, place)));
    }
    if items.len() as u64 >= store.places.live(stream, number).items {
        return Ok(items);
    }
    let all = store.places.items_in(&[id])?;
    Ok(all.into_values().flatten().collect())
}

impl Liveness for Listing {
    fn live_in(&self, stream: Stream, segment: u32) -> (u64, u64) {
        self.places.live_in(stream, segment)
    }

    fn live_items(&self, _: Stream, _: u32) -> Result<Vec<(Item, Place)>, Cause> {
        Ok(self.items.clone())
    }

    fn relocate(&self, item: &Item, from: Place, to: Place) -> Result<bool, Cause> {
        self.places.relocate(item, from, to)
    }
}
