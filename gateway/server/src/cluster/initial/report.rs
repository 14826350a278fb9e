//! What a node tells a holder of the root credentials about itself and its cluster.
//!
//! Always true: `InitialNodeState`, which older nodes use, and `NodeReport` can read each other's JSON.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{InitialNodeState, Introduction};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum NodeReport {
    Empty(u64),
    Member(MemberReport),
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct MemberReport {
    pub token: String,
    /// The addresses of the members, by ID.
    pub nodes: BTreeMap<u64, String>,
    /// The nodes whose removal is committed, except those that a recovery declared lost.
    #[serde(default)]
    pub removed: Vec<u64>,
    /// The length of the responding node's `initial-nodes`.
    pub listed: Option<usize>,
}

impl From<NodeReport> for InitialNodeState {
    fn from(report: NodeReport) -> InitialNodeState {
        match report {
            NodeReport::Empty(run) => InitialNodeState::Empty(run),
            NodeReport::Member(MemberReport { token, nodes, .. }) => {
                InitialNodeState::Member(Introduction { token, nodes })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn old_and_new_nodes_read_each_others_reports() {
        let new = NodeReport::Member(MemberReport::default());
        let old: InitialNodeState = from_value(json!(new)).unwrap();
        assert_eq!(from_value::<NodeReport>(json!(old)).unwrap(), new);
    }
}
