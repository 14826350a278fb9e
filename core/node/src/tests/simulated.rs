//! One simulated node under load, crashes, stalled fsyncs and a full disk.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::{clock, random};
use minikv_base::ids::{GroupId, PayloadId};
use minikv_base::types::{Bucket, Conditions, NewContent, VersionSelector};
use minikv_cluster::kv::Kv;
use minikv_sim::{Fault, Latency, OpKind, PowerCut, Scope, SimDisk, run};
use parking_lot::Mutex;

use super::single_node::{get, keys, make_bucket, new, put};
use crate::{Limits, Node, NodeOptions};

pub(crate) fn options() -> NodeOptions {
    let mut options = NodeOptions::new("/data");
    options.data_groups = 2;
    options.limits = Limits {
        segment_bytes: Some(512 << 10),
        chunk_bytes: 32 << 10,
        inline_bytes: 4 << 10,
        overlay_bytes: 1 << 20,
        checkpoint_entries: 40,
        release_after: Duration::ZERO,
        abandon_after: Duration::ZERO,
        sweep_every: Duration::from_millis(700),
        compact_every: Duration::from_millis(900),
        // Scenarios choose their own leaders.
        balance_leaders_every: None,
        ..Limits::default()
    };
    options
}

pub(crate) fn disk(seed: u64) -> SimDisk {
    let disk = SimDisk::new(seed);
    disk.plant_dir("/").unwrap();
    slow(&disk);
    disk
}

fn slow(disk: &SimDisk) {
    let ms = Duration::from_millis;
    disk.set_latency(Latency {
        write: (Duration::from_micros(50), ms(1)),
        sync: (ms(1), ms(4)),
    });
}

/// One writer's history of one key: the last acknowledged value, and later values that may have
/// been stored.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyHistory {
    acknowledged: Option<Bytes>,
    maybe: Vec<Option<Bytes>>,
}

pub(crate) type History = Arc<Mutex<BTreeMap<String, KeyHistory>>>;

fn value(writer: u64, step: u64, len: usize) -> Bytes {
    let seed = writer * 1000 + step;
    (0..len)
        .map(|at| (seed as u8).wrapping_add((at * 7) as u8))
        .collect()
}

/// Overwrites and deletes its own few keys, small and large, until it is killed.
pub(crate) async fn writer(kv: Kv, bucket: Bucket, number: u64, history: History) {
    for step in 0..u64::MAX {
        let key = format!("key-{number}-{}", step % 3);
        let delete = random::below(5) == 0;
        let len = match random::below(4) {
            0 => 90_000,
            1 => 0,
            _ => 1 + random::below(4096) as usize,
        };
        let bytes = (!delete).then(|| value(number, step, len));
        history
            .lock()
            .entry(key.clone())
            .or_default()
            .maybe
            .push(bytes.clone());
        match &bytes {
            Some(bytes) => put(&kv, &bucket, &key, bytes.clone()).await,
            None => {
                let key = Bytes::copy_from_slice(key.as_bytes());
                let deleted = kv.delete(
                    &bucket,
                    key,
                    VersionSelector::Current,
                    Conditions::default(),
                );
                deleted.await.unwrap();
            }
        }
        let mut history = history.lock();
        let known = history.entry(key).or_default();
        known.acknowledged = bytes;
        known.maybe.clear();
    }
}

/// Every key holds the last acknowledged value, or a later write that got no response.
pub(crate) async fn check(kv: &Kv, bucket: &Bucket, history: &History) {
    let known = history.lock().clone();
    let listed = keys(kv, bucket).await;
    for (key, known) in known {
        let there = listed.contains(&key);
        let found = match there {
            true => Some(get(kv, bucket, &key).await),
            false => None,
        };
        let possible = std::iter::once(&known.acknowledged).chain(&known.maybe);
        let lens = |value: &Option<Bytes>| value.as_ref().map(Bytes::len);
        assert!(
            possible.clone().any(|value| *value == found),
            "{key}: found {:?}, possible {:?}",
            lens(&found),
            possible.map(lens).collect::<Vec<_>>()
        );
        history.lock().insert(
            key,
            KeyHistory {
                acknowledged: found,
                maybe: Vec::new(),
            },
        );
    }
}

async fn start(disk: &SimDisk) -> Arc<Node> {
    Node::start(disk.env(), options()).await.unwrap()
}

/// A node is repeatedly killed or loses power during writes, checkpoints, sweeps and compaction.
/// Every acknowledged write survives.
#[test]
#[ignore = "slow"]
fn acknowledged_writes_survive_kills_and_power_cuts() {
    for seed in 1..=3 {
        run(seed, async move {
            let mut disk = disk(seed);
            let history = History::default();
            for life in 0..5 {
                let scope = Scope::new(format!("life {life}"));
                let begun = scope.enter({
                    let (disk, history) = (disk.clone(), history.clone());
                    async move {
                        let node = start(&disk).await;
                        let kv = node.kv();
                        let bucket = match kv.bucket("b").await.unwrap() {
                            Some(bucket) => bucket,
                            None => make_bucket(&kv, "b").await,
                        };
                        check(&kv, &bucket, &history).await;
                        assert_eq!(node.status().await.damage, Vec::<String>::new());
                        for number in 0..6 {
                            let (kv, bucket) = (kv.clone(), bucket.clone());
                            minikv_base::env::task::spawn(writer(
                                kv,
                                bucket,
                                number,
                                history.clone(),
                            ));
                        }
                        node
                    }
                });
                let node = begun.await.unwrap();
                clock::sleep(Duration::from_millis(300 + random::below(2000))).await;
                scope.kill();
                drop(node);
                let choices = disk.power_cuts();
                disk = match random::below(3) {
                    0 => disk.after_kill(),
                    1 => disk.after_power_cut(&PowerCut::None),
                    _ => {
                        let at = random::below(choices.len() as u64) as usize;
                        disk.after_power_cut(&choices[at])
                    }
                };
                slow(&disk);
            }
        });
    }
}

/// While an fsync hangs, the write is neither acknowledged nor visible to readers.
#[test]
fn write_is_neither_acknowledged_nor_visible_before_fsync() {
    run(3, async {
        let disk = disk(3);
        let node = start(&disk).await;
        let kv = node.kv();
        let bucket = make_bucket(&kv, "b").await;
        for key in ["before", "held", "a", "b", "c", "d"] {
            put(&kv, &bucket, key, Bytes::from_static(b"1")).await;
        }
        clock::sleep(Duration::from_secs(1)).await;
        disk.fail_next_on(OpKind::Sync, "meta", Fault::Hang);
        let content = NewContent::Inline(Bytes::from_static(b"2"));
        let key = Bytes::from_static(b"held");
        let write = kv.put(&bucket, key, new(1, "e"), content, Conditions::default());
        let mut write = std::pin::pin!(write);
        let held = clock::timeout(Duration::from_millis(1500), &mut write).await;
        assert!(held.is_err(), "acknowledged before its fsync: {held:?}");
        let seen = kv
            .head(&bucket, b"held", &VersionSelector::Current)
            .await
            .unwrap();
        assert_eq!(seen.unwrap().new.etag, "etag", "visible before its fsync");
        assert_eq!(get(&kv, &bucket, "before").await, "1");
        // After two seconds the disk counts as stalled, and the writer gets an error.
        let told = clock::timeout(Duration::from_secs(3), &mut write).await;
        use minikv_base::types::KvError::{Unavailable, Unknown};
        assert!(
            matches!(told, Ok(Err(Unknown(_) | Unavailable(_)))),
            "{told:?}"
        );
        assert!(node.ready().is_err());
        disk.release_hangs();
        clock::sleep(Duration::from_secs(1)).await;
        assert_eq!(node.ready(), Ok(()));
        assert_eq!(get(&kv, &bucket, "held").await, "2");
        node.shutdown(Duration::from_secs(5)).await;
    });
}

/// Objects are overwritten many times. The old bytes are freed, and the new ones stay readable.
#[test]
#[ignore = "slow"]
fn overwritten_objects_are_reclaimed() {
    run(4, async {
        let disk = disk(4);
        let node = start(&disk).await;
        let kv = node.kv();
        let bucket = make_bucket(&kv, "b").await;
        for round in 0..6u64 {
            for n in 0..40u64 {
                put(&kv, &bucket, &format!("small-{n}"), value(n, round, 4000)).await;
            }
            for n in 0..6u64 {
                put(
                    &kv,
                    &bucket,
                    &format!("large-{n}"),
                    value(n, round, 200_000),
                )
                .await;
            }
        }
        for _ in 0..4 {
            node.sweep_now().await.unwrap();
            clock::sleep(Duration::from_secs(3)).await;
            node.compact_now().await.unwrap();
        }
        for n in 0..40u64 {
            assert_eq!(
                get(&kv, &bucket, &format!("small-{n}")).await,
                value(n, 5, 4000)
            );
        }
        for n in 0..6u64 {
            assert_eq!(
                get(&kv, &bucket, &format!("large-{n}")).await,
                value(n, 5, 200_000)
            );
        }
        let live = 40 * 4000 + 6 * 200_000;
        let status = node.status().await;
        assert_eq!(status.damage, Vec::<String>::new());
        assert_eq!(
            status.log_live_bytes, live,
            "live bytes are those of the objects"
        );
        let bound = live * 3 / 2 + 4 * (512 << 10);
        assert!(
            status.log_bytes <= bound,
            "{} bytes for {live} live",
            status.log_bytes
        );
        node.shutdown(Duration::from_secs(5)).await;

        let node = start(&disk).await;
        let again = node.status().await;
        assert_eq!(again.replayed, 0);
        assert_eq!(
            again.log_live_bytes, live,
            "a restart must not restore dropped locations"
        );
    });
}

#[test]
#[ignore = "slow"]
fn same_seed_gives_the_same_run() {
    let simulate = |seed| {
        run(seed, async move {
            let disk = disk(seed);
            let node = start(&disk).await;
            let kv = node.kv();
            let bucket = make_bucket(&kv, "b").await;
            let history = History::default();
            for number in 0..3 {
                minikv_base::env::task::spawn(writer(
                    kv.clone(),
                    bucket.clone(),
                    number,
                    history.clone(),
                ));
            }
            clock::sleep(Duration::from_secs(2)).await;
            (disk.digest(), disk.op_count(), node.metrics().applied)
        })
    };
    assert_eq!(simulate(11), simulate(11));
}

/// A restart finds objects in the log that were written and deleted right before it. Their bytes must not count as live.
#[test]
fn restart_does_not_revive_recently_deleted_data() {
    run(5, async {
        let disk = disk(5);
        let node = start(&disk).await;
        let kv = node.kv();
        let bucket = make_bucket(&kv, "b").await;
        for n in 0..10u64 {
            let key = format!("key-{n}");
            let large = if n % 2 == 0 { 3000 } else { 90_000 };
            put(&kv, &bucket, &key, value(n, 0, large)).await;
            let refused = kv.put(
                &bucket,
                Bytes::copy_from_slice(key.as_bytes()),
                new(2000, "refused"),
                NewContent::Inline(value(n, 1, 2000)),
                Conditions {
                    if_none_match: Some(vec!["*".to_owned()]),
                    ..Conditions::default()
                },
            );
            assert!(refused.await.is_err());
            let key = Bytes::copy_from_slice(key.as_bytes());
            let (selector, any) = (VersionSelector::Current, Conditions::default());
            kv.delete(&bucket, key, selector, any).await.unwrap();
        }
        node.sweep_now().await.unwrap();
        node.compact_now().await.unwrap();
        node.checkpoint_now().await.unwrap();
        assert_eq!(node.status().await.log_live_bytes, 0);
        let killed = disk.after_kill();
        node.shutdown(Duration::from_secs(5)).await;
        for disk in [killed, disk] {
            let node = start(&disk).await;
            assert_eq!(
                node.status().await.log_live_bytes,
                0,
                "deleted bytes are counted as live again"
            );
            node.shutdown(Duration::from_secs(5)).await;
        }
    });
}

/// Startup finds the payload of an uncommitted entry and writes it to the location index. A new
/// leader then replaces the entry, and the node crashes before the index is written again.
#[test]
fn payload_of_a_replaced_entry_is_not_kept() {
    use minikv_storage::log::{LogEntry, LogId, LogItem};

    use crate::storage::Storage;

    let disk = disk(8);
    disk.plant_dir("/data").unwrap();
    let (group, index) = (GroupId(1), 20);
    let payload = |term| PayloadId { group, index, term };
    let of = |term| LogEntry {
        id: LogId {
            term,
            node: 1,
            index,
        },
        bytes: Bytes::from(vec![7; 900]),
        payload_len: 800,
        payload_damaged: false,
    };
    let location = |storage: &Storage, term| {
        storage
            .store
            .locations
            .get(&LogItem::Payload(payload(term)))
    };
    // Each step is a run of its own, which ends with a kill.
    let step = |work: &str| {
        run(8, async {
            let storage = Storage::open(&disk.env(), &options()).await.unwrap();
            let ack = || Box::new(|done: Result<(), _>| done.unwrap());
            match work {
                "append" => storage.log.append(group, vec![of(2)], ack()).unwrap(),
                "write the table" => {
                    assert!(location(&storage, 2).unwrap().is_some());
                    storage.store.checkpoint_places().await.unwrap();
                }
                "replace" => {
                    let dropped = storage.log.truncate_after(group, Some(19), ack()).unwrap();
                    assert_eq!(dropped, [payload(2)]);
                    storage.log.append(group, vec![of(3)], ack()).unwrap();
                }
                "write the table again" => storage.store.checkpoint_places().await.unwrap(),
                _ => {
                    assert_eq!(location(&storage, 2).unwrap(), None);
                    assert!(location(&storage, 3).unwrap().is_some());
                }
            }
            storage.log.sync().await.unwrap();
        });
    };
    for work in [
        "append",
        "write the table",
        "replace",
        "look",
        "write the table again",
        "look",
    ] {
        step(work);
    }
}

/// A payload fetched from another replica is written, then dropped at once because no row
/// references it. The node crashes before the location index is written, and the next start finds
/// the payload in the log. Only referenced payloads may be kept.
#[test]
fn unreferenced_payload_copy_is_not_kept() {
    use minikv_cluster::store::stage_watch::StageWatches;
    use minikv_storage::log::LogItem;

    run(9, async {
        let disk = disk(9);
        let node = start(&disk).await;
        let kv = node.kv();
        let bucket = make_bucket(&kv, "b").await;
        let bytes = value(1, 0, 3000);
        put(&kv, &bucket, "key", bytes.clone()).await;
        let locations = &node.store.locations;
        let all = locations.items(None, 100).unwrap();
        let is_of_data = |item: &&LogItem| matches!(item, LogItem::Payload(id) if id.group != GroupId::DIRECTORY);
        let named = all.iter().find(is_of_data).copied().unwrap();
        let LogItem::Payload(id) = named else {
            panic!()
        };
        // The first payload was lost here and is fetched again. No row references the second.
        let stored = node.store.read_item(named).await.unwrap();
        locations.remove(&named).unwrap();
        node.store.checkpoint_places().await.unwrap();
        let unnamed = PayloadId { index: 1, ..id };
        let watches = Arc::new(StageWatches::default());
        for id in [id, unnamed] {
            let watch = watches.watch_payload(id);
            let written = node.store.write_payload(id, stored.clone(), &watch);
            written.await.unwrap();
        }
        locations.remove(&LogItem::Payload(unnamed)).unwrap();
        node.log.sync().await.unwrap();

        let killed = disk.after_kill();
        let node = start(&killed).await;
        clock::sleep(Duration::from_secs(5)).await;
        let locations = &node.store.locations;
        assert_eq!(locations.get(&LogItem::Payload(unnamed)).unwrap(), None);
        assert!(locations.get(&named).unwrap().is_some());
        assert_eq!(
            minikv_checks::unsettled_storage(&node.kv(), &[]).unwrap(),
            Vec::<String>::new()
        );
        node.shutdown(Duration::from_secs(5)).await;
    });
}

/// A payload and a frame are dropped while they are being written, and the node is killed. The next start
/// writes them to the location index, and is killed before it has checked them against the rows.
#[test]
fn unreferenced_items_are_dropped_after_two_kills() {
    use crate::storage::Storage;
    use minikv_base::ids::{ChunkId, StageId, VShard};
    use minikv_storage::log::{Frame, LogItem};

    let (group, index) = (GroupId(1), 1);
    let payload = PayloadId {
        group,
        index,
        term: 1,
    };
    let chunk = ChunkId {
        vshard: VShard(0),
        stage: StageId {
            group,
            incarnation: 0,
            index,
        },
        ordinal: 2,
    };
    let items = [
        LogItem::Payload(payload),
        LogItem::Frame { chunk, frame: 1 },
    ];
    let disk = disk(9);
    // Each run ends with a kill.
    let bucket = run(9, async {
        let node = start(&disk).await;
        let bucket = make_bucket(&node.kv(), "b").await;
        let bytes = value(1, 0, 900);
        let written = node.log.append_payloads(vec![(payload, bytes.clone())]);
        written.await.unwrap();
        let written = node.log.append_frames(vec![Frame {
            chunk,
            frame: 1,
            bytes,
        }]);
        written.await.unwrap();
        put(&node.kv(), &bucket, "large", value(1, 1, 200_000)).await;
        bucket
    });
    run(9, async {
        let storage = Storage::open(&disk.env(), &options()).await.unwrap();
        for item in &items {
            assert!(storage.store.locations.get(item).unwrap().is_some());
        }
        storage.store.checkpoint_places().await.unwrap();
    });
    run(9, async {
        let node = start(&disk).await;
        clock::sleep(Duration::from_secs(5)).await;
        let locations = items.map(|item| node.store.locations.get(&item).unwrap());
        assert_eq!(locations, [None, None]);
        assert_eq!(node.store.locations.unchecked(|_| true), [].into());
        assert_eq!(
            get(&node.kv(), &bucket, "large").await,
            value(1, 1, 200_000)
        );
    });
}

/// Every start finds the dropped items of a truncated segment again. One start writes them to the
/// location index, and is killed before it has checked them against the rows.
#[test]
fn dropped_payload_of_a_truncated_segment_is_not_kept() {
    use crate::storage::Storage;
    use minikv_base::env::disk::Open;
    use minikv_cluster::store::stage_watch::StageWatches;
    use minikv_storage::log::LogItem;

    let payload = PayloadId {
        group: GroupId(1),
        index: 1,
        term: 1,
    };
    let (disk, item) = (disk(9), LogItem::Payload(payload));
    // Each run ends with a kill.
    run(9, async {
        let node = start(&disk).await;
        let watch = Arc::new(StageWatches::default()).watch_payload(payload);
        let written = node.store.write_payload(payload, value(1, 0, 900), &watch);
        written.await.unwrap();
        node.store.locations.remove(&item).unwrap();
        let bucket = make_bucket(&node.kv(), "b").await;
        put(&node.kv(), &bucket, "large", value(1, 1, 200_000)).await;
        node.checkpoint_now().await.unwrap();
    });
    run(9, async {
        let segment = Path::new("/data/log/blob-0000000001.seg");
        let file = disk.env().disk.open(segment, Open::ReadWrite).unwrap();
        file.set_len(128 << 10).unwrap();
        let storage = Storage::open(&disk.env(), &options()).await.unwrap();
        assert!(storage.store.locations.get(&item).unwrap().is_some());
        storage.store.checkpoint_places().await.unwrap();
    });
    run(9, async {
        let node = start(&disk).await;
        clock::sleep(Duration::from_secs(5)).await;
        assert_eq!(node.store.locations.get(&item).unwrap(), None);
    });
}

/// The same block of the location index is damaged in both copies. Objects whose locations were in
/// it are deleted, and the group still makes checkpoints. Otherwise its log would grow forever.
#[test]
#[ignore = "slow"]
fn checkpoints_continue_when_locations_are_lost() {
    run(10, async {
        let disk = disk(10);
        let node = start(&disk).await;
        let kv = node.kv();
        let bucket = make_bucket(&kv, "b").await;
        let key = |n: u64| format!("key-{n}");
        for n in 0..600 {
            put(&kv, &bucket, &key(n), value(n, 0, 50)).await;
        }
        let items = node.store.locations.items(None, usize::MAX).unwrap();
        node.checkpoint_now().await.unwrap();
        node.shutdown(Duration::from_secs(5)).await;
        let files = disk.env().disk.list(Path::new("/data/places")).unwrap();
        let runs = files
            .iter()
            .filter(|file| file.path.extension().is_some_and(|kind| kind == "run"));
        let largest = runs.max_by_key(|file| file.len).unwrap();
        let mut twin = largest.path.clone().into_os_string();
        twin.push(".twin");
        disk.flip_bit(&largest.path, largest.len / 4, 1).unwrap();
        disk.flip_bit(&twin, largest.len / 4, 1).unwrap();

        let node = start(&disk).await;
        let kv = node.kv();
        for n in 0..600 {
            let (selector, any) = (VersionSelector::Current, Conditions::default());
            let deleted = kv.delete(&bucket, key(n).into(), selector, any);
            deleted.await.unwrap();
        }
        for _ in 0..2 {
            node.checkpoint_now().await.unwrap();
        }
        let damage = node.status().await.damage;
        assert!(!damage.is_empty(), "the damage is reported");

        // Repairs wait for the check of unchecked items, so that must end too.
        clock::sleep(Duration::from_secs(5)).await;
        for item in items {
            node.store.locations.mark_unchecked(item);
        }
        node.store.checkpoint_places().await.unwrap();
        node.shutdown(Duration::from_secs(5)).await;
        let node = start(&disk).await;
        clock::sleep(Duration::from_secs(5)).await;
        assert_eq!(node.store.locations.unchecked(|_| true).len(), 0);
        node.shutdown(Duration::from_secs(5)).await;
    });
}

/// Another program has filled the disk completely. Using its reserved space, the node starts,
/// reads, deletes and writes checkpoints. It accepts new objects again once space is free.
#[test]
fn node_starts_and_deletes_on_a_completely_full_disk() {
    use minikv_base::env::disk::{Disk, Open};
    run(6, async {
        let disk = disk(6);
        disk.set_capacity(128 << 20);
        let node = start(&disk).await;
        let kv = node.kv();
        let bucket = make_bucket(&kv, "b").await;
        for n in 0..30u64 {
            put(&kv, &bucket, &format!("key-{n}"), value(n, 0, 2000)).await;
        }
        node.shutdown(Duration::from_secs(5)).await;
        let fill = || {
            let free = disk.space(Path::new("/data")).unwrap().free;
            let file = disk.open(Path::new("/filler"), Open::CreateNew).unwrap();
            file.allocate(free).unwrap();
            assert_eq!(disk.space(Path::new("/data")).unwrap().free, 0);
        };
        fill();

        let node = start(&disk).await;
        let kv = node.kv();
        assert!(!node.status().await.room);
        for n in 0..30u64 {
            let key = format!("key-{n}");
            assert_eq!(get(&kv, &bucket, &key).await, value(n, 0, 2000));
            if n % 2 == 0 {
                let key = Bytes::from(key);
                let (selector, any) = (VersionSelector::Current, Conditions::default());
                kv.delete(&bucket, key, selector, any).await.unwrap();
            }
        }
        node.checkpoint_now().await.unwrap();
        let status = node.status().await;
        assert!(status.groups.iter().all(|group| group.checkpoint > 0));
        assert_eq!(status.damage, Vec::<String>::new());
        assert_eq!(node.ready(), Ok(()));

        disk.remove(Path::new("/filler")).unwrap();
        clock::sleep(Duration::from_secs(3)).await;
        assert!(node.status().await.room, "the reserved space is restored");
        put(&kv, &bucket, "again", value(1, 1, 2000)).await;
        node.shutdown(Duration::from_secs(5)).await;
    });
}

/// The record overhead of tiny objects exceeds their size. Compaction must notice that moving them
/// frees nothing.
#[test]
#[ignore = "slow"]
fn tiny_objects_are_not_moved_repeatedly() {
    run(7, async {
        let disk = disk(7);
        let node = start(&disk).await;
        let kv = node.kv();
        let bucket = make_bucket(&kv, "b").await;
        for n in 0..3000u64 {
            put(&kv, &bucket, &format!("key-{n}"), value(n, 0, 20)).await;
        }
        for _ in 0..20 {
            node.sweep_now().await.unwrap();
            node.compact_now().await.unwrap();
        }
        let before = node.metrics().blob.bytes;
        for _ in 0..5 {
            node.compact_now().await.unwrap();
        }
        let moved = node.metrics().blob.bytes - before;
        assert!(moved < 10_000, "{moved} bytes moved for nothing");
        node.shutdown(Duration::from_secs(5)).await;
    });
}

/// Large objects add too few entries and rows to cause any other checkpoint.
#[test]
fn recovery_scans_a_bounded_part_of_the_blob_stream() {
    run(8, async {
        let disk = disk(8);
        let mut options = options();
        options.limits.chunk_bytes = 128 << 10;
        options.limits.checkpoint_entries = 5000;
        options.limits.checkpoint_log_bytes = 128 << 10;
        options.limits.abandon_after = Duration::from_secs(600);
        options.limits.compact_every = Duration::from_secs(3600);
        let node = Node::start(disk.env(), options.clone()).await.unwrap();
        let bucket = make_bucket(&node.kv(), "b").await;
        let body = Bytes::from(vec![7; 20 << 20]);
        put(&node.kv(), &bucket, "large", body.clone()).await;
        clock::sleep(Duration::from_millis(200)).await;
        let end = node
            .log
            .durable_end(minikv_storage::log::Stream::Blob)
            .segment();
        let scanned = end - node.store.locations.complete().blob.segment();
        assert!(scanned <= 4, "{scanned} of {end} segments");

        let node = Node::start(disk.after_kill().env(), options).await.unwrap();
        assert!(get(&node.kv(), &bucket, "large").await == body);
    });
}
