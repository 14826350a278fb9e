//! One direction of a tenant's bandwidth: a token bucket that all of its transfers share.
//!
//! Always true:
//! * a transfer reserves one short piece at a time, so one that stalls or disconnects delays no other;
//! * a changed limit reaches running transfers, including those that began without a limit.
//!
//! Elsewhere: whose bandwidth a request uses (`rates`).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use minikv_base::env::clock;
use minikv_cluster::chunk::get::ThrottleCheck;
use parking_lot::Mutex;

pub(super) const SECOND: u64 = 1_000_000_000;
/// How soon a waiting request notices a changed limit.
pub(super) const RECHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A slower transfer would hold a shared buffer of a few MiB for a noticeable time.
const THROTTLED_BELOW: u64 = 16 << 20;

#[derive(Clone, Debug, Default)]
pub struct TenantBandwidth {
    pub upload: Arc<Bandwidth>,
    pub download: Arc<Bandwidth>,
}

#[derive(Debug, Default)]
pub struct Bandwidth {
    /// 0 means unlimited.
    bytes_per_second: AtomicU64,
    /// When the bytes so far would have been sent at exactly that rate.
    until: Mutex<u64>,
    /// Each large transfer holds a clone.
    transfers: Arc<()>,
}

impl TenantBandwidth {
    pub fn set(&self, bytes_per_second: u64) {
        for direction in [&self.upload, &self.download] {
            let mut until = direction.until.lock();
            if direction
                .bytes_per_second
                .swap(bytes_per_second, Ordering::Relaxed)
                != bytes_per_second
            {
                // The waiting transfers reserve their pieces again.
                *until = 0;
            }
        }
    }

    pub(super) fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.upload) > 1 || Arc::strong_count(&self.download) > 1
    }
}

impl Bandwidth {
    fn rate(&self) -> u64 {
        self.bytes_per_second.load(Ordering::Relaxed)
    }

    pub fn is_limited(&self) -> bool {
        self.rate() > 0
    }

    /// How long a new transfer would wait for its first bytes.
    pub(super) fn backlog(&self) -> Duration {
        self.reserve(0)
    }

    /// Reserves this many nanoseconds of the bandwidth, and returns how long to wait for them.
    fn reserve(&self, nanos: u64) -> Duration {
        let (now, mut until) = (clock::now().nanos(), self.until.lock());
        *until = now.max(*until) + nanos;
        Duration::from_nanos((*until - now).saturating_sub(SECOND))
    }

    /// Waits until some of `wanted` bytes may pass, and returns their number. Transfers take turns with
    /// short pieces, so that none is silent for long.
    pub async fn next_piece(&self, wanted: usize) -> usize {
        while let rate @ 1.. = self.rate() {
            let len = wanted.min((rate / 64).clamp(4 << 10, 1 << 20) as usize);
            let due = clock::now() + self.reserve(len as u64 * SECOND / rate);
            while self.rate() == rate {
                let left = due.since(clock::now());
                if left.is_zero() {
                    return len;
                }
                clock::sleep(left.min(RECHECK_INTERVAL)).await;
            }
        }
        wanted
    }

    /// Waits as long as a transfer of `len` bytes would take.
    pub async fn wait_for(&self, mut len: usize) {
        while len > 0 {
            len -= self.next_piece(len).await;
        }
    }

    /// The same bytes, no faster than the limit.
    pub fn pace<E: Send + 'static>(
        self: Arc<Self>,
        source: BoxStream<'static, Result<Bytes, E>>,
    ) -> BoxStream<'static, Result<Bytes, E>> {
        let state = (self, source, Bytes::new());
        stream::try_unfold(state, |(limit, mut source, mut held)| async move {
            while held.is_empty() {
                let Some(next) = source.try_next().await? else {
                    return Ok(None);
                };
                held = next;
            }
            let piece = held.split_to(limit.next_piece(held.len()).await);
            Ok(Some((piece, (limit, source, held))))
        })
        .boxed()
    }

    /// Counts a large transfer as running until the result is dropped.
    pub(crate) fn begin_transfer(self: Arc<Self>) -> ThrottleCheck {
        let transfer = self.transfers.clone();
        Arc::new(move || {
            let running = Arc::strong_count(&transfer) as u64 - 1;
            (1..running * THROTTLED_BELOW).contains(&self.rate())
        })
    }
}

#[cfg(test)]
mod tests {
    use futures::future::{join, join_all};
    use minikv_base::env::sim;

    use super::*;

    fn limited(rate: u64) -> TenantBandwidth {
        let bandwidth = TenantBandwidth::default();
        bandwidth.set(rate);
        bandwidth
    }

    #[test]
    fn transfers_share_one_direction() {
        sim::run(1, async {
            let (limit, began) = (limited(1 << 20), clock::now());
            let uploads = join_all((0..9).map(|_| limit.upload.wait_for(1 << 19)));
            join(uploads, limit.download.wait_for(3 << 20)).await;
            assert_eq!(began.elapsed().as_secs(), 3);
        });
    }

    #[test]
    fn raised_or_removed_limit_ends_a_long_wait() {
        for rate in [0, 1 << 30] {
            sim::run(1, async move {
                let (limit, began) = (limited(16 << 10), clock::now());
                let change = async {
                    clock::sleep(Duration::from_millis(2_100)).await;
                    limit.set(rate);
                };
                join(
                    join_all((0..200).map(|_| limit.upload.wait_for(1 << 20))),
                    change,
                )
                .await;
                assert_eq!(began.elapsed().as_secs(), 2);
            });
        }
    }

    #[test]
    fn abandoned_transfer_leaves_no_backlog() {
        sim::run(1, async {
            let limit = limited(1 << 20).upload;
            assert!(
                clock::timeout(Duration::from_secs(2), limit.wait_for(1 << 30))
                    .await
                    .is_err()
            );
            assert!(limit.backlog() < Duration::from_millis(20));
        });
    }

    #[test]
    fn paced_stream_keeps_its_bytes_and_its_error() {
        sim::run(1, async {
            let (bytes, began) = (
                Bytes::from_iter((0..350_000).map(|n| n as u8)),
                clock::now(),
            );
            let source = stream::iter([Ok(Bytes::new()), Ok(bytes.clone()), Err(())]);
            let mut pieces: Vec<_> = limited(100_000).upload.pace(source.boxed()).collect().await;
            assert_eq!(
                (pieces.pop(), began.elapsed().as_secs()),
                (Some(Err(())), 2)
            );
            assert!(pieces.into_iter().flatten().flatten().eq(bytes));
        });
    }

    #[test]
    fn transfer_is_throttled_while_its_share_is_small() {
        let limit = limited(0);
        let [is_throttled, other] = [(); 2].map(|()| limit.upload.clone().begin_transfer());
        assert!(!is_throttled());
        limit.set(THROTTLED_BELOW);
        assert!(is_throttled());
        drop(other);
        assert!(!is_throttled());
    }
}
