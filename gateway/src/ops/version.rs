//! The version of a call: how a request names it, looking it up, and reading what is kept with it.
//!
//! Always true: bytes that cannot be read are damage, and the answer names the object.

use bytes::Bytes;

use crate::auth::caller::Caller;
use crate::auth::permit::Action;
use crate::object::acl::ObjectAcl;
use crate::object::name::ObjectKey;
use crate::object::record::{ListedRecord, ObjectRecord, PartRecord, RecordError};
use crate::object::tags::Tags;
use crate::ops::door::{self, Actions, Opened, Visit};
use crate::ops::{Marker, OpContext, OpError, VersionName};
use crate::store::{Bucket, Part, Version, VersionSelector};
use crate::tenancy::bucket::BucketRef;

/// A version, as a request names it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VersionRef {
    pub bucket: BucketRef,
    pub key: String,
    /// `?versionId=`; none: the newest version.
    pub version: Option<String>,
}

/// The same, borrowed from whichever request it is in.
#[derive(Clone, Copy)]
pub(super) struct Named<'a> {
    pub bucket: &'a BucketRef,
    pub key: &'a str,
    pub version: Option<&'a str>,
}

impl VersionRef {
    pub(super) fn named(&self) -> Named<'_> {
        Named {
            bucket: &self.bucket,
            key: &self.key,
            version: self.version.as_deref(),
        }
    }
}

/// A version that the caller may use, not looked up yet.
pub(super) struct VersionAccess<'a> {
    pub bucket: Opened<'a>,
    pub key: ObjectKey,
    pub which: VersionSelector,
    /// `?versionId=`, as it came.
    asked: Option<&'a str>,
}

/// What is done to a version: to the newest one, or to one that is named by its id.
type VersionActions = [Action; 2];

impl<'a> VersionAccess<'a> {
    /// Finds its bucket.
    pub async fn find(
        ctx: &'a OpContext,
        caller: &'a Caller,
        actions: VersionActions,
        named: Named<'a>,
    ) -> Result<VersionAccess<'a>, OpError> {
        let visit = door::find(ctx, caller, named.bucket).await?;
        VersionAccess::within(visit, actions.map(Actions::from), named)
    }

    /// Of a copy's source: finds its bucket, if it is not the one copied to.
    pub async fn find_source(
        target: &Opened<'a>,
        actions: VersionActions,
        named: Named<'a>,
    ) -> Result<VersionAccess<'a>, OpError> {
        let visit = target.find_source(named.bucket).await?;
        let visit = visit.overriding([("versionId", named.version.map(str::to_owned))]);
        VersionAccess::within(visit, actions.map(Actions::from), named)
    }

    /// In a bucket that was found before.
    pub fn within(
        visit: Visit<'a>,
        actions: [Actions; 2],
        named: Named<'a>,
    ) -> Result<VersionAccess<'a>, OpError> {
        let which = VersionName::select(named.version)?;
        let [on_newest, on_named] = actions;
        let actions = match which {
            VersionSelector::Current => on_newest,
            VersionSelector::Null | VersionSelector::Id(_) => on_named,
        };
        Ok(VersionAccess {
            bucket: visit.open_version(actions, named.key)?,
            key: ObjectKey::new(named.key)?,
            which,
            asked: named.version,
        })
    }

    /// Looks it up: an object. A delete marker is told apart from nothing by a header only.
    pub async fn look_up(&self) -> Result<Version, OpError> {
        let (bucket, key) = (&self.bucket, self.key.as_str());
        let found = bucket.store().version(bucket, key.as_bytes(), &self.which);
        let found = found.await;
        let found = found.map_err(|error| OpError::kv(error, &bucket.name, key))?;
        bucket.settle(key, found.as_ref())?;
        let is_newest = self.which == VersionSelector::Current;
        let no_such_key = |marker| OpError::NoSuchKey {
            key: key.to_owned(),
            marker,
        };
        match found {
            None if is_newest => Err(bucket.absent(no_such_key(None))),
            None => Err(bucket.absent(OpError::NoSuchVersion {
                key: key.to_owned(),
                version: self.asked.unwrap_or_default().to_owned(),
            })),
            Some(version) if version.is_delete_marker => {
                let marker = Marker {
                    version: VersionName::shown(bucket, version.id, version.is_null),
                    modified_ms: version.modified_ms,
                };
                Err(bucket.absent(match is_newest {
                    true => no_such_key(Some(marker)),
                    false => OpError::MarkerAsked { marker },
                }))
            }
            Some(version) => Ok(version),
        }
    }

    /// As `look_up`, for calls about what is kept with a version. A GET does not see an object behind a delete marker
    /// (404); these calls ask the marker itself, which has nothing of the kind (405).
    pub async fn look_up_itself(&self) -> Result<Version, OpError> {
        self.look_up().await.map_err(|error| match error {
            OpError::NoSuchKey {
                marker: Some(marker),
                ..
            } => OpError::MarkerAsked { marker },
            other => other,
        })
    }

    /// Which version to change. If its tags decide, it is the very one that was decided about.
    pub async fn to_change(&self) -> Result<VersionSelector, OpError> {
        match self.bucket.is_undecided() {
            true => Ok(VersionSelector::Id(self.look_up_itself().await?.id)),
            false => Ok(self.which.clone()),
        }
    }

    /// Why a change found nothing to change: this looks at what the core does not tell.
    pub async fn why_absent(&self) -> OpError {
        match self.look_up_itself().await {
            Err(error) => error,
            Ok(_) => OpError::Replaced,
        }
    }
}

/// The tags of a version.
pub(super) fn tags_of(bucket: &Bucket, version: &Version) -> Result<Tags, OpError> {
    Tags::decode(&version.new.tags).map_err(|error| damaged(bucket, version, &error))
}

/// Owner and ACL of a version, in a bucket with ACLs.
pub(super) fn acl_of(bucket: &Bucket, version: &Version) -> Result<ObjectAcl, OpError> {
    ObjectAcl::decode(&version.new.tags).map_err(|error| damaged(bucket, version, &error))
}

/// The record of a version.
pub(super) fn record_of(bucket: &Bucket, version: &Version) -> Result<ObjectRecord, OpError> {
    ObjectRecord::decode(&version.new.meta).map_err(|error| damaged(bucket, version, &error))
}

/// What a listing shows of a version's record.
pub(super) fn listed_record_of(
    bucket: &Bucket,
    version: &Version,
) -> Result<ListedRecord, OpError> {
    ListedRecord::decode(version.new.meta.clone()).map_err(|error| damaged(bucket, version, &error))
}

fn damaged(bucket: &Bucket, version: &Version, error: &RecordError) -> OpError {
    OpError::Damaged {
        object: format!("{}/{}", bucket.name, String::from_utf8_lossy(&version.key)),
        what: error.to_string(),
    }
}

/// The parts that a version was uploaded in.
pub(super) async fn parts_of(bucket: &Opened<'_>, version: &Version) -> Result<Vec<Part>, OpError> {
    let parts = bucket.store().version_parts(version).await;
    let key = String::from_utf8_lossy(&version.key);
    parts.map_err(|error| OpError::reading(error, &bucket.name, &key))
}

/// The record of a part.
pub(super) fn part_record(number: u32, meta: &Bytes) -> Result<PartRecord, OpError> {
    PartRecord::decode(meta).map_err(|error| OpError::Damaged {
        object: format!("part {number}"),
        what: error.to_string(),
    })
}
