//! Decisions about packs, as pure functions of the rows and the drives.
//!
//! | file | decides |
//! |---|---|
//! | `topology` | nothing: it describes the drives and what packs must survive |
//! | `home` | which nodes may hold fragments while groups have one replica |
//! | `placement` | which drives get the fragments of a pack |
//! | `appends` | which pack a run is appended to |
//! | `scheme` | the scheme of new packs |
//! | `space` | how much free space each kind of work may use |
//! | `capacity` | how many bytes of objects fit with the scheme of new packs |
//! | `projection` | how many fit before packing stops, and what that leaves to data directories |
//! | `garbage` | which packs are rewritten to free deleted objects |
//! | `outlook` | whether rebuilds, drains and conversions can finish, and why not |
//! | `progress` | how far a rebuild is, and when it ends |
//! | `health` | how many more failures each pack survives |
//! | `readable` | whether a run can be read from given drives |
//! | `tasks` | which packs to drop, rebuild, repack or rebalance |

pub(crate) mod appends;
pub(crate) mod capacity;
pub(crate) mod garbage;
pub mod health;
pub(crate) mod home;
pub(crate) mod outlook;
pub mod placement;
pub(crate) mod progress;
pub(crate) mod projection;
pub mod readable;
pub mod scheme;
pub(crate) mod space;
pub mod tasks;
#[cfg(test)]
mod tests;
pub mod topology;
