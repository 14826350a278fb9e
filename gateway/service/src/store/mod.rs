//! The gateway's interface to the core. Calls that need nothing added use [`GatewayStore::kv`].
//!
//! The core runs in the same process. Anything that is more than a single call has its own file:
//! `intake` (request body to content), `fetch` (content to response body), `scan` (pages to
//! listing), `lookup`.

mod content;
mod decrypt;
mod encoder;
pub(crate) mod event_object;
mod feed;
mod fetch;
mod frame_buffer;
mod hashed_body;
mod intake;
pub mod lifecycle;
mod lookup;
mod marks;
mod md5;
mod md5_stream;
mod part_index;
pub mod payload;
mod scan;
mod sleepers;
mod staging;
mod unpack;

use std::sync::Arc;

pub use content::ContentBytes;
pub use decrypt::Unsealed;
pub use feed::{Followed, Follower};
pub use fetch::{Stage, StoredBytes};
pub(crate) use hashed_body::HashedBody;
pub(crate) use intake::digests_of;
pub use intake::{Coding, Hashing, IntakeError, StoredBody};
#[cfg(test)]
pub(crate) use lookup::Lookups;
use minikv_base::env::host;
pub use minikv_base::ids::{BucketId, TenantId, UploadId, VersionId};
use minikv_base::types::preserved::Preserved;
use minikv_cluster::chunk::get::ThrottleCheck;
use minikv_cluster::kv::Kv;
pub use minikv_cluster::kv::{
    AccountId, Bucket, BucketLock, ChangeCause, ChangeFilter, ChangeKind, ChangesError, Check,
    ClusterVersion, Completed, Conditions, CreateBucket, CreateBucketError, Credentials,
    DefaultRetention, Deleted, FeedToken, IdempotentRequest, KeyChange, KeyCondition, KvError,
    Limit, ListItem, ListPoint, ListRequest, Lock, LockChange, LockMode, MAX_INLINE_TOGETHER,
    MAX_SEQUENCE, NewContent, NewPart, NewVersion, Part, Period, QuotaAmount, Receipt, Recheck,
    Refusal, RequestId, Retention, Revision, SmallPut, TenantUsage, TransactChange, TransactWrite,
    Upload, UploadsItem, UploadsRequest, Usage, Version, VersionSelector, Versioning, WriteBatch,
    Written,
};
pub(crate) use part_index::{MIN_INDEXED_PARTS, PartSelector};
pub use scan::{Scanned, ScannedUploads, UploadPartList};
pub use unpack::Unpacked;

/// The core, with what the gateway adds to it. Cheap to clone.
#[derive(Clone)]
pub struct GatewayStore {
    kv: Kv,
    hashers: Arc<md5::Hashers>,
    /// Shared by all followers of the change feed.
    tail: Arc<feed::Tail>,
    part_indexes: Arc<part_index::PartIndexes>,
    #[cfg(test)]
    lookups: Arc<parking_lot::Mutex<lookup::Lookups>>,
}

impl GatewayStore {
    pub fn local(kv: Kv) -> GatewayStore {
        GatewayStore {
            tail: Arc::new(feed::Tail::new(kv.clone())),
            kv,
            hashers: Arc::new(md5::Hashers::new(host::cores())),
            part_indexes: Arc::default(),
            #[cfg(test)]
            lookups: Arc::default(),
        }
    }

    /// Returns a handle to the same store. Its writes call `recheck` before they are replanned for
    /// a bucket that changed.
    pub fn with_recheck(&self, recheck: Recheck) -> GatewayStore {
        GatewayStore {
            kv: self.kv.with_recheck(recheck),
            ..self.clone()
        }
    }

    /// Returns a handle to the same store. Its writes record `origin` in the change feed.
    pub fn with_origin(mut self, origin: bytes::Bytes) -> GatewayStore {
        self.kv = self.kv.with_origin(origin);
        self
    }

    /// Returns a handle to the same store. Its new versions get this ID, time and ETag.
    pub(crate) fn preserving(&self, preserved: &Preserved) -> GatewayStore {
        GatewayStore {
            kv: self.kv.clone().preserving(preserved.clone()),
            ..self.clone()
        }
    }

    pub(crate) fn with_throttle_check(&self, check: ThrottleCheck) -> GatewayStore {
        GatewayStore {
            kv: self.kv.clone().with_throttle_check(check),
            ..self.clone()
        }
    }

    /// The core itself, for calls that need nothing added.
    pub fn kv(&self) -> &Kv {
        &self.kv
    }
}
