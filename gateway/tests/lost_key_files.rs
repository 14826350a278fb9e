//! Removes, empties and truncates each file that the server keeps beside the storage core: keys, certificates and lists.
//!
//! Elsewhere: the files of the storage core (`tests/tests/lost_files`).

use std::fs;
use std::path::{Path, PathBuf};

use process::{Server, fails, ok};
use serde_json::Value;

use crate::process;

const USERS: &str = "[[users]]\naccess-key = \"ALICESKEY\"\nsecret-key = \"alices-secret-8812\"\n";
/// The names of the storage core's files and directories, without extensions.
const CORE: [&str; 10] = [
    "log", "places", "groups", "identity", "boot", "boots", "hosted", "scrub", "complete", "lock",
];

fn files_outside_core(dir: &Path) -> Vec<PathBuf> {
    let paths = dir.read_dir().unwrap().map(|entry| entry.unwrap().path());
    let is_core = |path: &PathBuf| CORE.contains(&path.file_prefix().unwrap().to_str().unwrap());
    let mut files = Vec::new();
    for path in paths.filter(|path| !is_core(path)) {
        if path.is_dir() {
            files.extend(files_outside_core(&path));
        } else {
            files.push(path);
        }
    }
    files
}

/// After each loss, either startup fails and names the file, or a user can still read an object.
/// The user's secret is encrypted with the key ring.
fn lose_each_file(args: &[&str], expected_files: &[&str]) {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    fs::write(dir.join("minikv.toml"), USERS).unwrap();
    let args = [args, &["--config", "minikv.toml"]].concat();
    let server = Server::start(dir, &args);
    ok(dir, &["put", "demo/key", "minikv.toml"]);
    ok(dir, &["user", "create", "bob", "--policy", "readonly"]);
    let key = ok(dir, &["access-key", "create", "--user", "bob", "--json"]);
    let key: Value = serde_json::from_str(&key).unwrap();
    let [access, secret] = ["access_key", "secret_key"].map(|name| key[name].as_str().unwrap());
    let credentials = [("access-key", access), ("secret-key", secret)];
    let [access, secret] = credentials.map(|(flag, value)| format!("--{flag}={value}"));
    assert_eq!(server.stop().0, Some(0));

    let files = files_outside_core(&dir.join("minikv-data"));
    for name in expected_files {
        assert!(files.iter().any(|file| file.ends_with(name)), "{name}");
    }
    for file in files {
        let name = file.file_name().unwrap().to_str().unwrap();
        let bytes = fs::read(&file).unwrap();
        for length in [None, Some(0), Some(bytes.len() / 2)] {
            match length {
                None => fs::remove_file(&file).unwrap(),
                Some(length) => fs::write(&file, &bytes[..length]).unwrap(),
            }
            match Server::try_start(dir, &args) {
                Ok(server) => {
                    let read = ok(dir, &["get", "demo/key", &access, &secret]);
                    assert_eq!(read, USERS, "{name}, {length:?}");
                    assert_eq!(server.stop().0, Some(0));
                }
                Err(error) => assert!(error.contains(name), "{name}, {length:?}: {error}"),
            }
            fs::write(&file, &bytes).unwrap();
        }
    }
}

#[test]
#[ignore = "slow"]
fn single_node_serves_or_names_the_lost_file() {
    let expected = ["keyring.toml", "users.toml", "credentials.toml", "ca.pem"];
    lose_each_file(&["--tls", "auto"], &expected);
}

#[test]
#[ignore = "slow"]
fn cluster_node_serves_or_names_the_lost_file() {
    let address = format!("127.0.0.1:{}", minikv_tests::server::free_port());
    let args = ["--rpc-addr", &address, "--advertise-addr", &address];
    lose_each_file(&args, &["keyring.toml", "node.pem"]);
}

#[test]
fn lost_key_ring_is_replaced_only_on_request() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    assert_eq!(Server::start(dir, &[]).stop().0, Some(0));
    fs::remove_file(dir.join("minikv-data/keyring.toml")).unwrap();
    let error = Server::try_start(dir, &[]).err().unwrap();
    assert!(error.contains("minikv key add minikv"), "{error}");
    assert_eq!(fails(dir, &["key", "list"]).0, 3);
    ok(dir, &["key", "add", "minikv"]);
    assert_eq!(Server::start(dir, &[]).stop().0, Some(0));
}
