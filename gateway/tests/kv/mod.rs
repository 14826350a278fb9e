//! Tests a real server's key-value API with the requests that curl sends.

use crate::process;
use crate::process::signed;

mod access;
mod batch_costs;
mod default_bucket;
mod keys;
mod listeners;
mod metadata;
mod ranges;
mod renewals;
mod repeats;
mod transactions;
mod watch;
mod watch_values;
mod whole_transactions;

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use process::{Server, http_whole};
use serde_json::Value;
use signed::Key;
use tempfile::TempDir;

/// A server, and the root key for it.
struct World {
    home: TempDir,
    server: Server,
    root: Key,
}

struct Answer {
    status: u16,
    head: String,
    body: String,
}

impl Answer {
    fn header(&self, name: &str) -> Option<&str> {
        let lines = self.head.lines().skip(1);
        let mut lines = lines.filter_map(|line| line.split_once(": "));
        let found = lines.find(|(other, _)| other.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value)
    }

    fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|_| panic!("{} {}", self.head, self.body))
    }

    /// The revision of a write, or the ETag of a read.
    fn revision(&self) -> String {
        let tag = self
            .header("etag")
            .unwrap_or_else(|| panic!("{}: {}", self.head, self.body));
        tag.trim_matches('"').to_owned()
    }

    /// The error code of a rejection.
    fn code(&self) -> String {
        self.json()["error"]["code"].as_str().unwrap().to_owned()
    }
}

fn ask(address: &str, method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Answer {
    let whole = http_whole(address, method, path, headers, body);
    let (head, body) = whole.split_once("\r\n\r\n").unwrap();
    Answer {
        status: head.split(' ').nth(1).unwrap().parse().unwrap(),
        head: head.to_owned(),
        body: body.to_owned(),
    }
}

fn basic(key: &Key) -> String {
    let pair = format!("{}:{}", key.access_key, key.secret_key);
    format!("Basic {}", BASE64.encode(pair))
}

impl World {
    fn start(args: &[&str]) -> World {
        World::start_with(args, &[])
    }

    /// With these variables.
    fn start_with(args: &[&str], variables: &[(&str, &str)]) -> World {
        let home = tempfile::tempdir().unwrap();
        let server = Server::start_with(home.path(), args, variables).unwrap();
        let root = Key::of_root(home.path());
        World { home, server, root }
    }

    fn dir(&self) -> &Path {
        self.home.path()
    }

    /// With root's key and secret, as `curl -u` sends them.
    fn ask(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Answer {
        let secret = basic(&self.root);
        let headers = [&[("authorization", &*secret)][..], headers].concat();
        ask(&self.server.http, method, path, &headers, body)
    }

    fn get(&self, path: &str) -> Answer {
        self.ask("GET", path, &[], b"")
    }

    fn put(&self, path: &str, body: &str) -> String {
        let answer = self.ask("PUT", path, &[], body.as_bytes());
        assert_eq!(answer.status, 200, "{}", answer.body);
        assert_eq!(answer.json()["revision"], answer.revision());
        answer.revision()
    }

    /// Sends the document of `_txn`, `_batch` or `_get`.
    fn call(&self, call: &str, headers: &[(&str, &str)], document: &Value) -> Answer {
        let path = format!("/kv/v1/{call}");
        self.ask("POST", &path, headers, document.to_string().as_bytes())
    }

    /// The S3 port, with the root key.
    fn s3(&self, method: &str, path: &str, body: &[u8]) -> (u16, String) {
        self.root.send(&self.server.s3, "s3", method, path, body)
    }
}
