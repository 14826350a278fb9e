//! Compares the OpenAPI document with a server's responses.

use std::collections::BTreeSet;
use std::time::UNIX_EPOCH;

use minikv_model::auth::canonical::encode;
use minikv_model::object::dates::rfc3339;
use serde_json::Value;

use super::Key;
use super::process::Server;
use super::schema::check;
use crate::groups::cli;
use crate::names::matches_route;

const POLICY: &str = r#"{"Version":"2012-10-17","Statement":{"Effect":"Allow","Action":"s3:GetObject","Resource":"arn:aws:s3:::photos/*"}}"#;

/// Method, path and body, in an order in which they can succeed. `HOME` stands for the test's directory,
/// `NOW` for the current time, and `ACCOUNT` for the last account number in a response.
const ASKED: &[(&str, &str, &str)] = &[
    ("GET", "/livez", ""),
    ("GET", "/readyz", ""),
    ("GET", "/health/live", ""),
    ("GET", "/health/ready", ""),
    ("GET", "/metrics", ""),
    ("PUT", "/kv/v1/demo/a", "1"),
    ("PATCH", "/kv/v1/demo/a?ttl=1h", ""),
    ("GET", "/kv/v1/demo/a", ""),
    ("GET", "/kv/v1/demo?values=1", ""),
    ("GET", "/kv/v1/demo?limit=0", ""),
    ("GET", "/kv/v1/none", ""),
    ("POST", "/kv/v1/_get", r#"{"keys":["demo/a","demo/b"]}"#),
    ("POST", "/kv/v1/_get", "{}"),
    (
        "POST",
        "/kv/v1/_txn",
        r#"{"if":[{"key":"demo/a","present":true}],"do":[{"put":"demo/b","value":"1"}]}"#,
    ),
    (
        "POST",
        "/kv/v1/_txn",
        r#"{"if":[{"key":"demo/b","present":false}]}"#,
    ),
    (
        "POST",
        "/kv/v1/_batch",
        r#"{"do":[{"delete":"demo/b"},{"delete":"none/b"}]}"#,
    ),
    ("DELETE", "/kv/v1/demo/a", ""),
    ("GET", "/kv/v1/demo/a", ""),
    ("GET", "/admin/v1/openapi.json", ""),
    ("GET", "/admin/v1/status", ""),
    ("GET", "/admin/v1/upkeep/compact", ""),
    ("POST", "/admin/v1/upkeep/verify-deep", ""),
    ("GET", "/admin/v1/upkeep/verify-deep", ""),
    ("POST", "/admin/v1/upkeep/nothing", ""),
    (
        "POST",
        "/admin/v1/backup-history",
        r#"{"destination":"/a","event":{"kind":"scheduled","every_seconds":60}}"#,
    ),
    ("GET", "/admin/v1/backup-history", ""),
    ("POST", "/admin/v1/backups", ""),
    ("POST", "/admin/v1/backups/7/read", "rubbish"),
    ("POST", "/admin/v1/backups/rows/compare", "rubbish"),
    // `Track` of standby.proto.
    ("POST", "/admin/v1/backups/rows/compare", "\x2a\0"),
    (
        "POST",
        "/admin/v1/standbys",
        r#"{"id":"1","name":"a","counter":0,"advance":true,"missing_items":0}"#,
    ),
    ("GET", "/admin/v1/standbys", ""),
    ("DELETE", "/admin/v1/standbys/a", ""),
    ("DELETE", "/admin/v1/standbys/a", ""),
    ("PUT", "/admin/v1/backups/7", ""),
    ("DELETE", "/admin/v1/backups/7", ""),
    ("GET", "/admin/v1/audit?last=5&outcome=ok", ""),
    ("GET", "/admin/v1/audit?last=many", ""),
    ("GET", "/admin/v1/audit/verify", ""),
    ("GET", "/admin/v1/clock", ""),
    ("POST", "/admin/v1/clock/confirm?time_ms=5", ""),
    ("GET", "/admin/v1/cluster", ""),
    ("POST", "/admin/v1/cluster/upgrade", ""),
    ("GET", "/admin/v1/cluster/rebalance", ""),
    ("POST", "/admin/v1/cluster/rebalance", ""),
    ("POST", "/admin/v1/cluster/replicas/3", ""),
    ("POST", "/admin/v1/cluster/replicas/few", ""),
    ("GET", "/admin/v1/cluster/recover?lost=2", ""),
    ("POST", "/admin/v1/cluster/recover?lost=2", ""),
    ("POST", "/admin/v1/cluster/token", ""),
    (
        "POST",
        "/admin/v1/cluster/initial-nodes",
        r#"{"question":"random"}"#,
    ),
    ("POST", "/admin/v1/cluster/gateway-tokens", ""),
    ("GET", "/admin/v1/cluster/gateway-tokens", ""),
    ("DELETE", "/admin/v1/cluster/gateway-tokens/1", ""),
    ("DELETE", "/admin/v1/cluster/gateway-tokens/77", ""),
    ("POST", "/admin/v1/cluster/nodes/1/drain", ""),
    ("POST", "/admin/v1/cluster/nodes/1/undrain", ""),
    ("POST", "/admin/v1/cluster/nodes/9/remove?force=true", ""),
    ("POST", "/admin/v1/drives/flush", ""),
    ("POST", "/admin/v1/drives?path=HOME%2Fd1", ""),
    ("POST", "/admin/v1/drives?path=HOME%2Fd2&node=1", ""),
    ("POST", "/admin/v1/drives", ""),
    ("POST", "/admin/v1/erasure/scheme/1%2B1", ""),
    ("POST", "/admin/v1/erasure/scheme/8%2B4", ""),
    ("POST", "/admin/v1/erasure/scheme/wide", ""),
    ("POST", "/admin/v1/drives/flush", ""),
    ("POST", "/admin/v1/drives/flush?mark=x", ""),
    ("POST", "/admin/v1/drives/purge", ""),
    (
        "POST",
        "/admin/v1/drives/snapshots?interval_seconds=60&keys=true",
        "",
    ),
    ("POST", "/admin/v1/drives/2/replace?path=HOME%2Fd3", ""),
    ("POST", "/admin/v1/drives/2/drain", ""),
    ("POST", "/admin/v1/drives/9/drain", ""),
    ("POST", "/admin/v1/drives/2/remove", ""),
    ("GET", "/admin/v1/drives", ""),
    ("GET", "/admin/v1/erasure", ""),
    (
        "GET",
        "/admin/v1/erasure/impact?change=set-scheme&subject=auto",
        "",
    ),
    ("GET", "/admin/v1/status", ""),
    ("GET", "/admin/v1/buckets", ""),
    ("GET", "/admin/v1/whoami", ""),
    ("GET", "/admin/v1/traffic", ""),
    ("GET", "/admin/v1/summary", ""),
    ("GET", "/admin/v1/buckets/versioned/snapshot?at=NOW", ""),
    ("POST", "/admin/v1/buckets/versioned/rewind?to=NOW", ""),
    ("POST", "/admin/v1/buckets/versioned/snapshots", ""),
    ("PUT", "/admin/v1/buckets/versioned/snapshots/first", ""),
    (
        "PUT",
        "/admin/v1/buckets/versioned/snapshot-schedule?every=1h&keep=2",
        "",
    ),
    ("GET", "/admin/v1/buckets/versioned/snapshots", ""),
    (
        "DELETE",
        "/admin/v1/buckets/versioned/snapshot-schedule",
        "",
    ),
    (
        "GET",
        "/admin/v1/buckets/versioned/snapshots/first/objects",
        "",
    ),
    (
        "POST",
        "/admin/v1/buckets/versioned/snapshots/first/rewind",
        "",
    ),
    ("DELETE", "/admin/v1/buckets/versioned/snapshots/first", ""),
    ("DELETE", "/admin/v1/buckets/none", ""),
    ("PUT", "/admin/v1/buckets/demo/compression?to=zstd", ""),
    ("PUT", "/admin/v1/buckets/demo/compression?to=zip", ""),
    ("GET", "/admin/v1/buckets/demo/compression", ""),
    ("GET", "/admin/v1/buckets/none/compression", ""),
    ("GET", "/admin/v1/buckets/.minikv.audit/compression", ""),
    ("PUT", "/admin/v1/quotas/buckets/demo?bytes=1000000", ""),
    ("PUT", "/admin/v1/quotas/tenants/default", ""),
    ("PATCH", "/admin/v1/quotas/buckets/demo?objects=5000", ""),
    (
        "PATCH",
        "/admin/v1/quotas/buckets/demo?bytes=1&remove_bytes=true",
        "",
    ),
    ("GET", "/admin/v1/quotas/tenants/default", ""),
    ("GET", "/admin/v1/quotas/buckets/none", ""),
    (
        "PUT",
        "/admin/v1/rate-limits/default?bytes_per_second=1000000000",
        "",
    ),
    (
        "PUT",
        "/admin/v1/rate-limits/none?requests_per_second=1",
        "",
    ),
    ("GET", "/admin/v1/rate-limits", ""),
    ("GET", "/admin/v1/usage", ""),
    ("GET", "/admin/v1/metering", ""),
    ("GET", "/admin/v1/metering?month=2027-13", ""),
    ("GET", "/admin/v1/metering?tenant=none", ""),
    ("GET", "/admin/v1/usage/history", ""),
    ("GET", "/admin/v1/usage/history?bucket=demo", ""),
    ("GET", "/admin/v1/usage/history?bucket=none", ""),
    (
        "GET",
        "/admin/v1/usage/history?bucket=demo&tenant=default",
        "",
    ),
    ("DELETE", "/admin/v1/quotas/buckets/demo", ""),
    // The server never connects to this target.
    (
        "PUT",
        "/admin/v1/targets/hooks",
        r#"{"url":"http://127.0.0.1:1/","token":"t"}"#,
    ),
    ("PUT", "/admin/v1/targets/hooks", r#"{"url":"ftp://x/"}"#),
    ("GET", "/admin/v1/targets", ""),
    ("DELETE", "/admin/v1/targets/hooks", ""),
    ("DELETE", "/admin/v1/targets/hooks?force=true", ""),
    ("POST", "/admin/v1/targets/hooks/test", ""),
    (
        "PUT",
        "/admin/v1/sites/away",
        r#"{"endpoint":"http://127.0.0.1:1","access_key":"AWAY","secret_key":"away-8812"}"#,
    ),
    ("PUT", "/admin/v1/sites/away", r#"{"endpoint":"ftp://x"}"#),
    ("GET", "/admin/v1/sites", ""),
    ("DELETE", "/admin/v1/sites/away", ""),
    ("POST", "/admin/v1/sites/away/test", ""),
    ("PUT", "/admin/v1/buckets/demo/replication?site=away", ""),
    ("DELETE", "/admin/v1/buckets/demo/replication?site=away", ""),
    ("POST", "/admin/v1/users", r#"{"name":"ann"}"#),
    (
        "PUT",
        "/admin/v1/buckets/demo/access?user=ann&level=read-only",
        "",
    ),
    ("DELETE", "/admin/v1/buckets/demo/access?user=ann", ""),
    ("GET", "/admin/v1/replication", ""),
    ("POST", "/admin/v1/replication/demo/resync", ""),
    ("POST", "/admin/v1/replication/demo/dismiss", ""),
    ("POST", "/admin/v1/tenants", r#"{"name":"acme"}"#),
    ("POST", "/admin/v1/tenants", r#"{"name":"acme"}"#),
    ("POST", "/admin/v1/tenants", r#"{"nam":"acme"}"#),
    ("GET", "/admin/v1/tenants", ""),
    ("PUT", "/admin/v1/policies/photos?tenant=%2A", POLICY),
    ("PUT", "/admin/v1/policies/photos", "{}"),
    ("GET", "/admin/v1/policies", ""),
    ("GET", "/admin/v1/policies/photos", ""),
    (
        "POST",
        "/admin/v1/users",
        r#"{"name":"alice","tenant":"acme","policies":["readonly"]}"#,
    ),
    ("GET", "/admin/v1/users?tenant=acme", ""),
    ("GET", "/admin/v1/users?tenant=none", ""),
    (
        "POST",
        "/admin/v1/policies/photos/attach?user=alice&tenant=acme",
        "",
    ),
    ("POST", "/admin/v1/policies/photos/attach", ""),
    ("DELETE", "/admin/v1/policies/photos", ""),
    (
        "POST",
        "/admin/v1/access-keys",
        r#"{"user":"alice","tenant":"acme","access_key":"ALICE","secret_key":"alice-8812","expires_seconds":600}"#,
    ),
    ("GET", "/admin/v1/access-keys?user=alice&tenant=acme", ""),
    ("GET", "/admin/v1/explain?action=GET&resource=demo/a", ""),
    (
        "GET",
        "/admin/v1/explain?user=alice&tenant=acme&action=PUT&resource=demo/a",
        "",
    ),
    ("GET", "/admin/v1/explain?action=GET&source_ip=here", ""),
    ("GET", "/admin/v1/explain?action=GET&key=none", ""),
    ("GET", "/admin/v1/requests/00000000000000AB", ""),
    ("GET", "/admin/v1/requests/last", ""),
    ("POST", "/admin/v1/access-keys/ALICE/rotate", ""),
    (
        "POST",
        "/admin/v1/access-keys/ALICE/edit",
        r#"{"expires_seconds":300}"#,
    ),
    ("POST", "/admin/v1/access-keys/ALICE/disable", ""),
    ("POST", "/admin/v1/access-keys/ALICE/forget", ""),
    ("DELETE", "/admin/v1/access-keys/ALICE", ""),
    (
        "POST",
        "/admin/v1/groups",
        r#"{"name":"staff","tenant":"acme"}"#,
    ),
    (
        "PUT",
        "/admin/v1/groups/staff/members/alice?tenant=acme",
        "",
    ),
    ("GET", "/admin/v1/groups", ""),
    ("POST", "/admin/v1/groups/staff/disable?tenant=acme", ""),
    (
        "DELETE",
        "/admin/v1/groups/staff/members/alice?tenant=acme",
        "",
    ),
    ("DELETE", "/admin/v1/groups/staff?tenant=acme", ""),
    (
        "POST",
        "/admin/v1/users/alice/self-service/disable?tenant=acme",
        "",
    ),
    (
        "PUT",
        "/admin/v1/identity-providers/corp",
        r#"{"settings":{"protocol":{"oidc":{"url":"https://127.0.0.1:1","client_id":"a"}}}}"#,
    ),
    ("GET", "/admin/v1/identity-providers", ""),
    ("DELETE", "/admin/v1/identity-providers/corp", ""),
    ("POST", "/admin/v1/identity-providers/corp/test", ""),
    ("GET", "/admin/v1/state", ""),
    (
        "POST",
        "/admin/v1/state?dry_run=true",
        r#"{"users":[{"name":"bob","policies":["readonly"]}]}"#,
    ),
    ("GET", "/admin/v1/sessions", ""),
    ("DELETE", "/admin/v1/sessions/none", ""),
    ("POST", "/admin/v1/users/alice/disable?tenant=acme", ""),
    ("DELETE", "/admin/v1/users/alice?tenant=acme", ""),
    ("DELETE", "/admin/v1/policies/photos", ""),
    ("DELETE", "/admin/v1/tenants/acme", ""),
    ("GET", "/admin/v1/tenants/bolt/purge", ""),
    ("PUT", "/admin/v1/tenants/bolt/suspension", "{}"),
    ("DELETE", "/admin/v1/tenants/bolt/suspension", ""),
    (
        "PUT",
        "/admin/v1/tenants/bolt/suspension",
        r#"{"read_only":true}"#,
    ),
    ("GET", "/admin/v1/tenants", ""),
    ("GET", "/admin/v1/tenants/bolt/purge", ""),
    (
        "POST",
        "/admin/v1/tenants/bolt/purge",
        r#"{"account":"ACCOUNT"}"#,
    ),
    ("DELETE", "/admin/v1/buckets/demo", ""),
];

/// The document path that matches a request path. Paths with fewer parameters take precedence.
fn route<'a>(document: &'a Value, path: &str) -> &'a String {
    let routes = document["paths"].as_object().unwrap().keys();
    let found = routes
        .filter(|route| matches_route(route, path))
        .min_by_key(|route| route.matches('{').count());
    found.unwrap_or_else(|| panic!("{path} is not described"))
}

/// A client generated from the document can read every response.
#[test]
fn every_response_matches_the_document() {
    if super::process::five_nodes::skips("founds its own cluster") {
        return;
    }
    let home = tempfile::tempdir().unwrap();
    // A cluster of one node.
    let own = format!("127.0.0.1:{}", minikv_tests::server::free_port());
    let node = ["--rpc-addr", &own, "--advertise-addr", &own];
    let server = Server::start(home.path(), &node);
    let root = Key::of_root(home.path());
    let (_, document) = root.ask(&server, "GET", "/admin/v1/openapi.json", "");
    let (mut done, mut seen) = (BTreeSet::new(), BTreeSet::new());
    // The ID of a request that the server still has.
    let refused = super::process::http_whole(&server.s3, "GET", "/", &[], b"");
    let id = refused
        .lines()
        .find_map(|line| line.strip_prefix("x-amz-request-id: "));
    let known = format!("/admin/v1/requests/{}", id.unwrap().trim());
    let now_ms = UNIX_EPOCH.elapsed().unwrap().as_millis();
    let confirm = format!("/admin/v1/clock/confirm?time_ms={now_ms}");
    let asked = [&[("POST", &*confirm, "")], ASKED, &[("GET", &*known, "")]].concat();
    let encoded_home = encode(home.path().to_str().unwrap(), false);
    cli(home.path(), "bucket create versioned");
    cli(home.path(), "bucket versioning versioned enable");
    cli(home.path(), "tenant create bolt");
    let mut account = String::new();
    let now = rfc3339(UNIX_EPOCH.elapsed().unwrap().as_millis() as u64);
    for (method, path, body) in asked {
        let path = &*path.replace("NOW", &now).replace("HOME", &encoded_home);
        let body = body.replace("ACCOUNT", &account);
        let (status, said) = root.ask(&server, method, path, &body);
        if let Some(number) = said["account"].as_str() {
            number.clone_into(&mut account);
        }
        let route = route(&document, path);
        let operation = &document["paths"][route][method.to_lowercase()];
        let response = &operation["responses"][status.to_string()];
        seen.insert((route.clone(), method.to_lowercase()));
        if (200..300).contains(&status) {
            done.insert((route.clone(), method.to_lowercase()));
        }
        if status == 204 {
            assert!(response.is_object(), "{method} {path}: {status}");
            continue;
        }
        let content = response["content"].as_object();
        let content = content.unwrap_or_else(|| panic!("{method} {path}: {status} {said}"));
        let (kind, content) = content.iter().next().unwrap();
        if kind == "application/json" {
            check(
                &document,
                &content["schema"],
                &said,
                &format!("{method} {path}"),
            );
        }
    }
    for (route, methods) in document["paths"].as_object().unwrap() {
        for method in methods.as_object().unwrap().keys() {
            let asked = (route.clone(), method.clone());
            assert!(seen.contains(&asked), "add {method} {route} to this test");
            // They need a second node, a webhook, another store, protobuf, or a sign-in.
            let others = [
                "/recover",
                "/test",
                "/resync",
                "{bucket}/replication",
                "/dismiss",
                "/read",
                "/sessions/{key}",
            ];
            let cannot = others.iter().any(|end| route.ends_with(end));
            assert!(
                cannot || done.contains(&asked),
                "{method} {route} never succeeded"
            );
        }
    }
    // An unsupported method gets 405, but an anonymous caller learns nothing.
    let (status, said) = root.ask(&server, "PATCH", "/admin/v1/users", "");
    assert_eq!(
        (status, &said["error"]["code"]),
        (405, &"MethodNotAllowed".into())
    );
    let anonymous = super::http(&server.http, "PATCH", "/admin/v1/users", &[], b"");
    assert_eq!(anonymous.0, 403);
}
