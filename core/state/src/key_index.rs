//! The key index: all keys of a group in one sorted range, so that a listing seeks once per group
//! instead of once per shard.
//!
//! ```text
//!   current rows   shard 3: b/7  c      shard 9: a/2  d
//!   index rows     a/2  b/7  c  d
//! ```
//! Always true:
//! * the index has exactly one row for each `current` row below `KeyIndex.next`, and for every one
//!   once it is complete. Its value is that row's `KeyState`;
//! * index rows are derived from the changes of an entry after its rules have run, so no rule can
//!   forget them. This reads no index row, and an overwrite writes none.
//!
//! Elsewhere: listing from it (`list_index`), proposing the build (`node::migration`).

use bytes::Bytes;
use minikv_base::ids::BucketId;
use minikv_proto::listing::KeyIndex;
use minikv_storage::engine::{EngineError, View};

use super::apply_context::{ApplyContext, Stop};
use super::apply_result::Done;
use super::keys::{self, KeyRange};
use super::read;
use super::write_set::{damaged, decode};

/// Keys that one entry indexes. Part of the format: replicas must agree on it.
const KEYS_PER_ENTRY: usize = 900;

/// What a listing can know about a key without reading its row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum KeyState {
    Object,
    DeleteMarker,
    /// A transaction holds the key.
    Intent,
}

/// The fields of `row::Current` that determine a `KeyState`. Decoding them allocates nothing.
#[derive(prost::Message)]
struct CurrentSummary {
    #[prost(message, tag = "1")]
    version: Option<VersionSummary>,
    #[prost(message, tag = "3")]
    intent: Option<()>,
}

#[derive(prost::Message)]
struct VersionSummary {
    #[prost(bool, tag = "3")]
    delete_marker: bool,
}

impl KeyState {
    fn from_current(row_key: &[u8], row: &Bytes) -> Result<KeyState, EngineError> {
        let current: CurrentSummary = decode(row_key, row.clone())?;
        Ok(match (current.intent, current.version) {
            (None, Some(version)) if version.delete_marker => KeyState::DeleteMarker,
            (None, Some(_)) => KeyState::Object,
            _ => KeyState::Intent,
        })
    }

    pub(crate) fn from_row(row_key: &[u8], row: &[u8]) -> Result<KeyState, EngineError> {
        match row {
            [0] => Ok(KeyState::Object),
            [1] => Ok(KeyState::DeleteMarker),
            [2] => Ok(KeyState::Intent),
            _ => Err(damaged(row_key, "state of an indexed key")),
        }
    }

    fn to_row(self) -> Bytes {
        Bytes::from_static(match self {
            KeyState::Object => &[0],
            KeyState::DeleteMarker => &[1],
            KeyState::Intent => &[2],
        })
    }
}

pub fn is_complete(view: &dyn View) -> Result<bool, EngineError> {
    let key = keys::key_index();
    let row = view.get(&key)?.unwrap_or_default();
    Ok(decode::<KeyIndex>(&key, row)?.complete)
}

fn index_key(row_key: &[u8]) -> Result<Bytes, EngineError> {
    let parsed = keys::parse_current(row_key);
    let (bucket, key) = parsed.ok_or_else(|| damaged(row_key, "key of a version"))?;
    Ok(keys::indexed_key(bucket, &key))
}

impl ApplyContext<'_> {
    pub(crate) fn build_key_index(&mut self) -> Result<Done, Stop> {
        let progress: KeyIndex = self.ledger.row(&keys::key_index())?.unwrap_or_default();
        if progress.complete {
            return Ok(Done::More(false));
        }
        let (mut left, mut next) = (KEYS_PER_ENTRY, None);
        for owned in read::vshards(self.ledger.before())? {
            let KeyRange { from, to } = keys::all_currents(owned.vshard);
            let from = from.max(progress.next.clone());
            if from >= to {
                continue;
            }
            for (row_key, row) in self.ledger.scan(&KeyRange { from, to }, left)? {
                let state = KeyState::from_current(&row_key, &row)?;
                self.ledger
                    .replace(index_key(&row_key)?, None, Some(state.to_row()));
                left -= 1;
                next = (left == 0).then(|| keys::just_after(&row_key));
            }
            if left == 0 {
                break;
            }
        }
        let progress = KeyIndex {
            complete: next.is_none(),
            next: next.unwrap_or_default(),
        };
        self.ledger.put_row(keys::key_index(), &progress)?;
        Ok(Done::More(!progress.complete))
    }

    /// Indexes objects whose rows are new and bypass the write set. Takes their row keys and keys.
    pub(crate) fn index_new_objects<'k>(
        &mut self,
        bucket: BucketId,
        objects: impl Iterator<Item = (&'k [u8], &'k [u8])>,
    ) -> Result<(), EngineError> {
        let mut objects = objects.peekable();
        if objects.peek().is_none() {
            return Ok(());
        }
        let progress: KeyIndex = self.ledger.row(&keys::key_index())?.unwrap_or_default();
        for (row_key, key) in objects {
            if progress.complete || row_key < progress.next {
                self.ledger.replace(
                    keys::indexed_key(bucket, key),
                    None,
                    Some(KeyState::Object.to_row()),
                );
            }
        }
        Ok(())
    }

    /// Brings the index in line with the `current` rows that this entry has changed.
    pub(crate) fn update_key_index(&mut self) -> Result<(), EngineError> {
        let mut changed = Vec::new();
        for (row_key, before, now) in self.ledger.changed() {
            if !keys::is_current(row_key) {
                continue;
            }
            let state = |row: Option<&Bytes>| {
                let state = row.map(|row| KeyState::from_current(row_key, row));
                state.transpose()
            };
            let (before, now) = (state(before)?, state(now)?);
            if before != now {
                changed.push((row_key.clone(), before, now));
            }
        }
        if changed.is_empty() {
            return Ok(());
        }
        let progress: KeyIndex = self.ledger.row(&keys::key_index())?.unwrap_or_default();
        for (row_key, before, now) in changed {
            if progress.complete || row_key < progress.next {
                let (before, now) = (before.map(KeyState::to_row), now.map(KeyState::to_row));
                self.ledger.replace(index_key(&row_key)?, before, now);
            }
        }
        Ok(())
    }
}

/// Panics unless the index is exactly what the `current` rows imply.
#[cfg(any(test, feature = "test-support"))]
#[allow(clippy::unwrap_used, reason = "only tests call this")]
pub(crate) fn check(view: &dyn View) {
    use std::collections::BTreeMap;

    let progress = view.get(&keys::key_index()).unwrap().unwrap_or_default();
    let progress: KeyIndex = decode(b"", progress).unwrap();
    let (mut expected, mut found) = (BTreeMap::new(), BTreeMap::new());
    for (key, row) in view.scan(b"", b"").map(Result::unwrap) {
        if keys::parse_indexed_key(&key).is_some() {
            found.insert(key.clone(), KeyState::from_row(&key, &row).unwrap());
        } else if keys::is_current(&key) && (progress.complete || key < progress.next) {
            let current: minikv_proto::row::Current = decode(&key, row).unwrap();
            let state = match current.version {
                _ if current.intent.is_some() => KeyState::Intent,
                Some(version) if version.delete_marker => KeyState::DeleteMarker,
                _ => KeyState::Object,
            };
            expected.insert(index_key(&key).unwrap(), state);
        }
    }
    assert_eq!(found, expected, "the key index differs from the keys");
}
