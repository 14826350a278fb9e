//! Users, access keys and policies on running servers: created, changed and revoked without a
//! restart.

use std::path::Path;
use std::process::Output;

use cluster::Cluster;
use http::Method;
use minikv_admin::actions::Permission;
use minikv_admin::routes::ROUTES;
use minikv_model::auth::policy::builtin;
use minikv_model::auth::signature_v4::{EMPTY_SHA256, Signer};
use minikv_tests::Poller;
use process::{Server, fails, ok, run, text};
use serde_json::Value;

use crate::cluster::world as cluster;
use crate::process;

/// An access key and its secret.
#[derive(Clone, Debug)]
struct Key(String, String);

impl Key {
    fn of_json(made: &str) -> Key {
        let made: Value = serde_json::from_str(made).unwrap();
        let field = |name: &str| made[name].as_str().unwrap().to_owned();
        Key(field("access_key"), field("secret_key"))
    }

    /// Runs a command as the holder of this key.
    fn run(&self, dir: &Path, args: &[&str]) -> Output {
        let own = ["--access-key", &self.0, "--secret-key", &self.1];
        run(dir, &[args, &own].concat())
    }

    fn may(&self, dir: &Path, args: &[&str]) -> bool {
        let output = self.run(dir, args);
        let code = output.status.code().unwrap();
        assert!(
            [0, 4].contains(&code),
            "{args:?}: {code} {}",
            text(&output.stderr)
        );
        code == 0
    }
}

fn new_key(dir: &Path, args: &[&str]) -> Key {
    Key::of_json(&ok(
        dir,
        &[&["access-key", "create", "--json"], args].concat(),
    ))
}

/// An employee joins, loses a laptop and leaves.
#[test]
fn user_is_added_and_removed_without_a_restart() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start(dir, &[]);
    ok(dir, &["tenant", "create", "acme"]);
    let alice = ["user", "create", "alice", "--tenant", "acme"];
    ok(dir, &[&alice[..], &["--policy", "tenant-admin"]].concat());
    let of_alice = ["--user", "alice", "--tenant", "acme"];
    let key = new_key(dir, &of_alice);
    let users = ["user", "ls"];
    assert!(key.may(dir, &users), "a new key works immediately");

    ok(dir, &["user", "disable", "alice", "--tenant", "acme"]);
    assert!(!key.may(dir, &users));
    ok(dir, &["user", "enable", "alice", "--tenant", "acme"]);
    assert!(key.may(dir, &users));
    ok(dir, &["access-key", "disable", &key.0]);
    assert!(!key.may(dir, &users));
    ok(dir, &["access-key", "enable", &key.0]);
    assert!(key.may(dir, &users));
    let rotated = Key::of_json(&ok(dir, &["access-key", "rotate", &key.0, "--json"]));
    assert!(
        !key.may(dir, &users),
        "the old secret is rejected immediately"
    );
    assert!(rotated.may(dir, &users), "the new secret works immediately");

    let second = new_key(dir, &of_alice);
    ok(dir, &["access-key", "delete", &rotated.0]);
    assert!(!rotated.may(dir, &users));
    assert!(second.may(dir, &users), "the other key stays");
    ok(dir, &["user", "delete", "alice", "--tenant", "acme"]);
    assert!(!second.may(dir, &users));
    // Another person with her name.
    ok(dir, &[&alice[..], &["--policy", "tenant-admin"]].concat());
    assert!(!second.may(dir, &users), "her keys do not come back");
}

/// A user's policies apply to S3 requests, and a change takes effect with the next request.
#[test]
fn user_reads_and_writes_what_its_policies_allow() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start(dir, &[]);
    std::fs::write(dir.join("file"), "some words").unwrap();
    ok(dir, &["put", "demo/a", "file"]);
    ok(dir, &["user", "create", "alice", "--policy", "readonly"]);
    let key = new_key(dir, &["--user", "alice"]);
    let (get, put) = (["get", "demo/a", "copy"], ["put", "demo/b", "file"]);
    assert!(key.may(dir, &get));
    assert!(!key.may(dir, &put));
    assert!(!key.may(dir, &["bucket", "create", "alices"]));
    ok(dir, &["policy", "attach", "readwrite", "--user", "alice"]);
    assert!(key.may(dir, &put));
    ok(dir, &["policy", "detach", "readwrite", "--user", "alice"]);
    assert!(!key.may(dir, &put));
    ok(dir, &["access-key", "disable", &key.0]);
    assert!(!key.may(dir, &get));

    // A user's access is limited to its tenant.
    ok(dir, &["tenant", "create", "acme"]);
    ok(
        dir,
        &[
            "user",
            "create",
            "bob",
            "--tenant",
            "acme",
            "--policy",
            "readwrite",
        ],
    );
    let key = new_key(dir, &["--user", "bob", "--tenant", "acme"]);
    assert!(key.may(dir, &["bucket", "create", "bobs"]));
    assert!(key.may(dir, &["put", "bobs/a", "file"]));
    assert!(!key.may(dir, &get));
}

/// Unrelated teams use the same bucket names.
#[test]
fn tenants_with_own_names_may_both_have_a_bucket_of_the_same_name() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start(dir, &[]);
    let content = |team: &str| format!("what {team} keeps");
    let mut keys = Vec::new();
    for team in ["acme", "globex"] {
        ok(dir, &["tenant", "create", team, "--own-names"]);
        let user = ["user", "create", "bob", "--policy", "readwrite"];
        ok(dir, &[&user[..], &["--tenant", team]].concat());
        let key = new_key(dir, &["--user", "bob", "--tenant", team]);
        assert!(key.may(dir, &["bucket", "create", "backups"]));
        std::fs::write(dir.join(team), content(team)).unwrap();
        assert!(key.may(dir, &["put", "backups/a", team]));
        keys.push((team, key));
    }
    std::fs::write(dir.join("root"), content("root")).unwrap();
    ok(dir, &["bucket", "create", "backups"]);
    ok(dir, &["put", "backups/a", "root"]);
    for (team, key) in &keys {
        let buckets = text(&key.run(dir, &["bucket", "ls"]).stdout);
        assert_eq!(buckets.matches("backups").count(), 1, "{buckets}");
        assert!(!buckets.contains('/'), "{buckets}");
        let read = key.run(dir, &["get", "backups/a", "-"]);
        assert_eq!(text(&read.stdout), content(team));
        assert_eq!(key.run(dir, &["get", "demo/a", "-"]).status.code(), Some(3));
    }
    assert_eq!(ok(dir, &["get", "backups/a", "-"]), content("root"));

    // The operator names them with their tenant.
    let usage = ok(dir, &["usage"]);
    assert!(
        usage.contains("acme/backups") && usage.contains("globex/backups"),
        "{usage}"
    );
    ok(
        dir,
        &["quota", "set", "--bucket", "acme/backups", "--bytes", "20"],
    );
    assert!(!keys[0].1.may(dir, &["put", "backups/b", "acme"]));
    assert!(keys[1].1.may(dir, &["put", "backups/b", "globex"]));

    let (_, acme) = &keys[0];
    for args in [
        &["delete", "backups/a"][..],
        &["bucket", "delete", "backups"],
    ] {
        assert!(acme.may(dir, args), "{args:?}");
    }
    assert_eq!(
        text(&keys[1].1.run(dir, &["get", "backups/a", "-"]).stdout),
        content("globex")
    );
    ok(dir, &["user", "delete", "bob", "--tenant", "acme"]);
    ok(dir, &["tenant", "delete", "acme"]);
}

/// An expired key is rejected as soon as it expires, even if it is cached.
#[test]
fn key_expires_on_time() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start(dir, &[]);
    ok(dir, &["user", "create", "ci", "--policy", "tenant-admin"]);
    let key = new_key(dir, &["--user", "ci", "--expires", "5s"]);
    assert!(key.may(dir, &["user", "ls"]));
    std::thread::sleep(std::time::Duration::from_secs(5));
    assert!(!key.may(dir, &["user", "ls"]));
}

/// A dashboard that cannot sign requests presents a token. The token has its key's permissions and
/// ends with the key.
#[test]
fn token_has_the_permissions_of_its_key_on_the_http_port() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    ok(dir, &["user", "create", "boss", "--policy", "tenant-admin"]);
    let key = new_key(dir, &["--user", "boss"]);
    let token = |key: &Key| {
        let made = key.run(dir, &["access-key", "token", "--ttl", "1h"]);
        text(&made.stdout).trim().to_owned()
    };
    let answer = |method: &str, path: &str, token: &str| {
        let bearer = format!("Bearer {token}");
        let headers = [("authorization", bearer.as_str())];
        process::http(&server.http, method, path, &headers, b"")
    };
    let status = |path: &str, token: &str| answer("GET", path, token).0;
    let of_root = ok(dir, &["access-key", "token"]);
    assert_eq!(status("/admin/v1/buckets", of_root.trim()), 200);
    let of_boss = token(&key);
    assert_eq!(status("/admin/v1/users", &of_boss), 200);
    assert_eq!(status("/admin/v1/buckets", &of_boss), 403);
    let in_url = format!("/admin/v1/users?access_token={of_boss}");
    assert_eq!(process::http(&server.http, "GET", &in_url, &[], b"").0, 403);
    let to_s3 = format!("Bearer {of_boss}");
    let to_s3 = [("authorization", to_s3.as_str())];
    assert_eq!(process::http(&server.s3, "GET", "/", &to_s3, b"").0, 400);

    // A key created with a token expires with the token.
    let (_, made) = answer("POST", "/admin/v1/access-keys?", of_root.trim());
    assert!(made.contains("--user NAME"), "{made}");
    let body = br#"{"user":"boss"}"#;
    let bearer = format!("Bearer {}", of_root.trim());
    let headers = [("authorization", bearer.as_str())];
    let keys = "/admin/v1/access-keys";
    let (_, made) = process::http(&server.http, "POST", keys, &headers, body);
    let made = Key::of_json(&made);
    let keys = ok(dir, &["access-key", "ls", "--json"]);
    let line = keys.lines().find(|line| line.contains(&made.0)).unwrap();
    let line: Value = serde_json::from_str(line).unwrap();
    assert!(line["expires"].is_string(), "{line}");

    ok(dir, &["access-key", "disable", &key.0]);
    assert_eq!(status("/admin/v1/users", &of_boss), 403);
    ok(dir, &["access-key", "enable", &key.0]);
    assert_eq!(status("/admin/v1/users", &of_boss), 200);
    let rotated = Key::of_json(&ok(dir, &["access-key", "rotate", &key.0, "--json"]));
    assert_eq!(status("/admin/v1/users", &of_boss), 403);
    assert_eq!(status("/admin/v1/users", &token(&rotated)), 200);
}

/// Two teams share a store. One team's administrator cannot see or change anything of the other
/// team, and cannot escalate privileges.
#[test]
fn tenant_admin_is_confined_to_its_tenant_and_permissions() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start(dir, &[]);
    let mut admins = Vec::new();
    for tenant in ["acme", "globex"] {
        ok(dir, &["tenant", "create", tenant]);
        let of = ["--tenant", tenant];
        let admin = ["user", "create", "boss", "--policy", "tenant-admin"];
        ok(dir, &[&admin[..], &of].concat());
        admins.push(new_key(dir, &["--user", "boss", "--tenant", tenant]));
    }
    ok(
        dir,
        &[
            "user", "create", "root2", "--policy", "admin", "--tenant", "acme",
        ],
    );
    let theirs = new_key(dir, &["--user", "root2", "--tenant", "acme"]);
    let boss = &admins[0];
    assert!(boss.may(dir, &["user", "create", "carl", "--policy", "readonly"]));
    let seen = text(&boss.run(dir, &["user", "ls", "--json"]).stdout);
    assert!(seen.contains("carl") && !seen.contains("globex"), "{seen}");
    let seen = text(&boss.run(dir, &["tenant", "ls"]).stdout);
    assert!(seen.contains("acme") && !seen.contains("globex"), "{seen}");
    for refused in [
        &["user", "ls", "--tenant", "globex"][..],
        &["user", "create", "spy", "--tenant", "globex"],
        &["user", "delete", "boss", "--tenant", "globex"],
        &[
            "access-key",
            "create",
            "--user",
            "boss",
            "--tenant",
            "globex",
        ],
        &["tenant", "create", "mine"],
        &["tenant", "delete", "acme"],
        // Privilege escalation within its own tenant.
        &["user", "create", "eve", "--policy", "admin"],
        &["user", "create", "eve", "--policy", "operator"],
        &["policy", "attach", "admin", "--user", "boss"],
        &["access-key", "create", "--user", "root2"],
        &["access-key", "rotate", &theirs.0],
        &["user", "disable", "root2"],
        &["status"],
        &["cluster", "upgrade"],
    ] {
        assert!(!boss.may(dir, refused), "{refused:?}");
    }
    // A missing key and another tenant's key are indistinguishable.
    let key = &admins[1].0;
    let other = boss.run(dir, &["access-key", "delete", key]);
    let none = boss.run(dir, &["access-key", "delete", "NOSUCHKEY"]);
    assert_eq!(
        text(&other.stderr).replace(key, "NOSUCHKEY"),
        text(&none.stderr)
    );
    assert!(admins[1].may(dir, &["user", "ls"]));

    std::fs::write(
        dir.join("up.json"),
        r#"{"Version":"2012-10-17","Statement":{"Effect":"Allow","Action":"*","Resource":"*"}}"#,
    )
    .unwrap();
    assert!(!boss.may(dir, &["policy", "put", "up", "up.json"]));
    // A restricted key cannot create a key with more permissions.
    std::fs::write(
        dir.join("few.json"),
        r#"{"Version":"2012-10-17","Statement":{"Effect":"Allow","Action":"minikv:ManageUsers","Resource":"*"}}"#,
    )
    .unwrap();
    let narrow = boss.run(
        dir,
        &["access-key", "create", "--policy", "few.json", "--json"],
    );
    let narrow = Key::of_json(&text(&narrow.stdout));
    assert!(narrow.may(dir, &["user", "ls"]));
    assert!(!narrow.may(dir, &["policy", "ls"]));
    assert!(!narrow.may(dir, &["access-key", "create"]));
    assert!(!narrow.may(dir, &["access-key", "create", "--user", "carl"]));
}

/// Two teams share a store. One team's administrator can check usage and find out who deleted an
/// object without root, and learns nothing about the other team.
#[test]
#[ignore = "slow"]
fn tenant_admin_sees_usage_quotas_and_trail_of_its_own_tenant() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start(dir, &[]);
    std::fs::write(dir.join("file"), "some words").unwrap();
    let mut bosses = Vec::new();
    for (tenant, names) in [("acme", &["--own-names"][..]), ("globex", &[])] {
        ok(dir, &[&["tenant", "create", tenant], names].concat());
        let boss = ["user", "create", "boss", "--policy", "tenant-admin"];
        ok(dir, &[&boss[..], &["--tenant", tenant]].concat());
        let boss = new_key(dir, &["--user", "boss", "--tenant", tenant]);
        let bucket = format!("{tenant}-files");
        assert!(boss.may(dir, &["bucket", "create", &bucket]));
        for key in ["a", "b"] {
            assert!(boss.may(dir, &["put", &format!("{bucket}/{key}"), "file"]));
        }
        assert!(boss.may(dir, &["delete", &format!("{bucket}/a")]));
        assert!(boss.may(dir, &["user", "create", &format!("{tenant}-ann")]));
        ok(dir, &["quota", "set", tenant, "--bytes", "1MiB"]);
        bosses.push(boss);
    }
    ok(dir, &["delete", "globex-files/b"]);
    let (acme, globex) = (&bosses[0], &bosses[1]);
    let said = |key: &Key, args: &[&str]| {
        let output = key.run(dir, args);
        let code = output.status.code().unwrap();
        (code, text(&output.stdout) + &text(&output.stderr))
    };

    let (code, usage) = said(acme, &["usage"]);
    assert_eq!(code, 0, "{usage}");
    assert!(
        usage.contains("tenant acme") && usage.contains("of 1.0 MiB"),
        "{usage}"
    );
    assert!(
        usage.contains("  acme-files"),
        "as its users call it: {usage}"
    );
    assert!(
        !usage.contains("globex") && !usage.contains("default"),
        "{usage}"
    );
    assert_eq!(said(acme, &["quota", "get", "acme"]).0, 0);
    let of_bucket = ["quota", "set", "--bucket", "acme/acme-files"];
    ok(dir, &[&of_bucket[..], &["--bytes", "1KiB"]].concat());
    let (_, quota) = said(acme, &["quota", "get", "--bucket", "acme-files"]);
    assert!(quota.starts_with("bucket acme-files: "), "{quota}");
    let other = said(acme, &["quota", "get", "--bucket", "globex-files"]);
    let none = said(acme, &["quota", "get", "--bucket", "no-such-files"]);
    assert_eq!(
        other, none,
        "another tenant's bucket looks like a missing one"
    );
    assert_eq!(said(acme, &["quota", "get", "globex"]).0, 3);
    assert_eq!(
        said(acme, &["quota", "set", "acme", "--bytes", "1GiB"]).0,
        4
    );

    // Records reach the store about a second after the response.
    Poller::within_secs(30)
        .every_ms(200)
        .until_blocking("the last change is recorded", || {
            ok(dir, &["audit", "search", "--key", "b"]).contains("DeleteObject")
        });
    let (code, trail) = said(acme, &["audit", "search"]);
    assert_eq!(code, 0, "{trail}");
    assert!(
        trail.contains("boss  DeleteObject  acme-files/a  ok"),
        "{trail}"
    );
    assert!(trail.contains("boss  POST /admin/v1/users"), "{trail}");
    assert!(
        !trail.contains("globex") && !trail.contains("quotas"),
        "{trail}"
    );
    let (_, trail) = said(globex, &["audit", "tail"]);
    assert!(
        trail.contains("Root  DeleteObject  globex-files/b  ok"),
        "{trail}"
    );
    assert!(!trail.contains("acme"), "{trail}");
    assert_eq!(said(acme, &["audit", "verify"]).0, 4);
    // An administrator of all tenants can search by user name, across both ports.
    let all = ok(dir, &["audit", "search", "--user", "boss"]);
    assert_eq!(all.matches("POST /admin/v1/users").count(), 2, "{all}");
}

/// Calls every route with the key of each role. A route is denied unless the role's policy allows
/// its action.
#[test]
#[ignore = "slow"]
fn each_role_can_call_only_its_own_routes() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start(dir, &[]);
    let roles = [
        "readonly",
        "readwrite",
        "writeonly",
        "tenant-admin",
        "operator",
        "diagnostics",
        "admin",
    ];
    for role in roles {
        ok(dir, &["user", "create", role, "--policy", role]);
        let key = new_key(dir, &["--user", role]);
        let policy = &builtin::find(role).unwrap().policy;
        for route in ROUTES {
            let may = match route.permission {
                Permission::Public | Permission::Metrics | Permission::Bucket => continue,
                Permission::AnyKey | Permission::AccessKeys => true,
                Permission::Policy(action) => policy.always_allows(action),
                Permission::Root | Permission::Invite => false,
            };
            let (method, path) = (&route.method, route.path);
            let path = path.split('/').map(|part| match part.strip_prefix('{') {
                Some(_) => "none",
                None => part,
            });
            let path = path.collect::<Vec<_>>().join("/");
            let (status, said) = signed(&server.http, method, &path, &key);
            assert_eq!(
                status != 403,
                may,
                "{role}: {method} {path}: {status} {said}"
            );
        }
        assert_eq!(
            signed(&server.http, &Method::GET, "/no/such/route", &key).0,
            403
        );
    }
}

/// A signed request without a body.
fn signed(address: &str, method: &Method, path: &str, key: &Key) -> (u16, String) {
    let request = http::Request::builder().method(method).uri(path);
    let request = request.header("host", address).body(()).unwrap();
    let (mut parts, ()) = request.into_parts();
    let signer = Signer {
        access_key: &key.0,
        secret_key: &key.1,
        region: "us-east-1",
        service: "minikv",
    };
    let now = std::time::SystemTime::now();
    let now = now.duration_since(std::time::UNIX_EPOCH).unwrap().as_secs();
    signer
        .sign(method, &parts.uri, &mut parts.headers, EMPTY_SHA256, now)
        .unwrap();
    let headers = parts.headers.iter();
    let headers: Vec<(&str, &str)> = headers
        .map(|(name, value)| (name.as_str(), value.to_str().unwrap()))
        .collect();
    process::http(address, method.as_str(), path, &headers, b"")
}

/// Errors say what to do.
#[test]
fn errors_suggest_a_fix() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start(dir, &[]);
    ok(dir, &["user", "create", "alice"]);
    std::fs::write(dir.join("bad.json"), "{\"Statement\": 5").unwrap();
    std::fs::write(
        dir.join("photos.json"),
        r#"{"Version":"2012-10-17","Statement":{"Effect":"Allow","Action":"s3:GetObject","Resource":"arn:aws:s3:::photos/*"}}"#,
    )
    .unwrap();
    ok(dir, &["policy", "put", "photos", "photos.json"]);
    ok(dir, &["policy", "attach", "photos", "--user", "alice"]);
    for (args, code, words) in [
        (&["user", "create", "alice"][..], 5, "already"),
        (&["user", "create", "a b"], 1, "letters"),
        (
            &["user", "create", "bob", "--policy", "readonyl"],
            3,
            "minikv policy ls",
        ),
        (
            &["user", "create", "bob", "--tenant", "acme"],
            3,
            "minikv tenant create",
        ),
        (&["user", "delete", "bob"], 3, "minikv user ls"),
        (&["user", "delete", "a b/c?d"], 3, "no user a b/c?d"),
        (&["tenant", "delete", "a/b"], 3, "no tenant a/b"),
        (&["access-key", "ls", "--user", "bob"], 3, "minikv user ls"),
        (&["access-key", "create"], 1, "--user NAME"),
        (
            &[
                "access-key",
                "create",
                "--user",
                "alice",
                "--expires",
                "soon",
            ],
            2,
            "30d",
        ),
        (
            &[
                "access-key",
                "create",
                "--user",
                "alice",
                "--expires",
                "99999999d",
            ],
            1,
            "100 years",
        ),
        (
            &["access-key", "delete", "NOSUCHKEY"],
            3,
            "minikv access-key ls",
        ),
        (&["policy", "put", "mine", "bad.json"], 1, "line 1"),
        (&["policy", "put", "readonly", "photos.json"], 5, "built in"),
        (
            &["policy", "delete", "photos"],
            5,
            "minikv policy detach photos --user alice --tenant default",
        ),
        (&["tenant", "delete", "default"], 5, "cannot be deleted"),
    ] {
        let (exit, said) = fails(dir, args);
        assert!(
            exit == code && said.contains(words),
            "{args:?}: {exit} {said}"
        );
    }
}

/// Each change is a single entry. Whenever the server is killed, an acknowledged user exists, and a
/// deleted user is gone along with its keys.
#[test]
#[ignore = "slow"]
fn killed_server_leaves_no_partial_changes() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let mut ended: Vec<Key> = Vec::new();
    for round in 0..3 {
        let mut server = Server::start(dir, &[]);
        if round > 0 {
            ok(dir, &["user", "delete", "alice"]);
        }
        ok(
            dir,
            &["user", "create", "alice", "--policy", "tenant-admin"],
        );
        for key in &ended {
            assert!(!key.may(dir, &["user", "ls"]), "{key:?} came back");
        }
        let key = new_key(dir, &["--user", "alice"]);
        server.child.kill().unwrap();
        let server = Server::start(dir, &[]);
        assert!(key.may(dir, &["user", "ls"]), "an acknowledged key exists");
        ended.push(key);
        drop(server);
    }
}

/// A request to another node right afterward is also rejected: no cache outlives a revocation.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn revocation_takes_effect_immediately_on_other_nodes() {
    let cluster = Cluster::start().await;
    let root = |node: usize, args: &[&str]| cluster.server(node).command(args).unwrap();
    root(0, &["cluster", "upgrade"]);
    root(0, &["user", "create", "alice", "--policy", "tenant-admin"]);
    let key = Key::of_json(&root(0, &["access-key", "create", "--user", "alice"]).to_string());
    let may = |node: usize, key: &Key| {
        let http = format!("http://{}", cluster.server(node).http_addr());
        let args = ["user", "ls", "--http-endpoint", &http];
        key.may(&std::env::temp_dir(), &args)
    };
    for _ in 0..5 {
        assert!(may(2, &key));
        root(0, &["access-key", "disable", &key.0]);
        assert!(!may(2, &key));
        root(1, &["access-key", "enable", &key.0]);
    }
    let new = Key::of_json(&root(1, &["access-key", "rotate", &key.0]).to_string());
    assert!(!may(2, &key));
    assert!(may(2, &new));
}

/// The keys are spread over the groups, so the groups must share the quota.
#[test]
fn bucket_quota_admits_exactly_its_bytes() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start(dir, &[]);
    std::fs::write(dir.join("file"), [7; 1024]).unwrap();
    ok(
        dir,
        &["quota", "set", "--bucket", "demo", "--bytes", "12KiB"],
    );
    for number in 0..12 {
        ok(dir, &["put", &format!("demo/{number}"), "file"]);
    }
    let (_, error) = fails(dir, &["put", "demo/12", "file", "--json"]);
    assert!(error.contains("QuotaExceeded"), "{error}");
    ok(dir, &["delete", "demo/0"]);
    ok(dir, &["put", "demo/12", "file"]);
}
