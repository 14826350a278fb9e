//! How a machine joins the cluster as a node.
//!
//! ```text
//!   new machine                                  any node
//!     │── TLS: shows its key, signed by itself ─────>│
//!     │<── TLS: certificate, and the cluster's CA ───│
//!     │ is this the CA that the token names?         │
//!     │── the token's secret, zone, address ────────>│ asks the server (`JoinAdmission`)
//!     │<── certificate, peers ───────────────────────│
//! ```
//! Always true:
//! * the secret is sent only to a node whose certificate is signed by the CA with the token's
//!   fingerprint;
//! * the certified key is the one presented in the handshake, which proves that the machine holds
//!   it.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_base::env::clock;
use rustls::pki_types::CertificateDer;
use tonic::Code;

use crate::dial::{Connected, DialError, connect_tls};
use crate::identity::NodeKey;
use crate::tls::Tls;
use crate::trust::{OtherCluster, is_of_authority, public_key};
use crate::{MAX_MESSAGE, NetError, grpc, wire};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for the response to a join request. It leaves the cluster time to commit entries,
/// possibly after an election.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// Decides which machines may join. Implemented by the server.
pub trait JoinAdmission: Send + Sync {
    fn admit(&self, asked: JoinRequest) -> BoxFuture<'_, Result<JoinReply, NotAdmitted>>;

    /// Like `admit`, in place of the node that has this host name.
    fn admit_in_place_of(
        &self,
        _asked: JoinRequest,
        _host: String,
    ) -> BoxFuture<'_, Result<JoinReply, NotAdmitted>> {
        let why = "specify the node to replace by its ID".to_owned();
        Box::pin(async { Err(NotAdmitted::Refused(why)) })
    }
}

/// The error returned to the joining machine.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NotAdmitted {
    /// A permanent rejection.
    #[error("{0}")]
    Refused(String),
    /// A retry on another node, or later on this one, may succeed.
    #[error("{0}")]
    NotNow(String),
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct JoinRequest {
    /// From the token.
    pub secret: String,
    /// The joining machine's public key, taken from the TLS connection. If the joining side sets
    /// this field, the value is not sent.
    pub public_key: Vec<u8>,
    pub zone: String,
    pub weight: u32,
    /// The node that this one replaces, or 0 for none.
    pub replaces: u64,
    /// The address at which peers reach the joining machine, as HOST:PORT.
    pub address: String,
    /// Milliseconds by which the joining machine's clock is ahead of this node's. If the joining
    /// side sets this field, the value is not sent.
    pub clock_ahead_ms: i64,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct JoinReply {
    pub cluster: u128,
    pub node: u64,
    pub data_groups: u32,
    pub authority_pem: String,
    pub certificate_pem: String,
    /// Nodes and their addresses.
    pub peers: Vec<(u64, String)>,
}

#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error("{address} {why}; specify the cluster address of a running node")]
    Unreachable { address: String, why: String },
    #[error(
        "{address} belongs to a different cluster than the token; create a token there with `minikv cluster token`"
    )]
    OtherCluster { address: String },
    #[error(
        "the certificate of {address} is not valid at this time; compare the clocks of both machines"
    )]
    Clock { address: String },
    #[error("{address} rejected the join request: {why}")]
    Refused { address: String, why: String },
    #[error(transparent)]
    Key(#[from] NetError),
}

/// Sends a join request to the node at `address`. `fingerprint` is that of the cluster's CA, from
/// the token. `host` names the node to replace, if any.
pub async fn ask_to_join(
    address: &str,
    fingerprint: &[u8; 32],
    key: &NodeKey,
    request: JoinRequest,
    host: Option<&str>,
) -> Result<JoinReply, JoinError> {
    let unreachable = |error: DialError| JoinError::Unreachable {
        address: address.to_owned(),
        why: error.to_string(),
    };
    let tls = Tls::new(vec![key.self_signed()?], key).map_err(NetError::Tls)?;
    let connecting = connect_tls(address, &tls.connector);
    let connected = clock::timeout(CONNECT_TIMEOUT, connecting).await;
    let Connected {
        mut http,
        chain,
        socket,
    } = connected
        .unwrap_or(Err(DialError::Timeout))
        .map_err(unreachable)?;
    let judged = is_of_authority(&chain, fingerprint, clock::cluster_ms() / 1000);
    if let Err(why) = judged {
        socket.cancel();
        let address = address.to_owned();
        return Err(match why {
            OtherCluster::Authority => JoinError::OtherCluster { address },
            OtherCluster::Clock => JoinError::Clock { address },
        });
    }
    let body = grpc::one_message(&wire::JoinRequest {
        secret: request.secret,
        zone: request.zone,
        weight: request.weight,
        replaces: request.replaces,
        replaces_host: host.unwrap_or_default().to_owned(),
        address: request.address,
        wall_ms: clock::wall_ms(),
    });
    let answer = clock::timeout(ANSWER_TIMEOUT, async {
        let mut replies =
            grpc::call::<wire::JoinReply>(&mut http, grpc::JOIN, body, MAX_MESSAGE).await?;
        replies.message().await
    });
    let answer = answer.await;
    socket.cancel();
    let reply = match answer {
        Ok(Ok(reply)) => reply.and_then(reply_of_wire),
        Ok(Err(status)) if status.code() == Code::PermissionDenied => {
            return Err(JoinError::Refused {
                address: address.to_owned(),
                why: grpc::cause(&status),
            });
        }
        Ok(Err(status)) => return Err(unreachable(DialError::Broken(grpc::cause(&status)))),
        Err(_) => return Err(unreachable(DialError::Timeout)),
    };
    reply.ok_or_else(|| unreachable(DialError::Broken("invalid response".to_owned())))
}

/// Converts a join request from its wire format. Returns `None` if the machine presented no key.
pub(crate) fn request_of(
    asked: wire::JoinRequest,
    chain: &[CertificateDer<'_>],
) -> Option<JoinRequest> {
    Some(JoinRequest {
        public_key: public_key(chain.first()?)?,
        secret: asked.secret,
        zone: asked.zone,
        weight: asked.weight,
        replaces: asked.replaces,
        address: asked.address,
        clock_ahead_ms: asked.wall_ms.wrapping_sub(clock::wall_ms()) as i64,
    })
}

pub(crate) fn reply_to_wire(reply: JoinReply) -> wire::JoinReply {
    let peers = reply.peers.into_iter();
    wire::JoinReply {
        cluster: Bytes::copy_from_slice(&reply.cluster.to_be_bytes()),
        node: reply.node,
        data_groups: reply.data_groups,
        authority_pem: reply.authority_pem,
        certificate_pem: reply.certificate_pem,
        peers: peers
            .map(|(node, address)| wire::Peer { node, address })
            .collect(),
    }
}

fn reply_of_wire(reply: wire::JoinReply) -> Option<JoinReply> {
    let peers = reply.peers.into_iter();
    Some(JoinReply {
        cluster: u128::from_be_bytes(reply.cluster.as_ref().try_into().ok()?),
        node: reply.node,
        data_groups: reply.data_groups,
        authority_pem: reply.authority_pem,
        certificate_pem: reply.certificate_pem,
        peers: peers.map(|peer| (peer.node, peer.address)).collect(),
    })
}
