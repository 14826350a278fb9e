//! Checksums of content: what a client claims, what is computed, and whether both are equal.
//!
//! ```text
//!   headers, trailer -> Claims --.
//!                                 >-- Hasher (one pass over the bytes) -- verify --> Digests
//!   body ------------------------'
//! ```
//! Always true:
//! * every version has one checksum: the client's algorithm, or CRC64NVME when it named none (as S3 does);
//! * a write is rejected unless every claim is verified and its declared trailer is present;
//! * bytes are hashed once for each algorithm, even if several claims use it (a signed payload hash and
//!   `x-amz-checksum-sha256` are the same SHA-256).

mod claims;
mod combine;
mod hasher;
mod simd_md5;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
pub use claims::{ChecksumError, Claims};
use crc_fast::CrcAlgorithm;
pub use hasher::{Digests, Hasher, RunningChecksum};
pub use simd_md5::{Lane, hash_together};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Algorithm {
    /// ISO-HDLC.
    Crc32,
    /// iSCSI, Castagnoli.
    Crc32c,
    Crc64Nvme,
    Sha1,
    Sha256,
    Sha512,
    /// Separate from `Content-MD5`, which is verified but not stored.
    Md5,
    /// XXH64.
    XxHash64,
    /// XXH3 with 64 bits.
    XxHash3,
    /// XXH3 with 128 bits.
    XxHash128,
}

impl Algorithm {
    pub const ALL: [Algorithm; 10] = [
        Algorithm::Crc32,
        Algorithm::Crc32c,
        Algorithm::Crc64Nvme,
        Algorithm::Sha1,
        Algorithm::Sha256,
        Algorithm::Sha512,
        Algorithm::Md5,
        Algorithm::XxHash64,
        Algorithm::XxHash3,
        Algorithm::XxHash128,
    ];

    /// As `x-amz-checksum-algorithm` and XML spell it.
    pub const fn name(self) -> &'static str {
        match self {
            Algorithm::Crc32 => "CRC32",
            Algorithm::Crc32c => "CRC32C",
            Algorithm::Crc64Nvme => "CRC64NVME",
            Algorithm::Sha1 => "SHA1",
            Algorithm::Sha256 => "SHA256",
            Algorithm::Sha512 => "SHA512",
            Algorithm::Md5 => "MD5",
            Algorithm::XxHash64 => "XXHASH64",
            Algorithm::XxHash3 => "XXHASH3",
            Algorithm::XxHash128 => "XXHASH128",
        }
    }

    /// The header (or trailer) that carries a value of it.
    pub const fn header(self) -> &'static str {
        match self {
            Algorithm::Crc32 => "x-amz-checksum-crc32",
            Algorithm::Crc32c => "x-amz-checksum-crc32c",
            Algorithm::Crc64Nvme => "x-amz-checksum-crc64nvme",
            Algorithm::Sha1 => "x-amz-checksum-sha1",
            Algorithm::Sha256 => "x-amz-checksum-sha256",
            Algorithm::Sha512 => "x-amz-checksum-sha512",
            Algorithm::Md5 => "x-amz-checksum-md5",
            Algorithm::XxHash64 => "x-amz-checksum-xxhash64",
            Algorithm::XxHash3 => "x-amz-checksum-xxhash3",
            Algorithm::XxHash128 => "x-amz-checksum-xxhash128",
        }
    }

    /// Looks up an algorithm by its name, ignoring case.
    pub fn by_name(name: &str) -> Option<Algorithm> {
        Algorithm::ALL
            .into_iter()
            .find(|a| a.name().eq_ignore_ascii_case(name))
    }

    /// By header name, lower-case.
    pub fn by_header(name: &str) -> Option<Algorithm> {
        Algorithm::ALL.into_iter().find(|a| a.header() == name)
    }

    /// Length of a checksum in bytes.
    pub const fn value_len(self) -> usize {
        match self {
            Algorithm::Crc32 | Algorithm::Crc32c => 4,
            Algorithm::Crc64Nvme | Algorithm::XxHash64 | Algorithm::XxHash3 => 8,
            Algorithm::Md5 | Algorithm::XxHash128 => 16,
            Algorithm::Sha1 => 20,
            Algorithm::Sha256 => 32,
            Algorithm::Sha512 => 64,
        }
    }

    /// The default checksum type, for a multipart upload that specifies only the algorithm.
    pub const fn default_kind(self) -> ChecksumKind {
        match self {
            Algorithm::Crc64Nvme => ChecksumKind::FullObject,
            _ => ChecksumKind::Composite,
        }
    }

    /// Whether S3 allows this algorithm with this checksum type. Only CRCs of parts can be combined
    /// into a full-object checksum, and CRC64NVME is always full-object.
    pub const fn allows(self, kind: ChecksumKind) -> bool {
        match kind {
            ChecksumKind::FullObject => self.crc().is_some(),
            ChecksumKind::Composite => !matches!(self, Algorithm::Crc64Nvme),
        }
    }

    const fn crc(self) -> Option<CrcAlgorithm> {
        match self {
            Algorithm::Crc32 => Some(CrcAlgorithm::Crc32IsoHdlc),
            Algorithm::Crc32c => Some(CrcAlgorithm::Crc32Iscsi),
            Algorithm::Crc64Nvme => Some(CrcAlgorithm::Crc64Nvme),
            _ => None,
        }
    }

    /// The checksum of `bytes`.
    pub fn of(self, bytes: &[u8]) -> Vec<u8> {
        let mut running = RunningChecksum::new(self);
        running.update(bytes);
        running.finish()
    }

    fn decode(self, text: &str) -> Option<Vec<u8>> {
        BASE64
            .decode(text.trim())
            .ok()
            .filter(|value| value.len() == self.value_len())
    }
}

/// What a checksum of a multipart object covers.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ChecksumKind {
    /// The bytes.
    FullObject,
    /// The checksums of the parts; written with `-N`.
    Composite,
}

impl ChecksumKind {
    /// As `x-amz-checksum-type` spells it.
    pub const fn name(self) -> &'static str {
        match self {
            ChecksumKind::FullObject => "FULL_OBJECT",
            ChecksumKind::Composite => "COMPOSITE",
        }
    }

    /// Looks up a type by its name, ignoring case.
    pub fn by_name(name: &str) -> Option<ChecksumKind> {
        [ChecksumKind::FullObject, ChecksumKind::Composite]
            .into_iter()
            .find(|kind| kind.name().eq_ignore_ascii_case(name))
    }
}

/// The checksum of a version or part.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Checksum {
    pub algorithm: Algorithm,
    pub kind: ChecksumKind,
    /// Its bytes, `algorithm.value_len()` of them.
    pub value: Vec<u8>,
    /// Number of parts of a composite one; 0 otherwise.
    pub parts: u32,
}

impl Checksum {
    pub fn full(algorithm: Algorithm, value: Vec<u8>) -> Checksum {
        Checksum {
            algorithm,
            kind: ChecksumKind::FullObject,
            value,
            parts: 0,
        }
    }

    /// As headers and XML carry it: base64, and `-N` when composite.
    pub fn text(&self) -> String {
        let mut text = BASE64.encode(&self.value);
        if self.kind == ChecksumKind::Composite {
            text.push_str(&format!("-{}", self.parts));
        }
        text
    }
}

/// Combines the checksums of parts, each with the part's length.
///
/// Returns `None` if S3 does not allow this `algorithm` with this `kind`, or if a part's checksum
/// has the wrong length.
pub fn of_parts(
    algorithm: Algorithm,
    kind: ChecksumKind,
    parts: &[(&[u8], u64)],
) -> Option<Checksum> {
    if !algorithm.allows(kind)
        || parts
            .iter()
            .any(|(value, _)| value.len() != algorithm.value_len())
    {
        return None;
    }
    match kind {
        ChecksumKind::Composite => {
            let mut running = RunningChecksum::new(algorithm);
            parts.iter().for_each(|(value, _)| running.update(value));
            Some(Checksum {
                algorithm,
                kind,
                value: running.finish(),
                parts: u32::try_from(parts.len()).ok()?,
            })
        }
        ChecksumKind::FullObject => {
            let crc = combine::CrcPolynomial::new(algorithm)?;
            let number = |value: &[u8]| {
                value
                    .iter()
                    .fold(0_u64, |n, byte| n << 8 | u64::from(*byte))
            };
            let (first, rest) = parts.split_first()?;
            let whole = rest.iter().fold(number(first.0), |so_far, (value, len)| {
                crc.combine(so_far, number(value), *len)
            });
            Some(Checksum::full(
                algorithm,
                whole.to_be_bytes()[8 - algorithm.value_len()..].to_vec(),
            ))
        }
    }
}

#[cfg(test)]
mod tests;
