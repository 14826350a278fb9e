//! Checksums that a client sends with its bytes, and their verification.

use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use md5::{Digest, Md5};
use sha2::Sha256;

use super::Algorithm;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ChecksumError {
    #[error("The Content-MD5 you specified is not valid.")]
    BadMd5Text,
    #[error("Value for {0} header is invalid.")]
    BadText(&'static str),
    #[error("Expecting a single x-amz-checksum- header. Multiple checksum Types are not allowed.")]
    Several,
    #[error("The value specified in the x-amz-trailer header is not supported")]
    UnknownTrailer,
    #[error(
        "The request contained trailing data that was not well-formed or did not conform to our published schema."
    )]
    BadTrailer,
    #[error("The trailer {0} was declared in x-amz-trailer but was not sent.")]
    TrailerMissing(&'static str),
    #[error("The Content-MD5 you specified did not match what we received.")]
    Md5Differs,
    #[error("The {0} you specified did not match the calculated checksum.")]
    Differs(&'static str),
    #[error("The provided 'x-amz-content-sha256' header does not match what was computed.")]
    PayloadDiffers,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Claims {
    /// `Content-MD5`.
    pub md5: Option<[u8; 16]>,
    /// `x-amz-content-sha256`, when it is a hash.
    pub payload: Option<[u8; 32]>,
    /// One `x-amz-checksum-…` header.
    pub checksum: Option<(Algorithm, Vec<u8>)>,
    /// `x-amz-trailer` announces a value of this algorithm.
    pub trailer: Option<Algorithm>,
}

impl Claims {
    /// Parses the claims from a request's headers. `checksums` yields all of its checksum headers.
    pub fn parse<'a>(
        content_md5: Option<&str>,
        checksums: impl Iterator<Item = (Algorithm, &'a str)>,
        trailer: Option<&str>,
    ) -> Result<Claims, ChecksumError> {
        let md5 = match content_md5 {
            None => None,
            Some(text) => {
                let bytes = BASE64
                    .decode(text.trim())
                    .map_err(|_| ChecksumError::BadMd5Text)?;
                Some(<[u8; 16]>::try_from(bytes).map_err(|_| ChecksumError::BadMd5Text)?)
            }
        };
        let mut checksum = None;
        for (algorithm, text) in checksums {
            let value = algorithm
                .decode(text)
                .ok_or(ChecksumError::BadText(algorithm.header()))?;
            if checksum.replace((algorithm, value)).is_some() {
                return Err(ChecksumError::Several);
            }
        }
        let trailer = match trailer {
            None => None,
            Some(name) => {
                let name = name.trim().to_ascii_lowercase();
                Some(Algorithm::by_header(&name).ok_or(ChecksumError::UnknownTrailer)?)
            }
        };
        if trailer.is_some() && checksum.is_some() {
            return Err(ChecksumError::Several);
        }
        Ok(Claims {
            md5,
            payload: None,
            checksum,
            trailer,
        })
    }

    /// The algorithm that the client named, in a header or for the trailer.
    pub fn algorithm(&self) -> Option<Algorithm> {
        self.checksum
            .as_ref()
            .map(|(algorithm, _)| *algorithm)
            .or(self.trailer)
    }
}

/// Most signed requests have no body, so the hash of an empty one is computed only once.
fn sha256(bytes: &[u8]) -> [u8; 32] {
    static OF_EMPTY: LazyLock<[u8; 32]> = LazyLock::new(|| Sha256::digest([]).into());
    if bytes.is_empty() {
        return *OF_EMPTY;
    }
    Sha256::digest(bytes).into()
}

impl Claims {
    /// Verifies the claims against a complete body.
    pub fn verify(&self, bytes: &[u8], trailer: &[(String, String)]) -> Result<(), ChecksumError> {
        if self.payload.is_some_and(|claimed| sha256(bytes) != claimed) {
            return Err(ChecksumError::PayloadDiffers);
        }
        if self
            .md5
            .is_some_and(|claimed| <[u8; 16]>::from(Md5::digest(bytes)) != claimed)
        {
            return Err(ChecksumError::Md5Differs);
        }
        match self.value(trailer)? {
            Some((algorithm, value)) if algorithm.of(bytes) != value => {
                Err(ChecksumError::Differs(algorithm.name()))
            }
            _ => Ok(()),
        }
    }

    /// The claimed checksum, from the header or from the declared trailer.
    pub(super) fn value(
        &self,
        trailer: &[(String, String)],
    ) -> Result<Option<(Algorithm, Vec<u8>)>, ChecksumError> {
        let Some(algorithm) = self.trailer else {
            return if trailer.is_empty() {
                Ok(self.checksum.clone())
            } else {
                Err(ChecksumError::BadTrailer)
            };
        };
        if trailer.iter().any(|(name, _)| name != algorithm.header()) || trailer.len() > 1 {
            return Err(ChecksumError::BadTrailer);
        }
        let (_, text) = trailer
            .first()
            .ok_or(ChecksumError::TrailerMissing(algorithm.header()))?;
        let value = algorithm
            .decode(text)
            .ok_or(ChecksumError::BadText(algorithm.header()))?;
        Ok(Some((algorithm, value)))
    }
}
