//! The mirror's decisions, as pure functions.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::PathBuf;

use rustix::io::Errno;

use super::label::{Epoch, Layout, MirrorDriveId, Phase};

/// The unit in which files are read and written.
pub(super) const PAGE: usize = 4096;

/// The contents of a leg: each relative path with its length, or `None` for a directory.
pub(super) type Tree = BTreeMap<PathBuf, Option<u64>>;

fn count_among(members: &[MirrorDriveId], drives: &[MirrorDriveId]) -> usize {
    members.iter().filter(|id| drives.contains(id)).count()
}

/// Whether `drives` suffice for a start. They then include a drive of every earlier label write.
pub(super) fn is_majority(members: &[MirrorDriveId], drives: &[MirrorDriveId]) -> bool {
    minikv_base::planted!("mirror-starts-with-half" => return is_half(members, drives));
    2 * count_among(members, drives) > members.len()
}

/// Whether `drives` suffice for a label write of a running mirror.
pub(super) fn is_half(members: &[MirrorDriveId], drives: &[MirrorDriveId]) -> bool {
    2 * count_among(members, drives) >= members.len()
}

/// How an operation ended on one leg.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    Done,
    /// A file is in the way.
    Exists,
    /// Space, memory or descriptors ran out.
    Exhausted,
    /// The request is invalid for the leg's contents, for example because the file does not exist.
    Rejected,
    /// The drive failed or did not respond.
    Failed,
}

impl Outcome {
    pub(super) fn of<T>(result: &io::Result<T>) -> Outcome {
        let Err(error) = result else {
            return Outcome::Done;
        };
        match (error.kind(), Errno::from_io_error(error)) {
            (ErrorKind::AlreadyExists | ErrorKind::DirectoryNotEmpty, _) => Outcome::Exists,
            (ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::OutOfMemory, _)
            | (_, Some(Errno::MFILE | Errno::NFILE)) => Outcome::Exhausted,
            (
                ErrorKind::NotFound
                | ErrorKind::NotADirectory
                | ErrorKind::IsADirectory
                | ErrorKind::InvalidInput
                | ErrorKind::InvalidFilename
                | ErrorKind::PermissionDenied
                | ErrorKind::FileTooLarge,
                _,
            )
            | (_, Some(Errno::BADF)) => Outcome::Rejected,
            _ => Outcome::Failed,
        }
    }
}

/// What an operation does to a leg on which it succeeds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Effect {
    None,
    /// The caller makes the legs equal again if the operation ends with `Outcome::Exhausted`.
    Reversible,
    Irreversible,
}

/// The outcome for the caller, and for each leg whether it must be struck out. Files do not appear by themselves, so a
/// leg that has a file is trusted over one that lacks it.
pub(super) fn judge(outcomes: &[Outcome], effect: Effect) -> (Outcome, Vec<bool>) {
    use Outcome::{Done, Exhausted, Exists, Failed, Rejected};
    let has = |outcome| outcomes.contains(&outcome);
    let (overall, kept): (Outcome, &[Outcome]) = if has(Exists) {
        (Exists, &[Exists, Exhausted])
    } else if has(Done) && has(Exhausted) && effect != Effect::Irreversible {
        (Exhausted, &[Done, Exhausted])
    } else if has(Done) {
        (Done, &[Done])
    } else if has(Rejected) {
        (Rejected, &[Rejected, Exhausted])
    } else if has(Exhausted) {
        (Exhausted, &[Exhausted])
    } else {
        (Failed, &[Failed])
    };
    (
        overall,
        outcomes
            .iter()
            .map(|outcome| !kept.contains(outcome))
            .collect(),
    )
}

/// The leg to read first, given each one's contents and the epoch in its own label. A crash leaves every leg valid,
/// so this only avoids one that has lost files or was put back from a snapshot.
pub(super) fn choose_source(legs: &[(&Tree, Epoch)]) -> usize {
    let holders = |path: &PathBuf| {
        legs.iter()
            .filter(|(tree, _)| tree.contains_key(path))
            .count()
    };
    let rank = |number: &usize| {
        let (tree, epoch) = legs[*number];
        let paths = legs.iter().flat_map(|(other, _)| other.keys());
        let lost = paths.filter(|path| !tree.contains_key(*path) && holders(path) > 1);
        let bytes: u64 = tree.values().flatten().sum();
        (lost.count(), Reverse((epoch, tree.len(), bytes)))
    };
    (0..legs.len()).min_by_key(rank).unwrap_or(0)
}

/// Whether a leg was put back from an image of the same run, given the epoch in its own label. A crash explains one
/// missed label, but not different files after a clean stop.
pub(super) fn is_old_image(own: Epoch, newest: &Layout, has_same_files: bool) -> bool {
    let missed = newest.epoch.change.saturating_sub(own.change);
    let allowed = u64::from(has_same_files || newest.phase != Phase::Closed);
    own.start == newest.epoch.start && missed > allowed
}

#[cfg(test)]
mod tests {
    use super::Outcome::{Done, Exhausted, Exists, Failed, Rejected};
    use super::*;

    #[test]
    fn every_start_meets_every_label_write() {
        for count in 1..=6 {
            let members: Vec<MirrorDriveId> = (0..count).collect();
            let subset = |mask: u64| -> Vec<MirrorDriveId> {
                (0..count).filter(|id| mask >> id & 1 == 1).collect()
            };
            for mask in 0..1 << count {
                assert_ne!(
                    is_half(&members, &subset(mask)),
                    is_majority(&members, &subset(!mask))
                );
            }
        }
    }

    #[test]
    fn only_legs_that_fell_behind_are_struck_out() {
        for (outcomes, effect, overall, struck) in [
            ([Done, Failed], Effect::Irreversible, Done, [false, true]),
            ([Rejected, Done], Effect::None, Done, [true, false]),
            ([Done, Exists], Effect::Reversible, Exists, [true, false]),
            (
                [Done, Exhausted],
                Effect::Reversible,
                Exhausted,
                [false, false],
            ),
            ([Done, Exhausted], Effect::Irreversible, Done, [false, true]),
            (
                [Rejected, Exhausted],
                Effect::None,
                Rejected,
                [false, false],
            ),
            (
                [Failed, Failed],
                Effect::Irreversible,
                Failed,
                [false, false],
            ),
        ] {
            assert_eq!(
                judge(&outcomes, effect),
                (overall, struck.to_vec()),
                "{outcomes:?}"
            );
        }
    }
}
