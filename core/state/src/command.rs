//! The meaning of an entry's body, and the evidence in a claim.
//!
//! Some commands are stored as a `PutOpaque` with a table that no row has, and the acknowledgments
//! of drives as a `Copies` without chunks. Stored logs contain these forms, so they stay. A new
//! command is an ordinary variant in `entry.proto`.
//!
//! Always true: only this file knows these encodings.
//!
//! Elsewhere: the rules of each command (`apply`), the cluster version that it needs (`cluster_version`).

use std::collections::BTreeMap;

use bytes::Bytes;
use minikv_base::ids::{BucketId, DriveId, VShard};
use minikv_base::types::content::{Copies, Malformed};
use minikv_base::types::preserved::Preserved;
use minikv_proto::{append, bucket_snapshot, entry as wire, packs};
use prost::Message;

use super::entry::Body;

const APPEND_TABLE: u32 = 256;
const PACK_TABLE: u32 = 257;
const KEY_INDEX_TABLE: u32 = 258;
const SPARE_STAGE_TABLE: u32 = 259;
const BUCKET_SNAPSHOT_TABLE: u32 = 260;

/// A decoded body. A malformed command is still committed, and apply rejects it.
#[derive(Debug)]
pub enum Command<'a> {
    /// Opens, leases or closes an appendable pack.
    Append(Result<Box<append::Command>, Malformed>),
    /// Packs small objects, or records who placed fragments.
    Pack(Result<packs::command::What, Malformed>),
    /// Indexes the next keys.
    BuildKeyIndex,
    /// Opens a stage for any key of a shard.
    OpenSpareStage(Result<VShard, Malformed>),
    /// Creates, deletes or schedules snapshots of a bucket.
    BucketSnapshot(Result<Box<bucket_snapshot::Command>, Malformed>),
    /// A body that means what `entry.proto` calls it.
    Released(&'a Body),
}

impl Command<'_> {
    #[inline]
    pub fn decode(body: &Body) -> Command<'_> {
        match body {
            Body::PutOpaque(put) => Command::in_opaque(put).unwrap_or(Command::Released(body)),
            _ => Command::Released(body),
        }
    }

    fn in_opaque(put: &wire::PutOpaque) -> Option<Command<'static>> {
        Some(match put.table {
            APPEND_TABLE => {
                let command = value_of(put).map(Box::new);
                Command::Append(command.ok_or(Malformed("command for an appendable pack")))
            }
            PACK_TABLE => {
                let what = value_of(put).and_then(|command: packs::Command| command.what);
                Command::Pack(what.ok_or(Malformed("command for packs")))
            }
            KEY_INDEX_TABLE => Command::BuildKeyIndex,
            SPARE_STAGE_TABLE => Command::OpenSpareStage(match put.value.as_deref() {
                Some(&[vshard]) => Ok(VShard(vshard)),
                _ => Err(Malformed("shard of a spare stage")),
            }),
            BUCKET_SNAPSHOT_TABLE => {
                let command = value_of(put).map(Box::new);
                Command::BucketSnapshot(command.ok_or(Malformed("command for a bucket snapshot")))
            }
            _ => return None,
        })
    }

    /// The lease that the command takes, if that is all it does.
    pub fn lease(&self) -> Option<&append::TakeLease> {
        match self {
            Command::Append(Ok(command)) => match &command.what {
                Some(append::command::What::Lease(lease)) => Some(lease),
                _ => None,
            },
            _ => None,
        }
    }
}

fn value_of<M: Message + Default>(put: &wire::PutOpaque) -> Option<M> {
    M::decode(put.value.clone()?).ok()
}

/// Encodes `Command::Append`.
pub fn append(vshard: VShard, what: append::command::What) -> Body {
    let command = append::Command {
        vshard: vshard.0.into(),
        what: Some(what),
    };
    opaque(APPEND_TABLE, Some(command.encode_to_vec().into()))
}

/// Encodes `Command::Pack`.
pub fn pack(what: packs::command::What) -> Body {
    let command = packs::Command { what: Some(what) };
    opaque(PACK_TABLE, Some(command.encode_to_vec().into()))
}

/// Encodes `Command::BuildKeyIndex`, which does nothing once the index is complete.
pub fn build_key_index() -> Body {
    opaque(KEY_INDEX_TABLE, None)
}

/// Encodes `Command::OpenSpareStage`.
pub fn open_spare_stage(vshard: VShard) -> Body {
    opaque(SPARE_STAGE_TABLE, Some(vec![vshard.0].into()))
}

/// Encodes `Command::BucketSnapshot`.
pub fn bucket_snapshot(bucket: BucketId, what: bucket_snapshot::command::What) -> Body {
    let command = bucket_snapshot::Command {
        bucket: bucket.0,
        what: Some(what),
    };
    opaque(BUCKET_SNAPSHOT_TABLE, Some(command.encode_to_vec().into()))
}

fn opaque(table: u32, value: Option<Bytes>) -> Body {
    Body::PutOpaque(wire::PutOpaque {
        table,
        value,
        ..wire::PutOpaque::default()
    })
}

/// The identity that a write's new version keeps from another store. `None` unless it is an import.
#[inline]
pub(crate) fn preserved_by(target: &wire::Target) -> Option<Result<Box<Preserved>, Malformed>> {
    Preserved::is_in(&target.origin).then(|| {
        let preserved = Preserved::read(&target.origin).map(Box::new);
        preserved.ok_or(Malformed("preserved version"))
    })
}

/// Why a claim may treat its run as durable.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Evidence {
    /// Members of the group have fsynced its chunks.
    Replicas(Vec<Copies>),
    /// It was appended to the pack that its stage has leased.
    Drives(AppendedFiles),
}

/// The files of a pack after a run was appended and fsynced.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AppendedFiles {
    /// The number of blocks in each file.
    pub end_block: u32,
    /// The checksum of each drive's whole file.
    pub crc64: BTreeMap<DriveId, u64>,
}

impl Evidence {
    pub(crate) fn from_claim(staged: &wire::Staged) -> Evidence {
        let copies = staged.copies.iter().map(|copies| {
            let pairs = copies.nodes.iter().zip(&copies.lives);
            Copies {
                first: copies.first,
                count: copies.count,
                holders: pairs.map(|(node, life)| (*node, *life)).collect(),
            }
        });
        Evidence::from_copies(copies.collect())
    }

    /// Decodes `Staged::copies`.
    pub fn from_copies(copies: Vec<Copies>) -> Evidence {
        match &copies[..] {
            [only] if only.count == 0 => {
                let files = only.holders.iter();
                Evidence::Drives(AppendedFiles {
                    end_block: only.first,
                    crc64: files.map(|(id, crc64)| (DriveId(*id), *crc64)).collect(),
                })
            }
            _ => Evidence::Replicas(copies),
        }
    }

    /// Encodes `Staged::copies`.
    pub fn into_copies(self) -> Vec<Copies> {
        match self {
            Evidence::Replicas(copies) => copies,
            Evidence::Drives(AppendedFiles { end_block, crc64 }) => vec![Copies {
                first: end_block,
                count: 0,
                holders: crc64.into_iter().map(|(id, crc64)| (id.0, crc64)).collect(),
            }],
        }
    }
}
