//! Detects deleted or truncated files in the data directory, reports them, and triggers their
//! repair.
//!
//! ```text
//!   file                      repair
//!   log segment               from its open descriptor; otherwise item by item from other replicas (`segment_repair`)
//!   log manifest              from memory
//!   SSTable, manifest, CURRENT from its open descriptor or its mirror copy (`mirror_repair`)
//!   identity and the like     at the next start, from the mirror copy; keys only from a backup
//! ```
//! Always true: a check lists directories and reads each segment header once. The time between checks grows with the number of
//! segments, so their share of the CPU does not.
//!
//! Elsewhere: damage inside files (`scrubber`).

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_base::env::task;
use minikv_base::jobs::Job;
use minikv_base::types::KvError;
use minikv_cluster::store::log_failed;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::segment_repair::SegmentRepair;
use crate::Node;

/// The check interval for a small store.
const INTERVAL: Duration = Duration::from_secs(10);
/// The minimum time between checks, per segment. Listing a segment takes a few microseconds.
const REST_PER_SEGMENT: Duration = Duration::from_micros(500);
/// The number of segment headers that a periodic check reads. With 75,000 segments, all are read
/// within an hour of startup.
const HEADERS_PER_CHECK: usize = 1000;
/// How long `status` waits for a check. It must respond even on a stalled disk.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Files at the top level of the data directory that are never removed once they exist, each with
/// what to do if it goes missing.
const PERMANENT_FILES: [(&str, &str); 12] = [
    ("drives", DRIVES),
    ("drives.twin", DRIVES),
    ("identity", RESTART),
    ("identity.twin", RESTART),
    ("boot", RESTART),
    ("boot.twin", RESTART),
    ("boots", RESTART),
    ("boots.twin", RESTART),
    ("hosted", RESTART),
    ("hosted.twin", RESTART),
    ("node.pem", RESTORE),
    ("keyring.toml", RESTORE),
];
const RESTART: &str = "a restart restores it if its other copy exists";
const DRIVES: &str = "it is written again at the next change of a drive or the end of its scrub";
const RESTORE: &str = "restore it from a copy before the next restart";

#[derive(Default)]
pub(crate) struct FileChecks {
    /// No check is due before then.
    next_pass_at: Mutex<Option<Instant>>,
    /// Callers that wait for the next check. Only the background job runs checks for them, so a
    /// stalled disk blocks just one thread.
    waiting: Mutex<Vec<oneshot::Sender<()>>>,
    wake: Arc<Notify>,
    /// The permanent files that this process has seen, and those of them that are gone.
    seen: Mutex<BTreeSet<&'static str>>,
    missing: Mutex<Vec<String>>,
    pub(super) repair: tokio::sync::Mutex<SegmentRepair>,
}

impl FileChecks {
    fn is_due(&self) -> bool {
        self.next_pass_at
            .lock()
            .is_none_or(|until| clock::now() >= until)
    }

    /// Asks the job to refresh the list of damage, and waits for it up to a timeout.
    pub(crate) async fn refresh(&self) {
        if !self.is_due() {
            return;
        }
        let (sender, done) = oneshot::channel();
        {
            let mut waiting = self.waiting.lock();
            waiting.retain(|sender| !sender.is_closed());
            waiting.push(sender);
        }
        self.wake.notify_one();
        // After a timeout the caller reports what the last check found.
        let _ = clock::timeout(STATUS_TIMEOUT, done).await;
    }
}

/// Checks the files for as long as the node runs.
pub(super) async fn run(weak: Weak<Node>, job: Job) {
    while let Some(node) = weak.upgrade() {
        // Dropping the senders wakes the callers of `refresh`.
        let waiting = std::mem::take(&mut *node.file_checks.waiting.lock());
        if node.file_checks.is_due() {
            let checked = node.check_files(HEADERS_PER_CHECK).await;
            drop(waiting);
            job.report(checked.and(node.purge_lost_entries().await));
        }
        let wake = node.file_checks.wake.clone();
        drop(node);
        let _ = clock::timeout(INTERVAL, wake.notified()).await;
    }
}

impl Node {
    /// Checks all files now, and reads at most `max_headers` segment headers that were not read before.
    pub(crate) async fn check_files(&self, max_headers: usize) -> Result<(), KvError> {
        self.check_other_files().await?;
        let checked = self.log.check_files(max_headers).await;
        let (checked, damage) = (checked.map_err(log_failed)?, &self.store.damage);
        // Small stores have no minimum interval, so that `status` is always current.
        let rest = REST_PER_SEGMENT * (checked.segments.saturating_sub(1000) as u32);
        *self.file_checks.next_pass_at.lock() = Some(clock::now() + rest);
        for spot in checked.damage {
            damage.note_spot(spot.to_string());
        }
        for line in checked.repaired {
            damage.note_repaired(line);
        }
        for lost in self.store.lost_segments() {
            damage.note_segment(&lost, false);
        }
        Ok(())
    }

    async fn check_other_files(&self) -> Result<(), KvError> {
        let groups = self.router.groups.all();
        let engines: Vec<_> = groups.map(|group| group.replica.engine.clone()).collect();
        let locations = self.store.locations.clone();
        let (disk, dir) = (self.env.disk.clone(), self.options.data_dir.clone());
        let listed = task::blocking(move || {
            engines.iter().for_each(|engine| engine.check_files());
            locations.store().check_files();
            disk.list(&dir)
        });
        let listed = listed.await.map_err(|error| {
            KvError::Unavailable(format!("cannot list the data directory: {error}"))
        })?;
        let mut seen = self.file_checks.seen.lock();
        let mut missing = Vec::new();
        for (name, advice) in PERMANENT_FILES {
            if (listed.iter()).any(|entry| entry.path.ends_with(name) && entry.len > 0) {
                seen.insert(name);
            } else if seen.contains(name) {
                missing.push(format!("{name} is missing or empty; {advice}"));
            }
        }
        let mut known = self.file_checks.missing.lock();
        for what in missing.iter().filter(|what| !known.contains(what)) {
            tracing::error!(%what, "damage");
        }
        *known = missing;
        Ok(())
    }

    /// Permanent files that have disappeared since startup, one message each.
    pub(crate) fn missing_files(&self) -> Vec<String> {
        self.file_checks.missing.lock().clone()
    }
}
