//! Stops a process that has the identity of a running node.
//!
//! Always true:
//! * the check precedes the announcement of this boot. A peer that recorded a clone's boot would
//!   reject the original from then on;
//! * a rejected directory stays rejected. Otherwise a clone that its supervisor keeps restarting
//!   would take over during the original's next restart.
//!
//! Elsewhere: finding the other process, and keeping its connections (`duplicate` in `minikv-net`).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::net::Net;
use minikv_base::env::{Env, clock};
use minikv_base::ids::NodeId;

use super::markers::Markers;
use super::table_file;
use crate::transport::Inner;
use crate::{NodeOptions, StartError};

const MARKER: &str = "duplicate";
/// The other process must outlast this, because it may be about to exit.
const RECHECK_DELAY: Duration = Duration::from_secs(1);
const WATCH_INTERVAL: Duration = Duration::from_secs(5);
/// Longer than the longest interval of the boot exchange.
const ISOLATED_AFTER: Duration = Duration::from_secs(15);

fn explanation() -> String {
    format!(
        "this data directory was started while another process was running as the same node, so it is a clone. Check with `minikv cluster status` that the other process is serving. Only then empty this directory and join as a new node: `minikv server --join TOKEN@HOST:9002`. If the other process was rejected too, or is permanently gone, delete the file `{MARKER}` in this directory instead"
    )
}

/// Looks for another process, and marks the directory if there is one.
async fn detect(net: &dyn Net, addresses: Vec<String>, markers: &Markers) -> bool {
    let Some(witness) = net.find_duplicate(addresses).await else {
        return false;
    };
    clock::sleep(RECHECK_DELAY).await;
    let Some(witness) = net.find_duplicate(vec![witness]).await else {
        return false;
    };
    tracing::error!(
        reported_by = witness,
        "another process is running as this node"
    );
    markers.set(MARKER).await;
    true
}

/// Fails if this directory is a clone. Besides the peers, it probes this node's previous address,
/// which works even if the peers are down.
pub(crate) async fn check_at_start(
    env: &Env,
    options: &NodeOptions,
    node: NodeId,
) -> Result<(), StartError> {
    let markers = Markers::new(env.disk.clone(), &options.data_dir);
    let (_, mut known, recovered) = table_file::read(&*env.disk, &options.data_dir)?;
    for (peer, address) in &options.presence.peers {
        known.correct(NodeId(*peer), address);
    }
    let present = known.iter().filter(|(peer, _)| !recovered.refuses(*peer));
    let addresses = present.map(|(_, address)| address.to_owned()).collect();
    if markers.has(MARKER)? || detect(&*env.net, addresses, &markers).await {
        return Err(StartError::Io {
            what: format!(
                "node {} is refused in {}",
                node.0,
                options.data_dir.display()
            ),
            cause: io::Error::other(explanation()),
        });
    }
    Ok(())
}

/// Repeats the check whenever no peer talks to this node: a clone may have started before its network.
pub(crate) async fn watch(inner: Arc<Inner>, net: Arc<dyn Net>) {
    let boots = &inner.boots;
    while boots.exclusion().is_none() {
        clock::next_poll(WATCH_INTERVAL).await;
        if boots.was_confirmed_within(ISOLATED_AFTER) {
            continue;
        }
        let known = boots.addresses();
        let peers = known.iter().filter(|(node, _)| inner.is_peer(*node));
        let addresses = peers.map(|(_, address)| address.to_owned()).collect();
        if detect(&*net, addresses, &boots.markers()).await {
            boots.exclude(format!(
                "node {} is refused: {}",
                inner.node.0,
                explanation()
            ));
        }
    }
}
