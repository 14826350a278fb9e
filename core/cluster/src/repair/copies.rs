//! Repairs referenced chunks and payloads that are missing or damaged on this disk.
//!
//! ```text
//!   a claim was applied ─────────────────────────────> are its chunks here? no: fetch, write, record their locations
//!   the list of missing copies names this node ──────> fetch them, then commit that this node has its copy (`ShortDone`)
//!   a reader or the scrubber found damaged bytes ────> fetch, verify, rewrite, update the location
//!   recovery found unreferenced bytes ───────────────> remove their locations
//! ```
//! Every replica repairs itself. The list of missing copies is part of the group's rows, so it
//! survives leader changes, and a replica that was offline finds itself on it.
//!
//! Always true:
//! * `ShortDone` is proposed after the last frame of the copy was fsynced;
//! * only referenced data is fetched. If the reference disappears meanwhile, the location is not
//!   recorded;
//! * a node decides from its own rows whether data is needed, and only after applying the entry
//!   that carried the data or opened its stage.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use minikv_base::env::task::race;
use minikv_base::env::task::read_ahead_unordered;
use minikv_base::env::{clock, task};
use minikv_base::ids::{ChunkId, PayloadId, StageId, VShard};
use minikv_base::jobs::{JobError, Jobs};
use minikv_base::types::KvError;
use minikv_base::types::content::ChunkRun;
use minikv_proto::entry as wire;
use minikv_proto::row;
use minikv_state::apply::Dropped;
use minikv_state::entry::Body;
use minikv_state::read::{self, Reference};
use minikv_storage::engine::{EngineError, View, unreadable};
use minikv_storage::log::{Frame, LogItem, LogLocation, Stream, WriteKind};

use super::search::Searcher;
use crate::chunk::fetch;
use crate::group::Group;
use crate::store::frames::{ChunkLayout, FramePart};
use crate::store::repair_queue::{Missing, ReferencedData};
use crate::store::stage_watch::StageWatch;
use crate::store::{ReadItemError, WriteFrameError, items_of, log_failed};

/// The minimum interval between rounds when nothing new is queued.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long this node may take to store a frame that has arrived.
const LATE_FRAME_TIMEOUT: Duration = Duration::from_millis(500);
/// The maximum number of missing copies that one round fetches.
const MAX_LISTED: usize = 256;
/// The maximum number of items that one round reads from the list of missing copies. Most of them
/// may be for other nodes.
const MAX_LIST_ROWS: usize = 4096;
/// Concurrent frame fetches per chunk run.
const CONCURRENT_FETCHES: usize = 3;
/// Concurrent repairs of chunk runs and payloads.
const CONCURRENT_REPAIRS: usize = 4;
/// After this many failed fetches, the rest wait for the next round: the other replicas are
/// probably down.
const MAX_FAILED: usize = 16;

/// Runs until dropped.
pub async fn run(group: Arc<Group>, jobs: Jobs) {
    let job = jobs.register_for("copy-repair", group.id);
    let mut searcher = Searcher::new(jobs.register_for("copy-search", group.id));
    let mut listed = ListedCopies::default();
    let queue = &group.replica.repair_queue;
    loop {
        let mut is_more_listed = false;
        let activity = group.next_activity();
        let has_failed = job
            .report(round(&group, &mut listed, &mut is_more_listed).await)
            .is_none();
        let deadline = clock::now() + CHECK_INTERVAL;
        let mut is_due = is_more_listed;
        while may_repair(&group) && searcher.go_on(&group).await {
            // Process the queue without waiting for the search to end.
            is_due |= queue.changed().now_or_never().is_some() || clock::now() >= deadline;
            if is_due {
                break;
            }
            task::yield_now().await;
        }
        if is_due {
            task::yield_now().await;
            continue;
        }
        let has_work_left = group.peers.is_some() && (listed.has_items || !queue.is_empty());
        let next_round = async {
            if !has_failed && !has_work_left {
                activity.await;
            }
            clock::next_poll(CHECK_INTERVAL).await;
        };
        race(queue.changed(), next_round).await;
    }
}

fn may_repair(group: &Group) -> bool {
    group.peers.is_some() && !group.has_unreadable_rows()
}

/// Runs one round of repairs. A failed repair does not delay the others. Sets `is_more_listed` if
/// the list of missing copies has more items for this node.
async fn round(
    group: &Group,
    listed: &mut ListedCopies,
    is_more_listed: &mut bool,
) -> Result<(), JobError> {
    judge_recovered(group).await.map_err(unreadable)?;
    if !may_repair(group) {
        return Ok(());
    }
    let queue = &group.replica.repair_queue;
    let mut result = Ok(());
    for run in queue.take_doubtful() {
        if let Err(error) = look_at_run(group, &run).await {
            result = result.and(Err(error.into()));
            queue.push_everything();
        }
    }
    result = result.and(repair_missing(group).await);
    match listed.repair(group).await {
        Ok(is_more) => *is_more_listed = is_more,
        Err(error) => result = result.and(Err(error.into())),
    }
    for item in queue.take_damaged_items() {
        match repair_item(group, item).await {
            Ok(()) | Err(WriteFrameError::Closed) => {}
            Err(error) => {
                let why = format!("cannot repair {item}: {error}");
                result = result.and(Err(JobError::transient(why)));
                queue.return_damaged_item(item);
            }
        }
    }
    result
}

// ---- damaged items ----

/// Reads a chunk run that a reader failed on, and queues its damaged or missing items.
async fn look_at_run(group: &Group, run: &ChunkRun) -> Result<(), KvError> {
    let (store, queue) = (&group.replica.store, &group.replica.repair_queue);
    if read::is_packed(&*group.replica.view(), run).map_err(unreadable)? {
        return Ok(());
    }
    let mut is_missing = false;
    for item in items_of(run) {
        match store.read_item(item).await {
            Ok(_) => {}
            Err(ReadItemError::Absent(_)) => is_missing = true,
            Err(ReadItemError::Other(KvError::Damaged(_))) => queue.push_damaged_item(item),
            Err(ReadItemError::Other(error)) => return Err(error),
        }
    }
    if !is_missing || queue.knows_missing_stage(run.stage) {
        return Ok(());
    }
    let watch = group.replica.stage_watches.watch(run.stage);
    let view = group.replica.view();
    match read::has_missing_copies(&*view, run.stage).map_err(unreadable)? {
        true => queue.return_missing(Missing {
            what: ReferencedData::Run(run.clone()),
            watch,
            owed_to: None,
            expected_until: None,
        }),
        // Only a search can tell whether a row still references the run. The search also finds all
        // other missing data.
        false => queue.push_everything(),
    }
    Ok(())
}

/// Replaces a damaged frame or payload with another replica's copy.
///
/// No row check is needed: the location is updated only if it is still the damaged one, and a
/// dropped item has no location.
async fn repair_item(group: &Group, item: LogItem) -> Result<(), WriteFrameError> {
    let store = &group.replica.store;
    let Some(location) = store.locations.get(&item).map_err(unreadable)? else {
        let queue = &group.replica.repair_queue;
        if let LogItem::Payload(payload) = item
            && !queue.knows_missing_payload(payload)
        {
            // A row referenced the payload when it was read. Only a search can tell whether a row
            // still does.
            queue.push_everything();
        }
        return Ok(());
    };
    match store.read_item(item).await {
        Ok(_) => {
            store.damage.note_intact(item);
            return Ok(());
        }
        Err(ReadItemError::Absent(_)) => return Ok(()),
        Err(ReadItemError::Other(KvError::Damaged(_))) => {}
        Err(ReadItemError::Other(error)) => return Err(error.into()),
    }
    check_room(group)?;
    let bytes = fetch_item(group, item, Some(location)).await?;
    let _permit = match item {
        LogItem::Frame { .. } => {
            let permit = store.log.admit(Stream::Blob, bytes.len()).await;
            Some(permit.map_err(log_failed)?)
        }
        LogItem::Payload(_) => None,
    };
    store.rewrite(item, location, bytes).await?;
    note_if_repaired(group, item).await
}

/// Reads the item back, and records it as repaired only if that succeeds.
async fn note_if_repaired(group: &Group, item: LogItem) -> Result<(), WriteFrameError> {
    let store = &group.replica.store;
    match store.read_item(item).await {
        Ok(_) => store.damage.note_repaired_item(item),
        Err(ReadItemError::Absent(_)) => {}
        Err(ReadItemError::Other(error)) => return Err(error.into()),
    }
    Ok(())
}

fn check_room(group: &Group) -> Result<(), KvError> {
    match group.replica.store.log.room().admits(WriteKind::Ordinary) {
        true => Ok(()),
        false => Err(KvError::NoRoom("the disk is nearly full".to_owned())),
    }
}

/// Fetches an item from another replica. If the damaged local record still has a readable checksum,
/// the data must match it.
async fn fetch_item(
    group: &Group,
    item: LogItem,
    location: Option<LogLocation>,
) -> Result<Bytes, WriteFrameError> {
    let store = &group.replica.store;
    minikv_base::planted!("repair-writes-back-the-bad-copy" => if let Some(location) = location {
        return damaged_bytes(group, location).await;
    });
    let len = location.map(|location| location.len as usize);
    let bytes = match item {
        LogItem::Frame { chunk, frame } => {
            fetch::frame(group, &chunk, frame, len.unwrap_or_default()).await
        }
        LogItem::Payload(payload) => fetch::payload(group, payload, len).await,
    };
    let bytes = bytes.map_err(|why| KvError::Unavailable(format!("{item}: {why}")))?;
    let Some(location) = location else {
        return Ok(bytes);
    };
    let matches = store.log.matches_checksum(location, &item, &bytes).await;
    match minikv_base::planted!("repaired-bytes-not-verified", None, matches) {
        Some(false) => {
            let what =
                format!("{item}: the copy from another replica does not match the local checksum");
            tracing::error!(what);
            Err(KvError::Damaged(what).into())
        }
        _ => Ok(bytes),
    }
}

// ---- missing chunks and payloads ----

/// Fetches the items that are queued as missing.
async fn repair_missing(group: &Group) -> Result<(), JobError> {
    let queue = &group.replica.repair_queue;
    let mut missing = queue.take_missing();
    wait_for_late_frames(group, missing.make_contiguous()).await;
    let mut failed = Vec::new();
    while !missing.is_empty() && failed.len() < MAX_FAILED {
        let some = missing.drain(..missing.len().min(MAX_FAILED)).collect();
        failed.append(&mut fetch_all(group, some).await);
    }
    let error = failed.first().map(|(one, cause)| {
        JobError::transient(format!("cannot copy {} to this node: {cause}", one.what))
    });
    // Requeue the failed items last, so that the next round tries the others first.
    let left = missing
        .into_iter()
        .chain(failed.into_iter().map(|(one, _)| one));
    left.for_each(|one| queue.return_missing(one));
    error.map_or(Ok(()), Err)
}

/// Waits for the frames that uploads may still be sending, until the links are idle.
async fn wait_for_late_frames(group: &Group, missing: &[Missing]) {
    let is_expected = |one: &&Missing| {
        Some(clock::now()) < one.expected_until
            && matches!(&one.what, ReferencedData::Run(run) if !has_all_locations(group, run))
    };
    let mut expected: Vec<&Missing> = missing.iter().filter(is_expected).collect();
    let Some(raft) = group.raft().filter(|_| !expected.is_empty()) else {
        return;
    };
    let (deadline, delay) = (clock::now() + LATE_FRAME_TIMEOUT, raft.link_delay());
    drop(raft);
    while !expected.is_empty() && clock::now() < deadline + delay.get() {
        clock::sleep(LATE_FRAME_TIMEOUT).await;
        expected.retain(is_expected);
    }
}

/// Fetches the `missing` items, and returns those that are still missing, each with the cause.
pub(super) async fn fetch_all(
    group: &Group,
    missing: Vec<Missing>,
) -> Vec<(Missing, WriteFrameError)> {
    let fetched = missing.into_iter().map(|one| fetch_missing(group, one));
    read_ahead_unordered(stream::iter(fetched), CONCURRENT_REPAIRS, |left| {
        left.filter_map(std::future::ready).collect()
    })
    .await
}

/// False also after an error, which the fetch then reports.
fn has_all_locations(group: &Group, run: &ChunkRun) -> bool {
    items_of(run).all(|item| matches!(group.replica.store.locations.get(&item), Ok(Some(_))))
}

/// Returns the item if it is still missing, or `None` if it is now present or no longer referenced.
async fn fetch_missing(group: &Group, missing: Missing) -> Option<(Missing, WriteFrameError)> {
    let fetched = match &missing.what {
        ReferencedData::Run(run) => {
            let all = 0..run.count;
            fetch_chunks(group, run, all, false, &missing.watch).await
        }
        ReferencedData::Payload(payload) => fetch_payload(group, *payload, &missing.watch).await,
    };
    match fetched {
        Ok(()) | Err(WriteFrameError::Closed) => {
            missing.settle();
            None
        }
        Err(error) => {
            tracing::debug!(group = %group.id, what = %missing.what, %error, "still missing");
            Some((missing, error))
        }
    }
}

/// Fetches a payload that has no local location. `watch` must have begun before the row that
/// references the payload was read. Returns `Closed` if the payload was dropped.
async fn fetch_payload(
    group: &Group,
    payload: PayloadId,
    watch: &StageWatch,
) -> Result<(), WriteFrameError> {
    let (store, item) = (&group.replica.store, LogItem::Payload(payload));
    if watch.is_dropped() {
        return Err(WriteFrameError::Closed);
    }
    if store.locations.get(&item).map_err(unreadable)?.is_some() {
        return Ok(());
    }
    check_room(group)?;
    let bytes = fetch_item(group, item, None).await?;
    store.write_payload(payload, bytes, watch).await?;
    note_if_repaired(group, item).await
}

/// Fetches the missing frames of these chunks. With `read_all`, also reads the other frames and
/// fetches damaged ones. `watch` must have begun before the row that references the run was read.
/// Returns `Closed` if the run was dropped.
async fn fetch_chunks(
    group: &Group,
    run: &ChunkRun,
    chunks: Range<u32>,
    read_all: bool,
    watch: &StageWatch,
) -> Result<(), WriteFrameError> {
    let Some(cut) = ChunkLayout::of(run.chunk_size) else {
        let what = format!("chunks of {} bytes", run.chunk_size);
        return Err(KvError::Damaged(what).into());
    };
    let store = &group.replica.store;
    let mut missing = Vec::new();
    for piece in cut.pieces_of_chunks(run.len, chunks) {
        if !store.has_frame(run, &piece, read_all).await? {
            missing.push(piece);
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    if watch.is_dropped() {
        return Err(WriteFrameError::Closed);
    }
    stream::iter(missing.iter().map(Ok))
        .try_for_each_concurrent(CONCURRENT_FETCHES, |piece| {
            let copy = fetch_frame(group, run, piece, watch);
            store.repair_budget.run(piece.frame_len, copy)
        })
        .await
}

async fn fetch_frame(
    group: &Group,
    run: &ChunkRun,
    piece: &FramePart,
    watch: &StageWatch,
) -> Result<(), WriteFrameError> {
    let chunk = ChunkId {
        vshard: run.vshard,
        stage: run.stage,
        ordinal: piece.at.chunk,
    };
    let store = &group.replica.store;
    check_room(group)?;
    let fetched = fetch::frame(group, &chunk, piece.at.frame, piece.frame_len as usize).await;
    let bytes = fetched.map_err(|why| {
        let item = LogItem::Frame {
            chunk,
            frame: piece.at.frame,
        };
        KvError::Unavailable(format!("{item} was not fetched: {why}"))
    })?;
    let permit = store.log.admit(Stream::Blob, bytes.len()).await;
    let _permit = permit.map_err(log_failed)?;
    let frame = Frame {
        chunk,
        frame: piece.at.frame,
        bytes,
    };
    store.write_frame(frame, watch).await
}

// ---- the list of missing copies ----

/// Cycles through the list of missing copies, looking for those of this node.
#[derive(Default)]
struct ListedCopies {
    /// The last item scanned. `None`: start from the beginning.
    after: Option<ListKey>,
    /// Whether the list named this node in the last round.
    has_items: bool,
}

/// Stage and first chunk of an item.
type ListKey = (StageId, u32);
/// An item of the list that names this node.
type Listed = (StageId, u32, row::Short);

impl ListedCopies {
    /// Fetches some copies. Returns whether there are more that can probably be fetched at once.
    async fn repair(&mut self, group: &Group) -> Result<bool, KvError> {
        let this = group.replica.node.0;
        let view = group.replica.view();
        let members = read::members(&*view).map_err(unreadable)?;
        let Some(member) = members.into_iter().find(|member| member.node == this) else {
            return Ok(false);
        };
        self.has_items = read::missing_count(&*view, this).map_err(unreadable)? > 0;
        if !self.has_items {
            self.after = None;
            return Ok(false);
        }
        let after = self.after;
        let page = task::blocking(move || next_listed(&*view, this, after)).await;
        let (mut mine, next) = page.map_err(unreadable)?;
        self.after = next;
        let expected = group.replica.repair_queue.expected_stages();
        mine.retain(|(stage, ..)| !expected.contains(stage));
        let copies = mine
            .into_iter()
            .map(|one| repair_listed(group, &member, one));
        let result = read_ahead_unordered(stream::iter(copies), CONCURRENT_REPAIRS, |copies| {
            copies.fold(Ok(()), |result, repaired| {
                std::future::ready(result.and(repaired))
            })
        })
        .await;
        result.map(|()| next.is_some())
    }
}

/// Returns the next items for this node, and where to resume (`None` at the end of the list).
fn next_listed(
    view: &dyn View,
    this: u64,
    after: Option<ListKey>,
) -> Result<(Vec<Listed>, Option<ListKey>), EngineError> {
    let mut mine = Vec::new();
    for (rows, item) in read::missing_copies_after(view, after).enumerate() {
        let (stage, first, short) = item?;
        if short.missing.contains(&this) {
            mine.push((stage, first, short));
        }
        if mine.len() == MAX_LISTED || rows + 1 == MAX_LIST_ROWS {
            return Ok((mine, Some((stage, first))));
        }
    }
    Ok((mine, None))
}

/// Fetches a listed copy, and commits that this node now has it.
async fn repair_listed(
    group: &Group,
    member: &row::Member,
    (stage, first, short): Listed,
) -> Result<(), KvError> {
    let run = short.run.as_ref().map(ChunkRun::of_row);
    let Some(Ok(run)) = run else {
        let what = format!(
            "the entry for {stage} on the list of missing copies does not specify its chunks"
        );
        return Err(KvError::Damaged(what));
    };
    let watch = group.replica.stage_watches.watch(stage);
    // An item stays on the list only while a row references the chunks.
    if !read::has_missing_copies(&*group.replica.view(), stage).map_err(unreadable)? {
        return Ok(());
    }
    let chunks = first..first.saturating_add(short.count);
    let fetched = match fetch_chunks(group, &run, chunks, true, &watch).await {
        Ok(()) => Ok(()),
        // The item is leaving the list, or an installed snapshot has replaced the list.
        Err(WriteFrameError::Closed) => return Ok(()),
        Err(WriteFrameError::OtherBytes(what)) => return Err(KvError::Damaged(what)),
        Err(WriteFrameError::Failed(error)) => Err(error),
    };
    if minikv_base::planted!("copy-confirmed-unfetched", true, fetched.is_ok()) {
        let done = wire::ShortDone {
            stage: Some(stage.to_row()),
            first,
            node: member.node,
            gone: false,
            since_index: member.since_index,
        };
        group.propose_idempotent(Body::ShortDone(done)).await?;
    }
    fetched
}

// ---- unreferenced data ----

/// Drops unreferenced frames and payload copies that recovery found in the log. Otherwise they
/// would stay forever: the entry that dropped them may have been applied before the crash.
async fn judge_recovered(group: &Group) -> Result<(), EngineError> {
    let replica = &group.replica;
    minikv_base::planted!("recovered-frames-not-judged" => return Ok(()));
    if group.has_unreadable_rows() {
        return Ok(());
    }
    let (locations, applied) = (&replica.store.locations, replica.applied());
    // The rows know nothing about the data of later entries.
    let recovered = locations.unchecked(|item| {
        let entry = match item {
            LogItem::Payload(payload) => payload.index,
            LogItem::Frame { chunk, .. } => chunk.stage.index,
        };
        item.group() == group.id && entry <= applied
    });
    if !recovered.is_empty() {
        forget_unnamed(group, &recovered).await?;
        locations.mark_checked(|item| recovered.contains(item));
    }
    Ok(())
}

async fn forget_unnamed(group: &Group, recovered: &BTreeSet<LogItem>) -> Result<(), EngineError> {
    let replica = &group.replica;
    // Use one view for all shards, because a payload may move between keys meanwhile. Data that is
    // unreferenced in this view stays so in later ones.
    let view: Arc<dyn View> = replica.view().into();
    let mut payloads = BTreeSet::new();
    let mut by_vshard: BTreeMap<VShard, BTreeSet<StageId>> = BTreeMap::new();
    for item in recovered {
        match item {
            LogItem::Payload(payload) => payloads.insert(*payload),
            LogItem::Frame { chunk, .. } => by_vshard
                .entry(chunk.vshard)
                .or_default()
                .insert(chunk.stage),
        };
    }
    if !payloads.is_empty() {
        // Any key may reference a payload.
        for owned in read::vshards(&*view)? {
            by_vshard.entry(owned.vshard).or_default();
        }
    }
    for (vshard, stages) in &mut by_vshard {
        let (view, vshard) = (view.clone(), *vshard);
        let (mut left, mut left_payloads) = (std::mem::take(stages), std::mem::take(&mut payloads));
        let looked = task::blocking(move || {
            let looked = read::references_of_vshard(&*view, vshard, &mut |named| match named {
                Reference::Stage(_, stage) => _ = left.remove(&stage),
                Reference::Chunks(run) => _ = left.remove(&run.stage),
                Reference::Payload(payload) => _ = left_payloads.remove(&payload),
                Reference::Free(_) | Reference::FreePayload(_) => {}
            });
            looked.map(|()| (left, left_payloads))
        });
        (*stages, payloads) = looked.await?;
        task::yield_now().await;
    }
    read::references_of_free_list(&*view, &mut |named| match named {
        Reference::Free(run) => {
            if let Some(stages) = by_vshard.get_mut(&run.vshard) {
                stages.remove(&run.stage);
            }
        }
        Reference::FreePayload(payload) => _ = payloads.remove(&payload),
        Reference::Payload(_) | Reference::Chunks(_) | Reference::Stage(..) => {}
    })?;
    let payloads = payloads.into_iter().map(Dropped::Payload);
    let dropped = by_vshard.into_iter().flat_map(|(vshard, stages)| {
        let stages = stages.into_iter();
        stages.map(move |stage| Dropped::Stage(vshard, stage))
    });
    dropped
        .chain(payloads)
        .try_for_each(|dropped| replica.forget_now(&dropped))
}

/// For a planted bug: uses the damaged copy as the repaired one.
#[cfg(feature = "planted")]
async fn damaged_bytes(group: &Group, location: LogLocation) -> Result<Bytes, WriteFrameError> {
    let bytes = group.replica.store.log.read_unverified(location).await;
    bytes.map_err(|error| KvError::Unavailable(error.to_string()).into())
}
