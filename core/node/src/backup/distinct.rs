//! Adds up the sizes of contents, and counts those that several versions share only once. Pure.
//!
//! Only the rows of one space can share data, so only the current space is remembered.
//!
//! Always true: memory is bounded. In a space with more than `MAX_REMEMBERED` contents, the sum can
//! be too high.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

/// About 16 MiB.
const MAX_REMEMBERED: usize = 1 << 20;

#[derive(Default)]
pub struct DistinctBytes {
    space: u16,
    /// Hashes suffice, because a collision only makes the sum slightly too low.
    seen: BTreeSet<u64>,
    sum: u64,
}

impl DistinctBytes {
    /// The contents of a space must be added together.
    pub fn add(&mut self, space: u16, content: impl Hash, len: u64) {
        if space != self.space {
            self.space = space;
            self.seen.clear();
        }
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(content);
        if self.seen.contains(&hash) {
            return;
        }
        self.sum = self.sum.saturating_add(len);
        if self.seen.len() < MAX_REMEMBERED {
            self.seen.insert(hash);
        }
    }

    pub fn sum(&self) -> u64 {
        self.sum
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn impossible_sizes_do_not_wrap_around_to_a_sum_that_fits() {
        let mut bytes = DistinctBytes::default();
        bytes.add(0, "a", u64::MAX);
        bytes.add(0, "b", 2);
        assert_eq!(bytes.sum(), u64::MAX);
    }
}
