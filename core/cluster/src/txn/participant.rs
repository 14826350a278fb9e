//! Interprets a group's response to its part of a transaction.

use minikv_base::ids::BucketId;
use minikv_base::types::{Refusal, Written};
use minikv_state::apply_result::{ApplyResult, Done, TryAgain};
use minikv_state::intent::TxnRef;

/// A group's response to `pending` or `prepare`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Vote {
    /// The intents are written, and remain until the decision.
    Yes,
    /// Rejected permanently; no intent was written.
    No(Refusal),
    /// Blocked by another transaction; no intent was written.
    Blocked(TxnRef),
    /// The group's state for this bucket is missing or outdated; no intent was written.
    FactsBehind(BucketId),
    /// Planned with an outdated epoch, map or placement; no intent was written.
    Replan,
    /// Nothing was proposed, because the disk is too full for the part's writes.
    NoRoom(String),
    /// No response, or an inconclusive one; intents may have been written.
    Unknown,
}

impl Vote {
    /// Extracts the vote from a response, along with the versions that the part will write.
    pub fn of(answer: ApplyResult) -> (Vote, Vec<Option<Written>>) {
        match answer {
            ApplyResult::Done(Done::Transacted(written) | Done::Prepared(written, _)) => {
                (Vote::Yes, written)
            }
            ApplyResult::Done(_) => (Vote::Yes, Vec::new()),
            ApplyResult::Refused(refusal) => (Vote::No(refusal), Vec::new()),
            ApplyResult::TryAgain(TryAgain::Blocked(txn)) => (Vote::Blocked(txn), Vec::new()),
            ApplyResult::TryAgain(TryAgain::FactsBehind(bucket)) => {
                (Vote::FactsBehind(bucket), Vec::new())
            }
            // An earlier delivery may have been applied.
            ApplyResult::TryAgain(TryAgain::SessionGone) => (Vote::Unknown, Vec::new()),
            ApplyResult::TryAgain(_) => (Vote::Replan, Vec::new()),
        }
    }
}
