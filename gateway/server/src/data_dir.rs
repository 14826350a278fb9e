//! Chooses the disk that holds the data directory, for the server and for commands that open a stopped node.
//!
//! Always true: every file in the data directory is accessed through [`DataDir::root`], because a mirrored directory
//! does not exist on the real file system.

use std::path::Path;
use std::sync::Arc;

use minikv_base::env::Env;
use minikv_base::env::disk::DiskPath;
use minikv_model::config::Config;
pub use minikv_storage::mirror::MirrorError;
use minikv_storage::mirror::MirroredDisk;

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
    pub async fn of_server(config: &Config) -> Result<DataDir, MirrorError> {
        Ok(DataDir::plain(&config.data_dir))
    }

    /// The data directory of a stopped node. A plain directory is opened in the same way for any access.
    pub async fn of_stopped_node(path: &Path, _access: Access) -> Result<DataDir, MirrorError> {
        Ok(DataDir::plain(path))
    }

    pub fn plain(path: &Path) -> DataDir {
        DataDir {
            root: path.into(),
            mirror: None,
        }
    }

    pub fn mirrored(mirror: Arc<MirroredDisk>) -> DataDir {
        DataDir {
            root: DiskPath::new(mirror.clone(), mirror.data_dir()),
            mirror: Some(mirror),
        }
    }

    /// The environment of a node that uses this directory and has no peers.
    pub fn env(&self) -> Env {
        Env::alone(self.root.disk.clone())
    }

    /// Call this once nothing writes any more. Otherwise the next start of a mirror compares its copies in full.
    pub async fn close(&self) -> Result<(), MirrorError> {
        match &self.mirror {
            Some(mirror) => mirror.close().await,
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::os::unix::fs::PermissionsExt;
    use std::path::PathBuf;
    use std::time::Duration;

    use futures::future::{Either, select};
    use minikv_base::env::disk::RealDisk;
    use minikv_model::config::sources::ConfigArguments;
    use minikv_model::config::{Environment, load};
    use minikv_storage::mirror::MirrorOptions;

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
            if let Either::Left((ended, _)) = select(server, ready).await {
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
