//! A standby that follows one simulated node. `simulate` runs one beside a cluster.
#![allow(clippy::unwrap_used)]

mod crashes;
mod damage;
mod first_copy;
mod holds;
mod lineage;
mod promotion_rules;
mod rounds;

use std::sync::Arc;

use bytes::Bytes;
use minikv_cluster::kv::{NewContent, NewVersion, TransactChange, TransactWrite};
use minikv_node::standby::{
    PromoteOptions, RoundReport, Standby, StandbyError, StandbyStatus, promote,
};
use minikv_node::{Node, NodeOptions};
use minikv_sim::{Scope, SimDisk, SimMounts};
use minikv_tests::standby::{SimPrimary, check_data, matching_hold, standby_options};

use crate::drives::machine::{self, Machine};

fn options(drives: usize) -> NodeOptions {
    NodeOptions {
        data_groups: 2,
        ..machine::options(drives)
    }
}

fn link_to(node: &Arc<Node>) -> SimPrimary {
    let (node, scope) = (node.clone(), Scope::new("requests"));
    SimPrimary::new(Box::new(move || Some((node.clone(), scope.clone()))))
}

async fn open(disk: &SimDisk) -> Standby {
    Standby::open(disk.env(), standby_options()).await.unwrap()
}

async fn try_promote(disk: &SimDisk) -> Result<StandbyStatus, StandbyError> {
    promote(disk.env(), standby_options(), PromoteOptions::default()).await
}

async fn serve(disk: &SimDisk) -> Machine {
    Machine::start(SimMounts::new(disk.clone()), standby_options())
        .await
        .unwrap()
}

fn log_bytes(disk: &SimDisk) -> u64 {
    disk.files()
        .iter()
        .filter(|(path, _)| path.starts_with("/data/log"))
        .map(|(_, len)| len)
        .sum()
}

/// Writes the keys in one transaction, so that those of a group share a payload.
async fn transact(
    store: &Machine,
    keys: impl Iterator<Item = u64>,
    value: &'static str,
    meta_len: usize,
) {
    let version = NewVersion {
        size: value.len() as u64,
        meta: vec![1; meta_len].into(),
        ..NewVersion::default()
    };
    let writes = keys.map(|key| TransactWrite {
        bucket: store.bucket.clone(),
        key: key.to_string().into(),
        change: TransactChange::Put(version.clone(), NewContent::Inline(Bytes::from(value))),
    });
    store
        .node
        .kv()
        .transact(Vec::new(), writes.collect())
        .await
        .unwrap();
}

/// A primary and its standby.
struct Sites {
    store: Machine,
    primary: SimPrimary,
    disk: SimDisk,
    standby: Standby,
}

impl Sites {
    /// The primary has the large objects 0 and 1. No round has run.
    async fn new(drives: usize) -> Sites {
        let store = Machine::start(machine::empty_disks(drives), options(drives))
            .await
            .unwrap();
        store.put_all(0..2).await;
        let disk = SimDisk::new(2);
        Sites {
            primary: link_to(&store.node),
            standby: open(&disk).await,
            store,
            disk,
        }
    }

    async fn following(drives: usize) -> Sites {
        let mut sites = Sites::new(drives).await;
        sites.round().await;
        sites
    }

    async fn try_round(&mut self) -> Result<RoundReport, StandbyError> {
        self.standby.round(&self.primary).await
    }

    async fn round(&mut self) -> RoundReport {
        self.try_round().await.unwrap()
    }

    /// Promotes the standby on `disk`, and returns the position of the hold that it equals.
    async fn promote(&self, disk: &SimDisk) -> usize {
        try_promote(disk).await.unwrap();
        self.matching_hold(disk).await
    }

    async fn matching_hold(&self, disk: &SimDisk) -> usize {
        let holds = self.primary.link.lock().holds.clone();
        matching_hold(disk, &holds).await.unwrap()
    }

    /// Promotes and starts a copy of the standby, and checks its rows and data.
    async fn take_over(&self) -> Machine {
        let disk = self.disk.after_kill();
        self.promote(&disk).await;
        let promoted = serve(&disk).await;
        check_data(&promoted.node).await.unwrap();
        promoted
    }
}
