//! The variable that allows a weak root secret. Only `rpc-addr` is reachable, which a single node does not open.

use crate::process::{Server, ok};

const VARIABLE: &str = "MINIKV_ALLOW_WEAK_ROOT_SECRET";
const ALLOW: (&str, &str) = (VARIABLE, "true");
const USER: (&str, &str) = ("MINIO_ROOT_USER", "operator");
const PASSWORD: (&str, &str) = ("MINIO_ROOT_PASSWORD", "minioadmin");
const REACHABLE: [&str; 2] = ["--rpc-addr", "0.0.0.0:0"];

#[test]
fn weak_root_secret_needs_the_variable_at_every_start() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    // The second round uses the secret that the first has stored.
    for credentials in [&[USER, PASSWORD][..], &[]] {
        let start = |value| {
            Server::spawn(
                dir,
                &REACHABLE,
                &[credentials, &[(VARIABLE, value)]].concat(),
            )
        };
        for value in ["", "false", "maybe"] {
            let error = start(value).err().unwrap();
            assert!(
                error.contains("status: 78") && error.contains(VARIABLE),
                "{error}"
            );
        }
        let server = start("true").unwrap();
        ok(dir, &["bucket", "ls"]);
        assert_eq!(server.stop().0, Some(0));
        let log = std::fs::read_to_string(dir.join("server.log")).unwrap();
        assert!(
            log.contains("allows a weak root secret") && !log.contains(PASSWORD.1),
            "{log}"
        );
    }
}

#[test]
fn variable_for_a_weak_root_secret_relaxes_nothing_else() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let users = "[[users]]\naccess-key = \"ALICESKEY\"\nsecret-key = \"password\"\n";
    std::fs::write(dir.join("users.toml"), users).unwrap();
    for (setting, expected) in [
        (("MINIKV_CONFIG", "users.toml"), "user 1 are weak"),
        (("MINIKV_DEMO", "true"), "anonymous writes"),
    ] {
        let error = Server::spawn(dir, &REACHABLE, &[USER, PASSWORD, ALLOW, setting])
            .err()
            .unwrap();
        assert!(
            error.contains(expected) && !error.contains(VARIABLE),
            "{error}"
        );
    }
}
