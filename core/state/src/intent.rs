//! References to transactions in the state. Every intent holds enough for any node to finish its
//! transaction.

use minikv_base::ids::{GroupId, TxnId};
use minikv_base::types::content::{Malformed, group_of};
use minikv_proto::row;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TxnRef {
    pub id: TxnId,
    /// When the transaction's first attempt began. Retries keep this time.
    pub age_ms: u64,
    /// All groups that hold a part of the transaction.
    pub participants: Vec<GroupId>,
}

impl TxnRef {
    /// When two transactions conflict, the older one wins.
    pub fn is_older_than(&self, other: &TxnRef) -> bool {
        (self.age_ms, self.id) < (other.age_ms, other.id)
    }

    pub fn of_row(txn: &row::TxnRef) -> Result<TxnRef, Malformed> {
        Ok(TxnRef {
            id: txn_id(txn.name.as_ref())?,
            age_ms: txn.age_ms,
            participants: txn
                .participants
                .iter()
                .map(|&group| group_of(group))
                .collect::<Result<_, _>>()?,
        })
    }

    pub fn to_row(&self) -> row::TxnRef {
        row::TxnRef {
            name: Some(txn_name(self.id)),
            age_ms: self.age_ms,
            participants: self
                .participants
                .iter()
                .map(|group| u32::from(group.0))
                .collect(),
        }
    }
}

pub(crate) fn txn_id(name: Option<&row::TxnName>) -> Result<TxnId, Malformed> {
    let name = name.ok_or(Malformed("no transaction"))?;
    Ok(TxnId {
        coordinator: group_of(name.coordinator)?,
        session: name.session,
        sequence: name.sequence,
    })
}

pub fn txn_name(id: TxnId) -> row::TxnName {
    row::TxnName {
        coordinator: u32::from(id.coordinator.0),
        session: id.session,
        sequence: id.sequence,
    }
}

/// The state of the record in the coordinator's group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TxnState {
    /// Undecided: readers see the old value.
    Pending,
    /// Readers see the new value.
    Committed,
    /// Readers see the old value.
    Aborted,
}

impl TxnState {
    pub fn of_row(state: i32) -> Result<TxnState, Malformed> {
        match row::TxnState::try_from(state) {
            Ok(row::TxnState::Pending) => Ok(TxnState::Pending),
            Ok(row::TxnState::Committed) => Ok(TxnState::Committed),
            Ok(row::TxnState::Aborted) => Ok(TxnState::Aborted),
            Err(_) => Err(Malformed("state of a transaction")),
        }
    }

    pub fn to_row(self) -> row::TxnState {
        match self {
            TxnState::Pending => row::TxnState::Pending,
            TxnState::Committed => row::TxnState::Committed,
            TxnState::Aborted => row::TxnState::Aborted,
        }
    }
}
