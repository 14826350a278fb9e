//! Finds the files of the data directory at one instant, while the node keeps writing.
//!
//! ```text
//!   read the small files, list the segments ── the log's durable ends ── open ── read and list again: the same?
//! ```
//! Small files are replaced atomically, SSTables never change, and segments only grow. If the two
//! readings agree, those files and the log up to its durable ends are what a power cut would have left.
//!
//! Always true: a file that is missing or unreadable fails the capture. It never makes a smaller one.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use minikv_base::env::descriptors;
use minikv_base::env::disk::{Disk, File, Open};
use minikv_proto::snapshot::SmallFile;
use minikv_storage::engine::manifest::{CURRENT, CurrentFile, EngineManifest};
use minikv_storage::log::{Log, Position, SegmentInfo, Stream};

use crate::node::DriveNode;

/// Each may have a mirror copy. The others are rewritten at a start, or are not needed.
const SMALL_FILES: [&str; 11] = [
    IDENTITY,
    "boot",
    "boots",
    "clock",
    "drives",
    "hosted",
    "log.manifest",
    "peer-keys",
    "snapshots",
    "users.toml",
    TRIAL_MARKER,
];
/// An empty file that marks a data directory that has been served with `--trial`.
pub const TRIAL_MARKER: &str = "minikv-trial";
pub(super) const IDENTITY: &str = "identity";
pub(super) const KEY_RING: &str = "keyring.toml";
pub(super) const CA_CERTIFICATE: &str = "tls/ca.pem";
const KEY_FILES: [&str; 4] = [KEY_RING, "node.pem", "tls/ca-key.pem", CA_CERTIFICATE];
/// The length of a segment's header.
const HEADER_LEN: u64 = 4096;
/// An open file keeps its space in the data directory after it is deleted.
const MAX_OPEN_FILES: usize = 512;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FileKind {
    Table {
        crc64: u64,
    },
    SealedSegment,
    /// A segment of which this many bytes are durable.
    OpenSegment(u64),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct LargeFile {
    pub path: String,
    pub len: u64,
    pub kind: FileKind,
}

pub(super) struct Capture {
    pub small: Vec<SmallFile>,
    pub large: Vec<LargeFile>,
    /// The files that must be copied, by path: each with its mirror copy, if it has one.
    pub opened: BTreeMap<String, Vec<Arc<dyn File>>>,
    /// Whether that is all of them.
    pub is_complete: bool,
}

#[derive(PartialEq)]
struct Listing {
    small: Vec<SmallFile>,
    tables: Vec<LargeFile>,
    segments: Vec<SegmentInfo>,
}

/// `None` if the files changed in the meantime. Blocks the calling thread.
pub(super) fn capture(
    node: &DriveNode,
    with_keys: bool,
    is_copied: &dyn Fn(&LargeFile) -> bool,
) -> io::Result<Option<Capture>> {
    let listing = list(node, with_keys)?;
    let ends = durable_ends(&node.log);
    let end_of = |stream| ends[usize::from(stream == Stream::Blob)];
    // The log's manifest names a new segment before the durable end enters it.
    let is_ahead = |one: &SegmentInfo| !one.open && one.number >= end_of(one.stream).segment();
    if listing.segments.iter().any(is_ahead) {
        return Ok(None);
    }
    let segments = listing.segments.iter().map(|one| {
        let end = end_of(one.stream);
        let kind = match one.number.cmp(&end.segment()) {
            std::cmp::Ordering::Less => FileKind::SealedSegment,
            std::cmp::Ordering::Equal => FileKind::OpenSegment(HEADER_LEN.max(end.offset().into())),
            std::cmp::Ordering::Greater => FileKind::OpenSegment(HEADER_LEN),
        };
        let (path, len) = (format!("log/{}", one.file_name()), one.length.into());
        LargeFile { path, len, kind }
    });
    // Segments first, because they are deleted sooner.
    let large: Vec<LargeFile> = segments.chain(listing.tables.iter().cloned()).collect();
    let missing: Vec<&LargeFile> = large.iter().filter(|file| !is_copied(file)).collect();
    let mut opened = BTreeMap::new();
    for file in missing.iter().take(descriptors::share(MAX_OPEN_FILES, 8)) {
        opened.insert(file.path.clone(), open(node, file)?);
    }
    let is_complete = opened.len() == missing.len();
    let is_unchanged = list(node, with_keys)? == listing;
    Ok(is_unchanged.then_some(Capture {
        small: listing.small,
        large,
        opened,
        is_complete,
    }))
}

/// Those of the meta and the blob stream, at one instant.
fn durable_ends(log: &Log) -> [Position; 2] {
    loop {
        let ends = [Stream::Meta, Stream::Blob].map(|stream| log.durable_end(stream));
        if log.durable_end(Stream::Meta) == ends[0] {
            return ends;
        }
    }
}

fn open(node: &DriveNode, file: &LargeFile) -> io::Result<Vec<Arc<dyn File>>> {
    let open = |path: &str| {
        let opened = node.disk.open(&node.data_dir.join(path), Open::Read);
        opened.map_err(|error| naming(path, &error))
    };
    let first = open(&file.path);
    let is_table = matches!(file.kind, FileKind::Table { .. });
    match is_table.then(|| open(&twin(&file.path))) {
        Some(Ok(twin)) => Ok(first.into_iter().chain([twin]).collect()),
        _ => Ok(vec![first?]),
    }
}

pub(super) fn twin(path: &str) -> String {
    format!("{path}.twin")
}

fn naming(path: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{path}: {error}"))
}

pub(super) fn read_file(disk: &dyn Disk, dir: &Path, path: &str) -> io::Result<Bytes> {
    let read = || {
        let file = disk.open(&dir.join(path), Open::Read)?;
        let mut content = vec![0; file.len()? as usize];
        let len = file.read_at(&mut content, 0)?;
        content.truncate(len);
        Ok(content.into())
    };
    read().map_err(|error| naming(path, &error))
}

fn list(node: &DriveNode, with_keys: bool) -> io::Result<Listing> {
    let (disk, dir) = (&*node.disk, &node.data_dir);
    let mut listing = Listing {
        small: Vec::new(),
        tables: Vec::new(),
        segments: node.log.segments(),
    };
    let mirrored = SMALL_FILES
        .iter()
        .flat_map(|name| [(*name).to_owned(), twin(name)]);
    let keys = KEY_FILES.iter().filter(|_| with_keys);
    for path in mirrored.chain(keys.map(|name| (*name).to_owned())) {
        match read_file(disk, dir, &path) {
            Ok(content) => listing.small.push(SmallFile {
                path,
                content,
                twin: false,
            }),
            Err(error) if error.kind() == ErrorKind::NotFound && path != IDENTITY => {}
            Err(error) => return Err(error),
        }
    }
    let groups = node.router.groups.all();
    let stores = groups.map(|group| format!("groups/{}", group.id));
    for store in stores.chain(["places".to_owned()]) {
        list_store(disk, dir, &store, &mut listing)?;
    }
    Ok(listing)
}

/// Adds the current manifest of an SSTable store, and the files that it names.
fn list_store(disk: &dyn Disk, dir: &Path, store: &str, listing: &mut Listing) -> io::Result<()> {
    let path = format!("{store}/{CURRENT}");
    let decode = |bytes: &Bytes| CurrentFile::decode(CURRENT, bytes).ok();
    let (current, file) = read_intact(disk, dir, path, decode)?;
    listing.small.push(file);

    let name = EngineManifest::file_name(current.generation, false);
    let decode = |bytes: &Bytes| {
        let is_named = CurrentFile::of(current.generation, bytes) == current;
        EngineManifest::decode(&name, bytes)
            .ok()
            .filter(|_| is_named)
    };
    let (manifest, file) = read_intact(disk, dir, format!("{store}/{name}"), decode)?;
    listing.small.push(file);
    listing
        .tables
        .extend(manifest.sstables.iter().map(|run| LargeFile {
            path: format!("{store}/{}", run.file_name(false)),
            len: run.len,
            kind: FileKind::Table { crc64: run.crc64 },
        }));
    Ok(())
}

/// Reads a file or, if that is damaged, its mirror copy.
fn read_intact<T>(
    disk: &dyn Disk,
    dir: &Path,
    path: String,
    decode: impl Fn(&Bytes) -> Option<T>,
) -> io::Result<(T, SmallFile)> {
    let read = |path: &str| {
        let content = read_file(disk, dir, path)?;
        let corrupt = || io::Error::new(ErrorKind::InvalidData, format!("{path} is corrupt"));
        Ok::<_, io::Error>((decode(&content).ok_or_else(corrupt)?, content))
    };
    let (decoded, content) = read(&path).or_else(|error| read(&twin(&path)).or(Err(error)))?;
    let file = SmallFile {
        path,
        content,
        twin: true,
    };
    Ok((decoded, file))
}
