//! Applies `s3:versionid` conditions to a version that has several IDs.
//!
//! Its internal ID also selects a null or imported version, as does the hash of a preserved ID.
//!
//! Always true: a request by such an ID is allowed only if one by the listed ID would be.

use super::ResolvedBucket;
use crate::ops::version_name::client_id;
use crate::store::{Version, VersionSelector};

impl<'a> ResolvedBucket<'a> {
    /// Whether the selected version must be looked up, and authorized again with `with_id_of`.
    pub(crate) fn depends_on_listed_id(&self, which: &VersionSelector) -> bool {
        if !matches!(which, VersionSelector::Id(_)) {
            return false;
        }
        let mut policies = self.rules.policy.iter().chain(self.caller.policies());
        policies.any(|policy| policy.uses_key(|key| key == "s3:versionid"))
    }

    /// Authorizes with the ID that listings show for `version`, instead of the one in the request.
    pub(crate) fn with_id_of(&self, version: &Version) -> ResolvedBucket<'a> {
        self.clone()
            .overriding([("versionId", Some(client_id(version)))])
    }
}
