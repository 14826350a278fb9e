//! Replaces single fragments of a sealed pack: for a rebuild, a drain or a rebalance.
//!
//! ```text
//!   current ── place ──> current and pending, both live ── done ──> the pending one is current
//! ```
//! Always true:
//! * a move never takes a pack below the tolerance of its group, or lower than it already is;
//! * the moves of one entry take effect together, because half of them might worsen the spread;
//! * a slot switches only to a durable file with the original checksum.

use minikv_base::ids::{PackId, VShard};
use minikv_base::types::content::Malformed;
use minikv_proto::entry as wire;
use minikv_storage::drive::PackLayout;

use super::tolerance::Tolerance;
use crate::apply_context::{ApplyContext, Stop, unsupported};
use crate::apply_result::{Done, TryAgain};
use crate::content::of_row;

impl ApplyContext<'_> {
    /// Returns the entry that made the placements.
    pub(super) fn place_fragments(
        &mut self,
        vshard: VShard,
        id: PackId,
        placed: &wire::PlaceFragments,
    ) -> Result<Done, Stop> {
        let mut pack = self.sealed_pack(vshard, id)?;
        self.require_closed(vshard, id)?;
        let mut pending = pack.row.slots.iter().filter_map(|slot| slot.pending);
        if let Some(same) = pending.find(|pending| pending.nonce == placed.nonce) {
            let (incarnation, index) = (same.incarnation, same.index);
            return Ok(Done::Stage(minikv_base::ids::StageId {
                incarnation,
                index,
                ..id.0
            }));
        }
        let current = pack
            .row
            .slots
            .iter()
            .map(|slot| slot.current.map_or(0, |at| at.drive));
        if !current.eq(placed.drives.iter().map(|at| at.drive)) {
            return Err(TryAgain::StalePlacement.into());
        }
        pack.row
            .slots
            .iter_mut()
            .for_each(|slot| slot.pending = None);
        let mut after = placed.drives.clone();
        for one in &placed.moves {
            let to = one.to.as_ref().ok_or(Malformed("no drive"))?;
            let slot = pack
                .row
                .slots
                .get_mut(one.slot as usize)
                .ok_or(Malformed("slot"))?;
            slot.pending = Some(self.new_placement(to.drive, placed.nonce)?);
            after[one.slot as usize] = to.clone();
        }
        let is_shared = |one: &wire::FragmentMove| {
            let drive = after[one.slot as usize].drive;
            after.iter().filter(|other| other.drive == drive).count() > 1
        };
        if placed.moves.iter().any(is_shared) {
            return Err(unsupported("two fragments of a pack on one drive"));
        }
        let parity = of_row(PackLayout::of_row(pack.row.layout.as_ref()))?
            .scheme
            .parity();
        let before = Tolerance::of_pack(&placed.drives, parity);
        let needed = self.needed_tolerance(&placed.members)?;
        let is_spread = Tolerance::of_pack(&after, parity).covers(needed.lower(before));
        if !is_spread {
            return Err(TryAgain::StalePlacement.into());
        }
        self.put_pack(&pack)?;
        Ok(Done::Stage(self.stage_id()?))
    }

    pub(super) fn fragments_done(
        &mut self,
        vshard: VShard,
        id: PackId,
        done: &wire::FragmentsDone,
    ) -> Result<Done, Stop> {
        let mut pack = self.sealed_pack(vshard, id)?;
        let slots = &pack.row.slots;
        let slot_of = |ack: &wire::SlotPlacement| slots.get(ack.slot as usize);
        if done
            .acks
            .iter()
            .all(|ack| slot_of(ack).is_some_and(|slot| slot.current == ack.placement))
        {
            return Ok(Done::Nothing);
        }
        let pending = (0..).zip(slots).filter(|(_, slot)| slot.pending.is_some());
        let pending: Vec<_> = pending.map(|(at, slot)| (at, slot.pending)).collect();
        if !done
            .acks
            .iter()
            .map(|ack| (ack.slot, ack.placement))
            .eq(pending)
        {
            return Err(TryAgain::StalePlacement.into());
        }
        let is_original = |ack| slot_of(ack).is_some_and(|slot| slot.crc64 == ack.crc64);
        if !done.acks.iter().all(is_original) {
            return Err(unsupported(
                "a rebuilt fragment that differs from the original",
            ));
        }
        for ack in &done.acks {
            self.set_current(&mut pack, ack.slot as usize, ack.placement)?;
            pack.row.slots[ack.slot as usize].pending = None;
        }
        self.put_pack(&pack)?;
        Ok(Done::Nothing)
    }

    pub(super) fn abandon_pending(
        &mut self,
        vshard: VShard,
        id: PackId,
        nonce: u64,
    ) -> Result<Done, Stop> {
        if let Some(mut pack) = self.find_pack(vshard, id)? {
            for slot in &mut pack.row.slots {
                slot.pending.take_if(|pending| pending.nonce == nonce);
            }
            self.put_pack(&pack)?;
        }
        Ok(Done::Nothing)
    }

    /// Has no effect if the slot has moved since its file was checked.
    pub(super) fn mark_damaged(
        &mut self,
        vshard: VShard,
        id: PackId,
        damaged: &wire::SlotPlacement,
    ) -> Result<Done, Stop> {
        if let Some(mut pack) = self.find_pack(vshard, id)?.filter(|pack| pack.row.sealed)
            && let Some(slot) = pack.row.slots.get_mut(damaged.slot as usize)
            && slot.current == damaged.placement
        {
            slot.damaged = true;
            self.put_pack(&pack)?;
        }
        Ok(Done::Nothing)
    }
}
