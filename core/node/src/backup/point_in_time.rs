//! Finds one consistent point in time across all groups.
//!
//! ```text
//!   find a reader for each group ── all nodes pause their commands ── hold the groups ── same as in the previous round? ── commands resume
//!                                                                            ^─────────────── no ──┘
//! ```
//! Always true: the held rows are from a single point in time between two rounds. Each round is a
//! linearizable read, and no group applied anything between its two reads. A backup therefore
//! matches what a power failure on all nodes would have left, and contains no partial transaction.
//! The pause only makes such a point occur sooner; a node that misses it cannot make the backup
//! incorrect.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{BoxFuture, join_all, try_join_all};
use minikv_base::env::{clock, random};
use minikv_base::ids::{GroupId, NodeId};
use minikv_base::types::KvError;
use minikv_proto::backup::{self as wire, Answer, GroupAt, backup_request::What};
use minikv_proto::peer::{peer_request, reply};
use minikv_state::cluster_version::VersionRow;

use super::holds::{self, MAX_PAUSE};
use crate::{ClusterVersion, Node};

pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// A backup that has begun.
#[derive(Clone, PartialEq, Debug)]
pub struct BackupPoint {
    pub id: u64,
    pub cluster: u128,
    /// The cluster version that a build must support to restore it.
    pub version: ClusterVersion,
    /// All groups, ascending.
    pub groups: Vec<GroupAt>,
    /// How long commands waited.
    pub paused: Duration,
    /// The time by which the store's data expired. Releases before 0.7 do not report it.
    pub floor_ms: Option<u64>,
}

/// The responding nodes, and the groups that each should hold.
type Holders = BTreeMap<NodeId, Vec<u32>>;

impl Node {
    /// Holds everything that was acknowledged before this call, until `end_backup` or five minutes without `keep_backup`.
    pub async fn begin_backup(&self) -> Result<BackupPoint, KvError> {
        let id = random::u64();
        let holders = self.holders(id).await?;
        let point = self.backup_point(id, &holders).await;
        if point.is_err() {
            self.end_backup(id).await;
        }
        point
    }

    /// Reads the backup's rows or data, about a MiB at a time.
    pub fn read_backup(&self, id: u64, read: wire::Read) -> BoxFuture<'_, Result<Answer, KvError>> {
        Box::pin(async move {
            self.ask_for_backup(NodeId(read.node), id, What::Read(read))
                .await
        })
    }

    pub async fn keep_backup(&self, id: u64) {
        self.broadcast(self.all_nodes(), id, What::Keep(wire::Keep {}))
            .await;
    }

    pub async fn end_backup(&self, id: u64) {
        self.broadcast(self.all_nodes(), id, What::Release(wire::Release {}))
            .await;
    }

    async fn holders(&self, id: u64) -> Result<Holders, KvError> {
        let nodes = self.all_nodes();
        let survey = |node: &NodeId| self.ask_for_backup(*node, id, What::Survey(wire::Survey {}));
        let answers = join_all(nodes.iter().map(survey)).await;
        let mut left: Vec<u32> = (0..=u32::from(self.identity.data_groups)).collect();
        let mut holders = Holders::new();
        for (node, answer) in nodes.into_iter().zip(answers) {
            let Ok(answer) = answer else { continue };
            let has = |group: &mut u32| answer.groups.iter().any(|at| at.group == *group);
            holders.insert(node, left.extract_if(.., has).collect());
        }
        match left.first() {
            None => Ok(holders),
            Some(group) => Err(KvError::Unavailable(format!(
                "no node can read group {group} now; run `minikv status` for details"
            ))),
        }
    }

    async fn backup_point(&self, id: u64, holders: &Holders) -> Result<BackupPoint, KvError> {
        let began = clock::now();
        let found = clock::timeout(MAX_PAUSE, self.two_equal_rounds(id, holders)).await;
        let busy = "timed out waiting for writes to pause; check that all nodes run this version of minikv";
        let groups = found.map_err(|_| KvError::Unavailable(busy.to_owned()))??;
        let nodes = holders.keys().copied().collect();
        self.broadcast(nodes, id, What::Keep(wire::Keep {})).await;
        let paused = began.elapsed();
        if groups.len() != usize::from(self.identity.data_groups) + 1 {
            let why = "a group has just moved to another node".to_owned();
            return Err(KvError::Unavailable(why));
        }
        // The version only increases, so this is at least the version at backup time.
        let version = self.router.directory()?.query(VersionRow::read).await?;
        Ok(BackupPoint {
            id,
            cluster: self.identity.cluster,
            // Group 0 may not have recorded the migration yet.
            version: version.version().max(self.options.oldest_version()),
            groups,
            paused,
            floor_ms: Some(self.router.cluster_cache.clock().expiry_ms()),
        })
    }

    async fn two_equal_rounds(&self, id: u64, holders: &Holders) -> Result<Vec<GroupAt>, KvError> {
        let (mut round, mut before) = (0, Vec::new());
        loop {
            round += 1;
            let held = holders.iter().map(|(node, groups)| {
                let groups = groups.clone();
                self.ask_for_backup(*node, id, What::Hold(wire::Hold { round, groups }))
            });
            let held = try_join_all(held).await?.into_iter();
            let mut groups: Vec<GroupAt> = held.flat_map(|answer| answer.groups).collect();
            groups.sort_by_key(|at| at.group);
            if groups == before {
                return Ok(groups);
            }
            before = groups;
        }
    }

    /// All nodes, starting with this one, because data that it holds need not cross the network.
    pub(super) fn all_nodes(&self) -> Vec<NodeId> {
        let this = self.identity.node;
        let others = self.host.peers.iter().flat_map(|peers| peers.nodes());
        let others = others.filter(|node| *node != this);
        std::iter::once(this).chain(others).collect()
    }

    /// Sends a message to `nodes` and only logs failures. A node that misses the message ends its
    /// pause and its hold after a timeout.
    async fn broadcast(&self, nodes: Vec<NodeId>, id: u64, what: What) {
        let requests = nodes.into_iter();
        let requests = requests.map(|node| self.ask_for_backup(node, id, what.clone()));
        for error in join_all(requests).await.into_iter().filter_map(Result::err) {
            tracing::debug!(%error, "failed to notify a node about a backup");
        }
    }

    fn ask_for_backup(
        &self,
        node: NodeId,
        id: u64,
        what: What,
    ) -> BoxFuture<'_, Result<Answer, KvError>> {
        Box::pin(async move {
            let timeout = match what {
                What::Read(_) => READ_TIMEOUT,
                _ => ANSWER_TIMEOUT,
            };
            let what = Some(what);
            let asked = wire::BackupRequest { id, what };
            let peers = self.host.peers.as_ref();
            let Some(peers) = peers.filter(|_| node != self.identity.node) else {
                return holds::answer(&self.host, asked).await;
            };
            let answer = peers.ask(
                node,
                GroupId::DIRECTORY,
                peer_request::What::Backup(asked),
                timeout,
            );
            let why = match answer.await {
                Ok(reply::What::Backup(answer)) => return Ok(answer),
                Ok(_) => format!("node {} sent an unexpected response", node.0),
                Err(error) => error.to_string(),
            };
            Err(KvError::Unavailable(why))
        })
    }
}
