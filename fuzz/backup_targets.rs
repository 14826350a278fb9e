//! The fuzz targets for backups and standbys.
//!
//! Always true: a target builds the compression, checksums and digests around its input, so that
//! mutations reach the code behind them. An item's checksum is computed only if the input has 0 there.
//! `SEPARATOR` divides an input that holds several messages.
//!
//! Elsewhere: the drivers, and encrypted backups (`targets`).

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt, TryStreamExt};
use minikv_base::env::disk::{Disk, MemoryDisk, Open};
use minikv_base::env::{Env, sim};
use minikv_base::ids::{GroupId, TenantId, VShard};
use minikv_base::types::content::Content;
use minikv_base::types::{Conditions, CreateBucket, NewContent, NewVersion, VersionSelector};
use minikv_client::output::Output;
use minikv_config::Environment;
use minikv_node::backup::{
    BackupItemRef, BackupPoint, PayloadPiece, Restore, RestoreError, live_items_of, needed_by,
    spaces_of,
};
use minikv_node::standby::{
    Primary, PrimaryReply, PromoteOptions, Standby, StandbyStatus, is_standby, promote,
};
use minikv_node::{ClusterVersion, Node, NodeOptions, stored_node};
use minikv_proto::backup::{Answer, GroupAt, Item, Page, Read, Row};
use minikv_proto::standby::{Change, Compare, Difference, JournalRecord, Marker};
use minikv_state::entry::crc64;
use minikv_state::keys;
use minikv_storage::engine::digest::row_hash;
use minikv_transfer::backup::parsers::{
    BackupBucketArgs, BackupDestination, BackupReader, Manifest, StoredItems, check_store,
    compress, decode_answer, read_items, read_page, sha256,
};
use prost::Message;
use serde_json::json;
use tempfile::TempDir;

use super::{Target, choice, label_file};

pub const TARGETS: &[Target] = &[
    ("backup_export", backup_export),
    ("backup_manifest", backup_manifest),
    ("backup_page", backup_page),
    ("backup_request", backup_request),
    ("backup_response", backup_response),
    ("backup_restore", backup_restore),
    ("standby_journal", standby_journal),
    ("standby_messages", standby_messages),
];

const SEPARATOR: &[u8] = b"----";
const BACKUP: &str = "20261225T020000Z-123abcde";
const DATA_DIR: &str = "/data";
/// More groups or items only make a run slower.
const MAX_GROUPS: usize = 4;
const MAX_ITEMS: usize = 256;

fn split(data: &[u8]) -> (&[u8], &[u8]) {
    let found = data.windows(SEPARATOR.len()).position(|it| it == SEPARATOR);
    match found {
        Some(at) => (&data[..at], &data[at + SEPARATOR.len()..]),
        None => (data, &[]),
    }
}

fn is_in_data_folder(file: &str) -> bool {
    file.starts_with("data") && !file.contains("..")
}

/// The JSON of a manifest. Its `store` is also the server's response to the start of a backup.
pub fn backup_manifest(data: &[u8]) {
    let parse = |json: &[u8]| Manifest::parse("manifest", &compress(json).unwrap());
    let Ok(manifest) = parse(data) else {
        return;
    };
    let written = serde_json::to_vec(&manifest).unwrap();
    assert_eq!(
        serde_json::to_vec(&parse(&written).unwrap()).unwrap(),
        written
    );
    let bytes: u128 = manifest.pages.iter().map(|it| u128::from(it.bytes)).sum();
    assert_eq!(
        manifest.json()["bytes"].as_u64().map(u128::from),
        Some(bytes)
    );
    assert!(manifest.files().all(|(file, _)| is_in_data_folder(file)));
    for page in manifest.resume.packs.iter().flat_map(|index| index.page()) {
        assert!(page.packs.iter().all(|pack| is_in_data_folder(&pack.file)));
    }
    if check_store(&manifest.store).is_ok() {
        let groups = &manifest.store.groups;
        let spaces = groups
            .iter()
            .flat_map(|of| spaces_of(GroupId(of.group as u16), groups.len() as u16 - 1));
        let mut shards: Vec<u16> = spaces.filter(|space| *space < keys::GROUP_SPACE).collect();
        shards.sort_unstable();
        assert!(shards.into_iter().eq(0..256), "each shard is copied once");
    }
}

fn page_and_pack(data: &[u8]) -> Option<(Page, &[u8])> {
    let (page, pack) = split(data);
    let mut page = Page::decode(page).ok()?;
    for item in page.items.iter_mut().filter(|item| item.crc64 == 0) {
        item.crc64 = part_of(pack, item.offset, item.len).map_or(0, crc64);
    }
    Some((page, pack))
}

fn part_of(pack: &[u8], offset: u32, len: u32) -> Option<&[u8]> {
    pack.get(offset as usize..)?.get(..len as usize)
}

/// Writes a backup whose manifest lists this page for each of its spaces.
fn write_backup(page: &Page, pack: &[u8]) -> (TempDir, Manifest) {
    let file = format!("data/{BACKUP}/1.page");
    let stored = compress(&page.encode_to_vec()).unwrap();
    let spaces = page
        .rows
        .iter()
        .filter_map(|row| row.key.first_chunk::<2>());
    let spaces: BTreeSet<u16> = spaces
        .map(|space| u16::from_be_bytes(*space))
        .chain([0])
        .collect();
    let pages = spaces.into_iter().map(|space| {
        json!({
            "group": 1, "space": space, "file": file, "len": stored.len(),
            "sha256": sha256(&stored), "packs": [], "bytes": 0, "lost": 0,
        })
    });
    let pages = Vec::from_iter(pages);
    let manifest = json!({
        "format": 2, "name": BACKUP, "time_ms": 0, "alive_ms": 0, "pages": pages,
        "store": { "cluster": "", "cluster_version": 1, "groups": [] },
    });
    let manifest = compress(manifest.to_string().as_bytes()).unwrap();
    let dir = tempfile::tempdir().unwrap();
    for (name, bytes) in [
        (format!("backups/{BACKUP}.json.zst"), &manifest[..]),
        (format!("data/{BACKUP}/0.pack"), pack),
        (file, &stored[..]),
    ] {
        let path = dir.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, bytes).unwrap();
    }
    (dir, Manifest::parse("manifest", &manifest).unwrap())
}

/// A page, then its pack: each item is either returned as it is stored, or reported as damage.
pub fn backup_page(data: &[u8]) {
    let Some((page, pack)) = page_and_pack(data) else {
        return;
    };
    let (dir, manifest) = write_backup(&page, pack);
    let (path, args) = (dir.path().to_str().unwrap(), BackupBucketArgs::default());
    let place = BackupDestination::find(path, &args, &Environment::of_process()).unwrap();
    sim::run(1, async {
        let Ok(read) = read_page(&place, &manifest.pages[0]).await else {
            return;
        };
        assert_eq!(read, page);
        assert!(page.rows.is_sorted_by(|one, next| one.key < next.key));
        let packs: Vec<_> = read_items(&place, &page, TryStreamExt::try_collect)
            .await
            .unwrap();
        let intact: Vec<_> = packs.iter().flat_map(|pack| &pack.items).collect();
        let has_damage = packs.iter().any(|pack| pack.damage.is_some());
        assert_eq!(intact.len() < page.items.len(), has_damage);
        for (name, bytes) in intact {
            // An empty item may be anywhere.
            let mut named = page.items.iter().filter(|item| item.name == *name);
            assert!(
                bytes.is_empty()
                    || named.any(|item| part_of(pack, item.offset, item.len) == Some(&bytes[..]))
            );
        }
        check_reuse(&page);
    });
}

/// The next backup finds the data of a row only within an item of the page.
fn check_reuse(page: &Page) {
    let mut stored = StoredItems::default();
    stored.learn(page.clone());
    let files = page.packs.iter().map(|pack| (pack.file.clone(), pack.len));
    stored.forget_unusable(&files.collect());
    let needed = page.rows.iter().flat_map(live_items_of).flatten();
    for needed in needed.take(MAX_ITEMS) {
        let needed = BackupItemRef { stamp: 0, ..needed };
        stored.confirm(&needed);
        if let Some((at, _)) = stored.use_item(&needed.name) {
            let end = |offset: u32, len: u32| u64::from(offset) + u64::from(len);
            assert!(page.items.iter().any(|item| {
                item.offset <= at.offset && end(at.offset, at.len) <= end(item.offset, item.len)
            }));
        }
    }
}

/// A page, then its pack, as `minikv export` reads them: a listing ends, and a read returns bytes of
/// the pack, at least one and no more than requested.
pub fn backup_export(data: &[u8]) {
    let Some((mut page, pack)) = page_and_pack(data) else {
        return;
    };
    let first = page
        .rows
        .iter()
        .find_map(|row| keys::parse_current(&row.key));
    let Some((bucket, key)) = first else {
        return;
    };
    // The shard is a hash of the object's name.
    let vshard = VShard::of(bucket, &key);
    for row in &mut page.rows {
        if let [0, _, rest @ ..] = &row.key[..] {
            row.key = [&[0, vshard.0][..], rest].concat().into();
        }
    }
    let (dir, _) = write_backup(&page, pack);
    let (path, args) = (dir.path().to_str().unwrap(), BackupBucketArgs::default());
    sim::run(1, async {
        let reader = BackupReader::open(path, &args, Some(BACKUP), Output { json: true });
        let reader = reader.await.unwrap();
        let _ = reader.bucket("photos").await;
        let mut range = keys::currents(vshard, bucket, b"");
        let mut from = range.from.clone();
        while let Ok(Some(objects)) = reader.objects(&mut range).await {
            assert!(range.from > from);
            from = range.from.clone();
            for object in objects.iter().filter(|it| it.version.new.size > 0) {
                let Ok((mut stored, _)) = reader.data(object).await else {
                    continue;
                };
                let size = object.version.new.size;
                for start in [0, size / 2, size - 1] {
                    if let Ok(bytes) = stored.read(start..size).await {
                        assert!((1..=size - start).contains(&(bytes.len() as u64)));
                        assert!(pack.windows(bytes.len()).any(|it| it == &bytes[..]));
                    }
                }
            }
        }
    });
}

fn with_checksums(mut answer: Answer) -> Answer {
    for item in answer.items.iter_mut().filter(|item| item.crc64 == 0) {
        item.crc64 = item.bytes.as_deref().map_or(0, crc64);
    }
    answer
}

fn is_intact(item: &Item) -> bool {
    item.bytes.as_deref().map_or(0, crc64) == item.crc64
}

/// The server's response with rows or items: only intact items are accepted, however it is split.
pub fn backup_response(data: &[u8]) {
    let Ok(answer) = Answer::decode(data).map(with_checksums) else {
        assert!(decode_answer(&[Bytes::copy_from_slice(data)]).is_err());
        return;
    };
    let bytes = answer.encode_to_vec();
    let frames = Vec::from_iter(bytes.chunks(1 + data.len() % 7).map(Bytes::copy_from_slice));
    let expected = answer.items.iter().all(is_intact).then_some(&answer);
    assert_eq!(decode_answer(&frames).ok().as_ref(), expected);
    for item in &answer.items {
        if let Some(piece) = PayloadPiece::parse(&item.name) {
            assert_eq!(piece.name(), item.name);
            if let Some(bytes) = item.bytes.as_deref().and_then(|it| piece.copy_from(it)) {
                assert_eq!(
                    (bytes.len(), crc64(&bytes)),
                    (piece.len as usize, piece.crc64)
                );
            }
        }
    }
}

fn env(disk: &MemoryDisk) -> Env {
    Env::alone(Arc::new(disk.clone()))
}

fn options() -> NodeOptions {
    let mut options = NodeOptions::new(DATA_DIR);
    options.data_groups = 1;
    options.limits.segment_bytes = Some(512 << 10);
    options.limits.chunk_bytes = 32 << 10;
    options.limits.inline_bytes = 4 << 10;
    options.limits.overlay_bytes = 1 << 20;
    options
}

fn is_store(disk: &MemoryDisk) -> bool {
    stored_node(disk, Path::new(DATA_DIR)).is_ok_and(|node| node.is_some())
}

/// A node, its hold, and the content of its only object.
async fn held_node() -> (Arc<Node>, u64, Content) {
    let node = Node::start(env(&MemoryDisk::default()), options())
        .await
        .unwrap();
    let kv = node.kv();
    let create = CreateBucket {
        name: "photos".to_owned(),
        tenant: TenantId(1),
        owner: "owner".to_owned(),
        versioning: Default::default(),
        lock: false,
        settings: Bytes::new(),
    };
    let bucket = kv.create_bucket(create).await.unwrap();
    let version = NewVersion {
        size: 5,
        ..NewVersion::default()
    };
    let content = NewContent::Inline("first".into());
    let put = kv.put(&bucket, "a".into(), version, content, Conditions::default());
    put.await.unwrap();
    let stored = kv.head(&bucket, b"a", &VersionSelector::Current).await;
    let hold = node.begin_backup().await.unwrap().id;
    (node, hold, stored.unwrap().unwrap().content)
}

/// A selector, then a backup's `Read` or a standby's `Compare`: a node responds only with what was
/// requested, in order.
pub fn backup_request(data: &[u8]) {
    let (which, body) = choice(data);
    let read = Read::decode(body).ok().filter(|_| which == 0);
    let compare = Compare::decode(body).ok().filter(|_| which != 0);
    if read.is_none() && compare.is_none() {
        return;
    }
    sim::run(1, async {
        let (node, hold, stored) = held_node().await;
        if let Some(read) = read {
            check_read(&node, hold, stored, read).await;
        }
        if let Some(compare) = compare {
            check_compare(&node, Compare { hold, ..compare }).await;
        }
        node.shutdown(Duration::from_secs(60)).await;
    });
}

async fn check_compare(node: &Node, compare: Compare) {
    let from = compare.from.clone();
    if let Ok(found) = node.compare_for_standby(compare).await {
        assert!(found.changes.is_sorted_by(|one, next| one.key < next.key));
        assert!(found.changes.iter().all(|change| change.key >= from));
        assert!(found.equal.is_sorted());
    }
}

async fn check_read(node: &Node, hold: u64, stored: Content, mut read: Read) {
    let Content::Inline { payload, .. } = stored else {
        panic!("a small object is stored inline");
    };
    for name in &mut read.items {
        if let Some(piece) = PayloadPiece::parse(name) {
            *name = PayloadPiece { payload, ..piece }.name();
        }
    }
    let Ok(answer) = node.read_backup(hold, read.clone()).await else {
        return;
    };
    let is_wanted = |row: &Row| row.key >= read.from && (read.to.is_empty() || row.key < read.to);
    assert!(answer.rows.iter().all(is_wanted));
    assert!(answer.rows.is_sorted_by(|one, next| one.key < next.key));
    assert!(answer.items.iter().all(is_intact));
    let names = Vec::from_iter(answer.items.into_iter().map(|item| item.name));
    assert!(read.items.starts_with(&names) && names.is_empty() == read.items.is_empty());
}

/// Gives `group` the digest of these rows, and every other group that of no rows.
fn set_digests<'a>(
    groups: &mut [GroupAt],
    group: u32,
    rows: impl Iterator<Item = (&'a Bytes, &'a Bytes)>,
) {
    let digest = rows
        .map(|(key, row)| row_hash(key, row))
        .fold(0, u128::wrapping_add);
    for at in groups {
        let digest = if at.group == group { digest } else { 0 };
        at.digest = Bytes::copy_from_slice(&digest.to_le_bytes());
    }
}

/// The format, then an `Answer` with the groups of a backup, and the rows and items of its group 1.
/// Added items are stored, and only a restore that succeeds leaves a store.
pub fn backup_restore(data: &[u8]) {
    let (format, body) = choice(data);
    let Ok(mut backup) = Answer::decode(body) else {
        return;
    };
    backup.groups.truncate(MAX_GROUPS);
    set_digests(
        &mut backup.groups,
        1,
        backup.rows.iter().map(|row| (&row.key, &row.row)),
    );
    let disk = MemoryDisk::default();
    let restored = sim::run(1, restore_into(&disk, format > 1, backup));
    assert_eq!(restored.is_ok(), is_store(&disk), "{restored:?}");
}

async fn restore_into(
    disk: &MemoryDisk,
    has_pieces: bool,
    backup: Answer,
) -> Result<(), RestoreError> {
    let Answer {
        groups,
        rows,
        items,
        ..
    } = backup;
    let mut restore = Restore::begin(env(disk), options(), ClusterVersion::NEWEST, groups).await?;
    if has_pieces {
        restore.expect_pieces();
    }
    let items = items
        .into_iter()
        .filter_map(|item| Some((item.name, item.bytes?)));
    let items = Vec::from_iter(items);
    let mut added = restore.add_rows(1, rows).await;
    if added.is_ok() {
        added = restore.add_items(items.clone()).await;
    }
    if added.is_err() {
        restore.abandon().await;
        return added;
    }
    assert!(
        items
            .iter()
            .all(|(name, _)| restore.has_item(name).unwrap())
    );
    restore.finish().await
}

fn apply_changes<'a>(rows: &mut BTreeMap<Bytes, Bytes>, changes: impl Iterator<Item = &'a Change>) {
    for Change { key, row } in changes {
        match row {
            Some(row) => rows.insert(key.clone(), row.clone()),
            None => rows.remove(key),
        };
    }
}

async fn replace_file(disk: &MemoryDisk, name: &str, bytes: &[u8]) {
    let path = Path::new(DATA_DIR).join(name);
    let file = disk
        .open(&path, Open::CreateNew)
        .or_else(|_| disk.open(&path, Open::ReadWrite))
        .unwrap();
    file.set_len(0).unwrap();
    file.write_at(&[Bytes::copy_from_slice(bytes)], 0)
        .await
        .unwrap();
}

async fn replace_marker(disk: &MemoryDisk, marker: &Marker) {
    let file = label_file(b"minikvSB", &marker.encode_to_vec());
    replace_file(disk, "minikv-standby", &file).await;
}

async fn open_and_close(disk: &MemoryDisk) {
    let standby = Standby::open(env(disk), options()).await.unwrap();
    standby.close().await.unwrap();
}

/// A promotion either makes a store, or leaves a standby.
async fn check_promotion(disk: &MemoryDisk) {
    let how = PromoteOptions { accept_loss: true };
    let promoted = promote(env(disk), options(), how).await;
    assert_eq!(promoted.is_ok(), is_store(disk), "{promoted:?}");
    assert_eq!(promoted.is_err(), is_standby(disk, Path::new(DATA_DIR)));
}

/// A standby's `Marker`, then a journal: as a file in one copy, and as a record in the other. A
/// standby that has applied them opens again.
pub fn standby_journal(data: &[u8]) {
    let (marker, body) = split(data);
    let Ok(mut marker) = Marker::decode(marker) else {
        return;
    };
    marker.incarnations.truncate(MAX_GROUPS);
    let (len, checksum) = ((body.len() as u32).to_be_bytes(), crc64(body).to_be_bytes());
    let journal = [&len[..], &checksum[..], body].concat();
    marker.journal_len = marker.journal_len.or(Some(journal.len() as u64));
    if let (Some(round), Ok(record)) = (&mut marker.round, JournalRecord::decode(body)) {
        let mut rows = BTreeMap::new();
        apply_changes(&mut rows, record.rows.iter());
        set_digests(&mut round.groups, record.group, rows.iter());
    }
    let disk = MemoryDisk::default();
    disk.create_dir_all(Path::new(DATA_DIR)).unwrap();
    sim::run(1, async {
        // Only a standby without a round creates the directories of its groups.
        let new = Marker {
            incarnations: marker.incarnations.clone(),
            ..Marker::default()
        };
        replace_marker(&disk, &new).await;
        open_and_close(&disk).await;
        replace_marker(&disk, &marker).await;
        replace_file(&disk, "minikv-standby.journal", body).await;
        replace_file(&disk, "minikv-standby.journal.twin", &journal).await;
        if let Ok(mut standby) = Standby::open(env(&disk), options()).await {
            let is_verified = standby.verify().await.is_ok();
            standby.close().await.unwrap();
            if is_verified {
                open_and_close(&disk).await;
            }
        }
        check_promotion(&disk).await;
    });
}

/// Responds with the messages of an input.
struct ScriptedPrimary {
    /// The held groups, the row of each group, and the items. With `more_rows`, it is the response to
    /// every read.
    answer: Answer,
    difference: Difference,
}

fn reply<'a, T: Send + 'a>(value: T) -> PrimaryReply<'a, T> {
    std::future::ready(Ok(value)).boxed()
}

impl Primary for ScriptedPrimary {
    fn address(&self) -> String {
        "primary".to_owned()
    }

    fn hold(&self) -> PrimaryReply<'_, BackupPoint> {
        reply(BackupPoint {
            id: 1,
            cluster: 1,
            version: ClusterVersion::NEWEST,
            groups: self.answer.groups.clone(),
            paused: Duration::ZERO,
            floor_ms: None,
        })
    }

    fn keep(&self, _: u64) -> PrimaryReply<'_, ()> {
        reply(())
    }

    fn release(&self, _: u64) -> PrimaryReply<'_, ()> {
        reply(())
    }

    fn read(&self, _: u64, read: Read) -> PrimaryReply<'_, Answer> {
        let mut answer = self.answer.clone();
        if !answer.more_rows {
            let item = |name: Bytes| match self.answer.items.iter().find(|it| it.name == name) {
                Some(item) => item.clone(),
                None => Item {
                    name,
                    ..Item::default()
                },
            };
            answer.items = read.items.into_iter().map(item).collect();
        }
        reply(answer)
    }

    fn compare(&self, _: Compare) -> PrimaryReply<'_, Difference> {
        reply(self.difference.clone())
    }

    fn advance_counter<'a>(&'a self, status: &'a StandbyStatus) -> PrimaryReply<'a, Option<u64>> {
        reply(Some(status.counter + 1))
    }

    fn save_keyring(&self) -> PrimaryReply<'_, ()> {
        reply(())
    }

    fn report<'a>(&'a self, _: &'a StandbyStatus) -> PrimaryReply<'a, ()> {
        reply(())
    }

    fn received_bytes(&self) -> u64 {
        0
    }
}

fn item_count(change: &Change) -> usize {
    let row = Row {
        key: change.key.clone(),
        row: change.row.clone().unwrap_or_default(),
    };
    needed_by(&row).map_or(0, |needed| needed.len())
}

/// A primary's `Answer`, then the `Difference` of its group 1 in each of two rounds. After a round,
/// every item is stored or listed as missing. After an error that is not fatal, the standby opens again.
pub fn standby_messages(data: &[u8]) {
    let (answer, rounds) = split(data);
    let (first, second) = split(rounds);
    let (Ok(answer), Ok(first), Ok(second)) = (
        Answer::decode(answer),
        Difference::decode(first),
        Difference::decode(second),
    ) else {
        return;
    };
    let items: usize = first
        .changes
        .iter()
        .chain(&second.changes)
        .map(item_count)
        .sum();
    if items > MAX_ITEMS || answer.groups.len() > MAX_GROUPS {
        return;
    }
    let disk = MemoryDisk::default();
    sim::run(1, async {
        let mut standby = Standby::open(env(&disk), options()).await.unwrap();
        let (mut rows, mut is_usable) = (BTreeMap::new(), true);
        for (number, difference) in [(1, first), (2, second)] {
            let mut answer = with_checksums(answer.clone());
            apply_changes(&mut rows, difference.changes.iter());
            set_digests(&mut answer.groups, 1, rows.iter());
            if let Err(error) = standby.round(&ScriptedPrimary { answer, difference }).await {
                is_usable = !error.is_fatal();
                break;
            }
            let status = standby.status();
            assert_eq!(status.rounds, number);
            standby.verify_all(true, &|_| {}).await.unwrap();
            assert_eq!(standby.status().missing_items, status.missing_items);
        }
        standby.close().await.unwrap();
        if is_usable {
            open_and_close(&disk).await;
        }
        check_promotion(&disk).await;
    });
}
