//! Finds the versions that `cp --snapshot` copies.

use futures::TryFutureExt;
use futures::stream::{self, StreamExt, TryStreamExt};
use http::Method;
use minikv_service::ops::point_in_time::{PastFolder, PastObject};

use super::Copies;
use super::location::CopyLocation;
use super::transfer::FileCopy;
use minikv_client::bucket_snapshots::{self, snapshot_call};
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::visible;
use minikv_client::{CliClient, ClientCall};

pub struct SnapshotSource {
    /// A client for the HTTP port.
    pub admin: CliClient,
    pub name: String,
}

impl SnapshotSource {
    async fn first_page(&self, bucket: &str, prefix: &str) -> Result<ClientCall, Failure> {
        let snapshot = bucket_snapshots::find(&self.admin, bucket, prefix, &self.name).await?;
        Ok(snapshot_call(Method::GET, bucket, &snapshot, "objects")
            .query("prefix", prefix)
            .query("recursive", "true"))
    }

    pub async fn object(
        &self,
        bucket: &str,
        key: &str,
        to: CopyLocation,
    ) -> Result<FileCopy, Failure> {
        // A key sorts before all others that it is a prefix of.
        let page: PastFolder = self
            .admin
            .send_json(self.first_page(bucket, key).await?)
            .await?;
        let object = page
            .objects
            .into_iter()
            .find(|object| object.key == key)
            .ok_or_else(|| {
                let what = format!("{bucket}/{key} is not in snapshot {}", self.name);
                Failure::new(Exit::NotFound, visible(&what)).fix("to copy a folder, add -r")
            })?;
        Ok(copy_of(bucket, object, to))
    }

    pub fn folder<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a str,
        destination: &'a CopyLocation,
    ) -> Copies<'a> {
        let pages = move |first: ClientCall| {
            stream::try_unfold(
                (first, Some(String::new())),
                move |(first, after)| async move {
                    let Some(after) = after else {
                        return Ok::<_, Failure>(None);
                    };
                    let page: PastFolder = self
                        .admin
                        .send_json(first.clone().query("after", &after))
                        .await?;
                    Ok(Some((page.objects, (first, page.after))))
                },
            )
        };
        let copy = move |object: PastObject| {
            let name = object.key.strip_prefix(prefix).ok_or_else(|| {
                Failure::new(Exit::Failure, "the server returned an invalid listing")
            })?;
            let to = destination.join(name)?;
            Ok::<_, Failure>(copy_of(bucket, object, to))
        };
        self.first_page(bucket, prefix)
            .map_ok(pages)
            .try_flatten_stream()
            .map_ok(move |objects| stream::iter(objects).map(copy))
            .try_flatten()
            .boxed_local()
    }
}

fn copy_of(bucket: &str, object: PastObject, to: CopyLocation) -> FileCopy {
    FileCopy {
        from: CopyLocation::Remote {
            bucket: bucket.to_owned(),
            key: object.key,
        },
        version: Some(object.version_id),
        to,
        size: object.size,
    }
}
