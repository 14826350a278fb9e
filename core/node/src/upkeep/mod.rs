//! Operator-requested maintenance: `minikv verify`, `repair` and `compact`.
//!
//! ```text
//!   begin_upkeep ── is it under way already? ── no ──> a task of the node ──> UpkeepReport <── upkeep, polled
//!                                          └─ yes ─> its report
//! ```
//! Always true:
//! * the same operation never runs twice at once: a request for a running operation returns that
//!   run's report;
//! * an operation continues when it is no longer polled, and ends when the node stops.
//!
//! Elsewhere: background jobs that do the same work continuously and slowly (`background`,
//! `repair`).

mod compact;
mod drives;
mod inspect;
mod repair;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use minikv_base::env::task;
use minikv_base::types::KvError;
use parking_lot::Mutex;

use super::Node;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Upkeep {
    /// Checks that the data that rows reference exists.
    Verify,
    /// Also reads all data.
    VerifyDeep,
    /// Like `VerifyDeep`, and then waits until all repairable damage is repaired.
    Repair,
    /// A round of compaction.
    Compact,
}

/// The current phase of a run. Each variant documents the unit of `UpkeepReport::done` and `total`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Phase {
    /// Bytes.
    #[default]
    Reading,
    /// Objects and upload parts, approximately.
    Comparing,
    /// Damaged items.
    Repairing,
    /// An upper bound of the reclaimable bytes.
    Compacting,
}

/// The progress and result of a run.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct UpkeepReport {
    pub running: bool,
    pub phase: Phase,
    pub done: u64,
    pub total: u64,
    /// Object versions that were checked, not counting audit records.
    pub objects: u64,
    /// Bytes that were read and checked.
    pub read_bytes: u64,
    /// The findings, at most `MAX_REPORTED` of them.
    pub damage: Vec<DamageReport>,
    /// The number of findings that are not in `damage`.
    pub more_damage: u64,
    /// Pending work that is not damage: copies that are being fetched.
    pub waits: Vec<String>,
    /// Bytes that compaction reclaimed.
    pub freed_bytes: u64,
    /// Bytes of deleted objects that compaction cannot reclaim before the release delay has passed.
    pub unreleased_bytes: u64,
    /// Why the run ended early.
    pub error: Option<String>,
}

/// Something damaged or missing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DamageReport {
    pub what: String,
    /// Bucket and key of the affected object.
    pub object: Option<String>,
    /// Whether the data is intact again or no longer needed.
    pub repaired: bool,
    /// What to do about it, if a repair cannot fix it.
    pub fix: Option<String>,
}

/// The maximum number of findings in a report.
const MAX_REPORTED: usize = 1000;

/// The last run of each kind since the start.
#[derive(Default)]
pub(super) struct UpkeepRuns(Mutex<BTreeMap<Upkeep, Arc<Mutex<UpkeepReport>>>>);

/// Reports progress. Dropping it marks the run as finished.
struct UpkeepProgress(Arc<Mutex<UpkeepReport>>);

impl UpkeepProgress {
    fn note(&self, change: impl FnOnce(&mut UpkeepReport)) {
        change(&mut self.0.lock());
    }

    fn progress(&self, phase: Phase, done: u64, total: u64) {
        self.note(|report| {
            (report.phase, report.done, report.total) = (phase, done, total.max(done));
        });
    }
}

impl Drop for UpkeepProgress {
    fn drop(&mut self) {
        self.note(|report| report.running = false);
    }
}

const INTERRUPTED: &str = "the node stopped before the operation finished";

impl Node {
    /// Starts this operation in the background, unless it is already running.
    pub fn begin_upkeep(self: &Arc<Self>, what: Upkeep) -> UpkeepReport {
        let mut runs = self.upkeep.0.lock();
        if let Some(known) = runs.get(&what) {
            let known = known.lock();
            if known.running {
                return known.clone();
            }
        }
        let begun = UpkeepReport {
            running: !self.stopping.load(Ordering::Acquire),
            // This error is replaced if the operation runs to completion.
            error: Some(INTERRUPTED.to_owned()),
            ..UpkeepReport::default()
        };
        let report = Arc::new(Mutex::new(begun.clone()));
        runs.insert(what, report.clone());
        if begun.running {
            let (node, run) = (self.clone(), UpkeepProgress(report));
            self.keep(task::spawn(async move {
                let done = match what {
                    Upkeep::Verify => node.verify(&run, false).await,
                    Upkeep::VerifyDeep => node.verify(&run, true).await,
                    Upkeep::Repair => node.repair(&run).await,
                    Upkeep::Compact => node.compact_for_operator(&run).await,
                };
                run.note(|report| {
                    report.error = done.err().map(|error: KvError| error.to_string())
                });
            }));
        }
        begun
    }

    /// The last run of this operation since the node started, if any.
    pub fn upkeep(&self, what: Upkeep) -> Option<UpkeepReport> {
        let run = self.upkeep.0.lock().get(&what).cloned();
        run.map(|run| run.lock().clone())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::time::Duration;

    use bytes::Bytes;
    use minikv_base::env::Env;
    use minikv_base::env::clock;

    use super::*;
    use crate::NodeOptions;
    use crate::tests::single_node::{get, make_bucket, put};

    async fn start(dir: &std::path::Path) -> Arc<Node> {
        let mut options = NodeOptions::new(dir.join("data"));
        options.limits.segment_bytes = Some(4 << 20);
        options.limits.release_after = Duration::ZERO;
        // Only this test compacts.
        options.limits.compact_every = Duration::from_secs(3600);
        Node::start(Env::real(), options).await.unwrap()
    }

    async fn finish(node: &Arc<Node>, what: Upkeep) -> UpkeepReport {
        node.begin_upkeep(what);
        loop {
            let report = node.upkeep(what).unwrap();
            if !report.running {
                return report;
            }
            clock::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Two operators, or one who repeats a command that was interrupted.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn repeated_request_gets_the_report_of_the_same_run() {
        let dir = tempfile::tempdir().unwrap();
        let node = start(dir.path()).await;
        let kv = node.kv();
        let bucket = make_bucket(&kv, "photos").await;
        put(&kv, &bucket, "a", Bytes::from(vec![1; 3 << 20])).await;
        assert!(node.upkeep(Upkeep::VerifyDeep).is_none());
        assert!(node.begin_upkeep(Upkeep::VerifyDeep).running);
        let report = finish(&node, Upkeep::VerifyDeep).await;
        assert_eq!((report.objects, report.error), (1, None));
        assert!(report.damage.is_empty(), "{:?}", report.damage);
        assert!(report.read_bytes >= 3 << 20);
        assert_eq!(node.scrub_counts().passes, 1);
        node.shutdown(Duration::from_secs(10)).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn compaction_reports_the_reclaimed_bytes() {
        let dir = tempfile::tempdir().unwrap();
        let node = start(dir.path()).await;
        let kv = node.kv();
        let bucket = make_bucket(&kv, "photos").await;
        for n in 0..8 {
            put(&kv, &bucket, "a", Bytes::from(vec![n; 3 << 20])).await;
        }
        node.sweep_now().await.unwrap();
        for group in node.router.groups.all() {
            group.replica.forget_all().unwrap();
        }
        let before = node.metrics().log_bytes;
        let report = finish(&node, Upkeep::Compact).await;
        assert_eq!(report.error, None);
        let after = node.metrics().log_bytes;
        assert!(
            report.freed_bytes >= 8 << 20,
            "{report:?}, {before} to {after}"
        );
        assert_eq!(get(&kv, &bucket, "a").await, vec![7; 3 << 20]);
        node.shutdown(Duration::from_secs(10)).await;
    }
}
