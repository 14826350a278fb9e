//! Tests the rules, and a real store with records of earlier months.
#![allow(clippy::unwrap_used)]

use std::path::Path;

use bytes::Bytes;
use futures::future::join_all;
use minikv_base::env::Env;
use minikv_base::env::disk::{Disk, Open};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::principal::Principal;
use minikv_node::{Limits, Node, NodeOptions};
use minikv_sim::{Latency, Poller, SimDisk};

use super::calendar::{format_day, parse_day};
use super::ledger::{decode, encode};
use super::records::{KEPT_MONTHS, TenantTraffic};
use super::*;
use crate::store::{Conditions, CreateBucket, Credentials, TenantId, Version, Versioning};
use crate::tenancy::audit::{objects, own_bucket};

const GB: u64 = 1_000_000_000;

fn day(text: &str) -> Day {
    parse_day(text).unwrap()
}

fn batch(writer: u64, tenant: TenantId, bytes: u64) -> TrafficBatch {
    TrafficBatch {
        writer,
        sequence: 1,
        tenants: TenantTraffic::from([(tenant.0, TrafficCounts::read(bytes))]),
    }
}

#[test]
fn months_have_their_calendar_length() {
    for (text, days) in [("2027-12", 31), ("2027-02", 28), ("2028-02", 29)] {
        let month: Month = text.parse().unwrap();
        assert_eq!(month.end() - month.first_day, days);
        assert_eq!(Month::containing(month.end() - 1).to_string(), text);
    }
    let month: Month = "2027-01".parse().unwrap();
    assert_eq!(month.minus(25).to_string(), "2024-12");
    for text in ["", "2027", "2027-1", "2027-13", "2027-01-05", "1969-12"] {
        assert!(text.parse::<Month>().is_err(), "{text}");
    }
}

#[test]
fn golden_records_remain_readable() {
    let traffic: TrafficRecord = decode(include_bytes!("golden/traffic.bin")).unwrap();
    let json = serde_json::to_string(&traffic).unwrap();
    assert_eq!(json, include_str!("golden/traffic.json"));
    let storage: StorageRecord = decode(include_bytes!("golden/storage.bin")).unwrap();
    let json = serde_json::to_string(&storage).unwrap();
    assert_eq!(json, include_str!("golden/storage.json"));

    let mut object = encode(&storage).unwrap().to_vec();
    assert_eq!(decode::<StorageRecord>(&object).unwrap(), storage);
    object[0] += 1;
    assert!(decode::<StorageRecord>(&object).is_err(), "a newer format");
}

/// The first attempt is stored, but its response is lost. More requests arrive before the retry.
#[test]
fn retried_batch_is_counted_once() {
    let (mut outbox, mut record, today) = (Outbox::default(), TrafficRecord::default(), Some(9));
    outbox.collect([((7, 9), TrafficCounts::read(100))].into(), today);
    let first = outbox.batch(today, || 1).unwrap().clone();
    assert!(record.add(&first));
    outbox.collect([((7, 9), TrafficCounts::read(20))].into(), today);
    while let Some(batch) = outbox.batch(today, || 2) {
        record.add(batch);
        outbox.confirm(today);
    }
    assert!(!record.add(&first), "a delayed copy");
    let counts = record.tenants[&7];
    assert_eq!((counts.reads, counts.bytes_out), (2, 120));
}

#[test]
fn counts_keep_their_day_unless_the_clock_was_wrong() {
    for (previous, began_on, today, expected) in [
        (Some(30), 30, Some(31), Some(30)),
        (Some(30), 31, Some(31), Some(31)),
        (Some(31), 0, Some(31), Some(31)),
        (Some(31), 4_000, Some(31), Some(31)),
        (Some(4_000), 4_000, Some(31), Some(31)),
        (None, 30, Some(31), Some(31)),
        (Some(31), 31, None, None),
    ] {
        let mut outbox = Outbox::default();
        outbox.collect(BTreeMap::new(), previous);
        outbox.collect([((7, began_on), TrafficCounts::read(1))].into(), today);
        assert_eq!(outbox.days(), [expected], "{previous:?} {began_on}");
    }
}

#[test]
fn clock_that_is_years_ahead_does_not_erase_the_history() {
    let first_kept = |today: &str, from: &str| {
        let recorded = (day(from)..=day("2027-01-15")).chain([day(today)]);
        format_day(first_kept_day(day(today), recorded))
    };
    assert_eq!(first_kept("2027-01-15", "2020-01-01"), "2024-12-01");
    assert_eq!(first_kept("2037-01-15", "2020-01-01"), "2025-01-01");
    assert_eq!(first_kept("2037-01-15", "2026-01-01"), "1970-01-01");
    assert_eq!(first_kept("2021-01-15", "2020-01-01"), "2018-12-01");
}

struct World {
    metering: Metering,
    acme: TenantId,
    today: Day,
    _node: Arc<Node>,
    _dir: Option<tempfile::TempDir>,
}

fn options(dir: &Path) -> NodeOptions {
    NodeOptions {
        root: Some(Credentials {
            access_key: "AK".into(),
            secret_key: "SK".into(),
        }),
        limits: Limits {
            segment_bytes: Some(512 << 10),
            ..Limits::default()
        },
        ..NodeOptions::new(dir)
    }
}

impl World {
    async fn start() -> World {
        let dir = tempfile::tempdir().unwrap();
        let node = Node::start(Env::real(), options(dir.path())).await;
        World::of(node.unwrap(), Some(dir)).await
    }

    async fn of(node: Arc<Node>, dir: Option<tempfile::TempDir>) -> World {
        let kv = node.kv();
        let is_ready = || node.ready().is_ok() && trusted_day(&kv).is_some();
        Poller::within_secs(60)
            .until("the node is ready", is_ready)
            .await;
        World {
            acme: kv.ensure_tenant("acme").await.unwrap(),
            today: trusted_day(&kv).unwrap(),
            metering: Metering::new(GatewayStore::local(kv)),
            _node: node,
            _dir: dir,
        }
    }

    fn month(&self, ago: usize) -> Month {
        Month::containing(self.today).minus(ago)
    }

    async fn report(&self, month: Month) -> MeteringReport {
        let report = self.metering.report(Some(month), Some(self.acme), None);
        report.await.unwrap().unwrap()
    }

    /// Records that acme's size changed at noon.
    async fn resize(&self, day: Day, from: u64, to: u64) {
        let mut record = StorageRecord::default();
        record.set_sizes(0, &[(self.acme.0, from)].into());
        record.set_sizes(DAY_SECONDS / 2, &[(self.acme.0, to)].into());
        let (key, ledger) = (key_of(STORAGE, day), &self.metering.ledger);
        assert!(ledger.write(&key, &record, None).await.unwrap());
    }

    async fn download(&self, day: Option<Day>, bytes: u64) {
        let batch = batch(random::u64(), self.acme, bytes);
        self.metering.add(day, &batch).await.unwrap();
    }

    async fn store_five_bytes(&self) {
        let store = &self.metering.ledger.0;
        let create = CreateBucket {
            name: "files".to_owned(),
            tenant: self.acme,
            owner: "ann".to_owned(),
            versioning: Versioning::Off,
            lock: false,
            settings: Bytes::new(),
        };
        let bucket = store.kv().create_bucket(create).await.unwrap();
        let (key, value) = (Bytes::from_static(b"a"), Bytes::from_static(b"hello"));
        let put = objects::put(store, &bucket, key, value, "etag", Conditions::default());
        put.await.unwrap();
    }

    async fn objects(&self) -> Vec<Version> {
        let store = &self.metering.ledger.0;
        let bucket = own_bucket(store.kv()).await.unwrap();
        let all = objects::page(store, &bucket, Bytes::new(), 1_000).await;
        all.unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn storage_is_billed_for_days_without_a_record() {
    let world = World::start().await;
    let (idle, changed) = (world.month(3), world.month(2));
    world.resize(idle.first_day - 40, 0, 2 * GB).await;
    world.resize(changed.first_day + 9, 2 * GB, 5 * GB).await;

    let report = world.report(idle).await;
    assert!(report.complete, "{report:?}");
    assert!((report.tenants[0].gb_months - 2.0).abs() < 1e-9);
    assert!(report.days.iter().all(|day| day.stored_bytes == 2 * GB));

    let report = world.report(changed).await;
    let days = report.days.len() as f64;
    let expected = (2.0 * 9.5 + 5.0 * (days - 9.5)) / days;
    assert!((report.tenants[0].gb_months - expected).abs() < 1e-9);
    assert_eq!(report.days[9].stored_bytes, 5 * GB);
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_store_writes_nothing() {
    let world = World::start().await;
    world.store_five_bytes().await;
    world.resize(world.today - 3, 0, 5).await;

    let before = world.objects().await;
    let report = world.report(world.month(0)).await;
    assert_eq!(report.days.last().unwrap().stored_bytes, 5);
    world.metering.stop().await;
    assert_eq!(world.objects().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_samples_the_sizes_after_the_traffic_of_any_server() {
    let world = World::start().await;
    world.store_five_bytes().await;
    world.metering.round().await.unwrap();
    assert!(world.objects().await.is_empty());

    let servers = (0..8).map(|_| world.download(Some(world.today), 1));
    join_all(servers).await;
    world.metering.round().await.unwrap();
    let (record, _) = world.metering.storage_record(world.today).await.unwrap();
    assert_eq!(record.tenants[&world.acme.0].bytes, 5);
    let report = world.report(world.month(0)).await;
    assert_eq!(
        report.tenants[0].traffic.reads, 8,
        "a batch was overwritten"
    );
}

/// A server was killed after it had added the undated counts to a day, and before it removed them.
#[tokio::test(flavor = "multi_thread")]
async fn counts_from_an_untrusted_time_are_dated_once() {
    let world = World::start().await;
    let (metering, earlier) = (&world.metering, world.month(1));
    world.download(None, 100).await;
    let begin = |record: &mut TrafficRecord| record.begin_move(earlier.first_day, 5);
    let record: TrafficRecord = metering.ledger.update(UNDATED, begin).await.unwrap();
    let (day, moving) = record.moving.unwrap();
    metering.add(Some(day), &moving).await.unwrap();
    world.download(None, 20).await;

    metering.date_undated(world.today).await.unwrap();
    for (month, bytes) in [(earlier, 100), (world.month(0), 20)] {
        let report = world.report(month).await;
        assert_eq!(report.tenants[0].traffic, TrafficCounts::read(bytes));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn expiry_keeps_25_months_and_the_sizes_that_they_begin_with() {
    let world = World::start().await;
    world.resize(world.month(29).first_day, 0, 3 * GB).await;
    world.resize(world.month(28).first_day, 3 * GB, GB).await;
    for ago in 0..30 {
        world.download(Some(world.month(ago).first_day), 7).await;
    }
    world.metering.expire(world.today).await.unwrap();
    assert_eq!(world.objects().await.len(), KEPT_MONTHS + 2);

    let oldest = world.report(world.month(KEPT_MONTHS)).await;
    assert_eq!(oldest.tenants[0].traffic, TrafficCounts::read(7));
    assert!((oldest.tenants[0].gb_months - 1.0).abs() < 1e-9);
    let expired = world.report(world.month(KEPT_MONTHS + 2)).await;
    assert!(expired.tenants.is_empty() && !expired.warnings.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn trial_expires_no_record() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start_trial(Env::real(), options(dir.path())).await;
    let world = World::of(node.unwrap(), Some(dir)).await;
    for ago in 0..30 {
        world.download(Some(world.month(ago).first_day), 7).await;
    }
    world.metering.expire(world.today).await.unwrap();
    assert_eq!(world.objects().await.len(), 30);
}

#[test]
fn counts_wait_while_the_disk_is_full() {
    minikv_sim::run(1, async {
        let (disk, ms) = (SimDisk::new(1), Duration::from_millis);
        disk.plant_dir("/").unwrap();
        disk.set_capacity(256 << 20);
        disk.set_latency(Latency {
            write: (ms(1), ms(2)),
            sync: (ms(1), ms(4)),
        });
        let (data, filler) = (Path::new("/data"), Path::new("/filler"));
        let node = Node::start(disk.env(), options(data)).await;
        let world = &World::of(node.unwrap(), None).await;
        let (metering, month) = (&world.metering, world.month(0));
        world.download(Some(world.today), 100).await;

        let free = disk.space(data).unwrap().free;
        disk.open(filler, Open::CreateNew)
            .unwrap()
            .allocate(free)
            .unwrap();
        let is_full = || async move {
            let written = metering.ledger.put_name(world.acme, "acme").await;
            matches!(written, Err(KvError::NoRoom(_)))
        };
        let poller = Poller::within_secs(60).every_ms(500);
        poller.until_async("writes are rejected", is_full).await;
        let tally = [((world.acme.0, world.today), TrafficCounts::read(20))];
        metering
            .outbox
            .lock()
            .await
            .collect(tally.into(), Some(world.today));
        let report = world.report(month).await;
        assert_eq!(report.tenants[0].traffic.bytes_out, 100);
        assert!(report.warnings[0].contains("cannot store"), "{report:?}");
        keep_name(metering.ledger.kv(), "acme").await.unwrap();

        disk.remove(filler).unwrap();
        let is_stored = || async move { metering.round().await.is_ok() };
        poller.until_async("the counts are stored", is_stored).await;
        assert_eq!(world.report(month).await.tenants[0].traffic.bytes_out, 120);
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_record_is_kept_and_named() {
    let world = World::start().await;
    let (month, store) = (world.month(2), &world.metering.ledger.0);
    let (bucket, key) = (
        own_bucket(store.kv()).await.unwrap(),
        key_of(TRAFFIC, month.first_day),
    );
    let (name, junk) = (Bytes::from(key.clone()), Bytes::from_static(b"\x01junk"));
    let put = objects::put(store, &bucket, name, junk, "etag", Conditions::default());
    put.await.unwrap();
    world.download(Some(month.first_day + 1), 7).await;

    let late = batch(1, world.acme, 1);
    let added = world.metering.add(Some(month.first_day), &late).await;
    assert!(matches!(added, Err(KvError::Damaged(_))), "{added:?}");
    let report = world.report(month).await;
    assert!(!report.complete && report.warnings[0].contains(&key));
    assert_eq!(report.tenants[0].traffic, TrafficCounts::read(7));
}

#[tokio::test(flavor = "multi_thread")]
async fn month_is_incomplete_while_a_server_has_not_stored_its_counts() {
    let world = World::start().await;
    let (month, next) = (world.month(3), world.month(2));
    let last_day = month.end() - 1;
    // Another process, which is killed unless it stops.
    let other = Metering::new(world.metering.ledger.0.clone());
    let counts = [((world.acme.0, last_day), TrafficCounts::read(7))];
    let mut outbox = other.outbox.lock().await;
    outbox.collect(counts.into(), Some(last_day));
    drop(outbox);

    other.update_markers(last_day * DAY_SECONDS).await.unwrap();
    let report = world.report(month).await;
    assert!(!report.complete, "{report:?}");
    assert!(report.warnings[0].contains(&format_day(last_day)));
    assert!(world.report(next).await.complete);

    let before_midnight = month.end() * DAY_SECONDS - 10;
    other.update_markers(before_midnight).await.unwrap();
    assert!(!world.report(next).await.complete);

    other.stop().await;
    let report = world.report(month).await;
    assert!(report.complete && world.report(next).await.complete);
    assert_eq!(report.tenants[0].traffic.bytes_out, 7);
}

#[tokio::test(flavor = "multi_thread")]
async fn first_count_is_marked_long_before_it_is_stored() {
    let world = World::start().await;
    let metering = Arc::new(Metering::new(world.metering.ledger.0.clone()));
    metering.clone().start();
    let caller = Caller::alone(Principal::tenant_admin("ann", world.acme));
    let meter = metering.meter.for_tenant(&caller, world.acme).unwrap();
    meter.count(TrafficCounts::read(1));
    Poller::within_secs(INTERVAL.as_secs() / 2)
        .until_async("there is a marker", || async {
            !metering.ledger.markers().await.unwrap().is_empty()
        })
        .await;
    metering.stop().await;
    assert_eq!(metering.ledger.markers().await.unwrap(), []);
}
