//! The inputs for placing replicas that must survive a change of leader, stored in a row of group 0.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use minikv_proto::{entry as wire, row};
use minikv_storage::engine::{EngineError, View};
use prost::Message;

use super::cluster_version::TABLE;
use super::entry::Body;
use super::write_set::decode;
use super::{keys, read};

pub(crate) const KEY: &[u8] = b"placement";

/// See `row::PlacementPolicy`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PlacementPolicy {
    pub weights: BTreeMap<u64, u32>,
    pub evacuated: BTreeSet<u64>,
    pub maintenance: BTreeSet<u64>,
    /// The row's revision, or 0 if it does not exist.
    pub revision: u64,
}

impl PlacementPolicy {
    pub fn read(view: &dyn View) -> Result<PlacementPolicy, EngineError> {
        let found = read::opaque(view, TABLE, KEY)?.unwrap_or_default();
        let row: row::PlacementPolicy = decode(&keys::opaque(TABLE, KEY), found.value)?;
        Ok(PlacementPolicy {
            weights: row
                .weights
                .iter()
                .map(|one| (one.node, one.weight))
                .collect(),
            evacuated: row.evacuated.into_iter().collect(),
            maintenance: row.maintenance.into_iter().collect(),
            revision: found.revision,
        })
    }

    /// False until all nodes run a build that follows the policy. Until then replicas are placed as
    /// older builds place them, so that a change of leader moves nothing.
    pub fn is_active(&self) -> bool {
        !self.weights.is_empty()
    }

    /// The entry that stores this policy. It changes nothing if the row has changed since `revision`.
    pub fn entry(&self) -> Body {
        let weights = self.weights.iter().map(|(node, weight)| row::NodeWeight {
            node: *node,
            weight: *weight,
        });
        let row = row::PlacementPolicy {
            weights: weights.collect(),
            evacuated: self.evacuated.iter().copied().collect(),
            maintenance: self.maintenance.iter().copied().collect(),
        };
        Body::PutOpaque(wire::PutOpaque {
            table: u32::from(TABLE),
            key: Bytes::from_static(KEY),
            value: Some(row.encode_to_vec().into()),
            revision: self.revision,
        })
    }
}
