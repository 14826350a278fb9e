//! Request and bandwidth limits of a tenant.

use std::path::Path;
use std::time::{Duration, Instant};

use crate::apply::{SECRET, key};
use crate::groups::{cli, rejected};
use crate::process::signed::Key;
use crate::process::{Server, minikv, text};

const TENANT: &str = r#"
tenants = [{ name = "acme", rate-limits = { requests-per-second = 1 } }]
users = [{ name = "app", tenant = "acme", policies = ["readwrite"] }]
keys = [{ access-key = "APPKEY", user = "app", tenant = "acme", secret-file = "secret" }]
buckets = [{ name = "files", tenant = "acme" }]

[[policies]]
name = "quotas"
document = '{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "minikv:ManageQuotas", "Resource": "*"}]}'
"#;

fn start(dir: &Path) -> Server {
    let server = Server::start(dir, &[]);
    std::fs::write(dir.join("secret"), SECRET).unwrap();
    std::fs::write(dir.join("state"), TENANT).unwrap();
    cli(dir, "apply state");
    server
}

#[test]
fn request_limit_applies_to_one_tenant_until_it_is_removed() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = start(dir);
    assert!(cli(dir, "apply --export").contains("requests-per-second = 1"));
    cli(dir, "quota set acme --bytes 1GiB");
    let shown = cli(dir, "quota set acme --bandwidth 1MiB/s");
    assert!(
        shown.contains("of 1.0 GiB") && shown.contains("1 requests/s and 1.0 MiB/s"),
        "{shown}"
    );
    assert!(cli(dir, "quota ls").contains("1 requests/s"));

    let is_slowed = |key: &Key| {
        let mut answers = (0..30).map(|_| key.send(&server.s3, "s3", "GET", "/", b""));
        answers.any(|(status, text)| status == 503 && text.contains("SlowDown"))
    };
    assert!(is_slowed(&key("APPKEY")) && !is_slowed(&Key::of_root(dir)));
    cli(dir, "quota unset acme");
    assert!(!is_slowed(&key("APPKEY")));
    assert_eq!(cli(dir, "quota ls"), "");

    for (command, why) in [
        ("quota set acme --bandwidth 100", "add a unit"),
        ("quota set absent --requests-per-second 5", "does not exist"),
        (
            "quota set --bucket files --bandwidth 1MB",
            "cannot be used with",
        ),
    ] {
        rejected(dir, command, why);
    }
}

#[test]
fn permission_to_manage_quotas_is_enough_to_change_all_limits() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = start(dir);
    let user = Key::of_new_user(dir, "billing", "quotas");
    let as_user = |line: &str| {
        let output = minikv(dir, &line.split(' ').collect::<Vec<_>>())
            .arg(format!("--http-endpoint=http://{}", server.http))
            .env("AWS_ACCESS_KEY_ID", &user.access_key)
            .env("AWS_SECRET_ACCESS_KEY", &user.secret_key)
            .output()
            .unwrap();
        (output.status.code(), text(&output.stderr))
    };
    assert_eq!(as_user("user ls").0, Some(4));
    for (line, listed) in [
        ("quota set acme --bytes 1GiB", 2),
        ("quota unset acme", 0),
        ("quota set acme --requests-per-second 7", 1),
    ] {
        let (code, error) = as_user(line);
        assert_eq!(code, Some(0), "{line}: {error}");
        assert_eq!(cli(dir, "quota ls").lines().count(), listed, "{line}");
    }
}

/// A busy machine can only make this slower.
#[test]
fn bandwidth_limit_slows_transfers_and_keeps_their_bytes() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = start(dir);
    cli(
        dir,
        "quota set acme --requests-per-second 0 --bandwidth 100KB",
    );
    let content: String = (0..40_000).map(|number| format!("{number:05}")).collect();
    for (method, body, expected) in [("PUT", &*content, ""), ("GET", "", &*content)] {
        let began = Instant::now();
        let (status, text) =
            key("APPKEY").send(&server.s3, "s3", method, "/files/key", body.as_bytes());
        assert!(status == 200 && text == expected, "{method}: {status}");
        assert!(began.elapsed() >= Duration::from_secs(1), "{method}");
    }
}
