//! A node that was removed from its cluster: what it says, and when a new pod may reuse its volumes.
//!
//! A removed node exits. Kubernetes keeps its volumes, and gives them to a new pod when the
//! StatefulSet grows again. That pod can tell a scale-up from a restart, because the older pods keep
//! their shorter `initial-nodes` until it is ready.
//!
//! Always true:
//! * nothing is erased outside a pod, or by the pod that ran as the removed node;
//! * nothing is erased unless a member of the same cluster proves the removal with the root
//!   credentials. Its status, which has no such proof, must also show a complete replica of every group;
//! * drives that still have fragments are kept, for the new node to take over;
//! * the next start completes an interrupted erasure.

use std::io::{self, ErrorKind};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use minikv_admin::cluster::{ClusterStatus, GroupLine};
use minikv_admin::drives::DriveList;
use minikv_base::env::disk::{DiskPath, RealDisk, remove_all};
use minikv_config::{Config, ServerSettings};
use minikv_node::{StoredNode, lock, stored_node};
use minikv_storage::drive::{self, DriveContents};

use super::initial::{MemberReport, NodeReport, PeerProbe, ProbeError};
use super::token::JoinToken;
use crate::{ServeError, atomic_file, grow};

/// The file with the UID of the last pod that served as this node.
const POD: &str = "pod";
/// The file that marks an erasure in progress.
const ERASING: &str = "erasure.unfinished";

#[derive(Debug, thiserror::Error)]
enum ReuseError {
    #[error("group {0} has no complete replica on another node; see `minikv cluster status`")]
    Incomplete(u16),
    #[error("{0} is not the node's own file; move it to another volume")]
    Foreign(String),
    #[error(transparent)]
    Probe(#[from] ProbeError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The Helm chart sets this variable.
fn pod_uid(config: &Config) -> Option<String> {
    let uid = std::env::var("POD_UID").ok();
    uid.filter(|uid| !uid.is_empty() && !config.initial_nodes.is_empty())
}

fn statement(node: u64) -> String {
    format!("node {node} was removed from the cluster")
}

pub(crate) fn error(node: u64, config: &Config) -> ServeError {
    let fix = if pod_uid(config).is_some() {
        "lower `replicas` to finish scaling down. To add this pod again instead, delete its PersistentVolumeClaims and then the pod"
    } else {
        "stop running this server. To add it again, empty its data directory and let it join as a new node"
    };
    ServeError::Refused(format!("{}\n  fix: {fix}", statement(node)))
}

/// Call this once the cluster has accepted the node.
pub(crate) fn record_pod(config: &Config, dir: &DiskPath) {
    // A node with a full disk must still start.
    if let Some(uid) = pod_uid(config)
        && let Err(error) = atomic_file::write(dir.join(POD), uid.as_bytes(), 0o600)
    {
        tracing::warn!(%error, "cannot record this pod in the data directory");
    }
}

/// Empties the volumes of a removed node if this is a pod of a scale-up.
pub(crate) async fn reuse_volumes(
    loaded: &ServerSettings,
    dir: &DiskPath,
    is_https: bool,
) -> Result<(), ServeError> {
    let config = &loaded.config;
    let (Some(uid), Some(access_key), Some(secret_key)) = (
        pod_uid(config),
        &config.root_access_key,
        &config.root_secret_key,
    ) else {
        return Ok(());
    };
    let unusable = |cause| ServeError::Io {
        what: format!("cannot use {}", dir.display()),
        cause,
    };
    let unopened = |error| ServeError::of_start(error, &config.data_dir);
    if dir.join(ERASING).try_exists().map_err(unusable)? {
        let _lock = lock(&*dir.disk, &dir.path).map_err(unopened)?;
        return finish_erasure(dir).await.map_err(unusable);
    }
    let Some(node) = stored_node(&*dir.disk, &dir.path).map_err(unopened)? else {
        return Ok(());
    };
    let is_same_pod = read_if_present(&dir.join(POD)).map_err(unusable)? == uid.as_bytes();
    if is_same_pod || !(node.joined || node.has_peers) || loaded.drives.hold_data_dir {
        return Ok(());
    }
    let _lock = lock(&*dir.disk, &dir.path).map_err(unopened)?;
    let probe = &PeerProbe {
        access_key,
        secret_key,
        is_https,
    };
    let peers = config.initial_nodes.iter();
    let mut replies: FuturesUnordered<_> = peers
        .map(|peer| async move { (peer, probe.ask(peer).await) })
        .collect();
    let mut is_removed = false;
    while let Some((peer, reply)) = replies.next().await {
        let Ok((NodeReport::Member(report), _)) = reply else {
            continue;
        };
        if !proves_removal(&report, &node) {
            break;
        }
        is_removed = true;
        if report
            .listed
            .is_some_and(|listed| listed < config.initial_nodes.len())
        {
            return erase(loaded, dir, &node, probe, peer).await.map_err(|why| {
                let removed = statement(node.node);
                ServeError::Refused(format!(
                    "{removed}, and its volumes cannot be reused yet: {why}"
                ))
            });
        }
    }
    if is_removed {
        Err(error(node.node, config))
    } else {
        Ok(())
    }
}

fn proves_removal(report: &MemberReport, node: &StoredNode) -> bool {
    let token = report.token.parse::<JoinToken>();
    token.is_ok_and(|token| token.cluster == node.cluster) && report.removed.contains(&node.node)
}

/// A node that was removed by force may have the last copy of some data.
fn is_complete_without(group: &GroupLine, removed: u64, is_up: impl Fn(u64) -> bool) -> bool {
    let is_complete = |(node, role): (&u64, &String)| {
        *node != removed
            && role == "voter"
            && is_up(*node)
            && !group.missing_copies.contains_key(node)
            && !group.trouble.contains_key(node)
    };
    group.quorum && group.missing_copies_unknown.is_none() && group.members.iter().any(is_complete)
}

async fn erase(
    loaded: &ServerSettings,
    dir: &DiskPath,
    node: &StoredNode,
    probe: &PeerProbe<'_>,
    peer: &str,
) -> Result<(), ReuseError> {
    require_only_own_files(&loaded.config, dir)?;
    let status: ClusterStatus = probe.get(peer, "/admin/v1/cluster").await?;
    let list: DriveList = probe.get(peer, "/admin/v1/drives").await?;
    let is_up = |id| {
        status
            .present_nodes()
            .any(|one| one.id == id && one.is_up())
    };
    if !status.quorum || status.groups.is_empty() {
        return Err(ReuseError::Incomplete(0));
    }
    for group in &status.groups {
        if !is_complete_without(group, node.node, is_up) || list.missing_groups.contains(&group.id)
        {
            return Err(ReuseError::Incomplete(group.id));
        }
    }
    tracing::warn!(
        node = node.node,
        "erasing the volumes of a removed node, to join as a new one"
    );
    // The drives of a removed node are listed for as long as a pack refers to them.
    let mut drives = list.drives.iter().filter(|drive| drive.node == node.node);
    if drives.all(|drive| drive.fragments == 0) {
        for path in &loaded.drives.paths {
            let label = read_if_present(&path.join("label").into())?;
            if matches!(DriveContents::of_label(&label), DriveContents::Labeled(label) if label.node == node.node)
            {
                drive::erase(&RealDisk, path, node.cluster).await?;
            }
        }
    }
    atomic_file::write(dir.join(ERASING), b"", 0o600)?;
    Ok(finish_erasure(dir).await?)
}

fn require_only_own_files(config: &Config, dir: &DiskPath) -> Result<(), ReuseError> {
    let configured = [&config.keyring, &config.tls_cert, &config.tls_key];
    for entry in dir.disk.list(&dir.path)? {
        let name = entry.path.file_name().unwrap_or_default().to_string_lossy();
        let is_own = grow::is_own_entry(&dir.path, &entry)
            || [POD, "node.pem", "keyring.required", "sled", "rocksdb"].contains(&&*name);
        let is_configured = configured
            .into_iter()
            .flatten()
            .any(|file| file.starts_with(&entry.path));
        if !is_own || is_configured {
            return Err(ReuseError::Foreign(entry.path.display().to_string()));
        }
    }
    Ok(())
}

async fn finish_erasure(dir: &DiskPath) -> io::Result<()> {
    for entry in dir.disk.list(&dir.path)? {
        if entry.is_dir {
            remove_all(&*dir.disk, &entry.path)?;
        } else if !entry.path.ends_with(ERASING) && !entry.path.ends_with("lock") {
            dir.disk.remove(&entry.path)?;
        }
    }
    dir.disk.sync_dir(&dir.path).await?;
    dir.disk.remove(&dir.path.join(ERASING))?;
    dir.disk.sync_dir(&dir.path).await
}

fn read_if_present(file: &DiskPath) -> io::Result<Vec<u8>> {
    match file.read_short() {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        read => read,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;

    use super::*;
    use crate::cluster::token::JoinRole;

    #[test]
    fn only_its_own_cluster_proves_that_a_node_was_removed() {
        let node = StoredNode {
            cluster: 7,
            node: 4,
            data_groups: 8,
            joined: true,
            has_peers: true,
            address: String::new(),
        };
        let report = |cluster, removed| MemberReport {
            token: JoinToken::new(cluster, [5; 32], "CA", JoinRole::node(1000))
                .text()
                .expose()
                .to_owned(),
            removed,
            ..MemberReport::default()
        };
        assert!(proves_removal(&report(7, vec![4]), &node));
        assert!(!proves_removal(&report(8, vec![4]), &node));
        assert!(!proves_removal(&report(7, vec![]), &node));
    }

    #[test]
    fn volume_that_may_have_the_last_copy_is_kept() {
        let members = json!({"1": "voter", "2": "voter", "3": "learner", "4": "voter"});
        let group = json!({"id": 1, "placed": [], "settled": false, "members": members, "missing_copies": {"1": 9}});
        let group: GroupLine = serde_json::from_value(group).unwrap();
        assert!(is_complete_without(&group, 4, |_| true));
        assert!(!is_complete_without(&group, 4, |node| node != 2));
    }
}
