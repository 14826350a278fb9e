//! Samples the usage history and stores it in `usage-history.json` in the data directory.
//!
//! Always true:
//! * the file contains no names or secrets. If it is missing or damaged, the server starts with an
//!   empty history;
//! * an idle server writes nothing.
//!
//! The file is written every hour and at shutdown, so `kill -9` loses up to an hour of history. A
//! gateway keeps the history only in memory.
//!
//! Elsewhere: which samples are kept, and for how long (`tenancy::history`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use minikv_admin::metrics::Metrics;
use minikv_base::env::disk::DiskPath;
use minikv_base::env::{clock, task};
use minikv_base::jobs::JobError;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::principal::Principal;
use minikv_service::ops::{self, OpContext, OpError};
use minikv_service::tenancy::history::{History, STEP, Sample};
use parking_lot::Mutex;

use super::atomic_file;

const FILE: &str = "usage-history.json";
/// Samples between two writes of the file.
const SAMPLES_PER_WRITE: u64 = 6;

pub struct UsageSampler {
    history: Arc<Mutex<History>>,
    operations: OpContext,
    metrics: Arc<Metrics>,
    /// The request count at the last sample, and the time of that sample.
    counted: Mutex<(u64, u64)>,
    /// Whether there are samples that have not been written to the file.
    is_new: AtomicBool,
    /// `None` on a gateway.
    path: Option<DiskPath>,
}

fn read(path: &DiskPath) -> History {
    let text = match path.read() {
        Ok(text) => text,
        Err(cause) if cause.kind() == std::io::ErrorKind::NotFound => return History::default(),
        Err(cause) => {
            let path = path.display();
            tracing::warn!(%path, %cause, "cannot read the usage history; starting a new one");
            return History::default();
        }
    };
    serde_json::from_slice(&text).unwrap_or_else(|cause| {
        let path = path.display();
        tracing::warn!(%path, %cause, "the usage history is damaged; starting a new one");
        History::default()
    })
}

impl UsageSampler {
    pub fn new(
        operations: OpContext,
        metrics: Arc<Metrics>,
        data_dir: Option<&DiskPath>,
    ) -> Arc<UsageSampler> {
        let path = data_dir.map(|dir| dir.join(FILE));
        let history = path.as_ref().map(read).unwrap_or_default();
        Arc::new(UsageSampler {
            history: Arc::new(Mutex::new(history)),
            counted: Mutex::new((0, operations.now_ms() / 1_000)),
            operations,
            metrics,
            is_new: AtomicBool::new(false),
            path,
        })
    }

    pub fn history(&self) -> Arc<Mutex<History>> {
        self.history.clone()
    }

    /// Takes samples until the process ends.
    pub async fn run(self: Arc<UsageSampler>) {
        let job = self
            .operations
            .outbound()
            .kv()
            .jobs()
            .register("usage-history");
        for turn in 1..u64::MAX {
            job.report(self.sample().await.map_err(JobError::transient));
            if turn % SAMPLES_PER_WRITE == 0 {
                self.write().await;
            }
            clock::sleep(Duration::from_secs(STEP)).await;
        }
    }

    async fn sample(&self) -> Result<(), OpError> {
        let root = Caller::alone(Principal::root(""));
        let usage = ops::usage_sample(&self.operations, &root).await?;
        let node_clock = self.operations.outbound().kv().clock();
        let Some(now_ms) = node_clock.trusted_ms() else {
            return Ok(());
        };
        let now = now_ms / 1_000;
        let answered = self.metrics.answered();
        let (before, since) = std::mem::replace(&mut *self.counted.lock(), (answered, now));
        let sample = Sample {
            at: now,
            requests: answered - before,
            since: since.min(now),
            ..usage
        };
        let expiry_time = node_clock.expiry_ms() / 1_000;
        if self.history.lock().add(sample, expiry_time) {
            self.is_new.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    async fn write(&self) {
        let Some(path) = self.path.clone() else {
            return;
        };
        if !self.is_new.swap(false, Ordering::Relaxed) {
            return;
        }
        let history = self.history.lock().clone();
        let written = task::blocking(move || {
            let text = serde_json::to_vec(&history).map_err(std::io::Error::other)?;
            atomic_file::write(&path, &text, 0o600)
        });
        if let Err(cause) = written.await {
            self.is_new.store(true, Ordering::Relaxed);
            tracing::warn!(%cause, "cannot write the usage history; retrying in an hour");
        }
    }

    /// Takes a final sample, so that a restart loses nothing.
    pub async fn stop(&self) {
        if let Err(error) = self.sample().await {
            tracing::debug!(%error, "cannot take the last usage sample");
        }
        self.write().await;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn damaged_file_does_not_prevent_startup() {
        let dir = tempfile::tempdir().unwrap();
        let path = DiskPath::from(dir.path().join(FILE));
        assert_eq!(read(&path), History::default());
        for damaged in ["", "{\"samples\":[{", "[]", "\u{0}"] {
            std::fs::write(&path.path, damaged).unwrap();
            assert_eq!(read(&path), History::default(), "{damaged}");
        }
    }
}
