//! The summary of a single node in commands and metrics.
//!
//! Elsewhere: clusters and small disks (`compat-tests/faults/accidents/test_summary.py`).

use minikv_tests::Poller;

use crate::process::{Server, http, ok};

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part} is missing in\n{text}");
}

#[test]
fn status_verify_and_metrics_count_no_audit_records() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::spawn(dir, &[], &[]).unwrap();
    for (key, content) in [("demo/a", "abc"), ("demo/empty", "")] {
        std::fs::write(dir.join("file"), content).unwrap();
        ok(dir, &["put", key, "file"]);
    }
    ok(dir, &["bucket", "create", "audited"]);
    let metrics = || http(&server.http, "GET", "/metrics", &[], b"").1;
    Poller::within_secs(120).until_blocking("the trail has records", || {
        let text = metrics();
        !text.contains("\nminikv_audit_records_total 0\n")
            && text.contains("\nminikv_store_objects 2\n")
    });
    let text = metrics();
    let of_groups = text
        .lines()
        .filter(|line| line.starts_with("minikv_group_objects"));
    let counts = of_groups.map(|line| line.split_once(' ').unwrap().1.parse::<u64>().unwrap());
    assert_eq!(counts.sum::<u64>(), 2);
    assert!(ok(dir, &["verify"]).starts_with("2 objects checked"));
    let status = ok(dir, &["status"]);
    assert!(
        status.starts_with("health    The server is online"),
        "{status}"
    );
    assert_has(
        &status,
        "used by 2 objects\nmay fail  nothing (one copy of the data)\nbackup    none recorded\n",
    );
}

#[test]
fn public_metrics_name_no_bucket() {
    let home = tempfile::tempdir().unwrap();
    let server = Server::spawn(home.path(), &[], &[("MINIKV_PUBLIC_METRICS", "true")]).unwrap();
    ok(home.path(), &["bucket", "create", "payroll"]);
    Poller::within_secs(120).until_blocking("a local scrape lists the bucket", || {
        let (_, local) = http(&server.http, "GET", "/metrics", &[], b"");
        local.contains("\nminikv_bucket_used_bytes{bucket=\"payroll\"} 0\n")
    });
    let (_, proxied) = http(
        &server.http,
        "GET",
        "/metrics",
        &[("Via", "1.1 proxy")],
        b"",
    );
    assert_has(&proxied, "minikv_store_nodes_down");
    assert!(!proxied.contains("payroll"), "{proxied}");
}

#[test]
#[cfg(target_os = "linux")]
fn store_on_tmpfs_serves_but_is_not_healthy() {
    let home = tempfile::tempdir_in("/dev/shm").unwrap();
    let dir = home.path();
    let variables = [
        ("MINIKV_TEST_ANY_FILE_SYSTEM", ""),
        ("MINIKV_STORE_SEGMENT_MIB", "1"),
    ];
    let _server = crate::process::Server::spawn(dir, &[], &variables).unwrap();
    crate::groups::cli(dir, "health");
    let status = crate::process::text(&crate::process::run(dir, &["status"]).stdout);
    assert!(status.contains("its data is lost at a reboot"), "{status}");
    assert!(!status.contains("healthy"), "{status}");
}
