//! A real server's traces reach a collector, and a failing collector does not affect requests.

mod collector;
mod explain;
use std::time::{Duration, Instant};

use collector::{Collector, text};
use minikv_tests::Poller;
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceResponse,
};
use process::{Server, http, ok};
use prost::Message;
use signed::Key;
use tempfile::TempDir;

use crate::process;
use crate::process::signed;

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

/// A server that sends traces every tenth of a second.
struct World {
    home: TempDir,
    server: Server,
    root: Key,
}

impl World {
    fn start(collector: &str, variables: &[(&str, &str)]) -> World {
        let home = tempfile::tempdir().unwrap();
        let mut all = vec![
            ("OTEL_EXPORTER_OTLP_ENDPOINT", collector),
            ("OTEL_BSP_SCHEDULE_DELAY", "100"),
        ];
        all.extend(variables);
        let server = Server::start_with(home.path(), &[], &all).unwrap();
        let root = Key::of_root(home.path());
        World { home, server, root }
    }

    /// Sends an S3 request with these headers besides those of its signature.
    fn s3(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> u16 {
        let address = &self.server.s3;
        let signed = self.root.sign(address, "s3", method, path, body);
        let signed = signed.iter().map(|(name, value)| (&**name, &**value));
        let all: Vec<_> = signed.chain(headers.iter().copied()).collect();
        http(address, method, path, &all, body).0
    }

    /// The value of a metric.
    fn metric(&self, name: &str) -> u64 {
        let (_, page) = http(&self.server.http, "GET", "/metrics", &[], b"");
        let line = page.lines().find_map(|line| line.strip_prefix(name));
        line.unwrap_or_else(|| panic!("no {name} in {page}"))
            .trim()
            .parse()
            .unwrap()
    }
}

/// An application traces its uploads, and its traces show what the store did.
#[test]
fn request_joins_the_callers_trace_with_a_span_per_step() {
    let collector = Collector::start();
    let world = World::start(
        &collector.url(),
        &[
            ("OTEL_SERVICE_NAME", "photos-store"),
            (
                "OTEL_EXPORTER_OTLP_HEADERS",
                "authorization=Bearer%20collector-secret-8812",
            ),
        ],
    );
    let parent = format!("00-{TRACE}-00f067aa0ba902b7-01");
    let headers = [("traceparent", &*parent), ("tracestate", "shop=7")];
    let path = "/demo/private%20name?X-Secret=in-the-query";
    assert_eq!(world.s3("PUT", path, &headers, b"some words"), 200);

    let (span, steps) = collector.wait(|span| span.name == "PutObject");
    let hex = |bytes: &[u8]| minikv_model::object::etag::hex(bytes);
    assert_eq!(hex(&span.trace_id), TRACE);
    assert_eq!(hex(&span.parent_span_id), "00f067aa0ba902b7");
    assert_eq!((&*span.trace_state, span.kind), ("shop=7", 2));
    let said = |name| text(&span.attributes, name).unwrap_or_default();
    for (name, value) in [
        ("http.request.method", "PUT"),
        ("http.response.status_code", "200"),
        ("http.request.body.size", "10"),
        ("s3.operation", "PutObject"),
        ("aws.s3.bucket", "demo"),
        ("client.address", "127.0.0.1"),
    ] {
        assert_eq!(said(name), value, "{name}");
    }
    assert_eq!(said("aws.request_id").len(), 16);
    let names: Vec<&str> = steps.iter().map(|step| &*step.name).collect();
    let expected: &[&str] = if process::five_nodes::is_enabled() {
        &["ask the leader"]
    } else {
        &["fsync and commit", "apply"]
    };
    for step in expected {
        assert!(names.contains(step), "{names:?}");
    }
    for step in &steps {
        assert_eq!(step.trace_id, span.trace_id);
        assert!(span.start_time_unix_nano <= step.start_time_unix_nano);
        assert!(step.start_time_unix_nano <= step.end_time_unix_nano);
        assert!(step.end_time_unix_nano <= span.end_time_unix_nano);
    }
    assert_eq!(
        collector.resource("service.name").as_deref(),
        Some("photos-store")
    );
    let head = collector.head();
    assert!(head.starts_with("POST /v1/traces "), "{head}");
    assert!(head.contains("Bearer collector-secret-8812"), "{head}");

    // A larger object, which is staged and read in frames, and an admin call.
    let large = vec![7; 3 << 20];
    assert_eq!(world.s3("PUT", "/demo/large", &[], &large), 200);
    let has = |steps: &[_], name: &str| {
        let mut steps = steps.iter();
        steps.any(|step: &opentelemetry_proto::tonic::trace::v1::Span| step.name == name)
    };
    let (_, steps) = collector.wait(|span| {
        text(&span.attributes, "http.request.body.size").is_some_and(|size| size == "3145728")
    });
    assert!(
        has(&steps, "stage chunks") && has(&steps, "receive body"),
        "{steps:?}"
    );
    assert_eq!(world.s3("GET", "/demo/large", &[], b""), 200);
    let (_, steps) = collector.wait(|span| span.name == "GetObject");
    assert!(has(&steps, "read content"), "{steps:?}");
    ok(world.home.path(), &["user", "ls"]);
    collector.wait(|span| span.name == "GET /admin/v1/users");

    let all = format!("{:?}", collector.spans());
    let log = std::fs::read_to_string(world.home.path().join("server.log")).unwrap();
    for secret in ["private", "in-the-query", "ignature"] {
        assert!(!all.contains(secret), "{secret} in {all}");
    }
    assert!(!log.contains("collector-secret"), "{log}");
    let began = Instant::now();
    assert_eq!(world.s3("HEAD", "/demo/large", &[], b""), 200);
    assert_eq!(world.server.stop().0, Some(0));
    // Pending traces are sent before exit.
    collector.wait(|span| span.name == "HeadObject");
    assert!(began.elapsed() < Duration::from_secs(20));
}

#[test]
fn request_that_the_caller_does_not_sample_is_not_traced() {
    let collector = Collector::start();
    let world = World::start(&collector.url(), &[]);
    let not_sampled = format!("00-{TRACE}-00f067aa0ba902b7-00");
    let headers = [("traceparent", &*not_sampled)];
    assert_eq!(world.s3("HEAD", "/demo", &headers, b""), 200);
    // An invalid header is ignored.
    let headers = [("traceparent", "00-nonsense-01")];
    assert_eq!(world.s3("GET", "/demo?location", &headers, b""), 200);
    let (span, _) = collector.wait(|span| span.name == "GetBucketLocation");
    assert!(span.parent_span_id.is_empty());
    let names = collector.spans().into_iter().map(|span| span.name);
    assert!(!names.collect::<Vec<_>>().contains(&"HeadBucket".to_owned()));
}

/// If the collector is slow, rejects messages or is offline, traces are dropped and counted.
/// Requests are unaffected.
#[test]
fn failing_collector_does_not_slow_requests() {
    let collector = Collector::start();
    let small_queue = [
        ("OTEL_BSP_MAX_QUEUE_SIZE", "20"),
        ("OTEL_EXPORTER_OTLP_TIMEOUT", "60000"),
    ];
    let world = World::start(&collector.url(), &small_queue);
    collector.answer(200, Duration::from_secs(5));
    let began = Instant::now();
    // One message is waiting for its response, and the queue behind it is full.
    while world.metric("minikv_trace_lost_requests_total") < 10 {
        assert_eq!(world.s3("HEAD", "/demo", &[], b""), 200);
        assert!(began.elapsed() < Duration::from_secs(30));
    }
    assert!(
        began.elapsed() < Duration::from_secs(5),
        "{:?}",
        began.elapsed()
    );

    // The collector rejects messages.
    collector.answer(400, Duration::ZERO);
    let began = Instant::now();
    while collector.asked() < 3 {
        assert_eq!(world.s3("HEAD", "/demo", &[], b""), 200);
        assert!(began.elapsed() < Duration::from_secs(30));
        std::thread::sleep(Duration::from_millis(50));
    }
    collector.answer(200, Duration::ZERO);
    let sent = world.metric("minikv_traced_requests_total");
    let began = Instant::now();
    while world.metric("minikv_traced_requests_total") == sent {
        assert_eq!(world.s3("HEAD", "/demo", &[], b""), 200);
        assert!(began.elapsed() < Duration::from_secs(30));
    }

    // The collector is offline. The server keeps serving and shuts down in time.
    drop(collector);
    assert_eq!(world.s3("PUT", "/demo/a", &[], b"a"), 200);
    let (code, took) = world.server.stop();
    assert_eq!(code, Some(0));
    assert!(took < Duration::from_secs(10), "{took:?}");
}

#[test]
fn rejected_spans_count_as_lost_and_a_warning_is_only_logged() {
    let collector = Collector::start();
    let world = World::start(&collector.url(), &[]);
    for (rejected_spans, message) in [(0, "deprecated"), (1, "too old")] {
        let error_message = message.to_owned();
        let partial_success = Some(ExportTracePartialSuccess {
            rejected_spans,
            error_message,
        });
        collector.respond_with(
            "",
            ExportTraceServiceResponse { partial_success }.encode_to_vec(),
        );
        assert_eq!(world.s3("HEAD", "/demo", &[], b""), 200);
        Poller::within_secs(30).until_blocking("the message is logged", || {
            let log = std::fs::read_to_string(world.home.path().join("server.log"));
            log.unwrap().contains(message)
        });
        let lost = world.metric("minikv_trace_lost_requests_total");
        assert_eq!(lost, rejected_spans.unsigned_abs());
    }
    assert_eq!(collector.asked(), 2);
}

#[test]
fn spans_count_as_lost_if_the_response_is_too_long_to_read() {
    let collector = Collector::start();
    let partial_success = Some(ExportTracePartialSuccess {
        rejected_spans: 1,
        error_message: "too old ".repeat(10_000),
    });
    let response = ExportTraceServiceResponse { partial_success };
    collector.respond_with("", response.encode_to_vec());
    let world = World::start(&collector.url(), &[]);
    assert_eq!(world.s3("HEAD", "/demo", &[], b""), 200);
    Poller::within_secs(30).until_blocking("the request is lost", || {
        world.metric("minikv_trace_lost_requests_total") == 1
    });
    assert_eq!(world.metric("minikv_traced_requests_total"), 0);
}

#[test]
fn collector_is_not_contacted_before_its_retry_after() {
    let collector = Collector::start();
    collector.answer(429, Duration::ZERO);
    collector.respond_with("retry-after: 4\r\n", Vec::new());
    let world = World::start(&collector.url(), &[]);
    let began = Instant::now();
    // A full queue does not shorten the pause either.
    Poller::within_secs(60)
        .every_ms(1)
        .until_blocking("the export is retried", || {
            assert_eq!(world.s3("HEAD", "/demo", &[], b""), 200);
            collector.asked() > 1
        });
    assert!(began.elapsed() >= Duration::from_secs(4));
}

#[test]
fn idle_server_probes_a_collector_that_failed() {
    let collector = Collector::start();
    collector.answer(400, Duration::ZERO);
    let world = World::start(&collector.url(), &[]);
    assert_eq!(world.s3("HEAD", "/demo", &[], b""), 200);
    let began = Instant::now();
    let wait = || {
        assert!(began.elapsed() < Duration::from_secs(60));
        std::thread::sleep(Duration::from_millis(100));
    };
    while world.metric("minikv_trace_lost_requests_total") == 0 {
        wait();
    }
    collector.answer(200, Duration::ZERO);
    while collector.empty_messages() == 0 {
        wait();
    }
}

/// A variable that is set machine-wide must not prevent the server from starting.
#[test]
fn server_starts_with_unsupported_otel_variables() {
    let collector = Collector::start();
    let world = World::start(&collector.url(), &[("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc")]);
    assert_eq!(world.s3("HEAD", "/demo", &[], b""), 200);
    let log = std::fs::read_to_string(world.home.path().join("server.log")).unwrap();
    assert!(log.contains("http/protobuf"), "{log}");
    assert_eq!(world.server.stop().0, Some(0));
    assert_eq!(collector.asked(), 0);
}
