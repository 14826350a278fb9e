//! The storm's faults that restore a node from a snapshot, or start a clone of it.
//!
//! Always true: a restore stays within what minikv guarantees. The restored node is the only one that
//! loses data in its seed, and the up-to-date nodes stay reachable until it has caught up.

use std::collections::BTreeMap;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::ids::GroupId;

use super::nodes::snapshots::RestoredDisks;
use super::storm::Storm;

const CALM_TIME: Duration = Duration::from_secs(2);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);

impl Storm {
    pub(super) async fn clone_a_node(&mut self) {
        let node = self.any_node();
        if self.nodes.running(node).is_some() {
            self.nodes.start_clone(self.nodes.snapshot(node)).await;
        }
    }

    pub(super) async fn restore_a_node(&mut self) {
        let Some(node) = self.node_to_damage() else {
            return;
        };
        self.silence_triggered_faults();
        self.restore_network();
        self.nodes.resume_all();
        self.nodes.end_disk_faults();
        self.nodes
            .intact()
            .into_iter()
            .for_each(|node| self.nodes.start(node));
        clock::sleep(CALM_TIME).await;
        if self.all_run_except(None) && self.has_three_copies() && !self.nodes.is_removed(node) {
            self.restore_while_another_is_behind(node).await;
        }
        self.quiet.set(false);
    }

    async fn restore_while_another_is_behind(&mut self, node: u64) {
        let snapshot = self.nodes.snapshot(node);
        let behind = Some(self.any_node()).filter(|other| *other != node);
        if let Some(behind) = behind {
            self.nodes.crash(behind, None);
        }
        clock::sleep(Duration::from_millis(100 + self.rng.below(3_000))).await;
        if !self.all_run_except(behind) || !self.nodes.is_of_current_run(&snapshot) {
            return;
        }
        let choices = if self.nodes.drives_per_node() > 0 {
            3
        } else {
            1
        };
        let disks = RestoredDisks::CHOICES[self.rng.below(choices) as usize];
        let applied = self.highest_applied();
        self.nodes.mark_damaged(node);
        self.nodes.restore(snapshot, disks);
        behind
            .into_iter()
            .chain([node])
            .for_each(|node| self.nodes.start(node));
        // The audit reports a node that never catches up.
        let deadline = clock::now() + CATCH_UP_TIMEOUT;
        clock::sleep(CALM_TIME).await;
        while clock::now() < deadline && !self.has_applied(node, &applied) {
            clock::sleep(Duration::from_millis(100)).await;
        }
    }

    fn all_run_except(&self, down: Option<u64>) -> bool {
        let mut nodes = self.nodes.intact().into_iter();
        nodes.all(|node| Some(node) == down || self.nodes.running(node).is_some())
    }

    pub(super) fn has_three_copies(&self) -> bool {
        let running = self
            .nodes
            .intact()
            .into_iter()
            .filter_map(|node| self.nodes.running(node));
        let mut groups = running.flat_map(|node| node.members().into_values());
        self.nodes.is_settled() && groups.all(|members| members.len() >= 3)
    }

    fn highest_applied(&self) -> BTreeMap<GroupId, u64> {
        let mut highest = BTreeMap::new();
        for replica in self
            .nodes
            .replicas()
            .into_iter()
            .flat_map(|(_, replicas)| replicas)
        {
            let applied = highest.entry(replica.group).or_insert(0);
            *applied = replica.applied.max(*applied);
        }
        highest
    }

    fn has_applied(&self, node: u64, applied: &BTreeMap<GroupId, u64>) -> bool {
        self.nodes.running(node).is_some_and(|node| {
            node.replicas()
                .iter()
                .all(|replica| Some(&replica.applied) >= applied.get(&replica.group))
        })
    }
}
