//! Opens, seals and drops packs.
//!
//! Always true:
//! * a new pack is on distinct drives, and survives as many node and zone failures as its group;
//! * a pack is sealed only when every one of its fragments is durable;
//! * a pack with live bytes is never dropped.

use std::collections::BTreeSet;

use minikv_base::ids::{PackId, VShard};
use minikv_proto::{entry as wire, row};
use minikv_storage::drive::PackLayout;

use super::PackRow;
use super::tolerance::Tolerance;
use crate::apply_context::{ApplyContext, Stop, unsupported};
use crate::apply_result::{Done, TryAgain};
use crate::keys;

impl ApplyContext<'_> {
    /// What this group's packs must survive. `known` gives the zones of its members.
    pub(super) fn needed_tolerance(&mut self, known: &[wire::Domains]) -> Result<Tolerance, Stop> {
        use row::MemberRole::{Admitted, Member};
        let members =
            crate::members::nodes_with_role(&self.members()?.members, &[Member, Admitted]);
        let members = members.into_iter().map(|node| {
            let member = known.iter().find(|member| member.node == node);
            member.cloned().ok_or(TryAgain::StalePlacement)
        });
        Ok(Tolerance::of_group(
            &members.collect::<Result<Vec<_>, _>>()?,
        ))
    }

    pub(super) fn open_pack(
        &mut self,
        vshard: VShard,
        open: &wire::OpenPack,
    ) -> Result<Done, Stop> {
        let scheme = PackLayout::of_row(open.layout.as_ref())?.scheme;
        let drives: BTreeSet<u64> = open.drives.iter().map(|to| to.drive).collect();
        if open.drives.len() != scheme.width() || drives.len() != scheme.width() {
            return Err(unsupported(
                "a pack without one distinct drive for each slot",
            ));
        }
        let needed = self.needed_tolerance(&open.members)?;
        let is_spread = Tolerance::of_pack(&open.drives, scheme.parity()).covers(needed);
        if !is_spread {
            return Err(TryAgain::StalePlacement.into());
        }
        let mut row = row::Pack {
            layout: open.layout,
            ..row::Pack::default()
        };
        for to in &open.drives {
            row.slots.push(row::Slot {
                current: Some(self.new_placement(to.drive, open.nonce)?),
                ..row::Slot::default()
            });
        }
        let id = PackId(self.stage_id()?);
        self.put_pack(&PackRow { vshard, id, row })?;
        Ok(Done::Stage(id.0))
    }

    pub(super) fn seal_pack(
        &mut self,
        vshard: VShard,
        id: PackId,
        seal: &wire::SealPack,
    ) -> Result<Done, Stop> {
        let pack = self.find_pack(vshard, id)?;
        let mut pack = pack.ok_or_else(|| unsupported("the pack was abandoned"))?;
        if pack.row.sealed {
            return Ok(Done::Nothing);
        }
        let placed = pack.row.slots.iter().map(|slot| slot.current);
        let is_complete = placed.eq(seal.acks.iter().map(|ack| ack.placement));
        if !is_complete {
            return Err(unsupported("sealing a pack without all of its fragments"));
        }
        (pack.row.sealed, pack.row.trailer_len) = (true, seal.trailer_len);
        for (slot, ack) in seal.acks.iter().enumerate() {
            self.set_current(&mut pack, slot, ack.placement)?;
            pack.row.slots[slot].crc64 = ack.crc64;
        }
        self.put_pack(&pack)?;
        Ok(Done::Nothing)
    }

    pub(super) fn drop_pack(&mut self, vshard: VShard, id: PackId) -> Result<Done, Stop> {
        let Some(mut pack) = self.find_pack(vshard, id)? else {
            return Ok(Done::Nothing);
        };
        if pack.row.live > 0 {
            return Err(TryAgain::NotYet.into());
        }
        self.end_appends(vshard, id)?;
        for slot in 0..pack.row.slots.len() {
            self.set_current(&mut pack, slot, None)?;
        }
        self.ledger.delete(keys::pack(vshard, id))?;
        Ok(Done::Nothing)
    }
}
