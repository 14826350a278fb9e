//! Finds the objects that MinIO's listings omit, such as `a/b` if `a` is also an object.
//!
//! No request reveals them. MinIO keeps each key in a folder of that name, so the command searches
//! those of its drives that it can read. Deleting `a` also uncovers `a/b`.
//!
//! Always true: a folder only suggests a key; MinIO's responses decide whether it exists.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use futures::stream::{self, LocalBoxStream, StreamExt, TryStreamExt};
use minikv_client::exit::Failure;
use serde_json::Value;
use tokio::sync::mpsc;
use walkdir::WalkDir;

use super::check::has_compliance_lock;
use super::key::History;
use super::source::drives;
use super::{Mover, MovingBucket};
use crate::import::listing::{BucketListing, Key};
use crate::import::transfer::at_source;

/// The folder of each key has this file.
const OBJECT_FILE: &str = "xl.meta";
/// Replaces the final slash of a key in its folder's name.
const SLASH_SUFFIX: &str = "__XLDIR__";

pub type Histories<'b> = LocalBoxStream<'b, Result<History, Failure>>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Search {
    BelowObjects,
    /// For a bucket whose listing is empty.
    Everywhere,
}

/// `None` if the drive is on another machine, or this user may not read it.
fn local_path(drive: &Value) -> Option<PathBuf> {
    let path = PathBuf::from(drive["path"].as_str()?);
    let format =
        minikv_config::text_file::read_bytes(&path.join(".minio.sys/format.json"), 1).ok()?;
    let format: Value = serde_json::from_slice(&format).ok()?;
    (format["xl"]["this"].as_str()? == drive["uuid"].as_str()?).then_some(path)
}

pub fn can_search(info: &Value) -> bool {
    drives(info).next().is_some() && drives(info).all(|drive| local_path(drive).is_some())
}

/// Sends the keys in the last of a bucket's folders, except those that an earlier one has.
fn walk(roots: &[PathBuf], search: Search, found: &mpsc::Sender<io::Result<String>>) {
    let Some((root, earlier)) = roots.split_last() else {
        return;
    };
    let is_object = |root: &Path, key: &Path| root.join(key).join(OBJECT_FILE).is_file();
    let is_wanted = |root: &Path, key: &Path| {
        let mut parents = key.ancestors().skip(1).filter(|it| *it != Path::new(""));
        search == Search::Everywhere || parents.any(|parent| is_object(root, parent))
    };
    let key_of = |file: &Path| {
        let key = file.parent()?.strip_prefix(root).ok()?;
        let has_it = |other: &PathBuf| is_object(other, key) && is_wanted(other, key);
        if !is_wanted(root, key) || earlier.iter().any(has_it) {
            return None;
        }
        let name = key.to_str()?;
        let folder = name.strip_suffix(SLASH_SUFFIX);
        Some(folder.map_or_else(|| name.to_owned(), |folder| format!("{folder}/")))
    };
    for entry in WalkDir::new(root).min_depth(2) {
        let key = match entry.map_err(io::Error::from) {
            Ok(file) if file.file_name() == OBJECT_FILE => key_of(file.path()).map(Ok),
            Err(cause) if cause.kind() != ErrorKind::NotFound => Some(Err(cause)),
            _ => None,
        };
        if found.is_closed() || key.is_some_and(|key| found.blocking_send(key).is_err()) {
            return;
        }
    }
}

impl<'a> Mover<'a> {
    /// The search begins when the stream is first polled. It skips excluded keys.
    pub(super) fn unlisted<'b>(
        &'b self,
        bucket: &'b MovingBucket<'a>,
        search: Search,
    ) -> Histories<'b> {
        let names = async move {
            let info = self.source_info().await?;
            let roots = drives(&info).filter_map(local_path);
            let roots = Vec::from_iter(roots.map(|drive| drive.join(bucket.name)));
            let (found, mut names) = mpsc::channel(1);
            for last in 0..roots.len() {
                let (roots, found) = (roots[..=last].to_vec(), found.clone());
                tokio::task::spawn_blocking(move || walk(&roots, search, &found));
            }
            let names = stream::poll_fn(move |context| names.poll_recv(context));
            Ok::<_, Failure>(
                names.map_err(|cause| Failure::io("cannot search MinIO's drives", &cause)),
            )
        };
        let look_up = move |name: String| async move {
            let head = self.head_at_source(bucket, &name).await?;
            let history = self.history_at_source(bucket, &name, head).await?;
            let exists = history.is_partial || !history.key.versions.is_empty();
            Ok::<_, Failure>(exists.then_some(history))
        };
        let names = stream::once(names).try_flatten();
        names.try_filter_map(look_up).boxed_local()
    }

    /// The key that hides this one, unless it must stay in MinIO. It has no versions if it is hidden too.
    pub(super) async fn deletable_parent(
        &self,
        bucket: &MovingBucket<'a>,
        key: &str,
    ) -> Result<Option<Key>, Failure> {
        let name = key.rsplit_once('/').unwrap_or_default().0;
        if name.is_empty() || !self.args.delete_source || self.args.excludes(bucket.name, name) {
            return Ok(None);
        }
        let listing = BucketListing {
            prefix: name,
            with_details: true,
            ..self.source_listing(bucket.name)
        };
        let first = listing.keys().next().await.map_err(at_source)?;
        let parent = Key {
            name: name.to_owned(),
            ..first.filter(|it| it.name == name).unwrap_or_default()
        };
        Ok((!has_compliance_lock(&parent)).then_some(parent))
    }

    /// Moves and deletes the key that hides this one, if that is allowed.
    pub(super) async fn uncover(
        &self,
        bucket: &MovingBucket<'a>,
        key: &str,
    ) -> Result<(), Failure> {
        let Some(parent) = self.deletable_parent(bucket, key).await? else {
            return Ok(());
        };
        self.check_layout().await?;
        let verified = Box::pin(self.move_key(bucket, &parent.name, None, None)).await?;
        let parent = self.deletable_parent(bucket, key).await?;
        let parent = parent.filter(|it| verified.covers(&it.versions));
        // The sweep reports a parent that MinIO keeps.
        self.remove(bucket, parent.as_slice()).await.map(drop)
    }
}
