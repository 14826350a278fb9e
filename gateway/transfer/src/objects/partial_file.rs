//! A download in progress, which replaces its destination only when it is complete.
//!
//! Always true:
//! * the temporary file is removed if the download fails or is canceled;
//! * it has the permissions of the file that it replaces before it has any data;
//! * a symbolic link is followed, and only a regular file is replaced.

use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use minikv_base::env::random;

pub struct PartialFile {
    pub file: File,
    temporary: PathBuf,
    is_finished: bool,
}

impl PartialFile {
    pub fn create(destination: &Path) -> io::Result<PartialFile> {
        let (target, old) = resolve(destination)?;
        let temporary = beside(&target);
        let file = File::options()
            .write(true)
            .create_new(true)
            .mode(if old.is_some() { 0o600 } else { 0o666 })
            .open(&temporary)?;
        let partial = PartialFile {
            file,
            temporary,
            is_finished: false,
        };
        if let Some(old) = old {
            inherit_access(&partial.file, &target, &old)?;
        }
        Ok(partial)
    }

    pub fn finish(mut self, destination: &Path) -> io::Result<()> {
        fs::rename(&self.temporary, resolve(destination)?.0)?;
        self.is_finished = true;
        Ok(())
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        if !self.is_finished {
            // Best-effort cleanup. The original failure is the one to report.
            let _ = fs::remove_file(&self.temporary);
        }
    }
}

/// Follows symbolic links. Returns the path to replace, and the file that is there.
fn resolve(path: &Path) -> io::Result<(PathBuf, Option<Metadata>)> {
    // This also fails for a loop of links, and for a link that the kernel forbids following.
    match fs::metadata(path) {
        Ok(old) if !old.is_file() => Err(io::Error::other("it is not a regular file")),
        Ok(old) if path.is_symlink() => Ok((fs::canonicalize(path)?, Some(old))),
        Ok(old) => Ok((path.to_owned(), Some(old))),
        Err(cause) if cause.kind() != io::ErrorKind::NotFound => Err(cause),
        Err(_) if path.is_symlink() => resolve(&path.with_file_name(fs::read_link(path)?)),
        Err(_) => Ok((path.to_owned(), None)),
    }
}

fn inherit_access(file: &File, path: &Path, old: &Metadata) -> io::Result<()> {
    let new = file.metadata()?;
    let keeps_group = new.gid() == old.gid() || fchown(file, None, Some(old.gid())).is_ok();
    let mode = if keeps_group {
        copy_acl(path, file)?;
        old.mode() & 0o777
    } else {
        // The new group gets no more than other users had.
        old.mode() & (0o707 | ((old.mode() & 0o007) << 3))
    };
    // A file system without modes may reject the call.
    if mode != new.mode() & 0o777 {
        file.set_permissions(Permissions::from_mode(mode))?;
    }
    if new.uid() != old.uid() {
        // Only root may do this. Any other user becomes the owner.
        let _ = fchown(file, Some(old.uid()), None);
    }
    Ok(())
}

/// With an ACL, the group bits are its mask, so the mode alone could grant the group more access.
#[cfg(target_os = "linux")]
fn copy_acl(from: &Path, to: &File) -> io::Result<()> {
    use rustix::fs::{XattrFlags, fremovexattr, fsetxattr, getxattr};
    use rustix::io::Errno;

    const ACL: &str = "system.posix_acl_access";
    let mut acl = vec![0_u8; 64 << 10];
    let copied = match getxattr(from, ACL, acl.as_mut_slice()) {
        Ok(length) => fsetxattr(to, ACL, &acl[..length], XattrFlags::empty()),
        // The new file may have inherited one from its directory.
        Err(Errno::NODATA) => fremovexattr(to, ACL),
        Err(cause) => Err(cause),
    };
    match copied {
        Ok(()) | Err(Errno::NODATA | Errno::NOTSUP) => Ok(()),
        Err(cause) => Err(cause.into()),
    }
}

#[cfg(not(target_os = "linux"))]
fn copy_acl(_: &Path, _: &File) -> io::Result<()> {
    Ok(())
}

/// `.NAME.RANDOM.part` in the same directory, so that the rename stays within one file system.
fn beside(path: &Path) -> PathBuf {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    // Leaves space for the additions within the 255 bytes that a name can have.
    let name = &name[..name.floor_char_boundary(230)];
    path.with_file_name(format!(".{name}.{:08x}.part", random::below(1 << 32)))
}
