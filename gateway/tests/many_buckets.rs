//! `tenant export` and a purge handle several buckets at a time.

use std::fs;
use std::path::Path;

use crate::groups::cli;
use crate::import::relay::{Action, Gathering, Relay};
use crate::process::signed::Key;
use crate::process::{self, Server, all_metrics};

/// Creates the suspended tenant `acme`. Its first `filled` buckets have an object each.
fn create_tenant(dir: &Path, buckets: usize, filled: usize) {
    let declare = |number| format!("[[buckets]]\nname = 'acme-{number}'\ntenant = 'acme'\n");
    let buckets: String = (0..buckets).map(declare).collect();
    fs::write(
        dir.join("state.toml"),
        format!("[[tenants]]\nname = 'acme'\n{buckets}"),
    )
    .unwrap();
    cli(dir, "apply state.toml");
    let put = |number| serde_json::json!({ "put": format!("acme-{number}/key"), "value": "value" });
    let batch = serde_json::json!({ "do": Vec::from_iter((0..filled).map(put)) });
    fs::write(dir.join("batch.json"), batch.to_string()).unwrap();
    cli(dir, "batch batch.json");
    cli(dir, "tenant suspend acme");
}

#[test]
fn tenant_export_reads_several_buckets_at_a_time() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    create_tenant(dir, 12, 12);
    for summary in ["12 written", "12 already present"] {
        let (listings, reads) = (Gathering::new(12), Gathering::new(8));
        let arrivals = (listings.clone(), reads.clone());
        let relay = Relay::start(&server.s3, move |head| match head.lines().next().unwrap() {
            line if line.contains("list-type") => arrivals.0.join(),
            line if line.contains("/key") => arrivals.1.join(),
            _ => Action::Forward,
        });
        let flags = relay.flags(&Key::of_root(dir));
        let line = format!(
            "tenant export acme out {flags} --http-endpoint http://{}",
            server.http
        );
        let said = cli(dir, &line);
        assert!(said.contains(summary), "{said}");
        assert!(listings.is_complete());
        assert_eq!(reads.is_complete(), summary == "12 written");
    }
    assert_eq!(fs::read(dir.join("out/acme-11/key")).unwrap(), b"value");
}

#[test]
#[ignore = "slow"]
fn purged_buckets_share_fsyncs() {
    if process::five_nodes::skips("counts one node's fsyncs") {
        return;
    }
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start(dir, &[]);
    let (buckets, alone) = (100, 20);
    create_tenant(dir, buckets + alone, 1);
    let fsyncs = || -> usize {
        let metrics = all_metrics(dir, &server);
        let counts = metrics
            .lines()
            .filter(|line| line.starts_with("minikv_fsync_duration_seconds_count"));
        counts
            .map(|line| line.rsplit(' ').next().unwrap().parse::<usize>().unwrap())
            .sum()
    };
    let (root, before) = (Key::of_root(dir), fsyncs());
    for number in buckets..buckets + alone {
        let path = format!("/acme%3Aacme-{number}");
        assert_eq!(root.send(&server.s3, "s3", "DELETE", &path, b"").0, 204);
    }
    let one_by_one = (fsyncs() - before) * buckets / alone;
    let before = fsyncs();
    cli(dir, "tenant delete acme --purge --yes");
    let together = fsyncs() - before;
    assert!(
        5 * together < 2 * one_by_one,
        "{together} fsyncs; one by one: {one_by_one}"
    );
    assert!(!cli(dir, "bucket ls").contains("acme-"));
}
