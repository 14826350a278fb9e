//! Restores that go beyond what a cluster survives. They would break the invariants of the storm, so
//! a seed with the fault `restore` plays one of them on a cluster of its own.
//!
//! Always true: an acknowledged write is in the cluster, or it is reported and can be exported.
//!
//! Elsewhere: restores that lose nothing (`restores`).

use std::time::Duration;

use minikv_base::env::clock;
use minikv_node::Limits;
use minikv_sim::{PowerCut, run};

use super::SimulationOutcome;
use super::nodes::snapshots::RestoredDisks;
use super::nodes::{Nodes, fixed_limits};
use super::objects::content;
use super::rare_states::RareState;
use super::three_nodes::{LARGE, SMALL, ThreeNodes, read_key};
use crate::Poller;
use crate::rng::Rng;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Longer than the saved commit index lags.
const SAVE_TIME: Duration = Duration::from_secs(2);
/// The two that run without the first node need this long to elect leaders.
const ELECTION_TIME: Duration = Duration::from_secs(5);

pub(super) fn simulate(seed: u64, outcome: &mut SimulationOutcome) {
    let mut rng = Rng::named(seed, "restore accident");
    let (what, result, state) = if rng.percent(60) {
        let accident = LostWrite::draw(&mut rng);
        let result = run(seed, accident.play(seed));
        (format!("{accident:?}"), result, RareState::LostWriteKept)
    } else {
        let accident = OldFounder::draw(&mut rng);
        let result = run(seed, accident.play(seed));
        (
            format!("{accident:?}"),
            result,
            RareState::OldFounderStopped,
        )
    };
    match result {
        Ok(()) => _ = outcome.reached.insert(state),
        Err(why) => outcome.broken.push(format!("{what}: {why}")),
    }
}

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize]
}

async fn until(what: &str, is_so: impl AsyncFn() -> bool) -> Result<(), String> {
    let waited = Poller::within(TIMEOUT).try_until_async(|| is_so()).await;
    waited.map_err(|_| format!("timed out waiting until {what}"))
}

async fn put_eventually(
    cluster: &ThreeNodes,
    node: u64,
    key: &str,
    value: u64,
) -> Result<(), String> {
    let is_written = async || cluster.try_put(node, key, value).await.is_ok();
    until(&format!("node {node} accepts a write"), is_written).await
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Exit {
    Kill,
    PowerCut,
    Shutdown,
}

/// Two nodes take a write while the third is down. One of them, the holder, exits, and the other is
/// restored. The holder returns after the other two have continued without the write.
#[derive(Clone, Copy, Debug)]
pub struct LostWrite {
    pub value: u64,
    pub holder_leads: bool,
    pub is_checkpointed: bool,
    pub exit: Exit,
    /// The others purge their logs, so the holder would get a Raft snapshot.
    pub others_purge: bool,
    pub others_restart: bool,
}

impl LostWrite {
    fn draw(rng: &mut Rng) -> LostWrite {
        LostWrite {
            value: pick(rng, &[SMALL, LARGE]),
            holder_leads: rng.percent(50),
            is_checkpointed: rng.percent(25),
            exit: pick(rng, &[Exit::Kill, Exit::PowerCut, Exit::Shutdown]),
            others_purge: rng.percent(50),
            others_restart: rng.percent(50),
        }
    }

    /// # Errors
    /// Unless the other nodes report the holder, also after its restart, and its disk has the write.
    pub async fn play(self, seed: u64) -> Result<(), String> {
        let limits = Limits {
            checkpoint_entries: 10_000,
            keep_log_bytes: 1,
            ..fixed_limits()
        };
        let cluster = ThreeNodes::with_drives(seed, limits, 0).await;
        let (nodes, key) = (&cluster.nodes, cluster.key_in(1, "lost"));
        until("group 1 has a leader", async || nodes.leader(1).is_some()).await?;
        let (leader, [follower, behind]) = cluster.roles(1);
        let (holder, restored) = if self.holder_leads {
            (leader, follower)
        } else {
            (follower, leader)
        };
        nodes.crash(behind, None);
        let snapshot = nodes.snapshot(restored);
        put_eventually(&cluster, holder, &key, self.value).await?;
        clock::sleep(SAVE_TIME).await;
        self.end_holder(nodes, holder).await?;
        nodes.restore(snapshot, RestoredDisks::All);
        self.continue_without_holder(&cluster, [restored, behind])
            .await?;

        // Cleanups and sweeps get their chance to drop the write.
        for uptime in [fixed_limits().release_after + SAVE_TIME, Duration::ZERO] {
            nodes.start(holder);
            until("the holder is reported", async || {
                let reports = nodes.command(behind, |node| async move { node.conditions().await });
                let reports = reports.await.unwrap_or_default();
                reports
                    .get(&holder)
                    .is_some_and(|it| it.diverged_replicas > 0)
            })
            .await?;
            clock::sleep(uptime).await;
            nodes.crash(holder, None);
        }
        let alone = nodes.start_for_export(holder).await?;
        match read_key(&alone.kv(), &cluster.bucket, &key).await {
            Ok(bytes) if bytes == content(self.value) => Ok(()),
            Ok(_) => Err("the export has other contents".to_owned()),
            Err(error) => Err(format!("the write cannot be exported: {error}")),
        }
    }

    async fn end_holder(self, nodes: &Nodes, holder: u64) -> Result<(), String> {
        if self.is_checkpointed {
            checkpoint(nodes, holder).await?;
        }
        if self.exit == Exit::Shutdown {
            let shutdown =
                nodes.command(holder, |node| async move { node.shutdown(TIMEOUT).await });
            shutdown.await.ok_or("the holder is not running")?;
        }
        nodes.crash(
            holder,
            (self.exit == Exit::PowerCut).then_some(&PowerCut::None),
        );
        Ok(())
    }

    async fn continue_without_holder(
        self,
        cluster: &ThreeNodes,
        others: [u64; 2],
    ) -> Result<(), String> {
        let (nodes, key) = (&cluster.nodes, cluster.key_in(1, "later"));
        others.iter().for_each(|node| nodes.start(*node));
        put_eventually(cluster, others[0], &key, SMALL).await?;
        for _ in 0..if self.others_purge { 3 } else { 0 } {
            for _ in 0..10 {
                put_eventually(cluster, others[0], &key, SMALL).await?;
            }
            for node in others {
                checkpoint(nodes, node).await?;
            }
        }
        if self.others_restart {
            clock::sleep(SAVE_TIME).await;
            others.iter().for_each(|node| nodes.crash(*node, None));
            others.iter().for_each(|node| nodes.start(*node));
            put_eventually(cluster, others[0], &key, SMALL).await?;
        }
        Ok(())
    }
}

async fn checkpoint(nodes: &Nodes, node: u64) -> Result<(), String> {
    let made = nodes.command(node, |node| async move { node.checkpoint_now().await });
    let made = made.await.ok_or(format!("node {node} is not running"))?;
    made.map_err(|error| format!("checkpoint of node {node}: {error}"))
}

/// What happens to the cluster between the snapshot and the restore.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClusterChange {
    None,
    PeerStopped,
    PeerReplaced,
    NodeAdded,
    FounderRestarted,
}

impl ClusterChange {
    pub const ALL: [ClusterChange; 5] = [
        Self::None,
        Self::PeerStopped,
        Self::PeerReplaced,
        Self::NodeAdded,
        Self::FounderRestarted,
    ];

    async fn apply(self, nodes: &Nodes) -> Result<(), String> {
        match self {
            Self::None => {}
            Self::PeerStopped => nodes.crash(2, None),
            Self::NodeAdded => _ = nodes.join(),
            Self::PeerReplaced => {
                nodes.crash(2, None);
                nodes.join();
                until("node 2 is removed", async || {
                    let removed =
                        nodes.command(3, |node| async move { node.remove(2, true).await });
                    matches!(removed.await, Some(Ok(())))
                })
                .await?;
                nodes.mark_removed(2);
            }
            Self::FounderRestarted => {
                nodes.crash(1, None);
                nodes.start(1);
            }
        }
        clock::sleep(ELECTION_TIME).await;
        Ok(())
    }
}

/// The first node is restored to the time when it was alone, while the others run.
#[derive(Clone, Copy, Debug)]
pub struct OldFounder {
    pub change: ClusterChange,
    /// How long after its start the others dial it again.
    pub redial: Duration,
}

impl OldFounder {
    fn draw(rng: &mut Rng) -> OldFounder {
        OldFounder {
            change: pick(rng, &ClusterChange::ALL),
            redial: Duration::from_millis(rng.below(1_900)),
        }
    }

    /// Returns a cluster whose first node is restored, cut off and starting. `key` was overwritten since.
    ///
    /// # Errors
    /// If the cluster does not form.
    pub async fn restore(self, seed: u64, key: &str) -> Result<ThreeNodes, String> {
        let cluster = ThreeNodes::first_node(seed).await;
        let nodes = &cluster.nodes;
        put_eventually(&cluster, 1, key, SMALL).await?;
        let snapshot = nodes.snapshot(1);
        let others = [nodes.join(), nodes.join()];
        until("every group has three members", async || {
            let members = nodes.running(others[1]).map(|node| node.members());
            let members = members.unwrap_or_default();
            let full = members.values().filter(|members| members.len() == 3);
            full.count() == nodes.groups() && nodes.is_settled()
        })
        .await?;
        put_eventually(&cluster, 1, key, LARGE).await?;
        self.change.apply(nodes).await?;
        nodes.restore(snapshot, RestoredDisks::All);
        clock::sleep(ELECTION_TIME).await;
        (2..=nodes.count()).for_each(|other| cluster.net.cut(other, 1));
        nodes.start(1);
        Ok(cluster)
    }

    /// # Errors
    /// If the first node serves a request, or harms the others.
    pub async fn play(self, seed: u64) -> Result<(), String> {
        let cluster = self.restore(seed, "key").await?;
        let began = clock::now();
        while began.elapsed() < 2 * ELECTION_TIME {
            if began.elapsed() >= self.redial {
                cluster.net.clear_cuts();
            }
            if cluster.try_get(1, "key").await.is_ok() {
                return Err("the first node has served an old object".to_owned());
            }
            if cluster.try_put(1, "key", SMALL).await.is_ok() {
                return Err("the first node has acknowledged a write".to_owned());
            }
            clock::sleep(Duration::from_millis(50)).await;
        }
        if cluster
            .nodes
            .running(1)
            .is_none_or(|node| node.ready().is_ok())
        {
            return Err("the first node does not report that it has stopped".to_owned());
        }
        match self.change {
            ClusterChange::PeerStopped => cluster.nodes.start(2),
            // The replacement may not have become a voter everywhere, so there may be no quorum.
            ClusterChange::PeerReplaced => return Ok(()),
            _ => {}
        }
        let is_current = async || {
            cluster
                .try_get(3, "key")
                .await
                .is_ok_and(|it| it == content(LARGE))
        };
        until("the others serve the newest object", is_current).await
    }
}
