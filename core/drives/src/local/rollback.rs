//! Detects that a whole group is older than a drive, as after restoring every node's data directory.
//!
//! A fragment is written only after the entry in its name is committed. If the group has not reached
//! that entry, it has lost entries, and would judge their files to be garbage. Raising its incarnation
//! makes them orphans on all nodes, exactly as after `minikv recover`.
//!
//! Clients reuse the lost indexes while a drive is being listed, or is not mounted yet. So the files
//! from before this start (*inherited* files) are compared with the group's position at this start.
//! Clients can also overtake the first read of that position, but not the election of their leader.
//!
//! What all of that misses, the group's `placer` rows show when a file is judged (`check`).
//!
//! Appends change no name. They show in a pack that is idle although its file has more intact blocks
//! than its row.
//!
//! Always true:
//! * a group is compared with its newest file on a drive before any of its files there is deleted;
//! * a file is compared only with a linearizable read or an election that began after it was written,
//!   so a lagging replica is never taken for a rollback.
//!
//! Elsewhere: a single node, which refuses to start (`open`); the use of orphans (`leader::reattach`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use minikv_base::env::clock;
use minikv_base::ids::{DriveId, GroupId, VShard};
use minikv_base::types::KvError;
use minikv_cluster::group::Group;
use minikv_proto::entry::RaiseIncarnation;
use minikv_state::entry::Body;
use minikv_state::read::{self, AppendablePack};
use minikv_storage::drive::{Drive, DriveError, FragmentName, PAGE_BLOCK_BYTES};
use minikv_storage::engine::{EngineError, View};
use tokio::sync::Mutex;

use crate::node::{DriveNode, commit, drive_failed};

const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The incarnation and index of an entry.
pub(crate) type GroupPosition = (u32, u64);

/// The entries that placed a group's newest files on a drive.
#[derive(Clone, Copy, Default)]
struct NewestFiles {
    any: GroupPosition,
    inherited: GroupPosition,
}

impl NewestFiles {
    /// The incarnation that turns the files of lost entries into orphans, unless the group has it.
    fn needed_incarnation(self, at_start: GroupPosition, now: GroupPosition) -> Option<u32> {
        let pairs = [(self.any, now), (self.inherited, at_start)];
        let lost = pairs.into_iter().filter(|(file, group)| file > group);
        let needed = lost.map(|(file, _)| file.0.saturating_add(1)).max();
        needed.filter(|needed| *needed > now.0)
    }
}

/// The lower of two bounds on the entries that were committed before this start.
fn start_position((incarnation, read): GroupPosition, first_led: Option<u64>) -> GroupPosition {
    (incarnation, first_led.map_or(read, |led| led.min(read)))
}

type NewestEntries = BTreeMap<GroupId, NewestFiles>;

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
            Some(unchecked) if unchecked.is_empty() => return Ok(()),
            Some(unchecked) => unchecked,
            unlisted => unlisted.insert(newest_entries(drive).await?),
        };
        let mut comparisons = Vec::new();
        for (id, newest) in unchecked.clone() {
            // A group that this store does not have gives no verdicts.
            if let Ok(group) = node.router.groups.get(id) {
                comparisons.push(compare(drive, node, group, newest));
            }
        }
        let mut result = Ok(());
        for compared in join_all(comparisons).await {
            match compared {
                Ok(group) => _ = unchecked.remove(&group),
                Err(error) => result = Err(error),
            }
        }
        if result.is_ok() {
            drive.track_inherited(false);
        }
        result
    }
}

/// Records each group's position as soon as it has a leader. Waits for no drive.
pub(super) async fn record_start_positions(node: Weak<DriveNode>) {
    let Some(map) = node.upgrade().map(|node| node.router.map()) else {
        return;
    };
    let groups: BTreeSet<GroupId> = (0..=u8::MAX)
        .map(|shard| map.home(VShard(shard)).group)
        .collect();
    let mut reads = Vec::new();
    for id in groups {
        reads.push(record_start_position(node.clone(), id));
    }
    join_all(reads).await;
}

async fn record_start_position(weak: Weak<DriveNode>, id: GroupId) {
    while let Some(node) = weak.upgrade() {
        // The drive's checker makes the same read, and reports its errors.
        if let Ok(group) = node.router.groups.get(id)
            && let Ok(now) = position(&group).await
        {
            node.start_positions.lock().entry(id).or_insert(now);
            return;
        }
        drop(node);
        clock::sleep(RETRY_DELAY).await;
    }
}

/// At least the position of every entry that was committed before this call.
async fn position(group: &Group) -> Result<GroupPosition, KvError> {
    if group.has_unreadable_rows() {
        return Err(KvError::Unavailable(format!(
            "{} has damaged rows",
            group.id
        )));
    }
    let incarnation = group.query(read::incarnation).await?;
    let incarnation = incarnation
        .ok_or_else(|| KvError::Unavailable(format!("{} is not formed yet", group.id)))?;
    Ok((incarnation, group.newest_index_read()))
}

/// Raises the incarnation of `group` if it has lost the entries of `newest`. Returns its ID.
async fn compare(
    drive: &Drive,
    node: &DriveNode,
    group: Arc<Group>,
    newest: NewestFiles,
) -> Result<GroupId, KvError> {
    let now = position(&group).await?;
    let first_read = *node.start_positions.lock().entry(group.id).or_insert(now);
    let at_start = start_position(first_read, group.first_led_index());
    let mut needed = newest.needed_incarnation(at_start, now);
    if let Some(id) = drive.online_id().filter(|_| needed.is_none()) {
        let lost = lost_appends(drive, id, &group).await?;
        needed = lost.map(|incarnation| incarnation.saturating_add(1));
    }
    if let Some(incarnation) = needed {
        keep_newer_files(&group, incarnation).await?;
    }
    Ok(group.id)
}

/// Raises the incarnation of a group that has lost entries, which makes their files orphans.
pub(crate) async fn keep_newer_files(group: &Group, incarnation: u32) -> Result<(), KvError> {
    commit(
        group,
        Body::RaiseIncarnation(RaiseIncarnation { incarnation }),
    )
    .await?;
    tracing::error!(
        group = %group.id,
        "a drive is newer than the data directories, which are probably old copies; its files are \
         kept. Put the current directories back, or run `minikv drive purge` to give up the newer data"
    );
    Ok(())
}

/// The files of idle packs that are on this drive, each with its committed length.
pub(super) fn idle_files(
    view: &dyn View,
    drive: DriveId,
) -> Result<Vec<(FragmentName, u64)>, EngineError> {
    let shards = read::vshards(view)?.into_iter();
    let shards: Vec<_> = shards
        .map(|owned| read::appendable_packs(view, owned.vshard))
        .collect();
    let mut files = Vec::new();
    for packs in shards {
        files.extend(packs?.iter().filter_map(|one| idle_file(one, drive)));
    }
    Ok(files)
}

fn idle_file(one: &AppendablePack, drive: DriveId) -> Option<(FragmentName, u64)> {
    let (_, name) = one.pack.live_files().find(|file| file.0 == drive)?;
    let committed = one.pack.committed_blocks() * u64::from(PAGE_BLOCK_BYTES);
    one.is_exact.then_some((name, committed))
}

/// Whether a file of this length holds part of a run after its `committed` bytes. A faulty drive can
/// also lengthen a file, but the checksum of a block covers its pack, slot and offset.
pub(crate) async fn has_later_run<F: Future<Output = Result<bool, DriveError>>>(
    len: Result<Option<u64>, DriveError>,
    committed: u64,
    has_block_at: impl Fn(u64) -> F,
) -> Result<bool, DriveError> {
    let len = match len {
        Ok(len) if len > Some(committed) => len.unwrap_or(committed),
        // The comparison reports a damaged file, and the pack's other files are as long.
        Ok(_) | Err(DriveError::Damaged(_)) => return Ok(false),
        Err(error) => return Err(error),
    };
    let block = u64::from(PAGE_BLOCK_BYTES);
    for offset in [committed, (len - 1) / block * block] {
        match has_block_at(offset).await {
            Ok(false) | Err(DriveError::Damaged(_)) => {}
            found => return found,
        }
    }
    Ok(false)
}

/// If the drive holds runs whose leases the group has lost, the incarnation that granted them.
pub(super) async fn lost_appends(
    drive: &Drive,
    id: DriveId,
    group: &Group,
) -> Result<Option<u32>, KvError> {
    for (name, committed) in group.query(|view| idle_files(view, id)).await? {
        let has_block_at = |offset| drive.has_block_at(name, offset);
        match has_later_run(drive.file_len(name).await, committed, has_block_at).await {
            Ok(true) => {}
            Ok(false) => continue,
            Err(error) => return Err(drive_failed(error)),
        }
        // A lease since the first read would have lengthened or closed the pack.
        let now = group.query(|view| read::appendable_pack(view, name.vshard, name.pack));
        if now.await?.and_then(|now| idle_file(&now, id)) == Some((name, committed)) {
            return Ok(Some(name.incarnation));
        }
    }
    Ok(None)
}

async fn newest_entries(drive: &Drive) -> Result<NewestEntries, KvError> {
    let (id, mut entries) = (drive.online_id(), NewestEntries::new());
    for file in drive.newest_files().await.map_err(drive_failed)? {
        let newest = entries.entry(file.pack.0.group).or_default();
        newest.any = newest.any.max((file.incarnation, file.index));
    }
    for file in drive.newest_inherited_files().await.map_err(drive_failed)? {
        let newest = entries.entry(file.pack.0.group).or_default();
        newest.inherited = newest.inherited.max((file.incarnation, file.index));
    }
    // The files of another disk at this path would all look inherited.
    drive.probe().await.map_err(drive_failed)?;
    if drive.online_id() != id {
        return Err(KvError::Unavailable(
            "the drive was exchanged while it was being listed".to_owned(),
        ));
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use minikv_proto::drive::Label;
    use minikv_sim::{SimDisk, SimMounts};

    use super::*;

    #[test]
    fn files_of_another_disk_at_the_path_are_not_compared() {
        minikv_sim::run(1, async {
            let machine = SimMounts::new(SimDisk::new(0));
            machine.mount("/d", SimDisk::new(1)).unwrap();
            let drive = Drive::new(Arc::new(machine.clone()), "/d".into());
            let label = Label {
                drive: 1,
                ..Label::default()
            };
            drive.format(label.clone()).await.unwrap();
            drive.attach(label).await.unwrap();
            assert!(newest_entries(&drive).await.is_ok());
            machine.unmount("/d").unwrap();
            machine.mount("/d", SimDisk::new(2)).unwrap();
            assert!(newest_entries(&drive).await.is_err());
        });
    }

    #[test]
    fn only_inherited_files_are_compared_with_the_start() {
        let files = NewestFiles {
            any: (1, 90),
            inherited: (1, 50),
        };
        assert_eq!(files.needed_incarnation((1, 49), (1, 100)), Some(2));
        assert_eq!(files.needed_incarnation((1, 50), (1, 100)), None);
        assert_eq!(files.needed_incarnation((1, 50), (1, 89)), Some(2));
        // Another node has already raised it.
        assert_eq!(files.needed_incarnation((1, 49), (2, 60)), None);
    }

    #[test]
    fn only_compared_groups_of_a_listed_drive_may_delete() {
        let unchecked = NewestEntries::from([(GroupId(1), NewestFiles::default())]);
        let check = RollbackCheck(Mutex::new(Some(unchecked)));
        let passed = |group| check.has_passed(GroupId(group)).now_or_never().unwrap();
        assert!(!passed(1) && passed(2));
        check.reset().now_or_never().unwrap();
        assert!(!passed(2));
    }

    #[test]
    fn leader_detects_a_rollback_that_clients_hid_from_its_first_read() {
        let files = NewestFiles {
            any: (1, 50),
            inherited: (1, 50),
        };
        let needed = |read, led| files.needed_incarnation(start_position((1, read), led), (1, 99));
        assert_eq!([needed(80, Some(40)), needed(40, Some(80))], [Some(2); 2]);
        assert_eq!([needed(80, Some(50)), needed(80, None)], [None; 2]);
    }
}
