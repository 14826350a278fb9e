//! Commits the independent writes of one call with few entries.
//!
//! Unconditional deletes and small puts that are issued together for the same group share one
//! `Transact` entry. If that entry is not applied, each write is proposed by itself.
//!
//! Always true: every write has the result that it would have alone.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use minikv_base::env::task;
use minikv_base::ids::{GroupId, VersionId};
use minikv_base::types::{
    Bucket, Conditions, KvError, NewContent, NewVersion, VersionSelector, Written,
};
use minikv_proto::entry as wire;
use minikv_state::apply_result::{ApplyResult, Done};
use minikv_state::entry::{self, Body};
use minikv_state::transact::MAX_ITEMS;
use minikv_storage::log::WriteKind;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

use super::Kv;
use super::objects::unexpected;
use crate::group::Group;

/// The values of an entry are read together, and their space is freed only when the last one is
/// deleted. This bounds both costs.
const MAX_PAYLOAD_BYTES: usize = 8 << 10;
/// Larger values would share an entry with too few others to gain anything.
const MAX_VALUE_BYTES: usize = 1 << 10;
/// Concurrent writes with an entry of their own. More would starve other calls.
const MAX_SEPARATE: usize = 256;

/// `None` if nothing was written. The inner `None` is a delete that created no delete marker.
type SharedResult = Option<Result<Option<Written>, KvError>>;

/// The writes of one call. Their futures must be polled concurrently, and dropped together.
pub struct WriteBatch {
    /// For each group, the entry that collects deletes (`true`) and the one that collects puts.
    /// They are separate because deletes are accepted on a full disk.
    open: Mutex<BTreeMap<(GroupId, bool), OpenEntry>>,
    separate: Semaphore,
}

impl Default for WriteBatch {
    fn default() -> WriteBatch {
        WriteBatch {
            open: Mutex::default(),
            separate: Semaphore::new(MAX_SEPARATE),
        }
    }
}

type OpenEntry = Arc<Mutex<SharedEntry>>;

#[derive(Default)]
struct SharedEntry {
    writes: Vec<wire::Write>,
    payload: Vec<u8>,
    results: Vec<oneshot::Sender<SharedResult>>,
}

impl SharedEntry {
    /// An entry without writes has already been proposed.
    fn accepts(&self, target: &wire::Target, value: &[u8]) -> bool {
        let mut targets = self.writes.iter().filter_map(|write| write.target.as_ref());
        (1..MAX_ITEMS).contains(&self.writes.len())
            && self.payload.len() + value.len() <= MAX_PAYLOAD_BYTES
            && !targets.any(|other| other.key == target.key && other.bucket == target.bucket)
    }

    fn push(
        &mut self,
        target: wire::Target,
        put: Option<(&NewVersion, &[u8])>,
    ) -> oneshot::Receiver<SharedResult> {
        let kind = match put {
            None => wire::write::Kind::Delete(wire::WriteDelete {}),
            Some((new, value)) => {
                let mut content = entry::inline(value);
                if let Some(wire::NewContent {
                    kind: Some(wire::new_content::Kind::Inline(inline)),
                }) = &mut content
                {
                    inline.offset = self.payload.len() as u32;
                }
                self.payload.extend_from_slice(value);
                wire::write::Kind::Put(wire::WritePut {
                    version: entry::new_version(new),
                    content,
                })
            }
        };
        self.writes.push(wire::Write {
            target: Some(target),
            kind: Some(kind),
        });
        let (sender, result) = oneshot::channel();
        self.results.push(sender);
        result
    }

    async fn propose(self, group: &Group, kind: WriteKind) {
        let part = wire::TxnPart {
            writes: self.writes,
            ..wire::TxnPart::default()
        };
        let body = Body::Transact(wire::Transact { part: Some(part) });
        let count = self.results.len();
        let results = match group.propose(body, &self.payload, kind).await {
            Ok(ApplyResult::Done(Done::Transacted(written))) if written.len() == count => written
                .into_iter()
                .map(|written| Some(Ok(written)))
                .collect(),
            Ok(ApplyResult::Done(other)) => vec![Some(Err(unexpected(&other))); count],
            Ok(ApplyResult::Refused(_) | ApplyResult::TryAgain(_))
            | Err(KvError::Refused(_) | KvError::NoRoom(_)) => vec![None; count],
            Err(error) => vec![Some(Err(error)); count],
        };
        for (sender, result) in self.results.into_iter().zip(results) {
            // That write may have been canceled.
            let _ = sender.send(result);
        }
    }
}

impl WriteBatch {
    /// Like `Kv::put`.
    pub async fn put(
        &self,
        kv: &Kv,
        bucket: &Bucket,
        key: Bytes,
        new: NewVersion,
        content: NewContent,
        conditions: Conditions,
    ) -> Result<Written, KvError> {
        if let NewContent::Inline(value) = &content
            && value.len() <= MAX_VALUE_BYTES.min(kv.inner.inline_bytes)
            && conditions == Conditions::default()
        {
            kv.may_have_ttl(&new).await?;
            if let Some(written) = self.share(kv, bucket, &key, Some((&new, value))).await {
                let missing = || KvError::Unknown("a put returned no version".to_owned());
                return written?.ok_or_else(missing);
            }
        }
        let _permit = self.separate.acquire().await;
        kv.put(bucket, key, new, content, conditions).await
    }

    /// Deletes the current version of a key. Returns the ID of the delete marker and whether it is the
    /// null version, if one was created.
    pub async fn delete(
        &self,
        kv: &Kv,
        bucket: &Bucket,
        key: Bytes,
    ) -> Result<Option<(VersionId, bool)>, KvError> {
        if let Some(marker) = self.share(kv, bucket, &key, None).await {
            return Ok(marker?.map(|marker| (marker.id, marker.is_null)));
        }
        let _permit = self.separate.acquire().await;
        let deleted =
            Box::pin(kv.delete(bucket, key, VersionSelector::Current, Conditions::default()))
                .await?;
        Ok(deleted.marker.map(|id| (id, deleted.marker_is_null)))
    }

    async fn share(
        &self,
        kv: &Kv,
        bucket: &Bucket,
        key: &Bytes,
        put: Option<(&NewVersion, &[u8])>,
    ) -> SharedResult {
        let route = kv.router().route(bucket.id, key).ok()?;
        let target = wire::Target {
            origin: kv.origin(),
            ..route.target(bucket, key)
        };
        let (opened, result) = {
            let mut open = self.open.lock();
            let entry = open.entry((route.group.id, put.is_none())).or_default();
            let is_first = !entry
                .lock()
                .accepts(&target, put.map_or(&[], |(_, value)| value));
            if is_first {
                *entry = Arc::default();
            }
            let result = entry.lock().push(target, put);
            (is_first.then(|| entry.clone()), result)
        };
        if let Some(entry) = opened {
            // Let the call's other writes join.
            task::yield_now().await;
            let entry = std::mem::take(&mut *entry.lock());
            let kind = if put.is_some() {
                WriteKind::Ordinary
            } else {
                WriteKind::Releasing
            };
            Box::pin(entry.propose(&route.group, kind)).await;
        }
        let canceled = |_| Some(Err(KvError::Unknown("the batch was canceled".to_owned())));
        result.await.unwrap_or_else(canceled)
    }
}
