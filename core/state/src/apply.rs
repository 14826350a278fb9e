//! Applies a committed entry: a pure function of the state and the entry. This file lists the kinds of entries.
//!
//! ```text
//!   session: applied before?  -->  rules of its kind  -->  usage booked, changes noted  -->  result stored in the session
//! ```
//! Always true:
//! * The same state and the same entry give the same changes and the same result, byte for byte, on
//!   every replica.
//! * A `TryAgain` changes nothing at all. A rejection changes only its session, its receipt and the
//!   stage that it claimed.
//! * An entry takes at most `MAX_OPERATIONS` engine operations, besides its writes to the key index
//!   (a long entry takes up to three times as many: `NewChanges::is_long_entry`). Longer work
//!   continues in further entries.
//!
//! Elsewhere: the context that rules run in (`apply_context`), the rows they read and write (`write_set`).

use bytes::Bytes;
use minikv_base::ids::{GroupId, PayloadId, StageId, VShard};
use minikv_base::types::content::ChunkRun;
use minikv_storage::engine::{EngineError, View};

use super::apply_context::{ApplyContext, Stop, unsupported};
use super::apply_result::{ApplyResult, Done};
use super::command::Command;
use super::entry::{Body, Entry};
use super::session::CommandAdmission;

pub const MAX_OPERATIONS: u32 = 1000;

/// The entry's position in its group's log. The group's incarnation is a row of the state.
#[derive(Clone, Copy, Debug)]
pub struct GroupContext {
    pub id: GroupId,
    pub index: u64,
    pub term: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Applied {
    /// Key and new row, ascending by key. `None` deletes the row.
    pub changes: Vec<(Bytes, Option<Bytes>)>,
    /// The result for the proposer.
    pub answer: ApplyResult,
    /// Bytes that no row refers to any more. This node may drop them once the changes are in the engine.
    pub dropped: Vec<Dropped>,
    /// Newly referenced chunks. This node checks its copies and fetches missing ones.
    pub claimed: Vec<ChunkRun>,
    /// Added (mod 2^128) to the digest of the state.
    pub digest: u128,
    /// The number of row reads and writes.
    pub operations: u32,
}

/// Bytes that no row refers to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Dropped {
    /// The payload of an earlier entry, or of this one if it was rejected.
    Payload(PayloadId),
    /// A released run of chunks.
    Chunks(ChunkRun),
    /// Everything written under a stage that ended without a claim.
    Stage(VShard, StageId),
}

/// Why an entry could not be applied. The group then stops on this node: it never guesses.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ApplyError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The entry's kind is unknown to this build. Such an entry is never skipped.
    #[error("entry {index} is of a kind this build does not know")]
    UnknownEntry { index: u64 },
}

pub fn apply(view: &dyn View, group: &GroupContext, entry: &Entry) -> Result<Applied, ApplyError> {
    let body = entry
        .body
        .as_ref()
        .ok_or(ApplyError::UnknownEntry { index: group.index })?;
    let mut applying = ApplyContext::new(view, group, entry);
    match run(&mut applying, entry, body) {
        Ok(answer) => {
            applying.update_key_index()?;
            Ok(applying.finish(answer))
        }
        Err(Stop::TryAgain(again)) => {
            applying.undo();
            Ok(applying.finish(ApplyResult::TryAgain(again)))
        }
        Err(Stop::Engine(error)) => Err(error.into()),
        // `run` itself handles rejections by the rules. A rejection that reaches this point comes
        // from its cleanup.
        Err(Stop::Refused(refusal)) => {
            applying.undo();
            Ok(applying.finish(ApplyResult::Refused(refusal)))
        }
    }
}

fn run(applying: &mut ApplyContext, entry: &Entry, body: &Body) -> Result<ApplyResult, Stop> {
    let session = match &entry.command {
        None => None,
        Some(command) => match applying.admit_command(command)? {
            CommandAdmission::AppliedBefore(answer) => return Ok(answer),
            CommandAdmission::TryAgain(again) => return Err(again.into()),
            CommandAdmission::New(session) => Some((command, session)),
        },
    };
    let admitted = applying.admit_requests(body);
    let applied = admitted.and_then(|()| {
        applying.admit_renewals(body)?;
        let done = apply_rules(applying, Command::decode(body))?;
        applying.keep_success(body, &done)?;
        applying.book()?;
        applying.write_changes()?;
        Ok(done)
    });
    let answer = match applied {
        Ok(done) => ApplyResult::Done(done),
        Err(Stop::Refused(refusal)) => {
            applying.undo();
            end_refused_stages(applying, body)?;
            applying.keep_failure(body, &refusal)?;
            applying.book()?;
            ApplyResult::Refused(refusal)
        }
        Err(stop) => return Err(stop),
    };
    if let Some((command, session)) = session {
        applying.keep_result(command, session, &answer)?;
    }
    Ok(answer)
}

fn apply_rules(applying: &mut ApplyContext, command: Command<'_>) -> Result<Done, Stop> {
    match command {
        Command::Append(command) => applying.change_appendable(*command?),
        Command::Pack(what) => applying.pack_command(what?),
        Command::BuildKeyIndex => applying.build_key_index(),
        Command::OpenSpareStage(vshard) => applying.open_spare_stage(vshard?),
        Command::BucketSnapshot(command) => applying.snapshot_command(*command?),
        Command::Released(body) => apply_released(applying, body),
    }
}

fn apply_released(applying: &mut ApplyContext, body: &Body) -> Result<Done, Stop> {
    let nothing = |()| Done::Nothing;
    match body {
        Body::FormGroup(form) => applying.form_group(form),
        Body::RaiseIncarnation(raise) => applying.raise_incarnation(raise),
        Body::GiveUpNodes(give_up) => applying.give_up_nodes(give_up),
        Body::OpenSession(open) => applying.open_session(open),
        Body::EndSessions(end) => applying.end_sessions(end),

        Body::Put(put) => applying.put(put),
        Body::OpenStage(open) => applying.open_stage(open),
        Body::ExtendStage(extend) => applying.extend_stage(extend),
        Body::Abandon(abandon) => applying.abandon(abandon),
        Body::Delete(delete) => applying.delete(delete),
        Body::DeleteVersion(delete) => applying.delete_version(delete),
        Body::DeleteVersions(batch) => applying.delete_versions(batch),
        Body::Copy(copy) => applying.copy(copy),
        Body::SetTags(set) => applying.set_tags(set),
        Body::SetLock(set) => applying.set_lock(set),

        Body::CreateUpload(create) => applying.create_upload(create),
        Body::ClaimPart(claim) => applying.claim_part(claim),
        Body::CompleteUpload(complete) => applying.complete_upload(complete),
        Body::AbortUpload(abort) => applying.abort_upload(abort),
        Body::ExpireUploads(expire) => applying.expire_uploads(expire),

        Body::Release(release) => applying.release(release),
        Body::AdvanceFree(_) => applying.advance_free(),
        Body::Expire(expire) => applying.expire(expire),
        Body::ExpireBatch(batch) => applying.expire_batch(batch),
        Body::KeepChanges(keep) => applying.keep_changes(keep),
        Body::Renew(renew) => applying.renew(renew),
        Body::TimeOut(out) => applying.time_out(out),
        // `run` stores the receipt.
        Body::KeepReceipt(_) => Ok(Done::Nothing),
        Body::AgeReceipts(age) => applying.age_receipts(age),
        Body::SetFacts(set) => applying.set_facts(set),

        Body::Transact(transact) => applying.transact(transact),
        Body::Pending(pending) => applying.pending(pending),
        Body::Prepare(prepare) => applying.prepare(prepare),
        Body::Commit(commit) => applying.commit(commit),
        Body::Aborted(aborted) => applying.aborted(aborted),
        Body::Finish(finish) => applying.finish_txn(finish),
        Body::DropTxn(drop) => applying.drop_txn(drop),

        Body::Learner(learner) => applying.learner(learner).map(nothing),
        Body::Admit(admit) => applying.admit(admit).map(nothing),
        Body::Retired(retired) => applying.retired(retired).map(nothing),
        Body::CancelAdmit(cancel) => applying.cancel_admit(cancel).map(nothing),
        Body::ShortDone(done) => applying.missing_copy_done(done).map(nothing),

        Body::SetLimited(set) => applying.set_limited(set),
        Body::Deal(deal) => applying.deal(deal),
        Body::Credit(credit) => applying.credit(credit),

        // Every command checks the epoch of its shard. Moving a shard is not implemented.
        Body::FreezeVshard(_) | Body::AdoptVshard(_) | Body::DropVshard(_) => {
            Err(unsupported("moving a vshard"))
        }

        Body::FoundCluster(found) => applying.found_cluster(found),
        Body::CreateBucket(create) => applying.create_bucket(create),
        Body::ChangeBucket(change) => applying.change_bucket(change),
        Body::FactsConfirmed(confirmed) => applying.facts_confirmed(confirmed),
        Body::PutTenant(put) => applying.put_tenant(put),
        Body::PutOpaque(put) => applying.put_opaque(put),
        Body::PutCredential(put) => applying.put_credential(put),
        Body::PutNode(put) => applying.put_node(put),
        Body::PutPlacement(put) => applying.put_placement(put),
        Body::PutVshardHome(put) => applying.put_vshard_home(put),
        Body::JoinNode(join) => applying.join_node(join),
        Body::SetNodeState(set) => applying.set_node_state(set),
        Body::ChangeDrives(change) => applying.change_drives(change),

        Body::ChangePacks(change) => applying.change_packs(change),
        Body::ReleaseSuperseded(release) => applying.release_superseded(release),
        Body::PurgeFragments(purge) => applying.purge_fragments(purge),
    }
}

/// A rejected claim is final, so its stage ends in the same entry.
fn end_refused_stages(applying: &mut ApplyContext, body: &Body) -> Result<(), Stop> {
    match body {
        Body::Put(put) => applying.end_refused_stage(put.target.as_ref(), put.content.as_ref()),
        Body::ClaimPart(claim) => {
            applying.end_refused_stage(claim.target.as_ref(), claim.content.as_ref())
        }
        Body::Transact(transact) => {
            for write in transact.part.iter().flat_map(|part| &part.writes) {
                if let Some(minikv_proto::entry::write::Kind::Put(put)) = &write.kind {
                    applying.end_refused_stage(write.target.as_ref(), put.content.as_ref())?;
                }
            }
            Ok(())
        }
        _ => Ok(()),
    }
}
