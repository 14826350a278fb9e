//! Tests the trail in a real store, with objects that were removed or have expired.
#![allow(clippy::unwrap_used)]

use minikv_base::env::Env;
use minikv_cluster::kv::{Credentials, ListWindow};
use minikv_node::{Limits, Node, NodeOptions};
use minikv_sim::{Machine, SimDisk};

use super::batch::{ChainLink, Name, Packed};
use super::objects::Backwards;
use super::pages::{END, SearchError, SearchLimits};
use super::search::{AuditRecords, Search};
use super::*;
use crate::store::{Conditions, TenantId, Version, VersionSelector};

struct World {
    node: Arc<Node>,
    dir: tempfile::TempDir,
}

impl World {
    async fn start() -> World {
        let dir = tempfile::tempdir().unwrap();
        let options = NodeOptions {
            root: Some(Credentials {
                access_key: "AK".into(),
                secret_key: "SK".into(),
            }),
            limits: Limits {
                segment_bytes: Some(8 << 20),
                ..Limits::default()
            },
            ..NodeOptions::new(dir.path())
        };
        let node = Node::start(Env::real(), options).await.unwrap();
        World { node, dir }
    }

    /// Simulates a process that adds one record and exits, which produces one object.
    async fn record(&self, what: &'static str) -> Audit {
        clock::sleep(Duration::from_millis(2)).await;
        let keep = AuditRetention {
            days: 1,
            bytes: 1 << 30,
        };
        let store = GatewayStore::local(self.node.kv());
        let audit = Audit::start(store, self.node.id(), Some(&self.dir.path().into()), keep);
        let now = audit.now_ms();
        audit.note(move |lines| lines.add_missing(now, what, 1));
        audit.stop(Duration::from_secs(60)).await;
        audit
    }
}

async fn objects(audit: &Audit) -> Vec<Version> {
    let bucket = audit.bucket().await.unwrap().unwrap();
    let all = objects::page(&audit.inner.store, &bucket, bytes::Bytes::new(), 100).await;
    all.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_trail_object_is_detected() {
    let world = World::start().await;
    for what in ["one", "two", "three"] {
        world.record(what).await;
    }
    let audit = world.record("four").await;
    let whole = audit.verify().await.unwrap();
    assert_eq!((whole.objects, whole.records), (4, 4));
    assert!(whole.problems.is_empty(), "{:?}", whole.problems);

    let bucket = audit.bucket().await.unwrap().unwrap();
    let second = objects(&audit).await[1].key.clone();
    let (which, anyway) = (VersionSelector::Current, Conditions::default());
    let kv = world.node.kv();
    kv.delete(&bucket, second, which, anyway).await.unwrap();
    let cut = audit.verify().await.unwrap();
    assert_eq!(cut.problems.len(), 1, "{:?}", cut.problems);
    assert!(cut.problems[0].ends_with("objects before it are missing: 1"));

    let (mut joined, mut next) = (verify::Verified::default(), Some(bytes::Bytes::new()));
    while let Some(from) = next {
        let page = audit
            .verify_page(ListWindow {
                from,
                rows: 1,
                ..ListWindow::FIRST
            })
            .await
            .unwrap();
        assert!(page.0.objects <= 1);
        joined.add_page(page.0);
        next = page.1;
    }
    assert_eq!(joined, cut, "a gap between two pages");
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_removes_old_records_and_keeps_the_chain_intact() {
    let world = World::start().await;
    for what in ["one", "two"] {
        world.record(what).await;
    }
    let audit = world.record("three").await;
    // Enough space for the newest object only.
    let bytes = objects(&audit).await[2].new.size;
    let keep = AuditRetention { days: 1, bytes };
    retention::tidy(&audit, keep).await.unwrap();
    let audit = world.record("four").await;
    let left = audit
        .search(&Search::default(), None)
        .await
        .unwrap()
        .records;
    let left: Vec<&str> = left
        .iter()
        .map(|record| record["eventName"].as_str().unwrap())
        .collect();
    assert_eq!(left.last(), Some(&"four"));
    assert!(!left.contains(&"one") && !left.contains(&"two"), "{left:?}");
    let verified = audit.verify().await.unwrap();
    assert!(verified.problems.is_empty(), "{:?}", verified.problems);
    let newest = Search {
        last: Some(1),
        ..Search::default()
    };
    let newest = audit.search(&newest, None).await.unwrap().records;
    assert_eq!(newest[0]["eventName"], "four");
}

/// A node was offline for a year while other nodes kept writing.
#[tokio::test(flavor = "multi_thread")]
async fn node_continues_its_chain_however_old_its_last_object_is() {
    let world = World::start().await;
    let audit = world.record("one").await;
    let (store, anyway) = (&audit.inner.store, Conditions::default);
    let bucket = audit.bucket().await.unwrap().unwrap();
    // Backdate the node's object by a year.
    let first = objects(&audit).await.remove(0);
    let own = objects::read(store, &first).await.unwrap();
    let now_ms = audit.now_ms();
    let year_ago = Name {
        at_ms: now_ms - 365 * 86_400_000,
        node: audit.inner.node,
    };
    let put = objects::put(store, &bucket, year_ago.key(), own, "", anyway());
    put.await.unwrap();
    let kv = world.node.kv();
    let removed = kv.delete(&bucket, first.key, VersionSelector::Current, anyway());
    removed.await.unwrap();
    let mut link = ChainLink::default();
    for hour in (0..30).rev() {
        let (object, next) = Packed::new(b"{}\n").unwrap().seal(&link);
        let name = Name {
            at_ms: now_ms - hour * 3_600_000,
            node: 77,
        };
        let put = objects::put(store, &bucket, name.key(), object, "", anyway());
        put.await.unwrap();
        link = next;
    }

    let mut given = Vec::new();
    let mut backwards = Backwards::new(store, &bucket, now_ms);
    while let Some(step) = backwards.next().await.unwrap() {
        drop(given.splice(0..0, step.into_iter().map(|version| version.key)));
    }
    let all = objects(&audit).await.into_iter();
    let all: Vec<_> = all.map(|version| version.key).collect();
    assert_eq!(given, all, "each object once, the newest first");

    let audit = world.record("two").await;
    let verified = audit.verify().await.unwrap();
    assert_eq!(verified.objects, 32);
    assert!(verified.problems.is_empty(), "{:?}", verified.problems);
}

/// After an idle year, none of a node's objects remain. A gap in its later objects must still be
/// detected.
#[tokio::test(flavor = "multi_thread")]
async fn chain_continues_after_all_its_objects_expired() {
    let world = World::start().await;
    world.record("one").await;
    let audit = world.record("two").await;
    let nothing = AuditRetention { days: 1, bytes: 0 };
    retention::tidy(&audit, nothing).await.unwrap();
    for what in ["three", "four"] {
        world.record(what).await;
    }
    let audit = world.record("five").await;
    let verified = audit.verify().await.unwrap();
    assert_eq!(verified.records, 3);
    assert!(verified.problems.is_empty(), "{:?}", verified.problems);
    let bucket = audit.bucket().await.unwrap().unwrap();
    let second = objects(&audit).await[1].key.clone();
    let kv = world.node.kv();
    let removed = kv.delete(
        &bucket,
        second,
        VersionSelector::Current,
        Conditions::default(),
    );
    removed.await.unwrap();
    assert_eq!(audit.verify().await.unwrap().problems.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn usage_records_do_not_count_toward_the_size_limit() {
    let world = World::start().await;
    let audit = world.record("one").await;
    let bucket = audit.bucket().await.unwrap().unwrap();
    let (key, record) = ("usage/traffic/2027-01-31".into(), vec![0_u8; 20_000].into());
    let (store, anyway) = (&audit.inner.store, Conditions::default());
    let put = objects::put(store, &bucket, key, record, "etag", anyway);
    put.await.unwrap();
    for (bytes, remaining) in [(10_000, 1), (0, 0)] {
        let keep = AuditRetention { days: 1, bytes };
        retention::tidy(&audit, keep).await.unwrap();
        assert_eq!(audit.verify().await.unwrap().objects, remaining);
    }
    let last = objects(&audit).await.pop().unwrap();
    assert_eq!(last.key, "usage/traffic/2027-01-31");
}

/// A bit of the newest object has flipped on a single node's disk. Later events must still be
/// recorded.
#[tokio::test(flavor = "multi_thread")]
async fn damaged_last_object_does_not_stop_the_trail() {
    let world = World::start().await;
    let audit = world.record("one").await;
    let bucket = audit.bucket().await.unwrap().unwrap();
    let damaged = Name {
        at_ms: audit.now_ms(),
        node: audit.inner.node,
    };
    let (store, anyway) = (&audit.inner.store, Conditions::default());
    let object = bytes::Bytes::from_static(b"damaged");
    let put = objects::put(store, &bucket, damaged.key(), object, "", anyway);
    put.await.unwrap();
    let audit = world.record("two").await;
    let verified = audit.verify().await.unwrap();
    assert_eq!((verified.objects, verified.records), (3, 2));
    assert_eq!(verified.problems.len(), 1, "{:?}", verified.problems);
    assert!(verified.problems[0].contains("cannot be read"));
}

const SMALL_PAGES: SearchLimits = SearchLimits {
    returned_bytes: 100_000,
    searched_bytes: 500_000,
    objects: 100,
};

/// The counts in the records of each page.
async fn counts_by_page(audit: &Audit, mut search: Search) -> Vec<Vec<u64>> {
    let mut pages = Vec::new();
    loop {
        let json = audit
            .search_within(&search, None, SMALL_PAGES)
            .await
            .unwrap()
            .into_json();
        assert!(json.len() < 102_000, "{}", json.len());
        let AuditRecords { records, next } = serde_json::from_slice(&json).unwrap();
        let counts = records
            .iter()
            .map(|one| one["requestParameters"]["count"].as_u64().unwrap());
        pages.push(counts.collect());
        if next.is_none() {
            return pages;
        }
        (search.after, search.last) = (next, search.last.map(|last| last - records.len()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn burst_is_read_in_bounded_pages_in_both_directions() {
    let world = World::start().await;
    let keep = AuditRetention {
        days: 1,
        bytes: 1 << 30,
    };
    let audit = Audit::start(
        GatewayStore::local(world.node.kv()),
        world.node.id(),
        None,
        keep,
    );
    let now = audit.now_ms();
    for count in 1..=12_000 {
        audit.note(move |lines| lines.add_missing(now, "burst", count));
    }
    audit.stop(Duration::from_secs(60)).await;
    assert!(objects(&audit).await.len() > 2, "the burst is split");

    let mut search = Search::default();
    assert_eq!(
        counts_by_page(&audit, search.clone()).await.concat(),
        Vec::from_iter(1..=12_000)
    );
    search.last = Some(7_000);
    let at_once = audit.search_within(&search, None, SMALL_PAGES).await;
    assert!(matches!(at_once, Err(SearchError::TooLarge)));
    search.after = Some(END.to_owned());
    let mut newest = counts_by_page(&audit, search.clone()).await;
    newest.reverse();
    assert_eq!(newest.concat(), Vec::from_iter(5_001..=12_000));
    for mut search in [search, Search::default()] {
        search.user = Some("nobody".to_owned());
        let pages = counts_by_page(&audit, search).await;
        assert!(pages.len() > 1 && pages.concat().is_empty());
    }
}

/// In a simulation, the collector cannot run during a burst. The node must outlive the trail.
async fn simulated(memory_mib: u64, cores: usize) -> (Arc<Node>, Audit) {
    minikv_sim::set_machine(Machine { memory_mib, cores });
    let disk = SimDisk::new(1);
    disk.plant_dir("/").unwrap();
    let mut options = NodeOptions::new("/data");
    options.data_groups = 1;
    options.limits.segment_bytes = Some(8 << 20);
    let node = Node::start(disk.env(), options).await.unwrap();
    let keep = AuditRetention {
        days: 1,
        bytes: 1 << 30,
    };
    let audit = Audit::start(GatewayStore::local(node.kv()), node.id(), None, keep);
    (node, audit)
}

#[test]
fn burst_of_100_000_records_loses_none() {
    minikv_sim::run(1, async {
        let (_node, audit) = simulated(4 << 10, 2).await;
        let now = audit.now_ms();
        for count in 1..=100_000 {
            audit.note(move |lines| lines.add_missing(now, "burst", count));
        }
        audit.stop(Duration::from_secs(60)).await;
        assert_eq!((audit.written(), audit.lost()), (100_000, 0));
    });
}

#[test]
fn queue_is_bounded_by_memory_and_cores() {
    for (memory_mib, cores, queued) in [
        (128, 64, 32_768),
        (4 << 10, 64, 131_072),
        (64 << 10, 1, 65_536),
    ] {
        minikv_sim::run(1, async move {
            let (_node, audit) = simulated(memory_mib, cores).await;
            for _ in 0..queued + 7 {
                audit.note(|_| {});
            }
            assert_eq!(audit.lost(), 7, "{memory_mib} MiB, {cores} cores");
        });
    }
}

#[test]
fn only_a_backlog_is_collected_before_the_next_tick() {
    for (requests, waits) in [(10, true), (10_000, false)] {
        minikv_sim::run(1, async move {
            let (_node, audit) = simulated(4 << 10, 2).await;
            let (began, (sender, collected)) = (clock::now(), tokio::sync::oneshot::channel());
            for _ in 0..requests {
                audit.note(|_| {});
            }
            audit.note(move |_| sender.send(began.elapsed()).unwrap());
            let waited = collected.await.unwrap();
            assert_eq!(waited >= Duration::from_millis(50), waits, "{waited:?}");
        });
    }
}

impl Audit {
    async fn verify(&self) -> Result<verify::Verified, KvError> {
        Ok(self.verify_page(ListWindow::ALL).await?.0)
    }

    async fn search(
        &self,
        search: &Search,
        only: Option<TenantId>,
    ) -> Result<AuditRecords, SearchError> {
        let page = self.search_page(search, only).await?;
        Ok(serde_json::from_slice(&page.into_json()).unwrap())
    }
}
