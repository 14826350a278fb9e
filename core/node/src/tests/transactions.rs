//! Readers, watchers and writers that compete with constant transactions, in simulated clusters.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use minikv_base::env::clock;
use minikv_base::env::task::{self, AbortOnDrop};
use minikv_base::ids::GroupId;
use minikv_cluster::kv::{
    Bucket, ChangeFilter, Check, Conditions, FeedToken, KeyChange, KeyCondition, Kv, KvError,
    ListItem, NewContent, NewVersion, Refusal, SmallPut, TransactChange, TransactWrite, Version,
    VersionSelector, WholeChanges,
};
use minikv_sim::{LinkConditions, Poller, run};
use minikv_state::txn_order;

use super::cluster::Nodes;
use super::lost_majority::World;
use super::single_node::{make_bucket, new, put};

const GROUPS: [GroupId; 2] = [GroupId(1), GroupId(2)];

/// Keys that are only written together.
type Pair = [Bytes; 2];

fn key(nodes: &Nodes, bucket: &Bucket, group: GroupId, number: usize) -> Bytes {
    nodes.keys(bucket, group).nth(number).unwrap().into()
}

fn pairs(nodes: &Nodes, bucket: &Bucket, count: usize) -> Vec<Pair> {
    let pair = |number| GROUPS.map(|group| key(nodes, bucket, group, number));
    (0..count).map(pair).collect()
}

/// `None` deletes the key.
fn write(bucket: &Bucket, key: &Bytes, value: Option<u64>) -> TransactWrite {
    let put = |value: u64| {
        TransactChange::Put(
            new(1, &value.to_string()),
            NewContent::Inline(vec![0].into()),
        )
    };
    TransactWrite {
        bucket: bucket.clone(),
        key: key.clone(),
        change: value.map_or(TransactChange::Delete, put),
    }
}

/// Runs transactions until dropped.
#[derive(Default)]
struct Load {
    clients: Vec<AbortOnDrop<()>>,
    committed: Arc<AtomicU64>,
}

impl Load {
    /// Adds a client whose every transaction must succeed. Each gets a unique number.
    fn add(
        &mut self,
        kv: Kv,
        make: impl Fn(u64) -> (Vec<Check>, Vec<TransactWrite>) + Send + 'static,
    ) {
        let (committed, first) = (
            self.committed.clone(),
            1_000_000 * self.clients.len() as u64,
        );
        self.clients.push(AbortOnDrop(task::spawn(async move {
            for number in first..u64::MAX {
                let (checks, writes) = make(number);
                kv.transact(checks, writes).await.unwrap();
                committed.fetch_add(1, Ordering::Relaxed);
            }
        })));
    }

    /// Adds a client that writes the pair twice, deletes it, and so on.
    fn add_pair(&mut self, kv: Kv, bucket: &Bucket, pair: &Pair) {
        let (bucket, pair) = (bucket.clone(), pair.clone());
        self.add(kv, move |number| {
            let value = Some(number).filter(|number| number % 3 != 0);
            (
                Vec::new(),
                pair.iter().map(|key| write(&bucket, key, value)).collect(),
            )
        });
    }

    async fn commits(&self, count: u64) {
        let target = self.committed.load(Ordering::Relaxed) + count;
        let is_reached = || self.committed.load(Ordering::Relaxed) >= target;
        Poller::within_secs(60)
            .every_ms(1)
            .until("transactions commit", is_reached)
            .await;
    }
}

fn assert_whole(pairs: &[Pair], versions: impl Iterator<Item = Version>) {
    let etags: BTreeMap<_, _> = versions
        .map(|version| (version.key, version.new.etag))
        .collect();
    for [one, other] in pairs {
        assert_eq!(etags.get(one), etags.get(other), "{one:?} and {other:?}");
    }
}

async fn list(kv: &Kv, bucket: &Bucket, max: u32) -> Vec<Version> {
    let page = kv
        .list_atomically(bucket, Bytes::new(), Bytes::new(), max)
        .await
        .unwrap();
    let version = |item| match item {
        ListItem::Version(version) => *version,
        ListItem::Prefix(_) => panic!("a prefix without a delimiter"),
    };
    page.items.into_iter().map(version).collect()
}

/// The reader is far from one of the two leaders, so its views are up to several transactions apart.
#[test]
fn readers_see_whole_transactions_and_finish_under_constant_load() {
    run(1, async {
        let nodes = Nodes::start(1, 3, |_| {}, |_| {}).await;
        let bucket = make_bucket(&nodes.node(1).kv(), "b").await;
        for (group, leader) in GROUPS.into_iter().zip(1..) {
            nodes.lead(group, leader).await;
        }
        let (pairs, kv, mut load) = (
            pairs(&nodes, &bucket, 1),
            nodes.node(3).kv(),
            Load::default(),
        );
        let keys = pairs[0].clone().map(|key| (&bucket, key));
        load.add_pair(nodes.node(1).kv(), &bucket, &pairs[0]);
        for (leader, micros) in [1, 2]
            .into_iter()
            .flat_map(|leader| [500, 1_500, 4_000, 30_000].map(|micros| (leader, micros)))
        {
            let delay = Duration::from_micros(micros);
            nodes.net.clear_links();
            nodes.net.set_link(
                3,
                leader,
                LinkConditions {
                    delay,
                    ..LinkConditions::default()
                },
            );
            for round in 0..if micros < 10_000 { 12 } else { 2 } {
                load.commits(1).await;
                clock::sleep(Duration::from_micros(370 * round)).await;
                let found = kv.head_many(&keys).await;
                assert_whole(&pairs, found.into_iter().filter_map(Result::unwrap));
                assert_whole(&pairs, list(&kv, &bucket, 100).await.into_iter());
            }
        }
    });
}

/// The keys are so far apart that their group is read twice.
#[test]
fn transaction_within_a_group_is_whole_across_the_reads_of_that_group() {
    run(2, async {
        let nodes = Nodes::five_with_three_replicas(2, |_| {}).await;
        let kv = nodes.node(1).kv();
        let bucket = make_bucket(&kv, "b").await;
        let mut names: Vec<_> = nodes.keys(&bucket, GROUPS[0]).take(40).collect();
        names.sort();
        join_all(
            names[1..39]
                .iter()
                .map(|name| put(&kv, &bucket, name, Bytes::new())),
        )
        .await;
        let pair = [0, 39].map(|at| Bytes::from(names[at].clone()));
        let mut load = Load::default();
        load.add_pair(kv, &bucket, &pair);
        for reader in 2..=5 {
            nodes.net.clear_links();
            nodes.set_delay(&[reader], Duration::from_millis(20));
            for _ in 0..3 {
                let listed = list(&nodes.node(reader).kv(), &bucket, 40).await;
                assert!(
                    listed.len() >= 38 && listed.is_sorted_by_key(|version| version.key.clone())
                );
                assert_whole(std::slice::from_ref(&pair), listed.into_iter());
            }
        }
    });
}

/// What a watcher has received.
#[derive(Default)]
struct Received(BTreeMap<Bytes, Vec<KeyChange>>);

impl Received {
    fn add(&mut self, change: &KeyChange) {
        let known = self.0.entry(change.key.clone()).or_default();
        assert_eq!(
            known.last().and_then(|last| last.after),
            change.before,
            "a gap or a repeat"
        );
        known.push(change.clone());
    }

    fn assert_whole(&self, pairs: &[Pair]) {
        let etags = |key| {
            Vec::from_iter(
                self.0
                    .get(key)
                    .into_iter()
                    .flatten()
                    .map(|change| &change.etag),
            )
        };
        for [one, other] in pairs {
            assert_eq!(etags(one), etags(other));
        }
    }
}

#[test]
fn whole_pages_keep_coming_under_constant_load_and_after_resuming_elsewhere() {
    run(3, async {
        let nodes = Nodes::start(3, 3, |_| {}, |_| {}).await;
        let bucket = make_bucket(&nodes.node(1).kv(), "b").await;
        let mut token = nodes.node(1).kv().feed_now().await.unwrap();
        let (pairs, mut load) = (pairs(&nodes, &bucket, 12), Load::default());
        for (number, pair) in (0..).zip(&pairs) {
            load.add_pair(nodes.node(1 + number % 3).kv(), &bucket, pair);
        }
        let (mut received, mut resumed_with_held) = (Received::default(), 0);
        for session in 0..9 {
            let kv = nodes.node(1 + session % 3).kv();
            token = FeedToken::parse(&token.to_bytes()).unwrap();
            resumed_with_held += token.held_entries();
            let mut settled = kv.feed_settled(bucket.id).await.unwrap();
            let (mut changes, mut marks) = (WholeChanges::new(token.clone()), 0);
            let deadline = clock::now() + Duration::from_secs(2);
            'pages: loop {
                assert!(clock::now() < deadline, "only {marks} marks");
                let whole = changes
                    .next(&kv, [6, 1000][session as usize % 2])
                    .await
                    .unwrap();
                for change in &whole.page.changes {
                    received.add(change);
                    token = whole.page.token_after(&token, change);
                    if marks >= 10 {
                        break 'pages;
                    }
                }
                token = token.later(&whole.page.next);
                if !whole.is_whole {
                    settled = kv.feed_settled(bucket.id).await.unwrap();
                } else if token.reaches(&settled) && !whole.page.changes.is_empty() {
                    received.assert_whole(&pairs);
                    marks += 1;
                }
                if !whole.page.more {
                    clock::sleep(Duration::from_millis(1)).await;
                }
            }
        }
        assert!(resumed_with_held > 0);
    });
}

#[test]
fn settled_token_follows_every_part_of_an_acknowledged_transaction() {
    run(4, async {
        let nodes = Nodes::start(4, 3, |_| {}, |_| {}).await;
        let kv = nodes.node(1).kv();
        let bucket = make_bucket(&kv, "b").await;
        let (start, pairs) = (
            kv.feed_settled(bucket.id).await.unwrap(),
            pairs(&nodes, &bucket, 1),
        );
        let writes = pairs[0].iter().map(|key| write(&bucket, key, Some(1)));
        kv.transact(Vec::new(), writes.collect()).await.unwrap();
        let settled = kv.feed_settled(bucket.id).await.unwrap();
        assert!(
            GROUPS
                .iter()
                .all(|group| settled.position(*group) > start.position(*group))
        );
    });
}

#[test]
fn transactions_on_the_same_keys_all_commit() {
    run(5, async {
        let nodes = Nodes::start(5, 3, |_| {}, |_| {}).await;
        let bucket = make_bucket(&nodes.node(1).kv(), "b").await;
        let (pairs, mut load) = (pairs(&nodes, &bucket, 1), Load::default());
        for client in 0..60 {
            load.add_pair(nodes.node(1 + client % 3).kv(), &bucket, &pairs[0]);
        }
        load.commits(150).await;
    });
}

#[test]
fn constantly_checked_key_can_be_written_and_expires() {
    run(6, async {
        let nodes = Nodes::start(6, 3, |_| {}, |_| {}).await;
        let kv = nodes.node(1).kv();
        let bucket = make_bucket(&kv, "b").await;
        let (lock, ttl) = (
            key(&nodes, &bucket, GROUPS[0], 0),
            Some(Duration::from_millis(300)),
        );
        let write_lock = async |ttl| {
            let (version, content) = (
                NewVersion {
                    ttl,
                    ..new(1, "lock")
                },
                NewContent::Inline(vec![0].into()),
            );
            kv.put(
                &bucket,
                lock.clone(),
                version,
                content,
                Conditions::default(),
            )
            .await
            .unwrap();
        };
        write_lock(None).await;
        let checkers = (0..24).map(|client| {
            let (kv, bucket, lock) = (
                nodes.node(1 + client % 3).kv(),
                bucket.clone(),
                lock.clone(),
            );
            let own = key(&nodes, &bucket, GROUPS[1], client as usize);
            task::spawn(async move {
                clock::sleep(Duration::from_micros(700 * client)).await;
                loop {
                    let check = Check {
                        bucket: bucket.clone(),
                        key: lock.clone(),
                        must: KeyCondition::BePresent,
                    };
                    if let Err(error) = kv
                        .transact(vec![check], vec![write(&bucket, &own, Some(1))])
                        .await
                    {
                        return error;
                    }
                }
            })
        });
        let checkers: Vec<_> = checkers.collect();
        clock::sleep(Duration::from_millis(100)).await;
        let began = clock::now();
        write_lock(ttl).await;
        for ended in clock::timeout(Duration::from_secs(2), join_all(checkers))
            .await
            .unwrap()
        {
            let error = ended.unwrap();
            assert!(
                matches!(error, KvError::Refused(Refusal::CheckFailed(0))),
                "{error:?}"
            );
        }
        assert!(
            began.elapsed() < Duration::from_secs(2),
            "{:?}",
            began.elapsed()
        );
        assert_eq!(
            kv.head(&bucket, &lock, &VersionSelector::Current)
                .await
                .unwrap(),
            None
        );
    });
}

#[test]
fn reader_of_a_prefix_skips_other_changes_and_misses_none_of_its_own() {
    run(7, async {
        let nodes = Nodes::start(7, 3, |_| {}, |_| {}).await;
        let kv = nodes.node(1).kv();
        let (bucket, start) = (make_bucket(&kv, "b").await, kv.feed_now().await.unwrap());
        for round in 0..60 {
            let small = |number| SmallPut {
                key: format!("other/{round}/{number}").into(),
                new: new(0, "etag"),
                value: Bytes::new(),
            };
            kv.put_small(&bucket, &Vec::from_iter((0..100).map(small)))
                .await;
            if round == 2 || round == 59 {
                put(&kv, &bucket, &format!("own/{round}"), Bytes::new()).await;
            }
        }
        let read = async |prefix: &'static str| {
            let filter = ChangeFilter {
                bucket: Some(bucket.id),
                prefix: prefix.into(),
            };
            let (mut token, mut found, mut pages) = (start.clone(), 0, 0);
            loop {
                let page = kv.changes(&token, &filter, 1000).await.unwrap();
                (token, found, pages) = (page.next, found + page.changes.len(), pages + 1);
                if !page.more {
                    return (found, pages);
                }
            }
        };
        // Without summaries, a page ends after 2,000 of a group's 3,000 changes.
        assert_eq!(read("own/59").await, (1, 1));
        assert_eq!(
            [
                read("own/").await.0,
                read("other/7/").await.0,
                read("").await.0
            ],
            [2, 100, 6_002]
        );
    });
}

/// Until it has a majority again, a restarted node has only the rows of its last checkpoint, which
/// may predate the cluster version.
#[test]
fn transaction_that_begins_right_after_a_restart_is_recorded_for_readers() {
    run(1, async {
        let mut world = World::start(1, 3).await;
        let bucket = make_bucket(&world.node(1).kv(), "b").await;
        (1..=3).for_each(|node| world.kill(node));
        world.run(1).await.unwrap();
        let (node, kv) = (world.node(1).clone(), world.node(1).kv());
        assert!(!kv.records_transactions());

        let writes = (0..8).map(|key| write(&bucket, &key.to_string().into(), Some(1)));
        let writes = writes.collect();
        let written = task::spawn(async move { kv.transact(Vec::new(), writes).await });
        clock::sleep(Duration::from_millis(100)).await;
        for other in [2, 3] {
            world.run(other).await.unwrap();
        }
        written.await.unwrap().unwrap();
        for id in GROUPS {
            let group = node.router.groups.get(id).unwrap();
            let stamp = group.query(|view| txn_order::stamp(view, &[bucket.id]));
            assert!(stamp.await.unwrap().prepared.is_some(), "{id}");
        }
    });
}
