//! Passes a body's data on no faster than its tenant's bandwidth limit allows.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use minikv_service::tenancy::bandwidth::Bandwidth;

#[derive(Default)]
pub(crate) struct Pacer(Option<Box<HeldData>>);

struct HeldData {
    data: Bytes,
    limit: Arc<Bandwidth>,
    /// The length of the next piece, once it is due.
    due: Option<Pin<Box<dyn Future<Output = usize> + Send + Sync>>>,
}

impl Pacer {
    /// Returns the frame, unless it is held back for `poll_piece`.
    pub fn hold(
        &mut self,
        frame: Frame<Bytes>,
        limit: Option<&Arc<Bandwidth>>,
    ) -> Option<Frame<Bytes>> {
        let limit = limit.filter(|limit| limit.is_limited());
        let (Some(limit), Some(data)) = (limit, frame.data_ref()) else {
            return Some(frame);
        };
        self.0 = Some(Box::new(HeldData {
            data: data.clone(),
            limit: limit.clone(),
            due: None,
        }));
        None
    }

    /// The next piece of the held frame, or `None` if no frame is held.
    pub fn poll_piece(&mut self, cx: &mut Context<'_>) -> Poll<Option<Frame<Bytes>>> {
        let Some(HeldData { data, limit, due }) = self.0.as_deref_mut() else {
            return Poll::Ready(None);
        };
        let waiting = due.get_or_insert_with(|| {
            let (limit, wanted) = (limit.clone(), data.len());
            Box::pin(async move { limit.next_piece(wanted).await })
        });
        let len = ready!(waiting.as_mut().poll(cx));
        *due = None;
        let piece = data.split_to(len);
        self.0.take_if(|held| held.data.is_empty());
        Poll::Ready(Some(Frame::data(piece)))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Adds the held bytes to the size of the rest of the body.
    pub fn size_hint(&self, mut rest: SizeHint) -> SizeHint {
        let held = self.0.as_ref().map_or(0, |held| held.data.len() as u64);
        if let Some(upper) = rest.upper() {
            rest.set_upper(upper + held);
        }
        rest.set_lower(rest.lower() + held);
        rest
    }
}
