//! Serves both ports while the node waits for a majority, and reports that state.
//!
//! Always true:
//! * probes stay accurate: the process is live but not ready;
//! * only `minikv cluster status` and `minikv cluster recover` are served. Group 0 cannot verify
//!   access keys, so the node accepts the root keys that it was configured with or saw at its last
//!   start.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Query;
use http::{Method, Request, Response, StatusCode};
use minikv_admin::access::Gate;
use minikv_admin::bearer::Tokens;
use minikv_admin::cluster::{ClusterStatus, StatusOptions};
use minikv_admin::guard;
use minikv_admin::health::{Probes, STORE_HEADER, store_tag};
use minikv_admin::recover;
use minikv_base::env::disk::DiskPath;
use minikv_cluster::kv::{Credentials, KvError};
use minikv_config::Config;
use minikv_listener::endpoint::Endpoint;
use minikv_model::auth::access_key::KeyStore;
use minikv_model::auth::principal::Principal;
use minikv_s3::error::refusal;
use tokio::net::TcpListener;

use crate::body::ClientBody;
use crate::connection::Handler;
use crate::credentials;
use crate::service_manager;
use crate::shutdown::stopper;
use crate::tls::Tls;

/// How long to wait silently for a majority. If all nodes start together, the cluster has a leader
/// within this time.
const QUIET: Duration = Duration::from_millis(1500);
const RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Clone)]
struct Waiting {
    probes: Probes,
    /// `None` on the S3 port, or if this node knows no root keys.
    gate: Option<Arc<Gate>>,
}

impl Handler for Waiting {
    type Body = Body;

    async fn answer(&self, request: Request<ClientBody>, _: SocketAddr) -> Response<Body> {
        let text = |status, text: String| {
            let mut response = Response::new(Body::from(text));
            *response.status_mut() = status;
            response
        };
        if let Some(gate) = &self.gate
            && request.uri().path() == recover::PATH
        {
            return match guard::admit(gate, request.map(Body::new)).await {
                Ok(request) => {
                    let (node, method) = (self.probes.node(), request.method());
                    recover::answer_for(node, method, request.uri()).await
                }
                Err(refused) => refused,
            };
        }
        if let Some(gate) = &self.gate
            && (request.method(), request.uri().path()) == (&Method::GET, "/admin/v1/cluster")
            && Query::try_from_uri(request.uri())
                .is_ok_and(|Query(StatusOptions { partial })| partial)
        {
            if let Err(refused) = guard::admit(gate, request.map(Body::new)).await {
                return refused;
            }
            let node = self.probes.node();
            return match node.overview().await {
                Ok(overview) if !overview.quorum => {
                    minikv_admin::answer(&ClusterStatus::of(node, &[], overview))
                }
                // With a quorum the real server takes over in a moment. Until then this node must not look ready.
                _ => unavailable(),
            };
        }
        match request.uri().path() {
            "/livez" | "/health/live" | "/minio/health/live" | "/_minikv/livez" => {
                let mut response = text(StatusCode::OK, "ok\n".into());
                let tag = store_tag(self.probes.node());
                response.headers_mut().insert(STORE_HEADER, tag);
                response
            }
            "/readyz" | "/health/ready" | "/minio/health/ready" | "/minio/health/cluster" => {
                let (_, words) = self.probes.ready(request.uri());
                text(StatusCode::SERVICE_UNAVAILABLE, words)
            }
            _ => unavailable(),
        }
    }
}

fn unavailable() -> Response<Body> {
    let why = "This node is waiting for a majority of its cluster.";
    refusal("ServiceUnavailable", StatusCode::SERVICE_UNAVAILABLE, why).map(Body::new)
}

/// A gate that accepts the root keys known without group 0. `None` if no keys are known.
pub(super) fn local_gate(config: &Config, data_dir: &DiskPath) -> Option<Gate> {
    let (keys, mut tokens) = (KeyStore::new(), None);
    let mut take = |access_key: &str, secret_key: &str| {
        keys.put(access_key, secret_key, Principal::root(access_key));
        tokens = Some(Tokens::of(access_key, secret_key));
    };
    if let (Some(access_key), Some(secret_key)) = (&config.root_access_key, &config.root_secret_key)
    {
        take(access_key, secret_key.expose());
    }
    if let Ok(Some(file)) = credentials::read(data_dir) {
        take(&file.access_key, file.secret_key.expose());
    }
    Some(Gate::new(Arc::new(keys), tokens?))
}

/// Duplicates a listener's handle. Each connection goes to the handle that accepts it first.
fn twin(listener: TcpListener) -> io::Result<(TcpListener, TcpListener)> {
    let listener = listener.into_std()?;
    let twin = listener.try_clone()?;
    Ok((
        TcpListener::from_std(listener)?,
        TcpListener::from_std(twin)?,
    ))
}

/// Reads the root credentials as soon as a majority responds. Until then, `Waiting` serves both
/// ports.
pub(crate) async fn for_majority(
    probes: &Probes,
    ports: [TcpListener; 2],
    config: &Config,
    data_dir: &DiskPath,
    tls: Option<Tls>,
) -> io::Result<([TcpListener; 2], Credentials)> {
    let node = probes.node();
    let kv = node.kv();
    let read = async {
        let mut last_logged = String::new();
        loop {
            match kv.root_credentials().await {
                // A gateway receives the list of groups slightly later.
                Ok(_) if node.is_gateway() && node.ready().is_err() => {}
                Ok(root) => return root,
                Err(KvError::Unavailable(why)) => tracing::debug!(why, "no root credentials yet"),
                Err(error) if error.to_string() == last_logged => {}
                Err(error) => {
                    tracing::warn!(%error, "no root credentials yet");
                    last_logged = error.to_string();
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    };
    let mut read = std::pin::pin!(read);
    if let Ok(root) = tokio::time::timeout(QUIET, &mut read).await {
        node.wait_until_accepted().await;
        return Ok((ports, root));
    }
    tracing::warn!(
        "no majority of the cluster is reachable yet; this node starts serving as soon as one is. To see which nodes are down, run: minikv cluster status"
    );
    service_manager::ready("waiting for a majority of the cluster");
    let [s3, http] = ports;
    let ((s3, s3_twin), (http, http_twin)) = (twin(s3)?, twin(http)?);
    let (stopper, stop) = stopper();
    let gate = local_gate(config, data_dir).map(Arc::new);
    for (port, gate) in [(s3_twin, None), (http_twin, gate)] {
        let probes = probes.clone();
        let handler = Waiting { probes, gate };
        Endpoint::new(port, &config.limits, tls.clone(), stop.clone()).serve_http1(handler);
    }
    drop(stop);
    let root = read.await;
    node.wait_until_accepted().await;
    stopper.stop(Duration::from_secs(1)).await;
    tracing::info!("a majority of the cluster is reachable");
    Ok(([s3, http], root))
}
