//! Scans all versions of a bucket and sends those that the destination is missing.
//!
//! ```text
//!   page of versions ── by key ── check destination ── send newer versions, oldest first ── next page
//! ```
//! Always true:
//! * the scan resumes where it left off after a restart;
//! * no version is inserted below a newer version of the same key, because S3 has no call for that;
//! * the saved position never passes a key that is still to be retried, but later keys are
//!   attempted in the meantime.

use std::collections::VecDeque;
use std::time::Duration;

use futures::{StreamExt, stream};
use minikv_base::env::clock;
use minikv_base::env::task::read_ahead_unordered;
use minikv_base::jobs::JobError;
use minikv_cluster::kv::{KvError, Revision};
use minikv_model::auth::permit::Action;
use minikv_model::object::replication::BucketReplicationRule;

use super::link::ReplicationLink;
use super::report::{Report, Resync};
use super::send::{Cause, VersionToReplicate};
use super::tries::{Step, Timing};
use super::worker::hides;
use crate::ops::version_name::client_id;
use crate::ops::{OpError, authorize};
use crate::outbound::client::SendError;
use crate::outbound::lookahead::EarlyReceiver;
use crate::store::{ListItem, ListPoint, ListRequest, Version};

const PAGE: u32 = 1_000;
/// The number of keys processed concurrently.
const AT_ONCE: usize = 8;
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
    pub etag: String,
}

impl LocalVersion {
    pub fn source<'a>(&'a self, key: &'a str) -> VersionToReplicate<'a> {
        VersionToReplicate {
            key,
            version: &self.name,
            revision: self.revision,
        }
    }

    fn of(version: &Version) -> LocalVersion {
        LocalVersion {
            name: client_id(version),
            revision: version.revision(),
            is_marker: version.is_delete_marker,
            etag: version.new.etag.clone(),
        }
    }
}

/// A key with all its versions, newest first.
struct Key {
    name: String,
    versions: Vec<LocalVersion>,
}

impl Key {
    fn new(name: String, versions: Vec<LocalVersion>) -> Key {
        Key { name, versions }
    }
}

type Keys = VecDeque<Key>;

impl ReplicationLink {
    /// Runs until the scan is complete or another resync is requested.
    pub async fn walk(&self, mut resync: Resync) {
        let jobs = self.ctx.outbound().kv().jobs();
        let job = jobs.register_for("replication-resync", &self.bucket.name);
        let mut saved_at = clock::now();
        // Keys up to this one have had an early attempt. `None` once all have.
        let mut ahead = Some(String::new());
        let mut has_rechecked = false;
        loop {
            let page = self.page(&resync.after).await;
            let Some((mut keys, is_last)) = job.report(page.map_err(JobError::transient)) else {
                clock::sleep(SHORTEST_PAUSE).await;
                continue;
            };
            let last = keys.back().map(|key| key.name.clone());
            let mut pause = SHORTEST_PAUSE;
            ahead = ahead
                .filter(|_| !is_last)
                .map(|ahead| ahead.max(last.clone().unwrap_or_default()));
            loop {
                let count = keys.len();
                let mut done = self.try_keys(&mut keys, &mut resync, Timing::InOrder).await;
                resync.keys += (count - keys.len()) as u64;
                if is_last && done.is_ok() {
                    done = self.recheck_all().await;
                } else if ahead.is_none() && !has_rechecked {
                    // Keys that keep waiting must not delay the repair of others.
                    let rechecked = self.recheck_all().await;
                    has_rechecked = rechecked.is_ok();
                    done = done.and(rechecked);
                }
                resync.error = done.err().map(|error| error.to_string());
                if resync.error.is_none() {
                    break;
                }
                if !self.save_walk(&resync).await {
                    return;
                }
                let paused_at = clock::now();
                job.report(
                    self.scan_ahead(&mut ahead, &mut resync, pause)
                        .await
                        .map_err(JobError::transient),
                );
                clock::sleep(pause.saturating_sub(paused_at.elapsed())).await;
                pause = (pause * 2).min(LONGEST_PAUSE);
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

    /// Spends a pause on the pages after `ahead`, until a key in them fails.
    async fn scan_ahead(
        &self,
        ahead: &mut Option<String>,
        resync: &mut Resync,
        pause: Duration,
    ) -> Result<(), OpError> {
        let began = clock::now();
        while let Some(after) = ahead
            && self.may_accept_others()
            && began.elapsed() < pause
        {
            let (mut keys, is_last) = self.page(after).await?;
            let last = keys.back().filter(|_| !is_last).map(|key| key.name.clone());
            // The scan reports the error if it recurs when it reaches this page.
            let has_failed = self
                .try_keys(&mut keys, resync, Timing::Early)
                .await
                .is_err();
            if self.may_accept_others() {
                *ahead = last;
            }
            if has_failed {
                break;
            }
        }
        Ok(())
    }

    /// Attempts each key once, and leaves those that failed in `keys`. Returns the last error.
    async fn try_keys(
        &self,
        keys: &mut Keys,
        resync: &mut Resync,
        timing: Timing,
    ) -> Result<(), SendError> {
        let cause = Cause::Walk {
            is_asked: resync.is_asked,
        };
        let tried = stream::iter(std::mem::take(keys)).map(|key| self.try_key(key, cause, timing));
        let mut result = Ok(());
        read_ahead_unordered(tried, AT_ONCE, async |mut tried| {
            while let Some((key, sent)) = tried.next().await {
                match sent {
                    Ok(sent) => resync.sent += sent,
                    Err(error) => {
                        keys.push_back(key);
                        result = Err(error);
                    }
                }
            }
        })
        .await;
        result
    }

    async fn try_key(
        &self,
        key: Key,
        cause: Cause<'_>,
        timing: Timing,
    ) -> (Key, Result<u64, SendError>) {
        let _turn = self.turn(key.name.as_bytes()).await;
        let _slot = self.site.bulk.acquire().await;
        let sent = Box::pin(self.bring_up(&key.name, &key.versions, cause, timing)).await;
        if sent.is_ok() && timing == Timing::InOrder {
            self.tries.lock().forget_resync(Some(&key.name));
        }
        (key, sent)
    }

    /// Sends the versions that the destination is missing, and returns how many. `versions` is
    /// ordered newest first.
    pub(crate) async fn bring_up(
        &self,
        key: &str,
        versions: &[LocalVersion],
        cause: Cause<'_>,
        timing: Timing,
    ) -> Result<u64, SendError> {
        let wants =
            |rule: &BucketReplicationRule| cause.counts(rule) && rule.has_key(key.as_bytes());
        if versions.is_empty() || !self.rules().iter().any(wants) {
            return Ok(0);
        }
        let Some(attempt) = self.tries.lock().begin(key, Step::Compare, timing) else {
            return Ok(0);
        };
        let there = self.there(key).await;
        let Some(there) = self
            .settle(versions[0].source(key), &attempt, there)
            .await?
        else {
            return Ok(0);
        };
        let mut markers = there.markers;
        let mut sent = 0;
        let missing = versions.iter().rev();
        for version in missing.filter(|version| Some(version.revision) > there.newest) {
            if version.is_marker && markers > 0 {
                markers -= 1;
                continue;
            }
            if self.bring(key, version, cause, timing).await? {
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
        timing: Timing,
    ) -> Result<bool, SendError> {
        let (source, step) = (version.source(key), Step::Resend(version.revision));
        let Some(mut attempt) = self.tries.lock().begin(key, step, timing) else {
            return Ok(false);
        };
        let sent = if !version.is_marker {
            self.send(source, cause, &mut attempt).await
        } else if hides(&self.rules(), key.as_bytes(), cause) {
            self.hide(key).await
        } else {
            Ok(false)
        };
        let is_sent = self.settle(source, &attempt, sent).await? == Some(true);
        if is_sent {
            self.unlist(source).await?;
        }
        Ok(is_sent)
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
