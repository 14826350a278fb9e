//! Encryption keys and key wrapping.
//!
//! ```text
//!   wrapped = salt (32) | AES-256-GCM(data key) (32 + 16)
//!             key: HKDF-SHA256(guard key, salt, "minikv wrap 1"), nonce 0, bound to the object
//! ```
//! Always true:
//! * a master key or customer key never encrypts anything directly. Each data key is wrapped with a
//!   key derived from the master or customer key and a random salt. The number of objects per key
//!   is therefore unlimited (random 96-bit nonces would limit it to 2^32);
//! * keys are wiped from memory on drop, and never printed. (`ring` does not wipe the round keys
//!   that it derives.)

mod protection;

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use md5::{Digest, Md5};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::hmac;
use sha2::Sha256;
use subtle::ConstantTimeEq;
use zeroize::{Zeroize, Zeroizing};

use crate::object::etag::hex;

/// Random salt for key derivation.
pub type KeySalt = [u8; 32];

const WRAPPED: usize = 32 + 32 + 16;
const WRAP_PURPOSE: &[u8] = b"minikv wrap 1";

/// Decryption with this key failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the key cannot decrypt it")]
pub struct KeyError;

#[derive(Clone)]
struct Secret(Zeroizing<[u8; 32]>);

impl PartialEq for Secret {
    fn eq(&self, other: &Secret) -> bool {
        self.0.ct_eq(other.0.as_slice()).into()
    }
}

impl Eq for Secret {}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

impl Secret {
    fn of_slice(bytes: &[u8]) -> Option<Secret> {
        let mut key = Zeroizing::new([0; 32]);
        if bytes.len() != key.len() {
            return None;
        }
        key.copy_from_slice(bytes);
        Some(Secret(key))
    }

    fn derive(&self, salt: &KeySalt, purpose: &[&[u8]]) -> LessSafeKey {
        let root = Salt::new(HKDF_SHA256, salt).extract(self.0.as_slice());
        let derived = root.expand(purpose, &AES_256_GCM);
        LessSafeKey::new(UnboundKey::from(
            derived.expect("32 bytes are within HKDF-SHA256's limit of 8160"),
        ))
    }
}

/// Encrypts the bytes of an object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DataKey(Secret);

impl DataKey {
    pub fn of_random(bytes: Zeroizing<[u8; 32]>) -> DataKey {
        DataKey(Secret(bytes))
    }

    /// The key for a single-part object. A data key encrypts only one object's content.
    pub fn of_object(&self) -> LessSafeKey {
        let key = UnboundKey::new(&AES_256_GCM, self.0.0.as_slice());
        LessSafeKey::new(key.expect("a data key has the 32 bytes that AES-256 requires"))
    }

    /// The key of one attempt to upload a part: each attempt has a new salt.
    pub fn of_part(&self, number: u32, salt: &KeySalt) -> LessSafeKey {
        self.0
            .derive(salt, &[b"minikv part 1", &number.to_be_bytes()])
    }
}

/// Id of a master key: the first bytes of its hash.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct MasterKeyId(pub [u8; 8]);

impl fmt::Display for MasterKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&self.0))
    }
}

/// A key in the key ring.
#[derive(Clone, PartialEq, Eq)]
pub struct MasterKey {
    secret: Secret,
    id: MasterKeyId,
}

impl fmt::Debug for MasterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MasterKey({})", self.id)
    }
}

impl MasterKey {
    pub fn of_random(bytes: Zeroizing<[u8; 32]>) -> MasterKey {
        let mut hash = Sha256::new();
        hash.update(b"minikv master key id 1");
        hash.update(bytes.as_slice());
        let mut id = [0; 8];
        id.copy_from_slice(&hash.finalize()[..8]);
        MasterKey {
            secret: Secret(bytes),
            id: MasterKeyId(id),
        }
    }

    /// From the base64 of 32 bytes.
    pub fn parse(text: &str) -> Option<MasterKey> {
        let bytes = Zeroizing::new(BASE64.decode(text).ok()?);
        Some(MasterKey::of_random(Secret::of_slice(&bytes)?.0))
    }

    pub fn text(&self) -> Zeroizing<String> {
        Zeroizing::new(BASE64.encode(self.secret.0.as_slice()))
    }

    /// The ID stored in records.
    pub fn id(&self) -> MasterKeyId {
        self.id
    }

    /// Derives a key that is used only for signing. `purpose` must start with a label that no other
    /// use of the master key has.
    pub fn signing_key(&self, purpose: &[&[u8]]) -> hmac::Key {
        let root = Salt::new(HKDF_SHA256, &[]).extract(self.secret.0.as_slice());
        let derived = root.expand(purpose, hmac::HMAC_SHA256);
        hmac::Key::from(derived.expect("32 bytes are within HKDF-SHA256's limit of 8160"))
    }
}

/// A client's key for SSE-C. Kept only during its request.
#[derive(Clone, PartialEq, Eq)]
pub struct CustomerKey {
    secret: Secret,
    md5: [u8; 16],
}

impl fmt::Debug for CustomerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CustomerKey(***)")
    }
}

/// Why the SSE-C headers are rejected. The messages are S3's.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CustomerKeyError {
    #[error(
        "Requests specifying Server Side Encryption with Customer provided keys must provide a valid encryption algorithm."
    )]
    NoAlgorithm,
    #[error("The encryption request you specified is not valid. The valid value is AES256.")]
    Algorithm,
    #[error(
        "Requests specifying Server Side Encryption with Customer provided keys must provide an appropriate secret key."
    )]
    NoKey,
    #[error("The secret key was invalid for the specified algorithm.")]
    Key,
    #[error(
        "Requests specifying Server Side Encryption with Customer provided keys must provide the client calculated MD5 of the secret key."
    )]
    NoMd5,
    #[error("The calculated MD5 hash of the key did not match the hash that was provided.")]
    Md5,
}

impl CustomerKey {
    /// Parses the three SSE-C headers. `None` if all are absent.
    pub fn parse(
        algorithm: Option<&str>,
        key: Option<&str>,
        md5: Option<&str>,
    ) -> Result<Option<CustomerKey>, CustomerKeyError> {
        if (algorithm, key, md5) == (None, None, None) {
            return Ok(None);
        }
        match algorithm {
            Some("AES256") => {}
            Some(_) => return Err(CustomerKeyError::Algorithm),
            None => return Err(CustomerKeyError::NoAlgorithm),
        }
        let key = key.ok_or(CustomerKeyError::NoKey)?;
        let md5 = md5.ok_or(CustomerKeyError::NoMd5)?;
        let bytes = Zeroizing::new(BASE64.decode(key).map_err(|_| CustomerKeyError::Key)?);
        let secret = Secret::of_slice(&bytes).ok_or(CustomerKeyError::Key)?;
        let computed = <[u8; 16]>::from(Md5::digest(bytes.as_slice()));
        if BASE64.decode(md5).ok().as_deref() != Some(computed.as_slice()) {
            return Err(CustomerKeyError::Md5);
        }
        Ok(Some(CustomerKey {
            secret,
            md5: computed,
        }))
    }

    /// The key's MD5 in base64, for responses.
    #[cfg(test)]
    pub(crate) fn md5_text(&self) -> String {
        BASE64.encode(self.md5)
    }
}

/// A key that wraps data keys.
#[derive(Clone, Copy)]
pub enum GuardKey<'a> {
    /// A key from the key ring.
    Master(&'a MasterKey),
    Customer(&'a CustomerKey),
}

impl GuardKey<'_> {
    fn secret(&self) -> &Secret {
        match self {
            GuardKey::Master(key) => &key.secret,
            GuardKey::Customer(key) => &key.secret,
        }
    }

    fn wrapping(&self, salt: &KeySalt) -> LessSafeKey {
        self.secret().derive(salt, &[WRAP_PURPOSE])
    }

    /// Wraps a data key. `salt`: random, used once.
    pub fn wrap(&self, data_key: &DataKey, salt: &KeySalt, binding: &[u8]) -> Wrapped {
        let mut wrapped = [0; WRAPPED];
        wrapped[..32].copy_from_slice(salt);
        wrapped[32..64].copy_from_slice(data_key.0.0.as_slice());
        let tag = self.wrapping(salt).seal_in_place_separate_tag(
            zero(),
            Aad::from(binding),
            &mut wrapped[32..64],
        );
        let tag = tag.expect("32 bytes are within AES-GCM's limit");
        wrapped[64..].copy_from_slice(tag.as_ref());
        Wrapped(wrapped)
    }

    /// Unwraps a data key. `binding` must be the same as in `wrap`.
    pub fn unwrap(&self, wrapped: &Wrapped, binding: &[u8]) -> Result<DataKey, KeyError> {
        let mut salt = [0; 32];
        salt.copy_from_slice(&wrapped.0[..32]);
        wrapped.open(&self.wrapping(&salt), binding)
    }
}

fn zero() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

/// A wrapped data key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Wrapped([u8; WRAPPED]);

impl fmt::Debug for Wrapped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex(&self.0))
    }
}

impl Wrapped {
    fn open(&self, wrapping: &LessSafeKey, binding: &[u8]) -> Result<DataKey, KeyError> {
        let mut sealed = [0; WRAPPED - 32];
        sealed.copy_from_slice(&self.0[32..]);
        let opened = wrapping.open_in_place(zero(), Aad::from(binding), &mut sealed[..]);
        let key = opened
            .ok()
            .and_then(|bytes| Secret::of_slice(bytes))
            .map(DataKey)
            .ok_or(KeyError);
        sealed.zeroize();
        key
    }

    /// Its 80 bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// From 80 bytes.
    pub fn of_bytes(bytes: &[u8]) -> Option<Wrapped> {
        bytes.try_into().ok().map(Wrapped)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn master(fill: u8) -> MasterKey {
        MasterKey::of_random(Zeroizing::new([fill; 32]))
    }

    #[test]
    fn data_key_unwraps_only_with_its_key_and_object() {
        let (key, other) = (master(1), master(2));
        let data = DataKey::of_random(Zeroizing::new([3; 32]));
        let wrapped = GuardKey::Master(&key).wrap(&data, &[4; 32], b"object");
        assert_eq!(
            GuardKey::Master(&key).unwrap(&wrapped, b"object"),
            Ok(data.clone())
        );
        assert_eq!(
            GuardKey::Master(&other).unwrap(&wrapped, b"object"),
            Err(KeyError)
        );
        assert_eq!(
            GuardKey::Master(&key).unwrap(&wrapped, b"another"),
            Err(KeyError)
        );
        for at in 0..WRAPPED {
            let mut changed = wrapped;
            changed.0[at] ^= 1;
            assert_eq!(
                GuardKey::Master(&key).unwrap(&changed, b"object"),
                Err(KeyError),
                "byte {at}"
            );
        }
        assert!(
            !wrapped.0.windows(32).any(|window| window == [3; 32]),
            "the wrapped key must not contain the data key"
        );
    }

    /// A multipart pitfall: a part that is uploaded again must not be encrypted with the same key
    /// and nonces.
    #[test]
    fn every_upload_attempt_of_a_part_has_its_own_key() {
        let data = DataKey::of_random(Zeroizing::new([3; 32]));
        let seal = |key: LessSafeKey| {
            let mut bytes = *b"the same bytes";
            let _ = key
                .seal_in_place_separate_tag(zero(), Aad::empty(), &mut bytes)
                .unwrap();
            bytes
        };
        let all = [
            seal(data.of_object()),
            seal(data.of_part(1, &[0; 32])),
            seal(data.of_part(1, &[1; 32])),
            seal(data.of_part(2, &[0; 32])),
        ];
        for (at, one) in all.iter().enumerate() {
            assert!(all[at + 1..].iter().all(|other| other != one), "{at}");
        }
        assert_eq!(
            seal(data.of_part(1, &[0; 32])),
            all[1],
            "the same number and salt derive the same key"
        );
    }

    #[test]
    fn debug_output_hides_keys() {
        let key = master(0x41);
        let customer = CustomerKey {
            secret: key.secret.clone(),
            md5: [0; 16],
        };
        let shown = format!(
            "{key:?} {customer:?} {:?}",
            DataKey::of_random(Zeroizing::new([0x41; 32]))
        );
        assert!(!shown.contains("AAAA") && !shown.contains("65") && !shown.contains("4141"));
        assert_eq!(MasterKey::parse(&key.text()), Some(key));
        assert_eq!(MasterKey::parse("AAAA"), None);
    }

    #[test]
    fn customer_key_requires_a_matching_md5() {
        let key = BASE64.encode([5; 32]);
        let md5 = BASE64.encode(Md5::digest([5; 32]));
        let parse = |algorithm, key, md5| CustomerKey::parse(algorithm, key, md5);
        assert_eq!(parse(None, None, None), Ok(None));
        let good = parse(Some("AES256"), Some(&key), Some(&md5))
            .unwrap()
            .unwrap();
        assert_eq!(good.md5_text(), md5);
        for (algorithm, key, md5, error) in [
            (
                None,
                Some(&*key),
                Some(&*md5),
                CustomerKeyError::NoAlgorithm,
            ),
            (
                Some("aes256"),
                Some(&key),
                Some(&md5),
                CustomerKeyError::Algorithm,
            ),
            (Some("AES256"), None, Some(&md5), CustomerKeyError::NoKey),
            (Some("AES256"), Some(&key), None, CustomerKeyError::NoMd5),
            (
                Some("AES256"),
                Some("AAAA"),
                Some(&md5),
                CustomerKeyError::Key,
            ),
            (Some("AES256"), Some("?"), Some(&md5), CustomerKeyError::Key),
            (
                Some("AES256"),
                Some(&key),
                Some("AAAA"),
                CustomerKeyError::Md5,
            ),
        ] {
            assert_eq!(parse(algorithm, key, md5), Err(error));
        }
    }
}
