//! Backup, restore, export, `verify`, `repair` and `recover` on packed data.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use minikv_tests::Poller;
use serde_json::Value;

use super::starts::{SIX, refusal, start, wipe};
use crate::cluster::world::{self, Cluster, set};
use crate::process::{Server, fails, ok, run, text};

const SIZES: [usize; 3] = [100, 90_000, 1_300_000];

fn content(size: usize) -> String {
    let lines = (0..size / 8).map(|at| format!("{:07}\n", at + size));
    lines.collect()
}

fn with<'a>(args: &[&'a str], data_dir: &'a str) -> Vec<&'a str> {
    [args, &["--data-dir", data_dir]].concat()
}

fn fill(dir: &Path, data_dir: &str) {
    for size in SIZES {
        std::fs::write(dir.join("file"), content(size)).unwrap();
        ok(
            dir,
            &with(&["put", &format!("demo/{size}"), "file"], data_dir),
        );
    }
}

fn flush(dir: &Path, data_dir: &str) {
    ok(dir, &with(&["drive", "flush"], data_dir));
}

fn stop(server: Server) {
    assert_eq!(server.stop().0, Some(0));
}

/// Exports the bucket, and compares every object.
fn export_all(dir: &Path, args: &[&str]) {
    ok(dir, &[&["export", "demo", "out"], args].concat());
    for size in SIZES {
        let exported = std::fs::read_to_string(dir.join(format!("out/{size}")));
        assert!(exported.unwrap() == content(size), "{size}");
    }
    std::fs::remove_dir_all(dir.join("out")).unwrap();
}

/// The modification times of this directory and everything in it.
fn changes(path: &Path) -> BTreeMap<PathBuf, SystemTime> {
    let changed = path.metadata().unwrap().modified().unwrap();
    let mut all = BTreeMap::from([(path.to_owned(), changed)]);
    if path.is_dir() {
        for entry in path.read_dir().unwrap() {
            all.extend(changes(&entry.unwrap().path()));
        }
    }
    all
}

fn changes_of_drives(dir: &Path) -> Vec<BTreeMap<PathBuf, SystemTime>> {
    (1..=6)
        .map(|n| changes(&dir.join(format!("d{n}"))))
        .collect()
}

fn largest_fragment(drive: &Path) -> PathBuf {
    let files = changes(&drive.join("fragments")).into_keys();
    files
        .max_by_key(|file| file.metadata().unwrap().len())
        .unwrap()
}

#[test]
#[ignore = "slow"]
fn repair_rebuilds_a_fragment_and_verify_names_unreadable_objects() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = start(dir, &["--data-dir", "data", "--drives", SIX]);
    fill(dir, "data");
    flush(dir, "data");
    let fragment = largest_fragment(&dir.join("d2"));
    let mut bytes = std::fs::read(&fragment).unwrap();
    bytes[1000] ^= 1;
    std::fs::write(&fragment, bytes).unwrap();
    let said = ok(dir, &with(&["repair"], "data"));
    assert!(
        said.contains("HEALED") && said.contains("d2/fragments"),
        "{said}"
    );
    assert!(ok(dir, &with(&["verify", "--deep"], "data")).contains("no damage"));

    (1..=3).for_each(|n| wipe(&dir.join(format!("d{n}"))));
    let output = run(dir, &with(&["verify"], "data"));
    let said = text(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(
        said.contains("demo/1300000: 3 of the 6 fragments"),
        "{said}"
    );
    assert!(
        said.contains("is offline") && !said.contains("demo/100:"),
        "{said}"
    );
}

#[test]
#[ignore = "slow"]
fn backup_stays_incremental_and_is_restored_with_and_without_drives() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = start(dir, &["--data-dir", "data", "--drives", SIX]);
    fill(dir, "data");
    let written = |args: &[&str]| {
        let said = ok(
            dir,
            &with(&[&["backup", "vault", "--json"], args].concat(), "data"),
        );
        serde_json::from_str::<Value>(&said).unwrap()["written_bytes"]
            .as_u64()
            .unwrap()
    };
    assert!(written(&[]) > 1_300_000);
    flush(dir, "data");
    assert!(written(&[]) < 90_000);
    assert!(written(&["--full"]) > 1_300_000);
    stop(server);

    let before = changes_of_drives(dir);
    let (code, says) = fails(dir, &with(&["restore", "vault", "--drives", SIX], "new"));
    assert!(code == 5 && says.contains("needs empty drives"), "{says}");
    assert!(changes_of_drives(dir) == before && !dir.join("new").exists());

    ok(dir, &with(&["restore", "vault"], "plain"));
    export_all(dir, &with(&["--stopped"], "plain"));

    ok(
        dir,
        &with(&["restore", "vault", "--drives", "e{1...3}"], "new"),
    );
    assert!(largest_fragment(&dir.join("e1")).metadata().unwrap().len() > 650_000);
    wipe(&dir.join("e1"));
    export_all(dir, &with(&["--stopped"], "new"));

    let said = ok(dir, &with(&["restore", "vault"], "m{1...4}"));
    assert!(said.contains("minikv server 'm{1...4}'"), "{said}");
    assert!(largest_fragment(&dir.join("m4")).metadata().unwrap().len() > 650_000);
    wipe(&dir.join("m1"));
    let _server = start(dir, &["m{1...4}"]);
    export_all(dir, &with(&[], "m{1...4}"));
}

#[test]
fn stopped_node_with_only_drives_is_exported_without_a_write() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = start(dir, &[SIX]);
    fill(dir, SIX);
    flush(dir, SIX);
    let stopped = with(&["export", "demo", "out", "--stopped"], SIX);
    let (code, says) = fails(dir, &stopped);
    assert!(code == 5 && says.contains("omit --stopped"), "{says}");
    stop(server);
    assert!(ok(dir, &with(&["recover"], SIX)).contains("healthy"));

    (1..=2).for_each(|n| wipe(&dir.join(format!("d{n}"))));
    let before = changes_of_drives(dir);
    export_all(dir, &with(&["--stopped"], SIX));
    assert!(changes_of_drives(dir) == before);

    std::fs::remove_dir_all(dir.join("d6/fragments")).unwrap();
    let (code, says) = fails(dir, &stopped);
    assert!(code == 1 && says.contains("demo/1300000: "), "{says}");
    assert_eq!(
        std::fs::read_to_string(dir.join("out/100")).unwrap(),
        content(100)
    );
}

#[test]
#[ignore = "slow"]
fn old_copy_of_the_data_directory_starts_after_recover() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let (current, old) = (
        ["--data-dir", "data", "--drives", SIX],
        ["--data-dir", "old", "--drives", SIX],
    );
    let server = start(dir, &current);
    fill(dir, "data");
    flush(dir, "data");
    stop(server);
    let copied = Command::new("cp")
        .args(["-a", "data", "old"])
        .current_dir(dir)
        .status();
    assert!(copied.unwrap().success());
    let server = start(dir, &current);
    ok(dir, &with(&["put", "demo/newer", "file"], "data"));
    flush(dir, "data");
    stop(server);

    let says = refusal(dir, &old, &[]);
    assert!(says.contains("minikv recover"), "{says}");
    let said = ok(dir, &with(&["recover"], "old"));
    assert!(
        said.contains("the drives are newer") && said.contains("--accept-loss"),
        "{said}"
    );
    let said = ok(dir, &with(&["recover", "--accept-loss"], "old"));
    assert!(said.contains("minikv drive purge"), "{said}");
    let server = start(dir, &old);
    assert!(ok(dir, &with(&["verify"], "old")).contains("no damage"));
    export_all(dir, &with(&[], "old"));
    stop(server);

    // The drives have moved since the last start.
    for n in 1..=4 {
        std::fs::rename(dir.join(format!("d{n}")), dir.join(format!("moved{n}"))).unwrap();
    }
    export_all(
        dir,
        &with(&["--stopped", "--drives", "moved{1...4}"], "old"),
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn cluster_recover_reports_unreadable_objects_before_it_acts() {
    let mut cluster = Cluster::start_with(|_, data_dir| {
        let drive = format!("{}-drive", data_dir.display());
        let mut setup = world::setup(data_dir);
        set(&mut setup, "MINIKV_DRIVES", &drive);
        setup
    })
    .await;
    let home = tempfile::tempdir().unwrap();
    let (dir, data_dir) = (
        home.path(),
        cluster.setups[0].data_dir.display().to_string(),
    );
    Poller::within_secs(60)
        .every_ms(200)
        .until("the drives are registered", || {
            let status = cluster.any().command(&["erasure", "status"]);
            status.unwrap_or_default()["scheme"] == "2+1"
        })
        .await;
    ok(dir, &with(&["bucket", "create", "docs"], &data_dir));
    std::fs::write(dir.join("file"), content(300_000)).unwrap();
    ok(dir, &with(&["put", "docs/large", "file"], &data_dir));
    flush(dir, &data_dir);
    cluster.equal().await;
    cluster.kill(1);
    cluster.kill(2);

    let recover = |flag| with(&["cluster", "recover", "--lost", "2,3", flag], &data_dir);
    let said = ok(dir, &recover("--dry-run"));
    assert!(said.contains("1 object cannot be read"), "{said}");
    let output = run(dir, &recover("--yes"));
    let warned = text(&output.stderr);
    assert!(
        output.status.success() && warned.contains("1 object cannot be read"),
        "{warned}"
    );
}
