//! Large buffers that are reused, because allocating and zeroing a MiB costs more than verifying it.
//!
//! A buffer starts with the bytes of an earlier use. Its user must overwrite or truncate all of them.
//!
//! Always true: a pool's buffer of whole pages begins at a page boundary, whatever the allocator does.
//! Otherwise direct I/O would have to copy it.

use std::fmt;
use std::ops::{Deref, DerefMut};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::env::memory;

const PAGE: usize = 4096;
/// Space for the other fields of a message that carries a frame.
const MESSAGE_OVERHEAD: usize = 1 << 10;

/// One pool for each frame size.
static MESSAGE_BUFFERS: [BufferPool; 5] = [
    BufferPool::new((64 << 10) + MESSAGE_OVERHEAD, 16),
    BufferPool::new((128 << 10) + MESSAGE_OVERHEAD, 16),
    BufferPool::new((256 << 10) + MESSAGE_OVERHEAD, 8),
    BufferPool::new((512 << 10) + MESSAGE_OVERHEAD, 8),
    BufferPool::new((1 << 20) + MESSAGE_OVERHEAD, 16),
];

/// Shorter messages are cheaper to allocate than to take from a pool.
pub const MIN_POOLED_MESSAGE: usize = (32 << 10) + MESSAGE_OVERHEAD;

/// A buffer of `len` bytes for a message between nodes.
pub fn for_message(len: usize) -> Buffer {
    match MESSAGE_BUFFERS.iter().find(|pool| len <= pool.len) {
        Some(pool) => pool.take(len),
        None => Buffer::from(vec![0; len]),
    }
}

pub struct BufferPool {
    /// The length of a reusable buffer.
    len: usize,
    max_spare: usize,
    spare: Mutex<Vec<Vec<u8>>>,
}

pub struct Buffer {
    memory: Vec<u8>,
    /// Where the buffer begins in `memory`.
    start: usize,
    len: usize,
    /// The pool that this buffer returns to when its last reader drops it.
    home: Option<&'static BufferPool>,
}

impl BufferPool {
    pub const fn new(len: usize, max_spare: usize) -> BufferPool {
        BufferPool {
            len,
            max_spare,
            spare: Mutex::new(Vec::new()),
        }
    }

    /// A buffer that is much shorter than those of the pool is allocated separately.
    pub fn take(&'static self, len: usize) -> Buffer {
        let is_pooled = (self.len / 2..=self.len).contains(&len);
        let memory = if is_pooled {
            let spare = self.spare.lock().pop();
            spare.unwrap_or_else(|| vec![0; self.len + PAGE])
        } else if len.is_multiple_of(PAGE) {
            vec![0; len + PAGE]
        } else {
            return Buffer::from(vec![0; len]);
        };
        Buffer {
            start: memory.as_ptr().addr().wrapping_neg() % PAGE,
            memory,
            len,
            home: is_pooled.then_some(self),
        }
    }

    /// Frees the buffers that are not in use.
    pub fn shrink(&self) {
        self.shrink_to(0);
    }

    /// Frees all but `kept` of the buffers that are not in use.
    pub fn shrink_to(&self, kept: usize) {
        let mut spare = self.spare.lock();
        let kept = kept.min(spare.len());
        let freed = spare.split_off(kept);
        drop(spare);
        drop(freed);
    }
}

impl Buffer {
    pub fn truncate(&mut self, len: usize) {
        self.len = self.len.min(len);
    }

    /// The first `len` bytes.
    pub fn filled(mut self, len: usize) -> Bytes {
        self.truncate(len);
        self.into()
    }
}

impl fmt::Debug for Buffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Buffer({} bytes)", self.len)
    }
}

impl From<Vec<u8>> for Buffer {
    fn from(memory: Vec<u8>) -> Buffer {
        Buffer {
            len: memory.len(),
            memory,
            start: 0,
            home: None,
        }
    }
}

impl From<Buffer> for Bytes {
    fn from(buffer: Buffer) -> Bytes {
        Bytes::from_owner(buffer)
    }
}

impl Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.memory[self.start..][..self.len]
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.start..][..self.len]
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let Some(home) = self.home else { return };
        let mut spare = home.spare.lock();
        if spare.len()
            < memory::scaled(home.max_spare).div_ceil(if memory::is_small() { 2 } else { 1 })
        {
            spare.push(std::mem::take(&mut self.memory));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reused_buffer_does_not_expose_an_earlier_read() {
        const LEN: usize = 1000;
        static POOL: BufferPool = BufferPool::new(LEN, 2);
        let read = |fill, len| {
            let mut buffer = POOL.take(LEN);
            buffer[..len].fill(fill);
            buffer.filled(len)
        };
        let kept = read(1, LEN).slice(..2);
        let freed = read(2, LEN).as_ptr();
        let short = read(3, 2);
        assert_eq!(short.as_ptr(), freed);
        assert_eq!([&kept[..], &short[..]], [[1, 1], [3, 3]]);
    }

    #[test]
    fn buffers_of_whole_pages_need_no_copy_for_direct_io() {
        static POOL: BufferPool = BufferPool::new(16 * PAGE, 2);
        for pages in [1, 2, 7, 8, 16, 16, 17] {
            let buffers = [(); 3].map(|()| Bytes::from(POOL.take(pages * PAGE)));
            for buffer in buffers {
                assert_eq!(buffer.len(), pages * PAGE);
                assert_eq!(buffer.as_ptr().addr() % PAGE, 0, "{pages} pages");
            }
        }
    }
}
