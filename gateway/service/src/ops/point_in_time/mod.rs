//! A versioned bucket as it was at an earlier time or in a snapshot: browsing it (`browse`) and restoring
//! it (`rewind`).
//!
//! The state of a key at a time is its newest remaining version that is not newer than that time.
//!
//! Always true: a page of a snapshot is used only if the snapshot still exists after it was listed.

mod browse;
mod rewind;

pub use browse::{PastFolder, PastObject, browse_past};
use bytes::Bytes;
use minikv_cluster::kv::snapshots::{SnapshotError, SnapshotView};
use minikv_model::auth::caller::{CallParams, Caller};
use minikv_model::auth::permit::Action;
pub use rewind::{RewindAction, RewindChange, RewindStep, rewind};

use crate::ops::authorize::{self, AuthorizedBucket, ResolvedBucket};
use crate::ops::bucket_snapshots::{ListedSnapshot, SnapshotOpError};
use crate::ops::{OpContext, OpError};
use crate::store::{ListItem, ListRequest, Version};
use crate::tenancy::bucket::BucketRef;

const FULL_PAGE: u32 = 1_000;

pub struct PastQuery {
    pub bucket: BucketRef,
    pub prefix: String,
    pub at: PastMoment,
    /// `after` of the previous page or step. Empty for the first.
    pub after: String,
}

pub enum PastMoment {
    /// Milliseconds since 1970.
    Time(u64),
    Snapshot {
        name: String,
        /// Required after the first page, because the name may have been reused since.
        id: Option<String>,
    },
}

/// Separates the versions up to a moment from the later ones.
enum HistoryCut {
    Time(u64),
    Snapshot(SnapshotView),
}

impl HistoryCut {
    /// The earliest time that a change after the cut can have.
    fn later_ms(&self) -> u64 {
        match self {
            HistoryCut::Time(at_ms) => at_ms.saturating_add(1),
            HistoryCut::Snapshot(view) => view.snapshot.created_ms,
        }
    }

    /// Call it after listing. If the snapshot is gone, a key may only seem to be absent from it.
    async fn confirm(&self, bucket: &AuthorizedBucket<'_>) -> Result<(), SnapshotOpError> {
        let HistoryCut::Snapshot(view) = self else {
            return Ok(());
        };
        let confirmed = bucket.store().kv().confirm_snapshot(view).await;
        confirmed.map_err(|error| SnapshotOpError::new(error, &bucket.name, &view.snapshot.name))
    }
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
    fn add(&mut self, version: Box<Version>, cut: &HistoryCut) {
        let is_included = match cut {
            HistoryCut::Time(at_ms) => {
                self.has_gap |= version.is_null && version.modified_ms > *at_ms;
                version.modified_ms <= *at_ms
            }
            HistoryCut::Snapshot(view) => view.includes(&version),
        };
        if self.then.is_none() && is_included {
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

impl PastQuery {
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

    async fn cut(&self, bucket: &AuthorizedBucket<'_>) -> Result<HistoryCut, SnapshotOpError> {
        let (name, id) = match &self.at {
            PastMoment::Time(at_ms) => return Ok(HistoryCut::Time(*at_ms)),
            PastMoment::Snapshot { id: None, .. } if !self.after.is_empty() => {
                return Err(OpError::argument("id", "`after` requires the snapshot's `id`").into());
            }
            PastMoment::Snapshot { name, id } => (name, id.as_ref()),
        };
        let failed = |error| SnapshotOpError::new(error, &bucket.name, name);
        let view = bucket
            .store()
            .kv()
            .open_snapshot(bucket.id, name)
            .await
            .map_err(failed)?;
        if id.is_some_and(|id| *id != ListedSnapshot::from(&view.snapshot).id) {
            return Err(failed(SnapshotError::NotFound));
        }
        Ok(HistoryCut::Snapshot(view))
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
    cut: &HistoryCut,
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
                history.add(version, cut);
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
                history.add(version, cut);
            }
        }
    }
    Ok(page)
}
