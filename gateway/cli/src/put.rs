//! `minikv put`: stores a file or standard input.
//!
//! ```text
//!   up to 64 MiB          one PUT
//!   a larger file         parts of at least 16 MiB, four at a time, read from the file
//!   standard input        parts as they arrive; one PUT if it ends before 16 MiB
//! ```
//! Always true:
//! * the server verifies a CRC64NVME of all the data before it stores anything;
//! * a failed upload is aborted and leaves nothing behind;
//! * the output says what was stored where. After `put backup.tgz </dev/null`, or `put BUCKET FILE`
//!   without a key, it also suggests the command that was probably meant.

use std::fs::File;
use std::io::{IsTerminal, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use clap::Args;
use futures::stream::{self, StreamExt, TryStreamExt};
use http::Method;
use indicatif::ProgressBar;
use minikv_model::config::Environment;
use minikv_service::kv::parse_ttl;
use minikv_service::outbound::copy::{MIN_PART, part_size};
use minikv_service::outbound::xml::escaped;

use super::client::body::{CallBody, ProgressCallback};
use super::client::{CliClient, ClientCall};
use super::connection::{ConnectionArgs, Prefer, ServerConnection, object_name};
use super::default_bucket;
use super::exit::{Exit, Failure};
use super::output::Output;

/// Largest object for a single request.
const MAX_SINGLE_PUT: u64 = 64 << 20;
const PARALLEL_PARTS: usize = 4;
const CONTENT_TYPE: &str = "application/octet-stream";

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  minikv put photos/2026/a.jpg ./a.jpg
  echo hi | minikv put hello                 store in your default bucket (usually kv), creating it if necessary
  minikv put --no-overwrite kv/lock - <me    exit with code 5 if the key exists
  minikv put --ttl 30s sessions/ann ./ann    expire after 30 seconds unless written again")]
pub struct PutArgs {
    /// BUCKET/KEY, or a bare KEY in your default bucket (usually kv)
    object: String,
    /// File to store; use `-` or omit it for standard input
    file: Option<PathBuf>,
    /// Media type of the object
    #[arg(long, value_name = "TYPE", default_value = CONTENT_TYPE)]
    content_type: String,
    /// Store only if the key does not exist; otherwise exit with code 5
    #[arg(long, conflicts_with = "if_match")]
    no_overwrite: bool,
    /// Store only if the object has this ETag; otherwise exit with code 5
    #[arg(long, value_name = "ETAG")]
    if_match: Option<String>,
    /// Delete the object after this time, such as 30s, 5m, 12h or 7d
    #[arg(long, value_name = "TIME", conflicts_with = "if_match", value_parser = time_to_live)]
    ttl: Option<String>,
    #[command(flatten)]
    target: ConnectionArgs,
}

fn time_to_live(text: &str) -> Result<String, String> {
    let ttl = parse_ttl(text).map_err(|refused| refused.message)?;
    ttl.map(|_| text.to_owned())
        .ok_or_else(|| "omit --ttl to store an object that does not expire".to_owned())
}

struct Put<'a> {
    client: &'a CliClient,
    bucket: &'a str,
    key: &'a str,
    args: &'a PutArgs,
    /// The HTTP port client and the TTL, if the object has one. The S3 API does not support TTLs.
    lasting: Option<(CliClient, &'a str)>,
    bar: ProgressBar,
}

pub async fn run(args: PutArgs, output: Output) -> Result<(), Failure> {
    object_name(&args.object)?;
    let target = ServerConnection::find(
        &args.target,
        &Environment::of_process(),
        Prefer::Environment,
    )?;
    let lasting = match &args.ttl {
        Some(ttl) => Some((CliClient::admin(target.clone())?, &**ttl)),
        None => None,
    };
    let client = CliClient::new(target)?;
    let writer = lasting.as_ref().map_or(&client, |(client, _)| client);
    let (bucket, key) = default_bucket::for_write(writer, &args.object).await?;
    let bar = output.progress_bar(0);
    let put = Put {
        client: &client,
        bucket: &bucket,
        key: &key,
        args: &args,
        lasting,
        bar,
    };

    let file = args.file.as_deref().filter(|path| *path != Path::new("-"));
    let (size, etag) = match file {
        Some(path) => {
            let cannot = |cause| Failure::io(format!("cannot read {}", path.display()), &cause);
            let file = File::open(path).map_err(cannot)?;
            let meta = file.metadata().map_err(cannot)?;
            if meta.is_dir() {
                return Err(Failure::new(Exit::Usage, format!("{} is a directory", path.display()))
                    .fix("rclone and `aws s3 cp --recursive` copy directories: minikv client-config rclone"));
            }
            if meta.is_file() {
                put.file(Arc::new(file), meta.len()).await?
            } else {
                put.stream(file).await?
            }
        }
        None if std::io::stdin().is_terminal() => {
            return Err(Failure::new(
                Exit::Usage,
                "nothing to store: standard input is a terminal",
            )
            .fix(format!("minikv put {} FILE", args.object)));
        }
        None => put.stream(std::io::stdin()).await?,
    };
    put.bar.finish_and_clear();
    let etag = etag.trim_matches('"').to_owned();
    output.answer(
        || format!("stored {bucket}/{key}, {size} bytes"),
        || match args.ttl {
            Some(_) => {
                serde_json::json!({ "bucket": bucket, "key": key, "size": size, "revision": etag })
            }
            None => serde_json::json!({ "bucket": bucket, "key": key, "size": size, "etag": etag }),
        },
    )?;
    if size == 0 && args.file.is_none() {
        output.hint(
            &format!(
                "no file was specified and standard input is empty, so {bucket}/{key} has 0 bytes"
            ),
            &format!("minikv put {} FILE", args.object),
        );
    }
    if args.object == key && put.is_bucket(&key).await {
        let name = file.and_then(Path::file_name);
        let name = name.map_or("KEY".into(), |name| name.to_string_lossy());
        let file = file.map_or("-".into(), |path| path.to_string_lossy());
        output.hint(
            &format!("{key} is also a bucket; a bare key is stored in bucket {bucket}"),
            &format!("minikv put {key}/{name} {file}"),
        );
    }
    Ok(())
}

impl Put<'_> {
    async fn file(&self, file: Arc<File>, size: u64) -> Result<(u64, String), Failure> {
        self.bar.set_length(size);
        if size <= MAX_SINGLE_PUT || self.lasting.is_some() {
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
    async fn stream(&self, source: impl Read + Send + 'static) -> Result<(u64, String), Failure> {
        let (source, first) = next_part(source, MIN_PART).await?;
        if (first.len() as u64) < MIN_PART {
            let size = first.len() as u64;
            return Ok((size, self.whole(CallBody::Bytes(first)).await?));
        }
        if self.lasting.is_some() {
            let what = format!(
                "standard input exceeds {} MiB; with --ttl, larger objects must be read from a file",
                MIN_PART >> 20
            );
            return Err(Failure::new(Exit::Usage, what)
                .fix(format!("minikv put --ttl TIME {} FILE", self.args.object)));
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

    /// Returns false on any error.
    async fn is_bucket(&self, name: &str) -> bool {
        let call = ClientCall::new(Method::HEAD).bucket(name).once();
        self.client.send(call).await.is_ok()
    }

    /// Returns the ETag, or the revision if the object has a TTL.
    async fn whole(&self, content: CallBody) -> Result<String, Failure> {
        let call = match &self.lasting {
            Some((_, ttl)) => ClientCall::new(Method::PUT)
                .service("minikv")
                .path("/kv/v1")
                .part(self.bucket)
                .key(self.key)
                .query("ttl", ttl),
            None => self.call(Method::PUT),
        };
        let call = call
            .header("x-amz-checksum-crc64nvme", checksum(&content).await?)
            .header("content-type", self.args.content_type.as_str())
            .content(content, Some(self.progress()));
        let call = self.conditions(call);
        let (headers, _) = match &self.lasting {
            Some((client, _)) => client.send(call).await?,
            None => self.with_bucket(call).await?,
        };
        Ok(etag_of(&headers))
    }

    async fn in_parts(
        &self,
        parts: impl stream::Stream<Item = Result<CallBody, Failure>>,
        parallel: usize,
    ) -> Result<String, Failure> {
        let create = self
            .call(Method::POST)
            .query("uploads", "")
            .header("x-amz-checksum-algorithm", "CRC64NVME")
            .header("content-type", self.args.content_type.as_str());
        let (_, answer) = self.with_bucket(create).await?;
        let answer = std::str::from_utf8(&answer)
            .ok()
            .and_then(minikv_service::outbound::xml::Element::parse);
        let id = answer
            .map(|answer| answer.text_of("UploadId").to_owned())
            .unwrap_or_default();
        if id.is_empty() {
            return Err(Failure::new(
                Exit::Failure,
                "the server did not return an upload ID",
            ));
        }
        let done = self.send_parts(&id, parts, parallel).await;
        if done.is_err() {
            // Report the original failure. The server aborts stale uploads automatically.
            let _ = self
                .client
                .send(self.call(Method::DELETE).query("uploadId", &id))
                .await;
        }
        done
    }

    async fn send_parts(
        &self,
        id: &str,
        parts: impl stream::Stream<Item = Result<CallBody, Failure>>,
        parallel: usize,
    ) -> Result<String, Failure> {
        let sending = parts.enumerate().map(|(at, content)| async move {
            let (number, content) = (at + 1, content?);
            let sum = checksum(&content).await?;
            let call = self
                .call(Method::PUT)
                .query("partNumber", &number.to_string())
                .query("uploadId", id)
                .header("x-amz-checksum-crc64nvme", sum.clone())
                .content(content, Some(self.progress()));
            let (headers, _) = self.client.send(call).await?;
            Ok::<_, Failure>((number, etag_of(&headers), sum))
        });
        let sent: Vec<_> = sending.buffered(parallel).try_collect().await?;
        let mut list = "<CompleteMultipartUpload>".to_owned();
        for (number, etag, sum) in sent {
            list.push_str(&format!(
                "<Part><PartNumber>{number}</PartNumber><ETag>{}</ETag><ChecksumCRC64NVME>{sum}</ChecksumCRC64NVME></Part>",
                escaped(&etag)
            ));
        }
        list.push_str("</CompleteMultipartUpload>");
        let complete = self
            .call(Method::POST)
            .query("uploadId", id)
            .header("content-type", "application/xml")
            .content(CallBody::Bytes(Bytes::from(list)), None);
        let answer = self.client.send_xml(self.conditions(complete)).await?;
        // S3 may respond with 200 and an error in the body.
        match answer.text_of("ETag") {
            "" => Err(Failure::new(
                Exit::Failure,
                format!("the upload failed: {}", answer.text_of("Message")),
            )),
            etag => Ok(etag.to_owned()),
        }
    }

    fn call(&self, method: Method) -> ClientCall {
        ClientCall::new(method).bucket(self.bucket).key(self.key)
    }

    fn conditions(&self, call: ClientCall) -> ClientCall {
        call.header_if("if-none-match", self.args.no_overwrite.then_some("*"))
            .header_if("if-match", self.args.if_match.as_deref())
    }

    fn progress(&self) -> ProgressCallback {
        let bar = self.bar.clone();
        Arc::new(move |bytes| bar.inc(bytes))
    }

    /// Creates a missing bucket `kv` if it is the caller's default bucket. For any other missing bucket, says how to create it.
    async fn with_bucket(&self, call: ClientCall) -> Result<(http::HeaderMap, Bytes), Failure> {
        match self.client.send(call.clone()).await {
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
                    _ => self.client.send(call).await,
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
    match read.await {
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
