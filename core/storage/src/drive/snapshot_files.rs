//! I/O on the files in a drive's `snapshots` directory.
//!
//! Always true:
//! * no file stays open, so a failed drive can be unmounted;
//! * the drive's label is read before anything is created or removed, and again before a result is
//!   trusted. An empty mount point is therefore never written to.
//!
//! Elsewhere: what the files mean (`drives::snapshots`).

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use minikv_base::env::disk::{Disk, Open};

use super::device::DriveState;
use super::{Drive, DriveError};

pub const SNAPSHOTS: &str = "snapshots";

/// The names and lengths of the snapshot files of the drive at `drive`.
pub fn list_snapshot_files(disk: &dyn Disk, drive: &Path) -> io::Result<Vec<(String, u64)>> {
    let entries = match disk.list(&drive.join(SNAPSHOTS)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        entries => entries?,
    };
    let files = entries.into_iter().filter_map(|entry| {
        let name = entry.path.file_name()?.to_str()?.to_owned();
        (!entry.is_dir).then_some((name, entry.len))
    });
    Ok(files.collect())
}

impl DriveState {
    fn snapshot_path(&self, name: &str) -> PathBuf {
        self.path.join(SNAPSHOTS).join(name)
    }

    async fn write_snapshot_file(&self, name: &str, at: u64, bytes: Bytes) -> io::Result<()> {
        let path = self.snapshot_path(name);
        let how = if at == 0 {
            self.disk.create_dir_all(&self.path.join(SNAPSHOTS))?;
            Open::CreateNew
        } else {
            Open::ReadWrite
        };
        let file = self.disk.open(&path, how)?;
        if file.len()? < at {
            return Err(ErrorKind::NotFound.into());
        }
        file.write_at(&[bytes], at).await?;
        file.sync_data().await
    }

    async fn sync_snapshot_names(&self) -> io::Result<()> {
        self.disk.sync_dir(&self.path.join(SNAPSHOTS)).await?;
        self.disk.sync_dir(&self.path).await
    }
}

impl Drive {
    /// Works before the drive is attached.
    pub async fn snapshot_files(&self) -> Result<Vec<(String, u64)>, DriveError> {
        let state = self.state.clone();
        let is_online = self.online_id().is_some();
        self.on_read_thread(Box::pin(async move {
            let listed = list_snapshot_files(&*state.disk, &state.path);
            if is_online {
                state.probe()?;
            }
            listed.map_err(|error| DriveError::Unavailable(format!("it cannot be listed: {error}")))
        }))
        .await
    }

    /// Reads exactly `len` bytes, bypassing the page cache.
    pub async fn read_snapshot(&self, name: &str, at: u64, len: u64) -> Result<Bytes, DriveError> {
        self.require_online()?;
        let (state, path) = (self.state.clone(), self.state.snapshot_path(name));
        self.on_read_thread(Box::pin(async move {
            let mut bytes = vec![0; len as usize];
            let read = async {
                let file = state.disk.open(&path, Open::Read)?;
                file.readable().await;
                file.read_uncached_at(&mut bytes, at)
            };
            let what = match read.await {
                Ok(read) if read as u64 == len => return Ok(bytes.into()),
                Ok(_) => "the file is truncated".to_owned(),
                Err(error) => error.to_string(),
            };
            state.probe()?;
            Err(DriveError::Damaged(format!("{}: {what}", path.display())))
        }))
        .await
    }

    /// Writes and fsyncs the next bytes of a file, if that leaves `kept` bytes free. Offset 0 creates it.
    pub async fn write_snapshot(
        &self,
        name: &str,
        at: u64,
        bytes: Bytes,
        kept: u64,
    ) -> Result<(), DriveError> {
        self.require_writable()?;
        let (state, name) = (self.state.clone(), name.to_owned());
        self.on_write_thread(Box::pin(async move {
            let len = bytes.len() as u64;
            state.probe()?;
            drop(state.take_space(len, |_| kept).await?);
            match state.write_snapshot_file(&name, at, bytes).await {
                Ok(()) => state.health.lock().written_bytes += len,
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    state.probe()?;
                    return Err(DriveError::Damaged(format!(
                        "{name} is missing or truncated"
                    )));
                }
                Err(error) => return Err(state.write_failed(&error)),
            }
            state.probe()
        }))
        .await
    }

    /// Makes the names of all files durable, and then durably renames one.
    pub async fn publish_snapshot(&self, draft: &str, name: &str) -> Result<(), DriveError> {
        self.require_writable()?;
        let state = self.state.clone();
        let (from, to) = (state.snapshot_path(draft), state.snapshot_path(name));
        self.on_write_thread(Box::pin(async move {
            let published = async {
                state.sync_snapshot_names().await?;
                state.disk.rename(&from, &to)?;
                state.disk.sync_dir(&state.path.join(SNAPSHOTS)).await
            };
            let published = published.await;
            state.probe()?;
            published.map_err(|error| state.write_failed(&error))
        }))
        .await
    }

    /// Durably removes these files.
    pub async fn remove_snapshot_files(&self, names: Vec<String>) -> Result<(), DriveError> {
        const AT_ONCE: usize = 32;
        for names in names.chunks(AT_ONCE) {
            self.require_online()?;
            let (state, names) = (self.state.clone(), names.to_vec());
            self.on_write_thread(Box::pin(async move {
                state.probe()?;
                for name in names {
                    match state.disk.remove(&state.snapshot_path(&name)) {
                        Err(error) if error.kind() != ErrorKind::NotFound => {
                            return Err(state.write_failed(&error));
                        }
                        _ => {}
                    }
                }
                let synced = state.disk.sync_dir(&state.path.join(SNAPSHOTS)).await;
                state.probe()?;
                synced.map_err(|error| state.write_failed(&error))
            }))
            .await?;
        }
        Ok(())
    }
}
