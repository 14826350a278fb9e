//! Read buffers. Large ones are reused, because zeroing a MiB costs as much as verifying it.
//!
//! Always true: data from an earlier read is never exposed. `filled` ends where the read ended.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

/// The length of a reusable buffer: a whole frame with its header.
const LEN: usize = (1 << 20) + super::record::HEADER;
const MAX_SPARE: usize = 8;

#[derive(Clone, Default)]
pub(super) struct Buffers(Arc<Mutex<Vec<Vec<u8>>>>);

pub(super) struct Buffer {
    memory: Vec<u8>,
    len: usize,
    /// The pool that this buffer returns to when its last reader drops it.
    home: Option<Buffers>,
}

impl Buffers {
    pub(super) fn take(&self, len: usize) -> Buffer {
        let home = (LEN / 2..=LEN).contains(&len).then(|| self.clone());
        let spare = home.as_ref().and_then(|home| home.0.lock().pop());
        let memory = spare.unwrap_or_else(|| vec![0; if home.is_some() { LEN } else { len }]);
        Buffer { memory, len, home }
    }
}

impl Buffer {
    pub(super) fn room(&mut self) -> &mut [u8] {
        &mut self.memory[..self.len]
    }

    pub(super) fn filled(mut self, read: usize) -> Bytes {
        self.len = self.len.min(read);
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.memory[..self.len]
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let Some(home) = &self.home else { return };
        let mut spare = home.0.lock();
        if spare.len() < MAX_SPARE {
            spare.push(std::mem::take(&mut self.memory));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reused_buffer_does_not_expose_an_earlier_read() {
        let buffers = Buffers::default();
        let read = |fill, len| {
            let mut buffer = buffers.take(LEN);
            buffer.room()[..len].fill(fill);
            buffer.filled(len)
        };
        let kept = read(1, LEN).slice(..2);
        let freed = read(2, LEN).as_ptr();
        let short = read(3, 2);
        assert_eq!(short.as_ptr(), freed);
        assert_eq!([&kept[..], &short[..]], [[1, 1], [3, 3]]);
    }
}
