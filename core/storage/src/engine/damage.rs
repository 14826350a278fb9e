//! Tracks a store's damaged and repaired files.
//!
//! With mirror copies, reads are served from the other copy and `SstableStore::repair` replaces the
//! damaged file. Without them, the group fetches a checkpoint from another replica. A group with no
//! other replica becomes read-only.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::EngineError;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DamagedFile {
    /// Name within the store's directory.
    pub file: String,
    /// The first damage that was found.
    pub what: String,
    /// Whether the mirror copy has intact versions of the damaged blocks, so that nothing is lost.
    pub repairable: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RepairedFile {
    /// Name within the store's directory.
    pub file: String,
    /// The damage that it had.
    pub what: String,
}

/// The damaged and repaired files of a store. Readers add any damage that they find.
#[derive(Default)]
pub struct DamageList {
    damaged: Mutex<BTreeMap<String, DamagedFile>>,
    repaired: Mutex<Vec<RepairedFile>>,
    noted: Notify,
}

impl DamageList {
    /// Records a damaged file. Once a file is marked unrepairable, it stays so.
    pub fn note(&self, file: &str, what: &str, repairable: bool) {
        let mut damaged = self.damaged.lock();
        match damaged.get_mut(file) {
            Some(known) if known.repairable && !repairable => known.repairable = false,
            // A task that reads the file whenever it is woken would otherwise wake itself forever.
            Some(_) => return,
            None => {
                tracing::warn!(file, what, repairable, "damaged file");
                let damage = DamagedFile {
                    file: file.into(),
                    what: what.into(),
                    repairable,
                };
                damaged.insert(file.into(), damage);
            }
        }
        drop(damaged);
        self.noted.notify_waiters();
    }

    /// Resolves when new or worse damage is recorded after this call.
    pub(super) fn next(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.noted.notified())
    }

    /// All damaged files, sorted by name.
    pub fn all(&self) -> Vec<DamagedFile> {
        self.damaged.lock().values().cloned().collect()
    }

    pub fn contains(&self, file: &str) -> bool {
        self.damaged.lock().contains_key(file)
    }

    /// Forgets a file that no longer belongs to the store.
    pub fn forget(&self, file: &str) {
        self.damaged.lock().remove(file);
    }

    /// Records that the file was rewritten. If it was damaged, it is listed as repaired.
    pub fn note_repaired(&self, file: &str) {
        let damage = self.damaged.lock().remove(file);
        if let Some(DamagedFile { file, what, .. }) = damage {
            tracing::info!(file, what, "repaired");
            self.repaired.lock().push(RepairedFile { file, what });
        }
    }

    pub fn repaired(&self) -> Vec<RepairedFile> {
        self.repaired.lock().clone()
    }
}

/// Shorthand for `EngineError::Damaged`.
pub fn damaged(file: impl Into<String>, what: impl Into<String>) -> EngineError {
    EngineError::Damaged {
        file: file.into(),
        what: what.into(),
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn only_new_or_worse_damage_wakes_a_waiter() {
        let list = DamageList::default();
        let wakes = |file, repairable| {
            let next = list.next();
            list.note(file, "bad block", repairable);
            next.now_or_never().is_some()
        };
        let woken = [true, true, false, false, true].map(|repairable| wakes("a", repairable));
        assert_eq!(woken, [true, false, true, false, false]);
        assert!(!list.all()[0].repairable);
        list.note_repaired("a");
        assert!(wakes("a", true) && wakes("b", false));
    }
}
