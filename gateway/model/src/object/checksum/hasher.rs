//! Computes all checksums of a body in one pass.

use crc_fast::CrcAlgorithm;
use md5::{Digest, Md5};
use md5_many::Md5State;
use ring::digest::{Context, SHA256};
use sha1::Sha1;
use sha2::Sha512;
use xxhash_rust::xxh3::Xxh3Default;
use xxhash_rust::xxh64::Xxh64;

use super::{Algorithm, Checksum, ChecksumError, Claims};

pub enum RunningChecksum {
    /// `crc32fast` also has kernels for AVX2, which are twice as fast as those for SSE.
    Crc32(crc32fast::Hasher),
    /// Another CRC, with the length of its value in bytes.
    Crc(crc_fast::Digest, usize),
    Md5(Md5),
    Sha1(Sha1),
    /// Without SHA extensions, `ring` is much faster than `sha2`.
    Sha256(Context),
    Sha512(Sha512),
    XxHash64(Xxh64),
    // Boxed: its state is several times as large as the others.
    XxHash3(Box<Xxh3Default>),
    XxHash128(Box<Xxh3Default>),
}

impl RunningChecksum {
    pub fn new(algorithm: Algorithm) -> RunningChecksum {
        let crc = |crc| RunningChecksum::Crc(crc_fast::Digest::new(crc), algorithm.value_len());
        match algorithm {
            Algorithm::Crc32 => RunningChecksum::Crc32(crc32fast::Hasher::new()),
            Algorithm::Crc32c => crc(CrcAlgorithm::Crc32Iscsi),
            Algorithm::Crc64Nvme => crc(CrcAlgorithm::Crc64Nvme),
            Algorithm::Md5 => RunningChecksum::Md5(Md5::new()),
            Algorithm::Sha1 => RunningChecksum::Sha1(Sha1::new()),
            Algorithm::Sha256 => RunningChecksum::Sha256(Context::new(&SHA256)),
            Algorithm::Sha512 => RunningChecksum::Sha512(Sha512::new()),
            Algorithm::XxHash64 => RunningChecksum::XxHash64(Xxh64::new(0)),
            Algorithm::XxHash3 => RunningChecksum::XxHash3(Box::new(Xxh3Default::new())),
            Algorithm::XxHash128 => RunningChecksum::XxHash128(Box::new(Xxh3Default::new())),
        }
    }

    pub fn update(&mut self, bytes: &[u8]) {
        match self {
            RunningChecksum::Crc32(digest) => digest.update(bytes),
            RunningChecksum::Crc(digest, _) => digest.update(bytes),
            RunningChecksum::Md5(digest) => digest.update(bytes),
            RunningChecksum::Sha1(digest) => digest.update(bytes),
            RunningChecksum::Sha256(digest) => digest.update(bytes),
            RunningChecksum::Sha512(digest) => digest.update(bytes),
            RunningChecksum::XxHash64(digest) => digest.update(bytes),
            RunningChecksum::XxHash3(digest) | RunningChecksum::XxHash128(digest) => {
                digest.update(bytes)
            }
        }
    }

    /// Numbers are big-endian, as in S3.
    pub fn finish(self) -> Vec<u8> {
        match self {
            RunningChecksum::Crc32(digest) => digest.finalize().to_be_bytes().to_vec(),
            RunningChecksum::Crc(digest, len) => {
                digest.finalize().to_be_bytes()[8 - len..].to_vec()
            }
            RunningChecksum::Md5(digest) => digest.finalize().to_vec(),
            RunningChecksum::Sha1(digest) => digest.finalize().to_vec(),
            RunningChecksum::Sha256(digest) => digest.finish().as_ref().to_vec(),
            RunningChecksum::Sha512(digest) => digest.finalize().to_vec(),
            RunningChecksum::XxHash64(digest) => digest.digest().to_be_bytes().to_vec(),
            RunningChecksum::XxHash3(digest) => digest.digest().to_be_bytes().to_vec(),
            RunningChecksum::XxHash128(digest) => digest.digest128().to_be_bytes().to_vec(),
        }
    }
}

/// The checksums of a body, after all claims have been verified.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Digests {
    /// For the ETag.
    pub md5: [u8; 16],
    /// The checksum that is stored and returned.
    pub checksum: Checksum,
    /// The checksum that the part's upload requires, if it uses a different algorithm.
    pub extra: Option<Checksum>,
    /// Length of the body.
    pub len: u64,
}

pub struct Hasher {
    claims: Claims,
    /// For the ETag.
    md5: Md5State,
    /// The algorithm of the checksum that is stored and returned.
    main: Algorithm,
    extra: Option<Algorithm>,
    /// All algorithms that are needed besides MD5, each once.
    running: Vec<(Algorithm, RunningChecksum)>,
    len: u64,
}

impl Hasher {
    /// `fallback` is used if the client named no algorithm; `also` is computed in any case.
    pub fn new(claims: Claims, fallback: Algorithm, also: Option<Algorithm>) -> Hasher {
        let main = claims.algorithm().unwrap_or(fallback);
        let extra = also.filter(|also| *also != main);
        let signed = claims.payload.map(|_| Algorithm::Sha256);
        let mut running: Vec<(Algorithm, RunningChecksum)> = Vec::with_capacity(3);
        // SHA-256 goes first: it is slow enough to hide the wait for memory, which would stall a CRC.
        for needed in [signed, Some(main), extra].into_iter().flatten() {
            if needed != Algorithm::Md5 && running.iter().all(|(there, _)| *there != needed) {
                running.push((needed, RunningChecksum::new(needed)));
            }
        }
        Hasher {
            claims,
            md5: Md5State::new(),
            main,
            extra,
            running,
            len: 0,
        }
    }

    /// Whether all hashes except MD5 are about as fast as copying the bytes.
    pub fn is_quick(&self) -> bool {
        let mut all = self.running.iter();
        all.all(|(algorithm, _)| algorithm.crc().is_some())
    }

    /// Sets the MD5 of the whole body, which the caller has computed in parallel with other bodies.
    pub fn set_md5(&mut self, md5: Md5State) {
        self.md5 = md5;
    }

    pub fn update_but_md5(&mut self, bytes: &[u8]) {
        // Piece by piece, so that a piece is still in the first-level cache when the next algorithm reads it.
        for piece in bytes.chunks(16 << 10) {
            for (_, running) in &mut self.running {
                running.update(piece);
            }
        }
        self.len += bytes.len() as u64;
    }

    /// Verifies all claims. `trailer`: the checksum trailers that were sent.
    pub fn finish(self, trailer: &[(String, String)]) -> Result<Digests, ChecksumError> {
        assert_eq!(
            self.md5.bytes_hashed(),
            self.len,
            "the MD5 must cover the whole body"
        );
        let md5 = self.md5.finalize();
        self.finish_with_md5(md5, trailer)
    }

    /// Like `finish`, for a body whose MD5 is already known.
    pub fn finish_with_md5(
        self,
        md5: [u8; 16],
        trailer: &[(String, String)],
    ) -> Result<Digests, ChecksumError> {
        let mut sums = vec![Checksum::full(Algorithm::Md5, md5.to_vec())];
        for (algorithm, running) in self.running {
            sums.push(Checksum::full(algorithm, running.finish()));
        }
        let sum = |algorithm| {
            let found = sums.iter().find(|sum| sum.algorithm == algorithm);
            found.expect("every algorithm that is needed is running")
        };
        if let Some(payload) = self.claims.payload
            && sum(Algorithm::Sha256).value != payload
        {
            return Err(ChecksumError::PayloadDiffers);
        }
        if self.claims.md5.is_some_and(|claimed| claimed != md5) {
            return Err(ChecksumError::Md5Differs);
        }
        let checksum = sum(self.main).clone();
        if let Some((_, claimed)) = self.claims.value(trailer)?
            && claimed != checksum.value
        {
            return Err(ChecksumError::Differs(self.main.name()));
        }
        Ok(Digests {
            md5,
            checksum,
            extra: self.extra.map(|extra| sum(extra).clone()),
            len: self.len,
        })
    }
}
