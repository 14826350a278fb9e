//! A webhook on this machine that records what it receives, and can be stopped and restarted.
#![allow(dead_code, reason = "each test uses another part")]

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::Value;

#[derive(Clone, Debug)]
pub struct Sent {
    pub head: String,
    pub body: Value,
}

impl Sent {
    /// Name of the event, and key.
    pub fn event(&self) -> String {
        let record = &self.body["Records"][0];
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let (name, key) = (&record["eventName"], &record["s3"]["object"]["key"]);
        format!("{} {}", text(name).replace("s3:", ""), text(key))
    }

    pub fn sequencer(&self) -> String {
        let object = &self.body["Records"][0]["s3"]["object"];
        object["sequencer"].as_str().unwrap_or_default().to_owned()
    }
}

#[derive(Default)]
struct Shared {
    sent: Mutex<Vec<Sent>>,
    open: Mutex<Vec<TcpStream>>,
    /// The status of its responses.
    status: AtomicU16,
    is_dead: AtomicBool,
}

pub struct Receiver {
    pub port: u16,
    shared: Arc<Shared>,
    accepting: Option<JoinHandle<()>>,
}

impl Receiver {
    pub fn start() -> Receiver {
        Receiver::start_at(0)
    }

    pub fn start_at(port: u16) -> Receiver {
        let listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let shared = Arc::new(Shared {
            status: AtomicU16::new(200),
            ..Shared::default()
        });
        let accepting = std::thread::spawn({
            let shared = shared.clone();
            move || {
                for stream in listener.incoming().map_while(Result::ok) {
                    if shared.is_dead.load(Ordering::SeqCst) {
                        return;
                    }
                    shared.open.lock().push(stream.try_clone().unwrap());
                    let shared = shared.clone();
                    std::thread::spawn(move || while serve(&stream, &shared).is_some() {});
                }
            }
        });
        Receiver {
            port,
            shared,
            accepting: Some(accepting),
        }
    }

    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}/events", self.port)
    }

    pub fn answer(&self, status: u16) {
        self.shared.status.store(status, Ordering::SeqCst);
    }

    pub fn sent(&self) -> Vec<Sent> {
        self.shared.sent.lock().clone()
    }

    pub fn events(&self) -> Vec<String> {
        self.sent().iter().map(Sent::event).collect()
    }

    /// Waits until each event has arrived as often as it is listed, in any order. A redelivery does not count.
    pub fn expect(&self, events: &[&str]) {
        let began = Instant::now();
        loop {
            let sent = self.sent();
            let came: BTreeSet<_> = sent
                .iter()
                .map(|one| (one.event(), one.sequencer()))
                .collect();
            let has_arrived = |event: &&str| {
                let listed = events.iter().filter(|other| *other == event).count();
                came.iter().filter(|(name, _)| name == event).count() >= listed
            };
            if events.iter().all(has_arrived) {
                return;
            }
            let waited = began.elapsed();
            assert!(
                waited < Duration::from_secs(60),
                "{came:?} lacks some of {events:?}"
            );
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.shared.is_dead.store(true, Ordering::SeqCst);
        // Wake the listener so that it exits.
        drop(TcpStream::connect(("127.0.0.1", self.port)));
        if let Some(accepting) = self.accepting.take() {
            accepting.join().unwrap();
        }
        for stream in self.shared.open.lock().drain(..) {
            let _ = stream.shutdown(std::net::Shutdown::Both);
        }
    }
}

/// Serves one request of a connection. `None` if there are no more.
fn serve(stream: &TcpStream, shared: &Shared) -> Option<()> {
    let mut reader = BufReader::new(stream);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head).ok()? == 0 {
            return None;
        }
    }
    let length = head.lines().find_map(|line| {
        let (name, value) = line.split_once(": ")?;
        name.eq_ignore_ascii_case("content-length")
            .then(|| value.parse().ok())?
    });
    let mut body = vec![0; length?];
    reader.read_exact(&mut body).ok()?;
    let status = shared.status.load(Ordering::SeqCst);
    if status == 200 {
        let body = serde_json::from_slice(&body).unwrap();
        shared.sent.lock().push(Sent { head, body });
    }
    let answer = format!("HTTP/1.1 {status} Said\r\ncontent-length: 0\r\n\r\n");
    (&*stream).write_all(answer.as_bytes()).ok()
}
