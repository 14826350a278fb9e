//! Metrics of the node, read from it at each scrape.

use std::fmt;
use std::sync::Arc;

use minikv_base::jobs::JobStatus;
use minikv_cluster::kv::TenantUsage;
use minikv_cluster::kv::lifecycle::LifecycleCounts;
use minikv_node::{GroupStatus, NodeMetrics, NodeStatus, ScrubCounts};
use minikv_storage::log::{FSYNC_BOUNDS, StreamMetrics};
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeLabelSet, EncodeMetric, MetricEncoder, NoLabelSet,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

#[derive(Clone, Debug)]
pub struct Reading {
    /// Whether the node is ready, as reported by `/readyz`.
    pub ready: bool,
    pub status: NodeStatus,
    pub metrics: NodeMetrics,
    /// Empty if the groups did not respond in time.
    pub tenants: Vec<TenantUsage>,
}

#[derive(Clone, Default, Debug)]
pub(crate) struct NodeCollector(Arc<Mutex<Option<Reading>>>);

impl NodeCollector {
    pub fn read(&self, reading: Reading) {
        *self.0.lock() = Some(reading);
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct OfStream {
    stream: &'static str,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct OfGroup {
    group: u16,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct OfTenant {
    tenant: String,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct RunWrite {
    table: &'static str,
    by: &'static str,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct Removed {
    what: &'static str,
}

/// The label of a background job. It is not called `job`, because Prometheus sets that label
/// itself.
#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct OfJob {
    name: &'static str,
}

type Encoded = Result<(), fmt::Error>;

impl Collector for NodeCollector {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Encoded {
        let Some(reading) = self.0.lock().clone() else {
            return Ok(());
        };
        let (status, metrics) = (&reading.status, &reading.metrics);
        let mut to = Encoder(&mut encoder);

        to.gauge(
            "minikv_ready",
            "1 if the node is ready, as reported by /readyz",
            u64::from(reading.ready),
        )?;
        to.gauge(
            "minikv_damaged_items",
            "Number of damaged items listed by minikv status",
            status.damage.len() as u64,
        )?;
        to.gauge(
            "minikv_log_bytes",
            "Total size of log segments",
            metrics.log_bytes,
        )?;
        to.gauge(
            "minikv_log_live_bytes",
            "Size of the live data in log segments",
            metrics.log_live_bytes,
        )?;
        to.gauge(
            "minikv_overlay_bytes",
            "Size of the memtable (overlay) rows not yet written to a checkpoint",
            metrics.overlay_bytes,
        )?;
        to.gauge(
            "minikv_replayed_entries",
            "Log entries replayed at startup",
            status.replayed,
        )?;
        if let Some(disk) = &status.disk {
            to.gauge(
                "minikv_disk_capacity_bytes",
                "Size of the file system that contains the data directory",
                disk.capacity,
            )?;
            to.gauge(
                "minikv_disk_free_bytes",
                "Free space on the file system that contains the data directory",
                disk.free,
            )?;
        }
        to.counter(
            "minikv_checkpoints",
            "Checkpoints written",
            metrics.checkpoints,
        )?;

        to.tenants(&reading.tenants)?;
        to.run_writes(metrics)?;
        to.counter(
            "minikv_compaction_moved_bytes",
            "Bytes of object data moved within the log by compaction",
            metrics.compaction_moved,
        )?;

        to.scrubber(&metrics.scrub)?;
        to.lifecycle(&status.lifecycle)?;
        to.jobs(&status.jobs)?;

        let streams = [("meta", &metrics.meta), ("blob", &metrics.blob)];
        to.streams(
            "minikv_log_batches",
            "Batches written to the log",
            streams,
            |stream| stream.batches,
        )?;
        to.streams(
            "minikv_log_records",
            "Records written to the log",
            streams,
            |stream| stream.records,
        )?;
        to.streams(
            "minikv_log_written_bytes",
            "Bytes written to the log",
            streams,
            |stream| stream.bytes,
        )?;
        to.fsyncs(streams)?;

        let groups = &status.groups;
        to.groups(
            "minikv_raft_term",
            "Current Raft term of the group",
            groups,
            |group| group.term,
        )?;
        to.groups(
            "minikv_raft_leader",
            "1 if this node is the leader of the group",
            groups,
            |group| u64::from(group.leads),
        )?;
        to.groups(
            "minikv_raft_applied_index",
            "Index of the last applied Raft entry",
            groups,
            |group| group.applied,
        )?;
        to.groups(
            "minikv_raft_checkpoint_index",
            "Index of the last Raft entry in the latest checkpoint",
            groups,
            |group| group.checkpoint,
        )?;
        to.groups(
            "minikv_group_objects",
            "Number of objects in the group, without audit records",
            groups,
            |group| group.usage.objects,
        )?;
        to.groups(
            "minikv_group_bytes",
            "Total size of all object versions and parts in the group",
            groups,
            |group| group.usage.bytes,
        )
    }
}

struct Encoder<'a, 'b>(&'a mut DescriptorEncoder<'b>);

impl Encoder<'_, '_> {
    fn named(
        &mut self,
        name: &'static str,
        help: &'static str,
        kind: MetricType,
    ) -> Result<MetricEncoder<'_>, fmt::Error> {
        self.0.encode_descriptor(name, help, None, kind)
    }

    fn gauge(&mut self, name: &'static str, help: &'static str, value: u64) -> Encoded {
        let metric = ConstGauge::new(value);
        metric.encode(self.named(name, help, MetricType::Gauge)?)
    }

    /// The encoder adds `_total` to the name.
    fn counter(&mut self, name: &'static str, help: &'static str, value: u64) -> Encoded {
        let metric = ConstCounter::new(value);
        metric.encode(self.named(name, help, MetricType::Counter)?)
    }

    fn streams(
        &mut self,
        name: &'static str,
        help: &'static str,
        streams: [(&'static str, &StreamMetrics); 2],
        value: impl Fn(&StreamMetrics) -> u64,
    ) -> Encoded {
        let mut family = self.named(name, help, MetricType::Counter)?;
        for (stream, metrics) in streams {
            ConstCounter::new(value(metrics))
                .encode(family.encode_family(&OfStream { stream })?)?;
        }
        Ok(())
    }

    /// Limits are reported only for tenants that have one.
    fn tenants(&mut self, tenants: &[TenantUsage]) -> Encoded {
        type Value = fn(&TenantUsage) -> Option<u64>;
        let gauges: [(&'static str, &'static str, Value); 4] = [
            (
                "minikv_tenant_used_bytes",
                "Bytes counted toward the tenant's quota",
                |tenant| Some(tenant.usage.counted().bytes),
            ),
            (
                "minikv_tenant_used_objects",
                "Objects counted toward the tenant's quota",
                |tenant| Some(tenant.usage.counted().objects),
            ),
            (
                "minikv_tenant_limit_bytes",
                "The tenant's storage quota in bytes",
                |tenant| tenant.limit.bytes,
            ),
            (
                "minikv_tenant_limit_objects",
                "The tenant's object count quota",
                |tenant| tenant.limit.objects,
            ),
        ];
        for (name, help, value) in gauges {
            let mut family = self.named(name, help, MetricType::Gauge)?;
            for tenant in tenants {
                let Some(value) = value(tenant) else { continue };
                let label = OfTenant {
                    tenant: tenant.name.clone(),
                };
                ConstGauge::new(value).encode(family.encode_family(&label)?)?;
            }
        }
        Ok(())
    }

    fn run_writes(&mut self, metrics: &NodeMetrics) -> Encoded {
        let help = "Bytes written to SSTables (runs) by checkpoints and merges; the places table is the location index";
        let mut family = self.named("minikv_run_written_bytes", help, MetricType::Counter)?;
        for (table, written) in [
            ("rows", metrics.rows_written),
            ("places", metrics.places_written),
        ] {
            for (by, bytes) in [
                ("checkpoint", written.checkpoints),
                ("merge", written.merges),
            ] {
                ConstCounter::new(bytes).encode(family.encode_family(&RunWrite { table, by })?)?;
            }
        }
        Ok(())
    }

    fn scrubber(&mut self, counts: &ScrubCounts) -> Encoded {
        for (name, help, value) in [
            (
                "minikv_scrub_read_bytes",
                "Bytes read by the scrubber, counting every copy",
                counts.bytes,
            ),
            (
                "minikv_scrub_passes",
                "Completed scrubber passes over all data",
                counts.passes,
            ),
            (
                "minikv_scrub_found",
                "Damaged files, log entries and pieces of object data found by the scrubber",
                counts.found,
            ),
            (
                "minikv_scrub_mended",
                "Pieces of object data repaired from another replica",
                counts.repaired,
            ),
        ] {
            self.counter(name, help, value)?;
        }
        self.gauge(
            "minikv_scrub_last_pass_seconds",
            "Unix time when the last scrubber pass completed, or 0 if none has",
            counts.last_pass_ms / 1000,
        )
    }

    fn lifecycle(&mut self, counts: &LifecycleCounts) -> Encoded {
        for (name, help, value) in [
            (
                "minikv_lifecycle_walks",
                "Scans (walks) of buckets with lifecycle rules; each group scans separately",
                counts.walks,
            ),
            (
                "minikv_lifecycle_seen",
                "Object versions and uploads checked against lifecycle rules",
                counts.seen,
            ),
            (
                "minikv_lifecycle_overtaken",
                "Expired items kept because they changed before they could be removed",
                counts.overtaken,
            ),
            (
                "minikv_lifecycle_protected",
                "Expired items kept because an object lock or bucket snapshot protects them",
                counts.protected,
            ),
            (
                "minikv_lifecycle_waiting",
                "Expired items deferred to the next scan",
                counts.waiting,
            ),
        ] {
            self.counter(name, help, value)?;
        }
        let help = "Items removed by lifecycle rules";
        let mut family = self.named("minikv_lifecycle_removed", help, MetricType::Counter)?;
        for (what, value) in [
            ("object", counts.objects),
            ("noncurrent", counts.noncurrent),
            ("marker", counts.markers),
            ("upload", counts.uploads),
        ] {
            ConstCounter::new(value).encode(family.encode_family(&Removed { what })?)?;
        }
        self.gauge(
            "minikv_lifecycle_last_walk_seconds",
            "Unix time when the last lifecycle scan completed, or 0 if none has",
            counts.last_walk_ms / 1000,
        )?;
        self.gauge(
            "minikv_lifecycle_unreadable_buckets",
            "Buckets whose lifecycle rules cannot be read",
            counts.trouble.len() as u64,
        )
    }

    fn jobs(&mut self, jobs: &[JobStatus]) -> Encoded {
        let help = "Background job errors, including transient errors";
        let mut family = self.named("minikv_job_errors", help, MetricType::Counter)?;
        for job in jobs {
            let label = OfJob { name: job.name };
            ConstCounter::new(job.errors).encode(family.encode_family(&label)?)?;
        }
        let help = "1 if the background job keeps failing; minikv status shows the error";
        let mut family = self.named("minikv_job_failing", help, MetricType::Gauge)?;
        for job in jobs {
            let (label, is_failing) = (OfJob { name: job.name }, !job.failing.is_empty());
            ConstGauge::new(u64::from(is_failing)).encode(family.encode_family(&label)?)?;
        }
        Ok(())
    }

    fn fsyncs(&mut self, streams: [(&'static str, &StreamMetrics); 2]) -> Encoded {
        let help = "Time to write a batch to the log and fsync it";
        let mut family =
            self.named("minikv_fsync_duration_seconds", help, MetricType::Histogram)?;
        for (stream, metrics) in streams {
            let bounds = FSYNC_BOUNDS.into_iter().chain([f64::INFINITY]);
            let buckets: Vec<(f64, u64)> = bounds.zip(metrics.fsyncs).collect();
            let count = metrics.fsyncs.iter().sum();
            let label = OfStream { stream };
            let mut of_stream = family.encode_family(&label)?;
            of_stream.encode_histogram::<NoLabelSet>(
                metrics.fsync_seconds,
                count,
                &buckets,
                None,
            )?;
        }
        Ok(())
    }

    fn groups(
        &mut self,
        name: &'static str,
        help: &'static str,
        groups: &[GroupStatus],
        value: impl Fn(&GroupStatus) -> u64,
    ) -> Encoded {
        let mut family = self.named(name, help, MetricType::Gauge)?;
        for group in groups {
            let label = OfGroup { group: group.id.0 };
            ConstGauge::new(value(group)).encode(family.encode_family(&label)?)?;
        }
        Ok(())
    }
}
