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
//! A rule that deletes all versions of a key takes up to three passes over the key's shard: the first
//! hides the object behind a marker, the second removes the versions under that marker, and the
//! third removes the marker. A protected version therefore never becomes current again.
//!
//! Always true:
//! * nothing is decided here: an entry names the version that the walk saw, and the state machine
//!   ignores the entry if that version has been replaced;
//! * every entry is idempotent, so a crash or a new leader can safely interrupt or repeat a walk;
//! * a walk uses at most 10% of one core, by pausing in proportion to its work;
//! * a rejected expiration is retried the next day, and a blocked one in the next round;
//! * nothing expires while the group has damaged rows, and nothing before its date by the floor (`time`).
//!
//! Elsewhere: the meaning of the rules (`types::lifecycle`, implemented by the gateway).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use minikv_base::env::clock;
use minikv_base::ids::{BucketId, GroupId, VShard};
use minikv_base::types::lifecycle::{Due, Lifecycle, LifecycleCounts, Rank, Rules, StoredVersion};
use minikv_base::types::{KvError, Refusal};
use minikv_proto::entry::{self as wire, expire::What};
use minikv_state::apply_result::{ApplyResult, Done, TryAgain};
use minikv_state::bucket_snapshots::cuts::{self, VersionAt};
use minikv_state::entry::{Body, crc64};
use minikv_state::group_time::{UntrustedPeriods, is_noncurrent};
use minikv_state::keys::{self, KeyRange, UploadName};
use minikv_state::lifecycle::{MAX_EXPIRED, fits_batch, is_of_history};
use minikv_state::read::{self, OwnedVshard};
use minikv_storage::engine::{View, unreadable};
use parking_lot::Mutex;

use crate::group::Group;
use crate::shard::router::Router;
use crate::time::TOLERANCE_MS;
use crate::txn::resolver;

/// Rows that are read together.
const PAGE: usize = 500;
/// The maximum number of passes over a shard. See the file header.
const MAX_PASSES: u32 = 3;
/// A walk pauses for this multiple of its working time, which limits it to 10% of a core.
const PAUSE_FACTOR: u32 = 9;
/// Working time between pauses.
const WORK_BEFORE_PAUSE: Duration = Duration::from_millis(2);
/// Work charged per page, in addition to the time spent reading it.
const PAGE_COST: Duration = Duration::from_micros(20);
/// Work charged per entry. Most of an entry's latency is spent waiting for the disk.
const ENTRY_COST: Duration = Duration::from_micros(100);
/// Work charged per version that shares an entry.
const ITEM_COST: Duration = Duration::from_micros(25);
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
    /// Whether the cluster version allows `ExpireBatch`.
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
                pace,
            };
            match self.walk(walk, &owned, scope).await {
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

    async fn walk(
        &self,
        mut walk: Walk<'_>,
        owned: &[OwnedVshard],
        scope: Scope<'_>,
    ) -> Result<WalkOutcome, KvError> {
        let mut ended = WalkOutcome::Whole;
        for &owned in owned.iter().filter(|owned| !owned.frozen) {
            for prefix in walk.occupied(owned.vshard, scope.versions, keys::currents)? {
                ended = ended.and(self.versions(&mut walk, owned, prefix).await?);
                if ended == WalkOutcome::Stale {
                    return Ok(ended);
                }
            }
            for prefix in walk.occupied(owned.vshard, scope.uploads, keys::open_uploads)? {
                ended = ended.and(self.uploads(&mut walk, owned, prefix).await?);
                if ended == WalkOutcome::Stale {
                    return Ok(ended);
                }
            }
            walk.pace.pause().await;
        }
        Ok(ended)
    }

    async fn versions(
        &self,
        walk: &mut Walk<'_>,
        owned: OwnedVshard,
        prefix: &Bytes,
    ) -> Result<WalkOutcome, KvError> {
        let mut ended = WalkOutcome::Whole;
        let mut reached = None;
        let (mut pass, mut needs_pass) = (1, false);
        // The sequence of the current key's marker, if everything under it is due. Otherwise 0.
        let mut under_marker = 0;
        loop {
            let view = walk.group.read().await?;
            let started = clock::now();
            let periods = UntrustedPeriods::read(&*view).map_err(unreadable)?;
            let snapshots = cuts::ids(&*view, walk.bucket.id).map_err(unreadable)?;
            let mut due = Vec::new();
            let page = read::lifecycle_page(
                &*view,
                owned.vshard,
                walk.bucket.id,
                prefix,
                reached.as_ref(),
                PAGE,
                &mut |seq, version| {
                    let aged = with_trusted_ages(*version, &periods, walk.now_ms);
                    let rules = &walk.bucket.rules;
                    let ends_history = || rules.ends_history(walk.now_ms, &aged);
                    under_marker = match version.rank {
                        Rank::Noncurrent { .. } => under_marker,
                        Rank::HidingMarker if ends_history() => seq,
                        _ => 0,
                    };
                    let verdict = if under_marker == 0 {
                        rules.due(walk.now_ms, &aged)
                    } else {
                        Some(Due { newer: 0 })
                    };
                    let Some(verdict) = verdict else { return };
                    let what = match version.rank {
                        Rank::HidingMarker => return,
                        Rank::Newest => What::Newest(seq),
                        Rank::LoneMarker => What::LoneMarker(seq),
                        Rank::Noncurrent { marker, .. } => {
                            let at = VersionAt {
                                bucket: walk.bucket.id,
                                key: version.key,
                                seq,
                                is_delete_marker: marker,
                            };
                            // This only saves a rejected entry per day. Apply decides, and reports errors.
                            if matches!(
                                cuts::protecting_snapshot(&*view, &snapshots, &at),
                                Ok(Some(_))
                            ) {
                                self.counts.lock().protected += 1;
                                return;
                            }
                            What::Noncurrent(seq)
                        }
                    };
                    due.push(wire::Expire {
                        target: Some(walk.target(&owned, version.key)),
                        what: Some(what),
                        tags_crc64: crc64(version.tags),
                        newer: verdict.newer,
                        ends_history: version.rank == Rank::Newest && ends_history(),
                        under_marker,
                    });
                },
            );
            let page = page.map_err(unreadable)?;
            drop(view);
            let removed_before = due.iter().any(is_of_history).then(|| self.removed());
            if page.held > 0 {
                ended = WalkOutcome::Waiting;
            }
            {
                let mut counts = self.counts.lock();
                counts.seen += page.seen as u64;
                counts.waiting += page.held as u64;
            }
            walk.pace.worked(started.elapsed() + PAGE_COST);
            ended = ended.and(self.carry_out(walk, due).await?);
            needs_pass |= removed_before.is_some_and(|before| self.removed() > before);
            walk.pace.pause().await;
            reached = page.next;
            if ended == WalkOutcome::Stale {
                return Ok(ended);
            }
            if reached.is_none() {
                if !std::mem::take(&mut needs_pass) || pass == MAX_PASSES {
                    return Ok(ended);
                }
                pass += 1;
            }
        }
    }

    fn removed(&self) -> u64 {
        let counts = self.counts.lock();
        counts.objects + counts.noncurrent
    }

    async fn uploads(
        &self,
        walk: &mut Walk<'_>,
        owned: OwnedVshard,
        prefix: &Bytes,
    ) -> Result<WalkOutcome, KvError> {
        let mut ended = WalkOutcome::Whole;
        let mut after: Option<(Bytes, UploadName)> = None;
        loop {
            let view = walk.group.read().await?;
            let started = clock::now();
            let periods = UntrustedPeriods::read(&*view).map_err(unreadable)?;
            let (vshard, bucket) = (owned.vshard, walk.bucket.id);
            let page =
                read::lifecycle_uploads(&*view, vshard, bucket, prefix, after.as_ref(), PAGE);
            let page = page.map_err(unreadable)?;
            drop(view);
            let is_due = |(key, _, created_ms): &&(Bytes, UploadName, u64)| {
                walk.bucket.rules.upload_is_due(
                    walk.now_ms,
                    key,
                    periods.age_from(*created_ms, walk.now_ms),
                )
            };
            let due = page
                .iter()
                .filter(is_due)
                .map(|(key, name, _)| wire::Expire {
                    target: Some(walk.target(&owned, key)),
                    what: Some(What::Upload(Bytes::copy_from_slice(name))),
                    ..wire::Expire::default()
                });
            let due = due.collect();
            self.counts.lock().seen += page.len() as u64;
            walk.pace.worked(started.elapsed() + PAGE_COST);
            ended = ended.and(self.carry_out(walk, due).await?);
            walk.pace.pause().await;
            if page.len() < PAGE || ended == WalkOutcome::Stale {
                return Ok(ended);
            }
            after = page
                .into_iter()
                .next_back()
                .map(|(key, name, _)| (key, name));
        }
    }

    /// Expires everything that is due.
    async fn carry_out(
        &self,
        walk: &mut Walk<'_>,
        due: Vec<wire::Expire>,
    ) -> Result<WalkOutcome, KvError> {
        let mut ended = WalkOutcome::Whole;
        // An entry that may meet a lock is dated by the floor, which a delete marker must not be.
        let is_lagging = walk.group.confirmed_ms().is_none();
        let (noncurrent, others): (Vec<_>, Vec<_>) = due
            .into_iter()
            .partition(|expire| is_lagging && is_noncurrent(expire));
        let entries = others.chunks(MAX_EXPIRED);
        for some in entries.chain(noncurrent.chunks(MAX_EXPIRED)) {
            if !walk.has_valid_time() {
                return Ok(WalkOutcome::Stale);
            }
            let separate = self.expire_together(walk, some).await?;
            let committed = separate.iter().map(|expire| walk.expire(expire));
            for (expire, answer) in separate.iter().zip(join_all(committed).await) {
                ended = ended.and(self.count(expire, answer?));
            }
            walk.pace.worked(ENTRY_COST * separate.len() as u32);
            if ended == WalkOutcome::Stale {
                break;
            }
            walk.pace.pause().await;
        }
        Ok(ended)
    }

    /// Commits one entry for as many expirations as possible. Returns those that need their own.
    async fn expire_together(
        &self,
        walk: &mut Walk<'_>,
        due: &[wire::Expire],
    ) -> Result<Vec<wire::Expire>, KvError> {
        let (items, rest): (Vec<_>, Vec<_>) = due.iter().cloned().partition(fits_batch);
        if items.len() < 2 {
            return Ok(due.to_vec());
        }
        walk.pace
            .worked(ENTRY_COST + ITEM_COST * items.len() as u32);
        let batch = Body::ExpireBatch(wire::ExpireBatch { items });
        if !matches!(
            walk.group.propose_idempotent(batch).await?,
            ApplyResult::Done(_)
        ) {
            return Ok(due.to_vec());
        }
        let mut counts = self.counts.lock();
        for expire in due.iter().filter(|expire| fits_batch(expire)) {
            count_removed(&mut counts, expire);
        }
        Ok(rest)
    }

    fn count(&self, expire: &wire::Expire, answer: ApplyResult) -> WalkOutcome {
        let mut counts = self.counts.lock();
        match answer {
            ApplyResult::Done(Done::Deleted(deleted)) if deleted.existed => {
                count_removed(&mut counts, expire)
            }
            ApplyResult::Done(_) => counts.overtaken += 1,
            ApplyResult::Refused(Refusal::Locked) => counts.protected += 1,
            ApplyResult::Refused(Refusal::NoSuchBucket) => return WalkOutcome::Stale,
            ApplyResult::Refused(refusal) => {
                counts.overtaken += 1;
                tracing::warn!(%refusal, "a lifecycle expiration was rejected");
            }
            ApplyResult::TryAgain(
                TryAgain::StaleEpoch(_) | TryAgain::FactsBehind(_) | TryAgain::Moved(_),
            ) => return WalkOutcome::Stale,
            ApplyResult::TryAgain(_) => {
                counts.waiting += 1;
                return WalkOutcome::Waiting;
            }
        }
        WalkOutcome::Whole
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

fn count_removed(counts: &mut LifecycleCounts, expire: &wire::Expire) {
    match expire.what {
        Some(What::Newest(_)) => counts.objects += 1,
        Some(What::Noncurrent(_)) => counts.noncurrent += 1,
        Some(What::LoneMarker(_)) => counts.markers += 1,
        Some(What::Upload(_)) => counts.uploads += 1,
        None => {}
    }
}

fn with_trusted_ages<'a>(
    mut version: StoredVersion<'a>,
    periods: &UntrustedPeriods,
    now_ms: u64,
) -> StoredVersion<'a> {
    version.modified_ms = periods.age_from(version.modified_ms, now_ms);
    if let Rank::Noncurrent { since_ms, .. } = &mut version.rank {
        *since_ms = periods.age_from(*since_ms, now_ms);
    }
    version
}

impl Walk<'_> {
    /// Waits if a snapshot has closed the bucket. Otherwise each snapshot would repeat the whole walk.
    async fn expire(&self, expire: &wire::Expire) -> Result<ApplyResult, KvError> {
        let propose = || self.group.propose_idempotent(Body::Expire(expire.clone()));
        match propose().await? {
            ApplyResult::TryAgain(TryAgain::Blocked(txn))
                if txn.id.coordinator == GroupId::DIRECTORY =>
            {
                resolver::resolve_after_wait(self.router, self.group, &txn).await?;
                propose().await
            }
            result => Ok(result),
        }
    }

    /// The prefixes that have rows in a shard, as of the read that began the walk or later.
    fn occupied<'p>(
        &mut self,
        vshard: VShard,
        prefixes: &'p [Bytes],
        rows: fn(VShard, BucketId, &[u8]) -> KeyRange,
    ) -> Result<Vec<&'p Bytes>, KvError> {
        let (started, view) = (clock::now(), self.group.replica.view());
        let found = read::occupied_prefixes(&*view, prefixes, &|prefix| {
            rows(vshard, self.bucket.id, prefix)
        });
        self.pace.worked(started.elapsed());
        found.map_err(unreadable)
    }

    /// A walk can take hours, and must not continue with a time that has since been corrected.
    fn has_valid_time(&self) -> bool {
        self.group
            .expiry_ms()
            .is_some_and(|now_ms| self.now_ms.saturating_sub(now_ms) <= TOLERANCE_MS)
    }

    fn target(&self, owned: &OwnedVshard, key: &[u8]) -> wire::Target {
        debug_assert_eq!(VShard::of(self.bucket.id, key), owned.vshard);
        wire::Target {
            bucket: self.bucket.id.0,
            key: Bytes::copy_from_slice(key),
            epoch: self.bucket.epoch,
            vshard_epoch: owned.epoch,
            origin: Bytes::new(),
        }
    }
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
