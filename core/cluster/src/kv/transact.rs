//! Atomic transactions: checks and writes on any keys, committed together or not at all.
//!
//! Always true:
//! * the first attempt uses the bucket state that the caller read; each retry reads every bucket's
//!   state once;
//! * a staged value is either claimed by the commit, or its stage ends soon after the rejection.
//!
//! Elsewhere: two-phase commit across groups (`txn::driver`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use minikv_base::env::{clock, task};
use minikv_base::ids::{BucketId, GroupId, StageId, VShard};
use minikv_base::types::{
    Bucket, Check, IdempotentRequest, KeyCondition, KvError, NewVersion, Refusal, TransactChange,
    TransactWrite, Written,
};
use minikv_proto::entry as wire;
use minikv_state::apply_result::{ApplyResult, Done, TryAgain};
use minikv_state::entry::{self, Body};
use minikv_state::ttl::ttl_to_wire;
use minikv_state::{read, receipts};
use parking_lot::Mutex;

use super::Kv;
use super::objects::{ContentClaim, unexpected};
use super::plan::{REPLAN_TIMEOUT, still_in_the_way};
use crate::chunk::put::abandon;
use crate::chunk::replicate;
use crate::group::Group;
use crate::txn::driver::{self, AllWritten, GroupPart, GroupParts, RunError};
use crate::txn::reservation::Contender;
use crate::txn::resolver::{self, RECORD_POLL_INTERVAL};

/// Maximum total size of the values that a transaction carries inline in its entries. Larger values
/// are staged first.
pub const MAX_INLINE_TOGETHER: usize = 768 << 10;
/// How many times to poll the stage of a rejected transaction. The delay doubles each time, for 20
/// seconds in total.
const MAX_LOOKS_AT_A_STAGE: u32 = 12;

/// Each group's checks and writes, as indexes into the request. As in the group's results, renewals
/// follow the other writes.
#[derive(Default)]
struct ByGroup {
    checks: BTreeMap<GroupId, Vec<usize>>,
    writes: BTreeMap<GroupId, Vec<usize>>,
}

/// A transaction that is being planned, possibly several times.
struct Planner<'a> {
    kv: &'a Kv,
    checks: &'a [Check],
    writes: Vec<Write>,
    /// The state of each bucket, as last read.
    facts: Mutex<BTreeMap<BucketId, Bucket>>,
    /// Whether the transaction has been planned before. If so, buckets and membership may have
    /// changed since they were last read.
    is_replanned: AtomicBool,
}

struct Write {
    bucket: BucketId,
    key: Bytes,
    /// The version and content to write, or `None` for a delete or a renewal.
    put: Option<(NewVersion, Mutex<ContentClaim>)>,
    /// The TTL of a renewal, as in an entry.
    renewal_ms: Option<u64>,
}

impl Kv {
    /// Applies all writes if all checks pass, and none otherwise. Returns one result per write, in
    /// the same order, with `None` for a delete that created no delete marker. Uses two-phase
    /// commit across groups.
    ///
    /// Up to `MAX_SEQUENCE` inline puts and deletes may all have the same key, if there are no
    /// checks. They are applied in order, which requires cluster version 20.
    ///
    /// `Refused(CheckFailed)` identifies the failed check. After `checks`, each renewal has one,
    /// which requires its key to exist. `Refused(Unsupported)`: inline data
    /// exceeds `inline_limit` for one value or `MAX_INLINE_TOGETHER` in total, or the transaction
    /// does not fit in an entry.
    pub async fn transact(
        &self,
        mut checks: Vec<Check>,
        writes: Vec<TransactWrite>,
    ) -> Result<Vec<Option<Written>>, KvError> {
        if checks.is_empty() && writes.is_empty() {
            return Ok(Vec::new());
        }
        for write in &writes {
            if let TransactChange::Renew(_) = write.change {
                checks.push(Check {
                    bucket: write.bucket.clone(),
                    key: write.key.clone(),
                    must: KeyCondition::BePresent,
                });
            }
        }
        let buckets = checks.iter().map(|check| &check.bucket);
        let buckets = buckets.chain(writes.iter().map(|write| &write.bucket));
        let facts = buckets.map(|bucket| (bucket.id, bucket.clone())).collect();
        let planner = Planner {
            kv: self,
            checks: &checks,
            writes: writes.into_iter().map(Write::of).collect(),
            facts: Mutex::new(facts),
            is_replanned: AtomicBool::new(false),
        };
        let written = planner.run().await;
        planner.clean_up(&written);
        written
    }
}

impl Write {
    fn of(write: TransactWrite) -> Write {
        Write {
            bucket: write.bucket.id,
            key: write.key,
            renewal_ms: match write.change {
                TransactChange::Renew(ttl) => Some(ttl_to_wire(ttl)),
                _ => None,
            },
            put: match write.change {
                TransactChange::Delete | TransactChange::Renew(_) => None,
                TransactChange::Put(version, content) => {
                    Some((version, Mutex::new(ContentClaim::of(content))))
                }
            },
        }
    }
}

impl Planner<'_> {
    async fn run(&self) -> Result<Vec<Option<Written>>, KvError> {
        self.check_inline()?;
        let by_group = self.by_group()?;
        let groups = by_group.writes.keys().chain(by_group.checks.keys());
        let groups: Vec<GroupId> = groups.copied().collect();
        let coordinator = match self.request() {
            // The commit writes the receipt.
            Some((bucket, key, _)) => self.group(bucket, key)?.id,
            None => groups.first().copied().unwrap_or(GroupId::DIRECTORY),
        };
        let is_one_entry = groups.iter().all(|group| *group == coordinator);
        let written = if is_one_entry {
            self.run_in(coordinator).await
        } else {
            driver::run(self.kv.router(), coordinator, || self.parts()).await
        };
        let written = written.map_err(|error| match error {
            RunError::Refused(group, Refusal::CheckFailed(number)) => {
                let numbers = by_group.checks.get(&group).map_or(&[][..], Vec::as_slice);
                let number = numbers
                    .get(number as usize)
                    .map_or(number, |number| *number as u32);
                Refusal::CheckFailed(number).into()
            }
            RunError::Refused(_, refusal) => refusal.into(),
            RunError::Kv(error) => error,
        });
        if let Err(KvError::Refused(Refusal::CheckFailed(check))) = written
            && let Some((bucket, key, request)) = self.request().filter(|_| !is_one_entry)
        {
            let kept = self
                .kv
                .keep_receipt(bucket, key, request, Some(check), false);
            kept.await?;
        }
        let written = written?;
        let mut answers = vec![None; self.writes.len()];
        for (group, written) in written {
            let numbers = by_group.writes.get(&group).into_iter().flatten();
            for (number, written) in numbers.zip(written) {
                answers[*number] = written;
            }
        }
        Ok(answers)
    }

    /// The request that this is an attempt of, and the key whose group has its receipt.
    fn request(&self) -> Option<(BucketId, &Bytes, &IdempotentRequest)> {
        let request = self.kv.request.as_deref()?;
        match (self.writes.first(), self.checks.first()) {
            (Some(write), _) => Some((write.bucket, &write.key, request)),
            (None, check) => check.map(|check| (check.bucket.id, &check.key, request)),
        }
    }

    fn is_sequence(&self) -> bool {
        let has_one_key =
            |pair: &[Write]| pair[0].bucket == pair[1].bucket && pair[0].key == pair[1].key;
        self.checks.is_empty() && self.writes.len() > 1 && self.writes.windows(2).all(has_one_key)
    }

    /// The writes that are puts, with their contents.
    fn claims(&self) -> impl Iterator<Item = (&Write, &Mutex<ContentClaim>)> {
        self.writes.iter().filter_map(|write| {
            let (_, claim) = write.put.as_ref()?;
            Some((write, claim))
        })
    }

    fn check_inline(&self) -> Result<(), KvError> {
        let mut together = 0;
        for (_, claim) in self.claims() {
            let claim = claim.lock();
            claim.check_inline(self.kv)?;
            together += claim.payload.len();
        }
        if together > MAX_INLINE_TOGETHER {
            let what = format!(
                "{together} bytes inline in one transaction (at most {MAX_INLINE_TOGETHER})"
            );
            return Err(Refusal::Unsupported(what).into());
        }
        Ok(())
    }

    fn by_group(&self) -> Result<ByGroup, KvError> {
        let mut by_group = ByGroup::default();
        for (number, check) in self.checks.iter().enumerate() {
            let group = self.group(check.bucket.id, &check.key)?.id;
            by_group.checks.entry(group).or_default().push(number);
        }
        for (number, write) in self.writes.iter().enumerate() {
            let group = self.group(write.bucket, &write.key)?.id;
            by_group.writes.entry(group).or_default().push(number);
        }
        for numbers in by_group.writes.values_mut() {
            numbers.sort_by_key(|number| self.writes[*number].renewal_ms.is_some());
        }
        Ok(by_group)
    }

    fn group(&self, bucket: BucketId, key: &Bytes) -> Result<Arc<Group>, KvError> {
        Ok(self.kv.router().route(bucket, key)?.group)
    }

    /// Each group's part of the transaction, based on the current bucket state.
    async fn parts(&self) -> Result<GroupParts, KvError> {
        if self.is_replanned.swap(true, Ordering::Relaxed) {
            self.read_facts().await?;
            self.complete_copies().await?;
        }
        let mut parts = GroupParts::new();
        for check in self.checks {
            let (group, target) = self.target(check.bucket.id, &check.key)?;
            let vshard = VShard::of(check.bucket.id, &check.key);
            let any = || {
                Some(wire::EtagList {
                    etags: vec!["*".to_owned()],
                })
            };
            let mut conditions = wire::Conditions::default();
            let mut seq = None;
            match &check.must {
                KeyCondition::BePresent => conditions.if_match = any(),
                KeyCondition::BeAbsent => conditions.if_none_match = any(),
                KeyCondition::HaveEtag(etag) => {
                    let etags = vec![etag.clone()];
                    conditions.if_match = Some(wire::EtagList { etags });
                }
                // An ID that was never issued matches no version: sequence 0 is never used.
                KeyCondition::HaveVersion(id) => seq = Some(id.open(vshard).unwrap_or(0)),
            }
            let part = &mut parts.entry(group).or_default().part;
            part.checks.push(wire::Check {
                target: Some(target),
                conditions: Some(conditions),
                seq,
            });
        }
        for write in &self.writes {
            let (group, mut target) = self.target(write.bucket, &write.key)?;
            target.origin = self.kv.origin();
            let part = parts.entry(group).or_default();
            if let Some(ttl_ms) = write.renewal_ms {
                part.part.renewals.push(wire::Renew {
                    target: Some(target),
                    ttl_ms,
                    ..wire::Renew::default()
                });
                continue;
            }
            let kind = match &write.put {
                None => wire::write::Kind::Delete(wire::WriteDelete {}),
                Some((version, claim)) => wire::write::Kind::Put(wire::WritePut {
                    version: entry::new_version(version),
                    content: content_in(&claim.lock(), part),
                }),
            };
            part.part.writes.push(wire::Write {
                target: Some(target),
                kind: Some(kind),
            });
        }
        if let Some((bucket, key, request)) = self.request() {
            let first = parts.entry(self.group(bucket, key)?.id).or_default();
            first.part.requests.push(receipts::to_wire(request));
            for (group, positions) in self.by_group()?.writes {
                parts.entry(group).or_default().positions = positions;
            }
        }
        Ok(parts)
    }

    fn target(&self, bucket: BucketId, key: &Bytes) -> Result<(GroupId, wire::Target), KvError> {
        let facts = self.facts.lock();
        let facts = facts.get(&bucket).ok_or(Refusal::NoSuchBucket)?;
        let route = self.kv.router().route(bucket, key)?;
        Ok((route.group.id, route.target(facts, key)))
    }

    /// Rereads each bucket's state. Rejects the transaction if a change has removed the caller's
    /// permission to write.
    async fn read_facts(&self) -> Result<(), KvError> {
        let known: Vec<(BucketId, u64)> = {
            let facts = self.facts.lock();
            let known = facts.values().map(|bucket| (bucket.id, bucket.epoch));
            known.collect()
        };
        for (id, epoch) in known {
            let fresh = self.kv.router().bucket_by_id(id).await?;
            let fresh = fresh.ok_or(Refusal::NoSuchBucket)?;
            if fresh.epoch == epoch {
                continue;
            }
            if !self.kv.still_may(&fresh) {
                return Err(Refusal::Forbidden.into());
            }
            self.facts.lock().insert(id, fresh);
        }
        Ok(())
    }

    /// Sends staged values to replicas that have joined since the values were staged.
    async fn complete_copies(&self) -> Result<(), KvError> {
        let mut asked = BTreeSet::new();
        for (write, claim) in self.claims() {
            let staged = claim.lock().staged().cloned();
            let Some(mut staged) = staged.filter(|staged| staged.run.len > 0) else {
                continue;
            };
            let group = self.group(write.bucket, &write.key)?;
            if asked.insert(group.id) {
                // This node must first learn the membership that caused the claim to be rejected.
                group.query(read::members).await?;
            }
            let copies = std::mem::take(&mut staged.copies);
            staged.copies = replicate::complete(&group, &staged.run, copies).await?;
            claim.lock().replace(staged);
        }
        Ok(())
    }

    /// Runs a transaction that involves only one group, as a single entry.
    async fn run_in(&self, group: GroupId) -> Result<AllWritten, RunError> {
        let member = self.kv.router().groups.get(group)?;
        let deadline = clock::now() + REPLAN_TIMEOUT;
        let mut contender = Contender::default();
        loop {
            let mut parts = self.parts().await?;
            let Some(part) = parts.remove(&group).filter(|_| parts.is_empty()) else {
                let moved = "keys moved to another Raft group during the transaction".to_owned();
                return Err(KvError::Unavailable(moved).into());
            };
            let (kind, keys) = (part.kind(), part.keys());
            // A sequence is part of a batch, not a client's transaction.
            let age_ms = if self.is_sequence() {
                0
            } else {
                contender.age_in_entries(self.kv.router()).await?
            };
            let body = Body::Transact(wire::Transact {
                part: Some(wire::TxnPart {
                    is_sequence: self.is_sequence(),
                    age_ms,
                    ..part.part
                }),
            });
            let answer = member.propose(body, &part.payload, kind).await;
            match answer.map_err(|error| self.kv.router().drives.space.explain(error))? {
                ApplyResult::Done(Done::Transacted(written)) => {
                    return Ok(BTreeMap::from([(group, written)]));
                }
                ApplyResult::Done(other) => return Err(unexpected(&other).into()),
                ApplyResult::Refused(refusal) => return Err(RunError::Refused(group, refusal)),
                ApplyResult::TryAgain(again) if clock::now() >= deadline => {
                    return Err(still_in_the_way(again).into());
                }
                // The next plan sends the missing copies.
                ApplyResult::TryAgain(TryAgain::StalePlacement) => {}
                ApplyResult::TryAgain(TryAgain::Blocked(txn)) => {
                    contender
                        .wait_for(self.kv.router(), &member, &txn, keys)
                        .await?;
                }
                ApplyResult::TryAgain(again) => {
                    resolver::handle_try_again(self.kv.router(), &member, again).await?;
                }
            }
        }
    }

    /// Ends the stages of values that were not committed. If the outcome is unknown, the sweeper
    /// handles them.
    fn clean_up<T>(&self, outcome: &Result<T, KvError>) {
        if matches!(outcome, Err(KvError::Unknown(_))) {
            return;
        }
        for (write, claim) in self.claims() {
            let claim = claim.lock();
            let Some(staged) = claim.staged() else {
                continue;
            };
            let Ok(group) = self.group(write.bucket, &write.key) else {
                continue;
            };
            let (vshard, stage) = (staged.run.vshard, staged.stage);
            match outcome {
                Ok(_) if claim.content.is_some() => group.memory.forget(stage),
                _ => drop(task::spawn(abandon_once_free(group, vshard, stage))),
            }
        }
    }
}

/// The content of a write. Inline bytes are added to the payload of the part.
fn content_in(claim: &ContentClaim, part: &mut GroupPart) -> Option<wire::NewContent> {
    let mut content = claim.content.clone()?;
    if let Some(wire::new_content::Kind::Inline(inline)) = &mut content.kind {
        inline.offset = part.payload.len() as u32;
        part.payload.extend_from_slice(&claim.payload);
    }
    Some(content)
}

/// Abandons an unclaimed stage once it is no longer held. A group that has prepared the transaction
/// holds the stage until it learns of the abort.
async fn abandon_once_free(group: Arc<Group>, vshard: VShard, stage: StageId) {
    for look in 0..MAX_LOOKS_AT_A_STAGE {
        match group.query(|view| read::stage(view, vshard, stage)).await {
            Ok(Some(open)) if open.held => clock::sleep(RECORD_POLL_INTERVAL * (1 << look)).await,
            Ok(Some(_)) => return abandon(&group, vshard, stage).await,
            // The rejection has already ended the stage.
            Ok(None) => return group.memory.forget(stage),
            Err(error) => {
                tracing::debug!(%error, "leaving the stage of a rejected transaction to the sweeper");
                return;
            }
        }
    }
}
