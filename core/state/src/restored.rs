//! Rewrites the rows of a backup for a new single-node cluster. Pure.
//!
//! Always true:
//! * objects, buckets, users and quotas are unchanged, byte for byte;
//! * nothing refers to a node or a drive of the old cluster, and none of its certificates or tokens grants
//!   access;
//! * IDs, revisions and feed tokens that the old cluster issued after the backup are not issued
//!   again;
//! * the old cluster's ID is kept as an *ancestor*, beside those of its own ancestors.

use bytes::Bytes;
use minikv_base::ids::{GroupId, NodeId};
use minikv_base::types::SharedSecret;
use minikv_proto::row;
use minikv_storage::engine::{EngineError, View};
use prost::Message;

use super::form_group::{COUNTER_JUMP, SEQ_JUMP};
use super::keys::{self, KeyRange};
use super::read;
use super::write_set::{damaged, decode};

/// An ancestor's row is in the table of backups, under this prefix and its ID.
const ANCESTOR_TABLE: u8 = 12;
const ANCESTOR_PREFIX: &[u8] = b"ancestor/";

/// The row to add if this is the row of the old cluster.
pub fn ancestor_row(
    key: &Bytes,
    row: &Bytes,
) -> Result<Option<(Bytes, Option<Bytes>)>, EngineError> {
    if *key != keys::cluster() {
        return Ok(None);
    }
    let cluster: row::Cluster = decode(key, row.clone())?;
    let key = keys::opaque(ANCESTOR_TABLE, &[ANCESTOR_PREFIX, &cluster.id[..]].concat());
    let row = row::Opaque {
        revision: 1,
        value: Bytes::new(),
    };
    Ok(Some((key, Some(row.encode_to_vec().into()))))
}

/// The IDs of the clusters from which this one descends, through restores and promotions.
pub fn ancestors(view: &dyn View) -> Result<Vec<Bytes>, EngineError> {
    let rows = read::opaques(view, ANCESTOR_TABLE, ANCESTOR_PREFIX)?;
    Ok(rows.into_iter().map(|(id, _)| id).collect())
}

pub struct NewCluster {
    pub id: u128,
    pub node: NodeId,
    pub now_ms: u64,
}

impl NewCluster {
    /// Rewrites a row. `None` drops it.
    pub fn row(&self, key: &Bytes, row: Bytes) -> Result<Option<Bytes>, EngineError> {
        let is_in = |range: KeyRange| range.from <= key && *key < range.to;
        if keys::is_of_packs(key) {
            return Ok(None);
        }
        if key[..] < keys::GROUP_SPACE.to_be_bytes()[..] {
            return Ok(Some(row));
        }
        let is_kept = || {
            [SharedSecret::KEYRING, SharedSecret::APPLIED_STATE]
                .iter()
                .any(|name| *key == keys::opaque(SharedSecret::TABLE, name.as_bytes()))
        };
        let is_of_old_nodes = is_in(keys::nodes())
            || is_in(keys::all_missing_copies())
            || is_in(keys::missing_counts())
            || *key == keys::opaque(super::cluster_version::TABLE, super::placement_policy::KEY)
            || (is_in(keys::opaques(SharedSecret::TABLE)) && !is_kept());
        if is_of_old_nodes {
            Ok(None)
        } else if *key == keys::the_group() {
            changed(key, row, |group: &mut row::Group| {
                group.incarnation = group.incarnation.checked_add(1)?;
                Some(())
            })
        } else if is_in(keys::vshards()) {
            changed(key, row, |of: &mut row::Vshard| {
                of.seq_base = of.seq_base.checked_add(SEQ_JUMP)?;
                of.packing = false;
                Some(())
            })
        } else if *key == keys::members() {
            changed(key, row, |all: &mut row::Members| {
                all.members = vec![row::Member {
                    node: self.node.0,
                    role: row::MemberRole::Member as i32,
                    since_index: 1,
                }];
                Some(())
            })
        } else if *key == keys::cluster() {
            changed(key, row, |cluster: &mut row::Cluster| {
                cluster.id = Bytes::copy_from_slice(&self.id.to_be_bytes());
                Some(())
            })
        } else if *key == keys::counters() {
            changed(key, row, |next: &mut row::Counters| {
                next.bucket = next.bucket.checked_add(COUNTER_JUMP)?;
                next.tenant = next.tenant.checked_add(COUNTER_JUMP)?;
                Some(())
            })
        } else if *key == keys::identity() {
            changed(key, row, |of: &mut row::Identity| {
                of.revision = of.revision.checked_add(COUNTER_JUMP)?;
                Some(())
            })
        } else if is_in(keys::placements()) {
            changed(key, row, |of: &mut row::Placement| {
                of.nodes = vec![self.node.0];
                Some(())
            })
        } else {
            Ok(Some(row))
        }
    }

    /// The additional rows that a group gets.
    pub fn own_rows(&self, group: GroupId) -> Vec<(Bytes, Option<Bytes>)> {
        if group != GroupId::DIRECTORY {
            return Vec::new();
        }
        let node = row::Node {
            id: self.node.0,
            weight: 1,
            incarnation: 1,
            joined_ms: self.now_ms,
            ..row::Node::default()
        };
        vec![(keys::node(node.id), Some(node.encode_to_vec().into()))]
    }
}

/// The row that lets event delivery continue across this restore (`read::changes_across_restores`).
/// `None` if the group has no feed. `rows` are the group's rows, as `NewCluster::row` has rewritten
/// them or as they were before.
pub fn feed_row(rows: &dyn View, state: RowState) -> Result<Option<(Bytes, Bytes)>, EngineError> {
    Ok(read::end_of_feed(rows)?.map(|end| {
        let ended = match state {
            RowState::Original => end.incarnation,
            RowState::Rewritten => end.incarnation.saturating_sub(1),
        };
        (keys::restored_feed(ended), end.index.encode_to_vec().into())
    }))
}

#[derive(Clone, Copy, Debug)]
pub enum RowState {
    Original,
    Rewritten,
}

/// `change` returns `None` if a counter would overflow.
fn changed<M: Message + Default>(
    key: &Bytes,
    row: Bytes,
    change: impl FnOnce(&mut M) -> Option<()>,
) -> Result<Option<Bytes>, EngineError> {
    let mut message = decode(key, row)?;
    change(&mut message).ok_or_else(|| damaged(key, "a counter is out of range"))?;
    Ok(Some(message.encode_to_vec().into()))
}

#[cfg(test)]
mod tests {
    use minikv_base::ids::VShard;

    use super::*;

    #[test]
    fn applied_file_does_not_count_as_new_after_a_restore() {
        let cluster = NewCluster {
            id: 1,
            node: NodeId(1),
            now_ms: 0,
        };
        let is_kept = |name: &str| {
            let key = keys::opaque(SharedSecret::TABLE, name.as_bytes());
            matches!(cluster.row(&key, Bytes::new()), Ok(Some(_)))
        };
        assert!(is_kept(SharedSecret::APPLIED_STATE) && !is_kept("authority"));
    }

    #[test]
    fn counter_that_would_overflow_is_damage() {
        let cluster = NewCluster {
            id: 1,
            node: NodeId(1),
            now_ms: 0,
        };
        let counters = |bucket, tenant| {
            row::Counters {
                bucket,
                tenant,
                node: 1,
            }
            .encode_to_vec()
        };
        let group = row::Group {
            incarnation: u32::MAX,
            ..row::Group::default()
        };
        let vshard = row::Vshard {
            seq_base: u64::MAX,
            ..row::Vshard::default()
        };
        for (key, row) in [
            (keys::the_group(), group.encode_to_vec()),
            (keys::vshard(VShard(0)), vshard.encode_to_vec()),
            (keys::counters(), counters(u64::MAX, 1)),
            (keys::counters(), counters(1, u64::MAX)),
            (
                keys::identity(),
                row::Identity { revision: u64::MAX }.encode_to_vec(),
            ),
        ] {
            let error = cluster.row(&key, row.into()).unwrap_err();
            assert!(error.to_string().contains("out of range"), "{error}");
        }
    }
}
