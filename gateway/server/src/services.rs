//! Builds the handler of the S3 port, and the services that it shares with the HTTP port.

use std::sync::Arc;

use minikv_admin::metrics::Metrics;
use minikv_cluster::kv::Credentials;
use minikv_config::Config;
use minikv_model::object::encryption::ring::KeyRing;
use minikv_s3::audited;
use minikv_s3::host::{Hosts, domains_of};
use minikv_service::ops::OpContext;
use minikv_service::store::GatewayStore;
use minikv_service::tenancy::audit::Audit;
use minikv_service::tenancy::audit::retention::AuditRetention;
use minikv_service::trace::Requests;

use crate::admission::RequestLimiter;
use crate::cluster::{keyring_sync, shared_settings};
use crate::kms::Kms;
use crate::kms::change::RingChange;
use crate::open_store::OpenStore;
use crate::s3_port::S3Port;
use crate::sockets::Addresses;
use crate::{ServeError, keyring, resources};

pub(crate) struct Services {
    pub root: Credentials,
    pub kms: Arc<Kms>,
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
        kms: Kms,
        addresses: &Addresses,
    ) -> Result<Services, ServeError> {
        // Redirect browsers to the port that was actually bound, in case port 0 was configured.
        let config = Config {
            http_addr: addresses.http,
            ..store.config().clone()
        };
        let ring = open_key_ring(store, &kms).await?;
        let metrics = Arc::new(Metrics::default());
        let admission = RequestLimiter::new(resources::request_slots(store.loaded));
        let audit = config.audit.then(|| start_audit(store));
        let requests = start_tracing(store, addresses.tls);
        let s3_port = S3Port::new(
            &config,
            store.node.kv(),
            &root,
            ring,
            admission.clone(),
            metrics.clone(),
            store.probes.clone(),
        )
        .with_audit(audit.clone())
        .with_requests(requests.clone());
        let (ops, config) = (s3_port.operations(), &store.loaded.config);
        ops.set_auto_encryption(config.auto_encryption);
        ops.set_strips_leading_slashes(config.strip_leading_slashes);
        if store.cluster.is_some() {
            Box::pin(shared_settings::follow(store, ops)).await;
        }
        Ok(Services {
            root,
            kms: Arc::new(kms),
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

/// Only the creation of a ring requires the KMS. Without it, an existing ring's keys stay locked.
async fn open_key_ring(store: &OpenStore<'_>, kms: &Kms) -> Result<KeyRing, ServeError> {
    let (data_dir, named) = (&store.data_dir.root, store.config().keyring.as_deref());
    let mut ring = if store.shares_key_ring() {
        keyring_sync::synchronize_at_startup(&store.node.kv(), store.files(), kms)
            .await?
            .ring
    } else {
        keyring::open_stored(data_dir, named, kms).await?
    };
    if let Some(name) = kms.minio_key_name()
        && ring.named(name).is_none()
        && store.files().is_some()
    {
        let file = keyring::file_in(data_dir, named);
        match kms.change(&file, RingChange::EnsureKey(name)).await {
            Ok(changed) => {
                tracing::warn!(
                    name,
                    "added the key that MINIO_KMS_SECRET_KEY names; update your copy of the key ring"
                );
                // A cluster uses the key once every node has it.
                if !store.shares_key_ring() {
                    ring = changed;
                }
            }
            Err(error) => {
                tracing::error!(name, %error, "cannot add the key that MINIO_KMS_SECRET_KEY names")
            }
        }
    }
    Ok(kms.unlock(&ring).await)
}

fn start_audit(store: &OpenStore<'_>) -> Audit {
    let (config, node) = (store.config(), &store.node);
    let keep = AuditRetention {
        days: config.audit_days,
        bytes: config.audit_bytes,
    };
    Audit::start(
        GatewayStore::local(node.kv()),
        node.id(),
        store.files(),
        keep,
    )
}

fn start_tracing(store: &OpenStore<'_>, tls: bool) -> Arc<Requests> {
    let hosts = Hosts::new(&domains_of(store.config()), tls);
    let named = Arc::new(move |host: &str, path: &str| audited::named(&hosts, host, path));
    let mut telemetry = store.loaded.telemetry.clone();
    if store.loaded.config.trial {
        telemetry.endpoint = None;
    }
    Arc::new(Requests::start(
        &telemetry,
        store.node.id(),
        tls,
        named,
        store.node.kv().jobs(),
    ))
}
