//! What init scripts and Terraform do with MinIO's users, policies and service accounts.

use minikv_model::auth::access_key::AccessKey;
use minikv_model::auth::body_key::Derivation;
use minikv_model::auth::principal::Principal;
use minikv_s3::minio_admin::encrypted_body::seal;
use serde_json::{Value, json};

use super::Key;
use super::process::Server;
use crate::apply::{SECRET, key};
use crate::groups::{cli, create_key, may_write, put_policy};
use crate::import_iam::{account, policy, write_archive};

struct Mc<'a>(&'a Server, Key);

impl Mc<'_> {
    fn send(&self, method: &str, call: &str, body: &[u8]) -> (u16, String) {
        self.1.send(
            &self.0.s3,
            "s3",
            method,
            &format!("/minio/admin/v3/{call}"),
            body,
        )
    }

    fn get(&self, call: &str) -> Value {
        serde_json::from_str(&self.send("GET", call, b"").1).unwrap()
    }

    fn define(&self, name: &str, action: &str) {
        let text = policy("Allow", action).to_string();
        let (status, body) = self.send(
            "PUT",
            &format!("add-canned-policy?name={name}"),
            text.as_bytes(),
        );
        assert_eq!(status, 200, "{name}: {body}");
    }

    fn set(&self, user: &str, name: &str) -> u16 {
        self.send(
            "PUT",
            &format!("set-user-or-group-policy?policyName={name}&userOrGroup={user}"),
            b"",
        )
        .0
    }

    fn encrypted(&self, body: &Value) -> Vec<u8> {
        let key = AccessKey::new(Principal::root(""), self.1.secret_key.as_str().into());
        let key = key.body_key(Derivation::Pbkdf2, &[0; 32]);
        let mut body = seal(body.to_string().as_bytes(), &key, &[0; 32], [0; 8]);
        // The byte after the salt selects PBKDF2, which is faster than the default.
        body[32] = 2;
        body
    }
}

#[test]
fn built_in_policy_names_can_be_redefined() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    let mc = Mc(&server, Key::of_root(dir));
    let earlier = Key::of_new_user(dir, "earlier", "readwrite");
    let ann = Key::of_new_user(dir, "ann", "readonly");
    let defaults = mc.get("list-canned-policies");
    assert!(defaults["consoleAdmin"].is_object() && defaults["admin"].is_null());
    assert_eq!(
        [mc.set("ann", "admin"), mc.set("ann", "minikv%3Aadmin")],
        [404, 200]
    );
    for name in [
        "admin",
        "tenant-admin",
        "consoleAdmin",
        "readwrite",
        "writeonly",
    ] {
        let similar = format!("minio-{name}");
        mc.define(name, "s3:GetObject");
        mc.define(&similar, "s3:*");
        assert_eq!(mc.set("ann", name), 200);
        assert!(
            !may_write(&server, &ann, "a") && may_write(&server, &earlier, "a"),
            "{name}"
        );
        assert_eq!(mc.get("user-info?accessKey=ann")["policyName"], name);
        assert_eq!(
            mc.get("list-canned-policies")[name],
            policy("Allow", "s3:GetObject")
        );
        mc.define(name, "s3:PutObject");
        assert!(may_write(&server, &ann, "a"), "{name}");
        assert_eq!(mc.set("ann", "readonly"), 200);
        for name in [name, similar.as_str()] {
            assert_eq!(
                mc.send("DELETE", &format!("remove-canned-policy?name={name}"), b"")
                    .0,
                200
            );
        }
    }
    assert_eq!(mc.get("list-canned-policies"), defaults);
}

#[test]
fn only_attachments_from_mc_follow_a_redefinition() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    let mc = Mc(&server, Key::of_root(dir));
    let users = ["ann", "bob", "cat"].map(|name| Key::of_new_user(dir, name, "readonly"));
    let writers = || users.each_ref().map(|user| may_write(&server, user, "a"));
    cli(dir, "group create staff");
    cli(dir, "group add staff bob");
    assert_eq!(
        [
            mc.set("ann", "readwrite"),
            mc.set("staff&isGroup=true", "readwrite"),
            mc.set("cat", "minikv%3Areadwrite")
        ],
        [200; 3]
    );
    assert_eq!(writers(), [true; 3]);
    mc.define("readwrite", "s3:GetObject");
    assert_eq!(
        mc.send("DELETE", "remove-canned-policy?name=readwrite", b"")
            .0,
        409
    );
    assert_eq!(writers(), [false, false, true]);
    cli(dir, "policy attach readwrite --user ann");
    assert_eq!(writers(), [true, false, true]);
}

#[test]
fn defining_admin_does_not_overwrite_minio_admin() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    let mc = Mc(&server, Key::of_root(dir));
    let read = policy("Allow", "s3:GetObject");
    assert_eq!(
        mc.1.ask(
            &server,
            "PUT",
            "/admin/v1/policies/minio-admin",
            &read.to_string()
        )
        .0,
        200
    );
    mc.define("admin", "s3:*");
    assert_eq!(mc.get("info-canned-policy?name=minio-admin"), read);
}

#[test]
fn user_changes_its_own_password() {
    let home = tempfile::tempdir().unwrap();
    let server = Server::start_node(home.path(), &[]);
    let (root, ann) = (
        Mc(&server, Key::of_root(home.path())),
        Mc(&server, key("ann")),
    );
    for (by, secret, status) in [
        (&root, SECRET, 200),
        (&ann, "another-secret", 200),
        (&ann, SECRET, 403),
    ] {
        let body = by.encrypted(&json!({ "secretKey": secret, "status": "enabled" }));
        assert_eq!(by.send("PUT", "add-user?accessKey=ann", &body).0, status);
    }
}

#[test]
fn imported_policies_keep_their_names() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    let mc = Mc(&server, Key::of_root(dir));
    let (read, all) = (policy("Allow", "s3:GetObject"), policy("Allow", "s3:*"));
    let policies =
        json!({ "readwrite": read, "readonly": read, "minio-readonly": all, "minio-admin": all });
    write_archive(dir, &json!({ "policies": policies }));
    cli(dir, "import --iam iam.zip");
    let ann = Key::of_new_user(dir, "ann", "readonly");
    assert_eq!(mc.set("ann", "admin"), 404);
    for (name, document) in policies.as_object().unwrap() {
        assert_eq!(mc.set("ann", name), 200);
        assert_eq!(may_write(&server, &ann, "a"), *document == all, "{name}");
    }
}

#[test]
fn parallel_calls_all_take_effect() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    let mc = Mc(&server, Key::of_root(dir));
    let (root, address) = (&mc.1, &server.s3);
    let together = |calls: [(String, Vec<u8>); 3]| {
        std::thread::scope(|scope| {
            for (call, body) in calls {
                scope.spawn(move || {
                    let (status, body) = root.send(
                        address,
                        "s3",
                        "PUT",
                        &format!("/minio/admin/v3/{call}"),
                        &body,
                    );
                    assert_eq!(status, 200, "{call}: {body}");
                });
            }
        });
    };
    let (users, secret) = (
        ["ann", "bob", "cat"],
        mc.encrypted(&json!({ "secretKey": SECRET })),
    );
    for user in users {
        together([(); 3].map(|()| (format!("add-user?accessKey={user}"), secret.clone())));
        let policies = ["readwrite", "writeonly", "consoleAdmin"];
        together(policies.map(|name| {
            (
                format!("set-user-or-group-policy?policyName={name}&userOrGroup={user}"),
                Vec::new(),
            )
        }));
        let info = mc.get(&format!("user-info?accessKey={user}"));
        assert!(
            policies.iter().any(|name| info["policyName"] == *name),
            "{info}"
        );
        assert!(may_write(&server, &key(user), "a"));
    }
    for group in ["a", "b", "c"] {
        together(users.map(|user| {
            let body = json!({ "group": group, "members": [user] }).to_string();
            ("update-group-members".to_owned(), body.into_bytes())
        }));
        assert_eq!(
            mc.get(&format!("group?group={group}"))["members"],
            json!(users)
        );
    }
}

#[test]
fn service_account_cannot_lock_out_its_user() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    let (root, app) = (Mc(&server, Key::of_root(dir)), Mc(&server, key("app")));
    cli(dir, "user create ann");
    for id in ["ann", "app"] {
        let new = json!({ "user": "ann", "access_key": id, "secret_key": SECRET });
        create_key(&server, &root.1, new).unwrap();
    }
    let secret = app.encrypted(&json!({ "secretKey": "another-secret" }));
    for role in ["readwrite", "consoleAdmin"] {
        assert_eq!(root.set("ann", role), 200);
        for (method, path, body) in [
            ("POST", "access-keys/ann/edit", r#"{"expires_seconds":1}"#),
            ("POST", "access-keys/ann/rotate", ""),
            ("POST", "access-keys/ann/disable", ""),
            ("DELETE", "access-keys/ann", ""),
            ("POST", "users/ann/disable", ""),
            ("DELETE", "users/ann", ""),
        ] {
            assert_eq!(
                app.1
                    .ask(&server, method, &format!("/admin/v1/{path}"), body)
                    .0,
                403,
                "{role}: {path}"
            );
        }
        assert_eq!(app.send("PUT", "add-user?accessKey=ann", &secret).0, 403);
    }
    assert_eq!(
        root.send("DELETE", "delete-service-account?accessKey=ann", b"")
            .0,
        404
    );
    assert_eq!(
        key("ann")
            .ask(&server, "POST", "/admin/v1/access-keys/ann/rotate", "")
            .0,
        200
    );
}

#[test]
fn user_cannot_revive_a_disabled_or_expired_key() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    let mut files = json!({
        "users": { "ann": { "secretKey": SECRET, "status": "enabled" } },
        "svcaccts": { "off": account("ann", Value::Null), "old": account("ann", Value::Null) },
    });
    files["svcaccts"]["old"]["expiration"] = json!("2020-01-01T00:00:00Z");
    write_archive(dir, &files);
    cli(dir, "import --iam iam.zip");
    cli(dir, "access-key disable off");
    for (method, path, body) in [
        ("DELETE", "off", ""),
        ("POST", "old/edit", r#"{"remove_expiry":true}"#),
        ("POST", "old/edit", r#"{"expires_seconds":600}"#),
    ] {
        let path = format!("/admin/v1/access-keys/{path}");
        assert_eq!(
            key("ann").ask(&server, method, &path, body).0,
            403,
            "{path}"
        );
    }
    assert_eq!(
        key("ann")
            .ask(&server, "DELETE", "/admin/v1/access-keys/old", "")
            .0,
        200
    );
}

#[test]
fn redefinition_needs_the_permissions_of_the_policy_that_it_hides() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    put_policy(dir, "manage", "Allow", "minikv:ManagePolicies", "*");
    let mc = Mc(&server, Key::of_new_user(dir, "ann", "manage"));
    cli(dir, "policy attach readonly --user ann");
    mc.define("own", "s3:GetObject");
    let read = policy("Allow", "s3:GetObject").to_string();
    let (status, body) = mc.send("PUT", "add-canned-policy?name=readwrite", read.as_bytes());
    assert_eq!(status, 403, "{body}");
    for name in ["readwrite@minio", "minio-readwrite"] {
        let path = format!("/admin/v1/policies/{}", name.replace('@', "%40"));
        assert_eq!(mc.1.ask(&server, "PUT", &path, &read).0, 403, "{name}");
    }
    cli(dir, "policy attach readwrite --user ann");
    mc.define("readwrite", "s3:GetObject");
}
