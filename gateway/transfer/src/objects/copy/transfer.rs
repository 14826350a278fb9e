//! Copies one file or object.

use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;

use super::between_buckets::CopyContext;
use super::location::CopyLocation::{self, Local, Remote};
use crate::objects::download::DownloadSource;
use crate::objects::upload::{DEFAULT_TYPE, ObjectUpload};
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::visible;

pub struct FileCopy {
    pub from: CopyLocation,
    /// The version of `from`, if it is read from a snapshot.
    pub version: Option<String>,
    pub to: CopyLocation,
    pub size: u64,
}

pub(crate) fn both_local() -> Failure {
    Failure::new(
        Exit::Usage,
        "the source or the destination must be in a bucket",
    )
    .fix("write it as s3://BUCKET/KEY")
}

impl FileCopy {
    /// Returns the number of bytes copied.
    pub async fn run(&self, context: &CopyContext<'_>) -> Result<u64, Failure> {
        self.transfer(context).await.map_err(|failure| Failure {
            what: visible(&format!("cannot copy {}: {}", self.from, failure.what)),
            ..failure
        })
    }

    async fn transfer(&self, context: &CopyContext<'_>) -> Result<u64, Failure> {
        let (client, bar) = (context.client, context.bar);
        match (&self.from, &self.to) {
            (Local(_), Local(_)) => Err(both_local()),
            (Local(path), Remote { bucket, key }) => {
                let unreadable = |cause| Failure::io("cannot read the file", &cause);
                let file = File::open(path).map_err(unreadable)?;
                let size = file.metadata().map_err(unreadable)?.len();
                let content_type = mime_guess::from_path(path)
                    .first_raw()
                    .unwrap_or(DEFAULT_TYPE);
                let upload = ObjectUpload {
                    client,
                    uploads: context.uploads,
                    bucket,
                    key,
                    content_type,
                    no_overwrite: false,
                    if_match: None,
                    key_value: None,
                    ttl: None,
                    bar: bar.clone(),
                };
                Ok(upload.file(Arc::new(file), size).await?.0)
            }
            (Remote { .. }, Local(path)) if self.from.is_folder() && self.size == 0 => {
                create_directory(path).map(|()| 0)
            }
            (Remote { bucket, key }, Local(path)) => {
                path.parent().map_or(Ok(()), create_directory)?;
                let source = DownloadSource {
                    client,
                    bucket,
                    key,
                    version: self.version.as_deref(),
                    range: None,
                };
                source.open().await?.into_path(path, bar).await
            }
            // The marker of a folder that is copied to the top of a bucket.
            (Remote { .. }, Remote { key, .. }) if key.is_empty() => match self.size {
                0 => Ok(0),
                _ => Err(Failure::new(
                    Exit::Failure,
                    "the copy would have an empty key",
                )),
            },
            (
                Remote {
                    bucket: from_bucket,
                    key: from_key,
                },
                Remote { bucket, key },
            ) => {
                let from = (from_bucket.as_str(), from_key.as_str());
                Box::pin(context.copy_object(
                    from,
                    self.version.as_deref(),
                    (bucket.as_str(), key.as_str()),
                ))
                .await
            }
        }
    }
}

fn create_directory(path: &Path) -> Result<(), Failure> {
    fs::create_dir_all(path)
        .map_err(|cause| Failure::io(format!("cannot create {}", path.display()), &cause))
}
