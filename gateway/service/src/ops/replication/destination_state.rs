//! Determines which versions of a key the destination has.
//!
//! ```text
//!   destination  marker  marker  ours 2a1000  another writer's ours 2a0000       newest first
//!                └── 2 ──┘       └ newest
//! ```
//! Always true:
//! * our versions arrive in order, so every version older than our newest one is present or was
//!   abandoned;
//! * what an ancestor of this store sent is ours, even if it was written after the backup. A restore
//!   skips revisions, so all later writes here are newer;
//! * what any other store sent is ours only if it is a version that this store has. Two restores of
//!   one backup share their old versions, but give the same revisions to different new ones;
//! * the original of an imported version counts as its replica.

use std::collections::{BTreeMap, BTreeSet};

use http::{Method, StatusCode};
use minikv_cluster::kv::Revision;
use minikv_model::object::dates::parse_rfc3339;
use minikv_model::object::etag::unquoted;
use minikv_model::object::replica::ReplicaSource;
use minikv_model::object::{metadata, replica};

use super::failure::ReplicateError;
use super::link::ReplicationLink;
use super::local::LocalVersion;
use crate::outbound::copy::{
    ENCRYPTION, LEGAL_HOLD, LOCK_MODE, LOCK_UNTIL, TAG_COUNT, seaweedfs_versions_folder,
};
use crate::outbound::store::{StoreError, StoreRequest, StoreResponse};
use crate::outbound::xml::{Element, url_decoded};
use crate::store::{Lock, LockMode, Retention};

/// A key with fewer versions does not continue on the next page of a listing.
const FULL_PAGE: usize = 1_000;
/// An upper bound on the size of the mark header.
const MARK_BYTES: usize = 128;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DestinationState {
    /// The newest version that came from this store.
    pub newest: Option<Revision>,
    /// The number of delete markers that are newer than `newest`.
    pub markers: usize,
}

impl DestinationState {
    /// Whether the destination has a delete marker, given the key's versions at the source. `None`
    /// if it has a newer version, below which markers are not counted.
    pub fn has_marker(&self, marker: Revision, here: &[LocalVersion]) -> Option<bool> {
        let due = here
            .iter()
            .filter(|version| version.is_marker && version.revision <= marker)
            .filter(|version| Some(version.revision) > self.newest);
        // The marker may have been permanently deleted in the meantime.
        (self.newest <= Some(marker)).then(|| due.count() <= self.markers)
    }
}

/// A version or delete marker at the destination.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listed {
    pub id: String,
    pub is_marker: bool,
}

/// A version at the destination that came from this store.
pub struct Replica {
    pub id: String,
    pub revision: Revision,
    /// The replica's mark, if it is stored as a tag because it did not fit in the metadata.
    pub mark_tag: Option<String>,
    pub has_tags: bool,
    pub lock: Lock,
    pub is_encrypted: bool,
}

/// Everything that the destination has of a key.
#[derive(Default)]
pub struct AllReplicas {
    pub state: DestinationState,
    pub replicas: BTreeMap<Revision, Replica>,
    /// The number of delete markers that are older than the newest replica.
    pub older_markers: usize,
}

/// Where a revision is among the destination's versions.
pub struct Location {
    pub replica: Option<Replica>,
    /// The revisions of the nearest older and newer replicas.
    pub between: (Option<Revision>, Option<Revision>),
    /// The IDs of the delete markers between those, newest first.
    pub markers: Vec<String>,
    /// Whether there are also objects that are not ours.
    pub has_others: bool,
}

fn lock_in(head: &StoreResponse) -> Lock {
    let mode = head.header(LOCK_MODE.as_str()).map(|mode| match mode {
        "COMPLIANCE" => LockMode::Compliance,
        _ => LockMode::Governance,
    });
    let until_ms = head.header(LOCK_UNTIL.as_str()).and_then(parse_rfc3339);
    Lock {
        retention: mode
            .zip(until_ms)
            .map(|(mode, until_ms)| Retention { mode, until_ms }),
        hold: head
            .header(LEGAL_HOLD.as_str())
            .map(|status| status == "ON"),
    }
}

impl ReplicationLink {
    pub async fn there(&self, key: &str) -> Result<DestinationState, ReplicateError> {
        let (current, listed) = match self.current(key).await? {
            Some(Some(current)) => (Some(current.revision), Vec::new()),
            Some(None) => (None, self.listed(key).await?),
            // SeaweedFS does not say whether a delete marker hides the key.
            None => match self.listed(key).await {
                // Without the permission to list versions, HEAD is the only evidence.
                Err(error) if error.status() == Some(StatusCode::FORBIDDEN) => (None, Vec::new()),
                listed => (None, listed?),
            },
        };
        let mut there = DestinationState {
            newest: current,
            markers: 0,
        };
        for listed in listed {
            if listed.is_marker {
                there.markers += 1;
            } else if let Some(found) = self.identify(key, &listed.id, None).await? {
                there.newest = Some(found.revision);
                break;
            }
        }
        Ok(there)
    }

    /// `None` if the key seems not to exist, and `Some(None)` if its newest version is not ours.
    async fn current(&self, key: &str) -> Result<Option<Option<Replica>>, ReplicateError> {
        match self.head(key, None).await {
            Ok(head) => Ok(Some(self.replica_in(&head, key, None).await?)),
            Err(error) if is_hidden(&error) => Ok(Some(None)),
            Err(error) if error.is_missing() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Looks at each version of a key. `here` holds those of the source.
    pub async fn all_replicas(
        &self,
        key: &str,
        here: &[LocalVersion],
    ) -> Result<AllReplicas, ReplicateError> {
        let mut all = AllReplicas::default();
        let listed = match self.listed(key).await {
            Err(error) if error.status() == Some(StatusCode::FORBIDDEN) => {
                all.state = self.there(key).await?;
                let current = self.current(key).await?.flatten();
                all.replicas.extend(current.map(|it| (it.revision, it)));
                return Ok(all);
            }
            listed => listed?,
        };
        for listed in listed {
            if listed.is_marker && all.state.newest.is_none() {
                all.state.markers += 1;
            } else if listed.is_marker {
                all.older_markers += 1;
            } else if let Some(found) = self.identify(key, &listed.id, Some(here)).await? {
                all.state.newest.get_or_insert(found.revision);
                all.replicas.entry(found.revision).or_insert(found);
            }
        }
        Ok(all)
    }

    /// The replica of a version.
    pub async fn replica_of(
        &self,
        key: &str,
        revision: Revision,
    ) -> Result<Option<Replica>, ReplicateError> {
        match self.current(key).await?.flatten() {
            Some(current) if current.revision == revision => Ok(Some(current)),
            Some(current) if current.revision < revision => Ok(None),
            _ => Ok(self
                .locate(key, revision, self.listed(key).await?)
                .await?
                .replica),
        }
    }

    /// A binary search of `listed`, in which our versions are in order.
    pub async fn locate(
        &self,
        key: &str,
        revision: Revision,
        mut listed: Vec<Listed>,
    ) -> Result<Location, ReplicateError> {
        let (mut replica, mut between, mut others) = (None, (None, None), BTreeSet::new());
        loop {
            let is_candidate = |it: &Listed| !it.is_marker && !others.contains(&it.id);
            let objects = (0..listed.len()).filter(|at| is_candidate(&listed[*at]));
            let objects = Vec::from_iter(objects);
            let Some(&middle) = objects.get(objects.len() / 2) else {
                break;
            };
            match self.identify(key, &listed[middle].id, None).await? {
                None => drop(others.insert(listed[middle].id.clone())),
                Some(found) if found.revision < revision => {
                    between.0 = Some(found.revision);
                    listed.truncate(middle);
                }
                Some(found) if found.revision > revision => {
                    between.1 = Some(found.revision);
                    listed.drain(..=middle);
                }
                found => {
                    replica = found;
                    listed.clear();
                }
            }
        }
        let has_others = listed.iter().any(|it| !it.is_marker);
        let markers = listed.into_iter().filter(|it| it.is_marker);
        Ok(Location {
            replica,
            between,
            markers: markers.map(|marker| marker.id).collect(),
            has_others,
        })
    }

    pub async fn head(
        &self,
        key: &str,
        version: Option<&str>,
    ) -> Result<StoreResponse, StoreError> {
        let ask = |method| {
            let ask = StoreRequest::key(method, &self.to.bucket, key);
            match version {
                Some(version) => ask.query("versionId", version),
                None => ask,
            }
        };
        match self.ask(ask(Method::HEAD)).await {
            // The response to HEAD lacks the code, which says whether the site or the key is at fault.
            Err(error)
                if matches!(
                    error.status(),
                    Some(StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN)
                ) =>
            {
                let named = self
                    .ask(ask(Method::GET).header("range", "bytes=0-0"))
                    .await
                    .err();
                Err(named
                    .filter(|named| named.status() == error.status())
                    .unwrap_or(error))
            }
            done => done,
        }
    }

    /// Returns `None` if the listed version is not ours, or has been deleted since.
    pub async fn identify(
        &self,
        key: &str,
        id: &str,
        here: Option<&[LocalVersion]>,
    ) -> Result<Option<Replica>, ReplicateError> {
        match self.head(key, Some(id)).await {
            Ok(head) => self.replica_in(&head, key, here).await,
            Err(error) if error.is_missing() => Ok(None),
            // It needs a client's key, so it is not a replica.
            Err(error) if error.code() == "InvalidRequest" => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns `None` if the version in this HEAD response is not ours. `here` holds the source's
    /// versions, if they are known.
    async fn replica_in(
        &self,
        head: &StoreResponse,
        key: &str,
        here: Option<&[LocalVersion]>,
    ) -> Result<Option<Replica>, ReplicateError> {
        let id = head.header("x-amz-version-id").unwrap_or("null");
        let in_metadata = head.header(replica::HEADER);
        let mark_tag = match in_metadata {
            Some(_) => None,
            None => self.mark_in_tags(head, key, id).await?,
        };
        let (mark, bucket) = (
            in_metadata.or(mark_tag.as_deref()).unwrap_or_default(),
            &self.to.bucket,
        );
        let mut sources = [&self.origin].into_iter().chain(&self.ancestors);
        let mut revision =
            sources.find_map(|source: &ReplicaSource| source.revision(mark, bucket, key));
        if revision.is_none() {
            let etag = unquoted(head.header("etag").unwrap_or_default());
            let marked = replica::revision_in_any_store(mark, self.bucket.id, bucket, key);
            let is_same = |local: &&LocalVersion| {
                let is_original = local.imported_id.as_deref() == Some(id);
                // A null version may have been replaced under the same ID.
                (is_original && id != "null")
                    || ((is_original || Some(local.revision) == marked) && local.etag == etag)
            };
            let find = |here: &[LocalVersion]| here.iter().find(is_same).map(|it| it.revision);
            revision = match here {
                Some(here) => find(here),
                None => find(&self.versions_here(key).await?),
            };
        }
        Ok(revision.map(|revision| Replica {
            id: id.to_owned(),
            revision,
            mark_tag,
            has_tags: head.header(TAG_COUNT).is_some_and(|count| count != "0"),
            lock: lock_in(head),
            is_encrypted: head.header(ENCRYPTION).is_some(),
        }))
    }

    /// The mark of a version whose metadata may have had no space for it.
    async fn mark_in_tags(
        &self,
        head: &StoreResponse,
        key: &str,
        id: &str,
    ) -> Result<Option<String>, StoreError> {
        // Include the prefix of each name in the metadata size, as MinIO does. This gives the
        // largest size that any store might compute.
        let user_metadata = head
            .headers
            .iter()
            .filter(|(name, _)| name.as_str().starts_with("x-amz-meta-"));
        let bytes: usize = user_metadata
            .map(|(name, value)| name.as_str().len() + value.len())
            .sum();
        if bytes + MARK_BYTES <= metadata::MAX_BYTES {
            return Ok(None);
        }
        let ask = StoreRequest::key(Method::GET, &self.to.bucket, key).query("tagging", "");
        let tagging = self.ask(ask.query("versionId", id)).await?.xml();
        let mut tags = tagging.all("TagSet").flat_map(|set| set.all("Tag"));
        let mark = tags.find(|tag| tag.text_of("Key") == replica::NAME);
        Ok(mark.map(|mark| mark.text_of("Value").to_owned()))
    }

    /// The versions of a key, newest first.
    pub async fn listed(&self, key: &str) -> Result<Vec<Listed>, StoreError> {
        let ask = |prefix: &str| {
            StoreRequest::bucket(Method::GET, &self.to.bucket)
                .query("versions", "")
                .query("prefix", prefix)
                .query("encoding-type", "url")
        };
        let (mut prefix, is_cut) = (key.to_owned(), |page: &Element| {
            page.text_of("IsTruncated") == "true"
        });
        let mut page = self.ask(ask(key)).await?.xml();
        if is_cut(&page)
            && versions_of(&page, key).is_empty()
            && let Some(folder) = seaweedfs_versions_folder(key)
        {
            page = self.ask(ask(&folder)).await?.xml();
            prefix = folder;
        }
        let mut all = versions_of(&page, key);
        while let Some(last) = all.last().map(|last| last.id.clone())
            && is_cut(&page)
            && all.len() >= FULL_PAGE
        {
            let next = ask(&prefix)
                .query("key-marker", key)
                .query("version-id-marker", &last);
            page = self.ask(next).await?.xml();
            let more = versions_of(&page, key);
            // A store that has lost the marker's position repeats versions.
            if more.first().is_none_or(|first| all.contains(first)) {
                break;
            }
            all.extend(more);
        }
        Ok(all)
    }
}

/// Whether a delete marker is the newest version.
fn is_hidden(error: &StoreError) -> bool {
    match error {
        StoreError::Refused { headers, .. } => headers
            .get("x-amz-delete-marker")
            .is_some_and(|said| said == "true"),
        StoreError::Unreached(_) => false,
    }
}

/// Extracts one key's versions from a page that may include other keys with the same prefix.
fn versions_of(page: &Element, key: &str) -> Vec<Listed> {
    // SeaweedFS ignores `encoding-type`, so a `+` or `%` in its listing is part of the key.
    let is_plain = page.text_of("EncodingType") != "url" && page.text_of("Prefix").starts_with(key);
    let of_key = |line: &&Element| {
        let name = line.text_of("Key");
        if is_plain {
            name == key
        } else {
            url_decoded(name) == key
        }
    };
    let lines = page.children.iter().filter(of_key);
    lines
        .filter(|line| ["DeleteMarker", "Version"].contains(&line.name.as_str()))
        .map(|line| Listed {
            id: line.text_of("VersionId").to_owned(),
            is_marker: line.name == "DeleteMarker",
        })
        .collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn version_listing_is_filtered_to_one_key() {
        let page = "<ListVersionsResult><Prefix>a%20b</Prefix><DeleteMarker><Key>a%20b</Key><VersionId>3</VersionId></DeleteMarker>\
                    <Version><Key>a%20b</Key><VersionId>2</VersionId></Version><Version><Key>a%20bc</Key><VersionId>1</VersionId></Version>\
                    </ListVersionsResult>";
        let found = versions_of(&Element::parse(page).unwrap(), "a b");
        let found = Vec::from_iter(found.iter().map(|it| (&*it.id, it.is_marker)));
        assert_eq!(found, [("3", true), ("2", false)]);
    }

    #[test]
    fn keys_are_not_decoded_if_the_store_has_not_encoded_them() {
        let page = "<ListVersionsResult><Prefix>a+%41</Prefix><DeleteMarker><Key>a+%41</Key></DeleteMarker></ListVersionsResult>";
        let found = versions_of(&Element::parse(page).unwrap(), "a+%41");
        assert!(matches!(
            found[..],
            [Listed {
                is_marker: true,
                ..
            }]
        ));
    }
}
