//! What an unfinished manifest records so that the next run can resume, and how much a run may lose.
//!
//! A pack has no headers, and a large object has many packs before its page is written. Until then,
//! the unfinished manifest lists the items of each pack.
//!
//! Always true:
//! * a run carries the progress of earlier runs forward until it has finished the same space, so
//!   any number of interruptions loses nothing that was recorded;
//! * a full backup resumes only from other full backups.

use std::collections::BTreeSet;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use minikv_proto::backup::Page;
use prost::Message;
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};
use serde::{Deserialize, Serialize};

use super::destination::{Files, damaged};
use super::manifest::{Manifest, PageFile};
use minikv_client::exit::Failure;

pub(crate) const MIN_PACK_BYTES: u64 = 1 << 20;
pub const MAX_PACK_BYTES: u64 = 16 << 20;
/// Reading or writing a pack should take no longer, because an interruption loses it.
pub(crate) const PACK_TIME: Duration = Duration::from_secs(10);
/// About what a file takes in a compressed manifest.
const BYTES_PER_FILE: usize = 64;
/// Recording progress adds at most this fraction to the bytes written.
const DATA_PER_MANIFEST_BYTE: u64 = 16;
/// Heartbeats write about this much per minute, within the limits below.
const HEARTBEAT_BYTES_PER_MINUTE: u64 = 16 << 20;
const MIN_HEARTBEAT_SECONDS: u64 = 60;
/// On a slow disk, heartbeats renew the hold, which lasts five minutes. After 15 minutes without one,
/// `prune` considers the backup dead.
const MAX_HEARTBEAT_SECONDS: u64 = 180;

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ResumeState {
    full: bool,
    process: Option<ProcessId>,
    /// The pages of earlier runs, oldest first.
    pub pages: Vec<PageFile>,
    /// The packs that no page lists yet.
    pub packs: Vec<PackIndex>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct PackIndex {
    pub group: u32,
    pub space: u16,
    pub file: String,
    /// A page without rows, in Base64.
    page: String,
}

#[derive(Clone, Serialize, Deserialize)]
struct ProcessId {
    /// The boot and the namespace within which `pid` has a meaning.
    scope: String,
    pid: u32,
}

impl PackIndex {
    pub fn new(group: u32, space: u16, file: String, page: &Page) -> PackIndex {
        PackIndex {
            group,
            space,
            file,
            page: BASE64.encode(page.encode_to_vec()),
        }
    }

    pub fn page(&self) -> Result<Page, Failure> {
        let bytes = BASE64.decode(&self.page).ok();
        let page = bytes.and_then(|bytes| super::page::decode(bytes.into()));
        page.ok_or_else(|| damaged(&self.file, "has an invalid index, and is copied again"))
    }
}

impl ProcessId {
    /// `None` without Linux's `/proc`.
    fn own() -> Option<ProcessId> {
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        let namespace = std::fs::read_link("/proc/self/ns/pid").ok()?;
        Some(ProcessId {
            scope: format!("{} {}", boot.trim(), namespace.display()),
            pid: std::process::id(),
        })
    }

    /// False for a process of another machine or container.
    fn has_ended(&self) -> bool {
        let pid = i32::try_from(self.pid).ok().and_then(Pid::from_raw);
        ProcessId::own().is_some_and(|own| own.scope == self.scope)
            && pid.is_some_and(|pid| test_kill_process(pid) == Err(Errno::SRCH))
    }
}

/// Whether the run that wrote this unfinished manifest has certainly ended.
pub fn has_ended(run: &Manifest) -> bool {
    let process = run.resume.process.as_ref();
    run.alive_ms == 0 || process.is_some_and(ProcessId::has_ended)
}

impl ResumeState {
    pub fn new(full: bool) -> ResumeState {
        ResumeState {
            full,
            process: ProcessId::own(),
            ..ResumeState::default()
        }
    }

    pub fn is_empty(&self) -> bool {
        self.process.is_none() && self.pages.is_empty() && self.packs.is_empty() && !self.full
    }

    /// Whether the unfinished run has progress that this one may use.
    pub(crate) fn can_inherit(&self, run: &Manifest) -> bool {
        let count = run.pages.len() + run.resume.pages.len() + run.resume.packs.len();
        count > 0 && (run.resume.full || !self.full)
    }

    /// Takes over those files of `runs`, oldest first, that exist and are not among the pages of the
    /// last finished backup.
    pub fn inherit(&mut self, runs: Vec<Manifest>, finished: &[PageFile], files: &Files) {
        let mut seen: BTreeSet<String> = finished.iter().map(|page| page.file.clone()).collect();
        let mut is_new = |file: &String| files.contains_key(file) && seen.insert(file.clone());
        for run in runs {
            let pages = run.resume.pages.into_iter().chain(run.pages);
            self.pages.extend(pages.filter(|page| is_new(&page.file)));
            let packs = run.resume.packs.into_iter();
            self.packs.extend(packs.filter(|pack| is_new(&pack.file)));
        }
    }

    pub(crate) fn finish_page(&mut self, page: &PageFile) {
        self.packs
            .retain(|index| page.packs.iter().all(|(file, _)| *file != index.file));
    }

    pub(crate) fn finish_space(&mut self, group: u32, space: u16) {
        self.pages
            .retain(|page| (page.group, page.space) != (group, space));
        self.packs
            .retain(|pack| (pack.group, pack.space) != (group, space));
    }
}

/// How many bytes the destination takes in `PACK_TIME`, judging by one write.
pub(crate) fn writable_in_time(len: u64, took: Duration) -> u64 {
    (len as f64 * PACK_TIME.as_secs_f64() / took.as_secs_f64().max(0.001)) as u64
}

/// The size at which a pack is written. Packs start small, so that those in progress together hold
/// no more than the run has already written.
pub(crate) fn pack_target(written: u64, parallel: usize, writable_in_time: u64) -> u64 {
    (written / parallel as u64)
        .min(writable_in_time)
        .clamp(MIN_PACK_BYTES, MAX_PACK_BYTES)
}

/// About how long this unfinished manifest's file is.
pub(crate) fn estimated_len(run: &Manifest) -> u64 {
    let pages = run.pages.iter().chain(&run.resume.pages);
    let files: usize = pages.map(|page| 1 + page.packs.len()).sum();
    let indexes: usize = run.resume.packs.iter().map(|pack| pack.page.len()).sum();
    (files * BYTES_PER_FILE + indexes) as u64
}

/// After how many more bytes an unfinished manifest of this length is worth writing again.
pub(crate) fn save_interval(len: u64, pack_target: u64) -> u64 {
    (len * DATA_PER_MANIFEST_BYTE).max(pack_target / 2)
}

/// How long after a write it is written again anyway, to show that the backup is running. A slow
/// write shortens the pause, so that the next one ends while the hold lasts.
pub(crate) fn heartbeat_pause(len: u64, write_time: Duration) -> Duration {
    let seconds = (len * 60 / HEARTBEAT_BYTES_PER_MINUTE).min(MAX_HEARTBEAT_SECONDS);
    let seconds = seconds.saturating_sub(write_time.as_secs());
    Duration::from_secs(seconds.max(MIN_HEARTBEAT_SECONDS))
}

#[cfg(test)]
mod tests {
    use minikv_admin::backups::BackedUpStore;

    use super::*;

    fn run(full: bool, packs: &[&str]) -> Manifest {
        let mut run = Manifest::new(BackedUpStore {
            cluster: String::new(),
            cluster_version: 1,
            floor_ms: None,
            ancestors: Vec::new(),
            groups: Vec::new(),
            keyring: None,
        });
        run.resume = ResumeState::new(full);
        for file in packs {
            let index = PackIndex::new(1, 7, (*file).to_owned(), &Page::default());
            run.resume.packs.push(index);
        }
        run
    }

    #[test]
    fn golden_unfinished_manifest_stays_readable() {
        let golden = include_str!("golden/unfinished.json");
        let run: Manifest = serde_json::from_str(golden).unwrap();
        let expected: serde_json::Value = serde_json::from_str(golden).unwrap();
        assert_eq!(
            serde_json::to_value(&run.resume).unwrap(),
            expected["resume"]
        );
        let index = &run.resume.packs[0];
        let page = index.page().unwrap();
        assert_eq!((&page.packs[0].file, page.packs[0].len), (&index.file, 15));
        let item = &page.items[0];
        assert_eq!(&item.name[..], b"frame");
        assert_eq!(
            (item.stamp, item.offset, item.len, item.crc64),
            (7, 5, 10, 9)
        );
    }

    #[test]
    fn full_backup_resumes_only_from_full_backups() {
        let (full, incremental) = (ResumeState::new(true), ResumeState::new(false));
        assert!(full.can_inherit(&run(true, &["a"])));
        assert!(!full.can_inherit(&run(false, &["a"])));
        assert!(incremental.can_inherit(&run(true, &["a"])));
        assert!(!incremental.can_inherit(&run(false, &[])));
    }

    #[test]
    fn existing_packs_are_carried_forward_once_until_their_space_is_finished() {
        let files = Files::from(["a", "b"].map(|file| (file.to_owned(), 1)));
        let runs = vec![run(false, &["a", "deleted"]), run(false, &["a", "b"])];
        let mut state = ResumeState::new(false);
        state.inherit(runs, &[], &files);
        state.finish_space(1, 8);
        let kept = state.packs.iter().map(|pack| pack.file.as_str());
        assert_eq!(Vec::from_iter(kept), ["a", "b"]);
        state.finish_space(1, 7);
        assert!(state.packs.is_empty());
    }

    #[test]
    fn running_process_or_one_of_another_machine_has_not_ended() {
        let mut run = run(false, &[]);
        assert!(!has_ended(&run));
        run.resume.process = Some(ProcessId {
            scope: "elsewhere".to_owned(),
            pid: i32::MAX as u32,
        });
        assert!(!has_ended(&run));
        run.alive_ms = 0;
        assert!(has_ended(&run));
    }

    #[test]
    fn heartbeats_become_rarer_as_the_manifest_grows_but_never_stop() {
        let pause = |mib: u64, took| heartbeat_pause(mib << 20, Duration::from_secs(took));
        let by_size = [0, 16, 32, 48, 800].map(|mib| pause(mib, 0).as_secs());
        assert_eq!(by_size, [60, 60, 120, 180, 180]);
        let by_write_time = [30, 200].map(|took| pause(800, took).as_secs());
        assert_eq!(by_write_time, [150, 60]);
    }

    #[test]
    fn packs_are_small_at_the_start_and_on_a_slow_link() {
        let at_50_kib = writable_in_time(MIN_PACK_BYTES, Duration::from_secs(20));
        let fast = writable_in_time(MIN_PACK_BYTES, Duration::ZERO);
        assert_eq!(pack_target(0, 6, fast), MIN_PACK_BYTES);
        assert_eq!(pack_target(1 << 30, 6, at_50_kib), MIN_PACK_BYTES);
        assert_eq!(pack_target(1 << 30, 6, fast), MAX_PACK_BYTES);
    }
}
