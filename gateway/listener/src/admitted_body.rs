//! The response body of a request that has an admission slot.
//!
//! Always true: the slot is released when the body is sent or abandoned. A body of several frames
//! trades it for a download slot if one is free, because it will mostly wait for its client.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};

use super::admission::AdmissionSlot;
use super::pacer::Pacer;

pub struct AdmittedBody<B> {
    inner: B,
    /// `None` if the request was rejected, or needs no slot.
    slot: Option<AdmissionSlot>,
    pacer: Pacer,
}

impl<B> AdmittedBody<B> {
    pub(crate) fn new(inner: B, slot: Option<AdmissionSlot>) -> AdmittedBody<B> {
        let pacer = Pacer::default();
        AdmittedBody { inner, slot, pacer }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for AdmittedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let AdmittedBody { inner, slot, pacer } = self.get_mut();
        loop {
            if let Some(piece) = ready!(pacer.poll_piece(cx)) {
                return Poll::Ready(Some(Ok(piece)));
            }
            let (frame, slot) = match (ready!(Pin::new(&mut *inner).poll_frame(cx)), &*slot) {
                (Some(Ok(frame)), Some(slot)) => (frame, slot),
                (other, _) => return Poll::Ready(other),
            };
            if inner.size_hint().lower() > 0 {
                slot.begin_download();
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
