//! The network address of each node in the cluster.
//!
//! Every node announces its address with its boot and forwards the addresses that it knows. A node
//! that returns with a different address can therefore be found without a majority.
//!
//! Always true: a node announces one address per boot, and the address from its latest boot wins.

use std::collections::BTreeMap;

use minikv_base::ids::NodeId;
use minikv_proto::peer;

/// The maximum address length: a DNS name of 253 characters, plus brackets and a port.
const MAX_ADDRESS: usize = 261;

#[derive(Clone, PartialEq, Eq, Debug)]
struct AnnouncedAddress {
    /// The boot in which the node announced this address, or 0 if it did not announce it itself.
    in_boot: u64,
    address: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Addresses(BTreeMap<NodeId, AnnouncedAddress>);

impl Addresses {
    /// Records an address if it was announced in a later boot than the known one.
    pub(crate) fn learn(&mut self, node: NodeId, in_boot: u64, address: &str) {
        let is_news = self
            .0
            .get(&node)
            .is_none_or(|known| known.in_boot < in_boot);
        if is_news && !address.is_empty() && address.len() <= MAX_ADDRESS {
            let address = address.to_owned();
            self.0.insert(node, AnnouncedAddress { in_boot, address });
        }
    }

    /// Sets an address given by an operator, which holds until the node announces another in a
    /// later boot.
    pub(crate) fn correct(&mut self, node: NodeId, address: &str) {
        let in_boot = self.0.get(&node).map_or(0, |known| known.in_boot);
        self.0.remove(&node);
        self.learn(node, in_boot, address);
    }

    pub(crate) fn learn_all(&mut self, others: &Addresses) {
        for (node, known) in &others.0 {
            self.learn(*node, known.in_boot, &known.address);
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (NodeId, &str)> {
        self.0.iter().map(|(node, known)| (*node, &*known.address))
    }

    pub(crate) fn of_wire(rows: &[peer::KnownAddress]) -> Addresses {
        let mut all = Addresses::default();
        for row in rows {
            all.learn(NodeId(row.node), row.boot, &row.address);
        }
        all
    }

    pub(crate) fn to_wire(&self) -> Vec<peer::KnownAddress> {
        let rows = self.0.iter().map(|(node, known)| peer::KnownAddress {
            node: node.0,
            boot: known.in_boot,
            address: known.address.clone(),
        });
        rows.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address_of(all: &Addresses, node: u64) -> Option<&str> {
        let mut all = all.iter();
        all.find(|(known, _)| known.0 == node)
            .map(|(_, address)| address)
    }

    /// Tables of addresses arrive late and in any order.
    #[test]
    fn address_from_the_latest_boot_wins() {
        let mut all = Addresses::default();
        all.learn(NodeId(1), 0, "seed:9002");
        all.learn(NodeId(1), 7, "new:9002");
        all.learn(NodeId(1), 6, "old:9002");
        all.learn(NodeId(1), 9, "");
        assert_eq!(address_of(&all, 1), Some("new:9002"));
        assert_eq!(Addresses::of_wire(&all.to_wire()), all);
    }

    /// All nodes got new addresses at once, and the operator names them.
    #[test]
    fn operator_address_holds_until_the_node_announces_another() {
        let mut all = Addresses::default();
        all.learn(NodeId(1), 7, "old:9002");
        all.correct(NodeId(1), "by-hand:9002");
        all.learn(NodeId(1), 7, "old:9002");
        assert_eq!(address_of(&all, 1), Some("by-hand:9002"));
        all.learn(NodeId(1), 8, "new:9002");
        assert_eq!(address_of(&all, 1), Some("new:9002"));
    }
}
