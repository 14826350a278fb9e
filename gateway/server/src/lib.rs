//! Starts, runs and stops a server. This file is the table of contents.
//!
//! Always true:
//! * requests are served only after the store has recovered and before it is closed;
//! * components are stopped in reverse start order, even if a later step fails;
//! * a startup error states its cause and a fix.
//!
//! Elsewhere: validating the configuration (`config::check`), connections (`minikv-listener`),
//! settings that change at runtime (`reload`).

pub mod atomic_file;
pub mod banner;
mod bucket_directories;
pub mod cluster;
pub mod credentials;
pub mod data_dir;
mod declared;
pub mod declared_file;
pub mod descriptors;
pub mod drives;
pub mod error;
mod grow;
mod http_handler;
mod key_check;
pub mod keyring;
pub mod kms;
pub mod location;
pub mod lock_holder;
pub mod mounts;
pub mod node_options;
pub mod offline;
mod open_store;
mod process;
mod providers;
mod ready;
pub mod reload;
pub mod resources;
pub mod service_manager;
mod services;
mod sockets;
mod targets;
pub mod tls;
mod trial;
mod usage_history;
pub mod users;
mod workers;

use std::time::Duration;

use banner::Ready;
use bucket_directories::BucketDirectories;
use cluster::initial::Port;
use cluster::{ClusterNode, membership, removed};
use data_dir::DataDir;
pub use error::ServeError;
use futures::future::BoxFuture;
use kms::Kms;
use minikv_config::{ServerRole, ServerSettings, weak_root};
pub use minikv_listener::{
    admission, body, connection, http_port, listener, logging, measure, s3_port, shutdown, socket,
    timeouts,
};
use open_store::OpenStore;
use process::{OperatorInputs, Process};
use reload::ReadAgain;
use services::Services;
use sockets::Sockets;
use tls::startup::Certificate;
use workers::Workers;

/// The shutdown timeout for the final checkpoints, after all requests have completed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs until SIGTERM, Ctrl-C or a failure. `read_again` is for SIGHUP.
pub fn run(
    loaded: ServerSettings,
    ready: Ready,
    read_again: ReadAgain,
) -> BoxFuture<'static, Result<(), ServeError>> {
    run_in(loaded, ready, read_again, None)
}

/// Like [`run`], but uses `data_dir`, if given, instead of the configured directory.
pub fn run_in(
    loaded: ServerSettings,
    ready: Ready,
    read_again: ReadAgain,
    mut data_dir: Option<DataDir>,
) -> BoxFuture<'static, Result<(), ServeError>> {
    Box::pin(async move {
        let served = start_and_serve(loaded, ready, read_again, &mut data_dir).await;
        // After a failed fsync, nothing more is written.
        if let Some(data_dir) = data_dir
            && !matches!(served, Err(ServeError::LogFailed(_)))
        {
            let closed = tokio::time::timeout(CLOSE_TIMEOUT, data_dir.close()).await;
            let closed = closed.map_err(|error| error.to_string());
            if let Err(error) = closed.and_then(|closed| closed.map_err(|error| error.to_string()))
            {
                tracing::warn!(
                    error,
                    "the data directory was not closed cleanly; the next start recovers as after a crash"
                );
            }
        }
        served
    })
}

/// Leaves the data directory in `opened`, for the caller to close.
async fn start_and_serve(
    loaded: ServerSettings,
    ready: Ready,
    read_again: ReadAgain,
    opened: &mut Option<DataDir>,
) -> Result<(), ServeError> {
    let config = &loaded.config;
    let (mut process, mut inputs) = Process::start(&loaded, ready, read_again)?;
    providers::check(&loaded.providers)?;
    keyring::check(config.keyring.as_deref())?;
    keyring::require_private(config.keyring.as_deref())?;
    let kms = Kms::new(loaded.kms.clone())?;
    // Read before anything is started, so that a wrong path is reported immediately.
    let certificate = Certificate::from_files(config)?;
    let descriptors = resources::apply_limits(&loaded);
    // Bind first and accept last: a port in use is reported before the recovery, and clients that
    // connect during the recovery wait instead of failing.
    let sockets = Sockets::bind(config).await?;
    let data_dir = match opened.take() {
        Some(given) => given,
        None if loaded.config.temporary => DataDir::in_memory(&config.data_dir),
        None => DataDir::of_server(&loaded).await?,
    };
    let data_dir = &*opened.insert(data_dir);
    trial::check(&loaded, &data_dir.root)?;
    if config.role == ServerRole::Node {
        inputs.add_directories(BucketDirectories::find(&data_dir.root)?);
    }

    // Join only after the ports are bound, so that a server that cannot start does not become a
    // cluster member. Joining can take a minute, so a signal interrupts it.
    let port = Port {
        listener: &sockets.http,
        tls: certificate.tls(config)?,
    };
    let joining = join_cluster(&loaded, &port, data_dir);
    let cluster = match process.until_signal(joining).await {
        Ok(cluster) => cluster?,
        Err(signal) => {
            tracing::info!(signal, "stopped before this server joined a cluster");
            return Ok(());
        }
    };
    resources::warn_about_memory(&loaded, cluster.is_some());
    let store = OpenStore::open(&loaded, data_dir, cluster).await?;
    match config.role {
        ServerRole::Node => {
            tracing::info!(data_dir = %config.data_dir.display(), descriptors, "the store is recovered");
        }
        ServerRole::Gateway => {
            tracing::info!(descriptors, "this gateway has joined its cluster")
        }
    }

    let served = serve(&store, sockets, certificate, kms, process, inputs).await;
    store.close(&served).await;
    match &served {
        Ok(()) => tracing::info!("stopped"),
        Err(error) => tracing::error!(%error, "stopped"),
    }
    served
}

/// Returns `None` for a single node.
async fn join_cluster(
    loaded: &ServerSettings,
    port: &Port<'_>,
    data_dir: &DataDir,
) -> Result<Option<ClusterNode>, ServeError> {
    let config = &loaded.config;
    if config.role == ServerRole::Node {
        removed::reuse_volumes(loaded, &data_dir.root, port.tls.is_some()).await?;
    }
    let member = membership::of(loaded, port, &data_dir.root)
        .await
        .map_err(|error| ServeError::of_member(error, &config.data_dir))?;
    let Some(member) = member else {
        return Ok(None);
    };
    let peers = match config.role {
        ServerRole::Node => Some(sockets::listen("rpc-addr", member.listen, config).await?),
        ServerRole::Gateway => None,
    };
    Ok(Some(ClusterNode::start(member, peers)?))
}

/// Serves requests until a signal arrives or the store fails.
async fn serve(
    store: &OpenStore<'_>,
    sockets: Sockets,
    certificate: Certificate,
    kms: Kms,
    mut process: Process,
    inputs: OperatorInputs,
) -> Result<(), ServeError> {
    let config = store.config();
    if store.loaded.config.trial {
        trial::mark(&store.data_dir.root)?;
    }
    let mut certificate = certificate.or_local_authority(config, &store.data_dir.root)?;
    if let Some(watched) = &mut certificate.watched {
        watched.attach(&store.node, config);
    }
    service_manager::keep_alive();
    let tls = certificate.tls(config)?;
    let Some((sockets, root)) = store
        .wait_until_available(sockets, tls.clone(), &mut process)
        .await?
    else {
        return Ok(());
    };
    if let Some(warning) = weak_root::check(store.loaded, &root.access_key, &root.secret_key)? {
        tracing::warn!("{warning}");
    }
    let addresses = sockets.addresses(config, &certificate);

    let services = Services::new(store, root, kms, &addresses).await?;
    let workers = Workers::start(store, &services, &certificate, inputs).await?;
    let http_port =
        http_handler::build(store, &services, &addresses, &workers, process.started).await?;
    ready::complete_first_start(store, &services, &addresses).await?;
    let ports = sockets.accept(config, services.s3_port.clone(), http_port, tls);
    certificate.keep_fresh(ports.s3_stop(), store.node.kv().jobs());
    ready::announce(
        store,
        &services.root,
        &addresses,
        process.started,
        process.ready,
    )
    .await;

    let signal = match process.until_signal(store.supervise()).await {
        Ok(failure) => return Err(failure),
        Err(signal) => signal,
    };
    tracing::info!(
        signal,
        drain_seconds = config.limits.drain_seconds,
        "stopping"
    );
    service_manager::stopping();
    store.probes.stop();
    services.operations().end_watches();
    ports.drain(config.limits.drain()).await;
    workers.stop(&services).await;
    Ok(())
}
