//! Responses that only a holder of the root credentials can create or read.
//!
//! ```text
//!   base64( salt 32 | AES-256-GCM(JSON) )        key: HMAC-SHA256(root secret key, purpose | question | salt)
//! ```
//! Always true: a response decrypts only for the challenge (`question`) that it was created for, so
//! an old one cannot be replayed.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use minikv_base::env::random;
use minikv_model::object::encryption::keys::DataKey;
use ring::aead::{Aad, LessSafeKey, Nonce};
use ring::hmac;
use zeroize::Zeroizing;

use super::NodeReport;

const PURPOSE: &[u8] = b"minikv initial nodes 1\0";
const SALT: usize = 32;

/// Derives the key for one response. The key is never reused.
fn key(secret: &str, question: &str, salt: &[u8]) -> LessSafeKey {
    let secret = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    let mut mac = hmac::Context::with_key(&secret);
    for part in [PURPOSE, question.as_bytes(), salt] {
        mac.update(part);
    }
    let mut bytes = Zeroizing::new([0; 32]);
    bytes.copy_from_slice(mac.sign().as_ref());
    DataKey::of_random(bytes).of_object()
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

pub fn seal(secret: &str, question: &str, said: &NodeReport) -> Option<String> {
    let mut salt = [0; SALT];
    random::fill(&mut salt);
    let mut text = serde_json::to_vec(said).ok()?;
    let key = key(secret, question, &salt);
    key.seal_in_place_append_tag(nonce(), Aad::empty(), &mut text)
        .ok()?;
    Some(BASE64.encode([&salt[..], &text].concat()))
}

/// Returns `None` if the sender does not know the secret or responded to a different challenge.
pub fn open(secret: &str, question: &str, sealed: &str) -> Option<NodeReport> {
    let mut sealed = BASE64.decode(sealed).ok()?;
    let (salt, text) = sealed.split_at_mut_checked(SALT)?;
    let key = key(secret, question, salt);
    let text = key.open_in_place(nonce(), Aad::empty(), text).ok()?;
    serde_json::from_slice(text).ok()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn response_decrypts_only_with_its_challenge_and_secret() {
        let said = NodeReport::Empty(7);
        let sealed = seal("secret", "q1", &said).unwrap();
        assert_eq!(open("secret", "q1", &sealed), Some(NodeReport::Empty(7)));
        for (secret, question) in [("another", "q1"), ("secret", "q2")] {
            assert_eq!(open(secret, question, &sealed), None);
        }
        for rubbish in ["", "AAAA", "ü", &sealed[4..]] {
            assert_eq!(open("secret", "q1", rubbish), None);
        }
    }
}
