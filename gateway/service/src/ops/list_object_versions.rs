//! ListObjectVersions: every version and delete marker, newest first within a key. On a bucket without versioning each
//! object is its own version `null`.

use bytes::Bytes;
use minikv_base::ids::VShard;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::object::checksum::{Algorithm, ChecksumKind};
use minikv_model::object::moving::{ListingKind, MergedListing};

use crate::ops::authorize::AuthorizedBucket;
use crate::ops::imported::ImportFacts;
use crate::ops::list_details::{ListedDetails, details_of};
use crate::ops::list_objects::{page_size, text};
use crate::ops::version::listed_record_of;
use crate::ops::{OpContext, OpError, VersionName, authorize};
use crate::store::{ListItem, ListRequest, VersionId, VersionSelector, Versioning};
use crate::tenancy::bucket::BucketRef;
use crate::tenancy::request_memory::MemoryNeed;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ListVersions {
    pub bucket: BucketRef,
    /// Only keys that start with this.
    pub prefix: String,
    /// Keys are rolled up at the first occurrence of this after the prefix. Empty disables rollup.
    pub delimiter: String,
    /// `key-marker`.
    pub key_marker: Option<String>,
    /// `version-id-marker`.
    pub version_marker: Option<String>,
    /// `max-keys`.
    pub max: Option<i32>,
    /// Includes metadata and tags.
    pub with_details: bool,
}

/// A version in the response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VersionLine {
    pub key: Bytes,
    pub version: VersionName,
    /// The newest of its key.
    pub is_latest: bool,
    /// A delete marker: no ETag, no size.
    pub is_marker: bool,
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
pub struct VersionsReply {
    /// The requested page size, capped at 1000.
    pub max: u32,
    /// Canonical id of the bucket's owner.
    pub owner: String,
    /// Sorted.
    pub versions: Vec<VersionLine>,
    /// Sorted.
    pub prefixes: Vec<Bytes>,
    /// The key and version after which the next page starts. In a versioned bucket, a null version
    /// is identified by its ID rather than by `null`, because `null` would no longer resolve if the
    /// version were deleted before the next page is requested. The same applies to a preserved ID.
    pub next: Option<(String, Option<VersionName>)>,
}

pub async fn list_object_versions(
    ctx: &OpContext,
    caller: &Caller,
    request: ListVersions,
) -> Result<VersionsReply, OpError> {
    Ok(list_versions_with_imports(ctx, caller, request).await?.0)
}

/// Also returns what each listed version has from an import.
pub async fn list_versions_with_imports(
    ctx: &OpContext,
    caller: &Caller,
    request: ListVersions,
) -> Result<(VersionsReply, Vec<Option<Box<ImportFacts>>>), OpError> {
    let bucket =
        authorize::open_while_moving(ctx, caller, Action::ListBucketVersions, &request.bucket)
            .await?;
    let page = page_size("max-keys", request.max)?;
    MemoryNeed::listing(page.lines.into()).reserve().await?;
    let mut reply = VersionsReply {
        max: page.asked,
        owner: bucket.owner.clone(),
        versions: Vec::new(),
        prefixes: Vec::new(),
        next: None,
    };
    if page.lines == 0 {
        return Ok((reply, Vec::new()));
    }
    let key_marker = request.key_marker.unwrap_or_default();
    let version_marker = request
        .version_marker
        .as_deref()
        .filter(|marker| !marker.is_empty());
    if version_marker.is_some() && key_marker.is_empty() {
        return Err(OpError::argument(
            "version-id-marker",
            "A version-id marker cannot be specified without a key marker.",
        ));
    }
    let merged = || MergedListing {
        kind: ListingKind::Versions,
        bucket_id: bucket.id.0,
        owner: bucket.owner.clone(),
        prefix: request.prefix.clone(),
        delimiter: request.delimiter.clone(),
        after: key_marker.clone(),
        after_version: version_marker.map(str::to_owned),
        max: page.lines as usize,
        with_details: request.with_details,
    };
    if bucket.omits_entries(merged)? {
        return Ok((reply, Vec::new()));
    }
    let after_version = match version_marker {
        Some(marker) => resolve_marker(&bucket, &key_marker, marker).await?,
        None => None,
    };
    let scan = ListRequest {
        prefix: request.prefix.into(),
        delimiter: request.delimiter.into(),
        after: key_marker.into(),
        after_version,
        max: page.lines,
        versions: true,
        ..ListRequest::default()
    };
    let scanned = bucket
        .store()
        .scan_bounded(&bucket, scan)
        .await
        .map_err(|error| OpError::kv(error, &bucket.name, ""))?;
    let (mut last, mut imports) = (None, Vec::with_capacity(scanned.items.len()));
    for item in scanned.items {
        match item {
            ListItem::Prefix(prefix) => {
                last = Some((text(&prefix), None));
                reply.prefixes.push(prefix);
            }
            ListItem::Version(version) => {
                let name = VersionName::of(version.id, version.is_null);
                let record = listed_record_of(&bucket, &version)?;
                let alone = version.is_null && bucket.versioning == Versioning::Off;
                let version_name = VersionName::of(version.id, alone);
                last = Some((text(&version.key), Some(version_name)));
                let details = request.with_details.then(|| details_of(&bucket, &version));
                imports.push(ImportFacts::from_version(&version));
                reply.versions.push(VersionLine {
                    details: details.transpose()?,
                    key: version.key,
                    version: name,
                    is_latest: version.is_latest,
                    is_marker: version.is_delete_marker,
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
    reply.next = last.filter(|_| scanned.next.is_some());
    Ok((reply, imports))
}

/// The internal ID after which the listing resumes. `None` resumes after the whole key.
async fn resolve_marker(
    bucket: &AuthorizedBucket<'_>,
    key: &str,
    marker: &str,
) -> Result<Option<VersionId>, OpError> {
    let look_up = |which: VersionSelector| async move {
        let found = bucket.store().version(bucket, key.as_bytes(), &which).await;
        found.map_err(|error| OpError::kv(error, &bucket.name, key))
    };
    let which = VersionName::select(Some(marker))?;
    let found = look_up(which.clone()).await?.map(|version| version.id);
    if found.is_some() || which == VersionSelector::Null {
        return Ok(found);
    }
    if let Some(id) = VersionId::parse(marker) {
        // Only an ID of the key's own shard still has a position after its version is deleted.
        if id.open(VShard::of(bucket.id, key.as_bytes())).is_some() {
            return Ok(Some(id));
        }
        if look_up(VersionSelector::Current).await?.is_none() {
            return Ok(None);
        }
    }
    let message =
        "The key has no version with this ID. Use the NextVersionIdMarker of the previous page.";
    Err(OpError::argument("version-id-marker", message))
}
