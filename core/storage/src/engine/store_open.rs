//! Opens a store: finds the current manifest, removes leftover files and records missing ones.
//!
//! Always true:
//! * a store that existed before and is now missing is an error, never an empty store;
//! * nothing is written or removed until the current manifest has been read and its directory entry
//!   is durable;
//! * no file that this manifest lists is removed;
//! * if a crash left one copy of CURRENT outdated, that copy is updated before the files it
//!   references are removed (unless the write fails). Otherwise it could not stand in for the other
//!   copy if that were damaged.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use minikv_base::env::disk::{Disk, Open};
use parking_lot::RwLock;
use tokio::sync::Mutex;

use super::EngineError;
use super::damage::{DamageList, damaged};
use super::manifest::{CURRENT, CurrentFile, EngineManifest, StoreKind};
use super::rewrite_lock::RewriteLock;
use super::sstable_set::SstableSet;
use super::sstable_store::{
    CURRENT_NEW, IfMissing, SstableStore, StoreOptions, current_name, io_error,
};

/// The whole content of a small file.
pub(super) fn read_file(disk: &dyn Disk, path: &Path) -> io::Result<Bytes> {
    let file = disk.open(path, Open::Read)?;
    let mut content = vec![0; file.len()? as usize];
    let read = file.read_at(&mut content, 0)?;
    content.truncate(read);
    Ok(Bytes::from(content))
}

/// The current manifest, and the state of the copies that point to it.
struct CurrentManifest {
    manifest: EngineManifest,
    current: CurrentFile,
    /// A copy of CURRENT that names an earlier generation.
    behind: Option<String>,
    /// Every copy of the manifest and of CURRENT is intact and up to date.
    whole: bool,
}

impl SstableStore {
    fn unopened(options: StoreOptions, kind: StoreKind) -> SstableStore {
        let StoreOptions {
            disk,
            dir,
            twins,
            if_missing: _,
            cache,
        } = options;
        let damage_list = Arc::new(DamageList::default());
        let empty = SstableSet::new(EngineManifest::empty(kind), Vec::new());
        SstableStore {
            disk,
            dir,
            twins,
            cache,
            damage_list,
            set: RwLock::new(Arc::new(empty)),
            switch: Mutex::default(),
            next_sstable: AtomicU64::new(1),
            rewriting: RewriteLock::default(),
            by_checkpoints: AtomicU64::new(0),
            by_merges: AtomicU64::new(0),
        }
    }

    /// The applied mark of the checkpoint that `open` would use. Changes nothing.
    pub fn stored_applied(options: StoreOptions) -> Result<Option<Bytes>, EngineError> {
        let if_missing = options.if_missing;
        let store = SstableStore::unopened(options, StoreKind::Rows);
        let names = match store.names() {
            Err(EngineError::Io { cause, .. }) if cause.kind() == io::ErrorKind::NotFound => {
                Vec::new()
            }
            names => names?,
        };
        let current = store.find_manifest(&names, if_missing)?;
        Ok(current.and_then(|current| current.manifest.applied))
    }

    /// Opens the store and removes files that its manifest does not list. Succeeds despite damaged
    /// SSTables (see `damage`), but fails on a damaged manifest.
    pub async fn open(
        options: StoreOptions,
        kind: StoreKind,
    ) -> Result<Arc<SstableStore>, EngineError> {
        let if_missing = options.if_missing;
        let mut store = SstableStore::unopened(options, kind);
        store
            .disk
            .create_dir_all(&store.dir)
            .map_err(io_error("create the store's directory"))?;
        let names = store.names()?;
        match store.find_manifest(&names, if_missing)? {
            None => {
                store.sync_own_name().await?;
                store.remove_orphans(&names);
                store.switch(|_| {}, SstableStore::publish).await?;
            }
            Some(CurrentManifest {
                manifest,
                current,
                behind,
                whole,
            }) => {
                if manifest.kind != kind {
                    return Err(damaged(
                        CURRENT,
                        format!("wrong store kind: expected {kind}, found {}", manifest.kind),
                    ));
                }
                // After a process kill, the rename to this CURRENT may exist only in the page
                // cache. A power cut would undo it, and the previous manifest's files would be
                // needed. So make it durable before removing any file.
                store.sync_dir().await?;
                // Update the outdated copy of CURRENT. The older generation is removed even if the
                // update fails, because a later start must never serve older data than this one.
                if let Some(name) = behind
                    && let Err(error) = store.write_current(&name, &current.encode()).await
                {
                    tracing::warn!(%error, dir = %store.dir.display(), "could not update the outdated {name}");
                }
                store.next_sstable = AtomicU64::new(manifest.next_sstable);
                store.switch.get_mut().attempted = manifest.generation;
                let sstables = manifest
                    .sstables
                    .iter()
                    .map(|meta| store.open_sstable(meta.clone()))
                    .collect();
                store.set = RwLock::new(Arc::new(SstableSet::new(manifest, sstables)));
                store.remove_orphans(&names);
                if !whole {
                    // A copy of CURRENT or of the manifest is outdated, damaged or missing. A
                    // switch rewrites all of them. If that fails, the store still works, because
                    // one copy is readable.
                    if let Err(error) = store.switch(|_| {}, SstableStore::publish).await {
                        tracing::warn!(%error, dir = %store.dir.display(), "could not rewrite the manifest; continuing with one copy");
                    }
                }
            }
        }
        Ok(Arc::new(store))
    }

    /// Makes the directory entry of a new store durable.
    async fn sync_own_name(&self) -> Result<(), EngineError> {
        let Some(parent) = self.dir.parent() else {
            return Ok(());
        };
        let synced = self.disk.sync_dir(parent).await;
        // Retrying a failed fsync would not recover what it lost, so remove the directory and let
        // the next attempt create it again. A directory that contains files is not removed: it was
        // durable before they were written.
        if synced.is_err()
            && let Err(error) = self.disk.remove(&self.dir)
        {
            tracing::debug!(%error, dir = %self.dir.display(), "could not remove the directory of a new store");
        }
        synced.map_err(io_error("sync the parent directory of a new store"))
    }

    fn names(&self) -> Result<Vec<String>, EngineError> {
        let entries = self
            .disk
            .list(&self.dir)
            .map_err(io_error("list the store's directory"))?;
        let files = entries.into_iter().filter(|entry| !entry.is_dir);
        Ok(files
            .filter_map(|entry| entry.path.file_name()?.to_str().map(str::to_owned))
            .collect())
    }

    /// Returns `None` for a new store.
    fn find_manifest(
        &self,
        names: &[String],
        if_missing: IfMissing,
    ) -> Result<Option<CurrentManifest>, EngineError> {
        let copies: &[bool] = if self.twins { &[false, true] } else { &[false] };
        if !copies
            .iter()
            .any(|twin| names.contains(&current_name(*twin)))
        {
            // A crash during the creation of the store leaves at most its first, empty manifest.
            let first = EngineManifest::file_name(1, false);
            let more =
                |name: &String| is_ours(name) && !name.starts_with(&first) && name != CURRENT_NEW;
            if if_missing == IfMissing::Fail || names.iter().any(more) {
                return Err(damaged(CURRENT, "is missing: the store is lost"));
            }
            return Ok(None);
        }
        let (mut whole, mut intact, mut fault) = (true, Vec::new(), None);
        for name in copies.iter().map(|twin| current_name(*twin)) {
            let read = read_file(&*self.disk, &self.dir.join(&name))
                .map_err(|cause| damaged(&name, cause.to_string()));
            match read.and_then(|bytes| CurrentFile::decode(&name, &bytes)) {
                Ok(current) => intact.push((name, current)),
                Err(error @ EngineError::Newer { .. }) => return Err(error),
                Err(error) => {
                    whole = false;
                    if names.contains(&name) {
                        self.damage_list.note(&name, &error.to_string(), true);
                    }
                    fault = fault.or(Some(error));
                }
            }
        }
        // A crash may have occurred between the two renames of a switch. That switch's manifest is
        // complete, so the newer copy of CURRENT wins.
        let newest = intact.iter().rev().max_by_key(|(_, copy)| copy.generation);
        let Some(&(_, current)) = newest else {
            return Err(fault.unwrap_or_else(|| damaged(CURRENT, "cannot be read")));
        };
        let behind = intact
            .into_iter()
            .find(|(_, copy)| copy.generation < current.generation);
        let behind = behind.map(|(name, _)| name);
        whole &= behind.is_none();
        let mut found = None;
        for name in copies
            .iter()
            .map(|twin| EngineManifest::file_name(current.generation, *twin))
        {
            let read = read_file(&*self.disk, &self.dir.join(&name))
                .map_err(|cause| damaged(&name, cause.to_string()));
            let checked = read.and_then(|bytes| {
                match CurrentFile::of(current.generation, &bytes) == current {
                    true => EngineManifest::decode(&name, &bytes),
                    false => Err(damaged(&name, "does not match the checksum in CURRENT")),
                }
            });
            match checked {
                Ok(manifest) => found = found.or(Some(manifest)),
                Err(error @ EngineError::Newer { .. }) => return Err(error),
                Err(error) => {
                    whole = false;
                    self.damage_list.note(&name, &error.to_string(), true);
                    fault = Some(error);
                }
            }
        }
        match found {
            Some(manifest) => Ok(Some(CurrentManifest {
                manifest,
                current,
                behind,
                whole,
            })),
            None => Err(fault.unwrap_or_else(|| damaged(CURRENT, "references no manifest"))),
        }
    }

    fn remove_orphans(&self, names: &[String]) {
        let set = self.set();
        let named = self.files_of(&set.manifest);
        for name in names
            .iter()
            .filter(|name| is_ours(name) && !named.contains(name))
        {
            tracing::info!(file = name, dir = %self.dir.display(), "removing a file that no manifest lists");
            self.remove(name);
        }
    }
}

/// Whether a store created this file, and may therefore remove it.
fn is_ours(name: &str) -> bool {
    name.ends_with(".run")
        || name.ends_with(".run.twin")
        || name.ends_with(".new")
        || name.starts_with("manifest-")
        || name == "CURRENT.twin"
}
