//! Moves one key: copies its history, reads it back, and records that it is moved.
//!
//! Always true:
//! * a key is recorded only if minikv has all of its versions, and no others;
//! * a recorded key is never copied again, so one that a client has deleted does not return.

use bytes::Bytes;
use crc_fast::CrcAlgorithm::Crc64Nvme;
use http::{HeaderMap, Method, StatusCode};
use md5::{Digest, Md5};
use minikv_base::env::clock;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::visible;
use minikv_client::{CliClient, ClientCall};
use minikv_model::object::etag::unhex;
use minikv_model::object::moving::record_name;
use minikv_service::outbound::stall::ResponseBody;
use tokio::sync::SemaphorePermit;

use super::ledger::{HIDDEN_RECORDS, Stage, Verified};
use super::locks::path;
use super::{Mover, MovingBucket};
use crate::import::attributes::Attributes;
use crate::import::documents::parsed;
use crate::import::headers;
use crate::import::history::HistoryPlan;
use crate::import::listing::{BucketListing, Key, Version};
use crate::import::settings::get;
use crate::import::transfer::{
    Copied, Current, ImportedVersion, VersionCopier, at_source, etag_of, is_transient, length,
};

/// A copy that must not get the bucket's default retention is written with a governance retention
/// until this time, in 2099, which is then removed.
pub const SHIELD_UNTIL_MS: u64 = 4_070_908_807_000;
pub const BYPASS: &str = "x-amz-bypass-governance-retention";
pub const IS_PARTIAL: &str = "MinIO does not list its versions while its folder is also an object";
const ERROR_CODE: &str = "x-minio-error-code";
const DELETE_MARKER: &str = "x-amz-delete-marker";
const MAX_ATTEMPTS: u32 = 3;
/// Above this size, reading the source again is faster than computing an MD5.
const MAX_MD5_BYTES: u64 = 1 << 20;

/// What the source shows of a key.
pub struct History {
    pub key: Key,
    /// Whether it may have older versions, which MinIO does not list (`unlisted`).
    pub is_partial: bool,
}

fn unmovable(path: &str, why: &str) -> Failure {
    let what = format!("{} cannot be moved: {why}", visible(path));
    Failure::new(Exit::Precondition, what).fix("leave it in MinIO with --exclude BUCKET/PREFIX")
}

fn differs(what: &str) -> Failure {
    Failure::new(Exit::Failure, format!("the copy differs: {what}"))
}

/// MinIO cannot store other keys, and would answer for a similar one.
pub fn may_be_in_minio(key: &str) -> bool {
    let mut folders = key.strip_suffix('/').unwrap_or(key).split('/');
    folders.all(|name| !name.is_empty() && ![".", ".."].contains(&name.trim()))
}

/// Whether the writes and the reads prove that minikv has exactly this history. The first write fails if
/// the key has a copy, each later one is conditional on its predecessor, and the times fix their order.
fn is_plain(versions: &[Version]) -> bool {
    !versions.is_empty()
        && versions.iter().all(|version| !version.is_marker)
        && versions.is_sorted_by(|newer, older| newer.modified_ms > older.modified_ms)
}

async fn each_part(
    client: &CliClient,
    mut body: ResponseBody,
    mut take: impl FnMut(&[u8]),
) -> Result<(), Failure> {
    while let Some(data) = client.read(&mut body).await? {
        take(&data);
    }
    Ok(())
}

async fn crc(client: &CliClient, body: ResponseBody) -> Result<u64, Failure> {
    let mut digest = crc_fast::Digest::new(Crc64Nvme);
    each_part(client, body, |data| digest.update(data)).await?;
    Ok(digest.finalize())
}

impl<'a> Mover<'a> {
    pub(super) async fn is_moved(
        &self,
        bucket: &MovingBucket<'a>,
        key: &str,
    ) -> Result<bool, Failure> {
        let has_record = self.ledger.verified(bucket.name, key).await?.is_some();
        // The records are deleted after the bucket's move has ended.
        Ok(has_record || bucket.stage.get() >= Some(Stage::Moved))
    }

    /// The headers of the key's newest version at the source. `None` if it is known to have no versions.
    pub(super) async fn head_at_source(
        &self,
        bucket: &MovingBucket<'a>,
        key: &str,
    ) -> Result<Option<HeaderMap>, Failure> {
        if !may_be_in_minio(key) || self.args.excludes(bucket.name, key) {
            return Ok(None);
        }
        self.prepare_source(bucket).await?;
        let call = ClientCall::new(Method::HEAD).bucket(bucket.name).key(key);
        let response = self.import.source.relay(call).await.map_err(at_source)?;
        let (head, _) = response.into_parts();
        let code = headers::text(&head.headers, ERROR_CODE).unwrap_or_default();
        let is_marker = head.headers.contains_key(DELETE_MARKER);
        match (head.status, code) {
            _ if is_marker => Ok(Some(head.headers)),
            (StatusCode::NOT_FOUND, "NoSuchKey") => Ok(None),
            // This need not come from MinIO, so the listing decides.
            (StatusCode::NOT_FOUND, "") => Ok(Some(head.headers)),
            (_, "XMinioInvalidObjectName" | "KeyTooLongError") => Ok(None),
            // An object that is encrypted with its client's key causes status 400.
            (StatusCode::OK | StatusCode::BAD_REQUEST, _) => Ok(Some(head.headers)),
            (status, _) => {
                let what = format!("it responded with {status} {code}");
                Err(at_source(Failure::new(Exit::Unavailable, what)))
            }
        }
    }

    /// `head` is from `head_at_source`.
    pub(super) async fn history_at_source(
        &self,
        bucket: &MovingBucket<'a>,
        key: &str,
        head: Option<HeaderMap>,
    ) -> Result<History, Failure> {
        let (name, mut versions, mut is_partial) = (key.to_owned(), Vec::new(), false);
        if let Some(head) = head {
            let listing = self.source_listing(bucket.name);
            versions = listing.versions_of(key).await.map_err(at_source)?;
            if versions.is_empty() && headers::text(&head, ERROR_CODE) == Some("InvalidRequest") {
                return Err(unmovable(&path(bucket.name, key), "it uses SSE-C"));
            }
            let is_object = !etag_of(&head).is_empty();
            if versions.is_empty() && (is_object || head.contains_key(DELETE_MARKER)) {
                let versioning = get(self.import.source, bucket.name, "versioning").await;
                let versioning = parsed(&versioning.map_err(at_source)?);
                is_partial = versioning.is_none_or(|it| !it.text_of("Status").is_empty());
            }
            if versions.is_empty() && is_object {
                let id = headers::text(&head, "x-amz-version-id").unwrap_or("null");
                versions.push(Version {
                    id: id.to_owned(),
                    is_latest: true,
                    etag: etag_of(&head),
                    size: length(&head).unwrap_or_default(),
                    modified_ms: headers::modified_ms(&head, 0),
                    ..Version::default()
                });
            }
        }
        self.confirm_source(bucket).await?;
        let key = Key { name, versions };
        Ok(History { key, is_partial })
    }

    async fn history(&self, bucket: &MovingBucket<'a>, key: &str) -> Result<History, Failure> {
        let head = self.head_at_source(bucket, key).await?;
        self.history_at_source(bucket, key, head).await
    }

    /// `listed` is the key's history at the source, if it is known. The sweep passes its `turn`, which is released after the copy.
    pub(super) async fn move_key(
        &self,
        bucket: &MovingBucket<'a>,
        name: &str,
        mut listed: Option<Key>,
        turn: Option<SemaphorePermit<'_>>,
    ) -> Result<Verified, Failure> {
        let path = path(bucket.name, name);
        let _lock = self.locks.lock(path.clone()).await;
        if let Some(verified) = self.ledger.verified(bucket.name, name).await? {
            return Ok(verified);
        }
        if listed.is_none() && bucket.stage.get() < Some(Stage::Moved) {
            let history = Box::pin(self.history(bucket, name)).await?;
            if history.is_partial {
                // This moves another key, so it must not hold `ending`.
                Box::pin(self.uncover(bucket, name)).await?;
            } else {
                listed = Some(history.key);
            }
        }
        let _not_ended = bucket.ending.read().await;
        if bucket.stage.get() >= Some(Stage::Moved) {
            return Ok(Verified::default());
        }
        let mut attempt = 1;
        let key = loop {
            let key = match listed.take() {
                Some(key) => key,
                None => match Box::pin(self.history(bucket, name)).await? {
                    history if history.is_partial => return Err(unmovable(&path, IS_PARTIAL)),
                    history => history.key,
                },
            };
            match Box::pin(self.copy(bucket, &key, attempt == 1)).await {
                Ok(()) => break key,
                Err(failure) if attempt == MAX_ATTEMPTS => return Err(failure),
                Err(_) => attempt += 1,
            }
        };
        let is_for_request = turn.is_none();
        drop(turn);
        if !is_for_request {
            self.ledger.wait_for_others().await;
        }
        let (verified, was_hidden) = (Verified::of(&key.versions), self.hidden.remove(&path));
        let recorded = self
            .ledger
            .record_moved(bucket.name, name, &verified, was_hidden);
        recorded.await?;
        self.progress.add_moved(&key);
        self.progress.is_stalled.update(|is| is && is_for_request);
        if is_for_request && self.args.delete_source && !key.versions.is_empty() {
            // If the queue is full, the sweep deletes the key.
            drop(self.moved_early.try_send((bucket.name, key)));
        }
        Ok(verified)
    }

    async fn copy(
        &self,
        bucket: &MovingBucket<'a>,
        key: &Key,
        is_first_attempt: bool,
    ) -> Result<(), Failure> {
        if !key.is_in_order() {
            return Err(differs("MinIO does not list its latest version first"));
        }
        let listing = BucketListing {
            client: self.import.here,
            with_imports: true,
            ..self.source_listing(bucket.name)
        };
        let name = key.name.as_str();
        let needs_listings = !(is_first_attempt && is_plain(&key.versions));
        let mut here = Vec::new();
        if needs_listings {
            here = listing.versions_of(name).await?;
        }
        let plan = HistoryPlan::preserving(&key.versions, &here);
        let mut present = plan.present;
        if plan.first != present || present != here.len() {
            self.discard(bucket, name, &here).await?;
            (here, present) = (Vec::new(), 0);
        }
        let Some(newest) = key.versions.first() else {
            return Ok(());
        };
        if newest.is_marker {
            self.hidden.add(path(bucket.name, name));
            let record = record_name(HIDDEN_RECORDS, bucket.name, name);
            self.ledger.put(record, path(bucket.name, name)).await?;
        }

        let copier = self.copier(bucket).await?;
        let mut current = match here.first().filter(|newest| !newest.is_marker) {
            None => Current::Nothing,
            Some(Version { etag, .. }) => Current::Object { etag: etag.clone() },
        };
        for version in key.versions.iter().rev().skip(present) {
            current = match copier.copy(name, version, &current).await? {
                Copied::Object { etag, .. } => Current::Object { etag },
                Copied::Marker => Current::Nothing,
                Copied::Gone => return Err(differs("MinIO lists a version that it cannot find")),
            };
        }

        for version in key.versions.iter().filter(|version| !version.is_marker) {
            if !self.read_back(copier, name, version).await? {
                self.discard(bucket, name, &listing.versions_of(name).await?)
                    .await?;
                return Err(differs("minikv has returned other data than MinIO"));
            }
        }
        if needs_listings {
            let here = listing.versions_of(name).await?;
            let pairs = HistoryPlan::preserving(&key.versions, &here).pairs;
            if pairs.len() != key.versions.len() || !pairs.iter().map(|it| it.1).eq(&here) {
                return Err(differs("minikv lists other versions than MinIO"));
            }
        }
        Ok(())
    }

    /// Deletes copies. No client has seen them, because their key is not recorded as moved.
    async fn discard(
        &self,
        bucket: &MovingBucket<'a>,
        key: &str,
        copies: &[Version],
    ) -> Result<(), Failure> {
        if copies.iter().any(|copy| copy.preserved_ms.is_none()) {
            return Err(differs("minikv has a version that the move did not write"));
        }
        for copy in copies {
            let call = ClientCall::new(Method::DELETE).bucket(bucket.name).key(key);
            let call = call.version(Some(&copy.id)).header(BYPASS, "true");
            self.import.here.send(call).await?;
        }
        Ok(())
    }

    /// Whether the copy has the version's ETag, time and bytes.
    async fn read_back(
        &self,
        copier: &VersionCopier<'_>,
        key: &str,
        version: &Version,
    ) -> Result<bool, Failure> {
        let (source, here) = (copier.source, copier.here);
        let call = |method| ClientCall::new(method).bucket(copier.into).key(key);
        let call = |method| call(method).version(Some(&version.id));
        let (head, body) = match here.stream(call(Method::GET)).await {
            Err(failure) if failure.exit == Exit::NotFound && !is_transient(&failure) => {
                return Ok(false);
            }
            response => response?,
        };
        if etag_of(&head) != version.etag
            || length(&head) != Some(version.size)
            || headers::modified_ms(&head, 0) / 1_000 != version.modified_ms / 1_000
        {
            return Ok(false);
        }
        let (mut md5, mut ours) = (Md5::new(), crc_fast::Digest::new(Crc64Nvme));
        let is_small = version.size <= MAX_MD5_BYTES;
        let take = |data: &[u8]| {
            md5.update(if is_small { data } else { &[] });
            ours.update(data);
        };
        each_part(here, body, take).await?;
        if !is_small || unhex::<16>(&version.etag) != Some(md5.finalize().into()) {
            let read = copier.read(Method::GET, ImportedVersion { key, version });
            let opened = copier.open_stored(read, version.size).await;
            let theirs = crc(source, opened.map_err(at_source)?.2).await;
            if theirs.map_err(at_source)? != ours.finalize() {
                return Ok(false);
            }
        }
        let retention = Attributes::of_headers(&head, clock::wall_ms())?.retention;
        if retention
            .flatten()
            .is_some_and(|it| it.until_ms == SHIELD_UNTIL_MS)
        {
            let lift = call(Method::PUT).query("retention", "");
            let none = Bytes::from_static(b"<Retention></Retention>");
            here.send(lift.header(BYPASS, "true").document(none))
                .await?;
        }
        Ok(true)
    }
}
