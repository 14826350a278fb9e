//! Looks up the bucket, version or upload that a request names. An operation looks up each one
//! once, which a test in `ops` verifies.

use futures::future::BoxFuture;
use minikv_cluster::kv::{Bucket, KvError, Part, Upload, UploadId, Version, VersionSelector};

use super::GatewayStore;

impl GatewayStore {
    /// A bucket's state. `None` is returned only after a linearizable read.
    pub async fn bucket(&self, name: &str) -> Result<Option<Bucket>, KvError> {
        #[cfg(test)]
        {
            self.lookups.lock().buckets += 1;
        }
        self.kv().bucket(name).await
    }

    /// Like `bucket`, and also returns the revision of users and keys from the same view.
    pub async fn bucket_and_identity(&self, name: &str) -> Result<(Option<Bucket>, u64), KvError> {
        #[cfg(test)]
        {
            self.lookups.lock().buckets += 1;
        }
        self.kv().bucket_and_identity(name).await
    }

    /// A version, which may be a delete marker.
    pub async fn version(
        &self,
        bucket: &Bucket,
        key: &[u8],
        which: &VersionSelector,
    ) -> Result<Option<Version>, KvError> {
        #[cfg(test)]
        {
            self.lookups.lock().versions += 1;
        }
        self.kv().head(bucket, key, which).await
    }

    /// The current version of each key, with one read of each group.
    pub(crate) async fn current_versions(
        &self,
        keys: &[(&Bucket, bytes::Bytes)],
    ) -> Vec<Result<Option<Version>, KvError>> {
        #[cfg(test)]
        {
            self.lookups.lock().versions += 1;
        }
        self.kv().head_many(keys).await
    }

    /// The parts that a version was uploaded in.
    pub fn version_parts<'a>(
        &'a self,
        version: &'a Version,
    ) -> BoxFuture<'a, Result<Vec<Part>, KvError>> {
        Box::pin(async move {
            #[cfg(test)]
            {
                self.lookups.lock().parts += 1;
            }
            self.kv().version_parts(version).await
        })
    }

    pub async fn upload(
        &self,
        bucket: &Bucket,
        key: &[u8],
        upload: UploadId,
    ) -> Result<Option<Upload>, KvError> {
        #[cfg(test)]
        {
            self.lookups.lock().uploads += 1;
        }
        self.kv().upload(bucket, key, upload).await
    }
}

/// Counts of lookups.
#[cfg(test)]
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Lookups {
    pub buckets: u32,
    pub versions: u32,
    pub parts: u32,
    pub uploads: u32,
}

#[cfg(test)]
impl GatewayStore {
    /// The lookups since the last call.
    pub(crate) fn take_lookups(&self) -> Lookups {
        std::mem::take(&mut self.lookups.lock())
    }
}
