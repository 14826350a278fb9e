//! Which nodes, disks and drives work but are slow (pure).
//!
//! Always true: hardware that is merely modest is not slow. A disk must be much slower than its
//! peers, or too slow for any of them.

use std::collections::BTreeMap;

use minikv_proto::control::DriveLatency;

use super::StoreFacts;

/// How many times as long as on the other disks an fsync must take.
const FACTOR: u64 = 4;
const SLOW_DISK_US: u64 = 100_000;
/// The most to which the cluster's timeouts adapt.
const VERY_SLOW_DISK_US: u64 = 500_000;
/// A drive's fsync also writes megabytes of data.
const SLOW_DRIVE_US: u64 = 250_000;

pub(super) struct SlowParts<'a> {
    /// By node: the entries that it lacks, and in how many groups.
    pub lagging: BTreeMap<u64, (u64, usize)>,
    /// Nodes, with the fsync latency of their data directories in microseconds.
    pub disks: Vec<(u64, u64)>,
    pub drives: Vec<(u64, &'a DriveLatency)>,
}

impl SlowParts<'_> {
    pub(super) fn new(facts: &StoreFacts) -> SlowParts<'_> {
        let mut lagging: BTreeMap<u64, (u64, usize)> = BTreeMap::new();
        for ((id, node), entries) in &facts.lag {
            let mut groups = facts.cluster.groups.iter();
            // A replica that does not serve is reported with its reason.
            if !groups.any(|group| group.id == *id && group.trouble.contains_key(node)) {
                let (total, groups) = lagging.entry(*node).or_default();
                (*total, *groups) = (*total + entries, *groups + 1);
            }
        }
        let conditions = facts.conditions.iter();
        let disks = conditions.clone().map(|(node, it)| (*node, it.fsync_us));
        let mut disks: Vec<_> = disks.filter(|(_, us)| *us > 0).collect();
        let limit = threshold(disks.iter().map(|(_, us)| *us), SLOW_DISK_US);
        disks.retain(|(_, us)| *us >= limit.min(VERY_SLOW_DISK_US));
        let drives = conditions.flat_map(|(node, it)| it.drives.iter().map(|drive| (*node, drive)));
        let mut drives: Vec<_> = drives.collect();
        let limit = threshold(drives.iter().map(|(_, it)| it.fsync_us), SLOW_DRIVE_US);
        drives.retain(|(_, drive)| drive.fsync_us >= limit);
        SlowParts {
            lagging,
            disks,
            drives,
        }
    }
}

/// The latency from which a disk stands out from these. Of two middle values, the lower one counts.
fn threshold(latencies: impl Iterator<Item = u64>, floor: u64) -> u64 {
    let mut sorted: Vec<u64> = latencies.collect();
    sorted.sort_unstable();
    let median = sorted.get(sorted.len().saturating_sub(1) / 2);
    median.map_or(floor, |median| median.saturating_mul(FACTOR).max(floor))
}
