//! Claims: a stage's chunks become the content of a version or part, if a quorum of members holds them.
//!
//! Apply cannot veto an openraft membership change, because the change takes effect as soon as it
//! is appended. The state therefore has its own list of the members that store chunks, and
//! openraft's membership follows that list (`members`). While one member replaces another, both the
//! old and the new membership count.
//!
//! Always true:
//! * Every chunk that a version, part or intent refers to is on a majority of the members, both
//!   before and after any change in progress.
//! * A member or learner that has not fsynced a claimed chunk is on the list of missing copies,
//!   even if it is about to leave.
//! * A member's acknowledgment counts only within its *life*: the time since the entry that added
//!   it (`Member.since_index`). A node that left and came back has removed its copies.
//!
//! Failures this prevents: a claim counts a copy on a member that has just left, or one that a
//! member removed when it left earlier. The next crash then loses the chunk.
//!
//! Elsewhere: how a member knows its life (`chunk::receive`), fetching missing copies (`repair`), runs
//! that are on drives instead of members (`packs::appends`).

use std::collections::BTreeSet;

use minikv_base::ids::{BucketId, StageId, VShard};
use minikv_base::types::Refusal;
use minikv_base::types::content::{ChunkRun, Copies, Holders, Malformed};
use minikv_proto::{entry as wire, row};

use super::apply::Dropped;
use super::apply_context::{ApplyContext, Stop, WriteTarget, unsupported};
use super::apply_result::TryAgain;
use super::command::Evidence;
use super::content::of_row;
use super::keys;
use super::members::nodes_with_role;
use super::usage::Delta;

/// The maximum size of a chunk, in bytes.
const MAX_CHUNK: u32 = 4 << 20;
/// A claim lists its chunks as runs that have the same holders. This is the maximum number of runs.
pub const MAX_COPY_RUNS: usize = 16;

/// The members that keep a group's chunks, as claims count them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChunkMembers {
    /// The members before any change in progress.
    old: BTreeSet<u64>,
    /// The members after any change in progress.
    new: BTreeSet<u64>,
    /// The nodes that should have every chunk, with the life of each. Includes learners, because
    /// they will count toward a quorum later, and a retiring member, because it stays if the change
    /// is canceled.
    all: Holders,
}

impl ChunkMembers {
    pub fn of(members: &[row::Member]) -> ChunkMembers {
        use row::MemberRole::*;
        ChunkMembers {
            old: nodes_with_role(members, &[Member, Retiring]),
            new: nodes_with_role(members, &[Member, Admitted]),
            all: members.iter().map(|m| (m.node, m.since_index)).collect(),
        }
    }

    /// The holders that are members and fsynced their copies in their current life.
    fn holding(&self, holders: &Holders) -> BTreeSet<u64> {
        let in_this_life = |(node, life): &(&u64, &u64)| self.all.get(node) == Some(*life);
        let holding = holders.iter().filter(in_this_life);
        holding.map(|(node, _)| *node).collect()
    }

    /// Whether the members among these holders are a majority of both memberships.
    pub fn has_quorum(&self, holders: &Holders) -> bool {
        self.is_quorum(&self.holding(holders))
    }

    /// Whether these nodes are a majority of both memberships.
    pub fn is_quorum(&self, nodes: &BTreeSet<u64>) -> bool {
        let majority_of =
            |members: &BTreeSet<u64>| members.intersection(nodes).count() > members.len() / 2;
        majority_of(&self.old) && majority_of(&self.new)
    }

    /// The nodes that a new chunk is sent to, ascending, with the life of each.
    pub fn receivers(&self) -> &Holders {
        &self.all
    }
}

impl ApplyContext<'_> {
    /// Claims the chunks of a stage as content, and ends the stage.
    pub fn claim(
        &mut self,
        write_target: &WriteTarget,
        staged: &wire::Staged,
        size: u64,
        upload: &[u8],
    ) -> Result<row::Content, Stop> {
        let (id, stage) = self.claimable_stage(write_target, staged, upload)?;
        let run = staged_run(write_target, id, staged, size)?;
        let content = content_of(&run);
        match Evidence::from_claim(staged) {
            Evidence::Drives(files) => self.commit_append(&run, &files)?,
            Evidence::Replicas(copies) => {
                self.accept_copies(run, &copies)?;
                self.queue_content(write_target.vshard, Some(&content))?;
            }
        }
        self.ledger.delete(keys::stage(write_target.vshard, id))?;
        self.charge(write_target.bucket, stage_room(&stage, -1))?;
        Ok(content)
    }

    /// The stage of a claim, if it is open, belongs to this key and is not held by a transaction.
    pub(crate) fn claimable_stage(
        &mut self,
        write_target: &WriteTarget,
        staged: &wire::Staged,
        upload: &[u8],
    ) -> Result<(StageId, row::Stage), Stop> {
        let id = StageId::of_row(staged.stage.as_ref())?;
        let stage: Option<row::Stage> = self.ledger.row(&keys::stage(write_target.vshard, id))?;
        let stage = stage.ok_or(Refusal::StageGone)?;
        let stage = self.bind_if_spare(write_target, id, stage)?;
        let is_same = stage.bucket == write_target.bucket.0
            && stage.key == write_target.key
            && stage.upload == upload;
        if !is_same || stage.held_by.is_some() {
            return Err(Refusal::StageGone.into());
        }
        Ok((id, stage))
    }

    /// Turns a spare stage into an ordinary stage of this key. Returns any other stage unchanged.
    pub(super) fn bind_if_spare(
        &mut self,
        write_target: &WriteTarget,
        id: StageId,
        mut stage: row::Stage,
    ) -> Result<row::Stage, Stop> {
        if is_spare(&stage) {
            (stage.bucket, stage.key) = (write_target.bucket.0, write_target.key.clone());
            self.charge(write_target.bucket, stage_room(&stage, 1))?;
            self.ledger
                .put_row(keys::stage(write_target.vshard, id), &stage)?;
        }
        Ok(stage)
    }

    /// Turns the chunks of a stage into content for a transaction that is not decided yet. An appended
    /// run does not qualify, because its claim could not be undone.
    pub(crate) fn claimed_content(
        &mut self,
        write_target: &WriteTarget,
        id: StageId,
        staged: &wire::Staged,
        size: u64,
    ) -> Result<row::Content, Stop> {
        let run = staged_run(write_target, id, staged, size)?;
        let Evidence::Replicas(copies) = Evidence::from_claim(staged) else {
            return Err(TryAgain::StalePlacement.into());
        };
        let content = content_of(&run);
        self.accept_copies(run, &copies)?;
        Ok(content)
    }

    /// Accepts a run if a quorum holds each of its chunks. Adds the copies that members lack to the
    /// list of missing copies.
    fn accept_copies(&mut self, run: ChunkRun, all_copies: &[Copies]) -> Result<(), Stop> {
        let members = ChunkMembers::of(&self.members()?.members);
        if all_copies.len() > MAX_COPY_RUNS {
            return Err(unsupported("a claim of more than 16 runs of chunks"));
        }
        let mut next = 0;
        for copies in all_copies {
            if copies.first != next || copies.count == 0 || !members.has_quorum(&copies.holders) {
                return Err(TryAgain::StalePlacement.into());
            }
            next = next
                .checked_add(copies.count)
                .ok_or(TryAgain::StalePlacement)?;
            let have = members.holding(&copies.holders);
            let all = members.all.keys().copied();
            let missing: Vec<u64> = all.filter(|node| !have.contains(node)).collect();
            if !missing.is_empty() {
                let have = have.into_iter().collect();
                let item = row::Short {
                    vshard: u32::from(run.vshard.0),
                    count: copies.count,
                    missing,
                    have,
                    run: Some(run.to_row()),
                };
                self.set_missing_copies(run.stage, copies.first, Some(item))?;
            }
        }
        if next != run.count {
            return Err(TryAgain::StalePlacement.into());
        }
        self.end_lease(run.vshard, run.stage)?;
        self.claimed.push(run);
        Ok(())
    }

    /// Ends a stage without a claim. Its chunks can have no readers, so they skip the free list.
    pub(crate) fn end_stage(
        &mut self,
        write_target: (VShard, StageId),
        stage: &row::Stage,
    ) -> Result<(), Stop> {
        let (vshard, id) = write_target;
        self.ledger.delete(keys::stage(vshard, id))?;
        if !is_spare(stage) {
            self.charge(BucketId(stage.bucket), stage_room(stage, -1))?;
        }
        self.dropped.push(Dropped::Stage(vshard, id));
        self.end_lease(vshard, id)
    }

    /// Releases a stage whose transaction was aborted. The stage's owner can then claim or abandon
    /// it again.
    pub(crate) fn unhold_stage(
        &mut self,
        write_target: &WriteTarget,
        content: &row::Content,
    ) -> Result<(), Stop> {
        let Some(row::content::Kind::Chunks(run)) = &content.kind else {
            return Ok(());
        };
        let id = of_row(StageId::of_row(run.stage.as_ref()))?;
        let key = keys::stage(write_target.vshard, id);
        if let Some(mut stage) = self.ledger.row::<row::Stage>(&key)? {
            stage.held_by = None;
            self.ledger.put_row(key, &stage)?;
        }
        self.forget_missing_copies(id)
    }
}

/// See `stage`. No object has an empty key.
pub(super) fn is_spare(stage: &row::Stage) -> bool {
    stage.key.is_empty()
}

/// The quota that a stage reserves.
pub(super) fn stage_room(stage: &row::Stage, sign: i64) -> Delta {
    Delta::reserve(
        sign * stage.reserved as i64,
        if stage.upload.is_empty() { sign } else { 0 },
    )
}

fn content_of(run: &ChunkRun) -> row::Content {
    row::Content {
        kind: Some(row::content::Kind::Chunks(run.to_row())),
        shared: false,
    }
}

fn staged_run(
    write_target: &WriteTarget,
    id: StageId,
    staged: &wire::Staged,
    size: u64,
) -> Result<ChunkRun, Malformed> {
    let run = ChunkRun {
        vshard: write_target.vshard,
        stage: id,
        count: staged.count,
        chunk_size: staged.chunk_size,
        len: staged.len,
    };
    let full = u64::from(run.count) * u64::from(run.chunk_size);
    let fits = run.count > 0
        && (1..=MAX_CHUNK).contains(&run.chunk_size)
        && run.len == size
        && run.len <= full
        && run.len > full - u64::from(run.chunk_size);
    if fits {
        Ok(run)
    } else {
        Err(Malformed("shape of the chunks"))
    }
}
