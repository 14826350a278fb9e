//! Collects what the summary is computed from.
//!
//! Always true: everything is requested at once, and what needs a quorum is abandoned soon after the
//! nodes' reports show that there is none.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{BoxFuture, Either, Shared};
use futures::{FutureExt, join};
use minikv_base::env::task::race;
use minikv_cluster::kv::{KvError, Usage};
use minikv_model::object::moving::MoveReport;
use minikv_node::drives::{ErasureOverview, Freshness, SpaceProjection};
use minikv_proto::control::Condition;
use minikv_service::ops::move_ledger;
use minikv_service::ops::replication::first_links;
use minikv_service::outbound::dropped::DroppedEvents;
use minikv_service::outbound::progress::DeliveryStatus;
use minikv_service::outbound::targets::deliveries;
use parking_lot::Mutex;

use crate::backup_record::BackupStatus;
use crate::cluster_status::ClusterStatus;
use crate::health::Check;
use crate::standby_record::StandbyLag;
use crate::{HttpState, backup_history, standbys};

/// How long to wait for the rest, once the nodes have reported.
const WAIT: Duration = Duration::from_secs(10);
const WAIT_WITHOUT_QUORUM: Duration = Duration::from_millis(200);

pub(super) struct StoreFacts {
    pub now_ms: u64,
    /// A single node is a cluster of one.
    pub cluster: ClusterStatus,
    pub initial_nodes: usize,
    /// How many more nodes, and zones, the replicas can lose.
    pub replica_tolerance: (u32, u32),
    /// The entries that each replica lacks if it is behind, by group and node.
    pub lag: BTreeMap<(u16, u64), u64>,
    pub conditions: BTreeMap<u64, Condition>,
    /// Those of this server.
    pub checks: Vec<Check>,
    /// Whether the cluster rejects this server. Otherwise its check `cluster` fails only without a majority.
    pub is_refused: bool,
    pub has_drives: bool,
    pub erasure: Option<ErasureOverview>,
    pub projection: SpaceProjection,
    /// That of all users, and that of the audit trail.
    pub usage: Option<(Usage, Usage)>,
    pub backup: Option<BackupStatus>,
    pub standbys: Option<Vec<StandbyLag>>,
    pub targets: Vec<(String, DeliveryStatus, Option<DroppedEvents>)>,
    /// The site, status and number of rejected versions of each replication link.
    pub links: Vec<(String, DeliveryStatus, bool)>,
    /// With its time.
    pub move_report: Option<(MoveReport, u64)>,
    /// What could not be read, and why.
    pub unread: Vec<String>,
}

/// Reads with a common deadline, and notes what failed.
struct FactReader<'a> {
    deadline: Shared<BoxFuture<'a, ()>>,
    unread: Mutex<Vec<String>>,
}

impl FactReader<'_> {
    async fn read<T, E: ToString>(
        &self,
        what: &str,
        read: BoxFuture<'_, Result<T, E>>,
    ) -> Option<T> {
        let why = match race(read, self.deadline.clone()).await {
            Either::Left(Ok(value)) => return Some(value),
            Either::Left(Err(error)) => error.to_string(),
            Either::Right(_) => "timed out".to_owned(),
        };
        self.unread.lock().push(format!("{what} ({why})"));
        None
    }
}

impl StoreFacts {
    /// Fails only if this server has never learned which nodes there are.
    pub fn collect(
        state: &HttpState,
        freshness: Freshness,
    ) -> BoxFuture<'_, Result<StoreFacts, KvError>> {
        Box::pin(async move {
            let node = state.probes.node();
            let overview = node.checked_overview().shared();
            let deadline = overview.clone().then(|overview| {
                let has_quorum = overview
                    .map(|checked| checked.overview)
                    .is_ok_and(|all| all.quorum && all.groups.iter().all(|group| group.quorum));
                tokio::time::sleep(if has_quorum {
                    WAIT
                } else {
                    WAIT_WITHOUT_QUORUM
                })
            });
            let reader = FactReader {
                deadline: deadline.boxed().shared(),
                unread: Mutex::default(),
            };
            let has_drives = node.drives().has_drives();
            let erasure = async {
                let read = has_drives.then(|| node.drives().overview_with(freshness))?;
                reader.read("the drives", read).await
            };
            let (
                overview,
                conditions,
                mut erasure,
                usage,
                backup,
                standbys,
                targets,
                links,
                move_report,
            ) = join!(
                overview,
                node.conditions(),
                erasure,
                reader.read("the usage", node.store_usage()),
                reader.read("the backups", backup_history::read(state).boxed()),
                reader.read("the standbys", standbys::read(state).boxed()),
                reader.read(
                    "the event targets",
                    deliveries(state.operations.outbound()).boxed()
                ),
                reader.read("replication", first_links(&state.operations).boxed()),
                reader.read("the move", move_ledger::report(node.kv())),
            );
            let overview = overview?;
            if let Some(erasure) = &mut erasure {
                erasure.limit_to_replicas(overview.node_tolerance());
            }
            Ok(StoreFacts {
                now_ms: state.operations.now_ms(),
                replica_tolerance: (overview.node_tolerance(), overview.zone_tolerance()),
                cluster: ClusterStatus::of(node, &[], overview.overview),
                lag: overview.lag,
                initial_nodes: state.probes.initial_nodes,
                projection: erasure
                    .as_ref()
                    .map(|erasure| erasure.project(&conditions))
                    .unwrap_or_default(),
                conditions,
                checks: state.probes.checks(),
                is_refused: node.refused().is_some(),
                has_drives,
                erasure,
                usage,
                backup,
                standbys,
                targets: targets.unwrap_or_default(),
                links: links.unwrap_or_default(),
                move_report: move_report.flatten(),
                unread: reader.unread.into_inner(),
            })
        })
    }

    pub fn has_quorum(&self) -> bool {
        self.cluster.quorum && self.cluster.groups.iter().all(|group| group.quorum)
    }

    /// Whether there are drives whose state is unknown.
    pub(crate) fn lacks_drives(&self) -> bool {
        self.has_drives && self.erasure.is_none()
    }

    /// Removed nodes keep their rows, so they are not mistaken for these. A replaced node and its
    /// successor count once.
    pub(crate) fn never_joined(&self) -> usize {
        let addresses = self.cluster.nodes.iter().map(|node| &node.address);
        self.initial_nodes
            .saturating_sub(std::collections::BTreeSet::from_iter(addresses).len())
    }
}
