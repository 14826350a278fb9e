//! Backups to destinations that fail, keep versions, renew their keys, or hold several stores.
//!
//! `MINIKV_BACKUP_FAULTS=all` injects every fault at every request.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use minikv_base::skipped;
use minikv_tests::Poller;
use parking_lot::Mutex;
use serde_json::Value;
use tempfile::TempDir;

mod refusals;

use crate::backup::files;
use crate::import::relay::{Action, Relay, fail};
use crate::process::signed::Key;
use crate::process::{Server, minikv, ok, run, text};

const BACKUP: &str = "backup s3://demo/vault --keep 1 --allow-unencrypted";
const VERIFY: &str = "backup s3://demo/vault --verify";
const RESTORE: &str = "restore s3://demo/vault";

struct Store {
    server: Server,
    key: Key,
    home: TempDir,
    /// Of the backups that this store holds.
    password: Option<&'static str>,
}

fn value(fill: u8, len: usize) -> Vec<u8> {
    (0..len).map(|at| fill ^ (at % 251) as u8).collect()
}

fn command(dir: &Path, line: &str) -> Command {
    minikv(dir, &line.split(' ').collect::<Vec<_>>())
}

/// Whether the command succeeded, and its standard error.
fn outcome(mut command: Command) -> (bool, String) {
    let done = command.output().unwrap();
    (done.status.success(), text(&done.stderr))
}

#[track_caller]
fn succeeds(command: Command) -> String {
    let (is_ok, errors) = outcome(command);
    assert!(is_ok, "{errors}");
    errors
}

impl Store {
    fn start_in(home: TempDir, flags: &[&str]) -> Store {
        let server = Server::start(home.path(), flags);
        let key = Key::of_root(home.path());
        Store {
            server,
            key,
            home,
            password: None,
        }
    }

    fn start() -> Store {
        Store::start_in(tempfile::tempdir().unwrap(), &[])
    }

    fn dir(&self) -> &Path {
        self.home.path()
    }

    fn url(&self) -> String {
        format!("http://{}", self.server.s3)
    }

    fn put(&self, key: &str, bytes: &[u8]) {
        fs::write(self.dir().join("in"), bytes).unwrap();
        ok(self.dir(), &["put", key, "in"]);
    }

    fn get(&self, key: &str) -> Vec<u8> {
        run(self.dir(), &["get", key]).stdout
    }

    #[track_caller]
    fn s3(&self, method: &str, path: &str, body: &str) -> String {
        let (status, response) =
            self.key
                .send(&self.server.s3, "s3", method, path, body.as_bytes());
        assert!(status < 300, "{response}");
        response
    }

    fn set_versioning(&self, status: &str) {
        let body =
            format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
        self.s3("PUT", "/demo?versioning", &body);
    }

    fn history(&self) -> Value {
        let (status, history) = self
            .key
            .ask(&self.server, "GET", "/admin/v1/backup-history", "");
        assert_eq!(status, 200);
        history
    }

    /// A command in `dir` whose backup bucket is in this store, which it reaches at `url`.
    fn as_vault(&self, url: &str, dir: &Path, line: &str) -> Command {
        let mut command = command(dir, line);
        command.env("MINIKV_BACKUP_ENDPOINT", url);
        command.env("MINIKV_BACKUP_ACCESS_KEY", &self.key.access_key);
        command.env("MINIKV_BACKUP_SECRET_KEY", &self.key.secret_key);
        command.envs(self.password.map(|text| ("MINIKV_BACKUP_PASSWORD", text)));
        command
    }

    #[track_caller]
    fn restored_through(&self, url: &str) -> Store {
        let home = tempfile::tempdir().unwrap();
        succeeds(self.as_vault(url, home.path(), RESTORE));
        Store::start_in(home, &[])
    }
}

/// Ends a command even if its test fails.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Reset,
    LostResponse,
    Truncated,
    /// One request fails permanently.
    Rejected,
    /// The command is killed while it waits for a response.
    Killed,
    /// The next file that is read can never be read again.
    Unreadable,
}

const FAULTS: [Fault; 6] = [
    Fault::Unreadable,
    Fault::Killed,
    Fault::Rejected,
    Fault::Reset,
    Fault::LostResponse,
    Fault::Truncated,
];

#[derive(Default)]
struct FaultPlan {
    requests: u64,
    /// The fault, and the number of the request that it hits.
    next: Option<(Fault, u64)>,
    unreadable: BTreeSet<String>,
    is_kill_due: bool,
}

impl FaultPlan {
    fn decide(&mut self, head: &str) -> Action {
        self.requests += 1;
        let path = head.split(' ').nth(1).unwrap();
        let is_read = head.starts_with("GET ") && !path.contains('?');
        if is_read && self.unreadable.contains(path) {
            return fail(403, "AccessDenied");
        }
        let now = self.requests;
        let due = self
            .next
            .take_if(|(fault, at)| *at <= now && (is_read || !matches!(fault, Fault::Unreadable)));
        match due.map(|(fault, _)| fault) {
            None => Action::Forward,
            Some(Fault::Reset) => Action::Reset,
            Some(Fault::LostResponse) => Action::LoseResponse,
            Some(Fault::Truncated) => Action::Truncate,
            Some(Fault::Rejected) => fail(400, "InvalidRequest"),
            Some(Fault::Killed) => {
                self.is_kill_due = true;
                Action::StallBody
            }
            Some(Fault::Unreadable) => {
                self.unreadable.insert(path.to_owned());
                fail(403, "AccessDenied")
            }
        }
    }
}

/// A store whose backups go to a versioned bucket, through a relay that injects faults.
struct FaultyBackups {
    store: Store,
    vault: Store,
    relay: Relay,
    plan: Arc<Mutex<FaultPlan>>,
    rounds: u32,
}

impl FaultyBackups {
    fn start(password: Option<&'static str>) -> FaultyBackups {
        // The audit records of each round would add files to all later backups.
        let store = Store::start_in(tempfile::tempdir().unwrap(), &["--audit=false"]);
        let mut vault = Store::start();
        vault.password = password;
        vault.set_versioning("Enabled");
        store.put("demo/stays", &value(0, 1 << 20));
        let plan = Arc::new(Mutex::new(FaultPlan::default()));
        let shared = plan.clone();
        let relay = Relay::start(&vault.server.s3, move |head| shared.lock().decide(head));
        FaultyBackups {
            store,
            vault,
            relay,
            plan,
            rounds: 0,
        }
    }

    fn command(&self, line: &str) -> Command {
        self.vault
            .as_vault(&self.relay.url(), self.store.dir(), line)
    }

    /// Runs a command until it ends, or the plan kills it.
    fn attempt(&self, line: &str) {
        let mut command = self.command(line);
        command.stdout(Stdio::null()).stderr(Stdio::null());
        let mut running = Running(command.spawn().unwrap());
        Poller::within_secs(120)
            .every_ms(10)
            .until_blocking("the command ends", || {
                running.0.try_wait().unwrap().is_some()
                    || std::mem::take(&mut self.plan.lock().is_kill_due)
            });
    }

    fn is_verified(&self) -> bool {
        self.store.history()["last_verification"]["intact"] == true
    }

    /// Changes an object, and injects a fault into a backup or its verification, after `offset`
    /// requests. Returns the number of their requests, and whether the fault was reached.
    fn round(&mut self, fault: Fault, offset: u64) -> (u64, bool) {
        self.rounds += 1;
        println!("round {}: {fault:?} at request {offset}", self.rounds);
        self.store.put("demo/changes", &self.rounds.to_be_bytes());
        let (before, was_unreadable) = {
            let mut plan = self.plan.lock();
            plan.next = Some((fault, (plan.requests + 1).saturating_add(offset)));
            (plan.requests, plan.unreadable.len())
        };
        self.attempt(BACKUP);
        self.attempt(VERIFY);
        let requests = self.plan.lock().requests - before;
        let was_reached = self.plan.lock().next.take().is_none();
        if self.is_verified() {
            let copy = self.vault.restored_through(&self.relay.url());
            assert!(copy.get("demo/stays") == value(0, 1 << 20));
        } else if self.rounds > 1 {
            let is_damaged = self.plan.lock().unreadable.len() > was_unreadable;
            assert!(is_damaged, "no file is damaged");
        }
        self.recover();
        (requests, was_reached)
    }

    fn recover(&self) {
        let (is_ok, errors) = outcome(self.command(BACKUP));
        if self.rounds == 1 {
            // The fault may have prevented the first verification.
            succeeds(self.command(VERIFY));
        }
        assert!(self.is_verified(), "{errors}");
        if !is_ok {
            // Only the operator can tell that an unreadable manifest is not that of another store.
            assert!(errors.contains("delete that file"), "{errors}");
            let unreadable = self.plan.lock().unreadable.clone();
            for path in unreadable.iter().filter(|path| path.contains("/backups/")) {
                self.vault.s3("DELETE", path, "");
            }
            succeeds(self.command(BACKUP));
        }
        // The operator also fixes a copy of the key, before a later round takes the other one.
        self.plan
            .lock()
            .unreadable
            .retain(|path| !path.ends_with(".key"));
    }

    fn assert_last_change_restores(&self) {
        let copy = self.vault.restored_through(&self.relay.url());
        assert_eq!(copy.get("demo/changes"), self.rounds.to_be_bytes());
    }
}

/// An offset that no round reaches.
const NEVER: u64 = u64::MAX;
const PASSWORD: Option<&str> = Some("correct horse");

fn check_sampled_faults(seed: u64, rounds: usize, password: Option<&'static str>) {
    let mut backups = FaultyBackups::start(password);
    let (mut requests, _) = backups.round(Fault::Reset, NEVER);
    let mut random = seed;
    for fault in FAULTS.into_iter().cycle().take(rounds) {
        random = random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        requests = requests.max(backups.round(fault, (random >> 33) % requests).0);
    }
    backups.assert_last_change_restores();
}

fn check_all_faults(password: Option<&'static str>) {
    if !std::env::var("MINIKV_BACKUP_FAULTS").is_ok_and(|faults| faults == "all") {
        return skipped::report("takes hundreds of backups; set MINIKV_BACKUP_FAULTS=all");
    }
    for fault in FAULTS {
        let mut backups = FaultyBackups::start(password);
        backups.round(fault, NEVER);
        let mut offset = 0;
        while backups.round(fault, offset).1 {
            offset += 1;
            assert!(offset < 200, "each round needs more requests than the last");
        }
        assert!(offset > 0, "{fault:?} was never injected");
        backups.assert_last_change_restores();
    }
    // The first backup also creates the destination and its key.
    for offset in 0..NEVER {
        let mut backups = FaultyBackups::start(password);
        if !backups.round(Fault::Killed, offset).1 {
            break;
        }
        backups.assert_last_change_restores();
    }
}

#[test]
#[ignore = "slow"]
fn after_sampled_faults_backups_finish_and_a_verified_one_restores() {
    check_sampled_faults(1, 6, None);
}

#[test]
#[ignore = "slow"]
fn after_sampled_faults_encrypted_backups_finish_and_a_verified_one_restores() {
    check_sampled_faults(2, 24, PASSWORD);
}

#[test]
#[ignore = "slow"]
fn after_any_fault_backups_finish_and_a_verified_one_restores() {
    check_all_faults(None);
}

#[test]
#[ignore = "slow"]
fn after_any_fault_encrypted_backups_finish_and_a_verified_one_restores() {
    check_all_faults(PASSWORD);
}

#[test]
fn new_destination_in_a_bucket_needs_a_password_or_the_flag() {
    let (store, vault) = (Store::start(), Store::start());
    let there = |flags: &str| {
        let line = format!("backup s3://demo/vault{flags}");
        vault.as_vault(&vault.url(), store.dir(), &line)
    };
    for flags in ["", " --full", " --every 1d --once", " --every 1d"] {
        let (is_ok, errors) = outcome(there(flags));
        assert!(!is_ok && errors.contains("--password-file"), "{errors}");
    }
    assert!(!vault.s3("GET", "/demo?list-type=2", "").contains("<Key>"));
    succeeds(there(" --allow-unencrypted"));
    let printed = text(&there("").output().unwrap().stdout);
    assert!(printed.contains(", not encrypted"), "{printed}");
    assert_eq!(store.history()["last_backup"]["encrypted"], false);
}

#[test]
#[ignore = "slow"]
fn unreadable_file_is_reported_and_copied_again() {
    let (store, vault) = (Store::start(), Store::start());
    store.put("demo/a", &value(1, 1 << 20));
    let plan = Arc::new(Mutex::new(FaultPlan::default()));
    let shared = plan.clone();
    let relay = Relay::start(&vault.server.s3, move |head| shared.lock().decide(head));
    let there = |line: &str| vault.as_vault(&relay.url(), store.dir(), line);
    succeeds(there(BACKUP));
    for kind in [".pack", ".page", "/backups/"] {
        let heads = relay.heads();
        let mut written = heads
            .iter()
            .filter_map(|head| head.strip_prefix("PUT ")?.split(' ').next());
        let newest = written.rfind(|path| path.contains(kind)).unwrap();
        plan.lock().unreadable.insert(newest.to_owned());
        assert!(!outcome(there(VERIFY)).0, "{kind}");
        assert_eq!(store.history()["damaged"], true, "{kind}");
        let home = tempfile::tempdir().unwrap();
        let salvage = format!("{RESTORE} --accept-loss");
        succeeds(vault.as_vault(&relay.url(), home.path(), &salvage));
        succeeds(there("backup s3://demo/vault"));
        assert_eq!(store.history()["damaged"], false, "{kind}");
    }
    assert!(vault.restored_through(&relay.url()).get("demo/a") == value(1, 1 << 20));
}

#[test]
fn verification_that_cannot_connect_is_no_damage_but_stops_counting_backups() {
    let (store, vault) = (Store::start(), Store::start());
    store.put("demo/a", &value(1, 1 << 20));
    let relay = Relay::start(&vault.server.s3, |head| {
        if head.starts_with("GET ") && head.contains(".pack ") {
            Action::Reset
        } else {
            Action::Forward
        }
    });
    let [first, second] = [(); 2].map(|()| {
        let line = "backup s3://demo/vault --every 1d --once --allow-unencrypted";
        let mut command = vault.as_vault(&relay.url(), store.dir(), line);
        command.env("MINIKV_OUTBOUND_ATTEMPTS", "1");
        assert!(!outcome(command).0);
        store.history()
    });
    assert_eq!(second["damaged"], false);
    assert!(first["last_backup"].is_object());
    assert_eq!(first["last_backup"], second["last_backup"]);
}

#[test]
fn store_restarted_on_an_empty_disk_neither_hides_nor_prunes_the_real_one() {
    let (real, empty) = (Store::start(), Store::start());
    real.put("demo/a", &value(1, 1 << 20));
    let taken: Value =
        serde_json::from_str(&ok(real.dir(), &["backup", "vault", "--json"])).unwrap();
    let (name, vault) = (taken["name"].as_str().unwrap(), real.dir().join("vault"));
    let before = files(&vault);
    for _ in 0..2 {
        ok(
            empty.dir(),
            &["backup", vault.to_str().unwrap(), "--keep", "1"],
        );
    }
    assert!(before.iter().all(|file| file.exists()));
    let restore =
        |flags: &str| command(real.dir(), &format!("restore vault --data-dir new{flags}"));
    for flags in ["", " --name 2", " --accept-loss"] {
        let (is_ok, errors) = outcome(restore(flags));
        assert!(!is_ok && errors.contains(name), "{errors}");
    }
    empty.put("demo/b", &value(2, 1 << 20));
    ok(empty.dir(), &["backup", vault.to_str().unwrap()]);
    let (is_ok, errors) = outcome(restore(""));
    assert!(!is_ok && errors.contains("several stores"), "{errors}");
    assert!(!succeeds(restore(&format!(" --name {name}"))).contains("another store"));
}

#[test]
fn changing_the_password_deletes_the_earlier_versions_of_the_key_files() {
    let (store, vault) = (Store::start(), Store::start());
    vault.set_versioning("Enabled");
    for name in ["old", "new"] {
        std::fs::write(store.dir().join(name), format!("the {name} password")).unwrap();
    }
    for flags in ["old", "old --new-password-file new", "new --verify"] {
        let line = format!("backup s3://demo/vault --password-file {flags}");
        succeeds(vault.as_vault(&vault.url(), store.dir(), &line));
    }
    let keys = "/demo?prefix=vault%2Fminikv-encrypted%2Fkeys&versions";
    let versions = vault.s3("GET", keys, "");
    assert_eq!(versions.matches("<IsLatest>").count(), 2, "{versions}");
}

#[test]
#[ignore = "slow"]
fn pruning_deletes_its_own_versions_or_warns() {
    let (store, vault) = (Store::start(), Store::start());
    vault.set_versioning("Enabled");
    vault.s3("PUT", "/demo/vault/data/notes", "old");
    vault.s3("PUT", "/demo/vault/data/notes", "new");
    let back_up = |url: &str, fill: u8| {
        store.put("demo/a", &value(fill, 1 << 20));
        succeeds(vault.as_vault(url, store.dir(), BACKUP))
    };
    for (fill, status) in [(1, "Enabled"), (2, "Enabled"), (3, "Suspended")] {
        vault.set_versioning(status);
        assert_eq!(back_up(&vault.url(), fill), "");
        let versions = vault.s3("GET", "/demo?versions", "");
        assert!(!versions.contains("<DeleteMarker>"), "{versions}");
        let noncurrent = versions.matches("<IsLatest>false").count();
        assert_eq!(noncurrent, 1, "only the old notes remain: {versions}");
    }
    vault.set_versioning("Enabled");
    for (fill, denied) in [(4, "versionId="), (5, "?versions")] {
        let relay = Relay::start(&vault.server.s3, move |head| {
            if head.contains(denied) {
                fail(403, "AccessDenied")
            } else {
                Action::Forward
            }
        });
        assert!(back_up(&relay.url(), fill).contains("keeps old versions"));
        let current = vault.s3("GET", "/demo?list-type=2", "");
        assert_eq!(current.matches("<Key>vault/backups/").count(), 1);
    }
}

#[test]
#[ignore = "slow"]
fn pruning_frees_expired_files_under_delete_markers_but_not_those_of_another_store() {
    let (store, other, vault) = (Store::start(), Store::start(), Store::start());
    vault.set_versioning("Enabled");
    // Without version IDs in the responses, pruning only adds delete markers, as 0.5 does.
    let relay = Relay::start(&vault.server.s3, |head| {
        Action::Hide(if head.starts_with("DELETE ") {
            "x-amz-delete-marker"
        } else {
            "x-amz-version-id"
        })
    });
    let back_up = |store: &Store, url: &str, fill: u8| {
        store.put("demo/a", &value(fill, 1 << 20));
        succeeds(vault.as_vault(url, store.dir(), BACKUP))
    };
    let versions = || vault.s3("GET", "/demo?versions", "");
    for fill in 1..=2 {
        back_up(&store, &relay.url(), fill);
    }
    assert!(versions().contains("<DeleteMarker>"));
    assert_eq!(back_up(&store, &vault.url(), 3), "");
    let left = versions();
    assert!(!left.contains("<DeleteMarker>"), "{left}");
    assert!(!left.contains("<IsLatest>false"), "{left}");
    assert!(vault.restored_through(&vault.url()).get("demo/a") == value(3, 1 << 20));

    // The bucket is emptied by accident, and a new store backs up to it.
    let keys = left.split("<Key>").skip(1);
    let keys: Vec<&str> = keys.map(|rest| rest.split('<').next().unwrap()).collect();
    for key in &keys {
        vault.s3("DELETE", &format!("/demo/{key}"), "");
    }
    back_up(&other, &vault.url(), 4);
    assert!(back_up(&other, &vault.url(), 5).contains("another store"));
    // Only the newest backup's name was replaced.
    let hidden = versions().matches("<IsLatest>false").count();
    assert_eq!(hidden, keys.len() - 1);
}

#[test]
fn schedule_rereads_its_secret_file() {
    let (store, vault) = (Store::start(), Store::start());
    let secret = store.dir().join("secret");
    fs::write(&secret, "an-expired-secret").unwrap();
    let mut command = vault.as_vault(&vault.url(), store.dir(), &format!("{BACKUP} --every 2s"));
    command.env_remove("MINIKV_BACKUP_SECRET_KEY");
    command.env("MINIKV_BACKUP_SECRET_KEY_FILE", &secret);
    let _running = Running(
        command
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap(),
    );
    let poller = || Poller::within_secs(60);
    poller().until_blocking("a run fails", || {
        store.history()["destinations"][0]["failed"] == true
    });
    fs::write(&secret, &vault.key.secret_key).unwrap();
    poller().until_blocking("a run succeeds", || {
        store.history()["last_backup"].is_object()
    });
}

/// A link that cuts all of its connections each time that it has carried a number of bytes.
struct FlakyLink {
    bytes_per_cut: usize,
    carried: usize,
    cuts: usize,
    open: Vec<TcpStream>,
}

impl FlakyLink {
    /// Also returns its URL.
    fn start(upstream: &str, bytes_per_cut: usize) -> (Arc<Mutex<FlakyLink>>, String) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let link = Arc::new(Mutex::new(FlakyLink {
            bytes_per_cut,
            carried: 0,
            cuts: 0,
            open: Vec::new(),
        }));
        let (shared, upstream) = (link.clone(), upstream.to_owned());
        std::thread::spawn(move || {
            for client in listener.incoming() {
                let (client, server) = (client.unwrap(), TcpStream::connect(&upstream).unwrap());
                for (from, to) in [(&client, &server), (&server, &client)] {
                    let (from, to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                    to.set_nodelay(true).unwrap();
                    let link = shared.clone();
                    // An error means that the connection was cut.
                    std::thread::spawn(move || FlakyLink::carry(&link, from, to));
                }
                shared.lock().open.extend([client, server]);
            }
        });
        (link, url)
    }

    fn carry(link: &Mutex<FlakyLink>, mut from: TcpStream, mut to: TcpStream) -> io::Result<()> {
        let mut buffer = vec![0; 32 << 10];
        while let Ok(len @ 1..) = from.read(&mut buffer) {
            to.write_all(&buffer[..len])?;
            let mut link = link.lock();
            link.carried += len;
            if link.carried >= link.bytes_per_cut {
                link.carried = 0;
                link.cuts += 1;
                for stream in link.open.drain(..) {
                    // It may be closed already.
                    let _ = stream.shutdown(Shutdown::Both);
                }
            }
        }
        to.shutdown(Shutdown::Both)
    }
}

#[test]
#[ignore = "slow"]
fn backup_and_restore_finish_on_a_link_that_keeps_breaking() {
    let (store, vault) = (Store::start(), Store::start());
    for fill in 0..4 {
        store.put(&format!("demo/{fill}"), &value(fill, 2 << 20));
    }
    // Between two cuts, there is time for only one of the four packs.
    let (link, url) = FlakyLink::start(&vault.server.s3, 3 << 20);
    succeeds(vault.as_vault(&url, store.dir(), BACKUP));
    assert!(link.lock().cuts >= 2);
    // No download fits between two cuts.
    link.lock().bytes_per_cut = 1 << 20;
    let copy = vault.restored_through(&url);
    assert!((0..4).all(|fill| copy.get(&format!("demo/{fill}")) == value(fill, 2 << 20)));
}

#[test]
fn bandwidth_limit_slows_backups_and_verifications() {
    let (store, vault) = (Store::start(), Store::start());
    store.put("demo/a", &value(1, 3 << 20));
    let limited = |line: &str, variable: &str| {
        let mut command = vault.as_vault(&vault.url(), store.dir(), line);
        command.env("MINIKV_BANDWIDTH", variable);
        command
    };
    for (line, variable) in [
        ("backup vault --bandwidth 1MiB/s", "0"),
        (BACKUP, "1MiB"),
        (VERIFY, "1MiB/s"),
    ] {
        let began = Instant::now();
        succeeds(limited(line, variable));
        // The first second is a burst.
        assert!(began.elapsed() >= Duration::from_secs(2), "{line}");
    }
    assert!(
        outcome(limited(BACKUP, "fast"))
            .1
            .contains("MINIKV_BANDWIDTH")
    );
    assert!(outcome(limited(BACKUP, "20")).1.contains("add a unit"));
}
