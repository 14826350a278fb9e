//! After a recovery has discarded entries, the drives may hold the only copy of data that the rows
//! locate elsewhere. These entries restore the rows from such files, and finally give up the rest.
//!
//! Always true: a file is adopted only while it is protected from deletion, that is, while it is from
//! an earlier incarnation and the group has not been purged.

use minikv_base::ids::{PackId, VShard};
use minikv_base::types::content::Malformed;
use minikv_proto::{entry as wire, row};
use minikv_storage::drive::PackLayout;

use super::PackRow;
use crate::apply_context::{ApplyContext, Stop, unsupported};
use crate::apply_result::Done;
use crate::keys;

impl ApplyContext<'_> {
    pub(super) fn adopt_fragments(
        &mut self,
        vshard: VShard,
        id: PackId,
        adopt: &wire::AdoptFragments,
    ) -> Result<Done, Stop> {
        let found = adopt.found.as_ref().ok_or(Malformed("no pack"))?;
        if found.slots.len() != PackLayout::of_row(found.layout.as_ref())?.scheme.width() {
            return Err(Malformed("slots of a pack").into());
        }
        let group: row::Group = self.ledger.row(&keys::the_group())?.unwrap_or_default();
        let mut files = found.slots.iter().filter_map(|slot| slot.current);
        if group.purged == group.incarnation
            || id.0.incarnation >= group.incarnation
            || files.any(|file| file.incarnation >= group.incarnation)
        {
            return Err(unsupported("adopting files that may have been deleted"));
        }
        let sealed = self.find_pack(vshard, id)?.filter(|pack| pack.row.sealed);
        let mut pack = sealed.unwrap_or_else(|| {
            let empty = found.slots.iter().map(|slot| row::Slot {
                crc64: slot.crc64,
                damaged: true,
                ..row::Slot::default()
            });
            let row = row::Pack {
                layout: found.layout,
                slots: empty.collect(),
                sealed: true,
                trailer_len: found.trailer_len,
                live: 0,
                moved: 0,
            };
            PackRow { vshard, id, row }
        });
        let checksums =
            |pack: &row::Pack| pack.slots.iter().map(|slot| slot.crc64).collect::<Vec<_>>();
        if pack.row.layout != found.layout || checksums(&pack.row) != checksums(found) {
            return Err(unsupported("adopting files of a different pack"));
        }
        for (at, slot) in found.slots.iter().enumerate() {
            let current = pack.row.slots[at].current;
            let is_gone =
                |old: &wire::SlotPlacement| old.slot as usize == at && old.placement == current;
            if slot.current.is_some() && (current.is_none() || adopt.replaces.iter().any(is_gone)) {
                self.set_current(&mut pack, at, slot.current)?;
                pack.row.slots[at].pending = None;
            }
        }
        self.put_pack(&pack)?;
        Ok(Done::Nothing)
    }

    pub(crate) fn purge_fragments(&mut self, purge: &wire::PurgeFragments) -> Result<Done, Stop> {
        let key = keys::the_group();
        if let Some(mut group) = self.ledger.row::<row::Group>(&key)?
            && group.incarnation == purge.incarnation
        {
            group.purged = purge.incarnation;
            self.ledger.put_row(key, &group)?;
        }
        Ok(Done::Nothing)
    }
}
