//! Attaches runs to packs, and releases their bytes.
//!
//! Always true:
//! * a run is attached only if it is still where the packer read it, so a deleted run does not come
//!   back and a late packer undoes no newer move;
//! * attaching drops nothing. The previous location becomes a `superseded` row, which a later entry
//!   releases;
//! * a pack's live bytes fall once for each run: when the run is released, or when its superseded
//!   location in that pack is.

use minikv_base::ids::{PackId, VShard};
use minikv_base::types::content::{ChunkRun, Malformed};
use minikv_proto::{entry as wire, row};
use minikv_storage::drive::PackLayout;

use crate::apply::Dropped;
use crate::apply_context::{ApplyContext, Stop};
use crate::apply_result::Done;
use crate::content::of_row;
use crate::keys;
use crate::write_set::damaged;

/// The most runs that one entry attaches.
pub const MAX_ATTACHED: usize = 64;
/// The most items that one entry releases if they may be packed.
pub const MAX_RELEASED_PACKED: usize = 128;

impl ApplyContext<'_> {
    /// Returns the number of runs that were attached.
    pub(super) fn attach(
        &mut self,
        vshard: VShard,
        id: PackId,
        attach: &wire::Attach,
    ) -> Result<Done, Stop> {
        let mut pack = self.sealed_pack(vshard, id)?;
        let len = of_row(PackLayout::of_row(pack.row.layout.as_ref()))?.len;
        if attach.runs.len() > MAX_ATTACHED {
            return Err(Malformed("number of runs").into());
        }
        let mut attached = 0;
        for one in &attach.runs {
            let run = ChunkRun::of_row(one.run.as_ref().ok_or(Malformed("no run"))?)?;
            let fits = one
                .offset
                .checked_add(run.len)
                .is_some_and(|end| end <= len);
            if run.vshard != vshard || !fits || one.from == Some(id.to_row()) {
                return Err(Malformed("run to attach").into());
            }
            let was_there = self.detach(&run, one.from.as_ref())?;
            if !was_there {
                continue;
            }
            let extent = row::Extent {
                run: one.run,
                pack: Some(id.to_row()),
                offset: one.offset,
            };
            self.ledger
                .put_row(keys::extent(vshard, run.stage), &extent)?;
            let superseded = row::Superseded {
                run: one.run,
                pack: one.from,
            };
            let (index, ordinal) = self.next_free();
            self.ledger
                .put_new_row(keys::superseded(index, ordinal), &superseded)?;
            pack.row.live += run.len;
            attached += 1;
        }
        self.put_pack(&pack)?;
        Ok(Done::Number(attached))
    }

    /// Takes a run out of the pack `from`, or off the queue. Returns whether it was there.
    fn detach(&mut self, run: &ChunkRun, from: Option<&row::StageName>) -> Result<bool, Stop> {
        let Some(from) = from else {
            let was_loose = self.dequeue_run(run)?;
            if was_loose {
                self.forget_missing_copies(run.stage)?;
            }
            return Ok(was_loose);
        };
        let extent: Option<row::Extent> = self.ledger.row(&keys::extent(run.vshard, run.stage))?;
        if extent
            .is_none_or(|extent| extent.pack != Some(*from) || extent.run != Some(run.to_row()))
        {
            return Ok(false);
        }
        self.change_live(run.vshard, Some(from), |pack| {
            pack.moved = pack.moved.checked_add(run.len)?;
            Some(())
        })?;
        Ok(true)
    }

    fn change_live(
        &mut self,
        vshard: VShard,
        id: Option<&row::StageName>,
        change: impl FnOnce(&mut row::Pack) -> Option<()>,
    ) -> Result<(), Stop> {
        let id = of_row(PackId::of_row(id))?;
        let wrong = || {
            damaged(
                &keys::pack(vshard, id),
                "live bytes do not match the extents",
            )
        };
        let mut pack = self.find_pack(vshard, id)?.ok_or_else(wrong)?;
        change(&mut pack.row).ok_or_else(wrong)?;
        self.put_pack(&pack)
    }

    /// Removes the extent of a run that is being released, if it has one.
    pub(crate) fn release_extent(&mut self, run: &ChunkRun) -> Result<(), Stop> {
        if !self.is_packing(run.vshard)? {
            return Ok(());
        }
        let key = keys::extent(run.vshard, run.stage);
        let Some(extent) = self.ledger.row::<row::Extent>(&key)? else {
            return Ok(());
        };
        self.ledger.delete(key)?;
        self.change_live(run.vshard, extent.pack.as_ref(), |pack| {
            pack.live = pack.live.checked_sub(run.len)?;
            Some(())
        })
    }

    /// Releases superseded locations. A missing item was already released.
    pub(crate) fn release_superseded(
        &mut self,
        release: &wire::ReleaseSuperseded,
    ) -> Result<Done, Stop> {
        if release.items.len() > MAX_RELEASED_PACKED {
            return Err(Malformed("number of items").into());
        }
        for item in &release.items {
            let key = keys::superseded(item.index, item.ordinal);
            let Some(old) = self.ledger.row::<row::Superseded>(&key)? else {
                continue;
            };
            let run = of_row(ChunkRun::of_row(&old.run.unwrap_or_default()))?;
            self.ledger.delete(key)?;
            if old.pack.is_none() {
                self.dropped.push(Dropped::Chunks(run));
                continue;
            }
            self.change_live(run.vshard, old.pack.as_ref(), |pack| {
                pack.live = pack.live.checked_sub(run.len)?;
                pack.moved = pack.moved.checked_sub(run.len)?;
                Some(())
            })?;
        }
        Ok(Done::Nothing)
    }
}
