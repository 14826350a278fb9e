//! I/O that bypasses the page cache (`O_DIRECT`): appends for the blob stream, and reads for the scrubber. Measurements, and why a
//! torn write is harmless: [log-writes.md](../../../../../../docs/decisions/log-writes.md).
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
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};

use bytes::Bytes;
use rustix::fs::OFlags;
use rustix::io::Errno;

/// Alignment of direct writes, in the file and in memory. No known device needs more.
const BLOCK: usize = 4096;
/// The maximum size of one direct write.
const BUFFER: usize = 2 << 20;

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
    /// The allocation behind the write buffer. It is one block longer than `BUFFER`, so that it
    /// contains an aligned range of `BUFFER` bytes. Empty until the first write.
    memory: Vec<u8>,
    /// The position at which the last append ended. The buffer starts with that position's partial
    /// block.
    tail: Option<u64>,
}

impl DirectWriter {
    /// Returns `None` if the file system does not support direct writes.
    pub(super) fn open(file: &fs::File) -> Option<DirectWriter> {
        let len = file.metadata().ok()?.len();
        let again = reopen(file, fs::OpenOptions::new().write(true))?;
        Some(DirectWriter {
            file: again,
            len,
            memory: Vec::new(),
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
        if self.memory.is_empty() {
            self.memory = vec![0; BUFFER + BLOCK];
        }
        let skip = self.memory.as_ptr().align_offset(BLOCK);
        let Some(buffer) = self.memory.get_mut(skip..skip + BUFFER) else {
            return Ok(Appended::Unsupported);
        };
        let mut filled = (at % BLOCK as u64) as usize;
        let mut to = at - filled as u64;
        // After a failed write the start of the buffer is unknown, so `tail` is set again only on
        // success.
        if self.tail.take() != Some(at) {
            cached.read_exact_at(&mut buffer[..filled], to)?;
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
        buffer.copy_within(filled - filled % BLOCK..filled, 0);
        self.tail = Some(end);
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
    let lead = (at % BLOCK as u64) as usize;
    let length = (lead + buf.len()).next_multiple_of(BLOCK);
    let mut memory = vec![0; length + BLOCK];
    let skip = memory.as_ptr().align_offset(BLOCK);
    let Some(blocks) = memory.get_mut(skip..skip + length) else {
        return Ok(None);
    };
    let mut done = 0;
    // A read ends within a block only at the end of the file.
    while done < length && done.is_multiple_of(BLOCK) {
        match rustix::io::pread(&direct, &mut blocks[done..], at - lead as u64 + done as u64) {
            Ok(0) => break,
            Ok(read) => done += read,
            Err(Errno::INTR) => {}
            Err(Errno::INVAL | Errno::OPNOTSUPP) => return Ok(None),
            Err(error) => return Err(error.into()),
        }
    }
    let read = done.saturating_sub(lead).min(buf.len());
    buf[..read].copy_from_slice(&blocks[lead..lead + read]);
    Ok(Some(read))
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
