//! The `peer-keys` file: the hashes of the nodes' public keys.
//!
//! A peer whose key is known is accepted whatever the dates of its certificate. Group 0 has the keys,
//! but a starting node may have no replica of it, or need its peers before it can apply the log.
//!
//! Always true: a key in the directory takes precedence, and a removed node's key is dropped.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_base::env::disk::Disk;
use minikv_base::ids::NodeId;
use minikv_cluster::group::cluster_cache::ClusterCache;

use super::cluster::hosting::GroupHost;
use super::hint_file::HintFile;

const FILE: HintFile = HintFile {
    name: "peer-keys",
    magic: *b"minikvPK",
};
const INTERVAL: Duration = Duration::from_millis(500);
/// As many as fit in a mirrored file.
const MAX_KEYS: usize = 1_300;
const KEY_LEN: usize = 32;

#[derive(Clone, PartialEq, prost::Message)]
struct PeerKeys {
    #[prost(btree_map = "uint64, bytes", tag = "1")]
    by_node: BTreeMap<u64, Bytes>,
}

pub(super) fn load(disk: &dyn Disk, dir: &Path, cache: &ClusterCache) {
    let saved: PeerKeys = FILE.read(disk, dir).unwrap_or_default();
    *cache.saved_keys().write() = saved.by_node;
}

/// Keeps the file up to date. Runs until dropped.
pub(super) async fn run(host: Arc<GroupHost>) {
    let (cache, job) = (
        &host.router.cluster_cache,
        host.router.jobs.register("peer-keys"),
    );
    loop {
        clock::next_poll(INTERVAL).await;
        let mut by_node = cache.saved_keys().read().clone();
        cache.with(|known| {
            let with_key = known
                .nodes
                .values()
                .filter(|node| node.join.len() == KEY_LEN);
            by_node.extend(with_key.map(|node| (node.id, node.join.clone())));
            by_node.retain(|node, _| !known.is_gone(NodeId(*node)));
        });
        let keys = PeerKeys {
            by_node: by_node.into_iter().take(MAX_KEYS).collect(),
        };
        let has_changed = keys.by_node != *cache.saved_keys().read();
        if has_changed && job.report(FILE.write(&host, &keys).await).is_some() {
            *cache.saved_keys().write() = keys.by_node;
        }
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    /// The example of docs/internals/formats/data-dir.md.
    #[test]
    fn format_1_is_written_and_read_byte_for_byte() {
        let keys = PeerKeys {
            by_node: [(2, Bytes::from_static(&[7; KEY_LEN]))].into(),
        };
        let body = [&[0x0a, 0x24, 0x08, 0x02, 0x12, 0x20][..], &[7; KEY_LEN]].concat();
        assert_eq!(keys.encode_to_vec(), body);
        assert_eq!(PeerKeys::decode(&body[..]), Ok(keys));
    }
}
