//! Keeps peers that run a release before 0.6 out of the cluster.
//!
//! Such a peer would stop at an entry that it cannot read, or apply it differently. Each boot of a peer
//! is checked during the boot exchange.
//!
//! Always true:
//! * a peer gets no entry and no snapshot until it has passed the check;
//! * no boot of too old a peer is confirmed, its own confirmations do not count, and its requests are
//!   rejected once it is known.
//!
//! Elsewhere: gateways (`gateways`), nodes that join (`cluster::upgrade`).

use std::collections::BTreeMap;
use std::time::Duration;

use minikv_base::ids::{GroupId, NodeId};
use minikv_cluster::replica::peers::Peers;
use minikv_proto::peer::{self, peer_request, reply};
use minikv_state::cluster_version::ClusterVersion;
use parking_lot::Mutex;

use super::exchange::ExchangeError;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The cluster versions that this node and its peers support.
pub(crate) struct Builds {
    pub newest: ClusterVersion,
    /// The version that a peer must support.
    pub oldest: ClusterVersion,
    /// Each peer's latest checked boot, and the newest version that it supports.
    peers: Mutex<BTreeMap<NodeId, (u64, ClusterVersion)>>,
}

impl Builds {
    pub(crate) fn new(oldest: ClusterVersion, newest: ClusterVersion) -> Builds {
        Builds {
            newest,
            oldest,
            peers: Mutex::default(),
        }
    }

    /// Checks one boot of a peer. `announced` is the `newest` field of its message.
    pub(crate) async fn check(
        &self,
        peers: &dyn Peers,
        node: NodeId,
        boot: u64,
        announced: u32,
    ) -> Result<(), ExchangeError> {
        let checked = self.peers.lock().get(&node).map(|(boot, _)| *boot);
        if checked < Some(boot) {
            let newest = match announced {
                0 => self.request_version(peers, node).await?,
                announced => ClusterVersion(announced),
            };
            let mut known = self.peers.lock();
            let known = known.entry(node).or_insert((boot, newest));
            *known = (*known).max((boot, newest));
        }
        self.reject_if_too_old(node)
    }

    pub(crate) fn has_passed(&self, node: NodeId) -> bool {
        let peers = self.peers.lock();
        peers
            .get(&node)
            .is_some_and(|(_, newest)| *newest >= self.oldest)
    }

    /// Fails if the peer's latest checked boot runs too old a release.
    pub(crate) fn reject_if_too_old(&self, node: NodeId) -> Result<(), ExchangeError> {
        match self.peers.lock().get(&node) {
            Some((_, newest)) if *newest < self.oldest => Err(ExchangeError::TooOld(node.0)),
            _ => Ok(()),
        }
    }

    /// Release 0.6 and earlier announce no version. The request also locks older releases out of the
    /// disk of a node that runs 0.6, before it gets any entry that they cannot read.
    async fn request_version(
        &self,
        peers: &dyn Peers,
        node: NodeId,
    ) -> Result<ClusterVersion, ExchangeError> {
        let request = peer_request::What::Versions(peer::Versions {
            keep: self.oldest.0,
        });
        let response = peers.ask(node, GroupId::DIRECTORY, request, ANSWER_TIMEOUT);
        match response.await? {
            reply::What::Versions(versions) => Ok(ClusterVersion(versions.newest)),
            _ => Err(ExchangeError::OtherAnswer),
        }
    }
}
