//! Compares one key with the destination, and sends what it lacks.
//!
//! Always true: after `compare_key`, each version that a rule selects has a replica with its tags
//! and lock, is listed as failed, or is counted as skipped.
//!
//! Elsewhere: finding the replicas (`destination_state`), going through the bucket (`resync`).

use std::collections::BTreeMap;

use minikv_model::object::encryption::Guard;
use minikv_model::object::record::ObjectRecord;
use minikv_model::object::replica::{is_replica, is_tagged_replica};
use minikv_model::object::replication::rule_for;
use minikv_model::object::tags::Tags;

use super::destination_state::{DestinationState, Replica};
use super::failure::ReplicateError;
use super::link::ReplicationLink;
use super::local::{LocalKey, LocalVersion};
use super::report::Resync;
use super::send::Cause;
use super::skipped::{SkipReason, Skipped};
use super::tries::{Step, Timing};
use super::worker::hides;
use crate::outbound::client::SendError;

/// What the rules say about a version.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Selection {
    Excluded,
    Due,
    Skipped(SkipReason),
}

fn cause_of(version: &LocalVersion, is_asked: bool) -> Cause<'static> {
    let written_ms = version.written_ms;
    Cause::Walk {
        is_asked,
        written_ms,
    }
}

impl ReplicationLink {
    pub fn select(&self, key: &str, version: &LocalVersion, is_asked: bool) -> Selection {
        let (rules, bucket) = (self.rules(), &self.bucket.name);
        let record = ObjectRecord::decode(&version.meta);
        let (Ok(record), Ok(tags)) = (record, Tags::decode(&version.tags)) else {
            // The attempt to send it reports the damage.
            return Selection::Due;
        };
        if is_replica(&record.metadata, bucket, key) || is_tagged_replica(&tags, bucket, key) {
            return Selection::Excluded;
        }
        let selects = |is_asked| {
            let cause = cause_of(version, is_asked);
            let rules = rules.iter().filter(|rule| cause.counts(rule));
            let rule = rule_for(rules, key.as_bytes(), &tags);
            rule.is_some_and(|rule| !version.is_marker || rule.has_markers)
        };
        match (selects(true), selects(is_asked)) {
            (false, false) => Selection::Excluded,
            (_, false) => Selection::Skipped(SkipReason::Existing),
            _ if record.guard() == Some(&Guard::Customer) => {
                Selection::Skipped(SkipReason::CustomerKey)
            }
            _ => Selection::Due,
        }
    }

    /// Returns how many versions it has sent, and what it had to skip. The caller holds the key's turn.
    pub async fn compare_key(
        &self,
        key: &LocalKey,
        scan: &Resync,
        timing: Timing,
    ) -> Result<(u64, Skipped), SendError> {
        let (name, is_asked, mut skipped) = (&*key.name, scan.is_asked, Skipped::default());
        let reread;
        let mut versions = &key.versions;
        // A delete marker that was removed since the listing would be sent all the same.
        if versions.iter().any(|version| version.is_marker) {
            reread = self
                .versions_here(name)
                .await
                .map_err(ReplicateError::from)?;
            versions = &reread;
        }
        let selected = versions
            .iter()
            .map(|it| (it, self.select(name, it, is_asked)));
        let selected = Vec::from_iter(selected.filter(|(_, how)| *how != Selection::Excluded));
        let mut replicas = BTreeMap::new();
        let mut there = DestinationState::default();
        let mut older_markers = 0;
        let may_be_there = |how| {
            how == Selection::Due
                || (how == Selection::Skipped(SkipReason::Existing) && !scan.is_initial)
        };
        if selected.iter().any(|(_, how)| may_be_there(*how)) {
            let Some(attempt) = self.tries.lock().begin(name, Step::Compare, timing) else {
                return Ok((0, skipped));
            };
            let found = self.all_replicas(name, versions).await;
            let Some(found) = self
                .settle(versions[0].source(name), &attempt, found)
                .await?
            else {
                return Ok((0, skipped));
            };
            (there, replicas, older_markers) = (found.state, found.replicas, found.older_markers);
        }
        let mut newer_markers = there.markers;
        for (version, how) in selected {
            let is_passed = Some(version.revision) <= there.newest;
            let reason = match (replicas.get(&version.revision), how) {
                (Some(replica), _) => self.align(name, version, replica, timing).await?,
                _ if version.is_marker && is_passed && older_markers > 0 => {
                    older_markers -= 1;
                    None
                }
                _ if version.is_marker && !is_passed && newer_markers > 0 => {
                    newer_markers -= 1;
                    None
                }
                (None, Selection::Skipped(reason)) => Some(reason),
                _ if is_passed && !self.is_listed(version.source(name)) => Some(SkipReason::Order),
                _ => None,
            };
            if let Some(reason) = reason {
                skipped.add(reason, name, 1);
            }
        }
        let sent = self.send_newer(name, versions, there, is_asked, timing);
        Ok((sent.await?, skipped))
    }

    /// Gives a replica the tags and the lock of its version. Returns how it still differs.
    async fn align(
        &self,
        key: &str,
        version: &LocalVersion,
        replica: &Replica,
        timing: Timing,
    ) -> Result<Option<SkipReason>, SendError> {
        let (source, step) = (version.source(key), Step::Resend(version.revision));
        let Some(mut attempt) = self.tries.lock().begin(key, step, timing) else {
            return Ok(None);
        };
        attempt.is_repairable = true;
        let aligned = async {
            let has_tags = Tags::decode(&version.tags).is_ok_and(|tags| !tags.is_empty());
            if has_tags || replica.has_tags {
                self.send_tags(source, replica, true).await?;
            }
            let differs = version.lock != replica.lock;
            let reason = if differs {
                self.send_lock(source, replica).await?
            } else {
                None
            };
            let record = ObjectRecord::decode(&version.meta).unwrap_or_default();
            let is_exposed = self.needs_encryption(record.guard()) && !replica.is_encrypted;
            Ok(reason.or(is_exposed.then_some(SkipReason::Unencrypted)))
        };
        let aligned = Box::pin(aligned).await;
        Ok(self.settle(source, &attempt, aligned).await?.flatten())
    }

    /// Sends those of `versions` that the destination is missing. They are ordered newest first.
    pub async fn bring_up(
        &self,
        key: &str,
        versions: &[LocalVersion],
        is_asked: bool,
        timing: Timing,
    ) -> Result<(), SendError> {
        if !(versions.iter()).any(|it| self.select(key, it, is_asked) == Selection::Due) {
            return Ok(());
        }
        let Some(attempt) = self.tries.lock().begin(key, Step::Compare, timing) else {
            return Ok(());
        };
        let there = self.there(key).await;
        if let Some(there) = self
            .settle(versions[0].source(key), &attempt, there)
            .await?
        {
            self.send_newer(key, versions, there, is_asked, timing)
                .await?;
        }
        Ok(())
    }

    /// Sends the versions that are newer than the destination's, and returns how many.
    async fn send_newer(
        &self,
        key: &str,
        versions: &[LocalVersion],
        there: DestinationState,
        is_asked: bool,
        timing: Timing,
    ) -> Result<u64, SendError> {
        let (mut markers, mut sent) = (there.markers, 0);
        let missing = versions.iter().rev();
        for version in missing.filter(|version| Some(version.revision) > there.newest) {
            if self.select(key, version, is_asked) != Selection::Due {
                continue;
            }
            if version.is_marker && markers > 0 {
                markers -= 1;
            } else if self
                .bring(key, version, cause_of(version, is_asked), timing)
                .await?
            {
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
}
