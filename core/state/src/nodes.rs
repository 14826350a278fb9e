//! The nodes of the cluster, in group 0.
//!
//! ```text
//!   (none) --join--> joining --> active <--> draining --> gone
//!                       |          +---- by force --------^
//!                       +---------------------------------^
//! ```
//! Always true:
//! * An ID belongs permanently to the disk that joined with it. Another disk is rejected, even
//!   after the first one is gone.
//! * Every change to a row raises its revision, and applies only if its author saw the current one.
//! * A node that replaces a removed one takes the removed node's seat: it gets the same groups, and
//!   no other groups move.
//! * A node with groups placed on it can become `gone` only by force.
//!
//! Failure this prevents: a node with an empty disk reuses its old ID, and counts as a holder of
//! copies that it lost.

use minikv_base::types::content::Malformed;
use minikv_proto::row::NodeState;
use minikv_proto::{entry as wire, row};

use super::apply_context::{ApplyContext, Stop, unsupported};
use super::apply_result::{Done, TryAgain};
use super::keys;
use super::write_set::decode;

/// The maximum length of a disk ID, zone or address, in bytes.
const MAX_NAME: usize = 255;
/// The maximum number of groups in a cluster, including group 0.
const MAX_GROUPS: usize = 257;
/// Limit on the node rows scanned while applying one entry. Rows of removed nodes count toward it.
const MAX_NODES: usize = 900;

impl ApplyContext<'_> {
    pub(crate) fn join_node(&mut self, join: &wire::JoinNode) -> Result<Done, Stop> {
        let asked = join.node.as_ref().ok_or(Malformed("no node"))?;
        let names = [asked.join.len(), asked.zone.len(), asked.address.len()];
        if asked.join.is_empty() || names.iter().any(|len| *len > MAX_NAME) {
            return Err(Malformed("node that joins").into());
        }
        let mut counters = self.counters()?;
        let id = match asked.id {
            0 => self.id_of_disk(&asked.join)?.unwrap_or(counters.node),
            id => id,
        };
        let key = keys::node(id);
        if let Some(known) = self.ledger.row::<row::Node>(&key)? {
            return self.rejoin(known, asked);
        }
        counters.node = counters
            .node
            .max(id.checked_add(1).ok_or(Malformed("id of a node"))?);
        self.ledger.put_row(keys::counters(), &counters)?;
        let node = row::Node {
            id,
            address: asked.address.clone(),
            zone: asked.zone.clone(),
            weight: asked.weight.max(1),
            incarnation: 1,
            joined_ms: self.now_ms,
            removed: false,
            state: NodeState::Joining as i32,
            join: asked.join.clone(),
            revision: 1,
            seat: self.free_seat(asked.seat)?,
        };
        self.ledger.put_row(key, &node)?;
        Ok(Done::Number(id))
    }

    /// Updates the details of a known node. A founder registers its disk on the first call.
    fn rejoin(&mut self, known: row::Node, asked: &row::Node) -> Result<Done, Stop> {
        let id = known.id;
        if known.join != asked.join && !known.join.is_empty() {
            return Err(unsupported(&format!(
                "node {id} was another disk; empty this one and let it join under an id that nobody had"
            )));
        }
        if known.state == NodeState::Gone as i32 {
            return Ok(Done::Number(id));
        }
        let or_known = |asked: &String, known: &String| match asked.is_empty() {
            true => known.clone(),
            false => asked.clone(),
        };
        let now = row::Node {
            address: or_known(&asked.address, &known.address),
            zone: or_known(&asked.zone, &known.zone),
            weight: match asked.weight {
                0 => known.weight,
                weight => weight,
            },
            join: asked.join.clone(),
            ..known.clone()
        };
        if now != known {
            let now = row::Node {
                revision: known.revision.saturating_add(1),
                ..now
            };
            self.ledger.put_row(keys::node(id), &now)?;
        }
        Ok(Done::Number(id))
    }

    fn nodes(&mut self) -> Result<Vec<row::Node>, Stop> {
        let rows = self.ledger.scan(&keys::nodes(), MAX_NODES)?.into_iter();
        let nodes = rows.map(|(key, row)| decode(&key, row).map_err(Stop::from));
        nodes.collect()
    }

    /// The node ID that this disk already has.
    fn id_of_disk(&mut self, join: &[u8]) -> Result<Option<u64>, Stop> {
        let known = self.nodes()?.into_iter().find(|node| node.join == join);
        Ok(known.map(|node| node.id))
    }

    /// The seat of the removed node `replaced`, unless another node has taken it since. 0 means
    /// that the new node gets a seat of its own.
    fn free_seat(&mut self, replaced: u64) -> Result<u64, Stop> {
        if replaced == 0 {
            return Ok(0);
        }
        let nodes = self.nodes()?;
        let seat_of = |node: &row::Node| match node.seat {
            0 => node.id,
            seat => seat,
        };
        let is_gone = |node: &row::Node| node.state == NodeState::Gone as i32;
        let old = nodes.iter().find(|node| node.id == replaced);
        let seat = match old {
            Some(old) if is_gone(old) => seat_of(old),
            _ => {
                return Err(unsupported(
                    "taking the place of a node that was not removed",
                ));
            }
        };
        let is_taken = nodes
            .iter()
            .any(|node| !is_gone(node) && seat_of(node) == seat);
        Ok(if is_taken { 0 } else { seat })
    }

    pub(crate) fn set_node_state(&mut self, set: &wire::SetNodeState) -> Result<Done, Stop> {
        let key = keys::node(set.node);
        let mut node: row::Node = self
            .ledger
            .row(&key)?
            .ok_or_else(|| unsupported("no such node"))?;
        if node.revision != set.revision {
            return Err(TryAgain::StaleEpoch(node.revision).into());
        }
        let to = NodeState::try_from(set.state).map_err(|_| Malformed("state of a node"))?;
        let from = NodeState::try_from(node.state).map_err(|_| Malformed("state of a node"))?;
        use NodeState::{Active, Draining, Gone, Joining};
        match (from, to) {
            (from, to) if from == to => return Ok(Done::Number(node.revision)),
            (Joining | Draining, Active) | (Active, Draining) | (Joining | Draining, Gone) => {}
            (Active, Gone) if set.forced => {}
            (Active, Gone) => return Err(unsupported("removing a node that was not drained")),
            _ => {
                return Err(unsupported(&format!(
                    "a node that is {from:?} becomes {to:?}"
                )));
            }
        }
        if to == Gone && !set.forced {
            for (key, placed) in self.ledger.scan(&keys::placements(), MAX_GROUPS)? {
                let placed: row::Placement = decode(&key, placed)?;
                if placed.nodes.contains(&set.node) {
                    return Err(unsupported("removing a node on which groups are to lie"));
                }
            }
        }
        node.state = to as i32;
        node.removed = to == Gone;
        node.revision = node.revision.saturating_add(1);
        self.ledger.put_row(key, &node)?;
        Ok(Done::Number(node.revision))
    }
}
