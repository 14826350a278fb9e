//! `get`, `cp` and `export` read a large object in several ranges if one connection is slow.

use std::fs;
use std::path::Path;
use std::process::Output;

use minikv_model::object::checksum::{Algorithm, Checksum};
use tempfile::TempDir;

use crate::groups::cli;
use crate::import::relay::{Action, Gathering, Relay, fail};
use crate::process::signed::Key;
use crate::process::{Server, http_whole, run, text};

const MIB: usize = 1 << 20;

/// The bucket `demo` has the object `large`.
struct Store {
    server: Server,
    home: TempDir,
    content: Vec<u8>,
}

impl Store {
    fn start() -> Store {
        let home = tempfile::tempdir().unwrap();
        let server = Server::start(home.path(), &[]);
        // With a prime period, a misplaced range has other bytes.
        let period = Vec::from_iter((0..100_003_u32).map(|at| (at % 251) as u8));
        let content = period.repeat(18 * MIB / period.len() + 1);
        fs::write(home.path().join("large"), &content).unwrap();
        fs::write(home.path().join("newer"), "newer").unwrap();
        cli(home.path(), "put demo/large large");
        Store {
            server,
            home,
            content,
        }
    }

    /// A relay on which whole objects arrive slowly. `decide` gets the start of each range, and
    /// whether it is open-ended.
    fn slow(&self, decide: impl Fn(usize, bool) -> Action + Send + Sync + 'static) -> Relay {
        Relay::start(&self.server.s3, move |head| {
            let mut lines = head.lines();
            match lines.find_map(|line| line.strip_prefix("range: bytes=")?.split_once('-')) {
                Some((start, last)) => decide(start.parse().unwrap(), last.is_empty()),
                None if head.starts_with("GET /demo/") => Action::DelayBody,
                None => Action::Forward,
            }
        })
    }

    fn run(&self, relay: &Relay, line: &str) -> Output {
        let line = format!("{line} {}", relay.flags(&Key::of_root(self.home.path())));
        run(self.home.path(), &Vec::from_iter(line.split(' ')))
    }

    /// What a successful command has written to `file`, or to standard output for `-`.
    #[track_caller]
    fn download(&self, relay: &Relay, line: &str, file: &str) -> Vec<u8> {
        let output = self.run(relay, line);
        assert!(output.status.success(), "{line}: {}", text(&output.stderr));
        match file {
            "-" => output.stdout,
            file => fs::read(self.home.path().join(file)).unwrap(),
        }
    }

    #[track_caller]
    fn assert_fails(&self, relay: &Relay, line: &str, message: &str) {
        let output = self.run(relay, line);
        let error = text(&output.stderr);
        assert!(!output.status.success(), "{line}");
        assert!(error.contains(message), "{line}: {error}");
    }

    /// Uploads the content with a composite checksum, in parts that are split at these offsets.
    fn upload_in_parts(&self, key: &str, splits: [usize; 2]) {
        let (root, address) = (Key::of_root(self.home.path()), &*self.server.s3);
        let send = |method: &str, query: &str, (name, value): (&str, &str), body: &[u8]| {
            let path = format!("/demo/{key}?{query}");
            let request = http::Request::builder().method(method).uri(&path);
            let headers = root.sign_request(request.header(name, value), address, "s3", body);
            let headers = Vec::from_iter(headers.iter().map(|(name, value)| (&**name, &**value)));
            http_whole(address, method, &path, &headers, body)
        };
        let between = |text: String, start: &str, end: char| {
            let (_, rest) = text.split_once(start).unwrap();
            rest.split_once(end).unwrap().0.to_owned()
        };
        let begun = send(
            "POST",
            "uploads=",
            ("x-amz-checksum-algorithm", "CRC32"),
            b"",
        );
        let upload = format!("uploadId={}", between(begun, "<UploadId>", '<'));
        let (bounds, mut parts) = ([0, splits[0], splits[1], self.content.len()], String::new());
        for number in 1..=3 {
            let body = &self.content[bounds[number - 1]..bounds[number]];
            let sum = Checksum::full(Algorithm::Crc32, Algorithm::Crc32.of(body)).text();
            let query = format!("partNumber={number}&{upload}");
            let stored = send("PUT", &query, ("x-amz-checksum-crc32", &sum), body);
            let etag = between(stored, "etag: ", '\r');
            parts += &format!(
                "<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag><ChecksumCRC32>{sum}</ChecksumCRC32></Part>"
            );
        }
        let parts = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        let done = send(
            "POST",
            &upload,
            ("content-type", "text/xml"),
            parts.as_bytes(),
        );
        assert!(done.contains("COMPOSITE"), "{done}");
    }
}

/// Only the first range of a download is served.
fn is_later(start: usize) -> bool {
    start >= 8 * MIB
}

fn names(dir: &Path) -> Vec<String> {
    let names = fs::read_dir(dir).unwrap();
    Vec::from_iter(names.map(|entry| entry.unwrap().file_name().into_string().unwrap()))
}

#[test]
#[ignore = "slow"]
fn slow_download_uses_several_connections_and_survives_their_failure() {
    let store = Store::start();
    for (line, file) in [
        ("cp s3://demo/large copy", "copy"),
        ("get demo/large got", "got"),
        ("get demo/large", "-"),
        ("export demo out", "out/large"),
    ] {
        let ranges = Gathering::new(4);
        let arrivals = ranges.clone();
        let relay = store.slow(move |_, _| arrivals.join());
        assert!(
            store.download(&relay, line, file) == store.content,
            "{line}"
        );
        assert!(ranges.is_complete(), "{line}");
    }

    let without_ranges = store.slow(|_, _| fail(501, "NotImplemented"));
    assert!(store.download(&without_ranges, "get demo/large", "-") == store.content);
    let failing_later = store.slow(|start, is_rest| {
        if is_later(start) && !is_rest {
            Action::Respond("short".to_owned())
        } else {
            Action::Forward
        }
    });
    assert!(store.download(&failing_later, "get demo/large", "-") == store.content);
}

#[test]
#[ignore = "slow"]
fn download_continues_if_its_first_response_breaks() {
    let store = Store::start();
    store.upload_in_parts("uneven", [7 * MIB, 13 * MIB]);
    let breaking = Relay::start(&store.server.s3, |head| {
        if head.contains("partNumber=") {
            fail(501, "NotImplemented")
        } else if head.starts_with("GET /demo/") && !head.contains("range:") {
            Action::DelayAndCut(2 * MIB)
        } else {
            Action::Forward
        }
    });
    // The first breaks as ranges take over. The second cannot be split, because its parts are unknown.
    for line in ["get demo/large", "get demo/uneven"] {
        let content = store.download(&breaking, line, "-");
        assert!(content == store.content, "{line}");
    }
}

#[test]
#[ignore = "slow"]
fn corrupt_range_fails_the_download_and_keeps_the_old_file() {
    let store = Store::start();
    store.upload_in_parts("uneven", [7 * MIB, 13 * MIB]);
    let dir = store.home.path().join("out");
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("file"), "old").unwrap();
    let corrupting = store.slow(|_, _| Action::Corrupt);
    for (key, algorithm) in [("large", "CRC64NVME"), ("uneven", "CRC32")] {
        let (line, message) = (
            format!("cp s3://demo/{key} out/file"),
            format!("the download is corrupt: its {algorithm} is"),
        );
        store.assert_fails(&corrupting, &line, &message);
        assert_eq!(names(&dir), ["file"]);
        assert_eq!(fs::read(dir.join("file")).unwrap(), b"old");
    }
    let intact = store.slow(|_, _| Action::Forward);
    assert!(store.download(&intact, "get demo/uneven", "-") == store.content);
}

#[test]
#[ignore = "slow"]
fn object_that_is_replaced_during_its_download_is_never_mixed() {
    let store = Store::start();
    let dir = store.home.path().to_owned();
    let replacing = store.slow(move |start, is_rest| {
        if is_rest {
            cli(&dir, "put demo/large newer");
        } else if is_later(start) {
            return fail(412, "PreconditionFailed");
        }
        Action::Forward
    });
    let dir = store.home.path();
    let restarted = store.download(&replacing, "get demo/large file", "file");
    assert!(restarted == b"newer");

    cli(dir, "put demo/large large");
    let message = "replaced or deleted during the download";
    store.assert_fails(&replacing, "get demo/large", message);

    cli(dir, "bucket versioning demo enable");
    cli(dir, "put demo/large large");
    assert!(store.download(&replacing, "get demo/large", "-") == store.content);
}
