#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;

use proptest::prelude::*;
use zeroize::Zeroizing;

use super::*;
use crate::object::encryption::ring::KeyRing;

/// Master key 1, protected by static key 9 with a salt of zeros.
const GOLDEN: &str = include_str!("protected.golden.toml");

fn key(fill: u8) -> MasterKey {
    MasterKey::of_random(Zeroizing::new([fill; 32]))
}

fn plain() -> StoredRing {
    StoredRing::new("minikv", key(1)).unwrap()
}

fn protected() -> StoredRing {
    StoredRing::parse(GOLDEN).unwrap()
}

#[test]
fn protected_ring_format_is_stable() {
    let ring = protected();
    assert_eq!(*ring.text(), GOLDEN);
    let version = ring.version(key(1).id()).unwrap().protected().unwrap();
    assert_eq!(version.kms, KmsKey::Static(key(9).id()));
    assert_eq!(version.credentials_key, key(1).credentials_key());
    assert_eq!(version.ciphertext, key(9).encrypt_key(&key(1), &[0; 32]));
    assert_eq!(key(9).decrypt_key(&version.ciphertext), Some(key(1)));
    assert_eq!(key(8).decrypt_key(&version.ciphertext), None);
}

#[test]
fn ring_that_was_never_protected_keeps_the_released_format() {
    let expected = format!(
        "current = \"minikv\"\n\n[[keys]]\nname = \"minikv\"\nversions = [\"{}\"]\n",
        *key(1).text()
    );
    assert_eq!(*plain().text(), expected);
}

#[test]
fn newer_protection_wins_in_either_order() {
    let moved_back = StoredRing {
        generation: 2,
        ..plain()
    };
    for (old, new) in [(plain(), protected()), (protected(), moved_back)] {
        let (mut behind, mut ahead) = (old.clone(), new.clone());
        behind.merge(&new);
        ahead.merge(&old);
        assert_eq!((&behind, &ahead), (&new, &new));
    }
}

#[test]
fn version_that_was_added_to_an_old_copy_survives_a_merge() {
    let (mut ring, mut old) = (protected(), plain());
    old.rotate("minikv", key(2)).unwrap();
    ring.merge(&old);
    assert_eq!(ring.first_missing(&old), None);
    assert_eq!(StoredRing::parse(&ring.text()).unwrap(), ring);
}

#[test]
fn locked_ring_serves_credentials_but_no_objects() {
    let locked = KeyRing::unlock(&protected(), &BTreeMap::new());
    assert!(locked.is_locked(&locked.current().unwrap_err()));
    assert!(locked.is_locked(&locked.kms(Some("arn:aws:kms:minikv")).unwrap_err()));
    assert!(!locked.is_locked(&locked.kms(Some("other")).unwrap_err()));
    let credentials = locked.current_for_credentials().unwrap();
    assert_eq!(locked.master(credentials.id()), None);
    // A copy from before the move still decrypts secrets that were stored after it.
    let old = KeyRing::new("minikv", key(1)).unwrap();
    for ring in [&locked, &old] {
        assert_eq!(
            ring.for_credentials(credentials.id()).as_ref(),
            Some(credentials)
        );
    }
}

#[test]
fn unlocked_ring_is_stored_in_its_protected_form() {
    let ring = KeyRing::unlock(&protected(), &[(key(1).id(), key(1))].into());
    assert_eq!(ring.current().unwrap().newest(), &key(1));
    assert_eq!(ring.stored(), protected());
    assert!(KeyRing::parse(GOLDEN).is_err());
}

#[test]
fn old_version_only_decrypts_while_the_newest_is_locked() {
    let mut stored = protected();
    stored.keys[0].versions.insert(0, KeyVersion::Plain(key(2)));
    let ring = KeyRing::unlock(&stored, &BTreeMap::new());
    assert!(ring.current().is_err());
    assert_eq!(ring.master(key(2).id()), Some(&key(2)));
}

proptest! {
    #[test]
    fn damaged_ring_is_rejected_or_round_trips(at in 0..GOLDEN.len(), cut in 0..40usize, new in ".{0,3}") {
        let text = [&GOLDEN[..at], &new, GOLDEN.get(at + cut..).unwrap_or("")].concat();
        if let Ok(ring) = StoredRing::parse(&text) {
            prop_assert_eq!(StoredRing::parse(&ring.text()), Ok(ring));
        }
    }
}

/// Each node of a cluster has a copy of the ring, and keys may be added on any of them.
#[test]
fn merging_two_copies_loses_no_key_and_keeps_the_newest_in_use() {
    let old = KeyRing::new("minikv", key(1)).unwrap().stored();
    let mut changed = old.clone();
    changed.add("payroll", key(2)).unwrap();
    changed.rotate("minikv", key(3)).unwrap();
    let (mut behind, mut ahead) = (old.clone(), changed.clone());
    behind.merge(&changed);
    ahead.merge(&old);
    assert_eq!((&behind, &ahead), (&changed, &changed));
    // A store that had its own ring before it joined a cluster.
    let mut own = KeyRing::new("minikv", key(9)).unwrap().stored();
    own.merge(&changed);
    for fill in [1, 2, 3, 9] {
        assert!(own.has_key(key(fill).id()));
    }
}
