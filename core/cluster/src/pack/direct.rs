//! What a node needs before it writes a run straight to the drives: memory, and a pack from the
//! group's leader.
//!
//! Always true: a run that cannot get either goes to the log instead.
//!
//! Elsewhere: the memory (`stripe_memory`), waiting for a lease (`lease_queue`), writing the run
//! (`append`), the leader's choice (`minikv-drives`).

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::{DriveId, GroupId, PackId, VShard};
use minikv_base::types::KvError;
use minikv_proto::append::{ChoosePack, Offer, TakeLease, command, take_lease};
use minikv_proto::control::{request, response};
use minikv_state::entry::Body;
use minikv_state::read::StoredPack;
use parking_lot::Mutex;

use super::Drives;
use super::lease_queue::{LeaseQueues, LeaseTurn};
use super::overflow::Overflow;
use super::stripe_memory::{FIRST_STRIPE, MemoryShare, StripeMemory};
use crate::group::Group;

const CHOICE_TIMEOUT: Duration = Duration::from_secs(2);
const CHECK_MEMORY_EVERY: Duration = Duration::from_millis(200);
/// A leader that did not respond is not asked again for this long.
const SKIP_LEADER_FOR: Duration = Duration::from_secs(2);
/// By then, a drive that hangs has reported that itself.
const AVOID_DRIVE_FOR: Duration = Duration::from_secs(40);

/// The part of direct writes that needs this node's drive manager.
pub trait AppendService: Send + Sync {
    /// Fails unless this node leads the shard's group.
    fn choose_pack(&self, request: ChoosePack) -> BoxFuture<'_, Result<Offer, KvError>>;
    /// Makes the committed entries durable.
    fn sync_log(&self) -> BoxFuture<'_, Result<(), KvError>>;
}

/// Counts since the process started.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DirectWriteCounts {
    /// Bytes of the runs that were written straight to the drives.
    pub bytes: u64,
    /// Runs that were large enough for that, but went to the log.
    pub fallbacks: u64,
}

/// Why a run has got no pack.
pub(crate) enum NoPack {
    /// Other runs hold all leases of its shard.
    AllLeased,
    Unavailable,
}

#[derive(Default)]
pub(super) struct DirectWrites {
    /// With the length of the longest run that normally goes to the log.
    service: OnceLock<(Weak<dyn AppendService>, u64)>,
    pub(super) memory: StripeMemory,
    lease_queues: LeaseQueues,
    pub(super) overflow: Mutex<Overflow>,
    /// The length of a stripe in the pack that was offered last.
    stripe_len: AtomicU64,
    failed_drives: Mutex<BTreeMap<DriveId, Instant>>,
    silent_leaders: Mutex<BTreeMap<GroupId, Instant>>,
    pub(super) counts: Mutex<DirectWriteCounts>,
}

impl DirectWrites {
    pub(super) fn avoid(&self, drive: DriveId) {
        self.failed_drives.lock().insert(drive, clock::now());
    }

    pub(super) fn has_failed_after(&self, drive: DriveId, time: Instant) -> bool {
        let failed = self.failed_drives.lock();
        failed.get(&drive).is_some_and(|failed| *failed > time)
    }

    fn avoided(&self) -> Vec<u64> {
        let mut failed = self.failed_drives.lock();
        failed.retain(|_, since| since.elapsed() < AVOID_DRIVE_FOR);
        failed.keys().map(|drive| drive.0).collect()
    }

    pub(super) fn service(&self) -> Result<Arc<dyn AppendService>, KvError> {
        let service = self.service.get().and_then(|(weak, _)| weak.upgrade());
        service.ok_or_else(|| KvError::Unavailable("the node is stopping".to_owned()))
    }
}

/// The entry that leases a pack, if it is still as the leader offered it.
pub(crate) fn lease_command(pack: &StoredPack, stage: take_lease::Stage) -> Body {
    let lease = TakeLease {
        pack: Some(pack.id.to_row()),
        blocks: pack.committed_blocks(),
        stage: Some(stage),
    };
    minikv_state::command::append(pack.vshard, command::What::Lease(lease))
}

impl Drives {
    /// Enables direct writes of runs that are longer than `threshold`. Only the first call has an effect.
    pub fn enable_direct_writes(&self, service: Weak<dyn AppendService>, threshold: u64) {
        _ = self.direct.service.set((service, threshold));
    }

    pub fn direct_write_counts(&self) -> DirectWriteCounts {
        *self.direct.counts.lock()
    }

    pub(crate) fn count_fallback(&self) {
        self.direct.counts.lock().fallbacks += 1;
    }

    /// Longer runs may go straight to the drives. `None` if no run may.
    pub(crate) fn direct_threshold(&self) -> Option<u64> {
        let (_, threshold) = self.direct.service.get()?;
        self.exist().then_some(*threshold)
    }

    /// `None` if the wait is too long.
    pub(crate) async fn lease_turn(&self, vshard: VShard) -> Option<LeaseTurn> {
        self.direct.lease_queues.turn(vshard).await
    }

    /// Like `lease_turn`, for a run that holds stripe memory. It also gives up when others wait for
    /// memory, because they may hold the leases.
    pub(crate) async fn lease_turn_with_memory(&self, vshard: VShard) -> Option<LeaseTurn> {
        let mut turn = pin!(self.lease_turn(vshard));
        loop {
            if let Ok(turn) = clock::timeout(CHECK_MEMORY_EVERY, &mut turn).await {
                return turn;
            }
            if self.lacks_stripe_memory() {
                return None;
            }
        }
    }

    /// The memory for the first stripe of a run, or `None` if the wait since `began` is too long.
    pub(crate) async fn admit_run(&self, len: u64, began: Instant) -> Option<MemoryShare> {
        let stripe = self.direct.stripe_len.load(Ordering::Relaxed);
        let stripe = stripe.max(self.direct_threshold()?);
        self.direct
            .memory
            .for_receiving(stripe.min(len), FIRST_STRIPE.after(began.elapsed()))
            .await
    }

    pub(crate) fn has_spare_stripe_memory(&self) -> bool {
        self.direct.memory.is_mostly_free()
    }

    pub(crate) fn has_frames_for(&self, bodies: usize) -> bool {
        self.direct.memory.has_frames_for(bodies)
    }

    pub(crate) fn lacks_stripe_memory(&self) -> bool {
        self.direct.memory.is_exhausted()
    }

    /// The memory for a piece of a body that may turn out to be small, if it is free now.
    pub(crate) fn admit_piece(&self, len: usize) -> Option<MemoryShare> {
        self.direct.memory.try_for_receiving(len as u64)
    }

    /// An idle pack with space for `len` more bytes.
    pub(crate) async fn choose_pack(
        &self,
        group: &Group,
        vshard: VShard,
        len: u64,
    ) -> Result<StoredPack, NoPack> {
        let silent_since = self.direct.silent_leaders.lock().get(&group.id).copied();
        if silent_since.is_some_and(|since| since.elapsed() < SKIP_LEADER_FOR) {
            return Err(NoPack::Unavailable);
        }
        let request = ChoosePack {
            vshard: vshard.0.into(),
            len,
            avoid: self.direct.avoided(),
        };
        let offer = match clock::timeout(CHOICE_TIMEOUT, self.ask_leader(group, request)).await {
            Ok(Ok(offer)) if offer.all_leased => return Err(NoPack::AllLeased),
            Ok(Ok(offer)) => offer,
            Ok(Err(error)) => {
                tracing::debug!(group = %group.id, %error, "could not get a pack to append to");
                return Err(NoPack::Unavailable);
            }
            Err(_) => {
                let mut silent = self.direct.silent_leaders.lock();
                silent.insert(group.id, clock::now());
                return Err(NoPack::Unavailable);
            }
        };
        let offered = PackId::of_row(offer.pack.as_ref()).ok().zip(offer.row);
        let pack = offered.and_then(|(id, row)| StoredPack::of_row(vshard, id, row).ok());
        let pack = pack.ok_or(NoPack::Unavailable)?;
        let stripe = pack.layout.full_stripe();
        self.direct.stripe_len.store(stripe, Ordering::Relaxed);
        Ok(pack)
    }

    async fn ask_leader(&self, group: &Group, request: ChoosePack) -> Result<Offer, KvError> {
        let (mut asked, mut why) = (None, "no leader is known".to_owned());
        // The first node is only a guess if the group has no replica here.
        for _ in 0..2 {
            let Some(peers) = group.peers.as_deref().filter(|_| !group.leads()) else {
                return self.direct.service()?.choose_pack(request).await;
            };
            asked = group.leader_to_ask(peers, asked, clock::now()).await;
            let Some(leader) = asked.filter(|leader| *leader != group.replica.node) else {
                break;
            };
            let what = request::What::ChoosePack(request.clone());
            why = match peers.control(leader, what, 2 * CHOICE_TIMEOUT).await {
                Ok(response::What::Offer(offer)) => return Ok(offer),
                Ok(_) => "the leader sent an unexpected response".to_owned(),
                Err(error) => error.to_string(),
            };
        }
        Err(KvError::Unavailable(why))
    }
}
