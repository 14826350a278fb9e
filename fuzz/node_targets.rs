//! Fuzz targets for the node log, and for what a node receives from other nodes.
//!
//! Always true: a target computes the checksums of its input, so that mutations reach the code
//! behind them.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use minikv_base::env::disk::{Disk, MemoryDisk, Open};
use minikv_base::env::{Env, sim};
use minikv_base::ids::{GroupId, VShard};
use minikv_cluster::group::cluster_cache::ClusterState;
use minikv_cluster::pack::piece_from_wire;
use minikv_cluster::raft::types::voters_of;
use minikv_cluster::raft::wire::reencode_request;
use minikv_cluster::replica::AppliedMark;
use minikv_net::Deframer;
use minikv_node::reencode_message;
use minikv_proto::listing::{Page, PageRequest};
use minikv_proto::peer::{self, message::Content, peer_request, proposed, reply};
use minikv_proto::{append, control, entry as wire, row};
use minikv_server::cluster::token::JoinToken;
use minikv_state::apply::{Applied, GroupContext, apply};
use minikv_state::apply_result::ApplyResult;
use minikv_state::cluster_version::needed_by;
use minikv_state::entry::{self, Body, Entry, crc64};
use minikv_state::list_page::GroupListing;
use minikv_state::read::{Lookup, references_of_all_vshards};
use minikv_state::{command, plain_puts};
use minikv_storage::drive::{FragmentName, PAGE_BLOCK_BYTES, SlotBlocks};
use minikv_storage::engine::block::{BlockKind, crc32c, seal, u32_at, u64_at};
use minikv_storage::engine::incoming::{IncomingCheckpoint, ReceivedCheckpoint};
use minikv_storage::engine::manifest::EngineManifest;
use minikv_storage::engine::{EngineError, RowIter, View, digest};
use minikv_storage::log::{CompleteUpTo, EntryPart, FoundItem, Log, LogOptions, Position, Stream};
use prost::Message;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Target, choice, text};

pub const TARGETS: &[Target] = &[
    ("entries", entries),
    ("join_token", join_token),
    ("listing", listing),
    ("log_segments", log_segments),
    ("node_frames", node_frames),
    ("peer_messages", peer_messages),
    ("raft_snapshot", raft_snapshot),
];

/// Splits an input at each `<cut>`. Unlike lengths, separators survive insertions. The result is never
/// empty.
pub(super) fn parts(mut data: &[u8]) -> Vec<&[u8]> {
    const CUT: &[u8] = b"<cut>";
    let mut parts = Vec::new();
    while let Some(at) = data.windows(CUT.len()).position(|bytes| bytes == CUT) {
        parts.push(&data[..at]);
        data = &data[at + CUT.len()..];
    }
    parts.push(data);
    parts
}

// ---- the log: see docs/internals/formats/log.md for the offsets ----

const LOG_DIR: &str = "/data/log";
const LOG_ID: u64 = 7;
const FIRST_BATCH: usize = 4096;
const BATCH_HEADER: usize = 64;
const TABLE_ROW: usize = 32;
const RECORD_HEADER: usize = 72;

fn put(bytes: &mut [u8], at: usize, value: &[u8]) {
    bytes[at..at + value.len()].copy_from_slice(value);
}

/// Stores a checksum, or a wrong one.
fn put_crc(bytes: &mut [u8], at: usize, crc: u32, is_wrong: bool) {
    put(bytes, at, &(crc ^ u32::from(is_wrong)).to_le_bytes());
}

/// Stores the position and stamp of a batch or record, whose incarnation is at this offset.
fn put_identity(header: &mut [u8], position: Position, incarnation: usize) {
    let stamp = xxh3_64_with_seed(&header[incarnation..incarnation + 4], LOG_ID);
    put(header, 8, &position.0.to_le_bytes());
    put(header, 16, &stamp.to_le_bytes());
}

/// Makes a record valid. It has its incarnation in place of its stamp. The bits of its first unused
/// byte select what stays damaged: header, payload, head.
fn complete_record(record: &mut [u8], position: Position) {
    let damage = record[64];
    put_identity(record, position, 16);
    let mut from = RECORD_HEADER;
    for (field, bit) in [(48, 2), (56, 4)] {
        let len = u32_at(record, field) as usize;
        let crc = record.get(from..from + len).map_or(0, crc32c);
        put_crc(record, field + 4, crc, len > 0 && damage & bit != 0);
        from += len;
    }
    let crc = crc32c(&record[..68]);
    put_crc(record, 68, crc, damage & 1 != 0);
}

/// Makes a batch valid. Its number is relative to its position. The bits of its first unused byte
/// select a damaged header, a damaged table, and a table and length that ignore the records.
fn complete_batch(batch: &mut [u8], position: Position) {
    let damage = batch[56];
    put_identity(batch, position, 40);
    let number = u64_at(batch, 24).wrapping_add(position.0);
    let durable_end = u64_at(batch, 32).min(position.0);
    put(batch, 24, &number.to_le_bytes());
    put(batch, 32, &durable_end.to_le_bytes());
    let table = BATCH_HEADER..BATCH_HEADER + TABLE_ROW * u32_at(batch, 44) as usize;
    if damage & 4 == 0 {
        let mut end = table.end;
        for row in table.clone().step_by(TABLE_ROW) {
            let Some(record) = batch.get(end..end + RECORD_HEADER) else {
                break;
            };
            let len = RECORD_HEADER + u32_at(record, 48) as usize + u32_at(record, 56) as usize;
            let len = len.next_multiple_of(8);
            let mut fields = vec![record[3], record[6], record[4], record[5]];
            fields.extend((len as u32).to_le_bytes());
            fields.extend_from_slice(&record[24..48]);
            put(batch, row, &fields);
            end += len;
        }
        put(batch, 48, &(end as u32).to_le_bytes());
    }
    let crc = batch.get(table).map_or(0, crc32c);
    put_crc(batch, 52, crc, damage & 2 != 0);
    let crc = crc32c(&batch[..60]);
    put_crc(batch, 60, crc, damage & 1 != 0);
}

/// Writes a segment from flags, its declared length and its batches. The flags hold the stream, the
/// number (two bits), whether the file ends after the batches, and which header copies are damaged.
/// Returns false if the file is shorter than declared, or has an impossible length.
async fn write_segment(disk: &dyn Disk, part: &[u8]) -> bool {
    let (flags, part) = choice(part);
    let Some((declared, batches)) = part.split_first_chunk::<4>() else {
        return true;
    };
    let stream = Stream::ALL[usize::from(flags & 1)];
    let number = 1 + u32::from((flags >> 1) & 3);
    let path = Path::new(LOG_DIR).join(format!("{stream}-{number:010}.seg"));
    let Ok(file) = disk.open(&path, Open::CreateNew) else {
        return true;
    };
    let mut bytes = vec![0; FIRST_BATCH];
    for (at, bit) in [(0, 16), (2048, 32)] {
        let header = &mut bytes[at..];
        put(header, 0, b"MINIKVLG");
        put(header, 8, &[1, stream as u8]);
        put(header, 12, &number.to_le_bytes());
        put(header, 16, declared);
        put(header, 24, &LOG_ID.to_le_bytes());
        let crc = crc32c(&header[..44]);
        put_crc(header, 44, crc, flags & bit != 0);
    }
    bytes.extend_from_slice(batches);
    let end = bytes.len();
    bytes.resize(end + RECORD_HEADER, 0);
    // Backward, because a header covers the bytes after it.
    for at in (FIRST_BATCH..end).step_by(8).rev() {
        let (rest, position) = (&mut bytes[at..], Position::new(number, at as u32));
        if rest.starts_with(b"MKLB") {
            rest[5] = stream as u8;
            complete_batch(rest, position);
        } else if rest.starts_with(b"KR") {
            complete_record(rest, position);
        }
    }
    let declared = u64::from(u32::from_le_bytes(*declared));
    let len = if flags & 8 == 0 {
        128 << 10
    } else {
        end as u64
    };
    file.write_at(&[Bytes::from(bytes)], 0).await.unwrap();
    file.set_len(len.min(declared)).unwrap();
    declared <= len && declared.is_multiple_of(4096)
}

/// The segment and offset up to which the location index is complete, then segments. If the log opens,
/// each entry is either readable or reported as damaged, and a part of a frame matches the whole.
fn log_segments(data: &[u8]) {
    let parts = parts(data);
    let complete = u32_at(parts[0], 0);
    let complete = Position::new(complete % 4, complete >> 16);
    let complete = CompleteUpTo {
        meta: complete,
        blob: complete,
    };
    let options = LogOptions {
        segment_bytes: Some(1 << 20),
        overlay_budget: 0,
        ..LogOptions::default()
    };
    sim::run(1, async {
        let (env, dir) = (
            Env::alone(Arc::new(MemoryDisk::default())),
            Path::new(LOG_DIR),
        );
        env.disk.create_dir_all(dir).unwrap();
        let mut are_files_whole = true;
        for part in &parts[1..] {
            are_files_whole &= write_segment(&*env.disk, part).await;
        }
        let mut items = Vec::new();
        let opened = Log::open(&env, dir, options, complete, &mut |found| items.push(found)).await;
        let Ok((log, recovered)) = opened else {
            return;
        };
        for FoundItem { item, location } in items.into_iter().take(32) {
            for at in [0, location.len.saturating_sub(1)] {
                if let Some(part) = log.read_part(location, &item, at..at + 1).await
                    && let Ok(whole) = log.read(location, &item).await
                {
                    assert_eq!(part, whole[at as usize..=at as usize], "{item}");
                }
            }
        }
        for (group, state) in recovered.groups {
            let damage = log.group_damage(group);
            let last = state.last.map_or(0, |id| id.index);
            let ids = (last.saturating_sub(31)..=last).filter_map(|at| log.entry_id(group, at));
            for id in ids.filter(|id| Some(*id) != state.purged) {
                let range = id.index..id.index + 1;
                let read = log.entries(group, range, 1, EntryPart::Whole).await;
                let is_readable = read.is_ok_and(|read| read.len() == 1 && read[0].id == id);
                let is_reported = damage.entries.binary_search(&id.index).is_ok()
                    || damage.payloads.contains(&id.index);
                // Truncation can remove a record's last zeros, which only a read notices.
                assert!(is_readable || is_reported || !are_files_whole, "{id:?}");
            }
        }
        log.close().await.unwrap();
    });
}

// ---- connections ----

/// The size of the pieces, then a gRPC stream. Its messages are the same however it is split, and
/// their frames are its bytes.
fn node_frames(data: &[u8]) {
    const LIMIT: usize = 64 << 10;
    let (step, data) = choice(data);
    let read = |step: usize| {
        let (mut deframer, mut frames) = (Deframer::new(LIMIT), Vec::<u8>::new());
        for piece in data.chunks(step.max(1)) {
            let mut piece = Bytes::copy_from_slice(piece);
            loop {
                match deframer.next(&mut piece) {
                    Ok(Some(message)) => {
                        frames.push(0);
                        frames.extend((message.len() as u32).to_be_bytes());
                        frames.extend_from_slice(&message);
                    }
                    Ok(None) => break,
                    Err(_) => return (frames, None),
                }
            }
        }
        (frames, Some(deframer.is_within_message()))
    };
    let (frames, is_within_message) = read(data.len());
    assert!(data.starts_with(&frames));
    assert_eq!(frames.len() == data.len(), is_within_message == Some(false));
    assert_eq!(read(usize::from(step)), (frames, is_within_message));
}

/// The token of a join request, which a node reads before it trusts the sender.
fn join_token(data: &[u8]) {
    let Ok(token) = text(data).parse::<JoinToken>() else {
        return;
    };
    assert_eq!(token.text().expose().parse::<JoinToken>(), Ok(token));
    assert!(token.check(token.cluster, "key", 0).is_err(), "forged");
    let issued = JoinToken::new(token.cluster, token.fingerprint, "key", token.admits);
    let issued: JoinToken = issued.text().expose().parse().unwrap();
    assert_eq!(issued.check(token.cluster, "key", 0), Ok(()));
    assert!(issued.check(token.cluster, "other key", 0).is_err());
}

// ---- requests and responses ----

/// A message between nodes round-trips, and so does what its receiver makes of it.
fn peer_messages(data: &[u8]) {
    let Some(again) = reencode_message(Bytes::copy_from_slice(data)) else {
        return;
    };
    let message = peer::Message::decode(data).unwrap();
    assert_eq!(peer::Message::decode(&again[..]).unwrap(), message);
    let envelopes = || [data, &again[..]].map(|bytes| control::Envelope::decode(bytes).unwrap());
    match message.content.unwrap() {
        Content::Request(peer::PeerRequest {
            what: Some(what), ..
        }) => raft_request(what),
        Content::Reply(peer::Reply { what: Some(what) }) => response(what),
        Content::Request(_) => {
            let [sent, again] = envelopes();
            assert_eq!(sent.request, again.request);
            if let Some(control::request::What::Append(piece)) = sent.request.unwrap().what {
                appended_piece(piece);
            }
        }
        Content::Reply(_) => {
            let [sent, again] = envelopes();
            assert_eq!(sent.response, again.response);
        }
    }
}

fn raft_request(sent: peer_request::What) {
    let Some(once) = reencode_request(sent.clone()) else {
        return;
    };
    assert_eq!(reencode_request(once.clone()).as_ref(), Some(&once));
    if let (peer_request::What::Append(sent), peer_request::What::Append(once)) = (sent, once) {
        assert_eq!(
            (sent.vote, sent.previous, sent.committed, sent.entries.len()),
            (once.vote, once.previous, once.committed, once.entries.len())
        );
        for (sent, once) in sent.entries.iter().zip(&once.entries) {
            assert!(sent.id == once.id && once.payload_len as usize <= once.data.len());
            // Only commands keep their encoding.
            assert!(sent.data[0] == 0 || sent == once);
        }
    }
}

fn response(what: reply::What) {
    match what {
        reply::What::Proposed(peer::Proposed {
            outcome: Some(proposed::Outcome::Answer(answer)),
            ..
        }) => {
            if let Ok(result) = ApplyResult::of_wire(answer) {
                assert_eq!(ApplyResult::of_wire(result.to_wire()).unwrap(), result);
            }
        }
        reply::What::Directory(directory) => {
            let once = ClusterState::of_wire(directory).to_wire();
            assert_eq!(ClusterState::of_wire(once.clone()).to_wire(), once);
        }
        _ => {}
    }
}

/// Blocks for a drive are accepted only unchanged.
fn appended_piece(mut piece: append::Piece) {
    let file = piece.file.clone().unwrap_or_default();
    let mut bytes = piece.bytes.to_vec();
    if let Some(name) = FragmentName::parse(VShard(file.vshard as u8), &file.name) {
        let checksums = SlotBlocks {
            pack: name.pack,
            slot: name.slot,
            block_bytes: PAGE_BLOCK_BYTES,
        };
        checksums.stamp(piece.offset.min(u64::MAX / 2), &mut bytes);
    }
    piece.bytes = Bytes::copy_from_slice(&bytes);
    if piece_from_wire(piece.clone()).is_ok() && !bytes.is_empty() {
        bytes[0] ^= 1;
        piece.bytes = bytes.into();
        assert!(piece_from_wire(piece).is_err());
    }
}

// ---- replicated state ----

/// The rows of a group, and the index of its last entry.
#[derive(Clone)]
struct GroupRows {
    id: GroupId,
    index: u64,
    rows: BTreeMap<Bytes, Bytes>,
}

impl View for GroupRows {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(self.rows.get(key).cloned())
    }

    fn scan<'a>(&'a self, from: &[u8], to: &[u8]) -> RowIter<'a> {
        let to = Bytes::copy_from_slice(to);
        let rows = self.rows.range(Bytes::copy_from_slice(from)..);
        let rows = rows.take_while(move |(key, _)| to.is_empty() || **key < to);
        Box::new(rows.map(|(key, row)| Ok((key.clone(), row.clone()))))
    }
}

/// The epoch of all shards, as in the golden entries.
const VSHARD_EPOCH: u64 = 4;

impl GroupRows {
    fn new(id: GroupId, vshards: Vec<u32>) -> GroupRows {
        let mut group = GroupRows {
            id,
            index: 0,
            rows: BTreeMap::new(),
        };
        group.run(Body::FormGroup(wire::FormGroup {
            members: vec![1],
            vshards,
            vshard_epoch: VSHARD_EPOCH,
            incarnation: 2,
        }));
        group
    }

    fn next_context(&self) -> GroupContext {
        GroupContext {
            id: self.id,
            index: self.index + 1,
            term: 1,
        }
    }

    /// Applies an entry, which must neither halt the group nor falsify its digest.
    fn commit(&mut self, entry: &Entry) -> Applied {
        let applied = apply(&*self, &self.next_context(), entry).unwrap();
        self.index += 1;
        let mut sum = 0_u128;
        for (key, row) in &applied.changes {
            let old = match row {
                Some(row) => self.rows.insert(key.clone(), row.clone()),
                None => self.rows.remove(key),
            };
            sum = sum.wrapping_add(digest::delta(key, old.as_deref(), row.as_deref()));
        }
        assert_eq!(sum, applied.digest);
        applied
    }

    /// Applies a command that must succeed.
    fn run(&mut self, body: Body) {
        let entry = Entry {
            now_ms: 1,
            body: Some(body),
            ..Entry::default()
        };
        let result = self.commit(&entry).answer;
        assert!(matches!(result, ApplyResult::Done(_)), "{result:?}");
    }
}

static DATA_GROUP: LazyLock<GroupRows> =
    LazyLock::new(|| GroupRows::new(GroupId(3), (0..=255).collect()));

/// The kind of group, then `Entry` messages that other nodes forward to its leader. The leader's time
/// replaces the sender's, no entry halts the group, and the fast path equals the general one.
fn entries(data: &[u8]) {
    let (kind, data) = choice(data);
    let mut group = if kind & 1 == 0 {
        GroupRows::clone(&DATA_GROUP)
    } else {
        GroupRows::new(GroupId::DIRECTORY, Vec::new())
    };
    for message in parts(data) {
        let sent = Entry::decode(message);
        let payload_len = sent.as_ref().map_or(0, |sent| sent.payload_len.min(4096));
        let mut bytes = Vec::<u8>::new();
        prost::encode_length_delimiter(message.len(), &mut bytes).unwrap();
        bytes.extend_from_slice(message);
        bytes.resize(bytes.len() + payload_len as usize, 0);
        let now_ms = sent.as_ref().map_or(0, |sent| sent.now_ms % (1 << 44)) + 1;
        let Ok(forwarded) = entry::with_time(&Bytes::from(bytes), now_ms) else {
            continue;
        };
        let mut expected = sent.unwrap();
        expected.now_ms = now_ms;
        assert_eq!(entry::decode(&forwarded.bytes).unwrap().entry, expected);
        assert_eq!(forwarded.needs, needed_by(expected.body.as_ref().unwrap()));

        let fast = plain_puts::apply(&group, &group.next_context(), &forwarded.bytes);
        let applied = group.commit(&expected);
        if let Some((fast, _)) = fast {
            assert_eq!(fast, applied);
        }
        let result = applied.answer;
        assert!(applied.changes.is_empty() || !matches!(result, ApplyResult::TryAgain(_)));
        assert_eq!(ApplyResult::of_wire(result.to_wire()).unwrap(), result);
    }
}

/// A group whose bucket 1 has versions and delete markers, without and with a key index.
static LISTED_GROUPS: LazyLock<[GroupRows; 2]> = LazyLock::new(|| {
    let mut group = GroupRows::clone(&DATA_GROUP);
    let facts = Some(row::Facts {
        bucket: 1,
        tenant: 1,
        epoch: 1,
        versioning: row::Versioning::Enabled as i32,
        ..row::Facts::default()
    });
    group.run(Body::SetFacts(wire::SetFacts { facts }));
    let target = |key: &'static str| {
        Some(wire::Target {
            bucket: 1,
            key: Bytes::from(key),
            epoch: 1,
            vshard_epoch: VSHARD_EPOCH,
            origin: Bytes::new(),
        })
    };
    for key in ["a", "a", "a\0", "a/b", "a/c/d", "a/c/e", "b/", "b/x", "c"] {
        group.run(Body::Put(wire::Put {
            target: target(key),
            version: Some(wire::NewVersion::default()),
            ..wire::Put::default()
        }));
    }
    for key in ["a/b", "c"] {
        group.run(Body::Delete(wire::Delete {
            target: target(key),
            conditions: None,
        }));
    }
    let mut indexed = group.clone();
    indexed.run(command::build_key_index());
    [group, indexed]
});

/// A request for a page of a listing, then another node's response. The request round-trips, and a page
/// is sorted, within the prefix and no longer than requested.
fn listing(data: &[u8]) {
    let parts = parts(data);
    let Ok(Ok(listing)) = PageRequest::decode(parts[0]).map(GroupListing::from_wire) else {
        return;
    };
    let sent = listing.to_wire(GroupId(3));
    let again = GroupListing::from_wire(sent.clone()).unwrap();
    assert_eq!(again.to_wire(GroupId(3)), sent);
    for group in LISTED_GROUPS.iter() {
        let page = listing.read(group).unwrap();
        let keys: Vec<&Bytes> = page.lines.iter().map(|line| &line.key).collect();
        assert!(keys.is_sorted() && keys.len() <= sent.max.max(1) as usize);
        assert!(keys.iter().all(|key| key.starts_with(&sent.prefix)));
        listing.parse(page).unwrap();
    }
    if let Some(Ok(page)) = parts.get(1).map(|part| Page::decode(*part)) {
        let (lines, is_truncated) = (page.lines.len(), page.truncated);
        if let Ok(Lookup::Known(page)) = listing.parse(page) {
            assert!(page.items.len() == lines && page.resume.is_some() == is_truncated);
        }
    }
}

fn receive(manifest: &Bytes, files: &[Vec<u8>]) -> Result<ReceivedCheckpoint, EngineError> {
    sim::run(1, async {
        let disk = Arc::new(MemoryDisk::default());
        let incoming = IncomingCheckpoint::begin(disk, "/received".into(), manifest).await?;
        for (number, file) in files.iter().enumerate() {
            let piece = Bytes::copy_from_slice(file);
            incoming.write(number, 0, piece).await?;
        }
        incoming.finish(true).await
    })
}

/// Whether the manifest keeps its lengths and checksums of files, the manifest after its own checksum,
/// then the kind and body of each block. An accepted snapshot has exactly the bytes that were sent, and
/// is rejected if one of them changes.
fn raft_snapshot(data: &[u8]) {
    use BlockKind::{Data, Filter, Footer, Index, Root};
    let (flags, data) = choice(data);
    let parts = parts(data);
    let mut manifest = b"mkvmanif".to_vec();
    manifest.extend(crc32c(parts[0]).to_le_bytes());
    manifest.extend_from_slice(parts[0]);
    let Ok(mut manifest) = EngineManifest::decode("manifest", &Bytes::from(manifest)) else {
        return;
    };
    let (mut blocks, mut files) = (parts[1..].iter(), Vec::new());
    for run in &mut manifest.sstables {
        let mut file = Vec::<u8>::new();
        for block in blocks.by_ref() {
            let (kind, body) = choice(block);
            let kind = [Footer, Data, Index, Root, Filter][usize::from(kind % 5)];
            let block = seal(kind, run.id, file.len() as u64, body);
            file.extend_from_slice(&block);
            if kind == Footer {
                break;
            }
        }
        if flags & 1 == 0 {
            (run.len, run.crc64) = (file.len() as u64, crc64(&file));
        }
        files.push(file);
    }
    let manifest = manifest.encode();
    let Ok(received) = receive(&manifest, &files) else {
        return;
    };
    let rows = received.rows();
    for (number, file) in files.iter().enumerate() {
        assert!(rows.read(number, 0, usize::MAX).unwrap()[..] == file[..]);
    }
    // The receiver does not verify what is in the blocks, so these may fail.
    let _ = AppliedMark::decode(received.applied()).and_then(|mark| voters_of(&mark));
    let _ = references_of_all_vshards(&rows, &mut |_| {});
    for (key, _) in rows.scan(b"", b"").take(64).flatten() {
        let _ = rows.get(&key);
    }
    if let Some(file) = files.last_mut() {
        let at = crc32c(data) as usize % file.len();
        file[at] ^= 1;
        assert!(receive(&manifest, &files).is_err());
    }
}
