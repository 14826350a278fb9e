//! Items of the location index that might be unreferenced, until their groups have checked them.
//!
//! A crash can occur after an item is written and before it is removed from the index. Recovery then
//! indexes it again, although no later entry will drop it. Items of a lost segment that no other replica
//! can supply are listed too.
//!
//! The index's manifest stores the list as a sequence of `LocationKey`s, in the field of the applied mark.
//!
//! Always true: being listed never removes an item. Only its group's rows decide that (`repair::copies`).

use std::collections::BTreeSet;

use bytes::Bytes;
use minikv_base::ids::ChunkId;

use super::location_key::LocationKey;
use crate::log::LogItem;

/// The first frame of a stage stands for all of its frames.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct UncheckedItems(BTreeSet<LogItem>);

impl UncheckedItems {
    pub(super) fn insert(&mut self, item: LogItem) {
        self.0.insert(match item {
            LogItem::Payload(_) => item,
            LogItem::Frame { chunk, .. } => LogItem::Frame {
                chunk: ChunkId {
                    ordinal: 0,
                    ..chunk
                },
                frame: 0,
            },
        });
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &LogItem> {
        self.0.iter()
    }

    /// Returns whether any item was removed.
    pub(super) fn remove_where(&mut self, is_checked: impl Fn(&LogItem) -> bool) -> bool {
        self.0.extract_if(.., is_checked).count() > 0
    }

    /// An upper bound on the size of the encoded list.
    pub(super) fn encoded_len(&self) -> usize {
        self.0.len() * size_of::<LocationKey>()
    }

    /// Returns `None` if the list is empty.
    pub fn encode(&self) -> Option<Bytes> {
        let mut out = Vec::with_capacity(self.encoded_len());
        for item in &self.0 {
            out.extend_from_slice(LocationKey::of(item).bytes());
        }
        (!out.is_empty()).then(|| out.into())
    }

    /// Returns `None` if the bytes are not a valid list.
    pub fn decode(mut bytes: &[u8]) -> Option<UncheckedItems> {
        let mut items = UncheckedItems::default();
        while !bytes.is_empty() {
            let key = LocationKey::read_prefix(bytes).ok()?;
            items.insert(key.item().ok()?);
            bytes = &bytes[key.bytes().len()..];
        }
        Some(items)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_base::ids::{GroupId, PayloadId, StageId, VShard};

    use super::*;

    /// Every later version must read these bytes.
    #[test]
    fn encoding_is_stable() {
        let (group, index) = (GroupId(3), 7);
        let mut items = UncheckedItems::default();
        assert_eq!(items.encode(), None);
        for ordinal in [4, 5] {
            let chunk = ChunkId {
                vshard: VShard(9),
                stage: StageId {
                    group,
                    incarnation: 1,
                    index,
                },
                ordinal,
            };
            items.insert(LogItem::Frame { chunk, frame: 6 });
        }
        let term = 2;
        items.insert(LogItem::Payload(PayloadId { group, index, term }));
        let golden = [
            &[1, 0, 3, 0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 2][..],
            &[2, 9, 0, 3, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 7],
            &[0; 8],
        ]
        .concat();
        assert_eq!(items.encode().unwrap(), golden);
        assert_eq!(UncheckedItems::decode(&golden).unwrap(), items);
        assert_eq!(UncheckedItems::decode(&golden[..golden.len() - 1]), None);
    }
}
