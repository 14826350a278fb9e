//! What a node tells a holder of the root credentials about itself and its cluster.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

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
