//! The `complete` file: the groups whose copies were complete at a clean shutdown. The next startup
//! skips the search of their rows.
//!
//! Always true:
//! * the file is valid only for the boot directly after the one that wrote it, so a crash or a run
//!   of an older build invalidates it;
//! * it is ignored if startup finds damage in the log, or fewer items in the location index than
//!   before;
//! * if the file is missing or unreadable, every copy is searched.
//!
//! Chunks on the replicated missing-copies list do not make a copy incomplete here, because that
//! list already causes them to be fetched.
//!
//! Elsewhere: the search (`repair::search`), the meaning of a finished search (`store::search`).

use std::io;
use std::path::Path;

use minikv_base::env::task;
use minikv_cluster::group::Group;
use minikv_cluster::group::registry::Registry;
use minikv_cluster::store::LocalStore;
use prost::Message;

use super::Node;
use super::storage::Storage;
use minikv_storage::mirrored_file::{MirroredFile, MirroredRead};

const FORMAT: u32 = 1;

#[derive(Clone, PartialEq, Message)]
struct CompleteCopies {
    /// The number of the boot that wrote it.
    #[prost(uint64, tag = "1")]
    boot: u64,
    #[prost(uint32, repeated, tag = "2")]
    groups: Vec<u32>,
    /// The number of items in the location index.
    #[prost(uint64, tag = "3")]
    items: u64,
}

fn file_in(dir: &Path) -> MirroredFile {
    MirroredFile::new(dir, "complete", *b"minikvCC")
}

fn live_items(store: &LocalStore) -> u64 {
    let segments = store.locations.segments().into_iter();
    segments.map(|(_, _, live)| live.items).sum()
}

/// Schedules a search of every copy that is not known to be complete. `boot`: the number of this start.
pub(super) fn schedule_searches(storage: &Storage, dir: &Path, boot: u64, groups: &Registry) {
    let saved = read(storage, dir).filter(|saved| {
        saved.boot + 1 == boot
            && storage.recovered.damage.is_empty()
            && storage.recovered.lost.is_empty()
            && live_items(&storage.store) >= saved.items
    });
    let complete = saved.map(|saved| saved.groups).unwrap_or_default();
    for group in groups.data() {
        if complete.contains(&u32::from(group.id.0)) {
            group.replica.searches.assume_complete();
        } else {
            group.replica.repair_queue.push_everything();
        }
    }
}

fn read(storage: &Storage, dir: &Path) -> Option<CompleteCopies> {
    let Ok(MirroredRead::Intact { bodies, .. }) = file_in(dir).read(&*storage.disk) else {
        return None;
    };
    let body = bodies.into_iter().find(|body| body.format == FORMAT)?;
    CompleteCopies::decode(body.bytes).ok()
}

fn is_complete(group: &Group) -> bool {
    let replica = &group.replica;
    // This directory exists while a snapshot is being installed. That snapshot may have just
    // replaced the rows.
    let incoming = replica.snapshot_dir.disk.list(&replica.snapshot_dir.dir);
    incoming.is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
        && replica.searches.is_settled()
        && !replica.repair_queue.is_search_due()
        && replica.engine.damage().is_empty()
}

impl Node {
    /// Writes the `complete` file. Call this last in a shutdown, after the log is closed. A node
    /// without peers never searches, so it writes nothing.
    pub(super) async fn save_complete_copies(&self) -> io::Result<()> {
        let groups = self.router.groups.data().filter(|group| is_complete(group));
        let complete = CompleteCopies {
            boot: self.boot.number,
            groups: groups.map(|group| u32::from(group.id.0)).collect(),
            items: live_items(&self.store),
        };
        let is_damaged =
            !self.store.damage.lines().is_empty() || !self.store.locations.damage().is_empty();
        if self.transport.is_none() || complete.groups.is_empty() || is_damaged {
            return Ok(());
        }
        let (disk, file) = (self.env.disk.clone(), file_in(&self.options.data_dir));
        let write = async move { file.write(&*disk, FORMAT, &complete.encode_to_vec()).await };
        let written = task::spawn_thread("complete", write).await;
        written.map_err(io::Error::other).flatten()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// The example of docs/internals/formats/data-dir.md.
    #[test]
    fn format_1_is_written_and_read_byte_for_byte() {
        let complete = CompleteCopies {
            boot: 300,
            groups: vec![1, 2],
            items: 1000,
        };
        let body = [0x08, 0xac, 0x02, 0x12, 0x02, 0x01, 0x02, 0x18, 0xe8, 0x07];
        assert_eq!(complete.encode_to_vec(), body);
        assert_eq!(CompleteCopies::decode(&body[..]).unwrap(), complete);
    }
}
