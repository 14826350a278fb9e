//! Downloads a selection of objects and folders as one streamed ZIP file.
//!
//! The request is an HTML form, because a browser saves only a navigation straight to disk. A form
//! cannot set headers, so the page's half of the session token is one of its fields.
//!
//! Always true:
//! * each listing and each object is authorized like the equivalent S3 request;
//! * an error after the first bytes ends the connection, so that an incomplete archive does not
//!   look complete. An earlier error is a response that names the object;
//! * small objects are read ahead in batches, each to its end, so no read waits while it holds a
//!   buffer. A large object is opened when its turn comes.
//!
//! Elsewhere: the file format (`zip_stream`).

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::header::{CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{BoxError, Extension};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, future, stream};
use minikv_base::env::clock;
use minikv_base::env::memory;
use minikv_cluster::kv::ContentStream;
use minikv_model::auth::caller::{CallParams, Caller};
use minikv_model::auth::canonical;
use minikv_service::ops::{self, GetObject, GetReply, ListObjects, OpContext, OpError, Start};
use minikv_service::store::ContentBytes;
use minikv_service::tenancy::bucket::BucketRef;
use parking_lot::Mutex;
use serde::Deserialize;

use super::session;
use super::zip_stream::ZipStream;
use crate::access::{Administrator, naming_suspension};
use crate::wire::{Path, Query};
use crate::{HttpState, quotas, refusal};

pub(crate) const MAX_FORM_BYTES: usize = 4 << 20;
const MAX_SELECTED: usize = 1_000;
/// A ZIP file ends with an index of all entries, which is held in memory until then.
const MAX_OBJECTS: usize = 100_000;
const MAX_KEY_BYTES: usize = 16 << 20;
const MAX_DOWNLOADS: u64 = 8;
/// The largest index and its names take about a fifth of this.
const MEMORY_PER_DOWNLOAD: u64 = 256 << 20;
const MAX_DOWNLOADS_PER_USER: usize = 2;
const BATCH_OBJECTS: usize = 32;
/// The objects of a batch are held in memory.
const BATCH_BYTES: u64 = 8 << 20;
/// An object of unknown size is treated as a large one.
const UNKNOWN_SIZE: u64 = u64::MAX;

/// The user of each running download. Like memory, it is shared by the whole process.
static DOWNLOADS: Mutex<Vec<Weak<str>>> = Mutex::new(Vec::new());

/// The download counts as running until the result is dropped.
fn admit(user: &str) -> Result<Arc<str>, OpError> {
    let most = (memory::budget() / MEMORY_PER_DOWNLOAD).clamp(1, MAX_DOWNLOADS) as usize;
    let mut running = DOWNLOADS.lock();
    running.retain(|download| download.strong_count() > 0);
    let own = running
        .iter()
        .filter(|download| download.upgrade().as_deref() == Some(user));
    if own.count() >= MAX_DOWNLOADS_PER_USER || running.len() >= most {
        return Err(OpError::SlowDown(format!(
            "at most {MAX_DOWNLOADS_PER_USER} ZIP downloads per user and {most} per server can run at a time"
        )));
    }
    let permit = Arc::from(user);
    running.push(Arc::downgrade(&permit));
    Ok(permit)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ArchiveOptions {
    /// Only reports whether the caller can read every object.
    #[serde(default)]
    check: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ArchiveSelection {
    prefix: String,
    /// Relative to `prefix`. A folder ends with a slash. Empty for the whole prefix.
    names: Vec<String>,
}

pub async fn download(
    State(state): State<HttpState>,
    Path(bucket): Path<String>,
    Query(options): Query<ArchiveOptions>,
    mut parts: Parts,
    form: String,
) -> Result<Response, Response> {
    let (proof, selection) = read_form(&form).ok_or_else(|| {
        refusal(
            StatusCode::BAD_REQUEST,
            "InvalidArgument",
            &format!("the form must have a proof and a selection of at most {MAX_SELECTED} names"),
        )
    })?;
    parts.headers.insert(session::PROOF, proof);
    let caller = session::caller(&state, &parts)
        .await
        .map_err(session::refused)?;
    let who = Extension(Administrator::named(caller.principal().clone()));
    let disposition = format!(
        "attachment; filename*=UTF-8''{}.zip",
        canonical::encode(selection.title(&bucket), false)
    );
    let response = match Archive::open(state.operations.clone(), &caller, bucket, selection).await {
        Err(error) => quotas::refused(&error),
        Ok(archive) if options.check => archive.check().await,
        Ok(archive) => archive.send(&disposition).await,
    };
    let response = naming_suspension(response, &caller);
    Ok((who, response).into_response())
}

fn unreadable(key: &str, error: &BoxError) -> Response {
    let message = format!("Cannot create the ZIP file, because \"{key}\" cannot be read: {error}");
    let (status, code) = error.downcast_ref::<OpError>().map_or(
        (StatusCode::INTERNAL_SERVER_ERROR, "InternalError"),
        quotas::status_and_code,
    );
    refusal(status, code, &message)
}

fn empty_selection() -> OpError {
    OpError::Request("the selection contains no objects".to_owned())
}

fn read_form(form: &str) -> Option<(HeaderValue, ArchiveSelection)> {
    let field = |start: &str| {
        canonical::decode(
            form.split('&').find_map(|pair| pair.strip_prefix(start))?,
            true,
        )
        .ok()
    };
    let selection: ArchiveSelection = serde_json::from_str(&field("selection=")?).ok()?;
    (selection.names.len() <= MAX_SELECTED)
        .then_some((field("proof=")?.try_into().ok()?, selection))
}

impl ArchiveSelection {
    fn title<'a>(&'a self, bucket: &'a str) -> &'a str {
        let path = match &self.names[..] {
            [only] => only,
            _ => &self.prefix,
        };
        path.rsplit('/')
            .find(|name| !name.is_empty())
            .unwrap_or(bucket)
    }
}

struct OpenObject {
    reply: GetReply,
    /// The one that was authorized, which knows whose usage the download is.
    caller: Caller,
}

/// What has become of an object since it was selected.
enum Fetched {
    Object(Box<OpenObject>),
    /// It may no longer fit into its batch.
    Grown,
    Deleted,
}

/// With `max_size`, reads the whole object into memory.
async fn read(
    ctx: &OpContext,
    caller: Caller,
    request: GetObject,
    max_size: Option<u64>,
) -> Result<Fetched, BoxError> {
    let mut reply = match ops::get_object(ctx, &caller, request).await {
        Err(OpError::NoSuchKey { .. }) => return Ok(Fetched::Deleted),
        reply => reply?,
    };
    match max_size {
        Some(size) if reply.head.size > size => return Ok(Fetched::Grown),
        Some(_) => reply.content = ContentBytes::Bytes(reply.content.collect().await?),
        None => {}
    }
    Ok(Fetched::Object(Box::new(OpenObject { reply, caller })))
}

struct Archive {
    ctx: OpContext,
    caller: Caller,
    bucket: BucketRef,
    prefix: String,
    /// The keys that remain to be read, with their sizes when they were selected.
    keys: BTreeMap<String, u64>,
    key_bytes: usize,
    /// The objects that remain to be sent of the last batch.
    batch: VecDeque<(String, Result<OpenObject, BoxError>)>,
    /// The key that is being sent.
    current: String,
    /// The rest of the current object.
    content: Option<ContentStream>,
    /// `None` unless it is being sent.
    zip: Option<ZipStream>,
    _permit: Arc<str>,
}

impl Archive {
    async fn open(
        ctx: OpContext,
        caller: &Caller,
        bucket: String,
        ArchiveSelection { prefix, names }: ArchiveSelection,
    ) -> Result<Archive, OpError> {
        ctx.rates().take(caller)?;
        let mut archive = Archive {
            _permit: admit(caller.canonical_id())?,
            ctx,
            caller: caller.saying(CallParams::default()),
            bucket: BucketRef::named(bucket),
            prefix: prefix.clone(),
            keys: BTreeMap::new(),
            key_bytes: 0,
            batch: VecDeque::new(),
            current: String::new(),
            content: None,
            zip: None,
        };
        if names.is_empty() {
            archive.add_folder(&prefix).await?;
        }
        for key in names.iter().map(|name| format!("{prefix}{name}")) {
            if key.ends_with('/') {
                archive.add_folder(&key).await?;
            } else {
                archive.add(key, UNKNOWN_SIZE)?;
            }
        }
        if archive.keys.is_empty() {
            return Err(empty_selection());
        }
        Ok(archive)
    }

    async fn sizes(&mut self, keys: &[String]) -> Vec<Result<u64, OpError>> {
        let mut heads = Vec::new();
        for key in keys {
            let (ctx, caller, request) = (&self.ctx, self.caller.again(), self.request(key));
            heads.push(async move { Ok(ops::head_object(ctx, &caller, request).await?.size) });
        }
        future::join_all(heads).await
    }

    /// Finds objects that are denied or need an SSE-C key, while the page can still show the error.
    async fn check(mut self) -> Response {
        let keys = Vec::from_iter(std::mem::take(&mut self.keys).into_keys());
        let mut is_empty = true;
        for batch in keys.chunks(BATCH_OBJECTS) {
            for (key, size) in batch.iter().zip(self.sizes(batch).await) {
                match size {
                    Ok(_) => is_empty = false,
                    Err(OpError::NoSuchKey { .. }) => {}
                    Err(error) => return unreadable(key, &BoxError::from(error)),
                }
            }
        }
        if is_empty {
            return quotas::refused(&empty_selection());
        }
        StatusCode::NO_CONTENT.into_response()
    }

    /// Looks up the sizes of the objects that were selected by name.
    async fn measure(&mut self) {
        let mut keys = Vec::new();
        for (key, size) in &self.keys {
            if *size == UNKNOWN_SIZE {
                keys.push(key.clone());
            }
        }
        for batch in keys.chunks(BATCH_OBJECTS) {
            for (key, size) in batch.iter().zip(self.sizes(batch).await) {
                // Reading the object reports the error.
                self.keys.insert(key.clone(), size.unwrap_or(UNKNOWN_SIZE));
            }
        }
    }

    async fn send(mut self, disposition: &str) -> Response {
        self.measure().await;
        let keys = self.keys.keys().map(|key| self.relative(key));
        self.zip = Some(ZipStream::new(keys));
        let first = self.next_bytes().await;
        let first = match first {
            Ok(first) => stream::iter(first.map(Ok::<Bytes, String>)),
            Err(error) => return unreadable(&self.current, &error),
        };
        let bandwidth = self.ctx.rates().bandwidth(&self.caller, self.caller.tenant);
        let rest = stream::try_unfold(self, |mut archive| async move {
            let next = archive.next_bytes().await;
            match next {
                Ok(bytes) => Ok(bytes.map(|bytes| (bytes, archive))),
                Err(error) => Err(format!(
                    "{}/{}: {error}",
                    archive.bucket.name, archive.current
                )),
            }
        });
        let rest = rest.inspect_err(|error| tracing::warn!(%error, "a ZIP download was aborted"));
        let headers = [
            (CONTENT_TYPE, "application/zip"),
            (CACHE_CONTROL, "no-store"),
            (CONTENT_DISPOSITION, disposition),
        ];
        let paced = bandwidth.download.pace(first.chain(rest).boxed());
        (headers, Body::from_stream(paced)).into_response()
    }

    async fn add_folder(&mut self, prefix: &str) -> Result<(), OpError> {
        let caller = self
            .caller
            .overriding([("prefix", Some(prefix.to_owned()))]);
        let mut next = Some(Start::Beginning);
        while let Some(start) = next {
            let request = ListObjects {
                bucket: self.bucket.clone(),
                prefix: prefix.to_owned(),
                start,
                ..ListObjects::default()
            };
            let page = ops::list_objects(&self.ctx, &caller.again(), request).await?;
            for object in page.objects {
                let key = String::from_utf8_lossy(&object.key).into_owned();
                self.add(key, object.size)?;
            }
            next = page.next_token.map(Start::Token);
        }
        Ok(())
    }

    fn add(&mut self, key: String, size: u64) -> Result<(), OpError> {
        self.key_bytes += key.len();
        self.keys.insert(key, size);
        if self.keys.len() > MAX_OBJECTS || self.key_bytes > MAX_KEY_BYTES {
            return Err(OpError::Request(format!(
                "a ZIP download can have at most {MAX_OBJECTS} objects and {} MiB of names; select fewer items, or open the folder and download its subfolders separately",
                MAX_KEY_BYTES >> 20
            )));
        }
        Ok(())
    }

    fn relative<'a>(&self, key: &'a str) -> &'a str {
        key.strip_prefix(&self.prefix).unwrap_or(key)
    }

    fn request(&self, key: &str) -> GetObject {
        GetObject {
            bucket: self.bucket.clone(),
            key: key.to_owned(),
            ..GetObject::default()
        }
    }

    /// Takes the keys of the next batch. Each counts as a request, and only the first waits for that.
    async fn next_keys(&mut self) -> Vec<(String, u64)> {
        let (mut keys, mut bytes) = (Vec::new(), 0_u64);
        while keys.len() < BATCH_OBJECTS
            && let Some((_, &size)) = self.keys.first_key_value()
            && (keys.is_empty() || bytes.saturating_add(size) <= BATCH_BYTES)
        {
            match self.ctx.rates().take(&self.caller) {
                Ok(()) => {
                    keys.extend(self.keys.pop_first());
                    bytes += size;
                }
                Err(_) if !keys.is_empty() => break,
                Err(limited) => clock::sleep(limited.0.min(Duration::from_secs(1))).await,
            }
        }
        keys
    }

    async fn read_batch(&mut self) {
        let keys = self.next_keys().await;
        let mut reads = Vec::new();
        for (key, size) in &keys {
            let (ctx, caller, request) = (&self.ctx, self.caller.again(), self.request(key));
            let max_size = (keys.len() > 1).then_some(*size);
            reads.push(read(ctx, caller, request, max_size));
        }
        let objects = future::join_all(reads).await;
        for ((key, _), object) in keys.into_iter().zip(objects) {
            match object {
                Ok(Fetched::Object(object)) => self.batch.push_back((key, Ok(*object))),
                Ok(Fetched::Grown) => _ = self.keys.insert(key, UNKNOWN_SIZE),
                Ok(Fetched::Deleted) => {}
                Err(error) => self.batch.push_back((key, Err(error))),
            }
        }
    }

    async fn next_bytes(&mut self) -> Result<Option<Bytes>, BoxError> {
        let Some(mut zip) = self.zip.take() else {
            return Ok(None);
        };
        while !zip.has_output() {
            if let Some(content) = &mut self.content {
                match content.next().await {
                    Some(bytes) => zip.write(&bytes?)?,
                    None => self.content = None,
                }
                continue;
            }
            let Some((key, object)) = self.batch.pop_front() else {
                if self.keys.is_empty() {
                    return Ok(Some(zip.finish()?));
                }
                self.read_batch().await;
                continue;
            };
            self.current.clone_from(&key);
            let OpenObject { reply, caller } = object?;
            zip.start_entry(
                self.relative(&key),
                reply.head.size,
                reply.head.modified_ms / 1_000,
            )?;
            let content = self.ctx.meter().count_download(&caller, reply.content);
            self.content = (!content.is_empty()).then(|| content.into_stream());
        }
        Ok(Some(self.zip.insert(zip).take_output()))
    }
}
