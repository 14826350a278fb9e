//! `minikv restore --follow` and `--promote` with real servers.
//!
//! Elsewhere: kills, full disks, damage and clusters (`compat-tests/faults/accidents/test_standby.py`).

use std::fs;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::Path;
use std::process::Command;

use minikv_tests::server::free_port;
use serde_json::json;
use tempfile::TempDir;

use crate::backup::files;
use crate::process::signed::Key;
use crate::process::{Server, fails, http, ok};

const PROMOTE: &str = "restore --promote --yes --data-dir copy";

/// A primary in `minikv-data`, and its standby in `copy`.
struct Sites(TempDir);

impl Sites {
    fn new() -> Sites {
        let sites = Sites(tempfile::tempdir().unwrap());
        fs::write(sites.dir().join("in"), "hello").unwrap();
        sites
    }

    fn dir(&self) -> &Path {
        self.0.path()
    }

    fn start(&self, flags: &str) -> Server {
        let flags = format!("--groups 1 {flags}");
        Server::spawn(self.dir(), &Vec::from_iter(flags.split_whitespace()), &[]).unwrap()
    }

    fn ok(&self, command: &str) -> String {
        ok(self.dir(), &Vec::from_iter(command.split(' ')))
    }

    #[track_caller]
    fn prints(&self, command: &str, text: &str) {
        let output = self.ok(command);
        assert!(output.contains(text), "{command}: {output}");
    }

    #[track_caller]
    fn rejects(&self, command: &str, code: i32, text: &str) {
        let found = fails(self.dir(), &Vec::from_iter(command.split(' ')));
        assert!(
            found.0 == code && found.1.contains(text),
            "{command}: {found:?}"
        );
    }

    /// The command for one update.
    fn follow(&self, primary: &Server) -> String {
        let keys = self
            .ok("credentials show")
            .replace(" key  ", "-key=")
            .trim()
            .replace('\n', " --");
        format!(
            "restore --follow http://{} --once --name west --data-dir copy --{keys}",
            primary.http
        )
    }
}

#[test]
fn standby_takes_over_only_after_the_primary_is_gone_and_the_operator_agrees() {
    let sites = Sites::new();
    let primary = sites.start("--region eu-west-1");
    let follow = sites.follow(&primary);
    sites.ok("put demo/deleted in");
    sites.ok(&follow);
    let alice = Key::of_new_user(sites.dir(), "alice", "readwrite");
    sites.ok("put demo/kept in");
    sites.ok("delete demo/deleted");
    sites.prints(&follow, "updated to 2");
    sites.prints("status --data-dir copy", "ago)");
    sites.prints("doctor --data-dir copy", "ok     standby");
    sites.rejects(PROMOTE, 5, "stop every node");
    let mistyped = format!("{PROMOTE} --http-endpoint 127.0.0.1:{}", free_port());
    sites.rejects(&mistyped, 5, "stop every node");
    drop(primary);
    sites.rejects("restore --promote --yes", 5, "follower's directory");
    sites.rejects(&PROMOTE.replace(" --yes", ""), 5, "ago) will be lost");
    let stray = sites.dir().join("copy/node.pem");
    fs::write(&stray, "left by version 0.4").unwrap();
    sites.prints(PROMOTE, "start it");
    assert!(!stray.exists());
    sites.prints(PROMOTE, "already a store");
    let ring = fs::metadata(sites.dir().join("copy/keyring.toml")).unwrap();
    assert_eq!(ring.permissions().mode() & 0o077, 0);

    let promoted = sites.start("--data-dir copy");
    let get = |path| alice.send(&promoted.s3, "s3", "GET", path, b"");
    assert_eq!(get("/demo/kept"), (200, "hello".to_owned()));
    assert_eq!(get("/demo/deleted").0, 404);
    assert!(!sites.ok("status --data-dir copy").contains("west"));
}

#[test]
fn primary_shows_the_lag_until_the_standby_is_forgotten() {
    let sites = Sites::new();
    let primary = sites.start("");
    let follow = sites.follow(&primary);
    sites.ok(&follow);
    sites.prints("status", "standby   west is ");
    sites.rejects(
        &follow.replace(" copy", " unmounted/copy"),
        5,
        "mount its disk",
    );
    assert!(!sites.dir().join("unmounted").exists());
    sites.ok("restore --forget west");
    sites.rejects("restore --forget west", 3, "NoSuchStandby");
    assert!(!sites.ok("status").contains("west"));
    // Forgetting keeps the counter.
    sites.ok(&follow);

    let report = |key: &Key, name: &str| {
        let body = json!({ "id": "1", "name": name, "counter": 0, "advance": false, "copy_age_ms": 7_200_000, "missing_items": 1 });
        key.ask(&primary, "POST", "/admin/v1/standbys", &body.to_string())
            .0
    };
    let (root, user) = (
        Key::of_root(sites.dir()),
        Key::of_new_user(sites.dir(), "alice", "readwrite"),
    );
    assert_eq!(
        [
            report(&user, "east"),
            report(&root, "a\"b"),
            report(&root, "east")
        ],
        [403, 400, 200]
    );
    assert_eq!(
        user.ask(&primary, "POST", "/admin/v1/backups/rows/compare", "")
            .0,
        403
    );
    sites.prints("status", "standby east is 2h behind, and lacks");
    sites.prints("doctor", "restore --forget east");
    let samples = [
        "standbys_lagging 1",
        "standbys_incomplete 1",
        "standby_lag_seconds{standby=\"east\"} 7",
    ];
    minikv_tests::Poller::within_secs(60).until_blocking("the metrics show the lag", || {
        let metrics = http(&primary.http, "GET", "/metrics", &[], b"").1;
        samples.iter().all(|sample| metrics.contains(sample))
    });
}

#[test]
fn primary_on_an_old_directory_stops_the_follower() {
    let sites = Sites::new();
    sites.start("").stop();
    let copied = Command::new("cp")
        .args(["-a", "minikv-data", "old"])
        .current_dir(sites.dir())
        .status();
    assert!(copied.unwrap().success());
    let address = format!("--http-addr 127.0.0.1:{}", free_port());
    let primary = sites.start(&address);
    sites.ok("put demo/kept in");
    sites.ok(&sites.follow(&primary));
    drop(primary);

    // Its indexes overtake those of the copy.
    let old = sites.start(&format!("--data-dir old {address}"));
    for number in 0..10 {
        sites.ok(&format!("bucket create new-{number} --data-dir old"));
    }
    for _ in 0..2 {
        sites.rejects(&sites.follow(&old), 5, "older copy");
    }
    sites.prints("status --data-dir copy", "has stopped");
    sites.rejects(PROMOTE, 5, "still responds");
    drop(old);
    sites.ok(PROMOTE);
    let _promoted = sites.start("--data-dir copy");
    sites.prints("get demo/kept --data-dir copy", "hello");
}

#[test]
fn store_that_replaced_the_primary_blocks_promotion() {
    let sites = Sites::new();
    let address = format!("--http-addr 127.0.0.1:{}", free_port());
    let moved = format!("{PROMOTE} --http-endpoint 127.0.0.1:{}", free_port());
    let primary = sites.start(&address);
    let follow = sites.follow(&primary);
    sites.ok(&follow);
    sites.ok("backup vault");
    drop(primary);

    sites.ok("restore vault --data-dir restored");
    let restored = sites.start(&format!("--data-dir restored {address}"));
    sites.rejects(PROMOTE, 5, "may have replaced the primary");
    sites.rejects(&follow, 5, "different cluster ID");
    sites.rejects(&moved, 5, "the follower has rejected");
    drop(restored);
    sites.prints(PROMOTE, "start it");
}

#[test]
fn address_that_the_follower_tried_last_blocks_promotion_unless_it_is_unrelated() {
    let sites = Sites::new();
    let primary = sites.start("");
    sites.ok(&sites.follow(&primary));
    let at_first_address = format!("{PROMOTE} --http-endpoint http://{}", primary.http);
    let wrong_key = |server: &Server| sites.follow(server).replace("secret-key=", "secret-key=x");
    let unrelated = sites.start("--data-dir unrelated");
    drop(primary);

    let moved = sites.start("");
    fails(sites.dir(), &Vec::from_iter(wrong_key(&moved).split(' ')));
    sites.rejects(&at_first_address, 5, "the primary still responds");

    sites.rejects(&wrong_key(&unrelated), 5, "another store");
    moved.stop();
    sites.rejects(PROMOTE, 5, "if it is unrelated");
    sites.prints(&at_first_address, "start it");
}

#[test]
fn primary_that_hangs_or_has_lost_its_tls_settings_blocks_promotion() {
    let sites = Sites::new();
    let address = format!("--http-addr 127.0.0.1:{}", free_port());
    let primary = sites.start(&format!("--tls auto {address}"));
    let follow = sites.follow(&primary).replace("http:", "https:");
    sites.ok(&format!("{follow} --ca-cert minikv-data/tls/ca.pem"));
    drop(primary);
    let primary = sites.start(&address);
    sites.rejects(PROMOTE, 5, "may be the primary");
    primary.signal("STOP");
    sites.rejects(PROMOTE, 5, "may be the primary");
}

#[test]
fn other_commands_leave_a_standby_untouched() {
    let sites = Sites::new();
    let primary = sites.start("");
    sites.ok(&sites.follow(&primary));
    let state = || {
        let stamp = |file| (fs::metadata(&file).unwrap().modified().unwrap(), file);
        Vec::from_iter(files(&sites.dir().join("copy")).into_iter().map(stamp))
    };
    let before = state();
    sites.rejects(
        "server copy --s3-addr 127.0.0.1:0 --http-addr 127.0.0.1:0",
        78,
        "is a standby",
    );
    for command in [
        "restore vault",
        "recover --accept-loss",
        "key rotate",
        "drive snapshot restore --drives d",
        "credentials show",
    ] {
        sites.rejects(&format!("{command} --data-dir copy"), 5, "is a standby");
    }
    sites.prints("export demo out --stopped --data-dir copy", "written");
    assert_eq!(state(), before);
}

/// Changes a byte of the first copy of this text in the standby's log.
fn corrupt(sites: &Sites, text: &str) {
    let found = files(&sites.dir().join("copy/log"))
        .into_iter()
        .find_map(|path| {
            path.file_name()?.to_str()?.strip_prefix("blob")?;
            let bytes = fs::read(&path).unwrap();
            let at = bytes
                .windows(text.len())
                .position(|window| window == text.as_bytes())?;
            Some((path, at as u64))
        });
    let (path, at) = found.unwrap();
    let file = fs::OpenOptions::new().write(true).open(path).unwrap();
    file.write_all_at(b"#", at).unwrap();
}

#[test]
fn stopped_standby_can_be_verified_and_exported_and_then_follows_again() {
    let sites = Sites::new();
    let primary = sites.start("");
    let follow = sites.follow(&primary);
    let read = |path| fs::read_to_string(sites.dir().join(path)).unwrap();
    for name in ["first", "second"] {
        fs::write(sites.dir().join("in"), format!("{name} content")).unwrap();
        sites.ok(&format!("put demo/{name} in"));
    }
    sites.ok(&follow);
    sites.prints("verify --data-dir copy", "no damage");
    sites.prints("verify --deep --data-dir copy", "read and checked");

    corrupt(&sites, "first content");
    sites.rejects("verify --deep --data-dir copy", 1, "run the follower");
    sites.prints("status --data-dir copy", "demo/first");
    sites.rejects("export demo out --stopped --data-dir copy", 1, "demo/first");
    assert_eq!(read("out/second"), "second content");
    sites.ok(&follow);
    sites.prints("verify --deep --data-dir copy", "no damage");

    // The last update finds this damage itself.
    corrupt(&sites, "second content");
    sites.ok(&follow);
    drop(primary);
    sites.ok("export demo all --stopped --data-dir copy");
    assert_eq!(read("all/first"), "first content");
    assert_eq!(read("all/second"), "second content");
    // A later rehearsal replaces the files of an earlier one.
    fs::write(sites.dir().join("all/first"), "outdated").unwrap();
    sites.prints("export demo all --stopped --data-dir copy", "1 written");
    sites.prints(PROMOTE, "start it");
}

#[test]
fn follower_keeps_to_its_bandwidth() {
    let sites = Sites::new();
    let primary = sites.start("");
    let follow = sites.follow(&primary);
    sites.rejects(&format!("{follow} --bandwidth 100"), 2, "minimum");
    sites.rejects("restore vault --bandwidth 1MB/s", 2, "--bandwidth");
    fs::write(sites.dir().join("in"), vec![7; 400 << 10]).unwrap();
    sites.ok("put demo/large in");
    let report = sites.ok(&format!("{follow} --bandwidth 100KiB/s --json"));
    let report: serde_json::Value = serde_json::from_str(&report).unwrap();
    // The first second's worth passes at once.
    assert!(report["duration_ms"].as_u64().unwrap() >= 2900, "{report}");
}

#[test]
fn mistakes_create_no_standby_and_an_untrusted_primary_still_blocks_promotion() {
    let sites = Sites::new();
    sites.ok("key add own --keyring ring");
    let primary = sites.start("--tls auto --keyring ring");
    let untrusted = sites.follow(&primary).replace("http:", "https:");
    let follow = format!("{untrusted} --ca-cert minikv-data/tls/ca.pem");
    sites.rejects(&untrusted, 1, "--ca-cert");
    sites.rejects(
        &follow.replace("secret-key=", "secret-key=x"),
        4,
        "root key",
    );
    sites.rejects(&follow.replace("west", "a/b"), 2, "--name");
    sites.rejects(&follow.replace(" copy", " d{1...3}"), 2, "without drives");
    sites.rejects(&format!("{follow} --drives d"), 2, "--drives");
    assert!(!sites.dir().join("copy").exists());
    sites.ok(&follow);
    sites.rejects(PROMOTE, 5, "stop every node");
    drop(primary);
    sites.prints(PROMOTE, "--keyring FILE");
    let error = Server::spawn(sites.dir(), &["copy"], &[]).err().unwrap();
    assert!(error.contains("keyring.toml is missing"), "{error}");
}

#[test]
fn standby_keeps_master_keys_that_the_primary_has_lost_or_moved() {
    let sites = Sites::new();
    let primary = sites.start("");
    sites.ok(&sites.follow(&primary));
    sites.ok("key add lost --keyring copy/keyring.toml");
    sites.ok(&sites.follow(&primary));
    sites.prints("key list --data-dir copy", "lost");

    drop(primary);
    fs::rename(
        sites.dir().join("minikv-data/keyring.toml"),
        sites.dir().join("ring"),
    )
    .unwrap();
    sites.ok(&sites.follow(&sites.start("--keyring ring")));
    let output = sites.ok(PROMOTE);
    assert!(output.contains("--keyring FILE"), "{output}");
    let old = output.split_once("master keys in ").unwrap().1.trim();
    sites.prints(&format!("key list --keyring {old}"), "lost");
}
