//! Stores a frame on this node, for a local or remote request.
//!
//! Always true:
//! * a frame is accepted only for a stage that is open according to this node's own rows, or for a
//!   claimed run that this node is waiting for. If the stage or run is dropped while the frame is being
//!   written, its location is not recorded. Otherwise a late frame would stay forever;
//! * "stored" is returned after the fsync, together with this replica's *life*: the index of the
//!   entry that made it a member, according to its own rows. Within one life, a node removes
//!   nothing that its group references. If the life were not reported, a frame that this node
//!   removed when it left the group would still count as a copy after it rejoined;
//! * the life is read before the frame is looked up or written, and only after the replica has
//!   caught up;
//! * a frame that arrives twice is stored once. Different bytes under the same name are rejected.

use std::sync::atomic::Ordering;
use std::time::Duration;

use minikv_base::ids::{ChunkId, StageId};
use minikv_base::types::KvError;
use minikv_base::types::content::{Malformed, vshard_of};
use minikv_proto::peer::{self, frame_stored::Outcome};
use minikv_state::entry::crc64;
use minikv_state::read;
use minikv_storage::engine::unreadable;
use minikv_storage::log::{Frame, Permit, Stream, WriteKind};

use crate::group::Group;
use crate::store::WriteFrameError;
use crate::store::stage_watch::StageWatch;

/// How long to wait for this node to apply the entry that opened the stage.
pub(crate) const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// Stores a frame of an open stage and returns this replica's life (0 if this node is not a
/// member). On return, the frame is durable, its location is recorded and the permit is released.
pub(crate) async fn store_frame(
    group: &Group,
    frame: Frame,
    permit: Permit,
) -> Result<u64, WriteFrameError> {
    let (watched, life) = admit_frame(group, frame.chunk).await?;
    let store = &group.replica.store;
    minikv_base::planted!("frame-acknowledged-before-fsync" => {
        write_later(store.clone(), frame, watched, permit);
        return Ok(life);
    });
    let kept = store.write_frame(frame, &watched).await;
    drop(permit);
    kept.map(|()| life)
}

/// Like `store_frame`, but waits for a later fsync. See `Log::append_frame_deferred`.
pub(super) async fn store_frame_deferred(
    group: &Group,
    frame: Frame,
    until_written: Box<dyn Send>,
) -> Result<u64, WriteFrameError> {
    let (watched, life) = admit_frame(group, frame.chunk).await?;
    let kept = group
        .replica
        .store
        .write_frame_deferred(frame, &watched, until_written);
    kept.await.map(|()| life)
}

/// Checks that a frame of this chunk may be written. Returns a watch on its stage, and this replica's life.
async fn admit_frame(group: &Group, chunk: ChunkId) -> Result<(StageWatch, u64), WriteFrameError> {
    let stage = chunk.stage;
    let replica = &group.replica;
    replica.store.repair_budget.note_request();
    // Each replica checks its own disk. A full disk does not block writes as long as the others
    // form a majority.
    let space = replica.store.log.room();
    let kept_free = replica.store.kept_from_frames.load(Ordering::Relaxed);
    if !space.admits(WriteKind::Ordinary) || space.free < kept_free {
        return Err(KvError::NoRoom("the disk is nearly full".to_owned()).into());
    }
    // The rows of a replica that has not caught up may show an earlier life.
    let needed = stage.index.max(group.floor());
    group.wait_until_applied(needed, APPLY_TIMEOUT).await?;
    let watched = replica.stage_watches.watch(stage);
    let view = replica.view();
    let open = read::stage(&*view, chunk.vshard, stage).map_err(unreadable)?;
    let life = read::member_since(&*view, replica.node.0).map_err(unreadable)?;
    drop(view);
    let is_open = minikv_base::planted!("frames-of-closed-stages-taken", true, open.is_some());
    // A claim needs only a majority. Rejecting the late copies would send them over a slow link twice.
    if !is_open && !watched.is_claimed(&chunk) {
        return Err(WriteFrameError::Closed);
    }
    Ok((watched, life))
}

/// Handles a frame sent by another node.
pub async fn store_frame_for_peer(group: &Group, asked: peer::StoreFrame) -> peer::FrameStored {
    let kept = store_checked(group, asked).await;
    let life = *kept.as_ref().unwrap_or(&0);
    let outcome = match kept {
        Ok(_) => Outcome::Stored,
        Err(WriteFrameError::Closed) => Outcome::Closed,
        Err(WriteFrameError::OtherBytes(what)) => {
            tracing::error!(%what, "received a frame whose content differs from the stored frame of the same name");
            Outcome::OtherBytes
        }
        Err(WriteFrameError::Failed(KvError::NoRoom(_))) => Outcome::NoRoom,
        Err(WriteFrameError::Failed(error)) => {
            tracing::debug!(group = %group.id, %error, "could not store a frame");
            Outcome::Unknown
        }
    };
    peer::FrameStored {
        outcome: outcome as i32,
        life,
    }
}

async fn store_checked(group: &Group, asked: peer::StoreFrame) -> Result<u64, WriteFrameError> {
    let (chunk, frame) = named(asked.name.as_ref()).map_err(malformed)?;
    if chunk.stage.group != group.id || crc64(&asked.bytes) != asked.crc64 {
        return Err(malformed(Malformed("frame")));
    }
    // On a slow link, the entry that opened the stage may be far behind the frame. Giving up would only
    // make the sender repeat the frame.
    if group.replica.applied() < chunk.stage.index
        && let Some(raft) = group.raft()
    {
        let applied = raft.wait_until_applied(chunk.stage.index, Duration::MAX);
        let applied = raft.unless_silent(APPLY_TIMEOUT, applied).await;
        if !matches!(applied, Ok(Ok(()))) {
            return Err(KvError::Unavailable(format!(
                "{} has not caught up on this node",
                group.id
            ))
            .into());
        }
    }
    let log = &group.replica.store.log;
    let permit = log.admit(Stream::Blob, asked.bytes.len()).await;
    let permit = permit.map_err(crate::store::log_failed)?;
    let frame = Frame {
        chunk,
        frame,
        bytes: asked.bytes,
    };
    store_frame(group, frame, permit).await
}

fn malformed(what: Malformed) -> WriteFrameError {
    KvError::Unavailable(what.to_string()).into()
}

/// Decodes a frame name into its chunk and frame number.
pub(super) fn named(name: Option<&peer::FrameName>) -> Result<(ChunkId, u32), Malformed> {
    let name = name.ok_or(Malformed("no frame"))?;
    let chunk = ChunkId {
        vshard: vshard_of(name.vshard)?,
        stage: StageId::of_row(name.stage.as_ref())?,
        ordinal: name.chunk,
    };
    Ok((chunk, name.frame))
}

pub(super) fn name_of(chunk: &ChunkId, frame: u32) -> peer::FrameName {
    peer::FrameName {
        vshard: u32::from(chunk.vshard.0),
        stage: Some(chunk.stage.to_row()),
        chunk: chunk.ordinal,
        frame,
    }
}

/// For planted bugs: writes a frame after it has been acknowledged.
#[cfg(feature = "planted")]
fn write_later(
    store: std::sync::Arc<crate::store::LocalStore>,
    frame: Frame,
    watched: StageWatch,
    permit: Permit,
) {
    minikv_base::env::task::spawn(async move {
        let _ = store.write_frame(frame, &watched).await;
        drop(permit);
    });
}
