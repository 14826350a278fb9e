//! The nodes that continued after the cluster permanently lost its majority. All other nodes from
//! that time are rejected forever.
//!
//! Every node, including new ones, stores this on disk and sends it with its boot. A lost node that
//! returns is therefore rejected by any node that it contacts, and remembers the rejection.
//!
//! Always true: a later incarnation of the cluster replaces an earlier one, never the reverse.

use std::collections::BTreeSet;

use minikv_base::ids::NodeId;
use minikv_proto::peer;

/// See the module documentation. The default value means that no recovery has occurred.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Recovered {
    /// The number of recoveries so far.
    pub incarnation: u64,
    pub survivors: BTreeSet<NodeId>,
    /// The lowest ID of any node that joins after the recovery.
    pub next_node: u64,
}

impl Recovered {
    /// Whether a node was declared lost.
    pub(crate) fn refuses(&self, node: NodeId) -> bool {
        node.0 < self.next_node && !self.survivors.contains(&node)
    }

    /// Adopts a later incarnation.
    pub(crate) fn learn(&mut self, heard: &Recovered) {
        if heard.incarnation > self.incarnation {
            self.clone_from(heard);
        }
    }

    /// The message that explains why a node is excluded and what to do with its disk.
    pub(crate) fn words(&self, node: NodeId) -> String {
        let survivors = self.survivors.iter().map(|node| node.0.to_string());
        let survivors: Vec<String> = survivors.collect();
        format!(
            "node {} was given up: the cluster lost its majority and continued with nodes {} (incarnation {}). Empty the data directory and join as a new node: `minikv server --join TOKEN@HOST:9002`",
            node.0,
            survivors.join(", "),
            self.incarnation
        )
    }

    pub(crate) fn of_wire(said: Option<&peer::Recovered>) -> Recovered {
        said.map_or_else(Recovered::default, |said| Recovered {
            incarnation: said.incarnation,
            survivors: said.survivors.iter().copied().map(NodeId).collect(),
            next_node: said.next_node,
        })
    }

    /// Returns `None` if no recovery has occurred.
    pub(crate) fn to_wire(&self) -> Option<peer::Recovered> {
        (self.incarnation > 0).then(|| peer::Recovered {
            incarnation: self.incarnation,
            survivors: self.survivors.iter().map(|node| node.0).collect(),
            next_node: self.next_node,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recovered(incarnation: u64, survivors: &[u64], next_node: u64) -> Recovered {
        Recovered {
            incarnation,
            survivors: survivors.iter().copied().map(NodeId).collect(),
            next_node,
        }
    }

    #[test]
    fn lost_nodes_are_rejected_and_later_nodes_are_not() {
        let refused = |known: &Recovered| -> Vec<u64> {
            let nodes = [1, 2, 3, 1001, 1002, 2001].into_iter();
            nodes.filter(|node| known.refuses(NodeId(*node))).collect()
        };
        let mut known = Recovered::default();
        assert_eq!(refused(&known), [0; 0]);
        known.learn(&recovered(1, &[1], 1001));
        assert_eq!(refused(&known), [2, 3]);
        // It happened again, to the next three nodes. Tables arrive late and in any order.
        known.learn(&recovered(2, &[1002], 2001));
        known.learn(&recovered(1, &[1], 1001));
        assert_eq!(refused(&known), [1, 2, 3, 1001]);
        assert_eq!(Recovered::of_wire(known.to_wire().as_ref()), known);
    }
}
