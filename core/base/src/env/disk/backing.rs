//! What a directory is stored on: the pool that provides its free space, and the disks under it.
//!
//! A *pool* is a file system, all subvolumes of one btrfs, or all datasets of one ZFS pool. Two
//! partitions of a disk are separate pools, but fail together.
//!
//! Elsewhere: how Linux tells (`real::topology`).

use std::collections::BTreeSet;

/// The IDs are comparable on one machine, until it restarts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Backing {
    pub pool: u64,
    /// Never empty: a pool whose disks are unknown counts as a disk.
    disks: BTreeSet<u64>,
}

impl Backing {
    pub fn new(pool: u64, disks: impl IntoIterator<Item = u64>) -> Backing {
        let mut disks = BTreeSet::from_iter(disks);
        if disks.is_empty() {
            disks.insert(pool);
        }
        Backing { pool, disks }
    }

    /// Whether one disk failure can affect both.
    pub fn shares_disk(&self, other: &Backing) -> bool {
        !self.disks.is_disjoint(&other.disks)
    }

    /// Whether the pool is a whole disk, or counts as one.
    pub fn is_whole_disk(&self) -> bool {
        self.disks.contains(&self.pool)
    }

    /// For each of `all`, a number that is equal for those that count as one failure: they share a
    /// disk, or are connected by volumes that span several.
    pub fn failure_domains(all: &[Backing]) -> Vec<u64> {
        let mut domains = Vec::from_iter(0..all.len() as u64);
        for (at, one) in all.iter().enumerate() {
            for earlier in (0..at).filter(|earlier| all[*earlier].shares_disk(one)) {
                let (from, to) = (domains[at], domains[earlier]);
                for domain in domains.iter_mut().filter(|domain| **domain == from) {
                    *domain = to;
                }
            }
        }
        domains
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volume_that_spans_disks_joins_their_failure_domains() {
        let mut all = vec![
            Backing::new(11, [1]),
            Backing::new(12, [1]),
            Backing::new(21, [2]),
            Backing::new(90, []),
            Backing::new(90, []),
            Backing::new(91, []),
        ];
        assert_eq!(Backing::failure_domains(&all), [0, 0, 2, 3, 3, 5]);
        all.push(Backing::new(30, [1, 2]));
        assert_eq!(Backing::failure_domains(&all), [2, 2, 2, 3, 3, 5, 2]);
    }
}
