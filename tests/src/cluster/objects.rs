//! Writes and reads the objects of a simulation: whole, in chunks, and as multipart uploads.
//!
//! Always true: an object consists of its value in digits, repeated, so its data identifies the
//! value.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use minikv_base::env::clock;
use minikv_base::types::content::Content;
use minikv_cluster::kv::{
    Bucket, Completed, Conditions, Kv, KvError, ListItem, ListRequest, NewContent, NewPart,
    NewVersion, Refusal, StageWriter, UploadId, Version, Written,
};

use super::history::Value;

/// Whether the object is written in chunks.
pub fn is_large(value: Value) -> bool {
    value.is_multiple_of(5)
}

/// The bytes of the object.
pub fn content(value: Value) -> Bytes {
    let any = value.wrapping_mul(0x9e37_79b9) >> 7;
    let len = match is_large(value) {
        true => (9 << 10) + any % (190 << 10),
        false => 20 + any % 1500,
    };
    let text = format!("{value}.");
    Bytes::from(text.repeat((len as usize).div_ceil(text.len()))).slice(..len as usize)
}

/// Whether a client of the storm lets a body of this length go straight to the drives.
pub(super) fn may_be_direct(len: usize) -> bool {
    !len.is_multiple_of(3)
}

/// Writes an object through the log.
pub async fn put_bytes(
    kv: &Kv,
    bucket: &Bucket,
    key: Bytes,
    bytes: Bytes,
    etag: &str,
) -> Result<(), KvError> {
    let put = put_with(kv, bucket, key, bytes, etag, Conditions::default(), false);
    put.await.map(drop)
}

/// Writes an object, straight to the drives if it is large.
pub async fn put_direct(
    kv: &Kv,
    bucket: &Bucket,
    key: Bytes,
    bytes: Bytes,
    etag: &str,
) -> Result<(), KvError> {
    let put = put_with(kv, bucket, key, bytes, etag, Conditions::default(), true);
    put.await.map(drop)
}

/// Writes an object if the conditions hold, in chunks if it is large.
pub(super) async fn put_if(
    kv: &Kv,
    bucket: &Bucket,
    key: Bytes,
    bytes: Bytes,
    etag: &str,
    conditions: Conditions,
) -> Result<Written, KvError> {
    let is_direct = may_be_direct(bytes.len());
    // On some nodes of some seeds.
    if bytes.len().is_multiple_of(97) {
        kv.expect_uploads(std::time::Duration::from_secs(20));
    }
    put_with(kv, bucket, key, bytes, etag, conditions, is_direct).await
}

async fn put_with(
    kv: &Kv,
    bucket: &Bucket,
    key: Bytes,
    bytes: Bytes,
    etag: &str,
    conditions: Conditions,
    is_direct: bool,
) -> Result<Written, KvError> {
    let new = NewVersion {
        etag: etag.to_owned(),
        size: bytes.len() as u64,
        ..NewVersion::default()
    };
    let content = send(kv, bucket, &key, bytes, &conditions, is_direct).await?;
    kv.put(bucket, key, new, content, conditions).await
}

pub(super) async fn open_stage(
    kv: &Kv,
    bucket: &Bucket,
    key: &Bytes,
    len: usize,
    conditions: &Conditions,
    is_direct: bool,
) -> Result<StageWriter, KvError> {
    let (key, declared) = (key.clone(), Some(len as u64));
    if is_direct {
        kv.open_direct_stage(bucket, key, declared, conditions)
            .await
    } else {
        kv.open_stage(bucket, key, declared, conditions).await
    }
}

/// Sends the chunks of a large body. A small body is sent inline with the write.
pub(super) async fn send(
    kv: &Kv,
    bucket: &Bucket,
    key: &Bytes,
    bytes: Bytes,
    conditions: &Conditions,
    is_direct: bool,
) -> Result<NewContent, KvError> {
    if bytes.len() <= kv.inline_limit() {
        return Ok(NewContent::Inline(bytes));
    }
    let stage = open_stage(kv, bucket, key, bytes.len(), conditions, is_direct);
    // Before the claim the object does not exist, whatever happened to the stage.
    let stage = stage.await.map_err(not_started)?;
    fill(stage, bytes).await.map_err(not_started)
}

/// Writes a body under a stage.
pub(super) async fn fill(mut stage: StageWriter, mut bytes: Bytes) -> Result<NewContent, KvError> {
    // Write in pieces, as they would arrive from a socket.
    while !bytes.is_empty() {
        stage.write(bytes.split_to(bytes.len().min(20_000))).await?;
    }
    Ok(NewContent::Staged(stage.finish().await?))
}

/// Writes an object as a multipart upload of two parts.
pub async fn put_in_parts(
    kv: &Kv,
    bucket: &Bucket,
    key: Bytes,
    bytes: Bytes,
    etag: &str,
) -> Result<(), KvError> {
    let size = bytes.len() as u64;
    let created = kv.create_upload(bucket, key.clone(), Bytes::new(), Default::default());
    let upload = created.await.map_err(not_started)?.id;
    let parts = [
        bytes.slice(..bytes.len() / 3),
        bytes.slice(bytes.len() / 3..),
    ];
    for (number, part) in (1..).zip(parts) {
        put_part(kv, bucket, &key, upload, number, part).await?;
    }
    let parts = kv.parts(bucket, &key, upload, 0, 10).await;
    let counter = parts.map_err(not_started)?.counter;
    let new = NewVersion {
        etag: etag.to_owned(),
        size,
        ..NewVersion::default()
    };
    let conditions = Conditions::default();
    let completed = kv.complete_upload(bucket, key, upload, counter, &[1, 2], new, conditions);
    match completed.await? {
        Completed::Done { .. } => Ok(()),
        Completed::PartsChanged => Err(KvError::Unavailable("parts changed".to_owned())),
    }
}

/// Begins a multipart upload, and leaves it open with one part.
pub(super) async fn leave_upload(
    kv: &Kv,
    bucket: &Bucket,
    key: Bytes,
    part: Bytes,
) -> Result<(), KvError> {
    let created = kv.create_upload(bucket, key.clone(), Bytes::new(), Default::default());
    let upload = created.await.map_err(not_started)?.id;
    put_part(kv, bucket, &key, upload, 1, part).await
}

/// An error means that the object does not exist, whatever happened to the part.
async fn put_part(
    kv: &Kv,
    bucket: &Bucket,
    key: &Bytes,
    upload: UploadId,
    number: u32,
    part: Bytes,
) -> Result<(), KvError> {
    let new = NewPart {
        etag: format!("part-{number}"),
        size: part.len() as u64,
        meta: Bytes::new(),
    };
    let content = match part.len() <= kv.inline_limit() {
        true => NewContent::Inline(part),
        false => {
            let declared = Some(part.len() as u64);
            let stage = if may_be_direct(part.len()) {
                kv.open_direct_part_stage(bucket, key.clone(), upload, declared)
                    .await
            } else {
                kv.open_part_stage(bucket, key.clone(), upload, declared)
                    .await
            };
            let stage = stage.map_err(not_started)?;
            fill(stage, part).await.map_err(not_started)?
        }
    };
    let put = kv.put_part(bucket, key.clone(), upload, number, new, content);
    put.await.map(drop).map_err(not_started)
}

pub(super) const CUT_OFF: &str = "cut off after ";

/// Reads the whole content of a version, pausing after each piece if `slowly`. Returns `None` if
/// the version was overwritten after the lookup, so that its data may be gone.
pub async fn read_all(kv: &Kv, version: &Version, slowly: bool) -> Result<Option<Bytes>, KvError> {
    match kv.inline_content(version).await {
        Err(KvError::Refused(Refusal::NoSuchVersion)) => return Ok(None),
        Ok(Some(bytes)) => return Ok(Some(bytes)),
        other => _ = other?,
    }
    let mut read = BytesMut::new();
    let mut pieces = kv.content(version, 0..version.new.size);
    while let Some(piece) = pieces.next().await {
        match piece {
            Ok(piece) => read.extend_from_slice(&piece),
            // The parts were deleted before the first one was looked up. Chunks that were looked up stay for a while.
            Err(KvError::Refused(Refusal::NoSuchVersion))
                if read.is_empty() && matches!(version.content, Content::Upload { .. }) =>
            {
                return Ok(None);
            }
            Err(KvError::Refused(why)) => {
                let what = format!("{CUT_OFF}{} bytes: {why}", read.len());
                return Err(KvError::Damaged(what));
            }
            Err(error) => return Err(error),
        }
        if slowly {
            clock::sleep(Duration::from_millis(600)).await;
        }
    }
    Ok(Some(read.freeze()))
}

/// All objects of a bucket, page by page: key, ETag, size.
pub async fn list(kv: &Kv, bucket: &Bucket) -> Result<Vec<(Bytes, String, u64)>, KvError> {
    let mut found = Vec::new();
    let mut after = Bytes::new();
    loop {
        let page = kv.list(
            bucket,
            ListRequest {
                after: after.clone(),
                max: 5,
                ..ListRequest::default()
            },
        );
        let page = page.await?;
        for item in page.items {
            if let ListItem::Version(version) = item {
                found.push((version.key, version.new.etag, version.new.size));
            }
        }
        match page.resume {
            Some(point) if page.truncated => after = point.after,
            _ => return Ok(found),
        }
    }
}

/// Maps an error that occurred before the request was sent, when nothing can have changed.
pub(super) fn not_started(error: KvError) -> KvError {
    match error {
        KvError::Unknown(why) | KvError::Damaged(why) => KvError::Unavailable(why),
        other => other,
    }
}
