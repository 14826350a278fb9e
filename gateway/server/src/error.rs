//! Errors that prevent a server from starting or make it exit.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::Path;

use minikv_cluster::kv::KvError;
use minikv_config::ConfigError;
use minikv_net::NetError;
use minikv_node::StartError;
use minikv_storage::log::LogError;

use super::cluster::keyring_sync::SharedRingError;
use super::cluster::membership::MemberError;
use super::data_dir::MirrorError;
use super::keyring::KeyringError;
use super::lock_holder;
use super::tls::renew::SourceError;
use super::users::UsersError;

#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("cannot listen on {addr} ({setting}): {cause}{}", in_the_way(cause, setting, *holder))]
    Listen {
        setting: &'static str,
        addr: SocketAddr,
        #[source]
        cause: std::io::Error,
        /// The process that is already serving the data directory.
        holder: Option<u32>,
    },
    #[error("{dir} is in use by another minikv{}; stop it, or choose another --data-dir", pid(*holder))]
    InUse { dir: String, holder: Option<u32> },
    /// Common in containers: root created the directory, and the server runs unprivileged.
    #[error(
        "minikv runs as user {user}, which cannot write to {dir} ({cause}); change the owner: chown -R {user} {dir}"
    )]
    NotWritable {
        dir: String,
        user: u32,
        cause: StartError,
    },
    #[error(
        "this data directory was a trial, and would send its test writes to the real replication sites and event targets\n  \
         fix: add --trial, or restore into a new directory. To put it into service with those writes, delete {markers}"
    )]
    WasTrial { markers: String },
    #[error(transparent)]
    Tls(#[from] SourceError),
    #[error(transparent)]
    Start(StartError),
    #[error("the store is not responding: {0}")]
    Store(#[from] KvError),
    /// The cluster no longer accepts this node.
    #[error("{0}")]
    Refused(String),
    /// An fsync failed. The process stops acknowledging writes and exits.
    #[error("exiting because the disk failed; the server recovers at its next start: {0}")]
    LogFailed(LogError),
    #[error(transparent)]
    Keyring(#[from] KeyringError),
    #[error(transparent)]
    Member(#[from] MemberError),
    #[error(transparent)]
    Network(#[from] NetError),
    #[error(transparent)]
    SharedRing(#[from] SharedRingError),
    #[error(transparent)]
    Users(UsersError),
    #[error("{what}: {cause}")]
    Io {
        what: String,
        #[source]
        cause: std::io::Error,
    },
}

impl From<MirrorError> for ServeError {
    fn from(error: MirrorError) -> ServeError {
        ServeError::Io {
            what: "cannot open the data directory".to_owned(),
            cause: std::io::Error::other(error),
        }
    }
}

impl ServeError {
    /// A failure to determine this node's identity and cluster.
    pub fn of_member(error: MemberError, data_dir: &Path) -> ServeError {
        match error {
            MemberError::Store(error) => ServeError::of_start(error, data_dir),
            error => ServeError::Member(error),
        }
    }

    /// A failure to open the data directory.
    pub(crate) fn of_start(error: StartError, data_dir: &Path) -> ServeError {
        match error {
            StartError::InUse { dir } => ServeError::InUse {
                dir,
                holder: lock_holder::of(data_dir),
            },
            StartError::Io { ref cause, .. } if cause.kind() == ErrorKind::PermissionDenied => {
                ServeError::NotWritable {
                    dir: data_dir.display().to_string(),
                    user: rustix::process::geteuid().as_raw(),
                    cause: error,
                }
            }
            error => ServeError::Start(error),
        }
    }
}

impl From<UsersError> for ServeError {
    fn from(error: UsersError) -> ServeError {
        match error {
            UsersError::Config(error) => ServeError::Config(error),
            error => ServeError::Users(error),
        }
    }
}

fn pid(holder: Option<u32>) -> String {
    holder.map_or_else(String::new, |pid| format!(" (process {pid})"))
}

fn in_the_way(cause: &std::io::Error, setting: &str, holder: Option<u32>) -> String {
    match (cause.kind(), holder) {
        (ErrorKind::AddrInUse, Some(pid)) => {
            format!("; process {pid} is already serving this data directory: use it, or stop it")
        }
        (ErrorKind::AddrInUse, None) => {
            format!(
                "; stop the process that uses the address, or choose another one: --{setting} 127.0.0.1:PORT"
            )
        }
        (ErrorKind::PermissionDenied, _) => "; ports below 1024 need privileges".to_owned(),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_of_another_user_is_rejected_with_a_chown_hint() {
        let cause = StartError::Io {
            what: "lock in /data".to_owned(),
            cause: ErrorKind::PermissionDenied.into(),
        };
        let words = ServeError::of_start(cause, Path::new("/data")).to_string();
        let user = rustix::process::geteuid().as_raw();
        assert!(
            words.ends_with(&format!("chown -R {user} /data")),
            "{words}"
        );
    }
}
