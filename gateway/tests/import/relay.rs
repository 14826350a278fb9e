//! A relay in front of a real server that injects the faults a test requests. It is also an HTTP
//! proxy.
#![allow(
    dead_code,
    clippy::disallowed_types,
    reason = "real sockets; each test binary uses a part of this file"
)]

use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use crate::process::signed::Key;

#[derive(Clone, Debug)]
pub enum Action {
    Forward,
    /// Forwards, and removes the response headers that begin with this.
    Hide(&'static str),
    /// Status, S3 code, and header lines.
    Fail(u16, &'static str, String),
    /// Responds with 200 and this body.
    Respond(String),
    /// Closes the connection without forwarding.
    Reset,
    /// Forwards, and closes the connection without a response.
    LoseResponse,
    /// Closes the connection before the last byte of the response.
    Truncate,
    Hang,
    /// Stays silent before the last byte of the response.
    StallBody,
    /// Pauses between the head and the body of the response.
    DelayBody,
    /// Like `DelayBody`, but closes the connection after this many bytes of the body.
    DelayAndCut(usize),
    /// Changes the last byte of the response.
    Corrupt,
}

/// Holds requests until enough of them are in progress at the same time.
pub struct Gathering {
    /// `None` once a request has waited in vain.
    missing: Mutex<Option<usize>>,
    changed: Condvar,
}

impl Gathering {
    pub fn new(requests: usize) -> Arc<Gathering> {
        Arc::new(Gathering {
            missing: Mutex::new(Some(requests)),
            changed: Condvar::new(),
        })
    }

    pub fn join(&self) -> Action {
        let mut missing = self.missing.lock().unwrap();
        *missing = missing.map(|missing| missing.saturating_sub(1));
        self.changed.notify_all();
        let is_open = |missing: &mut Option<usize>| *missing > Some(0);
        let waited = self
            .changed
            .wait_timeout_while(missing, Duration::from_secs(20), is_open);
        let (mut missing, waited) = waited.unwrap();
        if waited.timed_out() {
            *missing = None;
        }
        Action::Forward
    }

    pub fn is_complete(&self) -> bool {
        *self.missing.lock().unwrap() == Some(0)
    }
}

pub fn fail(status: u16, code: &'static str) -> Action {
    Action::Fail(status, code, String::new())
}

/// The faults that need no timeout.
pub fn quick_faults() -> Vec<Action> {
    vec![
        fail(500, "InternalError"),
        fail(502, ""),
        fail(503, "SlowDown"),
        fail(504, ""),
        Action::Reset,
        Action::LoseResponse,
        Action::Truncate,
    ]
}

pub struct Relay {
    /// Host and port.
    pub address: String,
    heads: Arc<Mutex<Vec<String>>>,
}

impl Relay {
    /// `decide` gets the head of each request. The relay ends with the process.
    pub fn start(upstream: &str, decide: impl Fn(&str) -> Action + Send + Sync + 'static) -> Relay {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let heads = Arc::new(Mutex::new(Vec::new()));
        let (seen, upstream) = (heads.clone(), upstream.to_owned());
        let decide = Arc::new(move |head: &str| {
            seen.lock().unwrap().push(head.to_owned());
            decide(head)
        });
        std::thread::spawn(move || {
            for client in listener.incoming() {
                let (decide, upstream) = (decide.clone(), upstream.clone());
                // An error means that the client or the server has closed the connection.
                std::thread::spawn(move || serve(&client?, &upstream, &*decide));
            }
        });
        Relay { address, heads }
    }

    /// The first attempt of each different call fails. `fault` gets the number of the call.
    pub fn failing_each_call(
        upstream: &str,
        fault: impl Fn(usize, &str) -> Action + Send + Sync + 'static,
    ) -> Relay {
        let calls = Mutex::new(BTreeSet::new());
        Relay::start(upstream, move |head| {
            // An upload that starts over has another id.
            let line = head
                .lines()
                .next()
                .unwrap()
                .split("uploadId=")
                .next()
                .unwrap();
            let range = head.lines().find(|line| line.starts_with("range:"));
            let mut calls = calls.lock().unwrap();
            if calls.insert(format!("{line} {range:?}")) {
                fault(calls.len(), line)
            } else {
                Action::Forward
            }
        })
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// The flags of a command that connects through the relay.
    pub fn flags(&self, key: &Key) -> String {
        let (url, id, secret) = (self.url(), &key.access_key, &key.secret_key);
        format!("--endpoint {url} --access-key {id} --secret-key={secret}")
    }

    /// The heads of all requests so far.
    pub fn heads(&self) -> Vec<String> {
        self.heads.lock().unwrap().clone()
    }
}

fn serve(
    mut client: &TcpStream,
    upstream: &str,
    decide: &dyn Fn(&str) -> Action,
) -> io::Result<()> {
    let mut reader = BufReader::new(client);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head)? == 0 {
            return Ok(());
        }
    }
    let action = decide(&head);
    if head.starts_with("CONNECT ") {
        return tunnel(client, &TcpStream::connect(upstream)?);
    }
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    reader.read_exact(&mut body)?;
    let hang = move || io::copy(&mut { client }, &mut io::sink()).map(drop);
    let response = match &action {
        Action::Reset => return Ok(()),
        Action::Respond(body) => {
            format!("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{body}").into_bytes()
        }
        Action::Hang => return hang(),
        Action::Fail(status, code, headers) => {
            let body = format!("<Error><Code>{code}</Code></Error>");
            let length = body.len();
            let body = if head.starts_with("HEAD ") { "" } else { &body };
            format!("HTTP/1.1 {status} Error\r\nconnection: close\r\ncontent-length: {length}\r\n{headers}\r\n{body}").into_bytes()
        }
        _ => forward(&head, &body, upstream)?,
    };
    match action {
        Action::LoseResponse => Ok(()),
        Action::Truncate => client.write_all(&response[..response.len() - 1]),
        Action::StallBody => client
            .write_all(&response[..response.len() - 1])
            .and_then(|()| hang()),
        Action::DelayBody | Action::DelayAndCut(_) => {
            let (head, body) = response.split_at(head_len(&response) + 4);
            client.write_all(head)?;
            std::thread::sleep(Duration::from_millis(700));
            match action {
                Action::DelayAndCut(len) => client.write_all(&body[..len]),
                _ => client.write_all(body),
            }
        }
        Action::Corrupt => {
            let (last, rest) = response.split_last().unwrap();
            client.write_all(&[rest, &[!last]].concat())
        }
        Action::Hide(prefix) => {
            let end = head_len(&response);
            let head = String::from_utf8_lossy(&response[..end]);
            let shown: Vec<&str> = head
                .lines()
                .filter(|line| !line.starts_with(prefix))
                .collect();
            client.write_all(&[shown.join("\r\n").as_bytes(), &response[end..]].concat())
        }
        _ => client.write_all(&response),
    }
}

fn head_len(response: &[u8]) -> usize {
    let mut candidates = response.windows(4);
    candidates.position(|bytes| bytes == b"\r\n\r\n").unwrap()
}

fn forward(head: &str, body: &[u8], upstream: &str) -> io::Result<Vec<u8>> {
    let (method, rest) = head.split_once(' ').unwrap();
    // A request to a proxy names the server in its first line.
    let rest = rest
        .strip_prefix("http://")
        .map_or(rest, |absolute| &absolute[absolute.find('/').unwrap()..]);
    let head = format!("{method} {}\r\nconnection: close\r\n\r\n", rest.trim_end());
    let mut server = TcpStream::connect(upstream)?;
    server.write_all(&[head.as_bytes(), body].concat())?;
    let mut response = Vec::new();
    server.read_to_end(&mut response)?;
    Ok(response)
}

fn tunnel(mut client: &TcpStream, server: &TcpStream) -> io::Result<()> {
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
    let pump = |mut from: &TcpStream, mut to: &TcpStream| {
        let copied = io::copy(&mut from, &mut to);
        to.shutdown(Shutdown::Write).and(copied.map(drop))
    };
    std::thread::scope(|scope| {
        scope.spawn(|| pump(server, client));
        pump(client, server)
    })
}
