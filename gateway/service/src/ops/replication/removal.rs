//! Replicates the removal of a version or delete marker, for a rule with `DeleteReplication`.
//!
//! A delete marker has no metadata that identifies it at the destination. The markers between the two
//! replicas around it are therefore counted on both sides.
//!
//! Always true:
//! * an object is removed only if it is the replica or the original of the removed version;
//! * a delete marker is not removed while it hides an object that the source lacks;
//! * no lock is bypassed;
//! * as in MinIO, removals by lifecycle rules are not replicated.

use http::Method;
use minikv_base::types::preserved::Preserved;
use minikv_cluster::kv::{ChangeCause, KeyChange, Revision};
use minikv_model::object::replica;
use minikv_model::object::replication::{BucketReplicationRule, rule_for};
use minikv_model::object::requester::{Requester, WriteMethod};
use minikv_model::object::tags::Tags;

use super::destination_state::Location;
use super::failure::ReplicateError;
use super::link::ReplicationLink;
use super::local::is_locked;
use super::send::Cause;
use super::skipped::SkipReason;
use super::worker::hides;
use crate::outbound::store::{StoreError, StoreRequest};

fn is_replicated(rules: &[BucketReplicationRule], change: &KeyChange) -> bool {
    let rules = rules.iter().filter(|rule| rule.since.is_before(change));
    rule_for(rules, &change.key, &Tags::default()).is_some_and(|rule| rule.has_deletes)
}

/// Whether a removal is to be replicated, or to be reported because its rule is disabled.
pub fn wants_removal(rules: &[BucketReplicationRule], change: &KeyChange) -> bool {
    let is_paused = |rule: &BucketReplicationRule| {
        rule.has_deletes
            && !rule.is_enabled
            && rule.since.is_before(change)
            && change.key.starts_with(rule.key_prefix().as_bytes())
    };
    change.cause != ChangeCause::Expiry
        && Requester::decode(&change.origin).method != WriteMethod::Replica
        && (is_replicated(rules, change) || rules.iter().any(is_paused))
}

impl ReplicationLink {
    /// Returns whether the destination has removed anything.
    pub async fn send_removal(
        &self,
        key: &str,
        change: &KeyChange,
    ) -> Result<bool, ReplicateError> {
        if !is_replicated(&self.rules(), change) {
            return self.skip(SkipReason::Removal, key).await.map(|()| false);
        }
        let (revision, mut listed) = (Revision::of(change.version), self.listed(key).await?);
        let preserved = Preserved::read(&change.origin).and_then(|preserved| preserved.id);
        let mut found = self.locate(key, revision, listed.clone()).await?;
        let now_ms = self.ctx.outbound().kv().clock().cautious_ms();
        let id = match found.replica.take() {
            Some(replica) if is_locked(&replica.lock, now_ms) => {
                return self.skip(SkipReason::Removal, key).await.map(|()| false);
            }
            Some(replica) => Some(replica.id),
            None => preserved.filter(|id| listed.iter().any(|it| it.id == *id)),
        };
        if let Some(id) = &id {
            self.delete_version(key, id).await?;
            listed.retain(|it| it.id != *id);
            if !listed.iter().any(|it| it.is_marker) {
                return Ok(true);
            }
            found = self.locate(key, revision, listed).await?;
        }
        let has_others = found.has_others;
        let surplus = self.surplus_markers(key, change, found).await?;
        for marker in &surplus {
            self.delete_version(key, marker).await?;
        }
        let has_removed = id.is_some() || !surplus.is_empty();
        // One of them may be the original of an imported version, which can no longer be recognized.
        if has_others && !has_removed {
            self.skip(SkipReason::Removal, key).await?;
        }
        Ok(has_removed)
    }

    /// The delete markers at `found` that the source no longer has.
    async fn surplus_markers(
        &self,
        key: &str,
        change: &KeyChange,
        found: Location,
    ) -> Result<Vec<String>, ReplicateError> {
        let (mut markers, (older, newer)) = (found.markers, found.between);
        if markers.is_empty() || !hides(&self.rules(), &change.key, Cause::Change(change)) {
            return Ok(Vec::new());
        }
        // Above the newest replica, the queue has yet to send the markers that follow this change.
        let (here, end) = (
            self.versions_here(key).await?,
            newer.unwrap_or(change.revision),
        );
        let kept = here
            .iter()
            .filter(|it| it.is_marker && Some(it.revision) > older && it.revision < end);
        let is_gone = |older| here.iter().all(|it| it.revision != older);
        let must_hide = found.has_others || older.is_some_and(is_gone);
        let kept = kept.count().max(must_hide.into());
        // The newest marker hides every object at `found`.
        Ok(markers.split_off(kept.min(markers.len())))
    }

    pub async fn delete_version(&self, key: &str, id: &str) -> Result<(), StoreError> {
        let delete = StoreRequest::key(Method::DELETE, &self.to.bucket, key).query("versionId", id);
        match self
            .ask(delete.header(replica::MARKER_HEADER, "true"))
            .await
        {
            Err(error) if !error.is_missing() => Err(error),
            _ => Ok(()),
        }
    }
}
