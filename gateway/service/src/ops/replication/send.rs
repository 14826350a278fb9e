//! Sends a version to the destination: content, headers, metadata, tags and lock.
//!
//! ```text
//!   one piece                       GET ──> PUT, with its checksum
//!   uploaded in parts               each part ──> a part there, numbered without gaps; the ETag stays
//!   one piece that is very large    byte ranges ──> parts
//! ```
//! Always true:
//! * data is streamed, not buffered in memory. Encrypted and compressed objects are sent as
//!   plaintext over the site's connection;
//! * the destination verifies the data against the checksum computed when the version was written
//!   at the source. If it does not support that algorithm, it verifies the MD5 of each part;
//! * a failed upload leaves no parts behind.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use http::{HeaderMap, Method};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use minikv_base::env::task::{Outputs, read_ahead};
use minikv_cluster::kv::{KeyChange, KvError, Revision};
use minikv_model::object::checksum::{Algorithm, Checksum, ChecksumKind, RunningChecksum};
use minikv_model::object::get_plan::RequestedRange;
use minikv_model::object::replica::is_tagged_replica;
use minikv_model::object::replication::{BucketReplicationRule, rule_for};
use parking_lot::Mutex;

use super::failure::ReplicateError;
use super::headers::ReplicaHeaders;
use super::link::ReplicationLink;
use super::tries::Attempt;
use crate::ops::head_object::{FoundObject, find, permit};
use crate::ops::version::{parts_of, tags_of};
use crate::ops::{GetObject, ObjectHead, OpError, get_object};
use crate::outbound::client::{Outgoing, whole};
use crate::outbound::copy::part_size;
use crate::outbound::multipart::{RemoteUpload, SentPart};
use crate::outbound::slots::MAX_SMALL_BODY;
use crate::outbound::store::{StoreRequest, StoreResponse};
use crate::store::ContentBytes;

/// Larger objects are sent in parts, so that a broken connection does not restart the whole
/// transfer.
const LARGEST_PUT: u64 = 64 << 20;
/// The number of parts of one version that are sent concurrently.
const AT_ONCE: usize = 4;
/// S3's limit for one object.
const MAX_TAGS: usize = 10;

/// A version at the source.
#[derive(Clone, Copy, Debug)]
pub struct VersionToReplicate<'a> {
    pub key: &'a str,
    /// The version ID that clients see.
    pub version: &'a str,
    pub revision: Revision,
}

/// Why a version is being considered, which determines the rules that apply.
#[derive(Clone, Copy, Debug)]
pub enum Cause<'a> {
    /// A write or a delete marker. Rules that existed at that time apply.
    Change(&'a KeyChange),
    /// A resync. All rules apply if it was requested; otherwise only those that replicate existing
    /// objects.
    Walk { is_asked: bool },
}

impl Cause<'_> {
    pub fn counts(self, rule: &BucketReplicationRule) -> bool {
        match self {
            Cause::Change(change) => rule.since.is_before(change),
            Cause::Walk { is_asked } => is_asked || rule.has_existing == Some(true),
        }
    }
}

/// How a version is split into parts.
#[derive(Clone, PartialEq, Eq, Debug)]
struct ReplicaPartPlan {
    /// The part numbers at the source.
    numbers: Vec<u32>,
    /// If set, the parts are ranges of `part_size` bytes. Otherwise they are the parts that the
    /// client uploaded.
    is_own: bool,
}

impl ReplicaPartPlan {
    /// `parts` holds the version's part numbers, if any. Returns `None` if the version is sent in
    /// one piece.
    fn of(parts: Vec<u32>, size: u64, checksum: Option<&Checksum>) -> Option<ReplicaPartPlan> {
        if !parts.is_empty() {
            return Some(ReplicaPartPlan {
                numbers: parts,
                is_own: false,
            });
        }
        // Only some checksums can be verified when a version is assembled from ranges.
        let is_joined =
            checksum.is_some_and(|sum| sum.algorithm.default_kind() == ChecksumKind::FullObject);
        (size > LARGEST_PUT && is_joined).then(|| ReplicaPartPlan {
            numbers: (1..=size.div_ceil(part_size(size)) as u32).collect(),
            is_own: true,
        })
    }
}

/// A multipart upload at the destination.
#[derive(Clone, Copy)]
struct Upload<'a> {
    source: VersionToReplicate<'a>,
    remote: &'a RemoteUpload,
    cut: &'a ReplicaPartPlan,
    /// The object's size in bytes.
    size: u64,
    /// The object's checksum, if the upload was created with its algorithm. Every part then needs a checksum, too.
    checksum: Option<&'a Checksum>,
}

/// The byte range of a part. Parts are numbered from 1.
fn stretch(number: u32, size: u64) -> Range<u64> {
    let part = part_size(size);
    let start = u64::from(number - 1) * part;
    start..(start + part).min(size)
}

/// The error that interrupted the local read while its data was being streamed to the destination.
type Fault = Arc<Mutex<Option<KvError>>>;

fn outgoing(content: ContentBytes, fault: Fault) -> Outgoing {
    match content {
        ContentBytes::Bytes(bytes) => whole(bytes),
        ContentBytes::Stream { first, rest, .. } => {
            let all = stream::once(async { Ok(first) }).chain(rest);
            let frames = all.map_ok(Frame::data).map_err(move |error: KvError| {
                let cause = io::Error::other(error.to_string());
                *fault.lock() = Some(error);
                cause
            });
            StreamBody::new(frames).boxed_unsync()
        }
    }
}

impl ReplicationLink {
    async fn stream(
        &self,
        ask: StoreRequest,
        content: ContentBytes,
        key: &str,
    ) -> Result<StoreResponse, ReplicateError> {
        let (len, fault) = (content.len(), Fault::default());
        let body = outgoing(content, fault.clone());
        let sent = self.ask(ask.stream(body, len)).await;
        let fault = fault.lock().take();
        match (sent, fault) {
            (Err(_), Some(fault)) => Err(OpError::reading(fault, self.own_name(), key).into()),
            (sent, _) => Ok(sent?),
        }
    }

    pub(super) fn get(&self, source: VersionToReplicate<'_>) -> GetObject {
        GetObject {
            bucket: self.bucket_ref(),
            key: source.key.to_owned(),
            version: Some(source.version.to_owned()),
            ..GetObject::default()
        }
    }

    /// Sends a version if a rule matches it. Returns whether it was sent.
    pub async fn send(
        &self,
        source: VersionToReplicate<'_>,
        cause: Cause<'_>,
        attempt: &mut Attempt,
    ) -> Result<bool, ReplicateError> {
        let (asked, reader) = (self.get(source), self.reader());
        let (access, known) = permit(&self.ctx, &reader, &asked).await?;
        let FoundObject { version, head, .. } = find(&self.ctx, &access, &asked, known).await?;
        // The null version has since been replaced.
        let is_other = head.revision != source.revision;
        if is_other || head.is_replica {
            return Ok(false);
        }
        let tags = tags_of(&access.bucket, &version)?;
        if is_tagged_replica(&tags, &self.bucket.name, source.key) {
            return Ok(false);
        }
        let rules = self.rules();
        let rules = rules.iter().filter(|rule| cause.counts(rule));
        let Some(rule) = rule_for(rules, source.key.as_bytes(), &tags) else {
            return Ok(false);
        };
        self.require_versioning().await?;
        let lock = match head.lock.retention.is_some() || head.lock.hold.is_some() {
            true if self.takes_locks().await? => Some(&head.lock),
            _ => None,
        };
        let bucket = &self.to.bucket;
        let mark = self.origin.mark(source.revision, bucket, source.key);
        let class = rule
            .storage_class
            .as_deref()
            .or(head.record.labels.special_class());
        let mut sent = ReplicaHeaders {
            record: &head.record,
            tags: &tags,
            lock,
            storage_class: class.filter(|class| !self.rejected_classes.lock().contains(*class)),
            mark: &mark,
            is_mark_a_tag: false,
        };
        let parts = parts_of(&access.bucket, &version).await?;
        let parts = parts.iter().map(|part| part.number).collect();
        let cut = ReplicaPartPlan::of(parts, head.size, head.record.checksum.as_ref());
        attempt.upload_bytes = Some(head.size);
        loop {
            let headers = sent.headers(self.ctx.outbound().kv().clock().cautious_ms())?;
            let done = match &cut {
                None => self.put(source, &head, headers).await,
                Some(cut) => self.upload(source, &head, headers, cut).await,
            };
            let Err(ReplicateError::Store(error)) = &done else {
                return done.map(|()| true);
            };
            match (error.code(), sent.storage_class) {
                ("MetadataTooLarge", _) if !sent.is_mark_a_tag && tags.len() < MAX_TAGS => {
                    sent.is_mark_a_tag = true
                }
                ("InvalidStorageClass", Some(class)) => {
                    if self.rejected_classes.lock().insert(class.to_owned()) {
                        tracing::warn!(bucket = %self.bucket.name, to = %self.to.site, class, "the site rejects this storage class; replicas get its default class");
                    }
                    sent.storage_class = None;
                }
                _ => return done.map(|()| true),
            }
        }
    }

    async fn put(
        &self,
        source: VersionToReplicate<'_>,
        head: &ObjectHead,
        headers: HeaderMap,
    ) -> Result<(), ReplicateError> {
        let _slot = if head.size > MAX_SMALL_BODY {
            Some(self.site.streams.acquire().await)
        } else {
            None
        };
        let found = get_object(&self.ctx, &self.reader(), self.get(source)).await?;
        let mut ask = StoreRequest::key(Method::PUT, &self.to.bucket, source.key).headers(headers);
        if let Some(sum) = &head.record.checksum {
            ask = ask.header(sum.algorithm.header(), &sum.text());
        }
        self.stream(ask, found.content, source.key).await?;
        Ok(())
    }

    async fn upload(
        &self,
        source: VersionToReplicate<'_>,
        head: &ObjectHead,
        headers: HeaderMap,
        cut: &ReplicaPartPlan,
    ) -> Result<(), ReplicateError> {
        let (bucket, key) = (&self.to.bucket, source.key);
        let create = |checksum: Option<&Checksum>| {
            let checksum = checksum.map(|sum| (sum.algorithm, Some(sum.kind.name())));
            let create: StoreRequest = RemoteUpload::begin(bucket, key, checksum);
            self.ask(create.headers(headers.clone()))
        };
        let mut checksum = head.record.checksum.as_ref();
        let mut created = create(checksum).await;
        // Not every store supports every algorithm.
        let unsupported = [
            "InvalidArgument",
            "InvalidRequest",
            "InvalidRequestParameter",
            "NotImplemented",
        ];
        if checksum.is_some()
            && created
                .as_ref()
                .is_err_and(|error| unsupported.contains(&error.code()))
        {
            checksum = None;
            created = create(None).await;
        }
        let remote = RemoteUpload::parse(bucket, key, &created?.body)?;
        let upload = Upload {
            source,
            remote: &remote,
            cut,
            size: head.size,
            checksum,
        };
        let done = self.send_parts(upload).await;
        if done.is_err()
            && let Err(error) = self.ask(remote.abort()).await
            && !error.is_missing()
        {
            tracing::warn!(to = %self.to.site, key = source.key, %error, "a failed multipart upload could not be aborted at the site");
        }
        done
    }

    async fn send_parts(&self, upload: Upload<'_>) -> Result<(), ReplicateError> {
        let mut parts: Vec<BoxFuture<'_, Result<SentPart, ReplicateError>>> = Vec::new();
        for index in 0..upload.cut.numbers.len() {
            parts.push(Box::pin(self.part(upload, index)));
        }
        let parts: Vec<SentPart> =
            read_ahead(stream::iter(parts), AT_ONCE, Outputs::try_collect).await?;
        let mut end: StoreRequest = upload.remote.complete(&parts);
        if let Some(sum) = upload.checksum {
            end = end
                .header(sum.algorithm.header(), &sum.text())
                .header("x-amz-checksum-type", sum.kind.name());
        }
        self.ask(end).await?;
        Ok(())
    }

    /// Sends a part and returns its entry for the part list.
    async fn part(&self, upload: Upload<'_>, index: usize) -> Result<SentPart, ReplicateError> {
        let mut backoff = self.site.store.policy().backoff();
        loop {
            // Boxed, because the futures of all parts exist at once.
            let done = Box::pin(self.try_part(upload, index)).await;
            match done.as_ref().err().and_then(ReplicateError::transient) {
                Some(cause) if backoff.retry(cause).await => {}
                _ => return done,
            }
        }
    }

    /// Reads a part only to compute its checksum, which must be known before the part is sent.
    async fn checksum_of(
        &self,
        content: ContentBytes,
        algorithm: Algorithm,
        key: &str,
    ) -> Result<Vec<u8>, ReplicateError> {
        let mut running = RunningChecksum::new(algorithm);
        match content {
            ContentBytes::Bytes(bytes) => running.update(&bytes),
            ContentBytes::Stream {
                first, mut rest, ..
            } => {
                running.update(&first);
                let failed = |error| OpError::reading(error, self.own_name(), key);
                while let Some(bytes) = rest.try_next().await.map_err(failed)? {
                    running.update(&bytes);
                }
            }
        }
        Ok(running.finish())
    }

    async fn try_part(&self, upload: Upload<'_>, index: usize) -> Result<SentPart, ReplicateError> {
        let _slot = self.site.streams.acquire().await;
        let (key, number) = (upload.source.key, upload.cut.numbers[index]);
        let mut asked = self.get(upload.source);
        match upload.cut.is_own {
            false => asked.part = Some(number),
            true => {
                let bytes = stretch(number, upload.size);
                asked.range = Some(RequestedRange::FromTo(bytes.start, bytes.end - 1));
            }
        }
        let reader = self.reader();
        let mut found = get_object(&self.ctx, &reader, asked.clone()).await?;
        let algorithm = upload.checksum.map_or(Algorithm::Md5, |sum| sum.algorithm);
        let text = match found.head.part_checksum.take() {
            Some(sum) if sum.algorithm == algorithm => sum.text(),
            _ => {
                let sum = self.checksum_of(found.content, algorithm, key).await?;
                found = get_object(&self.ctx, &reader, asked).await?;
                BASE64.encode(sum)
            }
        };
        let header = upload
            .checksum
            .map_or("content-md5", |_| algorithm.header());
        let ask = upload
            .remote
            .part::<StoreRequest>(index)
            .header(header, &text);
        let answer = self.stream(ask, found.content, key).await?;
        Ok(SentPart {
            etag: answer.header("etag").unwrap_or_default().to_owned(),
            checksum: upload.checksum.map(|_| (algorithm, text)),
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_model::object::checksum::Algorithm;

    use super::*;

    #[test]
    fn parts_are_preserved_and_only_large_objects_are_split() {
        let crc = Checksum::full(Algorithm::Crc64Nvme, vec![0; 8]);
        let sha = Checksum::full(Algorithm::Sha256, vec![0; 32]);
        let large = LARGEST_PUT + 1;
        let theirs = ReplicaPartPlan::of(vec![1, 5], 5, Some(&crc)).unwrap();
        assert_eq!((theirs.numbers, theirs.is_own), (vec![1, 5], false));
        assert_eq!(ReplicaPartPlan::of(vec![], LARGEST_PUT, Some(&crc)), None);
        // Splitting would make its checksum unverifiable.
        assert_eq!(ReplicaPartPlan::of(vec![], large, Some(&sha)), None);
        let own = ReplicaPartPlan::of(vec![], large, Some(&crc)).unwrap();
        assert!(own.is_own);
        assert_eq!(own.numbers, [1, 2, 3, 4, 5]);
        let stretches: Vec<Range<u64>> = own
            .numbers
            .iter()
            .map(|number| stretch(*number, large))
            .collect();
        assert!(
            stretches
                .windows(2)
                .all(|pair| pair[0].end == pair[1].start)
        );
        assert_eq!((stretches[0].start, stretches[4].end), (0, large));
    }
}
