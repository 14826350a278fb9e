//! Values that share a payload, as a backup stores and restores them. Pure.
//!
//! A batch, a transaction or concurrent small PUTs write many values with one entry. Each value is a
//! *piece* of that entry's payload. The pieces belong to different shards and are deleted one by
//! one, so a backup copies the live pieces, and a restore gives each a payload of its own.
//!
//! Always true: the new payloads have indexes after the backup's last entry, so no row refers to
//! them yet. The restored log starts after them.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes};
use minikv_base::ids::{GroupId, PayloadId};
use minikv_base::types::content::payload_of_row;
use minikv_proto::backup::{GroupAt, Row};
use minikv_proto::row::{self, content::Kind};
use minikv_state::entry::crc64;
use minikv_state::keys;
use minikv_storage::engine::EngineError;
use minikv_storage::engine::location_key::LocationKey;
use minikv_storage::log::LogItem;
use prost::Message;

use super::items::{BackupItemRef, needed_by, space_of};

/// The first byte of a piece's name. No key of the location index starts with it.
const TAG: u8 = 0x81;
const NAME_LEN: usize = 35;
/// Pieces of a space's earlier pages that a restore remembers, in about 32 MiB. Any other piece gets a
/// payload in each page that refers to it.
const MAX_REMEMBERED: usize = 300_000;

/// One value within a payload.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct PayloadPiece {
    pub payload: PayloadId,
    pub offset: u32,
    pub len: u32,
    pub crc64: u64,
}

impl PayloadPiece {
    fn from_row(content: &row::Content) -> Option<PayloadPiece> {
        match &content.kind {
            Some(Kind::Payload(piece)) if content.shared || piece.offset > 0 => {
                Some(PayloadPiece {
                    payload: payload_of_row(piece).ok()?,
                    offset: piece.offset,
                    len: piece.len,
                    crc64: piece.crc64,
                })
            }
            _ => None,
        }
    }

    /// Returns `None` for the name of a frame or of a whole payload.
    pub fn parse(mut name: &[u8]) -> Option<PayloadPiece> {
        (name.len() == NAME_LEN && name.get_u8() == TAG).then(|| PayloadPiece {
            payload: PayloadId {
                group: GroupId(name.get_u16()),
                index: name.get_u64(),
                term: name.get_u64(),
            },
            offset: name.get_u32(),
            len: name.get_u32(),
            crc64: name.get_u64(),
        })
    }

    /// Its name in a backup.
    pub fn name(&self) -> Bytes {
        let mut name = Vec::with_capacity(NAME_LEN);
        name.put_u8(TAG);
        name.put_u16(self.payload.group.0);
        name.put_u64(self.payload.index);
        name.put_u64(self.payload.term);
        name.put_u32(self.offset);
        name.put_u32(self.len);
        name.put_u64(self.crc64);
        name.into()
    }

    /// The name of the whole payload.
    pub fn payload_name(&self) -> Bytes {
        name_of(self.payload)
    }

    /// Copies the piece out of its payload. `None` if it does not match its checksum.
    pub fn copy_from(&self, payload: &[u8]) -> Option<Bytes> {
        let bytes = payload
            .get(self.offset as usize..)?
            .get(..self.len as usize)?;
        (crc64(bytes) == self.crc64).then(|| Bytes::copy_from_slice(bytes))
    }
}

fn name_of(payload: PayloadId) -> Bytes {
    Bytes::copy_from_slice(LocationKey::of(&LogItem::Payload(payload)).bytes())
}

/// Calls `edit` for each piece in a row, and returns the edited row if it has any. Parts never share
/// a payload.
fn edit_pieces(
    Row { key, row }: &Row,
    edit: &mut dyn FnMut(PayloadPiece, &mut row::Content),
) -> Result<Option<Bytes>, EngineError> {
    let malformed = |error: prost::DecodeError| EngineError::Damaged {
        file: "a row of the backup".to_owned(),
        what: error.to_string(),
    };
    let mut has_pieces = false;
    let mut visit = |version: &mut row::Version| {
        if let Some(content) = &mut version.content
            && let Some(piece) = PayloadPiece::from_row(content)
        {
            edit(piece, content);
            has_pieces = true;
        }
    };
    if keys::parse_current(key).is_some() {
        let mut current = row::Current::decode(row.clone()).map_err(malformed)?;
        current.version.iter_mut().for_each(&mut visit);
        if let Some(intent) = &mut current.intent
            && let Some(row::intent::Write::Put(version)) = &mut intent.write
        {
            visit(version);
        }
        Ok(has_pieces.then(|| current.encode_to_vec().into()))
    } else if keys::parse_older(key).is_some() {
        let mut version = row::Version::decode(row.clone()).map_err(malformed)?;
        visit(&mut version);
        Ok(has_pieces.then(|| version.encode_to_vec().into()))
    } else {
        Ok(None)
    }
}

/// Like `needed_by`, but names only the row's own piece of a shared payload.
pub fn live_items_of(row: &Row) -> Result<Vec<BackupItemRef>, EngineError> {
    let mut needed = needed_by(row)?;
    edit_pieces(row, &mut |piece, _| {
        let whole = piece.payload_name();
        if let Some(item) = needed.iter_mut().find(|item| item.name == whole) {
            item.name = piece.name();
        }
    })?;
    Ok(needed)
}

/// Gives the pieces of a backup payloads of their own, page by page. The same pages in the same order
/// get the same payloads. The default changes nothing, for a backup of whole payloads.
#[derive(Clone, Default)]
pub(super) struct PieceRelocation {
    /// The last ID in use in each group.
    last: BTreeMap<GroupId, PayloadId>,
    /// The new payload of each piece in the current page, and its number of references.
    page: BTreeMap<PayloadPiece, (PayloadId, u32)>,
    /// The same for the earlier pages of its space, because a version and its copy may be far apart.
    earlier: BTreeMap<PayloadPiece, (PayloadId, u32)>,
    space: Option<u16>,
}

impl PieceRelocation {
    /// `groups` are all groups, in ascending order.
    pub fn new<'a>(groups: impl Iterator<Item = &'a GroupAt>) -> PieceRelocation {
        let last = (0..).map(GroupId).zip(groups).map(|(group, at)| {
            let (index, term) = (at.index, at.term);
            (group, PayloadId { group, index, term })
        });
        PieceRelocation {
            last: last.collect(),
            ..PieceRelocation::default()
        }
    }

    pub(crate) fn last_index(&self, group: GroupId) -> Option<u64> {
        self.last.get(&group).map(|last| last.index)
    }

    fn begin_page(&mut self, space: Option<u16>) {
        let previous = std::mem::take(&mut self.page);
        if space == self.space {
            let free = MAX_REMEMBERED.saturating_sub(self.earlier.len());
            self.earlier.extend(previous.into_iter().take(free));
        } else {
            self.space = space;
            self.earlier.clear();
        }
    }

    /// Points the rows of the next page to the new payloads, and replaces the reference counts.
    pub fn rows(&mut self, mut rows: Vec<Row>) -> Result<Vec<Row>, EngineError> {
        if self.last.is_empty() {
            return Ok(rows);
        }
        self.begin_page(rows.first().and_then(space_of));
        let old_counts = keys::shares_of_payloads();
        rows.retain(|row| !row.key.starts_with(&old_counts.from));
        for row in &rows {
            edit_pieces(row, &mut |piece, _| {
                if let Some(last) = self.last.get_mut(&piece.payload.group) {
                    let (_, references) = self.page.entry(piece).or_insert_with(|| {
                        self.earlier.remove(&piece).unwrap_or_else(|| {
                            last.index += 1;
                            (*last, 0)
                        })
                    });
                    *references += 1;
                }
            })?;
        }
        for row in &mut rows {
            let edited = edit_pieces(row, &mut |piece, content| {
                if let Some((new, _)) = self.page.get(&piece)
                    && let Some(Kind::Payload(stored)) = &mut content.kind
                {
                    // `shared` stays, because a later page may add references.
                    (stored.index, stored.term, stored.offset) = (new.index, new.term, 0);
                }
            })?;
            if let Some(edited) = edited {
                row.row = edited;
            }
        }
        let copied = self.page.values().filter(|(_, references)| *references > 1);
        rows.extend(copied.map(|&(payload, references)| Row {
            key: keys::share_of_payload(payload),
            row: row::Share { references }.encode_to_vec().into(),
        }));
        Ok(rows)
    }

    /// Renames the pieces among the current page's (name, data) pairs.
    pub fn items(&self, mut items: Vec<(Bytes, Bytes)>) -> Vec<(Bytes, Bytes)> {
        for (name, _) in &mut items {
            *name = self.new_name(name);
        }
        items
    }

    /// The name that an item of the current page has in the restored store.
    pub(crate) fn new_name(&self, name: &Bytes) -> Bytes {
        let relocated = PayloadPiece::parse(name).and_then(|piece| self.page.get(&piece));
        relocated.map_or_else(|| name.clone(), |(new, _)| name_of(*new))
    }
}
