//! `minikv backup` and `minikv restore` with real servers and real files.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use process::{Server, fails, http, minikv, ok, run, text};
use serde_json::Value;
use signed::Key;
use tempfile::TempDir;

use crate::import::relay;
use crate::process;
use crate::process::signed;

/// A server in its own directory. Its backups go to the subdirectory `vault`.
struct Store {
    server: Server,
    home: TempDir,
}

fn value(fill: u8, len: usize) -> Vec<u8> {
    (0..len).map(|at| fill ^ (at % 251) as u8).collect()
}

pub(crate) fn files(dir: &Path) -> Vec<PathBuf> {
    let all = fs::read_dir(dir).unwrap().map(|one| one.unwrap().path());
    let below = |path: PathBuf| {
        if path.is_dir() {
            files(&path)
        } else {
            vec![path]
        }
    };
    all.flat_map(below).collect()
}

fn len(file: &PathBuf) -> u64 {
    fs::metadata(file).unwrap().len()
}

impl Store {
    fn start_in(home: TempDir) -> Store {
        let server = Server::start(home.path(), &[]);
        Store { server, home }
    }

    fn start() -> Store {
        Store::start_in(tempfile::tempdir().unwrap())
    }

    fn dir(&self) -> &Path {
        self.home.path()
    }

    fn json(&self, command: &str) -> Value {
        let words: Vec<&str> = command.split(' ').chain(["--json"]).collect();
        serde_json::from_str(&ok(self.dir(), &words)).unwrap()
    }

    fn fails(&self, command: &str) -> (i32, String) {
        fails(self.dir(), &command.split(' ').collect::<Vec<_>>())
    }

    fn put(&self, key: &str, bytes: &[u8]) {
        fs::write(self.dir().join("in"), bytes).unwrap();
        ok(self.dir(), &["put", key, "in"]);
    }

    fn has(&self, key: &str, bytes: &[u8]) -> bool {
        run(self.dir(), &["get", key]).stdout == bytes
    }

    fn restored(&self, flags: &str) -> Store {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join("minikv-data");
        self.json(&format!(
            "restore vault{flags} --data-dir {}",
            dir.display()
        ));
        Store::start_in(home)
    }

    fn vault(&self) -> Vec<PathBuf> {
        files(&self.dir().join("vault"))
    }
}

#[test]
fn restored_store_has_its_objects_users_and_quotas() {
    let store = Store::start();
    store.put("demo/small", b"hello");
    store.put("demo/large", &value(1, 20 << 20));
    store.json("user create alice --policy readwrite");
    let alice = Key::of(&store.json("access-key create --user alice"));
    store.json("quota set --bucket demo --bytes 21MiB");
    store.json("backup vault");
    store.put("demo/small", b"later");
    let is_private = |file| fs::metadata(file).unwrap().permissions().mode() & 0o077 == 0;
    assert!(store.vault().iter().all(is_private));

    let copy = store.restored("");
    assert!(copy.has("demo/large", &value(1, 20 << 20)));
    let ask = |method, body: &[u8]| alice.send(&copy.server.s3, "s3", method, "/demo/small", body);
    assert_eq!(ask("GET", b""), (200, "hello".to_owned()));
    assert!(ask("PUT", &value(2, 2 << 20)).1.contains("QuotaExceeded"));
    assert_eq!(ask("PUT", b"new").0, 200);
    // Kill the server.
    drop(copy.server);
    let copy = Store::start_in(copy.home);
    assert!(copy.has("demo/small", b"new"));
    copy.json("verify --deep");
}

#[test]
#[ignore = "slow"]
fn backups_are_incremental_and_pruning_frees_space() {
    let store = Store::start();
    store.put("demo/stays", &value(1, 3 << 20));
    store.put("demo/goes", &value(2, 5 << 20));
    let first = store.json("backup vault");
    store.put("demo/goes", &value(3, 1 << 20));
    let second = store.json("backup vault --keep 2");
    assert_eq!(second["written_bytes"].as_u64().unwrap() >> 20, 1);
    let old = store.restored(&format!(" --name {}", first["name"].as_str().unwrap()));
    assert!(old.has("demo/goes", &value(2, 5 << 20)));

    let foreign = store.dir().join("vault/data/notes.txt");
    fs::write(&foreign, "not of a backup").unwrap();
    let third = store.json("backup vault --keep 2");
    assert_eq!(third["deleted"], serde_json::json!([first["name"]]));
    assert_eq!(store.vault().iter().map(len).sum::<u64>() >> 20, 4);
    assert!(foreign.exists());
    assert!(store.restored("").has("demo/stays", &value(1, 3 << 20)));

    // Pruning does not delete the backups of another store.
    old.json(&format!("backup {}/vault --keep 1", store.dir().display()));
    assert_eq!(
        store.json("backup vault --list").as_array().unwrap().len(),
        3
    );
}

#[test]
fn unfinished_backup_is_resumed_and_never_restored() {
    let store = Store::start();
    store.put("demo/a", &value(1, 3 << 20));
    store.json("backup vault");
    let vault = store.dir().join("vault");
    fs::rename(vault.join("backups"), vault.join("unfinished")).unwrap();
    assert_eq!(store.fails("restore vault --data-dir new").0, 3);
    store.json("backup vault --forget");
    let next = store.json("backup vault --keep 1");
    assert_eq!(next["written_bytes"].as_u64().unwrap() >> 20, 0);
    assert!(files(&vault.join("unfinished")).is_empty());
    store.json("backup vault --verify");
}

#[test]
#[ignore = "slow"]
fn damage_in_any_backup_file_is_detected_and_never_restored() {
    let store = Store::start();
    store.put("demo/hit", &value(1, 2 << 20));
    store.put("demo/spared", b"fine");
    store.json("backup vault");
    let flip = |file: &Path| {
        let mut bytes = fs::read(file).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(file, bytes).unwrap();
    };
    for file in store.vault() {
        flip(&file);
        let (_, said) = store.fails("backup vault --verify");
        assert!(
            said.contains(file.file_name().unwrap().to_str().unwrap()),
            "{said}"
        );
        flip(&file);
    }
    let largest = store.vault().into_iter().max_by_key(len).unwrap();
    flip(&largest);
    assert!(
        store
            .fails("restore vault --data-dir new")
            .1
            .contains("--accept-loss")
    );
    assert!(!store.dir().join("new").exists());
    let rest = store.restored(" --accept-loss");
    assert!(rest.has("demo/spared", b"fine"));
    rest.fails("get demo/hit");
    assert!(text(&run(rest.dir(), &["verify"]).stdout).contains("demo/hit"));
    assert!(rest.fails("backup vault").1.contains("no node could read"));

    fs::remove_file(largest).unwrap();
    store.json("backup vault");
    store.json("backup vault --verify");
}

#[test]
#[ignore = "slow"]
fn backups_can_be_stored_in_a_bucket_of_another_store() {
    let (store, other) = (Store::start(), Store::start());
    store.put("demo/a", &value(1, 3 << 20));
    let keys = Key::of_root(other.dir());
    let there = |dir: &Path, args: &[&str]| {
        let mut command = minikv(dir, args);
        command.arg("s3://demo/of us/");
        command.env(
            "MINIKV_BACKUP_ENDPOINT",
            format!("http://{}", other.server.s3),
        );
        command.env("MINIKV_BACKUP_ACCESS_KEY", &keys.access_key);
        command.env("MINIKV_BACKUP_SECRET_KEY", &keys.secret_key);
        text(&command.output().unwrap().stderr)
    };
    assert_eq!(there(store.dir(), &["backup", "--allow-unencrypted"]), "");
    assert_eq!(there(store.dir(), &["backup", "--keep", "1"]), "");
    let home = tempfile::tempdir().unwrap();
    assert_eq!(there(home.path(), &["restore"]), "");
    assert!(Store::start_in(home).has("demo/a", &value(1, 3 << 20)));
    assert!(there(other.dir(), &["backup"]).contains("is inside the store"));
}

#[test]
#[ignore = "slow"]
fn backup_and_restore_survive_a_fault_on_every_call_to_the_store() {
    let (store, other) = (Store::start(), Store::start());
    store.put("demo/a", &value(1, 1 << 20));
    let (keys, faults) = (Key::of_root(other.dir()), relay::quick_faults());
    let relay = relay::Relay::failing_each_call(&other.server.s3, move |number, _| {
        faults[number % faults.len()].clone()
    });
    let home = tempfile::tempdir().unwrap();
    for (dir, line) in [
        (store.dir(), "backup --allow-unencrypted"),
        (home.path(), "restore"),
    ] {
        let mut command = minikv(dir, &Vec::from_iter(line.split(' ')));
        command.args(["s3://demo/backups", "--store-endpoint", &relay.url()]);
        command.env("MINIKV_BACKUP_ACCESS_KEY", &keys.access_key);
        command.env("MINIKV_BACKUP_SECRET_KEY", &keys.secret_key);
        let done = command.output().unwrap();
        assert!(done.status.success(), "{}", text(&done.stderr));
    }
    assert!(relay.heads().len() > 14, "each fault has occurred");
    assert!(Store::start_in(home).has("demo/a", &value(1, 1 << 20)));
}

#[test]
fn only_the_root_key_itself_can_take_a_backup() {
    let store = Store::start();
    store.json("user create boss --policy admin");
    let boss = Key::of(&store.json("access-key create --user boss"));
    let token = store.json("access-key token")["token"].take();
    let token = format!("Bearer {}", token.as_str().unwrap());
    let with_token = |method, path| {
        http(
            &store.server.http,
            method,
            path,
            &[("authorization", &token)],
            b"",
        )
        .0
    };
    assert_eq!(with_token("GET", "/admin/v1/status"), 200);
    for path in ["/admin/v1/backups", "/admin/v1/backups/7/read"] {
        assert_eq!(boss.ask(&store.server, "POST", path, "").0, 403);
        assert_eq!(with_token("POST", path), 403);
    }
}

#[test]
fn backups_and_verifications_are_recorded_across_restarts() {
    let store = Store::start();
    let doctor = |store: &Store| text(&run(store.dir(), &["doctor"]).stdout);
    assert!(doctor(&store).contains("no backup of this store is recorded"));
    store.json("backup vault");
    store.json("backup ./vault/ --verify");
    drop(store.server);
    let store = Store::start_in(store.home);
    assert!(doctor(&store).contains("/vault, verified"));
    store.json("backup vault --forget");
    assert_eq!(store.fails("backup vault --forget").0, 3);
}

#[test]
fn backup_refuses_a_missing_parent_and_the_inside_of_a_store() {
    let store = Store::start();
    let refused = |place: &str, reason: &str| {
        let (_, said) = store.fails(&format!("backup {place}"));
        assert!(said.contains(reason), "{said}");
        assert!(!store.dir().join(place).exists());
    };
    refused("mnt/usb/vault", "mnt/usb does not exist");
    fs::create_dir_all(store.dir().join("minio/.minio.sys")).unwrap();
    refused("minio/vault", "MinIO's drive");
    fs::create_dir(store.dir().join("other")).unwrap();
    let _other = Server::spawn(&store.dir().join("other"), &["--drives", "d{1...2}"], &[]).unwrap();
    std::os::unix::fs::symlink("other/minikv-data", store.dir().join("link")).unwrap();
    for place in ["other/d1/vault", "link/vault"] {
        refused(place, "would be lost with it");
    }
}

#[test]
#[ignore = "slow"]
fn scheduled_backup_replaces_damage_but_not_a_vanished_destination() {
    let (store, scheduled) = (Store::start(), "backup vault --every 1d --once --keep 1");
    store.put("demo/a", &value(1, 1 << 20));
    store.json("backup vault");
    let pack = store.vault().into_iter().max_by_key(len).unwrap();
    fs::write(&pack, value(2, len(&pack) as usize)).unwrap();
    assert_eq!(store.json(scheduled)["verified"], true);
    assert!(!pack.exists());
    assert_eq!(store.json(scheduled)["verified"], false);

    fs::remove_dir_all(store.dir().join("vault")).unwrap();
    assert!(store.fails(scheduled).1.contains("has vanished"));
    assert!(!store.dir().join("vault").exists());
}

#[test]
fn restore_never_overwrites_a_store_or_other_files() {
    let store = Store::start();
    store.json("backup vault");
    assert_eq!(store.fails("restore vault").0, 5);
    fs::write(store.dir().join("vault/restoring"), "somebody's notes").unwrap();
    let before = store.vault();
    assert_eq!(store.fails("restore vault --data-dir vault").0, 5);
    assert_eq!(store.vault(), before);
}

#[test]
fn unreadable_manifest_stops_pruning() {
    let store = Store::start();
    store.put("demo/a", b"old");
    store.json("backup vault");
    let before = store.vault();
    fs::write(&files(&store.dir().join("vault/backups"))[0], "").unwrap();
    let (_, error) = store.fails("backup vault --keep 1");
    assert!(error.contains("cannot free any space"), "{error}");
    assert!(before.iter().all(|file| file.exists()));
}

#[test]
#[ignore = "slow"]
fn backup_of_an_old_copy_or_with_an_old_key_ring_replaces_no_better_one() {
    if process::five_nodes::skips("replaces files in the data directory") {
        return;
    }
    let stop = |store: Store| {
        assert_eq!(store.server.stop().0, Some(0));
        store.home
    };
    for (part, reason) in [
        ("minikv-data", "changes that the server lacks"),
        ("minikv-data/keyring.toml", "master key"),
    ] {
        let home = stop(Store::start());
        let [path, old, aside] = [part, "old", "aside"].map(|name| home.path().join(name));
        let copied = std::process::Command::new("cp")
            .arg("-a")
            .args([&path, &old])
            .status();
        assert!(copied.unwrap().success());
        ok(home.path(), &["key", "rotate"]);
        let store = Store::start_in(home);
        (0..20).for_each(|_| store.put("demo/a", b"new"));
        store.json("backup vault");
        let before = store.vault();
        let home = stop(store);
        fs::rename(&path, aside).unwrap();
        fs::rename(old, path).unwrap();

        let store = Store::start_in(home);
        let done = run(store.dir(), &["backup", "vault", "--keep", "1"]);
        assert!(
            done.status.success() && text(&done.stderr).contains(reason),
            "{done:?}"
        );
        assert!(before.iter().all(|file| file.exists()));
    }
}
