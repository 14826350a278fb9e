//! Metrics of this node's drives, and of the packs of the groups that it leads.
//!
//! Always true:
//! * a scrape reads only memory, so it wakes no disk and contacts no other node;
//! * a store without drives has none of these metrics.

use std::fmt;
use std::sync::Arc;

use minikv_node::drives::{DirectWriteCounts, DriveMetrics, SnapshotState};
use minikv_proto::drive::{DriveReport, GroupSurvey};
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

/// A metric's name, its description, and how to get its value.
type Definition<T, V = u64> = (&'static str, &'static str, fn(&T) -> V);

const DRIVE_GAUGES: [Definition<DriveReport, Option<u64>>; 7] = [
    (
        "minikv_drive_online",
        "1 if the drive was readable when it was last used",
        |drive| Some(drive.offline.is_empty().into()),
    ),
    (
        "minikv_drive_writable",
        "1 if the drive is online and not read-only",
        |drive| Some((drive.offline.is_empty() && drive.read_only.is_empty()).into()),
    ),
    (
        "minikv_drive_capacity_bytes",
        "Size of the drive's file system; absent while it is offline",
        |drive| drive.offline.is_empty().then_some(drive.capacity),
    ),
    (
        "minikv_drive_free_bytes",
        "Free space on the drive's file system; absent while it is offline",
        |drive| drive.offline.is_empty().then_some(drive.free),
    ),
    (
        "minikv_drive_fragment_bytes",
        "Total size of the fragment files on the drive",
        |drive| Some(drive.fragment_bytes),
    ),
    (
        "minikv_drive_orphan_bytes",
        "Size of the files, including rewritten packs, that are kept after a recovery or rollback until minikv drive purge deletes them",
        |drive| Some(drive.orphan_bytes),
    ),
    (
        "minikv_drive_last_scrub_seconds",
        "Unix time when the drive's last scrub ended, or when it was added",
        |drive| Some(drive.scrubbed_ms / 1000),
    ),
];

const DRIVE_COUNTERS: [Definition<DriveReport>; 3] = [
    (
        "minikv_drive_errors",
        "I/O and checksum errors on the drive",
        |drive| drive.errors,
    ),
    (
        "minikv_drive_read_bytes",
        "Bytes read from the drive",
        |drive| drive.read_bytes,
    ),
    (
        "minikv_drive_written_bytes",
        "Bytes written to the drive",
        |drive| drive.written_bytes,
    ),
];

/// Summed over the groups.
const PACK_TOTALS: [Definition<GroupSurvey>; 8] = [
    (
        "minikv_erasure_loose_bytes",
        "Bytes of large objects that are only in the data directories",
        |group| group.loose_bytes,
    ),
    ("minikv_erasure_packs", "Number of packs", |group| {
        group.packs
    }),
    (
        "minikv_erasure_packed_bytes",
        "Bytes of objects in packs",
        |group| group.packed_bytes,
    ),
    (
        "minikv_erasure_fragment_bytes",
        "Total size of the fragments of all packs, including parity and deleted objects",
        |group| group.fragment_bytes,
    ),
    (
        "minikv_erasure_degraded_bytes",
        "Packed bytes that lack fragments and can still be read",
        |group| group.degraded_bytes,
    ),
    (
        "minikv_erasure_unreadable_bytes",
        "Packed bytes that lack too many fragments to be read",
        |group| group.unreadable_bytes,
    ),
    (
        "minikv_erasure_rebuilding_bytes",
        "Packed bytes with fragments that are being rebuilt or moved",
        |group| group.rebuilding_bytes,
    ),
    (
        "minikv_erasure_converting_bytes",
        "Packed bytes that have yet to be converted to the current scheme",
        |group| group.converting_bytes,
    ),
];

/// The minimum over the groups.
const PACK_TOLERANCES: [Definition<GroupSurvey, Option<u32>>; 2] = [
    (
        "minikv_erasure_drive_tolerance",
        "How many more drives the worst pack can lose; absent if there is no pack",
        |group| group.drive_tolerance,
    ),
    (
        "minikv_erasure_node_tolerance",
        "How many more nodes the worst pack can lose; absent if there is no pack",
        |group| group.node_tolerance,
    ),
];

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct OfDrive {
    /// Empty if the path is not a drive of this cluster.
    drive: String,
    path: String,
}

impl OfDrive {
    fn new(id: Option<u64>, report: &DriveReport) -> OfDrive {
        OfDrive {
            drive: id.map(|id| id.to_string()).unwrap_or_default(),
            path: report.path.clone(),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct OfWork {
    by: &'static str,
}

#[derive(Clone, Default, Debug)]
pub(crate) struct DriveCollector {
    metrics: Arc<Mutex<Option<DriveMetrics>>>,
    direct: Arc<Mutex<DirectWriteCounts>>,
    snapshots: Arc<Mutex<Option<SnapshotState>>>,
}

impl DriveCollector {
    pub fn set(&self, metrics: DriveMetrics) {
        *self.metrics.lock() = Some(metrics);
    }

    pub(crate) fn set_direct_writes(&self, counts: DirectWriteCounts) {
        *self.direct.lock() = counts;
    }

    pub fn set_snapshots(&self, state: Option<SnapshotState>) {
        *self.snapshots.lock() = state;
    }
}

impl Collector for DriveCollector {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let Some(metrics) = self.metrics.lock().clone() else {
            return Ok(());
        };
        encode_drives(&mut encoder, &metrics.drives)?;
        encode_packs(&mut encoder, &metrics.groups)?;
        encode_work(&mut encoder, &metrics)?;
        if let Some(state) = &*self.snapshots.lock() {
            encode_snapshots(&mut encoder, state)?;
        }
        encode_direct_writes(&mut encoder, *self.direct.lock())
    }
}

fn encode_drives(
    encoder: &mut DescriptorEncoder,
    drives: &[(Option<u64>, DriveReport)],
) -> fmt::Result {
    for (name, help, value) in DRIVE_GAUGES {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (id, report) in drives {
            if let Some(value) = value(report) {
                ConstGauge::new(value).encode(family.encode_family(&OfDrive::new(*id, report))?)?;
            }
        }
    }
    for (name, help, value) in DRIVE_COUNTERS {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (id, report) in drives {
            let labels = OfDrive::new(*id, report);
            ConstCounter::new(value(report)).encode(family.encode_family(&labels)?)?;
        }
    }
    Ok(())
}

fn encode_packs(encoder: &mut DescriptorEncoder, groups: &[GroupSurvey]) -> fmt::Result {
    for (name, help, value) in PACK_TOTALS {
        let gauge = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        ConstGauge::new(groups.iter().map(value).sum::<u64>()).encode(gauge)?;
    }
    for (name, help, value) in PACK_TOLERANCES {
        let gauge = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        if let Some(lowest) = groups.iter().filter_map(value).min() {
            ConstGauge::new(u64::from(lowest)).encode(gauge)?;
        }
    }
    Ok(())
}

fn encode_work(encoder: &mut DescriptorEncoder, metrics: &DriveMetrics) -> fmt::Result {
    let name = "minikv_erasure_processed_bytes";
    let help = "Bytes of objects that were packed or repacked, and of fragments that were rebuilt or moved";
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    for (by, bytes) in [
        ("pack", metrics.packed_bytes),
        ("repack", metrics.repacked_bytes),
        ("rebuild", metrics.rebuilt_bytes),
    ] {
        ConstCounter::new(bytes).encode(family.encode_family(&OfWork { by })?)?;
    }
    let name = "minikv_erasure_degraded_reads";
    let help = "Reads that were decoded from parity because a drive was offline, corrupt or slow";
    let counter = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    ConstCounter::new(metrics.degraded_reads).encode(counter)
}

fn encode_snapshots(encoder: &mut DescriptorEncoder, state: &SnapshotState) -> fmt::Result {
    for (name, help, value) in [
        (
            "minikv_drive_snapshot_copies",
            "Drives with a snapshot of the data directory, on a single node that has no mirror",
            state.drives.len() as u64,
        ),
        (
            "minikv_drive_snapshot_lag_seconds",
            "Seconds of changes that the newest snapshot of the data directory may lack",
            state.lag_ms.div_ceil(1000),
        ),
    ] {
        let gauge = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        ConstGauge::new(value as i64).encode(gauge)?;
    }
    Ok(())
}

fn encode_direct_writes(encoder: &mut DescriptorEncoder, counts: DirectWriteCounts) -> fmt::Result {
    for (name, help, value) in [
        (
            "minikv_erasure_direct_bytes",
            "Bytes of uploads that this node wrote straight to the drives",
            counts.bytes,
        ),
        (
            "minikv_erasure_direct_fallbacks",
            "Uploads that were meant for the drives, but went to the data directory",
            counts.fallbacks,
        ),
    ] {
        let counter = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        ConstCounter::new(value).encode(counter)?;
    }
    Ok(())
}
