//! Discards the unread body of a rejected request, for the S3 and key-value APIs.
//!
//! Otherwise a client that is still sending would get a connection reset instead of the response.

use std::time::Duration;

use bytes::Bytes;
use http_body::Body;
use http_body_util::BodyExt;
use minikv_base::env::clock;

const MAX_BYTES: usize = 8 << 20;
const MAX_TIME: Duration = Duration::from_secs(3);

/// Reads and discards the rest of `body`, within limits. `waits` says whether the client waits for
/// `100 Continue`, and `started` whether reading has started. A waiting client sends nothing until
/// reading starts, so there is nothing to drain before then.
pub async fn drain_body(mut body: impl Body<Data = Bytes> + Unpin, waits: bool, started: bool) {
    if body.is_end_stream() || (waits && !started) {
        return;
    }
    let reading = async {
        let mut read = 0;
        while read < MAX_BYTES
            && let Some(Ok(frame)) = body.frame().await
        {
            read += frame.data_ref().map_or(0, Bytes::len);
        }
    };
    // A body that is too slow or too long leads to a reset of the connection.
    let _ = clock::timeout(MAX_TIME, reading).await;
}
