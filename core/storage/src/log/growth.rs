//! Chooses the length of new segments: short in a small log, longer as it grows.
//!
//! Each stream has a current segment and a spare, both preallocated regardless of the log's size.
//! They must be a small fraction of the log, yet long enough that a large log has few files and few
//! segment switches.
//!
//! Always true:
//! * a new segment is at most an eighth of the log, or half of the blob stream if it belongs to that,
//!   unless that is less than the initial length;
//! * no segment is shorter than an earlier one of its stream, and no blob segment than any earlier one,
//!   up to the maximum length. On a full disk, the blob stream's spare must be able to hold the live
//!   items of whichever segment is compacted next.

use super::location::Stream;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct SegmentLengths {
    pub first: u32,
    pub longest: u32,
}

const SHARE_OF_LOG: u64 = 8;
/// A switch of segments costs about five fsyncs, and one upload can fill many short segments.
const SHARE_OF_BLOBS: u64 = 2;

impl SegmentLengths {
    /// The length of the next segment of each stream. `there` yields the existing segments, excluding
    /// spares. Lengths grow by doubling, so that spares rarely need to be replaced by longer ones.
    pub(super) fn next(&self, there: impl Iterator<Item = (Stream, u32)>) -> [u32; 2] {
        let (mut bytes, mut before) = ([0; 2], [0; 2]);
        for (stream, length) in there {
            bytes[stream.at()] += u64::from(length);
            before[stream.at()] = length.max(before[stream.at()]);
            // In a large log, most segments are never examined.
            if bytes[stream.at()] >= 2 * SHARE_OF_LOG * u64::from(self.longest) {
                break;
            }
        }
        let ([meta_bytes, blob_bytes], [meta_before, blob_before]) = (bytes, before);
        let meta = self
            .doubled_up_to((meta_bytes + blob_bytes) / SHARE_OF_LOG)
            .max(meta_before);
        let blob = self
            .doubled_up_to(blob_bytes / SHARE_OF_BLOBS)
            .max(blob_before)
            .max(meta);
        [meta, blob].map(|length| length.min(self.longest))
    }

    fn doubled_up_to(&self, limit: u64) -> u32 {
        let mut length = self.first;
        while length < self.longest && 2 * u64::from(length) <= limit {
            length *= 2;
        }
        length
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u32 = 1 << 20;
    const LENGTHS: SegmentLengths = SegmentLengths {
        first: 4 * MIB,
        longest: 200 * MIB,
    };

    /// The segments of a log in which only this stream is written, until it has one of the full length.
    fn grow(stream: Stream, share: u64) -> Vec<(Stream, u32)> {
        let mut there = Stream::ALL.map(|stream| (stream, LENGTHS.first)).to_vec();
        while there.last() != Some(&(stream, LENGTHS.longest)) {
            let [meta, blob] = LENGTHS.next(there.iter().copied());
            let (next, bytes) = (
                [meta, blob][stream.at()],
                there.iter().map(|(_, len)| u64::from(*len)).sum(),
            );
            assert!(there.iter().all(|(_, len)| *len <= next) && meta <= blob);
            assert!(next == LENGTHS.first || u64::from(next) * share <= bytes);
            assert!(meta == LENGTHS.first || u64::from(meta) * SHARE_OF_LOG <= bytes);
            there.push((stream, next));
        }
        there
    }

    /// An empty store uses little space, a large one has full-length segments, and in between the
    /// preallocated segments stay a fraction.
    #[test]
    fn segments_grow_with_the_log() {
        assert!(grow(Stream::Meta, SHARE_OF_LOG).len() < 60);
        assert!(grow(Stream::Blob, SHARE_OF_BLOBS).len() < 20);
    }

    #[test]
    fn blob_spare_fits_any_segment_that_is_left_after_deletes() {
        let next = |stream| LENGTHS.next([(stream, 64 * MIB)].into_iter());
        assert_eq!(
            Stream::ALL.map(next),
            [[64 * MIB, 64 * MIB], [8 * MIB, 64 * MIB]]
        );
    }

    #[test]
    fn on_a_small_disk_all_segments_have_one_length() {
        let lengths = SegmentLengths {
            first: MIB,
            longest: MIB,
        };
        assert_eq!(lengths.next([].into_iter()), [MIB; 2]);
        assert_eq!(
            lengths.next([(Stream::Blob, MIB); 100].into_iter()),
            [MIB; 2]
        );
    }
}
