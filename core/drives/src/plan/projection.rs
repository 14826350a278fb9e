//! Fills a model of the drives, to find how many more bytes of objects they take.
//!
//! The model follows packing: it leaves the same space free, and continues with narrower schemes of
//! the same parity once the small drives are full.

use std::collections::BTreeMap;

use minikv_base::ids::DriveId;
use minikv_proto::control::Condition;
use minikv_state::packs::tolerance::Tolerance;
use minikv_storage::erasure::Scheme;

use super::capacity::{LARGEST_DRIVE, domain_limit, largest_slot};
use super::scheme;
use super::space::{DriveSpace, SpaceUse};
use super::topology::DriveInfo;

/// Each scheme takes these fractions of what still fits, because the reserves grow with the data.
const STEP_DIVISORS: [u64; 4] = [2, 2, 2, 1];

/// `DriveSpace::pool_of` for every drive.
type Pools = BTreeMap<DriveId, (u64, u64)>;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SpaceProjection {
    /// Bytes of objects that can still be packed. Loose data will take some of them.
    pub packable_bytes: u64,
    /// The size of the fragment files, including those that are being written or wait for deletion.
    pub file_bytes: u64,
    /// By node, if its data directory is on drives: the bytes of objects that it takes after those packs.
    pub shared_free_bytes: BTreeMap<u64, u64>,
    /// Whether an outage limits large objects to three quarters of the data directories.
    pub is_loose_limited: bool,
}

impl DriveSpace {
    pub(crate) fn project(mut self, conditions: &BTreeMap<u64, Condition>) -> SpaceProjection {
        let working = self.topology.working().into_iter();
        let mut projection = SpaceProjection {
            file_bytes: working.map(|drive| drive.fragment_bytes).sum(),
            is_loose_limited: scheme::waits_for_a_node(&self.topology),
            ..SpaceProjection::default()
        };
        let drives = self.topology.drives.values();
        let pools: Pools = drives
            .map(|drive| (drive.id, self.pool_of(drive)))
            .collect();
        // The copies of a data directory on each drive's file system.
        let mut copies: BTreeMap<u64, u64> = BTreeMap::new();
        for (node, dir) in &mut self.data_dirs {
            let (loose, condition) = (
                std::mem::take(&mut dir.loose_bytes),
                conditions.get(&node.0),
            );
            let returning = condition.map_or(loose, |condition| condition.reclaimable_bytes);
            let is_mirrored = condition.is_some_and(|condition| condition.device == 0);
            for (id, left) in &dir.quota_left {
                if let Some(drive) = self.topology.drives.get_mut(&DriveId(*id)) {
                    drive.free = drive.free.min(*left);
                }
            }
            for id in &dir.drives {
                if let Some(drive) = self.topology.drives.get_mut(&DriveId(*id)) {
                    let here = dir.holders.iter().filter(|holder| {
                        is_mirrored && pools.get(&DriveId(**holder)) == pools.get(&drive.id)
                    });
                    let here = here.count().max(1) as u64;
                    drive.free = drive.free.saturating_add(returning * here);
                    copies.insert(*id, here);
                }
            }
        }
        let fallback = scheme::fallback(&self.topology, &self.topology.working());
        let narrower = fallback.into_iter().flat_map(scheme::and_narrower);
        for scheme in scheme::writable(&self.topology).into_iter().chain(narrower) {
            for divisor in STEP_DIVISORS {
                let bytes = self.fill(scheme, divisor, &pools);
                projection.packable_bytes += bytes;
                if bytes <= projection.packable_bytes / 1024 {
                    break;
                }
            }
        }
        for (node, dir) in &self.data_dirs {
            let soft_mark = dir.reserved / 2;
            let drives = dir
                .drives
                .iter()
                .filter_map(|id| self.topology.drives.get(&DriveId(*id)));
            let free = drives
                .filter(|drive| drive.is_online)
                .map(|drive| drive.free.saturating_sub(soft_mark) / copies[&drive.id.0])
                .min();
            projection
                .shared_free_bytes
                .extend(free.map(|free| (node.0, free)));
        }
        projection
    }

    /// Adds a fraction of the packs that fit, and returns their bytes of objects.
    fn fill(&mut self, scheme: Scheme, divisor: u64, pools: &Pools) -> u64 {
        let available = self.available(SpaceUse::Packing);
        let drives = available.working().into_iter();
        let mut drives: Vec<_> = drives
            .map(|drive| (drive, drive.free.min(LARGEST_DRIVE)))
            .collect();
        let per_slot = largest_slot(&drives, scheme, available.needed);
        distribute(&mut drives, scheme, available.needed, per_slot);
        let mut per_pool: BTreeMap<(u64, u64), u64> = BTreeMap::new();
        for (drive, bytes) in drives {
            *per_pool.entry(pools[&drive.id]).or_default() += bytes / divisor;
            if let Some(drive) = self.topology.drives.get_mut(&drive.id) {
                drive.fragment_bytes += bytes / divisor;
            }
        }
        for drive in self.topology.drives.values_mut() {
            let taken = per_pool.get(&pools[&drive.id]);
            drive.free = drive.free.saturating_sub(*taken.unwrap_or(&0));
        }
        per_slot / divisor * scheme.data() as u64
    }
}

/// Lowers the bytes that each drive can take to those that it gets.
fn distribute(drives: &mut [(&DriveInfo, u64)], scheme: Scheme, needed: Tolerance, per_slot: u64) {
    type Domain = fn(&DriveInfo) -> (u64, &str);
    let limits: [(Domain, u64); 3] = [
        (|drive| (drive.id.0, ""), per_slot),
        (
            |drive| (drive.node, ""),
            domain_limit(scheme, needed.nodes, per_slot),
        ),
        (
            |drive| (0, &drive.zone),
            domain_limit(scheme, needed.zones, per_slot),
        ),
    ];
    for (domain, limit) in limits {
        let mut sums: BTreeMap<(u64, &str), u64> = BTreeMap::new();
        for &(drive, bytes) in drives.iter() {
            *sums.entry(domain(drive)).or_default() += bytes;
        }
        for (drive, bytes) in drives.iter_mut() {
            let sum = sums[&domain(drive)];
            if sum > limit {
                *bytes = (u128::from(*bytes) * u128::from(limit) / u128::from(sum)) as u64;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use minikv_base::ids::NodeId;
    use minikv_proto::control::DataDirSpace;

    use super::*;
    use crate::plan::topology::Topology;

    /// Sizes are in TiB, so that the working space does not matter.
    fn packable(nodes: u64, sizes: &[u64], change: fn(&mut DriveInfo)) -> u64 {
        packable_with(nodes, sizes, change, BTreeMap::new())
    }

    fn packable_with(
        nodes: u64,
        sizes: &[u64],
        change: fn(&mut DriveInfo),
        data_dirs: BTreeMap<NodeId, DataDirSpace>,
    ) -> u64 {
        let mut topology = Topology::uniform(nodes, sizes.len() as u64 / nodes);
        for (drive, size) in topology.drives.values_mut().zip(sizes) {
            (drive.capacity, drive.free) = (size << 40, size << 40);
            change(drive);
        }
        (DriveSpace {
            topology,
            data_dirs,
        }
        .project(&BTreeMap::new())
        .packable_bytes
            + (1 << 39))
            >> 40
    }

    #[test]
    fn surplus_of_large_drives_counts_only_if_it_keeps_the_parity() {
        assert_eq!(packable(1, &[10; 6], |_| ()), 40);
        assert_eq!(packable(1, &[10, 10, 10, 10, 30, 30], |_| ()), 40);
        assert_eq!(packable(1, &[10, 10, 30, 30, 30, 30], |_| ()), 40 + 2 * 20);
        assert_eq!(packable(3, &[10, 10, 10, 10, 30, 30], |_| ()), 40);
    }

    #[test]
    fn partitions_of_one_disk_add_their_space_up_to_their_quotas() {
        let on_one_disk = |report: &DataDirSpace| {
            let reports = BTreeMap::from([(NodeId(1), report.clone())]);
            packable_with(1, &[10; 6], |drive| drive.device = 1, reports)
        };
        let mut report = DataDirSpace {
            pools: (1..=6).map(|id| (id, 100 + id)).collect(),
            ..DataDirSpace::default()
        };
        assert_eq!(on_one_disk(&report), 40);
        report.quota_left = (1..=6).map(|id| (id, 1 << 40)).collect();
        assert_eq!(on_one_disk(&report), 4);
    }

    #[test]
    fn shared_and_offline_drives_add_no_space() {
        assert_eq!(packable(1, &[30; 6], |drive| drive.device = 1), 20);
        assert_eq!(
            packable(1, &[10; 6], |drive| drive.is_online = drive.id.0 > 1),
            30
        );
    }
}
