//! Authorizes the parts and the completion of a multipart upload.
//!
//! These requests do not repeat the headers that describe the object, such as its encryption or ACL. Always true: conditions on those
//! headers are evaluated with the values that CreateMultipartUpload had.

use std::borrow::Cow;

use super::{Opened, Visit, find};
use crate::auth::caller::Caller;
use crate::auth::facts::{UPLOAD_HEADERS, is_of_upload};
use crate::auth::permit::Action;
use crate::object::name::ObjectKey;
use crate::ops::upload_part::look_up_upload;
use crate::ops::{OpContext, OpError};
use crate::tenancy::bucket::BucketRef;

/// Opens a key for writing to one of its uploads.
pub(in crate::ops) async fn open_upload<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    bucket: &BucketRef,
    key: &str,
    upload: &str,
) -> Result<Opened<'a>, OpError> {
    let mut visit = find(ctx, caller, bucket).await?;
    if visit.depends_on_upload()
        && let Some(caller) = Box::pin(visit.caller_of_upload(key, upload)).await?
    {
        visit.caller = Cow::Owned(caller);
    }
    visit.open(Action::PutObject, Some(key))
}

impl Visit<'_> {
    fn depends_on_upload(&self) -> bool {
        let mut policies = self.rules.policy.iter().chain(self.caller.policies());
        policies.any(|policy| policy.uses_key(is_of_upload))
    }

    /// `None`: there is no such upload, which only an authorized caller learns.
    async fn caller_of_upload(&self, key: &str, upload: &str) -> Result<Option<Caller>, OpError> {
        let key = ObjectKey::new(key)?;
        let record = match look_up_upload(&self.vault.store, self, &key, upload).await {
            Ok(found) => found.record,
            Err(OpError::NoSuchUpload { .. }) => return Ok(None),
            Err(error) => return Err(error),
        };
        let recorded = record.policy_headers.iter();
        let recorded = recorded.filter_map(|(name, value)| {
            let name = UPLOAD_HEADERS.into_iter().find(|known| known == name)?;
            Some((name, Some(value.clone())))
        });
        let caller = self.caller.overriding(recorded);
        Ok(Some(caller.tagging(record.tags.iter())))
    }
}
