//! Without faults there is no election: a quiet run ends with the terms that it began with. With
//! faults, elections are bounded. They are counted, because restarts and repairs skip terms on purpose.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use minikv_base::env::clock::Instant;

const WINDOW: Duration = Duration::from_secs(60);
/// A single member that campaigns at every election timeout reaches about 100.
const MAX_IN_WINDOW: usize = 80;

/// The recent elections of one group.
#[derive(Default)]
pub(super) struct RecentElections(VecDeque<(u64, Instant)>);

impl RecentElections {
    /// Records a request for a vote. Returns whether the group is in a campaign loop.
    pub(super) fn is_loop(&mut self, term: u64, now: Instant) -> bool {
        if self.0.iter().any(|(known, _)| *known == term) {
            return false;
        }
        self.0.retain(|(_, at)| *at + WINDOW > now);
        self.0.push_back((term, now));
        self.0.len() == MAX_IN_WINDOW + 1
    }
}

/// The terms of the groups, before and after.
pub fn check(before: &BTreeMap<u32, u64>, after: &BTreeMap<u32, u64>) -> Vec<String> {
    let changed = after.iter().filter_map(|(group, term)| {
        let was = before.get(group)?;
        (was != term).then(|| format!("group {group}: unexpected election, term {was} to {term}"))
    });
    changed.collect()
}

#[cfg(test)]
mod tests {
    use minikv_base::env::clock;

    use super::*;

    #[test]
    fn constant_campaigns_are_a_loop_but_skipped_terms_are_not() {
        let finds_loop = |step: u64, every_ms: u64| {
            let (mut recent, start) = (RecentElections::default(), clock::now());
            (0..200).any(|n| recent.is_loop(n * step, start + Duration::from_millis(n * every_ms)))
        };
        assert!(finds_loop(1, 600));
        assert!(!finds_loop(100_000, 5_000) && !finds_loop(0, 1));
    }
}
