//! Keys for the bodies that MinIO's admin client encrypts with the secret of the caller.
//!
//! Always true: a derivation takes tens of milliseconds of CPU and, with Argon2id, 64 MiB. It is
//! therefore done only for callers with a valid signature, and never on the socket threads.

use std::num::NonZeroU32;

use argon2::{Algorithm, Argon2, Block, Params, Version};
use ring::pbkdf2;
use zeroize::Zeroizing;

pub type BodyKey = Zeroizing<[u8; 32]>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Derivation {
    Argon2id,
    /// Used by FIPS 140 builds.
    Pbkdf2,
}

impl Derivation {
    pub fn derive(self, secret: &str, salt: &[u8; 32]) -> BodyKey {
        let mut key = BodyKey::default();
        match self {
            Derivation::Argon2id => {
                let params = Params::new(64 << 10, 1, 4, Some(key.len()));
                let params = params.expect("the parameters are within Argon2's limits");
                let mut memory = vec![Block::default(); params.block_count()];
                let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
                let secret = secret.as_bytes();
                argon2
                    .hash_password_into_with_memory(secret, salt, &mut key[..], &mut memory)
                    .expect("the secret is shorter than 4 GiB");
            }
            Derivation::Pbkdf2 => {
                let rounds = NonZeroU32::new(8_192).expect("8192 is not zero");
                let hash = pbkdf2::PBKDF2_HMAC_SHA256;
                pbkdf2::derive(hash, rounds, salt, secret.as_bytes(), &mut key[..]);
            }
        }
        key
    }
}
