//! Reads single objects from a backup, without restoring it.
//!
//! The pages of a space hold its rows in ascending order, so a binary search finds the page of any
//! row. That page also says where the row's data is.
//!
//! Always true:
//! * an object has the version that a restored store would serve, also if a transaction was in
//!   progress;
//! * returned data matches its checksums;
//! * memory holds a few pages, and for each open object its parts and the locations of one of them.
//!
//! Elsewhere: decrypting and decompressing (`ops::decode_version`), writing files (`export`).

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use minikv_base::ids::{BucketId, GroupId, VShard};
use minikv_base::types::content::Content;
use minikv_base::types::{Bucket, Part, Version, VersionSelector};
use minikv_config::Environment;
use minikv_model::object::encryption::stored_ring::StoredRing;
use minikv_model::object::name::split_tenant;
use minikv_node::backup::{PayloadPiece, frame_names};
use minikv_proto::backup::{Packed, Page};
use minikv_state::entry::crc64;
use minikv_state::intent::TxnState;
use minikv_state::keys::{self, KeyRange};
use minikv_state::read::{self, Decisions, Lookup, PartContent};
use minikv_storage::engine::{EngineError, RowIter, View};

use super::bucket::BackupBucketArgs;
use super::destination::{BackupDestination, damage_failure, damaged};
use super::manifest::{Manifest, check_version};
use super::restore::keyring_of;
use super::{choice, page};
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;

const CACHED_PAGES: usize = 8;
const CACHED_LAST_KEYS: usize = 4096;
/// The number of keys that are listed at a time.
const LISTED_KEYS: usize = 256;
/// Adjacent items are read together, up to about this size.
const READ_BYTES: u64 = 2 << 20;

/// A space, with its group if every group has that space.
type SpaceId = (u16, Option<u32>);

pub struct BackupReader {
    destination: BackupDestination,
    manifest: Manifest,
    /// The pages of each space, as indexes into the manifest.
    spaces: BTreeMap<SpaceId, Vec<usize>>,
    /// Least recently used first.
    pages: RefCell<VecDeque<(usize, Rc<Page>)>>,
    last_keys: RefCell<BTreeMap<usize, Bytes>>,
}

/// The current version of a key.
pub struct BackedUpObject {
    pub version: Version,
    row_key: Bytes,
}

/// Some of the backup's rows.
struct Rows(BTreeMap<Bytes, Bytes>);

impl View for Rows {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(self.0.get(key).cloned())
    }

    fn scan<'a>(&'a self, from: &[u8], to: &[u8]) -> RowIter<'a> {
        let to = Bytes::copy_from_slice(to);
        let rows = self.0.range(Bytes::copy_from_slice(from)..);
        let rows = rows.take_while(move |(key, _)| to.is_empty() || **key < to);
        Box::new(rows.map(|(key, row)| Ok((key.clone(), row.clone()))))
    }
}

fn invalid(cause: impl Display) -> Failure {
    damage_failure(format!("the backup's metadata is invalid: {cause}"))
}

impl BackupReader {
    pub async fn open(
        destination: &str,
        args: &BackupBucketArgs,
        name: Option<&str>,
        output: Output,
    ) -> Result<BackupReader, Failure> {
        let destination = BackupDestination::find(destination, args, &Environment::of_process())?;
        let manifest = choice::for_restore(&destination, name, false, output).await?;
        check_version(&manifest.store)?;
        let mut spaces: BTreeMap<SpaceId, Vec<usize>> = BTreeMap::new();
        for (index, page) in manifest.pages.iter().enumerate() {
            let group = (page.space == keys::GROUP_SPACE).then_some(page.group);
            spaces.entry((page.space, group)).or_default().push(index);
        }
        Ok(BackupReader {
            destination,
            manifest,
            spaces,
            pages: RefCell::default(),
            last_keys: RefCell::default(),
        })
    }

    pub fn name(&self) -> &str {
        &self.manifest.name
    }

    /// The ID of the store that was backed up.
    pub fn cluster(&self) -> Result<u128, Failure> {
        u128::from_str_radix(&self.manifest.store.cluster, 16).map_err(invalid)
    }

    pub fn keyring(&self) -> Result<Option<StoredRing>, Failure> {
        keyring_of(&self.manifest.store)
    }

    /// Finds a bucket by root's name for it.
    pub async fn bucket(&self, name: &str) -> Result<BucketId, Failure> {
        let found = match split_tenant(name) {
            Some((tenant, bucket)) => self.bucket_of_tenant(tenant, bucket).await?,
            None => self.stored_bucket(name).await?,
        };
        found.map(|bucket| bucket.id).ok_or_else(|| {
            let what = format!("backup {} has no bucket {name}", self.name());
            let fix = format!(
                "choose another backup with --name NAME; to list them: minikv backup {} --list",
                self.destination
            );
            Failure::new(Exit::NotFound, what).fix(fix)
        })
    }

    async fn stored_bucket(&self, name: &str) -> Result<Option<Bucket>, Failure> {
        let rows = self.row(None, keys::directory_bucket(name)).await?;
        read::bucket_by_name(&rows, name).map_err(invalid)
    }

    async fn bucket_of_tenant(&self, tenant: &str, name: &str) -> Result<Option<Bucket>, Failure> {
        if let Some(own) = self.stored_bucket(&format!("{tenant}/{name}")).await? {
            return Ok(Some(own));
        }
        let Some(shared) = self.stored_bucket(name).await? else {
            return Ok(None);
        };
        let rows = self
            .row(None, keys::directory_tenant(shared.tenant))
            .await?;
        let owner = read::tenant(&rows, shared.tenant).map_err(invalid)?;
        Ok(owner.filter(|owner| owner.name == tenant).map(|_| shared))
    }

    /// The next objects in a range of `keys::currents`, which then begins after them. `None` at its
    /// end.
    pub async fn objects(
        &self,
        range: &mut KeyRange,
    ) -> Result<Option<Vec<BackedUpObject>>, Failure> {
        let Rows(rows) = self.rows(None, range, LISTED_KEYS).await?;
        let Some((last, _)) = rows.last_key_value() else {
            return Ok(None);
        };
        range.from = keys::just_after(last);
        let mut objects = Vec::new();
        for (row_key, row) in rows {
            objects.extend(self.current(row_key, row).await?);
        }
        Ok(Some(objects))
    }

    async fn current(&self, row_key: Bytes, row: Bytes) -> Result<Option<BackedUpObject>, Failure> {
        let (bucket, key) =
            keys::parse_current(&row_key).ok_or_else(|| invalid("an object's key"))?;
        let vshard = VShard::of(bucket, &key);
        let mut view = Rows(BTreeMap::from([(row_key.clone(), row)]));
        let mut decisions = Decisions::new();
        let found = loop {
            let lookup = read::version(&view, bucket, &key, &VersionSelector::Current, &decisions);
            let undecided = match lookup.map_err(invalid)? {
                Lookup::Known(found) => break found,
                Lookup::Undecided(undecided) => undecided,
            };
            for txn in undecided {
                let rows = self
                    .row(Some(txn.id.coordinator), keys::txn(txn.id))
                    .await?;
                let record = read::txn(&rows, txn.id).map_err(invalid)?;
                decisions.insert(
                    txn.id,
                    record.map_or(TxnState::Aborted, |record| record.state),
                );
            }
            // A committed removal uncovers one of the next two versions.
            let older = keys::olders_of_key(vshard, bucket, &key);
            view.0.extend(self.rows(None, &older, 2).await?.0);
        };
        let Some(version) = found.filter(|version| !version.is_delete_marker) else {
            return Ok(None);
        };
        let older = keys::older(vshard, bucket, &key, version.id.seq());
        let row_key = if view.0.contains_key(&older) {
            older
        } else {
            row_key
        };
        Ok(Some(BackedUpObject { version, row_key }))
    }

    /// An object's stored bytes, and its parts if it was a multipart upload.
    pub async fn data(
        &self,
        object: &BackedUpObject,
    ) -> Result<(StoredData<'_>, Vec<Part>), Failure> {
        let version = &object.version;
        let mut data = StoredData {
            reader: self,
            contents: Vec::new(),
            located: None,
            extents: Vec::new(),
        };
        let Content::Upload {
            upload,
            parts: listed,
        } = &version.content
        else {
            let whole = PartContent {
                number: 0,
                offset: 0,
                size: version.new.size,
                content: version.content.clone(),
            };
            data.contents.push((object.row_key.clone(), whole));
            return Ok((data, Vec::new()));
        };
        let vshard = VShard::of(version.bucket, &version.key);
        let name = upload.open().ok_or_else(|| invalid("an upload's ID"))?;
        let rows = self
            .rows(None, &keys::parts(vshard, &name), usize::MAX)
            .await?;
        let contents = read::part_contents(&rows, vshard, *upload, listed, &(0..u64::MAX));
        for part in contents.map_err(invalid)? {
            data.contents
                .push((keys::part(vshard, &name, part.number as u16), part));
        }
        let parts = read::parts_of_version(&rows, vshard, *upload, listed).map_err(invalid)?;
        Ok((data, parts))
    }

    /// Where the content of a row is, in the order of its bytes.
    async fn locate(&self, row_key: &[u8], part: &PartContent) -> Result<Vec<Extent>, Failure> {
        let pages = self.pages_from(None, row_key).await?;
        let page = self
            .page(*pages.first().ok_or_else(|| invalid("a row has no page"))?)
            .await?;
        let extent = |item: &Packed, position: u64| Extent {
            position,
            file: page.packs[item.pack as usize].file.clone(),
            offset: item.offset.into(),
            len: item.len.into(),
            crc64: item.crc64,
        };
        let (mut extents, mut position) = (Vec::new(), part.offset);
        match &part.content {
            &Content::Inline {
                payload,
                offset,
                len,
                crc64,
            } => {
                let piece = PayloadPiece {
                    payload,
                    offset,
                    len,
                    crc64,
                };
                let (item, skipped) = match find_item(&page, &piece.name()) {
                    Ok(item) => (item, 0),
                    Err(_) => (find_item(&page, &piece.payload_name())?, offset),
                };
                extents.push(Extent {
                    offset: u64::from(item.offset) + u64::from(skipped),
                    len: len.into(),
                    crc64,
                    ..extent(item, position)
                });
            }
            Content::Chunks(run) => {
                for name in frame_names(run) {
                    let item = find_item(&page, &name)?;
                    extents.push(extent(item, position));
                    position = position.saturating_add(item.len.into());
                }
            }
            Content::Empty | Content::Upload { .. } => {}
        }
        Ok(extents)
    }

    async fn row(&self, group: Option<GroupId>, key: Bytes) -> Result<Rows, Failure> {
        let to = keys::just_after(&key);
        self.rows(group, &KeyRange { from: key, to }, 1).await
    }

    /// The first rows of a range within one space. Only a group's own rows need `group`.
    async fn rows(
        &self,
        group: Option<GroupId>,
        range: &KeyRange,
        limit: usize,
    ) -> Result<Rows, Failure> {
        let mut rows = BTreeMap::new();
        for &index in self.pages_from(group, &range.from).await? {
            let page = self.page(index).await?;
            let first = page.rows.partition_point(|row| row.key < range.from);
            for row in &page.rows[first..] {
                if row.key >= range.to {
                    return Ok(Rows(rows));
                }
                // Copied, so that the row does not keep its page in memory.
                rows.insert(
                    Bytes::copy_from_slice(&row.key),
                    Bytes::copy_from_slice(&row.row),
                );
                if rows.len() == limit {
                    return Ok(Rows(rows));
                }
            }
        }
        Ok(Rows(rows))
    }

    /// The pages of a key's space, from the first that has this key or a later one.
    async fn pages_from(&self, group: Option<GroupId>, key: &[u8]) -> Result<&[usize], Failure> {
        let space = u16::from_be_bytes([key[0], key[1]]);
        let Some(pages) = self
            .spaces
            .get(&(space, group.map(|group| u32::from(group.0))))
        else {
            return Ok(&[]);
        };
        let (mut low, mut high) = (0, pages.len());
        while low < high {
            let middle = low.midpoint(high);
            if self.last_key(&pages[..=middle]).await?[..] < *key {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(&pages[low..])
    }

    /// The last key in these pages. Empty if they have no rows.
    async fn last_key(&self, pages: &[usize]) -> Result<Bytes, Failure> {
        for &index in pages.iter().rev() {
            let known = self.last_keys.borrow().get(&index).cloned();
            if let Some(key) = known {
                return Ok(key);
            }
            let page = self.page(index).await?;
            if let Some(row) = page.rows.last() {
                let mut known = self.last_keys.borrow_mut();
                if known.len() == CACHED_LAST_KEYS {
                    known.clear();
                }
                known.insert(index, Bytes::copy_from_slice(&row.key));
                return Ok(row.key.clone());
            }
        }
        Ok(Bytes::new())
    }

    /// A page, with its items sorted by name.
    async fn page(&self, index: usize) -> Result<Rc<Page>, Failure> {
        let cached = self
            .pages
            .borrow()
            .iter()
            .find(|(at, _)| *at == index)
            .cloned();
        let page = match cached {
            Some((_, page)) => page,
            None => {
                let mut page = page::read(&self.destination, &self.manifest.pages[index]).await?;
                page.items.sort_by(|one, other| one.name.cmp(&other.name));
                Rc::new(page)
            }
        };
        let mut pages = self.pages.borrow_mut();
        pages.retain(|(at, _)| *at != index);
        if pages.len() == CACHED_PAGES {
            pages.pop_front();
        }
        pages.push_back((index, page.clone()));
        Ok(page)
    }
}

fn find_item<'a>(page: &'a Page, name: &Bytes) -> Result<&'a Packed, Failure> {
    let found = page.items.binary_search_by(|item| item.name.cmp(name));
    found.map(|at| &page.items[at]).map_err(|_| {
        damage_failure("its data was already damaged when the backup was taken".to_owned())
            .fix("choose an older backup with --name NAME")
    })
}

/// Consecutive bytes of an object in a pack.
struct Extent {
    /// Where they begin in the object.
    position: u64,
    file: String,
    offset: u64,
    len: u64,
    crc64: u64,
}

/// The bytes of an object as the store held them: still compressed and encrypted.
pub struct StoredData<'a> {
    reader: &'a BackupReader,
    /// The object or each of its parts, with the key of its row.
    contents: Vec<(Bytes, PartContent)>,
    /// The index in `contents` to which `extents` belong.
    located: Option<usize>,
    extents: Vec<Extent>,
}

impl StoredData<'_> {
    /// Reads the first bytes of a range that is not empty, at least one.
    pub async fn read(&mut self, range: Range<u64>) -> Result<Bytes, Failure> {
        let short = || invalid("an object is shorter than its record says");
        let at = self
            .contents
            .partition_point(|(_, part)| part.offset + part.size <= range.start);
        if self.located != Some(at) {
            let (row_key, part) = self.contents.get(at).ok_or_else(short)?;
            self.extents = self.reader.locate(row_key, part).await?;
            self.located = Some(at);
        }
        let passed = self
            .extents
            .partition_point(|extent| extent.position.saturating_add(extent.len) <= range.start);
        let rest = &self.extents[passed..];
        let first = rest.first().ok_or_else(short)?;
        let (mut count, mut len) = (1, first.len);
        while let Some(next) = rest.get(count)
            && next.file == first.file
            && next.offset == first.offset + len
            && next.position < range.end
            && len < READ_BYTES
        {
            count += 1;
            len += next.len;
        }
        let destination = &self.reader.destination;
        let mismatch = || {
            damaged(
                &destination.stored_name(&first.file),
                "does not match its checksums",
            )
        };
        // An encrypted range is read with the block after it, whose damage does not matter here.
        let read = destination
            .read_parts(&first.file, Some(first.offset..first.offset + len))
            .await?;
        let bytes = read.part(0..len as usize).ok_or_else(mismatch)?;
        for extent in &rest[..count] {
            let start = (extent.offset - first.offset) as usize;
            let found = bytes.get(start..start + extent.len as usize);
            if found.is_none_or(|found| crc64(found) != extent.crc64) {
                return Err(mismatch());
            }
        }
        let (start, end) = (
            range.start - first.position,
            len.min(range.end - first.position),
        );
        Ok(bytes.slice(start as usize..end as usize))
    }
}
