//! The groups that a node can send requests to: those with a local replica, and remote ones.
//!
//! Always true: a replica in the registry serves requests and peers. It is inserted when it is
//! ready, and removed before it stops.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use minikv_base::env::clock;
use minikv_base::ids::GroupId;
use minikv_base::types::KvError;
use parking_lot::RwLock;

use super::Group;

/// Creates a `Group` without a replica on this node. Returns `None` if there is no such group.
pub(crate) type MakeRemoteGroup = Box<dyn Fn(GroupId) -> Option<Arc<Group>> + Send + Sync>;

pub struct Registry {
    groups: RwLock<BTreeMap<GroupId, Arc<Group>>>,
    remote: RwLock<BTreeMap<GroupId, Arc<Group>>>,
    /// Not set on a single node.
    make_remote: OnceLock<MakeRemoteGroup>,
    pub(crate) started_ms: u64,
    is_stopping: AtomicBool,
}

impl Registry {
    pub fn new(groups: impl IntoIterator<Item = Arc<Group>>) -> Registry {
        let groups = groups.into_iter().map(|group| (group.id, group));
        Registry {
            groups: RwLock::new(groups.collect()),
            remote: RwLock::default(),
            make_remote: OnceLock::new(),
            started_ms: clock::wall_ms(),
            is_stopping: AtomicBool::new(false),
        }
    }

    /// Marks the node as shutting down, so that it is given no more groups to lead.
    pub fn begin_shutdown(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    /// Enables requests to groups without a local replica.
    pub fn set_remote_groups(&self, make_remote: MakeRemoteGroup) {
        _ = self.make_remote.set(make_remote);
    }

    /// The group, if it has a local replica.
    pub fn find(&self, id: GroupId) -> Option<Arc<Group>> {
        self.groups.read().get(&id).cloned()
    }

    /// The group, wherever its replicas are. While a new local replica is catching up, other nodes
    /// are used, because its readers would have to wait.
    pub fn get(&self, id: GroupId) -> Result<Arc<Group>, KvError> {
        let group = match self.find(id) {
            Some(here) if here.floor() > 0 => self.remote_group(id).or(Some(here)),
            Some(here) => Some(here),
            None => self.remote_group(id),
        };
        group.ok_or_else(|| KvError::Unavailable(format!("{id} has no replica on this node")))
    }

    fn remote_group(&self, id: GroupId) -> Option<Arc<Group>> {
        let known = self.remote.read().get(&id).cloned();
        known.or_else(|| {
            let group = self.make_remote.get()?(id)?;
            let mut all = self.remote.write();
            Some(all.entry(id).or_insert(group).clone())
        })
    }

    /// The groups that this node's requests may use: those with a local replica, and remote ones
    /// that have been used since startup.
    pub fn asked(&self) -> Vec<Arc<Group>> {
        let mut groups = self.remote.read().clone();
        groups.extend(self.all().map(|group| (group.id, group)));
        groups.into_values().collect()
    }

    /// The groups with a local replica, ascending.
    pub fn all(&self) -> impl Iterator<Item = Arc<Group>> + use<> {
        let groups: Vec<Arc<Group>> = self.groups.read().values().cloned().collect();
        groups.into_iter()
    }

    /// The groups with a local replica that hold shards.
    pub fn data(&self) -> impl Iterator<Item = Arc<Group>> + use<> {
        self.all().filter(|group| group.id != GroupId::DIRECTORY)
    }

    pub fn insert(&self, group: Arc<Group>) {
        self.groups.write().insert(group.id, group);
    }

    /// Routes the group's requests to other nodes from now on.
    pub fn remove(&self, id: GroupId) {
        // Create the remote group before removing the replica, so that it keeps reporting the
        // replica's requests (`keepalive`).
        _ = self.remote_group(id);
        self.groups.write().remove(&id);
    }
}
