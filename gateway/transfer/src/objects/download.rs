//! Downloads one object for `get`, `cp` and `export`.
//!
//! A download begins as one GET. If that is slow and much remains, ranges take over: several are read
//! ahead into memory, and written in order. If a range fails, one GET continues from there.
//!
//! Always true:
//! * all bytes are of one version: every later request is conditional on the first response's ETag;
//! * only a download that has a checksum of the whole object is split (`download_check`);
//! * one download of the process reads ahead at a time, so memory does not grow with their number;
//! * a file appears under its name only after it has passed its check (`partial_file`).

use std::fs::File;
use std::io::{self, Seek, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use futures::stream::{self, StreamExt, TryStreamExt};
use http::{HeaderMap, Method};
use indicatif::ProgressBar;
use minikv_base::env::task::{Outputs, read_ahead};
use minikv_service::outbound::stall::ResponseBody;
use tokio::sync::Mutex;

use super::download_check::{DownloadCheck, StatedChecksum, header};
use super::get::{is_special, is_stdout};
use super::partial_file::PartialFile;
use minikv_client::exit::{Exit, Failure};
use minikv_client::runtime::Work;
use minikv_client::{CliClient, ClientCall};

const RANGE_LEN: u64 = 4 << 20;
const PARALLEL_RANGES: usize = 8;
const PARALLEL_HEADS: usize = 16;
/// Less than this is not worth further requests.
const MIN_SPLIT_LEN: u64 = 4 * RANGE_LEN;
/// One connection is enough while it delivers this much, after a grace period.
const FAST_BYTES_PER_MS: u64 = 200 << 10;
const GRACE: Duration = Duration::from_millis(100);
/// After this many failures of its ranges or its response, a download keeps to one request.
const MAX_SPLITS: u32 = 3;

static READ_AHEAD: Mutex<()> = Mutex::const_new(());

#[derive(Clone, Copy)]
pub(crate) struct DownloadSource<'a> {
    pub client: &'a CliClient,
    pub bucket: &'a str,
    pub key: &'a str,
    pub version: Option<&'a str>,
    /// As in a `Range` header, without the unit.
    pub range: Option<&'a str>,
}

impl<'a> DownloadSource<'a> {
    fn call(&self, method: Method) -> ClientCall {
        let call = ClientCall::new(method).bucket(self.bucket).key(self.key);
        call.version(self.version)
    }

    /// Returns when the head of the response has arrived.
    pub fn open(self) -> Work<'a, Download<'a>> {
        Box::pin(async move {
            let mut call = self
                .call(Method::GET)
                .header("x-amz-checksum-mode", "ENABLED");
            if let Some(range) = self.range {
                call = call.header("range", format!("bytes={range}"));
            }
            let (headers, body) = self.client.stream(call).await?;
            Ok(Download {
                source: self,
                size: content_length(&headers),
                etag: header(&headers, "etag").map(str::to_owned),
                headers,
                body: Some(body),
                splits_left: MAX_SPLITS,
            })
        })
    }
}

fn content_length(headers: &HeaderMap) -> u64 {
    let length = header(headers, "content-length").and_then(|text| text.parse().ok());
    length.unwrap_or_default()
}

/// Whether a conditional request has found another version, or none.
fn is_replaced(failure: &Failure) -> bool {
    matches!(failure.exit, Exit::Precondition | Exit::NotFound)
}

struct Sink<'a> {
    out: &'a mut dyn Write,
    /// What errors call `out`.
    name: &'a str,
    bar: &'a ProgressBar,
    check: Option<DownloadCheck>,
    written: u64,
}

impl Sink<'_> {
    fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        if let Some(check) = &mut self.check {
            check.update(bytes);
        }
        self.written += bytes.len() as u64;
        self.bar.inc(bytes.len() as u64);
        let written = self.out.write_all(bytes);
        written.map_err(|cause| unwritable(self.name, &cause))
    }
}

fn unwritable(name: &str, cause: &io::Error) -> Failure {
    match cause.kind() {
        io::ErrorKind::BrokenPipe => Failure::new(Exit::Ok, ""),
        _ => Failure::io(format!("cannot write to {name}"), cause),
    }
}

/// Each way of writing it returns the number of bytes.
pub(crate) struct Download<'a> {
    source: DownloadSource<'a>,
    /// 0 if the store did not state it.
    pub size: u64,
    etag: Option<String>,
    headers: HeaderMap,
    /// The response that continues after the written bytes. `None` once ranges have overtaken it.
    body: Option<ResponseBody>,
    splits_left: u32,
}

impl<'a> Download<'a> {
    pub async fn into_path(self, path: &Path, bar: &ProgressBar) -> Result<u64, Failure> {
        let name = path.display().to_string();
        let cannot = |cause| Failure::io(format!("cannot write {name}"), &cause);
        if is_stdout(path) {
            return self.into_stream(&mut io::stdout(), &name, bar).await;
        }
        if is_special(path) {
            let mut out = File::options().write(true).open(path).map_err(cannot)?;
            return self.into_stream(&mut out, &name, bar).await;
        }
        let mut partial = PartialFile::create(path).map_err(cannot)?;
        let size = self.into_file(&mut partial.file, &name, bar).await?;
        partial.finish(path).map_err(cannot)?;
        Ok(size)
    }

    /// Starts over if the object is replaced meanwhile.
    pub async fn into_file(
        self,
        file: &mut File,
        name: &str,
        bar: &ProgressBar,
    ) -> Result<u64, Failure> {
        let source = self.source;
        match self.into_stream(file, name, bar).await {
            Err(failure) if failure.exit == Exit::Precondition => {}
            done => return done,
        }
        let cannot = |cause| unwritable(name, &cause);
        bar.inc_length(file.stream_position().map_err(cannot)?);
        file.set_len(0).map_err(cannot)?;
        file.rewind().map_err(cannot)?;
        let mut again = source.open().await?;
        // A single response is not affected by further writes.
        again.splits_left = 0;
        again.into_stream(file, name, bar).await
    }

    pub fn into_stream<'b>(
        mut self,
        out: &'b mut dyn Write,
        name: &'b str,
        bar: &'b ProgressBar,
    ) -> Work<'b, u64>
    where
        'a: 'b,
    {
        Box::pin(async move {
            let stated = StatedChecksum::from_headers(&self.headers);
            if stated.is_none() || self.etag.is_none() {
                self.splits_left = 0;
            }
            let mut sink = Sink {
                check: self.begin_check(stated).await,
                written: 0,
                out,
                name,
                bar,
            };
            self.copy(&mut sink).await?;
            sink.out.flush().map_err(|cause| unwritable(name, &cause))?;
            if let Some(check) = sink.check {
                check.finish()?;
            }
            Ok(sink.written)
        })
    }

    async fn copy(&mut self, sink: &mut Sink<'_>) -> Result<(), Failure> {
        // Time that is spent writing does not count: more connections would not help a slow reader.
        let mut waited = Duration::ZERO;
        loop {
            let Some(body) = &mut self.body else {
                if sink.written == self.size {
                    return Ok(());
                }
                self.body = Some(self.open_rest(sink.written).await?);
                continue;
            };
            let began = Instant::now();
            match self.source.client.read(body).await {
                Ok(Some(bytes)) => {
                    waited += began.elapsed();
                    sink.write(&bytes)?;
                }
                Ok(None) => return Ok(()),
                // The store may have closed a response that was not read during other requests.
                Err(_) if self.splits_left > 0 && self.size >= MIN_SPLIT_LEN => {
                    (self.body, self.splits_left) = (None, self.splits_left - 1);
                    continue;
                }
                Err(failure) => return Err(failure),
            }
            if self.splits_left > 0
                && sink.check.is_some()
                && self.size.saturating_sub(sink.written) >= MIN_SPLIT_LEN
                && waited > GRACE + Duration::from_millis(sink.written / FAST_BYTES_PER_MS)
                && let Ok(_turn) = READ_AHEAD.try_lock()
            {
                self.splits_left -= 1;
                self.copy_ranges(sink).await?;
            }
        }
    }

    /// Copies until the end, or until a response fails. A single GET then retries it, and reports the error.
    async fn copy_ranges(&mut self, sink: &mut Sink<'_>) -> Result<(), Failure> {
        let (client, size, call) = (self.source.client, self.size, self.conditional(Method::GET));
        let first = sink.written + RANGE_LEN;
        let reads = (first..size).step_by(RANGE_LEN as usize).map(|start| {
            let len = RANGE_LEN.min(size - start);
            let range = format!("bytes={start}-{}", start + len - 1);
            let read = client.download(call.clone().header("range", range), len as usize);
            async move {
                let bytes = read.await.ok().filter(|bytes| bytes.len() as u64 == len);
                bytes.map(|bytes| (start, bytes))
            }
        });
        let open = &mut self.body;
        read_ahead(stream::iter(reads), PARALLEL_RANGES, async |mut ranges| {
            while sink.written < first
                && let Some(body) = open.as_mut()
            {
                let Ok(Some(bytes)) = client.read(body).await else {
                    *open = None;
                    return Ok(());
                };
                sink.write(&bytes)?;
            }
            while let Some(Some((start, bytes))) = ranges.next().await {
                // The open response is given up only now that the store has served a range.
                *open = None;
                // It may have delivered the beginning of this one.
                let known = (sink.written - start) as usize;
                sink.write(bytes.get(known..).unwrap_or_default())?;
            }
            Ok(())
        })
        .await
    }

    fn conditional(&self, method: Method) -> ClientCall {
        let call = self.source.call(method);
        match &self.etag {
            Some(etag) => call.header("if-match", etag),
            None => call,
        }
    }

    async fn open_rest(&self, start: u64) -> Result<ResponseBody, Failure> {
        let client = self.source.client;
        let call = self
            .conditional(Method::GET)
            .header("range", format!("bytes={start}-"));
        let mut opened = client.stream(call.clone()).await;
        // The version ID is the second choice, because reading by ID needs another permission.
        if opened.as_ref().is_err_and(is_replaced)
            && self.source.version.is_none()
            && let Some(id) = header(&self.headers, "x-amz-version-id")
            && let Ok(earlier) = client.stream(call.version(Some(id))).await
        {
            opened = Ok(earlier);
        }
        match opened {
            Ok((headers, body)) if content_length(&headers) == self.size - start => Ok(body),
            Ok(_) => {
                let what = "the store responded with another range than the requested one";
                Err(Failure::new(Exit::Failure, what))
            }
            Err(failure) if is_replaced(&failure) => {
                let what = "the object was replaced or deleted during the download";
                Err(Failure::new(Exit::Precondition, what).fix("repeat the command"))
            }
            Err(failure) => Err(failure),
        }
    }

    /// `None` if the download cannot be verified. A composite checksum costs a request per part, so it
    /// is verified only for an object that may be split.
    async fn begin_check(&self, stated: Option<StatedChecksum>) -> Option<DownloadCheck> {
        let stated = stated?;
        if stated.parts <= 1 {
            return Some(DownloadCheck::new(stated, Vec::new()));
        } else if self.size < MIN_SPLIT_LEN {
            return None;
        }
        let heads = (1..=stated.parts).map(|number| async move {
            let call = self.conditional(Method::HEAD);
            let call = call.query("partNumber", &number.to_string());
            let (headers, _) = self.source.client.send(call).await?;
            Ok::<u64, Failure>(content_length(&headers))
        });
        let lens: Result<Vec<u64>, Failure> =
            read_ahead(stream::iter(heads), PARALLEL_HEADS, Outputs::try_collect).await;
        // Not every store reports parts. The open response then delivers the object alone.
        let lens = lens.ok()?;
        let total = lens.iter().copied().fold(0, u64::saturating_add);
        (total == self.size).then(|| DownloadCheck::new(stated, lens))
    }
}
