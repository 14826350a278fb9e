//! Checks this node's fragments on request, and tells which drives can be read.
//!
//! Always true: a fragment counts as damaged only if its drive works. An offline drive is skipped.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use minikv_base::ids::{DriveId, VShard};
use minikv_base::types::KvError;
use minikv_state::read::{self, FileVerdict};
use minikv_storage::drive::FragmentName;

use super::DriveManager;
use crate::local::{DrivePath, check};
use crate::plan::topology::Topology;

/// A file that is missing or corrupt. Its group rebuilds it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DamagedFragment {
    pub drive: DriveId,
    pub name: FragmentName,
    /// Its path, and what is wrong with it.
    pub what: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FragmentCheck {
    pub damaged: Vec<DamagedFragment>,
    /// What could not be checked, and why.
    pub failures: Vec<String>,
}

impl DriveManager {
    /// Compares the files on this node's drives with the rows, and starts the rebuild of damaged
    /// ones. With `deep`, it reads every file and passes its length to `on_read`.
    pub fn check_fragments<'a>(
        &'a self,
        deep: bool,
        on_read: &'a (dyn Fn(u64) + Sync),
    ) -> BoxFuture<'a, FragmentCheck> {
        Box::pin(async move {
            let (paths, mut all) = (self.local.paths(), FragmentCheck::default());
            let checks = paths
                .iter()
                .map(|path| self.check_drive(path, deep, on_read));
            for mut found in join_all(checks).await {
                all.damaged.append(&mut found.damaged);
                all.failures.append(&mut found.failures);
            }
            // After a recovery, data can look lost until its files are reattached.
            if let Err(error) = self.packer.reattach_now().await {
                all.failures.push(format!(
                    "the files from before a recovery are not in use yet: {error}"
                ));
            }
            self.packer.wake.maintain.notify_one();
            all
        })
    }

    /// Reads all fragments on this node's drives, and starts the rebuild of damaged ones. Returns
    /// the bytes read, and a description of each damaged file.
    pub fn scrub_now(&self) -> BoxFuture<'_, Result<(u64, Vec<String>), KvError>> {
        Box::pin(async move {
            let bytes = AtomicU64::new(0);
            let on_read = |len| _ = bytes.fetch_add(len, Ordering::Relaxed);
            let mut checked = self.check_fragments(true, &on_read).await;
            if let Some(why) = checked.failures.pop() {
                return Err(KvError::Unavailable(why));
            }
            let damaged = checked.damaged.into_iter().map(|fragment| fragment.what);
            Ok((bytes.into_inner(), damaged.collect()))
        })
    }

    async fn check_drive(
        &self,
        path: &DrivePath,
        deep: bool,
        on_read: &(dyn Fn(u64) + Sync),
    ) -> FragmentCheck {
        let (mut found, mut failed_groups) = (FragmentCheck::default(), Vec::new());
        let in_use = || {
            let online = path.drive.online_id();
            online.filter(|id| self.node.drives().local(*id).is_some())
        };
        for vshard in (0..=u8::MAX).map(VShard) {
            let Some(drive) = in_use() else { break };
            let group = self.node.router.map().home(vshard).group;
            if failed_groups.contains(&group) {
                continue;
            }
            let checked = async {
                let damaged = check::check_now(&self.node, (path, drive), vshard, deep, on_read);
                for (name, what) in damaged.await? {
                    if self.holds_objects(&name).await? {
                        found.damaged.push(DamagedFragment { drive, name, what });
                    }
                }
                Ok::<(), KvError>(())
            };
            match checked.await {
                Ok(()) => {}
                // The drive has just gone offline, which its status shows.
                Err(_) if in_use().is_none() => break,
                Err(error) => {
                    failed_groups.push(group);
                    found.failures.push(format!(
                        "the fragments of {group} on {} could not be checked: {error}",
                        path.text()
                    ));
                }
            }
        }
        found
    }

    /// A pack that all runs have left is dropped instead of being rebuilt.
    async fn holds_objects(&self, name: &FragmentName) -> Result<bool, KvError> {
        let group = self.node.group_of(name.vshard)?;
        let pack = group.query(|view| read::pack(view, name.vshard, name.pack));
        Ok(pack.await?.is_some_and(|pack| pack.attached_bytes() > 0))
    }

    /// Whether the fragment has been rebuilt, or is no longer needed.
    pub fn is_replaced<'a>(
        &'a self,
        fragment: &'a DamagedFragment,
    ) -> BoxFuture<'a, Result<bool, KvError>> {
        Box::pin(async move {
            let group = self.node.group_of(fragment.name.vshard)?;
            let verdict =
                group.query(|view| read::file_verdict(view, fragment.drive, &fragment.name));
            let is_current = matches!(verdict.await?, FileVerdict::Current { .. });
            Ok(!is_current || !self.holds_objects(&fragment.name).await?)
        })
    }

    /// All drives of the cluster, with reports of other nodes that are at most `max_age` old.
    pub fn topology(&self, max_age: Duration) -> BoxFuture<'_, Result<Topology, KvError>> {
        Box::pin(self.node.topology(max_age))
    }

    /// Checks this node's drives, and returns those that work. Needs no quorum.
    pub fn online_drives(&self) -> BoxFuture<'_, Vec<DriveId>> {
        Box::pin(async move {
            self.wake_drives().await;
            let drives = self.probed_report().await.drives.into_iter();
            let online = drives.filter(|report| report.offline.is_empty());
            online.map(|report| DriveId(report.drive)).collect()
        })
    }
}
