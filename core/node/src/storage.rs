//! Storage that all groups of a node share: the log, the location index, caches and budgets. Opens
//! each group's engine.
//!
//! Always true:
//! * a store that existed and is now missing counts as damage, never as a new store: a log must
//!   have a location index, and a group whose log was purged must have its checkpoint;
//! * a node without peers does not open a log if a lost segment held votes or entries, so the
//!   segment file can still be put back;
//! * log items newer than the last durable location index are added to the index again before
//!   anything reads it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::BoxFuture;
use minikv_base::env::disk::Disk;
use minikv_base::env::{Env, descriptors, host, memory};
use minikv_base::ids::GroupId;
use minikv_cluster::group::Group;
use minikv_cluster::group::checkpoint::Backpressure;
use minikv_cluster::group::leader_memory::LeaderMemory;
use minikv_cluster::replica::peers::Peers;
use minikv_cluster::replica::snapshot_receiver::SnapshotDir;
use minikv_cluster::replica::{AppliedMark, CheckpointLimits, Replica};
use minikv_cluster::store::LocalStore;
use minikv_state::cluster_version::ClusterVersion;
use minikv_storage::engine::block_cache::BlockCache;
use minikv_storage::engine::budget::OverlayBudget;
use minikv_storage::engine::database_engine::{DatabaseEngine, DatabaseOptions};
use minikv_storage::engine::location_index::LocationIndex;
use minikv_storage::engine::memory::Memory;
use minikv_storage::engine::merge::Merger;
use minikv_storage::engine::native::Native;
#[cfg(feature = "rocksdb")]
use minikv_storage::engine::rocksdb_table::RocksDb;
use minikv_storage::engine::sled_table::Sled;
use minikv_storage::engine::sstable_store::{IfMissing, SstableStore, StoreOptions};
use minikv_storage::engine::table::Database;
use minikv_storage::engine::{Engine, EngineError};
use minikv_storage::log::{
    CompleteUpTo, Damage, DamageScope, IfRecordsLost, Log, LogError, LogId, LogItem, LogOptions,
    Position, Recovered, Stream, has_manifest,
};
use minikv_storage::mirror::MAX_LAG;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::boot::identity::{Identity, stored_node, stored_version};
use super::cluster::hosted_file::HostedGroups;
use super::owner_mark::DirectoryOwner;
use super::{EngineKind, NodeOptions, StartError};

/// Limits merges, to leave disk bandwidth for requests. All merges share this much for each thread.
const MERGE_BYTES_PER_SECOND: u64 = 64 << 20;

/// More cores commit more rows, so there is a thread for every four.
fn new_merger() -> Arc<Merger> {
    let threads = (host::cores() / 4).clamp(1, 8);
    Merger::with_threads(MERGE_BYTES_PER_SECOND * threads as u64, threads)
}

pub(super) fn checkpoint_limits(options: &NodeOptions) -> CheckpointLimits {
    CheckpointLimits {
        log_bytes: options.limits.checkpoint_log_bytes,
        entries: options.limits.checkpoint_entries,
        keep_bytes: options.limits.keep_log_bytes,
    }
}

/// The memtable budget for a file system of this capacity. Twice the budget is kept free on disk,
/// so the budget is capped to keep that reserve from taking most of a small disk.
fn overlay_bytes(options: &NodeOptions, capacity: u64) -> u64 {
    let wanted = options.limits.overlay_bytes as u64;
    wanted.min(capacity / 64).max(1 << 20)
}

fn log_options(options: &NodeOptions, overlay: u64) -> LogOptions {
    let limits = &options.limits;
    // A mirror gives up on a hanging drive by itself, so requests wait for that instead of failing.
    let failover = MAX_LAG * 4 * u32::from(options.drives.mirror.is_some());
    let usual = LogOptions::default();
    LogOptions {
        fsync: options.fsync,
        segment_bytes: limits.segment_bytes,
        overlay_budget: overlay,
        empty_batch_delay: limits.empty_batch_delay,
        stall_timeout: limits.stall_timeout + failover,
        meta_queue_bytes: limits.propose_window_bytes,
        blob_queue_bytes: limits.frame_window_bytes,
        cache_bytes: memory::scaled(usual.cache_bytes),
        open_segments: descriptors::share(usual.open_segments, 32),
        ..usual
    }
}

/// Fails if there is not enough free space for the first segments of a new store.
pub(super) fn check_room_for_new(disk: &dyn Disk, options: &NodeOptions) -> Result<(), StartError> {
    let dir = &options.data_dir;
    let space = disk.space(dir);
    let space = space.map_err(StartError::io("check the free space", dir))?;
    let overlay = overlay_bytes(options, space.capacity);
    let needed = log_options(options, overlay).room_for_new(space.capacity);
    match space.free >= needed {
        true => Ok(()),
        false => Err(StartError::NoRoom {
            dir: dir.display().to_string(),
            free_mib: space.free >> 20,
            needed_mib: needed.div_ceil(1 << 20),
        }),
    }
}

pub(super) struct Storage {
    pub log: Arc<Log>,
    pub store: Arc<LocalStore>,
    cache: Arc<BlockCache>,
    pub budget: Arc<OverlayBudget>,
    pub merger: Arc<Merger>,
    /// The result of log recovery.
    pub recovered: Recovered,
    pub disk: Arc<dyn Disk>,
    /// The items that this process's requests use, by group. Outlives the replicas, which come and
    /// go.
    leader_memories: Mutex<BTreeMap<GroupId, Arc<LeaderMemory>>>,
}

impl Storage {
    pub(super) async fn open(env: &Env, options: &NodeOptions) -> Result<Storage, StartError> {
        let stored = stored_node(&*env.disk, &options.data_dir)?;
        let if_records_lost = if stored.is_some_and(|node| node.has_peers || node.joined) {
            IfRecordsLost::MarkGroups
        } else {
            IfRecordsLost::Fail
        };
        Storage::open_with(env, options, if_records_lost).await
    }

    pub(super) fn open_with<'a>(
        env: &'a Env,
        options: &'a NodeOptions,
        if_records_lost: IfRecordsLost,
    ) -> BoxFuture<'a, Result<Storage, StartError>> {
        Box::pin(async move {
            let dir = &options.data_dir;
            // A restore writes the identity last.
            if let Some(stored) = stored_node(&*env.disk, dir)? {
                let (cluster, node) = (stored.cluster, stored.node);
                DirectoryOwner { cluster, node }.check(&*env.disk, dir, stored.data_groups)?;
            }
            let version = stored_version(&*env.disk, dir)?;
            let limits = &options.limits;
            let space = env
                .disk
                .space(dir)
                .map_err(StartError::io("check the free space", dir))?;
            let overlay = overlay_bytes(options, space.capacity);
            let cache = Arc::new(BlockCache::for_node(limits.block_cache_bytes));
            let budget = OverlayBudget::new(overlay as usize);
            let merger = new_merger();
            let log_dir = dir.join("log");
            let locations = StoreOptions {
                disk: env.disk.clone(),
                dir: dir.join("places"),
                twins: true,
                // The index is created before the log, so if only the log exists, the index was
                // lost.
                if_missing: match has_log(&*env.disk, &log_dir) {
                    true => IfMissing::Fail,
                    false => IfMissing::Create,
                },
                cache: cache.clone(),
            };
            let locations = LocationIndex::open(locations, budget.clone(), merger.clone());
            let locations = locations.await.map_err(StartError::state("places"))?;
            // The log may still hold items of a group that has left this node.
            let hosted = HostedGroups::read(&*env.disk, dir).await?;
            let is_hosted = |group| hosted.as_ref().is_none_or(|hosted| hosted.is_hosted(group));
            let mut fault = None;
            let mut seen = |seen: minikv_storage::log::FoundItem| {
                if is_hosted(seen.item.group())
                    && let Err(error) = locations.insert_recovered(&seen.item, seen.location)
                {
                    fault.get_or_insert(error);
                }
            };
            let log_options = LogOptions {
                groups: groups_in_log(&*env.disk, dir, hosted.as_ref())?,
                if_records_lost,
                ..log_options(options, overlay)
            };
            let opened =
                Log::open(env, &log_dir, log_options, locations.complete(), &mut seen).await;
            let (log, recovered) = opened.map_err(|error| match error {
                LogError::SegmentsLost { .. } => StartError::LogIncomplete {
                    dir: dir.display().to_string(),
                    what: error.to_string(),
                },
                error => error.into(),
            })?;
            let followed = match fault {
                Some(error) => Err(error),
                None => follow_log(&locations, &recovered).await,
            };
            if let Err(error) = followed {
                // The caller may remove the directory, so no log task may still write to it.
                if let Err(error) = log.close().await {
                    tracing::debug!(%error, "the log was not closed cleanly");
                }
                return Err(StartError::state("places")(error));
            }
            let store = Arc::new(LocalStore::new(log.clone(), locations));
            for lost in &recovered.lost {
                store.damage.note_segment(lost, true);
            }
            for lost in store.lost_segments() {
                store.damage.note_segment(&lost, false);
            }
            for line in &recovered.repaired {
                store.damage.note_repaired(line.clone());
            }
            for damage in &recovered.damage {
                match damage.scope {
                    // If the item has since been moved or deleted, only these bytes are damaged.
                    DamageScope::Item(item) if is_location_of(&store, &item, damage) => {
                        store.damage.note_item(item, damage.to_string());
                    }
                    _ => store.damage.note_spot(damage.to_string()),
                }
            }
            let storage = Storage {
                log,
                store,
                cache,
                budget,
                merger,
                recovered,
                disk: env.disk.clone(),
                leader_memories: Mutex::default(),
            };
            storage.use_formats_of(version.unwrap_or(ClusterVersion::FIRST));
            Ok(storage)
        })
    }

    /// Starts writing the local formats of a version, once no older build needs to open the directory.
    pub(super) fn use_formats_of(&self, version: ClusterVersion) {
        if version >= ClusterVersion::V20 {
            self.log.enable_block_checksums();
        }
    }

    /// The `LeaderMemory` that all `Group`s with this ID share.
    pub(super) fn leader_memory(&self, group: GroupId) -> Arc<LeaderMemory> {
        let mut memories = self.leader_memories.lock();
        let memory = memories.entry(group);
        memory
            .or_insert_with(|| Arc::new(LeaderMemory::new()))
            .clone()
    }

    /// Opens rows that belong to no running group.
    pub(super) async fn open_rows(
        &self,
        dir: PathBuf,
        if_missing: IfMissing,
    ) -> Result<Native, EngineError> {
        let store = StoreOptions {
            disk: self.disk.clone(),
            dir,
            twins: true,
            if_missing,
            cache: self.cache.clone(),
        };
        Native::open(store, self.budget.clone(), self.merger.clone()).await
    }

    /// Opens an engine that does its own I/O.
    async fn open_database<D: Database>(
        &self,
        store: StoreOptions,
        id: GroupId,
        options: &NodeOptions,
        identity: &Identity,
    ) -> Result<Arc<dyn Engine>, StartError> {
        let host = DatabaseOptions {
            dir: options.data_dir.join(D::NAME).join(id.to_string()),
            cache_bytes: options.limits.block_cache_bytes / (usize::from(identity.data_groups) + 1),
        };
        let hosted =
            DatabaseEngine::<D>::open(store, self.budget.clone(), self.merger.clone(), host);
        Ok(Arc::new(hosted.await.map_err(StartError::state(id))?))
    }

    /// The purge point that the group's checkpoint must have reached.
    ///
    /// If the log has lost the record of a replica's removal, it shows that replica's purge point, while
    /// the directory belongs to its successor. The leader repairs such a log before anything uses it.
    fn required_checkpoint(&self, id: GroupId, joined_at: Option<u64>) -> Option<LogId> {
        let purged = self.log.log_state(id).purged?;
        let may_be_stale = self.log.group_damage(id).tail_lost && Some(purged.index) <= joined_at;
        (!may_be_stale).then_some(purged)
    }

    /// Opens a group's engine. Its Raft is started later. `joined_at` is the index at which the replica
    /// joined a running group.
    pub(super) fn open_group<'a>(
        &'a self,
        (id, joined_at): (GroupId, Option<u64>),
        identity: &'a Identity,
        options: &'a NodeOptions,
        grown: &'a Arc<Notify>,
        pressure: &'a Arc<Backpressure>,
        peers: Option<Arc<dyn Peers>>,
    ) -> BoxFuture<'a, Result<Arc<Group>, StartError>> {
        Box::pin(async move {
            let purged = self.required_checkpoint(id, joined_at);
            let name = id.to_string();
            let dir = options.data_dir.join("groups").join(&name);
            let store = StoreOptions {
                disk: self.disk.clone(),
                dir: dir.clone(),
                twins: true,
                if_missing: match purged {
                    Some(_) => IfMissing::Fail,
                    None => IfMissing::Create,
                },
                cache: self.cache.clone(),
            };
            if let Some(purged) = purged {
                // Opening an outdated checkpoint would remove the files of the newer one.
                let stored =
                    SstableStore::stored_applied(store.clone()).map_err(StartError::state(id))?;
                let mark = AppliedMark::decode(stored.as_ref()).map_err(StartError::state(id))?;
                if mark.at.is_none_or(|at| at.index < purged.index) {
                    return Err(StartError::CheckpointMissing(id));
                }
            }
            let engine: Arc<dyn Engine> = match options.engine {
                EngineKind::Native => {
                    let native = Native::open(store, self.budget.clone(), self.merger.clone());
                    Arc::new(native.await.map_err(StartError::state(id))?)
                }
                EngineKind::Memory => {
                    let memory = Memory::open(store);
                    Arc::new(memory.await.map_err(StartError::state(id))?)
                }
                EngineKind::Sled => {
                    self.open_database::<Sled>(store, id, options, identity)
                        .await?
                }
                #[cfg(feature = "rocksdb")]
                EngineKind::Rocksdb => {
                    self.open_database::<RocksDb>(store, id, options, identity)
                        .await?
                }
                #[cfg(not(feature = "rocksdb"))]
                EngineKind::Rocksdb => return Err(StartError::NotBuilt),
            };
            let mark =
                AppliedMark::decode(engine.applied().as_ref()).map_err(StartError::state(id))?;
            let applied = mark.at.map(|at| at.index);
            if purged.map(|at| at.index) > applied {
                return Err(StartError::CheckpointMissing(id));
            }
            DirectoryOwner::from(identity)
                .mark(&*self.disk, &dir)
                .await?;
            if self.log.group_damage(id).tail_lost {
                let forgotten = self.store.forget_lost_entries(id, applied.unwrap_or(0));
                forgotten.map_err(StartError::state("places"))?;
            }
            let replica = Replica::new(
                id,
                identity.node,
                engine,
                self.store.clone(),
                SnapshotDir {
                    disk: self.disk.clone(),
                    dir: options.data_dir.join("incoming").join(&name),
                },
                checkpoint_limits(options),
                grown.clone(),
            );
            let replica = Arc::new(replica.map_err(StartError::state(id))?);
            self.store.add_group(&replica);
            let memory = self.leader_memory(id);
            let group = Group::new(replica, self.log.clone(), pressure.clone(), peers, memory);
            // A crash may have occurred after switching to a received snapshot but before deleting
            // the data that the snapshot replaced.
            group.clean_up_after_install().await;
            Ok(Arc::new(group))
        })
    }
}

/// Removes the locations of entries and batches that the log has lost.
async fn follow_log(locations: &LocationIndex, recovered: &Recovered) -> Result<(), EngineError> {
    for truncated in &recovered.truncated {
        locations.remove_if(&truncated.item, truncated.location)?;
    }
    let end_of = |stream| {
        let cut = recovered.ends.iter().find(|cut| cut.stream == stream);
        cut.map_or(Position::ZERO, |cut| cut.position)
    };
    let ends = CompleteUpTo {
        meta: end_of(Stream::Meta),
        blob: end_of(Stream::Blob),
    };
    locations.rewind(ends).await
}

/// Whether the location index points to the damaged bytes for this item.
pub(super) fn is_location_of(store: &LocalStore, item: &LogItem, damage: &Damage) -> bool {
    let location = store.locations.get(item);
    let at = (damage.stream, damage.position);
    location.is_ok_and(|location| {
        location.is_some_and(|location| (location.stream, location.position) == at)
    })
}

fn has_log(disk: &dyn Disk, log: &Path) -> bool {
    has_manifest(disk, log) || disk.list(log).is_ok_and(|entries| !entries.is_empty())
}

/// Groups that may have written to the log: those that are hosted here, and those that left their vote behind.
fn groups_in_log(
    disk: &dyn Disk,
    dir: &Path,
    hosted: Option<&HostedGroups>,
) -> Result<Vec<GroupId>, StartError> {
    if let Some(hosted) = hosted {
        return Ok(hosted.0.keys().copied().collect());
    }
    let founder = stored_node(disk, dir)?.filter(|node| !node.joined);
    let first = founder.map(|node| HostedGroups::of_founder(node.data_groups));
    Ok(first.unwrap_or_default().0.into_keys().collect())
}
