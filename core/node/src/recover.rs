//! `minikv recover`: on a stopped node, discards the lost entries of a damaged group so that the
//! group can serve again.
//!
//! ```text
//!   lock ─ open log and engine ─ apply the entries before the damage ─ report what would be lost
//!     accepted: mark the group doubtful ─ remove the locations of the lost entries ─ truncate the log ─ vote in a far higher term
//!               ─ elect ─ commit an entry that raises the incarnation ─ remove the mark ─ close
//! ```
//! Entries after a lost one are also lost, even if readable: they were decided on a state that no
//! longer exists.
//!
//! Always true:
//! * without `accept`, nothing changes beyond what every start changes. A log with a lost segment
//!   is examined in memory, so the file can still be put back;
//! * from the first change to the last, the log marks the group as doubtful. After a crash at any
//!   point the group does not serve, and the same command resumes;
//! * a term, index or stage ID that a lost entry may have used is never reused: the term jumps, and
//!   the incarnation, which is part of every stage and upload ID, is raised before any other entry
//!   is committed;
//! * only a group with a single voter discards entries. Otherwise, the other voters still have
//!   them.

use std::collections::BTreeSet;
use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use minikv_base::env::disk::MemoryDisk;
use minikv_base::env::{Env, task};
use minikv_base::ids::{BucketId, GroupId, PayloadId};
use minikv_cluster::group::checkpoint;
use minikv_cluster::group::checkpoint::Backpressure;
use minikv_cluster::group::{Group, MemberStatus, damaged_log};
use minikv_cluster::raft::handle::RaftHandle;
use minikv_cluster::raft::types::{vote_in_unused_term, voters_of};
use minikv_cluster::replica::AppliedMark;
use minikv_proto::append::take_lease;
use minikv_proto::bucket_snapshot::command::What as SnapshotStep;
use minikv_state::apply_result::ApplyResult;
use minikv_state::command::Command;
use minikv_state::entry::{self, Body};
use minikv_state::read;
use minikv_storage::log::{Ack, EntryPart, IfRecordsLost, LogError, LogItem};
use tokio::sync::{Notify, oneshot};

use super::boot::identity::{self, Identity};
use super::start::lock;
use super::storage::Storage;
use super::{NodeOptions, StartError};

/// The report of `recover` for one group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Recovery {
    pub group: GroupId,
    /// The entries up to this index are kept.
    pub kept: u64,
    /// Why the group does not serve; `None` if it is healthy.
    pub trouble: Option<String>,
    /// The damaged entry and all later ones, ascending.
    pub lost: Vec<LostEntry>,
    /// Whether the tail of the log is lost. If so, more entries may have been acknowledged than
    /// `lost` lists.
    pub more_may_be_lost: bool,
    /// Whether the drives have seen a later state of the group than the data directory holds.
    pub is_behind_drives: bool,
    /// The log segments that were found missing or truncated, one line each.
    pub lost_segments: Vec<String>,
    /// The group's SSTables that are damaged in both copies. Discarding entries does not repair
    /// them.
    pub damaged_files: Vec<String>,
    /// Whether the loss was accepted and the group serves again.
    pub accepted: bool,
    /// The group's incarnation; 0: it was never formed.
    pub incarnation: u32,
}

/// A lost entry, with any details that are still known.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LostEntry {
    pub index: u64,
    pub term: Option<u64>,
    /// A description of the entry; `None` if it is unreadable.
    pub what: Option<String>,
}

/// Why `recover` did nothing.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    #[error("{dir} is not a minikv data directory")]
    NoStore { dir: String },
    #[error("group {group} does not exist: this directory has groups 0 to {last}")]
    NoGroup { group: GroupId, last: u16 },
    #[error(
        "{group} has {voters} voters: its peers repair it, so entries that they still have must not be discarded here"
    )]
    HasPeers { group: GroupId, voters: usize },
    #[error(
        "{group} has lost its first log entries and has no checkpoint, so nothing of it can be recovered; put the missing log segment \
         back, or restore the directory from a backup"
    )]
    NothingLeft { group: GroupId },
    /// The directory could not be opened.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The directory was opened, and a later step failed. The same command continues from there.
    #[error("{group} was not recovered: {cause}; run the same command again to resume")]
    Failed {
        group: GroupId,
        #[source]
        cause: Box<dyn Error + Send + Sync>,
    },
}

/// Examines a group of a stopped node. With `accept`, discards its lost entries. See the file
/// header.
pub fn recover(
    env: Env,
    options: NodeOptions,
    group: GroupId,
    accept: bool,
) -> BoxFuture<'static, Result<Recovery, RecoverError>> {
    Box::pin(async move {
        let mut all = on_own_thread(env, options, Some(group), accept).await?;
        all.pop()
            .ok_or_else(|| failed(group)("the group was not examined"))
    })
}

/// Like `recover`, for every group. Nothing is discarded unless all groups can be recovered.
pub fn recover_all(
    env: Env,
    options: NodeOptions,
    accept: bool,
) -> BoxFuture<'static, Result<Vec<Recovery>, RecoverError>> {
    Box::pin(on_own_thread(env, options, None, accept))
}

async fn on_own_thread(
    env: Env,
    options: NodeOptions,
    only: Option<GroupId>,
    accept: bool,
) -> Result<Vec<Recovery>, RecoverError> {
    let done = task::spawn_thread("recover", run(env, options, only, accept)).await;
    done.unwrap_or_else(|error| Err(failed(only.unwrap_or(GroupId::DIRECTORY))(error)))
}

async fn run(
    env: Env,
    options: NodeOptions,
    only: Option<GroupId>,
    accept: bool,
) -> Result<Vec<Recovery>, RecoverError> {
    let (disk, dir): (_, &Path) = (&*env.disk, &options.data_dir);
    if !identity::exists(disk, dir) {
        return Err(RecoverError::NoStore {
            dir: dir.display().to_string(),
        });
    }
    let _lock = lock(disk, dir)?;
    let (groups, newest) = (options.data_groups, options.newest_version);
    let identity = identity::open(disk, dir, groups, None, &[], newest)
        .await?
        .identity;
    let last = identity.data_groups;
    let all: Vec<GroupId> = (0..=last).map(GroupId).collect();
    let ids = match only {
        Some(group) if group.0 > last => return Err(RecoverError::NoGroup { group, last }),
        Some(group) => vec![group],
        None => all.clone(),
    };
    let examine = |storage, ids, accept| examine(storage, &identity, &options, ids, accept);
    match Storage::open_with(&env, &options, IfRecordsLost::Fail).await {
        Err(StartError::LogIncomplete { .. }) => {}
        storage => return examine(storage?, &ids, accept).await,
    }
    // Opening this log makes the loss final for every group, so first check in memory whether the
    // loss can be accepted at all.
    let in_memory = MemoryDisk::over(env.disk.clone(), dir).map_err(StartError::io("read", dir))?;
    let in_memory = Env::alone(Arc::new(in_memory));
    let storage = Storage::open_with(&in_memory, &options, IfRecordsLost::MarkGroups).await?;
    let mut found = examine(storage, if accept { &all } else { &ids }, false).await?;
    if !accept || !can_be_accepted(&found) {
        found.retain(|one| ids.contains(&one.group) || !one.damaged_files.is_empty());
        return Ok(found);
    }
    let storage = Storage::open_with(&env, &options, IfRecordsLost::MarkGroups).await?;
    examine(storage, &ids, true).await
}

/// Whether the loss can be accepted. It cannot if an SSTable is damaged, because discarding entries
/// does not repair rows.
fn can_be_accepted(found: &[Recovery]) -> bool {
    found.iter().all(|group| group.damaged_files.is_empty())
}

/// Examines these groups, discards their lost entries if `accept` is set, and closes the log.
async fn examine(
    storage: Storage,
    identity: &Identity,
    options: &NodeOptions,
    ids: &[GroupId],
    accept: bool,
) -> Result<Vec<Recovery>, RecoverError> {
    let pressure = Arc::new(Backpressure::new(storage.budget.clone()));
    let grown = Arc::new(Notify::new());
    let open = |id| storage.open_group((id, None), identity, options, &grown, &pressure, None);
    let mut groups = Vec::new();
    for id in ids {
        groups.push(open(*id).await?);
    }
    // The directory provides bucket names. Without it, the report shows bucket IDs.
    let directory = match groups.iter().find(|group| group.id == GroupId::DIRECTORY) {
        Some(directory) => Some(directory.clone()),
        None => open(GroupId::DIRECTORY).await.ok(),
    };
    if let Some(directory) = &directory {
        // A partial replay is fine: it only provides names.
        let _ = damaged_log::apply_undamaged_entries(directory).await;
    }
    let behind = minikv_drives::behind_incarnation(&*storage.disk, &options.data_dir);
    let behind = behind.map_err(StartError::io("read the file `drives`", &options.data_dir))?;
    let mut found = Vec::new();
    for group in &groups {
        let mut recovery = look(group, directory.as_deref()).await?;
        if (1..=behind).contains(&recovery.incarnation) {
            let why = "the drives are newer than the data directory, so later changes are lost";
            recovery.trouble.get_or_insert_with(|| why.to_owned());
            (recovery.more_may_be_lost, recovery.is_behind_drives) = (true, true);
        }
        let lost = storage.recovered.lost.iter();
        recovery.lost_segments = lost.map(ToString::to_string).collect();
        found.push(recovery);
    }
    if accept && can_be_accepted(&found) {
        for (group, found) in groups.iter().zip(&mut found) {
            if found.trouble.is_some() {
                found.incarnation = give_up_lost(group, &storage, found, behind).await?;
                found.accepted = true;
            }
        }
    }
    let closed = storage.log.close().await;
    closed.map_err(failed(ids.first().copied().unwrap_or(GroupId::DIRECTORY)))?;
    Ok(found)
}

fn failed<E>(group: GroupId) -> impl Fn(E) -> RecoverError + Copy
where
    E: Into<Box<dyn Error + Send + Sync>>,
{
    move |cause| RecoverError::Failed {
        group,
        cause: cause.into(),
    }
}

/// Applies the group's undamaged entries, and reports the rest.
async fn look(group: &Group, directory: Option<&Group>) -> Result<Recovery, RecoverError> {
    let trouble = damaged_log::reason_not_to_vote(group);
    let replayed = damaged_log::apply_undamaged_entries(group).await;
    let damage = group.replica.engine.damage().into_iter();
    let damaged_files: Vec<_> = damage.filter(|one| !one.repairable).collect();
    if damaged_files.is_empty() {
        // The rows are intact, so this failure may be transient. It must not cause entries to be
        // discarded.
        replayed.map_err(failed(group.id))?;
    }
    let incarnation = read::incarnation(&*group.replica.view());
    let incarnation = incarnation.map_err(failed(group.id))?;
    let mut found = Recovery {
        group: group.id,
        kept: group.replica.applied(),
        trouble,
        lost: Vec::new(),
        more_may_be_lost: group.log.group_damage(group.id).tail_lost,
        is_behind_drives: false,
        lost_segments: Vec::new(),
        damaged_files: damaged_files.into_iter().map(|one| one.file).collect(),
        accepted: false,
        incarnation: incarnation.unwrap_or(0),
    };
    if found.trouble.is_none() {
        return Ok(found);
    }
    let mark = group.replica.mark();
    let voters = voters_of(&mark).map_err(failed(group.id))?;
    let voters = voters.iter().flatten().collect::<BTreeSet<_>>().len();
    check_single_voter(group.id, voters)?;
    let last = group.log.log_state(group.id).last.map_or(0, |at| at.index);
    for index in found.kept + 1..=last {
        let read = group
            .log
            .entries(group.id, index..index + 1, 1 << 20, EntryPart::Head)
            .await;
        let what = match read {
            Ok(entries) => entries.first().map(|one| describe(&one.bytes, directory)),
            Err(LogError::EntryDamaged { .. }) => None,
            Err(error) => return Err(failed(group.id)(error)),
        };
        found.lost.push(LostEntry {
            index,
            term: group.log.entry_id(group.id, index).map(|id| id.term),
            what,
        });
    }
    Ok(found)
}

fn check_single_voter(group: GroupId, voters: usize) -> Result<(), RecoverError> {
    match voters {
        0 => Err(RecoverError::NothingLeft { group }),
        1 => Ok(()),
        voters => Err(RecoverError::HasPeers { group, voters }),
    }
}

/// Describes an entry for the operator.
fn describe(bytes: &bytes::Bytes, directory: Option<&Group>) -> String {
    let Ok(frame) = entry::decode(bytes) else {
        return "an internal entry of the group".to_owned();
    };
    let Some(body) = frame.entry.body else {
        return "an entry written by a newer version".to_owned();
    };
    match Command::decode(&body) {
        Command::OpenSpareStage(_) => return "preparation for a later upload".to_owned(),
        Command::BucketSnapshot(Ok(command)) => {
            let verb = match command.what {
                Some(SnapshotStep::Begin(_) | SnapshotStep::Prepare(_)) => "creation of a snapshot",
                Some(SnapshotStep::Delete(_) | SnapshotStep::DropCuts(_)) => {
                    "deletion of a snapshot"
                }
                Some(SnapshotStep::SetSchedule(_)) | None => "change of the snapshot schedule",
            };
            return format!("{verb} of {}", bucket_name(directory, command.bucket));
        }
        _ => {}
    }
    let body = match Command::decode(&body)
        .lease()
        .and_then(|lease| lease.stage.clone())
    {
        Some(take_lease::Stage::Open(open)) => Body::OpenStage(open),
        _ => body,
    };
    let (verb, target) = match &body {
        Body::Put(it) => ("put", &it.target),
        Body::OpenStage(it) => ("start of an upload of", &it.target),
        Body::Delete(it) => ("delete", &it.target),
        Body::DeleteVersion(it) => ("delete of a version of", &it.target),
        Body::DeleteVersions(it) => {
            let targets = it.items.iter().filter_map(|item| item.target.as_ref());
            let names = Vec::from_iter(targets.map(|target| object_name(directory, target)));
            return format!("delete of versions of {}", names.join(", "));
        }
        Body::Copy(it) => ("copy to", &it.target),
        Body::CreateUpload(it) => ("start of a multipart upload of", &it.target),
        Body::ClaimPart(it) => ("part of", &it.target),
        Body::CompleteUpload(it) => ("completion of a multipart upload of", &it.target),
        Body::AbortUpload(it) => ("abort of a multipart upload of", &it.target),
        other => {
            // Show only the kind of the entry, because its fields may hold secrets.
            let text = format!("{other:?}");
            return text.split(['(', ' ']).next().unwrap_or_default().to_owned();
        }
    };
    let Some(target) = target else {
        return verb.to_owned();
    };
    format!("{verb} {}", object_name(directory, target))
}

fn object_name(directory: Option<&Group>, target: &minikv_proto::entry::Target) -> String {
    let bucket = bucket_name(directory, target.bucket);
    format!("{bucket}/{}", String::from_utf8_lossy(&target.key))
}

fn bucket_name(directory: Option<&Group>, id: u64) -> String {
    directory
        .and_then(|group| read::bucket_by_id(&*group.replica.view(), BucketId(id)).ok()?)
        .map_or_else(|| format!("bucket {id}"), |bucket| bucket.name)
}

/// Discards the lost entries, as described in the file header. Returns the new incarnation, which
/// is also above `behind`, the highest one that the drives have seen.
async fn give_up_lost(
    group: &Arc<Group>,
    storage: &Storage,
    found: &Recovery,
    behind: u32,
) -> Result<u32, RecoverError> {
    let (id, log) = (group.id, &storage.log);
    let log_failed = failed::<LogError>(id);
    written(|ack| log.declare_tail_lost(id, ack))
        .await
        .map_err(log_failed)?;
    // Regardless of the fsync policy, the mark must be durable before the locations are removed.
    log.sync().await.map_err(log_failed)?;

    for lost in &found.lost {
        if let Some(term) = lost.term {
            let payload = PayloadId {
                group: id,
                index: lost.index,
                term,
            };
            let removed = storage.store.locations.remove(&LogItem::Payload(payload));
            removed.map_err(failed(id))?;
        }
    }
    let recorded = storage.store.checkpoint_places().await;
    recorded.map_err(failed(id))?;

    let state = log.log_state(id);
    // If the newest segment is lost, the log may be behind the rows.
    let known = state.last.into_iter().chain(group.replica.mark().at);
    let newest = known.max_by_key(|id| id.term);
    let vote = vote_in_unused_term(state.vote, newest, group.replica.node).map_err(failed(id))?;
    written(|ack| log.truncate_after(id, Some(found.kept), ack).map(drop))
        .await
        .map_err(log_failed)?;
    // Purge the log up to the checkpoint. The checkpoint covers those entries, and some of them may
    // be lost from the log.
    let checkpoint = AppliedMark::decode(group.replica.engine.durable().applied.as_ref());
    if let Some(at) = checkpoint.map_err(failed(id))?.at {
        written(|ack| log.purge(id, at, ack))
            .await
            .map_err(log_failed)?;
    }
    written(|ack| log.save_vote(id, vote, ack))
        .await
        .map_err(log_failed)?;

    let raft = group.start_raft().await.map_err(failed(id))?;
    group.set_raft(Some(raft.clone()));
    let raised = raise_incarnation(group, &raft, behind).await;
    raft.stop().await;
    let raised = raised?;
    written(|ack| log.declare_repaired(id, ack))
        .await
        .map_err(log_failed)?;
    log.sync().await.map_err(log_failed)?;
    Ok(raised)
}

/// A corrupt file name can claim any incarnation, and must not use up the version IDs.
const MAX_LOST_INCARNATIONS: u32 = 1000;

async fn raise_incarnation(
    group: &Group,
    raft: &RaftHandle,
    behind: u32,
) -> Result<u32, RecoverError> {
    let id = group.id;
    raft.campaign().await.map_err(failed(id))?;
    if let Err(error) = raft.wait_until_leader(damaged_log::START_TIMEOUT).await {
        return Err(match group.replica.stop_reason() {
            Some(why) => failed(id)(why),
            None => failed(id)(error),
        });
    }
    group.set_status(MemberStatus::Serving { single_voter: true });
    let view = group.replica.view();
    let before = read::incarnation(&*view).map_err(failed(id))?;
    drop(view);
    let before = before.ok_or(RecoverError::NothingLeft { group: id })?;
    let last = before.max(behind) + 1;
    // Each entry skips the version IDs of one incarnation, and these rows may be several behind.
    for incarnation in (before + 1).max(last.saturating_sub(MAX_LOST_INCARNATIONS))..=last {
        let body = Body::RaiseIncarnation(minikv_proto::entry::RaiseIncarnation { incarnation });
        match group.propose_idempotent(body).await.map_err(failed(id))? {
            ApplyResult::Done(_) => {}
            other => return Err(failed(id)(other.to_string())),
        }
    }
    // The next start compares the drives with the incarnation before it replays the log.
    checkpoint::make(group).await.map_err(failed(id))?;
    Ok(last)
}

/// Queues a record and waits until it is written.
pub(super) async fn written(
    queue: impl FnOnce(Ack) -> Result<(), LogError>,
) -> Result<(), LogError> {
    let (sender, done) = oneshot::channel();
    queue(Box::new(move |written| drop(sender.send(written))))?;
    done.await.unwrap_or(Err(LogError::Closed))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// The other voters still have the lost entries.
    #[test]
    fn group_with_peers_never_discards_entries() {
        assert!(check_single_voter(GroupId(3), 1).is_ok());
        let refused = check_single_voter(GroupId(3), 3).unwrap_err().to_string();
        assert!(refused.contains("its peers repair it"), "{refused}");
        assert!(matches!(
            check_single_voter(GroupId(3), 0),
            Err(RecoverError::NothingLeft { .. })
        ));
    }
}
