//! Checks that an idle pack's files end where its row says, before the pack is leased, closed or dropped.
//!
//! A later block proves that the group has lost the entries of a run. Each of those steps would
//! destroy that proof, and the run would then be truncated like the remains of a failed upload.
//!
//! Always true: a pack is checked at most once by each process, because a rollback of its group ends
//! the process.
//!
//! Elsewhere: the same check by a drive's own node (`local::rollback`).

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use minikv_base::ids::{PackId, VShard};
use minikv_base::types::KvError;
use minikv_cluster::group::Group;
use minikv_proto::row::DriveState;
use minikv_state::read::{self, StoredPack};
use minikv_storage::drive::PAGE_BLOCK_BYTES;
use minikv_storage::engine::unreadable;

use super::Packer;
use crate::local::rollback;
use crate::node::drive_failed;
use crate::plan::topology::NodeReports;

/// The appendable packs that have passed the check.
pub(super) type CheckedPacks = BTreeMap<VShard, BTreeSet<PackId>>;

impl Packer {
    /// Raises the group's incarnation, and fails, if the pack holds runs that its row lacks.
    pub(super) async fn check_for_lost_runs(
        &self,
        group: &Group,
        pack: &StoredPack,
    ) -> Result<(), KvError> {
        let (vshard, id) = (pack.vshard, pack.id);
        let is_checked = |checked: &BTreeSet<PackId>| checked.contains(&id);
        if self.has_placed(pack) || self.checked.lock().get(&vshard).is_some_and(is_checked) {
            return Ok(());
        }
        let exact_row = || async {
            let found = group.query(|view| read::appendable_pack(view, vshard, id));
            Ok::<_, KvError>(found.await?.filter(|found| found.is_exact))
        };
        let Some(before) = exact_row().await? else {
            return Ok(());
        };
        let Some(is_longer) = self.has_longer_file(&before.pack).await? else {
            return Ok(());
        };
        if !is_longer {
            let open =
                read::appendable_packs(&*group.replica.view(), vshard).map_err(unreadable)?;
            let mut checked = self.checked.lock();
            let checked = checked.entry(vshard).or_default();
            checked.retain(|id| open.iter().any(|one| one.pack.id == *id));
            checked.insert(id);
            return Ok(());
        }
        // A lease since the first read would have lengthened or closed the pack.
        let blocks = exact_row().await?.map(|now| now.pack.committed_blocks());
        if blocks == Some(before.pack.committed_blocks()) {
            rollback::keep_newer_files(group, id.0.incarnation.saturating_add(1)).await?;
        }
        Err(KvError::Unavailable(format!(
            "{id} is longer than its row says"
        )))
    }

    /// Whether a file has a run that its row lacks. `None` if all of the pack's drives are lost.
    ///
    /// A drive can be rolled back with the data directory, so one file that fits proves nothing. If more
    /// than m do, too few are left to hold another run.
    async fn has_longer_file(&self, pack: &StoredPack) -> Result<Option<bool>, KvError> {
        let drives = self.node.drives();
        // Use the topology, because a drive's row stays active after its node is removed.
        let topology = self.node.topology_of(&drives.map(), &NodeReports::new());
        let may_respond = |drive| {
            let info = topology.drives.get(&drive);
            info.is_none_or(|info| matches!(info.state, DriveState::Active | DriveState::Draining))
        };
        let files = pack.live_files().filter(|(drive, _)| may_respond(*drive));
        let committed = pack.committed_blocks() * u64::from(PAGE_BLOCK_BYTES);
        let mut checks = FuturesUnordered::new();
        for file in files {
            checks.push(async move {
                let has_block_at = move |offset| drives.has_block_at(file, offset);
                rollback::has_later_run(drives.file_len(file).await, committed, has_block_at).await
            });
        }
        let (mut fitting, mut error) = (0, None);
        while let Some(is_longer) = checks.next().await {
            match is_longer {
                Ok(true) => return Ok(Some(true)),
                Ok(false) => fitting += 1,
                Err(cause) => error = Some(cause),
            }
            if fitting > pack.layout.scheme.parity() {
                return Ok(Some(false));
            }
        }
        error.map_or(Ok((fitting > 0).then_some(false)), |error| {
            Err(drive_failed(error))
        })
    }
}
