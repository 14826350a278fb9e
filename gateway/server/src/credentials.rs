//! `credentials.toml` in the data directory: the root credentials and the server's addresses, for
//! users and for commands such as `minikv put`.
//!
//! Group 0 stores the credentials. The file is a copy that is rewritten at every start.
//!
//! Always true:
//! * only the owner can read the file, from the moment it is created;
//! * the file is replaced atomically (temporary file, then rename), except on a full disk.

use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use minikv_base::env::disk::{DiskPath, Open};
use minikv_config::Secret;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::atomic_file;

const HEAD: &str = "\
# The root credentials of this minikv, and where it listened when it was last started.
# With this file, anybody can read and change every object. The server writes it at every start; changes here have no effect.
";

#[derive(Clone, PartialEq, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct CredentialsFile {
    pub access_key: String,
    pub secret_key: Secret,
    pub s3_endpoint: String,
    pub http_endpoint: String,
    /// The CA of `--tls auto`. In a mirror, the file has a path relative to itself, because any one
    /// copy may be lost. `read` resolves it.
    pub ca_cert: Option<PathBuf>,
    /// The file given by `--tls-cert`. Commands on this machine trust that exact certificate,
    /// regardless of the address that they connect to.
    pub server_cert: Option<PathBuf>,
    /// The only region that the server accepts.
    pub region: Option<String>,
}

/// The fields of the file that were added after `CredentialsFile` was released.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct AddedFields {
    s3_url: Option<String>,
}

/// The serialized form. It is a separate type because `Secret` never serializes its text.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct SerializedCredentials<'a> {
    access_key: &'a str,
    secret_key: &'a str,
    s3_endpoint: &'a str,
    http_endpoint: &'a str,
    ca_cert: Option<&'a Path>,
    server_cert: Option<&'a Path>,
    region: Option<&'a str>,
    s3_url: Option<&'a str>,
}

pub fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("credentials.toml")
}

pub(crate) fn file_in(data_dir: &DiskPath) -> DiskPath {
    data_dir.with_path(path(&data_dir.path))
}

/// `None` when there is no such file.
pub fn read(data_dir: impl Into<DiskPath>) -> io::Result<Option<CredentialsFile>> {
    let data_dir = data_dir.into();
    let file: Option<CredentialsFile> = read_as(&data_dir)?;
    Ok(file.map(|file| CredentialsFile {
        ca_cert: file.ca_cert.map(|path| data_dir.join(path).real_path()),
        ..file
    }))
}

/// The setting `s3-url` at the last start, if any.
pub fn read_s3_url(data_dir: impl Into<DiskPath>) -> io::Result<Option<String>> {
    let added: Option<AddedFields> = read_as(&data_dir.into())?;
    Ok(added.and_then(|added| added.s3_url))
}

fn read_as<T: DeserializeOwned>(data_dir: &DiskPath) -> io::Result<Option<T>> {
    match file_in(data_dir).read_to_string() {
        Ok(text) => toml::from_str(&text).map(Some).map_err(|cause| {
            io::Error::new(io::ErrorKind::InvalidData, cause.message().to_owned())
        }),
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(cause) => Err(cause),
    }
}

/// Writes the file if its content has changed.
pub fn write(data_dir: &DiskPath, file: &CredentialsFile, s3_url: Option<&str>) -> io::Result<()> {
    let mut ca_cert = file.ca_cert.as_deref();
    if data_dir.is_mirrored() {
        ca_cert = ca_cert.and(Some(Path::new("tls/ca.pem")));
    }
    let written = SerializedCredentials {
        access_key: &file.access_key,
        secret_key: file.secret_key.expose(),
        s3_endpoint: &file.s3_endpoint,
        http_endpoint: &file.http_endpoint,
        ca_cert,
        server_cert: file.server_cert.as_deref(),
        region: file.region.as_deref(),
        s3_url,
    };
    let text = format!(
        "{HEAD}\n{}",
        toml::to_string(&written).map_err(io::Error::other)?
    );
    let path = file_in(data_dir);
    if path.read_to_string().is_ok_and(|there| there == text) {
        return Ok(());
    }
    match atomic_file::write(&path, text.as_bytes(), 0o600) {
        Err(cause) if is_full(&cause) => {
            // The server must start even on a full disk. Otherwise users could not delete anything
            // to free space.
            if let Err(cause) = overwrite(&path, text.as_bytes()) {
                let path = path.display();
                tracing::warn!(%cause, %path, "the disk is full; commands may need --endpoint and keys until the next start");
            }
            Ok(())
        }
        written => written,
    }
}

fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Overwrites in place to reuse the file's block. A file torn by a crash is rewritten at the next
/// start.
fn overwrite(path: &DiskPath, bytes: &[u8]) -> io::Result<()> {
    let file = path.disk.open(&path.path, Open::ReadWrite)?;
    for copy in path
        .disk
        .mirror_copies(&path.path)
        .unwrap_or_else(|| vec![path.path.clone()])
    {
        std::fs::set_permissions(copy, Permissions::from_mode(0o600))?;
    }
    atomic_file::fill(&*file, bytes)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn credentials_file_is_readable_only_by_its_owner() {
        let dir = tempfile::tempdir().unwrap();
        let file = CredentialsFile {
            access_key: "AK".into(),
            secret_key: Secret::new("with \"quotes\" and \\"),
            s3_endpoint: "http://127.0.0.1:9000".into(),
            http_endpoint: "http://127.0.0.1:9001".into(),
            ca_cert: None,
            server_cert: Some("/etc/cert.pem".into()),
            region: Some("eu-central-1".into()),
        };
        write(&dir.path().into(), &file, None).unwrap();
        assert_eq!(read(dir.path()).unwrap().unwrap(), file);
        let mode = std::fs::metadata(path(dir.path()))
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600);
        // A second start with another address.
        let moved = CredentialsFile {
            s3_endpoint: "http://127.0.0.1:1".into(),
            ..file
        };
        write(&dir.path().into(), &moved, None).unwrap();
        assert_eq!(read(dir.path()).unwrap().unwrap(), moved);
        for url in [Some("https://s3.example.org"), None] {
            write(&DiskPath::from(dir.path()), &moved, url).unwrap();
            assert_eq!(read_s3_url(dir.path()).unwrap().as_deref(), url);
            assert_eq!(read(dir.path()).unwrap().unwrap(), moved);
        }
    }

    #[test]
    fn missing_credentials_file_is_none() {
        assert_eq!(read(Path::new("/nonexistent")).unwrap(), None);
    }
}
