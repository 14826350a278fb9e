//! An operator that changes the cluster during the storm: nodes join, drain and are removed. A node
//! that lost its disk is force-removed and replaced.
//!
//! Always true:
//! * the operator knows only what the nodes report;
//! * a node is force-removed only if its disk is lost;
//! * at the end, the cluster has the planned number of nodes, and every group the planned number of
//!   members.

use std::collections::BTreeSet;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_node::{ClusterError, ClusterNode, MemberRole, Node, NodeState};

use super::drive_audit::{reset_scheme_if_too_wide, restore_if_all_failed};
use super::nodes::Nodes;
use super::trace::{Trace, now};
use crate::rng::Rng;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Includes removed nodes.
const MAX_NODES: u64 = 12;
/// Timeout for the final changes, which run without faults.
const FINISH_TIMEOUT: Duration = Duration::from_secs(120);
/// Drives that are still offline this long after the faults have ended will not return.
const RESTORE_DRIVES_AFTER: Duration = Duration::from_secs(40);

#[derive(Clone)]
pub struct Operator {
    pub nodes: Nodes,
    pub trace: Trace,
    /// The number of nodes that the cluster should have.
    pub target: usize,
}

impl Operator {
    /// Makes changes in a loop until dropped.
    pub async fn work(self, mut rng: Rng) {
        loop {
            clock::sleep(Duration::from_millis(300 + rng.below(2_500))).await;
            self.step(&mut rng, true).await;
        }
    }

    /// Finishes all changes. Returns when the cluster has the planned number of nodes, with all groups on them.
    pub async fn finish(&self, rng: &mut Rng) -> Result<(), String> {
        let deadline = now() + FINISH_TIMEOUT.as_nanos() as u64;
        let restore_at = now() + RESTORE_DRIVES_AFTER.as_nanos() as u64;
        loop {
            let present = self.step(rng, false).await;
            if let Some(present) = &present
                && present.len() == self.target
                && self.all_lie_among(present)
            {
                return Ok(());
            }
            if now() > restore_at && self.nodes.drives_per_node() > 0 {
                self.restore_failed_drives().await;
            }
            if now() > deadline {
                let members: Vec<_> = (1..=self.nodes.count())
                    .filter_map(|node| Some((node, self.nodes.running(node)?.members())))
                    .collect();
                return Err(format!(
                    "groups did not settle on {} nodes: {present:?}, {members:?}",
                    self.target
                ));
            }
            clock::sleep(Duration::from_millis(500)).await;
        }
    }

    /// Makes the next change, if any. Returns the nodes of the cluster, unless no node responds or
    /// one is about to join. With `further`, also makes changes that are not necessary.
    async fn step(&self, rng: &mut Rng, further: bool) -> Option<BTreeSet<u64>> {
        let whole = self.nodes.intact();
        let through = whole[rng.below(whole.len() as u64) as usize];
        let all = self
            .ask(through, |node| async move { node.cluster().await })
            .await?
            .ok()?;
        // The response to a removal may have been lost.
        for gone in all.iter().filter(|node| node.state == NodeState::Gone) {
            if !self.nodes.is_removed(gone.id) {
                self.nodes.mark_removed(gone.id);
            }
        }
        let with = |state: NodeState| -> Vec<u64> {
            let nodes = all.iter().filter(|node| node.state == state);
            nodes.map(|node| node.id).collect()
        };
        // Another node may have been started and not be in the directory yet.
        let is_known =
            all.len() as u64 == self.nodes.count() && with(NodeState::Joining).is_empty();
        let active = with(NodeState::Active);
        let lost = self.nodes.lost_disks();
        let is_lost =
            |node: &&ClusterNode| lost.contains(&node.id) && node.state != NodeState::Gone;
        if let Some(lost) = all.iter().find(is_lost) {
            self.remove(through, lost.id, true).await;
        } else if active.len() < self.target && is_known {
            match with(NodeState::Draining).first().copied() {
                // Another node was lost meanwhile, so this one is needed.
                Some(node) => {
                    let back = self.ask(through, move |running| async move {
                        running.undrain(node).await
                    });
                    let back = back.await;
                    self.trace
                        .say(format!("undrain node {node}: {}", said(&back)));
                }
                None => _ = self.nodes.join(),
            }
        } else if let Some(draining) = with(NodeState::Draining).first() {
            self.remove(through, *draining, false).await;
        } else if active.len() > self.target {
            let node = active[rng.below(active.len() as u64) as usize];
            let drained = self.ask(
                through,
                move |running| async move { running.drain(node).await },
            );
            let drained = drained.await;
            self.trace
                .say(format!("drain node {node}: {}", said(&drained)));
        } else if is_known && further && self.nodes.count() < MAX_NODES {
            self.nodes.join();
        }
        let present = all.iter().filter(|node| node.state != NodeState::Gone);
        is_known.then(|| present.map(|node| node.id).collect())
    }

    async fn restore_failed_drives(&self) {
        for node in self.nodes.intact() {
            let restored = self.ask(node, |running| async move {
                restore_if_all_failed(&running).await
            });
            let restored = restored.await;
            if !matches!(restored, Some(Ok(false))) {
                self.trace
                    .say(format!("restore the drives of node {node}: {restored:?}"));
            }
            let reset = self.ask(node, |running| async move {
                reset_scheme_if_too_wide(&running).await
            });
            let reset = reset.await;
            if !matches!(reset, Some(Ok(false))) {
                self.trace
                    .say(format!("reset the scheme through node {node}: {reset:?}"));
            }
        }
    }

    async fn remove(&self, through: u64, node: u64, forced: bool) {
        let removed = self.ask(through, move |running| async move {
            running.remove(node, forced).await
        });
        let removed = removed.await;
        if matches!(removed, Some(Err(ClusterError::StillHolds { .. }))) {
            return;
        }
        self.trace
            .say(format!("remove node {node}: {}", said(&removed)));
        if matches!(removed, Some(Ok(()))) {
            self.nodes.mark_removed(node);
        }
    }

    /// Returns `None` if the node crashed or does not respond.
    async fn ask<T, F>(
        &self,
        through: u64,
        what: impl FnOnce(std::sync::Arc<Node>) -> F,
    ) -> Option<T>
    where
        F: Future<Output = T> + Send + 'static,
        T: Send + 'static,
    {
        let running = self.nodes.running(through)?;
        let (_, scope) = self.nodes.access(through)?;
        let asked = scope.enter(what(running));
        clock::timeout(REQUEST_TIMEOUT, asked).await.ok()?.ok()
    }

    fn all_lie_among(&self, present: &BTreeSet<u64>) -> bool {
        let running = |node: &u64| self.nodes.running(*node).map(|node| node.members());
        let groups: Option<Vec<_>> = present.iter().map(running).collect();
        let Some(groups) = groups else { return false };
        let copies = self.nodes.copies_of_a_group().min(present.len());
        let all: BTreeSet<u16> = groups.iter().flat_map(|of| of.keys().copied()).collect();
        all.len() == self.nodes.groups()
            && groups.iter().flat_map(|of| of.values()).all(|members| {
                let are_members = members.iter().all(|(_, role)| *role == MemberRole::Member);
                let are_here = members.iter().all(|(node, _)| present.contains(node));
                are_members && are_here && members.len() == copies
            })
    }
}

fn said(answer: &Option<Result<(), ClusterError>>) -> String {
    match answer {
        None => "no response".to_owned(),
        Some(Ok(())) => "done".to_owned(),
        Some(Err(error)) => error.to_string(),
    }
}
