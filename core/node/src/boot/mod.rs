//! Identifies the node that a disk belongs to, and decides whether this boot may participate in the
//! cluster.
//!
//! ```text
//!   identity    the node and cluster that the disk belongs to; generated once
//!   number      every boot has a number and a nonce
//!   known       the rules for each node's latest boot and for voting, without disk or network
//!   addresses   the address that each node announced in its latest boot
//!   recovered   the nodes that continued after a majority was permanently lost
//!   exchange    peers confirm or reject this boot, and learn its address
//! ```

pub(crate) mod addresses;
pub(crate) mod exchange;
pub(crate) mod identity;
pub(crate) mod known;
pub(crate) mod number;
pub(crate) mod recovered;
