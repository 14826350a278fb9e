//! Decides what to do with a path, given what it holds. Pure.
//!
//! Always true:
//! * a drive is identified by its label, never by its path;
//! * a path is formatted only if it is empty, the node has never had a drive there, and none of its
//!   drives is missing;
//! * a label is used once. Of two paths with the same label, the one where it was seen before wins.

use std::collections::BTreeMap;

use minikv_base::ids::DriveId;
use minikv_proto::drive::Label;
use minikv_storage::drive::{DriveContents, DriveError};

pub(super) const MAY_BE_MOUNT_POINT: &str = "the directory is empty, and may be the mount point";

pub(super) struct InspectedPath {
    pub path: String,
    /// The drive that this node last had there.
    pub expected: Option<DriveId>,
    pub contents: Result<DriveContents, DriveError>,
}

#[derive(Clone, PartialEq, Debug)]
pub(super) enum PathAction {
    Format,
    Attach(Label),
    /// The text says why the path is not used.
    Reject(String),
    /// Like `Reject`, for an empty path that may be the mount point of a missing drive.
    AwaitMount(String),
}

/// `attached` has the path of each drive that is in use, other than these. Nothing is formatted unless
/// all of `required` are found. `number` gives the number by which operators know a drive.
pub(super) fn identify(
    paths: &[InspectedPath],
    cluster: u128,
    mut attached: BTreeMap<DriveId, String>,
    required: &[DriveId],
    number: impl Fn(DriveId) -> Option<u64>,
) -> Vec<PathAction> {
    let own_label = |one: &InspectedPath| match &one.contents {
        Ok(DriveContents::Labeled(label)) if label.cluster[..] == cluster.to_be_bytes() => {
            Some(DriveId(label.drive))
        }
        _ => None,
    };
    let (at_home, moved): (Vec<_>, Vec<_>) =
        paths.iter().partition(|one| own_label(one) == one.expected);
    for one in at_home.into_iter().chain(moved) {
        if let Some(id) = own_label(one) {
            attached.entry(id).or_insert_with(|| one.path.clone());
        }
    }
    let missing = required.iter().find(|id| !attached.contains_key(id));
    let action = |one: &InspectedPath| {
        match (&one.contents, own_label(one)) {
        (Err(error), _) => PathAction::Reject(error.to_string()),
        (Ok(DriveContents::Unusable(what)), _) => PathAction::Reject(what.clone()),
        (Ok(DriveContents::Labeled(_)), None) => PathAction::Reject("it belongs to another minikv cluster".to_owned()),
        (Ok(DriveContents::Labeled(label)), Some(id)) => {
            let first = minikv_base::planted!("same-label-used-twice", None::<&String>, attached.get(&id));
            match first.filter(|first| **first != one.path) {
                Some(first) => PathAction::Reject(format!("it has the same label as {first}: it is a clone, or another name of that directory")),
                None => PathAction::Attach(label.clone()),
            }
        }
        (Ok(DriveContents::Empty), _) => match one.expected.or(missing.copied()) {
            None => PathAction::Format,
            Some(id) if one.expected.is_none() => PathAction::AwaitMount(format!(
                "{MAY_BE_MOUNT_POINT} of {}, which is missing; mount that drive, or run `minikv drive add {}` if this is a new disk",
                number(id).map_or_else(|| "another drive".to_owned(), |number| format!("drive {number}")),
                one.path
            )),
            Some(id) => PathAction::Reject(match (attached.get(&id), number(id)) {
                (Some(now), _) => format!("the directory is empty, and the drive that it held is now at {now}"),
                (None, Some(number)) => format!(
                    "the directory is empty, but it held drive {number}; mount it, or run `minikv drive replace {number} {}` to rebuild its data on a new disk",
                    one.path
                ),
                (None, None) => "the directory is empty, but it held a drive; mount it, or see `minikv drive replace --help`".to_owned(),
            }),
        },
    }
    };
    paths.iter().map(action).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_empty_path_awaits_a_mount_while_a_drive_is_missing() {
        let paths = [None, Some(DriveId(7))].map(|expected| InspectedPath {
            path: "/mnt/d1".to_owned(),
            expected,
            contents: Ok(DriveContents::Empty),
        });
        let actions = identify(&paths, 1, BTreeMap::new(), &[DriveId(7)], |_| None);
        assert!(matches!(
            actions[..],
            [PathAction::AwaitMount(_), PathAction::Reject(_)]
        ));
    }
}
