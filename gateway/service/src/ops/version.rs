//! The version that an operation targets: how a request identifies it, looking it up, and decoding
//! its metadata.
//!
//! Always true: undecodable metadata is reported as corrupt, with an error that names the object.

use bytes::Bytes;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::object::acl::ObjectAcl;
use minikv_model::object::name::ObjectKey;
use minikv_model::object::record::{ListedRecord, ObjectRecord, PartRecord, RecordError};
use minikv_model::object::tags::Tags;

use crate::ops::authorize::{self, Actions, AuthorizedBucket, ResolvedBucket};
use crate::ops::version_name::shown_id;
use crate::ops::{Marker, OpContext, OpError, VersionName};
use crate::store::{Bucket, KvError, Part, Version, VersionSelector};
use crate::tenancy::bucket::BucketRef;

/// A version as identified in a request.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VersionRef {
    pub bucket: BucketRef,
    pub key: String,
    /// `?versionId=`; none: the newest version.
    pub version: Option<String>,
}

/// A borrowed `VersionRef`.
#[derive(Clone, Copy)]
pub(super) struct BorrowedVersionRef<'a> {
    pub bucket: &'a BucketRef,
    pub key: &'a str,
    pub version: Option<&'a str>,
}

impl VersionRef {
    pub(super) fn named(&self) -> BorrowedVersionRef<'_> {
        BorrowedVersionRef {
            bucket: &self.bucket,
            key: &self.key,
            version: self.version.as_deref(),
        }
    }
}

/// A version that the caller may use, not looked up yet.
pub(super) struct VersionAccess<'a> {
    pub bucket: AuthorizedBucket<'a>,
    pub key: ObjectKey,
    pub which: VersionSelector,
    /// `?versionId=` as given in the request.
    asked: Option<&'a str>,
    actions: Actions,
}

/// The action for the newest version, and the action for a version selected by ID.
type VersionActions = [Action; 2];

impl<'a> VersionAccess<'a> {
    /// Looks up the bucket and authorizes the access.
    pub async fn find(
        ctx: &'a OpContext,
        caller: &'a Caller,
        actions: VersionActions,
        named: BorrowedVersionRef<'a>,
    ) -> Result<VersionAccess<'a>, OpError> {
        let visit = authorize::find(ctx, caller, named.bucket).await?;
        VersionAccess::within(visit, actions.map(Actions::from), named)
    }

    /// Like `find`, for the source of a copy. Looks up the source bucket unless it is the target
    /// bucket.
    pub(crate) async fn find_source(
        target: &AuthorizedBucket<'a>,
        actions: VersionActions,
        named: BorrowedVersionRef<'a>,
    ) -> Result<VersionAccess<'a>, OpError> {
        let visit = target.find_source(named.bucket).await?;
        let visit = visit.overriding([("versionId", named.version.map(str::to_owned))]);
        VersionAccess::within(visit, actions.map(Actions::from), named)
    }

    /// Like `find`, for a bucket that was already looked up.
    pub fn within(
        visit: ResolvedBucket<'a>,
        actions: [Actions; 2],
        named: BorrowedVersionRef<'a>,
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
            actions,
        })
    }

    /// Looks up the version, which must be an object and not a delete marker. In the error
    /// response, only a header distinguishes a delete marker from a missing key.
    pub(crate) async fn look_up(&self) -> Result<Version, OpError> {
        let (bucket, key) = (&self.bucket, self.key.as_str());
        let found = bucket.store().version(bucket, key.as_bytes(), &self.which);
        self.accept(found.await)
    }

    /// Like `look_up`, with the result of a lookup that has already been made.
    pub fn accept(&self, found: Result<Option<Version>, KvError>) -> Result<Version, OpError> {
        let (bucket, key) = (&self.bucket, self.key.as_str());
        let found = found.map_err(|error| OpError::kv(error, &bucket.name, key))?;
        let is_newest = self.which == VersionSelector::Current;
        let no_such_key = |marker| OpError::NoSuchKey {
            key: key.to_owned(),
            marker,
        };
        let is_missing = found.as_ref().is_none_or(|found| found.is_delete_marker);
        if is_newest && is_missing && bucket.reveals_only_absence(key) {
            return Err(no_such_key(None));
        }
        bucket.settle(key, found.as_ref())?;
        let Some(version) = found else {
            let missing = if is_newest {
                no_such_key(None)
            } else {
                OpError::NoSuchVersion {
                    key: key.to_owned(),
                    version: self.asked.unwrap_or_default().to_owned(),
                }
            };
            return Err(bucket.absent(key, missing));
        };
        if bucket.depends_on_listed_id(&self.which) {
            bucket
                .with_id_of(&version)
                .permit_version(self.actions, key, &version)?;
        }
        if !version.is_delete_marker {
            return Ok(version);
        }
        let marker = Marker {
            version: shown_id(bucket, &version),
            modified_ms: version.modified_ms,
        };
        let error = if is_newest {
            no_such_key(Some(marker))
        } else {
            OpError::MarkerAsked { marker }
        };
        Err(bucket.absent(key, error))
    }

    /// Like `look_up`, for calls on a version's metadata. A GET treats a delete marker as a missing
    /// object (404). These calls address the marker itself, which has no such metadata (405).
    pub(crate) async fn look_up_itself(&self) -> Result<Version, OpError> {
        let of_marker = |error| match error {
            OpError::NoSuchKey {
                marker: Some(marker),
                ..
            } => OpError::MarkerAsked { marker },
            other => other,
        };
        self.look_up().await.map_err(of_marker)
    }

    /// Selects the version to change. If authorization depends on its tags or ID, this is exactly
    /// the version that was authorized.
    pub(crate) async fn to_change(&self) -> Result<VersionSelector, OpError> {
        if self.bucket.is_undecided() || self.bucket.depends_on_listed_id(&self.which) {
            Ok(VersionSelector::Id(self.look_up_itself().await?.id))
        } else {
            Ok(self.which.clone())
        }
    }

    /// Determines why a change found no version, which the core does not report.
    pub(crate) async fn why_absent(&self) -> OpError {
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

/// The fields of a version's record that a listing shows.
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
pub(super) async fn parts_of(
    bucket: &AuthorizedBucket<'_>,
    version: &Version,
) -> Result<Vec<Part>, OpError> {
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
