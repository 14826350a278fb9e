//! Sources that minikv cannot imitate: without versions, with non-MD5 ETags, with corruption in
//! transit, or with garbage responses.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::import::world::{Store, answers};
use crate::process::text;

/// A store with one bucket, `box`, that has a policy and supports only ListObjectsV2, GET and HEAD.
struct Strange {
    url: String,
}

struct Object {
    key: &'static str,
    etag: &'static str,
    body: Vec<u8>,
    /// This many responses have a flipped bit.
    damaged: AtomicU32,
    /// Responses end before their last byte.
    is_cut: bool,
}

impl Object {
    fn new(key: &'static str, etag: &'static str, body: Vec<u8>) -> Object {
        Object {
            key,
            etag,
            body,
            damaged: AtomicU32::new(0),
            is_cut: false,
        }
    }
}

impl Strange {
    fn start(objects: Vec<Object>) -> Strange {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let objects = Arc::new(objects);
        // It ends with the process.
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let objects = objects.clone();
                std::thread::spawn(move || answer(&stream.unwrap(), &objects));
            }
        });
        Strange { url }
    }
}

fn answer(mut stream: &TcpStream, objects: &[Object]) {
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    let first = lines.next().unwrap_or_default();
    let headers: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let mut words = first.split(' ');
    let (method, uri) = (words.next().unwrap(), words.next().unwrap_or_default());
    let (path, query) = uri.split_once('?').unwrap_or((uri, ""));
    let mut write = |status: &str, headers: &str, body: &[u8]| {
        let length = body.len();
        let head = format!(
            "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n{headers}\r\n"
        );
        let body = if method == "HEAD" { &[] } else { body };
        // The client may have disconnected already.
        let _ = stream
            .write_all(head.as_bytes())
            .and_then(|()| stream.write_all(body));
    };
    if path == "/box" && query.contains("list-type=2") {
        let line = |object: &Object| {
            format!(
                "<Contents><Key>{}</Key><Size>{}</Size><ETag>\"{}\"</ETag><LastModified>2020-01-02T03:04:05.678Z</LastModified></Contents>",
                object.key,
                object.body.len(),
                object.etag
            )
        };
        let lines: String = objects.iter().map(line).collect();
        let list =
            format!("<ListBucketResult><IsTruncated>false</IsTruncated>{lines}</ListBucketResult>");
        return write("200 OK", "", list.as_bytes());
    }
    if path == "/box" && query.contains("policy") {
        return write("200 OK", "", b"{\"Statement\": []}");
    }
    let Some(object) = objects
        .iter()
        .find(|object| path == format!("/box/{}", object.key))
    else {
        let error = "<Error><Code>NotImplemented</Code><Message>no</Message></Error>";
        return write("501 Not Implemented", "", error.as_bytes());
    };
    let told = format!(
        "etag: \"{}\"\r\nlast-modified: Thu, 02 Jan 2020 03:04:05 GMT\r\n",
        object.etag
    );
    let range = headers.iter().find_map(|line| {
        let (first, last) = line.strip_prefix("range: bytes=")?.split_once('-')?;
        Some(first.parse::<usize>().ok()?..last.parse::<usize>().ok()? + 1)
    });
    let mut body = object.body[range.unwrap_or(0..object.body.len())].to_vec();
    let again = |left: u32| left.checked_sub(1);
    if object
        .damaged
        .try_update(Ordering::Relaxed, Ordering::Relaxed, again)
        .is_ok()
    {
        body[0] ^= 1;
    }
    if object.is_cut && method == "GET" {
        let head = format!(
            "HTTP/1.1 200 OK\r\n{told}content-length: {}\r\n\r\n",
            body.len()
        );
        body.pop();
        let _ = stream
            .write_all(head.as_bytes())
            .and_then(|()| stream.write_all(&body));
        return;
    }
    write("200 OK", &told, &body);
}

fn keys() -> (String, String) {
    ("any".to_owned(), "key".to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn any_store_that_lists_and_reads_is_a_source() {
    let here = Store::start(&[]);
    let mib = 1 << 20;
    let damaged = Object::new("damaged", "9dd4e461268c8034f5c8564e155c67a6", b"x".to_vec());
    damaged.damaged.store(1, Ordering::Relaxed);
    let objects = vec![
        damaged,
        // It has two parts of 8 and 1 MiB, which the store does not report.
        Object::new(
            "parts",
            "00000000000000000000000000000000-2",
            vec![7; 9 * mib],
        ),
        Object::new("strange", "0x8D4BCC2E4835CD0", b"abc".to_vec()),
    ];
    let source = Strange::start(objects);
    let import = || {
        let args = ["--bucket", "box", "--no-settings"];
        let mut import = here.import_command(&source.url, keys(), &args);
        answers(&import.output().unwrap())[0].clone()
    };
    assert_eq!(import()["copied"], 3);
    assert_eq!(here.get("box/damaged").await.1, "x");
    assert_eq!(here.get("box/strange").await.1, "abc");
    assert!(here.get("box/parts").await.1 == vec![7; 9 * mib]);
    let second = import();
    assert_eq!(
        (&second["copied"], &second["present"]),
        (&0.into(), &3.into())
    );
}

/// An unreadable object does not block the others. It is reported at the end, along with anything
/// that minikv does not support.
#[tokio::test(flavor = "multi_thread")]
async fn items_that_cannot_be_copied_are_reported_at_the_end() {
    let here = Store::start(&[]);
    let mut cut = Object::new("cut", "900150983cd24fb0d6963f7d28e17f72", b"abc".to_vec());
    cut.is_cut = true;
    let good = Object::new("good", "900150983cd24fb0d6963f7d28e17f72", b"abc".to_vec());
    let source = Strange::start(vec![cut, good]);
    let mut import = here.import_command(&source.url, keys(), &["--bucket", "box"]);
    let done = import.output().unwrap();
    assert_eq!(done.status.code(), Some(1));
    assert_eq!(here.get("box/good").await.1, "abc");
    assert!(here.head("box/cut").await.is_none());
    let line: serde_json::Value = serde_json::from_slice(&done.stdout).unwrap();
    assert_eq!((&line["copied"], &line["failed"]), (&1.into(), &1.into()));
    let end = text(&done.stderr);
    let end: serde_json::Value = serde_json::from_str(end.lines().last().unwrap()).unwrap();
    let words = end["error"]["message"].as_str().unwrap();
    for named in [
        "2 not copied",
        "box/cut: ",
        "policy of bucket box: Could not parse the policy",
    ] {
        assert!(words.contains(named), "{words}");
    }
}

/// A server that returns one fixed response for listings, and another for everything else.
fn parrot(listing: &'static str, other: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let stream = stream.unwrap();
            let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let is_listing = lines.next().unwrap_or_default().contains("list-type=2");
            lines.take_while(|line| !line.is_empty()).for_each(drop);
            let answer = if is_listing { listing } else { other };
            let _ = (&stream).write_all(answer.as_bytes());
        }
    });
    url
}

/// Each import fails with a message, and creates nothing at the destination.
#[tokio::test(flavor = "multi_thread")]
async fn source_that_is_not_an_object_store_is_rejected() {
    let here = Store::start(&[]);
    let html = "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n<html><body>Welcome</body></html>";
    let json = "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{\"hello\": 1}";
    let deep = "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n<a><a><a><a><a><a><a><a><a><a><a><a><a><a><a><a><a><a><a><a>";
    let bytes = "\0\u{1}\u{2} not HTTP at all\r\n\r\n";
    for (answer, code) in [(html, 1), (json, 1), (deep, 1), (bytes, 6), ("", 6)] {
        let url = parrot(answer, answer);
        for args in [&[][..], &["--bucket", "box"]] {
            let done = here.import_command(&url, keys(), args).output().unwrap();
            let words = text(&done.stderr);
            assert_eq!(
                done.status.code(),
                Some(code),
                "{answer:?} {args:?}: {words}"
            );
            assert!(words.contains("message"), "{words}");
        }
    }
    assert!(here.head("box").await.is_none());
}

/// Without a limit, it would be read forever.
#[tokio::test(flavor = "multi_thread")]
async fn endless_listing_is_detected() {
    let here = Store::start(&[]);
    let answer = "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n<ListBucketResult><IsTruncated>true</IsTruncated>\
        <NextContinuationToken>again</NextContinuationToken><Contents><Key>a</Key><Size>0</Size></Contents></ListBucketResult>";
    let no =
        "HTTP/1.1 501 No\r\nconnection: close\r\n\r\n<Error><Code>NotImplemented</Code></Error>";
    let url = parrot(answer, no);
    let args = ["--bucket", "box", "--no-settings", "--dry-run"];
    let done = here.import_command(&url, keys(), &args).output().unwrap();
    let words = text(&done.stderr);
    assert!(words.contains("repeats itself"), "{words}");
    assert_eq!(done.status.code(), Some(1));
}
