//! The records and schedules of bucket snapshots, in group 0.
//!
//! Always true:
//! * a bucket with a snapshot or a schedule exists, and has versioning enabled;
//! * a schedule deletes snapshots only in the entry that commits a new one, and only its own.

use minikv_base::ids::BucketId;
use minikv_base::types::content::Malformed;
use minikv_base::types::{KvError, Refusal};
use minikv_proto::bucket_snapshot::{
    Begin, BucketSnapshot, Catalog, Part, ScheduleState, SnapshotSchedule,
};
use minikv_proto::{entry as wire, row};
use minikv_storage::engine::{EngineError, View};

use crate::apply_context::{ApplyContext, Stop, unsupported};
use crate::apply_result::{Done, TryAgain};
use crate::directory::closing;
use crate::intent::TxnRef;
use crate::{keys, read};

/// The maximum number of snapshots of one bucket.
pub const MAX_SNAPSHOTS: usize = 256;
const MAX_NAME: usize = 64;

// Sessions store these rejections, so their texts never change.
const NOT_FOUND: &str = "snapshot: not found";
const NAME_TAKEN: &str = "snapshot: name taken";
pub(super) const NEEDS_VERSIONING: &str = "snapshot: needs versioning";
const TOO_MANY: &str = "snapshot: too many";

#[derive(Clone, Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("the snapshot does not exist")]
    NotFound,
    #[error("a snapshot with this name already exists")]
    NameTaken,
    #[error(
        "a snapshot name has 1 to {MAX_NAME} letters, digits, dots, hyphens and underscores, and starts with a letter or digit"
    )]
    InvalidName,
    #[error(
        "a schedule needs an interval of at least one second, and keeps 1 to {MAX_SNAPSHOTS} snapshots"
    )]
    InvalidSchedule,
    #[error("snapshots require versioning to be enabled")]
    NeedsVersioning,
    #[error("a bucket can have at most {MAX_SNAPSHOTS} snapshots; delete one first")]
    TooMany,
    #[error(
        "part of the snapshot was lost when the store was recovered; use another snapshot, and delete this one"
    )]
    Incomplete,
    #[error(transparent)]
    Kv(KvError),
}

impl From<KvError> for SnapshotError {
    fn from(error: KvError) -> SnapshotError {
        let KvError::Refused(Refusal::Unsupported(what)) = &error else {
            return SnapshotError::Kv(error);
        };
        match what.as_str() {
            NOT_FOUND => SnapshotError::NotFound,
            NAME_TAKEN => SnapshotError::NameTaken,
            NEEDS_VERSIONING => SnapshotError::NeedsVersioning,
            TOO_MANY => SnapshotError::TooMany,
            _ => SnapshotError::Kv(error),
        }
    }
}

pub fn is_valid_name(name: &str) -> bool {
    name.len() <= MAX_NAME
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

pub fn is_valid_schedule(schedule: &SnapshotSchedule) -> bool {
    schedule.every_seconds > 0 && (1..=MAX_SNAPSHOTS).contains(&(schedule.keep as usize))
}

/// What group 0 knows about the snapshots of one bucket.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BucketSnapshots {
    /// Oldest first.
    pub snapshots: Vec<BucketSnapshot>,
    pub schedule: Option<SnapshotSchedule>,
}

impl BucketSnapshots {
    pub fn read(view: &dyn View, bucket: BucketId) -> Result<BucketSnapshots, EngineError> {
        let catalog: Option<Catalog> = read::row(view, &keys::snapshot_catalog(bucket))?;
        let state: Option<ScheduleState> = read::row(view, &keys::snapshot_schedule(bucket))?;
        Ok(BucketSnapshots {
            snapshots: catalog.unwrap_or_default().snapshots,
            schedule: state.and_then(|state| state.schedule),
        })
    }

    /// Whether the bucket has neither a snapshot nor a schedule.
    pub fn is_empty(&self) -> bool {
        self.snapshots.is_empty() && self.schedule.is_none()
    }

    pub fn by_name(&self, name: &str) -> Option<&BucketSnapshot> {
        self.snapshots.iter().find(|snapshot| snapshot.name == name)
    }

    pub fn by_id(&self, id: u64) -> Option<&BucketSnapshot> {
        self.snapshots.iter().find(|snapshot| snapshot.id == id)
    }

    /// The records once `new` is committed. A scheduled one displaces the oldest beyond the count,
    /// or beyond the limit if that many do not fit beside the manual snapshots.
    fn with(mut self, new: BucketSnapshot) -> Vec<BucketSnapshot> {
        if new.scheduled
            && let Some(schedule) = self.schedule
        {
            let count = self.snapshots.iter().filter(|old| old.scheduled).count();
            let room = MAX_SNAPSHOTS.saturating_sub(self.snapshots.len() - count);
            let excess = (count + 1).saturating_sub(room.min(schedule.keep as usize));
            self.snapshots
                .extract_if(.., |old| old.scheduled)
                .take(excess)
                .for_each(drop);
        }
        self.snapshots.push(new);
        self.snapshots
    }
}

/// The schedules of all buckets.
pub fn schedules(
    view: &dyn View,
) -> impl Iterator<Item = Result<(BucketId, ScheduleState), EngineError>> {
    read::rows(view, keys::snapshot_schedules(), |key, state| {
        Some((keys::parse_snapshot_bucket(key)?, state))
    })
}

impl ApplyContext<'_> {
    /// Whether a snapshot or a schedule prevents deleting the bucket and suspending its versioning.
    pub(crate) fn uses_snapshots(&self, bucket: BucketId) -> Result<bool, Stop> {
        Ok(!BucketSnapshots::read(self.ledger.before(), bucket)?.is_empty())
    }

    pub(super) fn begin_snapshot(&mut self, bucket: BucketId, begin: Begin) -> Result<Done, Stop> {
        let txn = TxnRef::of_row(begin.txn.as_ref().ok_or(Malformed("no transaction"))?)?;
        let is_valid = |new: &BucketSnapshot| new.id != 0 && is_valid_name(&new.name);
        let new = begin
            .snapshot
            .filter(is_valid)
            .ok_or(Malformed("snapshot"))?;
        self.pending(&wire::Pending {
            txn: begin.txn,
            ..wire::Pending::default()
        })?;
        self.prepare_close_name(bucket, &txn)?;
        let row = self.directory_bucket(bucket)?;
        require_versioning(&row)?;
        let state: Option<ScheduleState> = self.ledger.row(&keys::snapshot_schedule(bucket))?;
        // The schedule was removed, or another leader has already run it.
        if new.scheduled && state.is_none_or(|state| state.last_id != begin.last_id) {
            return Err(Refusal::PreconditionFailed.into());
        }
        let known = BucketSnapshots::read(self.ledger.before(), bucket)?;
        if known.by_name(&new.name).or(known.by_id(new.id)).is_some() {
            return Err(unsupported(NAME_TAKEN));
        }
        if known.with(new.clone()).len() > MAX_SNAPSHOTS {
            return Err(unsupported(TOO_MANY));
        }
        let part = Part {
            bucket: bucket.0,
            snapshot: Some(new),
            cuts: None,
        };
        self.put_snapshot_part(&txn, &part)?;
        Ok(Done::Number(row.epoch))
    }

    pub(super) fn record_snapshot(
        &mut self,
        bucket: BucketId,
        new: BucketSnapshot,
    ) -> Result<(), Stop> {
        let known = BucketSnapshots::read(self.ledger.before(), bucket)?;
        if new.scheduled {
            let state = ScheduleState {
                schedule: known.schedule,
                last_id: new.id,
                last_ms: new.created_ms,
            };
            self.ledger
                .put_row(keys::snapshot_schedule(bucket), &state)?;
        }
        self.put_catalog(bucket, known.with(new))
    }

    pub(super) fn delete_snapshot(&mut self, bucket: BucketId, name: &str) -> Result<Done, Stop> {
        let mut known = BucketSnapshots::read(self.ledger.before(), bucket)?;
        let id = known
            .by_name(name)
            .ok_or_else(|| unsupported(NOT_FOUND))?
            .id;
        known.snapshots.retain(|snapshot| snapshot.id != id);
        self.put_catalog(bucket, known.snapshots)?;
        Ok(Done::Number(id))
    }

    pub(super) fn set_snapshot_schedule(
        &mut self,
        bucket: BucketId,
        schedule: Option<SnapshotSchedule>,
    ) -> Result<Done, Stop> {
        let row = self.directory_bucket(bucket)?;
        if let Some(txn) = closing(&row)? {
            return Err(TryAgain::Blocked(txn).into());
        }
        let key = keys::snapshot_schedule(bucket);
        match &schedule {
            None => self.ledger.delete(key)?,
            Some(new) if is_valid_schedule(new) => {
                require_versioning(&row)?;
                let old: ScheduleState = self.ledger.row(&key)?.unwrap_or_default();
                self.ledger
                    .put_row(key, &ScheduleState { schedule, ..old })?;
            }
            Some(_) => return Err(Malformed("snapshot schedule").into()),
        }
        Ok(Done::Nothing)
    }

    fn put_catalog(
        &mut self,
        bucket: BucketId,
        snapshots: Vec<BucketSnapshot>,
    ) -> Result<(), Stop> {
        let key = keys::snapshot_catalog(bucket);
        if snapshots.is_empty() {
            return Ok(self.ledger.delete(key)?);
        }
        Ok(self.ledger.put_row(key, &Catalog { snapshots })?)
    }
}

fn require_versioning(bucket: &row::DirectoryBucket) -> Result<(), Stop> {
    if bucket.versioning != row::Versioning::Enabled as i32 {
        return Err(unsupported(NEEDS_VERSIONING));
    }
    Ok(())
}
