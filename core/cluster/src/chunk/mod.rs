//! Large object data: split into chunks and frames, sent to a group's replicas, read back and
//! verified.
//!
//! Frames bypass Raft. The group commits only their state changes (stage, claim, release), and each
//! replica stores its frames in its blob stream.
//!
//! ```text
//!   body ──> route ──> put ──> replicate ──> receive, on each member ──> blob stream
//!              │                 └── window, tally: which member has which frame
//!              └─────> `pack::append` ──> the drives
//!   range ─> get ──> this node's disk, or `fetch` from another member ──> verified bytes
//! ```
//! Belongs here: moving object data between a request, this node's disk and the other replicas.
//!
//! Elsewhere: frames and their locations on this disk (`store`); how a stage or a claim changes the
//! group's rows (`state`); missing copies (`repair::copies`); unused stages and chunks
//! (`leader::sweep`).

pub mod fetch;
pub mod get;
pub mod put;
pub mod receive;
pub(crate) mod replicate;
pub(crate) mod route;
pub(crate) mod tally;
mod window;
