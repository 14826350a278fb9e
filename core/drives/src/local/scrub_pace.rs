//! Spreads the scrub of a drive over the scrub period.
//!
//! The shards are read in slices. There are few of them, so that a hard disk can sleep in between, and
//! each drive has its own offset, so that drives take turns.
//!
//! Always true: a scrub that is behind, after downtime or a clock change, runs at no more than twice
//! its usual pace.

use std::time::Duration;

const SLICES: u32 = 32;
pub(super) const SHARDS_PER_SLICE: u32 = 256 / SLICES;
/// A node that restarts often must still scrub.
const MAX_START_DELAY: Duration = Duration::from_secs(3600);
/// No disk sleeps between slices that are closer than this.
const MIN_SLEEP: Duration = Duration::from_secs(120);

pub(super) struct ScrubPace {
    slice: Duration,
    /// A fraction of a slice.
    offset: f64,
}

impl ScrubPace {
    pub(super) fn new(period: Duration, drive_number: u64) -> ScrubPace {
        ScrubPace {
            slice: period / SLICES,
            // Any number of consecutive multiples of the golden ratio are spread evenly.
            offset: (drive_number as f64 * 0.618_033_988_75).fract(),
        }
    }

    /// The least time between the start of the node and its first slice.
    pub(super) fn start_delay(&self) -> Duration {
        self.slice.min(MAX_START_DELAY).mul_f64(self.offset)
    }

    /// The least time between the starts of two slices.
    pub(super) fn min_interval(&self) -> Duration {
        self.slice / 2
    }

    /// Whether work that recurs `every` so often, and last ran `age` ago, should run with the slice that
    /// begins now, because it would otherwise wake the disk before the next one.
    pub(super) fn should_include(&self, every: Duration, age: Duration) -> bool {
        (MIN_SLEEP..every).contains(&self.slice) && age + self.slice * 9 / 8 > every
    }

    /// The time until this shard is due, if the last scrub ended at `scrubbed_ms`.
    pub(super) fn due_in(&self, shard: u32, scrubbed_ms: u64, now_ms: u64) -> Duration {
        let due = self.slice * (shard / SHARDS_PER_SLICE) + self.slice.mul_f64(self.offset);
        // A time in the future means that the clock was set back.
        let age = now_ms.checked_sub(scrubbed_ms).map(Duration::from_millis);
        age.map_or(Duration::ZERO, |age| due.saturating_sub(age))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);

    #[test]
    fn drives_take_turns_and_finish_within_the_period() {
        let mut starts = Vec::new();
        for number in 1..=12 {
            let pace = ScrubPace::new(14 * DAY, number);
            assert!((13 * DAY..14 * DAY).contains(&pace.due_in(255, 0, 0)));
            starts.extend((0..SLICES).map(|slice| pace.due_in(slice * SHARDS_PER_SLICE, 0, 0)));
        }
        starts.sort_unstable();
        for pair in starts.windows(2) {
            assert!(
                (DAY / 48..DAY / 12).contains(&(pair[1] - pair[0])),
                "{pair:?}"
            );
        }
    }

    #[test]
    fn daily_work_runs_with_the_last_slice_before_it_is_due() {
        let pace = ScrubPace::new(14 * DAY, 1);
        assert!(!pace.should_include(DAY, pace.slice) && pace.should_include(DAY, 2 * pace.slice));
    }

    #[test]
    fn clock_that_was_set_back_does_not_suspend_the_scrub() {
        assert!(ScrubPace::new(DAY, 1).due_in(200, u64::MAX, 1).is_zero());
    }
}
