//! Takes one backup, from fixing its point in time to writing its manifest.
//!
//! Always true:
//! * the backup writes an unfinished manifest before it reads earlier backups, and keeps it until
//!   the finished manifest exists. This keeps `prune` from deleting files that the backup needs,
//!   and lets the next backup resume where this one stopped;
//! * the backup is finished only if its rows match the groups' digests and every file that it
//!   references exists.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{Either, select};
use futures::{StreamExt, TryStreamExt, stream};
use indicatif::{BinaryBytes, ProgressBar, ProgressStyle};
use minikv_base::env::clock;
use minikv_base::ids::GroupId;
use minikv_node::backup::spaces_of;
use minikv_service::tenancy::bandwidth::Bandwidth;

use super::destination::{BackupDestination, Files, damaged, is_damage};
use super::manifest::{self, DATA, FINISHED, Manifest, PageFile, UNFINISHED};
use super::source::BackupSource;
use super::space;
use crate::client::CliClient;
use crate::exit::Failure;
use crate::interrupt::until_stopped;
use crate::output::Output;

/// Number of spaces copied concurrently.
const PARALLEL: usize = 6;
/// Interval of the heartbeats to the server and the destination.
const ALIVE_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of unfinished backups whose files are reused.
const MAX_RESUMED: usize = 3;
const GO_ON: &str = "run the same command again to resume";

pub struct FinishedBackup {
    pub manifest: Manifest,
    pub written: u64,
    pub paused_ms: u64,
}

/// State shared by all spaces of a backup.
pub struct RunningBackup<'a> {
    pub source: BackupSource,
    pub place: &'a BackupDestination,
    pub manifest: RefCell<Manifest>,
    pub output: Output,
    /// Files that must not be reused.
    damaged_files: &'a BTreeSet<String>,
    files: Cell<u64>,
    written: Cell<u64>,
    bar: ProgressBar,
}

/// The existing contents of the destination.
#[derive(Default)]
pub struct EarlierBackups {
    /// Oldest first.
    pub pages: Vec<PageFile>,
    pub files: Files,
}

/// Creates the destination only if it `is_new`.
pub async fn run(
    client: CliClient,
    bandwidth: Arc<Bandwidth>,
    place: &BackupDestination,
    damaged_files: &BTreeSet<String>,
    full: bool,
    is_new: bool,
    output: Output,
) -> Result<FinishedBackup, Failure> {
    let source = BackupSource::begin(client, bandwidth).await?;
    let mut prepared = manifest::check_version(&source.begun.store);
    if prepared.is_ok() && is_new {
        prepared = place.create().await;
    }
    if let Err(failure) = prepared {
        source.end().await;
        return Err(failure);
    }
    let taking = RunningBackup {
        manifest: RefCell::new(Manifest::new(source.begun.store.clone())),
        source,
        place,
        output,
        damaged_files,
        files: Cell::default(),
        written: Cell::default(),
        bar: output.progress_bar(0),
    };
    let copied = until_stopped(taking.while_alive(full), GO_ON).await;
    taking.bar.finish_and_clear();
    taking.source.end().await;
    let mut manifest = taking.manifest.into_inner();
    manifest.alive_ms = 0;
    if let Err(mut failure) = copied {
        if manifest.write(place, UNFINISHED).await.is_ok() {
            failure.fix.get_or_insert_with(|| GO_ON.to_owned());
        }
        return Err(failure);
    }
    manifest.pages.sort_by_key(|page| (page.group, page.space));
    manifest.write(place, FINISHED).await?;
    if let Err(failure) = place
        .delete(&manifest::file(UNFINISHED, &manifest.name))
        .await
    {
        output.warn(&failure);
    }
    Ok(FinishedBackup {
        manifest,
        written: taking.written.get(),
        paused_ms: taking.source.begun.paused_ms,
    })
}

impl RunningBackup<'_> {
    async fn while_alive(&self, full: bool) -> Result<(), Failure> {
        self.note_progress().await?;
        let server = pin!(regularly(async || self.source.keep().await));
        let place = pin!(regularly(async || self.note_progress().await));
        match select(pin!(self.copy(full)), select(server, place)).await {
            Either::Left((copied, _)) => copied,
            Either::Right((Either::Left((why, _)) | Either::Right((why, _)), _)) => Err(why),
        }
    }

    async fn note_progress(&self) -> Result<(), Failure> {
        let mut so_far = self.manifest.borrow().clone();
        so_far.alive_ms = clock::wall_ms();
        so_far.write(self.place, UNFINISHED).await
    }

    async fn copy(&self, full: bool) -> Result<(), Failure> {
        let earlier = match full {
            true => EarlierBackups::default(),
            false => self.earlier().await?,
        };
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
            self.bar.inc(1);
            Ok::<_, Failure>((of.group, digest))
        });
        let digests: Vec<_> = copies.buffer_unordered(PARALLEL).try_collect().await?;
        let there = self.place.list(DATA).await?;
        let manifest = self.manifest.borrow();
        let mut files = manifest.files();
        match files.find(|(file, len)| there.get(*file) != Some(len)) {
            Some((file, _)) => Err(damaged(file, "disappeared while the backup was running")),
            None => manifest.check_digests(&digests),
        }
    }

    /// Loads the newest finished backup, and the unfinished ones that began after it.
    async fn earlier(&self) -> Result<EarlierBackups, Failure> {
        let newest = manifest::names(self.place, FINISHED).await?.pop();
        let mut begun = manifest::names(self.place, UNFINISHED).await?;
        begun.retain(|name| Some(name) > newest.as_ref() && *name != self.manifest.borrow().name);
        let begun = begun.iter().skip(begun.len().saturating_sub(MAX_RESUMED));
        let newest = newest.iter().map(|name| (FINISHED, name));
        let mut pages = Vec::new();
        for (folder, name) in newest.chain(begun.map(|name| (UNFINISHED, name))) {
            match Manifest::read(self.place, folder, name).await {
                Ok(earlier) => pages.extend(earlier.pages),
                Err(failure) if is_damage(&failure) => self.output.warn(&failure),
                Err(failure) => return Err(failure),
            }
        }
        let mut files = self.place.list(DATA).await?;
        files.retain(|file, _| !self.damaged_files.contains(file));
        pages.retain(|page| !self.damaged_files.contains(&page.file));
        Ok(EarlierBackups { pages, files })
    }

    /// Writes a new page or pack, and returns its path.
    pub async fn write(&self, kind: &str, bytes: Bytes) -> Result<String, Failure> {
        let number = self.files.replace(self.files.get() + 1);
        let file = format!("{DATA}/{}/{number}.{kind}", self.manifest.borrow().name);
        self.written.update(|written| written + bytes.len() as u64);
        self.place.write(&file, bytes).await?;
        let written = BinaryBytes(self.written.get());
        self.bar.set_message(format!("{written} written"));
        Ok(file)
    }
}

/// Runs `work` periodically until it fails.
async fn regularly(work: impl AsyncFn() -> Result<(), Failure>) -> Failure {
    loop {
        tokio::time::sleep(ALIVE_INTERVAL).await;
        if let Err(failure) = work().await {
            return failure;
        }
    }
}
