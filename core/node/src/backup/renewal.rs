//! Decides when a backup or a follower renews its hold.
//!
//! A hold keeps its node from reclaiming space, so only a client that makes progress renews it. The
//! copy makes progress whenever something that it waits for wakes it: bytes arrive, a disk operation
//! ends, an upload's stall timer finds that bytes have moved, or a bandwidth limit lets it continue.
//! A slow link or disk does that, and a hung disk does not.
//!
//! The watched work must therefore not poll on a timer while it waits for a disk.
//!
//! Elsewhere: ending a hold that was not renewed (`holds`).

use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use minikv_base::env::clock::{self, Instant};
use parking_lot::Mutex;

const INTERVAL: Duration = Duration::from_secs(30);
/// How long one operation may take on a disk that completes others.
const LONGEST_OPERATION: Duration = Duration::from_secs(3600);

#[derive(Default)]
pub struct HoldRenewal(Mutex<Activity>);

#[derive(Default)]
struct Activity {
    last_progress: Option<Instant>,
    is_due: bool,
}

impl HoldRenewal {
    /// Runs `work`, and notes its progress.
    pub async fn watch<F: Future>(&self, work: F) -> F::Output {
        let mut work = pin!(work);
        let watched = poll_fn(|context| {
            *self.0.lock() = Activity {
                last_progress: Some(clock::now()),
                is_due: true,
            };
            work.as_mut().poll(context)
        });
        // This gives the work a waker of its own, so that the task's other futures do not count.
        let mut alone = FuturesUnordered::new();
        alone.push(watched);
        alone.select_next_some().await
    }

    /// Notes that the disk has completed a write that is not part of the work. It is slow, not hung.
    pub fn note_heartbeat(&self) {
        let mut activity = self.0.lock();
        let last = activity.last_progress;
        activity.is_due |= last.is_some_and(|last| last.elapsed() < LONGEST_OPERATION);
    }

    /// Waits until the hold should be renewed.
    pub async fn due(&self) {
        loop {
            clock::sleep(INTERVAL).await;
            let is_due = std::mem::take(&mut self.0.lock().is_due);
            if is_due {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures::future::join3;
    use minikv_sim::run;

    use super::*;

    /// The minute of the last renewal within three hours, for work that hangs after its steps.
    fn last_renewal(step_minutes: &'static [u64], has_heartbeat: bool) -> u64 {
        run(1, async move {
            let (renewal, began, mut last) = (HoldRenewal::default(), clock::now(), 0);
            let work = renewal.watch(async {
                for minutes in step_minutes {
                    clock::sleep(Duration::from_secs(60 * minutes)).await;
                }
                pending::<()>().await;
            });
            let heartbeats = async {
                for _ in 0..200 {
                    clock::sleep(Duration::from_secs(61)).await;
                    if has_heartbeat {
                        renewal.note_heartbeat();
                    }
                }
            };
            let renewals = async {
                for _ in 0..1000 {
                    renewal.due().await;
                    last = began.elapsed().as_secs() / 60;
                }
            };
            let all = join3(work, heartbeats, renewals);
            assert!(clock::timeout(3 * LONGEST_OPERATION, all).await.is_err());
            last
        })
    }

    #[test]
    fn hold_is_renewed_only_while_the_work_makes_progress() {
        assert_eq!(last_renewal(&[], false), 0);
        assert_eq!(last_renewal(&[4; 30], false), 120);
    }

    #[test]
    fn heartbeats_cover_a_slow_operation_but_not_a_hung_one() {
        assert_eq!(last_renewal(&[], true), 60);
    }
}
