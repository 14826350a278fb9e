//! Reads a group's page of a listing on one of its replicas, so that only the page crosses the
//! network.
//!
//! Always true:
//! * a page comes from one linearizable view;
//! * a node computes at most one page per core at a time, and lets its other tasks run before each.
//!   However many listings wait, a heartbeat or a write waits for only a few pages.
//!
//! Elsewhere: the choice of replica (`remote`), merging the pages of all groups (`kv::listing`).

use std::pin::pin;
use std::time::Duration;

use futures::future::Either;
use minikv_base::env::task::race;
use minikv_base::env::{clock, host, task};
use minikv_base::steps::{self, WaitStep};
use minikv_base::types::KvError;
use minikv_proto::control::{request, response};
use minikv_proto::listing::{Page, PageRequest, ReadPosition};
use minikv_state::list_page::{GroupListing, shorten};
use minikv_storage::engine::{View, unreadable};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::Group;
use super::other_nodes::OtherNodes;
use super::remote::{ANSWER_TIMEOUT, ReadSource};

/// The approximate size limit of a page that is sent to another node.
const MAX_PAGE_BYTES: usize = 256 << 10;
/// How long a listing waits for its turn before it is rejected.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
/// In a cluster of up to this many nodes, the listing node confirms all groups, with one message to
/// each node. In a larger one, few groups would share a message, so each replica confirms its own.
const MAX_NODES_SHARING_CONFIRMATION: usize = 7;

/// Limits the listings of one node.
pub(crate) struct ListingTurns {
    /// Listings of this node's clients. This also bounds the pages that it requests from others.
    listings: Semaphore,
    pages: Semaphore,
}

impl Default for ListingTurns {
    fn default() -> ListingTurns {
        let cores = host::cores();
        ListingTurns {
            listings: Semaphore::new((4 * cores).max(32)),
            pages: Semaphore::new(cores),
        }
    }
}

impl ListingTurns {
    pub(crate) async fn begin_listing(&self) -> Result<SemaphorePermit<'_>, KvError> {
        let turn = clock::timeout(QUEUE_TIMEOUT, self.listings.acquire()).await;
        let busy = || KvError::SlowDown("too many listings are in progress".to_owned());
        turn.ok().and_then(Result::ok).ok_or_else(busy)
    }
}

impl Group {
    /// A linearizable page, wherever the group's replicas are.
    pub(crate) async fn list(&self, listing: &GroupListing) -> Result<Page, KvError> {
        minikv_base::planted!("list-without-round" => return self.query_stale(|view| listing.read(view)).await);
        let Some(others) = self.others() else {
            return self.list_here(self.read().await?, listing).await;
        };
        let local = match self.read_source(others).await? {
            ReadSource::Local(view) => return self.list_here(view, listing).await,
            ReadSource::Remote(local) => local,
        };
        // The remote read must not outlive this block, because it may hold a lock.
        let view = {
            let mut remote = pin!(self.list_elsewhere(others, listing));
            let Some(mut local) = local else {
                return remote.await;
            };
            match race(&mut local, &mut remote).await {
                Either::Left(Ok(view)) => view,
                Either::Left(Err(_)) => return remote.await,
                Either::Right(Ok(page)) => return Ok(page),
                Either::Right(Err(_)) => local.await?,
            }
        };
        self.list_here(view, listing).await
    }

    async fn list_here(
        &self,
        view: Box<dyn View>,
        listing: &GroupListing,
    ) -> Result<Page, KvError> {
        // The semaphore is never closed.
        let _turn = self.pressure.listings.pages.acquire().await;
        task::yield_now().await;
        listing.read(&*view).map_err(unreadable)
    }

    async fn list_elsewhere(
        &self,
        others: &OtherNodes,
        listing: &GroupListing,
    ) -> Result<Page, KvError> {
        let (peers, mut request) = (self.require_peers()?, listing.to_wire(self.id));
        if self.is_remote() && others.node_count() <= MAX_NODES_SHARING_CONFIRMATION {
            request.confirmed = self.read_position().await.map(|position| ReadPosition {
                term: position.term,
                leader: position.leader,
                index: position.index,
            });
        }
        let page = self.ask_any_replica(others, |node| {
            let request = request::What::List(request.clone());
            let response = peers.control(node, request, ANSWER_TIMEOUT);
            async move {
                match response.await? {
                    response::What::Page(page) => Ok(Ok(page)),
                    _ => Ok(Err("unexpected response".to_owned())),
                }
            }
        });
        let page = steps::waits(WaitStep::RemoteRows, Some(self.id), page).await?;
        others.note_seen(page.applied);
        Ok(page)
    }

    /// The vote is compared too, because a recovery from quorum loss can reuse an index.
    async fn has_applied(&self, position: ReadPosition) -> bool {
        let vote = self.local_term().await.and_then(|term| term.vote);
        vote.is_some_and(|vote| (vote.term, vote.node) == (position.term, position.leader))
            && self.replica.applied() >= position.index
            && !self.log.is_stalled()
    }

    /// Serves a node that cannot use a replica of its own.
    pub async fn list_for_peer(&self, request: PageRequest) -> Result<Page, KvError> {
        self.replica.store.repair_budget.note_request();
        let view = match request.confirmed {
            Some(position) if self.has_applied(position).await => self.replica.view(),
            _ => self.read().await?,
        };
        let listing = GroupListing::from_wire(request).map_err(|error| self.unavailable(error))?;
        let mut page = self.list_here(view, &listing).await?;
        shorten(&mut page, MAX_PAGE_BYTES);
        page.applied = self.replica.applied();
        Ok(page)
    }
}
