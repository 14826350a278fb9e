//! Deletes files from a bucket that may be versioned, where a plain DELETE frees no space.
//!
//! Always true:
//! * only versions of exactly the given key are deleted;
//! * the current version goes last, so an interruption leaves a file that pruning finds again;
//! * if versions are locked or access to them is denied, a delete marker still hides the file.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use http::{HeaderMap, Method};
use minikv_service::outbound::xml::Element;
use parking_lot::Mutex;

use super::transfer::BucketConnection;
use minikv_client::ClientCall;
use minikv_client::exit::Failure;
use minikv_client::output::Output;

/// Files whose current version is a delete marker, each with the ID of the newest version below it.
pub type HiddenFiles = BTreeMap<String, Option<String>>;

#[derive(Default)]
pub struct FileVersions {
    /// Learned from responses, which needs no permission to read the bucket's settings.
    is_versioned: AtomicBool,
    /// Why some versions could not be deleted.
    refusal: Mutex<Option<String>>,
}

impl FileVersions {
    pub(crate) fn note_upload(&self, response: &HeaderMap) {
        let id = response.get("x-amz-version-id");
        if id.is_some_and(|id| id != "null") {
            self.is_versioned.store(true, Ordering::Relaxed);
        }
    }

    pub fn is_versioned(&self) -> bool {
        self.is_versioned.load(Ordering::Relaxed)
    }

    /// Why versions were left behind since the last call.
    pub fn take_refusal(&self) -> Option<String> {
        self.refusal.lock().take()
    }

    pub async fn delete(
        &self,
        connection: &BucketConnection,
        bucket: &str,
        key: &str,
    ) -> Result<(), Failure> {
        let was_versioned = self.is_versioned();
        if was_versioned && self.try_delete_all(connection, bucket, key).await? {
            return Ok(());
        }
        let call = ClientCall::new(Method::DELETE).bucket(bucket).key(key);
        let response = send_delete(connection, call).await?;
        // If versioning is suspended, only a deletion reveals it.
        let marker = response.get("x-amz-delete-marker");
        if !was_versioned && marker.is_some_and(|marker| marker == "true") {
            self.is_versioned.store(true, Ordering::Relaxed);
            self.try_delete_all(connection, bucket, key).await?;
        }
        Ok(())
    }

    /// The hidden keys with this prefix. Empty unless deleting them could free space.
    pub async fn hidden(
        &self,
        connection: &BucketConnection,
        bucket: &str,
        prefix: &str,
    ) -> Result<HiddenFiles, Failure> {
        let mut hidden = HiddenFiles::new();
        let can_delete = self.is_versioned.load(Ordering::Relaxed) && self.refusal.lock().is_none();
        let mut next = can_delete.then(|| first_page(bucket, prefix));
        while let Some(call) = next {
            let page = match connection.send_xml(call).await {
                Err(failure) if is_unsupported(&failure) => break,
                page => page?,
            };
            // The versions of a key are listed newest first.
            for marker in page.all("DeleteMarker") {
                if marker.text_of("IsLatest") == "true" {
                    hidden.insert(marker.text_of("Key").to_owned(), None);
                }
            }
            for version in page.all("Version") {
                if let Some(id) = hidden.get_mut(version.text_of("Key")) {
                    id.get_or_insert_with(|| version.text_of("VersionId").to_owned());
                }
            }
            next = next_page(bucket, prefix, &page);
        }
        Ok(hidden)
    }

    /// Warns if versions were left behind since the last call.
    pub(crate) fn warn_if_kept(&self, output: Output) {
        if let Some(why) = self.take_refusal() {
            output.hint(
                &format!("the bucket keeps old versions of deleted files, so their space was not freed: {why}"),
                "allow s3:ListBucketVersions and s3:DeleteObjectVersion; for locked versions, add a lifecycle rule that expires only noncurrent versions",
            );
        }
    }

    /// Returns whether the file is gone.
    async fn try_delete_all(
        &self,
        connection: &BucketConnection,
        bucket: &str,
        key: &str,
    ) -> Result<bool, Failure> {
        match delete_all(connection, bucket, key).await {
            Err(failure) if is_unsupported(&failure) => Ok(false),
            Err(failure) if failure.retry.is_none() => {
                *self.refusal.lock() = Some(failure.what);
                Ok(false)
            }
            result => result,
        }
    }
}

/// Some stores return version IDs although they keep no versions.
fn is_unsupported(failure: &Failure) -> bool {
    failure.code.as_deref() == Some("NotImplemented")
}

fn first_page(bucket: &str, prefix: &str) -> ClientCall {
    ClientCall::new(Method::GET)
        .bucket(bucket)
        .query("versions", "")
        .query("prefix", prefix)
}

fn next_page(bucket: &str, prefix: &str, page: &Element) -> Option<ClientCall> {
    let key = page.text_of("NextKeyMarker");
    (page.text_of("IsTruncated") == "true" && !key.is_empty()).then(|| {
        first_page(bucket, prefix)
            .query("key-marker", key)
            .query("version-id-marker", page.text_of("NextVersionIdMarker"))
    })
}

/// An attempt whose response was lost may have deleted the object. Some stores then respond with 404.
async fn send_delete(
    connection: &BucketConnection,
    call: ClientCall,
) -> Result<HeaderMap, Failure> {
    match connection.send(call).await {
        Err(failure) if matches!(failure.code.as_deref(), Some("NoSuchKey" | "NoSuchVersion")) => {
            Ok(HeaderMap::new())
        }
        sent => Ok(sent?.0),
    }
}

/// Returns whether the key had any versions.
async fn delete_all(
    connection: &BucketConnection,
    bucket: &str,
    key: &str,
) -> Result<bool, Failure> {
    let ids = version_ids(connection, bucket, key).await?;
    for id in &ids {
        let call = ClientCall::new(Method::DELETE).bucket(bucket).key(key);
        send_delete(connection, call.query("versionId", id)).await?;
    }
    Ok(!ids.is_empty())
}

/// The versions and delete markers of a key. The current one is last.
async fn version_ids(
    connection: &BucketConnection,
    bucket: &str,
    key: &str,
) -> Result<Vec<String>, Failure> {
    let (mut found, mut next) = (Vec::new(), Some(first_page(bucket, key)));
    while let Some(call) = next {
        let page = connection.send_xml(call).await?;
        for entry in page.all("Version").chain(page.all("DeleteMarker")) {
            let id = entry.text_of("VersionId");
            if entry.text_of("Key") == key && !id.is_empty() {
                found.push((entry.text_of("IsLatest") == "true", id.to_owned()));
            }
        }
        // The key sorts before all others that it is a prefix of.
        next = next_page(bucket, key, &page).filter(|_| page.text_of("NextKeyMarker") == key);
    }
    found.sort();
    Ok(found.into_iter().map(|(_, id)| id).collect())
}
