//! Raising the cluster version, after which entries may contain what older builds cannot read (`state::cluster_version`).
//!
//! ```text
//!   every node: what do you read? ── group 0: it is being raised ── every node: no older build may use my disk ── group 0: it is raised
//! ```
//! The operator asks for it, or it happens by itself a day after all nodes run the newer build: until then the older one may return.
//! A node that is alone raises it when something needs more.
//!
//! Always true:
//! * when the version has been raised, no node of the cluster can run an older build: each has noted that on its disk before;
//! * a node that joins meanwhile is asked, too: by this, or by the node that admits it, which looks at the version afterwards;
//! * whoever raises the version may stop at any point. The next leader of group 0 goes on.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use minikv_proto::entry as wire;
use minikv_proto::peer::{self, ask, reply};
use minikv_proto::row::{self, NodeState};
use prost::Message;

use super::hosting::GroupHost;
use super::operator::ClusterError;
use super::{HostError, joining};
use crate::env::{clock, task};
use crate::group::cluster_cache::{ClusterState, node_state};
use crate::ids::{GroupId, NodeId};
use crate::jobs::{Job, JobError};
use crate::node::boot::identity;
use crate::replica::peers::PeerError;
use crate::state::answer::{Answer, TryAgain};
use crate::state::cluster_version::{ClusterVersion, KEY, TABLE, VersionRow};
use crate::state::entry::Body;
use crate::types::KvError;

const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// A node writes four times to its disk before it answers.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// The older build may return for so long.
const MAY_RETURN_MS: u64 = 24 * 3600 * 1000;
/// The row may change between reading and writing it, and nodes may join.
const MAX_TRIES: usize = 16;

/// What the leader of group 0 does about the version on its own account.
#[derive(Clone, PartialEq, Debug)]
enum Step {
    Nothing,
    /// Note since when all nodes can read this version.
    Note(row::ClusterVersion),
    Raise,
}

/// `newest`: what all nodes can read.
fn next_step(known: &VersionRow, newest: ClusterVersion, now_ms: u64) -> Step {
    let row = &known.row;
    let readable = match newest > known.version() {
        true => newest.0,
        false => 0,
    };
    if row.next > known.version().0 && readable >= row.next {
        // Somebody began, and stopped.
        return Step::Raise;
    }
    if row.readable != readable || (row.next != 0 && readable < row.next) {
        return Step::Note(row::ClusterVersion {
            version: row.version,
            next: 0,
            readable,
            readable_since_ms: if readable == 0 { 0 } else { now_ms },
        });
    }
    match readable > 0 && now_ms.saturating_sub(row.readable_since_ms) >= MAY_RETURN_MS {
        true => Step::Raise,
        false => Step::Nothing,
    }
}

/// Looks after the version for as long as the node runs.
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

async fn look(host: &Arc<GroupHost>) -> Result<(), ClusterError> {
    let cache = &host.router.cluster_cache;
    let directory = host.router.groups.find(GroupId::DIRECTORY);
    // Nothing is asked or read as long as this build knows no newer version.
    if host.options.newest_version <= cache.version() || !directory.is_some_and(|one| one.leads()) {
        return Ok(());
    }
    let (known, nodes) = read(host).await?;
    cache.learn_version(known.version());
    if nodes == [host.identity.node] {
        return match cache.wanted_version() > known.version() {
            true => raise(host).await.map(drop),
            false => Ok(()),
        };
    }
    let newest = newest_of_all(host, &nodes, ClusterVersion(0)).await?;
    match next_step(&known, newest, cache.now_ms()) {
        Step::Nothing => {}
        Step::Note(row) => _ = write(host, row, known.revision).await?,
        Step::Raise => _ = raise(host).await?,
    }
    Ok(())
}

/// Raises the version as far as all nodes can read. Returns it.
pub(crate) async fn raise(host: &Arc<GroupHost>) -> Result<ClusterVersion, ClusterError> {
    for _ in 0..MAX_TRIES {
        let (known, nodes) = read(host).await?;
        let all = versions_of(host, &nodes, ClusterVersion(0)).await?;
        let newest = all.iter().map(|(_, version)| *version).max();
        let Some((oldest, to)) = all.into_iter().min_by_key(|(_, version)| *version) else {
            return Err(KvError::Unavailable("the cluster is not founded yet".to_owned()).into());
        };
        if to <= known.version() {
            host.router.cluster_cache.learn_version(known.version());
            return match newest > Some(to) {
                true => Err(too_old(host, oldest, to, newest.unwrap_or(to))),
                false => Ok(known.version()),
            };
        }
        let next = row::ClusterVersion {
            next: to.0,
            ..known.row
        };
        if next != known.row {
            // Read again: `nodes` must have everybody who joined without being asked for this version.
            write(host, next, known.revision).await?;
            continue;
        }
        if newest_of_all(host, &nodes, to).await? < to {
            continue;
        }
        let raised = row::ClusterVersion {
            version: to.0,
            ..row::ClusterVersion::default()
        };
        if write(host, raised, known.revision).await? {
            tracing::info!(
                version = to.0,
                "the cluster version was raised; older builds are refused"
            );
            host.router.cluster_cache.learn_version(to);
            return Ok(to);
        }
    }
    Err(KvError::Unavailable("the cluster changes too fast".to_owned()).into())
}

/// Admits a node that can read what entries may contain.
pub(crate) async fn admit(
    host: &Arc<GroupHost>,
    asked: row::Node,
) -> Result<peer::Joined, HostError> {
    let node = NodeId(asked.id);
    let mut kept = ClusterVersion::FIRST;
    let mut admitted = None;
    loop {
        let (known, _) = read(host).await?;
        let needed = known.to_join();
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

/// Keeps builds that do not read this version from this node's disk. Returns the newest version that this one reads; if that is
/// older, nothing has changed.
pub(crate) async fn keep(
    host: &Arc<GroupHost>,
    version: ClusterVersion,
) -> Result<ClusterVersion, HostError> {
    let newest = host.options.newest_version;
    if version > ClusterVersion::FIRST && version <= newest {
        let host = host.clone();
        // On a thread of its own, because it writes files.
        let kept = task::spawn_thread("version", async move {
            // Small files are written by one task at a time.
            let _alone = host.listed.lock().await;
            identity::raise_format(&*host.storage.disk, &host.options.data_dir, version).await
        });
        kept.await??;
    }
    Ok(newest)
}

/// A node that has an id and does not run yet is asked when it joins.
fn is_asked(node: &row::Node) -> bool {
    matches!(node_state(node), NodeState::Active | NodeState::Draining)
}

/// What group 0 has of the version, and the nodes of the cluster.
async fn read(host: &Arc<GroupHost>) -> Result<(VersionRow, Vec<NodeId>), KvError> {
    let directory = host.router.directory()?;
    let read = directory.query(|view| {
        let known = ClusterState::read(view)?;
        let nodes = known.nodes.values().filter(|node| is_asked(node));
        let nodes = nodes.map(|node| NodeId(node.id)).collect();
        Ok((VersionRow::read(view)?, nodes))
    });
    read.await
}

/// False: the row has changed meanwhile.
async fn write(host: &GroupHost, row: row::ClusterVersion, revision: u64) -> Result<bool, KvError> {
    let body = Body::PutOpaque(wire::PutOpaque {
        table: u32::from(TABLE),
        key: Bytes::from_static(KEY),
        value: Some(row.encode_to_vec().into()),
        revision,
    });
    match host.router.directory()?.propose_idempotent(body).await? {
        Answer::Done(_) => Ok(true),
        Answer::TryAgain(TryAgain::StaleEpoch(_)) => Ok(false),
        other => Err(KvError::Unavailable(format!("group 0: {other:?}"))),
    }
}

/// The newest version that a node reads. `keep`: see the function of this name. 0: it is only asked.
async fn version_of(
    host: &Arc<GroupHost>,
    node: NodeId,
    keep: ClusterVersion,
) -> Result<ClusterVersion, HostError> {
    if node == host.identity.node {
        return self::keep(host, keep).await;
    }
    let failed = |why: &str| PeerError {
        node,
        why: why.to_owned(),
    };
    let Some(peers) = &host.peers else {
        return Err(failed("this node has no peers").into());
    };
    let question = ask::What::Versions(peer::Versions { keep: keep.0 });
    let answer = peers.ask(node, GroupId::DIRECTORY, question, ANSWER_TIMEOUT);
    match answer.await? {
        reply::What::Versions(versions) => Ok(ClusterVersion(versions.newest)),
        _ => Err(failed("it answered another question").into()),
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
    // A gateway has no disk from which an older build would have to be kept.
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

/// The newest version that all of them read.
async fn newest_of_all(
    host: &Arc<GroupHost>,
    nodes: &[NodeId],
    keep: ClusterVersion,
) -> Result<ClusterVersion, ClusterError> {
    let versions = versions_of(host, nodes, keep).await?.into_iter();
    let oldest = versions.map(|(_, version)| version).min();
    Ok(oldest.unwrap_or(ClusterVersion::FIRST))
}

/// Removes a node again that was admitted while the version rose above what it reads. It has nothing yet.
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
    Err(KvError::Unavailable("the node changes too fast".to_owned()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::env::sim::{SimDisk, run};
    use crate::node::{Node, NodeOptions, StartError};

    fn known(version: u32, next: u32, readable: u32, readable_since_ms: u64) -> VersionRow {
        VersionRow {
            row: row::ClusterVersion {
                version,
                next,
                readable,
                readable_since_ms,
            },
            revision: 1,
        }
    }

    fn noted(version: u32, readable: u32, readable_since_ms: u64) -> Step {
        Step::Note(known(version, 0, readable, readable_since_ms).row)
    }

    /// For a day the older build may return. Whoever goes back begins the day anew.
    #[test]
    fn the_version_rises_a_day_after_all_nodes_can_read_it() {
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

    /// An operator asked for it, and the node that did it has stopped.
    #[test]
    fn a_rise_that_was_begun_goes_on_if_all_nodes_can_still_read_it() {
        let (one, two) = (ClusterVersion(1), ClusterVersion(2));
        assert_eq!(next_step(&known(1, 2, 0, 0), two, 5), Step::Raise);
        assert_eq!(next_step(&known(1, 2, 0, 0), one, 5), noted(1, 0, 0));
    }

    /// There is nobody else to ask, and nobody to wait for.
    #[test]
    fn a_node_that_is_alone_raises_the_version_when_something_needs_it() {
        let (one, two) = (ClusterVersion(1), ClusterVersion(2));
        let options = |newest_version| {
            let mut options = NodeOptions::new("/data");
            options.newest_version = newest_version;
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
            for build in [one, two, two] {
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
}
