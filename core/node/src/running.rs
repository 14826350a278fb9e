//! A running node: its components, on-demand maintenance and shutdown.
//!
//! Always true: a stopping node transfers its leaderships first, so that peers need not wait for an
//! election timeout.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, join, join_all};
use minikv_base::env::disk::DirLock;
use minikv_base::env::task::JoinHandle;
use minikv_base::env::{Env, clock, task};
use minikv_base::jobs::JobProgress;
use minikv_base::types::KvError;
use minikv_cluster::group::checkpoint::{self, Checkpoints};
use minikv_cluster::group::registry::Registry;
use minikv_cluster::group::{MemberStatus, keepalive};
use minikv_cluster::kv::Kv;
use minikv_cluster::leader::lifecycle::Walker;
use minikv_cluster::leader::sweep::{self, SweepLimits};
use minikv_cluster::leader::{heartbeat, leadership_transfer};
use minikv_cluster::shard::router::Router;
use minikv_cluster::store::LocalStore;
use minikv_drives::DriveManager;
use minikv_storage::engine::merge::Merger;
use minikv_storage::log::{Log, LogError};
use parking_lot::Mutex;

use super::background::{Compaction, FileChecks, Goal, Scrubber};
use super::boot::committed_file;
use super::boot::identity::Identity;
use super::boot::number::Boot;
use super::cluster::hosting::GroupHost;
use super::cluster::majority::Majority;
use super::cluster::{
    follow_directory, forgotten_replicas, founding, joining, placement, replicas,
};
use super::exclusion::Exclusion;
use super::time_file::TimeFile;
use super::transport::Transport;
use super::upkeep::UpkeepRuns;
use super::{Cluster, NodeOptions, StartError, start};

/// The components that startup opened.
pub(super) struct NodeComponents {
    pub env: Env,
    pub options: NodeOptions,
    pub identity: Identity,
    pub boot: Boot,
    pub lock: Option<Box<dyn DirLock>>,
    pub log: Arc<Log>,
    pub store: Arc<LocalStore>,
    pub merger: Arc<Merger>,
    pub router: Arc<Router>,
    pub host: Arc<GroupHost>,
    pub checkpoints: Arc<Checkpoints>,
    pub kv: Kv,
    pub replayed: u64,
    pub walker: Option<Walker>,
    pub drives: Arc<DriveManager>,
    pub transport: Option<Arc<Transport>>,
}

/// A running node. Stop it with `shutdown`. Dropping it without that is like a process kill.
pub struct Node {
    pub(super) env: Env,
    pub(super) options: NodeOptions,
    pub(super) identity: Identity,
    pub(super) boot: Boot,
    pub(super) log: Arc<Log>,
    pub(super) store: Arc<LocalStore>,
    pub(super) merger: Arc<Merger>,
    pub(super) router: Arc<Router>,
    pub(super) host: Arc<GroupHost>,
    pub(super) checkpoints: Arc<Checkpoints>,
    kv: Kv,
    pub(super) replayed: u64,
    pub(super) walker: Option<Walker>,
    pub(super) drives: Arc<DriveManager>,
    pub(super) compaction: Compaction,
    pub(super) compaction_moved: AtomicU64,
    pub(super) scrubber: Scrubber,
    pub(super) file_checks: FileChecks,
    pub(super) upkeep: UpkeepRuns,
    pub(super) audit_tenant: std::sync::OnceLock<minikv_base::ids::TenantId>,
    pub(super) time_file: std::sync::OnceLock<Arc<TimeFile>>,
    pub(super) certificates: Mutex<minikv_proto::control::Certificates>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
    /// The lock on the data directory, released when the node has stopped.
    lock: Mutex<Option<Box<dyn DirLock>>>,
    pub(super) stopping: AtomicBool,
    /// Receives the peers' messages until the log is about to close.
    pub(super) transport: Option<Arc<Transport>>,
    /// Whether the cluster has been founded or has admitted this node.
    pub(super) in_cluster: Arc<AtomicBool>,
    /// Whether a majority of the cluster is reachable.
    pub(super) majority: Arc<Majority>,
    /// Set once the node learns that it was removed from the cluster.
    pub(super) exclusion: Arc<Exclusion>,
}

/// How long a stopping node waits for another member to become leader.
const LEADERSHIP_TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

impl Node {
    /// Opens or creates the data directory, recovers, and returns when every group is serving.
    pub fn start(
        env: Env,
        options: NodeOptions,
    ) -> BoxFuture<'static, Result<Arc<Node>, StartError>> {
        start::start(env, options, start::StartPurpose::Serve)
    }

    /// Like `start`, but no TTL, lifecycle rule, upload expiry or snapshot schedule takes effect.
    pub fn start_trial(
        env: Env,
        mut options: NodeOptions,
    ) -> BoxFuture<'static, Result<Arc<Node>, StartError>> {
        options.lifecycle = None;
        options.limits.upload_expiry = Duration::from_millis(u64::MAX);
        start::start(env, options, start::StartPurpose::Trial)
    }

    pub(super) fn new(parts: NodeComponents) -> Arc<Node> {
        let in_cluster = Arc::new(AtomicBool::new(parts.transport.is_none()));
        let node = Arc::new(Node {
            audit_tenant: Default::default(),
            time_file: std::sync::OnceLock::new(),
            certificates: Mutex::default(),
            compaction: Compaction::new(&parts.log),
            in_cluster,
            transport: parts.transport,
            env: parts.env,
            options: parts.options,
            identity: parts.identity,
            boot: parts.boot,
            log: parts.log,
            store: parts.store,
            merger: parts.merger,
            router: parts.router,
            host: parts.host,
            exclusion: Arc::default(),
            majority: Majority::new(),
            checkpoints: parts.checkpoints,
            kv: parts.kv,
            replayed: parts.replayed,
            walker: parts.walker,
            drives: parts.drives,
            compaction_moved: AtomicU64::new(0),
            scrubber: Scrubber::default(),
            file_checks: FileChecks::default(),
            upkeep: UpkeepRuns::default(),
            tasks: Mutex::default(),
            lock: Mutex::new(parts.lock),
            stopping: AtomicBool::new(false),
        });
        node.host.node.get_or_init(|| Arc::downgrade(&node));
        node
    }

    /// Aborts the task when the node stops.
    pub(super) fn keep(&self, task: JoinHandle<()>) {
        self.tasks.lock().push(task);
    }

    /// Starts the tasks that only a cluster node needs: following the directory, transferring
    /// leaderships, joining or founding the cluster, and stopping when excluded.
    pub(super) fn start_cluster_tasks(self: &Arc<Self>) {
        let Some(transport) = &self.transport else {
            return;
        };
        let refused = transport.boots().excluded();
        self.keep(task::spawn(stop_groups_when(self.router.clone(), refused)));
        let (router, exclusion) = (self.router.clone(), self.exclusion.clone());
        self.keep(task::spawn(stop_groups_when(router, async move {
            exclusion.wait().await
        })));
        self.keep(task::spawn(leadership_transfer::run(
            self.router.groups.clone(),
            self.router.cluster_cache.clone(),
            self.identity.node,
            self.router.jobs.clone(),
        )));
        self.keep(task::spawn(heartbeat::run(
            self.router.groups.clone(),
            transport.peers(),
        )));
        let job = self.router.jobs.register("placement");
        self.keep(task::spawn(placement::run(self.host.clone(), job)));
        let majority = self.majority.clone().watch(self.router.clone());
        self.keep(task::spawn(majority));
        let limits = &self.options.limits;
        if let Some(interval) = limits.balance_leaders_every {
            let job = self.router.jobs.register("leader-balance");
            let balancing =
                super::cluster::leader_balance::run(Arc::downgrade(self), interval, job);
            self.keep(task::spawn(balancing));
        }
        let interval = keepalive::interval(limits.abandon_after, limits.release_after);
        self.keep(task::spawn(keepalive::run(
            self.router.groups.clone(),
            interval,
            self.router.jobs.clone(),
        )));
        let (host, exclusion) = (self.host.clone(), self.exclusion.clone());
        let first = self.options.first_peers();
        let following = follow_directory::run(host, transport.clone(), exclusion, first);
        self.keep(task::spawn(following));
        if !self.identity.node.is_gateway() {
            self.keep(task::spawn(committed_file::run(self.host.clone())));
            self.keep(task::spawn(forgotten_replicas::run(
                self.host.clone(),
                transport.clone(),
            )));
        }
        let (router, identity) = (self.router.clone(), self.identity.clone());
        let (options, in_cluster) = (self.options.clone(), self.in_cluster.clone());
        let (exclusion, peers) = (self.exclusion.clone(), transport.peers());
        let (host, known) = (self.host.clone(), transport.boots().known_nodes());
        self.keep(task::spawn(async move {
            let presence = options.presence.clone();
            match options.cluster {
                Some(Cluster::Join(_)) if identity.node.is_gateway() => {
                    joining::know_groups(&router).await;
                }
                Some(Cluster::Join(_)) => {
                    let first = options.first_peers().into_iter().chain(known).collect();
                    let excluded = exclusion.clone();
                    joining::join(router.clone(), identity, first, presence, peers, excluded).await;
                    if let Some(wanted) = options.replicas
                        && let Err(error) = replicas::choose_at_start(&router, wanted).await
                    {
                        tracing::debug!(%error, "could not compare the replica count with the cluster's");
                    }
                }
                _ => {
                    founding::found_together(&host).await;
                    joining::present(&router, &identity, &presence).await;
                }
            }
            if exclusion.reason().is_none() {
                in_cluster.store(true, Ordering::Release);
            }
        }));
    }

    /// The status of the cluster's drives, and the commands that change them.
    pub fn drives(&self) -> &Arc<DriveManager> {
        &self.drives
    }

    /// The API that a gateway calls.
    pub fn kv(&self) -> Kv {
        self.kv.clone()
    }

    /// The same on all nodes and gateways of a store. A restored backup has a new one.
    pub fn cluster_id(&self) -> u128 {
        self.identity.cluster
    }

    /// Resolves when the log has failed permanently. The process must exit, and recovers at its
    /// next start.
    pub fn failed(&self) -> impl Future<Output = LogError> + Send + 'static {
        self.log.failed()
    }

    // ---- on-demand maintenance ----

    /// Writes a checkpoint of every group; durable when it returns.
    pub async fn checkpoint_now(&self) -> Result<(), KvError> {
        let made = self
            .router
            .groups
            .all()
            .map(|group| async move { checkpoint::make(&group).await });
        join_all(made).await.into_iter().collect()
    }

    /// Runs one full round of compaction: empties and deletes every segment that is worth
    /// compacting.
    pub async fn compact_now(&self) -> Result<(), KvError> {
        for group in self.router.groups.all() {
            group
                .replica
                .forget_all()
                .map_err(minikv_storage::engine::unreadable)?;
        }
        self.compact_on_request(Goal::Balanced).await
    }

    /// Abandons, expires and releases everything that is due by now.
    pub async fn sweep_now(&self) -> Result<(), KvError> {
        while sweep::round(&self.router, &self.sweep_limits()).await? == JobProgress::Busy {}
        Ok(())
    }

    /// Expires everything that is due under the lifecycle rules.
    pub(crate) async fn expire_now(&self) -> Result<(), KvError> {
        match &self.walker {
            Some(walker) => walker.round(&self.router).await,
            None => Ok(()),
        }
    }

    pub(super) fn sweep_limits(&self) -> SweepLimits {
        let limits = &self.options.limits;
        // On a nearly full disk, release space as soon as all readers are known.
        let soonest = match self.transport {
            None => Duration::ZERO,
            Some(_) => keepalive::heard_within(keepalive::interval(
                limits.abandon_after,
                limits.release_after,
            )),
        };
        SweepLimits {
            abandon_after: limits.abandon_after,
            release_after: if self.log.room().is_low() || self.leads_a_full_member() {
                soonest.min(limits.release_after)
            } else if self.drives.needs_early_release() {
                // Drives can stay nearly full for years, so a reader may miss one report.
                (2 * soonest + Duration::from_secs(1)).min(limits.release_after)
            } else {
                limits.release_after
            },
            upload_expiry: limits.upload_expiry,
            session_idle: limits.session_idle,
        }
    }

    /// Whether this node leads a group in which a member's disk is full. Only the leader releases
    /// chunks, so it must release them early on that member's behalf.
    fn leads_a_full_member(&self) -> bool {
        let mut rafts = self.router.groups.all().filter_map(|group| group.raft());
        rafts.any(|raft| raft.has_full_member())
    }

    /// Removes the locations that have been unreferenced for `FORGET_AFTER`, in every group. An
    /// error in one group does not delay the others.
    pub(super) fn forget_due(&self) -> Result<(), KvError> {
        let mut result = Ok(());
        for group in self.router.groups.all() {
            result = result.and(group.replica.forget_due());
        }
        result.map_err(minikv_storage::engine::unreadable)
    }

    // ---- shutdown ----

    /// Writes checkpoints, as far as the deadline and free space allow, and closes the node. The
    /// next start then replays nothing. Requests must have finished: further proposals are
    /// rejected.
    pub fn shutdown(&self, deadline: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if self.stopping.swap(true, Ordering::AcqRel) {
                return;
            }
            self.router.groups.begin_shutdown();
            let timeout = deadline.min(LEADERSHIP_TRANSFER_TIMEOUT);
            let save_time = async {
                if let Some(file) = self.time_file.get() {
                    file.save_at_shutdown(timeout).await;
                }
            };
            join(self.transfer_leaderships(timeout), save_time).await;
            for task in self.tasks.lock().drain(..) {
                task.abort();
            }
            self.router.jobs.stop();
            self.host.close();
            let written = clock::timeout(deadline, async {
                self.router.background.wait_until_done().await;
                // If the disk is nearly full, checkpoints would use up reserved space only to
                // shorten the next start.
                let room = self
                    .log
                    .measure_room()
                    .map_err(minikv_cluster::store::log_failed)?;
                if room.free < 2 * self.log.overlay_budget() {
                    return Err(KvError::NoRoom("the disk is full".to_owned()));
                }
                self.checkpoint_now().await
            });
            let written = written.await;
            match written {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    tracing::warn!(%error, "could not write all checkpoints; the next start will replay the log")
                }
                Err(_) => {
                    tracing::warn!("checkpoints timed out; the next start will replay the log")
                }
            }
            self.merger.close();
            stop_groups(&self.router.groups).await;
            self.close_transport();
            self.drives.close();
            if let Err(error) = self.log.close().await {
                tracing::warn!(%error, "the log was not closed cleanly");
            } else if let Err(error) = self.save_complete_copies().await {
                tracing::info!(%error, "cannot record which copies are complete; the next start checks them");
            }
            *self.lock.lock() = None;
        })
    }

    async fn transfer_leaderships(&self, timeout: Duration) {
        let led = self.router.groups.all().filter(|group| group.leads());
        let transferred = led.map(|group| async move {
            let Some(raft) = group.raft() else { return };
            let members = raft.recent_members();
            let mut others = members.voters.last().cloned().unwrap_or_default();
            others.remove(&group.replica.node.0);
            if !others.is_empty() && !raft.transfer_leadership(&others, timeout).await {
                tracing::debug!(group = %group.id, "no other member became leader");
            }
        });
        join_all(transferred).await;
    }

    fn close_transport(&self) {
        if let Some(transport) = &self.transport {
            transport.close();
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.close_transport();
        for task in self.tasks.lock().drain(..) {
            task.abort();
        }
        self.router.jobs.stop();
        self.host.close();
        self.drives.close();
        self.merger.close();
    }
}

/// Stops Raft in every group.
pub(super) async fn stop_groups(groups: &Registry) {
    let stopped = groups.all().map(|group| async move {
        let raft = group.raft();
        group.set_raft(None);
        group.set_status(MemberStatus::Starting);
        if let Some(raft) = raft {
            raft.stop().await;
        }
    });
    join_all(stopped).await;
}

/// Stops all groups once `excluded` resolves. The node then neither participates nor serves
/// requests.
async fn stop_groups_when(router: Arc<Router>, excluded: impl Future<Output = String>) {
    let why = excluded.await;
    for group in router.groups.all() {
        group.set_status(MemberStatus::Refused(why.clone()));
        let raft = group.raft();
        group.set_raft(None);
        if let Some(raft) = raft {
            raft.stop().await;
        }
    }
}
