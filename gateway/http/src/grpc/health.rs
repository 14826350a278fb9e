//! `grpc.health.v1.Health`: reports whether this server is ready, like `/readyz`.
//!
//! Always true: it requires no authentication, and reports only a status. As the protocol requires,
//! `Check` fails for an unknown service, and `Watch` stays open.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream};
use minikv_base::env::clock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::Health;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use crate::health::{Probes, is_ready};

/// The service names that can be checked. The empty name means the whole server.
const NAMES: [&str; 2] = ["", "minikv.kv.v1.KeyValue"];
/// How often readiness is polled for `Watch` clients.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of concurrent watchers. A limit is needed because watchers are unauthenticated.
const MAX_WATCHERS: usize = 1_000;

pub struct Readiness {
    probes: Probes,
    slots: Arc<Semaphore>,
}

impl Readiness {
    pub fn new(probes: Probes) -> Readiness {
        Readiness {
            probes,
            slots: Arc::new(Semaphore::new(MAX_WATCHERS)),
        }
    }
}

fn now(probes: &Probes, is_known: bool) -> HealthCheckResponse {
    let status = if !is_known {
        ServingStatus::ServiceUnknown
    } else if is_ready(&probes.checks()) {
        ServingStatus::Serving
    } else {
        ServingStatus::NotServing
    };
    HealthCheckResponse {
        status: status.into(),
    }
}

struct Watcher {
    probes: Probes,
    is_known: bool,
    last: Option<HealthCheckResponse>,
    _place: OwnedSemaphorePermit,
}

impl Watcher {
    /// Returns `None` once the server is shutting down and the client has been notified.
    async fn next(&mut self) -> Option<HealthCheckResponse> {
        while self.last == Some(now(&self.probes, self.is_known)) {
            if self.probes.is_stopping() {
                return None;
            }
            clock::sleep(LOOK_INTERVAL).await;
        }
        self.last = Some(now(&self.probes, self.is_known));
        self.last
    }
}

#[tonic::async_trait]
impl Health for Readiness {
    async fn check(
        &self,
        asked: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        let name = asked.get_ref().service.as_str();
        if !NAMES.contains(&name) {
            return Err(Status::not_found(format!("unknown service {name}")));
        }
        Ok(Response::new(now(&self.probes, true)))
    }

    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn watch(
        &self,
        asked: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let slot = self.slots.clone().try_acquire_owned();
        let too_many = |_| Status::resource_exhausted("too many watchers; call Check instead");
        let watcher = Watcher {
            probes: self.probes.clone(),
            is_known: NAMES.contains(&asked.get_ref().service.as_str()),
            last: None,
            _place: slot.map_err(too_many)?,
        };
        let changes = stream::unfold(watcher, |mut watcher| async move {
            let next = watcher.next().await?;
            Some((Ok(next), watcher))
        });
        Ok(Response::new(Box::pin(changes)))
    }
}
