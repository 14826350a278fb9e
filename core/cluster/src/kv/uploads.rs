//! Multipart uploads.

use bytes::Bytes;
use minikv_base::types::{
    Bucket, Completed, Conditions, KvError, Lock, NewContent, NewPart, NewVersion, Part, Refusal,
    Upload, UploadId, UploadParts,
};
use minikv_proto::{entry as wire, row};
use minikv_state::apply_result::Done;
use minikv_state::entry::{self, Body};
use minikv_state::read;
use minikv_storage::log::WriteKind;

use super::Kv;
use super::aborted_upload::free_quota;
use super::objects::{ContentClaim, unexpected};
use super::plan::{CommandOutcome, CommandPlan};

fn name(upload: UploadId) -> Result<Bytes, KvError> {
    let name = upload.open().ok_or(Refusal::NoSuchUpload)?;
    Ok(Bytes::copy_from_slice(&name))
}

/// Ascending part numbers as inclusive ranges.
fn ranges(numbers: &[u32]) -> Vec<row::PartRange> {
    let mut ranges: Vec<row::PartRange> = Vec::new();
    for &number in numbers {
        match ranges.last_mut() {
            Some(range) if range.last + 1 == number => range.last = number,
            _ => ranges.push(row::PartRange {
                first: number,
                last: number,
            }),
        }
    }
    ranges
}

impl Kv {
    /// Creates an upload. `lock` applies to the version that CompleteMultipartUpload creates. Fails
    /// with `Refused(NoLock)` if the bucket has no object lock.
    pub async fn create_upload(
        &self,
        bucket: &Bucket,
        key: Bytes,
        meta: Bytes,
        lock: Lock,
    ) -> Result<Upload, KvError> {
        let mut plan = CommandPlan::new(self, bucket, &key)?;
        let created = plan.run(WriteKind::Ordinary, &[], |target| {
            Body::CreateUpload(wire::CreateUpload {
                target: Some(target),
                meta: meta.clone(),
                lock: lock.to_row(),
            })
        });
        let id = match created.await?.done()? {
            Done::Upload(id) => id,
            other => return Err(unexpected(&other)),
        };
        let upload = self.upload(bucket, &key, id).await?;
        // Another client may have guessed the ID and already ended the upload.
        upload.ok_or_else(|| Refusal::NoSuchUpload.into())
    }

    /// An open upload with its metadata. `None`: it was completed or aborted, or never existed.
    pub async fn upload(
        &self,
        bucket: &Bucket,
        key: &[u8],
        id: UploadId,
    ) -> Result<Option<Upload>, KvError> {
        let key = Bytes::copy_from_slice(key);
        let group = self.router().route(bucket.id, &key)?.group;
        let found = group
            .query(|view| read::upload(view, bucket.id, &key, id))
            .await?;
        Ok(found
            .filter(|found| !found.is_completed)
            .map(|found| found.upload))
    }

    /// Adds or replaces a part (1 to 10,000).
    pub async fn put_part(
        &self,
        bucket: &Bucket,
        key: Bytes,
        upload: UploadId,
        number: u32,
        new: NewPart,
        content: NewContent,
    ) -> Result<Part, KvError> {
        let name = name(upload)?;
        let part = NewVersion {
            etag: new.etag,
            size: new.size,
            meta: new.meta,
            tags: Bytes::new(),
            lock: Lock::default(),
            ttl: None,
        };
        let mut claim = ContentClaim::new(self, content)?;
        let mut plan = CommandPlan::new(self, bucket, &key)?;
        let outcome = claim.run(&mut plan, |target, content| {
            Body::ClaimPart(wire::ClaimPart {
                target: Some(target),
                upload: name.clone(),
                number,
                part: entry::new_version(&part),
                content,
            })
        });
        let outcome = outcome.await;
        claim.clean_up(&plan, &outcome);
        match outcome? {
            // Return the part as it was claimed. Another client may have replaced it since.
            Done::PartCounter(_) => Ok(Part {
                number,
                etag: part.etag,
                size: part.size,
                modified_ms: minikv_base::env::clock::cluster_ms(),
                meta: part.meta,
            }),
            other => Err(unexpected(&other)),
        }
    }

    /// Up to `max` parts numbered above `after`, and the upload's counter at that time. Fails with
    /// `Refused(NoSuchUpload)`.
    pub async fn parts(
        &self,
        bucket: &Bucket,
        key: &[u8],
        upload: UploadId,
        after: u32,
        max: u32,
    ) -> Result<UploadParts, KvError> {
        let key = Bytes::copy_from_slice(key);
        let group = self.router().route(bucket.id, &key)?.group;
        let max = max.min(10_000) as usize;
        let parts = group.query(|view| {
            let open = read::upload(view, bucket.id, &key, upload)?;
            if open.is_none_or(|open| open.is_completed) {
                return Ok(None);
            }
            read::parts(view, bucket.id, &key, upload, after, max)
        });
        parts.await?.ok_or_else(|| Refusal::NoSuchUpload.into())
    }

    /// Assembles the listed parts into an object. `parts` is ascending; `counter` comes from the
    /// `parts()` call that the list was checked against. Idempotent: an upload that is already
    /// complete returns the same result, regardless of the counter.
    #[allow(clippy::too_many_arguments)]
    pub async fn complete_upload(
        &self,
        bucket: &Bucket,
        key: Bytes,
        upload: UploadId,
        counter: u64,
        parts: &[u32],
        new: NewVersion,
        conditions: Conditions,
    ) -> Result<Completed, KvError> {
        let name = name(upload)?;
        let ranges = ranges(parts);
        let conditions = entry::conditions(&conditions);
        let mut plan = CommandPlan::new(self, bucket, &key)?;
        let outcome = plan.run(WriteKind::Releasing, &[], |target| {
            Body::CompleteUpload(wire::CompleteUpload {
                target: Some(target),
                conditions: conditions.clone(),
                upload: name.clone(),
                counter,
                parts: ranges.clone(),
                version: entry::new_version(&new),
            })
        });
        match outcome.await? {
            CommandOutcome::Done(Done::Completed(completed)) => Ok(Completed::Done {
                written: completed.written,
                etag: completed.etag,
                size: completed.size,
            }),
            CommandOutcome::PartsChanged => Ok(Completed::PartsChanged),
            other => other.done().and_then(|done| Err(unexpected(&done))),
        }
    }

    /// Whether an upload with this ID existed and has ended. No row records this: the ID itself
    /// encodes the entry that created the upload, plus check bits. Returns `false` if the ID was
    /// never issued, or if the upload is open under a different key than the caller expected.
    pub async fn has_upload_ended(&self, upload: UploadId) -> Result<bool, KvError> {
        let groups = self.router().data_groups()?;
        if !groups.iter().any(|group| Some(group.id) == upload.group()) {
            return Ok(false);
        }
        for group in groups {
            if group
                .query(|view| read::is_upload_open(view, upload))
                .await?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Aborts an upload and frees its quota. Fails with `Refused(NoSuchUpload)` if the upload does
    /// not exist or was completed.
    pub async fn abort_upload(
        &self,
        bucket: &Bucket,
        key: Bytes,
        upload: UploadId,
    ) -> Result<(), KvError> {
        let name = name(upload)?;
        let mut plan = CommandPlan::new(self, bucket, &key)?;
        let aborted = plan.run(WriteKind::Releasing, &[], |target| {
            Body::AbortUpload(wire::AbortUpload {
                target: Some(target),
                upload: name.clone(),
            })
        });
        let aborted = aborted.await.and_then(CommandOutcome::done).map(drop);
        // A retry finishes the work of an abort whose connection was dropped.
        if matches!(
            aborted,
            Ok(()) | Err(KvError::Refused(Refusal::NoSuchUpload))
        ) {
            free_quota(&plan.route.group, plan.route.vshard, upload).await;
        }
        aborted
    }
}
