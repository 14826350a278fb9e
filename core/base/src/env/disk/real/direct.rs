//! I/O that bypasses the page cache (`O_DIRECT`): appends, and reads of data that is needed only once. Measurements, and why a
//! torn write is harmless: [log-writes.md](../../../../../../docs/internals/decisions/log-writes.md).
//!
//! ```text
//!   before:  | block | block | tail..... |            a direct write takes whole blocks only,
//!   write:                   | tail, new bytes | new bytes, zeros |     so the tail is written again
//! ```
//! Always true:
//! * the tail is rewritten with the same bytes, so a torn write cannot change it;
//! * a write is padded with zeros to the end of its block, so only appends can be written this way;
//! * once the file system rejects a direct write, all writes go through the page cache.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the one place that touches real files"
)]

use std::fs;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};

use bytes::Bytes;
use parking_lot::Mutex;
use rustix::fs::OFlags;
use rustix::io::Errno;

/// Alignment of direct writes, in the file and in memory. No known device needs more.
const BLOCK: usize = 4096;
/// The maximum size of one direct write.
const BUFFER: usize = 2 << 20;

const MAX_SPARE: usize = 8;

/// Buffers belong to an operation, not to a file, so that memory does not grow with the open files.
static SPARE: Mutex<Vec<Vec<u8>>> = Mutex::new(Vec::new());

/// Calls `transfer` with an aligned buffer of `BUFFER` bytes, whose contents are arbitrary.
fn with_buffer<T>(transfer: impl FnOnce(&mut [u8]) -> T) -> T {
    let spare = SPARE.lock().pop();
    let mut memory = spare.unwrap_or_else(|| vec![0; BUFFER + BLOCK]);
    let result = transfer(aligned(&mut memory));
    let mut spare = SPARE.lock();
    if spare.len() < crate::env::memory::scaled(MAX_SPARE).max(2) {
        spare.push(memory);
    }
    result
}

/// The aligned part of `memory`, which is one block shorter.
fn aligned(memory: &mut [u8]) -> &mut [u8] {
    let (skip, len) = (memory.as_ptr().addr().wrapping_neg() % BLOCK, memory.len());
    &mut memory[skip..skip + len - BLOCK]
}

fn is_aligned(bytes: &[u8]) -> bool {
    (bytes.len() | bytes.as_ptr().addr()).is_multiple_of(BLOCK)
}

pub(super) enum Appended {
    Done,
    /// The file system rejects direct writes. Repeat the whole write through the page cache.
    Unsupported,
}

pub(super) struct DirectWriter {
    /// A second descriptor of the file.
    file: fs::File,
    /// Length of the file. An append must not make it longer.
    len: u64,
    /// The position at which the last append ended, and the bytes of that position's partial block.
    tail: Option<(u64, Vec<u8>)>,
}

impl DirectWriter {
    /// Returns `None` if the file system does not support direct writes.
    pub(super) fn open(file: &fs::File) -> Option<DirectWriter> {
        let len = file.metadata().ok()?.len();
        let again = reopen(file, fs::OpenOptions::new().write(true))?;
        Some(DirectWriter {
            file: again,
            len,
            tail: None,
        })
    }

    /// Writes all parts consecutively, starting at `at`. `cached` is the same file, for reads
    /// through the page cache.
    pub(super) fn append(
        &mut self,
        cached: &fs::File,
        parts: &[Bytes],
        at: u64,
    ) -> io::Result<Appended> {
        let total: usize = parts.iter().map(Bytes::len).sum();
        let end = at + total as u64;
        if end.next_multiple_of(BLOCK as u64) > self.len {
            return Ok(Appended::Unsupported);
        }
        if at.is_multiple_of(BLOCK as u64) && parts.iter().all(|part| is_aligned(part)) {
            self.tail = None;
            return write_parts(&self.file, parts, at);
        }
        with_buffer(|buffer| self.append_through(buffer, cached, parts, at..end))
    }

    fn append_through(
        &mut self,
        buffer: &mut [u8],
        cached: &fs::File,
        parts: &[Bytes],
        Range { start: at, end }: Range<u64>,
    ) -> io::Result<Appended> {
        let mut filled = (at % BLOCK as u64) as usize;
        let mut to = at - filled as u64;
        // After a failed write the last block is unknown, so `tail` is set again only on success.
        match self.tail.take() {
            Some((ended, tail)) if ended == at => buffer[..filled].copy_from_slice(&tail),
            _ => cached.read_exact_at(&mut buffer[..filled], to)?,
        }
        for part in parts {
            let mut rest = &part[..];
            while !rest.is_empty() {
                let (now, later) = rest.split_at(rest.len().min(BUFFER - filled));
                buffer[filled..filled + now.len()].copy_from_slice(now);
                filled += now.len();
                rest = later;
                if filled == BUFFER {
                    if let Appended::Unsupported = write(&self.file, buffer, to)? {
                        return Ok(Appended::Unsupported);
                    }
                    to += BUFFER as u64;
                    filled = 0;
                }
            }
        }
        let blocks = filled.next_multiple_of(BLOCK);
        buffer[filled..blocks].fill(0);
        if blocks > 0
            && let Appended::Unsupported = write(&self.file, &buffer[..blocks], to)?
        {
            return Ok(Appended::Unsupported);
        }
        self.tail = Some((end, buffer[filled - filled % BLOCK..filled].to_vec()));
        Ok(Appended::Done)
    }
}

/// Reopens the file for direct I/O. Returns `None` if the file system does not support it.
fn reopen(file: &fs::File, options: &mut fs::OpenOptions) -> Option<fs::File> {
    // Reopen by descriptor, because the file may have been renamed.
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    let options = options.custom_flags(OFlags::DIRECT.bits() as i32);
    options.open(path).ok()
}

/// Reads up to `buf.len()` bytes from the device. Returns `None` if the file system rejects direct
/// reads.
pub(super) fn read(file: &fs::File, buf: &mut [u8], at: u64) -> io::Result<Option<usize>> {
    // Opened for this read only: opening costs far less than waiting for the device, and no second
    // descriptor stays open.
    let Some(direct) = reopen(file, fs::OpenOptions::new().read(true)) else {
        return Ok(None);
    };
    if at.is_multiple_of(BLOCK as u64) && is_aligned(buf) {
        return read_blocks(&direct, buf, at);
    }
    // Each upload probes its drives at once, which would exhaust the spare buffers.
    if buf.len() <= BLOCK {
        return read_through(aligned(&mut [0; 3 * BLOCK]), &direct, buf, at);
    }
    with_buffer(|buffer| {
        let mut done = 0;
        for part in buf.chunks_mut(BUFFER - BLOCK) {
            let Some(read) = read_through(buffer, &direct, part, at + done as u64)? else {
                return Ok(None);
            };
            done += read;
            if read < part.len() {
                break;
            }
        }
        Ok(Some(done))
    })
}

fn read_through(
    buffer: &mut [u8],
    direct: &fs::File,
    buf: &mut [u8],
    at: u64,
) -> io::Result<Option<usize>> {
    let lead = (at % BLOCK as u64) as usize;
    let length = (lead + buf.len()).next_multiple_of(BLOCK);
    let blocks = &mut buffer[..length];
    let Some(done) = read_blocks(direct, blocks, at - lead as u64)? else {
        return Ok(None);
    };
    let read = done.saturating_sub(lead).min(buf.len());
    buf[..read].copy_from_slice(&blocks[lead..lead + read]);
    Ok(Some(read))
}

/// Reads whole blocks into an aligned buffer.
fn read_blocks(direct: &fs::File, blocks: &mut [u8], at: u64) -> io::Result<Option<usize>> {
    let mut done = 0;
    // A read ends within a block only at the end of the file.
    while done < blocks.len() && done.is_multiple_of(BLOCK) {
        match rustix::io::pread(direct, &mut blocks[done..], at + done as u64) {
            Ok(0) => break,
            Ok(read) => done += read,
            Err(Errno::INTR) => {}
            Err(Errno::INVAL | Errno::OPNOTSUPP) => return Ok(None),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(Some(done))
}

/// Writes aligned parts with one call, so that a hard disk does not miss a revolution between them.
fn write_parts(file: &fs::File, parts: &[Bytes], mut at: u64) -> io::Result<Appended> {
    let slices: Vec<IoSlice> = parts.iter().map(|part| IoSlice::new(part)).collect();
    let mut done = match rustix::io::pwritev(file, &slices, at) {
        Ok(written) => written - written % BLOCK,
        Err(Errno::INTR) => 0,
        Err(Errno::INVAL | Errno::OPNOTSUPP) => return Ok(Appended::Unsupported),
        Err(error) => return Err(error.into()),
    };
    for part in parts {
        let skip = done.min(part.len());
        if let Appended::Unsupported = write(file, &part[skip..], at + skip as u64)? {
            return Ok(Appended::Unsupported);
        }
        done -= skip;
        at += part.len() as u64;
    }
    Ok(Appended::Done)
}

/// Writes whole blocks.
fn write(file: &fs::File, blocks: &[u8], at: u64) -> io::Result<Appended> {
    let mut done = 0;
    while done < blocks.len() {
        match rustix::io::pwrite(file, &blocks[done..], at + done as u64) {
            // Less than one block was written, so retrying could loop forever. Fall back to a
            // buffered write, which either succeeds or reports the cause.
            Ok(written) if written < BLOCK => return Ok(Appended::Unsupported),
            // A write may end within a block: that block is written again.
            Ok(written) => done += written - written % BLOCK,
            Err(Errno::INTR) => {}
            Err(Errno::INVAL | Errno::OPNOTSUPP) => return Ok(Appended::Unsupported),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(Appended::Done)
}
