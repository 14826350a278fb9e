//! Decides whether a changed list of users would make one of them lose buckets.
//!
//! A removed user's buckets are left to root. But if another user is added at the same time, it may
//! be the same person with a new key, and only the author of the configuration knows.

use minikv_config::User;

use super::known::{All, KnownUser};

/// Buckets that no configured user can access.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OrphanedBuckets {
    /// The owner's access key at an earlier start.
    pub access_key: String,
    pub known: KnownUser,
    pub buckets: Vec<String>,
}

impl OrphanedBuckets {
    /// The first few bucket names.
    pub fn buckets(&self) -> String {
        const SHOWN: usize = 3;
        let names = self.buckets.iter().take(SHOWN).map(String::as_str);
        let names = names.collect::<Vec<_>>().join(", ");
        match self.buckets.len() {
            1 => format!("the bucket {names}"),
            all if all > SHOWN => format!("the buckets {names} and {} more", all - SHOWN),
            _ => format!("the buckets {names}"),
        }
    }

    /// The configuration lines that restore access to the buckets.
    fn lines(&self) -> String {
        let KnownUser { id, tenant } = &self.known;
        match id == tenant {
            true => format!("canonical-id = \"{id}\""),
            false => format!("canonical-id = \"{id}\" and tenant = \"{tenant}\""),
        }
    }
}

/// Rejects a list of users in which one might lose buckets. The error identifies that user by
/// position, starting at 1.
pub fn check(users: &[User], known: &All, lost: &[OrphanedBuckets]) -> Result<(), (usize, String)> {
    for lost in lost {
        for (number, user) in (1..).zip(users) {
            let (owns, lines) = (lost.buckets(), lost.lines());
            if user.access_key == lost.access_key || user.owner_id() == lost.known.id {
                return Err((
                    number,
                    format!(
                        "changing its canonical-id or tenant would make it lose {owns}; add {lines} to its block"
                    ),
                ));
            }
            let is_new = !known.contains_key(&user.access_key) && user.canonical_id.is_none();
            if is_new {
                let (new, gone) = (&user.access_key, &lost.access_key);
                return Err((
                    number,
                    format!(
                        "its access-key {new} is new, and the removed key {gone} owns {owns}. If this is the same user, add {lines} to its block to keep them. If it is a different user, give it its own ID: canonical-id = \"{new}\""
                    ),
                ));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_config::Secret;

    use super::*;

    fn user(access_key: &str) -> User {
        User {
            access_key: access_key.to_owned(),
            secret_key: Secret::new("secret-8812"),
            canonical_id: None,
            display_name: None,
            email: None,
            tenant: None,
        }
    }

    fn lost(user: &User, buckets: &[&str]) -> OrphanedBuckets {
        OrphanedBuckets {
            access_key: user.access_key.clone(),
            known: KnownUser::of(user),
            buckets: buckets.iter().map(|name| (*name).to_owned()).collect(),
        }
    }

    /// The fixes that the message suggests work.
    #[test]
    fn new_key_keeps_the_buckets_or_is_rejected() {
        let old = user("OLD");
        let bob = user("BOB");
        let known = [&old, &bob].map(|user| (user.access_key.clone(), KnownUser::of(user)));
        let known = All::from(known);
        let photos = [lost(&old, &["a", "b", "c", "d"])];
        let new = user("NEW");
        let (number, words) = check(&[bob.clone(), new.clone()], &known, &photos).unwrap_err();
        assert_eq!(number, 2);
        let id = old.owner_id();
        for part in [
            "OLD",
            "a, b, c and 1 more",
            &format!("canonical-id = \"{id}\""),
        ] {
            assert!(words.contains(part), "{words}");
        }
        let same = User {
            canonical_id: Some(id),
            ..new.clone()
        };
        assert_eq!(KnownUser::of(&same), KnownUser::of(&old));
        let another = User {
            canonical_id: Some("NEW".to_owned()),
            ..new
        };
        assert_eq!(check(&[bob.clone(), another], &known, &photos), Ok(()));
        assert_eq!(check(&[bob], &known, &photos), Ok(()), "it was removed");
    }

    #[test]
    fn changed_id_or_tenant_cannot_orphan_buckets() {
        let before = User {
            tenant: Some("media".to_owned()),
            ..user("ALICE")
        };
        let known = All::from([("ALICE".to_owned(), KnownUser::of(&before))]);
        let photos = [lost(&before, &["photos"])];
        let named = User {
            canonical_id: Some("alice".to_owned()),
            ..before.clone()
        };
        for changed in [user("ALICE"), named] {
            let (_, words) = check(&[changed], &known, &photos).unwrap_err();
            assert!(words.contains("the bucket photos"), "{words}");
            assert!(words.contains("tenant = \"media\""), "{words}");
        }
    }
}
