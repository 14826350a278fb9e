//! Mirroring the data directory over drives.

pub use minikv_storage::mirror::{
    LegState, MAX_COPIES, MirrorDriveStatus, MirrorError, MirrorOptions, MirrorStatus,
    MirroredDisk, reencode_label,
};
