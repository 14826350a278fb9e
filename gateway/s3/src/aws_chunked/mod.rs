//! Decodes the aws-chunked framing of a body.
//!
//! ```text
//!   10000;chunk-signature=<64 hex>\r\n  <65536 bytes>  \r\n      signed
//!   10000\r\n                           <65536 bytes>  \r\n      unsigned
//!   0[;chunk-signature=…]\r\n                                     the last chunk
//!   x-amz-checksum-crc32c:sOO8/Q==\r\n                            trailer, where one was announced
//!   x-amz-trailer-signature:<64 hex>\r\n                          and signed
//!   \r\n
//! ```
//! Always true:
//! * the bytes of a chunk are passed on as they arrive, so memory does not grow with its size;
//! * a body is valid only with its last chunk, with valid signatures, and with exactly the declared length;
//! * sizes are hex digits only: no sign, no space, no `0x`, no overflow.
//!
//! The bytes of a chunk are passed on before its signature is verified. If it is wrong, an error follows, and the write is
//! abandoned.

use bytes::{Buf, Bytes};
use minikv_model::auth::signature_v4::ChunkSigner;
use minikv_service::store::payload::PayloadError;
use ring::digest::{Context, SHA256};

/// The maximum length of a chunk header or trailer line.
const MAX_LINE: usize = 1 << 10;
/// The maximum length of the trailer.
const MAX_TRAILER: usize = 16 << 10;
const SIGNATURE_FIELD: &str = "chunk-signature=";
const TRAILER_SIGNATURE: &str = "x-amz-trailer-signature";

pub struct Decoder {
    /// `None` if the chunks are not signed.
    signer: Option<Box<ChunkSigner>>,
    trailer_follows: bool,
    /// Declared bytes that have not arrived yet.
    left: u64,
    state: State,
    line: Vec<u8>,
    /// Hash of the current chunk. Boxed, to keep the future of every request small.
    hash: Box<Context>,
    claimed: String,
    trailer: Vec<(String, String)>,
    trailer_bytes: usize,
    trailer_signature: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Header,
    /// Number of bytes left in the chunk.
    Data(u64),
    /// After the bytes of a chunk.
    DataEnd,
    /// After the last chunk.
    Trailer,
}

impl Decoder {
    /// `declared`: length without framing.
    pub fn new(signer: Option<Box<ChunkSigner>>, trailer_follows: bool, declared: u64) -> Decoder {
        Decoder {
            signer,
            trailer_follows,
            left: declared,
            state: State::Header,
            line: Vec::new(),
            hash: Box::new(Context::new(&SHA256)),
            claimed: String::new(),
            trailer: Vec::new(),
            trailer_bytes: 0,
            trailer_signature: None,
        }
    }

    /// Consumes `input` and returns the next decoded body bytes, or `None` if more input is needed.
    pub fn next(&mut self, input: &mut Bytes) -> Result<Option<Bytes>, PayloadError> {
        while !input.is_empty() {
            match self.state {
                State::Data(to_come) => {
                    let here = (input.len() as u64).min(to_come) as usize;
                    let data = input.split_to(here);
                    if self.signer.is_some() {
                        self.hash.update(&data);
                    }
                    self.state = match to_come - here as u64 {
                        0 => State::DataEnd,
                        rest => State::Data(rest),
                    };
                    return Ok(Some(data));
                }
                _ => {
                    if let Some(line) = self.take_line(input)? {
                        self.line(&line)?;
                    }
                }
            }
        }
        Ok(None)
    }

    /// Call this at the end of the input. Returns the trailer.
    pub fn finish(&mut self) -> Result<Vec<(String, String)>, PayloadError> {
        if self.state != State::Trailer || self.left > 0 {
            return Err(PayloadError::Incomplete);
        }
        if !self.line.is_empty() {
            let line = std::mem::take(&mut self.line);
            self.trailer_line(line.strip_suffix(b"\r").unwrap_or(&line))?;
        }
        // The signature covers sorted lines, but not all clients send them sorted.
        self.trailer.sort_unstable();
        if self.trailer_follows
            && let Some(signer) = &mut self.signer
        {
            let lines: String = self
                .trailer
                .iter()
                .map(|(name, value)| format!("{name}:{value}\n"))
                .collect();
            let claimed = self
                .trailer_signature
                .as_deref()
                .ok_or(PayloadError::Trailer)?;
            if !signer.trailer(lines.as_bytes()).matches(claimed) {
                return Err(PayloadError::ChunkSignature);
            }
        }
        Ok(std::mem::take(&mut self.trailer))
    }

    /// Returns a complete line without its terminator. Chunk headers end with CRLF; trailer lines
    /// may end with LF.
    fn take_line(&mut self, input: &mut Bytes) -> Result<Option<Vec<u8>>, PayloadError> {
        let end = input.iter().position(|byte| *byte == b'\n');
        let take = end.map_or(input.len(), |at| at + 1);
        if self.line.len() + take > MAX_LINE {
            return Err(PayloadError::Framing("a line is too long"));
        }
        self.line.extend_from_slice(&input[..take]);
        input.advance(take);
        if end.is_none() {
            return Ok(None);
        }
        let mut line = std::mem::take(&mut self.line);
        line.pop();
        match line.last() {
            Some(b'\r') => {
                line.pop();
                Ok(Some(line))
            }
            _ if self.state == State::Trailer => Ok(Some(line)),
            _ => Err(PayloadError::Framing("a line does not end with CRLF")),
        }
    }

    fn line(&mut self, line: &[u8]) -> Result<(), PayloadError> {
        match self.state {
            State::Header => self.header(line),
            State::DataEnd if line.is_empty() => {
                self.check_chunk()?;
                self.state = State::Header;
                Ok(())
            }
            State::DataEnd => Err(PayloadError::Framing(
                "a chunk is longer than its declared size",
            )),
            State::Trailer => self.trailer_line(line),
            State::Data(_) => unreachable!("chunk data is never parsed as lines"),
        }
    }

    fn header(&mut self, line: &[u8]) -> Result<(), PayloadError> {
        let text = std::str::from_utf8(line)
            .map_err(|_| PayloadError::Framing("a chunk header is not ASCII"))?;
        let (size, extension) = match text.split_once(';') {
            Some((size, extension)) => (size, Some(extension)),
            None => (text, None),
        };
        let digits =
            !size.is_empty() && size.len() <= 16 && size.bytes().all(|b| b.is_ascii_hexdigit());
        let size = if digits {
            u64::from_str_radix(size, 16).ok()
        } else {
            None
        };
        let size = size.ok_or(PayloadError::Framing(
            "a chunk size is not a hexadecimal number",
        ))?;
        match (
            &self.signer,
            extension.map(|e| e.strip_prefix(SIGNATURE_FIELD)),
        ) {
            (Some(_), Some(Some(signature))) if signature.len() == 64 => {
                self.claimed = signature.to_owned()
            }
            (Some(_), _) => return Err(PayloadError::Framing("a chunk has no signature")),
            (None, None) => {}
            (None, Some(_)) => {
                return Err(PayloadError::Framing("an unsigned chunk has an extension"));
            }
        }
        if size > self.left {
            return Err(PayloadError::Incomplete);
        }
        self.left -= size;
        self.state = if size > 0 {
            State::Data(size)
        } else {
            State::Trailer
        };
        if size == 0 {
            self.check_chunk()?;
        }
        Ok(())
    }

    fn check_chunk(&mut self) -> Result<(), PayloadError> {
        let Some(signer) = &mut self.signer else {
            return Ok(());
        };
        let context = std::mem::replace(&mut *self.hash, Context::new(&SHA256));
        let mut hash = [0; 32];
        hash.copy_from_slice(context.finish().as_ref());
        if signer.chunk(&hash).matches(&self.claimed) {
            Ok(())
        } else {
            Err(PayloadError::ChunkSignature)
        }
    }

    fn trailer_line(&mut self, line: &[u8]) -> Result<(), PayloadError> {
        self.trailer_bytes += line.len() + 2;
        if self.trailer_bytes > MAX_TRAILER {
            return Err(PayloadError::Trailer);
        }
        if line.is_empty() {
            return Ok(());
        }
        if !self.trailer_follows {
            return Err(PayloadError::Framing(
                "unexpected data after the last chunk",
            ));
        }
        let text = std::str::from_utf8(line).map_err(|_| PayloadError::Trailer)?;
        let (name, value) = text.split_once(':').ok_or(PayloadError::Trailer)?;
        let (name, value) = (name.trim().to_ascii_lowercase(), value.trim().to_owned());
        if name == TRAILER_SIGNATURE {
            if self.trailer_signature.replace(value).is_some() {
                return Err(PayloadError::Trailer);
            }
        } else {
            self.trailer.push((name, value));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
