//! Starts the gateway's background work, and lets it save its state at shutdown.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join5};
use minikv_config::ServerRole;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::principal::Principal;
use minikv_service::ops::{access_logs, follow_rate_limits, replication};
use minikv_service::outbound::targets::use_brokers;
use minikv_service::store::GatewayStore;
use minikv_service::tenancy::identity::last_used::LastUsed;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::cluster::keyring_sync;
use crate::open_store::OpenStore;
use crate::process::OperatorInputs;
use crate::reload::Reloader;
use crate::services::Services;
use crate::tls::renew::WatchedCertificate;
use crate::tls::startup::Certificate;
use crate::usage_history::UsageSampler;
use crate::users::Users;
use crate::{ServeError, key_check, keyring, kms, providers, targets};

/// The shutdown timeout for the last records of the audit trail. Any remaining records stay in the
/// data directory.
const AUDIT_TIMEOUT: Duration = Duration::from_secs(2);
/// The shutdown timeout for the last lines of access logs. Any remaining lines are lost.
const LOGS_TIMEOUT: Duration = Duration::from_secs(5);
/// The shutdown timeout for saving the delivery positions of event targets. If they are not saved,
/// some events are delivered again.
const POSITIONS_TIMEOUT: Duration = Duration::from_secs(1);
/// The shutdown timeout for the last traces. Any remaining traces are lost.
const TRACES_TIMEOUT: Duration = Duration::from_secs(1);
/// The shutdown timeout for saving the last-used dates of access keys and the usage history. If it
/// expires, a key's date can be up to a day out of date, and up to an hour of usage history is
/// lost.
const LAST_USED_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Workers {
    notifications: JoinHandle<()>,
    replication: JoinHandle<()>,
    pub usage: Arc<UsageSampler>,
    pub last_used: LastUsed,
}

impl Workers {
    pub async fn start(
        store: &OpenStore<'_>,
        services: &Services,
        certificate: &Certificate,
        inputs: OperatorInputs,
    ) -> Result<Workers, ServeError> {
        let operations = services.operations();
        tokio::spawn(access_logs::run(operations.clone()));
        let outbound = operations.outbound().clone();
        use_brokers(&outbound, minikv_brokers::connect);
        let notifications = tokio::spawn(outbound.run(operations.region_name()));
        let replication = tokio::spawn(replication::run(operations.clone()));
        follow_configuration(store, services, certificate, inputs).await?;
        follow_key_ring(store, services);
        follow_rate_limits(operations, &store.node.kv());
        operations.metering().clone().start();
        let usage = UsageSampler::new(operations.clone(), services.metrics.clone(), store.files());
        tokio::spawn(usage.clone().run());
        let last_used = LastUsed::start(
            GatewayStore::local(store.node.kv()),
            operations.keys().clone(),
        );
        Ok(Workers {
            notifications,
            replication,
            usage,
            last_used,
        })
    }

    pub async fn stop(self, services: &Services) {
        let operations = services.operations();
        operations.outbound().stop();
        operations.replications().stop();
        let audit = async {
            if let Some(audit) = &services.audit {
                audit.stop(AUDIT_TIMEOUT).await;
            }
        };
        // Run concurrently, because without a majority each would wait for its full timeout.
        let _ = join5(
            services.requests.stop(TRACES_TIMEOUT),
            join(audit, operations.metering().stop()),
            timeout(
                LAST_USED_TIMEOUT,
                join(self.last_used.write(), self.usage.stop()),
            ),
            timeout(
                POSITIONS_TIMEOUT,
                join(self.notifications, self.replication),
            ),
            operations.access_logs().stop(LOGS_TIMEOUT),
        )
        .await;
    }
}

/// Applies the configured users, identity providers and declared state, and then handles SIGHUP in
/// the background.
async fn follow_configuration(
    store: &OpenStore<'_>,
    services: &Services,
    certificate: &Certificate,
    inputs: OperatorInputs,
) -> Result<(), ServeError> {
    let (config, operations) = (store.config(), services.operations());
    let root_key = &services.root.access_key;
    let mut users = Users::new(store.node.kv(), operations.clone(), None, root_key)
        .with_data_dir(store.files().cloned());
    users.replace(config).await?;
    if config.role == ServerRole::Node {
        providers::store(operations, &store.loaded.providers, &store.node).await?;
        operations.federation().start_jobs();
        targets::store(config, store.node.kv(), operations.outbound().clone()).await?;
    }
    if let Some(state) = inputs.declared {
        let root = Caller::alone(Principal::root(root_key));
        let audit = services.audit.clone();
        Box::pin(state.apply(store.node.kv(), operations.clone(), root, audit)).await?;
    }
    let reload = Reloader {
        hangups: inputs.hangups,
        read_again: inputs.read_again,
        config: config.clone(),
        users,
        certificate: certificate
            .watched
            .as_ref()
            .map(WatchedCertificate::at_once)
            .unwrap_or_default(),
    };
    tokio::spawn(reload.run());
    Ok(())
}

fn follow_key_ring(store: &OpenStore<'_>, services: &Services) {
    let (ops, kms) = (services.operations().clone(), services.kms.clone());
    let (kv, files) = (store.node.kv(), store.files().cloned());
    tokio::spawn(kms::job::run(
        kms.clone(),
        kv.clone(),
        ops.clone(),
        files.clone(),
    ));
    let is_named = keyring::is_named(store.config().keyring.as_deref());
    if files.is_some() || is_named {
        tokio::spawn(key_check::run(
            kv.clone(),
            ops.clone(),
            files.is_none(),
            is_named,
        ));
    }
    if store.shares_key_ring() {
        let used = ops.ring().as_ref().clone();
        tokio::spawn(keyring_sync::follow(kv, files, ops, used, kms));
    } else {
        let file = keyring::file_in(&store.data_dir.root, store.config().keyring.as_deref());
        tokio::spawn(keyring::follow(file, ops, kms, is_named));
    }
}
