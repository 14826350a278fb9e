//! Whether rebuilds, drains and conversions can finish, and what they need if not.
//!
//! Always true: a repair counts as stalled by the same rules that plan it (`space`). One that fails
//! and is retried does not. The amount of missing space is an estimate.

use std::collections::BTreeMap;

use minikv_base::ids::DriveId;
use minikv_proto::drive::{DriveUse, GroupSurvey};
use minikv_proto::row::DriveState;
use minikv_state::packs::tolerance::Tolerance;
use minikv_state::read::StoredPack;
use minikv_storage::erasure::Scheme;

use super::placement::{self, Purpose};
use super::scheme::{self, SchemeChoice};
use super::space::{DriveSpace, SpaceUse, fragment_len, relieves};
use super::topology::Topology;
use super::{capacity, health, tasks};

pub(crate) const ADD_SPACE: &str = "add a drive with `minikv drive add PATH`, or delete objects";

/// The sum of the surveys of all groups.
#[derive(Default, Debug)]
pub(crate) struct PackTotals {
    pub uses: BTreeMap<DriveId, DriveUse>,
    packs: u64,
    packed_bytes: u64,
    fragment_bytes: u64,
    converting_bytes: u64,
    unreadable_bytes: u64,
    /// Whether some group has fragments to rebuild or move, and cannot.
    is_stalled: bool,
}

impl PackTotals {
    pub(crate) fn new(surveys: &[GroupSurvey]) -> PackTotals {
        let mut totals = PackTotals::default();
        for survey in surveys {
            totals.packs += survey.packs;
            totals.packed_bytes += survey.packed_bytes;
            totals.fragment_bytes += survey.fragment_bytes;
            totals.converting_bytes += survey.converting_bytes;
            totals.unreadable_bytes += survey.unreadable_bytes;
            for used in &survey.drives {
                let total = totals.uses.entry(DriveId(used.drive)).or_default();
                total.fragments += used.fragments;
                total.bytes += used.bytes;
                total.rebuild_bytes += used.rebuild_bytes;
                totals.is_stalled |= used.rebuild_bytes > 0 && survey.rebuilding_bytes == 0;
            }
        }
        totals
    }
}

/// Whether some of these packs have fragments to rebuild or move, and none of those can be helped now.
pub(crate) fn is_stalled(space: &DriveSpace, repairs: &[StoredPack], needed: Tolerance) -> bool {
    let topology = &space.topology;
    let kept = scheme::tolerated(topology);
    let is_stuck = |pack: &StoredPack| {
        let can_convert = || {
            scheme::target(topology) != Some(pack.layout.scheme)
                && !health::is_kept(topology, pack, kept)
                && health::margin(topology, pack).is_some()
                && space.can_repack(std::slice::from_ref(pack), needed)
        };
        space.repair_moves(pack, needed, 0).is_empty() && !can_convert()
    };
    let hurt = repairs.iter().filter(|pack| tasks::is_hurt(topology, pack));
    let mut hurt = hurt.peekable();
    hurt.peek().is_some() && hurt.all(is_stuck)
}

/// A group is not rebuilding anything if its leader's last scan found the same repairs stalled.
pub(crate) fn discount_stalled(surveys: &mut [GroupSurvey], scanned: &[GroupSurvey]) {
    let waiting = |survey: &GroupSurvey| -> Vec<u64> {
        let drives = survey.drives.iter().filter(|used| used.rebuild_bytes > 0);
        drives.map(|used| used.drive).collect()
    };
    for survey in surveys {
        let last = scanned.iter().find(|last| last.group == survey.group);
        if last.is_some_and(|last| last.rebuilding_bytes == 0 && waiting(last) == waiting(survey)) {
            survey.rebuilding_bytes = 0;
        }
    }
}

/// The bytes of fragments that would find no drive if all packs had this scheme.
fn shortfall(available: &Topology, totals: &PackTotals, scheme: Scheme) -> u64 {
    let drives = available.working().into_iter().map(|drive| {
        let used = totals.uses.get(&drive.id).map_or(0, |used| used.bytes);
        (drive, drive.free.saturating_add(used))
    });
    let per_slot = totals.packed_bytes / scheme.data() as u64;
    capacity::unplaced(drives, scheme, available.needed, per_slot)
}

/// The space that the working drives lack to hold all packs, even with a narrower scheme. `None` if
/// they have enough, or if that is unknown because some do not work.
pub(crate) fn missing_space(
    space: &DriveSpace,
    totals: &PackTotals,
    space_use: SpaceUse,
) -> Option<u64> {
    let available = space.available(space_use);
    let is_known = available.working().len() == available.remaining().len();
    let target = scheme::writable(&available).filter(|_| is_known)?;
    let missing = scheme::and_narrower(target).map(|scheme| shortfall(&available, totals, scheme));
    missing.min().filter(|bytes| *bytes > 0)
}

pub(crate) fn rounded_size(bytes: u64) -> String {
    if bytes < 10 << 30 {
        format!("{} MiB", bytes.div_ceil(1 << 20))
    } else {
        format!("{} GiB", bytes.div_ceil(1 << 30))
    }
}

/// Why a rebuild, drain or conversion cannot finish and then, after a semicolon, what it needs.
/// `home`: the node to which fragments are moving without the operator's request (`plan::home`).
pub(crate) fn obstacle(
    space: &DriveSpace,
    totals: &PackTotals,
    home: Option<u64>,
) -> Option<String> {
    repair_obstacle(space, totals, home).or_else(|| conversion_obstacle(space, totals))
}

pub(crate) fn fix_for_move(home: u64) -> String {
    format!("give node {home} drives with enough space, or add a third node")
}

fn repair_obstacle(space: &DriveSpace, totals: &PackTotals, home: Option<u64>) -> Option<String> {
    let topology = &space.topology;
    let leaving = totals
        .uses
        .iter()
        .filter(|(_, used)| used.rebuild_bytes > 0);
    let mut leaving = leaving.map(|(id, _)| topology.drives.get(id)).peekable();
    leaving.peek()?;
    let is_drain = leaving.all(|drive| {
        drive.is_some_and(|drive| drive.state == DriveState::Draining && drive.is_online)
    });
    let (work, space_use, or_cancel) = if is_drain {
        let cancel =
            ", or cancel the drain by adding the drive again or with `minikv cluster undrain NODE`";
        ("drain", SpaceUse::Growing, cancel)
    } else {
        ("rebuild", SpaceUse::Rebuilding, "")
    };
    let is_kept =
        scheme::kept(topology).is_some() && totals.converting_bytes + totals.unreadable_bytes == 0;
    let (cause, fix) = match missing_space(space, totals, space_use) {
        _ if is_kept && totals.is_stalled && !is_drain => (
            "there is no spare drive, and a narrower scheme would add no redundancy".to_owned(),
            "bring the lost drives back, or replace them with `minikv drive replace`",
        ),
        Some(bytes) => {
            let size = rounded_size(bytes);
            (
                format!("the other drives lack about {size} of free space"),
                ADD_SPACE,
            )
        }
        None if !totals.is_stalled => return None,
        None if totals.unreadable_bytes > 0 => (
            "too few fragments are readable".to_owned(),
            "bring the offline drives and nodes back, or list the lost objects with `minikv verify` and delete them",
        ),
        None if scheme::writable(topology).is_none() => too_few_drives(topology),
        None => (
            "the drives that may take the fragments lack free space".to_owned(),
            ADD_SPACE,
        ),
    };
    let state = if totals.is_stalled {
        "is waiting"
    } else {
        "cannot finish"
    };
    Some(match home.filter(|_| is_drain) {
        // The operator has started no drain that could be canceled.
        Some(home) => format!(
            "the move to node {home} {state}, because {cause}; {}",
            fix_for_move(home)
        ),
        None => format!("the {work} {state}, because {cause}; {fix}{or_cancel}"),
    })
}

/// The cause and the fix.
fn too_few_drives(topology: &Topology) -> (String, &'static str) {
    let wanted = match scheme::target(topology) {
        Some(target) => format!("the scheme {target}"),
        None => "the chosen scheme".to_owned(),
    };
    let automatic = scheme::automatic(&topology.working(), topology.needed);
    let has_alternative = automatic.is_some_and(|scheme| scheme.parity() > 0);
    let fix = if has_alternative && topology.choice != SchemeChoice::Auto {
        "replace the missing drives or nodes, or run `minikv erasure set auto`"
    } else {
        "bring the missing drives or nodes back, or replace them"
    };
    (format!("too few drives or nodes work for {wanted}"), fix)
}

fn conversion_obstacle(space: &DriveSpace, totals: &PackTotals) -> Option<String> {
    let target = scheme::writable(&space.topology).filter(|_| totals.converting_bytes > 0)?;
    let size = (totals.packed_bytes as f64 * target.overhead()) as u64;
    let grows = size > totals.fragment_bytes;
    let fragments: u64 = totals.uses.values().map(|used| used.fragments).sum();
    let is_wider = totals.packs * target.width() as u64 > fragments;
    // Packs that have the target scheme already would hide the difference.
    let converted = totals.packed_bytes.saturating_sub(totals.converting_bytes);
    let converted = (converted as f64 * target.overhead()) as u64;
    let [before, after] = [totals.fragment_bytes, size].map(|all| all.saturating_sub(converted));
    let is_rebuild = totals
        .uses
        .iter()
        .any(|(id, used)| used.rebuild_bytes > 0 && !space.topology.is_online(*id));
    let available = space.available(match (is_rebuild, grows) {
        (true, _) => SpaceUse::Rebuilding,
        _ if relieves(before, after, is_wider) => SpaceUse::Relieving,
        (false, true) => SpaceUse::Growing,
        (false, false) => SpaceUse::Tidying,
    });
    // A pack is written before the one that it replaces is deleted.
    let len = fragment_len(totals.packed_bytes / totals.packs.max(1), target);
    let with_space = placement::candidates(&available, len, Purpose::Maintenance);
    let missing = match shortfall(&available, totals, target) {
        0 if scheme::fits(target, &with_space, available.needed) => return None,
        0 => len * target.width() as u64,
        bytes => bytes,
    };
    Some(format!(
        "the conversion to {target} cannot finish, because the drives lack about {} of free space; {ADD_SPACE}, or choose another scheme with `minikv erasure set`",
        rounded_size(missing)
    ))
}

/// Why a new pack has found no drives and then, after a semicolon, the fix.
pub(crate) fn why_not_placed(topology: &Topology) -> String {
    if scheme::writable(topology).is_some() {
        return format!("too few drives have free space for new packs; {ADD_SPACE}");
    }
    scheme::why_not(topology).unwrap_or_else(|| {
        let (cause, fix) = too_few_drives(topology);
        format!("{cause}; {fix}")
    })
}
