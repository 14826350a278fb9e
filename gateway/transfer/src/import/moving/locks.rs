//! What the command remembers about the keys that it is moving at this moment.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};
use std::sync::Arc;

use tokio::sync::{Mutex, OwnedMutexGuard};

/// `BUCKET/KEY`.
pub fn path(bucket: &str, key: &str) -> String {
    format!("{bucket}/{key}")
}

#[derive(Default)]
pub struct KeyLocks(RefCell<BTreeMap<String, Arc<Mutex<()>>>>);

pub struct KeyLock<'a> {
    locks: &'a KeyLocks,
    path: String,
    guard: OwnedMutexGuard<()>,
}

impl KeyLocks {
    pub async fn lock(&self, path: String) -> KeyLock<'_> {
        let mutex = self.0.borrow_mut().entry(path.clone()).or_default().clone();
        KeyLock {
            locks: self,
            path,
            guard: mutex.lock_owned().await,
        }
    }
}

impl Drop for KeyLock<'_> {
    fn drop(&mut self) {
        // Any reference besides the map's and the guard's belongs to a waiter.
        if Arc::strong_count(OwnedMutexGuard::mutex(&self.guard)) == 2 {
            self.locks.0.borrow_mut().remove(&self.path);
        }
    }
}

pub type Paths = RefCell<BTreeSet<String>>;

/// Deleted keys that minikv would list, because their delete marker is not copied yet.
#[derive(Default)]
pub struct HiddenKeys {
    now: Paths,
    listings: RefCell<Vec<Weak<Paths>>>,
}

impl HiddenKeys {
    pub fn add(&self, path: String) {
        for listing in self.listings.borrow().iter().filter_map(Weak::upgrade) {
            listing.borrow_mut().insert(path.clone());
        }
        self.now.borrow_mut().insert(path);
    }

    /// Returns whether the key was hidden.
    pub fn remove(&self, path: &str) -> bool {
        self.now.borrow_mut().remove(path)
    }

    /// The keys that are hidden at any time while the result is held.
    pub fn watch(&self) -> Rc<Paths> {
        let (paths, mut listings) = (Rc::new(self.now.clone()), self.listings.borrow_mut());
        listings.retain(|listing| listing.strong_count() > 0);
        listings.push(Rc::downgrade(&paths));
        paths
    }
}
