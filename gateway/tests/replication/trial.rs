//! `minikv server --trial`, on a copy of a store that expires, replicates and notifies.

use std::time::Duration;

use serde_json::Value;

use super::Pair;
use super::side::until;
use crate::groups::{cli, rejected};
use crate::notify::receiver::Receiver;
use crate::process::signed::Key;
use crate::process::{Server, five_nodes};

const EVENTS: &str = "<NotificationConfiguration><QueueConfiguration><Queue>arn:minikv:sqs::hooks:webhook</Queue>\
                      <Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>";
const EXPIRY: &str = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><Prefix>old</Prefix></Filter>\
                      <Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>";
const SHORT_DAYS: (&str, &str) = ("MINIKV_STORE_LIFECYCLE_DAY_SECONDS", "1");

#[test]
fn trial_expires_and_sends_nothing_until_its_marker_is_deleted() {
    if five_nodes::skips("serves a restored directory") {
        return;
    }
    let (mut pair, hook) = (Pair::start(), Receiver::start());
    pair.here
        .run(&["replication", "add", "photos", "--to", "away"]);
    pair.here
        .run(&["target", "add", "hooks", "--url", &hook.url()]);
    pair.here.put("/photos?notification", EVENTS);
    pair.here.put("/photos?lifecycle", EXPIRY);
    pair.here.run(&["backup", "vault"]);
    pair.here.kill();
    pair.here
        .run(&["restore", "vault", "--data-dir", "copy/minikv-data"]);

    let (dir, root) = (&pair.here.home.path().join("copy"), &pair.here.root);
    let received = hook.sent().len();
    let trial = Server::start_with(dir, &["--trial"], &[SHORT_DAYS]).unwrap();
    assert_eq!(trial.ready["trial"], true);
    let status: Value = serde_json::from_str(&cli(dir, "status --json")).unwrap();
    assert_eq!(status["ready"], true);
    assert!(cli(dir, "status").contains("this server is a trial"));
    for path in ["/kv/v1/photos/lock?ttl=100ms", "/kv/v1/photos/old"] {
        let (status, said) = root.ask(&trial, "PUT", path, "x");
        assert!(status < 300, "{said}");
    }
    rejected(dir, "target test hooks", "--trial");
    rejected(dir, "site test away", "--trial");
    // Longer than the lifecycle rule needs.
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(cli(dir, "ls -r photos/").lines().count(), 2);
    assert_eq!(pair.there.versions(""), [""; 0]);
    assert_eq!(hook.sent().len(), received);
    trial.stop();

    let said = Server::start_with(dir, &[], &[SHORT_DAYS]).err().unwrap();
    assert!(said.starts_with("exit status: 78"), "{said}");
    assert!(
        said.contains("delete") && said.contains("minikv-data/minikv-trial"),
        "{said}"
    );
    std::fs::remove_file(dir.join("minikv-data/minikv-trial")).unwrap();
    let server = Server::start_with(dir, &[], &[SHORT_DAYS]).unwrap();
    assert_eq!(server.ready["trial"], Value::Null);
    until("both objects expire and are replicated", || {
        let (left, sent) = (cli(dir, "ls -r photos/"), pair.there.versions(""));
        (!left.contains("lock") && !left.contains("old") && sent.len() >= 2)
            .then_some(())
            .ok_or(format!("{left} {sent:?}"))
    });
}

#[test]
fn trial_does_not_found_a_cluster() {
    let home = tempfile::tempdir().unwrap();
    let args = ["--trial", "--advertise-addr", "127.0.0.1:1"];
    let said = Server::spawn(home.path(), &args, &[]).err().unwrap();
    assert!(said.contains("only a single node can be a trial"), "{said}");
    assert!(!home.path().join("minikv-data/node.pem").exists());
}

#[test]
fn mirrored_trial_is_remembered_on_its_drives() {
    let home = tempfile::tempdir().unwrap();
    let (dir, drives) = (home.path(), "d{1...3}");
    for _ in 0..2 {
        Server::spawn(dir, &[drives, "--trial"], &[])
            .unwrap()
            .stop();
    }
    let said = Server::spawn(dir, &[drives], &[]).err().unwrap();
    let (_, markers) = said.rsplit_once("delete ").unwrap();
    // The message is a JSON string.
    let (markers, _) = markers.split_once('"').unwrap();
    for marker in markers.split(" and ") {
        std::fs::remove_file(dir.join(marker)).unwrap();
    }
    let _server = Server::spawn(dir, &[drives], &[]).unwrap();
    cli(dir, &format!("verify --deep --data-dir {drives}"));
}

#[test]
fn trial_gets_neither_a_backup_nor_a_standby() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let trial = Server::spawn(dir, &["--trial"], &[]).unwrap();
    rejected(dir, "backup vault", "this server is a trial");
    assert!(!dir.join("vault").exists());
    let root = Key::of_root(dir);
    let follow = format!(
        "restore --follow http://{} --once --data-dir standby --access-key {} --secret-key={}",
        trial.http, root.access_key, root.secret_key
    );
    rejected(dir, &follow, "this server is a trial");
}
