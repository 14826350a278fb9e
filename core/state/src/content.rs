//! How versions acquire and release their data.
//!
//! Inline data stays in its entry's log record, and is dropped with the last version that refers to
//! it. Chunks and whole uploads go to the free list first, because a reader may still be using
//! them. Several versions of a shard may refer to the same data: each is then marked `shared`, and
//! the share row counts the references.
//!
//! Always true:
//! * Bytes that a row refers to are never dropped.
//! * When the last reference goes, the same entry drops the bytes or puts them on the free list.

use bytes::Bytes;
use minikv_base::ids::{StageId, VShard};
use minikv_base::types::content::{self, Malformed};
use minikv_proto::row::content::Kind;
use minikv_proto::{entry as wire, row};

use super::apply::Dropped;
use super::apply_context::{ApplyContext, Stop, WriteTarget, unsupported};
use super::keys;
use super::write_set::damaged;

impl ApplyContext<'_> {
    /// The content that an entry supplies for a version or part of `size` bytes at `write_target`. Ends
    /// the stage that it claims.
    pub(crate) fn take_content(
        &mut self,
        write_target: &WriteTarget,
        content: Option<&wire::NewContent>,
        size: u64,
        upload: &[u8],
    ) -> Result<Option<row::Content>, Stop> {
        use wire::new_content::Kind;
        match content.and_then(|content| content.kind.as_ref()) {
            None if size == 0 => Ok(None),
            None => Err(unsupported("a size without bytes")),
            Some(Kind::Inline(inline)) => self.keep_inline(inline, size).map(Some),
            Some(Kind::Staged(staged)) => self.claim(write_target, staged, size, upload).map(Some),
        }
    }

    /// Turns a piece of this entry's payload into content.
    pub(crate) fn keep_inline(
        &mut self,
        inline: &wire::Inline,
        size: u64,
    ) -> Result<row::Content, Stop> {
        if !is_valid_piece(inline, size, self.payload_len()) {
            return Err(Malformed("piece of the payload").into());
        }
        self.payload_kept = true;
        let payload = self.payload();
        let piece = row::Payload {
            group: u32::from(payload.group.0),
            index: payload.index,
            term: payload.term,
            offset: inline.offset,
            len: inline.len,
            crc64: inline.crc64,
        };
        Ok(row::Content {
            kind: Some(Kind::Payload(piece)),
            shared: false,
        })
    }

    /// Stores a reference count for this entry's payload, if several contents are pieces of it.
    pub(crate) fn share_payload(&mut self, pieces: u32) -> Result<(), Stop> {
        if pieces > 1 {
            let key = keys::share_of_payload(self.payload());
            self.ledger
                .put_new_row(key, &row::Share { references: pieces })?;
        }
        Ok(())
    }

    /// Records that one more version will refer to this content.
    pub fn share(&mut self, vshard: VShard, content: &mut row::Content) -> Result<(), Stop> {
        let Some(kind) = &content.kind else {
            return Ok(());
        };
        let key = share_key(vshard, kind)?;
        let share: Option<row::Share> = self.ledger.row(&key)?;
        let references = share.map_or(1, |share| share.references) + 1;
        self.ledger.put_row(key, &row::Share { references })?;
        content.shared = true;
        Ok(())
    }

    /// Drops the reference that a removed version had to this content.
    pub(crate) fn drop_content(
        &mut self,
        vshard: VShard,
        content: Option<row::Content>,
    ) -> Result<(), Stop> {
        let Some(row::Content {
            kind: Some(kind),
            shared,
        }) = content
        else {
            return Ok(());
        };
        if shared && self.drop_shared_reference(vshard, &kind)? {
            return Ok(());
        }
        match kind {
            Kind::Payload(piece) => {
                self.dropped
                    .push(Dropped::Payload(of_row(content::payload_of_row(&piece))?));
                Ok(())
            }
            Kind::Chunks(run) => self.free(Kind::Chunks(run)),
            Kind::Upload(upload) => self.free_upload(vshard, &upload.upload, false),
        }
    }

    /// Frees the content of a removed part. Even inline bytes go to the free list, because a reader
    /// of the object may be about to read them.
    pub(crate) fn free_part_content(&mut self, content: Option<row::Content>) -> Result<(), Stop> {
        match content.and_then(|content| content.kind) {
            Some(kind) => self.free(kind),
            None => Ok(()),
        }
    }

    /// Puts bytes on the free list.
    fn free(&mut self, kind: Kind) -> Result<(), Stop> {
        if let Kind::Chunks(run) = &kind {
            let run = of_row(content::ChunkRun::of_row(run))?;
            self.forget_missing_copies(run.stage)?;
            self.dequeue_run(&run)?;
        }
        let (index, ordinal) = self.next_free();
        let content = row::Content {
            kind: Some(kind),
            shared: false,
        };
        let item = row::Free {
            content: Some(content),
            freed_ms: self.now_ms,
        };
        Ok(self.ledger.put_new_row(keys::free(index, ordinal), &item)?)
    }

    /// Decrements the reference count. Returns true if references remain.
    fn drop_shared_reference(&mut self, vshard: VShard, kind: &Kind) -> Result<bool, Stop> {
        let key = share_key(vshard, kind)?;
        let Some(share) = self.ledger.row::<row::Share>(&key)? else {
            return Ok(false);
        };
        match share.references {
            0 | 1 => return Err(damaged(&key, "a reference count below two").into()),
            2 => self.ledger.delete(key)?,
            more => self.ledger.put_row(
                key,
                &row::Share {
                    references: more - 1,
                },
            )?,
        }
        Ok(true)
    }
}

pub(super) fn is_valid_piece(inline: &wire::Inline, size: u64, payload_len: u32) -> bool {
    let end = u64::from(inline.offset) + u64::from(inline.len);
    inline.len > 0 && u64::from(inline.len) == size && end <= u64::from(payload_len)
}

fn share_key(vshard: VShard, kind: &Kind) -> Result<Bytes, Stop> {
    Ok(match kind {
        Kind::Payload(piece) => keys::share_of_payload(of_row(content::payload_of_row(piece))?),
        Kind::Chunks(run) => {
            keys::share_of_chunks(vshard, of_row(StageId::of_row(run.stage.as_ref()))?)
        }
        Kind::Upload(upload) => {
            keys::share_of_upload(vshard, &of_row(content::upload_name(&upload.upload))?)
        }
    })
}

/// Converts the result of parsing a value from a row. A malformed value means that the row is
/// damaged.
pub(super) fn of_row<T>(parsed: Result<T, Malformed>) -> Result<T, Stop> {
    parsed.map_err(|malformed| damaged(b"", malformed.0).into())
}
