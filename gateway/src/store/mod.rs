//! How the gateway reaches the core. Only this folder names `minikv_core::kv::Kv`.
//!
//! The core runs in the same process. What is more than a call of it has a file here: `intake` (a request's body becomes
//! content), `fetch` (content becomes an answer's body), `scan` (pages become a listing), `lookup`.

mod content;
mod encoder;
mod feed;
mod fetch;
mod intake;
pub mod lifecycle;
mod lookup;
mod md5;
mod open;
pub mod payload;
mod scan;
mod staging;
mod unpack;

use std::sync::Arc;

use minikv_core::kv::Kv;

pub use content::Content;
pub use feed::{Followed, Follower};
pub use fetch::{Stage, Stored};
pub use intake::{Coding, Hashing, IntakeError, Taken};
#[cfg(test)]
pub(crate) use lookup::Lookups;
pub use minikv_core::ids::{BucketId, TenantId, UploadId, VersionId};
pub use minikv_core::kv::{
    AccountId, Bucket, BucketLock, Change, ChangeCause, ChangeFilter, ChangeKind, ChangesError,
    Check, Completed, Conditions, CreateBucket, CreateBucketError, Credentials, DefaultRetention,
    Deleted, FeedToken, KeyChange, KvError, Limit, ListItem, ListPoint, ListRequest, Lock,
    LockChange, LockMode, MAX_INLINE_TOGETHER, Must, NewContent, NewPart, NewVersion, Part, Period,
    Recheck, Refusal, Retention, Revision, Room, TenantUsage, TransactWrite, Upload, UploadsItem,
    UploadsRequest, Usage, Version, VersionSelector, Versioning, Written,
};
pub use open::Unsealed;
pub use scan::{Parts, Scanned, ScannedUploads};
pub use unpack::Unpacked;

/// The core, with what the gateway adds to it. Cheap to clone.
#[derive(Clone)]
pub struct Store {
    kv: Kv,
    hashers: Arc<md5::Hashers>,
    /// Shared by all that follow changes.
    tail: Arc<feed::Tail>,
    #[cfg(test)]
    lookups: Arc<parking_lot::Mutex<lookup::Lookups>>,
}

impl Store {
    pub fn local(kv: Kv) -> Store {
        let cores = std::thread::available_parallelism().map_or(2, usize::from);
        Store {
            tail: Arc::new(feed::Tail::new(kv.clone())),
            kv,
            hashers: Arc::new(md5::Hashers::new(cores)),
            #[cfg(test)]
            lookups: Arc::default(),
        }
    }

    /// The same store, whose writes ask `recheck` before they are planned anew for a bucket that changed.
    pub fn with_recheck(&self, recheck: Recheck) -> Store {
        Store {
            kv: self.kv.with_recheck(recheck),
            ..self.clone()
        }
    }

    /// The same store, whose writes record `origin` in the change feed.
    pub fn with_origin(mut self, origin: bytes::Bytes) -> Store {
        self.kv = self.kv.with_origin(origin);
        self
    }

    /// The core itself, for calls that need nothing added.
    pub fn kv(&self) -> &Kv {
        &self.kv
    }

    pub async fn root_credentials(&self) -> Result<Credentials, KvError> {
        self.kv.root_credentials().await
    }
}
