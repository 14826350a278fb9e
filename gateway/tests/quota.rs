//! Quotas on real servers: many clients fill a bucket to its last byte, and not one byte more is stored.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster::Cluster;
use http::{Method, StatusCode};
use minikv_tests::rng::Rng;
use minikv_tests::s3::{S3, elements};
use minikv_tests::server::{self, Server, Setup};

use crate::cluster::world as cluster;

const BUCKET: &str = "photos";
const LIMIT: u64 = 1 << 20;
const CLIENTS: u64 = 40;

/// Counts responses.
#[derive(Default)]
struct Seen {
    written: AtomicU64,
    full: AtomicU64,
}

/// A limited bucket, filled to 99.9 %.
async fn nearly_full(server: &Server) {
    let s3 = server.s3();
    assert!(s3.create_bucket(BUCKET).await.ok().is_some());
    let limit = LIMIT.to_string();
    let set = ["quota", "set", "--bucket", BUCKET, "--bytes", &limit];
    let quota = server.command(&set).unwrap();
    assert_eq!(quota["limit_bytes"], LIMIT, "{quota}");
    let most = Bytes::from(vec![b'x'; (LIMIT - LIMIT / 1000) as usize]);
    let put = s3.put(BUCKET, "most", most).await;
    assert!(put.ok().is_some(), "{}", put.tell());
}

/// The errors that a client may get besides QuotaExceeded.
#[derive(Clone, Copy, PartialEq)]
enum Trouble {
    /// Servers are killed: anything may be unavailable for a moment.
    Kills,
    /// Nothing but SlowDown.
    None,
}

/// Writes and deletes small objects until `stop`. Each client has keys of its own.
async fn client(s3: &S3, number: u64, trouble: Trouble, seen: &Seen, stop: &AtomicBool) {
    let mut rng = Rng::named(number, "client of a full bucket");
    while !stop.load(Ordering::Relaxed) {
        let key = format!("{number}-{}", rng.below(12));
        let answer = match rng.percent(70) {
            true => {
                let bytes = Bytes::from(vec![b'y'; 1 + rng.below(200) as usize]);
                s3.put(BUCKET, &key, bytes).await
            }
            false => s3.delete(BUCKET, &key).await,
        };
        match answer.status() {
            Some(StatusCode::OK) => _ = seen.written.fetch_add(1, Ordering::Relaxed),
            Some(StatusCode::NO_CONTENT) => {}
            Some(StatusCode::FORBIDDEN) => {
                assert!(answer.tell().contains("QuotaExceeded"), "{}", answer.tell());
                seen.full.fetch_add(1, Ordering::Relaxed);
            }
            // The server was killed, or another node is about to lead.
            Some(StatusCode::SERVICE_UNAVAILABLE) | None
                if trouble == Trouble::Kills || answer.tell().contains("SlowDown") =>
            {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            _ => panic!("{}", answer.tell()),
        }
    }
}

/// The total size of all objects, summed from a listing.
async fn recount(s3: &S3) -> u64 {
    let (mut sum, mut after) = (0, String::new());
    loop {
        let path = format!("/{BUCKET}?list-type=2&start-after={after}");
        let answer = s3.send(Method::GET, &path, Bytes::new()).await;
        let page = answer.ok().expect("a listing");
        let sizes = elements(&page.body, "Size");
        sum += sizes
            .iter()
            .map(|size| size.parse::<u64>().unwrap())
            .sum::<u64>();
        match elements(&page.body, "Key").pop() {
            Some(last) if page.element("IsTruncated").as_deref() == Some("true") => after = last,
            _ => return sum,
        }
    }
}

/// Checks that the reported usage matches the bucket's contents. Returns the bytes used.
async fn audit(server: &Server, seen: &Seen) -> u64 {
    let usage = server.command(&["usage"]).unwrap();
    let buckets = usage["tenants"][0]["buckets"].as_array().unwrap();
    let of_bucket = buckets.iter().find(|bucket| bucket["name"] == BUCKET);
    let used = of_bucket.unwrap()["bytes"].as_u64().unwrap();
    assert_eq!(used, recount(&server.s3()).await);
    let (written, full) = (
        seen.written.load(Ordering::Relaxed),
        seen.full.load(Ordering::Relaxed),
    );
    println!("{written} writes, {full} rejected, {used} of {LIMIT} bytes");
    // How many depends on the machine.
    assert!(written > 0 && full > 0, "{written} writes, {full} rejected");
    used
}

/// 40 clients compete for the last 0.1 %, and the server is killed meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quota_holds_to_the_byte_under_40_clients_and_kills() {
    let dir = tempfile::tempdir().unwrap();
    let setup = Setup {
        binary: server::binary(env!("CARGO_BIN_EXE_minikv")),
        data_dir: dir.path().join("data"),
        settings: Vec::new(),
    };
    let mut server = setup.start().await.unwrap();
    nearly_full(&server).await;
    let seen = Seen::default();
    for _ in 0..3 {
        let (s3, stop) = (server.s3(), AtomicBool::new(false));
        let clients = (0..CLIENTS).map(|number| client(&s3, number, Trouble::Kills, &seen, &stop));
        let killer = async {
            tokio::time::sleep(Duration::from_millis(1_200)).await;
            server.kill();
            stop.store(true, Ordering::Relaxed);
        };
        tokio::join!(futures::future::join_all(clients), killer);
        server = setup.start().await.unwrap();
    }
    let used = audit(&server, &seen).await;
    assert!(used <= LIMIT, "{used} bytes");
}

/// The same through all nodes of a cluster, while nodes are killed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn quota_holds_on_three_nodes_that_are_killed() {
    let mut cluster = Cluster::start().await;
    cluster.any().command(&["cluster", "upgrade"]).unwrap();
    nearly_full(cluster.any()).await;
    let seen = Seen::default();
    for node in 0..3 {
        let stop = AtomicBool::new(false);
        let s3: Vec<S3> = (0..3).map(|node| cluster.server(node).s3()).collect();
        let clients = (0..CLIENTS).map(|number| {
            let s3 = &s3[number as usize % 3];
            client(s3, number, Trouble::Kills, &seen, &stop)
        });
        let killer = async {
            tokio::time::sleep(Duration::from_secs(2)).await;
            cluster.kill(node);
            tokio::time::sleep(Duration::from_secs(3)).await;
            stop.store(true, Ordering::Relaxed);
        };
        tokio::join!(futures::future::join_all(clients), killer);
        cluster.restart(node).await;
    }
    cluster.equal().await;
    let used = audit(cluster.any(), &seen).await;
    assert!(used <= LIMIT, "{used} bytes");
}

/// An operator lowers, raises and removes the quota while 20 clients write. The only errors they
/// get are QuotaExceeded and SlowDown.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn quota_can_change_while_clients_write() {
    let dir = tempfile::tempdir().unwrap();
    let setup = Setup {
        binary: server::binary(env!("CARGO_BIN_EXE_minikv")),
        data_dir: dir.path().join("data"),
        settings: Vec::new(),
    };
    let server = Arc::new(setup.start().await.unwrap());
    nearly_full(&server).await;
    let (s3, seen, stop) = (server.s3(), Seen::default(), AtomicBool::new(false));
    let set = async |bytes: Option<u64>| {
        let server = server.clone();
        let changed = tokio::task::spawn_blocking(move || match bytes {
            Some(bytes) => {
                let bytes = bytes.to_string();
                server.command(&["quota", "set", "--bucket", BUCKET, "--bytes", &bytes])
            }
            None => server.command(&["quota", "unset", "--bucket", BUCKET]),
        });
        let quota = changed.await.unwrap().unwrap();
        assert_eq!(quota["limit_bytes"].as_u64(), bytes, "{quota}");
    };
    let operator = async {
        for _ in 0..3 {
            for bytes in [Some(LIMIT / 2), Some(LIMIT), None] {
                set(bytes).await;
                tokio::time::sleep(Duration::from_millis(700)).await;
            }
        }
        stop.store(true, Ordering::Relaxed);
    };
    let clients = (0..20).map(|number| client(&s3, number, Trouble::None, &seen, &stop));
    tokio::join!(futures::future::join_all(clients), operator);

    let used = audit(&server, &seen).await;
    set(Some(used + 100)).await;
    for (len, status) in [(101, 403), (100, 200), (1, 403)] {
        let (key, bytes) = (format!("last-{len}"), Bytes::from(vec![b'z'; len]));
        let put = s3.put(BUCKET, &key, bytes).await;
        let told = put.status().map(|status| status.as_u16());
        assert_eq!(told, Some(status), "{len} bytes: {}", put.tell());
    }
}

/// A client that waits for `100 Continue` must not send gigabytes in vain. Small bodies are
/// rejected as early as large ones.
#[tokio::test]
async fn write_over_quota_is_rejected_before_its_body() {
    let dir = tempfile::tempdir().unwrap();
    let setup = Setup {
        binary: server::binary(env!("CARGO_BIN_EXE_minikv")),
        data_dir: dir.path().join("data"),
        settings: Vec::new(),
    };
    let server = setup.start().await.unwrap();
    nearly_full(&server).await;
    let s3 = server.s3();
    for (len, status) in [(10, 100), (2_000, 403), (LIMIT, 403), (5 << 30, 403)] {
        assert_eq!(s3.announce(BUCKET, "more", len).await, Ok(status), "{len}");
    }
    // Freed space can be used immediately, and a raised or removed quota applies from the next
    // request.
    assert!(s3.delete(BUCKET, "most").await.ok().is_some());
    assert_eq!(s3.announce(BUCKET, "more", LIMIT).await, Ok(100));
    let quota = ["quota", "set", "default", "--bytes", "1KB"];
    assert_eq!(server.command(&quota).unwrap()["limit_bytes"], 1_000);
    assert_eq!(s3.announce(BUCKET, "more", 2_000).await, Ok(403));
    server.command(&["quota", "unset", "default"]).unwrap();
    assert_eq!(s3.announce(BUCKET, "more", 2_000).await, Ok(100));
}
