//! Backups: a point-in-time view of all groups that can be read for as long as needed, and
//! restoring a new store from it.
//!
//! ```text
//!   point_in_time  finds one point in time for all groups, and queries the nodes that hold it
//!   holds          state that a node holds for a backup: rows, and the locations of their data
//!   renewal        when a client renews its hold
//!   compare        how held rows differ from a standby's
//!   items          which bytes a row needs
//!   pieces         values that share a payload
//!   distinct       the size of contents, of which some are shared
//!   messages       requests and responses as bytes
//!   restore        a new data directory from rows and bytes
//!   onto_drives    the second half of a restore with drives: packs the bytes as they arrive
//! ```
//! Elsewhere: backup files and reuse of an earlier backup's data (the CLI); the rationale
//! (`docs/internals/decisions/backups.md`).

mod compare;
mod distinct;
mod holds;
mod items;
pub mod messages;
mod onto_drives;
mod pieces;
mod point_in_time;
mod renewal;
mod restore;
#[cfg(test)]
pub(crate) mod tests;

pub(super) use compare::compare;
pub use distinct::DistinctBytes;
pub use holds::HOLD_ENDED;
pub(super) use holds::{Holds, answer, item_named};
pub use items::{BackupItemRef, frame_names, needed_by, spaces_of};
pub use onto_drives::RestoreOntoDrives;
pub use pieces::{PayloadPiece, live_items_of};
pub use point_in_time::BackupPoint;
pub use renewal::HoldRenewal;
pub(super) use restore::{MARKER as RESTORE_MARKER, start_log_after, write_items};
pub use restore::{Restore, RestoreError, check_groups};
