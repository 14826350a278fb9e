//! `/metrics`: Prometheus metrics, in OpenMetrics format if the client requests it, and otherwise
//! in the classic format.
//!
//! Always true:
//! * names follow Prometheus' rules (tested): own prefix, base units, the unit at the end, `_total` on counters only;
//! * names, types and labels are a contract with dashboards (test `names`);
//! * labels have few values: operations, classes of status codes, groups, drives, tenants, targets, sites; never buckets, keys or clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::principal::Principal;
use minikv_node::drives::DriveMetrics;
use minikv_service::ops::replication::Replicated;
use minikv_service::ops::usage_of_tenants;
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
use prometheus_client::registry::Registry;

use super::HttpState;
use super::classic_metrics::classic;
use super::drives::metrics::DriveCollector;
use super::health::is_ready;
use super::node_metrics::{NodeCollector, Reading};
use super::process::Process;
use super::traffic::{TrafficHistory, TrafficSample};

const OPEN_METRICS: &str = "application/openmetrics-text";
const OPEN_METRICS_1: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const CLASSIC: &str = "text/plain; version=0.0.4; charset=utf-8";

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

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct Site {
    site: String,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct Target {
    target: String,
}

type Level = Gauge<u64, AtomicU64>;

/// Delivery metrics for the targets that this node delivers to.
#[derive(Clone, Default)]
struct Notifications {
    delivered: Family<Target, Counter>,
    failed: Family<Target, Counter>,
    gaps: Family<Target, Counter>,
    lag: Family<Target, Gauge<f64, AtomicU64>>,
}

/// What this node has replicated to other stores.
#[derive(Clone, Default)]
struct Replication {
    sent: Family<Site, Counter>,
    failed: Family<Site, Counter>,
    refused: Family<Site, Counter>,
    skipped: Family<Site, Counter>,
    lag: Family<Site, Gauge<f64, AtomicU64>>,
}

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

impl Default for Metrics {
    fn default() -> Metrics {
        let mut all = Registry::default();
        all.register_collector(Box::new(Process));
        let node = NodeCollector::default();
        all.register_collector(Box::new(node.clone()));
        let drives = DriveCollector::default();
        all.register_collector(Box::new(drives.clone()));
        let ours = all.sub_registry_with_prefix("minikv");
        ours.register(
            "build",
            "Server version",
            Info::new(vec![("version", env!("CARGO_PKG_VERSION"))]),
        );

        // The registry adds `_total` to counters.
        macro_rules! named {
            ($name:literal, $help:literal, $metric:expr) => {{
                let metric = $metric;
                ours.register($name, $help, metric.clone());
                metric
            }};
        }
        let requests = named!(
            "s3_requests",
            "Completed S3 requests",
            Family::<Call, Counter>::default()
        );
        let durations = named!(
            "s3_request_duration_seconds",
            "S3 request latency, from the request headers to the end of the response",
            Family::<Api, Histogram, fn() -> Histogram>::new_with_constructor(durations)
        );
        let received = named!(
            "s3_received_bytes",
            "Bytes received in S3 request bodies",
            Counter::default()
        );
        let sent = named!(
            "s3_sent_bytes",
            "Bytes sent in S3 response bodies",
            Counter::default()
        );
        let rejected = named!(
            "s3_rejected",
            "S3 requests rejected because too many were in progress",
            Family::<Reason, Counter>::default()
        );
        let in_flight = named!(
            "s3_inflight_requests",
            "S3 requests in progress",
            Level::default()
        );
        let audit_records = named!(
            "audit_records",
            "Audit records written to the store",
            Counter::default()
        );
        let audit_lost = named!(
            "audit_lost_records",
            "Audit records dropped because they could not be written to the store",
            Counter::default()
        );
        let log_lines = named!(
            "access_log_lines",
            "Server access log lines written to their target buckets",
            Counter::default()
        );
        let log_lost = named!(
            "access_log_lost_lines",
            "Server access log lines dropped because the buffer was full or the target bucket did not accept them",
            Counter::default()
        );
        let traced = named!(
            "traced_requests",
            "Request traces exported to the collector",
            Counter::default()
        );
        let trace_lost = named!(
            "trace_lost_requests",
            "Request traces dropped because the queue was full or the collector did not accept them",
            Counter::default()
        );
        let notifications = Notifications {
            delivered: named!(
                "notification_delivered_events",
                "Events delivered to the target",
                Family::default()
            ),
            failed: named!(
                "notification_failed_requests",
                "Failed requests to the target; these are retried",
                Family::default()
            ),
            gaps: named!(
                "notification_gaps",
                "Number of times events were lost because the target was offline for too long",
                Family::default()
            ),
            lag: named!(
                "notification_lag_seconds",
                "Age of the oldest event not yet delivered to the target",
                Family::default()
            ),
        };
        let replication = Replication {
            sent: named!(
                "replication_sent_versions",
                "Versions, delete markers and tag changes replicated to the site",
                Family::default()
            ),
            failed: named!(
                "replication_failed_attempts",
                "Failed attempts to replicate a version; most are retried",
                Family::default()
            ),
            refused: named!(
                "replication_refused_versions",
                "Versions permanently rejected by the site; only a resync retries them",
                Family::default()
            ),
            skipped: named!(
                "replication_skipped_versions",
                "Versions skipped because they are encrypted with a customer-provided key (SSE-C)",
                Family::default()
            ),
            lag: named!(
                "replication_lag_seconds",
                "Age of the oldest change not yet replicated to the site",
                Family::default()
            ),
        };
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

    pub(super) fn recent_traffic(&self, now: u64) -> Vec<TrafficSample> {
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
        // Clear the lag gauges, so that a removed target does not keep its last value. The lock
        // keeps concurrent scrapes from seeing them before they are refilled.
        let _registry = self.registry.lock();
        self.notifications.lag.clear();
        for told in targets {
            let target = Target {
                target: told.target.clone(),
            };
            for (counter, value) in [
                (&self.notifications.delivered, told.delivered),
                (&self.notifications.failed, told.failed),
                (&self.notifications.gaps, told.gaps),
            ] {
                let counter = counter.get_or_create(&target);
                counter.inner().store(value, Ordering::Relaxed);
            }
            let lag = told.lag_ms as f64 / 1_000.0;
            self.notifications.lag.get_or_create(&target).set(lag);
        }
    }

    pub fn replication(&self, sites: &[Replicated]) {
        // As in `notifications`.
        let _registry = self.registry.lock();
        self.replication.lag.clear();
        for told in sites {
            let site = Site {
                site: told.site.clone(),
            };
            let own = &self.replication;
            for (counter, value) in [
                (&own.sent, told.sent),
                (&own.failed, told.failed),
                (&own.refused, told.given_up),
                (&own.skipped, told.skipped),
            ] {
                let counter = counter.get_or_create(&site);
                counter.inner().store(value, Ordering::Relaxed);
            }
            let lag = told.lag_ms as f64 / 1_000.0;
            own.lag.get_or_create(&site).set(lag);
        }
    }

    pub fn node(&self, reading: Reading) {
        self.node.read(reading);
    }

    pub fn drives(&self, metrics: DriveMetrics) {
        self.drives.set(metrics);
    }

    pub fn text(&self) -> Result<String, std::fmt::Error> {
        let mut text = String::new();
        encode(&mut text, &self.registry.lock())?;
        Ok(text)
    }
}

/// A group without a quorum must not hold up the other metrics.
const USAGE_TIMEOUT: Duration = Duration::from_secs(1);

pub async fn scrape(State(state): State<Arc<HttpState>>, headers: HeaderMap) -> Response {
    let node = state.probes.node();
    let root = Caller::alone(Principal::root(""));
    let tenants = usage_of_tenants(&state.operations, &root);
    let tenants = tokio::time::timeout(USAGE_TIMEOUT, tenants).await;
    state.metrics.node(Reading {
        ready: is_ready(&state.probes.checks()),
        status: node.status().await,
        metrics: node.metrics(),
        tenants: tenants.ok().and_then(Result::ok).unwrap_or_default(),
    });
    if node.drives().has_drives() {
        state.metrics.drives(node.drives().metrics());
    }
    state.metrics.in_flight((state.s3_in_flight)());
    if let Some(audit) = &state.audit {
        state.metrics.audit(audit.written(), audit.lost());
    }
    let logs = state.operations.access_logs();
    state.metrics.access_logs(logs.written(), logs.lost());
    state.metrics.traces(state.requests.counts());
    let delivered = state.operations.outbound().delivered();
    state.metrics.notifications(&delivered);
    let replicated = state.operations.replications();
    let now_ms = state.operations.now_ms();
    state.metrics.replication(&replicated.counted(now_ms));
    match state.metrics.text() {
        Ok(text) if asks_for_open_metrics(&headers) => {
            ([(header::CONTENT_TYPE, OPEN_METRICS_1)], text).into_response()
        }
        Ok(text) => ([(header::CONTENT_TYPE, CLASSIC)], classic(&text)).into_response(),
        Err(_) => axum::http::StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

fn asks_for_open_metrics(headers: &HeaderMap) -> bool {
    let accepted = headers.get_all(header::ACCEPT).iter();
    accepted
        .filter_map(|value| value.to_str().ok())
        .any(|value| value.contains(OPEN_METRICS))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_base::env::disk::Space;
    use minikv_base::ids::{GroupId, TenantId};
    use minikv_base::jobs::{JobFailure, JobStatus};
    use minikv_cluster::kv::{Limit, TenantUsage, Usage};
    use minikv_node::{GroupStatus, NodeMetrics, NodeStatus, ScrubCounts};
    use minikv_proto::drive::{DriveReport, GroupSurvey};
    use minikv_storage::engine::run_store::BytesWritten;
    use minikv_storage::log::StreamMetrics;

    use super::*;

    fn scraped() -> String {
        let metrics = Metrics::default();
        metrics.request("PutObject", 200, Duration::from_millis(3), 10, 0);
        metrics.request("GetObject", 404, Duration::from_millis(1), 0, 300);
        metrics.slow_down();
        metrics.notifications(&[Delivered {
            target: "hooks".to_owned(),
            delivered: 17,
            lag_ms: 1_500,
            ..Delivered::default()
        }]);
        metrics.replication(&[Replicated {
            site: "away".to_owned(),
            sent: 18,
            lag_ms: 2_500,
            ..Replicated::default()
        }]);
        let drive = DriveReport {
            path: "/mnt/\"d\\1\"\n".to_owned(),
            free: 19,
            ..DriveReport::default()
        };
        let survey = |drive_tolerance| GroupSurvey {
            loose_bytes: 10,
            drive_tolerance,
            ..GroupSurvey::default()
        };
        metrics.drives(DriveMetrics {
            drives: vec![(Some(1), drive)],
            groups: [Some(2), None, Some(1)].map(survey).into(),
            ..DriveMetrics::default()
        });
        let stream = StreamMetrics {
            batches: 3,
            fsyncs: [1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1],
            fsync_seconds: 2.5,
            ..StreamMetrics::default()
        };
        let group = GroupStatus {
            id: GroupId(1),
            ready: true,
            leads: true,
            term: 2,
            applied: 3,
            checkpoint: 1,
            usage: Usage::default(),
            trouble: None,
        };
        let status = NodeStatus {
            node_id: 1,
            boot: 1,
            groups: vec![group],
            damage: vec![],
            repaired: vec![],
            replayed: 0,
            disk: Some(Space {
                capacity: 10,
                free: 5,
            }),
            room: true,
            stalled: false,
            log_bytes: 7,
            log_live_bytes: 6,
            jobs: vec![JobStatus {
                name: "sweep",
                errors: 7,
                failing: vec![JobFailure {
                    scope: None,
                    duration: std::time::Duration::from_secs(40),
                    attempts: 5,
                    error: "no leader".to_owned(),
                }],
            }],
            lifecycle: Default::default(),
        };
        metrics.node(Reading {
            ready: true,
            status,
            metrics: NodeMetrics {
                meta: stream.clone(),
                blob: StreamMetrics::default(),
                log_bytes: 7,
                log_live_bytes: 6,
                applied: vec![(1, 3)],
                checkpoints: 2,
                overlay_bytes: 9,
                rows_written: BytesWritten {
                    checkpoints: 11,
                    merges: 12,
                },
                places_written: BytesWritten::default(),
                compaction_moved: 13,
                scrub: ScrubCounts {
                    repaired: 14,
                    ..ScrubCounts::default()
                },
            },
            tenants: vec![TenantUsage {
                id: TenantId(1),
                name: "acme".to_owned(),
                usage: Usage {
                    bytes: 15,
                    ..Usage::default()
                },
                limit: Limit {
                    bytes: Some(16),
                    objects: None,
                },
                buckets: Vec::new(),
            }],
        });
        metrics.text().unwrap()
    }

    #[test]
    fn lag_of_a_removed_target_or_site_is_no_longer_reported() {
        let metrics = Metrics::default();
        metrics.notifications(&[Delivered::default()]);
        metrics.replication(&[Replicated::default()]);
        let lags = || metrics.text().unwrap().matches("_lag_seconds{").count();
        assert_eq!(lags(), 2);
        metrics.notifications(&[]);
        metrics.replication(&[]);
        assert_eq!(lags(), 0);
    }

    /// The rules of prometheus.io/docs/practices/naming.
    #[test]
    fn metric_names_follow_prometheus_conventions() {
        let text = scraped();
        let mut names = 0;
        for line in text.lines().filter_map(|line| line.strip_prefix("# TYPE ")) {
            let (name, kind) = line.split_once(' ').unwrap();
            names += 1;
            assert!(
                name.starts_with("minikv_") || name.starts_with("process_"),
                "{name} lacks the minikv_ or process_ prefix"
            );
            assert!(
                name.chars()
                    .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_'),
                "{name}"
            );
            assert!(
                !name.ends_with("_total"),
                "{name}: the registry adds _total to counters"
            );
            for unit in [
                "_ms",
                "_millis",
                "_milliseconds",
                "_micros",
                "_us",
                "_kb",
                "_mb",
                "_kib",
                "_mib",
                "_count",
            ] {
                assert!(!name.ends_with(unit), "{name}: base units only");
            }
            if kind == "histogram" {
                assert!(
                    name.ends_with("_seconds") || name.ends_with("_bytes"),
                    "{name} has no unit"
                );
            }
            if kind == "counter" {
                assert!(
                    text.contains(&format!("\n{name}_total")),
                    "{name} has no sample"
                );
            }
        }
        assert!(names > 20, "{names} metrics");
        assert!(text.ends_with("# EOF\n"));
    }

    #[test]
    fn requests_are_counted_by_operation_and_class() {
        let text = scraped();
        for line in [
            "minikv_s3_requests_total{api=\"PutObject\",code_class=\"2xx\"} 1",
            "minikv_s3_requests_total{api=\"GetObject\",code_class=\"4xx\"} 1",
            "minikv_s3_received_bytes_total 10",
            "minikv_s3_sent_bytes_total 300",
            "minikv_s3_rejected_total{reason=\"slow_down\"} 1",
            "minikv_raft_applied_index{group=\"1\"} 3",
            "minikv_log_batches_total{stream=\"meta\"} 3",
            "minikv_fsync_duration_seconds_bucket{le=\"0.00025\",stream=\"meta\"} 2",
            "minikv_fsync_duration_seconds_bucket{le=\"+Inf\",stream=\"meta\"} 3",
            "minikv_fsync_duration_seconds_count{stream=\"meta\"} 3",
            "minikv_checkpoints_total 2",
            r#"minikv_drive_free_bytes{drive="1",path="/mnt/\"d\\1\"\n"} 19"#,
            "minikv_erasure_loose_bytes 30",
            "minikv_erasure_drive_tolerance 1",
            "minikv_job_errors_total{name=\"sweep\"} 7",
            "minikv_job_failing{name=\"sweep\"} 1",
            "minikv_run_written_bytes_total{table=\"rows\",by=\"merge\"} 12",
            "minikv_compaction_moved_bytes_total 13",
            "minikv_scrub_mended_total 14",
            "minikv_tenant_used_bytes{tenant=\"acme\"} 15",
            "minikv_tenant_limit_bytes{tenant=\"acme\"} 16",
            "minikv_notification_delivered_events_total{target=\"hooks\"} 17",
            "minikv_notification_lag_seconds{target=\"hooks\"} 1.5",
            "minikv_replication_sent_versions_total{site=\"away\"} 18",
            "minikv_replication_lag_seconds{site=\"away\"} 2.5",
        ] {
            assert!(text.contains(line), "{line} is missing in\n{text}");
        }
        assert!(text.contains("minikv_build_info{version="));
        assert!(text.contains("process_resident_memory_bytes "));
    }
}
