//! Runs this server as a gateway: it serves clients, forwards everything to the nodes, and stores
//! nothing.
//!
//! ```text
//!   start ── a key in memory ── token, key ──> any node ── certificate ──> serves       every 30 days: repeat
//! ```
//! Always true:
//! * nothing is written to disk. The core uses an in-memory disk and has no replica of any group;
//! * after a restart it joins again as a new gateway. The cluster does not need to be told that the
//!   old one is gone.
//!
//! Elsewhere: what nodes allow a gateway to do (`minikv_node`), which settings do not apply
//! to it (`config::role`).

use std::path::PathBuf;
use std::sync::Weak;

use minikv_base::jobs::{Job, JobError};
use minikv_config::{Config, ServerSettings};
use minikv_net::{ClusterNetwork, JoinRequest, NodeKey};
use minikv_node::{EngineKind, FsyncPolicy, Node, NodeOptions, Presence};
use zeroize::Zeroizing;

use super::address::parse_peer;
use super::membership::{ClusterMember, JoinTarget, MemberError, admitted};
use super::token::{JoinRole, TokenError};
use super::{LONG_RETRY_DELAY, renewal_due, report_certificate};

fn invited(config: &Config) -> Result<JoinTarget, MemberError> {
    let join = config.join.as_ref().map_or("", |join| join.expose());
    let invited = JoinTarget::of(join, config)?;
    match invited.token.admits {
        JoinRole::Gateways { .. } => Ok(invited),
        JoinRole::Node { .. } => Err(TokenError::ForNodes.into()),
    }
}

/// Requests a certificate from the cluster.
pub(super) async fn join(loaded: &ServerSettings) -> Result<ClusterMember, MemberError> {
    let config = &loaded.config;
    let (invited, key) = (invited(config)?, NodeKey::generate());
    let peers = config.peers.iter().map(|peer| parse_peer(peer));
    let presence = Presence {
        address: invited.own_address(config.s3_addr.0.port()),
        disk: key.name().to_vec(),
        peers: peers.collect::<Result<_, _>>()?,
        ..Presence::default()
    };
    let asked = JoinRequest {
        address: presence.address.clone(),
        ..JoinRequest::default()
    };
    let joined = invited.ask(&key, &asked).await?;
    Ok(admitted(joined, &key, presence, loaded))
}

/// A gateway stores no rows and no log, so it reserves little memory for them.
pub(super) fn set(options: &mut NodeOptions) {
    options.data_dir = PathBuf::from("/gateway");
    options.engine = EngineKind::Native;
    options.fsync = FsyncPolicy::Always;
    options.lifecycle = None;
    options.limits.overlay_bytes = 1 << 20;
    options.limits.block_cache_bytes = 1 << 20;
    options.limits.segment_bytes = Some(4 << 20);
}

/// Renews the certificate with the same key and token for as long as the network runs.
pub(super) async fn renew(
    config: Config,
    key: Zeroizing<String>,
    node: Weak<Node>,
    network: Weak<ClusterNetwork>,
    job: Job,
) {
    let mut issued = crate::tls::renew::now();
    while let Some(now) = renewal_due(&node, issued).await {
        let Some(network) = network.upgrade() else {
            return;
        };
        let result = renewed(&config, &key, &network).await;
        match job.report(result.map_err(JobError::transient)) {
            Some(certificate) => {
                issued = now;
                if let Some(node) = node.upgrade() {
                    report_certificate(&node, &certificate);
                }
            }
            None => tokio::time::sleep(LONG_RETRY_DELAY).await,
        }
    }
}

/// Returns the new certificate.
async fn renewed(
    config: &Config,
    key: &str,
    network: &ClusterNetwork,
) -> Result<String, MemberError> {
    let mut invited = invited(config)?;
    // The nodes listed with the token may have been replaced since startup.
    let links = network.links().into_iter();
    let connected = links.filter(|link| link.connected && !link.address.is_empty());
    invited.addresses.extend(connected.map(|link| link.address));
    let key = NodeKey::from_pem(key)?;
    let joined = invited.ask(&key, &JoinRequest::default()).await?;
    network.renew(&joined.certificate_pem)?;
    Ok(joined.certificate_pem)
}
