//! Packs: runs of one shard, laid end to end and stored as erasure-coded fragments on drives.
//!
//! ```text
//!   claim ──> loose ── open, seal, attach ──> extent ── deleted, released ──> live bytes fall ──> drop
//!     │                               └─> superseded frames ── released ──> dropped from the data directories
//!     └── of a run that was appended ──> extent
//!   inline ── open, seal, attach ──> extent, and its payload is dropped
//! ```
//! | file | |
//! |---|---|
//! | `loose` | the queue of runs that wait to be packed |
//! | `lifecycle` | opening, sealing and dropping a pack |
//! | `extents` | attaching runs to a pack, and releasing their previous locations |
//! | `appends` | packs that writers append their runs to |
//! | `inline` | turning inline contents into runs of a pack |
//! | `placers` | the record of which process placed fragments, and until when |
//! | `moves` | replacing single fragments |
//! | `adopt` | restoring rows from files after a recovery |
//! | `tolerance` | how many failures a set of drives survives |
//!
//! Always true:
//! * an entry names a file before its first byte is written;
//! * a pack's live bytes are the total length of its extents and of its unreleased superseded
//!   locations;
//! * the `fragment` rows are exactly the current placements of sealed packs.
//!
//! Elsewhere: reading these rows (`read::packs`), proposing these entries (`minikv-drives`).

mod adopt;
pub mod appends;
mod extents;
mod inline;
mod lifecycle;
mod loose;
mod moves;
mod placers;
pub mod tolerance;

pub use extents::{MAX_ATTACHED, MAX_RELEASED_PACKED};
pub use loose::MAX_BACKFILLED;
use minikv_base::ids::{DriveId, PackId, VShard};
use minikv_base::types::content::{Malformed, vshard_of};
use minikv_proto::entry::change_packs::Change;
use minikv_proto::packs::command::What;
use minikv_proto::{entry as wire, row};
use minikv_storage::drive::PackLayout;

use super::apply_context::{ApplyContext, Stop, unsupported};
use super::apply_result::{Done, TryAgain};
use super::content::of_row;
use super::keys;

/// A pack's row while an entry changes it.
struct PackRow {
    vshard: VShard,
    id: PackId,
    row: row::Pack,
}

impl ApplyContext<'_> {
    pub(crate) fn change_packs(&mut self, change: &wire::ChangePacks) -> Result<Done, Stop> {
        let vshard = vshard_of(change.vshard)?;
        let owned: Option<row::Vshard> = self.ledger.row(&keys::vshard(vshard))?;
        let owned = owned.ok_or(TryAgain::Moved(0))?;
        let kind = change.change.as_ref().ok_or(Malformed("no change"))?;
        if let Change::StartPacking(_) = kind {
            return self.start_packing(vshard, owned);
        }
        if !owned.packing {
            return Err(TryAgain::NotYet.into());
        }
        let id = || PackId::of_row(change.pack.as_ref());
        match kind {
            Change::StartPacking(_) => Ok(Done::Nothing),
            Change::Backfill(backfill) => self.backfill(vshard, backfill),
            Change::Open(open) => self.open_pack(vshard, open),
            Change::Seal(seal) => self.seal_pack(vshard, id()?, seal),
            Change::Attach(attach) => self.attach(vshard, id()?, attach),
            Change::Drop(_) => self.drop_pack(vshard, id()?),
            Change::Place(place) => self.place_fragments(vshard, id()?, place),
            Change::Done(done) => self.fragments_done(vshard, id()?, done),
            Change::AbandonPending(nonce) => self.abandon_pending(vshard, id()?, *nonce),
            Change::Damaged(damaged) => self.mark_damaged(vshard, id()?, damaged),
            Change::Adopt(adopt) => self.adopt_fragments(vshard, id()?, adopt),
        }
    }

    pub(crate) fn pack_command(&mut self, what: What) -> Result<Done, Stop> {
        match what {
            What::RecordPlacers(_) => self.record_placers(),
            What::AttachInline(attach) => self.attach_inline(&attach),
        }
    }

    fn find_pack(&mut self, vshard: VShard, id: PackId) -> Result<Option<PackRow>, Stop> {
        let row = self.ledger.row(&keys::pack(vshard, id))?;
        Ok(row.map(|row| PackRow { vshard, id, row }))
    }

    fn sealed_pack(&mut self, vshard: VShard, id: PackId) -> Result<PackRow, Stop> {
        let pack = self.find_pack(vshard, id)?;
        pack.filter(|pack| pack.row.sealed)
            .ok_or_else(|| unsupported("no such sealed pack"))
    }

    fn put_pack(&mut self, pack: &PackRow) -> Result<(), Stop> {
        Ok(self
            .ledger
            .put_row(keys::pack(pack.vshard, pack.id), &pack.row)?)
    }

    /// A placement that this entry makes.
    fn new_placement(&mut self, drive: u64, nonce: u64) -> Result<row::FragmentPlacement, Stop> {
        let entry = self.stage_id()?;
        self.note_placer(nonce)?;
        Ok(row::FragmentPlacement {
            drive,
            incarnation: entry.incarnation,
            index: entry.index,
            nonce,
        })
    }

    /// Changes the current placement of a sealed pack's slot, together with its `fragment` row.
    fn set_current(
        &mut self,
        pack: &mut PackRow,
        slot: usize,
        placement: Option<row::FragmentPlacement>,
    ) -> Result<(), Stop> {
        let layout = of_row(PackLayout::of_row(pack.row.layout.as_ref()))?;
        let key = |at: &row::FragmentPlacement| {
            keys::fragment(pack.vshard, DriveId(at.drive), pack.id, slot as u8)
        };
        let changed = pack.row.slots.get_mut(slot).ok_or(Malformed("slot"))?;
        if let Some(old) = &changed.current {
            self.ledger.delete(key(old))?;
        }
        if let Some(new) = &placement {
            let fragment = row::Fragment {
                placement,
                file_len: layout.body_len() + u64::from(pack.row.trailer_len),
            };
            self.ledger.put_row(key(new), &fragment)?;
        }
        changed.current = placement;
        changed.damaged = placement.is_none();
        Ok(())
    }
}
