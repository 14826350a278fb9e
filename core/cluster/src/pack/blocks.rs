//! Reads blocks of one fragment. If its drive fails or is slow, decodes them from the same blocks of
//! k other fragments.
//!
//! Always true:
//! * only verified blocks are returned or decoded;
//! * a read fails only if fewer than k fragments can supply some block;
//! * a dead drive delays few reads: after a failure it is tried last for a while;
//! * a drive that keeps answering, or whose link is busy, is not slow. Its reads are not decoded,
//!   which would multiply the load by k.

use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, Either};
use futures::stream::{FuturesUnordered, StreamExt};
use minikv_base::buffers::Buffer;
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::task::race;
use minikv_base::env::transit;
use minikv_base::ids::DriveId;
use minikv_state::read::StoredPack;
use minikv_storage::drive::{Caching, READ_BUFFERS, SlotBlocks};
use minikv_storage::erasure::Codec;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::{Drives, FragmentError};

/// Once a drive has answered no read for this long, other fragments are read too.
const SLOW_AFTER: Duration = Duration::from_millis(700);
/// How long a drive is tried last after it has failed or was slow.
const AVOID_FOR: Duration = Duration::from_secs(10);
/// The most slow reads that are decoded at once. Decoding reads k times as much, so without a limit
/// it would make overloaded drives slower still.
const MAX_HEDGED: usize = 4;

pub(super) struct Hedging {
    avoided: Mutex<BTreeMap<DriveId, Instant>>,
    answered: Mutex<BTreeMap<DriveId, Instant>>,
    permits: Semaphore,
}

impl Default for Hedging {
    fn default() -> Hedging {
        Hedging {
            avoided: Mutex::default(),
            answered: Mutex::default(),
            permits: Semaphore::new(MAX_HEDGED),
        }
    }
}

impl Hedging {
    pub(super) fn avoid(&self, pack: &StoredPack, slot: usize) {
        if let Some((drive, _)) = pack.file(slot) {
            self.avoided.lock().insert(drive, clock::now());
        }
    }

    fn note_answer(&self, drive: DriveId) {
        self.answered.lock().insert(drive, clock::now());
        self.avoided.lock().remove(&drive);
    }

    /// How long ago the slot's drive last answered a read, up to `SLOW_AFTER`.
    fn silence(&self, pack: &StoredPack, slot: usize) -> Duration {
        let at = |(drive, _)| self.answered.lock().get(&drive).copied();
        let at = pack.file(slot).and_then(at);
        at.map_or(SLOW_AFTER, |at| at.elapsed().min(SLOW_AFTER))
    }

    fn is_slow(&self, pack: &StoredPack, slot: usize) -> bool {
        self.silence(pack, slot) == SLOW_AFTER
    }

    /// Waits until a read that starts now may be decoded instead.
    async fn permit(
        &self,
        pack: &StoredPack,
        slot: usize,
        link_delay: impl Fn() -> Duration,
    ) -> Option<SemaphorePermit<'_>> {
        transit::sleep_until(clock::now() + SLOW_AFTER, link_delay).await;
        loop {
            if self.is_slow(pack, slot) {
                let permit = self.permits.acquire().await.ok();
                if self.is_slow(pack, slot) {
                    return permit;
                }
            }
            clock::sleep(SLOW_AFTER - self.silence(pack, slot)).await;
        }
    }

    fn is_avoided(&self, pack: &StoredPack, slot: usize) -> bool {
        let since = |(drive, _)| self.avoided.lock().get(&drive).copied();
        pack.file(slot)
            .and_then(since)
            .is_some_and(|since| since.elapsed() < AVOID_FOR)
    }
}

/// The blocks of a slot without their checksums.
pub(super) fn payload_of(pack: &StoredPack, slot: usize, mut blocks: Buffer) -> Bytes {
    let checksums = SlotBlocks {
        pack: pack.id,
        slot: slot as u8,
        block_bytes: pack.layout.block_bytes(),
    };
    let len = checksums.strip(&mut blocks).len();
    Bytes::from(blocks).slice(..len)
}

impl Drives {
    /// Whether this node has reason to expect that a read of the slot's file fails. Does no I/O.
    pub fn is_likely_unreadable(&self, pack: &StoredPack, slot: usize) -> bool {
        pack.file(slot).is_none_or(|(drive, _)| {
            let is_ours = self.map().node_of(drive) == self.link.get().map(|link| link.node);
            (is_ours && self.local(drive).is_none()) || self.hedging.is_avoided(pack, slot)
        })
    }

    /// Whether a data fragment is likely unreadable.
    pub(super) fn needs_decoding(&self, pack: &StoredPack) -> bool {
        (0..pack.layout.scheme.data()).any(|slot| self.is_likely_unreadable(pack, slot))
    }

    /// Reads at most a MiB of blocks of a slot as they are stored, including their checksums.
    pub async fn read_blocks(
        &self,
        pack: &StoredPack,
        slot: usize,
        blocks: Range<u64>,
    ) -> Result<Buffer, FragmentError> {
        let read = self.read_or_decode(pack, slot, &blocks).await;
        let is_damaged = match read {
            Ok(_) | Err(FragmentError::Busy(_)) => false,
            Err(FragmentError::Damaged(_)) => true,
            // The error of a missing drive hides those of damaged files.
            Err(FragmentError::Unavailable(_)) => pack.row.slots.iter().any(|slot| slot.damaged),
        };
        if !is_damaged || blocks.end - blocks.start == 1 {
            return read;
        }
        // More than m fragments may each be corrupt in a different block.
        let mut all = Vec::new();
        for block in blocks {
            all.extend_from_slice(
                &Box::pin(self.read_or_decode(pack, slot, &(block..block + 1))).await?,
            );
        }
        Ok(all.into())
    }

    async fn read_or_decode(
        &self,
        pack: &StoredPack,
        slot: usize,
        blocks: &Range<u64>,
    ) -> Result<Buffer, FragmentError> {
        // Decoding a neighboring cell will read these blocks again.
        let caching = if self.needs_decoding(pack) {
            Caching::Always
        } else {
            Caching::IfRepeated
        };
        let mut direct = pin!(self.read_slot(pack, slot, blocks, caching));
        minikv_base::planted!("no-degraded-reads" => return direct.await);
        if pack.layout.scheme.parity() == 0 {
            return direct.await;
        }
        let decode = || self.decode(pack, slot, blocks.clone());
        if self.hedging.is_avoided(pack, slot) {
            return match decode().await {
                Ok(blocks) => Ok(blocks),
                Err(others) => direct.await.map_err(|own| own.combine(others)),
            };
        }
        let hedged = async {
            let delay = self.link_delay(pack, slot);
            let _permit = self.hedging.permit(pack, slot, delay).await;
            decode().await
        };
        match race(&mut direct, hedged).await {
            Either::Left(Ok(blocks)) => Ok(blocks),
            Either::Left(Err(own @ FragmentError::Busy(_))) => Err(own),
            Either::Left(Err(own)) => decode().await.map_err(|others| own.combine(others)),
            Either::Right(Ok(blocks)) => {
                if self.hedging.is_slow(pack, slot) {
                    self.hedging.avoid(pack, slot);
                }
                Ok(blocks)
            }
            Either::Right(Err(others)) => direct.await.map_err(|own| own.combine(others)),
        }
    }

    /// Reads a slot's own file, and gives up when `read_blocks` would begin to decode it.
    pub async fn read_unless_slow(
        &self,
        pack: &StoredPack,
        slot: usize,
        blocks: &Range<u64>,
    ) -> Result<Buffer, FragmentError> {
        let direct = self.read_slot(pack, slot, blocks, Caching::Always);
        let slow = self.hedging.permit(pack, slot, self.link_delay(pack, slot));
        if let Either::Left(read) = race(direct, slow).await {
            return read;
        }
        self.hedging.avoid(pack, slot);
        Err(FragmentError::Unavailable(format!(
            "the drive of fragment {slot} is slow"
        )))
    }

    async fn read_slot(
        &self,
        pack: &StoredPack,
        slot: usize,
        blocks: &Range<u64>,
        caching: Caching,
    ) -> Result<Buffer, FragmentError> {
        let missing = || FragmentError::Damaged(format!("fragment {slot} was lost"));
        let file = pack.file(slot).ok_or_else(missing)?;
        let read = self.read_file(file, &pack.layout, blocks, caching).await;
        match &read {
            Ok(_) | Err(FragmentError::Busy(_)) => self.hedging.note_answer(file.0),
            Err(FragmentError::Unavailable(_)) => self.hedging.avoid(pack, slot),
            Err(FragmentError::Damaged(_)) => {}
        }
        read
    }

    fn decode<'a>(
        &'a self,
        pack: &'a StoredPack,
        slot: usize,
        blocks: Range<u64>,
    ) -> BoxFuture<'a, Result<Buffer, FragmentError>> {
        Box::pin(async move {
            let (present, inputs) = self
                .read_others(pack, Some(slot), &blocks, Caching::Always)
                .await?;
            self.decode_blocks(pack, slot, &blocks, &present, &inputs)
        })
    }

    /// Computes blocks of a slot from the same blocks of the k slots in `present`.
    pub fn decode_blocks(
        &self,
        pack: &StoredPack,
        slot: usize,
        blocks: &Range<u64>,
        present: &[usize],
        inputs: &[Buffer],
    ) -> Result<Buffer, FragmentError> {
        let decoder = Codec::new(pack.layout.scheme).decoder(present, &[slot]);
        let decoder = decoder.ok_or_else(|| FragmentError::Damaged("invalid slot".to_owned()))?;
        let range = pack.layout.file_range(blocks);
        let mut decoded = READ_BUFFERS.take((range.end - range.start) as usize);
        let inputs: Vec<&[u8]> = inputs.iter().map(Buffer::as_ref).collect();
        // The checksums are decoded along with the payload, and then replaced.
        decoder.decode(&inputs, &mut [&mut decoded]);
        let checksums = SlotBlocks {
            pack: pack.id,
            slot: slot as u8,
            block_bytes: pack.layout.block_bytes(),
        };
        checksums.stamp(range.start, &mut decoded);
        self.degraded_reads.fetch_add(1, Ordering::Relaxed);
        Ok(decoded)
    }

    /// The payload of these blocks in every data slot, decoded from the nearest k fragments.
    pub(super) async fn read_data_cells(
        &self,
        pack: &StoredPack,
        blocks: &Range<u64>,
    ) -> Result<Vec<Bytes>, FragmentError> {
        let scheme = pack.layout.scheme;
        let (present, inputs) = self
            .read_others(pack, None, blocks, Caching::IfRepeated)
            .await?;
        let missing = Vec::from_iter((0..scheme.data()).filter(|slot| !present.contains(slot)));
        let decoder = Codec::new(scheme).decoder(&present, &missing);
        let decoder = decoder.ok_or_else(|| FragmentError::Damaged("invalid slot".to_owned()))?;
        let mut decoded =
            Vec::from_iter(missing.iter().map(|_| READ_BUFFERS.take(inputs[0].len())));
        decoder.decode(
            &Vec::from_iter(inputs.iter().map(|input| &input[..])),
            &mut Vec::from_iter(decoded.iter_mut().map(|output| &mut output[..])),
        );
        let degraded = missing
            .iter()
            .filter(|slot| self.is_likely_unreadable(pack, **slot));
        self.degraded_reads
            .fetch_add(degraded.count() as u64, Ordering::Relaxed);
        let cells: BTreeMap<usize, Buffer> = present
            .into_iter()
            .zip(inputs)
            .chain(missing.into_iter().zip(decoded))
            .collect();
        let data = cells.into_iter().take(scheme.data());
        Ok(data
            .map(|(slot, blocks)| payload_of(pack, slot, blocks))
            .collect())
    }

    /// Reads the blocks from k slots other than `except`, preferring those on this node.
    async fn read_others(
        &self,
        pack: &StoredPack,
        except: Option<usize>,
        blocks: &Range<u64>,
        caching: Caching,
    ) -> Result<(Vec<usize>, Vec<Buffer>), FragmentError> {
        let scheme = pack.layout.scheme;
        let mut slots: Vec<usize> = (0..scheme.width())
            .filter(|slot| Some(*slot) != except)
            .collect();
        slots.sort_by_cached_key(|slot| {
            let is_remote = pack
                .file(*slot)
                .is_none_or(|(drive, _)| self.local(drive).is_none());
            let is_doubtful = pack.row.slots[*slot].damaged || self.hedging.is_avoided(pack, *slot);
            (is_doubtful, is_remote)
        });
        let read = |slot| async move { (slot, self.read_slot(pack, slot, blocks, caching).await) };
        let mut untried = slots.iter().copied();
        let mut failed = Vec::new();
        let mut reading: FuturesUnordered<_> =
            untried.by_ref().take(scheme.data()).map(read).collect();
        let (mut present, mut inputs) = (Vec::new(), Vec::new());
        let mut failure: Option<FragmentError> = None;
        while present.len() < scheme.data() {
            let tried = slots[..slots.len() - untried.len()].iter();
            let waiting = tried.filter(|slot| !present.contains(*slot) && !failed.contains(*slot));
            let delays = Vec::from_iter(waiting.map(|slot| self.link_delay(pack, *slot)));
            let delay = || delays.iter().map(|delay| delay()).max().unwrap_or_default();
            match transit::timeout_at(clock::now() + SLOW_AFTER, delay, reading.next()).await {
                Ok(Some((slot, Ok(input)))) => {
                    present.push(slot);
                    inputs.push(input);
                    continue;
                }
                Ok(Some((slot, Err(error)))) => {
                    failed.push(slot);
                    failure = Some(match failure {
                        Some(earlier) => earlier.combine(error),
                        None => error,
                    });
                }
                Ok(None) => {
                    let too_few = || FragmentError::Damaged("too few fragments".to_owned());
                    return Err(failure.unwrap_or_else(too_few));
                }
                Err(_) => {
                    let tried = &slots[..slots.len() - untried.len()];
                    if self
                        .slow_among(pack, tried, &present, &failed)
                        .next()
                        .is_none()
                    {
                        continue;
                    }
                }
            }
            reading.extend(untried.next().map(read));
        }
        let tried = &slots[..slots.len() - untried.len()];
        for slow in self.slow_among(pack, tried, &present, &failed) {
            self.hedging.avoid(pack, slow);
        }
        Ok((present, inputs))
    }

    /// The slots whose reads are outstanding, and whose drives are not answering others either.
    fn slow_among(
        &self,
        pack: &StoredPack,
        tried: &[usize],
        present: &[usize],
        failed: &[usize],
    ) -> impl Iterator<Item = usize> {
        let outstanding = |slot: &usize| !present.contains(slot) && !failed.contains(slot);
        let outstanding = tried.iter().copied().filter(outstanding);
        outstanding.filter(|slot| self.hedging.is_slow(pack, *slot))
    }
}
