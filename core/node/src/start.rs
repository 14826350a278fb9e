//! Node startup: from a data directory to serving groups.
//!
//! ```text
//!   lock ─ identity ─ boot number ─ peers asked to confirm it ─ location index ─ log recovered ─ engines (newest checkpoints)
//!     ─ groups (replay, elect) ─ founded, if new ─ ready
//! ```
//! Always true:
//! * nothing is written before the directory is locked and known to belong to this node;
//! * a rejected start leaves the disk unchanged (`start_cleanup`);
//! * a group whose vote, last entries or unapplied entries are damaged does not campaign. A single
//!   voter becomes read-only and reports it; a replica with peers participates again once they have
//!   repaired it;
//! * the file `hosted` lists the groups to open. The remains of a removed group are deleted before
//!   the others open;
//! * a node does not wait for its peers: it participates at once, and a new cluster is founded in
//!   the background. Only a group's sole voter (`boot::sole_voter`) and a node that joins or migrates
//!   (`migration`) wait, for a few seconds at most.
//!
//! Elsewhere: log, location index and engines (`storage`), starting a group (`start_groups`).

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use futures::future::BoxFuture;
use minikv_base::env::disk::{DirLock, Disk};
use minikv_base::env::{Env, task};
use minikv_base::ids::{GroupId, NodeId};
use minikv_base::jobs::Jobs;
use minikv_cluster::group::checkpoint::{Backpressure, Checkpoints};
use minikv_cluster::group::cluster_cache::{ClusterCache, ClusterState};
use minikv_cluster::group::registry::Registry;
use minikv_cluster::kv::{Inner, Kv};
use minikv_cluster::leader::lifecycle::Walker;
use minikv_cluster::pack::DriveLink;
use minikv_cluster::shard::router::Router;
use minikv_cluster::time::SavedTime;
use minikv_drives::{DriveManager, NodeBoot, NodeContext};
use minikv_proto::peer;
use minikv_storage::log::FsyncPolicy;
use minikv_storage::log::{DamageScope, Log};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::boot::builds::Builds;
use super::boot::exchange::BootExchange;
use super::boot::identity::{self, Identity, OpenedIdentity};
use super::boot::markers::Markers;
use super::boot::{committed_file, diverged, duplicate, number, table_file};
use super::cluster::founding;
use super::cluster::hosted_file::Hosting;
use super::cluster::hosting::GroupHost;
use super::gateways::Gateways;
use super::owner_mark::DirectoryOwner;
use super::running::{Node, NodeComponents, stop_groups};
use super::start_cleanup::{LOCK, StartCleanup};
use super::start_groups::{hosted_groups, start_groups};
use super::storage::{self, Storage, checkpoint_limits, is_location_of};
use super::transport::Transport;
use super::{
    EngineKind, NodeOptions, StartError, background, migration, peer_keys, time_file, timekeeping,
};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum StartPurpose {
    Serve,
    /// Like `Serve`, but nothing expires.
    Trial,
    /// A restore holds the directory's lock, and adds the data of its rows (`backup::onto_drives`).
    Restore,
}

/// Starts a node on a thread of its own, because it reads and writes files.
pub(super) fn start(
    env: Env,
    options: NodeOptions,
    purpose: StartPurpose,
) -> BoxFuture<'static, Result<Arc<Node>, StartError>> {
    Box::pin(async move {
        let started = task::spawn_thread("node-start", open(env, options, purpose)).await;
        started.unwrap_or_else(|error| {
            Err(StartError::Io {
                what: "startup was interrupted".to_owned(),
                cause: io::Error::other(error),
            })
        })
    })
}

/// Creates the data directory and fsyncs its ancestors. Otherwise a power cut could lose the whole
/// directory, including fsynced files. Runs at every start, because an earlier start may have
/// crashed before this step.
pub(super) async fn make_directory(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    disk.create_dir_all(dir)?;
    for above in dir.ancestors().skip(1) {
        let above = match above.as_os_str().is_empty() {
            true => Path::new("."),
            false => above,
        };
        match disk.sync_dir(above).await {
            // The directory belongs to another user, so its entries already existed.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => break,
            // EINVAL: the file system cannot fsync directories (procfs, autofs, squashfs). It
            // stores none of our directory entries.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {}
            synced => synced?,
        }
    }
    Ok(())
}

/// Creates the subdirectories. Call after writing the identity, which must be the first file in a
/// new directory.
pub(super) async fn make_inner_directories(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    for inner in ["log", "groups", "places"] {
        disk.create_dir_all(&dir.join(inner))?;
    }
    // With copy-on-write, the log's reserved space could not be written on a full btrfs.
    if let Err(error) = disk.disable_copy_on_write(&dir.join("log")) {
        tracing::warn!(%error, "cannot disable copy-on-write for the log; a full disk may stop the server");
    }
    disk.sync_dir(dir).await
}

/// Locks a data directory for this process.
pub fn lock(disk: &dyn Disk, dir: &Path) -> Result<Box<dyn DirLock>, StartError> {
    disk.lock(&dir.join(LOCK))
        .map_err(|cause| match cause.kind() {
            io::ErrorKind::WouldBlock => StartError::InUse {
                dir: dir.display().to_string(),
            },
            _ => StartError::io("lock", dir)(cause),
        })
}

/// Resources that are open before the `Node` exists.
#[derive(Default)]
struct StartupResources {
    lock: Option<Box<dyn DirLock>>,
    log: Option<Arc<Log>>,
    groups: Option<Arc<Registry>>,
}

impl StartupResources {
    /// Stops everything that writes to the directory.
    async fn stop(self) {
        if let Some(groups) = self.groups {
            stop_groups(&groups).await;
        }
        if let Some(log) = self.log
            && let Err(error) = log.close().await
        {
            tracing::debug!(%error, "the log was not closed cleanly after the failed start");
        }
    }
}

async fn open(
    env: Env,
    options: NodeOptions,
    purpose: StartPurpose,
) -> Result<Arc<Node>, StartError> {
    if options.engine == EngineKind::Rocksdb && !cfg!(feature = "rocksdb") {
        return Err(StartError::NotBuilt);
    }
    let has_own_files = matches!(options.engine, EngineKind::Sled | EngineKind::Rocksdb);
    if has_own_files && env.disk.mirror_copies(&options.data_dir).is_some() {
        return Err(StartError::Io {
            what: "cannot use this engine with a mirrored data directory".to_owned(),
            cause: io::Error::other(
                "sled and RocksDB write their files directly; use the default engine, or a separate data directory",
            ),
        });
    }
    let disk = env.disk.clone();
    let mut footprint = StartCleanup::before(&*disk, &options.data_dir);
    let mut begun = StartupResources::default();
    let opened = open_directory(env, options, purpose, &mut footprint, &mut begun).await;
    if opened.is_err() {
        let lock = begun.lock.take();
        match footprint.is_new() || purpose == StartPurpose::Restore {
            true => begun.stop().await,
            // Drop the resources as if the process had been killed. The next start recovers.
            false => drop(begun),
        }
        footprint.remove(&*disk, lock).await;
    }
    opened
}

async fn open_directory(
    env: Env,
    options: NodeOptions,
    purpose: StartPurpose,
    footprint: &mut StartCleanup,
    begun: &mut StartupResources,
) -> Result<Arc<Node>, StartError> {
    let (disk, dir) = (&*env.disk, &options.data_dir);
    make_directory(disk, dir)
        .await
        .map_err(StartError::io("create the data directory", dir))?;
    if purpose != StartPurpose::Restore {
        begun.lock = Some(lock(disk, dir)?);
        if footprint.locked(disk)? {
            storage::check_room_for_new(disk, &options)?;
        }
    }
    migration::check_peers(&env, &options).await?;
    let booted = begin_boot(&env, &options).await?;
    // Do this before any slow step: other starting nodes need this node's confirmation.
    let transport = if options.cluster.is_some() {
        footprint.keep();
        migration::lock_out_older_releases(disk, &options).await?;
        Some(start_transport(&env, &options, &booted).await?)
    } else {
        None
    };
    let storage = open_storage(&env, &options, &booted, begun).await?;
    let (host, registry, voters) = open_groups(
        &env,
        &options,
        purpose,
        &booted,
        &storage,
        transport.as_deref(),
    )
    .await?;
    begun.groups = Some(registry.clone());
    let drives = DriveManager::find(drive_context(&env, &booted, &host, &registry)?).await?;
    if let Some(transport) = &transport {
        committed_file::load(disk, dir, &registry);
        transport.guard_replication(&registry);
    } else {
        // As late as possible, so that the old release can still open a store that this one cannot.
        migration::lock_out_older_releases(disk, &options).await?;
    }
    let replayed = start_groups(&registry, &storage, &voters).await?;
    if let Some(transport) = transport.as_ref().filter(|_| booted.is_rejoining) {
        transport.wait_if_sole_voter(&registry).await;
    }
    match &transport {
        Some(transport) => {
            // An offline export reaches no other node, so its requests to them must fail at once.
            let is_offline = options.drives.read_only.is_some();
            serve_peers(transport, &host, &registry, is_offline);
        }
        None => founding::found(&host).await?,
    }
    // Last, because a label ties a drive to this data directory, which a failed first start removes.
    if !options.drives.paths.is_empty() {
        footprint.keep();
    }
    let drives = match purpose {
        StartPurpose::Serve | StartPurpose::Trial => drives.open().await?,
        StartPurpose::Restore => drives.open_for_restore().await?,
    };
    _ = host.drives.set(drives.clone());
    let node = Node::new(NodeComponents {
        kv: new_kv(&host),
        checkpoints: new_checkpoints(&host, registry),
        walker: options.lifecycle.clone().map(Walker::new),
        env,
        options,
        identity: booted.identity,
        boot: booted.boots.boot,
        lock: begun.lock.take(),
        log: storage.log.clone(),
        store: storage.store.clone(),
        merger: storage.merger.clone(),
        router: host.router.clone(),
        host,
        replayed,
        drives,
        transport,
    });
    match purpose {
        StartPurpose::Serve | StartPurpose::Trial => {
            timekeeping::start(&node, booted.saved_time);
            background::start(&node);
        }
        StartPurpose::Restore => background::start_for_restore(&node),
    }
    Ok(node)
}

/// What a node knows before it opens its log.
struct BootState {
    identity: Identity,
    is_rejoining: bool,
    boots: number::BootHistory,
    /// Mirrored files, each with the fault that was repaired in it.
    repaired: [(&'static str, Option<String>); 2],
    saved_time: SavedTime,
    cluster_cache: Arc<ClusterCache>,
    gateways: Arc<Gateways>,
    jobs: Jobs,
}

async fn open_identity(env: &Env, options: &NodeOptions) -> Result<OpenedIdentity, StartError> {
    let (disk, dir) = (&*env.disk, &options.data_dir);
    let (cluster, disk_name) = (options.cluster.as_ref(), &options.presence.disk);
    let (groups, newest) = (options.data_groups, options.newest_version);
    let opened = identity::open(disk, dir, groups, cluster, disk_name, newest).await?;
    let identity = &opened.identity;
    // Without its peers, the node would serve stale data.
    if cluster.is_none() && (!identity.disk.is_empty() || table_file::has_peers(disk, dir)?) {
        return Err(StartError::InCluster {
            dir: dir.display().to_string(),
            node: identity.node.0,
        });
    }
    Ok(opened)
}

/// Checks the identity, raises the boot number, and loads the saved time and the keys of peers.
async fn begin_boot(env: &Env, options: &NodeOptions) -> Result<BootState, StartError> {
    let (disk, dir) = (&*env.disk, &options.data_dir);
    let opened = open_identity(env, options).await?;
    let (identity, cluster) = (opened.identity, options.cluster.as_ref());
    // An offline export must be able to read a clone or a diverged replica.
    let is_rejoining = cluster.is_some() && !opened.is_new && options.drives.read_only.is_none();
    if is_rejoining {
        duplicate::check_at_start(env, options, identity.node).await?;
    }
    let made = make_inner_directories(disk, dir).await;
    made.map_err(StartError::io("create the subdirectories", dir))?;
    let (boots, boot_repaired) = number::raise(disk, dir, opened.is_new).await?;
    let cluster_cache = Arc::new(ClusterCache::default());
    let (created_ms, is_member) = (identity.created_ms, cluster.is_some());
    let saved_time = time_file::load(disk, dir, created_ms, is_member, cluster_cache.clock());
    if !opened.is_new {
        cluster_cache.clock().note_restart();
    }
    match cluster {
        Some(_) => peer_keys::load(disk, dir, &cluster_cache),
        None => cluster_cache.clock().judge_alone(),
    }
    let own = identity.node.is_gateway().then(|| peer::Greet {
        address: options.presence.address.clone(),
        newest: options.newest_version.0,
    });
    Ok(BootState {
        identity,
        is_rejoining,
        boots,
        repaired: [("identity", opened.repaired), ("boot", boot_repaired)],
        saved_time,
        cluster_cache,
        gateways: Arc::new(Gateways::new(own)),
        jobs: Jobs::default(),
    })
}

async fn start_transport(
    env: &Env,
    options: &NodeOptions,
    booted: &BootState,
) -> Result<Arc<Transport>, StartError> {
    let (dir, identity, boots) = (&options.data_dir, &booted.identity, booted.boots.clone());
    let first = options.first_peers();
    let founders = first.iter().copied().collect();
    let boots = BootExchange::open(env.disk.clone(), dir, identity.node, boots, founders)?;
    let mut boots = boots.with_jobs(booted.jobs.clone());
    boots.builds = Builds::new(options.oldest_version(), options.newest_version);
    let presence = &options.presence;
    let addresses = boots
        .set_addresses(&presence.address, &presence.peers)
        .await;
    addresses.map_err(|error| StartError::io("write boots", dir)(io::Error::other(error)))?;
    let (net, cluster, node) = (env.net.clone(), identity.cluster, identity.node);
    let (gateways, cache) = (booted.gateways.clone(), booted.cluster_cache.clone());
    let started = Transport::start(net, cluster, node, boots, cache, gateways, first);
    Ok(Arc::new(started))
}

async fn open_storage(
    env: &Env,
    options: &NodeOptions,
    booted: &BootState,
    begun: &mut StartupResources,
) -> Result<Arc<Storage>, StartError> {
    let (disk, dir) = (&*env.disk, &options.data_dir);
    let storage = Arc::new(Storage::open(env, options).await?);
    begun.log = Some(storage.log.clone());
    let owner = DirectoryOwner::from(&booted.identity);
    owner.mark(disk, &dir.join("log")).await?;
    owner.mark(disk, &dir.join("places")).await?;
    for (file, repaired) in &booted.repaired {
        if let Some(what) = repaired {
            let what = format!("{file}: {what}; restored from its mirror copy");
            storage.store.damage.note_repaired(what);
        }
    }
    Ok(storage)
}

/// Opens the hosted groups without starting them. Also returns the voters of those not yet formed.
async fn open_groups(
    env: &Env,
    options: &NodeOptions,
    purpose: StartPurpose,
    booted: &BootState,
    storage: &Arc<Storage>,
    transport: Option<&Transport>,
) -> Result<(Arc<GroupHost>, Arc<Registry>, Vec<NodeId>), StartError> {
    let (dir, identity) = (&options.data_dir, &booted.identity);
    let grown = Arc::new(Notify::new());
    let pressure = Arc::new(Backpressure::new(storage.budget.clone()));
    let peers = transport.map(|transport| transport.peers());
    let (listed, is_new) = hosted_groups(storage, identity, options).await?;
    let mut groups = Vec::new();
    for (id, hosting) in &listed.0 {
        let Hosting::Hosted {
            floor,
            acknowledged,
        } = hosting
        else {
            continue;
        };
        let joined_at = (acknowledged.term > 0 && peers.is_some()).then_some(acknowledged.index);
        let group = storage.open_group(
            (*id, joined_at),
            identity,
            options,
            &grown,
            &pressure,
            peers.clone(),
        );
        let group = group.await?;
        group.set_floor(*floor);
        if booted.is_rejoining {
            diverged::check_at_start(&group, &Markers::new(env.disk.clone(), dir))?;
        }
        group.set_clock(booted.cluster_cache.clock().clone());
        groups.push(group);
    }
    let registry = Arc::new(Registry::new(groups));
    schedule_repairs(storage, dir, booted, &registry);
    // If replicas have ever been added or removed, every group is already formed.
    let voters = match is_new {
        true => options.first_voters(identity.node),
        false => Vec::new(),
    };
    let mut router = Router::new(
        registry.clone(),
        booted.cluster_cache.clone(),
        identity.data_groups,
    );
    // The boot exchange started before the router existed, and has already registered its jobs.
    router.jobs = booted.jobs.clone();
    router.is_trial = purpose == StartPurpose::Trial;
    let router = Arc::new(router);
    router.drives.connect(DriveLink {
        node: identity.node,
        peers: peers.clone(),
        uses_any_drive: options.drives.read_only.is_some(),
    });
    let host = Arc::new(GroupHost {
        node: Default::default(),
        storage: storage.clone(),
        identity: identity.clone(),
        options: options.clone(),
        grown,
        pressure,
        peers,
        boots: transport.map(|transport| transport.shared_boots()),
        router,
        gateways: booted.gateways.clone(),
        listed: tokio::sync::Mutex::new(listed),
        tasks: Mutex::default(),
        closed: AtomicBool::new(false),
        recovering: tokio::sync::Mutex::default(),
        holds: Arc::default(),
        term_requests: Arc::default(),
        drives: std::sync::OnceLock::new(),
    });
    Ok((host, registry, voters))
}

/// Queues the repair of what the log's recovery found missing or damaged.
fn schedule_repairs(storage: &Storage, dir: &Path, booted: &BootState, registry: &Registry) {
    super::complete_copies::schedule_searches(storage, dir, booted.boots.boot.number, registry);
    for damage in &storage.recovered.damage {
        if let DamageScope::Item(item) = damage.scope
            && is_location_of(&storage.store, &item, damage)
            && let Some(group) = registry.find(item.group())
        {
            group.replica.repair_queue.push_damaged_item(item);
        }
    }
}

fn drive_context(
    env: &Env,
    booted: &BootState,
    host: &GroupHost,
    registry: &Registry,
) -> Result<NodeContext, StartError> {
    let (identity, options) = (&host.identity, &host.options);
    let (disk, dir) = (&*env.disk, &options.data_dir);
    let (boot, history) = (booted.boots.boot, booted.boots.clone());
    Ok(NodeContext {
        disk: env.disk.clone(),
        data_dir: dir.clone(),
        cluster: identity.cluster,
        id: identity.node,
        boot: NodeBoot {
            number: boot.number,
            nonce: boot.nonce,
            is_foreign: Box::new(move |number, nonce| {
                history.excludes(number::Boot { number, nonce })
            }),
        },
        is_alone: (identity.disk.is_empty()
            && options.first_peers().len() <= 1
            && !table_file::has_peers(disk, dir)?)
            || is_last_node(disk, dir, registry, identity.node)?,
        router: host.router.clone(),
        log: host.storage.log.clone(),
        has_relaxed_fsync: options.fsync != FsyncPolicy::default(),
        options: options.drives.clone(),
        limits: options.limits.packs,
        release_after: options.limits.release_after,
        scrub_every: options.limits.scrub_every,
    })
}

fn serve_peers(
    transport: &Transport,
    host: &Arc<GroupHost>,
    registry: &Arc<Registry>,
    is_offline: bool,
) {
    let service = Arc::new(Arc::downgrade(host));
    for group in registry.all() {
        group.set_others(host.others());
    }
    if !is_offline {
        let weak = Arc::downgrade(host);
        registry.set_remote_groups(Box::new(move |id| weak.upgrade()?.remote_group(id)));
    }
    transport.serve(registry.clone(), service);
}

fn new_kv(host: &GroupHost) -> Kv {
    Kv::new(Inner {
        feed_summaries: Default::default(),
        router: host.router.clone(),
        store: host.storage.store.clone(),
        chunk_bytes: host.options.limits.chunk_bytes,
        inline_bytes: host.options.limits.inline_bytes,
        look_out: Default::default(),
        buckets: Default::default(),
        is_clustered: host.peers.is_some(),
    })
}

fn new_checkpoints(host: &GroupHost, registry: Arc<Registry>) -> Arc<Checkpoints> {
    Arc::new(Checkpoints {
        registry,
        store: host.storage.store.clone(),
        budget: host.storage.budget.clone(),
        limits: checkpoint_limits(&host.options),
        grown: host.grown.clone(),
    })
}

/// Whether all other nodes of this node's cluster have been removed. Its rows may be out of date, but
/// any node that has joined since is in its boot table.
fn is_last_node(
    disk: &dyn Disk,
    dir: &Path,
    registry: &Registry,
    this: NodeId,
) -> Result<bool, StartError> {
    let directory = registry.find(GroupId::DIRECTORY);
    // A group with damaged rows reports that itself.
    let Some(Ok(known)) = directory.map(|group| ClusterState::read(&*group.replica.view())) else {
        return Ok(false);
    };
    Ok(known.nodes.len() > 1
        && known.present().eq([this])
        && table_file::knows_only(disk, dir, |node| known.is_gone(node))?)
}
