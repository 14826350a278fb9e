//! Rows, entries and messages, generated from this crate's .proto files. Depends on no other minikv
//! crate.
//!
//! The generated code is checked in, because a .proto compiler takes longer to build than to run. A
//! test checks that it is up to date and explains how to regenerate it.

/// Rows of replicated state.
#[allow(clippy::all)]
pub mod row {
    include!("generated/minikv.row.rs");
}

/// Entries that a group commits, and their results.
#[allow(clippy::all)]
pub mod entry {
    include!("generated/minikv.entry.rs");
}

/// Messages between nodes.
#[allow(clippy::all)]
pub mod peer {
    include!("generated/minikv.peer.rs");
}

/// Requests between nodes.
#[allow(clippy::all, reason = "generated")]
pub mod control {
    include!("generated/minikv.control.rs");
}

/// Rows and commands about packs.
#[allow(clippy::all, reason = "generated")]
pub mod packs {
    include!("generated/minikv.packs.rs");
}

/// Snapshots of a data directory.
#[allow(clippy::all, reason = "generated")]
pub mod snapshot {
    include!("generated/minikv.snapshot.rs");
}

/// Requests and files of standbys.
#[allow(clippy::all, reason = "generated")]
pub mod standby {
    include!("generated/minikv.standby.rs");
}

/// Bucket snapshots.
#[allow(clippy::all, reason = "generated")]
pub mod bucket_snapshot {
    include!("generated/minikv.bucket_snapshot.rs");
}

/// Appendable packs.
#[allow(clippy::all, reason = "generated")]
pub mod append {
    include!("generated/minikv.append.rs");
}

/// The key index and pages of listings.
#[allow(clippy::all, reason = "generated")]
pub mod listing {
    include!("generated/minikv.listing.rs");
}

/// Rate limits of tenants.
#[allow(clippy::all, reason = "generated")]
pub mod rates {
    include!("generated/minikv.rates.rs");
}

/// Backup requests and pages.
#[allow(clippy::all, reason = "generated")]
pub mod backup {
    include!("generated/minikv.backup.rs");
}

/// Files on drives, and requests about them.
#[allow(clippy::all, reason = "generated")]
pub mod drive {
    include!("generated/minikv.drive.rs");
}

/// Messages of the key-value API over gRPC.
#[allow(clippy::all)]
pub mod kv {
    include!("generated/minikv.kv.v1.rs");

    /// The .proto file with its comments, as a `FileDescriptorSet`. The server returns it to
    /// clients that request its API description.
    pub const DESCRIPTORS: &[u8] = include_bytes!("generated/minikv.kv.v1.bin");
}
