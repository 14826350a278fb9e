//! An older key ring, or that of another store, takes the place of the right one, or others can read it.
//!
//! Elsewhere: a ring that is missing or damaged (`lost_key_files`).

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::groups::{cli, rejected};
use crate::process::signed::Key;
use crate::process::{Server, http, run, text};
use crate::sso::eventually;

const RING: &str = "minikv-data/keyring.toml";

fn start(dir: &Path, args: &[&str]) -> Server {
    Server::spawn(dir, args, &[]).unwrap()
}

/// Writes the object with the key `payroll`, once the server has that.
fn encrypt(dir: &Path, server: &Server, path: &str) {
    send_encrypted(dir, server, "PUT", path, b"contents");
}

fn send_encrypted(dir: &Path, server: &Server, method: &str, path: &str, body: &[u8]) {
    eventually("the server has the key", || {
        let request = ::http::Request::builder()
            .method(method)
            .uri(path)
            .header("x-amz-server-side-encryption", "aws:kms")
            .header("x-amz-server-side-encryption-aws-kms-key-id", "payroll");
        let signed = Key::of_root(dir).sign_request(request, &server.s3, "s3", body);
        let headers = Vec::from_iter(signed.iter().map(|(name, value)| (&**name, &**value)));
        http(&server.s3, method, path, &headers, body).0 == 200
    });
}

#[track_caller]
fn wait_for_status(dir: &Path, message: &str, is_shown: bool) {
    eventually(message, || {
        let status = text(&run(dir, &["status"]).stdout);
        status.starts_with("health") && status.contains(message) == is_shown
    });
}

#[test]
fn backup_and_restart_have_every_key_after_an_older_ring_is_put_back() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = start(dir, &[]);
    let older = fs::read(dir.join(RING)).unwrap();
    cli(dir, "key add payroll");
    encrypt(dir, &server, "/demo/secret");
    fs::write(dir.join(RING), older).unwrap();
    eventually("the file has the key again", || {
        cli(dir, "key list").contains("payroll")
    });

    cli(dir, "key add other --keyring foreign.toml");
    fs::rename(dir.join("foreign.toml"), dir.join(RING)).unwrap();
    wait_for_status(dir, "no longer has the key", true);
    assert!(!cli(dir, "key list").contains("payroll"));
    cli(dir, "backup vault");
    cli(dir, "backup vault --verify");
    drop(server);
    fs::remove_dir_all(dir.join("minikv-data")).unwrap();
    cli(dir, "restore vault");
    let _server = start(dir, &[]);
    assert_eq!(cli(dir, "get demo/secret"), "contents");
}

#[test]
fn server_is_not_healthy_while_data_needs_a_key_that_its_ring_lacks() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = start(dir, &[]);
    fs::copy(dir.join(RING), dir.join("older.toml")).unwrap();
    cli(dir, "key add other --keyring foreign.toml");
    cli(dir, "key add payroll");
    encrypt(dir, &server, "/demo/secret");
    assert_eq!(server.stop().0, Some(0));

    for ring in ["older.toml", "foreign.toml"] {
        let _server = start(dir, &["--keyring", ring]);
        wait_for_status(dir, "demo/secret cannot be decrypted", true);
    }
    fs::rename(dir.join(RING), dir.join("newest.toml")).unwrap();
    fs::copy(dir.join("older.toml"), dir.join(RING)).unwrap();
    let server = start(dir, &[]);
    wait_for_status(dir, "demo/secret cannot be decrypted", true);
    rejected(dir, "backup vault", "its key ring is incomplete");
    rejected(dir, "backup vault --verify", "the object secret needs");
    drop(server);
    fs::rename(dir.join("newest.toml"), dir.join(RING)).unwrap();

    // The foreign key is gone, but nothing needs it.
    let server = start(dir, &[]);
    cli(dir, "user create app");
    cli(dir, "access-key create --user app");
    cli(dir, "delete demo/secret");
    wait_for_status(dir, "master-keys", false);
    drop(server);

    let _server = start(dir, &["--keyring", "foreign.toml"]);
    wait_for_status(dir, "the stored secret of", true);
    fs::rename(dir.join("older.toml"), dir.join("foreign.toml")).unwrap();
    wait_for_status(dir, "the stored secret of", false);
}

#[test]
fn incomplete_upload_needs_its_key_too() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = start(dir, &[]);
    let older = fs::read(dir.join(RING)).unwrap();
    cli(dir, "key add payroll");
    send_encrypted(dir, &server, "POST", "/demo/large?uploads=", b"");
    assert_eq!(server.stop().0, Some(0));

    fs::write(dir.join(RING), older).unwrap();
    let _server = start(dir, &[]);
    wait_for_status(dir, "upload of demo/large cannot be decrypted", true);
    rejected(dir, "backup vault", "its key ring is incomplete");
    rejected(dir, "backup vault --verify", "upload of large needs");
}

#[test]
fn verification_finds_a_secret_whose_key_is_missing() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = start(dir, &[]);
    cli(dir, "user create app");
    cli(dir, "access-key create --user app");
    cli(dir, "backup vault");
    cli(dir, "backup vault --verify");
    assert_eq!(server.stop().0, Some(0));

    cli(dir, "key add other --keyring foreign.toml");
    fs::rename(dir.join("foreign.toml"), dir.join(RING)).unwrap();
    let _server = start(dir, &[]);
    wait_for_status(dir, "the stored secret of", true);
    rejected(dir, "backup vault", "its key ring is incomplete");
    rejected(dir, "backup vault --verify", "the stored secret of");
}

#[test]
fn wrong_key_ring_is_not_copied_into_data_directory_snapshots() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let args = ["--data-dir", "minikv-data", "--drives", "d{1...3}"];
    // Whether each snapshot has the key.
    let snapshots = || {
        let folders = ["d1", "d2", "d3"].map(|drive| dir.join(drive).join("snapshots"));
        let files = folders.iter().flat_map(fs::read_dir).flatten().flatten();
        let manifests = files
            .map(|file| file.path())
            .filter(|path| path.extension().is_some_and(|ending| ending == "manifest"));
        let contents = manifests.flat_map(fs::read);
        Vec::from_iter(contents.map(|bytes| String::from_utf8_lossy(&bytes).contains("payroll")))
    };
    let server = start(dir, &args);
    let older = fs::read(dir.join(RING)).unwrap();
    cli(dir, "drive snapshot set --interval 1s");
    cli(dir, "key add payroll");
    encrypt(dir, &server, "/demo/secret");
    fs::write(dir.join("in"), "more").unwrap();
    eventually("every snapshot has the key", || {
        cli(dir, "put demo/other in");
        let all = snapshots();
        !all.is_empty() && !all.contains(&false)
    });
    assert_eq!(server.stop().0, Some(0));

    fs::write(dir.join(RING), older).unwrap();
    let _server = start(dir, &args);
    cli(dir, "put demo/other in");
    wait_for_status(dir, "keyring.toml lacks the master key", true);
    let all = snapshots();
    assert!(!all.is_empty() && !all.contains(&false), "{all:?}");
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

#[test]
fn ring_that_other_users_can_read_is_refused_or_made_private() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    start(dir, &[]).stop();
    set_mode(&dir.join(RING), 0o644);
    start(dir, &[]).stop();
    let mode = fs::metadata(dir.join(RING)).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);

    let (ring, args) = (dir.join("ring"), ["--keyring", "ring"]);
    fs::copy(dir.join(RING), &ring).unwrap();
    set_mode(&ring, 0o644);
    let in_pod = [("KUBERNETES_SERVICE_HOST", "127.0.0.1")];
    for variables in [&[][..], &in_pod] {
        let error = Server::spawn(dir, &args, variables).err().unwrap();
        assert!(error.contains("chmod 600"), "{error}");
    }
    set_mode(&ring, 0o660);
    Server::spawn(dir, &args, &in_pod).unwrap().stop();
}
