//! Counts the packed objects that cannot be read with only the drives of the surviving nodes.
//!
//! Always true:
//! * it needs no quorum, and includes the entries that the recovery will commit;
//! * a count that fails or takes too long is marked as partial. It never prevents a recovery.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::{DriveId, GroupId, VShard};
use minikv_base::types::content::Content;
use minikv_cluster::group::log_end;
use minikv_drives::plan::readable::{Readability, intact_fragments, readability};
use minikv_proto::peer;
use minikv_state::{keys, read};
use minikv_storage::engine::{EngineError, View};

use super::hosting::GroupHost;

/// An operator is waiting, and the rows of a billion objects take hours to read.
pub(super) const COUNT_TIME: Duration = Duration::from_secs(10);

/// The packed objects that cannot be read until drives of the lost nodes are added to surviving ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct UnreadableObjects {
    /// Each version, and each multipart upload in progress, counts as one.
    pub objects: u64,
    /// Bytes of the objects in packs with too few fragments. Some small ones are still readable.
    pub pack_bytes: u64,
    /// Whether the count ended early, so that there may be more.
    pub is_partial: bool,
}

impl UnreadableObjects {
    pub(super) const UNKNOWN: UnreadableObjects = UnreadableObjects {
        objects: 0,
        pack_bytes: 0,
        is_partial: true,
    };

    pub(super) fn and(self, other: UnreadableObjects) -> UnreadableObjects {
        UnreadableObjects {
            objects: self.objects + other.objects,
            pack_bytes: self.pack_bytes + other.pack_bytes,
            is_partial: self.is_partial || other.is_partial,
        }
    }

    pub(super) fn of_wire(said: peer::UnreadableObjects) -> UnreadableObjects {
        UnreadableObjects {
            objects: said.objects,
            pack_bytes: said.pack_bytes,
            is_partial: said.partial,
        }
    }

    pub(super) fn to_wire(self) -> peer::UnreadableObjects {
        peer::UnreadableObjects {
            objects: self.objects,
            pack_bytes: self.pack_bytes,
            partial: self.is_partial,
        }
    }
}

/// Counts in this node's replicas.
pub(super) async fn count(host: &GroupHost, asked: peer::CountUnreadable) -> UnreadableObjects {
    let drives: Arc<BTreeSet<DriveId>> = Arc::new(asked.drives.into_iter().map(DriveId).collect());
    let deadline = clock::now() + COUNT_TIME;
    let counts = asked.groups.into_iter().map(|id| {
        let drives = drives.clone();
        async move {
            let Some(group) = host.router.groups.find(GroupId(id as u16)) else {
                return UnreadableObjects::UNKNOWN;
            };
            let counted = log_end::query(&group, move |view| count_in(view, &drives, deadline));
            counted.await.unwrap_or_else(|error| {
                tracing::warn!(group = id, %error, "cannot count the objects that a recovery leaves unreadable");
                UnreadableObjects::UNKNOWN
            })
        }
    });
    let counts = join_all(counts).await.into_iter();
    counts.fold(UnreadableObjects::default(), UnreadableObjects::and)
}

fn count_in(
    view: &dyn View,
    drives: &BTreeSet<DriveId>,
    deadline: Instant,
) -> Result<UnreadableObjects, EngineError> {
    let (mut found, mut affected) = (UnreadableObjects::default(), BTreeSet::<VShard>::new());
    let has = |drive| drives.contains(&drive);
    // All packs first: they are few, so their total is known even if time runs out.
    for owned in read::vshards(view)? {
        for pack in read::packs(view, owned.vshard) {
            let pack = pack?;
            if pack.attached_bytes() > 0 && intact_fragments(&pack, has) < pack.layout.scheme.data()
            {
                found.pack_bytes += pack.attached_bytes();
                affected.insert(owned.vshard);
            }
        }
    }
    for range in affected.into_iter().map(keys::object_rows) {
        // The parts of an upload are adjacent.
        let mut counted_upload = None;
        for row in view.scan(&range.from, &range.to) {
            if clock::now() > deadline {
                return Ok(found.and(UnreadableObjects::UNKNOWN));
            }
            let (key, row) = row?;
            let upload = keys::parse_part(&key).map(|(upload, _)| upload);
            if (upload.is_none() || upload != counted_upload)
                && let Some(Content::Chunks(run)) = read::final_content_of_row(&key, row)?
                && let Some(at) = read::packed_run(view, run.vshard, run.stage)?
                && readability(&at, has) != Readability::Readable
                && read::object_of_row(view, run.vshard, &key)?.is_some()
            {
                found.objects += 1;
                counted_upload = upload;
            }
        }
    }
    Ok(found)
}
