//! Static websites on a real server.

use serde_json::json;

use crate::groups::{assert_audited, cli, rejected};
use crate::process::signed::Key;
use crate::process::{Server, http, http_whole, run_examples};

const CONFIGURATION: &str = "<IndexDocument><Suffix>index.html</Suffix></IndexDocument><ErrorDocument><Key>error.html</Key></ErrorDocument><RoutingRules>\
    <RoutingRule><Condition><KeyPrefixEquals>old/</KeyPrefixEquals></Condition><Redirect><ReplaceKeyPrefixWith>docs/</ReplaceKeyPrefixWith></Redirect></RoutingRule>\
    <RoutingRule><Condition><KeyPrefixEquals>img/</KeyPrefixEquals><HttpErrorCodeReturnedEquals>404</HttpErrorCodeReturnedEquals></Condition>\
    <Redirect><Protocol>https</Protocol><HostName>resize.example</HostName><HttpRedirectCode>307</HttpRedirectCode></Redirect></RoutingRule></RoutingRules>";

struct Site {
    server: Server,
    home: tempfile::TempDir,
    root: Key,
    port: String,
}

impl Site {
    fn start() -> Site {
        let home = tempfile::tempdir().unwrap();
        let port = format!("127.0.0.1:{}", minikv_tests::server::free_port());
        let server = Server::start_node(
            home.path(),
            &[
                "--website-addr",
                &port,
                "--console-url",
                "https://console.example",
            ],
        );
        let site = Site {
            root: Key::of_root(home.path()),
            server,
            home,
            port,
        };
        for key in [
            "index.html",
            "error.html",
            "docs/index.html",
            "img/a%2B%C3%BC",
            "private/index.html",
            "minio/health/live",
            "minio/admin/v3/info",
        ] {
            assert_eq!(
                site.s3("PUT", &format!("/demo/{key}"), &format!("[{key}]"))
                    .0,
                200
            );
        }
        let statement = |effect, path| json!({ "Effect": effect, "Principal": "*", "Action": "s3:GetObject", "Resource": format!("arn:aws:s3:::demo/{path}") });
        let policy =
            json!({ "Statement": [statement("Allow", "*"), statement("Deny", "private/*")] });
        assert_eq!(site.s3("PUT", "/demo?policy", &policy.to_string()).0, 204);
        assert_eq!(site.configure(CONFIGURATION), (200, String::new()));
        site
    }

    fn s3(&self, method: &str, path: &str, body: &str) -> (u16, String) {
        self.root
            .send(&self.server.s3, "s3", method, path, body.as_bytes())
    }

    fn configure(&self, xml: &str) -> (u16, String) {
        self.s3(
            "PUT",
            "/demo?website",
            &format!("<WebsiteConfiguration>{xml}</WebsiteConfiguration>"),
        )
    }

    /// `request` is `METHOD HOST/PATH`, where the host defaults to that of the bucket `demo`.
    #[track_caller]
    fn expect(&self, request: &str, headers: &[(&str, &str)], status: u16, text: &str) {
        let (method, url) = request.split_once(' ').unwrap();
        let (host, path) = url.split_at(url.find('/').unwrap());
        let host = [(
            "host",
            if host.is_empty() {
                "demo.localhost"
            } else {
                host
            },
        )];
        let response = http_whole(&self.port, method, path, &[&host, headers].concat(), b"");
        assert!(
            response.starts_with(&format!("HTTP/1.1 {status}")) && response.contains(text),
            "{request}: {response}"
        );
        assert!(
            method != "HEAD" || response.ends_with("\r\n\r\n"),
            "{response}"
        );
    }
}

#[test]
fn website_serves_documents_and_follows_its_redirect_rules() {
    let site = Site::start();
    for (request, status, text) in [
        ("GET /", 200, "[index.html]"),
        (
            "GET DEMO.localhost.:80/docs/?utm=1",
            200,
            "[docs/index.html]",
        ),
        ("HEAD /", 200, "content-length: 12"),
        ("GET /img/a+%C3%BC", 200, "[img/"),
        ("GET /minio/health/live", 200, "[minio/"),
        ("GET /minio/admin/v3/info", 200, "[minio/"),
        ("GET /docs?a=b", 302, "location: /docs/?a=b\r"),
        ("GET /old/a%20b", 301, "location: /docs/a%20b\r"),
        (
            "GET /img/b",
            307,
            "location: https://resize.example/img/b\r",
        ),
        ("GET /missing", 404, "[error.html]"),
        ("GET //", 404, "[error.html]"),
        ("HEAD /missing", 404, ""),
        ("HEAD /%FF", 400, "text/html"),
    ] {
        site.expect(request, &[], status, text);
    }
    site.expect("GET /", &[("range", "bytes=1-5")], 206, "\r\nindex");
    site.expect("GET /", &[("if-none-match", "*")], 304, "");
    site.expect(
        "GET /missing",
        &[("range", "bytes=1-5"), ("if-none-match", "*")],
        404,
        "[error.html]",
    );

    // An anonymous upload, because the test's signer takes no extra headers.
    std::fs::write(
        site.home.path().join("public.toml"),
        "[[buckets]]\nname = 'demo'\nanonymous = 'public'",
    )
    .unwrap();
    cli(site.home.path(), "apply public.toml");
    http(
        &site.server.s3,
        "PUT",
        "/demo/moved",
        &[("x-amz-website-redirect-location", "/docs/")],
        b"",
    );
    site.expect("GET /moved", &[], 301, "location: /docs/\r");
    site.expect("GET /?list-type=2", &[], 200, "[index.html]");
    site.expect("DELETE /index.html", &[], 405, "allow: GET");

    site.configure(
        "<RedirectAllRequestsTo><HostName>new.example</HostName></RedirectAllRequestsTo>",
    );
    site.expect("GET /a/b", &[], 301, "location: http://new.example/a/b\r");
}

#[test]
fn website_serves_only_what_anonymous_users_may_read() {
    let site = Site::start();
    site.expect("GET /private/", &[], 403, "[error.html]");
    site.expect("GET /private/missing", &[], 403, "[error.html]");
    site.expect("GET /private", &[], 404, "[error.html]");
    site.s3("DELETE", "/demo?policy", "");
    let signed = site
        .root
        .sign("demo.localhost", "s3", "GET", "/index.html", b"");
    let signed: Vec<_> = signed
        .iter()
        .filter(|(name, _)| name != "host")
        .map(|(name, value)| (&**name, &**value))
        .collect();
    site.expect("GET /index.html", &signed, 403, "Code: AccessDenied");
    assert_audited(
        site.home.path(),
        "--bucket demo --outcome refused",
        "private/index.html",
    );
    site.s3("DELETE", "/demo?website", "");
    for request in [
        "GET /",
        "GET absent.localhost/",
        "GET 127.0.0.1/demo/index.html",
        "GET localhost/minio/v2/metrics/cluster",
    ] {
        site.expect(request, &[], 404, "NoSuchWebsiteConfiguration");
    }
}

#[test]
fn declared_website_is_served_under_its_name_unless_that_is_the_consoles() {
    let site = Site::start();
    let dir = site.home.path();
    let declare = |name: &str, website: &str| {
        std::fs::write(
            dir.join("site.toml"),
            format!("[[buckets]]\nname = '{name}'\nwebsite = {{ {website} }}"),
        )
        .unwrap()
    };
    for (name, status) in [
        ("www.example", 301),
        ("console.example", 404),
        ("localhost", 404),
    ] {
        declare(name, "redirect-host = 'a.example'");
        cli(dir, "apply site.toml");
        site.expect(&format!("GET {name}/"), &[], status, "");
    }
    let exported = cli(dir, "apply --export");
    declare("demo", "error-document = 'e'");
    rejected(dir, "apply site.toml", "needs an index document");
    declare("demo", "");
    cli(dir, "apply site.toml");
    site.expect("GET /", &[], 404, "");
    std::fs::write(dir.join("site.toml"), exported).unwrap();
    cli(dir, "apply site.toml");
    assert!(
        site.s3("GET", "/demo?website", "")
            .1
            .contains(CONFIGURATION)
    );
}

#[test]
fn invalid_configuration_is_rejected_and_the_old_one_survives_a_kill() {
    let mut site = Site::start();
    for (from, to, message) in [
        ("index.html", "a/index.html", "without a slash"),
        ("307", "200", "routing rule 2"),
        ("404", "4O4", "whole number"),
        ("ErrorDocument>", "ErrorDocumnt>", "did you mean"),
        ("RoutingRule>", "Rule>", "MalformedXML"),
        ("KeyPrefixEquals>", "Prefix>", "MalformedXML"),
    ] {
        let (status, error) = site.configure(&CONFIGURATION.replace(from, to));
        assert!(status == 400 && error.contains(message), "{to}: {error}");
    }
    drop(site.server);
    site.server = Server::start_node(site.home.path(), &[]);
    assert!(
        site.s3("GET", "/demo?website", "")
            .1
            .contains(CONFIGURATION)
    );
}

#[test]
fn example_in_the_manual_works_as_written() {
    if crate::process::skips_without_curl() {
        return;
    }
    let site = Site::start();
    let page = include_str!("../../docs/guides/websites.md").replace("127.0.0.1:9080", &site.port);
    assert!(run_examples(site.home.path(), &page).ends_with("<h1>Hello</h1>\n"));
}
