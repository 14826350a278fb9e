//! Reads a version through stages, each of which can return any range of its bytes.
//!
//! ```text
//!   Stored             Opened                 Unpacked
//!   as on the disk ->  decrypted (open)  ->   decompressed (unpack)
//! ```
//! A stage requests the ranges it needs from the previous stage and knows nothing else about it.
//! Plain objects are read directly from the first stage. Other objects pass through the stages that
//! their record specifies.

use std::future::Future;
use std::ops::Range;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_cluster::kv::{KvError, Version};

use super::GatewayStore;
use super::content::{ContentBytes, short};

/// A source of bytes from which any range can be read.
pub trait Stage: Sync {
    /// Reads the bytes in `range`.
    fn read(&self, range: Range<u64>)
    -> impl Future<Output = Result<ContentBytes, KvError>> + Send;
}

/// The bytes of a version as they are stored on disk.
pub struct StoredBytes<'a> {
    store: &'a GatewayStore,
    version: &'a Version,
}

impl Stage for StoredBytes<'_> {
    async fn read(&self, range: Range<u64>) -> Result<ContentBytes, KvError> {
        if range.end > self.version.new.size {
            return Err(short());
        }
        self.store.fetch(self.version, range).await
    }
}

impl GatewayStore {
    /// The first stage of reading a version.
    pub fn stored<'a>(&'a self, version: &'a Version) -> StoredBytes<'a> {
        StoredBytes {
            store: self,
            version,
        }
    }

    /// Reads `range` of a version. The range must be within `0..size`.
    pub fn fetch<'a>(
        &'a self,
        version: &'a Version,
        range: Range<u64>,
    ) -> BoxFuture<'a, Result<ContentBytes, KvError>> {
        Box::pin(async move {
            let len = range.end - range.start;
            if len == 0 {
                return Ok(ContentBytes::Bytes(Bytes::new()));
            }
            if version.new.size <= self.kv().inline_limit() as u64
                && let Some(bytes) = self.kv().inline_content(version).await?
            {
                let whole = bytes.len() as u64 == version.new.size;
                if !whole {
                    return Err(KvError::Damaged(
                        "the content length does not match its record".to_owned(),
                    ));
                }
                return Ok(ContentBytes::Bytes(
                    bytes.slice(range.start as usize..range.end as usize),
                ));
            }
            ContentBytes::begin(self.kv().content(version, range), len).await
        })
    }
}
