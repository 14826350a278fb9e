//! Acts on the outcome of an attempt, and keeps the list of failed versions true.
//!
//! Always true:
//! * a version is skipped only after its failure is stored;
//! * unless it is dismissed, a failure is removed only if the destination has accepted the version
//!   with its tags and lock, or if the source no longer has the version.
//!
//! Elsewhere: when to abandon a version (`tries`), the stored list (`report`).

use std::sync::atomic::Ordering;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_model::object::dates::rfc3339;

use super::failure::{Blame, ReplicateError};
use super::link::ReplicationLink;
use super::report::{FailedVersion, Report};
use super::send::VersionToReplicate;
use super::skipped::SkipReason;
use super::tries::Attempt;
use crate::outbound::client::SendError;
use crate::outbound::retry::Transient;

impl ReplicationLink {
    /// Returns `None` if the version is to be skipped, and an error if it is to be tried again.
    pub async fn settle<T>(
        &self,
        source: VersionToReplicate<'_>,
        attempt: &Attempt,
        result: Result<T, ReplicateError>,
    ) -> Result<Option<T>, SendError> {
        match result {
            Ok(done) => {
                self.tries.lock().succeed(attempt);
                Ok(Some(done))
            }
            Err(error) if error.is_gone() || error.needs_client() => Ok(None),
            Err(error) => self.fail(source, attempt, error).await.map(|()| None),
        }
    }

    async fn fail(
        &self,
        source: VersionToReplicate<'_>,
        attempt: &Attempt,
        error: ReplicateError,
    ) -> Result<(), SendError> {
        self.counts.failed.fetch_add(1, Ordering::Relaxed);
        let (key, blame) = (source.key, error.blame());
        // These attempts check the destination first. If only the upload failed, the site is up,
        // and might have space for a smaller object.
        let is_repeated = attempt.is_retry() || attempt.is_early();
        let is_up = is_repeated && attempt.upload_bytes.is_some();
        let may_accept_others = match error.transient() {
            Some(Transient::Throttled(_)) => false,
            Some(_) if blame == Blame::Site => is_up,
            // Report a slow failure before every other key has had its own.
            Some(_) => is_repeated,
            None => blame != Blame::Site || attempt.upload_bytes.is_some(),
        };
        self.may_accept_others
            .store(may_accept_others, Ordering::Relaxed);
        let (is_listed, now) = (
            self.is_listed(source),
            Duration::from_nanos(clock::now().nanos()),
        );
        if !self.tries.lock().fail(attempt, blame, is_listed, now) {
            return Err(if may_accept_others {
                SendError::Store(format!("{error} (version {} of {key:?})", source.version))
            } else {
                error.into()
            });
        }
        let failed = FailedVersion {
            key: key.to_owned(),
            version: source.version.to_owned(),
            error: error.to_string().chars().take(300).collect(),
            time: rfc3339(self.ctx.now_ms()),
        };
        tracing::warn!(bucket = %self.bucket.name, to = %self.to.site, key, version = source.version, %error, "a version was not replicated; run `minikv replication resync` to retry");
        self.change_report(&|report| report.fail(failed.clone(), attempt.is_of_resync()))
            .await?;
        self.tries.lock().abandon(attempt);
        self.counts.given_up.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    async fn change_report(
        &self,
        how: &(dyn Fn(&mut Report) + Send + Sync),
    ) -> Result<Report, SendError> {
        let _reporting = self.reporting.lock().await;
        let report = Report::change(self.ctx.outbound().kv(), &self.name, how)
            .await
            .map_err(|error| SendError::Store(error.to_string()))?;
        self.set_listed(&report);
        Ok(report)
    }

    /// Removes the failure of a version that was just sent.
    pub(crate) async fn unlist(&self, source: VersionToReplicate<'_>) -> Result<(), SendError> {
        if self.is_listed(source) {
            self.change_report(&|report| report.repair(source.key, source.version))
                .await?;
        }
        Ok(())
    }

    /// Rechecks every listed failure.
    pub(crate) async fn recheck_all(&self) -> Result<(), SendError> {
        for failed in self.change_report(&|_| {}).await?.failures {
            let _turn = self.turn(failed.key.as_bytes()).await;
            let _slot = self.site.requests.acquire().await;
            self.recheck(&failed.key, &failed.version).await?;
        }
        Ok(())
    }

    /// Removes a listed failure if it can be repaired without sending the version.
    pub async fn recheck(&self, key: &str, version: &str) -> Result<(), SendError> {
        match Box::pin(self.repair(key, version)).await {
            Ok(true) => drop(
                self.change_report(&|report| report.repair(key, version))
                    .await?,
            ),
            Err(error) if error.blame() == Blame::Site => return Err(error.into()),
            Err(error) => {
                tracing::warn!(bucket = %self.bucket.name, to = %self.to.site, key, version, %error, "a failed version could not be repaired")
            }
            Ok(false) => {}
        }
        Ok(())
    }

    /// Sends the tags and lock of a version again. Returns whether the destination now lacks nothing.
    async fn repair(&self, key: &str, version: &str) -> Result<bool, ReplicateError> {
        let versions = self.versions_here(key).await?;
        let Some(local) = versions.iter().find(|local| local.name == version) else {
            return Ok(true);
        };
        if local.is_marker {
            return Ok(self.there(key).await?.has_marker(local.revision, &versions) == Some(true));
        }
        let source = local.source(key);
        let Some(replica) = self.replica_of(key, source.revision).await? else {
            return Ok(false);
        };
        self.send_tags(source, &replica, false).await?;
        let differs = self.send_lock(source, &replica).await?;
        Ok(differs != Some(SkipReason::Lock))
    }

    /// Counts a version that differs at the destination. Returns once that is stored.
    pub async fn skip(&self, reason: SkipReason, key: &str) -> Result<(), ReplicateError> {
        self.unreported.lock().add(reason, key, 1);
        let _reporting = self.reporting.lock().await;
        // One write serves all workers that have waited for the lock.
        let skipped = std::mem::take(&mut *self.unreported.lock());
        if skipped.is_empty() {
            return Ok(());
        }
        let kv = self.ctx.outbound().kv();
        match Report::change(kv, &self.name, |report| report.skipped.add_all(&skipped)).await {
            Ok(report) => {
                self.set_listed(&report);
                Ok(())
            }
            Err(error) => {
                self.unreported.lock().add_all(&skipped);
                Err(ReplicateError::Report(SendError::Store(error.to_string())))
            }
        }
    }

    /// Starts a resync if replicas lack their locks. Call it when the destination has object lock.
    pub async fn resend_skipped_locks(&self) -> Result<(), ReplicateError> {
        if self.has_skipped_locks.load(Ordering::Relaxed) {
            let now_ms = self.ctx.now_ms();
            let restart = |report: &mut Report| {
                if report.skipped.has(SkipReason::Lock) {
                    report.restart_resync(now_ms);
                }
            };
            self.change_report(&restart)
                .await
                .map_err(ReplicateError::Report)?;
            self.ctx.replications().look();
        }
        Ok(())
    }
}
