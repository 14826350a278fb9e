//! The node that a server runs on: opening it, waiting for it, noticing its failure, and closing it.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{Either, pending};
use minikv_admin::health::Probes;
use minikv_base::env::disk::DiskPath;
use minikv_base::env::task::race;
use minikv_cluster::kv::Credentials;
use minikv_config::{Config, ServerRole, ServerSettings};
use minikv_node::Node;

use crate::cluster::{ClusterNode, removed, rollout, waiting};
use crate::data_dir::DataDir;
use crate::node_options::node_options;
use crate::process::Process;
use crate::sockets::Sockets;
use crate::tls::Tls;
use crate::{CLOSE_TIMEOUT, ServeError, drives, keyring, location};

pub(crate) struct OpenStore<'a> {
    pub loaded: &'a ServerSettings,
    pub data_dir: &'a DataDir,
    /// `None` on a single node.
    pub cluster: Option<ClusterNode>,
    pub node: Arc<Node>,
    pub probes: Probes,
}

impl<'a> OpenStore<'a> {
    pub async fn open(
        loaded: &'a ServerSettings,
        data_dir: &'a DataDir,
        cluster: Option<ClusterNode>,
    ) -> Result<OpenStore<'a>, ServeError> {
        let node = start_node(loaded, cluster.as_ref(), data_dir).await?;
        if let Some(cluster) = &cluster {
            cluster.open(&node, &loaded.config, data_dir.root.clone());
        }
        let mut probes = Probes::new(node.clone());
        probes.initial_nodes =
            std::collections::BTreeSet::from_iter(&loaded.config.initial_nodes).len();
        if loaded.config.role == ServerRole::Node && !loaded.config.temporary {
            probes.location_warnings = location::warnings(&node, &data_dir.root);
        }
        Ok(OpenStore {
            loaded,
            data_dir,
            cluster,
            probes,
            node,
        })
    }

    pub fn config(&self) -> &'a Config {
        &self.loaded.config
    }

    /// Where the server keeps its own files. A gateway keeps none.
    pub fn files(&self) -> Option<&'a DiskPath> {
        (self.config().role == ServerRole::Node).then_some(&self.data_dir.root)
    }

    /// Whether the key ring is replicated by the cluster rather than kept in one file.
    pub(crate) fn shares_key_ring(&self) -> bool {
        self.cluster.is_some() && !keyring::is_named(self.config().keyring.as_deref())
    }

    /// Reads the root credentials. In a cluster this waits for a majority, and serves health checks
    /// meanwhile. Returns `None` if a signal ends the wait.
    pub(crate) async fn wait_until_available(
        &self,
        mut sockets: Sockets,
        tls: Option<Tls>,
        process: &mut Process,
    ) -> Result<Option<(Sockets, Credentials)>, ServeError> {
        let Some(cluster) = &self.cluster else {
            return Ok(Some((sockets, self.node.kv().root_credentials().await?)));
        };
        cluster.check_is_not_old_copy(&self.node, &self.data_dir.root)?;
        let ports = [sockets.s3, sockets.http];
        let majority =
            waiting::for_majority(&self.probes, ports, self.config(), &self.data_dir.root, tls);
        let rejection = self.rejection();
        let (ports, root) = match process.until_signal(race(majority, rejection)).await {
            Err(_signal) => return Ok(None),
            Ok(Either::Right(rejection)) => return Err(rejection),
            Ok(Either::Left(waited)) => waited.map_err(|cause| ServeError::Io {
                what: "cannot wait for the other nodes".into(),
                cause,
            })?,
        };
        [sockets.s3, sockets.http] = ports;
        if let Some(dir) = self.files() {
            removed::record_pod(self.config(), dir);
        }
        self.probes
            .hold_rollout(self.is_cluster_node().then_some(rollout::CATCHING_UP));
        Ok(Some((sockets, root)))
    }

    fn is_cluster_node(&self) -> bool {
        self.cluster
            .as_ref()
            .is_some_and(|cluster| !cluster.is_gateway())
    }

    /// Keeps the probes current, and resolves once the node can no longer serve requests.
    pub async fn supervise(&self) -> ServeError {
        let probes = async {
            if self.is_cluster_node() {
                if self.config().initial_nodes.len() >= rollout::MIN_REPLICAS {
                    rollout::hold_until_replicated(&self.probes).await;
                }
                rollout::hold_until_caught_up(&self.probes).await;
            }
            pending().await
        };
        race(probes, self.failure()).await.into_inner()
    }

    async fn failure(&self) -> ServeError {
        let log_failure = self.node.failed().map(ServeError::LogFailed);
        race(log_failure, self.rejection()).await.into_inner()
    }

    /// Resolves once the cluster rejects this node, because its disk is an old copy or it was removed.
    async fn rejection(&self) -> ServeError {
        loop {
            let (id, refused) = (self.node.id(), self.node.refused());
            // Peers close the connections of a removed node, so it may never read that in group 0.
            let member = self
                .cluster
                .as_ref()
                .filter(|cluster| !cluster.is_gateway());
            if member.is_some_and(|member| member.network.is_removed()) || self.node.is_removed() {
                return removed::error(id, self.config());
            }
            if let Some(why) = refused {
                return ServeError::Refused(why);
            }
            minikv_base::env::clock::next_poll(Duration::from_millis(500)).await;
        }
    }

    pub async fn close(&self, served: &Result<(), ServeError>) {
        // After a failed fsync, nothing more is written.
        if !matches!(served, Err(ServeError::LogFailed(_))) {
            self.node.shutdown(CLOSE_TIMEOUT).await;
        }
        if let Some(cluster) = &self.cluster {
            cluster.network.stop().await;
        }
    }
}

async fn start_node(
    loaded: &ServerSettings,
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
            cluster.env(data_dir.root.disk.clone())
        }
        None => data_dir.env(),
    };
    let node = if loaded.config.trial {
        Node::start_trial(env, options).await
    } else {
        Node::start(env, options).await
    };
    let node = node.map_err(|error| ServeError::of_start(error, &loaded.config.data_dir))?;
    let (wanted, actual) = (loaded.config.groups, node.data_groups());
    let is_given = loaded.origin("groups") != minikv_config::SettingOrigin::Default;
    if is_given && wanted != u32::from(actual) && !node.is_gateway() {
        tracing::warn!("groups = {wanted} is ignored: this store was created with {actual} groups");
    }
    Ok(node)
}
