//! An in-memory file system for a node that persists nothing: a gateway, a temporary server, or a
//! node that reads a data directory without changing it.
//!
//! It behaves like Linux as far as the core can observe. Space that is allocated but never written
//! takes no memory.
//!
//! Always true: all data is discarded when the last handle is dropped.

mod file;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use file::MemoryFile;
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use parking_lot::Mutex;

use super::{DirEntry, DirLock, Disk, File, Open, Space};

/// The capacity of a disk without one, which is never used up. A log needs free space in order to open.
const CAPACITY: u64 = 64 << 30;

#[derive(Clone, Default)]
pub struct MemoryDisk {
    nodes: Arc<Mutex<BTreeMap<PathBuf, Node>>>,
    capacity: Option<u64>,
}

#[derive(Clone)]
enum Node {
    Dir,
    File(Arc<MemoryFile>),
}

impl Node {
    fn size(&self) -> u64 {
        match self {
            Node::Dir => 0,
            Node::File(file) => file.size(),
        }
    }
}

struct Locked;

impl DirLock for Locked {}

fn is_root(path: &Path) -> bool {
    path.parent().is_none() || path == Path::new(".")
}

fn is_dir(nodes: &BTreeMap<PathBuf, Node>, path: &Path) -> bool {
    is_root(path) || matches!(nodes.get(path), Some(Node::Dir))
}

fn parent_exists(nodes: &BTreeMap<PathBuf, Node>, path: &Path) -> io::Result<()> {
    match path.parent().is_none_or(|above| is_dir(nodes, above)) {
        true => Ok(()),
        false => Err(ErrorKind::NotFound.into()),
    }
}

impl MemoryDisk {
    /// A disk whose files use up its free space, so that a node stops accepting data. The disk itself
    /// rejects no write.
    pub fn with_capacity(bytes: u64) -> MemoryDisk {
        MemoryDisk {
            nodes: Arc::default(),
            capacity: Some(bytes),
        }
    }

    /// Starts with the contents of a directory on another disk. Only changes take memory; the other
    /// disk is never written to.
    pub fn over(other: Arc<dyn Disk>, dir: &Path) -> io::Result<MemoryDisk> {
        let disk = MemoryDisk::default();
        disk.create_dir_all(dir)?;
        let mut found = other.list(dir)?;
        while let Some(DirEntry { path, len, is_dir }) = found.pop() {
            // Try to list every entry as a directory, because a link to a directory is reported as
            // a file.
            let node = match other.list(&path) {
                Ok(inside) => {
                    found.extend(inside);
                    Node::Dir
                }
                Err(error) if is_dir => return Err(error),
                Err(_) => Node::File(Arc::new(MemoryFile::over(other.clone(), path.clone(), len))),
            };
            disk.nodes.lock().insert(path, node);
        }
        Ok(disk)
    }
}

impl Disk for MemoryDisk {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn File>> {
        let mut nodes = self.nodes.lock();
        match (nodes.get(path), how) {
            (Some(_), Open::CreateNew) => Err(ErrorKind::AlreadyExists.into()),
            (Some(Node::File(file)), _) => {
                file.open()?;
                Ok(file.clone())
            }
            (Some(Node::Dir), _) => Err(ErrorKind::IsADirectory.into()),
            (None, Open::CreateNew) => {
                parent_exists(&nodes, path)?;
                let file = Arc::<MemoryFile>::default();
                nodes.insert(path.to_owned(), Node::File(file.clone()));
                Ok(file)
            }
            (None, _) => Err(ErrorKind::NotFound.into()),
        }
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut nodes = self.nodes.lock();
        for dir in path.ancestors().filter(|dir| !is_root(dir)) {
            match nodes.get(dir) {
                Some(Node::File(_)) => return Err(ErrorKind::AlreadyExists.into()),
                _ => _ = nodes.insert(dir.to_owned(), Node::Dir),
            }
        }
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut nodes = self.nodes.lock();
        parent_exists(&nodes, to)?;
        if !nodes.contains_key(from) {
            return Err(ErrorKind::NotFound.into());
        }
        let moved = nodes.extract_if(.., |path, _| path.starts_with(from));
        let moved: Vec<(PathBuf, Node)> = moved.collect();
        for (path, node) in moved {
            let below = path.strip_prefix(from).unwrap_or(Path::new(""));
            let path = match below.as_os_str().is_empty() {
                true => to.to_owned(),
                false => to.join(below),
            };
            nodes.insert(path, node);
        }
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut nodes = self.nodes.lock();
        if nodes.keys().any(|other| other.parent() == Some(path)) {
            return Err(ErrorKind::DirectoryNotEmpty.into());
        }
        let removed = nodes.remove(path);
        removed.map(drop).ok_or_else(|| ErrorKind::NotFound.into())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let nodes = self.nodes.lock();
        if !is_dir(&nodes, dir) {
            return Err(ErrorKind::NotFound.into());
        }
        let entries = nodes.iter().filter(|(path, _)| path.parent() == Some(dir));
        let entries = entries.map(|(path, node)| DirEntry {
            path: path.clone(),
            len: node.size(),
            is_dir: matches!(node, Node::Dir),
        });
        Ok(entries.collect())
    }

    fn sync_dir<'a>(&'a self, dir: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        let there = match is_dir(&self.nodes.lock(), dir) {
            true => Ok(()),
            false => Err(ErrorKind::NotFound.into()),
        };
        ready(there).boxed()
    }

    fn space(&self, _: &Path) -> io::Result<Space> {
        let (capacity, used): (u64, u64) = match self.capacity {
            Some(capacity) => (capacity, self.nodes.lock().values().map(Node::size).sum()),
            None => (CAPACITY, 0),
        };
        Ok(Space {
            capacity,
            free: capacity.saturating_sub(used),
        })
    }

    /// Takes no real lock, because no other process can reach this disk.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        let mut nodes = self.nodes.lock();
        parent_exists(&nodes, path)?;
        let file = || Node::File(Arc::default());
        nodes.entry(path.to_owned()).or_insert_with(file);
        Ok(Box::new(Locked))
    }

    fn is_in_memory(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use bytes::Bytes;
    use futures::executor::block_on;

    use super::*;

    /// Log segments are preallocated. That must not cost a gateway any memory.
    #[test]
    fn allocated_space_reads_as_zeros_and_takes_no_memory() {
        let disk = MemoryDisk::default();
        disk.create_dir_all(Path::new("/data/log")).unwrap();
        let path = Path::new("/data/log/1");
        let file = disk.open(path, Open::CreateNew).unwrap();
        file.allocate(1 << 40).unwrap();
        block_on(file.write_at(&[Bytes::from_static(b"ab"), Bytes::from_static(b"c")], 4)).unwrap();
        let mut read = [9; 10];
        assert_eq!(file.read_at(&mut read, 2).unwrap(), 10);
        assert_eq!(&read, b"\0\0abc\0\0\0\0\0");
        assert_eq!(file.len().unwrap(), 1 << 40);
        assert_eq!(file.next_data(4096).unwrap(), None);
        file.set_len(5).unwrap();
        assert_eq!(file.read_at(&mut read, 4).unwrap(), 1);
    }

    #[test]
    fn directory_operations_behave_like_a_real_disk() {
        let disk = MemoryDisk::default();
        let (dir, file) = (Path::new("/data/a"), Path::new("/data/a/file"));
        let kind = |result: io::Result<()>| result.unwrap_err().kind();
        let open = |how| disk.open(file, how).map(drop);
        assert_eq!(kind(open(Open::CreateNew)), ErrorKind::NotFound);
        disk.create_dir_all(dir).unwrap();
        open(Open::CreateNew).unwrap();
        assert_eq!(kind(open(Open::CreateNew)), ErrorKind::AlreadyExists);
        assert_eq!(kind(disk.remove(dir)), ErrorKind::DirectoryNotEmpty);
        disk.rename(dir, Path::new("/data/b")).unwrap();
        assert_eq!(kind(open(Open::Read)), ErrorKind::NotFound);
        let listed = disk.list(Path::new("/data/b")).unwrap();
        assert_eq!(listed[0].path, Path::new("/data/b/file"));
        disk.remove(&listed[0].path).unwrap();
        disk.remove(Path::new("/data/b")).unwrap();
        assert!(disk.list(Path::new("/data")).unwrap().is_empty());
    }
}
