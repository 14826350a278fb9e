//! Ties `log/`, `locations/` and each group's directory to their node.
//!
//! Each of them decides what is garbage in the others, so one from another node would have live data
//! deleted. A mark is an empty file whose name identifies the owner: it cannot be torn, and a directory
//! that is copied over another one leaves both marks.
//!
//! Always true: no directory is opened while any of them has a foreign mark. One without a mark is
//! accepted and marked, because earlier versions wrote none.
//!
//! A group's mark also shows that its replica has not been given up (`cluster::hosted_file`).

use std::io::{self, ErrorKind};
use std::path::Path;

use minikv_base::env::disk::{Disk, Open};
use minikv_storage::mirrored_file::is_full;

use crate::StartError;
use crate::boot::identity::Identity;

const PREFIX: &str = "owner-";

#[derive(Clone, Copy)]
pub(crate) struct DirectoryOwner {
    pub cluster: u128,
    pub node: u64,
}

impl From<&Identity> for DirectoryOwner {
    fn from(identity: &Identity) -> DirectoryOwner {
        DirectoryOwner {
            cluster: identity.cluster,
            node: identity.node.0,
        }
    }
}

impl DirectoryOwner {
    pub(crate) fn mark_name(self, dir: &Path) -> String {
        let role = dir.file_name().unwrap_or_default().display();
        format!("{PREFIX}{:032x}-{}-{role}", self.cluster, self.node)
    }

    /// Fails if a subdirectory belongs to another cluster, node or group. Changes nothing.
    pub(crate) fn check(
        self,
        disk: &dyn Disk,
        data_dir: &Path,
        data_groups: u16,
    ) -> Result<(), StartError> {
        let groups = (0..=data_groups).map(|group| format!("groups/g{group}"));
        for name in ["log", "places"]
            .map(String::from)
            .into_iter()
            .chain(groups)
        {
            let dir = data_dir.join(name);
            let names = match disk.names(&dir) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                names => names.map_err(StartError::io("list the files", &dir))?,
            };
            let own = self.mark_name(&dir);
            let mut names = names.iter().filter_map(|name| name.to_str());
            if let Some(found) = names.find(|name| name.starts_with(PREFIX) && *name != own) {
                return Err(StartError::Io {
                    what: format!(
                        "{} holds files of another store, node or group; move it aside and put \
                         this node's own directory back, replace the node, or restore a backup",
                        dir.display()
                    ),
                    cause: io::Error::other(format!("expected {own}, found {found}")),
                });
            }
        }
        Ok(())
    }

    /// Durably removes the mark, if the directory exists. Idempotent.
    pub(crate) async fn unmark(self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        let unless_missing = |result: io::Result<()>| match result {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result,
        };
        if let Err(error) = disk.names(dir) {
            return unless_missing(Err(error));
        }
        unless_missing(disk.remove(&dir.join(self.mark_name(dir))))?;
        disk.sync_dir(dir).await
    }

    /// Marks a directory that was opened successfully.
    pub(crate) async fn mark(self, disk: &dyn Disk, dir: &Path) -> Result<(), StartError> {
        let path = dir.join(self.mark_name(dir));
        if disk.open(&path, Open::Read).is_ok() {
            return Ok(());
        }
        let marked = match disk.open(&path, Open::CreateNew) {
            Ok(_) => disk.sync_dir(dir).await,
            // A node must start on a full disk. A later start adds the mark.
            Err(error) if is_full(&error) => Ok(()),
            Err(error) => Err(error),
        };
        marked.map_err(StartError::io("record the owner", dir))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A different name would make every existing directory look foreign.
    #[test]
    fn name_of_a_mark_never_changes() {
        let owner = DirectoryOwner {
            cluster: 0xabc,
            node: 12,
        };
        assert_eq!(
            owner.mark_name(Path::new("/data/groups/g3")),
            "owner-00000000000000000000000000000abc-12-g3"
        );
    }
}
