//! Sends a request to a peer and waits for the response.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use minikv_base::env::clock;
use minikv_base::env::net::NotSent;
use minikv_base::ids::{GroupId, NodeId};
use minikv_cluster::replica::peers::{PeerError, Peers};
use minikv_proto::control;
use minikv_proto::peer::{self, ask, message::Content, reply};
use minikv_state::cluster_version::ClusterVersion;
use tokio::sync::oneshot;

use super::Inner;
use super::wire::{Request, Response};
use crate::peer_requests::NOT_CONFIRMED;
use crate::round_trips;

/// The client through which groups send requests to their peers.
pub(super) struct TransportPeers(pub(super) Arc<Inner>);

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

    fn round_trip(&self, node: NodeId) -> Option<Duration> {
        self.0.round_trips.get(node)
    }

    fn ask(
        &self,
        to: NodeId,
        group: GroupId,
        what: ask::What,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<reply::What, PeerError>> {
        let inner = self.0.clone();
        let mut what = what;
        if let ask::What::Propose(propose) = &mut what {
            propose.to_boot = inner.boots.newest_known(to);
        }
        Box::pin(async move {
            if !inner.may_ask(group, &what) {
                return Err(error(to, NOT_CONFIRMED));
            }
            if matches!(what, ask::What::Append(_) | ask::What::Install(_))
                && inner.replication_guard.holds(to, group)
            {
                return Err(error(to, NOT_CONFIRMED));
            }
            let sample_start = round_trips::is_sample(&what).then(clock::now);
            let response = inner.call(to, group, Request::Peer(what), timeout).await?;
            if let Some(start) = sample_start {
                inner.round_trips.record(to, start.elapsed());
            }
            match response {
                Response::Peer(what) => Ok(what),
                Response::Control(_) => Err(error(to, "unexpected response")),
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
                return Err(error(to, NOT_CONFIRMED));
            }
            match inner
                .call(to, GroupId(0), Request::Control(request), timeout)
                .await?
            {
                Response::Control(what) => Ok(what),
                Response::Peer(_) => Err(error(to, "unexpected response")),
            }
        })
    }
}

fn error(node: NodeId, why: impl ToString) -> PeerError {
    PeerError {
        node,
        why: why.to_string(),
    }
}

impl Inner {
    async fn call(
        &self,
        to: NodeId,
        group: GroupId,
        request: Request,
        timeout: Duration,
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
        message.content = Some(Content::Ask(peer::Ask {
            group: u32::from(group.0),
            what,
            within_ms: 0,
        }));
        let deadline = clock::now() + timeout;
        let response = clock::timeout(timeout, async {
            self.send(to, lane, &mut message, envelope.as_deref(), deadline)
                .await?;
            drop((message, envelope));
            Ok::<_, NotSent>(response.await)
        });
        match response.await {
            Ok(Ok(Ok(Response::Peer(reply::What::Failed(failed))))) => Err(error(to, failed.why)),
            Ok(Ok(Ok(response))) => Ok(response),
            Ok(Ok(Err(_))) => Err(error(to, "this node is shutting down")),
            Ok(Err(not_sent)) => Err(error(to, not_sent)),
            Err(_) => Err(error(to, "no response in time")),
        }
    }
}
