//! Drives and nodes are lost, and no object is.
//!
//! All drives of these tests are on one file system, which counts as one failure. Redundancy is therefore shown by
//! losing more drives, not by the tolerance that the server reports.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use minikv_tests::Poller;
use minikv_tests::load::LoadHistory;
use serde_json::Value;

use super::starts::{SIX, names, refusal, start, wipe};
use crate::cluster::world::{self, Cluster, invitation, set, verify};
use crate::process::{Server, ok, run, text};

const SIZES: [usize; 4] = [100, 70_000, 200_000, 600_000];

fn content(size: usize) -> String {
    (0..size / 8)
        .map(|at| format!("{:07}\n", at + size))
        .collect()
}

/// Runs commands against the server whose data directory is `.1`.
#[derive(Clone, Copy)]
struct Commands<'a>(&'a Path, &'a str);

impl Commands<'_> {
    fn ok(self, args: &[&str]) -> String {
        ok(self.0, &[args, &["--data-dir", self.1]].concat())
    }

    fn status(self) -> Result<Value, String> {
        let output = run(
            self.0,
            &["erasure", "status", "--json", "--data-dir", self.1],
        );
        serde_json::from_slice(&output.stdout).map_err(|_| text(&output.stderr))
    }

    fn fill_and_pack(self) {
        for size in SIZES {
            std::fs::write(self.0.join("value"), content(size)).unwrap();
            self.ok(&["put", &format!("k{size}"), "./value"]);
        }
        self.ok(&["drive", "flush"]);
    }

    fn read_all(self) {
        for size in SIZES {
            assert!(
                self.ok(&["get", &format!("k{size}")]) == content(size),
                "k{size}"
            );
        }
    }
}

fn wait_for(
    status: impl Fn() -> Result<Value, String>,
    is_reached: impl Fn(&Value) -> bool,
) -> Value {
    Poller::within_secs(120)
        .every_ms(300)
        .until_blocking("the status is as expected", || match status() {
            Ok(status) if is_reached(&status) => Ok(status),
            other => Err(format!("{other:#?}")),
        })
}

fn drives(status: &Value) -> impl Iterator<Item = &Value> {
    status["drives"].as_array().unwrap().iter()
}

fn online(status: &Value) -> usize {
    drives(status)
        .filter(|drive| drive["state"] == "online")
        .count()
}

fn drive_at<'a>(status: &'a Value, path: &Path) -> &'a Value {
    let found = drives(status).find(|drive| drive["path"] == path.to_str().unwrap());
    found.unwrap_or_else(|| panic!("{path:?}: {status:#}"))
}

/// Whether everything is packed, with all fragments and all copies of the data directory on `count` online drives.
fn is_whole(status: &Value, count: usize) -> bool {
    let none = [
        "loose_bytes",
        "degraded_bytes",
        "unreadable_bytes",
        "rebuilding_bytes",
    ];
    none.iter().all(|bytes| status[bytes] == 0)
        && status["packed_bytes"] != 0
        && status["missing_groups"] == serde_json::json!([])
        && online(status) == count
        && (status["data_dir_unprotected"] == true
            || !status["warnings"].to_string().contains("data directory"))
}

fn with_data_dir(dir: &Path) -> Vec<PathBuf> {
    let drives = (1..=7).map(|number| dir.join(format!("d{number}")));
    drives
        .filter(|drive| drive.join("mirror/data/identity").exists())
        .collect()
}

#[test]
#[ignore = "slow"]
fn one_node_survives_two_wiped_drives_with_its_data_directory_again_after_replacing_them() {
    let dir = tempfile::tempdir().unwrap();
    let dir = &dir.path().canonicalize().unwrap();
    let (server, commands) = (start(dir, &[SIX]), Commands(dir, SIX));
    let status = || commands.status();
    commands.fill_and_pack();
    assert_eq!(
        wait_for(status, |status| is_whole(status, 6))["scheme"],
        "4+2"
    );

    let first = with_data_dir(dir);
    assert_eq!(first.len(), 3);
    first[..2].iter().for_each(|drive| wipe(drive));
    let degraded = wait_for(status, |status| online(status) == 4);
    assert_ne!(degraded["degraded_bytes"], 0);
    commands.read_all();
    for drive in &first[..2] {
        assert!(names(drive).is_empty());
        let id = drive_at(&degraded, drive)["id"].to_string();
        commands.ok(&["drive", "replace", &id, drive.to_str().unwrap()]);
    }
    wait_for(status, |status| is_whole(status, 6));

    // After a crash, only a new copy of the data directory is left, and both rebuilt drives are needed.
    drop(server);
    let other = (1..=6).map(|number| dir.join(format!("d{number}")));
    let other: Vec<_> = other.filter(|drive| !first.contains(drive)).collect();
    let copies = with_data_dir(dir);
    wipe(&first[2]);
    wipe(
        other
            .iter()
            .find(|drive| copies.contains(drive))
            .unwrap_or(&other[0]),
    );
    let _server = start(dir, &[SIX]);
    commands.read_all();
}

#[test]
#[ignore = "slow"]
fn data_directory_leaves_a_drive_that_is_drained_and_removed() {
    let dir = tempfile::tempdir().unwrap();
    let dir = &dir.path().canonicalize().unwrap();
    let (server, commands) = (start(dir, &["d{1...4}"]), Commands(dir, "d{1...4}"));
    let status = || commands.status();
    commands.fill_and_pack();
    commands.ok(&["drive", "add", dir.join("d5").to_str().unwrap()]);
    let leaving = with_data_dir(dir).remove(0);
    let id = drive_at(&status().unwrap(), &leaving)["id"].to_string();
    commands.ok(&["drive", "drain", &id]);
    wait_for(status, |status| {
        drive_at(status, &leaving)["state"] == "drained" && !with_data_dir(dir).contains(&leaving)
    });
    assert_eq!(with_data_dir(dir).len(), 3);
    commands.ok(&["drive", "remove", &id]);
    wait_for(status, |status| {
        is_whole(status, 4) && !leaving.join("mirror/label").exists()
    });

    // The added drive is found although it is not listed.
    server.stop();
    wipe(&leaving);
    let _server = start(dir, &["d{1...4}"]);
    wait_for(status, |status| is_whole(status, 4));
    commands.read_all();
}

#[test]
#[ignore = "slow"]
fn unmounted_foreign_cloned_and_minio_drives_are_named_and_left_alone() {
    let dir = tempfile::tempdir().unwrap();
    let dir = &dir.path().canonicalize().unwrap();
    start(dir, &["--data-dir", "other", "--drives", "foreign"]).stop();
    let (server, commands) = (
        start(dir, &["--drives", "d{1...3}"]),
        Commands(dir, "minikv-data"),
    );
    commands.fill_and_pack();
    server.stop();

    let copied = Command::new("cp")
        .args(["-a", "d1", "clone"])
        .current_dir(dir)
        .status();
    assert!(copied.unwrap().success());
    std::fs::create_dir_all(dir.join("minio/.minio.sys")).unwrap();
    std::fs::rename(dir.join("d2"), dir.join("unmounted")).unwrap();
    std::fs::create_dir(dir.join("d2")).unwrap();
    let labels =
        || ["foreign", "clone"].map(|drive| std::fs::read(dir.join(drive).join("label")).unwrap());
    let before = labels();

    let _server = start(dir, &["--drives", "clone,foreign,minio,d{1...3}"]);
    let status = wait_for(|| commands.status(), |status| online(status) == 2);
    for (drive, problem) in [
        ("d2", "minikv drive replace"),
        ("clone", "same label"),
        ("foreign", "another minikv cluster"),
        ("minio", "MinIO"),
    ] {
        let line = drive_at(&status, &dir.join(drive));
        assert!(
            line["problem"].as_str().unwrap().contains(problem),
            "{line}"
        );
    }
    commands.read_all();
    assert!(labels() == before && names(&dir.join("d2")).is_empty());
    assert_eq!(names(&dir.join("minio")), [".minio.sys"]);

    std::fs::rename(dir.join("unmounted"), dir.join("d2")).unwrap();
    wait_for(|| commands.status(), |status| is_whole(status, 3));
}

fn with_three_drives(data_dir: PathBuf) -> minikv_tests::server::Setup {
    let drives = format!("{}-drive-{{1...3}}", data_dir.display());
    let mut setup = world::setup(data_dir);
    set(&mut setup, "MINIKV_DRIVES", &drives);
    set(&mut setup, "MINIKV_STORE_RELEASE_AFTER_SECONDS", "0");
    setup
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn three_nodes_survive_a_lost_node_again_after_replacing_it() {
    let mut cluster = Cluster::start_with(|_, data_dir| with_three_drives(data_dir)).await;
    let wait = |cluster: &Cluster, is_reached: &dyn Fn(&Value) -> bool| {
        wait_for(|| cluster.any().command(&["erasure", "status"]), is_reached)
    };
    wait(&cluster, &|status| online(status) == 9);
    let known = LoadHistory::default();
    known.create_bucket(&cluster.any().s3()).await.unwrap();
    world::fill(cluster.any(), &known, 0).await;
    cluster.any().command(&["drive", "flush"]).unwrap();
    assert_eq!(
        wait(&cluster, &|status| is_whole(status, 9))["scheme"],
        "6+3"
    );

    cluster.kill(2);
    verify(&known, cluster.server(1)).await;
    let mut new = with_three_drives(cluster.setups[2].data_dir.with_file_name("new"));
    set(&mut new, "MINIKV_JOIN", &invitation(cluster.any()));
    set(&mut new, "MINIKV_REPLACE", "3");
    // The others notice within seconds that the node is gone.
    let deadline = Instant::now() + Duration::from_secs(60);
    cluster.servers[2] = loop {
        match new.start().await {
            Ok(server) => break Some(server),
            Err(why) => assert!(Instant::now() < deadline, "{why}"),
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    };
    cluster.setups[2] = new;
    cluster.whole().await;
    wait(&cluster, &|status| {
        is_whole(status, 9) && status["node_tolerance"] == 1
    });
    cluster.kill(0);
    verify(&known, cluster.server(2)).await;
}

#[test]
fn distributed_form_starts_a_cluster_with_the_requested_parity() {
    let root = tempfile::tempdir().unwrap();
    // Between the ports that other tests choose and the ephemeral range.
    let is_free = |port| TcpListener::bind(("127.0.0.1", port)).is_ok();
    let first = 31_000 + (std::process::id() % 100) as u16 * 10;
    let base = (first..32_700)
        .step_by(10)
        .find(|base| (*base..base + 9).all(is_free))
        .unwrap();
    let dirs = [0, 1, 2].map(|node| root.path().join(format!("node-{node}")));
    let address =
        |node: usize, offset: usize| format!("127.0.0.1:{}", usize::from(base) + 3 * node + offset);
    let urls = [0, 1, 2].map(|node| {
        format!(
            "http://{}{}/d{{1...2}}",
            address(node, 0),
            dirs[node].display()
        )
    });
    let urls = urls.join(" ");
    let variables = [
        ("MINIO_VOLUMES", &*urls),
        ("MINIO_ROOT_USER", "operator"),
        ("MINIO_ROOT_PASSWORD", "a-secret-of-our-own"),
        ("MINIO_STORAGE_CLASS_STANDARD", "EC:3"),
    ];
    let start = |node: usize| {
        std::fs::create_dir_all(&dirs[node]).unwrap();
        let args = [
            "--s3-addr",
            &address(node, 0),
            "--http-addr",
            &address(node, 1),
        ];
        Server::spawn(&dirs[node], &args, &variables).unwrap()
    };
    let [_first, _second, third] = std::thread::scope(|scope| {
        [0, 1, 2]
            .map(|node| scope.spawn(move || start(node)))
            .map(|starting| starting.join().unwrap())
    });
    let commands = Commands(&dirs[0], "d{1...2}");
    wait_for(
        || commands.status(),
        |status| online(status) == 6 && status["scheme"] == "3+3",
    );
    assert!(dirs[2].join("d1/minikv-data/identity").exists());

    // An unmounted first drive must not get a new data directory.
    drop(third);
    wipe(&dirs[2].join("d1"));
    let args = ["--s3-addr", &address(2, 0), "--http-addr", &address(2, 1)];
    let words = refusal(&dirs[2], &args, &variables);
    assert!(words.contains("--replace NODE"), "{words}");
    assert!(names(&dirs[2].join("d1")).is_empty());
}
