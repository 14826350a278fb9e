//! Faults of drives, and operator commands for them, during the storm.
//!
//! Always true:
//! * any number of drives may be unavailable at once, but only the drives of one node lose data.
//!   Every pack survives that;
//! * these faults have a generator of their own, so they change no choice of the storm.

use std::time::Duration;

use minikv_base::env::{clock, task};
use minikv_node::drives::{FlushMark, SchemeChoice};
use minikv_sim::MountHealth;

use super::drives::{empty_drive, leave_free, path};
use super::nodes::Nodes;
use super::trace::Trace;
use crate::invariants::packs::fragment_files;
use crate::rng::Rng;

pub(super) struct DriveFaults {
    nodes: Nodes,
    trace: Trace,
    rng: Rng,
    remounts: Rng,
    space_rng: Rng,
    small_objects: Rng,
    /// The node whose drives lose data.
    pub damaged: Option<u64>,
}

impl DriveFaults {
    pub(super) fn new(seed: u64, nodes: &Nodes, trace: &Trace) -> DriveFaults {
        let mut rng = Rng::named(seed, "drive faults");
        let has_damage = nodes.count() >= 3 && rng.percent(60);
        DriveFaults {
            damaged: has_damage.then(|| 1 + rng.below(nodes.count())),
            nodes: nodes.clone(),
            trace: trace.clone(),
            rng,
            remounts: Rng::named(seed, "remounts"),
            space_rng: Rng::named(seed, "drive space"),
            small_objects: Rng::named(seed, "small objects"),
        }
    }

    /// Runs until its task is aborted.
    pub(super) async fn run(mut self) {
        loop {
            clock::sleep(Duration::from_millis(self.rng.below(2_000))).await;
            let node = 1 + self.rng.below(self.nodes.count());
            let drive = self.rng.below(self.nodes.drives_per_node() as u64) as usize;
            self.maybe_remount(node, drive);
            match self.rng.below(10) {
                0..=1 => self.interrupt(node, drive),
                2..=3 => self.nodes.drives(node, |drives| drives.heal()),
                4..=5 => self.damage(drive),
                _ => self.command(node, drive),
            }
            if self.small_objects.percent(20) {
                self.move_small_objects(node);
            }
            if self.space_rng.percent(5) {
                self.drain_without_space(node).await;
            }
        }
    }

    fn maybe_remount(&mut self, node: u64, drive: usize) {
        let other = self.remounts.below(self.nodes.drives_per_node() as u64) as usize;
        // The audit replaces a wiped drive at its last known path.
        if self.remounts.percent(15) && other != drive && self.damaged != Some(node) {
            self.nodes
                .drives(node, |drives| drives.exchange(drive, other));
            self.trace.say(format!(
                "drives {drive} and {other} of node {node} change places"
            ));
        }
    }

    fn move_small_objects(&self, node: u64) {
        let (nodes, trace) = (self.nodes.clone(), self.trace.clone());
        task::spawn(async move {
            let begun = nodes.command(
                node,
                |node| async move { node.drives().move_small_objects() },
            );
            let begun = begun.await;
            trace.say(format!("node {node} moves small objects: {begun:?}"));
        });
    }

    /// Nearly fills all drives, just before or after a drain is requested.
    async fn drain_without_space(&mut self, through: u64) {
        let (nodes, trace, rng) = (self.nodes.clone(), self.trace.clone(), &mut self.space_rng);
        let number = 1 + rng.below(nodes.count() * nodes.drives_per_node() as u64);
        let (left, delay) = (rng.below(200 << 10), Duration::from_millis(rng.below(300)));
        let drain = async move {
            clock::sleep(Duration::from_millis(100)).await;
            let drained =
                nodes.command(
                    through,
                    |node| async move { node.drives().drain(number).await },
                );
            let drained = drained.await;
            trace.say(format!("drain {number} without space: {drained:?}"));
        };
        task::spawn(drain);
        clock::sleep(delay).await;
        for node in 1..=self.nodes.count() {
            let disks = self.nodes.drives(node, |drives| drives.disks());
            disks.iter().for_each(|disk| leave_free(disk, left));
        }
        self.trace.say(format!("all drives have {left} bytes left"));
    }

    fn interrupt(&mut self, node: u64, drive: usize) {
        let slow = MountHealth::Slow(Duration::from_millis(self.rng.below(1_500)));
        let healths = [
            MountHealth::Failing,
            MountHealth::ReadOnly,
            MountHealth::Hanging,
            slow,
        ];
        let choice = self.rng.below(6) as usize;
        let what = self.nodes.drives(node, |drives| match healths.get(choice) {
            Some(health) => {
                drives.set_health(drive, *health);
                format!("{health:?}")
            }
            None if choice == 4 => {
                drives.unplug(drive);
                "unplugged".to_owned()
            }
            None => {
                drives.disks()[drive].set_capacity(0);
                "full".to_owned()
            }
        });
        self.trace
            .say(format!("drive {drive} of node {node} is {what}"));
    }

    fn damage(&mut self, drive: usize) {
        let Some(node) = self.damaged else { return };
        if self.rng.percent(20) {
            let empty = empty_drive(self.rng.next_u64());
            self.nodes.drives(node, |drives| drives.swap(drive, empty));
            return self
                .trace
                .say(format!("drive {drive} of node {node} is wiped"));
        }
        let disk = self
            .nodes
            .drives(node, |drives| drives.disks())
            .swap_remove(drive);
        for (file, len) in fragment_files(&disk) {
            let (at, bit) = (self.rng.below(len.max(1)), self.rng.below(8) as u8);
            if self.rng.percent(30) && disk.flip_bit(&file, at, bit).is_ok() {
                let file = file.display();
                self.trace.say(format!(
                    "drive {drive} of node {node} has a flipped bit at {at} of {file}"
                ));
            }
        }
    }

    /// Under faults a command may fail. The audit checks what it leaves behind.
    fn command(&mut self, node: u64, drive: usize) {
        let (nodes, trace) = (self.nodes.clone(), self.trace.clone());
        let choice = self.rng.below(8);
        let number = 1 + self
            .rng
            .below(nodes.count() * nodes.drives_per_node() as u64);
        let scheme = ["auto", "2+1", "1+2", "4+2"][self.rng.below(4) as usize];
        task::spawn(async move {
            let outcome = nodes.command(node, |running| async move {
                let drives = running.drives();
                match choice {
                    0 => {
                        let choice = scheme
                            .parse()
                            .map_or(SchemeChoice::Auto, SchemeChoice::Fixed);
                        format!("set {scheme}: {:?}", drives.set_scheme(choice).await)
                    }
                    1 => format!("drain {number}: {:?}", drives.drain(number).await),
                    2 => format!("add {drive}: {:?}", drives.add(None, &path(drive)).await),
                    _ => {
                        let flushed = drives.flush(FlushMark::default()).await;
                        format!(
                            "flush: {:?}",
                            flushed.map(|progress| progress.remaining_bytes)
                        )
                    }
                }
            });
            if let Some(outcome) = outcome.await {
                trace.say(format!("drive command on node {node}: {outcome}"));
            }
        });
    }
}
