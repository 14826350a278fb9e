//! Suspending, exporting and purging a tenant.
//!
//! Elsewhere: every S3 operation (`wire::operations`), watches (`kv::watch`), gRPC (`grpc::keys`), the
//! console (`console`), identity providers (`sso`) and clusters (`cluster::gateway_role`).

use std::fs;
use std::path::Path;

use minikv_admin::routes::ROUTES;
use minikv_tests::s3::elements;
use serde_json::{Value, json};

use crate::groups::{assert_audited, cli, rejected};
use crate::process::signed::Key;
use crate::process::{Server, http, run, text};

const TENANTS: &str = r#"
tenants = [{ name = "acme" }, { name = "bolt" }]
users = [
  { name = "boss", tenant = "acme", policies = ["tenant-admin"] },
  { name = "guest", tenant = "bolt", policies = ["tenant-admin"] },
]
keys = [
  { access-key = "BOSS", user = "boss", tenant = "acme", secret = "secret-of-BOSS" },
  { access-key = "GUEST", user = "guest", tenant = "bolt", secret = "secret-of-GUEST" },
]

[[buckets]]
name = "files"
tenant = "acme"
website = { index-document = "a" }
policy = '{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:*","Resource":["arn:aws:s3:::files","arn:aws:s3:::files/*"]}}'

[[buckets]]
name = "theirs"
tenant = "bolt"
"#;

/// A command, and whether reads and writes work after it.
pub const STATES: [(&str, bool, bool); 3] = [
    ("tenant suspend acme", false, false),
    ("tenant suspend acme --read-only", true, false),
    ("tenant resume acme", true, true),
];

fn apply(dir: &Path, state: &str) {
    fs::write(dir.join("state.toml"), state).unwrap();
    cli(dir, "apply state.toml");
}

/// Creates the tenant `acme`, whose public bucket `files` has the object `a`, and the tenant `bolt`.
/// Returns the keys of their administrators.
pub fn create_tenants(dir: &Path) -> [Key; 2] {
    apply(dir, TENANTS);
    fs::write(dir.join("a.txt"), "hello").unwrap();
    cli(dir, "put files/a a.txt");
    ["BOSS", "GUEST"].map(|name| Key {
        access_key: name.to_owned(),
        secret_key: format!("secret-of-{name}"),
    })
}

#[track_caller]
fn assert_response(what: &str, (status, body): (u16, String), is_allowed: bool) {
    let is_expected = if is_allowed {
        status < 300
    } else {
        status == 403 && body.contains("AccountProblem") && body.contains("is suspended")
    };
    assert!(is_expected, "{what}: {status} {body}");
}

#[test]
fn suspension_applies_to_every_admin_and_key_value_route() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    let [boss, guest] = create_tenants(dir);
    let root = Key::of_root(dir);
    for (command, may_read, may_write) in STATES {
        cli(dir, command);
        for route in ROUTES {
            let method = route.method.as_str();
            let parts = route.path.split('/').map(|part| match part {
                "{bucket}" => "files",
                "{*key}" if method == "PATCH" => "a?ttl=1h",
                "{*key}" => "a",
                _ if part.starts_with('{') => "none",
                _ => part,
            });
            let path = parts.collect::<Vec<_>>().join("/");
            let body = match route.path {
                "/kv/v1/_get" => r#"{"keys":["files/a"]}"#,
                "/kv/v1/_txn" | "/kv/v1/_batch" => r#"{"do":[{"put":"files/a","value":"v"}]}"#,
                _ => "",
            };
            let is_read = method == "GET" || path == "/kv/v1/_get";
            let is_allowed = if is_read { may_read } else { may_write };
            let what = format!("{command}: {method} {path}");
            let send = |key: &Key| key.send(&server.http, "minikv", method, &path, body.as_bytes());
            if path.starts_with("/kv/") {
                let anonymous = || http(&server.http, method, &path, &[], body.as_bytes());
                for key in [Some(&boss), Some(&guest), None] {
                    let by_root = root.send(&server.s3, "s3", "PUT", "/files/a", b"v");
                    assert_response(&what, by_root, true);
                    assert_response(&what, key.map_or_else(anonymous, send), is_allowed);
                }
            } else if path.starts_with("/admin/") && !is_allowed {
                assert_response(&what, send(&boss), false);
            } else if path.starts_with("/admin/") && is_read {
                // A successful audit search returns the records of earlier denials.
                let (status, body) = send(&boss);
                let is_denied = status >= 400 && body.contains("AccountProblem");
                assert!(!is_denied, "{what}: {body}");
            }
        }
        let user = br#"{"name":"ann"}"#;
        let created = boss.send(&server.http, "minikv", "POST", "/admin/v1/users", user);
        assert_response(command, created, may_write);
    }
}

#[test]
fn suspension_applies_to_every_call_of_minios_admin_api() {
    // A row of the table is `("METHOD", "NAME" | "NAME") => …`.
    let mut calls = Vec::new();
    for line in include_str!("../s3/src/minio_admin/mod.rs").lines() {
        if line.trim_start().starts_with("(\"") && line.contains("=>") {
            let mut quoted = line.split('"').skip(1).step_by(2);
            let method = quoted.next().unwrap();
            calls.extend(quoted.map(|name| (method, name)));
        }
    }
    assert!(calls.len() > 30, "the table has changed its form");
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    let [boss, _] = create_tenants(dir);
    for (command, may_read, may_write) in STATES {
        cli(dir, command);
        for &(method, name) in &calls {
            let is_allowed = if method == "GET" { may_read } else { may_write };
            if !is_allowed {
                let path = format!("/minio/admin/v3/{name}");
                let response = boss.send(&server.s3, "s3", method, &path, b"");
                assert_response(&format!("{command}: {name}"), response, false);
            }
        }
    }
}

/// Sends a request to the S3 port, with one more signed header.
fn send_with(
    server: &Server,
    (key, service): (&Key, &str),
    request: &str,
    (name, value): (&str, &str),
    body: &str,
) -> (u16, String) {
    let (method, path) = request.split_once(' ').unwrap();
    let head = ::http::Request::builder().method(method).uri(path);
    let head = head.header(name, value);
    let headers = key.sign_request(head, &server.s3, service, body.as_bytes());
    let headers: Vec<_> = headers.iter().map(|(n, v)| (&**n, &**v)).collect();
    http(&server.s3, method, path, &headers, body.as_bytes())
}

#[test]
fn suspension_applies_to_sessions_links_forms_websites_and_other_apis() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let website = format!("127.0.0.1:{}", minikv_tests::server::free_port());
    let server = Server::start_node(dir, &["--website-addr", &website]);
    let [boss, guest] = create_tenants(dir);

    let new_session = || {
        let kind = ("content-type", "application/x-www-form-urlencoded");
        let form = "Action=GetSessionToken&Version=2011-06-15";
        send_with(&server, (&boss, "sts"), "POST /", kind, form)
    };
    let (_, credentials) = new_session();
    let field = |name: &str| elements(credentials.as_bytes(), name).remove(0);
    let session = Key {
        access_key: field("AccessKeyId"),
        secret_key: field("SecretAccessKey"),
    };
    let token = field("SessionToken");
    let token = ("x-amz-security-token", token.as_str());
    let link = cli(
        dir,
        "share files/a --access-key BOSS --secret-key secret-of-BOSS",
    );
    let link = link[link.find("/files/").unwrap()..].trim_end();

    let s3 = |key: &Key, request: &str, header: (&str, &str)| {
        send_with(&server, (key, "s3"), request, header, "")
    };
    let mc = |method: &str, call: &str, body: &[u8]| {
        let path = format!("/minio/admin/v3/{call}");
        boss.send(&server.s3, "s3", method, &path, body)
    };
    let account = ("x-amz-account-id", "000000000001");
    let tags = "/v20180820/tags/arn%3Aaws%3As3%3A%3A%3Afiles";
    let source = ("x-amz-copy-source", "/files/a");
    let host = [("host", "files.localhost")];
    let multipart = [("content-type", "multipart/form-data; boundary=X")];
    let form = b"--X\r\nContent-Disposition: form-data; name=\"key\"\r\n\r\nform\r\n\
        --X\r\nContent-Disposition: form-data; name=\"file\"; filename=\"f\"\r\n\r\nx\r\n--X--\r\n";
    let policy = br#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":["s3:GetObject"],"Resource":["arn:aws:s3:::files/*"]}]}"#;
    for (command, may_read, may_write) in STATES {
        cli(dir, command);
        for (what, response) in [
            ("STS", new_session()),
            ("session", s3(&session, "GET /files/a", token)),
            ("link", http(&server.s3, "GET", link, &[], b"")),
            ("website", http(&website, "GET", "/", &host, b"")),
            ("copy source", s3(&guest, "PUT /theirs/copy", source)),
            ("S3 Control", s3(&boss, &format!("GET {tags}"), account)),
            ("MinIO", mc("GET", "accountinfo", b"")),
        ] {
            assert_response(&format!("{command}: read, {what}"), response, may_read);
        }
        let untag = format!("DELETE {tags}?tagKeys=a");
        for (what, response) in [
            ("session", s3(&session, "PUT /files/b", token)),
            ("form", http(&server.s3, "POST", "/files", &multipart, form)),
            ("S3 Control", s3(&boss, &untag, account)),
            ("MinIO", mc("PUT", "add-canned-policy?name=new", policy)),
        ] {
            assert_response(&format!("{command}: write, {what}"), response, may_write);
        }
        let explained = cli(dir, "policy explain --user boss --tenant acme PUT files/a");
        assert_eq!(explained.contains("suspended"), !may_write, "{explained}");
        let elsewhere = guest.send(&server.s3, "s3", "PUT", "/theirs/own", b"x");
        assert_response(command, elsewhere, true);
    }
}

#[test]
fn suspension_is_listed_and_audited_and_outlasts_apply_and_a_kill() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    let [boss, guest] = create_tenants(dir);
    rejected(dir, "tenant suspend default", "is built in");
    rejected(dir, "tenant delete default --purge --yes", "is built in");
    rejected(dir, "tenant suspend acne", "there is no tenant acne");
    let path = "/admin/v1/tenants/acme/suspension";
    assert_eq!(guest.ask(&server, "PUT", path, "{}").0, 403);

    let declared = cli(dir, "apply --export");
    assert_eq!(cli(dir, "tenant suspend acme"), "suspended tenant acme\n");
    assert_eq!(boss.ask(&server, "DELETE", path, "").0, 403);
    assert_eq!(cli(dir, "apply --export"), declared);
    assert_audited(dir, "--json --outcome ok", path);
    apply(dir, TENANTS);
    drop(server);

    let server = Server::start_node(dir, &[]);
    let read = boss.send(&server.s3, "s3", "GET", "/files/a", b"");
    assert_response("after a restart", read, false);
    let (_, list) = Key::of_root(dir).ask(&server, "GET", "/admin/v1/tenants", "");
    for tenant in list["tenants"].as_array().unwrap() {
        let is_acme = tenant["name"] == "acme";
        let expected = if is_acme { json!(false) } else { Value::Null };
        assert_eq!(tenant["suspension"]["read_only"], expected, "{list}");
    }
    assert_eq!(cli(dir, "tenant ls").matches("suspended").count(), 1);
}

const CORA: &str = r#"
tenants = [{ name = "cora", own-names = true }]
policies = [{ name = "mine", tenant = "cora", document = '{"Version":"2012-10-17","Statement":{"Effect":"Allow","Action":"s3:GetObject","Resource":"*"}}' }]
groups = [{ name = "staff", tenant = "cora", policies = ["mine"] }]
users = [{ name = "carl", tenant = "cora", groups = ["staff"] }]
keys = [{ access-key = "CARL", user = "carl", tenant = "cora", secret = "secret-of-CARL" }]
buckets = [
  { name = "files", tenant = "cora", versioning = "enabled" },
  { name = "empty", tenant = "cora" },
]
"#;

#[test]
fn tenant_is_exported_and_purged_without_touching_another_with_the_same_bucket_name() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start_node(dir, &[]);
    create_tenants(dir);
    let before = cli(dir, "apply --export");
    apply(dir, CORA);
    for content in ["old", "new"] {
        fs::write(dir.join("b.txt"), content).unwrap();
        cli(dir, "put files/docs/b b.txt --tenant cora");
    }
    rejected(dir, "tenant delete cora --purge --yes", "is not suspended");
    cli(dir, "tenant suspend cora");

    let report = cli(dir, "tenant export cora out");
    assert!(report.contains("1 written"), "{report}");
    assert!(report.contains("old versions in files"), "{report}");
    let read = |path: &str| fs::read_to_string(dir.join("out").join(path)).unwrap();
    assert_eq!(read("files/docs/b"), "new");
    assert!(dir.join("out/empty").is_dir() && !dir.join("out/files/a").exists());
    let state = read("_state.toml");
    for name in ["carl", "CARL", "staff", "mine", "empty"] {
        assert!(state.contains(name), "{name}: {state}");
    }
    for foreign in ["secret-of", "acme", "boss", "theirs"] {
        assert!(!state.contains(foreign), "{foreign}: {state}");
    }
    let again = cli(dir, "tenant export cora out");
    assert!(again.contains("0 written (0 B), 1 already"), "{again}");
    rejected(dir, "tenant export cola out", "there is no tenant cola");
    rejected(dir, "tenant export acme out", "export of another tenant");
    assert_eq!(read("_state.toml"), state);
    assert!(!dir.join("out/files/a").exists() && !dir.join("out/_state.1.toml").exists());
    cli(dir, "quota set cora --objects 123456");
    cli(dir, "tenant export cora out");
    assert_eq!(read("_state.1.toml"), state);
    assert!(read("_state.toml").contains("123456"));

    for shown in ["empty, files", "object versions  2", "nothing was deleted"] {
        rejected(dir, "tenant delete cora --purge", shown);
    }
    assert_eq!(
        cli(dir, "tenant delete cora --purge --yes"),
        "deleted tenant cora (buckets: 2, object versions: 2)\n"
    );
    assert_eq!(cli(dir, "apply --export"), before);
    assert_eq!(cli(dir, "get files/a"), "hello");

    // A new tenant with the same name is not suspended.
    apply(dir, CORA);
    assert!(!cli(dir, "tenant ls").contains("suspended"));
}

#[test]
fn purge_names_the_versions_that_object_lock_keeps() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start_node(dir, &[]);
    create_tenants(dir);
    apply(
        dir,
        r#"buckets = [{ name = "records", tenant = "acme", object-lock = true, retention = { mode = "governance", days = 30 } }]"#,
    );
    cli(dir, "put records/ledger a.txt");
    cli(dir, "tenant suspend acme");
    for deleted in [1, 0] {
        let output = run(dir, &["tenant", "delete", "acme", "--purge", "--yes"]);
        let report = text(&output.stdout);
        assert_eq!(output.status.code(), Some(5), "{}", text(&output.stderr));
        let counts = format!("buckets: {deleted}, object versions: {deleted}");
        for part in [
            counts.as_str(),
            "bucket records: locked versions: 1, retained until 2",
            "first keys: ledger",
        ] {
            assert!(report.contains(part), "{report}");
        }
    }
    assert_eq!(cli(dir, "get records/ledger"), "hello");
}
