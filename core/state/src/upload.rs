//! Multipart uploads: created, filled with parts, then completed, aborted or expired.
//!
//! ```text
//!   open upload row  (bucket, key, upload)   created, metadata      what listings show; never changes
//!   upload row       (upload)                counter, completed     small, changes with every part
//!   part rows        (upload, number)        content, size, ETag    constant size
//! ```
//! Complete does not rewrite parts: the version points at the upload, whose rows never change again.
//!
//! Always true:
//! * Every part increments the counter. Complete is planned at one counter value, and applies only
//!   if no part has arrived since.
//! * An upload ends once: it is completed or freed. Later commands find no open upload.
//! * Complete is idempotent for as long as its version exists.

use minikv_base::ids::{BucketId, UploadId, VShard, VersionId};
use minikv_base::types::content::{Malformed, upload_name, vshard_of};
use minikv_base::types::{Refusal, Written};
use minikv_proto::{entry as wire, row};

use super::apply_context::{ApplyContext, Stop, WriteTarget, unsupported, written};
use super::apply_result::{Completed, Done, TryAgain};
use super::keys::{self, UploadName};
use super::put::{MAX_META, checked};
use super::usage::Delta;
use super::write_set::damaged;
use super::{conditions, lock};

const MAX_PART: u32 = 10_000;
/// Maximum number of uploads that one entry may expire.
const MAX_EXPIRED: usize = 100;

impl ApplyContext<'_> {
    pub fn create_upload(&mut self, create: &wire::CreateUpload) -> Result<Done, Stop> {
        let write_target = self.write_target(create.target.as_ref())?;
        if create.meta.len() > MAX_META {
            return Err(Malformed("metadata too large").into());
        }
        let lock = create.lock.map(lock::checked).transpose()?;
        if lock.is_some() && write_target.lock.is_none() {
            return Err(Refusal::NoLock.into());
        }
        let name = self.upload_name()?;
        let open = row::OpenUpload {
            created_ms: self.now_ms,
            meta: create.meta.clone(),
            lock,
        };
        self.ledger.put_new_row(
            keys::open_upload(
                write_target.vshard,
                write_target.bucket,
                &write_target.key,
                &name,
            ),
            &open,
        )?;
        let upload = row::Upload {
            bucket: write_target.bucket.0,
            key: write_target.key.clone(),
            ..row::Upload::default()
        };
        self.ledger
            .put_new_row(keys::upload(write_target.vshard, &name), &upload)?;
        self.charge(
            write_target.bucket,
            Delta {
                uploads: 1,
                ..Delta::default()
            },
        )?;
        Ok(Done::Upload(UploadId::of_name(name)))
    }

    /// The upload with this name, if it belongs to this key and is open.
    pub fn open_upload(
        &mut self,
        write_target: &WriteTarget,
        name: &UploadName,
    ) -> Result<row::Upload, Stop> {
        let upload = self.upload_of(write_target, name)?;
        if upload.completed.is_some() {
            Err(Refusal::NoSuchUpload.into())
        } else {
            Ok(upload)
        }
    }

    fn upload_of(
        &mut self,
        write_target: &WriteTarget,
        name: &UploadName,
    ) -> Result<row::Upload, Stop> {
        let upload: Option<row::Upload> =
            self.ledger.row(&keys::upload(write_target.vshard, name))?;
        let ours = |u: &row::Upload| {
            u.bucket == write_target.bucket.0 && u.key == write_target.key && !u.freed
        };
        Ok(upload.filter(ours).ok_or(Refusal::NoSuchUpload)?)
    }

    pub(crate) fn claim_part(&mut self, claim: &wire::ClaimPart) -> Result<Done, Stop> {
        let write_target = self.write_target(claim.target.as_ref())?;
        let name = upload_name(&claim.upload)?;
        let mut upload = self.open_upload(&write_target, &name)?;
        let number = u16::try_from(claim.number)
            .ok()
            .filter(|n| (1..=MAX_PART).contains(&u32::from(*n)));
        let number = number.ok_or(Refusal::InvalidPart(claim.number))?;
        let new = checked(claim.part.as_ref())?;
        let content = self.take_content(
            &write_target,
            claim.content.as_ref(),
            new.size,
            &claim.upload,
        )?;

        let key = keys::part(write_target.vshard, &name, number);
        let replaced: Option<row::Part> = self.ledger.row(&key)?;
        let mut bytes = new.size as i64;
        match replaced {
            Some(replaced) => {
                bytes -= replaced.size as i64;
                self.free_part_content(replaced.content)?;
            }
            None => upload.parts += 1,
        }
        let part = row::Part {
            content,
            size: new.size,
            etag: new.etag.clone(),
            modified_ms: self.now_ms,
            meta: new.meta.clone(),
        };
        self.ledger.put_row(key, &part)?;
        self.charge(
            write_target.bucket,
            Delta {
                bytes,
                ..Delta::default()
            },
        )?;
        upload.bytes = upload.bytes.wrapping_add_signed(bytes);
        upload.counter += 1;
        self.ledger
            .put_row(keys::upload(write_target.vshard, &name), &upload)?;
        Ok(Done::PartCounter(upload.counter))
    }

    pub fn complete_upload(&mut self, complete: &wire::CompleteUpload) -> Result<Done, Stop> {
        let write_target = self.write_target(complete.target.as_ref())?;
        let name = upload_name(&complete.upload)?;
        let mut upload = self.upload_of(&write_target, &name)?;
        if let Some(completed) = upload.completed {
            return Ok(Done::Completed(completed_before(&write_target, &completed)));
        }
        if upload.counter != complete.counter {
            return Err(TryAgain::PartsChanged.into());
        }
        let listed = count_parts(&complete.parts)?;
        let new = checked(complete.version.as_ref())?;
        let all_listed = listed == upload.parts;
        if listed > upload.parts
            || new.size > upload.bytes
            || (all_listed && new.size != upload.bytes)
        {
            return Err(Malformed("list of parts").into());
        }
        let current = self.current(&write_target)?;
        conditions::check(complete.conditions.as_ref(), current.version.as_ref())?;

        let mut version = self.next_version(&write_target, &current)?;
        let content = row::UploadContent {
            upload: complete.upload.clone(),
            parts: complete.parts.clone(),
        };
        let kind = Some(row::content::Kind::Upload(content));
        version.content = Some(row::Content {
            kind,
            shared: false,
        });
        let open_key = keys::open_upload(
            write_target.vshard,
            write_target.bucket,
            &write_target.key,
            &name,
        );
        let open: Option<row::OpenUpload> = self.ledger.row(&open_key)?;
        let open = open.ok_or_else(|| damaged(&open_key, "an open upload is not listed"))?;
        self.describe(&write_target, &mut version, new, open.lock)?;
        self.preserve(&write_target, &current, &mut version)?;
        // A repeated Complete is recognized by the ETag of its parts, not by a preserved one.
        let completed = row::Completed {
            seq: version.seq,
            null: version.null,
            modified_ms: version.modified_ms,
            etag: new.etag.clone(),
            size: version.size,
            parts: complete.parts.clone(),
        };
        let answer = Completed {
            written: written(&write_target, &version),
            etag: new.etag.clone(),
            size: version.size,
        };
        // From now on the version is charged for the bytes of the listed parts.
        self.charge(
            write_target.bucket,
            Delta {
                bytes: -(version.size as i64),
                uploads: -1,
                ..Delta::default()
            },
        )?;
        self.ledger.delete(open_key)?;
        upload.completed = Some(completed);
        self.ledger
            .put_row(keys::upload(write_target.vshard, &name), &upload)?;
        if !all_listed {
            self.free_upload(write_target.vshard, &complete.upload, true)?;
        }
        self.install(&write_target, current, version, new.ttl_ms)?;
        Ok(Done::Completed(answer))
    }

    pub fn abort_upload(&mut self, abort: &wire::AbortUpload) -> Result<Done, Stop> {
        let write_target = self.write_target(abort.target.as_ref())?;
        let name = upload_name(&abort.upload)?;
        let upload = self.open_upload(&write_target, &name)?;
        self.end_upload(write_target.vshard, &name, &upload)?;
        Ok(Done::Nothing)
    }

    pub fn expire_uploads(&mut self, expire: &wire::ExpireUploads) -> Result<Done, Stop> {
        if expire.uploads.len() > MAX_EXPIRED {
            return Err(unsupported("more than 100 uploads in one entry"));
        }
        for at in &expire.uploads {
            let (vshard, name) = (vshard_of(at.vshard)?, upload_name(&at.upload)?);
            let Some(upload) = self
                .ledger
                .row::<row::Upload>(&keys::upload(vshard, &name))?
            else {
                continue;
            };
            if upload.completed.is_some() || upload.freed {
                continue;
            }
            let open_key = keys::open_upload(vshard, BucketId(upload.bucket), &upload.key, &name);
            let open: Option<row::OpenUpload> = self.ledger.row(&open_key)?;
            let open = open.ok_or_else(|| damaged(&open_key, "an open upload is not listed"))?;
            if open.created_ms < expire.created_before_ms {
                self.end_upload(vshard, &name, &upload)?;
            }
        }
        Ok(Done::Nothing)
    }

    /// Ends an open upload without a version. Its parts stay charged until they are moved to the free list.
    pub(crate) fn end_upload(
        &mut self,
        vshard: VShard,
        name: &UploadName,
        upload: &row::Upload,
    ) -> Result<(), Stop> {
        let bucket = BucketId(upload.bucket);
        self.ledger
            .delete(keys::open_upload(vshard, bucket, &upload.key, name))?;
        self.charge(
            bucket,
            Delta {
                uploads: -1,
                ..Delta::default()
            },
        )?;
        self.free_upload(vshard, name, false)
    }
}

/// The result of the original Complete.
fn completed_before(write_target: &WriteTarget, completed: &row::Completed) -> Completed {
    Completed {
        written: Written {
            id: VersionId::seal(write_target.vshard, completed.seq),
            is_null: completed.null,
            modified_ms: completed.modified_ms,
        },
        etag: completed.etag.clone(),
        size: completed.size,
    }
}

/// Counts the parts in these ranges, which must be ascending and contain only valid part numbers.
fn count_parts(ranges: &[row::PartRange]) -> Result<u32, Malformed> {
    let mut next = 1;
    let mut count = 0;
    for range in ranges {
        if range.first < next || range.last < range.first || range.last > MAX_PART {
            return Err(Malformed("ranges of parts"));
        }
        count += range.last - range.first + 1;
        next = range.last + 1;
    }
    if count == 0 {
        Err(Malformed("no parts"))
    } else {
        Ok(count)
    }
}

/// Whether the version of a completed upload has this part.
pub(super) fn is_listed(completed: Option<&row::Completed>, number: u32) -> bool {
    completed.is_some_and(|done| {
        done.parts
            .iter()
            .any(|range| (range.first..=range.last).contains(&number))
    })
}
