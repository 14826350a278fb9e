//! A file that uses only calls that every Unix has. All I/O goes through the page cache.
//!
//! On macOS, the standard library's `sync_data` is `fcntl(F_FULLFSYNC)`. A plain `fsync` there leaves
//! the data in the drive's cache.

use std::fs;
use std::io::{self, IoSlice};
use std::os::unix::fs::{FileExt, MetadataExt};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use rustix::io::Errno;

use crate::env::disk::File;

/// The maximum number of buffers that Linux and macOS accept in one vectored write.
const IOV_MAX: usize = 1024;

pub(super) struct PortableFile {
    pub(super) file: fs::File,
}

impl PortableFile {
    pub(super) fn new(file: fs::File) -> PortableFile {
        PortableFile { file }
    }

    pub(super) fn write_all_at(&self, parts: &[Bytes], mut at: u64) -> io::Result<()> {
        let mut slices: Vec<IoSlice<'_>> = parts
            .iter()
            .filter(|part| !part.is_empty())
            .map(|part| IoSlice::new(part))
            .collect();
        let mut rest = slices.as_mut_slice();
        while !rest.is_empty() {
            let count = rest.len().min(IOV_MAX);
            match rustix::io::pwritev(&self.file, &rest[..count], at) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    at += written as u64;
                    IoSlice::advance_slices(&mut rest, written);
                }
                Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}

impl File for PortableFile {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        let mut done = 0;
        while done < buf.len() {
            match self.file.read_at(&mut buf[done..], at + done as u64) {
                Ok(0) => break,
                Ok(read) => done += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    fn try_read_at(&self, _: &mut [u8], _: u64) -> Option<io::Result<usize>> {
        None
    }

    fn write_at<'a>(&'a self, parts: &'a [Bytes], at: u64) -> BoxFuture<'a, io::Result<()>> {
        async move { self.write_all_at(parts, at) }.boxed()
    }

    fn sync_data<'a>(&'a self) -> BoxFuture<'a, io::Result<()>> {
        async move { self.file.sync_data() }.boxed()
    }

    /// Writes zeros, as glibc does if the file system cannot preallocate.
    fn allocate(&self, len: u64) -> io::Result<()> {
        let zeros = vec![0; 1 << 20];
        let mut at = self.len()?;
        while at < len {
            let count = (len - at).min(zeros.len() as u64);
            self.file.write_all_at(&zeros[..count as usize], at)?;
            at += count;
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn is_deleted(&self) -> bool {
        self.file.metadata().is_ok_and(|found| found.nlink() == 0)
    }
}
