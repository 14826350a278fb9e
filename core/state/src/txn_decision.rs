//! The coordinator's record of a transaction, and the decision.
//!
//! ```text
//!   (none) --pending--> pending --commit--> committed --+
//!      |                   |                            +--drop--> (none), and its sequence is closed
//!      +------aborted------+-------------> aborted -----+
//! ```
//! Always true:
//! * Commit applies only to a pending record, and an abort is final: there is one decision.
//! * A record is dropped only after all participants confirmed the decision and the transaction's sequence is closed. So a late
//!   `pending` or `commit` finds nothing and changes nothing.

use minikv_base::types::content::Malformed;
use minikv_base::types::{FeedToken, Refusal};
use minikv_proto::{entry as wire, row};

use super::apply_context::{ApplyContext, Stop, unsupported};
use super::apply_result::{Done, TryAgain};
use super::content::of_row;
use super::intent::{TxnRef, TxnState, txn_id};
use super::keys;

impl ApplyContext<'_> {
    /// Begins a transaction. Its ID is this command's session and sequence, so a late duplicate
    /// either gets the original result or finds its sequence closed.
    pub fn pending(&mut self, pending: &wire::Pending) -> Result<Done, Stop> {
        let txn = TxnRef::of_row(pending.txn.as_ref().ok_or(Malformed("no transaction"))?)?;
        let named = |command: &wire::Command| {
            txn.id.coordinator == self.group.id
                && txn.id.session == command.session
                && txn.id.sequence == command.sequence
        };
        if !self.command.as_ref().is_some_and(named) {
            return Err(unsupported(
                "a transaction that is not named by its command",
            ));
        }
        let key = keys::txn(txn.id);
        let found: Option<row::Txn> = self.ledger.row(&key)?;
        if let Some(known) = found {
            match of_row(TxnState::of_row(known.state))? {
                TxnState::Aborted => return Err(Refusal::Aborted.into()),
                state => return Ok(Done::Txn(state)),
            }
        }
        let record = row::Txn {
            txn: Some(txn.to_row()),
            state: row::TxnState::Pending as i32,
            deadline_ms: pending.deadline_ms,
            prepared: None,
        };
        self.ledger.put_row(key, &record)?;
        match &pending.own {
            Some(part) => self.prepare_part(&txn, part),
            None => Ok(Done::Txn(TxnState::Pending)),
        }
    }

    /// Decides to commit, and finishes the part of the coordinator's own group.
    pub fn commit(&mut self, commit: &wire::Commit) -> Result<Done, Stop> {
        let id = txn_id(commit.txn.as_ref())?;
        let key = keys::txn(id);
        let Some(mut record) = self.ledger.row::<row::Txn>(&key)? else {
            return Err(Refusal::Aborted.into());
        };
        let state = of_row(TxnState::of_row(record.state))?;
        match state {
            TxnState::Aborted => return Err(Refusal::Aborted.into()),
            TxnState::Committed => {}
            TxnState::Pending => {
                if let Some(receipt) = &commit.receipt {
                    // Another attempt may have recorded a failed check since this one was prepared.
                    if self.has_receipt(receipt)? {
                        return self.aborted(&wire::Aborted { txn: record.txn });
                    }
                    self.keep_receipt(receipt.clone())?;
                }
                record.state = row::TxnState::Committed as i32;
                FeedToken::from_row(commit.prepared.as_ref())?;
                record.prepared = commit.prepared.clone();
                self.ledger.put_row(key, &record)?;
                self.finish_part(id, true, commit.prepared.as_ref())?;
            }
        }
        Ok(Done::Txn(TxnState::Committed))
    }

    /// Decides to abort, unless the transaction is committed. Every abort must be recorded here
    /// first.
    pub fn aborted(&mut self, aborted: &wire::Aborted) -> Result<Done, Stop> {
        let txn = TxnRef::of_row(aborted.txn.as_ref().ok_or(Malformed("no transaction"))?)?;
        if txn.id.coordinator != self.group.id {
            return Err(Malformed("another group's transaction").into());
        }
        let key = keys::txn(txn.id);
        let known: Option<row::Txn> = self.ledger.row(&key)?;
        match known
            .as_ref()
            .map(|known| of_row(TxnState::of_row(known.state)))
            .transpose()?
        {
            Some(TxnState::Committed) => return Ok(Done::Txn(TxnState::Committed)),
            Some(TxnState::Aborted) => {}
            Some(TxnState::Pending) | None => {
                let deadline_ms = known.map_or(0, |known| known.deadline_ms);
                let state = row::TxnState::Aborted as i32;
                self.ledger.put_row(
                    key,
                    &row::Txn {
                        txn: Some(txn.to_row()),
                        state,
                        deadline_ms,
                        prepared: None,
                    },
                )?;
                self.finish_part(txn.id, false, None)?;
            }
        }
        Ok(Done::Txn(TxnState::Aborted))
    }

    /// Finishes the part of a participant.
    pub(crate) fn finish_txn(&mut self, finish: &wire::Finish) -> Result<Done, Stop> {
        self.finish_part(
            txn_id(finish.txn.as_ref())?,
            finish.committed,
            finish.prepared.as_ref(),
        )?;
        Ok(Done::Nothing)
    }

    pub(crate) fn drop_txn(&mut self, drop: &wire::DropTxn) -> Result<Done, Stop> {
        let id = txn_id(drop.txn.as_ref())?;
        let key = keys::txn(id);
        let Some(record) = self.ledger.row::<row::Txn>(&key)? else {
            return Ok(Done::Nothing);
        };
        let txn = record.txn.unwrap_or_default();
        let mut participants = txn.participants.iter();
        let all_confirmed = participants.all(|group| drop.confirmed.contains(group));
        let decided = record.state != row::TxnState::Pending as i32;
        if !decided || !all_confirmed || !self.is_closed(id)? {
            return Err(TryAgain::NotYet.into());
        }
        self.ledger.delete(key)?;
        Ok(Done::Nothing)
    }
}
