//! Settings that change how S3 requests are authorized.

use super::process::{Server, ok};
use super::{Key, http};

#[test]
fn default_object_ownership_enables_acls_in_new_buckets() {
    let home = tempfile::tempdir().unwrap();
    let server = Server::start(home.path(), &["--default-object-ownership", "ObjectWriter"]);
    let root = Key::of_root(home.path());
    let send = |method, path| root.send(&server.s3, "s3", method, path, b"");
    assert_eq!(send("PUT", "/photos").0, 200);
    assert!(
        send("GET", "/photos?ownershipControls")
            .1
            .contains("ObjectWriter")
    );
    assert_eq!(
        send("PUT", "/photos").0,
        200,
        "creating it again still succeeds"
    );
}

#[test]
fn secure_transport_follows_a_trusted_proxy_only() {
    let policy = r#"{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:ListBucket","Resource":"arn:aws:s3:::demo",
        "Condition":{"Bool":{"aws:SecureTransport":"true"}}}}"#;
    for (proxy, expected) in [("127.0.0.1", [200, 403]), ("192.0.2.1", [403, 403])] {
        let home = tempfile::tempdir().unwrap();
        let server = Server::start(home.path(), &["--trusted-proxies", proxy]);
        let put = Key::of_root(home.path()).send(
            &server.s3,
            "s3",
            "PUT",
            "/demo?policy",
            policy.as_bytes(),
        );
        assert_eq!(put.0, 204, "{}", put.1);
        let list = |scheme| {
            http(
                &server.s3,
                "GET",
                "/demo",
                &[("x-forwarded-proto", scheme)],
                b"",
            )
            .0
        };
        assert_eq!(["https", "http"].map(list), expected, "{proxy}");
    }
}

#[test]
fn admin_api_sees_the_protocol_and_address_that_a_trusted_proxy_reports() {
    let policy = r#"{"Statement":{"Effect":"Allow","Action":"minikv:ReadStatus","Resource":"*",
        "Condition":{"Bool":{"aws:SecureTransport":"true"},"IpAddress":{"aws:SourceIp":"192.0.2.0/24"}}}}"#;
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start(dir, &["--trusted-proxies", "127.0.0.1"]);
    std::fs::write(dir.join("office.json"), policy).unwrap();
    ok(dir, &["policy", "put", "office", "office.json"]);
    let alice = Key::of_new_user(dir, "alice", "office");
    let status = |(scheme, client)| {
        let signed = alice.sign(&server.http, "minikv", "GET", "/admin/v1/status", b"");
        let mut headers = vec![("x-forwarded-proto", scheme), ("x-forwarded-for", client)];
        headers.extend(signed.iter().map(|(name, value)| (&**name, &**value)));
        http(&server.http, "GET", "/admin/v1/status", &headers, b"").0
    };
    let requests = [
        ("https", "192.0.2.7"),
        ("http", "192.0.2.7"),
        ("https", "198.51.100.7"),
    ];
    assert_eq!(requests.map(status), [200, 403, 403]);
}
