//! Sessions and their results: a command that is delivered twice, late or out of order is applied once.
//!
//! A gateway opens a session in each group. Every command says (session, sequence, lowest open sequence).
//!
//! ```text
//!   closed, results deleted | open: result kept or still to come        | never used
//!   ------------------------+-------------------------------------------+-----------
//!                        lowest                                      highest
//! ```
//! Always true:
//! * A sequence has at most one final result, which every further delivery returns.
//! * A command with a closed sequence or an unknown session changes nothing. Whether it was applied before stays unknown.
//! * A `TryAgain` leaves no result: the same sequence may be delivered again, and be decided then.

use bytes::Bytes;
use minikv_base::ids::TxnId;
use minikv_proto::entry as wire;
use minikv_proto::row;
use prost::Message;

use crate::apply_context::{ApplyContext, Stop, unsupported};
use crate::apply_result::{ApplyResult, Done, TryAgain};
use crate::keys;
use crate::write_set::{damaged, decode};

/// Sequences that a session may have open at a time. A gateway that has used them all waits.
pub const WINDOW: u64 = 4096;
/// The maximum number of results that one command deletes. A command adds only one, so the number
/// of results does not grow.
const MAX_DELETED_PER_COMMAND: u64 = 32;
/// Sessions that one entry may end.
const MAX_ENDED: usize = 20;
/// The maximum number of results that an entry deletes when it ends sessions.
const MAX_RESULTS: usize = 300;

/// Whether a command may be applied.
pub(super) enum CommandAdmission {
    /// The command was applied before, with this result.
    AppliedBefore(ApplyResult),
    /// The command cannot be applied now.
    TryAgain(TryAgain),
    /// The command is new and can be applied. Pass its result to `keep_result`.
    New(row::Session),
}

impl ApplyContext<'_> {
    pub fn admit_command(&mut self, command: &wire::Command) -> Result<CommandAdmission, Stop> {
        let session: Option<row::Session> = self.ledger.row(&keys::session(command.session))?;
        let Some(session) = session.filter(|session| !session.ended) else {
            return Ok(CommandAdmission::TryAgain(TryAgain::SessionGone));
        };
        if command.sequence < session.lowest || command.sequence < command.lowest {
            return Ok(CommandAdmission::TryAgain(TryAgain::SessionGone));
        }
        if command.sequence <= session.highest {
            let key = keys::result(command.session, command.sequence);
            if let Some(result) = self.ledger.get(&key)? {
                let answer =
                    ApplyResult::of_wire(decode(&key, result)?).map_err(|m| damaged(&key, m.0))?;
                return Ok(CommandAdmission::AppliedBefore(answer));
            }
        }
        if command.sequence >= session.lowest.max(command.lowest).saturating_add(WINDOW) {
            return Ok(CommandAdmission::TryAgain(TryAgain::NotYet));
        }
        Ok(CommandAdmission::New(session))
    }

    /// Stores a final result, and deletes some results of closed sequences.
    pub(crate) fn keep_result(
        &mut self,
        command: &wire::Command,
        session: row::Session,
        answer: &ApplyResult,
    ) -> Result<(), Stop> {
        self.keep_encoded_result(command, session, answer.to_wire().encode_to_vec().into())
    }

    pub(crate) fn keep_encoded_result(
        &mut self,
        command: &wire::Command,
        mut session: row::Session,
        answer: Bytes,
    ) -> Result<(), Stop> {
        let result = keys::result(command.session, command.sequence);
        if command.sequence > session.highest {
            self.ledger.put_new(result, answer)?;
            session.highest = command.sequence;
        } else {
            self.ledger.put(result, answer)?;
        }
        session.lowest = session.lowest.max(command.lowest);
        let sweep_to = session
            .lowest
            .min(session.swept.saturating_add(MAX_DELETED_PER_COMMAND));
        for sequence in session.swept..sweep_to {
            self.ledger
                .delete(keys::result(command.session, sequence))?;
        }
        session.swept = session.swept.max(sweep_to);
        Ok(self
            .ledger
            .put_row(keys::session(command.session), &session)?)
    }

    /// Opens a session. Its ID is the index of this entry.
    pub fn open_session(&mut self, open: &wire::OpenSession) -> Result<Done, Stop> {
        let session = row::Session {
            opened_ms: self.now_ms,
            lowest: 1,
            swept: 1,
            gateway: open.gateway.clone(),
            ..row::Session::default()
        };
        self.ledger
            .put_new_row(keys::session(self.group.index), &session)?;
        Ok(Done::Session(self.group.index))
    }

    /// Ends the sessions immediately. Deleting their results may take further entries.
    pub fn end_sessions(&mut self, end: &wire::EndSessions) -> Result<Done, Stop> {
        if end.sessions.len() > MAX_ENDED {
            return Err(unsupported("more than 20 sessions in one entry"));
        }
        let mut room = MAX_RESULTS;
        let mut more = false;
        for &id in &end.sessions {
            let key = keys::session(id);
            let Some(mut session) = self.ledger.row::<row::Session>(&key)? else {
                continue;
            };
            let results = self.ledger.scan(&keys::results(id), room + 1)?;
            let left = results.len() > room;
            for (result, _) in results.into_iter().take(room) {
                self.ledger.delete(result)?;
                room -= 1;
            }
            if left {
                session.ended = true;
                more = true;
                self.ledger.put_row(key, &session)?;
            } else {
                self.ledger.delete(key)?;
            }
        }
        Ok(Done::More(more))
    }

    /// Whether the `pending` of this transaction can never be applied again.
    pub fn is_closed(&mut self, txn: TxnId) -> Result<bool, Stop> {
        let session: Option<row::Session> = self.ledger.row(&keys::session(txn.session))?;
        Ok(session.is_none_or(|session| session.ended || session.lowest > txn.sequence))
    }
}
