//! A hash of everything that can be read from a disk, now or after any crash.
//!
//! Always true: the hash covers names, lengths, allocated space, contents and pending changes, but
//! not inode numbers, open handles or planned faults.

use std::hash::{Hash, Hasher};

use xxhash_rust::xxh3::Xxh3;

use super::directories::{Node, Tree};
use super::pages::SimFileContent;
use super::state::{PendingKind, State};

impl State {
    pub(super) fn digest(&self) -> u128 {
        let mut hasher = Xxh3::new();
        self.capacity.hash(&mut hasher);
        self.hash_tree(&self.cached, false, &mut hasher);
        if !self.pending.is_empty() {
            self.hash_tree(&self.durable, true, &mut hasher);
        }
        for pending in &self.pending {
            pending.lost.hash(&mut hasher);
            pending
                .what
                .file()
                .and_then(|file| self.inodes.get(&file))
                .map(|inode| &inode.label)
                .hash(&mut hasher);
            match &pending.what {
                PendingKind::Page { page, content, .. } => {
                    (page, content.digest()).hash(&mut hasher)
                }
                PendingKind::Length { len, reserved, .. } => (len, reserved).hash(&mut hasher),
                PendingKind::Names(change) => change.what.hash(&mut hasher),
            }
        }
        hasher.digest128()
    }

    fn hash_tree(&self, tree: &Tree, durable: bool, hasher: &mut Xxh3) {
        tree.walk_all(&mut |path, node| {
            path.hash(hasher);
            let Node::File(file) = node else { return };
            if let Some(inode) = self.inodes.get(&file) {
                hash_content(
                    if durable {
                        &inode.durable
                    } else {
                        &inode.cached
                    },
                    hasher,
                );
            }
        });
        // Separates the paths of this tree from those of the next.
        hasher.write_u8(0xff);
    }
}

fn hash_content(content: &SimFileContent, hasher: &mut Xxh3) {
    (content.len(), content.reserved()).hash(hasher);
    for (number, page) in content.written() {
        match page.digest() {
            // Skip a page of zeros, because it reads like a page that was never written.
            0 => {}
            digest => (number, digest).hash(hasher),
        }
    }
}
