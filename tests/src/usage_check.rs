//! Compares the usage counters of the groups with the contents of the store.

use crate::oracle::ObservedStore;
use crate::world::World;

/// Sweeps first, to remove the leftovers of aborted uploads.
pub async fn check(world: &World, seen: &ObservedStore) -> Result<(), String> {
    world
        .node
        .sweep_now()
        .await
        .map_err(|error| format!("sweep failed: {error}"))?;
    let status = world.node.status().await;
    let mut counted = [0; 5];
    for usage in status.groups.iter().map(|group| &group.usage) {
        let of_group = [
            usage.bytes,
            usage.objects,
            usage.versions,
            usage.markers,
            usage.uploads,
        ];
        counted
            .iter_mut()
            .zip(of_group)
            .for_each(|(sum, count)| *sum += count);
    }
    let keys = || seen.buckets.values().flat_map(|keys| keys.values());
    let there = [
        seen.bytes(),
        keys().filter(|key| key.current().is_some()).count() as u64,
        keys()
            .flat_map(|key| &key.versions)
            .filter(|version| version.is_some())
            .count() as u64,
        keys()
            .flat_map(|key| &key.versions)
            .filter(|version| version.is_none())
            .count() as u64,
        keys().map(|key| key.uploads.len() as u64).sum(),
    ];
    if counted != there {
        return Err(format!(
            "the groups count {counted:?} bytes, objects, versions, markers, uploads; there are {there:?}"
        ));
    }
    Ok(())
}
