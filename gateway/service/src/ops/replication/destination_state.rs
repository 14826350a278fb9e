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
//!   one backup share their old versions, but give the same revisions to different new ones.

use http::{Method, StatusCode};
use minikv_cluster::kv::Revision;
use minikv_model::object::replica::ReplicaSource;
use minikv_model::object::{metadata, replica};

use super::failure::ReplicateError;
use super::link::ReplicationLink;
use super::resync::LocalVersion;
use crate::outbound::copy::seaweedfs_versions_folder;
use crate::outbound::store::{StoreError, StoreRequest, StoreResponse};
use crate::outbound::xml::{Element, url_decoded};

/// The maximum number of versions checked while searching for one of ours.
const MOST_HEADS: usize = 100;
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

#[derive(Clone, PartialEq, Eq, Debug)]
enum Listed {
    Marker,
    Version(String),
}

/// A version at the destination that came from this store.
pub struct Replica {
    pub id: String,
    revision: Revision,
    /// The replica's mark, if it is stored as a tag because it did not fit in the metadata.
    pub mark_tag: Option<String>,
}

impl ReplicationLink {
    pub async fn there(&self, key: &str) -> Result<DestinationState, ReplicateError> {
        let listed = match self.head(key, None).await {
            Ok(answer) => {
                if let Some(newest) = self.identify(&answer, key).await? {
                    return Ok(DestinationState {
                        newest: Some(newest.revision),
                        markers: 0,
                    });
                }
                self.listed(key).await?
            }
            Err(error) if is_hidden(&error) => self.listed(key).await?,
            // SeaweedFS does not say whether a delete marker hides the key.
            Err(error) if error.is_missing() => match self.listed(key).await {
                // Without the permission to list versions, HEAD is the only evidence.
                Err(error) if error.status() == Some(StatusCode::FORBIDDEN) => Vec::new(),
                listed => listed?,
            },
            Err(error) => return Err(error.into()),
        };
        let (mut there, mut heads) = (DestinationState::default(), 0);
        for listed in listed {
            match listed {
                Listed::Marker => there.markers += 1,
                Listed::Version(_) if heads == MOST_HEADS => break,
                Listed::Version(id) => {
                    heads += 1;
                    let answer = self.head(key, Some(&id)).await?;
                    there.newest = self
                        .identify(&answer, key)
                        .await?
                        .map(|found| found.revision);
                    if there.newest.is_some() {
                        break;
                    }
                }
            }
        }
        Ok(there)
    }

    /// The replica of a version.
    pub(crate) async fn replica_of(
        &self,
        key: &str,
        revision: Revision,
    ) -> Result<Option<Replica>, ReplicateError> {
        match self.head(key, None).await {
            Ok(answer) => {
                let found = self.identify(&answer, key).await?;
                if let Some(found) = found.filter(|found| found.revision == revision) {
                    return Ok(Some(found));
                }
            }
            Err(error) if !error.is_missing() && !is_hidden(&error) => return Err(error.into()),
            _ => {}
        }
        let versions = self.listed(key).await?.into_iter();
        let versions = versions.filter_map(|listed| match listed {
            Listed::Marker => None,
            Listed::Version(id) => Some(id),
        });
        for id in versions.take(MOST_HEADS) {
            let answer = self.head(key, Some(&id)).await?;
            match self.identify(&answer, key).await? {
                Some(found) if found.revision == revision => {
                    return Ok(Some(Replica { id, ..found }));
                }
                Some(older) if older.revision < revision => return Ok(None),
                _ => {}
            }
        }
        Ok(None)
    }

    async fn head(&self, key: &str, version: Option<&str>) -> Result<StoreResponse, StoreError> {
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

    /// Returns `None` if the version in this HEAD response is not ours.
    async fn identify(
        &self,
        head: &StoreResponse,
        key: &str,
    ) -> Result<Option<Replica>, ReplicateError> {
        let id = head.header("x-amz-version-id").unwrap_or("null");
        let in_metadata = head.header(replica::HEADER);
        let mark_tag = match in_metadata {
            Some(_) => None,
            None => self.mark_in_tags(head, key, id).await?,
        };
        let Some(mark) = in_metadata.or(mark_tag.as_deref()) else {
            return Ok(None);
        };
        let etag = head.header("etag").unwrap_or_default().trim_matches('"');
        let revision = self.own_revision(mark, key, etag).await?;
        Ok(revision.map(|revision| Replica {
            id: id.to_owned(),
            revision,
            mark_tag,
        }))
    }

    /// The revision in a replica's mark, if it is comparable with the revisions of this store.
    async fn own_revision(
        &self,
        mark: &str,
        key: &str,
        etag: &str,
    ) -> Result<Option<Revision>, ReplicateError> {
        let bucket = &self.to.bucket;
        let is_source = |source: &ReplicaSource| source.revision(mark, bucket, key).is_some();
        let is_ours = is_source(&self.origin) || self.ancestors.iter().any(is_source);
        let revision = replica::revision_in_any_store(mark, self.bucket.id, bucket, key);
        if is_ours || revision.is_none() {
            return Ok(revision);
        }
        let here = self.versions_here(key).await?;
        let is_here = here
            .iter()
            .any(|local| Some(local.revision) == revision && local.etag == etag);
        Ok(revision.filter(|_| is_here))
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

    /// The newest versions of a key.
    async fn listed(&self, key: &str) -> Result<Vec<Listed>, StoreError> {
        let ask = |prefix: &str| {
            StoreRequest::bucket(Method::GET, &self.to.bucket)
                .query("versions", "")
                .query("prefix", prefix)
                .query("encoding-type", "url")
        };
        let mut page = self.ask(ask(key)).await?.xml();
        if page.text_of("IsTruncated") == "true"
            && versions_of(&page, key).is_empty()
            && let Some(folder) = seaweedfs_versions_folder(key)
        {
            page = self.ask(ask(&folder)).await?.xml();
        }
        Ok(versions_of(&page, key))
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
        .filter_map(|line| match line.name.as_str() {
            "DeleteMarker" => Some(Listed::Marker),
            "Version" => Some(Listed::Version(line.text_of("VersionId").to_owned())),
            _ => None,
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
        assert_eq!(found, [Listed::Marker, Listed::Version("2".to_owned())]);
    }

    #[test]
    fn keys_are_not_decoded_if_the_store_has_not_encoded_them() {
        let page = "<ListVersionsResult><Prefix>a+%41</Prefix><DeleteMarker><Key>a+%41</Key></DeleteMarker></ListVersionsResult>";
        let found = versions_of(&Element::parse(page).unwrap(), "a+%41");
        assert_eq!(found, [Listed::Marker]);
    }
}
