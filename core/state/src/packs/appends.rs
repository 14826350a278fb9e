//! Appendable packs: a writer leases one, appends its run to the files, and claims it there.
//!
//! ```text
//!   open ──> idle ── lease ──> leased ── claim ──> idle, with an extent and a greater length
//!             │                  └── the stage ends any other way, or a repair revokes it ──> closed
//!             └── full, or about to be moved or rewritten ──> a pack like any other <── no lease ──┘
//! ```
//! Always true:
//! * at most one stage appends at an offset of a pack, ever;
//! * the files of an idle pack end at its committed length;
//! * a pack's placements do not change while it accepts runs, and a leased pack is not dropped;
//! * a claim needs an acknowledgment from the drive of every slot.
//!
//! Elsewhere: the state of such a pack (`read::appends`), the files (`storage::drive::append`).

use minikv_base::ids::{DriveId, PackId, StageId, VShard};
use minikv_base::types::Refusal;
use minikv_base::types::content::{ChunkRun, Malformed, vshard_of};
use minikv_proto::append::{self, command::What, take_lease};
use minikv_proto::row;
use minikv_storage::drive::{AppendedRun, PackLayout};

use super::PackRow;
use crate::apply_context::{ApplyContext, Stop, unsupported};
use crate::apply_result::{Done, TryAgain};
use crate::command::AppendedFiles;
use crate::content::of_row;
use crate::keys;
use crate::read::{AppendState, append_state, committed_blocks};
use crate::write_set::damaged;

/// The most `appendable` rows of one shard.
pub(crate) const MAX_APPENDABLE: usize = 128;

impl ApplyContext<'_> {
    pub(crate) fn change_appendable(&mut self, command: append::Command) -> Result<Done, Stop> {
        let vshard = vshard_of(command.vshard)?;
        if !self.is_packing(vshard)? {
            return Err(TryAgain::StalePlacement.into());
        }
        match command.what.ok_or(Malformed("no change"))? {
            What::Open(open) => self.open_appendable(vshard, open),
            What::Lease(lease) => self.take_lease(vshard, &lease),
            What::Close(close) => self.close_appendable(vshard, &close),
        }
    }

    fn open_appendable(&mut self, vshard: VShard, open: append::Open) -> Result<Done, Stop> {
        let pack = open.pack.ok_or(Malformed("no pack"))?;
        let layout = PackLayout::of_row(pack.layout.as_ref())?;
        if AppendedRun::first_layout(layout.scheme, layout.to_row().cell_blocks) != Some(layout) {
            return Err(Malformed("layout of an appendable pack").into());
        }
        let existing = self
            .ledger
            .scan(&keys::appendables(vshard), MAX_APPENDABLE)?;
        if existing.len() == MAX_APPENDABLE {
            return Err(TryAgain::NotYet.into());
        }
        let opened = self.open_pack(vshard, &pack)?;
        let row = append::Appendable {
            lease: None,
            closed: false,
            full_len: open.full_len,
            drives: pack.drives,
            members: pack.members,
        };
        let key = keys::appendable(vshard, PackId(self.stage_id()?));
        self.ledger.put_row(key, &row)?;
        Ok(opened)
    }

    /// A pack's rows, unless it is not appendable.
    fn appendable(
        &mut self,
        vshard: VShard,
        id: PackId,
    ) -> Result<Option<(PackRow, append::Appendable, AppendState)>, Stop> {
        let key = keys::appendable(vshard, id);
        let Some(row) = self.ledger.row::<append::Appendable>(&key)? else {
            return Ok(None);
        };
        let pack = self.find_pack(vshard, id)?;
        let pack = pack.ok_or_else(|| damaged(&key, "a referenced pack is missing"))?;
        let scheme = of_row(PackLayout::of_row(pack.row.layout.as_ref()))?.scheme;
        let (incarnation, members) = (self.stage_id()?.incarnation, self.members()?.members);
        let state = append_state(id, scheme, &row, incarnation, &members);
        Ok(Some((pack, row, state)))
    }

    /// Returns the stage.
    fn take_lease(&mut self, vshard: VShard, lease: &append::TakeLease) -> Result<Done, Stop> {
        let id = PackId::of_row(lease.pack.as_ref())?;
        let stage = match lease.stage.as_ref().ok_or(Malformed("no stage"))? {
            take_lease::Stage::Open(open) => {
                self.open_stage(open)?;
                self.stage_id()?
            }
            take_lease::Stage::Existing(name) => StageId::of_row(Some(name))?,
        };
        let open: Option<row::Stage> = self.ledger.row(&keys::stage(vshard, stage))?;
        if open.is_none_or(|open| open.held_by.is_some()) {
            return Err(Refusal::StageGone.into());
        }
        match self.leased_by(vshard, stage)? {
            Some(leased) if leased == id => return Ok(Done::Stage(stage)),
            Some(_) => return Err(unsupported("a second lease for one stage")),
            None => {}
        }
        let Some((pack, mut row, AppendState::Idle)) = self.appendable(vshard, id)? else {
            return Err(TryAgain::StalePlacement.into());
        };
        let layout = of_row(PackLayout::of_row(pack.row.layout.as_ref()))?;
        if committed_blocks(&pack.row, &layout) != lease.blocks {
            return Err(TryAgain::StalePlacement.into());
        }
        row.lease = Some(stage.to_row());
        self.ledger.put_row(keys::appendable(vshard, id), &row)?;
        let pack = Some(id.to_row());
        self.ledger
            .put_row(keys::lease(vshard, stage), &append::Lease { pack })?;
        Ok(Done::Stage(stage))
    }

    fn leased_by(&mut self, vshard: VShard, stage: StageId) -> Result<Option<PackId>, Stop> {
        let lease: Option<append::Lease> = self.ledger.row(&keys::lease(vshard, stage))?;
        let id = lease.map(|lease| of_row(PackId::of_row(lease.pack.as_ref())));
        id.transpose()
    }

    /// Turns the run that a stage has appended into an extent, and returns the lease.
    pub(crate) fn commit_append(
        &mut self,
        run: &ChunkRun,
        files: &AppendedFiles,
    ) -> Result<(), Stop> {
        let (vshard, stale) = (run.vshard, TryAgain::StalePlacement);
        let id = self.leased_by(vshard, run.stage)?.ok_or(stale.clone())?;
        let Some((mut pack, mut row, AppendState::Leased)) = self.appendable(vshard, id)? else {
            return Err(stale.into());
        };
        let layout = of_row(PackLayout::of_row(pack.row.layout.as_ref()))?;
        let appended = AppendedRun::new(&layout, committed_blocks(&pack.row, &layout), run.len);
        if u64::from(files.end_block) != appended.blocks().end {
            return Err(stale.into());
        }
        let layout = appended.pack_layout();
        (pack.row.layout, pack.row.sealed) = (Some(layout.to_row()), true);
        pack.row.live += run.len;
        for at in 0..pack.row.slots.len() {
            let before = pack.row.slots[at];
            let drive = before.current.map(|to| DriveId(to.drive));
            let acknowledged = drive.and_then(|drive| files.crc64.get(&drive));
            let crc64 = *acknowledged.ok_or(stale.clone())?;
            // This records the new length of the file.
            self.set_current(&mut pack, at, before.current)?;
            pack.row.slots[at] = row::Slot { crc64, ..before };
        }
        self.put_pack(&pack)?;
        let extent = row::Extent {
            run: Some(run.to_row()),
            pack: Some(id.to_row()),
            offset: appended.offset(),
        };
        self.ledger
            .put_row(keys::extent(vshard, run.stage), &extent)?;
        self.ledger.delete(keys::lease(vshard, run.stage))?;
        row.lease = None;
        if layout.len >= row.full_len {
            self.ledger.delete(keys::appendable(vshard, id))?;
        } else {
            self.ledger.put_row(keys::appendable(vshard, id), &row)?;
        }
        Ok(())
    }

    /// Ends a stage's lease without a claim, if it has one. This closes the pack, because a write may
    /// still be under way, or an fsync may have failed.
    pub(crate) fn end_lease(&mut self, vshard: VShard, stage: StageId) -> Result<(), Stop> {
        if !self.is_packing(vshard)? {
            return Ok(());
        }
        let Some(id) = self.leased_by(vshard, stage)? else {
            return Ok(());
        };
        self.ledger.delete(keys::lease(vshard, stage))?;
        let key = keys::appendable(vshard, id);
        let row: Option<append::Appendable> = self.ledger.row(&key)?;
        let mut row = row.ok_or_else(|| damaged(&key, "a leased pack is missing"))?;
        (row.lease, row.closed) = (None, true);
        Ok(self.ledger.put_row(key, &row)?)
    }

    fn close_appendable(&mut self, vshard: VShard, close: &append::Close) -> Result<Done, Stop> {
        let id = PackId::of_row(close.pack.as_ref())?;
        let key = keys::appendable(vshard, id);
        match self.ledger.row::<append::Appendable>(&key)? {
            Some(mut row) if close.revoke && row.lease.is_some() => {
                row.closed = true;
                self.ledger.put_row(key, &row)?;
            }
            _ => self.end_appends(vshard, id)?,
        }
        Ok(Done::Nothing)
    }

    /// Makes a pack's length final, unless it is leased. A writer may have to read its run back.
    pub(super) fn end_appends(&mut self, vshard: VShard, id: PackId) -> Result<(), Stop> {
        let key = keys::appendable(vshard, id);
        match self.ledger.row::<append::Appendable>(&key)? {
            Some(row) if row.lease.is_some() => Err(TryAgain::NotYet.into()),
            Some(_) => Ok(self.ledger.delete(key)?),
            None => Ok(()),
        }
    }

    /// A copy of a file would miss a run that is claimed in the meantime.
    pub(super) fn require_closed(&mut self, vshard: VShard, id: PackId) -> Result<(), Stop> {
        let row: Option<append::Appendable> = self.ledger.row(&keys::appendable(vshard, id))?;
        if row.is_some_and(|row| !row.closed) {
            return Err(TryAgain::NotYet.into());
        }
        Ok(())
    }
}
