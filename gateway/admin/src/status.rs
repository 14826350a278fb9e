//! `/admin/v1/status`: the state of the node as JSON, read by `minikv status` and by scripts.
//!
//! Always true: fields are added, but never renamed or removed. The `names` test enforces this.

use axum::extract::State;
use axum::response::Response;
use minikv_base::jobs::JobStatus;
use minikv_node::NodeStatus;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::cluster_version::ClusterVersionStatus;
use super::drives::NodeDriveSummary;
use super::health::{Check, is_ready};
use super::{HttpState, answer};

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Status {
    pub version: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_version: Option<ClusterVersionStatus>,
    /// Node ID, in hexadecimal.
    pub node: String,
    /// Boot counter, incremented on each start.
    pub boot: u64,
    pub uptime_seconds: u64,
    pub ready: bool,
    pub checks: Vec<Check>,
    /// Whether the disk has free space for new objects.
    pub room: bool,
    pub disk: Option<Disk>,
    /// Absent in a store without drives.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drives: Option<NodeDriveSummary>,
    pub log_bytes: u64,
    /// Bytes in log segments that are still needed.
    pub log_live_bytes: u64,
    /// Entries that this start replayed from the log; 0 after a graceful stop.
    pub replayed_entries: u64,
    /// One line for each damaged item.
    pub damage: Vec<String>,
    /// One line for each file that was repaired from its mirror copy since startup.
    #[serde(default)]
    pub healed: Vec<String>,
    /// Lifecycle rule activity since startup.
    #[serde(default)]
    pub lifecycle: Lifecycle,
    /// Background jobs that keep failing. They do not make the node unready.
    #[serde(default)]
    pub failing_jobs: Vec<FailingJob>,
    pub groups: Vec<GroupStatusLine>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FailingJob {
    pub name: String,
    /// The group, target or bucket that the job works for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<String>,
    /// Time since the first of the consecutive errors.
    pub failing_seconds: u64,
    /// Consecutive errors.
    pub attempts: u32,
    /// The most recent error.
    pub error: String,
}

impl FailingJob {
    fn all_of(job: JobStatus) -> impl Iterator<Item = FailingJob> {
        job.failing.into_iter().map(move |failure| FailingJob {
            name: job.name.to_owned(),
            scope: failure.scope,
            failing_seconds: failure.duration.as_secs(),
            attempts: failure.attempts,
            error: failure.error,
        })
    }
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Lifecycle {
    /// Number of scans of buckets that have rules. Each group scans independently.
    pub walks: u64,
    /// When the last scan ended, in ms since 1970; 0 before the first scan.
    pub last_walk_ms: u64,
    /// Versions and uploads scanned.
    pub seen: u64,
    /// Objects that were deleted, or hidden behind a delete marker.
    pub expired_objects: u64,
    pub expired_noncurrent: u64,
    /// Delete markers that no longer hid any version.
    pub expired_markers: u64,
    pub aborted_uploads: u64,
    /// Kept because they changed between the scan and the removal.
    pub overtaken: u64,
    /// Kept because of an object lock.
    pub protected: u64,
    /// Deferred to the next scan.
    pub waiting: u64,
    /// Buckets whose rules cannot be read. Nothing in them expires.
    pub trouble: Vec<String>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Disk {
    pub capacity_bytes: u64,
    pub free_bytes: u64,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "GroupStatus")]
pub struct GroupStatusLine {
    /// Group 0 is the directory of the cluster and holds no objects.
    pub id: u16,
    pub ready: bool,
    pub leads: bool,
    pub term: u64,
    pub applied: u64,
    /// Index of the newest durable checkpoint.
    pub checkpoint: u64,
    /// Keys whose newest version is not a delete marker.
    pub objects: u64,
    /// Versions that are not delete markers.
    pub versions: u64,
    pub uploads: u64,
    /// Bytes of all versions and parts.
    pub bytes: u64,
    /// Why the group is unavailable or read-only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
}

impl Status {
    fn of(node: NodeStatus, checks: Vec<Check>, uptime_seconds: u64) -> Status {
        Status {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            cluster_version: None,
            // Send the ID as text, because JavaScript and jq round numbers above 2^53.
            node: format!("{:016x}", node.node_id),
            boot: node.boot,
            uptime_seconds,
            ready: is_ready(&checks),
            checks,
            room: node.room,
            disk: node.disk.map(|disk| Disk {
                capacity_bytes: disk.capacity,
                free_bytes: disk.free,
            }),
            drives: None,
            log_bytes: node.log_bytes,
            log_live_bytes: node.log_live_bytes,
            replayed_entries: node.replayed,
            damage: node.damage,
            healed: node.repaired,
            lifecycle: Lifecycle {
                walks: node.lifecycle.walks,
                last_walk_ms: node.lifecycle.last_walk_ms,
                seen: node.lifecycle.seen,
                expired_objects: node.lifecycle.objects,
                expired_noncurrent: node.lifecycle.noncurrent,
                expired_markers: node.lifecycle.markers,
                aborted_uploads: node.lifecycle.uploads,
                overtaken: node.lifecycle.overtaken,
                protected: node.lifecycle.protected,
                waiting: node.lifecycle.waiting,
                trouble: node.lifecycle.trouble,
            },
            failing_jobs: node.jobs.into_iter().flat_map(FailingJob::all_of).collect(),
            groups: node
                .groups
                .into_iter()
                .map(|group| GroupStatusLine {
                    id: group.id.0,
                    ready: group.ready,
                    leads: group.leads,
                    term: group.term,
                    applied: group.applied,
                    checkpoint: group.checkpoint,
                    objects: group.usage.objects,
                    versions: group.usage.versions,
                    uploads: group.usage.uploads,
                    bytes: group.usage.bytes,
                    trouble: group.trouble,
                })
                .collect(),
        }
    }
}

pub async fn status(State(state): State<HttpState>) -> Response {
    let checks = state.probes.checks();
    let node = state.probes.node().status().await;
    let drives = state.probes.node().drives();
    answer(&Status {
        drives: drives.has_drives().then(|| drives.metrics().into()),
        cluster_version: Some(state.probes.node().version_status().into()),
        ..Status::of(node, checks, state.started.elapsed().as_secs())
    })
}
