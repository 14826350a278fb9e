//! Typed reads of a group's state, for readers, leaders and sweepers.
//!
//! Always true:
//! * A row that cannot be decoded is damage, never "absent".
//! * A key with an undecided intent yields no result: the caller fetches the transaction's decision
//!   and reads again.

mod appends;
mod changes;
mod directory;
mod group;
mod inline;
mod lifecycle;
mod object;
mod packs;
mod references;
mod upload;

use std::collections::BTreeMap;

pub use appends::*;
use bytes::Bytes;
pub use changes::*;
pub use directory::*;
pub use group::*;
pub use inline::*;
pub use lifecycle::*;
use minikv_base::ids::TxnId;
use minikv_base::types::content::Malformed;
use minikv_storage::engine::{EngineError, View};
pub use object::{Candidates, VersionTimer, is_checked, timer_of, version};
pub(crate) use object::{Visible, version_of_row, visible};
pub use packs::*;
use prost::Message;
pub use references::*;
pub use upload::*;

use super::intent::{TxnRef, TxnState};
use super::keys::KeyRange;
use super::write_set::{damaged, decode};

/// The states of the transactions whose intents a reader has found, as fetched by `txn::resolver`.
/// A transaction without a record is not included: that transaction is resolved instead, and the
/// read is repeated.
pub type Decisions = BTreeMap<TxnId, TxnState>;

/// The result of reading data that a transaction may be about to change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Lookup<T> {
    Known(T),
    /// Fetch the decisions of these transactions, then read again.
    Undecided(Vec<TxnRef>),
}

pub(crate) fn row<M: Message + Default>(
    view: &dyn View,
    key: &Bytes,
) -> Result<Option<M>, EngineError> {
    view.get(key)?.map(|row| decode(key, row)).transpose()
}

/// Converts the result of parsing a value from a row. A malformed value means that the row is
/// damaged.
fn sound<T>(key: &[u8], parsed: Result<T, Malformed>) -> Result<T, EngineError> {
    parsed.map_err(|malformed| damaged(key, malformed.0))
}

/// The rows of a range, converted by `make`. A row that `make` cannot convert is reported as
/// damaged.
pub(crate) fn rows<'a, M: Message + Default, T: 'a>(
    view: &'a dyn View,
    range: KeyRange,
    make: impl Fn(&Bytes, M) -> Option<T> + 'a,
) -> impl Iterator<Item = Result<T, EngineError>> + 'a {
    view.scan(&range.from, &range.to).map(move |found| {
        let (key, row) = found?;
        let message = decode(&key, row)?;
        make(&key, message).ok_or_else(|| damaged(&key, "a malformed row"))
    })
}
