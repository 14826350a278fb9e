//! Bounds what a call collects. MinIO's API has no pages, so a list is built in one piece.
//!
//! Always true: only one call at a time holds a large list. Others drop what they have collected,
//! wait in line, and start again.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use http::StatusCode;
use minikv_base::env::clock;
use minikv_service::tenancy::paging;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::error::WireError;

/// A list is large above the limit divided by this.
const LARGE_DIVISOR: usize = 64;
const TIMEOUT: Duration = Duration::from_secs(20);
static LARGE: Semaphore = Semaphore::const_new(1);

#[derive(Default)]
pub struct CallMemory {
    bytes: AtomicUsize,
    turn: OnceLock<SemaphorePermit<'static>>,
}

impl CallMemory {
    fn needs_turn(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) > paging::max_whole_bytes() / LARGE_DIVISOR
            && self.turn.get().is_none()
    }

    /// Whether a call that failed for lack of its turn now has it, and can start again.
    pub async fn wait_for_turn(&self) -> bool {
        if self.needs_turn()
            && let Ok(Ok(turn)) = clock::timeout(TIMEOUT, LARGE.acquire()).await
        {
            self.bytes.store(0, Ordering::Relaxed);
            return self.turn.set(turn).is_ok();
        }
        false
    }

    /// Counts JSON that the call is about to keep.
    pub fn add(&self, bytes: usize) -> Result<(), WireError> {
        let total = self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let most = paging::max_whole_bytes();
        if total > most {
            return Err(WireError::bad(
                "InvalidRequest",
                paging::too_large("use the minikv command, which reads lists in pages"),
            ));
        }
        if self.needs_turn() {
            let turn = LARGE.try_acquire().map_err(|_| {
                WireError::new(
                    "SlowDown",
                    StatusCode::SERVICE_UNAVAILABLE,
                    "another large list is being built",
                )
            })?;
            self.turn.get_or_init(|| turn);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_call_at_a_time_collects_a_large_list_up_to_the_limit() {
        let most = paging::max_whole_bytes();
        let code = |call: &CallMemory, bytes| call.add(bytes).err().map(|error| error.code);
        let (first, second) = (CallMemory::default(), CallMemory::default());
        assert_eq!(code(&first, most), None);
        assert_eq!(code(&second, 1), None);
        assert_eq!(code(&second, most / 2), Some("SlowDown"));
        assert_eq!(code(&first, 1), Some("InvalidRequest"));
        assert!(!first.wait_for_turn().await);
        drop(first);
        assert!(second.wait_for_turn().await);
        assert_eq!(code(&second, most), None);
    }
}
