//! Repairs runs, manifests and the table of places from their second copies (twins).
//!
//! A single voter has no peer to ask, so it keeps each of these files twice. A read that meets a damaged copy is answered from the
//! other one, and notes the damage. A little later the damaged file is written again from its twin, so that the next flipped bit
//! finds two intact copies.
//!
//! Always true:
//! * an undamaged node does nothing here;
//! * what is damaged in both copies stays in the list of damage. As long as rows of a group are there, the group gives nothing up
//!   (`Group::has_unreadable_rows`): the rows that cannot be read may name bytes that look like garbage.

use crate::engine::damage::DamagedFile;
use crate::engine::unreadable;
use crate::node::Node;
use crate::types::KvError;

impl Node {
    /// One round over all stores. A store that cannot be repaired does not delay the others.
    pub(crate) async fn repair_from_twins(&self) -> Result<(), KvError> {
        let mut result = Ok(());
        for group in self.router.groups.all() {
            if is_repairable(&group.replica.engine.damage()) {
                result = result.and(group.replica.engine.repair().await.map(drop));
            }
        }
        if is_repairable(&self.store.places.damage()) {
            result = result.and(self.store.places.repair().await.map(drop));
        }
        result.map_err(unreadable)
    }

    /// Whether rows are damaged in both copies. Then no segment is emptied or deleted.
    pub(crate) fn has_unreadable_rows(&self) -> bool {
        let places = self.store.places.damage();
        self.router
            .groups
            .all()
            .any(|group| group.has_unreadable_rows())
            || places.iter().any(|one| !one.repairable)
    }
}

fn is_repairable(damage: &[DamagedFile]) -> bool {
    damage.iter().any(|one| one.repairable)
}
