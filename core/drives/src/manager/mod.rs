//! A node's drives as the rest of the server sees them: startup, background jobs, requests from other
//! nodes, and operator commands.
//!
//! | file | |
//! |---|---|
//! | `appends` | serves writers that append runs to packs |
//! | `commands` | add, replace, drain and remove drives; set the scheme; flush; purge |
//! | `impact` | what a command would cost existing objects |
//! | `inspect` | checks this node's fragments for `minikv verify` |
//! | `mirror` | keeps the copies of a mirrored data directory on healthy drives |
//! | `recent` | reports and surveys that are cheap enough for monitoring |
//! | `restore` | packs on request, for `minikv restore` |
//! | `snapshots` | the settings and warnings for snapshots of the data directory |
//! | `status` | the state of all drives and packs, and this node's metrics |
//! | `surveys` | collects the surveys of all groups from their leaders |
//! | `warnings` | the warnings in the status |

mod appends;
mod commands;
mod impact;
mod inspect;
mod mirror;
mod recent;
mod restore;
mod snapshots;
mod status;
mod surveys;
mod warnings;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use minikv_base::env::clock;
use minikv_base::ids::NodeId;
use minikv_base::jobs::{JobError, JobProgress, Schedule};
use minikv_base::types::KvError;
use minikv_cluster::pack::error_answer;
use minikv_proto::drive::{self as wire, drive_request::What};
use minikv_storage::drive::DriveError;
use minikv_storage::log::Stream;
use prost::Message;
use tokio::sync::Notify;

pub use self::commands::{DriveCommandError, FlushMark, FlushProgress};
pub use self::impact::PlannedChange;
pub use self::inspect::{DamagedFragment, FragmentCheck};
pub use self::recent::Freshness;
pub use self::restore::known_paths;
pub use self::status::{DriveCondition, DriveMetrics, DriveStatus, ErasureOverview, ErasureStatus};
use crate::leader::Packer;
use crate::local::open::{Inspection, OpenDrivesError};
use crate::local::{LocalDrives, known};
use crate::node::{DriveNode, NodeContext};
use crate::plan::topology::NodeReports;
use crate::recovery::Recovered;

const MONITOR_INTERVAL: Duration = Duration::from_secs(5);
/// A round does no I/O unless something has changed.
const MIRROR_INTERVAL: Duration = Duration::from_secs(1);
/// How long a report waits for a drive's label. A drive that takes longer keeps its last state.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Longer than the deadline of a read.
const WAKE_TIMEOUT: Duration = Duration::from_secs(20);

pub struct DriveManager {
    node: Arc<DriveNode>,
    local: Arc<LocalDrives>,
    packer: Packer,
    wake_monitor: Arc<Notify>,
    wake_mirror: Arc<Notify>,
    /// Whether the drives have been registered once since the start.
    is_registered: AtomicBool,
    /// Whether the jobs for packs run. A store without drives does not need them.
    has_pack_jobs: AtomicBool,
    recent_surveys: parking_lot::Mutex<Option<recent::RecentSurveys>>,
}

/// Drives that were inspected and may be used, but have not been written to.
pub struct FoundDrives {
    manager: Arc<DriveManager>,
    inspection: Inspection,
}

impl FoundDrives {
    /// Formats and attaches the drives, and starts the background jobs.
    pub fn open(self) -> BoxFuture<'static, Result<Arc<DriveManager>, OpenDrivesError>> {
        Box::pin(async move {
            let FoundDrives {
                manager,
                mut inspection,
            } = self;
            let local = manager.local.clone();
            let options = &manager.node.options;
            let has_snapshots = options.mirror.is_none() && options.read_only.is_none();
            let snapshots = &manager.node.snapshots;
            snapshots.is_enabled.store(has_snapshots, Ordering::Relaxed);
            local.record_start_positions();
            let mut known = local.known.lock().await;
            local.check_appends(&mut known, &inspection).await?;
            local
                .confirm_formatting(&mut known, &mut inspection)
                .await?;
            local.open(&mut known, inspection).await?;
            drop(known);
            if manager.node.options.read_only.is_none() {
                let (node, service) = (&manager.node, Arc::downgrade(&manager));
                let recovered = node
                    .router
                    .groups
                    .data()
                    .filter(|group| node.is_recovered(group));
                *node.drives().reattaching.write() = recovered.map(|group| group.id).collect();
                node.drives()
                    .enable_direct_writes(service, node.direct_threshold());
                let schedule =
                    Schedule::polling(MONITOR_INTERVAL).woken_by(manager.wake_monitor.clone());
                manager.spawn("drive-monitor", schedule, |manager| {
                    Box::pin(manager.monitor())
                });
                if manager.node.options.mirror.is_some() {
                    let schedule =
                        Schedule::every(MIRROR_INTERVAL).woken_by(manager.wake_mirror.clone());
                    manager.spawn("data-mirror", schedule, |manager| {
                        Box::pin(manager.maintain_mirror())
                    });
                }
                if !manager.local.paths().is_empty() {
                    manager.wake_monitor.notify_one();
                }
            }
            Ok(manager)
        })
    }
}

type JobStep = fn(Arc<DriveManager>) -> BoxFuture<'static, Result<JobProgress, JobError>>;

impl DriveManager {
    /// Inspects the node's drives. Call it before the groups start, because it compares the drives
    /// with the end of their logs.
    pub fn find(context: NodeContext) -> BoxFuture<'static, Result<FoundDrives, OpenDrivesError>> {
        Box::pin(async move {
            let known = known::read(&*context.disk, &context.data_dir)?;
            let recovered = Recovered::new(known.behind_incarnation);
            let node = Arc::new(DriveNode::new(context, recovered));
            let local = Arc::new(LocalDrives::new(node.clone(), known));
            let weak = Arc::downgrade(&local);
            let report = move || {
                weak.upgrade()
                    .map(|local| local.report())
                    .unwrap_or_default()
            };
            _ = node.own_report.set(Box::new(report));
            let mut inspection = local.inspect(local.unattached(), false).await;
            local
                .check_age(&mut *local.known.lock().await, &mut inspection)
                .await?;
            let manager = Arc::new(DriveManager {
                packer: Packer::new(node.clone()),
                node,
                local,
                wake_monitor: Arc::default(),
                wake_mirror: Arc::default(),
                is_registered: AtomicBool::new(false),
                has_pack_jobs: AtomicBool::new(false),
                recent_surveys: Default::default(),
            });
            Ok(FoundDrives {
                manager,
                inspection,
            })
        })
    }

    /// The file system or pool of the data directory, if it is known and there is no mirror.
    pub fn data_dir_device(&self) -> Option<u64> {
        Some(self.node.data_dir_backing.as_ref()?.pool)
    }

    /// Closes the drives. The node stops the jobs.
    pub fn close(&self) {
        self.local.close();
    }

    /// Whether packing has recently been racing to free space in a data directory.
    pub fn is_short_of_space(&self) -> bool {
        self.packer.is_short_of_space()
    }

    /// Whether the drives are nearly full, and deleted objects have recently been waiting.
    pub fn needs_early_release(&self) -> bool {
        let reclaim = self.node.reclaim.lock();
        reclaim.is_nearly_full() && reclaim.is_active()
    }

    /// Whether packing will soon empty most segments of this stream, so that compacting them is wasted.
    pub fn is_emptying(&self, stream: Stream) -> bool {
        self.packer.is_emptying(stream)
    }

    /// Starts moving small objects to the drives, as if the data directory were crowded.
    pub fn move_small_objects(&self) -> Result<(), KvError> {
        self.packer.move_small_objects_now()
    }

    fn spawn(self: &Arc<Self>, name: &'static str, schedule: Schedule, step: JobStep) {
        let weak: Weak<DriveManager> = Arc::downgrade(self);
        self.node
            .router
            .jobs
            .spawn(name, schedule, move || match weak.upgrade() {
                Some(manager) => step(manager),
                None => Box::pin(std::future::ready(Ok(JobProgress::Idle))),
            });
    }

    /// Brings returned drives online, and keeps this node's view of all drives current.
    async fn monitor(self: Arc<Self>) -> Result<JobProgress, JobError> {
        for path in self.local.paths() {
            path.drive.enforce_deadline();
            path.track_use();
        }
        let registered = self
            .local
            .register(!self.is_registered.load(Ordering::Relaxed))
            .await;
        self.is_registered
            .fetch_or(registered.is_ok(), Ordering::Relaxed);
        self.start_pack_jobs();
        let offline = self.local.unattached().len();
        self.local.reopen().await.map_err(JobError::persistent)?;
        if self.local.unattached().len() < offline {
            self.wake_monitor.notify_one();
        }
        self.release_failed_drives().await?;
        registered.map(|()| JobProgress::Idle)
    }

    fn start_pack_jobs(self: &Arc<Self>) {
        if !self.node.drives().exist() || self.has_pack_jobs.swap(true, Ordering::Relaxed) {
            return;
        }
        let (wake, seconds) = (&self.packer.wake, Duration::from_secs);
        let needed = &self.node.drives().space.needed;
        let jobs: [(&'static str, u64, &Arc<Notify>, JobStep); 5] = [
            ("pack-backfill", 10, &wake.backfill, |manager| {
                Box::pin(async move { Ok(manager.packer.backfill().await?) })
            }),
            ("pack", 5, &wake.pack, |manager| {
                Box::pin(async move { Ok(manager.packer.pack_loose().await?) })
            }),
            ("pack-small-objects", 10, &wake.small_objects, |manager| {
                Box::pin(async move { Ok(manager.packer.move_small_objects().await?) })
            }),
            ("pack-release", 1, needed, |manager| {
                Box::pin(async move { Ok(manager.packer.release().await?) })
            }),
            ("pack-maintenance", 3, &wake.maintain, |manager| {
                Box::pin(async move { Ok(manager.packer.maintain().await?) })
            }),
        ];
        for (name, interval, wake, step) in jobs {
            self.spawn(
                name,
                Schedule::every(seconds(interval)).woken_by(wake.clone()),
                step,
            );
            wake.notify_one();
        }
        let interval = (self.node.limits.rebuild_after / 4).clamp(seconds(1), seconds(30));
        self.spawn("lost-drives", Schedule::every(interval), |manager| {
            Box::pin(async move {
                let abandoned = manager.packer.declare_lost().await?;
                manager.remove_if_empty(&abandoned).await?;
                Ok(JobProgress::Idle)
            })
        });
    }

    /// Checks this node's drives without waking idle ones, and then reports on them.
    async fn probed_report(&self) -> wire::NodeDrives {
        let paths = self.local.paths();
        let probes = paths.iter().map(|path| async move {
            // The outcome is part of the drive's health.
            if path.is_idle() {
                _ = clock::timeout(PROBE_TIMEOUT, path.drive.probe_mount()).await;
            } else {
                _ = clock::timeout(PROBE_TIMEOUT, path.drive.probe()).await;
            }
        });
        join_all(probes).await;
        if !self.local.unattached().is_empty() {
            self.wake_monitor.notify_one();
        }
        self.last_report()
    }

    /// Does no I/O.
    fn last_report(&self) -> wire::NodeDrives {
        let mut report = self.local.report();
        self.report_data_dir(&mut report);
        report
    }

    /// Reads the labels of this node's idle drives, however long their disks take to spin up.
    async fn wake_drives(&self) {
        let mut paths = self.local.paths();
        paths.retain(|path| path.is_idle());
        // The outcome is part of each drive's health.
        join_all(paths.iter().map(|path| path.drive.probe())).await;
    }

    /// Like `probed_reports`, for commands, which must not rely on an idle drive that died silently. The
    /// request that wakes another node's drives also makes it compare their files with the rows.
    async fn verified_reports(&self) -> NodeReports {
        self.wake_drives().await;
        let mut reports = self.probed_reports().await;
        let mut requests = Vec::new();
        for (&node, report) in &reports {
            if node != self.node.id && !report.drives.is_empty() {
                requests.push(async move { (node, self.report_after_waking(node).await) });
            }
        }
        for (node, report) in join_all(requests).await {
            reports.remove(&node);
            reports.extend(report.map(|report| (node, report)));
        }
        reports
    }

    /// `None` if the node has gone offline.
    async fn report_after_waking(&self, node: NodeId) -> Option<wire::NodeDrives> {
        let ask = |what| self.node.drives().ask(node, what, WAKE_TIMEOUT);
        ask(What::Check(wire::CheckFragments::default()))
            .await
            .ok()?;
        ask(What::Report(wire::Report { probe: true }))
            .await
            .ok()?
            .report
    }

    /// Serves a request from another node, or from this one.
    pub fn answer(self: &Arc<Self>, asked: wire::DriveRequest) -> BoxFuture<'_, wire::Answer> {
        Box::pin(async move {
            let unknown =
                DriveError::Unavailable("this node does not support the request".to_owned());
            let answer = match asked.what {
                Some(what) => self.serve(what).await,
                None => Err(unknown),
            };
            answer.unwrap_or_else(|error| error_answer(&error))
        })
    }

    async fn serve(self: &Arc<Self>, what: What) -> Result<wire::Answer, DriveError> {
        fn failed(error: impl ToString) -> DriveError {
            DriveError::Unavailable(error.to_string())
        }
        let mut answer = wire::Answer::default();
        if matches!(what, What::Survey(_) | What::Flush(_) | What::Purge(_)) {
            // The operator may have changed a drive a moment ago, through another node.
            self.node.drives().reload_map().await.map_err(failed)?;
            self.start_pack_jobs();
        }
        match what {
            What::Report(report) => {
                answer.report = Some(if report.probe {
                    self.probed_report().await
                } else {
                    self.last_report()
                });
                if let Some(data_dir) = self.node.data_dirs.lock().get(&self.node.id) {
                    answer.bytes = data_dir.encode_to_vec().into();
                }
            }
            What::Add(add) => answer.number = self.add_here(add).await.map_err(failed)?,
            What::Survey(survey) => {
                answer.surveys = self.survey_led(&survey).await.map_err(failed)?;
                let progress = self.rebuild_progress(&answer.surveys);
                answer.bytes = progress.encode_to_vec().into();
            }
            What::Flush(flush) => {
                answer.flushes = self.packer.flush(&flush).await.map_err(failed)?
            }
            What::Purge(_) => answer.purged_groups = self.packer.purge().await.map_err(failed)?,
            What::Check(check) if check.files.is_empty() => {
                for path in self.local.paths() {
                    path.drive.suspect_everything();
                }
                self.wake_drives().await;
            }
            of_drive => return self.node.drives().serve(of_drive).await,
        }
        Ok(answer)
    }

    /// Sends a request to every node, including this one.
    async fn ask_all(
        self: &Arc<Self>,
        what: What,
        timeout: Duration,
    ) -> Vec<Result<wire::Answer, DriveError>> {
        let others = self.node.other_nodes().into_iter();
        let others = others.map(|node| self.node.drives().ask(node, what.clone(), timeout));
        let (own, mut answers) =
            futures::join!(Box::pin(self.serve(what.clone())), join_all(others));
        answers.push(own);
        answers
    }
}
