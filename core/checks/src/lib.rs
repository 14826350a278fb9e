//! Consistency checks that tests run on a node after a workload: its disk holds exactly the data
//! that its rows reference, its copies are intact, and no unfinished work remains.
//!
//! Elsewhere: keeping rows and data consistent (`repair` and `leader::sweep` in `minikv-cluster`).

mod pack_rows;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use minikv_base::ids::{GroupId, PayloadId, StageId};
use minikv_base::types::KvError;
use minikv_base::types::content::ChunkRun;
use minikv_cluster::group::Group;
use minikv_cluster::kv::Kv;
use minikv_cluster::store::frames::ChunkLayout;
use minikv_cluster::store::items_of;
use minikv_proto::row;
use minikv_state::bucket_snapshots::cuts;
use minikv_state::read::{self, Reference};
use minikv_storage::engine::{EngineError, digest, unreadable};
use minikv_storage::log::LogItem;

pub use self::pack_rows::PackRows;

/// The sessions of one group, as this node's replica has them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupSessions {
    pub group: GroupId,
    pub all: Vec<u64>,
    /// This node's own session, if it has used the group.
    pub own: Option<u64>,
}

/// Everything that a group's rows reference.
#[derive(Default)]
struct ReferencedItems {
    runs: BTreeMap<StageId, ChunkRun>,
    free: BTreeSet<StageId>,
    stages: BTreeSet<StageId>,
    payloads: BTreeSet<PayloadId>,
}

/// The data that rows reference, and one message per kind of unfinished work. `lost`: nodes whose
/// copies are no longer expected.
fn names(group: &Group, lost: &[u64]) -> Result<(ReferencedItems, Vec<String>), EngineError> {
    let view = group.replica.view();
    let mut names = ReferencedItems::default();
    let mut add = |named| match named {
        Reference::Chunks(run) => _ = names.runs.insert(run.stage, run),
        Reference::Free(run) => _ = names.free.insert(run.stage),
        Reference::Stage(_, stage) => _ = names.stages.insert(stage),
        Reference::Payload(payload) | Reference::FreePayload(payload) => {
            names.payloads.insert(payload);
        }
    };
    read::references_of_all_vshards(&*view, &mut add)?;
    read::references_of_free_list(&*view, &mut add)?;
    let mut awaited = 0;
    let mut missing_by_node: BTreeMap<u64, u64> = BTreeMap::new();
    for item in read::missing_copies(&*view) {
        let missing: BTreeSet<u64> = item?.2.missing.into_iter().collect();
        awaited += usize::from(missing.iter().any(|node| !lost.contains(node)));
        for node in missing {
            *missing_by_node.entry(node).or_default() += 1;
        }
    }
    let mut unfinished = Vec::new();
    let counted = read::missing_copies_by_node(&*view)?;
    if counted != missing_by_node {
        unfinished.push(format!(
            "{}: the missing-copies list has {missing_by_node:?} items per node, but the counters say {counted:?}",
            group.id
        ));
    }
    for (what, count) in [
        ("open stages", names.stages.len()),
        ("items to be released", read::free_list(&*view, 0).count()),
        ("missing copies", awaited),
        (
            "or more uploads to be freed",
            usize::from(read::has_free_uploads(&*view)?),
        ),
    ] {
        if count > 0 {
            unfinished.push(format!("{}: {count} {what}", group.id));
        }
    }
    Ok((names, unfinished))
}

/// The runs that recently scanned rows reference, by group and digest. Replicas with the same rows can
/// share a scan, and so can repeated checks.
#[derive(Default)]
pub struct ReferenceCache(BTreeMap<(GroupId, u128), Arc<BTreeMap<StageId, ChunkRun>>>);

impl ReferenceCache {
    const MAX_ENTRIES: usize = 256;

    fn runs(&mut self, group: &Group) -> Result<Arc<BTreeMap<StageId, ChunkRun>>, EngineError> {
        let before = group.replica.applied_and_digest();
        if let Some(runs) = self.0.get(&(group.id, before.1)) {
            return Ok(runs.clone());
        }
        let runs = Arc::new(names(group, &[])?.0.runs);
        if self.0.len() == Self::MAX_ENTRIES {
            self.0.clear();
        }
        if before == group.replica.applied_and_digest() {
            self.0.insert((group.id, before.1), runs.clone());
        }
        Ok(runs)
    }
}

/// Frames that rows reference but that are neither stored on this node nor on the missing-copies
/// list.
fn unlisted_missing(
    group: &Group,
    cache: &mut ReferenceCache,
) -> Result<Vec<LogItem>, EngineError> {
    let view = group.replica.view();
    // A replica that is not yet, or no longer, a full member may be missing anything.
    let counts = |member: &row::Member| {
        member.node == group.replica.node.0 && member.role != row::MemberRole::Learner as i32
    };
    if !read::members(&*view)?.iter().any(counts) {
        return Ok(Vec::new());
    }
    let mut listed: BTreeSet<(StageId, u32)> = BTreeSet::new();
    for item in read::missing_copies(&*view) {
        let (stage, first, chunks) = item?;
        if chunks.missing.contains(&group.replica.node.0) {
            listed.extend((first..first + chunks.count).map(|chunk| (stage, chunk)));
        }
    }
    let mut unlisted = Vec::new();
    for run in cache.runs(group)?.values() {
        for item in group.replica.store.missing(run)? {
            let is_listed = match &item {
                LogItem::Frame { chunk, .. } => listed.contains(&(chunk.stage, chunk.ordinal)),
                LogItem::Payload(_) => true,
            };
            if !is_listed {
                unlisted.push(item);
            }
        }
    }
    Ok(unlisted)
}

/// Groups whose digest, maintained by apply, differs from the digest of their rows. Reads all
/// rows. Skips groups that apply entries during the check.
pub fn wrong_digests(kv: &Kv) -> Result<Vec<String>, KvError> {
    let mut wrong = Vec::new();
    for group in kv.router().groups.all() {
        let before = group.replica.applied_and_digest();
        let rows = digest::recompute(&*group.replica.view()).map_err(unreadable)?;
        if before == group.replica.applied_and_digest() && rows != before.1 {
            wrong.push(format!(
                "{} at entry {}: digest mismatch: stored {:032x}, computed from rows {rows:032x}",
                group.id, before.0, before.1
            ));
        }
    }
    Ok(wrong)
}

/// Everything that must settle before this disk holds exactly the data that rows reference:
/// open stages, items waiting for release or for a copy, missing data, and unreferenced data.
/// Checks locations without reading contents. `lost`: nodes that will never return, whose
/// copies may stay missing.
pub fn unsettled_storage(kv: &Kv, lost: &[u64]) -> Result<Vec<String>, KvError> {
    let segments = kv.local_store().locations.segments();
    let numbers = segments
        .iter()
        .map(|(stream, number, _)| (*stream, *number));
    let segments: Vec<_> = numbers.collect();
    let items = kv
        .local_store()
        .locations
        .items_in(&segments)
        .map_err(unreadable)?;
    let mut stored: BTreeMap<GroupId, BTreeSet<LogItem>> = BTreeMap::new();
    for (item, _) in items.into_values().flatten() {
        stored.entry(item.group()).or_default().insert(item);
    }
    let mut unsettled = Vec::new();
    for group in kv.router().groups.data() {
        let (names, unfinished) = names(&group, lost).map_err(unreadable)?;
        unsettled.extend(unfinished);
        let stored = stored.remove(&group.id).unwrap_or_default();
        let named = names.runs.values().flat_map(items_of);
        let payloads = names
            .payloads
            .iter()
            .map(|payload| LogItem::Payload(*payload));
        for item in named.chain(payloads) {
            if !stored.contains(&item) {
                unsettled.push(format!("{}: {item} is missing", group.id));
            }
        }
        for item in stored {
            let is_named = match &item {
                LogItem::Frame { chunk, .. } => {
                    let run = names.runs.get(&chunk.stage);
                    run.is_some_and(|run| chunk.ordinal < run.count)
                        || names.free.contains(&chunk.stage)
                        || names.stages.contains(&chunk.stage)
                }
                LogItem::Payload(payload) => names.payloads.contains(payload),
            };
            if !is_named {
                unsettled.push(format!("{}: {item} is stored but not referenced", group.id));
            }
        }
    }
    for item in stored.into_values().flatten() {
        unsettled.push(format!(
            "{item} is stored, but its group is not on this node"
        ));
    }
    Ok(unsettled)
}

/// Frames that rows reference but that are neither stored on this node nor on the
/// missing-copies list. There must never be any.
///
/// Two kinds of replicas are skipped: one with unapplied log entries, which may have dropped
/// the frames; and one that has rejoined and not caught up, because its rows describe this
/// node's earlier membership.
pub fn unlisted_missing_frames(
    kv: &Kv,
    cache: &mut ReferenceCache,
) -> Result<Vec<String>, KvError> {
    let mut unlisted = Vec::new();
    for group in kv.router().groups.data() {
        let last = group.log.log_state(group.id).last;
        let known = last.map_or(0, |at| at.index).max(group.floor());
        if group.replica.applied() < known {
            continue;
        }
        let found = unlisted_missing(&group, cache).map_err(unreadable)?;
        let lines = found.iter().map(|item| format!("{}: {item}", group.id));
        unlisted.extend(lines);
    }
    Ok(unlisted)
}

/// Reads every referenced chunk and payload from this disk only. Returns those that fail
/// verification.
pub async fn damaged_contents(kv: &Kv) -> Result<Vec<String>, KvError> {
    let mut damaged = Vec::new();
    for group in kv.router().groups.data() {
        let (names, _) = names(&group, &[]).map_err(unreadable)?;
        for payload in &names.payloads {
            if let Err(fault) = kv.local_store().read_item(LogItem::Payload(*payload)).await {
                damaged.push(format!("{}: {fault}", group.id));
            }
        }
        for run in names.runs.values() {
            let Some(cut) = ChunkLayout::of(run.chunk_size) else {
                damaged.push(format!("{}: chunks of {} bytes", group.id, run.chunk_size));
                continue;
            };
            for piece in cut.pieces_of_chunks(run.len, 0..run.count) {
                let read = kv.local_store().read_frame(run, piece.at, piece.frame_len);
                if let Err(fault) = read.await {
                    damaged.push(format!("{}: {fault}", group.id));
                }
            }
        }
    }
    Ok(damaged)
}

pub fn sessions(kv: &Kv) -> Result<Vec<GroupSessions>, KvError> {
    let of_groups = kv.router().groups.all().map(|group| {
        let sessions = read::sessions(&*group.replica.view());
        let sessions = sessions.map_err(unreadable)?;
        Ok(GroupSessions {
            group: group.id,
            all: sessions.into_iter().map(|(id, _)| id).collect(),
            own: group.own_session(),
        })
    });
    of_groups.collect()
}

/// The IDs of the bucket snapshots that have cuts in this node's replicas.
pub fn snapshots_with_cuts(kv: &Kv) -> Result<BTreeSet<u64>, KvError> {
    let mut found = BTreeSet::new();
    for group in kv.router().groups.all() {
        let lists = cuts::all_ids(&*group.replica.view()).map_err(unreadable)?;
        found.extend(lists.into_iter().flat_map(|(_, ids)| ids));
    }
    Ok(found)
}

/// Pending work that should finish by itself: transactions, intents, bucket state that has not
/// reached every group, and uploads of deleted buckets.
pub fn unfinished_work(kv: &Kv) -> Result<Vec<String>, KvError> {
    let mut found = Vec::new();
    for group in kv.router().groups.all() {
        let view = group.replica.view();
        let txns = read::txns(&*view).map_err(unreadable)?;
        let prepared = read::prepareds(&*view).map_err(unreadable)?;
        let pushes = match group.id {
            GroupId::DIRECTORY => read::pushes(&*view).map_err(unreadable)?,
            _ => Vec::new(),
        };
        let deleted = read::deleted_buckets_in_use(&*view).map_err(unreadable)?;
        for (what, count) in [
            ("transactions", txns.len()),
            ("bucket state pushes", pushes.len()),
            ("deleted buckets with uploads or parts", deleted.len()),
        ] {
            if count > 0 {
                found.push(format!("{}: {count} {what}", group.id));
            }
        }
        let prepared = prepared.iter();
        found.extend(prepared.map(|one| format!("{}: intents of {}", group.id, one.txn.id)));
    }
    Ok(found)
}
