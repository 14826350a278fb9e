//! The files that a single node may delete between a recovery and the purge.
//!
//! After a recovery, every older file that no row refers to is an orphan, and is kept. That would
//! include the files that healing replaces, so a store that is half full could not heal.
//!
//! Always true: an orphan is deleted only if an operator has accepted the recovery, its group has been
//! reattached, this process has copied every run that the rows refer to, and nothing was appended to it
//! that they lack. After a restart, it waits for the purge.

use std::collections::BTreeMap;

use minikv_base::ids::DriveId;
use minikv_cluster::group::Group;
use minikv_state::read::{self, StoredPack};
use minikv_storage::drive::FragmentName;
use parking_lot::Mutex;

use crate::node::DriveNode;

type FragmentFile = (DriveId, FragmentName);

pub(crate) struct Recovered {
    /// The incarnation that `minikv recover` began because the drives were newer.
    incarnation: Option<u32>,
    /// The files whose contents were copied, with the lengths in their rows.
    replaced: Mutex<BTreeMap<FragmentFile, u64>>,
}

impl Recovered {
    /// `behind` is the highest incarnation that the data directory was found to be behind, or 0.
    pub(crate) fn new(behind: u32) -> Recovered {
        Recovered {
            incarnation: behind.checked_add(1).filter(|_| behind > 0),
            replaced: Mutex::default(),
        }
    }

    pub(crate) fn is_replaced(&self, file: FragmentFile, len: u64) -> bool {
        self.replaced
            .lock()
            .get(&file)
            .is_some_and(|known| len <= *known)
    }

    pub(crate) fn forget(&self, file: FragmentFile) {
        self.replaced.lock().remove(&file);
    }
}

impl DriveNode {
    /// Whether an operator has recovered this group, and has not purged it yet. A group with damaged
    /// rows reports that itself.
    pub(crate) fn is_recovered(&self, group: &Group) -> bool {
        let (view, recovered) = (group.replica.view(), self.recovered.incarnation);
        recovered.is_some()
            && read::members(&*view).is_ok_and(|members| members.len() <= 1)
            && read::incarnation(&*view).is_ok_and(|found| found == recovered)
            && read::awaits_purge(&*view).unwrap_or(false)
    }

    /// The incarnation below which this group's files wait for a purge that the status asks for, or 0.
    pub(crate) fn keeps_files_before(&self, group: &Group) -> u32 {
        let (view, reports) = (group.replica.view(), self.latest_reports());
        let mut drives = reports.values().flat_map(|report| &report.drives);
        match (read::awaits_purge(&*view), read::incarnation(&*view)) {
            (Ok(true), Ok(Some(now))) if drives.any(|drive| drive.orphan_files > 0) => now,
            _ => 0,
        }
    }

    /// Records that the rows no longer need anything in the files of these slots.
    pub(crate) fn note_replaced(
        &self,
        group: &Group,
        pack: &StoredPack,
        slots: impl Iterator<Item = usize>,
    ) {
        if !self.is_recovered(group) || self.drives().reattaching.read().contains(&group.id) {
            return;
        }
        for file in slots.filter_map(|slot| pack.file(slot)) {
            if self.drives().local(file.0).is_some() {
                self.recovered.replaced.lock().insert(file, pack.file_len());
            }
        }
    }
}
