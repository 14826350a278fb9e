//! How many more failures each pack survives, and the totals of a group.

use std::collections::{BTreeMap, BTreeSet};

use minikv_base::ids::{DriveId, GroupId};
use minikv_proto::drive::{DriveUse, GroupSurvey};
use minikv_proto::row::DriveState;
use minikv_state::packs::tolerance::survivable;
use minikv_state::read::{self, StoredPack};
use minikv_storage::engine::{EngineError, View};
use minikv_storage::erasure::Scheme;

use super::scheme;
use super::topology::{DriveInfo, Topology};

/// The drive of a slot, if group 0 knows it.
pub(super) fn drive_of<'a>(
    topology: &'a Topology,
    pack: &StoredPack,
    slot: usize,
) -> Option<&'a DriveInfo> {
    topology.drives.get(&pack.file(slot)?.0)
}

/// The drive of a slot, if its fragment can be read now.
pub(crate) fn readable<'a>(
    topology: &'a Topology,
    pack: &StoredPack,
    slot: usize,
) -> Option<&'a DriveInfo> {
    drive_of(topology, pack, slot).filter(|drive| drive.is_online && !pack.row.slots[slot].damaged)
}

/// How many fragments beyond k can be read now. `None` if the pack is unreadable.
pub fn margin(topology: &Topology, pack: &StoredPack) -> Option<usize> {
    let slots = 0..pack.row.slots.len();
    let readable = slots
        .filter_map(|slot| readable(topology, pack, slot))
        .count();
    readable.checked_sub(pack.layout.scheme.data())
}

/// Whether a fragment must be rebuilt or moved. A drive that is merely offline keeps its fragments.
pub(crate) fn must_move(topology: &Topology, pack: &StoredPack, slot: usize) -> bool {
    let stays = |drive: &DriveInfo| {
        minikv_base::planted!("offline-drive-is-lost" => if !drive.is_online { return false });
        drive.state == DriveState::Active
    };
    pack.row.slots[slot].damaged || !drive_of(topology, pack, slot).is_some_and(stays)
}

/// Whether a pack keeps its scheme instead of being converted (`scheme::tolerated`).
pub(super) fn is_kept(topology: &Topology, pack: &StoredPack, kept: Option<Scheme>) -> bool {
    let is_counted = |slot| drive_of(topology, pack, slot).is_some_and(|drive| drive.is_counted);
    kept == Some(pack.layout.scheme) && (0..pack.row.slots.len()).all(is_counted)
}

/// How many devices, and how many nodes, may fail before more than `margin` of these drives are lost.
pub fn tolerance(drives: &[&DriveInfo], margin: usize) -> (u32, u32) {
    let device = |drive: &&DriveInfo| {
        (
            drive.node,
            minikv_base::planted!(
                "drives-on-one-device-counted-twice",
                drive.id.0,
                drive.device
            ),
        )
    };
    let devices = survivable(drives.iter().map(device), margin);
    let nodes = survivable(drives.iter().map(|drive| drive.node), margin);
    (devices as u32, nodes as u32)
}

/// The lower of two numbers, of which either may be missing.
pub fn lowest(a: Option<u32>, b: Option<u32>) -> Option<u32> {
    a.into_iter().chain(b).min()
}

/// Sums up the packs of a group. Reads every pack row.
pub fn survey(
    view: &dyn View,
    group: GroupId,
    topology: &Topology,
) -> Result<GroupSurvey, EngineError> {
    let mut survey = GroupSurvey {
        group: u32::from(group.0),
        ..GroupSurvey::default()
    };
    let (target, mut uses) = (scheme::target(topology), BTreeMap::new());
    let kept = scheme::tolerated(topology);
    for owned in read::vshards(view)? {
        let (packing, may_have_packs) = read::packing_summary(view, owned.vshard)?;
        survey.loose_bytes += packing.map_or(0, |packing| packing.loose_bytes);
        if !may_have_packs {
            continue;
        }
        let appendable = read::appendable_packs(view, owned.vshard)?.into_iter();
        let leased = appendable.filter_map(|one| one.lease.map(|_| one.pack.id));
        let leased: BTreeSet<_> = leased.collect();
        for pack in read::packs(view, owned.vshard) {
            let pack = pack?;
            let is_leased = leased.contains(&pack.id);
            if pack.row.sealed || is_leased {
                add_pack(&mut survey, &mut uses, topology, &pack, is_leased);
                if target.is_some_and(|target| target != pack.layout.scheme)
                    && !is_kept(topology, &pack, kept)
                {
                    survey.converting_bytes += pack.attached_bytes();
                }
            }
        }
    }
    survey.drives = uses.into_values().collect();
    Ok(survey)
}

fn add_pack(
    survey: &mut GroupSurvey,
    uses: &mut BTreeMap<DriveId, DriveUse>,
    topology: &Topology,
    pack: &StoredPack,
    is_leased: bool,
) {
    let (bytes, scheme) = (pack.attached_bytes(), pack.layout.scheme);
    survey.packs += 1;
    survey.packed_bytes += bytes;
    let drives: Vec<&DriveInfo> = (0..scheme.width())
        .filter_map(|slot| readable(topology, pack, slot))
        .collect();
    for slot in 0..scheme.width() {
        let Some((drive, _)) = pack.file(slot) else {
            continue;
        };
        let used = uses.entry(drive).or_default();
        used.drive = drive.0;
        used.fragments += 1;
        used.bytes += pack.file_len();
        survey.fragment_bytes += pack.file_len();
        if bytes > 0 && must_move(topology, pack, slot) {
            used.rebuild_bytes += pack.file_len();
        }
        if drives.iter().filter(|other| other.id != drive).count() < scheme.data() {
            // An upload in progress has an unknown length, but needs k drives too. With fewer, it has
            // already failed.
            let has_upload = is_leased && drives.len() >= scheme.data();
            used.essential_bytes += bytes.max(has_upload.into());
        }
    }
    if bytes == 0 {
        return;
    }
    let margin = margin(topology, pack);
    match margin {
        None => survey.unreadable_bytes += bytes,
        Some(margin) if margin < scheme.parity() => survey.degraded_bytes += bytes,
        Some(_) => {}
    }
    if (0..scheme.width()).any(|slot| must_move(topology, pack, slot)) {
        survey.rebuilding_bytes += bytes;
    }
    let (devices, nodes) = tolerance(&drives, margin.unwrap_or(0));
    survey.drive_tolerance = lowest(survey.drive_tolerance, Some(devices));
    survey.node_tolerance = lowest(survey.node_tolerance, Some(nodes));
}
