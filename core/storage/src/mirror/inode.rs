//! The state that all handles of a mirrored file share: its path, its changes, and the correct bytes of its
//! damaged ranges.
//!
//! Always true: a change removes the patches of its range, and keeps the rest.
//!
//! Elsewhere: all I/O, including repairs (`file`).

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::evidence;
use super::label::MirrorDriveId;

/// What the handles of one file share.
pub(super) struct Inode {
    /// Held during a write, and while a range is copied or repaired.
    pub writing: tokio::sync::Mutex<()>,
    /// Held while the length is set.
    pub resizing: Mutex<()>,
    pub is_sstable: bool,
    pub preferred_leg: usize,
    pub state: Mutex<InodeState>,
}

#[derive(Default)]
pub(super) struct InodeState {
    /// `None` once the file is removed.
    pub path: Option<PathBuf>,
    /// The numbers of changes that have begun, have ended, and were covered by an fsync.
    pub begun: u64,
    ended: u64,
    pub synced: u64,
    pub truncations: u64,
    pub patches: Vec<Patch>,
}

/// The correct bytes of a range that is damaged on some legs.
#[derive(Clone, PartialEq)]
pub(super) struct Patch {
    pub at: u64,
    pub bytes: Bytes,
    pub drives: Vec<MirrorDriveId>,
}

impl Patch {
    fn overlap(&self, range: &Range<u64>) -> Range<u64> {
        self.at.max(range.start)..(self.at + self.bytes.len() as u64).min(range.end)
    }

    /// The parts before and after `range`.
    fn without(self, range: &Range<u64>) -> Vec<Patch> {
        let cut = self.overlap(range);
        if cut.is_empty() {
            return vec![self];
        }
        let parts = [
            0..(cut.start - self.at) as usize,
            (cut.end - self.at) as usize..self.bytes.len(),
        ];
        let patch = |part: Range<usize>| Patch {
            at: self.at + part.start as u64,
            bytes: self.bytes.slice(part),
            drives: self.drives.clone(),
        };
        parts
            .into_iter()
            .filter(|part| !part.is_empty())
            .map(patch)
            .collect()
    }
}

/// A change in progress.
pub(super) struct Change<'a>(&'a Inode);

impl Drop for Change<'_> {
    fn drop(&mut self) {
        self.0.state.lock().ended += 1;
    }
}

impl Inode {
    pub(super) fn new(path: &Path, preferred_leg: usize) -> Arc<Inode> {
        Arc::new(Inode {
            writing: tokio::sync::Mutex::default(),
            resizing: Mutex::default(),
            is_sstable: evidence::is_sstable(path),
            preferred_leg,
            state: Mutex::new(InodeState {
                path: Some(path.to_owned()),
                ..InodeState::default()
            }),
        })
    }

    pub(super) fn path(&self) -> Option<PathBuf> {
        self.state.lock().path.clone()
    }

    pub(super) fn set_path(&self, path: Option<&Path>) {
        self.state.lock().path = path.map(Path::to_owned);
    }

    pub(super) fn is_dirty(&self) -> bool {
        let state = self.state.lock();
        state.synced != state.begun
    }

    pub(super) fn truncations(&self) -> u64 {
        self.state.lock().truncations
    }

    pub(super) fn is_unlinked(&self) -> bool {
        self.state.lock().path.is_none()
    }

    pub(super) fn ended(&self) -> u64 {
        self.state.lock().ended
    }

    pub(super) fn begin_change(&self, range: Range<u64>) -> Change<'_> {
        let mut state = self.state.lock();
        state.begun += 1;
        // The rest of a patch must stay, or a caller that rewrites a range in pieces would copy damage to all legs.
        let patches = std::mem::take(&mut state.patches).into_iter();
        state.patches = patches.flat_map(|patch| patch.without(&range)).collect();
        Change(self)
    }

    pub(super) fn apply_patches(&self, buf: &mut [u8], at: u64) {
        for patch in &self.state.lock().patches {
            let Range { start, end } = patch.overlap(&(at..at + buf.len() as u64));
            if start < end {
                let source = &patch.bytes[(start - patch.at) as usize..(end - patch.at) as usize];
                buf[(start - at) as usize..(end - at) as usize].copy_from_slice(source);
            }
        }
    }

    pub(super) fn patch_bytes(&self) -> usize {
        self.state
            .lock()
            .patches
            .iter()
            .map(|patch| patch.bytes.len())
            .sum()
    }
}
