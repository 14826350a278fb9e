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
use super::write_set::decode;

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
        let keyring = keys::opaque(SharedSecret::TABLE, SharedSecret::KEYRING.as_bytes());
        let is_of_old_nodes = is_in(keys::nodes())
            || is_in(keys::all_missing_copies())
            || is_in(keys::missing_counts())
            || *key == keys::opaque(super::cluster_version::TABLE, super::placement_policy::KEY)
            || (is_in(keys::opaques(SharedSecret::TABLE)) && *key != keyring);
        if is_of_old_nodes {
            Ok(None)
        } else if *key == keys::the_group() {
            changed(key, row, |group: &mut row::Group| group.incarnation += 1)
        } else if is_in(keys::vshards()) {
            changed(key, row, |of: &mut row::Vshard| {
                of.seq_base += SEQ_JUMP;
                of.packing = false;
            })
        } else if *key == keys::members() {
            changed(key, row, |all: &mut row::Members| {
                all.members = vec![row::Member {
                    node: self.node.0,
                    role: row::MemberRole::Member as i32,
                    since_index: 1,
                }];
            })
        } else if *key == keys::cluster() {
            changed(key, row, |cluster: &mut row::Cluster| {
                cluster.id = Bytes::copy_from_slice(&self.id.to_be_bytes());
            })
        } else if *key == keys::counters() {
            changed(key, row, |next: &mut row::Counters| {
                next.bucket += COUNTER_JUMP;
                next.tenant += COUNTER_JUMP;
            })
        } else if *key == keys::identity() {
            changed(key, row, |of: &mut row::Identity| {
                of.revision += COUNTER_JUMP
            })
        } else if is_in(keys::placements()) {
            changed(key, row, |of: &mut row::Placement| {
                of.nodes = vec![self.node.0]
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

fn changed<M: Message + Default>(
    key: &Bytes,
    row: Bytes,
    change: impl FnOnce(&mut M),
) -> Result<Option<Bytes>, EngineError> {
    let mut message = decode(key, row)?;
    change(&mut message);
    Ok(Some(message.encode_to_vec().into()))
}
