//! Bounds the memory of the requests that this node is handling for its peers' clients.
//!
//! Always true:
//! * a request over the budget is rejected before its handler starts, so it can safely be resent;
//! * requests of Raft, snapshots, backups and checks are never rejected. Their senders limit them;
//! * neither object data nor requests that wait for a change can use up the budget of commands and lookups.
//!
//! Elsewhere: the senders' windows, which normally keep a node well below this budget (`window`).

use std::sync::Arc;

use minikv_base::env::memory;
use minikv_base::env::net::TrafficClass;
use minikv_proto::control;
use minikv_proto::peer::peer_request;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::wire::Request;

/// What a handler costs besides its messages.
const MIN_BYTES: usize = 16 << 10;

pub(super) struct HandlerBudget {
    bulk: Arc<Semaphore>,
    other: Arc<Semaphore>,
    polls: Arc<Semaphore>,
}

pub(super) struct Busy;

impl Default for HandlerBudget {
    fn default() -> HandlerBudget {
        let min = memory::scaled(64 << 20).max(16 << 20);
        let bytes = ((memory::budget() / 32) as usize).clamp(min, 512 << 20);
        HandlerBudget {
            bulk: Arc::new(Semaphore::new(bytes)),
            other: Arc::new(Semaphore::new(bytes / 2)),
            polls: Arc::new(Semaphore::new(bytes / 2)),
        }
    }
}

impl HandlerBudget {
    /// Hold the permit until the response is queued. `len` is the length of the message.
    pub(super) fn admit(
        &self,
        request: &Request,
        len: usize,
    ) -> Result<Option<OwnedSemaphorePermit>, Busy> {
        let budget = match request {
            Request::Peer(peer_request::What::Rows(rows)) if rows.await_change != 0 => &self.polls,
            Request::Peer(peer_request::What::Rows(_)) if request.lane() == TrafficClass::Bulk => {
                &self.bulk
            }
            Request::Peer(peer_request::What::Propose(_) | peer_request::What::Rows(_)) => {
                &self.other
            }
            Request::Control(control::request::What::List(_)) => &self.bulk,
            _ if request.transfer().is_some() => &self.bulk,
            _ => return Ok(None),
        };
        let transferred = request.transfer().map_or(0, |transfer| transfer.bytes);
        let bytes = u32::try_from(len.max(transferred).max(MIN_BYTES)).map_err(|_| Busy)?;
        let permit = budget.clone().try_acquire_many_owned(bytes);
        permit.map(Some).map_err(|_| Busy)
    }
}
