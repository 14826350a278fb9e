//! A minute after the last call, nothing is stuck: no transaction, no intent, no bucket change that
//! a group has not received, and no session from an earlier run (an idle session ends after a few
//! seconds).

use std::collections::BTreeSet;
use std::sync::Arc;

use minikv_cluster::kv::KvError;
use minikv_node::Node;

/// Reports leftovers on the replicas of these nodes.
pub fn check(nodes: &[Arc<Node>]) -> Vec<String> {
    let left = nodes
        .iter()
        .map(|node| minikv_checks::unfinished_work(&node.kv()));
    let left = left.collect::<Result<Vec<_>, KvError>>();
    match left.and_then(|left| Ok((left.concat(), sessions(nodes)?))) {
        Ok((ends, sessions)) => {
            let left = ends.into_iter().chain(sessions);
            left.map(|what| format!("left behind: {what}")).collect()
        }
        Err(error) => vec![format!("a copy cannot be read: {error}")],
    }
}

fn sessions(nodes: &[Arc<Node>]) -> Result<Vec<String>, KvError> {
    let (mut there, mut own) = (BTreeSet::new(), BTreeSet::new());
    for node in nodes {
        for of in minikv_checks::sessions(&node.kv())? {
            there.extend(of.all.into_iter().map(|id| (of.group.0, id)));
            own.extend(of.own.map(|id| (of.group.0, id)));
        }
    }
    let left = there.difference(&own);
    Ok(left
        .map(|(group, id)| format!("g{group}: orphaned session {id}"))
        .collect())
}
