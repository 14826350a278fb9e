//! One simulated node on a simulated disk, with a client.
//!
//! ```text
//!   sim::run(seed, async {
//!       let world = World::start(&disk, &options, ledger).await?;
//!       world.client.run(..).await; ...
//!       world.kill();
//!   })
//! ```
//! Nodes are small (one data group, segments and chunks of some KiB), so that tests can run thousands of them. Only their limits differ
//! from those of a real node.
//!
//! Always true: all tasks of the node are in one scope. `kill` ends them at once, wherever they wait.

use std::sync::Arc;
use std::time::Duration;

use minikv_cluster::kv::Credentials;
use minikv_node::{Limits, Node, NodeOptions, StartError};
use minikv_sim::{Scope, SimDisk};

use crate::client::{RecordingClient, SharedOracle};

/// Where the simulated node keeps its data.
pub const DIR: &str = "/data";

/// A running node.
pub struct World {
    pub node: Arc<Node>,
    pub client: RecordingClient,
    pub disk: SimDisk,
    scope: Scope,
}

impl World {
    /// Starts a node on the disk's current contents. Only inside a simulation.
    pub async fn start(
        disk: &SimDisk,
        options: &NodeOptions,
        ledger: SharedOracle,
    ) -> Result<World, StartError> {
        let scope = Scope::new("node");
        let started = scope.enter(Node::start(disk.env(), options.clone())).await;
        let Ok(node) = started else {
            unreachable!("no other code has this scope");
        };
        let node = node?;
        let client = RecordingClient::new(node.kv(), ledger);
        let disk = disk.clone();
        Ok(World {
            node,
            client,
            disk,
            scope,
        })
    }

    /// Runs a future in the node's scope: it ends with the node.
    pub async fn within<F: Future>(&self, future: F) -> Option<F::Output> {
        self.scope.enter(future).await.ok()
    }

    /// A SIGKILL.
    pub fn kill(self) -> SimDisk {
        self.scope.kill();
        self.disk.after_kill()
    }
}

/// For a node that starts, works and recovers within milliseconds.
pub fn small_options() -> NodeOptions {
    NodeOptions {
        data_groups: 1,
        root: Some(Credentials {
            access_key: "root".to_owned(),
            secret_key: "not-so-secret".to_owned(),
        }),
        limits: Limits {
            overlay_bytes: 1 << 20,
            block_cache_bytes: 256 << 10,
            segment_bytes: Some(SEGMENT),
            chunk_bytes: 64 << 10,
            inline_bytes: INLINE as usize,
            release_after: Duration::ZERO,
            ..Limits::default()
        },
        ..NodeOptions::new(DIR)
    }
}

/// `small_options` with several data groups, for transactions over several groups on one node.
pub fn small_options_of(data_groups: u16) -> NodeOptions {
    let small = small_options();
    let session_idle = match data_groups {
        1 => small.limits.session_idle,
        // The record of a transaction whose driver crashed is kept until its session has ended.
        _ => Duration::from_secs(15),
    };
    NodeOptions {
        data_groups,
        limits: Limits {
            session_idle,
            ..small.limits.clone()
        },
        ..small
    }
}

/// Bytes of a log segment: the minimum.
pub const SEGMENT: u32 = 256 << 10;
/// Bytes of the largest inline object.
pub const INLINE: u64 = 32 << 10;
