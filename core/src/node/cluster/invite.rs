//! A disk gets its id in the cluster before it has ever run there. Then it starts under that id and joins (`joining`).
//!
//! Always true:
//! * the same disk gets the same id, however often it asks;
//! * a node whose place is taken is removed first, for ever.

use bytes::Bytes;
use minikv_proto::entry as wire;
use minikv_proto::row;

use super::ClusterError;
use crate::node::{Node, Presence};
use crate::state::answer::{Answer, Done};
use crate::state::entry::Body;
use crate::types::{KvError, Refusal};

impl Node {
    /// Where the nodes of the cluster are reached, as far as this one knows. Takes no majority.
    pub fn addresses(&self) -> Vec<(u64, String)> {
        let Some(transport) = &self.transport else {
            return Vec::new();
        };
        let known = transport.boots().addresses();
        let known = known.iter();
        known
            .map(|(node, address)| (node.0, address.to_owned()))
            .collect()
    }

    /// Data groups of the cluster, beside group 0.
    pub fn data_groups(&self) -> u16 {
        self.identity.data_groups
    }

    /// Whether the clock of a machine that wants to join is wrong: the milliseconds by which it is ahead of those of the majority.
    /// `ahead_ms`: of this node's.
    pub fn clock_error_of(&self, ahead_ms: i64) -> Option<i64> {
        let known = &self.router.cluster_cache;
        known.clock_error_of_stranger(self.identity.node, ahead_ms)
    }

    /// Gives a disk an id. `replaces`: a node that is lost for good; the new one takes its place in every group.
    pub async fn invite(
        &self,
        presence: &Presence,
        replaces: Option<u64>,
    ) -> Result<u64, ClusterError> {
        let known = self.directory_now().await?;
        let is_known = known
            .nodes
            .values()
            .any(|node| *node.join == *presence.disk);
        if let Some(lost) = replaces
            && !is_known
        {
            self.remove(lost, true).await?;
        }
        let node = row::Node {
            address: presence.address.clone(),
            zone: presence.zone.clone(),
            weight: presence.weight,
            join: Bytes::from(presence.disk.clone()),
            seat: replaces.unwrap_or_default(),
            ..row::Node::default()
        };
        let join = Body::JoinNode(wire::JoinNode { node: Some(node) });
        let directory = self.router.directory()?;
        match directory.propose_idempotent(join).await? {
            Answer::Done(Done::Number(id)) => Ok(id),
            Answer::Refused(Refusal::Unsupported(why)) => Err(ClusterError::Refused(why)),
            other => Err(KvError::Unavailable(format!("group 0: {other}")).into()),
        }
    }
}
