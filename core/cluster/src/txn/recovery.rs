//! Decides, as a pure function, how to handle another transaction's intent. Any node can finish a
//! transaction, but only the record in the coordinator's group decides its outcome.
//!
//! Always true:
//! * An intent is applied only after the record says committed, and removed only after it says
//!   aborted.
//! * "No record" decides nothing: the transaction is either over or has not begun. The intent is
//!   therefore checked again. If it still exists, the abort is recorded first, so that a late
//!   `pending` or `commit` is rejected.
//!
//! Elsewhere: executing the steps (`resolver`).

use minikv_state::intent::TxnState;

/// The observed state of the transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ObservedTxn {
    /// A linearizable read of the coordinator's group found this record.
    Record(TxnState),
    /// The read found no record.
    NoRecord,
    /// The read found no record, and a later check found that the intent still exists.
    NoRecordButIntent,
}

/// The next recovery step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RecoveryStep {
    /// Read the record again after a while.
    Wait,
    /// Check the intent again. If it is gone, nothing blocks the caller.
    CheckIntent,
    /// Write the abort to the record. The response is the decision, which may be a commit.
    Abort,
    /// Apply the decision in the group that holds the intent.
    Finish { committed: bool },
}

/// Decides the next step for a writer or sweeper. `may_wait` means that the caller holds no intents
/// itself and has not yet timed out.
pub fn next_step(known: ObservedTxn, may_wait: bool) -> RecoveryStep {
    match known {
        ObservedTxn::Record(TxnState::Committed) => RecoveryStep::Finish { committed: true },
        ObservedTxn::Record(TxnState::Aborted) => RecoveryStep::Finish { committed: false },
        ObservedTxn::Record(TxnState::Pending) if may_wait => RecoveryStep::Wait,
        ObservedTxn::Record(TxnState::Pending) | ObservedTxn::NoRecordButIntent => {
            RecoveryStep::Abort
        }
        ObservedTxn::NoRecord => minikv_base::planted!(
            "no-record-is-aborted",
            RecoveryStep::Finish { committed: false },
            RecoveryStep::CheckIntent
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_record_decides() {
        assert_eq!(
            next_step(ObservedTxn::Record(TxnState::Committed), true),
            RecoveryStep::Finish { committed: true }
        );
        assert_eq!(
            next_step(ObservedTxn::Record(TxnState::Aborted), true),
            RecoveryStep::Finish { committed: false }
        );
        assert_eq!(
            next_step(ObservedTxn::Record(TxnState::Pending), true),
            RecoveryStep::Wait
        );
        assert_eq!(
            next_step(ObservedTxn::Record(TxnState::Pending), false),
            RecoveryStep::Abort
        );
        assert_eq!(
            next_step(ObservedTxn::NoRecord, false),
            RecoveryStep::CheckIntent
        );
        assert_eq!(
            next_step(ObservedTxn::NoRecordButIntent, true),
            RecoveryStep::Abort
        );
    }
}
