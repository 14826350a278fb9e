//! Pauses the sweep before the disks fill, so that clients can still write.

use std::cell::Cell;
use std::time::Duration;

use minikv_admin::cluster_status::ClusterStatus;
use minikv_admin::status::Status;
use minikv_admin::summary::StoreSummary;
use minikv_base::env::clock::{self, Instant};
use minikv_client::exit::{Exit, Failure};
use tokio::sync::Mutex;

use super::Mover;
use crate::import::space::{USABLE_PERCENT, admin_call};

/// How long a figure of the free space is used.
const LIFETIME: Duration = Duration::from_millis(500);
/// The sweep then skips what does not fit, because it may find moved keys further on to delete.
const MAX_PAUSE: Duration = Duration::from_secs(20);
/// The sweep leaves this part of the first figure to clients.
const RESERVE_DIVISOR: u64 = 3;

#[derive(Default)]
pub struct Room {
    /// What the sweep may still write, and when that was computed. Keys get their space in order.
    available: Mutex<Option<(u64, Instant)>>,
    in_transit: Cell<u64>,
    /// In the store, and on the disk of its log.
    reserves: Cell<Option<[u64; 2]>>,
    /// Whether a pause has ended without enough space.
    is_full: Cell<bool>,
    /// Whether only the reserve was left at the last look.
    is_short: Cell<bool>,
}

impl Room {
    pub fn is_short(&self) -> bool {
        self.is_short.get()
    }

    /// Call this when space may be on its way.
    pub fn wait_again(&self) {
        self.is_full.set(false);
    }
}

/// Space for a key that is being copied.
pub struct Reservation<'a>(&'a Room, u64);

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.0.in_transit.update(|bytes| bytes - self.1);
    }
}

impl Mover<'_> {
    pub(super) async fn summary(&self) -> Result<StoreSummary, Failure> {
        let call = admin_call("summary").query("passive", "true");
        self.admin.send_json(call).await
    }

    /// `None` for a single node.
    pub(super) async fn cluster(&self) -> Result<Option<ClusterStatus>, Failure> {
        match self.admin.send_json(admin_call("cluster")).await {
            Err(failure) if failure.code.as_deref() == Some("NotInCluster") => Ok(None),
            cluster => cluster,
        }
    }

    /// The least free space of any node's data directory.
    async fn free_for_log(&self) -> Result<Option<u64>, Failure> {
        if let Some(ClusterStatus { nodes, .. }) = self.cluster().await? {
            return Ok(nodes
                .iter()
                .filter_map(|it| Some(it.disk?.free_bytes))
                .min());
        }
        let status: Status = self.admin.send_json(admin_call("status")).await?;
        Ok(status.disk.map(|disk| disk.free_bytes))
    }

    pub(super) async fn free_bytes(&self) -> Result<u64, Failure> {
        let unknown = || Failure::new(Exit::Unavailable, "minikv does not know its free space");
        self.summary().await?.space.free_bytes.ok_or_else(unknown)
    }

    pub(super) async fn wait_for_room(&self, bytes: u64) -> Result<Reservation<'_>, Failure> {
        let room = &self.room;
        let mut available = room.available.lock().await;
        let mut idle_since = clock::now();
        loop {
            if let Some((left, at)) = available.as_mut().filter(|it| it.1.elapsed() < LIFETIME) {
                if bytes <= *left {
                    *left -= bytes;
                    room.in_transit.update(|others| others + bytes);
                    return Ok(Reservation(room, bytes));
                }
                if room.in_transit.get() > 0 {
                    idle_since = clock::now();
                }
                if room.is_full.get() || idle_since.elapsed() > MAX_PAUSE {
                    room.is_full.set(true);
                    let what = "the move is paused, because the disks are almost full";
                    let fix = "add space, or wait up to five minutes until MinIO has freed the space of deleted objects";
                    return Err(Failure::new(Exit::Unavailable, what).fix(fix));
                }
                clock::sleep_until(*at + LIFETIME).await;
            }
            let in_transit = room.in_transit.get();
            let free = self.free_bytes().await?;
            // That figure assumes that the log has been packed, which takes time and space.
            let for_log = self.free_for_log().await?.unwrap_or(u64::MAX);
            let reserves = [free, for_log].map(|bytes| bytes / RESERVE_DIVISOR);
            let reserves @ [reserve, log_reserve] = room.reserves.get().unwrap_or(reserves);
            room.reserves.set(Some(reserves));
            let spare = free
                .saturating_sub(reserve)
                .min(for_log.saturating_sub(log_reserve));
            let mut left = spare.saturating_sub(in_transit);
            // A very large key must use the reserve, or it might never fit.
            if in_transit == 0
                && (reserve.min(log_reserve)..=free / 100 * USABLE_PERCENT).contains(&bytes)
            {
                left = left.max(bytes);
            }
            room.is_short.set(left == 0);
            *available = Some((left, clock::now()));
        }
    }
}
