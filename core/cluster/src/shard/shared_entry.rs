//! One `Transact` entry that carries independent, unconditional writes to a group.
//!
//! Always true: if the entry is not applied, no write has a result, and each is then proposed by
//! itself. Every write therefore has the result that it would have alone.
//!
//! Elsewhere: which writes share an entry (`put_queue`, `kv::write_batch`).

use minikv_base::types::{IdempotentRequest, KvError, NewVersion, Written};
use minikv_proto::{entry as wire, row};
use minikv_state::apply_result::{ApplyResult, Done};
use minikv_state::entry::{self, Body};
use minikv_state::receipts;
use minikv_state::transact::{MAX_INLINE_PUTS, MAX_ITEMS};
use minikv_storage::log::WriteKind;
use tokio::sync::oneshot;

use crate::group::Group;

/// Two such values fill a short entry.
pub(crate) const MAX_SHARED_VALUE_BYTES: usize = 4 << 10;
/// An entry's space is freed only when its last value is deleted. This bounds the waste.
const PAYLOAD_BYTES_PER_WRITE: usize = 128;

/// `None` if nothing was written. The inner `None` is a delete that created no delete marker.
pub(crate) type SharedResult = Option<Result<Option<Written>, KvError>>;

/// A put's version and value, or `None` for a delete.
pub(crate) type SharedWrite<'a> = Option<(&'a NewVersion, &'a [u8])>;

#[derive(Default)]
pub(crate) struct SharedEntry {
    writes: Vec<wire::Write>,
    /// One for each write, or none.
    requests: Vec<row::Receipt>,
    payload: Vec<u8>,
}

impl SharedEntry {
    /// Whether another write fits. Only puts may fill a long entry.
    pub fn has_room(&self, value: &[u8], is_long: bool) -> bool {
        let max = if is_long { MAX_INLINE_PUTS } else { MAX_ITEMS };
        self.writes.len() < max && self.payload.len() + value.len() <= max * PAYLOAD_BYTES_PER_WRITE
    }

    /// The entry must not have a write of this key yet.
    pub fn push(&mut self, target: wire::Target, write: SharedWrite) {
        let kind = match write {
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
    }

    /// The results are in the order of the writes.
    pub async fn propose(self, group: &Group, kind: WriteKind) -> Vec<SharedResult> {
        let count = self.writes.len();
        let part = wire::TxnPart {
            writes: self.writes,
            requests: self.requests,
            ..wire::TxnPart::default()
        };
        let body = Body::Transact(wire::Transact { part: Some(part) });
        let result = match group.propose(body, &self.payload, kind).await {
            Ok(ApplyResult::Done(Done::Transacted(written))) if written.len() == count => {
                return written.into_iter().map(|one| Some(Ok(one))).collect();
            }
            Ok(ApplyResult::Done(other)) => Some(Err(KvError::Unknown(format!(
                "unexpected result: {other:?}"
            )))),
            Ok(ApplyResult::Refused(_) | ApplyResult::TryAgain(_))
            | Err(KvError::Refused(_) | KvError::NoRoom(_)) => None,
            Err(error) => Some(Err(error)),
        };
        vec![result; count]
    }
}

/// An entry that concurrent tasks join.
#[derive(Default)]
pub(crate) struct OpenEntry {
    entry: SharedEntry,
    results: Vec<oneshot::Sender<SharedResult>>,
}

impl OpenEntry {
    /// An entry without writes has already been taken for its proposal.
    pub fn accepts(&self, target: &wire::Target, write: SharedWrite) -> bool {
        let writes = self.entry.writes.iter();
        let mut targets = writes.filter_map(|write| write.target.as_ref());
        !self.results.is_empty()
            && self
                .entry
                .has_room(write.map_or(&[], |(_, value)| value), false)
            && !targets.any(|other| other.key == target.key && other.bucket == target.bucket)
    }

    /// Adds a write. The future resolves once another task has proposed the entry.
    pub fn join(
        &mut self,
        target: wire::Target,
        write: SharedWrite,
    ) -> impl Future<Output = SharedResult> + use<> {
        self.entry.push(target, write);
        let (sender, result) = oneshot::channel();
        self.results.push(sender);
        let canceled = |_| Some(Err(KvError::Unknown("the write was canceled".to_owned())));
        async move { result.await.unwrap_or_else(canceled) }
    }

    /// Makes the write that joined last an attempt of this request. All writes must have one, or none.
    pub fn set_request(&mut self, request: &IdempotentRequest) {
        self.entry.requests.push(receipts::to_wire(request));
    }

    pub async fn propose(self, group: &Group, kind: WriteKind) {
        let results = self.entry.propose(group, kind).await;
        for (sender, result) in self.results.into_iter().zip(results) {
            // That write may have been canceled.
            let _ = sender.send(result);
        }
    }
}

/// The result of a shared put.
pub(crate) fn written(result: SharedResult) -> Option<Result<Written, KvError>> {
    let missing = || KvError::Unknown("a put returned no version".to_owned());
    Some(result?.and_then(|written| written.ok_or_else(missing)))
}
