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
//! * the destination gets the MD5 of each body, and the checksum computed when the version was written
//!   at the source, unless it rejects that algorithm;
//! * the replica of an encrypted version is encrypted, unless the site is defined otherwise;
//! * a failed upload leaves no parts behind.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use http::{HeaderMap, Method};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use minikv_base::env::task::{Outputs, read_ahead};
use minikv_base::types::preserved::Preserved;
use minikv_cluster::kv::{KeyChange, KvError, Revision};
use minikv_model::object::checksum::{Algorithm, Checksum, ChecksumKind, RunningChecksum};
use minikv_model::object::encryption::Guard;
use minikv_model::object::etag::unhex;
use minikv_model::object::get_plan::RequestedRange;
use minikv_model::object::replica::is_tagged_replica;
use minikv_model::object::replication::{BucketReplicationRule, rule_for};
use parking_lot::Mutex;

use super::capabilities::LockSupport;
use super::failure::ReplicateError;
use super::headers::ReplicaHeaders;
use super::link::ReplicationLink;
use super::local::is_locked;
use super::skipped::SkipReason;
use super::tries::Attempt;
use crate::ops::head_object::{FoundObject, find, permit};
use crate::ops::version::{parts_of, tags_of};
use crate::ops::{GetObject, ObjectHead, OpError, get_object, head_object};
use crate::outbound::client::{Outgoing, whole};
use crate::outbound::copy::{ENCRYPTION, part_size};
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
    /// A resync, for a version that was written at this time. All rules apply if it was requested.
    Walk { is_asked: bool, written_ms: u64 },
}

impl Cause<'_> {
    pub fn counts(self, rule: &BucketReplicationRule) -> bool {
        match self {
            Cause::Change(change) => rule.since.is_before(change),
            Cause::Walk {
                is_asked,
                written_ms,
            } => is_asked || rule.is_due_for(written_ms),
        }
    }
}

/// How a version is split into parts.
#[derive(Clone, PartialEq, Eq, Debug)]
struct ReplicaPartPlan {
    count: usize,
    /// If set, the parts are ranges of `part_size` bytes. Otherwise they are the parts that the
    /// client uploaded.
    is_own: bool,
}

impl ReplicaPartPlan {
    /// `parts` is the number of the version's parts, if any. Returns `None` if the version is sent in
    /// one piece.
    fn of(parts: usize, size: u64, checksum: Option<&Checksum>) -> Option<ReplicaPartPlan> {
        if parts > 0 {
            return Some(ReplicaPartPlan {
                count: parts,
                is_own: false,
            });
        }
        // Only some checksums can be verified when a version is assembled from ranges.
        let is_joined =
            checksum.is_some_and(|sum| sum.algorithm.default_kind() == ChecksumKind::FullObject);
        (size > LARGEST_PUT && is_joined).then(|| ReplicaPartPlan {
            count: size.div_ceil(part_size(size)) as usize,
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
    /// The MD5 of each part, if it is known.
    md5s: &'a [Option<[u8; 16]>],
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
        let now_ms = self.ctx.outbound().kv().clock().cautious_ms();
        let loses_lock =
            is_locked(&head.lock, now_ms) && self.lock_support().await? == LockSupport::Off;
        let guard = head.record.guard();
        let needs_encryption = self.needs_encryption(guard);
        let encryption = self.encryption_for(guard).await?;
        if encryption.is_some() && self.ignores_encryption.load(Ordering::Relaxed) {
            attempt.upload_bytes = Some(head.size);
            return Err(ReplicateError::NotEncrypted);
        }
        let bucket = &self.to.bucket;
        let mark = self.origin.mark(source.revision, bucket, source.key);
        let class = rule
            .storage_class
            .as_deref()
            .or(head.record.labels.special_class());
        let mut sent = ReplicaHeaders {
            record: &head.record,
            tags: &tags,
            lock: (!loses_lock).then_some(&head.lock),
            encryption,
            storage_class: class.filter(|class| !self.rejected_classes.lock().contains(*class)),
            mark: &mark,
            is_mark_a_tag: false,
        };
        let parts = parts_of(&access.bucket, &version).await?;
        let shows_md5 = guard.is_none_or(Guard::shows_md5);
        let md5_in = |etag: &str| unhex::<16>(etag).filter(|_| shows_md5);
        let md5s = Vec::from_iter(parts.iter().map(|part| md5_in(&part.etag)));
        // Another store's ETag can look like an MD5 without being one.
        let md5 = md5_in(&head.etag).filter(|_| !Preserved::is_in(&version.new.meta));
        let cut = ReplicaPartPlan::of(parts.len(), head.size, head.record.checksum.as_ref());
        attempt.upload_bytes = Some(head.size);
        if loses_lock {
            // This comes first, because a later attempt may find that the replica exists.
            self.skip(SkipReason::Lock, source.key).await?;
        }
        let own = head.record.checksum.as_ref();
        let mut checksum = own.filter(|sum| {
            let rejected = self.rejected_checksums.lock();
            !rejected.contains(sum.algorithm.name())
        });
        let stored = loop {
            let headers = sent.headers(self.ctx.outbound().kv().clock().cautious_ms())?;
            let done = match &cut {
                None => self.put(source, &head, headers, (md5, checksum)).await,
                Some(cut) => {
                    self.upload(source, &head, headers, cut, (&md5s, checksum))
                        .await
                }
            };
            let error = match done {
                Ok(stored) => break stored,
                Err(error) => error,
            };
            let ReplicateError::Store(refusal) = &error else {
                return Err(error);
            };
            match (refusal.code(), sent.storage_class) {
                ("MetadataTooLarge", _) if !sent.is_mark_a_tag && tags.len() < MAX_TAGS => {
                    sent.is_mark_a_tag = true
                }
                ("InvalidStorageClass", Some(class)) => {
                    if self.rejected_classes.lock().insert(class.to_owned()) {
                        tracing::warn!(bucket = %self.bucket.name, to = %self.to.site, class, "the site rejects this storage class; replicas get its default class");
                    }
                    sent.storage_class = None;
                }
                // The data is damaged, which is no reason to check it less.
                ("BadDigest" | "XAmzContentChecksumMismatch", _) => return Err(error),
                _ if checksum.is_some() && error.is_unsupported() => checksum = None,
                ("NotImplemented", _) if sent.encryption.is_some() => {
                    return Err(ReplicateError::NotEncrypted);
                }
                _ => return Err(error),
            }
        };
        if let (Some(sum), None) = (own, checksum) {
            self.rejected_checksums.lock().insert(sum.algorithm.name());
        }
        if needs_encryption && stored.header(ENCRYPTION).is_none() {
            self.reject_if_unencrypted(source.key, &stored, &sent)
                .await?;
        }
        Ok(true)
    }

    /// Removes a replica that the site has just stored, unless it is encrypted.
    async fn reject_if_unencrypted(
        &self,
        key: &str,
        stored: &StoreResponse,
        sent: &ReplicaHeaders<'_>,
    ) -> Result<(), ReplicateError> {
        let id = stored.header("x-amz-version-id");
        // Not every store repeats the header in its response to a write.
        if self.head(key, id).await?.header(ENCRYPTION).is_some() {
            return Ok(());
        }
        if sent.encryption.is_some() {
            self.ignores_encryption.store(true, Ordering::Relaxed);
        } else {
            self.forget_default_encryption().await;
        }
        let is_removed = match id {
            Some(id) => self.delete_version(key, id).await.is_ok(),
            None => false,
        };
        if is_removed {
            return Err(ReplicateError::NotEncrypted);
        }
        self.skip(SkipReason::Unencrypted, key).await
    }

    async fn put(
        &self,
        source: VersionToReplicate<'_>,
        head: &ObjectHead,
        headers: HeaderMap,
        (md5, checksum): (Option<[u8; 16]>, Option<&Checksum>),
    ) -> Result<StoreResponse, ReplicateError> {
        let _slot = if head.size > MAX_SMALL_BODY {
            Some(self.site.streams.acquire().await)
        } else {
            None
        };
        let (asked, mut ask) = (
            self.get(source),
            StoreRequest::key(Method::PUT, &self.to.bucket, source.key),
        );
        let md5 = match md5 {
            Some(md5) => BASE64.encode(md5),
            None => self.checksum_of(&asked, Algorithm::Md5).await?,
        };
        ask = ask.headers(headers).header("content-md5", &md5);
        if let Some(sum) = checksum {
            ask = ask.header(sum.algorithm.header(), &sum.text());
        }
        let found = get_object(&self.ctx, &self.reader(), asked).await?;
        self.stream(ask, found.content, source.key).await
    }

    async fn upload(
        &self,
        source: VersionToReplicate<'_>,
        head: &ObjectHead,
        headers: HeaderMap,
        cut: &ReplicaPartPlan,
        (md5s, checksum): (&[Option<[u8; 16]>], Option<&Checksum>),
    ) -> Result<StoreResponse, ReplicateError> {
        let (bucket, key) = (&self.to.bucket, source.key);
        let named = checksum.map(|sum| (sum.algorithm, Some(sum.kind.name())));
        let create: StoreRequest = RemoteUpload::begin(bucket, key, named);
        let created = self.ask(create.headers(headers)).await?;
        let remote = RemoteUpload::parse(bucket, key, &created.body)?;
        let upload = Upload {
            source,
            remote: &remote,
            cut,
            size: head.size,
            checksum,
            md5s,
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

    async fn send_parts(&self, upload: Upload<'_>) -> Result<StoreResponse, ReplicateError> {
        let mut parts: Vec<BoxFuture<'_, Result<SentPart, ReplicateError>>> = Vec::new();
        for index in 0..upload.cut.count {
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
        Ok(self.ask(end).await?)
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

    /// Reads a body only to compute its checksum, which must be known before it is sent. Returns base64.
    async fn checksum_of(
        &self,
        asked: &GetObject,
        algorithm: Algorithm,
    ) -> Result<String, ReplicateError> {
        let (mut running, key) = (RunningChecksum::new(algorithm), &asked.key);
        match get_object(&self.ctx, &self.reader(), asked.clone())
            .await?
            .content
        {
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
        Ok(BASE64.encode(running.finish()))
    }

    async fn try_part(&self, upload: Upload<'_>, index: usize) -> Result<SentPart, ReplicateError> {
        let _slot = self.site.streams.acquire().await;
        let (key, number) = (upload.source.key, index as u32 + 1);
        let mut asked = self.get(upload.source);
        match upload.cut.is_own {
            false => asked.part = Some(number),
            true => {
                let bytes = stretch(number, upload.size);
                asked.range = Some(RequestedRange::FromTo(bytes.start, bytes.end - 1));
            }
        }
        let md5 = match upload.md5s.get(index).copied().flatten() {
            Some(md5) => BASE64.encode(md5),
            None => self.checksum_of(&asked, Algorithm::Md5).await?,
        };
        let mut ask = upload.remote.part::<StoreRequest>(index);
        let mut checksum = None;
        if let Some(algorithm) = upload.checksum.map(|sum| sum.algorithm) {
            let head = head_object(&self.ctx, &self.reader(), asked.clone()).await?;
            let text = match head.part_checksum {
                Some(sum) if sum.algorithm == algorithm => sum.text(),
                _ => self.checksum_of(&asked, algorithm).await?,
            };
            ask = ask.header(algorithm.header(), &text);
            checksum = Some((algorithm, text));
        }
        let found = get_object(&self.ctx, &self.reader(), asked).await?;
        let ask = ask.header("content-md5", &md5);
        let answer = self.stream(ask, found.content, key).await?;
        Ok(SentPart {
            etag: answer.header("etag").unwrap_or_default().to_owned(),
            checksum,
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
        let theirs = ReplicaPartPlan::of(2, 5, Some(&crc)).unwrap();
        assert_eq!((theirs.count, theirs.is_own), (2, false));
        assert_eq!(ReplicaPartPlan::of(0, LARGEST_PUT, Some(&crc)), None);
        // Splitting would make its checksum unverifiable.
        assert_eq!(ReplicaPartPlan::of(0, large, Some(&sha)), None);
        let own = ReplicaPartPlan::of(0, large, Some(&crc)).unwrap();
        assert!(own.is_own);
        assert_eq!(own.count, 5);
        let stretches: Vec<Range<u64>> = (1..=5).map(|number| stretch(number, large)).collect();
        assert!(
            stretches
                .windows(2)
                .all(|pair| pair[0].end == pair[1].start)
        );
        assert_eq!((stretches[0].start, stretches[4].end), (0, large));
    }
}
