//! Queries the state of one node.
//!
//! The peer's certificate is not verified. The response is encrypted with the root credentials, so
//! it does not matter who is listening.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, StatusCode};
use minikv_admin::cluster::{INITIAL_NODES, InitialQuestion, Introduced};
use minikv_base::env::random;
use minikv_config::Secret;
use minikv_model::object::etag::hex;
use minikv_node::ClusterVersion;
use minikv_service::outbound::address::TargetUrl;
use minikv_service::outbound::client::{Connector, OutboundClient, whole};
use minikv_service::outbound::proxy::Proxies;
use minikv_service::outbound::retry::RetryPolicy;
use minikv_service::outbound::store::{RemoteStore, StoreCredentials, StoreRequest};
use minikv_service::outbound::trust::unverified_connector;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};

use super::{NodeReport, sealed};

pub const MAX_BYTES: usize = 64 << 10;
const MAX_STATUS_BYTES: usize = 4 << 20;
const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    #[error("{0} is a standalone store; restart it with --advertise-addr")]
    Standalone(String),
    #[error("{0}")]
    Failed(String),
}

pub struct PeerProbe<'a> {
    pub access_key: &'a str,
    pub secret_key: &'a Secret,
    /// Whether to use HTTPS. This node's own setting applies, because all nodes have the same
    /// settings.
    pub is_https: bool,
}

impl PeerProbe<'_> {
    /// Returns the node's state and the newest cluster version that it supports.
    pub async fn ask(&self, node: &str) -> Result<(NodeReport, ClusterVersion), ProbeError> {
        match tokio::time::timeout(TIMEOUT, self.exchange(node)).await {
            Ok(Ok(Some((_, newest)))) if newest < ClusterVersion::OLDEST => Err(
                ProbeError::Failed(format!("{node} runs a release before 0.6; upgrade it")),
            ),
            Ok(Ok(Some(said))) => Ok(said),
            Ok(Ok(None)) => Err(ProbeError::Standalone(node.to_owned())),
            Ok(Err(why)) => Err(ProbeError::Failed(format!("{node}: {why}"))),
            Err(_) => Err(ProbeError::Failed(format!("{node} is not responding"))),
        }
    }

    /// Reads a route of the admin API. Unlike a report, the response does not prove who sent it.
    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        node: &str,
        path: &str,
    ) -> Result<T, ProbeError> {
        let failed = |why: String| ProbeError::Failed(format!("{node}{path}: {why}"));
        let request = StoreRequest::new(Method::GET, path.to_owned())
            .signed_for("minikv", Some(hex(&Sha256::digest([]))))
            .response_limit(MAX_STATUS_BYTES);
        let response = self.client(node).map_err(failed)?.try_once(request).await;
        match response.map_err(|cause| failed(cause.to_string()))? {
            (StatusCode::OK, response) => {
                serde_json::from_slice(&response.body).map_err(|cause| failed(cause.to_string()))
            }
            (status, _) => Err(failed(format!("it responded with {status}"))),
        }
    }

    /// Returns `None` for a standalone store.
    async fn exchange(&self, node: &str) -> Result<Option<(NodeReport, ClusterVersion)>, String> {
        let mut question = [0; 32];
        random::fill(&mut question);
        let question = hex(&question);
        // No retries, because the caller polls.
        let response = self.client(node)?.try_once(request(&question)?).await;
        let (status, response) = response.map_err(|cause| cause.to_string())?;
        match status {
            StatusCode::OK => {
                let said = serde_json::from_slice(&response.body).ok();
                let said = said.and_then(|reply: Introduced| {
                    let said = sealed::open(self.secret_key.expose(), &question, &reply.sealed)?;
                    Some((said, ClusterVersion(reply.supported_version)))
                });
                said.map(Some).ok_or_else(|| {
                    "it has different root credentials, or is not a minikv node".to_owned()
                })
            }
            StatusCode::FORBIDDEN => Err(
                "it rejects this node's root credentials, which must be the same on all nodes"
                    .to_owned(),
            ),
            StatusCode::CONFLICT => Ok(None),
            status => Err(format!("it responded with {status}")),
        }
    }

    /// `node` is `HOST:PORT`.
    fn client(&self, node: &str) -> Result<RemoteStore, String> {
        let (host, port) = node.rsplit_once(':').unwrap_or_default();
        let port = port.parse::<u16>().map_err(|cause| cause.to_string())?;
        let url = TargetUrl::origin(self.is_https, host.trim_matches(['[', ']']), port);
        let connector = Connector {
            tls: Arc::new(|| unverified_connector().map_err(|cause| cause.to_string())),
            proxies: Proxies::default(),
            is_guarded: false,
        };
        let keys = StoreCredentials {
            access_key: self.access_key.to_owned(),
            secret_key: self.secret_key.expose().into(),
            session_token: None,
        };
        Ok(RemoteStore::with(
            OutboundClient::with(url, connector),
            Some(keys),
            "us-east-1".to_owned(),
            RetryPolicy::INTERACTIVE,
        ))
    }
}

fn request(question: &str) -> Result<StoreRequest, String> {
    let question = InitialQuestion {
        question: question.to_owned(),
    };
    let body = Bytes::from(serde_json::to_vec(&question).map_err(|cause| cause.to_string())?);
    let len = body.len() as u64;
    Ok(StoreRequest::new(Method::POST, INITIAL_NODES.to_owned())
        .signed_for("minikv", Some(hex(&Sha256::digest(&body))))
        .replayable(move || whole(body.clone()), len)
        .response_limit(MAX_BYTES))
}
