//! Recognizes a backup directory that is probably on the wrong disk: the path of a disk that is not
//! mounted, or a disk of the store itself.
//!
//! Always true: nothing is written, and a path that cannot be examined raises no suspicion.
//!
//! Elsewhere: whether a suspicion stops the backup (`preflight`).

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use http::Method;
use minikv_admin::drives::DriveListResponse;
use minikv_base::env::disk::{Disk, RealDisk};

use super::destination::parent;
use minikv_client::connection::ServerConnection;
use minikv_client::{CliClient, ClientCall};

/// Directories that conventionally hold only mount points.
const MOUNT_ROOTS: [&str; 4] = ["/mnt", "/media", "/run/media", "/Volumes"];

fn device(path: impl AsRef<Path>) -> Option<u64> {
    Some(path.as_ref().metadata().ok()?.dev())
}

/// The longest existing part of the path, without symbolic links.
fn existing_part(dir: &Path) -> Option<PathBuf> {
    std::path::absolute(dir)
        .ok()?
        .ancestors()
        .find_map(|path| path.canonicalize().ok())
}

fn is_of_a_store(dir: &Path) -> bool {
    ["label.twin", "identity.twin"]
        .iter()
        .any(|file| dir.join(file).is_file())
}

/// The drive or data directory that contains this directory.
pub(crate) fn enclosing_store(dir: &Path) -> Option<PathBuf> {
    let found = existing_part(dir)?;
    found
        .ancestors()
        .find(|path| is_of_a_store(path))
        .map(Path::to_owned)
}

/// Why a directory looks like the path of an unmounted disk.
pub fn unmounted(dir: &Path) -> Option<String> {
    let found = existing_part(dir)?;
    let is_on_disk_of = |other: &Path| device(&found) == device(other);
    let is_bare =
        !dir.exists() && is_on_disk_of(parent(&found)) && found.read_dir().ok()?.next().is_none();
    let mut roots = MOUNT_ROOTS.iter().map(Path::new);
    (is_bare || roots.any(|root| found.starts_with(root) && is_on_disk_of(parent(root))))
        .then(|| format!("no disk is mounted at {}", found.display()))
}

/// The drive or data directory that would be lost together with this directory.
pub(crate) async fn shared_disk(dir: &Path, server: &ServerConnection) -> Option<PathBuf> {
    let found = existing_part(dir)?;
    // The system disk is the usual place for a backup that is then copied elsewhere.
    if device(&found) == device("/") {
        return None;
    }
    let backing = RealDisk.backing(&found).ok()?;
    let shares_disk = |path: &Path| {
        RealDisk
            .backing(path)
            .is_ok_and(|other| other.shares_disk(&backing))
    };
    let call = ClientCall::new(Method::GET)
        .service("minikv")
        .path("/admin/v1/drives");
    let client = CliClient::admin(server.clone())
        .ok()?
        .for_transfers()
        .ok()?;
    let listed = client.send_json::<DriveListResponse>(call.once()).await;
    let drives = listed.into_iter().flat_map(|listed| listed.list.drives);
    // Examining a failed drive could block.
    let paths = drives
        .filter(|drive| drive.free.is_some())
        .map(|drive| PathBuf::from(drive.path));
    paths
        .chain([server.data_dir.clone()])
        .find(|path| shares_disk(path) && is_of_a_store(path))
}
