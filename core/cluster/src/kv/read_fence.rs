//! Makes a read of a versioned bucket wait until its group has the bucket state that the reader saw.
//!
//! A change of versioning is visible in group 0 before it has reached the data groups. Without this
//! step, a client could see that versioning is enabled, read an object, and then lose that object to
//! a delayed write that was planned while versioning was off.

use futures::future::BoxFuture;
use minikv_base::types::{Bucket, KvError, Versioning};
use minikv_state::read;

use super::Kv;
use crate::group::{Group, MemberStatus};

/// A group's cache of epochs is emptied when it has this many buckets.
const MAX_CACHED_EPOCHS: usize = 16_384;

/// Whether a read must call `fence_older_writes` first. Sends no request.
pub(super) fn needs_fence(bucket: &Bucket, group: &Group) -> bool {
    // No bucket returns to `Off`, so no write was planned with other versioning.
    bucket.versioning != Versioning::Off
        && group.bucket_epochs.read().get(&bucket.id) < Some(&bucket.epoch)
}

impl Kv {
    /// Returns once the group rejects writes that were planned with earlier versioning.
    pub(super) fn fence_older_writes<'a>(
        &'a self,
        bucket: &'a Bucket,
        group: &'a Group,
    ) -> BoxFuture<'a, Result<(), KvError>> {
        Box::pin(async move {
            if matches!(group.status(), MemberStatus::ReadOnly(_)) {
                return Ok(());
            }
            // A group without the bucket's state has none of its objects.
            let Some(known) = group.query(|view| read::facts(view, bucket.id)).await? else {
                return Ok(());
            };
            if known.epoch < bucket.epoch && !known.gone {
                match self.router().push_facts(bucket.id, group).await {
                    Ok(()) => {}
                    // A change of another setting must not make reads depend on free disk space.
                    Err(_) if known.versioning == bucket.versioning => return Ok(()),
                    Err(KvError::Unknown(why) | KvError::NoRoom(why)) => {
                        return Err(KvError::Unavailable(format!(
                            "the bucket's versioning change has not reached {} yet: {why}",
                            group.id
                        )));
                    }
                    Err(error) => return Err(error),
                }
            }
            let mut epochs = group.bucket_epochs.write();
            if epochs.len() >= MAX_CACHED_EPOCHS {
                epochs.clear();
            }
            epochs.insert(bucket.id, bucket.epoch.max(known.epoch));
            Ok(())
        })
    }
}
