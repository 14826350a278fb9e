//! A shared pointer that ends the compiler's proofs of `Send` and `Sync`.
//!
//! The compiler proves these traits again for each future that is boxed or spawned, and follows
//! every field of every value that the future holds. From a handle such as `Kv`, that is the whole
//! node. A trait object states both traits, so the proof stops there.

use std::borrow::Borrow;
use std::ops::Deref;
use std::sync::{Arc, Weak};

/// Like `Arc<T>`. Each access costs an indirect call.
pub struct Erased<T>(Arc<dyn Borrow<T> + Send + Sync>);

/// Like `Weak<T>`.
pub struct WeakErased<T>(Weak<dyn Borrow<T> + Send + Sync>);

impl<T: Send + Sync + 'static> Erased<T> {
    pub fn new(value: T) -> Erased<T> {
        Erased(Arc::new(value))
    }

    pub fn downgrade(this: &Erased<T>) -> WeakErased<T> {
        WeakErased(Arc::downgrade(&this.0))
    }
}

impl<T> WeakErased<T> {
    pub fn upgrade(&self) -> Option<Erased<T>> {
        self.0.upgrade().map(Erased)
    }
}

impl<T> Deref for Erased<T> {
    type Target = T;

    fn deref(&self) -> &T {
        (*self.0).borrow()
    }
}

impl<T> Clone for Erased<T> {
    fn clone(&self) -> Erased<T> {
        Erased(self.0.clone())
    }
}

impl<T> Clone for WeakErased<T> {
    fn clone(&self) -> WeakErased<T> {
        WeakErased(self.0.clone())
    }
}
