//! Receiving a snapshot from another member, and cleaning up after it was installed.
//!
//! Always true:
//! * `receive` changes no row: the files stay in a separate directory until openraft installs them;
//! * `receive` keeps no list of all payloads in memory. For an entry beyond this replica's log, the
//!   payload's location is recorded as the payload arrives. If the snapshot is never installed,
//!   applying that entry replaces the location, or the cleanup after a later snapshot removes it;
//! * when `receive` returns, the files are durable here, and so are all payloads that their rows
//!   reference and this replica lacked;
//! * the receive directory is removed last. If startup finds it, the cleanup is repeated.
//!
//! Elsewhere: when a snapshot is fetched and installed (`group::install`), the sending side (`snapshot_sender`).

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_base::env::disk::{Disk, remove_or_set_aside};
use minikv_base::ids::{ChunkId, PayloadId, StageId, VShard};
use minikv_proto::peer::{self, payload};
use minikv_state::read::{self, Reference};
use minikv_storage::engine::incoming::{IncomingCheckpoint, ReceivedCheckpoint};
use minikv_storage::engine::manifest::EngineManifest;
use minikv_storage::engine::{EngineError, View};
use minikv_storage::log::{Hold, LogItem, LogLocation, OverlayLoan};
use tokio::sync::MutexGuard;

use super::payload_set::PayloadSet;
use super::snapshot_sender::{PIECE_BYTES, SnapshotError, SnapshotSource};
use super::{AppliedMark, Replica};

/// Payloads requested per message.
const MAX_PAYLOADS_ASKED: usize = 256;
/// Items of the location index that are read together.
const PAGE: usize = 4096;

/// The directory into which a group's snapshots are received, on the engine's disk.
#[derive(Clone)]
pub struct SnapshotDir {
    pub disk: Arc<dyn Disk>,
    pub dir: PathBuf,
}

/// A snapshot that is durable here, with all data that its rows reference.
pub struct ReceivedSnapshot {
    pub prepared: ReceivedCheckpoint,
    /// Fetched payloads of entries within this replica's log. Their locations are recorded just
    /// before the installation, because until then openraft may truncate those entries and remove
    /// the same locations.
    pub payloads: Vec<(LogItem, Option<LogLocation>)>,
    /// Keeps the location index from being marked complete past those payloads until they are
    /// recorded.
    pub _holds: Vec<Hold>,
    /// Space for the new manifest.
    pub _loan: Option<OverlayLoan>,
}

/// A guard that lets one group at a time create its receive directory.
///
/// A failed fsync can lose every new name in a directory, and a later fsync does not bring it back.
/// The groups share the parent, so each makes its names durable or removes them before the next begins.
struct DirectoryCreation<'a> {
    replica: &'a Replica,
    /// False for an older directory, which may record that a cleanup is due.
    remove_on_drop: bool,
    _lock: MutexGuard<'a, ()>,
}

impl<'a> DirectoryCreation<'a> {
    async fn begin(replica: &'a Replica) -> io::Result<DirectoryCreation<'a>> {
        let lock = replica.store.creating_snapshot_dir.lock().await;
        Ok(DirectoryCreation {
            replica,
            remove_on_drop: !has_directory(replica)?,
            _lock: lock,
        })
    }

    fn keep(&mut self) {
        self.remove_on_drop = false;
    }
}

impl Drop for DirectoryCreation<'_> {
    fn drop(&mut self) {
        if self.remove_on_drop
            && let Err(error) = remove_received(self.replica)
        {
            tracing::warn!(group = %self.replica.id, %error, "could not remove the files of a received snapshot");
        }
    }
}

/// Fetches a checkpoint and the payloads that it references. Durable when this returns; no row has
/// changed yet.
pub fn receive<'a>(
    replica: &'a Replica,
    source: &'a dyn SnapshotSource,
    manifest: &'a Bytes,
) -> BoxFuture<'a, Result<ReceivedSnapshot, SnapshotError>> {
    Box::pin(async move {
        let loan = replica.store.room_for_checkpoint()?;
        let SnapshotDir { disk, dir } = &replica.snapshot_dir;
        let sstables = EngineManifest::decode("received manifest", manifest)?.sstables;
        let above = dir.parent().unwrap_or(dir);
        let mut creation = DirectoryCreation::begin(replica).await?;
        disk.create_dir_all(above)?;
        let lengths: Vec<u64> = sstables.into_iter().map(|run| run.len).collect();
        check_space(&lengths, disk.space(above)?.free)?;
        let incoming = IncomingCheckpoint::begin(disk.clone(), dir.clone(), manifest).await?;
        for dir in above.ancestors().take(2) {
            disk.sync_dir(dir).await?;
        }
        creation.keep();
        drop(creation);
        for (file, len) in lengths.into_iter().enumerate() {
            let mut at = 0;
            while at < len {
                let piece = paced(replica, source.piece(file, at)).await?;
                if piece.is_empty() {
                    let what = format!("file {file} ends at {at} instead of {len}");
                    return Err(SnapshotError::Unexpected(what));
                }
                let got = piece.len() as u64;
                incoming.write(file, at, piece).await?;
                at += got;
            }
        }
        let prepared = incoming.finish(true).await?;
        let mut received = ReceivedSnapshot {
            prepared,
            payloads: Vec::new(),
            _holds: Vec::new(),
            _loan: loan,
        };
        minikv_base::planted!("half-installed-snapshot" => return Ok(received));
        fetch_payloads(replica, source, &mut received).await?;
        Ok(received)
    })
}

/// Requires three times the size of a checkpoint's files: two copies of each, plus a margin for the
/// payloads and for other writers.
fn check_space(lengths: &[u64], free: u64) -> Result<(), SnapshotError> {
    let bytes = lengths.iter().copied().fold(0, u64::saturating_add);
    if free / 3 < bytes {
        return Err(SnapshotError::NoRoom { free, bytes });
    }
    Ok(())
}

/// Fetches one message within the repair budget.
async fn paced<T>(replica: &Replica, fetch: impl Future<Output = T>) -> T {
    replica
        .store
        .repair_budget
        .run(PIECE_BYTES as u32, fetch)
        .await
}

/// The last index that this member has applied or has in its log.
fn log_end(replica: &Replica) -> u64 {
    let last = replica.store.log.log_state(replica.id).last;
    last.map_or(0, |at| at.index).max(replica.applied())
}

/// Fetches the payloads that the snapshot references and this replica lacks. A payload of an entry
/// that is not applied here counts as missing even if the entry is in the log: openraft may
/// truncate or purge the log, which removes the payload's location. A payload beyond the log that has
/// a location was fetched by an earlier attempt, possibly from another leader, and is kept.
async fn fetch_payloads(
    replica: &Replica,
    source: &dyn SnapshotSource,
    received: &mut ReceivedSnapshot,
) -> Result<(), SnapshotError> {
    let (locations, applied, end) = (
        &replica.store.locations,
        replica.applied(),
        log_end(replica),
    );
    let named = named_payloads(&received.prepared.rows())?;
    let (mut unchecked, mut names) = (named.iter(), Vec::new());
    loop {
        while names.len() < MAX_PAYLOADS_ASKED
            && let Some(id) = unchecked.next()
        {
            let is_logged = applied < id.index && id.index <= end;
            if is_logged || !replica.store.is_stored(&LogItem::Payload(id))? {
                names.push(id);
            }
        }
        if names.is_empty() {
            break;
        }
        let asked = names.iter().map(|id| peer::PayloadName {
            index: id.index,
            term: id.term,
        });
        let found = paced(replica, source.payloads(asked.collect())).await?;
        if found.is_empty() || found.len() > names.len() {
            let what = "the leader's response has an unexpected number of payloads".to_owned();
            return Err(SnapshotError::Unexpected(what));
        }
        check_log_end(replica, end)?;
        let mut batch = Vec::new();
        for (id, found) in names.drain(..found.len()).zip(found) {
            match found.what {
                Some(payload::What::Bytes(bytes)) => batch.push((id, bytes)),
                Some(payload::What::Damaged(what)) => {
                    let item = LogItem::Payload(id);
                    // Another replica may have an intact copy. It is fetched once the rows are
                    // installed.
                    replica
                        .store
                        .damage
                        .note_missing(item, format!("{item}: at its leader: {what}"));
                }
                // A later entry dropped the payload, and this replica serves no read before it has
                // applied that entry.
                None => {}
            }
        }
        let ids: Vec<PayloadId> = batch.iter().map(|(id, _)| *id).collect();
        let written = replica.store.log.append_payloads(batch).await?;
        let deferred = received.payloads.len();
        for (id, location) in ids.into_iter().zip(written.locations) {
            if id.index > end {
                locations.insert(&LogItem::Payload(id), location)?;
            } else {
                received
                    .payloads
                    .push((LogItem::Payload(id), Some(location)));
            }
        }
        if received.payloads.len() > deferred {
            received._holds.extend(written.hold);
        }
    }
    check_log_end(replica, end)
}

/// Fails if the log has grown. Truncating the new entries would remove the locations of fetched payloads.
fn check_log_end(replica: &Replica, end: u64) -> Result<(), SnapshotError> {
    if log_end(replica) > end {
        let what = "the log grew while the snapshot was being received".to_owned();
        return Err(SnapshotError::Unexpected(what));
    }
    Ok(())
}

/// The payloads that the rows of all shards reference.
fn named_payloads(rows: &dyn View) -> Result<PayloadSet, EngineError> {
    let mut payloads = PayloadSet::default();
    read::references_of_all_vshards(rows, &mut |named| {
        if let Reference::Payload(id) = named {
            payloads.insert(id);
        }
    })?;
    Ok(payloads)
}

/// Referenced stages, with the number of chunks of each.
#[derive(Default)]
struct NamedStages(BTreeMap<(VShard, StageId), u32>);

impl NamedStages {
    fn of_vshard(rows: &dyn View, vshard: VShard) -> Result<NamedStages, EngineError> {
        let mut stages = NamedStages::default();
        read::references_of_vshard(rows, vshard, &mut |named| stages.add(named))?;
        Ok(stages)
    }

    fn add(&mut self, named: Reference) {
        let (stage, chunks) = match named {
            Reference::Payload(_) | Reference::FreePayload(_) => return,
            Reference::Stage(vshard, stage) => ((vshard, stage), u32::MAX),
            Reference::Chunks(run) | Reference::Free(run) => ((run.vshard, run.stage), run.count),
        };
        let known = self.0.entry(stage).or_default();
        *known = chunks.max(*known);
    }

    fn contains(&self, chunk: &ChunkId) -> bool {
        let chunks = self.0.get(&(chunk.vshard, chunk.stage));
        chunks.is_some_and(|chunks| chunk.ordinal < *chunks)
    }
}

/// After an installation, drops the data that the new rows do not reference, and then removes the
/// receive directory. Does nothing if that directory does not exist.
pub async fn clean_up(replica: &Replica) -> io::Result<()> {
    if !has_directory(replica)? {
        return Ok(());
    }
    // Read the applied index before the rows. Data written up to this index is then either
    // referenced by these rows or not referenced at all.
    let upto = replica.applied();
    forget_unnamed(replica, upto).map_err(io::Error::other)?;
    let recorded = replica.store.checkpoint_places().await;
    recorded.map_err(io::Error::other)?;
    remove_directory(replica)
}

/// Removes a snapshot that was not installed.
pub fn remove_received(replica: &Replica) -> io::Result<()> {
    if has_directory(replica)? {
        remove_directory(replica)?;
    }
    // If the fsync of the parent's name failed, only creating it again can make it durable.
    let SnapshotDir { disk, dir } = &replica.snapshot_dir;
    match dir.parent().map_or(Ok(()), |parent| disk.remove(parent)) {
        // Other groups share it.
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::DirectoryNotEmpty | io::ErrorKind::NotFound
            ) =>
        {
            Ok(())
        }
        removed => removed,
    }
}

fn has_directory(replica: &Replica) -> io::Result<bool> {
    let SnapshotDir { disk, dir } = &replica.snapshot_dir;
    match disk.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        listed => listed.map(|_| true),
    }
}

fn remove_directory(replica: &Replica) -> io::Result<()> {
    let SnapshotDir { disk, dir } = &replica.snapshot_dir;
    for file in disk.list(dir)? {
        disk.remove(&file.path)?;
    }
    remove_or_set_aside(&**disk, dir)
}

fn forget_unnamed(replica: &Replica, upto: u64) -> Result<(), EngineError> {
    let view = replica.view();
    let (mut payloads, mut freed) = (named_payloads(&*view)?, NamedStages::default());
    read::references_of_free_list(&*view, &mut |named| match named {
        Reference::FreePayload(id) => payloads.insert(id),
        named => freed.add(named),
    })?;
    // Frames are sorted by shard, so only the stages of one shard are in memory at a time.
    let (mut vshard, mut stages) = (None, NamedStages::default());
    let locations = &replica.store.locations;
    let mut after = None;
    loop {
        let page = locations.items(after.as_ref(), PAGE)?;
        for item in &page {
            let garbage = match item {
                LogItem::Payload(id) => {
                    id.group == replica.id && id.index <= upto && !payloads.contains(id)
                }
                LogItem::Frame { chunk, .. }
                    if chunk.stage.group == replica.id && chunk.stage.index <= upto =>
                {
                    if vshard.replace(chunk.vshard) != Some(chunk.vshard) {
                        stages = NamedStages::of_vshard(&*view, chunk.vshard)?;
                    }
                    !stages.contains(chunk) && !freed.contains(chunk)
                }
                LogItem::Frame { .. } => false,
            };
            if garbage {
                locations.remove(item)?;
            }
        }
        match page.last() {
            Some(last) if page.len() == PAGE => after = Some(*last),
            _ => return Ok(()),
        }
    }
}

/// The last entry of an offered checkpoint. `None` if its manifest is invalid, which `receive` reports.
pub fn last_entry_of(manifest: &Bytes) -> Option<peer::LogId> {
    let manifest = EngineManifest::decode("received manifest", manifest).ok()?;
    let at = AppliedMark::decode(manifest.applied.as_ref()).ok()?.at?;
    Some(peer::LogId {
        term: at.term,
        index: at.index,
    })
}

/// The applied mark of a snapshot.
pub fn mark_of(received: &ReceivedSnapshot) -> io::Result<AppliedMark> {
    AppliedMark::decode(received.prepared.applied())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_needs_three_times_its_size_however_large_it_claims_to_be() {
        assert!(check_space(&[4, 6], 30).is_ok());
        for lengths in [[5, 6], [u64::MAX, 2], [u64::MAX / 3, 1]] {
            assert!(check_space(&lengths, 32).is_err(), "{lengths:?}");
        }
    }
}
