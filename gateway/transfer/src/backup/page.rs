//! Reads the pages of a backup and the items that they reference.
//!
//! Always true: all returned data matches its checksum. An item's checksum was computed by the node
//! that read it.

use bytes::Bytes;
use futures::{StreamExt, stream};
use minikv_base::env::task::{Outputs, read_ahead};
use minikv_model::object::etag::hex;
use minikv_proto::backup::{Packed, Page, Row};
use minikv_state::entry::crc64;
use minikv_storage::engine::digest::row_hash;
use prost::Message;
use sha2::{Digest, Sha256};

use super::destination::{BackupDestination, damaged, is_damage};
use super::encryption::not_authentic;
use super::manifest::{PageFile, decompress, is_data};
use minikv_client::exit::Failure;

/// Number of files read concurrently.
const READ_AHEAD: usize = 4;
/// A page has about a MiB of rows, and some 50 bytes for each of their items.
const MAX_PAGE_BYTES: u64 = 256 << 20;

pub fn sha256(bytes: &[u8]) -> String {
    hex(&Sha256::digest(bytes))
}

/// The contribution of these rows to their group's digest.
pub fn digest(rows: &[Row]) -> u128 {
    let hashes = rows.iter().map(|row| row_hash(&row.key, &row.row));
    hashes.fold(0, u128::wrapping_add)
}

pub async fn read(destination: &BackupDestination, named: &PageFile) -> Result<Page, Failure> {
    let file = &named.file;
    let bytes = destination.read(file, None).await?;
    if sha256(&bytes) != named.sha256 {
        return Err(damaged(file, "does not match its checksum"));
    }
    decode(decompress(file, &bytes, MAX_PAGE_BYTES)?)
        .ok_or_else(|| damaged(file, "is not a valid page"))
}

pub fn decode(bytes: Bytes) -> Option<Page> {
    let is_sound = |page: &Page| {
        let has_pack = |item: &Packed| (item.pack as usize) < page.packs.len();
        page.items.iter().all(has_pack)
            && page.packs.iter().all(|pack| is_data(&pack.file))
            && page.rows.is_sorted_by(|one, next| one.key < next.key)
    };
    Page::decode(bytes).ok().filter(is_sound)
}

pub fn read_all<'a, C: Future>(
    destination: &'a BackupDestination,
    pages: &'a [PageFile],
    consume: impl FnOnce(Outputs<(&'a PageFile, Result<Page, Failure>)>) -> C,
) -> impl Future<Output = C::Output> {
    let pages = stream::iter(pages).map(async |named| (named, read(destination, named).await));
    read_ahead(pages, READ_AHEAD, consume)
}

/// The items that a page uses from one pack.
#[derive(Default)]
pub struct Unpacked {
    pub file: String,
    /// Names and bytes of the intact items.
    pub items: Vec<(Bytes, Bytes)>,
    /// Why the other items are missing.
    pub damage: Option<Failure>,
}

impl Unpacked {
    pub fn bytes(&self) -> u64 {
        self.items.iter().map(|(_, bytes)| bytes.len() as u64).sum()
    }
}

pub fn items<C: Future>(
    destination: &BackupDestination,
    page: &Page,
    consume: impl FnOnce(Outputs<Result<Unpacked, Failure>>) -> C,
) -> impl Future<Output = C::Output> {
    let mut by_pack = vec![Vec::new(); page.packs.len()];
    for item in &page.items {
        by_pack[item.pack as usize].push(item);
    }
    let packs = page.packs.iter().zip(by_pack);
    let packs = stream::iter(packs.filter(|(_, items)| !items.is_empty()));
    let packs = packs.map(|(pack, items)| unpack(destination, &pack.file, items));
    read_ahead(packs, READ_AHEAD, consume)
}

async fn unpack(
    destination: &BackupDestination,
    file: &str,
    items: Vec<&Packed>,
) -> Result<Unpacked, Failure> {
    let end_of = |item: &&Packed| u64::from(item.offset) + u64::from(item.len);
    let start = items.iter().map(|item| item.offset).min().unwrap_or(0);
    let end = items.iter().map(end_of).max().unwrap_or(0);
    let mut unpacked = Unpacked {
        file: file.to_owned(),
        ..Unpacked::default()
    };
    let bytes = match destination.read_parts(file, Some(start.into()..end)).await {
        Err(failure) if is_damage(&failure) => {
            unpacked.damage = Some(failure);
            return Ok(unpacked);
        }
        read => read?,
    };
    for item in items {
        let at = (item.offset - start) as usize;
        let found = bytes.part(at..at + item.len as usize);
        match found.filter(|found| crc64(found) == item.crc64) {
            Some(found) => unpacked.items.push((item.name.clone(), found)),
            None => unpacked.damage = Some(damaged(file, "does not match its checksums")),
        }
    }
    if bytes.whole().is_none() {
        unpacked.damage = Some(not_authentic(&destination.stored_name(file)));
    }
    Ok(unpacked)
}
