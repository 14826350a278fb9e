//! Carries out what the packs of this node's groups need (`plan::tasks`).
//!
//! Each round drops what is empty, and then does the first kind of work that makes progress: repairs,
//! repacking, rebalancing. Rounds are short, so a new failure never waits for less urgent work.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::{random, task};
use minikv_base::ids::GroupId;
use minikv_base::jobs::JobProgress;
use minikv_base::types::KvError;
use minikv_cluster::group::Group;
use minikv_proto::entry::{Nothing, change_packs::Change};
use minikv_proto::row::DriveState;
use minikv_state::read::{self, StoredPack};
use minikv_storage::drive::PackTrailer;
use minikv_storage::engine::unreadable;
use minikv_storage::erasure::Scheme;

use super::reattach::ReattachBasis;
use super::write::PackSource;
use super::{FRESH, Packer, RECENT, members_and_tolerance};
use crate::node::change_packs;
use crate::plan::placement::{self, Purpose};
use crate::plan::space::{PackRequest, SpaceUse};
use crate::plan::tasks::{self, PackTasks, SlotMoves, TaskInputs};
use crate::plan::topology::Topology;
use crate::plan::{health, outlook, scheme};

/// No task of a round starts after this time.
const ROUND_TIME: Duration = Duration::from_secs(20);
const CONCURRENT_TASKS: usize = 4;
/// Packs are converted once the scheme has been the same for this long. Drives often join or leave
/// several at a time.
const SCHEME_SETTLES_AFTER: Duration = Duration::from_secs(20);
/// After a round without progress, the next scan waits this many times as long as the last one took.
const REST_PER_SCAN: u32 = 20;

#[derive(Default)]
pub(super) struct MaintenanceHistory {
    /// What the last scan that found no work was based on.
    settled: Option<ScanBasis>,
    next_scan: Option<Instant>,
    /// The target scheme, and since when.
    target: Option<(Option<Scheme>, Instant)>,
    pub reattached: BTreeMap<GroupId, ReattachBasis>,
}

#[derive(PartialEq)]
struct ScanBasis {
    applied: Vec<(GroupId, u64)>,
    topology: Topology,
    convert_to: Option<Scheme>,
    merges: bool,
}

/// Resolves to whether it made progress.
type Task<'a> = BoxFuture<'a, Result<bool, KvError>>;

/// The outcome of some tasks.
#[derive(Default)]
struct RoundResult {
    has_progress: bool,
    error: Option<KvError>,
}

impl RoundResult {
    async fn run(&mut self, tasks: Vec<Task<'_>>) {
        let deadline = clock::now() + ROUND_TIME;
        let in_time = tasks.into_iter().take_while(|_| clock::now() < deadline);
        let mut results = stream::iter(in_time)
            .buffer_unordered(CONCURRENT_TASKS)
            .boxed();
        while let Some(result) = results.next().await {
            match result {
                Ok(has_progress) => self.has_progress |= has_progress,
                Err(error) => _ = self.error.get_or_insert(error),
            }
        }
    }
}

impl Packer {
    pub(crate) async fn maintain(&self) -> Result<JobProgress, KvError> {
        let mut history = self.maintenance.lock().await;
        let groups = self.node.led_groups();
        if groups.is_empty() {
            self.surveys.lock().clear();
            history.settled = None;
        }
        if groups.is_empty() || history.next_scan.is_some_and(|at| clock::now() < at) {
            return Ok(JobProgress::Idle);
        }
        let topology = self.node.topology(RECENT).await?;
        let mut result = RoundResult::default();
        if let Err(error) = self.reattach_if_needed(&groups, &mut history).await {
            result.error = Some(error);
        }
        let basis = ScanBasis {
            applied: groups
                .iter()
                .map(|group| (group.id, group.replica.applied()))
                .collect(),
            convert_to: settled_scheme(&mut history, &topology),
            merges: !self.is_short_of_space(),
            topology,
        };
        if history.settled.as_ref() == Some(&basis) {
            return result.error.map_or(Ok(JobProgress::Idle), Err);
        }
        let began = clock::now();
        let planned = self.scan(&groups, &basis).await?;
        let rest = began.elapsed() * REST_PER_SCAN;
        let is_settled = planned.iter().all(|(_, tasks)| tasks.is_empty());
        history.settled = is_settled.then_some(basis);
        if !is_settled {
            self.carry_out(&planned, &self.node.topology(FRESH).await?, &mut result)
                .await;
        }
        history.next_scan = (!result.has_progress).then(|| clock::now() + rest);
        match result.error {
            Some(error) if !result.has_progress => Err(error),
            _ if result.has_progress => Ok(JobProgress::Busy),
            _ => Ok(JobProgress::Idle),
        }
    }

    async fn scan(
        &self,
        groups: &[Arc<Group>],
        basis: &ScanBasis,
    ) -> Result<Vec<(Arc<Group>, PackTasks)>, KvError> {
        let (mut planned, mut surveys) = (Vec::new(), Vec::new());
        let space = Arc::new(self.node.space_of(basis.topology.clone()));
        for group in groups {
            let (view, space, id) = (group.replica.view(), space.clone(), group.id);
            let needed = members_and_tolerance(group, &space.topology)?.1;
            let (convert_to, merges) = (basis.convert_to, basis.merges);
            let (pack_bytes, seed) = (self.node.limits.pack_bytes, random::u64());
            let scanned = task::blocking(move || {
                let topology = &space.topology;
                let inputs = TaskInputs {
                    topology,
                    needed,
                    convert_to,
                    pack_bytes,
                    merges,
                    seed,
                };
                let tasks = tasks::plan(&*view, &inputs)?;
                let mut survey = health::survey(&*view, id, topology)?;
                if outlook::is_stalled(&space, &tasks.repairs, needed) {
                    survey.rebuilding_bytes = 0;
                }
                Ok((tasks, survey))
            });
            let (tasks, survey) = scanned.await.map_err(unreadable)?;
            planned.push((group.clone(), tasks));
            surveys.push(survey);
        }
        *self.surveys.lock() = surveys;
        Ok(planned)
    }

    async fn carry_out(
        &self,
        planned: &[(Arc<Group>, PackTasks)],
        topology: &Topology,
        result: &mut RoundResult,
    ) {
        let mut cleanups: Vec<Task> = Vec::new();
        let (mut repairs, mut repacks, mut moves) = (Vec::new(), Vec::new(), Vec::<Task>::new());
        for (group, tasks) in planned {
            for pack in &tasks.empty {
                cleanups.push(Box::pin(self.drop_pack(group, pack)));
            }
            for pack in &tasks.pending {
                cleanups.push(Box::pin(self.abandon_pending(group, pack)));
            }
            repairs.extend(tasks.repairs.iter().map(|pack| (group, pack)));
            repacks.extend(
                tasks
                    .repacks
                    .iter()
                    .enumerate()
                    .map(|(rank, packs)| (rank, group, packs)),
            );
            for (pack, slots) in &tasks.rebalance {
                moves.push(Box::pin(self.rebalance(group, pack, slots)));
            }
        }
        repairs.sort_by_key(|(_, pack)| health::margin(topology, pack).unwrap_or(usize::MAX));
        repacks.sort_by_key(|(rank, ..)| *rank);
        let repairs = repairs
            .into_iter()
            .map(|(group, pack)| Box::pin(self.repair(group, pack)) as Task);
        let repacks = repacks
            .into_iter()
            .map(|(_, group, packs)| Box::pin(self.repack(group, packs)) as Task);
        let phases: [Vec<Task>; 3] = [repairs.collect(), repacks.collect(), moves];

        let mut cleaned = RoundResult::default();
        cleaned.run(cleanups).await;
        for tasks in phases {
            if !result.has_progress {
                result.run(tasks).await;
            }
        }
        result.has_progress |= cleaned.has_progress;
        result.error = result.error.take().or(cleaned.error);
    }

    async fn drop_pack(&self, group: &Group, pack: &StoredPack) -> Result<bool, KvError> {
        if self.is_about_to_grow(pack) {
            return Ok(false);
        }
        // The pack may have been sealed and attached since the scan.
        let (now, appendable) = {
            let view = group.replica.view();
            let appendable = read::appendable_pack(&*view, pack.vshard, pack.id);
            let now = read::pack(&*view, pack.vshard, pack.id);
            (now.map_err(unreadable)?, appendable.map_err(unreadable)?)
        };
        let is_leased = appendable.as_ref().is_some_and(|one| one.lease.is_some());
        let Some(pack) = now.filter(|pack| pack.row.live == 0 && !is_leased) else {
            return Ok(false);
        };
        if appendable.is_some() {
            self.check_for_lost_runs(group, &pack).await?;
        }
        minikv_base::planted!("stale-packs-kept" => if !pack.row.sealed { return Ok(false) });
        change_packs(group, pack.vshard, Some(pack.id), Change::Drop(Nothing {})).await?;
        self.node
            .drives()
            .suggest_check(pack.live_files().collect())
            .await;
        Ok(true)
    }

    async fn abandon_pending(&self, group: &Group, pack: &StoredPack) -> Result<bool, KvError> {
        let slots = pack.row.slots.iter().enumerate();
        let files: Vec<_> = slots
            .filter_map(|(at, slot)| Some(pack.file_at(at, slot.pending.as_ref()?)))
            .collect();
        if files.is_empty() {
            return Ok(self.close_pack(group, pack, false).await?.is_some());
        }
        let stale = files
            .first()
            .filter(|(_, name)| !self.writing.lock().contains(&name.nonce));
        let Some((_, name)) = stale else {
            return Ok(false);
        };
        change_packs(
            group,
            pack.vshard,
            Some(pack.id),
            Change::AbandonPending(name.nonce),
        )
        .await?;
        self.node.drives().suggest_check(files).await;
        Ok(true)
    }

    async fn rebalance(
        &self,
        group: &Group,
        pack: &StoredPack,
        moves: &SlotMoves,
    ) -> Result<bool, KvError> {
        let available = self.node.space(FRESH).await?.available(SpaceUse::Tidying);
        let with_space = placement::candidates(&available, pack.file_len(), Purpose::Maintenance);
        let fits = moves
            .iter()
            .all(|(_, to)| with_space.iter().any(|drive| drive.id == *to));
        if !fits {
            return Ok(false);
        }
        let Some(pack) = self.close_pack(group, pack, false).await? else {
            return Ok(false);
        };
        self.move_fragments(group, &available, &pack, moves).await?;
        Ok(true)
    }

    async fn repair(&self, group: &Group, pack: &StoredPack) -> Result<bool, KvError> {
        let space = self.node.space(FRESH).await?;
        let topology = &space.topology;
        let needed = members_and_tolerance(group, topology)?.1;
        let moves = space.repair_moves(pack, needed, random::u64());
        if moves.is_empty() || self.recently_unreadable(pack.id.0).is_some() {
            return Ok(false);
        }
        // A drain can wait for an upload. Lost redundancy cannot.
        let is_complete = health::margin(topology, pack) == Some(pack.layout.scheme.parity());
        if is_complete && Packer::strands_writer(group, pack, &moves)? {
            return Ok(false);
        }
        let Some(pack) = self.close_pack(group, pack, true).await? else {
            return Ok(false);
        };
        let moved = self.move_fragments(group, topology, &pack, &moves).await;
        if let Err(KvError::Damaged(what)) = &moved {
            self.note_unreadable(pack.id.0, what.clone());
        }
        moved.map(|()| true)
    }

    /// Moves the runs of these packs into a new one. The old packs are dropped once they are released.
    async fn repack(&self, group: &Arc<Group>, packs: &[StoredPack]) -> Result<bool, KvError> {
        let space = self.node.space(FRESH).await?;
        let topology = &space.topology;
        let needed = members_and_tolerance(group, topology)?.1;
        let (Some(target), Some(first)) = (scheme::target(topology), packs.first()) else {
            return Ok(false);
        };
        // If the whole batch does not fit, one pack may, unless it was only to be merged.
        let alone = packs.chunks(1).filter(|one| {
            one[0].layout.scheme != target
                || tasks::repack_purpose(topology, one) == Purpose::Maintenance
        });
        let Some(packs) = std::iter::once(packs)
            .chain(alone)
            .find(|packs| space.can_repack(packs, needed))
        else {
            return Ok(false);
        };
        let mut sources = Vec::new();
        for pack in packs {
            let revoke = tasks::is_hurt(topology, pack);
            let Some(pack) = self.close_pack(group, pack, revoke).await? else {
                continue;
            };
            let stored = if pack.is_appended() {
                self.appended_runs(&pack).await?
            } else {
                self.trailer_of(&pack, topology).await?.0.runs
            };
            let (view, mut runs) = (group.replica.view(), Vec::new());
            for run in stored {
                let extent = read::extent(&*view, run.vshard, run.stage).map_err(unreadable)?;
                if extent.is_some_and(|extent| extent.pack == pack.id) {
                    runs.push(PackSource {
                        run,
                        from: Some(pack.id),
                    });
                }
            }
            // Moving only some runs would free nothing.
            let is_readable = runs
                .iter()
                .all(|source| self.recently_unreadable(source.run.stage).is_none());
            if !sources.is_empty() && sources.len() + runs.len() > PackTrailer::MAX_RUNS {
                break;
            }
            if is_readable && runs.len() <= PackTrailer::MAX_RUNS {
                sources.append(&mut runs);
            }
        }
        let bytes: u64 = sources.iter().map(|source| source.run.len).sum();
        let is_same = |pack: &StoredPack| pack.layout.scheme == target && pack.layout.len == bytes;
        let is_one = |pack: &&StoredPack| sources.iter().all(|source| source.from == Some(pack.id));
        if sources.is_empty() || packs.iter().find(is_one).is_some_and(is_same) {
            return Ok(false);
        }
        let request = PackRequest::for_repack(topology, packs);
        self.write_pack(group, first.vshard, sources, request)
            .await?;
        self.counters.repacked.fetch_add(bytes, Ordering::Relaxed);
        Ok(true)
    }
}

/// The scheme to convert packs to, unless it has just changed by itself.
fn settled_scheme(history: &mut MaintenanceHistory, topology: &Topology) -> Option<Scheme> {
    let target = scheme::target(topology);
    let since = match history.target {
        Some((known, since)) if known == target => since,
        _ => clock::now(),
    };
    history.target = Some((target, since));
    let is_asked_for = matches!(topology.choice, scheme::SchemeChoice::Fixed(_))
        || topology
            .drives
            .values()
            .any(|drive| drive.state == DriveState::Draining);
    target.filter(|_| is_asked_for || since.elapsed() >= SCHEME_SETTLES_AFTER)
}
