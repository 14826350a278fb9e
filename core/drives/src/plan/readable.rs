//! Whether a packed run can be read from a given set of drives.
//!
//! A run needs either k fragments of its pack, or the data fragments that hold its own bytes. So a
//! small run can outlive its pack.

use minikv_base::ids::DriveId;
use minikv_state::read::{PackedRun, StoredPack};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Readability {
    Readable,
    /// It needs a damaged fragment. Only a read shows whether the damage affects its blocks.
    Doubtful,
    Unreadable,
}

fn is_present(pack: &StoredPack, slot: usize, has: &impl Fn(DriveId) -> bool) -> bool {
    pack.file(slot).is_some_and(|(drive, _)| has(drive))
}

fn is_intact(pack: &StoredPack, slot: usize, has: &impl Fn(DriveId) -> bool) -> bool {
    is_present(pack, slot, has) && !pack.row.slots[slot].damaged
}

/// The number of fragments on these drives that are not known to be damaged.
pub fn intact_fragments(pack: &StoredPack, has: impl Fn(DriveId) -> bool) -> usize {
    let slots = 0..pack.row.slots.len();
    slots.filter(|slot| is_intact(pack, *slot, &has)).count()
}

pub fn readability(at: &PackedRun, has: impl Fn(DriveId) -> bool) -> Readability {
    let pack = &at.pack;
    let suffices = |is_usable: &dyn Fn(usize) -> bool| {
        let usable = (0..pack.row.slots.len()).filter(|slot| is_usable(*slot));
        let mut parts = at.locate(0..at.extent.run.len);
        usable.count() >= pack.layout.scheme.data() || parts.all(|part| is_usable(part.slot))
    };
    if suffices(&|slot| is_intact(pack, slot, &has)) {
        Readability::Readable
    } else if suffices(&|slot| is_present(pack, slot, &has)) {
        Readability::Doubtful
    } else {
        Readability::Unreadable
    }
}
