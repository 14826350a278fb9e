//! Reads and writes many keys of a tree. Consecutive keys in the same leaf share one descent.
//!
//! Always true: the result is that of one `get` or `insert` per key, whatever their order.

use std::sync::Arc;

use bytes::Bytes;

use super::{FANOUT, MemtableRow, Node, Tree};

impl Node {
    /// Like `find`, but `None` if the key may belong to another leaf.
    fn find_within(&self, key: &[u8]) -> Option<Result<usize, usize>> {
        if key > self.rows.last()?.key() {
            return None;
        }
        Some(self.find(key)).filter(|position| *position != Err(0))
    }
}

impl Tree {
    pub(crate) fn get_many<'a>(
        &'a self,
        keys: &[&[u8]],
    ) -> impl Iterator<Item = Option<&'a MemtableRow>> {
        let mut last: Option<&Node> = None;
        keys.iter().map(move |key| {
            let nearby = last.and_then(|leaf| leaf.find_within(key));
            let at = nearby.unwrap_or_else(|| last.insert(self.leaf_of(key)).find(key));
            Some(&last?.rows[at.ok()?])
        })
    }

    /// Inserts rows and tombstones. `before_write` gets the position of each, and what it replaces.
    pub(crate) fn write_many(
        &mut self,
        changes: &[(Bytes, Option<Bytes>)],
        mut before_write: impl FnMut(usize, Option<&MemtableRow>),
    ) {
        let (mut next, mut scratch) = (0, Vec::with_capacity(256));
        while let Some((first, _)) = changes.get(next) {
            let mut node = Arc::make_mut(&mut self.root);
            while !node.is_leaf() {
                let at = node.child_of(first);
                node = Arc::make_mut(&mut node.children[at]);
            }
            let mut in_leaf = Some(node.find(first));
            while let Some(position) = in_leaf {
                let (key, value) = (&changes[next].0, changes[next].1.as_deref());
                before_write(next, position.ok().map(|at| &node.rows[at]));
                next += 1;
                let mut new_row = || MemtableRow::new(key, value, &mut scratch);
                match position {
                    Ok(at) => {
                        let row = &mut node.rows[at];
                        if !value.is_some_and(|value| row.try_overwrite(value)) {
                            self.bytes -= std::mem::replace(row, new_row()).cost();
                            self.bytes += row.cost();
                        }
                    }
                    Err(at) if at > 0 && node.rows.len() + 1 < FANOUT => {
                        node.put(at, new_row(), None);
                        self.bytes += node.rows[at].cost();
                        self.rows += 1;
                    }
                    // A split or a new lower bound also changes the nodes above.
                    Err(_) => {
                        self.insert(new_row());
                        break;
                    }
                }
                in_leaf = changes.get(next).and_then(|(key, _)| node.find_within(key));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::super::tests::{key, rows};
    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn many_keys_at_once_equal_one_at_a_time(
            batches in vec((vec((key(), proptest::option::of(any::<u8>())), 0..200), any::<[bool; 2]>()), 0..12),
        ) {
            let (mut tree, mut model, mut views) = (Tree::default(), Tree::default(), Vec::new());
            for (batch, [is_sorted, has_view]) in batches {
                let value = |byte: u8| Bytes::from(vec![byte; usize::from(byte % 3)]);
                let mut changes: Vec<_> = batch.into_iter().map(|(key, byte)| (Bytes::from(key), byte.map(value))).collect();
                if is_sorted {
                    changes.sort();
                }
                if has_view {
                    views.push((tree.clone(), rows(&model, b"")));
                }
                let keys: Vec<&[u8]> = changes.iter().map(|(key, _)| &key[..]).collect();
                for (key, row) in keys.iter().zip(tree.get_many(&keys)) {
                    prop_assert_eq!(row.map(MemtableRow::value), model.get(key).map(MemtableRow::value));
                }
                let mut written = 0;
                tree.write_many(&changes, |at, replaced| {
                    let old = model.insert(MemtableRow::new(keys[at], changes[at].1.as_deref(), &mut Vec::new()));
                    assert_eq!(replaced.map(MemtableRow::value), old.as_ref().map(MemtableRow::value));
                    written += 1;
                });
                prop_assert_eq!((written, tree.len(), tree.bytes()), (keys.len(), model.len(), model.bytes()));
            }
            views.push((tree, rows(&model, b"")));
            for (view, expected) in views {
                prop_assert_eq!(rows(&view, b""), expected);
            }
        }
    }
}
