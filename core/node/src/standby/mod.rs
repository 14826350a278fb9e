//! A standby: a restore that stays up to date. It runs no Raft and serves no clients.
//!
//! Each update, called a *round*, holds the running store (the *primary*) as a backup does, and
//! copies what differs. *Promotion* finishes the restore.
//!
//! ```text
//!   directory   opening and closing;  marker: the durable state, and the status
//!   round       the steps of a round;  lineage: whether the primary is still the same store
//!   first_copy  the first round, which keeps its progress
//!   rows, data  fetching from the `primary`;  read_window: how much at once
//!   journal     changes the rows of all groups atomically
//!   references  which rows need each item, and freeing the others
//!   verify      finding missing and damaged data
//!   promote     turns the directory into a store
//! ```
//! Always true: after the first round, and once the journal is applied, the rows are exactly those of
//! one hold, and every item that they need is stored or listed as missing.
//!
//! Elsewhere: the primary's side (`backup::compare`), the rationale (`docs/internals/decisions/standby.md`).
//! All calls may block on a real disk.

mod data;
mod directory;
mod error;
mod first_copy;
mod journal;
mod lineage;
mod marker;
mod primary;
mod promote;
mod read_window;
mod references;
mod round;
mod rows;
mod verify;

pub use directory::Standby;
pub use error::StandbyError;
pub(crate) use marker::is_marker;
pub use marker::{StandbyStatus, is_standby};
pub use primary::{Primary, PrimaryError, PrimaryReply};
pub use promote::{PromoteOptions, promote};
pub use round::RoundReport;
pub use verify::VerifyReport;
