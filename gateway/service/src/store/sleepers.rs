//! Followers of the change feed that wait for a change, indexed by bucket and prefix. Pure.
//!
//! Always true: finding those that want a change does not visit the others.

use std::collections::BTreeMap;

use bytes::Bytes;
use minikv_base::ids::BucketId;
use minikv_cluster::kv::ChangeFilter;

/// A filter's bucket and prefix, and a number that makes it unique.
pub(super) type SleeperKey = (Option<BucketId>, Bytes, u64);

pub(super) struct Sleepers<T> {
    pub by_key: BTreeMap<SleeperKey, T>,
    inserted: u64,
}

impl<T> Sleepers<T> {
    pub fn new() -> Sleepers<T> {
        Sleepers {
            by_key: BTreeMap::new(),
            inserted: 0,
        }
    }

    pub fn insert(&mut self, filter: &ChangeFilter, sleeper: T) -> SleeperKey {
        self.inserted += 1;
        let key = (filter.bucket, filter.prefix.clone(), self.inserted);
        self.by_key.insert(key.clone(), sleeper);
        key
    }

    /// Removes and returns those whose filter matches this key.
    pub(crate) fn take_matching(&mut self, bucket: BucketId, key: &Bytes) -> Vec<T> {
        let mut matching = Vec::new();
        for bucket in [None, Some(bucket)] {
            // Every remaining prefix of the key is also a prefix of the bound, and sorts before it.
            let mut bound = (bucket, key.clone(), u64::MAX);
            while let Some((found, _)) = self.by_key.range(..=&bound).next_back()
                && found.0 == bucket
            {
                let common = found.1.iter().zip(key).take_while(|(a, b)| a == b).count();
                bound.1.truncate(common);
                if common == found.1.len() {
                    let found = found.clone();
                    matching.extend(self.by_key.remove(&found));
                }
            }
        }
        matching
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_wakes_exactly_the_followers_of_its_bucket_and_prefixes() {
        let words = ["", "a", "aa", "ab", "ab", "aba", "abb", "abc", "b", "ba"];
        for key in words.into_iter().chain(["abd", "ac", "c"]) {
            let (mut sleepers, mut expected) = (Sleepers::new(), Vec::new());
            for bucket in [None, Some(1), Some(2), Some(3)] {
                for prefix in words {
                    let filter = ChangeFilter {
                        bucket: bucket.map(BucketId),
                        prefix: prefix.into(),
                    };
                    sleepers.insert(&filter, (bucket, prefix));
                    if bucket.is_none_or(|id| id == 2) && key.starts_with(prefix) {
                        expected.push((bucket, prefix));
                    }
                }
            }
            let mut woken = sleepers.take_matching(BucketId(2), &key.into());
            woken.sort_unstable();
            assert_eq!(woken, expected, "{key}");
        }
    }
}
