//! The response body of a request that has an admission slot.
//!
//! Always true: the slot is released when the body is sent or abandoned. The request's memory stays
//! reserved until the connection has also sent the frames that it buffers.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use minikv_service::tenancy::memory_pool::Reservation;
use minikv_service::tenancy::page_memory::with_reservation;

use super::admission::AdmissionSlot;
use super::pacer::Pacer;

pub(crate) struct AdmittedBody<B> {
    inner: B,
    /// `None` if the request was rejected, or needs no slot.
    slot: Option<AdmissionSlot>,
    pacer: Pacer,
    /// Taken from the slot with the first frame.
    memory: Option<Arc<[Reservation]>>,
}

impl<B> AdmittedBody<B> {
    pub(crate) fn new(inner: B, slot: Option<AdmissionSlot>) -> AdmittedBody<B> {
        let pacer = Pacer::default();
        AdmittedBody {
            inner,
            slot,
            pacer,
            memory: None,
        }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for AdmittedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let AdmittedBody {
            inner,
            slot,
            pacer,
            memory,
        } = self.get_mut();
        loop {
            if let Some(piece) = ready!(pacer.poll_piece(cx)) {
                return Poll::Ready(Some(Ok(piece)));
            }
            let (mut frame, slot) = match (ready!(Pin::new(&mut *inner).poll_frame(cx)), &*slot) {
                (Some(Ok(frame)), Some(slot)) => (frame, slot),
                (other, _) => return Poll::Ready(other),
            };
            if memory.is_none() {
                let whole = frame.data_ref().filter(|_| inner.is_end_stream());
                let reserved = slot.begin_response(whole.map(|data| data.len() as u64));
                *memory = (!reserved.is_empty()).then(|| reserved.into());
            }
            if let Some(memory) = memory {
                frame = frame.map_data(|data| with_reservation(data, memory.clone()));
            }
            if let Some(frame) = pacer.hold(frame, slot.download_limit()) {
                return Poll::Ready(Some(Ok(frame)));
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.pacer.is_empty() && self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.pacer.size_hint(self.inner.size_hint())
    }
}
