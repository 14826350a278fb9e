//! Replicas of a group that have applied the same entries have the same rows. They are compared by their digests during the whole
//! simulation, and at the end each digest is compared with the rows.

use std::collections::BTreeMap;

use minikv_node::{Node, ReplicaStatus};

/// Reports replicas whose digest does not match their rows.
pub fn recounted(node: u64, running: &Node) -> Vec<String> {
    let wrong = match minikv_checks::wrong_digests(&running.kv()) {
        Ok(wrong) => wrong,
        Err(error) => vec![format!("a copy cannot be read: {error}")],
    };
    wrong
        .into_iter()
        .map(|what| format!("node {node}: {what}"))
        .collect()
}

#[derive(Default)]
pub struct Copies {
    /// By group and index: the digest, and the node on which it was seen first.
    seen: BTreeMap<(u16, u64), (u128, u64)>,
    broken: Vec<String>,
}

impl Copies {
    /// Compares the replicas of one node with those seen before.
    pub fn look(&mut self, node: u64, copies: &[ReplicaStatus]) {
        for copy in copies {
            let at = (copy.group.0, copy.applied);
            let (digest, first) = *self.seen.entry(at).or_insert((copy.digest, node));
            if digest != copy.digest && self.broken.len() < 10 {
                self.broken.push(format!(
                    "group {} at entry {}: node {first} held {digest:032x}, node {node} holds {:032x}",
                    at.0, at.1, copy.digest
                ));
            }
        }
    }

    pub fn broken(&self) -> &[String] {
        &self.broken
    }

    /// The number of pairs of group and index that were seen.
    pub fn looked(&self) -> usize {
        self.seen.len()
    }
}
