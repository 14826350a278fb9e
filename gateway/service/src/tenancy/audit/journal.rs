//! Keeps records that are not in the store yet in small files in the data directory:
//! `audit/TIME.jsonl`.
//!
//! A killed process loses none of them, because the next start writes them to the store. The files
//! are not fsynced, so a power loss loses the records that the store did not have.
//!
//! Always true: a file that cannot be written delays nothing. Its records are also in memory.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use minikv_base::env::disk::{DiskPath, File, Open};

use super::batch::Packed;

pub struct Journal {
    dir: Option<DiskPath>,
    /// Ensures that a failure is logged only once.
    is_failing: AtomicBool,
}

/// A journal file left by an earlier process.
pub struct Leftover {
    pub at_ms: u64,
    /// Compressed, because an outage can leave hundreds of megabytes of text.
    pub packed: Packed,
}

impl Journal {
    pub fn open(data_dir: Option<&DiskPath>) -> (Journal, Vec<Leftover>) {
        let in_dir = |dir| Journal {
            dir,
            is_failing: AtomicBool::new(false),
        };
        let Some(dir) = data_dir.map(|data_dir| data_dir.join("audit")) else {
            return (in_dir(None), Vec::new());
        };
        let made = dir.disk.create_dir_with_mode(&dir.path, 0o700);
        match made.and_then(|()| read(&dir)) {
            Ok(left) => (in_dir(Some(dir)), left),
            Err(cause) => {
                warn(&dir, &cause);
                (in_dir(None), Vec::new())
            }
        }
    }

    fn path(&self, at_ms: u64) -> Option<DiskPath> {
        Some(self.dir.as_ref()?.join(format!("{at_ms:013}.jsonl")))
    }

    /// Appends lines to the file for `at_ms`. Returns the error, which is already logged.
    pub async fn append(
        &self,
        file: &mut Option<Arc<dyn File>>,
        at_ms: u64,
        text: &[u8],
    ) -> Option<io::Error> {
        let path = self.path(at_ms)?;
        let add = async {
            let file = match file {
                Some(file) => file,
                None => file.insert(open_or_create(&path)?),
            };
            file.write_at(&[Bytes::copy_from_slice(text)], file.len()?)
                .await
        };
        let added = add.await;
        self.check(&path, &added);
        added.err()
    }

    fn check(&self, path: &DiskPath, done: &io::Result<()>) {
        let Err(cause) = done else {
            self.is_failing.store(false, Ordering::Relaxed);
            return;
        };
        if !self.is_failing.swap(true, Ordering::Relaxed) {
            warn(path, cause);
        }
    }

    /// Removes a file whose records are in the store.
    pub fn remove(&self, at_ms: u64) {
        let Some(path) = self.path(at_ms) else { return };
        match path.disk.remove(&path.path) {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => {}
            removed => self.check(&path, &removed),
        }
    }
}

fn open_or_create(path: &DiskPath) -> io::Result<Arc<dyn File>> {
    match path.disk.open(&path.path, Open::CreateNew) {
        Err(cause) if cause.kind() == io::ErrorKind::AlreadyExists => {
            path.disk.open(&path.path, Open::ReadWrite)
        }
        created => created,
    }
}

fn read(dir: &DiskPath) -> io::Result<Vec<Leftover>> {
    let mut left = Vec::new();
    for entry in dir.disk.list(&dir.path)? {
        let path = entry.path;
        if path.ends_with("last") {
            // Earlier versions kept the name of an object here.
            dir.disk.remove(&path)?;
            continue;
        }
        let name = path.file_name().and_then(|name| name.to_str());
        let at_ms = name.and_then(|name| name.strip_suffix(".jsonl")?.parse().ok());
        let Some(at_ms) = at_ms else { continue };
        let mut text = dir.with_path(path).read()?;
        // The last line may be truncated.
        let end = text.iter().rposition(|byte| *byte == b'\n');
        text.truncate(end.map_or(0, |end| end + 1));
        let packed = Packed::new(&text)?;
        left.push(Leftover { at_ms, packed });
    }
    left.sort_by_key(|one| one.at_ms);
    Ok(left)
}

fn warn(path: &DiskPath, cause: &io::Error) {
    let path = path.display();
    tracing::warn!(%path, %cause, "cannot use the audit journal; records that are not in the store yet will be lost if this process is killed");
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[tokio::test]
    async fn killed_process_leaves_its_complete_lines() {
        let dir = tempfile::tempdir().unwrap();
        let dir = DiskPath::from(dir.path());
        let (journal, left) = Journal::open(Some(&dir));
        assert!(left.is_empty());
        let mut file = None;
        journal.append(&mut file, 5, b"{\"a\":1}\n").await;
        journal.append(&mut file, 5, b"{\"a\":2}\n{\"a\":").await;
        journal.append(&mut None, 3, b"{}\n").await;
        let (journal, left) = Journal::open(Some(&dir));
        let left: Vec<_> = left
            .into_iter()
            .map(|one| (one.at_ms, one.packed))
            .collect();
        let packed = |text: &[u8]| Packed::new(text).unwrap();
        assert_eq!(
            left,
            [(3, packed(b"{}\n")), (5, packed(b"{\"a\":1}\n{\"a\":2}\n"))]
        );
        journal.remove(3);
        journal.remove(5);
        assert!(Journal::open(Some(&dir)).1.is_empty());
    }
}
