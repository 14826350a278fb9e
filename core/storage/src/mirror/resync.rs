//! Adds a leg while the mirror is in use.
//!
//! ```text
//!   erase the old leg ─ create all directories and empty files ─ copy each file ─ fsync ─ label
//!                       └─ from here on, the new leg gets every change and every fsync
//! ```
//! Always true:
//! * a piece is copied while writes to its file wait, so the copy never overwrites newer bytes;
//! * no label lists the leg, even as outdated, between the first erased file and the last fsync.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::disk::{File, Open};

use super::drive::{self, Drive, Leg};
use super::file::MirroredFile;
use super::inode::Inode;
use super::label::MirrorDriveId;
use super::legs::Mirror;
use super::namespace::inode_at;
use super::{MAX_LAG, MirrorError, keys};

/// The number of bytes that are copied at once.
pub(super) const PIECE: usize = 1 << 20;
/// The copy is fsynced after this many pieces, so that no fsync comes close to the deadline.
pub(super) const PIECES_PER_SYNC: u64 = 16;

/// Removes the files of a former leg.
pub(super) async fn erase(mirror: &Arc<Mirror>, drive: &Arc<Drive>) -> Result<(), MirrorError> {
    {
        let mut state = mirror.state.lock();
        if state.layout.outdated.contains(&drive.id) {
            state.layout.outdated.retain(|id| *id != drive.id);
            state.version += 1;
        }
    }
    mirror.record().await?;
    let failed = || MirrorError::drive(&drive.path);
    // A drive that missed this label has been taken offline. Its own label may still call its leg complete.
    if !mirror.state.lock().drives.contains_key(&drive.id) {
        return Err(failed()(io::Error::other("the drive is offline")));
    }
    keys::save_unique(mirror, drive).await.map_err(failed())?;
    while !drive
        .erase_some()
        .call(mirror.options.deadline)
        .map_err(failed())?
    {
        mirror.check_writable()?;
    }
    mirror.state.lock().leftovers.remove(&drive.id);
    Ok(())
}

/// A leg that replaces another is copied from that one, its `source`. Otherwise undetected damage on the leg that stays
/// would end up in all copies.
pub(super) async fn add_leg(
    mirror: &Arc<Mirror>,
    drive: &Arc<Drive>,
    source: Option<MirrorDriveId>,
) -> Result<(), MirrorError> {
    erase(mirror, drive).await?;
    tracing::info!(drive = %drive.path.display(), "copying the data directory to a drive");
    let leg = Leg::new(drive.clone());
    let copied = copy(mirror, &leg, source).await;
    let is_added = {
        let mut state = mirror.state.lock();
        state.copying = None;
        let is_added = state.is_joining(&leg) && copied.is_ok();
        state.joining = None;
        if is_added {
            state.legs.push(leg);
            state.leftovers.remove(&drive.id);
            state.version += 1;
        }
        is_added
    };
    if !is_added {
        return Err(MirrorError::drive(&drive.path)(
            copied.err().unwrap_or_else(interrupted),
        ));
    }
    mirror.record().await?;
    tracing::info!(drive = %drive.path.display(), "the drive has a complete copy of the data directory");
    Ok(())
}

/// The deadline of a step that holds a lock which requests need.
fn while_requests_wait(mirror: &Mirror) -> Duration {
    mirror.options.deadline.min(2 * MAX_LAG)
}

fn interrupted() -> io::Error {
    io::Error::other("the copy of the data directory was interrupted")
}

async fn copy(
    mirror: &Arc<Mirror>,
    leg: &Arc<Leg>,
    source: Option<MirrorDriveId>,
) -> io::Result<()> {
    let deadline = mirror.options.deadline;
    mirror.state.lock().leftovers.insert(leg.drive.id);
    leg.drive.create_leg().run(deadline).await?;
    let inodes = join(mirror, leg)?;
    minikv_base::planted!("mirror-leg-counts-before-its-copy" => return Ok(()));
    for inode in inodes {
        if let Some(file) = mirror.reopen(&inode)? {
            while !copy_file(mirror, leg, &file, source).await? {}
        }
    }
    loop {
        let tree = {
            let _names = mirror.names.lock();
            leg.walk().call(deadline)?
        };
        let mut synced = Ok(());
        for dir in drive::directories(&tree) {
            synced = synced.and(leg.sync_dir(&dir).run(deadline).await);
        }
        match synced {
            // A directory was renamed or removed meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            synced => return synced,
        }
    }
}

/// Gives the leg the same names and open files as the others, and makes it the joining leg. Returns the files to copy.
fn join(mirror: &Mirror, leg: &Arc<Leg>) -> io::Result<Vec<Arc<Inode>>> {
    let deadline = while_requests_wait(mirror);
    let mut names = mirror.names.lock();
    let tree = mirror.tree()?;
    let bytes: u64 = tree.values().flatten().sum();
    let free = leg.drive.free_space().call(deadline)?;
    if free < bytes {
        let why =
            format!("a copy of the data directory needs {bytes} bytes, but only {free} are free");
        return Err(io::Error::new(io::ErrorKind::StorageFull, why));
    }
    let mut inodes = Vec::new();
    for (path, len) in &tree {
        if len.is_some() {
            leg.job(path, |disk, path| async move {
                disk.open(&path, Open::CreateNew)
            })
            .call(deadline)?;
            inodes.push(inode_at(&mut names, path));
            continue;
        }
        leg.job(path, |disk, dir| async move { disk.create_dir_all(&dir) })
            .call(deadline)?;
        if mirror.state.lock().without_copy_on_write.contains(path) {
            let disable = leg.job(
                path,
                |disk, dir| async move { disk.disable_copy_on_write(&dir) },
            );
            if let Err(error) = disable.call(deadline) {
                tracing::warn!(drive = %leg.drive.path.display(), %error, "cannot disable copy-on-write");
            }
        }
    }
    let handles: Vec<_> = mirror.state.lock().handles.values().cloned().collect();
    // Keep the files open until the leg is joining, so that closing one also closes it there.
    let files: Vec<_> = handles
        .iter()
        .filter_map(std::sync::Weak::upgrade)
        .collect();
    for file in &files {
        if let Some(path) = file.inode.path().filter(|path| tree.contains_key(path)) {
            let how = if file.is_writable {
                Open::ReadWrite
            } else {
                Open::Read
            };
            let opened = leg
                .job(
                    &path,
                    move |disk, path| async move { disk.open(&path, how) },
                )
                .call(deadline)?;
            leg.files.lock().insert(file.handle, opened);
        }
    }
    let mut state = mirror.state.lock();
    (state.joining, state.copying) = (Some(leg.clone()), Some((0, bytes)));
    drop(state);
    Ok(inodes)
}

/// Returns false if the file was truncated meanwhile and must be copied again.
async fn copy_file(
    mirror: &Mirror,
    leg: &Arc<Leg>,
    file: &MirroredFile,
    source: Option<MirrorDriveId>,
) -> io::Result<bool> {
    let deadline = mirror.options.deadline;
    let check = || {
        mirror.check_writable()?;
        if mirror.state.lock().is_joining(leg) {
            Ok(())
        } else {
            Err(interrupted())
        }
    };
    let sync = || {
        file.job(leg, |copy| async move { copy.sync_data().await })
            .run(deadline)
    };
    let (len, truncations) = {
        let _writing = file.inode.writing.lock().await;
        let _resizing = file.inode.resizing.lock();
        check()?;
        let len = file.len()?;
        // Allocate the full length, because the log relies on its reserved space.
        let reset = file.job(leg, move |copy| async move {
            copy.set_len(0).and_then(|()| copy.allocate(len))
        });
        reset.call(while_requests_wait(mirror))?;
        (len, file.inode.truncations())
    };
    // Bytes beyond `len` are written later, and therefore reach the leg directly.
    let (mut at, mut pieces) = (0, 0);
    while at < len {
        let writing = file.inode.writing.lock().await;
        check()?;
        let Some((start, mut piece)) = file.next_piece(source, at, PIECE)? else {
            break;
        };
        at = start;
        let used = piece
            .iter()
            .rposition(|byte| *byte != 0)
            .map_or(0, |last| last + 1);
        piece.truncate(used);
        if used > 0 {
            let write = file.job(leg, move |copy| async move {
                copy.write_at(&[piece.into()], at).await
            });
            write.run(while_requests_wait(mirror)).await?;
        }
        drop(writing);
        (at, pieces) = (at + PIECE as u64, pieces + 1);
        if pieces % PIECES_PER_SYNC == 0 {
            sync().await?;
        }
    }
    if file.inode.truncations() != truncations {
        return Ok(false);
    }
    sync().await?;
    if let Some((done, total)) = &mut mirror.state.lock().copying {
        *done = (*done + len).min(*total);
    }
    Ok(true)
}
