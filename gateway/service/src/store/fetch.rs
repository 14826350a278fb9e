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
use minikv_cluster::kv::{KvError, Version};

use super::Store;
use super::content::{Content, short};

/// A source of bytes from which any range can be read.
pub trait Stage: Sync {
    /// Reads the bytes in `range`.
    fn read(&self, range: Range<u64>) -> impl Future<Output = Result<Content, KvError>> + Send;
}

/// The bytes of a version as they are stored on disk.
pub struct Stored<'a> {
    store: &'a Store,
    version: &'a Version,
}

impl Stage for Stored<'_> {
    async fn read(&self, range: Range<u64>) -> Result<Content, KvError> {
        if range.end > self.version.new.size {
            return Err(short());
        }
        self.store.fetch(self.version, range).await
    }
}

impl Store {
    /// The first stage of reading a version.
    pub fn stored<'a>(&'a self, version: &'a Version) -> Stored<'a> {
        Stored {
            store: self,
            version,
        }
    }

    /// Reads `range` of a version. The range must be within `0..size`.
    pub async fn fetch(&self, version: &Version, range: Range<u64>) -> Result<Content, KvError> {
        let len = range.end - range.start;
        if len == 0 {
            return Ok(Content::Bytes(Bytes::new()));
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
            return Ok(Content::Bytes(
                bytes.slice(range.start as usize..range.end as usize),
            ));
        }
        Content::begin(self.kv().content(version, range), len).await
    }
}
