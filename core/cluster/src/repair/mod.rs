//! Repair from other replicas: each node replaces the missing or damaged data of its own replica.
//!
//! | files | repairs |
//! |---|---|
//! | `copies` | referenced chunks and payloads that are missing or damaged on this disk |
//! | `member` | a member whose log or rows are damaged, so that it votes and serves again |
//! | `search` | missing data that nothing else reports: it scans all rows |
//! | `completeness` | nothing: it checks that this replica has all referenced data, before a learner becomes a member |
//!
//! Always true: a repair counts only when the repaired bytes were read back from this disk.
//!
//! Elsewhere: repair from mirror copies on the same disk (`node::background::mirror_repair`), finding
//! damage before a reader does (`node::background::scrubber`), a damaged group without other
//! replicas (`node::recover`).

pub mod completeness;
pub mod copies;
pub mod member;
mod search;
