//! The keys of the rows that the last entries changed, so that a cache can reload only those rows.
//!
//! Always true: a result lists every changed key. Nothing is stored on disk.

use std::collections::VecDeque;

use bytes::Bytes;

const MAX_KEYS: usize = 4096;

#[derive(Default)]
pub(crate) struct RecentKeys {
    /// Each key with the last index of the round that changed it. Oldest first.
    keys: VecDeque<(u64, Bytes)>,
    /// `keys` is complete for the entries after `from`, up to and including `to`.
    from: u64,
    to: u64,
}

impl RecentKeys {
    /// Records the round that moves the applied index from `before` to `after`.
    pub fn record(&mut self, before: u64, after: u64, changes: &[(Bytes, Option<Bytes>)]) {
        if before != self.to {
            // The entries in between came in a snapshot, or were applied before a restart.
            self.keys.clear();
            self.from = before;
        }
        self.to = after;
        for (key, _) in changes {
            if self.keys.len() == MAX_KEYS
                && let Some((index, _)) = self.keys.pop_front()
            {
                self.from = index;
            }
            // The key may be a slice of a whole block.
            self.keys.push_back((after, Bytes::copy_from_slice(key)));
        }
    }

    /// At least the keys that changed after `since` and up to `applied`, if they are known.
    pub fn between(&self, since: u64, applied: u64) -> Option<Vec<Bytes>> {
        let is_known =
            since == applied || (self.from <= since && since < applied && applied <= self.to);
        let newer = self
            .keys
            .iter()
            .rev()
            .take_while(|(index, _)| *index > since);
        is_known.then(|| newer.map(|(_, key)| key.clone()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_keys_are_complete_or_unknown() {
        let rows = |count| vec![(Bytes::from_static(b"key"), None); count];
        let mut recent = RecentKeys::default();
        recent.record(10, 12, &rows(2));
        recent.record(12, 13, &rows(1));
        let count = |since, applied| recent.between(since, applied).map(|keys| keys.len());
        assert_eq!([count(10, 13), count(12, 13)], [Some(3), Some(1)]);
        assert_eq!([count(9, 13), count(13, 20)], [None, None]);
        recent.record(13, 14, &rows(MAX_KEYS));
        assert!(recent.between(12, 14).is_none() && recent.between(13, 14).is_some());
        recent.record(20, 21, &rows(1));
        assert!(recent.between(14, 21).is_none());
    }
}
