//! Splits a body into chunks and frames, and maps byte ranges onto them. No I/O.
//!
//! ```text
//!   body  |<------- chunk 0 ------->|<------- chunk 1 ------->|<- chunk 2 ->|
//!         | frame 0 | ... | frame 3 | frame 0 | ... | frame 3 | 0 | 1       |
//! ```
//! Always true:
//! * every chunk of a run except the last is `chunk_size` long, and every frame of a chunk except
//!   the last is as long as the first;
//! * nothing is empty: a run of zero bytes has no chunks, and a chunk has at least one frame.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use minikv_base::types::content::ChunkRun;

/// Maximum frame length. A frame is one log record and one message between nodes.
pub(crate) const FRAME: u32 = 1 << 20;

/// Sizes of the chunks and frames of a run. A run states its chunk size, and the frame size follows from it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ChunkLayout {
    chunk: u32,
    frame: u32,
}

/// Identifies a frame within a run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct FrameIndex {
    /// Ordinal of the chunk.
    pub chunk: u32,
    /// Number of the frame within the chunk, from 0.
    pub frame: u32,
}

/// A frame and the bytes of it that a reader wants.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FramePart {
    pub at: FrameIndex,
    /// Length of the whole frame.
    pub frame_len: u32,
    pub wanted: Range<u32>,
}

impl FramePart {
    pub(crate) fn is_whole(&self) -> bool {
        self.wanted == (0..self.frame_len)
    }

    /// The wanted bytes of a frame of `frame_len` bytes.
    pub(crate) fn slice(&self, frame: &Bytes) -> Bytes {
        frame.slice(self.wanted.start as usize..self.wanted.end as usize)
    }

    /// The wanted bytes as offsets in the run.
    pub(crate) fn range_in(&self, run: &ChunkRun) -> Range<u64> {
        let chunk = u64::from(self.at.chunk) * u64::from(run.chunk_size);
        let frame = chunk + u64::from(self.at.frame) * u64::from(run.chunk_size.min(FRAME));
        frame + u64::from(self.wanted.start)..frame + u64::from(self.wanted.end)
    }
}

impl ChunkLayout {
    /// Chunks have frames of 1 MiB, or a single frame if they are smaller. Returns `None` for an
    /// invalid chunk size.
    pub fn of(chunk_size: u32) -> Option<ChunkLayout> {
        let frame = chunk_size.min(FRAME);
        let whole = frame > 0 && chunk_size.is_multiple_of(frame);
        whole.then_some(ChunkLayout {
            chunk: chunk_size,
            frame,
        })
    }

    fn frames_per_chunk(self) -> u64 {
        u64::from(self.chunk.div_ceil(self.frame))
    }

    /// Length of chunk `ordinal` in a run of `len` bytes; 0 past its end.
    fn chunk_len(self, len: u64, ordinal: u32) -> u32 {
        let start = u64::from(ordinal) * u64::from(self.chunk);
        len.saturating_sub(start).min(u64::from(self.chunk)) as u32
    }

    /// Number of chunks in a run of `len` bytes.
    pub fn chunks(self, len: u64) -> u32 {
        len.div_ceil(u64::from(self.chunk)) as u32
    }

    /// All frames of a run of `len` bytes.
    pub fn frames(self, len: u64) -> impl Iterator<Item = FrameIndex> {
        (0..self.chunks(len)).flat_map(move |chunk| {
            let frames = self.chunk_len(len, chunk).div_ceil(self.frame);
            (0..frames).map(move |frame| FrameIndex { chunk, frame })
        })
    }

    /// The whole frames of the given chunks in a run of `len` bytes.
    pub fn pieces_of_chunks(
        self,
        len: u64,
        chunks: Range<u32>,
    ) -> impl Iterator<Item = FramePart> + Send {
        let start = |chunk: u32| u64::from(chunk) * u64::from(self.chunk);
        self.pieces(len, start(chunks.start)..start(chunks.end))
    }

    /// The parts of frames that make up `range` of a run of `len` bytes, in order, computed one at a time.
    pub(crate) fn pieces(
        self,
        len: u64,
        range: Range<u64>,
    ) -> impl Iterator<Item = FramePart> + Send {
        let range = range.start.min(len)..range.end.min(len);
        let mut at = range.start;
        std::iter::from_fn(move || {
            if at >= range.end {
                return None;
            }
            let chunk = (at / u64::from(self.chunk)) as u32;
            let within = (at % u64::from(self.chunk)) as u32;
            let frame = within / self.frame;
            let frame_start = frame * self.frame;
            let frame_len = (self.chunk_len(len, chunk) - frame_start).min(self.frame);
            let from = within - frame_start;
            let to = u64::from(frame_len).min(u64::from(from) + (range.end - at)) as u32;
            at += u64::from(to - from);
            Some(FramePart {
                at: FrameIndex { chunk, frame },
                frame_len,
                wanted: from..to,
            })
        })
    }
}

/// Gathers a body that arrives in pieces of any size into frames.
#[derive(Debug)]
pub(crate) struct FrameBuilder {
    layout: ChunkLayout,
    taken: u64,
    frames: u64,
    gathered: BytesMut,
}

impl FrameBuilder {
    pub fn new(layout: ChunkLayout) -> FrameBuilder {
        FrameBuilder {
            layout,
            taken: 0,
            frames: 0,
            gathered: BytesMut::new(),
        }
    }

    /// Length of every frame but the last of a chunk.
    pub fn frame_len(&self) -> usize {
        self.layout.frame as usize
    }

    /// Bytes taken so far.
    pub fn taken(&self) -> u64 {
        self.taken
    }

    /// Fills the current frame from the front of `bytes`. Returns the frame once it is full.
    pub fn take(&mut self, bytes: &mut Bytes) -> Option<(FrameIndex, Bytes)> {
        let frame = self.layout.frame as usize;
        // A frame that arrives in one piece is not copied.
        if self.gathered.is_empty() && bytes.len() >= frame {
            self.taken += frame as u64;
            return Some((self.next(), bytes.split_to(frame)));
        }
        if self.gathered.capacity() == 0 && !bytes.is_empty() {
            self.gathered.reserve(frame);
        }
        let part = bytes.split_to(bytes.len().min(frame - self.gathered.len()));
        self.taken += part.len() as u64;
        self.gathered.extend_from_slice(&part);
        (self.gathered.len() == frame).then(|| (self.next(), self.gathered.split().freeze()))
    }

    /// The last frame of the body, if bytes are left.
    pub fn rest(&mut self) -> Option<(FrameIndex, Bytes)> {
        (!self.gathered.is_empty()).then(|| (self.next(), self.gathered.split().freeze()))
    }

    fn next(&mut self) -> FrameIndex {
        let number = self.frames;
        self.frames += 1;
        FrameIndex {
            chunk: (number / self.layout.frames_per_chunk()) as u32,
            frame: (number % self.layout.frames_per_chunk()) as u32,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CUT: ChunkLayout = ChunkLayout {
        chunk: 12,
        frame: 4,
    };

    fn cut_all(body: &[u8], piece: usize) -> Vec<(FrameIndex, Bytes)> {
        let mut cutter = FrameBuilder::new(CUT);
        let mut frames = Vec::new();
        for part in body.chunks(piece) {
            let mut part = Bytes::copy_from_slice(part);
            while !part.is_empty() {
                frames.extend(cutter.take(&mut part));
            }
        }
        frames.extend(cutter.rest());
        assert_eq!(cutter.taken(), body.len() as u64);
        frames
    }

    /// The frames on the disk are the same however a client's bytes arrive.
    #[test]
    fn frames_do_not_depend_on_how_the_body_arrived() {
        for len in 0..40usize {
            let body: Vec<u8> = (0..len as u8).collect();
            let whole = cut_all(&body, 64);
            let names: Vec<FrameIndex> = whole.iter().map(|(at, _)| *at).collect();
            assert_eq!(names, CUT.frames(len as u64).collect::<Vec<_>>());
            for piece in 1..9 {
                assert_eq!(cut_all(&body, piece), whole);
            }
        }
    }

    /// Every range of a body of any length reads back exactly.
    #[test]
    fn pieces_cover_exactly_the_requested_range() {
        for len in 0..40usize {
            let body: Vec<u8> = (0..len as u8).collect();
            let frames = cut_all(&body, 5);
            for from in 0..=len {
                for to in from..=len {
                    let mut read = Vec::new();
                    for piece in CUT.pieces(len as u64, from as u64..to as u64) {
                        let found = frames.iter().find(|(at, _)| *at == piece.at);
                        let bytes = found.map(|(_, bytes)| bytes.clone()).unwrap_or_default();
                        assert_eq!(bytes.len(), piece.frame_len as usize);
                        read.extend_from_slice(
                            &bytes[piece.wanted.start as usize..piece.wanted.end as usize],
                        );
                    }
                    assert_eq!(read, body[from..to]);
                }
            }
        }
    }
}
