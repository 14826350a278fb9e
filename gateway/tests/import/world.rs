//! A store to copy from, a store to copy to, and a client for each.

use std::process::{Command, Output};

use bytes::Bytes;
use http::{HeaderMap, Method};
use minikv_client::body::CallBody;
use minikv_client::connection::{ConnectionArgs, Prefer, ServerConnection};
use minikv_client::{CliClient, ClientCall};
use minikv_config::Environment;
use minikv_service::outbound::xml::Element;
use serde_json::Value;

use crate::process::{Server, http_whole, minikv, text};

pub struct Store {
    pub dir: tempfile::TempDir,
    pub server: Server,
    client: CliClient,
}

impl Store {
    pub fn start(args: &[&str]) -> Store {
        let dir = tempfile::tempdir().unwrap();
        let server = Server::start(dir.path(), args);
        let data_dir = dir.path().join("minikv-data");
        let args = ConnectionArgs {
            data_dir: Some(data_dir),
            ..ConnectionArgs::default()
        };
        let target =
            ServerConnection::find(&args, &Environment::default(), Prefer::Environment).unwrap();
        Store {
            dir,
            server,
            client: CliClient::new(target).unwrap(),
        }
    }

    pub fn url(&self) -> String {
        self.server.ready["s3"].as_str().unwrap().to_owned()
    }

    /// Access key and secret key of root.
    pub fn keys(&self) -> (String, String) {
        let shown = crate::process::ok(self.dir.path(), &["credentials", "show", "--json"]);
        let shown: Value = serde_json::from_str(&shown).unwrap();
        let text = |name: &str| shown[name].as_str().unwrap().to_owned();
        (text("access_key"), text("secret_key"))
    }

    /// `path` is `BUCKET`, `BUCKET/KEY`, with `?name=value&…`.
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        headers: &[(&'static str, &str)],
        body: impl Into<Bytes>,
    ) -> (HeaderMap, Bytes) {
        let call = call(method.clone(), path, headers, body.into());
        let answer = self.client.send(call).await;
        answer.unwrap_or_else(|failure| panic!("{method} {path}: {}", failure.text()))
    }

    pub async fn put(&self, path: &str, headers: &[(&'static str, &str)], body: &str) -> HeaderMap {
        self.send(Method::PUT, path, headers, body.to_owned())
            .await
            .0
    }

    pub async fn get(&self, path: &str) -> (HeaderMap, Bytes) {
        self.send(Method::GET, path, &[], "").await
    }

    /// The object's headers from a HEAD, or `None` if it does not exist.
    pub async fn head(&self, path: &str) -> Option<HeaderMap> {
        let headers = [("x-amz-checksum-mode", "ENABLED")];
        let call = call(Method::HEAD, path, &headers, Bytes::new());
        Some(self.client.send(call).await.ok()?.0)
    }

    pub async fn xml(&self, path: &str) -> Element {
        let (_, body) = self.get(path).await;
        Element::parse(std::str::from_utf8(&body).unwrap()).unwrap()
    }

    /// Creates a bucket with versioning enabled.
    pub async fn versioned_bucket(&self, name: &str) {
        self.put(name, &[], "").await;
        let xml = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        self.put(&format!("{name}?versioning"), &[], xml).await;
    }

    /// Uploads a multipart object. `parts`: the number and size of each part.
    pub async fn upload(&self, path: &str, parts: &[(u32, usize)]) {
        let (_, begun) = self
            .send(Method::POST, &format!("{path}?uploads"), &[], "")
            .await;
        let begun = Element::parse(&text(&begun)).unwrap();
        let id = begun.text_of("UploadId");
        let mut list = String::new();
        for (number, size) in parts {
            let part = format!("{path}?partNumber={number}&uploadId={id}");
            let (head, _) = self
                .send(Method::PUT, &part, &[], vec![*number as u8; *size])
                .await;
            let etag = head["etag"].to_str().unwrap();
            list += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
        }
        let list = format!("<CompleteMultipartUpload>{list}</CompleteMultipartUpload>");
        self.send(Method::POST, &format!("{path}?uploadId={id}"), &[], list)
            .await;
    }

    /// A line for each version, as the bucket lists them.
    pub async fn versions(&self, bucket: &str) -> Vec<String> {
        let list = self.xml(&format!("{bucket}?versions")).await;
        let lines = list.children.iter().filter_map(|line| {
            let text = |name| line.text_of(name);
            match line.name.as_str() {
                "Version" => Some(format!("{} {} {}", text("Key"), text("Size"), text("ETag"))),
                "DeleteMarker" => Some(format!("{} deleted", text("Key"))),
                _ => None,
            }
        });
        lines.collect()
    }

    /// `minikv import` into this store, with the keys of the source in the environment.
    pub fn import_command(&self, from: &str, keys: (String, String), args: &[&str]) -> Command {
        let args = [&["import", "--from", from, "--json"], args].concat();
        let mut command = minikv(self.dir.path(), &args);
        command.env("HOME", self.dir.path());
        // A persistent fault is reported after a second.
        command.env("MINIKV_OUTBOUND_ATTEMPTS", "3");
        command.env("AWS_ACCESS_KEY_ID", keys.0);
        command.env("AWS_SECRET_ACCESS_KEY", keys.1);
        command
    }

    pub fn try_import(&self, source: &Store, args: &[&str]) -> Output {
        let mut command = self.import_command(&source.url(), source.keys(), args);
        command.output().unwrap()
    }

    /// Runs an import that must end with this exit code, and returns its error output.
    pub fn import_fails(&self, source: &Store, args: &[&str], code: i32) -> String {
        let done = self.try_import(source, args);
        let errors = text(&done.stderr);
        assert_eq!(done.status.code(), Some(code), "{errors}");
        errors
    }

    pub async fn delete(&self, path: &str) {
        self.send(Method::DELETE, path, &[], "").await;
    }

    /// The status of a GET without credentials.
    pub fn anonymous(&self, path: &str) -> u16 {
        let response = http_whole(&self.server.s3, "GET", path, &[], b"");
        response.split(' ').nth(1).unwrap().parse().unwrap()
    }

    /// Runs an import that must succeed, and returns the result for each bucket.
    pub fn import(&self, source: &Store, args: &[&str]) -> Vec<Value> {
        answers(&self.try_import(source, args))
    }
}

pub fn answers(done: &Output) -> Vec<Value> {
    let (out, err) = (text(&done.stdout), text(&done.stderr));
    assert!(done.status.success(), "{out}{err}");
    out.lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

fn call(method: Method, path: &str, headers: &[(&'static str, &str)], body: Bytes) -> ClientCall {
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
    let mut call = ClientCall::new(method).bucket(bucket);
    if !key.is_empty() {
        call = call.key(key);
    }
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        call = call.query(name, value);
    }
    for (name, value) in headers {
        call = call.header(name, *value);
    }
    call.content(CallBody::Bytes(body), None)
}

impl Store {
    /// The number of versions in a bucket, or 0 if the bucket does not exist.
    pub async fn copied(&self, bucket: &str) -> usize {
        match self.head(bucket).await {
            Some(_) => self.versions(bucket).await.len(),
            None => 0,
        }
    }
}
