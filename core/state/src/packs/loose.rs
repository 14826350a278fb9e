//! The queue of runs that wait to be packed: rows `loose` and `packing`.
//!
//! A `loose` row is only a reminder for the packer. Whether a run needs its frames depends solely on
//! whether it has an `extent` row.
//!
//! Always true: a run with a `loose` row is referenced by a version or a part, and has no extent.

use minikv_base::ids::VShard;
use minikv_base::types::content::{ChunkRun, Content, Malformed};
use minikv_proto::{entry as wire, row};

use crate::apply_context::{ApplyContext, Stop};
use crate::apply_result::Done;
use crate::content::of_row;
use crate::write_set::damaged;
use crate::{keys, read};

/// The most rows that one `Backfill` names.
pub const MAX_BACKFILLED: usize = 150;

impl ApplyContext<'_> {
    pub(super) fn start_packing(
        &mut self,
        vshard: VShard,
        owned: row::Vshard,
    ) -> Result<Done, Stop> {
        if !owned.packing {
            let owned = row::Vshard {
                packing: true,
                ..owned
            };
            self.ledger.put_row(keys::vshard(vshard), &owned)?;
            self.ledger
                .put_row(keys::packing(vshard), &row::Packing::default())?;
        }
        Ok(Done::Nothing)
    }

    pub(super) fn is_packing(&mut self, vshard: VShard) -> Result<bool, Stop> {
        let owned: Option<row::Vshard> = self.ledger.row(&keys::vshard(vshard))?;
        Ok(owned.is_some_and(|owned| owned.packing))
    }

    fn change_packing(
        &mut self,
        vshard: VShard,
        change: impl FnOnce(&mut row::Packing),
    ) -> Result<(), Stop> {
        let key = keys::packing(vshard);
        let packing = self.ledger.row(&key)?;
        let mut packing =
            packing.ok_or_else(|| damaged(&key, "the totals of loose runs are missing"))?;
        change(&mut packing);
        Ok(self.ledger.put_row(key, &packing)?)
    }

    /// Queues the run of a content that has just become final, if it has one.
    pub(crate) fn queue_content(
        &mut self,
        vshard: VShard,
        content: Option<&row::Content>,
    ) -> Result<(), Stop> {
        if let Some(row::content::Kind::Chunks(run)) =
            content.and_then(|content| content.kind.as_ref())
            && self.is_packing(vshard)?
        {
            self.queue_run(&of_row(ChunkRun::of_row(run))?)?;
        }
        Ok(())
    }

    fn queue_run(&mut self, run: &ChunkRun) -> Result<(), Stop> {
        self.ledger
            .put_row(keys::loose(run.vshard, run.stage), &run.to_row())?;
        let now_ms = self.now_ms;
        self.change_packing(run.vshard, |packing| {
            if packing.loose_runs == 0 {
                packing.loose_since_ms = now_ms;
            }
            packing.loose_runs += 1;
            packing.loose_bytes += run.len;
        })
    }

    /// Takes a run off the queue. Returns whether it was there.
    pub(crate) fn dequeue_run(&mut self, run: &ChunkRun) -> Result<bool, Stop> {
        let key = keys::loose(run.vshard, run.stage);
        if !self.is_packing(run.vshard)? || self.ledger.row(&key)? != Some(run.to_row()) {
            return Ok(false);
        }
        self.ledger.delete(key)?;
        self.change_packing(run.vshard, |packing| {
            packing.loose_runs = packing.loose_runs.saturating_sub(1);
            packing.loose_bytes = packing.loose_bytes.saturating_sub(run.len);
        })?;
        Ok(true)
    }

    pub(super) fn backfill(
        &mut self,
        vshard: VShard,
        backfill: &wire::Backfill,
    ) -> Result<Done, Stop> {
        let range = keys::object_rows(vshard);
        let is_of_shard = |key: &bytes::Bytes| range.from <= *key && *key < range.to;
        if backfill.rows.len() > MAX_BACKFILLED || !backfill.rows.iter().all(is_of_shard) {
            return Err(Malformed("rows to backfill").into());
        }
        for key in &backfill.rows {
            let Some(row) = self.ledger.get(key)? else {
                continue;
            };
            if let Some(Content::Chunks(run)) = read::final_content_of_row(key, row)?
                && self.ledger.get(&keys::loose(vshard, run.stage))?.is_none()
                && self.ledger.get(&keys::extent(vshard, run.stage))?.is_none()
            {
                self.queue_run(&run)?;
            }
        }
        if backfill.complete {
            self.change_packing(vshard, |packing| packing.backfilled = true)?;
        }
        Ok(Done::Nothing)
    }
}
