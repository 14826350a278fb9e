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
pub enum Known {
    /// A linearizable read of the coordinator's group found this record.
    Record(TxnState),
    /// The read found no record.
    NoRecord,
    /// The read found no record, and a later check found that the intent still exists.
    NoRecordButIntent,
}

/// The next recovery step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Next {
    /// Read the record again after a while.
    Wait,
    /// Check the intent again. If it is gone, nothing blocks the caller.
    CheckIntent,
    /// Write the abort to the record. The response is the decision, which may be a commit.
    Abort,
    /// Apply the decision in the group that holds the intent.
    Finish { committed: bool },
}

/// For a writer or sweeper. `may_wait` means that it holds no intents itself and has not yet timed
/// out.
pub fn next_step(known: Known, may_wait: bool) -> Next {
    match known {
        Known::Record(TxnState::Committed) => Next::Finish { committed: true },
        Known::Record(TxnState::Aborted) => Next::Finish { committed: false },
        Known::Record(TxnState::Pending) if may_wait => Next::Wait,
        Known::Record(TxnState::Pending) | Known::NoRecordButIntent => Next::Abort,
        Known::NoRecord => minikv_base::planted!(
            "no-record-is-aborted",
            Next::Finish { committed: false },
            Next::CheckIntent
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_record_decides() {
        assert_eq!(
            next_step(Known::Record(TxnState::Committed), true),
            Next::Finish { committed: true }
        );
        assert_eq!(
            next_step(Known::Record(TxnState::Aborted), true),
            Next::Finish { committed: false }
        );
        assert_eq!(
            next_step(Known::Record(TxnState::Pending), true),
            Next::Wait
        );
        assert_eq!(
            next_step(Known::Record(TxnState::Pending), false),
            Next::Abort
        );
        assert_eq!(next_step(Known::NoRecord, false), Next::CheckIntent);
        assert_eq!(next_step(Known::NoRecordButIntent, true), Next::Abort);
    }
}
