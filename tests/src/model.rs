//! The reference model that the store is compared with: a key has versions and open uploads, and each operation changes them.
//!
//! It has no disk, log or time, and is small enough to verify by reading. Keys are independent, so
//! the state of a store is one `ModelKeyState` per key.
//!
//! Elsewhere: which operations happened (`oracle`), what the bytes are (`content`).

use std::collections::BTreeMap;

use crate::content::{Piece, TestContent};

/// Bucket and key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Name {
    pub bucket: String,
    pub key: String,
}

impl Name {
    pub fn new(bucket: impl Into<String>, key: impl Into<String>) -> Name {
        Name {
            bucket: bucket.into(),
            key: key.into(),
        }
    }
}

/// Everything a client can see of a key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct ModelKeyState {
    /// Newest first; `None` is a delete marker. Without versioning there is at most one.
    pub versions: Vec<Option<TestContent>>,
    /// Open uploads by the label that the test gave them, with their parts.
    pub uploads: BTreeMap<String, BTreeMap<u32, Piece>>,
}

impl ModelKeyState {
    /// What a GET returns.
    pub fn current(&self) -> Option<&TestContent> {
        self.versions.first().and_then(Option::as_ref)
    }

    pub fn is_nothing(&self) -> bool {
        *self == ModelKeyState::default()
    }

    /// Bytes of all versions and parts.
    pub fn bytes(&self) -> u64 {
        let versions: u64 = self.versions.iter().flatten().map(TestContent::len).sum();
        let parts: u64 = self
            .uploads
            .values()
            .flat_map(|parts| parts.values())
            .map(|piece| piece.size)
            .sum();
        versions + parts
    }
}

/// An operation on a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Op {
    Put(TestContent),
    /// `If-None-Match: *`
    PutIfAbsent(TestContent),
    /// Deletes the current version.
    Delete,
    CreateUpload(String),
    /// Adds or replaces a part.
    Part(String, u32, Piece),
    /// Creates an object from the listed parts.
    Complete(String, Vec<u32>),
    Abort(String),
    /// Background work that clients cannot see: checkpoints, compaction, releases.
    Housekeeping,
}

impl Op {
    /// The key's state after the operation, or `None` if it must be rejected without effect.
    /// `versioned` means that the bucket keeps old versions.
    pub fn apply(&self, before: &ModelKeyState, versioned: bool) -> Option<ModelKeyState> {
        let mut key = before.clone();
        match self {
            Op::Put(content) => key.write(Some(content.clone()), versioned),
            Op::PutIfAbsent(content) => {
                if key.current().is_some() {
                    return None;
                }
                key.write(Some(content.clone()), versioned);
            }
            Op::Delete => {
                if versioned {
                    key.write(None, versioned);
                } else {
                    key.versions.clear();
                }
            }
            Op::CreateUpload(label) => {
                key.uploads.insert(label.clone(), BTreeMap::new());
            }
            Op::Part(label, number, piece) => {
                key.uploads.get_mut(label)?.insert(*number, *piece);
            }
            Op::Complete(label, numbers) => {
                let parts = key.uploads.remove(label)?;
                let pieces: Option<Vec<Piece>> = numbers
                    .iter()
                    .map(|number| parts.get(number).copied())
                    .collect();
                key.write(Some(TestContent(pieces?)), versioned);
            }
            Op::Abort(label) => {
                key.uploads.remove(label)?;
            }
            Op::Housekeeping => {}
        }
        Some(key)
    }
}

impl ModelKeyState {
    fn write(&mut self, version: Option<TestContent>, versioned: bool) {
        if !versioned {
            self.versions.clear();
        }
        self.versions.insert(0, version);
    }
}
