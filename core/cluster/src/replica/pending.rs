//! The rows seen during a round: the engine's rows, overlaid with the changes of entries that are
//! applied but not yet written.
//!
//! Several entries are written to the engine together, and each must see the changes of those before it.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::ops::Bound;

use bytes::Bytes;
use minikv_storage::engine::{EngineError, RowIter, View};

const MIN_MERGED: usize = 32;

pub struct PendingRows<'a> {
    base: &'a dyn View,
    /// The sorted changes of the only entry so far. A second entry moves them to `changes`.
    only: Vec<(Bytes, Option<Bytes>)>,
    changes: BTreeMap<Bytes, Option<Bytes>>,
}

impl<'a> PendingRows<'a> {
    pub fn over(base: &'a dyn View) -> PendingRows<'a> {
        PendingRows {
            base,
            only: Vec::new(),
            changes: BTreeMap::new(),
        }
    }

    pub fn change(&mut self, changes: Vec<(Bytes, Option<Bytes>)>) {
        if self.changes.is_empty() {
            if self.only.is_empty() {
                self.only = changes;
                return;
            }
            self.changes = std::mem::take(&mut self.only).into_iter().collect();
        }
        // An entry's changes are sorted, so merging many is cheaper than searching for each.
        if changes.len() >= MIN_MERGED.max(self.changes.len() / 4) {
            self.changes.append(&mut changes.into_iter().collect());
        } else {
            self.changes.extend(changes);
        }
    }

    /// All changes, ascending by key.
    pub(crate) fn into_changes(self) -> Vec<(Bytes, Option<Bytes>)> {
        if self.changes.is_empty() {
            return self.only;
        }
        self.changes.into_iter().collect()
    }

    fn changed(&self, key: &[u8]) -> Option<&Option<Bytes>> {
        match self.only.binary_search_by(|(other, _)| other[..].cmp(key)) {
            Ok(at) => Some(&self.only[at].1),
            Err(_) => self.changes.get(key),
        }
    }
}

impl View for PendingRows<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        match self.changed(key) {
            Some(row) => Ok(row.clone()),
            None => self.base.get(key),
        }
    }

    fn get_many(
        &self,
        keys: &[&[u8]],
        found: &mut dyn FnMut(usize, &[u8]),
    ) -> Result<(), EngineError> {
        let changed: Vec<_> = keys.iter().map(|key| self.changed(key)).collect();
        for (at, row) in changed.iter().enumerate() {
            if let Some(Some(row)) = row {
                found(at, row);
            }
        }
        self.base.get_many(keys, &mut |at, row| {
            if changed[at].is_none() {
                found(at, row);
            }
        })
    }

    fn scan<'b>(&'b self, from: &[u8], to: &[u8]) -> RowIter<'b> {
        let base = self.base.scan(from, to);
        let end = match to.is_empty() {
            true => Bound::Unbounded,
            false => Bound::Excluded(to),
        };
        if !to.is_empty() && from >= to {
            return base;
        }
        let changes = self.changes.range::<[u8], _>((Bound::Included(from), end));
        let only = &self.only[self.only.partition_point(|(key, _)| key < from)..];
        let only = &only[..only.partition_point(|(key, _)| to.is_empty() || key < to)];
        let changes = changes.chain(only.iter().map(|(key, row)| (key, row)));
        Box::new(Merged {
            base: base.peekable(),
            changes: changes.peekable(),
        })
    }
}

struct Merged<'a, Changes: Iterator> {
    base: Peekable<RowIter<'a>>,
    changes: Peekable<Changes>,
}

impl<'a, Changes: Iterator<Item = (&'a Bytes, &'a Option<Bytes>)>> Iterator
    for Merged<'a, Changes>
{
    type Item = Result<(Bytes, Bytes), EngineError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let base_key = match self.base.peek() {
                Some(Ok((key, _))) => Some(key),
                Some(Err(_)) => return self.base.next(),
                None => None,
            };
            match (base_key, self.changes.peek()) {
                (_, None) => return self.base.next(),
                (Some(base), Some((changed, _))) if base < *changed => return self.base.next(),
                (base, Some((changed, _))) => {
                    if base == Some(*changed) {
                        self.base.next();
                    }
                    let (key, row) = self.changes.next()?;
                    if let Some(row) = row {
                        return Some(Ok((key.clone(), row.clone())));
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    struct Rows(BTreeMap<Bytes, Bytes>);

    impl View for Rows {
        fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
            Ok(self.0.get(key).cloned())
        }

        fn scan<'a>(&'a self, from: &[u8], to: &[u8]) -> RowIter<'a> {
            let (from, to) = (from.to_vec(), to.to_vec());
            let rows = self.0.iter();
            Box::new(
                rows.filter(move |(key, _)| {
                    key[..] >= from[..] && (to.is_empty() || key[..] < to[..])
                })
                .map(|(key, row)| Ok((key.clone(), row.clone()))),
            )
        }
    }

    fn row(text: &'static str) -> Bytes {
        Bytes::from_static(text.as_bytes())
    }

    /// The second of two commands in a round sees the same state as if it had been applied
    /// separately.
    #[test]
    fn entry_sees_the_changes_of_earlier_entries() {
        let base = Rows(["a", "c", "e"].map(|key| (row(key), row("old"))).into());
        let mut pending = PendingRows::over(&base);
        pending.change(vec![(row("a"), None), (row("b"), Some(row("new")))]);
        let mut found = BTreeMap::new();
        let mut keep = |at, row: &[u8]| _ = found.insert(at, Bytes::copy_from_slice(row));
        pending
            .get_many(&[b"a", b"b", b"c", b"d"], &mut keep)
            .unwrap();
        assert_eq!(found, [(1, row("new")), (2, row("old"))].into());
        let count = |from: &[u8], to: &[u8]| pending.scan(from, to).count();
        assert_eq!(
            [count(b"", b"b"), count(b"b", b""), count(b"c", b"")],
            [0, 3, 2]
        );
        pending.change(vec![(row("e"), Some(row("new"))), (row("f"), None)]);
        let seen = |from: &[u8], to: &[u8]| -> Vec<(Bytes, Bytes)> {
            pending.scan(from, to).map(Result::unwrap).collect()
        };
        assert_eq!(
            seen(b"", b""),
            [("b", "new"), ("c", "old"), ("e", "new")].map(|(key, value)| (row(key), row(value)))
        );
        assert_eq!(seen(b"c", b"e"), [(row("c"), row("old"))]);
        assert_eq!(pending.get(b"a").unwrap(), None);
        assert_eq!(pending.get(b"c").unwrap(), Some(row("old")));

        let many = (b'b'..=u8::MAX).map(|key| (vec![key].into(), Some(row("newest"))));
        pending.change(many.collect());
        assert_eq!(pending.get(b"a").unwrap(), None);
        assert_eq!(pending.get(b"b").unwrap(), Some(row("newest")));
    }
}
