//! The entries, rows and results of plain puts as bytes. Field numbers are those of `entry.proto`
//! and `row.proto`.
//!
//! Always true: a message with any field that is not named here is not plain. A field that is added
//! later therefore takes the general path.

use bytes::Bytes;
use minikv_base::ids::{BucketId, GroupId, PayloadId};
use minikv_base::types::Written;
use minikv_base::types::preserved::Preserved;
use minikv_proto::entry as wire;

use super::fields::{FieldReader, FieldWriter};
use crate::entry::Entry;
use crate::transact::MAX_INLINE_PUTS;

/// Few puts are shorter than this in an entry.
const SHORT_PUT_BYTES: usize = 64;

/// A `Transact` without checks, whose writes are all inline puts without a lock or TTL.
pub(crate) struct PlainEntry<'a> {
    /// The entry without its body.
    pub header: Entry,
    pub(super) puts: Vec<PlainPut<'a>>,
}

pub(super) struct PlainPut<'a> {
    pub target: PlainTarget<'a>,
    pub new: PlainVersion<'a>,
    /// `None` for an empty value.
    pub inline: Option<wire::Inline>,
}

pub(super) struct PlainTarget<'a> {
    pub bucket: BucketId,
    pub key: &'a [u8],
    pub epoch: u64,
    pub vshard_epoch: u64,
    pub origin: &'a [u8],
}

pub(super) struct PlainVersion<'a> {
    pub etag: &'a [u8],
    pub size: u64,
    pub meta: &'a [u8],
    pub tags: &'a [u8],
}

impl<'a> PlainEntry<'a> {
    pub fn parse(bytes: &'a [u8]) -> Option<PlainEntry<'a>> {
        let mut frame = FieldReader(bytes);
        let mut entry = FieldReader(frame.delimited()?);
        let now_ms = entry.number(1)?;
        let command = entry.optional(2, |command| {
            Some(wire::Command {
                session: command.number(1)?,
                sequence: command.number(2)?,
                lowest: command.number(3)?,
            })
        })?;
        let payload_len = entry.number(3)?;
        let puts = entry.required(60, |transact| {
            transact.required(1, |part| {
                let mut puts =
                    Vec::with_capacity(MAX_INLINE_PUTS.min(part.0.len() / SHORT_PUT_BYTES));
                while !part.0.is_empty() && puts.len() < MAX_INLINE_PUTS {
                    puts.push(part.required(2, PlainPut::parse)?);
                }
                Some(puts)
            })
        })?;
        let header = Entry {
            now_ms,
            command,
            payload_len,
            body: None,
        };
        (entry.0.is_empty() && frame.0.len() == payload_len as usize)
            .then_some(PlainEntry { header, puts })
    }
}

impl<'a> PlainPut<'a> {
    #[inline]
    fn parse(write: &mut FieldReader<'a>) -> Option<PlainPut<'a>> {
        let target = write.required(1, |target| {
            Some(PlainTarget {
                bucket: BucketId(target.number(1)?),
                key: target.bytes(2)?,
                epoch: target.number(3)?,
                vshard_epoch: target.number(4)?,
                origin: target.bytes(5)?,
            })
        })?;
        write.required(2, |put| {
            let new = put.required(1, |new| {
                Some(PlainVersion {
                    etag: new.ascii(1)?,
                    size: new.number(2)?,
                    meta: new.bytes(3)?,
                    tags: new.bytes(4)?,
                })
            })?;
            let inline = put.optional(2, |content| {
                content.required(1, |inline| {
                    Some(wire::Inline {
                        offset: inline.number(1)?,
                        len: inline.number(2)?,
                        crc64: inline.fixed64(3)?,
                    })
                })
            })?;
            Some(PlainPut {
                target,
                new,
                inline,
            })
        })
    }

    /// Appends the `Current` row that holds this put as the null version.
    pub fn write_row(
        &self,
        out: &mut FieldWriter,
        seq: u64,
        modified_ms: u64,
        payload: PayloadReference,
    ) {
        out.message(1, |version| {
            version.number(1, seq);
            version.number(2, true);
            version.number(4, modified_ms);
            version.bytes(5, self.new.etag);
            version.number(6, self.new.size);
            version.bytes(7, self.new.meta);
            if let Some(inline) = self.inline {
                version.message(8, |content| {
                    content.message(1, |piece| {
                        piece.number(1, payload.id.group.0);
                        piece.number(2, payload.id.index);
                        piece.number(3, payload.id.term);
                        piece.number(4, inline.offset);
                        piece.number(5, inline.len);
                        piece.fixed64(6, inline.crc64);
                    });
                    content.number(4, payload.is_shared);
                });
            }
            version.bytes(9, self.new.tags);
        });
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct PayloadReference {
    pub id: PayloadId,
    pub is_shared: bool,
}

/// A `Current` row that holds only an inline null version, which is neither locked nor imported.
#[derive(Clone, Copy)]
pub(super) struct PlainRow {
    pub seq: u64,
    pub modified_ms: u64,
    pub size: i64,
    pub payload: Option<PayloadReference>,
}

impl PlainRow {
    pub fn parse(row: &[u8]) -> Option<PlainRow> {
        let mut current = FieldReader(row);
        let row = current.required(1, |version| {
            let seq = version.number(1)?;
            let is_null = version.number::<u8>(2)? != 0;
            let modified_ms = version.number(4)?;
            let _etag = version.ascii(5)?;
            let size = version.number(6)?;
            let is_imported = Preserved::is_in(version.bytes(7)?);
            let payload = version.optional(8, |content| {
                let id = content.required(1, |piece| {
                    let id = PayloadId {
                        group: GroupId(piece.number(1)?),
                        index: piece.number(2)?,
                        term: piece.number(3)?,
                    };
                    let _range: [u32; 2] = [piece.number(4)?, piece.number(5)?];
                    let _crc64 = piece.fixed64(6)?;
                    Some(id)
                })?;
                let is_shared = content.number::<u8>(4)? != 0;
                Some(PayloadReference { id, is_shared })
            })?;
            let _tags = version.bytes(9)?;
            (is_null && !is_imported).then_some(PlainRow {
                seq,
                modified_ms,
                size,
                payload,
            })
        })?;
        current.0.is_empty().then_some(row)
    }
}

/// The `Answer` that a session stores for `Done::Transacted`.
pub(super) fn encode_result(versions: &[Written]) -> Bytes {
    let mut answer = FieldWriter(Vec::with_capacity(16 + size_of_val(versions)));
    answer.message(1, |done| {
        done.message(12, |transacted| {
            for version in versions {
                transacted.message(1, |written| {
                    written.bytes(1, &version.id.0.to_be_bytes());
                    written.number(2, version.is_null);
                    written.number(3, version.modified_ms);
                });
            }
        });
    });
    answer.0.into()
}
