//! Opens stages before their uploads arrive, so that such an upload takes one Raft round instead of two.
//!
//! A node that receives many uploads keeps one *spare* stage for each shard. It replaces several at
//! once, so that their entries share a round. If the other replicas are distant, a round is worth more,
//! and a single upload is enough.
//!
//! Always true:
//! * a spare stage is given to at most one upload;
//! * it is used only in the term in which it was opened, and well before the leader considers it idle;
//! * unused stages are abandoned after `LIFETIME`, or by `leader::sweep` if this node stops.
//!
//! Elsewhere: which uploads may use one (`kv::stage`), how a claim binds it to a key (`state::claim`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::task;
use minikv_base::ids::{GroupId, StageId, VShard};
use minikv_state::apply_result::{ApplyResult, Done};
use minikv_state::{command, entry};
use minikv_storage::log::WriteKind;
use parking_lot::Mutex;

use super::router::Router;
use crate::group::Group;
use crate::group::leader_memory::MIN_IDLE;
use crate::raft::timeouts::LEADER_SILENCE;

const LIFETIME: Duration = Duration::from_secs(MIN_IDLE.as_secs() / 2);
/// With fewer uploads per `PERIOD`, the unused stages would cost more than the others save.
const MIN_UPLOADS: u32 = 32;
const PERIOD: Duration = Duration::from_secs(10);
/// Stages are opened once this many of a group's shards lack one.
const MIN_BATCH: usize = 6;
const MAX_BATCH: usize = 32;
/// The round trip from which a replica counts as distant.
const DISTANT: Duration = Duration::from_millis(10);
/// With distant replicas, stages are kept for this long after the last upload.
const KEEP_FOR: Duration = Duration::from_secs(120);
/// Stages are then replaced at this interval, and no sooner after they were taken, because that would delay
/// the upload's claim.
const REPLACE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Default)]
pub(crate) struct SpareStages(Arc<Mutex<Pool>>);

#[derive(Default)]
struct Pool {
    /// By term and shard.
    stages: BTreeMap<(u64, VShard), Spare>,
    /// The groups in which stages are being opened.
    opening: BTreeSet<GroupId>,
    /// The start of the current period, and its number of uploads.
    period: Option<(Instant, u32)>,
    busy_until: Option<Instant>,
    /// Set while `keep` runs.
    keep_until: Option<Instant>,
    /// When the last upload to each group began.
    taken_at: BTreeMap<GroupId, Instant>,
}

#[derive(Clone, Copy)]
struct Spare {
    id: StageId,
    expires: Instant,
}

impl Pool {
    /// Returns whether the node is busy enough to open stages ahead.
    fn count_upload(&mut self, now: Instant) -> bool {
        self.period
            .take_if(|(start, _)| now.since(*start) >= PERIOD);
        let (_, uploads) = self.period.get_or_insert((now, 0));
        *uploads += 1;
        if *uploads >= MIN_UPLOADS {
            self.busy_until = Some(now + PERIOD);
        }
        Some(now) < self.busy_until
    }
}

/// Whether this node can open stages for a group.
pub(crate) fn is_usable(group: &Group) -> bool {
    !group.is_remote()
        && !group.has_unreadable_rows()
        && group.may_propose().is_ok()
        && group.log.room().admits(WriteKind::Ordinary)
}

/// `None` if another node may lead the group by now.
fn current_term(group: &Group) -> Option<u64> {
    let raft = group.raft()?;
    let leader = raft.leader()?;
    let is_led = leader == group.replica.node
        || group.peers.as_ref()?.since_last_contact(leader)? <= LEADER_SILENCE;
    is_led.then(|| raft.status().term)
}

/// Whether a commit has to wait for a distant replica.
fn is_distant(group: &Group) -> bool {
    let Some(peers) = &group.peers else {
        return false;
    };
    let replicas = group.replica_nodes();
    let distant = replicas
        .iter()
        .filter(|node| peers.round_trip(**node) >= Some(DISTANT));
    2 * distant.count() > replicas.len()
}

impl SpareStages {
    /// Takes the spare stage of `vshard`, if there is one.
    pub fn take(
        &self,
        router: &Arc<Router>,
        group: &Arc<Group>,
        vshard: VShard,
    ) -> Option<StageId> {
        let (term, now) = (current_term(group)?, clock::now());
        let mut pool = self.0.lock();
        let taken = pool.stages.remove(&(term, vshard));
        if pool.count_upload(now) {
            self.replenish(&mut pool, router, (group, term), MIN_BATCH);
        }
        pool.taken_at.insert(group.id, now);
        if pool.keep_until.replace(now + KEEP_FOR).is_none() {
            task::spawn(self.clone().keep(Arc::downgrade(router)));
        }
        taken
            .filter(|spare| now < spare.expires)
            .map(|spare| spare.id)
    }

    /// Opens stages for the shards of a group that lack one, if there are at least `min_batch`.
    fn replenish(
        &self,
        pool: &mut Pool,
        router: &Router,
        (group, term): (&Arc<Group>, u64),
        min_batch: usize,
    ) {
        let map = router.map();
        let lacking = map
            .of_group(group.id)
            .filter(|vshard| !pool.stages.contains_key(&(term, *vshard)));
        let lacking: Vec<VShard> = lacking.take(MAX_BATCH).collect();
        if lacking.len() >= min_batch && pool.opening.insert(group.id) {
            task::spawn(self.clone().provide(group.clone(), term, lacking));
        }
    }

    /// Keeps a stage open for every shard with distant replicas, until uploads have stopped.
    async fn keep(self, router: Weak<Router>) {
        while let Some(router) = router.upgrade() {
            if self
                .0
                .lock()
                .keep_until
                .take_if(|until| *until <= clock::now())
                .is_some()
            {
                return;
            }
            let groups = router
                .groups
                .data()
                .filter(|group| is_usable(group) && is_distant(group));
            for group in groups.filter(|_| !router.groups.is_stopping()) {
                if let Some(term) = current_term(&group) {
                    let mut pool = self.0.lock();
                    let taken_at = pool.taken_at.get(&group.id);
                    let is_in_use = taken_at.is_some_and(|at| at.elapsed() < REPLACE_INTERVAL);
                    let min_batch = if is_in_use { MIN_BATCH } else { 1 };
                    self.replenish(&mut pool, &router, (&group, term), min_batch);
                }
            }
            drop(router);
            clock::sleep(REPLACE_INTERVAL).await;
        }
    }

    /// Treats the node as busy for this long.
    pub fn expect_uploads(&self, time: Duration) {
        self.0.lock().busy_until = Some(clock::now() + time);
    }

    /// Opens a stage for each shard, and later abandons those that no upload has taken.
    async fn provide(self, group: Arc<Group>, term: u64, vshards: Vec<VShard>) {
        let expires = clock::now() + LIFETIME;
        let opened = join_all(vshards.into_iter().map(|vshard| open(&group, vshard))).await;
        let mut opened: Vec<_> = opened.into_iter().flatten().collect();
        {
            let mut pool = self.0.lock();
            pool.opening.remove(&group.id);
            for &(vshard, id) in &opened {
                pool.stages.insert((term, vshard), Spare { id, expires });
            }
        }
        // The wait must not keep the files of a stopped node open.
        let weak = Arc::downgrade(&group);
        drop(group);
        clock::sleep_until(expires).await;
        opened.retain(|&(vshard, id)| {
            let stages = &mut self.0.lock().stages;
            stages
                .get(&(term, vshard))
                .is_some_and(|spare| spare.id == id)
                && stages.remove(&(term, vshard)).is_some()
        });
        if let Some(group) = weak.upgrade().filter(|_| !opened.is_empty()) {
            abandon(&group, &opened).await;
        }
    }
}

/// Uses no session, because a duplicate entry only opens a stage that the sweeper abandons.
async fn open(group: &Group, vshard: VShard) -> Option<(VShard, StageId)> {
    let why = match group
        .propose_idempotent(command::open_spare_stage(vshard))
        .await
    {
        Ok(ApplyResult::Done(Done::Stage(id))) => return Some((vshard, id)),
        Ok(other) => other.to_string(),
        Err(error) => error.to_string(),
    };
    // Uploads then open their own stages, and report the error.
    tracing::debug!(group = %group.id, why, "could not open a spare stage");
    None
}

async fn abandon(group: &Group, stages: &[(VShard, StageId)]) {
    if let Err(error) = group.propose_idempotent(entry::abandon(stages)).await {
        tracing::debug!(group = %group.id, %error, "could not abandon spare stages yet");
    }
}
