//! Raises the cluster version, after which entries may contain data that older builds cannot read
//! (`state::cluster_version`).
//!
//! ```text
//!   query each node's version ── group 0: upgrade started ── each node locks out older builds ── group 0: upgrade done
//! ```
//! The version is raised on an operator's request, or automatically a day after all nodes run the
//! newer build and no older standby has reported. Until then, the older build can be restored. A
//! standalone node raises it only as far as a request needs, or on an operator's request. A new
//! cluster has no older build to roll back to, so it starts at the newest version that its founders
//! support.
//!
//! Always true:
//! * once the version is raised, no node in the cluster can run an older build, because each has
//!   already recorded that on its disk;
//! * a node that joins during an upgrade is checked too, either here or by the node that admits it,
//!   which rereads the version afterward;
//! * the node that raises the version may stop at any point. The next leader of group 0 resumes the
//!   upgrade.
//!
//! Elsewhere: versions up to `ClusterVersion::OLDEST`, which a store reaches by itself (`migration`).

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::future::join_all;
use minikv_base::env::{clock, task};
use minikv_base::ids::{GroupId, NodeId};
use minikv_base::jobs::{Job, JobError};
use minikv_base::types::KvError;
use minikv_cluster::group::cluster_cache::{ClusterState, node_state};
use minikv_cluster::replica::peers::PeerError;
use minikv_proto::entry as wire;
use minikv_proto::peer::{self, peer_request, reply};
use minikv_proto::row::{self, NodeState};
use minikv_state::apply_result::{ApplyResult, TryAgain};
use minikv_state::cluster_version::{ClusterVersion, KEY, TABLE, VersionRow};
use minikv_state::entry::Body;
use prost::Message;

use super::drain_and_remove::ClusterError;
use super::hosting::GroupHost;
use super::{HostError, joining};
use crate::Node;
use crate::boot::identity;

const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The timeout for a node's response. The node writes to its disk four times before it responds.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// The rollback window for the older build.
const MAY_RETURN_MS: u64 = 24 * 3600 * 1000;
/// How long a new cluster waits for all its founders to report their versions.
const FOUNDERS_TIMEOUT: Duration = Duration::from_secs(10);
const FOUNDERS_RETRY_DELAY: Duration = Duration::from_millis(100);
/// The maximum number of attempts. The row may change between the read and the write, and nodes may
/// join.
const MAX_TRIES: usize = 16;

/// The cluster version, and the upgrade that is pending.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VersionStatus {
    pub current: ClusterVersion,
    /// The newest version that this build reads. An upgrade is pending if it is above `current`.
    pub supported: ClusterVersion,
    /// When the version rises without an operator, in milliseconds since 1970. `None`: not scheduled, or not known on this node.
    pub automatic_at_ms: Option<u64>,
}

impl VersionStatus {
    /// Builds the status from the version row. `row` is `None` if it could not be read.
    pub(super) fn of(host: &GroupHost, row: Option<&VersionRow>) -> VersionStatus {
        let cached = host.router.cluster_cache.version();
        let current = row.map_or(cached, |row| row.version().max(cached));
        let scheduled = row.filter(|known| known.row.readable > current.0);
        VersionStatus {
            current,
            supported: host.options.newest_version,
            automatic_at_ms: scheduled.map(|known| known.row.readable_since_ms + MAY_RETURN_MS),
        }
    }
}

impl Node {
    /// The cluster version as this node knows it. Sends no request.
    pub fn version_status(&self) -> VersionStatus {
        let directory = self.router.groups.find(GroupId::DIRECTORY);
        // An unreadable row is reported as damage of group 0.
        let row = directory.and_then(|group| VersionRow::read(&*group.replica.view()).ok());
        VersionStatus::of(&self.host, row.as_ref())
    }

    /// Restarts the day before an automatic upgrade, if that would stop a standby that reads no
    /// version above `newest`.
    pub fn postpone_upgrade(&self, newest: ClusterVersion) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move {
            let cache = &self.host.router.cluster_cache;
            if self.host.options.newest_version <= cache.version().max(newest) {
                return Ok(());
            }
            let (known, _) = read(&self.host).await?;
            if let Some(now_ms) = cache.clock().trusted_ms()
                && known.row.readable > newest.0
            {
                let row = row::ClusterVersion {
                    readable_since_ms: now_ms,
                    ..known.row
                };
                // After a concurrent change, the standby's next report tries again.
                write(&self.host, row, known.revision).await?;
            }
            Ok(())
        })
    }
}

/// An automatic upgrade step, taken by the leader of group 0.
#[derive(Clone, PartialEq, Debug)]
enum Step {
    Nothing,
    /// Record the time since which all nodes have supported this version.
    Note(row::ClusterVersion),
    Raise,
}

/// Decides the next automatic step. `newest` is the newest version that all nodes support.
fn next_step(known: &VersionRow, newest: ClusterVersion, now_ms: u64) -> Step {
    let row = &known.row;
    let readable = match newest > known.version() {
        true => newest.0,
        false => 0,
    };
    if row.next > known.version().0 && readable >= row.next {
        // An earlier upgrade was interrupted.
        return Step::Raise;
    }
    if row.readable != readable || (row.next != 0 && readable < row.next) {
        return Step::Note(row::ClusterVersion {
            next: 0,
            readable,
            readable_since_ms: if readable == 0 { 0 } else { now_ms },
            ..*row
        });
    }
    match readable > 0 && now_ms.saturating_sub(row.readable_since_ms) >= MAY_RETURN_MS {
        true => Step::Raise,
        false => Step::Nothing,
    }
}

/// Manages the cluster version for as long as the node runs.
pub(crate) async fn run(host: Weak<GroupHost>, job: Job) {
    loop {
        let Some(cluster_cache) = host.upgrade().map(|host| host.router.cluster_cache.clone())
        else {
            return;
        };
        // A timeout is the usual case.
        let _ = clock::timeout(CHECK_INTERVAL, cluster_cache.wants_more()).await;
        drop(cluster_cache);
        let Some(host) = host.upgrade() else { return };
        job.report(look(&host).await.map_err(JobError::transient));
    }
}

/// Commits the version of a cluster that is about to be founded. No node can join meanwhile, so one entry is enough.
pub(super) async fn set_initial_version(
    host: &Arc<GroupHost>,
    founders: &[NodeId],
) -> Result<(), ClusterError> {
    let options = &host.options;
    let limit = options
        .max_initial_version
        .unwrap_or(options.newest_version);
    if limit <= ClusterVersion::FIRST {
        return Ok(());
    }
    let deadline = clock::now() + FOUNDERS_TIMEOUT;
    let version = loop {
        let reserved = async {
            let readable = newest_of_all(host, founders, ClusterVersion(0)).await?;
            let version = readable.min(limit);
            let kept = newest_of_all(host, founders, version).await?;
            Ok::<_, ClusterError>((kept >= version).then_some(version))
        };
        match reserved.await {
            Ok(Some(version)) => break version,
            Err(error) if founders.len() == 1 => return Err(error),
            // A majority is enough to found a cluster, and the missing founder may run an older build.
            _ if clock::now() >= deadline => {
                let oldest = options.oldest_version();
                if oldest < limit {
                    tracing::warn!(
                        "a founder did not respond, so the cluster starts at version {oldest}; run `minikv cluster upgrade` when it is up"
                    );
                }
                break oldest.min(limit);
            }
            _ => clock::sleep(FOUNDERS_RETRY_DELAY).await,
        }
    };
    let known = host.router.directory()?.query(VersionRow::read).await?;
    let row = row::ClusterVersion {
        version: version.0,
        initial: version.0,
        ..row::ClusterVersion::default()
    };
    if version > known.version() && !write(host, row, known.revision).await? {
        return Err(KvError::Unavailable(
            "the cluster version was changed concurrently".to_owned(),
        )
        .into());
    }
    host.router.cluster_cache.learn_version(version);
    Ok(())
}

async fn look(host: &Arc<GroupHost>) -> Result<(), ClusterError> {
    let cache = &host.router.cluster_cache;
    let directory = host.router.groups.find(GroupId::DIRECTORY);
    // Send no requests and read nothing while this build knows no newer version.
    let current = cache.version().max(ClusterVersion::OLDEST);
    if host.options.newest_version <= current || !directory.is_some_and(|one| one.leads()) {
        return Ok(());
    }
    let (known, nodes) = read(host).await?;
    cache.learn_version(known.version());
    if nodes == [host.identity.node] {
        // Raise the version no further than needed: every step locks out another build that the
        // operator may want to roll back to.
        let wanted = cache.wanted_version();
        if wanted > known.version() {
            raise(host, Some(wanted)).await?;
        }
        return Ok(());
    }
    let newest = newest_of_all(host, &nodes, ClusterVersion(0)).await?;
    let Some(now_ms) = cache.clock().trusted_ms() else {
        return Ok(());
    };
    match next_step(&known, newest, now_ms) {
        Step::Nothing => {}
        Step::Note(row) => _ = write(host, row, known.revision).await?,
        Step::Raise => _ = raise(host, None).await?,
    }
    Ok(())
}

/// Raises the version to the newest one that all nodes can read, but not above `limit`. Returns the
/// resulting version.
pub(crate) fn raise(
    host: &Arc<GroupHost>,
    limit: Option<ClusterVersion>,
) -> BoxFuture<'_, Result<ClusterVersion, ClusterError>> {
    Box::pin(async move {
        for _ in 0..MAX_TRIES {
            let (known, nodes) = read(host).await?;
            if limit.is_some_and(|limit| limit <= known.version()) {
                host.router.cluster_cache.learn_version(known.version());
                return Ok(known.version());
            }
            let all = versions_of(host, &nodes, ClusterVersion(0)).await?;
            let newest = all.iter().map(|(_, version)| *version).max();
            let Some((oldest, to)) = all.into_iter().min_by_key(|(_, version)| *version) else {
                return Err(
                    KvError::Unavailable("the cluster is not founded yet".to_owned()).into(),
                );
            };
            if to <= known.version() {
                host.router.cluster_cache.learn_version(known.version());
                return match newest > Some(to) {
                    true => Err(too_old(host, oldest, to, newest.unwrap_or(to))),
                    false => Ok(known.version()),
                };
            }
            let to = limit.map_or(to, |limit| to.min(limit));
            let next = row::ClusterVersion {
                next: to.0,
                ..known.row
            };
            if next != known.row {
                // Read again: `nodes` must include every node that joined without being checked for
                // this version.
                write(host, next, known.revision).await?;
                continue;
            }
            if newest_of_all(host, &nodes, to).await? < to {
                continue;
            }
            let raised = row::ClusterVersion {
                version: to.0,
                initial: known.row.initial,
                ..row::ClusterVersion::default()
            };
            if write(host, raised, known.revision).await? {
                tracing::info!(
                    version = to.0,
                    "raised the cluster version; older builds can no longer run in this cluster"
                );
                host.router.cluster_cache.learn_version(to);
                return Ok(to);
            }
        }
        Err(KvError::Unavailable("the cluster is changing too quickly".to_owned()).into())
    })
}

/// Admits a node if it supports the cluster's version.
pub(crate) async fn admit(
    host: &Arc<GroupHost>,
    asked: row::Node,
) -> Result<peer::Joined, HostError> {
    let node = NodeId(asked.id);
    let mut kept = ClusterVersion::FIRST;
    let mut admitted = None;
    loop {
        let (known, _) = read(host).await?;
        let needed = known.to_join().max(host.options.oldest_version());
        if needed > kept {
            let newest = version_of(host, node, needed).await?;
            if newest < needed {
                remove(host, &asked).await?;
                return Ok(peer::Joined {
                    node: None,
                    refused: format!(
                        "node {}: this minikv reads cluster version {newest}, and the cluster has {needed}; start the minikv \
                         that its other nodes run, with an empty data directory",
                        node.0
                    ),
                });
            }
            kept = needed;
        } else if let Some(joined) = admitted {
            return Ok(joined);
        } else {
            let joined = joining::admit(&host.router, asked.clone()).await?;
            if !joined.refused.is_empty() {
                return Ok(joined);
            }
            admitted = Some(joined);
        }
    }
}

/// Locks builds that do not support `version` out of this node's disk. Returns the newest version
/// that this build supports; if that is older than `version`, nothing was changed.
pub(super) async fn keep(
    host: &Arc<GroupHost>,
    version: ClusterVersion,
) -> Result<ClusterVersion, HostError> {
    let newest = host.options.newest_version;
    if version > ClusterVersion::FIRST && version <= newest {
        let (storage, host) = (&host.storage, host.clone());
        // Run on a dedicated thread, because this writes files.
        let kept = task::spawn_thread("version", async move {
            // Small files are written by one task at a time.
            let _alone = host.listed.lock().await;
            identity::raise_format(&*host.storage.disk, &host.options.data_dir, version).await
        });
        kept.await??;
        storage.use_formats_of(version);
    }
    Ok(newest)
}

/// Whether an upgrade queries this node. A node that has an ID but is not running yet is instead
/// checked when it joins.
fn is_asked(node: &row::Node) -> bool {
    matches!(node_state(node), NodeState::Active | NodeState::Draining)
}

/// The version row in group 0, and the cluster's nodes.
pub(crate) async fn read(host: &Arc<GroupHost>) -> Result<(VersionRow, Vec<NodeId>), KvError> {
    let directory = host.router.directory()?;
    let read = directory.query(|view| {
        let known = ClusterState::read(view)?;
        let nodes = known.nodes.values().filter(|node| is_asked(node));
        let nodes = nodes.map(|node| NodeId(node.id)).collect();
        Ok((VersionRow::read(view)?, nodes))
    });
    read.await
}

/// Writes the version row. Returns `false` if the row has changed since `revision`.
pub(crate) async fn write(
    host: &GroupHost,
    row: row::ClusterVersion,
    revision: u64,
) -> Result<bool, KvError> {
    let body = Body::PutOpaque(wire::PutOpaque {
        table: u32::from(TABLE),
        key: Bytes::from_static(KEY),
        value: Some(row.encode_to_vec().into()),
        revision,
    });
    match host.router.directory()?.propose_idempotent(body).await? {
        ApplyResult::Done(_) => Ok(true),
        ApplyResult::TryAgain(TryAgain::StaleEpoch(_)) => Ok(false),
        other => Err(KvError::Unavailable(format!("group 0: {other}"))),
    }
}

/// The newest version that a node supports. If `keep` is not 0, the node also locks out builds that
/// do not support that version (see the function `keep`).
async fn version_of(
    host: &Arc<GroupHost>,
    node: NodeId,
    keep: ClusterVersion,
) -> Result<ClusterVersion, HostError> {
    if node == host.identity.node {
        return self::keep(host, keep).await;
    }
    let failed = |why: &str| PeerError::other(node, why);
    let Some(peers) = &host.peers else {
        return Err(failed("this node has no peers").into());
    };
    let question = peer_request::What::Versions(peer::Versions { keep: keep.0 });
    let answer = peers.ask(node, GroupId::DIRECTORY, question, ANSWER_TIMEOUT);
    match answer.await? {
        reply::What::Versions(versions) => Ok(ClusterVersion(versions.newest)),
        _ => Err(failed("it sent an unexpected response").into()),
    }
}

async fn versions_of(
    host: &Arc<GroupHost>,
    nodes: &[NodeId],
    keep: ClusterVersion,
) -> Result<Vec<(NodeId, ClusterVersion)>, ClusterError> {
    let asked = nodes.iter().map(|node| async move {
        let version = version_of(host, *node, keep).await;
        let no_answer = |error: HostError| ClusterError::NoVersion {
            node: node.0,
            why: error.to_string(),
        };
        Ok((*node, version.map_err(no_answer)?))
    });
    let versions: Result<Vec<_>, ClusterError> = join_all(asked).await.into_iter().collect();
    let mut versions = versions?;
    // A gateway has no disk to lock older builds out of.
    let gateways = host.gateways.present().into_iter();
    versions.extend(gateways.map(|gateway| (NodeId(gateway.id), gateway.reads)));
    Ok(versions)
}

fn too_old(
    host: &GroupHost,
    oldest: NodeId,
    reads: ClusterVersion,
    newest: ClusterVersion,
) -> ClusterError {
    let node = oldest.0;
    let mut gateways = host.gateways.present().into_iter();
    match gateways.find(|gateway| gateway.id == node) {
        Some(gateway) => ClusterError::OldGateway {
            address: gateway.address,
            reads,
            newest,
        },
        None => ClusterError::OldBuild {
            node,
            reads,
            newest,
        },
    }
}

/// The newest version that all of `nodes` can read.
async fn newest_of_all(
    host: &Arc<GroupHost>,
    nodes: &[NodeId],
    keep: ClusterVersion,
) -> Result<ClusterVersion, ClusterError> {
    let versions = versions_of(host, nodes, keep).await?.into_iter();
    let oldest = versions.map(|(_, version)| version).min();
    Ok(oldest.unwrap_or(ClusterVersion::FIRST))
}

/// Removes a node that was admitted while the version rose above what it supports. It has no data
/// yet.
async fn remove(host: &GroupHost, asked: &row::Node) -> Result<(), KvError> {
    let directory = host.router.directory()?;
    for _ in 0..MAX_TRIES {
        let known = directory.query(ClusterState::read).await?;
        let this_disk = |node: &&row::Node| !node.join.is_empty() && node.join == asked.join;
        let node = known.nodes.get(&asked.id).filter(this_disk);
        let Some(node) = node.filter(|node| node_state(node) != NodeState::Gone) else {
            return Ok(());
        };
        let gone = Body::SetNodeState(wire::SetNodeState {
            node: node.id,
            revision: node.revision,
            state: NodeState::Gone as i32,
            forced: true,
        });
        directory.propose_idempotent(gone).await?;
    }
    Err(KvError::Unavailable(
        "the node's state is changing too quickly".to_owned(),
    ))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_sim::{SimDisk, run};

    use super::*;
    use crate::tests::cluster::Nodes;
    use crate::tests::simulated;
    use crate::{NodeOptions, StartError};

    const NEXT: ClusterVersion = ClusterVersion(ClusterVersion::NEWEST.0 + 1);

    fn known(version: u32, next: u32, readable: u32, readable_since_ms: u64) -> VersionRow {
        VersionRow {
            row: row::ClusterVersion {
                version,
                next,
                readable,
                readable_since_ms,
                initial: 0,
            },
            revision: 1,
        }
    }

    fn noted(version: u32, readable: u32, readable_since_ms: u64) -> Step {
        Step::Note(known(version, 0, readable, readable_since_ms).row)
    }

    /// The older build can be restored for a day. Rolling back restarts that day.
    #[test]
    fn version_rises_a_day_after_all_nodes_support_it() {
        let (one, two, three) = (ClusterVersion(1), ClusterVersion(2), ClusterVersion(3));
        let day = MAY_RETURN_MS;
        assert_eq!(next_step(&known(0, 0, 0, 0), one, 5), Step::Nothing);
        assert_eq!(next_step(&known(0, 0, 0, 0), two, 5), noted(0, 2, 5));
        assert_eq!(next_step(&known(0, 0, 2, 5), two, day), Step::Nothing);
        assert_eq!(next_step(&known(0, 0, 2, 5), one, day), noted(0, 0, 0));
        assert_eq!(next_step(&known(0, 0, 2, 5), three, day), noted(0, 3, day));
        assert_eq!(next_step(&known(0, 0, 2, 5), two, day + 5), Step::Raise);
        assert_eq!(next_step(&known(2, 0, 0, 0), two, day), Step::Nothing);
    }

    /// An operator requested the upgrade, and the node that ran it has stopped.
    #[test]
    fn interrupted_upgrade_resumes_if_all_nodes_still_support_it() {
        let (one, two) = (ClusterVersion(1), ClusterVersion(2));
        assert_eq!(next_step(&known(1, 2, 0, 0), two, 5), Step::Raise);
        assert_eq!(next_step(&known(1, 2, 0, 0), one, 5), noted(1, 0, 0));
    }

    /// There is no other node to query or wait for.
    #[test]
    fn standalone_node_raises_the_version_on_demand() {
        let (one, two) = (ClusterVersion::NEWEST, NEXT);
        let options = |newest_version| {
            let mut options = NodeOptions::new("/data");
            options.newest_version = newest_version;
            options.max_initial_version = Some(one);
            options.data_groups = 1;
            options.limits.segment_bytes = Some(512 << 10);
            options.limits.overlay_bytes = 1 << 20;
            options
        };
        run(1, async move {
            let disk = SimDisk::new(1);
            disk.plant_dir("/").unwrap();
            let node = Node::start(disk.env(), options(two)).await.unwrap();
            clock::sleep(3 * CHECK_INTERVAL).await;
            assert_eq!(node.cluster_version(), one, "nothing needed more");
            node.shutdown(Duration::from_secs(5)).await;
            for build in [one, two] {
                let node = Node::start(disk.env(), options(build)).await.unwrap();
                if build == two {
                    assert!(!node.router.cluster_cache.may_write(two));
                    clock::sleep(Duration::from_secs(1)).await;
                    assert!(node.router.cluster_cache.may_write(two));
                }
                node.shutdown(Duration::from_secs(5)).await;
            }
            let refused = Node::start(disk.env(), options(one)).await.err();
            assert!(matches!(refused, Some(StartError::NewerFormat { .. })));
        });
    }

    fn build(newest_version: ClusterVersion) -> NodeOptions {
        NodeOptions {
            newest_version,
            ..simulated::options()
        }
    }

    #[test]
    fn new_store_starts_at_the_newest_version_and_rejects_older_builds() {
        run(2, async {
            let (disk, newest) = (simulated::disk(2), ClusterVersion::NEWEST);
            for _ in 0..2 {
                let node = Node::start(disk.env(), build(newest)).await.unwrap();
                assert_eq!(node.version_status().current, newest);
                node.shutdown(Duration::from_secs(5)).await;
            }
            let refused = Node::start(disk.env(), build(ClusterVersion(5)))
                .await
                .err();
            assert!(matches!(refused, Some(StartError::NewerFormat { .. })));
        });
    }

    #[test]
    fn new_cluster_starts_at_the_newest_version_that_all_founders_read() {
        for third in [NEXT, ClusterVersion::NEWEST] {
            run(3, async move {
                let set_build = |options: &mut NodeOptions| {
                    let is_third = options.cluster.as_ref().unwrap().ids().1 == 3;
                    options.newest_version = if is_third { third } else { NEXT };
                };
                let nodes = Nodes::start(3, 3, |_| {}, set_build).await;
                for node in 1..=3 {
                    assert_eq!(nodes.node(node).version_status().current, third);
                }
            });
        }
    }

    #[test]
    fn existing_store_can_roll_back_until_the_operator_upgrades_it() {
        run(4, async {
            let (disk, old) = (simulated::disk(4), ClusterVersion::NEWEST);
            for newest in [old, NEXT, old] {
                let node = Node::start(disk.env(), build(newest)).await.unwrap();
                clock::sleep(2 * CHECK_INTERVAL).await;
                let status = node.version_status();
                assert_eq!((status.current, status.supported), (old, newest));
                node.shutdown(Duration::from_secs(5)).await;
            }
            let node = Node::start(disk.env(), build(NEXT)).await.unwrap();
            assert_eq!(node.upgrade_cluster().await.unwrap(), NEXT);
        });
    }

    /// Three nodes that all support the next version, after they have noticed that.
    async fn with_a_pending_upgrade() -> Nodes {
        let upgraded = |options: &mut NodeOptions| {
            options.newest_version = NEXT;
            options.max_initial_version = Some(ClusterVersion::NEWEST);
        };
        let nodes = Nodes::start(5, 3, |_| {}, upgraded).await;
        clock::sleep(CHECK_INTERVAL + Duration::from_secs(5)).await;
        nodes
    }

    #[test]
    #[ignore = "slow"]
    fn only_an_older_standby_postpones_the_automatic_upgrade() {
        run(5, async {
            let nodes = with_a_pending_upgrade().await;
            let node = nodes.node(2);
            let planned = node.version_status().automatic_at_ms.unwrap();
            for (newest, is_postponed) in [(NEXT, false), (ClusterVersion::NEWEST, true)] {
                node.postpone_upgrade(newest).await.unwrap();
                clock::sleep(Duration::from_secs(1)).await;
                let now_planned = node.version_status().automatic_at_ms.unwrap();
                assert_eq!(now_planned > planned, is_postponed);
            }
        });
    }

    #[test]
    #[ignore = "slow"]
    fn pending_upgrade_is_scheduled_until_the_version_is_raised() {
        run(5, async {
            let nodes = with_a_pending_upgrade().await;
            let node = nodes.node(2);
            let status = node.version_status();
            assert_eq!(status.current, ClusterVersion::NEWEST);
            assert!(status.automatic_at_ms > Some(clock::wall_ms() + MAY_RETURN_MS / 2));
            // As the leader of group 0 does when that time has come.
            raise(&node.host, None).await.unwrap();
            clock::sleep(Duration::from_secs(5)).await;
            assert_eq!(node.version_status().automatic_at_ms, None);
        });
    }
}
