//! Identifies the node that a disk belongs to, and decides whether this boot may participate in the
//! cluster.
//!
//! ```text
//!   identity    the node and cluster that the disk belongs to; generated once
//!               (`new_directory`)
//!   number      every boot has a number and a nonce
//!   known       the rules for each node's latest boot and for voting, without disk or network
//!   addresses   the address that each node announced in its latest boot
//!   recovered   the nodes that continued after a majority was permanently lost
//!   exchange    peers confirm or reject this boot, and learn its address
//!               (`confirmations`, `table_file`, `wire`)
//!   builds      a peer that runs too old a release is not confirmed
//!   duplicate   a clone of a running node does not start
//!   vote_guard  a disk that may be a snapshot elects no leader that lacks its forgotten entries
//!               (`vote_rules`, `positions`)
//!   sole_voter  a snapshot of a group's only voter neither serves clients nor overwrites later voters
//!   diverged    a replica stops instead of giving up committed entries
//!               (`committed_file`)
//!   markers     files that keep a clone or a diverged replica stopped
//! ```

pub(crate) mod addresses;
pub(crate) mod builds;
pub(crate) mod committed_file;
mod confirmations;
pub(crate) mod diverged;
pub(crate) mod duplicate;
pub(crate) mod exchange;
pub(crate) mod identity;
pub(crate) mod known;
pub(crate) mod markers;
pub mod new_directory;
pub(crate) mod number;
pub(crate) mod positions;
pub(crate) mod recovered;
pub(crate) mod sole_voter;
pub(crate) mod table_file;
pub(crate) mod vote_guard;
mod vote_rules;
mod wire;
