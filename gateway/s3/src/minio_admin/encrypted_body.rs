//! Encrypted bodies of MinIO's admin API.
//!
//! ```text
//!   | salt 32 | algorithm 1 | nonce 8 | fragment | fragment | ... |
//!
//!   fragment     up to 16 KiB of encrypted text and a 16-byte tag. Only the last one may be shorter
//!   its nonce    the body's nonce, then the 1-based fragment number as 4 bytes, little endian
//!   its AAD      0x00, or 0x80 for the last one; then the tag of an empty text with the number 0
//! ```
//! The key is derived from the caller's secret and the salt (`auth::body_key`).
//!
//! Always true: a truncated, reordered or modified body fails to decrypt.

use minikv_model::auth::body_key::{BodyKey, Derivation};
use ring::aead::{self, AES_256_GCM, Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};

const FRAGMENT: usize = 16 << 10;
const TAG: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Unreadable {
    #[error("it is not in the encrypted format that MinIO's client uses")]
    Format,
    /// A different secret, or a modified body.
    #[error("it cannot be decrypted with the secret of your access key")]
    Key,
}

/// A body that is not decrypted yet.
#[derive(Clone, Copy, Debug)]
pub struct Sealed<'a> {
    pub derivation: Derivation,
    pub salt: &'a [u8; 32],
    cipher: &'static aead::Algorithm,
    nonce: [u8; 8],
    fragments: &'a [u8],
}

impl Sealed<'_> {
    pub fn read(body: &[u8]) -> Result<Sealed<'_>, Unreadable> {
        let (salt, rest) = body.split_first_chunk().ok_or(Unreadable::Format)?;
        let (algorithm, rest) = rest.split_first().ok_or(Unreadable::Format)?;
        let (nonce, fragments) = rest.split_first_chunk().ok_or(Unreadable::Format)?;
        let (derivation, cipher) = match algorithm {
            0 => (Derivation::Argon2id, &AES_256_GCM),
            1 => (Derivation::Argon2id, &CHACHA20_POLY1305),
            2 => (Derivation::Pbkdf2, &AES_256_GCM),
            _ => return Err(Unreadable::Format),
        };
        Ok(Sealed {
            derivation,
            salt,
            cipher,
            nonce: *nonce,
            fragments,
        })
    }

    pub fn open(&self, key: &BodyKey) -> Result<Vec<u8>, Unreadable> {
        let stream = Stream::new(self.cipher, key, self.nonce);
        let mut text = Vec::with_capacity(self.fragments.len());
        let mut fragments = self.fragments.chunks(FRAGMENT + TAG).peekable();
        // Even an empty text has one fragment.
        if fragments.peek().is_none() {
            return Err(Unreadable::Format);
        }
        for number in 1.. {
            let Some(fragment) = fragments.next() else {
                break;
            };
            let bound = Aad::from(stream.bound_to(fragments.peek().is_none()));
            let mut fragment = fragment.to_vec();
            let nonce = stream.nonce(number);
            let opened = stream.key.open_in_place(nonce, bound, &mut fragment);
            text.extend_from_slice(opened.map_err(|_| Unreadable::Key)?);
        }
        Ok(text)
    }
}

/// Encrypts a response. The key must be derived with Argon2id from this salt, and the nonce must be
/// fresh.
pub fn seal(text: &[u8], key: &BodyKey, salt: &[u8; 32], nonce: [u8; 8]) -> Vec<u8> {
    let stream = Stream::new(&AES_256_GCM, key, nonce);
    let mut body = [&salt[..], &[0], &nonce].concat();
    body.reserve_exact(text.len() + (text.len() / FRAGMENT + 1) * TAG);
    let mut rest = text;
    for number in 1.. {
        let (fragment, after) = rest.split_at(rest.len().min(FRAGMENT));
        let bound = Aad::from(stream.bound_to(after.is_empty()));
        let mut fragment = fragment.to_vec();
        let nonce = stream.nonce(number);
        let sealed = stream
            .key
            .seal_in_place_append_tag(nonce, bound, &mut fragment);
        sealed.expect("a fragment is far shorter than the cipher allows");
        body.append(&mut fragment);
        if after.is_empty() {
            break;
        }
        rest = after;
    }
    body
}

struct Stream {
    key: LessSafeKey,
    nonce: [u8; 8],
    /// The tag of an empty text with the number 0.
    tag: [u8; TAG],
}

impl Stream {
    fn new(cipher: &'static aead::Algorithm, key: &BodyKey, nonce: [u8; 8]) -> Stream {
        let key = UnboundKey::new(cipher, &key[..]).expect("both ciphers have keys of 32 bytes");
        let mut stream = Stream {
            key: LessSafeKey::new(key),
            nonce,
            tag: [0; TAG],
        };
        let mut nothing = [0; 0];
        let tag =
            stream
                .key
                .seal_in_place_separate_tag(stream.nonce(0), Aad::empty(), &mut nothing);
        let tag = tag.expect("an empty text can be sealed");
        stream.tag.copy_from_slice(tag.as_ref());
        stream
    }

    fn nonce(&self, number: u32) -> Nonce {
        let mut nonce = [0; 12];
        nonce[..8].copy_from_slice(&self.nonce);
        nonce[8..].copy_from_slice(&number.to_le_bytes());
        Nonce::assume_unique_for_key(nonce)
    }

    fn bound_to(&self, is_last: bool) -> [u8; 1 + TAG] {
        let mut bound = [0; 1 + TAG];
        bound[0] = if is_last { 0x80 } else { 0 };
        bound[1..].copy_from_slice(&self.tag);
        bound
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_model::auth::access_key::AccessKey;
    use minikv_model::auth::principal::Principal;

    use super::*;

    /// Generated by madmin-go 3.0.96 with the secret `a secret key`.
    const OF_MADMIN: [(&str, &str); 2] = [
        (
            "5184ba826d404b99e86ffba0c9110f47373ebc1415ca88ba69747e453c4a4eb400c566bb95b5c856b18bfffcae233b28e2d2068acc4da96ae60e8254ed778a\
             52378ad5e0bf6eee00302fa6fe8c",
            r#"{"status":"enabled"}"#,
        ),
        (
            "594f56178bf59e0d3bf7ca68f3225cf802fb05c5af0f2553dd4ad86f9b58b42900378f9e16cc59379083066966cb5bba7e09628cedcc82dba2",
            "",
        ),
    ];

    fn bytes(hex: &str) -> Vec<u8> {
        let digits = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        (0..hex.len()).step_by(2).map(digits).collect()
    }

    #[test]
    fn minio_client_bodies_decrypt_only_with_the_callers_secret() {
        let key = |secret: &str| AccessKey::new(Principal::root("AK"), secret.into());
        for (body, text) in OF_MADMIN {
            let body = bytes(body);
            let sealed = Sealed::read(&body).unwrap();
            let derived = |secret| key(secret).body_key(sealed.derivation, sealed.salt);
            assert_eq!(
                sealed.open(&derived("a secret key")).unwrap(),
                text.as_bytes()
            );
            assert_eq!(sealed.open(&derived("another key")), Err(Unreadable::Key));
        }
    }

    #[test]
    fn body_round_trips_and_truncation_is_detected() {
        let key = BodyKey::new([7; 32]);
        for len in [0, 1, FRAGMENT - 1, FRAGMENT, FRAGMENT + 1, 3 * FRAGMENT] {
            let text: Vec<u8> = (0..len).map(|at| at as u8).collect();
            let body = seal(&text, &key, &[1; 32], [2; 8]);
            let fragments = len.div_ceil(FRAGMENT).max(1);
            assert_eq!(body.len(), 41 + len + fragments * TAG);
            assert_eq!(Sealed::read(&body).unwrap().open(&key).unwrap(), text);
            for cut in [1, TAG, FRAGMENT + TAG] {
                let cut = &body[..body.len().saturating_sub(cut)];
                let opened = Sealed::read(cut).and_then(|sealed| sealed.open(&key));
                assert!(opened.is_err(), "{len}");
            }
        }
    }
}
