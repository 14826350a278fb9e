//! The buffers in which packs are assembled and encrypted. They are reused, because the page faults
//! of a new one cost more than filling it.
//!
//! Always true: a buffer is empty when it is taken, and is allocated only if there is no spare one.
//! There are therefore no more buffers than packs that were in progress at the same time.

use std::cell::RefCell;

use bytes::Bytes;
use minikv_base::env::task;

use super::resume::MAX_PACK_BYTES;

/// A pack ends with the response that fills it, and encryption lengthens it. Pages that are never
/// written take no memory.
const CAPACITY: usize = MAX_PACK_BYTES as usize + (3 << 20);

#[derive(Default)]
pub struct PackBuffers {
    spare: RefCell<Vec<Vec<u8>>>,
}

impl PackBuffers {
    pub fn take(&self) -> Vec<u8> {
        let spare = self.spare.borrow_mut().pop();
        spare.unwrap_or_else(|| Vec::with_capacity(CAPACITY))
    }

    /// Keeps the buffer of a written file, if it is that of a pack and nothing else refers to it.
    pub fn recycle(&self, written: Bytes) {
        if let Ok(mut buffer) = written.try_into_mut().map(Vec::<u8>::from)
            && buffer.capacity() >= CAPACITY
        {
            buffer.clear();
            self.spare.borrow_mut().push(buffer);
        }
    }
}

/// Copies on another thread.
pub async fn append(mut pack: Vec<u8>, items: Vec<Bytes>) -> Vec<u8> {
    task::blocking(move || {
        for item in items {
            pack.extend_from_slice(&item);
        }
        pack
    })
    .await
}

#[cfg(test)]
mod tests {
    use minikv_model::object::encryption::backup::BackupKey;

    use super::*;

    #[test]
    fn only_the_unshared_buffer_of_a_pack_is_reused_and_it_is_empty() {
        let (buffers, key) = (
            PackBuffers::default(),
            BackupKey::generate(|key| key.fill(7)),
        );
        let mut pack = buffers.take();
        pack.extend_from_slice(b"items");
        let address = pack.as_ptr();
        let stored =
            Bytes::from(key.encrypt("pack", &Default::default(), Bytes::from(pack).into()));

        buffers.recycle(Bytes::from(b"page".to_vec()));
        buffers.recycle(stored.clone());
        assert!(buffers.spare.borrow().is_empty());
        buffers.recycle(stored);
        assert_eq!(buffers.spare.borrow().len(), 1);
        let reused = buffers.take();
        assert_eq!((reused.as_ptr(), reused.len()), (address, 0));
    }
}
