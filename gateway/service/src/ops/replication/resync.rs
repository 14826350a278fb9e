//! Scans all versions of a bucket and sends those that the destination is missing.
//!
//! ```text
//!   page of versions ── by key ── check destination ── send newer versions, oldest first ── next page
//! ```
//! Always true:
//! * the scan resumes where it left off after a restart;
//! * no version is inserted below a newer version of the same key, because S3 has no call for that;
//! * a key that cannot be checked at the destination is abandoned after several attempts and does
//!   not block other keys.

use std::collections::VecDeque;
use std::time::Duration;

use futures::{StreamExt, stream};
use minikv_base::env::clock;
use minikv_base::jobs::JobError;
use minikv_cluster::kv::{KvError, Revision};
use minikv_model::auth::permit::Action;
use minikv_model::object::replication::BucketReplicationRule;

use super::failure::ReplicateError;
use super::link::ReplicationLink;
use super::report::{Report, Resync};
use super::send::{Cause, VersionToReplicate};
use super::worker::hides;
use crate::ops::version_name::client_id;
use crate::ops::{OpError, authorize};
use crate::outbound::store::StoreError;
use crate::store::{ListItem, ListPoint, ListRequest, Version};

const PAGE: u32 = 1_000;
/// The number of keys processed concurrently.
const AT_ONCE: usize = 8;
/// The number of attempts for a version that the destination rejects.
const TRIES: u32 = 3;
const SHORTEST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
const SAVE_INTERVAL: Duration = Duration::from_secs(3);

/// A version or delete marker at the source.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LocalVersion {
    /// The version ID that clients see.
    pub name: String,
    pub revision: Revision,
    pub is_marker: bool,
}

impl LocalVersion {
    fn of(version: &Version) -> LocalVersion {
        LocalVersion {
            name: client_id(version),
            revision: version.revision(),
            is_marker: version.is_delete_marker,
        }
    }
}

/// A key with all its versions, newest first.
struct Key {
    name: String,
    versions: Vec<LocalVersion>,
    /// The number of attempts so far.
    tried: u32,
}

impl Key {
    fn new(name: String, versions: Vec<LocalVersion>) -> Key {
        Key {
            name,
            versions,
            tried: 0,
        }
    }
}

type Keys = VecDeque<Key>;

impl ReplicationLink {
    /// Runs until the scan is complete or another resync is requested.
    pub async fn walk(&self, mut resync: Resync) {
        let jobs = self.ctx.outbound().kv().jobs();
        let job = jobs.register_for("replication-resync", &self.bucket.name);
        let mut saved_at = clock::now();
        let cause = Cause::Walk {
            is_asked: resync.is_asked,
        };
        loop {
            let page = self.page(&resync.after).await;
            let Some((mut keys, is_last)) = job.report(page.map_err(JobError::transient)) else {
                clock::sleep(SHORTEST_PAUSE).await;
                continue;
            };
            let last = keys.back().map(|key| key.name.clone());
            let mut pause = SHORTEST_PAUSE;
            while !keys.is_empty() {
                let tried = std::mem::take(&mut keys).into_iter();
                let tried = tried.map(|key| self.bring_up_or_give_up(key, cause));
                let mut tried = stream::iter(tried).buffer_unordered(AT_ONCE);
                resync.error = None;
                while let Some(tried) = tried.next().await {
                    match tried {
                        Ok(sent) => {
                            resync.keys += 1;
                            resync.sent += sent;
                        }
                        Err((key, error)) => {
                            resync.error = Some(error.to_string());
                            keys.push_back(key);
                        }
                    }
                }
                if resync.error.is_some() {
                    if !self.save_walk(&resync).await {
                        return;
                    }
                    clock::sleep(pause).await;
                    pause = (pause * 2).min(LONGEST_PAUSE);
                }
            }
            if let Some(last) = last {
                resync.after = last;
            }
            if is_last {
                resync.ended_ms = self.ctx.now_ms();
            }
            if is_last || saved_at.elapsed() >= SAVE_INTERVAL {
                saved_at = clock::now();
                if !self.save_walk(&resync).await {
                    return;
                }
            }
            if is_last {
                return self.end_resync();
            }
        }
    }

    /// Returns `false` if another resync was requested.
    async fn save_walk(&self, resync: &Resync) -> bool {
        let is_same = |known: &Resync| known.begun_ms == resync.begun_ms;
        loop {
            let kv = self.ctx.outbound().kv();
            let saved = Report::change(kv, &self.name, |report| {
                if report.resync.as_ref().is_some_and(is_same) {
                    report.resync = Some(resync.clone());
                }
            });
            match saved.await {
                Ok(report) => return report.resync.as_ref().is_some_and(is_same),
                // Completion must be recorded, or the next node to run this link would resume in
                // the middle of the scan.
                Err(_) if resync.ended_ms > 0 => clock::sleep(SHORTEST_PAUSE).await,
                Err(_) => return true,
            }
        }
    }

    /// Like `bring_up`, but abandons the key once the destination has rejected it too often.
    async fn bring_up_or_give_up(
        &self,
        mut key: Key,
        cause: Cause<'_>,
    ) -> Result<u64, (Key, ReplicateError)> {
        let _turn = self.turn(key.name.as_bytes()).await;
        let _slot = self.site.bulk.acquire().await;
        let error = match Box::pin(self.bring_up(&key.name, &key.versions, cause)).await {
            Ok(sent) => return Ok(sent),
            Err(error) => error,
        };
        key.tried += 1;
        if error.most_tries().is_none_or(|most| key.tried < most) {
            return Err((key, error));
        }
        let newest = key.versions.first().map(|version| version.name.clone());
        let told = self.give_up(&key.name, newest.unwrap_or_default(), &error);
        match told.await {
            Ok(()) => Ok(0),
            Err(error) => Err((key, StoreError::from(error).into())),
        }
    }

    /// Sends the versions that the destination is missing, and returns how many. `versions` is
    /// ordered newest first.
    pub async fn bring_up(
        &self,
        key: &str,
        versions: &[LocalVersion],
        cause: Cause<'_>,
    ) -> Result<u64, ReplicateError> {
        let wants =
            |rule: &BucketReplicationRule| cause.counts(rule) && rule.has_key(key.as_bytes());
        if versions.is_empty() || !self.rules().iter().any(wants) {
            return Ok(0);
        }
        let there = self.there(key).await?;
        let mut markers = there.markers;
        let mut sent = 0;
        let missing = versions.iter().rev();
        for version in missing.filter(|version| Some(version.revision) > there.newest) {
            if version.is_marker && markers > 0 {
                markers -= 1;
                continue;
            }
            if self.bring(key, version, cause).await? {
                sent += 1;
                // The version just sent is newer than the destination's existing delete markers.
                // Later markers must therefore be sent, or the object would reappear.
                markers = 0;
            }
        }
        Ok(sent)
    }

    async fn bring(
        &self,
        key: &str,
        version: &LocalVersion,
        cause: Cause<'_>,
    ) -> Result<bool, ReplicateError> {
        let source = VersionToReplicate {
            key,
            version: &version.name,
            revision: version.revision,
        };
        for tried in 1.. {
            let sent = match version.is_marker {
                true if !hides(&self.rules(), key.as_bytes(), cause) => return Ok(false),
                true => self.hide(key).await,
                // The failed attempt might have stored the version anyway.
                false if tried > 1 && self.there(key).await?.newest >= Some(version.revision) => {
                    Ok(true)
                }
                false => self.send(source, cause).await,
            };
            let error = match sent {
                Err(error) if error.is_gone() || error.needs_client() => return Ok(false),
                // `bring_up` counts the markers at the destination before it tries again.
                Err(error) if version.is_marker && error.transient().is_some() => {
                    return Err(error);
                }
                Err(error) if error.most_tries().is_some() => error,
                done => return done,
            };
            if tried == TRIES {
                let told = self.give_up(key, version.name.clone(), &error).await;
                return told
                    .map(|()| false)
                    .map_err(|error| StoreError::from(error).into());
            }
            clock::sleep(SHORTEST_PAUSE).await;
        }
        Ok(false)
    }

    async fn scan(
        &self,
        request: ListRequest,
    ) -> Result<(Vec<Version>, Option<ListPoint>), OpError> {
        let (caller, bucket) = (self.reader(), self.bucket_ref());
        let action = Action::ListBucketVersions;
        let opened = authorize::open(&self.ctx, &caller, action, &bucket, None).await?;
        let failed = |error: KvError| OpError::kv(error, &bucket.name, "");
        let scanned = opened
            .store()
            .scan_bounded(&opened, request)
            .await
            .map_err(failed)?;
        let versions = scanned.items.into_iter().filter_map(|item| match item {
            ListItem::Version(version) => Some(*version),
            ListItem::Prefix(_) => None,
        });
        Ok((versions.collect(), scanned.next))
    }

    /// Returns the keys that follow `after`, and whether this is the last page.
    async fn page(&self, after: &str) -> Result<(Keys, bool), OpError> {
        let request = ListRequest {
            after: after.to_owned().into(),
            max: PAGE,
            versions: true,
            ..ListRequest::default()
        };
        let (versions, next) = self.scan(request).await?;
        let mut keys = by_key(&versions);
        if next.is_some()
            && let Some(Key { name: last, .. }) = keys.pop_back()
        {
            // The page may end partway through this key's versions.
            if keys.is_empty() {
                let all = self.versions_here(&last).await?;
                keys.push_back(Key::new(last, all));
            }
        }
        Ok((keys, next.is_none()))
    }

    /// All versions of a key, newest first.
    pub async fn versions_here(&self, key: &str) -> Result<Vec<LocalVersion>, OpError> {
        let (mut found, mut from) = (Vec::new(), ListPoint::default());
        loop {
            let request = ListRequest {
                prefix: key.to_owned().into(),
                after: from.after,
                after_version: from.after_version,
                after_hidden: from.after_hidden,
                max: PAGE,
                versions: true,
                ..ListRequest::default()
            };
            let (versions, next) = self.scan(request).await?;
            let is_meant = |version: &&Version| version.key == key.as_bytes();
            let here = versions.iter().take_while(is_meant);
            let before = found.len();
            found.extend(here.map(LocalVersion::of));
            match next {
                // Other keys may share this prefix.
                Some(next) if found.len() - before == versions.len() => from = next,
                _ => return Ok(found),
            }
        }
    }
}

fn by_key(versions: &[Version]) -> Keys {
    let same = versions.chunk_by(|one, next| one.key == next.key);
    let key = |versions: &[Version]| {
        let key = versions.first().map(|version| &*version.key);
        let key = String::from_utf8_lossy(key.unwrap_or_default()).into_owned();
        Key::new(key, versions.iter().map(LocalVersion::of).collect())
    };
    same.map(key).collect()
}
