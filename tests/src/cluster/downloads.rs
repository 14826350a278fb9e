//! Slow downloads after the faults, one through each node. Each object is overwritten or deleted
//! once its first bytes have arrived.
//!
//! Always true:
//! * a download takes longer than freed chunks are kept, so it completes only if the leader is
//!   notified that they are still being read;
//! * an operator may move groups and drain the node in the meantime. Only a node that crashes or is
//!   removed may cut off its clients, unless all replicas of a group are replaced: new replicas do
//!   not copy deleted data.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use minikv_base::env::{clock, task};
use minikv_cluster::kv::{
    Bucket, Conditions, ContentStream, Kv, KvError, Refusal, VersionSelector,
};

use super::history::Value;
use super::nodes::Nodes;
use super::objects::{content, is_large, put_bytes, put_if};
use super::trace::Trace;

/// The prefix of their keys.
pub const PREFIX: &str = "download-";
/// Frames are read ahead. At this size, most of the object is still unread when it is removed.
const MIN_BYTES: usize = 100 << 10;
/// Twice as long as these nodes keep freed chunks.
const PAUSE: Duration = Duration::from_secs(30);

/// Downloads in progress.
pub struct Downloads(Vec<task::JoinHandle<Option<String>>>);

impl Downloads {
    /// Begins one through each of these nodes.
    pub fn begin(nodes: &Nodes, through: &[u64], bucket: &Bucket, trace: &Trace) -> Downloads {
        let begin = |node: &u64| {
            let (nodes, node, bucket, trace) =
                (nodes.clone(), *node, bucket.clone(), trace.clone());
            task::spawn(async move {
                let (kv, scope) = nodes.access(node)?;
                let groups = members_of_groups(&nodes);
                let is_replaced = |members: &Vec<u64>| {
                    !members.is_empty() && members.iter().all(|node| nodes.is_removed(*node))
                };
                let ended = scope.enter(download(kv, bucket, node, trace.clone()));
                match ended.await {
                    Ok(Ok(())) => None,
                    Ok(Err(KvError::Refused(Refusal::NoSuchVersion)))
                        if groups.iter().any(is_replaced) =>
                    {
                        trace.say(format!("node {node}'s download has outlived all replicas"));
                        None
                    }
                    Ok(Err(error)) if !nodes.is_removed(node) => {
                        Some(format!("a slow download through node {node}: {error}"))
                    }
                    // The node was removed or crashed.
                    _ => {
                        trace.say(format!("node {node} ended a slow download"));
                        None
                    }
                }
            })
        };
        Downloads(through.iter().map(begin).collect())
    }

    /// Waits for all downloads to finish. Returns the violations.
    pub async fn end(self) -> Vec<String> {
        let mut broken = Vec::new();
        for download in self.0 {
            match download.await {
                Ok(what) => broken.extend(what),
                Err(error) => broken.push(error.to_string()),
            }
        }
        broken
    }
}

/// The members of each group, once for each of its running replicas.
fn members_of_groups(nodes: &Nodes) -> Vec<Vec<u64>> {
    let intact = nodes.intact().into_iter();
    let running = intact.filter_map(|node| nodes.running(node));
    let groups = running.flat_map(|node| node.members().into_values());
    let ids = groups.map(|members| members.into_iter().map(|(id, _)| id).collect());
    ids.collect()
}

/// A value whose object has many chunks.
fn value_of(node: u64) -> Value {
    let long = |value: &Value| is_large(*value) && content(*value).len() >= MIN_BYTES;
    (1_000_000 * node..).find(long).unwrap_or_default()
}

/// Returns an error if the download was cut off or returned wrong data.
async fn download(kv: Kv, bucket: Bucket, node: u64, trace: Trace) -> Result<(), KvError> {
    let key = Bytes::from(format!("{PREFIX}{node}"));
    let bytes = content(value_of(node));
    let (mut pieces, first) = match begin(&kv, &bucket, &key, bytes.clone()).await {
        Ok(begun) => begun,
        Err(error) => {
            // A joining node may fail. `progress` checks the others.
            trace.say(format!(
                "node {node} could not start a slow download: {error}"
            ));
            return Ok(());
        }
    };
    let mut read = BytesMut::from(first);
    let gone = match node.is_multiple_of(2) {
        true => put_bytes(&kv, &bucket, key, Bytes::from("new"), "new").await,
        false => {
            let (current, always) = (VersionSelector::Current, Conditions::default());
            let deleted = kv.delete(&bucket, key, current, always).await;
            deleted.map(drop)
        }
    };
    trace.say(format!(
        "the object being downloaded from node {node} was removed: {gone:?}"
    ));
    clock::sleep(PAUSE).await;
    while let Some(piece) = pieces.next().await {
        read.extend_from_slice(&piece?);
    }
    match read == bytes {
        true => Ok(()),
        false => Err(KvError::Damaged(format!(
            "received {} bytes that do not match the object",
            read.len()
        ))),
    }
}

/// Writes the object and starts reading it. Returns the first piece and a stream of the rest.
async fn begin(
    kv: &Kv,
    bucket: &Bucket,
    key: &Bytes,
    bytes: Bytes,
) -> Result<(ContentStream, Bytes), KvError> {
    put_if(
        kv,
        bucket,
        key.clone(),
        bytes,
        "download",
        Default::default(),
    )
    .await?;
    let version = kv.head(bucket, key, &VersionSelector::Current).await?;
    let not_there = || KvError::Unavailable("the object is missing".to_owned());
    let version = version.ok_or_else(not_there)?;
    let mut pieces = kv.content(&version, 0..version.new.size);
    let first = pieces.next().await.ok_or_else(not_there)??;
    Ok((pieces, first))
}
