//! ListObjects and ListObjectsV2: keys of a bucket, rolled up at a delimiter.

use bytes::Bytes;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::object::checksum::{Algorithm, ChecksumKind};
use minikv_model::object::listing::PageSize;
use minikv_model::object::moving::{ListingKind, MergedListing};
use minikv_model::object::token::ListingScope;

use crate::ops::list_details::{ListedDetails, details_of};
use crate::ops::version::listed_record_of;
use crate::ops::{OpContext, OpError, authorize};
use crate::store::{ListItem, ListRequest};
use crate::tenancy::bucket::BucketRef;
use crate::tenancy::request_memory::MemoryNeed;

/// Each scan passes up to a million delete markers.
const MAX_V1_SCANS: usize = 100;

/// Where a page starts.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Start {
    /// At the beginning.
    #[default]
    Beginning,
    /// After this name (`start-after`, `marker`).
    After(String),
    /// Where the previous page ended (`continuation-token`).
    Token(String),
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ListObjects {
    pub bucket: BucketRef,
    /// Only keys that start with this.
    pub prefix: String,
    /// Keys are rolled up at the first occurrence of this after the prefix. Empty disables rollup.
    pub delimiter: String,
    /// Where the page starts.
    pub start: Start,
    /// `max-keys`.
    pub max: Option<i32>,
    /// Includes metadata and tags.
    pub with_details: bool,
}

/// A key in the response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObjectLine {
    pub key: Bytes,
    /// Without quotes.
    pub etag: String,
    pub size: u64,
    /// Ms since 1970.
    pub modified_ms: u64,
    pub checksum: Option<(Algorithm, ChecksumKind)>,
    /// The owner's canonical ID. `None` means the bucket owner.
    pub owner: Option<Bytes>,
    pub storage_class: Bytes,
    pub details: Option<Box<ListedDetails>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObjectsReply {
    /// The requested page size, capped at 1000.
    pub max: u32,
    /// Canonical id of the bucket's owner.
    pub owner: String,
    /// Sorted.
    pub objects: Vec<ObjectLine>,
    /// Sorted.
    pub prefixes: Vec<Bytes>,
    /// More results follow.
    pub truncated: bool,
    /// For the next page of V2.
    pub next_token: Option<String>,
    /// For the next page of V1.
    pub next_marker: Option<String>,
}

/// Converts a key to text. Keys in the store are valid UTF-8, because every write checks them.
pub(super) fn text(name: &Bytes) -> String {
    String::from_utf8_lossy(name).into_owned()
}

/// The page size of a listing.
pub(super) fn page_size(name: &'static str, asked: Option<i32>) -> Result<PageSize, OpError> {
    let negative = || {
        OpError::argument(
            name,
            format!("Argument {name} must be an integer between 0 and 2147483647"),
        )
    };
    PageSize::new(asked).ok_or_else(negative)
}

/// A truncated page is never empty, so its last name can serve as the marker. s3cmd takes an empty page
/// for the last one, even if it has a `NextMarker`.
pub async fn list_objects(
    ctx: &OpContext,
    caller: &Caller,
    request: ListObjects,
) -> Result<ObjectsReply, OpError> {
    list(ctx, caller, request, false).await
}

/// A truncated page may be empty. Only its token tells where to continue.
pub async fn list_objects_v2(
    ctx: &OpContext,
    caller: &Caller,
    request: ListObjects,
) -> Result<ObjectsReply, OpError> {
    list(ctx, caller, request, true).await
}

async fn list(
    ctx: &OpContext,
    caller: &Caller,
    request: ListObjects,
    may_be_empty: bool,
) -> Result<ObjectsReply, OpError> {
    let bucket =
        authorize::open_while_moving(ctx, caller, Action::ListBucket, &request.bucket).await?;
    let page = page_size("max-keys", request.max)?;
    MemoryNeed::listing(page.lines.into()).reserve().await?;
    let listing = ListingScope {
        purpose: "objects",
        bucket: bucket.id.0,
        prefix: &request.prefix,
        delimiter: &request.delimiter,
    };
    // Older versions must reject the token of a hidden key, because they would skip its whole prefix.
    let hidden = ListingScope {
        purpose: "objects-after-hidden",
        ..listing
    };
    let (after, after_hidden) = match request.start {
        Start::Beginning => (Bytes::new(), false),
        Start::After(name) => (name.into(), false),
        Start::Token(token) => match ctx.tokens().open(listing, &token) {
            Some(after) => (after.into(), false),
            None => (
                ctx.tokens()
                    .open(hidden, &token)
                    .ok_or(OpError::Token)?
                    .into(),
                true,
            ),
        },
    };
    let mut reply = ObjectsReply {
        max: page.asked,
        owner: bucket.owner.clone(),
        objects: Vec::new(),
        prefixes: Vec::new(),
        truncated: false,
        next_token: None,
        next_marker: None,
    };
    let merged = || MergedListing {
        kind: if may_be_empty {
            ListingKind::ObjectsV2
        } else {
            ListingKind::Objects
        },
        bucket_id: bucket.id.0,
        owner: bucket.owner.clone(),
        prefix: request.prefix.clone(),
        delimiter: request.delimiter.clone(),
        after: text(&after),
        after_version: None,
        max: page.lines as usize,
        with_details: request.with_details,
    };
    if page.lines == 0 || bucket.omits_entries(merged)? {
        return Ok(reply);
    }
    let scan = ListRequest {
        prefix: request.prefix.clone().into(),
        delimiter: request.delimiter.clone().into(),
        after,
        after_hidden,
        max: page.lines,
        ..ListRequest::default()
    };
    let scans = if may_be_empty { 1 } else { MAX_V1_SCANS };
    let scanned = bucket
        .store()
        .scan_at_most(&bucket, scan, scans)
        .await
        .map_err(|error| OpError::kv(error, &bucket.name, ""))?;
    if !may_be_empty && scanned.items.is_empty() && scanned.next.is_some() {
        return Err(OpError::Request(format!(
            "ListObjects cannot skip more than {MAX_V1_SCANS} million delete markers in a row; use ListObjectsV2, or remove them with a lifecycle rule"
        )));
    }
    reply.objects.reserve(scanned.items.len());
    for item in scanned.items {
        match item {
            ListItem::Prefix(prefix) => reply.prefixes.push(prefix),
            ListItem::Version(version) => {
                let record = listed_record_of(&bucket, &version)?;
                let details = request.with_details.then(|| details_of(&bucket, &version));
                reply.objects.push(ObjectLine {
                    details: details.transpose()?,
                    key: version.key,
                    etag: version.new.etag,
                    size: record.size(version.new.size),
                    modified_ms: version.modified_ms,
                    storage_class: record.storage_class(),
                    checksum: record.checksum,
                    owner: bucket.effective_owner(record.owner),
                });
            }
        }
    }
    if let Some(next) = scanned.next {
        reply.truncated = true;
        let scope = if next.after_hidden { hidden } else { listing };
        reply.next_token = Some(ctx.tokens().seal(scope, &next.after));
        reply.next_marker = Some(text(&next.after));
    }
    Ok(reply)
}
