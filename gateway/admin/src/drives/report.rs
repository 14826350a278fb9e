//! The state of drives and packs as JSON.

use minikv_model::object::byte_size::size;
use minikv_node::drives::{
    DriveMetrics, DriveStatus, ErasureOverview, ErasureStatus, RebuildEstimate,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::choice_text;
use super::findings::{self, DriveFinding};
use crate::standby_record::age_text;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DriveLine {
    /// Null if the path is not a drive of this cluster.
    pub id: Option<u64>,
    pub node: u64,
    /// Whether the node responded.
    pub node_up: bool,
    pub path: String,
    /// `online`, `read-only`, `offline`, `lost`, `draining`, `drained`, `removed` or `unusable`.
    pub state: String,
    /// What is wrong with the drive.
    pub problem: Option<String>,
    /// The size of its file system, in bytes. Drives on one file system each report an equal share.
    pub capacity: u64,
    /// Its share of the free bytes. Null while it is offline.
    pub free: Option<u64>,
    pub fragments: u64,
    pub fragment_bytes: u64,
    /// The part of `fragment_bytes` that has yet to be rebuilt or moved.
    pub rebuild_bytes: u64,
    /// I/O and checksum errors since its node started.
    pub errors: u64,
    /// When its last scrub ended or it was added, in ms since 1970.
    pub scrubbed_ms: Option<u64>,
}

impl From<DriveStatus> for DriveLine {
    fn from(drive: DriveStatus) -> DriveLine {
        DriveLine {
            id: drive.number,
            node: drive.node,
            node_up: drive.is_node_up,
            path: drive.path,
            state: drive.condition.name().to_owned(),
            problem: drive.problem,
            capacity: drive.capacity,
            free: drive.free,
            fragments: drive.fragments,
            fragment_bytes: drive.fragment_bytes,
            rebuild_bytes: drive.rebuild_bytes,
            errors: drive.errors,
            scrubbed_ms: drive.scrubbed_ms,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DriveList {
    /// Sorted by ID. Empty in a store without drives.
    pub drives: Vec<DriveLine>,
    /// Groups whose fragments are not counted, because their leaders did not respond.
    pub missing_groups: Vec<u16>,
}

impl From<ErasureStatus> for DriveList {
    fn from(status: ErasureStatus) -> DriveList {
        DriveList {
            drives: status.drives.into_iter().map(DriveLine::from).collect(),
            missing_groups: status.missing_groups,
        }
    }
}

/// The drives, and what the data directories take up on them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "DriveList")]
pub struct DriveListResponse {
    #[serde(flatten)]
    pub list: DriveList,
    #[serde(default)]
    pub data_dir_copies: Vec<DataDirCopy>,
}

/// A drive that holds a data directory, a mirror copy of one, or snapshots of one.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DataDirCopy {
    pub drive: u64,
    /// About how many bytes of the drive that takes up.
    pub bytes: u64,
}

impl From<ErasureOverview> for DriveListResponse {
    fn from(overview: ErasureOverview) -> DriveListResponse {
        let copies = overview.data_dir_bytes.into_iter();
        DriveListResponse {
            list: overview.status.into(),
            data_dir_copies: copies
                .map(|(drive, bytes)| DataDirCopy { drive, bytes })
                .collect(),
        }
    }
}

/// The snapshots of a single node's data directory on its drives.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SnapshotReport {
    /// 0 if snapshots are turned off.
    pub interval_seconds: u32,
    /// How many drives have a snapshot.
    pub copies: usize,
    /// When the newest one was taken, in ms since 1970. Null if there is none.
    pub time_ms: Option<u64>,
    /// How many seconds of changes a restore would lose, at most.
    pub lag_seconds: u64,
    /// Whether the newest one includes the key ring.
    pub keys: bool,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ErasureReport {
    /// What the operator chose: `auto`, K+M, or `EC:N` for the widest scheme with N parity fragments.
    pub choice: String,
    /// The scheme of new packs, such as `4+2`. Null if the drives cannot hold one.
    pub scheme: Option<String>,
    /// `fragment_bytes` divided by `packed_bytes`. Null while nothing is packed.
    pub overhead: Option<f64>,
    /// How many more drives may fail now without making any object unavailable.
    pub drive_tolerance: u32,
    /// How many more nodes may fail now without making any object unavailable.
    pub node_tolerance: u32,
    /// Bytes of large objects that are only in the data directories.
    pub loose_bytes: u64,
    /// Whether too few drives take new fragments, so that data stays loose.
    pub packing_blocked: bool,
    pub packs: u64,
    /// Bytes of objects in packs, including deleted ones that are not released yet.
    pub packed_bytes: u64,
    /// Bytes of all fragment files.
    pub fragment_bytes: u64,
    /// Packed bytes that lack fragments and can still be read.
    pub degraded_bytes: u64,
    /// Packed bytes that lack too many fragments to be read.
    pub unreadable_bytes: u64,
    /// Packed bytes with fragments that are being rebuilt or moved, unless that work is stalled.
    pub rebuilding_bytes: u64,
    /// Packed bytes with a different scheme than new packs have.
    pub converting_bytes: u64,
    /// Bytes of files that are kept after a recovery or rollback until they are purged.
    pub orphan_bytes: u64,
    /// Groups that the figures do not include, because their leaders did not respond.
    pub missing_groups: Vec<u16>,
    /// Problems with the configuration.
    pub warnings: Vec<String>,
    /// All problems, including `warnings`, with their fixes. Errors come first.
    pub findings: Vec<DriveFinding>,
    pub drives: Vec<DriveLine>,
}

impl From<ErasureStatus> for ErasureReport {
    fn from(status: ErasureStatus) -> ErasureReport {
        ErasureReport {
            findings: findings::of_cluster(&status),
            choice: choice_text(status.choice),
            scheme: status.scheme.map(|scheme| scheme.to_string()),
            overhead: status.overhead(),
            drive_tolerance: status.drive_tolerance,
            node_tolerance: status.node_tolerance,
            loose_bytes: status.loose_bytes,
            packing_blocked: status.is_packing_blocked,
            packs: status.packs,
            packed_bytes: status.packed_bytes,
            fragment_bytes: status.fragment_bytes,
            degraded_bytes: status.degraded_bytes,
            unreadable_bytes: status.unreadable_bytes,
            rebuilding_bytes: status.rebuilding_bytes,
            converting_bytes: status.converting_bytes,
            orphan_bytes: status.orphan_bytes,
            missing_groups: status.missing_groups,
            warnings: status.warnings,
            drives: status.drives.into_iter().map(DriveLine::from).collect(),
        }
    }
}

/// The progress of the running rebuilds and drains. All sizes are bytes of fragments.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RebuildSummary {
    pub text: String,
    /// A node's part is counted from zero when it restarts.
    pub done_bytes: u64,
    pub left_bytes: u64,
    /// The mean of the last five to ten minutes.
    pub bytes_per_second: u64,
    /// An estimate. Null without a rate, or if a group is stalled or has not responded.
    pub seconds_left: Option<u64>,
}

impl From<RebuildEstimate> for RebuildSummary {
    fn from(rebuild: RebuildEstimate) -> RebuildSummary {
        let (done, left) = (rebuild.done_bytes, rebuild.left_bytes);
        let percent = done.saturating_mul(100) / done.saturating_add(left).max(1);
        let end = rebuild
            .seconds_left
            .map_or("; no estimate of its end".to_owned(), |seconds| {
                let rate = size(rebuild.bytes_per_second);
                format!(" at {rate}/s; ends in about {}", age_text(seconds))
            });
        RebuildSummary {
            text: format!("{percent}% done, {} left{end}", size(left)),
            done_bytes: done,
            left_bytes: left,
            bytes_per_second: rebuild.bytes_per_second,
            seconds_left: rebuild.seconds_left,
        }
    }
}

/// The state of drives and packs. Each cause is also one of the `warnings`.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ErasureReport")]
pub struct ErasureResponse {
    #[serde(flatten)]
    pub report: ErasureReport,
    /// About how many more bytes of objects fit on the drives with this scheme, which is part of the
    /// summary's `free_bytes`. Absent if too few drives are online for new packs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub available_bytes: Option<u64>,
    /// Why a rebuild, drain or conversion cannot finish and then, after a semicolon, what it needs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<String>,
    /// Absent unless fragments are being rebuilt or drained.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebuild: Option<RebuildSummary>,
    /// Whether the loss of one data directory loses the store, whatever `drive_tolerance` is.
    #[serde(default)]
    pub data_dir_unprotected: bool,
    /// Absent unless the store is a single node with drives and a separate data directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshots: Option<SnapshotReport>,
}

impl From<ErasureOverview> for ErasureResponse {
    fn from(overview: ErasureOverview) -> ErasureResponse {
        let mut report = ErasureReport::from(overview.status);
        report.packing_blocked |= overview.is_full;
        ErasureResponse {
            report,
            available_bytes: overview.available_bytes,
            obstacle: overview.obstacle,
            rebuild: overview.rebuild.map(RebuildSummary::from),
            data_dir_unprotected: overview.is_data_dir_unprotected,
            snapshots: overview.snapshots.map(|state| SnapshotReport {
                interval_seconds: state.interval_seconds,
                copies: state.drives.len(),
                time_ms: Some(state.time_ms).filter(|time_ms| *time_ms > 0),
                lag_seconds: state.lag_ms.div_ceil(1000),
                keys: state.keys,
            }),
        }
    }
}

/// The drives of one node, as it last saw them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeDriveSummary {
    pub total: usize,
    pub online: usize,
    /// Problems with these drives, and with the packs of the groups that the node leads.
    pub findings: Vec<DriveFinding>,
}

impl From<DriveMetrics> for NodeDriveSummary {
    fn from(metrics: DriveMetrics) -> NodeDriveSummary {
        let reports = metrics.drives.iter().map(|(_, report)| report);
        NodeDriveSummary {
            total: metrics.drives.len(),
            online: reports.filter(|report| report.offline.is_empty()).count(),
            findings: findings::of_node(&metrics),
        }
    }
}
