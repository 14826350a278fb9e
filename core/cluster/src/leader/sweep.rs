//! Removes unused data and finishes orphaned work.
//!
//! | what | after |
//! |---|---|
//! | stages without progress are abandoned | `abandon_after` |
//! | multipart uploads that are never completed are aborted | `upload_expiry`; immediately if their bucket was deleted |
//! | bytes on the free list are released | `release_after` |
//! | the cuts of deleted bucket snapshots are removed | immediately |
//! | receipts are deleted | ten minutes or more, which the leader counts |
//! | sessions of dead processes are ended | `session_idle` |
//! | orphaned transactions are aborted or finished; pending bucket state pushes and quota allocations are finished | `TXN_AGE` |
//!
//! Always true:
//! * a new leader knows nothing about progress or readers, so it waits a full idle period before
//!   treating anything as idle;
//! * chunks that are being read are not released, and neither are packed runs during a backup;
//! * no upload expires by age while time is untrusted;
//! * nothing is abandoned or released while the group has damaged rows, which may reference data
//!   that looks like garbage;
//! * every entry proposed here is idempotent.
//!
//! Elsewhere: progress and readers (`group::leader_memory`), transactions (`txn::driver`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use minikv_base::ids::{GroupId, TxnId};
use minikv_base::jobs::JobProgress;
use minikv_base::types::KvError;
use minikv_base::types::content::Content;
use minikv_proto::entry as wire;
use minikv_state::apply_result::{ApplyResult, Done};
use minikv_state::entry::{self, Body};
use minikv_state::free_list::MAX_RELEASED;
use minikv_state::group_time::UntrustedPeriods;
use minikv_state::intent::TxnState;
use minikv_state::{read, receipts};
use minikv_storage::engine::unreadable;

use super::bucket_snapshots::drop_orphaned_cuts;
use crate::group::Group;
use crate::pack::{Drives, all_packed_runs};
use crate::shard::router::Router;
use crate::txn::resolver;
use minikv_state::packs::MAX_RELEASED_PACKED;

/// How long each kind of item is kept before the sweeper removes it.
#[derive(Clone, Copy, Debug)]
pub struct SweepLimits {
    pub abandon_after: Duration,
    pub release_after: Duration,
    pub upload_expiry: Duration,
    pub session_idle: Duration,
}

/// Stages or uploads per entry. Each takes a few engine operations, and an entry is limited to a
/// thousand.
const BATCH: usize = 32;
/// Items of the free list that are read and released together: eight entries, which share their fsyncs.
const RELEASE_PAGE: usize = 8 * MAX_RELEASED;
/// Pages that one sweep releases in one group. A long free list must not delay other groups and transactions.
const MAX_RELEASE_PAGES: usize = 16;
/// Maximum entries per kind of bulk work in one sweep. The next sweep continues.
const MAX_BULK_ENTRIES: usize = 10_000;
/// A transaction that this leader has seen undecided for this long has lost its driver.
const TXN_AGE: Duration = Duration::from_secs(10);

/// Sweeps every group that this node leads, once. The data groups run concurrently, so their entries
/// share fsyncs.
pub async fn round(router: &Arc<Router>, limits: &SweepLimits) -> Result<JobProgress, KvError> {
    let (mut progress, mut first_error) = (JobProgress::Idle, None);
    let sweep = |group: Arc<Group>| async move { one(router, &group, limits).await };
    // Group 0 comes first: it finishes the deletion of buckets, whose uploads the others then remove.
    let directory = join_all(router.groups.find(GroupId::DIRECTORY).map(sweep)).await;
    let data: Vec<_> = router.groups.data().map(sweep).collect();
    for swept in directory.into_iter().chain(join_all(data).await) {
        match swept {
            Ok(JobProgress::Busy) => progress = JobProgress::Busy,
            Ok(JobProgress::Idle) => {}
            Err(error) => _ = first_error.get_or_insert(error),
        }
    }
    let leads_directory = router.directory().is_ok_and(|group| group.leads());
    if leads_directory {
        for finished in [router.finish_pushes().await, router.finish_deals().await] {
            if let Err(error) = finished {
                first_error.get_or_insert(error);
            }
        }
    }
    if !leads_directory && let Ok(directory) = router.directory() {
        // Only the leader needs the recorded allocations. If this node becomes leader, it queries
        // all groups first.
        directory.replica.dealt.lock().clear();
    }
    first_error.map_or(Ok(progress), Err)
}

async fn one(
    router: &Arc<Router>,
    group: &Group,
    limits: &SweepLimits,
) -> Result<JobProgress, KvError> {
    if !group.leads() {
        return Ok(JobProgress::Idle);
    }
    // Return any error at the end, so that an unreachable participant does not delay the remaining
    // work.
    let finished = finish_transactions(router, group).await;
    if group.has_unreadable_rows() {
        return finished.map(|()| JobProgress::Idle);
    }
    abandon_stages(group, limits).await?;
    expire_uploads(group, limits).await?;
    free_uploads(group).await?;
    let progress = release(&router.drives, group, limits).await?;
    end_sessions(group, limits).await?;
    age_receipts(group).await?;
    drop_orphaned_cuts(router, group).await?;
    finished.map(|()| progress)
}

/// Moves the parts of ended uploads to the free list, a few per entry.
async fn free_uploads(group: &Group) -> Result<(), KvError> {
    let view = group.read().await?;
    if !read::has_free_uploads(&*view).map_err(unreadable)? {
        return Ok(());
    }
    drop(view);
    for _ in 0..MAX_BULK_ENTRIES {
        let step = Body::AdvanceFree(wire::AdvanceFree {});
        match group.propose_idempotent(step).await? {
            ApplyResult::Done(Done::More(true)) => {}
            _ => return Ok(()),
        }
    }
    Ok(())
}

/// Abandons stages that have received no data for too long.
async fn abandon_stages(group: &Group, limits: &SweepLimits) -> Result<(), KvError> {
    if group.memory.has_led_for() < limits.abandon_after {
        return Ok(());
    }
    let view = group.read().await?;
    let (mut due, mut open) = (Vec::new(), BTreeSet::new());
    for owned in read::vshards(&*view).map_err(unreadable)? {
        for stage in read::stages(&*view, owned.vshard) {
            let stage = stage.map_err(unreadable)?;
            open.insert(stage.id);
            if !stage.held && group.memory.is_idle(stage.id, limits.abandon_after) {
                due.push((stage.vshard, stage.id));
            }
        }
    }
    drop(view);
    group.memory.only_open(&open);
    for some in due.chunks(BATCH) {
        // Mark the stages as abandoned before proposing the entry: a writer that wakes up now must
        // not continue.
        for (_, stage) in some {
            group.memory.forget(*stage);
        }
        group.propose_idempotent(entry::abandon(some)).await?;
    }
    Ok(())
}

/// Aborts uploads that were opened too long ago, and those of deleted buckets.
async fn expire_uploads(group: &Group, limits: &SweepLimits) -> Result<(), KvError> {
    let view = group.read().await?;
    // While ages are in doubt, no upload is old.
    let now_ms = group.expiry_ms().unwrap_or(0);
    let before = now_ms.saturating_sub(limits.upload_expiry.as_millis() as u64);
    let periods = UntrustedPeriods::read(&*view).map_err(unreadable)?;
    let (mut old, mut of_deleted) = (Vec::new(), Vec::new());
    for owned in read::vshards(&*view).map_err(unreadable)? {
        let mut bucket = None;
        for upload in read::open_uploads(&*view, owned.vshard) {
            let upload = upload.map_err(unreadable)?;
            // Uploads are sorted by bucket.
            let is_deleted = match bucket {
                Some((id, is_deleted)) if id == upload.bucket => is_deleted,
                _ => {
                    let facts = read::facts(&*view, upload.bucket).map_err(unreadable)?;
                    facts.is_some_and(|facts| facts.gone)
                }
            };
            bucket = Some((upload.bucket, is_deleted));
            let at = wire::UploadAt {
                vshard: u32::from(owned.vshard.0),
                upload: bytes::Bytes::copy_from_slice(&upload.name),
            };
            if is_deleted {
                of_deleted.push(at);
            } else if periods.age_from(upload.created_ms, now_ms) < before {
                old.push(at);
            }
        }
    }
    drop(view);
    // A deleted bucket never comes back, so the age of its uploads does not matter.
    for (due, created_before_ms) in [(old, before), (of_deleted, u64::MAX)] {
        for some in due.chunks(BATCH) {
            let body = Body::ExpireUploads(wire::ExpireUploads {
                uploads: some.to_vec(),
                created_before_ms,
            });
            group.propose_idempotent(body).await?;
        }
    }
    Ok(())
}

/// Releases data that was freed long enough ago and is not being read.
async fn release(
    drives: &Drives,
    group: &Group,
    limits: &SweepLimits,
) -> Result<JobProgress, KvError> {
    let applied = group.replica.applied();
    let rested = group.memory.applied_before(applied, limits.release_after);
    let before = minikv_base::planted!("released-at-once", Some(u64::MAX), rested);
    if before.is_none() {
        return Ok(JobProgress::Idle);
    }
    // Each page starts where the last one ended, so that it does not scan the tombstones of released items.
    let mut from = 0;
    for _ in 0..MAX_RELEASE_PAGES {
        let view = group.read().await?;
        let mut due = Vec::new();
        for item in read::free_list(&*view, from) {
            let item = item.map_err(unreadable)?;
            let is_due = minikv_base::planted!(
                "released-by-the-wall-clock",
                item.freed_ms + limits.release_after.as_millis() as u64
                    <= minikv_base::env::clock::wall_ms(),
                Some(item.index) <= before
            );
            if !is_due {
                // The list is sorted by when items were freed, so no later item is due.
                break;
            }
            let is_packed = match &item.content {
                Content::Chunks(run) if drives.exist() => {
                    read::is_packed(&*view, run).map_err(unreadable)?
                }
                _ => false,
            };
            let is_held = is_packed && group.memory.is_pinned(all_packed_runs(group.id));
            if !is_read(group, &item.content)
                && !minikv_base::planted!("backup-hold-ignored", false, is_held)
            {
                due.push(wire::FreeItem {
                    index: item.index,
                    ordinal: item.ordinal,
                });
            }
            if due.len() == RELEASE_PAGE {
                from = item.index;
                break;
            }
        }
        drop(view);
        let per_entry = if drives.exist() {
            MAX_RELEASED_PACKED
        } else {
            MAX_RELEASED
        };
        let entries = due.chunks(per_entry).map(|items| {
            let items = items.to_vec();
            group.propose_idempotent(Body::Release(wire::Release { items }))
        });
        for answer in join_all(entries).await {
            match answer? {
                ApplyResult::Done(_) => {}
                ApplyResult::Refused(refusal) => return Err(refusal.into()),
                ApplyResult::TryAgain(_) => return Ok(JobProgress::Idle),
            }
        }
        if due.len() < RELEASE_PAGE {
            return Ok(JobProgress::Idle);
        }
    }
    Ok(JobProgress::Busy)
}

fn is_read(group: &Group, content: &Content) -> bool {
    match content {
        Content::Chunks(run) => group.memory.is_pinned(run.stage),
        Content::Empty | Content::Inline { .. } | Content::Upload { .. } => false,
    }
}

/// Counts a minute for the group's receipts once it has passed, and deletes those that expire.
async fn age_receipts(group: &Group) -> Result<(), KvError> {
    // A stale view does no harm, because the entry names the minute that it ends.
    let totals = group.query_stale(receipts::totals).await?;
    let minute = totals.minute;
    if totals.bytes == 0 || group.memory.receipt_minute_age(minute) < Duration::from_secs(60) {
        return Ok(());
    }
    for _ in 0..MAX_BULK_ENTRIES {
        let body = Body::AgeReceipts(wire::AgeReceipts { minute });
        let answer = group.propose_idempotent(body).await?;
        let ApplyResult::Done(Done::More(has_more)) = answer else {
            return Err(KvError::Unavailable(format!("{}: {answer}", group.id)));
        };
        group.memory.receipt_minute_age(minute + 1);
        if !has_more {
            break;
        }
    }
    Ok(())
}

/// Ends the sessions of dead processes.
async fn end_sessions(group: &Group, limits: &SweepLimits) -> Result<(), KvError> {
    let view = group.read().await?;
    let sessions = read::sessions(&*view).map_err(unreadable)?;
    drop(view);
    let own = group.own_session();
    let seen: Vec<(u64, u64)> = sessions
        .iter()
        .map(|(id, row)| (*id, row.highest))
        .collect();
    let idle = group.memory.idle_sessions(&seen, limits.session_idle);
    let due: Vec<u64> = sessions
        .iter()
        .filter(|(id, row)| Some(*id) != own && (row.ended || idle.contains(id)))
        .map(|(id, _)| *id)
        .collect();
    for some in due.chunks(BATCH / 2) {
        for _ in 0..MAX_BULK_ENTRIES {
            let body = Body::EndSessions(wire::EndSessions {
                sessions: some.to_vec(),
            });
            match group.propose_idempotent(body).await? {
                ApplyResult::Done(Done::More(true)) => {}
                _ => break,
            }
        }
    }
    Ok(())
}

/// Finishes transactions that have lost their driver. This covers transactions that this group
/// decides, and prepared parts that arrived after their transaction ended. A request might never
/// encounter such a part, for example one from a bucket deletion.
async fn finish_transactions(router: &Arc<Router>, group: &Group) -> Result<(), KvError> {
    let view = group.read().await?;
    let records = read::txns(&*view).map_err(unreadable)?;
    let mut parts = read::prepareds(&*view).map_err(unreadable)?;
    drop(view);
    parts.retain(|part| records.iter().all(|record| record.txn.id != part.txn.id));
    let (undecided, decided): (Vec<_>, Vec<_>) = records
        .into_iter()
        .partition(|record| record.state == TxnState::Pending);
    // Return any error at the end, so that an unreachable participant does not delay other
    // transactions.
    let mut ended = Ok(());
    for record in decided {
        let finished = resolver::finish_everywhere(router, &record.txn, record.state).await;
        ended = ended.and(finished);
    }
    let ids = undecided.iter().map(|record| record.txn.id);
    let ids: Vec<TxnId> = ids.chain(parts.iter().map(|part| part.txn.id)).collect();
    let is_old = group.memory.undecided_for(&ids, TXN_AGE);
    let (old_records, old_parts) = is_old.split_at(undecided.len());
    for (record, is_old) in undecided.iter().zip(old_records) {
        if *is_old {
            let aborted = resolver::abort(router, &record.txn).await;
            let finished = match aborted {
                Ok(state) => resolver::finish_everywhere(router, &record.txn, state).await,
                Err(error) => Err(error),
            };
            ended = ended.and(finished);
        }
    }
    for (part, is_old) in parts.iter().zip(old_parts) {
        if *is_old {
            ended = ended.and(resolver::resolve_now(router, group, &part.txn).await);
        }
    }
    ended
}
