//! Key changes as reported by the change feed, and tokens that record a reader's position.

use std::cmp::Ordering;
use std::sync::Arc;

use bytes::Bytes;
use minikv_proto::row;
use prost::Message;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::content::{Content, Malformed, group_of};
use super::{KvError, NewVersion, Revision, Version};
use crate::ids::{BucketId, GroupId, VersionId};

/// The kind of change to a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ChangeKind {
    /// A version with content was written.
    Put,
    /// A delete marker was written. It hides the key.
    DeleteMarker,
    /// The key was deleted in a bucket without versioning.
    Delete,
    /// One version or delete marker was permanently removed. An older one may now be the newest
    /// (`KeyChange::after`).
    RemoveVersion,
    /// The tags of a version changed.
    Tags,
    /// The retention or legal hold of a version changed.
    Lock,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ChangeCause {
    /// A write or delete requested by a client, alone or in a transaction.
    Request,
    /// A multipart upload was completed.
    Upload,
    /// The object expired.
    Expiry,
}

/// One change to a key. Its `before` equals the `after` of the key's previous change; a reader that
/// sees a different value has missed a change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyChange {
    pub bucket: BucketId,
    pub key: Bytes,
    pub kind: ChangeKind,
    pub cause: ChangeCause,
    /// The revision of the version that was written or changed. A deletion gets a new revision.
    pub revision: Revision,
    /// The newest version of the key before the change, if any.
    pub before: Option<Revision>,
    /// The newest version of the key after the change, if any.
    pub after: Option<Revision>,
    /// Whether the older version exposed by a removal is a delete marker. `None` if no version was
    /// exposed, or if the change was recorded before cluster version 6.
    pub uncovered_is_marker: Option<bool>,
    /// The version that was written, changed or removed.
    pub version: VersionId,
    /// Whether clients see that version's ID as "null".
    pub is_null: bool,
    /// 0 for a deletion.
    pub size: u64,
    /// Empty for a deletion.
    pub etag: String,
    /// Milliseconds since 1970.
    pub time_ms: u64,
    /// Who requested the change (`Kv::with_origin`). Empty for an expiry, and before cluster
    /// version 7.
    pub origin: Bytes,
    /// `NewVersion::meta` of a put that has an origin. Otherwise empty.
    pub meta: Bytes,
    /// The data of a put, if the feed recorded it. It stays readable for a short time after it is replaced.
    pub content: Option<Content>,
    /// Set for a two-phase commit: the entry that prepared it, in each group in which it writes.
    pub txn: Option<Arc<FeedToken>>,
    /// The change's position in the feed (`FeedToken::pass`).
    pub group: GroupId,
    pub position: FeedPosition,
}

impl KeyChange {
    /// Whether this stands for a transaction's delete of an absent key. No page includes it.
    pub fn is_placeholder(&self) -> bool {
        self.kind == ChangeKind::Delete && self.before.is_none()
    }

    /// The version that a put wrote, without its lock and TTL. `None` unless `content` is set.
    pub fn written(&self) -> Option<Version> {
        Some(Version {
            content: self.content.clone()?,
            bucket: self.bucket,
            key: self.key.clone(),
            id: self.version,
            is_null: self.is_null,
            is_latest: false,
            is_delete_marker: false,
            modified_ms: self.time_ms,
            new: NewVersion {
                etag: self.etag.clone(),
                size: self.size,
                meta: self.meta.clone(),
                ..NewVersion::default()
            },
            parts: 0,
        })
    }
}

/// Selects the changes that a reader receives.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ChangeFilter {
    /// `None` selects all buckets.
    pub bucket: Option<BucketId>,
    /// Only keys that start with this.
    pub prefix: Bytes,
}

/// A page of changes. Changes to the same key are in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChangesPage {
    pub changes: Vec<KeyChange>,
    /// The token to resume from. It is past every change that was scanned, whether or not the
    /// change matched the filter.
    pub next: FeedToken,
    /// Whether more changes may already be available. If false, wait with `Kv::changed`.
    pub more: bool,
}

impl ChangesPage {
    /// The position of a reader at `token` once it has received this page up to `change`.
    pub fn token_after(&self, token: &FeedToken, change: &KeyChange) -> FeedToken {
        let mut passed = FeedToken::default();
        passed.pass(change);
        let held = self.next.held(change.group);
        let earlier = held.filter(|entry| *entry < change.position);
        passed.held = earlier.map(|entry| (change.group, entry)).collect();
        token.later(&passed)
    }
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum ChangesError {
    /// The changes after the token are no longer retained. List the keys again, and resume from a
    /// token taken before the listing.
    #[error(
        "the token is too old: the changes after it are no longer retained. List the keys again and resume from the token of that listing"
    )]
    TooOld,
    #[error(transparent)]
    Kv(#[from] KvError),
}

/// A position in one group's feed: the next change that a reader has not seen.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct FeedPosition {
    /// The group's incarnation. Log indexes repeat after an operator accepts data loss.
    pub incarnation: u32,
    /// The index of an entry in the group's log.
    pub index: u64,
    /// The position among that entry's changes.
    pub ordinal: u32,
}

impl FeedPosition {
    /// Identifies the entry.
    pub fn entry(self) -> (u32, u64) {
        (self.incarnation, self.index)
    }
}

/// A cursor in the change feed, like a Kafka consumer's offsets: one position for each group. It is valid on every node
/// of the cluster. Here, a position is written as (index, ordinal), and the reader calls `pass` for each change:
///
/// | Change                                              | Position in group 1 | Position in group 2 |
/// |-----------------------------------------------------|---------------------|---------------------|
/// | none yet                                            | (7, 0)              | (4, 0)              |
/// | group 1, entry 7: put `a`                           | (7, 1)              | (4, 0)              |
/// | group 2, entry 4: delete `d`                        | (7, 1)              | (4, 1)              |
/// | group 1, entry 9: put `b`, first of its two changes | (9, 1)              | (4, 1)              |
///
/// A reader that resumes from the last token receives the second change of entry 9, but not the first.
///
/// A watcher's token may also list *held* entries. They precede its position, but wait for the rest of a transaction
/// (`kv::whole_changes`). Without those, the type also records where a transaction was prepared.
///
/// A token is encoded as a protobuf `FeedToken`, followed by its xxh3_64 (seed 1, lowest 32 bits, big-endian).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct FeedToken {
    /// Ascending by group.
    positions: Vec<(GroupId, FeedPosition)>,
    /// The first unread change of each held entry, ascending.
    held: Vec<(GroupId, FeedPosition)>,
}

/// Keeps a token within about 3 KiB.
pub const MAX_HELD_ENTRIES: usize = 512;

/// Distinguishes tokens of this format from others.
const SEED: u64 = 1;
const WRONG: Malformed = Malformed("a token of the feed");

fn check_of(message: &[u8]) -> [u8; 4] {
    (xxh3_64_with_seed(message, SEED) as u32).to_be_bytes()
}

impl FeedToken {
    /// The reader's position in `group`. A group that is not in the token was added later, so all
    /// of its changes are unread.
    pub fn position(&self, group: GroupId) -> FeedPosition {
        let at = self.find(group);
        at.map_or_else(|_| FeedPosition::default(), |at| self.positions[at].1)
    }

    pub fn set(&mut self, group: GroupId, position: FeedPosition) {
        match self.find(group) {
            Ok(at) => self.positions[at].1 = position,
            Err(at) => self.positions.insert(at, (group, position)),
        }
    }

    pub fn positions(&self) -> &[(GroupId, FeedPosition)] {
        &self.positions
    }

    /// The first unread change of each held entry of this group, ascending.
    pub fn held(&self, group: GroupId) -> impl Iterator<Item = FeedPosition> {
        let held = self.held.iter().filter(move |held| held.0 == group);
        held.map(|held| held.1)
    }

    pub fn held_entries(&self) -> usize {
        self.held.len()
    }

    /// Leaves the rest of an entry unread. The entry must precede the group's position.
    pub fn hold(&mut self, group: GroupId, from: FeedPosition) {
        if let Err(at) = self.held.binary_search(&(group, from)) {
            self.held.insert(at, (group, from));
        }
    }

    /// Copies what `other` has for a group that this token lacks.
    pub fn keep_group_of(&mut self, other: &FeedToken, group: GroupId) {
        if let Ok(at) = other.find(group) {
            self.set(group, other.positions[at].1);
        }
        other.held(group).for_each(|entry| self.hold(group, entry));
    }

    /// The ordinal of the first unread change in the entry at `at`. `None` if all have been read.
    fn unread(&self, group: GroupId, at: FeedPosition) -> Option<u32> {
        let position = self.position(group);
        match position.entry().cmp(&at.entry()) {
            Ordering::Less => Some(0),
            Ordering::Equal => Some(position.ordinal),
            Ordering::Greater => {
                let entry = |held: &(GroupId, FeedPosition)| (held.0, held.1.entry());
                let found = self.held.binary_search_by_key(&(group, at.entry()), entry);
                found.ok().map(|found| self.held[found].1.ordinal)
            }
        }
    }

    fn is_unread(&self, group: GroupId, at: FeedPosition) -> bool {
        self.unread(group, at)
            .is_some_and(|first| first <= at.ordinal)
    }

    fn find(&self, group: GroupId) -> Result<usize, usize> {
        self.positions.binary_search_by_key(&group, |known| known.0)
    }

    /// Whether the token contains only these groups. The store never issues a token with any
    /// others.
    pub fn is_of(&self, groups: impl Fn(GroupId) -> bool) -> bool {
        self.positions.iter().all(|(group, _)| groups(*group))
    }

    /// Advances the token past this change, which must be the next one in a page read from this
    /// token. For tokens with held entries, see `ChangesPage::token_after`.
    pub fn pass(&mut self, change: &KeyChange) {
        let behind = FeedPosition {
            ordinal: change.position.ordinal.saturating_add(1),
            ..change.position
        };
        self.set(change.group, behind);
    }

    /// Whether a reader at this token has seen everything that a reader at `other` has seen.
    pub fn reaches(&self, other: &FeedToken) -> bool {
        let mut others = other.positions.iter();
        others.all(|(group, position)| self.position(*group) >= *position)
            && self
                .held
                .iter()
                .all(|(group, at)| other.is_unread(*group, *at))
    }

    /// Whether a reader that resumes from this token will reach this change.
    pub fn is_before(&self, change: &KeyChange) -> bool {
        self.is_unread(change.group, change.position)
    }

    /// Combines two tokens, taking the earlier position in each group. The result misses no change
    /// that follows either token. Neither may have held entries.
    pub fn earlier(&self, other: &FeedToken) -> FeedToken {
        self.pick(other, Ord::min)
    }

    /// Combines two tokens, taking the later position in each group. The result repeats no change
    /// that precedes either token.
    pub fn later(&self, other: &FeedToken) -> FeedToken {
        let mut later = self.pick(other, Ord::max);
        for &(group, at) in self.held.iter().chain(&other.held) {
            if let (Some(one), Some(two)) = (self.unread(group, at), other.unread(group, at)) {
                let ordinal = one.max(two);
                later.hold(group, FeedPosition { ordinal, ..at });
            }
        }
        later
    }

    fn pick(
        &self,
        other: &FeedToken,
        which: fn(FeedPosition, FeedPosition) -> FeedPosition,
    ) -> FeedToken {
        let mut picked = FeedToken::default();
        for (group, _) in self.positions.iter().chain(&other.positions) {
            let (one, two) = (self.position(*group), other.position(*group));
            picked.set(*group, which(one, two));
        }
        picked
    }

    pub fn to_row(&self) -> row::FeedToken {
        let position = |(group, position): &(GroupId, FeedPosition)| row::FeedPosition {
            group: u32::from(group.0),
            incarnation: position.incarnation,
            index: position.index,
            ordinal: position.ordinal,
        };
        let positions = self.positions.iter().map(position).collect();
        let held = self.held.iter().flat_map(|(group, at)| {
            let distance = self.position(*group).index.saturating_sub(at.index);
            [group.0.into(), distance, at.ordinal.into()]
        });
        let held = held.collect();
        row::FeedToken { positions, held }
    }

    /// `None` is a token without positions.
    pub fn from_row(token: Option<&row::FeedToken>) -> Result<FeedToken, Malformed> {
        let mut parsed = FeedToken::default();
        let Some(token) = token else {
            return Ok(parsed);
        };
        for at in &token.positions {
            let position = FeedPosition {
                incarnation: at.incarnation,
                index: at.index,
                ordinal: at.ordinal,
            };
            parsed.positions.push((group_of(at.group)?, position));
        }
        let ascend = parsed.positions.is_sorted_by(|one, next| one.0 < next.0);
        let (held, []) = token.held.as_chunks() else {
            return Err(WRONG);
        };
        for &[group, distance, ordinal] in held {
            let group = GroupId(group.try_into().map_err(|_| WRONG)?);
            let mut at = parsed.position(group);
            let index = at.index.checked_sub(distance).filter(|_| distance > 0);
            at.index = index.ok_or(WRONG)?;
            at.ordinal = ordinal.try_into().map_err(|_| WRONG)?;
            parsed.held.push((group, at));
        }
        let held = parsed.held.iter().map(|(group, at)| (group, at.index));
        // A reader's token can have the held entries of two consecutive pages.
        let is_short = parsed.held.len() <= 2 * MAX_HELD_ENTRIES;
        let is_sound = ascend && is_short && held.is_sorted_by(|one, next| one < next);
        is_sound.then_some(parsed).ok_or(WRONG)
    }

    pub fn to_bytes(&self) -> Bytes {
        let mut bytes = self.to_row().encode_to_vec();
        let check = check_of(&bytes);
        bytes.extend_from_slice(&check);
        bytes.into()
    }

    pub fn parse(bytes: &[u8]) -> Result<FeedToken, Malformed> {
        let (message, check) = bytes.split_last_chunk::<4>().ok_or(WRONG)?;
        if *check != check_of(message) {
            return Err(WRONG);
        }
        let token = row::FeedToken::decode(message).map_err(|_| WRONG)?;
        FeedToken::from_row(Some(&token))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;

    fn token(positions: &[(u16, u32, u64, u32)]) -> FeedToken {
        let mut token = FeedToken::default();
        for &(group, incarnation, index, ordinal) in positions {
            let position = FeedPosition {
                incarnation,
                index,
                ordinal,
            };
            token.set(GroupId(group), position);
        }
        token
    }

    /// Clients keep tokens, and other versions of minikv read them.
    #[test]
    fn token_encoding_is_stable() {
        let token = token(&[(2, 1, 0x1234, 5), (1, 1, 7, 0)]);
        let hex: String = token
            .to_bytes()
            .iter()
            .map(|b| format!("{b:02x}"))
            .collect();
        assert_eq!(hex, "0a060801100118070a090802100118b424200590b91bc9");
        assert_eq!(FeedToken::parse(&token.to_bytes()).unwrap(), token);
    }

    #[test]
    fn groups_added_after_a_token_start_at_the_beginning() {
        let known = token(&[(1, 1, 7, 2)]);
        assert_eq!(known.position(GroupId(1)).index, 7);
        assert_eq!(known.position(GroupId(2)), FeedPosition::default());
        let none = FeedToken::default();
        assert_eq!(FeedToken::parse(&none.to_bytes()).unwrap(), none);
    }

    #[test]
    fn readers_are_compared_in_every_group() {
        let reader = token(&[(1, 1, 7, 2), (2, 1, 9, 0)]);
        assert!(reader.reaches(&reader) && reader.reaches(&FeedToken::default()));
        assert!(reader.reaches(&token(&[(1, 1, 7, 1), (2, 1, 9, 0)])));
        assert!(!reader.reaches(&token(&[(1, 1, 1, 0), (2, 1, 9, 1)])));
        let other = token(&[(2, 1, 9, 1), (3, 1, 1, 0)]);
        assert!(!reader.reaches(&other) && !other.reaches(&reader));
    }

    /// A reader that must catch up from two tokens starts at the earlier position in every group.
    #[test]
    fn earlier_and_later_are_computed_per_group() {
        let one = token(&[(1, 1, 7, 0), (2, 1, 9, 3)]);
        let two = token(&[(1, 2, 3, 0), (2, 1, 9, 1), (3, 1, 5, 0)]);
        let earlier = token(&[(1, 1, 7, 0), (2, 1, 9, 1), (3, 0, 0, 0)]);
        let later = token(&[(1, 2, 3, 0), (2, 1, 9, 3), (3, 1, 5, 0)]);
        assert_eq!(
            (one.earlier(&two), two.earlier(&one)),
            (earlier.clone(), earlier)
        );
        assert_eq!((one.later(&two), two.later(&one)), (later.clone(), later));
    }

    proptest! {
        #[test]
        fn token_round_trips(
            positions in proptest::collection::vec(any::<(u16, u32, u64, u32)>(), 0..12),
        ) {
            let token = token(&positions);
            prop_assert_eq!(FeedToken::parse(&token.to_bytes()).unwrap(), token);
        }

        /// A truncated or corrupted token would skip changes or return the wrong ones.
        #[test]
        fn invalid_token_is_rejected(
            bytes in proptest::collection::vec(any::<u8>(), 0..60), at in any::<usize>(), with in 1u8..,
        ) {
            prop_assert!(FeedToken::parse(&bytes).is_err());
            let mut changed = token(&[(1, 1, 700, 0), (2, 1, 900, 1)]).to_bytes().to_vec();
            let at = at % changed.len();
            changed[at] ^= with;
            prop_assert!(FeedToken::parse(&changed).is_err());
            changed.truncate(at);
            prop_assert!(FeedToken::parse(&changed).is_err());
        }
    }
}
