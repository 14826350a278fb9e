//! The `ballast` file: one memtable budget of space reserved for checkpoints on a full disk.
//!
//! ```text
//!   reserved ── a checkpoint finds too little free space ──> shortened by what is missing ── loan returned ──> extended again
//! ```
//! Always true:
//! * the file's length equals the space that it reserves;
//! * another program may take any space that is freed, so a loan frees only as much as the
//!   checkpoint needs. Whatever is free afterward is reserved again, even if it is less than the
//!   budget.
//!
//! Elsewhere: the spare segments, which make up the rest of the reserved space (`keeper`).

use std::io;
use std::path::Path;
use std::sync::Arc;

use minikv_base::env::disk::{Disk, File, Open};
use parking_lot::Mutex;

use super::segment::is_full;
use super::shared::Shared;

pub(super) const BALLAST: &str = "ballast";
const BLOCK: u64 = 4096;
/// Extra free space to allow for, because XFS can fail to create a file while still reporting some
/// free space.
const FILE_SYSTEM_MARGIN: u64 = 1 << 20;

#[derive(Default)]
pub(super) struct Ballast(Mutex<State>);

#[derive(Default)]
struct State {
    is_whole: bool,
    /// Total bytes needed by the checkpoints that hold a loan.
    lent: u64,
}

/// A loan of reserved space to a checkpoint. The freed space is not reserved again until the loan
/// is dropped.
pub struct OverlayLoan {
    shared: Arc<Shared>,
    bytes: u64,
}

impl Drop for OverlayLoan {
    fn drop(&mut self) {
        self.shared.ballast.0.lock().lent -= self.bytes;
        self.shared.wake_keeper.notify_one();
    }
}

/// Frees up to `bytes` for a checkpoint, as far as the reserved space allows. `None`: the disk has
/// enough space for any checkpoint.
pub(super) fn lend(shared: &Arc<Shared>, bytes: u64) -> io::Result<Option<OverlayLoan>> {
    // Twice the budget, to cover SSTables and their mirror copies.
    let largest = 2 * shared.options.overlay_budget;
    let free = shared.disk.space(&shared.dir)?.free;
    if free >= largest {
        return Ok(None);
    }
    let loan = OverlayLoan {
        shared: Arc::clone(shared),
        bytes: bytes.min(largest),
    };
    let mut state = shared.ballast.0.lock();
    state.lent += loan.bytes;
    let wanted = state.lent + FILE_SYSTEM_MARGIN.min(shared.options.overlay_budget / 8);
    let missing = wanted.saturating_sub(free).next_multiple_of(BLOCK);
    if missing > 0 {
        state.is_whole = false;
        shorten(&*shared.disk, &shared.dir.join(BALLAST), missing)?;
    }
    Ok(Some(loan))
}

fn shorten(disk: &dyn Disk, path: &Path, by: u64) -> io::Result<()> {
    let opened = disk.open(path, Open::ReadWrite);
    match opened.and_then(|file| file.set_len(file.len()?.saturating_sub(by))) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        // A copy-on-write file system may need space to truncate a file, and none to remove it.
        Err(error) if is_full(&error) => disk.remove(path),
        shortened => shortened,
    }
}

/// Reserves as much of the budget as the disk allows, unless a checkpoint has a loan. Returns whether all of it is reserved.
pub(super) fn reserve(shared: &Shared) -> io::Result<bool> {
    let budget = shared.options.overlay_budget;
    let mut state = shared.ballast.0.lock();
    if budget == 0 || state.is_whole {
        return Ok(true);
    }
    if state.lent > 0 {
        return Ok(false);
    }
    let (disk, path) = (&*shared.disk, shared.dir.join(BALLAST));
    let opened = match disk.open(&path, Open::ReadWrite) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => disk.open(&path, Open::CreateNew),
        opened => opened,
    };
    match opened.and_then(|file| extend(&*file, budget, disk.space(&shared.dir)?.free)) {
        Err(error) if is_full(&error) => {}
        len => state.is_whole = len? == budget,
    }
    Ok(state.is_whole)
}

/// Brings the file as close to `budget` as possible. Returns its length.
fn extend(file: &dyn File, budget: u64, free: u64) -> io::Result<u64> {
    let len = file.len()?;
    if len > budget {
        file.set_len(budget)?;
    }
    let mut more = budget.saturating_sub(len).min(free / BLOCK * BLOCK);
    while more > 0 {
        match file.allocate(len + more) {
            Ok(()) => return Ok(len + more),
            // The file system needs some of the free space itself, or another program took the
            // space first.
            Err(error) if is_full(&error) => file.set_len(len)?,
            Err(error) => return Err(error),
        }
        more = more / 2 / BLOCK * BLOCK;
    }
    Ok(len.min(budget))
}

/// Frees the reserved space of a log that is not open yet, to allow startup on a full disk. The
/// keeper reserves it again. Returns whether the file existed.
pub fn give_up_ballast(disk: &dyn Disk, dir: &Path) -> bool {
    disk.remove(&dir.join(BALLAST)).is_ok()
}
