//! The scrubber repeatedly reads everything on this node's disk that may still be needed, and
//! triggers repair of any damage.
//!
//! ```text
//!   what it reads                                                    what happens to damage
//!   rows of each group, then the location index: both copies         rewritten from the other copy (`mirror_repair`);
//!                                                                    in both copies: a snapshot from a peer (`repair::member`)
//!   entries of each group's log that are not purged yet              a checkpoint is made, and the log purges them
//!   every payload and frame that has a location                      fetched from a peer and rewritten (`repair::copies`)
//! ```
//! Without the scrubber, copies that are never read would decay one by one, and the loss would be
//! noticed only when the last copy is gone. One pass takes `Limits::scrub_every`.
//!
//! Always true:
//! * the scrubber only reads and reports. It reads from the device, bypassing the page cache;
//! * its progress is stored on disk (the `scrub` file, in two copies), so that even a node that
//!   restarts daily finishes a pass;
//! * it reads about `STEP_BYTES` at a time, and no faster than `scrub_pace` allows.
//!
//! Elsewhere: every startup reads the small files (`identity`, `boot`, `boots`) and repairs them
//! from their mirror copies.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_base::env::disk::Disk;
use minikv_base::env::task;
use minikv_base::ids::GroupId;
use minikv_base::jobs::Job;
use minikv_base::types::KvError;
use minikv_cluster::group::{Group, checkpoint};
use minikv_cluster::store::ReadItemError;
use minikv_storage::engine::damage::DamagedFile;
use minikv_storage::engine::location_key::LocationKey;
use minikv_storage::engine::repair::ScrubPosition;
use minikv_storage::engine::{Engine, EngineError, unreadable};
use minikv_storage::log::LogItem;
use parking_lot::Mutex;
use prost::Message;

use super::scrub_pace;
use crate::Node;
use minikv_storage::mirrored_file::{MirroredFile, MirroredRead};

const STEP_BYTES: u64 = 1 << 20;
/// Items per lookup in the location index.
const ITEMS_PER_PAGE: usize = 64;
/// Progress is saved once a minute, or `SAVES_PER_PERIOD` times per scrub period if that is less
/// often.
const MIN_SAVE_INTERVAL: Duration = Duration::from_secs(60);
const SAVES_PER_PERIOD: u32 = 200;
/// Delay after a read that fails temporarily.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of damaged items that a pass lists.
const MAX_NAMED: usize = 10_000;

const FORMAT: u32 = 1;
const MAGIC: [u8; 8] = *b"minikvSB";

/// Scrubber statistics since startup.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ScrubCounts {
    /// Bytes read, counting both copies of an SSTable.
    pub bytes: u64,
    /// Finished passes.
    pub passes: u64,
    /// Damaged files, entries and items that it found.
    pub found: u64,
    /// Payloads and frames that were repaired from another replica, regardless of how the damage
    /// was found.
    pub repaired: u64,
    /// When the last pass ended, by the wall clock; 0: none ended.
    pub last_pass_ms: u64,
}

/// A damaged file, entry or item found by a pass.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum ScrubFinding {
    /// A file of a group's rows, or of the location index (`None`).
    File(Option<GroupId>, String),
    /// An entry of a group's log.
    Entry(GroupId, u64),
    Item(LogItem),
}

/// The progress of a pass. Also the body of the `scrub` file.
#[derive(Clone, PartialEq, Message)]
struct Progress {
    /// When the pass began, by the wall clock.
    #[prost(uint64, tag = "1")]
    began_ms: u64,
    /// Bytes read.
    #[prost(uint64, tag = "2")]
    done: u64,
    /// The current part. The parts are: each group's rows, the location index, each group's
    /// entries, items.
    #[prost(uint32, tag = "3")]
    part: u32,
    /// The next entry.
    #[prost(uint64, tag = "4")]
    entry: u64,
    /// The last item, as its key in the location index.
    #[prost(bytes = "vec", tag = "5")]
    item: Vec<u8>,
    /// When the last pass ended, by the wall clock.
    #[prost(uint64, tag = "6")]
    last_pass_ms: u64,
    /// The group count that `part` is based on. 0: the current count.
    #[prost(uint32, tag = "7")]
    groups: u32,
}

impl Progress {
    /// Part numbers depend on the number of groups. When a group is added or removed, the pass goes
    /// back to the first part of the same kind, so some data is read twice and none is skipped.
    fn follow_groups(&mut self, count: u32) {
        let before = match self.groups {
            0 => count,
            groups => groups,
        };
        self.groups = count;
        if before == count {
            return;
        }
        let is_of_entries = self.part > before && self.part <= 2 * before;
        self.part = match self.part {
            part if part < before => 0,
            part if part == before => count,
            _ if is_of_entries => count + 1,
            part => part - 2 * before + 2 * count,
        };
        if is_of_entries {
            self.entry = 0;
        }
    }
}

struct Pass {
    progress: Progress,
    /// When this process resumed the pass, and the pass's age at that time.
    continued: (Instant, Duration),
    /// The position within the SSTables. It is not saved, because a store has few SSTables and they
    /// change.
    run: ScrubPosition,
    saved: Instant,
    /// The approximate total in bytes.
    total: u64,
    steps: u64,
    found: u64,
    /// The damage found, with reasons; at most `MAX_NAMED`.
    damaged: BTreeMap<ScrubFinding, String>,
    /// Whether this pass has read everything. The next pass begins when the period is over.
    is_over: bool,
}

#[derive(Default)]
pub(crate) struct Scrubber {
    pass: tokio::sync::Mutex<Option<Pass>>,
    counts: Mutex<ScrubCounts>,
    read: AtomicU64,
}

fn file_in(dir: &Path) -> MirroredFile {
    MirroredFile::new(dir, "scrub", MAGIC)
}

/// The progress saved by the previous run. `None` if it is absent or unreadable, which starts a new
/// pass.
fn saved_progress(disk: &dyn Disk, dir: &Path) -> Option<Progress> {
    let Ok(MirroredRead::Intact { bodies, .. }) = file_in(dir).read(disk) else {
        return None;
    };
    let read = bodies
        .into_iter()
        .filter_map(|body| Progress::decode(body.bytes).ok());
    read.max_by_key(|progress| (progress.began_ms, progress.done))
}

impl Pass {
    fn begin(saved: Option<Progress>, period: Duration) -> Pass {
        let (now, wall) = (clock::now(), clock::wall_ms());
        let mut progress = saved.unwrap_or_default();
        let age = Duration::from_millis(wall.saturating_sub(progress.began_ms));
        // A start time in the future means that the wall clock was set back.
        if progress.began_ms == 0 || progress.began_ms > wall || age > 2 * period {
            progress.began_ms = wall;
        }
        let age = Duration::from_millis(wall - progress.began_ms);
        Pass {
            progress,
            continued: (now, age),
            run: ScrubPosition::default(),
            saved: now,
            total: 0,
            steps: 0,
            found: 0,
            damaged: BTreeMap::new(),
            is_over: false,
        }
    }

    fn elapsed(&self) -> Duration {
        let (at, age) = self.continued;
        age + (clock::now() - at)
    }

    fn name(&mut self, damaged: ScrubFinding, what: impl Into<String>) {
        if self.damaged.len() < MAX_NAMED {
            self.damaged.entry(damaged).or_insert_with(|| what.into());
        }
    }
}

impl Node {
    pub fn scrub_counts(&self) -> ScrubCounts {
        ScrubCounts {
            bytes: self.scrubber.read.load(Ordering::Relaxed),
            repaired: self.store.damage.items_repaired(),
            ..*self.scrubber.counts.lock()
        }
    }

    /// Reads everything once and lists the damage. Repairs have started by the time this returns.
    /// It sleeps as long as it reads, so that requests get the disk at least half of the time.
    /// `progress` receives the bytes read and the approximate total.
    pub(crate) async fn scrub_now(
        &self,
        progress: impl Fn(u64, u64),
    ) -> Result<BTreeMap<ScrubFinding, String>, KvError> {
        let mut pass = Pass::begin(None, self.options.limits.scrub_every);
        let total = self.scrub_total();
        loop {
            let began = clock::now();
            let Some(read) = self.scrub_step(&mut pass).await? else {
                break;
            };
            pass.progress.done += read;
            progress(pass.progress.done, total.max(pass.progress.done));
            match read {
                0 => task::yield_now().await,
                _ => clock::sleep(clock::now() - began).await,
            }
        }
        self.end_pass(&pass);
        Ok(pass.damaged)
    }

    /// Does one step of the current pass. Returns the wait before the next one.
    pub(crate) async fn scrub_turn(&self) -> Result<Duration, KvError> {
        let period = self.options.limits.scrub_every;
        let mut slot = self.scrubber.pass.lock().await;
        let pass = slot.get_or_insert_with(|| {
            let saved = saved_progress(&*self.env.disk, &self.options.data_dir);
            if let Some(saved) = &saved {
                self.scrubber.counts.lock().last_pass_ms = saved.last_pass_ms;
            }
            Pass::begin(saved, period)
        });
        if pass.is_over {
            let rest = scrub_pace::rest(period, pass.elapsed());
            if !rest.is_zero() {
                return Ok(rest);
            }
            *pass = Pass::begin(None, period);
        }
        if pass.steps.is_multiple_of(256) {
            pass.total = self.scrub_total();
        }
        pass.steps += 1;
        let wait = match self.scrub_step(pass).await? {
            Some(step) => {
                pass.progress.done += step;
                pass.progress.last_pass_ms = self.scrubber.counts.lock().last_pass_ms;
                if clock::now() - pass.saved >= MIN_SAVE_INTERVAL.max(period / SAVES_PER_PERIOD) {
                    self.save_progress(pass).await;
                }
                let done = pass.progress.done;
                scrub_pace::wait(period, pass.elapsed(), done, pass.total, step)
            }
            None => {
                self.end_pass(pass);
                pass.is_over = true;
                pass.progress = Progress {
                    last_pass_ms: self.scrubber.counts.lock().last_pass_ms,
                    ..Progress::default()
                };
                self.save_progress(pass).await;
                Duration::ZERO
            }
        };
        Ok(wait)
    }

    async fn save_progress(&self, pass: &mut Pass) {
        pass.saved = clock::now();
        let (disk, file) = (self.env.disk.clone(), file_in(&self.options.data_dir));
        let body = pass.progress.encode_to_vec();
        let write = async move { file.write(&*disk, FORMAT, &body).await };
        let written = task::spawn_thread("scrub", write).await;
        if let Err(error) = written.map_err(io::Error::other).flatten() {
            tracing::debug!(%error, "failed to save scrub progress");
        }
    }

    /// The approximate number of bytes that one pass reads.
    fn scrub_total(&self) -> u64 {
        let metrics = self.metrics();
        let runs = self.router.groups.all();
        let runs = runs.map(|group| group.replica.engine.durable().bytes);
        let runs = runs.sum::<u64>() + self.store.locations.store().set().bytes();
        metrics.log_live_bytes + 2 * runs
    }

    fn end_pass(&self, pass: &Pass) {
        let lost = self.has_unreadable_rows();
        let whole = |group: Arc<Group>| self.log.group_damage(group.id).is_whole();
        if pass.found == 0 && !lost && self.router.groups.all().all(whole) {
            self.store.note_all_intact();
        }
        // Request a search, because the pass cannot detect referenced data that never got a
        // location on this node.
        let groups = self.router.groups.data();
        groups.for_each(|group| group.replica.repair_queue.push_everything());
        let mut counts = self.scrubber.counts.lock();
        counts.passes += 1;
        counts.last_pass_ms = clock::wall_ms();
        tracing::info!(found = pass.found, "scrub pass finished");
    }

    fn count_damage(&self, pass: &mut Pass, count: u64) {
        pass.found += count;
        self.scrubber.counts.lock().found += count;
    }

    /// Returns the bytes that the step read. `None`: the pass is over.
    async fn scrub_step(&self, pass: &mut Pass) -> Result<Option<u64>, KvError> {
        let groups: Vec<GroupId> = self.router.groups.all().map(|group| group.id).collect();
        let (before, count) = (pass.progress.part, groups.len());
        pass.progress.follow_groups(count as u32);
        if pass.progress.part != before {
            pass.run = ScrubPosition::default();
        }
        let part = pass.progress.part as usize;
        let step = if part < count {
            self.scrub_rows(pass, Some(groups[part])).await
        } else if part == count {
            self.scrub_rows(pass, None).await
        } else if part <= 2 * count {
            self.scrub_entries(pass, groups[part - count - 1]).await?
        } else if part == 2 * count + 1 {
            self.scrub_items(pass).await?
        } else {
            return Ok(None);
        };
        let read = step.unwrap_or_else(|| {
            pass.progress.part += 1;
            pass.progress.entry = 0;
            pass.progress.item.clear();
            pass.run = ScrubPosition::default();
            0
        });
        self.scrubber.read.fetch_add(read, Ordering::Relaxed);
        Ok(Some(read))
    }

    /// Reads rows of a group, or of the location index (`None`). Returns `None` at the end.
    async fn scrub_rows(&self, pass: &mut Pass, group: Option<GroupId>) -> Option<u64> {
        let engine = group
            .and_then(|group| self.router.groups.get(group).ok())
            .map(|group| group.replica.engine.clone());
        let locations = self.store.locations.clone();
        let damage = move |engine: &Option<Arc<dyn Engine>>| match engine {
            Some(engine) => engine.damage(),
            None => locations.damage(),
        };
        let (before, locations) = (damage(&engine), self.store.locations.clone());
        let (mut run, looked_at) = (pass.run, engine.clone());
        let (read, run) = task::blocking(move || {
            let mut read = None;
            while read.unwrap_or(0) < STEP_BYTES {
                let block = match &looked_at {
                    Some(engine) => engine.scrub_next(&mut run),
                    None => locations.scrub_next(&mut run),
                };
                match block {
                    Some(bytes) => read = Some(read.unwrap_or(0) + 2 * bytes),
                    None => break,
                }
            }
            (read, run)
        })
        .await;
        pass.run = run;
        let is_new = |bad: &&DamagedFile| !before.iter().any(|known| known.file == bad.file);
        let damaged = damage(&engine);
        let new = damaged.iter().filter(is_new).count();
        for bad in damaged {
            pass.name(ScrubFinding::File(group, bad.file), bad.what);
        }
        self.count_damage(pass, new as u64);
        read
    }

    async fn scrub_entries(&self, pass: &mut Pass, group: GroupId) -> Result<Option<u64>, KvError> {
        let from = pass.progress.entry;
        let seen = self.log.scrub_entries(group, from, STEP_BYTES / 4).await;
        let Some(next) = seen.next else {
            return Ok(None);
        };
        pass.progress.entry = next;
        if let Some(worst) = seen.damaged.last() {
            let damaged = &seen.damaged;
            tracing::error!(%group, ?damaged, "log entries are damaged");
            self.count_damage(pass, damaged.len() as u64);
            for index in damaged {
                pass.name(ScrubFinding::Entry(group, *index), "checksum mismatch");
            }
            let group = self.router.groups.get(group)?;
            if let Err(error) = checkpoint::purge_damaged(&group, *worst).await {
                tracing::warn!(group = %group.id, %error, "failed to purge the damaged entries; they stay in the log for now");
            }
        }
        Ok(Some(seen.bytes))
    }

    async fn scrub_items(&self, pass: &mut Pass) -> Result<Option<u64>, KvError> {
        let after = match pass.progress.item.is_empty() {
            true => None,
            false => LocationKey::read(&pass.progress.item)
                .and_then(|key| key.item())
                .ok(),
        };
        let items = match self.store.locations.items(after.as_ref(), ITEMS_PER_PAGE) {
            // These items are unreadable. The damaged SSTable is already on the damage list.
            Err(EngineError::Damaged { .. }) => return Ok(None),
            items => items.map_err(unreadable)?,
        };
        if items.is_empty() {
            return Ok(None);
        }
        let mut read = 0;
        for item in items {
            read += minikv_base::planted!(
                "scrubber-believes-without-looking",
                1,
                self.scrub_item(pass, item).await
            );
            pass.progress.item = LocationKey::of(&item).bytes().to_vec();
            if read >= STEP_BYTES {
                break;
            }
        }
        Ok(Some(read))
    }

    async fn scrub_item(&self, pass: &mut Pass, item: LogItem) -> u64 {
        match self.store.scrub_item(item).await {
            Ok(bytes) => {
                self.store.damage.note_intact(item);
                bytes.len() as u64
            }
            Err(ReadItemError::Other(KvError::Damaged(what))) => {
                self.count_damage(pass, 1);
                // A lost segment is reported once, not with each of its items.
                if !matches!(self.store.locate(&item), Ok(Some((_, Some(_))))) {
                    pass.name(ScrubFinding::Item(item), what);
                }
                if let Ok(group) = self.router.groups.get(item.group()) {
                    group.replica.repair_queue.push_damaged_item(item);
                }
                0
            }
            // The item was dropped or moved concurrently, or the node is stopping.
            Err(_) => 0,
        }
    }
}

/// Scrubs for as long as the node runs.
pub(crate) async fn run(node: std::sync::Weak<Node>, job: Job) {
    loop {
        let Some(node) = node.upgrade() else { return };
        let wait = job.report(node.scrub_turn().await).unwrap_or(RETRY_DELAY);
        drop(node);
        clock::sleep(wait).await;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// The bytes of docs/internals/formats/data-dir.md: a pass continues after an upgrade.
    #[test]
    fn version_1_progress_is_written_and_read_byte_for_byte() {
        let progress = Progress {
            began_ms: 1_793_491_200_000,
            done: 5 << 30,
            part: 19,
            entry: 0,
            item: vec![1, 0, 2],
            last_pass_ms: 1_792_281_600_000,
            groups: 0,
        };
        let bytes = file_in(Path::new("/data")).encode(FORMAT, &progress.encode_to_vec());
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, GOLDEN);
        let body = file_in(Path::new("/data")).decode(&bytes).unwrap();
        assert_eq!(Progress::decode(body.bytes).unwrap(), progress);
    }

    /// A group leaves the node during a pass. Everything not yet read is still read in that pass.
    #[test]
    fn removing_a_group_skips_nothing_else_in_the_pass() {
        // With 3 groups: rows 0 to 2, location index 3, entries 4 to 6, items 7, end 8.
        let after = |part| {
            let mut progress = Progress {
                part,
                groups: 3,
                ..Progress::default()
            };
            progress.follow_groups(2);
            (progress.part, progress.groups)
        };
        // With 2 groups: rows 0 and 1, location index 2, entries 3 and 4, items 5, end 6.
        let expected = [0, 0, 0, 2, 3, 3, 3, 5, 6];
        for (part, expected) in (0..).zip(expected) {
            assert_eq!(after(part), (expected, 2), "part {part}");
        }
    }

    const GOLDEN: &str = "6d696e696b765342000000010000001b0880d09fa3993410808080801418132a030100023080c0bbe2943449d520b1";
}
