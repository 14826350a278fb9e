//! Settings that change how S3 requests are authorized.

use super::process::Server;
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
