//! Bounds what a call collects. MinIO's API has no pages, so a list is built in one piece.
//!
//! Always true: only one call at a time holds a large list. Others get SlowDown, which mc retries.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use http::StatusCode;
use minikv_service::tenancy::paging;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::error::WireError;

/// A list is large above the limit divided by this.
const LARGE_DIVISOR: usize = 32;

#[derive(Default)]
pub struct CallMemory {
    bytes: AtomicUsize,
    turn: OnceLock<SemaphorePermit<'static>>,
}

impl CallMemory {
    /// Counts JSON that the call is about to keep.
    pub fn add(&self, bytes: usize) -> Result<(), WireError> {
        static LARGE: Semaphore = Semaphore::const_new(1);
        let total = self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let most = paging::max_whole_bytes();
        if total > most {
            return Err(WireError::bad(
                "InvalidRequest",
                paging::too_large("use a minikv command such as minikv user ls"),
            ));
        }
        if total > most / LARGE_DIVISOR && self.turn.get().is_none() {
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

    #[test]
    fn one_call_at_a_time_collects_a_large_list_up_to_the_limit() {
        let most = paging::max_whole_bytes();
        let code = |call: &CallMemory, bytes| call.add(bytes).err().map(|error| error.code);
        let (first, second) = (CallMemory::default(), CallMemory::default());
        assert_eq!(code(&first, most), None);
        assert_eq!(code(&second, 1), None);
        assert_eq!(code(&second, most / 2), Some("SlowDown"));
        assert_eq!(code(&first, 1), Some("InvalidRequest"));
        drop(first);
        assert_eq!(code(&second, 1), None);
    }
}
