//! Decides which packs are rewritten to free the space of deleted objects, their *garbage*.
//!
//! A rewrite copies all live bytes of a pack: four for each byte freed at 20% garbage, and one at 50%.
//! Waiting makes it cheaper, and often unnecessary, because objects of one age tend to be deleted
//! together. So a pack is rewritten, the emptiest first:
//!
//! | from this much garbage | if |
//! |---|---|
//! | 50% | always |
//! | 25%, falling with the free space | the `RewriteBudget` allows it |
//! | 5% | uploads are about to lack space |

use std::cmp::Reverse;
use std::collections::BTreeSet;

use minikv_base::ids::PackId;
use minikv_state::read::StoredPack;

use super::capacity::{Capacity, fitting_bytes};
use super::topology::Topology;

/// From here on, a rewrite frees as much as it copies.
const CHEAP_PERCENT: u64 = 50;
const OPTIONAL_PERCENT: u64 = 25;
/// Less garbage is never worth a rewrite.
const MIN_PERCENT: u64 = 5;
/// The next round considers the others.
const MAX_CANDIDATES: usize = 1024;

pub(super) fn percent(pack: &StoredPack) -> u64 {
    100 - pack.attached_bytes().min(pack.layout.len) * 100 / pack.layout.len
}

pub(crate) fn has_garbage(pack: &StoredPack) -> bool {
    percent(pack) >= MIN_PERCENT
}

/// Whether new runs should go elsewhere, because a rewrite would probably have to copy them.
pub(super) fn is_emptying(pack: &StoredPack) -> bool {
    percent(pack) >= OPTIONAL_PERCENT
}

/// The garbage, in percent, from which a pack is rewritten if the budget allows it.
pub(crate) fn optional_threshold(topology: &Topology) -> u64 {
    let free = fitting_bytes(topology, |drive| {
        drive.free.saturating_sub(drive.capacity / 32)
    });
    let free_percent = free.checked_div(fitting_bytes(topology, |drive| drive.capacity) / 100);
    free_percent
        .unwrap_or(100)
        .clamp(MIN_PERCENT, OPTIONAL_PERCENT)
}

/// The bytes that must be freed at any cost, so that uploads of up to `longest_run` keep finding space.
/// While a rebuild, drain or conversion `is_moving` fragments, it needs more (`space`).
pub(crate) fn shortage(capacity: Capacity, longest_run: u64, is_moving: bool) -> u64 {
    let margin = capacity.total / if is_moving { 8 } else { 32 };
    let wanted = margin + longest_run.min(capacity.total);
    wanted.saturating_sub(capacity.free)
}

/// Whether deleted objects should be released early. That is free, so it starts before a `shortage`.
pub(crate) fn is_nearly_full(capacity: Capacity, longest_run: u64) -> bool {
    capacity.free < capacity.total / 10 + 2 * longest_run.min(capacity.total)
}

/// Limits optional rewrites. They stop when all rewrites together have copied more than half a byte
/// for each byte freed, after an allowance for a single large deletion.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct RewriteBudget {
    debt: u64,
}

impl RewriteBudget {
    pub(crate) fn note_copied(&mut self, bytes: u64) {
        // The half is for `note_dropped`, which also counts these bytes as freed.
        self.debt += bytes + bytes / 2;
    }

    pub(crate) fn note_dropped(&mut self, pack_len: u64) {
        self.debt = self.debt.saturating_sub(pack_len / 2);
    }

    /// The bytes that may be copied now. Also caps the debt, which a long shortage builds up.
    pub(crate) fn remaining(&mut self, live_bytes: u64) -> u64 {
        self.debt = self.debt.min(2 * live_bytes);
        (live_bytes / 3 * 2).saturating_sub(self.debt)
    }
}

/// What one round of maintenance may rewrite.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct GarbagePolicy {
    pub optional_threshold: u64,
    /// The bytes that optional rewrites may copy.
    pub budget: u64,
    /// The bytes to free at any cost.
    pub shortage: u64,
}

impl GarbagePolicy {
    /// The least garbage, in percent, of a pack that is rewritten.
    pub(crate) fn threshold(&self) -> u64 {
        if self.shortage > 0 {
            MIN_PERCENT
        } else if self.budget > 0 {
            self.optional_threshold
        } else {
            CHEAP_PERCENT
        }
    }

    /// Those of the `candidates` that are rewritten now. Packs that are not `possible` are
    /// skipped.
    pub(crate) fn select(
        mut self,
        mut candidates: Vec<&StoredPack>,
        possible: impl Fn(&StoredPack) -> bool,
    ) -> BTreeSet<PackId> {
        candidates.sort_by_key(|pack| Reverse(percent(pack)));
        let mut selected = BTreeSet::new();
        for pack in candidates.into_iter().take(MAX_CANDIDATES) {
            if percent(pack) >= self.threshold() && possible(pack) {
                let live = pack.attached_bytes();
                self.budget = self.budget.saturating_sub(live);
                self.shortage = self
                    .shortage
                    .saturating_sub(pack.layout.len.saturating_sub(live));
                selected.insert(pack.id);
            }
        }
        selected
    }
}
