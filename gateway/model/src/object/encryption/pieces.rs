//! Encrypted content: pieces that decrypt independently, so a range needs only its own pieces. Truncation and reordering
//! are detected.
//!
//! ```text
//!   plain    | 64 KiB        | 64 KiB        | rest  |
//!   sealed   | 64 KiB   | 16 | 64 KiB   | 16 | rest | 16 |
//!   nonce      0, more         1, more         2, last            (3 zero bytes, number (u64 BE), 1 for the last)
//! ```
//! Always true:
//! * only pieces with a valid tag are used;
//! * there is at least one piece, and only the last one is marked as last, so truncated content
//!   fails to decrypt;
//! * a key encrypts only one object or part (the caller ensures this), so no nonce repeats;
//! * only one piece and the input are held in memory.
//!
//! The number and the last-piece flag are in the nonce instead of the associated data, as in the
//! STREAM construction.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::{Buf, Bytes, BytesMut};
use ring::aead::{Aad, LessSafeKey, Nonce};

use super::keys::{DataKey, KeySalt};

/// Plaintext size of a piece. Smaller pieces make small ranges cheaper, but everything else more
/// expensive.
pub const PIECE: u64 = 64 << 10;
/// Bytes that encryption adds to a piece.
pub const TAG: u64 = 16;

/// Number of pieces for `plain` bytes of content.
fn pieces(plain: u64) -> u64 {
    plain.div_ceil(PIECE).max(1)
}

/// Encrypted length of `plain` bytes of content.
pub fn sealed_len(plain: u64) -> u64 {
    plain.saturating_add(TAG.saturating_mul(pieces(plain)))
}

/// The inverse of `sealed_len`. For a length that it never produces, returns the longest plaintext
/// that fits.
pub fn plain_len(sealed: u64) -> u64 {
    sealed.saturating_sub(TAG * sealed.div_ceil(PIECE + TAG).max(1))
}

pub(super) fn nonce(number: u64, last: bool) -> Nonce {
    let mut nonce = [0; 12];
    nonce[3..11].copy_from_slice(&number.to_be_bytes());
    nonce[11] = u8::from(last);
    Nonce::assume_unique_for_key(nonce)
}

/// A piece fails to decrypt because it was modified or the key is wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("cannot decrypt piece {number}: it was modified, or the key is wrong")]
pub struct DecryptError {
    /// Counted from 0 within the object or part.
    pub number: u64,
}

/// Encrypts one object or part.
pub struct Sealer {
    /// Boxed, because half a KiB of round keys would enlarge the `Future` of every write.
    key: Box<LessSafeKey>,
    number: u64,
    /// Encrypted pieces, then the plain bytes of the next one.
    buffer: BytesMut,
    /// Start of the plain bytes.
    open: usize,
}

impl Sealer {
    /// `key` must not be used to encrypt anything else.
    pub fn new(key: LessSafeKey) -> Sealer {
        Sealer {
            key: Box::new(key),
            number: 0,
            buffer: BytesMut::new(),
            open: 0,
        }
    }

    /// Allocates for the next `plain` bytes at once.
    pub fn reserve(&mut self, plain: usize) {
        self.buffer.reserve(sealed_len(plain as u64) as usize);
    }

    pub fn update(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let room = PIECE as usize - (self.buffer.len() - self.open);
            if room == 0 {
                // The piece is full, and it is not the last one because more bytes follow.
                self.seal(false);
                continue;
            }
            let (now, later) = bytes.split_at(room.min(bytes.len()));
            self.buffer.extend_from_slice(now);
            bytes = later;
        }
    }

    fn seal(&mut self, last: bool) {
        let tag = self.key.seal_in_place_separate_tag(
            nonce(self.number, last),
            Aad::empty(),
            &mut self.buffer[self.open..],
        );
        let tag = tag.expect("a piece is within AES-GCM's limit of 64 GiB");
        self.buffer.extend_from_slice(tag.as_ref());
        self.open = self.buffer.len();
        self.number += 1;
    }

    /// Encrypted pieces since the last call.
    pub fn take(&mut self) -> Bytes {
        let sealed = self.buffer.split_to(self.open);
        self.open = 0;
        sealed.freeze()
    }

    /// Returns the remaining bytes.
    pub fn finish(mut self) -> Bytes {
        self.seal(true);
        self.take()
    }

    /// Encrypts a whole buffer.
    pub fn seal_all(mut self, bytes: &[u8]) -> Bytes {
        self.reserve(bytes.len());
        self.update(bytes);
        self.finish()
    }
}

/// A run of content encrypted under one key: a whole object, or one part.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EncryptedStretch {
    /// Number and salt of a part.
    pub part: Option<(u32, KeySalt)>,
    /// Plain bytes.
    pub plain: u64,
}

impl EncryptedStretch {
    fn key(&self, data_key: &DataKey) -> LessSafeKey {
        match &self.part {
            None => data_key.of_object(),
            Some((number, salt)) => data_key.of_part(*number, salt),
        }
    }
}

/// The pieces of one stretch that a range needs.
struct PieceRange {
    stretch: EncryptedStretch,
    /// Plain bytes within the stretch.
    range: Range<u64>,
}

impl PieceRange {
    fn first_piece(&self) -> u64 {
        self.range.start / PIECE
    }

    /// The number of the last needed piece, plus one. Even an empty stretch has one piece.
    fn end_piece(&self) -> u64 {
        self.range.end.div_ceil(PIECE).max(self.first_piece() + 1)
    }

    /// The encrypted byte range within the stretch.
    fn sealed(&self) -> Range<u64> {
        let end = self.end_piece() * (PIECE + TAG);
        self.first_piece() * (PIECE + TAG)..end.min(sealed_len(self.stretch.plain))
    }
}

/// Decrypts a range of an object.
pub struct Opener {
    data_key: DataKey,
    wanted: VecDeque<PieceRange>,
    current: Option<Current>,
    buffer: BytesMut,
}

struct Current {
    key: LessSafeKey,
    /// The number of pieces in the whole stretch.
    of: u64,
    number: u64,
    end: u64,
    plain: u64,
    range: Range<u64>,
}

impl Opener {
    /// `range` is a range of plain bytes in the object that consists of `stretches`. Returns the
    /// encrypted byte range that the caller must read and push in order.
    pub fn new(
        data_key: DataKey,
        stretches: impl IntoIterator<Item = EncryptedStretch>,
        range: Range<u64>,
    ) -> (Range<u64>, Opener) {
        let mut wanted: VecDeque<PieceRange> = VecDeque::new();
        let (mut plain_at, mut sealed_at) = (0_u64, 0_u64);
        let (mut from, mut to) = (None, 0);
        for stretch in stretches {
            let end = plain_at.saturating_add(stretch.plain);
            // An empty stretch within the range has a piece that must be read, too.
            let touches = plain_at < range.end && (end > range.start || from.is_some());
            let sealed = sealed_len(stretch.plain);
            if touches {
                let within = range.start.max(plain_at) - plain_at..range.end.min(end) - plain_at;
                let next = PieceRange {
                    stretch,
                    range: within,
                };
                let on_disk = next.sealed();
                from.get_or_insert(sealed_at + on_disk.start);
                to = sealed_at + on_disk.end;
                wanted.push_back(next);
            }
            (plain_at, sealed_at) = (end, sealed_at.saturating_add(sealed));
        }
        let opener = Opener {
            data_key,
            wanted,
            current: None,
            buffer: BytesMut::new(),
        };
        (from.unwrap_or(0)..to, opener)
    }

    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// The next plain bytes. `None` if more input is needed or the range is complete.
    pub fn open_next(&mut self) -> Result<Option<Bytes>, DecryptError> {
        loop {
            let Some(piece) = self.piece()? else {
                return Ok(None);
            };
            if !piece.is_empty() {
                return Ok(Some(piece));
            }
        }
    }

    /// Whether the whole range has been returned.
    pub fn is_done(&self) -> bool {
        self.current.is_none() && self.wanted.is_empty()
    }

    fn piece(&mut self) -> Result<Option<Bytes>, DecryptError> {
        let current = match &mut self.current {
            Some(current) => current,
            None => {
                let Some(next) = self.wanted.pop_front() else {
                    return Ok(None);
                };
                self.current.insert(Current {
                    key: next.stretch.key(&self.data_key),
                    of: pieces(next.stretch.plain),
                    number: next.first_piece(),
                    end: next.end_piece(),
                    plain: next.stretch.plain,
                    range: next.range,
                })
            }
        };
        let number = current.number;
        let last = number + 1 == current.of;
        let begin = number * PIECE;
        let len = PIECE.min(current.plain - begin);
        if (self.buffer.len() as u64) < len + TAG {
            return Ok(None);
        }
        let mut piece = self.buffer.split_to((len + TAG) as usize);
        let opened = current
            .key
            .open_in_place(nonce(number, last), Aad::empty(), &mut piece);
        if opened.is_err() {
            return Err(DecryptError { number });
        }
        let from = current.range.start.max(begin) - begin;
        let to = (current.range.end - begin).min(len);
        current.number += 1;
        if current.number == current.end {
            self.current = None;
        }
        piece.truncate(to as usize);
        piece.advance(from.min(to) as usize);
        Ok(Some(piece.freeze()))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;
    use zeroize::Zeroizing;

    use super::*;

    fn data_key() -> DataKey {
        DataKey::of_random(Zeroizing::new([7; 32]))
    }

    fn noise(len: usize) -> Vec<u8> {
        (0..len).map(|at| (at * 31 % 251) as u8).collect()
    }

    fn whole(plain: usize) -> Vec<EncryptedStretch> {
        vec![EncryptedStretch {
            part: None,
            plain: plain as u64,
        }]
    }

    /// Decrypts a range, pushing `feed` bytes at a time.
    fn open(
        stretches: Vec<EncryptedStretch>,
        sealed: &[u8],
        range: Range<u64>,
        feed: usize,
    ) -> Result<Vec<u8>, DecryptError> {
        let (on_disk, mut opener) = Opener::new(data_key(), stretches, range);
        let mut out = Vec::new();
        for bytes in sealed[on_disk.start as usize..on_disk.end as usize].chunks(feed) {
            opener.push(bytes);
            while let Some(plain) = opener.open_next()? {
                out.extend_from_slice(&plain);
            }
        }
        Ok(out)
    }

    fn seal(bytes: &[u8]) -> Vec<u8> {
        Sealer::new(data_key().of_object()).seal_all(bytes).to_vec()
    }

    #[test]
    fn plain_and_sealed_lengths_convert_to_each_other() {
        let piece = PIECE as usize;
        for len in [
            0,
            1,
            15,
            16,
            17,
            piece - 1,
            piece,
            piece + 1,
            3 * piece,
            3 * piece + 5,
        ] {
            let sealed = seal(&noise(len));
            assert_eq!(sealed.len() as u64, sealed_len(len as u64), "{len}");
            assert_eq!(plain_len(sealed.len() as u64), len as u64, "{len}");
        }
        for limit in [65_536, 65_552, 131_072, 16] {
            let most = plain_len(limit);
            assert!(
                sealed_len(most) <= limit && sealed_len(most + 1) > limit,
                "{limit}"
            );
        }
    }

    /// No wrong byte is returned, whichever piece is modified, truncated, duplicated or moved.
    #[test]
    fn tampered_content_fails_to_decrypt() {
        let plain = noise(2 * PIECE as usize + 100);
        let sealed = seal(&plain);
        let all = 0..plain.len() as u64;
        assert_eq!(
            open(whole(plain.len()), &sealed, all.clone(), 1 << 20).unwrap(),
            plain
        );
        let step = (PIECE + TAG) as usize;
        for (number, at) in [
            (0, 0),
            (0, step - 1),
            (1, step),
            (1, 2 * step - 1),
            (2, 2 * step),
            (2, sealed.len() - 1),
        ] {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert_eq!(
                open(whole(plain.len()), &changed, all.clone(), 1 << 20),
                Err(DecryptError { number }),
                "byte {at}"
            );
        }
        // Swap two pieces.
        let mut moved = sealed.clone();
        moved[..2 * step].rotate_left(step);
        assert!(open(whole(plain.len()), &moved, all, 1 << 20).is_err());
        // Truncate at a piece boundary, with a matching length in the record.
        let cut = 2 * PIECE as usize;
        assert_eq!(
            open(whole(cut), &sealed[..2 * step], 0..cut as u64, 1 << 20),
            Err(DecryptError { number: 1 }),
            "the last piece was not sealed as the last"
        );
        // Append a piece.
        let more = [&sealed[..], &sealed[..step]].concat();
        assert!(open(whole(3 * PIECE as usize), &more, 0..3 * PIECE, 1 << 20).is_err());
    }

    #[test]
    fn identical_pieces_have_different_ciphertexts() {
        let sealed = seal(&vec![0; 3 * PIECE as usize]);
        let step = (PIECE + TAG) as usize;
        assert_ne!(sealed[..step], sealed[step..2 * step]);
        assert_ne!(sealed[step..2 * step], sealed[2 * step..]);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// Holds for any content, part and input sizes.
        #[test]
        fn every_range_decrypts_to_the_original_bytes(
            sizes in proptest::collection::vec(0_usize..200_000, 1..4),
            parts in any::<bool>(),
            (a, b) in (any::<prop::sample::Index>(), any::<prop::sample::Index>()),
            feed in 1_usize..200_000,
            written in 1_usize..200_000,
        ) {
            let sizes = if parts { sizes } else { sizes[..1].to_vec() };
            let plain = noise(sizes.iter().sum());
            let mut stretches = Vec::new();
            let (mut sealed, mut at) = (Vec::new(), 0);
            for (number, len) in sizes.iter().enumerate() {
                let part = parts.then_some((number as u32 + 1, [number as u8; 32]));
                let stretch = EncryptedStretch { part, plain: *len as u64 };
                let mut sealer = Sealer::new(stretch.key(&data_key()));
                for bytes in plain[at..at + len].chunks(written) {
                    sealer.update(bytes);
                    sealed.extend_from_slice(&sealer.take());
                }
                sealed.extend_from_slice(&sealer.finish());
                stretches.push(stretch);
                at += len;
            }
            let (a, b) = (a.index(plain.len() + 1), b.index(plain.len() + 1));
            let range = a.min(b)..a.max(b);
            prop_assume!(!range.is_empty());
            let opened = open(stretches, &sealed, range.start as u64..range.end as u64, feed);
            prop_assert_eq!(opened.unwrap(), &plain[range]);
        }
    }
}
