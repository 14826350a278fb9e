//! Tests a real server's console with the requests that a browser sends. `compat-tests/interfaces/console/run.sh`
//! walks through its pages.

mod administration;
mod bucket_deletion;
mod sessions;
mod usable_buckets;
mod zip_downloads;

use std::path::Path;

use minikv_tests::Poller;
use process::{Server, http_whole, ok};
use serde_json::{Value, json};
use signed::Key;
use tempfile::TempDir;

use crate::process;
use crate::process::signed;

struct Answer {
    status: u16,
    head: String,
    body: String,
}

impl Answer {
    fn header(&self, name: &str) -> Option<&str> {
        let mut lines = self.head.lines().filter_map(|line| line.split_once(": "));
        let found = lines.find(|(other, _)| other.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value)
    }

    fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|_| panic!("{} {}", self.head, self.body))
    }

    fn code(&self) -> String {
        self.json()["error"]["code"].as_str().unwrap().to_owned()
    }
}

fn ask(address: &str, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> Answer {
    let whole = http_whole(address, method, path, headers, body.as_bytes());
    let (head, body) = whole.split_once("\r\n\r\n").unwrap();
    Answer {
        status: head.split(' ').nth(1).unwrap().parse().unwrap(),
        head: head.to_owned(),
        body: body.to_owned(),
    }
}

/// A browser's state after sign-in.
struct Page {
    server: String,
    origin: String,
    cookie: String,
    proof: String,
    place: Value,
}

impl Page {
    fn sign_in(server: &Server, key: &Key) -> Page {
        let body = json!({ "access_key": key.access_key, "secret_key": key.secret_key });
        let (page, answer) = Page::start(&server.http, "/console/v1/session", &body);
        let set = answer.header("set-cookie").unwrap();
        assert!(set.split("; ").any(|one| one == "Max-Age=43200"), "{set}");
        assert!(!answer.body.contains(&key.secret_key));
        page
    }

    fn start(address: &str, path: &str, credentials: &Value) -> (Page, Answer) {
        let (origin, body) = (format!("http://{address}"), credentials.to_string());
        let answer = ask(address, "POST", path, &[("origin", &origin)], &body);
        assert_eq!(answer.status, 200, "{}", answer.body);
        let set = answer.header("set-cookie").unwrap();
        for part in ["HttpOnly", "SameSite=Strict", "Path=/"] {
            assert!(set.split("; ").any(|one| one == part), "{set}");
        }
        let place = answer.json();
        let page = Page {
            server: address.to_owned(),
            cookie: set.split(';').next().unwrap().to_owned(),
            proof: place["proof"].as_str().unwrap().to_owned(),
            place,
            origin,
        };
        (page, answer)
    }

    fn ask(&self, method: &str, path: &str, body: &str) -> Answer {
        let headers = [
            ("cookie", &*self.cookie),
            ("x-minikv-console", &*self.proof),
            ("origin", &*self.origin),
        ];
        ask(&self.server, method, path, &headers, body)
    }

    /// The URL of a request to the S3 port.
    fn sign(&self, wanted: &Value) -> String {
        let signed = self.ask("POST", "/console/v1/sign", &wanted.to_string());
        assert_eq!(signed.status, 200, "{}", signed.body);
        signed.json()["url"].as_str().unwrap().to_owned()
    }
}

/// Sends a request as a page of `origin` would.
fn fetch(method: &str, url: &str, origin: &str, body: &str) -> Answer {
    let rest = url.strip_prefix("http://").unwrap();
    let (address, path) = rest.split_at(rest.find('/').unwrap());
    ask(address, method, path, &[("origin", origin)], body)
}

fn start() -> (TempDir, Server, Key) {
    start_by(Server::start)
}

fn start_by(start: fn(&Path, &[&str]) -> Server) -> (TempDir, Server, Key) {
    let home = tempfile::tempdir().unwrap();
    let server = start(home.path(), &[]);
    let root = Key::of_root(home.path());
    (home, server, root)
}

/// Creates a user with its own key.
fn user(home: &TempDir, name: &str, policy: &str) -> Key {
    let dir = home.path();
    ok(dir, &["user", "create", name, "--policy", policy]);
    let made = ok(dir, &["access-key", "create", "--user", name, "--json"]);
    Key::of(&serde_json::from_str(&made).unwrap())
}

#[test]
fn page_is_public_and_allows_only_its_own_scripts() {
    let (_home, server, _) = start();
    let page = ask(&server.http, "GET", "/", &[], "");
    assert_eq!(page.status, 200, "{}", page.body);
    assert!(
        page.header("content-type")
            .unwrap()
            .starts_with("text/html")
    );
    for (name, value) in [
        ("x-content-type-options", "nosniff"),
        ("x-frame-options", "DENY"),
        ("referrer-policy", "same-origin"),
    ] {
        assert_eq!(page.header(name), Some(value));
    }
    let policy = page.header("content-security-policy").unwrap();
    let s3 = format!("http://{}", server.s3);
    for rule in [
        "default-src 'none'",
        "script-src 'self'",
        "frame-ancestors 'none'",
        "trusted-types 'none'",
        &format!("connect-src 'self' {s3}"),
    ] {
        assert!(
            policy.split("; ").any(|one| one == rule),
            "{rule}: {policy}"
        );
    }
    // A conditional request does not transfer the page again.
    let etag = page.header("etag").unwrap();
    let again = ask(&server.http, "GET", "/", &[("if-none-match", etag)], "");
    assert_eq!((again.status, &*again.body), (304, ""));
    for (path, status) in [
        ("/console/app.js", 200),
        ("/console/nothing.js", 404),
        ("/console/../Cargo.toml", 404),
        ("/console/v1/buckets", 403),
        ("/console/v1/ca.pem", 404),
        ("/console/v1/clients", 403),
        ("/console/v1/rights?bucket=demo", 403),
    ] {
        assert_eq!(
            ask(&server.http, "GET", path, &[], "").status,
            status,
            "{path}"
        );
    }
    // The Host header cannot inject rules into the policy.
    let host = ("host", "evil; script-src *");
    let odd = ask(&server.http, "GET", "/", &[host], "");
    let policy = odd.header("content-security-policy").unwrap_or_default();
    assert!(!policy.contains("evil"), "{policy}");
}

#[test]
fn session_has_key_permissions_and_needs_cookie_proof_and_origin() {
    let (_home, server, root) = start();
    let page = Page::sign_in(&server, &root);
    assert_eq!(page.place["session"]["root"], true);
    assert_eq!(page.ask("GET", "/admin/v1/status", "").status, 200);
    assert_eq!(page.ask("PUT", "/kv/v1/kv/a", "hello").status, 200);
    assert_eq!(page.ask("GET", "/kv/v1/kv/a", "").body, "hello");
    // A join token would outlive the session.
    assert_eq!(page.ask("POST", "/admin/v1/cluster/token", "").status, 403);

    let (cookie, proof) = (
        ("cookie", &*page.cookie),
        ("x-minikv-console", &*page.proof),
    );
    let own = ("origin", &*page.origin);
    let s3 = format!("http://{}", server.s3);
    for (headers, why) in [
        (vec![cookie, own], "the cookie alone, as browsers send it"),
        (vec![proof, own], "the proof alone"),
        (
            vec![cookie, own, ("x-minikv-console", "AAAAAAAAAAAAAAAAAAAAAA")],
            "a guessed proof",
        ),
        (
            vec![cookie, proof, ("origin", &s3)],
            "a page among the objects",
        ),
        (
            vec![cookie, proof, ("origin", "https://evil.example")],
            "another site",
        ),
        (
            vec![cookie, proof, ("origin", "null")],
            "a page without an origin",
        ),
        (vec![cookie, proof], "a change that names no page"),
    ] {
        for (method, path) in [
            ("POST", "/admin/v1/tenants"),
            ("PUT", "/kv/v1/kv/a"),
            ("POST", "/console/v1/sign"),
        ] {
            let refused = ask(&server.http, method, path, &headers, "{}");
            assert_eq!(
                refused.status, 403,
                "{why}: {method} {path} {}",
                refused.body
            );
        }
    }
    assert_eq!(page.ask("GET", "/kv/v1/kv/a", "").body, "hello");
    let out = page.ask("DELETE", "/console/v1/session", "");
    assert_eq!(out.status, 204);
    assert!(out.header("set-cookie").unwrap().contains("Max-Age=0"));
}

#[test]
fn sign_out_ends_only_its_own_token_and_survives_a_restart() {
    let (home, server, root) = start();
    let dir = home.path();
    let keys = [root, Key::of_new_user(dir, "alice", "admin")];
    let mut pages = keys.map(|key| [(); 2].map(|()| Page::sign_in(&server, &key)));
    for [ended, _] in &pages {
        assert_eq!(ended.ask("DELETE", "/console/v1/session", "").status, 204);
    }
    let check = |pages: &[[Page; 2]]| {
        for [ended, other] in pages {
            for path in ["/admin/v1/users", "/kv/v1/demo/absent"] {
                assert_eq!(ended.ask("GET", path, "").code(), "SessionEnded", "{path}");
                assert_ne!(other.ask("GET", path, "").status, 403, "{path}");
            }
        }
    };
    check(&pages);
    assert_eq!(crate::groups::cli(dir, "session ls --json"), "");
    let old = server.http.clone();
    server.stop();
    let server = Server::start(dir, &[]);
    // The name of the cookie contains the port.
    let port = |address: &str| format!("{}=", address.rsplit(':').next().unwrap());
    for page in pages.iter_mut().flatten() {
        page.cookie = page.cookie.replace(&port(&old), &port(&server.http));
        (page.server, page.origin) = (server.http.clone(), format!("http://{}", server.http));
    }
    check(&pages);
}

#[test]
fn sign_in_requires_the_correct_secret_and_the_console_origin() {
    let (_home, server, root) = start();
    let sign_in = |access: &str, secret: &str, origin: &str| {
        let body = json!({ "access_key": access, "secret_key": secret }).to_string();
        let path = "/console/v1/session";
        ask(&server.http, "POST", path, &[("origin", origin)], &body)
    };
    let own = format!("http://{}", server.http);
    let wrong = sign_in(&root.access_key, "wrong-secret", &own);
    let unknown = sign_in("NOBODY", &root.secret_key, &own);
    assert_eq!((wrong.status, &*wrong.code()), (403, "SignInFailed"));
    assert_eq!(
        wrong.body, unknown.body,
        "it does not reveal which keys exist"
    );
    let other = sign_in(&root.access_key, &root.secret_key, "https://evil.example");
    assert_eq!((other.status, &*other.code()), (403, "ForeignOrigin"));
    for refused in [wrong, unknown, other] {
        assert_eq!(refused.header("set-cookie"), None);
    }
}

#[test]
fn session_ends_with_its_key() {
    let (home, server, _) = start();
    let alice = user(&home, "alice", "readwrite");
    let page = Page::sign_in(&server, &alice);
    let wanted = json!({ "bucket": "demo", "key": "a", "method": "PUT" });
    let url = page.sign(&wanted);
    ok(home.path(), &["access-key", "disable", &alice.access_key]);
    let refused = page.ask("POST", "/console/v1/sign", &wanted.to_string());
    assert_eq!(refused.status, 403, "{}", refused.body);
    let shown = page.ask("GET", "/console/v1/session", "").json();
    assert_eq!(shown["session"], Value::Null);
    // URLs that were signed earlier are also invalid.
    assert_eq!(fetch("PUT", &url, &page.origin, "x").status, 403);
}

/// The page prompts for sign-in when it gets this code, regardless of what ended the session.
#[test]
fn request_in_an_ended_session_gets_session_ended() {
    let (home, server, root) = start();
    let over = |page: &Page, why: &str| {
        for path in [
            "/admin/v1/usage",
            "/console/v1/clients",
            "/kv/v1/demo?limit=1",
        ] {
            let refused = page.ask("GET", path, "");
            let found = (refused.status, refused.code());
            assert_eq!(found, (403, "SessionEnded".to_owned()), "{why}: {path}");
        }
    };
    let mut page = Page::sign_in(&server, &root);
    page.cookie = "other=1".to_owned();
    over(&page, "the cookie is gone");
    for end in ["disable", "rotate", "delete"] {
        let key = user(&home, end, "admin");
        let page = Page::sign_in(&server, &key);
        assert_eq!(page.ask("GET", "/admin/v1/usage", "").status, 200);
        ok(home.path(), &["access-key", end, &key.access_key]);
        over(&page, end);
    }
}

/// A key created in the console is like one created by a signed request: it does not end with the
/// session.
#[test]
fn keys_created_in_the_console_last_as_long_as_requested() {
    let (home, server, _) = start_by(Server::start_node);
    let alice = user(&home, "alice", "tenant-admin");
    let page = Page::sign_in(&server, &alice);
    let create = |body: &str| {
        let made = page.ask("POST", "/admin/v1/access-keys", body);
        assert_eq!(made.status, 200, "{}", made.body);
        made.json()["access_key"].as_str().unwrap().to_owned()
    };
    let lasting = create("{}");
    let short = create(r#"{"expires_seconds":604800}"#);
    let listed = page
        .ask("GET", "/admin/v1/access-keys?user=alice", "")
        .json();
    let expires = |key: &str| {
        let mut keys = listed["access_keys"].as_array().unwrap().iter();
        let found = keys.find(|one| one["access_key"] == key).unwrap();
        found["expires"].as_str().map(str::to_owned)
    };
    assert_eq!(expires(&lasting), None);
    let later = expires(&short).unwrap();
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let tomorrow = now.unwrap().as_millis() as u64 + 86_400_000;
    let tomorrow = minikv_model::object::dates::rfc3339(tomorrow);
    assert!(later > tomorrow, "{later}");

    // A token issued to a program cannot create anything that outlives it, and a session's token
    // cannot be used as such a token.
    let (access, secret) = (&*alice.access_key, &*alice.secret_key);
    let with = ["--access-key", access, "--secret-key", secret];
    let token = ["access-key", "token", "--ttl", "1h"];
    let token = ok(home.path(), &[&token[..], &with].concat());
    let bearer = format!("Bearer {}", token.trim());
    let headers = [("authorization", &*bearer)];
    let path = "/admin/v1/access-keys";
    let made = ask(&server.http, "POST", path, &headers, "{}");
    assert_eq!(made.status, 200, "{}", made.body);
    let made = made.json()["access_key"].as_str().unwrap().to_owned();
    let listed = page
        .ask("GET", "/admin/v1/access-keys?user=alice", "")
        .json();
    let mut keys = listed["access_keys"].as_array().unwrap().iter();
    let found = keys.find(|one| one["access_key"] == *made).unwrap();
    assert!(found["expires"].is_string(), "{found}");
    let (_, half) = page.cookie.split_once('=').unwrap();
    let bearer = format!("Bearer {half}{}", page.proof);
    let headers = [("authorization", &*bearer)];
    let refused = ask(&server.http, "GET", path, &headers, "");
    assert_eq!((refused.status, &*refused.code()), (403, "InvalidToken"));
}

/// The new secret can sign in, and the old secret's session has ended.
#[test]
fn user_rotates_their_own_key() {
    let (home, server, _) = start_by(Server::start_node);
    let alice = user(&home, "alice", "tenant-admin");
    let page = Page::sign_in(&server, &alice);
    let rotate = format!("/admin/v1/access-keys/{}/rotate", alice.access_key);
    let made = page.ask("POST", &rotate, "");
    assert_eq!(made.status, 200, "{}", made.body);
    assert_eq!(
        page.ask("GET", "/admin/v1/users", "").code(),
        "SessionEnded"
    );
    let page = Page::sign_in(&server, &Key::of(&made.json()));
    assert_eq!(page.ask("GET", "/admin/v1/users", "").status, 200);
}

/// Waits for `needle` to appear in the trail. Records reach the store about a second after the
/// response.
fn trail(home: &TempDir, search: &[&str], needle: &str) -> String {
    Poller::within_secs(30).every_ms(200).until_blocking(
        &format!("the trail contains {needle}"),
        || {
            let found = ok(
                home.path(),
                &[&["audit", "search", "--json"], search].concat(),
            );
            if found.contains(needle) {
                Ok(found)
            } else {
                Err(found)
            }
        },
    )
}

#[test]
fn trail_records_the_key_of_a_denied_console_request() {
    let (home, server, _) = start();
    let bob = user(&home, "bob", "readonly");
    let page = Page::sign_in(&server, &bob);
    assert_eq!(page.ask("GET", "/admin/v1/users", "").status, 403);
    let wrong = json!({ "access_key": bob.access_key, "secret_key": "wrong-secret" });
    let refused = page.ask("POST", "/console/v1/session", &wrong.to_string());
    assert_eq!(refused.status, 403);
    // Only the key's prefix is recorded, as for other unproven claims.
    let start = &bob.access_key[..8];
    for action in ["GET /admin/v1/users", "POST /console/v1/session"] {
        let found = trail(&home, &["--action", action, "--outcome", "refused"], start);
        assert!(found.contains(start), "{action}: {found}");
    }
}

/// Two tenants have buckets with the same name, and each link refers to its own tenant's bucket.
#[test]
fn buckets_with_own_names_are_shown_and_shared_like_others() {
    let (home, server, root) = start();
    let dir = home.path();
    let pages = ["acme", "beta"].map(|tenant| {
        ok(dir, &["tenant", "create", tenant, "--own-names"]);
        let create = [
            "user",
            "create",
            "alice",
            "--tenant",
            tenant,
            "--policy",
            "tenant-admin",
        ];
        ok(dir, &create);
        let create = [
            "access-key",
            "create",
            "--user",
            "alice",
            "--tenant",
            tenant,
            "--json",
        ];
        let made = ok(dir, &create);
        let key = Key::of(&serde_json::from_str(&made).unwrap());
        let page = Page::sign_in(&server, &key);
        let bucket = page.sign(&json!({ "method": "PUT", "bucket": "backups" }));
        assert_eq!(fetch("PUT", &bucket, &page.origin, "").status, 200);
        let object = json!({ "method": "PUT", "bucket": "backups", "key": "whose.txt" });
        assert_eq!(
            fetch("PUT", &page.sign(&object), &page.origin, tenant).status,
            200
        );
        page
    });
    for (page, tenant) in pages.iter().zip(["acme", "beta"]) {
        let shown = page.sign(&json!({ "bucket": "backups", "key": "whose.txt" }));
        assert_eq!(fetch("GET", &shown, &page.origin, "").body, tenant);
        let link = page.ask("POST", "/console/v1/links/backups/whose.txt?seconds=60", "");
        let link = link.json()["url"].as_str().unwrap().to_owned();
        assert_eq!(
            fetch("GET", &link, "https://elsewhere.example", "").body,
            tenant
        );
        let rights = page
            .ask("GET", "/console/v1/rights?bucket=backups", "")
            .json();
        let can = rights["can"].as_array().unwrap();
        assert!(can.iter().any(|one| one == "s3:PutObject"), "{rights}");
        let history = page.ask("GET", "/admin/v1/usage/history?bucket=backups", "");
        assert_eq!(history.status, 200, "{}", history.body);
    }
    // Root sees the bucket with its tenant's name, and is told why it cannot open it.
    let page = Page::sign_in(&server, &root);
    let all = page.ask("GET", "/admin/v1/buckets", "");
    assert!(all.body.contains("acme/backups"), "{}", all.body);
}

/// A tenant administrator is offered only what they may manage: their tenant's roles, and no policy
/// or user beyond that.
#[test]
fn listings_show_what_a_tenant_admin_may_grant_and_manage() {
    let (home, server, _) = start_by(Server::start_node);
    let alice = user(&home, "alice", "tenant-admin");
    user(&home, "oper", "operator");
    user(&home, "bob", "readonly");
    let page = Page::sign_in(&server, &alice);
    let told = |path: &str, list: &str, field: &str| {
        let answer = page.ask("GET", path, "").json();
        let lines = answer[list].as_array().unwrap().iter();
        let yes = lines.filter(|line| line[field] == true);
        let names = yes.map(|line| line["name"].as_str().unwrap().to_owned());
        names.collect::<Vec<_>>()
    };
    let policies = told("/admin/v1/policies", "policies", "may_give");
    assert_eq!(
        policies,
        ["readonly", "readwrite", "writeonly", "tenant-admin"]
    );
    assert_eq!(
        told("/admin/v1/users", "users", "may_manage"),
        ["alice", "bob"]
    );
    for (path, body, status) in [
        ("/admin/v1/users/bob/disable", "", 200),
        ("/admin/v1/users/oper/disable", "", 403),
        ("/admin/v1/policies/readwrite/attach?user=bob", "", 200),
        ("/admin/v1/policies/operator/attach?user=bob", "", 403),
    ] {
        let answer = page.ask("POST", path, body);
        assert_eq!(answer.status, status, "{path}: {}", answer.body);
    }
}

/// The usage history survives a restart, and each tenant sees its own.
#[test]
fn usage_over_time_survives_a_restart() {
    let (home, server, root) = start_by(Server::start_node);
    let page = Page::sign_in(&server, &root);
    assert_eq!(page.ask("PUT", "/kv/v1/demo/a", "hello").status, 200);
    server.stop();
    assert!(home.path().join("minikv-data/usage-history.json").exists());
    let server = Server::start_node(home.path(), &[]);
    let page = Page::sign_in(&server, &root);
    let read = |page: &Page, query: &str| {
        let answer = page.ask("GET", &format!("/admin/v1/usage/history{query}"), "");
        assert_eq!(answer.status, 200, "{}", answer.body);
        answer.json()["points"].as_array().unwrap().clone()
    };
    let all = read(&page, "");
    assert!(
        all.iter().any(|point| point["requests"].as_u64() > Some(0)),
        "{all:?}"
    );
    let last = read(&page, "?bucket=demo").pop().unwrap();
    assert_eq!(last["objects"], 1, "{last}");
    assert!(last["requests"].is_null(), "{last}");
    let other = user(&home, "alice", "tenant-admin");
    let own = read(&Page::sign_in(&server, &other), "");
    assert!(
        own.iter().all(|point| point["requests"].is_null()),
        "{own:?}"
    );
}

#[test]
fn url_signed_by_a_session_can_do_no_more_than_its_key() {
    let (home, server, root) = start();
    let [writer, reader] = [
        Page::sign_in(&server, &root),
        Page::sign_in(&server, &user(&home, "bob", "readonly")),
    ];
    let named = |method: &str| json!({ "method": method, "bucket": "demo", "key": "a b/ü?.txt" });
    let put = fetch("PUT", &writer.sign(&named("PUT")), &writer.origin, "hello");
    assert_eq!(put.status, 200, "{}", put.body);
    // The console page can read the response, but pages from other origins cannot.
    let allowed = "access-control-allow-origin";
    assert_eq!(put.header(allowed), Some(&*writer.origin));
    let url = reader.sign(&named("GET"));
    assert_eq!(fetch("GET", &url, &reader.origin, "").body, "hello");
    assert_eq!(
        fetch("GET", &url, "https://evil.example", "").header(allowed),
        None
    );
    for method in ["PUT", "DELETE"] {
        let refused = fetch(method, &reader.sign(&named(method)), &reader.origin, "");
        assert_eq!(refused.status, 403, "{method}");
    }
    let rights = |page: &Page| page.ask("GET", "/console/v1/rights?bucket=demo", "").json();
    let has = |rights: &Value, action: &str| {
        let can = rights["can"].as_array().unwrap();
        can.iter().any(|one| one == action)
    };
    assert!(has(&rights(&writer), "s3:PutObject") && has(&rights(&reader), "s3:GetObject"));
    assert!(!has(&rights(&reader), "s3:PutObject"));
    // The signature is for S3 only, so the URL is invalid on the port that signed it.
    let here = url.replace(&server.s3, &server.http);
    assert!(fetch("GET", &here, &reader.origin, "").status >= 400);
}

#[test]
fn shared_link_reads_one_object_for_at_most_a_week_and_is_audited() {
    let (home, server, root) = start();
    let page = Page::sign_in(&server, &root);
    page.ask("PUT", "/kv/v1/demo/a.txt", "hello");
    let link = |seconds: u64| {
        let path = format!("/console/v1/links/demo/a.txt?seconds={seconds}&download=true");
        page.ask("POST", &path, "")
    };
    assert_eq!(link(604_801).status, 400);
    assert_eq!(link(0).status, 400);
    let url = link(604_800).json()["url"].as_str().unwrap().to_owned();
    let read = fetch("GET", &url, "https://elsewhere.example", "");
    assert_eq!((read.status, &*read.body), (200, "hello"));
    assert_eq!(read.header("content-disposition"), Some("attachment"));
    assert_eq!(
        fetch("PUT", &url, "https://elsewhere.example", "x").status,
        403
    );
    let action = "POST /console/v1/links/*";
    let path = "/console/v1/links/demo/a.txt";
    let found = trail(&home, &["--action", action], path);
    assert!(found.contains(path), "{found}");
}

#[test]
fn disabled_console_is_not_served() {
    let home = tempfile::tempdir().unwrap();
    let server = Server::start(home.path(), &["--console=false"]);
    for path in ["/", "/console/app.js", "/console/v1/session"] {
        assert_eq!(
            ask(&server.http, "GET", path, &[], "").status,
            403,
            "{path}"
        );
    }
}

#[test]
fn public_access_is_reported_to_users_who_can_see_the_bucket() {
    let (home, server, root) = start_by(Server::start_node);
    let page = Page::sign_in(&server, &root);
    let all = "/console/v1/public-access";
    let of_demo = "/console/v1/public-access/demo";
    assert_eq!(page.ask("GET", all, "").json(), json!({ "buckets": {} }));
    let policy = r#"{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:PutObject","Resource":"arn:aws:s3:::demo/in/*"}}"#;
    let put = root.send(&server.s3, "s3", "PUT", "/demo?policy=", policy.as_bytes());
    assert_eq!(put.0, 204, "{}", put.1);
    let writable = json!({ "read": false, "write": true, "object_acls": false });
    let reader = Page::sign_in(&server, &user(&home, "reader", "readonly"));
    for page in [&page, &reader] {
        assert_eq!(page.ask("GET", of_demo, "").json(), writable);
        assert_eq!(page.ask("GET", all, "").json()["buckets"]["demo"], writable);
    }
    let draft = json!({ "policy": policy.replace("in/*", "new/*") }).to_string();
    for (body, keys) in [(draft.as_str(), "new/*"), ("{}", "in/*")] {
        assert_eq!(
            page.ask("POST", of_demo, body).json()["grants"],
            json!([{ "right": "upload", "keys": keys, "statement": 0, "restricted": false }])
        );
    }
    assert_eq!(reader.ask("POST", of_demo, &draft).status, 403);
    let operator = Page::sign_in(&server, &user(&home, "oper", "operator"));
    assert_eq!(operator.ask("POST", of_demo, "{}").status, 403);
    for path in [all, of_demo] {
        assert_eq!(operator.ask("GET", path, "").status, 403, "{path}");
        assert_eq!(ask(&server.http, "GET", path, &[], "").status, 403);
    }
}

#[test]
fn zip_download_needs_the_whole_session_and_read_permission() {
    let (home, server, root) = start_by(Server::start_node);
    let page = Page::sign_in(&server, &root);
    let writer = Page::sign_in(
        &server,
        &Key::of_new_user(home.path(), "writer", "writeonly"),
    );
    for key in ["a/1", "a/b/2", "a/c"] {
        page.ask("PUT", &format!("/kv/v1/demo/{key}"), &format!("[{key}]"));
    }
    let download = |page: &Page, proof: &str, origin: &str, names: &[&str]| {
        let form = format!(
            "proof={proof}&selection={}",
            json!({ "prefix": "a/", "names": names })
        );
        ask(
            &server.http,
            "POST",
            "/console/v1/archives/demo",
            &[("cookie", &page.cookie), ("origin", origin)],
            &form,
        )
    };
    let zip = download(&page, &page.proof, &page.origin, &["1", "b/", "b/2"]);
    assert_eq!(
        zip.header("content-disposition"),
        Some("attachment; filename*=UTF-8''a.zip")
    );
    assert_eq!(
        ["[a/1]", "[a/b/2]", "[a/c]"].map(|text| zip.body.matches(text).count()),
        [1, 1, 0]
    );
    assert_eq!(
        download(&page, "wrong", &page.origin, &[]).code(),
        "SessionEnded"
    );
    assert_eq!(
        download(&page, &page.proof, "http://other.example", &[]).code(),
        "ForeignOrigin"
    );
    assert_eq!(
        download(&writer, &writer.proof, &page.origin, &["1"]).code(),
        "AccessDenied"
    );
    assert_eq!(
        download(&page, &page.proof, &page.origin, &["1"; 1_001]).status,
        400
    );

    let policy = br#"{"Statement":{"Effect":"Deny","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::demo/a/b/*"}}"#;
    assert_eq!(
        root.send(&server.s3, "s3", "PUT", "/demo?policy=", policy)
            .0,
        204
    );
    let selection = json!({ "prefix": "a/", "names": [] });
    let form = format!("proof={}&selection={selection}", page.proof);
    for query in ["?check=true", ""] {
        let denied = page.ask("POST", &format!("/console/v1/archives/demo{query}"), &form);
        assert_eq!(denied.code(), "AccessDenied");
        assert!(denied.body.contains("a/b/2"), "{}", denied.body);
    }
}

#[test]
fn suspension_applies_to_sign_ins_open_sessions_and_zip_downloads() {
    let (home, server, _) = start_by(Server::start_node);
    let [boss, guest] = crate::suspension::create_tenants(home.path());
    let pages = [&boss, &guest].map(|key| Page::sign_in(&server, key));
    let credentials = json!({ "access_key": boss.access_key, "secret_key": boss.secret_key });
    let selection = json!({ "prefix": "", "names": [] });
    for (command, may_read, _) in crate::suspension::STATES {
        crate::groups::cli(home.path(), command);
        let origin = [("origin", &*pages[0].origin)];
        let (path, body) = ("/console/v1/session", credentials.to_string());
        let mut answers = vec![
            ask(&server.http, "POST", path, &origin, &body),
            pages[0].ask("GET", "/admin/v1/users", ""),
        ];
        for page in &pages {
            let form = format!("proof={}&selection={selection}", page.proof);
            answers.push(page.ask("POST", "/console/v1/archives/files", &form));
            answers.push(page.ask("GET", "/console/v1/public-access/files", ""));
        }
        for answer in answers {
            if may_read {
                assert_eq!(answer.status, 200, "{command}: {}", answer.body);
            } else {
                assert_eq!((answer.status, &*answer.code()), (403, "AccountProblem"));
            }
        }
    }
}
