//! The commands of the key-value API.

pub(crate) mod range;
pub(crate) mod txn;
pub(crate) mod watch;
