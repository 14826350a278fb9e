//! Applies a bucket's queued changes to the destination.
//!
//! Always true: the queue advances past a change only if the destination has it, no rule matches it
//! any more, or it was abandoned and recorded as failed.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use http::Method;
use minikv_base::ids::GroupId;
use minikv_cluster::kv::{ChangeFilter, ChangeKind, FeedPosition, KeyChange, KvError};
use minikv_model::object::dates::rfc3339;
use minikv_model::object::lock::mode_name;
use minikv_model::object::replica;
use minikv_model::object::replication::{BucketReplicationRule, Replication, rule_for};
use minikv_model::object::tags::Tags;

use super::failure::ReplicateError;
use super::link::ReplicationLink;
use super::report::{FailedVersion, Report};
use super::send::{Cause, VersionToReplicate};
use crate::ops::OpError;
use crate::ops::version_name::client_id_in;
use crate::ops::{GetObject, VersionRef, get_object_tagging, head_object};
use crate::outbound::client::SendError;
use crate::outbound::copy::{legal_hold_xml, retention_xml, tagging_xml};
use crate::outbound::delivery_queue::Receiver;
use crate::outbound::slots::MAX_SMALL_BODY;
use crate::outbound::store::StoreRequest;
use crate::tenancy::identity::change::ChangeError;

/// The number of attempts for each change that the destination rejected.
pub type Tries = BTreeMap<(GroupId, FeedPosition), u32>;

/// Whether a change should be replicated, judging by the change alone.
pub fn wants(rules: &[BucketReplicationRule], change: &KeyChange) -> bool {
    match change.kind {
        ChangeKind::Put | ChangeKind::Tags | ChangeKind::Lock => {
            rules.iter().any(|rule| rule.has_change(change))
        }
        ChangeKind::DeleteMarker => hides(rules, &change.key, Cause::Change(change)),
        // As in AWS, permanent deletes are not replicated, so they cannot destroy data at the
        // destination.
        ChangeKind::Delete | ChangeKind::RemoveVersion => false,
    }
}

/// Whether a key's delete markers are replicated.
pub fn hides(rules: &[BucketReplicationRule], key: &[u8], cause: Cause<'_>) -> bool {
    let rules = rules.iter().filter(|rule| cause.counts(rule));
    rule_for(rules, key, &Tags::default()).is_some_and(|rule| rule.has_markers)
}

#[async_trait]
impl Receiver for ReplicationLink {
    async fn refresh(&self) -> Result<bool, KvError> {
        let kv = self.ctx.outbound().kv();
        // The runner ends a link whose tenant is no longer allowed. Until then, changes are neither sent nor skipped.
        let allowed = self
            .ctx
            .outbound()
            .check_site_tenant(&self.to.site, self.bucket.tenant);
        allowed.await.map_err(|error| match error {
            ChangeError::Kv(error) => error,
            denied => KvError::Unavailable(denied.to_string()),
        })?;
        let bucket = kv.bucket(&self.bucket.name).await?;
        let bucket = bucket.filter(|bucket| bucket.id == self.bucket.id);
        let rules = match bucket.map(|bucket| Replication::of_settings(&bucket.settings)) {
            Some(Ok(rules)) => rules.unwrap_or_default().rules,
            // The bucket is gone.
            None => Vec::new(),
            Some(Err(error)) => return Err(KvError::Damaged(error.to_string())),
        };
        let rules = rules.into_iter();
        let rules = rules.filter(|rule| rule.destination().is_ok_and(|to| to == self.to));
        Ok(self.set_rules(rules.collect()))
    }

    fn filter(&self) -> ChangeFilter {
        ChangeFilter {
            bucket: Some(self.bucket.id),
            ..ChangeFilter::default()
        }
    }

    fn wants(&self, change: &KeyChange) -> bool {
        wants(&self.rules(), change)
    }

    fn missed(&self) {
        self.miss();
    }

    async fn take(&self, change: &KeyChange) -> Result<(), SendError> {
        let _turn = self.turn(&change.key).await;
        let slots = if change.size > MAX_SMALL_BODY {
            &self.site.bulk
        } else {
            &self.site.requests
        };
        let _slot = slots.acquire().await;
        let key = String::from_utf8_lossy(&change.key);
        let place = (change.group, change.position);
        // Boxed, so that a change holds little memory while it waits for its slot.
        let error = match Box::pin(self.carry(change, &key)).await {
            Ok(is_sent) => {
                let sent = u64::from(is_sent);
                self.counts.sent.fetch_add(sent, Ordering::Relaxed);
                self.tries.lock().remove(&place);
                return Ok(());
            }
            Err(error) if error.is_gone() => return Ok(()),
            Err(error) if error.needs_client() => {
                self.counts.skipped.fetch_add(1, Ordering::Relaxed);
                return Ok(());
            }
            Err(error) => error,
        };
        self.counts.failed.fetch_add(1, Ordering::Relaxed);
        let tried = {
            let mut tries = self.tries.lock();
            let tried = tries.entry(place).or_default();
            *tried += 1;
            *tried
        };
        if error.most_tries().is_none_or(|most| tried < most) {
            return Err(error.into());
        }
        let version = client_id_in(change);
        self.give_up(&key, version, &error).await?;
        self.tries.lock().remove(&place);
        Ok(())
    }
}

impl ReplicationLink {
    /// Records a version that the destination rejects as failed, and continues without it.
    pub async fn give_up(
        &self,
        key: &str,
        version: String,
        error: &ReplicateError,
    ) -> Result<(), SendError> {
        let failed = FailedVersion {
            key: key.to_owned(),
            version,
            error: error.to_string().chars().take(300).collect(),
            time: rfc3339(self.ctx.now_ms()),
        };
        tracing::warn!(bucket = %self.bucket.name, to = %self.to.site, key, %error, "a version was not replicated; run `minikv replication resync` to retry");
        let kv = self.ctx.outbound().kv();
        let told = Report::change(kv, &self.name, |report| report.fail(failed.clone()));
        told.await
            .map_err(|error| SendError::Store(error.to_string()))?;
        self.counts.given_up.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Replicates one change. Returns whether anything was sent.
    async fn carry(&self, change: &KeyChange, key: &str) -> Result<bool, ReplicateError> {
        let version = client_id_in(change);
        let source = VersionToReplicate {
            key,
            version: &version,
            revision: change.revision,
        };
        match change.kind {
            ChangeKind::Put => {
                if self.is_unsure_of(change, key).await?
                    && self.there(key).await?.newest >= Some(change.revision)
                {
                    return Ok(false);
                }
                self.send(source, Cause::Change(change)).await
            }
            ChangeKind::DeleteMarker => {
                if self.is_unsure_of(change, key).await? && self.has_marker(change, key).await? {
                    return Ok(false);
                }
                self.hide(key).await
            }
            ChangeKind::Tags => self.send_tags(source).await,
            ChangeKind::Lock => self.send_lock(source).await,
            ChangeKind::Delete | ChangeKind::RemoveVersion => Ok(false),
        }
    }

    /// Whether the destination may already have this change. During a resync, first sends the key's
    /// older versions, because a version cannot be inserted below a newer one.
    async fn is_unsure_of(&self, change: &KeyChange, key: &str) -> Result<bool, ReplicateError> {
        if let Some(is_asked) = self.resyncs() {
            let versions = self.versions_here(key).await?;
            let older = versions
                .into_iter()
                .filter(|version| version.revision < change.revision);
            let older: Vec<_> = older.collect();
            self.bring_up(key, &older, Cause::Walk { is_asked }).await?;
            return Ok(true);
        }
        let was_tried = self
            .tries
            .lock()
            .contains_key(&(change.group, change.position));
        Ok(was_tried || self.is_unsure(change.time_ms))
    }

    async fn has_marker(&self, change: &KeyChange, key: &str) -> Result<bool, ReplicateError> {
        let there = self.there(key).await?;
        if there.newest > Some(change.revision) {
            return Ok(true);
        }
        let here = self.versions_here(key).await?.into_iter();
        let until = here.filter(|version| version.is_marker && version.revision <= change.revision);
        let after = until.filter(|version| Some(version.revision) > there.newest);
        let here = after.count();
        // The marker may have been permanently deleted in the meantime.
        Ok(here <= there.markers)
    }

    /// Creates a delete marker at the destination.
    pub async fn hide(&self, key: &str) -> Result<bool, ReplicateError> {
        self.require_versioning().await?;
        // Not retried, because each DELETE creates another marker.
        self.ask(StoreRequest::key(Method::DELETE, &self.to.bucket, key).once())
            .await?;
        Ok(true)
    }

    async fn send_tags(&self, source: VersionToReplicate<'_>) -> Result<bool, ReplicateError> {
        let named = VersionRef {
            bucket: self.bucket_ref(),
            key: source.key.to_owned(),
            version: Some(source.version.to_owned()),
        };
        let (tags, _) = get_object_tagging(&self.ctx, &self.reader(), named)
            .await
            .map_err(OpError::from)?
            .reply;
        let Some(found) = self.replica_of(source.key, source.revision).await? else {
            return Ok(false);
        };
        let ask = |method| {
            let ask = StoreRequest::key(method, &self.to.bucket, source.key).query("tagging", "");
            ask.query("versionId", &found.id)
        };
        let mark = found.mark_tag.as_deref().map(|mark| (replica::NAME, mark));
        let own = tags.iter().filter(|(name, _)| *name != replica::NAME);
        let set: Vec<_> = own.chain(mark).collect();
        self.ask(if set.is_empty() {
            ask(Method::DELETE)
        } else {
            ask(Method::PUT).xml(tagging_xml(set.into_iter()))
        })
        .await?;
        Ok(true)
    }

    async fn send_lock(&self, source: VersionToReplicate<'_>) -> Result<bool, ReplicateError> {
        if !self.takes_locks().await? {
            return Ok(false);
        }
        let asked = GetObject {
            bucket: self.bucket_ref(),
            key: source.key.to_owned(),
            version: Some(source.version.to_owned()),
            ..GetObject::default()
        };
        let lock = head_object(&self.ctx, &self.reader(), asked).await?.lock;
        let Some(found) = self.replica_of(source.key, source.revision).await? else {
            return Ok(false);
        };
        let ask = |what| {
            let ask = StoreRequest::key(Method::PUT, &self.to.bucket, source.key).query(what, "");
            ask.query("versionId", &found.id)
        };
        let now_ms = self.ctx.outbound().kv().clock().retention_ms();
        let lasts = |until_ms: u64| until_ms > now_ms;
        if let Some(retention) = lock.retention.filter(|retention| lasts(retention.until_ms)) {
            let text = retention_xml(Some((mode_name(retention.mode), retention.until_ms)));
            self.ask(ask("retention").xml(text)).await?;
        }
        if let Some(on) = lock.hold {
            self.ask(ask("legal-hold").xml(legal_hold_xml(on))).await?;
        }
        Ok(true)
    }
}
