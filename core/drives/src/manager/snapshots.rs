//! The operator's settings for snapshots of the data directory, and what the status says about them.

use futures::future::BoxFuture;
use minikv_base::env::task;
use minikv_proto::snapshot::{Settings, State};

use super::{DriveCommandError, DriveManager};
use crate::snapshots::{KEYS_IN_ROWS, write_settings};

impl DriveManager {
    /// `None` unless this is a single node with a separate data directory. Does no I/O.
    pub fn snapshot_state(&self) -> Option<State> {
        self.node.snapshot_state()
    }

    /// Durably changes the settings that are given. Returns the interval in seconds.
    pub fn set_snapshots(
        &self,
        interval_seconds: Option<u32>,
        keys: Option<bool>,
    ) -> BoxFuture<'_, Result<u32, DriveCommandError>> {
        Box::pin(async move {
            let (node, rejected) = (self.node.clone(), DriveCommandError::Rejected);
            if !node.can_take_snapshots() {
                let why = "this node takes no snapshots, because its data directory is mirrored or other nodes have replicas";
                return Err(rejected(why.to_owned()));
            }
            if keys == Some(false) && node.rows_have_keys() {
                return Err(rejected(format!(
                    "{KEYS_IN_ROWS}, so a snapshot cannot leave them out; to keep them off the drives, use `--interval off`"
                )));
            }
            // The thread finishes the change even if the request is canceled.
            let changed = task::spawn_thread("snapshot-settings", async move {
                let _changing = node.snapshots.changing.lock().await;
                let before = *node.snapshots.settings.lock();
                let settings = Settings {
                    interval_seconds: interval_seconds.or(before.interval_seconds),
                    keys: keys.or(before.keys),
                };
                write_settings(&*node.disk, &node.data_dir, settings).await?;
                *node.snapshots.settings.lock() = settings;
                node.snapshots.wake.notify_waiters();
                Ok::<_, std::io::Error>(node.snapshots.interval().as_secs() as u32)
            });
            let changed = changed
                .await
                .unwrap_or_else(|error| Err(std::io::Error::other(error)));
            changed.map_err(|error| rejected(format!("cannot save the settings: {error}")))
        })
    }
}

/// What to do about a data directory that has no snapshot.
pub(super) fn fix_for_unprotected(state: Option<&State>) -> &'static str {
    match state {
        None => "run three nodes, and take backups",
        Some(state) if state.interval_seconds == 0 => {
            "turn snapshots on with `minikv drive snapshot set --interval 5m`, and take backups"
        }
        Some(_) => "wait for its first snapshot, and take backups",
    }
}

/// Each states a problem and then, after a semicolon, its fix.
pub(super) fn warnings(state: &State) -> Vec<String> {
    let mut warnings = Vec::new();
    if state.interval_seconds == 0 {
        return warnings;
    }
    let minutes = state.lag_ms / 60_000;
    if !state.problem.is_empty() {
        let problem = state.problem.replace(';', ",");
        warnings.push(format!(
            "a snapshot of the data directory has failed: {problem}; correct the cause, and minikv tries again"
        ));
    } else if minutes > 0 && state.lag_ms > 2000 * u64::from(state.interval_seconds) {
        warnings.push(format!(
            "the snapshot of the data directory is {minutes} min behind; the drives are too slow for the writes, or are receiving their first copy"
        ));
    }
    if state.keys_undecided {
        warnings.push(
            "snapshots of the data directory do not include the key ring yet, which encrypted objects and access keys need; run `minikv drive snapshot set --keys yes`, or keep a copy elsewhere and pass `--keys no`".to_owned(),
        );
    }
    warnings
}
