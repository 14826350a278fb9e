//! What the pages for users, tenants and the audit trail need from the admin API.

use serde_json::json;

use super::{Key, Page, Server, start, user};
use crate::groups::{cli, rejected};

#[test]
fn names_that_cannot_be_used_are_rejected() {
    let (home, _server, _) = start();
    let dir = home.path();
    let policy = r#"{"Statement":{"Effect":"Allow","Action":"s3:GetObject","Resource":"*"}}"#;
    std::fs::write(dir.join("policy"), policy).unwrap();
    let apply = |state: String, message| {
        std::fs::write(dir.join("state"), state).unwrap();
        rejected(dir, "apply state", message);
    };
    for name in [".", "..", ".x"] {
        rejected(dir, &format!("tenant create {name}"), "reserved");
        apply(format!("tenants = [{{ name = '{name}' }}]"), "reserved");
    }
    for name in [".", ".."] {
        for line in [
            "user create NAME",
            "group create NAME",
            "policy put NAME policy",
        ] {
            rejected(dir, &line.replace("NAME", name), "cannot be a name");
        }
        for table in ["users", "groups"] {
            apply(
                format!("{table} = [{{ name = '{name}' }}]"),
                "cannot be a name",
            );
        }
    }
    cli(dir, "user create .x");
    cli(dir, "user delete .x");
}

/// The config file still creates such tenants, so that a server that has one keeps starting.
#[test]
fn root_lists_and_deletes_tenants_whose_names_begin_with_a_dot() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let config = [".x", "..", "."].map(|name| {
        format!(
            "[[users]]\naccess-key = 'KEY{name}'\nsecret-key = 'long-enough'\ntenant = '{name}'\n"
        )
    });
    std::fs::write(dir.join("config.toml"), config.concat()).unwrap();
    Server::start_node(dir, &["--config", "config.toml"]).stop();
    let server = Server::start_node(dir, &[]);
    let page = Page::sign_in(&server, &Key::of_root(dir));
    let names = || {
        let listed = page.ask("GET", "/admin/v1/tenants", "").json();
        let tenants = listed["tenants"].as_array().unwrap().iter();
        let mut names: Vec<_> = tenants
            .map(|one| one["name"].as_str().unwrap().to_owned())
            .collect();
        names.sort();
        names
    };
    assert_eq!(names(), [".", "..", ".x", "default"]);
    cli(dir, "tenant delete .x");
    cli(dir, "tenant delete ..");
    assert_eq!(page.ask("DELETE", "/admin/v1/tenants/~.", "").status, 200);
    assert_eq!(names(), ["default"]);
    page.audited_users("affected=.", 1);
    rejected(dir, "tenant delete .minikv", "there is no tenant");
}

#[test]
fn error_has_its_kind_and_its_cause_without_the_advice() {
    let (home, server, root) = start();
    cli(home.path(), "tenant create acme");
    cli(home.path(), "user create ann --tenant acme");
    let page = Page::sign_in(&server, &root);
    let error = &page.ask("DELETE", "/admin/v1/tenants/acme", "").json()["error"];
    assert_eq!(
        (&error["code"], &error["kind"]),
        (&json!("InUse"), &json!("TenantNotEmpty"))
    );
    let [message, cause] = ["message", "cause"].map(|field| error[field].as_str().unwrap());
    assert!(
        message.starts_with(cause) && message.contains("--purge"),
        "{error}"
    );
    assert!(!cause.contains("minikv"), "{error}");

    let invalid = page.ask("GET", "/admin/v1/audit?since=x", "").body;
    assert!(
        invalid.contains("invalid parameter in the URL: since"),
        "{invalid}"
    );
}

#[test]
fn revocation_names_only_the_groups_and_bucket_policy_that_still_apply() {
    let (home, server, root) = start();
    let dir = home.path();
    let ann = Page::sign_in(&server, &user(&home, "ann", "diagnostics"));
    let account = ann.place["session"]["account"].as_str().unwrap();
    for line in [
        "user create bob",
        "group create staff",
        "group add staff ann",
    ] {
        cli(dir, line);
    }
    cli(dir, "bucket grant demo --group staff --read-only");
    let policy = json!({ "Statement": {
        "Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::demo/reports/*",
        "Principal": { "AWS": format!("arn:aws:iam::{account}:user/ann") },
    } });
    let put = root.send(
        &server.s3,
        "s3",
        "PUT",
        "/demo?policy=",
        policy.to_string().as_bytes(),
    );
    assert_eq!(put.0, 204, "{}", put.1);
    for (method, query, groups, is_in_policy) in [
        ("PUT", "user=ann&level=read-only", json!([]), false),
        ("DELETE", "user=ann", json!(["staff"]), true),
        ("DELETE", "user=bob", json!([]), false),
        ("DELETE", "group=staff", json!([]), true),
    ] {
        let (_, grant) = root.ask(
            &server,
            method,
            &format!("/admin/v1/buckets/demo/access?{query}"),
            "",
        );
        assert_eq!(
            (&grant["groups"], &grant["bucket_policy"]),
            (&groups, &json!(is_in_policy)),
            "{query}"
        );
    }
}
