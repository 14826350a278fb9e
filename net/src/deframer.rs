//! Splits the bytes of a gRPC stream into messages.
//!
//! Always true:
//! * a message that arrives in one piece is not copied. Any other is copied once, into a buffer of its
//!   final size, which is reused if it is large;
//! * a length above the limit is rejected before memory is allocated for it.

use bytes::{Buf, Bytes};
use minikv_base::buffers::{self, Buffer};
use tonic::Status;

/// Size of the gRPC header: the compression flag (unset) and the length.
pub(crate) const HEADER: usize = 5;

pub struct Deframer {
    max_message: usize,
    header: [u8; HEADER],
    /// The message being received. `None` until its header is complete.
    message: Option<Buffer>,
    /// The bytes of the header or message that have arrived.
    filled: usize,
}

/// Moves bytes from `input` to the unfilled part of `target`. Returns whether `target` is full, and
/// then resets `filled`.
fn fill(target: &mut [u8], filled: &mut usize, input: &mut Bytes) -> bool {
    let end = target.len().min(*filled + input.len());
    input.copy_to_slice(&mut target[*filled..end]);
    let is_full = end == target.len();
    *filled = if is_full { 0 } else { end };
    is_full
}

impl Deframer {
    pub fn new(max_message: usize) -> Deframer {
        Deframer {
            max_message,
            header: [0; HEADER],
            message: None,
            filled: 0,
        }
    }

    /// Consumes `input` up to the end of the next message. Returns `None` if it consumed everything and
    /// needs more.
    pub fn next(&mut self, input: &mut Bytes) -> Result<Option<Bytes>, Status> {
        if self.message.is_none() {
            if !fill(&mut self.header, &mut self.filled, input) {
                return Ok(None);
            }
            let len = self.message_len()?;
            if len <= input.len() {
                return Ok(Some(input.split_to(len)));
            }
            self.message = Some(buffers::for_message(len));
        }
        let is_complete = |message: &mut Buffer| fill(message, &mut self.filled, input);
        Ok(self.message.take_if(is_complete).map(Bytes::from))
    }

    pub fn is_within_message(&self) -> bool {
        self.message.is_some() || self.filled > 0
    }

    fn message_len(&self) -> Result<usize, Status> {
        let [compression, len @ ..] = self.header;
        let (len, limit) = (u32::from_be_bytes(len) as usize, self.max_message);
        if compression != 0 {
            return Err(Status::internal("compressed messages are not supported"));
        }
        if len > limit {
            return Err(Status::out_of_range(format!(
                "a message of {len} bytes exceeds the limit of {limit}"
            )));
        }
        Ok(len)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    const LIMIT: usize = 70_000;

    /// The messages of a stream, and whether it ends after the last one. `None` for an invalid header.
    type Parsed = (Vec<Bytes>, Option<bool>);

    fn parse_whole(mut stream: Bytes) -> Parsed {
        let mut messages = Vec::new();
        while stream.len() >= HEADER {
            let (flag, len) = (stream.get_u8(), stream.get_u32() as usize);
            if flag != 0 || len > LIMIT {
                return (messages, None);
            }
            if len > stream.len() {
                return (messages, Some(false));
            }
            messages.push(stream.split_to(len));
        }
        (messages, Some(stream.is_empty()))
    }

    fn parse_in_pieces(mut stream: Bytes, rng: &mut StdRng) -> Parsed {
        let (mut deframer, mut messages) = (Deframer::new(LIMIT), Vec::new());
        while !stream.is_empty() {
            let longest = stream.len().min([3, 20, 100_000][rng.random_range(0..3)]);
            let mut piece = stream.split_to(rng.random_range(0..=longest));
            loop {
                match deframer.next(&mut piece) {
                    Ok(Some(message)) => messages.push(message),
                    Ok(None) => break,
                    Err(_) => return (messages, None),
                }
            }
            assert!(piece.is_empty());
        }
        (messages, Some(!deframer.is_within_message()))
    }

    #[test]
    fn result_does_not_depend_on_how_a_valid_or_corrupt_stream_is_split() {
        let mut rng = StdRng::seed_from_u64(1);
        let noise: Vec<u8> = (0..2 * LIMIT).map(|_| rng.random()).collect();
        for case in 0..3000 {
            let mut stream = Vec::new();
            for _ in 0..6 {
                let len = [0, 1, 7, 40_000, LIMIT][rng.random_range(0..5)];
                let start = stream.len();
                stream.push(0);
                stream.extend((len as u32).to_be_bytes());
                stream.extend_from_slice(&noise[rng.random_range(0..LIMIT)..][..len]);
                match rng.random_range(0..20) {
                    0 => stream[start + rng.random_range(0..HEADER)] = rng.random(),
                    1 => stream.truncate(rng.random_range(start..stream.len())),
                    _ => {}
                }
            }
            let stream = Bytes::from(stream);
            let is_same = parse_in_pieces(stream.clone(), &mut rng) == parse_whole(stream);
            assert!(is_same, "case {case}");
        }
    }

    #[test]
    fn message_in_one_piece_is_not_copied() {
        let mut input = Bytes::from_static(b"\0\0\0\0\x02ok");
        let start = input[HEADER..].as_ptr();
        let message = Deframer::new(LIMIT).next(&mut input).unwrap().unwrap();
        assert_eq!((message.as_ptr(), &message[..]), (start, &b"ok"[..]));
    }
}
