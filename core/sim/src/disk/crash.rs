//! The disk state after a crash. A process kill keeps everything that was written; a power cut
//! keeps only the data that reached the device.
//!
//! Unsynced changes form a list: each page as it was after each write, file lengths, and directory
//! changes. A power cut keeps any subset of it, selected by a [`PowerCut`].

use std::path::PathBuf;
use std::sync::Arc;

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use super::directories::Node;
use super::pages::{PAGE, Page, SECTOR};
use super::state::{Inode, PendingKind, State};

/// A change that a power cut may keep or drop. `path` is the last path of the file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Unsynced {
    /// A page of 4 KiB. Each write of a page is a change of its own, and the last one that is kept wins.
    Page {
        path: PathBuf,
        /// Number of the page in the file, from 0.
        page: u64,
    },
    Length {
        path: PathBuf,
        len: u64,
    },
    /// A description of a created, renamed or removed directory entry.
    Names(String),
}

/// What a power cut does to one change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fate {
    /// It did not reach the device.
    Dropped,
    Kept,
    /// Only these 512-byte sectors of a page reached the device; bit 0 is the first sector. A
    /// change of a length or a name is kept if any bit is set.
    Sectors(u8),
}

/// Which changes a power cut keeps. Numbers are indexes into `power_cut_choices`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PowerCut {
    None,
    All,
    /// The first n changes.
    Prefix(usize),
    /// All but this one.
    AllBut(usize),
    /// Keeps all changes before `page` and the first `keep` bytes of that page (rounded down to
    /// sectors). Drops all later changes.
    Torn {
        page: usize,
        keep: usize,
    },
    /// The fate of each change. Those past the end are dropped.
    Fates(Vec<Fate>),
    /// Any subset, and some pages torn.
    Random(u64),
}

impl PowerCut {
    fn fates(&self, count: usize) -> Vec<Fate> {
        let kept_if = |keep: &dyn Fn(usize) -> bool| {
            (0..count)
                .map(|n| if keep(n) { Fate::Kept } else { Fate::Dropped })
                .collect::<Vec<_>>()
        };
        match self {
            PowerCut::None => kept_if(&|_| false),
            PowerCut::All => kept_if(&|_| true),
            PowerCut::Prefix(first) => kept_if(&|n| n < *first),
            PowerCut::AllBut(one) => kept_if(&|n| n != *one),
            PowerCut::Torn { page, keep } => {
                let mut fates = kept_if(&|n| n < *page);
                if let Some(fate) = fates.get_mut(*page) {
                    let sectors = (keep / SECTOR).min(PAGE / SECTOR);
                    *fate = Fate::Sectors(((1_u16 << sectors) - 1) as u8);
                }
                fates
            }
            PowerCut::Fates(fates) => {
                let mut fates = fates.clone();
                fates.resize(count, Fate::Dropped);
                fates
            }
            PowerCut::Random(seed) => {
                let mut rng = SmallRng::seed_from_u64(*seed);
                // Some cuts keep nearly all changes and some nearly none, which finds different
                // bugs.
                let (keep, tear) = (rng.next_u32() % 101, rng.next_u32() % 31);
                let mut fate = || {
                    if rng.next_u32() % 100 < tear {
                        Fate::Sectors((rng.next_u32() & 0xff) as u8)
                    } else if rng.next_u32() % 100 < keep {
                        Fate::Kept
                    } else {
                        Fate::Dropped
                    }
                };
                (0..count).map(|_| fate()).collect()
            }
        }
    }
}

/// See `SimDisk::power_cuts`.
pub(super) fn standard_cuts(unsynced: &[Unsynced]) -> Vec<PowerCut> {
    let count = unsynced.len();
    let mut cuts = vec![PowerCut::None];
    cuts.extend((1..=count).map(PowerCut::Prefix));
    if count > 1 {
        // Skip the last change: keeping all but the last is already covered as a prefix.
        cuts.extend((0..count - 1).map(PowerCut::AllBut));
    }
    for (page, _) in unsynced
        .iter()
        .enumerate()
        .filter(|(_, it)| matches!(it, Unsynced::Page { .. }))
    {
        cuts.extend([SECTOR, PAGE / 2, PAGE - SECTOR].map(|keep| PowerCut::Torn { page, keep }));
    }
    cuts
}

impl State {
    pub(super) fn unsynced(&self) -> Vec<Unsynced> {
        let path = |file: &u64| {
            self.inodes
                .get(file)
                .map(|inode| inode.label.to_path_buf())
                .unwrap_or_default()
        };
        let describe = |what: &PendingKind| match what {
            PendingKind::Page { file, page, .. } => Unsynced::Page {
                path: path(file),
                page: *page,
            },
            PendingKind::Length { file, len, .. } => Unsynced::Length {
                path: path(file),
                len: *len,
            },
            PendingKind::Names(change) => Unsynced::Names(change.what.clone()),
        };
        self.pending
            .iter()
            .map(|pending| describe(&pending.what))
            .collect()
    }

    /// The process dies but the machine keeps running: the cache and pending changes survive,
    /// handles and locks do not.
    pub(super) fn after_kill(&self) -> State {
        let mut after = self.clone();
        after.open.clear();
        after.locked.clear();
        after.collect();
        after
    }

    /// Only data that had reached the device survives.
    pub(super) fn after_power_cut(&self, choice: &PowerCut) -> State {
        let mut after = self.clone();
        after.open.clear();
        after.locked.clear();
        let fates = choice.fates(after.pending.len());
        for (pending, fate) in std::mem::take(&mut after.pending).into_iter().zip(fates) {
            let (Fate::Kept | Fate::Sectors(1..)) = fate else {
                continue;
            };
            match &pending.what {
                PendingKind::Names(change) => after.durable.apply(change),
                PendingKind::Page { file, .. } | PendingKind::Length { file, .. } => {
                    let Some(inode) = after.inodes.get_mut(file).map(Arc::make_mut) else {
                        continue;
                    };
                    match (&pending.what, fate) {
                        (PendingKind::Page { page, content, .. }, Fate::Sectors(mask)) => {
                            let mut mixed = inode.durable.page_bytes(*page);
                            for sector in
                                (0..PAGE / SECTOR).filter(|sector| mask >> sector & 1 == 1)
                            {
                                let range = sector * SECTOR..(sector + 1) * SECTOR;
                                mixed[range.clone()].copy_from_slice(&content.bytes[range]);
                            }
                            inode.durable.put(*page, Page::new(mixed));
                        }
                        (what, _) => what.reach(&mut inode.durable),
                    }
                }
            }
        }
        let named = after.durable.reachable().clone();
        after.durable.keep(&named);
        after.cached = after.durable.clone();
        after
            .inodes
            .retain(|file, _| named.contains(&Node::File(*file)));
        for inode in after.inodes.values_mut() {
            let inode: &mut Inode = Arc::make_mut(inode);
            // A page may have been kept without the length that covers it.
            inode.durable.trim();
            inode.cached = inode.durable.clone();
        }
        after
    }
}
