//! The body of a request: empty, bytes, a range of a file that is reread for every attempt, or
//! another server's response.
//!
//! Always true: if the file changes during the upload, nothing is stored. Truncation is detected
//! here, and modified bytes by the server's checksum check.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use base64::Engine as _;
use bytes::Bytes;
use futures::{TryStreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
pub use minikv_service::outbound::client::Outgoing;
use minikv_service::outbound::client::whole;
use minikv_service::outbound::stall::ResponseBody;
use minikv_service::tenancy::bandwidth::Bandwidth;
use parking_lot::Mutex;

/// Bytes read from a file at a time.
const BLOCK: usize = 256 * 1024;

const READ_ONCE: &str = "a response body can be read only once";

/// Called with the number of bytes that were sent.
pub type ProgressCallback = Arc<dyn Fn(u64) + Send + Sync>;

#[derive(Clone, Default)]
pub enum CallBody {
    #[default]
    Empty,
    Bytes(Bytes),
    Range {
        file: Arc<File>,
        offset: u64,
        len: u64,
    },
    /// A response body. It is streamed without buffering, so it can be sent only once.
    Answer {
        body: Arc<Mutex<Option<ResponseBody>>>,
        len: u64,
    },
}

impl CallBody {
    pub fn response(body: ResponseBody, len: u64) -> CallBody {
        CallBody::Answer {
            body: Arc::new(Mutex::new(Some(body))),
            len,
        }
    }

    /// Whether the body can be sent again.
    pub(crate) fn is_repeatable(&self) -> bool {
        !matches!(self, CallBody::Answer { .. })
    }

    pub fn len(&self) -> u64 {
        match self {
            CallBody::Empty => 0,
            CallBody::Bytes(bytes) => bytes.len() as u64,
            CallBody::Range { len, .. } | CallBody::Answer { len, .. } => *len,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Computes the value of `x-amz-checksum-crc64nvme`, which the server checks before it stores
    /// anything.
    pub async fn crc64nvme(&self) -> io::Result<String> {
        let content = self.clone();
        let sum = tokio::task::spawn_blocking(move || {
            let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc64Nvme);
            match &content {
                CallBody::Empty => {}
                CallBody::Bytes(bytes) => digest.update(bytes),
                CallBody::Range { file, offset, len } => {
                    let mut block = vec![0; BLOCK];
                    let mut done = 0;
                    while done < *len {
                        let want = BLOCK.min((*len - done) as usize);
                        file.read_exact_at(&mut block[..want], offset + done)?;
                        digest.update(&block[..want]);
                        done += want as u64;
                    }
                }
                CallBody::Answer { .. } => return Err(io::Error::other(READ_ONCE)),
            }
            Ok::<u64, io::Error>(digest.finalize())
        });
        let sum = sum.await.map_err(io::Error::other)??;
        Ok(base64::engine::general_purpose::STANDARD.encode(sum.to_be_bytes()))
    }

    pub fn body(&self, progress: Option<ProgressCallback>) -> Outgoing {
        match self {
            CallBody::Empty => whole(Bytes::new()),
            CallBody::Bytes(bytes) => {
                if let Some(progress) = progress {
                    progress(bytes.len() as u64);
                }
                whole(bytes.clone())
            }
            CallBody::Range { file, offset, len } => {
                let (file, end) = (file.clone(), offset + len);
                let blocks = stream::try_unfold(*offset, move |at| {
                    let (file, progress) = (file.clone(), progress.clone());
                    async move {
                        if at == end {
                            return Ok(None);
                        }
                        let want = BLOCK.min((end - at) as usize);
                        let block = tokio::task::spawn_blocking(move || {
                            let mut block = vec![0; want];
                            file.read_exact_at(&mut block, at)
                                .map(|()| Bytes::from(block))
                        });
                        let block = block.await.map_err(io::Error::other)??;
                        if let Some(progress) = progress {
                            progress(want as u64);
                        }
                        Ok(Some((block, at + want as u64)))
                    }
                });
                StreamBody::new(blocks.map_ok(Frame::data)).boxed_unsync()
            }
            CallBody::Answer { body, .. } => match body.lock().take() {
                None => stream_of_error(io::Error::other(READ_ONCE)),
                Some(body) => body
                    .forward()
                    .map_frame(move |frame| {
                        if let (Some(progress), Some(data)) = (&progress, frame.data_ref()) {
                            progress(data.len() as u64);
                        }
                        frame
                    })
                    .boxed_unsync(),
            },
        }
    }
}

pub(super) fn paced(body: Outgoing, bandwidth: Option<Arc<Bandwidth>>) -> Outgoing {
    let Some(bandwidth) = bandwidth else {
        return body;
    };
    let pieces = bandwidth.pace::<io::Error>(Box::pin(body.into_data_stream()));
    StreamBody::new(pieces.map_ok(Frame::data)).boxed_unsync()
}

fn stream_of_error(error: io::Error) -> Outgoing {
    StreamBody::new(stream::iter([Err(error)])).boxed_unsync()
}
