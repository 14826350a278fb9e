//! Observes transactions and uploads on the wire, so that a fault can be injected between two
//! steps. Can also hold back the messages of a step.
//!
//! ```text
//!   gateway ── propose ──> leader ── append ──> member ── stored ──> leader ── reply ───> gateway
//!               Sent                  Sent                Stored                Answered
//! ```
//! Always true:
//! * nodes are never queried: the entry that opened a session names the node that drives its
//!   transactions and uploads;
//! * a waiting task is woken when the message is sent, before simulated time advances;
//! * a message is held back together with all its retries. The holder decides whether it is
//!   delivered later or lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_proto::entry::entry::Body;
use minikv_proto::peer::message::Content;
use minikv_proto::peer::{self, appended, frame_stored, peer_request, reply};
use minikv_proto::{entry, row};
use minikv_sim::{Delivery, SentMessage};
use minikv_state::command::Command;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::oneshot;

/// A command of a transaction or an upload.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProtocolStep {
    Pending,
    Prepare,
    Commit,
    Finish,
    Drop,
    OpenStage,
    Frame,
    Claim,
    Abandon,
    /// A change of a bucket, on its way to a group.
    Facts,
    /// Stops a group from charging a quota until it gets its share.
    CloseQuota,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StepProgress {
    /// The command is on its way to a leader or to a member.
    Sent,
    /// A member has stored it.
    Stored,
    /// The response is on its way to another node.
    Answered,
}

pub type StepEvent = (ProtocolStep, StepProgress);

/// The message with which a step reached this point.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reached {
    /// The node that drives the transaction or the upload, if that is known.
    pub driver: Option<u64>,
    pub group: u32,
    pub from: u64,
    pub to: u64,
}

/// Which messages are held back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Hold {
    /// The next proposal of this step to a leader on another node.
    Next(ProtocolStep),
    /// The responses to the next proposal of this step to a leader on another node.
    AnswersToNext(ProtocolStep),
    /// All responses to this node.
    Replies(u64),
    /// Frames sent to this node, and its own requests for frames.
    Frames(u64),
    /// This group's appends without entries, from which its followers learn of a commit.
    Commits(u16),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct HoldId(u64);

/// From, to, message.
pub type HeldMessage = (u64, u64, Bytes);

struct Held {
    hold: Hold,
    /// The command that `Next` or `AnswersToNext` matched: group, session, sequence.
    command: Option<(u32, u64, u64)>,
    /// The requests whose responses are held: requester, its run, number.
    asks: BTreeSet<(u64, u64, u64)>,
    kept: Vec<HeldMessage>,
}

struct Waiting {
    event: StepEvent,
    seen: oneshot::Sender<Reached>,
}

/// A request whose response advances a step.
enum PendingStepRequest {
    Steps(u32, Vec<(ProtocolStep, Option<u64>)>),
    Proposed(u32, ProtocolStep, Option<u64>),
    Frame(u32),
}

#[derive(Default)]
struct StepTracker {
    /// The node of a session, by group and index of the entry that opened it.
    sessions: BTreeMap<(u32, u64), u64>,
    /// Keyed by requester, its run, and number.
    asked: BTreeMap<(u64, u64, u64), PendingStepRequest>,
    waiting: Vec<Waiting>,
    held: BTreeMap<u64, Held>,
    holds: u64,
    /// By group and index.
    spare_stages: BTreeSet<(u32, u64)>,
    has_used_spare_stage: bool,
}

/// Pending requests are forgotten once there are more than this.
const MAX_REQUESTS: usize = 20_000;

#[derive(Clone, Default)]
pub struct RequestSteps {
    seen: Arc<Mutex<StepTracker>>,
}

/// What an entry does.
struct EntryStep {
    step: ProtocolStep,
    driver: Option<u64>,
    command: Option<(u64, u64)>,
}

impl RequestSteps {
    /// Inspects one message.
    pub fn watch(&self, flight: SentMessage<'_>) -> Delivery {
        // `agreement` reports messages that cannot be read.
        let Ok(message) = peer::Message::decode(flight.message.clone()) else {
            return Delivery::Normal;
        };
        let mut seen = self.seen.lock();
        let asker = (flight.from, message.boot, message.number);
        let keep = match message.content {
            Some(Content::Request(ask)) => seen.ask(flight, asker, ask),
            Some(Content::Reply(reply)) => {
                let asker = (flight.to, message.asked_in_boot, message.number);
                seen.reply(flight, asker, reply)
            }
            None => None,
        };
        match keep.and_then(|hold| seen.held.get_mut(&hold)) {
            Some(held) => {
                let kept = (flight.from, flight.to, flight.message.clone());
                held.kept.push(kept);
                Delivery::Held
            }
            None => Delivery::Normal,
        }
    }

    pub(super) fn has_used_spare_stage(&self) -> bool {
        self.seen.lock().has_used_spare_stage
    }

    /// Waits for this event. Returns `None` on timeout.
    pub async fn next(&self, event: StepEvent, timeout: Duration) -> Option<Reached> {
        let (seen, happens) = oneshot::channel();
        self.seen.lock().waiting.push(Waiting { event, seen });
        clock::timeout(timeout, happens).await.ok()?.ok()
    }

    /// Holds these messages back from now on.
    pub fn hold(&self, hold: Hold) -> HoldId {
        let mut seen = self.seen.lock();
        seen.holds += 1;
        let id = seen.holds;
        let held = Held {
            hold,
            command: None,
            asks: BTreeSet::new(),
            kept: Vec::new(),
        };
        seen.held.insert(id, held);
        HoldId(id)
    }

    /// How many messages are held back.
    pub fn kept(&self, hold: HoldId) -> usize {
        let seen = self.seen.lock();
        seen.held.get(&hold.0).map_or(0, |held| held.kept.len())
    }

    /// Ends a hold. Returns the messages, for the caller to deliver or to drop.
    pub fn release(&self, hold: HoldId) -> Vec<HeldMessage> {
        let held = self.seen.lock().held.remove(&hold.0);
        held.map_or_else(Vec::new, |held| held.kept)
    }

    /// Ends all holds. The messages are lost.
    pub fn release_all(&self) {
        self.seen.lock().held.clear();
    }
}

impl StepTracker {
    /// Returns the hold that captures this request, if any.
    fn ask(
        &mut self,
        flight: SentMessage<'_>,
        asker: (u64, u64, u64),
        ask: peer::PeerRequest,
    ) -> Option<u64> {
        if self.asked.len() > MAX_REQUESTS {
            self.asked.clear();
        }
        let group = ask.group;
        match ask.what? {
            peer_request::What::Append(append) if append.entries.is_empty() => {
                self.keeps(Hold::Commits(u16::try_from(group).ok()?))
            }
            peer_request::What::Append(append) => {
                let mut steps = Vec::new();
                for entry in append.entries {
                    let index = entry.id.map_or(0, |id| id.index);
                    if let Some(known) = self.entry(group, index, &entry.data) {
                        self.step_reached(
                            (known.step, StepProgress::Sent),
                            flight,
                            group,
                            known.driver,
                        );
                        steps.push((known.step, known.driver));
                    }
                }
                if !steps.is_empty() {
                    self.asked
                        .insert(asker, PendingStepRequest::Steps(group, steps));
                }
                None
            }
            peer_request::What::Propose(propose) => {
                let known = self.entry(group, 0, &propose.entry)?;
                self.step_reached(
                    (known.step, StepProgress::Sent),
                    flight,
                    group,
                    known.driver,
                );
                let asked = PendingStepRequest::Proposed(group, known.step, known.driver);
                self.asked.insert(asker, asked);
                self.keeps_proposal(asker, group, &known)
            }
            peer_request::What::StoreFrame(_) => {
                self.step_reached(
                    (ProtocolStep::Frame, StepProgress::Sent),
                    flight,
                    group,
                    Some(flight.from),
                );
                self.asked.insert(asker, PendingStepRequest::Frame(group));
                self.keeps(Hold::Frames(flight.to))
            }
            peer_request::What::FetchFrame(_) => self.keeps(Hold::Frames(flight.from)),
            _ => None,
        }
    }

    /// Returns the hold that captures this reply, if any.
    fn reply(
        &mut self,
        flight: SentMessage<'_>,
        asker: (u64, u64, u64),
        reply: peer::Reply,
    ) -> Option<u64> {
        let asked = self.asked.remove(&asker);
        match (asked, reply.what?) {
            (Some(PendingStepRequest::Steps(group, steps)), reply::What::Appended(said))
                if said.outcome() == appended::Outcome::All =>
            {
                for (step, driver) in steps {
                    self.step_reached((step, StepProgress::Stored), flight, group, driver);
                }
            }
            (Some(PendingStepRequest::Proposed(group, step, driver)), reply::What::Proposed(_)) => {
                self.step_reached((step, StepProgress::Answered), flight, group, driver);
            }
            (Some(PendingStepRequest::Frame(group)), reply::What::FrameStored(said))
                if said.outcome() == frame_stored::Outcome::Stored =>
            {
                self.step_reached(
                    (ProtocolStep::Frame, StepProgress::Stored),
                    flight,
                    group,
                    Some(flight.to),
                );
            }
            _ => {}
        }
        let answers =
            |held: &Held| matches!(held.hold, Hold::AnswersToNext(_)) && held.asks.contains(&asker);
        let keeps = self.held.iter().find(|(_, held)| answers(held));
        let keeps = keeps.map(|(id, _)| *id);
        keeps.or_else(|| self.keeps(Hold::Replies(flight.to)))
    }

    fn keeps(&self, hold: Hold) -> Option<u64> {
        let mut held = self.held.iter();
        held.find(|(_, held)| held.hold == hold).map(|(id, _)| *id)
    }

    fn keeps_proposal(
        &mut self,
        asker: (u64, u64, u64),
        group: u32,
        known: &EntryStep,
    ) -> Option<u64> {
        let (session, sequence) = known.command?;
        let command = (group, session, sequence);
        for (id, held) in &mut self.held {
            let (Hold::Next(step) | Hold::AnswersToNext(step)) = held.hold else {
                continue;
            };
            let is_it = step == known.step && held.command.is_none_or(|met| met == command);
            if is_it {
                held.command = Some(command);
                if matches!(held.hold, Hold::Next(_)) {
                    return Some(*id);
                }
                held.asks.insert(asker);
            }
        }
        None
    }

    fn step_reached(
        &mut self,
        event: StepEvent,
        flight: SentMessage<'_>,
        group: u32,
        driver: Option<u64>,
    ) {
        let (met, others) = std::mem::take(&mut self.waiting)
            .into_iter()
            .partition::<Vec<Waiting>, _>(|waiting| waiting.event == event);
        self.waiting = others;
        for waiting in met {
            // The wait may have just timed out.
            let _ = waiting.seen.send(Reached {
                driver,
                group,
                from: flight.from,
                to: flight.to,
            });
        }
        self.waiting.retain(|waiting| !waiting.seen.is_closed());
    }

    fn note_spare_stage(&mut self, group: u32, index: u64, body: &Body) {
        if let Command::OpenSpareStage(_) = Command::decode(body) {
            self.spare_stages.insert((group, index));
        } else if let Body::Put(put) = body
            && let Some(content) = &put.content
            && let Some(entry::new_content::Kind::Staged(staged)) = &content.kind
            && let Some(stage) = &staged.stage
        {
            self.has_used_spare_stage |= self.spare_stages.contains(&(group, stage.index));
        }
    }

    /// Classifies an entry. `index` is 0 if it is not in the log yet.
    fn entry(&mut self, group: u32, index: u64, data: &Bytes) -> Option<EntryStep> {
        let entry = entry::Entry::decode_length_delimited(data.clone()).ok()?;
        self.note_spare_stage(group, index, entry.body.as_ref()?);
        let mut command = entry.command.map(|of| (of.session, of.sequence));
        let gateway = |seen: &StepTracker| seen.sessions.get(&(group, command?.0)).copied();
        let coordinator = |seen: &StepTracker, name: Option<row::TxnName>| {
            let name = name?;
            let session = (name.coordinator, name.session);
            seen.sessions.get(&session).copied()
        };
        let of_ref = |txn: Option<row::TxnRef>| txn.and_then(|txn| txn.name);
        let staged = |content: &Option<entry::NewContent>| {
            let kind = content.as_ref().and_then(|content| content.kind.as_ref());
            matches!(kind, Some(entry::new_content::Kind::Staged(_)))
        };
        let (step, driver) = match entry.body? {
            Body::OpenSession(open) => {
                let node = open.gateway.strip_prefix("node-");
                if let Some(node) = node.and_then(|node| node.parse().ok())
                    && index > 0
                {
                    self.sessions.insert((group, index), node);
                }
                return None;
            }
            Body::Pending(pending) => (
                ProtocolStep::Pending,
                coordinator(self, of_ref(pending.txn)),
            ),
            Body::Prepare(prepare) => (
                ProtocolStep::Prepare,
                coordinator(self, of_ref(prepare.txn)),
            ),
            Body::Commit(commit) => (ProtocolStep::Commit, coordinator(self, commit.txn)),
            Body::Finish(finish) => (ProtocolStep::Finish, coordinator(self, finish.txn)),
            Body::DropTxn(drop) => (ProtocolStep::Drop, coordinator(self, drop.txn)),
            Body::OpenStage(_) => (ProtocolStep::OpenStage, gateway(self)),
            Body::Put(put) if staged(&put.content) => (ProtocolStep::Claim, gateway(self)),
            Body::ClaimPart(part) if staged(&part.content) => (ProtocolStep::Claim, gateway(self)),
            Body::Abandon(_) => (ProtocolStep::Abandon, gateway(self)),
            Body::SetFacts(set) => {
                // Every node that sends this change sends the same values.
                command = set.facts.map(|facts| (facts.bucket, facts.epoch));
                (ProtocolStep::Facts, None)
            }
            Body::SetLimited(set) => {
                use entry::account_name::Owner;
                // As above.
                let owner = set.account.and_then(|account| account.owner);
                command = owner.map(|owner| match owner {
                    Owner::Tenant(id) | Owner::Bucket(id) => (id, set.epoch),
                });
                (ProtocolStep::CloseQuota, None)
            }
            _ => return None,
        };
        Some(EntryStep {
            step,
            driver,
            command,
        })
    }
}
