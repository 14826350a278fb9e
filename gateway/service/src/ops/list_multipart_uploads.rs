//! ListMultipartUploads: the open uploads of a bucket.

use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::object::checksum::{Algorithm, ChecksumKind};
use minikv_model::object::labels::Labels;
use minikv_model::object::record::UploadRecord;

use crate::ops::list_objects::{page_size, text};
use crate::ops::{OpContext, OpError, authorize};
use crate::store::{UploadId, UploadsItem, UploadsRequest};
use crate::tenancy::bucket::BucketRef;
use crate::tenancy::request_memory::MemoryNeed;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ListUploads {
    pub bucket: BucketRef,
    /// Only keys that start with this.
    pub prefix: String,
    /// Keys are rolled up at the first occurrence of this after the prefix. Empty disables rollup.
    pub delimiter: String,
    /// `key-marker`.
    pub key_marker: Option<String>,
    /// `upload-id-marker`; ignored without a key marker.
    pub upload_marker: Option<String>,
    /// `max-uploads`.
    pub max: Option<i32>,
}

/// An upload in the response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UploadLine {
    pub key: String,
    pub upload: String,
    /// Ms since 1970.
    pub created_ms: u64,
    /// Canonical ID of the user who created the upload.
    pub owner: String,
    /// The labels of the resulting object.
    pub labels: Labels,
    /// `None` unless the client specified an algorithm.
    pub checksum: Option<(Algorithm, ChecksumKind)>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UploadsReply {
    /// The requested page size, capped at 1000.
    pub max: u32,
    /// Sorted.
    pub uploads: Vec<UploadLine>,
    /// Sorted.
    pub prefixes: Vec<String>,
    /// Key and upload after which the next page starts.
    pub next: Option<(String, String)>,
}

pub async fn list_multipart_uploads(
    ctx: &OpContext,
    caller: &Caller,
    request: ListUploads,
) -> Result<UploadsReply, OpError> {
    let bucket = authorize::open(
        ctx,
        caller,
        Action::ListBucketMultipartUploads,
        &request.bucket,
        None,
    )
    .await?;
    let page = page_size("max-uploads", request.max)?;
    MemoryNeed::listing(page.lines.into()).reserve().await?;
    let mut reply = UploadsReply {
        max: page.asked,
        uploads: Vec::new(),
        prefixes: Vec::new(),
        next: None,
    };
    if page.lines == 0 {
        return Ok(reply);
    }
    let key_marker = request.key_marker.unwrap_or_default();
    let upload_marker = request
        .upload_marker
        .filter(|marker| !marker.is_empty() && !key_marker.is_empty());
    let after_upload = match upload_marker {
        None => None,
        Some(marker) => Some(
            UploadId::parse(&marker)
                .ok_or_else(|| OpError::argument("upload-id-marker", "Invalid uploadId marker"))?,
        ),
    };
    let scan = UploadsRequest {
        prefix: request.prefix.into(),
        delimiter: request.delimiter.into(),
        after: key_marker.into(),
        after_upload,
        max: page.lines,
    };
    let scanned = bucket
        .store()
        .scan_uploads(&bucket, scan)
        .await
        .map_err(|error| OpError::kv(error, &bucket.name, ""))?;
    let mut last = None;
    for item in scanned.items {
        match item {
            UploadsItem::Prefix(prefix) => {
                last = Some((text(&prefix), String::new()));
                reply.prefixes.push(text(&prefix));
            }
            UploadsItem::Upload(upload) => {
                let (key, id) = (text(&upload.key), upload.id.to_string());
                last = Some((key.clone(), id.clone()));
                let record =
                    UploadRecord::decode(&upload.meta).map_err(|error| OpError::Damaged {
                        object: format!("upload {id} of {}/{key}", bucket.name),
                        what: error.to_string(),
                    })?;
                reply.uploads.push(UploadLine {
                    key,
                    upload: id,
                    created_ms: upload.created_ms,
                    labels: record.object.labels,
                    owner: record.object.owner.unwrap_or_else(|| bucket.owner.clone()),
                    checksum: record.named.then_some((record.algorithm, record.kind)),
                });
            }
        }
    }
    reply.next = last.filter(|_| scanned.truncated);
    Ok(reply)
}
