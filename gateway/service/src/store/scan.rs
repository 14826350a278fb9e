//! Assembles pages into a listing.
//!
//! The core limits the work per page, so a page may be short or even empty without being the last.
//! Always true: a page from `scan_bounded` is empty only if it is the last one.

use futures::future::BoxFuture;
use minikv_cluster::kv::{
    Bucket, KvError, ListItem, ListPoint, ListRequest, Part, UploadId, UploadsItem, UploadsRequest,
};

use super::GatewayStore;

#[derive(Debug, Default)]
pub struct Scanned {
    /// In key order.
    pub items: Vec<ListItem>,
    /// Where the next page starts; `None`: this is the end.
    pub next: Option<ListPoint>,
}

/// Open uploads of a listing.
#[derive(Debug, Default)]
pub struct ScannedUploads {
    /// In key order.
    pub items: Vec<UploadsItem>,
    pub truncated: bool,
}

/// All parts of an upload at one counter value.
#[derive(Debug, Default)]
pub struct UploadPartList {
    /// The upload's counter while the parts were read.
    pub counter: u64,
    /// Ascending by number.
    pub parts: Vec<Part>,
}

impl GatewayStore {
    /// Up to `request.max` entries, 1 to 1000. The page is either full or the last one, whatever its size.
    pub fn scan<'a>(
        &'a self,
        bucket: &'a Bucket,
        request: ListRequest,
    ) -> BoxFuture<'a, Result<Scanned, KvError>> {
        Box::pin(async move {
            let page = self.kv().list(bucket, request).await?;
            Ok(Scanned {
                items: page.items,
                next: page.resume,
            })
        })
    }

    /// Like `scan`, but bounded in bytes. Only `next` tells whether more follow.
    pub(crate) fn scan_bounded<'a>(
        &'a self,
        bucket: &'a Bucket,
        request: ListRequest,
    ) -> BoxFuture<'a, Result<Scanned, KvError>> {
        self.scan_at_most(bucket, request, usize::MAX)
    }

    /// Bounded in rows too: the page is empty if this many of the core's pages are.
    pub(crate) fn scan_at_most<'a>(
        &'a self,
        bucket: &'a Bucket,
        mut request: ListRequest,
        mut scans: usize,
    ) -> BoxFuture<'a, Result<Scanned, KvError>> {
        Box::pin(async move {
            loop {
                let page = self.kv().list_bounded(bucket, request.clone()).await?;
                match page.resume {
                    Some(next) if page.items.is_empty() && scans > 1 => {
                        (request.after, request.after_version) = (next.after, next.after_version);
                        request.after_hidden = next.after_hidden;
                        scans -= 1;
                    }
                    next => {
                        return Ok(Scanned {
                            items: page.items,
                            next,
                        });
                    }
                }
            }
        })
    }

    /// Up to `request.max` open uploads.
    pub(crate) async fn scan_uploads(
        &self,
        bucket: &Bucket,
        request: UploadsRequest,
    ) -> Result<ScannedUploads, KvError> {
        let page = self.kv().uploads(bucket, request).await?;
        Ok(ScannedUploads {
            items: page.items,
            truncated: page.truncated,
        })
    }

    /// A consistent view of all parts of an upload. Restarts if the upload's counter changes
    /// between pages.
    pub(crate) async fn all_parts(
        &self,
        bucket: &Bucket,
        key: &[u8],
        upload: UploadId,
    ) -> Result<UploadPartList, KvError> {
        for _ in 0..16 {
            let mut all = UploadPartList::default();
            let mut after = 0;
            loop {
                let page = self.kv().parts(bucket, key, upload, after, 1_000).await?;
                if after > 0 && page.counter != all.counter {
                    break;
                }
                all.counter = page.counter;
                after = page.parts.last().map_or(after, |part| part.number);
                let more = page.truncated && !page.parts.is_empty();
                all.parts.extend(page.parts);
                if !more {
                    return Ok(all);
                }
            }
        }
        Err(KvError::Unavailable(
            "the upload's parts change faster than they can be read".to_owned(),
        ))
    }
}
