//! Copies one fragment to a new file, in steps of a few MiB. One step is written while the next is read.
//!
//! ```text
//!   reserve memory ── read the fragment, or the k others whose disks are least busy ── decode ── write
//! ```
//! Always true: a file is completed only if its blocks have the checksum that the row records.
//!
//! Elsewhere: the entries before and after the copy (`moves`), its share of the disks (`copy_pace`).

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};
use futures::future::{try_join, try_join_all};
use minikv_base::buffers::Buffer;
use minikv_base::env::clock;
use minikv_base::ids::DriveId;
use minikv_base::types::KvError;
use minikv_cluster::pack::{Drives, FragmentError};
use minikv_cluster::store::repair_budget::RepairBudget;
use minikv_state::read::StoredPack;
use minikv_storage::drive::FragmentName;
use tokio::sync::SemaphorePermit;

use super::copy_pace::{CopyPace, DiskTurn};
use crate::node::drive_failed;
use crate::plan::health;
use crate::plan::topology::{DriveInfo, Topology};

pub(super) struct FragmentCopy<'a> {
    pub drives: &'a Arc<Drives>,
    pub pace: &'a CopyPace,
    pub topology: &'a Topology,
    pub pack: &'a StoredPack,
    pub to: (DriveId, FragmentName),
    /// The node's load, unless the copy is too urgent to pause for clients.
    pub clients: Option<&'a RepairBudget>,
}

/// What the earlier steps of a copy have left.
struct CopyState {
    digest: Digest,
    /// The slots in which a read has found damage.
    damaged: Vec<usize>,
}

/// Blocks that have been read or decoded, and their offset in the file.
struct UnwrittenStep<'a> {
    offset: u64,
    pieces: Vec<Buffer>,
    read_time: Duration,
    _memory: Option<SemaphorePermit<'a>>,
}

impl FragmentCopy<'_> {
    /// Writes the new file, and returns the checksum of its blocks.
    pub(super) async fn run(&self, trailer: &Bytes) -> Result<u64, KvError> {
        let layout = self.pack.layout;
        let unknown = || KvError::Unavailable("the new drive of a fragment is unknown".to_owned());
        let destination = self.topology.drives.get(&self.to.0).ok_or_else(unknown)?;
        let mut state = CopyState {
            digest: Digest::new(CrcAlgorithm::Crc64Nvme),
            damaged: Vec::new(),
        };
        let (mut unread, mut unwritten) = (layout.block_ranges(), None);
        loop {
            let count = self.pace.requests_per_turn(layout.scheme.data() + 1);
            let reads = Vec::from_iter(unread.by_ref().take(count));
            if reads.is_empty() && unwritten.is_none() {
                break;
            }
            let began = clock::now();
            let read = self.read_step(&mut state, &reads);
            let both = try_join(read, self.write_step(unwritten, destination)).await;
            (unwritten, ()) = both.inspect_err(|_| self.pace.note_step(0, began.elapsed()))?;
        }
        if !trailer.is_empty() {
            let write = self.write(layout.body_len(), trailer.clone());
            self.turn(destination).run(write).await?;
        }
        Ok(state.digest.finalize())
    }

    fn slot(&self) -> usize {
        self.to.1.slot.into()
    }

    fn turn(&self, drive: &DriveInfo) -> DiskTurn {
        let yields = self.clients.is_some_and(RepairBudget::has_clients);
        self.pace.turn(drive, yields)
    }

    /// Returns `None` if there is nothing to read.
    async fn read_step(
        &self,
        state: &mut CopyState,
        reads: &[Range<u64>],
    ) -> Result<Option<UnwrittenStep<'_>>, KvError> {
        let Some((first, last)) = reads.first().zip(reads.last()) else {
            return Ok(None);
        };
        let (layout, began) = (self.pack.layout, clock::now());
        let range = layout.file_range(&(first.start..last.end));
        let data = layout.scheme.data();
        let buffers = (range.end - range.start) * (data as u64 + 1);
        let mut memory = self.pace.reserve(buffers).await;
        let pieces = self.read(reads, &mut state.damaged).await;
        #[allow(unused_mut, reason = "a planted bug changes it")]
        let mut pieces = pieces.map_err(drive_failed)?;
        minikv_base::planted!("rebuilt-fragment-not-compared" => pieces[0][0] ^= 1);
        // Another step can use the memory of the inputs while this one writes.
        if let Some(memory) = &mut memory {
            let inputs = memory.num_permits() * data / (data + 1);
            drop(memory.split(inputs));
        }
        for piece in &pieces {
            state.digest.update(piece);
        }
        // Before the file is complete, because a recovery may adopt any complete file.
        if range.end == layout.body_len() {
            self.require_original(state.digest.finalize())?;
        }
        Ok(Some(UnwrittenStep {
            offset: range.start,
            pieces,
            read_time: began.elapsed(),
            _memory: memory,
        }))
    }

    async fn write_step(
        &self,
        step: Option<UnwrittenStep<'_>>,
        destination: &DriveInfo,
    ) -> Result<(), KvError> {
        let Some(step) = step else {
            return Ok(());
        };
        let (mut turn, began) = (self.turn(destination), clock::now());
        let mut offset = step.offset;
        for piece in step.pieces {
            let len = piece.len() as u64;
            turn.run(self.write(offset, piece.into())).await?;
            offset += len;
        }
        let took = step.read_time + began.elapsed();
        self.pace.note_step(offset - step.offset, took);
        Ok(())
    }

    async fn read(
        &self,
        reads: &[Range<u64>],
        damaged: &mut Vec<usize>,
    ) -> Result<Vec<Buffer>, FragmentError> {
        for _ in 0..=self.pack.layout.scheme.parity() {
            let Some(sources) = self.sources(damaged) else {
                break;
            };
            let (mut slots, mut turns) = (Vec::new(), Vec::new());
            for (slot, drive) in sources {
                slots.push(slot);
                turns.push(self.read_source(self.turn(drive), slot, reads));
            }
            match try_join_all(turns).await {
                Ok(inputs) => return self.decode(slots, reads.to_vec(), inputs).await,
                Err((slot, FragmentError::Damaged(_))) => damaged.push(slot),
                // Its drive is avoided for a while.
                Err((_, FragmentError::Unavailable(_))) => {}
                Err((_, FragmentError::Busy(_))) => break,
            }
        }
        // This waits for slow drives, uses the intact blocks of damaged files, and names every cause.
        let mut pieces = Vec::new();
        for blocks in reads {
            let read = self
                .drives
                .read_blocks(self.pack, self.slot(), blocks.clone());
            pieces.push(read.await?);
        }
        Ok(pieces)
    }

    /// The slots to read, and their drives: the fragment itself, or k others. `None` if too few work.
    fn sources(&self, damaged: &[usize]) -> Option<Vec<(usize, &DriveInfo)>> {
        let (pack, scheme) = (self.pack, self.pack.layout.scheme);
        let usable = (0..scheme.width())
            .filter(|slot| {
                !damaged.contains(slot) && !self.drives.is_likely_unreadable(pack, *slot)
            })
            .filter_map(|slot| Some((slot, health::readable(self.topology, pack, slot)?)));
        let mut usable = Vec::from_iter(usable);
        if let Some(own) = usable.iter().find(|(slot, _)| *slot == self.slot()) {
            return Some(vec![*own]);
        }
        usable.sort_by_cached_key(|(_, drive)| {
            let is_remote = self.drives.local(drive.id).is_none();
            (is_remote, self.pace.demand(drive))
        });
        usable.get(..scheme.data()).map(<[_]>::to_vec)
    }

    /// Reads a slot's file in one turn of its disk. An error comes with the slot.
    async fn read_source(
        &self,
        mut turn: DiskTurn,
        slot: usize,
        reads: &[Range<u64>],
    ) -> Result<Vec<Buffer>, (usize, FragmentError)> {
        let mut pieces = Vec::new();
        for blocks in reads {
            let read = self.drives.read_unless_slow(self.pack, slot, blocks);
            pieces.push(turn.run(read).await.map_err(|error| (slot, error))?);
        }
        Ok(pieces)
    }

    /// `inputs` has one buffer for each source and read.
    async fn decode(
        &self,
        sources: Vec<usize>,
        reads: Vec<Range<u64>>,
        inputs: Vec<Vec<Buffer>>,
    ) -> Result<Vec<Buffer>, FragmentError> {
        let slot = self.slot();
        if sources == [slot] {
            return Ok(inputs.into_iter().flatten().collect());
        }
        let (drives, pack) = (self.drives.clone(), self.pack.clone());
        let decode = move || -> Result<Vec<Buffer>, FragmentError> {
            let mut inputs = Vec::from_iter(inputs.into_iter().map(Vec::into_iter));
            let decoded = reads.iter().map(|blocks| {
                let inputs = Vec::from_iter(inputs.iter_mut().filter_map(Iterator::next));
                drives.decode_blocks(&pack, slot, blocks, &sources, &inputs)
            });
            decoded.collect()
        };
        self.pace.decode(decode).await
    }

    async fn write(&self, offset: u64, bytes: Bytes) -> Result<(), KvError> {
        let written = self
            .drives
            .write(self.to, self.pack.file_len(), offset, bytes);
        written.await.map_err(drive_failed)
    }

    fn require_original(&self, crc64: u64) -> Result<(), KvError> {
        minikv_base::planted!("rebuilt-fragment-not-compared" => return Ok(()));
        if crc64 == self.pack.row.slots[self.slot()].crc64 {
            return Ok(());
        }
        Err(KvError::Damaged(format!(
            "rebuilt fragment {} of {} differs from the original",
            self.slot(),
            self.pack.id
        )))
    }
}
