//! What a new user does in the first five minutes, and what can go wrong.

mod bucket_directories;
mod command_output;
mod container;
mod from_minio;
use crate::process;
mod starts;
mod weak_root;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;
use std::time::{Duration, Instant};

use process::{Server, fails, http, minikv, ok, repository, run, text};

/// In an empty directory, one command is enough to store files.
#[test]
fn empty_directory_becomes_a_store() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let server = Server::start(dir, &[]);
    std::fs::write(dir.join("hello.txt"), "hello\n").unwrap();

    // The bucket demo already exists. The bucket kv is created with the first key that names no
    // bucket.
    assert!(ok(dir, &["bucket", "ls"]).contains("demo"));
    assert_eq!(ok(dir, &["ls"]), "");
    ok(dir, &["put", "hello", "hello.txt"]);
    assert_eq!(ok(dir, &["get", "hello"]), "hello\n");
    assert!(ok(dir, &["ls"]).trim_end().ends_with("6  hello"));
    ok(dir, &["put", "demo/a/b c+ä%.txt", "hello.txt"]);
    ok(dir, &["put", "demo/a", "hello.txt"]);
    ok(dir, &["get", "demo/a/b c+ä%.txt", "back.txt"]);
    assert_eq!(std::fs::read(dir.join("back.txt")).unwrap(), b"hello\n");
    assert!(ok(dir, &["ls", "demo/"]).contains("PRE  a/"));
    let all = ok(dir, &["ls", "-r", "demo/", "--json"]);
    let keys: Vec<serde_json::Value> = all
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert_eq!(
        (keys[0]["key"].as_str(), keys[1]["key"].as_str()),
        (Some("a"), Some("a/b c+ä%.txt"))
    );
    assert_eq!(ok(dir, &["get", "demo/a", "-", "--range", "1-2"]), "el");

    // Exit codes that scripts rely on.
    assert_eq!(fails(dir, &["get", "demo/absent"]).0, 3);
    assert_eq!(fails(dir, &["get", "absent-bucket/key"]).0, 3);
    let (code, words) = fails(dir, &["put", "absent-bucket/key", "hello.txt"]);
    assert!(
        code == 3 && words.contains("minikv bucket create absent-bucket"),
        "{words}"
    );
    assert_eq!(
        fails(dir, &["put", "--no-overwrite", "demo/a", "hello.txt"]).0,
        5
    );
    assert_eq!(fails(dir, &["bucket", "delete", "demo"]).0, 5);
    assert_eq!(
        fails(
            dir,
            &["get", "demo/a", "--access-key", "who", "--secret-key", "me"]
        )
        .0,
        4
    );
    assert_eq!(
        fails(dir, &["get", "demo/a", "--endpoint", "http://127.0.0.1:1"]).0,
        6
    );
    assert_eq!(fails(dir, &["get"]).0, 2);

    ok(dir, &["delete", "demo/a"]);
    assert_eq!(fails(dir, &["get", "demo/a"]).0, 3);

    let status: serde_json::Value = serde_json::from_str(&ok(dir, &["status", "--json"])).unwrap();
    assert_eq!(status["ready"], true);
    assert_eq!(status["groups"].as_array().unwrap().len(), 9);
    assert!(ok(dir, &["status"]).contains("ready"));
    assert!(ok(dir, &["health"]).contains("[+]groups ok"));
    drop(server);
    assert_eq!(fails(dir, &["health"]).0, 6);
}

/// Objects come back as they were stored.
#[test]
fn one_command_enables_bucket_compression() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let _server = Server::start(dir, &[]);
    std::fs::write(dir.join("log"), "GET / 200 OK\n".repeat(100_000)).unwrap();
    let stored = || {
        let status = ok(dir, &["status", "--json"]);
        let status: serde_json::Value = serde_json::from_str(&status).unwrap();
        let groups = status["groups"].as_array().unwrap();
        groups
            .iter()
            .map(|group| group["bytes"].as_u64().unwrap())
            .sum::<u64>()
    };
    assert!(ok(dir, &["bucket", "compression", "demo"]).contains("off"));
    ok(dir, &["put", "demo/plain", "log"]);
    assert_eq!(stored(), 1_300_000);
    assert!(ok(dir, &["bucket", "compression", "demo", "zstd"]).contains("zstd"));
    ok(dir, &["put", "demo/packed", "log"]);
    assert!(stored() < 1_310_000, "{}", stored());
    for name in ["demo/plain", "demo/packed"] {
        ok(dir, &["get", name, "back"]);
        let same =
            std::fs::read(dir.join("back")).unwrap() == std::fs::read(dir.join("log")).unwrap();
        assert!(same, "{name}");
    }
    let shown = ok(dir, &["bucket", "compression", "demo", "--json"]);
    let shown: serde_json::Value = serde_json::from_str(&shown).unwrap();
    assert_eq!(shown["compression"], "zstd");
    assert_eq!(
        fails(dir, &["bucket", "compression", "nobody", "zstd"]).0,
        3
    );
    let (code, words) = fails(dir, &["bucket", "compression", "demo", "gzip"]);
    assert!(code == 2 && words.contains("zstd"), "{words}");
}

/// Settings for other clients contain the secret; logs and the ready line do not.
#[test]
fn secret_is_shown_on_demand_only() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let server = Server::start(dir, &[]);
    let shown: serde_json::Value =
        serde_json::from_str(&ok(dir, &["credentials", "show", "--json"])).unwrap();
    let (access, secret) = (
        shown["access_key"].as_str().unwrap(),
        shown["secret_key"].as_str().unwrap(),
    );
    assert_eq!(server.ready["access_key"].as_str(), Some(access));
    assert!(
        access.len() == 20 && secret.len() == 40,
        "{access} {}",
        secret.len()
    );
    let env = ok(dir, &["env"]);
    assert!(
        env.contains(&format!("export AWS_SECRET_ACCESS_KEY={secret}\n")),
        "{env}"
    );
    assert!(env.contains(&format!(
        "export AWS_ENDPOINT_URL_S3=http://{}\n",
        server.s3
    )));
    for client in ["aws", "boto3", "rclone", "mc", "s3cmd"] {
        let snippet = ok(dir, &["client-config", client]);
        assert!(
            snippet.contains(secret) && snippet.contains(&server.s3),
            "{client}: {snippet}"
        );
    }
    let mode = std::fs::metadata(dir.join("minikv-data/credentials.toml"))
        .unwrap()
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
    ok(dir, &["put", "x", "minikv-data/credentials.toml"]);
    let log = std::fs::read_to_string(dir.join("server.log")).unwrap();
    assert!(
        !log.contains(secret) && !log.contains("AWS4-HMAC-SHA256"),
        "{log}"
    );
    assert!(!server.ready.to_string().contains(secret));
}

/// Files in several parts, and input of unknown length.
#[test]
#[ignore = "slow"]
fn large_files_and_streams_round_trip() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let _server = Server::start(dir, &[]);
    let mut bytes = vec![0u8; 70 << 20];
    let mut state = 0x9e37_79b9_7f4a_7c15u64;
    for word in bytes.as_chunks_mut::<8>().0 {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        word.copy_from_slice(&state.to_le_bytes());
    }
    std::fs::write(dir.join("large"), &bytes).unwrap();
    ok(dir, &["put", "demo/large", "large"]);
    ok(dir, &["get", "demo/large", "large.back"]);
    assert!(std::fs::read(dir.join("large.back")).unwrap() == bytes);

    let piped = |key: &str, bytes: &[u8]| {
        let mut put = minikv(dir, &["put", key])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut stdin = put.stdin.take().unwrap();
        stdin.write_all(bytes).unwrap();
        drop(stdin);
        assert!(put.wait().unwrap().success());
        assert!(run(dir, &["get", key]).stdout == bytes, "{key}");
    };
    piped("demo/stream", &bytes[..40 << 20]);
    piped("demo/even", &bytes[..16 << 20]);
    piped("demo/empty", b"");
    // A failed get leaves the existing file intact.
    assert_eq!(fails(dir, &["get", "demo/absent", "large.back"]).0, 3);
    assert!(std::fs::read(dir.join("large.back")).unwrap() == bytes);
    let litter: Vec<_> = std::fs::read_dir(dir)
        .unwrap()
        .filter(|e| text(e.as_ref().unwrap().file_name().as_encoded_bytes()).contains(".part"))
        .collect();
    assert!(litter.is_empty(), "{litter:?}");
}

/// The demo commands of config.example.toml.
#[test]
fn example_config_enables_the_demo() {
    let dir = tempfile::tempdir().unwrap();
    let config = repository().join("config.example.toml");
    let server = Server::start(dir.path(), &["--config", config.to_str().unwrap()]);
    let (status, body) = http(&server.http, "GET", "/health/ready", &[], b"");
    assert_eq!((status, body.as_str()), (200, "ok\n"));
    // What `curl -d` sends.
    let form = [("content-type", "application/x-www-form-urlencoded")];
    let (status, _) = http(&server.http, "PUT", "/s3/mybucket/hello", &form, b"hi");
    assert_eq!(status, 200);
    assert_eq!(
        http(&server.http, "GET", "/s3/mybucket/hello", &[], b""),
        (200, "hi".to_owned())
    );
    assert_eq!(
        http(&server.http, "GET", "/s3/mybucket/absent", &[], b"").0,
        404
    );
    assert_eq!(
        http(&server.http, "GET", "/s3/absent-bucket/hello", &[], b"").0,
        404
    );
    assert_eq!(
        http(&server.http, "PUT", "/s3/No_Bucket/hello", &[], b"hi").0,
        400
    );
    assert!(
        http(&server.http, "GET", "/s3/mybucket", &[], b"")
            .1
            .contains("hello")
    );
    assert_eq!(
        http(&server.http, "DELETE", "/s3/mybucket/hello", &[], b"").0,
        204
    );
    assert_eq!(
        http(&server.http, "GET", "/s3/mybucket/hello", &[], b"").0,
        404
    );
    // A request from a web page on another site (DNS rebinding).
    assert_eq!(
        http(
            &server.http,
            "GET",
            "/s3/mybucket/",
            &[("host", "evil.example")],
            b""
        )
        .0,
        403
    );
    // The demo sees its own buckets only.
    assert_eq!(http(&server.http, "GET", "/s3/demo/", &[], b"").0, 403);

    // Without the demo there is no such path.
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    assert_eq!(
        http(&server.http, "GET", "/s3/mybucket/hello", &[], b"").0,
        403
    );
}

/// MinIO's probes work on the S3 port.
#[test]
fn probes_are_open_and_the_rest_is_signed() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    let get = |path: &str| http(&server.http, "GET", path, &[], b"");
    assert_eq!(get("/livez"), (200, "ok\n".to_owned()));
    assert_eq!(get("/health/live").0, 200);
    let (status, body) = get("/readyz?verbose");
    assert!(
        status == 200 && body.contains("[+]disk ok") && body.contains("[+]room ok"),
        "{body}"
    );
    for path in ["/admin/v1/status", "/kv/x", "/nothing"] {
        assert_eq!(get(path).0, 403, "{path}");
    }
    assert_eq!(
        http(
            &server.http,
            "GET",
            "/metrics",
            &[("x-forwarded-for", "10.0.0.1")],
            b""
        )
        .0,
        403
    );
    ok(dir.path(), &["bucket", "ls"]);
    let (status, metrics) = get("/metrics");
    assert_eq!(status, 200);
    assert!(
        metrics.contains("minikv_s3_requests_total{api=\"ListBuckets\",code_class=\"2xx\"} 1"),
        "{metrics}"
    );
    assert!(metrics.contains("minikv_ready 1"));
    for path in [
        "/minio/health/live",
        "/minio/health/ready",
        "/minio/health/cluster",
        "/_minikv/readyz",
    ] {
        assert_eq!(http(&server.s3, "GET", path, &[], b"").0, 200, "{path}");
    }
    assert_eq!(http(&server.s3, "GET", "/_minikv/nothing", &[], b"").0, 404);
}

/// A client that stops in the middle of its body is cut off after 30 s, with S3's error, and nothing is stored.
#[test]
#[ignore = "slow"]
fn slow_upload_is_cut_off() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), &["--demo"]);
    let mut upload = TcpStream::connect(&server.http).unwrap();
    let head = format!(
        "PUT /s3/slow/object HTTP/1.1\r\nhost: {}\r\ncontent-length: 100000\r\n\r\nfirst",
        server.http
    );
    upload.write_all(head.as_bytes()).unwrap();
    let began = Instant::now();
    let mut answer = String::new();
    let _ = upload.read_to_string(&mut answer);
    assert!(
        began.elapsed() < Duration::from_secs(45),
        "{:?}",
        began.elapsed()
    );
    assert!(
        answer.starts_with("HTTP/1.1 400") && answer.contains("RequestTimeout"),
        "{answer}"
    );
    assert_eq!(
        http(&server.http, "GET", "/s3/slow/object", &[], b"").0,
        404
    );
}

/// The first start creates the key ring, readable only by its owner.
#[test]
fn key_ring_is_created_listed_and_rotated() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    assert_eq!(fails(dir, &["key", "list"]).0, 3);
    let server = Server::start(dir, &[]);
    let file = dir.join("minikv-data/keyring.toml");
    let mode = std::fs::metadata(&file).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    assert!(ok(dir, &["key", "list"]).contains("version 1"));
    let rotated = ok(dir, &["key", "rotate"]);
    assert!(rotated.contains("version 2"), "{rotated}");
    ok(dir, &["key", "add", "payroll"]);
    let (code, words) = fails(dir, &["key", "add", "payroll"]);
    assert!(code == 1 && words.contains("payroll"), "{words}");
    assert_eq!(fails(dir, &["key", "rotate", "nobody"]).0, 3);
    assert_eq!(fails(dir, &["key", "add", "a/b"]).0, 2);
    let listed: serde_json::Value =
        serde_json::from_str(&ok(dir, &["key", "list", "--json"])).unwrap();
    assert_eq!(listed["current"], "minikv");
    assert_eq!(listed["keys"][0]["versions"].as_array().unwrap().len(), 2);
    let secrets = std::fs::read_to_string(&file).unwrap();
    let secret = secrets.split('"').find(|text| text.len() == 44).unwrap();
    assert!(!listed.to_string().contains(secret), "keys are not shown");
    server.stop();

    let named = dir.join("other.toml");
    let named = named.to_str().unwrap();
    let refused = Server::try_start(dir, &["--keyring", named]).err().unwrap();
    assert!(refused.contains("minikv key add"), "{refused}");
    ok(dir, &["key", "add", "main", "--keyring", named]);
    Server::start(dir, &["--keyring", named]).stop();
}
