//! Authentication and authorization.

use serde_json::Value;

use super::process::ok;
use super::signed::Key;
use super::{World, ask, basic};

#[test]
fn every_request_requires_valid_credentials() {
    let world = World::start(&[]);
    world.put("/kv/v1/kv/a", "1");
    let address = &world.server.http;
    let wrong = Key {
        secret_key: "wrong".to_owned(),
        ..world.root.clone()
    };
    let unknown = Key {
        access_key: "NOBODY".to_owned(),
        ..world.root.clone()
    };
    let (wrong, unknown) = (basic(&wrong), basic(&unknown));
    let right = basic(&world.root);
    for (headers, code) in [
        (&[][..], "AccessDenied"),
        (&[("authorization", &*wrong)], "SignatureDoesNotMatch"),
        (&[("authorization", &*unknown)], "InvalidAccessKeyId"),
        (&[("authorization", "Basic ?")], "SignatureDoesNotMatch"),
        (&[("authorization", "Bearer x.y.z")], "InvalidToken"),
        (
            &[("authorization", &*right), ("authorization", &*right)],
            "AccessDenied",
        ),
        // A web page that makes a browser send the request.
        (
            &[
                ("authorization", &*right),
                ("origin", "https://evil.example"),
            ],
            "ForeignOrigin",
        ),
        (
            &[("authorization", &*right), ("origin", "null")],
            "ForeignOrigin",
        ),
    ] {
        for (method, path) in [
            ("GET", "/kv/v1/kv/a"),
            ("PUT", "/kv/v1/kv/a"),
            ("GET", "/kv/v1/kv"),
        ] {
            let refused = ask(address, method, path, headers, b"");
            assert_eq!(
                (refused.status, &*refused.code()),
                (403, code),
                "{headers:?}"
            );
            // A browser that is prompted for a password remembers it, and sends it for every page.
            assert_eq!(refused.header("www-authenticate"), None);
            assert!(!refused.body.contains(&world.root.secret_key));
        }
    }
    assert_eq!(world.get("/kv/v1/kv/a").body, "1");
}

#[test]
fn signatures_and_tokens_are_also_accepted() {
    let world = World::start(&[]);
    let (status, said) = world
        .root
        .ask(&world.server, "PUT", "/kv/v1/kv/a", "signed");
    assert_eq!(status, 200, "{said}");
    let other = world.root.sign(
        &world.server.http,
        "minikv",
        "PUT",
        "/kv/v1/kv/a",
        b"signed",
    );
    let other: Vec<(&str, &str)> = other
        .iter()
        .map(|(name, value)| (&**name, &**value))
        .collect();
    let changed = ask(&world.server.http, "PUT", "/kv/v1/kv/a", &other, b"forged");
    assert_eq!((changed.status, &*changed.code()), (400, "IncompleteBody"));
    let of_s3 = world
        .root
        .send(&world.server.http, "s3", "GET", "/kv/v1/kv/a", b"");
    assert_eq!(of_s3.0, 403, "an S3 signature is not valid here");

    let token: Value =
        serde_json::from_str(&ok(world.dir(), &["access-key", "token", "--json"])).unwrap();
    let token = format!("Bearer {}", token["token"].as_str().unwrap());
    let got = ask(
        &world.server.http,
        "GET",
        "/kv/v1/kv/a",
        &[("authorization", &token)],
        b"",
    );
    assert_eq!((got.status, &*got.body), (200, "signed"));
}

/// The same permissions as through S3, effective immediately.
#[test]
fn policies_decide_as_they_do_for_s3() {
    let world = World::start(&[]);
    world.put("/kv/v1/kv/a", "1");
    ok(
        world.dir(),
        &["user", "create", "ann", "--policy", "readonly"],
    );
    let made = ok(
        world.dir(),
        &["access-key", "create", "--user", "ann", "--json"],
    );
    let ann = basic(&Key::of(&serde_json::from_str(&made).unwrap()));
    let address = &world.server.http;
    let as_ann = |method, path| ask(address, method, path, &[("authorization", &ann)], b"2");
    assert_eq!(as_ann("GET", "/kv/v1/kv/a").body, "1");
    assert_eq!(
        as_ann("GET", "/kv/v1/kv?values=1").json()["items"][0]["value"],
        "1"
    );
    for method in ["PUT", "DELETE"] {
        let refused = as_ann(method, "/kv/v1/kv/a");
        assert_eq!((refused.status, &*refused.code()), (403, "AccessDenied"));
    }

    let anonymous = |path| ask(address, "GET", path, &[], b"");
    assert_eq!(anonymous("/kv/v1/kv/a").status, 403);
    let public = r#"{"Version":"2012-10-17","Statement":{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::kv/a"}}"#;
    assert_eq!(world.s3("PUT", "/kv?policy=", public.as_bytes()).0, 204);
    assert_eq!(anonymous("/kv/v1/kv/a").body, "1");
    assert_eq!(anonymous("/kv/v1/kv/b").status, 403);
    assert_eq!(anonymous("/kv/v1/kv").status, 403);
}

/// A policy that allows only creating new keys must not be bypassed with a header that has no
/// effect on a document's writes.
#[test]
fn header_does_not_satisfy_conditions_for_document_writes() {
    let world = World::start(&[]);
    world.put("/kv/v1/kv/a", "1");
    let policy = r#"{"Version":"2012-10-17","Statement":{"Effect":"Allow","Principal":"*","Action":"s3:PutObject","Resource":"arn:aws:s3:::kv/*",
        "Condition":{"StringEquals":{"s3:if-none-match":"*"}}}}"#;
    let set = world.s3("PUT", "/kv?policy=", policy.as_bytes());
    assert_eq!(set.0, 204, "{}", set.1);
    let new = [("if-none-match", "*")];
    let ask = |path, body: &[u8]| {
        let method = if path == "/kv/v1/kv/b" { "PUT" } else { "POST" };
        ask(&world.server.http, method, path, &new, body)
    };
    assert_eq!(ask("/kv/v1/kv/b", b"2").status, 200);
    let writes = br#"{"do":[{"put":"kv/a","value":"2"}]}"#;
    assert_eq!(ask("/kv/v1/_txn", writes).status, 403);
    let batch = ask("/kv/v1/_batch", writes).json();
    assert_eq!(batch["results"][0]["error"]["code"], "AccessDenied");
    assert_eq!(world.get("/kv/v1/kv/a").body, "1");
}

/// A script with an unset variable must not overwrite a value that it has not seen.
#[test]
fn empty_condition_is_rejected() {
    let world = World::start(&[]);
    world.put("/kv/v1/kv/a", "1");
    for name in ["if-match", "if-none-match"] {
        let refused = world.ask("PUT", "/kv/v1/kv/a", &[(name, "")], b"2");
        assert_eq!((refused.status, &*refused.code()), (400, "InvalidRequest"));
        assert!(refused.body.contains("is empty"), "{}", refused.body);
    }
    assert_eq!(world.get("/kv/v1/kv/a").body, "1");
}

/// Plain curl calls without a bucket or credentials.
#[test]
fn local_programs_need_no_password_on_the_kv_port() {
    let port = format!("127.0.0.1:{}", minikv_tests::server::free_port());
    let world = World::start(&["--kv-addr", &port]);
    // As `curl --data-binary` sends it.
    let form = [("content-type", "application/x-www-form-urlencoded")];
    let put = ask(&port, "PUT", "/my-key", &form, b"hello");
    assert_eq!(put.status, 200, "{}", put.body);
    let got = ask(&port, "GET", "/my-key", &[], b"");
    assert_eq!((got.status, &*got.body), (200, "hello"));
    assert_eq!(got.header("content-type"), Some("application/octet-stream"));
    assert_eq!(ok(world.dir(), &["get", "my-key"]), "hello");

    // A page whose host name has been pointed at this machine (DNS rebinding).
    let rebound = [("host", "evil.example:5000")];
    let refused = ask(&port, "GET", "/my-key", &rebound, b"");
    assert_eq!((refused.status, &*refused.code()), (403, "AccessDenied"));
    let page = [("origin", "http://evil.example")];
    let refused = ask(&port, "GET", "/my-key", &page, b"");
    assert_eq!((refused.status, &*refused.code()), (403, "ForeignOrigin"));
    // The port reaches only the bucket kv, whatever the path looks like.
    world.put("/kv/v1/demo/a", "1");
    for path in ["/../demo/a", "/demo/a", "/%2e%2e/demo/a"] {
        assert_eq!(ask(&port, "GET", path, &[], b"").status, 404, "{path}");
    }
    assert_eq!(ask(&port, "DELETE", "/my-key", &[], b"").status, 204);
    assert_eq!(ask(&port, "GET", "/my-key", &[], b"").status, 404);
}

#[test]
fn openapi_document_is_the_only_admin_route_with_basic_authentication() {
    let world = World::start(&[]);
    assert_eq!(world.get("/admin/v1/status").status, 403);
    let secret = basic(&Key::of_new_user(world.dir(), "ann", "readonly"));
    let status = |secret| {
        ask(
            &world.server.http,
            "GET",
            "/admin/v1/openapi.json",
            &[("authorization", secret)],
            b"",
        )
        .status
    };
    assert_eq!((status(&*secret), status("Basic YTpi")), (200, 403));
    crate::groups::cli(world.dir(), "user disable ann");
    assert_eq!(status(&*secret), 403);
}
