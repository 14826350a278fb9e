//! Gathers the pieces of a body into frames.
//!
//! New memory costs a page fault for every 4 KiB, so frames use reused buffers. The first one does
//! not if the body may end after a small part of it.

use bytes::{Buf, Bytes, BytesMut};
use minikv_base::buffers::{self, Buffer, BufferPool};

const FULL_FRAME: usize = 1 << 20;
/// Enough for the frames that wait for their MD5s or for the rest of their stripes.
static FULL_FRAMES: BufferPool = BufferPool::new(FULL_FRAME, 64);
/// Enough for one upload.
const IDLE_FRAMES: usize = 12;

/// Call it when no large body is being received.
pub(super) fn free_spare_frames() {
    FULL_FRAMES.shrink_to(IDLE_FRAMES);
}

fn new_frame(len: usize) -> Buffer {
    if len == FULL_FRAME {
        FULL_FRAMES.take(len)
    } else {
        buffers::for_message(len)
    }
}

pub(super) enum FrameBuffer {
    First(BytesMut),
    /// The buffer and its filled length, once the frame has begun.
    Later(Option<(Buffer, usize)>),
}

impl Default for FrameBuffer {
    fn default() -> FrameBuffer {
        FrameBuffer::First(BytesMut::new())
    }
}

impl FrameBuffer {
    pub fn is_empty(&self) -> bool {
        match self {
            FrameBuffer::First(gathered) => gathered.is_empty(),
            FrameBuffer::Later(begun) => begun.is_none(),
        }
    }

    /// Takes bytes from the front of `piece`. Returns the frame once it has `frame_len` bytes.
    pub fn fill(&mut self, piece: &mut Bytes, frame_len: usize) -> Option<Bytes> {
        let len = match self {
            FrameBuffer::First(gathered) => {
                let missing = frame_len - gathered.len();
                gathered.reserve(missing);
                gathered.extend_from_slice(&piece.split_to(missing.min(piece.len())));
                gathered.len()
            }
            FrameBuffer::Later(begun) => {
                let new = || (new_frame(frame_len), 0);
                let (buffer, len) = begun.get_or_insert_with(new);
                let end = frame_len.min(*len + piece.len());
                piece.copy_to_slice(&mut buffer[*len..end]);
                *len = end;
                end
            }
        };
        (len == frame_len).then(|| self.take())
    }

    /// Returns the bytes that have been gathered, and begins the next frame.
    pub fn take(&mut self) -> Bytes {
        match std::mem::replace(self, FrameBuffer::Later(None)) {
            FrameBuffer::First(gathered) => gathered.freeze(),
            FrameBuffer::Later(begun) => {
                begun.map_or_else(Bytes::new, |(buffer, len)| buffer.filled(len))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_hold_exactly_the_body_although_their_buffers_are_reused() {
        const FRAME: usize = 64 << 10;
        for len in [3 * FRAME + 7, FRAME + 1, 2 * FRAME, 5] {
            let body: Vec<u8> = (0..len).map(|at| (at * len % 251) as u8).collect();
            let (mut buffer, mut frames) = (FrameBuffer::default(), Vec::new());
            for piece in body.chunks(50_000) {
                let mut piece = Bytes::copy_from_slice(piece);
                while !piece.is_empty() {
                    frames.extend(buffer.fill(&mut piece, FRAME));
                }
            }
            assert!(frames.iter().all(|frame| frame.len() == FRAME));
            assert_eq!(buffer.is_empty(), len % FRAME == 0);
            frames.push(buffer.take());
            assert!(frames.concat() == body);
        }
    }
}
