//! Gateways: processes that serve clients and store nothing. They forward all requests to the
//! nodes.
//!
//! ```text
//!   gateway ── Greet, to every node, every second ──> it is online, and supports this cluster version
//!           <── the node's boot, addresses, all gateways; or: stop, for this reason
//!           ── RPCs for client requests ──> any node
//! ```
//! Always true:
//! * a gateway has no vote, no replica and no row in the directory. Nodes track it only in memory,
//!   while it sends greetings;
//! * a node serves it only the RPCs that client requests need: no Raft or membership RPC, no entry
//!   that changes nodes, placements or credentials other than those of single sign-on, and no secret
//!   except the key ring. Nodes send it no requests, so they never rely on a response from it;
//! * a gateway that joined with a revoked token, or cannot read the cluster's format, is not served
//!   and is told to stop.
//!
//! Elsewhere: issuing gateway certificates, and the list of tokens (the server).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::{GroupId, NodeId};
use minikv_cluster::directory::{secrets, tables};
use minikv_cluster::kv::SharedTable;
use minikv_cluster::replica::peers::PeerFailure;
use minikv_cluster::replica::peers::{PeerError, Peers};
use minikv_proto::drive::drive_request::What as DriveWhat;
use minikv_proto::peer::{self, peer_request, reply};
use minikv_state::cluster_version::ClusterVersion;
use minikv_state::command::Command;
use minikv_state::entry::{self, Body};
use minikv_state::identity;
use parking_lot::{Mutex, RwLock};

use super::Node;
use super::boot::exchange::{BootExchange, report_exchange};

const GREET_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(100);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Nodes read the list of tokens more often than this.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(5);
/// A gateway that has been silent for this long is considered offline.
const PRESENT_FOR: Duration = Duration::from_secs(5);
/// How long a silent gateway is remembered. After this long, none of its messages can still be in
/// flight.
const REMEMBERED_FOR: Duration = Duration::from_secs(600);

/// A gateway that is online.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Gateway {
    pub id: u64,
    /// The `HOST:PORT` that it advertises for clients.
    pub address: String,
    /// The number of the token that it joined with.
    pub token: u32,
    /// The newest cluster version that it supports.
    pub reads: ClusterVersion,
}

/// The cluster's gateway tokens, by number.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct GatewayTokens {
    pub valid: BTreeSet<u32>,
    /// The number of the next token. Lower numbers that are not valid were revoked.
    pub next: u32,
}

impl GatewayTokens {
    /// Exclusive upper bound for token numbers.
    pub const MAX: u32 = NodeId::MAX_GATEWAY_TOKENS;
}

/// Why a node does not serve a gateway.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum NotServed {
    /// A retry may succeed shortly.
    #[error("the gateway is not known yet")]
    NotKnownYet,
    #[error(
        "the token that this gateway joined with was revoked; run `minikv cluster token --role gateway` on a node to create a new one"
    )]
    Revoked,
    #[error(
        "this gateway supports cluster version {reads}, but the cluster needs version {needed}; run the same minikv release as the nodes"
    )]
    TooOld {
        reads: ClusterVersion,
        needed: ClusterVersion,
    },
    #[error("this request is not allowed from a gateway; send it to a node")]
    NotForClients,
}

/// The gateways known to this node. On a gateway: those that nodes have reported.
#[derive(Default)]
pub(crate) struct Gateways {
    /// This gateway's own greeting. `None` on a node.
    own: Option<peer::Greet>,
    /// The gateway tokens, or `None` if they have not been read yet.
    tokens: RwLock<Option<GatewayTokens>>,
    heard: Mutex<BTreeMap<NodeId, LastGreeting>>,
    /// On a gateway: whether each node's latest response was that it does not know the token yet.
    is_pending: Mutex<BTreeMap<NodeId, bool>>,
}

struct LastGreeting {
    greet: peer::Greet,
    at: Instant,
}

impl Gateways {
    pub(super) fn new(own: Option<peer::Greet>) -> Gateways {
        Gateways {
            own,
            ..Gateways::default()
        }
    }

    pub(super) fn own(&self) -> Option<peer::Greet> {
        self.own.clone()
    }

    /// The gateways that are online.
    pub(crate) fn present(&self) -> Vec<Gateway> {
        let heard = self.heard.lock();
        let present = heard
            .iter()
            .filter(|(_, heard)| heard.at.elapsed() < PRESENT_FOR);
        let present = present.map(|(id, heard)| Gateway {
            id: id.0,
            address: heard.greet.address.clone(),
            token: id.gateway_token(),
            reads: ClusterVersion(heard.greet.newest),
        });
        present.collect()
    }

    fn check(
        &self,
        from: NodeId,
        reads: ClusterVersion,
        needed: ClusterVersion,
    ) -> Result<(), NotServed> {
        let (tokens, token) = (self.tokens.read(), from.gateway_token());
        let tokens = tokens.as_ref().ok_or(NotServed::NotKnownYet)?;
        match tokens.valid.contains(&token) {
            true if reads < needed => Err(NotServed::TooOld { reads, needed }),
            true => Ok(()),
            false if token < tokens.next => Err(NotServed::Revoked),
            // This node may learn of a new token slightly later than others.
            false => Err(NotServed::NotKnownYet),
        }
    }

    /// Records a gateway's greeting.
    pub(super) fn greeted(
        &self,
        from: NodeId,
        greet: peer::Greet,
        needed: ClusterVersion,
    ) -> Result<(), NotServed> {
        self.check(from, ClusterVersion(greet.newest), needed)?;
        let at = clock::now();
        self.heard.lock().insert(from, LastGreeting { greet, at });
        Ok(())
    }

    /// Forgets gateways that have been silent for too long, and returns their IDs.
    pub(super) fn forget_silent(&self) -> Vec<NodeId> {
        let mut heard = self.heard.lock();
        let silent = heard.extract_if(.., |_, heard| heard.at.elapsed() > REMEMBERED_FOR);
        silent.map(|(id, _)| id).collect()
    }

    /// Checks whether this node serves a gateway's request.
    pub(super) fn may_ask(
        &self,
        from: NodeId,
        group: GroupId,
        what: &peer_request::What,
        needed: ClusterVersion,
    ) -> Result<(), NotServed> {
        self.is_admitted(from, needed)?;
        if serves_clients(group, what) {
            Ok(())
        } else {
            Err(NotServed::NotForClients)
        }
    }

    /// Checks that the gateway has greeted this node and may still serve.
    pub(super) fn is_admitted(
        &self,
        from: NodeId,
        needed: ClusterVersion,
    ) -> Result<(), NotServed> {
        let reads = self.heard.lock().get(&from).map(|heard| heard.greet.newest);
        let reads = reads.ok_or(NotServed::NotKnownYet)?;
        self.check(from, ClusterVersion(reads), needed)
    }

    /// On a gateway: records the outcome of a greeting.
    fn note_response(&self, node: NodeId, error: Option<&PeerError>) {
        let mut nodes = self.is_pending.lock();
        let is_pending = nodes.entry(node).or_default();
        *is_pending =
            error.is_some_and(|error| *is_pending || error.kind == PeerFailure::UnknownGateway);
    }

    /// On a gateway: records the gateways that a node has reported.
    fn take(&self, gateways: Vec<peer::Gateway>) {
        let at = clock::now();
        let mut heard = self.heard.lock();
        for gateway in gateways {
            let greet = peer::Greet {
                address: gateway.address,
                newest: gateway.newest,
            };
            heard.insert(NodeId(gateway.id), LastGreeting { greet, at });
        }
        heard.retain(|_, heard| heard.at.elapsed() < PRESENT_FOR);
    }

    pub(super) fn to_wire(&self) -> Vec<peer::Gateway> {
        let present = self.present().into_iter();
        let present = present.map(|gateway| peer::Gateway {
            id: gateway.id,
            address: gateway.address,
            newest: gateway.reads.0,
        });
        present.collect()
    }
}

/// Whether this RPC is needed to serve client requests.
fn serves_clients(group: GroupId, what: &peer_request::What) -> bool {
    use peer_request::What;
    match what {
        What::Directory(_)
        | What::Report(_)
        | What::ReadTerms(_)
        | What::Touch(_)
        | What::StoreFrame(_)
        | What::FetchFrame(_)
        | What::FetchPayload(_) => true,
        What::Drive(asked) => matches!(
            asked.what,
            Some(DriveWhat::Read(_) | DriveWhat::Report(_) | DriveWhat::Survey(_))
        ),
        What::Rows(rows) => group != GroupId::DIRECTORY || !secrets::are_asked_for(rows),
        What::Propose(propose) => {
            let decoded = entry::decode(&propose.entry);
            decoded.is_ok_and(|frame| frame.entry.body.as_ref().is_some_and(is_of_clients))
        }
        _ => false,
    }
}

/// Whether client requests propose this kind of entry. Excludes entries that only leaders, nodes
/// and operators propose.
fn is_of_clients(body: &Body) -> bool {
    let body = match Command::decode(body) {
        Command::Released(Body::PutOpaque(put)) => {
            // PutBucketReplication claims its destination.
            let claims = tables::number(SharedTable::Destinations);
            return identity::is_sign_in(put) || put.table == u32::from(claims);
        }
        Command::Released(body) => body,
        Command::BucketSnapshot(_) => return true,
        newer => return newer.lease().is_some(),
    };
    matches!(
        body,
        Body::OpenSession(_)
            | Body::Put(_)
            | Body::OpenStage(_)
            | Body::ExtendStage(_)
            | Body::Abandon(_)
            | Body::Delete(_)
            | Body::DeleteVersion(_)
            | Body::DeleteVersions(_)
            | Body::Copy(_)
            | Body::SetTags(_)
            | Body::SetLock(_)
            | Body::Renew(_)
            | Body::KeepReceipt(_)
            // A write that exceeds its quota share triggers a new quota allocation.
            | Body::SetLimited(_)
            | Body::Deal(_)
            | Body::Credit(_)
            | Body::CreateUpload(_)
            | Body::ClaimPart(_)
            | Body::CompleteUpload(_)
            | Body::AbortUpload(_)
            // An abort frees the quota of its parts.
            | Body::AdvanceFree(_)
            | Body::SetFacts(_)
            | Body::Transact(_)
            | Body::Pending(_)
            | Body::Prepare(_)
            | Body::Commit(_)
            | Body::Aborted(_)
            | Body::Finish(_)
            | Body::DropTxn(_)
            | Body::CreateBucket(_)
            | Body::ChangeBucket(_)
            | Body::FactsConfirmed(_)
            | Body::PutTenant(_)
            // The first notification rule or watcher enables the change feed.
            | Body::KeepChanges(_)
    )
}

/// On a gateway: sends periodic greetings to one node for as long as the gateway runs.
pub(super) async fn keep_greeting(
    gateways: Arc<Gateways>,
    own: peer::Greet,
    boots: Arc<BootExchange>,
    to: NodeId,
    peers: Arc<dyn Peers>,
) {
    let job = boots.register_job(to);
    while boots.exclusion().is_none() {
        let question = peer_request::What::Greet(own.clone());
        let answer = peers
            .ask(to, GroupId::DIRECTORY, question, ANSWER_TIMEOUT)
            .await;
        gateways.note_response(to, answer.as_ref().err());
        let mut pause = RETRY_DELAY;
        match answer {
            Ok(reply::What::Greeted(greeted)) if !greeted.refused.is_empty() => {
                boots.exclude(greeted.refused);
            }
            Ok(reply::What::Greeted(mut greeted)) => {
                gateways.take(std::mem::take(&mut greeted.gateways));
                let taken = boots.take_greeted(to, &greeted).await;
                report_exchange(&job, taken.as_ref().err());
                match taken {
                    Ok(()) => pause = GREET_INTERVAL,
                    Err(error) => {
                        tracing::debug!(to = to.0, %error, "cannot use the node's response to the greeting")
                    }
                }
            }
            Ok(_) => tracing::debug!(to = to.0, "unexpected response type for a greeting"),
            Err(error) => {
                // An offline node is not a failure of the job.
                job.succeeded();
                tracing::debug!(to = to.0, %error, "the node has not accepted this gateway yet")
            }
        }
        clock::sleep(pause).await;
    }
}

impl Node {
    /// Whether this is a gateway, which stores nothing.
    pub fn is_gateway(&self) -> bool {
        self.identity.node.is_gateway()
    }

    /// The gateways that are online.
    pub fn gateways(&self) -> Vec<Gateway> {
        self.host.gateways.present()
    }

    /// On a gateway: waits a few seconds at most until every reachable node has accepted it. One node
    /// is enough to read rows, but not the fragments of an object.
    pub async fn wait_until_accepted(&self) {
        let is_waiting = || {
            let nodes: Vec<NodeId> = self
                .router
                .cluster_cache
                .with(|known| known.present().collect());
            let is_pending = self.host.gateways.is_pending.lock();
            nodes
                .iter()
                .any(|node| is_pending.get(node) != Some(&false))
        };
        let began = clock::now();
        while self.is_gateway() && is_waiting() && began.elapsed() < ACCEPT_TIMEOUT {
            clock::sleep(RETRY_DELAY).await;
        }
    }

    /// Sets the valid gateway tokens. No gateway is served before the first call.
    pub fn set_gateway_tokens(&self, tokens: GatewayTokens) {
        let mut known = self.host.gateways.tokens.write();
        // Lists can arrive out of order. A newer one has a higher next number, or fewer tokens.
        let is_older = known.as_ref().is_some_and(|known| {
            let age = |tokens: &GatewayTokens| (tokens.next, usize::MAX - tokens.valid.len());
            age(&tokens) < age(known)
        });
        if !is_older {
            *known = Some(tokens);
        }
    }
}

#[cfg(test)]
mod tests;
