//! `minikv apply`, and a declared state at startup.

use std::path::Path;

use serde_json::{Value, json};

use crate::groups::{cli, may_write, rejected};
use crate::process::signed::Key;
use crate::process::{Server, all_metrics, fails, five_nodes, http, minikv, repository};

pub const SECRET: &str = "secret-4711";
const EVERYTHING: &str = r#"
tenants = [{ name = "acme", own-names = true, quota = { bytes = "1GiB" } }]
groups = [{ name = "staff", tenant = "acme", policies = ["readwrite"] }]
users = [{ name = "app", tenant = "acme", groups = ["staff"] }]

[[keys]]
access-key = "APPKEY"
user = "app"
tenant = "acme"
secret-file = "secret"
expires = 2099-01-31
description = "Büro"

[[buckets]]
name = "demo"
tenant = "acme"
compression = "zstd"
encryption = "sse-s3"
quota = { objects = 1 }
tags = { team = "web" }
cors = [{ origins = ["https://app.example"], methods = ["GET"] }]
lifecycle = [
  { prefix = "tmp/", larger-than = "1KiB", expire-days = 3 },
  { expire-date = 2099-01-31, noncurrent-days = 5, keep-noncurrent = 2, abort-upload-days = 7 },
  { prefix = "tmp/", expire-days = 9, expire-all-versions = true, purge-deleted-days = 4, keep-noncurrent = 3 },
]

[[buckets]]
name = "vault"
object-lock = true
retention = { mode = "governance", days = 9 }
anonymous = "download"

[[buckets]]
name = "demo"
object-lock = true
"#;

pub fn key(access_key: &str) -> Key {
    Key::of(&json!({ "access_key": access_key, "secret_key": SECRET }))
}

fn write(dir: &Path, text: &str) {
    std::fs::write(dir.join("secret"), format!("{SECRET}\r\n")).unwrap();
    std::fs::write(dir.join("state"), text).unwrap();
}

fn apply(dir: &Path, text: &str) -> String {
    write(dir, text);
    cli(dir, "apply state")
}

#[test]
fn declared_settings_take_effect_and_an_export_reproduces_them() {
    let [home, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (dir, other) = (home.path(), other.path());
    let server = Server::start(dir, &[]);
    write(dir, EVERYTHING);
    let before = cli(dir, "apply --export");
    let planned = cli(dir, "apply state --dry-run --json");
    assert_eq!(cli(dir, "apply --export"), before);
    assert_eq!(cli(dir, "apply state --json"), planned);

    let (app, root) = (key("APPKEY"), Key::of_root(dir));
    for (key, path, expected) in [
        (&app, "/demo?tagging", "<Value>web<"),
        (&app, "/demo?cors", "https://app.example"),
        (&app, "/demo?encryption", "AES256"),
        (&app, "/demo?lifecycle", "<ObjectSizeGreaterThan>1024<"),
        (&app, "/demo?lifecycle", "<NewerNoncurrentVersions>2<"),
        (&app, "/demo?lifecycle", "<ExpiredObjectAllVersions>true<"),
        (&app, "/demo?lifecycle", "<DelMarkerExpiration><Days>4<"),
        (&root, "/vault?object-lock", "<Days>9<"),
        (&root, "/demo?versioning", "Enabled"),
    ] {
        let (_, body) = key.send(&server.s3, "s3", "GET", path, b"");
        assert!(body.contains(expected), "{path}: {body}");
    }
    assert!(may_write(&server, &app, "a"));
    let (_, body) = app.send(&server.s3, "s3", "PUT", "/demo/b", b"x");
    assert!(body.contains("Quota"), "{body}");

    let utf16 = format!("\u{feff}{}", EVERYTHING.replace('\n', "\r\n"));
    let utf16: Vec<u8> = utf16.encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(dir.join("state"), utf16).unwrap();
    assert_eq!(cli(dir, "apply state"), "no changes\n");
    let exported = cli(dir, "apply --export");
    for text in [&exported, &cli(dir, "apply --export --json")] {
        assert_eq!(apply(dir, text), "no changes\n");
        assert!(!text.contains(SECRET) && !planned.contains(SECRET));
    }
    let _copy = Server::start(other, &[]);
    apply(
        other,
        &exported.replace("[[keys]]", "[[keys]]\nsecret-file = 'secret'"),
    );
    assert_eq!(cli(other, "apply --export"), exported);
}

#[test]
fn update_changes_only_the_declared_fields_and_is_audited() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start(dir, &[]);
    let with_secret = |secret: &str| {
        format!("keys = [{{ access-key = 'APPKEY', user = 'app', secret = '{secret}' }}]")
    };
    apply(dir, "users = [{ name = 'app', policies = ['readwrite'] }]");
    for (text, shown, is_allowed) in [
        (
            &*with_secret("earlier-secret"),
            "+ access key APPKEY",
            false,
        ),
        (&with_secret(SECRET), "secret: replaced", true),
        (
            "users = [{ name = 'app', enabled = false }]",
            "enabled: true -> false",
            false,
        ),
        ("users = [{ name = 'app' }]", "no changes", false),
        (
            "users = [{ name = 'app', enabled = true }]",
            "~ user app",
            true,
        ),
        ("", "no changes", true),
        ("users = [{ name = 'app', policies = [] }]", "-> []", false),
    ] {
        let output = apply(dir, text);
        assert!(output.contains(shown), "{output}");
        assert_eq!(
            may_write(&server, &key("APPKEY"), "a"),
            is_allowed,
            "{text}"
        );
    }
    crate::sso::eventually("the updates are in the audit trail", || {
        cli(dir, "audit search --json")
            .matches("ApplyUpdate")
            .count()
            == 4
    });
}

#[test]
fn invalid_file_names_the_cause_and_changes_nothing() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start(dir, &[]);
    apply(dir, EVERYTHING);
    let before = cli(dir, "apply --export");
    let cases = "\
        users = [{ name = 'a', polices = [] }] => line 2: unknown field `polices`
        users = [{ name = 'a', policies = ['b'] }] => user a: there is no policy b
        users = [{ name = 'a', groups = ['staff'] }] => no group staff
        users = [{ name = 'a', tenant = 'b' }] => no tenant b
        users = [{ name = 'a' }, { name = 'a' }] => declared twice
        users = [{ name = 'corp:a' }] => no identity provider corp
        policies = [{ name = 'admin', document = '{}' }] => built-in
        policies = [{ name = 'a', document = '{' }] => policy a:
        keys = [{ access-key = 'APPKEY', user = '(root)' }] => another user
        keys = [{ access-key = 'NEW', user = '(root)' }] => needs secret-env
        keys = [{ access-key = 'NEW', user = '(root)', secret = '4711' }] => at least 8
        keys = [{ access-key = 'NEW', user = '(root)', secret = 47114711 }] => in quotes
        keys = [{ access-key = 'NEW', user = '(root)', secret = '47114711 }] => line 2
        keys = [{ access-key = 'NEW', user = '(root)', secret-env = 'A4711' }] => is not set
        keys = ['NEW:47114711'] => invalid type
        buckets = [{ name = 'A' }] => bucket A:
        buckets = [{ name = 'vault', tenant = 'valid' }] => another tenant
        buckets = [{ name = 'vault', object-lock = false }] => cannot be turned off
        buckets = [{ name = 'vault', versioning = 'suspended' }] => require versioning
        buckets = [{ name = 'new', encryption = 'sse-kms:absent' }] => absent
        buckets = [{ name = 'new', lifecycle = [{ prefx = 'a', expire-days = 1 }] }] => `prefx`
        buckets = [{ name = 'new', lifecycle = [{ expire-days = 0 }] }] => positive";
    for (items, message) in cases.lines().map(|line| line.split_once(" => ").unwrap()) {
        write(dir, &format!("tenants = [{{ name = 'valid' }}]\n{items}"));
        let (_, error) = fails(dir, &["apply", "state"]);
        assert!(
            error.contains(message) && !error.contains("4711"),
            "{items}: {error}"
        );
    }
    rejected(dir, "apply absent", "cannot read absent");
    assert_eq!(cli(dir, "apply --export"), before);
}

#[test]
fn api_needs_root_and_never_reads_the_servers_files() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start(dir, &[]);
    let admin = Key::of_new_user(dir, "alice", "admin");
    for method in ["GET", "POST"] {
        assert_eq!(admin.ask(&server, method, "/admin/v1/state", "").0, 403);
    }
    write(dir, "");
    let state = r#"{"keys":[{"access-key":"NEW","user":"alice","secret-file":"secret"}]}"#;
    let (status, body) = Key::of_root(dir).ask(&server, "POST", "/admin/v1/state", state);
    assert!(
        status == 400 && body.to_string().contains("only in a file"),
        "{body}"
    );
}

#[test]
#[ignore = "slow"]
fn concurrent_applies_on_five_nodes_create_each_item_once() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let gateway = five_nodes::start_gateway(dir, &[], &[]).unwrap();
    let nodes = five_nodes::other_nodes(dir);
    let created: usize = std::thread::scope(|scope| {
        let runs: Vec<_> = nodes
            .iter()
            .map(|node| scope.spawn(|| apply(&node.0, EVERYTHING)))
            .collect();
        runs.into_iter()
            .map(|run| run.join().unwrap().matches("+ ").count())
            .sum()
    });
    assert_eq!(created, 6);
    assert_eq!(cli(&nodes[0].0, "apply state"), "no changes\n");
    assert!(may_write(&gateway, &key("APPKEY"), "a"));
}

#[test]
fn apply_that_is_interrupted_by_a_kill_can_be_completed() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    let users = (0..300).map(|n| json!({ "name": format!("user{n}"), "enabled": false }));
    write(
        dir,
        &json!({ "users": users.collect::<Value>() }).to_string(),
    );
    std::thread::scope(|scope| {
        scope.spawn(|| minikv(dir, &["apply", "state"]).output().unwrap());
        crate::sso::eventually("a user exists", || cli(dir, "user ls").contains("user0"));
        drop(server);
    });
    let _server = Server::start_node(dir, &[]);
    assert!(!cli(dir, "apply state").contains("~ user"));
    assert_eq!(
        cli(dir, "apply --export")
            .matches("enabled = false")
            .count(),
        300
    );
}

fn with_quotas(prefix: &str, count: usize) -> Value {
    let item = |n| json!({ "name": format!("{prefix}-{n:04}"), "quota": { "objects": 9 } });
    (0..count).map(item).collect()
}

#[test]
fn new_tenants_and_buckets_share_fsyncs_and_are_each_audited() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::spawn(dir, &[], &[]).unwrap();
    let fsyncs = || -> usize {
        let metrics = all_metrics(dir, &server);
        let counts = metrics
            .lines()
            .filter(|line| line.starts_with("minikv_fsync_duration_seconds_count"));
        counts
            .map(|line| line.rsplit(' ').next().unwrap().parse::<usize>().unwrap())
            .sum()
    };
    let state = json!({ "tenants": with_quotas("team", 20), "buckets": with_quotas("box", 40) });
    let before = fsyncs();
    let output = apply(dir, &state.to_string());
    let used = fsyncs() - before;
    assert!(output.ends_with("60 created, 0 updated\n"), "{output}");
    // One at a time, they take about seven each.
    assert!(used < 5 * 60, "{used} fsyncs for 60 items");
    assert_eq!(cli(dir, "apply state"), "no changes\n");
    crate::sso::eventually("each item is in the audit trail", || {
        cli(dir, "audit search --json")
            .matches("ApplyCreate")
            .count()
            == 60
    });
}

/// A gateway's read may take at most 200 round trips to a node.
#[test]
fn user_with_hundreds_of_policies_is_served_by_a_gateway() {
    let [node_home, gateway_home] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let dir = node_home.path();
    let rpc = format!("127.0.0.1:{}", minikv_tests::server::free_port());
    let _node = Server::spawn(dir, &["--rpc-addr", &rpc, "--advertise-addr", &rpc], &[]).unwrap();
    let names: Vec<_> = (0..220).map(|n| format!("p{n}")).collect();
    let policy = |name: &String| {
        let resource = format!("arn:aws:s3:::demo/{name}");
        let statement =
            json!({ "Effect": "Allow", "Action": "s3:PutObject", "Resource": resource });
        json!({ "name": name, "document": json!({ "Statement": [statement] }).to_string() })
    };
    let state = json!({
        "policies": names.iter().map(policy).collect::<Value>(),
        "users": [{ "name": "app", "policies": names }],
        "keys": [{ "access-key": "APPKEY", "user": "app", "secret": SECRET }],
        "buckets": [{ "name": "demo" }],
    });
    apply(dir, &state.to_string());
    let invitation = cli(dir, "cluster token --role gateway --join-only");
    let role = [
        ("MINIKV_ROLE", "gateway"),
        ("MINIKV_JOIN", invitation.trim()),
    ];
    let gateway = Server::spawn(gateway_home.path(), &[], &role).unwrap();
    assert!(may_write(&gateway, &key("APPKEY"), "p219"));
    assert!(!may_write(&gateway, &key("APPKEY"), "p220"));
}

#[test]
fn start_applies_the_manuals_example_and_minios_default_buckets() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let manual = std::fs::read_to_string(repository().join("docs/guides/apply.md")).unwrap();
    write(
        dir,
        manual
            .split("```")
            .nth(1)
            .unwrap()
            .strip_prefix("toml")
            .unwrap(),
    );
    let (code, error) = fails(dir, &["server", "--apply", "state"]);
    assert!(code == 78 && error.contains("is not set"), "{error}");
    // The second start must not change the access to existing buckets.
    for buckets in ["closed, open:download;photos Bad", "closed:public,open"] {
        let variables = [
            ("APP_SECRET_KEY", SECRET),
            ("MINIO_DEFAULT_BUCKETS", buckets),
        ];
        let args = ["--apply", "state"];
        let server = Server::spawn(dir, &args, &variables).unwrap();
        assert_eq!(
            key("APPKEY")
                .send(&server.s3, "s3", "PUT", "/photos/a", b"x")
                .0,
            200
        );
        for (method, path, status) in [
            ("GET", "/open", 200),
            ("PUT", "/open/a", 403),
            ("GET", "/closed", 403),
        ] {
            assert_eq!(http(&server.s3, method, path, &[], b"").0, status, "{path}");
        }
    }
}

#[test]
fn edited_file_that_is_invalid_prevents_startup() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    write(dir, "users = [{ name = 'app' }]");
    Server::spawn(dir, &["--apply", "state"], &[])
        .unwrap()
        .stop();
    write(
        dir,
        "users = [{ name = 'app', enabled = false }, { name = 'new', groups = ['typo'] }]",
    );
    let error = Server::spawn(dir, &["--apply", "state"], &[])
        .err()
        .unwrap();
    assert!(error.contains("no group typo"), "{error}");
}

#[test]
fn later_conflict_with_an_applied_file_is_retried_while_the_server_runs() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::spawn(dir, &[], &[]).unwrap();
    cli(dir, "group create later");
    server.stop();
    write(dir, "users = [{ name = 'app', groups = ['later'] }]");
    let server = Server::spawn(dir, &["--apply", "state"], &[]).unwrap();
    cli(dir, "user delete app");
    cli(dir, "group delete later");
    server.stop();
    let _server = Server::spawn(dir, &["--apply", "state"], &[]).unwrap();
    assert_eq!(cli(dir, "user ls --json"), "");
    cli(dir, "group create later");
    crate::sso::eventually("the user is created", || {
        !cli(dir, "user ls --json").is_empty()
    });
}

fn anonymous_get(server: &Server, path: &str) -> u16 {
    http(&server.s3, "GET", path, &[], b"").0
}

fn put_as_root(dir: &Path, server: &Server, path: &str, body: &str) {
    let (status, reply) = Key::of_root(dir).send(&server.s3, "s3", "PUT", path, body.as_bytes());
    assert!(status < 300, "{path}: {reply}");
}

#[test]
fn export_of_a_closed_bucket_does_not_publish_it_elsewhere() {
    let [home, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (dir, other) = (home.path(), other.path());
    let server = Server::start(dir, &[]);
    apply(dir, "buckets = [{ name = 'site', anonymous = 'download' }]");
    let block = "<PublicAccessBlockConfiguration><BlockPublicPolicy>true</BlockPublicPolicy><RestrictPublicBuckets>true</RestrictPublicBuckets></PublicAccessBlockConfiguration>";
    put_as_root(dir, &server, "/site?publicAccessBlock", block);
    let copy = Server::start(other, &[]);
    apply(other, &cli(dir, "apply --export"));
    assert_eq!(anonymous_get(&copy, "/site"), 403);

    write(other, "buckets = [{ name = 'site', anonymous = 'public' }]");
    rejected(other, "apply state", "BlockPublicPolicy");
    apply(
        other,
        "buckets = [{ name = 'site', anonymous = 'public', public-access-block = {} }]",
    );
    assert_eq!(anonymous_get(&copy, "/site"), 200);
}

#[test]
fn anonymous_keeps_denials_and_overrides_public_acls() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start(dir, &[]);
    let deny = json!({ "Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::site/secret" });
    let policy = json!({ "Statement": deny }).to_string();
    apply(
        dir,
        &json!({ "buckets": [{ "name": "site", "policy": policy }] }).to_string(),
    );
    let ownership = "<OwnershipControls><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule></OwnershipControls>";
    put_as_root(dir, &server, "/site?ownershipControls", ownership);
    put_as_root(dir, &server, "/site/secret", "x");
    let root = Key::of_root(dir);
    let (_, acl) = root.send(&server.s3, "s3", "GET", "/site?acl", b"");
    let public = r#"<Grant><Grantee xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="Group"><URI>http://acs.amazonaws.com/groups/global/AllUsers</URI></Grantee><Permission>READ</Permission></Grant><Grant>"#;
    put_as_root(
        dir,
        &server,
        "/site?acl",
        &acl.replacen("<Grant>", public, 1),
    );
    assert_eq!(anonymous_get(&server, "/site"), 200);
    for (access, listing) in [("download", 200), ("none", 403)] {
        let state = format!("buckets = [{{ name = 'site', anonymous = '{access}' }}]");
        apply(dir, &state);
        assert_eq!(apply(dir, &state), "no changes\n");
        assert_eq!(anonymous_get(&server, "/site"), listing, "{access}");
        let (status, _) = root.send(&server.s3, "s3", "GET", "/site/secret", b"");
        assert_eq!(status, 403, "{access}");
    }
}

#[test]
fn restrictions_are_applied_before_grants() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start(dir, &[]);
    let policy = |name: &str, statements: &[(&str, &str)]| {
        let statement = |(effect, action): &(&str, &str)| json!({ "Effect": effect, "Action": action, "Resource": "*" });
        let statements: Value = statements.iter().map(statement).collect();
        json!({ "name": name, "document": json!({ "Statement": statements }).to_string() })
    };
    let (read, keep) = (("Allow", "s3:GetObject"), ("Deny", "s3:DeleteObject"));
    let before = json!({
        "policies": [policy("staff", &[read, keep])],
        "groups": [{ "name": "team" }],
        "users": [
            { "name": "joins", "policies": ["staff"] },
            { "name": "leaves", "policies": ["staff"] },
            { "name": "blocked", "groups": ["team"] },
        ],
    });
    apply(dir, &before.to_string());
    // The Deny moves to another policy, and a group gains access while a member is disabled.
    let after = json!({
        "policies": [policy("staff", &[read]), policy("keep", &[keep])],
        "groups": [{ "name": "team", "policies": ["readwrite"] }],
        "users": [
            { "name": "joins", "policies": ["staff", "keep"] },
            { "name": "leaves", "policies": [] },
            { "name": "blocked", "groups": ["team"], "enabled": false },
        ],
    });
    let output = apply(dir, &after.to_string());
    let items = output.lines().filter(|line| line.starts_with(['+', '~']));
    let names: Vec<_> = items.filter_map(|line| line.split(' ').nth(2)).collect();
    assert_eq!(
        names,
        ["keep", "joins", "blocked", "leaves", "staff", "team"]
    );
    assert_eq!(cli(dir, "apply state"), "no changes\n");
}

/// Allows writes below each `allowed` prefix of `demo`, except below the `denied` ones.
fn write_policy(name: &str, allowed: &[&str], denied: &[&str]) -> Value {
    let statement = |effect: &str, prefixes: &[&str]| {
        let resources =
            Vec::from_iter(prefixes.iter().map(|it| format!("arn:aws:s3:::demo/{it}*")));
        json!({ "Effect": effect, "Action": "s3:PutObject", "Resource": resources })
    };
    let statements = [statement("Allow", allowed), statement("Deny", denied)];
    json!({ "name": name, "document": json!({ "Statement": statements }).to_string() })
}

#[test]
fn changes_that_grant_and_restrict_never_widen_or_interrupt_access() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start(dir, &[]);
    // Each policy denies what the other allows, so a mix of the two states allows `one` or `two`.
    let state = |one: &str, other: &str| {
        let fence = json!({ "Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": format!("arn:aws:s3:::demo/{one}-x") });
        json!({
            "buckets": [{ "name": "demo", "policy": json!({ "Statement": fence }).to_string() }],
            "policies": [
                write_policy("first", &[one, "always"], &[other]),
                write_policy("second", &[other], &[one]),
            ],
            "users": [{ "name": "app", "policies": ["first", "second"] }],
            "keys": [{ "access-key": "APP", "user": "app", "secret": SECRET }],
        })
        .to_string()
    };
    let states = [state("one", "two"), state("two", "one")];
    apply(dir, &states[0]);
    std::thread::scope(|scope| {
        let runs = scope.spawn(|| {
            for state in states.iter().cycle().skip(1).take(20) {
                let output = apply(dir, state);
                assert!(output.ends_with("0 created, 3 updated\n"), "{output}");
                assert!(!output.contains("2012-10-17"), "an interim state: {output}");
            }
        });
        while !runs.is_finished() {
            for (name, expected) in [("one", false), ("two", false), ("always", true)] {
                let may = crate::groups::may_write(&server, &key("APP"), name);
                assert_eq!(may, expected, "{name}");
            }
        }
    });
    assert_eq!(apply(dir, &states[0]), "no changes\n");
}

#[test]
fn changes_that_cannot_be_ordered_safely_are_rejected() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start(dir, &[]);
    let before = json!({
        "policies": [write_policy("p", &[""], &["a"]), write_policy("q", &[""], &["b"])],
        "groups": [{ "name": "one" }, { "name": "two" }],
        "users": [{ "name": "ann", "groups": ["one", "two"] }],
    });
    apply(dir, &before.to_string());
    let after = "groups = [{ name = 'one', policies = ['p'] }, { name = 'two', policies = ['q'] }]";
    write(dir, after);
    rejected(dir, "apply state", "user ann could have more access");
    apply(dir, "users = [{ name = 'ann', groups = ['one'] }]");
    apply(dir, after);
}
