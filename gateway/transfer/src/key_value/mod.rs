//! The commands of the key-value API.

pub mod range;
pub mod txn;
pub mod watch;
