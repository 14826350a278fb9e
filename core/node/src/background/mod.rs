//! Background work: merges, checkpoints, sweeps, compaction, scrubbing, and repair from mirror
//! copies.
//!
//! Always true:
//! * an idle node writes nothing: every round checks first and acts only on its findings;
//! * while the disk is low on space, the jobs that can free space run every two seconds.
//!
//! Elsewhere: intervals, backoff and the reporting of errors (`jobs`).

mod compaction;
mod file_check;
mod mirror_repair;
mod scrub_pace;
mod scrubber;
mod segment_repair;

use std::sync::{Arc, Weak};
use std::time::Duration;

pub(super) use compaction::{Compaction, Goal};
pub(super) use file_check::FileChecks;
use minikv_base::env::task;
use minikv_base::jobs::{JobProgress, Schedule};
use minikv_base::types::KvError;
use minikv_cluster::leader::{bucket_snapshots, sweep};
use minikv_storage::log::Log;
pub use scrubber::ScrubCounts;
pub(super) use scrubber::{ScrubFinding, Scrubber};
use tokio::sync::Notify;

use super::cluster::upgrade;
use super::migration;
use super::running::Node;

const FORGET_INTERVAL: Duration = Duration::from_secs(1);
const TWIN_REPAIR_INTERVAL: Duration = Duration::from_secs(5);

/// Starts all background work. It stops with the node.
pub(super) fn start(node: &Arc<Node>) {
    node.start_cluster_tasks();
    for group in node.router.groups.all() {
        node.host.start_tasks(&group);
    }
    let (checkpoints, jobs) = (node.checkpoints.clone(), node.router.jobs.clone());
    let merging = node.merger.clone().run(jobs.clone());
    node.keep(task::spawn_thread("merger", merging));
    node.keep(task::spawn(async move { checkpoints.run(jobs).await }));
    let job = node.router.jobs.register("scrub");
    node.keep(task::spawn(scrubber::run(Arc::downgrade(node), job)));
    let job = node.router.jobs.register("cluster-version");
    node.keep(task::spawn(upgrade::run(Arc::downgrade(&node.host), job)));
    let job = node.router.jobs.register("file-check");
    node.keep(task::spawn(file_check::run(Arc::downgrade(node), job)));

    let limits = &node.options.limits;
    let schedule = Schedule::polling(segment_repair::INTERVAL);
    spawn(node, "segment-repair", schedule, |node| async move {
        node.repair_lost_segments()
            .await
            .map(|()| JobProgress::Idle)
    });
    let schedule = Schedule::polling(FORGET_INTERVAL);
    spawn(node, "forget-locations", schedule, |node| async move {
        node.forget_due().map(|()| JobProgress::Idle)
    });
    let schedule = Schedule::polling(TWIN_REPAIR_INTERVAL);
    spawn(node, "mirror-repair", schedule, |node| async move {
        node.repair_from_twins().await.map(|()| JobProgress::Idle)
    });
    let (log, drives) = (Arc::downgrade(&node.log), Arc::downgrade(&node.drives));
    let schedule = Schedule::every(limits.sweep_every).urgent_while(move || {
        is_full(&log)
            || drives
                .upgrade()
                .is_some_and(|drives| drives.needs_early_release())
    });
    spawn(node, "sweep", schedule, |node| async move {
        sweep::round(&node.router, &node.sweep_limits()).await
    });
    let at_once = Arc::new(Notify::new());
    at_once.notify_one();
    let schedule = Schedule::polling(migration::INTERVAL).woken_by(at_once);
    spawn(node, "migration", schedule, |node| async move {
        // Shares this poll, so that an idle node needs no further timer.
        bucket_snapshots::start_schedules_if_needed(&node.router);
        migration::round(&node.host).await
    });
    if let Some(walker) = &node.walker {
        let schedule = freeing_space(node, walker.interval());
        spawn(node, "lifecycle", schedule, |node| async move {
            node.expire_now().await.map(|()| JobProgress::Idle)
        });
    }
    let (log, drives) = (Arc::downgrade(&node.log), Arc::downgrade(&node.drives));
    let schedule = Schedule::every(limits.compact_every).urgent_while(move || {
        is_full(&log)
            || drives
                .upgrade()
                .is_some_and(|drives| drives.is_short_of_space())
    });
    spawn(node, "compaction", schedule, |node| async move {
        node.compact().await.map(|_| JobProgress::Idle)
    });
}

/// Starts only the work that neither deletes nor reads objects.
pub(super) fn start_for_restore(node: &Arc<Node>) {
    let (checkpoints, jobs) = (node.checkpoints.clone(), node.router.jobs.clone());
    let merging = node.merger.clone().run(jobs.clone());
    node.keep(task::spawn_thread("merger", merging));
    node.keep(task::spawn(async move { checkpoints.run(jobs).await }));
}

/// The schedule of a job that may free disk space.
fn freeing_space(node: &Arc<Node>, interval: Duration) -> Schedule {
    let log = Arc::downgrade(&node.log);
    Schedule::every(interval).urgent_while(move || is_full(&log))
}

fn is_full(log: &Weak<Log>) -> bool {
    log.upgrade()
        .is_some_and(|log| !log.room().above_soft_mark())
}

fn spawn<F>(node: &Arc<Node>, name: &'static str, schedule: Schedule, step: fn(Arc<Node>) -> F)
where
    F: Future<Output = Result<JobProgress, KvError>> + Send + 'static,
{
    // Weak, because the node owns its jobs.
    let weak = Arc::downgrade(node);
    node.router.jobs.spawn(name, schedule, move || {
        let node = weak.upgrade();
        async move {
            match node {
                Some(node) => Ok(step(node).await?),
                None => Ok(JobProgress::Idle),
            }
        }
    });
}
