//! How much memory a request needs. It reserves that before it reads a body or an object.
//!
//! The reservations belong to the admission slot of the request that is being handled, and last
//! until its response has been sent. Background jobs have no slot, and limit themselves.
//!
//! Always true: a small request reserves nothing, so it never waits for large ones.
//!
//! Elsewhere: sharing the memory (`memory_pool`).

use super::admission::AdmissionSlot;
use super::memory_pool::Purpose;

const MAX_SMALL_BODY: u64 = 8 << 10;
/// A socket takes such a response at once.
const MAX_SMALL_RESPONSE: u64 = 64 << 10;
const FRAME: u64 = 1 << 20;
/// The buffers of a connection that transfers a large body.
const CONNECTION: u64 = 256 << 10;
/// The rows and the text of a full page.
pub(crate) const LISTING: u64 = 4 << 20;

tokio::task_local! {
    static SLOT: AdmissionSlot;
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("other requests are using the server's memory")]
pub struct NoMemory;

/// Makes `handler` reserve its memory through this slot.
pub fn charged_to<F: Future>(
    slot: &AdmissionSlot,
    handler: F,
) -> impl Future<Output = F::Output> + use<F> {
    SLOT.scope(slot.clone(), handler)
}

pub fn current_slot() -> Option<AdmissionSlot> {
    SLOT.try_with(AdmissionSlot::clone).ok()
}

/// The memory for one step of a request.
#[derive(Clone, Copy, Debug)]
pub struct MemoryNeed {
    purpose: Purpose,
    /// 0 for a small request.
    bytes: u64,
    /// The step is part of a batch or a copy if the request has memory for one of these.
    covered_by: &'static [Purpose],
}

impl MemoryNeed {
    /// A body that is collected, and holds one value.
    pub fn body(len: u64) -> MemoryNeed {
        let bytes = if len > MAX_SMALL_BODY { 3 * len } else { 0 };
        MemoryNeed {
            purpose: Purpose::Request,
            bytes,
            covered_by: &[],
        }
    }

    /// A body that is collected and parsed. A short one may still name a thousand keys.
    pub fn document(len: u64) -> MemoryNeed {
        let mut need = MemoryNeed::body(len);
        need.bytes += (20 * need.bytes).min(LISTING);
        need
    }

    /// A page of up to this many keys.
    pub(crate) fn listing(keys: u64) -> MemoryNeed {
        let bytes = LISTING * keys.min(1000) / 1000;
        MemoryNeed {
            purpose: Purpose::Request,
            bytes: if bytes > MAX_SMALL_RESPONSE { bytes } else { 0 },
            covered_by: &[],
        }
    }

    /// Values of this total length, and the document that contains them.
    pub fn values(len: u64) -> MemoryNeed {
        let bytes = if len > MAX_SMALL_RESPONSE { 4 * len } else { 0 };
        MemoryNeed {
            purpose: Purpose::Response,
            bytes,
            covered_by: &[],
        }
    }

    pub(crate) fn upload(len: Option<u64>, path: UploadPath) -> MemoryNeed {
        let (purpose, bytes) = match len {
            Some(..=MAX_SMALL_BODY) => (Purpose::Request, 0),
            Some(len @ ..=CONNECTION) => (Purpose::Request, 3 * len),
            len => (Purpose::Upload, path.bytes(len.unwrap_or(FRAME).min(FRAME))),
        };
        MemoryNeed {
            purpose,
            bytes,
            covered_by: &[Purpose::Request, Purpose::Download],
        }
    }

    /// A read of `len` bytes from an object of `size` bytes. Even a short range is part of a whole frame.
    pub(crate) fn read(len: u64, size: u64, is_encoded: bool) -> MemoryNeed {
        let frames = size.min(len + FRAME).min(3 * FRAME);
        let decoded = if is_encoded { frames.min(2 * FRAME) } else { 0 };
        MemoryNeed {
            purpose: if len > FRAME {
                Purpose::Download
            } else {
                Purpose::Response
            },
            bytes: if size > MAX_SMALL_RESPONSE {
                frames + decoded
            } else {
                0
            },
            covered_by: &[Purpose::Response],
        }
    }

    /// A copy that reads and writes an object of `size` bytes, or part of it.
    pub(crate) fn copy(size: u64) -> MemoryNeed {
        let bytes = if size > MAX_SMALL_RESPONSE {
            3 * size.min(2 * FRAME)
        } else {
            0
        };
        MemoryNeed {
            purpose: Purpose::Download,
            bytes,
            covered_by: &[],
        }
    }

    /// `None` if there is nothing to reserve.
    fn slot(self) -> Option<AdmissionSlot> {
        (self.bytes > 0)
            .then(current_slot)?
            .filter(|slot| !slot.has_memory_for(self.covered_by))
    }

    pub async fn reserve(self) -> Result<(), NoMemory> {
        match self.slot() {
            Some(slot) => slot.reserve(self.purpose, self.bytes).await,
            None => Ok(()),
        }
    }

    pub fn reserve_without_waiting(self) -> Result<(), NoMemory> {
        match self.slot() {
            Some(slot) if !slot.try_reserve(self.purpose, self.bytes) => Err(slot.reject()),
            _ => Ok(()),
        }
    }
}

/// What happens to the frames of an upload.
#[derive(Clone, Copy, Default)]
pub(crate) struct UploadPath {
    /// Compressed or encrypted.
    pub is_encoded: bool,
    pub is_replicated: bool,
}

impl UploadPath {
    /// One frame is gathered while another is hashed and written. Up to three wait for other nodes.
    fn bytes(self, frame_len: u64) -> u64 {
        let frames = if self.is_replicated { 5 } else { 2 };
        let encoder = if self.is_encoded {
            FRAME + frame_len
        } else {
            0
        };
        CONNECTION + frames * frame_len + encoder
    }

    /// Frees what the upload does not need for frames of this length, which shrinks as uploads increase.
    pub(crate) fn fit_memory(self, frame_len: usize) {
        if let Some(slot) = current_slot() {
            slot.shrink_memory(Purpose::Upload, self.bytes(frame_len as u64));
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_base::env::sim;

    use super::*;
    use crate::tenancy::admission::RequestLimiter;

    #[test]
    fn downloads_beyond_their_share_are_rejected_and_delay_no_other_request() {
        sim::run(1, async {
            let limiter = RequestLimiter::new(1);
            let request = async |need: MemoryNeed| {
                let slot = limiter.enter().await.unwrap();
                charged_to(&slot, need.reserve())
                    .await
                    .map(|()| slot.begin_response(None))
            };
            let download = MemoryNeed::read(1 << 30, 1 << 30, false);
            let mut running = Vec::new();
            // They take a quarter of the 16 GiB of a simulated machine.
            for _ in 0..4096 / 3 {
                running.push(request(download).await.unwrap());
            }
            let (excess, upload) = futures::join!(
                request(download),
                request(MemoryNeed::upload(None, UploadPath::default()))
            );
            assert!(excess.is_err() && upload.is_ok());
            drop(upload);
            running.pop();
            assert!(request(download).await.is_ok());
        });
    }
}
