//! A compact set of payload IDs. Rows reference millions of them, with indexes that are close
//! together.

use std::collections::BTreeMap;

use minikv_base::ids::{GroupId, PayloadId};

/// The number of indexes in one block, at one bit each.
const BLOCK: u64 = 256;

/// Blocks by group, term and index.
#[derive(Default)]
pub(super) struct PayloadSet(BTreeMap<(GroupId, u64, u64), [u64; 4]>);

fn position(id: &PayloadId) -> ((GroupId, u64, u64), usize, u64) {
    let in_block = id.index % BLOCK;
    let bit = 1 << (in_block % 64);
    let word = (in_block / 64) as usize;
    ((id.group, id.term, id.index / BLOCK), word, bit)
}

impl PayloadSet {
    pub(super) fn insert(&mut self, id: PayloadId) {
        let (block, word, bit) = position(&id);
        self.0.entry(block).or_default()[word] |= bit;
    }

    pub(super) fn contains(&self, id: &PayloadId) -> bool {
        let (block, word, bit) = position(id);
        self.0.get(&block).is_some_and(|bits| bits[word] & bit != 0)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = PayloadId> + '_ {
        self.0.iter().flat_map(|(&(group, term, block), bits)| {
            let indexes = (0..BLOCK).filter(|at| bits[(at / 64) as usize] >> (at % 64) & 1 == 1);
            indexes.map(move |at| PayloadId {
                group,
                index: block * BLOCK + at,
                term,
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Two entries may have had the same index, in different terms.
    #[test]
    fn set_contains_exactly_the_inserted_ids() {
        let id = |index, term| PayloadId {
            group: GroupId(1),
            index,
            term,
        };
        let ids = [
            id(0, 1),
            id(63, 1),
            id(64, 1),
            id(255, 1),
            id(256, 1),
            id(64, 2),
            id(u64::MAX, 3),
        ];
        let mut set = PayloadSet::default();
        ids.into_iter().for_each(|id| set.insert(id));
        set.insert(ids[0]);
        assert!(ids.iter().all(|id| set.contains(id)));
        assert!(!set.contains(&id(63, 2)) && !set.contains(&id(65, 1)));
        assert_eq!(set.iter().collect::<BTreeSet<_>>(), BTreeSet::from(ids));
        assert_eq!(set.iter().count(), ids.len());
    }
}
