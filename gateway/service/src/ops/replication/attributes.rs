//! Gives an existing replica the current tags and lock of its version.
//!
//! Always true: a retention at the destination is never shortened or removed.

use std::collections::BTreeSet;

use http::Method;
use minikv_model::object::lock::mode_name;
use minikv_model::object::replica;

use super::capabilities::LockSupport;
use super::destination_state::Replica;
use super::failure::ReplicateError;
use super::link::ReplicationLink;
use super::local::is_locked;
use super::send::VersionToReplicate;
use super::skipped::SkipReason;
use crate::ops::{VersionRef, get_object_tagging, head_object};
use crate::outbound::copy::{legal_hold_xml, retention_xml, tagging_xml};
use crate::outbound::store::StoreRequest;
use crate::store::{LockMode, Retention};

/// Whether it is in compliance mode, and its end in seconds, which is as precise as some stores are.
fn strength(retention: Option<Retention>) -> (bool, u64) {
    retention.map_or((false, 0), |it| {
        (it.mode == LockMode::Compliance, it.until_ms / 1_000)
    })
}

impl ReplicationLink {
    fn about(&self, method: Method, key: &str, replica: &Replica, resource: &str) -> StoreRequest {
        let request = StoreRequest::key(method, &self.to.bucket, key).query(resource, "");
        request.query("versionId", &replica.id)
    }

    /// With `compares`, tags that are already equal are not written, so that the site reports no event.
    pub async fn send_tags(
        &self,
        source: VersionToReplicate<'_>,
        replica: &Replica,
        compares: bool,
    ) -> Result<(), ReplicateError> {
        let named = VersionRef {
            bucket: self.bucket_ref(),
            key: source.key.to_owned(),
            version: Some(source.version.to_owned()),
        };
        let (tags, _) = get_object_tagging(&self.ctx, &self.reader(), named)
            .await?
            .reply;
        let ask = |method| self.about(method, source.key, replica, "tagging");
        let mark = replica
            .mark_tag
            .as_deref()
            .map(|mark| (replica::NAME, mark));
        let own = tags.iter().filter(|(name, _)| *name != replica::NAME);
        let set = BTreeSet::from_iter(own.chain(mark));
        if compares {
            let tagging = self.ask(ask(Method::GET)).await?.xml();
            let stored = tagging.all("TagSet").flat_map(|set| set.all("Tag"));
            if BTreeSet::from_iter(stored.map(|tag| (tag.text_of("Key"), tag.text_of("Value"))))
                == set
            {
                return Ok(());
            }
        }
        let request = if set.is_empty() {
            ask(Method::DELETE)
        } else {
            ask(Method::PUT).xml(tagging_xml(set.into_iter()))
        };
        self.ask(request).await?;
        Ok(())
    }

    /// For a replica whose write was interrupted before its encryption was confirmed.
    pub async fn count_if_unencrypted(
        &self,
        source: VersionToReplicate<'_>,
    ) -> Result<(), ReplicateError> {
        let head = head_object(&self.ctx, &self.reader(), self.get(source)).await?;
        if self.needs_encryption(head.record.guard())
            && let Some(replica) = self.replica_of(source.key, source.revision).await?
            && !replica.is_encrypted
        {
            self.skip(SkipReason::Unencrypted, source.key).await?;
        }
        Ok(())
    }

    /// Returns why the locks still differ, if they do.
    pub async fn send_lock(
        &self,
        source: VersionToReplicate<'_>,
        replica: &Replica,
    ) -> Result<Option<SkipReason>, ReplicateError> {
        let lock = head_object(&self.ctx, &self.reader(), self.get(source))
            .await?
            .lock;
        let now_ms = self.ctx.outbound().kv().clock().cautious_ms();
        let support = self.lock_support().await?;
        if support == LockSupport::Off {
            return Ok(is_locked(&lock, now_ms).then_some(SkipReason::Lock));
        }
        let put = |resource| self.about(Method::PUT, source.key, replica, resource);
        if let Some(on) = lock.hold.filter(|_| lock.hold != replica.lock.hold) {
            self.ask(put("legal-hold").xml(legal_hold_xml(on))).await?;
        }
        let [ours, theirs] =
            [lock, replica.lock].map(|it| it.retention.filter(|it| it.until_ms > now_ms));
        let (wanted, stored) = (strength(ours), strength(theirs));
        // The stricter mode, and the later end.
        let merged = (wanted.0 || stored.0, wanted.1.max(stored.1));
        if merged != stored {
            let mode = if merged.0 {
                LockMode::Compliance
            } else {
                LockMode::Governance
            };
            let until_ms = [ours, theirs].iter().flatten().map(|it| it.until_ms).max();
            let text = retention_xml(until_ms.map(|until_ms| (mode_name(mode), until_ms)));
            self.ask(put("retention").xml(text)).await?;
        }
        // The destination's own default is meant to retain for longer.
        let is_longer = merged != wanted && support != LockSupport::WithDefaultRetention;
        Ok(is_longer.then_some(SkipReason::Retention))
    }
}
