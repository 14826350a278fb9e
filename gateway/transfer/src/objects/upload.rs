//! Uploads a file or a stream as one object.
//!
//! ```text
//!   up to 64 MiB          one PUT
//!   a larger file         parts of at least 16 MiB, four at a time, read from the file
//!   standard input        parts as they arrive; one PUT if it ends before 16 MiB
//! ```
//! Always true:
//! * the server verifies a CRC64NVME of all the data before it stores anything;
//! * a failed upload is aborted and leaves nothing behind.

use std::fs::File;
use std::io::Read;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use http::Method;
use indicatif::ProgressBar;
use minikv_base::env::task::{Outputs, read_ahead};
use minikv_model::object::checksum::Algorithm;
use minikv_service::outbound::copy::{MIN_PART, part_size};
use minikv_service::outbound::multipart::{RemoteUpload, SentPart};

use super::multipart::{OpenUploads, etag_in};
use minikv_client::body::{CallBody, ProgressCallback};
use minikv_client::default_bucket;
use minikv_client::exit::{Exit, Failure};
use minikv_client::{CliClient, ClientCall};

/// Largest object for a single request.
const MAX_SINGLE_PUT: u64 = 64 << 20;
/// Files in /proc report no size, and those in /sys one memory page, whatever they contain.
const UNRELIABLE_SIZES: [u64; 4] = [0, 4 << 10, 16 << 10, 64 << 10];
const PARALLEL_PARTS: usize = 4;
pub const DEFAULT_TYPE: &str = "application/octet-stream";

pub(crate) struct ObjectUpload<'a> {
    pub client: &'a CliClient,
    pub uploads: &'a OpenUploads,
    pub bucket: &'a str,
    pub key: &'a str,
    pub content_type: &'a str,
    pub no_overwrite: bool,
    pub if_match: Option<&'a str>,
    /// The HTTP port's client, if there is a TTL or a condition on a revision. The S3 API has neither.
    pub key_value: Option<CliClient>,
    pub ttl: Option<&'a str>,
    pub bar: ProgressBar,
}

impl ObjectUpload<'_> {
    /// Returns the size and the ETag.
    pub async fn file(&self, file: Arc<File>, size: u64) -> Result<(u64, String), Failure> {
        if UNRELIABLE_SIZES.contains(&size) {
            return Box::pin(self.stream(file)).await;
        }
        if size <= MAX_SINGLE_PUT || self.key_value.is_some() {
            let content = CallBody::Range {
                file,
                offset: 0,
                len: size,
            };
            return Ok((size, self.whole(content).await?));
        }
        let part = part_size(size);
        let parts = (0..size.div_ceil(part)).map(move |at| {
            let offset = at * part;
            Ok(CallBody::Range {
                file: file.clone(),
                offset,
                len: part.min(size - offset),
            })
        });
        Ok((
            size,
            self.in_parts(stream::iter(parts), PARALLEL_PARTS).await?,
        ))
    }

    /// For a source of unknown length. Parts grow, so that 10,000 of them hold 5 TiB.
    pub async fn stream(
        &self,
        source: impl Read + Send + 'static,
    ) -> Result<(u64, String), Failure> {
        let (source, first) = next_part(source, MIN_PART).await?;
        if (first.len() as u64) < MIN_PART {
            let size = first.len() as u64;
            return Ok((size, self.whole(CallBody::Bytes(first)).await?));
        }
        if self.key_value.is_some() {
            let what = format!(
                "standard input exceeds {} MiB; with --ttl or a revision, larger objects must be read from a file",
                MIN_PART >> 20
            );
            return Err(Failure::new(Exit::Usage, what).fix(format!(
                "minikv put {}/{} FILE, with the same options",
                self.bucket, self.key
            )));
        }
        let total = Arc::new(std::sync::atomic::AtomicU64::new(0));
        let counted = total.clone();
        let rest = stream::try_unfold(
            (Some(source), Some(first), 0u64),
            move |(source, ready, number)| {
                let counted = counted.clone();
                async move {
                    let want = MIN_PART << (number / 1000).min(6);
                    let (source, part) = match (ready, source) {
                        (Some(first), source) => (source, first),
                        (None, Some(source)) => {
                            let (source, part) = next_part(source, want).await?;
                            (Some(source), part)
                        }
                        (None, None) => return Ok(None),
                    };
                    if part.is_empty() {
                        return Ok(None);
                    }
                    counted.fetch_add(part.len() as u64, std::sync::atomic::Ordering::Relaxed);
                    let source = if (part.len() as u64) < want {
                        None
                    } else {
                        source
                    };
                    Ok(Some((CallBody::Bytes(part), (source, None, number + 1))))
                }
            },
        );
        // Parts of a stream are held in memory, so upload only two at a time.
        let etag = self.in_parts(rest, 2).await?;
        Ok((total.load(std::sync::atomic::Ordering::Relaxed), etag))
    }

    /// Returns the ETag, or the revision from the key-value API.
    async fn whole(&self, content: CallBody) -> Result<String, Failure> {
        let call = match &self.key_value {
            Some(_) => ClientCall::key_value(Method::PUT, self.bucket)
                .key(self.key)
                .query("ttl", self.ttl.unwrap_or("never")),
            None => ClientCall::new(Method::PUT)
                .bucket(self.bucket)
                .key(self.key),
        };
        let call = call
            .header("x-amz-checksum-crc64nvme", checksum(&content).await?)
            .header("content-type", self.content_type)
            .content(content, Some(self.progress()));
        let call = self.conditions(call);
        let (headers, _) = match &self.key_value {
            Some(client) => client.send(client.repeatable(call).await).await?,
            None => self.with_bucket(|| self.client.send(call.clone())).await?,
        };
        Ok(etag_of(&headers))
    }

    async fn in_parts(
        &self,
        parts: impl stream::Stream<Item = Result<CallBody, Failure>>,
        parallel: usize,
    ) -> Result<String, Failure> {
        let checksum = Some((Algorithm::Crc64Nvme, None));
        let create = RemoteUpload::begin::<ClientCall>(self.bucket, self.key, checksum)
            .header("content-type", self.content_type);
        let begin = || self.uploads.begin(self.bucket, self.key, create.clone());
        let upload = self.with_bucket(begin).await?;
        let result = self.send_parts(&upload.remote, parts, parallel).await;
        self.uploads.end(&upload, result).await
    }

    async fn send_parts(
        &self,
        upload: &RemoteUpload,
        parts: impl stream::Stream<Item = Result<CallBody, Failure>>,
        parallel: usize,
    ) -> Result<String, Failure> {
        let sending = parts.enumerate().map(|(at, content)| async move {
            let content = content?;
            let sum = checksum(&content).await?;
            let call = upload
                .part::<ClientCall>(at)
                .header("x-amz-checksum-crc64nvme", sum.clone())
                .content(content, Some(self.progress()));
            let (headers, _) = self.client.send(call).await?;
            Ok::<_, Failure>(SentPart {
                etag: etag_of(&headers),
                checksum: Some((Algorithm::Crc64Nvme, sum)),
            })
        });
        let sent: Vec<_> = read_ahead(sending, parallel, Outputs::try_collect).await?;
        let complete = self.conditions(upload.complete(&sent));
        etag_in(&self.client.send_xml(complete).await?)
    }

    fn conditions(&self, call: ClientCall) -> ClientCall {
        call.header_if("if-none-match", self.no_overwrite.then_some("*"))
            .header_if("if-match", self.if_match)
    }

    fn progress(&self) -> ProgressCallback {
        let bar = self.bar.clone();
        Arc::new(move |bytes| bar.inc(bytes))
    }

    /// Creates a missing bucket `kv` if it is the caller's default bucket. For any other missing bucket, says how to create it.
    async fn with_bucket<T, F>(&self, send: impl Fn() -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        match send().await {
            Err(failure) if failure.code.as_deref() == Some("NoSuchBucket") => {
                if self.bucket != "kv" || default_bucket::name(self.client).await? != "kv" {
                    return Err(failure.fix(format!("minikv bucket create {}", self.bucket)));
                }
                match self
                    .client
                    .send(ClientCall::new(Method::PUT).bucket("kv"))
                    .await
                {
                    // Another client may have created it in the meantime.
                    Err(failure) if failure.exit != Exit::Precondition => Err(failure),
                    _ => send().await,
                }
            }
            done => done,
        }
    }
}

/// Reads `want` bytes, or fewer at the end.
async fn next_part<R: Read + Send + 'static>(
    mut source: R,
    want: u64,
) -> Result<(R, Bytes), Failure> {
    let read = tokio::task::spawn_blocking(move || {
        let mut part = Vec::new();
        source
            .by_ref()
            .take(want)
            .read_to_end(&mut part)
            .map(|_| (source, Bytes::from(part)))
    });
    let read = read.await;
    // Ctrl-C also kills the writer of a pipe. Let the runtime deliver the signal before the
    // truncated input is taken as complete.
    tokio::task::yield_now().await;
    match read {
        Ok(Ok(part)) => Ok(part),
        Ok(Err(cause)) => Err(Failure::io("cannot read the input", &cause)),
        Err(gone) => Err(Failure::new(
            Exit::Failure,
            format!("cannot read the input: {gone}"),
        )),
    }
}

async fn checksum(content: &CallBody) -> Result<String, Failure> {
    content
        .crc64nvme()
        .await
        .map_err(|cause| Failure::io("cannot read the input", &cause))
}

fn etag_of(headers: &http::HeaderMap) -> String {
    headers
        .get(http::header::ETAG)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
        .to_owned()
}
