//! Copies one fragment to a new file, at a pace that leaves the drives and cores to clients.
//!
//! Always true: a file is completed only if its blocks have the checksum that the row records.
//!
//! Elsewhere: the entries before and after the copy (`moves`), decoding (`cluster::pack::blocks`).

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};
use futures::future::try_join;
use minikv_base::ids::DriveId;
use minikv_base::types::KvError;
use minikv_cluster::pack::Drives;
use minikv_cluster::store::repair_budget::RepairBudget;
use minikv_state::read::StoredPack;
use minikv_storage::drive::FragmentName;

use crate::node::drive_failed;

/// The approximate size of the longest read.
const STEP_BYTES: u32 = 1 << 20;
/// A client's request may have to wait for a step, so steps are shorter while there are clients.
const SHORT_STEP_BYTES: u32 = 128 << 10;
/// A hard disk seeks each time another copy has its turn.
const TURN_BYTES: u64 = 4 << 20;

struct FragmentCopy<'a> {
    drives: &'a Drives,
    pack: &'a StoredPack,
    to: (DriveId, FragmentName),
    digest: Digest,
    next_block: u64,
    /// The blocks that were read last.
    unwritten: Bytes,
    written: u64,
}

/// Writes a slot's new file, and returns the checksum of its blocks.
pub(super) async fn copy_fragment(
    drives: &Drives,
    pack: &StoredPack,
    to: (DriveId, FragmentName),
    trailer: &Bytes,
    budget: Option<&RepairBudget>,
) -> Result<u64, KvError> {
    let mut copy = FragmentCopy {
        drives,
        pack,
        to,
        digest: Digest::new(CrcAlgorithm::Crc64Nvme),
        next_block: 0,
        unwritten: Bytes::new(),
        written: 0,
    };
    let share = pack.file_len().min(STEP_BYTES.into()) as u32;
    // Short steps would only waste the seeks of a disk that is this slow.
    let mut was_slow = false;
    while !copy.is_done() {
        let Some(budget) = budget else {
            copy.step(STEP_BYTES).await?;
            continue;
        };
        let (mut turn, end) = (budget.turn(share).await, copy.written + TURN_BYTES);
        let (bytes, pause_factor) = if turn.has_clients() && !was_slow {
            (SHORT_STEP_BYTES, 2)
        } else {
            (STEP_BYTES, 1)
        };
        while copy.written < end && !copy.is_done() && !turn.has_expired() {
            turn.run(pause_factor, copy.step(bytes)).await?;
        }
        was_slow = turn.has_expired();
    }
    copy.write(trailer.clone()).await?;
    Ok(copy.digest.finalize())
}

impl FragmentCopy<'_> {
    fn is_done(&self) -> bool {
        self.written == self.pack.layout.body_len()
    }

    /// Reads up to `bytes` while it writes what the previous step has read.
    async fn step(&mut self, bytes: u32) -> Result<(), KvError> {
        let (layout, slot) = (self.pack.layout, usize::from(self.to.1.slot));
        let longest = layout.block_ranges().next().map_or(1, |blocks| blocks.end);
        let count = u64::from(bytes / layout.block_bytes()).clamp(1, longest);
        let blocks = self.next_block..layout.blocks().min(self.next_block + count);
        self.next_block = blocks.end;
        // Before the file is complete, because a recovery may adopt any complete file.
        if blocks.is_empty() {
            self.require_original(slot)?;
        }
        let read = async {
            if blocks.is_empty() {
                return Ok(Bytes::new());
            }
            let read = self.drives.read_blocks(self.pack, slot, blocks).await;
            #[allow(unused_mut, reason = "a planted bug changes it")]
            let mut read = read.map_err(drive_failed)?;
            minikv_base::planted!("rebuilt-fragment-not-compared" => read[0] ^= 1);
            Ok(Bytes::from(read))
        };
        let ((), read) = try_join(self.write(self.unwritten.clone()), read).await?;
        self.digest.update(&read);
        self.written += std::mem::replace(&mut self.unwritten, read).len() as u64;
        Ok(())
    }

    async fn write(&self, bytes: Bytes) -> Result<(), KvError> {
        if bytes.is_empty() {
            return Ok(());
        }
        let file_len = self.pack.file_len();
        let written = self.drives.write(self.to, file_len, self.written, bytes);
        written.await.map_err(drive_failed)
    }

    fn require_original(&self, slot: usize) -> Result<(), KvError> {
        minikv_base::planted!("rebuilt-fragment-not-compared" => return Ok(()));
        if self.digest.finalize() == self.pack.row.slots[slot].crc64 {
            return Ok(());
        }
        Err(KvError::Damaged(format!(
            "rebuilt fragment {slot} of {} differs from the original",
            self.pack.id
        )))
    }
}
