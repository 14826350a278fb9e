//! A node's health, status and counters.

use std::sync::atomic::Ordering;

use minikv_base::env::disk::Space;
use minikv_base::ids::{GroupId, TenantId};
use minikv_base::jobs::JobStatus;
use minikv_base::types::Usage;
use minikv_base::types::lifecycle::LifecycleCounts;
use minikv_cluster::group::{Group, MemberStatus};
use minikv_cluster::leader::lifecycle::Walker;
use minikv_storage::engine::damage::RepairedFile;
use minikv_storage::engine::sstable_store::BytesWritten;
use minikv_storage::log::{Stream, StreamMetrics};

use super::Node;
use super::background::ScrubCounts;
use super::boot::diverged::{self, DIVERGED};

/// The data that `status` shows.
#[derive(Clone, Debug)]
pub struct NodeStatus {
    pub node_id: u64,
    /// The boot number.
    pub boot: u64,
    pub groups: Vec<GroupStatus>,
    /// Damage on this disk, one line each, with the operations that fail because of it.
    pub damage: Vec<String>,
    /// Damage that was repaired since the start.
    pub repaired: Vec<String>,
    /// The number of entries that were replayed from the log at startup; 0 after a graceful stop.
    pub replayed: u64,
    /// Capacity and free space of the file system. A gateway has none.
    pub disk: Option<Space>,
    /// Whether new data is accepted. If false, writes get 507 until space is free again.
    pub room: bool,
    /// The disk is stalled: its oldest unfinished fsync is older than 2 s.
    pub stalled: bool,
    /// Bytes in log segments.
    pub log_bytes: u64,
    /// Bytes in log segments that are still needed.
    pub log_live_bytes: u64,
    /// Lifecycle actions since the start.
    pub lifecycle: LifecycleCounts,
    /// Background jobs, in alphabetical order.
    pub jobs: Vec<JobStatus>,
}

/// One group, as `status` shows it.
#[derive(Clone, Debug)]
pub struct GroupStatus {
    pub id: GroupId,
    /// The group is serving.
    pub ready: bool,
    /// Whether this node leads the group.
    pub leads: bool,
    /// Raft term.
    pub term: u64,
    /// Last applied index.
    pub applied: u64,
    /// Index of the newest durable checkpoint.
    pub checkpoint: u64,
    /// The total usage of its buckets, without the audit trail.
    pub usage: Usage,
    /// Why it is unavailable or read-only.
    pub trouble: Option<String>,
}

/// This node's replica of one group at one moment. Replicas at the same index must have the same digest.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicaStatus {
    pub group: GroupId,
    /// Whether this node leads the group, as far as it knows.
    pub leads: bool,
    /// Raft term.
    pub term: u64,
    /// Last applied index.
    pub applied: u64,
    /// The digest of all rows at that index.
    pub digest: u128,
    /// Snapshots of other members that were installed since the process started.
    pub installs: u64,
}

/// Counters since the start.
#[derive(Clone, Debug)]
pub struct NodeMetrics {
    /// The meta stream: batches, bytes, fsync times.
    pub meta: StreamMetrics,
    /// The blob stream.
    pub blob: StreamMetrics,
    /// Bytes of all segments.
    pub log_bytes: u64,
    /// Bytes of the live items in them.
    pub log_live_bytes: u64,
    /// Entries applied, by group.
    pub applied: Vec<(u16, u64)>,
    /// Checkpoints made, of all groups.
    pub checkpoints: u64,
    /// Bytes of rows that no checkpoint holds yet.
    pub overlay_bytes: u64,
    /// Bytes that checkpoints and merges wrote, of all groups.
    pub rows_written: BytesWritten,
    /// Bytes that checkpoints and merges of the location index wrote.
    pub places_written: BytesWritten,
    /// Bytes of items that compaction moved.
    pub compaction_moved: u64,
    pub scrub: ScrubCounts,
}

impl Node {
    /// The named checks of `/readyz`, with the reason for each failure.
    pub fn checks(&self) -> Vec<(&'static str, Result<(), String>)> {
        let groups = self.router.groups.all().map(|group| {
            let trouble = trouble(&group);
            trouble.map_or(Ok(()), |why| Err(format!("{}: {why}", group.id)))
        });
        let room = match self.log.room().above_soft_mark() {
            true => Ok(()),
            false => Err("the disk is nearly full: only deletes are accepted".to_owned()),
        };
        let disk = match self.log.is_stalled() {
            false => Ok(()),
            true => Err("the disk is stalled: fsyncs are not completing".to_owned()),
        };
        let running = match self.stopping.load(Ordering::Acquire) {
            false => Ok(()),
            true => Err("the node is stopping".to_owned()),
        };
        let mut checks = vec![
            ("running", running),
            ("groups", groups.collect()),
            ("disk", disk),
            ("room", room),
        ];
        if self.transport.is_some() {
            let cluster = match self.in_cluster.load(Ordering::Acquire) {
                true => Ok(()),
                false => Err(
                    "this node has not reached a majority of its cluster since it started"
                        .to_owned(),
                ),
            };
            let cluster = cluster.and_then(|()| self.majority.check());
            let cluster = self.refused().map_or(cluster, Err);
            checks.push(("cluster", cluster));
        }
        checks
    }

    /// Whether every group is serving and the disk is not stalled (`/readyz`), or why not. A full
    /// disk alone does not make a node unready, because reads and deletes still work.
    pub fn ready(&self) -> Result<(), String> {
        let checks = self.checks().into_iter();
        checks
            .filter(|(name, _)| *name != "room")
            .try_for_each(|(_, check)| check)
    }

    /// Why this node neither participates nor serves requests: its disk is an old copy or the wrong
    /// disk, or the node was removed from the cluster.
    pub fn refused(&self) -> Option<String> {
        let refused = self.transport.as_ref()?.boots().exclusion();
        refused.or_else(|| self.exclusion.reason())
    }

    /// Whether `refused` is set because the node was removed from the cluster.
    pub fn is_removed(&self) -> bool {
        let has_other_cause = self
            .transport
            .as_ref()
            .is_some_and(|transport| transport.boots().exclusion().is_some());
        let is_gone = self
            .router
            .cluster_cache
            .with(|known| known.is_gone(self.identity.node));
        is_gone && !has_other_cause && self.exclusion.reason().is_some()
    }

    pub(crate) fn damage_lines(&self) -> Vec<String> {
        let mut damage = self.store.damage.lines();
        damage.append(&mut self.missing_files());
        for group in self.router.groups.all() {
            if let MemberStatus::ReadOnly(why) | MemberStatus::OutOfService(why) = group.status() {
                damage.push(format!("{}: {why}", group.id));
            }
            if diverged::is_stopped(&group) {
                damage.push(format!("{}: {DIVERGED}", group.id));
            }
            for found in group.replica.engine.damage() {
                damage.push(format!("{}: {}: {}", group.id, found.file, found.what));
            }
        }
        for found in self.store.locations.damage() {
            damage.push(format!("places: {}: {}", found.file, found.what));
        }
        damage
    }

    pub async fn status(&self) -> NodeStatus {
        self.file_checks.refresh().await;
        let audit = self.audit_tenant().await;
        let groups = self
            .router
            .groups
            .all()
            .map(|group| self.group_status(&group, audit))
            .collect();
        let damage = self.damage_lines();
        let mut repaired = self.store.damage.repaired();
        for group in self.router.groups.all() {
            let files = group.replica.engine.repaired();
            repaired.extend(files.into_iter().map(|file| line(&group.id, &file)));
        }
        let files = self.store.locations.repaired();
        repaired.extend(files.into_iter().map(|file| line(&"places", &file)));
        let metrics = self.metrics();
        NodeStatus {
            node_id: self.identity.node.0,
            boot: self.boot.number,
            groups,
            damage,
            repaired,
            replayed: self.replayed,
            disk: match self.is_gateway() {
                true => None,
                false => self.env.disk.space(&self.options.data_dir).ok(),
            },
            room: self.log.room().above_soft_mark(),
            stalled: self.log.is_stalled(),
            log_bytes: metrics.log_bytes,
            log_live_bytes: metrics.log_live_bytes,
            lifecycle: self.walker.as_ref().map(Walker::counts).unwrap_or_default(),
            jobs: self.router.jobs.statuses(),
        }
    }

    /// This node's replicas of groups. Cheap.
    pub fn replicas(&self) -> Vec<ReplicaStatus> {
        let replicas = self.router.groups.all().map(|group| {
            let raft = group.raft().map(|raft| raft.status());
            let (applied, digest) = group.replica.applied_and_digest();
            ReplicaStatus {
                group: group.id,
                leads: raft.as_ref().is_some_and(|raft| raft.leads),
                term: raft.as_ref().map_or(0, |raft| raft.term),
                applied,
                digest,
                installs: group.replica.installs(),
            }
        });
        replicas.collect()
    }

    fn group_status(&self, group: &Group, audit: Option<TenantId>) -> GroupStatus {
        let raft = group.raft().map(|raft| raft.status());
        let usage = super::object_counts::of_replica(group, audit).unwrap_or_default();
        GroupStatus {
            id: group.id,
            ready: trouble(group).is_none(),
            leads: raft.as_ref().is_some_and(|raft| raft.leads),
            term: raft.as_ref().map_or(0, |raft| raft.term),
            applied: group.replica.applied(),
            checkpoint: group.replica.checkpoint_index(),
            usage,
            trouble: trouble(group),
        }
    }

    /// Returns the node's counters. This call is cheap.
    pub fn metrics(&self) -> NodeMetrics {
        let segments = self.log.segments();
        let groups = || self.router.groups.all();
        NodeMetrics {
            meta: self.log.metrics(Stream::Meta),
            blob: self.log.metrics(Stream::Blob),
            log_bytes: segments
                .iter()
                .map(|segment| u64::from(segment.length))
                .sum(),
            log_live_bytes: segments.iter().map(|segment| self.live_in(segment)).sum(),
            applied: groups()
                .map(|group| (group.id.0, group.replica.applied_entries()))
                .collect(),
            checkpoints: groups().map(|group| group.replica.checkpoints_made()).sum(),
            overlay_bytes: self.checkpoints.budget.used() as u64,
            rows_written: groups().fold(BytesWritten::default(), |mut all, group| {
                all += group.replica.engine.written();
                all
            }),
            places_written: self.store.locations.store().written(),
            compaction_moved: self.compaction_moved.load(Ordering::Relaxed),
            scrub: self.scrub_counts(),
        }
    }
}

/// A repaired file, as `status` shows it.
fn line(of: &dyn std::fmt::Display, file: &RepairedFile) -> String {
    format!(
        "{of}: {}: {}; restored from its mirror copy",
        file.file, file.what
    )
}

/// Why a group cannot serve both reads and writes.
fn trouble(group: &Group) -> Option<String> {
    match group.status() {
        MemberStatus::Serving { .. } => None,
        MemberStatus::Starting => Some("starting".to_owned()),
        MemberStatus::ReadOnly(why)
        | MemberStatus::OutOfService(why)
        | MemberStatus::Refused(why) => Some(why),
    }
}
