//! Which segments compaction empties. Pure.
//!
//! ```text
//!   tolerated garbage = min(live bytes / 4 - unused ends, spare space)        spare space: `Room::spare`, 0 on a full disk
//! ```
//! Always true:
//! * segments with the largest share of garbage come first, and no more are chosen than it takes to reach the tolerated amount;
//! * the unused end of a segment is not garbage, because moving the items would leave an unused end elsewhere. So a segment that
//!   compaction wrote is not chosen again until it loses items.

use std::cmp::Reverse;

use minikv_storage::engine::location_ledger::LiveBytes;
use minikv_storage::log::{self, Stream};

/// While space is not short, garbage and unused ends together are tolerated up to
/// `live bytes / LIVE_PER_GARBAGE`.
const LIVE_PER_GARBAGE: u64 = 4;
/// While space is not short, a segment is emptied only if this many thousandths of it are not live.
const MIN_NOT_LIVE: u64 = 150;
/// The minimum garbage, in thousandths of a segment, that the background job reclaims. This limits
/// the cost to 99 bytes moved for each byte freed.
const MIN_GARBAGE: u64 = 10;
/// Like `MIN_GARBAGE`, for `minikv compact`.
const MIN_GARBAGE_ON_REQUEST: u64 = 1;

pub(super) type SegmentId = (Stream, u32);

/// How much garbage a round may leave.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Goal {
    /// As much as the free space allows.
    Balanced,
    /// As little as possible.
    Everything,
}

/// A sealed segment with live items.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct SegmentUsage {
    pub id: SegmentId,
    pub length: u64,
    pub live: LiveBytes,
    /// Items dropped from this segment since the process started.
    pub dropped: LiveBytes,
    /// Whether this is a blob segment that this process wrote. If so, `dropped` is all of its
    /// garbage.
    pub is_tracked: bool,
}

impl SegmentUsage {
    /// Bytes that the live items take once they are moved.
    fn packed(&self) -> u64 {
        log::packed_len(self.live.bytes, self.live.items)
    }

    fn average_record(&self) -> u64 {
        (self.packed() / self.live.items.max(1)).max(1)
    }

    /// The space needed to move the live items: their packed size plus one record, because the end
    /// of a segment may stay unused.
    pub(super) fn space_to_move(&self) -> u64 {
        self.packed() + self.average_record()
    }

    /// Bytes that emptying the segment frees.
    pub(super) fn garbage(&self) -> u64 {
        let unused = log::usable_len(self.length).saturating_sub(self.packed());
        let dropped = log::packed_len(self.dropped.bytes, self.dropped.items);
        let beyond_the_end = unused.saturating_sub(log::longest_record(self.length));
        let certain = dropped.max(beyond_the_end);
        // For a segment that is not tracked, only the live bytes are known. If record sizes vary
        // widely, the estimate mistakes the unused end for garbage. That costs one rewrite after
        // startup, or none if the unused end is below the minimum share.
        let estimate = unused - unused % self.average_record();
        if self.is_tracked || !self.is_share(estimate, MIN_GARBAGE) {
            certain
        } else {
            certain.max(estimate)
        }
    }

    fn is_share(&self, bytes: u64, thousandths: u64) -> bool {
        bytes * 1000 >= self.length * thousandths
    }
}

/// Whether the garbage in these segments leaves enough space for writes.
pub(super) fn can_wait(segments: &[SegmentUsage], spare: u64) -> bool {
    segments.iter().map(SegmentUsage::garbage).sum::<u64>() <= spare
}

/// The segments to empty, best first. `spare`: see `Room::spare`.
pub(super) fn victims(segments: &[SegmentUsage], spare: u64, goal: Goal) -> Vec<SegmentUsage> {
    let live: u64 = segments.iter().map(SegmentUsage::packed).sum();
    let mut left: u64 = segments.iter().map(SegmentUsage::garbage).sum();
    let all: u64 = segments.iter().map(|segment| segment.length).sum();
    let unused_ends = all.saturating_sub(live + left);
    let is_wanted = |segment: &SegmentUsage, left: u64| match goal {
        Goal::Everything => segment.is_share(segment.garbage(), MIN_GARBAGE_ON_REQUEST),
        Goal::Balanced => {
            let not_live = segment.length.saturating_sub(segment.packed());
            let is_bloated = left + unused_ends > live / LIVE_PER_GARBAGE;
            segment.is_share(segment.garbage(), MIN_GARBAGE)
                && (left > spare || (is_bloated && segment.is_share(not_live, MIN_NOT_LIVE)))
        }
    };
    let candidates = segments.iter().filter(|segment| is_wanted(segment, left));
    let mut victims: Vec<SegmentUsage> = candidates.copied().collect();
    victims.sort_by_cached_key(|it| (Reverse((it.garbage() << 20) / it.length.max(1)), it.id));
    victims.retain(|victim| {
        let wanted = is_wanted(victim, left);
        if wanted {
            left -= victim.garbage();
        }
        wanted
    });
    victims
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: u64 = 1 << 10;
    const MIB: u64 = 1 << 20;
    const PLENTY: u64 = u64::MAX;

    fn items(count: u64, size: u64) -> LiveBytes {
        LiveBytes {
            bytes: count * size,
            items: count,
        }
    }

    /// Full segments of objects of one size, of which every `nth` was deleted.
    fn after_deletes(count: u32, length: u64, size: u64, nth: u64) -> Vec<SegmentUsage> {
        let each = log::usable_len(length) / log::packed_len(size, 1);
        let segment = |number: u32| {
            let first = u64::from(number) * each;
            let deleted = (first + each) / nth - first / nth;
            SegmentUsage {
                id: (Stream::Blob, number),
                length,
                live: items(each - deleted, size),
                dropped: items(deleted, size),
                is_tracked: true,
            }
        };
        (0..count).map(segment).collect()
    }

    fn after_restart(segments: &[SegmentUsage]) -> Vec<SegmentUsage> {
        let forget = |segment: &SegmentUsage| SegmentUsage {
            dropped: LiveBytes::default(),
            is_tracked: false,
            ..*segment
        };
        segments.iter().map(forget).collect()
    }

    fn garbage(segments: &[SegmentUsage]) -> u64 {
        segments.iter().map(SegmentUsage::garbage).sum()
    }

    /// With a pass over all segments for each victim, this would take 10^11 steps.
    #[test]
    fn victims_are_chosen_among_the_segments_of_a_100_tb_node() {
        let segments = after_deletes(400_000, 256 * MIB, MIB, 7);
        assert_eq!(victims(&segments, 0, Goal::Balanced).len(), segments.len());
    }

    #[test]
    fn scattered_deletes_are_reclaimed_only_when_the_disk_is_full() {
        for length in [16 * MIB, 256 * MIB] {
            for size in [100, 4 * KIB, 512 * KIB, MIB] {
                for nth in [7, 20, 50] {
                    let running = after_deletes(100, length, size, nth);
                    let deleted = garbage(&running);
                    assert!(deleted > 0);
                    for segments in [after_restart(&running), running] {
                        let freed = garbage(&victims(&segments, 0, Goal::Balanced));
                        assert!(freed >= deleted / 100 * 99, "{length} {size} {nth}");
                        assert_eq!(victims(&segments, PLENTY, Goal::Balanced), []);
                        let on_request = victims(&segments, PLENTY, Goal::Everything);
                        assert_eq!(garbage(&on_request), freed);
                    }
                }
            }
        }
    }

    #[test]
    fn tolerated_garbage_follows_the_spare_space() {
        let segments = after_deletes(75_000, 256 * MIB, MIB, 7);
        let all = garbage(&segments);
        for spare in [0, all / 10, all / 2, all] {
            let left = all - garbage(&victims(&segments, spare, Goal::Balanced));
            assert!(left <= spare && left + 256 * MIB > spare, "{left} {spare}");
        }
    }

    #[test]
    fn ample_space_compacts_emptiest_segments_down_to_a_quarter_garbage() {
        let mut segments = after_deletes(10, 256 * MIB, MIB, 5);
        for (at, live) in [(3, 100), (6, 10)] {
            segments[at].live = items(live, MIB);
            segments[at].dropped = items(255 - live, MIB);
        }
        let chosen = victims(&segments, PLENTY, Goal::Balanced);
        let numbers: Vec<u32> = chosen.iter().map(|victim| victim.id.1).collect();
        assert_eq!(numbers, [6, 3]);
    }

    /// Seven frames leave an eighth of 8 MiB unused, so one deleted frame in each is already too much.
    #[test]
    fn unused_ends_count_against_the_tolerated_garbage() {
        let segments = after_deletes(10, 8 * MIB, MIB, 7);
        assert_ne!(victims(&segments, PLENTY, Goal::Balanced), []);
    }

    #[test]
    fn unused_end_of_a_segment_is_not_garbage() {
        // Three frames of 1 MiB leave a quarter of 4 MiB unused.
        let uniform = after_deletes(10, 4 * MIB, MIB, u64::MAX);
        // Small items, and then a frame that did not fit.
        let mixed = |length: u64| SegmentUsage {
            id: (Stream::Blob, 1),
            length,
            live: items((length - 900 * KIB) / log::packed_len(KIB, 1), KIB),
            dropped: LiveBytes::default(),
            is_tracked: true,
        };
        for segments in [
            after_restart(&uniform),
            uniform,
            vec![mixed(16 * MIB)],
            after_restart(&[mixed(256 * MIB)]),
        ] {
            for goal in [Goal::Balanced, Goal::Everything] {
                assert_eq!(victims(&segments, 0, goal), []);
            }
        }
    }

    #[test]
    fn segment_is_not_rewritten_for_a_negligible_gain() {
        let chosen = |nth, goal| victims(&after_deletes(10, 256 * MIB, KIB, nth), 0, goal).len();
        assert_eq!(chosen(500, Goal::Balanced), 0);
        assert_eq!(chosen(500, Goal::Everything), 10);
        assert_eq!(chosen(5000, Goal::Everything), 0);
    }
}
