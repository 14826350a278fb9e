//! One in-memory file: the written pages, layered over zeros or over a file on another disk.
//!
//! Always true: the other disk is never written to.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use parking_lot::RwLock;

use crate::env::disk::{Disk, File, Open};

const PAGE: u64 = 4096;

#[derive(Default)]
pub(super) struct MemoryFile(RwLock<Content>);

#[derive(Default)]
struct Content {
    /// The written pages, keyed by the offset of their first byte. Bytes past `len` are zero.
    pages: BTreeMap<u64, Vec<u8>>,
    original: Option<Original>,
    len: u64,
}

/// The file on the other disk.
struct Original {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// `None` until it is opened.
    file: Option<Arc<dyn File>>,
    /// The length of the original file, minus any part removed by truncation.
    len: u64,
}

impl MemoryFile {
    pub fn over(disk: Arc<dyn Disk>, path: PathBuf, len: u64) -> MemoryFile {
        let file = None;
        MemoryFile(RwLock::new(Content {
            pages: BTreeMap::new(),
            original: Some(Original {
                disk,
                path,
                file,
                len,
            }),
            len,
        }))
    }

    /// Opens the original file, if there is one. Must be called before reads and writes.
    pub fn open(&self) -> io::Result<()> {
        if let Some(original) = &mut self.0.write().original
            && original.file.is_none()
        {
            original.file = Some(original.disk.open(&original.path, Open::Read)?);
        }
        Ok(())
    }

    pub fn size(&self) -> u64 {
        self.0.read().len
    }
}

impl Content {
    /// The original file and its length, if it reaches beyond `at`.
    fn original_at(&self, at: u64) -> Option<(&dyn File, u64)> {
        let original = self.original.as_ref().filter(|one| at < one.len)?;
        Some((original.file.as_deref()?, original.len))
    }

    /// Fills the buffer as if nothing had been written.
    fn read_original(&self, buf: &mut [u8], at: u64) -> io::Result<()> {
        let mut read = 0;
        if let Some((file, len)) = self.original_at(at) {
            let wanted = (len - at).min(buf.len() as u64) as usize;
            read = file.read_at(&mut buf[..wanted], at)?;
        }
        buf[read..].fill(0);
        Ok(())
    }

    fn write(&mut self, mut bytes: &[u8], mut at: u64) -> io::Result<()> {
        while !bytes.is_empty() {
            let start = at / PAGE * PAGE;
            let mut page = match self.pages.remove(&start) {
                Some(page) => page,
                None => {
                    let mut page = vec![0; PAGE as usize];
                    self.read_original(&mut page, start)?;
                    page
                }
            };
            let rest = &mut page[(at - start) as usize..];
            let count = rest.len().min(bytes.len());
            rest[..count].copy_from_slice(&bytes[..count]);
            self.pages.insert(start, page);
            (bytes, at) = (&bytes[count..], at + count as u64);
            self.len = self.len.max(at);
        }
        Ok(())
    }
}

impl File for MemoryFile {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        let content = self.0.read();
        let len = content.len.saturating_sub(at).min(buf.len() as u64);
        content.read_original(&mut buf[..len as usize], at)?;
        for (start, page) in content.pages.range(at / PAGE * PAGE..at + len) {
            let (from, to) = (at.max(*start), (at + len).min(start + PAGE));
            let written = &page[(from - start) as usize..(to - start) as usize];
            buf[(from - at) as usize..(to - at) as usize].copy_from_slice(written);
        }
        Ok(len as usize)
    }

    fn try_read_at(&self, buf: &mut [u8], at: u64) -> Option<io::Result<usize>> {
        let is_in_memory = self.0.read().original_at(at).is_none();
        is_in_memory.then(|| self.read_at(buf, at))
    }

    fn write_at<'a>(&'a self, parts: &'a [Bytes], mut at: u64) -> BoxFuture<'a, io::Result<()>> {
        let mut content = self.0.write();
        let written = parts.iter().try_for_each(|part| {
            content.write(part, at)?;
            at += part.len() as u64;
            Ok(())
        });
        ready(written).boxed()
    }

    fn sync_data<'a>(&'a self) -> BoxFuture<'a, io::Result<()>> {
        ready(Ok(())).boxed()
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        let mut content = self.0.write();
        content.len = content.len.max(len);
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut content = self.0.write();
        content.pages.split_off(&len);
        if let Some(last) = content.pages.get_mut(&(len / PAGE * PAGE)) {
            last[(len % PAGE) as usize..].fill(0);
        }
        if let Some(original) = &mut content.original {
            original.len = original.len.min(len);
        }
        content.len = len;
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.size())
    }

    fn next_data(&self, at: u64) -> io::Result<Option<u64>> {
        let content = self.0.read();
        let written = content.pages.range(at / PAGE * PAGE..).next();
        let written = written.map(|(start, _)| at.max(*start));
        let original = match content.original_at(at) {
            Some((file, len)) => file.next_data(at)?.filter(|next| *next < len),
            None => None,
        };
        let next = written.into_iter().chain(original).min();
        Ok(next.filter(|next| *next < content.len))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::path::Path;

    use futures::executor::block_on;
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::env::disk::MemoryDisk;

    fn whole(file: &dyn File) -> Vec<u8> {
        let mut bytes = vec![9; file.len().unwrap() as usize];
        assert_eq!(file.read_at(&mut bytes, 0).unwrap(), bytes.len());
        bytes
    }

    #[test]
    fn file_reads_back_writes_and_leaves_its_original_unchanged() {
        let (dir, path) = (Path::new("/data"), Path::new("/data/file"));
        for seed in 0..50 {
            let mut random = SmallRng::seed_from_u64(seed);
            let mut below = |limit: usize| random.random_range(0..limit);
            let first: Vec<u8> = (0..below(20_000)).map(|at| at as u8 | 1).collect();
            let other = MemoryDisk::default();
            other.create_dir_all(dir).unwrap();
            let original = other.open(path, Open::CreateNew).unwrap();
            block_on(original.write_at(&[first.clone().into()], 0)).unwrap();

            let disk = MemoryDisk::over(Arc::new(other), dir).unwrap();
            let file = disk.open(path, Open::ReadWrite).unwrap();
            let mut model = first.clone();
            for step in 1..30 {
                let (at, len) = (below(30_000), 1 + below(6_000));
                if below(4) == 0 {
                    file.set_len(at as u64).unwrap();
                    model.resize(at, 0);
                } else {
                    block_on(file.write_at(&[vec![step; len].into()], at as u64)).unwrap();
                    model.resize(model.len().max(at + len), 0);
                    model[at..at + len].fill(step);
                }
                assert_eq!(whole(&*file), model, "seed {seed}");
                let at = below(40_000);
                let (mut some, rest) = ([9; 5000], model.get(at..).unwrap_or_default());
                let read = file.read_at(&mut some, at as u64).unwrap();
                assert_eq!(some[..read], rest[..rest.len().min(5000)], "seed {seed}");
                let next = file.next_data(at as u64).unwrap();
                let skipped = next.map_or(rest.len(), |next| next as usize - at);
                assert!(rest[..skipped].iter().all(|byte| *byte == 0), "seed {seed}");
            }
            disk.remove(path).unwrap();
            assert_eq!(whole(&*original), first, "seed {seed}");
        }
    }
}
