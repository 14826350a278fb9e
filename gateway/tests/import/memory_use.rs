//! Memory does not grow with the number of objects.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Stdio;
use std::time::Duration;

use crate::import::world::{Store, answers};

const PAGE: u64 = 1_000;

/// A source whose bucket lists `pages` full pages, and that rejects all other requests.
fn endless(pages: u64) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            std::thread::spawn(move || answer(&stream.unwrap(), pages));
        }
    });
    url
}

fn answer(mut stream: &TcpStream, pages: u64) {
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    let first = lines.next().unwrap_or_default();
    lines.take_while(|line| !line.is_empty()).for_each(drop);
    let (status, body) = if first.contains("list-type=2") {
        let token = first.split("continuation-token=").nth(1);
        let page: u64 = token.map_or(0, |token| {
            token.split(['&', ' ']).next().unwrap().parse().unwrap()
        });
        let line = |at: u64| {
            format!(
                "<Contents><Key>a/rather/long/name/of/an/object/{at:012}</Key><Size>1</Size></Contents>"
            )
        };
        let lines: String = (page * PAGE..(page + 1) * PAGE).map(line).collect();
        let next = page + 1;
        let list = format!(
            "<ListBucketResult><IsTruncated>{}</IsTruncated><NextContinuationToken>{next}</NextContinuationToken>{lines}</ListBucketResult>",
            next < pages
        );
        ("200 OK", list)
    } else {
        let refusal = "<Error><Code>NotImplemented</Code></Error>";
        ("501 Not Implemented", refusal.to_owned())
    };
    let length = body.len();
    let head =
        format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n");
    // The client may have disconnected already.
    let _ = stream
        .write_all(head.as_bytes())
        .and_then(|()| stream.write_all(body.as_bytes()));
}

/// The process's peak memory in KiB. `None` after it has exited.
fn peak(pid: u32) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))?;
    line.trim().trim_end_matches(" kB").parse().ok()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn memory_does_not_grow_with_the_number_of_objects() {
    let here = Store::start(&[]);
    let peak_of = |pages: u64| {
        let args = ["--bucket", "box", "--no-settings", "--dry-run"];
        let keys = ("any".to_owned(), "key".to_owned());
        let mut import = here.import_command(&endless(pages), keys, &args);
        let import = import.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut import = import.spawn().unwrap();
        let mut most = 0;
        while import.try_wait().unwrap().is_none() {
            most = peak(import.id()).unwrap_or_default().max(most);
            std::thread::sleep(Duration::from_millis(5));
        }
        let done = answers(&import.wait_with_output().unwrap());
        assert_eq!(done[0]["listed"], pages * PAGE);
        most
    };
    let (few, many) = (peak_of(20), peak_of(200));
    // Names alone would take 9 MiB more.
    assert!(few > 0 && many < few + 4 * 1024, "{few} KiB, {many} KiB");
}
