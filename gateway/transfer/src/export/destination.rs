//! The directory of an export, and which of its files the export may replace.
//!
//! An exported file names its *source*, a store and a bucket, in an extended attribute. A file has no such
//! mark if another program or release 0.6 wrote it, or if its file system lacks these attributes.
//!
//! | The file | The export |
//! |---|---|
//! | has its object's size and time | keeps it |
//! | is marked with this source | replaces it |
//! | is marked with another source | is refused |
//! | has no mark | replaces it if another unmarked file has its object's size and time, and is refused otherwise |
//!
//! Always true: all objects are surveyed before the first is written, so a refused export changes nothing.

use std::fs::{self, Metadata};
use std::path::{Path, PathBuf};

use rustix::fs::{XattrFlags, getxattr, setxattr};

use super::Object;
use super::file_names::file_path;
use minikv_client::exit::{Exit, Failure};

const SOURCE_ATTRIBUTE: &str = "user.minikv.source";

pub(super) struct Destination {
    pub dir: PathBuf,
    source: String,
    /// The user allows replacing any file.
    overwrite: bool,
}

/// What a directory already holds in the places of the objects.
#[derive(Default)]
pub(super) struct Survey {
    /// An unmarked file has its object's size and time, to the millisecond. The source was therefore
    /// exported here before.
    pub has_earlier_export: bool,
    /// Examples of files that would be replaced.
    foreign: Option<PathBuf>,
    unmarked: Option<PathBuf>,
}

impl Destination {
    pub fn new(dir: &Path, store: &str, bucket: &str, overwrite: bool) -> Destination {
        Destination {
            dir: dir.to_owned(),
            source: format!("{store}/{bucket}"),
            overwrite,
        }
    }

    pub(crate) fn needs_survey(&self) -> bool {
        let is_empty = fs::read_dir(&self.dir).map(|mut entries| entries.next().is_none());
        !self.overwrite && !is_empty.unwrap_or_else(|_| !self.dir.exists())
    }

    pub fn survey(&self, objects: &[Object], survey: &mut Survey) {
        for object in objects {
            let path = file_path(&self.dir, &object.key);
            // A file that cannot be examined cannot be replaced either.
            let Ok(file) = fs::metadata(&path) else {
                continue;
            };
            match (source_of(&path), is_current(&file, object)) {
                (None, true) => survey.has_earlier_export = true,
                (None, false) => survey.unmarked = Some(path),
                (Some(source), false) if source != self.source => survey.foreign = Some(path),
                (Some(_), _) => {}
            }
        }
    }

    /// Marks a file that has its object's content.
    pub fn mark(&self, path: &Path) {
        if source_of(path).is_none_or(|source| self.overwrite && source != self.source) {
            // Not every file system supports this. Without its mark, a file is only harder to replace.
            _ = setxattr(
                path,
                SOURCE_ATTRIBUTE,
                self.source.as_bytes(),
                XattrFlags::empty(),
            );
        }
    }
}

impl Survey {
    pub fn add(&mut self, other: Survey) {
        self.has_earlier_export |= other.has_earlier_export;
        self.foreign = self.foreign.take().or(other.foreign);
        self.unmarked = self.unmarked.take().or(other.unmarked);
    }

    /// Fails if the export would replace a file that is not known to be its own.
    pub(crate) fn require_own_files(&self) -> Result<(), Failure> {
        let (file, why) = match (&self.foreign, &self.unmarked) {
            (Some(file), _) => (file, "was exported from another store or bucket"),
            (None, Some(file)) if !self.has_earlier_export => {
                (file, "is not known to be from this store and bucket")
            }
            _ => return Ok(()),
        };
        let what = format!("the export would replace {}, which {why}", file.display());
        Err(Failure::new(Exit::Precondition, what).fix("export into a new directory"))
    }
}

pub(super) fn is_current(file: &Metadata, object: &Object) -> bool {
    file.len() == object.size && file.modified().is_ok_and(|time| time == object.modified())
}

fn source_of(path: &Path) -> Option<String> {
    let mut source = [0_u8; 1024];
    let length = getxattr(path, SOURCE_ATTRIBUTE, source.as_mut_slice()).ok()?;
    Some(String::from_utf8_lossy(&source[..length]).into_owned())
}
