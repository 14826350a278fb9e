//! Builds the handler of the HTTP port: the admin and key-value APIs, the console and the demo.

use std::time::Instant;

use minikv_admin::access::Gate;
use minikv_admin::bearer::Tokens;
use minikv_admin::console::Console;
use minikv_admin::demo::Demo;
use minikv_admin::grpc;
use minikv_admin::{HttpServices, HttpState, router};
use minikv_config::users::DEMO_TENANT;
use minikv_model::auth::principal::Principal;
use minikv_model::object::origin::Address;

use crate::cluster::ClusterNode;
use crate::http_port::HttpPort;
use crate::open_store::OpenStore;
use crate::services::Services;
use crate::sockets::Addresses;
use crate::workers::Workers;
use crate::{ServeError, keyring};

pub(crate) async fn build(
    store: &OpenStore<'_>,
    services: &Services,
    addresses: &Addresses,
    workers: &Workers,
    started: Instant,
) -> Result<HttpPort, ServeError> {
    let (config, operations) = (store.config(), services.operations());
    let tokens = Tokens::of(&services.root.access_key, &services.root.secret_key);
    let admission = services.admission.clone();
    let state = HttpState::new(HttpServices {
        probes: store.probes.clone(),
        metrics: services.metrics.clone(),
        s3_in_flight: Box::new(move || admission.in_flight()),
        operations: operations.clone(),
        gate: Gate::new(operations.keys().clone(), tokens)
            .with_identities(operations.identities().clone(), addresses.tls),
        audit: services.audit.clone(),
        requests: services.requests.clone(),
        last_used: workers.last_used.clone(),
        usage_history: workers.usage.history(),
        is_ring_apart: keyring::is_named(config.keyring.as_deref()),
        public_metrics: config.public_metrics,
        started,
        cluster: store.cluster.as_ref().map(ClusterNode::view),
        console: config.console.then(|| Console {
            s3: Address::new(
                config.s3_url.as_deref(),
                addresses.tls,
                addresses.s3.0.port(),
            ),
            url: config.console_url.clone(),
            website: addresses.website.and_then(|addr| {
                let domain = config.domains.first().map_or("localhost", String::as_str);
                Address::new(None, addresses.tls, addr.0.port()).beside(domain)
            }),
            ca: addresses
                .ca_cert
                .as_ref()
                .map(|path| path.display().to_string()),
        }),
    });
    let demo = if config.demo {
        let tenant = store.node.kv().ensure_tenant(DEMO_TENANT).await?;
        let principal = Principal::tenant_admin(DEMO_TENANT, tenant);
        Some(Demo::new(operations.clone(), principal))
    } else {
        None
    };
    let grpc = grpc::Services::new(state.clone());
    Ok(HttpPort::new(
        router(state, demo),
        grpc,
        services.s3_port.for_kv(),
    ))
}
