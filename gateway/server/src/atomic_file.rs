//! Writes files atomically: temporary file, fsync, then rename.

use std::io;
use std::path::Path;

use bytes::Bytes;
use minikv_base::env::disk::{DiskPath, File};
use zeroize::Zeroizing;

/// Writes the file with these permissions, which apply from its creation. The file is durable when
/// this returns.
pub fn write(path: impl Into<DiskPath>, bytes: &[u8], mode: u32) -> io::Result<()> {
    write_buffer(path.into(), wiped_on_drop(bytes), mode)
}

/// Like [`write`], for a large buffer, which is neither copied nor wiped.
pub fn write_buffer(path: DiskPath, bytes: Bytes, mode: u32) -> io::Result<()> {
    let DiskPath { disk, path } = path;
    let mut beside = path.as_os_str().to_owned();
    beside.push(".new");
    let beside = Path::new(&beside);
    // Remove any temporary file left by a crash, because it could have different permissions.
    match disk.remove(beside) {
        Err(cause) if cause.kind() != io::ErrorKind::NotFound => return Err(cause),
        _ => {}
    }
    fill_with(&*disk.create_with_mode(beside, mode)?, bytes)?;
    disk.rename(beside, &path)?;
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    wait(disk.sync_dir(dir.unwrap_or(Path::new("."))))
}

/// Durably replaces the contents of an open file, in place.
pub(crate) fn fill(file: &dyn File, bytes: &[u8]) -> io::Result<()> {
    fill_with(file, wiped_on_drop(bytes))
}

fn fill_with(file: &dyn File, bytes: Bytes) -> io::Result<()> {
    let length = bytes.len() as u64;
    wait(file.write_at(&[bytes], 0))?;
    file.set_len(length)?;
    wait(file.sync_data())
}

/// Copies bytes that may be keys.
fn wiped_on_drop(bytes: &[u8]) -> Bytes {
    Bytes::from_owner(Zeroizing::new(bytes.to_vec()))
}

/// Blocks on a disk operation. Without `unconstrained`, a lock inside it could yield to the tokio task that this call
/// is blocking, and never be woken.
fn wait<T>(operation: impl Future<Output = T>) -> T {
    futures::executor::block_on(tokio::task::coop::unconstrained(operation))
}
