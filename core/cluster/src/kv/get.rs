//! Reads the bytes of a version.
//!
//! Inline content can move to a pack after its row was read. A reader that misses it therefore looks
//! for a run with the index of its payload.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use minikv_base::ids::{PayloadId, VShard};
use minikv_base::steps::{self, WaitStep};
use minikv_base::types::content::{ChunkRun, Content};
use minikv_base::types::{
    ByteRange, ContentStream, KvError, Part, Refusal, Version, VersionSelector,
};
use minikv_state::read;
use minikv_storage::engine::View;
use minikv_storage::log::LogItem;

use super::Kv;
use crate::chunk::get::{self, Extent};
use crate::group::Group;
use crate::store::ReadItemError;
use crate::store::ReadSource;

impl Kv {
    /// Streams the verified bytes in `range` of a version, in bounded memory. The range must be
    /// within `0..size`. While the stream exists, the data that it has yet to read is not released.
    /// An error ends the stream, and the connection must then be reset.
    pub fn content(&self, version: &Version, range: ByteRange) -> ContentStream {
        let (kv, version) = (self.clone(), Arc::new(version.clone()));
        let begun = async move {
            let group = kv.router().route(version.bucket, &version.key)?.group;
            let extents = match kv.extents(&group, &version, range).await {
                Ok(extents) => extents,
                // Not damage: the version was deleted since it was looked up, and its parts with it.
                Err(_) if !kv.still_exists(&version).await? => {
                    return Err(Refusal::NoSuchVersion.into());
                }
                Err(error) => return Err(error),
            };
            // All streams are created now, because they pin their chunks.
            let is_chunks = |extent: &Extent| matches!(extent, Extent::Chunks { .. });
            let mut pieces: Vec<_> = extents
                .chunk_by(|one, next| is_chunks(one) && is_chunks(next))
                .map(|extents| kv.pieces(&group, &version, extents))
                .collect();
            // Inline content cannot be pinned, so it is read first. In S3, only the last part is that small.
            if let [_, .., Extent::Inline { .. }] = extents[..]
                && let Some(last) = pieces.pop()
            {
                match last.try_collect::<Vec<_>>().await {
                    Ok(read) => pieces.push(stream::iter(read).map(Ok).boxed()),
                    Err(fault) => return Err(kv.read_error(&version, fault).await),
                }
            }
            let pieces = stream::iter(pieces).flatten();
            let store = kv.inner.store.clone();
            let pieces = pieces.inspect(move |_| store.repair_budget.note_request());
            let with_reason = pieces.or_else(move |fault| {
                let (kv, version) = (kv.clone(), version.clone());
                async move { Err(kv.read_error(&version, fault).await) }
            });
            Ok::<_, KvError>(with_reason)
        };
        stream::once(begun).try_flatten().boxed()
    }

    /// Streams extents of chunks, or one inline extent.
    fn pieces(
        &self,
        group: &Arc<Group>,
        version: &Arc<Version>,
        extents: &[Extent],
    ) -> BoxStream<'static, Result<Bytes, ReadItemError>> {
        let drives = self.router().drives.clone();
        let pieces = get::throttled_content(
            drives,
            group.clone(),
            extents.to_vec(),
            ReadSource::Cache,
            self.is_throttled.clone(),
        );
        let [
            Extent::Inline {
                payload, wanted, ..
            },
        ] = extents
        else {
            return pieces.boxed();
        };
        let reader = (self.clone(), group.clone(), version.clone());
        let (payload, wanted) = (*payload, wanted.clone());
        let followed = pieces.or_else(move |fault| {
            let ((kv, group, version), wanted) = (reader.clone(), wanted.clone());
            async move { kv.follow(&group, &version, payload, wanted, fault).await }
        });
        followed.boxed()
    }

    /// Reads inline content from the pack that it has moved to. Returns `fault` if it has not moved.
    fn follow<'a>(
        &'a self,
        group: &'a Arc<Group>,
        version: &'a Version,
        payload: PayloadId,
        wanted: ByteRange,
        fault: ReadItemError,
    ) -> BoxFuture<'a, Result<Bytes, ReadItemError>> {
        Box::pin(async move {
            let Some(run) = self.run_of_payload(group, version, payload).await? else {
                return Err(fault);
            };
            let (drives, extents) = (
                self.router().drives.clone(),
                vec![Extent::Chunks { run, wanted }],
            );
            let pieces = get::content(drives, group.clone(), extents, ReadSource::Cache);
            Ok(pieces.try_collect::<Vec<_>>().await?.concat().into())
        })
    }

    async fn run_of_payload(
        &self,
        group: &Group,
        version: &Version,
        payload: PayloadId,
    ) -> Result<Option<ChunkRun>, KvError> {
        if !self.router().drives.exist() {
            return Ok(None);
        }
        let Some(now) = self.look_up_again(version).await? else {
            return Ok(None);
        };
        let mut contents = vec![now.content.clone()];
        if let Content::Upload { upload, parts } = &now.content {
            let (vshard, all) = (VShard::of(now.bucket, &now.key), 0..now.new.size);
            let look = |view: &dyn View| read::part_contents(view, vshard, *upload, parts, &all);
            contents.extend(
                group
                    .query(look)
                    .await?
                    .into_iter()
                    .map(|part| part.content),
            );
        }
        Ok(contents.into_iter().find_map(|content| match content {
            Content::Chunks(run) if run.stage.index == payload.index => Some(run),
            _ => None,
        }))
    }

    /// The whole verified content of an empty or inline version. Returns `None` if it has chunks or
    /// parts; use `content` for those. `Refused(NoSuchVersion)` means that it was overwritten or
    /// deleted after the lookup, so look it up again.
    pub async fn inline_content(&self, version: &Version) -> Result<Option<Bytes>, KvError> {
        match &version.content {
            Content::Empty => Ok(Some(Bytes::new())),
            Content::Inline {
                payload,
                offset,
                len,
                crc64,
            } => {
                let group = self.router().route(version.bucket, &version.key)?.group;
                let read = get::inline(&group, *payload, *offset, *len, *crc64);
                let mut read = steps::waits(WaitStep::ReadContent, Some(group.id), read).await;
                if let Err(fault) = read {
                    let wanted = 0..u64::from(*len);
                    read = self.follow(&group, version, *payload, wanted, fault).await;
                }
                if matches!(read, Err(ReadItemError::Absent(LogItem::Payload(_))))
                    && group.peers.is_some()
                    && self.still_exists(version).await?
                {
                    // This replica's state came in a snapshot from a replica whose copy of this
                    // data was damaged.
                    read = get::inline_from_peer(&group, *payload, *offset, *len, *crc64).await;
                }
                match read {
                    Ok(bytes) => Ok(Some(bytes)),
                    Err(fault) => Err(self.read_error(version, fault).await),
                }
            }
            Content::Chunks(_) | Content::Upload { .. } => Ok(None),
        }
    }

    /// The parts of a multipart version, in ascending order. Empty for other versions.
    pub async fn version_parts(&self, version: &Version) -> Result<Vec<Part>, KvError> {
        let Content::Upload { upload, parts } = &version.content else {
            return Ok(Vec::new());
        };
        let route = self.router().route(version.bucket, &version.key)?;
        let vshard = VShard::of(version.bucket, &version.key);
        let look = |view: &dyn View| read::parts_of_version(view, vshard, *upload, parts);
        match route.group.query(look).await {
            // Not damage: the version was deleted since it was looked up, and its parts with it.
            Err(KvError::Damaged(_)) if !self.still_exists(version).await? => {
                Err(Refusal::NoSuchVersion.into())
            }
            found => found,
        }
    }

    /// Where the bytes of a range are stored.
    async fn extents(
        &self,
        group: &Group,
        version: &Version,
        range: ByteRange,
    ) -> Result<Vec<Extent>, KvError> {
        if let Content::Upload { upload, parts } = &version.content {
            let vshard = VShard::of(version.bucket, &version.key);
            let look = |view: &dyn View| read::part_contents(view, vshard, *upload, parts, &range);
            let parts = group.query_stale(look).await?;
            let extents = parts.into_iter().filter_map(|part| {
                let from = range.start.max(part.offset) - part.offset;
                let to = range
                    .end
                    .min(part.offset + part.size)
                    .checked_sub(part.offset)?;
                extent(&part.content, from..to)
            });
            return Ok(extents.collect());
        }
        Ok(extent(&version.content, range).into_iter().collect())
    }

    /// Turns a failed read of a version's bytes into the error for the client.
    async fn read_error(&self, version: &Version, fault: ReadItemError) -> KvError {
        let item = match fault {
            ReadItemError::Other(error) => return with_key(version, error),
            ReadItemError::Absent(item) => item,
        };
        match self.still_exists(version).await {
            Ok(false) => Refusal::NoSuchVersion.into(),
            Ok(true) => self.missing_bytes(version, item).await,
            Err(error) => error,
        }
    }

    /// The error for a version that exists but whose data is not on this node.
    async fn missing_bytes(&self, version: &Version, item: LogItem) -> KvError {
        let route = match self.router().route(version.bucket, &version.key) {
            Ok(route) => route,
            Err(error) => return error,
        };
        match item {
            LogItem::Payload(payload) if route.group.peers.is_some() => {
                match get::payload_on_peer(&route.group, payload).await {
                    ReadItemError::Other(error) => error,
                    ReadItemError::Absent(item) => self.report_missing(version, &item),
                }
            }
            // The other replicas have already been tried.
            item => self.report_missing(version, &item),
        }
    }

    async fn look_up_again(&self, version: &Version) -> Result<Option<Version>, KvError> {
        let Some(bucket) = self.router().bucket_by_id(version.bucket).await? else {
            return Ok(None);
        };
        let which = VersionSelector::Id(version.id);
        self.head(&bucket, &version.key, &which).await
    }

    fn still_exists<'a>(&'a self, version: &'a Version) -> BoxFuture<'a, Result<bool, KvError>> {
        Box::pin(async move {
            let now = self.look_up_again(version).await?;
            Ok(
                now.is_some_and(|now| match (&now.content, &version.content) {
                    // A ranged read lists only the parts that it needs.
                    (Content::Upload { upload: now, .. }, Content::Upload { upload, .. }) => {
                        now == upload
                    }
                    (now, content) => now == content,
                }),
            )
        })
    }

    fn report_missing(&self, version: &Version, item: &LogItem) -> KvError {
        let key = String::from_utf8_lossy(&version.key);
        let what = format!("{key}: {item} is missing on this disk");
        self.inner.store.damage.note_missing(*item, what.clone());
        KvError::Damaged(what)
    }
}

/// Names the object in an error about its data.
fn with_key(version: &Version, error: KvError) -> KvError {
    let key = String::from_utf8_lossy(&version.key);
    match error {
        KvError::Unavailable(why) => KvError::Unavailable(format!("{key}: {why}")),
        error => error,
    }
}

fn extent(content: &Content, wanted: ByteRange) -> Option<Extent> {
    if wanted.is_empty() {
        return None;
    }
    match content {
        // The parts of an upload are never uploads themselves.
        Content::Empty | Content::Upload { .. } => None,
        Content::Inline {
            payload,
            offset,
            len,
            crc64,
        } => Some(Extent::Inline {
            payload: *payload,
            offset: *offset,
            len: *len,
            crc64: *crc64,
            wanted,
        }),
        Content::Chunks(run) => Some(Extent::Chunks {
            run: run.clone(),
            wanted,
        }),
    }
}
