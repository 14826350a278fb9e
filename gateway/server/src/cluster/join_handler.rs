//! Handles join requests from new nodes and gateways, and issues the tokens that they present.
//!
//! Always true:
//! * no request is granted before the store is open or without a quorum, because node IDs are
//!   agreed in group 0;
//! * no certificate is issued while time is untrusted;
//! * a node that is still connected is never replaced;
//! * a gateway gets only a certificate. Its ID is derived from its token and key, and is not
//!   stored.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use minikv_admin::cluster::{Invitation, clock_error};
use minikv_admin::gateways::{GatewayTokenError, GatewayTokenList, GatewayTokenService};
use minikv_admin::node_name::{NodeName, NodeNameError};
use minikv_base::env::clock;
use minikv_base::ids::NodeId;
use minikv_cluster::kv::KvError;
use minikv_net::{
    Authority, ClusterNetwork, JoinAdmission, JoinReply, JoinRequest, NetError, NotAdmitted,
};
use minikv_node::{ClusterError, Node, NodeState, Presence};
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use super::gateway_tokens::{self, TokensError};
use super::initial::{MemberReport, NodeReport, seal};
use super::token::{JoinRole, JoinToken, TokenError};

/// Name of the secret in group 0: certificate and private key of the cluster's CA.
pub(crate) const AUTHORITY: &str = "authority";

/// How long a request waits for this node to become ready. Shorter than the time that a joining
/// node waits for a response.
const READY_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// A live node connects within this time, even after this node restarts or a connection is lost.
const RECONNECT_TIME: Duration = Duration::from_secs(3);

#[derive(Debug, thiserror::Error)]
pub enum JoinHandlerError {
    #[error("this node is not ready yet; try again in a moment")]
    NotReady,
    #[error("the cluster's CA cannot be read: {0}")]
    Authority(String),
    #[error(transparent)]
    Net(#[from] NetError),
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error("node {0} is still connected; drain and remove it instead: minikv cluster drain {0}")]
    Alive(u64),
    #[error(
        "the clock of this machine is {}; synchronize it with NTP (timedatectl set-ntp true), then start again",
        clock_error(*ahead_ms)
    )]
    Clock { ahead_ms: i64 },
    #[error(transparent)]
    Tokens(#[from] TokensError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Store(#[from] KvError),
}

pub struct JoinHandler {
    cluster: u128,
    this: u64,
    open: OnceLock<(Weak<Node>, Weak<ClusterNetwork>)>,
    /// The length of this node's `initial-nodes`.
    listed: OnceLock<usize>,
}

impl JoinHandler {
    pub fn new(cluster: u128, this: u64) -> JoinHandler {
        JoinHandler {
            cluster,
            this,
            open: OnceLock::new(),
            listed: OnceLock::new(),
        }
    }

    /// Starts accepting join requests.
    pub fn open(&self, node: &Arc<Node>, network: &Arc<ClusterNetwork>) {
        let _ = self
            .open
            .set((Arc::downgrade(node), Arc::downgrade(network)));
    }

    pub(super) fn set_initial_nodes(&self, nodes: &[String]) {
        self.listed.get_or_init(|| nodes.len());
    }

    fn parts(&self) -> Result<(Arc<Node>, Arc<ClusterNetwork>), JoinHandlerError> {
        let (node, network) = self.open.get().ok_or(JoinHandlerError::NotReady)?;
        node.upgrade()
            .zip(network.upgrade())
            .ok_or(JoinHandlerError::NotReady)
    }

    /// Waits briefly for readiness, because a cluster's machines are often started together.
    async fn when_ready(
        &self,
    ) -> Result<(Arc<Node>, Arc<ClusterNetwork>, Zeroizing<String>), JoinHandlerError> {
        let deadline = tokio::time::Instant::now() + READY_TIMEOUT;
        loop {
            let ready = match self.parts() {
                Ok((node, network)) => authority_once_founded(&node)
                    .await
                    .map(|text| (node, network, text)),
                Err(error) => Err(error),
            };
            match ready {
                Err(
                    JoinHandlerError::NotReady | JoinHandlerError::Store(KvError::Unavailable(_)),
                ) if tokio::time::Instant::now() < deadline => {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                ready => return ready,
            }
        }
    }

    pub async fn invitation(&self) -> Result<Invitation, JoinHandlerError> {
        let (node, _, text) = self.when_ready().await?;
        let addresses = node.addresses();
        let own = addresses.into_iter().find(|(node, _)| *node == self.this);
        let address = own.map_or_else(|| "HOST:9002".to_owned(), |(_, address)| address);
        self.token(JoinRole::node(node.kv().now_ms() / 1_000), &text, address)
    }

    fn token(
        &self,
        admits: JoinRole,
        authority: &str,
        address: String,
    ) -> Result<Invitation, JoinHandlerError> {
        let fingerprint = authority_of(authority)?.fingerprint();
        let token = JoinToken::new(self.cluster, fingerprint, authority, admits);
        Ok(Invitation {
            cluster: format!("{:032x}", self.cluster),
            token: token.text().expose().to_owned(),
            address,
        })
    }

    /// Returns a join token and the node addresses, encrypted with the root credentials. Used by a
    /// node that has those credentials instead of a token.
    pub async fn introduce(&self, question: &str) -> Result<String, JoinHandlerError> {
        let (node, _, text) = self.when_ready().await?;
        let made = self.token(
            JoinRole::node(node.kv().now_ms() / 1_000),
            &text,
            String::new(),
        )?;
        let mut removed = node.cluster().await?;
        removed.retain(|one| one.state == NodeState::Gone && !node.was_declared_lost(one.id));
        let said = NodeReport::Member(MemberReport {
            token: made.token,
            nodes: there(&node).await?,
            removed: removed.iter().map(|one| one.id).collect(),
            listed: self.listed.get().copied(),
        });
        let root = node.kv().root_credentials().await?;
        seal(&root.secret_key, question, &said).ok_or(JoinHandlerError::NotReady)
    }

    /// Creates an invitation for gateways. It lists all nodes, because a restarted gateway must be
    /// able to find a live one.
    async fn gateway_invitation(&self) -> Result<Invitation, JoinHandlerError> {
        let (node, _, text) = self.when_ready().await?;
        let addresses: Vec<String> = there(&node).await?.into_values().collect();
        let number = gateway_tokens::add(&node, node.kv().now_ms()).await?;
        self.token(JoinRole::Gateways { number }, &text, addresses.join(","))
    }

    /// Issues a certificate to a gateway.
    async fn admit_gateway(
        &self,
        node: &Node,
        number: u32,
        asked: &JoinRequest,
        authority: &Authority,
    ) -> Result<JoinReply, JoinHandlerError> {
        let list = gateway_tokens::read(&node.kv()).await?;
        if !list.admits(number) {
            return Err(TokenError::Revoked.into());
        }
        // Update this node's list so that it serves the gateway immediately.
        node.set_gateway_tokens(list.for_node());
        let id = NodeId::of_gateway(number, &Sha256::digest(&asked.public_key).into());
        tracing::info!(
            id = format!("{:016x}", id.0),
            address = asked.address,
            "a gateway is joining"
        );
        self.reply(node, id.0, &asked.public_key, authority)
    }

    fn reply(
        &self,
        node: &Node,
        id: u64,
        public_key: &[u8],
        authority: &Authority,
    ) -> Result<JoinReply, JoinHandlerError> {
        Ok(JoinReply {
            cluster: self.cluster,
            node: id,
            data_groups: u32::from(node.data_groups()),
            authority_pem: authority.certificate_pem().to_owned(),
            certificate_pem: authority.certify(id, public_key, trusted_now(node)?)?,
            peers: node.addresses(),
        })
    }

    /// `host` names the node to replace.
    async fn take_in(
        &self,
        asked: JoinRequest,
        host: Option<String>,
    ) -> Result<JoinReply, JoinHandlerError> {
        // Check the token first, because anyone can send a request and the following steps read
        // group 0.
        let token: JoinToken = asked.secret.parse()?;
        if token.cluster != self.cluster {
            return Err(TokenError::OtherCluster.into());
        }
        let (node, network, text) = self.when_ready().await?;
        token.check(self.cluster, &text, node.kv().now_ms() / 1_000)?;
        // A single node and the machine that joins it are a majority.
        node.kv()
            .clock()
            .witness(clock::wall_ms().saturating_add_signed(asked.clock_ahead_ms));
        trusted_now(&node)?;
        let authority = authority_of(&text)?;
        if let JoinRole::Gateways { number } = token.admits {
            return self.admit_gateway(&node, number, &asked, &authority).await;
        }
        if let Some(ahead_ms) = node.clock_error_of(asked.clock_ahead_ms) {
            return Err(JoinHandlerError::Clock { ahead_ms });
        }
        let replaces =
            match host {
                Some(host) => {
                    Some(NodeName::Host(host).resolve(&node).await.map_err(
                        |error| match error {
                            NodeNameError::Unavailable(cause) => ClusterError::Kv(cause),
                            error => ClusterError::Refused(error.to_string()),
                        },
                    )?)
                }
                None => (asked.replaces != 0).then_some(asked.replaces),
            };
        if let Some(lost) = replaces
            && (lost == self.this || answers(&network, lost).await)
        {
            return Err(JoinHandlerError::Alive(lost));
        }
        let presence = Presence {
            address: asked.address,
            zone: asked.zone,
            weight: asked.weight,
            disk: Sha256::digest(&asked.public_key).to_vec(),
            peers: Vec::new(),
        };
        let id = node.invite(&presence, replaces).await?;
        tracing::info!(
            node = id,
            address = presence.address,
            "a new node is joining"
        );
        self.reply(&node, id, &asked.public_key, &authority)
    }
}

impl JoinHandlerError {
    /// Whether the error is temporary. A node that has no quorum or has just started cannot decide
    /// who may join, but others can.
    fn may_change(&self) -> bool {
        matches!(
            self,
            JoinHandlerError::NotReady
                | JoinHandlerError::Store(_)
                | JoinHandlerError::Cluster(ClusterError::Kv(_))
                | JoinHandlerError::Tokens(TokensError::Store(_))
        )
    }
}

/// The time for a certificate, in Unix seconds.
pub(super) fn trusted_now(node: &Node) -> Result<u64, KvError> {
    let now_ms = node.kv().clock().trusted_ms().ok_or_else(|| {
        let why = "no certificate is issued while time is untrusted; see `minikv clock status`";
        KvError::Unavailable(why.to_owned())
    })?;
    Ok(now_ms / 1_000)
}

fn authority_of(text: &str) -> Result<Authority, JoinHandlerError> {
    Authority::from_pem(text).map_err(|error| JoinHandlerError::Authority(error.to_string()))
}

impl From<JoinHandlerError> for GatewayTokenError {
    fn from(error: JoinHandlerError) -> GatewayTokenError {
        match error {
            JoinHandlerError::Tokens(TokensError::NoSuchToken(_)) => {
                GatewayTokenError::NoSuchToken(error.to_string())
            }
            error => GatewayTokenError::Other(error.to_string()),
        }
    }
}

impl GatewayTokenService for JoinHandler {
    fn invite(&self) -> BoxFuture<'_, Result<Invitation, GatewayTokenError>> {
        Box::pin(async { Ok(self.gateway_invitation().await?) })
    }

    fn tokens(&self) -> BoxFuture<'_, Result<GatewayTokenList, GatewayTokenError>> {
        Box::pin(async {
            let (node, _) = self.parts()?;
            let list = gateway_tokens::read(&node.kv()).await;
            let tokens = list.map_err(JoinHandlerError::from)?.valid;
            Ok(GatewayTokenList { tokens })
        })
    }

    fn revoke(&self, number: u32) -> BoxFuture<'_, Result<(), GatewayTokenError>> {
        Box::pin(async move {
            let (node, _) = self.parts()?;
            let revoked = gateway_tokens::revoke(&node, number).await;
            Ok(revoked.map_err(JoinHandlerError::from)?)
        })
    }
}

/// The addresses of the nodes that belong to the cluster.
async fn there(node: &Node) -> Result<BTreeMap<u64, String>, JoinHandlerError> {
    let there = node.cluster().await?.into_iter();
    let there = there.filter(|one| one.state != NodeState::Gone);
    let there: Vec<u64> = there.map(|one| one.id).collect();
    let addresses = node.addresses().into_iter();
    Ok(addresses.filter(|(node, _)| there.contains(node)).collect())
}

async fn answers(network: &ClusterNetwork, node: u64) -> bool {
    let deadline = tokio::time::Instant::now() + RECONNECT_TIME;
    loop {
        let links = network.links();
        if links.iter().any(|link| link.node == node && link.connected) {
            return true;
        }
        if tokio::time::Instant::now() > deadline {
            return false;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// The cluster's CA with its private key.
pub async fn authority(node: &Node) -> Result<Zeroizing<String>, JoinHandlerError> {
    let found = node.kv().secret(AUTHORITY).await?;
    let text = String::from_utf8(found.value.to_vec()).unwrap_or_default();
    match text.is_empty() {
        // The first node has not written the CA yet, but is about to.
        true => Err(JoinHandlerError::NotReady),
        false => Ok(Zeroizing::new(text)),
    }
}

/// The CA may be written before the entry that founds the cluster and sets its root credentials.
async fn authority_once_founded(node: &Node) -> Result<Zeroizing<String>, JoinHandlerError> {
    node.kv().root_credentials().await?;
    authority(node).await
}

impl JoinAdmission for JoinHandler {
    fn admit(&self, asked: JoinRequest) -> BoxFuture<'_, Result<JoinReply, NotAdmitted>> {
        Box::pin(async move { self.take_in(asked, None).await.map_err(not_admitted) })
    }

    fn admit_in_place_of(
        &self,
        asked: JoinRequest,
        host: String,
    ) -> BoxFuture<'_, Result<JoinReply, NotAdmitted>> {
        Box::pin(async move { self.take_in(asked, Some(host)).await.map_err(not_admitted) })
    }
}

fn not_admitted(error: JoinHandlerError) -> NotAdmitted {
    tracing::warn!(%error, "rejected a node's join request");
    if error.may_change() {
        NotAdmitted::NotNow(error.to_string())
    } else {
        NotAdmitted::Refused(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// Anyone can reach the node port. A request without a valid token is rejected immediately,
    /// without reading group 0.
    #[tokio::test]
    async fn join_without_a_token_is_rejected_before_any_work() {
        let desk = JoinHandler::new(7, 1);
        let of_another = JoinToken::new(8, [5; 32], "CA", JoinRole::node(1000)).text();
        let began = tokio::time::Instant::now();
        for secret in ["", "rubbish", of_another.expose()] {
            let asked = JoinRequest {
                secret: secret.to_owned(),
                ..JoinRequest::default()
            };
            let refused = desk.admit(asked).await.unwrap_err();
            assert!(refused.to_string().contains("token"), "{refused}");
        }
        assert!(began.elapsed() < READY_TIMEOUT / 3);
    }
}
