//! Encrypted backup destinations, with real servers and real files.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use sha2::{Digest, Sha256};
use tempfile::TempDir;

use crate::backup::files;
use crate::process::signed::Key;
use crate::process::{Server, fails, http, minikv, ok, run, text};

const BACKUP: &str = "backup vault --password-file right";
const SECRET: &str = "words that must stay private ";

/// A store with one object of several blocks. `right` and `wrong` are password files.
struct Store {
    server: Server,
    home: TempDir,
}

fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}

fn flip(file: &Path) {
    let mut bytes = fs::read(file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(file, bytes).unwrap();
}

/// Starts the store that was restored into `home`, and checks its object.
fn assert_restored(home: &Path) {
    let _server = Server::start(home, &[]);
    assert!(ok(home, &["get", "demo/private-name"]) == SECRET.repeat(9000));
}

impl Store {
    fn start() -> Store {
        let home = tempfile::tempdir().unwrap();
        let server = Server::start(home.path(), &[]);
        let store = Store { server, home };
        fs::write(store.path("right"), "correct horse\n").unwrap();
        fs::write(store.path("wrong"), "battery staple\n").unwrap();
        fs::write(store.path("in"), SECRET.repeat(9000)).unwrap();
        store.json("put demo/private-name in");
        store
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn json(&self, command: &str) -> Value {
        let printed = ok(self.home.path(), &words(&format!("{command} --json")));
        serde_json::from_str(&printed).unwrap()
    }

    fn fails(&self, command: &str) -> (i32, String) {
        fails(self.home.path(), &words(&format!("{command} --json")))
    }

    fn contents(&self, dir: &str) -> BTreeMap<PathBuf, Vec<u8>> {
        let read = |file: PathBuf| (file.clone(), fs::read(file).unwrap());
        files(&self.path(dir)).into_iter().map(read).collect()
    }

    fn key_files(&self) -> [PathBuf; 2] {
        [1, 2].map(|copy| self.path(&format!("vault/minikv-encrypted/keys/{copy}.key")))
    }
}

#[test]
fn encrypted_backups_are_private_incremental_pruned_and_restored() {
    let store = Store::start();
    let first = store.json(BACKUP);
    assert_eq!(first["encrypted"], true);
    assert!(
        text(&run(store.home.path(), &["doctor"]).stdout).contains("never verified, encrypted")
    );
    let second = store.json(&format!("{BACKUP} --keep 1"));
    assert!(second["written_bytes"].as_u64().unwrap() < 64 << 10);
    assert_eq!(second["deleted"], serde_json::json!([first["name"]]));
    let contents = store.contents("vault/minikv-encrypted");
    for (file, bytes) in &contents {
        assert!(!String::from_utf8_lossy(bytes).contains(SECRET));
        assert!(!bytes.starts_with(b"\x28\xb5\x2f\xfd"), "{file:?} is zstd");
    }

    store.json(&format!("{BACKUP} --full --keep 1"));
    let packs = contents
        .keys()
        .filter(|file| file.extension().unwrap() == "pack");
    assert_eq!(packs.map(|file| file.exists()).max(), Some(false));
    store.json("export demo/private-name out --backup vault --password-file right");
    assert!(fs::read_to_string(store.path("out/private-name")).unwrap() == SECRET.repeat(9000));
    store.json("restore vault --password-file right --data-dir copy/minikv-data");
    assert_restored(&store.path("copy"));
}

#[test]
#[ignore = "slow"]
fn wrong_or_missing_password_changes_nothing_and_is_not_damage() {
    let store = Store::start();
    store.json(BACKUP);
    store.json("backup plain");
    let before = [store.contents("vault"), store.contents("plain")];
    for (place, exit) in [
        ("vault", 4),
        ("vault --password-file wrong", 4),
        ("plain --password-file right", 5),
    ] {
        for (command, flags) in [
            ("backup", "--full --keep 1"),
            ("backup", "--every 1h --once"),
            ("backup", "--list"),
            ("backup", "--verify"),
            ("backup", "--new-password-file wrong"),
            ("restore", "--accept-loss --data-dir new"),
            ("export demo new --backup", "--name 2"),
        ] {
            let (code, said) = store.fails(&format!("{command} {place} {flags}"));
            assert_eq!(code, exit, "{said}");
            assert!(
                said.contains("password") && !said.contains("amage"),
                "{said}"
            );
        }
    }
    assert!(before == [store.contents("vault"), store.contents("plain")]);
    assert!(!store.path("new").exists());
}

#[test]
#[ignore = "slow"]
fn changing_the_password_rewrites_only_the_key_files() {
    let store = Store::start();
    store.json(BACKUP);
    let (before, keys) = (store.contents("vault"), store.key_files());
    fs::write(store.path("next"), "another one").unwrap();
    store.json(&format!("{BACKUP} --new-password-file next"));
    let mut changed = store.contents("vault");
    changed.retain(|file, bytes| before.get(file) != Some(&*bytes));
    assert_eq!(Vec::from_iter(changed.into_keys()), keys);
    assert_eq!(store.fails(&format!("{BACKUP} --list")).0, 4);
    store.json("backup vault --password-file next --verify");

    // An interrupted change leaves one copy for each password, and a backup reverts neither.
    fs::write(&keys[1], &before[&keys[1]]).unwrap();
    let said = text(&run(store.home.path(), &words(BACKUP)).stderr);
    assert!(said.contains("both passwords still work"), "{said}");
    store.json("backup vault --password-file next --list");
    store.json(&format!("{BACKUP} --new-password-file next"));
    assert_eq!(store.fails(&format!("{BACKUP} --list")).0, 4);
}

#[test]
#[ignore = "slow"]
fn lost_copy_of_the_key_is_rewritten_and_a_lost_key_is_never_replaced() {
    let store = Store::start();
    store.json(BACKUP);
    let [first, second] = store.key_files();
    let key = fs::read(&first).unwrap();
    flip(&first);
    store.json(&format!("{BACKUP} --verify"));
    store.json(BACKUP);
    fs::remove_file(&second).unwrap();
    store.json(BACKUP);
    assert_eq!(fs::read(&second).unwrap(), key);

    fs::remove_dir_all(first.parent().unwrap()).unwrap();
    fs::remove_dir_all(store.path("vault/backups")).unwrap();
    let before = store.contents("vault");
    assert!(store.fails(BACKUP).1.contains("both files"));
    assert_eq!(store.fails("backup vault").0, 4);
    assert!(before == store.contents("vault"));
}

#[test]
#[ignore = "slow"]
fn altered_key_file_does_not_block_the_intact_copy() {
    let store = Store::start();
    store.json(BACKUP);
    store.json("backup other --password-file right");
    let foreign = fs::read(store.path("other/minikv-encrypted/keys/1.key")).unwrap();
    let [first, second] = store.key_files();
    let key = fs::read(&first).unwrap();
    let altered = |at: usize| {
        let mut bytes = key[..120].to_vec();
        bytes[at] ^= 0x40;
        [&bytes[..], &Sha256::digest(&bytes)[..]].concat()
    };
    // The format, the key's ID, and a whole file that the same password opens.
    for bytes in [altered(8), altered(56), foreign.clone()] {
        fs::write(&first, &bytes).unwrap();
        let done = run(store.home.path(), &words(BACKUP));
        let said = text(&done.stderr);
        assert!(done.status.success() && said.contains("1.key"), "{said}");
        assert_eq!(fs::read(&first).unwrap(), bytes);
    }
    store.json("restore vault --password-file right --data-dir copy/minikv-data");
    assert_restored(&store.path("copy"));

    fs::write(second, altered(72)).unwrap();
    assert!(store.fails(BACKUP).1.contains("different keys"));
}

#[test]
fn plain_backup_in_place_of_an_encrypted_one_is_neither_recommended_nor_continued() {
    let store = Store::start();
    store.json(BACKUP);
    assert_eq!(store.json("backup plain")["encrypted"], false);
    fs::remove_dir_all(store.path("vault")).unwrap();
    fs::rename(store.path("plain"), store.path("vault")).unwrap();
    let (_, said) = store.fails("restore vault --password-file right --data-dir new");
    assert!(
        said.contains("replaced") && !said.contains("omit"),
        "{said}"
    );
    assert_eq!(store.fails("backup vault").0, 5);
}

#[test]
fn server_refuses_clients_that_predate_encryption_once_a_destination_is_encrypted() {
    let store = Store::start();
    let (root, address) = (Key::of_root(store.home.path()), &store.server.http);
    let begin = |agent: &str| {
        let signed = root.sign(address, "minikv", "POST", "/admin/v1/backups", b"");
        let mut headers = Vec::from_iter(signed.iter().map(|(name, value)| (&**name, &**value)));
        headers.push(("user-agent", agent));
        http(address, "POST", "/admin/v1/backups", &headers, b"").0
    };
    store.json("backup plain");
    assert_eq!(begin("minikv/0.5.0"), 200);
    store.json(BACKUP);
    let agents = [
        "minikv/0.3.0",
        "minikv/0.5.0",
        "minikv/0.6.0",
        "minikv/0.10.0",
    ];
    assert_eq!(agents.map(begin), [409, 409, 200, 200]);
}

#[test]
#[ignore = "slow"]
fn unreadable_key_is_never_overwritten_and_is_recorded_as_damage() {
    for command in [BACKUP.to_owned(), format!("{BACKUP} --verify")] {
        let store = Store::start();
        store.json(BACKUP);
        let [first, second] = store.key_files();
        // Not even root can open a link to itself.
        let make_unreadable = |file: &Path| {
            fs::remove_file(file).unwrap();
            std::os::unix::fs::symlink(file, file).unwrap();
        };
        make_unreadable(&first);
        let done = run(store.home.path(), &words(&command));
        let said = text(&done.stderr);
        assert!(done.status.success(), "{said}");
        assert!(said.contains("only one copy"), "{said}");
        assert!(first.is_symlink());

        make_unreadable(&second);
        let said = store.fails(&command).1;
        assert!(said.contains("make that file readable"), "{said}");
        let root = Key::of_root(store.home.path());
        let (_, history) = root.ask(&store.server, "GET", "/admin/v1/backup-history", "");
        assert_eq!(history["damaged"], true, "{command}");
    }
}

#[test]
fn block_that_fails_authentication_is_damage() {
    let store = Store::start();
    store.json(BACKUP);
    let contents = store.contents("vault");
    let (pack, _) = contents
        .iter()
        .max_by_key(|(_, bytes)| bytes.len())
        .unwrap();
    flip(pack);
    let (code, said) = store.fails(&format!("{BACKUP} --verify"));
    assert_eq!(code, 1);
    assert!(
        said.contains("BackupDamaged") && said.contains("fails authentication"),
        "{said}"
    );
    let restore = "restore vault --password-file right --data-dir new";
    assert!(store.fails(restore).1.contains("--accept-loss"));
    assert_eq!(
        store.json(&format!("{restore} --accept-loss"))["whole"],
        false
    );
}

#[test]
fn files_that_stop_older_versions_are_rewritten() {
    let store = Store::start();
    store.json(BACKUP);
    let guards = ["vault/unfinished", "vault/backups/encrypted.json.zst"];
    for guard in guards {
        fs::remove_file(store.path(guard)).unwrap();
    }
    store.json(BACKUP);
    assert!(guards.iter().all(|guard| store.path(guard).is_file()));

    fs::write(
        store.path("vault/backups/20270101T000000Z-00000000.json.zst"),
        "",
    )
    .unwrap();
    let said = text(&run(store.home.path(), &words(BACKUP)).stderr);
    assert!(said.contains("is not encrypted"), "{said}");
}

#[test]
#[ignore = "slow"]
fn encrypted_backup_in_a_bucket_is_restored() {
    let (store, other) = (Store::start(), Store::start());
    let keys = Key::of_root(other.home.path());
    for command in [
        "backup s3://demo/vault",
        "backup s3://demo/vault --keep 1",
        "restore s3://demo/vault --data-dir copy/minikv-data",
    ] {
        let done = minikv(store.home.path(), &words(command))
            .env(
                "MINIKV_BACKUP_ENDPOINT",
                format!("http://{}", other.server.s3),
            )
            .env("MINIKV_BACKUP_ACCESS_KEY", &keys.access_key)
            .env("MINIKV_BACKUP_SECRET_KEY", &keys.secret_key)
            .env("MINIKV_BACKUP_PASSWORD_FILE", "right")
            .output()
            .unwrap();
        assert!(done.status.success(), "{}", text(&done.stderr));
    }
    assert!(ok(other.home.path(), &["ls", "demo/vault/"]).contains("minikv-encrypted"));
    assert_restored(&store.path("copy"));
}
