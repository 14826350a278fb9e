//! Builds a new data directory from a backup's rows and data. The result is always a single node of
//! a new cluster.
//!
//! ```text
//!   lock ─ marker ─ rows and bytes, in any order ─ digests compared ─ checkpoints ─ logs start after them ─ identity ─ marker removed
//! ```
//! Always true:
//! * only an empty directory, or one with nothing but an interrupted restore, is filled. The same holds for drives;
//! * no server starts while the marker exists, and everything is durable before it is removed;
//! * each group has exactly the backup's rows: their digest matches the group's original digest.
//!
//! Elsewhere: which rows change (`state::restored`, `pieces`), packing (`onto_drives`).
//! All calls may block on a real disk.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use minikv_base::env::disk::{DirLock, Disk, DiskPath, File, Open, remove_all};
use minikv_base::env::{Env, task};
use minikv_base::ids::{GroupId, NodeId};
use minikv_cluster::group::Group;
use minikv_cluster::group::checkpoint::Backpressure;
use minikv_cluster::raft::types::{mark_of_single_voter, vote_in_unused_term};
use minikv_drives::{DriveCommandError, known_paths};
use minikv_proto::backup::{GroupAt, Row};
use minikv_state::restored::{NewCluster, RowState, ancestor_row, feed_row};
use minikv_storage::drive::{self, Drive, DriveContents};
use minikv_storage::engine::digest::row_hash;
use minikv_storage::engine::{Engine, EngineBatch, EngineError};
use minikv_storage::log::{Frame, Log, LogError, LogId, LogItem};

use super::holds::item_named;
use super::items::RestoreSizes;
use super::onto_drives::RestoreOntoDrives;
use super::pieces::PieceRelocation;
use crate::boot::identity::{self, Identity};
use crate::boot::number;
use crate::recover::written;
use crate::start::{lock, make_directory, make_inner_directories};
use crate::start_cleanup::{LOCK, NAMES, StartCleanup};
use crate::storage::{Storage, check_room_for_new};
use crate::{ClusterVersion, NodeOptions, StartError};

/// Marks the directory as incomplete, and holds the ID of the cluster that is being created.
pub(crate) const MARKER: &str = "minikv-restore.unfinished";

#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("{0} is not empty; restore into an empty directory")]
    NotEmpty(PathBuf),
    #[error("cannot restore onto {path}: {why}; a restore needs empty drives")]
    DriveNotEmpty { path: PathBuf, why: String },
    #[error("cannot erase the unfinished restore on {path}: {cause}")]
    DriveNotErased { path: PathBuf, cause: io::Error },
    #[error("cannot restore onto the drives: {0}")]
    Drives(#[from] DriveCommandError),
    #[error("the backup has cluster version {0}; restore it with a newer minikv")]
    Newer(ClusterVersion),
    #[error("the disk of {dir} is too small: {needed_mib} MiB more are needed")]
    NoRoom { dir: PathBuf, needed_mib: u64 },
    #[error("the backup's rows for group {0} are incomplete or do not match the original")]
    OtherRows(u32),
    #[error(transparent)]
    Start(#[from] StartError),
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error("could not write the data directory: {0}")]
    Io(#[from] io::Error),
}

/// A data directory that is being filled. It ends with `finish`, `onto_drives` or `abandon`.
pub struct Restore {
    env: Env,
    options: NodeOptions,
    /// What the rows so far refer to. Counted only if there are drives.
    sizes: RestoreSizes,
    pieces: PieceRelocation,
    /// `pieces` before the first page, because a restore onto drives reads the pages again.
    pieces_at_start: PieceRelocation,
    claim: Claim,
    identity: Identity,
    version: ClusterVersion,
    storage: Storage,
    /// Keeps the number of SSTables low, as on a running node.
    merging: Option<task::JoinHandle<()>>,
    groups: Vec<Filled>,
}

struct Filled {
    group: Arc<Group>,
    at: GroupAt,
    /// Running digest of the backup's rows, computed before they are rewritten for the new cluster.
    digest: u128,
}

/// A locked directory whose contents all belong to this restore.
pub(super) struct Claim {
    disk: Arc<dyn Disk>,
    pub dir: PathBuf,
    drives: Vec<PathBuf>,
    footprint: StartCleanup,
    lock: Box<dyn DirLock>,
}

impl Claim {
    async fn take(
        disk: Arc<dyn Disk>,
        options: &NodeOptions,
        cluster: u128,
    ) -> Result<Claim, RestoreError> {
        let dir = &options.data_dir;
        let footprint = StartCleanup::before(&*disk, dir);
        make_directory(&*disk, dir).await?;
        let lock = lock(&*disk, dir)?;
        let marker = dir.join(MARKER);
        let marker = match disk.open(&marker, Open::ReadWrite) {
            Ok(marker) if holds_only_leftovers(&*disk, dir, &*marker)? => marker,
            Err(_) if files_in(&*disk, dir)?.is_empty() => disk.open(&marker, Open::CreateNew)?,
            _ => {
                footprint.remove(&*disk, Some(lock)).await;
                return Err(RestoreError::NotEmpty(DiskPath::new(disk, dir).real_path()));
            }
        };
        let dir = dir.to_owned();
        let claim = Claim {
            disk,
            dir,
            drives: options.drives.paths.clone(),
            footprint,
            lock,
        };
        claim.clear().await?;
        let id = [Bytes::copy_from_slice(&cluster.to_be_bytes())];
        let recorded = async {
            marker.write_at(&id, 0).await?;
            marker.sync_data().await
        };
        if let Err(error) = recorded.await {
            claim.give_back().await;
            return Err(error.into());
        }
        Ok(claim)
    }

    /// Erases the drives that this restore, or an interrupted one, has formatted.
    async fn erase_drives(&self) -> Result<(), RestoreError> {
        let disk = &*self.disk;
        // Drives are formatted only after the identity is durable.
        let Ok(Some(node)) = identity::stored_node(disk, &self.dir) else {
            return Ok(());
        };
        let mut paths = self.drives.clone();
        // A crash can leave this file incomplete. The listed drives are erased all the same.
        paths.extend(known_paths(disk, &self.dir).unwrap_or_default());
        for path in paths {
            let erased = drive::erase(disk, &path, node.cluster).await;
            erased.map_err(|cause| RestoreError::DriveNotErased { path, cause })?;
        }
        Ok(())
    }

    async fn clear(&self) -> Result<(), RestoreError> {
        // First, because only the identity tells which drives belong to this restore.
        self.erase_drives().await?;
        for (path, is_dir) in files_in(&*self.disk, &self.dir)? {
            match is_dir {
                true => remove_all(&*self.disk, &path)?,
                false => self.disk.remove(&path)?,
            }
        }
        Ok(self.disk.sync_dir(&self.dir).await?)
    }

    /// Lets a server start on the directory.
    pub(super) async fn complete(self) -> Result<(), RestoreError> {
        self.disk.remove(&self.dir.join(MARKER))?;
        Ok(self.disk.sync_dir(&self.dir).await?)
    }

    pub(super) async fn give_back(self) {
        let cleared = self.clear().await;
        if let Err(error) = cleared.and_then(|()| Ok(self.disk.remove(&self.dir.join(MARKER))?)) {
            tracing::warn!(%error, "the restore left files in {}", self.dir.display());
        }
        self.footprint.remove(&*self.disk, Some(self.lock)).await;
    }
}

/// Whether everything in `dir` is from the restore that wrote `marker`. An operator may have given up
/// on that restore, and copied a store or other files there.
fn holds_only_leftovers(
    disk: &dyn Disk,
    dir: &Path,
    marker: &dyn File,
) -> Result<bool, RestoreError> {
    let mut cluster = [0; 16];
    marker.read_at(&mut cluster, 0)?;
    // The ID is durable before any other file is written, so a marker without one owns nothing.
    if cluster == [0; 16] {
        return Ok(files_in(disk, dir)?.is_empty());
    }
    let stored = identity::stored_node(disk, dir)?;
    let is_own = stored.is_none_or(|node| node.cluster.to_be_bytes() == cluster);
    Ok(is_own
        && files_in(disk, dir)?
            .iter()
            .all(|(path, _)| is_leftover(path)))
}

/// Whether a restore writes a file or directory of this name.
fn is_leftover(path: &Path) -> bool {
    let name = path
        .file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default();
    let name = name.strip_suffix(".new").unwrap_or(name);
    let name = name.strip_suffix(".twin").unwrap_or(name);
    NAMES.contains(&name)
        || matches!(
            name,
            "clock" | "drives" | "complete" | "log.manifest" | "keyring.toml"
        )
}

/// The entries in `dir`, each with whether it is a directory. Excludes the lock and the marker.
fn files_in(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<(PathBuf, bool)>> {
    let stays = [LOCK, MARKER];
    let all = disk.list(dir)?.into_iter();
    let files = all.filter(|entry| !stays.iter().any(|name| entry.path.ends_with(name)));
    Ok(files.map(|entry| (entry.path, entry.is_dir)).collect())
}

/// Fails unless these are all groups of a store, in ascending order, and their logs can continue.
pub fn check_groups(groups: &[GroupAt]) -> Result<(), RestoreError> {
    let in_order = (0..=256).zip(groups).take_while(|(n, at)| at.group == *n);
    let count = in_order.count();
    if count < groups.len().max(2) {
        return Err(RestoreError::OtherRows(count as u32));
    }
    match groups
        .iter()
        .find(|at| at.term.max(at.index) > u64::MAX / 2)
    {
        Some(at) => Err(RestoreError::Engine(EngineError::Damaged {
            file: format!("the log position of group {}", at.group),
            what: format!("term {} or index {} is out of range", at.term, at.index),
        })),
        None => Ok(()),
    }
}

impl Restore {
    /// Begins a restore. `groups` must list all groups, in ascending order.
    pub async fn begin(
        env: Env,
        options: NodeOptions,
        version: ClusterVersion,
        groups: Vec<GroupAt>,
    ) -> Result<Restore, RestoreError> {
        if version > options.newest_version {
            return Err(RestoreError::Newer(version));
        }
        check_groups(&groups)?;
        let identity = identity::draw(groups.len() as u16 - 1, None, &[]);
        let claim = Claim::take(env.disk.clone(), &options, identity.cluster).await?;
        let storage = match open_storage(&env, &options).await {
            Ok(storage) => storage,
            Err(error) => {
                claim.give_back().await;
                return Err(error);
            }
        };
        storage.use_formats_of(version);
        let mut restore = Restore {
            env,
            options: options.clone(),
            sizes: RestoreSizes::default(),
            pieces: PieceRelocation::default(),
            pieces_at_start: PieceRelocation::default(),
            claim,
            identity,
            version,
            merging: Some(task::spawn_thread(
                "merge",
                storage.merger.clone().run(Default::default()),
            )),
            storage,
            groups: Vec::new(),
        };
        if let Err(error) = restore.open_groups(groups, &options).await {
            restore.abandon().await;
            return Err(error);
        }
        Ok(restore)
    }

    async fn open_groups(
        &mut self,
        groups: Vec<GroupAt>,
        options: &NodeOptions,
    ) -> Result<(), RestoreError> {
        let (storage, grown) = (&self.storage, Arc::default());
        let pressure = Arc::new(Backpressure::new(storage.budget.clone()));
        for (id, at) in (0..).map(GroupId).zip(groups) {
            let group =
                storage.open_group((id, None), &self.identity, options, &grown, &pressure, None);
            let (group, digest) = (group.await?, 0);
            self.groups.push(Filled { group, at, digest });
        }
        Ok(())
    }

    /// Makes the restored node judge its clock by the time of the backup. Otherwise it trusts the
    /// clock of this machine.
    pub async fn set_backup_time(&mut self, time_ms: u64) -> Result<(), RestoreError> {
        let Claim { disk, dir, .. } = &self.claim;
        Ok(crate::time_file::save_floor(&**disk, dir, time_ms).await?)
    }

    /// Announces, before any rows, that the items are those of `live_items_of`. The items of each
    /// page must then directly follow its rows.
    pub fn expect_pieces(&mut self) {
        self.pieces = PieceRelocation::new(self.groups.iter().map(|filled| &filled.at));
        self.pieces_at_start = self.pieces.clone();
    }

    /// Fails unless `bytes` fit and leave the free space that a server needs.
    pub fn check_room(&self, bytes: u64) -> Result<(), RestoreError> {
        check_room(&self.storage, &self.claim.dir, bytes)
    }

    pub async fn add_rows(&mut self, group: u32, rows: Vec<Row>) -> Result<(), RestoreError> {
        if !self.options.drives.paths.is_empty() {
            self.sizes.add(&rows)?;
        }
        let cluster = self.new_cluster();
        let filled = self.groups.get_mut(group as usize);
        let filled = filled.ok_or(RestoreError::OtherRows(group))?;
        let mut batch = EngineBatch::default();
        for Row { key, row } in &rows {
            filled.digest = filled.digest.wrapping_add(row_hash(key, row));
        }
        for Row { key, row } in self.pieces.rows(rows)? {
            batch.changes.extend(ancestor_row(&key, &row)?);
            if let Some(row) = cluster.row(&key, row)? {
                batch.changes.push((key, Some(row)));
            }
        }
        filled.group.replica.engine.write(batch)?;
        self.checkpoint_if_due().await
    }

    /// Whether an item of the last rows was already added for another row.
    pub fn has_item(&self, name: &Bytes) -> Result<bool, RestoreError> {
        let item = item_named(&self.pieces.new_name(name))?;
        Ok(self.storage.store.locations.get(&item)?.is_some())
    }

    /// Adds items as (name, data) pairs. Skips items that are already present, because several rows
    /// may reference the same one.
    pub async fn add_items(&mut self, items: Vec<(Bytes, Bytes)>) -> Result<(), RestoreError> {
        let new = absent_items(&self.storage, self.pieces.items(items))?;
        write_items(&self.storage, &self.claim.dir, new).await?;
        self.checkpoint_if_due().await
    }

    async fn checkpoint_if_due(&self) -> Result<(), RestoreError> {
        match self.storage.budget.is_over() {
            true => self.checkpoint().await,
            false => Ok(()),
        }
    }

    async fn checkpoint(&self) -> Result<(), RestoreError> {
        self.storage.store.checkpoint_places().await?;
        for filled in &self.groups {
            filled.group.replica.engine.checkpoint(None).await?;
        }
        Ok(())
    }

    fn new_cluster(&self) -> NewCluster {
        NewCluster {
            id: self.identity.cluster,
            node: self.identity.node,
            now_ms: self.identity.created_ms,
        }
    }

    /// Turns the directory into a usable store. After an error, the directory is empty again.
    pub async fn finish(mut self) -> Result<(), RestoreError> {
        if let Err(error) = self.make_durable().await {
            self.abandon().await;
            return Err(error);
        }
        self.claim.complete().await
    }

    /// Continues on the drives from the options, once all rows have been added. After an error, the
    /// directory and the drives are empty again.
    pub async fn onto_drives(mut self) -> Result<RestoreOntoDrives, RestoreError> {
        if let Err(error) = self.make_durable().await {
            self.abandon().await;
            return Err(error);
        }
        drop((self.groups, self.storage));
        RestoreOntoDrives::begin(
            self.env,
            self.options,
            self.claim,
            self.sizes,
            self.pieces_at_start,
        )
        .await
    }

    async fn make_durable(&mut self) -> Result<(), RestoreError> {
        let (log, node) = (&self.storage.log, self.identity.node);
        for Filled { group, at, digest } in &self.groups {
            if at.digest[..] != digest.to_le_bytes() {
                return Err(RestoreError::OtherRows(at.group));
            }
            let last = LogId {
                term: at.term,
                node: 0,
                index: self.pieces.last_index(group.id).unwrap_or(at.index),
            };
            let engine = &*group.replica.engine;
            let mut changes = self.new_cluster().own_rows(group.id);
            let feed = feed_row(&*engine.view(), RowState::Rewritten)?;
            changes.extend(feed.map(|(key, row)| (key, Some(row))));
            engine.write(EngineBatch {
                changes,
                ..EngineBatch::default()
            })?;
            start_log_after(log, group.id, engine, last, node).await?;
        }
        self.checkpoint().await?;
        self.stop_merging().await;
        self.storage.log.close().await?;
        let Claim { disk, dir, .. } = &self.claim;
        number::raise(&**disk, dir, true).await?;
        Ok(identity::write(&**disk, dir, &self.identity, self.version).await?)
    }

    async fn stop_merging(&mut self) {
        self.storage.merger.close();
        if let Some(merging) = self.merging.take()
            && let Err(error) = merging.await
        {
            tracing::warn!(%error, "merging failed; the server will do it after it starts");
        }
    }

    /// Removes everything that was written.
    pub async fn abandon(mut self) {
        self.stop_merging().await;
        if let Err(error) = self.storage.log.close().await {
            tracing::debug!(%error, "the log of the abandoned restore did not close cleanly");
        }
        self.claim.give_back().await;
    }
}

/// Makes `node` the only voter of a group whose rows end at the entry `last`. The engine then needs a
/// checkpoint.
pub(crate) async fn start_log_after(
    log: &Log,
    group: GroupId,
    engine: &dyn Engine,
    last: LogId,
    node: NodeId,
) -> Result<(), RestoreError> {
    engine.write(EngineBatch {
        applied: mark_of_single_voter(last, node)?.encode(),
        ..EngineBatch::default()
    })?;
    let vote = vote_in_unused_term(None, Some(last), node)?;
    written(|ack| log.save_vote(group, vote, ack)).await?;
    Ok(written(|ack| log.purge(group, last, ack)).await?)
}

async fn open_storage(env: &Env, options: &NodeOptions) -> Result<Storage, RestoreError> {
    for path in &options.drives.paths {
        let why = match Drive::new(env.disk.clone(), path.clone()).inspect().await {
            Ok(DriveContents::Empty) => continue,
            Ok(DriveContents::Labeled(_)) => "it is a drive of another store".to_owned(),
            Ok(DriveContents::Unusable(what)) => what,
            Err(error) => error.to_string(),
        };
        let path = path.clone();
        return Err(RestoreError::DriveNotEmpty { path, why });
    }
    check_room_for_new(&*env.disk, options)?;
    make_inner_directories(&*env.disk, &options.data_dir).await?;
    Ok(Storage::open(env, options).await?)
}

pub(super) fn check_room(storage: &Storage, dir: &Path, bytes: u64) -> Result<(), RestoreError> {
    let room = storage.log.measure_room()?;
    match room
        .soft_mark
        .saturating_add(bytes)
        .saturating_sub(room.free)
    {
        0 => Ok(()),
        needed => Err(RestoreError::NoRoom {
            dir: dir.to_owned(),
            needed_mib: needed.div_ceil(1 << 20),
        }),
    }
}

/// Those of these (name, data) pairs that are not stored yet.
pub(super) fn absent_items(
    storage: &Storage,
    items: Vec<(Bytes, Bytes)>,
) -> Result<BTreeMap<LogItem, Bytes>, RestoreError> {
    let mut absent = BTreeMap::new();
    for (name, bytes) in items {
        let item = item_named(&name)?;
        if storage.store.locations.get(&item)?.is_none() {
            absent.insert(item, bytes);
        }
    }
    Ok(absent)
}

pub(crate) async fn write_items(
    storage: &Storage,
    dir: &Path,
    items: BTreeMap<LogItem, Bytes>,
) -> Result<(), RestoreError> {
    check_room(
        storage,
        dir,
        items.values().map(|bytes| bytes.len() as u64).sum(),
    )?;
    let (log, locations) = (&storage.log, &storage.store.locations);
    let writes = items.into_iter().map(|(item, bytes)| async move {
        let written = match item {
            LogItem::Payload(id) => log.append_payloads(vec![(id, bytes)]).await?,
            LogItem::Frame { chunk, frame } => {
                let frame = Frame {
                    chunk,
                    frame,
                    bytes,
                };
                log.append_frames(vec![frame]).await?
            }
        };
        let location = written.locations.first().ok_or(LogError::Closed)?;
        locations.insert(&item, *location)?;
        Ok::<_, RestoreError>(())
    });
    // Run concurrently, so that they share fsyncs.
    futures::future::try_join_all(writes).await.map(drop)
}
