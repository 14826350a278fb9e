//! Asks the other nodes which of them leads a group.
//!
//! Always true: the number of searches does not grow with the number of commands. Every command that
//! waits for a slow leader checks for a new one, which would otherwise slow that leader down further.
//!
//! Elsewhere: when a command searches (`other_nodes`).

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::{GroupId, NodeId};
use minikv_proto::peer::{self, peer_request, reply};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use crate::replica::peers::Peers;

/// How long to wait for other nodes to report the leader.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);
/// Callers share a search for this long after its start. A new leader is noticed that much later.
const SHARED_FOR: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(super) struct LeaderSearch {
    latest: Mutex<Option<Arc<Search>>>,
}

struct Search {
    started: Instant,
    leader: OnceCell<Option<NodeId>>,
}

impl LeaderSearch {
    /// Runs `search`, unless another caller has just started one.
    pub(super) async fn share(
        &self,
        search: impl Future<Output = Option<NodeId>>,
    ) -> Option<NodeId> {
        *self.current().leader.get_or_init(|| search).await
    }

    fn current(&self) -> Arc<Search> {
        let mut latest = self.latest.lock();
        latest.take_if(|search| search.started.elapsed() >= SHARED_FOR);
        let new = || {
            Arc::new(Search {
                started: clock::now(),
                leader: OnceCell::new(),
            })
        };
        latest.get_or_insert_with(new).clone()
    }
}

/// Queries `nodes` concurrently. The response with the latest term wins.
pub(super) async fn query(peers: &dyn Peers, group: GroupId, nodes: Vec<NodeId>) -> Option<NodeId> {
    let requests = nodes.into_iter().map(|node| {
        // An empty `Touch` reports nothing as in use, so it is a pure query.
        let what = peer_request::What::Touch(peer::Touch::default());
        let response = peers.ask(node, group, what, RESPONSE_TIMEOUT);
        async move { (node, response.await) }
    });
    let mut responses: FuturesUnordered<_> = requests.collect();
    let mut best = None;
    while let Some((node, response)) = responses.next().await {
        let Ok(reply::What::Touched(report)) = response else {
            continue;
        };
        if report.leader != 0 {
            best = best.max(Some((report.term, report.leader)));
        }
        if report.leader == node.0 && best == Some((report.term, report.leader)) {
            break;
        }
    }
    best.map(|(_, leader)| NodeId(leader))
}

#[cfg(test)]
mod tests {
    use futures::future::{join, join_all};

    use super::*;

    async fn slow_search(leader: u64) -> Option<NodeId> {
        clock::sleep(RESPONSE_TIMEOUT).await;
        Some(NodeId(leader))
    }

    #[test]
    fn commands_share_a_search_only_just_after_its_start() {
        minikv_sim::run(1, async {
            let searches = &LeaderSearch::default();
            let commands = [0, 0, 40, 60, 90, 200].map(|ms| async move {
                clock::sleep(Duration::from_millis(ms)).await;
                searches.share(slow_search(ms)).await
            });
            let expected = [0, 0, 0, 60, 60, 200].map(|ms| Some(NodeId(ms)));
            assert_eq!(join_all(commands).await, expected);
        });
    }

    #[test]
    fn another_command_takes_over_a_canceled_search() {
        minikv_sim::run(1, async {
            let searches = LeaderSearch::default();
            let canceled = clock::timeout(SHARED_FOR, searches.share(slow_search(1)));
            let (canceled, found) = join(canceled, searches.share(slow_search(2))).await;
            assert!(canceled.is_err());
            assert_eq!(found, Some(NodeId(2)));
        });
    }
}
