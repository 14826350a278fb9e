//! Reads the versions of the source bucket.

use std::collections::VecDeque;

use bytes::Bytes;
use minikv_base::types::preserved::Preserved;
use minikv_cluster::kv::{KvError, Revision};
use minikv_model::auth::permit::Action;
use minikv_model::object::import_source::ImportSource;

use super::link::ReplicationLink;
use super::send::VersionToReplicate;
use crate::ops::version_name::client_id;
use crate::ops::{OpError, authorize};
use crate::store::{ListItem, ListPoint, ListRequest, Lock, Version};

const PAGE: u32 = 1_000;

/// A version or delete marker at the source.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LocalVersion {
    /// The version ID that clients see.
    pub name: String,
    pub revision: Revision,
    pub is_marker: bool,
    pub etag: String,
    /// When it was written to this store.
    pub written_ms: u64,
    /// Its ID in the store that it was imported from.
    pub imported_id: Option<String>,
    /// Its encoded record and tags.
    pub meta: Bytes,
    pub tags: Bytes,
    pub lock: Lock,
}

impl LocalVersion {
    pub fn source<'a>(&'a self, key: &'a str) -> VersionToReplicate<'a> {
        VersionToReplicate {
            key,
            version: &self.name,
            revision: self.revision,
        }
    }

    fn of(version: &Version) -> LocalVersion {
        let (name, meta) = (client_id(version), &version.new.meta);
        let preserved = Preserved::read(meta);
        let imported_id = match ImportSource::read(meta) {
            Some(source) if source.id.is_empty() => Some("null".to_owned()),
            Some(source) => Some(source.id),
            None => preserved.is_some().then(|| name.clone()),
        };
        LocalVersion {
            name,
            revision: version.revision(),
            is_marker: version.is_delete_marker,
            etag: version.new.etag.clone(),
            written_ms: preserved.map_or(version.modified_ms, |it| it.imported_ms),
            imported_id,
            meta: meta.clone(),
            tags: version.new.tags.clone(),
            lock: version.new.lock,
        }
    }
}

/// An expired retention and a released hold protect nothing.
pub fn is_locked(lock: &Lock, now_ms: u64) -> bool {
    lock.hold == Some(true) || lock.retention.is_some_and(|it| it.until_ms > now_ms)
}

/// A key with all its versions, newest first.
pub struct LocalKey {
    pub name: String,
    pub versions: Vec<LocalVersion>,
}

impl LocalKey {
    fn new(name: String, versions: Vec<LocalVersion>) -> LocalKey {
        LocalKey { name, versions }
    }
}

pub type Keys = VecDeque<LocalKey>;

impl ReplicationLink {
    async fn scan(
        &self,
        request: ListRequest,
    ) -> Result<(Vec<Version>, Option<ListPoint>), OpError> {
        let (caller, bucket) = (self.reader(), self.bucket_ref());
        let action = Action::ListBucketVersions;
        let opened = authorize::open(&self.ctx, &caller, action, &bucket, None).await?;
        let failed = |error: KvError| OpError::kv(error, &bucket.name, "");
        let scanned = opened
            .store()
            .scan_bounded(&opened, request)
            .await
            .map_err(failed)?;
        let versions = scanned.items.into_iter().filter_map(|item| match item {
            ListItem::Version(version) => Some(*version),
            ListItem::Prefix(_) => None,
        });
        Ok((versions.collect(), scanned.next))
    }

    /// Returns the keys that follow `after`, and whether this is the last page.
    pub async fn page(&self, after: &str) -> Result<(Keys, bool), OpError> {
        let request = ListRequest {
            after: after.to_owned().into(),
            max: PAGE,
            versions: true,
            ..ListRequest::default()
        };
        let (versions, next) = self.scan(request).await?;
        let mut keys = by_key(&versions);
        if next.is_some()
            && let Some(LocalKey { name: last, .. }) = keys.pop_back()
        {
            // The page may end partway through this key's versions.
            if keys.is_empty() {
                let all = self.versions_here(&last).await?;
                keys.push_back(LocalKey::new(last, all));
            }
        }
        Ok((keys, next.is_none()))
    }

    /// All versions of a key, newest first.
    pub async fn versions_here(&self, key: &str) -> Result<Vec<LocalVersion>, OpError> {
        let (mut found, mut from) = (Vec::new(), ListPoint::default());
        loop {
            let request = ListRequest {
                prefix: key.to_owned().into(),
                after: from.after,
                after_version: from.after_version,
                after_hidden: from.after_hidden,
                max: PAGE,
                versions: true,
                ..ListRequest::default()
            };
            let (versions, next) = self.scan(request).await?;
            let is_meant = |version: &&Version| version.key == key.as_bytes();
            let here = versions.iter().take_while(is_meant);
            let before = found.len();
            found.extend(here.map(LocalVersion::of));
            match next {
                // Other keys may share this prefix.
                Some(next) if found.len() - before == versions.len() => from = next,
                _ => return Ok(found),
            }
        }
    }
}

fn by_key(versions: &[Version]) -> Keys {
    let same = versions.chunk_by(|one, next| one.key == next.key);
    let key = |versions: &[Version]| {
        let key = versions.first().map(|version| &*version.key);
        let key = String::from_utf8_lossy(key.unwrap_or_default()).into_owned();
        LocalKey::new(key, versions.iter().map(LocalVersion::of).collect())
    };
    same.map(key).collect()
}
