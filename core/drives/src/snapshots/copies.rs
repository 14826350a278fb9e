//! The snapshots on one drive: their manifests, and the copies of SSTables and segments that they share.
//!
//! ```text
//!   append what is new to each copy ── fsync ── write the manifest ── rename ── remove what no manifest names
//! ```
//! Always true:
//! * the bytes that a manifest names never change. A copy only grows, and only from the file that it
//!   was begun from;
//! * a manifest is removed before its copies.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use minikv_base::env::disk::{File, Open};
use minikv_base::env::{clock, random, task};
use minikv_proto::snapshot::{CopiedFile, Manifest};
use minikv_state::entry::crc64;
use minikv_storage::drive::{Drive, DriveError};

use super::capture::{FileKind, LargeFile};
use super::format::{self, DRAFT, SnapshotPoint, copy_name, extend_crc64};
use crate::node::DriveNode;

/// The most bytes in one read or write.
pub(super) const PIECE: u64 = 8 << 20;
const TAIL_LEN: u64 = 4096;
/// The most bytes that are verified before one snapshot.
const VERIFIED_AT_ONCE: u64 = 1 << 30;

#[derive(Debug, thiserror::Error)]
pub(super) enum SnapshotError {
    #[error("cannot read the data directory: {0}")]
    DataDir(#[from] io::Error),
    #[error("cannot write to the drive: {0}")]
    Drive(#[from] DriveError),
    #[error("the drive needs {} MiB more free space", .0.div_ceil(1 << 20))]
    NoSpace(u64),
}

pub(super) struct Copies {
    drive: Arc<Drive>,
    /// Oldest first.
    pub manifests: Vec<Manifest>,
    /// The copies that the next snapshot can use, by the path of their original.
    pub reusable: BTreeMap<String, CopiedFile>,
    /// Whether a copy that the newest manifest names is missing or corrupt.
    pub is_damaged: bool,
    /// Whether the drive may have any snapshot file.
    pub has_files: bool,
}

/// The bytes of `file` that are not in `copy` yet, at most. `None` if the copy is up to date.
pub(super) fn missing_bytes(copy: Option<&CopiedFile>, file: &LargeFile) -> Option<u64> {
    let copy = copy.filter(|copy| is_prefix(copy, file));
    let stored = copy.map_or(0, |copy| copy.stored);
    match file.kind {
        FileKind::OpenSegment(end) => (copy.is_none() || stored < end).then(|| end - stored),
        _ if copy.is_some_and(|copy| copy.complete) => None,
        _ => Some(file.len.saturating_sub(stored)),
    }
}

fn is_prefix(copy: &CopiedFile, file: &LargeFile) -> bool {
    copy.len == file.len
        && match file.kind {
            FileKind::Table { crc64 } => copy.crc64 == crc64,
            FileKind::SealedSegment => true,
            FileKind::OpenSegment(end) => !copy.complete && copy.stored <= end,
        }
}

async fn read_source(file: &Arc<dyn File>, at: u64, len: u64) -> io::Result<Bytes> {
    file.readable().await;
    let file = file.clone();
    task::blocking(move || {
        let mut bytes = vec![0; len as usize];
        if file.read_uncached_at(&mut bytes, at)? < bytes.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(bytes.into())
    })
    .await
}

async fn tail_crc64(file: &Arc<dyn File>, end: u64) -> io::Result<u64> {
    let len = end.min(TAIL_LEN);
    Ok(crc64(&read_source(file, end - len, len).await?))
}

/// Where the zeros at the end of a segment begin.
async fn end_of_data(file: &Arc<dyn File>, mut end: u64) -> io::Result<u64> {
    while end > 0 {
        let start = end.saturating_sub(1 << 20);
        let bytes = read_source(file, start, end - start).await?;
        if let Some(last) = bytes.iter().rposition(|byte| *byte != 0) {
            return Ok(start + last as u64 + 1);
        }
        end = start;
    }
    Err(io::Error::other("a log segment has only zeros"))
}

impl Copies {
    /// Reads the drive's manifests. A corrupt one is ignored, and is removed with the next snapshot.
    pub(super) async fn load(
        node: &Arc<DriveNode>,
        drive: Arc<Drive>,
    ) -> Result<Copies, DriveError> {
        let (files, mut manifests) = (drive.snapshot_files().await?, Vec::new());
        let has_files = !files.is_empty();
        for (name, len) in files {
            if SnapshotPoint::parse(&name).is_none() {
                continue;
            }
            let read = drive.read_snapshot(&name, 0, len).await.and_then(|bytes| {
                format::decode_manifest(&bytes)
                    .map_err(|what| DriveError::Damaged(what.to_string()))
            });
            match read {
                Ok(manifest) => manifests.push(manifest),
                Err(DriveError::Damaged(what)) => tracing::warn!(name, what, "ignoring a snapshot"),
                Err(error) => return Err(error),
            }
        }
        manifests.sort_by_key(SnapshotPoint::of_manifest);
        let mut copies = Copies {
            drive,
            manifests,
            reusable: BTreeMap::new(),
            is_damaged: false,
            has_files,
        };
        let newest = copies.manifests.last().map(|newest| newest.copied.clone());
        for copy in newest.unwrap_or_default() {
            // An SSTable's name has a nonce, but an old data directory reuses the names of segments.
            if copy.twin || is_from_this_log(node, &copy).await {
                copies.reusable.insert(copy.path.clone(), copy);
            }
        }
        Ok(copies)
    }

    /// About how much space the copies take.
    pub(super) fn bytes(&self) -> u64 {
        let copies = self.manifests.iter().flat_map(|one| &one.copied);
        let lengths: BTreeMap<u64, u64> = copies.map(|copy| (copy.copy, copy.stored)).collect();
        lengths.values().sum()
    }

    /// Forgets the copies that are missing, and those that are corrupt among some that were last
    /// verified before `due_ms`.
    pub(super) async fn check(&mut self, due_ms: u64) -> Result<(), DriveError> {
        let lengths: BTreeMap<_, _> = self.drive.snapshot_files().await?.into_iter().collect();
        let (mut verified, mut damaged) = (0, Vec::new());
        for copy in self.reusable.values_mut() {
            let mut is_intact = lengths.get(&copy_name(copy)) >= Some(&copy.stored);
            if is_intact && copy.verified_ms < due_ms && verified < VERIFIED_AT_ONCE {
                verified += copy.stored;
                is_intact = verify(&self.drive, copy).await?;
                copy.verified_ms = clock::wall_ms();
            }
            if !is_intact {
                tracing::error!(path = %self.drive.path().display(), file = copy.path, "a snapshot is damaged, and is written again");
                damaged.push(copy.path.clone());
            }
        }
        self.is_damaged |= !damaged.is_empty();
        self.reusable.retain(|path, _| !damaged.contains(path));
        Ok(())
    }

    /// Brings the copy of `file` up to date from the first of `sources` that is intact, if that
    /// leaves `kept` bytes free.
    pub(super) async fn update(
        &mut self,
        file: &LargeFile,
        sources: &[Arc<dyn File>],
        kept: u64,
    ) -> Result<(), SnapshotError> {
        let earlier = self.reusable.get(&file.path);
        let earlier = earlier.filter(|copy| is_prefix(copy, file));
        let mut cause = io::Error::other("checksum mismatch");
        for source in sources {
            let copy = earlier.cloned().unwrap_or_else(|| CopiedFile {
                path: file.path.clone(),
                copy: random::u64(),
                len: file.len,
                twin: matches!(file.kind, FileKind::Table { .. }),
                verified_ms: clock::wall_ms(),
                ..CopiedFile::default()
            });
            match self.extend(copy, file, source, kept).await {
                Ok(copy) if is_prefix(&copy, file) => {
                    self.reusable.insert(file.path.clone(), copy);
                    return Ok(());
                }
                Ok(_) => {}
                Err(SnapshotError::DataDir(error)) => cause = error,
                Err(error) => return Err(error),
            }
        }
        Err(io::Error::other(format!("{}: {cause}", file.path)).into())
    }

    async fn extend(
        &self,
        mut copy: CopiedFile,
        file: &LargeFile,
        source: &Arc<dyn File>,
        kept: u64,
    ) -> Result<CopiedFile, SnapshotError> {
        let end = match file.kind {
            FileKind::Table { .. } => file.len,
            FileKind::SealedSegment => end_of_data(source, file.len).await?,
            FileKind::OpenSegment(end) => end,
        };
        let name = copy_name(&copy);
        while copy.stored < end {
            let bytes = read_source(source, copy.stored, PIECE.min(end - copy.stored)).await?;
            let (len, crc64) = (bytes.len() as u64, extend_crc64(copy.crc64, &bytes));
            let written = self.drive.write_snapshot(&name, copy.stored, bytes, kept);
            written.await?;
            (copy.stored, copy.crc64) = (copy.stored + len, crc64);
        }
        copy.tail_crc64 = tail_crc64(source, copy.stored).await?;
        copy.complete = !matches!(file.kind, FileKind::OpenSegment(_));
        Ok(copy)
    }

    /// Makes a snapshot durable. It replaces one of the same point.
    pub(super) async fn publish(&mut self, manifest: Manifest) -> Result<(), DriveError> {
        let (point, drive) = (SnapshotPoint::of_manifest(&manifest), &self.drive);
        let bytes = format::encode_manifest(&manifest);
        drive.write_snapshot(DRAFT, 0, bytes, 0).await?;
        drive
            .publish_snapshot(DRAFT, &point.manifest_name())
            .await?;
        let manifests = &mut self.manifests;
        manifests.retain(|other| SnapshotPoint::of_manifest(other) != point);
        manifests.push(manifest);
        self.is_damaged = false;
        Ok(())
    }

    /// Gives up the copies that no manifest names yet.
    pub(super) fn abandon_new_copies(&mut self) {
        let named = self.manifests.iter().flat_map(|one| &one.copied);
        let named: BTreeSet<u64> = named.map(|copy| copy.copy).collect();
        self.reusable.retain(|_, copy| named.contains(&copy.copy));
    }

    /// Removes all files that belong neither to `manifests` nor to the next snapshot.
    pub(super) async fn remove_unused(&self) -> Result<(), DriveError> {
        let named = self.manifests.iter().flat_map(|one| &one.copied);
        let mut used: BTreeSet<String> =
            named.chain(self.reusable.values()).map(copy_name).collect();
        let points = self.manifests.iter().map(SnapshotPoint::of_manifest);
        used.extend(points.map(SnapshotPoint::manifest_name));
        let names = self.drive.snapshot_files().await?.into_iter();
        let unused = names.map(|(name, _)| name);
        let unused = unused.filter(|name| format::is_snapshot_file(name) && !used.contains(name));
        let (manifests, copies) = unused.partition(|name| SnapshotPoint::parse(name).is_some());
        self.drive.remove_snapshot_files(manifests).await?;
        self.drive.remove_snapshot_files(copies).await
    }
}

/// A file that cannot be read is copied again, which reports the error.
async fn is_from_this_log(node: &Arc<DriveNode>, copy: &CopiedFile) -> bool {
    let (disk, path) = (node.disk.clone(), node.data_dir.join(&copy.path));
    match task::blocking(move || disk.open(&path, Open::Read)).await {
        Ok(file) => tail_crc64(&file, copy.stored).await.ok() == Some(copy.tail_crc64),
        Err(_) => false,
    }
}

/// Whether a copy is intact.
async fn verify(drive: &Drive, copy: &CopiedFile) -> Result<bool, DriveError> {
    let (name, mut crc64) = (copy_name(copy), 0);
    for at in (0..copy.stored).step_by(PIECE as usize) {
        match drive
            .read_snapshot(&name, at, PIECE.min(copy.stored - at))
            .await
        {
            Ok(bytes) => crc64 = extend_crc64(crc64, &bytes),
            Err(DriveError::Damaged(_)) => return Ok(false),
            Err(error) => return Err(error),
        }
    }
    Ok(crc64 == copy.crc64)
}
