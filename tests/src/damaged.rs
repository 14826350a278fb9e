//! Runs a node on a damaged disk, and reports what it serves, what it rejects, and what `status`
//! says.
//!
//! Always true: a wrong response, a panic or a hang is an error. Tests add their own assertions.

use std::collections::BTreeMap;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_node::NodeOptions;
use minikv_sim::SimDisk;

use crate::client::SharedOracle;
use crate::content::Piece;
use crate::model::{Name, Op};
use crate::observe::{self, DamagedReads};
use crate::on_disk::{Spot, SpotKind, spots};
use crate::phases;
use crate::world::{World, small_options};

#[derive(Clone, Default, Debug)]
pub struct DamageOutcome {
    /// Why the node did not start.
    pub stopped: Option<String>,
    pub found: DamagedReads,
    /// Why a write was rejected.
    pub write: Option<String>,
    /// Damage reported by `status`.
    pub damage: Vec<String>,
    /// Repaired damage reported by `status`.
    pub repaired: Vec<String>,
    /// Why groups cannot read or write, as reported by `status`.
    pub troubles: Vec<String>,
    /// The newest checkpoint of each group right after the start.
    pub checkpoints: BTreeMap<u16, u64>,
    /// Entries replayed from the log at startup.
    pub replayed: u64,
}

impl DamageOutcome {
    /// Whether the node served every read and write.
    pub fn serves_everything(&self) -> bool {
        self.stopped.is_none()
            && self.found.refused.is_empty()
            && self.troubles.is_empty()
            && self.write.is_none()
    }
}

/// Starts a node on this disk, reads everything, gives the node a minute for repairs, and writes an object.
pub fn run_on_damaged(disk: &SimDisk, ledger: &SharedOracle) -> Result<DamageOutcome, String> {
    run_on_damaged_with(disk, ledger, &small_options())
}

/// `run_on_damaged` with other options.
pub fn run_on_damaged_with(
    disk: &SimDisk,
    ledger: &SharedOracle,
    options: &NodeOptions,
) -> Result<DamageOutcome, String> {
    let mut outcome = DamageOutcome::default();
    phases::simulate(5, async {
        let world = match World::start(disk, options, ledger.clone()).await {
            Ok(world) => world,
            Err(error) => {
                outcome.stopped = Some(error.to_string());
                return Ok(());
            }
        };
        let status = world.node.status().await;
        let groups = status.groups.iter();
        outcome.checkpoints = groups.map(|group| (group.id.0, group.checkpoint)).collect();
        outcome.replayed = status.replayed;
        let known = ledger.lock().clone();
        let found = observe::read_damaged(world.client.kv(), &known).await;
        outcome.found = found.map_err(|broken| broken.to_string())?;
        clock::sleep(Duration::from_secs(60)).await;
        let write = Op::Put(Piece::new(88_001, 200).into());
        let written = world.client.run(&Name::new("b", "written"), write).await;
        outcome.write = written.err().map(|error| error.to_string());
        let status = world.node.status().await;
        outcome.damage = status.damage;
        outcome.repaired = status.repaired;
        let troubles = status.groups.into_iter().filter_map(|group| group.trouble);
        outcome.troubles = troubles.collect();
        Ok(())
    })?;
    Ok(outcome)
}

/// The first, the middle and the last byte of a spot.
pub fn bytes_of(spot: &Spot) -> Vec<u64> {
    let mut bytes = vec![spot.at, spot.at + spot.len / 2, spot.at + spot.len - 1];
    bytes.dedup();
    bytes
}

/// Samples at most `most` spots evenly.
pub fn some(spots: Vec<Spot>, most: usize) -> Vec<Spot> {
    let stride = spots.len().div_ceil(most).max(1);
    spots.into_iter().step_by(stride).collect()
}

/// Everything on a disk, by kind.
pub fn by_kind(disk: &SimDisk) -> BTreeMap<SpotKind, Vec<Spot>> {
    let mut kinds: BTreeMap<SpotKind, Vec<Spot>> = BTreeMap::new();
    for spot in spots(disk).into_iter().filter(|spot| spot.len > 0) {
        kinds.entry(spot.kind).or_default().push(spot);
    }
    kinds
}
