//! Moves small objects from crowded data directories to packs.
//!
//! ```text
//!   pass, for each shard:  scan its rows ── the older half ── read ── write a pack ── attach
//! ```
//! A packed object costs a seek, so this starts only when space is short, and leaves the newer half.
//!
//! Always true:
//! * a pass that has begun covers all shards, because each log segment holds objects of all of them;
//! * contents are read before their pack is opened, so its trailer lists only runs that it holds.
//!
//! Elsewhere: when a data directory is crowded (`data_dir`), the entry (`state::packs::inline`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use futures::{StreamExt, stream};
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::{memory, task};
use minikv_base::ids::{GroupId, NodeId, PackId, VShard};
use minikv_base::jobs::JobProgress;
use minikv_base::types::KvError;
use minikv_base::types::content::{ChunkRun, Malformed, payload_of_row};
use minikv_cluster::chunk::get;
use minikv_cluster::group::Group;
use minikv_cluster::store::ReadItemError;
use minikv_proto::packs::{AttachInline, InlineRun, command::What};
use minikv_state::command;
use minikv_state::packs::MAX_ATTACHED;
use minikv_state::read::{self, InlineRow};
use minikv_storage::drive::PackTrailer;
use minikv_storage::engine::{EngineError, unreadable};

use super::release::COMPACTED_WITHIN;
use super::{FRESH, Packer, RECENT};
use crate::node::commit;
use crate::plan::space::{DriveSpace, PackRequest};

/// Small packs mostly wait for fsyncs.
const CONCURRENT_SHARDS: usize = 8;
const CONCURRENT_READS: usize = 16;
/// The largest pack, which is held in memory. Maintenance merges such packs later.
const MAX_PACK_BYTES: u64 = 16 << 20;
/// The memory for the rows that one scan selects.
const MAX_SELECTED_BYTES: usize = 8 << 20;
/// Dropped payloads are counted as live for about this long.
const PAUSE: Duration = Duration::from_secs(3);
/// After a pass that found nothing, the next one waits this many times as long as it took.
const REST_PER_PASS: u32 = 20;

#[derive(Default)]
pub(super) struct SmallObjectPasses {
    current: Option<Pass>,
    not_before: Option<Instant>,
    /// The groups' applied indexes at the start of the last pass, if it found nothing.
    fruitless: Vec<(GroupId, u64)>,
}

struct Pass {
    began: Instant,
    applied: Vec<(GroupId, u64)>,
    shards: Vec<VShard>,
    /// A shard with fewer bytes to move is skipped.
    min_bytes: u64,
    has_moved: bool,
    /// When the target scheme last had space.
    had_space_at: Option<Instant>,
}

impl Pass {
    fn over(groups: &[Arc<Group>], min_bytes: u64) -> Result<Pass, EngineError> {
        let mut shards = Vec::new();
        for group in groups {
            let owned = read::vshards(&*group.replica.view())?;
            shards.extend(owned.into_iter().map(|owned| owned.vshard));
        }
        Ok(Pass {
            began: clock::now(),
            applied: groups
                .iter()
                .map(|group| (group.id, group.replica.applied()))
                .collect(),
            shards,
            min_bytes,
            has_moved: false,
            had_space_at: None,
        })
    }
}

/// The oldest of these rows: half of their bytes but at least `min_bytes`, as far as memory allows.
fn older_half(
    rows: impl Iterator<Item = Result<InlineRow, EngineError>>,
    min_bytes: u64,
) -> Result<Vec<InlineRow>, EngineError> {
    let size = |row: &InlineRow| size_of::<InlineRow>() + row.key.len();
    let (mut oldest, mut memory, mut total) = (BTreeMap::new(), 0, 0);
    for row in rows {
        let row = row?;
        total += u64::from(row.content.len);
        memory += size(&row);
        oldest.insert(row.content.index, row);
        while memory > MAX_SELECTED_BYTES
            && let Some((_, newest)) = oldest.pop_last()
        {
            memory -= size(&newest);
        }
    }
    let (wanted, mut taken) = (min_bytes.max(total / 2), 0);
    let selected = oldest.into_values().take_while(|row| {
        let is_needed = taken < wanted;
        taken += u64::from(row.content.len);
        is_needed
    });
    Ok(selected.collect())
}

fn malformed(what: Malformed) -> KvError {
    KvError::Damaged(what.to_string())
}

impl Packer {
    pub(crate) fn is_moving_small_objects(&self) -> bool {
        self.small_objects.lock().current.is_some()
    }

    /// Begins a pass over all groups that this node leads, even if no data directory is crowded.
    pub(crate) fn move_small_objects_now(&self) -> Result<(), KvError> {
        let pass = Pass::over(&self.node.led_groups(), 0).map_err(unreadable)?;
        self.small_objects.lock().current.get_or_insert(pass);
        self.wake.small_objects.notify_one();
        Ok(())
    }

    /// Continues the pass with some shards, or begins one.
    pub(crate) async fn move_small_objects(&self) -> Result<JobProgress, KvError> {
        if !self.is_moving_small_objects() && !self.begin_pass().await? {
            return Ok(JobProgress::Idle);
        }
        let space = self.node.space(FRESH).await?;
        let is_urgent = self.node.is_any_filling(FRESH).await;
        if self.waits_for_compaction(&space) {
            clock::sleep(COMPACTED_WITHIN / 20).await;
            return Ok(JobProgress::Busy);
        }
        if !space.can_pack_small(1, is_urgent) {
            self.small_objects.lock().current = None;
            return Ok(JobProgress::Idle);
        }
        let shards = self.small_objects.lock().current.as_mut().map(|pass| {
            let rest = pass
                .shards
                .len()
                .saturating_sub(memory::scaled(CONCURRENT_SHARDS));
            (pass.shards.split_off(rest), pass.min_bytes)
        });
        let (shards, min_bytes) = shards.unwrap_or_default();
        let moves = shards
            .into_iter()
            .map(|vshard| self.move_shard(vshard, min_bytes, is_urgent));
        let results = join_all(moves).await;
        let has_moved = results.iter().any(|result| matches!(result, Ok(true)));
        if has_moved {
            self.note_short_of_space();
        }
        // A shard that has failed gets its turn in the next pass.
        let error = results.into_iter().find_map(Result::err);
        self.end_step(has_moved || error.is_some());
        match error {
            Some(error) if !has_moved => Err(error),
            _ => Ok(JobProgress::Busy),
        }
    }

    /// Whether this pass has just used up the space for the target scheme. Compaction is about to
    /// return it, and a narrower scheme would fill the other drives early.
    fn waits_for_compaction(&self, space: &DriveSpace) -> bool {
        if space.data_dirs.values().all(|dir| dir.drives.is_empty()) {
            return false;
        }
        let per_shard = self.space.lock().contents.small / VShard::COUNT as u64;
        let has_space = space.can_pack_small(per_shard.clamp(1, self.small_pack_bytes()), false);
        self.small_objects
            .lock()
            .current
            .as_mut()
            .is_some_and(|pass| {
                if has_space {
                    pass.had_space_at = Some(clock::now());
                }
                !has_space
                    && pass
                        .had_space_at
                        .is_some_and(|at| at.elapsed() < COMPACTED_WITHIN)
            })
    }

    /// Returns whether it did.
    async fn begin_pass(&self) -> Result<bool, KvError> {
        let not_before = self.small_objects.lock().not_before;
        if not_before.is_some_and(|at| clock::now() < at) {
            return Ok(false);
        }
        let crowded = self.node.crowded_nodes(&self.node.reports(RECENT).await);
        if crowded.is_empty() {
            return Ok(false);
        }
        let mut groups = Vec::new();
        for group in self.node.led_groups() {
            let members = read::members(&*group.replica.view()).map_err(unreadable)?;
            if members
                .iter()
                .any(|one| crowded.contains(&NodeId(one.node)))
            {
                groups.push(group);
            }
        }
        // A data directory that is full of contents that cannot move would otherwise get a pack for
        // each new object, and gain nothing.
        let per_shard = self.space.lock().contents.small / VShard::COUNT as u64;
        let pass = Pass::over(&groups, (per_shard / 8).min(self.small_pack_bytes() / 4))
            .map_err(unreadable)?;
        let mut passes = self.small_objects.lock();
        if !groups.is_empty() && pass.applied != passes.fruitless {
            passes.current = Some(pass);
        }
        Ok(passes.current.is_some())
    }

    fn end_step(&self, had_work: bool) {
        let mut passes = self.small_objects.lock();
        let ended = passes.current.take_if(|pass| {
            pass.has_moved |= had_work;
            pass.shards.is_empty()
        });
        let Some(pass) = ended else {
            return;
        };
        let (rest, fruitless) = if pass.has_moved {
            (PAUSE, Vec::new())
        } else {
            let rest = pass.began.elapsed() * REST_PER_PASS;
            (rest.max(PAUSE), pass.applied)
        };
        (passes.not_before, passes.fruitless) = (Some(clock::now() + rest), fruitless);
    }

    /// Returns whether it wrote a pack.
    async fn move_shard(
        &self,
        vshard: VShard,
        min_bytes: u64,
        is_urgent: bool,
    ) -> Result<bool, KvError> {
        let group = self.node.group_of(vshard)?;
        if !group.leads() || group.has_unreadable_rows() {
            return Ok(false);
        }
        let (view, min_len) = (group.replica.view(), self.node.min_packed_len());
        let one_pack = self.small_pack_bytes();
        let scanned = task::blocking(move || {
            read::packing(&*view, vshard)?.map_or(Ok(Vec::new()), |_| {
                older_half(read::movable_inlines(&*view, vshard, min_len), one_pack)
            })
        });
        let mut rows = scanned.await.map_err(unreadable)?;
        let bytes: u64 = rows.iter().map(|row| u64::from(row.content.len)).sum();
        if bytes < min_bytes {
            return Ok(false);
        }
        // Backups and most clients read in the order of the keys.
        rows.sort_by(|one, other| one.key.cmp(&other.key));
        self.pack_inline(&group, vshard, &rows, is_urgent).await
    }

    fn small_pack_bytes(&self) -> u64 {
        self.node.limits.pack_bytes.min(MAX_PACK_BYTES)
    }

    /// Moves these contents to packs, except for those that have changed or cannot be read. Returns
    /// whether it wrote a pack.
    pub(super) async fn pack_inline(
        &self,
        group: &Group,
        vshard: VShard,
        mut rows: &[InlineRow],
        is_urgent: bool,
    ) -> Result<bool, KvError> {
        let mut has_written = false;
        while !rows.is_empty() {
            let (space, mut bytes) = (self.node.space(FRESH).await?, 0);
            // A smaller pack may free the space that the rest needs.
            let mut limit = self.small_pack_bytes();
            while limit > 1 && !space.can_pack_small(limit, is_urgent) {
                limit /= 2;
            }
            let fitting = rows.iter().take(PackTrailer::MAX_RUNS).take_while(|row| {
                bytes += u64::from(row.content.len);
                bytes <= limit
            });
            let (batch, rest) = rows.split_at(fitting.count().max(1));
            has_written |= self.write_inline(group, vshard, batch, is_urgent).await?;
            rows = rest;
        }
        Ok(has_written)
    }

    async fn write_inline(
        &self,
        group: &Group,
        vshard: VShard,
        rows: &[InlineRow],
        is_urgent: bool,
    ) -> Result<bool, KvError> {
        let found = read_contents(group, rows).await?;
        if found.is_empty() {
            return Ok(false);
        }
        let incarnation = read::incarnation(&*group.replica.view()).map_err(unreadable)?;
        let run_of = |row: &InlineRow| {
            read::run_of_inline(vshard, incarnation.unwrap_or(1), &row.content).map_err(malformed)
        };
        let (rows, contents): (Vec<&InlineRow>, Vec<Bytes>) = found.into_iter().unzip();
        let runs = rows.iter().map(|row| run_of(row));
        let runs = runs.collect::<Result<Vec<ChunkRun>, _>>()?;
        let len = runs.iter().map(|run| run.len).sum();

        let (writing, request) = (self.begin_writing(), PackRequest::for_small(len, is_urgent));
        let content = stream::iter(contents).map(Ok).boxed();
        let written = self.write_sealed(group, &writing, &runs, content, request);
        let (pack, mut end) = (written.await?, 0);
        let attached = rows.iter().zip(&runs).map(|(row, run)| {
            end += run.len;
            inline_run(row, run, end - run.len)
        });
        attach_inline(group, vshard, pack, attached.collect()).await?;
        self.counters.packed.fetch_add(len, Ordering::Relaxed);
        Ok(true)
    }
}

/// The rows whose content is still there, each with that content.
async fn read_contents<'a>(
    group: &Group,
    rows: &'a [InlineRow],
) -> Result<Vec<(&'a InlineRow, Bytes)>, KvError> {
    let mut found = Vec::new();
    for some in rows.chunks(CONCURRENT_READS) {
        let reads = some.iter().map(|InlineRow { content, .. }| async {
            let payload = payload_of_row(content).map_err(malformed)?;
            get::inline(group, payload, content.offset, content.len, content.crc64).await
        });
        for (row, read) in some.iter().zip(join_all(reads).await) {
            match read {
                Ok(bytes) => found.push((row, bytes)),
                // It was deleted since the scan, or its damage has been reported.
                Err(ReadItemError::Absent(_) | ReadItemError::Other(KvError::Damaged(_))) => {}
                Err(ReadItemError::Other(error)) => return Err(error),
            }
        }
        task::yield_now().await;
    }
    Ok(found)
}

pub(super) fn inline_run(row: &InlineRow, run: &ChunkRun, offset: u64) -> InlineRun {
    InlineRun {
        row: row.key.clone(),
        content: Some(row.content),
        run: Some(run.to_row()),
        offset,
    }
}

pub(super) async fn attach_inline(
    group: &Group,
    vshard: VShard,
    pack: PackId,
    runs: Vec<InlineRun>,
) -> Result<(), KvError> {
    for some in runs.chunks(8 * MAX_ATTACHED) {
        let entries = some.chunks(MAX_ATTACHED).map(|runs| {
            let attach = AttachInline {
                vshard: vshard.0.into(),
                pack: Some(pack.to_row()),
                runs: runs.to_vec(),
            };
            commit(group, command::pack(What::AttachInline(attach)))
        });
        try_join_all(entries).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use minikv_proto::row;

    use super::*;

    fn selected(indexes: impl Iterator<Item = u64>, min_bytes: u64) -> Vec<u64> {
        let rows = indexes.map(|index| {
            let content = row::Payload {
                index,
                len: 100,
                ..row::Payload::default()
            };
            let key = Bytes::from_static(&[0; 1024]);
            Ok(InlineRow { key, content })
        });
        let rows = older_half(rows, min_bytes).unwrap();
        rows.iter().map(|row| row.content.index).collect()
    }

    #[test]
    fn older_half_is_selected_unless_that_makes_a_tiny_pack() {
        let indexes = || [5, 1, 6, 3, 2, 4].into_iter();
        assert_eq!(selected(indexes(), 0), [1, 2, 3]);
        assert_eq!(selected(indexes(), 450), [1, 2, 3, 4, 5]);
        assert_eq!(selected(indexes(), 10_000).len(), 6);
    }

    #[test]
    fn selection_from_a_large_shard_is_bounded_and_has_the_oldest_rows() {
        let found = selected((0..100_000).rev(), 0);
        assert!((7_000..8_192).contains(&found.len()), "{}", found.len());
        assert!(found.iter().copied().eq(0..found.len() as u64));
    }
}
