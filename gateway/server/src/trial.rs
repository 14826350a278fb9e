//! Keeps a trial from going into service by accident.
//!
//! A trial is a copy of a store that takes test writes. It has the real store's replication rules and event
//! targets, so a normal start would send those writes there.
//!
//! Always true: the directory has its marker before a trial serves a request. Only an operator removes it.
//!
//! Elsewhere: what a trial pauses (`Kv::is_trial`).

use minikv_base::env::disk::DiskPath;
use minikv_config::{ConfigError, ServerSettings};
use minikv_node::drives::TRIAL_MARKER;

use crate::cluster::membership;
use crate::{ServeError, atomic_file};

/// Rejects a start that does not fit the directory.
pub(crate) fn check(loaded: &ServerSettings, dir: &DiskPath) -> Result<(), ServeError> {
    // The other nodes of a cluster would expire and send what a trial must not.
    if loaded.config.trial && membership::is_clustered(&loaded.config, dir)? {
        return Err(ServeError::Config(ConfigError::BadValue {
            key: "trial".to_owned(),
            value: "true".to_owned(),
            origin: loaded.origin("trial"),
            what: "only a single node can be a trial; restore a backup, and serve it without join, initial-nodes, advertise-addr or role".to_owned(),
        }));
    }
    if !loaded.config.trial && is_marked(dir) {
        let marker = dir.join(TRIAL_MARKER).path;
        let copies = dir.disk.mirror_copies(&marker);
        let copies = copies.unwrap_or_else(|| vec![marker]);
        let copies = Vec::from_iter(copies.iter().map(|copy| copy.to_string_lossy()));
        let markers = copies.join(" and ");
        return Err(ServeError::WasTrial { markers });
    }
    Ok(())
}

/// Call this once the store is open, because a new directory must be empty.
pub(crate) fn mark(dir: &DiskPath) -> Result<(), ServeError> {
    if is_marked(dir) {
        return Ok(());
    }
    atomic_file::write(dir.join(TRIAL_MARKER), &[], 0o600).map_err(|cause| ServeError::Io {
        what: format!("cannot mark {} as a trial", dir.display()),
        cause,
    })
}

/// A directory that cannot be listed cannot be opened either, which gives a better error.
fn is_marked(dir: &DiskPath) -> bool {
    let names = dir.disk.names(&dir.path);
    names.is_ok_and(|names| names.iter().any(|name| name == TRIAL_MARKER))
}
