//! How full the store is, in bytes of objects: after parity, replicas and reserved space (pure).
//!
//! Free space is what uploads can add before they get 507. They fill the drives first, and then the
//! data directories, until some group has no majority with space.
//!
//! Elsewhere: what the drives take (`minikv_drives::SpaceProjection`).

use std::collections::BTreeMap;

use minikv_model::object::byte_size::size;
use minikv_node::drives::ErasureStatus;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{StoreFacts, UNKNOWN};
use crate::cluster_status::NodeLine;
use crate::drives::findings::counted;

/// Some file systems report unlimited space, which would overflow the sums.
const LARGEST_DISK: u64 = 1 << 52;

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SpaceSummary {
    pub text: String,
    /// `used_bytes` plus `free_bytes`.
    pub usable_bytes: Option<u64>,
    /// The size of all versions and parts, as quotas count it.
    pub used_bytes: Option<u64>,
    /// About how many more bytes of large, incompressible objects fit.
    pub free_bytes: Option<u64>,
    /// Keys whose newest version is not a delete marker.
    pub objects: Option<u64>,
}

impl SpaceSummary {
    pub(super) fn new(facts: &StoreFacts) -> SpaceSummary {
        let used = facts.usage.map(|(users, _)| users.counted());
        let objects = facts.usage.map(|(users, _)| users.objects);
        let free = free_bytes(facts);
        let text = used.zip(free).zip(objects).map(|((used, free), objects)| {
            let mut count = counted(objects as usize, "object");
            if used.objects != objects {
                count += &format!(" ({} with versions and uploads)", used.objects);
            }
            let usable = used.bytes + free;
            let percent = if free == 0 {
                100
            } else {
                u128::from(used.bytes) * 100 / u128::from(usable)
            };
            format!(
                "{} free of {} usable; {} ({percent}%) used by {}",
                size(free),
                size(usable),
                size(used.bytes),
                count
            )
        });
        SpaceSummary {
            text: text.unwrap_or(UNKNOWN.to_owned()),
            usable_bytes: used.zip(free).map(|(used, free)| used.bytes + free),
            used_bytes: used.map(|used| used.bytes),
            free_bytes: free,
            objects,
        }
    }
}

fn free_bytes(facts: &StoreFacts) -> Option<u64> {
    let (users, trail) = facts
        .usage
        .filter(|_| facts.has_quorum() && !facts.lacks_drives())?;
    let Some(erasure) = &facts.erasure else {
        return in_data_dirs(facts);
    };
    let in_data_dirs = in_data_dirs(facts)?;
    let stored = users.counted().bytes + trail.bytes;
    let deleted = deleted_in_packs(&erasure.status, facts.projection.file_bytes, stored);
    let free = facts.projection.packable_bytes + deleted + in_data_dirs;
    // Every object needs a row in the data directories, whatever the drives could take.
    let is_blocked = in_data_dirs == 0 && deleted == 0 && lacks_majority_with_space(facts);
    Some(if is_blocked {
        0
    } else {
        free.saturating_sub(erasure.status.loose_bytes)
    })
}

fn lacks_majority_with_space(facts: &StoreFacts) -> bool {
    facts.cluster.groups.iter().any(|group| {
        let nodes = facts.cluster.present_nodes();
        let with_space =
            nodes.filter(|node| group.placed.contains(&node.id) && node.is_up() && !node.disk_full);
        with_space.count() <= group.placed.len() / 2
    })
}

/// The bytes of objects that will fit where deleted ones are now.
fn deleted_in_packs(status: &ErasureStatus, file_bytes: u64, stored: u64) -> u64 {
    let held_in = |fragment_bytes: u64| {
        status.scheme.map_or(0, |scheme| {
            // Packs of other schemes are assumed to have the narrowest.
            let others = status.converting_bytes * (scheme.parity() as u64 + 1);
            let rest = fragment_bytes.checked_sub(others);
            // Less checksums, and the garbage for which no pack is rewritten.
            rest.map_or(0, |rest| {
                (rest as f64 / scheme.overhead() * 0.98) as u64 + status.converting_bytes
            })
        })
    };
    let live = stored.saturating_sub(status.loose_bytes);
    let in_packs = held_in(status.fragment_bytes).saturating_sub(status.packed_bytes.min(live));
    // Files outlive their packs. They are not compared with `packed_bytes`, which may be older.
    let in_files = held_in(file_bytes.saturating_sub(status.orphan_bytes)).saturating_sub(live);
    let unreleased = if status.converting_bytes > 0 {
        status.packed_bytes.saturating_sub(live)
    } else {
        0
    };
    in_packs.max(in_files).max(unreleased)
}

/// The bytes of objects that the data directories take, including the loose data that they have.
fn in_data_dirs(facts: &StoreFacts) -> Option<u64> {
    let groups = || facts.cluster.groups.iter().filter(|group| group.id > 0);
    let replicas = |node: &NodeLine| {
        groups()
            .filter(|group| group.placed.contains(&node.id))
            .count() as u64
    };
    let up = || facts.cluster.present_nodes().filter(|node| node.is_up());
    let mut sharing = BTreeMap::new();
    for node in up() {
        *sharing.entry(file_system(facts, node)).or_insert(0) += replicas(node);
    }
    let mut per_replica = BTreeMap::new();
    for node in up().filter(|node| replicas(node) > 0) {
        per_replica.insert(
            node.id,
            of_node(facts, node)? / sharing[&file_system(facts, node)],
        );
    }
    let of_groups = groups().map(|group| {
        let mut spaces: Vec<u64> = group
            .placed
            .iter()
            .filter_map(|node| per_replica.get(node).copied())
            .collect();
        spaces.sort_unstable_by(|one, other| other.cmp(one));
        spaces.get(group.placed.len() / 2).copied().unwrap_or(0)
    });
    // Keys are spread evenly, so the first group to fill up ends the uploads.
    Some(of_groups.min()? * groups().count() as u64)
}

/// Equal for nodes on one host whose data directories share a file system.
fn file_system<'a>(facts: &StoreFacts, node: &'a NodeLine) -> (Option<&'a str>, u64) {
    let device = facts
        .conditions
        .get(&node.id)
        .map_or(0, |condition| condition.device);
    match node.address.rsplit_once(':') {
        Some((host, _)) if device != 0 => (Some(host), device),
        _ => (None, node.id),
    }
}

fn of_node(facts: &StoreFacts, node: &NodeLine) -> Option<u64> {
    let condition = facts.conditions.get(&node.id);
    // A node that is starting or overloaded reports no reserve. It is probably configured like the others.
    let reserved = condition
        .or(facts.conditions.values().next())?
        .reserved_bytes;
    let reclaimable = condition.map_or(0, |condition| condition.reclaimable_bytes);
    let free = node.disk.map(|disk| disk.free_bytes);
    let own = free.map(|free| free.saturating_add(reclaimable).saturating_sub(reserved));
    // If it rejects data although its file system reports free space, it has reached a quota.
    if node.disk_full && (own == Some(0) || free > Some(reserved)) {
        return Some(0);
    }
    let space = match facts.projection.shared_free_bytes.get(&node.id) {
        Some(space) => *space,
        None => own?,
    }
    .min(LARGEST_DISK);
    Some(if facts.projection.is_loose_limited {
        space / 4 * 3
    } else {
        space
    })
}
