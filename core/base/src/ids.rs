//! Typed ids, so that the compiler finds mixed-up numbers.
//!
//! Encodings are big-endian, so that bytes sort like numbers.

use std::fmt;

/// One Raft group. Group 0 is the directory; groups 1 and up hold shards.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct GroupId(pub u16);

impl GroupId {
    /// The group that stores nodes, the shard map, tenants, users, keys, policies and bucket state.
    /// It stores no objects.
    pub const DIRECTORY: GroupId = GroupId(0);
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "g{}", self.0)
    }
}

/// A node of the cluster; never reused.
///
/// A gateway stores nothing, so the directory does not list it. Its ID has the highest bit set,
/// unlike that of any other node:
///
/// ```text
///   1 | number of the token that admitted it, 20 bits | from its key, 43 bits
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct NodeId(pub u64);

impl NodeId {
    const GATEWAY: u64 = 1 << 63;
    const KEY_BITS: u32 = 43;
    /// The maximum number of gateway tokens that a cluster can issue.
    pub const MAX_GATEWAY_TOKENS: u32 = 1 << 20;

    /// The ID of a gateway. `key` is the SHA-256 of the gateway's public key.
    pub fn of_gateway(token: u32, key: &[u8; 32]) -> NodeId {
        let [a, b, c, d, e, f, g, h, ..] = *key;
        let key = u64::from_be_bytes([a, b, c, d, e, f, g, h]) >> (64 - Self::KEY_BITS);
        let token = u64::from(token % Self::MAX_GATEWAY_TOKENS) << Self::KEY_BITS;
        NodeId(Self::GATEWAY | token | key)
    }

    pub fn is_gateway(self) -> bool {
        self.0 & Self::GATEWAY != 0
    }

    /// The number of the token that admitted this gateway.
    pub fn gateway_token(self) -> u32 {
        ((self.0 & !Self::GATEWAY) >> Self::KEY_BITS) as u32
    }
}

/// Identifies a bucket. IDs start at 1. A new bucket gets a new ID, even if a deleted one had the
/// same name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct BucketId(pub u64);

/// Identifies a tenant. The tenant `default` has ID 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct TenantId(pub u64);

/// One of the 256 virtual shards.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct VShard(pub u8);

impl VShard {
    /// The number of virtual shards. Part of the format.
    pub const COUNT: usize = 256;

    /// The vshard of a key: `xxh3_64(bucket id (u64 LE) ‖ key) mod 256`, seed 0. Part of the format.
    pub fn of(bucket: BucketId, key: &[u8]) -> VShard {
        // Setting up the streaming hasher costs more than hashing a short key.
        let mut buffer = [0; 128];
        let hash = if let Some(input) = buffer.get_mut(..8 + key.len()) {
            input[..8].copy_from_slice(&bucket.0.to_le_bytes());
            input[8..].copy_from_slice(key);
            xxhash_rust::xxh3::xxh3_64(input)
        } else {
            let mut hasher = xxhash_rust::xxh3::Xxh3::new();
            hasher.update(&bucket.0.to_le_bytes());
            hasher.update(key);
            hasher.digest()
        };
        VShard((hash % Self::COUNT as u64) as u8)
    }
}

/// The committed entry that opened a stage. Never reused, because a committed index is unique within an incarnation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct StageId {
    pub group: GroupId,
    /// The group's incarnation. `recover --accept-loss` increments it, because a lost index is then
    /// committed a second time.
    pub incarnation: u32,
    pub index: u64,
}

impl fmt::Display for StageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "stage {}/{}/{}",
            self.group, self.incarnation, self.index
        )
    }
}

/// The committed entry that opened a pack. Like a stage ID, it is never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct PackId(pub StageId);

impl fmt::Display for PackId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PackId(at) = self;
        write!(f, "pack {}/{}/{}", at.group, at.incarnation, at.index)
    }
}

/// The random number in a drive's label. Never 0.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct DriveId(pub u64);

/// An immutable piece, up to 4 MiB, of one object version or part.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ChunkId {
    /// The object's shard.
    pub vshard: VShard,
    pub stage: StageId,
    /// Number within the stage, from 0.
    pub ordinal: u32,
}

/// The entry whose payload holds the data of an inline object.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct PayloadId {
    pub group: GroupId,
    pub index: u64,
    /// Needed because a truncated entry may have had the same index.
    pub term: u64,
}

/// Identifies a transaction over several groups by the session and sequence of its `pending`
/// command in the coordinator's group.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct TxnId {
    /// The group that has the transaction's record.
    pub coordinator: GroupId,
    pub session: u64,
    pub sequence: u64,
}

impl fmt::Display for TxnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "txn {}/{}/{}",
            self.coordinator, self.session, self.sequence
        )
    }
}

/// Identifies a version. It is derived from the shard's sequence number when an entry is applied.
/// Clients see 32 lowercase hex digits.
///
/// It contains the sequence, the shard and 56 check bits, scrambled by a fixed bijection. IDs
/// therefore do not reveal how busy a store is, the sequence can be recovered without a lookup, and
/// made-up IDs are detected.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct VersionId(pub u128);

impl VersionId {
    /// The id of the version that was written at `seq` of `vshard`.
    pub fn seal(vshard: VShard, seq: u64) -> VersionId {
        let check = u128::from(check_bits(seq, u64::from(vshard.0)) >> 8);
        VersionId(scramble(
            (u128::from(seq) << 64) | (u128::from(vshard.0) << 56) | check,
        ))
    }

    /// The sequence, if this ID was issued for a key of `vshard`.
    pub fn open(self, vshard: VShard) -> Option<u64> {
        let seq = self.seq();
        (VersionId::seal(vshard, seq) == self).then_some(seq)
    }

    /// The sequence of an ID that is known to be valid.
    pub fn seq(self) -> u64 {
        (unscramble(self.0) >> 64) as u64
    }

    pub fn parse(text: &str) -> Option<VersionId> {
        parse_hex(text).map(VersionId)
    }
}

impl fmt::Display for VersionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// Identifies a multipart upload. Like a stage ID, it refers to the entry that created the upload.
/// Clients see 32 lowercase hex digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct UploadId(pub u128);

impl UploadId {
    /// The ID of an upload. `created` identifies the entry that created the upload.
    pub fn seal(created: StageId) -> UploadId {
        UploadId(scramble(u128::from_be_bytes(Self::name(created))))
    }

    /// The name under which rows store the upload: incarnation, index, group, check bits. The
    /// uploads of a key therefore sort in creation order. Returns `None` for an invalid ID.
    pub fn open(self) -> Option<[u8; 16]> {
        let name = unscramble(self.0).to_be_bytes();
        let created = Self::created(name);
        (Self::name(created) == name).then_some(name)
    }

    /// The group that created the upload, or `None` for an invalid ID.
    pub fn group(self) -> Option<GroupId> {
        Some(Self::created(self.open()?).group)
    }

    /// The ID of the upload that rows store under `name`.
    pub fn of_name(name: [u8; 16]) -> UploadId {
        UploadId(scramble(u128::from_be_bytes(name)))
    }

    pub fn parse(text: &str) -> Option<UploadId> {
        parse_hex(text).map(UploadId)
    }

    fn name(created: StageId) -> [u8; 16] {
        let check = check_bits(
            created.index,
            (u64::from(created.incarnation) << 16) | u64::from(created.group.0),
        ) >> 48;
        let mut name = [0; 16];
        name[..4].copy_from_slice(&created.incarnation.to_be_bytes());
        name[4..12].copy_from_slice(&created.index.to_be_bytes());
        name[12..14].copy_from_slice(&created.group.0.to_be_bytes());
        name[14..].copy_from_slice(&(check as u16).to_be_bytes());
        name
    }

    fn created(name: [u8; 16]) -> StageId {
        let number = u128::from_be_bytes(name);
        StageId {
            incarnation: (number >> 96) as u32,
            index: (number >> 32) as u64,
            group: GroupId((number >> 16) as u16),
        }
    }
}

impl fmt::Display for UploadId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// Exactly 32 lower-case hex digits.
fn parse_hex(text: &str) -> Option<u128> {
    let digits = text.len() == 32 && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
    digits
        .then(|| u128::from_str_radix(text, 16).ok())
        .flatten()
}

fn check_bits(number: u64, with: u64) -> u64 {
    xxhash_rust::xxh3::xxh3_64_with_seed(&number.to_be_bytes(), with ^ ROUNDS[0])
}

/// Round constants of the scrambling: digits of pi. Part of the format.
const ROUNDS: [u64; 4] = [
    0x243f_6a88_85a3_08d3,
    0x1319_8a2e_0370_7344,
    0xa409_3822_299f_31d0,
    0x082e_fa98_ec4e_6c89,
];

/// Four Feistel rounds: a bijection whatever the round function is.
fn scramble(plain: u128) -> u128 {
    let (mut left, mut right) = ((plain >> 64) as u64, plain as u64);
    for key in ROUNDS {
        (left, right) = (
            right,
            left ^ xxhash_rust::xxh3::xxh3_64_with_seed(&right.to_be_bytes(), key),
        );
    }
    (u128::from(left) << 64) | u128::from(right)
}

fn unscramble(opaque: u128) -> u128 {
    let (mut left, mut right) = ((opaque >> 64) as u64, opaque as u64);
    for key in ROUNDS.into_iter().rev() {
        (left, right) = (
            right ^ xxhash_rust::xxh3::xxh3_64_with_seed(&left.to_be_bytes(), key),
            left,
        );
    }
    (u128::from(left) << 64) | u128::from(right)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn short_and_long_keys_are_hashed_alike() {
        let mut stored = xxhash_rust::xxh3::Xxh3::new();
        stored.update(&7u64.to_le_bytes());
        let mut key = Vec::new();
        for byte in 0..=255 {
            assert_eq!(VShard::of(BucketId(7), &key), VShard(stored.digest() as u8));
            key.push(byte);
            stored.update(&[byte]);
        }
    }

    /// The next version must find the keys that this one has written.
    #[test]
    fn vshard_of_a_key_never_changes() {
        let bytes = [&1u64.to_le_bytes()[..], b"hello"].concat();
        assert_eq!(u64::from(HELLO), xxhash_rust::xxh3::xxh3_64(&bytes) % 256);
        assert_eq!(VShard::of(BucketId(1), b"hello"), VShard(HELLO));
        assert_eq!(VShard::of(BucketId(7), b"photos/2026/cat.jpg"), VShard(CAT));
    }
    const HELLO: u8 = 227;
    const CAT: u8 = 207;

    /// A client keeps version and upload ids for years.
    #[test]
    fn client_visible_ids_are_stable() {
        assert_eq!(
            VersionId::seal(VShard(7), 42).to_string(),
            "ae5dba84fd09c071c93a7a4d11c12b8e"
        );
        assert_eq!(
            UploadId::seal(StageId {
                group: GroupId(3),
                incarnation: 1,
                index: 99
            })
            .to_string(),
            "f874a4bf280a4dd96ac2f2664d047e7f"
        );
    }

    #[test]
    fn made_up_id_is_detected() {
        for seq in [0, 1, 42, u64::MAX] {
            let id = VersionId::seal(VShard(7), seq);
            assert_eq!(id.open(VShard(7)), Some(seq));
            assert_eq!(id.open(VShard(8)), None, "another vshard's");
            assert_eq!(VersionId(id.0 ^ 1).open(VShard(7)), None);
            assert_eq!(VersionId::parse(&id.to_string()), Some(id));
        }
        let upload = UploadId::seal(StageId {
            group: GroupId(3),
            incarnation: 1,
            index: 99,
        });
        assert_eq!(upload.open().map(UploadId::of_name), Some(upload));
        assert_eq!(upload.group(), Some(GroupId(3)));
        assert_eq!(UploadId(upload.0 ^ (1 << 77)).open(), None);
        assert_eq!(UploadId::parse("+0000000000000000000000000000001"), None);
        assert_eq!(UploadId::parse(&upload.to_string().to_uppercase()), None);
    }

    /// The uploads of a key are listed in the order of their creation.
    #[test]
    fn names_of_uploads_sort_by_age() {
        let name = |index| {
            UploadId::seal(StageId {
                group: GroupId(3),
                incarnation: 1,
                index,
            })
            .open()
            .unwrap()
        };
        assert!(name(9) < name(10) && name(255) < name(256));
    }
}
