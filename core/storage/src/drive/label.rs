//! The label that identifies a drive, and what else a directory may turn out to be.
//!
//! Always true: a directory that holds another program's data is never reported as empty.

use std::io;
use std::path::Path;

use minikv_base::env::disk::Disk;
use minikv_proto::drive::Label;
use prost::Message;

use crate::mirrored_file::{Body, MirroredFile, MirroredRead};

const FORMAT: u32 = 1;
const MAGIC: [u8; 8] = *b"minikvDL";
pub(super) const LABEL: &str = "label";
pub(super) const LOCK: &str = "lock";
/// The data directory of a cluster member that was given only drives, on its first drive.
pub const DATA_DIR_ON_DRIVE: &str = "minikv-data";
/// What a drive may hold before it has a label.
const IGNORED: [&str; 4] = [LOCK, "label.new", "mirror", DATA_DIR_ON_DRIVE];

/// What is stored at a path.
#[derive(Clone, PartialEq, Debug)]
pub enum DriveContents {
    /// Nothing, or the directory does not exist.
    Empty,
    Labeled(Label),
    /// Anything else. The text describes it.
    Unusable(String),
}

impl DriveContents {
    /// What a drive is if this is the only copy of its label.
    pub fn of_label(bytes: &[u8]) -> DriveContents {
        of_body(file(Path::new("")).decode(bytes).ok())
    }
}

/// `None`: no copy of the label is intact.
fn of_body(body: Option<Body>) -> DriveContents {
    let Some(body) = body else {
        return DriveContents::Unusable("its label is corrupt".to_owned());
    };
    match Label::decode(body.bytes) {
        Ok(label) if body.format == FORMAT && label.drive != 0 => DriveContents::Labeled(label),
        _ => {
            DriveContents::Unusable("its label was written by a newer version of minikv".to_owned())
        }
    }
}

fn file(drive: &Path) -> MirroredFile {
    MirroredFile::new(drive, LABEL, MAGIC)
}

pub(super) fn inspect(disk: &dyn Disk, drive: &Path) -> io::Result<DriveContents> {
    let unusable = |what: &str| Ok(DriveContents::Unusable(what.to_owned()));
    match file(drive).read(disk)? {
        // If the copies differ, the first is the newer one.
        MirroredRead::Intact { bodies, .. } => Ok(of_body(bodies.into_iter().next())),
        MirroredRead::Damaged(_) => Ok(of_body(None)),
        MirroredRead::Absent => {
            let names = match disk.names(drive) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
                names => names?,
            };
            if names.iter().any(|name| name == ".minio.sys") {
                return unusable("it holds MinIO's files; copy them with `minikv import`");
            }
            match names
                .iter()
                .find(|name| !IGNORED.iter().any(|known| *name == known))
            {
                Some(name) => unusable(&format!(
                    "it has no label and is not empty: it contains {name:?}"
                )),
                None => Ok(DriveContents::Empty),
            }
        }
    }
}

/// Writes the label. It is durable when this returns.
pub(super) async fn write(disk: &dyn Disk, drive: &Path, label: &Label) -> io::Result<()> {
    file(drive)
        .write(disk, FORMAT, &label.encode_to_vec())
        .await
}

/// Replaces the label of the same drive. Another disk may have been mounted at the path while this
/// write, or one that was queued before it, was hanging.
pub(super) async fn update(disk: &dyn Disk, drive: &Path, label: &Label) -> io::Result<()> {
    let is_same = || match inspect(disk, drive)? {
        DriveContents::Labeled(found) if found.drive == label.drive => Ok(()),
        _ => Err(io::Error::other("the path no longer holds this drive")),
    };
    file(drive)
        .write_checked(disk, FORMAT, &label.encode_to_vec(), &is_same)
        .await
}
