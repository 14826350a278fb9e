//! Opens and closes a standby's directory. Its log and rows have the layout of a data directory.
//!
//! Always true:
//! * only an empty directory becomes a standby, and one with an identity is never opened;
//! * after `open`, no journal is pending, and the rows match the digests of the last round.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::BoxFuture;
use minikv_base::env::disk::{DirLock, Disk};
use minikv_base::env::{Env, random, task};
use minikv_base::ids::GroupId;
use minikv_proto::standby::Marker;
use minikv_storage::engine::Engine;
use minikv_storage::engine::native::Native;
use minikv_storage::engine::repair::ScrubPosition;
use minikv_storage::engine::sstable_store::IfMissing;

use super::read_window::ReadWindow;
use super::references::{self, ReferenceIndex};
use super::{StandbyError, StandbyStatus, marker, round};
use crate::background::Compaction;
use crate::start::{lock, make_directory, make_inner_directories};
use crate::start_cleanup::{LOCK, StartCleanup};
use crate::storage::{Storage, check_room_for_new};
use crate::{ClusterVersion, NodeOptions, stored_node};

/// A locked standby directory. After a fatal error or a canceled call, it may only be closed.
pub struct Standby {
    pub(super) options: NodeOptions,
    pub(super) marker: Marker,
    pub(super) storage: Storage,
    /// The rows of each group. Empty until the primary is known.
    pub(super) groups: Vec<Native>,
    pub(super) references: ReferenceIndex,
    pub(super) compaction: Compaction,
    pub(super) scrub_positions: Vec<ScrubPosition>,
    pub(super) min_pause: Duration,
    pub(super) window: ReadWindow,
    merging: Option<task::JoinHandle<()>>,
    _lock: Box<dyn DirLock>,
}

impl Standby {
    /// Opens a standby, or creates one in an empty directory.
    pub fn open(
        env: Env,
        options: NodeOptions,
    ) -> BoxFuture<'static, Result<Standby, StandbyError>> {
        Box::pin(async move {
            let (disk, dir) = (&*env.disk, &options.data_dir);
            let footprint = StartCleanup::before(disk, dir);
            make_directory(disk, dir).await?;
            let lock = lock(disk, dir)?;
            match marker_to_follow(disk, &options) {
                Ok(marker) => Standby::open_locked(&env, options, marker, lock).await,
                Err(error) => {
                    footprint.remove(disk, Some(lock)).await;
                    Err(error)
                }
            }
        })
    }

    pub(super) async fn open_locked(
        env: &Env,
        options: NodeOptions,
        marker: Marker,
        lock: Box<dyn DirLock>,
    ) -> Result<Standby, StandbyError> {
        let (disk, dir) = (&*env.disk, &options.data_dir);
        if let Some(round) = &marker.round
            && round.cluster_version > options.newest_version.0
        {
            return Err(StandbyError::Newer(ClusterVersion(round.cluster_version)));
        }
        marker::check(&marker)?;
        // After a kill, what was read may be in one copy only, and not yet durable.
        marker::write(disk, dir, &marker).await?;
        make_inner_directories(disk, dir).await?;
        let storage = Storage::open(env, &options).await?;
        let index = storage
            .open_rows(dir.join(references::DIR), if_missing(&marker))
            .await?;
        let mut standby = Standby {
            groups: Vec::new(),
            references: ReferenceIndex(index),
            compaction: Compaction::new(&storage.log),
            scrub_positions: Vec::new(),
            min_pause: round::MIN_PAUSE,
            window: ReadWindow::new(),
            merging: Some(task::spawn_thread(
                "merge",
                storage.merger.clone().run(Default::default()),
            )),
            _lock: lock,
            options,
            marker,
            storage,
        };
        if let Err(error) = standby.recover().await {
            standby.close_after_error().await;
            return Err(error);
        }
        Ok(standby)
    }

    async fn recover(&mut self) -> Result<(), StandbyError> {
        self.open_groups().await?;
        self.apply_journal().await?;
        self.check_rows()?;
        if !self.storage.store.damage.lines().is_empty() {
            self.find_missing().await?;
        }
        Ok(())
    }

    pub(super) async fn open_groups(&mut self) -> Result<(), StandbyError> {
        for group in self.groups.len()..self.marker.incarnations.len() {
            let dir = self.group_dir(GroupId(group as u16));
            self.groups.push(
                self.storage
                    .open_rows(dir, if_missing(&self.marker))
                    .await?,
            );
        }
        Ok(())
    }

    /// Fails unless the rows and the reference index are those of the last round.
    pub(super) fn check_rows(&self) -> Result<(), StandbyError> {
        let is_consistent = match &self.marker.round {
            Some(round) => {
                let mut groups = self.groups.iter().zip(&round.groups);
                groups.all(|(rows, at)| at.digest[..] == rows.digest().to_le_bytes())
                    && self.references.is_of_round(round.number)
            }
            // The first copy finds its data through the references of the rows that it has.
            None => {
                self.references.is_of_round(0) || self.groups.iter().all(|rows| rows.digest() == 0)
            }
        };
        if is_consistent {
            return Ok(());
        }
        Err(StandbyError::Damaged(
            "its files are from different updates".to_owned(),
        ))
    }

    pub fn status(&self) -> StandbyStatus {
        self.marker.clone().into()
    }

    pub(super) fn dir(&self) -> &Path {
        &self.options.data_dir
    }

    pub(super) fn group_dir(&self, group: GroupId) -> PathBuf {
        self.dir().join("groups").join(group.to_string())
    }

    pub(super) async fn save(&self) -> Result<(), StandbyError> {
        Ok(marker::write(&*self.storage.disk, self.dir(), &self.marker).await?)
    }

    pub(super) async fn checkpoint(&self) -> Result<(), StandbyError> {
        self.storage.store.checkpoint_places().await?;
        let _loan = self.storage.log.room_for_checkpoint()?;
        for engine in self.groups.iter().chain([&self.references.0]) {
            engine.checkpoint(None).await?;
        }
        Ok(())
    }

    /// Long loops call this after each page. It bounds the memtables, and lets the caller keep its
    /// hold or handle a signal.
    pub(super) async fn end_page(&self) -> Result<(), StandbyError> {
        if self.storage.budget.is_over() {
            self.checkpoint().await?;
        }
        task::yield_now().await;
        Ok(())
    }

    pub(super) async fn stop_writing(&mut self) -> Result<(), StandbyError> {
        self.storage.merger.close();
        if let Some(merging) = self.merging.take() {
            merging.await.map_err(io::Error::other)?;
        }
        Ok(self.storage.log.close().await?)
    }

    pub async fn close(mut self) -> Result<(), StandbyError> {
        self.stop_writing().await
    }

    pub(super) async fn close_after_error(self) {
        if let Err(error) = self.close().await {
            tracing::debug!(%error, "the standby did not close cleanly");
        }
    }
}

fn marker_to_follow(disk: &dyn Disk, options: &NodeOptions) -> Result<Marker, StandbyError> {
    let dir = &options.data_dir;
    let is_leftover = |path: &Path| path.ends_with(LOCK) || path.ends_with(marker::DRAFT);
    match marker::read(disk, dir)? {
        Some(marker) if marker.promotion.is_some() => Err(StandbyError::Promoting),
        Some(marker) if stored_node(disk, dir)?.is_none() => Ok(marker),
        None if disk.list(dir)?.iter().all(|entry| is_leftover(&entry.path)) => {
            check_room_for_new(disk, options)?;
            Ok(Marker {
                id: random::u64(),
                ..Marker::default()
            })
        }
        _ => Err(StandbyError::NotEmpty(dir.clone())),
    }
}

fn if_missing(marker: &Marker) -> IfMissing {
    if marker.round.is_some() {
        IfMissing::Fail
    } else {
        IfMissing::Create
    }
}

pub(super) fn remove_if_present(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    match disk.remove(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
