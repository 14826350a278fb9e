//! Detects two processes with one node ID, such as a node and a clone of its disk.
//!
//! Always true:
//! * a process that answers pings keeps its connections. A newcomer with its ID gets none;
//! * a newcomer is rejected only on a response from the other process, so a node that has restarted
//!   or moved is not locked out by its dead connections.
//!
//! Elsewhere: what a rejected process does (`boot::duplicate` in `minikv-node`).

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use minikv_base::env::clock;
use minikv_base::env::net::TrafficClass;
use tonic::{Code, Status};

use crate::dial::{DialError, connect_tls};
use crate::wire::Hello;
use crate::{MAX_MESSAGE, Shared, grpc};

const PING_INTERVAL: Duration = Duration::from_millis(50);
/// Shorter than the timeouts of a dial and of a probe.
const PONG_TIMEOUT: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

impl Shared {
    /// Fails if a process other than `run` is running as `node`.
    pub(crate) async fn reject_duplicate(&self, node: u64, run: u64) -> Result<(), Status> {
        let is_duplicate = if node == self.node {
            run != self.run
        } else {
            let responds = clock::timeout(PONG_TIMEOUT, self.other_run_responds(node, run));
            responds.await.unwrap_or(false)
        };
        if !is_duplicate {
            return Ok(());
        }
        tracing::warn!(
            node,
            "rejected a second process with the identity of a running node"
        );
        Err(Status::already_exists(format!(
            "node {node} is already running"
        )))
    }

    async fn other_run_responds(&self, node: u64, run: u64) -> bool {
        let current = || {
            self.peers
                .read()
                .get(&node)?
                .queue(TrafficClass::Urgent)
                .connection()
        };
        while let Some(connection) = current().filter(|connection| connection.run() != run) {
            let pongs = connection.pongs();
            connection.ping();
            clock::sleep(PING_INTERVAL).await;
            if connection.pongs() > pongs {
                return true;
            }
        }
        false
    }

    /// See `Net::find_duplicate`.
    pub(crate) async fn find_duplicate(&self, addresses: Vec<String>) -> Option<String> {
        let probes = addresses.into_iter().map(|address| async move {
            let found = clock::timeout(PROBE_TIMEOUT, self.probe(&address)).await;
            (address, found.unwrap_or(Err(DialError::Timeout)))
        });
        let mut probes: FuturesUnordered<_> = probes.collect();
        while let Some((address, found)) = probes.next().await {
            match found {
                Ok(true) => return Some(address),
                Ok(false) => {}
                Err(error) => tracing::debug!(address, %error, "a probe got no response"),
            }
        }
        None
    }

    async fn probe(&self, address: &str) -> Result<bool, DialError> {
        let tls = self.tls.read().connector.clone();
        let mut connected = connect_tls(address, &tls).await?;
        let _close = connected.socket.drop_guard();
        self.identify(&connected.chain)?;
        let hello = grpc::one_message(&Hello {
            run: self.run,
            ..Hello::default()
        });
        match grpc::call::<Hello>(&mut connected.http, grpc::PROBE, hello, MAX_MESSAGE).await {
            Ok(_) => Ok(false),
            Err(status) if status.code() == Code::AlreadyExists => Ok(true),
            Err(status) => Err(DialError::Broken(grpc::cause(&status))),
        }
    }
}
