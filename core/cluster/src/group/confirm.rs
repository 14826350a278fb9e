//! Confirms a read in one round trip from any node, without waking the group.
//!
//! ```text
//!   the leader's commit index + the same vote from a majority, both obtained after the read arrived ──> read position
//! ```
//! A newer leader needs the vote of one member of that majority. So none was elected before the read
//! arrived, and the index covers every write that was acknowledged by then. This is ReadIndex, with
//! the reader counting the votes. A follower counts its own, so with three voters it contacts only
//! the leader.
//!
//! Always true: no clock and no lease is relied on. Whenever this fails, the read uses openraft's own
//! round (`read`).
//!
//! Elsewhere: one member's vote and index (`raft::read_term`), the messages (`term_requests`).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::ids::NodeId;
use minikv_proto::peer::GroupTerm;

use super::term_requests::TermRequests;
use super::{Group, MemberStatus};
use crate::replica::peers::{Peers, UnresponsivePeers};

/// In addition to two round trips.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(100);
/// Voters whose round trips differ by less than this are equally close. Preferring the same one for
/// all groups lets more reads share a message.
const SAME_DISTANCE_MS: u128 = 5;

/// A confirmed commit index. Equal positions of a group mean equal rows, even after a recovery from
/// quorum loss, which can reuse an index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ReadPosition {
    pub term: u64,
    pub leader: u64,
    pub index: u64,
}

/// What earlier confirmations have shown about a group.
pub(super) struct ConfirmHints {
    requests: Arc<TermRequests>,
    /// For a node without a replica. 0 if unknown.
    leader: AtomicU64,
    unresponsive: UnresponsivePeers,
}

impl ConfirmHints {
    pub(super) fn new(requests: Arc<TermRequests>) -> ConfirmHints {
        ConfirmHints {
            requests,
            leader: AtomicU64::new(0),
            unresponsive: UnresponsivePeers::default(),
        }
    }
}

/// The position that these members' terms confirm, if any. Each member must appear only once.
fn confirmed(terms: &[(NodeId, Arc<GroupTerm>)]) -> Option<ReadPosition> {
    let (leader, claim) = terms.iter().find(|(_, term)| term.committed > 0)?;
    let vote = claim.vote.filter(|vote| vote.node == leader.0)?;
    let agrees = |voter: &&u64| {
        terms.iter().any(|(node, term)| {
            node.0 == **voter
                && minikv_base::planted!(
                    "vote-of-another-term-confirms",
                    true,
                    term.vote == claim.vote
                )
        })
    };
    let mut sets = claim.voters.iter().map(|voters| &voters.nodes);
    let has_quorum = !claim.voters.is_empty()
        && sets.all(|voters| 2 * voters.iter().filter(agrees).count() > voters.len());
    has_quorum.then_some(ReadPosition {
        term: vote.term,
        leader: vote.node,
        index: claim.committed,
    })
}

impl Group {
    /// The local replica's vote and commit index. `None` if they must not confirm a read.
    pub async fn local_term(&self) -> Option<GroupTerm> {
        let raft = self.raft().filter(|_| !self.is_remote())?;
        let is_serving = matches!(self.status(), MemberStatus::Serving { .. });
        if !is_serving || !self.peers.as_ref()?.is_boot_confirmed(self.id) {
            return None;
        }
        raft.read_term(self.id).await
    }

    /// Whether a leader and a majority respond to the first attempt. It reads no rows.
    pub async fn is_confirmed(&self) -> bool {
        self.read_position().await.is_some()
    }

    /// Whether recent heartbeats suggest that a read would succeed. No read may rely on this.
    pub fn is_idle_and_connected(&self) -> bool {
        matches!(self.status(), MemberStatus::Serving { .. })
            && !self.has_unreadable_rows()
            && self.raft().is_some_and(|raft| raft.is_idle_and_connected())
    }

    /// A position that covers every write acknowledged before this call. `None` if the first attempt
    /// does not confirm one.
    pub(crate) async fn read_position(&self) -> Option<ReadPosition> {
        let (peers, others) = (self.peers.as_ref()?, self.others()?);
        let (this, hints) = (self.replica.node, &others.confirm_hints);
        let mut terms = Vec::with_capacity(3);
        let (leader, voters) = match self.raft().filter(|_| !self.is_remote()) {
            Some(raft) => {
                let own = self.local_term().await?;
                let leader = NodeId(own.vote?.node);
                terms.push((this, Arc::new(own)));
                (leader, raft.voters().into_iter().flatten().collect())
            }
            None if self.is_remote() => (
                NodeId(hints.leader.load(Ordering::Relaxed)),
                others.placed(self.id),
            ),
            None => return None,
        };
        let nodes = hints.nodes_to_query(
            &**peers,
            (!terms.is_empty()).then_some(this),
            leader,
            voters,
        );
        let longest = nodes
            .iter()
            .filter_map(|node| peers.round_trip(*node))
            .max();
        let deadline = clock::now() + RESPONSE_TIMEOUT + 2 * longest.unwrap_or_default();
        let request = |node: &NodeId| (*node, hints.requests.request(peers, *node, self.id));
        let responses: Vec<_> = nodes.iter().map(request).collect();
        for (node, response) in responses {
            let term = clock::timeout_at(deadline, response).await;
            let term = term.ok().and_then(Result::ok).flatten();
            hints.unresponsive.note(node, term.is_some());
            terms.extend(term.map(|term| (node, term)));
        }
        let votes = terms.iter().filter_map(|(_, term)| term.vote);
        let newest = votes.max_by_key(|vote| vote.term);
        hints
            .leader
            .store(newest.map_or(0, |vote| vote.node), Ordering::Relaxed);
        confirmed(&terms)
    }
}

impl ConfirmHints {
    /// The leader and the closest other voters, so that they form a majority with `known`.
    fn nodes_to_query(
        &self,
        peers: &dyn Peers,
        known: Option<NodeId>,
        leader: NodeId,
        mut voters: Vec<NodeId>,
    ) -> Vec<NodeId> {
        let listed = voters.len();
        voters.sort_unstable();
        voters.dedup();
        // A node is listed twice only during a joint membership change, which needs two majorities.
        let needed = if listed == voters.len() {
            listed / 2 + 1
        } else {
            voters.len()
        };
        let is_first = |node: &NodeId| Some(*node) == known || *node == leader;
        let first = voters.iter().filter(|node| is_first(node)).count();
        let mut nodes =
            Vec::from_iter(Some(leader).filter(|leader| leader.0 != 0 && Some(*leader) != known));
        if first < needed {
            voters.retain(|node| !is_first(node));
            voters.sort_by_key(|node| {
                peers
                    .round_trip(*node)
                    .map_or(u128::MAX, |time| time.as_millis() / SAME_DISTANCE_MS)
            });
            self.unresponsive.put_last(&mut voters);
            nodes.extend(voters.into_iter().take(needed - first));
        }
        nodes
    }
}

#[cfg(test)]
mod tests {
    use minikv_proto::peer::{RaftVote, Voters};

    use super::*;
    use crate::replica::peers::NoPeers;

    fn follower(node: u64, term: u64, leader: u64) -> (NodeId, Arc<GroupTerm>) {
        let vote = Some(RaftVote {
            term,
            node: leader,
            committed: true,
        });
        (
            NodeId(node),
            Arc::new(GroupTerm {
                vote,
                ..GroupTerm::default()
            }),
        )
    }

    /// Node 1, which has committed entry 70 in term 5.
    fn leader(voters: &[&[u64]]) -> (NodeId, Arc<GroupTerm>) {
        let (node, term) = follower(1, 5, 1);
        let voters = voters
            .iter()
            .map(|nodes| Voters {
                nodes: nodes.to_vec(),
            })
            .collect();
        (
            node,
            Arc::new(GroupTerm {
                committed: 70,
                voters,
                ..(*term).clone()
            }),
        )
    }

    fn index(terms: &[(NodeId, Arc<GroupTerm>)]) -> Option<u64> {
        confirmed(terms).map(|position| position.index)
    }

    #[test]
    fn only_votes_for_the_leader_and_its_term_confirm_a_read() {
        let three = || leader(&[&[1, 2, 3]]);
        assert_eq!(index(&[three(), follower(2, 5, 1)]), Some(70));
        assert_eq!(index(&[three()]), None);
        assert_eq!(index(&[three(), follower(2, 6, 3)]), None);
        assert_eq!(index(&[three(), follower(2, 4, 1)]), None);
        assert_eq!(index(&[three(), follower(4, 5, 1)]), None, "a learner");
        assert_eq!(index(&[follower(2, 5, 1), follower(3, 5, 1)]), None);
    }

    #[test]
    fn joint_membership_needs_both_majorities() {
        let joint = || leader(&[&[1, 2, 3], &[1, 3, 4]]);
        assert_eq!(index(&[joint(), follower(2, 5, 1)]), None);
        assert_eq!(index(&[joint(), follower(3, 5, 1)]), Some(70));
    }

    #[test]
    fn no_more_nodes_than_a_majority_are_contacted() {
        minikv_sim::run(1, async {
            let hints = ConfirmHints::new(Arc::default());
            let ask = |known: Option<u64>, voters: u64| {
                let voters = (1..=voters).map(NodeId).collect();
                let nodes = hints.nodes_to_query(&NoPeers, known.map(NodeId), NodeId(3), voters);
                Vec::from_iter(nodes.into_iter().map(|node| node.0))
            };
            assert_eq!(ask(Some(2), 3), [3]);
            assert_eq!(ask(Some(3), 3), [1]);
            assert_eq!(ask(Some(2), 5), [3, 1]);
            assert_eq!(ask(None, 5), [3, 1, 2]);
            hints.unresponsive.note(NodeId(1), false);
            assert_eq!(ask(Some(3), 3), [2]);
        });
    }
}
