//! A directory of SSTables under a manifest. It changes only by a *switch* to the next manifest.
//!
//! The engines and the location index put their memtables on top of this.
//!
//! Always true:
//! * the set in memory belongs to the current manifest, or to the previous one during a switch;
//! * a file is removed only after a manifest that does not list it is durable;
//! * no file of a failed switch is removed or overwritten, because its manifest may have reached
//!   the disk and be current.
//!
//! With `twins`, every SSTable, manifest and CURRENT file has a mirror copy, because a group with a
//! single voter has no peer to fetch them from. Reads use either copy, and `repair` replaces a
//! damaged one.
//!
//! Every `async` function here blocks on a real disk, so call it on an env thread.
//! Elsewhere: opening (`store_open`), file formats (`manifest`, `sstable_writer`), when to merge
//! (`merge`), repair (`repair`), checkpoints from other replicas (`incoming`).

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use minikv_base::env::disk::{Disk, File, Open};
use parking_lot::RwLock;
use tokio::sync::Mutex;

use super::EngineError;
use super::block::SstableId;
use super::block_cache::BlockCache;
use super::damage::{DamageList, DamagedFile, RepairedFile, damaged};
use super::manifest::{CURRENT, CurrentFile, EngineManifest};
use super::merge::RateLimit;
use super::rewrite_lock::RewriteLock;
use super::sstable::{Sstable, SstableMeta};
use super::sstable_set::SstableSet;
use super::sstable_writer::{RowSource, SstableWriter};

/// What to do if the directory is absent or empty.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IfMissing {
    /// Create the store, because it may be new.
    Create,
    /// Fail: the store existed before, so its absence is damage.
    Fail,
}

#[derive(Clone)]
pub struct StoreOptions {
    pub disk: Arc<dyn Disk>,
    /// The store's directory. No other store may use it.
    pub dir: PathBuf,
    /// Whether every file has a mirror copy.
    pub twins: bool,
    pub if_missing: IfMissing,
    /// Shared by all stores of the node.
    pub cache: Arc<BlockCache>,
}

/// Bytes that a store has written since it was opened, including mirror copies.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct BytesWritten {
    /// SSTables written by checkpoints, and manifests.
    pub checkpoints: u64,
    /// SSTables written by merges.
    pub merges: u64,
}

impl std::ops::AddAssign for BytesWritten {
    fn add_assign(&mut self, other: BytesWritten) {
        self.checkpoints += other.checkpoints;
        self.merges += other.merges;
    }
}

/// State carried over from one switch to the next.
#[derive(Default)]
pub(super) struct Switch {
    /// The highest generation of any switch, failed ones included.
    pub(super) attempted: u64,
    /// Files left by failed switches. The next successful switch removes them.
    leftovers: Vec<String>,
}

pub struct SstableStore {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) dir: PathBuf,
    pub(super) twins: bool,
    pub(super) cache: Arc<BlockCache>,
    pub(super) damage_list: Arc<DamageList>,
    pub(super) set: RwLock<Arc<SstableSet>>,
    pub(super) switch: Mutex<Switch>,
    pub(super) next_sstable: AtomicU64,
    /// Held while current SSTables are being replaced.
    pub(super) rewriting: RewriteLock,
    pub(super) by_checkpoints: AtomicU64,
    pub(super) by_merges: AtomicU64,
}

/// Wraps an I/O error in an `EngineError`. `step` describes the operation that failed.
pub(super) fn io_error<T: AsRef<str>>(step: T) -> impl FnOnce(io::Error) -> EngineError {
    move |cause| EngineError::Io {
        step: step.as_ref().to_owned(),
        cause: Arc::new(cause),
    }
}

impl SstableStore {
    pub(super) fn open_sstable(&self, meta: SstableMeta) -> Arc<Sstable> {
        let (cache, damage_list) = (self.cache.clone(), self.damage_list.clone());
        Arc::new(Sstable::open(
            &*self.disk,
            &self.dir,
            meta,
            self.twins,
            cache,
            damage_list,
        ))
    }

    /// Every file that belongs to a manifest.
    pub(super) fn files_of(&self, manifest: &EngineManifest) -> Vec<String> {
        let copies: &[bool] = if self.twins { &[false, true] } else { &[false] };
        let mut files = Vec::new();
        for twin in copies {
            files.push(current_name(*twin));
            files.push(EngineManifest::file_name(manifest.generation, *twin));
            files.extend(
                manifest
                    .sstables
                    .iter()
                    .map(|sstable| sstable.file_name(*twin)),
            );
        }
        files
    }

    pub(super) fn remove(&self, name: &str) {
        self.damage_list.forget(name);
        match self.disk.remove(&self.dir.join(name)) {
            Err(cause) if cause.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(file = name, %cause, "could not remove a file; will retry when the store is next opened");
            }
            _ => {}
        }
    }

    /// The current SSTables.
    pub fn set(&self) -> Arc<SstableSet> {
        self.set.read().clone()
    }

    /// Damaged files of the current set. Omits damage that a reader of an earlier set found in an
    /// SSTable that has since been removed, because it cannot be repaired and loses no data.
    pub fn damage(&self) -> Vec<DamagedFile> {
        let mut damaged = self.damage_list.all();
        if !damaged.is_empty() {
            let files = self.files_of(&self.set().manifest);
            damaged.retain(|one| !one.file.contains(".run") || files.contains(&one.file));
        }
        damaged
    }

    /// Files that were repaired since the store was opened.
    pub fn repaired(&self) -> Vec<RepairedFile> {
        self.damage_list.repaired()
    }

    pub fn written(&self) -> BytesWritten {
        BytesWritten {
            checkpoints: self.by_checkpoints.load(Ordering::Relaxed),
            merges: self.by_merges.load(Ordering::Relaxed),
        }
    }

    pub(super) fn create(&self, name: &str) -> Result<Arc<dyn File>, EngineError> {
        let path = self.dir.join(name);
        let _ = self.disk.remove(&path); // Left by a failed attempt: no manifest lists it.
        self.disk
            .open(&path, Open::CreateNew)
            .map_err(io_error(format!("create {name}")))
    }

    /// Writes and fsyncs a new SSTable and its mirror copy. No manifest lists it yet. Returns
    /// `None` if there were no rows.
    pub(crate) async fn write_sstable(
        &self,
        rows: &mut dyn RowSource,
        mut limit: Option<&mut RateLimit>,
    ) -> Result<Option<SstableMeta>, EngineError> {
        if !rows.advance()? {
            return Ok(None);
        }
        let id = SstableId {
            number: self.next_sstable.fetch_add(1, Ordering::Relaxed),
            nonce: minikv_base::env::random::u64(),
        };
        let names: Vec<String> = (0..=usize::from(self.twins))
            .map(|copy| sstable_name(id, copy == 1))
            .collect();
        let written = async {
            let copies = names
                .iter()
                .map(|name| self.create(name))
                .collect::<Result<_, _>>()?;
            let mut writer = SstableWriter::new(id, copies);
            loop {
                writer.add(rows.key(), rows.row());
                if writer.wants_drain() {
                    writer
                        .drain()
                        .await
                        .map_err(io_error(format!("write {}", names[0])))?;
                    if let Some(limit) = &mut limit {
                        limit.wait_for(writer.bytes()).await;
                    }
                }
                if !rows.advance()? {
                    break;
                }
            }
            writer
                .finish()
                .await
                .map_err(io_error(format!("write {}", names[0])))
        };
        let written: Result<SstableMeta, EngineError> = written.await;
        if written.is_err() {
            names.iter().for_each(|name| self.remove(name));
        }
        if let Ok(sstable) = &written {
            let counter = match limit {
                Some(_) => &self.by_merges,
                None => &self.by_checkpoints,
            };
            counter.fetch_add(sstable.len * names.len() as u64, Ordering::Relaxed);
        }
        written.map(Some)
    }

    /// The default `publish` for `switch`.
    pub fn publish(slot: &RwLock<Arc<SstableSet>>, set: Arc<SstableSet>) {
        *slot.write() = set;
    }

    /// Makes a changed manifest durable, then calls `publish` with the slot of the current set and
    /// the new set. New SSTables must already be written and fsynced.
    pub async fn switch(
        &self,
        change: impl FnOnce(&mut EngineManifest),
        publish: impl FnOnce(&RwLock<Arc<SstableSet>>, Arc<SstableSet>),
    ) -> Result<Arc<SstableSet>, EngineError> {
        let mut switch = self.switch.lock().await;
        let old = self.set();
        let mut manifest = old.manifest.clone();
        change(&mut manifest);
        switch.attempted += 1;
        manifest.generation = switch.attempted;
        manifest.next_sstable = manifest
            .next_sstable
            .max(self.next_sstable.load(Ordering::Relaxed));
        // Reopen a damaged SSTable, because an install may have supplied an intact file for it.
        let usable = |sstable: &&Arc<Sstable>| {
            sstable.broken().is_none()
                && !self.damage_list.contains(&sstable.meta().file_name(false))
        };
        let opened = |meta: &SstableMeta| {
            old.sstables
                .iter()
                .filter(usable)
                .find(|sstable| sstable.meta() == meta)
                .cloned()
        };
        let sstables: Vec<_> = manifest
            .sstables
            .iter()
            .map(|meta| opened(meta).unwrap_or_else(|| self.open_sstable(meta.clone())))
            .collect();
        let new = Arc::new(SstableSet::new(manifest, sstables));
        let (new_files, old_files) = (self.files_of(&new.manifest), self.files_of(&old.manifest));
        if let Err(error) = self.write_manifest(&old, &new).await {
            // CURRENT may name this generation by now: its files must stay until a later switch has succeeded.
            switch.leftovers.extend(
                new_files
                    .into_iter()
                    .filter(|name| !old_files.contains(name)),
            );
            return Err(error);
        }
        let leftovers = std::mem::take(&mut switch.leftovers);
        self.next_sstable
            .fetch_max(new.manifest.next_sstable, Ordering::Relaxed);
        publish(&self.set, new.clone());
        // Every copy of the manifest and CURRENT was rewritten, which repairs damaged ones.
        for name in old_files.iter().filter(|name| !name.contains(".run")) {
            self.damage_list.note_repaired(name);
        }
        for name in old_files
            .iter()
            .chain(&leftovers)
            .filter(|name| !new_files.contains(name))
        {
            self.remove(name);
        }
        Ok(new)
    }

    async fn write_manifest(&self, old: &SstableSet, set: &SstableSet) -> Result<(), EngineError> {
        for sstable in set
            .sstables
            .iter()
            .filter(|sstable| !old.manifest.sstables.contains(sstable.meta()))
        {
            if let Some(what) = sstable.broken() {
                return Err(damaged(
                    sstable.meta().file_name(false),
                    format!("cannot be added to the manifest: {what}"),
                ));
            }
        }
        let copies: &[bool] = if self.twins { &[false, true] } else { &[false] };
        let (generation, bytes) = (set.manifest.generation, set.manifest.encode());
        for twin in copies {
            self.write_file(&EngineManifest::file_name(generation, *twin), &bytes)
                .await?;
        }
        self.sync_dir().await?;
        let current = CurrentFile::of(generation, &bytes).encode();
        for twin in copies {
            self.write_current(&current_name(*twin), &current).await?;
        }
        Ok(())
    }

    /// Replaces one copy of CURRENT, durably.
    pub(super) async fn write_current(
        &self,
        name: &str,
        current: &Bytes,
    ) -> Result<(), EngineError> {
        self.write_file(CURRENT_NEW, current).await?;
        let renamed = self
            .disk
            .rename(&self.dir.join(CURRENT_NEW), &self.dir.join(name));
        renamed.map_err(io_error(format!("rename to {name}")))?;
        self.sync_dir().await
    }

    pub(super) async fn sync_dir(&self) -> Result<(), EngineError> {
        self.disk
            .sync_dir(&self.dir)
            .await
            .map_err(io_error("sync the store's directory"))
    }

    async fn write_file(&self, name: &str, content: &Bytes) -> Result<(), EngineError> {
        let file = self.create(name)?;
        self.by_checkpoints
            .fetch_add(content.len() as u64, Ordering::Relaxed);
        let parts = [content.clone()];
        file.write_at(&parts, 0)
            .await
            .map_err(io_error(format!("write {name}")))?;
        file.sync_data()
            .await
            .map_err(io_error(format!("sync {name}")))
    }
}

/// The temporary name of a new CURRENT file, before it is renamed.
pub(super) const CURRENT_NEW: &str = "CURRENT.new";

pub(super) fn current_name(twin: bool) -> String {
    format!("{CURRENT}{}", if twin { ".twin" } else { "" })
}

fn sstable_name(id: SstableId, twin: bool) -> String {
    format!("{id}.run{}", if twin { ".twin" } else { "" })
}
