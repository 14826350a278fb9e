//! The names that programs read, taken from a running minikv and compared with `names.txt`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use minikv_admin::routes::ROUTES;
use minikv_model::auth::signature_v4::{EMPTY_SHA256, Signer};
use minikv_tests::Poller;
use process::{Server, http, ok, run, text};
use serde_json::Value;

use crate::process;
use crate::process::golden;
use crate::process::metrics;

const CONTRACT: &str = "\
These names are a contract: scripts, dashboards and deployments read them, and minikv keeps them for ever.
If a line is gone, give the old name back: the code may call a thing what it likes, for instance with
#[serde(rename = \"...\")]. If a line is new, and you want to keep that name for ever, write the file again:
  UPDATE_NAMES=1 cargo test -p minikv --test integration names::";

/// The command prints the server's response.
const STATUS: &str = "status, GET /admin/v1/status";

const HEAD: &str = "\
The names that programs read. They are a contract: none is ever renamed or removed, new ones may come.
Written by the test `names` from a running minikv.
";

#[test]
fn names_that_programs_read_are_stable() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let mut answers = Answers::default();
    let mut now = HEAD.to_owned();
    let mut section = |title: &str, lines: Vec<String>| {
        now.push_str(&format!("\n== {title}\n{}\n", lines.join("\n")));
    };

    let server = Server::start(dir, &["--demo"]);
    section(
        "routes of the HTTP port",
        http_routes(&server, dir, &mut answers),
    );
    section("gRPC", grpc());
    section("routes of the S3 port beside S3", s3_routes(&server));
    section("exit codes", exit_codes(dir, &mut answers));
    ask_everything(dir, &server, &mut answers);
    ask_of_import(dir, &server, &mut answers);
    section("metrics", metric_names(&server));
    assert_eq!(server.stop().0, Some(0));

    let server = Server::start(dir, &["--tls", "auto"]);
    answers.add("server", &server.ready.to_string());
    answers.add("env", &ok(dir, &["env", "--json"]));
    assert_eq!(server.stop().0, Some(0));
    section(
        "files in the data directory",
        files(&dir.join("minikv-data")),
    );

    let damaged = tempfile::tempdir().unwrap();
    ask_of_damage(damaged.path(), &mut answers);
    let node = tempfile::tempdir().unwrap();
    ask_of_cluster(node.path(), &mut answers);
    let with_drives = tempfile::tempdir().unwrap();
    ask_of_drives(with_drives.path(), &mut answers);

    section("JSON answers and their fields", answers.lines());
    section("settings", settings(dir));
    let (commands, variables) = command_line();
    section("commands and flags", commands);
    section("environment variables", variables);
    golden::compare("gateway/tests/names.txt", &now, "UPDATE_NAMES", CONTRACT);
}

/// The fields of each JSON response by path, with the types of their values.
#[derive(Default)]
struct Answers(BTreeMap<String, BTreeMap<String, BTreeSet<&'static str>>>);

impl Answers {
    /// `text` has one JSON value per line.
    fn add(&mut self, of: &str, text: &str) {
        let fields = self.0.entry(of.to_owned()).or_default();
        for line in text.lines() {
            let value = serde_json::from_str(line)
                .unwrap_or_else(|cause| panic!("{of} is not JSON: {cause}: {line}"));
            collect(String::new(), &value, fields);
        }
    }

    fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (of, fields) in &self.0 {
            lines.push(of.clone());
            for (path, types) in fields {
                let types: Vec<&str> = types.iter().copied().collect();
                let line = format!("  {path:<32} {}", types.join(" or "));
                lines.push(line.trim_end().to_owned());
            }
        }
        lines
    }
}

fn collect(path: String, value: &Value, fields: &mut BTreeMap<String, BTreeSet<&'static str>>) {
    let kind = match value {
        Value::Object(inner) => {
            for (name, value) in inner {
                let dot = if path.is_empty() { "" } else { "." };
                collect(format!("{path}{dot}{name}"), value, fields);
            }
            return;
        }
        Value::Array(inner) => {
            let path = format!("{path}[]");
            if inner.is_empty() {
                fields.entry(path).or_default();
            } else {
                inner
                    .iter()
                    .for_each(|value| collect(path.clone(), value, fields));
            }
            return;
        }
        // Whether a value is present may depend on the machine.
        Value::Null => {
            fields.entry(path).or_default();
            return;
        }
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
    };
    fields.entry(path).or_default().insert(kind);
}

/// A request with the root key, signed for the HTTP port.
fn signed(server: &Server, dir: &Path, method: &str, path: &str) -> (u16, String) {
    let keys: Value = serde_json::from_str(&ok(dir, &["credentials", "show", "--json"])).unwrap();
    let request = ::http::Request::builder().method(method).uri(path);
    let request = request.header("host", &server.http).body(()).unwrap();
    let (mut parts, ()) = request.into_parts();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let signer = Signer {
        access_key: keys["access_key"].as_str().unwrap(),
        secret_key: keys["secret_key"].as_str().unwrap(),
        region: "us-east-1",
        service: "minikv",
    };
    let (headers, now) = (&mut parts.headers, now.as_secs());
    signer
        .sign(&parts.method, &parts.uri, headers, EMPTY_SHA256, now)
        .unwrap();
    let headers: Vec<(&str, &str)> = parts
        .headers
        .iter()
        .map(|(name, value)| (name.as_str(), value.to_str().unwrap()))
        .collect();
    http(&server.http, method, path, &headers, b"")
}

/// `since` is null until the first batch of the audit trail has been written.
fn wait_for_audit_records(server: &Server, dir: &Path) {
    let denied = ["delete", "demo/a", "--access-key", "a", "--secret-key", "b"];
    assert_eq!(run(dir, &denied).status.code(), Some(4));
    Poller::within_secs(180).until_blocking("the audit trail has records", || {
        let (_, report) = signed(server, dir, "GET", "/admin/v1/audit/verify");
        !serde_json::from_str::<Value>(&report).unwrap()["since"].is_null()
    });
}

/// Whether a request path matches a route's pattern.
pub fn matches_route(route: &str, path: &str) -> bool {
    let path = path.split('?').next().unwrap();
    let (patterns, segments) = (route.split('/'), path.split('/'));
    patterns.clone().count() == segments.clone().count()
        && patterns
            .zip(segments)
            .all(|(pattern, segment)| pattern == segment || pattern.starts_with('{'))
}

fn http_routes(server: &Server, dir: &Path, answers: &mut Answers) -> Vec<String> {
    let asked = [
        ("GET", "/livez"),
        ("GET", "/readyz"),
        ("GET", "/health/live"),
        ("GET", "/health/ready"),
        ("GET", "/metrics"),
        ("GET", "/"),
        ("GET", "/console/v1/session"),
        ("POST", "/console/v1/session"),
        ("DELETE", "/console/v1/session"),
        ("POST", "/console/v1/sign"),
        ("POST", "/console/v1/links/demo/a?seconds=60"),
        ("GET", "/console/v1/rights?bucket=demo"),
        ("GET", "/console/v1/deletable/demo"),
        ("GET", "/console/v1/clients"),
        ("GET", "/console/v1/public-access"),
        ("GET", "/console/v1/public-access/demo"),
        ("GET", "/_minikv/default-bucket"),
        ("PUT", "/s3/mybucket/hello"),
        ("PUT", "/kv/v1/demo/a"),
        ("PATCH", "/kv/v1/demo/a?ttl=1h"),
        ("GET", "/kv/v1/demo/a"),
        ("GET", "/kv/v1/demo?limit=1&values=1"),
        ("POST", "/kv/v1/_get"),
        ("POST", "/kv/v1/_txn"),
        ("POST", "/kv/v1/_batch"),
        ("DELETE", "/kv/v1/demo/a"),
        ("GET", "/admin/v1/openapi.json"),
        ("GET", "/admin/v1/status"),
        // Without a filter, the fields would depend on which records have been written by now.
        ("GET", "/admin/v1/audit?key=no-such-key"),
        ("GET", "/admin/v1/audit/verify"),
        ("GET", "/admin/v1/buckets"),
        ("GET", "/admin/v1/whoami"),
        ("GET", "/admin/v1/traffic"),
        ("GET", "/admin/v1/summary"),
        (
            "GET",
            "/admin/v1/buckets/demo/snapshot?at=2020-01-01T00:00:00Z",
        ),
        (
            "POST",
            "/admin/v1/buckets/demo/rewind?to=2020-01-01T00:00:00Z",
        ),
        ("POST", "/admin/v1/buckets/demo/snapshots"),
        ("PUT", "/admin/v1/buckets/demo/snapshots/first"),
        (
            "PUT",
            "/admin/v1/buckets/demo/snapshot-schedule?every=1h&keep=2",
        ),
        ("GET", "/admin/v1/buckets/demo/snapshots"),
        ("DELETE", "/admin/v1/buckets/demo/snapshot-schedule"),
        ("GET", "/admin/v1/buckets/demo/snapshots/first/objects"),
        ("POST", "/admin/v1/buckets/demo/snapshots/first/rewind"),
        ("DELETE", "/admin/v1/buckets/demo/snapshots/first"),
        ("DELETE", "/admin/v1/buckets/none"),
        ("GET", "/admin/v1/buckets/demo/compression"),
        ("PUT", "/admin/v1/buckets/demo/compression?to=zstd"),
        (
            "PUT",
            "/admin/v1/buckets/demo/access?user=alice&level=read-only",
        ),
        ("DELETE", "/admin/v1/buckets/demo/replication?site=away"),
        ("GET", "/admin/v1/targets"),
        ("DELETE", "/admin/v1/targets/hooks"),
        ("POST", "/admin/v1/targets/hooks/test"),
        ("GET", "/admin/v1/sites"),
        ("DELETE", "/admin/v1/sites/away"),
        ("POST", "/admin/v1/sites/away/test"),
        ("GET", "/admin/v1/replication"),
        ("POST", "/admin/v1/replication/demo/resync"),
        ("POST", "/admin/v1/replication/demo/dismiss"),
        ("GET", "/admin/v1/usage"),
        ("GET", "/admin/v1/usage/history"),
        ("GET", "/admin/v1/metering"),
        ("PUT", "/admin/v1/quotas/buckets/demo?bytes=1000000"),
        ("GET", "/admin/v1/quotas/buckets/demo"),
        ("DELETE", "/admin/v1/quotas/buckets/demo"),
        (
            "PUT",
            "/admin/v1/rate-limits/default?bytes_per_second=1000000000",
        ),
        ("GET", "/admin/v1/rate-limits"),
        ("POST", "/admin/v1/upkeep/verify"),
        ("GET", "/admin/v1/upkeep/verify"),
        ("GET", "/admin/v1/backup-history"),
        ("POST", "/admin/v1/backups"),
        ("POST", "/admin/v1/backups/7/read"),
        ("PUT", "/admin/v1/backups/7"),
        ("DELETE", "/admin/v1/backups/7"),
        ("POST", "/admin/v1/backups/rows/compare"),
        ("GET", "/admin/v1/standbys"),
        ("POST", "/admin/v1/standbys"),
        ("DELETE", "/admin/v1/standbys/none"),
        ("GET", "/admin/v1/clock"),
        ("POST", "/admin/v1/clock/confirm?time_ms=5"),
        // On a standalone server.
        ("GET", "/admin/v1/cluster"),
        ("GET", "/admin/v1/cluster/rebalance"),
        ("POST", "/admin/v1/cluster/replicas/3"),
        ("GET", "/admin/v1/cluster/recover?lost=2"),
        ("POST", "/admin/v1/cluster/token"),
        ("POST", "/admin/v1/cluster/initial-nodes"),
        ("GET", "/admin/v1/cluster/gateway-tokens"),
        ("POST", "/admin/v1/cluster/gateway-tokens"),
        ("DELETE", "/admin/v1/cluster/gateway-tokens/1"),
        ("POST", "/admin/v1/cluster/upgrade"),
        ("POST", "/admin/v1/cluster/nodes/1/drain"),
        // Without drives.
        ("GET", "/admin/v1/drives"),
        ("POST", "/admin/v1/drives?path=relative"),
        ("POST", "/admin/v1/drives/1/drain"),
        ("POST", "/admin/v1/drives/1/remove"),
        ("POST", "/admin/v1/drives/1/replace?path=relative"),
        ("POST", "/admin/v1/drives/flush"),
        ("POST", "/admin/v1/drives/purge"),
        ("POST", "/admin/v1/drives/snapshots?keys=true"),
        ("GET", "/admin/v1/erasure"),
        (
            "GET",
            "/admin/v1/erasure/impact?change=set-scheme&subject=auto",
        ),
        ("POST", "/admin/v1/erasure/scheme/auto"),
        ("GET", "/admin/v1/tenants"),
        ("DELETE", "/admin/v1/tenants/acme/suspension"),
        ("GET", "/admin/v1/tenants/acme/purge"),
        ("DELETE", "/admin/v1/tenants/acme"),
        ("GET", "/admin/v1/users"),
        ("DELETE", "/admin/v1/users/alice"),
        ("POST", "/admin/v1/users/alice/disable"),
        ("PUT", "/admin/v1/groups/staff/members/alice"),
        ("GET", "/admin/v1/groups"),
        ("POST", "/admin/v1/groups/staff/disable"),
        ("DELETE", "/admin/v1/groups/staff/members/alice"),
        ("DELETE", "/admin/v1/groups/staff"),
        ("POST", "/admin/v1/users/alice/self-service/disable"),
        ("GET", "/admin/v1/identity-providers"),
        ("DELETE", "/admin/v1/identity-providers/corp"),
        ("POST", "/admin/v1/identity-providers/corp/test"),
        ("GET", "/admin/v1/state"),
        ("POST", "/admin/v1/state"),
        ("GET", "/admin/v1/sessions"),
        ("DELETE", "/admin/v1/sessions/none"),
        ("GET", "/console/v1/providers"),
        ("GET", "/oauth_callback"),
        ("GET", "/admin/v1/access-keys"),
        ("DELETE", "/admin/v1/access-keys/NONE"),
        ("POST", "/admin/v1/access-keys/NONE/rotate"),
        ("POST", "/admin/v1/access-keys/NONE/edit"),
        (
            "GET",
            "/admin/v1/explain?action=GET&resource=demo/a&anyone=true",
        ),
        ("GET", "/admin/v1/requests/00000000000000AB"),
        ("GET", "/admin/v1/policies"),
        ("GET", "/admin/v1/policies/readonly"),
        ("POST", "/admin/v1/policies/readonly/attach?user=alice"),
        ("GET", "/no/such/route"),
    ];
    for route in ROUTES.iter().map(|route| route.path) {
        let known = asked.iter().any(|(_, path)| matches_route(route, path));
        assert!(known, "add the new route {route} to this test");
    }
    wait_for_audit_records(server, dir);
    let mut lines = Vec::new();
    for (method, path) in asked {
        let (status, body) = signed(server, dir, method, path);
        lines.push(format!("{method} {path}  {status}"));
        if path == "/admin/v1/backups" {
            // Nothing is compacted while the backup is open.
            let begun: Value = serde_json::from_str(&body).unwrap();
            let one = format!("{path}/{}", begun["id"].as_str().unwrap());
            assert_eq!(signed(server, dir, "DELETE", &one).0, 204);
        }
        if [
            "/admin/v1/openapi.json",
            "/admin/v1/traffic",
            "/admin/v1/summary",
        ]
        .contains(&path)
        {
            // The test `admin` compares the document with the responses. Samples depend on the uptime,
            // and problems on the free space.
            continue;
        }
        if path == "/admin/v1/status" {
            answers.add(STATUS, &body);
        } else if path.starts_with("/admin/") || status == 404 || body.starts_with('{') {
            answers.add(&format!("{method} {path}"), &body);
        }
    }
    lines
}

/// Calls, messages and fields of the .proto file, with their numbers.
fn grpc() -> Vec<String> {
    let file = include_str!("../../proto/minikv/kv.proto");
    let lines = file
        .lines()
        .map(|line| line.trim_end_matches([' ', '{', ';']));
    let lines = lines.filter(|line| {
        let line = line.trim_start();
        !line.is_empty() && !line.starts_with("//") && line != "}"
    });
    lines.map(str::to_owned).collect()
}

fn s3_routes(server: &Server) -> Vec<String> {
    let asked = [
        "/minio/health/live",
        "/minio/health/ready",
        "/minio/health/cluster",
        "/minio/health/cluster/read",
        "/_minikv/livez",
        "/_minikv/readyz",
    ];
    let line = |path| format!("GET {path}  {}", http(&server.s3, "GET", path, &[], b"").0);
    asked.map(line).into()
}

/// One command for each exit code.
fn exit_codes(dir: &Path, answers: &mut Answers) -> Vec<String> {
    let ends: [(&str, &[&str]); 8] = [
        ("ok", &["bucket", "ls"]),
        ("failure", &["key", "add", "minikv"]),
        ("usage", &["get"]),
        ("not found", &["delete", "absent/a"]),
        (
            "denied",
            &["delete", "demo/a", "--access-key", "a", "--secret-key", "b"],
        ),
        (
            "precondition",
            &["put", "demo/a", "file", "--if-match", "other"],
        ),
        (
            "unavailable",
            &["delete", "demo/a", "--endpoint", "http://127.0.0.1:1"],
        ),
        ("bad config", &["--fsync", "sometimes"]),
    ];
    std::fs::write(dir.join("file"), "some words").unwrap();
    ok(dir, &["put", "demo/a", "file"]);
    let mut lines = Vec::new();
    for (words, args) in ends {
        let ended = run(dir, &[args, &["--json"]].concat());
        lines.push(format!("{:>2}  {words}", ended.status.code().unwrap()));
        // clap itself explains a wrong command line, in text.
        if !ended.status.success() && words != "usage" {
            answers.add("any command that fails", &text(&ended.stderr));
        }
    }
    lines
}

fn ask_everything(dir: &Path, server: &Server, answers: &mut Answers) {
    answers.add("server", &server.ready.to_string());
    let own = format!("http://{}", server.s3);
    let commands: [(&str, &[&str]); 40] = [
        ("put", &["demo/b/c", "file"]),
        ("get", &["demo/b/c", "back"]),
        ("ls", &["demo/"]),
        ("range", &["demo/", "--values"]),
        ("stat", &["demo/b/c"]),
        ("share", &["demo/b/c"]),
        ("cp", &["s3://demo/b/c", "copied"]),
        ("delete", &["-r", "demo/b", "--dry-run"]),
        ("whoami", &[]),
        ("version", &["--server"]),
        ("delete", &["demo/b/c"]),
        ("bucket create", &["photos"]),
        ("bucket ls", &[]),
        ("bucket compression", &["photos"]),
        ("bucket versioning", &["photos", "enable"]),
        ("bucket rewind", &["photos", "--to", "0s", "--yes"]),
        ("bucket snapshot create", &["photos", "first"]),
        ("bucket snapshot ls", &["photos"]),
        ("bucket snapshot schedule", &["photos"]),
        ("bucket snapshot delete", &["photos", "first"]),
        ("bucket delete", &["photos"]),
        // The server never connects to this target.
        ("target add", &["hooks", "--url", "http://127.0.0.1:1/"]),
        ("target ls", &[]),
        ("target delete", &["hooks"]),
        (
            "site add",
            &[
                "away",
                "--endpoint",
                &own,
                "--access-key",
                "AK",
                "--secret-key-file",
                "file",
            ],
        ),
        ("site ls", &[]),
        ("site delete", &["away"]),
        ("replication status", &[]),
        ("health", &[]),
        ("verify", &[]),
        ("repair", &[]),
        ("compact", &[]),
        ("backup", &["vault"]),
        ("restore", &["vault", "--data-dir", "restored"]),
        ("env", &[]),
        ("client-config", &["aws"]),
        ("credentials show", &[]),
        ("key add", &["payroll"]),
        ("key rotate", &[]),
        ("key list", &[]),
    ];
    for (command, args) in commands {
        let words: Vec<&str> = command.split(' ').collect();
        answers.add(command, &ok(dir, &[&words[..], args, &["--json"]].concat()));
    }
    answers.add("config show", &ok(dir, &["config", "show", "--json"]));
}

/// Copies everything of `server` into another one.
fn ask_of_import(dir: &Path, server: &Server, answers: &mut Answers) {
    let home = tempfile::tempdir().unwrap();
    let _here = Server::start(home.path(), &[]);
    let keys: Value = serde_json::from_str(&ok(dir, &["credentials", "show", "--json"])).unwrap();
    let from = format!("http://{}", server.s3);
    let mut import = process::minikv(home.path(), &["import", "--from", &from, "--json"]);
    for (variable, key) in [("ACCESS", "access_key"), ("SECRET", "secret_key")] {
        let variable = format!("MINIKV_FROM_{variable}_KEY");
        import.env(variable, keys[key].as_str().unwrap());
    }
    let done = import.output().unwrap();
    assert!(done.status.success(), "{}", text(&done.stderr));
    answers.add("import", &text(&done.stdout));
}

/// Some fields appear only when something is wrong, so this damages one object's log entry.
fn ask_of_damage(dir: &Path, answers: &mut Answers) {
    let server = Server::start(dir, &[]);
    std::fs::write(dir.join("file"), "some words").unwrap();
    let needle = "the-one-that-is-lost";
    // The second write shows that the first one was durable, and is lost with it.
    ok(dir, &["put", needle, "file"]);
    ok(dir, &["put", needle, "file"]);
    server.signal("KILL");
    server.end();
    let mut logs: Vec<_> = std::fs::read_dir(dir.join("minikv-data/log"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.to_string_lossy().contains("/meta-"))
        .collect();
    logs.sort();
    let damaged = logs.iter().any(|path| {
        let mut bytes = std::fs::read(path).unwrap();
        let mut windows = bytes.windows(needle.len());
        let Some(at) = windows.position(|bytes| bytes == needle.as_bytes()) else {
            return false;
        };
        bytes[at] ^= 4;
        std::fs::write(path, bytes).unwrap();
        true
    });
    assert!(damaged, "the object is in no log");

    let server = Server::start(dir, &[]);
    // A denied request gives the audit trail a record to write. The killed server may have left none.
    let denied = ["delete", "demo/a", "--access-key", "a", "--secret-key", "b"];
    assert_eq!(run(dir, &denied).status.code(), Some(4));
    wait_for_failing_job(dir, "audit-trail");
    answers.add(STATUS, &ok(dir, &["status", "--json"]));
    answers.add("repair", &text(&run(dir, &["repair", "--json"]).stdout));
    assert_eq!(server.stop().0, Some(0));
    for group in 1..=8 {
        let group = group.to_string();
        answers.add(
            "recover",
            &ok(dir, &["recover", "--group", &group, "--json"]),
        );
    }
}

/// The audit trail cannot be written while a group is out of service, because its writer first lists all groups.
fn wait_for_failing_job(dir: &Path, name: &str) {
    let line = format!("WARNS  background job {name} has been failing");
    Poller::within_secs(180).until_blocking(&format!("{name} is reported"), || {
        let status = ok(dir, &["status"]);
        status.contains(&line).then_some(()).ok_or(status)
    });
}

fn wait_for_snapshot(dir: &Path) {
    Poller::within_secs(180).until_blocking("a snapshot is taken", || {
        let status = ok(dir, &["erasure", "status", "--json"]);
        !serde_json::from_str::<Value>(&status).unwrap()["snapshots"]["time_ms"].is_null()
    });
}

/// The commands print a node's responses.
fn ask_of_cluster(dir: &Path, answers: &mut Answers) {
    // No other node connects to this address.
    let node = [
        "--rpc-addr",
        "127.0.0.1:0",
        "--advertise-addr",
        "127.0.0.1:9002",
    ];
    let server = Server::start(dir, &node);
    for args in [
        &["cluster", "token"][..],
        &["cluster", "token", "--role", "gateway"],
        &["cluster", "token", "--list"],
        &["cluster", "token", "--revoke", "1"],
        &["cluster", "status"],
        &["cluster", "replicas", "3"],
        &["cluster", "upgrade"],
        &["rebalance"],
    ] {
        answers.add(&args.join(" "), &ok(dir, &[args, &["--json"]].concat()));
    }
    assert_eq!(server.stop().0, Some(0));
}

/// Some fields appear only when something is wrong, so one drive goes offline.
fn ask_of_drives(dir: &Path, answers: &mut Answers) {
    let server = Server::start(dir, &[]);
    std::fs::write(dir.join("file"), [7; 100_000]).unwrap();
    ok(dir, &["put", "a", "file"]);
    let mut ask = |command: &str, args: &[&str]| {
        let words: Vec<&str> = command.split(' ').collect();
        let of = if command == "status" { STATUS } else { command };
        answers.add(of, &ok(dir, &[&words[..], args, &["--json"]].concat()));
    };
    ask("drive add", &["d1"]);
    ask("drive add", &["d2"]);
    ask("erasure set", &["1+1"]);
    ask("drive flush", &[]);
    ask("drive purge", &[]);
    ask("drive purge", &["--yes"]);
    wait_for_snapshot(dir);
    ask("drive snapshot set", &["--interval", "1m"]);
    // It warns that the drives share a file system, which is certain only while both are online.
    ask("erasure status", &[]);
    std::fs::rename(dir.join("d2"), dir.join("unmounted")).unwrap();
    ask("drive ls", &[]);
    ask("erasure status", &[]);
    ask("status", &[]);
    ask("drive replace", &["2", "d3"]);
    ask("drive add", &["d4"]);
    ask("drive drain", &["4"]);
    ask("drive remove", &["4"]);
    assert_eq!(server.stop().0, Some(0));
}

fn metric_names(server: &Server) -> Vec<String> {
    let mut lines: Vec<String> = metrics::of(server).iter().map(metric_name).collect();
    lines.sort();
    lines
}

/// Name, type and labels. Includes the label values that are fixed words which dashboards select
/// on.
fn metric_name(metric: &metrics::Metric) -> String {
    let mut line = format!("{} {}", metric.name, metric.kind);
    for (label, values) in &metric.labels {
        line.push_str(&format!(" {label}"));
        if matches!(
            label.as_str(),
            "stream" | "table" | "by" | "what" | "reason"
        ) {
            let values: Vec<&str> = values.iter().map(String::as_str).collect();
            line.push_str(&format!("={}", values.join("|")));
        }
    }
    line
}

/// Paths with `N` for numbers.
fn files(data_dir: &Path) -> Vec<String> {
    fn walk(dir: &Path, root: &Path, found: &mut BTreeSet<String>) {
        for entry in std::fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                walk(&path, root, found);
                continue;
            }
            let name = path.strip_prefix(root).unwrap().to_str().unwrap();
            // SSTable names end in a hash, and owner marks in the store's ID.
            let (name, end) = match name.split_once(".run") {
                Some((name, end)) => (name.rsplit_once('-').unwrap().0, format!("-HASH.run{end}")),
                None => match name.split_once("owner-") {
                    Some((dir, _)) => (dir, "owner-ID".to_owned()),
                    None => (name, String::new()),
                },
            };
            let mut plain = String::new();
            for c in name.chars() {
                match c {
                    '0'..='9' if plain.ends_with('N') => {}
                    '0'..='9' => plain.push('N'),
                    c => plain.push(c),
                }
            }
            plain.push_str(&end);
            found.insert(plain);
        }
    }
    let mut found = BTreeSet::new();
    walk(data_dir, data_dir, &mut found);
    let mut lines: Vec<String> = found.into_iter().collect();
    for file in ["credentials.toml", "keyring.toml"] {
        let text = std::fs::read_to_string(data_dir.join(file)).unwrap();
        let table: toml::Table = text.parse().unwrap();
        lines.push(format!("keys of {file}: {}", keys(&table).join(" ")));
    }
    lines
}

fn keys(table: &toml::Table) -> Vec<String> {
    let mut all = Vec::new();
    for (name, value) in table {
        let inner = match value {
            toml::Value::Array(values) => values.first().and_then(toml::Value::as_table),
            value => value.as_table(),
        };
        match inner {
            Some(inner) => all.extend(keys(inner).iter().map(|key| format!("{name}.{key}"))),
            None => all.push(name.clone()),
        }
    }
    all.sort();
    all
}

/// The keys of the config file, including those of a user.
fn settings(dir: &Path) -> Vec<String> {
    let user = "\
[[users]]
access-key = \"ALICESKEY\"
secret-key = \"at-least-8-characters\"
canonical-id = \"alice\"
display-name = \"Alice\"
email = \"alice@example.org\"
tenant = \"photos\"
";
    std::fs::write(dir.join("minikv.toml"), user).unwrap();
    let shown = ok(
        dir,
        &["config", "show", "--config", "minikv.toml", "--json"],
    );
    let shown: Value = serde_json::from_str(&shown).unwrap();
    let mut lines = Vec::new();
    for setting in shown.as_array().unwrap() {
        let (key, value) = (&setting["key"], setting["value"].as_str().unwrap());
        let table: toml::Table = format!("value = {value}").parse().unwrap_or_default();
        let fields = keys(&table).into_iter();
        let mut fields: Vec<String> = fields
            .filter_map(|key| Some(key.strip_prefix("value.")?.to_owned()))
            .collect();
        fields.insert(0, key.as_str().unwrap().to_owned());
        lines.push(fields.join(" "));
    }
    lines
}

/// A line for each command, and one for each variable that stands for a flag or a setting.
fn command_line() -> (Vec<String>, Vec<String>) {
    fn walk(
        command: &clap::Command,
        path: &str,
        lines: &mut Vec<String>,
        variables: &mut BTreeMap<String, BTreeSet<String>>,
    ) {
        let mut line = path.to_owned();
        for arg in command.get_positionals() {
            line.push_str(&format!(" {arg}"));
        }
        let mut flags = Vec::new();
        for arg in command.get_arguments() {
            let Some(long) = arg.get_long() else { continue };
            if long == "help" || (long == "json" && path != "minikv") {
                continue;
            }
            let short = arg.get_short().map_or(String::new(), |c| format!("-{c},"));
            flags.push(format!("{short}--{long}"));
            let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
            let names = help.split("[env: ").nth(1).unwrap_or_default();
            let names = names.split(']').next().unwrap_or_default();
            for name in names.split(", ").filter(|name| !name.is_empty()) {
                let flags = variables.entry(name.to_owned()).or_default();
                flags.insert(format!("--{long}"));
            }
        }
        flags.sort_by_key(|flag| flag.trim_start_matches("-r,").to_owned());
        lines.push(format!("{line} {}", flags.join(" ")));
        for arg in command.get_positionals() {
            let choices = arg.get_possible_values();
            let choices: Vec<&str> = choices.iter().map(|choice| choice.get_name()).collect();
            if !choices.is_empty() {
                lines.push(format!("  {arg}: {}", choices.join(" ")));
            }
        }
        for inner in command.get_subcommands().filter(|c| c.get_name() != "help") {
            walk(
                inner,
                &format!("{path} {}", inner.get_name()),
                lines,
                variables,
            );
        }
    }
    let mut root = minikv_cli::command();
    root.build();
    let (mut lines, mut variables) = (Vec::new(), BTreeMap::<_, BTreeSet<_>>::new());
    walk(&root, "minikv", &mut lines, &mut variables);
    for setting in minikv_config::settings::settings() {
        if !setting.is_flag() && !setting.is_list_of_tables() {
            let of = variables.entry(setting.variable()).or_default();
            of.insert(setting.path.to_owned());
        }
    }
    let variables = variables.into_iter().map(|(name, stands_for)| {
        let stands_for: Vec<String> = stands_for.into_iter().collect();
        format!("{name:<48} {}", stands_for.join(" "))
    });
    (lines, variables.collect())
}
