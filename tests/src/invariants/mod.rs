//! The invariants that a cluster must always satisfy, one file per guarantee.
//!
//! ```text
//!   during the simulation      agreement, boots, copies;  memberships (who votes)
//!   responses to clients       linearizable, pairs, versioned, bucket_incarnations, limits, locks, repeats, feed;  order (the search that they share)
//!   after the faults           leftovers, pairs, chunks, packs, usage, progress
//!   without faults             elections
//! ```

pub mod agreement;
pub mod boots;
pub mod bucket_incarnations;
pub mod chunks;
pub mod copies;
pub mod elections;
pub mod feed;
pub mod leftovers;
pub mod limits;
pub mod linearizable;
pub mod locks;
pub mod memberships;
pub mod order;
pub mod packs;
pub mod pairs;
pub mod progress;
pub mod repeats;
pub mod usage;
pub mod versioned;
