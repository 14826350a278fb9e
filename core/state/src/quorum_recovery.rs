//! The first entry of a group after it has permanently lost nodes and its quorum.
//!
//! Always true:
//! * the surviving members keep their `Member.since_index`, so their acknowledgments still count;
//! * no ID that lost entries may have assigned is reused: the incarnation, sequence numbers and IDs
//!   increase;
//! * in group 0, a single entry removes the lost nodes, sets the placements, and raises the cluster
//!   version to the one that this entry needs, so a crash cannot separate these changes.
//!
//! Elsewhere: when and by which node it is written (`node::cluster::recover`).

use std::collections::BTreeSet;

use minikv_base::ids::GroupId;
use minikv_base::types::content::{Malformed, group_of};
use minikv_proto::row::{MemberRole, NodeState};
use minikv_proto::{entry as wire, row};
use prost::Message;

use super::apply_context::{ApplyContext, Stop};
use super::apply_result::Done;
use super::cluster_version;
use super::keys;
use super::write_set::{damaged, decode};

/// The maximum number of node rows that an entry reads, including those of removed nodes.
const MAX_NODES: usize = 900;

impl ApplyContext<'_> {
    pub fn give_up_nodes(&mut self, give_up: &wire::GiveUpNodes) -> Result<Done, Stop> {
        if give_up.members.is_empty() {
            return Err(Malformed("a group without members").into());
        }
        let key = keys::the_group();
        let mut group: row::Group = self
            .ledger
            .row(&key)?
            .ok_or_else(|| damaged(&key, "the group was never formed"))?;
        let incarnation = group.incarnation.checked_add(1);
        group.incarnation = incarnation.ok_or(Malformed("incarnation"))?;
        self.ledger.put_row(key, &group)?;
        self.skip_lost_numbers(|node| node.max(give_up.next_node))?;
        self.keep_members(&give_up.members)?;
        if self.group.id == GroupId::DIRECTORY {
            self.remove_other_nodes(&give_up.nodes)?;
            for left in &give_up.groups {
                self.place_on(left)?;
            }
            self.raise_version()?;
        }
        Ok(Done::Nothing)
    }

    fn keep_members(&mut self, nodes: &[u64]) -> Result<(), Stop> {
        let before = self.members()?.members;
        let since = |node: u64| {
            let known = before.iter().find(|member| member.node == node);
            known.map_or(self.group.index, |member| member.since_index)
        };
        let nodes: BTreeSet<u64> = nodes.iter().copied().collect();
        let members = nodes.into_iter().map(|node| row::Member {
            node,
            role: MemberRole::Member as i32,
            since_index: since(node),
        });
        let members = members.collect();
        let members = row::Members { members };
        Ok(self.ledger.put_row(keys::members(), &members)?)
    }

    fn remove_other_nodes(&mut self, left: &[u64]) -> Result<(), Stop> {
        for (key, row) in self.ledger.scan(&keys::nodes(), MAX_NODES)? {
            let mut node: row::Node = decode(&key, row)?;
            if left.contains(&node.id) || node.state == NodeState::Gone as i32 {
                continue;
            }
            node.state = NodeState::Gone as i32;
            node.removed = true;
            node.revision = node.revision.saturating_add(1);
            self.ledger.put_row(key, &node)?;
        }
        Ok(())
    }

    fn place_on(&mut self, left: &wire::LeftOn) -> Result<(), Stop> {
        let key = keys::placement(group_of(left.group)?);
        let known: Option<row::Placement> = self.ledger.row(&key)?;
        let placement = row::Placement {
            nodes: left.nodes.clone(),
            epoch: known.map_or(0, |known| known.epoch).saturating_add(1),
        };
        Ok(self.ledger.put_row(key, &placement)?)
    }

    /// Raises the cluster version to the one that introduced this entry.
    fn raise_version(&mut self) -> Result<(), Stop> {
        // Stored in a row, so any other number would make old logs replay differently.
        const INTRODUCED_IN: u32 = 2;
        let key = keys::opaque(cluster_version::TABLE, cluster_version::KEY);
        let known: row::Opaque = self.ledger.row(&key)?.unwrap_or_default();
        let version: row::ClusterVersion = decode(&key, known.value.clone())?;
        if version.version >= INTRODUCED_IN {
            return Ok(());
        }
        let raised = row::ClusterVersion {
            version: INTRODUCED_IN,
            ..row::ClusterVersion::default()
        };
        let raised = row::Opaque {
            revision: known.revision + 1,
            value: raised.encode_to_vec().into(),
        };
        Ok(self.ledger.put_row(key, &raised)?)
    }
}
