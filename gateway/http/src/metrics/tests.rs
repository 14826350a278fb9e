//! The names and values of the metrics, as a scrape sees them.
#![allow(clippy::unwrap_used)]
use minikv_base::env::disk::Space;
use minikv_base::ids::{GroupId, TenantId};
use minikv_base::jobs::{JobFailure, JobStatus};
use minikv_cluster::kv::{Limit, TenantUsage, Usage};
use minikv_node::{GroupStatus, NodeMetrics, NodeStatus, ScrubCounts};
use minikv_proto::drive::{DriveReport, GroupSurvey};
use minikv_storage::engine::sstable_store::BytesWritten;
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
