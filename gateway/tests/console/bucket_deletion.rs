//! Deleting a bucket with its contents deletes nothing unless it can delete everything.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest, Md5};
use serde_json::{Value, json};

use super::{Page, ask, start, user};
use crate::groups::{cli, rejected};

/// More than fit on one page of a listing.
const OBJECTS: usize = 1_100;
const CHECK: &str = "/console/v1/deletable/demo";

fn put(page: &Page, key: &str, resource: &str, body: &str) {
    let wanted =
        json!({ "method": "PUT", "bucket": "demo", "key": key, "query": { resource: "" } });
    let url = page.sign(&wanted);
    let rest = url.strip_prefix("http://").unwrap();
    let (address, path) = rest.split_at(rest.find('/').unwrap());
    let digest = STANDARD.encode(Md5::digest(body));
    let response = ask(address, "PUT", path, &[("content-md5", &digest)], body);
    assert!(response.status < 300, "{}", response.body);
}

/// Writes many objects, and `z` after them.
fn fill(page: &Page) {
    let keys = (1..OBJECTS).map(|index| index.to_string());
    let puts = keys.chain(["z".to_owned()]);
    let puts = puts.map(|key| json!({ "put": format!("demo/{key}"), "value": "x" }));
    for batch in puts.collect::<Vec<Value>>().chunks(1_000) {
        let body = json!({ "do": batch }).to_string();
        assert_eq!(page.ask("POST", "/kv/v1/_batch", &body).status, 200);
    }
}

fn current_objects(page: &Page) -> Value {
    page.ask("GET", "/admin/v1/quotas/buckets/demo", "").json()["current_objects"].take()
}

#[test]
fn locked_version_on_a_later_page_keeps_every_object() {
    let (home, server, root) = start();
    let (dir, page) = (home.path(), Page::sign_in(&server, &root));
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    put(&page, "", "versioning", enabled);
    let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";
    put(&page, "", "object-lock", lock);
    fill(&page);
    let hold = |status| {
        let body = format!("<LegalHold><Status>{status}</Status></LegalHold>");
        put(&page, "z", "legal-hold", &body);
    };
    hold("ON");
    rejected(dir, "bucket delete demo --force", "\"z\"");
    assert_eq!(page.ask("GET", "/kv/v1/demo/1", "").status, 200);
    assert_eq!(current_objects(&page), OBJECTS);

    // A request that ends during the check hands its position to the next one.
    let first = page.ask("GET", CHECK, "").json();
    let after = first["after"].as_str().unwrap();
    for (method, path) in [("GET", CHECK), ("DELETE", "/admin/v1/buckets/demo")] {
        let body = page.ask(method, &format!("{path}?after={after}"), "").body;
        assert!(body.contains("with a legal hold"), "{body}");
    }
    hold("OFF");
    let deleted = cli(dir, "bucket delete demo --force");
    assert!(
        deleted.contains(&format!("versions: {OBJECTS}")),
        "{deleted}"
    );
}

#[test]
fn denied_object_keeps_every_object() {
    let (home, server, root) = start();
    let page = Page::sign_in(&server, &root);
    fill(&page);
    let deny = json!({ "Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::demo/z" });
    put(
        &page,
        "",
        "policy",
        &json!({ "Statement": deny }).to_string(),
    );
    rejected(
        home.path(),
        "bucket delete demo --force",
        "you may not delete \"z\"",
    );
    assert_eq!(current_objects(&page), OBJECTS);
    let reader = Page::sign_in(&server, &user(&home, "reader", "readonly"));
    assert_eq!(reader.ask("GET", CHECK, "").code(), "AccessDenied");
}
