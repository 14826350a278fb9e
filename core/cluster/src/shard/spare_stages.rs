//! Opens stages before their uploads arrive, so that such an upload takes one Raft round instead of two.
//!
//! A node that receives many uploads keeps one *spare* stage for each shard. It replaces several at
//! once, so that their entries share a round.
//!
//! Always true:
//! * a spare stage is given to at most one upload;
//! * it is used only in the term in which it was opened, and well before the leader considers it idle;
//! * unused stages are abandoned after `LIFETIME`, or by `leader::sweep` if this node stops.
//!
//! Elsewhere: which uploads may use one (`kv::stage`), how a claim binds it to a key (`state::claim`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::task;
use minikv_base::ids::{GroupId, StageId, VShard};
use minikv_state::apply_result::{ApplyResult, Done};
use minikv_state::{command, entry};
use parking_lot::Mutex;

use crate::group::Group;
use crate::group::leader_memory::MIN_IDLE;

const LIFETIME: Duration = Duration::from_secs(MIN_IDLE.as_secs() / 2);
/// After this long without a message from the leader, another node may lead the group.
const MAX_SILENCE: Duration = Duration::from_millis(500);
/// With fewer uploads per `PERIOD`, the unused stages would cost more than the others save.
const MIN_UPLOADS: u32 = 32;
const PERIOD: Duration = Duration::from_secs(10);
/// Stages are opened once this many of a group's shards lack one.
const MIN_BATCH: usize = 6;
const MAX_BATCH: usize = 32;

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

impl SpareStages {
    /// Takes the spare stage of `vshard`, if there is one. `owned` are all shards of the group.
    pub fn take(
        &self,
        group: &Arc<Group>,
        vshard: VShard,
        owned: impl Iterator<Item = VShard>,
    ) -> Option<StageId> {
        let raft = group.raft()?;
        let leader = raft.leader()?;
        if leader != group.replica.node
            && group.peers.as_ref()?.since_last_contact(leader)? > MAX_SILENCE
        {
            return None;
        }
        let (term, now) = (raft.status().term, clock::now());
        let mut pool = self.0.lock();
        let taken = pool.stages.remove(&(term, vshard));
        if pool.count_upload(now) {
            let lacking = owned.filter(|vshard| !pool.stages.contains_key(&(term, *vshard)));
            let lacking: Vec<VShard> = lacking.take(MAX_BATCH).collect();
            if lacking.len() >= MIN_BATCH && pool.opening.insert(group.id) {
                task::spawn(self.clone().provide(group.clone(), term, lacking));
            }
        }
        taken
            .filter(|spare| now < spare.expires)
            .map(|spare| spare.id)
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
