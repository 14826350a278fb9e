//! Looks up a bucket's snapshots, for the `--snapshot` flag and `minikv bucket snapshot`.

use http::Method;
use minikv_service::ops::bucket_snapshots::{ListedSnapshot, SnapshotList, SnapshotOpError};

use crate::exit::{Exit, Failure};
use crate::{CliClient, ClientCall};

pub fn bucket_call(method: Method, bucket: &str, resource: &str) -> ClientCall {
    ClientCall::new(method)
        .service("minikv")
        .path("/admin/v1/buckets")
        .part(bucket)
        .part(resource)
}

/// The call fails if another snapshot has taken the name.
pub fn snapshot_call(
    method: Method,
    bucket: &str,
    snapshot: &ListedSnapshot,
    operation: &str,
) -> ClientCall {
    bucket_call(method, bucket, "snapshots")
        .part(&snapshot.name)
        .part(operation)
        .query("id", &snapshot.id)
}

pub async fn read(client: &CliClient, bucket: &str, prefix: &str) -> Result<SnapshotList, Failure> {
    client
        .send_json(bucket_call(Method::GET, bucket, "snapshots").query("prefix", prefix))
        .await
}

/// Looks up a snapshot for a command that reads the keys under `prefix`.
pub async fn find(
    client: &CliClient,
    bucket: &str,
    prefix: &str,
    name: &str,
) -> Result<ListedSnapshot, Failure> {
    let mut all = read(client, bucket, prefix).await?.snapshots.into_iter();
    all.find(|snapshot| snapshot.name == name).ok_or_else(|| {
        let error = SnapshotOpError::not_found(bucket, name);
        Failure {
            code: Some("NoSuchSnapshot".to_owned()),
            ..Failure::new(Exit::NotFound, error.to_string())
        }
    })
}
