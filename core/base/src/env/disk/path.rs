//! A path together with the disk that it is on.

use std::fmt;
use std::io;
use std::path::{Display, Path, PathBuf};
use std::sync::Arc;

use super::{Disk, Open, RealDisk};

const MAX_TEXT_MIB: u64 = 16;

/// A plain path converts to one on the real disk. It is deliberately not `AsRef<Path>`, so that it cannot be passed to
/// `std::fs` by accident.
#[derive(Clone)]
pub struct DiskPath {
    pub disk: Arc<dyn Disk>,
    pub path: PathBuf,
}

impl DiskPath {
    pub fn new(disk: Arc<dyn Disk>, path: impl Into<PathBuf>) -> DiskPath {
        DiskPath {
            disk,
            path: path.into(),
        }
    }

    /// Another path on the same disk.
    pub fn with_path(&self, path: impl Into<PathBuf>) -> DiskPath {
        DiskPath::new(self.disk.clone(), path)
    }

    pub fn join(&self, name: impl AsRef<Path>) -> DiskPath {
        self.with_path(self.path.join(name))
    }

    pub fn display(&self) -> Display<'_> {
        self.path.display()
    }

    pub fn is_mirrored(&self) -> bool {
        self.disk.mirror_copies(&self.path).is_some()
    }

    /// Where other programs can read this file: the path itself, or its first copy on a mirror.
    pub fn real_path(&self) -> PathBuf {
        let mut copies = self.disk.mirror_copies(&self.path).into_iter().flatten();
        copies.next().unwrap_or_else(|| self.path.clone())
    }

    pub fn try_exists(&self) -> io::Result<bool> {
        match self.disk.open(&self.path, Open::Read) {
            Ok(_) => Ok(true),
            Err(error) => match error.kind() {
                io::ErrorKind::NotFound => Ok(false),
                io::ErrorKind::IsADirectory | io::ErrorKind::PermissionDenied => Ok(true),
                _ => Err(error),
            },
        }
    }

    /// Reads a whole regular file.
    pub fn read(&self) -> io::Result<Vec<u8>> {
        let file = self.disk.open(&self.path, Open::Read)?;
        let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
        let read = file.read_at(&mut bytes, 0)?;
        bytes.truncate(read);
        Ok(bytes)
    }

    /// Like `read`, but fails with `FileTooLarge` unless the file is short.
    pub fn read_short(&self) -> io::Result<Vec<u8>> {
        if self.disk.open(&self.path, Open::Read)?.len()? > MAX_TEXT_MIB << 20 {
            let what = format!("it exceeds the limit of {MAX_TEXT_MIB} MiB");
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, what));
        }
        self.read()
    }

    /// Reads a short text file.
    pub fn read_to_string(&self) -> io::Result<String> {
        let invalid = |_| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                "stream did not contain valid UTF-8",
            )
        };
        String::from_utf8(self.read_short()?).map_err(invalid)
    }
}

impl fmt::Debug for DiskPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.fmt(f)
    }
}

impl From<PathBuf> for DiskPath {
    fn from(path: PathBuf) -> DiskPath {
        DiskPath::new(Arc::new(RealDisk), path)
    }
}

impl<P: AsRef<Path> + ?Sized> From<&P> for DiskPath {
    fn from(path: &P) -> DiskPath {
        path.as_ref().to_owned().into()
    }
}

impl From<&DiskPath> for DiskPath {
    fn from(path: &DiskPath) -> DiskPath {
        path.clone()
    }
}
