//! `minikv export`: plain files from a running server, a stopped server, a damaged disk and a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use minikv_base::ids::{BucketId, VShard, VersionId};
use process::{Server, fails, minikv, ok, text};

use crate::backup;
use crate::groups::{cli, rejected};
use crate::process;
use crate::process::damage;
use crate::replication::side::Side;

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

/// Users can take their data out as plain files, even from a machine whose server no longer runs.
#[test]
fn export_works_from_a_running_and_from_a_killed_server() {
    if process::five_nodes::skips("exports from the data directory") {
        return;
    }
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start(dir, &[]);
    ok(dir, &["bucket", "create", "photos"]);
    for key in ["a", "a/b", "100%/größe", "../x"] {
        std::fs::write(dir.join("file"), key).unwrap();
        ok(dir, &["put", &format!("photos/{key}"), "file"]);
    }
    let files = ["a%", "a/b", "100%/größe", "%2E%2E/x"];
    let exported =
        |to: &str| files.map(|file| std::fs::read_to_string(dir.join(to).join(file)).unwrap());
    let said = ok(dir, &["export", "photos", "running"]);
    assert!(said.contains("4 written"), "{said}");
    assert_eq!(exported("running"), ["a", "a/b", "100%/größe", "../x"]);
    std::fs::write(dir.join("file"), "new").unwrap();
    ok(dir, &["put", "photos/a", "file"]);
    let said = ok(dir, &["export", "photos", "running"]);
    assert!(
        said.contains("1 written") && said.contains("3 already present"),
        "{said}"
    );
    assert_eq!(exported("running")[0], "new");

    let stopped = ["export", "photos/a", "stopped", "--stopped"];
    let (code, says) = fails(dir, &stopped);
    assert!(code == 5 && says.contains("omit --stopped"), "{says}");
    server.signal("KILL");
    server.end();
    let before = changes(&dir.join("minikv-data"));
    ok(dir, &stopped);
    assert_eq!(changes(&dir.join("minikv-data")), before);
    let stopped = |file| std::fs::read_to_string(dir.join("stopped").join(file)).unwrap();
    assert_eq!(
        (stopped("a%"), stopped("a/b")),
        ("new".to_owned(), "a/b".to_owned())
    );
    let names: Vec<_> = std::fs::read_dir(dir.join("stopped")).unwrap().collect();
    assert_eq!(names.len(), 2, "nothing else is left: {names:?}");
}

/// Leaves a file as release 0.6 wrote it.
fn remove_mark(file: &Path) {
    rustix::fs::removexattr(file, "user.minikv.source").unwrap();
}

/// Two stores, each with the tenant `acme` and its bucket `files`.
struct TwoStores {
    _servers: [Server; 2],
    home: tempfile::TempDir,
}

impl TwoStores {
    fn start() -> TwoStores {
        let home = tempfile::tempdir().unwrap();
        let _servers =
            ["one", "two"].map(|store| Server::spawn(home.path(), &[store], &[]).unwrap());
        let stores = TwoStores { _servers, home };
        let state =
            "tenants = [{ name = 'acme' }]\nbuckets = [{ name = 'files', tenant = 'acme' }]";
        std::fs::write(stores.path("state.toml"), state).unwrap();
        for store in ["one", "two"] {
            stores.run(store, "apply state.toml");
        }
        stores
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn run(&self, store: &str, line: &str) -> String {
        cli(self.home.path(), &format!("{line} --data-dir {store}"))
    }

    fn put(&self, store: &str, key: &str, value: &str) {
        std::fs::write(self.path("value"), value).unwrap();
        self.run(store, &format!("put {key} value"));
    }

    /// Also checks that `out` is unchanged.
    #[track_caller]
    fn refuses(&self, store: &str, line: &str, why: &str) {
        let before = changes(&self.path("out"));
        rejected(self.home.path(), &format!("{line} --data-dir {store}"), why);
        assert_eq!(changes(&self.path("out")), before);
    }

    fn exported(&self, file: &str) -> String {
        std::fs::read_to_string(self.path("out").join(file)).unwrap()
    }
}

#[test]
fn export_replaces_only_files_of_the_same_store_and_bucket() {
    const EXPORT: &str = "export files out";
    let stores = TwoStores::start();
    stores.put("one", "files/report", "first");
    stores.put("one", "demo/report", "demo");
    stores.put("two", "files/report", "second");
    stores.put("two", "files/a/new", "second");
    stores.run("two", "backup vault");
    stores.run("one", EXPORT);
    stores.refuses("two", EXPORT, "another store or bucket");
    stores.refuses("two", "export files out --backup vault", "another store");
    stores.refuses("one", "export demo out", "another store or bucket");
    stores.put("one", "files/report", "changed");
    stores.put("one", "files/same", "same");
    stores.run("one", EXPORT);
    assert_eq!(stores.exported("report"), "changed");

    remove_mark(&stores.path("out/report"));
    remove_mark(&stores.path("out/same"));
    stores.refuses("two", EXPORT, "is not known to be from this store");
    // The unchanged file shows whose export this is.
    stores.put("one", "files/report", "changed again");
    stores.run("one", EXPORT);
    assert_eq!(stores.exported("report"), "changed again");

    stores.run("two", "export files out --overwrite");
    assert_eq!(stores.exported("report"), "second");
    stores.put("two", "files/report", "newer");
    stores.run("two", EXPORT);
    stores.run("two", "export files out --backup vault");
    assert_eq!(stores.exported("report"), "second");
}

#[test]
fn export_does_not_replace_the_files_of_another_tenants_bucket_with_the_same_name() {
    let stores = TwoStores::start();
    let [ann, bob] = ["ann", "bob"].map(|tenant| {
        stores.run("one", &format!("tenant create {tenant} --own-names"));
        stores.run(
            "one",
            &format!("user create app --tenant {tenant} --policy readwrite"),
        );
        let key = stores.run(
            "one",
            &format!("access-key create --user app --tenant {tenant} --json"),
        );
        let key: serde_json::Value = serde_json::from_str(&key).unwrap();
        let [access, secret] = ["access_key", "secret_key"].map(|name| key[name].as_str().unwrap());
        let flags = format!("--access-key={access} --secret-key={secret}");
        stores.run("one", &format!("bucket create data {flags}"));
        stores.put("one", &format!("{tenant}:data/report"), tenant);
        format!("export data out {flags}")
    });
    stores.run("one", &ann);
    stores.refuses("one", &bob, "another store or bucket");
    stores.put("one", "ann:data/report", "changed");
    stores.run("one", "export ann:data out");
    assert_eq!(stores.exported("report"), "changed");
}

#[test]
fn tenant_export_does_not_share_a_directory_with_another_store() {
    const EXPORT: &str = "tenant export acme out";
    let stores = TwoStores::start();
    stores.put("one", "files/report", "first");
    stores.put("one", "files/same", "same");
    stores.put("two", "files/other", "second");
    stores.run("one", EXPORT);
    stores.refuses("two", EXPORT, "export of another store");

    // As release 0.6 wrote it.
    let state = stores.exported("_state.toml");
    let lines = state.split_inclusive('\n');
    let older: String = lines.filter(|line| !line.starts_with("# Store")).collect();
    std::fs::write(stores.path("out/_state.toml"), older).unwrap();
    remove_mark(&stores.path("out/files/report"));
    remove_mark(&stores.path("out/files/same"));
    stores.refuses("two", EXPORT, "export of an unknown store");
    stores.put("one", "files/report", "changed");
    stores.run("one", EXPORT);
    assert_eq!(stores.exported("files/report"), "changed");
    assert_eq!(stores.exported("_state.toml"), state);
    assert!(!stores.path("out/_state.1.toml").exists());

    std::fs::remove_file(stores.path("out/_state.toml")).unwrap();
    stores.put("two", "files/report", "second");
    stores.refuses("two", EXPORT, "another store or bucket");
}

/// A server on this disk would reject every listing until an operator accepts the loss of an entry.
#[test]
#[ignore = "slow"]
fn damaged_disk_exports_intact_objects_and_reports_the_rest() {
    if process::five_nodes::skips("damages the only copy") {
        return;
    }
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start(dir, &[]);
    std::fs::write(dir.join("file"), "some words").unwrap();
    for number in 0..10 {
        ok(dir, &["put", &format!("demo/kept-{number}"), "file"]);
    }
    std::fs::write(dir.join("large"), "a rotten frame".repeat(20_000)).unwrap();
    ok(dir, &["put", "demo/large", "large"]);
    ok(dir, &["put", "demo/the-lost-entry", "file"]);
    // The next batch proves that this one was durable. Until then, damage looks like a torn tail.
    std::thread::sleep(Duration::from_secs(1));
    server.signal("KILL");
    server.end();
    let data_dir = dir.join("minikv-data");
    damage::flip_a_bit(&data_dir, "the-lost-entry");
    damage::flip_a_bit(&data_dir, "a rotten frame");

    let before = changes(&data_dir);
    let (code, says) = fails(dir, &["export", "demo", "out", "--stopped"]);
    assert_eq!(code, 1, "{says}");
    assert!(says.contains("demo/large: "), "{says}");
    assert!(says.contains("lost: entry"), "{says}");
    assert_eq!(dir.join("out").read_dir().unwrap().count(), 10);
    for number in 0..10 {
        let kept = std::fs::read_to_string(dir.join(format!("out/kept-{number}")));
        assert_eq!(kept.unwrap(), "some words");
    }
    assert_eq!(changes(&data_dir), before);
}

#[test]
fn missing_store_is_reported_and_not_created() {
    let home = tempfile::tempdir().unwrap();
    let (code, says) = fails(home.path(), &["export", "demo", "out", "--stopped"]);
    assert!(code == 3 && says.contains("--data-dir"), "{says}");
    assert_eq!(home.path().read_dir().unwrap().count(), 0);
}

/// The content and modification time of each file below a directory.
fn contents(dir: &Path) -> BTreeMap<PathBuf, (Vec<u8>, SystemTime)> {
    let describe = |file: PathBuf| {
        let modified = file.metadata().unwrap().modified().unwrap();
        let name = file.strip_prefix(dir).unwrap().to_owned();
        (name, (std::fs::read(&file).unwrap(), modified))
    };
    backup::files(dir).into_iter().map(describe).collect()
}

#[test]
fn backup_exports_the_same_files_as_its_server() {
    if process::five_nodes::skips("kills the server") {
        return;
    }
    let mut side = Side::start();
    let dir = &side.home.path().to_owned();
    let large: Vec<u8> = (0..900_000)
        .flat_map(|n| format!("{n:6}").into_bytes())
        .collect();
    let encrypt = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>\
                   </ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>";
    let folders = [
        ("plain", "off"),
        ("compressed", "zstd"),
        ("both", "lz4"),
        ("encrypted", "off"),
    ];
    for (folder, codec) in folders {
        side.run(&["bucket", "compression", "photos", codec]);
        if folder == "both" {
            side.put("/photos?encryption", encrypt);
        }
        for (name, len) in [("empty", 0), ("inline", 5_000), ("chunks", 1_200_000)] {
            let path = format!("/photos/{folder}/{name}");
            assert_eq!(side.send("PUT", &path, &[], &large[..len]).0, 200);
            let source = [("x-amz-copy-source", path.as_str())];
            assert_eq!(
                side.send("PUT", &format!("{path}/copy"), &source, b"").0,
                200
            );
        }
        side.upload(&format!("/photos/{folder}/parts"), &[&large[..], b"end"]);
    }
    let puts = (0..20).map(|n| serde_json::json!({ "put": format!("photos/batch/{n}"), "value": format!("value {n}") }));
    let batch = serde_json::json!({ "do": puts.collect::<Vec<_>>() });
    std::fs::write(dir.join("batch.json"), batch.to_string()).unwrap();
    cli(dir, "batch batch.json");
    side.put("/photos/batch/1", "newer");
    side.delete("/photos/batch/2");
    cli(dir, "backup vault");
    cli(dir, "export photos server");
    let listed = cli(dir, "export photos --list");
    side.kill();

    let said = cli(dir, "export photos copy --backup vault");
    assert!(said.contains("47 written"), "{said}");
    // `assert_eq!` would print every byte.
    assert!(contents(&dir.join("copy")) == contents(&dir.join("server")));
    let said = cli(dir, "export photos server --backup vault");
    assert!(said.contains("47 already present"), "{said}");
    let from_backup = cli(dir, "export photos nowhere --backup vault --list");
    assert_eq!(
        BTreeSet::from_iter(from_backup.lines()),
        BTreeSet::from_iter(listed.lines())
    );
    assert!(!dir.join("nowhere").exists());
}

#[test]
fn export_from_a_backup_needs_only_the_requested_data() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start(dir, &[]);
    for key in ["wanted", "rotten"] {
        std::fs::write(dir.join("file"), format!("{key} bytes")).unwrap();
        cli(dir, &format!("put demo/{key} file"));
    }
    let first: serde_json::Value = serde_json::from_str(&cli(dir, "backup vault --json")).unwrap();
    cli(dir, "delete demo/wanted");
    cli(dir, "backup vault");
    drop(server);
    for file in backup::files(&dir.join("vault")) {
        let mut bytes = std::fs::read(&file).unwrap();
        if let Some(at) = bytes.windows(12).position(|found| found == b"rotten bytes") {
            bytes[at] ^= 1;
            std::fs::write(&file, bytes).unwrap();
        }
    }

    assert_eq!(cli(dir, "export demo/w --backup vault --list").trim(), "");
    rejected(dir, "export demo/w one --backup vault", "has no demo/w");
    let older = format!("--backup vault --name {}", first["name"].as_str().unwrap());
    cli(dir, &format!("export demo/w one {older}"));
    rejected(dir, &format!("export demo all {older}"), "demo/rotten: ");
    for out in ["one", "all"] {
        assert_eq!(
            backup::files(&dir.join(out)),
            [dir.join(out).join("wanted")]
        );
        assert_eq!(
            std::fs::read(dir.join(out).join("wanted")).unwrap(),
            b"wanted bytes"
        );
    }
    rejected(
        dir,
        "export absent out --backup vault",
        "has no bucket absent",
    );
    rejected(dir, "export demo out --store-region x", "--backup");
    assert!(!dir.join("out").exists());
}

#[test]
fn exact_key_exports_no_other_file_that_begins_with_it() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start(dir, &[]);
    for key in ["report.md", "report.md.bak", "2026", "2026/a", "2026-old/a"] {
        cli(dir, &format!("put demo/{key} /dev/null"));
    }
    cli(dir, "backup vault");
    let check = |source: &str| {
        for (name, expected) in [
            ("report.md", vec!["report.md"]),
            ("report", vec!["report.md", "report.md.bak"]),
            ("2026", vec!["2026%", "2026/a"]),
        ] {
            let listed = cli(dir, &format!("export demo/{name} --list{source}"));
            assert_eq!(listed.lines().count(), expected.len(), "{listed}");
            cli(dir, &format!("export demo/{name} out{source}"));
            assert_eq!(
                BTreeSet::from_iter(contents(&dir.join("out")).into_keys()),
                expected.into_iter().map(PathBuf::from).collect(),
                "{name}{source}"
            );
            std::fs::remove_dir_all(dir.join("out")).unwrap();
        }
    };
    check("");
    drop(server);
    check(" --backup vault");
    if !process::five_nodes::skips("exports from the data directory") {
        check(" --stopped");
    }
}

#[test]
fn help_of_backup_and_restore_shows_how_to_get_one_file_back() {
    let home = tempfile::tempdir().unwrap();
    for line in ["backup --help", "restore --help", "restore -h"] {
        let help = cli(home.path(), line);
        assert!(help.contains("minikv export photos/2026/a.jpg"), "{help}");
    }
}

/// The page files of a shard in the only backup of a destination, in the order of their rows.
fn pages_of(vault: &Path, shard: VShard) -> Vec<PathBuf> {
    let packed = std::fs::read(&backup::files(&vault.join("backups"))[0]).unwrap();
    let manifest: serde_json::Value =
        serde_json::from_slice(&zstd::decode_all(&packed[..]).unwrap()).unwrap();
    let pages = manifest["pages"].as_array().unwrap().iter();
    pages
        .filter(|page| page["space"] == shard.0)
        .map(|page| vault.join(page["file"].as_str().unwrap()))
        .collect()
}

#[test]
fn export_from_a_backup_searches_all_pages_of_a_shard() {
    // Faster, but a cluster does not allow it.
    let side = match process::five_nodes::is_enabled() {
        true => Side::start(),
        false => Side::start_with(&[("MINIKV_FSYNC", "never")]),
    };
    let dir = side.home.path();
    // A version ID is valid only in its key's shard, which depends on the bucket's ID.
    side.put("/photos/other", "other");
    let version = VersionId::parse(&side.ids("other")[0]).unwrap();
    let bucket = (1..100)
        .map(BucketId)
        .find(|bucket| version.open(VShard::of(*bucket, b"other")).is_some())
        .unwrap();
    let shard = VShard(VShard::of(bucket, b"other").0 ^ 1);
    let keys: Vec<String> = (0..10_000_000)
        .map(|number| format!("{number:07}"))
        .filter(|key| VShard::of(bucket, key.as_bytes()) == shard)
        .take(1_200)
        .collect();
    // The rows of parts follow those of all keys, so this object is in the first and the last page.
    side.upload(&format!("/photos/{}", keys[0]), &[keys[0].as_bytes()]);
    // A page holds 1 MiB of rows.
    let padding = "x".repeat(2_000);
    let metadata = [("x-amz-meta-padding", padding.as_str())];
    for key in &keys[1..] {
        let (status, said) = side.send("PUT", &format!("/photos/{key}"), &metadata, key.as_bytes());
        assert_eq!(status, 200, "{said}");
    }
    cli(dir, "backup vault");
    let pages = pages_of(&dir.join("vault"), shard);
    assert!(pages.len() >= 3, "{pages:?}");

    let read = |out: &str, key: &str| std::fs::read_to_string(dir.join(out).join(key)).unwrap();
    let said = cli(dir, "export photos all --backup vault");
    assert!(said.contains(": 1201 written"), "{said}");
    for key in &keys {
        assert_eq!(read("all", key), *key);
    }
    for key in [&keys[0], &keys[600], &keys[1_199]] {
        let said = cli(dir, &format!("export photos/{key} single --backup vault"));
        assert!(said.contains(": 1 written"), "{said}");
        assert_eq!(read("single", key), *key);
    }

    std::fs::write(&pages[1], "rotten").unwrap();
    rejected(
        dir,
        "export photos rest --backup vault",
        "metadata cannot be read",
    );
    assert_eq!(read("rest", "other"), "other");
}

#[test]
fn export_reads_plain_and_encrypted_backups_in_a_bucket() {
    let (home, vault) = (tempfile::tempdir().unwrap(), Side::start());
    let dir = home.path();
    let with_vault = |line: String| {
        let done = minikv(dir, &line.split(' ').collect::<Vec<_>>())
            .env(
                "MINIKV_BACKUP_ENDPOINT",
                format!("http://{}", vault.address),
            )
            .env("MINIKV_BACKUP_ACCESS_KEY", &vault.root.access_key)
            .env("MINIKV_BACKUP_SECRET_KEY", &vault.root.secret_key)
            .output()
            .unwrap();
        assert!(done.status.success(), "{line}: {}", text(&done.stderr));
    };
    let server = Server::start(dir, &[]);
    // The large object needs several ranged reads of its pack.
    let large: String = (0..500_000).map(|n| format!("{n:6}")).collect();
    for (key, value) in [("small", "a few bytes"), ("large", large.as_str())] {
        std::fs::write(dir.join("file"), value).unwrap();
        cli(dir, &format!("put demo/{key} file"));
    }
    cli(dir, "export demo server");
    std::fs::write(dir.join("password"), "correct horse\n").unwrap();
    let destinations = [("plain", ""), ("encrypted", " --password-file password")];
    for (name, flags) in destinations {
        with_vault(format!(
            "backup s3://photos/{name}{flags} --allow-unencrypted"
        ));
    }
    drop(server);

    let expected = contents(&dir.join("server"));
    assert_eq!(expected.len(), 2);
    for (name, flags) in destinations {
        with_vault(format!(
            "export demo {name} --backup s3://photos/{name}{flags}"
        ));
        assert!(contents(&dir.join(name)) == expected, "{name}");
    }
}
