//! `minikv verify`, `repair` and `compact` on real servers and real files.

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use cluster::Cluster;
use process::{Server, fails, ok, run, text};
use serde_json::Value;

use crate::cluster::world as cluster;
use crate::process;

/// Flips a bit at this position of a file while the server has it open.
fn flip(file: &Path, at: u64) {
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .open(file)
        .unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 4], at).unwrap();
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let mut all: Vec<PathBuf> = std::fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    all.sort();
    all
}

/// Flips a bit of `needle` in each log file that contains it.
fn damage_in_log(data_dir: &Path, needle: &[u8]) {
    let files = files(&data_dir.join("log")).into_iter();
    let damaged = files.filter(|file| match find(&std::fs::read(file).unwrap(), needle) {
        Some(at) => {
            flip(file, at as u64 + 3);
            true
        }
        None => false,
    });
    assert!(damaged.count() > 0, "these bytes are in no log");
}

/// Most of a segment is empty.
fn find(bytes: &[u8], needle: &[u8]) -> Option<usize> {
    let blocks = bytes.chunks(4096).enumerate();
    let used = blocks.filter(|(_, block)| **block != [0; 4096][..block.len()]);
    let mut starts = used.flat_map(|(at, block)| at * 4096..at * 4096 + block.len());
    starts.find(|at| bytes[*at..].starts_with(needle))
}

fn json(dir: &Path, args: &[&str]) -> Value {
    serde_json::from_slice(&run(dir, &[args, &["--json"]].concat()).stdout).unwrap()
}

/// A store keeps two copies of its rows. Reading finds a damaged file, and a repair restores it.
#[test]
#[ignore = "slow"]
fn verify_finds_a_damaged_file_and_repair_uses_its_mirror_copy() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    std::fs::write(dir.join("file"), "some words").unwrap();
    let server = Server::start_node(dir, &[]);
    for key in 0..20 {
        ok(dir, &["put", &format!("kv/{key}"), "file"]);
    }
    // A clean shutdown writes checkpoints.
    assert_eq!(server.stop().0, Some(0));
    let _server = Server::start_node(dir, &[]);
    assert!(ok(dir, &["verify", "--deep"]).contains("no damage"));

    let groups = files(&dir.join("minikv-data/groups"));
    let is_run = |file: &PathBuf| file.extension().is_some_and(|end| end == "run");
    let mut runs = groups.iter().flat_map(|group| files(group));
    let damaged = runs.rfind(is_run).unwrap();
    flip(&damaged, 40);
    let name = damaged.file_name().unwrap().to_str().unwrap();
    let (code, advice) = fails(dir, &["verify", "--deep"]);
    assert!(advice.contains("minikv repair"), "{advice}");
    let report = json(dir, &["repair"]);
    assert_eq!(code, 1);
    assert!(
        // Repair starts as soon as damage is found, so the second command may find the file already
        // repaired.
        report["damage"]
            .as_array()
            .unwrap()
            .iter()
            .all(|bad| bad["repaired"] == true),
        "{report:#}"
    );
    let healed = json(dir, &["status"])["healed"].to_string();
    assert!(healed.contains(name), "{name}: {healed}");
    assert!(ok(dir, &["verify", "--deep"]).contains("no damage"));
}

/// A standalone store has one copy of each object. It names the lost object and says what to do.
#[test]
fn verify_names_the_damaged_object() {
    if process::five_nodes::skips("damages the only copy") {
        return;
    }
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let words = "the words that a bad sector takes away. ".repeat(10_000);
    std::fs::write(dir.join("large"), &words).unwrap();
    std::fs::write(dir.join("other"), "other words").unwrap();
    let _server = Server::start(dir, &[]);
    ok(dir, &["put", "demo/a.jpg", "large"]);
    ok(dir, &["put", "demo/b.jpg", "other"]);
    assert!(ok(dir, &["verify", "--deep"]).contains("no damage"));

    damage_in_log(
        &dir.join("minikv-data"),
        b"the words that a bad sector takes away. the",
    );
    // The damage cannot be detected without reading the data.
    assert!(ok(dir, &["verify"]).contains("no damage"));
    let report = run(dir, &["verify", "--deep"]);
    let said = text(&report.stdout);
    assert_eq!(report.status.code(), Some(1), "{said}");
    assert!(
        said.contains("demo/a.jpg") && !said.contains("b.jpg"),
        "{said}"
    );
    let advice = text(&report.stderr);
    assert!(
        advice.contains("restore it from a backup") && !advice.contains("minikv repair"),
        "{advice}"
    );
    // Now it is known.
    let report = json(dir, &["verify"]);
    assert_eq!(report["damage"][0]["object"], "demo/a.jpg", "{report:#}");
    let (code, advice) = fails(dir, &["repair"]);
    assert!(
        code == 1 && advice.contains("write the object again"),
        "{advice}"
    );

    ok(dir, &["put", "demo/a.jpg", "large"]);
    assert!(ok(dir, &["repair"]).contains("no damage"));
}

/// An operator who has deleted a lot and needs the space does not have to wait for the next round.
#[test]
fn compact_frees_the_space_of_overwritten_objects() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    std::fs::write(dir.join("file"), vec![7; 6 << 20]).unwrap();
    let settings = [
        ("MINIKV_STORE_RELEASE_AFTER_SECONDS", "0"),
        ("MINIKV_STORE_COMPACT_EVERY_SECONDS", "3600"),
    ];
    let _server = Server::start_with(dir, &[], &settings).unwrap();
    for _ in 0..8 {
        ok(dir, &["put", "kv/same", "file"]);
    }
    // Sweeps release the old bytes one after the other.
    let deadline = Instant::now() + Duration::from_secs(60);
    let mut freed = 0;
    while freed < 20 << 20 {
        assert!(Instant::now() < deadline, "only {freed} bytes were freed");
        let others = process::five_nodes::other_nodes(dir);
        for node in others.iter().map(|(home, _)| &**home).chain([dir]) {
            freed += json(node, &["compact"])["freed_bytes"].as_u64().unwrap();
        }
        std::thread::sleep(Duration::from_millis(300));
    }
    ok(dir, &["get", "kv/same", "back"]);
}

/// Another node has the bytes that were lost to a bad sector.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn repair_fetches_damaged_objects_from_other_nodes() {
    let cluster = Cluster::start().await;
    let words = "words that three disks have. ".repeat(20_000);
    let s3 = cluster.server(0).s3();
    let made = s3.create_bucket("demo").await;
    assert!(made.ok().is_some(), "{}", made.tell());
    let put = s3.put("demo", "a.jpg", words.clone().into()).await;
    assert!(put.ok().is_some(), "{}", put.tell());
    damage_in_log(
        &cluster.setups[1].data_dir,
        b"words that three disks have. words",
    );
    let report = cluster.server(1).command(&["repair"]).unwrap();
    let damage = report["damage"].as_array().unwrap();
    let is_named = damage.iter().any(|bad| bad["object"] == "demo/a.jpg");
    assert!(is_named, "{report:#}");
    assert!(
        damage.iter().all(|bad| bad["repaired"] == true),
        "{report:#}"
    );
    let after = cluster.server(1).command(&["verify", "--deep"]).unwrap();
    assert_eq!(after["damage"], serde_json::json!([]), "{after:#}");
    let got = cluster.server(1).s3().get("demo", "a.jpg").await;
    assert_eq!(got.ok().unwrap().body, words);
}

/// A node that returns leads no groups for about a minute, unless an operator rebalances.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn rebalance_returns_leadership_to_a_node_that_was_offline() {
    let mut cluster = Cluster::start().await;
    cluster.kill(1);
    // Its groups elect other leaders.
    let led = |cluster: &Cluster, node: u64| {
        let status = cluster.status();
        let groups = status["groups"].as_array().unwrap().clone();
        groups
            .iter()
            .filter(|group| group["leader"] == node)
            .count()
    };
    let deadline = Instant::now() + Duration::from_secs(30);
    while led(&cluster, 2) > 0 {
        assert!(Instant::now() < deadline, "a dead node still leads");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    cluster.restart(1).await;
    cluster.whole().await;
    let plan = cluster.any().command(&["rebalance"]).unwrap();
    assert!(plan["leaders"].as_array().unwrap().len() >= 2, "{plan:#}");
    // A node that has just come back may miss an election.
    while led(&cluster, 2) < 2 {
        assert!(
            Instant::now() < deadline + Duration::from_secs(30),
            "{:#}",
            cluster.status()
        );
        cluster.any().command(&["rebalance", "--yes"]).unwrap();
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

#[test]
fn doctor_checks_a_server_and_leaves_nothing_behind() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let server = Server::start_node(dir, &[]);
    let said = ok(dir, &["doctor"]);
    for name in [
        "room", "fsync", "files", "server", "clocks", "objects", "backups",
    ] {
        assert!(said.contains(&format!("  {name}")), "{name}: {said}");
    }
    assert!(!said.contains("https"), "{said}");
    assert!(!ok(dir, &["bucket", "ls"]).contains("doctor"));
    server.stop();
    let (code, words) = fails(dir, &["doctor"]);
    assert!(code == 1 && words.contains("2 checks fail"), "{words}");
}
