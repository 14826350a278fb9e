//! Stops a rolling upgrade that has skipped a step, at its first node.
//!
//! Always true:
//! * the check writes nothing, on this node or on a peer. It runs before the node has a boot number, so
//!   it uses the network directly;
//! * only a response stops the start. If all peers are silent, they were stopped for the upgrade.
//!
//! Elsewhere: a peer with an old release that appears later (`boot::builds`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::net::{KnownPeer, Net, TrafficClass};
use minikv_base::env::{Env, clock};
use minikv_base::ids::NodeId;
use minikv_cluster::group::cluster_cache::ClusterCache;
use minikv_proto::peer::{self, message::Content, peer_request, reply};
use prost::Message;

use crate::boot::{identity, table_file};
use crate::{Cluster, NodeOptions, StartError, peer_keys};

/// Longer than the timeout of a connection attempt.
const TIMEOUT: Duration = Duration::from_secs(5);
const RESEND_INTERVAL: Duration = Duration::from_millis(200);
/// No peer takes this boot for an outdated one, and no real boot takes a late response for its own.
pub(crate) const NO_BOOT: u64 = u64::MAX;

const INSTALL_AND_RAISE: &str =
    "upgrade every node to release 0.6, and run `minikv cluster upgrade`";
const RAISE: &str = "run `minikv cluster upgrade` while every node runs release 0.6";

/// Whether the sender has migrated, or is in a cluster that does not need to.
fn is_current(options: &NodeOptions, directory: &peer::DirectoryResponse) -> bool {
    directory.version.max(directory.newest) >= options.oldest_version().0
}

/// The cluster version of a sender that is too old. One that is still starting does not know it yet.
fn old_version(options: &NodeOptions, directory: &peer::DirectoryResponse) -> Option<u32> {
    (directory.data_groups > 0 && !is_current(options, directory)).then_some(directory.version)
}

fn old_cluster(options: &NodeOptions, node: u64, version: u32, step: &'static str) -> StartError {
    StartError::OldCluster {
        node,
        found: version.max(1),
        needed: options.oldest_version().0,
        step,
    }
}

/// For a gateway, which must greet a node before it can ask anything.
pub(crate) fn check_directory(
    options: &NodeOptions,
    node: NodeId,
    directory: &peer::DirectoryResponse,
) -> Result<(), StartError> {
    match old_version(options, directory) {
        Some(version) => Err(old_cluster(options, node.0, version, INSTALL_AND_RAISE)),
        None => Ok(()),
    }
}

/// Fails if this node is about to migrate or to join, and only peers that are too old respond.
pub(crate) async fn check_peers(env: &Env, options: &NodeOptions) -> Result<(), StartError> {
    let Some(cluster) = &options.cluster else {
        return Ok(());
    };
    let ((id, this), oldest) = (cluster.ids(), options.oldest_version());
    let is_needed = match identity::stored_version(&*env.disk, &options.data_dir)? {
        Some(format) => format < oldest,
        None => matches!(cluster, Cluster::Join(_)),
    };
    if !is_needed || NodeId(this).is_gateway() || options.drives.read_only.is_some() {
        return Ok(());
    }
    let mut nodes = introduce_peers(env, options)?;
    nodes.remove(&NodeId(this));
    let header = peer::Message {
        cluster: Bytes::copy_from_slice(&id.to_be_bytes()),
        from: this,
        boot: NO_BOOT,
        ..peer::Message::default()
    };
    let (mut old, mut step) = (None, RAISE);
    let deadline = clock::now() + TIMEOUT;
    while !nodes.is_empty() && clock::now() < deadline {
        send_requests(&*env.net, &header, &nodes);
        let resend_at = clock::now() + RESEND_INTERVAL;
        while let Ok((from, bytes)) = clock::timeout_at(resend_at, env.net.receive()).await {
            match response_to(&header, bytes) {
                // The migration has begun, so the remaining old nodes are the ones to be kept out.
                Some(reply::What::Directory(it)) if is_current(options, &it) => return Ok(()),
                Some(reply::What::Directory(it)) => {
                    old = old.or(old_version(options, &it).map(|version| (from, version)));
                }
                Some(reply::What::Versions(it)) if it.newest < oldest.0 => step = INSTALL_AND_RAISE,
                _ => {}
            }
            if clock::now() >= resend_at {
                break;
            }
        }
    }
    old.map_or(Ok(()), |(node, version)| {
        Err(old_cluster(options, node, version, step))
    })
}

/// Passes the stored addresses and keys to the network layer. Returns the known nodes.
fn introduce_peers(env: &Env, options: &NodeOptions) -> Result<BTreeSet<NodeId>, StartError> {
    let (disk, dir) = (&*env.disk, &options.data_dir);
    let (boots, mut addresses, recovered) = table_file::read(disk, dir)?;
    for (node, address) in &options.presence.peers {
        addresses.correct(NodeId(*node), address);
    }
    let cache = ClusterCache::default();
    peer_keys::load(disk, dir, &cache);
    let keys: BTreeMap<u64, Bytes> = cache.saved_keys().read().clone();
    let present = addresses
        .iter()
        .filter(|(node, _)| !recovered.refuses(*node));
    let peers = present.map(|(node, address)| KnownPeer {
        node: node.0,
        address: address.to_owned(),
        key: keys.get(&node.0).cloned().unwrap_or_default(),
    });
    env.net.know(peers.collect());
    let nodes = boots.iter().map(|(node, _)| node);
    let nodes = nodes.chain(addresses.iter().map(|(node, _)| node));
    let nodes = nodes.chain(options.first_peers());
    Ok(nodes.filter(|node| !recovered.refuses(*node)).collect())
}

fn send_requests(net: &dyn Net, header: &peer::Message, nodes: &BTreeSet<NodeId>) {
    for what in [
        peer_request::What::Directory(peer::Directory::default()),
        peer_request::What::Versions(peer::Versions::default()),
    ] {
        let ask = peer::PeerRequest {
            what: Some(what),
            ..peer::PeerRequest::default()
        };
        let message = peer::Message {
            content: Some(Content::Request(ask)),
            ..header.clone()
        };
        let bytes = Bytes::from(message.encode_to_vec());
        for node in nodes {
            if let Err(error) = net.send(node.0, TrafficClass::Log, bytes.clone()) {
                tracing::debug!(to = node.0, %error, "could not ask for the cluster version");
            }
        }
    }
}

/// `None` for other messages, which their senders repeat.
fn response_to(request: &peer::Message, bytes: Bytes) -> Option<reply::What> {
    let message = peer::Message::decode(bytes).ok()?;
    match message.content? {
        Content::Reply(reply)
            if message.cluster == request.cluster && message.asked_in_boot == NO_BOOT =>
        {
            reply.what
        }
        _ => None,
    }
}
