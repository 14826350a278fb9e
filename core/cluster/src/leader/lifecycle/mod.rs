//! Expires objects and uploads according to their buckets' lifecycle rules.
//!
//! ```text
//!   every round: buckets with rules (group 0) ──> not walked today, or changed since? ──> a page of versions or uploads
//!                                                                                 ^              │ those that are due
//!                                                                                 └── pause <────┴─ one entry for up to 32
//! ```
//! Objects expire at the start of a day, so a bucket is walked once a day, and again if its state
//! changes. Other rounds read no buckets while group 0 is unchanged.
//!
//! Always true:
//! * nothing is decided here: an entry names the version that the walk saw, and the state machine
//!   ignores the entry if that version has been replaced;
//! * every entry is idempotent, so a crash or a new leader can safely interrupt or repeat a walk;
//! * a walk uses at most 10% of one core, by pausing in proportion to its work;
//! * a rejected expiration is retried the next day, and a blocked one in the next round;
//! * nothing expires while the group has damaged rows, and nothing before its date by the floor (`time`).
//!
//! Elsewhere: finding what is due (`scan`), proposing it (`expire`), the meaning of the rules
//! (`types::lifecycle`, implemented by the gateway).

mod expire;
mod scan;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_base::ids::{BucketId, GroupId};
use minikv_base::types::KvError;
use minikv_base::types::lifecycle::{Lifecycle, LifecycleCounts, Rules};
use minikv_state::read;
use minikv_storage::engine::{View, unreadable};
use parking_lot::Mutex;

use crate::group::Group;
use crate::shard::router::Router;

/// Rows that are read together.
const PAGE: usize = 500;
/// A walk pauses for this multiple of its working time, which limits it to 10% of a core.
const PAUSE_FACTOR: u32 = 9;
/// Working time between pauses.
const WORK_BEFORE_PAUSE: Duration = Duration::from_millis(2);
/// Work charged per page, in addition to the time spent reading it.
const PAGE_COST: Duration = Duration::from_micros(20);
/// The interval between rounds is the lifecycle day divided by this number, clamped to the bounds
/// below. For a 24-hour day it is `MAX_INTERVAL`.
const ROUNDS_A_DAY: u32 = 8;
const MIN_INTERVAL: Duration = Duration::from_millis(100);
const MAX_INTERVAL: Duration = Duration::from_secs(60);

/// Walks through buckets. See the module documentation.
pub struct Walker {
    lifecycle: Arc<dyn Lifecycle>,
    walked: Mutex<BTreeMap<(GroupId, BucketId), FinishedWalk>>,
    last_round: Mutex<FinishedRound>,
    counts: Mutex<LifecycleCounts>,
}

#[derive(Default)]
struct FinishedRound {
    /// The applied index of group 0 before the buckets were read.
    directory_index: Option<u64>,
    /// The groups in which every bucket has been walked, and on which day.
    days: BTreeMap<GroupId, u64>,
}

struct BucketWithRules {
    id: BucketId,
    epoch: u64,
    rules: Arc<dyn Rules>,
    prefixes: Vec<Bytes>,
}

/// The prefixes that a walk scans.
#[derive(Default)]
struct Scope<'a> {
    versions: &'a [Bytes],
    uploads: &'a [Bytes],
}

impl BucketWithRules {
    fn walk_on(&self, day: u64) -> FinishedWalk {
        FinishedWalk {
            day,
            epoch: self.epoch,
        }
    }

    fn scope(&self, view: &dyn View) -> Result<Scope<'_>, KvError> {
        let mut scope = Scope::default();
        if self.prefixes.is_empty() {
            return Ok(scope);
        }
        let usage = read::bucket_usage(view, self.id).map_err(unreadable)?;
        if usage.versions + usage.markers + usage.reserved_versions > 0
            && self.rules.expires_versions()
        {
            scope.versions = &self.prefixes;
        }
        if usage.uploads > 0 {
            scope.uploads = &self.prefixes;
        }
        Ok(scope)
    }
}

/// A finished walk of one bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct FinishedWalk {
    /// The day on which the walk started.
    day: u64,
    /// The epoch of the bucket's state.
    epoch: u64,
}

/// How a walk ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum WalkOutcome {
    /// Everything that was due has expired.
    Whole,
    /// Something was blocked, for instance by a transaction.
    Waiting,
    /// The plan is stale: the bucket or the time has changed, or the group lacks the latest bucket state.
    Stale,
}

impl WalkOutcome {
    fn and(self, other: WalkOutcome) -> WalkOutcome {
        match (self, other) {
            (WalkOutcome::Stale, _) | (_, WalkOutcome::Stale) => WalkOutcome::Stale,
            (WalkOutcome::Waiting, _) | (_, WalkOutcome::Waiting) => WalkOutcome::Waiting,
            _ => WalkOutcome::Whole,
        }
    }
}

/// A walk of one bucket in one group.
struct Walk<'a> {
    router: &'a Router,
    group: &'a Group,
    bucket: &'a BucketWithRules,
    now_ms: u64,
    counts: &'a Mutex<LifecycleCounts>,
    pace: &'a mut Pace,
}

impl Walker {
    pub fn new(lifecycle: Arc<dyn Lifecycle>) -> Walker {
        Walker {
            lifecycle,
            walked: Mutex::default(),
            last_round: Mutex::default(),
            counts: Mutex::default(),
        }
    }

    /// The time between rounds.
    pub fn interval(&self) -> Duration {
        (self.lifecycle.day() / ROUNDS_A_DAY).clamp(MIN_INTERVAL, MAX_INTERVAL)
    }

    pub fn counts(&self) -> LifecycleCounts {
        self.counts.lock().clone()
    }

    /// Walks through every bucket that was not walked today, in every group that this node leads.
    pub async fn round(&self, router: &Arc<Router>) -> Result<(), KvError> {
        // Read before the buckets, so that a change in between causes another round.
        let directory_index = directory_index(router).await;
        if self.is_up_to_date(router, directory_index) {
            return Ok(());
        }
        let buckets = self.buckets(router).await?;
        self.walked
            .lock()
            .retain(|(_, id), _| buckets.binary_search_by_key(id, |bucket| bucket.id).is_ok());
        let mut finished = FinishedRound {
            directory_index,
            days: BTreeMap::new(),
        };
        let (mut pace, mut first_error) = (Pace::default(), None);
        for group in router.groups.data() {
            let Some(day) = self.today(&group) else {
                continue;
            };
            for some in buckets.chunks(PAGE) {
                if let Err(error) = self.visit(router, &group, some, &mut pace).await {
                    first_error.get_or_insert(error);
                }
            }
            if buckets
                .iter()
                .all(|bucket| self.is_walked(&group, bucket, day))
            {
                finished.days.insert(group.id, day);
            }
        }
        *self.last_round.lock() = finished;
        first_error.map_or(Ok(()), Err)
    }

    /// Whether no bucket has changed since the last round, and that left nothing to do today.
    fn is_up_to_date(&self, router: &Router, directory_index: Option<u64>) -> bool {
        let last = self.last_round.lock();
        let is_finished = |group: Arc<Group>| {
            self.today(&group)
                .is_none_or(|day| last.days.get(&group.id) == Some(&day))
        };
        directory_index.is_some()
            && directory_index == last.directory_index
            && router.groups.data().all(is_finished)
    }

    fn today(&self, group: &Group) -> Option<u64> {
        Some(expiry_time_ms(group)? / (self.lifecycle.day().as_millis() as u64).max(1))
    }

    fn is_walked(&self, group: &Group, bucket: &BucketWithRules, day: u64) -> bool {
        self.walked.lock().get(&(group.id, bucket.id)) == Some(&bucket.walk_on(day))
    }

    /// Walks those of `buckets` that were not walked today. All of them share one linearizable read,
    /// which finds those that have nothing to scan.
    async fn visit(
        &self,
        router: &Router,
        group: &Group,
        buckets: &[BucketWithRules],
        pace: &mut Pace,
    ) -> Result<(), KvError> {
        let Some(day) = self.today(group) else {
            return Ok(());
        };
        let due: Vec<_> = buckets
            .iter()
            .filter(|bucket| !self.is_walked(group, bucket, day))
            .collect();
        if due.is_empty() {
            return Ok(());
        }
        let view = group.read().await?;
        let started = clock::now();
        let owned = read::vshards(&*view).map_err(unreadable)?;
        let (mut occupied, mut first_error) = (Vec::new(), None);
        for bucket in due {
            match bucket.scope(&*view) {
                Ok(Scope {
                    versions: [],
                    uploads: [],
                }) => self.end_walk(group, bucket, day, WalkOutcome::Whole),
                Ok(scope) => occupied.push((bucket, scope)),
                Err(error) => _ = first_error.get_or_insert(error),
            }
        }
        drop(view);
        pace.worked(started.elapsed() + PAGE_COST);
        pace.pause().await;
        for (bucket, scope) in occupied {
            let Some(now_ms) = expiry_time_ms(group) else {
                break;
            };
            let walk = Walk {
                router,
                group,
                bucket,
                now_ms,
                counts: &self.counts,
                pace,
            };
            match walk.run(&owned, scope).await {
                Ok(ended) => self.end_walk(group, bucket, day, ended),
                Err(error) => _ = first_error.get_or_insert(error),
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    fn end_walk(&self, group: &Group, bucket: &BucketWithRules, day: u64, ended: WalkOutcome) {
        if ended == WalkOutcome::Whole {
            self.walked
                .lock()
                .insert((group.id, bucket.id), bucket.walk_on(day));
        }
        let mut counts = self.counts.lock();
        counts.walks += 1;
        counts.last_walk_ms = clock::wall_ms();
    }

    /// The buckets with rules, by ID. They are read from group 0, which this node may not host.
    async fn buckets(&self, router: &Router) -> Result<Vec<BucketWithRules>, KvError> {
        let mut found = Vec::new();
        let mut trouble = Vec::new();
        for bucket in router.all_buckets().await? {
            match self.lifecycle.rules(&bucket) {
                Ok(None) => {}
                Ok(Some(rules)) => found.push(BucketWithRules {
                    id: bucket.id,
                    epoch: bucket.epoch,
                    prefixes: rules.prefixes(),
                    rules,
                }),
                Err(what) => trouble.push(format!("bucket {}: {what}", bucket.name)),
            }
        }
        self.counts.lock().trouble = trouble;
        found.sort_unstable_by_key(|bucket| bucket.id);
        Ok(found)
    }
}

/// The applied index of group 0, if this node has a replica that is up to date.
async fn directory_index(router: &Router) -> Option<u64> {
    let directory = router.groups.find(GroupId::DIRECTORY)?;
    // After an error the buckets are read, which tries other nodes and reports a failure.
    directory.confirm_read().await.ok()?;
    Some(directory.replica.applied())
}

/// The time by which objects expire, or `None` if this node must not expire any in the group.
fn expiry_time_ms(group: &Group) -> Option<u64> {
    if !group.leads() || group.has_unreadable_rows() {
        return None;
    }
    group.expiry_ms()
}

/// Pauses in proportion to the work.
#[derive(Default)]
struct Pace {
    /// Working time since the last pause.
    worked: Duration,
}

impl Pace {
    fn worked(&mut self, time: Duration) {
        self.worked += time;
    }

    async fn pause(&mut self) {
        if self.worked >= WORK_BEFORE_PAUSE {
            clock::sleep(self.worked * PAUSE_FACTOR).await;
            self.worked = Duration::ZERO;
        }
    }
}
