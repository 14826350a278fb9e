//! A MinIO deployment starts minikv instead of MinIO, with its existing command line and variables.

use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use ::http::{HeaderMap, Method, Uri};
use minikv_model::auth::access_key::AccessKey;
use minikv_model::auth::body_key::Derivation;
use minikv_model::auth::principal::Principal;
use minikv_model::auth::signature_v4::Signer;
use minikv_model::object::etag::hex;
use minikv_s3::minio_admin::encrypted_body::seal;
use sha2::{Digest, Sha256};

use crate::process::{Server, fails, http, minikv, ok, run};

/// Data is stored in the directory configured for MinIO, and commands on the same machine find it
/// there.
#[test]
fn data_is_stored_in_the_minio_volume() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    std::fs::create_dir(dir.join("mnt")).unwrap();
    let volume = dir.join("mnt");
    let volume = volume.to_str().unwrap();
    let variables = [
        ("MINIO_VOLUMES", volume),
        ("MINIO_ROOT_USER", "operator"),
        ("MINIO_ROOT_PASSWORD", "a-secret-of-our-own"),
        ("MINIO_PROMETHEUS_AUTH_TYPE", "public"),
        ("MINIO_PORT", "tcp://10.0.0.1:9000"),
    ];
    let server = Server::start_with(dir, &[], &variables).unwrap();
    assert_eq!(server.ready["data_dir"], volume);
    assert_eq!(server.ready["access_key"], "operator");
    let listed = minikv(dir, &["bucket", "ls"])
        .env("MINIO_VOLUMES", volume)
        .output();
    assert!(listed.unwrap().status.success());
    // Prometheus scrapes MinIO's metrics paths from another machine.
    for path in [
        "/minio/v2/metrics/cluster",
        "/minio/metrics/v3/system/drive",
    ] {
        let (status, page) = http(
            &server.s3,
            "GET",
            path,
            &[("x-forwarded-for", "10.0.0.9")],
            b"",
        );
        assert!(
            status == 200 && page.contains("minikv_ready 1"),
            "{path}: {status}"
        );
    }
    server.stop();

    // The same, as an argument.
    let server = Server::start(dir, &["mnt"]);
    assert_eq!(server.ready["access_key"], "operator");
    let metrics = "/minio/v2/metrics/cluster";
    let from_afar = [("x-forwarded-for", "10.0.0.9")];
    assert_eq!(http(&server.s3, "GET", metrics, &from_afar, b"").0, 403);
    drop(server);
    assert!(!dir.join("minikv-data").exists());
}

const ROOT: [(&str, &str); 2] = [
    ("MINIO_ROOT_USER", "operator"),
    ("MINIO_ROOT_PASSWORD", "a-secret-of-our-own"),
];

/// Sends the request of `mc admin user add ALIAS alice SECRET`, with these additional headers.
fn add_alice(server: &Server, secret: &str, headers: &[(&str, &str)]) -> (u16, String) {
    let [(_, access_key), (_, secret_key)] = ROOT;
    let own = AccessKey::new(Principal::root(access_key), secret_key.into());
    let (salt, nonce) = ([1; 32], [2; 8]);
    let text = format!("{{\"secretKey\":\"{secret}\",\"status\":\"enabled\"}}");
    let key = own.body_key(Derivation::Argon2id, &salt);
    let body = seal(text.as_bytes(), &key, &salt, nonce);
    let path = "/minio/admin/v3/add-user?accessKey=alice";
    let mut signed = HeaderMap::new();
    signed.insert("host", server.s3.parse().unwrap());
    let signer = Signer {
        access_key,
        secret_key,
        region: "us-east-1",
        service: "s3",
    };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let hash = hex(&Sha256::digest(&body));
    let uri = Uri::from_static(path);
    signer
        .sign(&Method::PUT, &uri, &mut signed, &hash, now.as_secs())
        .unwrap();
    let signed = signed
        .iter()
        .map(|(name, value)| (name.as_str(), value.to_str().unwrap()));
    let headers: Vec<_> = signed.chain(headers.iter().copied()).collect();
    http(&server.s3, "PUT", path, &headers, &body)
}

/// compat-tests/clients/mc tests this with the real mc.
#[test]
fn mc_admin_is_local_only_unless_enabled() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let proxied = [("x-forwarded-for", "10.0.0.9")];
    let server = Server::start_with(dir, &[], &ROOT).unwrap();
    let (status, words) = add_alice(&server, "first-secret", &proxied);
    assert!(
        status == 403 && words.contains("minio-admin = true"),
        "{words}"
    );
    assert_eq!(add_alice(&server, "first-secret", &[]).0, 200);
    let alice = |secret| {
        run(
            dir,
            &[
                "bucket",
                "ls",
                "--access-key",
                "alice",
                "--secret-key",
                secret,
            ],
        )
    };
    let root = ["--access-key", ROOT[0].1, "--secret-key", ROOT[1].1];
    ok(
        dir,
        &[
            &["policy", "attach", "readonly", "--user", "alice"],
            &root[..],
        ]
        .concat(),
    );
    assert!(alice("first-secret").status.success());
    // The trail records the caller, as it would for `minikv user create`.
    let audit = [&["audit", "search", "--user", ROOT[0].1], &root[..]].concat();
    let by = Instant::now() + Duration::from_secs(20);
    while !ok(dir, &audit).contains("POST /admin/v1/users") {
        assert!(Instant::now() < by, "{}", ok(dir, &audit));
        std::thread::sleep(Duration::from_millis(200));
    }
    server.stop();

    let server = Server::start_with(dir, &["--minio-admin"], &ROOT).unwrap();
    assert_eq!(add_alice(&server, "second-secret", &proxied).0, 200);
    assert!(!alice("first-secret").status.success());
    assert!(alice("second-secret").status.success());
}

/// Startup fails before anything is written to the wrong location.
#[test]
fn unsupported_minio_settings_fail_startup() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    for (name, value) in [
        ("MINIO_STORAGE_CLASS_STANDARD", "EC:2"),
        ("MINIO_KMS_SECRET_KEY", "k:AAAA"),
    ] {
        let output = minikv(dir, &["server"]).env(name, value).output().unwrap();
        let words = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(
            output.status.code() == Some(78) && words.contains(name),
            "{words}"
        );
        assert!(!words.contains("k:AAAA"), "{words}");
    }
    std::fs::create_dir_all(dir.join("old/.minio.sys")).unwrap();
    let (code, words) = fails(dir, &["server", "old"]);
    assert!(
        code == 78 && words.contains("minikv import --from"),
        "{words}"
    );
    for empty in [
        &["--data-dir", ""][..],
        &["server", ""],
        &["server", "--data-dir="],
    ] {
        assert_eq!(fails(dir, empty).0, 2, "{empty:?}");
    }
    let left: Vec<_> = std::fs::read_dir(dir).unwrap().collect();
    assert_eq!(left.len(), 1, "{left:?}");
}

fn user(access_key: &str, more: &str) -> String {
    format!("[[users]]\naccess-key = \"{access_key}\"\nsecret-key = \"a-users-secret\"\n{more}\n")
}

fn as_user<'a>(access_key: &'a str, what: &[&'a str]) -> Vec<&'a str> {
    let keys = ["--access-key", access_key, "--secret-key", "a-users-secret"];
    [what, &keys].concat()
}

/// Waits for a line in the server's log.
fn logged(dir: &Path, words: &str) {
    let began = Instant::now();
    loop {
        let log = std::fs::read_to_string(dir.join("server.log")).unwrap();
        if log.contains(words) {
            return;
        }
        assert!(
            began.elapsed() < Duration::from_secs(20),
            "no `{words}`: {log}"
        );
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// SIGHUP adds new users and drops removed ones. A new access key never silently loses the old
/// key's buckets.
#[test]
fn users_change_without_a_restart_and_keep_their_buckets() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let config = |text: String| std::fs::write(dir.join("minikv.toml"), text).unwrap();
    config(user("alice", "") + &user("bob", ""));
    let server = Server::start(dir, &["--config", "minikv.toml"]);
    ok(dir, &as_user("alice", &["bucket", "create", "photos"]));

    config(user("alice", "") + &user("carol", ""));
    server.signal("HUP");
    logged(dir, "reloaded the settings");
    ok(dir, &as_user("carol", &["bucket", "ls"]));
    assert_eq!(fails(dir, &as_user("bob", &["bucket", "ls"])).0, 4);

    // The same user has a new key, but the config does not say so.
    config(user("alice2", "") + &user("carol", ""));
    server.signal("HUP");
    logged(dir, "the new settings were rejected");
    assert!(ok(dir, &as_user("alice", &["bucket", "ls"])).contains("photos"));
    server.stop();
    let refused = Server::try_start(dir, &["--config", "minikv.toml"])
        .err()
        .unwrap();
    let id = refused.split("canonical-id = ").nth(1).unwrap();
    let id = id
        .trim_start_matches(['\\', '"'])
        .split(['\\', '"'])
        .next()
        .unwrap();
    assert!(refused.contains("photos") && id.len() == 64, "{refused}");
    config(user("alice2", &format!("canonical-id = \"{id}\"")) + &user("carol", ""));
    let _server = Server::start(dir, &["--config", "minikv.toml"]);
    assert!(ok(dir, &as_user("alice2", &["bucket", "ls"])).contains("photos"));
    assert!(
        run(dir, &as_user("carol", &["bucket", "ls"]))
            .status
            .success()
    );
}
