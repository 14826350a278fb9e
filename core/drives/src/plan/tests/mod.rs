//! Tests of the decisions, on invented clusters and rows.

#![allow(clippy::unwrap_used)]

mod appends;
mod garbage;
mod health;
mod home;
mod placement;
mod progress;
mod schemes;
mod space;
mod tasks;

use minikv_base::ids::{DriveId, PackId, StageId, VShard};
use minikv_proto::row::{self, DriveState};
use minikv_state::keys;
use minikv_state::packs::tolerance::Tolerance;
use minikv_state::read::StoredPack;
use minikv_state::tests::world::{Dice, GROUP, Rows, World};
use minikv_storage::drive::{BLOCK_BYTES, CELL_BLOCKS, PackLayout};
use minikv_storage::erasure::Scheme;
use prost::Message;

use super::topology::{DriveInfo, Topology};

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
const TIB: u64 = 1 << 40;

fn scheme(text: &str) -> Scheme {
    text.parse().unwrap()
}

/// Nodes with these numbers of drives. Drives are numbered from 1, node by node.
fn cluster(drives_per_node: &[u64]) -> Topology {
    let most = *drives_per_node.iter().max().unwrap();
    let mut topology = Topology::uniform(drives_per_node.len() as u64, most);
    let all = std::mem::take(&mut topology.drives).into_values();
    let kept =
        all.filter(|drive| (drive.id.0 - 1) % most < drives_per_node[drive.node as usize - 1]);
    for (id, drive) in (1..).map(DriveId).zip(kept) {
        topology.drives.insert(id, DriveInfo { id, ..drive });
    }
    topology
}

fn drive(topology: &mut Topology, id: u64) -> &mut DriveInfo {
    topology.drives.get_mut(&DriveId(id)).unwrap()
}

fn lose(topology: &mut Topology, id: u64) {
    let drive = drive(topology, id);
    (drive.state, drive.is_online) = (DriveState::Lost, false);
}

fn tolerance_of(drives: &[&DriveInfo], scheme: Scheme) -> Tolerance {
    let domains: Vec<_> = drives.iter().map(|drive| drive.domains()).collect();
    Tolerance::of_pack(&domains, scheme.parity())
}

/// A sealed pack of shard 0 whose bytes are all live.
fn pack(index: u64, text: &str, len: u64, drives: &[u64]) -> StoredPack {
    let layout = PackLayout::new(scheme(text), len, BLOCK_BYTES, CELL_BLOCKS).unwrap();
    assert_eq!(drives.len(), layout.scheme.width());
    let slots = drives.iter().map(|drive| row::Slot {
        current: Some(row::FragmentPlacement {
            drive: *drive,
            incarnation: 1,
            index,
            nonce: index,
        }),
        ..row::Slot::default()
    });
    StoredPack {
        vshard: VShard(0),
        id: PackId(StageId {
            group: GROUP,
            incarnation: 1,
            index,
        }),
        layout,
        row: row::Pack {
            layout: Some(layout.to_row()),
            slots: slots.collect(),
            sealed: true,
            trailer_len: 100,
            live: len,
            moved: 0,
        },
    }
}

/// The rows of a group with the shards 0 and 1, and these packs.
fn rows(packs: &[StoredPack]) -> Rows {
    let mut rows = World::of(GROUP, vec![0, 1]).rows;
    for pack in packs {
        let key = keys::pack(pack.vshard, pack.id);
        rows.0.insert(key, pack.row.encode_to_vec().into());
    }
    rows
}
