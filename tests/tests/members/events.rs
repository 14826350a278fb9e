//! How soon a reader of the change feed sees a write, on any node or gateway, and what that costs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::task::AbortOnDrop;
use minikv_base::ids::NodeId;
use minikv_cluster::kv::{
    ChangeFilter, ChangeNotifier, Kv, NewContent, NewVersion, SmallPut, TransactChange,
    TransactWrite,
};
use minikv_node::Limits;
use minikv_proto::peer::message::Content;
use minikv_proto::peer::{self, peer_request, reply};
use minikv_sim::{Delivery, Latency, Scope, Sim, SimNet};
use minikv_tests::cluster::nodes::{DATA_GROUPS, Nodes, fixed_limits};
use minikv_tests::cluster::objects::put_bytes;
use minikv_tests::cluster::trace::Trace;
use parking_lot::Mutex;
use prost::Message;

use crate::members::gateways::{Gateway, allow};
use crate::members::world::{World, until};

const VALUE: Bytes = Bytes::from_static(b"value");
const ROUNDS: usize = 20;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Three nodes with solid-state disks, and a gateway.
async fn start(seed: u64) -> (World, Gateway) {
    let (net, trace) = (SimNet::new(seed), Trace::default());
    let limits = Limits {
        checkpoint_entries: 10_000,
        keep_log_bytes: 1 << 20,
        ..fixed_limits()
    };
    let nodes = Nodes::with_limits(seed, 3, net.clone(), trace, limits, 0);
    for node in 1..=3 {
        let micros = Duration::from_micros;
        let (write, sync) = ((micros(20), micros(100)), (micros(300), micros(900)));
        nodes.set_latency(node, Latency { write, sync });
        nodes.start(node);
    }
    let world = World::from_started(nodes, net).await;
    world.nodes.upgrade().await.unwrap();
    (1..=3).for_each(|node| allow(&world, node, &[1]));
    let gateway = Gateway::start(&world, 1).await;
    until("the gateway is ready", || gateway.node.ready().is_ok()).await;
    (world, gateway)
}

fn access(gateway: &Gateway) -> (Kv, Scope) {
    (gateway.node.kv(), gateway.scope.clone())
}

/// Follows the feed until it is dropped. Each key must be written once.
struct Reader {
    seen: Arc<Mutex<BTreeMap<Bytes, Instant>>>,
    _task: AbortOnDrop<()>,
}

impl Reader {
    async fn start((kv, scope): (Kv, Scope), notifier: fn(&Kv) -> ChangeNotifier) -> Reader {
        let seen = Arc::<Mutex<BTreeMap<_, _>>>::default();
        let recorded = seen.clone();
        let task = scope.spawn(async move {
            let (mut changed, all) = (notifier(&kv), ChangeFilter::default());
            let mut token = kv.feed_now().await.unwrap();
            loop {
                let Ok(page) = kv.changes(&token, &all, 100).await else {
                    clock::sleep(ms(100)).await;
                    continue;
                };
                for change in page.changes {
                    assert_eq!(recorded.lock().insert(change.key, clock::now()), None);
                }
                token = page.next;
                changed.pause(Duration::ZERO).await;
                if !page.more {
                    changed.wait().await;
                }
            }
        });
        clock::sleep(ms(200)).await;
        Reader {
            seen,
            _task: AbortOnDrop(task),
        }
    }

    /// For each write, the time from its response until all its keys were seen. Ascending.
    async fn delays(&self, writes: &[Acknowledged]) -> Vec<Duration> {
        for key in writes.iter().flat_map(|write| &write.keys) {
            until("the change is seen", || self.seen.lock().contains_key(key)).await;
        }
        let seen = self.seen.lock();
        let delay = |write: &Acknowledged| {
            let last = write.keys.iter().map(|key| seen[key]).max();
            last.unwrap().since(write.at)
        };
        let mut delays: Vec<_> = writes.iter().map(delay).collect();
        delays.sort_unstable();
        delays
    }
}

struct Acknowledged {
    keys: Vec<Bytes>,
    at: Instant,
}

fn new_version() -> NewVersion {
    NewVersion {
        size: VALUE.len() as u64,
        ..NewVersion::default()
    }
}

/// One key is a put, and more are a transaction.
async fn write(world: &World, node: u64, keys: Vec<Bytes>) -> Acknowledged {
    let ((kv, scope), bucket) = (world.nodes.access(node).unwrap(), world.bucket.clone());
    let written = scope.enter(async move {
        if let [key] = &keys[..] {
            put_bytes(&kv, &bucket, key.clone(), VALUE, "")
                .await
                .unwrap();
        } else {
            let writes = keys.iter().map(|key| TransactWrite {
                bucket: bucket.clone(),
                key: key.clone(),
                change: TransactChange::Put(new_version(), NewContent::Inline(VALUE)),
            });
            kv.transact(Vec::new(), writes.collect()).await.unwrap();
        }
        let at = clock::now();
        Acknowledged { keys, at }
    });
    written.await.unwrap()
}

/// In each round, every writer writes `keys` keys at once. The writers use all nodes.
async fn run_writers(world: &World, name: &str, writers: usize, keys: usize) -> Vec<Acknowledged> {
    let mut all = Vec::new();
    for round in 0..ROUNDS {
        let writes = (0..writers).map(|writer| {
            let keys = (0..keys).map(|key| format!("{name}/{round}/{writer}/{key}").into());
            write(world, 1 + (round + writer) as u64 % 3, keys.collect())
        });
        all.extend(join_all(writes).await);
        clock::sleep(ms(13)).await;
    }
    all
}

/// Counts the requests that match, from now on.
fn count_requests(net: &SimNet, matches: fn(&peer_request::What) -> bool) -> Arc<AtomicU64> {
    let count = Arc::<AtomicU64>::default();
    let counted = count.clone();
    net.tap(move |sent| {
        let message = peer::Message::decode(sent.message.clone()).unwrap();
        if let Some(Content::Request(request)) = message.content {
            let is_match = request.what.as_ref().is_some_and(matches);
            counted.fetch_add(is_match.into(), Ordering::Relaxed);
        }
        Delivery::Normal
    });
    count
}

fn is_for_rows(what: &peer_request::What) -> bool {
    matches!(what, peer_request::What::Rows(_))
}

fn assert_prompt(seed: u64, writers: usize, keys: usize) {
    Sim::new(seed).run(async move {
        let (world, gateway) = start(seed).await;
        let nodes = (1..=3).map(|node| world.nodes.access(node).unwrap());
        let mut late = Vec::new();
        // One at a time, so that none profits from another.
        for (number, access) in nodes.chain([access(&gateway)]).enumerate() {
            let reader = Reader::start(access, Kv::changed).await;
            let writes = run_writers(&world, &number.to_string(), writers, keys).await;
            let delays = reader.delays(&writes).await;
            let [p50, p90] = [50, 90].map(|percent| delays[delays.len() * percent / 100]);
            println!("reader {number}: p50 {p50:?}, p90 {p90:?}");
            if p50 > ms(3) || p90 > ms(10) {
                late.push(number);
            }
            drop(reader);
            clock::sleep(ms(4_000)).await;
        }
        assert_eq!(late, [0; 0]);
    });
}

#[test]
fn single_write_is_seen_at_once_on_every_node_and_gateway() {
    assert_prompt(60, 1, 1);
}

#[test]
fn transaction_is_seen_at_once_on_every_node_and_gateway() {
    assert_prompt(61, 1, 6);
}

#[test]
fn concurrent_writes_are_seen_at_once_on_every_node_and_gateway() {
    assert_prompt(62, 9, 1);
}

#[test]
fn gateway_sends_one_request_per_change_and_few_when_idle() {
    Sim::new(63).run(async {
        let (world, gateway) = start(63).await;
        let reader = Reader::start(access(&gateway), Kv::changed).await;
        let requests = count_requests(&world.net, is_for_rows);
        clock::sleep(ms(10_000)).await;
        let idle = requests.swap(0, Ordering::Relaxed);
        assert!(idle <= 11 * u64::from(DATA_GROUPS), "{idle}");
        reader.delays(&run_writers(&world, "a", 1, 1).await).await;
        let busy = requests.load(Ordering::Relaxed);
        assert!(busy <= ROUNDS as u64 + 4, "{busy}");
    });
}

#[test]
fn commits_are_held_again_once_only_batched_readers_remain() {
    Sim::new(64).run(async {
        let (world, _gateway) = start(64).await;
        let commit_messages = async |name| {
            let is_empty = |what: &_| matches!(what, peer_request::What::Append(append) if append.entries.is_empty());
            let count = count_requests(&world.net, is_empty);
            run_writers(&world, name, 9, 1).await;
            count.load(Ordering::Relaxed)
        };
        let on_all_nodes = |notifier| {
            join_all([1, 2, 3].map(|node| Reader::start(world.nodes.access(node).unwrap(), notifier)))
        };
        let unwatched = commit_messages("a").await;
        let _batched = on_all_nodes(|kv| kv.changed().batched()).await;
        let urgent = on_all_nodes(Kv::changed).await;
        clock::sleep(ms(1_000)).await;
        let watched = commit_messages("b").await;
        drop(urgent);
        clock::sleep(ms(3_000)).await;
        let batched = commit_messages("c").await;
        let counts = format!("{unwatched} {watched} {batched}");
        assert!(batched < (unwatched + watched) / 2 && watched > unwatched * 5 / 4, "{counts}");
    });
}

/// Release 0.6 neither reads nor sets the fields that make a watch prompt.
#[test]
fn nodes_that_do_not_wait_for_changes_are_polled() {
    Sim::new(65).run(async {
        let (world, gateway) = start(65).await;
        let (net, requests) = (world.net.clone(), Arc::<AtomicU64>::default());
        let counted = requests.clone();
        world.net.tap(move |sent| {
            let mut message = peer::Message::decode(sent.message.clone()).unwrap();
            match &mut message.content {
                Some(Content::Request(peer::PeerRequest {
                    what: Some(peer_request::What::Rows(rows)),
                    ..
                })) => {
                    counted.fetch_add(1, Ordering::Relaxed);
                    rows.await_change = 0;
                }
                Some(Content::Reply(peer::Reply {
                    what: Some(reply::What::Appended(appended)),
                })) => appended.watched = false,
                _ => return Delivery::Normal,
            }
            net.deliver(sent.from, sent.to, message.encode_to_vec().into());
            Delivery::Held
        });
        let readers = [access(&gateway), world.nodes.access(2).unwrap()];
        let readers = join_all(readers.map(|access| Reader::start(access, Kv::changed))).await;
        let writes = run_writers(&world, "a", 9, 1).await;
        for reader in &readers {
            let longest = reader.delays(&writes).await.pop().unwrap();
            assert!(longest < ms(110), "{longest:?}");
        }
        requests.store(0, Ordering::Relaxed);
        clock::sleep(ms(10_000)).await;
        let idle = requests.load(Ordering::Relaxed);
        assert!(idle <= 102 * u64::from(DATA_GROUPS), "{idle}");
        world.net.tap(|_| Delivery::Normal);
    });
}

#[test]
fn gateway_turns_away_from_a_replica_that_is_cut_off() {
    Sim::new(66).run(async {
        let (world, gateway) = start(66).await;
        let reader = Reader::start(access(&gateway), Kv::changed).await;
        let gateway_id = NodeId::of_gateway(1, &[5; 32]).0;
        // The gateway first still reaches the node, and then does not.
        for cut_from in [&[1, 2, 3][..], &[1, 2, 3, gateway_id]] {
            for node in 1..=3 {
                for other in cut_from.iter().filter(|other| **other != node) {
                    world.net.cut(node, *other);
                    world.net.cut(*other, node);
                }
                let key = |number| format!("{}/{node}/{number}", cut_from.len()).into();
                let writes = (0..8).map(|number| write(&world, 1 + node % 3, vec![key(number)]));
                let writes = join_all(writes).await;
                let longest = reader.delays(&writes).await.pop().unwrap();
                assert!(longest < ms(3_000), "node {node}: {longest:?}");
                world.net.clear_cuts();
                clock::sleep(ms(3_000)).await;
            }
        }
    });
}

/// Makes a node learn of commits at half the rate at which they happen.
fn delay_commits(net: &SimNet, node: u64) {
    let (forwarder, mut history) = (net.clone(), BTreeMap::<_, Vec<(Instant, _)>>::new());
    net.tap(move |sent| {
        let mut message = peer::Message::decode(sent.message.clone()).unwrap();
        match &mut message.content {
            Some(Content::Request(peer::PeerRequest {
                group,
                what: Some(peer_request::What::Append(append)),
                ..
            })) if sent.to == node => {
                let commits = history.entry(*group).or_default();
                commits.push((clock::now(), append.committed));
                let lag = commits[0].0.elapsed() / 2;
                let known = commits.iter().rfind(|(at, _)| at.elapsed() >= lag);
                append.committed = known.unwrap_or(&commits[0]).1;
            }
            _ => return Delivery::Normal,
        }
        forwarder.deliver(sent.from, sent.to, message.encode_to_vec().into());
        Delivery::Held
    });
}

/// Such a replica has a change for every poll, so it never seems to be cut off.
#[test]
#[ignore = "slow"]
fn gateway_turns_away_from_a_replica_that_lags_steadily() {
    Sim::new(68).run(async {
        let (world, gateway) = start(68).await;
        let reader = Reader::start(access(&gateway), Kv::changed).await;
        // The gateway turns to node 3, which leads no group, and stays with it while it responds.
        for node in [1, 2] {
            world.net.cut(NodeId::of_gateway(1, &[5; 32]).0, node);
        }
        clock::sleep(ms(5_000)).await;
        world.net.clear_cuts();
        clock::sleep(ms(3_000)).await;
        delay_commits(&world.net, 3);
        let mut writes = Vec::new();
        for number in 0..600 {
            writes.push(write(&world, 1, vec![number.to_string().into()]).await);
            clock::sleep(ms(25)).await;
        }
        let longest = reader.delays(&writes).await.pop().unwrap();
        assert!(longest < ms(3_000), "{longest:?}");
        world.net.tap(|_| Delivery::Normal);
    });
}

#[test]
fn gateway_sees_every_change_of_a_burst_that_exceeds_a_response() {
    Sim::new(67).run(async {
        let (world, gateway) = start(67).await;
        let reader = Reader::start(access(&gateway), Kv::changed).await;
        for (batch, count) in [3, 1_500, 3, 400, 400, 400, 3].into_iter().enumerate() {
            let keys = (0..count).map(|number| format!("{batch}/{number}").into());
            let keys: Vec<Bytes> = keys.collect();
            let put = |key: &Bytes| SmallPut {
                key: key.clone(),
                new: new_version(),
                value: VALUE,
            };
            let puts: Vec<_> = keys.iter().map(put).collect();
            let ((kv, scope), bucket) = (world.nodes.access(1).unwrap(), world.bucket.clone());
            let written = scope.enter(async move { kv.put_small(&bucket, &puts).await });
            for result in written.await.unwrap() {
                result.unwrap().unwrap();
            }
            let at = clock::now();
            reader.delays(&[Acknowledged { keys, at }]).await;
        }
    });
}
