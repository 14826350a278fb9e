//! A group's replicated state and the rules that change it: pure code, without clock, disk or network.
//!
//! ```text
//!   committed entry --> apply(view, entry) --> changed rows + result + payloads and chunks that may be dropped
//! ```
//! `apply` lists the kinds of entries; each has its rules in a separate file. `read` and `list_*`
//! serve readers; `keys` defines the row keys. Nothing here depends on an engine, only on the trait
//! `View`.

mod allowance;
pub mod answer;
pub mod apply;
mod applying;
mod changes;
pub mod cluster_version;
mod conditions;
mod content;
mod copy;
pub mod deal;
mod decide;
mod delete;
mod directory;
pub mod entry;
mod expire;
mod facts;
mod forming;
pub mod free_list;
mod giving_up;
pub mod identity;
pub mod intent;
pub mod keys;
mod ledger;
mod list;
pub mod list_merge;
pub mod list_uploads;
pub mod list_versions;
pub mod lock;
mod members;
mod missing_copies;
mod nodes;
pub mod placement;
mod prepare;
mod put;
pub mod read;
pub mod replicas;
pub mod restored;
pub mod session;
mod stage;
mod tags;
pub mod timer;
pub mod transact;
mod upload;
mod usage;
mod version;

#[cfg(any(test, feature = "test-support"))]
#[doc(hidden)]
pub mod tests;
