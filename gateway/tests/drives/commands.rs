//! The `drive` and `erasure` commands, and what `status`, `doctor` and the metrics say about drives.

use std::path::Path;

use minikv_tests::Poller;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::process::signed::Key;
use crate::process::{Server, fails, http, ok, run, text};

const POLL: Poller = Poller::within_secs(120).every_ms(200);

/// A single node whose drives are the directories `d1`, `d2` and so on.
struct Store {
    server: Server,
    home: TempDir,
}

fn content(key: &str, len: usize) -> Vec<u8> {
    let seed: usize = key.bytes().map(usize::from).sum();
    (0..len)
        .map(|at| (at * 31 + at / 251 + seed) as u8)
        .collect()
}

fn json_of(dir: &Path, args: &[&str]) -> Value {
    serde_json::from_str(&ok(dir, &[args, &["--json"]].concat())).unwrap()
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is missing in:\n{text}");
    }
}

impl Store {
    const LARGE: usize = 300_000;

    fn with_drives(count: u64) -> Store {
        let home = tempfile::tempdir().unwrap();
        let server = Server::start(home.path(), &[]);
        let store = Store { server, home };
        for id in 1..=count {
            assert_eq!(store.json(&["drive", "add", &format!("d{id}")])["id"], id);
        }
        store
    }

    /// Three drives, with the object `packed` in a 2+1 pack.
    fn with_a_pack() -> Store {
        let store = Store::with_drives(3);
        store.put("packed", Store::LARGE);
        store.ok(&["drive", "flush"]);
        store
    }

    fn dir(&self) -> &Path {
        self.home.path()
    }

    fn ok(&self, args: &[&str]) -> String {
        ok(self.dir(), args)
    }

    fn json(&self, args: &[&str]) -> Value {
        json_of(self.dir(), args)
    }

    #[track_caller]
    fn rejects(&self, args: &[&str], exit: i32, words: &str) {
        let (code, error) = fails(self.dir(), args);
        assert!(
            code == exit && error.contains(words),
            "{args:?}: {code} {error}"
        );
    }

    fn put(&self, key: &str, len: usize) {
        std::fs::write(self.dir().join("upload"), content(key, len)).unwrap();
        self.ok(&["put", &format!("demo/{key}"), "upload"]);
    }

    #[track_caller]
    fn assert_readable(&self, key: &str, len: usize) {
        let read = run(self.dir(), &["get", &format!("demo/{key}"), "-"]);
        assert!(
            read.stdout == content(key, len),
            "{key}: {}",
            text(&read.stderr)
        );
    }

    /// The ID and state of each drive, such as `1 online`.
    fn states(&self) -> Vec<String> {
        let list = self.json(&["drive", "ls"]);
        let drives = list["drives"].as_array().unwrap().iter();
        let line = |drive: &Value| format!("{} {}", drive["id"], drive["state"].as_str().unwrap());
        drives.map(line).collect()
    }

    fn wait_for_states(&self, states: &[&str]) {
        POLL.until_blocking(&states.join(", "), || self.states() == states);
    }

    fn erasure(&self) -> Value {
        self.json(&["erasure", "status"])
    }

    fn metrics(&self) -> String {
        http(&self.server.http, "GET", "/metrics", &[], b"").1
    }

    /// Leaves an empty directory, as unmounting does.
    fn unmount(&self, name: &str) {
        let path = self.dir().join(name);
        std::fs::rename(&path, path.with_extension("unmounted")).unwrap();
        std::fs::create_dir(&path).unwrap();
    }

    fn mount(&self, name: &str) {
        let path = self.dir().join(name);
        std::fs::rename(path.with_extension("unmounted"), &path).unwrap();
    }
}

#[test]
fn store_without_drives_shows_nothing_about_them() {
    let store = Store::with_drives(0);
    assert_eq!(store.json(&["drive", "ls"])["drives"], json!([]));
    assert_has(&store.ok(&["erasure", "status"]), &["has no drives"]);
    for command in [
        &["drive", "flush"][..],
        &["drive", "purge", "--yes"],
        &["erasure", "set", "auto"],
    ] {
        store.rejects(command, 5, "has no drives");
    }
    assert_eq!(store.json(&["status"]).get("drives"), None);
    let doctor = text(&run(store.dir(), &["doctor", "--json"]).stdout);
    assert!(
        doctor.contains("findings") && !doctor.contains("\"drives\""),
        "{doctor}"
    );
    let metrics = store.metrics();
    assert!(!metrics.contains("minikv_drive_") && !metrics.contains("minikv_erasure_"));
}

#[test]
#[ignore = "slow"]
fn flush_packs_earlier_objects_and_set_converts_them() {
    let store = Store::with_drives(0);
    store.put("earlier", Store::LARGE);
    for name in ["d1", "d2", "d3"] {
        store.ok(&["drive", "add", name]);
    }
    store.put("later", Store::LARGE);
    assert_eq!(store.json(&["drive", "flush"])["done"], true);
    let status = store.erasure();
    assert_eq!([&status["choice"], &status["scheme"]], ["auto", "2+1"]);
    assert_eq!(
        [&status["loose_bytes"], &status["packed_bytes"]],
        [0, 2 * Store::LARGE]
    );
    assert!(
        (1.5..1.6).contains(&status["overhead"].as_f64().unwrap()),
        "{status}"
    );
    assert_has(
        &store.ok(&["erasure", "status"]),
        &[
            "2+1 (setting: auto)",
            "3 of 3 online",
            "same file system",
            "fix: put each drive",
        ],
    );

    store.ok(&["erasure", "set", "1+2"]);
    store.put("copied", Store::LARGE);
    store.ok(&["drive", "flush"]);
    let status = store.erasure();
    assert_eq!([&status["choice"], &status["scheme"]], ["1+2", "1+2"]);
    assert!(status["overhead"].as_f64().unwrap() >= 2.0, "{status}");
    for key in ["earlier", "later", "copied"] {
        store.assert_readable(key, Store::LARGE);
    }
    store.ok(&["erasure", "set", "auto"]);
    assert_eq!(store.erasure()["scheme"], "2+1");
}

#[test]
#[ignore = "slow"]
fn drained_drive_is_removed_and_dead_drive_is_replaced() {
    let store = Store::with_a_pack();
    store.ok(&["erasure", "set", "2+1"]);
    store.rejects(&["drive", "drain", "1"], 5, "nowhere to go");
    store.ok(&["drive", "add", "d4"]);
    store.ok(&["drive", "drain", "1"]);
    store.wait_for_states(&["1 drained", "2 online", "3 online", "4 online"]);
    store.ok(&["drive", "remove", "1"]);
    assert_eq!(store.states(), ["2 online", "3 online", "4 online"]);

    store.unmount("d2");
    store.wait_for_states(&["2 offline", "3 online", "4 online"]);
    store.rejects(&["drive", "add", "d2"], 5, "minikv drive replace 2");
    assert_eq!(store.json(&["drive", "replace", "2", "d2"])["id"], 5);
    store.wait_for_states(&["3 online", "4 online", "5 online"]);
    assert_eq!(store.erasure()["degraded_bytes"], 0);
    // Only the moved fragment and the rebuilt one are left.
    store.unmount("d3");
    store.wait_for_states(&["3 offline", "4 online", "5 online"]);
    store.assert_readable("packed", Store::LARGE);
}

#[test]
fn invalid_commands_are_rejected_and_change_nothing() {
    let store = Store::with_drives(3);
    for command in [
        &["drive", "drain", "9"][..],
        &["drive", "remove", "9"],
        &["drive", "replace", "9", "new"],
    ] {
        store.rejects(command, 3, "there is no drive 9");
    }
    store.rejects(&["drive", "drain", "first"], 2, "invalid value");
    for scheme in ["4", "0+2", "2+1+1", "17+1", "wide", ""] {
        store.rejects(&["erasure", "set", scheme], 2, "expected K+M");
    }
    store.rejects(
        &["erasure", "set", "4+1"],
        5,
        "the largest scheme that fits is 2+1",
    );

    std::fs::create_dir_all(store.dir().join("minio/.minio.sys")).unwrap();
    std::fs::write(store.dir().join("file"), "text").unwrap();
    store.rejects(&["drive", "add", "d1"], 5, "already drive 1");
    store.rejects(&["drive", "add", "minio"], 5, "MinIO");
    store.rejects(&["drive", "add", "file"], 5, "cannot use");
    store.rejects(&["drive", "add", "minikv-data"], 5, "cannot use");
    store.rejects(&["drive", "replace", "1", "d1"], 5, "needs no replacement");
    store.rejects(
        &["drive", "add", "new", "--node", "1"],
        2,
        "must be absolute",
    );
    let new = store.dir().join("new");
    store.rejects(
        &["drive", "add", new.to_str().unwrap(), "--node", "7"],
        5,
        "no node 7",
    );

    assert_eq!(store.states(), ["1 online", "2 online", "3 online"]);
    assert_eq!(store.erasure()["choice"], "auto");
    assert_eq!(
        std::fs::read_dir(store.dir().join("minio"))
            .unwrap()
            .count(),
        1
    );
    assert!(!new.exists());
}

#[test]
#[ignore = "slow"]
fn only_root_changes_drives_and_changes_are_audited() {
    let store = Store::with_drives(2);
    let admin = Key::of_new_user(store.dir(), "alice", "admin");
    let reader = Key::of_new_user(store.dir(), "bob", "readonly");
    let exit = |key: &Key, args: &[&str]| {
        let keys = [
            "--access-key",
            &key.access_key,
            "--secret-key",
            &key.secret_key,
        ];
        run(store.dir(), &[args, &keys].concat())
            .status
            .code()
            .unwrap()
    };
    for read in [["drive", "ls"], ["erasure", "status"]] {
        assert_eq!([exit(&admin, &read), exit(&reader, &read)], [0, 4]);
    }
    for change in [
        &["drive", "add", "denied"][..],
        &["drive", "drain", "1"],
        &["drive", "remove", "1"],
        &["drive", "replace", "1", "denied"],
        &["drive", "flush"],
        &["drive", "purge", "--yes"],
        &["erasure", "set", "1+1"],
    ] {
        assert_eq!(exit(&admin, change), 4, "{change:?}");
    }
    assert_eq!(store.states(), ["1 online", "2 online"]);

    assert_eq!(store.json(&["drive", "purge"])["purged"], false);
    assert_eq!(store.json(&["drive", "purge", "--yes"])["purged"], true);
    let root = Key::of_root(store.dir()).access_key;
    let trail = || store.ok(&["audit", "search", "--user", &root]);
    POLL.until_blocking("the purge is audited", || trail().contains("/drives/purge"));
    let added = store.dir().canonicalize().unwrap().join("d2");
    assert_has(
        &trail(),
        &[&format!("POST /admin/v1/drives  drive={}", added.display())],
    );
    assert_eq!(trail().matches("POST /admin/v1/drives/purge").count(), 1);
}

#[test]
#[ignore = "slow"]
fn losing_too_many_drives_fails_only_the_packed_object_until_they_return() {
    let store = Store::with_a_pack();
    store.put("inline", 100);
    store.unmount("d1");
    store.wait_for_states(&["1 offline", "2 online", "3 online"]);
    store.assert_readable("packed", Store::LARGE);
    assert_eq!(store.erasure()["degraded_bytes"], Store::LARGE);
    store.rejects(
        &["drive", "remove", "2"],
        5,
        "cannot be read without drive 2",
    );
    let doctor = run(store.dir(), &["doctor"]);
    assert_eq!(doctor.status.code(), Some(1));
    assert_has(
        &text(&doctor.stdout),
        &[
            "FAILS  drives      drive 1",
            "are degraded",
            "stay in the data directories",
            "minikv drive replace 1",
        ],
    );

    store.unmount("d2");
    store.wait_for_states(&["1 offline", "2 offline", "3 online"]);
    let root = Key::of_root(store.dir());
    let (status, error) = root.send(&store.server.s3, "s3", "GET", "/demo/packed", b"");
    assert_eq!(status, 503, "{error}");
    assert_has(&error, &["cannot read demo/packed", "minikv drive ls"]);
    store.rejects(
        &["drive", "remove", "1"],
        5,
        "cannot be read without drive 1",
    );
    store.rejects(
        &["drive", "replace", "1", "new"],
        5,
        "cannot be read without drive 1",
    );
    store.put("loose", Store::LARGE);
    store.assert_readable("loose", Store::LARGE);
    store.assert_readable("inline", 100);
    assert_has(&store.ok(&["ls", "demo/"]), &["packed"]);
    let unreadable = format!("\nminikv_erasure_unreadable_bytes {}\n", Store::LARGE);
    POLL.until_blocking("the metrics show it", || {
        store.metrics().contains(&unreadable)
    });
    assert_has(
        &store.metrics(),
        &["d1\"} 0\nminikv_drive_online{drive=\"2\""],
    );
    assert_has(
        &store.ok(&["status"]),
        &["drives 1 of 3 online", "are unreadable"],
    );

    store.mount("d1");
    store.mount("d2");
    store.wait_for_states(&["1 online", "2 online", "3 online"]);
    store.assert_readable("packed", Store::LARGE);
    let status = store.erasure();
    assert_eq!(
        [&status["degraded_bytes"], &status["unreadable_bytes"]],
        [0, 0]
    );
}

#[test]
fn forced_removal_gives_up_the_data() {
    let store = Store::with_a_pack();
    store.unmount("d1");
    store.ok(&["drive", "remove", "2", "--force"]);
    assert_eq!(store.states(), ["1 offline", "2 removed", "3 online"]);
    assert_eq!(store.erasure()["unreadable_bytes"], Store::LARGE);
}

/// Starts a process of a cluster in its own directory.
fn start_member(home: &Path, name: &str, args: &[&str]) -> Server {
    let dir = home.join(name);
    std::fs::create_dir(&dir).unwrap();
    let own = format!("127.0.0.1:{}", minikv_tests::server::free_port());
    let node = ["--rpc-addr", &own, "--advertise-addr", &own];
    let node = if args.contains(&"gateway") {
        &[][..]
    } else {
        &node
    };
    Server::start(&dir, &[args, node].concat())
}

#[test]
#[ignore = "slow"]
fn any_node_changes_the_drives_of_another_and_a_gateway_lists_them() {
    let home = tempfile::tempdir().unwrap();
    let first = home.path().join("first");
    let _first = start_member(home.path(), "first", &[]);
    let invitation = |role: &[&str]| {
        let made = json_of(&first, &[&["cluster", "token"], role].concat());
        let field = |name: &str| made[name].as_str().unwrap().to_owned();
        format!("{}@{}", field("token"), field("address"))
    };
    let second = start_member(home.path(), "second", &["--join", &invitation(&[])]);
    let join = invitation(&["--role", "gateway"]);
    let gateway = start_member(
        home.path(),
        "gateway",
        &["--role", "gateway", "--join", &join],
    );
    let endpoints = [&second, &gateway].map(|server| format!("http://{}", server.http));
    let [via_second, via_gateway] = endpoints.each_ref().map(|url| ["--http-endpoint", url]);
    let paths = ["d1", "d2"].map(|name| home.path().join(name).display().to_string());

    ok(
        &first,
        &[&["drive", "add", &paths[0], "--node", "1"][..], &via_second].concat(),
    );
    ok(&first, &["drive", "add", &paths[1], "--node", "2"]);
    std::fs::write(first.join("upload"), content("a", Store::LARGE)).unwrap();
    ok(&first, &["put", "demo/a", "upload"]);
    ok(&first, &[&["drive", "flush"][..], &via_second].concat());

    let status = || json_of(&first, &[&["erasure", "status"][..], &via_gateway].concat());
    POLL.until_blocking("the gateway reaches both nodes", || {
        let status = status();
        (0..2).all(|at| status["drives"][at]["node_up"] == true)
    });
    let status = status();
    assert_eq!(status["packed_bytes"], Store::LARGE, "{status}");
    for (at, path) in paths.iter().enumerate() {
        let drive = &status["drives"][at];
        assert_eq!(drive["node"], at + 1);
        assert_eq!([&drive["path"], &drive["state"]], [path, "online"]);
    }
    let (code, error) = fails(
        &first,
        &[&["drive", "drain", "1"][..], &via_gateway].concat(),
    );
    assert!(
        code == 5 && error.contains("send the command to a node"),
        "{error}"
    );
}
