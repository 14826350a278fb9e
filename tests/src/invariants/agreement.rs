//! Raft's guarantees, checked on the wire: one leader and one vote per term, logs match, committed
//! entries never change, and a node campaigns only if a majority would vote for it.
//!
//! Always true: every message that a node sends is checked, even if it is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use minikv_base::env::clock;
use minikv_proto::peer::message::Content;
use minikv_proto::peer::{self, appended, peer_request, reply};
use minikv_sim::SentMessage;
use parking_lot::Mutex;
use prost::Message;

use super::elections::RecentElections;
use super::memberships::Memberships;

/// Group, index, term.
type EntryName = (u32, u64, u64);

#[derive(Default)]
struct RaftObservations {
    /// The leader of a group in a term.
    leaders: BTreeMap<(u32, u64), u64>,
    /// A hash of the entry, and the term of the one before it.
    entries: BTreeMap<EntryName, (u64, Option<u64>)>,
    /// The term of a committed entry, by group and index.
    committed: BTreeMap<(u32, u64), u64>,
    /// The candidate that a node voted for, by group, node and term.
    votes: BTreeMap<(u32, u64, u64), u64>,
    /// Vote requests, keyed by requester, its run, and number: the group, and the term of a
    /// pre-vote.
    asked: BTreeMap<(u64, u64, u64), (u32, Option<u64>)>,
    /// Nodes that granted a pre-vote, by group, candidate and term.
    promises: BTreeMap<(u32, u64, u64), BTreeSet<u64>>,
    broken: Vec<String>,
    highest_term: BTreeMap<u32, u64>,
    elections: BTreeMap<u32, RecentElections>,
}

#[derive(Clone)]
pub struct Agreement {
    seen: Arc<Mutex<RaftObservations>>,
    memberships: Memberships,
}

impl Agreement {
    pub fn new(memberships: Memberships) -> Agreement {
        Agreement {
            seen: Arc::default(),
            memberships,
        }
    }

    /// Inspects one message.
    pub fn watch(&self, flight: SentMessage<'_>) {
        let Ok(message) = peer::Message::decode(flight.message.clone()) else {
            self.seen
                .lock()
                .broken
                .push("a message that cannot be read".to_owned());
            return;
        };
        let mut seen = self.seen.lock();
        let (number, boot) = (message.number, message.boot);
        match message.content {
            Some(Content::Request(peer::PeerRequest {
                group,
                what: Some(what),
                ..
            })) => match what {
                peer_request::What::Append(append) => seen.append(flight.from, group, append),
                peer_request::What::Vote(vote) => {
                    seen.asked
                        .insert((flight.from, boot, number), (group, None));
                    seen.campaign(flight.from, group, vote, &self.memberships);
                }
                peer_request::What::PreVote(vote) => {
                    let term = vote.vote.map_or(0, |vote| vote.term);
                    seen.asked
                        .insert((flight.from, boot, number), (group, Some(term)));
                }
                _ => {}
            },
            Some(Content::Reply(peer::Reply {
                what: Some(reply::What::Voted(voted)),
            })) => {
                let asked = (flight.to, message.asked_in_boot, number);
                match seen.asked.get(&asked).copied() {
                    Some((group, None)) => seen.voted(flight.from, group, voted),
                    // The response carries the voter's own vote, so the term is taken from the
                    // request.
                    Some((group, Some(term))) if voted.granted => {
                        let promises = seen.promises.entry((group, flight.to, term)).or_default();
                        promises.insert(flight.from);
                    }
                    _ => {}
                }
            }
            Some(Content::Reply(peer::Reply {
                what: Some(reply::What::Appended(said)),
            })) if said.outcome() == appended::Outcome::Unknown => {
                seen.broken
                    .push("an append response has no outcome".to_owned());
            }
            _ => {}
        }
    }

    pub fn broken(&self) -> Vec<String> {
        self.seen.lock().broken.clone()
    }

    /// The highest term with a leader, for each group.
    pub fn terms(&self) -> BTreeMap<u32, u64> {
        self.seen.lock().highest_term.clone()
    }
}

impl RaftObservations {
    fn append(&mut self, from: u64, group: u32, append: peer::Append) {
        let Some(vote) = append.vote else { return };
        let leader = *self.leaders.entry((group, vote.term)).or_insert(from);
        let highest = self.highest_term.entry(group).or_default();
        *highest = (*highest).max(vote.term);
        if leader != from || vote.node != from {
            self.broken.push(format!(
                "group {group}: node {from} leads term {} as node {}, and node {leader} led it",
                vote.term, vote.node
            ));
        }
        let mut before = append.previous;
        for entry in append.entries {
            let Some(id) = entry.id else { continue };
            let says = (hash(&entry.data), before.map(|id| id.term));
            let known = *self
                .entries
                .entry((group, id.index, id.term))
                .or_insert(says);
            // The term of the entry before is not always known: it may be purged, and the first entry has none.
            let same =
                known.0 == says.0 && (known.1 == says.1 || known.1.is_none() || says.1.is_none());
            if !same {
                self.broken.push(format!(
                    "group {group}: entry {} of term {} has changed",
                    id.index, id.term
                ));
            }
            before = Some(id);
        }
        if let Some(committed) = append.committed {
            let known = *self
                .committed
                .entry((group, committed.index))
                .or_insert(committed.term);
            if known != committed.term {
                self.broken.push(format!(
                    "group {group}: entry {} was committed in term {known} and in term {}",
                    committed.index, committed.term
                ));
            }
        }
    }

    /// A candidate needs the pre-votes of a majority. Otherwise a node that was cut off would disturb the others.
    fn campaign(&mut self, from: u64, group: u32, vote: peer::Vote, memberships: &Memberships) {
        let Some(term) = vote.vote.map(|vote| vote.term) else {
            return;
        };
        if self
            .elections
            .entry(group)
            .or_default()
            .is_loop(term, clock::now())
        {
            self.broken.push(format!(
                "group {group}: a campaign loop has reached term {term}"
            ));
        }
        // The first election of a group and a leadership transfer have no pre-vote.
        if term <= 1 || vote.transfer {
            return;
        }
        let mut for_it = self
            .promises
            .get(&(group, from, term))
            .cloned()
            .unwrap_or_default();
        for_it.insert(from);
        let voters = memberships.of_log(group, vote.last.unwrap_or_default());
        let is_enough = |set: &BTreeSet<u64>| set.intersection(&for_it).count() * 2 > set.len();
        if !voters.iter().all(is_enough) {
            self.broken.push(format!(
                "group {group}: node {from} campaigns for term {term}; of {voters:?} {for_it:?} promised their votes"
            ));
        }
    }

    fn voted(&mut self, from: u64, group: u32, voted: peer::Voted) {
        let Some(vote) = voted.vote.filter(|_| voted.granted) else {
            return;
        };
        let chosen = *self
            .votes
            .entry((group, from, vote.term))
            .or_insert(vote.node);
        if chosen != vote.node {
            self.broken.push(format!(
                "group {group}: node {from} voted for {chosen} and for {} in term {}",
                vote.node, vote.term
            ));
        }
    }
}

/// FNV-1a.
fn hash(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}
