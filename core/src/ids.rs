//! Identifiers.

pub use minikv_base::ids::{
    BucketId, ChunkId, DriveId, GroupId, NodeId, PackId, PayloadId, StageId, TenantId, TxnId,
    UploadId, VShard, VersionId,
};
