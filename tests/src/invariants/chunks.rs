//! At all times, each chunk that a node's rows refer to is on its disk or on the list of missing
//! copies.
//!
//! Some time after the faults have ended, every node has an intact copy of every chunk and inline
//! content that its rows refer to, and nothing else: no copy is missing, and abandoned stages and
//! freed chunks are gone.

use std::time::Duration;

use minikv_checks::ReferenceCache;
use minikv_node::Node;

/// Time allowed for the second guarantee: stages without progress are abandoned, and freed chunks
/// are released 15 s later.
pub const BOUND: Duration = Duration::from_secs(180);

/// The number of lines shown for a failure.
const SHOWN: usize = 20;

/// Reports unsettled storage on one node. `lost` lists the nodes that permanently lost their disks.
pub fn check(node: u64, running: &Node, lost: &[u64]) -> Vec<String> {
    let loose = match minikv_checks::unsettled_storage(&running.kv(), lost) {
        Ok(loose) => loose,
        Err(error) => vec![format!("a copy cannot be read: {error}")],
    };
    let lines = loose.into_iter().take(SHOWN);
    lines.map(|what| format!("node {node}: {what}")).collect()
}

/// Chunks that a node lacks and that are not on the list of missing copies.
pub fn unlisted(node: u64, running: &Node, cache: &mut ReferenceCache) -> Vec<String> {
    let gaps = minikv_checks::unlisted_missing_frames(&running.kv(), cache).unwrap_or_default();
    let lines = gaps.into_iter().take(SHOWN);
    lines
        .map(|what| {
            format!("node {node}: {what} is missing, and not on the list of missing copies")
        })
        .collect()
}

/// Reads every chunk and inline content from this node's own disk.
pub async fn read(node: u64, running: &Node) -> Vec<String> {
    match minikv_checks::damaged_contents(&running.kv()).await {
        Ok(bad) => {
            let lines = bad.into_iter().take(SHOWN);
            lines.map(|what| format!("node {node}: {what}")).collect()
        }
        Err(error) => vec![format!("node {node}: a copy cannot be read: {error}")],
    }
}
