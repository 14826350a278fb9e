//! Operator commands that change drives or packs. Any node accepts them.
//!
//! Always true:
//! * a drive is removed only if every pack stays readable without it, unless the operator insists;
//! * a working drive is not drained or removed if the others are known to lack space for its data;
//! * every rejection says what to do instead.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use minikv_base::ids::{DriveId, GroupId, NodeId, StageId};
use minikv_base::types::KvError;
use minikv_cluster::pack::DriveMap;
use minikv_proto::drive::{self as wire, drive_request::What};
use minikv_proto::row::{self, DriveState};

use super::DriveManager;
use crate::local::known::MAX_PATH;
use crate::local::path_text;
use crate::plan::outlook::{self, ADD_SPACE, PackTotals};
use crate::plan::scheme::{self, SchemeChoice};
use crate::plan::space::SpaceUse;
use crate::plan::topology::report_of;

/// The rows may change between the read and the write.
const MAX_TRIES: usize = 16;
/// Formatting waits for the drive, which may be asleep.
const ADD_TIMEOUT: Duration = Duration::from_secs(60);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
/// Purging lists every drive first.
const PURGE_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, thiserror::Error)]
pub enum DriveCommandError {
    #[error("there is no drive {0}; `minikv drive ls` lists the drives")]
    NoSuchDrive(u64),
    /// Nothing was changed. The text says why, and what to do.
    #[error("{0}")]
    Rejected(String),
    #[error(transparent)]
    Kv(#[from] KvError),
}

type CommandResult<'a, T> = BoxFuture<'a, Result<T, DriveCommandError>>;

fn rejected<T>(why: impl Into<String>) -> Result<T, DriveCommandError> {
    Err(DriveCommandError::Rejected(why.into()))
}

/// The point in each group's log up to which a flush packs. Empty at first. Its text form lets a
/// client continue the flush through any node.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FlushMark(BTreeMap<GroupId, StageId>);

impl std::fmt::Display for FlushMark {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let marks = self
            .0
            .values()
            .map(|at| format!("{}.{}.{}", at.group.0, at.incarnation, at.index));
        f.write_str(&marks.collect::<Vec<_>>().join("-"))
    }
}

impl FlushMark {
    pub fn parse(text: &str) -> Option<FlushMark> {
        let marks = text.split('-').filter(|_| !text.is_empty()).map(|mark| {
            let mut fields = mark.splitn(3, '.');
            let at = StageId {
                group: GroupId(fields.next()?.parse().ok()?),
                incarnation: fields.next()?.parse().ok()?,
                index: fields.next()?.parse().ok()?,
            };
            Some((at.group, at))
        });
        marks.collect::<Option<_>>().map(FlushMark)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FlushProgress {
    /// Pass it to the next call.
    pub mark: FlushMark,
    pub remaining_bytes: u64,
    pub is_done: bool,
    /// Why the flush makes no progress right now. This may pass.
    pub blocked: Option<String>,
}

fn find(map: &DriveMap, number: u64) -> Result<&row::Drive, DriveCommandError> {
    let found = map.drives.values().find(|row| row.number == number);
    found.ok_or(DriveCommandError::NoSuchDrive(number))
}

fn with_state(row: &row::Drive, state: DriveState) -> row::Drive {
    let state = state as i32;
    row::Drive {
        state,
        ..row.clone()
    }
}

impl DriveManager {
    /// Commits what `plan` returns for the current rows.
    async fn change<F>(
        &self,
        plan: impl Fn(Arc<DriveMap>) -> F,
    ) -> Result<Arc<DriveMap>, DriveCommandError>
    where
        F: Future<Output = Result<(Vec<row::Drive>, Option<SchemeChoice>), DriveCommandError>>,
    {
        for _ in 0..MAX_TRIES {
            let map = self.node.drives().reload_map().await?;
            let (rows, choice) = plan(map.clone()).await?;
            if self
                .node
                .change_drives(&map, rows, choice.map(SchemeChoice::to_row))
                .await?
            {
                self.wake_monitor.notify_one();
                self.packer.wake.maintain.notify_one();
                return Ok(self.node.drives().map());
            }
        }
        Err(KvError::Unavailable("the drives are changing too quickly".to_owned()).into())
    }

    /// Adds the directory `path` on `node`, or on this node, as a drive. Returns its number.
    pub fn add<'a>(
        self: &'a Arc<Self>,
        node: Option<u64>,
        path: &'a Path,
    ) -> CommandResult<'a, u64> {
        Box::pin(self.add_on(node.map_or(self.node.id, NodeId), path, None))
    }

    /// Adds `path` on the node of drive `number`, and moves or rebuilds that drive's fragments now.
    /// Returns the number of the new drive.
    pub fn replace<'a>(
        self: &'a Arc<Self>,
        number: u64,
        path: &'a Path,
        force: bool,
    ) -> CommandResult<'a, u64> {
        Box::pin(async move {
            let map = self.node.drives().reload_map().await?;
            let old = find(&map, number)?;
            if old.state() == DriveState::Removed {
                return rejected(format!(
                    "drive {number} was already removed; use `minikv drive add`"
                ));
            }
            let reports = self.verified_reports().await;
            let is_online = report_of(&reports, old.node, DriveId(old.id))
                .is_some_and(|report| report.offline.is_empty());
            if !is_online && !force {
                self.require_dispensable(&map, old).await?;
            }
            let is_gone = self
                .node
                .router
                .cluster_cache
                .with(|known| known.is_gone(NodeId(old.node)));
            let node = if is_gone {
                self.node.id
            } else {
                NodeId(old.node)
            };
            self.add_on(node, path, Some(DriveId(old.id))).await
        })
    }

    async fn add_on(
        self: &Arc<Self>,
        node: NodeId,
        path: &Path,
        replaces: Option<DriveId>,
    ) -> Result<u64, DriveCommandError> {
        let add = wire::AddDrive {
            path: path_text(path),
            replaces: replaces.map_or(0, |id| id.0),
        };
        if !path.is_absolute() || path.to_str().is_none() || add.path.len() > MAX_PATH {
            return rejected(format!(
                "the path of a drive must be absolute UTF-8 of at most {MAX_PATH} bytes"
            ));
        }
        if node == self.node.id {
            return self.add_here(add).await;
        }
        self.node.drives().reload_map().await?;
        if !self.node.other_nodes().contains(&node) {
            return rejected(format!(
                "there is no node {}; `minikv cluster status` lists the nodes",
                node.0
            ));
        }
        let answer = self
            .node
            .drives()
            .ask(node, What::Add(add), ADD_TIMEOUT)
            .await;
        let number = answer
            .map_err(|error| DriveCommandError::Rejected(error.to_string()))?
            .number;
        self.node.drives().reload_map().await?;
        Ok(number)
    }

    pub(super) async fn add_here(
        self: &Arc<Self>,
        add: wire::AddDrive,
    ) -> Result<u64, DriveCommandError> {
        if self.node.id.is_gateway() {
            return rejected("a gateway stores nothing; add the drive to a node");
        }
        let mut known = self.local.known.lock().await;
        let added = self.attach_and_register(&mut known, &add).await;
        // Forgets the path if it did not become a drive.
        self.local.follow(&known);
        drop(known);
        self.start_pack_jobs();
        if added.is_ok() {
            self.wait_for_mirror_label(Path::new(&add.path)).await;
        }
        added
    }

    async fn attach_and_register(
        self: &Arc<Self>,
        known: &mut wire::KnownDrives,
        add: &wire::AddDrive,
    ) -> Result<u64, DriveCommandError> {
        let (map, text) = (self.node.drives().reload_map().await?, &add.path);
        let replaces = map.drives.get(&DriveId(add.replaces));
        let path = self.local.find_or_add(Path::new(text));
        // A failed probe takes a drive offline that has just been wiped.
        let was_online = path.drive.probe().await.is_ok();
        if !was_online {
            let earlier = path
                .expected()
                .filter(|_| !path.is_removed())
                .and_then(|id| map.drives.get(&id));
            let is_needed = |row: &&row::Drive| {
                row.state() != DriveState::Removed && row.id != add.replaces && row.path == *text
            };
            if let Some(earlier) = earlier.filter(is_needed)
                && self.local.label_at(&path).await.is_none()
            {
                let number = earlier.number;
                return rejected(format!(
                    "{text} held drive {number}, which is missing; mount it, or run `minikv drive replace {number} {text}`"
                ));
            }
            if earlier.is_some()
                && replaces.is_none()
                && let Some(number) = self.local.missing_drive(&map)
                && self.local.label_at(&path).await.is_none()
            {
                return rejected(format!(
                    "{text} has held a drive, and may be the mount point of drive {number}, which is missing; mount it, or run `minikv drive replace {number} {text}`"
                ));
            }
            let inspection = self.local.inspect(vec![path.clone()], true).await;
            let opened = self.local.open_checked(known, inspection).await;
            opened.map_err(|error| DriveCommandError::Rejected(error.to_string()))?;
        }
        let health = path.drive.health();
        let (Some(id), None) = (path.drive.online_id(), &health.read_only) else {
            return rejected(format!(
                "cannot use {text}: {}",
                health.offline.or(health.read_only).unwrap_or_default()
            ));
        };
        let reports = self.verified_reports().await;
        let is_online = |row: &row::Drive| {
            report_of(&reports, row.node, DriveId(row.id))
                .is_some_and(|report| report.offline.is_empty())
        };
        match map.drives.get(&id) {
            Some(row) if row.id == add.replaces => {
                return rejected(format!(
                    "drive {} is online at {text} and needs no replacement; to replace it anyway, specify an empty directory",
                    row.number
                ));
            }
            Some(row) if row.node != self.node.id.0 && is_online(row) => {
                return rejected(format!(
                    "{text} is a clone of drive {}, which is online on node {}; empty it first",
                    row.number, row.node
                ));
            }
            Some(row)
                if was_online
                    && row.node == self.node.id.0
                    && row.state() == DriveState::Active
                    && replaces.is_none() =>
            {
                return rejected(format!("{text} is already drive {}", row.number));
            }
            _ => {}
        }
        let changed = self.change(|map| {
            let new = self
                .local
                .row_of(&path, &map)
                .map(|row| with_state(&row, DriveState::Active));
            // A drive that still works keeps serving its fragments until they have moved.
            let old = map.drives.get(&DriveId(add.replaces)).map(|old| {
                with_state(
                    old,
                    if is_online(old) {
                        DriveState::Draining
                    } else {
                        DriveState::Removed
                    },
                )
            });
            async move {
                let new =
                    new.ok_or_else(|| DriveCommandError::Rejected(format!("{text} went offline")))?;
                Ok((std::iter::once(new).chain(old).collect(), None))
            }
        });
        Ok(changed.await?.drives.get(&id).map_or(0, |row| row.number))
    }

    /// Moves all fragments off a drive, which keeps serving them meanwhile. `add` reverses that.
    pub fn drain(&self, number: u64) -> CommandResult<'_, ()> {
        Box::pin(async move {
            let plan = |map: Arc<DriveMap>| async move {
                let row = find(&map, number)?;
                if row.state() == DriveState::Removed {
                    return rejected(format!("drive {number} was already removed"));
                }
                let (row, mut after) = (with_state(row, DriveState::Draining), (*map).clone());
                after.drives.insert(DriveId(row.id), row.clone());
                if let Some(why) =
                    scheme::why_not(&self.node.topology_of(&after, &self.node.latest_reports()))
                {
                    return rejected(format!(
                        "the data has nowhere to go: without drive {number}, {why}"
                    ));
                }
                self.require_space_without(&map, &row, SpaceUse::Growing)
                    .await?;
                Ok((vec![row], None))
            };
            self.change(plan).await.map(drop)
        })
    }

    /// Stops using a drive now, and rebuilds the fragments that it still holds.
    pub fn remove(self: &Arc<Self>, number: u64, force: bool) -> CommandResult<'_, ()> {
        Box::pin(async move {
            let plan = |map: Arc<DriveMap>| async move {
                let row = find(&map, number)?;
                if !force && row.state() != DriveState::Removed {
                    self.require_dispensable(&map, row).await?;
                    self.require_space_without(&map, row, SpaceUse::Rebuilding)
                        .await?;
                }
                Ok((vec![with_state(row, DriveState::Removed)], None))
            };
            self.change(plan).await.map(drop)
        })
    }

    /// Passes if the answer is unknown, because work that lacks space only waits.
    async fn require_space_without(
        &self,
        map: &DriveMap,
        drive: &row::Drive,
        space_use: SpaceUse,
    ) -> Result<(), DriveCommandError> {
        let (id, mut after) = (DriveId(drive.id), map.clone());
        after
            .drives
            .insert(id, with_state(drive, DriveState::Draining));
        let topology = self
            .node
            .topology_of(&after, &self.verified_reports().await);
        if !topology.is_online(id) {
            return Ok(());
        }
        let Ok(surveys) = self.survey_all(&topology).await.complete() else {
            return Ok(());
        };
        let totals = PackTotals::new(&surveys);
        match outlook::missing_space(&self.node.space_of(topology), &totals, space_use) {
            Some(bytes) if totals.uses.contains_key(&id) => rejected(format!(
                "the other drives lack about {} of free space for the data of drive {}; first {ADD_SPACE}",
                outlook::rounded_size(bytes),
                drive.number
            )),
            _ => Ok(()),
        }
    }

    async fn require_dispensable(
        self: &Arc<Self>,
        map: &DriveMap,
        drive: &row::Drive,
    ) -> Result<(), DriveCommandError> {
        let topology = self.node.topology_of(map, &self.verified_reports().await);
        let surveys = self.survey_all(&topology).await.complete()?;
        let uses = surveys
            .iter()
            .flat_map(|survey| &survey.drives)
            .filter(|used| used.drive == drive.id);
        let bytes: u64 = uses.map(|used| used.essential_bytes).sum();
        if bytes > 0 {
            let number = drive.number;
            return rejected(format!(
                "{bytes} bytes of objects or uploads cannot be read without drive {number}; reconnect the offline drives, \
                 or run `minikv drive drain {number}` and wait. Use --force only if that data is permanently lost"
            ));
        }
        Ok(())
    }

    /// Removes those of these drives that no pack refers to.
    pub(super) async fn remove_if_empty(
        self: &Arc<Self>,
        drives: &[DriveId],
    ) -> Result<(), KvError> {
        if drives.is_empty() {
            return Ok(());
        }
        let map = self.node.drives().reload_map().await?;
        let used = self.used_drives(&map).await?;
        let rows = drives
            .iter()
            .filter(|id| !used.contains(id))
            .filter_map(|id| map.drives.get(id));
        let rows: Vec<_> = rows
            .map(|row| with_state(row, DriveState::Removed))
            .take(256)
            .collect();
        if !rows.is_empty() {
            // If the rows have changed, the next round tries again.
            self.node.change_drives(&map, rows, None).await?;
        }
        Ok(())
    }

    async fn used_drives(self: &Arc<Self>, map: &DriveMap) -> Result<BTreeSet<DriveId>, KvError> {
        let surveys = self
            .survey_all(&self.node.topology_of(map, &BTreeMap::new()))
            .await
            .complete()?;
        Ok(surveys
            .iter()
            .flat_map(|survey| &survey.drives)
            .map(|used| DriveId(used.drive))
            .collect())
    }

    /// The numbers of a node's drives that still hold fragments.
    pub fn drives_in_use_on(
        self: &Arc<Self>,
        node: u64,
    ) -> BoxFuture<'_, Result<Vec<u64>, KvError>> {
        Box::pin(async move {
            let map = self.node.drives().reload_map().await?;
            let mut rows: Vec<_> = map
                .drives
                .values()
                .filter(|row| row.node == node && row.state() != DriveState::Removed)
                .collect();
            if !rows.is_empty() {
                let used = self.used_drives(&map).await?;
                rows.retain(|row| used.contains(&DriveId(row.id)));
            }
            Ok(rows.iter().map(|row| row.number).collect())
        })
    }

    async fn require_drives(&self) -> Result<(), DriveCommandError> {
        // Drives that were listed at startup may not be registered yet.
        let registered = self.local.register(false).await;
        let map = self.node.drives().reload_map().await?;
        let mut states = map.drives.values().map(row::Drive::state);
        if states.any(|state| state != DriveState::Removed) {
            return Ok(());
        }
        match registered {
            Ok(()) => rejected("this store has no drives; add one with `minikv drive add PATH`"),
            Err(error) => rejected(error.to_string()),
        }
    }

    /// Sets the scheme of new packs. Existing packs are converted in the background.
    pub fn set_scheme(&self, choice: SchemeChoice) -> CommandResult<'_, ()> {
        Box::pin(async move {
            self.require_drives().await?;
            let plan = |map: Arc<DriveMap>| async move {
                let mut after = (*map).clone();
                after.settings.choice = Some(choice.to_row());
                let mut topology = self.node.topology_of(&after, &self.node.latest_reports());
                // Two nodes would otherwise accept a K+M, and use a narrower one.
                topology.choice = choice;
                match scheme::why_not(&topology) {
                    Some(why) if choice != SchemeChoice::Auto => rejected(why),
                    _ => Ok((Vec::new(), Some(choice))),
                }
            };
            self.change(plan).await.map(drop)
        })
    }

    /// Packs everything that was stored before the first call. Call it about once a second with the
    /// returned mark, until it is done.
    pub fn flush(self: &Arc<Self>, mut mark: FlushMark) -> CommandResult<'_, FlushProgress> {
        Box::pin(async move {
            self.require_drives().await?;
            let marks = mark.0.values().map(|at| at.to_row()).collect();
            let (mut flushes, mut blocked) = (BTreeMap::new(), None);
            for answer in self
                .ask_all(What::Flush(wire::Flush { marks }), FLUSH_TIMEOUT)
                .await
            {
                for flush in answer.map(|answer| answer.flushes).unwrap_or_default() {
                    if let Ok(at) = StageId::of_row(flush.mark.as_ref()) {
                        mark.0.entry(at.group).or_insert(at);
                        blocked =
                            blocked.or(Some(flush.blocked.clone()).filter(|why| !why.is_empty()));
                        flushes.insert(at.group, flush);
                    }
                }
            }
            let silent = self
                .node
                .router
                .map()
                .groups()
                .find(|group| !flushes.contains_key(group));
            Ok(FlushProgress {
                mark,
                remaining_bytes: flushes.values().map(|flush| flush.remaining_bytes).sum(),
                is_done: silent.is_none() && flushes.values().all(|flush| flush.done),
                blocked: blocked
                    .or(silent.map(|group| format!("the leader of {group} is not responding"))),
            })
        })
    }

    /// Deletes the fragment files that were kept after a recovery or rollback and that no object needs.
    pub fn purge(self: &Arc<Self>) -> CommandResult<'_, ()> {
        Box::pin(async move {
            if self.node.drives().reload_map().await?.drives.is_empty() {
                return rejected("this store has no drives");
            }
            let (mut purged, mut error) = (BTreeSet::new(), None);
            for answer in self
                .ask_all(What::Purge(wire::Purge {}), PURGE_TIMEOUT)
                .await
            {
                match answer {
                    Ok(answer) => purged.extend(answer.purged_groups),
                    Err(failed) => error = Some(failed.to_string()),
                }
            }
            // A node that misses this deletes its files in its daily check.
            self.ask_all(What::Check(wire::CheckFragments::default()), FLUSH_TIMEOUT)
                .await;
            match self
                .node
                .router
                .map()
                .groups()
                .find(|group| !purged.contains(&u32::from(group.0)))
            {
                Some(group) => {
                    rejected(error.unwrap_or_else(|| format!("{group} has no leader; try again")))
                }
                None => Ok(()),
            }
        })
    }
}
