//! Requests a node's current term and leader (its vote) for the reads of all groups in one message.
//!
//! ```text
//!   reads:      g0 g3   g0 g5 g3   g1
//!   to node 2:    |--- 0,3 ---|--- 0,3,5 ---|--- 1 ---|
//! ```
//! Always true: a read gets the response to a message that was sent after the read arrived.
//!
//! Elsewhere: what the votes prove (`confirm`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::{clock, task};
use minikv_base::ids::{GroupId, NodeId};
use minikv_proto::peer::{self, peer_request, reply};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::replica::peers::Peers;

/// The next message waits at most this long for the previous response, so that a read across a long
/// distance takes one round trip instead of two.
const OVERLAP_AFTER: Duration = Duration::from_millis(10);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// `None` if the node did not respond, or has no vote to report.
pub(super) type TermResponse = Option<Arc<peer::GroupTerm>>;
type Waiters = Vec<(GroupId, oneshot::Sender<TermResponse>)>;

/// The reads that wait for the next message. A node has an entry while its sender task runs.
#[derive(Default)]
pub struct TermRequests(Mutex<BTreeMap<NodeId, Waiters>>);

impl TermRequests {
    pub(super) fn request(
        self: &Arc<Self>,
        peers: &Arc<dyn Peers>,
        node: NodeId,
        group: GroupId,
    ) -> oneshot::Receiver<TermResponse> {
        let (sender, response) = oneshot::channel();
        let mut nodes = self.0.lock();
        let is_first = !nodes.contains_key(&node);
        nodes.entry(node).or_default().push((group, sender));
        drop(nodes);
        if is_first {
            task::spawn(self.clone().send_all(peers.clone(), node));
        }
        response
    }

    async fn send_all(self: Arc<Self>, peers: Arc<dyn Peers>, node: NodeId) {
        while let Some(waiters) = self.take_waiters(node) {
            let mut exchange = Box::pin(self.clone().exchange(peers.clone(), node, waiters));
            if clock::timeout(OVERLAP_AFTER, &mut exchange).await.is_err() {
                task::spawn(exchange);
            }
        }
    }

    fn take_waiters(&self, node: NodeId) -> Option<Waiters> {
        let mut nodes = self.0.lock();
        let waiters = std::mem::take(nodes.get_mut(&node)?);
        if waiters.is_empty() {
            nodes.remove(&node);
            return None;
        }
        Some(waiters)
    }

    async fn exchange(self: Arc<Self>, peers: Arc<dyn Peers>, node: NodeId, waiters: Waiters) {
        let mut groups: Vec<u32> = waiters.iter().map(|(group, _)| group.0.into()).collect();
        groups.sort_unstable();
        groups.dedup();
        let request = peer_request::What::ReadTerms(peer::ReadTerms { groups });
        let terms = match peers
            .ask(node, GroupId::DIRECTORY, request, RESPONSE_TIMEOUT)
            .await
        {
            Ok(reply::What::Terms(terms)) => terms.groups.into_iter().map(Arc::new).collect(),
            _ => Vec::new(),
        };
        let waiters = minikv_base::planted!(
            "read-joins-a-sent-request",
            waiters
                .into_iter()
                .chain(self.take_waiters(node).into_iter().flatten())
                .collect(),
            waiters
        );
        for (group, waiter) in waiters {
            let term = terms.iter().find(|term| {
                minikv_base::planted!(
                    "term-of-another-group",
                    true,
                    term.group == u32::from(group.0)
                )
            });
            // The read may have been canceled.
            let _ = waiter.send(term.cloned());
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use futures::future::BoxFuture;
    use minikv_state::cluster_version::ClusterVersion;

    use super::*;
    use crate::replica::peers::PeerError;

    /// Responds after 4 ms with the number of the message as the index. It does not host group 9.
    #[derive(Default)]
    struct Responder(Mutex<Vec<Vec<u32>>>);

    impl Peers for Responder {
        fn nodes(&self) -> Vec<NodeId> {
            Vec::new()
        }

        fn may_write(&self, _: ClusterVersion) -> bool {
            true
        }

        fn is_boot_confirmed(&self, _: GroupId) -> bool {
            true
        }

        fn round_trip(&self, _: NodeId) -> Option<Duration> {
            None
        }

        fn ask(
            &self,
            _: NodeId,
            _: GroupId,
            what: peer_request::What,
            _: Duration,
        ) -> BoxFuture<'static, Result<reply::What, PeerError>> {
            let peer_request::What::ReadTerms(request) = what else {
                panic!("{what:?}")
            };
            let mut sent = self.0.lock();
            sent.push(request.groups.clone());
            let hosted = request.groups.into_iter().filter(|group| *group != 9);
            let terms = hosted.map(|group| peer::GroupTerm {
                group,
                committed: sent.len() as u64,
                ..peer::GroupTerm::default()
            });
            let terms = peer::GroupTerms {
                groups: terms.collect(),
            };
            Box::pin(async {
                clock::sleep(Duration::from_millis(4)).await;
                Ok(reply::What::Terms(terms))
            })
        }
    }

    #[test]
    fn read_waits_for_a_message_that_is_sent_after_it() {
        minikv_sim::run(1, async {
            let (requests, peers) = (
                Arc::<TermRequests>::default(),
                Arc::new(Responder::default()) as _,
            );
            let early = requests.request(&peers, NodeId(2), GroupId(1));
            clock::sleep(Duration::from_millis(1)).await;
            let late = requests.request(&peers, NodeId(2), GroupId(1));
            assert_eq!(early.await.unwrap().unwrap().committed, 1);
            assert_eq!(late.await.unwrap().unwrap().committed, 2);
        });
    }

    #[test]
    fn groups_share_a_message_and_get_their_own_terms() {
        minikv_sim::run(1, async {
            let (requests, responder) =
                (Arc::<TermRequests>::default(), Arc::<Responder>::default());
            let peers = responder.clone() as _;
            let reads =
                [3, 9, 1, 3].map(|group| requests.request(&peers, NodeId(2), GroupId(group)));
            let terms = futures::future::try_join_all(reads).await.unwrap();
            let groups: Vec<_> = terms
                .iter()
                .map(|term| Some(term.as_ref()?.group))
                .collect();
            assert_eq!(groups, [Some(3), None, Some(1), Some(3)]);
            assert_eq!(*responder.0.lock(), [[1, 3, 9]]);
        });
    }
}
