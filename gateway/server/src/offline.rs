//! Serves the data directory of a stopped server to this process, without modifying it.
//!
//! ```text
//!   the directory ── an in-memory copy-on-write disk ── a node without a network ── S3 on a port of this machine
//!                                                 a cluster node drops its peers; a single node drops its damaged entries
//! ```
//! Always true:
//! * everything written by startup, recovery and takeover stays in memory. The disk may therefore
//!   be full or mounted read-only, and a node can rejoin its cluster afterward. A standby is promoted
//!   only in memory, and can still follow;
//! * the node's drives are only read: they are neither locked nor labeled, and no file is deleted;
//! * nothing is sent anywhere: no events, no replication, no messages to other nodes. Only a KMS
//!   that protects the key ring is contacted.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use minikv_admin::health::Probes;
use minikv_base::env::Env;
use minikv_base::env::disk::{DirLock, DiskPath, MemoryDisk, RealDisk};
use minikv_base::ids::GroupId;
use minikv_cluster::kv::Credentials;
use minikv_config::{Config, ServerSettings};
use minikv_listener::endpoint::Endpoint;
use minikv_model::object::encryption::ring::KeyRing;
use minikv_model::object::encryption::stored_ring::StoredRing;
use minikv_node::standby::{self, PromoteOptions};
use minikv_node::{
    Node, NodeOptions, RecoverError, Recovery, RecoveryRefused, StartError, lock, recover,
    recover_all, stored_node,
};

use super::admission::RequestLimiter;
use super::cluster::membership;
use super::data_dir::{Access, DataDir, MirrorError};
use super::kms::Kms;
use super::s3_port::S3Port;
use super::shutdown::{Stopper, stopper};
use super::{ServeError, descriptors, keyring, listener, lock_holder};

/// An interval long enough to disable compaction and sweeps. Compaction would move the whole store
/// into memory, and a reader does not need sweeps.
const NEVER: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

#[derive(Debug, thiserror::Error)]
pub enum OfflineServerError {
    #[error("{0} is not a minikv data directory")]
    NoStore(String),
    #[error("{dir} is served by a running minikv{}", holder.map_or_else(String::new, |pid| format!(" (process {pid})")))]
    Running { dir: String, holder: Option<u32> },
    #[error("this node cannot be read without the others: {0}")]
    NeedsOthers(RecoveryRefused),
    #[error(transparent)]
    Recover(#[from] RecoverError),
    #[error(transparent)]
    Serve(Box<ServeError>),
}

impl From<ServeError> for OfflineServerError {
    fn from(error: ServeError) -> OfflineServerError {
        OfflineServerError::Serve(Box::new(error))
    }
}

pub enum OfflineAccess {
    /// The whole store, over S3.
    Whole {
        address: SocketAddr,
        root: Credentials,
        _stopper: Stopper,
    },
    Partial(PartialStore),
}

/// A cluster node that lacks some groups. S3 needs them all, so its replicas are read directly.
pub struct PartialStore {
    pub node: Arc<Node>,
    pub ring: KeyRing,
    pub missing: Vec<GroupId>,
}

/// Serves until it is dropped.
pub struct OfflineServer {
    pub access: OfflineAccess,
    /// The node belongs to a cluster, which may have continued without it.
    pub has_peers: bool,
    /// Groups that lost requests because of damage.
    pub losses: Vec<Recovery>,
    /// Why encrypted objects cannot be read, if the KMS did not provide their keys.
    pub kms_error: Option<String>,
    _lock: Option<Box<dyn DirLock>>,
}

/// Starts an offline server. Only the data directory, drive and key ring settings are used.
pub fn serve(loaded: &ServerSettings) -> BoxFuture<'_, Result<OfflineServer, OfflineServerError>> {
    Box::pin(async move {
        let opened = DataDir::of_stopped_node(&loaded.config.data_dir, Access::Read).await;
        let opened = opened.map_err(|error| match error {
            MirrorError::InUse(drive) => OfflineServerError::Running {
                dir: drive.display().to_string(),
                holder: None,
            },
            error => ServeError::from(error).into(),
        })?;
        let mut drives = opened.drives();
        drives.retain(|drive| !loaded.drives.paths.contains(drive));
        drives.extend_from_slice(&loaded.drives.paths);
        let data_dir = opened.root;
        let dir = &data_dir.path;
        let no_store = || OfflineServerError::NoStore(dir.display().to_string());
        let is_standby = standby::is_standby(&*data_dir.disk, dir);
        if !is_standby {
            // Locking would create a file in any other directory.
            stored_node(&*data_dir.disk, dir)
                .map_err(ServeError::Start)?
                .ok_or_else(no_store)?;
        }
        let lock = keep_servers_out(&data_dir)?;
        descriptors::raise_limit();
        let disk =
            MemoryDisk::over(data_dir.disk.clone(), dir).map_err(|cause| ServeError::Io {
                what: format!("cannot read {}", dir.display()),
                cause,
            })?;
        let env = Env::alone(Arc::new(disk));
        let mut options = NodeOptions::new(dir);
        options.limits.compact_every = NEVER;
        options.limits.sweep_every = NEVER;
        if is_standby {
            promote_in_memory(env.clone(), options.clone()).await?;
        }
        let stored = stored_node(&*env.disk, dir).map_err(ServeError::Start)?;
        let stored = stored.ok_or_else(no_store)?;
        // The node adds the paths at which it last had its drives.
        options.drives.paths = drives;
        options.drives.read_only = Some(Arc::new(RealDisk));
        if let Some(member) =
            membership::stored(loaded, &stored, &data_dir).map_err(ServeError::Member)?
        {
            options.cluster = Some(member.how);
            options.presence = member.presence;
        }

        let start = || Node::start(env.clone(), options.clone());
        let mut losses = Vec::new();
        let mut started = start().await;
        if let Err(StartError::LogIncomplete { .. }) = started {
            losses = recover_all(env.clone(), options.clone(), true).await?;
            losses.retain(|group| group.trouble.is_some());
            started = start().await;
        }
        let mut node = started.map_err(ServeError::Start)?;
        let has_peers = !node.other_nodes().is_empty();
        let mut missing = Vec::new();
        if has_peers {
            missing = give_up_others(&node).await?;
        } else if options.cluster.is_none() {
            let groups = node.status().await.groups.into_iter();
            let damaged: Vec<_> = groups.filter(|group| !group.ready).collect();
            if !damaged.is_empty() {
                node.shutdown(super::CLOSE_TIMEOUT).await;
                for group in damaged {
                    losses.push(recover(env.clone(), options.clone(), group.id, true).await?);
                }
                node = start().await.map_err(ServeError::Start)?;
            }
        }
        let kms = Kms::new(loaded.kms.clone()).map_err(ServeError::Config)?;
        let ring = key_ring(&loaded.config, &data_dir, &kms).await?;
        let access = if missing.is_empty() {
            listen(node, ring).await?
        } else {
            OfflineAccess::Partial(PartialStore {
                node,
                ring,
                missing,
            })
        };
        Ok(OfflineServer {
            access,
            has_peers,
            losses,
            kms_error: kms.unlock_error(),
            _lock: lock,
        })
    })
}

/// Objects that lack data fail when they are read, so the others can be exported.
async fn promote_in_memory(env: Env, options: NodeOptions) -> Result<(), ServeError> {
    let what = format!("cannot read the standby in {}", options.data_dir.display());
    let how = PromoteOptions { accept_loss: true };
    let promoted = standby::promote(env, options, how).await;
    promoted.map(drop).map_err(|error| ServeError::Io {
        what,
        cause: std::io::Error::other(error),
    })
}

/// Locks the data directory, so that no server can start on it. Returns `None` if the disk is
/// mounted read-only, because no server can run on it then.
fn keep_servers_out(dir: &DiskPath) -> Result<Option<Box<dyn DirLock>>, OfflineServerError> {
    match lock(&*dir.disk, &dir.path) {
        Ok(lock) => Ok(Some(lock)),
        Err(StartError::Io { cause, .. }) if cause.kind() == ErrorKind::ReadOnlyFilesystem => {
            Ok(None)
        }
        Err(StartError::InUse { dir: name }) => Err(OfflineServerError::Running {
            dir: name,
            holder: lock_holder::of(&dir.path),
        }),
        Err(error) => Err(ServeError::Start(error).into()),
    }
}

/// Returns the groups that cannot be read.
async fn give_up_others(node: &Node) -> Result<Vec<GroupId>, OfflineServerError> {
    let others = node.other_nodes();
    let given_up = async {
        let plan = node.plan_recovery(&others).await?;
        node.give_up_nodes(&others, plan.incarnation).await
    };
    let missing = match given_up.await {
        // In a two-node cluster, either node has all the data.
        Ok(_) | Err(RecoveryRefused::HasMajority) => Ok(Vec::new()),
        Err(RecoveryRefused::NoCopy { .. } | RecoveryRefused::Unusable { .. }) => {
            node.take_over_own_groups().await
        }
        Err(refused) => Err(refused),
    };
    missing.map_err(OfflineServerError::NeedsOthers)
}

/// The key ring for reading a backup: the file that the settings name, or else the backup's own.
/// Also returns why keys stay locked, if the KMS did not provide them.
pub fn ring_for_backup(
    loaded: &ServerSettings,
    in_backup: Option<StoredRing>,
) -> BoxFuture<'_, Result<(KeyRing, Option<String>), ServeError>> {
    Box::pin(async move {
        let named = loaded.config.keyring.as_deref();
        keyring::check(named)?;
        let stored = match named {
            Some(path) if keyring::is_named(named) => keyring::read_stored(&path.into())?,
            _ => in_backup,
        };
        let kms = Kms::new(loaded.kms.clone())?;
        let ring = unlock(&kms, stored).await?;
        Ok((ring, kms.unlock_error()))
    })
}

async fn unlock(kms: &Kms, stored: Option<StoredRing>) -> Result<KeyRing, ServeError> {
    match stored {
        Some(ring) => Ok(kms.unlock(&ring).await),
        // Without a key ring, use a random key. Reading an encrypted object then returns an
        // explicit error.
        None => KeyRing::new(keyring::FIRST_KEY, keyring::new_key())
            .map_err(|error| ServeError::SharedRing(error.into())),
    }
}

async fn key_ring(given: &Config, data_dir: &DiskPath, kms: &Kms) -> Result<KeyRing, ServeError> {
    keyring::check(given.keyring.as_deref())?;
    let stored = keyring::read_stored(&keyring::file_in(data_dir, given.keyring.as_deref()))?;
    unlock(kms, stored).await
}

async fn listen(node: Arc<Node>, ring: KeyRing) -> Result<OfflineAccess, ServeError> {
    let root = node.kv().root_credentials().await?;
    let cannot = |cause| ServeError::Io {
        what: "cannot listen on this machine".to_owned(),
        cause,
    };
    let socket = listener::bind((Ipv4Addr::LOCALHOST, 0).into()).await;
    let socket = socket.map_err(cannot)?;
    let address = socket.local_addr().map_err(cannot)?;
    let config = Config::default();
    let admission = RequestLimiter::new(config.limits.requests_in_flight);
    let (kv, probes) = (node.kv(), Probes::new(node));
    let port = S3Port::new(&config, kv, &root, ring, admission, Arc::default(), probes);
    let (stopper, stop) = stopper();
    Endpoint::new(socket, &config.limits, None, stop).serve_s3(port);
    Ok(OfflineAccess::Whole {
        address,
        root,
        _stopper: stopper,
    })
}
