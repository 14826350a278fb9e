//! Reads a run from its pack.
//!
//! A run can be packed, and a pack rewritten or its fragments moved, at any time during a read. A
//! reader that misses its bytes therefore reads the rows again, linearizably, and fails only if they
//! have not changed.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use minikv_base::ids::ChunkId;
use minikv_base::types::KvError;
use minikv_base::types::content::ChunkRun;
use minikv_state::read::{self, PackedRun, StoredPack};
use minikv_storage::drive::FragmentRange;
use minikv_storage::log::LogItem;
use parking_lot::Mutex;

use super::blocks::payload_of;
use super::{Drives, FragmentError};
use crate::group::Group;
use crate::store::ReadItemError;
use crate::store::frames::ChunkLayout;

/// One reader's knowledge of where a run is.
pub(crate) struct RunReader {
    pub drives: Arc<Drives>,
    pub run: ChunkRun,
    packed: Mutex<Option<Arc<PackedRun>>>,
}

impl RunReader {
    pub(crate) fn new(drives: Arc<Drives>, run: ChunkRun) -> RunReader {
        let packed = Mutex::default();
        RunReader {
            drives,
            run,
            packed,
        }
    }

    /// The run's pack, if it is known to have one.
    pub(crate) fn packed(&self) -> Option<Arc<PackedRun>> {
        self.packed.lock().clone()
    }

    /// Looks the run up in the local replica, if there is one. Costs nothing in a store without
    /// drives.
    pub(crate) async fn locate(&self, group: &Group) -> Result<Option<Arc<PackedRun>>, KvError> {
        if !self.drives.exist() {
            return Ok(None);
        }
        let found =
            group.query_stale(|view| read::packed_run(view, self.run.vshard, self.run.stage));
        Ok(self.remember(found.await?))
    }

    /// Looks the run up linearizably.
    pub(crate) async fn relocate(&self, group: &Group) -> Result<Option<Arc<PackedRun>>, KvError> {
        minikv_base::planted!("reader-keeps-old-location" => return Ok(self.packed()));
        let found = group.query(|view| read::packed_run(view, self.run.vshard, self.run.stage));
        Ok(self.remember(Box::pin(found).await?))
    }

    fn remember(&self, found: Option<PackedRun>) -> Option<Arc<PackedRun>> {
        let found = Arc::new(found?);
        *self.packed.lock() = Some(found.clone());
        Some(found)
    }

    /// Reads about a MiB of the run, starting at the location `at`.
    pub(crate) async fn read(
        &self,
        group: &Group,
        mut at: Arc<PackedRun>,
        wanted: Range<u64>,
    ) -> Result<Bytes, ReadItemError> {
        loop {
            let error = match self.read_at(&at, &wanted).await {
                Ok(bytes) => return Ok(bytes),
                Err(error) => error,
            };
            // Before the rows are read again, because the reattachment may end in between.
            let is_reattaching = self.drives.reattaching.read().contains(&group.id);
            let revision = self.drives.map().settings.revision;
            // A drive may have moved to another node.
            let has_moved = self.drives.refresh_map().await?.settings.revision != revision;
            match self.relocate(group).await? {
                Some(now) if has_moved || !now.pack.live_files().eq(at.pack.live_files()) => {
                    at = now
                }
                Some(_) if is_reattaching => {
                    let why =
                        "the store was recovered, and is still locating this object on its drives";
                    return Err(KvError::Unavailable(why.to_owned()).into());
                }
                Some(_) => return Err(unreadable(&at, error).into()),
                // The run was deleted and released.
                None => return Err(ReadItemError::Absent(first_frame(&self.run))),
            }
        }
    }

    /// Fails if part of `wanted` is on a drive that is known to be out, and cannot be decoded. Once a
    /// response has begun, its client can no longer be told why it ends.
    pub(crate) async fn check_available(
        &self,
        group: &Group,
        at: &Arc<PackedRun>,
        wanted: &Range<u64>,
    ) -> Result<(), ReadItemError> {
        let pack = &at.pack;
        let is_out = |slot: &usize| self.drives.is_likely_unreadable(pack, *slot);
        if (0..pack.layout.scheme.width()).filter(is_out).count() <= pack.layout.scheme.parity() {
            return Ok(());
        }
        let mut next = wanted.start;
        for part in at.locate(wanted.clone()) {
            if is_out(&part.slot) {
                return Box::pin(self.read(group, at.clone(), next..next + 1))
                    .await
                    .map(drop);
            }
            next += part.wanted.len() as u64;
        }
        Ok(())
    }

    async fn read_at(&self, at: &PackedRun, wanted: &Range<u64>) -> Result<Bytes, FragmentError> {
        let mut joined = Vec::new();
        for part in at.locate(wanted.clone()) {
            let bytes = self.drives.read_part(&at.pack, part).await?;
            if bytes.len() as u64 == wanted.end - wanted.start {
                return Ok(bytes);
            }
            joined.extend_from_slice(&bytes);
        }
        if joined.len() as u64 != wanted.end - wanted.start {
            return Err(FragmentError::Damaged(
                "the extent exceeds its pack".to_owned(),
            ));
        }
        Ok(joined.into())
    }
}

fn first_frame(run: &ChunkRun) -> LogItem {
    let chunk = ChunkId {
        vshard: run.vshard,
        stage: run.stage,
        ordinal: 0,
    };
    LogItem::Frame { chunk, frame: 0 }
}

fn unreadable(at: &PackedRun, error: FragmentError) -> KvError {
    let scheme = at.pack.layout.scheme;
    let what = format!(
        "fewer than {} of the {} fragments of {} are readable ({error}); see `minikv drive ls`",
        scheme.data(),
        scheme.width(),
        at.pack.id
    );
    match error {
        FragmentError::Damaged(_) => KvError::Damaged(what),
        FragmentError::Unavailable(_) => KvError::Unavailable(what),
        FragmentError::Busy(_) => {
            KvError::SlowDown(format!("the drives of {} are busy", at.pack.id))
        }
    }
}

impl Drives {
    /// Reads contiguous bytes of one data fragment, without their checksums.
    pub async fn read_part(
        &self,
        pack: &StoredPack,
        part: FragmentRange,
    ) -> Result<Bytes, FragmentError> {
        let blocks = self.read_blocks(pack, part.slot, part.blocks).await?;
        Ok(payload_of(pack, part.slot, blocks).slice(part.wanted))
    }

    /// Reads what used to be one frame of a run. Returns `None` if the run is not packed.
    pub async fn read_frame(
        self: &Arc<Self>,
        group: &Group,
        chunk: &ChunkId,
        frame: u32,
    ) -> Result<Option<Bytes>, ReadItemError> {
        let found = group.query(|view| read::packed_run(view, chunk.vshard, chunk.stage));
        let Some(at) = found.await? else {
            return Ok(None);
        };
        let run = at.extent.run.clone();
        let layout = ChunkLayout::of(run.chunk_size);
        let pieces = layout
            .into_iter()
            .flat_map(|layout| layout.pieces_of_chunks(run.len, chunk.ordinal..chunk.ordinal + 1));
        let Some(piece) = pieces.into_iter().find(|piece| piece.at.frame == frame) else {
            return Ok(None);
        };
        let wanted = piece.range_in(&run);
        let reader = RunReader::new(self.clone(), run);
        reader.read(group, Arc::new(at), wanted).await.map(Some)
    }
}
