//! Starts, runs and stops a server. This file is the table of contents.
//!
//! Always true:
//! * requests are served only after the store has recovered and before it is closed;
//! * components are stopped in reverse start order, even if a later step fails;
//! * a startup error states its cause and a fix.
//!
//! Elsewhere: validating the configuration (`config::check`), connections (`listener`,
//! `connection`), stopping (`shutdown`), settings that change at runtime (`reload`).
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "sockets, signals and timeouts are real; simulations begin at ops"
)]

pub mod admission;
pub mod atomic_file;
pub mod banner;
pub mod body;
pub mod cluster;
pub mod connection;
mod connection_rejection;
pub mod credentials;
pub mod data_dir;
mod declared;
pub mod descriptors;
pub mod drives;
pub mod error;
mod forwarded;
mod http2;
pub mod http_port;
pub mod keyring;
mod kv_port;
pub mod listener;
pub mod lock_holder;
pub mod logging;
pub mod measure;
pub mod node_options;
pub mod offline;
mod providers;
pub mod reload;
pub mod s3_port;
pub mod service_manager;
pub mod shutdown;
pub mod socket;
pub mod timeouts;
pub mod tls;
mod usage_history;
pub mod users;

use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use admission::RequestLimiter;
use banner::{Banner, BannerDrive, Ready};
use cluster::initial::Port;
use cluster::{ClusterNode, keyring_sync, membership, waiting};
use credentials::CredentialsFile;
use data_dir::DataDir;
pub use error::ServeError;
use futures::FutureExt;
use futures::future::{BoxFuture, Either, join5, select};
use http_port::HttpPort;
use kv_port::AliasPort;
use minikv_admin::grpc;
use minikv_admin::http::access::Gate;
use minikv_admin::http::bearer::Tokens;
use minikv_admin::http::console::Console;
use minikv_admin::http::demo::Demo;
use minikv_admin::http::health::Probes;
use minikv_admin::http::metrics::Metrics;
use minikv_admin::http::{HttpState, router};
use minikv_base::env::disk::DiskPath;
use minikv_cluster::kv::Credentials;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::principal::Principal;
use minikv_model::config::provider::ProviderDefinition;
use minikv_model::config::users::DEMO_TENANT;
use minikv_model::config::{
    Config, ListenAddr, LoadedConfig, Secret, ServerRole, Telemetry, TlsMode, check,
};
use minikv_model::object::origin::Address;
use minikv_node::Node;
use minikv_s3::audited;
use minikv_s3::host::Hosts;
use minikv_service::ops::{access_logs, replication};
use minikv_service::store::GatewayStore;
use minikv_service::tenancy::audit::Audit;
use minikv_service::tenancy::audit::retention::AuditRetention;
use minikv_service::tenancy::identity::last_used::LastUsed;
use minikv_service::trace::Requests;
use node_options::node_options;
use reload::{Hangups, ReadAgain, Reload};
use s3_port::S3Port;
use shutdown::{Signals, stopper};
use tls::Tls;
use tls::authority::{self, Authority};
use tls::pair::Pair;
use tls::renew::{CertificateSource, SourceError, WatchedCertificate};
use tokio::net::TcpListener;
use users::Users;

/// The shutdown timeout for the final checkpoints, after all requests have completed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);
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

/// Runs until SIGTERM, Ctrl-C or a failure. `read_again` is for SIGHUP.
pub fn run(
    loaded: LoadedConfig,
    ready: Ready,
    read_again: ReadAgain,
) -> BoxFuture<'static, Result<(), ServeError>> {
    run_in(loaded, ready, read_again, None)
}

/// Like [`run`], but uses `data_dir`, if given, instead of the configured directory.
pub fn run_in(
    loaded: LoadedConfig,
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
                    "the data directory was not closed cleanly; the next start compares its copies"
                );
            }
        }
        served
    })
}

/// Leaves the data directory in `opened`, for the caller to close.
fn start_and_serve(
    loaded: LoadedConfig,
    ready: Ready,
    read_again: ReadAgain,
    opened: &mut Option<DataDir>,
) -> BoxFuture<'_, Result<(), ServeError>> {
    Box::pin(async move {
        let started = Instant::now();
        let config = &loaded.config;
        logging::start(&config.log, config.log_format, &loaded.origin("log"))?;
        for warning in &loaded.warnings {
            tracing::warn!("{warning}");
        }
        if loaded.drives.accept_data_loss {
            tracing::warn!(
                "accept-data-loss is set; remove it after this start, so that a later start does not give up drives that are merely unmounted"
            );
        }
        let no_signals = |cause| ServeError::Io {
            what: "cannot catch signals".into(),
            cause,
        };
        let mut process = Process {
            signal: Signals::catch().map_err(no_signals)?.first().boxed(),
            hangups: Hangups::catch().map_err(no_signals)?,
            read_again,
            started,
            ready,
            telemetry: loaded.telemetry.clone(),
            providers: loaded.providers.clone(),
            declared: declared::StartupState::read(config)?,
        };
        providers::check(&loaded.providers)?;
        keyring::check(config.keyring.as_deref())?;
        // Read before anything is started, so that a wrong path is reported immediately.
        let files = match (&config.tls_cert, &config.tls_key) {
            (Some(cert), Some(key)) => {
                Some(WatchedCertificate::begin(CertificateSource::Files(Pair {
                    cert: cert.clone(),
                    key: key.clone(),
                }))?)
            }
            _ => None,
        };
        let descriptors = descriptors::raise_limit();
        // Bind first and accept last: a port in use is reported before the recovery, and clients that connect during the
        // recovery wait instead of failing.
        let s3 = listen("s3-addr", config.s3_addr, config).await?;
        let http = listen("http-addr", config.http_addr, config).await?;
        let keys = match config.kv_addr {
            Some(addr) => Some(listen("kv-addr", addr, config).await?),
            None => None,
        };
        let website = match config.website_addr {
            Some(addr) => Some(listen("website-addr", addr, config).await?),
            None => None,
        };

        let data_dir = match opened.take() {
            Some(given) => given,
            None => DataDir::of_server(&loaded).await?,
        };
        let data_dir = &*opened.insert(data_dir);

        // Join only after the ports are bound, so that a server that cannot start does not become a
        // cluster member.
        let member = {
            // Joining can take a minute, for example if the address is wrong, so a signal must be
            // able to interrupt it.
            let tls = match &files {
                Some(files) => Some(start_tls(files, config)?),
                None => None,
            };
            let port = Port {
                listener: &http,
                tls,
            };
            let member = pin!(membership::of_in(&loaded, &port, &data_dir.root));
            match select(&mut process.signal, member).await {
                Either::Left((signal, _)) => {
                    tracing::info!(signal, "stopped before this server joined a cluster");
                    return Ok(());
                }
                Either::Right((member, _)) => member,
            }
        };
        let cluster =
            match member.map_err(|error| ServeError::of_member(error, &config.data_dir))? {
                Some(member) => {
                    let peers = match config.role {
                        ServerRole::Node => Some(listen("rpc-addr", member.listen, config).await?),
                        ServerRole::Gateway => None,
                    };
                    Some(ClusterNode::start(member, peers)?)
                }
                None => None,
            };
        let node = start_node(&loaded, cluster.as_ref(), data_dir).await?;
        if let Some(cluster) = &cluster {
            cluster.open_in(&node, config, data_dir.root.clone());
        }
        match config.role {
            ServerRole::Node => {
                tracing::info!(data_dir = %config.data_dir.display(), descriptors, "the store is recovered");
            }
            ServerRole::Gateway => {
                tracing::info!(descriptors, "this gateway has joined its cluster")
            }
        }
        let served = match certificate(config, &data_dir.root, files) {
            Ok(secure) => {
                serve(
                    config,
                    (&node, data_dir),
                    cluster.as_ref(),
                    [s3, http],
                    [keys, website],
                    secure,
                    process,
                )
                .await
            }
            Err(error) => Err(error.into()),
        };
        if !matches!(served, Err(ServeError::LogFailed(_))) {
            node.shutdown(CLOSE_TIMEOUT).await;
        }
        if let Some(cluster) = &cluster {
            cluster.network.stop().await;
        }
        match &served {
            Ok(()) => tracing::info!("stopped"),
            Err(error) => tracing::error!(%error, "stopped"),
        }
        served
    })
}

/// The server's interface to the process that started it.
struct Process {
    /// The first signal that terminates the process.
    signal: BoxFuture<'static, &'static str>,
    hangups: Hangups,
    read_again: ReadAgain,
    started: Instant,
    ready: Ready,
    telemetry: Telemetry,
    providers: Vec<ProviderDefinition>,
    declared: Option<declared::StartupState>,
}

#[derive(Default)]
struct Secure {
    watched: Option<WatchedCertificate>,
    /// The CA of `--tls auto`, which clients must trust.
    ca_cert: Option<PathBuf>,
}

/// Opens the local CA under the data directory lock, so that two servers cannot each create one.
fn certificate(
    config: &Config,
    data_dir: &DiskPath,
    files: Option<WatchedCertificate>,
) -> Result<Secure, SourceError> {
    if config.tls != TlsMode::Auto {
        return Ok(Secure {
            watched: files,
            ca_cert: None,
        });
    }
    let authority = Authority::open(data_dir, tls::renew::now())?;
    let ca_cert = Some(authority.ca_cert().to_owned());
    let watched = WatchedCertificate::begin(CertificateSource::Auto(
        Box::new(authority),
        authority::names(config),
    ))?;
    Ok(Secure {
        watched: Some(watched),
        ca_cert,
    })
}

fn start_tls(watched: &WatchedCertificate, config: &Config) -> Result<Tls, ServeError> {
    Tls::new(watched.current(), &config.limits).map_err(|cause| ServeError::Io {
        what: "cannot start TLS".into(),
        cause: std::io::Error::other(cause),
    })
}

async fn serve(
    config: &Config,
    (node, dir): (&Arc<Node>, &DataDir),
    cluster: Option<&ClusterNode>,
    ports: [TcpListener; 2],
    [keys, website]: [Option<TcpListener>; 2],
    secure: Secure,
    process: Process,
) -> Result<(), ServeError> {
    let mut signal = process.signal;
    service_manager::keep_alive();
    let Secure { watched, ca_cert } = secure;
    let tls = match &watched {
        Some(watched) => Some(start_tls(watched, config)?),
        None => None,
    };
    let probes = Probes::new(node.clone());
    let ([s3, http], root) = match cluster {
        Some(_) => {
            let waited = waiting::for_majority_in(&probes, ports, config, &dir.root, tls.clone());
            let (waited, refused) = (pin!(waited), pin!(refused(node)));
            match select(&mut signal, select(waited, refused)).await {
                Either::Left(_) => return Ok(()),
                Either::Right((Either::Right((why, _)), _)) => {
                    return Err(ServeError::Refused(why));
                }
                Either::Right((Either::Left((waited, _)), _)) => {
                    waited.map_err(|cause| ServeError::Io {
                        what: "cannot wait for the other nodes".into(),
                        cause,
                    })?
                }
            }
        }
        None => (ports, node.kv().root_credentials().await?),
    };
    check::root_credentials(config, &root.access_key, &root.secret_key)?;
    let listening = [bound(&s3, config.s3_addr), bound(&http, config.http_addr)];
    let [s3_endpoint, http_endpoint] = listening.map(|addr| endpoint(addr, tls.is_some()));
    let is_ring_shared = cluster.is_some() && !keyring::is_named(config.keyring.as_deref());
    // A gateway has no data directory.
    let data_dir = (config.role == ServerRole::Node).then_some(&dir.root);
    let ring = match (is_ring_shared, data_dir) {
        (true, Some(data_dir)) => keyring_sync::share(&node.kv(), data_dir).await?,
        (true, None) => keyring_sync::read(&node.kv()).await?,
        (false, _) => keyring::open(&dir.root, config.keyring.as_deref())?,
    };

    let metrics = Arc::new(Metrics::default());
    let admission = RequestLimiter::new(config.limits.requests_in_flight);
    let audit = config.audit.then(|| {
        let keep = AuditRetention {
            days: config.audit_days,
            bytes: config.audit_bytes,
        };
        Audit::start_in(GatewayStore::local(node.kv()), node.id(), data_dir, keep)
    });
    let hosts = Hosts::new(&config.domains, tls.is_some());
    let named = Arc::new(move |host: &str, path: &str| audited::named(&hosts, host, path));
    let jobs = node.kv().jobs().clone();
    let requests =
        Requests::start_as_job(&process.telemetry, node.id(), tls.is_some(), named, &jobs);
    let requests = Arc::new(requests);
    let [s3_addr, http_addr] = listening;
    let s3_port = S3Port::new(
        // Redirect browsers to the port that was actually bound, in case port 0 was configured.
        &Config {
            http_addr,
            ..config.clone()
        },
        node.kv(),
        &root,
        ring.clone(),
        admission.clone(),
        metrics.clone(),
        probes.clone(),
    )
    .with_audit(audit.clone())
    .with_requests(requests.clone());
    let operations = s3_port.operations().clone();
    let logs = operations.clone();
    tokio::spawn(access_logs::run(logs.clone()));
    let outbound = operations.outbound().clone();
    let delivering = tokio::spawn(outbound.clone().run(operations.region_name()));
    let replicating = tokio::spawn(replication::run(operations.clone()));
    let mut users = Users::new(node.kv(), operations.clone(), None, &root.access_key)
        .with_data_dir(data_dir.cloned());
    users.replace(config).await?;
    if config.role == ServerRole::Node {
        providers::store(&operations, &process.providers, cluster.is_none()).await?;
        operations.federation().start_jobs();
    }
    if let Some(state) = process.declared {
        let root = Caller::alone(Principal::root(&root.access_key));
        Box::pin(state.apply(node.kv(), operations.clone(), root, audit.clone())).await;
    }
    let reload = Reload {
        hangups: process.hangups,
        read_again: process.read_again,
        config: config.clone(),
        users,
        certificate: watched
            .as_ref()
            .map(WatchedCertificate::at_once)
            .unwrap_or_default(),
    };
    tokio::spawn(reload.run());
    if is_ring_shared {
        let data_dir = data_dir.cloned();
        tokio::spawn(keyring_sync::follow_in(
            node.kv(),
            data_dir,
            operations.clone(),
            ring,
        ));
    } else {
        let ring = keyring::file_in(&dir.root, config.keyring.as_deref());
        // No other process can change a mirrored file.
        if !ring.is_mirrored() {
            tokio::spawn(keyring::watch(ring.path, operations.clone()));
        }
    }
    let tokens = Tokens::of(&root.access_key, &root.secret_key);
    let gate = Gate::new(operations.keys().clone(), tokens)
        .with_identities(operations.identities().clone(), tls.is_some());
    let usage = usage_history::UsageSampler::new(operations.clone(), metrics.clone(), data_dir);
    tokio::spawn(usage.clone().run());
    let last_used = LastUsed::start(GatewayStore::local(node.kv()), operations.keys().clone());
    let state = HttpState {
        probes: probes.clone(),
        metrics,
        s3_in_flight: Box::new(move || admission.in_flight()),
        operations: operations.clone(),
        gate,
        audit: audit.clone(),
        requests: requests.clone(),
        last_used: last_used.clone(),
        usage_history: usage.history(),
        is_ring_apart: keyring::is_named(config.keyring.as_deref()),
        public_metrics: config.public_metrics,
        started: process.started,
        cluster: cluster.map(ClusterNode::view),
        console: config.console.then(|| Console {
            s3: Address::new(config.s3_url.as_deref(), tls.is_some(), s3_addr.0.port()),
            url: config.console_url.clone(),
            has_website_port: config.website_addr.is_some(),
            ca: ca_cert.as_ref().map(|path| path.display().to_string()),
        }),
    };
    let demo = match config.demo {
        true => {
            let tenant = node.kv().ensure_tenant(DEMO_TENANT).await?;
            let who = Principal::tenant_admin(DEMO_TENANT, tenant);
            Some(Demo::new(operations, who))
        }
        false => None,
    };
    let state = Arc::new(state);
    let services = grpc::Services::new(state.clone());
    let http_port = HttpPort::new(router(state, demo), services, s3_port.for_kv());
    let s3_port = s3_port.with_http(http_port.clone());

    let file = CredentialsFile {
        access_key: root.access_key.clone(),
        secret_key: Secret::new(&root.secret_key),
        s3_endpoint: s3_endpoint.clone(),
        http_endpoint: http_endpoint.clone(),
        ca_cert: ca_cert.clone(),
        server_cert: config.tls_cert.as_deref().map(absolute),
        region: config.region.clone(),
    };
    if let Some(data_dir) = data_dir {
        let is_founder = cluster.is_none_or(|cluster| cluster.member.is_founding);
        first_start(data_dir, is_founder, &s3_port, &root, &file).await?;
    }

    let (s3_stopper, s3_stop) = stopper();
    let (http_stopper, http_stop) = stopper();
    if let Some(watched) = watched {
        tokio::spawn(watched.keep_fresh_as_job(s3_stop.clone(), jobs));
    }
    if let Some((website, addr)) = website.zip(config.website_addr) {
        tracing::info!(address = %bound(&website, addr), "serving websites");
        let port = s3_port.for_websites(config.console_url.as_deref());
        tokio::spawn(listener::serve(
            website,
            port,
            config.limits.clone(),
            tls.clone(),
            s3_stop.clone(),
        ));
    }
    tokio::spawn(listener::serve(
        s3,
        s3_port,
        config.limits.clone(),
        tls.clone(),
        s3_stop,
    ));
    if let Some(keys) = keys {
        let port = AliasPort(http_port.clone());
        let limits = config.limits.clone();
        tokio::spawn(listener::serve(keys, port, limits, None, http_stop.clone()));
    }
    tokio::spawn(listener::serve(
        http,
        http_port,
        config.limits.clone(),
        tls.map(Tls::with_http2),
        http_stop,
    ));
    let known = node.addresses();
    let is_own = |id: u64| id == node.id() && !node.is_gateway();
    let own = known.iter().find(|(id, _)| is_own(*id));
    let drives = node.drives().metrics().drives.into_iter();
    let drives = drives.map(|(_, drive)| BannerDrive {
        problem: [drive.offline, drive.read_only]
            .into_iter()
            .find(|why| !why.is_empty()),
        path: drive.path,
    });
    let banner = Banner {
        drives: drives.collect(),
        mirror_copies: dir
            .mirror
            .as_ref()
            .map(|mirror| mirror.status().in_sync().len()),
        config,
        s3: &s3_endpoint,
        http: &http_endpoint,
        listening,
        ca_cert: ca_cert.as_deref(),
        access_key: &root.access_key,
        secret_key: std::io::stdout()
            .is_terminal()
            .then_some(root.secret_key.as_str()),
        node: own.map(|(id, address)| (*id, &**address)),
        demo_bucket: node
            .kv()
            .bucket("demo")
            .await
            .is_ok_and(|found| found.is_some()),
        took: process.started.elapsed(),
    };
    announce(&banner, process.ready);
    service_manager::ready(&format!("serving S3 at {s3_endpoint}"));

    let (failed, refused) = (pin!(node.failed()), pin!(refused(node)));
    let signal = match select(signal, select(failed, refused)).await {
        Either::Left((signal, _)) => signal,
        Either::Right((Either::Left((error, _)), _)) => return Err(ServeError::LogFailed(error)),
        Either::Right((Either::Right((why, _)), _)) => return Err(ServeError::Refused(why)),
    };
    tracing::info!(
        signal,
        drain_seconds = config.limits.drain_seconds,
        "stopping"
    );
    service_manager::stopping();
    let stopping = Instant::now();
    probes.stop();
    logs.end_watches();
    if !s3_stopper.stop(config.limits.drain()).await {
        tracing::warn!("aborted requests that exceeded the drain time");
    }
    // Probes are served until the end, so that they report "not ready" instead of failing.
    let left = config.limits.drain().saturating_sub(stopping.elapsed());
    http_stopper.stop(left.max(Duration::from_secs(1))).await;
    let trail = async {
        if let Some(audit) = audit {
            audit.stop(AUDIT_TIMEOUT).await;
        }
    };
    let days = tokio::time::timeout(
        LAST_USED_TIMEOUT,
        futures::future::join(last_used.write(), usage.stop()),
    );
    outbound.stop();
    logs.replications().stop();
    let both = futures::future::join(delivering, replicating);
    let positions = tokio::time::timeout(POSITIONS_TIMEOUT, both);
    // Run concurrently, because without a majority each would wait for its full timeout.
    let _ = join5(
        requests.stop(TRACES_TIMEOUT),
        trail,
        days,
        positions,
        logs.access_logs().stop(LOGS_TIMEOUT),
    )
    .await;
    Ok(())
}

/// Resolves once the cluster rejects this node, because its disk is an old copy or it was removed.
async fn refused(node: &Node) -> String {
    loop {
        if let Some(why) = node.refused() {
            return why;
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

async fn listen(
    setting: &'static str,
    addr: ListenAddr,
    config: &Config,
) -> Result<TcpListener, ServeError> {
    listener::bind(addr.0)
        .await
        .map_err(|cause| ServeError::Listen {
            setting,
            addr: addr.0,
            cause,
            holder: match config.role {
                ServerRole::Node => lock_holder::of(&config.data_dir),
                ServerRole::Gateway => None,
            },
        })
}

/// The address with the port that was actually bound. Tests request port 0.
fn bound(listener: &TcpListener, configured: ListenAddr) -> ListenAddr {
    listener.local_addr().map_or(configured, ListenAddr)
}

/// The URL that clients on this machine use.
fn endpoint(bound: ListenAddr, tls: bool) -> String {
    let scheme = if tls { "https" } else { "http" };
    format!("{scheme}://{}", bound.for_clients())
}

/// Makes a path absolute, because it is read by commands that run in other working directories.
fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

async fn start_node(
    loaded: &LoadedConfig,
    cluster: Option<&ClusterNode>,
    data_dir: &DataDir,
) -> Result<Arc<Node>, ServeError> {
    let mut options = node_options(loaded);
    options.data_dir.clone_from(&data_dir.root.path);
    options.drives.mirror.clone_from(&data_dir.mirror);
    if cluster.is_none() {
        drives::check_parity_alone(loaded, &data_dir.root)?;
    }
    let env = match cluster {
        Some(cluster) => {
            cluster.set(&mut options);
            cluster.env_on(data_dir.root.disk.clone())
        }
        None => data_dir.env(),
    };
    let node = Node::start(env, options).await;
    let node = node.map_err(|error| ServeError::of_start(error, &loaded.config.data_dir))?;
    let (wanted, actual) = (loaded.config.groups, node.data_groups());
    let is_given = loaded.origin("groups") != minikv_model::config::SettingOrigin::Default;
    if is_given && wanted != u32::from(actual) && !node.is_gateway() {
        tracing::warn!("groups = {wanted} is ignored: this store was created with {actual} groups");
    }
    Ok(node)
}

/// Creates the bucket `demo` at the first start, and writes the credentials file at every start.
/// That file marks the first start as complete, so that a deleted `demo` bucket is not recreated.
async fn first_start(
    data_dir: &DiskPath,
    is_founder: bool,
    s3: &S3Port,
    root: &Credentials,
    file: &CredentialsFile,
) -> Result<(), ServeError> {
    let path = credentials::file_in(data_dir);
    let cannot = |cause| ServeError::Io {
        what: format!("cannot write {}", path.display()),
        cause,
    };
    if is_founder && !path.try_exists().map_err(cannot)? {
        s3.make_first_bucket(root).await;
    }
    credentials::write(data_dir, file).map_err(cannot)
}

fn announce(banner: &Banner<'_>, ready: Ready) {
    let text = match ready {
        Ready::Text => banner.text(),
        Ready::Json => format!("{}\n", banner.json()),
        Ready::Silent => String::new(),
    };
    let mut stdout = std::io::stdout();
    let told = stdout.write_all(text.as_bytes());
    if let Err(error) = told.and_then(|()| stdout.flush()) {
        tracing::warn!(%error, "cannot write the startup banner to standard output");
    }
    let ready_ms = banner.took.as_millis() as u64;
    tracing::info!(s3 = banner.s3, http = banner.http, ready_ms, "ready");
}
