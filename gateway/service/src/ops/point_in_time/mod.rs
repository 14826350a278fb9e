//! A versioned bucket as it was at an earlier time: browsing it (`browse`) and restoring it (`rewind`).
//!
//! The state of a key at a time is its newest remaining version that is not newer than that time.

mod browse;
mod rewind;

pub use browse::{PastFolder, PastObject, browse_past};
use bytes::Bytes;
use minikv_model::auth::caller::{CallParams, Caller};
use minikv_model::auth::permit::Action;
pub use rewind::{RewindAction, RewindChange, RewindStep, rewind};

use crate::ops::authorize::{self, AuthorizedBucket, ResolvedBucket};
use crate::ops::{OpContext, OpError};
use crate::store::{ListItem, ListRequest, Version};
use crate::tenancy::bucket::BucketRef;

const FULL_PAGE: u32 = 1_000;

pub struct PointInTime {
    pub bucket: BucketRef,
    pub prefix: String,
    /// Milliseconds since 1970.
    pub at_ms: u64,
    /// `after` of the previous page or step. Empty for the first.
    pub after: String,
}

/// A key's newest version, and its version at the chosen time.
struct KeyHistory {
    now: Box<Version>,
    then: Option<Box<Version>>,
    /// The key was later written without versioning, which may have replaced its version at that time.
    has_gap: bool,
}

impl KeyHistory {
    /// Versions arrive newest first.
    fn add(&mut self, version: Box<Version>, at_ms: u64) {
        self.has_gap |= version.is_null && version.modified_ms > at_ms;
        if self.then.is_none() && version.modified_ms <= at_ms {
            self.then = Some(version);
        }
    }

    fn object_then(&self) -> Option<&Version> {
        self.then
            .as_deref()
            .filter(|version| !version.is_delete_marker)
    }
}

#[derive(Default)]
struct HistoryPage {
    keys: Vec<KeyHistory>,
    folders: Vec<Bytes>,
    /// The key or folder after which the next page starts.
    after: Option<Bytes>,
}

impl PointInTime {
    /// Policies see the parameters of the equivalent S3 requests, not those of the admin API.
    fn caller(caller: &Caller) -> Caller {
        caller.saying(CallParams::default())
    }

    /// Returns the bucket, and the same bucket authorized for the listing.
    async fn open<'a>(
        &self,
        ctx: &'a OpContext,
        caller: &'a Caller,
        delimiter: Option<&str>,
    ) -> Result<(ResolvedBucket<'a>, AuthorizedBucket<'a>), OpError> {
        let bucket = authorize::find(ctx, caller, &self.bucket).await?;
        let parameters = [
            ("prefix", Some(self.prefix.clone())),
            ("delimiter", delimiter.map(str::to_owned)),
        ];
        let listing = bucket
            .clone()
            .overriding(parameters)
            .open(Action::ListBucketVersions, None)?;
        Ok((bucket, listing))
    }

    fn listing(&self, max: u32) -> ListRequest {
        ListRequest {
            prefix: self.prefix.clone().into(),
            after: self.after.clone().into(),
            max,
            versions: true,
            ..ListRequest::default()
        }
    }
}

/// Reads one page of versions, and then as many more as its last key needs.
async fn read_page(
    bucket: &AuthorizedBucket<'_>,
    request: ListRequest,
    at_ms: u64,
) -> Result<HistoryPage, OpError> {
    let failed = |error| OpError::kv(error, &bucket.name, "");
    let scanned = bucket
        .store()
        .scan_bounded(bucket, request.clone())
        .await
        .map_err(failed)?;
    let (mut page, mut last_version) = (HistoryPage::default(), None);
    for item in scanned.items {
        match item {
            ListItem::Prefix(folder) => {
                (page.after, last_version) = (Some(folder.clone()), None);
                page.folders.push(folder);
            }
            ListItem::Version(version) => {
                (page.after, last_version) = (Some(version.key.clone()), Some(version.id));
                let known = page.keys.pop_if(|last| last.now.key == version.key);
                let mut history = known.unwrap_or_else(|| KeyHistory {
                    now: version.clone(),
                    then: None,
                    has_gap: false,
                });
                history.add(version, at_ms);
                page.keys.push(history);
            }
        }
    }
    if scanned.next.is_none() {
        return Ok(HistoryPage {
            after: None,
            ..page
        });
    }
    while let Some(history) = page.keys.last_mut()
        && history.then.is_none()
        && last_version.is_some()
    {
        let key = history.now.key.clone();
        let older = ListRequest {
            prefix: key.clone(),
            after: key.clone(),
            after_version: last_version.take(),
            max: FULL_PAGE,
            ..request.clone()
        };
        for item in bucket
            .store()
            .scan_bounded(bucket, older)
            .await
            .map_err(failed)?
            .items
        {
            if let ListItem::Version(version) = item
                && version.key == key
            {
                last_version = Some(version.id);
                history.add(version, at_ms);
            }
        }
    }
    Ok(page)
}
