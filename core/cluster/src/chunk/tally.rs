//! Tracks which replica holds which chunks of a body while it is being sent. Uses neither clock nor
//! network.
//!
//! ```text
//!   chunk       0      1      2      3
//!   node 1     all    all    all    2 of 3 frames        list: 0..2 on {1, 2, 3}, 2..3 on {1, 3}, 3..4 on {3}
//!   node 2     all    all    -      half in each of two lives
//!   node 3     all    all    all    all
//! ```
//! Always true:
//! * a node is listed for a chunk only if it responded "stored" for every frame of the chunk, all
//!   in the same life. It is listed with that life;
//! * memory grows with the number of entries in the list, not with the length of the body.

use std::collections::BTreeMap;

use minikv_base::types::content::{Copies, Holders};

use crate::store::frames::FrameIndex;

/// The holders of each chunk of one body. See the module documentation.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    /// Chunks without outstanding responses, contiguous from 0.
    settled: Vec<Copies>,
    /// The other chunks, by ordinal.
    open: BTreeMap<u32, Open>,
}

#[derive(Debug, Default)]
struct Open {
    frames: u32,
    /// Whether all frames of the chunk were sent.
    is_whole: bool,
    /// Number of outstanding responses.
    outstanding: usize,
    /// Number of frames stored, by node and life.
    held: BTreeMap<(u64, u64), u32>,
}

impl Open {
    fn holders(&self) -> Holders {
        let holds_all = self.held.iter().filter(|(_, held)| **held == self.frames);
        holds_all.map(|(in_life, _)| *in_life).collect()
    }
}

impl Tally {
    /// Records that the next frame of the body was sent to `nodes` nodes.
    pub fn sent(&mut self, at: FrameIndex, nodes: usize) {
        for (_, before) in self.open.range_mut(..at.chunk) {
            before.is_whole = true;
        }
        let chunk = self.open.entry(at.chunk).or_default();
        chunk.frames += 1;
        chunk.outstanding += nodes;
        self.settle();
    }

    /// Records that a node stored the frame in the given life, or failed to (`None`).
    pub(crate) fn answered(&mut self, at: FrameIndex, node: u64, stored: Option<u64>) {
        if let Some(chunk) = self.open.get_mut(&at.chunk) {
            chunk.outstanding -= 1;
            if let Some(life) = stored {
                *chunk.held.entry((node, life)).or_default() += 1;
            }
        }
        self.settle();
    }

    /// Whether any responses are outstanding.
    pub(crate) fn is_waiting(&self) -> bool {
        self.open.values().any(|chunk| chunk.outstanding > 0)
    }

    /// The number of outstanding responses.
    #[cfg(all(test, feature = "interleave"))]
    pub(crate) fn outstanding(&self) -> usize {
        self.open.values().map(|chunk| chunk.outstanding).sum()
    }

    fn settle(&mut self) {
        while let Some(first) = self.open.first_entry() {
            if !first.get().is_whole || first.get().outstanding > 0 {
                return;
            }
            let (chunk, open) = first.remove_entry();
            append(&mut self.settled, chunk, open.holders());
        }
    }

    /// The chunks and their holders, according to the responses so far.
    pub fn list(&self) -> Vec<Copies> {
        let mut list = self.settled.clone();
        for (chunk, open) in &self.open {
            append(&mut list, *chunk, open.holders());
        }
        list
    }
}

/// Adds a chunk to a list that ends right before it.
fn append(list: &mut Vec<Copies>, chunk: u32, holders: Holders) {
    match list.last_mut() {
        Some(last) if last.holders == holders => last.count += 1,
        _ => list.push(Copies {
            first: chunk,
            count: 1,
            holders,
        }),
    }
}

/// Merges adjacent entries that have the same holders.
pub fn join(list: Vec<Copies>) -> Vec<Copies> {
    let mut joined: Vec<Copies> = Vec::with_capacity(list.len());
    for copies in list {
        match joined.last_mut() {
            Some(last) if last.holders == copies.holders => last.count += copies.count,
            _ => joined.push(copies),
        }
    }
    joined
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(chunk: u32, frame: u32) -> FrameIndex {
        FrameIndex { chunk, frame }
    }

    const LIFE: u64 = 7;
    const STORED: Option<u64> = Some(LIFE);

    fn copies(first: u32, count: u32, nodes: &[u64]) -> Copies {
        Copies {
            first,
            count,
            holders: nodes.iter().map(|node| (*node, LIFE)).collect(),
        }
    }

    /// A replica that lacks one frame of a chunk does not hold the chunk, regardless of the order
    /// of its responses.
    #[test]
    fn node_holds_a_chunk_only_if_it_has_every_frame() {
        let mut tally = Tally::default();
        for chunk in 0..3 {
            for frame in 0..2 {
                tally.sent(at(chunk, frame), 3);
            }
        }
        // Node 1 responds in reverse order, node 2 loses a frame, and node 3 does not respond for
        // the last chunk.
        for chunk in (0..3).rev() {
            for frame in 0..2 {
                tally.answered(at(chunk, frame), 1, STORED);
                let stored = STORED.filter(|_| (chunk, frame) != (1, 0));
                tally.answered(at(chunk, frame), 2, stored);
                if chunk < 2 {
                    tally.answered(at(chunk, frame), 3, STORED);
                }
            }
        }
        let list = [
            copies(0, 1, &[1, 2, 3]),
            copies(1, 1, &[1, 3]),
            copies(2, 1, &[1, 2]),
        ];
        assert_eq!(tally.list(), list);
        assert!(tally.is_waiting());
        tally.answered(at(2, 0), 3, STORED);
        tally.answered(at(2, 1), 3, STORED);
        assert!(!tally.is_waiting());
        assert_eq!(tally.list()[2], copies(2, 1, &[1, 2, 3]));
    }

    /// A replica that left and rejoined in the middle of a chunk has removed the earlier frames.
    /// For later chunks it is listed with its new life.
    #[test]
    fn frames_from_different_lives_do_not_form_a_chunk() {
        let mut tally = Tally::default();
        for (chunk, lives) in [(0, [7, 7]), (1, [7, 9]), (2, [9, 9])] {
            for (frame, life) in (0..).zip(lives) {
                tally.sent(at(chunk, frame), 2);
                tally.answered(at(chunk, frame), 1, STORED);
                tally.answered(at(chunk, frame), 2, Some(life));
            }
        }
        let mut last = copies(2, 1, &[1, 2]);
        last.holders.insert(2, 9);
        assert_eq!(
            tally.list(),
            [copies(0, 1, &[1, 2]), copies(1, 1, &[1]), last]
        );
    }

    /// A body of any length on the same replicas is one entry.
    #[test]
    fn memory_does_not_grow_with_body_length() {
        let mut tally = Tally::default();
        for chunk in 0..10_000 {
            tally.sent(at(chunk, 0), 2);
            tally.answered(at(chunk, 0), 1, STORED);
            tally.answered(at(chunk, 0), 3, STORED);
            assert!(tally.open.len() <= 1 && tally.settled.len() <= 1);
        }
        assert_eq!(tally.list(), [copies(0, 10_000, &[1, 3])]);
    }

    /// A list shrinks again after copies are added to it.
    #[test]
    fn adjacent_entries_with_equal_holders_are_joined() {
        let list = vec![
            copies(0, 2, &[1, 2]),
            copies(2, 1, &[1, 2]),
            copies(3, 4, &[1]),
        ];
        assert_eq!(join(list), [copies(0, 3, &[1, 2]), copies(3, 4, &[1])]);
    }
}
