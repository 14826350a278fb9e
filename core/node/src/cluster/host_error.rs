//! Errors from hosting or leaving a group, or admitting another node.

use std::error::Error;
use std::io;

use minikv_base::env::task::JoinError;
use minikv_base::ids::GroupId;
use minikv_base::types::KvError;
use minikv_cluster::repair::member::RepairError;
use minikv_cluster::replica::peers::PeerError;
use minikv_storage::log::LogError;

use crate::StartError;

/// Why this node could not carry out a request about a group or the cluster. The caller retries
/// later.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HostError {
    #[error("the node is starting or stopping")]
    NotRunning,
    #[error("this node is shutting down")]
    Stopping,
    /// This node's copy of the directory predates the group.
    #[error("{0} is not known to this node yet")]
    UnknownGroup(GroupId),
    #[error("node {0} was removed from the cluster")]
    NodeRemoved(u64),
    /// The request came from an earlier leader, and this node has since acknowledged newer entries.
    #[error("{0}: the request is older than entries that this node has acknowledged")]
    Outdated(GroupId),
    #[error("this node is a member of {0}")]
    IsMember(GroupId),
    #[error("this node does not lead {0}")]
    NotLeader(GroupId),
    #[error("cannot get the members of {group} from any node: {why}")]
    MembersUnknown { group: GroupId, why: String },
    #[error("failed to write the list of hosted groups: {0}")]
    ListNotWritten(#[source] io::Error),
    #[error("Raft failed for {group}: {cause}")]
    Raft {
        group: GroupId,
        #[source]
        cause: Box<dyn Error + Send + Sync>,
    },
    /// The node will not continue without the lost nodes.
    #[error("{0}")]
    NotRecovered(String),
    #[error(transparent)]
    Repair(#[from] RepairError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Data(#[from] StartError),
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error(transparent)]
    Kv(#[from] KvError),
    #[error(transparent)]
    Interrupted(#[from] JoinError),
}
