//! The shard map: which group owns each shard, and at which epoch.
//!
//! The directory (group 0) stores the map. Each group also stores its own shards with their epochs,
//! and checks them when it applies a command. So a stale map costs a retry, but never yields a
//! response from the wrong group.
//!
//! Always true: every shard has exactly one owner, which is a data group.

use std::collections::BTreeSet;

use minikv_base::ids::{BucketId, GroupId, VShard};

/// The owner of a shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShardOwner {
    pub group: GroupId,
    pub epoch: u64,
}

/// Hash partitioning with a fixed number of partitions, like Redis Cluster's hash slots. A key hashes to one of 256
/// shards, and this map gives the Raft group that owns the shard. With the default of 8 data groups:
///
/// | Bucket ID | Key                   | Shard (`VShard::of`) | Group (1 + shard mod 8) |
/// |-----------|-----------------------|----------------------|-------------------------|
/// | 1         | `hello`               | 227                  | 4                       |
/// | 7         | `photos/2026/cat.jpg` | 207                  | 8                       |
///
/// Adjacent keys are scattered over the shards, so a listing queries every data group. The map names no nodes, so it
/// does not change when a group's replicas move.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShardMap {
    homes: Vec<ShardOwner>,
}

impl ShardMap {
    /// The initial map of a cluster: shards are assigned to the data groups round-robin, all at
    /// epoch 1.
    pub fn initial(data_groups: u16) -> ShardMap {
        assert!(data_groups > 0, "a cluster has at least one data group");
        let home = |vshard: usize| ShardOwner {
            group: GroupId(1 + (vshard % usize::from(data_groups)) as u16),
            epoch: 1,
        };
        ShardMap {
            homes: (0..VShard::COUNT).map(home).collect(),
        }
    }

    /// Builds the map from the directory's rows, in shard order. `None` if they are not a valid
    /// map.
    pub(crate) fn of_homes(homes: Vec<ShardOwner>) -> Option<ShardMap> {
        let whole = homes.len() == VShard::COUNT
            && homes.iter().all(|home| home.group != GroupId::DIRECTORY);
        whole.then_some(ShardMap { homes })
    }

    pub fn home(&self, vshard: VShard) -> ShardOwner {
        self.homes[usize::from(vshard.0)]
    }

    pub fn home_of(&self, bucket: BucketId, key: &[u8]) -> (VShard, ShardOwner) {
        let vshard = VShard::of(bucket, key);
        (vshard, self.home(vshard))
    }

    /// The groups that own shards, ascending.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> + use<> {
        let groups: BTreeSet<GroupId> = self.homes.iter().map(|home| home.group).collect();
        groups.into_iter()
    }

    /// The shards of a group, ascending.
    pub fn of_group(&self, group: GroupId) -> impl Iterator<Item = VShard> + '_ {
        let owned = self.homes.iter().enumerate();
        owned
            .filter(move |(_, home)| home.group == group)
            .map(|(vshard, _)| VShard(vshard as u8))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A LIST queries every group once. Together they must cover each of the 256 shards exactly
    /// once.
    #[test]
    fn every_shard_belongs_to_exactly_one_group() {
        for groups in [1, 3, 8, 64] {
            let map = ShardMap::initial(groups);
            let mut owned: Vec<u8> = (1..=groups)
                .flat_map(|group| {
                    map.of_group(GroupId(group))
                        .map(|vshard| vshard.0)
                        .collect::<Vec<_>>()
                })
                .collect();
            owned.sort_unstable();
            assert_eq!(owned, (0..=255).collect::<Vec<u8>>());
        }
    }
}
