//! Nodes that crash or hang under client load.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use minikv_tests::load::LoadHistory;
use minikv_tests::s3::S3;

use super::world::{Cluster, verify};

fn kills(default: u32) -> u32 {
    std::env::var("MINIKV_CLUSTER_KILLS").map_or(default, |kills| kills.parse().unwrap())
}

/// Reads and writes small objects through one node, and returns the longest time without a success.
async fn longest_gap(s3: &S3, until: &dyn Fn() -> bool) -> Duration {
    let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
    let mut turn = 0_u32;
    while !until() {
        turn += 1;
        let key = format!("probe-{}", turn % 64);
        let body = bytes::Bytes::from(turn.to_string());
        let put = s3.put("probes", &key, body.clone()).await;
        let got = s3.get("probes", &key).await;
        let is_read = got.ok().is_some_and(|reply| reply.body == body);
        assert!(
            put.ok().is_none() || got.ok().is_none() || is_read,
            "stale: {}",
            got.tell()
        );
        if put.ok().is_some() && is_read {
            longest = longest.max(last.elapsed());
            last = Instant::now();
        }
    }
    longest.max(last.elapsed())
}

/// The leader of all groups is killed repeatedly while clients write through the other nodes.
/// Clients wait about a second.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_node_may_die_and_nothing_acknowledged_is_lost() {
    let mut cluster = Cluster::start().await;
    let known = LoadHistory::default();
    known.create_bucket(&cluster.server(0).s3()).await.unwrap();
    let made = cluster.server(0).s3().create_bucket("probes").await;
    assert!(made.ok().is_some(), "{}", made.tell());
    let mut gaps = Vec::new();
    for round in 0..kills(3) {
        let status = cluster.status();
        let ids: Vec<u64> = cluster
            .setups
            .iter()
            .enumerate()
            .map(|(at, _)| at as u64 + 1)
            .collect();
        let leader = status["groups"][1]["leader"].as_u64().unwrap();
        let victim = ids.iter().position(|id| *id == leader).unwrap();
        let other = cluster.server((victim + 1) % 3).s3();
        let third = cluster.server((victim + 2) % 3).s3();
        let stop = AtomicBool::new(false);
        let until = || stop.load(Ordering::Relaxed);
        let killed = cluster.servers[victim].take().unwrap();
        let killer = async {
            tokio::time::sleep(Duration::from_millis(500)).await;
            killed.kill();
            tokio::time::sleep(Duration::from_secs(3)).await;
            stop.store(true, Ordering::Relaxed);
        };
        let (worked, gap, ()) = tokio::join!(
            known.work(&other, 4, 12, &until),
            longest_gap(&third, &until),
            killer
        );
        worked.unwrap();
        gaps.push(gap);
        assert!(
            gap < Duration::from_secs(10),
            "round {round}: nothing for {gap:?}"
        );
        verify(&known, cluster.server((victim + 2) % 3)).await;
        cluster.restart(victim).await;
        // The node that was down also has everything.
        let back = cluster.server(victim);
        verify(&known, back).await;
        known.finish_uploads(&back.s3()).await.unwrap();
    }
    gaps.sort_unstable();
    let p90 = gaps[(gaps.len() * 9).div_ceil(10) - 1];
    println!(
        "{} leaders killed, {} writes acknowledged; longest gap {p90:?} at p90, {:?} at worst",
        gaps.len(),
        known.acknowledged.load(Ordering::Relaxed),
        gaps[gaps.len() - 1]
    );
}

/// A paused process (VM migration, debugger) still considers itself the leader when it resumes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn paused_leader_serves_no_stale_data() {
    let cluster = Cluster::start().await;
    let leader = cluster.status()["groups"][1]["leader"].as_u64().unwrap() as usize - 1;
    let (paused, other) = (cluster.server(leader), cluster.server((leader + 1) % 3));
    let made = other.s3().create_bucket("probes").await;
    assert!(made.ok().is_some(), "{}", made.tell());
    for key in 0..16 {
        let put = other
            .s3()
            .put("probes", &format!("k{key}"), "old".into())
            .await;
        assert!(put.ok().is_some(), "{}", put.tell());
    }
    paused.signal("STOP").unwrap();
    for key in 0..16 {
        let began = Instant::now();
        loop {
            let put = other
                .s3()
                .put("probes", &format!("k{key}"), "new".into())
                .await;
            if put.ok().is_some() {
                break;
            }
            assert!(began.elapsed() < Duration::from_secs(20), "{}", put.tell());
        }
    }
    paused.signal("CONT").unwrap();
    let mut answered = 0;
    for key in 0..16 {
        let got = paused.s3().get("probes", &format!("k{key}")).await;
        if let Some(reply) = got.ok() {
            assert_eq!(reply.body, "new", "k{key}");
            answered += 1;
        }
    }
    assert!(answered > 0, "the node that was paused does not come back");
}

/// The machines are updated one at a time. A client that retries after a 503 or a missing response
/// sees no failure.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn rolling_restart_fails_no_retried_request() {
    let mut cluster = Cluster::start().await;
    let made = cluster.any().s3().create_bucket("probes").await;
    assert!(made.ok().is_some(), "{}", made.tell());
    let mut longest = Duration::ZERO;
    for node in 0..3 {
        let stopped = cluster.servers[node].take().unwrap();
        let client = cluster.server((node + 1) % 3).s3();
        let stop = AtomicBool::new(false);
        let until = || stop.load(Ordering::Relaxed);
        let restart = async {
            tokio::time::sleep(Duration::from_millis(300)).await;
            stopped.terminate().unwrap();
            let ended = stopped.ended(Duration::from_secs(30)).await.unwrap();
            assert!(ended.success(), "{ended}");
            let back = cluster.setups[node].start().await.unwrap();
            tokio::time::sleep(Duration::from_millis(500)).await;
            stop.store(true, Ordering::Relaxed);
            back
        };
        let (gap, back) = tokio::join!(longest_gap(&client, &until), restart);
        longest = longest.max(gap);
        assert!(
            gap < Duration::from_secs(8),
            "node {node}: nothing for {gap:?}"
        );
        cluster.servers[node] = Some(back);
    }
    println!("rolling restart: longest gap {longest:?}");
}
