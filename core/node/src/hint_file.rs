//! A small mirrored file that holds one message, and without which a node can still start safely.

use std::io;
use std::path::Path;

use minikv_base::env::disk::Disk;
use minikv_base::env::task;
use minikv_base::jobs::JobError;
use minikv_storage::mirrored_file::{MirroredFile, MirroredRead};
use prost::Message;

use super::cluster::hosting::GroupHost;

const FORMAT: u32 = 1;

pub(super) struct HintFile {
    pub name: &'static str,
    pub magic: [u8; 8],
}

impl HintFile {
    /// `None` if the file is missing or unreadable.
    pub(super) fn read<M: Message + Default>(&self, disk: &dyn Disk, dir: &Path) -> Option<M> {
        let error = match MirroredFile::new(dir, self.name, self.magic).read(disk) {
            Ok(MirroredRead::Absent) => return None,
            Ok(MirroredRead::Intact { bodies, .. }) => {
                let body = bodies.into_iter().find(|body| body.format == FORMAT)?;
                match M::decode(body.bytes) {
                    Ok(message) => return Some(message),
                    Err(error) => error.to_string(),
                }
            }
            Ok(MirroredRead::Damaged(what)) => what,
            Err(error) => error.to_string(),
        };
        tracing::warn!(
            file = self.name,
            error,
            "ignoring an unreadable file; it will be written again"
        );
        None
    }

    /// Like `write`, but may block the calling thread.
    pub(super) async fn write_in(
        &self,
        disk: &dyn Disk,
        dir: &Path,
        message: &impl Message,
    ) -> io::Result<()> {
        let file = MirroredFile::new(dir, self.name, self.magic);
        file.write(disk, FORMAT, &message.encode_to_vec()).await
    }

    pub(super) async fn write(
        &self,
        host: &GroupHost,
        message: &impl Message,
    ) -> Result<(), JobError> {
        let file = MirroredFile::new(&host.options.data_dir, self.name, self.magic);
        let (disk, body) = (host.storage.disk.clone(), message.encode_to_vec());
        let write = async move { file.write(&*disk, FORMAT, &body).await };
        task::spawn_thread(self.name, write)
            .await
            .map_err(io::Error::other)
            .flatten()
            .map_err(|error| {
                JobError::transient(format!("cannot write the file `{}`: {error}", self.name))
            })
    }
}
