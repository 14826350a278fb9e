//! A small range of a large object costs about its own size, on the disk and between servers.
#![cfg(target_os = "linux")]

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use minikv_tests::server::free_port;
use serde_json::Value;

use crate::process::signed::Key;
use crate::process::{Server, http, ok};

const KIB: usize = 1 << 10;
const SIZE: usize = 3 << 20;
const ENCRYPTED: (&str, &str) = ("x-amz-server-side-encryption", "AES256");

/// Sends S3 requests to a server that has the bucket `files`.
struct Client {
    key: Key,
    address: String,
    content: String,
}

impl Client {
    fn new(dir: &Path, server: &Server) -> Client {
        let line = |at: usize| format!("GET /items/{:08}\n", at * 2_654_435_761 % 99_999_989);
        let client = Client {
            key: Key::of_root(dir),
            address: server.s3.clone(),
            content: (0..SIZE / 20).map(line).collect(),
        };
        client.send("PUT", "/files", &[], "");
        client
    }

    fn send(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> String {
        let mut request = ::http::Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let body = body.as_bytes();
        let signed = self.key.sign_request(request, &self.address, "s3", body);
        let signed: Vec<_> = signed
            .iter()
            .map(|(name, value)| (&**name, &**value))
            .collect();
        let (status, response) = http(&self.address, method, path, &signed, body);
        assert!(status < 300, "{method} {path}: {response}");
        response
    }

    /// How much `counter` grows for a range. The median leaves out background work.
    fn cost(&self, path: &str, len: usize, step: usize, counter: impl Fn() -> usize) -> usize {
        let cost = |number: usize| {
            let (range, before) = (number * step..number * step + len, counter());
            let header = format!("bytes={}-{}", range.start, range.end - 1);
            let read = self.send("GET", path, &[("range", &header)], "");
            assert!(read == self.content[range], "{path}: wrong {header}");
            counter() - before
        };
        let mut costs: Vec<usize> = (0..21).map(cost).collect();
        costs.sort_unstable();
        costs[costs.len() / 2]
    }
}

/// Includes reads from the page cache.
fn bytes_read(server: &Server) -> usize {
    let io = std::fs::read_to_string(format!("/proc/{}/io", server.child.id())).unwrap();
    let count = io.lines().find_map(|line| line.strip_prefix("rchar: "));
    count.unwrap().parse().unwrap()
}

#[test]
fn small_range_reads_little_without_drives() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::spawn(dir.path(), &[], &[]).unwrap();
    let client = Client::new(dir.path(), &server);
    client.send("PUT", "/files/plain", &[], &client.content);
    client.send("PUT", "/files/encrypted", &[ENCRYPTED], &client.content);
    ok(dir.path(), &["bucket", "compression", "files", "zstd"]);
    client.send("PUT", "/files/zstd", &[], &client.content);
    for (path, len, step, limit) in [
        ("/files/plain", 4 * KIB, 104_729, 64 * KIB),
        ("/files/zstd", 4 * KIB, 104_729, 128 * KIB),
        ("/files/encrypted", 64 * KIB, 64 * KIB, 128 * KIB),
    ] {
        let read = client.cost(path, len, step, || bytes_read(&server));
        assert!((len..=limit).contains(&read), "{path}: {read} bytes");
    }
}

fn forward(mut from: TcpStream, mut to: TcpStream, count: Arc<AtomicUsize>) {
    std::thread::spawn(move || {
        let mut buffer = vec![0; 64 * KIB];
        while let Ok(len @ 1..) = from.read(&mut buffer) {
            count.fetch_add(len, Ordering::Relaxed);
            if to.write_all(&buffer[..len]).is_err() {
                break;
            }
        }
        // The other side may be closed already.
        let _ = to.shutdown(Shutdown::Both);
    });
}

/// Returns the address of a relay to `target`, and the number of bytes that have come back through it.
fn counting_relay(target: String) -> (String, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let count = Arc::<AtomicUsize>::default();
    let back = count.clone();
    std::thread::spawn(move || {
        for near in listener.incoming().flatten() {
            if let Ok(far) = TcpStream::connect(&target) {
                forward(
                    near.try_clone().unwrap(),
                    far.try_clone().unwrap(),
                    Arc::default(),
                );
                forward(far, near, back.clone());
            }
        }
    });
    (address, count)
}

#[test]
fn gateway_fetches_only_the_range() {
    let [dir, gateway_dir] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let rpc = format!("127.0.0.1:{}", free_port());
    let (relay, count) = counting_relay(rpc.clone());
    let args = ["--rpc-addr", &rpc, "--advertise-addr", &relay];
    let node = Server::spawn(dir.path(), &args, &[]).unwrap();
    let mut client = Client::new(dir.path(), &node);
    client.send("PUT", "/files/plain", &[], &client.content);
    client.send("PUT", "/files/encrypted", &[ENCRYPTED], &client.content);

    let token = ok(
        dir.path(),
        &["cluster", "token", "--role", "gateway", "--json"],
    );
    let token: Value = serde_json::from_str(&token).unwrap();
    let join = format!("{}@{relay}", token["token"].as_str().unwrap());
    let args = ["--role", "gateway", "--join", &join];
    let gateway = Server::spawn(gateway_dir.path(), &args, &[]).unwrap();
    client.address.clone_from(&gateway.s3);
    for (path, len, step, limit) in [
        ("/files/plain", 4 * KIB, 104_729, 16 * KIB),
        ("/files/encrypted", 64 * KIB, 64 * KIB, 128 * KIB),
    ] {
        let fetched = client.cost(path, len, step, || count.load(Ordering::Relaxed));
        assert!((len..=limit).contains(&fetched), "{path}: {fetched} bytes");
    }
}
