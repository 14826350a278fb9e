//! TTLs: keys that expire unless they are renewed, such as locks and sessions.

use std::time::Duration;

use bytes::Bytes;
use minikv_base::ids::BucketId;
use minikv_base::types::{Bucket, Conditions, KvError, Revision, Written};
use minikv_proto::entry as wire;
use minikv_state::apply_result::Done;
use minikv_state::entry::{self, Body};
use minikv_state::read::{self, VersionTimer};
use minikv_state::ttl::{LONGEST_COUNTED_MS, ttl_to_wire};
use minikv_storage::log::WriteKind;

use super::Kv;
use super::objects::unexpected;
use super::plan::CommandPlan;

impl Kv {
    /// Schedules the key for deletion after `ttl`, unless it is renewed or written first. If `ttl`
    /// is `None`, the key never expires. The latest version keeps its identity, revision and
    /// timestamp.
    ///
    /// A key never expires earlier than `ttl` after the renewal was sent. Unless the group's leader
    /// changes, the key expires a fraction of a second after that deadline.
    ///
    /// If `revision` is set, only that revision is renewed. `Refused(PreconditionFailed)` means
    /// that the key has another version, which `head` returns. `NoSuchKey` means that the key does
    /// not exist.
    pub async fn renew(
        &self,
        bucket: &Bucket,
        key: Bytes,
        revision: Option<Revision>,
        conditions: Conditions,
        ttl: Option<Duration>,
    ) -> Result<Written, KvError> {
        let conditions = entry::conditions(&conditions);
        let mut plan = CommandPlan::new(self, bucket, &key)?;
        // Allowed on a full disk: a client must not lose a lock because another client filled the
        // disk.
        let outcome = plan.run(WriteKind::Releasing, &[], |target| {
            Body::Renew(wire::Renew {
                target: Some(target),
                conditions: conditions.clone(),
                seq: revision.map(|revision| revision.0),
                ttl_ms: ttl_to_wire(ttl),
            })
        });
        match outcome.await?.done()? {
            Done::Written(written) => Ok(written),
            other => Err(unexpected(&other)),
        }
    }

    /// The time until this revision expires. `None` if it never does.
    ///
    /// A new leader restarts short TTLs. Only that node knows when, so the others report less.
    pub async fn remaining_ttl(
        &self,
        bucket: &Bucket,
        key: Bytes,
        revision: Revision,
    ) -> Result<Option<Duration>, KvError> {
        let group = self.router().route(bucket.id, &key)?.group;
        let found = group.query(|view| read::timer_of(view, bucket.id, &key, revision.0));
        let timer = match found.await? {
            VersionTimer::Running(timer) => timer,
            VersionTimer::NotStarted { ttl_ms } => return Ok(Some(Duration::from_millis(ttl_ms))),
            VersionTimer::Ended => return Ok(Some(Duration::ZERO)),
            VersionTimer::Permanent => return Ok(None),
        };
        let mut elapsed = Duration::from_millis(self.now_ms().saturating_sub(timer.set_ms));
        if timer.ttl_ms <= LONGEST_COUNTED_MS && group.leads() {
            elapsed = elapsed.min(group.memory.has_led_for());
        }
        Ok(Some(
            Duration::from_millis(timer.ttl_ms).saturating_sub(elapsed),
        ))
    }

    /// Whether this revision's TTL was set or renewed at `time_ms` or later. True if the revision is
    /// no longer the newest, because its timer is then unknown.
    pub async fn has_ttl_since(
        &self,
        bucket: BucketId,
        key: Bytes,
        revision: Revision,
        time_ms: u64,
    ) -> Result<bool, KvError> {
        let group = self.router().route(bucket, &key)?.group;
        let found = group.query(|view| read::timer_of(view, bucket, &key, revision.0));
        Ok(match found.await? {
            VersionTimer::Running(timer) => timer.set_ms >= time_ms,
            VersionTimer::NotStarted { .. } | VersionTimer::Ended => true,
            VersionTimer::Permanent => false,
        })
    }
}
