//! Compares `policy explain` with the outcome of real requests.

use std::path::Path;

use serde_json::Value;

use super::Key;
use super::process::{Server, fails, http, ok};

const USERS: &str = "\
[[users]]
access-key = \"BOBSKEY\"
secret-key = \"bobs-secret-4431\"
display-name = \"bob\"
";

/// Name, tenant, policy, and the policy of the key if it has one.
const MEMBERS: [(&str, &str, &str, &str); 8] = [
    ("reader", "default", "readonly", ""),
    ("uploader", "default", "writeonly", ""),
    ("newcomer", "default", "", ""),
    ("careful", "default", "careful", ""),
    ("tagged", "default", "tagged", ""),
    ("narrow", "default", "readwrite", "here.json"),
    ("guest", "acme", "readonly", ""),
    ("boss", "acme", "tenant-admin", ""),
];

const POLICIES: [(&str, &str); 3] = [
    (
        "careful",
        r#"[{"Effect":"Allow","Action":"s3:*","Resource":"*"},
            {"Sid":"NoSecrets","Effect":"Deny","Action":"s3:GetObject","Resource":"arn:aws:s3:::*/secret"}]"#,
    ),
    (
        "tagged",
        r#"[{"Effect":"Allow","Action":"s3:GetObject*","Resource":"*",
             "Condition":{"StringEquals":{"s3:ExistingObjectTag/open":"yes"}}}]"#,
    ),
    (
        "here",
        r#"[{"Effect":"Allow","Action":"s3:Get*","Resource":"arn:aws:s3:::photos/*",
             "Condition":{"IpAddress":{"aws:SourceIp":"127.0.0.0/8"}}}]"#,
    ),
];

/// Bucket, statements of its policy.
const BUCKETS: [(&str, &str); 4] = [
    (
        "photos",
        r#"[{"Effect":"Allow","Principal":{"AWS":"arn:aws:iam::ACME:user/guest"},"Action":"s3:GetObject","Resource":"arn:aws:s3:::photos/*"},
            {"Sid":"Keep","Effect":"Deny","Principal":"*","Action":"s3:DeleteObject","Resource":"arn:aws:s3:::photos/keep*"}]"#,
    ),
    (
        "open",
        r#"[{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::open/*"},
            {"Effect":"Allow","Principal":"*","Action":"s3:ListBucket","Resource":"arn:aws:s3:::open",
             "Condition":{"StringLike":{"s3:prefix":"a*"}}}]"#,
    ),
    (
        "blocked",
        r#"[{"Effect":"Allow","Principal":"*","Action":"s3:*","Resource":["arn:aws:s3:::blocked","arn:aws:s3:::blocked/*"]}]"#,
    ),
    ("plain", ""),
];

const BLOCK: &str = "<PublicAccessBlockConfiguration><RestrictPublicBuckets>true</RestrictPublicBuckets></PublicAccessBlockConfiguration>";

/// Method, URL suffix after the bucket, action, and resource suffix after the bucket for `explain`.
const CALLS: [(&str, &str, &str, &str); 10] = [
    ("GET", "/a", "s3:GetObject", "/a"),
    ("GET", "/secret", "GET", "/secret"),
    ("GET", "/a?tagging", "s3:GetObjectTagging", "/a"),
    ("PUT", "/new", "PUT", "/new"),
    ("DELETE", "/keep-none", "s3:DeleteObject", "/keep-none"),
    ("DELETE", "/none", "DELETE", "/none"),
    ("GET", "", "s3:ListBucket", ""),
    ("GET", "?prefix=a", "s3:ListBucket", "/a"),
    ("GET", "?versioning", "s3:GetBucketVersioning", ""),
    ("GET", "?location", "s3:GetBucketLocation", ""),
];

fn policy(statements: &str) -> String {
    format!("{{\"Version\":\"2012-10-17\",\"Statement\":{statements}}}")
}

struct World {
    server: Server,
    root: Key,
    home: tempfile::TempDir,
}

impl World {
    fn start() -> World {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path();
        std::fs::write(dir.join("minikv.toml"), USERS).unwrap();
        let server = Server::start(dir, &["--config", "minikv.toml"]);
        let root = Key::of_root(dir);
        let world = World { server, root, home };
        ok(world.dir(), &["tenant", "create", "acme"]);
        let (_, tenants) = world
            .root
            .ask(&world.server, "GET", "/admin/v1/tenants", "");
        let tenants = tenants["tenants"].as_array().unwrap();
        let acme = tenants.iter().find(|tenant| tenant["name"] == "acme");
        let acme = acme.unwrap()["account"].as_str().unwrap();
        for (name, statements) in POLICIES {
            let file = format!("{name}.json");
            std::fs::write(world.dir().join(&file), policy(statements)).unwrap();
            ok(world.dir(), &["policy", "put", name, &file]);
        }
        for (bucket, statements) in BUCKETS {
            let put = |path: &str, body: &str| {
                let path = format!("/{bucket}{path}");
                let put = world.s3(Some(&world.root), "PUT", &path, body);
                assert!(put < 300, "PUT {path}: {put}");
            };
            put("", "");
            put("/a", "some words");
            put("/secret", "other words");
            let tags =
                "<Tagging><TagSet><Tag><Key>open</Key><Value>yes</Value></Tag></TagSet></Tagging>";
            put("/a?tagging", tags);
            if !statements.is_empty() {
                put("?policy", &policy(&statements.replace("ACME", acme)));
            }
            if bucket == "blocked" {
                put("?publicAccessBlock", BLOCK);
            }
        }
        world
    }

    fn dir(&self) -> &Path {
        self.home.path()
    }

    fn s3(&self, who: Option<&Key>, method: &str, path: &str, body: &str) -> u16 {
        let address = &self.server.s3;
        match who {
            Some(key) => key.send(address, "s3", method, path, body.as_bytes()).0,
            None => http(address, method, path, &[], body.as_bytes()).0,
        }
    }

    fn explain(&self, by: &Key, about: &str, action: &str, resource: &str) -> (u16, Value) {
        let path = format!("/admin/v1/explain?{about}&action={action}&resource={resource}");
        by.ask(&self.server, "GET", &path, "")
    }

    fn new_key(&self, (user, tenant, role, narrowed): (&str, &str, &str, &str)) -> Key {
        let of = ["--tenant", tenant];
        let mut create = vec!["user", "create", user];
        if !role.is_empty() {
            create.extend(["--policy", role]);
        }
        ok(self.dir(), &[&create[..], &of].concat());
        let mut create = vec!["access-key", "create", "--json", "--user", user];
        if !narrowed.is_empty() {
            create.extend(["--policy", narrowed]);
        }
        let made = ok(self.dir(), &[&create[..], &of].concat());
        Key::of(&serde_json::from_str(&made).unwrap())
    }
}

/// Across many callers, buckets and actions, `explain` predicts the outcome of the request.
#[test]
#[ignore = "slow"]
fn explanation_and_request_never_disagree() {
    let world = World::start();
    let mut callers = vec![("anyone=true".to_owned(), None)];
    let bob = Key {
        access_key: "BOBSKEY".to_owned(),
        secret_key: "bobs-secret-4431".to_owned(),
    };
    assert_eq!(world.s3(Some(&bob), "PUT", "/bobs", ""), 200);
    assert_eq!(world.s3(Some(&bob), "PUT", "/bobs/a", "x"), 200);
    assert_eq!(world.s3(Some(&bob), "PUT", "/bobs/secret", "x"), 200);
    let members = MEMBERS.map(|member| world.new_key(member));
    for key in members.into_iter().chain([bob, world.root.clone()]) {
        callers.push((format!("key={}", key.access_key), Some(key)));
    }
    let buckets = BUCKETS.map(|(bucket, _)| bucket);
    let (mut allowed, mut denied) = (0, 0);
    for (about, key) in &callers {
        for bucket in buckets.into_iter().chain(["bobs", "absent"]) {
            for (method, path, action, resource) in CALLS {
                let resource = format!("{bucket}{resource}");
                let (status, said) = world.explain(&world.root, about, action, &resource);
                assert_eq!(status, 200, "{said}");
                let path = format!("/{bucket}{path}");
                let got = world.s3(key.as_ref(), method, &path, "");
                let is_absent = said["reason"] == "no-such-bucket";
                let fits = match said["allowed"].as_bool().unwrap() {
                    true => got < 300,
                    false => got == 403 || (is_absent && got == 404),
                };
                assert!(fits, "{about} {method} {path}: {got}, but {said}");
                assert_eq!(is_absent, bucket == "absent", "{said}");
                *if got < 300 { &mut allowed } else { &mut denied } += 1;
            }
        }
    }
    assert!(allowed > 100 && denied > 100, "{allowed} {denied}");
}

/// The explanation says what decided and how to change it, but reveals nothing that the caller may
/// not see.
#[test]
fn explanation_names_what_decided_and_what_would_allow_it() {
    let world = World::start();
    let dir = world.dir();
    let careful = world.new_key(MEMBERS[3]);
    let boss = world.new_key(MEMBERS[7]);
    world.new_key(MEMBERS[6]);
    let explain = |args: &[&str]| ok(dir, &[&["policy", "explain"], args].concat());

    let said = explain(&["--user", "careful", "GET", "open/secret"]);
    for words in ["denied", "statement 2, \"NoSecrets\"", "policy careful"] {
        assert!(said.contains(words), "{said}");
    }
    let said = explain(&["--user", "careful", "s3:DeleteObject", "photos/keep"]);
    assert!(said.contains("statement 2, \"Keep\""), "{said}");
    let said = explain(&["--anyone", "GET", "blocked/a"]);
    assert!(said.contains("PublicAccessBlock"), "{said}");
    let said = explain(&["--anyone", "GET", "plain/a"]);
    assert!(
        said.contains("arn:aws:s3:::plain/a") && said.contains("\"*\""),
        "{said}"
    );

    // The suggested command works.
    ok(dir, &["user", "create", "eve"]);
    let said = explain(&["--user", "eve", "GET", "plain/a"]);
    let advice = said.split("minikv ").nth(1).unwrap().trim();
    ok(dir, &advice.split(' ').collect::<Vec<_>>());
    let said = explain(&["--user", "eve", "GET", "plain/a"]);
    assert!(said.starts_with("allowed"), "{said}");
    ok(dir, &["user", "disable", "eve"]);
    let said = explain(&["--user", "eve", "GET", "plain/a"]);
    assert!(said.contains("minikv user enable eve"), "{said}");

    // An administrator of acme can query acme's users, but cannot read the policies of other
    // tenants' buckets.
    let about = |who: &str| world.explain(&boss, who, "s3:GetObject", "photos/a");
    let (status, said) = about("user=guest");
    assert_eq!((status, &said["allowed"]), (200, &true.into()), "{said}");
    let (_, said) = world.explain(&boss, "user=guest", "s3:DeleteObject", "photos/keep");
    assert_eq!(said["reason"], "bucket-policy", "{said}");
    assert!(
        said.get("statement").is_none() && !said.to_string().contains("Keep"),
        "{said}"
    );
    assert_eq!(about("user=careful&tenant=default").0, 403);
    assert_eq!(about(&format!("key={}", careful.access_key)).0, 404);
    assert_eq!(about(&format!("key={}", world.root.access_key)).0, 404);
    let (code, said) = fails(dir, &["policy", "explain", "s3:GetObjekt", "photos/a"]);
    assert!(code == 1 && said.contains("s3:GetObject"), "{code} {said}");
}
