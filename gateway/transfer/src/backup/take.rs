//! Takes one backup, from fixing its point in time to writing its manifest.
//!
//! Always true:
//! * the backup writes an unfinished manifest before it reads earlier backups, and keeps it until
//!   the finished manifest exists. This keeps `prune` from deleting files that the backup needs,
//!   and lets the next backup resume where this one stopped;
//! * the backup is finished only if its rows match the groups' digests and every file that it
//!   references exists;
//! * archived files are not reused.
//!
//! All state belongs to the main thread. Work on the data itself runs on other threads.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::Either;
use futures::lock::Mutex;
use futures::{StreamExt, TryStreamExt, stream};
use indicatif::{BinaryBytes, ProgressBar, ProgressStyle};
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::task::race;
use minikv_base::env::task::{Outputs, read_ahead_unordered};
use minikv_base::ids::GroupId;
use minikv_node::backup::{HoldRenewal, spaces_of};
use minikv_service::tenancy::bandwidth::Bandwidth;

use super::catalog::BackupCatalog;
use super::destination::{BackupDestination, BackupStorage, Files, Listing, damaged, is_unusable};
use super::manifest::{self, DATA, FINISHED, Manifest, PageFile, UNFINISHED};
use super::pack_buffers::PackBuffers;
use super::resume::{self, MIN_PACK_BYTES, PACK_TIME, PackIndex, ResumeState};
use super::source::{BackupSource, check_store};
use super::space;
use minikv_client::CliClient;
use minikv_client::exit::{Failure, FailureKind};
use minikv_client::interrupt::until_stopped;
use minikv_client::output::Output;

/// Number of spaces copied concurrently.
pub(crate) const PARALLEL: usize = 6;
/// Maximum number of unfinished backups whose files are reused.
const MAX_RESUMED: usize = 3;
const GO_ON: &str = "run the same command again to resume";

pub struct FinishedBackup {
    pub manifest: Manifest,
    pub written: u64,
    pub paused_ms: u64,
    pub missing_key: Option<String>,
    /// How many of its files were archived before it finished.
    pub archived: usize,
}

impl FinishedBackup {
    /// Whether it has all data, and none of its files is known to be archived.
    pub fn is_restorable(&self) -> bool {
        self.manifest.lost() == 0 && self.archived == 0
    }
}

/// State shared by all spaces of a backup.
pub struct RunningBackup<'a> {
    pub source: BackupSource,
    pub destination: &'a BackupDestination,
    pub manifest: RefCell<Manifest>,
    pub output: Output,
    pub buffers: PackBuffers,
    /// Files that must not be reused.
    damaged_files: &'a BTreeSet<String>,
    files: Cell<u64>,
    written: Cell<u64>,
    archived: Cell<usize>,
    /// The bytes that the destination takes in `PACK_TIME`.
    writable_in_time: Cell<u64>,
    /// The value of `written` from which the unfinished manifest should be written again.
    next_save: Cell<u64>,
    /// When it is written again at the latest.
    next_heartbeat: Cell<Instant>,
    /// Held while the unfinished manifest is written.
    saving: Mutex<()>,
    bar: ProgressBar,
}

/// The existing contents of the destination.
pub struct EarlierBackups {
    /// Oldest first.
    pub pages: Vec<PageFile>,
    pub packs: Vec<PackIndex>,
    pub files: Files,
}

#[derive(Clone, Copy)]
pub struct BackupPlan<'a> {
    pub full: bool,
    /// Only a new destination is created.
    pub is_new: bool,
    /// The last backup that the server has recorded for the destination.
    pub recorded: Option<&'a str>,
}

pub async fn run(
    client: CliClient,
    bandwidth: Arc<Bandwidth>,
    destination: &BackupDestination,
    damaged_files: &BTreeSet<String>,
    plan: BackupPlan<'_>,
    output: Output,
) -> Result<FinishedBackup, Failure> {
    let source = BackupSource::begin(client, bandwidth).await?;
    let mut prepared = check_store(&source.begun.store);
    if prepared.is_ok() && plan.is_new {
        prepared = destination.create().await;
    }
    if let Err(failure) = prepared {
        source.end().await;
        return Err(failure);
    }
    let taking = RunningBackup {
        manifest: RefCell::new(Manifest::new(source.begun.store.clone())),
        source,
        destination,
        output,
        buffers: PackBuffers::default(),
        damaged_files,
        files: Cell::default(),
        written: Cell::default(),
        archived: Cell::default(),
        writable_in_time: Cell::new(u64::MAX),
        next_save: Cell::default(),
        next_heartbeat: Cell::new(clock::now()),
        saving: Mutex::new(()),
        bar: output.progress_bar(0),
    };
    taking.manifest.borrow_mut().resume = ResumeState::new(plan.full);
    let copied = until_stopped(taking.while_alive(plan), GO_ON).await;
    taking.bar.finish_and_clear();
    taking.source.end().await;
    let mut manifest = taking.manifest.into_inner();
    manifest.alive_ms = 0;
    if let Err(mut failure) = copied {
        if manifest.write(destination, UNFINISHED).await.is_ok() {
            failure.fix.get_or_insert_with(|| GO_ON.to_owned());
        }
        return Err(failure);
    }
    manifest.resume = ResumeState::default();
    manifest.pages.sort_by_key(|page| (page.group, page.space));
    let manifest = manifest.write(destination, FINISHED).await?;
    if let Err(failure) = manifest::set_newest(destination, &manifest.name).await {
        output.warn(&failure);
    }
    if let Err(failure) = destination
        .delete(&manifest::file(UNFINISHED, &manifest.name))
        .await
    {
        output.warn(&failure);
    }
    Ok(FinishedBackup {
        manifest,
        written: taking.written.get(),
        archived: taking.archived.get(),
        paused_ms: taking.source.begun.paused_ms,
        missing_key: taking.source.begun.missing_key.clone(),
    })
}

impl RunningBackup<'_> {
    async fn while_alive(&self, plan: BackupPlan<'_>) -> Result<(), Failure> {
        self.note_progress().await?;
        let renewal = HoldRenewal::default();
        let server = self.keep_hold(&renewal);
        let destination = self.send_heartbeats(&renewal);
        let copy = renewal.watch(Box::pin(self.copy(plan)));
        match race(copy, race(server, destination)).await {
            Either::Left(copied) => copied,
            Either::Right(Either::Left(why) | Either::Right(why)) => Err(why),
        }
    }

    async fn keep_hold(&self, renewal: &HoldRenewal) -> Failure {
        loop {
            renewal.due().await;
            if let Err(failure) = self.source.keep().await {
                return failure;
            }
        }
    }

    async fn send_heartbeats(&self, renewal: &HoldRenewal) -> Failure {
        loop {
            // Every save postpones it.
            while clock::now() < self.next_heartbeat.get() {
                clock::sleep_until(self.next_heartbeat.get()).await;
            }
            let write = Box::pin(self.note_progress());
            let written = match self.destination.storage() {
                // The copy may be waiting for this upload, which can outlast a hold on a slow link.
                // Unlike a disk, a bucket cannot hang, because its requests time out.
                BackupStorage::Bucket(_) => renewal.watch(write).await,
                BackupStorage::Dir(_) => write.await,
            };
            if let Err(failure) = written {
                return failure;
            }
            renewal.note_heartbeat();
        }
    }

    /// Records a pack that no page lists yet, so that the next run can use it if this one is killed.
    pub(crate) async fn note_pack(&self, index: PackIndex) -> Result<(), Failure> {
        self.manifest.borrow_mut().resume.packs.push(index);
        if self.written.get() < self.next_save.get() {
            return Ok(());
        }
        self.note_progress().await
    }

    /// Whether a pack of `len` bytes, which took this long to read, should be written now.
    pub(crate) fn is_pack_full(&self, len: u64, took: Duration) -> bool {
        len >= self.pack_target() || (len >= MIN_PACK_BYTES && took >= PACK_TIME)
    }

    fn pack_target(&self) -> u64 {
        resume::pack_target(self.written.get(), PARALLEL, self.writable_in_time.get())
    }

    async fn note_progress(&self) -> Result<(), Failure> {
        let len = resume::estimated_len(&self.manifest.borrow());
        let interval = resume::save_interval(len, self.pack_target());
        self.next_save.set(self.written.get() + interval);
        let _saving = self.saving.lock().await;
        let mut so_far = self.manifest.borrow().clone();
        so_far.alive_ms = clock::wall_ms();
        let began = clock::now();
        so_far.write(self.destination, UNFINISHED).await?;
        let pause = resume::heartbeat_pause(len, began.elapsed());
        self.next_heartbeat.set(clock::now() + pause);
        Ok(())
    }

    async fn copy(&self, plan: BackupPlan<'_>) -> Result<(), Failure> {
        let earlier = self.earlier(plan).await?;
        let groups = &self.source.begun.store.groups;
        let spaces = groups.iter().flat_map(|of| {
            let spaces = spaces_of(GroupId(of.group as u16), groups.len() as u16 - 1);
            spaces.into_iter().map(move |space| (of, space))
        });
        self.bar.set_length(spaces.clone().count() as u64);
        if let Ok(style) = ProgressStyle::with_template("{percent:>3} % {wide_bar} {msg} {eta}") {
            self.bar.set_style(style);
        }
        let copies = stream::iter(spaces).map(async |(of, space)| {
            let digest = space::copy(self, &earlier, of, space).await?;
            self.manifest
                .borrow_mut()
                .resume
                .finish_space(of.group, space);
            self.bar.inc(1);
            Ok::<_, Failure>((of.group, digest))
        });
        let digests: Vec<_> = read_ahead_unordered(copies, PARALLEL, Outputs::try_collect).await?;
        let there = self.destination.list(DATA).await?;
        // A heartbeat that is still being written would outlive the deletion of its manifest.
        let _saving = self.saving.lock().await;
        let manifest = self.manifest.borrow();
        let archived = manifest
            .files()
            .filter(|(file, _)| there.archived.contains(*file));
        self.archived.set(
            archived
                .map(|(file, _)| file)
                .collect::<BTreeSet<_>>()
                .len(),
        );
        let mut files = manifest.files();
        match files.find(|(file, len)| there.files.get(*file) != Some(len)) {
            Some((file, _)) => Err(damaged(file, "disappeared while the backup was running")),
            None => manifest.check_digests(&digests),
        }
    }

    /// Records this backup's position after all finished ones, and returns the newest of them.
    async fn find_previous(&self, recorded: Option<&str>) -> Result<Option<String>, Failure> {
        let mut names = manifest::names(self.destination, FINISHED).await?;
        let own = self.manifest.borrow().name.clone();
        let follows = names.iter().filter(|name| **name > own).cloned().collect();
        // Reading every manifest would slow down each backup of a destination that is never pruned.
        let known = names.iter().position(|name| Some(&**name) == recorded);
        names.drain(..known.unwrap_or(0));
        let mut backups = BackupCatalog::read(self.destination, names).await?.backups;
        let mut outlines = backups.iter().rev().flat_map(|backup| &backup.outline);
        let series = outlines.find_map(|outline| outline.series.clone());
        let mut manifest = self.manifest.borrow_mut();
        (manifest.follows, manifest.series) = (Some(follows), series.or(Some(own)));
        Ok(backups.pop().map(|backup| backup.name))
    }

    async fn in_archive_tier(&self, files: BTreeSet<String>) -> Result<Vec<String>, Failure> {
        let checks = stream::iter(files).map(|file| async move {
            let is_archived = self.destination.is_in_archive_tier(&file).await?;
            Ok::<_, Failure>(is_archived.then_some(file))
        });
        let found: Vec<_> = read_ahead_unordered(checks, PARALLEL, Outputs::try_collect).await?;
        Ok(found.into_iter().flatten().collect())
    }

    /// Loads the newest finished backup unless this one is `full`, and takes over the progress of the
    /// unfinished ones that began after it.
    async fn earlier(&self, plan: BackupPlan<'_>) -> Result<EarlierBackups, Failure> {
        let (newest, full) = (self.find_previous(plan.recorded).await?, plan.full);
        let mut pages = Vec::new();
        if let Some(name) = newest.as_ref().filter(|_| !full) {
            match Manifest::read(self.destination, FINISHED, name).await {
                Ok(earlier) => pages = earlier.pages,
                Err(failure) if is_unusable(&failure) => self.output.warn(&failure),
                Err(failure) => return Err(failure),
            }
        }
        let (runs, ended) = self.unfinished_runs(newest.as_ref()).await?;
        let Listing {
            mut files,
            mut archived,
            tiered,
        } = self.destination.list(DATA).await?;
        archived.extend(self.in_archive_tier(tiered).await?);
        let mut packs = pages.iter().flat_map(|page| &page.packs);
        if packs.any(|(file, _)| archived.contains(file)) {
            self.output.hint(
                "files of the last backup are archived, so their data is copied again",
                "exclude this destination from rules that archive objects",
            );
        }
        let is_usable =
            |file: &String| !self.damaged_files.contains(file) && !archived.contains(file);
        files.retain(|file, _| is_usable(file));
        pages.retain(|page| is_usable(&page.file));
        let mut state = ResumeState::new(full);
        state.inherit(runs, &pages, &files);
        pages.extend(state.pages.iter().cloned());
        let packs = state.packs.clone();
        self.manifest.borrow_mut().resume = state;
        // The manifest of a killed run would keep `prune` from freeing space. This run's replaces it.
        if !ended.is_empty() {
            self.note_progress().await?;
        }
        for name in ended {
            if let Err(failure) = self
                .destination
                .delete(&manifest::file(UNFINISHED, &name))
                .await
            {
                self.output.warn(&failure);
            }
        }
        Ok(EarlierBackups {
            pages,
            packs,
            files,
        })
    }

    /// The runs to resume from, oldest first, and the names of the runs that have ended.
    async fn unfinished_runs(
        &self,
        newest: Option<&String>,
    ) -> Result<(Vec<Manifest>, Vec<String>), Failure> {
        let mut begun = manifest::names(self.destination, UNFINISHED).await?;
        let own = self.manifest.borrow().name.clone();
        // A backup that is dated later than this one says nothing about when the runs began.
        let since = newest.filter(|name| **name < own);
        begun.retain(|name| Some(name) >= since && *name != own);
        let (mut runs, mut ended) = (Vec::new(), Vec::new());
        while runs.len() < MAX_RESUMED
            && let Some(name) = begun.pop()
        {
            let run = match Manifest::read(self.destination, UNFINISHED, &name).await {
                // Resuming only saves time.
                Err(failure)
                    if is_unusable(&failure) || failure.kind == FailureKind::DownloadsRefused =>
                {
                    self.output.warn(&failure);
                    continue;
                }
                read => read?,
            };
            let is_superseded = Some(&name) == newest;
            if resume::has_ended(&run) {
                ended.push(name);
            }
            if !is_superseded && self.manifest.borrow().resume.can_inherit(&run) {
                runs.insert(0, run);
            }
        }
        Ok((runs, ended))
    }

    /// Writes a new page or pack, and returns its path.
    pub async fn write(&self, kind: &str, bytes: Bytes) -> Result<String, Failure> {
        let number = self.files.replace(self.files.get() + 1);
        let file = format!("{DATA}/{}/{number}.{kind}", self.manifest.borrow().name);
        let (len, began) = (bytes.len() as u64, clock::now());
        let stored = self.destination.write(&file, bytes).await?;
        self.buffers.recycle(stored);
        self.written.update(|written| written + len);
        if len >= MIN_PACK_BYTES {
            let writable = resume::writable_in_time(len, began.elapsed());
            self.writable_in_time.set(writable);
        }
        let written = BinaryBytes(self.written.get());
        self.bar.set_message(format!("{written} written"));
        Ok(file)
    }
}
