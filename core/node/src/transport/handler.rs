//! Runs the handler of a peer's request, within its timeout and the memory budget, and sends the
//! response.

use std::pin::pin;
use std::sync::Arc;

use minikv_base::env::clock::{self, Instant};
use minikv_base::env::net::TrafficClass;
use minikv_base::env::task;
use minikv_base::ids::NodeId;
use minikv_cluster::replica::peers::PeerFailure;
use minikv_proto::peer::{self, message::Content, peer_request, reply};
use prost::Message;
use tokio::sync::OwnedSemaphorePermit;

use super::Inner;
use super::deadline::Deadline;
use super::handler_budget::Busy;
use super::wire::{Request, Response};
use crate::peer_requests;

/// A request from a peer.
pub(super) struct PeerRequest {
    pub from: NodeId,
    pub number: u64,
    /// The sender's boot.
    pub boot: u64,
    /// When the peer stops waiting.
    pub deadline: Instant,
}

impl Inner {
    pub(super) fn start_handler(
        self: &Arc<Self>,
        question: PeerRequest,
        group: u32,
        request: Option<Request>,
        len: usize,
    ) {
        let admitted = request
            .as_ref()
            .map(|request| self.handlers.admit(request, len));
        let permit = match admitted.transpose() {
            Ok(permit) => permit.flatten(),
            Err(Busy) => return self.reject_as_busy(&question),
        };
        task::spawn(
            self.clone()
                .answer_in_time(question, group, request, permit),
        );
    }

    fn reject_as_busy(&self, question: &PeerRequest) {
        let mut message = self.message(question.number, question.boot);
        let what = Some(peer_requests::failed(PeerFailure::Busy.to_wire(self.node)));
        message.content = Some(Content::Reply(peer::Reply { what }));
        let (to, bytes) = (question.from.0, message.encode_to_vec().into());
        if let Err(error) = self.net.send(to, TrafficClass::Log, bytes) {
            tracing::debug!(to, %error, "could not send a response");
        }
    }

    /// Handles a peer's request and sends the response. If the response is late or cannot be sent,
    /// the request times out at the peer.
    async fn answer_in_time(
        self: Arc<Self>,
        question: PeerRequest,
        group: u32,
        request: Option<Request>,
        _memory: Option<OwnedSemaphorePermit>,
    ) {
        let PeerRequest {
            from,
            number,
            boot,
            deadline,
        } = question;
        let lane = request.as_ref().map_or(TrafficClass::Log, Request::lane);
        let is_read_only = request.as_ref().is_some_and(Request::is_read_only);
        let idle_groups = match &request {
            Some(Request::Peer(peer_request::What::Heartbeat(heartbeat))) => heartbeat.groups.len(),
            _ => 0,
        };
        // Pinned here, because the task would otherwise hold a copy for each use.
        let handler = pin!(async {
            match request {
                Some(Request::Peer(what)) => {
                    Response::Peer(self.answer(from, boot, group, what).await)
                }
                Some(Request::Control(what)) => Box::pin(self.handle_control(from, what))
                    .await
                    .map_or_else(Response::Peer, Response::Control),
                // The request comes from a newer build. Respond, so that the sender does not wait
                // for its timeout.
                None => Response::Peer(peer_requests::not_known_here(self.node)),
            }
        });
        let response = if is_read_only {
            match clock::timeout_at(deadline, handler).await {
                Ok(response) => response,
                Err(_) => return,
            }
        } else {
            handler.await
        };
        let (what, envelope) = response.into_wire();
        let confirms_all =
            matches!(&what, Some(reply::What::Sleeping(it)) if it.groups.len() == idle_groups);
        let mut message = self.message(number, boot);
        message.content = Some(Content::Reply(peer::Reply { what }));
        if confirms_all
            && self
                .send_with_heartbeat(from, message.encode_to_vec().into(), deadline)
                .await
        {
            return;
        }
        let deadline = Deadline::new(&*self.net, from, lane, deadline);
        let sending = pin!(self.send(from, lane, &mut message, envelope.as_deref(), deadline));
        if let Ok(Err(error)) = deadline.limit(sending).await {
            tracing::debug!(to = from.0, %error, "could not send a response");
        }
    }
}
