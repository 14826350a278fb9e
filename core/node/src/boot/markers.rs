//! Empty files in the data directory that record a verdict across restarts. Only an operator removes
//! them.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use minikv_base::env::disk::{Disk, Open};
use minikv_base::env::task;

use crate::StartError;

#[derive(Clone)]
pub(crate) struct Markers {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
}

impl Markers {
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: &Path) -> Markers {
        Markers {
            disk,
            dir: dir.to_owned(),
        }
    }

    pub(super) fn has(&self, name: &str) -> Result<bool, StartError> {
        let names = self
            .disk
            .names(&self.dir)
            .map_err(StartError::io("list files", &self.dir))?;
        Ok(names.iter().any(|found| found == name))
    }

    /// A failure is only logged, because the verdict must take effect in this run anyway.
    pub(super) async fn set(&self, name: &str) {
        let (Markers { disk, dir }, path) = (self.clone(), self.dir.join(name));
        let created = task::spawn_thread("marker", async move {
            match disk.open(&path, Open::CreateNew) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                file => file?.sync_data().await?,
            }
            disk.sync_dir(&dir).await
        });
        if let Err(error) = created.await.map_err(io::Error::other).flatten() {
            tracing::error!(%error, "cannot create the file `{name}` in the data directory; do not restart this node");
        }
    }
}
