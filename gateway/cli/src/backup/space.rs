//! Copies one space of a group (a shard, or the group's own rows) into pages and packs.
//!
//! Always true:
//! * a pack holds items of only one space, so the index of earlier backups is in memory for only
//!   1/256 of the store at a time;
//! * a pack is not reused if the last backup needed less than half of it, so deleted data takes no
//!   more space than live data.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use minikv_admin::http::backups::BackedUpGroup;
use minikv_node::backup::{BackupItemRef, PayloadPiece, live_items_of};
use minikv_proto::backup::{Pack, Packed, Page, Row};
use minikv_state::keys::just_after;
use prost::Message;

use super::destination::is_damage;
use super::encryption::join;
use super::manifest::{PageFile, compress};
use super::page;
use super::take::{EarlierBackups, RunningBackup};
use crate::exit::{Exit, Failure};

const PACK_BYTES: usize = 16 << 20;
/// Target number of items per page. A page ends with the row that brings its item count to this
/// number.
const PAGE_ITEMS: usize = 4096;
/// Maximum item names per request. The server returns as many items as fill a MiB.
const NAMES_ASKED: usize = 1024;

/// The position of an item in a pack.
#[derive(Clone, Copy)]
struct Extent {
    offset: u32,
    len: u32,
    crc64: u64,
}

struct Space<'a> {
    taking: &'a RunningBackup<'a>,
    of: &'a BackedUpGroup,
    space: u16,
    /// The items already in the destination.
    items: BTreeMap<BackupItemRef, (Rc<Pack>, Extent)>,
    /// Files of intact pages, by their checksum.
    pages: BTreeMap<&'a str, &'a str>,
}

/// Returns the contribution of the space's rows to the group's digest.
pub async fn copy(
    taking: &RunningBackup<'_>,
    earlier: &EarlierBackups,
    of: &BackedUpGroup,
    space: u16,
) -> Result<u128, Failure> {
    let mut copy = Space {
        taking,
        of,
        space,
        items: BTreeMap::new(),
        pages: BTreeMap::new(),
    };
    copy.learn(earlier).await?;
    let [mut from, to] = [space, space + 1].map(|at| Bytes::copy_from_slice(&at.to_be_bytes()));
    let mut digest = 0u128;
    loop {
        let answer = taking.source.rows(of, from, to.clone()).await?;
        digest = digest.wrapping_add(page::digest(&answer.rows));
        let next = answer.rows.last().map(|last| just_after(&last.key));
        copy.rows(answer.rows).await?;
        match next.filter(|_| answer.more_rows) {
            Some(next) => from = next,
            None => return Ok(digest),
        }
    }
}

impl<'a> Space<'a> {
    async fn learn(&mut self, earlier: &'a EarlierBackups) -> Result<(), Failure> {
        let own = (self.of.group, self.space);
        for named in earlier
            .pages
            .iter()
            .filter(|at| (at.group, at.space) == own)
        {
            let page = match page::read(self.taking.place, named).await {
                Err(failure) if is_damage(&failure) => {
                    self.taking.output.warn(&failure);
                    continue;
                }
                read => read?,
            };
            self.pages.insert(&named.sha256, &named.file);
            let packs: Vec<Rc<Pack>> = page.packs.into_iter().map(Rc::new).collect();
            for item in page.items {
                let needed = BackupItemRef {
                    name: Bytes::copy_from_slice(&item.name),
                    stamp: item.stamp,
                };
                let (offset, len, crc64) = (item.offset, item.len, item.crc64);
                let pack = packs[item.pack as usize].clone();
                self.items
                    .insert(needed, (pack, Extent { offset, len, crc64 }));
            }
        }
        let mut used: BTreeMap<String, u64> = BTreeMap::new();
        for (pack, extent) in self.items.values() {
            *used.entry(pack.file.clone()).or_default() += u64::from(extent.len);
        }
        self.items.retain(|_, (pack, _)| {
            earlier.files.get(&pack.file) == Some(&pack.len) && 2 * used[&pack.file] >= pack.len
        });
        Ok(())
    }

    async fn rows(&mut self, rows: Vec<Row>) -> Result<(), Failure> {
        let mut rows = rows.into_iter().peekable();
        while rows.peek().is_some() {
            let (mut page, mut needed) = (Page::default(), BTreeSet::new());
            while let Some(row) = rows.next_if(|_| needed.len() < PAGE_ITEMS) {
                let more = live_items_of(&row);
                needed.extend(more.map_err(|why| Failure::new(Exit::Failure, why.to_string()))?);
                page.rows.push(row);
            }
            for item in &needed {
                if let Some(piece) = PayloadPiece::parse(&item.name) {
                    self.taking.manifest.borrow_mut().allow_pieces();
                    self.reuse_payload(item, piece);
                }
            }
            self.fetch(&needed).await?;
            self.write_page(page, needed).await?;
        }
        Ok(())
    }

    /// Finds a piece within its whole payload, if an earlier backup has copied that.
    fn reuse_payload(&mut self, item: &BackupItemRef, piece: PayloadPiece) {
        let whole = BackupItemRef {
            name: piece.payload_name(),
            stamp: item.stamp,
        };
        if let Some((pack, whole)) = self.items.get(&whole).cloned()
            && piece.offset.saturating_add(piece.len) <= whole.len
        {
            let extent = Extent {
                offset: whole.offset + piece.offset,
                len: piece.len,
                crc64: piece.crc64,
            };
            self.items.entry(item.clone()).or_insert((pack, extent));
        }
    }

    /// Writes the items that the destination does not have yet into packs.
    async fn fetch(&mut self, needed: &BTreeSet<BackupItemRef>) -> Result<(), Failure> {
        let new = needed.iter().filter(|one| !self.items.contains_key(one));
        let new: Vec<&BackupItemRef> = new.collect();
        let (mut rest, mut asked) = (&new[..], NAMES_ASKED);
        while !rest.is_empty() {
            let (mut buffers, mut extents, mut offset) = (Vec::new(), Vec::new(), 0);
            while (offset as usize) < PACK_BYTES && !rest.is_empty() {
                let names = rest.iter().take(asked).map(|one| one.name.clone());
                let items = self.taking.source.items(self.of, names.collect()).await?;
                asked = (4 * items.len()).min(NAMES_ASKED);
                let (answered, later) = rest.split_at(items.len());
                rest = later;
                for (item, needed) in items.into_iter().zip(answered) {
                    let Some(bytes) = item.bytes else { continue };
                    let (len, crc64) = (bytes.len() as u32, item.crc64);
                    extents.push(((*needed).clone(), Extent { offset, len, crc64 }));
                    buffers.push(bytes);
                    offset += len;
                }
            }
            if !buffers.is_empty() {
                // Take the buffers, so that only one copy of the pack is in memory during the write.
                let bytes = join(std::mem::take(&mut buffers));
                let file = self.taking.write("pack", bytes.into()).await?;
                let len = offset.into();
                let pack = Rc::new(Pack { file, len });
                for (needed, extent) in extents {
                    self.items.insert(needed, (pack.clone(), extent));
                }
            }
        }
        Ok(())
    }

    async fn write_page(
        &self,
        mut page: Page,
        needed: BTreeSet<BackupItemRef>,
    ) -> Result<(), Failure> {
        let (mut numbers, wanted) = (BTreeMap::new(), needed.len());
        for needed in needed {
            let Some((pack, extent)) = self.items.get(&needed) else {
                continue;
            };
            let number = numbers.entry(&pack.file).or_insert_with(|| {
                page.packs.push(Pack::clone(pack));
                page.packs.len() as u32 - 1
            });
            page.items.push(Packed {
                name: needed.name,
                stamp: needed.stamp,
                pack: *number,
                offset: extent.offset,
                len: extent.len,
                crc64: extent.crc64,
            });
        }
        let bytes = compress(&page.encode_to_vec())?;
        let (sha256, len) = (page::sha256(&bytes), bytes.len() as u64);
        let file = match self.pages.get(&*sha256) {
            Some(file) => (*file).to_owned(),
            None => self.taking.write("page", bytes).await?,
        };
        let packs = page.packs.into_iter().map(|pack| (pack.file, pack.len));
        self.taking.manifest.borrow_mut().pages.push(PageFile {
            group: self.of.group,
            space: self.space,
            file,
            len,
            sha256,
            packs: packs.collect(),
            bytes: page.items.iter().map(|item| u64::from(item.len)).sum(),
            lost: (wanted - page.items.len()) as u64,
        });
        Ok(())
    }
}
