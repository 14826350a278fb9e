//! Reads a whole stripe from the k nearest fragments.
//!
//! A parity fragment on this node can replace a data fragment on another one. Decoding costs less than
//! sending, and with two of six fragments here, half of the data crosses the network instead of two thirds.
//! And if data fragments are missing, one read of k fragments supplies all cells, instead of one for each that is missing.
//!
//! Always true:
//! * a stripe is read as a whole only if the shared budget for reading ahead covers it;
//! * after any failure, each cell is read by itself, which also reports the error.
//!
//! Elsewhere: choosing the fragments, and slow drives (`blocks`).

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use minikv_state::read::StoredPack;
use minikv_storage::drive::FragmentRange;
use tokio::sync::{OnceCell, OwnedSemaphorePermit};

use super::Drives;

/// The read that the cells of one stripe share.
pub(crate) struct Stripe {
    blocks: Range<u64>,
    memory: OnceLock<Option<OwnedSemaphorePermit>>,
    /// The payloads, by slot.
    cells: OnceCell<Option<Vec<Bytes>>>,
}

impl Stripe {
    /// `None` until `admit` was called.
    pub(crate) fn is_admitted(&self) -> Option<bool> {
        self.memory.get().map(Option::is_some)
    }

    /// `memory` is for all of its cells.
    pub(crate) fn admit(&self, memory: Option<OwnedSemaphorePermit>) {
        self.memory.get_or_init(|| memory);
    }

    /// `None`: the caller must read this part by itself.
    pub(crate) async fn read(
        &self,
        drives: &Drives,
        pack: &StoredPack,
        part: &FragmentRange,
    ) -> Option<Bytes> {
        self.memory.get()?.as_ref()?;
        let read = || async { drives.read_data_cells(pack, &self.blocks).await.ok() };
        let cells = self.cells.get_or_init(read).await.as_ref()?;
        Some(cells[part.slot].slice(part.wanted.clone()))
    }
}

/// Gives the parts that together make up a stripe of `data` cells a shared `Stripe`.
pub(crate) fn in_stripes(
    mut parts: impl Iterator<Item = FragmentRange>,
    data: usize,
) -> impl Iterator<Item = (FragmentRange, Option<Arc<Stripe>>)> {
    let mut next = VecDeque::<(FragmentRange, Option<Arc<Stripe>>)>::new();
    std::iter::from_fn(move || {
        next.extend(
            parts
                .by_ref()
                .take(data - next.len())
                .map(|part| (part, None)),
        );
        let blocks = next.front()?.0.blocks.clone();
        let is_cell = |slot: usize| {
            next.get(slot).is_some_and(|(part, _)| {
                part.slot == slot
                    && part.blocks.start == blocks.start
                    && part.blocks.end <= blocks.end
            })
        };
        if (0..data).all(is_cell) {
            let (memory, cells) = (OnceLock::new(), OnceCell::new());
            let stripe = Arc::new(Stripe {
                blocks,
                memory,
                cells,
            });
            next.iter_mut()
                .for_each(|(_, of)| *of = Some(stripe.clone()));
        }
        next.pop_front()
    })
}

impl Drives {
    pub(crate) fn prefers_whole_stripes(&self, pack: &StoredPack) -> bool {
        self.needs_decoding(pack) || self.saves_transfers_by_decoding(pack)
    }

    /// Whether this node has a parity fragment of the pack, and another node a data fragment.
    fn saves_transfers_by_decoding(&self, pack: &StoredPack) -> bool {
        let (scheme, map) = (pack.layout.scheme, self.map());
        let this = self.link.get().map(|link| link.node);
        let is_here = |slot| {
            pack.file(slot)
                .is_some_and(|(drive, _)| self.local(drive).is_some())
        };
        let is_elsewhere = |slot| {
            pack.file(slot)
                .is_some_and(|(drive, _)| map.node_of(drive) != this)
        };
        (0..scheme.data()).any(is_elsewhere) && (scheme.data()..scheme.width()).any(is_here)
    }
}

#[cfg(test)]
mod tests {
    use minikv_storage::drive::PackLayout;
    use minikv_storage::erasure::Scheme;

    use super::*;

    #[test]
    fn only_stripes_that_are_read_from_their_start_to_their_last_cell_are_shared() {
        // Cells of 200 bytes.
        let layout = PackLayout::new(Scheme::new(2, 1).unwrap(), 2_000, 104, 2).unwrap();
        let parts = in_stripes(layout.locate(150..1_300), 2);
        let stripes =
            Vec::from_iter(parts.map(|(_, stripe)| stripe.map(|stripe| stripe.blocks.start)));
        assert_eq!(
            stripes,
            [None, None, Some(2), Some(2), Some(4), Some(4), None]
        );
    }
}
