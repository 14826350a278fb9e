//! Sends a request to a peer and waits for the response.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use minikv_base::env::clock;
use minikv_base::env::net::TrafficClass;
use minikv_base::env::task::{self, AbortOnDrop};
use minikv_base::env::transit::Transit;
use minikv_base::ids::{GroupId, NodeId};
use minikv_cluster::replica::peers::{PeerError, PeerFailure, Peers};
use minikv_proto::control;
use minikv_proto::peer::{self, message::Content, peer_request, reply};
use minikv_state::cluster_version::ClusterVersion;
use tokio::sync::oneshot;

use super::deadline::Deadline;
use super::window::Transfer;
use super::wire::{Request, Response};
use super::{Inner, REFUSED};
use crate::peer_requests::NOT_CONFIRMED;
use crate::round_trips;

const TIMED_OUT: &str = "no response in time";
/// How long a transfer waits before it is resent to a busy peer. It keeps its place in the window.
const BUSY_DELAY: Duration = Duration::from_millis(100);
/// The peer works on a transfer for this many timeouts, because the timeout can start again.
const TRANSFER_PATIENCE: u32 = 4;

/// After a refused connection, a third node may offer to relay messages to the dead process for this long.
const REFUSED_FOR: Duration = Duration::from_millis(300);

/// The client through which groups send requests to their peers.
pub(crate) struct TransportPeers(pub(crate) Arc<Inner>);

/// An entry in the table of pending requests; removed when dropped.
struct PendingRequestGuard<'a> {
    inner: &'a Inner,
    number: u64,
}

impl Drop for PendingRequestGuard<'_> {
    fn drop(&mut self) {
        self.inner.waiting.lock().remove(&self.number);
    }
}

impl Peers for TransportPeers {
    fn nodes(&self) -> Vec<NodeId> {
        let mut nodes: BTreeSet<NodeId> = self.0.boots.founders().collect();
        nodes.extend(
            self.0
                .cluster_cache
                .with(|known| known.present().collect::<Vec<_>>()),
        );
        nodes.into_iter().collect()
    }

    fn may_write(&self, version: ClusterVersion) -> bool {
        self.0.cluster_cache.may_write(version)
    }

    fn is_boot_confirmed(&self, group: GroupId) -> bool {
        self.0
            .member(group)
            .is_some_and(|member| self.0.may_take_part(&member))
    }

    fn awaits_report(&self, node: NodeId, group: GroupId) -> bool {
        self.0.replication_guard.holds(node, group)
    }

    fn since_last_contact(&self, node: NodeId) -> Option<Duration> {
        self.0.last_contact.lock().get(&node).map(|at| at.elapsed())
    }

    fn round_trip(&self, node: NodeId) -> Option<Duration> {
        self.0.round_trips.get(node)
    }

    fn transit(&self, node: NodeId) -> Transit {
        self.0.net.transit(node.0, TrafficClass::Bulk)
    }

    fn backlog(&self, node: NodeId) -> Duration {
        self.0.windows.backlog(node)
    }

    fn ask(
        &self,
        to: NodeId,
        group: GroupId,
        what: peer_request::What,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<reply::What, PeerError>> {
        let inner = self.0.clone();
        let mut what = what;
        if let peer_request::What::Propose(propose) = &mut what {
            propose.to_boot = inner.boots.newest_known(to);
        }
        Box::pin(async move {
            if !inner.may_ask(group, &what) {
                return Err(PeerError::other(to, NOT_CONFIRMED));
            }
            // A confirmation leads to a promotion, which would end the guard.
            if matches!(
                what,
                peer_request::What::Append(_)
                    | peer_request::What::Install(_)
                    | peer_request::What::Confirm(_)
            ) && (inner.replication_guard.holds(to, group) || !inner.boots.builds.has_passed(to))
            {
                return Err(PeerError::other(to, NOT_CONFIRMED));
            }
            if seeks_leader(&what) && inner.has_just_died(to) {
                return Err(PeerError::other(to, REFUSED));
            }
            if matches!(what, peer_request::What::Heartbeat(_)) {
                inner.before_heartbeat(to);
            }
            let sample_start = round_trips::is_sample(&what).then(clock::now);
            let response = inner.call(to, group, Request::Peer(what), timeout).await?;
            if let Some(start) = sample_start {
                inner.round_trips.record(to, start.elapsed());
            }
            match response {
                Response::Peer(what) => Ok(what),
                Response::Control(_) => Err(PeerError::other(to, "unexpected response")),
            }
        })
    }

    fn control(
        &self,
        to: NodeId,
        request: control::request::What,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<control::response::What, PeerError>> {
        let inner = self.0.clone();
        Box::pin(async move {
            if let control::request::What::CheckHistory(history) = &request
                && let Ok(group) = u16::try_from(history.group)
                && inner.replication_guard.holds(to, GroupId(group))
            {
                return Err(PeerError::other(to, NOT_CONFIRMED));
            }
            match inner
                .call(to, GroupId(0), Request::Control(request), timeout)
                .await?
            {
                Response::Control(what) => Ok(what),
                Response::Peer(_) => Err(PeerError::other(to, "unexpected response")),
            }
        })
    }
}

/// Whether a client waits for this request, and can turn to another node.
fn seeks_leader(what: &peer_request::What) -> bool {
    use peer_request::What::{Propose, ReadIndex, ReadTerms, Rows, Touch};
    matches!(
        what,
        Propose(_) | ReadIndex(_) | ReadTerms(_) | Rows(_) | Touch(_)
    )
}

impl Inner {
    fn has_just_died(&self, node: NodeId) -> bool {
        let refused_at = self.refused_at.lock().get(&node).copied();
        refused_at.is_some_and(|at| {
            at.elapsed() < REFUSED_FOR && self.last_contact.lock().get(&node) <= Some(&at)
        })
    }

    async fn call(
        self: &Arc<Self>,
        to: NodeId,
        group: GroupId,
        request: Request,
        timeout: Duration,
    ) -> Result<Response, PeerError> {
        let Some(transfer) = request.transfer() else {
            let deadline =
                Deadline::new(&*self.net, to, request.delayed_by(), clock::now() + timeout);
            let exchange = pin!(self.exchange(to, group, request, deadline));
            let response = deadline.limit(exchange).await;
            return response.unwrap_or_else(|_| Err(PeerError::other(to, TIMED_OUT)));
        };
        // In its own task, because nothing polls the reads of a download whose client has stalled.
        let inner = self.clone();
        let sending = AbortOnDrop(task::spawn(async move {
            inner
                .transfer((to, transfer), group, request, timeout)
                .await
        }));
        let response = sending.await;
        response.unwrap_or_else(|failure| Err(PeerError::other(to, failure)))
    }

    /// Sends a request through its window, and again for as long as the peer is busy.
    async fn transfer(
        &self,
        (to, transfer): (NodeId, Transfer),
        group: GroupId,
        request: Request,
        timeout: Duration,
    ) -> Result<Response, PeerError> {
        let mut was_busy = false;
        let exchanges = async {
            loop {
                let at = clock::now() + timeout * TRANSFER_PATIENCE;
                let deadline = Deadline::new(&*self.net, to, TrafficClass::Bulk, at);
                match self.exchange(to, group, request.clone(), deadline).await {
                    Err(error) if error.is_busy() => was_busy = true,
                    response => return response,
                }
                clock::sleep(BUSY_DELAY).await;
            }
        };
        let transit = || self.net.transit(to.0, TrafficClass::Bulk);
        let response = self
            .windows
            .run((to, transfer), timeout, transit, exchanges);
        match response.await {
            Ok(response) => response,
            Err(_) if was_busy => Err(PeerError::new(to, PeerFailure::Busy)),
            Err(_) => Err(PeerError::other(to, TIMED_OUT)),
        }
    }

    /// Sends a request once. The peer gives up at the deadline; the caller sets its own timeout.
    async fn exchange(
        &self,
        to: NodeId,
        group: GroupId,
        request: Request,
        deadline: Deadline<'_>,
    ) -> Result<Response, PeerError> {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let (sender, response) = oneshot::channel();
        self.waiting.lock().insert(number, (to, sender));
        let _pending = PendingRequestGuard {
            inner: self,
            number,
        };
        let lane = request.lane();
        let (what, envelope) = request.into_wire();
        let mut message = self.message(number, 0);
        message.content = Some(Content::Request(peer::PeerRequest {
            group: u32::from(group.0),
            what,
            within_ms: 0,
        }));
        let sent = self.send(to, lane, &mut message, envelope.as_deref(), deadline);
        let _wanted = sent
            .await
            .map_err(|not_sent| PeerError::other(to, not_sent))?;
        drop((message, envelope));
        match response.await {
            Ok(Response::Peer(reply::What::Failed(failed))) => {
                Err(PeerError::from_wire(to, failed.why))
            }
            Ok(response) => Ok(response),
            Err(_) => Err(PeerError::other(to, "this node is shutting down")),
        }
    }
}
