//! Reads of the rows about appendable packs, and the verdict on the bytes after a pack's last run.

use bytes::Bytes;
use minikv_base::ids::{DriveId, PackId, StageId, VShard};
use minikv_proto::entry::Domains;
use minikv_proto::{append, row};
use minikv_storage::drive::{FragmentName, PackLayout};
use minikv_storage::engine::{EngineError, View};
use minikv_storage::erasure::Scheme;

use super::packs::unreferenced_verdict;
use super::{FileVerdict, StoredPack, incarnation, members, pack, row, rows, sound};
use crate::keys;
use crate::members::nodes_with_role;
use crate::packs::tolerance::Tolerance;
use crate::write_set::damaged;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AppendState {
    /// It can be leased.
    Idle,
    Leased,
    /// A stage still holds its lease, but that stage's run will not be accepted.
    Revoked,
    /// It accepts no run, and its row can be deleted.
    Closed,
}

/// Raising the incarnation closes every pack, because lost entries may have committed more of it.
pub(crate) fn append_state(
    id: PackId,
    scheme: Scheme,
    row: &append::Appendable,
    incarnation: u32,
    members: &[row::Member],
) -> AppendState {
    let is_open = !row.closed && id.0.incarnation == incarnation && is_spread(scheme, row, members);
    match (is_open, row.lease.is_some()) {
        (true, false) => AppendState::Idle,
        (true, true) => AppendState::Leased,
        (false, true) => AppendState::Revoked,
        (false, false) => AppendState::Closed,
    }
}

/// Whether the pack survives as many failures as its group does now. A member whose zone the row does
/// not know counts as a zone of its own.
fn is_spread(scheme: Scheme, row: &append::Appendable, members: &[row::Member]) -> bool {
    use row::MemberRole::{Admitted, Member};
    let nodes = nodes_with_role(members, &[Member, Admitted]);
    let members = nodes.into_iter().map(|node| {
        let mut known = row.members.iter().chain(&row.drives);
        let known = known.find(|known| known.node == node).cloned();
        known.unwrap_or_else(|| Domains {
            drive: 0,
            node,
            zone: format!("\0{node}"),
        })
    });
    let needed = Tolerance::of_group(&members.collect::<Vec<_>>());
    Tolerance::of_pack(&row.drives, scheme.parity()).covers(needed)
}

/// The first claim seals an appendable pack.
pub(crate) fn committed_blocks(row: &row::Pack, layout: &PackLayout) -> u64 {
    if row.sealed { layout.blocks() } else { 0 }
}

#[derive(Clone, PartialEq, Debug)]
pub struct AppendablePack {
    pub pack: StoredPack,
    pub state: AppendState,
    pub lease: Option<StageId>,
    /// Whether every lease of this incarnation has ended with its claim, so that no file is longer
    /// than the row says.
    pub is_exact: bool,
}

fn with_pack(
    view: &dyn View,
    vshard: VShard,
    id: PackId,
    row: &append::Appendable,
) -> Result<AppendablePack, EngineError> {
    let key = keys::appendable(vshard, id);
    let (pack, incarnation, members) = (pack(view, vshard, id), incarnation(view), members(view));
    let pack = pack?.ok_or_else(|| damaged(&key, "a referenced pack is missing"))?;
    let (scheme, incarnation) = (pack.layout.scheme, incarnation?.unwrap_or(0));
    let lease = row.lease.as_ref().map(|name| StageId::of_row(Some(name)));
    Ok(AppendablePack {
        state: append_state(id, scheme, row, incarnation, &members?),
        is_exact: !row.closed && row.lease.is_none() && id.0.incarnation == incarnation,
        lease: sound(&key, lease.transpose())?,
        pack,
    })
}

/// `None` if the pack's length is final, or if there is no such pack.
pub fn appendable_pack(
    view: &dyn View,
    vshard: VShard,
    id: PackId,
) -> Result<Option<AppendablePack>, EngineError> {
    let found = row(view, &keys::appendable(vshard, id))?;
    found
        .map(|row| with_pack(view, vshard, id, &row))
        .transpose()
}

pub fn appendable_packs(
    view: &dyn View,
    vshard: VShard,
) -> Result<Vec<AppendablePack>, EngineError> {
    let found = rows(view, keys::appendables(vshard), |key: &Bytes, row| {
        Some((keys::parse_appendable(key)?, row))
    });
    // All are read before the first error is returned, so that a remote group fetches them together.
    let packs: Vec<_> = found
        .map(|found| found.and_then(|(id, row)| with_pack(view, vshard, id, &row)))
        .collect();
    packs.into_iter().collect()
}

/// The pack whose lease a stage holds.
pub fn leased_pack(
    view: &dyn View,
    vshard: VShard,
    stage: StageId,
) -> Result<Option<StoredPack>, EngineError> {
    let key = keys::lease(vshard, stage);
    let Some(lease) = row::<append::Lease>(view, &key)? else {
        return Ok(None);
    };
    pack(
        view,
        vshard,
        sound(&key, PackId::of_row(lease.pack.as_ref()))?,
    )
}

/// The committed length of a file, and the verdict on any bytes after it. `None` unless the file is
/// current and its pack was appended to. The view must be linearizable.
pub fn tail_verdict(
    view: &dyn View,
    drive: DriveId,
    name: &FragmentName,
) -> Result<Option<(u64, FileVerdict)>, EngineError> {
    let appendable = view.get(&keys::appendable(name.vshard, name.pack));
    let is_current = |pack: &StoredPack| pack.file(name.slot.into()) == Some((drive, *name));
    let found = pack(view, name.vshard, name.pack)?;
    let Some(pack) = found.filter(|pack| pack.is_appended() && is_current(pack)) else {
        return Ok(None);
    };
    // Only the absence of the row is final.
    let verdict = match appendable? {
        Some(_) => FileVerdict::Pending,
        None => unreferenced_verdict(view, name)?,
    };
    Ok(Some((pack.file_len(), verdict)))
}
