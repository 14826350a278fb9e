//! Repairs SSTables, manifests and the location index from their mirror copies (twins).
//!
//! A single voter has no peer to repair from, so it keeps two copies of each of these files. A read
//! that hits a damaged copy is served from the other one and records the damage. Shortly afterward,
//! the damaged file is rewritten from its mirror copy, so that both copies are intact before the
//! next bit flip.
//!
//! Always true:
//! * an undamaged node does nothing here;
//! * damage to both copies stays on the damage list. While a group's rows are listed there, the
//!   group frees nothing (`Group::has_unreadable_rows`), because the unreadable rows may reference
//!   data that looks like garbage.

use minikv_base::types::KvError;
use minikv_storage::engine::damage::DamagedFile;
use minikv_storage::engine::unreadable;

use crate::Node;

impl Node {
    /// One round over all stores. A store that cannot be repaired does not delay the others.
    pub(crate) async fn repair_from_twins(&self) -> Result<(), KvError> {
        let mut result = Ok(());
        for group in self.router.groups.all() {
            if is_repairable(&group.replica.engine.damage()) {
                result = result.and(group.replica.engine.repair().await.map(drop));
            }
        }
        if is_repairable(&self.store.locations.damage()) {
            result = result.and(self.store.locations.repair().await.map(drop));
        }
        result.map_err(unreadable)
    }

    /// Whether any rows are damaged in both copies. If so, no segment is emptied or deleted.
    pub(crate) fn has_unreadable_rows(&self) -> bool {
        let locations = self.store.locations.damage();
        self.router
            .groups
            .all()
            .any(|group| group.has_unreadable_rows())
            || locations.iter().any(|one| !one.repairable)
    }
}

fn is_repairable(damage: &[DamagedFile]) -> bool {
    damage.iter().any(|one| one.repairable)
}
