//! A collector on this machine that records the spans it receives, and can reject them, be slow or
//! go offline.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use minikv_tests::Poller;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use parking_lot::Mutex;
use prost::Message;

#[derive(Default)]
struct Shared {
    heads: Mutex<Vec<String>>,
    resource: Mutex<Vec<KeyValue>>,
    spans: Mutex<Vec<Span>>,
    asked: AtomicU64,
    empty: AtomicU64,
    /// The status of its responses.
    status: AtomicU16,
    /// The delay before each response.
    delay_ms: AtomicU64,
    /// The header lines and the body of its responses.
    details: Mutex<(&'static str, Vec<u8>)>,
    is_dead: AtomicBool,
}

pub struct Collector {
    pub port: u16,
    shared: Arc<Shared>,
    accepting: Option<JoinHandle<()>>,
}

impl Collector {
    pub fn start() -> Collector {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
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
                    let shared = shared.clone();
                    std::thread::spawn(move || while serve(&stream, &shared).is_some() {});
                }
            }
        });
        Collector {
            port,
            shared,
            accepting: Some(accepting),
        }
    }

    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    pub fn answer(&self, status: u16, after: Duration) {
        self.shared.status.store(status, Ordering::SeqCst);
        let delay = after.as_millis() as u64;
        self.shared.delay_ms.store(delay, Ordering::SeqCst);
    }

    pub fn respond_with(&self, headers: &'static str, body: Vec<u8>) {
        *self.shared.details.lock() = (headers, body);
    }

    /// The number of messages received, including rejected ones.
    pub fn asked(&self) -> u64 {
        self.shared.asked.load(Ordering::SeqCst)
    }

    /// The number of accepted messages that had no spans.
    pub fn empty_messages(&self) -> u64 {
        self.shared.empty.load(Ordering::SeqCst)
    }

    /// The head of the last message.
    pub fn head(&self) -> String {
        self.shared.heads.lock().last().cloned().unwrap()
    }

    pub fn resource(&self, name: &str) -> Option<String> {
        text(&self.shared.resource.lock(), name)
    }

    pub fn spans(&self) -> Vec<Span> {
        self.shared.spans.lock().clone()
    }

    /// Waits for a matching span, and returns it with its children.
    pub fn wait(&self, fits: impl Fn(&Span) -> bool) -> (Span, Vec<Span>) {
        Poller::within_secs(30)
            .every_ms(20)
            .until_blocking("a matching span arrives", || {
                let spans = self.spans();
                if let Some(found) = spans.iter().find(|span| fits(span)) {
                    let children = spans
                        .iter()
                        .filter(|span| span.parent_span_id == found.span_id);
                    return Ok((found.clone(), children.cloned().collect()));
                }
                let names: Vec<&str> = spans.iter().map(|span| &*span.name).collect();
                Err(format!("{names:?}"))
            })
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        self.shared.is_dead.store(true, Ordering::SeqCst);
        // Wake the listener so that it exits.
        drop(TcpStream::connect(("127.0.0.1", self.port)));
        if let Some(accepting) = self.accepting.take() {
            accepting.join().unwrap();
        }
    }
}

/// The value of an attribute, as text.
pub fn text(attributes: &[KeyValue], name: &str) -> Option<String> {
    let found = attributes.iter().find(|one| one.key == name)?;
    match found.value.as_ref()?.value.as_ref()? {
        Value::StringValue(text) => Some(text.clone()),
        Value::IntValue(number) => Some(number.to_string()),
        other => panic!("{name} is {other:?}"),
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
    shared.asked.fetch_add(1, Ordering::SeqCst);
    let delay = shared.delay_ms.load(Ordering::SeqCst);
    std::thread::sleep(Duration::from_millis(delay));
    let status = shared.status.load(Ordering::SeqCst);
    if status == 200 {
        let message = ExportTraceServiceRequest::decode(&*body).unwrap();
        for of_resource in message.resource_spans {
            *shared.resource.lock() = of_resource.resource.unwrap().attributes;
            for of_scope in of_resource.scope_spans {
                shared
                    .empty
                    .fetch_add(u64::from(of_scope.spans.is_empty()), Ordering::SeqCst);
                shared.spans.lock().extend(of_scope.spans);
            }
        }
        shared.heads.lock().push(head);
    }
    let (headers, body) = shared.details.lock().clone();
    let head = format!(
        "HTTP/1.1 {status} Said\r\n{headers}content-length: {}\r\n\r\n",
        body.len()
    );
    (&*stream)
        .write_all(&[head.into_bytes(), body].concat())
        .ok()
}
