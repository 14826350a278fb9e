//! Detects that a whole group is older than a drive, as after restoring every node's data directory.
//!
//! A fragment is written only after the entry in its name is committed. If the group has not reached
//! that entry, it has lost entries, and would judge their files to be garbage. Raising its incarnation
//! makes them orphans on all nodes, exactly as after `minikv recover`.
//!
//! Always true: a group is compared with its newest file on a drive before any of its files there is
//! deleted. A group that has caught up with its lost index by then is not detected.
//!
//! Elsewhere: a single node, which refuses to start (`open`); the use of orphans (`leader::reattach`).

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use minikv_base::ids::GroupId;
use minikv_base::types::KvError;
use minikv_cluster::group::Group;
use minikv_proto::entry::RaiseIncarnation;
use minikv_state::entry::Body;
use minikv_state::read;
use minikv_storage::drive::Drive;
use tokio::sync::Mutex;

use crate::node::{DriveNode, commit, drive_failed};

/// For each group, the incarnation and index of the entry that placed its newest file.
type NewestEntries = BTreeMap<GroupId, (u32, u64)>;

/// The groups that have not been compared with one drive yet. `None` until the drive is listed.
#[derive(Default)]
pub(super) struct RollbackCheck(Mutex<Option<NewestEntries>>);

impl RollbackCheck {
    /// Call when the drive may have gained files that this process did not write.
    pub(super) async fn reset(&self) {
        *self.0.lock().await = None;
    }

    /// Whether verdicts that `group` gives from now on may delete files of the drive.
    pub(super) async fn has_passed(&self, group: GroupId) -> bool {
        let unchecked = self.0.lock().await;
        unchecked
            .as_ref()
            .is_some_and(|groups| !groups.contains_key(&group))
    }

    /// Compares all remaining groups at once, because clients advance their indexes meanwhile.
    pub(super) async fn run(&self, drive: &Drive, node: &DriveNode) -> Result<(), KvError> {
        let mut guard = self.0.lock().await;
        let unchecked = match &mut *guard {
            Some(unchecked) => unchecked,
            unlisted => unlisted.insert(newest_entries(drive).await?),
        };
        let mut comparisons = Vec::new();
        for (id, newest) in unchecked.clone() {
            // A group that this store does not have gives no verdicts.
            if let Ok(group) = node.router.groups.get(id) {
                comparisons.push(compare(drive, group, newest));
            }
        }
        let mut result = Ok(());
        for compared in join_all(comparisons).await {
            match compared {
                Ok(group) => _ = unchecked.remove(&group),
                Err(error) => result = Err(error),
            }
        }
        result
    }
}

/// Raises the incarnation of `group` if it has not reached `newest`. Returns its ID.
async fn compare(drive: &Drive, group: Arc<Group>, newest: (u32, u64)) -> Result<GroupId, KvError> {
    if group.has_unreadable_rows() {
        return Err(KvError::Unavailable(format!(
            "{} has damaged rows",
            group.id
        )));
    }
    let incarnation = group.query(read::incarnation).await?;
    let incarnation = incarnation
        .ok_or_else(|| KvError::Unavailable(format!("{} is not formed yet", group.id)))?;
    if newest > (incarnation, group.newest_index_read()) {
        let incarnation = newest.0.saturating_add(1);
        commit(
            &group,
            Body::RaiseIncarnation(RaiseIncarnation { incarnation }),
        )
        .await?;
        tracing::error!(
            group = %group.id,
            path = %drive.path().display(),
            "a drive is newer than the data directories, which are probably old copies; its \
             files are kept. Put the current directories back, or run `minikv drive purge` to \
             give up the newer data"
        );
    }
    Ok(group.id)
}

async fn newest_entries(drive: &Drive) -> Result<NewestEntries, KvError> {
    let mut entries = NewestEntries::new();
    for file in drive.newest_files().await.map_err(drive_failed)? {
        let newest = entries.entry(file.pack.0.group).or_default();
        *newest = (file.incarnation, file.index).max(*newest);
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn only_compared_groups_of_a_listed_drive_may_delete() {
        let unchecked = NewestEntries::from([(GroupId(1), (1, 7))]);
        let check = RollbackCheck(Mutex::new(Some(unchecked)));
        let passed = |group| check.has_passed(GroupId(group)).now_or_never().unwrap();
        assert!(!passed(1) && passed(2));
        check.reset().now_or_never().unwrap();
        assert!(!passed(2));
    }
}
