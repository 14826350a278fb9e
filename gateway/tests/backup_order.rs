//! Which backup is the newest, after a wrong clock, a deleted manifest or a swapped disk.

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::process::{Server, fails, ok};

/// Backs up to `vault`.
struct Store {
    _server: Server,
    home: TempDir,
    /// Added to the commands that use the destination.
    password: &'static str,
}

impl Store {
    fn start(password: &'static str) -> Store {
        let home = tempfile::tempdir().unwrap();
        fs::write(home.path().join("password"), "correct horse").unwrap();
        let server = Server::start(home.path(), &[]);
        Store {
            _server: server,
            home,
            password,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn json(&self, command: &str) -> Value {
        let line = format!("{command}{} --json", self.password);
        let printed = ok(self.home.path(), &Vec::from_iter(line.split(' ')));
        serde_json::from_str(&printed).unwrap()
    }

    fn fails(&self, command: &str) -> (i32, String) {
        let line = format!("{command}{}", self.password);
        fails(self.home.path(), &Vec::from_iter(line.split(' ')))
    }

    fn put(&self, key: &str, contents: &str) {
        fs::write(self.path("in"), contents).unwrap();
        ok(self.home.path(), &["put", key, "in"]);
    }

    /// Changes `demo/report`, and returns the name of the backup.
    fn back_up(&self, contents: &str) -> String {
        self.put("demo/report", contents);
        self.json("backup vault")["name"]
            .as_str()
            .unwrap()
            .to_owned()
    }

    fn manifest(&self, name: &str) -> PathBuf {
        let folder = if self.password.is_empty() {
            "vault"
        } else {
            "vault/minikv-encrypted"
        };
        self.path(&format!("{folder}/backups/{name}.json.zst"))
    }

    fn rewrite(&self, name: &str, change: impl FnOnce(&mut Value)) {
        let packed = fs::read(self.manifest(name)).unwrap();
        fs::remove_file(self.manifest(name)).unwrap();
        let mut manifest = serde_json::from_slice(&zstd::decode_all(&packed[..]).unwrap()).unwrap();
        change(&mut manifest);
        let packed = zstd::encode_all(manifest.to_string().as_bytes(), 1).unwrap();
        fs::write(self.manifest(manifest["name"].as_str().unwrap()), packed).unwrap();
    }

    fn change_date(&self, name: &str, year: u32) -> String {
        let changed = format!("{year}{}", &name[4..]);
        self.rewrite(name, |manifest| manifest["name"] = json!(changed));
        changed
    }

    /// Makes it a backup of release 0.6.
    fn remove_order(&self, name: &str) {
        self.rewrite(name, |manifest| {
            let fields = manifest.as_object_mut().unwrap();
            fields.retain(|field, _| field != "follows" && field != "series");
        });
    }

    fn listed(&self) -> Vec<Value> {
        let backups = self.json("backup vault --list");
        Vec::from_iter(
            backups
                .as_array()
                .unwrap()
                .iter()
                .map(|one| one["name"].clone()),
        )
    }
}

#[test]
#[ignore = "slow"]
fn backup_taken_with_a_clock_that_was_ahead_does_not_stay_the_newest() {
    for is_from_an_earlier_release in [false, true] {
        let store = Store::start("");
        let misdated = store.change_date(&store.back_up("old"), 2999);
        store.put("demo/large", &"x".repeat(1 << 20));
        let second = store.back_up("new");
        if is_from_an_earlier_release {
            store.remove_order(&misdated);
            store.remove_order(&second);
        }
        assert_eq!(store.listed(), [&*misdated, &*second]);
        assert_eq!(store.json("backup vault --verify")["name"], second);
        assert_eq!(store.json("restore vault --data-dir copy")["name"], second);
        store.json("export demo/report out --backup vault");
        assert_eq!(fs::read(store.path("out/report")).unwrap(), b"new");

        let third = store.json("backup vault --keep 2");
        assert!(
            third["written_bytes"].as_u64().unwrap() < 1 << 19,
            "{third}"
        );
        assert_eq!(third["deleted"], json!([misdated]));
        assert_eq!(store.listed(), [json!(second), third["name"].clone()]);
    }
}

#[test]
fn restore_asks_for_a_name_if_earlier_releases_left_the_order_unknown() {
    let store = Store::start("");
    let first = store.back_up("old");
    let second = store.back_up("new");
    store.remove_order(&second);
    fs::remove_dir_all(store.path("vault/newest")).unwrap();
    fs::remove_dir_all(store.path("vault/data").join(&second)).unwrap();
    let second = store.change_date(&second, 2001);
    // As after `--full`, it reuses no file of the first backup.
    store.rewrite(&second, |manifest| manifest["pages"] = json!([]));
    let (code, said) = store.fails("restore vault --data-dir copy");
    assert!(
        code == 5 && said.contains(&first) && said.contains(&second),
        "{said}"
    );
    store.json(&format!("restore vault --data-dir copy --name {first}"));
}

#[test]
fn verification_takes_the_recorded_backup_if_earlier_releases_left_the_order_unknown() {
    let store = Store::start("");
    let first = store.back_up("old");
    let second = store.json("backup vault --full")["name"].take();
    let second = second.as_str().unwrap();
    store.remove_order(second);
    // It sorts after the second one, but is not in the future.
    store.rewrite(&first, |manifest| {
        manifest["name"] = json!(format!("{second}0"))
    });
    assert_eq!(store.json("backup vault --verify")["name"], second);
}

#[test]
#[ignore = "slow"]
fn deleted_newest_backup_is_noticed_with_and_without_the_server() {
    for password in ["", " --password-file password"] {
        let store = Store::start(password);
        let (first, second) = (store.back_up("old"), store.back_up("new"));
        fs::remove_file(store.manifest(&second)).unwrap();
        let is_noticed = |store: &Store, command: &str| {
            let (code, said) = store.fails(command);
            assert!(code == 1 && said.contains(&second), "{command}: {said}");
        };
        is_noticed(&store, "backup vault --verify --data-dir none");
        is_noticed(&store, "restore vault --data-dir copy");
        is_noticed(&store, "export demo out --backup vault");
        store.json(&format!("restore vault --data-dir copy --name {first}"));

        let manifest = store.manifest(&second);
        let folder = manifest.ancestors().nth(2).unwrap();
        fs::remove_dir_all(folder.join("data").join(&second)).unwrap();
        is_noticed(&store, "backup vault --verify --data-dir none");
        is_noticed(&store, "restore vault --data-dir other");
        is_noticed(&store, "export demo out --backup vault");
        let accepted = store.json("restore vault --data-dir other --accept-loss");
        assert_eq!(accepted["name"], first);

        // Once its name is unreadable too, only the server knows of it.
        fs::write(folder.join("newest/name.zst"), "damaged").unwrap();
        store.json("export demo out --backup vault");
        is_noticed(&store, "backup vault --verify");
        assert_eq!(store.json("backup vault")["verified"], true);
        store.json("backup vault --verify --data-dir none");
    }
}

#[test]
#[ignore = "slow"]
fn empty_disk_is_refused_until_it_is_forgotten_and_disks_can_then_be_rotated() {
    let store = Store::start("");
    let swap = |out: &str, into: &str| {
        fs::rename(store.path("vault"), store.path(out)).unwrap();
        fs::rename(store.path(into), store.path("vault")).unwrap();
    };
    store.back_up("on the first disk");
    fs::create_dir(store.path("second")).unwrap();
    swap("first", "second");
    let (code, said) = store.fails("backup vault --keep 30");
    assert!(code == 3 && said.contains("--forget"), "{said}");
    assert_eq!(fs::read_dir(store.path("vault")).unwrap().count(), 0);

    store.json("backup vault --forget");
    store.back_up("on the second disk");
    for (out, into) in [("second", "first"), ("first", "second")] {
        swap(out, into);
        store.json("backup vault --verify");
        store.back_up(into);
        assert_eq!(store.listed().len(), 2);
    }
}
