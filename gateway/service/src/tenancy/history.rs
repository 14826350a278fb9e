//! The usage history: storage used by tenants and buckets over time, and the number of requests
//! this server has handled.
//!
//! ```text
//!   the last day        a sample every 10 minutes
//!   the last 5 weeks    one for every 4 hours
//! ```
//! Always true:
//! * a sample holds only the differences from the previous one, and an idle server adds no samples;
//! * a dropped sample is merged into the next one, so the oldest remaining sample is complete;
//! * the size is bounded however many buckets change. With more changes, the history covers less
//!   time.
//!
//! Elsewhere: the clock, and the file that persists the history across restarts (`usage_history` in
//! the server crate).

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use crate::store::{BucketId, TenantId};

/// Seconds between two samples.
pub const STEP: u64 = 600;
const DAY: u64 = 86_400;
/// After a day, one sample is kept per interval of this length.
const LONG_STEP: u64 = 4 * 3_600;
const LONGEST: u64 = 35 * DAY;
/// Maximum bucket and tenant entries across all samples: about 10 MB.
const MOST: usize = 200_000;

/// Bytes and objects, as quotas count them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct StoredUsage(pub u64, pub u64);

/// Times are in seconds since 1970.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Sample {
    pub at: u64,
    /// Requests that this server handled from `since` to `at`.
    pub requests: u64,
    pub since: u64,
    /// Keyed by ID. IDs are never reused.
    pub tenants: BTreeMap<u64, StoredUsage>,
    pub buckets: BTreeMap<u64, StoredUsage>,
}

impl Sample {
    fn len(&self) -> usize {
        self.tenants.len() + self.buckets.len()
    }

    fn take_requests(&mut self, before: &Sample) {
        if before.requests > 0 {
            self.since = self.since.min(before.since);
        }
        self.requests += before.requests;
    }

    /// Merges the previous sample into this one.
    fn absorb(&mut self, before: Sample) {
        self.take_requests(&before);
        for (id, stored) in before.tenants {
            self.tenants.entry(id).or_insert(stored);
        }
        for (id, stored) in before.buckets {
            self.buckets.entry(id).or_insert(stored);
        }
    }
}

/// The subject of a history.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum HistoryScope {
    Tenants(Vec<TenantId>),
    Bucket(BucketId),
}

/// The usage at one point in time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Point {
    pub at: u64,
    pub stored: StoredUsage,
    /// From `since` to `at`.
    pub requests: u64,
    pub since: u64,
}

/// See the module documentation.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct History {
    /// Sorted by time.
    samples: VecDeque<Sample>,
}

impl History {
    /// Records `now`, which must hold the complete current usage. Returns whether a sample was
    /// added. Older samples are merged according to their age at `expiry_time`, in seconds.
    pub fn add(&mut self, now: Sample, expiry_time: u64) -> bool {
        self.add_within(MOST, now, expiry_time)
    }

    fn add_within(&mut self, most: usize, mut now: Sample, expiry_time: u64) -> bool {
        // The clock was ahead, or the server has restarted within a second.
        while let Some(last) = self.samples.pop_back_if(|last| last.at >= now.at) {
            if last.at == now.at {
                now.take_requests(&last);
            }
        }
        self.forget_deleted(&now);
        let mut known = Sample::default();
        for sample in &self.samples {
            known.tenants.extend(&sample.tenants);
            known.buckets.extend(&sample.buckets);
        }
        now.tenants
            .retain(|id, stored| known.tenants.get(id) != Some(stored));
        now.buckets
            .retain(|id, stored| known.buckets.get(id) != Some(stored));
        if now.len() == 0 && now.requests == 0 {
            return false;
        }
        let at = now.at.min(expiry_time);
        self.samples.push_back(now);
        self.thin(at, most);
        true
    }

    fn forget_deleted(&mut self, now: &Sample) {
        for sample in &mut self.samples {
            sample.tenants.retain(|id, _| now.tenants.contains_key(id));
            sample.buckets.retain(|id, _| now.buckets.contains_key(id));
        }
    }

    fn thin(&mut self, now: u64, most: usize) {
        let mut kept: VecDeque<Sample> = VecDeque::with_capacity(self.samples.len());
        for mut sample in std::mem::take(&mut self.samples) {
            let replaces = |before: &mut Sample| {
                let is_old = before.at + LONGEST < now;
                let is_close = before.at / LONG_STEP == sample.at / LONG_STEP;
                is_old || (is_close && sample.at + DAY < now)
            };
            if let Some(before) = kept.pop_back_if(replaces) {
                sample.absorb(before);
            }
            kept.push_back(sample);
        }
        let mut len: usize = kept.iter().map(Sample::len).sum();
        while len > most
            && kept.len() > 1
            && let Some(oldest) = kept.pop_front()
        {
            len -= oldest.len() + kept[0].len();
            kept[0].absorb(oldest);
            len += kept[0].len();
        }
        self.samples = kept;
    }

    /// One point per sample. A bucket's usage is zero before its creation.
    pub fn points(&self, whose: &HistoryScope) -> Vec<Point> {
        let mut tenants: BTreeMap<u64, StoredUsage> = BTreeMap::new();
        let mut bucket = StoredUsage::default();
        let samples = self.samples.iter();
        let points = samples.map(|sample| {
            let stored = match whose {
                HistoryScope::Bucket(id) => {
                    bucket = sample.buckets.get(&id.0).copied().unwrap_or(bucket);
                    bucket
                }
                HistoryScope::Tenants(ids) => {
                    let changed = |id: &TenantId| sample.tenants.get_key_value(&id.0);
                    tenants.extend(ids.iter().filter_map(changed));
                    let add = |sum: StoredUsage, one: &StoredUsage| {
                        StoredUsage(sum.0 + one.0, sum.1 + one.1)
                    };
                    tenants.values().fold(StoredUsage::default(), add)
                }
            };
            Point {
                at: sample.at,
                stored,
                requests: sample.requests,
                since: sample.since,
            }
        });
        points.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_798_120_800;

    fn sample(at: u64, requests: u64, buckets: &[(u64, u64)]) -> Sample {
        let sum = buckets.iter().map(|(_, bytes)| bytes).sum();
        let buckets = buckets
            .iter()
            .map(|(id, bytes)| (*id, StoredUsage(*bytes, 1)));
        let buckets: BTreeMap<u64, StoredUsage> = buckets.collect();
        Sample {
            at,
            requests,
            since: at - STEP,
            tenants: BTreeMap::from([(1, StoredUsage(sum, buckets.len() as u64))]),
            buckets,
        }
    }

    fn bytes(history: &History, whose: &HistoryScope) -> Vec<(u64, u64)> {
        let points = history.points(whose).into_iter();
        points.map(|point| (point.at, point.stored.0)).collect()
    }

    #[test]
    fn idle_bucket_takes_no_space_but_is_still_reported() {
        let mut history = History::default();
        assert!(history.add(sample(600, 1, &[(7, 100), (8, 5)]), u64::MAX));
        assert!(!history.add(sample(1_200, 0, &[(7, 100), (8, 5)]), u64::MAX));
        assert!(history.add(sample(1_800, 2, &[(7, 300), (8, 5)]), u64::MAX));
        assert_eq!(history.samples[1].buckets.len(), 1);
        let idle = bytes(&history, &HistoryScope::Bucket(BucketId(8)));
        assert_eq!(idle, [(600, 5), (1_800, 5)]);
        let all = HistoryScope::Tenants(vec![TenantId(1)]);
        assert_eq!(bytes(&history, &all), [(600, 105), (1_800, 305)]);
        let others = HistoryScope::Tenants(vec![TenantId(2)]);
        assert_eq!(bytes(&history, &others), [(600, 0), (1_800, 0)]);
    }

    /// A deleted bucket's history is dropped, and its tenant's history continues.
    #[test]
    fn deleted_bucket_is_dropped_from_the_history() {
        let mut history = History::default();
        history.add(sample(600, 0, &[(7, 100), (8, 5)]), u64::MAX);
        history.add(sample(1_200, 0, &[(8, 5)]), u64::MAX);
        assert_eq!(history.samples[0].buckets.len(), 1);
        let all = HistoryScope::Tenants(vec![TenantId(1)]);
        assert_eq!(bytes(&history, &all), [(600, 105), (1_200, 5)]);
    }

    #[test]
    fn older_samples_are_thinned_out_and_lose_no_request_and_no_bucket() {
        let mut history = History::default();
        let began = NOW - 40 * DAY;
        let steps = 40 * DAY / STEP;
        for step in 0..=steps {
            // The second bucket never changes.
            history.add(
                sample(began + step * STEP, 1, &[(7, step), (8, 5)]),
                u64::MAX,
            );
        }
        let points = history.points(&HistoryScope::Bucket(BucketId(7)));
        let (day, weeks) = (DAY / STEP, (LONGEST - DAY) / LONG_STEP);
        let expected = day + weeks..=day + weeks + 4;
        assert!(
            expected.contains(&(points.len() as u64)),
            "{}",
            points.len()
        );
        assert!(points[0].at + LONGEST + LONG_STEP > NOW);
        // Each point has the usage at its time.
        for point in &points {
            assert_eq!(point.stored.0, (point.at - began) / STEP);
        }
        // No gaps: each point starts counting where the previous one ends.
        assert!(points.windows(2).all(|two| two[0].at == two[1].since));
        let requests: u64 = points.iter().map(|point| point.requests).sum();
        assert_eq!(requests, steps + 1);
        let idle = bytes(&history, &HistoryScope::Bucket(BucketId(8)));
        assert!(idle.iter().all(|(_, bytes)| *bytes == 5));
    }

    #[test]
    fn size_is_bounded_however_many_buckets_change() {
        let mut history = History::default();
        for step in 1..=50 {
            let buckets: Vec<(u64, u64)> = (0..100).map(|id| (id, step)).collect();
            history.add_within(2_000, sample(step * STEP, 1, &buckets), u64::MAX);
        }
        let len: usize = history.samples.iter().map(Sample::len).sum();
        assert!((1_000..=2_000).contains(&len), "{len}");
        let last = history.points(&HistoryScope::Bucket(BucketId(99))).pop();
        assert_eq!(last.map(|point| point.stored), Some(StoredUsage(50, 1)));
    }

    #[test]
    fn clock_that_was_ahead_does_not_corrupt_the_history() {
        let mut history = History::default();
        history.add(sample(600, 0, &[(7, 1)]), u64::MAX);
        history.add(sample(7_200, 0, &[(7, 2)]), u64::MAX);
        history.add(sample(1_200, 0, &[(7, 3)]), u64::MAX);
        let found = bytes(&history, &HistoryScope::Bucket(BucketId(7)));
        assert_eq!(found, [(600, 1), (1_200, 3)]);
    }

    #[test]
    fn restart_within_a_second_loses_no_request() {
        let mut history = History::default();
        history.add(sample(600, 3, &[(7, 1)]), u64::MAX);
        history.add(sample(600, 0, &[(7, 2)]), u64::MAX);
        assert_eq!(history.samples, [sample(600, 3, &[(7, 2)])]);
    }

    /// Files from earlier builds remain readable (`docs/internals/formats/data-dir.md`).
    #[test]
    fn file_format_is_stable() {
        const GOLDEN: &str = r#"{"samples":[{"at":1798120800,"requests":12,"since":1798120200,"tenants":{"1":[1048576,3]},"buckets":{"7":[1048576,3]}}]}"#;
        let history: History = serde_json::from_str(GOLDEN).unwrap_or_default();
        let whose = HistoryScope::Bucket(BucketId(7));
        assert_eq!(bytes(&history, &whose), [(1_798_120_800, 1 << 20)]);
        assert_eq!(
            serde_json::to_string(&history).ok().as_deref(),
            Some(GOLDEN)
        );
    }

    #[test]
    fn sample_from_a_clock_that_is_years_ahead_displaces_no_other() {
        let mut history = History::default();
        for (at, bytes) in [(600, 1), (1_200, 2), (400_000_000, 3), (1_800, 4)] {
            history.add(sample(at, 0, &[(7, bytes)]), 1_800);
        }
        let times = Vec::from_iter(history.samples.iter().map(|sample| sample.at));
        assert_eq!(times, [600, 1_200, 1_800]);
    }
}
