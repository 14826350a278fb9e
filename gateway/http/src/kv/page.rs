//! Writes the responses with many values as JSON.
//!
//! Always true: the text of a large page is produced as the client reads it, because escapes can make
//! it six times as long as its values.

use axum::body::Body;
use axum::http::HeaderValue;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use bytes::Bytes;
use futures::{StreamExt, stream};

use super::{Item, Items};

/// A piece of the text ends with the item at which it exceeds this.
const PIECE_BYTES: usize = 512 << 10;
const START: &[u8] = b"{\"items\":[";

/// The text of a page, piece by piece.
struct PageText {
    items: std::vec::IntoIter<Item>,
    /// The page without its items. `None` once it is written.
    rest: Option<Items>,
}

impl PageText {
    fn piece(&mut self, start: &[u8]) -> serde_json::Result<Bytes> {
        let mut text = start.to_vec();
        while text.len() < PIECE_BYTES
            && let Some(item) = self.items.next()
        {
            serde_json::to_writer(&mut text, &item)?;
            if self.items.len() > 0 {
                text.push(b',');
            }
        }
        if self.items.len() == 0
            && let Some(rest) = self.rest.take()
        {
            text.extend_from_slice(&serde_json::to_vec(&rest)?[START.len()..]);
        }
        Ok(text.into())
    }
}

pub(super) fn respond(mut page: Items) -> Response {
    let items = std::mem::take(&mut page.items).into_iter();
    let mut text = PageText {
        items,
        rest: Some(page),
    };
    let mut response = Response::new(match text.piece(START) {
        Ok(whole) if text.rest.is_none() => Body::from(whole),
        first => {
            let others = std::iter::from_fn(move || text.rest.is_some().then(|| text.piece(b"")));
            Body::from_stream(stream::iter([first]).chain(stream::iter(others)))
        }
    });
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(CONTENT_TYPE, json);
    response
}
