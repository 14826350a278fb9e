//! The key of a backup destination, wrapped with a password.
//!
//! Always true:
//! * a checksum tells a damaged file from a wrong password;
//! * no file can make a reader exceed the limits on Argon2id's memory and time.

use argon2::{Algorithm, Argon2, Block, Params, Version};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, UnboundKey};
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use super::{BackupKey, KeySalt, nonce};

const MAGIC: &[u8; 8] = b"minikvBK";
const FORMAT: u32 = 1;
/// Argon2id's memory in KiB, passes and lanes.
type Cost = [u32; 3];
const COST: Cost = [64 << 10, 2, 1];
const MAX_COST: Cost = [128 << 10, 16, 16];

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum KeyFileError {
    #[error("does not match its checksum")]
    Damaged,
    #[error("has a format or Argon2id parameters that this version does not support")]
    Unsupported,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyFile {
    cost: Cost,
    salt: KeySalt,
    key_id: [u8; 16],
    wrapped: [u8; 32],
    tag: [u8; 16],
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (first, rest) = bytes.split_first_chunk::<N>()?;
    *bytes = rest;
    Some(*first)
}

fn params(cost: Cost) -> Option<Params> {
    let [memory, passes, lanes] = cost;
    if cost.into_iter().zip(MAX_COST).any(|(one, max)| one > max) {
        return None;
    }
    Params::new(memory, passes, lanes, Some(32)).ok()
}

impl KeyFile {
    /// Runs Argon2id. `salt`: random, used once.
    pub fn wrap(key: &BackupKey, password: &str, salt: KeySalt) -> KeyFile {
        let mut hash = Sha256::new();
        hash.update(b"minikv backup key id 1");
        hash.update(&key.0[..]);
        let mut file = KeyFile {
            cost: COST,
            salt,
            key_id: [0; 16],
            wrapped: *key.0,
            tag: [0; 16],
        };
        file.key_id.copy_from_slice(&hash.finalize()[..16]);
        let (wrapping, header) = (file.wrapping_key(password), Aad::from(file.header()));
        let tag = wrapping.seal_in_place_separate_tag(nonce(0, false), header, &mut file.wrapped);
        let tag = tag.expect("32 bytes are within AES-GCM's limit");
        file.tag.copy_from_slice(tag.as_ref());
        file
    }

    /// Runs Argon2id. `None` if the password is wrong.
    pub fn unlock(&self, password: &str) -> Option<BackupKey> {
        let mut sealed = Zeroizing::new([&self.wrapped[..], &self.tag[..]].concat());
        let (wrapping, header) = (self.wrapping_key(password), Aad::from(self.header()));
        let opened = wrapping.open_in_place(nonce(0, false), header, &mut sealed[..]);
        let mut key = Zeroizing::new([0_u8; 32]);
        key.copy_from_slice(opened.ok()?);
        Some(BackupKey(key))
    }

    /// Whether both files wrap the same key, with any passwords.
    pub fn has_same_key(&self, other: &KeyFile) -> bool {
        self.key_id == other.key_id
    }

    fn wrapping_key(&self, password: &str) -> LessSafeKey {
        let params = params(self.cost).expect("parsing has checked the parameters");
        let mut memory = vec![Block::default(); params.block_count()];
        let mut key = Zeroizing::new([0_u8; 32]);
        let password = password.as_bytes();
        Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
            .hash_password_into_with_memory(password, &self.salt, &mut key[..], &mut memory)
            .expect("the password is shorter than 4 GiB");
        let key = UnboundKey::new(&AES_256_GCM, &key[..]);
        LessSafeKey::new(key.expect("the key has the 32 bytes that AES-256 requires"))
    }

    fn header(&self) -> Vec<u8> {
        let mut header = MAGIC.to_vec();
        header.extend(FORMAT.to_be_bytes());
        header.extend(self.cost.into_iter().flat_map(u32::to_be_bytes));
        header.extend(self.salt);
        header.extend(self.key_id);
        header
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = self.header();
        bytes.extend(self.wrapped);
        bytes.extend(self.tag);
        let checksum = Sha256::digest(&bytes);
        bytes.extend_from_slice(&checksum[..]);
        bytes
    }

    pub fn parse(bytes: &[u8]) -> Result<KeyFile, KeyFileError> {
        match bytes.split_last_chunk::<32>() {
            Some((body, checksum)) if Sha256::digest(body)[..] == checksum[..] => {
                KeyFile::parse_body(body).ok_or(KeyFileError::Unsupported)
            }
            _ => Err(KeyFileError::Damaged),
        }
    }

    fn parse_body(body: &[u8]) -> Option<KeyFile> {
        let mut rest = body.strip_prefix(&MAGIC[..])?;
        let mut number = || take::<4>(&mut rest).map(u32::from_be_bytes);
        let (format, cost) = (number()?, [number()?, number()?, number()?]);
        let file = KeyFile {
            cost,
            salt: take(&mut rest)?,
            key_id: take(&mut rest)?,
            wrapped: take(&mut rest)?,
            tag: take(&mut rest)?,
        };
        (format == FORMAT && rest.is_empty() && params(cost).is_some()).then_some(file)
    }
}
