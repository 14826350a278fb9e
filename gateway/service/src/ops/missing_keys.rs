//! Searches object versions, incomplete uploads and stored secrets for one whose master key is not in the key ring.
//!
//! Always true: only metadata is read, and a key that the KMS has not decrypted counts as present.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_base::env::clock;
use minikv_base::types::{Bucket, ListItem, ListPoint, ListRequest, UploadsItem, UploadsRequest};
use minikv_cluster::directory::tables;
use minikv_cluster::kv::{Kv, KvError, SharedTable};
use minikv_model::object::encryption::Guard;
use minikv_model::object::encryption::keys::MasterKeyId;
use minikv_model::object::encryption::stored_ring::StoredRing;
use minikv_model::object::record::{ObjectRecord, UploadRecord};
use minikv_proto::row;
use minikv_state::{identity, keys};
use prost::Message;

use crate::tenancy::identity::rows::KINDS_WITH_SECRETS;
use crate::tenancy::identity::sealed::master_keys_of_row;
use crate::tenancy::paging::TableReader;

/// The job that fails while stored data needs a key that the key ring lacks.
pub const KEY_CHECK_JOB: &str = "master-keys";
const PAGE_SIZE: u32 = 1_000;
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SearchDepth {
    All,
    /// Only the first page of each bucket.
    Sample,
}

/// A master key, and a description of something that needs it.
type Found = Option<(MasterKeyId, String)>;

const TABLES_WITH_SECRETS: [SharedTable; 2] = [SharedTable::Targets, SharedTable::Sites];

pub fn find<'a>(
    kv: &'a Kv,
    ring: &'a StoredRing,
    depth: SearchDepth,
) -> BoxFuture<'a, Result<Found, KvError>> {
    Box::pin(async move {
        if let Some(found) = in_secrets(kv, ring).await? {
            return Ok(Some(found));
        }
        for bucket in kv.all_buckets().await? {
            if let Some(found) = in_versions(kv, &bucket, depth, ring).await? {
                return Ok(Some(found));
            }
            if let Some(found) = in_uploads(kv, &bucket, depth, ring).await? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    })
}

/// Like `find`, for a row of a store that is not running. No key would make an invalid row readable.
pub fn in_row(ring: &StoredRing, key: &[u8], row: &[u8]) -> Found {
    let (name, record, kind) = if let Some((_, name)) = keys::parse_current(key) {
        let meta = row::Current::decode(row).ok()?.version?.meta;
        (name, ObjectRecord::decode(&meta).ok()?, "object")
    } else if let Some((_, name, _)) = keys::parse_older(key) {
        let meta = row::Version::decode(row).ok()?.meta;
        (name, ObjectRecord::decode(&meta).ok()?, "older version of")
    } else if let Some((_, name, _)) = keys::parse_open_upload(key) {
        let upload = UploadRecord::decode(&row::OpenUpload::decode(row).ok()?.meta).ok()?;
        (name, upload.object, "incomplete upload of")
    } else if key.starts_with(&keys::DIRECTORY_SPACE.to_be_bytes()) {
        let kinds = KINDS_WITH_SECRETS.map(|kind| keys::opaque(identity::TABLE, &[kind]));
        let whole = TABLES_WITH_SECRETS.map(|table| keys::opaque(tables::number(table), &[]));
        let mut prefixes = kinds.iter().chain(&whole);
        let name = prefixes.find_map(|prefix| key.strip_prefix(&prefix[..]))?;
        return in_secret(ring, name, &row::Opaque::decode(row).ok()?.value);
    } else {
        return None;
    };
    let id = missing_key(ring, &record)?;
    Some((id, format!("the {kind} {}", String::from_utf8_lossy(&name))))
}

fn missing_key(ring: &StoredRing, record: &ObjectRecord) -> Option<MasterKeyId> {
    let id = match record.guard()? {
        Guard::S3 { master } => *master,
        Guard::Kms(kms) => kms.master,
        Guard::Customer => return None,
    };
    (!ring.has_key(id)).then_some(id)
}

fn in_secret(ring: &StoredRing, name: &[u8], row: &[u8]) -> Found {
    let id = master_keys_of_row(row).find(|id| !ring.has_key(*id))?;
    let name = String::from_utf8_lossy(name);
    Some((id, format!("the stored secret of {name}")))
}

async fn in_secrets(kv: &Kv, ring: &StoredRing) -> Result<Found, KvError> {
    let search = |rows: &[(Bytes, Bytes)]| {
        rows.iter()
            .find_map(|(name, row)| in_secret(ring, name, row))
    };
    for kind in KINDS_WITH_SECRETS {
        let mut reader = TableReader::unlimited(kv);
        while let Some(rows) = reader
            .read(|view, window| view.kind_page(kind, window))
            .await?
        {
            if let Some(found) = search(&rows) {
                return Ok(Some(found));
            }
        }
    }
    for table in TABLES_WITH_SECRETS {
        if let Some(found) = search(&kv.shared_rows(table).await?) {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

async fn in_versions(
    kv: &Kv,
    bucket: &Bucket,
    depth: SearchDepth,
    ring: &StoredRing,
) -> Result<Found, KvError> {
    let in_item = |item: &ListItem| {
        let ListItem::Version(version) = item else {
            return None;
        };
        // No key would make a version without a valid record readable.
        let id = missing_key(ring, &ObjectRecord::decode(&version.new.meta).ok()?)?;
        let key = String::from_utf8_lossy(&version.key);
        Some((id, format!("the object {}/{key}", bucket.name)))
    };
    let mut from = ListPoint::default();
    let overload = kv.jobs().register_for(KEY_CHECK_JOB, "overload");
    loop {
        let request = ListRequest {
            after: from.after.clone(),
            after_version: from.after_version,
            after_hidden: from.after_hidden,
            max: PAGE_SIZE,
            versions: true,
            ..ListRequest::default()
        };
        let page = match kv.list_bounded(bucket, request).await {
            // Starting again could keep the search of a large, busy store from ever ending.
            Err(error @ KvError::SlowDown(_)) => {
                overload.failed(error);
                clock::sleep(RETRY_DELAY).await;
                continue;
            }
            page => page?,
        };
        overload.succeeded();
        let found = page.items.iter().find_map(in_item);
        match page.resume {
            Some(next) if found.is_none() && depth == SearchDepth::All => {
                from = next;
            }
            _ => return Ok(found),
        }
    }
}

async fn in_uploads(
    kv: &Kv,
    bucket: &Bucket,
    depth: SearchDepth,
    ring: &StoredRing,
) -> Result<Found, KvError> {
    let mut request = UploadsRequest {
        max: PAGE_SIZE,
        ..UploadsRequest::default()
    };
    loop {
        let page = kv.uploads(bucket, request.clone()).await?;
        for item in page.items {
            let UploadsItem::Upload(upload) = item else {
                continue;
            };
            if let Ok(record) = UploadRecord::decode(&upload.meta)
                && let Some(id) = missing_key(ring, &record.object)
            {
                let key = String::from_utf8_lossy(&upload.key);
                let what = format!("the incomplete upload of {}/{key}", bucket.name);
                return Ok(Some((id, what)));
            }
            (request.after, request.after_upload) = (upload.key, Some(upload.id));
        }
        if !page.truncated || depth == SearchDepth::Sample {
            return Ok(None);
        }
    }
}
