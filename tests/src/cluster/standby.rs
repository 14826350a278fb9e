//! A standby that follows the cluster through the storm, and is itself killed or loses power.
//!
//! It is promoted twice: as a power cut at the end of the storm leaves it, and after one more round.
//!
//! Always true:
//! * a promoted standby equals the hold of its last complete round, or a later hold;
//! * no fault that the cluster tolerates stops the follower.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::{clock, task};
use minikv_node::Node;
use minikv_node::standby::{PromoteOptions, Standby, StandbyError, promote};
use minikv_sim::{PowerCut, Scope, SimDisk};
use parking_lot::Mutex;

use super::SETTLE_TIMEOUT;
use super::nodes::{Nodes, crash_choice, usual_latency};
use super::rare_states::RareState;
use super::trace::Trace;
use crate::rng::Rng;
use crate::standby::{
    CheckError, HeldRows, SimPrimary, check_data, matching_hold, standby_options,
};

const PAUSE: Duration = Duration::from_secs(2);

/// The seeds in between include those of regression tests, whose histories must not change.
pub fn is_drawn(seed: u64) -> bool {
    seed >= 760_000 || (seed < 100_000 && seed.is_multiple_of(5))
}

pub(super) struct StandbySite {
    nodes: Nodes,
    trace: Trace,
    primary: SimPrimary,
    disk: SimDisk,
    rng: Rng,
    /// Its disk at the end of the storm, and the holds that it may equal.
    after_storm: Option<(SimDisk, Vec<HeldRows>)>,
}

impl StandbySite {
    /// Returns after the first round.
    pub async fn start(seed: u64, nodes: &Nodes, trace: &Trace) -> Result<StandbySite, String> {
        let mut rng = Rng::named(seed, "standby");
        let (cluster, balancer) = (nodes.clone(), Mutex::new(rng.fork()));
        let connect = move || {
            let running = cluster
                .intact()
                .into_iter()
                .filter_map(|node| Some((cluster.running(node)?, cluster.access(node)?.1)));
            let running: Vec<_> = running.collect();
            running
                .get(balancer.lock().below(running.len().max(1) as u64) as usize)
                .cloned()
        };
        let site = StandbySite {
            nodes: nodes.clone(),
            trace: trace.clone(),
            primary: SimPrimary::new(Box::new(connect)),
            disk: SimDisk::new(seed),
            rng,
            after_storm: None,
        };
        site.catch_up().await.map_err(failed)?;
        Ok(site)
    }

    /// Returns whether the round was complete, with no data missing.
    async fn round(&self, standby: &mut Standby) -> Result<bool, StandbyError> {
        let outcome = standby.round(&self.primary).await;
        self.trace.say(format!("standby round: {outcome:?}"));
        let report = match outcome {
            Err(StandbyError::Primary(_)) => return Ok(false),
            outcome => outcome?,
        };
        if standby.status().rounds > 1 {
            self.trace.reach(if report.scanned_groups > 0 {
                RareState::StandbyScanned
            } else {
                RareState::StandbyTracked
            });
        }
        let holds = &mut self.primary.link.lock().holds;
        holds.drain(..holds.len() - 1);
        Ok(standby.status().missing_items == 0)
    }

    async fn catch_up(&self) -> Result<(), CheckError> {
        let (began, mut standby) = (
            clock::now(),
            Standby::open(self.disk.env(), standby_options()).await?,
        );
        while !self.round(&mut standby).await? {
            if began.elapsed() > SETTLE_TIMEOUT {
                return Err(format!("it does not catch up: {:?}", standby.status()).into());
            }
            clock::sleep(PAUSE).await;
        }
        Ok(standby.close().await?)
    }

    async fn follow(&self) -> Result<(), StandbyError> {
        let mut standby = Standby::open(self.disk.env(), standby_options()).await?;
        loop {
            clock::sleep(PAUSE).await;
            self.round(&mut standby).await?;
            standby.verify().await?;
        }
    }

    /// Follows for this long, and crashes at random operations of its disk.
    pub async fn follow_with_crashes(mut self, time: Duration) -> Result<StandbySite, String> {
        let end = clock::now() + time;
        while clock::now() < end {
            let scope = Scope::new("standby");
            self.disk.set_latency(usual_latency());
            self.disk.hang_after_crash();
            self.disk
                .crash_at(self.disk.op_count() + self.rng.below(900));
            let following = self.disk.until_crash(scope.enter(self.follow()));
            match clock::timeout_at(end, following).await {
                Ok(Ok(ended)) if !self.disk.crashed() => return Err(failed(format!("{ended:?}"))),
                Ok(_) => self.trace.reach(RareState::StandbyCrashed),
                Err(_) => {}
            }
            scope.kill();
            self.disk = match crash_choice(&mut self.rng) {
                Some(cut) => self.disk.after_power_cut(&cut),
                None => self.disk.after_kill(),
            };
            self.trace.say("the standby crashes");
        }
        self.after_storm = Some((
            self.disk.after_power_cut(&PowerCut::None),
            self.primary.link.lock().holds.clone(),
        ));
        Ok(self)
    }

    /// Runs the last round. The returned task checks the promotions, and needs no cluster.
    pub async fn finish(self) -> Result<task::JoinHandle<Result<(), String>>, String> {
        self.catch_up().await.map_err(failed)?;
        end_abandoned_holds(&self.nodes).await;
        Ok(task::spawn(async move {
            let last = (self.disk, self.primary.link.into_inner().holds);
            for (disk, holds) in self.after_storm.into_iter().chain([last]) {
                check_promotion(&disk, &holds).await.map_err(failed)?;
            }
            self.trace.reach(RareState::StandbyPromoted);
            Ok(())
        }))
    }
}

/// The hold of an interrupted round keeps packed runs for five minutes, which is longer than the audit
/// waits for their release.
async fn end_abandoned_holds(nodes: &Nodes) {
    let end_holds = |node: Arc<Node>| async move {
        let conditions = node.conditions().await;
        let holds = conditions.values().flat_map(|condition| &condition.holds);
        let ids: BTreeSet<u64> = holds.map(|hold| hold.id).collect();
        for id in ids {
            node.end_backup(id).await;
        }
    };
    // Each node ends at least its own holds, even if messages are lost. A node that is down has none.
    for node in nodes.intact() {
        nodes.command(node, end_holds).await;
    }
}

async fn check_promotion(disk: &SimDisk, holds: &[HeldRows]) -> Result<(), CheckError> {
    // During the storm, too many drives may have been offline.
    let how = PromoteOptions { accept_loss: true };
    let standby = Standby::open(disk.after_kill().env(), standby_options()).await?;
    let reported = standby.status().missing_items;
    standby.close().await?;
    if promote(disk.env(), standby_options(), how)
        .await?
        .missing_items
        > reported
    {
        return Err("it has lost data".into());
    }
    matching_hold(disk, holds).await?;
    if reported == 0 {
        let node = Node::start(disk.env(), standby_options()).await?;
        check_data(&node).await?;
        node.shutdown(Duration::from_secs(5)).await;
    }
    Ok(())
}

fn failed(why: impl std::fmt::Display) -> String {
    format!("the standby failed: {why}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::drive_audit::flush;
    use crate::cluster::nodes::fixed_limits;
    use crate::cluster::three_nodes::{LARGE, SMALL, ThreeNodes};

    /// Seed 900005: the holds of a crashed standby outlasted the audit.
    #[test]
    fn packed_runs_are_released_once_abandoned_holds_are_ended() {
        minikv_sim::run(1, async {
            let cluster = ThreeNodes::with_drives(1, fixed_limits(), 2).await;
            cluster.put(1, "key", LARGE).await;
            flush(&cluster.nodes, 1).await.unwrap();
            for node in 1..=3 {
                let hold = |node: Arc<Node>| async move { node.begin_backup().await };
                cluster.nodes.command(node, hold).await.unwrap().unwrap();
            }
            cluster.put(1, "key", SMALL).await;
            let release_time = 3 * fixed_limits().release_after;
            clock::sleep(release_time).await;
            let unsettled = minikv_checks::unsettled_storage(&cluster.node(1).kv(), &[]).unwrap();
            let is_held = |line: &String| line.ends_with("items to be released");
            assert!(unsettled.iter().any(is_held), "{unsettled:?}");

            end_abandoned_holds(&cluster.nodes).await;
            cluster.settle(release_time).await;
        });
    }
}
