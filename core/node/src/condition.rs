//! What each node contributes to the summary of the store: its reserved and reclaimable space, and
//! the problems that only it knows of.
//!
//! Always true: a condition is made from local state, so it needs no majority.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use minikv_base::ids::NodeId;
use minikv_proto::control::{
    Certificates, Condition, DriveLatency, ReadCondition, request, response,
};
use minikv_storage::log::packed_len;

use crate::Node;
use crate::boot::diverged;

const TIMEOUT: Duration = Duration::from_secs(2);
/// About this much of each segment stays unused, because the next frame does not fit.
const UNUSED_END: u64 = 960 << 10;

impl Node {
    /// The reserved bytes include the ends of future segments, which uploads cannot use either.
    pub(crate) fn condition(&self) -> Condition {
        let jobs = self.router.jobs.statuses().into_iter();
        let failing = jobs.filter(|job| !job.failing.is_empty());
        let (space, reclaimable_bytes) = (self.log.room(), self.reclaimable_bytes());
        let fillable = space
            .free
            .saturating_add(reclaimable_bytes)
            .saturating_sub(space.soft_mark);
        let micros = |time: Duration| (time.as_micros() as u64).max(1);
        let drives = self.router.drives.online().into_iter().filter_map(|drive| {
            Some(DriveLatency {
                path: drive.path().display().to_string(),
                fsync_us: micros(drive.median_fsync()?),
            })
        });
        let groups = self.router.groups.all();
        Condition {
            fsync_us: self.log.median_fsync().map_or(0, micros),
            drives: drives.collect(),
            reserved_bytes: space.soft_mark + fillable / self.segment_len() * UNUSED_END,
            reclaimable_bytes,
            device: self.drives.data_dir_device().unwrap_or(0),
            damaged_items: self.damage_lines().len() as u64,
            diverged_replicas: groups.filter(|it| diverged::is_stopped(it)).count() as u64,
            failing_jobs: failing.map(|job| job.name.to_owned()).collect(),
            unreadable_lifecycles: self
                .walker
                .as_ref()
                .map_or(0, |walker| walker.counts().trouble.len() as u64),
            certificates: Some(self.certificates.lock().clone()),
            holds: self.host.holds.list(),
        }
    }

    /// Records the certificates that the server uses, for the summary.
    pub fn update_certificates(&self, update: impl FnOnce(&mut Certificates)) {
        let mut certificates = self.certificates.lock();
        update(&mut certificates);
    }

    /// The longest length of a segment. The soft mark is two of them, and two memtable budgets.
    fn segment_len(&self) -> u64 {
        (self.log.room().soft_mark / 2)
            .saturating_sub(self.log.overlay_budget())
            .max(2 * UNUSED_END)
    }

    /// The space of garbage, of deleted objects that are not released yet, and of frames that belong
    /// on drives.
    fn reclaimable_bytes(&self) -> u64 {
        let (mut total, mut small, mut frames) = (0_u64, 0, 0_u64);
        for segment in self.log.segments() {
            let live = self.store.locations.live(segment.stream, segment.number);
            let bytes = packed_len(live.bytes, live.items);
            // Open segments are allocated in advance.
            total += if segment.open {
                bytes
            } else {
                u64::from(segment.length)
            };
            if live.bytes > live.items * self.kv().inline_limit() as u64 {
                frames += bytes
            } else {
                small += bytes
            }
        }
        // A group with unreadable rows reports its damage, and may need everything.
        let stored = self.router.groups.data().map(|group| {
            group
                .replica
                .usage()
                .map_or(frames, |usage| usage.counted().bytes)
        });
        let frames = if self.drives.has_drives() {
            0
        } else {
            frames.min(stored.sum())
        };
        let unused_ends = frames / (self.segment_len() - UNUSED_END) * UNUSED_END;
        total.saturating_sub(small + frames + unused_ends)
    }

    /// By node ID, including this node or gateway. Nodes that are down or starting are missing.
    pub fn conditions(&self) -> BoxFuture<'_, BTreeMap<u64, Condition>> {
        Box::pin(async move {
            let this = self.identity.node;
            let others: Vec<NodeId> = self
                .router
                .cluster_cache
                .with(|known| known.present().filter(|node| *node != this).collect());
            let requests = others.into_iter().map(|node| async move {
                let request = request::What::ReadCondition(ReadCondition {});
                match self
                    .host
                    .peers
                    .as_ref()?
                    .control(node, request, TIMEOUT)
                    .await
                {
                    Ok(response::What::Condition(condition)) => Some((node.0, condition)),
                    _ => None,
                }
            });
            let others = join_all(requests).await.into_iter().flatten();
            others.chain([(this.0, self.condition())]).collect()
        })
    }
}
