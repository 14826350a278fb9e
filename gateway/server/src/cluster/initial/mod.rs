//! Forms a cluster from machines that are started with the same settings, without a token and in
//! any order (`initial-nodes`).
//!
//! ```text
//!   an empty node polls every listed node ── one is in a cluster ──────────────> gets a token from it, and joins
//!                                         ── all are up and empty ─────────────> the first in sort order founds the cluster
//!                                         ── anything else ────────────────────> polls again
//! ```
//! Always true:
//! * a cluster is founded only when every listed node has just reported that it is empty. A node
//!   that has lost its disk therefore rejoins the others, and waits for them if they are down;
//! * both sides prove that they know the root credentials, and responses are encrypted with them
//!   (`sealed`), so the port does not need TLS;
//! * a node that has a store does not poll.
//!
//! Elsewhere: joining (`membership`), tokens (`join_handler`).

mod probe;
mod report;
mod sealed;

use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::Body;
use futures::future::join_all;
use http::{Method, Request, Response, StatusCode};
use minikv_admin::access::Gate;
use minikv_admin::cluster::{INITIAL_NODES, InitialQuestion, Introduced};
use minikv_admin::guard;
use minikv_admin::health::has_parameter;
use minikv_base::env::random;
use minikv_config::{Config, Secret, TlsMode};
use minikv_listener::endpoint::Endpoint;
use minikv_node::ClusterVersion;
use minikv_s3::error::refusal;
pub use probe::{PeerProbe, ProbeError};
pub use report::{MemberReport, NodeReport};
pub use sealed::seal;
use tokio::net::TcpListener;

use super::address::{AddressError, parse_address};
use super::rollout;
use super::waiting::local_gate;
use crate::body::ClientBody;
use crate::connection::Handler;
use crate::shutdown::stopper;
use crate::tls::Tls;

const ASK_INTERVAL: Duration = Duration::from_secs(1);
/// A grace period for requests that are in flight when this node reaches its decision.
const LAST_ANSWERS: Duration = Duration::from_secs(1);

/// Why machines that are started together cannot form a cluster.
#[derive(Debug, thiserror::Error)]
pub enum InitialError {
    #[error(
        "with initial-nodes all nodes need the same root credentials: set MINIKV_ROOT_ACCESS_KEY and MINIKV_ROOT_SECRET_KEY"
    )]
    Keys,
    #[error(
        "initial-nodes requires the address at which other nodes reach this one: --advertise-addr HOST:9002"
    )]
    Address,
    #[error(
        "tls = auto does not work with initial-nodes, because each node would create its own CA: use --tls-cert and --tls-key"
    )]
    Tls,
    #[error(transparent)]
    Form(#[from] AddressError),
    #[error("cannot serve the other nodes on the HTTP port: {0}")]
    Port(std::io::Error),
}

/// The HTTP port, on which nodes poll each other.
pub struct Port<'a> {
    pub listener: &'a TcpListener,
    pub tls: Option<Tls>,
}

/// The decision for this node.
#[derive(Debug)]
pub(crate) enum BootstrapDecision {
    /// All nodes are empty, and this one is the first.
    Begin,
    Join {
        /// As in the setting `join`.
        join: Secret,
        /// The node that previously had this address. Its disk must have been lost; otherwise this
        /// node would not be empty.
        before: Option<u64>,
    },
}

/// Decides whether this node founds or joins a cluster. `said` holds the nodes' responses, in the
/// same order on all nodes. The error says what this node is waiting for.
fn decide(
    this: u64,
    address: &str,
    said: &[Result<NodeReport, String>],
) -> Result<BootstrapDecision, String> {
    let known = said.iter().flatten();
    let member = known.clone().find_map(|said| match said {
        NodeReport::Member(cluster) => Some(cluster),
        NodeReport::Empty(_) => None,
    });
    if let Some(cluster) = member {
        let nodes: Vec<&str> = cluster.nodes.values().map(|node| &**node).collect();
        let mut before = cluster.nodes.iter();
        return Ok(BootstrapDecision::Join {
            join: Secret::new(format!("{}@{}", cluster.token, nodes.join(","))),
            before: before.find(|(_, node)| *node == address).map(|(id, _)| *id),
        });
    }
    if let Some(why) = said.iter().find_map(|said| said.as_ref().err()) {
        return Err(why.clone());
    }
    match said
        .iter()
        .position(|said| *said == Ok(NodeReport::Empty(this)))
    {
        Some(0) => Ok(BootstrapDecision::Begin),
        Some(_) => Err("the first node in the list will found the cluster".to_owned()),
        None => Err(
            "none of them is this server: the list must also include this server's HTTP port"
                .to_owned(),
        ),
    }
}

/// Waits until the listed nodes are a cluster or can form one. Also returns the newest cluster version
/// that all responding nodes support.
pub(super) async fn meet(
    config: &Config,
    address: &str,
    port: &Port<'_>,
) -> Result<(BootstrapDecision, Option<ClusterVersion>), InitialError> {
    let keys = config
        .root_access_key
        .as_ref()
        .zip(config.root_secret_key.as_ref());
    let (access_key, secret_key) = keys.ok_or(InitialError::Keys)?;
    if address.is_empty() {
        return Err(InitialError::Address);
    }
    if config.tls == TlsMode::Auto {
        return Err(InitialError::Tls);
    }
    let nodes = config.initial_nodes.iter().map(|node| parse_address(node));
    let mut nodes: Vec<String> = nodes.collect::<Result<_, _>>()?;
    // Sort the list so that all nodes agree on which is first. Otherwise two could each found a
    // cluster.
    nodes.sort();
    nodes.dedup();
    let this = random::u64();
    let allows_rollout = Arc::new(AtomicBool::new(false));
    let answering = BootstrapHandler {
        allows_rollout: allows_rollout.clone(),
        this,
        // A new node has no credentials file yet, on whatever disk.
        gate: Arc::new(local_gate(config, &(&config.data_dir).into()).ok_or(InitialError::Keys)?),
        secret: secret_key.clone(),
    };
    let (stopper, stop) = stopper();
    let second = second_handle(port.listener).map_err(InitialError::Port)?;
    Endpoint::new(second, &config.limits, port.tls.clone(), stop).serve_http1(answering);
    let asker = PeerProbe {
        access_key,
        secret_key,
        is_https: port.tls.is_some(),
    };
    let mut last_logged = String::new();
    let met = loop {
        let replies = join_all(nodes.iter().map(|node| asker.ask(node))).await;
        let version = replies.iter().flatten().map(|(_, reads)| *reads).min();
        allows_rollout.store(rollout::waits_only_for_restart(&replies), Ordering::Release);
        let said = replies.into_iter().map(|reply| match reply {
            Ok((report, _)) => Ok(report),
            Err(error) => Err(error.to_string()),
        });
        let said: Vec<_> = said.collect();
        match decide(this, address, &said) {
            Ok(met) => break (met, version),
            Err(why) if why == last_logged => {}
            Err(why) => {
                tracing::info!(why, "waiting for the other nodes of initial-nodes");
                last_logged = why;
            }
        }
        tokio::time::sleep(ASK_INTERVAL).await;
    };
    stopper.stop(LAST_ANSWERS).await;
    Ok(met)
}

/// A second handle to the same port. Each connection goes to the handle that accepts it.
fn second_handle(listener: &TcpListener) -> std::io::Result<TcpListener> {
    let second = listener.as_fd().try_clone_to_owned()?;
    TcpListener::from_std(std::net::TcpListener::from(second))
}

/// The HTTP handler of a node that is not in a cluster yet.
#[derive(Clone)]
struct BootstrapHandler {
    this: u64,
    gate: Arc<Gate>,
    secret: Secret,
    allows_rollout: Arc<AtomicBool>,
}

impl Handler for BootstrapHandler {
    type Body = Body;

    async fn answer(&self, request: Request<ClientBody>, _: SocketAddr) -> Response<Body> {
        let is_question = request.method() == Method::POST && request.uri().path() == INITIAL_NODES;
        match request.uri().path() {
            "/livez" | "/health/live" => Response::new(Body::from("ok\n")),
            "/readyz"
                if has_parameter(request.uri(), "rollout")
                    && self.allows_rollout.load(Ordering::Acquire) =>
            {
                Response::new(Body::from("ok\n"))
            }
            _ if is_question => match guard::admit(&self.gate, request.map(Body::new)).await {
                Ok(request) => self.answer_node(request).await,
                Err(refused) => refused,
            },
            _ => {
                let why = "This node is waiting for the other initial nodes to form a cluster.";
                let code = StatusCode::SERVICE_UNAVAILABLE;
                refusal("ServiceUnavailable", code, why).map(Body::new)
            }
        }
    }
}

impl BootstrapHandler {
    async fn answer_node(&self, request: Request<Body>) -> Response<Body> {
        let body = axum::body::to_bytes(request.into_body(), probe::MAX_BYTES).await;
        let question = body
            .ok()
            .and_then(|body| serde_json::from_slice(&body).ok());
        let sealed = question.and_then(|InitialQuestion { question }| {
            seal(
                self.secret.expose(),
                &question,
                &NodeReport::Empty(self.this),
            )
        });
        match sealed {
            Some(sealed) => minikv_admin::answer(&Introduced::new(sealed)),
            None => {
                let why = "The request body is invalid.";
                refusal("InvalidRequest", StatusCode::BAD_REQUEST, why).map(Body::new)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const THIS: u64 = 7;

    fn empty(start: u64) -> Result<NodeReport, String> {
        Ok(NodeReport::Empty(start))
    }

    fn silent() -> Result<NodeReport, String> {
        Err("b:9001 is not responding".to_owned())
    }

    /// Otherwise a node that lost its disk while the others are down would found a second store.
    #[test]
    fn cluster_is_founded_only_when_all_nodes_are_up_and_empty() {
        let decide = |said: &[Result<NodeReport, String>]| decide(THIS, "a:9002", said);
        assert!(matches!(
            decide(&[empty(THIS), empty(1), empty(2)]),
            Ok(BootstrapDecision::Begin)
        ));
        let waits = [
            vec![empty(1), empty(THIS), empty(2)],
            vec![empty(THIS), silent(), empty(2)],
            vec![empty(THIS), silent(), silent()],
            vec![empty(1), empty(2)],
        ];
        for said in waits {
            assert!(decide(&said).is_err(), "{said:?}");
        }
    }

    #[test]
    fn node_that_finds_a_cluster_replaces_its_predecessor() {
        let cluster = MemberReport {
            token: "T".to_owned(),
            nodes: [(1, "a:9002".to_owned()), (2, "b:9002".to_owned())].into(),
            ..MemberReport::default()
        };
        let said = [empty(THIS), silent(), Ok(NodeReport::Member(cluster))];
        for (address, wanted) in [("a:9002", Some(1)), ("c:9002", None)] {
            let Ok(BootstrapDecision::Join { join, before }) = decide(THIS, address, &said) else {
                panic!("it does not join");
            };
            assert_eq!((join.expose(), before), ("T@a:9002,b:9002", wanted));
        }
    }
}
