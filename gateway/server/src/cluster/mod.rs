//! The server as a node of a cluster.
//!
//! ```text
//!   membership    whether this server is standalone, founds a cluster, joins one or resumes;  member_file: its key and certificates
//!   address       node IDs and addresses, and where this node listens for the others
//!   join_handler  admits new nodes and gateways that present a token (`token`);  gateway_tokens: those that were not revoked
//!   gateway       this server as a gateway, which stores nothing
//!   keyring_sync  one key ring for all nodes
//!   shared_settings  settings that apply to all servers if one node has them
//!   waiting       the response to clients while there is no quorum
//!   initial       machines that are started together form a cluster automatically
//!   rollout       when Kubernetes may restart the first node of a growing cluster
//!   removed       what a removed node says, and when a new pod may reuse its volumes
//! ```
//! Elsewhere: connections between nodes (the `minikv-net` package), all replicated state
//! (`minikv_cluster`).

pub mod address;
pub mod gateway;
pub mod gateway_tokens;
pub mod initial;
pub mod join_handler;
pub mod keyring_sync;
pub mod member_file;
pub mod membership;
pub(crate) mod removed;
pub(crate) mod rollout;
pub(crate) mod shared_settings;
pub mod token;
pub mod waiting;

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::TryFutureExt;
use join_handler::{AUTHORITY, JoinHandler, JoinHandlerError};
use member_file::MemberFile;
use membership::ClusterMember;
use minikv_admin::cluster::ClusterView;
use minikv_base::env::disk::{Disk, DiskPath, MemoryDisk};
use minikv_base::env::{Env, clock};
use minikv_base::ids::NodeId;
use minikv_base::jobs::{Job, JobError};
use minikv_config::Config;
use minikv_net::{Authority, ClusterNetwork, Membership, NetError, NodeKey};
use minikv_node::{Node, NodeOptions};
use zeroize::Zeroizing;

use crate::ServeError;
use crate::tls::{renew, validity};

/// The interval between certificate renewals. Certificates are valid for 90 days.
const RENEWAL: Duration = Duration::from_secs(30 * 24 * 3600);
const RENEWAL_CHECK_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The retry delay after an error that an operator must fix, such as an unwritable `node.pem`.
const LONG_RETRY_DELAY: Duration = Duration::from_secs(60);

/// This node's connections and cluster duties.
pub struct ClusterNode {
    pub member: ClusterMember,
    pub network: Arc<ClusterNetwork>,
    pub desk: Arc<JoinHandler>,
}

impl ClusterNode {
    /// Listens for the other nodes. `listener` is `None` for a gateway, which accepts no
    /// connections from nodes.
    pub fn start(
        member: ClusterMember,
        listener: Option<tokio::net::TcpListener>,
    ) -> Result<ClusterNode, NetError> {
        let desk = Arc::new(JoinHandler::new(member.cluster, member.node));
        let membership = Membership {
            cluster: member.cluster,
            node: member.node,
            authority_pem: member.file.authority.clone(),
            certificate_pem: member.file.certificate.clone(),
            key: NodeKey::from_pem(&member.file.key)?,
        };
        let network = match listener {
            Some(listener) => ClusterNetwork::start(membership, listener, desk.clone())?,
            None => ClusterNetwork::without_port(membership)?,
        };
        Ok(ClusterNode {
            member,
            network,
            desk,
        })
    }

    pub fn env(&self, disk: Arc<dyn Disk>) -> Env {
        let disk: Arc<dyn Disk> = match self.is_gateway() {
            true => Arc::new(MemoryDisk::default()),
            false => disk,
        };
        Env {
            disk,
            net: self.network.clone(),
        }
    }

    pub fn is_gateway(&self) -> bool {
        NodeId(self.member.node).is_gateway()
    }

    pub fn set(&self, options: &mut NodeOptions) {
        options.cluster = Some(self.member.how.clone());
        options.max_initial_version = self.member.max_initial_version;
        options.presence = self.member.presence.clone();
        if let Some(groups) = self.member.data_groups {
            options.data_groups = groups;
        }
        if !self.founded() {
            // The cluster already has root credentials. Only its first node is allowed to replace
            // them.
            options.root = None;
        }
        if self.is_gateway() {
            gateway::set(options);
        }
    }

    /// For the HTTP port.
    pub fn view(&self) -> ClusterView {
        let (desk, other) = (self.desk.clone(), self.desk.clone());
        ClusterView {
            invite: Box::new(move || {
                let desk = desk.clone();
                Box::pin(async move { desk.invitation().await.map_err(|error| error.to_string()) })
            }),
            introduce: Box::new(move |question| {
                let desk = other.clone();
                let said = async move { desk.introduce(&question).await };
                Box::pin(said.map_err(|error| error.to_string()))
            }),
            gateways: self.desk.clone(),
            network: self.network.clone(),
        }
    }

    /// Fails if this node believes that it is alone, but was dialed by a node of its cluster while it
    /// started. A caller that cannot be verified counts only while an existing store founds a cluster:
    /// a disk that predates the real cluster has a new CA then.
    pub(crate) fn check_is_not_old_copy(
        &self,
        node: &Node,
        data_dir: &DiskPath,
    ) -> Result<(), ServeError> {
        let marker = data_dir.join(membership::FOUNDING);
        let failed = |cause| membership::MemberError::File {
            path: marker.display().to_string(),
            cause,
        };
        let is_founding = !self.is_gateway() && marker.try_exists().map_err(failed)?;
        let callers = self.network.rejected_callers();
        match callers
            .certified
            .or(callers.unverified.filter(|_| is_founding))
        {
            Some((other, address)) if node.other_nodes().is_empty() => {
                Err(ServeError::Refused(format!(
                    "node {} is refused: it knows no other nodes, but node {other} of its cluster is calling it from {address}. Its disk was probably restored to a time before the cluster was formed. Start with an empty directory instead: `minikv server --join TOKEN@HOST:9002 --replace {0}`. To abandon that cluster and continue from this disk, stop its other nodes first",
                    node.id()
                )))
            }
            _ if is_founding => Ok(marker.disk.remove(&marker.path).map_err(failed)?),
            _ => Ok(()),
        }
    }

    fn founded(&self) -> bool {
        matches!(self.member.how, minikv_node::Cluster::Found(_))
    }

    /// Call this once the store is open. Starts admitting new nodes and renewing certificates.
    pub(crate) fn open(&self, node: &Arc<Node>, config: &Config, data_dir: DiskPath) {
        report_certificate(node, &self.member.file.certificate);
        let renewal = node.kv().jobs().register("node-certificate");
        if self.is_gateway() {
            let (key, network) = (self.member.file.key.clone(), Arc::downgrade(&self.network));
            let renewing =
                gateway::renew(config.clone(), key, Arc::downgrade(node), network, renewal);
            tokio::spawn(renewing);
            return;
        }
        self.desk.set_initial_nodes(&config.initial_nodes);
        self.desk.open(node, &self.network);
        let job = node.kv().jobs().register("gateway-tokens");
        tokio::spawn(gateway_tokens::follow(Arc::downgrade(node), job));
        let keeper = CertificateRenewer {
            node: Arc::downgrade(node),
            network: Arc::downgrade(&self.network),
            data_dir,
            id: self.member.node,
        };
        tokio::spawn(keeper.run(renewal));
    }
}

/// Reports the dates of the certificate that this node or gateway presents to nodes.
fn report_certificate(node: &Node, pem: &str) {
    let validity = validity::from_pem(pem.as_bytes());
    node.update_certificates(|certificates| certificates.node = validity);
}

/// Waits until a certificate from the Unix time `issued` is old, or is dated in the future because the
/// time was corrected. Returns the trusted time, or `None` if the node has stopped.
async fn renewal_due(node: &Weak<Node>, issued: u64) -> Option<u64> {
    loop {
        clock::next_poll(RENEWAL_CHECK_INTERVAL).await;
        if let Ok(now) = join_handler::trusted_now(&*node.upgrade()?)
            && (renew::is_from_the_future(issued, now) || now >= issued + RENEWAL.as_secs())
        {
            return Some(now);
        }
    }
}

/// Writes the CA of a new cluster into group 0, and renews this node's certificate.
struct CertificateRenewer {
    node: Weak<Node>,
    network: Weak<ClusterNetwork>,
    data_dir: DiskPath,
    id: u64,
}

#[derive(Debug, thiserror::Error)]
enum CertificateRenewerError {
    #[error(transparent)]
    Desk(#[from] JoinHandlerError),
    #[error(transparent)]
    Store(#[from] minikv_cluster::kv::KvError),
    #[error(transparent)]
    Net(#[from] NetError),
    #[error("{0}")]
    File(#[from] std::io::Error),
    #[error("node.pem is missing")]
    NoFile,
}

impl CertificateRenewer {
    async fn run(self, job: Job) {
        loop {
            let (Some(node), Some(network)) = (self.node.upgrade(), self.network.upgrade()) else {
                return;
            };
            let done = self.renew(&node, &network).await;
            drop((node, network));
            match done {
                Ok(issued) => {
                    job.succeeded();
                    renewal_due(&self.node, issued).await;
                }
                Err(
                    error @ (CertificateRenewerError::Net(_)
                    | CertificateRenewerError::File(_)
                    | CertificateRenewerError::NoFile),
                ) => {
                    job.failed(JobError::persistent(error));
                    tokio::time::sleep(LONG_RETRY_DELAY).await;
                }
                Err(error) => {
                    job.failed(JobError::transient(error));
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Returns the time of issue.
    async fn renew(
        &self,
        node: &Node,
        network: &ClusterNetwork,
    ) -> Result<u64, CertificateRenewerError> {
        let mut file = MemberFile::read(&self.data_dir)?.ok_or(CertificateRenewerError::NoFile)?;
        if !file.authority_key.is_empty() {
            self.publish_authority(node, &file).await?;
        }
        let authority = Authority::from_pem(&join_handler::authority(node).await?)?;
        let key = NodeKey::from_pem(&file.key)?;
        let now = join_handler::trusted_now(node)?;
        file.certificate = authority.certify(self.id, &key.public_key(), now)?;
        file.authority = authority.certificate_pem().to_owned();
        file.authority_key = Zeroizing::default();
        file.write(&self.data_dir)?;
        network.renew(&file.certificate)?;
        report_certificate(node, &file.certificate);
        Ok(now)
    }

    /// Writes the CA to group 0, replacing any existing one. An existing CA can only be left over
    /// from an earlier start, after which no node has joined.
    async fn publish_authority(
        &self,
        node: &Node,
        file: &MemberFile,
    ) -> Result<(), CertificateRenewerError> {
        let text = Bytes::from([&*file.authority, &*file.authority_key].concat());
        let kv = node.kv();
        loop {
            let found = kv.secret(AUTHORITY).await?;
            if found.value == text
                || kv
                    .set_secret(AUTHORITY, found.revision, text.clone())
                    .await?
            {
                return Ok(());
            }
        }
    }
}
