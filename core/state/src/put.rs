//! Writes a new version of a key: the whole of a small PUT, the last step of a large one.

use minikv_base::types::content::Malformed;
use minikv_proto::entry as wire;

use super::apply_context::{ApplyContext, Stop, written};
use super::apply_result::Done;
use super::conditions;
use super::ttl::check_ttl;

pub(super) const MAX_ETAG: usize = 128;
/// The maximum metadata size of a version or upload, in bytes.
pub(super) const MAX_META: usize = 16 << 10;
/// The maximum size of a tag set, in bytes. It fits ten of the longest tags that S3 allows.
pub(super) const MAX_TAGS: usize = 16 << 10;
/// The maximum size of an object or reservation: 64 TiB. Sums of many still fit into 64 bits.
pub(super) const MAX_SIZE: u64 = 1 << 46;

impl ApplyContext<'_> {
    pub fn put(&mut self, put: &wire::Put) -> Result<Done, Stop> {
        let write_target = self.write_target(put.target.as_ref())?;
        let current = self.current(&write_target)?;
        conditions::check(put.conditions.as_ref(), current.version.as_ref())?;
        let new = checked(put.version.as_ref())?;
        let mut version = self.next_version(&write_target, &current)?;
        version.content = self.take_content(&write_target, put.content.as_ref(), new.size, b"")?;
        self.describe(&write_target, &mut version, new, new.lock)?;
        self.preserve(&write_target, &current, &mut version)?;
        let answer = Done::Written(written(&write_target, &version));
        self.install(&write_target, current, version, new.ttl_ms)?;
        Ok(answer)
    }
}

/// The gateway's description of a version, if it is within the limits.
pub(super) fn checked(version: Option<&wire::NewVersion>) -> Result<&wire::NewVersion, Malformed> {
    let version = version.ok_or(Malformed("no version"))?;
    check_ttl(version.ttl_ms)?;
    let too_large = version.meta.len() > MAX_META
        || version.tags.len() > MAX_TAGS
        || version.etag.len() > MAX_ETAG
        || version.size > MAX_SIZE;
    if too_large {
        return Err(Malformed("version too large"));
    }
    Ok(version)
}

pub(super) fn describe(version: &mut minikv_proto::row::Version, new: &wire::NewVersion) {
    version.etag = new.etag.clone();
    version.size = new.size;
    version.meta = new.meta.clone();
    version.tags = new.tags.clone();
}
