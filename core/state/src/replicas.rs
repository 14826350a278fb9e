//! The cluster's replica count, stored in a row of group 0.
//!
//! ```text
//!   nodes     1   2   3   4   5   6 ...
//!   of 3      1   1   3   3   3   3
//!   of 5      1   1   3   3   5   5
//! ```
//! Always true: a group has an odd number of replicas. One more would not tolerate an additional
//! failure.

use bytes::Bytes;
use minikv_proto::{entry as wire, row};
use minikv_storage::engine::{EngineError, View};
use prost::Message;

use super::entry::Body;
use super::write_set::decode;
use super::{cluster_version, keys, read};

/// The directory's table of opaque rows that holds the number.
const TABLE: u8 = cluster_version::TABLE;
const KEY: &[u8] = b"replicas";

/// See the file header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Replicas {
    /// The replica count once there are enough nodes.
    pub wanted: usize,
    /// The row's revision, or 0 if it does not exist.
    pub revision: u64,
}

impl Default for Replicas {
    fn default() -> Replicas {
        Replicas {
            wanted: Replicas::LEAST,
            revision: 0,
        }
    }
}

impl Replicas {
    /// The minimum replica count. With fewer replicas, no node failure is tolerated.
    pub const LEAST: usize = 3;

    pub fn read(view: &dyn View) -> Result<Replicas, EngineError> {
        let Some(found) = read::opaque(view, TABLE, KEY)? else {
            return Ok(Replicas::default());
        };
        let row: row::Replicas = decode(&keys::opaque(TABLE, KEY), found.value)?;
        Ok(Replicas {
            wanted: row.wanted as usize,
            revision: found.revision,
        })
    }

    /// The replica count of a group in a cluster of `nodes` nodes.
    pub fn on(self, nodes: usize) -> usize {
        let most = self.wanted.min(nodes).max(1);
        most - (most + 1) % 2
    }

    /// The entry that sets a new replica count. It changes nothing if the row has changed
    /// meanwhile.
    pub fn change(self, wanted: usize) -> Body {
        let row = row::Replicas {
            wanted: wanted as u32,
        };
        Body::PutOpaque(wire::PutOpaque {
            table: u32::from(TABLE),
            key: Bytes::from_static(KEY),
            value: Some(row.encode_to_vec().into()),
            revision: self.revision,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replica_count_is_limited_by_the_node_count() {
        let on = |wanted| {
            let replicas = Replicas {
                wanted,
                revision: 1,
            };
            (0..=7).map(|nodes| replicas.on(nodes)).collect::<Vec<_>>()
        };
        assert_eq!(on(3), [1, 1, 1, 3, 3, 3, 3, 3]);
        assert_eq!(on(5), [1, 1, 1, 3, 3, 5, 5, 5]);
    }
}
