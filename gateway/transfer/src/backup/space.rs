//! Copies one space of a group (a shard, or the group's own rows) into pages and packs.
//!
//! Always true:
//! * a pack holds items of only one space, so the index of earlier backups is in memory for only
//!   1/256 of the store at a time;
//! * a pack is not reused if the last backup needed less than half of it, so deleted data takes no
//!   more space than live data;
//! * data that several versions share is copied and counted once.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use minikv_admin::backups::BackedUpGroup;
use minikv_base::env::{clock, task};
use minikv_node::backup::{BackupItemRef, PayloadPiece, live_items_of};
use minikv_proto::backup::{Pack, Packed, Page, Row};
use minikv_state::keys::just_after;
use prost::Message;

use super::destination::is_unusable;
use super::manifest::{PageFile, compress};
use super::resume::PackIndex;
use super::stored::StoredItems;
use super::take::{EarlierBackups, RunningBackup};
use super::{pack_buffers, page};
use minikv_client::exit::{Exit, Failure};

/// Target number of items per page. A page ends with the row that brings its item count to this
/// number.
const PAGE_ITEMS: usize = 4096;
/// Maximum item names per request. The server returns as many items as fill a MiB.
const NAMES_ASKED: usize = 1024;

struct Space<'a> {
    taking: &'a RunningBackup<'a>,
    of: &'a BackedUpGroup,
    space: u16,
    /// The items already in the destination.
    items: StoredItems,
    /// Whether all rows of the space have confirmed their items.
    is_scanned: bool,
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
        items: StoredItems::default(),
        is_scanned: false,
        pages: BTreeMap::new(),
    };
    copy.learn(earlier).await?;
    let (mut from, mut digest) = (Some(first_key(space)), 0u128);
    while let Some(rows) = copy.next_rows(&mut from).await? {
        digest = digest.wrapping_add(page::digest(&rows));
        copy.rows(rows).await?;
    }
    Ok(digest)
}

fn first_key(space: u16) -> Bytes {
    Bytes::copy_from_slice(&space.to_be_bytes())
}

fn items_of(row: &Row) -> Result<Vec<BackupItemRef>, Failure> {
    live_items_of(row).map_err(|why| Failure::new(Exit::Failure, why.to_string()))
}

impl<'a> Space<'a> {
    async fn learn(&mut self, earlier: &'a EarlierBackups) -> Result<(), Failure> {
        let own = (self.of.group, self.space);
        for named in earlier
            .pages
            .iter()
            .filter(|at| (at.group, at.space) == own)
        {
            let page = match page::read(self.taking.destination, named).await {
                Err(failure) if is_unusable(&failure) => {
                    self.taking.output.warn(&failure);
                    continue;
                }
                read => read?,
            };
            self.pages.insert(&named.sha256, &named.file);
            self.items.learn(page);
        }
        for index in earlier
            .packs
            .iter()
            .filter(|at| (at.group, at.space) == own)
        {
            match index.page() {
                Ok(page) => self.items.learn(page),
                Err(failure) => self.taking.output.warn(&failure),
            }
        }
        self.items.forget_unusable(&earlier.files);
        Ok(())
    }

    /// Reads the rows that start at `from`, and advances it. Both are `None` at the end of the space.
    async fn next_rows(&self, from: &mut Option<Bytes>) -> Result<Option<Vec<Row>>, Failure> {
        let Some(first) = from.take() else {
            return Ok(None);
        };
        let to = first_key(self.space + 1);
        let answer = self.taking.source.rows(self.of, first, to).await?;
        let last = answer.rows.last().filter(|_| answer.more_rows);
        *from = last.map(|last| just_after(&last.key));
        Ok(Some(answer.rows))
    }

    async fn rows(&mut self, rows: Vec<Row>) -> Result<(), Failure> {
        let mut rows = rows.into_iter().peekable();
        while rows.peek().is_some() {
            let (mut page, mut needed) = (Page::default(), BTreeSet::new());
            while let Some(row) = rows.next_if(|_| needed.len() < PAGE_ITEMS) {
                needed.extend(items_of(&row)?);
                page.rows.push(row);
            }
            for item in &needed {
                if PayloadPiece::parse(&item.name).is_some() {
                    self.taking.manifest.borrow_mut().allow_pieces();
                }
                self.items.confirm(item);
            }
            if !self.is_scanned && needed.iter().any(|one| self.items.is_in_doubt(&one.name)) {
                self.confirm_all().await?;
            }
            self.fetch(&needed).await?;
            self.write_page(page, needed).await?;
        }
        Ok(())
    }

    /// Reads all rows of the space in advance. After a rewind, the version whose data the destination
    /// has comes after its copy, possibly many pages later.
    async fn confirm_all(&mut self) -> Result<(), Failure> {
        let mut from = Some(first_key(self.space));
        while let Some(rows) = self.next_rows(&mut from).await? {
            for row in &rows {
                for item in items_of(row)? {
                    self.items.confirm(&item);
                }
            }
        }
        self.is_scanned = true;
        Ok(())
    }

    /// Writes the items that the destination does not have yet into packs.
    async fn fetch(&mut self, needed: &BTreeSet<BackupItemRef>) -> Result<(), Failure> {
        let new = needed.iter().filter(|one| !self.items.has(&one.name));
        let mut new: Vec<&BackupItemRef> = new.collect();
        new.dedup_by(|one, other| one.name == other.name);
        let (mut rest, mut asked) = (&new[..], NAMES_ASKED);
        while !rest.is_empty() {
            let (mut pack, mut packed, mut offset) = (self.taking.buffers.take(), Vec::new(), 0u32);
            let (began, mut interrupted) = (clock::now(), None);
            while !rest.is_empty() && !self.taking.is_pack_full(offset.into(), began.elapsed()) {
                let names = rest.iter().take(asked).map(|one| one.name.clone());
                let items = match self.taking.source.items(self.of, names.collect()).await {
                    Ok(items) => items,
                    Err(failure) => {
                        interrupted = Some(failure);
                        break;
                    }
                };
                asked = (4 * items.len()).min(NAMES_ASKED);
                let (answered, later) = rest.split_at(items.len());
                rest = later;
                let mut contents = Vec::new();
                for (item, needed) in items.into_iter().zip(answered) {
                    let Some(bytes) = item.bytes else { continue };
                    let len = bytes.len() as u32;
                    packed.push(Packed {
                        name: needed.name.clone(),
                        stamp: needed.stamp,
                        pack: 0,
                        offset,
                        len,
                        crc64: item.crc64,
                    });
                    contents.push(bytes);
                    offset += len;
                }
                pack = pack_buffers::append(pack, contents).await;
            }
            // Even after a failure, so that the next run need not read these items again.
            if !packed.is_empty() {
                self.write_pack(pack.into(), packed).await?;
            }
            if let Some(failure) = interrupted {
                return Err(failure);
            }
        }
        Ok(())
    }

    async fn write_pack(&mut self, bytes: Bytes, items: Vec<Packed>) -> Result<(), Failure> {
        let len = bytes.len() as u64;
        let file = self.taking.write("pack", bytes).await?;
        let written = Page {
            rows: Vec::new(),
            packs: vec![Pack {
                file: file.clone(),
                len,
            }],
            items,
        };
        let index = PackIndex::new(self.of.group, self.space, file, &written);
        self.items.add(written);
        self.taking.note_pack(index).await
    }

    async fn write_page(
        &mut self,
        mut page: Page,
        needed: BTreeSet<BackupItemRef>,
    ) -> Result<(), Failure> {
        let (mut numbers, wanted, mut new_bytes) = (BTreeMap::new(), needed.len(), 0);
        for needed in needed {
            let Some((at, is_first_use)) = self.items.use_item(&needed.name) else {
                continue;
            };
            if is_first_use {
                new_bytes += u64::from(at.len);
            }
            let number = numbers.entry(at.pack.file.clone()).or_insert_with(|| {
                page.packs.push(Pack::clone(&at.pack));
                page.packs.len() as u32 - 1
            });
            page.items.push(Packed {
                name: needed.name,
                stamp: needed.stamp,
                pack: *number,
                offset: at.offset,
                len: at.len,
                crc64: at.crc64,
            });
        }
        let lost = (wanted - page.items.len()) as u64;
        let packs = page.packs.iter().map(|pack| (pack.file.clone(), pack.len));
        let packs = packs.collect();
        let encode =
            move || compress(&page.encode_to_vec()).map(|bytes| (page::sha256(&bytes), bytes));
        let (sha256, bytes) = task::blocking(encode).await?;
        let len = bytes.len() as u64;
        let file = match self.pages.get(&*sha256) {
            Some(file) => (*file).to_owned(),
            None => self.taking.write("page", bytes).await?,
        };
        let named = PageFile {
            group: self.of.group,
            space: self.space,
            file,
            len,
            sha256,
            packs,
            bytes: new_bytes,
            lost,
        };
        let mut manifest = self.taking.manifest.borrow_mut();
        manifest.resume.finish_page(&named);
        manifest.pages.push(named);
        Ok(())
    }
}
