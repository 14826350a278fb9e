//! How changes become durable, and what a failed sync loses.
//!
//! Always true:
//! * a sync covers the changes of one file or directory before its mark, and no others;
//! * a change that a failed sync lost becomes durable only when it is written again, or when a later change of the
//!   same name becomes durable;
//! * files and directories that have no path, now or after any crash, are removed.

use std::collections::{BTreeMap, BTreeSet};

use super::directories::{DirChange, Node};
use super::pages::{PAGE, Page};
use super::state::{Pending, PendingKind, State};

impl State {
    /// Makes the changes of a file before `mark` durable.
    pub(super) fn sync(&mut self, file: u64, mark: u64) {
        let of_file =
            |pending: &Pending| pending.sequence < mark && pending.what.file() == Some(file);
        let (synced, rest): (Vec<_>, Vec<_>) = std::mem::take(&mut self.pending)
            .into_iter()
            .partition(|pending| of_file(pending) && !pending.lost);
        let written: BTreeSet<u64> = synced
            .iter()
            .filter_map(|pending| pending.what.page())
            .collect();
        self.pending = rest;
        // A page that was written again reaches the device as a whole, including the bytes that an
        // earlier failed sync had lost.
        let saved = |pending: &Pending| {
            pending
                .what
                .page()
                .is_some_and(|page| written.contains(&page))
        };
        self.pending
            .retain(|pending| !(of_file(pending) && saved(pending)));
        let Ok(inode) = self.inode_mut(file) else {
            return;
        };
        for pending in synced {
            pending.what.reach(&mut inode.durable);
        }
    }

    /// Records a failed sync of a file: its changes stay readable, but no later sync makes them
    /// durable.
    pub(super) fn lose(&mut self, file: u64, mark: u64) {
        for pending in &mut self.pending {
            // Lengths are not lost, because the file system retries writing its own metadata.
            pending.lost |= pending.sequence < mark
                && pending.what.file() == Some(file)
                && pending.what.page().is_some();
        }
    }

    /// Makes a directory's changes before `mark` durable.
    pub(super) fn sync_names(&mut self, dir: u64, mark: u64) {
        let mut kept = Vec::new();
        let mut synced: Vec<DirChange> = Vec::new();
        // Iterate backward, because earlier changes to the same names must also become durable: a
        // rename from another directory depends on the creation of its old name.
        for pending in std::mem::take(&mut self.pending).into_iter().rev() {
            match pending.what {
                PendingKind::Names(change)
                    if pending.sequence < mark
                        && (change.touches(dir) && !pending.lost
                            || synced.iter().any(|later| later.meets(&change))) =>
                {
                    synced.push(change);
                }
                what => kept.push(Pending { what, ..pending }),
            }
        }
        kept.reverse();
        self.pending = kept;
        for change in synced.iter().rev() {
            self.durable.apply(change);
        }
        self.collect();
    }

    pub(super) fn lose_names(&mut self, dir: u64, mark: u64) {
        for pending in &mut self.pending {
            pending.lost |= pending.sequence < mark
                && matches!(&pending.what, PendingKind::Names(change) if change.touches(dir));
        }
    }

    /// Removes files and directories that have no path, now or after any crash.
    pub(super) fn collect(&mut self) {
        let mut alive = self.cached.reachable() | self.durable.reachable();
        loop {
            let before = alive.len();
            for pending in &self.pending {
                let PendingKind::Names(change) = &pending.what else {
                    continue;
                };
                if change.dirs().any(|dir| alive.contains(&dir)) {
                    for node in change.nodes() {
                        self.cached.gather(node, &mut alive);
                        self.durable.gather(node, &mut alive);
                    }
                }
            }
            if alive.len() == before {
                break;
            }
        }
        let State {
            inodes,
            open,
            pending,
            cached,
            durable,
            ..
        } = self;
        inodes.retain(|file, _| alive.contains(&Node::File(*file)) || open.contains_key(file));
        cached.keep(&alive);
        durable.keep(&alive);
        pending.retain(|pending| match &pending.what {
            PendingKind::Names(change) => change.dirs().any(|dir| alive.contains(&dir)),
            what => what.file().is_some_and(|file| inodes.contains_key(&file)),
        });
    }

    /// Drops the cached pages that the kernel considers clean.
    pub(super) fn drop_caches(&mut self) {
        let mut clean: BTreeMap<(u64, u64), bool> = BTreeMap::new();
        for pending in &self.pending {
            if let PendingKind::Page { file, page, .. } = pending.what {
                clean.insert((file, page), pending.lost);
            }
        }
        for ((file, page), _) in clean.into_iter().filter(|(_, lost)| *lost) {
            if let Ok(inode) = self.inode_mut(file) {
                let old = inode
                    .durable
                    .page(page)
                    .cloned()
                    .unwrap_or_else(|| Page::new([0; PAGE]));
                inode.cached.put(page, old);
            }
        }
    }
}
