//! The first entries of a new cluster: they form its groups and write its directory.
//!
//! Always true:
//! * founding may crash at any point and resumes at the next startup, because every step first
//!   checks whether it is already done;
//! * the initial cluster version is committed before the entry that founds the cluster, so a crash
//!   cannot leave a new cluster at an old version. An existing cluster's version is never changed
//!   here.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::{clock, random};
use minikv_base::ids::{GroupId, NodeId};
use minikv_base::types::{Credentials, KvError};
use minikv_cluster::group::{Group, MemberStatus};
use minikv_cluster::shard::router::Router;
use minikv_proto::{entry as wire, row};
use minikv_state::apply_result::ApplyResult;
use minikv_state::cluster_version::ClusterVersion;
use minikv_state::entry::Body;
use minikv_state::read;

use super::hosting::GroupHost;
use super::{replicas, upgrade};
use crate::boot::identity::Identity;
use crate::{StartError, migration};

const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Forms the groups and founds the cluster, skipping steps that are already done. Replaces the root
/// credentials if they differ.
pub(crate) async fn found(host: &Arc<GroupHost>) -> Result<(), StartError> {
    let (router, identity, options) = (&host.router, &host.identity, &host.options);
    let voters = options.first_voters(identity.node);
    let map = router.map();
    let groups: Vec<Arc<Group>> = router.groups.all().collect();
    let formed = groups.iter().map(|group| {
        let vshards = map
            .of_group(group.id)
            .map(|vshard| u32::from(vshard.0))
            .collect();
        form(group, &voters, vshards)
    });
    let formed: Result<Vec<()>, StartError> = futures::future::join_all(formed)
        .await
        .into_iter()
        .collect();
    formed?;
    let failed = StartError::group::<KvError>(GroupId::DIRECTORY);
    let directory = router.directory().map_err(failed)?;
    if matches!(
        directory.status(),
        MemberStatus::ReadOnly(_) | MemberStatus::OutOfService(_) | MemberStatus::Refused(_)
    ) {
        return Ok(());
    }
    let view = directory.read().await.map_err(failed)?;
    let cluster = read::cluster(&*view).map_err(StartError::state(GroupId::DIRECTORY))?;
    drop(view);
    if cluster.is_none() {
        let set = upgrade::set_initial_version(host, &voters).await;
        set.map_err(StartError::group(GroupId::DIRECTORY))?;
        if router.cluster_cache.version() >= ClusterVersion::OLDEST {
            let data = groups.iter().filter(|group| group.id != GroupId::DIRECTORY);
            let created: Vec<_> = data.map(|group| migration::migrate_group(group)).collect();
            futures::future::try_join_all(created)
                .await
                .map_err(failed)?;
        }
        let root = options.root.clone().unwrap_or_else(draw_credentials);
        let answer = directory
            .propose_idempotent(first_entry(identity, &voters, &root))
            .await
            .map_err(failed)?;
        if !matches!(answer, ApplyResult::Done(_)) {
            return Err(failed(KvError::Unavailable(answer.to_string())));
        }
    } else if let Some(root) = &options.root {
        router.set_root_credentials(root).await.map_err(failed)?;
    }
    if let Some(wanted) = options.replicas
        && let Err(error) = replicas::choose_at_start(router, wanted).await
    {
        tracing::warn!(%error, "replicas = {wanted} is ignored");
    }
    router.reload_map().await.map_err(failed)
}

async fn form(group: &Group, voters: &[NodeId], vshards: Vec<u32>) -> Result<(), StartError> {
    if matches!(
        group.status(),
        MemberStatus::ReadOnly(_) | MemberStatus::OutOfService(_) | MemberStatus::Refused(_)
    ) {
        return Ok(());
    }
    let view = group.read().await.map_err(StartError::group(group.id))?;
    let incarnation = read::incarnation(&*view).map_err(StartError::state(group.id))?;
    drop(view);
    if incarnation.is_some() {
        return Ok(());
    }
    let body = Body::FormGroup(wire::FormGroup {
        members: voters.iter().map(|node| node.0).collect(),
        vshards,
        vshard_epoch: 1,
        incarnation: 1,
    });
    match group.propose_idempotent(body).await {
        Ok(ApplyResult::Done(_)) => Ok(()),
        Ok(other) => Err(StartError::group(group.id)(other.to_string())),
        Err(error) => Err(StartError::group(group.id)(error)),
    }
}

/// With several founders, the first founds the cluster and the others wait for it. Returns when
/// that is done, which requires a majority.
pub(crate) async fn found_together(host: &Arc<GroupHost>) {
    let (router, identity, options) = (&host.router, &host.identity, &host.options);
    let is_first = options.first_voters(identity.node).first() == Some(&identity.node);
    loop {
        // The cluster was founded long ago, and group 0 has since moved to other nodes.
        if router.groups.find(GroupId::DIRECTORY).is_none() && router.load_initial_map().is_some() {
            return;
        }
        let founded = if is_first {
            found(host).await
        } else {
            founded_by_another(router).await
        };
        match founded {
            Ok(()) => return,
            Err(error) => tracing::debug!(%error, "the cluster is not founded yet"),
        }
        clock::sleep(RETRY_DELAY).await;
    }
}

async fn founded_by_another(router: &Router) -> Result<(), StartError> {
    let failed = StartError::group::<KvError>(GroupId::DIRECTORY);
    let directory = router.directory().map_err(failed)?;
    let view = directory.read().await.map_err(failed)?;
    let cluster = read::cluster(&*view).map_err(StartError::state(GroupId::DIRECTORY))?;
    drop(view);
    match cluster {
        Some(_) => router.reload_map().await.map_err(failed),
        None => Err(failed(KvError::Unavailable("not founded".to_owned()))),
    }
}

fn first_entry(identity: &Identity, voters: &[NodeId], root: &Credentials) -> Body {
    let mut nodes = voters.iter().map(|node| row::Node {
        id: node.0,
        weight: super::ROW_WEIGHT,
        incarnation: 1,
        joined_ms: clock::wall_ms(),
        ..row::Node::default()
    });
    Body::FoundCluster(wire::FoundCluster {
        id: Bytes::copy_from_slice(&identity.cluster.to_be_bytes()),
        data_groups: u32::from(identity.data_groups),
        region: "us-east-1".to_owned(),
        root_access_key: root.access_key.clone(),
        root: Some(row::Credential {
            secret: root.secret_key.clone(),
            root: true,
            tenant: 1,
            created_ms: clock::wall_ms(),
            settings: Bytes::new(),
        }),
        first_node: nodes.next(),
        other_nodes: nodes.collect(),
    })
}

/// Root credentials of a new cluster: 20 and 40 characters, like those of AWS.
fn draw_credentials() -> Credentials {
    const KEY: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
    // Excludes `-`, because command lines would parse a secret that starts with it as an option.
    const SECRET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._";
    let draw = |alphabet: &[u8], len: usize| -> String {
        let mut bytes = vec![0; len];
        random::fill(&mut bytes);
        // The alphabets have 32 and 64 letters, so all letters are equally likely.
        bytes
            .iter()
            .map(|byte| char::from(alphabet[usize::from(*byte) % alphabet.len()]))
            .collect()
    };
    Credentials {
        access_key: draw(KEY, 20),
        secret_key: draw(SECRET, 40),
    }
}
