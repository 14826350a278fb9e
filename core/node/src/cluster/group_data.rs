//! Deletes this node's data for a group, except its vote.
//!
//! Always true: the deletion may crash at any point and is then repeated from the start.

use std::path::Path;

use bytes::Bytes;
use minikv_base::env::disk::remove_all;
use minikv_base::env::task;
use minikv_base::ids::GroupId;
use minikv_storage::log::{Ack, LogError};
use tokio::sync::oneshot;

use crate::StartError;
use crate::storage::Storage;

/// Items per page when scanning the location index.
const ITEMS_PER_PAGE: usize = 4096;

/// Deletes the group's locations, log, engine and received snapshots. `vote` is as stored in the
/// log, or empty if the group has not voted.
pub(crate) async fn delete(
    storage: &Storage,
    data_dir: &Path,
    id: GroupId,
    vote: Bytes,
) -> Result<(), StartError> {
    let locations = &storage.store.locations;
    let unreadable = StartError::state("places");
    let mut after = None;
    loop {
        let page = locations
            .items(after.as_ref(), ITEMS_PER_PAGE)
            .map_err(&unreadable)?;
        for item in &page {
            if item.group() == id {
                locations.remove(item).map_err(&unreadable)?;
            }
        }
        match page.last() {
            Some(last) if page.len() == ITEMS_PER_PAGE => after = Some(*last),
            _ => break,
        }
        task::yield_now().await;
    }
    locations.mark_checked(|item| item.group() == id);
    // Checkpoint before the log drops its entries: a location that reappeared afterward would stay
    // forever.
    let written = storage.store.checkpoint_places().await;
    written.map_err(&unreadable)?;
    acknowledged(|ack| storage.log.remove_group(id, ack)).await?;
    if !vote.is_empty() {
        acknowledged(|ack| storage.log.save_vote(id, vote, ack)).await?;
    }
    let name = id.to_string();
    let failed = StartError::io("remove a group's leftover files", data_dir);
    for above in ["groups", "incoming", "sled", "rocksdb"] {
        let dir = data_dir.join(above).join(&name);
        remove_all(&*storage.disk, &dir).map_err(failed)?;
    }
    let synced = storage.disk.sync_dir(&data_dir.join("groups")).await;
    synced.map_err(failed)
}

/// Queues a record and waits until it is durable. If no result arrives, the log has stopped, which
/// its owner detects.
async fn acknowledged(queue: impl FnOnce(Ack) -> Result<(), LogError>) -> Result<(), LogError> {
    let (sender, written) = oneshot::channel();
    queue(Box::new(move |done| _ = sender.send(done)))?;
    written.await.unwrap_or(Ok(()))
}
