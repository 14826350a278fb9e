//! A node votes, campaigns and acknowledges entries only once half of the other voters, rounded down, have confirmed its boot.
//!
//! Always true: nodes are checked by the messages that they send, as in `agreement`. A confirmation
//! counts from the moment it is sent, because it cannot be received earlier.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use minikv_proto::peer::appended::Outcome;
use minikv_proto::peer::message::Content;
use minikv_proto::peer::{self, peer_request, reply};
use minikv_sim::SentMessage;
use parking_lot::Mutex;
use prost::Message;

use super::memberships::Memberships;

/// One run of a node.
#[derive(Default)]
struct Run {
    nonce: Bytes,
    confirmed_by: BTreeSet<u64>,
}

#[derive(Clone)]
pub struct Boots {
    seen: Arc<Mutex<BootObservations>>,
    memberships: Memberships,
}

#[derive(Default)]
struct BootObservations {
    /// By node and boot number.
    runs: BTreeMap<(u64, u64), Run>,
    broken: Vec<String>,
}

impl Boots {
    pub fn new(memberships: Memberships) -> Boots {
        Boots {
            seen: Arc::default(),
            memberships,
        }
    }

    /// Inspects one message.
    pub fn watch(&self, flight: SentMessage<'_>) {
        // `agreement` reports messages that cannot be read.
        let Ok(message) = peer::Message::decode(flight.message.clone()) else {
            return;
        };
        let mut seen = self.seen.lock();
        let memberships = &self.memberships;
        let this = (flight.from, message.boot);
        match message.content {
            Some(Content::Request(peer::PeerRequest { what, .. })) => match what {
                Some(peer_request::What::Boot(boot)) => seen.runs(this, boot.nonce),
                Some(peer_request::What::Vote(_)) => seen.counts(this, "campaigns", memberships),
                _ => {}
            },
            Some(Content::Reply(peer::Reply { what })) => match what {
                Some(reply::What::Booted(booted)) if booted.instead.is_none() => {
                    let asker = (flight.to, message.asked_in_boot);
                    let run = seen.runs.entry(asker).or_default();
                    run.confirmed_by.insert(flight.from);
                }
                Some(reply::What::Voted(voted)) if voted.granted => {
                    seen.counts(this, "votes", memberships)
                }
                Some(reply::What::Appended(said))
                    if matches!(said.outcome(), Outcome::All | Outcome::Some) =>
                {
                    seen.counts(this, "acknowledges", memberships);
                }
                _ => {}
            },
            None => {}
        }
    }

    pub fn broken(&self) -> Vec<String> {
        self.seen.lock().broken.clone()
    }
}

impl BootObservations {
    /// A restored disk reuses a boot number. The nonce shows that it is a different run.
    fn runs(&mut self, this: (u64, u64), nonce: Bytes) {
        let run = self.runs.entry(this).or_default();
        if run.nonce != nonce {
            *run = Run {
                nonce,
                confirmed_by: BTreeSet::new(),
            };
        }
    }

    /// Half of the other voters must have confirmed, in both sets of a joint configuration. Any
    /// past membership counts, because the node may not know the latest.
    fn counts(&mut self, this: (u64, u64), what: &str, memberships: &Memberships) {
        let no_confirmations = BTreeSet::new();
        let confirmed = self
            .runs
            .get(&this)
            .map_or(&no_confirmations, |run| &run.confirmed_by);
        let is_enough = memberships.any(|voters| {
            voters.iter().all(|set| {
                let others = set.intersection(confirmed).filter(|node| **node != this.0);
                others.count() >= set.len() / 2
            })
        });
        if !is_enough && self.broken.len() < 10 {
            self.broken.push(format!(
                "node {} {what} in boot {} that only {confirmed:?} have confirmed",
                this.0, this.1
            ));
        }
    }
}
