//! Chooses the disk that holds the data directory, for the server and for commands that open a stopped node.
//!
//! ```text
//!   a data directory is given     there
//!   only drives are given         where the drives already have it; otherwise mirrored over them on a single node,
//!                                 and in FIRST-DRIVE/minikv-data on a cluster member
//!   one drive is a data directory it becomes the first copy of a mirror (`grow`)
//! ```
//! A command's `--data-dir` may be such a list of drives, or one of them.
//!
//! Always true: every file in the data directory is accessed through [`DataDir::root`], because a mirrored directory
//! does not exist on the real file system.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::disk::{DiskPath, MemoryDisk, RealDisk};
use minikv_base::env::{Env, memory};
use minikv_config::drives::{DATA_DIR_ON_DRIVE, expand_with_home, is_in_use, names_drives};
use minikv_config::{ConfigError, Environment, ServerRole, ServerSettings};
pub use minikv_storage::mirror::MirrorError;
use minikv_storage::mirror::{MirrorOptions, MirroredDisk};

use super::cluster::membership::{MemberError, given};
use super::drives::{self, DriveSurvey, SURVEY_TIMEOUT};
use super::error::ServeError;
use super::{grow, location};

/// How long a client command waits for a drive. Those with the data directory never sleep.
const LOCATE_TIMEOUT: Duration = Duration::from_secs(5);

/// Where a data directory is.
enum DataDirLocation {
    Plain(PathBuf),
    Mirrored(Vec<PathBuf>),
    /// This one of the listed drives is a plain data directory.
    Unmirrored(PathBuf),
    /// These drives hold no data directory yet.
    Absent(Vec<PathBuf>),
}

impl DataDirLocation {
    fn on(drives: &[DriveSurvey]) -> Result<DataDirLocation, MirrorError> {
        let paths = drives.iter().map(|drive| drive.path.clone()).collect();
        let mirrors = drives.iter().filter(|drive| drive.has_mirror).count();
        let mut members = drives.iter().filter(|drive| drive.has_data_dir);
        // If both kinds are present, one of them is on a foreign drive.
        match (members.next(), members.next()) {
            _ if 2 * mirrors > drives.len() => Ok(DataDirLocation::Mirrored(paths)),
            (Some(one), Some(other)) => Err(MirrorError::SeveralStores(
                one.path.clone(),
                other.path.clone(),
            )),
            (Some(one), None) => Ok(DataDirLocation::Plain(one.path.join(DATA_DIR_ON_DRIVE))),
            (None, _) if mirrors > 0 => Ok(DataDirLocation::Mirrored(paths)),
            (None, _) => Ok(match drives.iter().find(|drive| drive.is_data_dir) {
                Some(drive) => DataDirLocation::Unmirrored(drive.path.clone()),
                None => DataDirLocation::Absent(paths),
            }),
        }
    }

    /// Interprets the `--data-dir` of a command.
    fn named_by(path: &Path, timeout: Duration) -> Result<DataDirLocation, MirrorError> {
        let plain = DataDirLocation::Plain(path.to_owned());
        let list = path.to_str().unwrap_or_default();
        let listed = || expand_with_home(list, &Environment::of_process());
        if names_drives(path) {
            let paths = listed().map_err(|error| MirrorError::Drive {
                path: path.to_owned(),
                cause: std::io::Error::other(error.to_string()),
            })?;
            return DataDirLocation::on(&drives::survey(&paths, timeout));
        }
        if path.exists() {
            let is_drive = path.join("label").is_file() || path.join("mirror/label").is_file();
            if !is_drive || path.join("identity").exists() {
                return Ok(plain);
            }
            return DataDirLocation::on(&drives::survey(&[path.to_owned()], timeout));
        }
        // `d1,d2` is a list only if those drives hold a store.
        if list.contains(',')
            && let Ok(paths) = listed()
        {
            return match DataDirLocation::on(&drives::survey(&paths, timeout))? {
                DataDirLocation::Absent(_) => Ok(plain),
                found => Ok(found),
            };
        }
        Ok(plain)
    }
}

/// Rejects a name for a new data directory, such as `d1,d2`, that commands take for the drives of a store.
fn require_unambiguous(dir: &Path) -> Result<(), MirrorError> {
    if dir.exists() {
        return Ok(());
    }
    match DataDirLocation::named_by(dir, SURVEY_TIMEOUT)? {
        DataDirLocation::Plain(found) if found == dir => Ok(()),
        _ => Err(MirrorError::Drive {
            path: dir.to_owned(),
            cause: std::io::Error::other(
                "it lists directories that hold a store\n  fix: give each drive its absolute path, or choose a name without commas",
            ),
        }),
    }
}

fn require_safe(dir: &Path) -> Result<(), MirrorError> {
    location::require_safe(dir).map_err(|cause| MirrorError::Drive {
        path: dir.to_owned(),
        cause,
    })
}

fn require_safe_drives(found: &[DriveSurvey]) -> Result<(), MirrorError> {
    // A drive with an obstacle may hang.
    for drive in found.iter().filter(|drive| drive.obstacle.is_none()) {
        require_safe(&drive.path)?;
    }
    Ok(())
}

/// A directory from which a command can read the files of a running server, such as
/// `credentials.toml`. It may be a copy in a mirror, so never write there.
pub fn locate(path: &Path) -> Result<PathBuf, MirrorError> {
    match DataDirLocation::named_by(path, LOCATE_TIMEOUT)? {
        DataDirLocation::Plain(dir) | DataDirLocation::Unmirrored(dir) => Ok(dir),
        DataDirLocation::Absent(_) => Ok(path.to_owned()),
        DataDirLocation::Mirrored(drives) => {
            let options = MirrorOptions {
                deadline: LOCATE_TIMEOUT,
                ..MirrorOptions::default()
            };
            // The work runs on a thread of its own, so blocking cannot stall it.
            futures::executor::block_on(MirroredDisk::locate(Arc::new(RealDisk), &drives, options))
        }
    }
}

/// Where a command may create a temporary file on the same disk as the result of [`locate`].
pub fn scratch_dir(located: &Path) -> PathBuf {
    let is_copy = located.ends_with("mirror/data") && located.with_file_name("label").is_file();
    let drive = located.ancestors().nth(2).filter(|_| is_copy);
    drive.map_or_else(|| located.to_owned(), |drive| drive.join("tmp"))
}

/// What a command does with the directory of a stopped node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    Read,
    Write,
    /// Writes, and creates the directory if needed.
    Create,
}

#[derive(Clone, Debug)]
pub struct DataDir {
    /// The directory and its disk. The disk also serves all other paths.
    pub root: DiskPath,
    pub mirror: Option<Arc<MirroredDisk>>,
}

impl DataDir {
    /// The data directory of a server.
    pub async fn of_server(loaded: &ServerSettings) -> Result<DataDir, ServeError> {
        if !loaded.drives.hold_data_dir {
            grow::require_plain(&loaded.config)?;
            if loaded.config.role == ServerRole::Node {
                require_unambiguous(&loaded.config.data_dir)?;
                require_safe(&loaded.config.data_dir)?;
                if !is_in_use(&loaded.config.data_dir) {
                    require_safe_drives(&drives::survey(&loaded.drives.paths, SURVEY_TIMEOUT))?;
                }
            }
            return Ok(DataDir::plain(&loaded.config.data_dir));
        }
        let found = drives::survey(&loaded.drives.paths, SURVEY_TIMEOUT);
        let paths = match DataDirLocation::on(&found)? {
            DataDirLocation::Plain(dir) => return Ok(DataDir::plain(&dir)),
            DataDirLocation::Mirrored(paths) => paths,
            DataDirLocation::Unmirrored(dir) => {
                require_safe_drives(&found)?;
                grow::into_mirror(loaded, &dir, &found).await?;
                loaded.drives.paths.clone()
            }
            DataDirLocation::Absent(paths) => match place_new(loaded, &found)? {
                Some(dir) => return Ok(DataDir::plain(&dir)),
                None => paths,
            },
        };
        let is_accepted = loaded.drives.accept_data_loss;
        match DataDir::open_mirror(&paths, mirror_options()).await {
            Err(MirrorError::NoQuorum { .. } | MirrorError::OnlyOutdatedCopy { .. })
                if is_accepted =>
            {
                let options = MirrorOptions {
                    accept_loss: true,
                    ..mirror_options()
                };
                Ok(DataDir::open_mirror(&paths, options).await?)
            }
            Ok(dir) if is_accepted => {
                dir.close().await?;
                Err(ConfigError::NoLossToAccept.into())
            }
            opened => Ok(opened?),
        }
    }

    /// The data directory of a stopped node. A plain directory is opened in the same way for any access.
    pub async fn of_stopped_node(path: &Path, access: Access) -> Result<DataDir, MirrorError> {
        match DataDirLocation::named_by(path, SURVEY_TIMEOUT)? {
            DataDirLocation::Plain(dir) | DataDirLocation::Unmirrored(dir) => {
                grow::require_complete(&dir)?;
                if access == Access::Create {
                    require_safe(&dir)?;
                }
                Ok(DataDir::plain(&dir))
            }
            DataDirLocation::Mirrored(drives) | DataDirLocation::Absent(drives) => {
                if access == Access::Create {
                    drives.iter().try_for_each(|drive| require_safe(drive))?;
                }
                let options = MirrorOptions {
                    create: access == Access::Create,
                    read_only: access == Access::Read,
                    ..mirror_options()
                };
                DataDir::open_mirror(&drives, options).await
            }
        }
    }

    async fn open_mirror(
        drives: &[PathBuf],
        options: MirrorOptions,
    ) -> Result<DataDir, MirrorError> {
        let mirror = MirroredDisk::open(Arc::new(RealDisk), drives, options).await?;
        Ok(DataDir::mirrored(mirror))
    }

    pub fn plain(path: &Path) -> DataDir {
        DataDir {
            root: path.into(),
            mirror: None,
        }
    }

    /// Nothing remains of it, however the process ends. It holds as much as the memory budget, which
    /// is half of a temporary server's memory.
    pub(crate) fn in_memory(path: &Path) -> DataDir {
        DataDir {
            root: DiskPath::new(Arc::new(MemoryDisk::with_capacity(memory::budget())), path),
            mirror: None,
        }
    }

    pub fn mirrored(mirror: Arc<MirroredDisk>) -> DataDir {
        DataDir {
            root: DiskPath::new(mirror.clone(), mirror.data_dir()),
            mirror: Some(mirror),
        }
    }

    /// The drives that the directory is mirrored over, if any.
    pub fn drives(&self) -> Vec<std::path::PathBuf> {
        let drives = self.mirror.iter().flat_map(|mirror| mirror.status().drives);
        drives.map(|drive| drive.path).collect()
    }

    /// The environment of a node that uses this directory and has no peers.
    pub fn env(&self) -> Env {
        Env::alone(self.root.disk.clone())
    }

    /// Call this once nothing writes any more.
    pub async fn close(&self) -> Result<(), MirrorError> {
        match &self.mirror {
            Some(mirror) => mirror.close().await,
            None => Ok(()),
        }
    }
}

fn mirror_options() -> MirrorOptions {
    MirrorOptions {
        accept_loss_hint: "start the server once with --accept-data-loss".to_owned(),
        ..MirrorOptions::default()
    }
}

/// The new data directory on drives that have none, or `None` if it is to be mirrored.
fn place_new(
    loaded: &ServerSettings,
    found: &[DriveSurvey],
) -> Result<Option<PathBuf>, ServeError> {
    let config = &loaded.config;
    let first = found.first().ok_or(MirrorError::NoDrives)?;
    let dir = first.path.join(DATA_DIR_ON_DRIVE);
    let joins = config
        .join
        .as_ref()
        .is_some_and(|join| !join.expose().is_empty());
    let may_join = joins || !config.initial_nodes.is_empty();
    // `initial-nodes` is not enough: the first drive may merely be unmounted.
    if !(joins || (may_join && given(&config.replace).is_some())) {
        drives::require_unused(&dir, found).map_err(MemberError::from)?;
    }
    require_safe_drives(found)?;
    if let Some(drive) = found.iter().find(|drive| drive.has_minio_files) {
        let dir = drive.path.clone();
        return Err(ConfigError::MinioStore { dir }.into());
    }
    if let Some(cluster) = given(&config.cluster).filter(|_| !may_join) {
        let (dir, cluster) = (config.data_dir.display().to_string(), cluster.to_owned());
        return Err(MemberError::Empty { dir, cluster }.into());
    }
    if !may_join && given(&config.advertise_addr).is_none() {
        drives::check_parity(loaded, &[found.len()])?;
        return Ok(None);
    }
    drives::check_parity(loaded, &loaded.drives.per_node)?;
    match &first.obstacle {
        Some(why) => Err(MirrorError::Drive {
            path: first.path.clone(),
            cause: std::io::Error::other(why.clone()),
        }
        .into()),
        None => Ok(Some(dir)),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::os::unix::fs::PermissionsExt;

    use futures::future::Either;
    use minikv_base::env::task::race;
    use minikv_config::load;
    use minikv_config::sources::ConfigArguments;

    use super::*;
    use crate::banner::Ready;
    use crate::credentials;

    /// Runs a server on the drives until it is ready, and then kills it. Returns the files that must survive.
    fn serve_once(drives: &[PathBuf], unused: &Path) -> Vec<Vec<u8>> {
        let environment = Environment::of(&[
            ("MINIKV_DATA_DIR", unused.to_str().unwrap()),
            ("MINIKV_S3_ADDR", "127.0.0.1:0"),
            ("MINIKV_HTTP_ADDR", "127.0.0.1:0"),
            ("MINIKV_TLS", "auto"),
            ("MINIKV_LOG", "error"),
        ]);
        let read = move || load(&ConfigArguments::default(), &environment);
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let mirror = MirroredDisk::open(Arc::new(RealDisk), drives, MirrorOptions::default());
            let dir = DataDir::mirrored(mirror.await.unwrap());
            let before = credentials::read(&dir.root).unwrap();
            let server = crate::run_in(
                read().unwrap(),
                Ready::Silent,
                Box::new(read),
                Some(dir.clone()),
            );
            let ready = Box::pin(async {
                // The file has the ports, which differ at every start.
                while credentials::read(&dir.root).unwrap() == before {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            });
            if let Either::Left(ended) = race(server, ready).await {
                panic!("the server ended: {ended:?}");
            }
            let file = credentials::read(&dir.root).unwrap().unwrap();
            let mut kept = vec![
                file.access_key.into_bytes(),
                std::fs::read(file.ca_cert.unwrap()).unwrap(),
            ];
            for name in ["keyring.toml", "tls/ca-key.pem", "identity"] {
                let path = dir.root.join(name);
                let mode = std::fs::metadata(path.real_path())
                    .unwrap()
                    .permissions()
                    .mode();
                assert_eq!(mode & 0o777, 0o600, "{name}");
                kept.push(path.read().unwrap());
            }
            assert!(dir.root.join("audit").real_path().is_dir());
            assert!(
                !dir.root.path.exists() && !unused.exists(),
                "a file bypassed the mirror"
            );
            dir.close().await.unwrap();
            // Each copy of the credentials works without the other drives.
            let copies = drives.iter().map(|drive| drive.join("mirror/data"));
            let copies = copies.filter_map(|copy| Some((credentials::read(&copy).unwrap()?, copy)));
            let copies = Vec::from_iter(copies);
            assert!(!copies.is_empty());
            for (file, copy) in copies {
                assert_eq!(file.ca_cert, Some(copy.join("tls/ca.pem")));
            }
            kept
        })
    }

    #[test]
    fn server_on_a_mirror_keeps_its_keys_when_two_drives_are_wiped() {
        let root = tempfile::tempdir().unwrap();
        let drives: Vec<_> = (1..=6)
            .map(|number| root.path().join(number.to_string()))
            .collect();
        let unused = root.path().join("unused");
        let first = serve_once(&drives, &unused);
        drives[..2]
            .iter()
            .for_each(|drive| std::fs::remove_dir_all(drive).unwrap());
        assert!(serve_once(&drives, &unused) == first);
    }
}
