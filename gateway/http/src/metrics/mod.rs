//! The registry of Prometheus metrics, and the metrics of requests.
//!
//! Always true:
//! * names follow Prometheus' rules (tested): own prefix, base units, the unit at the end, `_total` on counters only;
//! * names, types and labels are a contract with dashboards (test `names`);
//! * labels have few values: operations, classes of status codes, groups, drives, tenants, targets, sites; never buckets, keys or clients.
//!
//! Elsewhere: the metrics of the whole store and of its first buckets (`minikv_admin::store_metrics`).

mod drives;
pub mod node;
mod outbound;
pub mod process;
pub mod traffic;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use minikv_node::drives::{DirectWriteCounts, DriveMetrics, SnapshotState};
use minikv_service::ops::replication::Replicated;
use minikv_service::outbound::Delivered;
use minikv_service::trace::ExportCounts;
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Metric, Registry};

use self::drives::DriveCollector;
use self::node::{NodeCollector, Reading};
use self::outbound::{Notifications, Replication};
use self::process::Process;
use self::traffic::{TrafficHistory, TrafficSample};

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct Call {
    api: &'static str,
    code_class: &'static str,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct Api {
    api: &'static str,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct Reason {
    reason: &'static str,
}

type Level = Gauge<u64, AtomicU64>;

pub struct Metrics {
    registry: Mutex<Registry>,
    requests: Family<Call, Counter>,
    /// Total number of requests.
    answered: AtomicU64,
    started: Instant,
    traffic: Mutex<TrafficHistory>,
    durations: Family<Api, Histogram, fn() -> Histogram>,
    received: Counter,
    sent: Counter,
    rejected: Family<Reason, Counter>,
    in_flight: Level,
    time_trusted: Level,
    time_expiry_lag: Level,
    audit_records: Counter,
    audit_lost: Counter,
    log_lines: Counter,
    log_lost: Counter,
    traced: Counter,
    trace_lost: Counter,
    notifications: Notifications,
    replication: Replication,
    node: NodeCollector,
    drives: DriveCollector,
}

fn durations() -> Histogram {
    // From half a millisecond (a GET from the page cache) to a minute (a large body over a slow connection).
    Histogram::new([
        0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 20.0,
        60.0,
    ])
}

/// Registers a metric and returns it. The registry adds `_total` to the names of counters.
fn register<M: Metric + Clone>(registry: &mut Registry, name: &str, help: &str, metric: M) -> M {
    registry.register(name, help, metric.clone());
    metric
}

impl Default for Metrics {
    fn default() -> Metrics {
        let mut all = Registry::default();
        all.register_collector(Box::new(Process));
        let node = NodeCollector::default();
        all.register_collector(Box::new(node.clone()));
        let drives = DriveCollector::default();
        all.register_collector(Box::new(drives.clone()));
        let registry = all.sub_registry_with_prefix("minikv");
        registry.register(
            "build",
            "Server version",
            Info::new(vec![("version", env!("CARGO_PKG_VERSION"))]),
        );

        let requests = register(
            registry,
            "s3_requests",
            "Completed S3 requests",
            Family::<Call, Counter>::default(),
        );
        let durations = register(
            registry,
            "s3_request_duration_seconds",
            "S3 request latency, from the request headers to the end of the response",
            Family::<Api, Histogram, fn() -> Histogram>::new_with_constructor(durations),
        );
        let received = register(
            registry,
            "s3_received_bytes",
            "Bytes received in S3 request bodies",
            Counter::default(),
        );
        let sent = register(
            registry,
            "s3_sent_bytes",
            "Bytes sent in S3 response bodies",
            Counter::default(),
        );
        let rejected = register(
            registry,
            "s3_rejected",
            "S3 requests rejected because too many were in progress",
            Family::<Reason, Counter>::default(),
        );
        let in_flight = register(
            registry,
            "s3_inflight_requests",
            "S3 requests in progress",
            Level::default(),
        );
        let time_trusted = register(
            registry,
            "time_trusted",
            "1 if the time is trusted for timestamps, joins and certificates",
            Level::default(),
        );
        let time_expiry_lag = register(
            registry,
            "time_expiry_lag_seconds",
            "How late data expires and unlocks, because the time is not confirmed",
            Level::default(),
        );
        let audit_records = register(
            registry,
            "audit_records",
            "Audit records written to the store",
            Counter::default(),
        );
        let audit_lost = register(
            registry,
            "audit_lost_records",
            "Audit records dropped because they could not be written to the store",
            Counter::default(),
        );
        let log_lines = register(
            registry,
            "access_log_lines",
            "Server access log lines written to their target buckets",
            Counter::default(),
        );
        let log_lost = register(
            registry,
            "access_log_lost_lines",
            "Server access log lines dropped because the buffer was full or the target bucket did not accept them",
            Counter::default(),
        );
        let traced = register(
            registry,
            "traced_requests",
            "Request traces exported to the collector",
            Counter::default(),
        );
        let trace_lost = register(
            registry,
            "trace_lost_requests",
            "Request traces dropped because the queue was full or the collector did not accept them",
            Counter::default(),
        );
        let notifications = Notifications::new(registry);
        let replication = Replication::new(registry);
        let registry = Mutex::new(all);
        Metrics {
            registry,
            requests,
            answered: AtomicU64::new(0),
            started: Instant::now(),
            traffic: Mutex::default(),
            durations,
            received,
            sent,
            rejected,
            in_flight,
            time_trusted,
            time_expiry_lag,
            audit_records,
            audit_lost,
            log_lines,
            log_lost,
            traced,
            trace_lost,
            notifications,
            replication,
            node,
            drives,
        }
    }
}

impl Metrics {
    pub fn request(
        &self,
        api: &'static str,
        status: u16,
        took: Duration,
        received: u64,
        sent: u64,
    ) {
        let code_class = match status {
            100..=199 => "1xx",
            200..=299 => "2xx",
            300..=399 => "3xx",
            400..=499 => "4xx",
            _ => "5xx",
        };
        self.requests.get_or_create(&Call { api, code_class }).inc();
        self.answered.fetch_add(1, Ordering::Relaxed);
        self.durations
            .get_or_create(&Api { api })
            .observe(took.as_secs_f64());
        self.received.inc_by(received);
        self.sent.inc_by(sent);
        let uptime = self.started.elapsed().as_secs();
        self.traffic.lock().add(uptime, status, took);
    }

    pub fn recent_traffic(&self, now: u64) -> Vec<TrafficSample> {
        self.traffic
            .lock()
            .samples(self.started.elapsed().as_secs(), now)
    }

    /// S3 requests since startup.
    pub fn answered(&self) -> u64 {
        self.answered.load(Ordering::Relaxed)
    }

    /// Counts an S3 request that was rejected with SlowDown without being handled.
    pub fn slow_down(&self) {
        let reason = "slow_down";
        self.rejected.get_or_create(&Reason { reason }).inc();
    }

    pub fn time(&self, is_trusted: bool, expiry_lag: Duration) {
        self.time_expiry_lag.set(expiry_lag.as_secs());
        self.time_trusted.set(is_trusted.into());
    }

    pub fn in_flight(&self, requests: usize) {
        self.in_flight.set(requests as u64);
    }

    /// Both values are totals since startup.
    pub fn audit(&self, records: u64, lost: u64) {
        self.audit_records.inner().store(records, Ordering::Relaxed);
        self.audit_lost.inner().store(lost, Ordering::Relaxed);
    }

    /// Both values are totals since startup.
    pub fn access_logs(&self, lines: u64, lost: u64) {
        self.log_lines.inner().store(lines, Ordering::Relaxed);
        self.log_lost.inner().store(lost, Ordering::Relaxed);
    }

    /// Totals since startup.
    pub fn traces(&self, counts: ExportCounts) {
        self.traced.inner().store(counts.sent, Ordering::Relaxed);
        let lost = self.trace_lost.inner();
        lost.store(counts.lost, Ordering::Relaxed);
    }

    pub fn notifications(&self, targets: &[Delivered]) {
        // The lock keeps concurrent scrapes from seeing the lag gauges before they are refilled.
        let _registry = self.registry.lock();
        self.notifications.set(targets);
    }

    pub fn dropped_events(&self, counts: Vec<(String, u64)>) {
        self.notifications.set_dropped(counts);
    }

    pub fn replication(&self, sites: &[Replicated]) {
        // As in `notifications`.
        let _registry = self.registry.lock();
        self.replication.set(sites);
    }

    pub fn node(&self, reading: Reading) {
        self.node.read(reading);
    }

    pub fn drives(&self, metrics: DriveMetrics) {
        self.drives.set(metrics);
    }

    pub fn direct_writes(&self, counts: DirectWriteCounts) {
        self.drives.set_direct_writes(counts);
    }

    pub fn snapshots(&self, state: Option<SnapshotState>) {
        self.drives.set_snapshots(state);
    }

    pub fn text(&self) -> Result<String, std::fmt::Error> {
        let mut text = String::new();
        encode(&mut text, &self.registry.lock())?;
        Ok(text)
    }
}

#[cfg(test)]
mod tests;
