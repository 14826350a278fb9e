//! Decides, before the store is opened, whether this server is standalone, founds a cluster, or
//! belongs to one.
//!
//! ```text
//!   data directory        node.pem      settings            the server
//!   any                   of a member   any                 resumes as the node recorded on its disk
//!   a store, or empty     none          --advertise-addr    founds a cluster: it becomes the first node and keeps its data
//!   empty                 none, a key   --join              requests an ID from the cluster and joins
//!   empty                 none, a key   --initial-nodes     one of the two above, depending on the other nodes (`initial`)
//!   empty                 of a member   no --join           does not start: a cluster depends on this disk
//!   a store, or empty     none          neither             runs standalone
//!   none                  -             --role gateway      rejoins on every start (`gateway`)
//! ```
//! Always true:
//! * a directory that contains a store never joins, because its objects would be lost;
//! * with `--cluster`, an empty directory never creates a new store, nor does it next to drives
//!   that are in use;
//! * `node.pem` is created under the directory lock. Otherwise a concurrently starting process
//!   could replace the key with which this one joins.

use std::time::Duration;

use minikv_admin::node_name::NodeName;
use minikv_base::env::disk::DiskPath;
use minikv_base::env::random;
use minikv_config::{Config, Fsync, ListenAddr, Secret, ServerRole, ServerSettings};
use minikv_net::{Authority, JoinError, JoinReply, JoinRequest, NetError, NodeKey, ask_to_join};
use minikv_node::{
    Cluster, ClusterVersion, Founders, Joining, Presence, StartError, StoredNode, lock, stored_node,
};
use zeroize::Zeroizing;

use super::address::{
    AddressError, listen_addr, own_address, parse_address, parse_node_name, parse_peer,
};
use super::gateway;
use super::initial::{self, BootstrapDecision, InitialError, Port};
use super::member_file::{self, MemberFile, blocks};
use super::token::{JoinRole, JoinToken, TokenError, parse_join};
use crate::atomic_file;
use crate::drives::{self, MissingDataDir};
use crate::tls::renew;

/// How long to keep trying to join. The other nodes might still be starting.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
const JOIN_RETRY_DELAY: Duration = Duration::from_secs(1);

/// An empty file that exists from when an existing store gets a CA until it has started with it.
pub(super) const FOUNDING: &str = "founding.unfinished";

/// Why a server cannot start as a cluster node.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error(
        "{0} already holds a store, and only an empty directory can join a cluster; choose another --data-dir, or omit --join"
    )]
    NotEmpty(String),
    #[error(
        "{dir} is empty, but this server belongs to cluster {cluster}. Mount the correct disk; if it is lost, join with a new one: minikv server --join TOKEN@HOST:9002 --replace NODE"
    )]
    Empty { dir: String, cluster: String },
    #[error(
        "{0} was admitted to a cluster but contains no store. Join again: minikv server --join TOKEN@HOST:9002. To create a new store there instead, remove its node.pem"
    )]
    NotJoined(String),
    #[error(
        "{dir} belongs to cluster {found:032x}, but this server is configured for cluster {wanted}"
    )]
    OtherCluster {
        dir: String,
        found: u128,
        wanted: String,
    },
    #[error(
        "{0} is missing, so node {1} cannot prove its identity to the cluster. Restore the file, or join with an empty directory: minikv server --join TOKEN@HOST:9002 --replace {1}"
    )]
    NoMemberFile(String, u64),
    #[error(transparent)]
    MissingDataDir(#[from] MissingDataDir),
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error(transparent)]
    Initial(#[from] InitialError),
    #[error(
        "a cluster needs fsync = always: an acknowledged write must be on disk on a majority of replicas"
    )]
    Fsync,
    #[error("cannot join the cluster at {address}: {cause}")]
    Join {
        address: String,
        #[source]
        cause: JoinError,
    },
    #[error(transparent)]
    Net(#[from] NetError),
    #[error(transparent)]
    Store(#[from] StartError),
    #[error("{path}: {cause}")]
    File {
        path: String,
        #[source]
        cause: std::io::Error,
    },
}

/// This server as a node of a cluster.
pub struct ClusterMember {
    pub file: MemberFile,
    pub cluster: u128,
    pub node: u64,
    pub how: Cluster,
    pub data_groups: Option<u16>,
    pub presence: Presence,
    pub listen: ListenAddr,
    /// Whether this server is founding the cluster during this startup.
    pub is_founding: bool,
    /// The newest cluster version that all nodes of `initial-nodes` support, if this node founds
    /// their cluster.
    pub max_initial_version: Option<ClusterVersion>,
}

/// Whether `text` is the ID of this cluster.
pub(super) fn names_cluster(text: &str, cluster: u128) -> bool {
    format!("{cluster:032x}") == text.trim().to_ascii_lowercase()
}

/// An empty setting, as in the example file, counts as unset.
pub(crate) fn given(setting: &Option<String>) -> Option<&str> {
    setting.as_deref().filter(|text| !text.trim().is_empty())
}

/// Reads the node identity stored in a directory.
fn look(dir: &DiskPath) -> Result<(Option<StoredNode>, Option<MemberFile>), MemberError> {
    let file = MemberFile::read(dir).map_err(unusable(dir))?;
    Ok((stored_node(&*dir.disk, &dir.path)?, file))
}

fn unusable(dir: &DiskPath) -> impl FnOnce(std::io::Error) -> MemberError {
    let path = member_file::path(&dir.path).display().to_string();
    move |cause| MemberError::File { path, cause }
}

/// Returns `None` for a standalone server. `port` is used to poll other machines that start at the
/// same time.
pub async fn of(
    loaded: &ServerSettings,
    port: &Port<'_>,
    dir: &DiskPath,
) -> Result<Option<ClusterMember>, MemberError> {
    let config = &loaded.config;
    if config.role == ServerRole::Gateway {
        return gateway::join(loaded).await.map(Some);
    }
    let presence = Presence {
        address: match given(&config.advertise_addr) {
            Some(address) => parse_address(address)?,
            None => String::new(),
        },
        zone: given(&config.zone).unwrap_or_default().to_owned(),
        weight: config.weight,
        peers: config
            .peers
            .iter()
            .map(|peer| parse_peer(peer))
            .collect::<Result<_, _>>()?,
        ..Presence::default()
    };
    let (mut stored, mut file) = look(dir)?;
    let mut replaces = given(&config.replace).map(parse_node_name).transpose()?;
    let mut join = config.join.clone().unwrap_or_else(|| Secret::new(""));
    let is_new = stored.is_none() && !file.as_ref().is_some_and(MemberFile::is_member);
    let mut max_initial_version = None;
    if is_new && join.expose().is_empty() && !config.initial_nodes.is_empty() {
        let (met, version) = initial::meet(config, &presence.address, port).await?;
        match met {
            BootstrapDecision::Begin => max_initial_version = version,
            BootstrapDecision::Join {
                join: found,
                before,
            } => {
                join = found;
                // If this node already has a key, it has tried to join before and the cluster
                // already knows this disk.
                replaces = replaces.or(before.filter(|_| file.is_none()).map(NodeName::Id));
            }
        }
    }
    let join = join.expose();
    check_cluster(config, stored.as_ref(), !join.is_empty())?;
    if stored.is_none() && join.is_empty() {
        let found = drives::survey(&loaded.drives.paths, drives::SURVEY_TIMEOUT);
        drives::require_unused(&config.data_dir, &found)?;
    }
    let may_begin = !join.is_empty() || !presence.address.is_empty();
    let is_member = stored.is_some() && file.as_ref().is_some_and(MemberFile::is_member);
    if (may_begin || is_member) && config.fsync != Fsync::Always {
        return Err(MemberError::Fsync);
    }
    let _lock = match may_begin {
        true => {
            dir.disk.create_dir_all(&dir.path).map_err(unusable(dir))?;
            let lock = lock(&*dir.disk, &dir.path)?;
            // Read the directory again under the lock, because another process might have just
            // finished starting in it.
            (stored, file) = look(dir)?;
            Some(lock)
        }
        false => None,
    };
    let member = match (stored, file) {
        (Some(node), Some(file)) if file.is_member() => resume(loaded, &node, file, presence),
        (Some(node), _) if node.joined || node.has_peers => {
            let path = member_file::path(&dir.path).display().to_string();
            return Err(MemberError::NoMemberFile(path, node.node));
        }
        (Some(_), _) if !join.is_empty() => {
            return Err(MemberError::NotEmpty(dir.display().to_string()));
        }
        (None, file) if !join.is_empty() => {
            join_with(join, loaded, dir, file, presence, replaces).await?
        }
        (None, Some(file)) if file.is_member() && file.authority_key.is_empty() => {
            return Err(MemberError::NotJoined(dir.display().to_string()));
        }
        _ if presence.address.is_empty() => return Ok(None),
        (stored, _) => found(loaded, dir, stored.as_ref(), presence, max_initial_version)?,
    };
    Ok(Some(member))
}

/// Whether the settings or the directory make this server part of a cluster. Changes nothing.
pub(crate) fn is_clustered(config: &Config, dir: &DiskPath) -> Result<bool, MemberError> {
    Ok(config.role == ServerRole::Gateway
        || config
            .join
            .as_ref()
            .is_some_and(|join| !join.expose().is_empty())
        || !config.initial_nodes.is_empty()
        || given(&config.advertise_addr).is_some()
        || look(dir)?.1.as_ref().is_some_and(MemberFile::is_member))
}

fn check_cluster(
    config: &Config,
    stored: Option<&StoredNode>,
    joins: bool,
) -> Result<(), MemberError> {
    let Some(wanted) = given(&config.cluster) else {
        return Ok(());
    };
    let dir = || config.data_dir.display().to_string();
    match stored {
        None if !joins => Err(MemberError::Empty {
            dir: dir(),
            cluster: wanted.to_owned(),
        }),
        Some(node) if !names_cluster(wanted, node.cluster) => Err(MemberError::OtherCluster {
            dir: dir(),
            found: node.cluster,
            wanted: wanted.to_owned(),
        }),
        _ => Ok(()),
    }
}

/// The cluster membership recorded in a store, regardless of the settings. `None` for a standalone
/// store. Changes nothing.
pub(crate) fn stored(
    loaded: &ServerSettings,
    node: &StoredNode,
    dir: &DiskPath,
) -> Result<Option<ClusterMember>, MemberError> {
    let file = MemberFile::read(dir).map_err(unusable(dir))?;
    let file = file.filter(MemberFile::is_member);
    Ok(file.map(|file| resume(loaded, node, file, Presence::default())))
}

/// Resumes as the node recorded on the disk.
fn resume(
    loaded: &ServerSettings,
    node: &StoredNode,
    file: MemberFile,
    presence: Presence,
) -> ClusterMember {
    let disk = NodeKey::from_pem(&file.key).map_or_else(|_| Vec::new(), |key| key.name().to_vec());
    // Other nodes keep using the previously advertised address, even if this start specifies none.
    let address = match presence.address.is_empty() {
        true => &node.address,
        false => &presence.address,
    };
    let listen = listen_addr(loaded, address);
    ClusterMember {
        file,
        cluster: node.cluster,
        node: node.node,
        how: match node.joined {
            true => Cluster::Join(Joining {
                cluster: node.cluster,
                this: node.node,
                seeds: Vec::new(),
            }),
            false => founder(node.cluster, node.node),
        },
        data_groups: None,
        presence: Presence { disk, ..presence },
        listen,
        is_founding: false,
        max_initial_version: None,
    }
}

fn founder(cluster: u128, node: u64) -> Cluster {
    Cluster::Found(Founders {
        cluster,
        this: node,
        nodes: vec![node],
    })
}

/// Makes the store in this directory, or a new one, the first node of a cluster.
fn found(
    loaded: &ServerSettings,
    dir: &DiskPath,
    stored: Option<&StoredNode>,
    presence: Presence,
    max_initial_version: Option<ClusterVersion>,
) -> Result<ClusterMember, MemberError> {
    let (cluster, node) = match stored {
        Some(stored) => (stored.cluster, stored.node),
        None => {
            let mut cluster = [0; 16];
            random::fill(&mut cluster);
            (u128::from_be_bytes(cluster), 1)
        }
    };
    let key = NodeKey::generate();
    let authority = Authority::generate(cluster);
    let whole = authority.to_pem();
    let authority_key = blocks(&whole).find(|block| block.contains("PRIVATE KEY"));
    let file = MemberFile {
        key: key.to_pem(),
        certificate: authority.certify(node, &key.public_key(), renew::now())?,
        authority: authority.certificate_pem().to_owned(),
        authority_key: Zeroizing::new(authority_key.unwrap_or_default().to_owned()),
    };
    if stored.is_some() {
        atomic_file::write(dir.join(FOUNDING), b"", 0o600).map_err(unusable(dir))?;
    }
    keep(&file, dir)?;
    Ok(ClusterMember {
        file,
        cluster,
        node,
        how: founder(cluster, node),
        data_groups: None,
        listen: listen_addr(loaded, &presence.address),
        presence: Presence {
            disk: key.name().to_vec(),
            zone: or_machine(presence.zone.clone()),
            ..presence
        },
        is_founding: stored.is_none(),
        max_initial_version,
    })
}

fn keep(file: &MemberFile, dir: &DiskPath) -> Result<(), MemberError> {
    file.write(dir).map_err(unusable(dir))
}

/// The cluster that a server should join.
pub(super) struct JoinTarget {
    pub token: JoinToken,
    /// The addresses of its nodes.
    pub addresses: Vec<String>,
}

impl JoinTarget {
    /// From the setting `join`.
    pub(super) fn of(join: &str, config: &Config) -> Result<JoinTarget, MemberError> {
        let (token, addresses) = parse_join(join)?;
        if let Some(wanted) = given(&config.cluster)
            && !names_cluster(wanted, token.cluster)
        {
            return Err(TokenError::OtherCluster.into());
        }
        let addresses = addresses.iter().map(|address| parse_address(address));
        Ok(JoinTarget {
            token,
            addresses: addresses.collect::<Result<_, _>>()?,
        })
    }

    /// The local address that this machine uses to reach the cluster.
    pub(super) fn own_address(&self, port: u16) -> String {
        let own = self.addresses.iter().find_map(|one| own_address(one, port));
        own.unwrap_or_default()
    }

    /// Sends a join request to each node in turn until one responds.
    pub(super) async fn ask(
        &self,
        key: &NodeKey,
        asked: &JoinRequest,
    ) -> Result<JoinReply, MemberError> {
        self.ask_in_place_of(key, asked, None).await
    }

    /// Like `ask`. `host` names the node to replace.
    async fn ask_in_place_of(
        &self,
        key: &NodeKey,
        asked: &JoinRequest,
        host: Option<&str>,
    ) -> Result<JoinReply, MemberError> {
        let asked = JoinRequest {
            secret: self.token.text().expose().to_owned(),
            public_key: key.public_key(),
            ..asked.clone()
        };
        let deadline = tokio::time::Instant::now() + JOIN_TIMEOUT;
        loop {
            let mut failed = None;
            for address in &self.addresses {
                let fingerprint = &self.token.fingerprint;
                match ask_to_join(address, fingerprint, key, asked.clone(), host).await {
                    Ok(joined) => return Ok(joined),
                    Err(cause) => {
                        let may_change = matches!(cause, JoinError::Unreachable { .. });
                        let address = address.clone();
                        let error = MemberError::Join { address, cause };
                        if !may_change {
                            return Err(error);
                        }
                        failed = Some(error);
                    }
                }
            }
            match failed {
                Some(error) if tokio::time::Instant::now() > deadline => return Err(error),
                Some(error) => tracing::info!(%error, "not in the cluster yet; retrying"),
                None => {}
            }
            tokio::time::sleep(JOIN_RETRY_DELAY).await;
        }
    }
}

/// Requests a node ID from the cluster.
async fn join_with(
    join: &str,
    loaded: &ServerSettings,
    dir: &DiskPath,
    file: Option<MemberFile>,
    presence: Presence,
    replaces: Option<NodeName>,
) -> Result<ClusterMember, MemberError> {
    let config = &loaded.config;
    let invited = JoinTarget::of(join, config)?;
    if matches!(invited.token.admits, JoinRole::Gateways { .. }) {
        return Err(TokenError::ForGateways.into());
    }
    // The key identifies the disk, so it must be stored before the cluster learns about it.
    let kept = file.and_then(|file| NodeKey::from_pem(&file.key).ok());
    let key = match kept {
        Some(key) => key,
        None => {
            let key = NodeKey::generate();
            let file = MemberFile {
                key: key.to_pem(),
                ..MemberFile::default()
            };
            keep(&file, dir)?;
            key
        }
    };
    let presence = Presence {
        address: match presence.address.is_empty() {
            true => invited.own_address(config.rpc_addr.0.port()),
            false => presence.address,
        },
        zone: or_machine(presence.zone),
        weight: presence.weight,
        disk: key.name().to_vec(),
        peers: presence.peers,
    };
    let (replaces, host) = match &replaces {
        Some(NodeName::Id(id)) => (*id, None),
        Some(NodeName::Host(host)) => (0, Some(host.as_str())),
        None => (0, None),
    };
    let asked = JoinRequest {
        zone: presence.zone.clone(),
        weight: 1,
        replaces,
        address: presence.address.clone(),
        ..JoinRequest::default()
    };
    let joined = invited.ask_in_place_of(&key, &asked, host).await?;
    tracing::info!(
        node = joined.node,
        cluster = format!("{:032x}", joined.cluster),
        "this node is joining the cluster"
    );
    let member = admitted(joined, &key, presence, loaded);
    keep(&member.file, dir)?;
    Ok(member)
}

/// Builds this server's membership from the cluster's response.
pub(super) fn admitted(
    joined: JoinReply,
    key: &NodeKey,
    presence: Presence,
    loaded: &ServerSettings,
) -> ClusterMember {
    let mut peers = presence.peers;
    for (node, address) in joined.peers {
        if !peers.iter().any(|(known, _)| *known == node) {
            peers.push((node, address));
        }
    }
    ClusterMember {
        file: MemberFile {
            key: key.to_pem(),
            certificate: joined.certificate_pem,
            authority: joined.authority_pem,
            authority_key: Zeroizing::default(),
        },
        cluster: joined.cluster,
        node: joined.node,
        how: Cluster::Join(Joining {
            cluster: joined.cluster,
            this: joined.node,
            seeds: peers.iter().map(|(node, _)| *node).collect(),
        }),
        data_groups: u16::try_from(joined.data_groups).ok(),
        listen: listen_addr(loaded, &presence.address),
        presence: Presence { peers, ..presence },
        is_founding: false,
        max_initial_version: None,
    }
}

/// Defaults a node's zone to its machine ID.
fn or_machine(zone: String) -> String {
    if !zone.is_empty() {
        return zone;
    }
    let id = std::fs::read_to_string("/etc/machine-id").unwrap_or_default();
    match id.trim() {
        "" => rustix::system::uname()
            .nodename()
            .to_string_lossy()
            .into_owned(),
        id => id.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::net::SocketAddr;
    use std::path::Path;

    use minikv_base::env::disk::RealDisk;
    use minikv_config::sources::ConfigArguments;
    use minikv_config::{Environment, load};
    use minikv_net::JoinAdmission;
    use minikv_node::{Node, NodeOptions};
    use std::sync::Arc;

    use super::*;
    use crate::cluster::ClusterNode;

    /// Determines the membership for a start with these settings.
    async fn start(
        dir: &Path,
        settings: &[(&str, &str)],
    ) -> Result<Option<ClusterMember>, MemberError> {
        let dir = [("MINIKV_DATA_DIR", dir.to_str().unwrap())];
        let environment = Environment::of(&[&dir, settings].concat());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = Port {
            listener: &listener,
            tls: None,
        };
        let loaded = load(&ConfigArguments::default(), &environment).unwrap();
        of(&loaded, &port, &DiskPath::from(&loaded.config.data_dir)).await
    }

    const ADVERTISED: [(&str, &str); 1] = [("MINIKV_ADVERTISE_ADDR", "db-1.example:9102")];

    /// After its first start a node needs no flags. It must not then fall back to loopback, where
    /// the other nodes could not reach it.
    #[tokio::test]
    async fn restarted_node_listens_on_its_advertised_port() {
        let dir = tempfile::tempdir().unwrap();
        let member = start(dir.path(), &ADVERTISED).await.unwrap().unwrap();
        let wanted: SocketAddr = "[::]:9102".parse().unwrap();
        assert_eq!(member.listen.0, wanted);
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let cluster = ClusterNode::start(member, Some(listener)).unwrap();
        let mut options = NodeOptions::new(dir.path());
        cluster.set(&mut options);
        let node = Node::start(cluster.env(Arc::new(RealDisk)), options)
            .await
            .unwrap();
        node.shutdown(Duration::from_secs(10)).await;
        cluster.network.stop().await;
        drop((node, cluster));

        let again = start(dir.path(), &[]).await.unwrap().unwrap();
        assert_eq!(again.listen.0, wanted);
        assert_eq!(
            again.presence.address, "",
            "the other nodes already know the address"
        );
        let moved = [("MINIKV_ADVERTISE_ADDR", "db-1.example:9202")];
        let moved = start(dir.path(), &moved).await.unwrap().unwrap();
        assert_eq!(moved.listen.0.port(), 9202);
    }

    /// Entries carry their leader's time. A leader that is an hour ahead would expire object locks
    /// early.
    #[tokio::test]
    async fn machine_with_a_wrong_clock_cannot_join() {
        let dir = tempfile::tempdir().unwrap();
        let member = start(dir.path(), &ADVERTISED).await.unwrap().unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let cluster = ClusterNode::start(member, Some(listener)).unwrap();
        let mut options = NodeOptions::new(dir.path());
        cluster.set(&mut options);
        let node = Node::start(cluster.env(Arc::new(RealDisk)), options)
            .await
            .unwrap();
        let config = Config {
            data_dir: dir.path().to_owned(),
            ..Config::default()
        };
        cluster.open(&node, &config, dir.path().into());
        let secret = cluster.desk.invitation().await.unwrap().token;
        let asked = |clock_ahead_ms| JoinRequest {
            secret: secret.clone(),
            public_key: NodeKey::generate().public_key(),
            address: "db-2.example:9102".to_owned(),
            clock_ahead_ms,
            ..JoinRequest::default()
        };
        let refused = cluster.desk.admit(asked(-3_600_000)).await.unwrap_err();
        assert!(
            refused.to_string().contains("60 minutes behind"),
            "{refused}"
        );
        assert_eq!(cluster.desk.admit(asked(2_000)).await.unwrap().node, 2);
        node.shutdown(Duration::from_secs(10)).await;
        cluster.network.stop().await;
    }

    /// The node was stopped while joining. Its cluster depends on this disk, so it must not found
    /// another cluster on it.
    #[tokio::test]
    async fn disk_admitted_to_a_cluster_cannot_start_a_new_store() {
        let dir = tempfile::tempdir().unwrap();
        start(dir.path(), &ADVERTISED).await.unwrap();
        let founding = MemberFile::read(dir.path()).unwrap().unwrap();
        let admitted = MemberFile {
            authority_key: Zeroizing::default(),
            ..founding
        };
        admitted.write(dir.path()).unwrap();
        for settings in [&[][..], &ADVERTISED] {
            let refused = start(dir.path(), settings).await.err().unwrap();
            assert!(refused.to_string().contains("--join"), "{refused}");
        }
        let kept = MemberFile::read(dir.path()).unwrap().unwrap();
        assert_eq!(kept.certificate, admitted.certificate);
    }

    /// Two servers in one directory, for example two containers with one volume: the second must not replace the first one's key.
    #[tokio::test]
    async fn start_in_a_locked_directory_does_not_touch_its_key() {
        let dir = tempfile::tempdir().unwrap();
        let served = lock(&RealDisk, dir.path()).unwrap();
        let refused = start(dir.path(), &ADVERTISED).await.err().unwrap();
        assert!(refused.to_string().contains("in use"), "{refused}");
        assert!(MemberFile::read(dir.path()).unwrap().is_none());
        drop(served);
        assert!(start(dir.path(), &ADVERTISED).await.unwrap().is_some());
    }
}
