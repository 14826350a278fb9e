//! The items of one space that the destination already has. Pure.
//!
//! A rewind or a copy creates a version that shares the data of another. Both refer to the same
//! names, with different stamps. Within one backup, a name alone identifies its data. Between
//! backups it does not, because a store that was rolled back reuses names.
//!
//! Always true: an item of an earlier backup is used only once a row of this backup has referred to
//! it with the same stamp. From then on, it serves every row that has its name.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;

use bytes::Bytes;
use minikv_node::backup::{BackupItemRef, PayloadPiece};
use minikv_proto::backup::{Pack, Packed, Page};

use super::destination::Files;

/// Stamps remembered per name, so that thousands of copies of one object need no more memory than a
/// few. Any of them that is still in use confirms the item.
const MAX_STAMPS: usize = 16;

/// The position of an item in a pack.
#[derive(Clone)]
pub struct ItemLocation {
    pub pack: Rc<Pack>,
    pub offset: u32,
    pub len: u32,
    pub crc64: u64,
}

#[derive(Default)]
pub struct StoredItems {
    earlier: BTreeMap<BackupItemRef, ItemLocation>,
    /// Those that belong to this backup, by name, and whether a page has counted them.
    confirmed: BTreeMap<Bytes, (ItemLocation, bool)>,
}

fn all_stamps(name: &Bytes) -> RangeInclusive<BackupItemRef> {
    let with = |stamp| BackupItemRef {
        name: name.clone(),
        stamp,
    };
    with(0)..=with(u64::MAX)
}

fn locations(page: Page) -> impl Iterator<Item = (BackupItemRef, ItemLocation)> {
    let packs: Vec<Rc<Pack>> = page.packs.into_iter().map(Rc::new).collect();
    page.items.into_iter().filter_map(move |item: Packed| {
        let location = ItemLocation {
            pack: packs.get(item.pack as usize)?.clone(),
            offset: item.offset,
            len: item.len,
            crc64: item.crc64,
        };
        // The name is a slice of the whole page.
        let (name, stamp) = (Bytes::copy_from_slice(&item.name), item.stamp);
        Some((BackupItemRef { name, stamp }, location))
    })
}

impl StoredItems {
    /// Adds the items of an earlier backup's page.
    pub fn learn(&mut self, page: Page) {
        for (item, location) in locations(page) {
            let last = self
                .earlier
                .range(all_stamps(&item.name))
                .nth(MAX_STAMPS - 1);
            if let Some(last) = last.map(|(last, _)| last.clone()) {
                self.earlier.remove(&last);
            }
            self.earlier.insert(item, location);
        }
    }

    /// Forgets the packs that are not among `files`, or that are less than half used.
    pub fn forget_unusable(&mut self, files: &Files) {
        let (mut used, mut previous) = (BTreeMap::<String, u64>::new(), None);
        for at in self.earlier.values() {
            // The stamps of one name are adjacent.
            let position = Some((&at.pack.file, at.offset));
            if position != previous {
                *used.entry(at.pack.file.clone()).or_default() += u64::from(at.len);
            }
            previous = position;
        }
        self.earlier.retain(|_, ItemLocation { pack, .. }| {
            files.get(&pack.file) == Some(&pack.len) && 2 * used[&pack.file] >= pack.len
        });
    }

    /// Notes that a row of this backup refers to the item.
    pub fn confirm(&mut self, item: &BackupItemRef) {
        if self.has(&item.name) {
            return;
        }
        if let Some(location) = self.earlier.remove(item).or_else(|| self.in_payload(item)) {
            self.confirmed.insert(item.name.clone(), (location, false));
        }
    }

    /// Finds a piece within its whole payload, if an earlier backup has copied that.
    fn in_payload(&self, item: &BackupItemRef) -> Option<ItemLocation> {
        let piece = PayloadPiece::parse(&item.name)?;
        let whole = self.earlier.get(&BackupItemRef {
            name: piece.payload_name(),
            stamp: item.stamp,
        })?;
        let offset = whole.offset.checked_add(piece.offset)?;
        (piece.offset.checked_add(piece.len)? <= whole.len).then(|| ItemLocation {
            pack: whole.pack.clone(),
            offset,
            len: piece.len,
            crc64: piece.crc64,
        })
    }

    /// Whether the item is not confirmed, but a row with another stamp could confirm it.
    pub(crate) fn is_in_doubt(&self, name: &Bytes) -> bool {
        let is_known = |name: &Bytes| self.earlier.range(all_stamps(name)).next().is_some();
        let whole = PayloadPiece::parse(name).map(|piece| piece.payload_name());
        !self.has(name) && (is_known(name) || whole.as_ref().is_some_and(is_known))
    }

    pub fn has(&self, name: &Bytes) -> bool {
        self.confirmed.contains_key(name)
    }

    /// Adds items that this backup has just written.
    pub fn add(&mut self, written: Page) {
        let items = locations(written).map(|(item, location)| (item.name, (location, false)));
        self.confirmed.extend(items);
    }

    /// The location of a confirmed item, and whether this is its first use.
    pub fn use_item(&mut self, name: &Bytes) -> Option<(ItemLocation, bool)> {
        let (location, is_counted) = self.confirmed.get_mut(name)?;
        Some((location.clone(), !std::mem::replace(is_counted, true)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(stamp: u64) -> BackupItemRef {
        let name = Bytes::from_static(b"frame");
        BackupItemRef { name, stamp }
    }

    /// An earlier backup has one item of 10 bytes, with the stamps from 1 to `stamps`.
    fn stored(stamps: u64, pack_len: u64) -> StoredItems {
        let items = (1..=stamps).map(|stamp| Packed {
            name: item(stamp).name,
            stamp,
            len: 10,
            ..Packed::default()
        });
        let mut stored = StoredItems::default();
        stored.learn(Page {
            rows: Vec::new(),
            packs: vec![Pack {
                file: "pack".to_owned(),
                len: pack_len,
            }],
            items: items.collect(),
        });
        stored.forget_unusable(&Files::from([("pack".to_owned(), pack_len)]));
        stored
    }

    #[test]
    fn name_with_another_stamp_is_reused_only_if_the_old_stamp_is_still_in_use() {
        let (mut stored, name) = (stored(1, 10), item(7).name);
        stored.confirm(&item(7));
        assert!(!stored.has(&name) && stored.is_in_doubt(&name));
        stored.confirm(&item(1));
        assert!(stored.has(&name) && !stored.is_in_doubt(&name));
        let is_first = [(); 2].map(|()| stored.use_item(&name).unwrap().1);
        assert_eq!(is_first, [true, false]);
    }

    #[test]
    fn copies_neither_fill_the_memory_nor_keep_a_mostly_unused_pack() {
        assert_eq!(stored(1000, 20).earlier.len(), MAX_STAMPS);
        assert!(stored(1000, 21).earlier.is_empty());
    }
}
