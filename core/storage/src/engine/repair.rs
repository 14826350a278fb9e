//! Finds damaged files and repairs them from their mirror copies.
//!
//! Always true:
//! * a damaged file is replaced, by a rename, only after its replacement has been verified block by
//!   block and as a whole, and fsynced;
//! * a file is left unchanged if one of its blocks is damaged in both copies. Reads of that block
//!   keep failing.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use crc_fast::{CrcAlgorithm, Digest};
use futures::future::BoxFuture;
use minikv_base::env::disk::Open;

use super::EngineError;
use super::block::SstableId;
use super::damage::{RepairedFile, damaged};
use super::manifest::{CurrentFile, EngineManifest};
use super::sstable::Sstable;
use super::sstable_store::{SstableStore, current_name, io_error};
use super::store_open::read_file;

/// A scrubber's progress. It identifies the SSTable by ID, because SSTables are added and removed
/// during a scrub.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ScrubPosition {
    sstable: Option<SstableId>,
    at: u64,
}

impl SstableStore {
    /// Verifies the next block in every copy and records damage. Returns the bytes read, or `None`
    /// at the end. The caller limits the rate.
    pub fn scrub_next(&self, position: &mut ScrubPosition) -> Option<u64> {
        if *position == ScrubPosition::default() {
            self.scrub_manifest();
        }
        let set = self.set();
        let wanted = |sstable: &&std::sync::Arc<Sstable>| match position.sstable {
            Some(id) => {
                sstable.meta().id > id
                    || (sstable.meta().id == id && position.at < sstable.meta().len)
            }
            None => true,
        };
        let sstable = set
            .sstables()
            .iter()
            .filter(wanted)
            .min_by_key(|sstable| sstable.meta().id)?;
        let at = if position.sstable == Some(sstable.meta().id) {
            position.at
        } else {
            0
        };
        // If a block is damaged in every copy, the start of the next one cannot be found.
        let next = sstable.scrub_block(at).unwrap_or(sstable.meta().len);
        *position = ScrubPosition {
            sstable: Some(sstable.meta().id),
            at: next,
        };
        Some(next - at)
    }

    /// Records files that were deleted or truncated. A deleted SSTable is still open, so it can be
    /// repaired without its mirror copy.
    pub fn check_files(&self) {
        // Skip the check if a switch is in progress, because it adds and removes files.
        let Ok(_guard) = self.switch.try_lock() else {
            return;
        };
        let set = self.set();
        let sstables = set.manifest.sstables.iter();
        let sstable_lengths: BTreeMap<String, u64> = sstables
            .flat_map(|sstable| [false, true].map(|twin| (sstable.file_name(twin), sstable.len)))
            .collect();
        for name in self.files_of(&set.manifest) {
            let opened = self.disk.open(&self.dir.join(&name), Open::Read);
            let what = match (
                opened.and_then(|file| file.len()),
                sstable_lengths.get(&name),
            ) {
                (Err(error), _) if error.kind() == io::ErrorKind::NotFound => {
                    "is missing".to_owned()
                }
                (Ok(0), _) => "is empty".to_owned(),
                (Ok(found), Some(expected)) if found != *expected => {
                    format!("length mismatch: expected {expected}, found {found}")
                }
                // Other errors, such as too many open files, say nothing about the file.
                _ => continue,
            };
            self.damage_list.note(&name, &what, true);
        }
    }

    /// Checks every copy of the current manifest and of CURRENT.
    fn scrub_manifest(&self) {
        // Skip the check if a switch is in progress, because it rewrites all of these files.
        let Ok(_guard) = self.switch.try_lock() else {
            return;
        };
        let set = self.set();
        let manifest = set.manifest.encode();
        let generation = set.manifest.generation;
        let current = CurrentFile::of(generation, &manifest).encode();
        for twin in [false, true].into_iter().take(1 + usize::from(self.twins)) {
            let files = [
                (EngineManifest::file_name(generation, twin), &manifest),
                (current_name(twin), &current),
            ];
            for (name, wanted) in files {
                let read = || read_file(&*self.disk, &self.dir.join(&name));
                let is_whole = || read().is_ok_and(|bytes| bytes == **wanted);
                if generation > 0 && !is_whole() && !is_whole() {
                    self.damage_list
                        .note(&name, "its content differs from what was written", true);
                }
            }
        }
    }

    /// Repairs damaged files from their mirror copies where possible. The others remain in
    /// `damage`.
    pub fn repair(&self) -> BoxFuture<'_, Result<Vec<RepairedFile>, EngineError>> {
        Box::pin(async move {
            let _guard = self.rewriting.lock().await;
            let before = self.repaired().len();
            let set = self.set();
            self.restore_directory().await?;
            let mut manifests = false;
            for damage in self.damage().into_iter().filter(|damage| damage.repairable) {
                let sstable = set.sstables().iter().find_map(|sstable| {
                    let copy =
                        (0..=1).find(|copy| sstable.meta().file_name(*copy == 1) == damage.file)?;
                    Some((sstable, copy))
                });
                match sstable {
                    Some((sstable, copy)) => match self.rewrite(sstable, copy).await {
                        Err(error) if error.is_damage() => {
                            self.damage_list
                                .note(&damage.file, &error.to_string(), false);
                            let _ = self
                                .disk
                                .remove(&self.dir.join(format!("{}.new", damage.file)));
                        }
                        outcome => outcome?,
                    },
                    None => manifests = true,
                }
            }
            if manifests {
                self.switch(|_| {}, SstableStore::publish).await?;
            }
            Ok(self.repaired().split_off(before))
        })
    }

    /// Recreates the store's directory and its ancestors if they were deleted.
    async fn restore_directory(&self) -> Result<(), EngineError> {
        let is_missing = |dir: &&Path| {
            let listed = self.disk.list(dir);
            !dir.as_os_str().is_empty()
                && listed.is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
        };
        let missing: Vec<&Path> = self.dir.ancestors().take_while(is_missing).collect();
        let failed = || io_error("recreate the store's directory");
        for dir in missing.into_iter().rev() {
            self.disk.create_dir_all(dir).map_err(failed())?;
            let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
            let synced = self.disk.sync_dir(parent.unwrap_or(Path::new("."))).await;
            synced.map_err(failed())?;
        }
        Ok(())
    }

    /// Rewrites one copy of an SSTable, taking each block from a copy in which it is intact.
    async fn rewrite(&self, sstable: &Sstable, copy: usize) -> Result<(), EngineError> {
        let name = sstable.meta().file_name(copy == 1);
        let new = format!("{name}.new");
        let file = self.create(&new)?;
        let (mut at, mut crc) = (0, Digest::new(CrcAlgorithm::Crc64Nvme));
        while at < sstable.meta().len {
            let block = sstable.raw_block(at)?;
            crc.update(&block);
            let (begin, parts) = (at, [block]);
            at += parts[0].len() as u64;
            file.write_at(&parts, begin)
                .await
                .map_err(io_error(format!("write {new}")))?;
        }
        if crc.finalize() != sstable.meta().crc64 {
            return Err(damaged(
                name,
                "its blocks are valid, but its checksum does not match the manifest",
            ));
        }
        file.sync_data()
            .await
            .map_err(io_error(format!("sync {new}")))?;
        let (from, to) = (self.dir.join(&new), self.dir.join(&name));
        self.disk
            .rename(&from, &to)
            .map_err(io_error(format!("rename to {name}")))?;
        self.sync_dir().await?;
        let file = self
            .disk
            .open(&to, Open::Read)
            .map_err(io_error(format!("open {name}")))?;
        sstable.replace_copy(copy, file);
        self.damage_list.note_repaired(&name);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::sync::Arc;

    use bytes::Bytes;
    use minikv_sim::{self as sim, Fault, OpKind, SimDisk};

    use super::super::block_cache::BlockCache;
    use super::super::budget::OverlayBudget;
    use super::super::merge::Merger;
    use super::super::native::Native;
    use super::super::sstable_store::{IfMissing, StoreOptions};
    use super::super::{Engine, EngineBatch, View};
    use super::*;

    /// A reader may still use an SSTable that a merge or a snapshot has replaced. Damage there
    /// needs no repair and must not prevent the group from releasing anything.
    #[test]
    fn damage_in_a_replaced_sstable_is_not_listed() {
        sim::run(1, async {
            let disk = SimDisk::new(1);
            disk.plant_dir("/data").unwrap();
            let options = StoreOptions {
                disk: disk.env().disk,
                dir: "/data/g1".into(),
                twins: true,
                if_missing: IfMissing::Create,
                cache: Arc::new(BlockCache::new(0)),
            };
            let (budget, merger) = (OverlayBudget::new(1 << 20), Merger::new(1 << 20));
            let engine = Native::open(options, budget, merger).await.unwrap();
            let row = (Bytes::from("key"), Some(Bytes::from("row")));
            let batch = EngineBatch {
                changes: vec![row],
                ..EngineBatch::default()
            };
            engine.write(batch).unwrap();
            engine.checkpoint(None).await.unwrap();
            let cannot_read = |view: &dyn View| {
                disk.fail_rate(OpKind::Read, 1_000_000, Fault::Eio);
                assert!(view.get(b"key").is_err());
                disk.clear_faults();
            };
            let reader = engine.view();
            cannot_read(&*reader);
            assert_eq!(engine.damage().len(), 2, "an SSTable and its mirror copy");
            let gone = engine
                .store()
                .switch(|all| all.sstables.clear(), SstableStore::publish);
            gone.await.unwrap();
            assert_eq!(engine.damage(), []);
            cannot_read(&*reader);
            assert_eq!(engine.damage(), []);
        });
    }
}
