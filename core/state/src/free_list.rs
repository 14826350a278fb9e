//! The free list: bytes that no row refers to any more, until a committed release lets the members drop them.
//!
//! ```text
//!   free upload  --advance, a few parts per entry-->  free (one run or payload)  --release-->  dropped
//! ```
//! The leader releases an item once it has been on the list for 15 minutes by the leader's own
//! clock, unless a running GET has pinned it.
//!
//! Always true:
//! * No version, part or stage refers to what is on the list.
//! * A whole upload is added as one item. Later entries update its rows and its bucket's usage, so
//!   that no entry does too much work.

use minikv_base::ids::{BucketId, VShard};
use minikv_base::types::content::{self, ChunkRun};
use minikv_proto::{entry as wire, row};

use super::apply::Dropped;
use super::apply_context::{ApplyContext, Stop, unsupported};
use super::apply_result::Done;
use super::content::of_row;
use super::keys::{self, KeyRange};
use super::upload::is_listed;
use super::usage::Delta;
use super::write_set::{damaged, decode};

/// Items that one entry may release.
pub const MAX_RELEASED: usize = 450;
/// Part rows that one entry reads.
const PARTS_PER_ENTRY: usize = 150;
/// An entry that reaches this many engine operations leaves the rest to the next one.
const OPERATIONS_PER_ENTRY: u32 = 900;

impl ApplyContext<'_> {
    /// Puts an upload, or its unlisted parts, on the free list.
    pub(crate) fn free_upload(
        &mut self,
        vshard: VShard,
        name: &[u8],
        unlisted_only: bool,
    ) -> Result<(), Stop> {
        let name = of_row(content::upload_name(name))?;
        let key = keys::upload(vshard, &name);
        let mut upload: row::Upload = self
            .ledger
            .row(&key)?
            .ok_or_else(|| damaged(&key, "a referenced upload is missing"))?;
        if !unlisted_only {
            upload.freed = true;
            if upload.parts == 0 {
                return Ok(self.ledger.delete(key)?);
            }
            self.ledger.put_row(key, &upload)?;
        }
        let item = row::FreeUpload {
            vshard: u32::from(vshard.0),
            upload: name.to_vec().into(),
            unlisted_only,
            next_part: 0,
        };
        let (index, ordinal) = self.next_free();
        Ok(self
            .ledger
            .put_new_row(keys::free_upload(index, ordinal), &item)?)
    }

    /// Moves some parts of the first upload on the free list into separate free list items.
    pub(crate) fn advance_free(&mut self) -> Result<Done, Stop> {
        let Some((item_key, item)) = self.ledger.scan(&keys::free_uploads(), 1)?.pop() else {
            return Ok(Done::More(false));
        };
        let mut item: row::FreeUpload = decode(&item_key, item)?;
        let vshard = of_row(content::vshard_of(item.vshard))?;
        let name = of_row(content::upload_name(&item.upload))?;
        let upload_key = keys::upload(vshard, &name);
        let Some(mut upload) = self.ledger.row::<row::Upload>(&upload_key)? else {
            // While this item for the unlisted parts was waiting, the whole upload was freed and
            // all its parts were moved.
            self.ledger.delete(item_key)?;
            return Ok(Done::More(true));
        };

        let next = u16::try_from(item.next_part).unwrap_or(u16::MAX);
        let parts = KeyRange {
            from: keys::part(vshard, &name, next),
            to: keys::parts(vshard, &name).to,
        };
        let rows = self.ledger.scan(&parts, PARTS_PER_ENTRY)?;
        let mut all_seen = rows.len() < PARTS_PER_ENTRY;
        for (key, part) in rows {
            if self.ledger.operations() > OPERATIONS_PER_ENTRY {
                all_seen = false;
                break;
            }
            let (_, number) =
                keys::parse_part(&key).ok_or_else(|| damaged(&key, "key of a part"))?;
            item.next_part = u32::from(number) + 1;
            let listed = is_listed(upload.completed.as_ref(), u32::from(number));
            if listed && item.unlisted_only {
                continue;
            }
            let part: row::Part = decode(&key, part)?;
            if !listed {
                // Only unlisted parts are subtracted here. Listed parts were charged to their
                // version.
                self.charge(
                    BucketId(upload.bucket),
                    Delta {
                        bytes: -(part.size as i64),
                        ..Delta::default()
                    },
                )?;
            }
            upload.parts -= 1;
            upload.bytes = upload.bytes.saturating_sub(part.size);
            self.free_part_content(part.content)?;
            self.ledger.delete(key)?;
        }
        match (all_seen, item.unlisted_only) {
            (true, true) => self.ledger.put_row(upload_key, &upload)?,
            (true, false) => self.ledger.delete(upload_key)?,
            (false, _) => self.ledger.put_row(upload_key, &upload)?,
        }
        if all_seen {
            self.ledger.delete(item_key)?;
        } else {
            self.ledger.put_row(item_key, &item)?;
        }
        Ok(Done::More(true))
    }

    /// Lets the members drop these items. A missing item was already released.
    pub fn release(&mut self, release: &wire::Release) -> Result<Done, Stop> {
        if release.items.len() > MAX_RELEASED {
            return Err(unsupported("more than 450 items in one entry"));
        }
        for item in &release.items {
            let key = keys::free(item.index, item.ordinal);
            let Some(free) = self.ledger.row::<row::Free>(&key)? else {
                continue;
            };
            match free.content.and_then(|content| content.kind) {
                Some(row::content::Kind::Chunks(run)) => {
                    let run = of_row(ChunkRun::of_row(&run))?;
                    self.release_extent(&run)?;
                    self.dropped.push(Dropped::Chunks(run));
                }
                Some(row::content::Kind::Payload(piece)) => {
                    self.dropped
                        .push(Dropped::Payload(of_row(content::payload_of_row(&piece))?));
                }
                Some(row::content::Kind::Upload(_)) | None => {
                    return Err(damaged(&key, "a free list item without content").into());
                }
            }
            self.ledger.delete(key)?;
        }
        Ok(Done::Nothing)
    }
}
