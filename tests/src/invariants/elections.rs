//! Without faults there is no election: a quiet run ends with the terms that it began with.

use std::collections::BTreeMap;

/// The terms of the groups, before and after.
pub fn check(before: &BTreeMap<u32, u64>, after: &BTreeMap<u32, u64>) -> Vec<String> {
    let changed = after.iter().filter_map(|(group, term)| {
        let was = before.get(group)?;
        (was != term).then(|| format!("group {group}: unexpected election, term {was} to {term}"))
    });
    changed.collect()
}
