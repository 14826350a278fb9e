//! The first committed entry of each recent term, kept in memory beyond the purge of the log.
//!
//! A snapshot names only its last entry. With these, its receiver can tell whether the snapshot
//! includes what the receiver has committed.

use std::collections::BTreeMap;

use minikv_base::ids::GroupId;
use minikv_proto::peer;
use minikv_storage::log::{Log, LogId};
use parking_lot::Mutex;

const MAX_TERMS: usize = 256;

#[derive(Default)]
pub(super) struct TermStarts(Mutex<BTreeMap<u64, u64>>);

impl TermStarts {
    /// Records the terms that start in the log, up to a committed entry.
    pub(super) fn record(&self, log: &Log, group: GroupId, committed: LogId) {
        // A log that a snapshot replaces may hold entries that were never committed, and the terms
        // of damaged entries are guesses.
        if log.entry_id(group, committed.index) != Some(committed)
            || !log.group_damage(group).entries.is_empty()
        {
            return;
        }
        let first = log.log_state(group).purged.map_or(0, |id| id.index);
        let ends = log.last_id_per_leader(group, first..=committed.index);
        let mut starts = self.0.lock();
        starts.extend(
            ends.windows(2)
                .map(|pair| (pair[1].term, pair[0].index + 1)),
        );
        while starts.len() > MAX_TERMS {
            starts.pop_first();
        }
    }

    pub(super) fn to_wire(&self) -> Vec<peer::LogId> {
        let starts = self.0.lock();
        starts
            .iter()
            .map(|(&term, &index)| peer::LogId { term, index })
            .collect()
    }
}
