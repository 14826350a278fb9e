//! Fetches data that this node lacks from other replicas.
//!
//! Always true:
//! * the responding replica verifies what it reads from its disk, and the requesting node verifies
//!   what it receives;
//! * a replica responds from its own log only and never forwards a request, so requests cannot
//!   loop;
//! * a replica that has recently failed to respond is tried last. A dead replica costs a reader one
//!   timeout, not one per frame or group.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_base::ids::{ChunkId, NodeId, PayloadId};
use minikv_base::types::KvError;
use minikv_base::types::content::payload_of_row;
use minikv_proto::peer::{self, peer_request, reply};
use minikv_proto::row;
use minikv_state::entry::crc64;
use minikv_state::read;
use minikv_storage::log::{EntryPart, LogError, LogItem};

use super::receive::{name_of, named};
use crate::group::Group;
use crate::replica::peers::PeerError;
use crate::store::ReadItemError;
use crate::store::frames::FramePart;

const MEMBER_ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The other nodes that may have chunks of this group.
fn others(group: &Group) -> Result<Vec<NodeId>, NotFetched> {
    if let Some(others) = group.others().filter(|_| group.is_older_than_answers()) {
        return Ok(others.nodes(group.id));
    }
    // If the membership rows are unreadable, do not report the data as lost: some replica may still
    // have it.
    let members = read::members(&*group.replica.view()).map_err(|_| NotFetched::NotAnswered)?;
    let nodes = members.into_iter().map(|member| NodeId(member.node));
    Ok(nodes.filter(|node| *node != group.replica.node).collect())
}

/// Why data could not be fetched from another replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NotFetched {
    /// Every other replica reported that it does not have the data.
    #[error("no other replica has the data")]
    NobodyHasThem,
    /// A replica that may have the data did not respond.
    #[error("a replica that may have the data did not respond")]
    NotAnswered,
}

/// Tries the replicas one after another. `first` selects where to start, which spreads requests
/// over all replicas. The data must have one of the lengths `lens`, unless that is empty.
fn from_any<'a>(
    group: &'a Group,
    first: u64,
    what: peer_request::What,
    lens: &'a [usize],
) -> BoxFuture<'a, Result<Bytes, NotFetched>> {
    Box::pin(async move {
        let peers = group.peers.as_ref();
        let peers = peers.ok_or(NotFetched::NobodyHasThem)?;
        let mut nodes = others(group)?;
        let first = first % nodes.len().max(1) as u64;
        nodes.rotate_left(first as usize);
        let histories = [&group.pressure.unresponsive, &group.unresponsive];
        for history in histories {
            history.put_last(&mut nodes);
        }
        let mut why = NotFetched::NobodyHasThem;
        for node in nodes {
            let asked = peers.ask(node, group.id, what.clone(), MEMBER_ANSWER_TIMEOUT);
            let answer = asked.await;
            let is_busy = answer.as_ref().is_err_and(PeerError::is_busy);
            for history in histories {
                history.note(node, answer.is_ok() || is_busy);
            }
            let Ok(reply::What::Fetched(fetched)) = answer else {
                why = NotFetched::NotAnswered;
                continue;
            };
            match fetched.bytes {
                Some(bytes)
                    if (lens.is_empty() || lens.contains(&bytes.len()))
                        && crc64(&bytes) == fetched.crc64 =>
                {
                    return Ok(bytes);
                }
                Some(_) => {
                    tracing::error!(group = %group.id, from = node.0, "data fetched from a replica failed verification");
                }
                None => {}
            }
        }
        Err(why)
    })
}

/// Fetches a frame from another replica.
pub async fn frame(
    group: &Group,
    chunk: &ChunkId,
    frame: u32,
    len: usize,
) -> Result<Bytes, NotFetched> {
    let first = chunk.stage.index + u64::from(chunk.ordinal);
    from_any(group, first, frame_request(chunk, frame, None), &[len]).await
}

/// Fetches the wanted bytes of a frame from another replica.
pub(super) async fn frame_part(
    group: &Group,
    chunk: &ChunkId,
    part: &FramePart,
) -> Result<Bytes, NotFetched> {
    let what = frame_request(chunk, part.at.frame, (!part.is_whole()).then_some(part));
    let first = chunk.stage.index + u64::from(chunk.ordinal);
    // Release 0.6 responds with the whole frame.
    let lens = [part.wanted.len(), part.frame_len as usize];
    let bytes = from_any(group, first, what, &lens).await?;
    Ok(if bytes.len() == part.wanted.len() {
        bytes
    } else {
        part.slice(&bytes)
    })
}

fn frame_request(chunk: &ChunkId, frame: u32, part: Option<&FramePart>) -> peer_request::What {
    peer_request::What::FetchFrame(peer::FetchFrame {
        name: Some(name_of(chunk, frame)),
        offset: part.map_or(0, |part| part.wanted.start),
        len: part.map_or(0, |part| part.wanted.end - part.wanted.start),
        frame_len: part.map_or(0, |part| part.frame_len),
    })
}

/// Fetches inline data from another replica and verifies it end to end.
pub async fn inline(
    group: &Group,
    payload: PayloadId,
    offset: u32,
    len: u32,
    checksum: u64,
) -> Result<Bytes, NotFetched> {
    let piece = row::Payload {
        group: u32::from(payload.group.0),
        index: payload.index,
        term: payload.term,
        offset,
        len,
        crc64: checksum,
    };
    let what = peer_request::What::FetchPayload(peer::FetchPayload {
        piece: Some(piece),
        whole: false,
    });
    let bytes = from_any(group, payload.index, what, &[len as usize]).await?;
    match crc64(&bytes) == checksum {
        true => Ok(bytes),
        false => Err(NotFetched::NobodyHasThem),
    }
}

/// Fetches a whole payload from another replica. `len` is its length, if known.
pub async fn payload(
    group: &Group,
    payload: PayloadId,
    len: Option<usize>,
) -> Result<Bytes, NotFetched> {
    let piece = row::Payload {
        group: u32::from(payload.group.0),
        index: payload.index,
        term: payload.term,
        len: len.unwrap_or_default() as u32,
        ..row::Payload::default()
    };
    let what = peer_request::What::FetchPayload(peer::FetchPayload {
        piece: Some(piece),
        whole: true,
    });
    from_any(group, payload.index, what, len.as_slice()).await
}

/// Fetches a frame or a whole payload of any length from another replica.
pub async fn item(group: &Group, item: LogItem) -> Result<Bytes, NotFetched> {
    match item {
        LogItem::Payload(id) => payload(group, id, None).await,
        LogItem::Frame { chunk, frame } => {
            let what = frame_request(&chunk, frame, None);
            from_any(group, chunk.stage.index, what, &[]).await
        }
    }
}

/// Serves another replica's request for all or part of a frame.
pub async fn frame_for_peer(
    group: &Group,
    asked: peer::FetchFrame,
) -> Result<peer::Fetched, KvError> {
    let Ok((chunk, frame)) = named(asked.name.as_ref()) else {
        return Ok(peer::Fetched::default());
    };
    let item = LogItem::Frame { chunk, frame };
    minikv_base::planted!("repaired-bytes-not-verified" => if let Some(bytes) = unverified(group, item).await {
        return answer(group, item, Ok(bytes));
    });
    let store = &group.replica.store;
    if asked.len == 0 {
        return answer(group, item, store.read_item(item).await);
    }
    let wanted = asked.offset..asked.offset.saturating_add(asked.len);
    if let Some(bytes) = store.read_part(item, asked.frame_len, wanted.clone()).await {
        return answer(group, item, Ok(bytes));
    }
    let wanted = wanted.start as usize..wanted.end as usize;
    match store.read_item(item).await {
        Ok(whole) if whole.len() != asked.frame_len as usize || whole.len() < wanted.end => {
            Ok(peer::Fetched::default())
        }
        read => answer(group, item, read.map(|whole| whole.slice(wanted))),
    }
}

/// Serves another replica's request for all or part of a payload.
pub async fn payload_for_peer(
    group: &Group,
    asked: peer::FetchPayload,
) -> Result<peer::Fetched, KvError> {
    let Some(piece) = asked.piece else {
        return Ok(peer::Fetched::default());
    };
    let Ok(payload) = payload_of_row(&piece) else {
        return Ok(peer::Fetched::default());
    };
    let (store, item) = (&group.replica.store, LogItem::Payload(payload));
    if let Some(whole) = unapplied_payload(group, payload).await? {
        let (start, end) = (
            piece.offset as usize,
            piece.offset as usize + piece.len as usize,
        );
        if asked.whole {
            return answer(group, item, Ok(whole));
        } else if end <= whole.len() {
            return answer(group, item, Ok(whole.slice(start..end)));
        }
    }
    if asked.whole {
        return answer(group, item, store.read_item(item).await);
    }
    let read = store.read_inline(payload, piece.offset, piece.len, piece.crc64);
    answer(group, item, read.await)
}

/// A payload might not be in the location index until its entry is applied, so a follower reads it
/// from the entry. Returns `None` if the entry is applied, missing or damaged. A failed read is an
/// error, because it does not show that the entry is damaged.
async fn unapplied_payload(group: &Group, payload: PayloadId) -> Result<Option<Bytes>, KvError> {
    if payload.index <= group.replica.applied() {
        return Ok(None);
    }
    let (log, index) = (&group.replica.store.log, payload.index);
    let range = index..index.saturating_add(1);
    let entry = match log.entries(payload.group, range, 1, EntryPart::Whole).await {
        Ok(mut entries) => entries.pop(),
        Err(LogError::NoEntry { .. } | LogError::EntryDamaged { .. }) => None,
        Err(error) => return Err(KvError::Unavailable(format!("{}: {error}", group.id))),
    };
    let entry = entry.filter(|entry| (entry.id.term, entry.id.index) == (payload.term, index));
    Ok(entry.map(|entry| entry.payload()))
}

/// Builds the response to a peer: the data, or no data if it is missing or corrupt on this node. An
/// error means that the state of the data is currently unknown.
fn answer(
    group: &Group,
    item: LogItem,
    read: Result<Bytes, ReadItemError>,
) -> Result<peer::Fetched, KvError> {
    match read {
        Ok(bytes) => Ok(peer::Fetched {
            crc64: crc64(&bytes),
            bytes: Some(bytes),
        }),
        Err(fault @ (ReadItemError::Absent(_) | ReadItemError::Other(KvError::Damaged(_)))) => {
            tracing::debug!(
                %fault,
                "a peer requested data that is missing or corrupt on this node"
            );
            if matches!(fault, ReadItemError::Other(_)) {
                group.replica.repair_queue.push_damaged_item(item);
            }
            Ok(peer::Fetched::default())
        }
        Err(ReadItemError::Other(error)) => Err(error),
    }
}

/// For planted bugs: reads an item without verifying it.
#[cfg(feature = "planted")]
async fn unverified(group: &Group, item: LogItem) -> Option<Bytes> {
    let store = &group.replica.store;
    let location = store.locations.get(&item).ok()??;
    store.log.read_unverified(location).await.ok()
}
