//! Reserves the memory for a request's message, whose length is in its first five bytes.
//!
//! Always true: a call never waits for memory while its message is unread. That would hold up the
//! other calls of its connection, which share a flow-control window with it.

use axum::body::Body;
use futures::{StreamExt, stream};
use minikv_service::kv::KvCallError;
use minikv_service::tenancy::request_memory::MemoryNeed;

const PREFIX_LEN: usize = 5;
/// A message up to this length is read first, and may then wait.
const MAX_SHORT_LEN: usize = 64 << 10;

/// Returns the same body, and what to reserve once it has been read. The decoder rejects a message
/// that is truncated, or longer than `most`.
pub(super) async fn admit(
    path: &str,
    body: Body,
    most: usize,
) -> Result<(Body, MemoryNeed), KvCallError> {
    let (mut rest, mut read, mut prefix) = (body.into_data_stream().fuse(), Vec::new(), Vec::new());
    while prefix.len() < PREFIX_LEN
        && let Some(piece) = rest.next().await
    {
        match piece {
            Ok(bytes) if bytes.is_empty() => {}
            Ok(bytes) => {
                prefix.extend(bytes.iter().take(PREFIX_LEN - prefix.len()).copied());
                read.push(Ok(bytes));
            }
            Err(error) => {
                read.push(Err(error));
                break;
            }
        }
    }
    let len = prefix
        .last_chunk()
        .map_or(0, |len| u32::from_be_bytes(*len)) as usize;
    let need_of = if path.ends_with("/Put") {
        MemoryNeed::body
    } else {
        MemoryNeed::document
    };
    let need = need_of(len.min(most) as u64);
    if len > MAX_SHORT_LEN && len <= most {
        need.reserve_without_waiting()?;
    }
    Ok((Body::from_stream(stream::iter(read).chain(rest)), need))
}
