//! A checkpoint from another replica: received into its own directory, verified, then installed
//! atomically.
//!
//! Always true:
//! * the engine keeps its old rows until the switch is durable. Files left by a crash are removed
//!   at the next start;
//! * before the install, every block has been read back and every file compared with the manifest.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};
use minikv_base::env::disk::{Disk, File, Open};

use super::EngineError;
use super::block_cache::BlockCache;
use super::damage::{DamageList, damaged};
use super::export::Export;
use super::manifest::{EngineManifest, StoreKind};
use super::sstable::Sstable;
use super::sstable_set::SstableSet;
use super::sstable_store::{SstableStore, io_error};

/// A checkpoint that is being received.
pub struct IncomingCheckpoint {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    manifest: EngineManifest,
    files: Vec<Arc<dyn File>>,
}

/// A checkpoint that is complete, checked and durable in its directory.
pub struct ReceivedCheckpoint {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    manifest: EngineManifest,
    /// Whether every file has a mirror copy.
    twins: bool,
}

impl IncomingCheckpoint {
    /// Starts receiving a checkpoint into `dir`, which must be on the engine's disk and used for
    /// nothing else. Existing files in it are removed.
    pub async fn begin(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        manifest: &Bytes,
    ) -> Result<IncomingCheckpoint, EngineError> {
        let manifest = EngineManifest::decode("received manifest", manifest)?;
        if manifest.kind != StoreKind::Rows {
            return Err(damaged("received manifest", "does not hold a group's rows"));
        }
        // This store numbers its own SSTables from the highest received one.
        if manifest
            .sstables
            .iter()
            .any(|sstable| sstable.id.number > u64::MAX / 2)
        {
            let what = "the number of an SSTable is out of range";
            return Err(damaged("received manifest", what));
        }
        disk.create_dir_all(&dir)
            .map_err(io_error("create a directory for a checkpoint"))?;
        for left in disk
            .list(&dir)
            .map_err(io_error("list the directory of a checkpoint"))?
        {
            disk.remove(&left.path)
                .map_err(io_error("empty the directory of a checkpoint"))?;
        }
        let create = |sstable: &super::sstable::SstableMeta| {
            let name = sstable.file_name(false);
            disk.open(&dir.join(&name), Open::CreateNew)
                .map_err(io_error(format!("create {name}")))
        };
        let files = manifest
            .sstables
            .iter()
            .map(create)
            .collect::<Result<_, _>>()?;
        Ok(IncomingCheckpoint {
            disk,
            dir,
            manifest,
            files,
        })
    }

    /// Writes bytes of a file. Files are numbered as in the manifest.
    pub async fn write(&self, file: usize, at: u64, bytes: Bytes) -> Result<(), EngineError> {
        let target = self
            .files
            .get(file)
            .ok_or_else(|| damaged("received file", "the manifest has no such file"))?;
        if at.saturating_add(bytes.len() as u64) > self.manifest.sstables[file].len {
            return Err(damaged(
                "received file",
                "it is longer than in the manifest",
            ));
        }
        let parts = [bytes];
        target
            .write_at(&parts, at)
            .await
            .map_err(io_error("write a received checkpoint"))
    }

    /// Makes all files durable and reads them back. With `twins`, also writes a mirror copy of each
    /// file, so that the install itself needs no more disk space.
    pub async fn finish(self, twins: bool) -> Result<ReceivedCheckpoint, EngineError> {
        let IncomingCheckpoint {
            disk,
            dir,
            manifest,
            files,
        } = self;
        for file in &files {
            file.sync_data()
                .await
                .map_err(io_error("sync a received checkpoint"))?;
        }
        drop(files);
        for meta in &manifest.sstables {
            check(&disk, &dir, meta.clone())?;
            if twins {
                copy(&*disk, &dir, &meta.file_name(false), &meta.file_name(true)).await?;
            }
        }
        disk.sync_dir(&dir)
            .await
            .map_err(io_error("sync the directory of a checkpoint"))?;
        Ok(ReceivedCheckpoint {
            disk,
            dir,
            manifest,
            twins,
        })
    }
}

fn check(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    meta: super::sstable::SstableMeta,
) -> Result<(), EngineError> {
    let name = meta.file_name(false);
    let sstable = Sstable::open(
        &**disk,
        dir,
        meta,
        false,
        Arc::new(BlockCache::new(0)),
        Arc::new(DamageList::default()),
    );
    if let Some(what) = sstable.broken() {
        return Err(damaged(name, what));
    }
    let (mut at, mut crc) = (0, Digest::new(CrcAlgorithm::Crc64Nvme));
    while at < sstable.meta().len {
        let block = sstable.raw_block(at)?;
        crc.update(&block);
        at += block.len() as u64;
    }
    if crc.finalize() != sstable.meta().crc64 {
        return Err(damaged(
            name,
            "its blocks are valid, but its checksum does not match the manifest",
        ));
    }
    Ok(())
}

impl ReceivedCheckpoint {
    pub fn applied(&self) -> Option<&Bytes> {
        self.manifest.applied.as_ref()
    }

    /// The checkpoint's rows, readable before it is installed.
    pub fn rows(&self) -> Export {
        let open = |meta: &super::sstable::SstableMeta| {
            Arc::new(Sstable::open(
                &*self.disk,
                &self.dir,
                meta.clone(),
                false,
                Arc::new(BlockCache::new(0)),
                Arc::new(DamageList::default()),
            ))
        };
        let sstables = self.manifest.sstables.iter().map(open).collect();
        Export(Arc::new(SstableSet::new(self.manifest.clone(), sstables)))
    }
}

/// Copies a file and fsyncs its data, but not its directory entry.
async fn copy(disk: &dyn Disk, dir: &Path, from: &str, to: &str) -> Result<(), EngineError> {
    let step = || io_error(format!("copy {from}"));
    let source = disk.open(&dir.join(from), Open::Read).map_err(step())?;
    let target = disk.open(&dir.join(to), Open::CreateNew).map_err(step())?;
    let mut at = 0;
    loop {
        let mut piece = vec![0; 256 << 10];
        let read = source.read_at(&mut piece, at).map_err(step())?;
        if read == 0 {
            break;
        }
        piece.truncate(read);
        let parts = [Bytes::from(piece)];
        target.write_at(&parts, at).await.map_err(step())?;
        at += read as u64;
    }
    target.sync_data().await.map_err(step())
}

impl SstableStore {
    /// Moves the files into the store and switches to them. For `publish`, see
    /// [`SstableStore::switch`].
    pub(super) async fn install(
        &self,
        prepared: ReceivedCheckpoint,
        publish: impl FnOnce(&parking_lot::RwLock<Arc<SstableSet>>, Arc<SstableSet>),
    ) -> Result<(), EngineError> {
        let _guard = self.rewriting.lock().await;
        let ReceivedCheckpoint {
            disk,
            dir,
            manifest,
            twins,
        } = prepared;
        if self.twins && !twins {
            let what = "the received checkpoint lacks the mirror copies that this store requires";
            return Err(EngineError::GivenUp(what.to_owned()));
        }
        let copies: &[bool] = if self.twins { &[false, true] } else { &[false] };
        for sstable in &manifest.sstables {
            for name in copies.iter().map(|twin| sstable.file_name(*twin)) {
                disk.rename(&dir.join(&name), &self.dir.join(&name))
                    .map_err(io_error(format!("move {name} into the store")))?;
            }
        }
        self.sync_dir().await?;
        let change = |own: &mut EngineManifest| {
            let newest = manifest
                .sstables
                .iter()
                .map(|sstable| sstable.id.number + 1)
                .max()
                .unwrap_or(0);
            own.next_sstable = own.next_sstable.max(newest);
            own.applied = manifest.applied;
            own.digest = manifest.digest;
            own.extra = manifest.extra;
            own.sstables = manifest.sstables;
        };
        let set = self.switch(change, publish).await?;
        // The install may have replaced a damaged file of the same SSTable.
        for sstable in set.sstables() {
            self.damage_list
                .note_repaired(&sstable.meta().file_name(false));
            self.damage_list
                .note_repaired(&sstable.meta().file_name(true));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_base::env::disk::MemoryDisk;
    use minikv_sim as sim;

    use super::*;
    use crate::engine::block::{BlockKind, SstableId, seal};
    use crate::engine::sstable::{FOOTER_BODY, FOOTER_LEN, FORMAT, SstableMeta};

    /// Why a checkpoint is rejected whose only file is announced with the length of a footer.
    fn rejection(id: SstableId, file: Bytes) -> String {
        let sstable = SstableMeta {
            id,
            len: FOOTER_LEN as u64,
            crc64: 0,
            rows: 0,
            tombstones: 0,
            min: Bytes::new(),
            max: Bytes::new(),
        };
        let manifest = EngineManifest {
            sstables: vec![sstable],
            ..EngineManifest::empty(StoreKind::Rows)
        };
        let manifest = manifest.encode();
        let received = sim::run(1, async {
            let disk = Arc::new(MemoryDisk::default());
            let incoming = IncomingCheckpoint::begin(disk, "/received".into(), &manifest).await?;
            incoming.write(0, 0, file).await?;
            incoming.finish(false).await
        });
        received.err().unwrap().to_string()
    }

    const ID: SstableId = SstableId {
        number: 1,
        nonce: 2,
    };

    #[test]
    fn file_longer_than_announced_is_rejected() {
        let error = rejection(ID, vec![0; FOOTER_LEN + 1].into());
        assert!(error.contains("longer than in the manifest"), "{error}");
    }

    #[test]
    fn number_without_a_successor_is_rejected() {
        let number = u64::MAX;
        let error = rejection(SstableId { number, ..ID }, Bytes::new());
        assert!(error.contains("out of range"), "{error}");
    }

    #[test]
    fn block_longer_than_its_file_is_rejected_before_it_is_read() {
        let mut footer = [FORMAT, u32::MAX].map(u32::to_le_bytes).concat();
        footer.resize(FOOTER_BODY, 0);
        let error = rejection(ID, seal(BlockKind::Footer, ID, 0, &footer));
        assert!(error.contains("past the end of the file"), "{error}");
    }
}
