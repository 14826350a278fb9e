//! Chooses the length of new segments: short in a small log, longer as it grows.
//!
//! Each stream has a current segment and a spare, both preallocated regardless of the log's size.
//! They must be a small fraction of the log, yet long enough that a large log has few files and few
//! segment switches.
//!
//! Always true:
//! * a new segment is at most an eighth of the log, unless that is less than the initial length;
//! * no segment is shorter than an earlier one, up to the maximum length. On a full disk, the blob
//!   stream's spare must be able to hold the live items of whichever segment is compacted next.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct SegmentLengths {
    pub first: u32,
    pub longest: u32,
}

/// A new segment is at most `1 / SHARE` of the log.
const SHARE: u64 = 8;

impl SegmentLengths {
    /// Length of the next segment of either stream. `there` yields the lengths of both streams'
    /// existing segments, excluding spares. Lengths grow by doubling, so that spares rarely need to
    /// be replaced by longer ones.
    pub(super) fn next(&self, there: impl Iterator<Item = u32>) -> u32 {
        let (mut bytes, mut before) = (0, 0);
        for length in there {
            // In a large log the newest segments decide, so the rest are never examined.
            if length >= self.longest {
                return self.longest;
            }
            bytes += u64::from(length);
            before = length.max(before);
        }
        let mut length = self.first;
        while length < self.longest && 2 * u64::from(length) * SHARE <= bytes {
            length *= 2;
        }
        length.max(before).min(self.longest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u32 = 1 << 20;

    /// An empty store uses little space, a large one has full-length segments, and in between the
    /// preallocated segments stay a small fraction.
    #[test]
    fn segments_grow_with_the_log() {
        let lengths = SegmentLengths {
            first: 4 * MIB,
            longest: 200 * MIB,
        };
        let mut there = vec![4 * MIB, 4 * MIB];
        while there.last() != Some(&lengths.longest) {
            let next = lengths.next(there.iter().rev().copied());
            assert!(there.last() <= Some(&next));
            let bytes: u64 = there.iter().copied().map(u64::from).sum();
            assert!(next == lengths.first || u64::from(next) * SHARE <= bytes);
            there.push(next);
        }
        assert!(there.len() < 60, "{} files", there.len());
        // Old data has been deleted and only the longest segments remain. Each must fit into the
        // spare.
        assert_eq!(lengths.next([64 * MIB].into_iter()), 64 * MIB);
    }

    #[test]
    fn on_a_small_disk_all_segments_have_one_length() {
        let lengths = SegmentLengths {
            first: MIB,
            longest: MIB,
        };
        assert_eq!(lengths.next([].into_iter()), MIB);
        assert_eq!(lengths.next([MIB; 100].into_iter()), MIB);
    }
}
