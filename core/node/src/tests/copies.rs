//! Replicas of a group on several simulated nodes: the cost of finding and repairing missing
//! copies, and cleanup after snapshots.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_base::env::disk::Open;
use minikv_base::env::{Env, task};
use minikv_base::ids::{GroupId, NodeId, PayloadId, VShard};
use minikv_cluster::chunk::fetch;
use minikv_cluster::group::{Group, MemberStatus, checkpoint};
use minikv_cluster::repair::completeness;
use minikv_cluster::replica::snapshot_receiver;
use minikv_cluster::store::search::Completeness;
use minikv_cluster::store::stage_watch::StageWatches;
use minikv_proto::peer;
use minikv_sim::{Delivery, Fault, OpKind, Poller, PowerCut, Scope, SimDisk, SimNet, run};
use minikv_state::read;
use minikv_storage::log::{LogEntry, LogId, LogItem};

use super::cluster::Nodes;
use super::single_node::{get, make_bucket, put};
use crate::boot::diverged;
use crate::storage::Storage;
use crate::{Cluster, Founders, Limits, Node, NodeOptions};

const POLL: Poller = Poller::within_secs(60).every_ms(20);
const GROUP: GroupId = GroupId(1);
/// The term of entries that only one node has.
const LOST_TERM: u64 = 5;

fn options() -> NodeOptions {
    NodeOptions {
        data_groups: 1,
        limits: Limits {
            segment_bytes: Some(512 << 10),
            chunk_bytes: 16 << 10,
            inline_bytes: 4 << 10,
            overlay_bytes: 1 << 20,
            ..Limits::default()
        },
        ..NodeOptions::new("/data")
    }
}

fn disk(seed: u64) -> SimDisk {
    let disk = SimDisk::new(seed);
    disk.plant_dir("/").unwrap();
    disk
}

async fn start_founder(this: u64, disk: &SimDisk, net: &SimNet) -> Arc<Node> {
    start_founder_with(this, disk, net, options()).await
}

async fn start_founder_with(
    this: u64,
    disk: &SimDisk,
    net: &SimNet,
    options: NodeOptions,
) -> Arc<Node> {
    let founders = Founders {
        cluster: 7,
        this,
        nodes: vec![1, 2, 3],
    };
    let options = NodeOptions {
        cluster: Some(Cluster::Found(founders)),
        ..options
    };
    let env = Env {
        disk: disk.env().disk,
        net: net.of(this),
    };
    Node::start(env, options).await.unwrap()
}

/// Three nodes that have founded a cluster.
async fn three_nodes(seed: u64) -> Vec<Arc<Node>> {
    let net = SimNet::new(seed);
    let mut nodes = Vec::new();
    for this in 1..=3 {
        nodes.push(start_founder(this, &disk(seed + this), &net).await);
    }
    POLL.until("the cluster is founded", || {
        nodes.iter().all(|node| node.ready().is_ok())
    })
    .await;
    nodes
}

fn group(node: &Node) -> Arc<Group> {
    node.router.groups.get(GROUP).unwrap()
}

fn items(node: &Node) -> BTreeSet<LogItem> {
    let all = node.store.locations.items(None, usize::MAX).unwrap();
    all.into_iter()
        .filter(|item| item.group() == GROUP)
        .collect()
}

/// Drops the data of `count` objects of one shard on one node, and returns how many rows were read
/// to repair them. Meanwhile, a leader keeps polling whether that replica is complete.
async fn rows_read_to_repair(count: usize) -> u64 {
    let nodes = three_nodes(count as u64).await;
    let kv = nodes[0].kv();
    let bucket = make_bucket(&kv, "b").await;
    let in_one_vshard = (0..)
        .map(|n| format!("key-{n}"))
        .filter(|key| VShard::of(bucket.id, key.as_bytes()) == VShard(9));
    let keys: Vec<String> = in_one_vshard.take(count).collect();
    for (n, key) in keys.iter().enumerate() {
        // Inline and in chunks.
        let len = if n % 2 == 0 { 100 } else { 5000 };
        put(&kv, &bucket, key, Bytes::from(vec![n as u8; len])).await;
    }
    let node = &nodes[2];
    POLL.until("every node has everything", || {
        let all = items(node);
        all.len() >= count && nodes.iter().all(|other| items(other) == all)
    })
    .await;
    let (group, all) = (group(node), items(node));
    // Wait for the search at startup to finish.
    clock::sleep(Duration::from_secs(10)).await;

    all.iter()
        .for_each(|item| _ = node.store.locations.remove(item).unwrap());
    group.replica.searches.forget();
    let before = group.replica.rows_read.load(Ordering::Relaxed);
    while completeness::for_leader(&group).await.unwrap().index == 0 {
        clock::sleep(Duration::from_millis(5)).await;
    }
    let read = group.replica.rows_read.load(Ordering::Relaxed) - before;
    assert_eq!(items(node), all);
    for (n, key) in keys.iter().enumerate().take(4) {
        assert_eq!(get(&node.kv(), &bucket, key).await[0], n as u8);
    }
    read
}

/// Repair time grows linearly, not quadratically, with the number of lost objects. The same search
/// tells a leader whether a learner is complete, however often the leader polls.
#[test]
#[ignore = "slow"]
fn twice_as_many_missing_objects_cost_about_twice_the_reads() {
    let read = |count| run(1, async move { rows_read_to_repair(count).await });
    let (some, twice) = (read(100), read(200));
    assert!(
        twice < 3 * some && twice < 200 * 20,
        "{some} rows for 100 objects, {twice} for 200"
    );
}

/// A snapshot from a leader of an earlier term is rejected. Its files are removed without waiting
/// for the next snapshot.
#[test]
fn rejected_snapshot_leaves_no_files() {
    run(2, async {
        let nodes = three_nodes(2).await;
        let kv = nodes[0].kv();
        let bucket = make_bucket(&kv, "b").await;
        put(&kv, &bucket, "key", Bytes::from_static(b"value")).await;
        let leader = nodes
            .iter()
            .position(|node| group(node).leads())
            .expect("the group has a leader");
        // A member whose log still grows gives up the snapshot before openraft sees it.
        clock::sleep(Duration::from_secs(1)).await;
        nodes[leader].checkpoint_now().await.unwrap();
        let offered = group(&nodes[leader]).replica.outgoing_snapshot();
        let old_vote = peer::RaftVote {
            term: 0,
            node: leader as u64 + 1,
            committed: true,
        };
        let offer = offered.offer(old_vote);
        let member = group(&nodes[(leader + 1) % 3]);
        let from = NodeId(leader as u64 + 1);
        let dir = &member.replica.snapshot_dir;
        let is_there = || match dir.disk.list(&dir.dir) {
            Ok(_) => true,
            Err(error) => {
                assert_eq!(error.kind(), io::ErrorKind::NotFound);
                false
            }
        };
        let mut was_there = false;
        let failed = loop {
            let answer = member.install_for_peer(from, offer.clone()).unwrap();
            was_there |= is_there();
            if !answer.failed.is_empty() {
                break answer.failed;
            }
            assert_eq!(answer.vote, None);
            task::yield_now().await;
            clock::sleep(Duration::from_micros(50)).await;
        };
        assert!(failed.starts_with("rejected a snapshot"), "{failed}");
        assert!(was_there, "it was received");
        POLL.until("its files are gone", || !is_there()).await;
        assert_eq!(get(&kv, &bucket, "key").await, "value");
    });
}

/// A snapshot from the leader skips entries that a replica has logged but not applied. A restart
/// must not index their payloads again: nothing would ever drop them, so their space would leak.
#[test]
fn payloads_of_entries_that_a_snapshot_skipped_are_not_kept() {
    let behind_disk = disk(4);
    let behind = behind_disk.clone();
    let skipped = run(3, async move {
        let ahead = Node::start(disk(3).env(), options()).await.unwrap();
        let bucket = make_bucket(&ahead.kv(), "b").await;
        for n in 0..20 {
            put(&ahead.kv(), &bucket, "key", Bytes::from(vec![n; 900])).await;
        }
        ahead.checkpoint_now().await.unwrap();
        let node = Node::start(behind.env(), options()).await.unwrap();
        for id in [GroupId::DIRECTORY, GROUP] {
            let group = node.router.groups.get(id).unwrap();
            group.raft().unwrap().stop().await;
            group.set_raft(None);
        }
        let replica = &group(&node).replica;
        let offered = group(&ahead).replica.outgoing_snapshot();
        let received =
            snapshot_receiver::receive(replica, &*offered, &offered.export().manifest()).await;
        let received = received.unwrap();
        let to = snapshot_receiver::mark_of(&received).unwrap().at.unwrap();

        let ack = || Box::new(|done: Result<(), _>| done.unwrap());
        let append = |group, indexes: std::ops::RangeInclusive<u64>| {
            let entry = |index| LogEntry {
                // From a leader that the other nodes did not follow.
                id: LogId {
                    term: LOST_TERM,
                    node: 9,
                    index,
                },
                bytes: Bytes::from(vec![7; 900]),
                payload_len: 800,
                payload_damaged: false,
            };
            let entries: Vec<LogEntry> = indexes.map(entry).collect();
            node.log.append(group, entries, ack()).unwrap();
        };
        // An unapplied entry of another group makes the next start replay the log from here.
        let last = node.log.log_state(GroupId::DIRECTORY).last.unwrap().index;
        append(GroupId::DIRECTORY, last + 1..=last + 1);
        let first = node.log.log_state(GROUP).last.unwrap().index + 1;
        assert!(first < to.index, "{first} comes before {}", to.index);
        append(GROUP, first..=to.index);
        replica.install(received).await.unwrap();
        node.log.purge(GROUP, to, ack()).unwrap();
        snapshot_receiver::clean_up(replica).await.unwrap();
        node.log.sync().await.unwrap();
        first..=to.index
    });
    run(4, async move {
        let storage = Storage::open(&behind_disk.after_kill().env(), &options())
            .await
            .unwrap();
        for index in skipped {
            let payload = PayloadId {
                group: GROUP,
                index,
                term: LOST_TERM,
            };
            let location = storage.store.locations.get(&LogItem::Payload(payload));
            assert_eq!(location.unwrap(), None, "entry {index}");
        }
    });
}

#[test]
fn start_searches_the_rows_unless_a_clean_shutdown_found_the_copy_complete() {
    run(5, async {
        let (net, mut third_disk) = (SimNet::new(5), disk(3));
        let first = start_founder(1, &disk(1), &net).await;
        let _second = start_founder(2, &disk(2), &net).await;
        let start_third = async |disk: &SimDisk| {
            let (scope, disk, net) = (Scope::new("node 3"), disk.clone(), net.clone());
            let node = scope.spawn(async move { start_founder(3, &disk, &net).await });
            let node = node.await.unwrap();
            clock::sleep(Duration::from_secs(5)).await;
            (scope, node)
        };
        let has_searched = |node: &Node| {
            group(node).replica.searches.is_complete_since(0) != Completeness::Unknown
        };
        let (mut scope, mut third) = start_third(&third_disk).await;
        let bucket = make_bucket(&first.kv(), "b").await;
        for (key, len) in [("inline", 100), ("chunks", 5000)] {
            put(&first.kv(), &bucket, key, Bytes::from(vec![1; len])).await;
        }
        POLL.until("it has both", || items(&third) == items(&first))
            .await;
        // Whether it shuts down cleanly, and whether it lacks items at that time.
        for (is_clean, lacks) in [(true, false), (true, false), (false, true), (true, true)] {
            if lacks {
                for item in items(&third) {
                    third.store.locations.remove(&item).unwrap();
                }
                third.store.checkpoint_places().await.unwrap();
            }
            if is_clean {
                if lacks {
                    // As an installed snapshot does.
                    group(&third).replica.searches.forget();
                }
                third.shutdown(Duration::from_secs(5)).await;
            }
            scope.kill();
            third_disk = third_disk.after_kill();
            (scope, third) = start_third(&third_disk).await;
            assert_eq!(has_searched(&third), lacks, "clean: {is_clean}");
            assert_eq!(items(&third), items(&first), "clean: {is_clean}");
        }
    });
}

/// After a crash, the location index may list payloads that no row refers to and no other member has.
#[test]
fn unreferenced_item_does_not_keep_a_lost_segment_reported() {
    run(23, async {
        let nodes = Nodes::start(23, 3, |_| {}, |it| it.data_groups = 1).await;
        let (node, watches) = (nodes.node(2), Arc::new(StageWatches::default()));
        // Enough to fill and seal the first segment.
        for term in LOST_TERM..LOST_TERM + 20 {
            let id = PayloadId {
                group: GROUP,
                index: 1,
                term,
            };
            let (bytes, watch) = (vec![7; 30_000].into(), watches.watch_payload(id));
            node.store.write_payload(id, bytes, &watch).await.unwrap();
        }
        clock::sleep(Duration::from_secs(1)).await;
        let path = Path::new("/data/log/blob-0000000001.seg");
        let segment = node.env.disk.open(path, Open::ReadWrite).unwrap();
        // This is within the first payload.
        segment.set_len(20_000).unwrap();
        segment.sync_data().await.unwrap();
        let is_reported = || !node.store.damage.segments().is_empty();
        node.status().await;
        assert!(is_reported());
        POLL.until("the loss is resolved", || !is_reported()).await;
    });
}

/// Found by seed 761111.
#[test]
fn silent_node_costs_a_reader_one_timeout_for_all_groups() {
    run(10, async {
        let (net, mut nodes) = (SimNet::new(10), Vec::new());
        for this in 1..=3 {
            let options = NodeOptions {
                data_groups: 3,
                ..options()
            };
            nodes.push(start_founder_with(this, &disk(this), &net, options).await);
        }
        POLL.until("the cluster is founded", || {
            nodes.iter().all(|node| node.ready().is_ok())
        })
        .await;
        let kv = nodes[0].kv();
        let bucket = make_bucket(&kv, "b").await;
        for n in 0..30 {
            put(&kv, &bucket, &format!("key-{n}"), "value".into()).await;
        }
        let stored = || nodes[1].store.locations.items(None, usize::MAX).unwrap();
        POLL.until("node 2 has all values", || stored().len() == 30)
            .await;
        net.cut(3, 1);
        let mut timeouts = 0;
        for item in stored() {
            let (group, began) = (
                nodes[0].router.groups.get(item.group()).unwrap(),
                clock::now(),
            );
            assert_eq!(fetch::item(&group, item).await.unwrap(), "value");
            timeouts += u32::from(began.elapsed() > Duration::from_secs(1));
        }
        assert_eq!(timeouts, 1);
    });
}

/// Found by seed 751431.
#[test]
fn cleanup_survives_a_power_cut_after_a_failed_fsync_of_the_data_directory() {
    check_cleanup_after_a_failed_fsync(None);
}

#[test]
fn cleanup_survives_a_failed_fsync_while_two_groups_receive_snapshots() {
    check_cleanup_after_a_failed_fsync(Some(GroupId::DIRECTORY));
}

/// `other` receives a snapshot at the same time as `GROUP`.
fn check_cleanup_after_a_failed_fsync(other: Option<GroupId>) {
    let after_cut = run(8, async move {
        let (ahead, disk) = (disk(8), disk(9));
        let ahead = Node::start(ahead.env(), options()).await.unwrap();
        let node = Node::start(disk.env(), options()).await.unwrap();
        for (kv, len, count) in [(node.kv(), 100, 1), (ahead.kv(), 0, 9)] {
            let bucket = make_bucket(&kv, "b").await;
            for _ in 0..count {
                put(&kv, &bucket, "key", Bytes::from(vec![1; len])).await;
            }
        }
        ahead.checkpoint_now().await.unwrap();
        node.checkpoint_now().await.unwrap();
        assert_eq!((items(&node).len(), items(&ahead).len()), (1, 0));
        let member = group(&node);
        member.raft().unwrap().stop().await;
        member.set_raft(None);
        let offered = group(&ahead).replica.outgoing_snapshot();
        let manifest = offered.export().manifest();
        let receive = || snapshot_receiver::receive(&member.replica, &*offered, &manifest);
        let other_fails = async {
            let Some(id) = other else { return false };
            let [from, to] = [&ahead, &node].map(|node| node.router.groups.get(id).unwrap());
            let offered = from.replica.outgoing_snapshot();
            let manifest = offered.export().manifest();
            snapshot_receiver::receive(&to.replica, &*offered, &manifest)
                .await
                .is_err()
        };
        // The second fsync is that of the data directory, unless the other group overtakes the first.
        disk.fail_next(OpKind::SyncDir, Fault::Delay(Duration::from_millis(50)));
        disk.fail_next(OpKind::SyncDir, Fault::Eio);
        let (mut received, other_failed) = futures::future::join(receive(), other_fails).await;
        assert_ne!(received.is_err(), other_failed);
        if received.is_err() {
            snapshot_receiver::remove_received(&member.replica).unwrap();
            received = receive().await;
        }
        member.replica.install(received.unwrap()).await.unwrap();
        disk.after_power_cut(&PowerCut::None)
    });
    run(9, async move {
        let node = Node::start(after_cut.env(), options()).await.unwrap();
        assert_eq!(items(&node), BTreeSet::new());
    });
}

#[test]
fn snapshot_receiver_keeps_only_the_payloads_of_its_own_log_in_memory() {
    run(6, async {
        let ahead = Node::start(disk(6).env(), options()).await.unwrap();
        let (kv, small) = (ahead.kv(), Bytes::from_static(b"inline"));
        let bucket = make_bucket(&kv, "b").await;
        let keys: Vec<String> = (0..600).map(|n| format!("key-{n}")).collect();
        let puts = keys.iter().map(|key| put(&kv, &bucket, key, small.clone()));
        futures::future::join_all(puts).await;
        ahead.checkpoint_now().await.unwrap();
        let node = Node::start(disk(7).env(), options()).await.unwrap();
        let member = group(&node);
        member.raft().unwrap().stop().await;
        member.set_raft(None);
        let offered = group(&ahead).replica.outgoing_snapshot();
        let manifest = offered.export().manifest();
        // The first attempt is abandoned, as after a leader change.
        let mut first_locations = None;
        for attempt in 0..2 {
            let received = snapshot_receiver::receive(&member.replica, &*offered, &manifest);
            let received = received.await.unwrap();
            let locate = |item: &LogItem| node.store.locations.get(item).unwrap();
            let locations: Vec<_> = items(&ahead).iter().map(locate).collect();
            assert_eq!(
                *first_locations.get_or_insert(locations.clone()),
                locations,
                "payloads were fetched again"
            );
            assert_eq!((received.payloads.len(), received._holds.len()), (0, 0));
            if attempt == 0 {
                snapshot_receiver::remove_received(&member.replica).unwrap();
            } else {
                member.replica.install(received).await.unwrap();
            }
        }
        snapshot_receiver::clean_up(&member.replica).await.unwrap();
        assert_eq!(items(&node), items(&ahead));
        for item in items(&node) {
            let copy = node.store.read_item(item).await.unwrap();
            assert_eq!(copy, ahead.store.read_item(item).await.unwrap());
        }
        let segments = node.store.locations.segments();
        let live: u64 = segments.iter().map(|(_, _, live)| live.items).sum();
        assert_eq!(live, 600);
    });
}

#[test]
fn missing_copy_is_fetched_only_after_its_write_could_have_finished() {
    run(21, async {
        let nodes = Nodes::start(21, 3, |_| {}, |it| it.data_groups = 1).await;
        let bucket = make_bucket(&nodes.node(1).kv(), "b").await;
        nodes.net.tap(|sent| {
            let message: peer::Message = prost::Message::decode(sent.message.clone()).unwrap();
            match message.content {
                Some(peer::message::Content::Request(peer::PeerRequest {
                    what: Some(peer::peer_request::What::StoreFrame(_)),
                    ..
                })) if sent.to == 3 => Delivery::Held,
                _ => Delivery::Normal,
            }
        });
        put(&nodes.node(1).kv(), &bucket, "k", vec![1; 5_000].into()).await;
        for expected in [1, 0] {
            clock::sleep(Duration::from_millis(400)).await;
            let view = group(nodes.node(3)).replica.view();
            assert_eq!(read::missing_count(&*view, 3).unwrap(), expected);
        }
    });
}

/// Small memtables and compaction make many checkpoints while the log grows by what is retained.
#[test]
fn log_is_purged_despite_frequent_checkpoints() {
    run(22, async {
        let options =
            |it: &mut NodeOptions| (it.data_groups, it.limits.keep_log_bytes) = (1, 80_000);
        let nodes = Nodes::start(22, 2, |_| {}, options).await;
        nodes.lead(GROUP, 1).await;
        let (kv, group) = (nodes.node(1).kv(), group(nodes.node(1)));
        let bucket = make_bucket(&kv, "b").await;
        let mut useful = 0;
        for _ in 0..100 {
            put(&kv, &bucket, "k", vec![1; 900].into()).await;
            useful += usize::from(checkpoint::shortens_log(&group));
            checkpoint::make(&group).await.unwrap();
        }
        assert!(nodes.node(1).log.log_state(GROUP).purged.is_some());
        assert!((10..40).contains(&useful), "{useful}");
    });
}

#[test]
fn replica_stays_diverged_when_it_is_refused_for_another_reason() {
    run(10, async {
        let node = Node::start(disk(10).env(), options()).await.unwrap();
        let member = group(&node);
        assert!(!diverged::is_stopped(&member));
        diverged::raise_alert(&member);
        member.set_status(MemberStatus::Refused("the node was removed".to_owned()));
        assert!(diverged::is_stopped(&member));
    });
}
