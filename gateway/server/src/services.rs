//! Builds the handler of the S3 port, and the services that it shares with the HTTP port.

use std::sync::Arc;

use minikv_admin::http::metrics::Metrics;
use minikv_cluster::kv::Credentials;
use minikv_model::config::Config;
use minikv_model::object::encryption::ring::KeyRing;
use minikv_s3::audited;
use minikv_s3::host::Hosts;
use minikv_service::ops::OpContext;
use minikv_service::store::GatewayStore;
use minikv_service::tenancy::audit::Audit;
use minikv_service::tenancy::audit::retention::AuditRetention;
use minikv_service::trace::Requests;

use crate::admission::RequestLimiter;
use crate::cluster::keyring_sync;
use crate::open_store::OpenStore;
use crate::s3_port::S3Port;
use crate::sockets::Addresses;
use crate::{ServeError, keyring};

pub(crate) struct Services {
    pub root: Credentials,
    /// The key ring at startup.
    pub ring: KeyRing,
    pub metrics: Arc<Metrics>,
    pub audit: Option<Audit>,
    pub requests: Arc<Requests>,
    pub s3_port: S3Port,
    pub admission: RequestLimiter,
}

impl Services {
    pub async fn new(
        store: &OpenStore<'_>,
        root: Credentials,
        addresses: &Addresses,
    ) -> Result<Services, ServeError> {
        // Redirect browsers to the port that was actually bound, in case port 0 was configured.
        let config = Config {
            http_addr: addresses.http,
            ..store.config().clone()
        };
        let ring = open_key_ring(store).await?;
        let metrics = Arc::new(Metrics::default());
        let admission = RequestLimiter::new(config.limits.requests_in_flight);
        let audit = config.audit.then(|| start_audit(store));
        let requests = start_tracing(store, addresses.tls);
        let s3_port = S3Port::new(
            &config,
            store.node.kv(),
            &root,
            ring.clone(),
            admission.clone(),
            metrics.clone(),
            store.probes.clone(),
        )
        .with_audit(audit.clone())
        .with_requests(requests.clone());
        Ok(Services {
            root,
            ring,
            metrics,
            audit,
            requests,
            s3_port,
            admission,
        })
    }

    pub fn operations(&self) -> &OpContext {
        self.s3_port.operations()
    }
}

async fn open_key_ring(store: &OpenStore<'_>) -> Result<KeyRing, ServeError> {
    let kv = store.node.kv();
    Ok(match (store.shares_key_ring(), store.files()) {
        (true, Some(data_dir)) => keyring_sync::share(&kv, data_dir).await?,
        (true, None) => keyring_sync::read(&kv).await?,
        (false, _) => keyring::open(&store.data_dir.root, store.config().keyring.as_deref())?,
    })
}

fn start_audit(store: &OpenStore<'_>) -> Audit {
    let (config, node) = (store.config(), &store.node);
    let keep = AuditRetention {
        days: config.audit_days,
        bytes: config.audit_bytes,
    };
    Audit::start_in(
        GatewayStore::local(node.kv()),
        node.id(),
        store.files(),
        keep,
    )
}

fn start_tracing(store: &OpenStore<'_>, tls: bool) -> Arc<Requests> {
    let hosts = Hosts::new(&store.config().domains, tls);
    let named = Arc::new(move |host: &str, path: &str| audited::named(&hosts, host, path));
    Arc::new(Requests::start_as_job(
        &store.loaded.telemetry,
        store.node.id(),
        tls,
        named,
        store.node.kv().jobs(),
    ))
}
