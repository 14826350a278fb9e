//! A sorted map in memory with cheap clones: a copy-on-write B+ tree.
//!
//! The memtable has many readers and one writer. A view is a clone of the root. The writer copies a
//! node only while a view shares it, and otherwise writes in place.
//!
//! A search touches few cache lines. Every node knows the first eight offsets at which neighboring
//! keys begin to differ, and stores each key's bytes at those offsets (`heads`). A binary search
//! therefore compares integers, and follows a pointer only to confirm its result.
//!
//! ```text
//!   keys    1/photos/a7   1/photos/b2   1/photos/b5   2/photos/a7      offsets 0, 9, 10
//!   heads   1a7           1b2           1b5           2a7
//! ```
//! Always true:
//! * keys are strictly ascending within a leaf and across all leaves;
//! * `heads` only make a search fast. Its result always comes from comparing whole keys;
//! * an inner node's key `i` is at most every key under child `i`, and greater than every key under
//!   child `i - 1`.

mod many;

use std::sync::Arc;

use super::row::{MemtableRow, shared_prefix};

/// The maximum number of rows in a leaf and of children of an inner node.
const FANOUT: usize = 64;
/// Memory cost of a leaf. Its arrays are allocated at full length, so that memory accounting is
/// exact.
const LEAF_COST: usize = FANOUT * (8 + 16) + 128;
const INNER_COST: usize = FANOUT * (8 + 16 + 8) + 128;
const NO_OFFSET: u16 = u16::MAX;

struct Node {
    /// Ascending. Unused ones are `NO_OFFSET`.
    offsets: [u16; 8],
    heads: Vec<u64>,
    /// Rows of a leaf; lower bounds of an inner node's children.
    rows: Vec<MemtableRow>,
    /// Empty in a leaf.
    children: Vec<Arc<Node>>,
}

impl Clone for Node {
    fn clone(&self) -> Self {
        let mut copy = Node::empty(!self.children.is_empty());
        copy.offsets = self.offsets;
        copy.heads.extend_from_slice(&self.heads);
        copy.rows.extend_from_slice(&self.rows);
        copy.children.extend_from_slice(&self.children);
        copy
    }
}

/// The bytes of `key` at these offsets, as an integer. Short keys are padded with zeros.
fn head(key: &[u8], offsets: [u16; 8]) -> u64 {
    let byte = |offset: u16| key.get(usize::from(offset)).copied().unwrap_or(0);
    offsets
        .into_iter()
        .fold(0, |head, offset| head << 8 | u64::from(byte(offset)))
}

impl Node {
    fn empty(inner: bool) -> Node {
        Node {
            offsets: [NO_OFFSET; 8],
            heads: Vec::with_capacity(FANOUT),
            rows: Vec::with_capacity(FANOUT),
            children: if inner {
                Vec::with_capacity(FANOUT)
            } else {
                Vec::new()
            },
        }
    }

    fn is_leaf(&self) -> bool {
        self.children.is_empty()
    }

    /// Returns `Ok` with the position of `key`, or `Err` with the position at which it would be
    /// inserted.
    fn find(&self, key: &[u8]) -> Result<usize, usize> {
        let wanted = head(key, self.offsets);
        let from = self.heads.partition_point(|head| *head < wanted);
        let ties = self.heads[from..]
            .iter()
            .take_while(|head| **head == wanted);
        let (to, count) = (from + ties.count(), self.rows.len());
        let search = |from: usize, to: usize| {
            let found = self.rows[from..to].binary_search_by(|row| row.key().cmp(key));
            found.map(|at| from + at).map_err(|at| from + at)
        };
        // The heads mislead if `key` differs from its neighbors at another offset. It is then often
        // outside the node.
        match search(from, to) {
            Err(at) if at == from && at > 0 && key <= self.rows[at - 1].key() => {
                if key < self.rows[0].key() {
                    Err(0)
                } else {
                    search(0, from)
                }
            }
            Err(at) if at == to && at < count && key >= self.rows[at].key() => {
                if key > self.rows[count - 1].key() {
                    Err(count)
                } else {
                    search(to, count)
                }
            }
            found => found,
        }
    }

    /// The child that contains or would contain `key`.
    fn child_of(&self, key: &[u8]) -> usize {
        match self.find(key) {
            Ok(at) => at,
            Err(at) => at.saturating_sub(1),
        }
    }

    fn first_after(&self, key: &[u8]) -> Option<&MemtableRow> {
        if self.is_leaf() {
            return self
                .rows
                .get(self.find(key).map_or_else(|at| at, |at| at + 1));
        }
        self.children[self.child_of(key)..]
            .iter()
            .find_map(|child| child.first_after(key))
    }

    /// Records where row `at` begins to differ from the row before it. Returns whether `offsets` changed.
    fn add_offset(&mut self, at: usize) -> bool {
        let Some([before, row]) = self.rows.get(at.wrapping_sub(1)..at + 1) else {
            return false;
        };
        let offset = u16::try_from(shared_prefix(before.key(), row.key())).unwrap_or(NO_OFFSET);
        let slot = self.offsets.iter().position(|known| *known >= offset);
        let Some(slot) = slot.filter(|slot| self.offsets[*slot] != offset) else {
            return false;
        };
        self.offsets[slot..].rotate_right(1);
        self.offsets[slot] = offset;
        true
    }

    fn rebuild_heads(&mut self) {
        self.offsets = [NO_OFFSET; 8];
        for at in 1..self.rows.len() {
            self.add_offset(at);
        }
        let offsets = self.offsets;
        self.heads.clear();
        self.heads
            .extend(self.rows.iter().map(|row| head(row.key(), offsets)));
    }

    fn put(&mut self, at: usize, row: MemtableRow, child: Option<Arc<Node>>) {
        self.rows.insert(at, row);
        if let Some(child) = child {
            self.children.insert(at, child);
        }
        if self.add_offset(at) || self.add_offset(at + 1) {
            self.rebuild_heads();
        } else {
            self.heads
                .insert(at, head(self.rows[at].key(), self.offsets));
        }
    }

    fn take(&mut self, at: usize) -> MemtableRow {
        self.heads.remove(at);
        if !self.is_leaf() {
            self.children.remove(at);
        }
        self.rows.remove(at)
    }

    /// Moves the upper part into a new node. With ascending inserts, the lower node stays full.
    fn split(&mut self, last_put: usize) -> Arc<Node> {
        let at = if last_put + 1 == self.rows.len() {
            last_put
        } else {
            self.rows.len() / 2
        };
        let mut right = Node::empty(!self.is_leaf());
        right.rows.extend(self.rows.drain(at..));
        if !self.is_leaf() {
            right.children.extend(self.children.drain(at..));
        }
        self.rebuild_heads();
        right.rebuild_heads();
        Arc::new(right)
    }
}

/// A copy-on-write B+ tree. A clone is a snapshot that later writes to the original do not affect.
#[derive(Clone)]
pub struct Tree {
    root: Arc<Node>,
    rows: usize,
    bytes: usize,
}

impl Default for Tree {
    fn default() -> Self {
        Tree {
            root: Arc::new(Node::empty(false)),
            rows: 0,
            bytes: LEAF_COST,
        }
    }
}

struct Inserted {
    replaced: Option<MemtableRow>,
    split: Option<Arc<Node>>,
    grown: usize,
}

impl Tree {
    /// Number of rows and tombstones.
    pub fn len(&self) -> usize {
        self.rows
    }

    pub fn is_empty(&self) -> bool {
        self.rows == 0
    }

    /// Memory of rows and nodes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn get(&self, key: &[u8]) -> Option<&MemtableRow> {
        let leaf = self.leaf_of(key);
        leaf.find(key).ok().map(|at| &leaf.rows[at])
    }

    fn leaf_of(&self, key: &[u8]) -> &Node {
        let mut node = &self.root;
        while !node.is_leaf() {
            node = &node.children[node.child_of(key)];
        }
        node
    }

    /// The first row whose key is greater than `key`.
    pub(super) fn first_after(&self, key: &[u8]) -> Option<&MemtableRow> {
        self.root.first_after(key)
    }

    /// Inserts a row. Returns the row or tombstone that it replaces, if any.
    pub fn insert(&mut self, row: MemtableRow) -> Option<MemtableRow> {
        let cost = row.cost();
        let inserted = Self::insert_below(&mut self.root, row);
        if let Some(right) = inserted.split {
            let mut root = Node::empty(true);
            let left = std::mem::replace(&mut self.root, Arc::new(Node::empty(false)));
            root.rows
                .extend([left.rows[0].clone(), right.rows[0].clone()]);
            root.children.extend([left, right]);
            root.rebuild_heads();
            self.root = Arc::new(root);
            self.bytes += INNER_COST;
        }
        self.bytes += cost + inserted.grown;
        match &inserted.replaced {
            Some(old) => self.bytes -= old.cost(),
            None => self.rows += 1,
        }
        inserted.replaced
    }

    fn insert_below(node: &mut Arc<Node>, row: MemtableRow) -> Inserted {
        let node = Arc::make_mut(node);
        let mut result = Inserted {
            replaced: None,
            split: None,
            grown: 0,
        };
        let put = if node.is_leaf() {
            match node.find(row.key()) {
                Ok(at) => {
                    result.replaced = Some(std::mem::replace(&mut node.rows[at], row));
                    return result;
                }
                Err(at) => {
                    node.put(at, row, None);
                    at
                }
            }
        } else {
            let at = node.child_of(row.key());
            if at == 0 && row.key() < node.rows[0].key() {
                // Also decrease the first child's lower bound, or a later split of that child would
                // put keys out of order.
                node.rows[0] = row.clone();
                node.rebuild_heads();
            }
            let below = Self::insert_below(&mut node.children[at], row);
            result.replaced = below.replaced;
            result.grown = below.grown;
            let Some(right) = below.split else {
                return result;
            };
            node.put(at + 1, right.rows[0].clone(), Some(right));
            at + 1
        };
        if node.rows.len() == FANOUT {
            result.grown += if node.is_leaf() {
                LEAF_COST
            } else {
                INNER_COST
            };
            result.split = Some(node.split(put));
        }
        result
    }

    /// Removes a row without leaving a tombstone.
    pub fn remove(&mut self, key: &[u8]) -> Option<MemtableRow> {
        self.get(key)?;
        let (row, freed) = Self::remove_below(&mut self.root, key)?;
        self.bytes -= row.cost() + freed;
        self.rows -= 1;
        while self.root.children.len() == 1 {
            let only = self.root.children[0].clone();
            self.root = only;
            self.bytes -= INNER_COST;
        }
        if !self.root.is_leaf() || !self.root.rows.is_empty() {
            return Some(row);
        }
        *self = Tree::default();
        Some(row)
    }

    fn remove_below(node: &mut Arc<Node>, key: &[u8]) -> Option<(MemtableRow, usize)> {
        let node = Arc::make_mut(node);
        if node.is_leaf() {
            return node.find(key).ok().map(|at| (node.take(at), 0));
        }
        let at = node.child_of(key);
        // Determine the cost before the removal, because an inner node without children would look
        // like a leaf.
        let cost = if node.children[at].is_leaf() {
            LEAF_COST
        } else {
            INNER_COST
        };
        let (row, mut freed) = Self::remove_below(&mut node.children[at], key)?;
        if node.children[at].rows.is_empty() {
            freed += cost;
            node.take(at);
        }
        Some((row, freed))
    }

    /// A cursor at the first key not less than `from`.
    pub fn seek(&self, from: &[u8]) -> TreeCursor {
        seek(self.root.clone(), from)
    }
}

fn seek(root: Arc<Node>, from: &[u8]) -> TreeCursor {
    let mut path = Vec::with_capacity(4);
    let mut node = root;
    while !node.is_leaf() {
        let at = node.child_of(from);
        let child = node.children[at].clone();
        path.push((node, at));
        node = child;
    }
    let at = node.find(from).unwrap_or_else(|at| at);
    let mut cursor = TreeCursor {
        path,
        leaf: node,
        at,
    };
    cursor.settle();
    cursor
}

/// Reads a tree as it was when the cursor was created.
pub struct TreeCursor {
    path: Vec<(Arc<Node>, usize)>,
    leaf: Arc<Node>,
    at: usize,
}

impl TreeCursor {
    /// The current row, or `None` at the end.
    pub fn row(&self) -> Option<&MemtableRow> {
        self.leaf.rows.get(self.at)
    }

    pub fn advance(&mut self) {
        self.at += 1;
        self.settle();
    }

    /// Moves to the first key not less than `key`. The current key must be less than `key`.
    pub fn skip_to(&mut self, key: &[u8]) {
        if self.leaf.rows.last().is_some_and(|last| key <= last.key()) {
            self.at = self.leaf.find(key).unwrap_or_else(|at| at);
            return;
        }
        // While the cursor is on a row, its path begins at the root. An empty path means that the
        // tree is a single leaf, so no rows remain.
        match self.path.first() {
            Some((root, _)) => *self = seek(root.clone(), key),
            None => self.at = self.leaf.rows.len(),
        }
    }

    /// Moves to the next leaf when this one is exhausted.
    fn settle(&mut self) {
        while self.at >= self.leaf.rows.len() {
            let Some((node, at)) = self.path.last_mut() else {
                return;
            };
            *at += 1;
            let Some(child) = node.children.get(*at) else {
                self.path.pop();
                continue;
            };
            let mut node = child.clone();
            while !node.is_leaf() {
                let child = node.children[0].clone();
                self.path.push((node, 0));
                node = child;
            }
            self.leaf = node;
            self.at = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    type Model = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

    pub(super) fn rows(tree: &Tree, from: &[u8]) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
        let mut cursor = tree.seek(from);
        let mut found = Vec::new();
        while let Some(row) = cursor.row() {
            found.push((row.key().to_vec(), row.value().map(<[u8]>::to_vec)));
            cursor.advance();
        }
        found
    }

    fn put(tree: &mut Tree, key: &[u8], value: Option<&[u8]>) {
        tree.insert(MemtableRow::new(key, value, &mut Vec::new()));
    }

    /// Keys that `heads` could confuse: they share long prefixes, are prefixes of each other, and end in zeros.
    pub(super) fn key() -> impl Strategy<Value = Vec<u8>> {
        prop_oneof![
            proptest::collection::vec(0u8..3, 0..12),
            (0u32..4000).prop_map(|n| [
                b"a rather long common prefix/".as_slice(),
                &n.to_be_bytes()
            ]
            .concat()),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn tree_is_a_sorted_map_and_clones_do_not_change(
            steps in proptest::collection::vec((key(), proptest::option::of(any::<u8>()), 0u8..10), 0..1500),
            from in key(),
        ) {
            let (mut tree, mut model) = (Tree::default(), BTreeMap::new());
            let mut views: Vec<(Tree, Model)> = Vec::new();
            for (key, value, kind) in steps {
                if kind == 0 && views.len() < 8 {
                    views.push((tree.clone(), model.clone()));
                }
                if kind < 3 {
                    prop_assert_eq!(tree.remove(&key).is_some(), model.remove(&key).is_some());
                } else {
                    let value = value.map(|byte| vec![byte; byte as usize]);
                    put(&mut tree, &key, value.as_deref());
                    model.insert(key, value);
                }
            }
            views.push((tree, model));
            for (tree, model) in &views {
                prop_assert_eq!(tree.len(), model.len());
                let expected: Vec<_> = model.clone().into_iter().collect();
                prop_assert_eq!(rows(tree, b""), expected);
                let later: Vec<_> = model.range(from.clone()..).map(|(k, v)| (k.clone(), v.clone())).collect();
                prop_assert_eq!(rows(tree, &from), later);
                for (key, next) in model.keys().zip(model.keys().skip(1)) {
                    prop_assert_eq!(tree.first_after(key).unwrap().key(), &next[..]);
                }
                for (key, value) in model {
                    prop_assert_eq!(tree.get(key).unwrap().value(), value.as_deref());
                }
            }
        }
    }

    /// Row keys have a shard, then bytes that rarely differ, and then the object's key.
    #[test]
    fn heads_tell_apart_keys_with_a_long_common_middle() {
        let mut tree = Tree::default();
        for number in (0..60u8).map(|number| number.wrapping_mul(37)) {
            let key = [&[number % 2][..], b"/bucket/folder/", &[number]].concat();
            put(&mut tree, &key, None);
        }
        assert!(tree.root.heads.is_sorted_by(|one, next| one < next));
    }

    /// The memory budget would leak if a removed row left anything in the sum.
    #[test]
    fn memory_count_returns_to_its_initial_value_when_emptied() {
        let mut tree = Tree::default();
        let keys: Vec<Vec<u8>> = (0..20_000u32)
            .map(|n| n.wrapping_mul(2_654_435_761).to_be_bytes().to_vec())
            .collect();
        for key in &keys {
            put(&mut tree, key, Some(&[7; 100]));
        }
        assert!(tree.bytes() > 20_000 * 120);
        for key in &keys {
            assert!(tree.remove(key).is_some());
        }
        assert_eq!((tree.len(), tree.bytes()), (0, LEAF_COST));
    }
}
