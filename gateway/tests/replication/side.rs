//! One of two stores: a server that can be killed and comes back at the same address.

use std::time::{SystemTime, UNIX_EPOCH};

use minikv_model::auth::signature_v4::Signer;
use minikv_service::outbound::xml::{Element, url_decoded};
use minikv_tests::Poller;
use minikv_tests::server::free_port;
use tempfile::TempDir;

use super::process::{Server, fails, http_whole, ok};
use super::signed::Key;

/// A site that is down is reported after a second.
const FEW_ATTEMPTS: (&str, &str) = ("MINIKV_OUTBOUND_ATTEMPTS", "3");

/// Retries until `look` succeeds, or panics with its last result after two minutes. A site that was
/// offline is retried once a minute.
pub fn until<T>(what: &str, look: impl FnMut() -> Result<T, String>) -> T {
    Poller::within_secs(120).until_blocking(what, look)
}

pub struct Side {
    pub home: TempDir,
    server: Option<Server>,
    pub root: Key,
    /// The address of its S3 port.
    pub address: String,
}

impl Side {
    /// Starts a server with a versioned bucket `photos`.
    pub fn start() -> Side {
        Side::start_with(&[])
    }

    /// The same, with these variables.
    pub fn start_with(variables: &[(&str, &str)]) -> Side {
        let variables = [variables, &[FEW_ATTEMPTS]].concat();
        let home = tempfile::tempdir().unwrap();
        let address = format!("127.0.0.1:{}", free_port());
        let server = Server::start_with(home.path(), &["--s3-addr", &address], &variables).unwrap();
        let side = Side {
            root: Key::of_root(home.path()),
            address,
            server: Some(server),
            home,
        };
        side.make("photos");
        side
    }

    pub fn make(&self, bucket: &str) {
        self.run(&["bucket", "create", bucket]);
        let versions =
            "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        self.put(&format!("/{bucket}?versioning"), versions);
    }

    pub fn server(&self) -> &Server {
        self.server.as_ref().unwrap()
    }

    pub fn kill(&mut self) {
        let server = self.server.take().unwrap();
        server.signal("KILL");
        server.end();
    }

    /// Restarts at the same address.
    pub fn start_again(&mut self) {
        let server = Server::start_with(
            self.home.path(),
            &["--s3-addr", &self.address],
            &[FEW_ATTEMPTS],
        )
        .unwrap();
        self.server = Some(server);
    }

    /// Defines another side as a site.
    pub fn know(&self, name: &str, other: &Side) {
        self.define(name, &format!("http://{}", other.address), other, &[]);
        self.run(&["site", "test", name]);
    }

    /// Defines a site with the keys of another side.
    pub fn define(&self, name: &str, endpoint: &str, other: &Side, more: &[&str]) {
        let secret = self.home.path().join(format!("{name}.secret"));
        std::fs::write(&secret, &other.root.secret_key).unwrap();
        let keys = [
            "--access-key",
            &other.root.access_key,
            "--secret-key-file",
            secret.to_str().unwrap(),
        ];
        self.run(
            &[
                &["site", "add", name, "--endpoint", endpoint],
                &keys[..],
                more,
            ]
            .concat(),
        );
    }

    pub fn run(&self, args: &[&str]) -> String {
        ok(self.home.path(), args)
    }

    pub fn fails(&self, args: &[&str]) -> (i32, String) {
        fails(self.home.path(), args)
    }

    /// Status and body.
    pub fn s3(&self, method: &str, path: &str, body: &str) -> (u16, String) {
        let (status, answer) = self.send(method, path, &[], body.as_bytes());
        let body = answer
            .split_once("\r\n\r\n")
            .map(|(_, body)| body.to_owned());
        (status, body.unwrap_or_default())
    }

    /// Status and whole response.
    pub fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> (u16, String) {
        let mut request = http::Request::builder().method(method).uri(path);
        for (name, value) in headers.iter().chain(&[("host", &*self.address)]) {
            request = request.header(*name, *value);
        }
        let (mut parts, ()) = request.body(()).unwrap().into_parts();
        let signer = Signer {
            access_key: &self.root.access_key,
            secret_key: &self.root.secret_key,
            region: "us-east-1",
            service: "s3",
        };
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap()
            .as_secs();
        let (method, uri) = (&parts.method, &parts.uri);
        signer
            .sign(method, uri, &mut parts.headers, "UNSIGNED-PAYLOAD", now)
            .unwrap();
        let headers = parts.headers.iter();
        let headers = headers.map(|(name, value)| (name.as_str(), value.to_str().unwrap()));
        let headers: Vec<_> = headers.collect();
        let answer = http_whole(&self.address, method.as_str(), path, &headers, body);
        (answer.split(' ').nth(1).unwrap().parse().unwrap(), answer)
    }

    pub fn put(&self, path: &str, body: &str) {
        let (status, said) = self.s3("PUT", path, body);
        assert_eq!(status, 200, "{path}: {said}");
    }

    pub fn delete(&self, path: &str) {
        let (status, said) = self.s3("DELETE", path, "");
        assert_eq!(status, 204, "{path}: {said}");
    }

    /// Uploads a multipart object, with gaps between the part numbers.
    pub fn upload(&self, path: &str, parts: &[&[u8]]) {
        let (_, begun) = self.s3("POST", &format!("{path}?uploads"), "");
        let id = Element::parse(&begun)
            .unwrap()
            .text_of("UploadId")
            .to_owned();
        let mut list = String::new();
        for (number, part) in (2..).step_by(3).zip(parts) {
            let place = format!("{path}?partNumber={number}&uploadId={id}");
            let (status, answer) = self.send("PUT", &place, &[], part);
            assert_eq!(status, 200, "{answer}");
            let etag = answer
                .lines()
                .find_map(|line| line.strip_prefix("etag: "))
                .unwrap();
            list.push_str(&format!(
                "<Part><PartNumber>{number}</PartNumber><ETag>{}</ETag></Part>",
                etag.trim()
            ));
        }
        let list = format!("<CompleteMultipartUpload>{list}</CompleteMultipartUpload>");
        let (status, said) = self.s3("POST", &format!("{path}?uploadId={id}"), &list);
        assert_eq!(status, 200, "{said}");
    }

    fn listed(&self, prefix: &str) -> Vec<Element> {
        let path = format!("/photos?versions&encoding-type=url&prefix={prefix}");
        let (status, said) = self.s3("GET", &path, "");
        assert_eq!(status, 200, "{said}");
        let lines = Element::parse(&said).unwrap().children.into_iter();
        lines
            .filter(|line| ["Version", "DeleteMarker"].contains(&&*line.name))
            .collect()
    }

    /// Versions and delete markers of `photos`, newest first within a key.
    pub fn versions(&self, prefix: &str) -> Vec<String> {
        let line = |line: &Element| {
            let (key, etag) = (url_decoded(line.text_of("Key")), line.text_of("ETag"));
            format!("{key} {} {etag} {}", line.name, line.text_of("Size"))
        };
        self.listed(prefix).iter().map(line).collect()
    }

    /// Ids of the versions of a key, newest first.
    pub fn ids(&self, key: &str) -> Vec<String> {
        let lines = self.listed("").into_iter();
        let lines = lines.filter(|line| url_decoded(line.text_of("Key")) == key);
        lines
            .map(|line| line.text_of("VersionId").to_owned())
            .collect()
    }
}
