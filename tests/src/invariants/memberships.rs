//! The voters of each group, read from the entries on the wire. `agreement` and `boots` need them.
//!
//! Always true: a membership is known here before another node can act on it, because it is sent as
//! an entry. The two exceptions are a group's first membership, whose voters are the founders of
//! the cluster, and one that a leader wrote but has not sent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use minikv_proto::peer::message::Content;
use minikv_proto::peer::{self, peer_request};
use minikv_sim::SentMessage;
use parking_lot::Mutex;
use prost::Message;

/// One set of voters; two in a joint configuration.
pub type Voters = Vec<BTreeSet<u64>>;

/// As encoded in log entries, after a single zero byte.
#[derive(Clone, PartialEq, Message)]
struct MembershipRow {
    #[prost(message, repeated, tag = "1")]
    voters: Vec<VoterSet>,
}

#[derive(Clone, PartialEq, Message)]
struct VoterSet {
    #[prost(uint64, repeated, tag = "1")]
    nodes: Vec<u64>,
}

#[derive(Default)]
struct MembershipObservations {
    founders: BTreeSet<u64>,
    /// By group, index, term.
    memberships: BTreeMap<(u32, u64, u64), Voters>,
    /// The term of the entry before each: by group, index, term.
    before: BTreeMap<(u32, u64, u64), u64>,
}

#[derive(Clone)]
pub struct Memberships {
    seen: Arc<Mutex<MembershipObservations>>,
}

impl Memberships {
    pub fn new(founders: impl IntoIterator<Item = u64>) -> Memberships {
        let seen = MembershipObservations {
            founders: founders.into_iter().collect(),
            ..MembershipObservations::default()
        };
        Memberships {
            seen: Arc::new(Mutex::new(seen)),
        }
    }

    /// Inspects one message. Must be called before `agreement` and `boots` see it.
    pub fn watch(&self, flight: SentMessage<'_>) {
        let Ok(message) = peer::Message::decode(flight.message.clone()) else {
            return;
        };
        let Some(Content::Request(peer::PeerRequest {
            group,
            what: Some(peer_request::What::Append(append)),
            ..
        })) = message.content
        else {
            return;
        };
        let mut seen = self.seen.lock();
        let mut previous = append.previous;
        for entry in append.entries {
            let Some(id) = entry.id else { continue };
            let at = (group, id.index, id.term);
            if let Some(previous) = previous {
                seen.before.insert(at, previous.term);
            }
            previous = Some(id);
            if let Some(voters) = voters_of(&entry.data) {
                seen.memberships.insert(at, voters);
            }
        }
    }

    /// The membership of a log that ends with this entry. If the entry was never sent, it may have
    /// completed a membership change, so only the new voters count.
    pub fn of_log(&self, group: u32, last: peer::LogId) -> Voters {
        let mut voters = self.last_sent(group, last);
        let seen = self.seen.lock();
        let at = (group, last.index, last.term);
        if !seen.before.contains_key(&at) && !seen.memberships.contains_key(&at) {
            voters.drain(..voters.len() - 1);
        }
        voters
    }

    fn last_sent(&self, group: u32, last: peer::LogId) -> Voters {
        let seen = self.seen.lock();
        let (mut index, mut term) = (last.index, last.term);
        loop {
            if let Some(voters) = seen.memberships.get(&(group, index, term)) {
                return voters.clone();
            }
            match seen.before.get(&(group, index, term)) {
                Some(before) if index > 0 => {
                    index -= 1;
                    term = *before;
                }
                _ => break,
            }
        }
        // Earlier entries were never sent, so use the latest membership that was, or the initial
        // one.
        let mut earlier = seen.memberships.range((group, 0, 0)..(group, index, 0));
        let earlier = earlier.next_back().map(|(_, voters)| voters.clone());
        earlier.unwrap_or_else(|| vec![seen.founders.clone()])
    }

    /// Whether this holds for any current or past membership.
    pub fn any(&self, is_so: impl Fn(&Voters) -> bool) -> bool {
        let seen = self.seen.lock();
        is_so(&vec![seen.founders.clone()]) || seen.memberships.values().any(is_so)
    }
}

fn voters_of(data: &Bytes) -> Option<Voters> {
    let (&0, row) = data.split_first()? else {
        return None;
    };
    let row = MembershipRow::decode(row).ok()?;
    let sets = row.voters.into_iter();
    let sets: Voters = sets.map(|set| set.nodes.into_iter().collect()).collect();
    (!sets.is_empty()).then_some(sets)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node 3 was the leader, wrote the end of a membership change, and lost power before sending
    /// it. Only it knows which nodes may elect it. Found by seed 6000333.
    #[test]
    fn leader_knows_a_membership_that_it_never_sent() {
        let memberships = Memberships::new([1, 2, 3]);
        let joint = vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 3, 4])];
        let sent = |index| peer::LogId { index, term: 3 };
        {
            let mut seen = memberships.seen.lock();
            seen.before.insert((1, 74, 3), 3);
            seen.memberships.insert((1, 74, 3), joint.clone());
        }
        assert_eq!(memberships.of_log(1, sent(74)), joint);
        assert_eq!(memberships.of_log(1, sent(75)), joint[1..]);
        assert_eq!(memberships.of_log(2, sent(75)), [BTreeSet::from([1, 2, 3])]);
    }
}
