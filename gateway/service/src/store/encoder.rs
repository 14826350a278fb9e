//! Encodes a body in one pass: hash -> compress -> encrypt.
//!
//! Always true: digests are computed over the plain bytes.
//!
//! Elsewhere: the MD5 (`md5`).

use bytes::Bytes;
use minikv_model::object::checksum::Hasher;
use minikv_model::object::compression::{Compression, Packer};
use minikv_model::object::encryption::pieces::Sealer;

pub(super) struct Encoder {
    pub hasher: Hasher,
    /// Boxed, because most bodies are not compressed.
    pub packer: Option<Box<Packer>>,
    pub sealer: Option<Sealer>,
}

/// The end of an encoded body.
pub(super) struct Encoded {
    pub hasher: Hasher,
    /// The last bytes to write.
    pub rest: Bytes,
    /// For the record of a compressed body.
    pub compression: Option<Compression>,
}

impl Encoder {
    /// Whether it only hashes.
    pub fn is_plain(&self) -> bool {
        self.packer.is_none() && self.sealer.is_none()
    }

    /// Takes the next bytes and returns the encoded bytes to write. Returns no bytes if it only
    /// hashes.
    pub fn encode(&mut self, bytes: &Bytes) -> Bytes {
        self.hasher.update_but_md5(bytes);
        if self.is_plain() {
            return Bytes::new();
        }
        let packed = match &mut self.packer {
            None => bytes.clone(),
            Some(packer) => {
                packer.update(bytes);
                packer.take()
            }
        };
        match &mut self.sealer {
            None => packed,
            Some(sealer) => {
                sealer.reserve(packed.len());
                sealer.update(&packed);
                sealer.take()
            }
        }
    }

    pub fn finish(self) -> Encoded {
        let (rest, compression) = match self.packer {
            None => (Bytes::new(), None),
            Some(packer) => {
                let (codec, plain) = (Some(packer.codec()), packer.plain());
                (packer.finish(), Some(Compression { codec, plain }))
            }
        };
        let rest = match self.sealer {
            None => rest,
            Some(mut sealer) => {
                sealer.update(&rest);
                sealer.finish()
            }
        };
        Encoded {
            hasher: self.hasher,
            rest,
            compression,
        }
    }
}
