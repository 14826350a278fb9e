//! Finds the drives of a mirror and its newest label, without writing anything.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use minikv_base::env::disk::Disk;

use super::drive::{self, Contents};
use super::error::Problems;
use super::label::{Label, Layout, MirrorDriveId, Phase};
use super::workers::{self, Deadline, Workers};
use super::{MirrorError, MirrorOptions, rules};

pub(super) struct Survey {
    disk: Arc<dyn Disk>,
    deadline: Deadline,
    pub workers: BTreeMap<PathBuf, Arc<Workers>>,
    /// What each path holds, in the order in which the paths were listed.
    pub found: Vec<(PathBuf, io::Result<Contents>)>,
}

/// A member whose label was found.
pub(super) struct Present {
    pub path: PathBuf,
    pub label: Label,
    pub has_leg_dir: bool,
}

/// An existing mirror.
pub(super) struct Store {
    /// The layout with the highest epoch.
    pub layout: Layout,
    /// The highest start number in any label.
    pub reserved: u64,
    pub present: Vec<Present>,
    pub problems: Problems,
}

impl Survey {
    pub(super) fn of(
        disk: Arc<dyn Disk>,
        paths: &[PathBuf],
        options: &MirrorOptions,
    ) -> Result<Survey, MirrorError> {
        if paths.is_empty() {
            return Err(MirrorError::NoDrives);
        }
        if let Some(at) = (1..paths.len()).find(|at| paths[..*at].contains(&paths[*at])) {
            return Err(MirrorError::ListedTwice(paths[at].clone()));
        }
        let deadline = Deadline {
            after: options.deadline,
            pacers: 0,
            dispensable: 0,
        };
        let mut survey = Survey {
            disk,
            deadline,
            workers: BTreeMap::new(),
            found: Vec::new(),
        };
        survey.inspect(paths.to_vec());
        Ok(survey)
    }

    fn inspect(&mut self, paths: Vec<PathBuf>) {
        let job = |path: &PathBuf| {
            let (disk, inspected) = (self.disk.clone(), path.clone());
            let workers = self.workers.entry(path.clone()).or_default();
            workers.job(async move { drive::inspect(&*disk, &inspected) })
        };
        let results = workers::call(paths.iter().map(job).collect(), self.deadline);
        self.found.extend(paths.into_iter().zip(results));
    }

    fn labels(&self) -> impl Iterator<Item = (&PathBuf, &Label)> {
        let found = self.found.iter();
        found.filter_map(|(path, contents)| Some((path, contents.as_ref().ok()?.label.as_ref()?)))
    }

    fn labels_of(&self, store: u128) -> impl Iterator<Item = (&PathBuf, &Label)> {
        self.labels()
            .filter(move |(_, label)| label.layout.store == store)
    }

    /// The store that most of the labelled drives belong to. An interrupted creation does not count.
    fn choose_store(&self) -> Result<Option<u128>, MirrorError> {
        let used: Vec<_> = self
            .labels()
            .filter(|(_, label)| label.layout.phase != Phase::Creating)
            .collect();
        let share = |store| {
            used.iter()
                .filter(|(_, label)| label.layout.store == store)
                .count()
        };
        let Some((path, label)) = used
            .iter()
            .max_by_key(|(_, label)| share(label.layout.store))
        else {
            return Ok(None);
        };
        let store = label.layout.store;
        match used.iter().find(|(_, other)| other.layout.store != store) {
            Some((other, _)) if 2 * share(store) <= used.len() => Err(MirrorError::SeveralStores(
                (*other).clone(),
                (*path).clone(),
            )),
            _ => Ok(Some(store)),
        }
    }

    /// Looks for members that were not listed at their last known paths. Returns the newest layout and where it is.
    fn follow(&mut self, store: u128) -> Option<(PathBuf, Layout)> {
        loop {
            let newest = self
                .labels_of(store)
                .max_by_key(|(_, label)| label.layout.epoch);
            let (path, layout) =
                newest.map(|(path, label)| (path.clone(), label.layout.clone()))?;
            let seen: Vec<MirrorDriveId> = self
                .labels_of(store)
                .map(|(_, label)| label.drive)
                .collect();
            let mut paths: Vec<_> = layout
                .members
                .iter()
                .map(|member| member.path.clone())
                .collect();
            paths.retain(|path| !self.workers.contains_key(path));
            paths.sort();
            paths.dedup();
            if paths.is_empty() || layout.ids().iter().all(|id| seen.contains(id)) {
                return Some((path, layout));
            }
            let before = self.found.len();
            self.inspect(paths);
            // A listed drive that is also still at its old path is a copy. The other old paths then belong to the
            // original store.
            if self
                .labels_of(store)
                .skip(seen.len())
                .any(|(_, label)| seen.contains(&label.drive))
            {
                self.found.truncate(before);
            }
        }
    }

    /// Why a path holds no usable label of `layout`'s store, if it holds none.
    fn problem(
        &self,
        path: &Path,
        contents: &io::Result<Contents>,
        layout: &Layout,
    ) -> Option<String> {
        let contents = match contents {
            Ok(contents) => contents,
            Err(error) => return Some(error.to_string()),
        };
        let Some(label) = &contents.label else {
            let why = if layout.members.iter().any(|member| member.path == path) {
                "it has no mirror label, but held a drive of this store: it is not mounted, or was wiped"
            } else {
                "it has no mirror label"
            };
            return contents.obstacle().or(Some(why.to_owned()));
        };
        if label.layout.store != layout.store {
            return Some("it belongs to another store".to_owned());
        }
        let mut same = self
            .labels_of(layout.store)
            .filter(|(_, other)| other.drive == label.drive);
        if let Some((other, _)) = same.find(|(other, _)| *other != path) {
            return Some(format!(
                "it has the same label as {}: one is a copy or an alias of the other",
                other.display()
            ));
        }
        let removed = layout
            .member(label.drive)
            .is_none()
            .then(|| "it is not a member of the mirror".to_owned());
        contents.obstacle().or(removed)
    }

    /// Returns `None` if the drives hold no mirror.
    pub(super) fn store(&mut self) -> Result<Option<Store>, MirrorError> {
        let newest = self.choose_store()?.and_then(|store| self.follow(store));
        for (path, contents) in &self.found {
            if let Ok(Contents {
                newer_format: Some(format),
                ..
            }) = contents
            {
                return Err(MirrorError::NewerFormat {
                    path: path.clone(),
                    format: *format,
                });
            }
        }
        let Some((newest_at, layout)) = newest else {
            return Ok(None);
        };
        // Drives that were given up, but could start on their own, may have newer data.
        let others: Vec<_> = self
            .labels_of(layout.store)
            .filter(|(_, label)| layout.member(label.drive).is_none())
            .collect();
        let other_ids: Vec<_> = others.iter().map(|(_, label)| label.drive).collect();
        if let Some((path, label)) = others.iter().max_by_key(|(_, label)| label.layout.epoch)
            && rules::is_majority(&label.layout.ids(), &other_ids)
        {
            return Err(MirrorError::Diverged(newest_at, (*path).clone()));
        }
        let (mut present, mut problems) = (Vec::new(), Vec::new());
        for (path, contents) in &self.found {
            if let Some(why) = self.problem(path, contents, &layout) {
                problems.push((path.clone(), why));
            } else if let Ok(Contents {
                label: Some(label),
                has_leg_dir,
                ..
            }) = contents
            {
                present.push(Present {
                    path: path.clone(),
                    label: label.clone(),
                    has_leg_dir: *has_leg_dir,
                });
            }
        }
        let reserved = self
            .labels_of(layout.store)
            .map(|(_, label)| label.reserved)
            .max()
            .unwrap_or(0);
        Ok(Some(Store {
            layout,
            reserved,
            present,
            problems,
        }))
    }

    /// The paths that prevent the creation of a mirror.
    pub(super) fn obstacles(&self) -> Problems {
        let obstacle = |contents: &io::Result<Contents>| match contents {
            Err(error) => Some(error.to_string()),
            Ok(contents) if contents.obstacle().is_some() => contents.obstacle(),
            Ok(contents) if contents.has_leg_files => {
                Some("it has data, but no intact mirror label".to_owned())
            }
            Ok(contents) if contents.is_formatted || contents.has_fragments => {
                Some("it belongs to a store with a separate data directory".to_owned())
            }
            Ok(_) => None,
        };
        let found = self.found.iter();
        found
            .filter_map(|(path, contents)| Some((path.clone(), obstacle(contents)?)))
            .collect()
    }
}
