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

use bytes::Bytes;
use minikv_base::ids::{DriveId, PackId, StageId, VShard};
use minikv_base::types::Refusal;
use minikv_base::types::content::{ChunkRun, Copies, Malformed, vshard_of};
use minikv_proto::append::{self, command::What, take_lease};
use minikv_proto::{entry as wire, row};
use minikv_storage::drive::{AppendedRun, PackLayout};
use prost::Message;

use super::PackRow;
use crate::apply_context::{ApplyContext, Stop, unsupported};
use crate::apply_result::{Done, TryAgain};
use crate::content::of_row;
use crate::entry::Body;
use crate::keys;
use crate::read::{AppendState, append_state, committed_blocks};
use crate::write_set::damaged;

/// A `PutOpaque` with this table carries an `append::Command`. No row has such a table.
pub const TABLE: u32 = 256;
/// The most `appendable` rows of one shard.
pub const MAX_APPENDABLE: usize = 128;

pub fn command(vshard: VShard, what: What) -> Body {
    let command = append::Command {
        vshard: vshard.0.into(),
        what: Some(what),
    };
    Body::PutOpaque(wire::PutOpaque {
        table: TABLE,
        key: Bytes::new(),
        value: Some(command.encode_to_vec().into()),
        revision: 0,
    })
}

fn decode(put: &wire::PutOpaque) -> Option<append::Command> {
    let value = put.value.clone().filter(|_| put.table == TABLE)?;
    append::Command::decode(value).ok()
}

/// Whether the entry does nothing but lease a pack, which any writer may do.
pub fn is_lease(put: &wire::PutOpaque) -> bool {
    decode(put).is_some_and(|command| matches!(command.what, Some(What::Lease(_))))
}

/// The stage that the entry opens together with a lease, if it does.
pub fn opened_stage(put: &wire::PutOpaque) -> Option<wire::OpenStage> {
    match decode(put)?.what? {
        What::Lease(append::TakeLease {
            stage: Some(take_lease::Stage::Open(open)),
            ..
        }) => Some(open),
        _ => None,
    }
}

/// What a claim lists as its copies if the run was appended: no chunks, the block at which the files
/// now end, and for each drive the CRC64 of its whole file.
pub fn acknowledgments(end: u32, files: impl IntoIterator<Item = (DriveId, u64)>) -> Vec<Copies> {
    let files = files.into_iter().map(|(drive, crc64)| (drive.0, crc64));
    vec![Copies {
        first: end,
        count: 0,
        holders: files.collect(),
    }]
}

/// Whether these are `acknowledgments`.
pub fn are_acknowledgments(copies: &[Copies]) -> bool {
    matches!(copies, [only] if only.count == 0)
}

/// The `acknowledgments` of a claim, if it has any.
pub(crate) fn acknowledgments_of(staged: &wire::Staged) -> Option<&wire::Copies> {
    match &staged.copies[..] {
        [only] if only.count == 0 => Some(only),
        _ => None,
    }
}

impl ApplyContext<'_> {
    pub(crate) fn change_appendable(&mut self, put: &wire::PutOpaque) -> Result<Done, Stop> {
        let command = decode(put).ok_or(Malformed("command for an appendable pack"))?;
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
        acks: &wire::Copies,
    ) -> Result<(), Stop> {
        let (vshard, stale) = (run.vshard, TryAgain::StalePlacement);
        let id = self.leased_by(vshard, run.stage)?.ok_or(stale.clone())?;
        let Some((mut pack, mut row, AppendState::Leased)) = self.appendable(vshard, id)? else {
            return Err(stale.into());
        };
        let layout = of_row(PackLayout::of_row(pack.row.layout.as_ref()))?;
        let appended = AppendedRun::new(&layout, committed_blocks(&pack.row, &layout), run.len);
        if u64::from(acks.first) != appended.blocks().end {
            return Err(stale.into());
        }
        let layout = appended.pack_layout();
        (pack.row.layout, pack.row.sealed) = (Some(layout.to_row()), true);
        pack.row.live += run.len;
        for at in 0..pack.row.slots.len() {
            let before = pack.row.slots[at];
            let mut files = acks.nodes.iter().zip(&acks.lives);
            let ack = files.find(|(drive, _)| before.current.is_some_and(|to| to.drive == **drive));
            let crc64 = *ack.ok_or(stale.clone())?.1;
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
