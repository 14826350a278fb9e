//! A group's replicated state and the rules that change it: pure code, without clock, disk or network.
//!
//! ```text
//!   committed entry --> apply(view, entry) --> changed rows + result + payloads and chunks that may be dropped
//! ```
//! `command` decodes an entry, and `apply` lists its kinds; each has its rules in a separate file. `read` and `list_*`
//! serve readers; `keys` defines the row keys. Nothing here depends on an engine, only on the trait
//! `View`.

pub mod apply;
mod apply_context;
pub mod apply_result;
pub mod bucket_snapshots;
mod bucket_state;
mod changes;
pub mod claim;
pub mod cluster_version;
pub mod command;
mod conditions;
mod content;
mod copy;
pub mod delete;
mod directory;
mod drives;
pub mod entry;
mod form_group;
pub mod free_list;
pub mod group_time;
pub mod identity;
pub mod intent;
pub mod key_index;
pub mod keys;
pub mod lifecycle;
mod list;
mod list_index;
pub mod list_merge;
pub mod list_page;
pub mod list_uploads;
pub mod list_versions;
pub mod lock;
mod members;
mod missing_copies;
mod nodes;
pub mod packs;
pub mod placement_policy;
pub mod plain_puts;
mod prepare;
pub mod preserved;
mod put;
mod quorum_recovery;
pub mod quota_allocation;
mod quota_share;
pub mod read;
pub mod receipts;
mod renewals;
pub mod replicas;
pub mod restored;
pub mod session;
mod stage;
mod tags;
pub mod transact;
pub mod ttl;
mod txn_decision;
pub mod txn_order;
mod upload;
mod usage;
mod version;
mod write_set;

#[cfg(any(test, feature = "test-support"))]
pub mod tests;
